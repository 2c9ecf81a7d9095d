package pricing

import (
	"cmp"
	"fmt"
	"maps"
	"math/bits"
	"slices"
)

// Quote is the price of a cart. Lines are sorted by their identity, and promotions by ID.
type Quote struct {
	Subtotal     int64        `json:"subtotal"`
	Discount     int64        `json:"discount"`
	Total        int64        `json:"total"`
	Lines        []QuotedLine `json:"lines"`
	Applied      []string     `json:"applied"`
	Skipped      []Skipped    `json:"skipped"`
	UnknownCodes []string     `json:"unknown_codes,omitempty"`
	Coupons      []Coupon     `json:"coupons,omitempty"`
	OrderLines   []OrderLine  `json:"order_lines"` // the goods, then gifts, then coupons
}

// QuotedLine has what the buyer pays for all units of a line.
type QuotedLine struct {
	Identity
	Qty       int64   `json:"qty"`
	Amount    int64   `json:"amount"`
	Discounts []Share `json:"discounts"` // in the order in which they were applied
}

// Share is the part of a promotion's saving that falls on one line. It is above 0.
type Share struct {
	Promotion string `json:"promotion"`
	Amount    int64  `json:"amount"`
}

// Skipped is a promotion that matched a line or a code, but was not applied.
type Skipped struct {
	Promotion string `json:"promotion"`
	Reason    Reason `json:"reason"`
	Missing   int64  `json:"missing,omitempty"` // for BelowMinimum, unless only the code matches
}

// Reason is why a promotion was skipped.
type Reason string

// The reasons. If several apply, a quote has the first.
const (
	Excluded     Reason = "excluded"
	NotStarted   Reason = "not_started"
	Ended        Reason = "ended"
	NotInRollout Reason = "not_in_rollout"
	Unavailable  Reason = "unavailable"
	BelowMinimum Reason = "below_minimum"
	Outranked    Reason = "outranked"
)

// Coupon names the promotion to exclude if an order is refused because of the line with SKU.
type Coupon struct {
	Promotion string `json:"promotion"`
	SKU       string `json:"sku"`
}

// OrderLine is a line of the order that buys the quoted cart.
type OrderLine struct {
	Identity
	Qty      int64 `json:"qty"`
	Amount   int64 `json:"amount"`
	Optional bool  `json:"optional,omitempty"`
}

// Quote applies the promotions, in one step for each scope and type. open has those of [Match.SKUs]
// that can be ordered. The error is an [*InvalidError] if the order would exceed [MaxLines].
func (m *Match) Quote(open map[string]bool) (Quote, error) {
	q := Quote{Applied: []string{}, Skipped: []Skipped{}, UnknownCodes: m.unknownCodes}
	for _, p := range m.products {
		q.Subtotal += p.amount
		q.Lines = append(q.Lines, QuotedLine{Qty: p.qty, Amount: p.amount})
	}
	results := make([]result, len(m.candidates))
	for i, c := range m.candidates {
		closed := slices.ContainsFunc(c.takes(), func(sku string) bool { return !open[sku] })
		if c.skip == "" && closed {
			c.skip = Unavailable
		}
		results[i].candidate = c
	}

	for _, scope := range scopes {
		for _, typ := range types {
			q.applyStep(results, scope, typ)
		}
	}

	q.spread(m.products)
	q.summarize(results)
	if len(q.OrderLines) > MaxLines {
		return Quote{}, invalidLines("would be %d with gifts and coupons, but an order has at most %d; split the cart",
			len(q.OrderLines), MaxLines)
	}
	return q, nil
}

// result is what became of a candidate.
type result struct {
	candidate
	reached int64 // the highest amount of any of its offers
	applied bool
}

// offer is a promotion's bid for some lines.
type offer struct {
	result         *result
	lines          []int // ascending positions in Quote.Lines
	off, minAmount int64 // see Promotion.saving
}

// applyStep applies the promotions of one scope and type, at most one of them to each line.
func (q *Quote) applyStep(results []result, scope Scope, typ Type) {
	var together []offer
	perLine := map[int][]offer{}
	for i := range results {
		r := &results[i]
		if r.skip != "" || r.Scope != scope || r.Type != typ {
			continue
		}
		if scope != Item {
			together = append(together, offer{result: r, lines: slices.Clone(r.lines)})
			continue
		}
		for _, line := range r.lines {
			perLine[line] = append(perLine[line], offer{result: r, lines: []int{line}})
		}
	}
	q.award(together)
	for _, offers := range perLine { // They share no line, so their order does not matter.
		q.award(offers)
	}
}

// award applies the best offer, and repeats with the lines that remain.
func (q *Quote) award(offers []offer) {
	var taken [MaxLines]bool
	for {
		var valid []offer
		for _, o := range offers {
			o.lines = slices.DeleteFunc(o.lines, func(line int) bool { return taken[line] })
			if !o.hasLines() {
				continue
			}
			amount := sum(q.amounts(o))
			o.result.reached = max(o.result.reached, amount)
			if amount >= o.result.minimum() {
				o.off, o.minAmount = o.result.saving(amount)
				valid = append(valid, o)
			}
		}
		if len(valid) == 0 {
			return
		}
		best := slices.MinFunc(valid, betterFirst)
		q.apply(best)
		for _, line := range best.lines {
			taken[line] = true
		}
		offers = valid
	}
}

func (o offer) hasLines() bool {
	if o.result.Scope == Bundle {
		return len(o.lines) == len(o.result.SKUs)
	}
	return len(o.lines) > 0
}

