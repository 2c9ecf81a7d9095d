package historytest

import (
	"hash/maphash"
	"slices"

	"github.com/anishathalye/porcupine"
)

// Spec is the configuration of a SKU.
type Spec struct {
	SKU   string
	Stock int64
	// Mode is "hold" (the default) or "on_order".
	Mode         string
	LimitPerUser int64
}

// rules is the sequential model of one SKU.
type rules struct {
	Spec
	seed    maphash.Seed
	changes changeIndexes
	// bounded counts the steps whose Return is not Never.
	bounded int
}

// step is a call with the facts derived from the whole history.
type step struct {
	*Op
	// key and user are numbers. An order ID that no result links to a key gets its own number.
	key, user int
	// id is the ID of the key's order, if any result showed it.
	id string
	// at is the log index of the call's effect, or 0 if unknown.
	at uint64
	// retried is set if an earlier call with the key had no reply, so a refusal may be a replay.
	retried bool
}

func (r *rules) model() porcupine.Model {
	return porcupine.Model{
		Init: func() any { return state{counters: counters{available: r.Stock, inexact: true}} },
		Step: func(s, in, _ any) (bool, any) {
			next, ok := r.search(s.(state), in.(*step))
			return ok, next
		},
		Equal: func(a, b any) bool { return a.(state).counters == b.(state).counters },
		Hash:  func(s any) uint64 { return maphash.Comparable(r.seed, s.(state).counters) },
	}
}

// search is step, but postpones an unbounded call without an effect until all bounded calls are
// explained. That loses no linearization, because such a call may as well come last. Otherwise the
// search would try every subset of these calls before it revises an earlier choice.
func (r *rules) search(s state, p *step) (state, bool) {
	if s.explained == r.bounded {
		return s, true
	}
	next, ok := r.step(s, p)
	if p.Return == Never {
		return next, ok && next.counters != s.counters
	}
	next.explained++
	return next, ok
}

// step returns the state after a call, and whether the call's result is legal.
func (r *rules) step(s state, p *step) (state, bool) {
	switch p.Kind {
	case Place:
		return r.place(s, p)
	case Confirm:
		return r.confirm(s, p)
	case Cancel:
		return r.cancel(s, p)
	case Fence:
		return r.fence(s, p)
	case ReadOrder:
		return s, matchesOrder(s.orders.at(p.key), &p.Result)
	case ReadOutcome:
		return s, matchesOutcome(s.orders.at(p.key), &p.Result)
	case ReadSKU:
		a := &p.Result
		ok := a.Code == "" && a.Stock == r.Stock && a.Available == s.available && a.Held == s.held && a.Sold == s.sold &&
			r.changes.read(&s, a.Version)
		return s, ok
	}
	return s, false
}

func (r *rules) place(s state, p *step) (state, bool) {
	a := &p.Result
	switch o := s.orders.at(p.key); o.state {
	case "":
	case Fenced:
		return s, a.unknown() || a.Code == "fenced"
	default:
		differs := o.user != p.user || o.qty != p.Qty
		replayed := a.Code == "" && a.OrderID == o.id && !differs
		keyReused := a.Code == "idempotency_key_reused" && differs
		return s, a.unknown() || replayed || keyReused
	}
	refusal := r.refusal(&s, p)
	switch {
	case a.unknown() && refusal.Code != "":
		return s, true
	case a.unknown(), a.Code == "":
		if refusal.Code != "" || a.Replayed {
			return s, false
		}
		return r.accept(s, p)
	case p.retried:
		return s, true
	}
	return s, *a == refusal
}

// refusal returns the expected refusal, or the zero value.
func (r *rules) refusal(s *state, p *step) Result {
	used := s.used.at(p.user)
	switch {
	case r.LimitPerUser > 0 && used+p.Qty > r.LimitPerUser:
		return Result{Code: "limit_exceeded", Used: used}
	case s.available >= p.Qty:
		return Result{}
	case s.available > 0:
		return Result{Code: "insufficient_stock", Available: s.available}
	case s.held > 0:
		return Result{Code: "sold_out_pending", Held: s.held}
	}
	return Result{Code: "sold_out"}
}

func (r *rules) accept(s state, p *step) (state, bool) {
	o := order{state: "held", id: p.id, user: p.user, qty: p.Qty, version: p.at}
	if r.Mode == "on_order" {
		o.state = "confirmed"
		s.sold += p.Qty
	} else {
		s.held += p.Qty
	}
	s.available -= p.Qty
	if p.Result.Code == "" && (p.Result.State != o.state || p.Result.OrderID != o.id) {
		return s, false
	}
	r.use(&s, p.user, p.Qty)
	r.put(&s, p.key, o)
	return r.changes.apply(s, p.at)
}

func (r *rules) put(s *state, key int, o order) {
	type keyedOrder struct {
		key   int
		order order
	}
	s.sum += maphash.Comparable(r.seed, keyedOrder{key, o}) - maphash.Comparable(r.seed, keyedOrder{key, s.orders.at(key)})
	s.orders = s.orders.with(key, o)
}

func (r *rules) use(s *state, user int, units int64) {
	if r.LimitPerUser > 0 {
		s.used = s.used.with(user, s.used.at(user)+units)
	}
}

