package forward

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"holdfast/cluster/meta"
	"holdfast/cluster/peer"
	"holdfast/stock"
	"holdfast/stock/ledger"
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

func TestFramesBoundTheirPages(t *testing.T) {
	w := newWorld(t, 1, 1)
	defer w.close()
	o := w.nodes["n1"].forward.outbox
	l := &lane{laneKey: laneKey{node: "n2", shard: 1, listings: true}, senders: 1}
	pageBytes, deadline := ledger.MaxPageBytes(&ledger.ListOrders{Limit: stock.MaxPageSize / 3}), time.Now().Add(time.Hour)
	for range 5 {
		l.batches = append(l.batches, &batch{count: 1, pageBytes: pageBytes, deadline: deadline})
	}
	_, fr, _, _ := o.gather(l)
	defer fr.cancel()
	if len(fr.batches) != 2 {
		t.Errorf("one frame asks for %d pages of %d bytes", len(fr.batches), pageBytes)
	}
}

func TestOperatorRequestsPassFullOutbox(t *testing.T) {
	w := newWorld(t, 1, 1, func(c *Config) { c.MaxForwarded = 2 })
	defer w.close()
	o := w.nodes["n1"].forward.outbox
	const half = operatorRequests / 2
	for i, row := range []struct {
		class ledger.Class
		count int
		bound string
	}{
		{ledger.Client, 2, ""}, {ledger.Client, 1, boundForwarded}, {ledger.Catalogue, 1, boundForwarded},
		{ledger.WaitingRoom, half, ""}, {ledger.WaitingRoom, 1, boundForwarded},
		{ledger.Operator, half, ""}, {ledger.Client, 1, boundForwarded}, {ledger.Operator, 1, boundForwarded},
	} {
		key := laneKey{node: "n2", shard: 1, class: row.class}
		o.lanes[key] = &lane{laneKey: key, senders: o.f.cfg.maxFrames}
		if bound := o.post(key, &batch{count: row.count, onDone: func(delivery) {}}); bound != row.bound {
			t.Errorf("request %d: bound %q, want %q", i, bound, row.bound)
		}
	}
}

func TestOneCallerLeavesRoomInTheForwarder(t *testing.T) {
	for bound, change := range map[string]func(*Config){
		boundForwarded:      func(c *Config) { c.MaxForwarded = 32 },
		boundForwardedBytes: func(c *Config) { c.MaxForwardedBytes = 4 * MaxRequestBytes },
		boundLeaderless:     func(c *Config) { c.MaxLeaderless = 32 },
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 1, 2, change)
			defer w.close()
			w.create("shoe", 1000)
			if bound != boundLeaderless {
				w.lead(w.shardOfSKU("shoe"), "n2")
				w.nodes["n2"].stop()
			}
			send := func(caller string, i int) chan stock.Outcome {
				c, answer := order(fmt.Sprint("k", i), 1), make(chan stock.Outcome, 1)
				c.Caller = caller
				w.wg.Go(func() { answer <- w.nodes["n1"].do(time.Minute, c) })
				synctest.Wait()
				return answer
			}
			flood := send("partner", 0)
			for i := 1; len(flood) == 0; i++ {
				flood = send("partner", i)
			}
			if out := <-flood; out.Code != stock.Overloaded || out.Detail.Bound != bound {
				t.Errorf("the flood ends with %+v, want %s", out, bound)
			}
			shop := send("shop", 1000)
			w.nodes["n2"].resume()
			w.lead(w.shardOfSKU("shoe"), "n2")
			if out := <-shop; out.Code != stock.OK {
				t.Errorf("%s: the shop's order: %+v", bound, out)
			}
		})
	}
}

// heldPeers records the calls and answers none.
type heldPeers struct{ calls chan peer.Request }

func (p heldPeers) Call(ctx context.Context, _, _ string, r peer.Request) ([]byte, error) {
	p.calls <- r
	<-ctx.Done()
	return nil, ctx.Err()
}

// withHeldPeers gives test the node n1, while n2 leads every shard and is silent.
func withHeldPeers(t *testing.T, test func(t *testing.T, w *world, n *node, calls chan peer.Request)) {
	synctest.Test(t, func(t *testing.T) {
		peers := heldPeers{make(chan peer.Request, 4*maxLookups)}
		w := newWorld(t, 1, 2, func(c *Config) { c.Peers = peers })
		defer w.close()
		for shard := range w.shards {
			w.lead(shard, "n2")
		}
		test(t, w, w.nodes["n1"], peers.calls)
	})
}

// The leader admits a frame like its first request, so each class needs its own frames.
func TestReadsDoNotDelayReservedRequests(t *testing.T) {
	withHeldPeers(t, func(t *testing.T, w *world, n *node, calls chan peer.Request) {
		for range n.forward.cfg.maxFrames + 1 {
			w.wg.Go(func() { n.do(time.Second, &ledger.GetSKU{SKU: "shoe"}) })
			synctest.Wait()
		}
		for _, r := range []ledger.Request{&ledger.SyncQueue{SKU: "shoe"}, &ledger.Freeze{SKU: "shoe"}} {
			before := len(calls)
			w.wg.Go(func() { n.do(time.Second, r) })
			synctest.Wait()
			if len(calls) != before+1 {
				t.Errorf("%T waits for a frame of reads", r)
			}
		}
	})
}

