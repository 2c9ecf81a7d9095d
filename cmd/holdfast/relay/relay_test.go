package relay

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/client"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/vfs"
	"holdfast/internal/vfs/vfstest"
)

func TestCursorsChainAcrossFilteredEventsAndRestarts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, "xx")
		f.cfg.Query.Cursor, f.cfg.Heartbeat = client.FeedNow, 0
		for _, more := range []string{"", "..x.", "....", "..xx.x"} {
			f.feed += more
			f.mustRun(5 * time.Minute)
		}
		if got := f.pages(); !slices.Equal(got, []string{"2 [4] 6", "6 [12 13 15] 16"}) {
			t.Errorf("%q", got)
		}
	})
}

func TestHeartbeatMovesTheCursorOfAFilteredReceiver(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, "....")
		f.mustRun(DefaultHeartbeat - time.Second)
		if len(f.got) > 0 {
			t.Errorf("before the interval: %q", f.pages())
		}
		f.mustRun(10 * DefaultHeartbeat)
		if got := f.pages(); !slices.Equal(got, []string{"0 [] 4"}) {
			t.Errorf("%q", got)
		}
	})
}

func TestRejectedHeartbeatBlocksNoEvent(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, "....")
		f.behave = when(func(d *delivery) bool { return len(d.events) == 0 }, respond(500))
		f.mustRun(10 * DefaultHeartbeat)
		f.feed += "xx"
		f.mustRun(DefaultHeartbeat)
		f.wantApplied(4, 5)
		f.wantLog("--heartbeat 0")
	})
}

func TestRetriesBackOffAndRepeatTheMessage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, "x")
		f.problems = []int{503, 500}
		script := []behavior{
			hang, respond(307), respond(429, "Retry-After", "600"), respond(503, "Retry-After", "99999999999"),
			func(w http.ResponseWriter, d *delivery) {
				respond(503, "Retry-After", time.Now().Add(time.Minute).UTC().Format(http.TimeFormat))(w, d)
			},
		}
		script = append(script, slices.Repeat([]behavior{respond(400, "Retry-After", "soon")}, 6)...)
		script = append(script, accept)
		f.behave = func(w http.ResponseWriter, d *delivery) { script[d.number](w, d) }
		f.mustRun(100 * time.Minute)
		for i, want := range [][2]float64{
			{15.75, 16}, {1.5, 2}, {600, 600}, {3600, 3600}, {59, 60}, {24, 32}, {48, 64}, {96, 128}, {192, 256}, {225, 300}, {225, 300},
		} {
			d := f.got[i+1]
			if gap := d.at.Sub(f.got[i].at).Seconds(); gap < want[0] || gap > want[1] || d.id != f.got[0].id || d.body != f.got[0].body {
				t.Errorf("%s %v s after delivery %d, want the same message after %v", d.id, gap, i, want)
			}
		}
		f.wantApplied(0)
	})
}

// The receiver makes the relay divide a page, skip an event and resend it. After a restart, the
// cluster cuts its pages differently. The receiver must still apply each event exactly once.
func TestPowerCutAtEveryStep(t *testing.T) {
	longtest.SkipOutsideGate(t, "one run for each file operation")
	t.Parallel()
	errPower := errors.New("power cut")
	for step, finished := 0, false; !finished; step++ {
		for seed := range uint64(3) {
			synctest.Test(t, func(t *testing.T) {
				f, left := newFixture(t, "xx..x.xx"), step
				f.pageEvents, f.cfg.MaxEvents = 5, 3
				f.fs.SetHook(func(vfstest.Op) error {
					left--
					if left < 0 {
						return errPower
					}
					return nil
				})
				// do repeats a step after the power cut, as an operator would.
				do := func(action func() error) {
					if errors.Is(action(), errPower) {
						f.fs, f.pageEvents = f.fs.Crash(rand.New(rand.NewPCG(seed, 0))), 3
						_ = action() // If it fails, events are missing below.
					}
				}
				run := func() error { return f.run(15 * time.Second) }
				f.behave = when(has(1), respond(422))
				do(run)
				do(func() error { return Skip(f.fs, stateFile, eventID(1)) })
				do(run)
				f.behave = accept
				do(func() error { return Resend(f.fs, stateFile, eventID(1)) })
				do(run)
				f.wantApplied(0, 4, 6, 7, 1)
				finished = left >= 0
			})
			if t.Failed() {
				t.Fatalf("step %d, seed %d", step, seed)
			}
		}
	}
}

