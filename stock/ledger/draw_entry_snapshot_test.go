package ledger

import (
	"bytes"
	"errors"
	"fmt"
	"testing"

	"holdfast/stock"
)

// entriesState returns a shard with a draw in every state, a waitlist and waves. Its ranking is
// unfinished, and its entries have every result.
func entriesState(t testing.TB) *Book {
	t.Helper()
	spec := byScore(4)
	spec.DeleteAfterMS = 1000
	spec.Waves = stock.WavesOf(stock.Wave{Name: "near", Relative: true, Cap: 3}, stock.Wave{Name: "far", OpensAt: 50, Incentive: 100})
	b := newBallot(t, spec)
	b.lead(1)
	var ids []stock.OrderID
	for i, wave := range []string{"near", "far", "near", "near", "far"} {
		ids = append(ids, b.enter(entering, fmt.Sprint("u", i), int64(1+i%2), PlaceOptions{Score: int32(2 - i), Wave: wave}))
	}
	b.want(entering, &Cancel{Order: ids[4]}, stock.OK)
	b.pay(entering, ids[3], "early", stock.RefundNotWon)
	for _, name := range []string{"entering", "sealed", "ranking", "called-off"} {
		spec := byScore(1)
		spec.SKU, spec.PublicSource = name, "the lottery"
		if name == "entering" {
			spec.DrawAt, spec.WindowMS = 0, 5000
		}
		b.want(entering, &Create{Meta: Meta{Key: name}, Spec: spec, Seed: stock.Hash{4}}, stock.OK)
		for _, user := range []string{"ann", "bob", "cy"} {
			b.want(entering, order(name, user, user, 1), stock.OK)
		}
	}
	b.lead(drawing)
	b.pay(drawing, ids[0], "p", 0)
	b.enter(drawing, "late", 2, PlaceOptions{Wave: "far", Waitlist: true})
	settings := stock.DefaultSettings()
	settings.ExpiryBatch = 2
	for _, c := range []Command{
		&SetSettings{Settings: settings}, &Expire{SKU: "sealed"},
		&SubmitDraw{Meta: Meta{Key: "v", Deadline: closing}, SKU: "ranking", PublicValue: "7"}, &Expire{SKU: "ranking"},
		&Update{SKU: "called-off", Patch: stock.Patch{ClosesAt: new(drawing)}}, &Expire{SKU: "called-off"},
		&Expire{SKU: "called-off"}, &Expire{SKU: "called-off"},
	} {
		b.want(drawing, c, stock.OK)
	}
	return b.book
}

// useAllocation takes a ledger through the rest of its draw and its waitlist.
func useAllocation(l *Ledger, apply func(Command)) {
	if l.allocation == nil {
		return
	}
	apply(&SubmitDraw{SKU: l.Name(), PublicValue: "7"})
	apply(&Place{Meta: Meta{Key: "zy"}, SKU: l.Name(), User: "zoë", Qty: 1, Options: &PlaceOptions{Wave: "far", Waitlist: true}})
	apply(&Update{Meta: Meta{Key: "zx"}, SKU: l.Name(), Patch: stock.Patch{ClosesAt: new(l.now)}})
	l.Read(&GetDraw{SKU: l.Name(), Limit: stock.MaxDrawPage})
	for range 10 {
		apply(l.DueCommand(l.now))
	}
}

// A restored shard continues every draw where it was, also in the middle of the ranking.
func TestAllocationContinuesAfterARestore(t *testing.T) {
	t.Parallel()
	lived := entriesState(t)
	other := restored(t, lived)
	for _, b := range []*Book{lived, other} {
		for _, s := range b.slots {
			useAllocation(s.ledger, func(c Command) { b.Apply(b.Begin(Header{Clock: b.Now() + 1}, b.Index()+1), c) })
			if n := s.ledger.Entries(); n != 0 {
				t.Errorf("%s has %d entries after its end", s.ledger.Name(), n)
			}
		}
	}
	if !bytes.Equal(snapshot(t, lived), snapshot(t, other)) {
		t.Error("the snapshots differ")
	}
}

// The hashes of these snapshots are right, so only the checks of a restore can refuse them.
func TestSnapshotWithAnImpossibleAllocation(t *testing.T) {
	t.Parallel()
	rewrite := func(l *Ledger, counter uint64, change func(*row)) {
		r := l.find(counter)
		l.edit(counter, &r)
		change(&r)
		l.save(counter, &r)
	}
	const winner, waiting = 1, 6
	for name, damage := range map[string]func(*Ledger){
		"an unknown state of the draw":     func(l *Ledger) { l.allocation.Draw = stock.DrawCalledOff + 1 },
		"ranks before the draw":            func(l *Ledger) { l.allocation.Draw = stock.DrawSealed },
		"more ranks than entries":          func(l *Ledger) { l.allocation.Ranked++ },
		"more entries than rows":           func(l *Ledger) { l.allocation.LastEntry = l.rows.len() + 1 },
		"negative units of a wave":         func(l *Ledger) { l.allocation.Taken[0] = -1 },
		"units of an unknown wave":         func(l *Ledger) { l.allocation.Taken[2] = 1 },
		"an unknown wave is announced":     func(l *Ledger) { l.allocation.Announced |= 4 },
		"an entry of an unknown wave":      func(l *Ledger) { rewrite(l, waiting, func(r *row) { r.entry.wave = 3 }) },
		"an entry without a wave":          func(l *Ledger) { rewrite(l, waiting, func(r *row) { r.entry.wave = 0 }) },
		"an entry with too many units":     func(l *Ledger) { rewrite(l, waiting, func(r *row) { r.qty = stock.MaxEntryQty + 1 }) },
		"an entry that waits after a win":  func(l *Ledger) { rewrite(l, waiting, func(r *row) { r.entry.won = r.created }) },
		"an entry that was sold unwon":     func(l *Ledger) { rewrite(l, winner, func(r *row) { r.entry.won = 0 }) },
		"a win of an order without a rank": func(l *Ledger) { rewrite(l, winner, func(r *row) { r.entry.entered = false }) },
	} {
		b := entriesState(t)
		damage(b.slots[0].ledger)
		b.markDirty(b.slots[0])
		if _, err := ReadSnapshot(bytes.NewReader(snapshot(t, b))); !errors.Is(err, stock.ErrMalformed) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
