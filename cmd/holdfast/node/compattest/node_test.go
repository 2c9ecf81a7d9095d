package compattest

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"holdfast/client"
	"holdfast/cluster/peer"
	"holdfast/cmd/holdfast/node"
	"holdfast/cmd/holdfast/relay"
	"holdfast/internal/testkit/waittest"
	"holdfast/internal/vfs"
)

// record is the content of record.json. Members can be added, but old records lack them.
type record struct {
	NodeID, Site string
	Level        uint16
	// Time is the node's clock after it has stopped.
	Time    time.Time
	Answers []answer
	// Hold is an unpaid order for one unit of SKU, which has more units available.
	SKU, Hold string
	// Feed maps a cursor to the events after it, by ID.
	Feed map[string]map[string]any
	// Webhook is the message that the relay was sending when it stopped.
	Webhook message
	// Hashes has the last state hash of each shard.
	Hashes map[uint32]stateHash
}

type stateHash struct{ Index, Hash uint64 }

type request struct {
	Caller, Method, Path string
	Admin                bool
	Key, Body            string
}

type answer struct {
	Request request
	Status  int
	Body    any
}

type message struct{ ID, Body string }

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func readFile(t *testing.T, path ...string) []byte {
	t.Helper()
	content, err := os.ReadFile(filepath.Join(path...))
	check(t, err)
	return content
}

func writeFile(t *testing.T, dir, name string, content []byte) {
	t.Helper()
	check(t, os.WriteFile(filepath.Join(dir, name), content, 0o644))
}

// clockFrom returns a running clock that starts at the given time.
func clockFrom(start time.Time) func() time.Time {
	begun := time.Now()
	return func() time.Time { return start.Add(time.Since(begun)) }
}

var joinToken = peer.NewToken()

func apiKey(caller string) string { return "key-of-" + caller }

func writeKeys(t *testing.T, dir string) {
	writeFile(t, dir, "join.token", []byte(joinToken))
	hash := func(caller string) [32]byte { return sha256.Sum256([]byte(apiKey(caller))) }
	writeFile(t, dir, "keys.yaml", fmt.Appendf(nil, `- {name: shop, role: order, sha256: %x}
- {name: operator, role: admin, sha256: %x}
- {name: rehearsal, role: admin, shadow: true, sha256: %x}
`, hash("shop"), hash("operator"), hash("rehearsal")))
}

// configIn configures a node for the fixture in dir.
func configIn(t *testing.T, dir string, now func() time.Time) node.Config {
	const anyPort = "127.0.0.1:0"
	c := node.DefaultConfig()
	c.DataDir, c.Access.APIKeys = filepath.Join(dir, "data"), filepath.Join(dir, "keys.yaml")
	c.Access.JoinToken = filepath.Join(dir, "join.token")
	c.HTTP = anyPort
	c.Admin = anyPort
	c.Peer = anyPort
	c.Shards = 2
	c.WALSegmentBytes = 1 << 20
	c.DiskStallExit = waittest.Patience
	c.BootstrapWait = 0
	c.DrainGrace = 0
	c.MaxFlushDelay = 0
	c.Logger = slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelError}))
	c.World.Now = now
	return c
}

type server struct {
	*node.Node
	t   *testing.T
	cfg node.Config
}

func start(t *testing.T, cfg node.Config) *server {
	t.Helper()
	n, err := node.Open(waittest.Context(t), cfg)
	check(t, err)
	t.Cleanup(func() { _ = n.Close() }) // The last flush may time out, and no test reads it.
	return &server{n, t, cfg}
}

// send repeats a request while its outcome is open, as a client does.
func (s *server) send(r request) (status int, body []byte) {
	s.t.Helper()
	address := s.Addrs().HTTP
	if r.Admin {
		address = s.Addrs().Admin
	}
	waittest.UntilNil(s.t, r.Method+" "+r.Path, func() error {
		req, err := http.NewRequestWithContext(s.t.Context(), r.Method, "http://"+address+r.Path, strings.NewReader(r.Body))
		check(s.t, err)
		req.Header.Set("Authorization", "Bearer "+apiKey(r.Caller))
		req.Header.Set("Content-Type", "application/json")
		if r.Key != "" {
			req.Header.Set("Idempotency-Key", r.Key)
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		status = resp.StatusCode
		body, err = io.ReadAll(resp.Body)
		if status == http.StatusServiceUnavailable || status == http.StatusGatewayTimeout {
			return fmt.Errorf("%d %s", status, body)
		}
		return err
	})
	return status, body
}

func (s *server) ask(r request) answer {
	s.t.Helper()
	status, body := s.send(r)
	a := answer{Request: r, Status: status}
	check(s.t, json.Unmarshal(body, &a.Body))
	return a
}

// do returns the response to a request that must succeed.
func (s *server) do(r request) map[string]any {
	s.t.Helper()
	a := s.ask(r)
	if a.Status >= http.StatusMultipleChoices {
		s.t.Fatalf("%+v", a)
	}
	return a.Body.(map[string]any)
}

func asShop(method, path, body string) request {
	return request{Caller: "shop", Method: method, Path: "/v1/" + path, Body: body}
}

func asOperator(method, path, body string) request {
	return request{Caller: "operator", Admin: true, Method: method, Path: "/v1/" + path, Body: body}
}

func (r request) withKey(key string) request {
	r.Key = key
	return r
}

func (s *server) awaitState(order, state string) {
	s.t.Helper()
	waittest.Until(s.t, "order "+order+" is "+state, func() bool {
		return s.do(asShop("GET", "orders/"+order, ""))["state"] == state
	})
}

// events reads the feed to its current end.
func (s *server) events(cursor string) map[string]any {
	s.t.Helper()
	byID := make(map[string]any)
	for more := true; more; {
		page := s.do(asOperator("GET", "feed?cursor="+url.QueryEscape(cursor), ""))
		for _, event := range page["events"].([]any) {
			byID[event.(map[string]any)["id"].(string)] = event
		}
		cursor, more = page["next_cursor"].(string), page["more"] == true
	}
	return byID
}

// relay runs the relay with the state file in dir, until the receiver does not accept a message.
func (s *server) relay(dir string, accept func(message) bool) {
	t := s.t
	shop := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil || !accept(message{r.Header.Get("Webhook-Id"), string(body)}) {
			w.WriteHeader(http.StatusGone)
		}
	}))
	defer shop.Close()
	receiver, err := relay.NewReceiver(relay.ReceiverConfig{
		URL: shop.URL, Secrets: "whsec_" + base64.StdEncoding.EncodeToString(make([]byte, 32)), Timeout: waittest.Patience,
	})
	check(t, err)
	c, err := client.New(client.Config{AdminAddr: "http://" + s.Addrs().Admin, APIKey: apiKey("operator")})
	check(t, err)
	err = relay.Run(waittest.Context(t), relay.Config{
		Nodes: func() []*client.Client { return []*client.Client{c} },
		Query: client.FeedQuery{Cursor: "start"}, Destination: receiver,
		MaxEvents: 20, MaxBytes: 1 << 20, StateFile: filepath.Join(dir, "relay.state"), FS: vfs.OS{}, Logger: s.cfg.Logger,
		WithHint: func(err error) error { return err }, SkipCommand: func(id string) string { return id },
	})
	if !errors.Is(err, relay.ErrGone) {
		t.Fatalf("the relay stopped before the last message: %v", err)
	}
}
