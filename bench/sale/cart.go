// This file logs the replies about carts. Here, a cart is any order that has a list of lines or was
// changed. cartcheck.go compares carts with the orders of a source.

package sale

import (
	"cmp"
	"slices"

	"holdfast/stock"
)

// Line is a line of a request, a reply or a Record.
type Line struct {
	SKU, Variant, Ref string
	// AnyOf replaces Variant in a request. It has variants or groups, separated by commas.
	AnyOf         string
	Qty, Returned int64
	// Optional allows the order to have fewer units than requested.
	Optional bool
}

// LinesOf returns the lines of an order of the state machine, or nil if o is nil.
func LinesOf(o *stock.Order) (lines []Line) {
	if o == nil {
		return nil
	}
	for _, line := range o.Lines() {
		lines = append(lines, Line{SKU: line.SKU, Variant: line.Variant, Ref: line.Ref, Qty: line.Qty, Returned: line.Returned})
	}
	return lines
}

// Cart is a request for several lines. They must differ in their SKU, variant or ref.
type Cart struct {
	Key, User string
	Lines     []Line
}

// Order returns how the cart appears in Unresolved, and in an Update. It has no quantity, and its
// SKU is the coordinator, which scopes the key.
func (c Cart) Order() Order {
	o := Order{Key: c.Key, User: c.User}
	for _, line := range c.Lines {
		if !line.Optional && (o.SKU == "" || line.SKU < o.SKU) {
			o.SKU = line.SKU
		}
	}
	return o
}

// Change is a request that replaces the lines of the accepted order with the given ID.
type Change struct {
	// Order is the placement, as in an Update.
	Order Order
	ID    string
	// Revision is the revision that the change replaces.
	Revision int64
	Lines    []Line
}

// cartLog is the combined outcome of all requests about one cart.
type cartLog struct {
	order Order
	id    string // empty until the placement is accepted
	updateLog
	// revision is the highest acknowledged revision. paidRevision is what the payment named.
	revision, paidRevision int64
	// contents has the lines of each revision that a request has created or may have created.
	contents []contents
}

// contents are the lines of a reply, or those of a request if no reply has shown the result.
type contents struct {
	revision int64
	lines    []Line
	replied  bool
}

// possibleContents returns what the order may consist of now.
func (k *cartLog) possibleContents() (list []contents) {
	replied := slices.ContainsFunc(k.contents, func(c contents) bool { return c.replied && c.revision == k.revision })
	for _, c := range k.contents {
		current := c.revision == k.revision && c.replied == replied
		if c.revision > k.revision || current {
			list = append(list, c)
		}
	}
	return list
}

// PlacedCart is Placed for a request with lines. If it was accepted, got are the reply's lines.
// An unresolved cart can also be resolved through Placed.
func (l *Log) PlacedCart(c Cart, r Reply, got []Line) (first bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.addToCarts(c.Lines) {
		return false
	}
	k := l.cartOfKey(c.Order())
	if k != nil {
		l.addContents(k, 1, c.Lines, r.Status, got)
	}
	return l.placed(c.Order(), r)
}

// cartOfKey returns the cart of a placement, or nil if its coordinator is not on sale.
func (l *Log) cartOfKey(o Order) *cartLog {
	s := l.byName[o.SKU]
	key := orderKey{o.SKU, o.Key}
	if s != nil && l.cartKeys[key] == nil {
		l.cartKeys[key] = &cartLog{order: o, updateLog: updateLog{states: s.initialState()}}
	}
	return l.cartKeys[key]
}

// addToCarts marks the SKUs of a request, and reports whether all are on sale.
func (l *Log) addToCarts(lines []Line) bool {
	for sku := range partsOf(lines) {
		if l.byName[sku] == nil {
			l.contradict("a cart has the SKU %s, which is not on sale", sku)
			return false
		}
		l.byName[sku].inCarts = true
	}
	return true
}

