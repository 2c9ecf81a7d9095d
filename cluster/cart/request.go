// This file turns a client's placement or change into a call.

package cart

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// Line is a line as the client sent it. A SKU may be in several lines.
type Line struct {
	SKU, Variant, Ref string
	// AnyOf lists variants or groups, of which the SKU picks.
	AnyOf    []string
	Qty      int64
	Optional bool
	// Amount is what the buyer pays for all units, if the shop prices the order itself.
	Amount stock.Amount
	// UnitPrice, Shop and Tags are the input of Pricing instead. Such a line is not Optional.
	UnitPrice stock.Amount
	Shop      string
	Tags      []string
	// Ticket is the unverified ticket for the SKU, or "".
	Ticket string
}

// Verifier returns the content of a ticket if it is signed for the SKU and the user, and otherwise
// nil. It is called only by the goroutine of its order, and may be nil if no line has a ticket.
type Verifier func(ticket, sku, user string) *stock.Ticket

// Placement is a new order. The caller has validated its names and texts.
type Placement struct {
	ledger.Meta
	User      string
	ClientRef string
	// HoldTTLMS replaces the shortest hold of the lines, unless it is 0.
	HoldTTLMS int64
	Lines     []Line
	Verify    Verifier
	// Pricing is nil unless the lines have unit prices.
	Pricing *Pricing
	// Recovery gives every SKU a stock.RecoveryTicket.
	Recovery bool
	// Score, Wave and Waitlist are as in ledger.PlaceOptions. They need lines of one SKU.
	Score    int32
	Wave     string
	Waitlist bool
}

// Change replaces the lines of an unpaid order. EntryNode.Change derives Meta.Key.
type Change struct {
	ledger.Meta
	Order stock.OrderID
	// Revision is the revision that the change replaces.
	Revision int64
	// Lines are all new lines. Variant, Qty and Amount instead change an order's only line.
	Lines   []Line
	Variant string
	Qty     int64
	Amount  stock.Amount
	// ExpiresAt extends the hold too, unless it is zero.
	ExpiresAt stock.Time
	Verify    Verifier
	// Pricing and Recovery are as in Placement. Pricing needs Lines.
	Pricing  *Pricing
	Recovery bool
}

// Coordinator returns the SKU that stores the order and scopes its key: the first required SKU in
// byte order. It returns "" if no line is required.
func (p *Placement) Coordinator() (sku string) {
	for _, line := range p.Lines {
		if !line.Optional && (sku == "" || line.SKU < sku) {
			sku = line.SKU
		}
	}
	return sku
}

// normalize sorts the lines and adds up equal ones, or returns the reason why they are invalid.
func normalize(requested []Line) (lines []stock.Wanted, problem string) {
	lines = make([]stock.Wanted, len(requested))
	for i, l := range requested {
		lines[i] = stock.Wanted{SKU: l.SKU, Variant: l.Variant, Ref: l.Ref, AnyOf: l.AnyOf, Qty: l.Qty, Amount: l.Amount, Optional: l.Optional}
	}
	return ledger.NormalizeLines(lines)
}

// Place holds all required lines or none. If lines refuse the order, Detail.Refused lists them, and
// the outcome is that of Detail.SKU.
func (e *EntryNode) Place(ctx context.Context, p *Placement) stock.Outcome {
	return e.alone().place(ctx, p)
}

func (r runner) place(ctx context.Context, p *Placement) stock.Outcome {
	lines, failure := p.validate()
	switch {
	case failure.Code != 0:
		return failure
	case p.Pricing != nil:
		return r.placePriced(ctx, p)
	case ofOneSKU(p.Lines): // It needs no transaction, however many lines it has.
		out := r.send(ctx, p.newPlace(p.Meta, lines))
		return r.settle(ctx, ledger.Party(p.Caller), p.explain(out))
	}
	return r.newPlacement(p, lines).run(ctx)
}

