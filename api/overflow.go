// This file diverts orders above a rate to the overflow cluster. That cluster does not share the
// idempotency keys of this one, so only an order with an unused key may go there. It
// does not share the entries either, so an order that could become an entry stays here too.
//
// A diverted key is looked up and not fenced. A fence costs a log entry and a record like an order,
// and the overflow cluster exists to save those.

package api

import (
	"context"
	"strings"
	"sync"
	"time"

	"holdfast/internal/share"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

const (
	// maxKeyLookups limits a node's concurrent lookups. They take admission tokens at the leader,
	// so an unlimited flood would displace the orders and payments that the rate protects.
	maxKeyLookups = 256
	// keyLookupTimeout keeps a shard without a leader from occupying the lookups for long.
	keyLookupTimeout = time.Second
)

// limitSingleOrder is limitOrder for an order that may go to the overflow cluster. A marked retry
// stays here, because this cluster may have accepted its first copy. A ticket is valid only here.
func (req *request) limitSingleOrder(l *limiter, o *orderBody) *problem {
	p := req.limitOrder(l, o)
	if p == nil || p.code != stock.Overloaded || !req.diverts(l) || o.Retry || o.hasTicket() {
		return p
	}
	if o.priced != nil { // The other cluster has other promotions, coupons and budgets.
		return p
	}
	if o.Options != nil && o.Options.Waitlist {
		return p
	}
	if !req.mayDivert(&o.Place) {
		req.scope.metrics.notDiverted.Inc()
		return p
	}
	req.w.Header()["Location"] = []string{strings.TrimRight(l.DivertURL, "/") + "/v1/orders"}
	return &problem{code: diverted}
}

// diverts is false for a shadow key, which the overflow cluster might take for a real key.
func (req *request) diverts(l *limiter) bool { return l.DivertURL != "" && !req.scope.shadow }

// mayDivert reports whether the SKU is not ranked, and its leader has no order, fence or remembered
// refusal with the key of o. The leader first waits for an undecided order with that key. In doubt,
// the result is false.
func (req *request) mayDivert(o *ledger.Place) bool {
	d := req.server.diversion
	if !d.beginLookup(o) {
		return false
	}
	defer d.endLookup(o)
	ctx, cancel := context.WithTimeout(req.r.Context(), min(req.timeout, keyLookupTimeout))
	defer cancel()
	core := req.scope.core
	a, local := core.Availability(o.SKU)
	if a.Draw != 0 {
		return false
	}
	out := core.Do(ctx, &ledger.GetOutcome{SKU: o.SKU, Caller: o.Caller, Key: o.Key, Refusals: true})
	if out.Code == stock.OutcomeNotSeen && !local {
		a, code := core.RemoteAvailability(ctx, o.SKU)
		return code == stock.OK && a.Draw == 0
	}
	return out.Code == stock.OutcomeNotSeen || out.Code == stock.SKUNotFound
}

// diversion counts the lookups of a node, and its orders that wait for their outcome. A lookup
// could overtake such an order before it reaches the leader, for example during an election.
type diversion struct {
	mu        sync.Mutex // guards the fields below
	lookups   int64
	lookupsBy map[string]int64 // by key name
	undecided map[orderKey]int // only while there is a divert_url
}

func newDiversion() *diversion {
	return &diversion{lookupsBy: make(map[string]int64), undecided: make(map[orderKey]int)}
}

type orderKey struct{ sku, caller, key string }

func keyOf(o *ledger.Place) orderKey { return orderKey{o.SKU, o.Caller, o.Key} }

// beginLookup reports whether the key of o may be looked up. If so, endLookup must follow.
func (d *diversion) beginLookup(o *ledger.Place) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.undecided[keyOf(o)] > 0 || !share.Allows(o.Caller, d.lookupsBy[o.Caller], maxKeyLookups-d.lookups, 1) {
		return false
	}
	d.lookups++
	d.lookupsBy[o.Caller]++
	return true
}

func (d *diversion) endLookup(o *ledger.Place) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.lookups--
	d.lookupsBy[o.Caller]--
}

// count adds delta to the undecided orders with the key of each given order.
func (d *diversion) count(delta int, orders ...*ledger.Place) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, o := range orders {
		key := keyOf(o)
		d.undecided[key] += delta
		if d.undecided[key] == 0 {
			delete(d.undecided, key)
		}
	}
}
