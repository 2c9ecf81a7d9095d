package api

import (
	"cmp"
	"math"
	"math/big"

	"holdfast/cluster/cart"
	"holdfast/stock"
)

// lines parses the lines of a placement.
func (r *refParser) lines(o *orderBody) *refError {
	if r.space() != '[' {
		return r.typeError("lines")
	}
	r.rest = r.rest[1:]
	for more := !r.take(']'); more; more = !r.take(']') {
		if len(o.lines) > 0 && !r.take(',') {
			return refMalformed()
		}
		if len(o.lines) == 100 {
			return refInvalid("lines")
		}
		line, v := r.line()
		if v != nil {
			return refInItem("lines", len(o.lines), v)
		}
		o.lines = append(o.lines, line)
		if line.UnitPrice.Present() || line.Shop != "" || len(line.Tags) > 0 {
			o.priced = cmp.Or(o.priced, new(pricedOrder))
		}
	}
	o.SKU = ""
	for _, line := range o.lines {
		if !line.Optional && (o.SKU == "" || line.SKU < o.SKU) {
			o.SKU = line.SKU
		}
	}
	if o.SKU == "" {
		return refInvalid("lines")
	}
	return nil
}

func (r *refParser) line() (cart.Line, *refError) {
	line := cart.Line{Qty: 1}
	names := []string{"sku", "qty", "amount", "ticket", "optional", "variant", "any_of", "ref", "unit_price", "shop", "tags"}
	seen, v := r.object(names, func(name string) (v *refError) {
		switch name {
		case "sku":
			line.SKU, v = r.text(name)
		case "qty":
			line.Qty, v = r.intInRange(name, 1, math.MaxInt64)
		case "amount":
			var n int64
			n, v = r.intInRange(name, 0, 1e15)
			line.Amount = stock.AmountOf(n)
		case "variant", "any_of", "ref":
			bad, v := r.choice(&line, name)
			return first(v, bad)
		case "unit_price", "shop", "tags":
			bad, v := r.price(&line, name)
			return first(v, bad)
		case "ticket":
			line.Ticket, v = r.text(name)
		default:
			line.Optional, v = r.boolean(name)
		}
		return v
	})
	return line, first(v, refMissing(seen, "sku"), refName("sku", line.SKU))
}

// refOrderMembers requires a user, and either sku or lines.
func refOrderMembers(seen map[string]bool) *refError {
	switch {
	case !seen["lines"]:
		return refMissing(seen, "sku", "user")
	case seen["user"] && (seen["sku"] || seen["qty"] || seen["amount"] || seen["ticket"] || seen["variant"] || seen["any_of"] || seen["ref"]),
		seen["user"] && (seen["unit_price"] || seen["shop"] || seen["tags"]):
		return refInvalid("lines")
	}
	return refMissing(seen, "user")
}

type refConfirmed struct {
	paymentID string
	revision  int64
	amount    stock.Amount
}

func refConfirm(b []byte) (c refConfirmed, v *refError) {
	v = refBody(b, []string{"payment_id", "revision", "amount"}, func(r *refParser, name string) (v *refError) {
		if name == "amount" {
			bad, v := r.money(name, &c.amount)
			return first(v, bad)
		}
		if name == "revision" {
			c.revision, v = r.intInRange(name, 1, math.MaxInt64)
		} else {
			c.paymentID, v = r.text(name)
		}
		return v
	}, noCheck, func(seen map[string]bool) *refError {
		return first(refMissing(seen, "payment_id"), refText("payment_id", c.paymentID, 1, 255))
	})
	return c, v
}

type refReturned struct {
	sku, variant string
	ref          *string
	qty          int64
	restock      bool
}

func refReturn(b []byte) (back refReturned, v *refError) {
	back.restock = true
	v = refBody(b, []string{"sku", "variant", "ref", "qty", "restock", "reason"}, func(r *refParser, name string) (v *refError) {
		switch name {
		case "sku":
			v = r.name(name, &back.sku)
		case "variant":
			v = r.name(name, &back.variant)
		case "ref":
			text, v := r.text(name)
			back.ref = &text
			return first(v, refText(name, text, 0, 64))
		case "qty":
			back.qty, v = r.intInRange(name, 1, math.MaxInt64)
		case "reason":
			v = r.reason()
		default:
			back.restock, v = r.boolean(name)
		}
		return v
	}, noCheck, noCheck)
	return back, v
}

func (r *refParser) reason() *refError {
	text, v := r.text("reason")
	return first(v, refText("reason", text, 0, 256))
}

func (r *refParser) name(field string, dst *string) (v *refError) {
	*dst, v = r.text(field)
	return first(v, refName(field, *dst))
}

// list parses an array, and returns its length.
func (r *refParser) list(field string, element func(i int) *refError) (n int, v *refError) {
	if !r.take('[') {
		return 0, r.typeError(field)
	}
	for ; v == nil && !r.take(']'); n++ {
		if n > 0 && !r.take(',') {
			return n, refMalformed()
		}
		v = element(n)
	}
	return n, v
}