// addContents records the request for a revision, and reports whether this is its first reply.
func (l *Log) addContents(k *cartLog, revision int64, requested []Line, status Status, got []Line) (first bool) {
	if status == Unknown {
		k.contents = append(k.contents, contents{revision, slices.Clone(requested), false})
	}
	if status != Accepted {
		return false
	}
	got = canonical(got)
	if !l.fulfils(got, requested) {
		l.contradict("key %s: revision %d has the lines %v, but %v were requested", k.order.Key, revision, got, requested)
	}
	for _, c := range k.contents {
		if c.replied && c.revision == revision {
			if !slices.Equal(c.lines, got) {
				l.contradict("key %s: revision %d had the lines %v and then %v", k.order.Key, revision, c.lines, got)
			}
			return false
		}
	}
	k.contents = append(k.contents, contents{revision, got, true})
	k.revision = max(k.revision, revision)
	return true
}

// canonical returns the lines sorted, and without their returns.
func canonical(lines []Line) []Line {
	lines = slices.SortedFunc(slices.Values(lines), func(a, b Line) int {
		return cmp.Or(cmp.Compare(a.SKU, b.SKU), cmp.Compare(a.Variant, b.Variant), cmp.Compare(a.Ref, b.Ref))
	})
	for i := range lines {
		lines[i].Returned = 0
	}
	return lines
}

// fulfils reports whether an order has all required lines, and nothing beyond the request.
func (l *Log) fulfils(got, requested []Line) bool {
	rest := slices.Clone(got)
	namedFirst := slices.SortedFunc(slices.Values(requested), func(a, b Line) int { return cmp.Compare(a.AnyOf, b.AnyOf) })
	for _, want := range namedFirst {
		for i := range rest {
			if l.serves(&rest[i], &want) {
				units := min(rest[i].Qty, want.Qty)
				rest[i].Qty -= units
				want.Qty -= units
			}
		}
		if want.Qty > 0 && !want.Optional {
			return false
		}
	}
	return !slices.ContainsFunc(rest, func(line Line) bool { return line.Qty != 0 })
}

func (l *Log) acceptCart(k *cartLog, o Order, id string) {
	k.order = o
	k.id = id
	k.revision = max(k.revision, 1)
	l.carts[hash(id)] = k
	l.cartCount.Add(1)
}

// Changed records the reply to a change of any order, and reports whether it is the first
// acceptance. If it was accepted, got are the reply's lines. The changes and updates of one order
// may be recorded in any order.
func (l *Log) Changed(c Change, status Status, got []Line) (first bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.addToCarts(c.Lines) {
		return false
	}
	if status != Accepted && status != Unknown {
		return false
	}
	if l.carts[hash(c.ID)] == nil && !l.turnIntoCart(c.Order, c.ID) {
		return false
	}
	return l.addContents(l.carts[hash(c.ID)], c.Revision+1, c.Lines, status, got)
}

// turnIntoCart moves a single order from the totals of its SKU to the carts.
func (l *Log) turnIntoCart(o Order, id string) bool {
	s := l.byName[o.SKU]
	if s == nil || o.Qty == 0 {
		l.contradict("order %s was changed, but never placed", id)
		return false
	}
	s.inCarts = true
	s.orders.Add(-1)
	s.units.Add(-o.Qty)
	k := l.cartOfKey(o)
	if u, updated := l.updates[hash(id)]; updated {
		k.updateLog = u
		s.moved[u.states] -= o.Qty
		s.moved[s.initialState()] += o.Qty
		delete(l.updates, hash(id))
	}
	k.contents = append(k.contents, contents{1, []Line{o.line()}, true})
	l.acceptCart(k, o, id)
	return true
}

// updateCart is Updated for a cart.
func (l *Log) updateCart(k *cartLog, u Update, status Status) (first bool) {
	before := k.updateLog
	after, possible := l.follow(before, u, status)
	if !possible {
		return false
	}
	k.updateLog = after
	if status != Accepted || after.states == before.states {
		return false
	}
	if u.Step == Pay {
		k.paidRevision = u.Revision
	}
	return true
}

// span is a range of units.
type span struct{ least, most int64 }

// partsOf returns the units that lines take of each SKU.
func partsOf(lines []Line) map[string]span {
	parts := make(map[string]span)
	for _, line := range lines {
		units := parts[line.SKU]
		units.most += line.Qty
		if !line.Optional {
			units.least += line.Qty
		}
		parts[line.SKU] = units
	}
	return parts
}
