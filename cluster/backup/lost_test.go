package backup

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"

	"holdfast/cluster/meta"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// standby returns a copy of the shop that gets no further entries.
func (s *shop) standby() *shop { return s.at(cut{len(s.log), len(s.log), len(s.log)}) }

func (s *shop) lostBy(standby *shop) Loss { return s.lostFromSnapshot(0, standby) }

// lostFromSnapshot replays the log from a snapshot of its first entries.
func (s *shop) lostFromSnapshot(entries int, standby *shop) (loss Loss) {
	repairInMemory(standby.reload().books[:])
	old := s.at(cut{entries, entries, entries})
	if entries > 0 {
		old.reload()
	}
	for i, book := range old.books {
		past := newHistory(standby.books[i])
		past.startAt(book)
		for _, e := range s.log[entries:] {
			if e.shard == i {
				at := book.Begin(ledger.Header{Clock: e.now}, book.Index()+1)
				past.before(book, e.command)
				book.Apply(at, e.command)
			}
		}
		loss.compare(uint32(i+1), book, past, standby.books[i])
	}
	return loss
}

// summary names a SKU by its first letter.
func (l Loss) summary() string {
	var all []string
	for _, o := range l.Orders {
		text := fmt.Sprint(o.User, " ", o.State)
		if o.Promoted != 0 {
			text += " was " + o.Promoted.String()
		}
		if o.Reused {
			text += " reused"
		}
		all = append(all, text)
	}
	for _, f := range l.Refunds {
		all = append(all, fmt.Sprintf("refund %s still due %t", f.PaymentID, f.StillDue))
	}
	for _, s := range l.SKUs {
		all = append(all, strings.ReplaceAll(fmt.Sprintf("%.1s %v was %v", s.Name, s.Old, s.Promoted), "&", ""))
		for _, v := range s.Variants {
			all = append(all, strings.ReplaceAll(fmt.Sprintf("size %s %v was %v", v.Name, v.Old, v.Promoted), "&", ""))
		}
	}
	for _, c := range l.Changes {
		all = append(all, fmt.Sprintf("%.1s %s", c.SKU, c.Field))
	}
	for _, user := range l.Erasures {
		all = append(all, "erased "+user)
	}
	if len(l.Gaps) > 0 {
		all = append(all, "incomplete")
	}
	return strings.Join(all, "; ")
}

func (s *shop) buy(user string) stock.OrderID {
	id := s.place(user, lines{skuA: 2})
	s.pay(id)
	return id
}

