package api

import (
	"cmp"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"holdfast/api/waitingroom"
	"holdfast/cluster/cart"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

const metricPrefix = "holdfast_api_"

// metrics creates all known label values at startup, so that alerts see the first increment.
type metrics struct {
	requests                           *prometheus.CounterVec
	seconds                            *prometheus.HistogramVec
	received, sent, panics, suppressed prometheus.Counter
	inFlight, waitingBatches, draining prometheus.Gauge
	problems                           [numCodes]prometheus.Counter
	overloaded                         map[string]prometheus.Counter // by bound
	// allRoutes, if set, replaces the metrics of each route.
	allRoutes *routeMetrics
	limitMetrics
	queueMetrics
}

type queueMetrics struct {
	tickets  prometheus.Counter
	captchas *prometheus.CounterVec // by medium
	polled   [waitingroom.NumTicketStates]prometheus.Counter
}

type limitMetrics struct {
	limited                      map[string]prometheus.Counter // by reason
	degradation, waitingPayments prometheus.Gauge
	notDiverted                  prometheus.Counter
}

var latencyBuckets = []float64{
	.00005, .0001, .00025, .0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30, 60,
}

// overloadBounds are the values of the "bound" label.
var overloadBounds = []string{
	"max-pending", "max-pending-per-sku", "max-parked", "max-remembered", "max-records-per-caller",
	"max-forwarded", "max-forwarded-bytes", "cart-waits", cart.BoundCarts, cart.BoundAttempts, stock.BoundParticipants,
	boundConns, boundAdminConns,
	"max-leaderless", "max_open_orders_per_sku", "wal-soft-bytes", "memory-limit", "max_pending_erasures",
	ledger.BoundDeletedPerName,
	boundMemory, boundBatchWait, boundAudit, boundBackup, boundExplain, boundLimited, boundReject, boundPayments,
	boundWaitingRoom, boundQueuePolls, boundFeedWaits, boundAdminReads, boundSKUBatches, boundQuotes,
	boundSearches, boundSearchDatabase, boundVariantViews, boundCaptchas, waitingroom.BoundQueues, "other",
}

// metricFactory creates and registers metrics.
type metricFactory struct{ promauto.Factory }

func (f metricFactory) counters(name, help string, labels ...string) *prometheus.CounterVec {
	return f.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels)
}

func (f metricFactory) counter(name, help string) prometheus.Counter {
	return f.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
}

func (f metricFactory) gauge(name, help string) prometheus.Gauge {
	return f.NewGauge(prometheus.GaugeOpts{Name: name, Help: help})
}

func newMetrics(reg prometheus.Registerer, bodyMemory func() int64, queues *waitingroom.Queues) *metrics {
	limits := newLimitMetrics(prometheus.WrapRegistererWithPrefix("holdfast_limits_", reg))
	queue := newQueueMetrics(prometheus.WrapRegistererWithPrefix("holdfast_queue_", reg), queues)
	reg = prometheus.WrapRegistererWithPrefix(metricPrefix, reg)
	f := metricFactory{promauto.With(reg)}
	m := &metrics{
		requests: f.counters("requests_total", "Completed requests by route (none if unmatched) and status.",
			"route", "status"),
		seconds: f.NewHistogramVec(prometheus.HistogramOpts{
			Name: "request_seconds", Help: "Time from request headers to response, by route.", Buckets: latencyBuckets,
		}, []string{"route"}),
		received:       f.counter("received_bytes_total", "Request body bytes read."),
		sent:           f.counter("sent_bytes_total", "Response body bytes written."),
		panics:         f.counter("panics_total", "Requests whose handler panicked."),
		suppressed:     f.counter("log_suppressed_total", "Request log records dropped (log-requests-rate)."),
		inFlight:       f.gauge("requests_in_flight", "Requests in flight."),
		waitingBatches: f.gauge("waiting_batches", "Batches that wait because a quarter of max-pending is in use (max-batch-wait)."),
		draining:       f.gauge("draining", "1 while the node is shutting down and rejects new commands."),
		overloaded:     map[string]prometheus.Counter{},
		limitMetrics:   limits,
		queueMetrics:   queue,
	}
	f.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "body_memory_bytes", Help: "Memory reserved for large request bodies, batch responses and pages (max-body-memory).",
	}, func() float64 { return float64(bodyMemory()) })
	problems := f.counters("problems_total", "Error responses and failed batch items, by problem code.", "code")
	for code := range numCodes {
		m.problems[code] = problems.WithLabelValues(problemTypeOf(code).name)
	}
	overloads := f.counters("overloaded_total", "Requests and batch items rejected as overloaded, by limit.", "bound")
	for _, bound := range overloadBounds {
		m.overloaded[bound] = overloads.WithLabelValues(bound)
	}
	return m
}

