// This file follows the lines of an order through its events, and describes them.

package explain

import (
	"slices"
	"strings"

	"holdfast/stock"
)

// describedLines is the number of lines that a sentence names. The facts have all of them.
const describedLines = 8

// Line is a line of an order. In order.returned, Qty is the units of that return.
type Line struct {
	SKU     string `json:"sku"`
	Variant string `json:"variant,omitempty"`
	Ref     string `json:"ref,omitempty"`
	Kind    string `json:"kind"`
	Qty     int64  `json:"qty"`
	// Number is that of the SKU, which tells it from a successor with its name.
	Number uint32 `json:"-"`
}

// String returns, for example, "2 units of shoe (variant 42, ref gift)".
func (l Line) String() string {
	var details []string
	if l.Variant != "" {
		details = append(details, "variant "+l.Variant)
	}
	if l.derived() {
		details = append(details, l.Kind+" of promotion "+l.Ref)
	} else if l.Ref != "" {
		details = append(details, "ref "+l.Ref)
	}
	text := plural(l.Qty, "unit") + " of " + l.SKU
	if details == nil {
		return text
	}
	return text + " (" + strings.Join(details, ", ") + ")"
}

func (l Line) derived() bool {
	return l.Kind == stock.KindGift.String() || l.Kind == stock.KindCoupon.String()
}

// allLines returns a copy of the lines of an order's event, even if Lines omits its only line.
func (f *Fact) allLines() []Line {
	if len(f.Lines) > 0 || f.Order == "" {
		return slices.Clone(f.Lines)
	}
	id, _ := stock.ParseOrderID(f.Order)
	return []Line{{SKU: f.SKU, Kind: stock.KindGoods.String(), Qty: f.Qty, Number: id.SKU}}
}

// subtract removes returned units, and the lines that have none left.
func (o *order) subtract(returned []Line) {
	for _, back := range returned {
		for i, line := range o.lines {
			if line.SKU == back.SKU && line.Variant == back.Variant && line.Kind == back.Kind && line.Ref == back.Ref {
				o.lines[i].Qty -= back.Qty
			}
		}
	}
	o.lines = slices.DeleteFunc(o.lines, func(line Line) bool { return line.Qty <= 0 })
}

// units describes the lines, for example "2 units of cap, 1 unit of shoe".
func (o *order) units() string {
	var texts []string
	for _, line := range o.lines[:min(len(o.lines), describedLines)] {
		texts = append(texts, line.String())
	}
	if rest := len(o.lines) - len(texts); rest > 0 {
		texts = append(texts, "and "+plural(int64(rest), "more line"))
	}
	return strings.Join(texts, ", ")
}
