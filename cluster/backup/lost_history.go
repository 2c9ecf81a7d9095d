// This file keeps what leaves an old shard's memory during the replay of its log. The final state
// alone lacks evicted orders, purged SKUs and the names of erased users.

package backup

import (
	"cmp"
	"maps"
	"math"
	"slices"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// history has the rows that an old shard has changed after the promoted shard's flush mark. Only a
// flush mark removes rows from memory, and only those up to its index (R27). So the history is
// complete unless the replay starts from a snapshot with a later mark.
type history struct {
	collected uint64 // the index up to which both sites agree, or the changes are in the maps
	// unknownUntil is the log time of a snapshot with a later mark, or 0.
	unknownUntil stock.Time

	// These three are by SKU number.
	orders  map[uint32]map[stock.OrderID]stock.Order
	refunds map[uint32]map[refundKey]stock.Refund
	seen    map[uint32]*ledger.Ledger // includes every ledger that the replay removes
	// erased has the index of each user's last erasure.
	erased map[string]uint64
}

type refundKey struct {
	order          stock.OrderID
	owner, payment string
}

func keyOf(f *stock.Refund) refundKey { return refundKey{f.Order, f.Owner, f.PaymentID} }

func newHistory(promoted *ledger.Book) *history {
	return &history{
		collected: promoted.Flushed(),
		orders:    make(map[uint32]map[stock.OrderID]stock.Order),
		refunds:   make(map[uint32]map[refundKey]stock.Refund),
		seen:      make(map[uint32]*ledger.Ledger),
		erased:    make(map[string]uint64),
	}
}

func (h *history) startAt(snapshot *ledger.Book) {
	if snapshot.Flushed() > h.collected {
		h.unknownUntil = snapshot.Now()
	}
	snapshot.EachReal(func(l *ledger.Ledger) {
		if l.Deleted() {
			h.seen[l.Number()] = l
		}
	})
}

// before is called before the book applies a command.
func (h *history) before(b *ledger.Book, command ledger.Command) {
	if l := b.Owner(command).Ledger; l != nil && !l.Shadow() {
		h.seen[l.Number()] = l
	}
	c, isMark := command.(*ledger.FlushSpan)
	if !isMark {
		return
	}
	if c.Index > h.collected {
		h.collect(b)
		h.collected = b.Index() - 1 // The entry may have further commands.
	}
}

// collect reads the changes as storage does.
func (h *history) collect(b *ledger.Book) {
	changes := b.Changes(ledger.Span{Since: h.collected, Durable: h.collected, Limit: math.MaxInt})
	for _, o := range changes.Orders {
		rowsOf(h.orders, o.ID.SKU)[o.ID] = o
	}
	for _, f := range changes.Refunds {
		rowsOf(h.refunds, f.Order.SKU)[keyOf(&f)] = f
	}
	for _, e := range changes.Erasures {
		h.erased[e.User] = e.Index
	}
}

func rowsOf[K comparable, V any](all map[uint32]map[K]V, number uint32) map[K]V {
	if all[number] == nil {
		all[number] = make(map[K]V)
	}
	return all[number]
}

// ledgers returns the real ledgers of the final state and the removed ones, by number.
func (h *history) ledgers(final *ledger.Book) []*ledger.Ledger {
	all := maps.Clone(h.seen)
	final.EachReal(func(l *ledger.Ledger) { all[l.Number()] = l })
	return slices.SortedFunc(maps.Values(all), func(a, b *ledger.Ledger) int { return cmp.Compare(a.Number(), b.Number()) })
}

// ordersOf returns the orders in a ledger and its evicted orders, by counter.
func (h *history) ordersOf(l *ledger.Ledger) []stock.Order {
	all := l.Orders()
	gone := h.orders[l.Number()]
	for i := range all {
		delete(gone, all[i].ID)
	}
	for _, o := range gone {
		if o.Version < h.erased[o.User] {
			o.User = ""
		}
		all = append(all, o)
	}
	slices.SortFunc(all, func(a, b stock.Order) int { return a.ID.Compare(b.ID) })
	return all
}

// refundsOf returns the refunds in a ledger, and then its evicted refunds.
func (h *history) refundsOf(l *ledger.Ledger) []stock.Refund {
	live := l.Refunds()
	gone := h.refunds[l.Number()]
	for i := range live {
		delete(gone, keyOf(&live[i]))
	}
	return append(live, slices.SortedFunc(maps.Values(gone), func(a, b stock.Refund) int {
		return cmp.Or(a.Order.Compare(b.Order), cmp.Compare(a.PaymentID, b.PaymentID))
	})...)
}
