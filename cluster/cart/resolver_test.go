package cart

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// recipients are the three shards of a resolver. The coordinators are on shard 1.
type recipients struct {
	*Resolver
	log bytes.Buffer

	mu sync.Mutex // guards the fields below
	// codes has the outcome of a Resolve for a SKU, if that is not OK.
	codes map[string]stock.Code
	// dead is a shard that answers nothing, or 0.
	dead uint32
	// doneFails counts the next Done commands that are not executed.
	doneFails    int
	received     map[string]int // by "resolve ORDER/SEQ SKU" and "done ORDER/SEQ"
	largestBatch int
}

func threeShards(p stock.Partition) uint32 { return uint32(p)%3 + 1 }

// skuOnShard returns a name that starts with prefix.
func skuOnShard(prefix string, shard uint32) string {
	for threeShards(stock.PartitionOf(prefix)) != shard {
		prefix += "x"
	}
	return prefix
}

// withResolver runs a test in virtual time.
func withResolver(t *testing.T, test func(t *testing.T, r *recipients)) {
	synctest.Test(t, func(t *testing.T) {
		r := &recipients{codes: make(map[string]stock.Code), received: make(map[string]int)}
		r.Resolver = NewResolver(ResolverConfig{Shards: 3, ShardOf: threeShards, Logger: slog.New(slog.NewTextHandler(&r.log, nil))})
		r.Start(r)
		defer r.Close()
		test(t, r)
	})
}

func (r *recipients) Do(ctx context.Context, req ledger.Request) stock.Outcome {
	return r.DoAll(ctx, []ledger.Request{req})[0]
}

func (r *recipients) DoAll(ctx context.Context, requests []ledger.Request) (outs []stock.Outcome) {
	r.mu.Lock()
	r.largestBatch = max(r.largestBatch, len(requests))
	dead := r.dead == threeShards(requests[0].Target().Partition())
	for _, req := range requests {
		outs = append(outs, stock.Outcome{Code: r.answerLocked(req)})
	}
	r.mu.Unlock()
	if dead {
		<-ctx.Done()
		return slices.Repeat([]stock.Outcome{{Code: stock.OutcomeUnknown}}, len(requests))
	}
	return outs
}

func (r *recipients) DoEach(ctx context.Context, rs []ledger.Request, onOutcome func(int, stock.Outcome)) {
	for i, out := range r.DoAll(ctx, rs) {
		onOutcome(i, out)
	}
}

func (r *recipients) answerLocked(req ledger.Request) stock.Code {
	if c, ok := req.(*ledger.Resolve); ok {
		r.received[fmt.Sprintf("resolve %d/%d %s", c.Order.Counter, c.Seq, c.Part.SKU)]++
		return max(r.codes[c.Part.SKU], stock.OK)
	}
	if c, ok := req.(*ledger.Forget); ok {
		r.received["forget "+c.To.SKU]++
		return max(r.codes[c.To.SKU], stock.OK)
	}
	c := req.(*ledger.Done)
	r.received[fmt.Sprintf("done %d/%d", c.Order.Counter, c.Seq)]++
	if r.doneFails > 0 {
		r.doneFails--
		return stock.NoLeader
	}
	return stock.OK
}

// change alters the shards' behaviour.
func (r *recipients) change(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f()
}

// count returns how often a message has been sent, once the resolver is idle.
func (r *recipients) count(format string, args ...any) int {
	synctest.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.received[fmt.Sprintf(format, args...)]
}

func (r *recipients) report(term context.Context, d *stock.Decision) {
	r.Report(term, d.Order, d, stock.TimeOf(time.Now()))
}

// decisionNow returns the second decision of an order, long after its transaction.
func decisionNow(counter uint64, state stock.State, skus ...string) *stock.Decision {
	now := stock.TimeOf(time.Now())
	d := &stock.Decision{Since: now}
	d.Status = stock.Status{Order: stock.OrderID{SKU: 1, Counter: counter}, Seq: 2, Until: now.Add(-60_000), State: state}
	for _, sku := range skus {
		d.To = append(d.To, stock.Part{Address: stock.Address{SKU: sku, Number: 1}, Units: []stock.Units{{Qty: 1}}})
	}
	return d
}

func TestResolverLeavesADecisionToItsEntryNodeFirst(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		state  stock.State
		change func(*stock.Decision)
		wait   time.Duration
	}{
		"a payment":             {stock.StateConfirmed, func(*stock.Decision) {}, resolveAfter},
		"an abort after a vote": {0, func(d *stock.Decision) { d.Until = d.Since.Add(4000) }, resolveAfter},
		"an expiry":             {stock.StateExpired, func(*stock.Decision) {}, 0},
		"a placement times out": {0, func(d *stock.Decision) { d.Until = d.Since }, 0},
		"a change times out":    {stock.StateHeld, func(d *stock.Decision) { d.Until = d.Since }, 0},
		"an earlier leader's":   {stock.StateConfirmed, func(d *stock.Decision) { d.Since -= 1000 }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			withResolver(t, func(t *testing.T, r *recipients) {
				d := decisionNow(1, row.state, "shoe")
				row.change(d)
				r.report(t.Context(), d)
				if row.wait > 0 {
					<-time.After(row.wait - time.Millisecond)
					if r.count("resolve 1/2 shoe") != 0 {
						t.Error("sent too early")
					}
					<-time.After(time.Millisecond)
				}
				if r.count("resolve 1/2 shoe") != 1 || r.count("done 1/2") != 1 || r.oldest() != 0 {
					t.Errorf("after %v: %v", row.wait, r.received)
				}
			})
		})
	}
}

