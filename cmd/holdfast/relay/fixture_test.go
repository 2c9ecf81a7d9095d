package relay

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	webhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"

	"holdfast/client"
	"holdfast/internal/vfs/vfstest"
)

const stateFile = "dir/state"

var secrets = []string{"whsec_" + strings.Repeat("A", 32), "whsec_" + strings.Repeat("B", 32)}

// fixture is a node, a disk and a receiver, all in virtual time.
type fixture struct {
	t   *testing.T
	fs  *vfstest.FS
	cfg Config
	log strings.Builder

	// feed has one character per event: x is selected and . is filtered. A cursor is an offset.
	feed string
	// fields returns the JSON of an event after its ID and time.
	fields     func(offset int) string
	pageEvents int
	problems   []int // statuses of the next reads
	// delays has one item for each node, which responds that much later.
	delays []time.Duration

	// down makes the receiver refuse connections.
	down bool
	// maxUpload, if set, makes the receiver close the connection after that many bytes of a body.
	maxUpload int64
	behave    behavior

	mu      sync.Mutex // guards the receiver's state below
	got     []*delivery
	cursor  string
	applied []int
}

func newFixture(t *testing.T, feed string) *fixture {
	f := &fixture{t: t, fs: vfstest.NewFS(), feed: feed, pageEvents: 3000, delays: []time.Duration{0}, behave: accept}
	f.fields = func(offset int) string { return fmt.Sprintf(`"sku":"<%0230d>"`, offset) }
	f.cfg = Config{
		Query: client.FeedQuery{Cursor: "0"}, MaxEvents: DefaultPageEvents, MaxBytes: DefaultPageBytes, Heartbeat: DefaultHeartbeat,
		StateFile: stateFile, Logger: slog.New(slog.NewTextHandler(&f.log, nil)),
		WithHint:    func(err error) error { return fmt.Errorf("%w; a hint", err) },
		SkipCommand: func(id string) string { return "skip " + id },
	}
	return f
}

// run runs a relay for a virtual duration.
func (f *fixture) run(d time.Duration) error {
	ctx, stop := context.WithTimeout(f.t.Context(), d)
	defer stop()
	receiver, err := NewReceiver(ReceiverConfig{
		URL: "http://shop.example/hooks", AllowHTTP: true, Secrets: strings.Join(secrets, "\n"), Timeout: DefaultTimeout,
	})
	if err != nil {
		f.t.Fatal(err)
	}
	conns := &pipes{make(chan net.Conn), make(chan struct{})}
	server := &http.Server{Handler: http.HandlerFunc(f.receive)}
	go server.Serve(conns)
	defer synctest.Wait()
	defer server.Close()
	receiver.transport.Load().Proxy = nil
	receiver.transport.Load().DialContext = func(context.Context, string, string) (net.Conn, error) {
		if f.down {
			return nil, syscall.ECONNREFUSED
		}
		return conns.dial()
	}
	return Run(ctx, f.config(receiver))
}

func (f *fixture) config(to Destination) Config {
	cfg := f.cfg
	var nodes []*client.Client
	cfg.Nodes = func() []*client.Client { return nodes }
	for port := range f.delays {
		node, err := client.New(client.Config{AdminAddr: fmt.Sprint("node:", port+1), HTTP: &http.Client{Transport: f}})
		if err != nil {
			f.t.Fatal(err)
		}
		nodes = append(nodes, node)
	}
	cfg.Destination, cfg.FS = to, f.fs
	return cfg
}

func (f *fixture) mustRun(d time.Duration) {
	f.t.Helper()
	if err := f.run(d); err != nil {
		f.t.Fatal(err)
	}
}

// pipes is a listener without a network, so that a real HTTP server runs in virtual time.
type pipes struct {
	conns  chan net.Conn
	closed chan struct{}
}

