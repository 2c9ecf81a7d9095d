// This file has the checks that decide whether a SKU gives units to an order. Their order is the
// API's precedence of refusals: checkSale, then checkCapacity. order_fit.go has the parts for lines
// and variants.

package ledger

import (
	"math"

	"holdfast/stock"
)

// demand is what an order needs of one SKU. A Place and the steps of a cart share its checks.
type demand struct {
	// order is zero for a placement.
	order  stock.OrderID
	caller string
	// qty is the order's total over all variants, and units is by how much that total rises.
	qty, units int64
	// derived is the part of qty in gifts and coupons. hadGoods is the goods before a change.
	derived, hadGoods int64
	holdTTLMS         int64
	ticket            *stock.Ticket
	options           *PlaceOptions
	// A Place of one line may have only the name of its variant. Any other demand has lines; see
	// setLines.
	name    string
	lines   []stock.Wanted
	has     portions
	counted int64
	// user is valid only if known is set.
	user  uint32
	known bool
	// rise is set if the order has units of the SKU, and wave is then that of its row.
	rise bool
	wave uint8
	// line is set in the steps of a cart. entry is set if the order takes no stock yet.
	line, entry bool
	// several is set if the order has other SKUs, and votes in a Prepare.
	several, votes bool
	// optional is set if a Place has optional lines, which it adds last.
	optional bool

	// The checks set the remaining fields.

	// variant is the variant of the only line, or else the variant that was checked last.
	variant variant
	// anyOfDigest is keyedLine.anyOf.
	anyOfDigest uint32
	// tooManyLines and mixesPrices are the reasons why a pick is invalid.
	tooManyLines, mixesPrices bool
	// named has the units of the lines that name their variant. The order lacks a part of them.
	named, lacks portions
	// anyOf is the line with any_of, or nil. Its picks are in the order of its sources. They
	// are nil if onlyPick has set variant instead.
	anyOf   *stock.Wanted
	sources []source
	picks   []portion
	// takes has all units that a cart's step must take.
	takes   portions
	dropped []stock.DroppedLine
	// released counts the due holds that the checks have released (R3).
	released int64
	// freed has held units that count as available; see fitsWithoutPrepared.
	freed portions
}

func (d *demand) goods() int64 { return d.qty - d.derived }

func (d *demand) goodsRise() bool { return d.goods() > d.hadGoods }

// checkSale checks the rules that depend on neither stock nor the user's other orders.
func (l *Ledger) checkSale(d *demand, now stock.Time) stock.Outcome {
	if d.qty < 1 {
		return invalid("qty", "must be at least 1")
	}
	if l.hasVariants() || d.name != "" || len(d.lines) > 0 {
		out := l.resolve(d)
		if out.Code != 0 {
			return out
		}
	}
	switch {
	case l.broken:
		return refuse(stock.Frozen)
	case l.recovers(d):
	case l.frozen:
		return l.refuseFrozen()
	case l.spec.OpensAt != 0 && now < l.spec.OpensAt:
		return refuseWith(stock.NotStarted, stock.Detail{OpensAt: max(l.spec.OpensAt, l.waveOf(d).OpensAt)})
	case l.closed(now):
		return refuseWith(stock.Ended, stock.Detail{ClosesAt: l.spec.ClosesAt})
	}
	if d.options != nil || l.allocation != nil || d.line {
		if out := l.checkOptions(d, now); out.Code != 0 {
			return out
		}
	}
	switch {
	case l.needsTicket(d) && !admitsTicket(&l.queue.Queue, d.ticket):
		return refuseTicket(&l.queue.Queue, d.ticket)
	case d.goods() > l.spec.MaxQty && d.goodsRise():
		return refuseWith(stock.QtyAboveMax, stock.Detail{MaxQty: l.spec.MaxQty})
	case d.holdTTLMS == 0, d.goods() == 0:
	case d.holdTTLMS < 0:
		return invalid("hold_ttl_ms", "must be at least 1")
	case l.conflict(stock.FeatureOwnHold) != nil:
		return l.conflict(stock.FeatureOwnHold).Refusal()
	case d.holdTTLMS > l.spec.MaxHold():
		return refuseWith(stock.HoldAboveMax, stock.Detail{Limit: l.spec.MaxHold()})
	}
	return stock.Outcome{}
}

// needsTicket is true for an order's first units, and for its first goods beside a gift.
func (l *Ledger) needsTicket(d *demand) bool {
	if !l.spec.Queue || l.recovers(d) {
		return false
	}
	return !d.rise || (d.hadGoods == 0 && d.goodsRise())
}

