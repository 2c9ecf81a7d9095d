package ledger

import (
	"testing"

	"holdfast/stock"
)

// longAfter is later than closing by more than the retention.
const longAfter = closing + 30*86_400_000

func (b ballot) setFrozen(now stock.Time, frozen bool) {
	b.t.Helper()
	b.want(now, &Freeze{SKU: "tea", Frozen: frozen}, stock.OK)
}

// threeEntrants returns a ballot whose entries rank in log order.
func threeEntrants(t *testing.T, spec stock.Spec) ballot {
	b := newBallot(t, spec)
	for i, user := range []string{"ann", "bob", "cy"} {
		b.enter(entering, user, 1, PlaceOptions{Score: int32(3 - i)})
	}
	return b
}

func TestFreezeLetsNoEntryLose(t *testing.T) {
	t.Parallel()
	t.Run("over the draw and the end", func(t *testing.T) {
		spec := byScore(2)
		spec.DrawAt = closing
		b := threeEntrants(t, spec)
		b.setFrozen(entering, true)
		b.wantStates(longAfter, stock.StateEntered, stock.StateEntered, stock.StateEntered)
		if d := b.viewDraw(); d.Seed != (stock.Hash{}) {
			t.Errorf("a frozen SKU has drawn: %+v", d)
		}
		b.setFrozen(longAfter, false)
		b.wantStates(longAfter, stock.StateHeld, stock.StateHeld, stock.StateLost)
	})
	t.Run("the next entries get their time back", func(t *testing.T) {
		b := threeEntrants(t, byScore(0))
		b.lead(drawing)
		b.setFrozen(closing-1500, true)
		b.want(closing-1500, &Adjust{SKU: "tea", Delta: 1}, stock.OK)
		b.wantStates(longAfter, stock.StateEntered, stock.StateEntered, stock.StateEntered)
		b.setFrozen(longAfter, false)
		b.wantStates(longAfter, stock.StateHeld, stock.StateEntered, stock.StateEntered)
		b.want(longAfter, bid("dan", 1, PlaceOptions{Waitlist: true}), stock.Ended)
		b.wantStates(longAfter+1499, stock.StateExpired, stock.StateHeld, stock.StateEntered)
		b.wantStates(longAfter+1500, stock.StateExpired, stock.StateHeld, stock.StateLost)
	})
	t.Run("a freeze within the sale moves nothing", func(t *testing.T) {
		b := threeEntrants(t, byScore(0))
		b.setFrozen(drawing, true)
		b.setFrozen(closing-1, false)
		b.wantStates(closing, stock.StateLost, stock.StateLost, stock.StateLost)
	})
	t.Run("the operator ends the frozen sale", func(t *testing.T) {
		b := threeEntrants(t, byScore(1))
		b.setFrozen(drawing, true)
		b.want(5000, &Update{SKU: "tea", Patch: stock.Patch{ClosesAt: new(stock.Time(5000))}}, stock.OK)
		b.wantStates(5000, stock.StateEntered, stock.StateEntered, stock.StateEntered)
		b.setFrozen(6000, false)
		b.wantStates(6000, stock.StateHeld, stock.StateLost, stock.StateLost)
	})
	t.Run("auto_freeze between two wins", func(t *testing.T) {
		spec := byScore(3)
		spec.AutoFreeze.MaxUnitsPerMinute = 1
		b := threeEntrants(t, spec)
		b.wantStates(closing, stock.StateHeld, stock.StateHeld, stock.StateEntered)
		b.setFrozen(closing+1, false)
		b.wantStates(closing+1, stock.StateHeld, stock.StateHeld, stock.StateHeld)
	})
	t.Run("a waitlist", func(t *testing.T) {
		b := newBallot(t, firstCome(1))
		b.place(entering, "holder", 1)
		b.enter(entering, "ann", 1, PlaceOptions{Waitlist: true})
		b.setFrozen(entering, true)
		b.wantStates(longAfter, stock.StateExpired, stock.StateEntered)
		b.setFrozen(longAfter, false)
		b.wantStates(longAfter, stock.StateExpired, stock.StateHeld)
	})
}

func TestFreezeCallsNoDrawOff(t *testing.T) {
	t.Parallel()
	for name, frozen := range map[string]bool{"a public value in the freeze": true, "a public value after it": false} {
		t.Run(name, func(t *testing.T) {
			spec := byScore(1)
			spec.PublicSource = "dice"
			b := threeEntrants(t, spec)
			b.setFrozen(entering, true)
			b.lead(longAfter)
			b.setFrozen(longAfter, frozen)
			b.lead(longAfter)
			b.want(longAfter, &SubmitDraw{SKU: "tea", PublicValue: "6"}, stock.OK)
			b.setFrozen(longAfter, false)
			b.wantStates(longAfter, stock.StateHeld, stock.StateEntered, stock.StateEntered)
		})
	}
}

