package api

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"holdfast/api/access"
	"holdfast/cluster/feedreader"
	"holdfast/stock"
	"holdfast/storage/feed"
)

// Feed reads the change feed of the whole cluster. A node uses *feedreader.Reader, which documents
// the methods; tests use *apitest.Feed.
type Feed interface {
	Read(ctx context.Context, q feedreader.Query, visit feedreader.Visitor) (feedreader.Page, error)
	Wait(ctx context.Context, page *feedreader.Page)
}

const (
	// defaultFeedLimit spreads the cost of a request over many events, and usually fits a page.
	defaultFeedLimit = 1000
	// maxFeedWait equals MaxTimeout, for which the server's write timeout leaves room.
	maxFeedWait = time.Minute
	// maxFeedPageBytes lets a consumer size its buffers regardless of the events' sizes.
	maxFeedPageBytes = 1 << 20
	// maxFeedEventsBytes leaves room for both cursors and the member names.
	maxFeedEventsBytes = maxFeedPageBytes - 2*feedreader.MaxCursorBytes - 128
	// maxFeedRead limits one read, so that the longest wait still ends before the write timeout.
	maxFeedRead = 10 * time.Second
)

// enableFeed registers the metrics of the change feed and returns its route.
func (s *Server) enableFeed() *route {
	s.feedReaders = &feedReaders{now: s.cfg.Now, maxLag: s.cfg.FeedAge, reached: make(map[string]time.Time)}
	s.cfg.Registry.MustRegister(s.feedReaders, prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "holdfast_api_feed_waits", Help: "Requests that wait for events (max-feed-waits).",
	}, func() float64 { return float64(s.feedWaits.Used()) }))
	return newRoute(query, "GET /v1/feed", (*request).getFeed).allow(access.RoleRead).
		withQuery("cursor", "limit", "wait_ms", "sku", "types", "latest")
}

type feedQuery struct {
	feedreader.Query
	wait   time.Duration
	latest bool
}

func (req *request) getFeed() *problem {
	q, p := parseFeedQuery(req.query)
	if p != nil {
		return p
	}
	events := newEventBuffer(&q)
	page, p := req.readFeed(q.Query, events)
	if p == nil && len(events.ends) == 0 && q.wait > 0 {
		p = req.awaitEvents(q, &page, events)
	}
	if p != nil {
		return p
	}
	b := appendString(append(req.out, `{"cursor":`...), page.Cursor)
	b = stringField(b, "next_cursor", page.Next)
	b = boolField(b, "more", page.More)
	b = events.appendTo(fieldName(b, "events"))
	return req.writePage(append(b, '}'))
}

// awaitEvents extends an empty page until it has events, the wait is over, or the node drains.
func (req *request) awaitEvents(q feedQuery, page *feedreader.Page, events *eventBuffer) *problem {
	s := req.server
	if s.draining.Load() { // An immediate empty page would make the client spin.
		return &problem{code: stock.Draining, closeConn: true}
	}
	if !s.feedWaits.Take(req.caller.Name, 1, int64(s.cfg.MaxFeedWaits)) {
		return overloaded(boundFeedWaits)
	}
	defer s.feedWaits.Return(req.caller.Name, 1)
	ctx, cancel := context.WithTimeout(req.r.Context(), q.wait)
	defer cancel()
	defer context.AfterFunc(s.serving, cancel)()
	req.longRunning = true
	for len(events.ends) == 0 {
		s.cfg.Feed.Wait(ctx, page)
		if ctx.Err() != nil {
			break
		}
		q.Cursor = page.Next
		next, p := req.readFeed(q.Query, events)
		if p != nil {
			return p
		}
		next.Cursor = page.Cursor
		*page = next
	}
	return nil
}

func (req *request) readFeed(q feedreader.Query, events *eventBuffer) (feedreader.Page, *problem) {
	s := req.server
	ctx, cancel := context.WithTimeout(req.r.Context(), min(req.timeout, maxFeedRead))
	defer cancel()
	var page feedreader.Page
	var err error
	if p := req.inTurn(ctx, func() { page, err = s.cfg.Feed.Read(ctx, q, events.add) }); p != nil {
		return page, p
	}
	switch name := cmp.Or(req.caller.Name, "anonymous"); {
	case err != nil:
		return page, req.feedProblem(err)
	case !page.More:
		s.feedReaders.observe(name, s.cfg.Now())
	case len(events.ends) > 0:
		s.feedReaders.observe(name, events.oldest.Std())
	}
	return page, nil
}

// feedDetail holds what only the problems of the change feed need.
type feedDetail struct {
	state        string
	oldestCursor string
	lostAfter    map[uint32]uint64
}

