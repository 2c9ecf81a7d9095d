package stocktest

import (
	"cmp"
	"slices"

	"holdfast/stock"
)

type sku struct {
	row      stock.SKU
	creation stock.Spec
	// last is the last assigned counter.
	last uint64
	// rows are the orders and fences in memory, in order of their counters.
	rows []*row
	// evictedUnits counts the units of evicted confirmed orders per user.
	evictedUnits map[string]int64
	// refused remembers refusals of retries, and done outcomes of administrative commands.
	refused  map[retryKey]remembered
	done     map[scope]remembered
	adjusted []adjustment
}

// row is an order or a fence.
type row struct {
	fence        bool
	first, order stock.Order // as placed, and current
	// refused remembers refusals of Confirm by payment id.
	refused map[string]remembered
	returns []returnRecord
}

type returnRecord struct {
	command stock.Return
	order   stock.Order
}

type adjustment struct {
	command stock.Adjust
	at      stock.Time
	sku     stock.SKU
}

func (s *sku) add(epoch uint16, o stock.Order, fence bool) *row {
	s.last++
	o.ID = stock.OrderID{Epoch: epoch, Partition: stock.PartitionOf(s.row.SKU), SKU: s.row.Number, Counter: s.last}
	r := &row{fence: fence, first: o, order: o, refused: map[string]remembered{}}
	s.rows = append(s.rows, r)
	return r
}

func (s *sku) byKey(k scope) *row {
	for _, r := range s.rows {
		if (scope{r.order.Caller, r.order.Key}) == k {
			return r
		}
	}
	return nil
}

// used counts the units in a user's open, held and confirmed orders.
func (s *sku) used(user string) int64 {
	n := s.evictedUnits[user]
	for _, r := range s.rows {
		if !r.fence && r.order.User == user && (r.pending() || r.order.State == stock.StateConfirmed) {
			n += r.order.Qty - r.order.ReturnedQty
		}
	}
	return n
}

func (s *sku) waiting() (n int64) {
	for _, r := range s.rows {
		if r.pending() {
			n++
		}
	}
	return n
}

// earliest returns the waiting order with the least (ExpiresAt, Counter), or nil.
func (s *sku) earliest() *row {
	var first *row
	for _, r := range s.rows {
		if r.pending() && (first == nil || r.order.ExpiresAt < first.order.ExpiresAt) {
			first = r
		}
	}
	return first
}

// releaseNext expires the earliest waiting order if it is due, and reports whether it did.
func (s *sku) releaseNext(at stock.Position) bool {
	r := s.earliest()
	if r == nil || !r.due(at.Now) {
		return false
	}
	s.release(r, at)
	return true
}

func (s *sku) release(r *row, at stock.Position) {
	s.freeUnits(r, at)
	r.order.State = stock.StateExpired
	r.order.ExpiredAt = r.order.ExpiresAt
	r.touch(at)
}

// freeUnits makes the units of a held order available again.
func (s *sku) freeUnits(r *row, at stock.Position) {
	if r.order.State == stock.StateHeld {
		s.row.Held -= r.order.Qty
		s.row.Available += r.order.Qty
		s.touch(at)
	}
}

func (s *sku) outOfStock() stock.Outcome {
	switch {
	case s.row.Available > 0:
		return refuseWith(stock.InsufficientStock, stock.Detail{Available: s.row.Available})
	case s.row.Held > 0:
		return refuseWith(stock.SoldOutPending, stock.Detail{Held: s.row.Held, NextReleaseAt: s.earliest().order.ExpiresAt})
	}
	return refuse(stock.SoldOut)
}

func (s *sku) touch(at stock.Position) { s.row.Version = at.Index }

func (s *sku) outcome() stock.Outcome {
	return stock.Outcome{Code: stock.OK, SKU: new(s.row)}
}

func (r *row) pending() bool {
	return r.order.State == stock.StateOpen || r.order.State == stock.StateHeld
}