// choice parses variant, any_of or ref. It returns an invalid value as bad.
func (r *refParser) choice(line *cart.Line, name string) (bad, v *refError) {
	switch name {
	case "variant":
		line.Variant, v = r.text(name)
		bad = refName(name, line.Variant)
	case "ref":
		line.Ref, v = r.text(name)
		bad = refText(name, line.Ref, 0, 64)
	default:
		_, v = r.list(name, func(int) *refError {
			text, v := r.text(name)
			line.AnyOf = append(line.AnyOf, text)
			bad = first(bad, refName(name, text))
			return v
		})
		if len(line.AnyOf) == 0 || len(line.AnyOf) > 16 {
			bad = refInvalid(name)
		}
	}
	if line.Variant != "" && len(line.AnyOf) > 0 {
		bad = refInvalid("any_of")
	}
	return bad, v
}

func refChoose(o *orderBody, chosen *cart.Line) {
	o.SetLines([]stock.Wanted{{SKU: o.SKU, Variant: chosen.Variant, AnyOf: chosen.AnyOf, Ref: chosen.Ref, Qty: o.Qty, Amount: o.Amount}})
	if o.priced != nil && o.lines == nil {
		line := &o.priced.only[0]
		*line = cart.Line{
			SKU: o.SKU, Qty: o.Qty, Amount: o.Amount, Ticket: o.ticket, Variant: chosen.Variant, AnyOf: chosen.AnyOf, Ref: chosen.Ref,
			UnitPrice: line.UnitPrice, Shop: line.Shop, Tags: line.Tags,
		}
	}
}

// newVariants leaves the relations between the entries to package stock, which tests them.
func (r *refParser) newVariants() (withoutStock, v *refError) {
	var all []stock.VariantSpec
	n, v := r.list("variants", func(i int) *refError {
		if i == 1000 {
			return refInvalid("variants")
		}
		one := stock.VariantSpec{Stock: 1}
		seen, v := r.object([]string{"variant", "group", "stock"}, func(name string) (v *refError) {
			if name == "stock" {
				one.Stock, v = r.intInRange(name, 0, 1<<53-1)
				return v
			}
			return r.name(name, map[string]*string{"variant": &one.Name, "group": &one.Group}[name])
		})
		all = append(all, one)
		if v := first(v, refMissing(seen, "variant")); v != nil {
			return refInItem("variants", i, v)
		}
		if v := refMissing(seen, "stock"); v != nil {
			withoutStock = first(withoutStock, refInItem("variants", i, v))
		}
		return nil
	})
	if v != nil || n == 0 {
		return nil, first(v, refInvalid("variants"))
	}
	if i, field, reason := stock.CheckVariants(all); reason != "" {
		return nil, refInItem("variants", i, refInvalid(field))
	}
	return withoutStock, nil
}

func refStockOrVariants(seen map[string]bool, codes bool, withoutStock *refError) *refError {
	switch {
	case withoutStock != nil && !codes:
		return withoutStock
	case codes && !seen["stock"]:
	case !seen["variants"]:
		return refMissing(seen, "stock")
	case seen["stock"]:
		return refInvalid("stock")
	}
	return nil
}

// money returns an amount that is out of range as bad.
func (r *refParser) money(name string, dst *stock.Amount) (bad, v *refError) {
	n, v := r.integer(name)
	if v != nil || n.Sign() < 0 || n.Cmp(big.NewInt(1e15)) > 0 {
		return refInvalid(name), v
	}
	*dst = stock.AmountOf(n.Int64())
	return nil, nil
}

// labels parses a list of texts. It returns an invalid text or length as bad.
func (r *refParser) labels(name string, dst *[]string, most int) (bad, v *refError) {
	n, v := r.list(name, func(i int) *refError {
		text, v := r.text("")
		if v != nil {
			return refInItem(name, i, v)
		}
		*dst = append(*dst, text)
		if v := refText("", text, 1, 64); v != nil {
			bad = first(bad, refInItem(name, i, v))
		}
		return nil
	})
	if n > most {
		bad = refInvalid(name)
	}
	return bad, v
}

func (r *refParser) price(line *cart.Line, name string) (bad, v *refError) {
	switch name {
	case "unit_price":
		return r.money(name, &line.UnitPrice)
	case "tags":
		return r.labels(name, &line.Tags, 20)
	}
	line.Shop, v = r.text(name)
	return refText(name, line.Shop, 1, 64), v
}

func (r *refParser) pricedMember(o *orderBody, name string) (bad, v *refError) {
	o.priced = cmp.Or(o.priced, new(pricedOrder))
	switch name {
	case "codes":
		_, v = r.labels(name, &o.priced.Codes, 0)
	case "exclude":
		bad, v = r.labels(name, &o.priced.Exclude, 100)
	case "expected_total":
		bad, v = r.money(name, &o.priced.ExpectedTotal)
	default:
		return r.price(&o.priced.only[0], name)
	}
	o.priced.sent = name
	return bad, v
}

// refPrices checks that all goods of a priced order have a unit price, and nothing against it.
func refPrices(o *orderBody) *refError {
	check := func(line cart.Line) *refError {
		switch {
		case line.Amount.Present():
			return refInvalid("amount")
		case !line.UnitPrice.Present():
			return &refError{"missing_field", "unit_price"}
		case line.Optional:
			return refInvalid("optional")
		}
		return nil
	}
	if o.priced != nil && o.lines == nil {
		return check(cart.Line{Amount: o.Amount, UnitPrice: o.priced.only[0].UnitPrice})
	}
	for i, line := range o.lines {
		if v := check(line); v != nil && o.priced != nil {
			return refInItem("lines", i, v)
		}
	}
	return nil
}
