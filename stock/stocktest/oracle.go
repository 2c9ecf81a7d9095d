// Package stocktest tests package stock against an independent implementation of its rules.
//
// [Oracle] implements R1 to R8, R22, R27 to R29, R31 to R37 and R39 to R45 with loops over slices.
// It has no indexes and shares no logic with package stock. [Random] and [Sequence] generate
// commands that aim at edge cases, and [Compare] reports the first difference between two outcomes.
//
// The oracle assumes commands that passed API validation, at positions that never go back.
package stocktest

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// Oracle is the state of one shard. The zero value is not usable; see NewOracle.
type Oracle struct {
	epoch    uint16
	issuer   stock.Issuer
	owned    []stock.Partition
	settings stock.Settings
	// skus is sorted by SKU number, and includes the deleted SKUs that are in memory.
	skus       []*sku
	lastNumber uint32
	lastShadow uint32
	now        stock.Time
	done       map[scope]remembered
	// erasures are pending; erased counts all erasures.
	erasures []stock.Erasure
	erased   int
	// deletedNames never forgets a name. namesUnknown is set by a restore.
	deletedNames []string
	namesUnknown bool
	// recovering is set from a restore until the shard is reopened.
	recovering bool
}

type scope struct{ caller, key string }

func scopeOf(m *ledger.Meta) scope { return scope{m.Caller, m.Key} }

type retryKey struct {
	kind ledger.Kind
	scope
	// extended marks the success of an Amend, instead of a refusal.
	extended bool
}

// retryKeyOf gives all placements one space of keys.
func retryKeyOf(c ledger.Command) retryKey {
	if c.Kind() == ledger.KindBeginPlace {
		return retryKey{kind: ledger.KindPlace, scope: scopeOf(c.Head())}
	}
	return retryKey{kind: c.Kind(), scope: scopeOf(c.Head())}
}

// remembered is an outcome that is repeated until a deadline.
type remembered struct {
	outcome stock.Outcome
	until   stock.Time
}

func remember(outcome stock.Outcome, until stock.Time) remembered {
	return remembered{cloneOutcome(outcome), until}
}

func (m remembered) replay() stock.Outcome { return cloneOutcome(m.outcome) }

// cloneOutcome returns a deep copy.
func cloneOutcome(outcome stock.Outcome) stock.Outcome {
	outcome.Order = clonePointer(outcome.Order)
	outcome.SKU = clonePointer(outcome.SKU)
	outcome.Erased = clonePointer(outcome.Erased)
	outcome.Detail = clonePointer(outcome.Detail)
	if outcome.Detail != nil {
		outcome.Detail.Differs = slices.Clone(outcome.Detail.Differs)
	}
	return outcome
}

func clonePointer[T any](p *T) *T {
	if p == nil {
		return nil
	}
	return new(*p)
}

// NewOracle returns a shard before its Init: it owns no partition.
func NewOracle() *Oracle { return &Oracle{done: map[scope]remembered{}} }

// Apply applies a command. It returns false for an internal command, which has no outcome.
func (o *Oracle) Apply(at stock.Position, c ledger.Command) (stock.Outcome, bool) {
	out, meaningful := o.apply(at, c)
	for _, s := range o.skus {
		s.enforce(at, s.row.AutoFreeze)
		s.observeFreeze(at.Now)
	}
	if out.Order != nil && out.Order.Cart != nil {
		_, r, _ := o.findOrder(out.Order.ID)
		out.Decision = r.decision()
	}
	return out, meaningful
}

