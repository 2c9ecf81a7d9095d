package bench

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"net/url"
	"slices"
	"strings"
	"time"

	"holdfast/bench/adapter"
	"holdfast/bench/load"
	"holdfast/bench/visitors"
	"holdfast/stock/ledger"
	"holdfast/storage"
)

// Kinds of targets.
const (
	Processes    = "processes"
	InProcess    = "in-process"
	kindRaft     = "raft" // in-process nodes that write one Raft entry per order
	kindHTTP     = "http"
	kindRedis    = "redis"
	kindPostgres = "postgres"
)

// Config describes a run. Its fields correspond to the flags of holdfast bench.
type Config struct {
	// Target is processes, in-process, raft, redis, postgres, the URL of a Redis or PostgreSQL
	// server, or the comma-separated URLs of a cluster's public listeners.
	Target string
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

	Thresholds []Threshold
	Progress   *Progress // optional

	skipProbes bool // of the disk and the generator
	// Tests shorten the scenarios queue and raffle.
	holdTTL, queueThink time.Duration
}

// DefaultConfig returns the defaults of the flags. The target is InProcess, which works in any
// program; the command uses DefaultTarget.
func DefaultConfig() Config {
	return Config{
		Target: InProcess, Options: adapter.Options{Nodes: 3, Sink: "sqlite"},
		Scenario: hot, Skew: 1.1, Seed: 1, Buyers: 100_000, Units: 1000,
		Clients: 64, MaxOutstanding: 1024, Batch: 1, Warmup: 2 * time.Second, Duration: 10 * time.Second,
	}
}

// DefaultTarget returns Processes, unless the run needs access to the inside of the nodes.
func (c *Config) DefaultTarget() string {
	if c.Scenario == failover || c.Scenario == queue || c.FsyncDelay > 0 {
		return InProcess
	}
	return Processes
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
		return invalidf("--scenario must be one of %s, not %q", strings.Join(Scenarios, ", "), c.Scenario)
	case c.Nodes < 1 || c.Nodes > adapter.MaxNodes:
		return invalidf("--nodes must be between 1 and %d", adapter.MaxNodes)
	case kind != Processes && c.Nodes != 1 && c.Nodes != 3:
		return invalidf("--nodes must be 1 or 3 for --target in-process")
	case !(c.Rate >= 0 && c.Rate <= maxRate):
		return invalidf("--rate must be between 0 (closed loop) and %g orders per second", maxRate)
	case c.Clients < 1:
		return invalidf("--clients must be at least 1")
	case c.MaxOutstanding < 1:
		return invalidf("--max-outstanding must be at least 1")
	case c.Batch < 1 || c.Batch > adapter.MaxBatch:
		return invalidf("--batch must be between 1 and %d", adapter.MaxBatch)
	case c.Duration <= 0:
		return invalidf("--duration must be positive")
	case c.Warmup < 0:
		return invalidf("--warmup must not be negative")
	case c.SKUs < 0:
		return invalidf("--skus must not be negative")
	case c.Shards < 0:
		return invalidf("--shards must not be negative")
	case c.FsyncDelay < 0:
		return invalidf("--fsync-delay must not be negative")
	case !(c.Skew >= 0) || math.IsInf(c.Skew, 0):
		return invalidf("--skew must be finite and not negative")
	case c.Scenario == failover && kind != InProcess:
		return invalidf("--scenario failover needs --target in-process")
	case c.Scenario == failover && c.Nodes != 3:
		return invalidf("--scenario failover needs --nodes 3")
	case (c.Scenario == lifecycle || c.Scenario == carts) && kind == kindPostgres:
		return invalidf("--scenario %s needs payments, which the postgres target does not support", c.Scenario)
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
	case kind != Processes && kind != InProcess && kind != kindHTTP:
		return invalidf("--scenario %s needs --target processes, in-process or http://...", c.Scenario)
	case c.Scenario == dispatch && (c.Rate > 0 || c.Batch > 1 || c.Via != ""):
		return invalidf("--scenario dispatch has no --rate, --batch or --via; --clients is the number of jobs that run at once")
	case c.Scenario == dispatch:
	case c.Rate > 0 || c.SKUs > 1:
		return invalidf("--scenario raffle has no --rate or --skus; its buyers enter one raffle as fast as they can")
	case c.Units < 1 || c.Buyers < 1:
		return invalidf("--units and --buyers must be at least 1")
	case c.Buyers > ledger.DefaultMaxRecords && kind != kindHTTP:
		return invalidf("--buyers must be at most %d, the default of --max-records-per-caller; for more, "+
			"start nodes with a higher limit and name them in --target", ledger.DefaultMaxRecords)
	}
	return nil
}

