package api

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/api/transport"
	"holdfast/api/transport/transporttest"
	"holdfast/internal/testkit/logtest"
	"holdfast/stock/ledger"
)

func TestLogsNameTheClientBehindATrustedProxy(t *testing.T) {
	t.Parallel()
	// Package httptest sends from 192.0.2.1:1234.
	for trusted, want := range map[string][2]string{
		"192.0.2.1": {"198.51.100.7", "198.51.100.7"}, "192.0.2.2": {"192.0.2.1:1234", "192.0.2.1"},
	} {
		path, journal := filepath.Join(t.TempDir(), "audit.log"), &logtest.Journal{}
		s := newFixture(t, withAudit(t, path), logging(journal, RequestLog{Mode: LogAll}), func(c *Config) {
			c.TrustedProxies, _ = transport.ParseProxies([]string{trusted})
		})
		s.want(s.admin("PUT /v1/skus/shoe", `{"stock":1}`, "X-Forwarded-For: 203.0.113.9, 198.51.100.7"), 201, "")
		if got := [2]any{auditLines(t, path)[0].Remote, journal.Records(t, "request")[0]["remote"]}; got != [2]any{want[0], want[1]} {
			t.Errorf("trusting %s, the audit log and the request log have %v, want %v", trusted, got, want)
		}
	}
}

func TestIdleTimeoutIsConfigurable(t *testing.T) {
	t.Parallel()
	for _, timeout := range []time.Duration{time.Second, time.Hour} {
		onWire(t, func(w *wire) {
			c, f := w.publicAt.Dial(t), dialHTTP2(t, w.publicAt)
			from := bufio.NewReader(c)
			for range 3 {
				_, err := io.WriteString(c, "GET /livez HTTP/1.1\r\nHost: h\r\n\r\n")
				f.Must(err)
				transporttest.Reply(t, from)
				f.Expect(f.Open("GET /livez"), 200, "live")
				<-time.After(timeout * 9 / 10)
			}
			<-time.After(timeout/10 + 2*time.Second) // GOAWAY precedes the close by a second
			if got := w.counter("connections_closed_total", "reason", "idle"); got != 2 {
				t.Errorf("--idle-timeout %v closed %v connections", timeout, got)
			}
		}, func(c *Config) { c.IdleTimeout = timeout })
	}
}

// cacheable lists every successful response that a cache may keep, with Cache-Control and Vary.
var cacheable = map[string]string{
	"GET /v1/skus/{sku}/availability":          "max-age=1 Authorization",
	"GET /v1/skus/{sku}/availability/variants": "max-age=1 Authorization",
	"GET /openapi.json":                        "no-cache Accept-Encoding",
	"GET /queue/{sku}":                         "public, max-age=60 ",
	"GET /queue.js":                            "public, max-age=60 ",
	"GET /draw.html":                           "public, max-age=60 ",
	"GET /v1/time":                             "public, max-age=1, s-maxage=1 ",
	"console":                                  "no-cache ",
}

