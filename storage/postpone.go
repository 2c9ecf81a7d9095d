// This file decides when the flush yields to the sale (ADR 89). A timeline divides each shard's
// backlog into parts with a size and an age, without reading a row. A part is late by
//
//	its age + costFactor * seconds per row * rows up to and including it + margin - MaxDelay
//
// If some part is late, the oldest parts are due, as many as make up for that time.

package storage

import (
	"math"
	"runtime"
	"slices"
	"sync"
	"time"
)

// MaxDelayLimit is the highest Config.MaxDelay. A longer lag is a backlog, and raises alerts.
const MaxDelayLimit = time.Minute

const (
	// planInterval is the time between two decisions.
	planInterval = 250 * time.Millisecond
	// probeInterval is the longest time without a write. A batch now and then keeps the measured
	// speed current, and reveals a database that rejects writes.
	probeInterval = 4 * time.Second
	// minMargin is the least time that a plan keeps in reserve. It covers the time until the next
	// plan, and a slow transaction. A delay that is no longer leaves nothing to postpone.
	minMargin = time.Second
	// costFactor allows for a database that becomes slower than it was measured. For example, the
	// nodes of one machine resume their flushes together, and then compete for the processors.
	costFactor = 1.5
	// everything is the value of shardFlusher.dueTo while the shard is not postponed.
	everything = math.MaxUint64
)

// postponer tells each shard up to which log index it must write. While the sale saturates the
// processors, that is only as far as the deadlines of the unflushed changes require.
type postponer struct {
	cfg   *Config
	speed speedMeter

	// Owned by the goroutine that calls plan.
	peak      peakDetector
	plannedAt time.Time
	busy      time.Duration // speed.busy at plannedAt
	wroteAt   time.Time     // of the last plan that made rows due
	peakSince time.Time
}

func newPostponer(cfg *Config) *postponer {
	weight := float64(cfg.batchRows) / 4
	return &postponer{
		cfg: cfg, plannedAt: time.Now(), peak: peakDetector{heavy: cfg.PeakChanges},
		speed: speedMeter{seconds: weight * priorSecondsPerRow, rows: weight},
	}
}

// runPostponer plans until the flusher drains. The shards then ignore the plan.
func (f *Flusher) runPostponer() {
	ticker := time.NewTicker(planInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
		case <-f.draining:
			return
		case <-f.ctx.Done():
			return
		}
		f.mu.Lock()
		shards := slices.Clone(f.shards)
		f.mu.Unlock()
		f.postponer.plan(shards)
	}
}

// plan samples the load and the shards, and sets each shard's dueTo.
func (p *postponer) plan(shards []*shardFlusher) {
	now := time.Now()
	busy := p.speed.busyTime()
	elapsed := max(now.Sub(p.plannedAt), time.Millisecond).Seconds()
	var changes int64
	for _, s := range shards {
		changes += s.sample(now)
	}
	wasPeak := p.peak.active
	p.peak.observe(now, load{
		changes: float64(changes) / elapsed, cpu: p.cfg.CPULoad(),
		flush: (busy - p.busy).Seconds() / elapsed / float64(runtime.GOMAXPROCS(0)),
	})
	p.plannedAt = now
	p.busy = busy
	if p.peak.active && p.cfg.Urgent() {
		p.peak.suspend(now, math.Inf(1))
	}
	if p.peak.active && !wasPeak {
		p.speed.age(float64(p.cfg.batchRows) / 4)
		p.wroteAt = now
		p.peakSince = now
	}
	var dueTo map[*shardFlusher]uint64
	if p.peak.active {
		dueTo = p.schedule(now, shards)
	}
	for _, s := range shards {
		index, postponed := dueTo[s]
		if postponed {
			s.postponedAt.Store(&now)
		} else {
			index = everything
		}
		s.setDue(index)
	}
}

// schedule returns the index up to which each shard must write now. It returns nil if a shard fails
// or has a backlog of unknown size, because no deadline can be planned then.
func (p *postponer) schedule(now time.Time, shards []*shardFlusher) map[*shardFlusher]uint64 {
	dueTo := make(map[*shardFlusher]uint64)
	var parts []part
	var fullest *shardFlusher
	var most int64
	for _, s := range shards {
		st, pending, known := s.pending()
		if st.Remote || s.removed.Load() {
			continue
		}
		if !known || !st.connected || !st.compared || st.Err != nil {
			return nil
		}
		dueTo[s] = st.Index
		parts = append(parts, pending...)
		if n := changesIn(pending); n > most {
			fullest = s
			most = n
		}
	}
	allowed := p.cfg.MaxDelay - margin(p.cfg.MaxDelay, now.Sub(p.peakSince))
	due := dueParts(parts, now, allowed, costFactor*p.speed.secondsPerRow())
	for _, part := range due {
		dueTo[part.shard] = part.upTo
	}
	switch {
	case changesIn(due) > 0:
		p.wroteAt = now
	case fullest != nil && now.Sub(p.wroteAt) >= probeInterval:
		p.wroteAt = now
		dueTo[fullest]++ // one batch
	}
	return dueTo
}

// margin returns the part of the delay that a plan keeps in reserve. It grows with the length of
// the peak. Only a burst gains from the whole delay, because a long sale writes as many rows as it
// produces at any lag. So a long sale uses half of the delay to absorb a stall of the database.
func margin(maxDelay, peak time.Duration) time.Duration {
	return max(minMargin, maxDelay/10, min(peak/4, maxDelay/2))
}

