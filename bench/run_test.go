package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"holdfast/bench/adapter"
	"holdfast/bench/load"
	"holdfast/bench/sale"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// fakeTarget sells one SKU in memory. A call takes a millisecond. Its fault occurs once.
type fakeTarget struct {
	adapter.Target
	mu     sync.Mutex
	stock  int64
	orders []sale.Record
	fault  string
}

func (*fakeTarget) About() adapter.About { return adapter.About{Name: "fake"} }

func (f *fakeTarget) Create(_ context.Context, skus []sale.SKU) error {
	f.stock = skus[0].Stock
	return nil
}

func (f *fakeTarget) inject(fault string) bool {
	if f.fault != fault {
		return false
	}
	f.fault = ""
	return true
}

func (f *fakeTarget) Place(_ context.Context, orders []sale.Order, replies []sale.Reply) {
	<-time.After(time.Millisecond)
	f.mu.Lock()
	defer f.mu.Unlock()
	for i, o := range orders {
		if int64(len(f.orders)) >= f.stock && !f.inject("oversold") {
			replies[i] = sale.Reply{Status: sale.Refused, Reason: "sold_out"}
			continue
		}
		replies[i] = sale.Reply{Status: sale.Accepted, ID: o.Key}
		r := sale.Record{ID: o.Key, Key: o.Key, SKU: o.SKU, User: o.User, Qty: 1, State: "held"}
		if !f.inject("lost") {
			f.orders = append(f.orders, r)
		}
		r.ID += "-again"
		if f.inject("duplicated") {
			f.orders = append(f.orders, r)
		}
	}
}

func (f *fakeTarget) Counters(context.Context, string) (sale.Counters, error) {
	held := int64(len(f.orders))
	return sale.Counters{Stock: f.stock, Available: f.stock - held, Held: held}, nil
}

func (f *fakeTarget) Sources(context.Context, []string) []sale.Source {
	return []sale.Source{{Name: "fake", Orders: sale.List(f.orders)}}
}

// measureFake sells out a fakeTarget in virtual time: 10 ms of warm-up and 100 ms measured.
func measureFake(t *testing.T, fault string, interruptAfter time.Duration, thresholds ...Threshold) (r *Result, err error) {
	synctest.Test(t, func(t *testing.T) {
		cfg := DefaultConfig()
		cfg.Scenario = soldout
		cfg.Clients = 2
		cfg.Batch = 10
		cfg.Thresholds = thresholds
		cfg.Warmup, cfg.Duration = 10*time.Millisecond, 100*time.Millisecond
		ctx, cancel := context.WithTimeout(t.Context(), interruptAfter)
		defer cancel()
		r = newResult(&cfg)
		err = cmp.Or(measure(ctx, &cfg, &fakeTarget{fault: fault}, r), r.Err())
	})
	return r, err
}

func TestWarmupIsAuditedButNotMeasured(t *testing.T) {
	r, err := measureFake(t, "", time.Hour)
	if err != nil || r.Audited != 1000 || r.Accepted != 800 || r.Refused != 1200 || r.Reasons["sold_out"] != 1200 {
		t.Errorf("%+v, %v", r, err)
	}
	if r.Loop != load.Closed || r.DurationS != 0.1 || len(r.Intervals) != 1 {
		t.Errorf("%+v", r)
	}
}

func TestRampEndsWhenTheTargetFallsBehind(t *testing.T) {
	t.Parallel()
	cfg := DefaultConfig()
	cfg.Rate = 1e5 // One call at a time reaches at most 1,000 per second.
	cfg.Ramp = []float64{2e5}
	cfg.MaxOutstanding = 1
	cfg.Warmup, cfg.Duration = 0, time.Millisecond
	r := newResult(&cfg)
	if err := measure(t.Context(), &cfg, new(fakeTarget), r); err != nil || len(r.Ramp) != 1 || r.Ramp[0].KeptUp() || r.Audited == 0 {
		t.Errorf("%+v, %v", r, err)
	}
}

