// This file has the rules of step 1: which SKUs are checked, and what their results add up to. It
// sends nothing and reads no clock.

package cart

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

const (
	fieldLines  = "lines"
	fieldAmount = "amount"

	needsOneLine = "needs an order with one line; send the complete new lines instead"
)

func invalid(field, reason string) stock.Outcome {
	return stock.Outcome{Code: stock.InvalidValue, Detail: &stock.Detail{Field: field, Reason: reason}}
}

func invalidLines(reason string) stock.Outcome { return invalid(fieldLines, reason) }

// goal is what a request wants the order to consist of.
type goal struct {
	coordinator, owner, user string
	// lines is the result of normalize. A change may instead have the variant, the qty or the
	// amount of the order's only line.
	lines   []stock.Wanted
	variant string
	qty     int64
	amount  stock.Amount
	// holdTTLMS is the hold that a placement requests, or 0.
	holdTTLMS int64
	// order is the order before a change, and nil for a placement.
	order *stock.Order
}

func (g *goal) baseOn(o *stock.Order) {
	g.order = o
	g.coordinator = o.SKU
	g.owner = o.Caller
	g.user = o.User
}

// changeable reports whether a plan could matter. Otherwise the coordinator decides without one.
func (g *goal) changeable(revision int64) bool {
	o := g.order
	unpaid := o.State == stock.StateHeld || o.State == stock.StateOpen
	return unpaid && o.User != "" && o.Revision() == revision
}

// isOneCommand reports whether the goal is a new order of one SKU's goods, which needs only a
// Place.
func (g *goal) isOneCommand() bool {
	isOther := func(line stock.Wanted) bool { return isDerived(line) || line.SKU != g.coordinator }
	return g.order == nil && !slices.ContainsFunc(g.lines, isOther)
}

// holds reports whether the order has all units of a line already.
func (g *goal) holds(line *stock.Wanted) bool {
	covers := func(had stock.Line) bool { return sameIdentity(line, &had) && had.Qty >= line.Qty }
	return g.order != nil && slices.ContainsFunc(g.order.Lines(), covers)
}

// item is one SKU during step 1. Its number comes from the order or from its Check.
type item struct {
	stock.WantedPart
	// A Check sets either spec or refusal. If only optional lines rise, a refusal drops them.
	spec    *stock.SKU
	refusal *stock.Refusal
	dropped []stock.DroppedLine
	// picked is the number of lines that the Check's pick would give, if there was one.
	picked int
	// failure is the code of a Check that did not return OK. notInCarts is one reason for it.
	failure    stock.Code
	notInCarts bool
}

// planner runs step 1. The caller sends the checks, records their outcomes and reads the verdict.
type planner struct {
	*goal
	// before has the lines of the order. items are sorted by SKU.
	before stock.Contents
	items  []*item
	bySKU  map[string]*item
	// invalid is set for bad input, and unavailable if a SKU has not decided its Check.
	invalid, unavailable stock.Outcome
}

func newPlanner(g *goal) *planner {
	p := &planner{goal: g, bySKU: make(map[string]*item, len(g.lines))}
	if g.order != nil {
		p.before.Lines = g.order.Lines()
	}
	switch {
	case len(g.lines) > 0:
		for _, line := range g.lines {
			p.add(line, p.lineBefore(&line))
		}
	case g.order.Priced():
		p.invalid = invalid(fieldLines, stock.ReasonMissingPrice)
	case len(p.before.Lines) == 1:
		had := p.before.Lines[0]
		p.add(stock.Wanted{SKU: had.SKU, Variant: cmp.Or(g.variant, had.Variant), Ref: had.Ref, Qty: cmp.Or(g.qty, had.Qty), Amount: g.amount}, had)
	case g.qty != 0:
		p.invalid = invalid("qty", needsOneLine)
	case g.variant != "":
		p.invalid = invalid("variant", needsOneLine)
	default:
		p.invalid = invalid(fieldAmount, needsOneLine)
	}
	for _, had := range p.before.Lines {
		if it := p.bySKU[had.SKU]; it != nil {
			it.Number = had.Number
		}
	}
	return p
}

