package main

import (
	"cmp"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"holdfast/api"
	"holdfast/api/access"
	"holdfast/client"
	"holdfast/cmd/holdfast/child"
	"holdfast/internal/programtest"
	"holdfast/internal/waittest"
)

// nginx runs deploy/nginx.conf.
type nginx struct {
	t             *testing.T
	buyers, staff string // base URLs of the two servers
	client        *http.Client
}

// The client connects from its own address, because nginx's is trusted.
const nginxClient, nginxKey = "127.0.0.2", "hf_an-admin-key-for-the-test-of-nginx"

// launchNginx replaces only the recipe's addresses, its certificates and one timeout. upstream
// maps an address of the recipe to a real one.
func launchNginx(t *testing.T, g *secureNode, upstream func(address string) string) *nginx {
	t.Helper()
	path, _ := exec.LookPath("nginx")
	path = programtest.Find(t, cmp.Or(path, "/usr/sbin/nginx"), "nginx")
	recipe, err := os.ReadFile("../../deploy/nginx.conf")
	addrs, addrsErr := child.FreeAddrs(2)
	if err := cmp.Or(err, addrsErr); err != nil {
		t.Fatal(err)
	}
	servers := strings.NewReplacer(
		"listen 443", "listen "+addrs[0], "listen 8443", "listen "+addrs[1], "nodes.shop.example", "test",
		"/etc/nginx/tls/shop.pem", g.cert, "/etc/nginx/tls/shop.key", g.secret, "/etc/nginx/tls/nodes-ca.pem", g.cert,
		"proxy_connect_timeout 2s", "proxy_connect_timeout 60s",
	).Replace(regexp.MustCompile(`10\.0\.0\.\d:\d+`).ReplaceAllStringFunc(string(recipe), upstream))
	config := filepath.Join(g.dir, "nginx.conf")
	g.write(config, `daemon off; master_process off; pid nginx.pid; error_log stderr; events {}
		http { access_log off; client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path unused;
		uwsgi_temp_path unused; scgi_temp_path unused;`+"\n"+servers+"}")
	cmd := exec.Command(path, "-p", g.dir, "-c", config, "-e", "stderr")
	cmd.Stderr = t.Output()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait() // reports the signal
	})
	waittest.UntilNil(t, "nginx listens", func() error {
		c, err := net.Dial("tcp", addrs[1])
		if err != nil {
			return err
		}
		return c.Close()
	})
	transport := &http.Transport{
		DialContext:     (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(nginxClient)}}).DialContext,
		TLSClientConfig: &tls.Config{RootCAs: g.authorities()}, MaxIdleConnsPerHost: 8,
	}
	t.Cleanup(transport.CloseIdleConnections)
	return &nginx{t: t, buyers: "https://" + addrs[0], staff: "https://" + addrs[1], client: &http.Client{
		Transport: transport, Timeout: waittest.Patience,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
}

// call sends a request with the API key, and requires one of the statuses. headers alternate
// between names and values. Any goroutine may call it.
func (p *nginx) call(statuses []int, method, url, body string, headers ...string) (http.Header, string) {
	p.t.Helper()
	r, _ := http.NewRequest(method, url, strings.NewReader(body))
	headers = append(headers, "Authorization", "Bearer "+nginxKey, "Content-Type", "application/json", "Request-Timeout-Ms", "60000")
	for pair := range slices.Chunk(headers, 2) {
		r.Header.Set(pair[0], pair[1])
	}
	resp, err := p.client.Do(r)
	if err != nil {
		p.t.Error(err)
		return nil, ""
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil || !slices.Contains(statuses, resp.StatusCode) {
		p.t.Errorf("%s %s: %d %.300s, %v; want %v", method, url, resp.StatusCode, text, err, statuses)
	}
	return resp.Header, string(text)
}

// launchBehindNginx starts a leader and a node that forwards to it. The latter gets only orders.
func launchBehindNginx(t *testing.T) (p *nginx, g *secureNode, second *child.Node) {
	g = newCertificate(t)
	entry, err := access.Entry(access.Caller{Name: "ops", Role: access.RoleAdmin}, nginxKey)
	addrs, addrsErr := child.FreeAddrs(2)
	if err := cmp.Or(err, addrsErr); err != nil {
		t.Fatal(err)
	}
	token := filepath.Join(g.dir, "token")
	g.write(g.keys, entry+"\n")
	if out, err := exec.Command(program(t), "keys", "token", token).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	args := []string{
		"--tls-cert", g.cert, "--tls-key", g.secret, "--api-keys", g.keys, "--join-token-file", token, "--shards", "1",
		"--trusted-proxies", "127.0.0.1", "--waiting-room", anyPort, "--checkout-url", "/checkout",
		"--drain-grace", "1m", "--drain-timeout", "10m", "--bootstrap-wait", "0s",
	}
	g.Node = launch(t, filepath.Join(g.dir, "data"), append(args, "--peer", addrs[0])...)
	second = launch(t, t.TempDir(), append(args, "--node-id", "n2", "--peer", addrs[1], "--join", addrs[0])...)
	return launchNginx(t, g, func(address string) string {
		if address == "10.0.0.2:8080" {
			return second.Ready.HTTP
		}
		_, port, _ := net.SplitHostPort(address)
		return map[string]string{"8080": g.Ready.HTTP, "8081": g.Ready.Admin, "8083": g.Ready.WaitingRoom}[port]
	}), g, second
}

func TestNginxInFrontOfNodes(t *testing.T) {
	t.Parallel()
	p, g, second := launchBehindNginx(t)
	ok, created := []int{200}, []int{201}
	api, ops := p.staff+"/holdfast/v1", p.staff+"/ops/v1"
	const order = `{"sku":"eu/shoe","user":"ann"}`

	// This is how a browser without Sec-Fetch-Site sends the console's commands.
	p.call(created, "PUT", ops+"/skus/eu%2Fshoe", `{"stock":1000000}`, "Origin", p.staff, "X-Forwarded-For", "192.0.2.66")
	if lines := g.audited(); lines[len(lines)-1]["remote"] != nginxClient {
		t.Errorf("the audit log ends with %v", lines[len(lines)-1])
	}

	var page client.FeedPage
	_, text := p.call(ok, "GET", ops+"/feed?cursor=start&types=order", "")
	if err := json.Unmarshal([]byte(text), &page); err != nil {
		t.Fatal(err)
	}
	var poll sync.WaitGroup
	poll.Go(func() {
		if _, text := p.call(ok, "GET", ops+"/feed?types=order&wait_ms=60000&cursor="+page.NextCursor, ""); !strings.Contains(text, "order.held") {
			t.Errorf("the long poll: %s", text)
		}
	})
	for attempt := range 3 { // one for each upstream server
		h, _ := p.call(created, "POST", api+"/orders", order, "Idempotency-Key", "a//b")
		if replayed := h.Get("Idempotent-Replayed") != ""; replayed != (attempt > 0) || h.Get("Cache-Control") != "no-store" {
			t.Errorf("attempt %d: %v", attempt, h)
		}
		p.call(ok, "GET", p.staff+h.Get("Location"), "")
	}
	poll.Wait()
	p.call(ok, "GET", api+"/skus/eu%2Fshoe/outcomes/a%2F%2Fb", "")
	p.call(ok, "GET", ops+"/watch", "")
	p.call(ok, "POST", api+"/orders:batch", `{"orders":[{"key":"b","sku":"eu/shoe","user":"ann"}]}`+strings.Repeat(" ", 2<<20))

	p.checkPages()

	g.public, g.admin = p.staff+"/holdfast", p.staff+"/ops/"
	c := g.with(nginxKey).Retrying(client.RetryPolicy{})
	_, orderErr := c.PlaceOrder(waittest.Context(t), "c", client.NewOrder{SKU: "eu/shoe", User: "ann"})
	if sku, err := c.SKU(waittest.Context(t), "eu/shoe"); orderErr != nil || err != nil || sku.Held != 3 {
		t.Errorf("the Go client: %+v, %v, %v", sku, orderErr, err)
	}

	// During a drain, every order is placed or certainly not executed. A 502 would be unknown.
	var buyers sync.WaitGroup
	var keys atomic.Int64
	for range 4 {
		buyers.Go(func() {
			for exited := false; !exited && !t.Failed(); {
				select {
				case <-second.Done():
					exited = true
				default:
				}
				key := keys.Add(1)
				p.call([]int{201, 503}, "POST", api+"/orders", order, "Idempotency-Key", fmt.Sprint(key))
				if key == 20 {
					_ = syscall.Kill(second.PID(), syscall.SIGTERM)
				}
			}
		})
	}
	buyers.Wait()
	for range 3 {
		p.call(created, "POST", api+"/orders", order, "Idempotency-Key", fmt.Sprint(keys.Add(1)))
	}
	stop(t, second)
}

// checkPages follows the references of the console and the waiting page, as a browser would.
func (p *nginx) checkPages() {
	if h, _ := p.call([]int{301}, "GET", p.staff+"/ops", ""); h.Get("Location") != "/ops/" {
		p.t.Errorf("/ops redirects to %q", h.Get("Location"))
	}
	follow := func(from, reference string) string {
		_, text := p.call([]int{200}, "GET", from, "")
		r, _ := http.NewRequest("GET", from, nil)
		found := regexp.MustCompile(reference).FindStringSubmatch(text)
		if found == nil {
			p.t.Fatalf("%s has no %s", from, reference)
		}
		to, _ := r.URL.Parse(found[1])
		return to.String()
	}
	p.call([]int{200}, "GET", follow(p.staff+"/ops/", `src="(.*app.js)"`), "")
	module := follow(p.buyers+"/drop/queue/eu%2Fshoe", `'(.*queue.js)'`)
	queues := follow(module, "`(/?v1/queues/)")
	if _, text := p.call([]int{403}, "GET", queues+"eu%2Fshoe/position", ""); !strings.Contains(text, "ticket_required") {
		p.t.Errorf("a poll without a ticket: %s", text)
	}
	p.call([]int{404}, "POST", p.buyers+"/drop/v1/orders", "{}")
}

// The node is a fake, because it must fail at an exact moment.
func TestNginxKeepsConnectionsAndRepeatsNoCommand(t *testing.T) {
	t.Parallel()
	g, arrived, firstPartRead := newCertificate(t), make(chan string, 100), make(chan struct{})
	node := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		arrived <- r.RemoteAddr
		switch r.URL.Path {
		case "/crash":
			panic(http.ErrAbortHandler)
		case "/stream":
			_, _ = io.WriteString(w, "a")
			_ = http.NewResponseController(w).Flush()
			select {
			case <-firstPartRead:
			case <-r.Context().Done():
			}
		}
	}))
	cert, err := tls.LoadX509KeyPair(g.cert, g.secret)
	if err != nil {
		t.Fatal(err)
	}
	node.TLS = &tls.Config{Certificates: []tls.Certificate{cert}}
	node.StartTLS()
	t.Cleanup(node.Close)
	p := launchNginx(t, g, func(string) string { return node.Listener.Addr().String() })

	for _, c := range [][2]string{{"POST", p.staff + "/holdfast"}, {"DELETE", p.staff + "/ops"}, {"POST", p.buyers + "/drop"}} {
		method, base := c[0], c[1]
		p.call([]int{200}, method, base+"/", "{}")
		p.call([]int{502}, method, base+"/crash", "{}", "Idempotency-Key", "k")
		if len(arrived) != 2 {
			t.Fatalf("%s: two requests arrived %d times", base, len(arrived))
		}
		if first, second := <-arrived, <-arrived; first != second {
			t.Errorf("%s: nginx connected from %s and again from %s", base, first, second)
		}
	}

	resp, err := p.client.Get(p.staff + "/ops/stream")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if _, err := io.ReadFull(resp.Body, make([]byte, 1)); err != nil {
		t.Errorf("the first part of a stream: %v", err)
	}
	close(firstPartRead)
}