// exclusiveTarget fails the test if another target is open while it gets orders.
type exclusiveTarget struct {
	fakeTarget
	t    *testing.T
	open *atomic.Int64
}

func (e *exclusiveTarget) Place(ctx context.Context, orders []sale.Order, replies []sale.Reply) {
	if n := e.open.Load(); n != 1 {
		e.t.Errorf("%d targets are open during a load", n)
	}
	e.fakeTarget.Place(ctx, orders, replies)
}

func (e *exclusiveTarget) Close() error {
	e.open.Add(-1)
	return nil
}

func TestSeriesOpensTheNextTargetOutsideTheLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var open atomic.Int64
		cfg := DefaultConfig()
		cfg.Clients = 1
		cfg.SkipProbes = true
		cfg.Warmup, cfg.Duration = 0, 10*time.Millisecond
		cfg.OpenRival = func(context.Context, int) (adapter.Target, error) {
			open.Add(1)
			return &exclusiveTarget{t: t, open: &open}, nil
		}
		var s Series
		for range 2 {
			r, err := s.Run(t.Context(), cfg, &cfg)
			synctest.Wait()
			if err != nil || r.Audited != 10 || open.Load() != 1 {
				t.Errorf("%d open: %+v, %v", open.Load(), r, err)
			}
		}
		if err := s.Close(); err != nil || open.Load() != 0 {
			t.Errorf("%d open, %v", open.Load(), err)
		}
	})
}

func TestFailedAuditTakesPrecedenceOverThresholds(t *testing.T) {
	for _, fault := range []string{"oversold", "lost", "duplicated"} {
		r, err := measureFake(t, fault, time.Hour, threshold(t, "accepted_per_s>1e9"))
		if !errors.Is(err, ErrAudit) || !strings.Contains(err.Error(), fault+" 1") || !strings.Contains(fmt.Sprint(r.Findings), "-s0") {
			t.Errorf("%s: %v: %q", fault, err, r.Findings)
		}
	}
}

func TestInterruptedStartNamesTheInterruption(t *testing.T) {
	cause := errors.New("interrupted")
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(cause)
	cfg := DefaultConfig()
	cfg.Target = Processes
	cfg.Program = "no-such-program"
	cfg.Dir = t.TempDir()
	cfg.SkipProbes = true
	if _, err := Run(ctx, cfg); !errors.Is(err, cause) {
		t.Error(err)
	}
}

