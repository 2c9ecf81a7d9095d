// Package monitor collects what GET /v1/watch shows, reads the audit logs of all nodes, and gathers
// the evidence for GET /v1/explain.
//
// The API adds each request to atomic counters. Once a second, [Monitor.sample] moves the counters
// into a history of 15 minutes and records the units of up to 64 SKUs. [Monitor.Watch] adds the
// histories of the other nodes, which it pulls at most once a second. Start reading at Watch.
//
// Invariants:
//
//   - Nothing here is replicated or influences an outcome, and all memory is bounded.
//   - Counting an order takes no lock, unless it adds a SKU to the table or records a refusal.
//   - Nodes exchange no messages unless a client polls.
//   - Seconds that were pulled from a node survive its death. A failing node delays no response.
package monitor

import (
	"context"
	"math"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"holdfast/actors"
	"holdfast/api/monitor/audit"
	"holdfast/cluster/membership"
	"holdfast/cluster/peer"
	"holdfast/stock"
	"holdfast/storage/feed"
)

// Config configures a Monitor. All fields except Feed are required.
type Config struct {
	NodeID   string
	Gateway  *actors.Gateway
	Members  *membership.Manager
	Port     *peer.Port
	Audit    *audit.Log
	Registry *Registry
	// Feed is nil if the change feed is disabled.
	Feed *feed.Store
	// Fault returns an error if the events of a local replica must not be used.
	Fault func(shard uint32) error
	// RefusalEntries is the size of the table of refusals.
	RefusalEntries int
	// CPUTime returns the processor time that the process has used.
	CPUTime func() time.Duration
	// SlowRequest is shown as the limit of the commit latency.
	SlowRequest time.Duration
	// MaxStandbyLag is the lag of a standby replica above which an alert fires.
	MaxStandbyLag time.Duration
}

// Monitor is safe for concurrent use.
type Monitor struct {
	cfg     Config
	started time.Time
	ctx     context.Context
	cancel  context.CancelFunc
	wg      sync.WaitGroup

	// The counters of the current second.
	requests atomic.Int64
	outcomes outcomeCounters
	latency  [len(latencyBoundsMS)]atomic.Int64

	skus    skuTable
	metrics metricHistory

	refusals *refusalTable
	scanning chan struct{} // held during a scan of the feed

	mu        sync.Mutex // guards the fields below and the sampled fields of each trackedSKU
	sampledAt time.Time
	seconds   series[second]
	cpuTime   time.Duration // at sampledAt
	cpu       float64
	peers     map[string]*peerState
	cluster   clusterEvents
	verified  map[uint32]verification // by shard
	// wanted has the busy SKUs whose units no node has reported. The next pull requests them.
	wanted []string
}

// latencyBoundsMS are the upper bounds of the latency buckets. The last is the longest timeout.
var latencyBoundsMS = [...]float64{0.1, 0.25, 0.5, 1, 2.5, 5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10000, 60000}

// second is the traffic of one node in one second. It is immutable.
type second struct {
	Orders   int64            `json:",omitempty"`
	Requests int64            `json:",omitempty"`
	Refusals map[string]int64 `json:",omitempty"`
	// Latency has a count for each of latencyBoundsMS, or is nil.
	Latency *[len(latencyBoundsMS)]int64 `json:",omitempty"`
}

// outcomeCounters counts orders by code.
type outcomeCounters [stock.MaxCode + 1]atomic.Int64

// take resets the counters. An unknown outcome is neither an order nor a refusal.
func (c *outcomeCounters) take() (orders int64, refusals map[string]int64) {
	for code := stock.OK; code < stock.Code(len(c)); code++ {
		switch n := c[code].Swap(0); {
		case n == 0 || code == stock.OutcomeUnknown || code == stock.Internal:
		case code == stock.OK:
			orders = n
		default:
			refusals = addCounts(refusals, map[string]int64{code.String(): n})
		}
	}
	return orders, refusals
}

// addCounts adds more to sum, which it allocates if necessary.
func addCounts(sum, more map[string]int64) map[string]int64 {
	for code, n := range more {
		if sum == nil {
			sum = make(map[string]int64)
		}
		sum[code] += n
	}
	return sum
}

// New starts sampling and serves the requests of other nodes. The caller must call Close.
func New(cfg Config) *Monitor {
	now := time.Now()
	m := &Monitor{
		cfg: cfg, started: now, sampledAt: now, cpuTime: cfg.CPUTime(),
		seconds: series[second]{From: now.Unix()}, peers: make(map[string]*peerState),
		verified: make(map[uint32]verification),
		refusals: newRefusalTable(cfg.RefusalEntries, stock.TimeOf(now)), scanning: make(chan struct{}, 1),
	}
	m.ctx, m.cancel = context.WithCancel(context.Background())
	m.metrics.start(cfg.Registry, now)
	cfg.Registry.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{
		Name: "holdfast_api_watch_evictions_total", Help: "SKUs that lost their place among the 64 of the live view.",
	}, func() float64 { return float64(m.skus.evicted.Load()) }))
	cfg.Registry.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{
		Name: "holdfast_api_refusal_evictions_total", Help: "Entries evicted from the table of refusals (refusal-entries).",
	}, func() float64 {
		_, evicted := m.refusals.completeness()
		return float64(evicted)
	}))
	cfg.Registry.MustRegister(siteMetrics{m})
	cfg.Port.Handle(reportMethod.Kind, reportMethod.Handler(m.serveReport))
	cfg.Port.Handle(detailMethod.Kind, detailMethod.Handler(m.localDetail))
	cfg.Port.Handle(auditMethod.Kind, auditMethod.Handler(m.readAudit))
	cfg.Port.Handle(evidenceMethod.Kind, evidenceMethod.Handler(m.localEvidence))
	m.wg.Go(m.run)
	return m
}

