// This file holds every place where the client lists the fields of an order. To add a field, follow
// docs/design/recipes.md.

package client

import (
	"encoding/json"
	"slices"
	"time"
	"unicode/utf8"
)

// NewOrder is an order to place. It has either Lines, or the fields of its only line: SKU, Variant,
// AnyOf, Ref, Qty, Amount, UnitPrice, Shop, Tags and Ticket. Qty defaults to 1.
type NewOrder struct {
	SKU  string `json:"sku"`
	User string `json:"user"`
	Qty  int64  `json:"qty,omitempty"`
	// Variant, AnyOf and Ref are as in NewLine.
	Variant string   `json:"variant,omitempty"`
	AnyOf   []string `json:"any_of,omitzero"`
	Ref     string   `json:"ref,omitempty"`
	// Amount is what the buyer pays for all units, in the currency's minor unit. It is for a shop
	// that prices by itself, and 0 differs from nil.
	Amount *int64 `json:"amount,omitempty"`
	// UnitPrice, Shop and Tags are as in NewLine.
	UnitPrice *int64   `json:"unit_price,omitempty"`
	Shop      string   `json:"shop,omitempty"`
	Tags      []string `json:"tags,omitempty"`
	// Lines makes the order a cart, which is held whole or not at all.
	Lines     []NewLine `json:"lines,omitzero"`
	ClientRef string    `json:"client_ref,omitempty"`
	// Codes are what the buyer has typed. Like Exclude and ExpectedTotal, they need unit prices.
	Codes []string `json:"codes,omitempty"`
	// Exclude has the IDs of promotions that must not apply.
	Exclude []string `json:"exclude,omitempty"`
	// ExpectedTotal is the total that the buyer has seen. If the price differs, the order takes
	// nothing, and fails with price_changed and Problem.Quote. Another total needs a new key.
	ExpectedTotal *int64 `json:"expected_total,omitempty"`
	// HoldTTLMS replaces the SKU's hold_ttl_ms for this order, unless it is 0.
	HoldTTLMS int64 `json:"hold_ttl_ms,omitempty"`
	// Ticket is the user's queue ticket, for a SKU with a queue.
	Ticket string `json:"ticket,omitempty"`
	// Score ranks an entry of a SKU whose allocation is score. The highest score wins.
	Score int32 `json:"score,omitempty"`
	// Wave is required if the SKU has waves.
	Wave string `json:"wave,omitempty"`
	// Waitlist turns a refusal for stock into an entry: an order in the state entered.
	Waitlist bool `json:"waitlist,omitempty"`
	// Priority exempts the order from limited_rps. Such an order is never grouped.
	Priority bool `json:"-"`
}

// NewLine is a requested line of a cart. Qty defaults to 1.
type NewLine struct {
	SKU string `json:"sku"`
	Qty int64  `json:"qty,omitempty"`
	// A SKU with variants needs either Variant or AnyOf.
	Variant string `json:"variant,omitempty"`
	// AnyOf lists variants or groups, from which the server fills Qty in turn. The order then has
	// one line for each variant that it got.
	AnyOf []string `json:"any_of,omitzero"`
	// Ref is the shop's label, which distinguishes lines of the same SKU and variant.
	Ref string `json:"ref,omitempty"`
	// Amount is as in NewOrder. A line that has one must differ from all others in SKU, Variant or
	// Ref.
	Amount *int64 `json:"amount,omitempty"`
	// UnitPrice replaces Amount, on all lines or on none. The server then applies the promotions,
	// which can select lines by Shop and Tags, and adds their coupons and gifts.
	UnitPrice *int64   `json:"unit_price,omitempty"`
	Shop      string   `json:"shop,omitempty"`
	Tags      []string `json:"tags,omitempty"`
	// Ticket is the user's queue ticket for the SKU.
	Ticket string `json:"ticket,omitempty"`
	// Optional lets the order succeed without this line; see Order.Dropped. It excludes UnitPrice.
	Optional bool `json:"optional,omitempty"`
}

// Coordinator returns the SKU that scopes the order's idempotency key, which Outcome and Fence
// need. For a cart, it is the first required SKU in byte order.
func (o *NewOrder) Coordinator() string {
	sku := o.SKU
	for _, line := range o.Lines {
		if !line.Optional && (sku == "" || line.SKU < sku) {
			sku = line.SKU
		}
	}
	return sku
}

