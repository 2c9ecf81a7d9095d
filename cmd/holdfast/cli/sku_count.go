package cli

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"holdfast/client"
)

func (a *app) countCommand(r *remote) *cobra.Command {
	cmd := &cobra.Command{
		Use: "count SKU", Short: "Set the stock from an absolute count", Args: exactly("SKU"),
		Example: `  holdfast sku count sneaker --on-hand 80
  holdfast sku count sneaker --on-hand 80 --sold-seen 10 --counted-at 2030-01-31T10:00:00Z`,
		Long: `Set the stock from an absolute count. Sales that the count has not seen and held units are
subtracted, and such returns are added, so it is safe during a sale. The later count wins.`,
	}
	f := cmd.Flags()
	variant := f.String("variant", "", "variant to count, whose totals then apply (required if the SKU has variants)")
	onHand := f.Int64("on-hand", 0, "units that belong to no known sale, held units included (required)")
	soldSeen := f.Int64("sold-seen", 0, "the SKU's sold_total that was booked before the count (default: the current one)")
	returnedSeen := f.Int64("returned-seen", 0, "the SKU's returned_total that the count includes (default: all returns until the count)")
	countedAt := f.String("counted-at", "", "time of the count, RFC 3339 (default: now)")
	cmd.RunE = r.run(func(ctx context.Context, c *client.Client, args []string) error {
		at, err := optionalTime("counted-at", *countedAt)
		switch {
		case err != nil:
			return err
		case !f.Changed("on-hand") || *onHand < 0:
			return usagef("--on-hand is missing or negative")
		case *soldSeen < 0, *returnedSeen < 0:
			return usagef("--sold-seen and --returned-seen must not be negative")
		}
		current, err := lastCount(ctx, c, args[0], *variant)
		if err != nil {
			return err
		}
		count := client.Count{OnHand: *onHand, SoldSeen: current.SoldTotal, CountedAt: timeAfter(current.CountedAt)}
		if at != nil {
			count.CountedAt = *at
		}
		if f.Changed("sold-seen") {
			count.SoldSeen = *soldSeen
		} else if at != nil && current.SoldTotal > 0 {
			return usagef("--counted-at needs --sold-seen, the SKU's sold_total at that time; it is %d now", current.SoldTotal)
		}
		if f.Changed("returned-seen") {
			count.ReturnedSeen = returnedSeen
		} else if at == nil {
			count.ReturnedSeen = &current.ReturnedTotal
		}
		return a.printCountedSKU(c.CountVariant(ctx, args[0], *variant, count))
	})
	return cmd
}

// timeAfter returns the current time, or else the first time after last. A count that is made now
// is the later one, even if this machine's clock is behind the cluster's.
func timeAfter(last time.Time) time.Time {
	if now := time.Now(); now.UnixMilli() > last.UnixMilli() {
		return now
	}
	return last.Add(time.Millisecond)
}

// printCountedSKU is like printSKU, but adds what the next count needs.
func (a *app) printCountedSKU(s client.SKU, err error) error {
	if s.Variant != nil { // Its table has these columns.
		return a.printSKUWith(s, err)
	}
	counts := newTable("SOLD TOTAL", "RETURNED TOTAL", "SHORTFALL", "COUNTED AT")
	counts.add(s.SoldTotal, s.ReturnedTotal, s.Shortfall, &s.CountedAt)
	return a.printSKUWith(s, err, counts)
}

func shortfallTable(skus ...client.SKU) table {
	t := newTable("SKU", "SHORTFALL", "HELD", "SOLD", "COUNTED AT")
	for _, s := range skus {
		t.add(s.SKU, s.Shortfall, s.Held, s.Sold, &s.CountedAt)
	}
	return t
}

type shortfallJSON struct {
	Shortfall int64       `json:"shortfall"`
	Orders    []orderJSON `json:"orders"`
}

func (a *app) shortfallCommand(r *remote) *cobra.Command {
	var variant string
	cmd := &cobra.Command{
		Use: "shortfall SKU", Short: "Show what a low count did not cover, and the newest held orders",
		Example: "  holdfast sku shortfall sneaker", Args: exactly("SKU"),
		Long: `Show what a low count did not cover, and the newest held orders. To find the SKUs with a
shortfall, run 'holdfast sku list --shortfall'. 'holdfast sku variants' shows it for each variant.`,
		RunE: r.run(func(ctx context.Context, c *client.Client, args []string) error {
			s, err := c.VariantShortfall(ctx, args[0], variant)
			if err != nil {
				return err
			}
			result := shortfallJSON{Shortfall: s.Shortfall, Orders: []orderJSON{}}
			for _, o := range s.Orders {
				result.Orders = append(result.Orders, newOrderJSON(o))
			}
			tables := []table{newTable("SHORTFALL")}
			tables[0].add(s.Shortfall)
			if len(s.Orders) > 0 {
				tables = append(tables, orderTable(s.Orders...))
			}
			return a.print(result, tables...)
		}),
	}
	cmd.Flags().StringVar(&variant, "variant", "", "variant to show (required if the SKU has variants)")
	return cmd
}
