package forward

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"holdfast/cluster/peer"
	"holdfast/stock"
)

// A frame combines batches in order, up to its size limit and only with similar deadlines.
func TestFramesCombineSimilarDeadlines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, 1, func(c *Config) { c.maxFrameRequests = 4 })
		defer w.close()
		o := w.nodes["n1"].forward.outbox
		now := time.Now()
		l := &lane{laneKey: laneKey{node: "n2", shard: 1}, senders: 1}
		o.lanes[l.laneKey] = l
		for _, p := range []struct {
			after time.Duration
			count int
			done  bool
		}{
			{8 * time.Second, 1, false}, {9 * time.Second, 1, false}, {7 * time.Second, 1, true}, {7 * time.Second, 2, false},
			{7 * time.Second, 1, false}, {time.Second, 1, false}, {20 * time.Second, 1, false},
		} {
			l.batches = append(l.batches, &batch{body: []byte{0xc0}, count: p.count, deadline: now.Add(p.after), attempt: 2, done: p.done})
		}
		for i, want := range []struct {
			batches int
			left    time.Duration
		}{{3, 7*time.Second - maxReplyTime}, {1, 7*time.Second - maxReplyTime}, {1, time.Second - maxReplyTime}, {1, 20*time.Second - maxReplyTime}, {0, 0}} {
			ctx, fr, _, attempt := o.gather(l)
			if fr == nil {
				if want.batches != 0 || l.senders != 0 || o.lanes[l.laneKey] != nil {
					t.Errorf("frame %d: none, want %d batches; %d senders", i, want.batches, l.senders)
				}
				return
			}
			until, _ := ctx.Deadline()
			if len(fr.batches) != want.batches || until.Sub(now) != want.left || attempt != 2 {
				t.Errorf("frame %d: %d batches, %v left, attempt %d, want %d and %v", i, len(fr.batches), until.Sub(now), attempt, want.batches, want.left)
			}
			fr.cancel()
		}
	})
}

func TestOperatorRequestsPassFullOutbox(t *testing.T) {
	w := newWorld(t, 1, 1, func(c *Config) { c.MaxForwarded = 2 })
	defer w.close()
	o := w.nodes["n1"].forward.outbox
	key := laneKey{node: "n2", shard: 1}
	l := &lane{laneKey: key, senders: o.f.cfg.maxFrames}
	o.lanes[key] = l
	for i, row := range []struct {
		class stock.Class
		bound string
	}{
		{stock.Client, ""}, {stock.Client, ""}, {stock.Client, boundForwarded}, {stock.WaitingRoom, ""},
		{stock.WaitingRoom, boundForwarded}, {stock.Operator, ""}, {stock.Client, boundForwarded}, {stock.Operator, boundForwarded},
	} {
		p := &batch{count: 1, reserve: row.class.Reserved(2), onDone: func(delivery) {}}
		if bound := o.post(key, p); bound != row.bound {
			t.Errorf("request %d: bound %q, want %q", i, bound, row.bound)
		}
	}
}

func TestSurplusOutcomesOfRejectedFrameAreIgnored(t *testing.T) {
	w := newWorld(t, 1, 1)
	defer w.close()
	var got verdict
	b := &batch{count: 2, onDone: func(d delivery) { got = d.verdict }}
	malformed := response{verdict: verdictNoLeader, outcomes: []stock.Outcome{{Code: stock.OK}}}
	w.nodes["n1"].forward.outbox.deliver(&frame{batches: []*batch{b}}, delivery{response: malformed})
	if got != verdictNoLeader {
		t.Errorf("verdict %d", got)
	}
}

// stallingGauge delays shardCall.run between its check of the backoff and its wait.
type stallingGauge struct{ prometheus.Gauge }

func (stallingGauge) Add(float64) { <-time.After(2 * maxBackoff) }

// failsOnce fails the first call without sending it.
type failsOnce struct {
	Peers
	failed atomic.Bool
}

func (p *failsOnce) Call(ctx context.Context, node, address string, r peer.Request) ([]byte, error) {
	if !p.failed.Swap(true) {
		return nil, stock.ErrNotExecuted
	}
	return p.Peers.Call(ctx, node, address, r)
}

func TestBackoffThatEndsDuringStallIsNotMissed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, 2, func(c *Config) { c.Peers = &failsOnce{Peers: c.Peers} })
		defer w.close()
		w.create("shoe", 1)
		w.lead(w.shardOfSKU("shoe"), "n2")
		<-time.After(time.Minute) // No later route change may wake the call.
		w.nodes["n1"].forward.metrics.leaderless = stallingGauge{}
		if out := w.nodes["n1"].do(time.Minute, order("k", 1)); out.Code != stock.OK {
			t.Error(out.Code)
		}
	})
}
