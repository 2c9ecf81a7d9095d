package relay

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

type metrics struct {
	events                     prometheus.Counter
	failures                   *prometheus.CounterVec
	oldest, pageBytes, skipped prometheus.Gauge
}

func newMetrics(registerer prometheus.Registerer) metrics {
	f := promauto.With(registerer)
	gauge := func(name, help string) prometheus.Gauge {
		return f.NewGauge(prometheus.GaugeOpts{Name: name, Help: help})
	}
	return metrics{
		events: f.NewCounter(prometheus.CounterOpts{
			Name: "holdfast_relay_events_total", Help: "Events that the destination has accepted.",
		}),
		failures: f.NewCounterVec(prometheus.CounterOpts{
			Name: "holdfast_relay_failures_total", Help: "Failed requests to the destination or, with the reason feed, to a node.",
		}, []string{"reason"}),
		oldest:    gauge("holdfast_relay_pending_timestamp_seconds", "Time of the first pending event, or 0 if there is none."),
		pageBytes: gauge("holdfast_relay_page_bytes", "Current limit for the body of a page (max-page-bytes)."),
		skipped:   gauge("holdfast_relay_skipped_events", "Skipped events that the destination has not accepted yet."),
	}
}