// validate returns the normalized lines or a failure. A priced order gets its lines later.
func (p *Placement) validate() (lines []stock.Wanted, failure stock.Outcome) {
	if excluded := (stock.FeatureHold | p.options()).Conflict(stock.FeatureSeveralSKUs.If(!ofOneSKU(p.Lines))); excluded != nil {
		return nil, excluded.Refusal()
	}
	if p.Pricing != nil {
		return nil, stock.Outcome{}
	}
	lines, problem := normalize(p.Lines)
	switch {
	case problem != "":
		return nil, invalidLines(problem)
	case p.Coordinator() == "":
		return nil, invalidLines("must have a line that is not optional")
	}
	return lines, stock.Outcome{}
}

func (p *Placement) options() stock.Features {
	return stock.FeatureScore.If(p.Score != 0) | stock.FeatureWave.If(p.Wave != "") | stock.FeatureWaitlist.If(p.Waitlist)
}

// newPlace returns the command for normalized goods of one SKU.
func (p *Placement) newPlace(m ledger.Meta, lines []stock.Wanted) *ledger.Place {
	order := new(ledger.Place)
	if p.options() != 0 || p.Pricing != nil {
		order.Options = &ledger.PlaceOptions{Score: p.Score, Wave: p.Wave, Waitlist: p.Waitlist}
	}
	if p.Pricing != nil {
		order.Options.Request = p.digest(lines)
	}
	order.SetLines(lines)
	p.setBuyer(order, m)
	return order
}

// setBuyer sets the fields in which orders of the same goods differ.
func (p *Placement) setBuyer(order *ledger.Place, m ledger.Meta) {
	order.Meta = m
	order.User = p.User
	order.ClientRef = p.ClientRef
	order.HoldTTLMS = p.HoldTTLMS
	order.Ticket = findTicket(p.Lines, p.Verify, p.User, order.SKU)
	if p.Recovery {
		order.Ticket = stock.RecoveryTicket()
	}
}

// digest returns what the key covers of the lines. For a priced order, it ignores its argument.
func (p *Placement) digest(lines []stock.Wanted) uint64 {
	if p.Pricing != nil {
		return p.Pricing.digest(p.Lines, p.Score, p.Wave)
	}
	return ledger.DigestLines(lines)
}

// explain gives the refusal of an order's only command the details that a cart would have.
func (p *Placement) explain(out stock.Outcome) stock.Outcome {
	if out.Code == stock.IdempotencyKeyReused && p.Pricing == nil {
		differs := slices.Clone(out.Detail.Differs)
		for i, field := range differs {
			if field == "qty" || field == fieldAmount || field == "variant" || field == "any_of" {
				differs[i] = fieldLines
			}
		}
		out.Detail = &stock.Detail{Differs: slices.Compact(differs)}
	}
	return listRefusal(out, p.Lines[0].SKU)
}

func (r runner) newPlacement(p *Placement, lines []stock.Wanted) *call {
	c := r.newCall(p.Meta, p.Lines, p.Verify)
	c.recovery = p.Recovery
	if c.meta.Key == "" { // All attempts need the same key.
		c.meta.Key = "cart-" + strconv.FormatUint(rand.Uint64(), 36)
	}
	c.goal = goal{coordinator: p.Coordinator(), owner: p.Caller, user: p.User, holdTTLMS: p.HoldTTLMS, lines: lines}
	begin := ledger.BeginPlace{SKU: c.goal.coordinator, User: p.User, ClientRef: p.ClientRef, Lines: p.digest(lines)}
	c.newBegin = func(m ledger.Meta, plan *ledger.Plan) ledger.Command {
		if len(plan.Parts) > 0 && c.goal.isOneCommand() {
			return p.newPlace(m, c.goal.lines)
		}
		next := begin
		next.Meta = m
		next.Plan = *plan
		return &next
	}
	return c
}

// Change gives an order all its new required lines, or leaves it unchanged. Its refusals are like
// those of Place.
func (e *EntryNode) Change(ctx context.Context, change *Change) stock.Outcome {
	return e.alone().changeOrder(ctx, change)
}

