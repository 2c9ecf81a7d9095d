// This file fits the requested lines of one SKU to its stock (R43). It moves no units:
//
//	dropOptional  leaves out each optional line with which the demand would be refused
//	resolve       looks up the names, as the first part of checkSale
//	checkUnits    checks the named variants, and then picks the units of the line with any_of
//	contentsOf    returns the resulting lines of the order

package ledger

import (
	"slices"
	"strconv"
	"strings"

	"holdfast/stock"
	"holdfast/stock/balance"
)

// setLines gives the demand all lines that the order is to have of the SKU, and the units that it
// has. The counted sum is lower than theirs while a change of variant is undecided.
func (d *demand) setLines(lines []stock.Wanted, has portions, counted int64) {
	d.has = has
	d.counted = counted
	d.rise = len(has) > 0
	d.want(lines)
}

func (d *demand) want(lines []stock.Wanted) {
	d.lines = lines
	d.qty = 0
	d.derived = 0
	for i := range lines {
		d.qty += lines[i].Qty // resolve refuses an overflow.
		if lines[i].Kind != stock.KindGoods {
			d.derived += lines[i].Qty
		}
	}
	d.units = max(0, d.qty-d.counted)
}

func (d *demand) hasOptional() bool {
	for i := range d.lines {
		if d.lines[i].MayDrop() {
			return true
		}
	}
	return false
}

// withOptional returns the required lines and the chosen optional ones. Any other line has only the
// units that it had.
func withOptional(requested []stock.Wanted, chosen *[stock.MaxLines]bool) []stock.Wanted {
	lines := make([]stock.Wanted, 0, len(requested))
	for i, line := range requested {
		if line.MayDrop() && !chosen[i] {
			line.Qty = line.Had
			line.Amount = line.HadAmount
		}
		if line.Qty > 0 || !requested[i].MayDrop() {
			lines = append(lines, line)
		}
	}
	return lines
}

// dropOptional returns the demand with those optional lines that pass the check beside the required
// lines and the earlier optional ones. So an optional line never costs the order a required one.
// The demand is copied, because the callback moves it to the heap.
func dropOptional(d demand, check func(*demand) stock.Outcome) (demand, stock.Outcome) {
	requested := d.lines
	var chosen [stock.MaxLines]bool
	d.want(withOptional(requested, &chosen))
	out := check(&d)
	if out.Code != 0 {
		return d, out
	}
	var firstRefusal stock.Outcome
	for _, i := range optionalInTurn(requested) {
		chosen[i] = true
		d.want(withOptional(requested, &chosen))
		out = check(&d)
		switch {
		case out.Code == 0:
			continue
		case !dropsLine(out.Code):
			return d, out
		case firstRefusal.Code == 0:
			firstRefusal = out
		}
		chosen[i] = false
		d.dropped = append(d.dropped, stock.DroppedLine{Variant: requested[i].Variant, Ref: requested[i].Ref, Code: out.Code})
	}
	d.want(withOptional(requested, &chosen))
	if len(d.lines) == 0 {
		return d, firstRefusal
	}
	return d, stock.Outcome{}
}

// dropsLine is false for a code that decides nothing, and for a mistake of the shop.
func dropsLine(code stock.Code) bool {
	return (code.Refused() || code == stock.RateLimited) && code != stock.InvalidValue
}

// optionalInTurn returns the positions of the lines that may be dropped, with any_of last.
func optionalInTurn(lines []stock.Wanted) []int {
	var named, picking []int
	for i := range lines {
		switch {
		case !lines[i].MayDrop():
		case lines[i].Picks():
			picking = append(picking, i)
		default:
			named = append(named, i)
		}
	}
	return append(named, picking...)
}

// fit drops the optional lines that the check refuses, and returns zero if the others remain to be
// checked. The caller does that directly, so that the demand stays on its stack.
func (d *demand) fit(check func(*demand) stock.Outcome) (out stock.Outcome) {
	if d.hasOptional() {
		*d, out = dropOptional(*d, check)
	}
	return out
}

// source is a variant or a group in any_of. The other field is 0.
type source struct {
	variant variant
	group   group
}

