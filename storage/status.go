package storage

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"holdfast/stock"
)

// Status is the flush state of one shard.
type Status struct {
	Shard uint32
	Sink  string
	Index uint64 // the sink's cursor, as last seen by this node
	// Complete is true if the sink has been compared with the log, Missing is empty and Remote is
	// false.
	Complete bool
	Missing  Span // evicted rows that last changed in this span must come from a peer; see Seed
	Gap      Gap  // the last gap found since the start
	Remote   bool // the sink is shared and another node writes this shard
	// Postponed is true while the flush yields to a sale that saturates the processors.
	Postponed bool

	LagOrders int64 // approximate unflushed orders; unless postponed, counted up to BacklogOrders
	LagMS     int64 // age of the oldest unflushed change
	Failing   bool  // the last attempt failed
	Err       error // error of the last attempt, joined with ErrBacklog if the lag is too high

	connected bool
	compared  bool      // some session was compared with the log since Remote was last true
	failures  int       // consecutive
	oldest    time.Time // backlog.oldest
}

func (f *shardFlusher) currentStatus() Status {
	f.mu.Lock()
	s := f.status
	f.mu.Unlock()
	s.Complete = s.compared && !s.Missing.Any()
	s.Failing = s.Err != nil
	if !s.oldest.IsZero() {
		s.LagMS = max(0, f.cfg.Now().Sub(s.oldest).Milliseconds())
	}
	s.Postponed = f.dueTo.Load() != everything && !s.Remote && !s.Failing && !isClosed(f.draining)
	backlog := s.LagOrders
	if parts, ok := f.postponedLag(); ok {
		backlog = s.setLag(parts, f.cfg.MaxDelay)
	}
	if backlog >= f.cfg.BacklogOrders || s.LagMS >= f.cfg.backlogAge.Milliseconds() {
		s.Err = errors.Join(fmt.Errorf("%w: %d orders, %d ms", ErrBacklog, s.LagOrders, s.LagMS), s.Err)
	}
	return s
}

// setLag takes the lag from postponed parts, and returns how many of their changes are a backlog:
// those older than maxDelay, or all if the sink fails.
func (s *Status) setLag(parts []part, maxDelay time.Duration) (backlog int64) {
	s.LagOrders = changesIn(parts)
	for _, p := range parts {
		age := time.Since(p.since)
		if p.changes > 0 {
			s.LagMS = max(s.LagMS, age.Milliseconds())
		}
		if age > maxDelay || s.Failing {
			backlog += p.changes
		}
	}
	return backlog
}

// publish copies the loop's state to the status and applies change. Only the loop may call it.
func (f *shardFlusher) publish(change func(*Status)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.status.Index = f.index
	f.status.connected = f.session != nil
	f.status.LagOrders = f.backlog.orders
	f.status.oldest = f.backlog.oldest
	change(&f.status)
}

// report records the result of a round in the log, the metrics and the status.
func (f *shardFlusher) report(ctx context.Context, p progress, err error) {
	if err == nil {
		f.events.succeeded(f.ID, f.index)
	} else if ctx.Err() == nil {
		f.events.failed(f.ID, f.index, err)
	}
	measurementDue := p == fullBatch && f.cfg.Now().Sub(f.measuredAt) >= time.Second
	if err != nil || measurementDue {
		f.measureBacklog(ctx)
	}
	f.publish(func(s *Status) {
		s.Err = err
		s.Remote = p == notLeader
		comparedBefore := s.compared && !s.Remote
		comparedNow := err == nil && f.compared
		s.compared = comparedBefore || comparedNow
		if err == nil {
			s.failures = 0
			return
		}
		s.failures++
		f.metrics.failures.WithLabelValues(reason(err)).Inc()
	})
}

// measureBacklog reads ahead in the source to count the unflushed orders.
func (f *shardFlusher) measureBacklog(ctx context.Context) {
	f.measuredAt = f.cfg.Now()
	if _, known := f.postponedLag(); known {
		return
	}
	for ctx.Err() == nil && f.backlog.orders < f.cfg.BacklogOrders {
		changes, err := f.Source.Changes(ctx, f.backlog.seen, min(chunkRows, f.cfg.batchRows))
		if err != nil || changes.UpTo <= f.backlog.seen {
			return
		}
		// While the cursor is unknown, old rows may already be flushed, so their age means nothing.
		f.backlog.add(&changes, f.measuredAt, f.indexKnown)
	}
}

// backlog counts unflushed orders without keeping them. An order that changes twice counts twice.
type backlog struct {
	orders     int64         // == sum(parts[i].orders)
	parts      []backlogPart // ascending by upTo
	seen       uint64        // log index up to which orders are counted
	oldest     time.Time     // time of the oldest unflushed change, or zero
	mergeBelow int64         // smaller neighbours are merged, which bounds len(parts)
}

type backlogPart struct {
	upTo   uint64
	orders int64
}

func (b *backlog) reset(index uint64) { *b = backlog{seen: index, mergeBelow: b.mergeBelow} }

