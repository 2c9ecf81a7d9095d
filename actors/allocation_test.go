package actors

import (
	"fmt"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// These tests run in virtual time.

func after(d time.Duration) stock.Time { return stock.TimeOf(time.Now().Add(d)) }

// raffle returns a SKU that is drawn in a minute, and closes in an hour.
func raffle(sku string, units int64, hot bool) *ledger.Create {
	c := spec(sku, units, hot)
	c.Spec.Allocation = stock.AllocationRaffle
	c.Spec.LimitPerUser = 1
	c.Seed = stock.Hash{1}
	c.Spec.DrawAt, c.Spec.ClosesAt = after(time.Minute), after(time.Hour)
	return c
}

func inVirtualTime(t *testing.T, test func(t *testing.T, n *node, hot bool)) {
	t.Parallel()
	forColdAndHot(t, func(t *testing.T, hot bool) {
		synctest.Test(t, func(t *testing.T) {
			n := start(t, nil)
			defer n.close()
			test(t, n, hot)
			n.sameAsReplay()
		})
	})
}

// enterCrowd places entries and cancels every second entry.
func (n *node) enterCrowd(sku string, entries int) {
	const group = 2000
	for first := 0; first < entries; first += group {
		var orders, cancels []ledger.Request
		for i := first; i < first+group; i++ {
			orders = append(orders, place(sku, fmt.Sprint("u", i), fmt.Sprint("k", i)))
		}
		for i, out := range n.gateway.DoAll(n.t.Context(), orders) {
			want(n.t, "an entry", out, stock.OK)
			if i%2 == 1 {
				cancels = append(cancels, &ledger.Cancel{Order: out.Order.ID})
			}
		}
		for _, out := range n.gateway.DoAll(n.t.Context(), cancels) {
			want(n.t, "a cancellation", out, stock.OK)
		}
	}
}

// mostRowsPerEntry replays the log, and returns the most orders that a log entry with an Expire
// changed.
func (n *node) mostRowsPerEntry() (most int) {
	book := ledger.NewBook()
	n.log.each(n.t, func(index uint64, h ledger.Header, c ledger.Command, _ bool) {
		book.Apply(book.Begin(h, index), c)
		if isA[*ledger.Expire](c) {
			most = max(most, len(book.Changes(ledger.Span{Since: index - 1, Durable: index - 1, Limit: math.MaxInt}).Orders))
		}
	})
	return most
}

// The leader ranks, grants and ends a crowd of entries in short commands, and rests in between.
func TestAllocationSteps(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, n *node, hot bool) {
		entries, batch := longtest.Or(50_000, 16_000), stock.DefaultSettings().ExpiryBatch
		c := raffle("shoe", 2*batch, hot)
		c.Spec.HoldTTLMS = (40 * time.Minute).Milliseconds()
		n.must(c)
		n.must(spec("hat", 1, false))
		n.enterCrowd("shoe", entries)
		n.wantNoExpiryUntil(c.Spec.DrawAt)

		n.log.slow(time.Millisecond)
		advance(3 * time.Millisecond)
		n.must(place("hat", "ada", "k"))
		if a := n.available("shoe"); a.Held != 0 || n.expiries() == 0 {
			t.Errorf("the other SKU did not sell during the ranking: %+v after %d commands", a, n.expiries())
		}
		advance(20 * time.Minute) // The hold of the other SKU ends.
		if a := n.available("shoe"); a.Held != 2*batch || a.Entries != int64(entries/2)-2*batch {
			t.Errorf("after the draw: %+v", a)
		}
		n.wantNoExpiryUntil(c.Spec.DrawAt.Add(c.Spec.HoldTTLMS))
		advance(time.Minute)
		n.wantNoExpiryUntil(c.Spec.ClosesAt)
		advance(time.Hour)
		if a := n.available("shoe"); a.Held != 0 || a.Entries != 0 {
			t.Errorf("after the end: %+v", a)
		}
		n.wantNoExpiryUntil(after(time.Hour))
		if most := n.mostRowsPerEntry(); int64(most) < batch || int64(most) > 2*batch {
			t.Errorf("a command changed %d rows", most)
		}
	})
}

