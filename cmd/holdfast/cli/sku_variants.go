package cli

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"holdfast/client"
	"holdfast/stock"
)

func (a *app) variantsCommand(r *remote) *cobra.Command {
	cmd := &cobra.Command{
		Use: "variants SKU", Short: "List or add the sizes or seats of a SKU", Args: exactly("SKU"),
		Example: `  holdfast sku variants shoe
  holdfast sku variants gig --add F12=1,group=stalls --add F13=1,group=stalls`,
		Long: `List the variants of a SKU, in the order of their creation. With --add, first add variants to a SKU
that was created with some. An existing variant keeps its stock. For a whole hall, use 'sku import'.`,
	}
	add := cmd.Flags().StringArray("add", nil, "`NAME=STOCK[,group=GROUP]` of a new variant; repeatable")
	cmd.RunE = r.run(func(ctx context.Context, c *client.Client, args []string) error {
		added, err := parseVariants("add", *add)
		if err == nil && len(added) > 0 {
			_, err = c.AddVariants(ctx, args[0], added)
			a.adviseRetry(err, "")
		}
		if err != nil {
			return err
		}
		variants, err := c.AllVariants(ctx, args[0])
		if err != nil {
			return err
		}
		list := make([]*variantJSON, len(variants))
		for i := range variants {
			list[i] = newVariantJSON(&variants[i])
		}
		return a.print(map[string]any{"variants": list}, variantTable(variants...))
	})
	return cmd
}

// newVariant allows "=" and "," in both names.
var newVariant = regexp.MustCompile(`^(.+?)=([0-9]+)(?:,group=(.+))?$`)

func parseVariants(flag string, args []string) (variants []client.NewVariant, _ error) {
	for _, arg := range args {
		match := newVariant.FindStringSubmatch(arg)
		if match == nil || !utf8.ValidString(arg) {
			return nil, usagef("--%s must be NAME=STOCK or NAME=STOCK,group=GROUP, not %q", flag, arg)
		}
		units, err := strconv.ParseInt(match[2], 10, 64)
		if err != nil || units > stock.MaxStock {
			return nil, usagef("the stock in %q must be at most %d", arg, int64(stock.MaxStock))
		}
		variants = append(variants, client.NewVariant{Variant: match[1], Group: match[3], Stock: units})
	}
	return variants, nil
}

// lastCount returns the totals and the time of the last count of a SKU, or of one of its variants.
func lastCount(ctx context.Context, c *client.Client, sku, variant string) (client.Variant, error) {
	if variant == "" {
		s, err := c.SKU(ctx, sku)
		return client.Variant{SoldTotal: s.SoldTotal, ReturnedTotal: s.ReturnedTotal, CountedAt: s.CountedAt}, err
	}
	all, err := c.AllVariants(ctx, sku)
	if err != nil {
		return client.Variant{}, err
	}
	i := slices.IndexFunc(all, func(v client.Variant) bool { return v.Variant == variant })
	if i < 0 {
		return client.Variant{}, fmt.Errorf("%v: the SKU has no variant %q; list them with 'holdfast sku variants'", stock.VariantNotFound, variant)
	}
	return all[i], nil
}

// variantJSON is a variant with its time in the API's format.
type variantJSON struct {
	client.Variant
	CountedAt apiTime `json:"counted_at"`
}

func newVariantJSON(v *client.Variant) *variantJSON {
	if v == nil {
		return nil
	}
	return &variantJSON{*v, apiTime(v.CountedAt)}
}

func variantTable(variants ...client.Variant) table {
	t := newTable("VARIANT", "GROUP", "STOCK", "AVAILABLE", "HELD", "SOLD", "SOLD TOTAL", "RETURNED TOTAL", "SHORTFALL", "COUNTED AT")
	for _, v := range variants {
		t.add(v.Variant, v.Group, v.Stock, v.Available, v.Held, v.Sold, v.SoldTotal, v.ReturnedTotal, v.Shortfall, &v.CountedAt)
	}
	return t
}

// variantSummary has the variant that was adjusted or counted, or else the number of variants.
func variantSummary(s client.SKU) table {
	if s.Variant != nil {
		return variantTable(*s.Variant)
	}
	t := newTable("VARIANTS")
	if s.VariantCount > 0 {
		t.add(s.VariantCount)
	}
	return t
}