func (p *pipes) dial() (net.Conn, error) {
	near, far := net.Pipe()
	select {
	case p.conns <- far:
		return near, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func (p *pipes) Accept() (net.Conn, error) {
	select {
	case conn := <-p.conns:
		return conn, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func (p *pipes) Close() error {
	close(p.closed)
	return nil
}

func (p *pipes) Addr() net.Addr { return &net.TCPAddr{} }

func eventID(offset int) string { return fmt.Sprintf("0-1-%d-1-0", offset) }

func offsetOf(id string) int {
	offset, _ := strconv.Atoi(strings.Split(id, "-")[2])
	return offset
}

// RoundTrip serves the feed. An event has about 300 bytes, as in a real sale.
func (f *fixture) RoundTrip(r *http.Request) (*http.Response, error) {
	port, _ := strconv.Atoi(r.URL.Port())
	select {
	case <-time.After(f.delays[port-1]):
	case <-r.Context().Done():
		return nil, r.Context().Err()
	}
	w := httptest.NewRecorder()
	if len(f.problems) > 0 && f.problems[0] == http.StatusOK {
		f.problems = f.problems[1:]
	} else if len(f.problems) > 0 {
		w.WriteHeader(f.problems[0])
		code := cmp.Or(map[int]string{401: "unauthenticated", 409: "cluster_restored", 410: "cursor_expired"}[f.problems[0]], "other")
		fmt.Fprintf(w, `{"type":"urn:holdfast:problem:%s","code":%[1]q}`, code)
		f.problems = f.problems[1:]
		return w.Result(), nil
	}
	cursor := r.FormValue("cursor")
	from, err := strconv.Atoi(withoutLabel(cursor))
	if _, id, inside := strings.Cut(withoutLabel(cursor), "."); inside {
		from = offsetOf(id) + 1
	} else if err != nil {
		from, cursor = len(f.feed), fmt.Sprint(len(f.feed))
	}
	if wait, _ := strconv.Atoi(r.FormValue("wait_ms")); from == len(f.feed) {
		select {
		case <-time.After(time.Duration(wait) * time.Millisecond):
		case <-r.Context().Done():
			return nil, r.Context().Err()
		}
	}
	limit, _ := strconv.Atoi(r.FormValue("limit"))
	to := min(from+min(limit, f.pageEvents), len(f.feed))
	var events []string
	for i := from; i < to; i++ {
		if f.feed[i] == 'x' {
			events = append(events, fmt.Sprintf(`{"id":%q,"timestamp":"2026-11-11T12:00:00.000Z",%s}`, eventID(i), f.fields(i)))
		}
	}
	fmt.Fprintf(w, `{"cursor":%q,"next_cursor":"%d","events":[%s]}`, cursor, to, strings.Join(events, ","))
	return w.Result(), nil
}

// delivery is a request that the receiver has read.
type delivery struct {
	f            *fixture
	ctx          context.Context
	number       int
	at           time.Time
	id, body     string
	cursor, next string // empty with Config.Single
	events       []int  // offsets
}

func (f *fixture) receive(w http.ResponseWriter, r *http.Request) {
	if f.maxUpload > 0 && r.ContentLength > f.maxUpload {
		_, _ = io.CopyN(io.Discard, r.Body, f.maxUpload)
		panic(http.ErrAbortHandler)
	}
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return // The relay has stopped.
	}
	for _, secret := range secrets {
		if verifier, _ := webhooks.NewWebhook(secret); verifier.Verify(body, r.Header) != nil {
			f.t.Errorf("invalid signature or timestamp: %v", r.Header)
		}
	}
	var m struct {
		ID   string
		Data struct {
			Cursor string
			Next   string `json:"next_cursor"`
			Events []struct{ ID string }
		}
	}
	if err := json.Unmarshal(body, &m); err != nil {
		f.t.Errorf("%s: %v", body, err)
	}
	d := &delivery{
		f: f, ctx: r.Context(), at: time.Now(), id: r.Header.Get("Webhook-Id"), body: string(body), cursor: m.Data.Cursor, next: m.Data.Next,
	}
	if m.ID != "" {
		d.events = []int{offsetOf(m.ID)}
	}
	for _, e := range m.Data.Events {
		d.events = append(d.events, offsetOf(e.ID))
	}
	f.mu.Lock()
	d.number, f.got = len(f.got), append(f.got, d)
	f.mu.Unlock()
	f.behave(w, d)
}

// commit follows the function apply in docs/guides/feed.md, and returns the status of
// docs/guides/webhooks.md.
func (d *delivery) commit() int {
	f := d.f
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case d.next == "": // a single event
		f.applied = append(f.applied, d.events...)
	case f.cursor == "" || f.cursor == d.cursor:
		f.cursor, f.applied = d.next, append(f.applied, d.events...)
	case f.cursor != d.next:
		return http.StatusConflict
	}
	return http.StatusOK
}

// behavior is what a receiver does with a request.
type behavior func(http.ResponseWriter, *delivery)

func accept(w http.ResponseWriter, d *delivery) { w.WriteHeader(d.commit()) }

// acceptOrReport also reports the stored cursor, as the receiver of docs/guides/webhooks.md does.
func acceptOrReport(w http.ResponseWriter, d *delivery) {
	status := d.commit()
	if status == http.StatusConflict {
		w.Header().Set("Holdfast-Cursor", d.f.cursor)
	}
	w.WriteHeader(status)
}

func hang(_ http.ResponseWriter, d *delivery) { <-d.ctx.Done() }

func reset(http.ResponseWriter, *delivery) { panic(http.ErrAbortHandler) }

// respond takes a header's name and value, or nothing.
func respond(status int, header ...string) behavior {
	return func(w http.ResponseWriter, _ *delivery) {
		if len(header) > 0 {
			w.Header().Set(header[0], header[1])
		}
		w.WriteHeader(status)
	}
}

// slow accepts a request after a while, unless the relay has given up.
func slow(takes func(*delivery) time.Duration) behavior {
	return func(w http.ResponseWriter, d *delivery) {
		select {
		case <-time.After(takes(d)):
			accept(w, d)
		case <-d.ctx.Done():
		}
	}
}

// when misbehaves on matching requests, and accepts the others.
func when(matches func(*delivery) bool, misbehave behavior) behavior {
	return func(w http.ResponseWriter, d *delivery) {
		if matches(d) {
			misbehave(w, d)
		} else {
			accept(w, d)
		}
	}
}

func larger(bytes int) func(*delivery) bool {
	return func(d *delivery) bool { return len(d.body) > bytes }
}

func has(event int) func(*delivery) bool {
	return func(d *delivery) bool { return slices.Contains(d.events, event) }
}

func (f *fixture) pages() (pages []string) {
	for _, d := range f.got {
		pages = append(pages, fmt.Sprint(d.cursor, " ", d.events, " ", d.next))
	}
	return pages
}

func (f *fixture) wantApplied(events ...int) {
	f.t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	if !slices.Equal(f.applied, events) {
		f.t.Errorf("the receiver applied %d events, want %d: %.300s\n%.3000s", len(f.applied), len(events), fmt.Sprint(f.applied), &f.log)
	}
}

// offsets returns the events from first to before end.
func offsets(first, end int) (events []int) {
	for i := first; i < end; i++ {
		events = append(events, i)
	}
	return events
}

func (f *fixture) wantAllApplied() {
	f.t.Helper()
	f.wantApplied(offsets(0, len(f.feed))...)
}

func (f *fixture) wantLog(texts ...string) {
	f.t.Helper()
	for _, text := range texts {
		if !strings.Contains(f.log.String(), text) {
			f.t.Errorf("%q is missing in %.3000s", text, &f.log)
		}
	}
}
