// This file turns all rows that have one name into one item, or into none. The order of the rows
// never decides a quantity.

package skucsv

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"

	"holdfast/stock"
)

// allLocations selects every location in Options.Locations.
const allLocations = "all"

// checkLocations demands a choice among several locations, because their sum may include a store
// that does not ship.
func (p *parser) checkLocations() error {
	names := slices.Sorted(maps.Keys(p.stocked))
	for _, name := range p.Locations {
		switch {
		case name == allLocations, slices.Contains(names, name):
		case len(names) == 0:
			return errors.New("--location: the file has no locations; name their column with --column location=HEADER")
		default:
			return fmt.Errorf("--location: the file has no location %.60q, but %s", name, quoteAll(names))
		}
	}
	names = slices.DeleteFunc(names, func(name string) bool { return !p.stocked[name] })
	if len(names) > 1 && len(p.Locations) == 0 {
		return fmt.Errorf("the file has the locations %s; pass --location NAME for each one to sell from, or --location all", quoteAll(names))
	}
	if total := p.findTotal(names); total != "" && slices.Contains(p.Locations, allLocations) {
		return fmt.Errorf("--location all: %.60q seems to be a sum of other locations, so units would count twice; "+
			"pass --location NAME for each one to sell from, of %s", total, quoteAll(names))
	}
	return nil
}

// totalName matches what reports call a sum. Other names are recognized by their quantities.
var totalName = regexp.MustCompile(`(?i)\b((sub)?totals?|sum|summe|gesamt)\b|[合总小]计`)

// findTotal returns the location that seems to be a sum of others, or "".
func (p *parser) findTotal(names []string) string {
	var all int64
	nonEmpty := 0
	for _, name := range names {
		all = addUnits(all, p.unitsAt[name])
		if p.unitsAt[name] != 0 {
			nonEmpty++
		}
	}
	for _, name := range names {
		isNamedSo := len(names) > 1 && totalName.MatchString(name)
		// Two locations often have the same stock.
		equalsOthers := nonEmpty > 2 && 2*p.unitsAt[name] == all
		if isNamedSo || equalsOthers {
			return name
		}
	}
	return ""
}

// eachName calls visit with the entries of each name, in the order of their rows.
func (p *parser) eachName(visit func([]entry)) {
	p.eachRun(func(a, b Name) bool { return a == b }, visit)
}

// eachRun sorts the entries by name, and calls visit with each run that belongs together.
func (p *parser) eachRun(together func(a, b Name) bool, visit func([]entry)) {
	slices.SortFunc(p.entries, func(a, b entry) int {
		return cmp.Or(cmp.Compare(a.SKU, b.SKU), cmp.Compare(a.Variant, b.Variant), a.Row-b.Row)
	})
	for rest := p.entries; len(rest) > 0; {
		n := 1
		for n < len(rest) && together(rest[n].Name, rest[0].Name) {
			n++
		}
		visit(rest[:n])
		rest = rest[n:]
	}
}

// renameVariants names the variants that share a SKU as if they had none.
func renameVariants(rows []entry) {
	if !slices.ContainsFunc(rows, func(e entry) bool { return e.identity != rows[0].identity }) {
		return
	}
	for i := range rows {
		if name := rows[i].identity; stock.CheckSKU(cmp.Or(name.Variant, name.SKU)) == "" {
			rows[i].Name = name
			rows[i].derived = true
		}
	}
}

// merge adds the item for the rows of one name, or a remark for each of them.
func (p *parser) merge(rows []entry) {
	first := &rows[0]
	units, conflict := p.combine(rows)
	if conflict != "" {
		for _, e := range rows {
			if e.invalid != nil {
				p.remark(&e, stock.InvalidValue.String(), e.invalid.Error())
			} else {
				p.remark(&e, Duplicate, conflict)
			}
		}
		return
	}
	switch {
	case units == nil && !p.CountedAt.IsZero():
		p.remark(first, NoQuantity, "the quantity is empty; write 0 if no unit is left")
		return
	case units != nil && *units > stock.MaxStock:
		p.remark(first, stock.InvalidValue.String(), "the sum of the quantities is out of range")
		return
	case units != nil && *units < 0:
		p.remark(first, Negative, fmt.Sprintf("the quantity %d is taken as 0", *units))
		units = new(int64)
	case first.derived:
		p.remark(first, Named, "")
	}
	first.Units = units
	p.file.Items = append(p.file.Items, first.Item)
	p.file.Merged += len(rows) - 1
}

// combine returns the quantity of the rows of one name, or describes their conflict.
func (p *parser) combine(rows []entry) (units *int64, conflict string) {
	first := &rows[0]
	if len(rows) == 1 && first.invalid == nil {
		return first.Units, ""
	}
	byLocation := make(map[string]int64)
	for _, e := range rows {
		earlier, repeated := byLocation[e.location]
		duplicate := repeated || e.identity != first.identity
		switch {
		case e.invalid != nil, e.Units == nil:
			return nil, fmt.Sprintf("of the rows with this name, row %d is invalid or has no quantity", e.Row)
		case e.settings != first.settings, e.Group != first.Group, e.SoldSeen != first.SoldSeen, !reflect.DeepEqual(e.ReturnedSeen, first.ReturnedSeen):
			return nil, fmt.Sprintf("rows %d and %d have the same name, and differ in more than the quantity", first.Row, e.Row)
		case (e.location == "") != (first.location == "") && p.Duplicates != "sum":
			return nil, fmt.Sprintf("of rows %d and %d, one has no location, and may be a subtotal", first.Row, e.Row)
		case duplicate && p.Duplicates != "sum" && p.Duplicates != "min":
			return nil, fmt.Sprintf("rows %d and %d have the same name", first.Row, e.Row)
		case repeated && p.Duplicates == "min":
			byLocation[e.location] = min(earlier, *e.Units)
		default:
			byLocation[e.location] = addUnits(earlier, *e.Units)
		}
	}
	units = new(int64)
	for _, n := range byLocation {
		*units = addUnits(*units, n)
	}
	return units, ""
}

// addUnits stops far outside the range of a stock, so that no number of rows overflows a sum.
func addUnits(a, b int64) int64 { return max(-1<<61, min(a+b, 1<<61)) }