// add counts changes unless they are already counted.
func (b *backlog) add(ch *stock.Changes, now time.Time, useOrderTimes bool) {
	if b.oldest.IsZero() && ch.Rows() > 0 {
		b.oldest = now
		for i := range ch.Orders {
			if t := ch.Orders[i].UpdatedAt; useOrderTimes && t != 0 && t.Std().Before(b.oldest) {
				b.oldest = t.Std()
			}
		}
	}
	if ch.UpTo <= b.seen {
		return
	}
	n := int64(len(ch.Orders))
	b.seen = ch.UpTo
	b.orders += n
	if last := len(b.parts) - 1; last >= 0 && b.parts[last].orders+n <= b.mergeBelow {
		b.parts[last] = backlogPart{ch.UpTo, b.parts[last].orders + n}
		return
	}
	b.parts = append(b.parts, backlogPart{ch.UpTo, n})
}

func (b *backlog) flushed(index uint64) {
	for len(b.parts) > 0 && b.parts[0].upTo <= index {
		b.orders -= b.parts[0].orders
		b.parts = b.parts[1:]
	}
	b.seen = max(b.seen, index)
	b.oldest = time.Time{}
}

const metricPrefix = "holdfast_storage_"

// metrics reads its gauges from Status at scrape time, so they keep moving while a write hangs.
type metrics struct {
	status                         func() []Status
	orders, skus, connects, seeded prometheus.Counter
	failures                       *prometheus.CounterVec
	seconds, rows                  prometheus.Histogram
}

func newMetrics(status func() []Status) *metrics {
	counter := func(name, help string) prometheus.Counter {
		return prometheus.NewCounter(prometheus.CounterOpts{Name: metricPrefix + name, Help: help})
	}
	histogram := func(name, help string, buckets []float64) prometheus.Histogram {
		return prometheus.NewHistogram(prometheus.HistogramOpts{Name: metricPrefix + name, Help: help, Buckets: buckets})
	}
	m := &metrics{
		status:   status,
		orders:   counter("orders_total", "Order rows flushed."),
		skus:     counter("skus_total", "SKU rows flushed."),
		connects: counter("connects_total", "Sessions opened."),
		seeded:   counter("seeded_rows_total", "Rows copied from peers to fill a gap."),
		seconds:  histogram("write_seconds", "Duration of a transaction.", prometheus.ExponentialBuckets(0.0005, 2, 16)),
		rows:     histogram("batch_rows", "Rows per transaction.", prometheus.ExponentialBuckets(1, 4, 8)),
		failures: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: metricPrefix + "failures_total", Help: "Failed flush attempts, by reason.",
		}, []string{"reason"}),
	}
	// Export zeros, so that an alert detects the first increase.
	m.failures.WithLabelValues("other")
	for _, r := range reasons {
		m.failures.WithLabelValues(r.label)
	}
	return m
}

func (m *metrics) observeWrite(ch *stock.Changes, took time.Duration) {
	m.orders.Add(float64(len(ch.Orders)))
	m.skus.Add(float64(len(ch.SKUs)))
	m.rows.Observe(float64(ch.Rows()))
	m.seconds.Observe(took.Seconds())
}

var reasons = []struct {
	err   error
	label string
}{
	{ErrStaleTerm, "stale_term"}, {ErrTermOver, "leadership_lost"}, {ErrCursorMoved, "cursor_moved"},
	{ErrSinkGone, "sink_missing"}, {ErrForeignFile, "foreign_file"}, {ErrNewerSchema, "newer_schema"},
	{ErrOldSchema, "old_schema"}, {ErrOpenReader, "open_reader"},
	{ErrOtherCluster, "other_cluster"}, {context.Canceled, "stopped"},
}

func reason(err error) string {
	for _, r := range reasons {
		if errors.Is(err, r.err) {
			return r.label
		}
	}
	return "other"
}

// Describe implements prometheus.Collector.
func (m *metrics) Describe(to chan<- *prometheus.Desc) {
	sample := *m
	sample.status = func() []Status { return []Status{{}} }
	prometheus.DescribeByCollect(&sample, to)
}

// Collect implements prometheus.Collector.
func (m *metrics) Collect(to chan<- prometheus.Metric) {
	for _, c := range []prometheus.Collector{m.orders, m.skus, m.connects, m.seeded, m.failures, m.seconds, m.rows} {
		c.Collect(to)
	}
	for _, s := range m.status() {
		gauge := func(name string, value float64, help string) {
			desc := prometheus.NewDesc(metricPrefix+name, help, []string{"shard", "sink"}, nil)
			to <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value, strconv.Itoa(int(s.Shard)), s.Sink)
		}
		state := func(name string, on bool, help string) { gauge(name, float64(boolToInt(on)), help) }
		var missing uint64
		if s.Gap.Missing() {
			missing = s.Gap.Mark
		}
		gauge("flushed_index", float64(s.Index), "Log index up to which changes are flushed.")
		gauge("lag_orders", float64(s.LagOrders), "Unflushed orders; unless postponed, counted up to flush-backlog.")
		gauge("lag_seconds", float64(s.LagMS)/1000, "Age of the oldest unflushed change.")
		gauge("consecutive_failures", float64(s.failures), "Consecutive failed flush attempts.")
		gauge("missing_up_to_index", float64(missing), "Log index up to which evicted orders were found missing, or 0.")
		state("failing", s.Err != nil, "1 if the last flush attempt failed or the backlog is full.")
		state("backlog_full", errors.Is(s.Err, ErrBacklog), "1 if the lag exceeds flush-backlog or one minute.")
		state("postponed", s.Postponed, "1 while the flush yields to a sale that saturates the processors.")
		state("connected", s.connected, "1 if the shard is connected to the sink.")
		state("complete", s.Complete, "1 if this node flushes the shard and its sink needs no seeding.")
	}
}