// Each case runs the old site, and returns the standby.
var losses = map[string]struct {
	run  func(*shop) *shop
	want string
}{
	"nothing": {func(s *shop) *shop {
		s.sell()
		return s.standby()
	}, ""},
	"an old copy of the disks": {func(s *shop) *shop {
		standby := s.standby()
		standby.now += 2 * maxUncommittedMS
		standby.must(&ledger.Expire{SKU: skuA})
		return standby
	}, "incomplete"},
	"a cart is listed once": {func(s *shop) *shop {
		m := s.sell()
		return s.at(cut{m.before, m.paid, m.paid})
	}, "ann confirmed; a {40 0 2} was {40 0 0}; b {40 0 2} was {40 0 0}"},
	"the repair cancels a cart": {func(s *shop) *shop {
		m := s.sell()
		return s.at(cut{m.returned, m.before, m.before})
	}, "ann confirmed was cancelled; a {40 0 2} was {40 0 0}; b {40 0 2} was {40 0 0}"},
	"the repair completes a cart": {func(s *shop) *shop {
		m := s.sell()
		return s.at(cut{m.returned, m.held, m.held})
	}, ""},
	"a return of one line": {func(s *shop) *shop {
		m := s.sell()
		return s.at(cut{m.paid, m.paid, m.paid})
	}, "ann confirmed was confirmed; b {40 0 2} was {40 0 3}"},
	"a change of size": {func(s *shop) *shop {
		id := s.place("ann", lines{skuSizes + " 41": 1})
		standby := s.standby()
		s.change(s.order(id), lines{skuSizes + " 42": 1})
		return standby
	}, "ann held was held; b {45 1 0} was {45 1 0}; size 41 {5 0 0} was {5 1 0}; size 42 {40 1 0} was {40 0 0}"},
	"a new size without stock, and adjustments that cancel out": {func(s *shop) *shop {
		standby := s.standby()
		s.now++
		s.must(&ledger.Upsert{Meta: s.meta(), SKU: skuSizes, Variants: []ledger.UpsertVariant{{Name: "43", Stock: new(int64)}}})
		s.must(&ledger.Adjust{Meta: s.meta(), SKU: skuSizes, Variant: "41", Delta: 1})
		s.must(&ledger.Adjust{Meta: s.meta(), SKU: skuSizes, Variant: "41", Delta: -1})
		return standby
	}, "b {45 0 0} was {45 0 0}; size 43 {0 0 0} was <nil>; b counted_at; b variants.41.counted_at"},
	"a raffle entry and a win": {func(s *shop) *shop {
		sku := s.openRaffle()
		s.place("ann", lines{sku: 1})
		standby := s.standby()
		s.place("bob", lines{sku: 1})
		s.now += 1000
		s.allocate(sku)
		return standby
	}, "ann held was entered; bob held; r {40 2 0} was {40 0 0}; r draw"},
	"an uncommitted order has the ID": {func(s *shop) *shop {
		standby := s.standby()
		standby.keys += 100
		standby.buy("ann")
		s.buy("ann")
		return standby
	}, "ann confirmed was confirmed reused"},
	"an uncommitted order was proposed again": {func(s *shop) *shop {
		standby := s.standby()
		standby.buy("ann")
		s.now++
		s.must(&ledger.Expire{SKU: skuA})
		s.buy("ann")
		return standby
	}, ""},
	"another amount": {func(s *shop) *shop {
		standby := s.standby()
		for i, site := range []*shop{s, standby} {
			site.must(&ledger.Place{Meta: site.meta(), SKU: skuA, User: "ann", Qty: 1, Amount: stock.AmountOf(int64(i))})
		}
		return standby
	}, "ann held was held"},
	"another payment": {func(s *shop) *shop {
		id := s.place("ann", lines{skuA: 1})
		standby := s.standby()
		standby.must(&ledger.Pay{Order: id, PaymentID: "other"})
		s.pay(id)
		return standby
	}, "ann confirmed was confirmed"},
	"an erased user": {func(s *shop) *shop {
		s.buy("ann")
		standby := s.standby()
		s.must(&ledger.EraseUser{Meta: s.meta(), Partition: stock.PartitionOf(skuA), User: "ann"})
		return standby
	}, " confirmed was confirmed; erased ann"},
	"refunds": {func(s *shop) *shop {
		id := s.buy("ann")
		s.do(&ledger.Pay{Order: id, PaymentID: "unchanged"})
		s.do(&ledger.Pay{Order: id, PaymentID: "paid"})
		standby := s.standby()
		s.must(&ledger.MarkRefunded{Order: id, PaymentID: "paid"})
		s.do(&ledger.Pay{Order: id, PaymentID: "new"})
		return standby
	}, "refund paid still due true; refund new still due false"},
	"a deleted SKU and a new one": {func(s *shop) *shop {
		standby := s.standby()
		s.buy("ann")
		s.delete(skuA)
		s.create(shopSKU("new", 0))
		return standby
	}, "ann confirmed; a <nil> was {40 0 0}; n {40 0 0} was <nil>; a deleted_at; n created_at; n hold_ttl_ms; n limit_per_user; n max_qty"},
	"a SKU is created again": {func(s *shop) *shop {
		s.buy("ann")
		standby := s.standby()
		s.delete(skuA)
		s.create(skuA)
		s.buy("bob")
		return standby
	}, "bob confirmed; a deleted_at; a created_at; a hold_ttl_ms; a limit_per_user; a max_qty"},
	"a purged SKU": {func(s *shop) *shop {
		standby := s.standby()
		s.buy("ann")
		s.delete(skuA)
		for range 2 {
			s.apply(logged{0, s.now, &ledger.FlushSpan{Index: s.books[0].Index(), First: 1, Last: 99}})
		}
		return standby
	}, "ann confirmed; a <nil> was {40 0 0}; a deleted_at"},
	"a SKU was created, sold and purged": {func(s *shop) *shop {
		standby, sku := s.standby(), shopSKU("new", 0)
		s.create(sku)
		id := s.place("ann", lines{sku: 1})
		s.pay(id)
		s.must(&ledger.MarkRefunded{Order: id, PaymentID: "second"})
		s.delete(sku)
		s.evict(0, 0, 0)
		return standby
	}, "ann confirmed; refund second still due false; n created_at; n deleted_at"},
	"both sites have purged a SKU and erased a user": {func(s *shop) *shop {
		s.buy("ann")
		s.delete(skuA)
		s.evict(0, 0)
		s.must(&ledger.EraseUser{Meta: s.meta(), Partition: stock.PartitionOf(skuA), User: "ann"})
		return s.standby()
	}, ""},
	"an erasure of evicted orders": {func(s *shop) *shop {
		s.buy("ann")
		s.evict(0)
		standby := s.standby()
		s.must(&ledger.EraseUser{Meta: s.meta(), Partition: stock.PartitionOf(skuA), User: "ann"})
		s.evict(0)
		return standby
	}, "erased ann"},
	"a freeze, a setting and adjustments that cancel out": {func(s *shop) *shop {
		standby := s.standby()
		s.now++
		s.must(&ledger.Freeze{Meta: s.meta(), SKU: skuA, Frozen: true})
		s.must(&ledger.Update{Meta: s.meta(), SKU: skuB, Patch: stock.Patch{LimitPerUser: new(int64(1))}})
		s.must(&ledger.Adjust{Meta: s.meta(), SKU: skuC, Delta: 1})
		s.must(&ledger.Adjust{Meta: s.meta(), SKU: skuC, Delta: -1})
		return standby
	}, "a frozen; b limit_per_user; c counted_at"},
	"another deadline": {func(s *shop) *shop {
		id := s.place("ann", lines{skuA: 1, skuB: 1})
		s.settle()
		standby := s.standby()
		s.must(&ledger.Amend{Meta: s.meta(), Order: id, ExpiresAt: s.order(id).ExpiresAt + 1})
		return standby
	}, "ann held was held"},
	"the old site has evicted a lost order": {func(s *shop) *shop {
		standby := s.standby()
		s.buy("ann")
		s.evict(0)
		return standby
	}, "ann confirmed; a {40 0 2} was {40 0 0}"},
	"only the standby has evicted an order and a refund": {func(s *shop) *shop {
		s.must(&ledger.MarkRefunded{Order: s.buy("ann"), PaymentID: "second"})
		standby := s.standby()
		standby.evict(0, 0)
		s.now = standby.now
		s.must(&ledger.Expire{SKU: skuA})
		return standby
	}, ""},
}