// wantNoExpiryUntil advances to just before a time, and requires that the leader proposes no step.
func (n *node) wantNoExpiryUntil(at stock.Time) {
	n.t.Helper()
	before := n.expiries()
	advance(time.Until(at.Std()) - time.Millisecond)
	if got := n.expiries() - before; got != 0 {
		n.t.Errorf("%d commands before %v", got, at.Std())
	}
}

func (n *node) wantState(id stock.OrderID, state stock.State) {
	n.t.Helper()
	if o := n.must(&ledger.GetOrder{Order: id}).Order; o.State != state {
		n.t.Errorf("order %v is %v, want %v", id, o.State, state)
	}
}

// A SKU without stock, a frozen SKU and a SKU without its public value propose nothing, and
// continue after the command that they wait for.
func TestAllocationStepsWaitForACommand(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, n *node, hot bool) {
		awaiting := raffle("awaiting", 1, hot)
		awaiting.Spec.PublicSource = "the lottery"
		var entries []stock.OrderID
		for _, c := range []*ledger.Create{raffle("empty", 0, hot), raffle("frozen", 1, hot), awaiting} {
			n.must(c)
			entries = append(entries, n.must(place(c.Spec.SKU, "ada", "k")).Order.ID)
		}
		n.must(&ledger.Freeze{SKU: "frozen", Frozen: true})
		advance(2 * time.Minute)
		n.wantNoExpiryUntil(after(30 * time.Minute))
		for i, resume := range []ledger.Request{
			&ledger.Adjust{Meta: ledger.Meta{Key: "a"}, SKU: "empty", Delta: 1},
			&ledger.Freeze{SKU: "frozen"},
			&ledger.SubmitDraw{SKU: "awaiting", PublicValue: "7"},
		} {
			n.wantState(entries[i], stock.StateEntered)
			n.must(resume)
			advance(releaseLag)
			n.wantState(entries[i], stock.StateHeld)
		}
	})
}

func TestNewLeaderContinuesTheDraw(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, n *node, hot bool) {
		n.must(raffle("shoe", 1, hot))
		id := n.must(place("shoe", "ada", "k")).Order.ID
		n.depose(2)
		n.wantNoExpiryUntil(after(20 * time.Minute))
		n.elect(3, false)
		advance(time.Second)
		if o := n.must(&ledger.GetOrder{Order: id}).Order; o.State != stock.StateHeld || o.ExpiresAt < after(9*time.Minute) {
			t.Errorf("the outage has cost the winner time: %+v", o)
		}
	})
}

// job returns a SKU that closes in a minute, and is due for its deletion a minute later.
func job(hot bool) *ledger.Create {
	c := spec("job", 1, hot)
	c.Spec.ClosesAt, c.Spec.DeleteAfterMS = after(time.Minute), time.Minute.Milliseconds()
	return c
}

// flushFor lets time pass while storage keeps up.
func (n *node) flushFor(d time.Duration) {
	for range d / time.Second {
		n.flushed(n.lastApplied())
		advance(time.Second)
	}
}

func (n *node) wantJob(when string, code stock.Code) {
	n.t.Helper()
	want(n.t, when, n.do(&ledger.GetSKU{SKU: "job"}), code)
}

func (n *node) deletions() int { return n.log.count(n.t, isA[*ledger.Delete]) }

