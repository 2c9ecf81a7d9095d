// This file has the oracle's lines (R43). A list of lines also serves as a bag of units, in which a
// variant may occur several times.

package stocktest

import (
	"cmp"
	"math/big"
	"slices"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// lines returns the committed lines of an order, or the units of a reservation.
func (r *row) lines() []stock.Line {
	if r.placing {
		return nil
	}
	return r.order.Lines()
}

// own returns the lines of the row's SKU.
func (r *row) own() []stock.Line { return linesOf(r.lines(), r.address()) }

func linesOf(lines []stock.Line, a stock.Address) (own []stock.Line) {
	for _, l := range lines {
		if l.Address == a {
			own = append(own, l)
		}
	}
	return own
}

func total(lines []stock.Line) (n int64) {
	for _, l := range lines {
		n += l.Qty
	}
	return n
}

func returnable(lines []stock.Line) (n int64) {
	for _, l := range lines {
		n += l.Qty - l.Returned
	}
	return n
}

func qtyOf(lines []stock.Line, variant string) (n int64) {
	for _, l := range lines {
		if l.Variant == variant {
			n += l.Qty
		}
	}
	return n
}

// beyond returns the units of a that b lacks.
func beyond(a, b []stock.Line) (rest []stock.Line) {
	for _, l := range a {
		if n := qtyOf(a, l.Variant) - qtyOf(b, l.Variant) - qtyOf(rest, l.Variant); n > 0 {
			rest = append(rest, stock.Line{Variant: l.Variant, Qty: n})
		}
	}
	return rest
}

// merged returns the lines sorted, with those of one identity added up.
func merged(lines []stock.Line) (all []stock.Line) {
	compare := func(a, b stock.Line) int {
		return slices.Compare([]string{a.SKU, a.Variant, string(rune(a.Kind)), a.Ref}, []string{b.SKU, b.Variant, string(rune(b.Kind)), b.Ref})
	}
	for _, l := range lines {
		i, found := slices.BinarySearchFunc(all, l, compare)
		if !found {
			all = slices.Insert(all, i, l)
			continue
		}
		all[i].Qty += l.Qty
		all[i].Returned += l.Returned
		all[i].Discarded += l.Discarded
		all[i].Amount = all[i].Amount.Add(l.Amount)
		all[i] = withSaving(all[i])
	}
	return all
}

// setContents replaces the cart, because earlier outcomes share it, and computes the order's sums.
func setContents(o *stock.Order, revision int64, contents stock.Contents) {
	o.Cart = &stock.Cart{Revision: revision, Contents: contents}
	own := linesOf(contents.Lines, stock.Address{SKU: o.SKU, Number: o.ID.SKU})
	o.Qty = total(own)
	o.ReturnedQty = o.Qty - returnable(own)
	o.Amount = stock.NoAmount
	for _, l := range own {
		o.Amount = o.Amount.Add(l.Amount)
	}
	o.Variant = ""
	if len(own) == 1 {
		o.Variant = own[0].Variant
	}
}

// setReturned stores lines that differ only in their returned units.
func (r *row) setReturned(lines []stock.Line) {
	if cart := r.order.Cart; cart != nil {
		setContents(&r.order, cart.Revision, stock.Contents{Lines: lines, Dropped: cart.Dropped})
		return
	}
	r.order.ReturnedQty = lines[0].Returned
}

// share returns the part of an amount for some of qty units, rounded down.
func share(amount stock.Amount, units, qty int64) int64 {
	product := new(big.Int).Mul(big.NewInt(amount.Value()), big.NewInt(units))
	return product.Div(product, big.NewInt(qty)).Int64()
}

// demand is what an order wants of one SKU. PlaceOptions.Lines has all its lines there.
type demand struct {
	ledger.PlaceOptions
	order         stock.OrderID
	caller, buyer string
	// has includes prepared units. counted is what they add to the user's total.
	has       []stock.Line
	counted   int64
	hadGoods  int64
	holdTTLMS int64
	ticket    *stock.Ticket
	// single is set for a Place, which alone may become an entry, and votes for a Prepare.
	single, several, votes bool
	// requested counts the lines of a Place, before any is dropped.
	requested int
	dropped   []stock.DroppedLine
}

func (d *demand) qty() (n int64) {
	for _, l := range d.Lines {
		n += l.Qty
	}
	return n
}

// units returns by how much the order's sum rises.
func (d *demand) units() int64 { return max(0, d.qty()-d.counted) }

func (d *demand) rise() bool { return d.counted > 0 }

// anyOf returns the line with any_of, or a zero line.
func (d *demand) anyOf() stock.Wanted {
	for _, l := range d.Lines {
		if len(l.AnyOf) > 0 {
			return l
		}
	}
	return stock.Wanted{}
}

func named(a stock.Address, wanted []stock.Wanted) (lines []stock.Line) {
	for _, l := range wanted {
		if len(l.AnyOf) == 0 {
			lines = append(lines, l.At(a))
		}
	}
	return lines
}

// lacks returns the units that the named lines must take.
func (d *demand) lacks() []stock.Line { return beyond(named(stock.Address{}, d.Lines), d.has) }

func (d *demand) needsNothing() bool {
	return d.units() == 0 && !d.goodsRise() && d.anyOf().Qty == 0 && d.lacks() == nil
}

func (s *sku) checkNames(d demand) stock.Outcome {
	if s.row.Codes && wantedGoods(d.Lines) > 0 {
		return invalidValue("sku", "has single-use codes, which cannot be ordered as goods; send the code in codes")
	}
	for _, l := range d.Lines {
		if isDerived(l) && s.variant(l.Variant) == nil {
			return naming("", l.Ref, refuse(stock.VariantNotFound))
		}
		for _, name := range l.AnyOf {
			if s.expand(name) == nil {
				return naming(name, l.Ref, s.unknown(name, ""))
			}
		}
		if len(l.AnyOf) == 0 && s.variant(l.Variant) == nil {
			return naming(l.Variant, l.Ref, s.unknown(l.Variant, stock.ReasonMissingVariant))
		}
	}
	return stock.Outcome{}
}

// mayTake reports whether the entries of a variant let a demand pass.
func (s *sku) mayTake(d demand, variant string) bool {
	return (s.recovers(d) && !d.Waitlist) || !s.keptForEntries(variant)
}

// pick fills the line with any_of as far as it can, from what the named lines leave.
func (s *sku) pick(d demand) (picks []stock.Line) {
	w := d.anyOf()
	for _, name := range s.expand(w.AnyOf...) {
		before := total(picks)
		qty := min(w.Qty-before, s.variant(name).Available-qtyOf(d.lacks(), name))
		if qty <= 0 || !s.mayTake(d, name) {
			continue
		}
		l := stock.Line{Address: s.address(), Variant: name, Ref: w.Ref, Qty: qty, UnitPrice: w.UnitPrice}
		if w.Amount.Present() {
			l.Amount = stock.AmountOf(share(w.Amount, before+qty, w.Qty) - share(w.Amount, before, w.Qty))
		}
		picks = append(picks, withSaving(l))
	}
	return picks
}

// contents returns the lines of a demand that fits, before it takes its units.
func (s *sku) contents(d demand) stock.Contents {
	return stock.Contents{Lines: merged(append(named(s.address(), d.Lines), s.pick(d)...)), Dropped: d.dropped}
}

// lacksStock returns the refusal of a demand that cannot take its units now, or zero.
func (s *sku) lacksStock(d demand) stock.Outcome {
	lacks := d.lacks()
	w := d.anyOf()
	for _, v := range s.variants {
		if no := s.outOfStock([]string{v.Name}, qtyOf(lacks, v.Name), nil); no.Code != 0 {
			return s.aboutLine(d, v.Name, no)
		}
	}
	if no := s.outOfStock(s.expand(w.AnyOf...), w.Qty, lacks); no.Code != 0 {
		return s.aboutLine(d, "", no)
	}
	if !s.fitsWave(d.Wave, d.units()) {
		return refuse(stock.WaveSoldOut)
	}
	for _, v := range s.variants {
		if qtyOf(lacks, v.Name) > 0 && !s.mayTake(d, v.Name) {
			return s.aboutLine(d, v.Name, refuse(stock.EntriesWaiting))
		}
	}
	switch mixed := s.mixedPrice(d); {
	case w.Qty == 0:
	case mixed != "":
		return naming(mixed, "", invalidValue("lines", "would have one variant at two prices, because any_of picks the variant of another line; give it a different ref"))
	case len(s.contents(d).Lines) > 100:
		return ledger.TooManyLines()
	case total(s.pick(d)) < w.Qty:
		return s.aboutLine(d, "", refuse(stock.EntriesWaiting))
	}
	return stock.Outcome{}
}

// mixedPrice returns the last pick that would join a named line with another price, or "".
func (s *sku) mixedPrice(d demand) (variant string) {
	price := func(l stock.Wanted) int64 { return l.Amount.Value() / l.Qty }
	differ := func(a, b stock.Wanted) bool {
		return a.UnitPrice != b.UnitPrice || a.Amount.Present() != b.Amount.Present() || price(a) > price(b)+1 || price(b) > price(a)+1
	}
	for _, p := range s.pick(d) {
		for _, l := range d.Lines {
			if l.Variant == p.Variant && l.Kind == p.Kind && l.Ref == p.Ref && differ(l, d.anyOf()) {
				variant = p.Variant
			}
		}
	}
	return variant
}

// outOfStock returns a refusal if some variants together lack units besides the taken ones.
func (s *sku) outOfStock(names []string, units int64, taken []stock.Line) stock.Outcome {
	var available, held int64
	for _, name := range names {
		available += s.variant(name).Available - qtyOf(taken, name)
		held += s.variant(name).Held
	}
	switch {
	case available >= units:
		return stock.Outcome{}
	case available > 0:
		return refuseWith(stock.InsufficientStock, stock.Detail{Available: available})
	case held > 0:
		return refuseWith(stock.SoldOutPending, stock.Detail{Held: held, NextReleaseAt: s.nextRelease(names)})
	}
	return refuse(stock.SoldOut)
}

// aboutLine adds the first line with a variant to a refusal for stock.
func (s *sku) aboutLine(d demand, variant string, no stock.Outcome) stock.Outcome {
	if !s.hasVariants() {
		return no
	}
	i := slices.IndexFunc(d.Lines, func(l stock.Wanted) bool { return l.Variant == variant })
	no = naming(variant, d.Lines[i].Ref, no)
	no.Detail.OthersSell = s.row.Available > 0
	return no
}

func hasAny(lines []stock.Line, variants []string) bool {
	return slices.ContainsFunc(lines, func(l stock.Line) bool { return slices.Contains(variants, l.Variant) })
}

// nextRelease returns when the first hold with one of the variants ends, or 0.
func (s *sku) nextRelease(variants []string) (first stock.Time) {
	if !s.hasVariants() {
		return s.deadline(cmp.Or(s.earliest(), new(row)))
	}
	for _, r := range s.rows {
		if r.isOrder() && r.order.State == stock.StateHeld && s.holdsExpire() && hasAny(r.own(), variants) {
			first = min(cmp.Or(first, r.order.ExpiresAt), r.order.ExpiresAt)
		}
	}
	return first
}

// releaseDue reports whether a hold with one of the variants, or any transaction, is due (R3).
func (s *sku) releaseDue(now stock.Time, variants []string) bool {
	return slices.ContainsFunc(s.rows, func(r *row) bool {
		expires := r.isOrder() && r.order.State == stock.StateHeld && s.due(r, now) && hasAny(r.own(), variants)
		return expires || (r.open != nil && r.until <= now)
	})
}

// aboutVariants reports whether a refusal concerns the stock of named variants.
func (s *sku) aboutVariants(no stock.Outcome) bool {
	return s.hasVariants() && forStock(no.Code) && no.Code != stock.WaveSoldOut
}

// awaitsRelease reports whether a refusal concerns variants that have a due hold.
func (s *sku) awaitsRelease(now stock.Time, d demand, no stock.Outcome) bool {
	switch {
	case !s.aboutVariants(no):
		return false
	case no.Detail.Variant == "":
		return s.releaseDue(now, s.expand(d.anyOf().AnyOf...))
	}
	return s.releaseDue(now, []string{no.Detail.Variant})
}

// fit tries the required lines, and then adds each optional line with which the demand still
// passes. It returns the demand with the remaining lines, and a refusal or zero.
func (s *sku) fit(d demand, check func(demand) stock.Outcome) (demand, stock.Outcome) {
	wanted := d.Lines
	kept := slices.Clone(wanted)
	var turns []int
	for i, l := range wanted {
		if l.Optional && l.Qty > l.Had {
			turns = append(turns, i)
			kept[i].Qty = l.Had
			kept[i].Amount = l.HadAmount
		}
	}
	// The lines that name a variant go first.
	slices.SortStableFunc(turns, func(a, b int) int { return len(wanted[a].AnyOf) - len(wanted[b].AnyOf) })
	try := func() stock.Outcome {
		d.Lines = slices.DeleteFunc(slices.Clone(kept), func(l stock.Wanted) bool { return l.Qty == 0 })
		if d.needsNothing() {
			return stock.Outcome{}
		}
		return check(d)
	}
	first := try()
	if first.Code != 0 || turns == nil {
		return d, first
	}
	for _, i := range turns {
		before := kept[i]
		kept[i] = wanted[i]
		switch no := try(); {
		case no.Code == 0:
		case no.Code == stock.InvalidValue, !no.Code.Refused():
			return d, no
		default:
			first = cmp.Or(first, no)
			kept[i] = before
			d.dropped = append(d.dropped, stock.DroppedLine{SKU: s.row.SKU, Variant: before.Variant, Ref: before.Ref, Code: no.Code})
		}
	}
	slices.SortStableFunc(d.dropped, func(a, b stock.DroppedLine) int { return cmp.Compare(a.Variant, b.Variant) })
	no := try() // The holds that a dropped line has released may have used up the ticket.
	if len(d.Lines) == 0 {
		return d, first
	}
	return d, no
}
