package backup

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"testing"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

var raffleSeed = stock.Hash{0xfe, 0xed, 0x5e, 0xed}

// openRaffle creates a raffle on the first shard with a unit for every entrant, so that the order
// of the wins shows the whole ranking.
func (s *shop) openRaffle() string {
	sku := shopSKU("raffle", 0)
	s.must(&ledger.Create{Meta: s.meta(), Seed: raffleSeed, Spec: stock.Spec{
		SKU: sku, Stock: shopStock, Mode: stock.ModeHold, HoldTTLMS: shopHoldMS, MaxQty: 1, LimitPerUser: 1,
		Allocation: stock.AllocationRaffle, DrawAt: s.now.Add(1000), ClosesAt: s.now.Add(shopHoldMS),
	}})
	return sku
}

func (s *shop) enter(sku string, users int) (ids []stock.OrderID) {
	for range users {
		m := s.meta()
		ids = append(ids, s.must(&ledger.Place{Meta: m, SKU: sku, User: m.Key, Qty: 1}).Order.ID)
	}
	return ids
}

// allocate does the leader's due work for a SKU, and returns the winners in order.
func (s *shop) allocate(sku string) (winners []stock.OrderID) {
	s.t.Helper()
	b := s.books[shardOf(stock.PartitionOf(sku))]
	b.RecordEvents()
	for at, ok := s.ledger(sku).NextStep(); ok && at <= s.now; at, ok = s.ledger(sku).NextStep() {
		s.must(&ledger.Expire{SKU: sku})
	}
	err := stock.ReadEvents(b.TakeEvents(), stock.Position{}, 0, func(e *stock.Event) bool {
		if e.Won {
			winners = append(winners, e.Order)
		}
		return true
	})
	if err != nil {
		s.t.Fatal(err)
	}
	return winners
}

// publishedRanking is the program of the guide, for entries of one unit.
func publishedRanking(ids []stock.OrderID) []stock.OrderID {
	digest := sha256.Sum256(raffleSeed[:])
	for _, id := range ids {
		digest = sha256.Sum256(fmt.Appendf(digest[:], "%v,1,0,,", id))
	}
	key := sha256.Sum256(slices.Concat(raffleSeed[:], digest[:]))
	rank := func(id stock.OrderID) string {
		sum := sha256.Sum256(fmt.Append(key[:], id))
		return string(sum[:8])
	}
	return slices.SortedStableFunc(slices.Values(ids), func(a, b stock.OrderID) int { return cmp.Compare(rank(a), rank(b)) })
}

// reload replaces each book with its snapshot, so that derived state is built again.
func (s *shop) reload() *shop {
	s.t.Helper()
	for i, b := range s.books {
		loaded, err := ledger.ReadSnapshot(bytes.NewReader(snapshotOf(s.t, b)))
		if err != nil {
			s.t.Fatal(err)
		}
		s.books[i] = loaded
	}
	return s
}

// A restored cluster has another issuer, but an entry is ranked by the ID that its user received.
func TestRestoreRepeatsTheDraw(t *testing.T) {
	t.Parallel()
	old := newShop(t)
	settings := old.books[0].Settings()
	settings.ExpiryBatch = 7
	old.apply(logged{0, old.now, &ledger.SetSettings{Meta: old.meta(), Settings: settings}})
	sku := old.openRaffle()
	early := old.enter(sku, 10)
	partial := len(old.log)
	ids := slices.Concat(early, old.enter(sku, 10))
	complete := len(old.log)

	next := old.restore(cut{partial, partial, partial})
	mixed := slices.Concat(early, next.enter(sku, 10))
	next.now += 1000
	if got := next.reload().allocate(sku); mixed[0].Issuer == mixed[10].Issuer || !slices.Equal(got, publishedRanking(mixed)) {
		t.Errorf("the entries of two clusters win as %v, want %v", got, publishedRanking(mixed))
	}

	old.now += 1000
	want := old.allocate(sku)
	if !slices.Equal(want, publishedRanking(ids)) {
		t.Fatalf("the entries win as %v, want %v", want, publishedRanking(ids))
	}
	for n := complete; n <= len(old.log); n++ { // before the draw, and after each of its commands
		next := old.restore(cut{n, n, n}).reload()
		rest := slices.DeleteFunc(slices.Clone(want), func(id stock.OrderID) bool { return next.order(id).State == stock.StateHeld })
		if got := next.allocate(sku); !slices.Equal(got, rest) {
			t.Errorf("after %d commands of the draw, the others win as %v, want %v", n-complete, got, rest)
		}
	}
}

// The archive must have the seed. What Verify returns is printed, and must not.
func TestContentsOmitTheSeed(t *testing.T) {
	w, book := newWorld(t, "a"), bookOf(t, 1, 3)
	run(book, 7, 6_000, &ledger.Create{Meta: ledger.Meta{Key: "c3"}, Seed: raffleSeed, Spec: stock.Spec{
		SKU: skuOf(1, 3), Mode: stock.ModeHold, HoldTTLMS: 1000, MaxQty: 1, LimitPerUser: 1,
		Allocation: stock.AllocationRaffle, WindowMS: 1000, ClosesAt: 60_000,
	}})
	w.states[1] = snapshotOf(t, book)
	c, err := Verify(bytes.NewReader(w.archive()))
	if err != nil || c.Shards[0].SKUs != 3 || !slices.Equal(c.NewSeeds, []string{skuOf(1, 3)}) {
		t.Fatalf("%+v, %v", c, err)
	}
	text := fmt.Appendf(nil, "%+v", c)
	if bytes.Contains(text, []byte("feed5eed")) || bytes.Contains(text, []byte("\xfe\xed\x5e\xed")) {
		t.Errorf("the contents show the seed: %s", text)
	}
}

// The units that a repair releases go to the waitlist, and not to the next order.
func TestRestoreGivesRepairedUnitsToTheWaitlist(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		sku  string
		paid bool
	}{
		"held participant": {skuB, false}, "sold participant": {skuB, true},
		"held coordinator": {skuA, false}, "sold coordinator": {skuA, true},
	} {
		t.Run(name, func(t *testing.T) {
			old := newShop(t)
			old.must(&ledger.Adjust{Meta: old.meta(), SKU: c.sku, Delta: 2 - shopStock})
			old.must(&ledger.Update{Meta: old.meta(), SKU: c.sku, Patch: stock.Patch{ClosesAt: new(old.now.Add(shopRetention))}})
			before := len(old.log)
			id := old.place("ann", lines{skuA: 2, skuB: 2})
			old.settle()
			if c.paid {
				old.pay(id)
				old.settle()
			}
			waiting := old.must(&ledger.Place{
				Meta: old.meta(), SKU: c.sku, User: "bob", Qty: 2, Options: &ledger.PlaceOptions{Waitlist: true},
			}).Order
			moments := cut{before, before, before}
			moments[shardOf(stock.PartitionOf(c.sku))] = len(old.log)

			s := old.restore(moments)
			if out := s.do(&ledger.Place{Meta: s.meta(), SKU: c.sku, User: "cy", Qty: 1}); out.Code != stock.EntriesWaiting {
				t.Errorf("an order after the repair: %v", out.Code)
			}
			if got := s.allocate(c.sku); !slices.Equal(got, []stock.OrderID{waiting.ID}) {
				t.Errorf("the winners are %v, want %v", got, waiting.ID)
			}
			s.checkWhole()
		})
	}
}
