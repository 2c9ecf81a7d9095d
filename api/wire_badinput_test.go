package api

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/api/transport/transporttest"
	"holdfast/internal/testkit/badinputtest"
)

func rawCases() map[string]string {
	chunked := "Transfer-Encoding: chunked\r\n\r\n1b\r\n" + orderText + "\r\n0\r\n\r\n"
	get := func(target string) string { return "GET " + target + " HTTP/1.1\r\nHost: h\r\n\r\n" }
	return map[string]string{
		"malformed-chunks":             orderHead + strings.Replace(chunked, "1b", "1a", 1) + rawOrder("k"),
		"a-length-in-the-trailer":      orderHead + strings.Replace(chunked, "0\r\n", "0\r\nContent-Length: 9\r\n", 1) + rawOrder("k"),
		"too-many-chunks":              orderHead + "Transfer-Encoding: chunked\r\n\r\n" + strings.Repeat("400\r\n"+long(1024)+"\r\n", 65),
		"chunks-without-an-end":        orderHead + strings.TrimSuffix(chunked, "0\r\n\r\n"),
		"chunked-twice":                orderHead + "Transfer-Encoding: chunked\r\n" + chunked,
		"chunked-in-http-1-0":          strings.Replace(orderHead, "1.1", "1.0", 1) + chunked,
		"chunked-and-a-length":         orderHead + "Content-Length: 27\r\n" + chunked,
		"chunked-to-no-route":          "POST /v1/x HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
		"two-lengths":                  orderHead + "Content-Length: 27\r\nContent-Length: 28\r\n\r\n" + orderText,
		"one-length-twice":             orderHead + "Content-Length: 26\r\nContent-Length: 26\r\n\r\n" + orderText,
		"a-bare-lf":                    strings.ReplaceAll(rawOrder("k"), "\r\n", "\n"),
		"a-folded-line":                orderHead + "X-Note: a\r\n b\r\nContent-Length: 26\r\n\r\n" + orderText,
		"two-hosts":                    orderHead + "Host: other\r\nContent-Length: 26\r\n\r\n" + orderText,
		"a-list-of-lengths":            orderHead + "Content-Length: 27, 27\r\n\r\n" + orderText,
		"no-length":                    orderHead + "\r\n",
		"a-negative-length":            orderHead + "Content-Length: -1\r\n\r\n",
		"a-signed-length":              orderHead + "Content-Length: +27\r\n\r\n" + orderText,
		"a-length-beyond-int64":        orderHead + "Content-Length: 9223372036854775808\r\n\r\n" + orderText,
		"too-long-a-header":            orderHead + "X-Pad: " + long(maxHeaderBytes+900) + "\r\n\r\n",
		"too-many-headers":             orderHead + strings.Repeat("X-Pad: x\r\n", 3000) + "\r\n",
		"too-long-a-path":              get("/v1/skus/" + long(maxHeaderBytes+900)),
		"a-space-before-the-colon":     orderHead + "Content-Length : 27\r\n\r\n" + orderText,
		"a-nul-in-a-header":            orderHead + "X-Note: a\x00b\r\nContent-Length: 27\r\n\r\n" + orderText,
		"another-transfer-encoding":    orderHead + "Transfer-Encoding: gzip\r\n\r\n",
		"unsupported-http-version":     "GET /livez HTTP/3.0\r\nHost: h\r\n\r\n",
		"http-1-2":                     strings.Replace(orderHead, "1.1", "1.2", 1) + "Content-Length: 27\r\n\r\n" + orderText,
		"a-wrong-http-2-preface":       "PRI * HTTP/2.0\r\n\r\nXX\r\n\r\n",
		"no-http":                      "\x16\x03\x01\x02\x00\x01\x00\r\n\r\n",
		"no-host":                      "GET /livez HTTP/1.1\r\n\r\n",
		"a-broken-escape":              get("/v1/skus/%zz/availability"),
		"an-unknown-expectation":       orderHead + "Expect: the-best\r\nContent-Length: 27\r\n\r\n" + orderText,
		"options-asterisk":             "OPTIONS * HTTP/1.1\r\nHost: h\r\n\r\n",
		"absolute-form-target":         get("http://other/v1/../x"),
		"connect":                      "CONNECT other:80 HTTP/1.1\r\nHost: other:80\r\n\r\n",
		"dots-on-the-wire":             get("/v1/orders/../orders"),
		"too-large-a-body":             orderHead + "Content-Length: 65537\r\n\r\n" + orderText,
		"far-too-large-a-body":         orderHead + "Content-Length: 9223372036854775807\r\n\r\n" + orderText,
		"continue-with-oversized-body": orderHead + "Expect: 100-continue\r\nContent-Length: 65537\r\n\r\n",
		"a-body-cut-off":               orderHead + "Content-Length: 100\r\n\r\n{",
	}
}

