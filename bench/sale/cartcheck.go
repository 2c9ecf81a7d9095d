// This file checks that each cart is one of the results that the replies allow.

package sale

import (
	"slices"

	"holdfast/stock"
)

// expectation is what the replies allow for one cart.
type expectation struct {
	states   states
	contents []contents
	// mutable means that the cart may have had returns that are not in the log.
	mutable bool
}

func (c *checker) expectationOf(k *cartLog) expectation {
	e := expectation{states: k.states, contents: k.possibleContents()}
	mustExpire := false
	for _, version := range k.contents {
		for _, line := range version.lines {
			if s := c.byName[line.SKU]; s != nil {
				e.states |= c.possible(s, k.states)
				e.mutable = e.mutable || s.Mutable
				if s.mustExpire && version.replied {
					mustExpire = true
				}
			}
		}
	}
	if mustExpire {
		e.states &^= unpaid | entered
	}
	return e
}

// unitsOf returns the units that a cart may have of each SKU.
func (c *checker) unitsOf(k *cartLog, e *expectation) map[string]span {
	all := make(map[string]span)
	for i, version := range e.contents {
		parts := partsOf(version.lines)
		for sku, units := range parts {
			all[sku] = span{all[sku].least, max(all[sku].most, units.most)}
			if i == 0 && k.id != "" {
				all[sku] = units
			}
		}
		for sku, units := range all {
			all[sku] = span{min(units.least, parts[sku].least), units.most}
		}
	}
	return all
}

// addCarts adds the carts that exist or may exist to the totals of their SKUs and users.
func (c *checker) addCarts() {
	for key, k := range c.cartKeys {
		if k.id == "" && c.keys[key].Status != Unknown {
			continue
		}
		e := c.expectationOf(k)
		for sku, units := range c.unitsOf(k, &e) {
			s := c.byName[sku]
			if s == nil {
				continue // addContents has reported the reply.
			}
			t := &c.totals[s.index]
			if t.carts == nil {
				t.carts = make(map[states]span)
			}
			t.carts[e.states] = span{t.carts[e.states].least + units.least, t.carts[e.states].most + units.most}
			if user := hash(k.order.User); e.states&^active == 0 && sampled(user, c.bits) {
				c.cartUsers[skuUser{s.index, user}] += units.least
			}
		}
	}
}

// summarizeCarts adds the acknowledged lines of the carts.
func (c *checker) summarizeCarts(sum *Summary) {
	for _, k := range c.carts {
		sum.Carts++
		for _, version := range k.contents {
			for _, line := range version.lines {
				if version.replied && version.revision == k.revision && !c.isAccessory(line.SKU) {
					sum.Units[k.states.String()] += line.Qty
				}
			}
		}
	}
}

func (l *Log) isAccessory(sku string) bool { return l.byName[sku] != nil && l.byName[sku].Accessory }

// coordinatorOf returns the SKU that stores an order and scopes its key. An order that was never
// acknowledged was never changed, so that SKU still has a line.
func (s *scan) coordinatorOf(r *Record) string {
	if k := s.carts[hash(r.ID)]; k != nil {
		return k.order.SKU
	}
	id, _ := stock.ParseOrderID(r.ID)
	lines := r.AllLines()
	i := slices.IndexFunc(lines, func(line Line) bool { return s.cartKeys[orderKey{line.SKU, r.Key}] != nil })
	if i < 0 {
		i = slices.IndexFunc(lines, func(line Line) bool { return stock.PartitionOf(line.SKU) == id.Partition })
	}
	return lines[max(i, 0)].SKU
}

func (s *scan) isCart(r *Record) bool {
	if len(r.Lines) > 1 {
		return true
	}
	return len(s.cartKeys) > 0 && s.cartOf(r) != nil
}

// cartOf returns nil if no request for the cart is logged.
func (s *scan) cartOf(r *Record) *cartLog {
	if k := s.carts[hash(r.ID)]; k != nil {
		return k
	}
	return s.cartKeys[orderKey{s.coordinatorOf(r), r.Key}]
}

func (s *scan) visitCart(r *Record) {
	key := orderKey{s.coordinatorOf(r), r.Key}
	switch {
	case !s.covers(key.sku):
		return
	case s.seenCarts[r.ID]:
		s.reportTwice(r)
		return
	}
	s.seenCarts[r.ID] = true
	s.countCart(r)
	s.checkPayment(r)
	k := s.cartOf(r)
	if k == nil || k.id != r.ID {
		s.checkUnlogged(r, key)
		if k == nil || s.keys[key].Status != Unknown {
			return
		}
	}
	if e := s.expectationOf(k); !s.matchesCart(k, &e, r) {
		s.sum.Different++
		s.findings.add("%s: order %s was acknowledged as %s with %+v, but is %+v", s.src.Name, r.ID, e.states, e.contents, *r)
	}
}

func (s *scan) countCart(r *Record) {
	s.sum.Orders++
	s.sum.Carts++
	allReturned := true
	for _, line := range r.AllLines() {
		s.countUnits(r, &line)
		allReturned = allReturned && line.Returned == line.Qty
		if !s.isAccessory(line.SKU) {
			s.sum.Units[r.State] += line.Qty
		}
	}
	if (parseState(r.State) == returned) != allReturned {
		s.sum.Partial++
		s.findings.add("%s: the state of order %s does not match its returned units: %+v", s.src.Name, r.ID, *r)
	}
}

// findMissingCarts returns the number of carts that the source must have.
func (s *scan) findMissingCarts() (checked int64) {
	for id, k := range s.carts {
		skipped := s.src.Orders == nil && !sampled(id, s.lookupBits)
		if skipped || !s.covers(k.order.SKU) {
			continue
		}
		checked++
		if !s.seenCarts[k.id] {
			s.sum.Missing++
			s.findings.add("%s: order %s %+v was acknowledged, but is missing", s.src.Name, k.id, k.order)
		}
	}
	return checked
}

// matchesCart reports whether the order is a result that the replies allow.
func (s *scan) matchesCart(k *cartLog, e *expectation, r *Record) bool {
	state := parseState(r.State)
	wantPayment := hash("")
	if k.payment != 0 && state&(confirmed|returned) != 0 {
		wantPayment = k.payment
	}
	erased := r.User == "" && s.erased[hash(k.order.User)]
	hasReturns := slices.ContainsFunc(r.AllLines(), func(line Line) bool { return line.Returned > 0 })
	switch {
	case state&e.states == 0,
		s.src.Payments && hash(r.Payment) != wantPayment,
		r.User != k.order.User && !erased,
		hasReturns && state != returned && !e.mutable,
		k.paidRevision != 0 && r.Revision != k.paidRevision,
		r.Key != "" && r.Key != k.order.Key:
		return false
	}
	return slices.ContainsFunc(e.contents, func(c contents) bool {
		return c.revision == r.Revision && s.fulfils(r.AllLines(), c.lines)
	})
}
