// This file checks counts, deletions and erasures during the replay of the log.

package simtest

import (
	"math"
	"reflect"
	"slices"

	"holdfast/bench/sale"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// catalogueSituations are the counters that prove that a run has tested the catalogue.
var catalogueSituations = []string{
	"counts", "shortfalls", "deletions", "purges", "hot_deletions", "removals", "recreations",
	"old_keys", "late_deletions", "erased_orders", "late_erasures",
}

// catalogueHistory is what the replay remembers of the catalogue's commands.
type catalogueHistory struct {
	// decided has the number of the ledger that accepted a key; 0 for an erasure.
	decided map[commandKey]uint32
	purges  []purge
	// erased has the index of the erasure that emptied an order's name.
	erased map[stock.OrderID]uint64
}

// purge is a deletion after which the name's earlier keys are forgotten, from the deadline on.
type purge struct {
	sku      string
	index    uint64
	deadline stock.Time
}

// forgot reports whether a purge has ended the protection of a key that took effect at an index.
func (r *replay) forgot(sku string, index uint64) bool {
	return slices.ContainsFunc(r.catalogue.purges, func(p purge) bool {
		return p.sku == sku && p.index >= index && p.deadline <= r.book.Now()
	})
}

// decide records which ledger accepted a command, and reports whether it is the first copy. A later
// copy must reach the same ledger, and not its successor.
func (r *replay) decide(index uint64, c ledger.Command, l uint32) (first bool) {
	key := commandKey{kind: c.Kind(), key: c.Head().Key}
	was, known := r.catalogue.decided[key]
	if known && was != l {
		r.fail("entry %d: a copy of %T reached ledger %d instead of %d", index, c, l, was)
	}
	r.catalogue.decided[key] = l
	return !known
}

// checkCatalogue follows a command that was accepted.
func (r *replay) checkCatalogue(index uint64, command ledger.Command, out stock.Outcome) {
	switch c := command.(type) {
	case *ledger.Create:
		if !out.Replayed { // The seed of a repeated creation does not count.
			r.allocation.seeds[c.Spec.SKU] = c.Seed
		}
	case *ledger.Upsert:
		if r.decide(index, c, out.SKU.Number) {
			r.checkUpsert(index, c, out)
		}
	case *ledger.Delete:
		if c.Number != 0 { // The leader's timed deletion has no client.
			break
		}
		if r.decide(index, c, out.SKU.Number) {
			r.noteDeletion(index, c, out.SKU)
		} else if r.skus[c.SKU].Number != out.SKU.Number {
			r.stats.counts["late_deletions"]++
		}
	case *ledger.EraseUser:
		if r.decide(index, c, 0) {
			r.erase(index, c.User)
		} else {
			r.stats.counts["late_erasures"]++
		}
	case *ledger.FlushSpan:
		r.stats.counts["removals"] += len(r.book.Removed())
	}
}

func (r *replay) checkUpsert(index uint64, c *ledger.Upsert, out stock.Outcome) {
	k := out.SKU
	if out.Result == stock.Created && r.skus[c.SKU].DeletedAt != 0 {
		r.stats.counts["recreations"]++
	}
	if out.Result == stock.Created || c.Count == nil {
		return
	}
	r.stats.counts["counts"]++
	if k.Shortfall > 0 {
		r.stats.counts["shortfalls"]++
	}
	if k.Available-k.Shortfall != c.Count.OnHand-(k.SoldTotal-c.Count.SoldSeen)-k.Held {
		r.fail("entry %d: the count %+v left %+v", index, c.Count, k)
	}
}

func (r *replay) noteDeletion(index uint64, c *ledger.Delete, deleted *stock.SKU) {
	if deleted.Held != 0 {
		r.fail("entry %d: deleted with held units: %+v", index, deleted)
	}
	if r.skus[c.SKU].Hot && !r.hasPredecessor(deleted) {
		r.stats.counts["hot_deletions"]++
	}
	if c.Purge {
		r.stats.counts["purges"]++
		r.catalogue.purges = append(r.catalogue.purges, purge{c.SKU, index, c.Deadline})
	} else {
		r.stats.counts["deletions"]++
	}
}

// hasPredecessor reports whether an older ledger of the name may have kept a SKU from its actor.
func (r *replay) hasPredecessor(k *stock.SKU) (found bool) {
	r.book.Each(func(l *ledger.Ledger) {
		if l.Name() == k.SKU && l.Number() < k.Number {
			found = true
		}
	})
	return found
}

// erase empties a name in the expected rows, including those of evicted orders.
func (r *replay) erase(index uint64, user string) {
	for id, o := range r.orders {
		if o.User == user {
			o.User = ""
			r.orders[id] = o
			r.catalogue.erased[id] = index
			r.stats.counts["erased_orders"]++
		}
	}
}

// checkItems compares the replies, the counters and the orders in memory with the expected rows.
func (r *replay) checkItems(calls []call) {
	for _, c := range calls {
		if isItem(c.SKU) && c.out.Code == stock.OK {
			r.checkAcknowledged(&c)
		}
	}
	for _, o := range r.book.Changes(ledger.Span{Limit: math.MaxInt}).Orders {
		if !reflect.DeepEqual(o, r.orders[o.ID]) {
			r.fail("memory has order %+v, want %+v", o, r.orders[o.ID])
		}
	}
	for name, k := range r.skus {
		if isItem(name) && k.SoldTotal != k.Sold {
			r.fail("an item without returns has another total than its sold units: %+v", k)
		}
	}
}

func (r *replay) checkAcknowledged(c *call) {
	switch q := c.request.(type) {
	case *ledger.Place:
		o := r.orders[c.out.Order.ID]
		if o.Key != q.Key || o.SKU != q.SKU || o.Qty != q.Qty {
			r.fail("%+v was accepted, but the log has %+v", q, o)
		}
	case *ledger.Delete, *ledger.EraseUser:
		command := q.(ledger.Command)
		if _, ok := r.catalogue.decided[commandKey{kind: command.Kind(), key: command.Head().Key}]; !ok {
			r.fail("%T %+v was acknowledged, but is not in the log", q, q)
		}
	}
}

// checkRetry requires that a key within the retention still leads to its order, whatever has
// happened to the SKU. After an erasure the name differs, so the key counts as reused.
func (s *sim) checkRetry(first *stock.Order, out stock.Outcome) {
	switch status := statusOf(out); {
	case status == sale.Unknown, status == sale.Failed, out.Code == stock.IdempotencyKeyReused:
	case out.Code != stock.OK || out.Order.ID != first.ID:
		s.fail("a retry of %+v returned %v %+v", first, out.Code, out.Order)
	}
}

// countOldKeys counts the retries that a deleted ledger answered while it had a successor.
func (r *replay) countOldKeys(calls []call) {
	newest := make(map[string]uint32)
	for _, c := range calls {
		if q, ok := c.request.(*ledger.Place); ok && c.out.Code == stock.OK {
			if c.out.Order.ID.SKU < newest[q.SKU] && c.out.Replayed {
				r.stats.counts["old_keys"]++
			}
			newest[q.SKU] = max(newest[q.SKU], c.out.Order.ID.SKU)
		}
	}
}
