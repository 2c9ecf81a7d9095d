package actors

import (
	"slices"
	"strconv"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// metrics holds resolved counters, so the hot path looks up no label and every series exists from
// the start.
type metrics struct {
	outcomes   [2][256]prometheus.Counter // by source (admission, apply) and code
	orders     [endOfEvents]prometheus.Counter
	checks     [endOfResults]prometheus.Counter
	follower   [endOfFollowerResults]prometheus.Counter
	overloaded map[string]prometheus.Counter // by bound
	// discarded counts shadow traffic, and is not registered.
	discarded *metrics

	parked, hot, broken, unconfirmed                     prometheus.Gauge
	detected, toHot, toCold, full, voided, applyWaits    prometheus.Counter
	clocks, faults, lost, hashMarks, disagreements       prometheus.Counter
	activated, untracked, readIndexes                    prometheus.Counter
	commit, entryCommands, entryBytes, checkSeconds, lag prometheus.Histogram
}

const metricPrefix = "holdfast_actors_"

// event is a state change of an order.
type event int

const (
	accepted event = iota
	confirmed
	cancelled
	expired
	returned
	refundDue
	evictedEarly
	entered // also counts as accepted
	won
	lost
	endOfEvents
)

var eventNames = [endOfEvents]string{
	"accepted", "confirmed", "cancelled", "expired", "returned", "refund_due", "evicted_early", "entered", "won", "lost",
}

// The names of the bounds in errors and metrics.
const (
	boundPending       = "max-pending"
	boundPendingPerSKU = "max-pending-per-sku"
	boundLog           = "wal-soft-bytes"
	boundMemory        = "memory-limit"
	otherBound         = "other"
)

var boundNames = []string{
	boundPending, boundPendingPerSKU, boundLog, boundMemory, otherBound,
	"max-parked", "max-remembered", "max-records-per-caller", "max_open_orders_per_sku",
	"max_pending_erasures", ledger.BoundDeletedPerName, stock.BoundParticipants,
}

func newMetrics(reg prometheus.Registerer) *metrics {
	f := promauto.With(reg)
	gauge := func(name, help string) prometheus.Gauge {
		return f.NewGauge(prometheus.GaugeOpts{Name: metricPrefix + name, Help: help})
	}
	counters := func(name, help string, labels ...string) *prometheus.CounterVec {
		return f.NewCounterVec(prometheus.CounterOpts{Name: metricPrefix + name, Help: help}, labels)
	}
	counter := func(name, help string) prometheus.Counter { return counters(name, help).WithLabelValues() }
	histogram := func(name, help string, buckets []float64) prometheus.Histogram {
		return f.NewHistogram(prometheus.HistogramOpts{Name: metricPrefix + name, Help: help, Buckets: buckets})
	}
	exponential := prometheus.ExponentialBuckets
	m := &metrics{
		parked:        gauge("parked_orders", "Orders waiting for in-flight claims or for due holds to expire."),
		hot:           gauge("hot_skus", "SKUs with their own actor."),
		broken:        gauge("broken_skus", "SKUs frozen because of a violated invariant."),
		unconfirmed:   gauge("unconfirmed_requests", "Replies waiting for a leadership check (max-pending)."),
		detected:      counter("hot_detected_total", "SKUs that this node marked as hot (hot-rps)."),
		toHot:         counter("moves_to_hot_total", "SKUs moved to their own actor."),
		toCold:        counter("moves_to_cold_total", "SKUs moved back to the shard actor."),
		full:          counter("full_proposals_total", "Proposals that reached the size limit."),
		voided:        counter("stale_term_entries_total", "Entries dropped because they were admitted in another term."),
		applyWaits:    counter("apply_waits_total", "Times Raft waited for a full apply backlog (apply-backlog)."),
		clocks:        counter("clock_disagreements_total", "Failed clock checks that kept a term from opening."),
		faults:        counter("replica_faults_total", "Replicas stopped by a panic, a bad state or a wrong clock."),
		lost:          counter("dead_letters_total", "Requests rejected because their actor had stopped."),
		hashMarks:     counter("hash_marks_total", "Hash marks applied."),
		disagreements: counter("hash_disagreements_total", "Hash marks that found diverged replicas."),
		readIndexes:   counter("read_indexes_total", "Read indexes that this node requested as a follower."),
		commit:        histogram("commit_seconds", "Time from proposal to commit.", exponential(100e-6, 2, 17)),
		entryCommands: histogram("proposal_commands", "Commands per proposal.", exponential(1, 2, 14)),
		entryBytes:    histogram("proposal_bytes", "Bytes per proposal.", exponential(128, 4, 7)),
		checkSeconds:  histogram("leader_check_seconds", "Duration of a leadership check.", exponential(50e-6, 2, 16)),
		lag: histogram("release_lag_seconds", "Time from the deadline of the oldest due hold to its release.",
			[]float64{.001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 60}),
		activated: f.NewCounter(prometheus.CounterOpts{
			Name: "holdfast_queue_activated_total", Help: "Estimated tickets activated by this node as leader.",
		}),
		untracked: f.NewCounter(prometheus.CounterOpts{
			Name: "holdfast_queue_untracked_refusals_total", Help: "Refusals beyond 65,536 retrying users of a SKU.",
		}),
		overloaded: make(map[string]prometheus.Counter),
	}
	outcomes := counters("outcomes_total", "Outcomes by stage (admission or apply) and code.", "stage", "code")
	for i, from := range []string{"admission", "apply"} {
		for c := stock.OK; c <= stock.MaxCode; c++ {
			m.outcomes[i][c] = outcomes.WithLabelValues(from, c.String())
		}
	}
	orders := counters("orders_total", "Order state changes applied by this node as leader.", "event")
	for e, name := range eventNames {
		m.orders[e] = orders.WithLabelValues(name)
	}
	rejected := counters("overloaded_total", "Requests rejected as overloaded, by bound.", "bound")
	for _, name := range boundNames {
		m.overloaded[name] = rejected.WithLabelValues(name)
	}
	checks := counters("leader_checks_total", "Leadership checks by result.", "result")
	for i, name := range resultNames {
		m.checks[i] = checks.WithLabelValues(name)
	}
	tried := counters("follower_requests_total", "Requests that this node tried to refuse as a follower, by result.", "result")
	for i, name := range followerResultNames {
		m.follower[i] = tried.WithLabelValues(name)
	}
	return m
}

// rejected counts a request that reached a bound before its actor, and returns its outcome.
func (m *metrics) rejected(req ledger.Request, bound string) stock.Outcome {
	if ledger.IsShadowRequest(req) {
		return overloaded(ledger.BoundShadowPending)
	}
	m.overloaded[bound].Inc()
	return overloaded(bound)
}

func (m *metrics) refused(out stock.Outcome) {
	m.outcomes[0][out.Code].Inc()
	m.overload(out)
}

func (m *metrics) answered(out stock.Outcome) {
	m.outcomes[1][out.Code].Inc()
	m.overload(out)
}

func (m *metrics) overload(out stock.Outcome) {
	if out.Code != stock.Overloaded {
		return
	}
	c := m.overloaded[otherBound]
	if out.Detail != nil && m.overloaded[out.Detail.Bound] != nil {
		c = m.overloaded[out.Detail.Bound]
	}
	c.Inc()
}

// count records the order state changes of an entry. Metrics count them on the leader only, so a
// replay does not count them again.
func (r *Replica) count(o ledger.Transitions, term, index uint64) {
	if o.Expired > 0 {
		r.expired(index)
	}
	if term == 0 {
		return
	}
	counts := [endOfEvents]int64{
		o.Accepted, o.Confirmed, o.Cancelled, o.Expired, o.Returned, o.RefundsDue, o.EvictedEarly, o.Entered, o.Won, o.Lost,
	}
	for e, n := range counts {
		if n > 0 {
			r.metrics.orders[e].Add(float64(n))
		}
	}
	if o.Activated > 0 {
		r.metrics.activated.Add(float64(o.Activated))
	}
	if o.Expired > 0 {
		r.metrics.lag.Observe(float64(max(0, r.clock.now()-o.FirstDue)) / 1000)
	}
}

// replicaCollector reads the gauges of the open replicas at scrape time.
type replicaCollector struct{ g *Gateway }

func shardDesc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc(metricPrefix+name, help, append([]string{"shard"}, labels...), nil)
}