// resolve looks up the names of a demand, and refuses the first line that is invalid.
func (l *Ledger) resolve(d *demand) stock.Outcome {
	switch {
	case l.spec.Codes && d.goods() > 0:
		return refuseCodesAsGoods()
	case d.derived > 0 && !d.line:
		return invalid("lines", "can have gifts and coupons only in a transaction")
	}
	if len(d.lines) == 0 && !d.line {
		v, found := l.findVariant(d.name)
		if !found {
			return l.refuseVariant(d.name)
		}
		d.variant = v
		return stock.Outcome{}
	}
	d.named = nil
	d.anyOf = nil
	d.picks = nil
	var total lineTotal
	for i := range d.lines {
		line := &d.lines[i]
		problem := total.add(line)
		if problem != "" {
			return invalid("lines", problem)
		}
		if line.Picks() && !line.AddsUp() {
			return invalid("lines", "have "+describe(line)+" with an amount that does not match its price")
		}
		name, found := l.resolveLine(d, line)
		if !found && line.Kind != stock.KindGoods { // It is not a mistake in the shop's request.
			return refuseWith(stock.VariantNotFound, stock.Detail{Ref: strings.Clone(line.Ref)})
		}
		if !found {
			out := l.refuseVariant(name)
			out.Detail.Ref = strings.Clone(line.Ref)
			return out
		}
	}
	d.lacks = d.named.beyond(d.has)
	d.takes = d.lacks
	return stock.Outcome{}
}

// resolveLine adds a line to the demand's named units or sources, or returns its unknown name.
func (l *Ledger) resolveLine(d *demand, line *stock.Wanted) (name string, found bool) {
	if !line.Picks() {
		d.variant, found = l.findVariant(line.Variant)
		d.named.add(d.variant, line.Qty)
		return line.Variant, found
	}
	d.anyOf = line
	if l.hasVariants() && slices.EqualFunc(l.variants.lastSources, line.AnyOf, l.variants.isNamed) {
		d.sources = l.variants.lastSources
		d.anyOfDigest = l.variants.lastDigest
		return "", true
	}
	d.sources = make([]source, 0, len(line.AnyOf))
	for _, name := range line.AnyOf {
		var s source
		s.variant, s.group = l.findName(name)
		if s == (source{}) {
			return name, false
		}
		if !slices.Contains(d.sources, s) {
			d.sources = append(d.sources, s)
		}
	}
	d.anyOfDigest = keyedLineOf(line).anyOf
	if len(d.sources) == len(line.AnyOf) { // A repeated name changes only the digest.
		l.variants.lastSources = d.sources
		l.variants.lastDigest = d.anyOfDigest
	}
	return "", true
}

func (t *variantTable) isNamed(s source, name string) bool {
	if s.group != 0 {
		return t.groups[s.group-1].name == name
	}
	return t.labels[s.variant-1].name == name
}

// needsNothing reports whether the order has all units of the demand, so that no rule refuses it.
func (l *Ledger) needsNothing(d *demand) bool {
	return d.line && d.units == 0 && !d.goodsRise() && l.resolve(d).Code == 0 && len(d.lacks) == 0 && d.anyOf == nil
}

// checkUnits returns 0 if a demand may take its units now, besides those in flight. Those count for
// the SKU as a whole (R10). After a refusal, d.variant is the variant that lacks units.
func (l *Ledger) checkUnits(d *demand, inFlight int64) stock.Code {
	if len(d.lines) == 0 && l.allocation == nil && l.balanceOf(d.variant).Takeable()-inFlight >= d.units {
		return 0 // the fast path
	}
	if d.anyOf != nil && l.balance.Takeable()-inFlight >= d.units {
		d.variant = l.onlyPick(d)
		if d.variant != 0 {
			d.picks = nil
			return 0
		}
	}
	if code := l.checkStock(d); code != 0 {
		return code
	}
	if inFlight > 0 && l.balance.Takeable()-inFlight < d.units {
		return stock.InsufficientStock
	}
	if l.allocation != nil {
		if code := l.checkAllocation(d, inFlight); code != 0 {
			return code
		}
	}
	if d.anyOf != nil && inFlight == 0 { // Admission has picked before it counts those in flight.
		return l.pick(d)
	}
	return 0
}

// checkStock is the part of checkUnits for the balances.
func (l *Ledger) checkStock(d *demand) stock.Code {
	if len(d.lines) == 0 {
		return l.checkVariant(d, d.units)
	}
	if code := l.checkPortions(d, d.lacks); code != 0 || d.anyOf == nil {
		return code
	}
	d.variant = 0
	return l.supplyOf(d).check(d.anyOf.Qty)
}

func (l *Ledger) checkPortions(d *demand, all portions) stock.Code {
	for _, p := range all {
		d.variant = p.Variant
		if code := l.checkVariant(d, p.Units); code != 0 {
			return code
		}
	}
	return 0
}

func (l *Ledger) checkVariant(d *demand, units int64) stock.Code {
	if l.balanceOf(d.variant).Takeable() >= units {
		return 0
	}
	return l.supplyOf(d).check(units)
}