// lineBefore returns the order's line with the same identity, or a zero line.
func (p *planner) lineBefore(line *stock.Wanted) stock.Line {
	for _, had := range p.before.Lines {
		if sameIdentity(line, &had) && !line.Picks() {
			return had
		}
	}
	return stock.Line{}
}

// add adds a line in place of had. It inherits no price, because that may depend on the other
// lines.
func (p *planner) add(line stock.Wanted, had stock.Line) {
	hasAmount := func(before stock.Line) bool { return before.Amount.Present() }
	switch {
	case p.order == nil, isDerived(line), line.UnitPrice.Present():
	case p.order.Priced():
		p.reject(missing(&line, "unit_price", stock.ReasonMissingPrice))
	case !line.Amount.Present() && slices.ContainsFunc(p.before.Lines, hasAmount):
		p.reject(missing(&line, fieldAmount, stock.ReasonMissingAmount))
	}
	line.Optional = line.Optional && line.Qty > had.Qty
	if line.Optional {
		line.Had = had.Qty
		line.HadAmount = had.Amount
	}
	if p.bySKU[line.SKU] == nil {
		p.bySKU[line.SKU] = &item{WantedPart: stock.WantedPart{Address: stock.Address{SKU: line.SKU}}}
		p.items = append(p.items, p.bySKU[line.SKU])
	}
	it := p.bySKU[line.SKU]
	it.Lines = append(it.Lines, line)
}

func sameIdentity(line *stock.Wanted, had *stock.Line) bool {
	return had.SKU == line.SKU && had.Variant == line.Variant && had.Kind == line.Kind && had.Ref == line.Ref
}

func missing(line *stock.Wanted, field, reason string) stock.Outcome {
	detail := stock.Detail{Field: field, Reason: reason, SKU: line.SKU, Variant: line.Variant, Ref: line.Ref}
	return stock.Outcome{Code: stock.InvalidValue, Detail: &detail}
}

// reject keeps the first mistake.
func (p *planner) reject(out stock.Outcome) {
	if p.invalid.Code == 0 {
		p.invalid = out
	}
}

// several reports whether one of the items is a participant.
func (p *planner) several(items []*item) bool {
	return slices.ContainsFunc(items, func(it *item) bool { return it.SKU != p.coordinator })
}

// checks returns a Check for each SKU that rises, without its ticket.
func (p *planner) checks() (checks []*ledger.Check) {
	if p.invalid.Code != 0 {
		return nil
	}
	for _, it := range p.items {
		if !it.Rises(&p.before) {
			continue
		}
		check := &ledger.Check{
			SKU: it.SKU, Caller: p.owner, Ask: ledger.Ask{User: p.user, Lines: it.Lines},
			Several: p.several(p.items),
		}
		if slices.ContainsFunc(it.Lines, isGoods) {
			check.HoldTTLMS = p.holdTTLMS
		}
		if p.order != nil {
			check.Order = p.order.ID
		}
		checks = append(checks, check)
	}
	return checks
}

// record adds the outcome of a Check.
func (p *planner) record(check *ledger.Check, out stock.Outcome) {
	it := p.bySKU[check.SKU]
	if out.Code != stock.OK {
		it.failure = out.Code
	}
	switch {
	case out.Code == stock.OK:
		it.spec = out.SKU
		it.Number = out.SKU.Number
		it.picked = len(out.Vote.Lines)
		it.drop(out.Vote.Dropped)
	case out.Code == stock.InvalidValue: // It is the shop's mistake, so no optional line hides it.
		it.notInCarts = out.Detail.Reason == excludedByMode.Reason || out.Detail.Reason == excludedByRanks.Reason
		p.reject(invalidPart(it.SKU, out))
	case refusesLine(out.Code):
		it.refusal = new(refusalBy(it.SKU, out))
		p.dropOptional(it)
	case p.unavailable.Code == 0:
		p.unavailable = failedQuery(out)
	}
}

