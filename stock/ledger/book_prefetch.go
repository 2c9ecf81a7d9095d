// This file loads the state of many SKUs into the CPU cache before their commands run. An order
// reads about forty cache lines of its ledger, mostly behind pointers. If consecutive orders have
// different SKUs, each of these reads would wait for memory in turn.

package ledger

import (
	"github.com/cespare/xxhash/v2"

	"holdfast/stock/internal/hashindex"
)

// Prefetch loads the parts of the ledgers that every command reads. Each loop follows one level of
// pointers for all ledgers, so that their cache misses overlap. It changes nothing.
func Prefetch(ledgers []*Ledger) {
	for _, l := range ledgers {
		load(*l)
	}
	for _, l := range ledgers {
		load(*l.tables)
		if len(l.outcomes.list) > 0 { // for example the outcome of the SKU's creation
			load(l.outcomes.list[0].Until)
		}
	}
}

// PrefetchEnds loads the ends of the tables, to which an accepted order appends. Call Prefetch
// first.
func PrefetchEnds(ledgers []*Ledger) {
	for _, l := range ledgers {
		load(last(l.rows.pages))
		load(last(l.users.pages))
		load(l.due.PrefetchChunks())
		load(last(l.expiring))
		load(last(l.uses))
		load(last(l.buf))
		load(last(l.rows.buf))
	}
	for _, l := range ledgers {
		if pg := last(l.rows.pages); pg != nil {
			load(last(pg.at))
			load(last(pg.data))
			load(pg.base)
			load(pg.live)
		}
		if pg := last(l.users.pages); pg != nil {
			load(last(pg.slots))
			load(last(pg.names))
			load(pg.cut)
		}
		load(l.due.PrefetchEnds())
	}
}

// last returns the last element of s, or the zero value.
func last[T any](s []T) (v T) {
	if len(s) > 0 {
		v = s[len(s)-1]
	}
	return v
}

// load makes its caller read a value from memory. Go has no prefetch instruction, and the compiler
// would remove the read if it could inline load.
//
//go:noinline
func load[T any](T) {}

// PrefetchOrders is the capacity of a Prefetcher.
const PrefetchOrders = hashindex.BatchSize

// Prefetcher loads the hash table slots of upcoming orders together: Add each order, then Fetch.
type Prefetcher struct{ hashindex.Prefetcher }

// Add queues the slots of an order. It ignores other requests, and orders beyond the capacity.
func (p *Prefetcher) Add(l *Ledger, a *Admission, r any) {
	c, ok := r.(*Place)
	if !ok || p.Full() {
		return
	}
	caller, _ := l.findCaller(c.Caller)
	key := xxhash.Sum64String(c.Key)
	user := xxhash.Sum64String(c.User)
	p.AddIndex(&l.keys, keyHash(caller, key))
	p.AddIndex(&l.names, nameHash(user))
	a.keys.Prefetch(&p.Prefetcher, key)
}