func TestResolverDropsWhatIsNoLongerItsJob(t *testing.T) {
	t.Parallel()
	withResolver(t, func(t *testing.T, r *recipients) {
		done := decisionNow(1, stock.StateHeld, "shoe")
		r.report(t.Context(), done)
		r.Report(t.Context(), done.Order, nil, done.Since)
		term, depose := context.WithCancel(t.Context())
		r.report(term, decisionNow(2, stock.StateHeld, "shoe"))
		depose()
		<-time.After(time.Minute)
		if r.count("resolve 1/2 shoe")+r.count("resolve 2/2 shoe") != 0 || len(r.orders) != 0 {
			t.Errorf("sent %v, and kept %d orders", r.received, len(r.orders))
		}
	})
}

func TestDeadShardAndBrokenSKUDelayNoOther(t *testing.T) {
	t.Parallel()
	withResolver(t, func(t *testing.T, r *recipients) {
		dead := skuOnShard("dead", 2)
		broken := skuOnShard("broken", 3)
		healthy := skuOnShard("healthy", 3)
		r.change(func() { r.dead, r.codes[broken] = 2, stock.Frozen })
		const last = 2*maxResolves + 1
		for i := uint64(1); i <= last; i++ {
			r.report(t.Context(), decisionNow(i, stock.StateExpired, dead, broken, healthy))
		}
		r.report(t.Context(), decisionNow(last+1, stock.StateExpired, healthy))
		if r.count("resolve %d/2 %s", last, healthy) != 1 || r.count("done %d/2", last+1) != 1 {
			t.Error("the healthy SKU was delayed")
		}
		<-time.After(4 * resolveTimeout)
		if r.count("resolve %d/2 %s", last, dead) == 0 {
			t.Error("the last order got no turn at the dead shard")
		}
		if r.count("done 1/2") != 0 || r.oldest() != 4*resolveTimeout {
			t.Errorf("a decision counts as acknowledged; the oldest is %v old", r.oldest())
		}
		r.change(func() { r.dead, r.codes[broken] = 0, stock.OK })
		<-time.After(resolveTimeout + 2*resolveAfter)
		if r.count("done %d/2", last) != 1 || r.count("resolve 1/2 %s", healthy) != 1 || r.oldest() != 0 {
			t.Errorf("after the repair, the oldest decision is %v old", r.oldest())
		}
		if r.largestBatch > maxResolves {
			t.Errorf("%d messages were in flight to one shard", r.largestBatch)
		}
	})
}

func TestNewerDecisionIsDeliveredAnew(t *testing.T) {
	t.Parallel()
	withResolver(t, func(t *testing.T, r *recipients) {
		dead, healthy := skuOnShard("dead", 2), skuOnShard("healthy", 3)
		r.change(func() { r.dead = 2 })
		r.report(t.Context(), decisionNow(1, stock.StateExpired, dead, healthy))
		synctest.Wait()
		newer := decisionNow(1, stock.StateExpired, dead, healthy)
		newer.Seq++
		r.change(func() { r.dead, r.doneFails = 0, 1 })
		r.report(t.Context(), newer)
		<-time.After(resolveTimeout + resolveAfter)
		if r.count("resolve 1/3 %s", healthy) != 1 || r.count("done 1/2") != 0 || r.count("done 1/3") != 2 {
			t.Error(r.received)
		}
	})
}

func TestReturnOfAnEvictedRowIsLogged(t *testing.T) {
	t.Parallel()
	withResolver(t, func(t *testing.T, r *recipients) {
		r.change(func() { r.codes["shoe"], r.codes["sock"] = stock.OrderNotFound, stock.OrderNotFound })
		d := decisionNow(1, stock.StateConfirmed, "shoe", "sock")
		d.To[0].Units[0].Returned = 1
		r.report(t.Context(), d)
		<-time.After(resolveAfter)
		if r.count("done 1/2") != 1 {
			t.Error("a missing row did not count as acknowledged")
		}
		if log := r.log.String(); !strings.Contains(log, "sku=shoe") || strings.Contains(log, "sock") {
			t.Errorf("log: %q", log)
		}
	})
}

func TestForgetIsRepeatedUntilItIsAcknowledged(t *testing.T) {
	t.Parallel()
	withResolver(t, func(t *testing.T, r *recipients) {
		r.change(func() { r.codes["shoe"] = stock.NoLeader })
		d := decisionNow(1, 0, "shoe", "sock")
		d.Forget = true
		r.report(t.Context(), d)
		if r.count("forget shoe") != 1 || r.count("done 1/2") != 0 {
			t.Errorf("without an acknowledgement: %v", r.received)
		}
		r.change(func() { r.codes["shoe"] = stock.OK })
		<-time.After(resolveAfter)
		if r.count("forget shoe") != 2 || r.count("forget sock") != 1 || r.count("done 1/2") != 1 {
			t.Error(r.received)
		}
	})
}