func TestTimedDeletionLeavesNothingBehind(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, n *node, hot bool) {
		n.must(job(hot))
		n.must(&ledger.Confirm{Order: n.must(place("job", "ada", "k")).Order.ID, PaymentID: "p"})
		n.flushFor(2*time.Minute - time.Second)
		n.wantJob("before its time", stock.OK)
		n.flushFor(time.Minute)
		n.wantJob("after its time", stock.SKUNotFound)
		ledgers := 0
		count := &visitor{book: func(b *ledger.Book) { b.Each(func(*ledger.Ledger) { ledgers++ }) }}
		if err := n.replica.visit(t.Context(), count); err != nil {
			t.Fatal(err)
		}
		if ledgers != 0 || n.hotActors() != 0 || n.deletions() != 1 {
			t.Errorf("%d ledgers and %d actors after %d deletions", ledgers, n.hotActors(), n.deletions())
		}
	})
}

func TestTimedDeletionWaitsForAHold(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, n *node, hot bool) {
		n.must(job(hot))
		id := n.must(place("job", "ada", "k")).Order.ID
		n.flushFor(3 * time.Minute)
		if n.deletions() > 7 {
			t.Errorf("%d attempts in a minute", n.deletions())
		}
		n.must(&ledger.Confirm{Order: id, PaymentID: "p"})
		n.flushFor(15 * time.Second)
		n.wantJob("after the payment", stock.SKUNotFound)
	})
}

func TestTimedDeletionFollowsAPatch(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, n *node, hot bool) {
		n.must(job(hot))
		n.must(&ledger.Update{SKU: "job", Patch: stock.Patch{DeleteAfterMS: new(int64(0))}})
		n.flushFor(3 * time.Minute)
		n.wantJob("without the setting", stock.OK)
		n.must(&ledger.Update{SKU: "job", Patch: stock.Patch{DeleteAfterMS: new(int64(1000))}})
		n.flushFor(15 * time.Second)
		n.wantJob("with the setting", stock.SKUNotFound)
	})
}

// A delayed timed deletion spares the successor, although that is past its own time too.
func TestTimedDeletionSparesTheSuccessor(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, n *node, hot bool) {
		c := job(hot)
		first := n.must(c).SKU.Number
		n.flushFor(3 * time.Minute)
		successor := &ledger.Create{Spec: c.Spec}
		keep := &ledger.Update{SKU: "job", Patch: stock.Patch{DeleteAfterMS: new(int64(0))}}
		n.inOneEntry(successor, &ledger.Delete{SKU: "job", Purge: true, Number: first}, keep)
		n.wantJob("the successor", stock.OK)
	})
}

func TestTimedDeletionSurvivesALostProposalAndALeaderChange(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, n *node, hot bool) {
		n.must(job(hot))
		n.flushFor(time.Minute)
		n.depose(2)
		advance(5 * time.Minute)
		if n.deletions() != 0 {
			t.Error("a follower proposed the deletion")
		}
		lost := false
		n.log.decide(func(data []byte) (bool, error) {
			p, _ := ledger.DecodeProposal(data)
			if !lost && len(p.Commands) > 0 && isA[*ledger.Delete](p.Commands[0]) {
				lost = true
				return false, stock.ErrNotExecuted
			}
			return true, nil
		})
		n.elect(3, false)
		n.flushFor(30 * time.Second)
		n.wantJob("in the next term", stock.SKUNotFound)
		if !lost {
			t.Error("vacuous: no proposal was lost")
		}
	})
}

func TestErasureCancelsEntriesAtOnce(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, n *node, hot bool) {
		n.must(raffle("shoe", 2, hot))
		n.must(place("shoe", "ada", "k1"))
		n.must(place("shoe", "bob", "k2"))
		if got := *n.must(&ledger.EraseUser{User: "ada"}).Erased; got != (stock.Erased{SKUs: 1, Orders: 1, Entries: 1}) {
			t.Errorf("the erasure has matched %+v", got)
		}
		if actors := n.hotActors(); (actors == 1) != hot {
			t.Errorf("%d hot actors after the erasure", actors)
		}
		advance(time.Second)
		if a := n.available("shoe"); a.Entries != 1 {
			t.Errorf("before the draw: %+v", a)
		}
		advance(time.Minute)
		if a := n.available("shoe"); a.Held != 1 {
			t.Errorf("after the draw: %+v", a)
		}
	})
}
