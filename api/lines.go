// This file holds the JSON of an order's lines, in both directions, and names the line that a
// problem concerns.

package api

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"

	"holdfast/cluster/cart"
	"holdfast/stock"
)

var lineFields = []string{skuAt: "sku", "qty", "unit_price", "variant", "any_of", "ref", "amount", "ticket", "optional", "shop", "tags"}

// scanLines reads lines with the given members, of which sku is the first.
func scanLines(s *scanner, names []string) ([]cart.Line, *problem) {
	lines := make([]cart.Line, 0, 8) // on the stack, so that a usual cart is allocated once
	p := s.array("lines", func() *problem {
		if len(lines) == stock.MaxLines {
			return invalid("lines", fmt.Sprintf("must have at most %d lines", stock.MaxLines))
		}
		line, p := scanLine(s, names)
		if p != nil {
			return p.within(linePath(len(lines))).ofVariant(line.Variant)
		}
		lines = append(lines, line)
		return nil
	})
	if p == nil && len(lines) == 0 {
		p = invalid("lines", "must not be empty; to give up all units of an order, cancel it")
	}
	return append([]cart.Line(nil), lines...), p
}

func linePath(i int) string { return fmt.Sprintf("lines[%d]", i) }

func scanLine(s *scanner, names []string) (line cart.Line, p *problem) {
	line.Qty = 1
	var chosen choice
	seen, p := s.object(names, func(i int) (p *problem) {
		switch name := names[i]; name {
		case "sku":
			line.SKU, p = s.text(name)
		case "qty":
			line.Qty, p = scanPositive(s, name)
		case "amount":
			line.Amount, p = scanValidAmount(s, name)
		case "unit_price", "shop", "tags":
			p = eitherProblem(scanPrice(s, name, &line))
		case "ticket":
			line.Ticket, p = s.text(name)
		case "optional":
			line.Optional, p = s.boolean(name)
		default:
			p = chosen.scanValid(s, name)
		}
		return p
	})
	line.Variant = chosen.variant
	line.AnyOf = chosen.anyOf
	line.Ref = chosen.ref
	switch {
	case p != nil:
		return line, p
	case !seen.has(skuAt):
		return line, fieldProblem(missingField, "sku", "")
	}
	return line, invalidIf("sku", stock.CheckSKU(line.SKU))
}

// choice has the members variant, any_of and ref, which orders, their lines and quotes share.
type choice struct {
	variant, ref string
	anyOf        []string
}

// scan reads one of the members. It returns an invalid value as rejection, and a structural error
// as p.
func (c *choice) scan(s *scanner, name string) (rejection, p *problem) {
	var reason string
	switch name {
	case "variant":
		c.variant, p = s.text(name)
		reason = stock.CheckSKU(c.variant)
	case "any_of":
		c.anyOf, reason, p = scanAnyOf(s)
	case "ref":
		c.ref, p = s.text(name)
		reason = stock.CheckText(c.ref, 0, stock.MaxRefBytes)
	}
	if c.variant != "" && c.anyOf != nil {
		return invalid("any_of", "cannot be combined with variant; put the preferred variant first in any_of"), p
	}
	return invalidIf(name, reason), p
}

func (c *choice) scanValid(s *scanner, name string) *problem {
	return eitherProblem(c.scan(s, name))
}

// scanAnyOf reads the whole array even if there is a reason to reject it. Orders with the same text
// share the result, so it must not be changed.
func scanAnyOf(s *scanner) (names []string, reason string, p *problem) {
	start := s.i
	if s.anyOf != nil && bytes.HasPrefix(s.b[start:], s.anyOfText) {
		s.i += len(s.anyOfText)
		return s.anyOf, "", nil
	}
	p = s.array("any_of", func() *problem {
		name, p := s.text("any_of")
		if why := stock.CheckSKU(name); why != "" {
			reason = "has a name that " + why
		}
		if len(names) <= stock.MaxAnyOf {
			names = append(names, name)
		}
		return p
	})
	if len(names) == 0 || len(names) > stock.MaxAnyOf {
		reason = fmt.Sprintf("must have 1 to %d names; a group stands for all its variants", stock.MaxAnyOf)
	}
	if p == nil && reason == "" {
		s.anyOf = names
		s.anyOfText = s.b[start:s.i]
	}
	return names, reason, p
}

func scanValidAmount(s *scanner, name string) (stock.Amount, *problem) {
	a, rejection, p := scanAmount(s, name)
	return a, cmp.Or(p, rejection)
}

// withinLine puts the path of the line at fault before the field of an outcome's problem. The
// ledger cannot know that position, because it gets the lines sorted. p may be nil.
func withinLine(p *problem, lines []cart.Line) *problem {
	if p == nil || !slices.Contains(lineFields, p.details().Field) {
		return p
	}
	d := *p.detail // The outcome may belong to a ledger.
	i := slices.IndexFunc(lines, func(line cart.Line) bool {
		if d.Field == "any_of" {
			return line.SKU == d.SKU && line.AnyOf != nil
		}
		needsField := line.AnyOf == nil || d.Field != "variant"
		return line.SKU == d.SKU && line.Variant == d.Variant && line.Ref == d.Ref && needsField
	})
	if i < 0 {
		return p
	}
	p.detail = &d
	return p.within(linePath(i))
}

// appendLines does not use appendArray, which would move the line of a single order to the heap.
func appendLines(b []byte, lines []stock.Line) []byte {
	b = append(b, '[')
	for i := range lines {
		if i > 0 {
			b = append(b, ',')
		}
		line := &lines[i]
		b = appendString(append(b, `{"sku":`...), line.SKU)
		b = variantAndRef(b, line.Variant, line.Ref)
		b = constField(b, "kind", line.Kind.String())
		b = intField(b, "qty", line.Qty)
		b = priceFields(b, line.UnitPrice, line.Discounts)
		b = amountField(b, "amount", line.Amount)
		if line.Returned != 0 {
			b = intField(b, "returned_qty", line.Returned)
		}
		b = append(b, '}')
	}
	return append(b, ']')
}

func appendDroppedLine(b []byte, line *stock.DroppedLine) []byte {
	b = appendString(append(b, `{"sku":`...), line.SKU)
	b = variantAndRef(b, line.Variant, line.Ref)
	b = constField(b, "kind", line.Kind.String())
	return append(constField(b, "code", problemTypeOf(line.Code).name), '}')
}

// variantAndRef appends the members that distinguish the lines of a SKU, unless they are empty.
func variantAndRef(b []byte, variant, ref string) []byte {
	if variant != "" {
		b = appendString(append(b, `,"variant":`...), variant)
	}
	if ref != "" {
		b = appendString(append(b, `,"ref":`...), ref)
	}
	return b
}