func (o *NewOrder) isPriced() bool {
	return o.UnitPrice != nil || slices.ContainsFunc(o.Lines, func(l NewLine) bool { return l.UnitPrice != nil })
}

// detach replaces all memory that o shares with the caller, who could change it, by copies.
func (o *NewOrder) detach() {
	o.Amount = cloneAmount(o.Amount)
	o.UnitPrice = cloneAmount(o.UnitPrice)
	o.ExpectedTotal = cloneAmount(o.ExpectedTotal)
	o.AnyOf = slices.Clone(o.AnyOf)
	o.Tags = slices.Clone(o.Tags)
	o.Codes = slices.Clone(o.Codes)
	o.Exclude = slices.Clone(o.Exclude)
	o.Lines = slices.Clone(o.Lines)
	for i := range o.Lines {
		line := &o.Lines[i]
		line.Amount = cloneAmount(line.Amount)
		line.UnitPrice = cloneAmount(line.UnitPrice)
		line.AnyOf = slices.Clone(line.AnyOf)
		line.Tags = slices.Clone(line.Tags)
	}
}

func cloneAmount(amount *int64) *int64 {
	if amount == nil {
		return nil
	}
	return new(*amount)
}

func (o *NewOrder) appendFields(b []byte) []byte {
	if o.Lines == nil || o.SKU != "" {
		b = requiredField(b, "sku", o.SKU)
	}
	b = requiredField(b, "user", o.User)
	b = intField(b, "qty", o.Qty)
	b = textField(b, "variant", o.Variant)
	b = anyOfField(b, o.AnyOf)
	b = textField(b, "ref", o.Ref)
	b = amountField(b, "amount", o.Amount)
	b = amountField(b, "unit_price", o.UnitPrice)
	b = textField(b, "shop", o.Shop)
	b = listField(b, "tags", o.Tags)
	b = linesField(b, o.Lines)
	b = textField(b, "client_ref", o.ClientRef)
	b = listField(b, "codes", o.Codes)
	b = listField(b, "exclude", o.Exclude)
	b = amountField(b, "expected_total", o.ExpectedTotal)
	b = intField(b, "hold_ttl_ms", o.HoldTTLMS)
	b = textField(b, "ticket", o.Ticket)
	b = intField(b, "score", int64(o.Score))
	b = textField(b, "wave", o.Wave)
	return flagField(b, "waitlist", o.Waitlist)
}

func (l *NewLine) appendFields(b []byte) []byte {
	b = requiredField(b, "sku", l.SKU)
	b = intField(b, "qty", l.Qty)
	b = textField(b, "variant", l.Variant)
	b = anyOfField(b, l.AnyOf)
	b = textField(b, "ref", l.Ref)
	b = amountField(b, "amount", l.Amount)
	b = amountField(b, "unit_price", l.UnitPrice)
	b = textField(b, "shop", l.Shop)
	b = listField(b, "tags", l.Tags)
	b = textField(b, "ticket", l.Ticket)
	return flagField(b, "optional", l.Optional)
}

// BatchItem is one order of a batch. A batch ignores Priority.
type BatchItem struct {
	Key string `json:"key"`
	NewOrder
}

// validUTF8 reports whether the order arrives unchanged; see checkUTF8. Codes may change, because
// what a buyer types must not fail the call.
func (o *NewOrder) validUTF8() bool {
	return validTexts(o.SKU, o.User, o.ClientRef, o.Wave, o.Shop, o.Variant, o.Ref) &&
		validTexts(o.AnyOf...) && validTexts(o.Tags...) && validTexts(o.Exclude...) && validLines(o.Lines)
}

func validLines(lines []NewLine) bool {
	return !slices.ContainsFunc(lines, func(l NewLine) bool {
		return !validTexts(l.SKU, l.Variant, l.Ref, l.Shop) || !validTexts(l.AnyOf...) || !validTexts(l.Tags...)
	})
}

func validTexts(texts ...string) bool {
	for _, text := range texts {
		if text != "" && !utf8.ValidString(text) {
			return false
		}
	}
	return true
}

