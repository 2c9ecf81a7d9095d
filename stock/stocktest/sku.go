package stocktest

import (
	"cmp"
	"slices"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

type sku struct {
	// first is set if the name has certainly had no earlier SKU.
	first bool

	row      stock.SKU
	creation stock.Spec
	// variants are in the order of their creation, and start with those in createdWith.
	variants    []variant
	createdWith []stock.VariantSpec
	// last is the last assigned counter.
	last uint64
	// rows are the orders and fences in memory, in order of their counters.
	rows    []*row
	records []record
	// evictedUnits counts the units of evicted confirmed orders per user.
	evictedUnits map[string]int64
	// refused remembers refusals of retries, and done outcomes of administrative commands.
	refused  map[retryKey]remembered
	done     map[scope]remembered
	adjusted []adjustment
	refunds  []*refund
	// maybeSold is the highest counter whose order may have been sold and evicted.
	maybeSold uint64
	queue     *queue
	// unpaidAfter is the last counter before MaxUnpaid was turned on.
	unpaidAfter uint64
	hadOrders   bool
	// users has the name in each order or vote that the SKU has ever had, until its erasure.
	users []string
	// deletion is the command that deleted the SKU, or zero.
	deletion ledger.Delete
	draw     draw
	history  history
	recovery recovery
	pause    pause
	// announced has the waves that have had their event.
	announced []string
	// evictedWaveUnits counts the units of evicted confirmed orders per wave.
	evictedWaveUnits map[string]int64
}

// row is an order, a reservation or a fence.
type row struct {
	fence        bool
	first, order stock.Order // as placed, and current
	returns      []returnRecord
	// buyer is order.User, or its alias after an erasure.
	buyer   string
	keyless bool
	cartState
	// lostRevisions is the highest revision that a restore may have lost.
	lostRevisions int64
}

func (r *row) isOrder() bool { return !r.fence && !r.placing && !r.participant }

type returnRecord struct {
	command ledger.Return
	order   stock.Order
	refund  stock.Amount
}

type adjustment struct {
	command ledger.Adjust
	at      stock.Time
	sku     stock.SKU
	variant *stock.Variant
}

func (s *sku) add(issuer stock.Issuer, o stock.Order, fence bool) *row {
	s.last++
	s.hadOrders = s.hadOrders || !fence
	s.users = append(s.users, o.User)
	o.ID = stock.OrderID{Issuer: issuer, Partition: stock.PartitionOf(s.row.SKU), SKU: s.row.Number, Counter: s.last}
	r := &row{fence: fence, first: o, order: o, buyer: o.User}
	s.rows = append(s.rows, r)
	return r
}

func (s *sku) byKey(k scope) *row {
	for _, r := range s.rows {
		if !r.keyless && (scope{r.order.Caller, r.order.Key}) == k {
			return r
		}
	}
	return nil
}

// used counts the units in a user's open, held and confirmed orders, and the prepared ones.
func (s *sku) used(user string) int64 {
	n := s.evictedUnits[user]
	for _, v := range s.records {
		if v.buyer == user {
			n += v.units
		}
	}
	for _, r := range s.rows {
		if !r.fence && r.buyer == user && (r.unpaid() || r.order.State == stock.StateConfirmed) {
			n += r.order.Qty - r.order.ReturnedQty
		}
	}
	return n
}

func (s *sku) waiting() (n int64) {
	for _, r := range s.rows {
		if r.unpaid() {
			n++
		}
	}
	return n
}

// deadline returns when the order's hold or transaction ends, or 0. A participant has no deadline
// (R31).
func (s *sku) deadline(r *row) stock.Time {
	switch {
	case r.participant:
		return 0
	case r.open != nil && r.pending() && s.holdsExpire():
		return min(r.until, r.order.ExpiresAt)
	case r.open != nil:
		return r.until
	case r.pending() && s.holdsExpire():
		return r.order.ExpiresAt
	}
	return 0
}

// earliest returns the row with the least deadline and counter, or nil.
func (s *sku) earliest() *row {
	var first *row
	for _, r := range s.rows {
		if s.deadline(r) != 0 && (first == nil || s.deadline(r) < s.deadline(first)) {
			first = r
		}
	}
	return first
}

// releaseNext ends the earliest hold or transaction if it is due, and reports whether it did.
func (s *sku) releaseNext(at stock.Position) bool {
	switch r := s.earliest(); {
	case r == nil || s.deadline(r) > at.Now:
		return false
	case s.due(r, s.deadline(r)):
		s.release(r, at)
	default:
		s.abort(r, at)
	}
	return true
}

func (s *sku) release(r *row, at stock.Position) {
	s.noteEnd(r, stock.StateExpired)
	s.addDecision(r, at)
	s.freeUnits(r, at)
	r.order.State = stock.StateExpired
	r.order.ExpiredAt = r.order.ExpiresAt
	r.touch(at)
}

// freeUnits makes the units of a held order available again.
func (s *sku) freeUnits(r *row, at stock.Position) {
	if r.order.State == stock.StateHeld {
		s.unhold(at, r.own())
		s.touchIfHeld(r, at)
	}
	s.giveBack(r, r.order.Qty)
}

func (s *sku) touch(at stock.Position) { s.row.Version = at.Index }

// touchIfHeld gives a plain SKU a version at the end of a hold, even if its line was removed.
func (s *sku) touchIfHeld(r *row, at stock.Position) {
	if r.order.State == stock.StateHeld && !s.hasVariants() {
		s.touch(at)
	}
}

func (s *sku) outcome() stock.Outcome {
	return stock.Outcome{Code: stock.OK, SKU: new(s.row)}
}

func (r *row) pending() bool {
	return r.order.State == stock.StateOpen || r.order.State == stock.StateHeld
}

func (r *row) sold() bool {
	return r.order.State == stock.StateConfirmed || r.order.State == stock.StateReturned
}

func (s *sku) due(r *row, now stock.Time) bool {
	return r.pending() && r.order.ExpiresAt <= now && s.holdsExpire()
}

func (r *row) touch(at stock.Position) {
	r.order.UpdatedAt = at.Now
	r.order.Version = at.Index
}

func (r *row) outcome() stock.Outcome {
	return stock.Outcome{Code: stock.OK, Order: new(r.order)}
}

// once runs an administrative command, or repeats its outcome until the deadline (R5).
func once(done map[scope]remembered, at stock.Position, m *ledger.Meta, run func() stock.Outcome) stock.Outcome {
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

func (o *Oracle) create(at stock.Position, c *ledger.Create) stock.Outcome {
	s, no := o.owner(c.Spec.SKU, c)
	if s != nil {
		return once(s.done, at, &c.Meta, func() stock.Outcome { return s.createAgain(&c.Spec, spelledVariants(c)) })
	}
	if no.Code != stock.SKUNotFound {
		return no
	}
	s = &sku{
		creation: c.Spec, evictedUnits: map[string]int64{}, refused: map[retryKey]remembered{}, done: map[scope]remembered{},
		row:              stock.SKU{Spec: c.Spec, CreatedAt: at.Now, CountedAt: at.Now, Version: at.Index, DrawsAt: c.Spec.DrawAt},
		createdWith:      spelledVariants(c),
		evictedWaveUnits: map[string]int64{},
	}
	if s.ranked() {
		s.draw = draw{state: stock.DrawEntering, seed: c.Seed}
		s.row.Commitment = stock.Hash(hashOf(c.Seed[:]))
	}
	return once(s.done, at, &c.Meta, func() stock.Outcome {
		if c.Spec.LatePaymentMS > o.settings.RetentionMS {
			return lateAboveRetention()
		}
		if no := checkCreation(&c.Spec, c.Seed, at.Now); no.Code != 0 {
			return no
		}
		o.add(s)
		for _, v := range s.createdWith {
			s.addVariant(at, v)
		}
		if len(c.Variants) == 0 && !c.Spec.Codes {
			s.addVariant(at, stock.VariantSpec{Stock: c.Spec.Stock})
		}
		s.switchFeatures(at, &c.Spec)
		if o.recovering && !s.shadow() {
			s.recovery.since = at.Now
			s.row.Recovering = true
			s.row.Frozen = true
		}
		return s.outcome()
	})
}

// createAgain compares with the original spec, not the current one.
func (s *sku) createAgain(spec *stock.Spec, variants []stock.VariantSpec) stock.Outcome {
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
		{"max_hold_ms", spec.MaxHoldMS == was.MaxHoldMS || cmp.Or(spec.MaxHoldMS, spec.HoldTTLMS) == cmp.Or(was.MaxHoldMS, was.HoldTTLMS)},
		{"late_payment_ms", spec.LatePaymentMS == was.LatePaymentMS},
		{"queue", spec.Queue == was.Queue},
		{"think_ms", spec.ThinkMS == was.ThinkMS},
		{"max_unpaid", spec.MaxUnpaid == was.MaxUnpaid},
		{"public", spec.Public == was.Public},
		{"allocation", spec.Allocation == was.Allocation},
		{"draw_at", spec.DrawAt == was.DrawAt},
		{"window_ms", spec.WindowMS == was.WindowMS},
		{"public_source", spec.PublicSource == was.PublicSource},
		{"waves", spec.Waves == was.Waves},
		{"delete_after_ms", spec.DeleteAfterMS == was.DeleteAfterMS},
		{"auto_freeze", spec.AutoFreeze == was.AutoFreeze},
		{"shadow_ttl_ms", shadowTTL(spec) == shadowTTL(was)},
		{"codes", spec.Codes == was.Codes},
		{"captcha", spec.Captcha == was.Captcha},
		{"variants", slices.Equal(variants, s.createdWith)},
	}...)
	if differs != nil {
		return refuseWith(stock.SKUExists, stock.Detail{Differs: differs})
	}
	again := s.outcome()
	again.Replayed = true
	return again
}

