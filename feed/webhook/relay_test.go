package webhook

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	webhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"

	"holdfast/client"
	"holdfast/internal/vfs/vfstest"
)

var secrets = []string{"whsec_" + strings.Repeat("A", 32), "whsec_" + strings.Repeat("B", 32)}

// handler serves requests without a network, so that tests run in virtual time.
type handler http.HandlerFunc

func (h handler) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	h(w, r)
	if r.Context().Err() != nil {
		return nil, r.Context().Err()
	}
	return w.Result(), nil
}

type delivery struct {
	message
	at time.Time
}

// fixture is a cluster, a disk and a receiver. It ends a run when the relay waits for new events.
type fixture struct {
	t  *testing.T
	fs *vfstest.FS
	// feed has one character per event: x is selected and . is filtered. A cursor is an offset.
	feed     string
	pageSize int
	problems []int // statuses of the next reads
	// responses answer the next webhooks. Later webhooks get 200.
	responses []http.HandlerFunc
	single    bool
	got       []delivery
	// explicit is Config.ExplicitCursor.
	explicit bool
	log      strings.Builder
}

func newFixture(t *testing.T, feed string) *fixture {
	return &fixture{t: t, fs: vfstest.NewFS(), feed: feed, pageSize: 2}
}

func (f *fixture) run(cursor string) error {
	ctx, stop := context.WithCancel(f.t.Context())
	defer stop()
	serve := func(w http.ResponseWriter, r *http.Request) { f.serveFeed(w, r, stop) }
	cluster, err1 := client.New(client.Config{AdminAddr: "node:1", HTTP: &http.Client{Transport: handler(serve)}})
	receiver, err2 := NewReceiver("https://shop.example/hooks", strings.Join(secrets, "\n"))
	if err := errors.Join(err1, err2); err != nil {
		f.t.Fatal(err)
	}
	receiver.transport = handler(f.receive)
	return Run(ctx, Config{
		Cluster: cluster, Query: client.FeedQuery{Cursor: cursor}, Single: f.single, Receiver: receiver,
		StateFile: "dir/state", FS: f.fs, Logger: slog.New(slog.NewTextHandler(&f.log, nil)), ExplicitCursor: f.explicit,
		WithHint: func(err error) error { return fmt.Errorf("%w; a hint", err) },
	})
}

func (f *fixture) mustRun(cursor string) {
	f.t.Helper()
	if err := f.run(cursor); err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) serveFeed(w http.ResponseWriter, r *http.Request, stop func()) {
	if len(f.problems) > 0 {
		w.WriteHeader(f.problems[0])
		fmt.Fprintf(w, `{"code":%q}`, cmp.Or(map[int]string{409: "cluster_restored", 410: "cursor_expired"}[f.problems[0]], "other"))
		f.problems = f.problems[1:]
		return
	}
	from, err := strconv.Atoi(r.FormValue("cursor"))
	if err != nil {
		from = len(f.feed)
	}
	if from == len(f.feed) && r.FormValue("wait_ms") != "" {
		stop()
	}
	to := min(from+f.pageSize, len(f.feed))
	page := client.FeedPage{Cursor: fmt.Sprint(from), NextCursor: fmt.Sprint(to)}
	for i := from; i < to; i++ {
		if f.feed[i] == 'x' {
			page.Events = append(page.Events, client.Event{ID: fmt.Sprint("e", i), Data: []byte(`{"user":"<ada>"}`)})
		}
	}
	_ = json.NewEncoder(w).Encode(page)
}

func (f *fixture) receive(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	for _, secret := range secrets {
		if verifier, _ := webhooks.NewWebhook(secret); verifier.Verify(body, r.Header) != nil {
			f.t.Errorf("invalid signature or timestamp: %v", r.Header)
		}
	}
	f.got = append(f.got, delivery{message{r.Header.Get("Webhook-Id"), string(body)}, time.Now()})
	if len(f.responses) > 0 {
		f.responses[0](w, r)
		f.responses = f.responses[1:]
	}
}

// pages returns the cursors and events of the deliveries, without exact repetitions.
func (f *fixture) pages() (pages []string) {
	for _, d := range slices.CompactFunc(slices.Clone(f.got), func(a, b delivery) bool { return a.message == b.message }) {
		var body struct {
			Type string
			Data client.FeedPage
		}
		if err := json.Unmarshal([]byte(d.Body), &body); err != nil || body.Type != "feed.page" {
			f.t.Fatalf("%s: %v", d.Body, err)
		}
		page := body.Data.Cursor
		for _, e := range body.Data.Events {
			page += " " + e.ID
		}
		pages = append(pages, page+" "+body.Data.NextCursor)
	}
	return pages
}

func respond(status int, retryAfter string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Retry-After", retryAfter)
		w.WriteHeader(status)
	}
}

func TestCursorsChainAcrossFilteredEventsAndRestarts(t *testing.T) {
	f := newFixture(t, "xx")
	f.mustRun(client.FeedNow)
	for _, more := range []string{"..x.", "....", "..xx.x"} {
		f.feed += more
		f.mustRun(client.FeedNow)
	}
	if got, want := f.pages(), []string{"2 e4 6", "6 e12 e13 14", "14 e15 16"}; !slices.Equal(got, want) || len(f.got) != len(want) {
		t.Errorf("%d deliveries %q, want %q", len(f.got), got, want)
	}
}

func TestRetriesBackOffAndRepeatTheMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, "xxx")
		f.problems = []int{503, 500}
		f.responses = []http.HandlerFunc{
			func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() },
			respond(307, ""), respond(429, "600"), respond(503, "99999999999"),
			func(w http.ResponseWriter, r *http.Request) {
				respond(503, time.Now().Add(time.Minute).UTC().Format(http.TimeFormat))(w, r)
			},
		}
		f.responses = append(f.responses, slices.Repeat([]http.HandlerFunc{respond(400, "soon")}, 6)...)
		f.mustRun("0")
		for i, want := range [][2]float64{
			{15.75, 16}, {1.5, 2}, {600, 600}, {3600, 3600}, {59, 60}, {24, 32}, {48, 64}, {96, 128}, {192, 256}, {225, 300}, {225, 300}, {0, 0},
		} {
			if gap := f.got[i+1].at.Sub(f.got[i].at).Seconds(); gap < want[0] || gap > want[1] {
				t.Errorf("%v s after delivery %d, want %v", gap, i, want)
			}
		}
		if got := f.pages(); !slices.Equal(got, []string{"0 e0 e1 2", "2 e2 3"}) {
			t.Errorf("%q", got)
		}
	})
}

// After a restart, the cluster cuts its pages differently. The receiver must not notice.
func TestPowerCutAtEveryStep(t *testing.T) {
	errPower := errors.New("power cut")
	for step, finished := 0, false; !finished; step++ {
		for seed := range uint64(8) {
			f, left := newFixture(t, "xx..x.xx"), step
			f.fs.SetHook(func(vfstest.Op) error {
				left--
				if left < 0 {
					return errPower
				}
				return nil
			})
			finished = f.run("0") == nil
			f.fs, f.pageSize = f.fs.Crash(rand.New(rand.NewPCG(seed, 0))), 3
			f.mustRun("0")
			cursor, events := "0", ""
			for _, page := range f.pages() {
				words := strings.Fields(page)
				if words[0] != cursor {
					t.Fatalf("step %d, seed %d: %q", step, seed, f.pages())
				}
				cursor, events = words[len(words)-1], events+strings.Join(words[1:len(words)-1], "")
			}
			if events != "e0e1e4e6e7" {
				t.Fatalf("step %d, seed %d: %q", step, seed, f.pages())
			}
		}
	}
}

func TestSingleResumesInsideAPage(t *testing.T) {
	f := newFixture(t, "xxx")
	f.single, f.responses = true, []http.HandlerFunc{respond(204, ""), respond(410, "")}
	if err := f.run("0"); !errors.Is(err, ErrGone) {
		t.Fatal(err)
	}
	f.mustRun("0")
	var ids []string
	for _, d := range f.got {
		var e client.Event
		if err := json.Unmarshal([]byte(d.Body), &e); err != nil || e.ID != d.ID {
			t.Errorf("%+v: %v", d, err)
		}
		ids = append(ids, d.ID)
	}
	if !slices.Equal(ids, []string{"e0", "e1", "e1", "e2"}) {
		t.Error(ids)
	}
}

func TestLogExplainsTheStartAndFailedReads(t *testing.T) {
	for _, c := range []struct {
		name, cursor     string
		resume, explicit bool
		problems         []int
		want             string
	}{
		{name: "now", cursor: client.FeedNow, want: "skipping earlier events"},
		{name: "start", cursor: client.FeedStart, explicit: true, want: "starting at the oldest event"},
		{name: "restart", cursor: client.FeedNow, resume: true, want: `"resuming from the state file"`},
		{name: "restart with a cursor", cursor: client.FeedNow, resume: true, explicit: true, want: "ignoring --cursor"},
		{name: "failed read", cursor: client.FeedNow, problems: slices.Repeat([]int{500}, 20), want: "; a hint"},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t, "x")
			if c.resume {
				f.mustRun(client.FeedNow)
			}
			f.explicit, f.problems = c.explicit, c.problems
			f.mustRun(c.cursor)
			if !strings.Contains(f.log.String(), c.want) {
				t.Errorf("%s: %q is missing in %s", c.name, c.want, &f.log)
			}
		})
	}
}

func TestErrorsThatEndTheRelay(t *testing.T) {
	for want, prepare := range map[string]func(*fixture){
		"cursor_expired (410): ; resync":   func(f *fixture) { f.problems = []int{410} },
		"cluster_restored (409): ; resync": func(f *fixture) { f.problems = []int{409} },
		"(403)":                            func(f *fixture) { f.problems = []int{403} },
		"not the state file":               func(f *fixture) { f.fs.WriteFile("dir/state", []byte("{}")) },
		"another relay":                    func(f *fixture) { _, _ = f.fs.Lock("dir/state.lock") },
	} {
		f := newFixture(t, "x")
		prepare(f)
		if err := f.run("0"); err == nil || !strings.Contains(err.Error(), want) || len(f.got) > 0 {
			t.Errorf("%v after %d deliveries, want %q", err, len(f.got), want)
		}
	}
}

func TestReceiverIsValidated(t *testing.T) {
	const https = "https://shop.example/hooks"
	for _, c := range []struct{ url, secrets, want string }{
		{"http://127.0.0.1:9000/x", secrets[0] + "\r\n", ""}, {"http://[::1]", secrets[0], ""}, {"http://localhost", secrets[0], ""},
		{"http://shop.example", secrets[0], "https"}, {"http://localhost.example", secrets[0], "https"},
		{"ftp://localhost", secrets[0], "https"}, {"shop.example", secrets[0], "form"}, {"https://a:b@shop.example", secrets[0], "form"},
		{https, "", "one secret"}, {https, strings.Repeat(secrets[0]+"\n", 3), "one secret"},
		{https, "whsec_AAAA", "24 to 64"}, {https, secrets[0][6:], "whsec_"}, {https, secrets[0] + "!", "base64"},
	} {
		if _, err := NewReceiver(c.url, c.secrets); (err == nil) != (c.want == "") || !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%q with %q: %v", c.url, c.secrets, err)
		}
	}
}
