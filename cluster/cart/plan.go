// This file has the rules of step 1: which SKUs are checked, and what their results add up to. It
// sends nothing and reads no clock.

package cart

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

const (
	fieldLines  = "lines"
	fieldAmount = "amount"
)

func invalid(field, reason string) stock.Outcome {
	return stock.Outcome{Code: stock.InvalidValue, Detail: &stock.Detail{Field: field, Reason: reason}}
}

func invalidLines(reason string) stock.Outcome { return invalid(fieldLines, reason) }

// addUp returns one line for each SKU, sorted, or else the reason why the lines are invalid. Lines
// that were checked separately could each fit, and together exceed the stock.
func addUp(requested []Line) (lines []ledger.Line, problem string) {
	if len(requested) == 0 || len(requested) > stock.MaxLines {
		return nil, "must have 1 to " + strconv.Itoa(stock.MaxLines) + " lines"
	}
	lines = make([]ledger.Line, 0, len(requested))
	for _, line := range requested {
		i, found := slices.BinarySearchFunc(lines, line.SKU, func(l ledger.Line, sku string) int { return cmp.Compare(l.SKU, sku) })
		if !found {
			lines = slices.Insert(lines, i, ledger.Line{SKU: line.SKU, Optional: true})
		}
		switch {
		case line.Qty < 1:
			return nil, "must have a qty of at least 1"
		case line.Qty > math.MaxInt64-lines[i].Qty:
			return nil, "have quantities whose sum overflows"
		case found && line.Amount.Present() != lines[i].Amount.Present():
			return nil, fmt.Sprintf("have %s with and without an amount; give all its lines an amount, or none", quoted(line.SKU))
		case line.Amount.Value() > stock.MaxAmount-lines[i].Amount.Value():
			return nil, fmt.Sprintf("have amounts for %s that add up to more than %d", quoted(line.SKU), int64(stock.MaxAmount))
		}
		lines[i].Qty += line.Qty
		lines[i].Amount = lines[i].Amount.Add(line.Amount)
		lines[i].Optional = lines[i].Optional && line.Optional
	}
	return lines, ""
}

// goal is what a request wants the order to consist of.
type goal struct {
	coordinator, owner, user string
	// lines is the result of addUp. A change may instead have the qty, the amount or both of the
	// order's only line.
	lines  []ledger.Line
	qty    int64
	amount stock.Amount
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
	return unpaid && !o.IsParticipant() && o.User != "" && o.Link().Revision == revision
}

// item is a line during step 1.
type item struct {
	// Line.Qty falls to held if the line is dropped.
	ledger.Line
	// held is the quantity that the order has.
	held int64
	// heldAmount is the amount of the held units.
	heldAmount stock.Amount
	// number comes from the order or from a Check.
	number uint32
	// A Check sets either spec or refusal.
	spec    *stock.SKU
	refusal *stock.Refusal
	dropped bool
}

func (it *item) rises() bool { return it.Qty > it.held }

// planner runs step 1. The caller sends the checks, records their outcomes and reads the verdict.
type planner struct {
	*goal
	// before has the parts of the order. lines are sorted by SKU.
	before []stock.Part
	lines  []*item
	bySKU  map[string]*item
	// invalid is set for bad input, and unavailable if a SKU has not decided its Check.
	invalid, unavailable stock.Outcome
}

func newPlanner(g *goal) *planner {
	p := &planner{goal: g, bySKU: make(map[string]*item, len(g.lines))}
	lines := g.lines
	if g.order != nil {
		p.before = g.order.Parts()
	}
	for _, part := range p.before {
		if len(g.lines) == 0 {
			lines = append(lines, ledger.Line{SKU: part.SKU, Qty: cmp.Or(g.qty, part.Qty), Amount: g.amount})
		}
	}
	if len(g.lines) == 0 && len(lines) > 1 {
		field := "qty"
		if g.qty == 0 {
			field = fieldAmount
		}
		p.invalid = invalid(field, "needs an order with one line; send the complete new lines instead")
	}
	for _, line := range lines {
		part := p.partBefore(line.SKU)
		it := &item{Line: line, held: part.Qty, heldAmount: part.Amount, number: part.Number}
		p.lines = append(p.lines, it)
		p.bySKU[line.SKU] = it
	}
	if p.invalid.Code == 0 {
		p.invalid = p.keepAmounts()
	}
	return p
}

// keepAmounts gives each line without a new amount its amount in the order. It returns a zero
// outcome unless the quantity of such a line changes, because only the shop has the new price.
func (p *planner) keepAmounts() stock.Outcome {
	for _, line := range p.lines {
		if line.Amount.Present() || !line.heldAmount.Present() {
			continue
		}
		if line.Qty != line.held {
			out := invalid(fieldAmount, stock.ReasonMissingAmount)
			out.Detail.SKU = line.SKU
			return out
		}
		line.Amount = line.heldAmount
	}
	return stock.Outcome{}
}