func lateAboveRetention() stock.Outcome {
	return invalidValue("late_payment_ms", "must be 0 to retention_ms")
}

func (s *sku) update(at stock.Position, c *ledger.Update, retention int64) stock.Outcome {
	return once(s.done, at, &c.Meta, func() stock.Outcome {
		if s.row.Broken {
			return refuse(stock.Frozen)
		}
		if differs := differingImmutable(&s.row.Spec, &c.Patch); differs != nil {
			return invalidValue(differs[0], "cannot be changed; create another SKU")
		}
		expected := c.Expected.ApplyTo(s.row.Spec)
		if differs := stock.SpecDifferences(&s.row.Spec, &expected); differs != nil && c.Patch.ApplyTo(s.row.Spec) != s.row.Spec {
			return refuseWith(stock.SettingsChanged, stock.Detail{Differs: differs})
		}
		spec, no := s.patched(at.Now, &c.Patch, retention)
		if no.Code != 0 {
			return no
		}
		s.switchFeatures(at, &spec)
		s.row.Spec = spec
		s.touch(at)
		return s.outcome()
	})
}

// patched returns the spec after a patch, and a refusal if that spec is invalid.
func patched(spec stock.Spec, p *stock.Patch, retention int64) (stock.Spec, stock.Outcome) {
	set(&spec.HoldTTLMS, p.HoldTTLMS)
	set(&spec.LimitPerUser, p.LimitPerUser)
	set(&spec.MaxQty, p.MaxQty)
	set(&spec.OpensAt, p.OpensAt)
	set(&spec.ClosesAt, p.ClosesAt)
	set(&spec.Hot, p.Hot)
	set(&spec.MaxHoldMS, p.MaxHoldMS)
	set(&spec.LatePaymentMS, p.LatePaymentMS)
	set(&spec.Queue, p.Queue)
	set(&spec.ThinkMS, p.ThinkMS)
	set(&spec.Captcha, p.Captcha)
	set(&spec.MaxUnpaid, p.MaxUnpaid)
	set(&spec.Public, p.Public)
	set(&spec.DeleteAfterMS, p.DeleteAfterMS)
	set(&spec.AutoFreeze, p.AutoFreeze)
	switch {
	case spec.OpensAt != 0 && spec.ClosesAt != 0 && spec.OpensAt >= spec.ClosesAt:
		return spec, invalidValue("closes_at", "must be after opens_at")
	case spec.MaxHoldMS != 0 && spec.MaxHoldMS < spec.HoldTTLMS:
		return spec, invalidValue("max_hold_ms", "must be 0, or hold_ttl_ms to 31536000000")
	case spec.Queue && spec.LimitPerUser == 0:
		return spec, invalidValue("queue", "requires limit_per_user")
	case spec.Queue && spec.Mode == stock.ModeOnPayment:
		return spec, invalidValue("queue", "is not allowed in mode on_payment")
	case spec.Queue && hasRanksOrWaves(&spec):
		return spec, invalidValue("queue", "is not allowed with ranks or waves")
	case checkAllocation(&spec).Code != 0:
		return spec, checkAllocation(&spec)
	case p.LatePaymentMS != nil && spec.LatePaymentMS > retention:
		return spec, lateAboveRetention()
	}
	return spec, stock.Outcome{}
}