func (r runner) changeOrder(ctx context.Context, change *Change) stock.Outcome {
	switch {
	case change.Qty < 0:
		return invalid("qty", "must be at least 1")
	case change.Qty > 0 && len(change.Lines) > 0:
		return invalidLines("cannot be combined with qty")
	case change.Amount.Present() && len(change.Lines) > 0:
		return invalidLines("cannot be combined with amount; give each line its own amount")
	case change.Variant != "" && len(change.Lines) > 0:
		return invalidLines("cannot be combined with variant; give each line its variant")
	case change.Qty > 0, change.Amount.Present(), change.Variant != "":
		return r.newChange(change, nil).run(ctx)
	case change.Pricing != nil:
		return r.newChange(change, nil).runPriced(ctx, &pricer{Pricing: change.Pricing, goods: change.Lines, recovery: change.Recovery})
	}
	lines, problem := normalize(change.Lines)
	if problem != "" {
		return invalidLines(problem)
	}
	return r.newChange(change, lines).run(ctx)
}

func (r runner) newChange(change *Change, lines []stock.Wanted) *call {
	c := r.newCall(change.Meta, change.Lines, change.Verify)
	c.recovery = change.Recovery
	c.change = change
	c.meta.Key = change.key(lines)
	c.goal = goal{lines: lines, variant: change.Variant, qty: change.Qty, amount: change.Amount}
	begin := ledger.BeginChange{Order: change.Order, Revision: change.Revision, ExpiresAt: change.ExpiresAt}
	c.newBegin = func(m ledger.Meta, plan *ledger.Plan) ledger.Command {
		next := begin
		next.Meta = m
		next.Plan = *plan
		return &next
	}
	return c
}

// key is the same for all duplicates of a change, on every node (R36). It covers the tickets, so
// that a remembered refusal for a missing ticket does not apply to a request that has it (R4).
func (c *Change) key(lines []stock.Wanted) string {
	text := fmt.Appendf(nil, "%s %d %q %d %s %d", c.Order, c.Revision, c.Variant, c.Qty, c.Amount, c.ExpiresAt)
	for _, line := range lines {
		text = fmt.Appendf(text, " %q %q %q %q %d %s %t", line.SKU, line.Variant, line.Ref, line.AnyOf, line.Qty, line.Amount, line.Optional)
	}
	if c.Pricing != nil {
		text = fmt.Appendf(text, " %d", c.Pricing.digest(c.Lines, 0, ""))
	}
	var tickets []string
	for _, line := range c.Lines {
		if line.Ticket != "" {
			tickets = append(tickets, line.Ticket)
		}
	}
	slices.Sort(tickets)
	sum := sha256.Sum256(fmt.Appendf(text, " %q", tickets))
	return "change-" + hex.EncodeToString(sum[:16])
}

// findTicket returns the ticket that is signed for a SKU, or nil. Queue IDs of different SKUs can
// be equal, so a SKU must get no other ticket.
func findTicket(lines []Line, verify Verifier, user, sku string) *stock.Ticket {
	for _, line := range lines {
		if line.SKU != sku || line.Ticket == "" || verify == nil {
			continue
		}
		if ticket := verify(line.Ticket, sku, user); ticket != nil {
			return ticket
		}
	}
	return nil
}

// listRefusal adds Detail.SKU and Detail.Refused to the refusal of one line. If the outcome
// names no SKU, it is that of the given coordinator, which is "" for a change.
func listRefusal(out stock.Outcome, coordinator string) stock.Outcome {
	if !refusesLine(out.Code) || out.Code == stock.IdempotencyKeyReused || out.Code == stock.Fenced {
		return out
	}
	detail := cmp.Or(out.Detail, &stock.Detail{})
	sku := cmp.Or(detail.SKU, coordinator)
	if sku == "" || detail.Field == fieldLines {
		return out
	}
	out.Detail = refusalOf([]stock.Refusal{refusalBy(sku, out)}).Detail
	return out
}
