// This file settles what happened to an idempotency key, for a client that got no reply.

package ledger

import (
	"holdfast/stock"
	"holdfast/stock/internal/hashindex"
)

// Fence blocks an unused idempotency key, so that a delayed order with that key is refused.
type Fence struct {
	Meta
	SKU string
}

// Kind implements [Request].
func (*Fence) Kind() Kind { return KindFence }

// Target implements [Request].
func (c *Fence) Target() Target { return skuTarget(c.SKU) }

func (c *Fence) fields(codec *stock.Codec) {
	codeKeyed(codec, KindFence, &c.Meta, 1)
	codec.SKUName(&c.SKU)
}

// apply blocks a key, or returns the order that already uses it.
func (c *Fence) apply(l *Ledger) stock.Outcome {
	if out, known := c.preview(l); known {
		return out
	}
	switch {
	case c.late(l.now):
		return refuse(stock.DeadlineExceeded)
	case l.broken:
		return refuse(stock.Frozen)
	case l.full():
		return refuseFull()
	}
	if counter, open := l.counterByKey(c.Caller, c.Key); open { // Apply cannot wait for the votes.
		l.abortAt(counter)
	}
	l.add(&row{
		key: l.scratch(c.Key), created: l.now, firstVersion: l.index,
		caller: l.internCaller(c.Caller), issuer: l.issuer, state: stock.StateFence,
	})
	return stock.Outcome{Code: stock.OutcomeFenced}
}

func (c *Fence) preview(l *Ledger) (stock.Outcome, bool) {
	out, known := l.outcome(c.Caller, c.Key)
	out.Replayed = out.Code == stock.OK
	return out, known
}

func (*Fence) claim(*Ledger, stock.Time) claim { return claim{record: true} }

// GetOutcome reads the outcome of an idempotency key. It waits while the key is undecided.
type GetOutcome struct {
	SKU    string
	Caller string
	Key    string
	// Refusals also reads the remembered refusal of a retry (R4).
	Refusals bool
}

// Kind implements [Request].
func (*GetOutcome) Kind() Kind { return kindGetOutcome }

// Target implements [Request].
func (q *GetOutcome) Target() Target { return skuTarget(q.SKU) }

func (q *GetOutcome) fields(codec *stock.Codec) {
	codeKind(codec, kindGetOutcome, 4)
	codec.SKUName(&q.SKU)
	codec.Text(&q.Caller, stock.MaxNameBytes)
	codec.Text(&q.Key, stock.MaxKeyBytes)
	codec.Bool(&q.Refusals)
}

func (q *GetOutcome) caller() string { return q.Caller }

func (q *GetOutcome) answer(a *Admission, l *Ledger, clock stock.Time, f *Flight) (Action, stock.Outcome) {
	if first := a.byKey(hashindex.TextHash(q.Key), q.Caller, q.Key); first != nil {
		first.joined = append(first.joined, f)
		return Join, stock.Outcome{}
	}
	out, known := l.outcome(q.Caller, q.Key)
	if !known && l.hasRow(q.Caller, q.Key) { // an open placement
		return Reply, refuse(stock.Busy)
	}
	if !known && q.Refusals {
		if refusal, ok := l.outcomes.get(refusalKey(&Meta{Caller: q.Caller, Key: q.Key}), clock); ok {
			return Reply, refusal
		}
	}
	return Reply, out
}

// outcome returns the original outcome of a key.
func (l *Ledger) outcome(caller, key string) (stock.Outcome, bool) {
	counter, ok := l.counterByKey(caller, key)
	r := l.find(counter)
	if !ok || r.state == stock.StatePlacing {
		return refuse(stock.OutcomeNotSeen), false
	}
	if r.state == stock.StateFence {
		return stock.Outcome{Code: stock.OutcomeFenced}, true
	}
	return stock.Outcome{Code: stock.OK, Current: r.state, Order: l.viewAsPlaced(counter, &r)}, true
}
