package simtest

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"holdfast/cluster/cart"
	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// Carts compete with each other and with single orders, on two shards without faults (R35).
func TestCartContention(t *testing.T) {
	longtest.SkipOutsideGate(t, "simulates several sales")
	t.Parallel()
	for name, scenario := range map[string]func(*twoShards){
		"crossing carts sell the last units":     (*twoShards).crossCarts,
		"failing carts refuse nothing":           func(s *twoShards) { s.failCarts(false) },
		"abandoned carts refuse nothing":         func(s *twoShards) { s.failCarts(true) },
		"carts with a sold-out line log nothing": (*twoShards).refuseCrowd,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			simulateTwoShards(t, *from, func(s *twoShards) time.Time {
				scenario(s)
				return time.Now()
			})
		})
	}
}

// patientClient waits long enough for all attempts of a cart.
func (s *twoShards) patientClient(id int) *client {
	c := s.newClient(id)
	c.timeout = 5 * time.Second
	return c
}

// stockOn creates a SKU whose holds outlast the run, and returns its name.
func (s *twoShards) stockOn(shard uint32, prefix string, units int64) string {
	name := s.nameOn(shard, prefix)
	s.patientClient(0).must(&ledger.Create{Spec: stock.Spec{
		SKU: name, Stock: units, Mode: stock.ModeHold, HoldTTLMS: 600_000, MaxQty: 1, LatePaymentMS: 100_000,
	}})
	return name
}

func cartOf(key string, skus ...string) *cart.Placement {
	p := &cart.Placement{Meta: ledger.Meta{Key: key}, User: key}
	for _, sku := range skus {
		p.Lines = append(p.Lines, cart.Line{SKU: sku, Qty: 1})
	}
	return p
}

// logged counts the commands in both logs that match.
func (s *twoShards) logged(match func(ledger.Command) bool) (n int) {
	for _, observer := range s.logs {
		for _, e := range observer.log() {
			n += len(slices.DeleteFunc(commandsOf(e.data), func(c ledger.Command) bool { return !match(c) }))
		}
	}
	return n
}

// crossCarts lets carts with different coordinators want the last units of both shards. Each enters
// at a leader, so it tends to get that shard's unit first, and to miss the other.
func (s *twoShards) crossCarts() {
	for round := range int64(12) {
		units, name := 1+round%3, func(prefix string) string { return fmt.Sprint(prefix, round) }
		left, right := s.stockOn(1, name("left"), units), s.stockOn(2, name("right"), units)
		coordinators := []string{s.stockOn(1, name("a"), 100), s.stockOn(2, name("b"), 100)}
		var codes syncList[stock.Code]
		var buyers sync.WaitGroup
		for i := range int(2 * units) {
			c := s.patientClient(10 + i)
			c.entry = s.leaderOf(uint32(1 + i%2))
			buyers.Go(func() {
				codes.add(c.do(context.Background(), "", cartOf(fmt.Sprint(name("k"), "-", i), coordinators[i%2], left, right)).Code)
			})
		}
		buyers.Wait()
		want := slices.Repeat([]stock.Code{stock.OK, stock.SoldOutPending}, int(units))
		if got := codes.all(); !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want))) {
			s.fail("carts for the last %d units got %v", units, got)
		}
	}
	if s.logged(func(c ledger.Command) bool { d, ok := c.(*ledger.Decide); return ok && !d.Commit }) == 0 {
		s.fail("no transaction was aborted, so the carts did not compete")
	}
}

// slowVote is a forwarder that runs a function before the votes of one SKU, after all other votes.
type slowVote struct {
	cart.Forwarder
	sku    string
	before func()
}

func (f slowVote) DoAll(ctx context.Context, rs []ledger.Request) []stock.Outcome {
	i := slices.IndexFunc(rs, func(r ledger.Request) bool { p, ok := r.(*ledger.Prepare); return ok && p.To.SKU == f.sku })
	if i < 0 {
		return f.Forwarder.DoAll(ctx, rs)
	}
	outs := f.Forwarder.DoAll(ctx, slices.Delete(slices.Clone(rs), i, i+1))
	f.before()
	return slices.Insert(outs, i, f.Forwarder.Do(ctx, rs[i]))
}