func TestBadInputOnTheWire(t *testing.T) {
	f := newCertFiles(t)
	f.issue(t, 1, noon)
	cases := []badinputtest.Case{
		wireCase("slow-head", trickledHead), wireCase("slow-body", trickledBody), wireCase("silent-connection", silent), wireCase("an-expectation-and-no-body", rejectedExpectation),
		wireCase("idle-too-long", idleConnection), wireCase("responses-not-read", unreadResponses),
		wireCase("one-connection-too-many", connectionLimit, func(c *Config) { c.MaxConns = 2 }),
		wireCase("dns-name-on-loopback", dnsRebinding),
		wireCase("idle-at-connection-limit", evictIdle, func(c *Config) { c.MaxConns = 2 }),
		wireCase("bodies-beyond-memory", bodyMemoryLimit, func(c *Config) { c.MaxBodyMemoryBytes = 70_000 }),
		wireCase("batch-gate-timeout", batchGateTimeout),
		wireCase("tls-plain", plainToTLS, f.load(t)), wireCase("tls-nothing", silent, f.load(t)),
		wireCase("tls-half-a-record", halfRecord, f.load(t)), wireCase("tls-old", unsupportedHello(&tls.Config{
			InsecureSkipVerify: true, MinVersion: tls.VersionTLS10, MaxVersion: tls.VersionTLS11}), f.load(t)),
		wireCase("tls-another-protocol", unsupportedHello(&tls.Config{InsecureSkipVerify: true, NextProtos: []string{"spdy/3"}}), f.load(t)),
	}
	cases = append(cases, http2Cases()...)
	for id, text := range rawCases() {
		cases = append(cases, wireCase(id, raw(text)))
	}
	badinputtest.Run(t, "wire", cases)
}

// wireCase runs do against a new server. The row's metric must increase by one, nothing may reach
// the Core, and a valid order must succeed afterwards.
func wireCase(id string, do func(t *testing.T, w *wire, r badinputtest.Row), change ...func(*Config)) badinputtest.Case {
	return badinputtest.Case{ID: id, Do: func(t *testing.T, r badinputtest.Row) {
		onWire(t, func(w *wire) {
			do(t, w, r)
			synctest.Wait()
			if w.core.Calls() != 0 || w.core.Index() != 1 {
				t.Error("the Core was called")
			}
			metric, labels := strings.TrimPrefix(r.Metric, "api_"), []string(nil)
			switch metric {
			case "connections_closed_total", "streams_closed_total":
				labels = []string{"reason", r.Want[0]}
			case "problems_total":
				labels = []string{"code", r.Code()}
			}
			if got := w.counter(metric, labels...); got != 1 {
				t.Errorf("%s counts %v", r.Metric, got)
			}
			w.expectOrderAccepted(t)
			// Let drip notice the closed connection.
			<-time.After(2 * time.Second)
		}, change...)
	}}
}