// Order is the state of an order. It always has Lines. SKU, Variant, Ref, Qty, Amount and
// ReturnedQty are set only if it has exactly one line. ExpiresAt is nil in mode on_order, and for
// an entry that has not won.
//
// An entry has the State entered and holds no units. It becomes held if it wins, and lost if the
// SKU closes first.
type Order struct {
	ID          string     `json:"id"`
	SKU         string     `json:"sku,omitempty"`
	Variant     string     `json:"variant,omitempty"`
	Ref         string     `json:"ref,omitempty"`
	User        string     `json:"user"`
	Qty         int64      `json:"qty,omitempty"`
	Amount      *int64     `json:"amount,omitempty"`
	State       string     `json:"state"`
	Mode        string     `json:"mode"`
	ClientRef   string     `json:"client_ref,omitempty"`
	PaymentID   string     `json:"payment_id,omitempty"`
	ExpiresAt   *time.Time `json:"expires_at,omitempty"`
	ReturnedQty int64      `json:"returned_qty,omitempty"`
	CreatedAt   time.Time  `json:"created_at"`
	UpdatedAt   time.Time  `json:"updated_at"`
	// AsOfIndex is the log index of the last change.
	AsOfIndex uint64 `json:"as_of_index"`
	// Revision starts at 1, and rises with every change of the lines.
	Revision int64 `json:"revision"`
	// Total is what to charge, before shipping and tax. It is set if all lines have amounts.
	Total *int64 `json:"total,omitempty"`
	// PaidAmount is the Charge.Amount of the payment that bought the order.
	PaidAmount *int64 `json:"paid_amount,omitempty"`
	// Lines are sorted by SKU, Variant, Kind and Ref.
	Lines []Line `json:"lines"`
	// Dropped has the optional lines that the placement or the latest change could not get.
	Dropped []DroppedLine `json:"dropped,omitempty"`
	Score   int32         `json:"score,omitempty"`
	Wave    string        `json:"wave,omitempty"`
	// Incentive is that of the order's wave.
	Incentive int64 `json:"incentive,omitempty"`
	// WonAt or LostAt is set once an entry has won or lost.
	WonAt  *time.Time `json:"won_at,omitempty"`
	LostAt *time.Time `json:"lost_at,omitempty"`
	// RefundAmount is what to pay back for one return. Only Client.Return sets it, and only if a
	// returned line has an amount.
	RefundAmount *int64 `json:"refund_amount,omitempty"`
}

// setCurrentState corrects an order that the server has repeated from an earlier response. The
// server sends the current state separately, and only in that case.
func (o *Order) setCurrentState(state string) {
	if o != nil && state != "" {
		o.State = state
	}
}

// Line is the units of an order that have one SKU, Variant, Kind and Ref. A return changes neither
// Qty nor Amount.
type Line struct {
	SKU         string `json:"sku"`
	Variant     string `json:"variant,omitempty"`
	Ref         string `json:"ref,omitempty"`
	Kind        string `json:"kind,omitempty"`
	Qty         int64  `json:"qty"`
	Amount      *int64 `json:"amount,omitempty"`
	ReturnedQty int64  `json:"returned_qty,omitempty"`
	// For goods that the server has priced, Amount == Qty*UnitPrice - the sum of Discounts.
	UnitPrice *int64     `json:"unit_price,omitempty"`
	Discounts []Discount `json:"discounts,omitzero"`
}

// The values of Line.Kind. A gift or a coupon has the ID of its promotion as Ref.
const (
	KindGoods  = "goods"
	KindGift   = "gift"
	KindCoupon = "coupon" // also the line of a budget
)

// DroppedLine is an optional line or a gift that was refused with the problem code Code.
type DroppedLine struct {
	SKU     string `json:"sku"`
	Variant string `json:"variant,omitempty"`
	Ref     string `json:"ref,omitempty"`
	Kind    string `json:"kind,omitempty"`
	Code    string `json:"code"`
}

// Placed is the result of placing an order.
type Placed struct {
	Order
	// Key is the idempotency key. It is set even after an error.
	Key string
	// Replayed is true if the key had already placed the order. State is then the current state,
	// but the other fields are as the order was placed. Client.Order returns their current values,
	// such as the ExpiresAt of an entry that has won since.
	Replayed bool
	// RequestID is shared by the orders that were sent together.
	RequestID string
	// Attempts counts the requests that carried the order. If it exceeds 1 after a refusal, an
	// earlier one may be delayed, for example in a paused node. Abandon keeps that from ordering.
	Attempts int
	// Diverted is true, even after an error, if the order went to Config.Overflow. All further
	// calls for the order must use that client.
	Diverted bool
}

