package monitor

import (
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"holdfast/api/monitor/alert"
	"holdfast/api/monitor/watch"
)

// The metrics of the order pipeline.
const (
	connections    = `holdfast_api_connections{listener="public"}`
	maxConnections = `holdfast_limit_items{bound="max-conns"}`
	pending        = "holdfast_actors_pending_requests"
	maxPending     = `holdfast_limit_items{bound="max-pending"}`
	fsyncSeconds   = "holdfast_wal_fsync_seconds"
	commitSeconds  = "holdfast_actors_commit_seconds"
	lagSeconds     = "holdfast_storage_lag_seconds"
)

// readingInterval is the resolution of the metric history. It is fine enough for the rules, whose
// windows are minutes.
const readingInterval = 10 * time.Second

// selectors has the metrics that a reading keeps, and families has their names.
var selectors, families = func() (selectors, families map[string]bool) {
	selectors = make(map[string]bool)
	families = make(map[string]bool)
	for _, s := range append(alert.Selectors(),
		connections, maxConnections, pending, maxPending, fsyncSeconds, commitSeconds, lagSeconds) {
		name, _, _ := strings.Cut(s, "{")
		selectors[s] = true
		families[name] = true
	}
	return selectors, families
}()

// Registry is a node's registry of metrics. It also registers the few collectors that the monitor
// reads in a second registry, because gathering all metrics takes milliseconds.
type Registry struct {
	*prometheus.Registry
	selected *prometheus.Registry
}

// NewRegistry returns an empty registry.
func NewRegistry() *Registry { return &Registry{prometheus.NewRegistry(), prometheus.NewRegistry()} }

// Register implements prometheus.Registerer.
func (r *Registry) Register(c prometheus.Collector) error {
	if err := r.Registry.Register(c); err != nil || !isSelected(c) {
		return err
	}
	return r.selected.Register(c)
}

// MustRegister implements prometheus.Registerer.
func (r *Registry) MustRegister(collectors ...prometheus.Collector) {
	for _, c := range collectors {
		if err := r.Register(c); err != nil {
			panic(err)
		}
	}
}

// Unregister implements prometheus.Registerer.
func (r *Registry) Unregister(c prometheus.Collector) bool {
	r.selected.Unregister(c)
	return r.Registry.Unregister(c)
}

func isSelected(c prometheus.Collector) (selected bool) {
	descs := make(chan *prometheus.Desc, 16)
	go func() {
		defer close(descs)
		c.Describe(descs)
	}()
	for d := range descs {
		// A Desc reveals its name only as the first quoted string of its text.
		_, text, _ := strings.Cut(d.String(), `"`)
		name, _, _ := strings.Cut(text, `"`)
		selected = selected || families[name]
	}
	return selected
}

// Missing returns the metrics that the monitor needs but cannot read, for tests.
func (r *Registry) Missing() []string {
	reading := r.read(time.Now())
	return slices.DeleteFunc(slices.Sorted(maps.Keys(selectors)), func(s string) bool {
		_, ok := reading.Values[s]
		return ok
	})
}

func (r *Registry) read(now time.Time) alert.Reading {
	reading := alert.Reading{At: now, Values: make(map[string]float64), Histograms: make(map[string]alert.Histogram)}
	gathered, _ := r.selected.Gather() // After an error, the other metrics are still valid.
	for _, family := range gathered {
		name := family.GetName()
		if !families[name] {
			continue
		}
		for _, metric := range family.GetMetric() {
			add := func(selector string) {
				if selectors[selector] {
					sum := reading.Values[selector] + metric.GetCounter().GetValue()
					reading.Values[selector] = max(sum, math.Abs(metric.GetGauge().GetValue()))
				}
			}
			add(name)
			for _, label := range metric.GetLabel() {
				add(name + "{" + label.GetName() + `="` + label.GetValue() + `"}`)
			}
			if h := metric.GetHistogram(); h != nil { // The selected histograms have no labels.
				buckets := make(alert.Histogram, 0, len(h.GetBucket())+1)
				for _, b := range h.GetBucket() {
					buckets = append(buckets, alert.Bucket{UpperBound: b.GetUpperBound(), Count: float64(b.GetCumulativeCount())})
				}
				reading.Histograms[name] = append(buckets, alert.Bucket{UpperBound: math.Inf(1), Count: float64(h.GetSampleCount())})
			}
		}
	}
	return reading
}

// metricHistory keeps a reading per readingInterval for alert.MaxWindow, and the newest reading.
type metricHistory struct {
	registry *Registry
	mu       sync.Mutex
	readings alert.History // immutable, never empty
}

func (h *metricHistory) start(r *Registry, now time.Time) {
	h.registry = r
	h.readings = alert.History{{At: now}}
}

// read returns the history. It adds a reading unless there is one from the current period.
func (h *metricHistory) read(period time.Duration) alert.History {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	kept := h.readings
	inSame := func(period time.Duration, a, b time.Time) bool { return a.Truncate(period).Equal(b.Truncate(period)) }
	if last := len(kept) - 1; last > 0 {
		if inSame(period, kept[last].At, now) {
			return kept
		}
		if inSame(readingInterval, kept[last-1].At, kept[last].At) {
			kept = kept[:last]
		}
	}
	kept = kept[max(0, len(kept)-int(alert.MaxWindow/readingInterval)-1):]
	h.readings = append(slices.Clip(kept), h.registry.read(now))
	return h.readings
}

// pipeline returns the stages of one node. The percentiles cover the last 10 to 20 seconds.
func pipeline(h alert.History, slowRequest time.Duration) []watch.Stage {
	ms := func(seconds float64) float64 { return math.Round(seconds*1e6) / 1e3 }
	p99 := func(histogram string) float64 {
		_, bound := h.Recent(histogram, readingInterval).Quantile(0.99)
		return ms(bound)
	}
	return []watch.Stage{
		{Stage: "connections", Value: h.Value(connections), Limit: h.Value(maxConnections)},
		{Stage: "pending_orders", Value: h.Value(pending), Limit: h.Value(maxPending)},
		{Stage: "fsync_p99_ms", Value: p99(fsyncSeconds), Limit: ms(alert.SlowFsync.Seconds())},
		{Stage: "commit_p99_ms", Value: p99(commitSeconds), Limit: ms(slowRequest.Seconds())},
		{Stage: "db_lag_ms", Value: ms(h.Value(lagSeconds)), Limit: ms(alert.FlushLag.Seconds())},
	}
}
