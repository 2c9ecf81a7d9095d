// This file checks carts. The rows of a cart must agree with each other, or the order is partial.
// Together, they must also be one of the results that the replies allow.

package sale

import (
	"cmp"
	"fmt"
	"slices"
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

// cartRows is what a source has of one cart.
type cartRows struct {
	// head is the coordinator's row. If the source lacks that, it is the newest other row.
	head Record
	// current omits the rows of removed lines, which are cancelled and have an earlier revision.
	current []Record
}

func newCartRows(id string, rows []Record) (g cartRows) {
	rank := func(r Record) int64 {
		switch {
		case r.ID == id:
			return 2
		case parseState(r.State) != cancelled:
			return 1
		}
		return 0
	}
	g.head = slices.MaxFunc(rows, func(a, b Record) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a.Revision, b.Revision))
	})
	for _, r := range rows {
		if rank(r) > 0 || r.Revision >= g.head.Revision {
			g.current = append(g.current, r)
		}
	}
	return g
}

// isCartRow reports whether a row belongs to a cart. A cart that has only one SKU has no Cart.
func (s *scan) isCartRow(r *Record) bool {
	if r.Cart != "" {
		return true
	}
	return len(s.cartKeys) > 0 && (s.carts[hash(r.ID)] != nil || s.cartKeys[orderKey{r.SKU, r.Key}] != nil)
}

// visitCart keeps a row until the source has delivered all rows.
func (s *scan) visitCart(r Record) {
	id := cmp.Or(r.Cart, r.ID)
	if s.src.Orders == nil && r.ID != id {
		return
	}
	if s.src.Orders != nil && !s.covers(r.SKU) {
		return
	}
	if slices.ContainsFunc(s.cartRows[id], func(seen Record) bool { return seen.ID == r.ID }) {
		s.sum.Duplicates++
		s.sum.Unexpected++
		s.findings.add("%s: row %s of order %s exists twice", s.src.Name, r.ID, id)
		return
	}
	if sku := s.byName[r.SKU]; sku != nil {
		s.countUnits(sku, &r)
	}
	s.cartRows[id] = append(s.cartRows[id], r)
}

func (s *scan) checkCarts() (checked int64) {
	for id, rows := range s.cartRows {
		s.checkCart(id, rows)
	}
	for id, k := range s.carts {
		if s.src.Orders == nil && !sampled(id, s.lookupBits) {
			continue
		}
		switch {
		case s.cartRows[k.id] != nil:
			checked++
		case s.covers(k.order.SKU),
			s.src.Orders != nil && s.mustHaveRow(k):
			s.sum.Missing++
			s.findings.add("%s: order %s %+v was acknowledged, but is missing", s.src.Name, k.id, k.order)
		}
	}
	return checked
}

// mustHaveRow reports whether a cart certainly has units of a SKU that the source covers.
func (s *scan) mustHaveRow(k *cartLog) bool {
	for sku, units := range s.unitsOf(k, new(s.expectationOf(k))) {
		if units.least > 0 && s.covers(sku) {
			return true
		}
	}
	return false
}

func (s *scan) checkCart(id string, rows []Record) {
	g := newCartRows(id, rows)
	k := s.carts[hash(id)]
	s.sum.Orders++
	s.sum.Carts++
	for _, r := range g.current {
		if !s.isAccessory(r.SKU) {
			s.sum.Units[g.head.State] += r.Qty
		}
	}
	if s.hasAllRows(k) {
		if flaw := s.flawOf(id, &g); flaw != "" {
			s.sum.Partial++
			s.findings.add("%s: order %s is partial, because %s: %+v", s.src.Name, id, flaw, rows)
			return
		}
	}
	if g.head.ID == id {
		s.checkPayment(&g.head)
	}
	if k == nil {
		s.checkUnlogged(&g.head)
		k = s.cartKeys[orderKey{g.head.SKU, g.head.Key}]
	}
	if k == nil {
		return
	}
	if k.id != id && s.keys[orderKey{k.order.SKU, k.order.Key}].Status != Unknown {
		return
	}
	if e := s.expectationOf(k); !s.matchesCart(k, &e, id, &g) {
		s.sum.Different++
		s.findings.add("%s: order %s was acknowledged as %s with %+v, but is %+v", s.src.Name, id, e.states, e.contents, rows)
	}
}

