package bench

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/api/monitor/watch"
	"holdfast/bench/recording"
	"holdfast/client"
)

func TestRehearsalScheduleIsExact(t *testing.T) {
	cfg := RehearsalConfig{Config: &Config{}, Speed: 3, Replay: &recording.Sale{SKUs: []recording.SKU{{Arrivals: []int64{900, 0, 31}}, {Arrivals: []int64{1, 8}}}}}
	var got [2][3]int
	var last time.Duration
	for a := range cfg.plan(0).schedule(1, 7) {
		if a.Due < last || a.Orders < 1 || a.Orders > 7 {
			t.Fatalf("%+v follows %v", a, last)
		}
		last = a.Due
		got[a.SKU][a.Due/(time.Second/3)] += a.Orders
	}
	if got != [2][3]int{{900, 0, 31}, {1, 8, 0}} {
		t.Errorf("orders by SKU and second: %v", got)
	}
}

func TestRehearsalGuard(t *testing.T) {
	// A character is a second: fast, slow, overloaded, idle, or without a response.
	for seconds, want := range map[string]string{
		"ffffff": "", "ssfss_oo": "", "f???f???f": "",
		"fsss": "real traffic", "ooo": "real traffic", "sos": "real traffic", "f??????": "no admin address",
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, stop := context.WithCancelCause(t.Context())
			g := newGuard(100*time.Millisecond, time.Now(), stop)
			hanging := func(ctx context.Context, _ int64) (v watch.View, _ error) {
				<-ctx.Done()
				return v, ctx.Err()
			}
			working := func(context.Context, int64) (v watch.View, _ error) {
				now := time.Now().Unix()
				c := seconds[now-g.first]
				v.Seconds = watch.Seconds{
					From: now, Orders: []int64{0}, P99MS: []float64{map[byte]float64{'f': 100, 's': 250}[c]},
					Refusals: map[string][]int64{"sold_out": {5}, "overloaded": {map[byte]int64{'o': 1}[c]}},
				}
				return v, map[byte]error{'?': context.DeadlineExceeded}[c]
			}
			time.AfterFunc(time.Duration(len(seconds))*time.Second-1, func() { stop(nil) })
			g.run(ctx, []watchFunc{hanging, working})
			if err := context.Cause(ctx); (err == context.Canceled) != (want == "") || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: stopped with %q, want %q", seconds, err, want)
			}
		})
	}
}

func TestRehearsalVerdict(t *testing.T) {
	for _, c := range []struct {
		kind, text string
		change     func(*Result)
	}{
		{verdictHeld, "1,000 of 1,000", func(*Result) {}},
		{verdictUnproven, "2 orders were shed", func(r *Result) { r.Accepted, r.Reasons = 998, map[string]int64{"overloaded": 2} }},
		{verdictFailed, "no_leader 10", func(r *Result) { r.Accepted, r.Reasons = 990, map[string]int64{"no_leader": 10} }},
		{verdictFailed, "500 orders were never sent", func(r *Result) { r.Accepted, r.Rehearsal.Sent = 500, 500 }},
		{verdictUnproven, "payments", func(r *Result) { r.Rehearsal.steps[0].failedUpdates.Add(1) }},
		{verdictUnproven, "above 1s", func(r *Result) { r.RefusedLatency.P99 = 1001 }},
		{verdictUnproven, "suffered", func(r *Result) { r.Rehearsal.guard.seconds = []realSecond{{overloaded: 1}} }},
		{verdictUnproven, "interrupted", func(r *Result) { r.Accepted, r.Rehearsal.Stopped = 500, stoppedInterrupted }},
		{verdictFailed, "audit failed", func(r *Result) { r.Audit.Oversold = 1 }},
	} {
		cfg := &RehearsalConfig{Config: &Config{Rate: 1000, Duration: time.Second}, Names: []string{"cap"}, Speed: 1, GuardP99: time.Second}
		r := &Result{Accepted: 1000, Rehearsal: &Rehearsal{Sent: 1000, cfg: cfg, guard: &guard{}, steps: []*rehearsalStep{{plan: cfg.plan(1000)}}}}
		r.Rehearsal.Stopped = stoppedFinished
		c.change(r)
		if err := r.Err(); (err != nil) != (c.kind == verdictFailed) {
			t.Errorf("the verdict %s with %q has the error %v", c.kind, c.text, err)
		}
		if v := r.RehearsalVerdict(); v.Kind != c.kind || !strings.Contains(fmt.Sprint(v), c.text) {
			t.Errorf("verdict %v, want %s with %q", v, c.kind, c.text)
		}
	}
}

func TestClonesKeepTheProportionsOfVariants(t *testing.T) {
	for name, c := range map[string]struct{ twins, want []int64 }{
		"the real stock": {[]int64{1, 0, 3}, []int64{1, 0, 3}},
		"a remainder":    {[]int64{1, 0, 3}, []int64{2, 0, 8}},
		"no real stock":  {[]int64{0, 0}, []int64{2, 3}},
		"no overflow":    {[]int64{1 << 40, 1 << 41}, []int64{1 << 50, 1 << 51}},
	} {
		var twins []client.Variant
		var units int64
		for i, n := range c.twins {
			twins = append(twins, client.Variant{Stock: n})
			units += c.want[i]
		}
		for i, clone := range cloneVariants(twins, units) {
			if clone.Stock != c.want[i] {
				t.Errorf("%s: variant %d has %d units, want %d", name, i, clone.Stock, c.want[i])
			}
		}
	}
}
