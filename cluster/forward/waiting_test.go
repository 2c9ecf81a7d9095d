package forward

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// prepareLastShoe creates a SKU with one unit, lets a cart prepare it, and returns the abort.
func (w *world) prepareLastShoe() *ledger.Resolve {
	w.create("shoe", 1)
	status := stock.Status{
		Order: stock.OrderID{Issuer: 1, Partition: stock.PartitionOf("cap"), SKU: 9, Counter: 1},
		Seq:   2, Until: stock.TimeOf(time.Now()).Add(stock.TransactionMS),
	}
	shoe := stock.Address{SKU: "shoe", Number: 1}
	w.must(&ledger.Prepare{To: shoe, Ask: ledger.Ask{Order: status.Order, User: "ann", Lines: []stock.Wanted{{Qty: 1}}}, Seq: 1, Until: status.Until})
	return &ledger.Resolve{Status: status, Part: stock.Part{Address: shoe}}
}

func TestBusyRequestIsRetried(t *testing.T) {
	t.Parallel()
	for _, leader := range []string{"n1", "n2"} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 1, 2)
			defer w.close()
			abort, entry := w.prepareLastShoe(), w.nodes["n1"]
			w.lead(w.shardOfSKU("shoe"), leader)
			if out := entry.do(100*time.Millisecond, order("hasty", 1)); out.Code != stock.DeadlineExceeded {
				t.Errorf("leader %s: an order without time to wait: %v", leader, out.Code)
			}
			answer := make(chan stock.Outcome, 1)
			w.wg.Go(func() { answer <- entry.do(5*time.Second, order("patient", 1)) })
			pass(300 * time.Millisecond)
			entry.do(time.Second, abort)
			if out := <-answer; out.Code != stock.OK || w.entries["patient"] != 1 {
				t.Errorf("leader %s: %v after %d entries", leader, out.Code, w.entries["patient"])
			}
		})
	}
}

func TestBusyRequestsHaveASeparateBound(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, 1, func(c *Config) { c.MaxLeaderless, c.maxBusy = 1, 32 })
		defer w.close()
		w.prepareLastShoe()
		w.lead(w.shardOfSKU("shoe"), "n1")
		send := func(caller string, i int) chan stock.Outcome {
			c, answer := order(fmt.Sprint("k", i), 1), make(chan stock.Outcome, 1)
			c.Caller = caller
			w.wg.Go(func() { answer <- w.nodes["n1"].do(time.Minute, c) })
			synctest.Wait()
			return answer
		}
		flood := send("partner", 0)
		for i := 1; len(flood) == 0 && i <= 32; i++ {
			flood = send("partner", i)
		}
		if out := <-flood; out.Code != stock.Overloaded || out.Detail.Bound != boundBusy {
			t.Errorf("the flood ends with %+v, want %s", out, boundBusy)
		}
		if out := <-send("shop", 100); out.Code != stock.SoldOutPending {
			t.Errorf("another caller's order: %v, want the refusal after the wait", out.Code)
		}
		w.wg.Wait()
		if total := w.nodes["n1"].forward.waiting[forDecision].total; total != 0 {
			t.Errorf("%d requests still count as waiting", total)
		}
	})
}

func TestCompletionIsCountedApart(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1, 1, func(c *Config) { c.MaxForwarded = 2 })
	defer w.close()
	o := w.nodes["n1"].forward.outbox
	for i, row := range []struct {
		class ledger.Class
		count int
		bound string
	}{
		{ledger.Client, 2, ""}, {ledger.Completion, ledger.CompletionLimit(2), ""},
		{ledger.Completion, 1, boundForwarded}, {ledger.Operator, operatorRequests, ""},
	} {
		key := laneKey{node: "n2", shard: 1, class: row.class}
		o.lanes[key] = &lane{laneKey: key, senders: o.f.cfg.maxFrames}
		if bound := o.post(key, &batch{count: row.count, onDone: func(delivery) {}}); bound != row.bound {
			t.Errorf("request %d: bound %q, want %q", i, bound, row.bound)
		}
	}
}

func TestCompletionWaitsForALeaderOnADrainingNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, 2, func(c *Config) { c.MaxLeaderless = 0 })
		defer w.close()
		abort := w.prepareLastShoe()
		w.nodes["n1"].forward.Drain()
		time.AfterFunc(time.Second, func() { w.lead(w.shardOfSKU("shoe"), "n2") })
		if out := w.nodes["n1"].do(time.Minute, abort); out.Code != stock.OK {
			t.Error(out.Code)
		}
	})
}

func TestResponseThatExceedsAFrameIsSplit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, 2, func(c *Config) { c.maxResponseBytes = 512 })
		defer w.close()
		w.create("shoe", 20)
		w.lead(w.shardOfSKU("shoe"), "n2")
		var orders []ledger.Request
		for i := range 20 {
			orders = append(orders, order(fmt.Sprint("k", i), 1))
		}
		for i, out := range w.nodes["n1"].forward.DoAll(context.Background(), orders) {
			if out.Code != stock.OK || out.Replayed || out.Order.User != fmt.Sprint("k", i) {
				t.Errorf("order %d: %+v", i, out)
			}
		}
		if w.asked("n2") < 2 {
			t.Error("the response was not split")
		}
	})
}

func TestLargestBeginCanBeForwarded(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("x", stock.MaxNameBytes)
	begin := &ledger.BeginPlace{
		Meta: ledger.Meta{Caller: long, Key: long}, SKU: long, User: strings.Repeat("x", stock.MaxUserBytes),
		ClientRef: strings.Repeat("x", stock.MaxClientRefBytes),
	}
	for i := range stock.MaxLines {
		at := stock.Address{SKU: fmt.Sprintf("%0*d", stock.MaxNameBytes, i), Number: math.MaxUint32}
		line := stock.Wanted{SKU: at.SKU, Ref: long[:stock.MaxRefBytes], AnyOf: slices.Repeat([]string{long}, stock.MaxAnyOf), Qty: stock.MaxStock}
		line.Discounts = stock.DiscountsOf(slices.Repeat([]stock.Discount{{Promotion: line.Ref, Amount: stock.MaxAmount}}, stock.MaxDiscounts))
		begin.Plan.Parts = append(begin.Plan.Parts, stock.WantedPart{Address: at, Lines: []stock.Wanted{line}})
	}
	for range stock.MaxLines {
		begin.Plan.Dropped = append(begin.Plan.Dropped, stock.DroppedLine{SKU: long, Variant: long, Ref: long[:stock.MaxRefBytes], Code: stock.SoldOut})
	}
	size := int64(len(must(t)(ledger.AppendRequest(nil, begin))))
	if room := ledger.Party(long).Room(0, MinForwardedBytes); size > min(room, ledger.MaxCommandBytes) {
		t.Errorf("a Begin has %d bytes, and a caller has room for %d", size, room)
	}
}