func TestEntriesOutlastTheHoldsThatARecoveryExtends(t *testing.T) {
	t.Parallel()
	for _, reopened := range []stock.Time{closing - 1, longAfter} {
		b := newBallot(t, firstCome(1))
		b.place(closing-1100, "holder", 1)
		b.enter(closing-1100, "ann", 1, PlaceOptions{Waitlist: true})
		b.want(closing-200, &Freeze{SKU: "tea", Frozen: true, Recovery: true}, stock.OK)
		b.wantStates(reopened, stock.StateHeld, stock.StateEntered)
		b.want(reopened, &Freeze{SKU: "tea", Recovery: true}, stock.OK)
		b.wantStates(reopened+999, stock.StateHeld, stock.StateEntered)
		b.wantStates(reopened+1000, stock.StateExpired, stock.StateHeld)
	}
}

// The time to export a draw starts when its entries end.
func TestFreezeKeepsTheDraw(t *testing.T) {
	t.Parallel()
	spec := byScore(0)
	spec.DrawAt = closing
	spec.DeleteAfterMS = 5000
	b := threeEntrants(t, spec)
	b.want(entering, &Cancel{Order: b.Orders()[0].ID}, stock.OK)
	b.setFrozen(entering, true)
	b.lead(longAfter)
	b.flush(longAfter)
	b.setFrozen(longAfter, false)
	b.lead(longAfter + 4999)
	b.flush(longAfter + 4999)
	if b.Deleted() || b.Live() != 3 {
		t.Fatalf("%d entries are left of %+v", b.Live(), b.View())
	}
	b.lead(longAfter + 5000)
	if !b.Deleted() {
		t.Error("the SKU was not deleted")
	}
}

func TestRecoveryOfADraw(t *testing.T) {
	t.Parallel()
	const late = drawing + 1
	reopen := &Freeze{SKU: "tea", Recovery: true}
	recovering := func(t *testing.T) ballot {
		b := threeEntrants(t, byScore(1))
		b.want(entering, &Freeze{SKU: "tea", Frozen: true, Recovery: true}, stock.OK)
		return b
	}
	placeLost := func(b ballot, holdTTLMS int64) stock.OrderID {
		c := buy("dan", "dan", 1)
		c.Ticket = stock.RecoveryTicket()
		c.HoldTTLMS = holdTTLMS
		return b.want(late, c, stock.OK).Order.ID
	}
	t.Run("a lost entry does not pass the draw", func(t *testing.T) {
		b := recovering(t)
		placeLost(b, 0)
		b.want(late, reopen, stock.OK)
		b.wantStates(late, stock.StateHeld, stock.StateEntered, stock.StateEntered, stock.StateEntered)
	})
	t.Run("an order with its own hold is no entry", func(t *testing.T) {
		b := recovering(t)
		placeLost(b, 1000)
		b.want(late, reopen, stock.OK)
		b.wantStates(late, stock.StateEntered, stock.StateEntered, stock.StateEntered, stock.StateHeld)
	})
	t.Run("a lost payment repeats the win", func(t *testing.T) {
		b := recovering(t)
		cy := b.Orders()[2].ID
		b.want(late, &Pay{Order: cy, PaymentID: "p"}, stock.Frozen)
		b.want(late, &Pay{Order: cy, PaymentID: "p", Recovery: true}, stock.OK)
		b.want(late, &Pay{Order: placeLost(b, 0), PaymentID: "q", Recovery: true}, stock.Frozen)
		b.want(late, reopen, stock.OK)
		b.wantStates(closing, stock.StateLost, stock.StateLost, stock.StateConfirmed, stock.StateLost)
	})
	t.Run("a lost entry was paid", func(t *testing.T) {
		b := recovering(t)
		b.want(late, &Pay{Order: placeLost(b, 0), PaymentID: "p", Recovery: true}, stock.OK)
		b.want(late, reopen, stock.OK)
		b.wantStates(closing, stock.StateLost, stock.StateLost, stock.StateLost, stock.StateConfirmed)
	})
	t.Run("a lost extension of the sale", func(t *testing.T) {
		extend := &Update{SKU: "tea", Patch: stock.Patch{ClosesAt: new(stock.Time(longAfter))}}
		recovering(t).want(closing+1, extend, stock.OK)
	})
}
