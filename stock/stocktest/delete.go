package stocktest

import (
	"cmp"
	"math"
	"reflect"
	"slices"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

func (s *sku) deleted() bool { return s.row.DeletedAt != 0 }

// owner returns the deleted SKU that has the request's key, or else the result of find.
func (o *Oracle) owner(name string, request ledger.Request) (*sku, stock.Outcome) {
	for _, s := range slices.Backward(o.skus) {
		if s.deleted() && s.row.SKU == name && s.hasKeyOf(request, o.now) {
			return s, stock.Outcome{}
		}
	}
	return o.find(name)
}

func (s *sku) hasKeyOf(request ledger.Request, now stock.Time) bool {
	refused := func(c ledger.Command) bool { return now < s.refused[retryKeyOf(c)].until }
	switch c := request.(type) {
	case *ledger.GetOutcome:
		return s.byKey(scope{c.Caller, c.Key}) != nil
	case *ledger.Fence:
		return s.byKey(scopeOf(&c.Meta)) != nil
	case *ledger.Place:
		return s.byKey(scopeOf(&c.Meta)) != nil || refused(c)
	case *ledger.BeginPlace:
		return s.byKey(scopeOf(&c.Meta)) != nil || refused(c)
	case *ledger.Adjust:
		same := func(a adjustment) bool { return scopeOf(&a.command.Meta) == scopeOf(&c.Meta) }
		return slices.ContainsFunc(s.adjusted, same) || refused(c)
	case ledger.Command:
		return now < s.done[scopeOf(c.Head())].until
	}
	return false
}

func (s *sku) hasKeys(now stock.Time) bool {
	var until stock.Time
	for _, r := range s.refused {
		until = max(until, r.until)
	}
	for _, r := range s.done {
		until = max(until, r.until)
	}
	keyed := slices.ContainsFunc(s.rows, func(r *row) bool { return !r.keyless })
	return keyed || len(s.adjusted) > 0 || now < until
}

func (s *sku) isNotMeant(request ledger.Request, now stock.Time) bool {
	id := reflect.ValueOf(request).Elem().FieldByName("IfID")
	return id.IsValid() && !id.IsZero() && id.Interface() != s.row.ID() && !s.hasKeyOf(request, now)
}

func (o *Oracle) isNewName(name string) bool {
	ofKind := map[string]bool{}
	for _, deleted := range o.deletedNames {
		if isShadow(deleted) == isShadow(name) {
			ofKind[deleted] = true
		}
	}
	return !o.namesUnknown && len(ofKind) <= 1024 && !ofKind[name]
}

func (o *Oracle) deleteByName(s *sku, at stock.Position, c *ledger.Delete) stock.Outcome {
	if c.IfFirst && !s.first && !s.hasKeyOf(c, at.Now) {
		return refuse(stock.SKUIDRequired)
	}
	out := o.delete(s, at, c)
	if s.deleted() {
		o.deletedNames = append(o.deletedNames, c.SKU)
	}
	return out
}

func (o *Oracle) delete(s *sku, at stock.Position, c *ledger.Delete) stock.Outcome {
	withKeys := 0
	for _, old := range o.skus {
		if old.deleted() && old.row.SKU == c.SKU && old.hasKeys(at.Now) {
			withKeys++
		}
	}
	if !s.hasKeyOf(c, at.Now) && withKeys == 16 {
		return refuseWith(stock.Overloaded, stock.Detail{Bound: "max_deleted_per_name"})
	}
	return once(s.done, at, &c.Meta, func() stock.Outcome {
		if s.shadow() {
			return s.deleteShadow(at, c)
		}
		due := s.row.DeleteAfterMS != 0 && at.Now >= s.lastChance().Add(s.row.DeleteAfterMS)
		switch {
		case s.row.Broken:
			return refuse(stock.Frozen)
		case c.Number != 0 && (c.Number != s.row.Number || !due):
			return refuse(stock.Outdated)
		case s.hasUnpaid():
			return refuseWith(stock.SKUInUse, stock.Detail{Reason: "unpaid_orders"})
		case s.hadOrders && !s.row.Frozen && !s.ended(at.Now):
			return refuseWith(stock.SKUInUse, stock.Detail{Reason: "selling"})
		case s.row.Recovering && (c.Number != 0 || !s.recovery.staysFrozen):
			return s.frozen()
		}
		s.row.Recovering = false
		s.recovery = recovery{}
		s.row.Hot = false
		s.row.Queue = false
		s.row.ClosesAt = 0
		s.row.LatePaymentMS = 0
		s.row.DeletedAt = at.Now
		s.deletion = *c
		s.queue = nil
		s.dropUsers()
		if c.Purge {
			s.maybeSold = s.last
		}
		s.touch(at)
		return s.outcome()
	})
}

func (s *sku) hasUnpaid() bool {
	return s.waiting() > 0 || s.votes() > 0 || slices.ContainsFunc(s.rows, func(r *row) bool { return r.inProgress() && !r.stub })
}

// retentions returns how long a SKU keeps its keys, and its sold orders and paid refunds.
func (o *Oracle) retentions(s *sku) (keys, sold int64) {
	if s.deletion.Purge {
		return 0, 0
	}
	return o.settings.RetentionMS, o.soldRetention()
}

// removeDeleted drops the deleted SKUs that a flush mark has left empty, after the sold retention.
func (o *Oracle) removeDeleted(now stock.Time, c *ledger.FlushSpan) {
	o.skus = slices.DeleteFunc(o.skus, func(s *sku) bool {
		_, retention := o.retentions(s)
		reached := c.First <= s.row.Number && s.row.Number <= c.Last
		empty := len(s.rows) == 0 && !s.hasKeys(now) && len(s.refunds) == 0
		return s.deleted() && reached && empty && (s.shadow() || s.row.Version <= c.Index) && s.row.DeletedAt.Add(retention) <= now
	})
}

// SKUs returns the SKUs in memory, deleted ones too, sorted by number.
func (o *Oracle) SKUs() (skus []stock.SKU) {
	for _, s := range o.skus {
		skus = append(skus, s.row)
	}
	return skus
}

// deletionCommand draws the next step towards deleting a SKU, or something that may follow.
func (g *generator) deletionCommand() ledger.Command {
	if len(g.oracle.skus) == 0 {
		return g.create()
	}
	s := oneOf(g, g.oracle.skus...)
	name := s.row.SKU
	switch k := g.roll(12); {
	case k >= 10:
		return &ledger.FlushSpan{Index: g.at.Index - uint64(g.roll(2)), First: 1, Last: math.MaxUint32}
	case s.deleted() && k < 5:
		return g.newSKU(g.nodeMeta(), name)
	case s.deleted() && len(s.rows) > 0:
		r := oneOf(g, s.rows...)
		o := r.first
		o.Key = cmp.Or(o.Key, "k0") // A reservation has no key.
		m := ledger.Meta{Caller: o.Caller, Key: o.Key, Deadline: g.deadline(), Retry: true}
		return r.withRequest(&ledger.Place{Meta: m, SKU: name, User: o.User, Qty: max(o.Qty, 1), ClientRef: o.ClientRef, Amount: o.Amount})
	case s.deleted():
		return g.repeat()
	case s.earliest() != nil && k < 8:
		return &ledger.Cancel{Meta: g.nodeMeta(), Order: s.earliest().order.ID}
	case s.hadOrders && k < 8:
		g.emit(&ledger.Freeze{Meta: g.nodeMeta(), SKU: name, Frozen: true, IfID: s.row.ID()})
	case !s.hadOrders && k < 8:
		return g.place()
	}
	return g.withCondition(s, &ledger.Delete{Meta: g.nodeMeta(), SKU: name, Purge: g.roll(3) == 2})
}

// withCondition gives most deletions one of the API's conditions.
func (g *generator) withCondition(s *sku, c *ledger.Delete) *ledger.Delete {
	switch len(g.steps) % 8 {
	case 0, 1:
		c.IfFirst = true
	case 2, 3, 4:
		c.IfID = s.row.ID()
	case 5:
		c.IfID = g.oracle.skus[0].row.ID()
	}
	return c
}
