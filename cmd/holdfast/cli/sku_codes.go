package cli

import (
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"holdfast/client"
	"holdfast/cmd/holdfast/skucsv"
	"holdfast/stock"
)

// importedCodes is the result of sku codes.
type importedCodes struct {
	SKU        string `json:"sku"`
	Added      int    `json:"added"`
	Existing   int    `json:"existing"`
	Duplicates int    `json:"duplicates"`
}

func (a *app) codesCommand(r *remote) *cobra.Command {
	cmd := &cobra.Command{
		Use: "codes SKU FILE", Short: "Import single-use codes", Args: exactly("SKU", "FILE"),
		Example: `  holdfast sku codes welcome codes.txt
  holdfast sku codes welcome newsletter.csv --column Code`,
		Long: `Add single-use codes to a SKU, and create the SKU if it does not exist. FILE has one code per line,
and is standard input if it is -. A promotion then names the SKU as its coupon.

A code that the SKU already has is not changed, so a used code stays used, and repeating the command
is safe. 'sku variants' lists the codes.`,
	}
	column := cmd.Flags().String("column", "", "`HEADER` of the column with the codes (default: FILE has no header)")
	encoding := cmd.Flags().String("encoding", "utf-8", encodingUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		codes, err := parseInput(a.In, args[1], func(in io.Reader) (*skucsv.Codes, error) { return skucsv.ParseCodes(in, *encoding, *column) })
		if err != nil {
			return exitWith(ExitUsage, err)
		}
		if codes.Duplicates > 0 {
			a.note("warning: the file repeats codes, such as %q; each works only once, in any spelling", codes.FirstDuplicate)
		}
		return r.stream(cmd.Context(), func(ctx context.Context, c *client.Client) error {
			added, err := importCodes(ctx, c, args[0], codes.Unique)
			if err != nil {
				return err
			}
			result := importedCodes{args[0], added, len(codes.Unique) - added, codes.Duplicates}
			t := newTable("SKU", "ADDED", "EXISTING", "DUPLICATES")
			t.add(result.SKU, result.Added, result.Existing, result.Duplicates)
			return a.print(result, t)
		})
	}
	return cmd
}

// importCodes returns the number of new codes.
func importCodes(ctx context.Context, c *client.Client, sku string, codes []string) (int, error) {
	s, err := c.SKU(ctx, sku) // without retries, so that a wrong address fails at once
	c = c.Retrying(client.RetryPolicy{WaitForLeader: true})
	var existing []client.Variant
	switch {
	case client.CodeOf(err) == stock.SKUNotFound.String():
		s, err = c.CreateSKU(ctx, client.SKUSpec{SKU: sku, Codes: true})
	case err != nil:
	case !s.Codes:
		err = fmt.Errorf("the SKU %s was not created for codes, which cannot be changed; choose another name", shellWord(sku))
	default:
		existing, err = c.AllVariants(ctx, sku)
	}
	if err != nil {
		return 0, err
	}
	added := newCodes(codes, existing)
	if len(existing)+len(added) > stock.MaxVariants {
		return 0, fmt.Errorf("the SKU has %d codes, and %d more would exceed the limit of %d; import them into another SKU",
			len(existing), len(added), stock.MaxVariants)
	}
	for part := range slices.Chunk(added, client.MaxVariantsPerRequest) {
		if _, err := c.IfID(s.ID).AddVariants(ctx, sku, part); err != nil {
			// Without %w, because ExitUnreachable would promise that nothing was sent.
			return 0, fmt.Errorf("%v\nThe import is incomplete. Running the same command again is safe", err)
		}
	}
	return len(added), nil
}

func newCodes(codes []string, existing []client.Variant) (variants []client.NewVariant) {
	known := make(map[string]bool, len(existing))
	for _, v := range existing {
		known[v.Variant] = true
	}
	for _, code := range codes {
		if !known[code] {
			variants = append(variants, client.NewVariant{Variant: code, Stock: 1})
		}
	}
	return variants
}
