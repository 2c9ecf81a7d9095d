// Step 2 of an order: the order is valid and has an idempotency key. Forwarder.Do passes it to
// Gateway.DoAll (step 3) on the leader's node. If the leader fails, retry.go resends the order.

// Package forward lets any node serve any request. It sends the request to the leader of its shard,
// in at most one hop, and retries across leader changes until the caller's deadline (rule R18).
//
// Start reading at [Forwarder.Do]. If this node is the leader, that is one call of the gateway with
// no extra goroutine or allocation. Otherwise [shardCall.run] retries, and [shardCall.complete]
// interprets each result. refusals.go first lets a follower refuse a hopeless order, and split.go
// divides a batch by shard.
//
// Invariants:
//   - An acceptance of any attempt is final. A refusal is final only from the newest attempt.
//   - The outcome is "not executed" only if no attempt can have been proposed.
//   - All copies of a command have one key and one deadline, so no copy takes effect after a final
//     outcome (rule R4).
//   - A forming cluster executes no request (rule R22).
//   - Only the node with the caller's connection retries. No request is forwarded twice.
package forward

import (
	"cmp"
	"context"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"holdfast/cluster/membership"
	"holdfast/cluster/peer"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// Gateway is implemented by *actors.Gateway, which documents the methods. Gateway, Routes and Peers
// are interfaces so that the tests can substitute leaders that stall or break the protocol.
type Gateway interface {
	Do(ctx context.Context, r ledger.Request) stock.Outcome
	DoAll(ctx context.Context, rs []ledger.Request) []stock.Outcome
	Refuse(ctx context.Context, rs []ledger.Request) []stock.Outcome
	List(ctx context.Context, shards []uint32, after string, limit int, filter stock.SKUFilter) ([]stock.SKU, error)
	Availability(sku string) (stock.Availability, bool)
	VariantAvailability(sku string, from, limit int) (stock.VariantAvailability, bool)
	HasReplica(sku string) bool
	ShardOf(p stock.Partition) uint32
	Leads(p stock.Partition) bool
	Clock(p stock.Partition) (stock.Time, bool)
}

// Routes is implemented by *membership.Manager.
type Routes interface {
	Leader(shard uint32) (node, address string, term uint64)
	Forming() string
	Leaderless(shard uint32) string
	Changed() <-chan struct{}
	Nodes() []membership.NodeReport
	AddressOf(node string) string
}

// Peers is implemented by *peer.Port.
type Peers interface {
	Call(ctx context.Context, node, address string, r peer.Request) ([]byte, error)
}

// Config configures a Forwarder. All exported fields except Registerer are required.
type Config struct {
	NodeID  string
	Gateway Gateway
	Routes  Routes
	Peers   Peers

	MaxForwarded      int   // requests in flight to one node
	MaxForwardedBytes int64 // their size; at least MinForwardedBytes
	MaxLeaderless     int   // requests that wait for a leader
	MaxClockSkew      time.Duration

	Now        func() time.Time
	Logger     *slog.Logger
	Registerer prometheus.Registerer

	// Tests lower these limits.
	maxFrames        int // in flight for each lane
	maxFrameRequests int
	maxResponseBytes int
	maxBusy          int
}

const (
	// MaxRequestBytes is an upper bound for the size of one encoded request. The exceptions are a
	// ledger.SyncQueue of up to 10 KiB, which uses the room of operatorRequests, and requests
	// with a list of lines or variants, which have up to ledger.MaxCommandBytes.
	MaxRequestBytes = 2048
	// MinForwardedBytes lets one caller forward the largest batch of orders or Begin of a cart.
	MinForwardedBytes = 16 << 20
	// defaultTimeout applies to a context without a deadline. Every command needs one, because its
	// outcome is remembered only that long.
	defaultTimeout = time.Minute
	// The pause before a retry at the same leader doubles from minBackoff to maxBackoff. The
	// maximum is below an election timeout, so it adds little to a failover.
	minBackoff = 10 * time.Millisecond
	maxBackoff = 200 * time.Millisecond
)

// Forwarder routes requests to shard leaders. It implements cart.Forwarder, and the methods of
// api.Core that cart.EntryNode lacks.
type Forwarder struct {
	cfg     Config
	metrics *metrics
	outbox  *outbox
	spread  spreadTable
	// discarded counts shadow requests, and is not registered.
	discarded *metrics
	// listings has one element per listing in progress.
	listings chan struct{}

	prefix   string // of the keys that every mutation needs (R5); unique to this process
	keys     atomic.Uint64
	ahead    atomic.Int64 // the leaders' clocks minus Config.Now in ms; 0 within the skew
	draining atomic.Bool

	ctx    context.Context // cancelled by Close
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu     sync.Mutex       // guards the fields below and orders cancel with wg.Go
	hints  map[uint32]route // the newest leader of each shard according to other nodes
	hinted chan struct{}    // closed when hints changes
	// waiting counts the requests between two attempts.
	waiting [endOfWaits]waitCount
	// lookups counts the availability queries in flight, by node.
	lookups map[string]load
}

// New returns a Forwarder. The caller registers its Handlers with the peer port.
func New(cfg Config) *Forwarder {
	// A few frames in flight overlap their round trips. Further requests wait and share the next
	// frame.
	cfg.maxFrames = cmp.Or(cfg.maxFrames, 4)
	// A frame is answered as a whole, so a larger one would delay its first requests.
	cfg.maxFrameRequests = cmp.Or(cfg.maxFrameRequests, 2048)
	// The peer port's limit for a frame is 9 MiB.
	cfg.maxResponseBytes = cmp.Or(cfg.maxResponseBytes, 8<<20)
	// As many as may be in progress at a shard by default.
	cfg.maxBusy = cmp.Or(cfg.maxBusy, 65536)
	f := &Forwarder{
		cfg: cfg, metrics: newMetrics(cfg.Registerer), prefix: "via-" + strconv.FormatUint(rand.Uint64(), 36) + "-",
		hints: make(map[uint32]route), hinted: make(chan struct{}), listings: make(chan struct{}, maxListings),
		lookups: make(map[string]load),
	}
	f.discarded = newMetrics(nil)
	f.waiting = [endOfWaits]waitCount{
		forLeader:   newWaitCount(boundLeaderless, cfg.MaxLeaderless, f.metrics.leaderless),
		forDecision: newWaitCount(boundBusy, cfg.maxBusy, f.metrics.busy),
		toComplete:  newWaitCount(boundLeaderless, ledger.CompletionLimit(cfg.MaxLeaderless), f.metrics.leaderless),
	}
	f.outbox = &outbox{f: f, lanes: make(map[laneKey]*lane), loads: make(map[string]load), parts: make(map[loadKey]load)}
	f.ctx, f.cancel = context.WithCancel(context.Background())
	return f
}

// Drain rejects new requests, except the last steps of carts (R34).
func (f *Forwarder) Drain() { f.draining.Store(true) }

// Close cancels all attempts and waits for them.
func (f *Forwarder) Close() {
	f.Drain()
	f.mu.Lock()
	f.cancel()
	f.mu.Unlock()
	f.wg.Wait()
}

// start runs a goroutine that Close waits for. It returns false after Close.
func (f *Forwarder) start(run func()) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.ctx.Err() != nil {
		return false
	}
	f.wg.Go(run)
	return true
}