// failCarts sends each kind of request for a last unit that a failing cart has prepared. The prefix
// of the SKU makes it the cart's coordinator or a participant.
func (s *twoShards) failCarts(abandon bool) {
	c := s.patientClient(10)
	for _, prefix := range []string{"a", "z"} {
		for _, kind := range []string{"order", "retry", "late-payment"} {
			sku := s.stockOn(1, prefix+kind, 1)
			order := &ledger.Place{Meta: ledger.Meta{Key: "single", Retry: kind == "retry"}, SKU: sku, User: "single", Qty: 1}
			var request ledger.Request = order
			if kind == "late-payment" {
				order.HoldTTLMS = 50
				if o := c.must(order).Order; o != nil {
					request = &ledger.Pay{Order: o.ID, PaymentID: "late"}
				}
				s.await("the hold expires", time.Minute, func() bool { return c.view(sku).Available == 1 })
			}
			s.besideFailingCart(sku, abandon, func() {
				if out := c.do(context.Background(), sku, request); out.Code != stock.OK || out.Refund != nil {
					s.fail("%s for %s: got %v and the refund %+v", kind, sku, out.Code, out.Refund)
				}
			})
		}
	}
}

// besideFailingCart calls send while a cart has prepared the last unit of a SKU. A rival buys
// another line between its check and its vote. If abandon is set, the cart's client gives up too.
func (s *twoShards) besideFailingCart(sku string, abandon bool, send func()) {
	rival := s.patientClient(11)
	other, lost := s.stockOn(2, "m"+sku, 1), s.stockOn(2, "n"+sku, 1)
	ctx, cancel := within(5 * time.Second)
	defer cancel()
	prepared := make(chan struct{})
	entry := cart.New(cart.Config{Forwarder: slowVote{pick(rival.rng, s.all()).node().Inside().Forwarder, lost, func() {
		rival.must(&ledger.Place{Meta: ledger.Meta{Key: "rival"}, SKU: lost, User: "rival", Qty: 1})
		if k := rival.view(sku); k.Available != 0 {
			s.fail("the cart has not prepared the unit: %+v", k)
		}
		if abandon {
			cancel()
		}
		close(prepared)
		<-time.After(300 * time.Millisecond)
	}}})
	defer entry.Close()
	var buyer sync.WaitGroup
	buyer.Go(func() {
		want := []stock.Code{stock.SoldOutPending, stock.SoldOut}
		if abandon {
			want = []stock.Code{stock.OutcomeUnknown}
		}
		if out := entry.Place(ctx, cartOf("failing", sku, other, lost)); !slices.Contains(want, out.Code) {
			s.fail("the cart with %s got %v, want %v", sku, out.Code, want)
		}
	})
	select {
	case <-prepared:
		send()
	case <-time.After(time.Minute):
		s.fail("the cart with %s never voted", sku)
	}
	buyer.Wait()
	s.await("the cart has released its units", time.Second, func() bool { return rival.view(other).Available == 1 })
}

// refuseCrowd sends 10,000 carts whose coordinator or participant is sold out.
func (s *twoShards) refuseCrowd() {
	soldOut, others := s.stockOn(1, "m", 1), []string{s.stockOn(2, "a", 1), s.stockOn(2, "z", 1)}
	c := s.patientClient(10)
	if o := c.must(&ledger.Place{Meta: ledger.Meta{Key: "last"}, SKU: soldOut, User: "last", Qty: 1}).Order; o != nil {
		c.must(&ledger.Confirm{Order: o.ID, PaymentID: "paid"})
	}
	ofBuyers := func(c ledger.Command) bool { return steps[c.Kind()] != "" || c.Kind() == ledger.KindPlace }
	before := s.logged(ofBuyers)
	var buyers sync.WaitGroup
	for buyer := range 500 {
		entry := s.all()[buyer%3].node().Inside().Carts
		buyers.Go(func() {
			for i := range 20 {
				ctx, cancel := within(5 * time.Second)
				out := entry.Place(ctx, cartOf(fmt.Sprint("k", buyer, "-", i), soldOut, others[i%2]))
				cancel()
				if out.Code != stock.SoldOut || out.Detail.SKU != soldOut {
					s.fail("a cart got %v %+v, want sold_out for %s", out.Code, out.Detail, soldOut)
					return
				}
			}
		})
	}
	buyers.Wait()
	if n := s.logged(ofBuyers) - before; n != 0 {
		s.fail("the refused carts logged %d commands", n)
	}
}