// expectOrderAccepted places an order on a new connection, with TLS if it is configured.
func (w *wire) expectOrderAccepted(t *testing.T) {
	t.Helper()
	w.sku("shoe", `{"stock":5}`)
	var c net.Conn = w.publicAt.Dial(t)
	if w.server.cfg.Certificate != nil {
		c = tls.Client(c, &tls.Config{InsecureSkipVerify: true})
	}
	defer c.Close()
	go io.WriteString(c, rawOrder("alive"))
	if r, body := transporttest.Reply(t, bufio.NewReader(c)); r.StatusCode != 201 {
		t.Errorf("afterwards: %d %s", r.StatusCode, body)
	}
}

// expectRow checks a response against its row. A row without a code expects plain text.
func expectRow(t *testing.T, r badinputtest.Row, status int, kind, body string) {
	t.Helper()
	if status != r.Status {
		t.Fatalf("status %d, want %d: %s", status, r.Status, body)
	}
	if problem := kind == "application/problem+json"; problem != (r.Code() != "") {
		t.Errorf("%s %s", kind, body)
	}
	for name, value := range map[string]string{"code": r.Code(), "bound": r.Subject()} {
		if value != "" && !strings.Contains(body, fmt.Sprintf(`"%s":"%s"`, name, value)) {
			t.Errorf("%s is not %s: %s", name, value, body)
		}
	}
	if len(body) > maxProblemBytes {
		t.Errorf("a problem of %d bytes", len(body))
	}
}

func raw(text string) func(*testing.T, *wire, badinputtest.Row) {
	return func(t *testing.T, w *wire, r badinputtest.Row) {
		began := time.Now()
		got, body := w.send(t, 0, text)
		expectRow(t, r, got.StatusCode, got.Header.Get("Content-Type"), body)
		if took := w.replied.Sub(began); took > DefaultBodyTimeout {
			t.Errorf("after %v", took)
		}
	}
}

// drip writes one byte per second until a write fails.
func drip(c net.Conn, text string) {
	for i := range len(text) {
		if _, err := c.Write([]byte(text[i : i+1])); err != nil {
			return
		}
		<-time.After(time.Second)
	}
}

func trickledHead(t *testing.T, w *wire, _ badinputtest.Row) {
	c := w.publicAt.Dial(t)
	go drip(c, orderHead)
	transporttest.ExpectClose(t, c, headerTimeout)
}

func trickledBody(t *testing.T, w *wire, r badinputtest.Row) {
	c := w.publicAt.Dial(t)
	written := make(chan struct{})
	go func() {
		defer close(written)
		if _, err := io.WriteString(c, orderHead+"Content-Length: 26\r\n\r\n"); err == nil {
			drip(c, orderText)
		}
	}()
	began := time.Now()
	got, body := transporttest.Reply(t, bufio.NewReader(c))
	expectRow(t, r, got.StatusCode, got.Header.Get("Content-Type"), body)
	if took := time.Since(began); took > DefaultBodyTimeout || !got.Close {
		t.Errorf("after %v: %v", took, got.Header)
	}
	c.Close()
	<-written
}

func rejectedExpectation(t *testing.T, w *wire, r badinputtest.Row) {
	c := w.publicAt.Dial(t)
	go io.WriteString(c, orderHead+"Expect: the-best\r\nContent-Length: 100\r\n\r\n")
	if text := transporttest.ExpectClose(t, c, discardTimeout); !strings.HasPrefix(text, fmt.Sprintf("HTTP/1.1 %d ", r.Status)) {
		t.Errorf("%q", text)
	}
}

func silent(t *testing.T, w *wire, _ badinputtest.Row) {
	if text := transporttest.ExpectClose(t, w.publicAt.Dial(t), headerTimeout); text != "" {
		t.Errorf("an answer to nothing: %q", text)
	}
}

func idleConnection(t *testing.T, w *wire, _ badinputtest.Row) {
	c := w.publicAt.Dial(t)
	from := bufio.NewReader(c)
	go io.WriteString(c, "GET /livez HTTP/1.1\r\nHost: h\r\n\r\n")
	transporttest.Reply(t, from)
	transporttest.ExpectClose(t, c, DefaultIdleTimeout)
}

