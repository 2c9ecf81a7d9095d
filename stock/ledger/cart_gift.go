// This file takes gifts out of an order, because a gift never makes a late payment or a restore
// fail (R47). The gift's coupon goes with it. The revision stays, because the total does.

package ledger

import (
	"slices"

	"holdfast/stock"
)

func isDerived(line stock.Line) bool { return line.Kind != stock.KindGoods }

// servesGift reports whether a line is a gift, or the coupon of one.
func (k *cart) servesGift(line stock.Line) bool {
	return isDerived(line) && slices.ContainsFunc(k.Lines, func(gift stock.Line) bool {
		return gift.Kind == stock.KindGift && gift.Ref == line.Ref
	})
}

// lostGift returns the report of a line that a vote has not given its units.
func lostGift(line *stock.Wanted, vote stock.Code) stock.DroppedLine {
	if vote != stock.Frozen && vote != stock.LimitExceeded {
		vote = stock.SoldOut
	}
	return stock.DroppedLine{SKU: line.SKU, Variant: line.Variant, Kind: line.Kind, Ref: line.Ref, Code: vote}
}

// withoutGifts returns the contents without the promotions that the lost lines have as their Ref.
func (k *cart) withoutGifts(lost []stock.DroppedLine) stock.Contents {
	next := stock.Contents{Dropped: slices.Clone(k.Dropped)}
	for _, line := range k.Lines {
		i := slices.IndexFunc(lost, func(d stock.DroppedLine) bool { return d.Ref == line.Ref })
		switch {
		case i < 0 || !k.servesGift(line):
			next.Lines = append(next.Lines, line)
		case len(next.Dropped) < stock.MaxLines:
			next.Dropped = append(next.Dropped, stock.DroppedLine{
				SKU: line.SKU, Variant: line.Variant, Kind: line.Kind, Ref: line.Ref, Code: lost[i].Code,
			})
		}
	}
	next.Sort()
	return next
}

// dropGifts removes lost gifts from an order that is being edited. The caller moves their units.
func (l *Ledger) dropGifts(r *row, k *cart, lost []stock.DroppedLine) {
	if len(lost) == 0 {
		return
	}
	next := k.withoutGifts(lost)
	var windows []int64
	if next.Others(l.address()) > 0 {
		before := k.Addresses()
		for _, a := range next.Addresses() {
			windows = append(windows, k.windows[slices.Index(before, a)])
		}
	}
	k.windows = windows
	if len(windows) == 0 {
		k.closesAt = 0
	}
	if k.placed == nil {
		k.placed = new(k.Contents)
	}
	k.formerParts = without(union(k.formerParts, k.others(l.address())), next.Addresses()...)
	k.Contents = next
	own := next.SumOf(l.address())
	r.qty = own.Qty
	r.amount = own.Amount
}

// lostGifts returns the gifts that an order must give up so that the backup has all its other
// units, or nil if that does not help. A return refers to lines by position, and an order that has
// outlived its coordinator must keep several SKUs, so such orders keep their lines.
func (p *repairPlan) lostGifts(l *Ledger, k *cart, status *stock.Status) (lost []stock.DroppedLine) {
	if k.keyExpired || k.hasReturns() {
		return nil
	}
	for _, line := range k.Lines {
		if line.Address != l.address() && k.servesGift(line) && !p.hasUnits(status, k.PartOf(line.Address)) {
			lost = append(lost, stock.DroppedLine{Ref: line.Ref, Code: stock.SoldOut})
		}
	}
	if len(p.lacking(l, new(k.withoutGifts(lost)), status)) > 0 {
		return nil
	}
	return lost
}

func (k *cart) hasReturns() bool {
	return slices.ContainsFunc(k.Lines, func(line stock.Line) bool { return line.Returned > 0 })
}

// dropLostGifts applies Repair.Gifts to a held or confirmed order.
func (l *Ledger) dropLostGifts(counter uint64, r *row, lost []stock.DroppedLine) {
	l.editOrder(counter, r)
	k := r.loadCart()
	before := l.portionsOf(k.Lines)
	l.dropGifts(r, k, lost)
	for _, p := range before.beyond(l.portionsOf(k.Lines)) {
		l.move(holder{user: r.user, variant: p.Variant}, p.Units, stageOf(r.state), stageFree)
		if r.sold() {
			l.editBalance(p.Variant).VoidSale(p.Units, 0)
			l.saveBalance(p.Variant)
		}
	}
	l.setCart(counter, r, k)
	l.save(counter, r)
	l.recordOrder(stock.EventChanged, counter, r)
}