func (o *Oracle) apply(at stock.Position, c ledger.Command) (stock.Outcome, bool) {
	o.now = at.Now
	switch c := c.(type) {
	case *ledger.Init:
		o.epoch = c.Epoch
		o.issuer = c.Issuer
		o.settings = c.Settings
		o.owned = c.Partitions
	case *ledger.FlushSpan:
		o.mark(at, c)
		o.dropErasures(c.Index)
		o.removeDeleted(at.Now, c)
	case *ledger.EraseUser:
		return o.erase(at, c), true
	case *ledger.Expire:
		o.expire(at, c)
	case *ledger.AdvanceQueue:
		o.advanceQueue(at, c)
	case *ledger.RaiseEpoch:
		if c.Epoch > o.epoch {
			o.issuer = c.Issuer
			o.namesUnknown = true
			o.recovering = true
			o.skipLostRevisions(c)
			o.forgetSales()
			o.dropShadows(at)
			o.renewSeeds(at, c.Secret)
		}
		o.epoch = max(o.epoch, c.Epoch)
	case *ledger.Reopen:
		return o.reopen(at, c), true
	case *ledger.SetSettings:
		return once(o.done, at, &c.Meta, func() stock.Outcome {
			o.settings = c.Settings
			return stock.Outcome{Code: stock.OK}
		}), true
	case *ledger.Create:
		return o.create(at, c), true
	case *ledger.Upsert:
		return o.upsert(at, c), true
	case *ledger.Pay:
		return o.handlePayment(at, c, c.Order, c.PaymentID), true
	case *ledger.MarkRefunded:
		return o.handlePayment(at, c, c.Order, c.PaymentID), true
	case *ledger.OpenTerm, *ledger.HashMark, *ledger.RaiseLevel: // no effect on outcomes
	default:
		return o.handle(at, c), true
	}
	return stock.Outcome{}, false
}

// Read answers a query. A command gets Internal.
func (o *Oracle) Read(q ledger.Request) stock.Outcome {
	if _, ok := q.(ledger.Command); ok {
		return refuse(stock.Internal)
	}
	return o.handle(stock.Position{}, q)
}

// handle runs a request for an existing SKU or order.
func (o *Oracle) handle(at stock.Position, request ledger.Request) stock.Outcome {
	s, r, no := o.resolve(request)
	if s == nil {
		return no
	}
	if s.isNotMeant(request, o.now) {
		return refuse(stock.SKUReplaced)
	}
	switch c := request.(type) {
	case *ledger.BeginPlace:
		return o.beginPlace(s, at, c)
	case *ledger.BeginChange:
		return o.unlessRefused(s, at, c, func() stock.Outcome { return o.beginChange(s, r, at, c) })
	case *ledger.Prepare:
		return o.prepare(s, at, c)
	case *ledger.Decide:
		return s.decide(at, c)
	case *ledger.Resolve:
		return o.follow(s, at, c)
	case *ledger.Forget:
		return s.forget(at, c)
	case *ledger.Done:
		return s.finish(at, c)
	case *ledger.Repair:
		return o.repair(s, at, c)
	case *ledger.Place:
		return o.place(s, at, c)
	case *ledger.Fence:
		return o.fence(s, at, c)
	case *ledger.Confirm:
		return o.unlessRefused(s, at, c, func() stock.Outcome { return s.confirm(r, at, c) })
	case *ledger.Amend:
		return o.unlessRefused(s, at, c, func() stock.Outcome { return s.amendOnce(r, at, c) })
	case *ledger.Cancel:
		return s.cancel(r, at, c)
	case *ledger.Return:
		return o.unlessRefused(s, at, c, func() stock.Outcome { return s.applyReturn(r, at, c) })
	case *ledger.Adjust:
		return o.unlessRefused(s, at, c, func() stock.Outcome { return o.adjust(s, at, c) })
	case *ledger.Update:
		return s.update(at, c, o.settings.RetentionMS)
	case *ledger.Freeze:
		return o.freeze(s, at, c)
	case *ledger.Delete:
		return o.deleteByName(s, at, c)
	case *ledger.SubmitDraw:
		return s.submitDrawOnce(at, c)
	case *ledger.GetDraw:
		return s.getDraw(c)
	case *ledger.GetOrder:
		return r.outcome()
	case *ledger.GetSKU:
		return s.outcome()
	case *ledger.GetOutcome:
		return s.keyOutcome(scope{c.Caller, c.Key})
	}
	return refuse(stock.Internal)
}

// numbered returns the SKU with the ID's number, which may be deleted, or the refusal.
func (o *Oracle) numbered(id stock.OrderID) (*sku, stock.Outcome) {
	if !slices.Contains(o.owned, id.Partition) {
		return nil, wrongShard()
	}
	for _, s := range o.skus {
		if s.row.Number == id.SKU && !s.dropped() {
			return s, stock.Outcome{}
		}
	}
	return nil, refuse(stock.OrderNotFound)
}