// checkAllocation is the part of checkUnits for waves, and for the entries of the named variants.
func (l *Ledger) checkAllocation(d *demand, inFlight int64) stock.Code {
	switch {
	case d.units > 0 && !l.allocation.fitsWave(l.entryOf(d).wave, d.units+inFlight):
		return stock.WaveSoldOut
	case l.overtakesEntries(d):
		return 0
	case len(d.lines) == 0 && l.entriesGoFirst(d.variant):
		return stock.EntriesWaiting
	}
	for _, p := range d.lacks {
		if l.entriesGoFirst(p.Variant) {
			d.variant = p.Variant
			return stock.EntriesWaiting
		}
	}
	return 0
}

// overtakesEntries is true for a lost order, because that has had its units before.
func (l *Ledger) overtakesEntries(d *demand) bool { return l.recovers(d) && !l.usesWaitlist(d) }

// supply is the stock from which a line is served.
type supply struct{ takeable, held int64 }

func (s *supply) add(b *balance.Balance) {
	s.takeable += b.Takeable()
	s.held += b.Held()
}

func (s supply) check(units int64) stock.Code {
	switch {
	case s.takeable >= units:
		return 0
	case s.takeable > 0:
		return stock.InsufficientStock
	case s.held > 0:
		return stock.SoldOutPending
	}
	return stock.SoldOut
}

// atAnyOf reports whether the checks have passed the named variants, and reached any_of.
func (d *demand) atAnyOf() bool { return d.anyOf != nil && d.variant == 0 }

// supplyOf returns the stock of d.variant, or what the named lines leave for the line with any_of.
func (l *Ledger) supplyOf(d *demand) (s supply) {
	if !d.atAnyOf() {
		s.add(l.balanceOf(d.variant))
		s.takeable += l.gain(portion{d.variant, d.freed.of(d.variant)})
		return s
	}
	for _, from := range d.sources {
		if from.group != 0 {
			s.add(l.groupSums(from.group))
		} else if !l.listsGroupOf(d, from.variant) {
			s.add(l.balanceOf(from.variant))
		}
	}
	for _, p := range d.lacks {
		if l.lists(d, p.Variant) {
			s.takeable -= p.Units
		}
	}
	for _, p := range d.freed {
		if l.lists(d, p.Variant) {
			s.takeable += l.gain(p)
		}
	}
	return s
}

// gain returns how many held units would become available if they were released.
func (l *Ledger) gain(p portion) int64 { return max(0, p.Units-l.balanceOf(p.Variant).Shortfall()) }

func (l *Ledger) lists(d *demand, v variant) bool {
	return slices.Contains(d.sources, source{variant: v}) || l.listsGroupOf(d, v)
}

func (l *Ledger) listsGroupOf(d *demand, v variant) bool {
	return slices.Contains(d.sources, source{group: l.groupOf(v)})
}

// picker fills the line with any_of.
type picker struct {
	missing int64
	// lines counts the lines that the order would have.
	lines int
	// keptToo allows the variants that are kept for entries.
	keptToo bool
}

func (p *picker) done() bool { return p.missing <= 0 || p.lines > stock.MaxLines }

// onlyPick is the fast path of pick, for an order of the best available seat. It returns the first
// free variant if that fills a Place of one line, and otherwise 0.
func (l *Ledger) onlyPick(d *demand) variant {
	if d.line || l.allocation != nil || len(d.freed) > 0 || !isSimple(d.options.Lines) {
		return 0
	}
	for _, from := range d.sources {
		v := from.variant
		if from.group != 0 && l.groupSums(from.group).Takeable() > 0 {
			v = l.nextTakeable(from.group, 0, false)
		}
		if v == 0 {
			continue
		}
		switch units := l.balanceOf(v).Takeable(); {
		case units >= d.units:
			return v
		case units > 0:
			return 0
		}
	}
	return 0
}

// pick sets d.picks. The sources have enough units, so only entries can keep it from finding them.
func (l *Ledger) pick(d *demand) stock.Code {
	d.picks = make([]portion, 0, 1)
	d.mixesPrices = false
	p := picker{missing: d.anyOf.Qty, lines: len(d.lines) - 1, keptToo: l.overtakesEntries(d)}
	for _, freed := range d.freed {
		if l.lists(d, freed.Variant) {
			l.pickFrom(d, &p, freed.Variant)
		}
	}
	for _, from := range d.sources {
		switch {
		case p.done():
		case from.group == 0:
			l.pickFrom(d, &p, from.variant)
		default:
			l.pickFromGroup(d, &p, from.group)
		}
	}
	d.tooManyLines = p.lines > stock.MaxLines
	switch {
	case d.invalidPick():
		return stock.InvalidValue
	case p.missing > 0:
		return stock.EntriesWaiting
	case d.line: // A Place moves the units of its row instead.
		all := slices.Clone(d.named)
		for _, picked := range d.picks {
			all.add(picked.Variant, picked.Units)
		}
		d.takes = all.beyond(d.has)
	}
	return 0
}