func TestSingleResumesInsideAPage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, "xxx")
		f.cfg.Single, f.behave = true, when(func(d *delivery) bool { return d.number == 1 }, respond(410))
		if err := f.run(time.Minute); !errors.Is(err, ErrGone) {
			t.Fatal(err)
		}
		f.mustRun(time.Minute)
		f.wantApplied(0, 1, 2)
		if len(f.got) != 4 || f.got[2].id != eventID(1) {
			t.Errorf("%q", f.pages())
		}
	})
}

func TestPendingPageFollowsTheFlagsOfARestart(t *testing.T) {
	t.Parallel()
	const small = 1500
	for name, c := range map[string]struct {
		change  func(*Config)
		refused int
	}{
		"same flags":        {func(*Config) {}, 2},
		"--single":          {func(c *Config) { c.Single = true }, 0},
		"--max-page-bytes":  {func(c *Config) { c.MaxBytes = small }, 0},
		"--max-page-events": {func(c *Config) { c.MaxEvents = 3 }, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t, strings.Repeat("x", 12))
			f.behave = respond(404)
			f.mustRun(time.Minute)
			c.change(&f.cfg)
			f.log.Reset()
			f.behave = when(larger(small), respond(413))
			f.mustRun(time.Minute)
			f.wantAllApplied()
			if refused := strings.Count(f.log.String(), "too_large"); refused != c.refused {
				t.Errorf("%s: %d pages were too large, want %d", name, refused, c.refused)
			}
		})
	}
}

// The state file is lost while the receiver is inside a page of the feed.
func TestReceiversCursorContinuesInsideAPage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, "xxxxxxx")
		f.cfg.MaxEvents, f.behave = 2, when(has(4), respond(404))
		f.mustRun(time.Minute)
		if want := "0." + eventID(3); f.cursor != want {
			t.Errorf("the receiver is at %s, want %s", f.cursor, want)
		}
		f.fs = vfstest.NewFS()
		f.cfg.Query.Cursor = f.cursor
		f.behave = accept
		f.mustRun(time.Minute)
		f.wantAllApplied()
	})
}

// An old state file, a second relay and a restored receiver all look like this.
func TestReceiverAtAnotherCursorIsNotMistakenForARejectedEvent(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, "xxxxxx")
		f.cursor, f.behave = "4", acceptOrReport
		f.mustRun(time.Minute)
		f.wantLog("reason=cursor", "receiver_cursor=4", "skipping does not help", "--cursor set to the receiver's cursor")
		if strings.Contains(f.log.String(), "command=") {
			t.Errorf("the log suggests a skip: %.3000s", &f.log)
		}
		f.loseStateFile()
		f.mustRun(time.Minute)
		f.wantApplied(4, 5)
	})
}

// The committed page can never be repeated, so only the receiver's cursor shows that it arrived.
func TestLostResponseAndLoweredLimitBlockNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, strings.Repeat("x", sentEvents))
		f.behave = func(w http.ResponseWriter, d *delivery) {
			switch {
			case d.number == 0:
				d.commit()
				reset(w, d)
			case larger(limit)(d):
				w.WriteHeader(http.StatusRequestEntityTooLarge)
			default:
				acceptOrReport(w, d)
			}
		}
		f.mustRun(time.Minute)
		f.wantAllApplied()
	})
}

func TestPagesContinueAfterSingleEvents(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, "")
		for _, single := range []bool{false, true, true, false, false, true, false} {
			f.feed, f.cfg.Single = f.feed+"xx", single
			f.mustRun(time.Minute)
		}
		f.wantAllApplied()
	})
}

