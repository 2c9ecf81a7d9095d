package api

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// referenceRoute is a simple, independent implementation of router.find.
func referenceRoute(rt *router, method, target string) (pattern string, args []string, code string) {
	path, _, _ := strings.Cut(target, "?")
	var parts []string
	clean := strings.HasPrefix(path, "/")
	if path != "/" {
		for _, part := range strings.Split(strings.TrimPrefix(path, "/"), "/") {
			decoded, err := url.PathUnescape(part)
			clean = clean && err == nil && decoded != "" && decoded != "." && decoded != ".."
			parts = append(parts, decoded)
		}
	}
	if method == http.MethodHead {
		method = http.MethodGet
	}
	known := false
	for _, r := range rt.routes {
		args, matches := referenceMatch(r.pattern, parts)
		known = known || matches
		if matches && r.method == method {
			return strings.Join(r.pattern, "/"), args, ""
		}
	}
	elsewhere := false
	for _, r := range slices.Concat(rt.server.public.routes, rt.server.admin.routes, rt.server.waitingRoom.routes) {
		_, matches := referenceMatch(r.pattern, parts)
		elsewhere = elsewhere || (matches && r.method == method)
	}
	switch {
	case known && !elsewhere:
		return "", nil, "method_not_allowed"
	case !clean:
		return "", nil, "bad_path"
	}
	return "", nil, "route_not_found"
}

func referenceMatch(pattern, parts []string) (args []string, ok bool) {
	if len(pattern) != len(parts) {
		return nil, false
	}
	for i, want := range pattern {
		switch {
		case !strings.HasPrefix(want, "{"):
			if parts[i] != want {
				return nil, false
			}
		case parts[i] == "" || parts[i] == "." || parts[i] == "..":
			return nil, false
		default:
			args = append(args, parts[i])
		}
	}
	return args, true
}

// The router and the reference agree on the route, the parameters and the problem.
func FuzzPath(f *testing.F) {
	for _, c := range pathCases() {
		method, target, _ := strings.Cut(c.call, " ")
		f.Add(method, target, c.admin)
	}
	for _, target := range []string{"/v1/skus/a%2Fb/availability", "/v1/skus/a/outcomes/%25", "/v1/orders:batch", "/v1/orders%3Abatch", "/livez?x=/..", "/v1/skus/%"} {
		f.Add("GET", target, false)
	}
	s := newFixture(f)
	f.Fuzz(func(t *testing.T, method, target string, admin bool) {
		u, err := url.ParseRequestURI(target)
		if err != nil || u.Host != "" || u.Scheme != "" || !strings.HasPrefix(target, "/") || strings.HasPrefix(target, "//") {
			return // invalid or absolute-form target
		}
		rt := s.server.public
		if admin {
			rt = s.server.admin
		}
		var args [2]string
		found, p := rt.find(&http.Request{Method: method, URL: u}, &args)
		pattern, names, code := referenceRoute(rt, method, target)
		if (found == nil) != (pattern == "" && code != "") {
			t.Fatalf("%s %q: %+v %s, want %q %s", method, target, found, problemText(p), pattern, code)
		}
		if found == nil {
			if problemTypeOf(p.code).name != code {
				t.Fatalf("%s %q: %s, want %s", method, target, problemText(p), code)
			}
			return
		}
		if got := strings.Join(found.pattern, "/"); got != pattern || strings.Join(args[:len(names)], "/") != strings.Join(names, "/") {
			t.Fatalf("%s %q: %s %q, want %s %q", method, target, got, args, pattern, names)
		}
	})
}

// seenRequest records a request and its number of Core calls.
type seenRequest struct {
	method string
	calls  int64
}

type recordingHandler struct {
	http.Handler
	shop *fixture
	mu   sync.Mutex // guards seen
	seen []seenRequest
}

func (h *recordingHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	before := h.shop.core.Calls()
	h.Handler.ServeHTTP(w, r)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.seen = append(h.seen, seenRequest{r.Method, h.shop.core.Calls() - before})
}

// sendRaw sends text and returns all output until the server closes the connection.
func sendRaw(t *testing.T, text []byte) (seen []seenRequest, reply []byte, took time.Duration) {
	onWire(t, func(w *wire) {
		w.sku("shoe", `{"stock":1000}`)
		h := &recordingHandler{Handler: w.server.public, shop: w.fixture}
		w.server.public.transport.Handler.(*contractHandler).next = h
		c := w.publicAt.Dial(t)
		began := time.Now()
		go func() { _, _ = c.Write(text) }() // the server may close first
		reply, _ = io.ReadAll(c)
		took = time.Since(began)
		c.Close()
		synctest.Wait()
		seen = h.seen
	})
	return seen, reply, took
}

var (
	headEnd   = regexp.MustCompile(`\r?\n\r?\n`)
	aLength   = regexp.MustCompile(`(?im)^content-length:[ \t]*(.*?)[ \t]*\r?$`)
	aTransfer = regexp.MustCompile(`(?im)^transfer-encoding:`)
)