func (p *planner) partBefore(sku string) stock.Part {
	if i := slices.IndexFunc(p.before, func(part stock.Part) bool { return part.SKU == sku }); i >= 0 {
		return p.before[i]
	}
	return stock.Part{}
}

// checks returns a Check for each line that rises, without its ticket.
func (p *planner) checks() (checks []*ledger.Check) {
	if p.invalid.Code != 0 {
		return nil
	}
	for _, it := range p.lines {
		if !it.rises() {
			continue
		}
		check := &ledger.Check{SKU: it.SKU, Caller: p.owner, Ask: ledger.Ask{User: p.user, Qty: it.Qty}, HoldTTLMS: p.holdTTLMS}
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
	switch {
	case out.Code == stock.OK:
		it.spec = out.SKU
		it.number = out.SKU.Number
	case out.Code == stock.InvalidValue: // It is the shop's mistake, so no optional line hides it.
		if p.invalid.Code == 0 {
			p.invalid = invalidPart(it.SKU, out)
		}
	case refusesLine(out.Code):
		it.refusal = &stock.Refusal{SKU: it.SKU, Code: out.Code, Detail: out.Detail}
		if it.Optional {
			it.drop()
		}
	case p.unavailable.Code == 0:
		p.unavailable = failedQuery(out)
	}
}

// invalidPart names the SKU in the InvalidValue of its Check.
func invalidPart(sku string, out stock.Outcome) stock.Outcome {
	if out.Detail.Field == fieldLines {
		return invalidLines(fmt.Sprintf("cannot have %s, which has ranks or waves; order it with sku and qty", quoted(sku)))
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

// drop leaves out an optional line. A line that the order has keeps its quantity and its amount.
func (it *item) drop() {
	it.Qty = it.held
	it.dropped = true
	it.Amount = it.heldAmount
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
	for _, it := range p.lines {
		switch {
		case it.dropped:
			dropped = append(dropped, *it.refusal)
		case it.refusal != nil:
			refused = append(refused, *it.refusal)
		}
	}
	items := slices.DeleteFunc(slices.Clone(p.lines), func(it *item) bool { return it.Qty == 0 })
	if len(items) == 0 {
		refused = dropped
	}
	v.require(p.checkSpecs(items))
	if len(refused) > 0 {
		v.require(refusalOf(refused))
	}
	v.require(p.unavailable)
	if v.failure.Code != 0 {
		return v
	}
	v.plan = p.planOf(items)
	v.needsVotes = slices.ContainsFunc(items, func(it *item) bool {
		return it.SKU != p.coordinator && it.Qty > p.partBefore(it.SKU).Qty
	})
	return v
}

// checkSpecs returns a zero outcome if the SKUs can be in one order.
func (p *planner) checkSpecs(items []*item) stock.Outcome {
	several := p.order == nil || slices.ContainsFunc(items, func(it *item) bool { return it.SKU != p.coordinator })
	var refusal stock.Outcome
	check := func(sku string, features stock.Features) {
		if e := features.Conflict(stock.FeatureSeveralSKUs.If(several)); e != nil {
			refusal = invalidLines(fmt.Sprintf("%s, and %s is not", e.Reason, quoted(sku)))
		}
	}
	if p.order != nil { // The coordinator checks its other settings itself.
		check(p.coordinator, (&stock.Spec{Mode: p.order.Mode}).Features())
	}
	for _, it := range items {
		if it.spec != nil {
			check(it.SKU, it.spec.Features())
		}
	}
	return refusal
}

// planOf returns the plan for the sorted items that have units.
func (p *planner) planOf(items []*item) (plan ledger.Plan) {
	plan.Parts = make([]stock.Part, len(items))
	for i, it := range items {
		part := &plan.Parts[i]
		part.Address = stock.Address{SKU: it.SKU, Number: it.number}
		part.Qty = it.Qty
		part.Amount = it.Amount
		if it.held == 0 {
			plan.HoldTTLMS = min(cmp.Or(plan.HoldTTLMS, math.MaxInt64), it.spec.HoldTTLMS)
			plan.MaxHoldMS = min(cmp.Or(plan.MaxHoldMS, math.MaxInt64), it.spec.MaxHold())
		}
		if it.SKU == p.coordinator {
			plan.Optional = it.Optional && it.rises()
		}
	}
	plan.HoldTTLMS = cmp.Or(p.holdTTLMS, plan.HoldTTLMS)
	for _, line := range p.lines {
		if line.dropped {
			plan.Dropped = append(plan.Dropped, stock.DroppedLine{SKU: line.SKU, Code: line.refusal.Code})
		}
	}
	return plan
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
		v.plan.Refusal = &stock.Refusal{SKU: detail.SKU, Code: failure.Code, Detail: &detail}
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
		return begun.Code == stock.SKUNotFound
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