func set[T any](field, value *T) {
	if value != nil {
		*field = *value
	}
}

func (o *Oracle) adjust(s *sku, at stock.Position, c *ledger.Adjust) stock.Outcome {
	for i := range s.adjusted {
		if scopeOf(&s.adjusted[i].command.Meta) == scopeOf(&c.Meta) {
			return s.adjusted[i].replay(c, &s.row.Spec)
		}
	}
	v := s.variant(spelled(&s.row.Spec, c.Variant))
	switch {
	case late(&c.Meta, at.Now):
		return refuse(stock.DeadlineExceeded)
	case s.row.Broken:
		return refuse(stock.Frozen)
	case v == nil:
		return s.unknown(c.Variant, stock.ReasonNeedsVariant)
	case c.Delta > stock.MaxStock-s.row.Stock:
		return naming(c.Variant, "", overflow("delta"))
	}
	mayFit := func() bool { return v.Held > 0 && s.releaseDue(at.Now, []string{v.Name}) }
	for range o.settings.ExpiryBatch {
		if v.Available+c.Delta >= 0 || !mayFit() || !s.releaseNext(at) {
			break
		}
	}
	switch {
	case v.Available+c.Delta >= 0:
	case s.hasVariants() && mayFit():
		return refuse(stock.Busy)
	default:
		return refuseWith(stock.InsufficientStock, stock.Detail{Available: v.Available, Variant: v.Name})
	}
	v.CountedAt = max(v.CountedAt, at.Now)
	s.book(at, v.Name, stock.Variant{Available: c.Delta})
	out := s.outcome()
	out.Variant = s.shown(c.Variant)
	s.adjusted = append(s.adjusted, adjustment{*c, at.Now, s.row, out.Variant})
	return out
}

func (a *adjustment) replay(c *ledger.Adjust, spec *stock.Spec) stock.Outcome {
	differs := differing(
		field{"delta", c.Delta == a.command.Delta},
		field{"reason", c.Reason == a.command.Reason},
		field{"variant", spelled(spec, c.Variant) == spelled(spec, a.command.Variant)})
	if differs != nil {
		return refuseWith(stock.IdempotencyKeyReused, stock.Detail{Differs: differs})
	}
	return stock.Outcome{Code: stock.OK, Replayed: true, SKU: new(a.sku), Variant: a.variant}
}