// Close stops sampling and waits for the requests to other nodes.
func (m *Monitor) Close() {
	m.mu.Lock() // pullAll starts no goroutine after this
	m.cancel()
	m.mu.Unlock()
	m.wg.Wait()
}

// CountRequests counts completed requests of the public listener.
func (m *Monitor) CountRequests(n int) { m.requests.Add(int64(n)) }

// ObserveLatency records the duration of a request.
func (m *Monitor) ObserveLatency(d time.Duration) {
	i, _ := slices.BinarySearch(latencyBoundsMS[:len(latencyBoundsMS)-1], float64(d)/float64(time.Millisecond))
	m.latency[i].Add(1)
}

// CountOrders counts n orders from clients of this node that have the same outcome.
func (m *Monitor) CountOrders(sku string, code stock.Code, n int) {
	code = knownCode(code)
	m.outcomes[code].Add(int64(n))
	m.countForSKU(sku, code, n)
}

// CountCart counts an order with several SKUs in the node's total. CountPart counts it for a SKU.
func (m *Monitor) CountCart(code stock.Code) { m.outcomes[knownCode(code)].Add(1) }

// CountPart counts the outcome of a cart for one of its SKUs.
func (m *Monitor) CountPart(sku string, code stock.Code) { m.countForSKU(sku, knownCode(code), 1) }

func knownCode(code stock.Code) stock.Code {
	if code > stock.MaxCode {
		return stock.Internal
	}
	return code
}

func (m *Monitor) countForSKU(sku string, code stock.Code, n int) {
	if code == stock.SKUNotFound {
		return
	}
	if s := m.skus.track(sku, roomForRequested); s != nil {
		s.outcomes[code].Add(int64(n))
	}
}

// run samples at the start of each second.
func (m *Monitor) run() {
	for {
		select {
		case <-time.After(time.Second - time.Duration(time.Now().Nanosecond())):
		case <-m.ctx.Done():
			return
		}
		m.sample()
		m.metrics.read(readingInterval)
	}
}

// sample completes the previous second, unless that is done. Readers call it too, so they do not
// depend on the timer.
func (m *Monitor) sample() {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	if now.Unix() == m.sampledAt.Unix() {
		return
	}
	s := second{Requests: m.requests.Swap(0)}
	s.Orders, s.Refusals = m.outcomes.take()
	var latency [len(latencyBoundsMS)]int64
	for i := range latency {
		latency[i] = m.latency[i].Swap(0)
	}
	if slices.Max(latency[:]) > 0 {
		s.Latency = new(latency)
	}
	m.seconds.put(now.Unix()-1, s, second{})

	// A very short interval, such as the first, would give an arbitrary share.
	used := m.cfg.CPUTime()
	if elapsed := now.Sub(m.sampledAt); elapsed > 100*time.Millisecond {
		share := float64(used-m.cpuTime) / float64(elapsed) / float64(runtime.GOMAXPROCS(0))
		m.cpu = math.Round(min(share, 1)*100) / 100
	}
	m.cpuTime = used
	m.sampledAt = now
	m.skus.sample(m.cfg.Gateway, now)
}

// historySeconds is the length of every history. It covers the rush of a sale; longer trends belong
// in Prometheus.
const historySeconds = 15 * 60

// series holds one value for each second from From on, at most historySeconds.
type series[T any] struct {
	From   int64
	Values []T
}

func (s *series[T]) end() int64 { return s.From + int64(len(s.Values)) }

// at returns the value of a second, or the zero value.
func (s *series[T]) at(second int64) (v T) {
	if second >= s.From && second < s.end() {
		v = s.Values[second-s.From]
	}
	return v
}

// put makes v the newest value. Skipped seconds get the value gap. If the clock was set back, put
// drops the later values.
func (s *series[T]) put(second int64, v, gap T) {
	if len(s.Values) == 0 || second < s.From || second-s.end() >= historySeconds {
		s.From = second
		s.Values = nil
	}
	for s.end() < second {
		s.Values = append(s.Values, gap)
	}
	s.Values = append(s.Values[:second-s.From], v)
	if extra := len(s.Values) - historySeconds; extra > 0 {
		s.From += int64(extra)
		s.Values = s.Values[extra:]
	}
}

// since returns a copy of the values from a second on.
func (s *series[T]) since(second int64) series[T] {
	from := min(max(second, s.From), s.end())
	return series[T]{from, slices.Clone(s.Values[from-s.From:])}
}

// extend puts the values of newer.
func (s *series[T]) extend(newer series[T]) {
	for i, v := range newer.Values {
		s.put(newer.From+int64(i), v, *new(T))
	}
}

// prepend adds the values that older has before the first second of s.
func (s *series[T]) prepend(older series[T]) {
	if len(older.Values) > 0 && (len(s.Values) == 0 || older.From < s.From) {
		older.extend(*s)
		*s = older
	}
}

// appendNewest appends more and keeps the last limit elements.
func appendNewest[T any](list []T, limit int, more ...T) []T {
	list = append(list, more...)
	return list[max(0, len(list)-limit):]
}
