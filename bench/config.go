package bench

import (
	"context"
	"fmt"
	"math"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast/api"
	"holdfast/bench/adapter"
	"holdfast/bench/load"
	"holdfast/bench/visitors"
	"holdfast/stock/ledger"
	"holdfast/storage"
)

// Kinds of targets.
const (
	Processes = "processes"
	kindHTTP  = "http"
	kindRival = "rival"
)

// Config describes a run. Its fields correspond to the flags of holdfast bench.
type Config struct {
	// Target is processes, or the comma-separated URLs of a cluster's public listeners.
	Target string
	// OpenRival, if set, opens another system that supports the scenario. Target is then its name.
	OpenRival func(ctx context.Context, connections int) (adapter.Target, error)
	adapter.Options

	Scenario string
	SKUs     int     // 0 means the scenario's default
	Skew     float64 // Zipf exponent
	Seed     uint64
	// Buyers and Units are for the scenarios queue and raffle.
	Buyers int
	Units  int64

	Rate             float64 // orders per second; 0 selects a closed loop
	Clients          int     // concurrent calls in a closed loop
	MaxOutstanding   int     // limit of concurrent calls in an open loop
	Batch            int     // orders per call
	Warmup, Duration time.Duration
	// Ramp has further rates that follow Rate, each with its own warm-up, until the target falls
	// behind. Result.Ramp then has every step, and the other figures describe the last one.
	Ramp []float64

	Thresholds []Threshold
	Progress   *Progress // optional
	SkipProbes bool      // of the disk and the generator

	beforeAudit func() // optional; see Series

	// Tests shorten the scenarios queue and raffle.
	holdTTL, queueThink time.Duration
}

// DefaultConfig returns the defaults of the flags.
func DefaultConfig() Config {
	return Config{
		Target: Processes, Options: adapter.Options{Nodes: 3, Sink: "sqlite"},
		Scenario: hot, Skew: 1.1, Seed: 1, Buyers: 100_000, Units: 1000,
		Clients: 64, MaxOutstanding: 1024, Batch: 1, Warmup: 2 * time.Second, Duration: 10 * time.Second,
	}
}

// Check returns an ErrConfig that names the first invalid flag.
func (c *Config) Check() error {
	if err := c.checkTarget(); err != nil {
		return err
	}
	// The limit is unreachable; it only rejects infinite and absurd values.
	const maxRate = 1e12
	switch kind := c.kind(); {
	case !slices.Contains(Scenarios, c.Scenario):
		return Invalidf("--scenario must be one of %s, not %q", strings.Join(Scenarios, ", "), c.Scenario)
	case c.Nodes < 1 || c.Nodes > adapter.MaxNodes:
		return Invalidf("--nodes must be between 1 and %d", adapter.MaxNodes)
	case !(c.Rate >= 0 && c.Rate <= maxRate):
		return Invalidf("--rate must be between 0 (closed loop) and %g orders per second", maxRate)
	case c.Clients < 1:
		return Invalidf("--clients must be at least 1")
	case c.MaxOutstanding < 1:
		return Invalidf("--max-outstanding must be at least 1")
	case c.Batch < 1 || c.Batch > adapter.MaxBatch:
		return Invalidf("--batch must be between 1 and %d", adapter.MaxBatch)
	case c.Duration <= 0:
		return Invalidf("--duration must be positive")
	case c.Warmup < 0:
		return Invalidf("--warmup must not be negative")
	case c.SKUs < 0:
		return Invalidf("--skus must not be negative")
	case c.Shards < 0:
		return Invalidf("--shards must not be negative")
	case !(c.Skew >= 0) || math.IsInf(c.Skew, 0):
		return Invalidf("--skew must be finite and not negative")
	case c.Scenario == failover && kind != Processes:
		return Invalidf("--scenario failover needs --target processes")
	case c.Scenario == failover && c.Nodes != 3:
		return Invalidf("--scenario failover needs --nodes 3")
	case c.Scenario == carts:
		return c.checkCarts()
	case c.Scenario == queue:
		return c.checkQueue()
	case c.hasEntries():
		return c.checkEntries()
	}
	return nil
}

// HasBuyers reports whether the scenario uses Buyers and Units.
func (c *Config) HasBuyers() bool { return c.Scenario == queue || c.Scenario == raffle }

func (c *Config) hasEntries() bool { return c.Scenario == raffle || c.Scenario == dispatch }

func (c *Config) checkEntries() error {
	switch kind := c.kind(); {
	case c.Scenario == dispatch && (c.Rate > 0 || c.Batch > 1 || c.Via != ""):
		return Invalidf("--scenario dispatch has no --rate, --batch or --via; --clients is the number of jobs that run at once")
	case c.Scenario == dispatch:
	case c.Rate > 0 || c.SKUs > 1:
		return Invalidf("--scenario raffle has no --rate or --skus; its buyers enter one raffle as fast as they can")
	case c.Units < 1 || c.Buyers < 1:
		return Invalidf("--units and --buyers must be at least 1")
	case c.Buyers > ledger.DefaultMaxRecords && kind != kindHTTP:
		return Invalidf("--buyers must be at most %d, the default of --max-records-per-caller; for more, "+
			"start nodes with a higher limit and name them in --target", ledger.DefaultMaxRecords)
	}
	return nil
}