// dueParts returns the oldest parts that must be written now, so that the others can still meet
// their deadlines. A part waits for all older parts, because the shards share the database. So the
// newest part may be the most urgent, if the changes arrived faster than they can be written.
func dueParts(parts []part, now time.Time, allowed time.Duration, secondsPerRow float64) []part {
	slices.SortStableFunc(parts, func(a, b part) int { return a.since.Compare(b.since) })
	var work, late float64
	for _, p := range parts {
		work += float64(p.changes) * secondsPerRow
		late = max(late, (now.Sub(p.since)-allowed).Seconds()+work)
	}
	n := 0
	for ; n < len(parts) && late > 0; n++ {
		late -= float64(parts[n].changes) * secondsPerRow
	}
	return parts[:n]
}

// setDue wakes the loop if it may be waiting for rows that are now due.
func (f *shardFlusher) setDue(index uint64) {
	if previous := f.dueTo.Swap(index); index > previous {
		select {
		case f.wake <- struct{}{}:
		default:
		}
	}
}

// waits reports whether the loop has written all that is due. Only the loop may call it.
func (f *shardFlusher) waits() bool { return f.index >= f.dueTo.Load() && !isClosed(f.draining) }

// load is what a node did during one planInterval.
type load struct {
	changes float64 // changed rows per second
	cpu     float64 // Config.CPULoad
	flush   float64 // the share of the processors that this node's flush used, at most
}

// saturated reports whether the sale needs the processors. A sale that is limited by them still
// leaves a fifth idle, because its requests wait for each other. The flush does not count, unless
// nothing is idle: it may then have displaced the sale, which only a pause can show.
func (l load) saturated() bool { return l.cpu-l.flush >= 0.7 || l.cpu >= 0.9 }

const (
	// A peak begins after this many intervals in a row with heavy traffic and saturated processors.
	// It ends after this many with less than half of that traffic, or with idle processors.
	intervalsToBegin = 2
	intervalsOfQuiet = 4
	intervalsOfRoom  = 8
	// suspension gives the flush time to catch up, which saturates the processors by itself.
	suspension = 30 * time.Second
	// regrowth is the rise in traffic that shows a new peak during a suspension.
	regrowth = 1.25
)

// peakDetector decides whether a sale is at its peak. That takes heavy traffic as well as saturated
// processors, so another busy process does not postpone the flush of a quiet node.
type peakDetector struct {
	heavy  float64 // Config.PeakChanges
	active bool
	// Consecutive intervals of each kind.
	high, quiet, room int
	roomChanges       float64 // the highest traffic in the intervals of room
	// Until suspendedTo, only traffic above suspendedBelow begins a peak.
	suspendedTo    time.Time
	suspendedBelow float64
}

func (d *peakDetector) observe(now time.Time, l load) {
	suspended := now.Before(d.suspendedTo) && l.changes <= d.suspendedBelow
	d.high = streak(d.high, l.changes >= d.heavy && l.saturated() && !suspended)
	d.quiet = streak(d.quiet, l.changes < d.heavy/2)
	d.room = streak(d.room, !l.saturated())
	if d.room <= 1 {
		d.roomChanges = 0
	}
	d.roomChanges = max(d.roomChanges, l.changes)
	switch {
	case !d.active:
		d.active = d.high >= intervalsToBegin
	case d.quiet >= intervalsOfQuiet:
		d.active = false
	case d.room >= intervalsOfRoom:
		d.suspend(now, regrowth*d.roomChanges)
	}
}

// suspend ends the peak. For a while, only traffic above the given rate begins another.
func (d *peakDetector) suspend(now time.Time, below float64) {
	d.active = false
	d.high = 0
	d.suspendedTo = now.Add(suspension)
	d.suspendedBelow = below
}

func streak(n int, continues bool) int {
	if continues {
		return n + 1
	}
	return 0
}

const (
	// priorSecondsPerRow is the estimate before the first batch. A busy SQLite is still faster.
	priorSecondsPerRow = 20e-6
	// speedDecay makes the estimate follow the last 20 batches or so.
	speedDecay = 0.95
)

// speedMeter measures how fast the node reads and writes rows. Time counts once while several
// shards are flushing, so the result holds both for SQLite's one writer and for parallel sessions.
type speedMeter struct {
	mu        sync.Mutex
	active    int           // shards between start and stop
	updatedAt time.Time     // of busy
	busy      time.Duration // total time with active > 0
	counted   time.Duration // the part of busy that is in seconds, or was discarded
	// Decaying sums over the measured batches.
	seconds, rows float64
}

func (m *speedMeter) updateLocked() {
	now := time.Now()
	if m.active > 0 {
		m.busy += now.Sub(m.updatedAt)
	}
	m.updatedAt = now
}

func (m *speedMeter) start() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.updateLocked()
	m.active++
}

// stop ends a round. Pass 0 rows if its duration is no measure of the speed.
func (m *speedMeter) stop(rows int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.updateLocked()
	m.active--
	if rows > 0 {
		m.seconds = speedDecay*m.seconds + (m.busy - m.counted).Seconds()
		m.rows = speedDecay*m.rows + float64(rows)
	}
	if rows > 0 || m.active == 0 {
		m.counted = m.busy
	}
}

// age reduces all earlier measurements to the weight of a few rows, because the database is slower
// beside a sale than it was without one.
func (m *speedMeter) age(rows float64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.seconds = m.seconds / m.rows * rows
	m.rows = rows
}

func (m *speedMeter) secondsPerRow() float64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.seconds / m.rows
}

func (m *speedMeter) busyTime() time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.updateLocked()
	return m.busy
}
