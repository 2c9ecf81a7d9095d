// This file has the options of an order, and checks them against the table of exclusions.

package ledger

import (
	"math"

	"holdfast/stock"
)

// PlaceOptions are the fields of a Place that most orders lack. Orders with equal options can
// share them, including their Lines, so they are read-only.
type PlaceOptions struct {
	// Score ranks an entry under AllocationScore. Otherwise it must be 0.
	Score int32
	// Wave is required if the SKU has waves, and must be empty otherwise.
	Wave string
	// Waitlist turns a refusal for stock into an entry.
	Waitlist bool
	// Lines replace the Variant, Qty and Amount of the Place; see Place.SetLines. They all belong
	// to Place.SKU, whatever their SKU is. At least one of them is required.
	Lines []stock.Wanted
	// Request, unless it is 0, replaces the digest of priced Lines, like BeginPlace.Lines. It
	// covers what the shop has sent, so a retry is a replay even if its discounts differ (R46).
	Request uint64
}

func codePlaceOptions(c *stock.Codec, o *PlaceOptions) {
	c.Array(5)
	c.Int32(&o.Score)
	c.Text(&o.Wave, stock.MaxWaveNameBytes)
	c.Bool(&o.Waitlist)
	codeLines(c, &o.Lines)
	stock.Uint(c, &o.Request, math.MaxUint64)
}

// noOptions must stay zero.
var noOptions PlaceOptions

func (o *PlaceOptions) orZero() *PlaceOptions {
	if o == nil {
		return &noOptions
	}
	return o
}

// checkOptions is the part of checkSale for lines, ranks, waves and the waitlist.
func (l *Ledger) checkOptions(d *demand, now stock.Time) stock.Outcome {
	if d.line {
		return l.checkCartStep(d)
	}
	o := d.options.orZero()
	features := l.spec.Features()
	anyOf := stock.FeatureAnyOf.If(d.anyOf != nil)
	if e := features.Conflict(stock.FeatureScore.If(o.Score != 0) | stock.FeatureWave.If(o.Wave != "") | anyOf); e != nil {
		return e.Refusal()
	}
	if l.spec.Waves != "" && l.allocation.waveNumber(o.Wave) == 0 {
		return invalid("wave", "must name one of the SKU's waves, which GET /v1/skus/{sku} lists")
	}
	if e := features.Conflict(stock.FeatureWaitlist.If(o.Waitlist)); e != nil {
		return e.Refusal()
	}
	if opensAt := l.waveOf(d).OpensAt; now < opensAt {
		return refuseWith(stock.NotStarted, stock.Detail{OpensAt: opensAt})
	}
	if !o.Waitlist && !l.entering(now) {
		return stock.Outcome{}
	}
	features |= stock.FeatureEntry
	if e := features.Conflict(stock.FeatureOwnHold.If(d.holdTTLMS != 0) | stock.FeatureLines.If(len(o.Lines) > 1) | anyOf); e != nil {
		return e.Refusal()
	}
	if d.qty > stock.MaxEntryQty {
		return refuseWith(stock.QtyAboveMax, stock.Detail{MaxQty: min(stock.MaxEntryQty, l.spec.MaxQty)})
	}
	return stock.Outcome{}
}

// checkCartStep is checkOptions for a demand that a cart or a change makes. The first units of a
// SKU come this way only if the order has another SKU too.
func (l *Ledger) checkCartStep(d *demand) stock.Outcome {
	wanted := stock.FeatureSeveralSKUs.If(d.several || !d.rise) |
		stock.FeatureAnyOf.If(d.anyOf != nil) |
		stock.FeatureRise.If(d.rise && d.units > 0) |
		stock.FeatureSwap.If(d.rise && d.units == 0)
	if e := l.conflict(wanted); e != nil {
		return e.Refusal()
	}
	return stock.Outcome{}
}

// wouldEnter reports whether an order becomes an entry unless a due hold is released first. Only
// log time ends the entry period, because the next leader's clock may be behind (R9).
func (l *Ledger) wouldEnter(d *demand) bool {
	if l.entering(l.now) {
		return true
	}
	return l.usesWaitlist(d) && l.resolve(d).Code == 0 && l.checkUnits(d, 0) != 0
}

// usesWaitlist reports whether a refusal for stock turns a demand into an entry.
func (l *Ledger) usesWaitlist(d *demand) bool {
	if d.options.orZero().Waitlist {
		return true
	}
	return d.ticket != nil && l.mayBeLostEntry(d)
}

// entryOf returns the fields of a new row. For a change, it returns the order's wave.
func (l *Ledger) entryOf(d *demand) rowEntry {
	if d.line {
		return rowEntry{wave: d.wave}
	}
	o := d.options.orZero()
	return rowEntry{score: o.Score, wave: l.allocation.waveNumber(o.Wave), entered: d.entry}
}

func (l *Ledger) waveOf(d *demand) *stock.Wave { return l.allocation.wave(l.entryOf(d).wave) }