// Do executes one request.
func (f *Forwarder) Do(ctx context.Context, r ledger.Request) stock.Outcome {
	if _, bounded := ctx.Deadline(); !bounded || f.draining.Load() || f.isRemote(r) || f.cfg.Routes.Forming() != "" {
		return f.DoAll(ctx, []ledger.Request{r})[0]
	}
	began := f.now()
	out := f.cfg.Gateway.Do(ctx, r)
	if !out.Code.NextLeaderMayDecide() {
		return out
	}
	if ctx.Err() != nil {
		return timedOut(out)
	}
	outs := []stock.Outcome{out}
	splitCall{f: f, ctx: ctx, began: began, rs: []ledger.Request{r}, outs: outs, triedLocally: true}.run()
	return outs[0]
}

// DoAll executes independent requests and returns their outcomes in the same order. They may differ
// in shard, class and caller.
func (f *Forwarder) DoAll(ctx context.Context, rs []ledger.Request) []stock.Outcome {
	return f.doAll(ctx, rs, nil)
}

// DoEach is like DoAll, but passes on each outcome with its index as soon as it is final. So the
// caller can continue while other requests wait for their shard, or for prepared units (R35).
// onOutcome is called concurrently, once for each request, before DoEach returns.
func (f *Forwarder) DoEach(ctx context.Context, rs []ledger.Request, onOutcome func(int, stock.Outcome)) {
	f.doAll(ctx, rs, onOutcome)
}

