//go:build linux

package soaktest

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"time"

	"holdfast/client"
	"holdfast/cluster/peer"
)

// credentials protect every listener of every node.
type credentials struct {
	ca       peer.Authority
	validity peer.Validity
	roots    *x509.CertPool
	keys     map[string]string // by role, which is also the key's name
}

func (c *cluster) makeCredentials() {
	var err error
	c.ca, err = peer.NewAuthority(time.Now())
	c.must(err)
	c.validity, err = c.ca.ValidFor(int(duration.Hours()/24)+2, time.Now())
	c.must(err)
	c.roots = x509.NewCertPool()
	c.roots.AddCert(c.ca.Pair.Leaf)
	c.writePair("ca", c.ca.Pair)
	pair, err := c.ca.IssueHTTP([]string{"127.0.0.1"}, nil, c.validity)
	c.must(err)
	c.writePair("http", pair)

	c.keys = make(map[string]string)
	for _, role := range []string{"order", "read", "admin"} {
		file := c.path(role + ".key")
		c.appendLine("keys.yaml", string(c.run("keys", "new", "--name", role, "--role", role, "--key-file", file)))
		key, err := os.ReadFile(file)
		c.must(err)
		c.keys[role] = strings.TrimSpace(string(key))
	}
}

func (c *cluster) writePair(name string, pair tls.Certificate) {
	cert, key, err := peer.EncodePEM(pair)
	c.must(err)
	c.must(os.WriteFile(c.path(name+".crt"), cert, 0o600))
	c.must(os.WriteFile(c.path(name+".key"), key, 0o600))
}

// issuePeer returns the flags for a node's peer certificate.
func (c *cluster) issuePeer(id string) []string {
	pair, err := c.ca.IssuePeer(id, nil, c.validity)
	c.must(err)
	c.writePair(id, pair)
	return []string{"--peer-cert", c.path(id + ".crt"), "--peer-key", c.path(id + ".key"), "--peer-ca", c.path("ca.crt")}
}

// clients are the callers of the cluster.
type clients struct {
	// operator has the admin key. shop and crowd have the order key.
	operator, shop caller
	// crowd sends the bursts, all through one client, so that it groups their calls.
	crowd caller
	rooms *client.Client // of the waiting-room listener of n1

	transport *http.Transport // of crowd and of fetch
	opened    []*client.Client
}

// caller is a client that selects nodes and retries. Each of direct sends one attempt to one
// address.
type caller struct {
	*client.Client
	direct []*client.Client
}

func withTLS(addrs []string) (urls []string) {
	for _, addr := range addrs {
		urls = append(urls, "https://"+addr)
	}
	return urls
}

func (c *cluster) connect() {
	const maxConns = 64
	public, admin := withTLS(c.public), withTLS(c.admin)
	open := func(cfg client.Config, attempts int) *client.Client {
		cfg.MaxConns = maxConns
		cfg.RootCAs = c.roots
		plain, err := client.New(cfg)
		c.must(err)
		c.opened = append(c.opened, plain)
		return plain.Retrying(client.RetryPolicy{Attempts: attempts, Backoff: 200 * time.Millisecond, WaitForLeader: true})
	}
	callerWith := func(key string) (from caller) {
		from.Client = open(client.Config{Addr: public[1], Nodes: public, AdminAddr: admin[1], AdminNodes: admin, APIKey: key}, 0)
		for i := range public {
			from.direct = append(from.direct, open(client.Config{Addr: public[i], AdminAddr: admin[i], APIKey: key}, 1))
		}
		return from
	}
	c.operator = callerWith(c.keys["admin"])
	c.shop = callerWith(c.keys["order"])
	c.rooms = open(client.Config{Addr: "https://" + c.waitingRooms[0]}, 0)
	c.transport = &http.Transport{TLSClientConfig: &tls.Config{RootCAs: c.roots}, MaxConnsPerHost: 4 * maxConns, MaxIdleConnsPerHost: 4 * maxConns}
	observed := &http.Client{Transport: batchCounter{c.transport, &c.counts}}
	c.crowd.Client = open(client.Config{Addr: public[1], Nodes: public, APIKey: c.keys["order"], HTTP: observed}, 0)
	c.t.Cleanup(c.closeIdleConnections)
}

func (c *clients) closeIdleConnections() {
	c.transport.CloseIdleConnections()
	for _, opened := range c.opened {
		opened.Close()
	}
}

// batchCounter counts the answered batches that had both new orders and payments.
type batchCounter struct {
	next   http.RoundTripper
	counts *counts
}

func (b batchCounter) RoundTrip(r *http.Request) (*http.Response, error) {
	if !strings.HasSuffix(r.URL.Path, ":batch") {
		return b.next.RoundTrip(r)
	}
	body, err := io.ReadAll(r.Body)
	_ = r.Body.Close() // It is in memory.
	if err != nil {
		return nil, err
	}
	r = r.Clone(r.Context())
	r.Body = io.NopCloser(bytes.NewReader(body))
	response, err := b.next.RoundTrip(r)
	mixed := bytes.Contains(body, []byte(`"user":`)) && bytes.Contains(body, []byte(`"op":"pay"`))
	if mixed && err == nil && response.StatusCode == http.StatusOK {
		b.counts.add("mixed batches", 1)
	}
	return response, err
}

// fetch gets an admin route for which package client has no method. It returns the body of a 2xx.
func (c *cluster) fetch(ctx context.Context, url string) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+url, nil)
	if err != nil {
		return nil, err
	}
	request.Header.Set("Authorization", "Bearer "+c.keys["admin"])
	response, err := c.transport.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if response.StatusCode >= http.StatusMultipleChoices {
		return nil, fmt.Errorf("%s: %s: %s", url, response.Status, text)
	}
	return text, err
}