// The test calls every route of every listener, in ways that succeed and in ways that fail. The
// successes of commands need a scenario; checkContract and the golden file cover those.
func TestEveryResponseHasCacheControl(t *testing.T) {
	t.Parallel()
	onWire(t, func(w *wire) {
		w.key = "key"
		w.sku("shoe", `{"stock":5}`)
		fill := strings.NewReplacer("{id}", w.place("shoe", orderText), "{profile}", "cmdline")
		parameter, seen := regexp.MustCompile(`\{\w+\}`), map[string]bool{}
		const key = "Authorization: Bearer key"
		for _, rt := range []*router{w.server.public, w.server.admin, w.server.waitingRoom} {
			calls := map[string]string{"GET /none": "", "GET //": ""}
			for _, r := range rt.routes {
				calls[parameter.ReplaceAllString(fill.Replace(r.name), "shoe")] = r.name
				calls["OPTIONS /"+parameter.ReplaceAllString(strings.Join(r.pattern, "/"), "shoe")] = ""
			}
			for path := range consoleFiles() {
				calls["GET "+path] = "console"
			}
			for call, name := range calls {
				for _, headers := range [][]string{
					nil, {key}, {key, "If-None-Match: *"}, {key, `If-Match: "x"`}, {key, "Range: bytes=99999999-"},
				} {
					a := serveRequest(t, http.HandlerFunc(rt.ServeHTTP), call, "", headers...)
					got, want := a.header.Get("Cache-Control"), "no-store"
					if a.status < 400 && cacheable[name] != "" {
						got = got + " " + a.header.Get("Vary")
						want = cacheable[name]
						seen[name] = true
					}
					if rt.waitingRoom && strings.HasPrefix(name, "GET /v1/skus/{sku}/availability") {
						want = publicCaching // also for the 404 of this private SKU
					}
					if got != want {
						t.Errorf("%s %q: %d with %q, want %q", call, headers, a.status, got, want)
					}
				}
			}
		}
		if len(seen) != len(cacheable) {
			t.Errorf("only these were cacheable: %v", seen)
		}
		for _, malformed := range []string{"GET / HTTP/1.1\r\n\r\n", "GET / HTTP/3.0\r\n", orderHead + "Transfer-Encoding: gzip\r\n\r\n"} {
			if r, _ := w.send(t, 0, malformed); r.Header.Get("Cache-Control") != "no-store" {
				t.Errorf("%q: %d with %v", malformed, r.StatusCode, r.Header)
			}
		}
	}, withKeys(t, entryOf("ops", "admin", "key")), func(c *Config) { c.CheckoutURL = "/checkout" })
}

func TestHeadersAsClientsAndProxiesSendThem(t *testing.T) {
	t.Parallel()
	s := newFixture(t, withKeys(t, entryOf("ops", "admin", "key")))
	s.key = "key"
	s.sku("shoe", `{"stock":5}`)
	s.key = ""
	for retry, want := range map[string]bool{
		"True": true, "TRUE": true, "1": true, "?1": true, "true, true": true, "False": false, "0": false, "?0": false,
	} {
		var got []*ledger.Meta
		s.core.Before = recordMeta(&got)
		twice := slices.Repeat([]string{
			"Idempotency-Key: a,a", "Idempotency-Retry: " + retry, "Request-Timeout-Ms: 60000", "X-Request-Id: r",
			"Content-Type: application/json", "Content-Encoding: Identity",
		}, 2)
		a := s.public(postOrder, orderText, append(twice, "Authorization: bEARER key")...)
		s.want(a, 201, "")
		if got[0].Retry != want || got[0].Key != "a,a" || a.header.Get("X-Request-Id") != "r" {
			t.Errorf("Idempotency-Retry %q: %+v, %v", retry, got[0], a.header)
		}
	}
	s.key = "key"
	s.want(s.public(postOrder, orderText, "Idempotency-Key: k", "Idempotency-Retry: true, false"), 400, "invalid_value")
	s.want(s.public(postOrder, orderText, "Idempotency-Key: k", "Content-Type", "Content-Type: Application/JSON; charset=ISO-8859-1"), 201, "")
	if a := s.public(postOrder, orderText, "Authorization: Bearer other"); a.status != 401 || !strings.Contains(a.body, "more than once") {
		t.Errorf("two API keys: %d %s", a.status, a.body)
	}
}