// twoFramings reports whether the first head has conflicting lengths, or a length and an encoding.
func twoFramings(text []byte) bool {
	end := headEnd.FindIndex(text)
	if end == nil {
		return false
	}
	head := text[:end[0]]
	lengths := aLength.FindAllSubmatch(head, -1)
	for _, l := range lengths {
		if !bytes.Equal(l[1], lengths[0][1]) {
			return true
		}
	}
	return len(lengths) > 0 && aTransfer.Match(head)
}

// Any input gets complete responses or a timely close. A command reaches the Core at most once, and
// never with ambiguous framing.
func FuzzRequestHead(f *testing.F) {
	for _, text := range rawCases() {
		if len(text) < 4096 {
			f.Add([]byte(text))
		}
	}
	f.Add([]byte(rawOrder("k")))
	f.Add([]byte(chunkedOrder("k1") + rawOrder("k2") + chunkedOrder("k3") + rawCases()["chunked-and-a-length"] + rawOrder("k4")))
	f.Add([]byte(rawOrder("k1") + rawOrder("k2") + "HEAD /v1/skus/shoe/availability HTTP/1.1\r\nHost: h\r\n\r\n"))
	f.Add([]byte(orderHead + "Expect: 100-continue\r\nContent-Length: 27\r\n\r\n" + orderText))
	f.Add([]byte(strings.ReplaceAll(rawOrder("k"), "\r\n", "\n")))
	f.Add([]byte("GET /livez HTTP/1.0\r\n\r\n"))
	f.Fuzz(func(t *testing.T, text []byte) {
		if len(text) > 64<<10 {
			return
		}
		seen, reply, took := sendRaw(t, text)
		if lines := bytes.Count(text, []byte("HTTP/")); len(seen) > lines {
			t.Errorf("%d requests from %d request lines: %q", len(seen), lines, text)
		}
		var calls int64
		for _, r := range seen {
			// Availability may need a local and a remote lookup.
			most := int64(1)
			if r.method != http.MethodPost {
				most = 2
			}
			calls += r.calls
			if r.calls > most && !bytes.Contains(text, []byte("batch")) {
				t.Errorf("one %s called the Core %d times: %q", r.method, r.calls, text)
			}
		}
		if calls > 0 && twoFramings(text) {
			t.Errorf("the Core was called by a request with two framings: %q", text)
		}
		if most := headerTimeout + DefaultIdleTimeout + DefaultBodyTimeout*time.Duration(1+len(seen)); took > most {
			t.Errorf("after %v: %q", took, text)
		}
		wellFormed(t, text, reply, seen)
	})
}

// wellFormed checks that every response is complete and every problem is valid.
func wellFormed(t *testing.T, text, reply []byte, seen []seenRequest) {
	t.Helper()
	from := bufio.NewReader(bytes.NewReader(reply))
	for i := 0; ; {
		if _, err := from.Peek(1); errors.Is(err, io.EOF) {
			if i < len(seen) {
				t.Errorf("%d requests, %d answers: %q", len(seen), i, text)
			}
			return
		}
		method := http.MethodGet
		if i < len(seen) {
			method = seen[i].method
		}
		r, err := http.ReadResponse(from, &http.Request{Method: method})
		if err != nil {
			t.Errorf("answer %d to %q: %v in %q", i, text, err, reply)
			return
		}
		body, err := io.ReadAll(r.Body)
		if err != nil {
			t.Errorf("answer %d to %q: %v", i, text, err)
			return
		}
		if r.StatusCode != http.StatusContinue {
			i++
		}
		if (r.StatusCode >= 300 && r.StatusCode < 400 && r.StatusCode != http.StatusNotModified) || (r.StatusCode >= 500 && r.StatusCode != 501 && r.StatusCode != 505) {
			t.Errorf("%d to %q", r.StatusCode, text)
		}
		if r.Header.Get("Content-Type") == "application/problem+json" && method != http.MethodHead && (len(body) > maxProblemBytes || !json.Valid(body)) {
			t.Errorf("a problem of %d bytes to %q: %s", len(body), text, body)
		}
	}
}

func TestTwoFramingsDetectsAmbiguity(t *testing.T) {
	for text, want := range map[string]bool{
		rawOrder("k"): false, rawCases()["two-lengths"]: true, rawCases()["chunked-and-a-length"]: true, rawCases()["malformed-chunks"]: false,
		"POST / HTTP/1.1\ncontent-length: 1\nCONTENT-LENGTH:1\n\n": false, "POST / HTTP/1.1\nContent-Length: 1": false,
	} {
		if twoFramings([]byte(text)) != want {
			t.Errorf("%q: %v", text, !want)
		}
	}
}

func TestRequestCheckerDetectsTruncation(t *testing.T) {
	seen, reply, _ := sendRaw(t, []byte(rawOrder("k1")+rawOrder("k2")))
	if len(seen) != 2 || seen[0].calls != 1 || seen[1].calls != 1 || bytes.Count(reply, []byte("HTTP/1.1 201 ")) != 2 {
		t.Fatalf("%+v %s", seen, reply)
	}
	probe := &testing.T{}
	wellFormed(probe, nil, reply[:len(reply)-1], seen)
	if !probe.Failed() {
		t.Error("a truncated response was not detected")
	}
}
