package relay

import (
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/internal/testkit/waittest"
)

// In these tests, the feed has some pages of events, and the receiver may fail on one event.
const sentEvents, poison = 300, 137

// misbehavior is a receiver's fault, and what the relay must do about it.
type misbehavior struct {
	behave  behavior
	prepare func(*fixture)
	// log lists the texts that tell the operator why.
	log []string
	// stuck means that no event can arrive until the receiver is repaired.
	stuck bool
	// poisoned means that all events can arrive except for one.
	poisoned bool
}

// limit is the size of a body with which some receivers' trouble begins.
const limit = 10_000

// commitThen commits the first large pages, but loses the response.
func commitThen(misbehave behavior) behavior {
	return when(func(d *delivery) bool { return d.number < 4 && larger(limit)(d) }, func(w http.ResponseWriter, d *delivery) {
		d.commit()
		misbehave(w, d)
	})
}

// body accepts a page, and writes the response's body until write fails.
func body(write func(io.Writer, *delivery) error) behavior {
	return func(w http.ResponseWriter, d *delivery) {
		accept(w, d)
		for http.NewResponseController(w).Flush() == nil && write(w, d) == nil {
		}
	}
}

func misbehaviors() map[string]misbehavior {
	perEvent := func(d *delivery) time.Duration { return time.Duration(len(d.events)) * time.Second / 4 }
	early := func(d *delivery) bool { return d.number < 3 }
	down := func(f *fixture) { f.down = true }
	return map[string]misbehavior{
		"413":                      {behave: when(larger(limit), respond(413)), log: []string{"smaller page", "--max-page-bytes"}},
		"400 for a large page":     {behave: when(larger(limit), respond(400))},
		"403 for a large page":     {behave: when(larger(limit), respond(403))},
		"502 for a large page":     {behave: when(larger(limit), respond(502))},
		"504 for a large page":     {behave: when(larger(limit), respond(504)), log: []string{"reason=timeout"}},
		"reset after a large page": {behave: when(larger(limit), reset), log: []string{"reason=closed"}},
		"closed during the upload": {behave: accept, prepare: func(f *fixture) { f.maxUpload = limit }, log: []string{"reason=closed"}},
		"timeout on large pages":   {behave: slow(perEvent), log: []string{"no response within 15s", "--receiver-timeout"}},
		"commit, then timeout":     {behave: commitThen(hang)},
		"commit, then reset":       {behave: commitThen(reset)},
		"commit, then 502":         {behave: commitThen(respond(502))},

		"400 for one event":     {behave: when(has(poison), respond(400)), poisoned: true},
		"422 for one event":     {behave: when(has(poison), respond(422)), poisoned: true},
		"500 for one event":     {behave: when(has(poison), respond(500)), poisoned: true},
		"503 for one event":     {behave: when(has(poison), respond(503)), poisoned: true},
		"413 for one event":     {behave: when(has(poison), respond(413)), poisoned: true},
		"crash on one event":    {behave: when(has(poison), reset), poisoned: true},
		"hang on one event":     {behave: when(has(poison), hang), poisoned: true},
		"one event with single": {behave: when(has(poison), respond(400)), poisoned: true, prepare: func(f *fixture) { f.cfg.Single = true }},
		"409 with single":       {behave: when(has(poison), respond(409)), poisoned: true, prepare: func(f *fixture) { f.cfg.Single = true }},

		"429 with Retry-After": {behave: when(early, respond(429, "Retry-After", "90")), log: []string{"reason=busy", "retry_in=1m30s"}},
		"503 with Retry-After": {behave: when(early, respond(503, "Retry-After", "90")), log: []string{"reason=busy", "retry_in=1m30s"}},
		"down for long":        {behave: accept, prepare: down, stuck: true, log: []string{"reason=unreachable", "connection refused"}},

		"401": {behave: respond(401), stuck: true, log: []string{"--secret-file"}},
		"403": {behave: respond(403), stuck: true, log: []string{"secret", "firewall"}},
		"404": {behave: respond(404), stuck: true, log: []string{"the path in --url"}},
		"405": {behave: respond(405), stuck: true, log: []string{"accepts POST"}},
		"410": {behave: respond(410), stuck: true, log: []string{"410 Gone; the next start sends"}},
		"500 with a text": {
			behave: func(w http.ResponseWriter, _ *delivery) { http.Error(w, "database\nis down", 500) },
			stuck:  true, log: []string{"status 500: database is down"},
		},
		"redirect": {
			behave: respond(308, "Location", "https://www.shop.example/hooks/?token=t"),
			stuck:  true, log: []string{`location https://www.shop.example/hooks/"`, "set --url"},
		},
		"relative redirect": {behave: respond(302, "Location", "/login"), stuck: true, log: []string{"http://shop.example/login"}},

		"endless body": {behave: body(func(w io.Writer, _ *delivery) error {
			_, err := w.Write(make([]byte, 4096))
			return err
		})},
		"slow body": {behave: body(func(_ io.Writer, d *delivery) error {
			<-d.ctx.Done()
			if waited := time.Since(d.at); waited > time.Second {
				d.f.t.Errorf("the relay waited %v for a body", waited)
			}
			return d.ctx.Err()
		})},
	}
}