// loseStateFile makes the next relay start at the receiver's cursor.
func (f *fixture) loseStateFile() {
	if err := f.fs.Remove(stateFile); err != nil {
		f.t.Fatal(err)
	}
	f.cfg.Query.Cursor = f.cursor
}

// If the receiver returned to a cursor, it would apply a late copy of the page that starts there.
func TestResentEventsNeverReuseACursor(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, "..x")
		f.mustRun(time.Minute)
		for offset := range 2 {
			id := eventID(offset)
			f.fs.WriteFile(SkippedFile(stateFile, id), fmt.Appendf(nil, `{"id":%q}`, id))
			if err := Resend(f.fs, stateFile, id); err != nil {
				t.Fatal(err)
			}
			f.mustRun(3 * DefaultHeartbeat)
			f.loseStateFile()
		}
		f.wantApplied(2, 0, 1)
		seen := map[string]bool{}
		for _, d := range f.got {
			if seen[d.next] {
				t.Fatalf("the receiver returns to %s: %q", d.next, f.pages())
			}
			seen[d.next] = true
		}
	})
}

func TestResentEventKeepsItsFileUntilItIsAccepted(t *testing.T) {
	t.Parallel()
	for name, interrupt := range map[string]func(*fixture){
		"lost state file": (*fixture).loseStateFile,
		"skipped again":   func(f *fixture) { f.request(Skip, 1) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t, "xxx")
				f.behave = when(has(1), respond(422))
				f.mustRun(time.Minute)
				f.request(Skip, 1)
				f.request(Resend, 1)
				interrupt(f)
				f.behave = accept
				f.request(Resend, 1)
				f.wantApplied(0, 2, 1)
				if left, _ := f.fs.List(skippedDir(stateFile)); len(left) > 0 {
					t.Errorf("files are left: %q", left)
				}
			})
		})
	}
}

// request calls Skip or Resend for an event, and runs the relay.
func (f *fixture) request(command func(vfs.FS, string, string) error, event int) {
	f.t.Helper()
	if err := command(f.fs, stateFile, eventID(event)); err != nil {
		f.t.Fatal(err)
	}
	f.mustRun(time.Minute)
}

func TestFullDiskNamesTheNextStepAndLosesNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, "xx")
		f.mustRun(time.Minute)
		f.feed += "xx"
		f.fs.SetHook(func(op vfstest.Op) error {
			if op.Kind == vfstest.OpWrite {
				return syscall.ENOSPC
			}
			return nil
		})
		if err := f.run(time.Minute); !errors.Is(err, syscall.ENOSPC) || !strings.Contains(err.Error(), "keep the file") {
			t.Errorf("got %v", err)
		}
		f.fs.SetHook(nil)
		f.mustRun(time.Minute)
		f.wantAllApplied()
	})
}

func TestCursorAfterNamesTheLastEventOfEachShard(t *testing.T) {
	items := []item{{ID: "0-2-7-1-0"}, {ID: "0-2-8-1-0"}, {ID: "0-1-3-1-0"}, {ID: "0-1-4-1-0", Next: "B"}, {ID: "0-2-9-1-0"}}
	want := []string{"A.0-2-7-1-0", "A.0-2-8-1-0", "A.0-2-8-1-0.0-1-3-1-0", "B", "B.0-2-9-1-0"}
	stepwise := "A~1"
	for i := range items {
		stepwise = cursorAfter(stepwise, items[i:i+1])
		if atOnce := cursorAfter("A~1", items[:i+1]); atOnce != want[i] || stepwise != want[i] {
			t.Errorf("%s at once and %s step by step, want %s", atOnce, stepwise, want[i])
		}
	}
}

// The clock is virtual, so this counts round trips. BenchmarkRelay in package e2e adds the work.
func TestPagesGrowUntilRoundTripsDoNotLimitTheRate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const roundTrip, rate = 50 * time.Millisecond, 40_000
		f := newFixture(t, strings.Repeat("x", 16_000))
		f.behave = slow(func(*delivery) time.Duration { return roundTrip })
		f.mustRun(time.Duration(len(f.feed)) * time.Second / rate)
		f.wantAllApplied()
	})
}