// inFlight is the capacity reserved by proposed commands that are not yet applied. Negative values
// are capacity that may be released; see fitsWithoutPrepared.
type inFlight struct {
	units   int64
	waiting int64
	// used and unpaid belong to the demand's user.
	used   int64
	unpaid int32
}

// checkCapacity checks what the release of a due hold can change: whether the ticket is used up,
// the open-order limit, the user's limits and the stock. checkSale must have passed.
func (l *Ledger) checkCapacity(d *demand, f inFlight) stock.Code {
	used := l.usedBy(d.user, d.known)
	switch {
	case l.needsTicket(d) && l.ticketUsed(d):
		return stock.TicketUsed
	case l.spec.Mode != stock.ModeOnOrder && !d.rise && l.waiting+int64(len(l.records.voted))+f.waiting >= l.settings.MaxOpenOrders:
		return stock.Overloaded
	case l.spec.LimitPerUser > 0 && d.units > l.spec.LimitPerUser-used-f.used && d.units > 0:
		return stock.LimitExceeded
	case l.spec.MaxUnpaid > 0 && !d.rise && l.unpaidOrders(d)+f.unpaid >= l.spec.MaxUnpaid:
		return stock.TooManyUnpaid
	}
	if code := l.checkUnits(d, f.units); code != 0 && !d.entry {
		return code
	}
	if d.units > math.MaxInt64-used || d.qty > stock.MaxStock || l.full() {
		return stock.InvalidValue
	}
	return 0
}

// full reports whether the SKU has run out of order counters. Apply refuses an order instead of
// overflowing (R8). Each vote may still need a row.
func (l *Ledger) full() bool { return l.rows.len()+uint64(len(l.records.voted)) >= stock.MaxOrders }

// refuseFull reports that the SKU has reached MaxOrders.
func refuseFull() stock.Outcome {
	return invalid("sku", "has had as many orders as one can have")
}

// checkDemand runs all checks of a demand whose user has been looked up, and drops the optional
// lines that they refuse. If it returns zero, d.takes and contentsOf have the result.
func (l *Ledger) checkDemand(d *demand) stock.Outcome {
	out := d.fit(l.checkLines)
	if out.Code != 0 {
		return out
	}
	return l.checkLines(d)
}

func (l *Ledger) checkLines(d *demand) stock.Outcome {
	if l.needsNothing(d) {
		return stock.Outcome{}
	}
	if out := l.checkSale(d, l.now); out.Code != 0 {
		return out
	}
	out := l.checkStockAndLimits(d)
	if out.Code.Refused() && l.waitsForPrepared(d, l.now) {
		return refuse(stock.Busy)
	}
	return out
}

// checkStockAndLimits refuses an order that exceeds the stock or a limit. Before it refuses, it
// releases due holds until the order fits (R3). Those may all have been of other variants, so a
// variant that still has a due hold after a whole batch is Busy.
func (l *Ledger) checkStockAndLimits(d *demand) stock.Outcome {
	for ; ; d.released++ {
		code := l.checkCapacity(d, inFlight{})
		if code == 0 {
			return stock.Outcome{}
		}
		exhausted := d.released >= l.settings.ExpiryBatch
		if exhausted && refusesVariant(code) && l.variantIsDue(d, l.now) {
			return refuse(stock.Busy)
		}
		if code == stock.InvalidValue || exhausted || !l.releaseOne() {
			return l.explain(code, d)
		}
	}
}

// explain adds the details to a result of checkCapacity.
func (l *Ledger) explain(code stock.Code, d *demand) stock.Outcome {
	switch code {
	case stock.Overloaded:
		return tooManyOpen()
	case stock.InvalidValue:
		if d.mixesPrices {
			return aboutVariant(l.variantName(d.variant), invalid("lines", reasonMixedPrices))
		}
		if d.tooManyLines {
			return TooManyLines()
		}
		if l.full() {
			return refuseFull()
		}
		return refuseWith(code, stock.Detail{Field: "qty", Reason: "overflows a counter"})
	case stock.LimitExceeded:
		detail := &stock.Detail{Limit: l.spec.LimitPerUser}
		if d.known {
			detail.Used = l.usedBy(d.user, true)
			detail.Order = l.newestUnpaid(d.user, d.caller)
		}
		return stock.Outcome{Code: code, Detail: detail}
	case stock.TooManyUnpaid:
		return refuseWith(code, stock.Detail{
			Limit: int64(l.spec.MaxUnpaid), Used: int64(l.unpaidOrders(d)), Order: l.newestUnpaid(d.user, d.caller),
		})
	}
	return l.explainStock(code, d)
}

func tooManyOpen() stock.Outcome {
	return refuseWith(stock.Overloaded, stock.Detail{Bound: "max_open_orders_per_sku"})
}