func betterFirst(a, b offer) int {
	return cmp.Or(cmp.Compare(b.off, a.off), cmp.Compare(b.minAmount, a.minAmount), cmp.Compare(a.result.ID, b.result.ID))
}

// amounts returns what each line of an offer costs now. For a bundle, only the units in complete
// sets count, and their part of the line is rounded down.
func (q *Quote) amounts(o offer) []int64 {
	amounts := q.lineAmounts(o.lines)
	sets := int64(maxQty)
	for _, line := range o.lines {
		sets = min(sets, q.Lines[line].Qty)
	}
	if o.result.Scope == Bundle {
		for i, line := range o.lines {
			amounts[i], _ = fraction(amounts[i], sets, q.Lines[line].Qty)
		}
	}
	return amounts
}

func (q *Quote) lineAmounts(positions []int) []int64 {
	amounts := make([]int64, len(positions))
	for i, line := range positions {
		amounts[i] = q.Lines[line].Amount
	}
	return amounts
}

func (q *Quote) apply(o offer) {
	o.result.applied = true
	q.Discount += o.off
	q.deduct(Share{o.result.ID, o.off}, o.lines, q.amounts(o))
}

// deduct splits a saving among some lines, in proportion to amounts.
func (q *Quote) deduct(saving Share, positions []int, amounts []int64) {
	for i, share := range split(saving.Amount, amounts) {
		if share > 0 {
			line := &q.Lines[positions[i]]
			line.Amount -= share
			line.Discounts = append(line.Discounts, Share{saving.Promotion, share})
		}
	}
}

// spread replaces the one line of each product with its requested lines, and splits its
// discounts among them.
func (q *Quote) spread(products []product) {
	sums := q.Lines
	q.Lines = make([]QuotedLine, 0, len(sums))
	for i, p := range products {
		var positions []int
		for _, line := range p.lines {
			positions = append(positions, len(q.Lines))
			q.Lines = append(q.Lines, QuotedLine{line.Identity, line.Qty, line.Qty * line.UnitPrice, []Share{}})
		}
		for _, saving := range sums[i].Discounts {
			q.deduct(saving, positions, q.lineAmounts(positions))
		}
	}
}

// summarize fills in the total, the lists of promotions and the lines of the order.
func (q *Quote) summarize(results []result) {
	q.Total = q.Subtotal - q.Discount
	gifts := map[string]int64{}
	coupons := map[string]int64{}
	for _, r := range results {
		if !r.applied {
			q.Skipped = append(q.Skipped, r.explain())
			continue
		}
		q.Applied = append(q.Applied, r.ID)
		if r.Gift != "" {
			gifts[r.Gift]++
		}
		if r.Coupon != "" {
			coupons[r.Coupon]++
			q.Coupons = append(q.Coupons, Coupon{r.ID, r.Coupon})
		}
	}
	for _, line := range q.Lines {
		q.OrderLines = append(q.OrderLines, OrderLine{Identity: line.Identity, Qty: line.Qty, Amount: line.Amount})
	}
	for _, sku := range slices.Sorted(maps.Keys(gifts)) {
		q.OrderLines = append(q.OrderLines, OrderLine{Identity: q.unusedIdentity(sku, "gift"), Qty: gifts[sku], Optional: true})
	}
	for _, sku := range slices.Sorted(maps.Keys(coupons)) {
		q.OrderLines = append(q.OrderLines, OrderLine{Identity: q.unusedIdentity(sku, "coupon"), Qty: coupons[sku]})
	}
}

// unusedIdentity labels a gift or a coupon if the order has another line of its SKU without a
// label, because an order cannot have two lines with amounts and one identity.
func (q *Quote) unusedIdentity(sku, label string) Identity {
	id := Identity{SKU: sku}
	used := func(line OrderLine) bool { return line.compare(id) == 0 }
	for n := 1; slices.ContainsFunc(q.OrderLines, used); n++ {
		id.Ref = fmt.Sprintf("%s-%d", label, n)
	}
	return id
}

func (r result) explain() Skipped {
	if r.skip != "" {
		return Skipped{Promotion: r.ID, Reason: r.skip}
	}
	if len(r.lines) == 0 {
		return Skipped{Promotion: r.ID, Reason: BelowMinimum}
	}
	if missing := r.minimum() - r.reached; missing > 0 {
		return Skipped{Promotion: r.ID, Reason: BelowMinimum, Missing: missing}
	}
	return Skipped{Promotion: r.ID, Reason: Outranked}
}

// split divides saving, which is at most the sum of amounts, in proportion to them. It uses the
// largest remainder method (Hamilton's method of apportionment): each share is rounded down, and
// the units that are left go to the largest remainders, or to the first of equal remainders.
func split(saving int64, amounts []int64) []int64 {
	shares := make([]int64, len(amounts))
	if saving == 0 {
		return shares
	}
	total := sum(amounts)
	remainders := make([]int64, len(amounts))
	order := make([]int, len(amounts))
	for i, amount := range amounts {
		shares[i], remainders[i] = fraction(saving, amount, total)
		order[i] = i
	}
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(remainders[b], remainders[a]) })
	for _, i := range order[:saving-sum(shares)] {
		shares[i]++
	}
	return shares
}

// fraction divides n * part by whole, for part <= whole. The product may exceed 64 bits.
func fraction(n, part, whole int64) (quotient, remainder int64) {
	high, low := bits.Mul64(uint64(n), uint64(part))
	q, r := bits.Div64(high, low, uint64(whole))
	return int64(q), int64(r)
}

func sum(amounts []int64) (total int64) {
	for _, amount := range amounts {
		total += amount
	}
	return total
}