func (f *Forwarder) doAll(ctx context.Context, rs []ledger.Request, onOutcome func(int, stock.Outcome)) []stock.Outcome {
	ctx, cancel := withDeadline(ctx)
	defer cancel()
	c := splitCall{f: f, ctx: ctx, began: f.now(), rs: rs, onOutcome: onOutcome}
	forming := f.cfg.Routes.Forming()
	switch {
	case forming != "" || f.draining.Load():
		c.outs = f.rejectNew(rs, forming)
	case onOutcome == nil && !slices.ContainsFunc(rs, f.isRemote) && admittedAlike(rs):
		c.outs = f.cfg.Gateway.DoAll(ctx, rs)
		c.triedLocally = true
	default:
		c.outs = make([]stock.Outcome, len(rs))
		c.useFollowers = true
	}
	c.run()
	return c.outs
}

// rejectNew returns the outcomes at a node that drains or forms, or zero if a request passes.
func (f *Forwarder) rejectNew(rs []ledger.Request, forming string) []stock.Outcome {
	outs := make([]stock.Outcome, len(rs))
	for i, r := range rs {
		switch {
		case f.draining.Load() && ledger.TraitsOf(r).Class != ledger.Completion:
			outs[i].Code = stock.Draining
		case forming != "":
			outs[i] = unavailable(forming, "")
		}
	}
	return outs
}

// unavailable returns the outcome of a request that is rejected without waiting for a leader.
func unavailable(reason, bound string) stock.Outcome {
	return stock.Outcome{Code: stock.NoLeader, Detail: &stock.Detail{Reason: reason, Bound: bound}}
}

// timedOut returns the outcome of a request that has no time for a retry. Callers never see Busy.
func timedOut(out stock.Outcome) stock.Outcome {
	if out.Code == 0 || out.Code == stock.Busy {
		return stock.Outcome{Code: stock.DeadlineExceeded}
	}
	return out
}

func (f *Forwarder) isRemote(r ledger.Request) bool {
	return !f.cfg.Gateway.Leads(r.Target().Partition())
}

func withDeadline(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, bounded := ctx.Deadline(); bounded {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, defaultTimeout)
}

// route returns a shard's leader according to the membership manager.
func (f *Forwarder) route(shard uint32) (r route) {
	r.node, r.address, r.term = f.cfg.Routes.Leader(shard)
	return r
}

// leader returns the newest known leader of a partition, and a channel that is closed at the next
// hint.
func (f *Forwarder) leader(p stock.Partition) (route, <-chan struct{}) {
	shard := f.cfg.Gateway.ShardOf(p)
	own := f.route(shard)
	f.mu.Lock()
	best := f.hints[shard]
	hinted := f.hinted
	f.mu.Unlock()
	leaderInSameTerm := own.term == best.term && own.node != ""
	if own.term > best.term || leaderInSameTerm {
		best = own
	}
	if best.node != f.cfg.NodeID && f.cfg.Gateway.Leads(p) {
		best = route{node: f.cfg.NodeID, term: own.term}
	}
	return best, hinted
}

// addHint records the leader that another node named in its response.
func (f *Forwarder) addHint(shard uint32, r route) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if old, known := f.hints[shard]; r.node != "" && (!known || r.term > old.term) {
		f.hints[shard] = r
		close(f.hinted)
		f.hinted = make(chan struct{})
	}
}

// now estimates the leaders' clocks. A node leads only if its clock agrees with a majority (R2);
// this node's need not.
func (f *Forwarder) now() stock.Time { return stock.TimeOf(f.cfg.Now()).Add(f.ahead.Load()) }

// deadline converts the remaining time to log time and adds the skew.
func (f *Forwarder) deadline(p stock.Partition, left time.Duration) stock.Time {
	now, local := f.cfg.Gateway.Clock(p)
	if !local {
		now = f.now()
	}
	return now.Add(left.Milliseconds() + 1 + f.cfg.MaxClockSkew.Milliseconds())
}

