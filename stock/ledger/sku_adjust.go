package ledger

import (
	"strings"

	"holdfast/stock"
)

// Adjust adds Delta units to a SKU's stock. A negative Delta removes only available units.
type Adjust struct {
	Meta
	SKU    string
	Delta  int64
	Reason string
	IfID   stock.SKUID // if not zero, the SKU must have this ID
	// Variant is required on a SKU with variants.
	Variant string
}

// Kind implements [Request].
func (*Adjust) Kind() Kind { return KindAdjust }

// Target implements [Request].
func (c *Adjust) Target() Target { return skuTarget(c.SKU) }

func (c *Adjust) fields(codec *stock.Codec) {
	codeByReflection(codec, c)
	codec.Check(len(stock.PublicName(c.SKU)) <= stock.MaxNameBytes, "SKU too long")
	codec.Check(len(c.Reason) <= stock.MaxReasonBytes, "reason too long")
	codec.Check(len(c.Variant) <= stock.MaxNameBytes, "variant too long")
}

func (c *Adjust) apply(l *Ledger) stock.Outcome {
	if a := l.adjustAt[adjustKey(c.Caller, c.Key)]; a != nil {
		return a.replay(c, storedName(&l.spec, c.Variant))
	}
	v, refusal := l.selectVariant(c.Variant)
	switch {
	case l.broken:
		return refuse(stock.Frozen)
	case c.late(l.now):
		return refuse(stock.DeadlineExceeded)
	case refusal.Code != 0:
		return refusal
	case c.Delta > stock.MaxStock-l.balance.Stock():
		return aboutVariant(c.Variant, invalid("delta", "overflows a counter"))
	}
	if out := c.releaseUnits(l, v); out.Code != 0 {
		return out
	}
	l.editBalance(v).Adjust(c.Delta, l.now)
	l.saveBalance(v)
	l.touch()
	l.recordSKU(stock.EventAdjusted, skuChange{delta: c.Delta, reason: c.Reason, variant: l.variantName(v)})
	l.addAdjustment(&adjustment{
		Caller: strings.Clone(c.Caller), Key: strings.Clone(c.Key), Delta: c.Delta,
		Reason: strings.Clone(c.Reason), At: l.now, SKU: *l.View(), Variant: l.viewIfNamed(v),
	})
	return stock.Outcome{Code: stock.OK, SKU: l.View(), Variant: l.viewIfNamed(v)}
}

// releaseUnits releases due holds until the units to remove are available (R3). If the holds of
// other variants may have used up the batch, the command is not executed, and is retried.
func (c *Adjust) releaseUnits(l *Ledger, v variant) stock.Outcome {
	for n := int64(0); l.balanceOf(v).Takeable()+c.Delta < 0; n++ {
		mayHelp := l.balanceOf(v).Held() > 0 && l.releaseMayHelp(stock.InsufficientStock, &demand{variant: v}, l.now)
		switch {
		case mayHelp && n < l.settings.ExpiryBatch:
			l.releaseOne()
		case mayHelp && v != 0:
			return refuse(stock.Busy)
		default:
			return refuseWith(stock.InsufficientStock, stock.Detail{Available: l.balanceOf(v).Takeable(), Variant: l.variantName(v)})
		}
	}
	return stock.Outcome{}
}

// claim covers the units that a negative Delta removes.
func (c *Adjust) claim(*Ledger, stock.Time) claim {
	return claim{units: max(0, -max(c.Delta, -stock.MaxStock))}
}

// adjustment is an accepted Adjust, kept so that a retry gets the same outcome.
type adjustment struct {
	Caller, Key string
	Delta       int64
	Reason      string
	At          stock.Time
	SKU         stock.SKU
	Variant     *stock.Variant // nil on a plain SKU
}

func adjustKey(caller, key string) outcomeKey { return outcomeKey{Caller: caller, Key: key} }

func (l *Ledger) addAdjustment(a *adjustment) {
	l.adjusts = append(l.adjusts, a)
	l.adjustsHash.Push(a.hash())
	if l.adjustAt == nil {
		l.adjustAt = make(map[outcomeKey]*adjustment)
	}
	l.adjustAt[adjustKey(a.Caller, a.Key)] = a
}

func (a *adjustment) replay(c *Adjust, variant string) stock.Outcome {
	out := stock.Outcome{Code: stock.OK, Replayed: true, SKU: new(a.SKU)}
	name := ""
	if a.Variant != nil {
		out.Variant = new(*a.Variant)
		name = a.Variant.Name
	}
	d := differing(
		comparison{"delta", c.Delta == a.Delta},
		comparison{"reason", c.Reason == a.Reason},
		comparison{"variant", variant == name})
	if d != nil {
		return refuseWith(stock.IdempotencyKeyReused, stock.Detail{Differs: d})
	}
	return out
}

// evictAdjusts drops adjustments past retention. The list is sorted by time.
func (l *Ledger) evictAdjusts() {
	for n := int64(0); n < l.settings.EvictBatch && l.adjustExpired(l.now); n++ {
		l.adjustsHash.Shift(l.adjusts[0].hash(), len(l.adjusts))
		delete(l.adjustAt, adjustKey(l.adjusts[0].Caller, l.adjusts[0].Key))
		l.adjusts[0] = nil
		l.adjusts = l.adjusts[1:]
		if len(l.adjusts) == 0 {
			l.adjusts = nil
		}
	}
}

func (l *Ledger) adjustExpired(now stock.Time) bool {
	return len(l.adjusts) > 0 && l.adjusts[0].At.Add(l.retention()) <= now && !l.keepsKeys(now)
}
