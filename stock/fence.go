// This file settles what happened to an idempotency key, for a client that got no reply.

package stock

// Fence blocks an unused idempotency key, so that a delayed order with that key is refused.
type Fence struct {
	Meta
	SKU string
}

// Kind implements [Request].
func (*Fence) Kind() Kind { return KindFence }

// Target implements [Request].
func (c *Fence) Target() Target { return skuTarget(c.SKU) }

func (c *Fence) fields(codec *Codec) {
	codec.keyed(KindFence, &c.Meta, 1)
	codec.skuName(&c.SKU)
}

// apply blocks a key, or returns the order that already uses it.
func (c *Fence) apply(l *Ledger) Outcome {
	if out, known := c.preview(l); known {
		return out
	}
	switch {
	case c.late(l.now):
		return refuse(DeadlineExceeded)
	case l.broken:
		return refuse(Frozen)
	case l.full():
		return refuseFull()
	}
	if counter, open := l.counterByKey(c.Caller, c.Key); open { // Apply cannot wait for the votes.
		r := l.find(counter)
		l.abort(counter, &r, r.loadCart())
	}
	l.add(&row{
		key: l.scratch(c.Key), created: l.now, firstVersion: l.index,
		caller: l.internCaller(c.Caller), issuer: l.issuer, state: stateFence,
	})
	return Outcome{Code: OutcomeFenced}
}

func (c *Fence) preview(l *Ledger) (Outcome, bool) {
	out, known := l.outcome(c.Caller, c.Key)
	out.Replayed = out.Code == OK
	return out, known
}

func (*Fence) claim(*Ledger, Time) claim { return claim{record: true} }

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

func (q *GetOutcome) fields(codec *Codec) {
	codec.kind(kindGetOutcome, 4)
	codec.skuName(&q.SKU)
	codec.Text(&q.Caller, MaxNameBytes)
	codec.Text(&q.Key, MaxKeyBytes)
	codec.Bool(&q.Refusals)
}

func (q *GetOutcome) caller() string { return q.Caller }

func (q *GetOutcome) answer(a *Admission, l *Ledger, clock Time, f *Flight) (Action, Outcome) {
	if first := a.byKey(textHash(q.Key), q.Caller, q.Key); first != nil {
		first.joined = append(first.joined, f)
		return Join, Outcome{}
	}
	out, known := l.outcome(q.Caller, q.Key)
	if !known && l.hasRow(q.Caller, q.Key) { // an open placement
		return Reply, refuse(Busy)
	}
	if !known && q.Refusals {
		if refusal, ok := l.outcomes.get(refusalKey(&Meta{Caller: q.Caller, Key: q.Key}), clock); ok {
			return Reply, refusal
		}
	}
	return Reply, out
}

// outcome returns the original outcome of a key.
func (l *Ledger) outcome(caller, key string) (Outcome, bool) {
	counter, ok := l.counterByKey(caller, key)
	r := l.find(counter)
	if !ok || r.state == statePlacing {
		return refuse(OutcomeNotSeen), false
	}
	if r.state == stateFence {
		return Outcome{Code: OutcomeFenced}, true
	}
	return Outcome{Code: OK, Current: r.state, Order: l.viewAsPlaced(counter, &r)}, true
}
