// This file holds the JSON of an order, in both directions. It is written by hand because it runs
// once per order (ADR 58); the bodies of rarer calls use request.decode. To add a field, follow
// docs/design/recipes.md.

package api

import (
	"cmp"
	"math"
	"slices"
	"strconv"

	"holdfast/cluster/cart"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// orderBody is a decoded order.
type orderBody struct {
	ledger.Place
	ticket string // not yet verified
	// lines is nil unless the body has lines. Place.SKU is then their coordinator.
	lines []cart.Line
	// priced is nil unless the body requests a price.
	priced *pricedOrder
	// rejection reports the first value that is out of range, or a limit. In a batch it fails only
	// this order.
	rejection *problem
}

// pricedOrder is the part of an orderBody that plain orders do not pay for.
type pricedOrder struct {
	terms
	// only is the line of a body without lines.
	only [1]cart.Line
}

// The positions of the members whose presence matters, in singleOrderFields and batchItemFields.
const (
	skuAt = iota
	userAt
	keyAt // only in a batch
)

var (
	// orderFields has the frequent members first, because the scanner searches it.
	orderFields = []string{
		"qty", "variant", "client_ref", "amount", "unit_price", "expected_total", "any_of", "ticket", "hold_ttl_ms", "ref",
		"codes", "exclude", "shop", "tags", "score", "wave", "waitlist",
	}
	// A single order has its key in a header.
	singleOrderFields = slices.Concat([]string{skuAt: "sku", userAt: "user", "lines"}, orderFields)
	batchItemFields   = slices.Concat([]string{skuAt: "sku", userAt: "user", keyAt: "key", "lines"}, orderFields)
)

func decodeOrder(body []byte, o *orderBody) *problem {
	s, p := newScanner(body)
	if p != nil {
		return p
	}
	if p := o.scan(&s, singleOrderFields); p != nil {
		return p
	}
	return cmp.Or(s.end(), o.rejection)
}

// scan reads one order. It returns structural errors and stores range errors in o.rejection.
func (o *orderBody) scan(s *scanner, names []string) *problem {
	o.Qty = 1
	var chosen choice
	seen, p := s.object(names, func(i int) (p *problem) {
		switch name := names[i]; name {
		case "sku":
			o.SKU, p = s.textLike(name, s.sku)
		case "user":
			o.User, p = s.text(name)
		case "qty":
			var fits bool
			o.Qty, fits, p = s.integer(name)
			if !fits || o.Qty < 1 {
				o.rejection = outOfRange(name, 1, math.MaxInt64)
			}
		case "variant", "any_of", "ref":
			var rejection *problem
			rejection, p = chosen.scan(s, name)
			o.rejection = cmp.Or(rejection, o.rejection)
		case "client_ref":
			o.ClientRef, p = s.text(name)
		case "hold_ttl_ms":
			var fits bool
			o.HoldTTLMS, fits, p = s.integer(name)
			if !fits || o.HoldTTLMS < 1 {
				o.rejection = outOfRange(name, 1, math.MaxInt64)
			}
		case "ticket":
			o.ticket, p = s.text(name)
		case "key":
			o.Key, p = s.text(name)
		case "amount", "unit_price", "shop", "tags", "codes", "exclude", "expected_total":
			p = o.scanMoney(s, name)
		case "lines":
			p = o.scanLines(s)
		default:
			p = o.scanOption(s, name)
		}
		return p
	})
	if p != nil {
		return p
	}
	if p := o.checkMembers(s, names, seen); p != nil {
		return p
	}
	o.Variant = chosen.variant
	if chosen.anyOf != nil || chosen.ref != "" {
		o.SetLines([]stock.Wanted{{SKU: o.SKU, Variant: o.Variant, AnyOf: chosen.anyOf, Ref: chosen.ref, Qty: o.Qty, Amount: o.Amount}})
	}
	if o.priced != nil {
		o.rejection = cmp.Or(o.rejection, o.completePriced(&chosen))
	}
	return nil
}

// checkMembers checks which members the order has, and its texts. It reports errors like scan.
func (o *orderBody) checkMembers(s *scanner, names []string, seen fieldSet) *problem {
	inBatch := names[keyAt] == "key"
	switch {
	case !seen.has(skuAt) && o.lines == nil:
		return fieldProblem(missingField, "sku", "")
	case !seen.has(userAt):
		return fieldProblem(missingField, "user", "")
	case inBatch && !seen.has(keyAt):
		return fieldProblem(missingField, "key", "")
	case inBatch:
		o.rejection = cmp.Or(o.rejection, checkKey("key", o.Key))
	}
	if o.lines != nil {
		for i, name := range names {
			if seen.has(i) && slices.Contains(lineFields, name) {
				return besideLines(name)
			}
		}
	}
	o.rejection = cmp.Or(o.rejection,
		s.checkSKU(o.SKU),
		invalidIf("user", stock.CheckText(o.User, 1, stock.MaxUserBytes)),
		invalidIf("client_ref", stock.CheckText(o.ClientRef, 0, stock.MaxClientRefBytes)))
	return nil
}

// checkSKU validates a run of equal SKUs only once.
func (s *scanner) checkSKU(sku string) *problem {
	if sku != "" && sku == s.sku {
		return nil
	}
	p := invalidIf("sku", stock.CheckSKU(sku))
	if p == nil {
		s.sku = sku
	}
	return p
}

// scanOption reads score, wave or waitlist. It leaves o.Options nil while all options are zero.
func (o *orderBody) scanOption(s *scanner, name string) (p *problem) {
	var options ledger.PlaceOptions
	if o.Options != nil {
		options = *o.Options
	}
	switch name {
	case "score":
		var score int64
		var fits bool
		score, fits, p = s.integer(name)
		options.Score = int32(score)
		if !fits || int64(options.Score) != score {
			o.rejection = outOfRange(name, math.MinInt32, math.MaxInt32)
		}
	case "wave":
		options.Wave, p = s.text(name)
		o.rejection = cmp.Or(invalidIf(name, stock.CheckWaveName(options.Wave)), o.rejection)
	case "waitlist":
		options.Waitlist, p = s.boolean(name)
	}
	if options.Score != 0 || options.Wave != "" || options.Waitlist {
		o.Options = new(options)
	}
	return p
}

// batch scans a whole body whose only field is an array of 1 to limit items. It calls item with the
// index of each.
func (s *scanner) batch(field string, limit int, item func(i int) *problem) *problem {
	count := 0
	seen, p := s.object([]string{field}, func(int) *problem {
		return s.array(field, func() *problem {
			if count == limit {
				return &problem{code: batchTooLarge, detail: &stock.Detail{Limit: int64(limit)}}
			}
			count++
			return item(count - 1)
		})
	})
	p = cmp.Or(p, s.end())
	switch {
	case p != nil:
		return p
	case !seen.has(0):
		return fieldProblem(missingField, field, "")
	case count == 0:
		return invalid(field, "must not be empty")
	}
	return nil
}

// appendOrder is deterministic, so a replayed response is byte-identical to the first response.
func appendOrder(b []byte, o *stock.Order) []byte { return append(beginOrder(b, o), '}') }

// beginOrder leaves the object open for refund_amount.
func beginOrder(b []byte, o *stock.Order) []byte {
	b = append(b, `{"id":"`...)
	b = append(o.ID.Append(b), '"')
	one := [1]stock.Line{{Address: stock.Address{SKU: o.SKU}, Variant: o.Variant, Qty: o.Qty, Returned: o.ReturnedQty, Amount: o.Amount}}
	lines := one[:]
	if o.Cart != nil {
		lines = o.Cart.Lines
	}
	if len(lines) == 1 {
		b = stringField(b, "sku", lines[0].SKU)
		b = variantAndRef(b, lines[0].Variant, lines[0].Ref)
	}
	b = stringField(b, "user", o.User)
	if len(lines) == 1 {
		b = intField(b, "qty", lines[0].Qty)
		b = amountField(b, "amount", lines[0].Amount)
	}
	b = amountField(b, "total", o.Total())
	b = amountField(b, "paid_amount", o.PaidAmount)
	b = constField(b, "state", o.State.String())
	b = constField(b, "mode", o.Mode.String())
	if o.ClientRef != "" {
		b = stringField(b, "client_ref", o.ClientRef)
	}
	if o.PaymentID != "" {
		b = stringField(b, "payment_id", o.PaymentID)
	}
	b = timeField(b, "expires_at", o.ExpiresAt)
	if len(lines) == 1 && lines[0].Returned != 0 {
		b = intField(b, "returned_qty", lines[0].Returned)
	}
	b = appendTime(fieldName(b, "created_at"), o.CreatedAt)
	b = appendTime(fieldName(b, "updated_at"), o.UpdatedAt)
	b = strconv.AppendUint(fieldName(b, "as_of_index"), o.Version, 10)
	b = intField(b, "revision", o.Revision())
	b = appendLines(fieldName(b, "lines"), lines)
	if o.Cart != nil && len(o.Cart.Dropped) > 0 {
		b = appendArray(fieldName(b, "dropped"), o.Cart.Dropped, appendDroppedLine)
	}
	if o.Entry != nil {
		b = appendEntryFields(b, o.Entry)
	}
	return b
}

func appendEntryFields(b []byte, e *stock.Entry) []byte {
	if e.Scored {
		b = intField(b, "score", int64(e.Score))
	}
	if e.Wave != "" {
		b = stringField(b, "wave", e.Wave)
		b = intField(b, "incentive", e.Incentive)
	}
	b = timeField(b, "won_at", e.WonAt)
	return timeField(b, "lost_at", e.LostAt)
}

// scanMoney reads amount, or a member that requests a price. Like the quantity, a value that is out
// of range fails only its order of a batch.
func (o *orderBody) scanMoney(s *scanner, name string) (p *problem) {
	var rejection *problem
	switch name {
	case "amount":
		o.Amount, rejection, p = scanAmount(s, name)
	case "unit_price", "shop", "tags":
		o.markPriced()
		rejection, p = scanPrice(s, name, &o.priced.only[0])
	default:
		o.markPriced()
		rejection, p = o.priced.scan(s, name)
	}
	o.rejection = cmp.Or(rejection, o.rejection)
	return p
}

func (o *orderBody) markPriced() {
	if o.priced == nil {
		o.priced = new(pricedOrder)
	}
}

// completePriced builds the line of a body without lines, and checks that all goods can be priced.
func (o *orderBody) completePriced(chosen *choice) *problem {
	if o.lines != nil {
		return o.priced.checkLines(o.lines)
	}
	line := &o.priced.only[0]
	*line = cart.Line{
		SKU: o.SKU, Variant: chosen.variant, AnyOf: chosen.anyOf, Ref: chosen.ref, Qty: o.Qty, Amount: o.Amount, Ticket: o.ticket,
		UnitPrice: line.UnitPrice, Shop: line.Shop, Tags: line.Tags,
	}
	return checkPricedLine(line)
}

// amountField omits the field if a is absent, which differs from 0, the amount of a gift.
func amountField(b []byte, name string, a stock.Amount) []byte {
	if !a.Present() {
		return b
	}
	return intField(b, name, a.Value())
}
