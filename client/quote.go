// This file prices a cart and orders it. Two calls with one key can get different quotes, so these
// rules keep them from placing two orders (docs/design/conformance.md, rule 12):
//
//   - The coordinator is one of the caller's SKUs, so it does not depend on the quote.
//   - A purchase has a fixed sequence of keys, and uses a key only if all earlier keys are fenced.
//   - The total comes from the order, because another quote may have placed it.

package client

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"net/http"
	"slices"
)

var keySuffixes = []string{"", "~2", "~3", "~4"}

// QuoteRequest is a cart with its prices. All amounts are in the currency's minor unit.
type QuoteRequest struct {
	User  string          `json:"user"`
	Lines []LineWithPrice `json:"lines"`
	// Codes are entered by the buyer.
	Codes []string `json:"codes,omitempty"`
	// Exclude has the IDs of promotions that must not apply.
	Exclude []string `json:"exclude,omitempty"`
}

// LineWithPrice is a line of a QuoteRequest. Qty defaults to 1.
type LineWithPrice struct {
	SKU       string `json:"sku"`
	Qty       int64  `json:"qty,omitempty"`
	UnitPrice int64  `json:"unit_price"`
	Shop      string `json:"shop,omitempty"`
	// Variant, AnyOf and Ref are as in NewLine.
	Variant string   `json:"variant,omitempty"`
	AnyOf   []string `json:"any_of,omitzero"`
	Ref     string   `json:"ref,omitempty"`
	// Ticket is as in NewLine. It is sent only with the order.
	Ticket string `json:"ticket,omitempty"`
}

// Quote is what a cart costs under one Version of the promotions.
type Quote struct {
	Version  int64       `json:"version"`
	Subtotal int64       `json:"subtotal"`
	Discount int64       `json:"discount"`
	Total    int64       `json:"total"`
	Lines    []QuoteLine `json:"lines"`
	// Applied has the IDs of promotions, and Coupons those of them that take a coupon.
	Applied      []string           `json:"applied"`
	Coupons      []QuoteCoupon      `json:"coupons,omitempty"`
	Skipped      []SkippedPromotion `json:"skipped"`
	UnknownCodes []string           `json:"unknown_codes,omitempty"`
	// OrderLines are the lines to order, with gifts and coupons.
	OrderLines []NewLine `json:"order_lines"`
}

func (q *Quote) isEmpty() bool { return len(q.OrderLines) == 0 }

// QuoteLine has the Amount that the buyer pays for all units of one line, after its Discounts.
type QuoteLine struct {
	SKU       string          `json:"sku"`
	Variant   string          `json:"variant,omitempty"`
	AnyOf     []string        `json:"any_of,omitzero"`
	Ref       string          `json:"ref,omitempty"`
	Qty       int64           `json:"qty"`
	Amount    int64           `json:"amount"`
	Discounts []QuoteDiscount `json:"discounts"`
}

// QuoteDiscount is one line's share of a promotion's saving.
type QuoteDiscount struct {
	Promotion string `json:"promotion"`
	Amount    int64  `json:"amount"`
}

// QuoteCoupon names the SKU of which a promotion takes one unit.
type QuoteCoupon struct {
	Promotion string `json:"promotion"`
	SKU       string `json:"sku"`
}

// SkippedPromotion matched a line or a code, and was not applied. Missing is for below_minimum.
type SkippedPromotion struct {
	Promotion string `json:"promotion"`
	Reason    string `json:"reason"`
	Missing   int64  `json:"missing,omitempty"`
}

// OrderWithQuote is the request of a quote, with the fields of NewOrder that only its order needs.
type OrderWithQuote struct {
	QuoteRequest
	ClientRef string `json:"client_ref,omitempty"`
	HoldTTLMS int64  `json:"hold_ttl_ms,omitempty"`
	Priority  bool   `json:"-"`
}

// Quoted is the result of OrderQuote. Its method Total returns what the buyer pays.
type Quoted struct {
	Placed
	// Quote is the last quote. It is nil if another call has placed the order, from another quote.
	Quote *Quote
	// Excluded has the promotions that this call has excluded, because their coupons were refused.
	Excluded []string
}

// Total returns the sum of the lines' amounts.
func (o *Order) Total() (total int64) {
	for _, line := range o.Lines {
		if line.Amount != nil {
			total += *line.Amount
		}
	}
	return total
}