func (c *Config) checkCarts() error {
	switch {
	case c.Batch > 1 || c.Via != "":
		return Invalidf("--scenario carts has no --batch or --via; each cart is one request of the Go client")
	case c.SKUs > 0 && c.SKUs <= cartLines:
		return Invalidf("--scenario carts needs --skus above %d, so that a buyer can replace a line", cartLines)
	}
	return nil
}

func (c *Config) checkQueue() error {
	switch {
	case c.kind() != Processes:
		return Invalidf("--scenario queue needs --target processes")
	case c.Rate > 0 || c.Batch > 1 || c.SKUs > 1 || c.Via != "":
		return Invalidf("--scenario queue has no --rate, --batch, --skus or --via; its visitors determine the load")
	case c.Units < 1 || int64(c.Buyers)/visitors.MinPerUnit < c.Units:
		return Invalidf("--units must be at least 1, and --buyers at least %d times --units", visitors.MinPerUnit)
	}
	return nil
}

func (c *Config) checkTarget() error {
	kind := c.kind()
	for addr := range strings.SplitSeq(c.Target, ",") {
		if _, err := adapter.ParseListener(addr); err != nil && kind == kindHTTP {
			return Invalidf("--target: %v", err)
		}
	}
	switch {
	case kind == "":
		return Invalidf("--target must be processes or http://A[,http://B...], not %q", Redact(c.Target))
	case kind == kindHTTP && c.AdminAddr == "":
		return Invalidf("--admin-addr is missing; bench creates its SKUs through the admin listener")
	case kind != kindHTTP && c.AdminAddr != "":
		return Invalidf("--admin-addr is for http targets")
	case kind != kindHTTP && c.Storage != "":
		return Invalidf("--storage is for http targets; the --sink of nodes that bench starts is always audited")
	case c.Via != "" && c.Via != adapter.ViaHTTP && c.Via != adapter.ViaClient:
		return Invalidf("--via must be %s or %s, not %q", adapter.ViaHTTP, adapter.ViaClient, c.Via)
	case kind != Processes && c.Program != "":
		return Invalidf("--program is for --target processes")
	}
	if err := storage.CheckSink(c.Sink); err != nil && kind == Processes {
		return Invalidf("--sink: %v", err)
	}
	if err := storage.CheckSink(c.Storage); err != nil && strings.Contains(c.Storage, "://") {
		return Invalidf("--storage: %v", err)
	}
	return nil
}

// configError matches ErrConfig without adding a prefix to the message.
type configError struct{ error }

// Unwrap returns ErrConfig.
func (configError) Unwrap() error { return ErrConfig }

// Invalidf returns an error that matches ErrConfig.
func Invalidf(format string, args ...any) error { return configError{fmt.Errorf(format, args...)} }

// kind returns "" for an unsupported target.
func (c *Config) kind() string {
	switch {
	case c.OpenRival != nil:
		return kindRival
	case c.Target == Processes:
		return Processes
	case strings.HasPrefix(c.Target, "http://"), strings.HasPrefix(c.Target, "https://"):
		return kindHTTP
	}
	return ""
}

func (c *Config) open(ctx context.Context) (adapter.Target, error) {
	opts := c.Options
	opts.Connections = c.load().Clients
	switch c.Scenario {
	case carts:
		opts.Via = adapter.ViaClient
	case queue:
		// The nodes share the processors with each other and with the visitors.
		polls := strconv.Itoa(api.DefaultMaxQueuePolls() / c.Nodes)
		opts.ServeFlags = append([]string{"--max-queue-polls", polls}, opts.ServeFlags...)
	}
	switch c.kind() {
	case kindRival:
		return c.OpenRival(ctx, opts.Connections)
	case kindHTTP:
		return adapter.OpenHTTP(ctx, strings.Split(c.Target, ","), opts)
	}
	return adapter.OpenProcesses(ctx, opts)
}

func (c *Config) load() load.Config {
	l := load.Config{Rate: c.Rate, Batch: c.Batch, Clients: c.Clients, Warmup: c.Warmup, Duration: c.Duration, Seed: c.Seed}
	if c.Rate > 0 {
		l.Clients = c.MaxOutstanding
	}
	if c.Scenario == flash && c.Rate > 0 {
		l.Burst = min(time.Second, c.Duration)
	} else if c.Scenario == flash {
		l.Warmup = 0 // a warm-up would sell the stock
	}
	l.OnInterval = func(i load.Interval) { c.Progress.interval(i, l.Warmup+l.Duration) }
	return l
}

// Redact removes the password from a URL.
func Redact(text string) string {
	u, err := url.Parse(text)
	switch {
	case err == nil && !storage.SharedSink(text):
		return u.Redacted()
	case storage.SharedSink(text) || strings.Contains(text, "@"):
		return storage.RedactSink(text)
	}
	return text
}
