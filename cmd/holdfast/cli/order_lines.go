// This file reads the lines of an order from arguments and flags, and names them in the output.

package cli

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"holdfast/client"
	"holdfast/stock"
)

// selection has the flags that select units within the only SKU of an order.
type selection struct {
	variants, anyOf []string
	ref             string
}

// apply returns one line for each --variant.
func (s selection) apply(lines []client.NewLine) ([]client.NewLine, error) {
	line := lines[0]
	switch {
	case s.variants == nil && s.anyOf == nil && s.ref == "":
		return lines, nil
	case len(lines) > 1, line.Variant != "", line.AnyOf != nil, line.Ref != "":
		return nil, usagef("--variant, --any-of and --ref need one plain SKU argument; write each line as in gig,variant=F12,ref=adult instead")
	case s.variants != nil && s.anyOf != nil:
		return nil, usagef("--variant and --any-of cannot be combined; write two lines instead, as in gig,variant=F12 gig,any-of=stalls")
	}
	line.AnyOf = s.anyOf
	line.Ref = s.ref
	lines = slices.Repeat([]client.NewLine{line}, max(1, len(s.variants)))
	for i, variant := range s.variants {
		lines[i].Variant = variant
	}
	return lines, nil
}

// setLines completes an order that has the values of --qty, --amount and --ticket.
func setLines(order *client.NewOrder, required, optional []string, s selection, hasQtyFlag bool) error {
	lines, err := parseLines(required, optional, order.Ticket)
	if err != nil {
		return err
	}
	lines, err = s.apply(lines)
	switch {
	case err != nil:
		return err
	case hasQtyFlag && (len(lines) > 1 || lines[0].Qty != 0):
		return usagef("--qty needs one SKU without a quantity; write SKU=QTY instead")
	case order.Amount != nil && (len(lines) > 1 || lines[0].Amount != nil):
		return usagef("--amount needs one SKU without an amount; write SKU=QTY:AMOUNT instead")
	case len(lines) == 1:
		order.Amount = cmp.Or(order.Amount, lines[0].Amount)
		order.UnitPrice = lines[0].UnitPrice
		order.Shop = lines[0].Shop
		order.Tags = lines[0].Tags
		order.SKU = lines[0].SKU
		order.Variant = lines[0].Variant
		order.AnyOf = lines[0].AnyOf
		order.Ref = lines[0].Ref
		order.Qty = max(order.Qty, lines[0].Qty)
	default:
		order.Lines = lines
		order.Qty = 0
		order.Ticket = ""
	}
	return nil
}

// goodsOf returns the lines of a priced order in either form.
func goodsOf(o client.NewOrder) []client.NewLine {
	if o.Lines != nil {
		return o.Lines
	}
	return []client.NewLine{{
		SKU: o.SKU, Variant: o.Variant, AnyOf: o.AnyOf, Ref: o.Ref, Qty: o.Qty, UnitPrice: o.UnitPrice, Shop: o.Shop, Tags: o.Tags,
	}}
}

// parseLines reads arguments such as cap=2 and gig,variant=F12. Every line gets the ticket, because
// the server ignores it for the SKUs that it was not issued for.
func parseLines(required, optional []string, ticket string) (lines []client.NewLine, err error) {
	for i, arg := range slices.Concat(required, optional) {
		line, err := parseLine(arg)
		if err != nil {
			return nil, err
		}
		line.Ticket = ticket
		line.Optional = i >= len(required)
		lines = append(lines, line)
	}
	return lines, nil
}

// lineMember matches only the known members, because a name may contain "," too.
var lineMember = regexp.MustCompile(`,(variant|any-of|ref|unit-price|shop|tags)=`)

func parseLine(arg string) (client.NewLine, error) {
	values := lineMember.Split(arg, -1)
	line, err := parseUnits(values[0])
	if err != nil {
		return line, err
	}
	for i, member := range lineMember.FindAllStringSubmatch(arg, -1) {
		switch value := values[i+1]; {
		case member[1] == "any-of":
			line.AnyOf = append(line.AnyOf, strings.Split(value, ",")...)
		case member[1] == "variant" && line.Variant == "":
			line.Variant = value
		case member[1] == "ref" && line.Ref == "":
			line.Ref = value
		case member[1] == "tags":
			line.Tags = append(line.Tags, strings.Split(value, ",")...)
		case member[1] == "shop" && line.Shop == "":
			line.Shop = value
		case member[1] == "unit-price" && line.UnitPrice == nil:
			line.UnitPrice, err = parseAmount(value)
			if err != nil {
				return line, usagef("the unit price in %q %v", arg, err)
			}
		default:
			return line, usagef("%q has %s twice; write a line for each", arg, member[1])
		}
	}
	return line, nil
}

// lineName names a line as an argument would. It is one cell of a table, so that the other columns
// have the same positions for every order.
func lineName(sku, variant, ref string) string {
	if variant != "" {
		sku += ",variant=" + variant
	}
	if ref != "" {
		sku += ",ref=" + ref
	}
	return sku
}

// lineWithQty splits an argument at its last "=", and only if digits follow, because a name may
// contain "=" too.
var lineWithQty = regexp.MustCompile(`^(.*)=([0-9]+)(:[^=]*)?$`)

// parseUnits reads SKU[=QTY[:AMOUNT]].
func parseUnits(arg string) (line client.NewLine, err error) {
	match := lineWithQty.FindStringSubmatch(arg)
	if match == nil {
		return client.NewLine{SKU: arg}, nil
	}
	line.SKU = match[1]
	line.Qty, err = strconv.ParseInt(match[2], 10, 64)
	if err != nil || line.Qty < 1 {
		return line, usagef("the quantity in %q must be at least 1, and fit into 63 bits", arg)
	}
	if amount, ok := strings.CutPrefix(match[3], ":"); ok {
		line.Amount, err = parseAmount(amount)
	}
	if err != nil {
		return line, usagef("the amount in %q %v", arg, err)
	}
	return line, nil
}

func parseAmount(text string) (*int64, error) {
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil || n < 0 || n > stock.MaxAmount {
		return nil, fmt.Errorf("must be an integer from 0 to %d; write 19.99 as 1999", int64(stock.MaxAmount))
	}
	return &n, nil
}

// amountFlag returns the value of a flag such as --amount, or nil without that flag.
func amountFlag(cmd *cobra.Command, name string) (amount *int64, err error) {
	if flag := cmd.Flag(name); flag.Changed {
		amount, err = parseAmount(flag.Value.String())
	}
	if err != nil {
		return nil, usagef("--%s %v", name, err)
	}
	return amount, nil
}

// addPricingFlags adds the flags of an order whose lines have unit prices.
func addPricingFlags(cmd *cobra.Command, codes *[]string) {
	cmd.Flags().StringArrayVar(codes, "code", nil, "`CODE` of a promotion, for lines with unit prices; repeatable")
	cmd.Flags().String("expected-total", "", "`AMOUNT` that the buyer has seen; any other total is refused")
}

// orderAmounts returns the values of --amount and --expected-total.
func orderAmounts(cmd *cobra.Command) (amount, total *int64, _ error) {
	amount, amountErr := amountFlag(cmd, "amount")
	total, totalErr := amountFlag(cmd, "expected-total")
	return amount, total, cmp.Or(amountErr, totalErr)
}
