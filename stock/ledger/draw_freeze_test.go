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
	const entered, held, lost, expired = stock.StateEntered, stock.StateHeld, stock.StateLost, stock.StateExpired
	t.Run("over the draw and the end", func(t *testing.T) {
		spec := byScore(2)
		spec.DrawAt = closing
		b := threeEntrants(t, spec)
		b.setFrozen(entering, true)
		b.wantStates(longAfter, entered, entered, entered)
		if d := b.viewDraw(); d.Seed != (stock.Hash{}) {
			t.Errorf("a frozen SKU has drawn: %+v", d)
		}
		b.setFrozen(longAfter, false)
		b.wantStates(longAfter, held, held, lost)
	})
	t.Run("the next entries get their time back", func(t *testing.T) {
		b := threeEntrants(t, byScore(0))
		b.lead(drawing)
		b.setFrozen(closing-1500, true)
		b.want(closing-1500, &Adjust{SKU: "tea", Delta: 1}, stock.OK)
		b.wantStates(longAfter, entered, entered, entered)
		b.setFrozen(longAfter, false)
		b.wantStates(longAfter, held, entered, entered)
		b.want(longAfter, bid("dan", 1, PlaceOptions{Waitlist: true}), stock.Ended)
		b.wantStates(longAfter+1499, expired, held, entered)
		b.wantStates(longAfter+1500, expired, held, lost)
	})
	t.Run("a freeze within the sale moves nothing", func(t *testing.T) {
		b := threeEntrants(t, byScore(0))
		b.setFrozen(drawing, true)
		b.setFrozen(closing-1, false)
		b.wantStates(closing, lost, lost, lost)
	})
	t.Run("the operator ends the frozen sale", func(t *testing.T) {
		b := threeEntrants(t, byScore(1))
		b.setFrozen(drawing, true)
		b.want(5000, &Update{SKU: "tea", Patch: stock.Patch{ClosesAt: new(stock.Time(5000))}}, stock.OK)
		b.wantStates(5000, entered, entered, entered)
		b.setFrozen(6000, false)
		b.wantStates(6000, held, lost, lost)
	})
	t.Run("auto_freeze between two wins", func(t *testing.T) {
		spec := byScore(3)
		spec.AutoFreeze.MaxUnitsPerMinute = 1
		b := threeEntrants(t, spec)
		b.wantStates(closing, held, held, entered)
		b.setFrozen(closing+1, false)
		b.wantStates(closing+1, held, held, held)
	})
	t.Run("a waitlist", func(t *testing.T) {
		b := newBallot(t, firstCome(1))
		b.place(entering, "holder", 1)
		b.enter(entering, "ann", 1, PlaceOptions{Waitlist: true})
		b.setFrozen(entering, true)
		b.wantStates(longAfter, expired, entered)
		b.setFrozen(longAfter, false)
		b.wantStates(longAfter, expired, held)
	})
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
			b.wantStates(longAfter, held, entered, entered)
		})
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