func (r *row) due(now stock.Time) bool { return r.pending() && r.order.ExpiresAt <= now }

func (r *row) touch(at stock.Position) { r.order.UpdatedAt, r.order.Version = at.Now, at.Index }

func (r *row) outcome() stock.Outcome {
	return stock.Outcome{Code: stock.OK, Order: new(r.order)}
}

// once runs an administrative command, or repeats its outcome until the deadline (R5).
func once(done map[scope]remembered, at stock.Position, m *stock.Meta, run func() stock.Outcome) stock.Outcome {
	if seen, ok := done[scopeOf(m)]; ok && at.Now < seen.until {
		return seen.replay()
	}
	if late(m, at.Now) {
		return refuse(stock.DeadlineExceeded)
	}
	outcome := run()
	done[scopeOf(m)] = remember(outcome, m.Deadline)
	return outcome
}

func (o *Oracle) create(at stock.Position, c *stock.Create) stock.Outcome {
	s, no := o.find(c.Spec.SKU)
	if s != nil {
		return once(s.done, at, &c.Meta, func() stock.Outcome { return s.createAgain(&c.Spec) })
	}
	if no.Code != stock.SKUNotFound {
		return no
	}
	s = &sku{
		creation: c.Spec, evictedUnits: map[string]int64{}, refused: map[retryKey]remembered{}, done: map[scope]remembered{},
		row: stock.SKU{Spec: c.Spec, Number: uint32(len(o.skus) + 1), Available: c.Spec.Stock, Version: at.Index},
	}
	return once(s.done, at, &c.Meta, func() stock.Outcome {
		o.skus = append(o.skus, s)
		return s.outcome()
	})
}

// createAgain compares with the original spec, not the current one.
func (s *sku) createAgain(spec *stock.Spec) stock.Outcome {
	was := &s.creation
	differs := differing([]field{
		{"stock", spec.Stock == was.Stock},
		{"mode", spec.Mode == was.Mode},
		{"hold_ttl_ms", spec.HoldTTLMS == was.HoldTTLMS},
		{"limit_per_user", spec.LimitPerUser == was.LimitPerUser},
		{"max_qty", spec.MaxQty == was.MaxQty},
		{"opens_at", spec.OpensAt == was.OpensAt},
		{"closes_at", spec.ClosesAt == was.ClosesAt},
		{"hot", spec.Hot == was.Hot},
	}...)
	if differs != nil {
		return refuseWith(stock.SKUExists, stock.Detail{Differs: differs})
	}
	again := s.outcome()
	again.Replayed = true
	return again
}

func (s *sku) update(at stock.Position, c *stock.Update) stock.Outcome {
	return once(s.done, at, &c.Meta, func() stock.Outcome {
		if s.row.Broken {
			return refuse(stock.Frozen)
		}
		spec := s.row.Spec
		set(&spec.HoldTTLMS, c.Patch.HoldTTLMS)
		set(&spec.LimitPerUser, c.Patch.LimitPerUser)
		set(&spec.MaxQty, c.Patch.MaxQty)
		set(&spec.OpensAt, c.Patch.OpensAt)
		set(&spec.ClosesAt, c.Patch.ClosesAt)
		set(&spec.Hot, c.Patch.Hot)
		if spec.OpensAt != 0 && spec.ClosesAt != 0 && spec.OpensAt >= spec.ClosesAt {
			return refuseWith(stock.InvalidValue, stock.Detail{Field: "closes_at", Reason: "must be after opens_at"})
		}
		s.row.Spec = spec
		s.touch(at)
		return s.outcome()
	})
}

func set[T any](field, value *T) {
	if value != nil {
		*field = *value
	}
}

func (s *sku) freeze(at stock.Position, c *stock.Freeze) stock.Outcome {
	return once(s.done, at, &c.Meta, func() stock.Outcome {
		if s.row.Broken {
			return refuse(stock.Frozen)
		}
		s.row.Frozen = c.Frozen
		s.touch(at)
		return s.outcome()
	})
}

