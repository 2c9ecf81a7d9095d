package api

import (
	"math"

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
	seen, v := r.object([]string{"sku", "qty", "amount", "ticket", "optional"}, func(name string) (v *refError) {
		switch name {
		case "sku":
			line.SKU, v = r.text(name)
		case "qty":
			line.Qty, v = r.intInRange(name, 1, math.MaxInt64)
		case "amount":
			var n int64
			n, v = r.intInRange(name, 0, 1e15)
			line.Amount = stock.AmountOf(n)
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
	case seen["sku"], seen["user"] && (seen["qty"] || seen["amount"] || seen["ticket"] || seen["score"] || seen["wave"] || seen["waitlist"]):
		return refInvalid("lines")
	}
	return refMissing(seen, "user")
}

type confirmBody struct {
	paymentID string
	revision  int64
}

func refConfirm(b []byte) (c confirmBody, v *refError) {
	v = refBody(b, []string{"payment_id", "revision"}, func(r *refParser, name string) (v *refError) {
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

type returnBody struct {
	sku     string
	qty     int64
	restock bool
}

func refReturn(b []byte) (back returnBody, v *refError) {
	back.restock = true
	v = refBody(b, []string{"sku", "qty", "restock"}, func(r *refParser, name string) (v *refError) {
		switch name {
		case "sku":
			back.sku, v = r.text(name)
		case "qty":
			back.qty, v = r.intInRange(name, 1, math.MaxInt64)
		default:
			back.restock, v = r.boolean(name)
		}
		return v
	}, noCheck, func(seen map[string]bool) *refError {
		if !seen["sku"] {
			return nil
		}
		return refName("sku", back.sku)
	})
	return back, v
}
