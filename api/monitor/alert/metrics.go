package alert

import (
	"math"
	"sort"
	"time"
)

// Reading holds the metrics of one node at one time. The keys are the selectors from Selectors. A
// value is the sum of the matching counters, or the largest magnitude of the matching gauges.
type Reading struct {
	At         time.Time
	Values     map[string]float64
	Histograms map[string]Histogram
}

// Histogram has ascending buckets with cumulative counts. The last bucket has no upper bound.
type Histogram []Bucket

// Bucket counts the observations of at most UpperBound.
type Bucket struct{ UpperBound, Count float64 }

// Quantile estimates a quantile by linear interpolation, as Prometheus does. It also returns the
// upper bound of its bucket. Both are 0 without observations, and at most the highest finite bound.
func (h Histogram) Quantile(q float64) (estimate, upperBound float64) {
	if len(h) < 2 || h[len(h)-1].Count <= 0 {
		return 0, 0
	}
	rank := q * h[len(h)-1].Count
	i := sort.Search(len(h)-1, func(i int) bool { return h[i].Count >= rank })
	var below Bucket
	if i > 0 {
		below = h[i-1]
	}
	if i == len(h)-1 {
		return below.UpperBound, below.UpperBound
	}
	share := (rank - below.Count) / (h[i].Count - below.Count)
	return below.UpperBound + share*(h[i].UpperBound-below.UpperBound), h[i].UpperBound
}

// MaxWindow is the longest period that a rule looks back. The monitor keeps its readings for that
// long.
const MaxWindow = time.Hour

// History holds readings, oldest first. The last is the current reading. A process starts with an
// empty reading, because its counters start at 0.
type History []Reading

func (h History) now() Reading { return h[len(h)-1] }

// before returns the newest reading that is at least window old, or else the oldest reading.
func (h History) before(window time.Duration) Reading {
	start := h.now().At.Add(-window)
	return h[max(0, sort.Search(len(h), func(i int) bool { return h[i].At.After(start) })-1)]
}

// Value returns the current value of a metric.
func (h History) Value(selector string) float64 { return h.now().Values[selector] }

// Recent returns the observations that a histogram has gained within window.
func (h History) Recent(selector string, window time.Duration) Histogram {
	recent := append(Histogram{}, h.now().Histograms[selector]...)
	if old := h.before(window).Histograms[selector]; len(old) == len(recent) {
		for i := range recent {
			recent[i].Count -= old[i].Count
		}
	}
	return recent
}

// function is the PromQL function that a condition applies to its metric.
type function int

const (
	value    function = iota // value > threshold
	isZero                   // value == 0
	increase                 // increase within the window > threshold
	rate                     // increase per second > threshold
	p99                      // 0.99 quantile within the window > threshold
	p100                     // the slowest observation within the window > threshold
	expiry                   // a timestamp is set, and less than the window away
)

// condition is a comparison in the expression of a Prometheus alert.
type condition struct {
	function  function
	metric    string
	window    time.Duration
	threshold float64
	// limit, if set, is the metric of which threshold is a fraction. 0 means no limit.
	limit string
}

func (c condition) holds(h History) bool {
	v, known := h.now().Values[c.metric]
	switch c.function {
	case isZero:
		return known && v == 0
	case expiry:
		return v > 0 && v-float64(h.now().At.Unix()) < c.window.Seconds()
	case increase:
		v -= h.before(c.window).Values[c.metric]
	case rate:
		v = (v - h.before(c.window).Values[c.metric]) / c.window.Seconds()
	case p99:
		v, _ = h.Recent(c.metric, c.window).Quantile(0.99)
	case p100:
		v, _ = h.Recent(c.metric, c.window).Quantile(1)
	}
	if c.limit != "" {
		return h.Value(c.limit) > 0 && math.Abs(v) > c.threshold*h.Value(c.limit)
	}
	return v > c.threshold
}
