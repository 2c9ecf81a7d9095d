package api

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"holdfast/api/monitor/audit"
	"holdfast/api/monitor/watch"
	"holdfast/api/transport/transporttest"
	"holdfast/cluster/feedreader"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// slowReads blocks all expensive reads until done is closed.
type slowReads struct {
	Core
	Monitor
	Feed
	*prometheus.Registry
	started atomic.Int64
	done    chan struct{}
}

func (s *slowReads) block() {
	s.started.Add(1)
	<-s.done
}

func (s *slowReads) Gather() ([]*dto.MetricFamily, error) {
	s.block()
	return s.Registry.Gather()
}

func (s *slowReads) Watch(ctx context.Context, sku string, since int64) (*watch.View, error) {
	s.block()
	return s.Monitor.Watch(ctx, sku, since)
}

func (s *slowReads) Audit(ctx context.Context, from audit.Cursor, limit int) audit.Page {
	s.block()
	return s.Monitor.Audit(ctx, from, limit)
}

func (s *slowReads) Read(ctx context.Context, q feedreader.Query, visit feedreader.Visitor) (feedreader.Page, error) {
	s.block()
	return s.Feed.Read(ctx, q, visit)
}

func (s *slowReads) Do(ctx context.Context, r ledger.Request) stock.Outcome {
	if _, ok := r.(*ledger.GetDraw); !ok {
		return s.Core.Do(ctx, r)
	}
	s.block()
	return stock.Outcome{Code: stock.OK, Draw: &stock.Draw{State: stock.DrawEntering}}
}

func TestOneKeyCannotOccupyAllProcessors(t *testing.T) {
	for _, call := range []string{"GET /metrics", "GET /v1/watch", "GET /v1/audit", "GET /v1/feed", "GET /v1/skus/shoe/draw"} {
		t.Run(call[len("GET /"):], func(t *testing.T) {
			t.Parallel()
			reads := &slowReads{}
			onWire(t, func(w *wire) {
				f, turns := dialHTTP2(t, w.adminAt), int64(halfOfProcessors())
				for range turns {
					f.Result(f.Open(call, "authorization: Bearer hog"))
				}
				patient := f.Open(call, "authorization: Bearer hog")
				hasty := f.Open(call, "authorization: Bearer hog", "request-timeout-ms: 1000")
				other := f.Open(call, "authorization: Bearer ops")
				<-time.After(time.Second / 2)
				f.Expect(hasty, 503, `"bound":"admin-reads"`)
				if got := reads.started.Load(); got != turns+1 {
					t.Errorf("%d reads run, want %d of one key and 1 of the other", got, turns)
				}
				close(reads.done)
				if a, b := f.Result(patient).Status, f.Result(other).Status; a != 200 || b != 200 {
					t.Errorf("the waiting read got %d, and the other key %d", a, b)
				}
				f.Close()
			}, withParties(t), func(c *Config) {
				reads.Monitor = c.Monitor
				reads.Feed = c.Feed
				reads.Registry = c.Registry.(*prometheus.Registry)
				reads.done = make(chan struct{})
				reads.Core = c.Core
				c.Core = reads
				c.Monitor = reads
				c.Feed = reads
				c.Registry = reads
			})
		})
	}
}

func TestUnreadMetricsKeepNoTurn(t *testing.T) {
	const request = "GET /metrics HTTP/1.1\r\nHost: h\r\n\r\n"
	onWire(t, func(w *wire) {
		f := dialHTTP2(t, w.adminAt, transporttest.NoWindow)
		for range halfOfProcessors() {
			f.Result(f.Open("GET /metrics", "authorization: Bearer ops"))
		}
		if status := statusAt(t, w.adminAt, signedBy("ops", request)); status != 200 {
			t.Error(status)
		}
		f.Close()
	}, withParties(t))
}