func (o *Oracle) adjust(s *sku, at stock.Position, c *stock.Adjust) stock.Outcome {
	for i := range s.adjusted {
		if scopeOf(&s.adjusted[i].command.Meta) == scopeOf(&c.Meta) {
			return s.adjusted[i].replay(c)
		}
	}
	switch {
	case late(&c.Meta, at.Now):
		return refuse(stock.DeadlineExceeded)
	case s.row.Broken:
		return refuse(stock.Frozen)
	case c.Delta > stock.MaxStock-s.row.Stock:
		return overflow("delta")
	}
	o.releaseFor(s, at, c.Delta)
	if s.row.Available+c.Delta < 0 {
		return refuseWith(stock.InsufficientStock, stock.Detail{Available: s.row.Available})
	}
	s.row.Available += c.Delta
	s.row.Stock += c.Delta
	s.touch(at)
	s.adjusted = append(s.adjusted, adjustment{*c, at.Now, s.row})
	return s.outcome()
}

// releaseFor releases due holds until a negative delta fits.
func (o *Oracle) releaseFor(s *sku, at stock.Position, delta int64) {
	for range o.settings.ExpiryBatch {
		if s.row.Mode != stock.ModeHold || s.row.Available+delta >= 0 || !s.releaseNext(at) {
			return
		}
	}
}

func (a *adjustment) replay(c *stock.Adjust) stock.Outcome {
	differs := differing(
		field{"delta", c.Delta == a.command.Delta},
		field{"reason", c.Reason == a.command.Reason})
	if differs != nil {
		return refuseWith(stock.IdempotencyKeyReused, stock.Detail{Differs: differs})
	}
	return stock.Outcome{Code: stock.OK, Replayed: true, SKU: new(a.sku)}
}

// mark evicts settled rows and old adjustment keys (R27).
func (o *Oracle) mark(at stock.Position, flushed uint64, first, last uint32) {
	for _, s := range o.skus {
		if s.row.Broken || s.row.Number < first || s.row.Number > last {
			continue
		}
		for n, r := range s.settled() {
			if int64(n) >= o.settings.EvictBatch || !o.evictable(s, r, at.Now, flushed) {
				break
			}
			s.evict(r)
		}
		for n := int64(0); n < o.settings.EvictBatch && len(s.adjusted) > 0; n++ {
			if s.adjusted[0].at.Add(o.settings.RetentionMS) > at.Now {
				break
			}
			s.adjusted = slices.Delete(s.adjusted, 0, 1)
		}
	}
}

// settled returns settled orders and fences, oldest change first.
func (s *sku) settled() []*row {
	var rows []*row
	for _, r := range s.rows {
		if r.fence || r.order.State.Settled() {
			rows = append(rows, r)
		}
	}
	slices.SortFunc(rows, func(a, b *row) int {
		return cmp.Or(
			cmp.Compare(a.order.UpdatedAt, b.order.UpdatedAt),
			cmp.Compare(a.order.ID.Counter, b.order.ID.Counter),
		)
	})
	return rows
}

func (o *Oracle) evictable(s *sku, r *row, now stock.Time, flushed uint64) bool {
	old := r.order.UpdatedAt.Add(o.settings.RetentionMS) <= now
	durable := r.fence || r.order.Version <= flushed
	over := s.row.ClosesAt == 0 || now >= s.row.ClosesAt
	return old && durable && over
}

// evict drops a row with its keys. Its units still count toward the user's limit.
func (s *sku) evict(r *row) {
	if !r.fence && r.order.State == stock.StateConfirmed {
		s.evictedUnits[r.order.User] += r.order.Qty - r.order.ReturnedQty
	}
	i := slices.Index(s.rows, r)
	s.rows = slices.Delete(s.rows, i, i+1)
}
