package wal

import (
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

type metrics struct {
	fsync, write, batchBytes, batchGroups           prometheus.Histogram
	files, disk, used, live, dead, reclaimable      prometheus.Gauge
	prepared, recoverySeconds, recoveryBytes        prometheus.Gauge
	appended, rewritten, created, recycled, removed prometheus.Counter
}

func newMetrics(reg prometheus.Registerer) *metrics {
	const prefix = "holdfast_wal_"
	factory := promauto.With(reg)
	seconds := prometheus.ExponentialBuckets(50e-6, 2, 17)
	histogram := func(name, help string, buckets []float64) prometheus.Histogram {
		return factory.NewHistogram(prometheus.HistogramOpts{Name: prefix + name, Help: help, Buckets: buckets})
	}
	gauge := func(name, help string) prometheus.Gauge {
		return factory.NewGauge(prometheus.GaugeOpts{Name: prefix + name, Help: help})
	}
	counter := func(name, help string) prometheus.Counter {
		return factory.NewCounter(prometheus.CounterOpts{Name: prefix + name, Help: help})
	}
	return &metrics{
		fsync:           histogram("fsync_seconds", "Duration of an fsync.", seconds),
		write:           histogram("write_seconds", "Duration of a write.", seconds),
		batchBytes:      histogram("batch_bytes", "Size of a batch.", prometheus.ExponentialBuckets(256, 4, 9)),
		batchGroups:     histogram("batch_groups", "Raft groups per batch.", prometheus.LinearBuckets(1, 1, 8)),
		files:           gauge("segments", "Number of segment files."),
		disk:            gauge("disk_bytes", "Size of all segment files."),
		used:            gauge("used_bytes", "Size of the segments in use, to which the soft and hard bounds apply."),
		live:            gauge("live_bytes", "Size of the entries that are not deleted."),
		dead:            gauge("dead_bytes", "Bytes in sealed segments that hold no live entry."),
		reclaimable:     gauge("reclaimable_bytes", "Dead bytes that compaction could free."),
		prepared:        gauge("prepared_segments", "Segments ready for use."),
		recoverySeconds: gauge("recovery_seconds", "Time spent reading the log at the last start."),
		recoveryBytes:   gauge("recovery_bytes", "Bytes read at the last start."),
		appended:        counter("appended_bytes_total", "Bytes written in batches, including relocated entries."),
		rewritten:       counter("rewritten_bytes_total", "Bytes of entries relocated by compaction."),
		created:         counter("segments_prepared_total", "Segment files created."),
		recycled:        counter("segments_recycled_total", "Segment files reused."),
		removed:         counter("segments_removed_total", "Segment files deleted."),
	}
}

func (m *metrics) observeBatch(b *batch, relocated int, s Space) {
	m.batchBytes.Observe(float64(len(b.buf)))
	m.batchGroups.Observe(float64(b.groups))
	m.appended.Add(float64(len(b.buf)))
	m.rewritten.Add(float64(relocated))
	m.used.Set(float64(s.UsedBytes))
	m.live.Set(float64(s.LiveBytes))
	m.dead.Set(float64(s.DeadBytes))
	m.reclaimable.Set(float64(s.Reclaimable))
	m.prepared.Set(float64(s.Prepared))
}

// watchSteps is the minimum number of timer ticks per limit. A late tick counts like a punctual
// tick, so a suspended process does not mistake its own pause for a disk stall.
const watchSteps = 8

// watchdog detects hanging disk operations. A leader with a hanging disk still sends heartbeats and
// is never replaced, so a stall must end the process.
type watchdog struct {
	warn, exit     time.Duration
	onWarn, onExit func(op string)
	// blocking reports whether background operations delay other work. Until they do, they may
	// exceed the exit limit.
	blocking func() bool
	active   sync.WaitGroup // operations and callbacks

	mu     sync.Mutex // also guards the fields of every watch
	free   []*watch   // reused, so that appends do not allocate
	closed bool
}

// watch times one operation.
type watch struct {
	timer                     *time.Timer
	op                        string
	elapsed                   time.Duration // at the next tick
	background, warned, ended bool
}

func (d *watchdog) do(op string, f func() error) error {
	defer d.end(d.begin(op, false))
	return f()
}

func (d *watchdog) doInBackground(op string, f func() error) error {
	defer d.end(d.begin(op, true))
	return f()
}

// begin returns nil after close.
func (d *watchdog) begin(op string, background bool) *watch {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
		return nil
	}
	if len(d.free) == 0 {
		fresh := new(watch)
		fresh.timer = time.AfterFunc(time.Hour, func() { d.tick(fresh) })
		d.free = append(d.free, fresh)
	}
	w := d.free[len(d.free)-1]
	d.free = d.free[:len(d.free)-1]
	*w = watch{timer: w.timer, op: op, background: background}
	d.active.Add(1)
	d.armLocked(w)
	return w
}

func (d *watchdog) armLocked(w *watch) {
	limit := d.exit
	if !w.warned {
		limit = min(d.warn, d.exit)
	}
	step := min((limit+watchSteps-1)/watchSteps, limit-w.elapsed)
	w.elapsed += step
	w.timer.Reset(step)
}

func (d *watchdog) tick(w *watch) {
	blocking := d.blocking()
	d.mu.Lock()
	defer d.mu.Unlock()
	if w.ended {
		return
	}
	op := w.op
	if !w.warned && w.elapsed >= min(d.warn, d.exit) {
		w.warned = true
		d.active.Go(func() { d.onWarn(op) })
	}
	if w.elapsed >= d.exit {
		if blocking || !w.background {
			d.active.Go(func() { d.onExit(op) })
			return
		}
		w.elapsed = 0
	}
	d.armLocked(w)
}

func (d *watchdog) end(w *watch) {
	if w == nil {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	w.ended = true
	if w.timer.Stop() { // otherwise a tick may still run, and w must not be reused
		d.free = append(d.free, w)
	}
	d.active.Done()
}

// close waits for running operations and callbacks.
func (d *watchdog) close() {
	d.mu.Lock()
	d.closed = true
	d.mu.Unlock()
	d.active.Wait()
}
