// This file finds the SKUs that draw from a pool. Every deletion queries every shard for them, so
// the query must not scan the catalogue.

package actors

import (
	"slices"
	"sync"

	"holdfast/stock/ledger"
)

// poolIndex has the live SKUs of a replica by pool. Only the shard actor changes it: pools never
// change, and a hot SKU returns to the shard actor before it is deleted.
type poolIndex struct {
	mu     sync.Mutex
	byPool map[string]map[string]struct{} // has no empty set
}

func (x *poolIndex) add(l *ledger.Ledger) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, pool := range l.Pools().Names() {
		if x.byPool == nil {
			x.byPool = make(map[string]map[string]struct{})
		}
		if x.byPool[pool] == nil {
			x.byPool[pool] = make(map[string]struct{})
		}
		x.byPool[pool][l.Name()] = struct{}{}
	}
}

func (x *poolIndex) remove(l *ledger.Ledger) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, pool := range l.Pools().Names() {
		delete(x.byPool[pool], l.Name())
		if len(x.byPool[pool]) == 0 {
			delete(x.byPool, pool)
		}
	}
}

func (x *poolIndex) clear() {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.byPool = nil
}

// page returns the first limit names above after that draw from the pool, in byte order.
func (x *poolIndex) page(pool, after string, limit int) (names []string) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for name := range x.byPool[pool] {
		if i, _ := slices.BinarySearch(names, name); name > after && i < limit {
			names = slices.Insert(names[:min(len(names), limit-1)], i, name)
		}
	}
	return names
}
