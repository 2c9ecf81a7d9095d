package stock

import (
	"fmt"
	"strings"
)

// adjustment is an accepted Adjust, kept so that a retry gets the same outcome.
type adjustment struct {
	Caller, Key string
	Delta       int64
	Reason      string
	At          Time
	SKU         SKU
}

// administer applies a Create, Update or Freeze. It remembers the outcome until the deadline, so a
// delayed duplicate changes nothing (R5).
func (l *Ledger) administer(c Command) Outcome {
	m := c.Head()
	key := adminKey(m)
	if out, ok := l.outcomes.get(key, l.now); ok {
		return out
	}
	if m.late(l.now) {
		return refuse(DeadlineExceeded)
	}
	var out Outcome
	switch c := c.(type) {
	case *Create:
		out = l.create(c)
	case *Update:
		out = l.update(&c.Patch)
	case *Freeze:
		out = l.freeze(c.Frozen)
	default:
		panic(fmt.Sprintf("stock: %T is not administrative", c))
	}
	l.outcomes.remember(key, m.Deadline, l.now, out)
	return out
}

// create handles a Create for an existing SKU. It succeeds if the spec matches the original.
func (l *Ledger) create(c *Create) Outcome {
	if d := differsSpec(l.created(), &c.Spec); d != nil {
		return refuseWith(SKUExists, Detail{Differs: d})
	}
	return Outcome{Code: OK, Replayed: true, SKU: l.View()}
}

func differsSpec(a, b *Spec) []string {
	return differing(
		comparison{"stock", a.Stock == b.Stock},
		comparison{"mode", a.Mode == b.Mode},
		comparison{"hold_ttl_ms", a.HoldTTLMS == b.HoldTTLMS},
		comparison{"limit_per_user", a.LimitPerUser == b.LimitPerUser},
		comparison{"max_qty", a.MaxQty == b.MaxQty},
		comparison{"opens_at", a.OpensAt == b.OpensAt},
		comparison{"closes_at", a.ClosesAt == b.ClosesAt},
		comparison{"hot", a.Hot == b.Hot},
		comparison{"max_hold_ms", a.MaxHoldMS == b.MaxHoldMS || a.MaxHold() == b.MaxHold()},
		comparison{"late_payment_ms", a.LatePaymentMS == b.LatePaymentMS},
		comparison{"queue", a.Queue == b.Queue},
		comparison{"think_ms", a.ThinkMS == b.ThinkMS},
		comparison{"max_unpaid", a.MaxUnpaid == b.MaxUnpaid})
}

func (l *Ledger) update(p *Patch) Outcome {
	if l.broken {
		return refuse(Frozen)
	}
	next := l.spec
	set(&next.HoldTTLMS, p.HoldTTLMS)
	set(&next.LimitPerUser, p.LimitPerUser)
	set(&next.MaxQty, p.MaxQty)
	set(&next.OpensAt, p.OpensAt)
	set(&next.ClosesAt, p.ClosesAt)
	set(&next.Hot, p.Hot)
	set(&next.MaxHoldMS, p.MaxHoldMS)
	set(&next.LatePaymentMS, p.LatePaymentMS)
	set(&next.Queue, p.Queue)
	set(&next.ThinkMS, p.ThinkMS)
	set(&next.MaxUnpaid, p.MaxUnpaid)
	if field, reason := next.Check(); field != "" {
		return invalid(field, reason)
	}
	if p.LatePaymentMS != nil && next.LatePaymentMS > l.settings.RetentionMS {
		return invalid("late_payment_ms", lateRange)
	}
	l.keepCreation()
	before := l.spec
	l.spec = next
	l.switchFeatures(&before)
	l.touch()
	if next != before {
		l.recordSKU(EventUpdated, skuChange{changed: differsSpec(&before, &next)})
	}
	return Outcome{Code: OK, SKU: l.View()}
}

func set[T any](field *T, to *T) {
	if to != nil {
		*field = *to
	}
}

func (l *Ledger) freeze(frozen bool) Outcome {
	if l.broken {
		return refuse(Frozen)
	}
	switch {
	case frozen && !l.frozen:
		l.recordSKU(EventFrozen, skuChange{})
	case !frozen && l.frozen:
		l.recordSKU(EventUnfrozen, skuChange{})
	}
	l.frozen = frozen
	l.touch()
	return Outcome{Code: OK, SKU: l.View()}
}

func (l *Ledger) adjust(c *Adjust) Outcome {
	if a := l.adjustAt[adjustKey(c.Caller, c.Key)]; a != nil {
		return a.replay(c)
	}
	switch {
	case l.broken:
		return refuse(Frozen)
	case c.late(l.now):
		return refuse(DeadlineExceeded)
	case c.Delta > MaxStock-l.spec.Stock:
		return invalid("delta", "overflows a counter")
	}
	for n := int64(0); l.available+c.Delta < 0; n++ {
		if n >= l.settings.ExpiryBatch || l.held == 0 || !l.releaseOne() {
			return refuseWith(InsufficientStock, Detail{Available: l.available})
		}
	}
	l.available += c.Delta
	l.keepCreation()
	l.spec.Stock += c.Delta
	l.touch()
	l.recordSKU(EventAdjusted, skuChange{delta: c.Delta, reason: c.Reason})
	l.addAdjustment(&adjustment{
		Caller: strings.Clone(c.Caller), Key: strings.Clone(c.Key), Delta: c.Delta,
		Reason: strings.Clone(c.Reason), At: l.now, SKU: *l.View(),
	})
	return Outcome{Code: OK, SKU: l.View()}
}

func adjustKey(caller, key string) outcomeKey { return outcomeKey{Caller: caller, Key: key} }

func (l *Ledger) addAdjustment(a *adjustment) {
	l.adjusts = append(l.adjusts, a)
	l.adjustsHash.push(a.hash())
	if l.adjustAt == nil {
		l.adjustAt = make(map[outcomeKey]*adjustment)
	}
	l.adjustAt[adjustKey(a.Caller, a.Key)] = a
}

func (a *adjustment) replay(c *Adjust) Outcome {
	d := differing(comparison{"delta", c.Delta == a.Delta}, comparison{"reason", c.Reason == a.Reason})
	if d != nil {
		return refuseWith(IdempotencyKeyReused, Detail{Differs: d})
	}
	sku := a.SKU
	return Outcome{Code: OK, Replayed: true, SKU: &sku}
}

// evictAdjusts drops adjustments past retention. The list is sorted by time.
func (l *Ledger) evictAdjusts() {
	for n := int64(0); n < l.settings.EvictBatch && l.adjustExpired(l.now); n++ {
		l.adjustsHash.shift(l.adjusts[0].hash(), len(l.adjusts))
		delete(l.adjustAt, adjustKey(l.adjusts[0].Caller, l.adjusts[0].Key))
		l.adjusts[0] = nil
		l.adjusts = l.adjusts[1:]
		if len(l.adjusts) == 0 {
			l.adjusts = nil
		}
	}
}

func (l *Ledger) adjustExpired(now Time) bool {
	return len(l.adjusts) > 0 && l.adjusts[0].At.Add(l.settings.RetentionMS) <= now
}