// hasAllRows reports whether the source must have every row of a cart. k is nil if it is unknown.
func (s *scan) hasAllRows(k *cartLog) bool {
	if s.src.Orders == nil || k == nil {
		return s.src.Orders != nil && s.src.Covers == nil
	}
	for _, version := range k.contents {
		for sku := range partsOf(version.lines) {
			if !s.covers(sku) {
				return false
			}
		}
	}
	return true
}

// flawOf returns why the rows are not one whole order, or "". It does not depend on any reply.
func (s *scan) flawOf(id string, g *cartRows) string {
	if g.head.ID != id {
		return "the coordinator has no row"
	}
	if n := len(g.current); n != g.head.Rows {
		return fmt.Sprintf("it has %d of %d rows", n, g.head.Rows)
	}
	phase := func(r *Record) states {
		if parseState(r.State) == returned {
			return confirmed
		}
		return parseState(r.State)
	}
	allReturned := true
	for _, r := range g.current {
		switch {
		case phase(&r) != phase(&g.head):
			return fmt.Sprintf("%s is %s and %s is %s", r.SKU, r.State, g.head.SKU, g.head.State)
		case r.Revision != g.head.Revision || r.Rows != g.head.Rows:
			return r.SKU + " has another revision"
		case r.ID != id && (parseState(r.State) == returned) != (r.Returned == r.Qty):
			return "the state of " + r.SKU + " does not match its returned units"
		}
		allReturned = allReturned && r.Returned == r.Qty
	}
	if (parseState(g.head.State) == returned) != allReturned {
		return "its state does not match the returned units of its lines"
	}
	return ""
}

// matchesCart reports whether the rows are a result that the replies allow.
func (s *scan) matchesCart(k *cartLog, e *expectation, id string, g *cartRows) bool {
	state := parseState(g.head.State)
	isOrder := g.head.ID == id
	if !isOrder && state == cancelled && !s.mustHaveRow(k) {
		return true // These may be removed lines.
	}
	wantPayment := hash("")
	if k.payment != 0 && state&(confirmed|returned) != 0 {
		wantPayment = k.payment
	}
	for _, r := range g.current {
		wantReturned := int64(0)
		if state == returned {
			wantReturned = r.Qty
		}
		// Only the coordinator's row gets a payment ID that arrives after the confirmation.
		participantWithoutPayment := r.ID != id && r.Payment == ""
		samePayment := !s.src.Payments || hash(r.Payment) == wantPayment || participantWithoutPayment
		erased := r.User == "" && s.erased[hash(k.order.User)]
		sameUser := r.User == k.order.User || erased
		wrongReturns := !e.mutable && r.Returned != wantReturned
		if !samePayment || !sameUser || wrongReturns {
			return false
		}
	}
	switch {
	case state&e.states == 0, k.paidRevision != 0 && g.head.Revision != k.paidRevision:
		return false
	case g.head.Key != "" && g.head.Key != k.order.Key:
		return false
	}
	return slices.ContainsFunc(e.contents, func(c contents) bool {
		return c.revision == g.head.Revision && (s.src.Orders == nil || s.hasLines(g, c.lines))
	})
}

// hasLines reports whether the rows have the units of the lines.
func (s *scan) hasLines(g *cartRows, lines []Line) bool {
	parts := partsOf(lines)
	fits := func(r Record) bool {
		return parts[r.SKU].least <= r.Qty && r.Qty <= parts[r.SKU].most
	}
	for sku, units := range parts {
		present := slices.ContainsFunc(g.current, func(r Record) bool { return r.SKU == sku && fits(r) })
		if units.least > 0 && s.covers(sku) && !present {
			return false
		}
	}
	return !slices.ContainsFunc(g.current, func(r Record) bool { return !fits(r) })
}
