package pricing

import (
	"slices"

	"holdfast/stock"
)

// Quote is the price of a cart. Lines of a kind are sorted by their identity, and promotions by ID.
type Quote struct {
	Subtotal     int64        `json:"subtotal"`
	Discount     int64        `json:"discount"`
	Total        int64        `json:"total"`
	Lines        []QuotedLine `json:"lines"` // the goods, then the gifts
	Applied      []string     `json:"applied"`
	Skipped      []Skipped    `json:"skipped"`
	UnknownCodes []string     `json:"unknown_codes,omitempty"`
	Coupons      []QuotedLine `json:"-"` // the coupons and budgets that an order must take
}

// QuotedLine has what the buyer pays for all units of a line. A gift or a coupon costs 0, and its
// Ref is the promotion's ID. A single-use code is the Variant of its coupon.
type QuotedLine struct {
	Identity
	Kind      stock.LineKind   `json:"kind"`
	Qty       int64            `json:"qty"`
	UnitPrice int64            `json:"unit_price"`
	Amount    int64            `json:"amount"`
	Discounts []stock.Discount `json:"discounts"` // each above 0, in the order of the steps
}

// Skipped is a promotion that matched a line or a code, but was not applied.
type Skipped struct {
	Promotion string `json:"promotion"`
	Reason    Reason `json:"reason"`
	Missing   int64  `json:"missing,omitempty"` // for BelowMinimum, if its lines cost too little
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

// status is open while a candidate can apply, and otherwise the reason why it cannot.
type status uint8

const (
	open status = iota
	excluded
	notStarted
	ended
	notInRollout
	unavailable
	hidden // A quote omits it, because it matches nothing, or needs a single-use code.
)

var reasons = [...]Reason{
	excluded: Excluded, notStarted: NotStarted, ended: Ended, notInRollout: NotInRollout, unavailable: Unavailable,
}

// Quote applies the promotions. supply has what the order can take of [Match.Needs], and a SKU that
// it lacks has no units. The promotions whose IDs are in refused are skipped as unavailable. The
// error is an [*InvalidError] if the goods and coupons exceed [MaxLines].
func (m *Match) Quote(supply map[string]stock.Supply, refused map[string]bool) (Quote, error) {
	return m.calculate(supply, refused, true)
}

// Price is [Match.Quote] without Applied, Skipped and UnknownCodes. An order does not need them,
// and they are most of the allocated memory if many promotions match.
func (m *Match) Price(supply map[string]stock.Supply, refused map[string]bool) (Quote, error) {
	return m.calculate(supply, refused, false)
}

func (m *Match) calculate(supply map[string]stock.Supply, refused map[string]bool, explain bool) (Quote, error) {
	c := newCalculation(m, supply)
	defer c.release()
	c.enter(refused)

	exclusive, saved := c.bestExclusive()
	c.run(c.stacking[:]...)
	if exclusive != nil && (saved > c.saved || len(c.applied) == 0) {
		c.run([]*contender{exclusive})
	}
	if c.orderLines() > MaxLines {
		return Quote{}, invalidLines("would be %d with coupons, but an order has at most %d; split the cart",
			c.orderLines(), MaxLines)
	}

	q := Quote{Discount: c.saved}
	c.listGoods(&q)
	c.listDerived(&q)
	if explain {
		c.listPromotions(&q)
		c.listUnknownCodes(&q)
	}
	return q, nil
}

func (c *calculation) listGoods(q *Quote) {
	q.Lines = make([]QuotedLine, len(c.lines))
	for i := range c.lines {
		line := &c.lines[i]
		discounts := append([]stock.Discount{}, c.discounts[i]...)
		q.Lines[i] = QuotedLine{line.Identity, stock.KindGoods, line.Qty, line.UnitPrice, c.amounts[i], discounts}
		q.Subtotal += line.Qty * line.UnitPrice
	}
	q.Total = q.Subtotal - q.Discount
}

func (c *calculation) listDerived(q *Quote) {
	if !c.takes {
		return
	}
	for _, p := range c.applied {
		if p.Gift != "" {
			q.Lines = append(q.Lines, p.derived(stock.KindGift, p.Gift, "", 1))
		}
		if p.Coupon != "" {
			q.Coupons = append(q.Coupons, p.derived(stock.KindCoupon, p.Coupon, p.usedCode, 1))
		}
		if p.Budget != "" {
			q.Coupons = append(q.Coupons, p.derived(stock.KindCoupon, p.Budget, "", p.saved))
		}
	}
	byIdentity := func(a, b QuotedLine) int { return a.compare(b.Identity) }
	slices.SortFunc(q.Lines[len(c.lines):], byIdentity)
	slices.SortFunc(q.Coupons, byIdentity)
}

func (p *Promotion) derived(kind stock.LineKind, sku, code string, qty int64) QuotedLine {
	id := Identity{SKU: sku, Variant: code, Ref: p.ID}
	return QuotedLine{Identity: id, Kind: kind, Qty: qty, Discounts: []stock.Discount{}}
}

func (c *calculation) listPromotions(q *Quote) {
	q.Applied = make([]string, 0, len(c.applied))
	q.Skipped = make([]Skipped, 0, len(c.contenders)-len(c.applied))
	for i := range c.contenders {
		p := &c.contenders[i]
		if p.applied {
			q.Applied = append(q.Applied, p.ID)
		} else if p.status != hidden {
			reason, missing := p.explain()
			q.Skipped = append(q.Skipped, Skipped{p.ID, reason, missing})
		}
	}
}

func (p *contender) explain() (reason Reason, missing int64) {
	switch {
	case p.status != open:
		return reasons[p.status], 0
	case p.qualified:
		return Outranked, 0
	case p.lines.empty():
		return BelowMinimum, 0
	}
	return BelowMinimum, max(p.leastAmount-p.reached, 0)
}

func (c *calculation) listUnknownCodes(q *Quote) {
	for _, code := range c.unmatched {
		hasCode := func(p contender) bool { return slices.Contains(c.supply[p.Coupon].Known, code.normal) }
		if code.normal == "" || !slices.ContainsFunc(c.contenders, hasCode) {
			q.UnknownCodes = append(q.UnknownCodes, code.typed)
		}
	}
}