func TestPagesGrowBack(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, strings.Repeat("x", 1500))
		tooLarge := func(d *delivery) bool { return d.number < 10 && larger(5000)(d) }
		f.behave = func(w http.ResponseWriter, d *delivery) {
			<-time.After(time.Second)
			when(tooLarge, respond(413))(w, d)
		}
		f.mustRun(5 * time.Minute)
		f.wantAllApplied()
		if !slices.ContainsFunc(f.got[10:], larger(firstPageBytes)) {
			t.Errorf("%d pages, and none grew beyond the first", len(f.got))
		}
	})
}

func TestCommandsNameTheMistake(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, "xx")
		f.behave = when(has(1), respond(400))
		f.mustRun(time.Minute)
		for want, err := range map[string]error{
			"the first pending event is " + eventID(1): Skip(f.fs, stateFile, eventID(0)),
			"pass the --state-file of the relay":       Skip(f.fs, "dir/other", eventID(1)),
			"has not been skipped":                     Resend(f.fs, stateFile, eventID(1)),
		} {
			if !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("%v, want %q", err, want)
			}
		}
	})
}

func TestLogExplainsTheStartAndFailedReads(t *testing.T) {
	t.Parallel()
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
		{name: "failed read", cursor: client.FeedNow, problems: []int{500, 429}, want: "; a hint"},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t, "x")
			if c.resume {
				f.mustRun(time.Minute)
			}
			f.cfg.Query.Cursor = c.cursor
			f.cfg.ExplicitCursor = c.explicit
			f.problems = c.problems
			f.mustRun(time.Minute)
			if !strings.Contains(f.log.String(), c.want) {
				t.Errorf("%s: %q is missing in %s", c.name, c.want, &f.log)
			}
		})
	}
}

func TestSlowNodesDelayEventsOnlyBriefly(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		delays []time.Duration
		within time.Duration
	}{
		"one is frozen":        {[]time.Duration{time.Hour, 0}, 5 * time.Second},
		"all are slow":         {[]time.Duration{6 * time.Second, 6 * time.Second}, 11 * time.Second},
		"the only one is slow": {[]time.Duration{6 * time.Second}, 7 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t, "x")
				f.mustRun(time.Minute)
				f.feed, f.delays = "xx", c.delays
				f.mustRun(c.within)
				f.wantAllApplied()
			})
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
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t, "x")
			prepare(f)
			if err := f.run(time.Minute); err == nil || !strings.Contains(err.Error(), want) || len(f.got) > 0 {
				t.Errorf("%v after %d deliveries, want %q", err, len(f.got), want)
			}
		})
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
		if _, err := NewReceiver(ReceiverConfig{URL: c.url, Secrets: c.secrets}); (err == nil) != (c.want == "") || !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%q with %q: %v", c.url, c.secrets, err)
		}
	}
}

func TestRejectedKeyEndsOnlyAStartingRelay(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, "xx")
		f.pageEvents, f.problems = 1, []int{401, 200, 401, 401}
		if err := f.run(time.Minute); client.CodeOf(err) != "unauthenticated" {
			t.Errorf("at the start: %v", err)
		}
		f.mustRun(time.Minute)
		f.wantApplied(0, 1)
	})
}

func TestRequestsAreSignedWithTheLastValidSecrets(t *testing.T) {
	t.Parallel()
	r, err := NewReceiver(ReceiverConfig{URL: "https://shop.example", Secrets: secrets[0]})
	if err != nil || r.SetSecrets(secrets[1]) != nil || r.SetSecrets(secrets[0]+"\nwhsec_") == nil {
		t.Fatalf("wrong validation of a secret: %v", err)
	}
	m := &message{id: "m", head: "{}"}
	req, err := r.newRequest(t.Context(), m)
	if err != nil {
		t.Fatal(err)
	}
	for i, secret := range secrets {
		if _, err := client.VerifyWebhook(secret, req.Header, m.body()); (err == nil) != (i == 1) {
			t.Errorf("secret %d: %v", i, err)
		}
	}
}
