package stocktest

import (
	"slices"
	"strconv"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// erasedPrefix starts the alias of an erased user.
const erasedPrefix = "\x00erased "

// erase empties a name in every SKU of the shard. Only an executed erasure is remembered.
func (o *Oracle) erase(at stock.Position, c *ledger.EraseUser) stock.Outcome {
	if seen, ok := o.done[scopeOf(&c.Meta)]; ok && at.Now < seen.until {
		return seen.replay()
	}
	switch {
	case !slices.Contains(o.owned, c.Partition):
		return wrongShard()
	case late(&c.Meta, at.Now):
		return refuse(stock.DeadlineExceeded)
	case len(o.erasures) == 1000:
		return refuseWith(stock.Overloaded, stock.Detail{Bound: "max_pending_erasures"})
	}
	o.erased++
	out := stock.Outcome{Code: stock.OK, Erased: new(stock.Erased)}
	for _, s := range o.skus {
		s.countOrdersOf(c.User, out.Erased)
		s.erase(c.User, erasedPrefix+strconv.Itoa(o.erased))
	}
	o.erasures = append(o.erasures, stock.Erasure{User: c.User, Index: at.Index})
	o.done[scopeOf(&c.Meta)] = remember(out, c.Deadline)
	return out
}

func (s *sku) countOrdersOf(user string, sum *stock.Erased) {
	if slices.Contains(s.users, user) {
		sum.SKUs++
	}
	for _, r := range s.rows {
		if !r.isOrder() || r.buyer != user {
			continue
		}
		sum.Orders++
		switch r.order.State {
		case stock.StateEntered:
			sum.Entries++
		case stock.StateHeld, stock.StateOpen:
			sum.Unpaid++
		}
	}
}

// dropUsers forgets the names in a deleted SKU that has no rows.
func (s *sku) dropUsers() {
	if s.deleted() && len(s.rows) == 0 {
		s.users = nil
	}
}

// erase moves a user's orders and totals to an alias that no client can send. So a late payment of
// such an order still counts the units of the others.
func (s *sku) erase(user, alias string) {
	s.users = slices.DeleteFunc(s.users, func(name string) bool { return name == user })
	for _, r := range s.rows {
		if r.fence || r.buyer != user {
			continue
		}
		r.buyer = alias
		r.first.User = ""
		r.order.User = ""
		for i := range r.returns {
			r.returns[i].order.User = ""
		}
	}
	for i, v := range s.records {
		if v.voted && v.buyer == user {
			s.records[i].buyer = alias
		}
	}
	s.history.rename(user, alias)
	s.evictedUnits[alias] = s.evictedUnits[user]
	delete(s.evictedUnits, user)
	if s.queue != nil {
		delete(s.queue.gaveBack, user)
	}
}

// Erasures returns the erasures that no flush mark has passed, in log order.
func (o *Oracle) Erasures() []stock.Erasure { return o.erasures }

func (o *Oracle) dropErasures(flushed uint64) {
	o.erasures = slices.DeleteFunc(o.erasures, func(e stock.Erasure) bool { return e.Index <= flushed })
}

// RandomErasures is like RandomQueues, but erases users several times as often. With an odd seed,
// it also deletes SKUs.
func RandomErasures(seed uint64, n int) []Step {
	return generate(seeded(seed), n, mix{payments: true, queues: true, counts: true, erasures: true, deletions: seed%2 == 1})
}

// eraseUser draws the erasure of a user, who usually has orders.
func (g *generator) eraseUser() ledger.Command {
	c := &ledger.EraseUser{Meta: g.nodeMeta(), Partition: home[0], User: g.numbered("u", g.roll(4))}
	if g.roll(20) == 19 {
		c.Partition = stock.PartitionOf(farSKU)
	}
	return c
}