func TestInterruptedRunIsAudited(t *testing.T) {
	for fault, want := range map[string]error{"": nil, "lost": ErrAudit} {
		r, err := measureFake(t, fault, 30*time.Millisecond)
		if !errors.Is(err, want) || !r.Interrupted || r.DurationS != 0.02 || r.Audited == 0 {
			t.Errorf("%+v, %v", r, err)
		}
		if _, err := measureFake(t, fault, 5*time.Millisecond); !errors.Is(err, cmp.Or(want, errNothingMeasured)) {
			t.Errorf("interrupted during the warm-up: %v", err)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := Run(ctx, DefaultConfig()); !errors.Is(err, context.Canceled) {
		t.Errorf("interrupted before the start: %v", err)
	}
}

func TestOnlyMissedThresholdsAreReported(t *testing.T) {
	_, err := measureFake(t, "", time.Hour, threshold(t, "p50<5us"), threshold(t, "errors<=0"))
	if !errors.Is(err, ErrThreshold) || !strings.HasSuffix(err.Error(), "missed: p50<5us: measured 1000us") {
		t.Error(err)
	}
}

func TestDiskProbeFailsInMissingDirectory(t *testing.T) {
	if _, err := probeDisk(t.Context(), filepath.Join(t.TempDir(), "none")); !errors.Is(err, os.ErrNotExist) {
		t.Error(err)
	}
}

func TestCPUAndCommitAreParsed(t *testing.T) {
	build := func(revision, modified string) *debug.BuildInfo {
		return &debug.BuildInfo{Settings: []debug.BuildSetting{{Key: "vcs.modified", Value: modified}, {Key: "vcs.revision", Value: revision}}}
	}
	for _, c := range [][2]string{
		{cpuName("processor\t: 0\nmodel name\t: Chip 3\nmodel name\t: Other\n"), "Chip 3"},
		{cpuName("model\t: 3\n"), "unknown"},
		{CommitOf(nil), "unknown"},
		{CommitOf(build("", "true")), "unknown"},
		{CommitOf(build("abc", "false")), "abc"},
		{CommitOf(build("abc", "true")), "abc-dirty"},
	} {
		if c[0] != c[1] {
			t.Errorf("got %q, want %q", c[0], c[1])
		}
	}
}

func TestInvalidConfigNamesTheFlag(t *testing.T) {
	const addr = "http://127.0.0.1:8080"
	for name, test := range map[string]struct {
		change func(c *Config)
		want   string
	}{
		"scenario":             {func(c *Config) { c.Scenario = "hott" }, "--scenario must be one of hot, soldout"},
		"target":               {func(c *Config) { c.Target = "mysql://x:secret@y" }, "--target must be processes or http"},
		"target's path":        {func(c *Config) { c.Target = addr + "/v1" }, "--target: \"" + addr + "/v1\""},
		"one of the addresses": {func(c *Config) { c.Target, c.AdminAddr = addr+",127.0.0.1:1", addr }, "\"127.0.0.1:1\" is not the address"},
		"no admin":             {func(c *Config) { c.Target = addr }, "--admin-addr is missing"},
		"admin of processes":   {func(c *Config) { c.AdminAddr = addr }, "--admin-addr is for http targets"},
		"rate":                 {func(c *Config) { c.Rate = -1 }, "--rate"},
		"infinite rate":        {func(c *Config) { c.Rate = math.Inf(1) }, "--rate"},
		"storage of processes": {func(c *Config) { c.Storage = "orders.db" }, "--storage is for http targets"},
		"sink":                 {func(c *Config) { c.Sink = "mysql" }, "--sink"},
		"nodes":                {func(c *Config) { c.Nodes = 8 }, "--nodes must be between 1 and 7"},
		"batch 0":              {func(c *Config) { c.Batch = 0 }, "--batch must be between 1 and 8192"},
		"batch":                {func(c *Config) { c.Batch = 8193 }, "--batch must be between 1 and 8192"},
		"clients":              {func(c *Config) { c.Clients = 0 }, "--clients"},
		"outstanding":          {func(c *Config) { c.MaxOutstanding = -1 }, "--max-outstanding"},
		"duration":             {func(c *Config) { c.Duration = 0 }, "--duration"},
		"warm-up":              {func(c *Config) { c.Warmup = -1 }, "--warmup"},
		"SKUs":                 {func(c *Config) { c.SKUs = -1 }, "--skus"},
		"skew":                 {func(c *Config) { c.Skew = math.NaN() }, "--skew"},
		"carts in batches":     {func(c *Config) { c.Scenario, c.Batch = carts, 2 }, "carts has no --batch"},
		"carts of all SKUs":    {func(c *Config) { c.Scenario, c.SKUs = carts, 3 }, "--skus above 3"},
		"failover of one":      {func(c *Config) { c.Scenario, c.Nodes = failover, 1 }, "needs --nodes 3"},
		"failover by address": {func(c *Config) {
			c.Scenario = failover
			c.Target = addr
			c.AdminAddr = addr
		}, "failover needs --target processes"},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := DefaultConfig()
			test.change(&cfg)
			_, err := Run(t.Context(), cfg)
			if !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), test.want) || strings.Contains(err.Error(), "secret") {
				t.Errorf("%v", err)
			}
		})
	}
}
