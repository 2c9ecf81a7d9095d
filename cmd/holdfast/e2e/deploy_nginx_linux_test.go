package e2e

import (
	"cmp"
	"crypto/rand"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"holdfast/api"
	"holdfast/api/access"
	"holdfast/bench/fleet/child"
	"holdfast/client"
	"holdfast/internal/testkit/programtest"
	"holdfast/internal/testkit/waittest"
)

// nginx runs deploy/nginx.conf and deploy/nginx/availability.conf together.
type nginx struct {
	t                    *testing.T
	buyers, staff, stock string // base URLs of the three servers
	client               *http.Client
}

// The client connects from its own address, because nginx's is trusted.
const nginxClient, nginxKey = "127.0.0.2", "hf_an-admin-key-for-the-test-of-nginx"

// launchNginx replaces only the recipes' addresses, paths and timeouts. upstream maps an address of
// a recipe to a real one.
func launchNginx(t *testing.T, g *secureNode, upstream func(address string) string) *nginx {
	t.Helper()
	path, _ := exec.LookPath("nginx")
	path = programtest.Find(t, cmp.Or(path, "/usr/sbin/nginx"), "nginx")
	recipe, err := os.ReadFile("../../../deploy/nginx.conf")
	cache, cacheErr := os.ReadFile("../../../deploy/nginx/availability.conf")
	addrs, addrsErr := child.FreeAddrs(3)
	if err := cmp.Or(err, cacheErr, addrsErr); err != nil {
		t.Fatal(err)
	}
	recipes := string(recipe) + strings.Replace(string(cache), "listen 443", "listen "+addrs[2], 1)
	servers := strings.NewReplacer(
		"listen 443", "listen "+addrs[0], "listen 8443", "listen "+addrs[1], "nodes.shop.example", "test",
		"/etc/nginx/tls/shop.pem", g.cert, "/etc/nginx/tls/shop.key", g.secret, "/etc/nginx/tls/nodes-ca.pem", g.cert,
		"proxy_connect_timeout 2s", "proxy_connect_timeout 60s", "/var/cache/nginx-holdfast", "cache",
		"proxy_cache_lock_timeout 5s", "proxy_cache_lock_timeout 60s", "proxy_cache_lock_age 5s", "proxy_cache_lock_age 60s",
	).Replace(regexp.MustCompile(`10\.0\.0\.\d:\d+`).ReplaceAllStringFunc(recipes, upstream))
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
		c, err := net.Dial("tcp", addrs[2])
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
	return &nginx{t: t, buyers: "https://" + addrs[0], staff: "https://" + addrs[1], stock: "https://" + addrs[2], client: &http.Client{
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
	entry, err := access.KeyFileLine(access.Caller{Name: "ops", Role: access.RoleAdmin}, nginxKey)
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
	g := newCertificate(t)
	arrived := make(chan string, 100)
	firstPartRead := make(chan struct{})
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

// launchBehindCache starts one node, and returns the URL of its admin listener too.
func launchBehindCache(t *testing.T) (p *nginx, admin string) {
	g := newCertificate(t)
	entry, err := access.KeyFileLine(access.Caller{Name: "ops", Role: access.RoleAdmin}, nginxKey)
	if err != nil {
		t.Fatal(err)
	}
	g.write(g.keys, entry+"\n")
	g.Node = launch(t, filepath.Join(g.dir, "data"), "--tls-cert", g.cert, "--tls-key", g.secret, "--api-keys", g.keys,
		"--shards", "1", "--waiting-room", anyPort)
	return launchNginx(t, g, func(string) string { return g.Ready.WaitingRoom }), g.url(g.Ready.Admin)
}

// availabilityRequests returns how many reads of availability the node has answered with a status.
func (p *nginx) availabilityRequests(admin, status string) int {
	_, text := p.call([]int{200}, "GET", admin+"/metrics", "")
	found := regexp.MustCompile(`_requests_total\{route="GET [^"]*/availability",status="` + status + `"\} (\d+)`).FindStringSubmatch(text)
	if found == nil {
		return 0
	}
	n, _ := strconv.Atoi(found[1])
	return n
}

// The flood lasts until it has seen a change of the stock, so the cache has expired at least once.
func TestAvailabilityBehindNginx(t *testing.T) {
	t.Parallel()
	p, admin := launchBehindCache(t)
	ok, notFound := []int{200}, []int{404}
	shoe, secret := p.stock+"/v1/skus/eu%2Fshoe/availability", p.stock+"/v1/skus/secret/availability"
	p.call([]int{201}, "PUT", admin+"/v1/skus/eu%2Fshoe", `{"stock":5,"public":true}`)
	p.call([]int{201}, "PUT", admin+"/v1/skus/secret", `{"stock":5}`)

	start, ctx := time.Now(), waittest.Context(t)
	var flood sync.WaitGroup
	var rounds atomic.Int64
	for range 4 {
		flood.Go(func() {
			for text := ""; !strings.Contains(text, `"available":7`) && !t.Failed() && ctx.Err() == nil; {
				_, text = p.call(ok, "GET", shoe+"?"+rand.Text(), "", "Cache-Control", "no-cache", "Cookie", "id="+rand.Text())
				p.call(ok, "HEAD", shoe, "")
				p.call(notFound, "GET", secret+"?t="+rand.Text(), "")
				if rounds.Add(1) == 50 {
					p.call(ok, "POST", admin+"/v1/skus/eu%2Fshoe/adjustments", `{"delta":2,"reason":"found"}`, "Idempotency-Key", "k")
				}
			}
		})
	}
	flood.Wait()
	seconds := int(math.Ceil(time.Since(start).Seconds()))
	for _, status := range []string{"200", "404"} {
		n := p.availabilityRequests(admin, status)
		t.Logf("%d rounds in %d s caused %d requests with status %s", rounds.Load(), seconds, n, status)
		if n == 0 || n > seconds+2 {
			t.Errorf("want 1 to %d", seconds+2)
		}
	}

	h, text := p.call(ok, "GET", shoe, "")
	if text != `{"sku":"eu/shoe","state":"open","available":7}` || h.Get("Access-Control-Allow-Origin") != "*" {
		t.Errorf("%s %v", text, h)
	}
	p.call([]int{304}, "GET", shoe, "", "If-None-Match", h.Get("Etag"))
	p.call([]int{403}, "POST", shoe, "{}")
	p.call(ok, "GET", shoe+"/variants", "")
	p.call(notFound, "GET", p.stock+"/v1/skus/eu/shoe/availability", "")
	p.call(ok, "GET", p.stock+"/v1/time", "")
	p.call(ok, "GET", p.stock+"/queue.js", "")
	p.call(notFound, "GET", p.stock+"/readyz", "")

	// nginx normalizes both paths to the same $uri. As the key, that would give cap the 404.
	p.call([]int{201}, "PUT", admin+"/v1/skus/cap", `{"stock":1,"public":true}`)
	p.call(notFound, "GET", p.stock+"/v1/skus/x%2F..%2Fcap/availability", "")
	h, _ = p.call(ok, "GET", p.stock+"/v1/skus/cap/availability", "", "X-Request-Id", "chosen-by-a-visitor")
	if h.Get("X-Request-Id") == "chosen-by-a-visitor" {
		t.Error("a visitor's header is in the shared response")
	}
}