var (
	descPending   = shardDesc("pending_requests", "Requests that hold an admission token (max-pending).")
	descQueued    = shardDesc("proposer_queue_commands", "Admitted commands waiting to be proposed.")
	descMailbox   = shardDesc("mailbox_messages", "Messages in the shard actor's mailbox, by queue.", "lane")
	descBacklog   = shardDesc("apply_backlog_entries", "Committed entries waiting to be applied (apply-backlog).")
	descApplied   = shardDesc("applied_index", "Last log index that all actors have applied.")
	descTerm      = shardDesc("open_term", "Raft term for which admission is open; 0 while closed.")
	descClock     = shardDesc("clock_ahead_seconds", "Log time minus wall clock, on the leader (max-clock-skew).")
	descHash      = shardDesc("hash_index", "Log index of the newest recorded state hash; 0 for none.")
	descShortfall = shardDesc("shortfall_skus", "SKUs whose last count did not cover their held and sold units.")
	descRecovery  = shardDesc("recovering_skus", "SKUs that a restore has frozen, until an operator reopens them.")
	descFrozen    = shardDesc("auto_frozen_skus", "SKUs that auto_freeze has frozen, until an operator freezes or unfreezes them.")
	descSealed    = shardDesc("sealed_draw_seconds", "Longest time since draw_at of a draw that waits for its public value.")
	descIdleStock = prometheus.NewDesc("holdfast_queue_idle_stock_seconds",
		"Longest time without a lasting order of a SKU with available units and waiting users.", []string{"shard"}, nil)
)

