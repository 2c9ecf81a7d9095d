package client

import "context"

// QuoteRequest is a cart with its prices. All amounts are in the currency's minor unit.
type QuoteRequest struct {
	User string `json:"user"`
	// Lines need a UnitPrice. Their tickets are ignored, so the same lines can be ordered.
	Lines []NewLine `json:"lines"`
	// Codes and Exclude are as in NewOrder.
	Codes   []string `json:"codes,omitempty"`
	Exclude []string `json:"exclude,omitempty"`
	// OrderID prices a change of that order: its coupons and gifts count as available.
	OrderID string `json:"order_id,omitempty"`
	// Waitlist prices an order with Waitlist, which gets no coupons, budgets or gifts.
	Waitlist bool `json:"waitlist,omitempty"`
}

// Quote is what a cart costs under one Version of the promotions.
type Quote struct {
	Version  int64       `json:"version"`
	Subtotal int64       `json:"subtotal"`
	Discount int64       `json:"discount"`
	Total    int64       `json:"total"`
	Lines    []QuoteLine `json:"lines"`
	// Applied has the IDs of promotions.
	Applied      []string           `json:"applied"`
	Skipped      []SkippedPromotion `json:"skipped"`
	UnknownCodes []string           `json:"unknown_codes,omitempty"`
}

func (q *Quote) isEmpty() bool { return len(q.Lines) == 0 }

// QuoteLine has the Amount that the buyer pays for all units of one line, after its Discounts.
type QuoteLine struct {
	SKU       string     `json:"sku"`
	Variant   string     `json:"variant,omitempty"`
	AnyOf     []string   `json:"any_of,omitzero"`
	Ref       string     `json:"ref,omitempty"`
	Kind      string     `json:"kind"`
	Qty       int64      `json:"qty"`
	UnitPrice int64      `json:"unit_price"`
	Amount    int64      `json:"amount"`
	Discounts []Discount `json:"discounts"`
}

// Discount is one line's share of a promotion's saving.
type Discount struct {
	Promotion string `json:"promotion"`
	Amount    int64  `json:"amount"`
}

// SkippedPromotion matched a line or a code, and was not applied. Missing is for below_minimum.
type SkippedPromotion struct {
	Promotion string `json:"promotion"`
	Reason    string `json:"reason"`
	Missing   int64  `json:"missing,omitempty"`
}

// Quote returns the price of a cart, and reserves nothing. It is safe to repeat after any error.
// To buy at this price, place an order with the same lines and codes, and with Total as its
// ExpectedTotal.
func (c *Client) Quote(ctx context.Context, r QuoteRequest) (Quote, error) {
	if !validTexts(r.User, r.OrderID) || !validTexts(r.Exclude...) || !validLines(r.Lines) {
		return Quote{}, &NoResponseError{Err: ErrNotUTF8, permanent: true}
	}
	return do[Quote](ctx, c, c.public.call("POST", "/v1/quotes", r))
}