// Quote returns the price of a cart, and reserves nothing. It is safe to repeat after any error.
func (c *Client) Quote(ctx context.Context, r QuoteRequest) (Quote, error) {
	r.Lines = slices.Clone(r.Lines)
	texts := slices.Concat([]string{r.User}, r.Codes, r.Exclude)
	for i, line := range r.Lines {
		r.Lines[i].Ticket = ""
		texts = append(texts, line.SKU, line.Shop, line.Variant, line.Ref)
		texts = append(texts, line.AnyOf...)
	}
	if !validTexts(texts...) {
		return Quote{}, &NoResponseError{Err: ErrNotUTF8, permanent: true}
	}
	return do[Quote](ctx, c, c.public.call("POST", "/v1/quotes", r))
}

// OrderQuote quotes a cart and orders it. If only coupons are refused, it does both again without
// their promotions, so let the buyer confirm the Total. Calls with the same key and SKUs share one
// order. The key has at most 253 characters.
//
// Its errors are those of PlaceOrderUntilKnown. After a crash, repeat the call through AsRetry, or
// call AbandonQuote. It does not use Config.Overflow, because that cluster has other coupons.
func (c *Client) OrderQuote(ctx context.Context, key string, o OrderWithQuote) (Quoted, error) {
	if key == "" && !c.inDoubt {
		key = rand.Text()
	}
	p, err := c.newPurchase(key, o)
	if err != nil {
		return Quoted{Placed: Placed{Key: key}}, err
	}
	ctx, cancel := c.withDeadline(ctx)
	defer cancel()
	var q Quoted
	for i := range keySuffixes {
		var fenced bool
		fenced, err = p.orderWithKey(ctx, i, &q)
		if !fenced {
			break
		}
	}
	q.Key = key
	return q, err
}

// AbandonQuote is Abandon for a key of OrderQuote. Of o, it needs only the SKUs.
func (c *Client) AbandonQuote(ctx context.Context, key string, o OrderWithQuote) (Placed, error) {
	p, err := c.newPurchase(key, o)
	if err != nil {
		return Placed{Key: key}, err
	}
	return markAbandoned(p.abandon(ctx))
}

// withDeadline lets several requests share Config.Timeout.
func (c *Client) withDeadline(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, c.timeout)
}

// purchase has the arguments of OrderQuote or AbandonQuote. It never changes.
type purchase struct {
	client           *Client
	key, coordinator string
	cart             OrderWithQuote
}

func (c *Client) newPurchase(key string, o OrderWithQuote) (*purchase, error) {
	switch {
	case !ValidKey(key):
		return nil, invalidKey()
	case !ValidKey(key + keySuffixes[1]):
		return nil, newProblem(http.StatusBadRequest, "idempotency_key_invalid",
			"Nothing was sent. The key of an order with a quote has at most 253 characters.")
	case len(o.Lines) == 0:
		return nil, newProblem(http.StatusBadRequest, "invalid_value", "Nothing was sent. The cart needs at least one line.")
	}
	o.Lines = slices.Clone(o.Lines)
	for i, line := range o.Lines {
		o.Lines[i].AnyOf = slices.Clone(line.AnyOf)
	}
	o.Codes = slices.Clone(o.Codes)
	o.Exclude = slices.Clone(o.Exclude)
	first := slices.MinFunc(o.Lines, func(a, b LineWithPrice) int { return cmp.Compare(a.SKU, b.SKU) })
	local := *c.alwaysRetrying()
	local.overflow = nil
	return &purchase{client: &local, key: key, coordinator: first.SKU, cart: o}, nil
}

// orderWithKey quotes, orders with key number i, and updates q. It reports whether that key is
// fenced, so that the next key can be used.
func (p *purchase) orderWithKey(ctx context.Context, i int, q *Quoted) (fenced bool, err error) {
	c := p.client
	key := p.key + keySuffixes[i]
	request := p.cart.QuoteRequest
	inDoubt := c.inDoubt || i > 0 // Another call with this key may have an order.
	request.Exclude = slices.Concat(request.Exclude, q.Excluded)
	quote, err := c.Quote(ctx, request)
	switch {
	case err != nil && inDoubt:
		return false, p.unknown(err)
	case IsUnknown(err):
		return false, &NoResponseError{Err: err} // The order was not sent.
	case err != nil:
		return false, err
	}
	q.Quote = &quote
	q.Placed, err = c.PlaceOrderUntilKnown(ctx, key, p.placement(&quote))
	switch {
	case err == nil:
		return false, nil
	case IsUnknown(err), inDoubt && !isBusinessRefusal(err):
		return false, p.unknown(err)
	}
	promotions, onlyCoupons := quote.refusedPromotions(err, inDoubt)
	fallBack := onlyCoupons && i < len(keySuffixes)-1
	if !fallBack && CodeOf(err) != "idempotency_key_reused" {
		return CodeOf(err) == "fenced", err
	}
	outcome, fenceErr := c.Fence(ctx, p.coordinator, key)
	switch {
	case fenceErr != nil:
		return false, p.unknown(fenceErr)
	case outcome.Order != nil:
		return false, p.adopt(outcome.Order, q)
	}
	q.Excluded = append(q.Excluded, promotions...)
	return true, err
}