func TestLost(t *testing.T) {
	t.Parallel()
	for name, c := range losses {
		t.Run(name, func(t *testing.T) {
			s := newShop(t)
			standby := c.run(s)
			if got := s.lostBy(standby).summary(); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
			// Wherever the old site took its snapshot, the list is the same or reports a gap.
			for entries := shopShards; entries <= len(s.log); entries++ {
				loss := s.lostFromSnapshot(entries, standby.standby())
				if got := loss.summary(); got != c.want && len(loss.Gaps) == 0 {
					t.Errorf("with a snapshot of %d entries: got %q, want %q", entries, got, c.want)
				}
			}
		})
	}
}

// The list has exactly the orders that differ after a restore, wherever each shard was cut.
func TestLostMatchesRestore(t *testing.T) {
	t.Parallel()
	cancelled := 0
	for seed := range uint64(40) {
		r, s := rand.New(rand.NewPCG(seed, 33)), newShop(t)
		start := len(s.log)
		s.load(r, 40)
		var c cut
		for i := range c {
			c[i] = start + r.IntN(len(s.log)-start)
		}
		next, loss := s.restore(c), s.lostBy(s.at(c))
		cancelled += len(next.cancelled)
		var want []LostOrder
		for _, o := range s.orders() {
			if kept := next.order(o.ID); kept.State != o.State || kept.User != o.User || kept.ExpiresAt != o.ExpiresAt ||
				!reflect.DeepEqual(kept.Lines(), o.Lines()) {
				want = append(want, LostOrder{Order: o, Promoted: kept.State})
			}
		}
		if !reflect.DeepEqual(loss.Orders, want) || len(loss.Gaps) > 0 {
			t.Fatalf("seed %d: got %s, want %s", seed, loss.summary(), Loss{Orders: want}.summary())
		}
	}
	if cancelled == 0 {
		t.Error("no repair has cancelled a cart")
	}
}

func TestLostChangesOfTheCluster(t *testing.T) {
	promoted := meta.Table{Settings: meta.DefaultSettings(), StoredLimits: meta.DefaultLimits()}
	old := promoted
	old.Settings.MaxNodes = 9
	old.StoredLimits.RejectRPS = 100
	old.Promotions.Document = "{}"
	var loss Loss
	loss.compareTables(&old, &promoted)
	want := []LostChange{{"", "settings.max_nodes", "9", "7"}, {"", "limits.reject_rps", "100", "0"}, {"", "promotions", "{}", ""}}
	if !reflect.DeepEqual(loss.Changes, want) {
		t.Errorf("got %q, want %q", loss.Changes, want)
	}
}