// dropOptional drops all optional lines of a SKU that has refused, if the others need no units.
func (p *planner) dropOptional(it *item) {
	var optional []stock.DroppedLine
	for _, line := range it.Lines {
		if line.Optional {
			optional = append(optional, stock.DroppedLine{SKU: it.SKU, Variant: line.Variant, Ref: line.Ref, Code: it.refusal.Code})
		}
	}
	rest := *it
	rest.drop(optional)
	if len(rest.Lines) == 0 || !rest.Rises(&p.before) {
		*it = rest
	}
}

// drop leaves out optional lines. A line that the order has keeps its quantity and its amount. It
// copies the lines, because an actor may still read them in a Check.
func (it *item) drop(dropped []stock.DroppedLine) {
	var kept []stock.Wanted
	// A line with any_of follows a line without a variant, and can have its identity. Such a SKU
	// has no variants to pick, so the later line is dropped first.
	unmatched := slices.Clone(dropped)
	for _, line := range slices.Backward(it.Lines) {
		i := slices.IndexFunc(unmatched, func(d stock.DroppedLine) bool { return d.Variant == line.Variant && d.Ref == line.Ref })
		if i >= 0 && line.Optional {
			unmatched = slices.Delete(unmatched, i, i+1)
			line = stock.Wanted{SKU: line.SKU, Variant: line.Variant, Ref: line.Ref, Qty: line.Had, Amount: line.HadAmount}
		}
		if line.Qty > 0 {
			kept = append(kept, line)
		}
	}
	slices.Reverse(kept)
	it.Lines = kept
	it.dropped = dropped
}

func refusalBy(sku string, out stock.Outcome) stock.Refusal {
	d := cmp.Or(out.Detail, new(stock.Detail))
	return stock.Refusal{SKU: sku, Variant: d.Variant, Ref: d.Ref, Code: out.Code, Detail: out.Detail}
}

// These rows keep a SKU out of an order with other SKUs.
var (
	excludedByMode  = stock.FeatureOnOrder.Conflict(stock.FeatureSeveralSKUs)
	excludedByRanks = (stock.FeatureHold | stock.FeatureRaffle).Conflict(stock.FeatureSeveralSKUs)
)

// invalidPart names the SKU in the InvalidValue of its Check.
func invalidPart(sku string, out stock.Outcome) stock.Outcome {
	switch out.Detail.Reason {
	case excludedByMode.Reason:
		return invalidLines(fmt.Sprintf("%s, and %s is not", excludedByMode.Reason, quoted(sku)))
	case excludedByRanks.Reason:
		return invalidLines(fmt.Sprintf("cannot have %s, which has ranks or waves; order it without other SKUs", quoted(sku)))
	}
	return listRefusal(out, sku)
}

// refusesLine reports whether a code is the decision of a SKU, and not a failure to reach it.
func refusesLine(code stock.Code) bool { return code.Refused() || code == stock.RateLimited }

// failedQuery returns the outcome of a request whose query has failed. A query executes nothing.
func failedQuery(out stock.Outcome) stock.Outcome {
	if out.Code == stock.OutcomeUnknown || out.Code == stock.Busy {
		return stock.Outcome{Code: stock.DeadlineExceeded}
	}
	return out
}

// verdict is the result of step 1.
type verdict struct {
	plan ledger.Plan
	// needsVotes is set if the quantity of a participant rises.
	needsVotes bool
	// failure is set if the plan has no parts. It is the request's outcome unless the key, the
	// state or the revision decides (R35).
	failure stock.Outcome
}

func (p *planner) verdict() (v verdict) {
	if p.invalid.Code != 0 {
		v.require(p.invalid)
		return v
	}
	var refused, dropped []stock.Refusal
	for _, it := range p.items {
		switch {
		case it.refusal == nil:
		case len(it.dropped) > 0:
			dropped = append(dropped, *it.refusal)
		default:
			refused = append(refused, *it.refusal)
		}
	}
	items := slices.DeleteFunc(slices.Clone(p.items), func(it *item) bool { return len(it.Lines) == 0 })
	if len(items) == 0 {
		refused = dropped
	}
	v.require(p.checkWhole(items))
	if len(refused) > 0 {
		v.require(refusalOf(refused))
	}
	v.require(p.unavailable)
	if v.failure.Code != 0 {
		return v
	}
	v.plan = p.planOf(items)
	v.needsVotes = slices.ContainsFunc(items, func(it *item) bool {
		return it.SKU != p.coordinator && it.Rises(&p.before)
	})
	return v
}