// The relay either makes progress, or logs why not. In the end, the receiver of
// docs/guides/webhooks.md has applied each event exactly once, and in order except for a skipped
// event.
func TestMisbehavingReceivers(t *testing.T) {
	t.Parallel()
	const patience = 6 * time.Minute
	for name, c := range misbehaviors() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t, strings.Repeat("x", sentEvents))
				f.behave = c.behave
				if c.prepare != nil {
					c.prepare(f)
				}
				if c.poisoned {
					skipAndResend(f)
					return
				}
				if err := f.run(patience); errors.Is(err, ErrGone) {
					fmt.Fprint(&f.log, err)
				} else if err != nil {
					t.Fatal(err)
				}
				f.wantLog(c.log...)
				if c.stuck {
					f.wantApplied()
					f.behave, f.down = accept, false
					f.mustRun(time.Minute)
				}
				f.wantAllApplied()
			})
		})
	}
}

// skipAndResend skips the event while the relay runs, and resends it after a restart.
func skipAndResend(f *fixture) {
	const stuckFor = 5 * time.Minute
	id, file := eventID(poison), SkippedFile(stateFile, eventID(poison))
	time.AfterFunc(stuckFor, func() {
		f.wantApplied(offsets(0, poison)...)
		if err := Skip(f.fs, stateFile, id); err != nil {
			f.t.Error(err)
		}
	})
	f.mustRun(stuckFor + 2*DefaultTimeout)
	others := slices.Concat(offsets(0, poison), offsets(poison+1, sentEvents))
	f.wantApplied(others...)
	f.wantLog(fmt.Sprintf(`event=%s command="skip %[1]s"`, id), "event skipped")
	if !strings.Contains(string(f.fs.ReadFile(file)), id) {
		f.t.Errorf("%s does not have the event", file)
	}

	// The first response is lost, so the receiver must recognize the repetition.
	first := len(f.got)
	f.behave = when(func(d *delivery) bool { return d.number == first && !f.cfg.Single }, func(w http.ResponseWriter, d *delivery) {
		d.commit()
		reset(w, d)
	})
	if err := Resend(f.fs, stateFile, id); err != nil {
		f.t.Error(err)
	}
	f.mustRun(time.Minute)
	f.wantApplied(append(others, poison)...)
	if left, _ := f.fs.List(skippedDir(stateFile)); len(left) > 0 {
		f.t.Errorf("files are left: %q", left)
	}
}

// An outage makes the relay divide its page down to one event. The backlog must not stay that slow.
func TestPagesAreLargeAfterAnOutage(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]behavior{"hang": hang, "504": respond(504), "500": respond(500)} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t, strings.Repeat("x", 3*sentEvents))
			up := time.Now().Add(10 * time.Minute)
			accepted := 0
			f.behave = func(w http.ResponseWriter, d *delivery) {
				if d.at.Before(up) {
					fail(w, d)
					return
				}
				accepted++
				accept(w, d)
			}
			f.mustRun(10*time.Minute + maxWebhookPause + DefaultTimeout)
			f.wantAllApplied()
			if accepted > 15 {
				t.Errorf("%s: the backlog took %d pages", name, accepted)
			}
		})
	}
}

// These receivers need a real network, because both sides of a TLS handshake write at once.
func TestMisconfiguredTLS(t *testing.T) {
	t.Parallel()
	secure, plain := httptest.NewUnstartedServer(http.NotFoundHandler()), httptest.NewServer(http.NotFoundHandler())
	secure.Config.ErrorLog = log.New(io.Discard, "", 0)
	secure.StartTLS()
	defer secure.Close()
	defer plain.Close()
	trusted := x509.NewCertPool()
	trusted.AddCert(secure.Certificate())
	for name, c := range map[string]struct {
		url, host string
		roots     *x509.CertPool
		want      *cause
	}{
		"trusted":    {url: secure.URL, roots: trusted, want: causeWrongPath},
		"private CA": {url: secure.URL, roots: x509.NewCertPool(), want: causeUntrusted},
		"other host": {url: secure.URL, host: "shop.invalid", roots: trusted, want: causeCertificate},
		"no TLS":     {url: "https://" + plain.Listener.Addr().String(), want: causeNoTLS},
	} {
		r, err := NewReceiver(ReceiverConfig{URL: c.url, Secrets: secrets[0], Timeout: waittest.Patience, RootCAs: c.roots})
		if err != nil {
			t.Fatal(err)
		}
		r.transport.Load().TLSClientConfig.ServerName = c.host
		if resp := r.post(t.Context(), &message{head: "{}"}); resp.cause() != c.want {
			t.Errorf("%s: %v is %s, want %s", name, resp.err, resp.cause().name, c.want.name)
		}
	}
}
