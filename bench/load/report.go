package load

import (
	"sync"
	"time"

	hdrhistogram "github.com/HdrHistogram/hdrhistogram-go"
)

// Report covers the calls that were due in the measured time, even if they returned later.
type Report struct {
	Stats
	Within      Counts        // replies received in the measured time; the basis of rates
	Window      time.Duration // the measured time, shortened by an interruption
	Interrupted bool
	Reasons     map[string]int64 // refusals and failures by code, including the warm-up
	Intervals   []Interval

	// The remaining fields describe an open loop. All of these waits count as latency.
	Late      uint64 // calls that started more than a millisecond late
	Delayed   uint64 // calls that were due while all clients were busy
	Abandoned uint64 // orders that were due but never sent
}

// NewReport returns a report without calls.
func NewReport() *Report { return &Report{Stats: newStats(), Reasons: make(map[string]int64)} }

// Append adds a later run, as if it had followed without a pause. It empties next.Stats.
func (r *Report) Append(next *Report) {
	r.drain(&next.Stats)
	r.Within.add(next.Within)
	for reason, n := range next.Reasons {
		r.Reasons[reason] += n
	}
	for _, i := range next.Intervals {
		i.At += r.Window
		r.Intervals = append(r.Intervals, i)
	}
	r.Window += next.Window
	r.Late += next.Late
	r.Delayed += next.Delayed
	r.Abandoned += next.Abandoned
	r.Interrupted = next.Interrupted
}

// Stats holds counts and histograms. Histogram values are nanoseconds, one value per order.
type Stats struct {
	Totals   Counts
	Latency  *hdrhistogram.Histogram // accepted, unknown and abandoned orders
	Refusals *hdrhistogram.Histogram
	Failures *hdrhistogram.Histogram
	Lag      *hdrhistogram.Histogram // delay of the start, one value per open-loop call
}

// Counts holds a number of calls, and their orders by outcome.
type Counts struct {
	Calls, Accepted, Refused, Failed, Unknown int64
}

func (c *Counts) add(d Counts) {
	c.Calls += d.Calls
	c.Accepted += d.Accepted
	c.Refused += d.Refused
	c.Failed += d.Failed
	c.Unknown += d.Unknown
}

// Phases of a run. No interval spans two phases.
const (
	Warming   = "warm-up"
	Measuring = "measured"
	Draining  = "draining"
)

// Interval covers the replies received during about one second.
type Interval struct {
	Counts
	Phase             string
	At                time.Duration // start, relative to the end of the warm-up
	Length            time.Duration
	Left              time.Duration // remaining time of the run
	Latency, Refusals Percentiles
}

// Percentiles are latencies in milliseconds. They are zero if nothing was measured.
type Percentiles struct {
	P50  float64 `json:"p50"`
	P90  float64 `json:"p90"`
	P99  float64 `json:"p99"`
	P999 float64 `json:"p99_9"`
	Max  float64 `json:"max"`
}

// PercentilesOf summarizes a histogram.
func PercentilesOf(h *hdrhistogram.Histogram) Percentiles {
	at := func(p float64) float64 { return Milliseconds(time.Duration(h.ValueAtPercentile(p))) }
	return Percentiles{at(50), at(90), at(99), at(99.9), at(100)}
}

// Milliseconds converts a duration with a precision of one microsecond.
func Milliseconds(d time.Duration) float64 {
	return float64(d.Round(time.Microsecond)) / float64(time.Millisecond)
}

// maxLatency is the histograms' range. It exceeds every timeout, so no latency is clipped.
const maxLatency = time.Hour

func newStats() Stats {
	histogram := func() *hdrhistogram.Histogram { return hdrhistogram.New(64, int64(maxLatency), 3) }
	return Stats{Latency: histogram(), Refusals: histogram(), Failures: histogram(), Lag: histogram()}
}

func observe(h *hdrhistogram.Histogram, d time.Duration, count int64) {
	if count > 0 {
		_ = h.RecordValues(int64(min(max(d, 0), maxLatency)), count) // fails only out of range
	}
}