// resolve looks up the ledger that a step of a cart addresses, or the request's Order or SKU field.
func (o *Oracle) resolve(request ledger.Request) (*sku, *row, stock.Outcome) {
	if target := request.Target(); target.IsLedger() {
		s, no := o.numbered(target.Order)
		return s, nil, no
	}
	v := reflect.ValueOf(request).Elem()
	if id := v.FieldByName("Order"); id.IsValid() {
		return o.findOrder(id.Interface().(stock.OrderID))
	}
	s, no := o.owner(v.FieldByName("SKU").String(), request)
	return s, nil, no
}

// unlessRefused runs a command, or repeats the refusal of its retry until the deadline (R4).
func (o *Oracle) unlessRefused(s *sku, at stock.Position, c ledger.Command, run func() stock.Outcome) stock.Outcome {
	m := c.Head()
	key := retryKeyOf(c)
	if seen, ok := s.refused[key]; ok && at.Now < seen.until {
		if m.Retry && m.Deadline > seen.until {
			s.refused[key] = remember(seen.outcome, m.Deadline)
		}
		return seen.replay()
	}
	out := run()
	shedPlacement := out.Code == stock.Overloaded && c.Kind() == ledger.KindPlace
	if m.Retry && (out.Code.Refused() || shedPlacement) {
		s.refused[key] = remember(out, m.Deadline)
	}
	return out
}

func (o *Oracle) expire(at stock.Position, c *ledger.Expire) {
	s, _ := o.find(c.SKU)
	if s == nil || s.row.Broken {
		return
	}
	if s.recovery.extending {
		o.extendHolds(s, at)
		return
	}
	for left := o.settings.ExpiryBatch; s.releaseNext(at); left-- {
		if left == 1 {
			return // A full batch of holds leaves the steps to the next command.
		}
	}
	for range o.settings.ExpiryBatch {
		s.enforce(at, s.row.AutoFreeze)
		step := s.nextStep(at)
		if step == nil {
			break
		}
		step()
	}
}

// find returns the SKU of a name, or the refusal.
func (o *Oracle) find(name string) (*sku, stock.Outcome) {
	if !slices.Contains(o.owned, stock.PartitionOf(name)) {
		return nil, wrongShard()
	}
	for _, s := range o.skus {
		if s.row.SKU == name && !s.deleted() {
			return s, stock.Outcome{}
		}
	}
	return nil, refuse(stock.SKUNotFound)
}

// findOrder returns an order that is in memory and its SKU, or the refusal.
func (o *Oracle) findOrder(id stock.OrderID) (*sku, *row, stock.Outcome) {
	if !slices.Contains(o.owned, id.Partition) {
		return nil, nil, wrongShard()
	}
	for _, s := range o.skus {
		for _, r := range s.rows {
			if r.order.ID == id && r.isOrder() {
				return s, r, stock.Outcome{}
			}
		}
	}
	return nil, nil, refuse(stock.OrderNotFound)
}

// Break freezes a SKU as a broken invariant does (R8).
func (o *Oracle) Break(name string) {
	if s, _ := o.find(name); s != nil {
		s.row.Broken = true
	}
}

func refuse(code stock.Code) stock.Outcome { return stock.Outcome{Code: code} }

func refuseWith(code stock.Code, d stock.Detail) stock.Outcome {
	return stock.Outcome{Code: code, Detail: &d}
}

func wrongShard() stock.Outcome {
	return refuseWith(stock.InvalidValue, stock.Detail{Field: "sku", Reason: "wrong shard"})
}

func late(m *ledger.Meta, now stock.Time) bool { return m.Deadline != 0 && now >= m.Deadline }

type field struct {
	name string
	same bool
}

func differing(fields ...field) (names []string) {
	for _, f := range fields {
		if !f.same {
			names = append(names, f.name)
		}
	}
	return names
}

func (s *sku) keyOutcome(key scope) stock.Outcome {
	r := s.byKey(key)
	switch {
	case r == nil:
		return refuse(stock.OutcomeNotSeen)
	case r.fence:
		return stock.Outcome{Code: stock.OutcomeFenced}
	case r.placing:
		return refuse(stock.Busy)
	}
	return stock.Outcome{Code: stock.OK, Current: r.order.State, Order: new(r.first)}
}