// Describe implements prometheus.Collector.
func (replicaCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{
		descPending, descQueued, descMailbox, descBacklog, descApplied, descTerm, descClock, descHash, descIdleStock,
		descShortfall, descSealed, descFrozen, descRecovery,
	} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (c replicaCollector) Collect(ch chan<- prometheus.Metric) {
	for shard, r := range c.g.Replicas() {
		if r.isClosed() {
			continue
		}
		gauge := func(d *prometheus.Desc, v float64, labels ...string) {
			labels = append([]string{strconv.Itoa(int(shard))}, labels...)
			ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
		}
		committed, requests := r.shardBox.depth()
		hashIndex, _ := r.MarkedHash()
		var aheadMS stock.Time
		if r.Term() != 0 {
			aheadMS = r.clock.now() - stock.TimeOf(r.clock.wall())
		}
		gauge(descPending, float64(r.tokens.Load()+r.completions.Load()))
		gauge(descQueued, float64(r.proposer.waiting.Load()))
		gauge(descMailbox, float64(committed), "committed")
		gauge(descMailbox, float64(requests), "requests")
		gauge(descBacklog, float64(r.Backlog()))
		gauge(descApplied, float64(r.Applied()))
		gauge(descTerm, float64(r.Term()))
		gauge(descClock, float64(aheadMS)/1000)
		gauge(descHash, float64(hashIndex))
		gauge(descShortfall, float64(len(slices.DeleteFunc(r.directory.shortfalls(), stock.IsShadow))))
		gauge(descFrozen, float64(len(r.directory.namesIn(&r.directory.autoFrozen))))
		gauge(descRecovery, float64(len(r.directory.namesIn(&r.directory.recovering))))
		gauge(descSealed, r.directory.longestSealed(r.clock.now()).Seconds())
		gauge(descIdleStock, r.idleStockSeconds())
	}
}