func TestProblemsNameTheMistakeOfAClientOrProxy(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	const gzipped, form = "\x1F\x8B\x08\x00", "sku=shoe&user=ann"
	for name, c := range map[string]struct {
		body    string
		headers []string
		status  int
		detail  string
	}{
		"gzip":                    {gzipped, []string{"Content-Encoding: gzip"}, 415, "Content-Encoding gzip is"},
		"brotli":                  {"\x0B", []string{"Content-Encoding: identity", "Content-Encoding: br"}, 415, "br is not"},
		"gzip without a header":   {gzipped, nil, 400, "gzip"},
		"zstd without a header":   {"\x28\xB5\x2F\xFD\x00", nil, 400, "zstd"},
		"deflate without header":  {"\x78\x9C\xAB", nil, 400, "deflate"},
		"UTF-16":                  {"\xFF\xFE{\x00}\x00", nil, 400, "UTF-16"},
		"UTF-16LE without a mark": {"{\x00}\x00", nil, 400, "UTF-16"},
		"UTF-16BE without a mark": {"\x00{\x00}", nil, 400, "UTF-16"},
		"byte order mark":         {"\uFEFF{}", nil, 400, "UTF-8 without"},
		"Latin-1":                 {"{\"user\":\"\xE4\"}", nil, 400, "charset"},
		"a form":                  {form, []string{"Content-Type", "Content-Type: application/x-www-form-urlencoded"}, 415, "is application/x-www"},
		"a form declared as JSON": {form, nil, 400, "form fields"},
		"no Content-Type":         {orderText, []string{"Content-Type"}, 415, "is missing"},
		"a proxy and no keys":     {orderText, []string{"Origin: https://shop.example", "Sec-Fetch-Site: same-origin"}, 403, "--api-keys."},
		"a proxy's own Host":      {orderText, []string{"Origin: http://shop.example"}, 403, "browser's Host, with its port."},
		"another site":            {orderText, []string{"Sec-Fetch-Site: cross-site"}, 403, "of the same origin."},
	} {
		a := s.public(postOrder, c.body, append(c.headers, "Idempotency-Key: k")...)
		if detail, _ := a.json(t)["detail"].(string); a.status != c.status || !strings.Contains(detail, c.detail) {
			t.Errorf("%s: %d %q, want %d with %q", name, a.status, detail, c.status, c.detail)
		}
	}
}

// A pool that keeps using its connections gets a response on each, however long that takes.
func TestDrainAnswersKeptConnections(t *testing.T) {
	t.Parallel()
	const grace = time.Second
	onWire(t, func(w *wire) {
		call := func(c net.Conn, request string) *http.Response {
			if _, err := io.WriteString(c, request); err != nil {
				t.Fatal(err)
			}
			r, _ := transporttest.Reply(t, bufio.NewReader(c))
			return r
		}
		const get = "GET %s HTTP/1.1\r\nHost: h\r\n%s\r\n"
		kept := []struct {
			conn    net.Conn
			request string
			status  int
		}{
			{w.publicAt.Dial(t), rawOrder("k"), 503},
			{w.publicAt.Dial(t), fmt.Sprintf(get, "/openapi.json", "If-None-Match: *\r\n"), 304},
			{w.adminAt.Dial(t), fmt.Sprintf(get, "/metrics", ""), 200},
			{w.waitingRoomAt.Dial(t), fmt.Sprintf(get, "/queue.js", ""), 200},
			{conn: w.publicAt.Dial(t)}, // is never used again
		}
		for _, k := range kept {
			call(k.conn, fmt.Sprintf(get, "/livez", ""))
		}
		synctest.Wait()
		w.server.Drain()
		stopped := make(chan error, 1)
		go func() {
			w.server.AwaitKeptConns(w.t.Context(), grace)
			stopped <- w.server.Shutdown(w.t.Context())
		}()
		for _, k := range kept[:len(kept)-1] {
			<-time.After(grace * 9 / 10)
			if r := call(k.conn, k.request); r.StatusCode != k.status || !r.Close {
				t.Errorf("%q: %d, closes the connection: %t", k.request, r.StatusCode, r.Close)
			}
		}
		began := time.Now()
		if err := <-stopped; err != nil || time.Since(began) > 2*grace {
			t.Errorf("the unused connection delayed the shutdown by %v: %v", time.Since(began), err)
		}
		began = time.Now()
		w.server.AwaitKeptConns(w.t.Context(), grace)
		if took := time.Since(began); took > 0 {
			t.Errorf("waited %v without any connection", took)
		}
	})
}