// newShadowMetrics registers only the totals of shadow requests. The other metrics are updated like
// the real ones, but never exported.
func newShadowMetrics(reg prometheus.Registerer) *metrics {
	m := newMetrics(nil, nil, nil)
	f := metricFactory{promauto.With(prometheus.WrapRegistererWithPrefix("holdfast_shadow_", reg))}
	m.allRoutes = &routeMetrics{
		requests: f.counters("requests_total", "Completed requests of shadow keys, by status.", "status"),
		seconds: f.NewHistogram(prometheus.HistogramOpts{
			Name: "request_seconds", Help: "Time from request headers to response, for shadow keys.", Buckets: latencyBuckets,
		}),
	}
	m.allRoutes.requests.WithLabelValues("200")
	overloads := f.counters("overloaded_total", "Shadow requests and batch items rejected as overloaded, by limit.", "bound")
	clear(m.overloaded)
	for _, bound := range []string{boundShadowRate, boundShadowPending, boundShadowMemory, "other"} {
		m.overloaded[bound] = overloads.WithLabelValues(bound)
	}
	return m
}

// reasonDegraded is the value of the "reason" label for all degradation levels.
const reasonDegraded = "degradation"

func newLimitMetrics(reg prometheus.Registerer) limitMetrics {
	f := metricFactory{promauto.With(reg)}
	m := limitMetrics{
		limited:         map[string]prometheus.Counter{},
		degradation:     f.gauge("degradation", "Degradation level, from 0 (none) to 3 (payments_only)."),
		waitingPayments: f.gauge("waiting_payments", "Payments delayed by payment_rps."),
		notDiverted:     f.counter("not_diverted_total", "Orders rejected instead of diverted, because their key may be in use or their SKU is ranked."),
	}
	rejected := f.counters("rejected_total", "Requests and batch items rejected or diverted, by limit.", "reason")
	for _, reason := range []string{boundLimited, boundReject, boundPayments, reasonDegraded} {
		m.limited[reason] = rejected.WithLabelValues(reason)
	}
	return m
}

func newQueueMetrics(reg prometheus.Registerer, queues *waitingroom.Queues) queueMetrics {
	f := metricFactory{promauto.With(reg)}
	m := queueMetrics{tickets: f.counter("tickets_total", "Tickets issued, including repeated joins.")}
	m.captchas = f.counters("captchas_total", "CAPTCHAs rendered, by medium.", "medium")
	m.captchas.WithLabelValues(mediumPicture)
	m.captchas.WithLabelValues(mediumAudio)
	polls := f.counters("polls_total", "Position polls answered, by the ticket's state.", "state")
	for state := range waitingroom.NumTicketStates {
		m.polled[state] = polls.WithLabelValues(state.String())
	}
	f.NewGaugeFunc(prometheus.GaugeOpts{Name: "tracked_skus", Help: "Queues whose state this node exchanges with a leader."},
		func() float64 { return float64(queues.Len()) })
	return m
}

func (m *metrics) countProblem(p *problem) {
	m.problems[knownCode(p.code)].Inc()
	if p.code == stock.Overloaded {
		cmp.Or(m.overloaded[p.details().Bound], m.overloaded["other"]).Inc()
	}
}

// routeMetrics caches the metrics of one route, because a label lookup costs more than the update.
type routeMetrics struct {
	name     string
	seconds  prometheus.Observer
	requests *prometheus.CounterVec
	byStatus [600]atomic.Pointer[prometheus.Counter]
}

func (m *metrics) route(name string) *routeMetrics {
	requests := m.requests.MustCurryWith(prometheus.Labels{"route": name})
	return &routeMetrics{name: name, seconds: m.seconds.WithLabelValues(name), requests: requests}
}

func (r *routeMetrics) observe(status int, elapsed time.Duration) {
	counter := r.byStatus[status].Load()
	if counter == nil {
		counter = new(r.requests.WithLabelValues(strconv.Itoa(status)))
		r.byStatus[status].Store(counter)
	}
	(*counter).Inc()
	r.seconds.Observe(elapsed.Seconds())
}