func (req *request) feedProblem(err error) *problem {
	if expired, ok := errors.AsType[*feedreader.ExpiredError](err); ok {
		return &problem{code: cursorExpired, feed: &feedDetail{oldestCursor: expired.Oldest}}
	}
	if restored, ok := errors.AsType[*feedreader.RestoredError](err); ok {
		return &problem{code: clusterRestored, feed: &feedDetail{lostAfter: restored.LostAfter}}
	}
	switch {
	case errors.Is(err, feedreader.ErrUnavailable):
		req.log(slog.LevelDebug, "cannot read the change feed", slog.Any("error", err))
		return explained(stock.NoLeader, "A node that may have the events is unavailable.")
	case errors.Is(err, feedreader.ErrCursor):
		return invalid("cursor", "must be start, now, stored or a cursor from a previous page")
	case errors.Is(err, feedreader.ErrOtherCluster):
		return invalid("cursor", "belongs to another cluster")
	case errors.Is(err, feedreader.ErrNoDatabase):
		return invalid("cursor", "must not be stored, because the cluster has no database")
	case errors.Is(err, feed.ErrDisabled):
		const text = "The change feed is disabled. Start the nodes with --feed-bytes above 0."
		return &problem{code: stock.InvalidState, explanation: text, feed: &feedDetail{state: "feed_disabled"}}
	}
	req.log(slog.LevelError, "cannot read the change feed", slog.Any("error", err))
	return &problem{code: stock.Internal}
}

func parseFeedQuery(params url.Values) (q feedQuery, p *problem) {
	q.Cursor = cmp.Or(params.Get("cursor"), feedreader.Now)
	q.SKU = params.Get("sku")
	q.Limit = defaultFeedLimit
	var problems [5]*problem
	if params.Get("limit") != "" {
		q.Limit, problems[0] = intParam("limit", params["limit"], feedreader.MaxLimit)
	}
	q.wait, problems[1] = parseFeedWait(params.Get("wait_ms"))
	if q.SKU != "" {
		problems[2] = invalidIf("sku", stock.CheckSKU(q.SKU))
	}
	q.Types, problems[3] = parseEventTypes(params.Get("types"))
	if params.Get("latest") != "" {
		q.latest, problems[4] = boolParam("latest", params["latest"])
	}
	return q, cmp.Or(problems[:]...)
}

func parseFeedWait(text string) (time.Duration, *problem) {
	ms, err := strconv.ParseUint(cmp.Or(text, "0"), 10, 32)
	if wait := time.Duration(ms) * time.Millisecond; err == nil && wait <= maxFeedWait {
		return wait, nil
	}
	return 0, invalid("wait_ms", "must be an integer from 0 to 60000")
}

// parseEventTypes rejects a prefix that matches no type, which would otherwise hide a typing error.
func parseEventTypes(list string) (all stock.EventTypes, _ *problem) {
	if list == "" {
		return 0, nil
	}
	for prefix := range strings.SplitSeq(list, ",") {
		types := stock.EventTypesOf(prefix)
		if prefix == "" || types == 0 {
			return 0, invalid("types", "must be prefixes of event types, such as stock,order.expired")
		}
		all |= types
	}
	return all, nil
}

// maxFeedReaders bounds the values of the label "reader". Further readers are not measured.
const maxFeedReaders = 32

var feedLagDesc = prometheus.NewDesc("holdfast_feed_reader_lag_seconds",
	"Time by which the last request of an API key is behind the change feed (feed-age).", []string{"reader"}, nil)

// feedReaders measures the lag when it is collected, so the lag of a stopped reader keeps growing.
type feedReaders struct {
	now    func() time.Time
	maxLag time.Duration // a reader is forgotten when its cursor has expired

	mu      sync.Mutex
	reached map[string]time.Time // by key name
}

func (f *feedReaders) observe(name string, reached time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if _, known := f.reached[name]; known || len(f.reached) < maxFeedReaders {
		f.reached[name] = reached
	}
}

// Describe implements prometheus.Collector.
func (f *feedReaders) Describe(to chan<- *prometheus.Desc) { to <- feedLagDesc }

// Collect implements prometheus.Collector.
func (f *feedReaders) Collect(to chan<- prometheus.Metric) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for name, reached := range f.reached {
		if lag := max(0, f.now().Sub(reached)); lag > f.maxLag {
			delete(f.reached, name)
		} else {
			to <- prometheus.MustNewConstMetric(feedLagDesc, prometheus.GaugeValue, lag.Seconds(), name)
		}
	}
}