// Counters returns a SKU, or the zero SKU if it does not exist.
func (o *Oracle) Counters(name string) stock.SKU {
	if s, _ := o.find(name); s != nil {
		return s.row
	}
	return stock.SKU{}
}

// Orders returns the orders in memory, sorted by SKU number and counter.
func (o *Oracle) Orders() []stock.Order {
	var orders []stock.Order
	for _, s := range o.skus {
		for _, r := range s.rows {
			if r.isOrder() {
				orders = append(orders, r.order)
			}
		}
	}
	return orders
}

// Compare returns the first difference between two outcomes, or "". A nil Detail
// equals a zero one.
func Compare(want, got stock.Outcome) string {
	if want.Code != got.Code {
		return fmt.Sprintf("Code: want %v, got %v", want.Code, got.Code)
	}
	if want.Replayed != got.Replayed {
		return fmt.Sprintf("Replayed: want %v, got %v", want.Replayed, got.Replayed)
	}
	if want.Current != got.Current {
		return fmt.Sprintf("Current: want %v, got %v", want.Current, got.Current)
	}
	if want.Result != got.Result {
		return fmt.Sprintf("Result: want %v, got %v", want.Result, got.Result)
	}
	if want.RefundAmount != got.RefundAmount {
		return fmt.Sprintf("RefundAmount: want %v, got %v", want.RefundAmount, got.RefundAmount)
	}
	var none stock.Detail
	return cmp.Or(
		comparePointers("Order", want.Order, got.Order),
		comparePointers("SKU", want.SKU, got.SKU),
		comparePointers("Variant", want.Variant, got.Variant),
		comparePointers("Vote", want.Vote, got.Vote),
		comparePointers("Refund", want.Refund, got.Refund),
		comparePointers("Transaction", want.Transaction, got.Transaction),
		comparePointers("Decision", want.Decision, got.Decision),
		comparePointers("Erased", want.Erased, got.Erased),
		comparePointers("Draw", want.Draw, got.Draw),
		comparePointers("Detail", cmp.Or(want.Detail, &none), cmp.Or(got.Detail, &none)))
}

// CompareOrders returns the first difference between two lists of orders, or "".
func CompareOrders(want, got []stock.Order) string {
	for i := range min(len(want), len(got)) {
		if want[i] != got[i] && !reflect.DeepEqual(want[i], got[i]) {
			return firstField(fmt.Sprintf("order %d (%v)", i, want[i].ID), reflect.ValueOf(want[i]), reflect.ValueOf(got[i]))
		}
	}
	switch {
	case len(want) > len(got):
		return fmt.Sprintf("order %d (%v): missing", len(got), want[len(got)].ID)
	case len(want) < len(got):
		return fmt.Sprintf("order %d (%v): unexpected", len(want), got[len(want)].ID)
	}
	return ""
}

// CompareSKUs returns the first difference between two SKUs, or "".
func CompareSKUs(want, got stock.SKU) string { return comparePointers("SKU", &want, &got) }

// CompareVariants returns the first difference between two variants, or "".
func CompareVariants(want, got stock.Variant) string { return comparePointers("Variant", &want, &got) }

func comparePointers[T any](name string, want, got *T) string {
	if reflect.DeepEqual(want, got) {
		return ""
	}
	if want == nil || got == nil {
		return fmt.Sprintf("%s: want %+v, got %+v", name, want, got)
	}
	return firstField(name, reflect.ValueOf(*want), reflect.ValueOf(*got))
}

// firstField names the first field in which two structs of one type differ, inside embedded structs
// too.
func firstField(name string, want, got reflect.Value) string {
	for i := range want.NumField() {
		field := want.Type().Field(i)
		a := want.Field(i)
		b := got.Field(i)
		switch {
		case reflect.DeepEqual(a.Interface(), b.Interface()), a.Kind() == reflect.Slice && a.Len()+b.Len() == 0:
			continue
		case field.Anonymous:
			return firstField(name, a, b)
		case a.Kind() == reflect.Pointer:
			return fmt.Sprintf("%s.%s: want %+v, got %+v", name, field.Name, a, b)
		}
		return fmt.Sprintf("%s.%s: want %v, got %v", name, field.Name, a, b)
	}
	return ""
}