func (p *purchase) placement(quote *Quote) NewOrder {
	lines := slices.Clone(quote.OrderLines)
	for i := range lines {
		for _, given := range p.cart.Lines {
			if given.SKU == lines[i].SKU {
				lines[i].Ticket = cmp.Or(lines[i].Ticket, given.Ticket)
			}
		}
	}
	return NewOrder{
		User: p.cart.User, Lines: lines, ChosenCoordinator: p.coordinator,
		ClientRef: p.cart.ClientRef, HoldTTLMS: p.cart.HoldTTLMS, Priority: p.cart.Priority,
	}
}

// refusedPromotions reports whether err refuses only coupons, and returns their promotions. A call
// in doubt can get the remembered refusal of another call, for a coupon that its own quote lacks.
func (q *Quote) refusedPromotions(err error, inDoubt bool) (promotions []string, onlyCoupons bool) {
	if !isBusinessRefusal(err) {
		return nil, false
	}
	problem, _ := errors.AsType[*Problem](err)
	for _, line := range problem.Refused {
		isCoupon := slices.ContainsFunc(q.Coupons, func(c QuoteCoupon) bool { return c.SKU == line.SKU })
		isGoods := slices.ContainsFunc(q.Lines, func(l QuoteLine) bool { return l.SKU == line.SKU })
		if !isCoupon && (isGoods || !inDoubt) {
			return nil, false
		}
	}
	for _, coupon := range q.Coupons {
		if slices.ContainsFunc(problem.Refused, func(line Problem) bool { return line.SKU == coupon.SKU }) {
			promotions = append(promotions, coupon.Promotion)
		}
	}
	return promotions, len(problem.Refused) > 0
}

// adopt makes the order of another call the result, if a quote for the cart can have placed it.
func (p *purchase) adopt(o *Order, q *Quoted) error {
	q.Quote = nil
	if o.User != p.cart.User || o.ClientRef != p.cart.ClientRef || !p.sameGoods(o.Lines) {
		return newProblem(http.StatusUnprocessableEntity, "idempotency_key_reused",
			"The key has placed an order for another cart. Use a new key for a new order.")
	}
	q.Order = *o
	q.Replayed = true
	return refuseEnded(o)
}

// sameGoods allows for free gifts and coupons, and for a gift that adds a unit to a line. Any
// variant can be the pick for AnyOf, because an order does not show the groups.
func (p *purchase) sameGoods(lines []Line) bool {
	type identity struct{ sku, variant, ref string }
	missing := make(map[identity]int64)
	for _, line := range p.cart.Lines {
		missing[identity{line.SKU, line.Variant, line.Ref}] += cmp.Or(line.Qty, 1)
	}
	for _, line := range lines {
		surplus := line.Qty
		for _, variant := range []string{line.Variant, ""} {
			wanted := identity{line.SKU, variant, line.Ref}
			units := min(surplus, missing[wanted])
			surplus -= units
			missing[wanted] -= units
			if missing[wanted] == 0 {
				delete(missing, wanted)
			}
		}
		if line.Amount == nil || (surplus == line.Qty && *line.Amount > 0) {
			return false
		}
	}
	return len(missing) == 0
}

func (p *purchase) resolve(ctx context.Context) (Placed, error) {
	q, err := p.client.AsRetry().OrderQuote(ctx, p.key, p.cart)
	return q.Placed, err
}

// abandon fences the keys in their order, up to the key that has the order.
func (p *purchase) abandon(ctx context.Context) (placed Placed, err error) {
	ctx, cancel := p.client.withDeadline(ctx)
	defer cancel()
	for _, suffix := range keySuffixes {
		placed, err = p.client.fenceAndCancel(ctx, p.key+suffix, NewOrder{SKU: p.coordinator})
		if CodeOf(err) != "fenced" {
			break
		}
	}
	placed.Key = p.key
	if IsUnknown(err) {
		err = p.unknown(err)
	}
	return placed, err
}

// unknown turns the failure of one request into the unknown outcome of the whole purchase.
func (p *purchase) unknown(err error) error {
	if ofOneKey, ok := errors.AsType[*OutcomeUnknownError](err); ok {
		err = ofOneKey.Err
	}
	return &OutcomeUnknownError{Key: p.key, Err: asUnknown(err), purchase: p}
}