// BatchResult is the result of one batch item. It has either an Order or a Problem.
type BatchResult struct {
	Status int    `json:"status"`
	Order  *Order `json:"order,omitempty"`
	// Replayed is as in Placed. A replayed order may have ended, so check its State.
	Replayed bool     `json:"replayed,omitempty"`
	Problem  *Problem `json:"problem,omitempty"`

	payment *Payment // replaces Order for a grouped ReportPayment
}

// UnmarshalJSON implements json.Unmarshaler.
func (r *BatchResult) UnmarshalJSON(data []byte) error {
	type plain BatchResult
	body := struct {
		*plain
		CurrentState string   `json:"current_state"`
		Payment      *Payment `json:"payment"`
	}{plain: (*plain)(r)}
	err := json.Unmarshal(data, &body)
	r.payment = body.Payment
	r.Order.setCurrentState(body.CurrentState)
	return err
}

// Err returns the problem, or nil if the order was accepted.
func (r BatchResult) Err() error {
	if r.Problem == nil {
		return nil
	}
	return r.Problem
}

// order reads an order. Any other layout fails the scanner, and encoding/json takes over. So a
// field that is missing here is slow, but not lost.
func (s *orderScanner) order() *Order {
	var one struct { // one allocation
		order Order
		parts orderParts
	}
	s.orderInto(&one.order, &one.parts)
	return &one.order
}

// orderParts is the memory that most orders point to.
type orderParts struct {
	lines   [1]Line
	expires time.Time
}

func (s *orderScanner) orderInto(o *Order, parts *orderParts) {
	o.ID = s.text(`{"id":"`)
	o.SKU = s.optionalText(`,"sku":"`, &s.sku)
	o.Variant = s.optionalText(`,"variant":"`, &s.variant)
	o.Ref = s.optionalText(`,"ref":"`, &s.ref)
	o.User = s.text(`,"user":"`)
	o.Qty = s.numberOrZero(`,"qty":`)
	o.Amount = s.optionalNumber(`,"amount":`)
	o.Total = s.optionalNumber(`,"total":`)
	o.PaidAmount = s.optionalNumber(`,"paid_amount":`)
	o.State = s.repeated(`,"state":"`, &s.state)
	o.Mode = s.repeated(`,"mode":"`, &s.mode)
	if s.skip(`,"client_ref":"`) {
		o.ClientRef = s.text("")
	}
	o.PaymentID = s.optionalText(`,"payment_id":"`, &s.paymentID)
	if s.skip(`,"expires_at":"`) {
		parts.expires = s.time("", &s.expires)
		o.ExpiresAt = &parts.expires
	}
	o.ReturnedQty = s.numberOrZero(`,"returned_qty":`)
	o.CreatedAt = s.time(`,"created_at":"`, &s.created)
	o.UpdatedAt = s.time(`,"updated_at":"`, &s.updated)
	o.AsOfIndex = uint64(s.number(`,"as_of_index":`))
	o.Revision = s.number(`,"revision":`)
	o.Lines = parts.lines[:0]
	if o.SKU == "" {
		const typicalLines = 4
		o.Lines = make([]Line, 0, typicalLines)
	}
	s.expect(`,"lines":[`)
	for more := true; more && !s.failed; more = s.skip(",") {
		o.Lines = append(o.Lines, s.line())
	}
	s.expect("]")
	o.RefundAmount = s.optionalNumber(`,"refund_amount":`)
	s.expect("}")
}

func (s *orderScanner) line() (line Line) {
	line.SKU = s.repeated(`{"sku":"`, &s.sku)
	line.Variant = s.optionalText(`,"variant":"`, &s.variant)
	line.Ref = s.optionalText(`,"ref":"`, &s.ref)
	line.Kind = s.repeated(`,"kind":"`, &s.kind)
	line.Qty = s.number(`,"qty":`)
	line.UnitPrice = s.optionalNumber(`,"unit_price":`)
	if s.skip(`,"discounts":[`) {
		line.Discounts = s.discounts()
	}
	line.Amount = s.optionalNumber(`,"amount":`)
	line.ReturnedQty = s.numberOrZero(`,"returned_qty":`)
	s.expect("}")
	return line
}

func (s *orderScanner) discounts() []Discount {
	list := []Discount{}
	prefix := `{"promotion":"`
	for !s.failed && !s.skip("]") {
		list = append(list, Discount{Promotion: s.repeated(prefix, &s.promotion), Amount: s.number(`,"amount":`)})
		s.expect("}")
		prefix = `,{"promotion":"`
	}
	return list
}