func unreadResponses(t *testing.T, w *wire, _ badinputtest.Row) {
	c := w.publicAt.Dial(t)
	began := time.Now()
	go io.WriteString(c, strings.Repeat("GET /livez HTTP/1.1\r\nHost: h\r\n\r\n", 1000))
	synctest.Wait()
	for w.counter("connections", "listener", "public") > 0 {
		<-time.After(100 * time.Millisecond)
		if time.Since(began) > writeTimeout+time.Second {
			t.Fatal("the server never times out")
		}
	}
	c.Close()
}

// connectionLimit fills the listener with connections that are too new to evict.
func connectionLimit(t *testing.T, w *wire, r badinputtest.Row) {
	first, second := w.publicAt.Dial(t), w.publicAt.Dial(t)
	got, body := w.send(t, 0)
	expectRow(t, r, got.StatusCode, got.Header.Get("Content-Type"), body)
	if got.Header.Get("Retry-After") != "1" || got.Header.Get("Cache-Control") != "no-store" || !got.Close {
		t.Errorf("%v", got.Header)
	}
	first.Close()
	second.Close()
}

func evictIdle(t *testing.T, w *wire, _ badinputtest.Row) {
	first := w.publicAt.Dial(t)
	<-time.After(time.Millisecond)
	second := w.publicAt.Dial(t)
	<-time.After(2 * evictableAfter)
	buyer := w.publicAt.Dial(t)
	transporttest.ExpectClose(t, first, 0)
	go io.WriteString(buyer, "GET /livez HTTP/1.1\r\nHost: h\r\n\r\n")
	if r, body := transporttest.Reply(t, bufio.NewReader(buyer)); r.StatusCode != 200 {
		t.Errorf("%d %s", r.StatusCode, body)
	}
	buyer.Close()
	second.Close()
}

func bodyMemoryLimit(t *testing.T, w *wire, r badinputtest.Row) {
	slow := w.publicAt.Dial(t)
	if _, err := io.WriteString(slow, orderHead+"Content-Length: 60000\r\n\r\n"+strings.Repeat(" ", 59_999)); err != nil {
		t.Fatal(err)
	}
	synctest.Wait()
	got, body := w.send(t, 0, orderHead+"Content-Length: 20000\r\n\r\n"+strings.Repeat(" ", 20_000))
	expectRow(t, r, got.StatusCode, got.Header.Get("Content-Type"), body)
	slow.Close()
}

func batchGateTimeout(t *testing.T, w *wire, r badinputtest.Row) {
	w.server.real.batches = closedGate()
	const body = `{"orders":[{"key":"k","sku":"shoe","user":"ann"}]}`
	a := w.public(postBatch, body)
	expectRow(t, r, a.status, a.header.Get("Content-Type"), a.body)
}

func dnsRebinding(t *testing.T, w *wire, r badinputtest.Row) {
	w.server.public.loopback.Store(true)
	raw("GET /v1/skus/shoe/availability HTTP/1.1\r\nHost: shop.example:8080\r\n\r\n")(t, w, r)
	w.server.public.loopback.Store(false)
}

func plainToTLS(t *testing.T, w *wire, r badinputtest.Row) {
	got, body := w.send(t, 0, rawOrder("k"))
	expectRow(t, r, got.StatusCode, got.Header.Get("Content-Type"), body)
}

func halfRecord(t *testing.T, w *wire, _ badinputtest.Row) {
	c := w.publicAt.Dial(t)
	go c.Write([]byte{0x16, 3, 1, 2})
	transporttest.ExpectClose(t, c, headerTimeout)
}

func unsupportedHello(config *tls.Config) func(*testing.T, *wire, badinputtest.Row) {
	return func(t *testing.T, w *wire, _ badinputtest.Row) {
		c := tls.Client(w.publicAt.Dial(t), config)
		if err := c.Handshake(); err == nil {
			t.Errorf("%+v", c.ConnectionState())
		}
		c.Close()
	}
}