func (s *Stats) add(c Counts, latency time.Duration) {
	s.Totals.add(c)
	observe(s.Latency, latency, c.Accepted+c.Unknown)
	observe(s.Refusals, latency, c.Refused)
	observe(s.Failures, latency, c.Failed)
}

// drain moves the contents of from into s.
func (s *Stats) drain(from *Stats) {
	s.Totals.add(from.Totals)
	from.Totals = Counts{}
	move := func(to, from *hdrhistogram.Histogram) {
		if from.TotalCount() > 0 {
			to.Merge(from)
			from.Reset()
		}
	}
	move(s.Latency, from.Latency)
	move(s.Refusals, from.Refusals)
	move(s.Failures, from.Failures)
	move(s.Lag, from.Lag)
}

// recorder collects the results of a share of the clients, which keeps lock contention low.
type recorder struct {
	mu                 sync.Mutex
	measured, interval Stats
	within             Counts
	late               uint64
}

func newRecorders(clients int) []recorder {
	const maxRecorders = 8 // each has eight histograms of 220 KB
	all := make([]recorder, min(clients, maxRecorders))
	for i := range all {
		all[i].measured = newStats()
		all[i].interval = newStats()
	}
	return all
}

func (g *generator) record(client int, c Counts, due, lag time.Duration) {
	now := g.elapsed()
	r := &g.recorders[client%len(g.recorders)]
	r.mu.Lock()
	defer r.mu.Unlock()
	r.interval.add(c, now-due)
	if now >= g.Warmup && now < g.end() {
		r.within.add(c)
	}
	if due < g.Warmup {
		return
	}
	r.measured.add(c, now-due)
	if g.Rate > 0 {
		observe(r.measured.Lag, lag, 1)
	}
	if lag > time.Millisecond {
		r.late++
	}
}

// abandon records a call that will never be made, with the time it has waited.
func (g *generator) abandon(a Arrival) {
	if a.Due < g.Warmup {
		return
	}
	g.abandoned.Add(uint64(a.Orders))
	r := &g.recorders[0]
	r.mu.Lock()
	defer r.mu.Unlock()
	observe(r.measured.Latency, g.elapsed()-a.Due, int64(a.Orders))
}

// collectIntervals closes an interval every second and at each phase change, until done is closed.
func (g *generator) collectIntervals(done <-chan struct{}) (intervals []Interval) {
	spare := newStats()
	for from, running := time.Duration(0), true; running; {
		phase := Draining
		until := from + time.Second
		if from < g.Warmup {
			phase = Warming
			until = min(until, g.Warmup)
		} else if from < g.end() {
			phase = Measuring
			until = min(until, g.end())
		}
		select {
		case <-time.After(until - g.elapsed()):
		case <-done:
			running = false
		}

		now := g.elapsed()
		sum := newStats()
		for i := range g.recorders {
			r := &g.recorders[i]
			r.mu.Lock()
			r.interval, spare = spare, r.interval // merging under the lock would delay clients
			r.mu.Unlock()
			sum.drain(&spare)
		}
		i := Interval{
			Counts: sum.Totals, Phase: phase, At: from - g.Warmup, Length: now - from, Left: max(g.end()-now, 0),
			Latency: PercentilesOf(sum.Latency), Refusals: PercentilesOf(sum.Refusals),
		}
		from = now
		emptyDrain := phase == Draining && i.Calls == 0
		if i.Length == 0 || emptyDrain {
			continue
		}
		intervals = append(intervals, i)
		if g.OnInterval != nil {
			g.OnInterval(i)
		}
	}
	return intervals
}

func (g *generator) report(intervals []Interval) *Report {
	r := &Report{
		Stats: newStats(), Window: max(g.end()-g.Warmup, 0), Reasons: make(map[string]int64),
		Intervals: intervals, Delayed: g.delayed.Load(), Abandoned: g.abandoned.Load(),
	}
	r.Interrupted = r.Window < g.Duration
	for i := range g.recorders {
		r.drain(&g.recorders[i].measured)
		r.Within.add(g.recorders[i].within)
		r.Late += g.recorders[i].late
	}
	for _, result := range g.results {
		for reason, n := range result.Reasons {
			r.Reasons[reason] += n
		}
	}
	return r
}