// checkWhole returns a zero outcome if the SKUs can be in one order.
func (p *planner) checkWhole(items []*item) stock.Outcome {
	if p.order != nil && p.order.Mode != stock.ModeHold && p.several(items) {
		return invalidPart(p.coordinator, excludedByMode.Refusal()) // It may have had no Check.
	}
	lines := 0
	for _, it := range items {
		lines += cmp.Or(it.picked, len(it.Lines))
	}
	if lines > stock.MaxLines {
		return ledger.TooManyLines()
	}
	return stock.Outcome{}
}

// planOf returns the plan for the sorted items that have units.
func (p *planner) planOf(items []*item) (plan ledger.Plan) {
	for _, it := range items {
		part := stock.WantedPart{Address: it.Address}
		for _, line := range it.Lines {
			if it.SKU == p.coordinator && (line.Optional || isDerived(line)) {
				plan.Optional = true
			}
			line.Optional = false
			line.Had = 0
			line.HadAmount = stock.NoAmount
			part.Lines = append(part.Lines, line)
		}
		plan.Parts = append(plan.Parts, part)
		if p.addsGoods(it) {
			plan.HoldTTLMS = min(cmp.Or(plan.HoldTTLMS, math.MaxInt64), it.spec.HoldTTLMS)
			plan.MaxHoldMS = min(cmp.Or(plan.MaxHoldMS, math.MaxInt64), it.spec.MaxHold())
		}
	}
	plan.HoldTTLMS = cmp.Or(p.holdTTLMS, plan.HoldTTLMS)
	for _, it := range p.items {
		plan.Dropped = append(plan.Dropped, it.dropped...)
	}
	return plan
}

// addsGoods reports whether the order gets its first goods of a SKU. Only they bound its hold
// (R47).
func (p *planner) addsGoods(it *item) bool {
	return p.before.GoodsOf(it.Address) == 0 && slices.ContainsFunc(it.Lines, isGoods)
}

// require replaces the plan with a failure, unless that is zero or the verdict has one already.
func (v *verdict) require(failure stock.Outcome) {
	if failure.Code == 0 || v.failure.Code != 0 {
		return
	}
	*v = verdict{failure: failure}
	if refusesLine(failure.Code) {
		detail := *failure.Detail
		detail.Refused = nil
		v.plan.Refusal = new(refusalBy(detail.SKU, stock.Outcome{Code: failure.Code, Detail: &detail}))
	}
}

// confirmedBy reports whether the outcome of the Begin leaves the failure as the request's outcome.
func (v *verdict) confirmedBy(begun *stock.Outcome) bool {
	r := v.plan.Refusal
	switch {
	case v.failure.Code == 0:
		return false
	case r == nil:
		return begun.Code == stock.Outdated || begun.Code == stock.DeadlineExceeded
	case begun.Detail == nil: // The coordinator does not exist, so it has no keys.
		return begun.Code == stock.SKUNotFound && r.Code != stock.PriceChanged
	}
	return begun.Code == r.Code && begun.Detail.SKU == r.SKU
}

// refusalOf returns the outcome for one or more refusals, sorted by SKU. It is that of the first
// final refusal, so that a client does not repeat a request that can never succeed.
func refusalOf(refused []stock.Refusal) stock.Outcome {
	first := refused[max(0, slices.IndexFunc(refused, func(r stock.Refusal) bool { return !r.Code.Temporary() }))]
	var detail stock.Detail
	if first.Detail != nil {
		detail = *first.Detail
	}
	detail.SKU = first.SKU
	detail.Refused = refused
	return stock.Outcome{Code: first.Code, Detail: &detail}
}

// quoted returns a SKU's name for the text of a refusal.
func quoted(sku string) string { return fmt.Sprintf("%.40q", stock.PublicName(sku)) }