func (l *Ledger) pickFromGroup(d *demand, p *picker, g group) {
	for v := variant(0); !p.done(); {
		v = l.nextTakeable(g, v, p.keptToo)
		if v == 0 {
			return
		}
		l.pickFrom(d, p, v)
	}
}

// pickFrom takes as many of the missing units as a variant has left.
func (l *Ledger) pickFrom(d *demand, p *picker, v variant) {
	if p.done() || slices.ContainsFunc(d.picks, func(picked portion) bool { return picked.Variant == v }) {
		return
	}
	left := l.balanceOf(v).Takeable() + l.gain(portion{v, d.freed.of(v)}) - d.lacks.of(v)
	kept := !p.keptToo && l.entriesGoFirst(v)
	if left <= 0 || kept {
		return
	}
	units := min(left, p.missing)
	d.picks = append(d.picks, portion{v, units})
	p.missing -= units
	if d.named.of(v) == 0 {
		p.lines++
		return
	}
	sameLine := func(line stock.Wanted) bool {
		return line.Variant == l.variantName(v) && line.Kind == d.anyOf.Kind && line.Ref == d.anyOf.Ref
	}
	switch i := slices.IndexFunc(d.lines, sameLine); {
	case i < 0:
		p.lines++
	case !d.lines[i].SamePrice(d.anyOf): // As one line, they would refund the average.
		d.mixesPrices = true
		d.variant = v
	}
}

const reasonMixedPrices = "would have one variant at two prices, because any_of picks the variant of another line; give it a different ref"

// TooManyLines returns the refusal of an order whose picks exceed stock.MaxLines.
func TooManyLines() stock.Outcome {
	return invalid("any_of", "would give the order more than "+strconv.Itoa(stock.MaxLines)+" lines; order fewer units at once")
}

// contentsOf returns the SKU's lines for a demand that has passed its checks.
func (l *Ledger) contentsOf(d *demand) stock.Contents {
	k := stock.Contents{Lines: slices.Grow([]stock.Line(nil), len(d.lines)), Dropped: d.dropped}
	for i := range k.Dropped {
		k.Dropped[i].SKU = l.spec.SKU
	}
	for _, line := range d.lines {
		if !line.Picks() {
			k.Lines = addLine(k.Lines, line.At(l.address()))
		}
	}
	if len(d.picks) > 0 {
		units := make([]int64, len(d.picks))
		for i, p := range d.picks {
			units[i] = p.Units
		}
		for i, line := range d.anyOf.Split(l.address(), units) {
			line.Variant = l.variantName(d.picks[i].Variant)
			k.Lines = addLine(k.Lines, line)
		}
	}
	k.Sort()
	return k
}

// addLine inserts a line into a sorted list, or adds it to the line with its identity.
func addLine(lines []stock.Line, line stock.Line) []stock.Line {
	i, found := slices.BinarySearchFunc(lines, line, func(a, b stock.Line) int { return a.Compare(&b) })
	if !found {
		return slices.Insert(lines, i, line)
	}
	lines[i].Merge(&line)
	return lines
}

// explainStock adds the details to a result of checkUnits.
func (l *Ledger) explainStock(code stock.Code, d *demand) stock.Outcome {
	var detail *stock.Detail
	switch {
	case code == stock.InsufficientStock:
		detail = &stock.Detail{Available: l.supplyOf(d).takeable}
	case code == stock.SoldOutPending:
		detail = &stock.Detail{Held: l.supplyOf(d).held, NextReleaseAt: l.nextRelease(d)}
	case l.hasVariants() && refusesVariant(code):
		detail = new(stock.Detail)
	default:
		return refuse(code)
	}
	if !l.hasVariants() {
		return stock.Outcome{Code: code, Detail: detail}
	}
	detail.Variant = l.variantName(d.variant)
	detail.OthersSell = l.balance.Takeable() > 0
	if i := slices.IndexFunc(d.lines, func(line stock.Wanted) bool { return line.Variant == detail.Variant }); i >= 0 {
		detail.Ref = strings.Clone(d.lines[i].Ref) // The ledger may remember the refusal.
	}
	return stock.Outcome{Code: code, Detail: detail}
}

// refusesVariant reports whether the cause of a refusal is one variant, and not the SKU's sum.
func refusesVariant(code stock.Code) bool { return code.ForStock() && code != stock.WaveSoldOut }