func (c *Config) checkCarts() error {
	switch {
	case c.kind() == kindRaft:
		return invalidf("--scenario carts does not support --target raft; use in-process")
	case c.Batch > 1 || c.Via != "":
		return invalidf("--scenario carts has no --batch or --via; each cart is one request of the Go client")
	case c.SKUs > 0 && c.SKUs <= cartLines:
		return invalidf("--scenario carts needs --skus above %d, so that a buyer can replace a line", cartLines)
	}
	return nil
}

func (c *Config) checkQueue() error {
	switch {
	case c.kind() != InProcess:
		return invalidf("--scenario queue needs --target in-process")
	case c.Rate > 0 || c.Batch > 1 || c.SKUs > 1 || c.Via != "":
		return invalidf("--scenario queue has no --rate, --batch, --skus or --via; its visitors determine the load")
	case c.Units < 1 || int64(c.Buyers)/visitors.MinPerUnit < c.Units:
		return invalidf("--units must be at least 1, and --buyers at least %d times --units", visitors.MinPerUnit)
	}
	return nil
}

func (c *Config) checkTarget() error {
	kind := c.kind()
	for addr := range strings.SplitSeq(c.Target, ",") {
		if _, err := adapter.ParseListener(addr); err != nil && kind == kindHTTP {
			return invalidf("--target: %v", err)
		}
	}
	switch {
	case kind == "":
		return invalidf("--target must be processes, in-process, http://A[,http://B...], redis://... or postgres://..., not %q",
			redact(c.Target))
	case kind == kindHTTP && c.AdminAddr == "":
		return invalidf("--admin-addr is missing; bench creates its SKUs through the admin listener")
	case kind != kindHTTP && c.AdminAddr != "":
		return invalidf("--admin-addr is for http targets")
	case kind != kindHTTP && c.Storage != "":
		return invalidf("--storage is for http targets; the --sink of nodes that bench starts is always audited")
	case c.Via != "" && c.Via != adapter.ViaHTTP && c.Via != adapter.ViaClient:
		return invalidf("--via must be %s or %s, not %q", adapter.ViaHTTP, adapter.ViaClient, c.Via)
	case c.Via != "" && kind != Processes && kind != InProcess && kind != kindHTTP:
		return invalidf("--via is for processes, in-process and http targets")
	case kind != Processes && c.Program != "":
		return invalidf("--program is for --target processes")
	case kind != InProcess && c.FsyncDelay > 0:
		return invalidf("--fsync-delay is for --target in-process")
	}
	if err := storage.CheckSink(c.Sink); err != nil && (kind == Processes || kind == InProcess) {
		return invalidf("--sink: %v", err)
	}
	if err := storage.CheckSink(c.Storage); err != nil && strings.Contains(c.Storage, "://") {
		return invalidf("--storage: %v", err)
	}
	return nil
}

// configError matches ErrConfig without adding a prefix to the message.
type configError struct{ error }

// Unwrap returns ErrConfig.
func (configError) Unwrap() error { return ErrConfig }

func invalidf(format string, args ...any) error { return configError{fmt.Errorf(format, args...)} }

// kind returns "" for an unsupported target.
func (c *Config) kind() string {
	switch c.Target {
	case Processes, InProcess, kindRaft, kindRedis, kindPostgres:
		return c.Target
	}
	switch strings.SplitAfter(c.Target, "://")[0] {
	case "http://", "https://":
		return kindHTTP
	case "redis://", "rediss://":
		return kindRedis
	case "postgres://", "postgresql://":
		return kindPostgres
	}
	return ""
}

func (c *Config) open(ctx context.Context) (adapter.Target, error) {
	opts, serverURL := c.Options, c.Target
	opts.Connections = c.load().Clients
	if c.Scenario == carts {
		opts.Via = adapter.ViaClient
	} else if c.hasEntries() {
		opts.Via = cmp.Or(opts.Via, adapter.ViaHTTP)
	}
	if c.Target == c.kind() {
		serverURL = "" // start a server
	}
	switch c.kind() {
	case Processes:
		return adapter.OpenProcesses(ctx, opts)
	case kindHTTP:
		return adapter.OpenHTTP(ctx, strings.Split(c.Target, ","), opts)
	case kindRedis:
		if c.Scenario == lifecycle || c.Scenario == carts {
			return adapter.OpenRedisOrders(ctx, serverURL, opts)
		}
		return adapter.OpenRedis(ctx, serverURL, opts)
	case kindPostgres:
		return adapter.OpenPostgres(ctx, serverURL, opts)
	case kindRaft:
		opts.Unbatched, opts.Sink = true, "none"
	}
	return adapter.OpenInProcess(ctx, opts)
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

// redact removes the password from a URL.
func redact(text string) string {
	u, err := url.Parse(text)
	switch {
	case err == nil && !storage.SharedSink(text):
		return u.Redacted()
	case storage.SharedSink(text) || strings.Contains(text, "@"):
		return storage.RedactSink(text)
	}
	return text
}
