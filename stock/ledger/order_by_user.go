// This file indexes the orders of each user. The index is derived from the rows, so it is
// in neither snapshot nor hash, and a restore rebuilds it.
//
// A user's orders in memory form a doubly linked list in the order of their counters, which starts
// at userSlot.newest. So adding or evicting an order takes constant time, even if one user has a
// million orders. Most users have one order, which needs no link.

package ledger

import (
	"holdfast/stock"
	"holdfast/stock/internal/paged"
)

// orderLink holds the counters of the same user's adjacent orders in memory, or 0 for none.
type orderLink struct{ older, newer uint32 }

// link returns the neighbours of an order in memory.
func (p *rows) link(counter uint32) orderLink {
	links := p.pages[(counter-1)/paged.PageRows].links
	k := int((counter - 1) % paged.PageRows)
	if k >= len(links) {
		return orderLink{}
	}
	return links[k]
}

// mutLink is link for writing. A cut may share the links, but never reads them.
func (p *rows) mutLink(counter uint32) *orderLink {
	pg := p.writable(uint64(counter-1) / paged.PageRows)
	k := int((counter - 1) % paged.PageRows)
	if k >= len(pg.links) {
		links := make([]orderLink, min(cap(pg.at), paged.PageRows))
		copy(links, pg.links)
		pg.links = links
	}
	return &pg.links[k]
}

// linkOrder makes an order the newest of its user.
func (l *Ledger) linkOrder(user, counter uint32) {
	newest := &l.users.mutSlot(user).newest
	if *newest != 0 {
		l.rows.mutLink(*newest).newer = counter
		l.rows.mutLink(counter).older = *newest
	} else {
		l.indexUser(user)
	}
	*newest = counter
}

// unlinkOrder must be called before an order is evicted.
func (l *Ledger) unlinkOrder(user, counter uint32) {
	link := l.rows.link(counter)
	if link.older != 0 {
		l.rows.mutLink(link.older).newer = link.newer
	}
	if link.newer != 0 {
		l.rows.mutLink(link.newer).older = link.older
	} else {
		l.users.mutSlot(user).newest = link.older
	}
	if link == (orderLink{}) {
		l.unindexUser(user)
	}
}

// newestOrder returns the counter of a user's newest order in memory, or 0. The link of each order
// leads to the next older one.
func (l *Ledger) newestOrder(user uint32) uint32 { return l.users.slot(user).newest }

// seekOrder returns the counter of a user's newest order at or below from, and how many records it
// has examined. If the order at from has left memory, the search starts at the user's newest order.
// If that takes too long, it returns from, and the caller must search the rows below.
func (l *Ledger) seekOrder(user uint32, from uint64) (counter uint32, examined int) {
	if r := l.find(from); r.isOrderOf(user) {
		return uint32(from), 0
	}
	for counter = l.newestOrder(user); uint64(counter) > from; examined++ {
		if examined == stock.MaxExamined/2 {
			return uint32(from), examined
		}
		counter = l.rows.link(counter).older
	}
	return counter, examined
}

func (r *row) isOrderOf(user uint32) bool {
	return r.state != 0 && r.state != stock.StateFence && r.user == user
}

// newestUnpaid returns the ID of a user's newest order if that order is unpaid and belongs to the
// caller, and otherwise the zero ID.
func (l *Ledger) newestUnpaid(user uint32, caller string) stock.OrderID {
	counter := uint64(l.newestOrder(user))
	b, pg := l.rows.packed(counter - 1)
	if b == nil || !b.state().Unpaid() || l.callers[b.caller()] != caller {
		return stock.OrderID{}
	}
	if b.plain() && len(l.cartRows) == 0 { // A crowd gets this refusal, so save unpacking the row.
		return stock.OrderID{Issuer: pg.base.issuer, Partition: l.partition, SKU: l.number, Counter: counter}
	}
	r := l.find(counter)
	switch {
	case r.qty == 0:
		return stock.OrderID{}
	case r.participant():
		return r.loadCart().order
	}
	return l.idOf(counter, &r)
}

// switchUnpaid starts or stops counting when the spec has turned the limit on or off.
func (l *Ledger) switchUnpaid(before *stock.Spec) {
	if (l.spec.MaxUnpaid == 0) == (before.MaxUnpaid == 0) || l.idle() {
		return
	}
	l.unpaid = nil
	l.unpaidAfter = 0
	if l.spec.MaxUnpaid != 0 {
		l.unpaidAfter = l.rows.len()
	}
}

// countUnpaid adds n, 1 or -1, to the unpaid orders of a row's user.
func (l *Ledger) countUnpaid(counter uint64, r *row, n int32) {
	if l.spec.MaxUnpaid == 0 || counter <= l.unpaidAfter || !r.state.Unpaid() || r.qty == 0 {
		return
	}
	if l.unpaid == nil {
		l.unpaid = make(map[uint32]int32)
	}
	l.unpaid[r.user] += n
	if l.unpaid[r.user] == 0 {
		delete(l.unpaid, r.user)
	}
}

// unpaidOrders includes the user's orders that are only prepared.
func (l *Ledger) unpaidOrders(d *demand) int32 {
	if !d.known {
		return 0
	}
	return l.unpaid[d.user] + l.records.newBy[d.user]
}
