package transport

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// metrics creates all label values at startup, so that alerts see the first increment.
type metrics struct {
	open                                                  prometheus.Gauge
	refused, malformed, handshakeFailures, acceptFailures prometheus.Counter
	// Connections closed by the server, by reason.
	slowHead, idle, unread, evicted, flooded prometheus.Counter

	streams     prometheus.Gauge
	http2Errors prometheus.Counter
	// HTTP/2 streams closed by the server, by reason.
	streamsRefused, streamsUnread, streamsEvicted prometheus.Counter
}

func newMetrics(reg prometheus.Registerer) *metrics {
	f := promauto.With(reg)
	gauge := func(name, help string) prometheus.Gauge {
		return f.NewGauge(prometheus.GaugeOpts{Name: name, Help: help})
	}
	counter := func(name, help string) prometheus.Counter {
		return f.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	}
	byReason := func(name, help string) *prometheus.CounterVec {
		return f.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, []string{"reason"})
	}
	ended := byReason("connections_closed_total",
		"Connections closed by the server, by reason: header_timeout, idle, write_timeout, evicted or stream_flood.")
	streamsClosed := byReason("streams_closed_total",
		"HTTP/2 streams closed by the server, by reason: refused (connection limit), write_timeout or evicted.")
	return &metrics{
		open:              gauge("connections", "Open connections, plus their concurrent HTTP/2 streams beyond the first."),
		refused:           counter("connections_refused_total", "Connections rejected at the connection limit."),
		malformed:         counter("malformed_requests_total", "Requests rejected as malformed HTTP."),
		handshakeFailures: counter("tls_handshake_failures_total", "TLS handshakes that failed or timed out."),
		acceptFailures:    counter("accept_failures_total", "Accept errors, such as running out of file descriptors."),
		slowHead:          ended.WithLabelValues("header_timeout"),
		idle:              ended.WithLabelValues("idle"),
		unread:            ended.WithLabelValues("write_timeout"),
		evicted:           ended.WithLabelValues("evicted"),
		flooded:           ended.WithLabelValues("stream_flood"),
		streams:           gauge("streams", "HTTP/2 requests in flight."),
		http2Errors:       counter("http2_errors_total", "HTTP/2 protocol errors that ended a stream or a connection."),
		streamsRefused:    streamsClosed.WithLabelValues("refused"),
		streamsUnread:     streamsClosed.WithLabelValues("write_timeout"),
		streamsEvicted:    streamsClosed.WithLabelValues("evicted"),
	}
}