func TestListingsAndLookupsLeavePeerCalls(t *testing.T) {
	withHeldPeers(t, func(t *testing.T, w *world, n *node, calls chan peer.Request) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		for range maxLookups + 10 {
			w.wg.Go(func() { n.forward.RemoteAvailability(ctx, "guess") })
		}
		for range maxListings + 10 {
			w.wg.Go(func() { _, _, _ = n.forward.SKUs(ctx, "", 10, stock.SKUFilter{}) })
		}
		synctest.Wait()
		if len(calls) != maxLookups+maxListings {
			t.Errorf("%d calls are in flight, want %d", len(calls), maxLookups+maxListings)
		}
	})
}

func TestBrowsersLeaveLookupsToKeys(t *testing.T) {
	withHeldPeers(t, func(t *testing.T, w *world, n *node, calls chan peer.Request) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		for range maxLookups {
			w.wg.Go(func() { n.forward.PublicAvailability(ctx, "guess") })
		}
		synctest.Wait()
		w.wg.Go(func() { n.forward.RemoteAvailability(ctx, "shoe") })
		synctest.Wait()
		if len(calls) != maxPublicLookups+1 {
			t.Errorf("%d calls are in flight, want %d", len(calls), maxPublicLookups+1)
		}
	})
}

// fixedReply answers every call with the same availability.
type fixedReply availabilityReply

func (r fixedReply) Call(context.Context, string, string, peer.Request) ([]byte, error) {
	return meta.EncodeMessage(new(availabilityReply(r)))
}

func TestAnyReplicaDecidesPublicAvailability(t *testing.T) {
	for name, c := range map[string]struct {
		reply         fixedReply
		public, keyed stock.Code
	}{
		"a follower with the SKU":    {fixedReply{HasReplica: true, Known: true}, stock.OK, stock.OK},
		"a follower without the SKU": {fixedReply{HasReplica: true}, stock.SKUNotFound, stock.NoLeader},
		"a node without a replica":   {fixedReply{}, stock.NoLeader, stock.NoLeader},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 1, 2, func(config *Config) { config.Peers = c.reply })
			defer w.close()
			w.lead(w.shardOfSKU("shoe"), "n2")
			_, public := w.nodes["n1"].forward.PublicAvailability(t.Context(), "shoe")
			_, keyed := w.nodes["n1"].forward.RemoteAvailability(t.Context(), "shoe")
			if public != c.public || keyed != c.keyed {
				t.Errorf("%s: %v without a key and %v with a key", name, public, keyed)
			}
		})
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

func TestShadowGetsAQuarterOfTheForwarder(t *testing.T) {
	for bound, change := range map[string]func(*Config){
		boundForwarded:      func(c *Config) { c.MaxForwarded = 32 },
		boundForwardedBytes: func(c *Config) { c.MaxForwardedBytes = MaxRequestBytes },
		boundLeaderless:     func(c *Config) { c.MaxLeaderless = 32 },
	} {
		synctest.Test(t, func(t *testing.T) {
			w, shadow := newWorld(t, 1, 2, change), stock.ShadowName("shoe")
			defer w.close()
			w.create("shoe", 1000)
			w.create(shadow, 1000)
			if bound != boundLeaderless {
				w.lead(w.shardOfSKU("shoe"), "n2")
				w.nodes["n2"].stop()
			}
			send := func(r ledger.Request) chan stock.Outcome {
				answer := make(chan stock.Outcome, 1)
				w.wg.Go(func() { answer <- w.nodes["n1"].do(time.Minute, r) })
				synctest.Wait()
				return answer
			}
			var flood chan stock.Outcome
			sent := 0
			for ; len(flood) == 0; sent++ {
				c := order(fmt.Sprint("k", sent), 1)
				c.SKU = shadow
				flood = send(c)
			}
			if out := <-flood; sent == 1 || out.Code != stock.Overloaded || out.Detail.Bound != ledger.BoundShadowPending {
				t.Errorf("%s: shadow order %d ends with %+v", bound, sent, out)
			}
			passing := []chan stock.Outcome{send(&ledger.Delete{SKU: shadow})}
			for i := range 2 * sent {
				passing = append(passing, send(order(fmt.Sprint("r", i), 1)))
			}
			w.nodes["n2"].resume()
			w.lead(w.shardOfSKU("shoe"), "n2")
			for i, answer := range passing {
				if out := <-answer; out.Code != stock.OK {
					t.Errorf("%s: request %d behind the flood: %v", bound, i, out.Code)
				}
			}
		})
	}
}