// correctClock adopts the clock of a leader that rejected a deadline from this node.
func (f *Forwarder) correctClock(clock stock.Time) {
	ahead := int64(clock - stock.TimeOf(f.cfg.Now()))
	if max(ahead, -ahead) <= f.cfg.MaxClockSkew.Milliseconds() {
		ahead = 0
	}
	if f.ahead.Swap(ahead) != ahead {
		f.metrics.ahead.Set(float64(ahead) / 1000)
		f.cfg.Logger.Warn("clock offset to the leaders changed; adjusting deadlines", "ahead_ms", ahead)
	}
}

// The names of the bounds in errors and metrics.
const (
	boundForwarded      = "max-forwarded"
	boundForwardedBytes = "max-forwarded-bytes"
	boundLeaderless     = "max-leaderless"
	boundLookups        = "availability-lookups" // has no flag; see maxLookups
	boundBusy           = "cart-waits"           // has no flag; see Config.maxBusy
)

type metrics struct {
	local, remote, follower, notSpread   prometheus.Counter
	resends, unknown, frames, failedFast prometheus.Counter
	forwarded, leaderless, busy, ahead   prometheus.Gauge

	frameRequests prometheus.Histogram
	overloaded    *prometheus.CounterVec
	served        [verdictTruncated + 1]prometheus.Counter // by verdict; 0 counts invalid frames
}

func newMetrics(reg prometheus.Registerer) *metrics {
	const prefix = "holdfast_forward_"
	f := promauto.With(reg)
	gauge := func(name, help string) prometheus.Gauge {
		return f.NewGauge(prometheus.GaugeOpts{Name: prefix + name, Help: help})
	}
	counters := func(name, help string, labels ...string) *prometheus.CounterVec {
		return f.NewCounterVec(prometheus.CounterOpts{Name: prefix + name, Help: help}, labels)
	}
	attempts := counters("attempts_total", "Attempts for forwarded or retried calls, by target.", "target")
	m := &metrics{
		local:      attempts.WithLabelValues("local"),
		remote:     attempts.WithLabelValues("remote"),
		follower:   attempts.WithLabelValues("follower"),
		notSpread:  counters("unspread_refusals_total", "Refusals beyond 1,024 SKUs whose orders go to any voter.").WithLabelValues(),
		resends:    counters("resends_total", "Commands resent while a copy may be in flight.").WithLabelValues(),
		unknown:    counters("unknown_outcomes_total", "Commands that ended with an unknown outcome.").WithLabelValues(),
		failedFast: counters("circuit_breaker_requests_total", "Requests that an open circuit breaker has ended.").WithLabelValues(),
		frames:     counters("frames_total", "Request frames sent to other nodes.").WithLabelValues(),
		overloaded: counters("overloaded_total", "Requests rejected as overloaded, by bound.", "bound"),
		forwarded:  gauge("forwarded_requests", "Requests waiting for another node (max-forwarded, per node)."),
		leaderless: gauge("leaderless_requests", "Requests waiting for a leader (max-leaderless)."),
		busy:       gauge("busy_requests", "Requests waiting for the decision of a cart (cart-waits)."),
		ahead:      gauge("clock_ahead_seconds", "Leader clock minus local clock at the last rejected deadline."),
		frameRequests: f.NewHistogram(prometheus.HistogramOpts{
			Name: prefix + "frame_requests", Help: "Requests per frame.", Buckets: prometheus.ExponentialBuckets(1, 2, 14),
		}),
	}
	for _, bound := range []string{boundForwarded, boundForwardedBytes, boundLeaderless, boundLookups, boundBusy} {
		m.overloaded.WithLabelValues(bound)
	}
	served := counters("served_total", "Requests received from other nodes, by result.", "result")
	for v, result := range []string{"rejected", "ok", "no_leader", "clock_skew", "truncated"} {
		m.served[v] = served.WithLabelValues(result)
	}
	return m
}

func (f *Forwarder) metricsOf(r ledger.Request) *metrics {
	if ledger.IsShadowRequest(r) {
		return f.discarded
	}
	return f.metrics
}

// overload counts a request that reached a bound and returns its outcome.
func (f *Forwarder) overload(r ledger.Request, bound string) stock.Outcome {
	if ledger.IsShadowRequest(r) {
		bound = ledger.BoundShadowPending
	}
	f.metricsOf(r).overloaded.WithLabelValues(bound).Inc()
	return stock.Outcome{Code: stock.Overloaded, Detail: &stock.Detail{Bound: bound}}
}