// confirm sells a held order, or adds the payment to an order sold in mode on_order.
func (r *rules) confirm(s state, p *step) (state, bool) {
	a := &p.Result
	o := s.orders.at(p.key)
	switch {
	case o.state == "" || o.state == Fenced:
		return s, a.unknown() || a.Code == "order_not_found"
	case o.state == "cancelled":
		refused := a.Code == "invalid_state" && a.State == o.state
		return s, a.unknown() || refused
	case o.payment == p.Payment && o.state == "confirmed":
		return s, a.unknown() || matchesOrder(o, a)
	case o.payment != "":
		return s, a.unknown() || a.Code == "duplicate_payment"
	}
	held := o.state == "held"
	o.state = "confirmed"
	o.payment = p.Payment
	o.version = p.at
	if !a.unknown() && !matchesOrder(o, a) {
		return s, false
	}
	r.put(&s, p.key, o)
	if !held {
		return s, true
	}
	s.held -= o.qty
	s.sold += o.qty
	return r.changes.apply(s, p.at)
}

func (r *rules) cancel(s state, p *step) (state, bool) {
	a := &p.Result
	o := s.orders.at(p.key)
	switch o.state {
	case "", Fenced:
		return s, a.unknown() || a.Code == "order_not_found"
	case "cancelled":
		return s, a.unknown() || matchesOrder(o, a)
	case "confirmed":
		refused := a.Code == "invalid_state" && a.State == o.state
		return s, a.unknown() || refused
	}
	o.state = "cancelled"
	o.version = p.at
	if !a.unknown() && !matchesOrder(o, a) {
		return s, false
	}
	r.put(&s, p.key, o)
	r.use(&s, o.user, -o.qty)
	s.held -= o.qty
	s.available += o.qty
	return r.changes.apply(s, p.at)
}

func (r *rules) fence(s state, p *step) (state, bool) {
	o := s.orders.at(p.key)
	if o.state == "" {
		o.state = Fenced
		r.put(&s, p.key, o)
	}
	return s, p.Result.unknown() || matchesOutcome(o, &p.Result)
}

// matchesOrder reports whether a result shows the current state of an order.
func matchesOrder(o order, a *Result) bool {
	if o.state == "" || o.state == Fenced {
		return a.Code == "order_not_found"
	}
	version := o.version == 0 || a.Version == 0 || o.version == a.Version
	return a.Code == "" && a.OrderID == o.id && a.State == o.state && a.Payment == o.payment && version
}

// matchesOutcome reports whether a result shows the outcome of a key.
func matchesOutcome(o order, a *Result) bool {
	switch o.state {
	case "":
		return a.Code == "outcome_not_seen"
	case Fenced:
		return a.Code == "" && a.State == Fenced
	}
	return a.Code == "" && a.State != Fenced && a.OrderID == o.id
}

// changeIndexes lists, sorted, the observed log indexes at which the counters changed. They fix the
// order of effects, which prunes the search and exposes wrong indexes.
type changeIndexes []uint64

func newChangeIndexes(all []evidence, holds bool) (m changeIndexes) {
	for i := range all {
		if v := all[i].placedAt; v > 0 {
			m = append(m, v)
		}
		if v := all[i].settledAt; v > 0 && holds {
			m = append(m, v)
		}
	}
	slices.Sort(m)
	return m
}

// upTo counts the changes at or below an index.
func (m changeIndexes) upTo(index uint64) int {
	n, _ := slices.BinarySearch(m, index+1)
	return n
}

// apply applies a counter change at an index (0 if unknown). It fails if another must come first.
func (m changeIndexes) apply(s state, index uint64) (state, bool) {
	s.inexact = index == 0
	if s.inexact {
		return s, true
	}
	s.index = index
	s.moved++
	return s, m.upTo(index-1) < s.moved && s.moved <= m.upTo(index)
}

// read checks the index that a read of the counters returned.
func (m changeIndexes) read(s *state, index uint64) bool {
	switch {
	case index == 0:
		return true
	case index < s.index,
		!s.inexact && index != s.index,
		s.moved != m.upTo(index):
		return false
	}
	s.index = index
	s.inexact = false
	return true
}

// state is an immutable state of the model. available + held + sold == stock.
type state struct {
	counters
	orders *trie[order] // by key number
	used   *trie[int64] // units by user number; only with a limit
}

// counters is the comparable part of a state.
type counters struct {
	available, held, sold int64
	// index is the log index of the last counter change; only a lower bound if inexact is set.
	// moved counts the applied changes with a known index.
	index   uint64
	moved   int
	inexact bool
	// sum is a hash of all orders. Equal sums are assumed to mean equal orders.
	sum uint64
	// explained counts the bounded steps that have led to this state.
	explained int
}

// order is the state of a key. The zero value is an unused key.
type order struct {
	state, id, payment string
	user               int
	qty                int64
	// version is the log index of the last change, or 0 if unknown.
	version uint64
}

// Fenced is the state of a key that will never have an order.
const Fenced = "fenced"

const fanout = 16

// trie is a persistent sparse array, keyed by the digits of the index. Nil is all zeros.
type trie[T any] struct {
	value    T
	children [fanout]*trie[T]
}

func (t *trie[T]) at(i int) (zero T) {
	for ; t != nil; t, i = t.children[i%fanout], i/fanout {
		if i == 0 {
			return t.value
		}
	}
	return zero
}

func (t *trie[T]) with(i int, v T) *trie[T] {
	var next trie[T]
	if t != nil {
		next = *t
	}
	if i == 0 {
		next.value = v
	} else {
		next.children[i%fanout] = next.children[i%fanout].with(i/fanout, v)
	}
	return &next
}