func TestNginxLimitsBodiesJustAboveTheNode(t *testing.T) {
	t.Parallel()
	g := newCertificate(t)
	p := launchNginx(t, g, func(string) string { return "127.0.0.1:1" })
	// nginx checks the declared length before it responds with 100 Continue.
	for _, c := range []struct {
		url    string
		length int64
		status string
	}{
		{p.buyers + "/drop/", 4 << 10, "100"},
		{p.buyers + "/drop/", 64 << 10, "413"},
		{p.staff + "/holdfast/", api.DefaultMaxBatchBytes + 1, "100"},
		{p.staff + "/holdfast/", 16 << 20, "413"},
	} {
		r, _ := http.NewRequest("POST", c.url, nil)
		conn, err := tls.Dial("tcp", r.Host, &tls.Config{RootCAs: g.authorities()})
		if err != nil {
			t.Fatal(err)
		}
		const head = "POST %s HTTP/1.1\r\nHost: h\r\nExpect: 100-continue\r\nContent-Length: %d\r\n\r\n"
		var version, status string
		_, writeErr := fmt.Fprintf(conn, head, r.URL.Path, c.length)
		_, readErr := fmt.Fscan(conn, &version, &status)
		if err := cmp.Or(writeErr, readErr); err != nil || status != c.status {
			t.Errorf("%d bytes to %s: %s, %v; want %s", c.length, r.URL.Path, status, err, c.status)
		}
		_ = conn.Close()
	}
}
