package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"holdfast/client"
	"holdfast/cmd/holdfast/skucsv"
	"holdfast/stock"
)

// unfreezeConns lets several SKUs share an fsync, and leaves most admin connections to others.
const unfreezeConns = 8

func (a *app) unfreezeCommand(r *remote) *cobra.Command {
	cmd := &cobra.Command{
		Use: "unfreeze [SKU]", Short: "Resume accepting orders",
		Example: "  holdfast sku unfreeze sneaker\n  holdfast sku unfreeze --file promoted/promotion.csv",
		Long: `Resume accepting orders for one SKU, or for all SKUs in a file, such as the promotion.csv of
'holdfast cluster promote'. If a SKU of the file is missing or broken, the others are still reopened,
and the exit code is 1.`,
	}
	reason := cmd.Flags().String("reason", "", "reason, recorded in the audit log")
	file := cmd.Flags().String("file", "", "CSV file with the columns sku and withheld, instead of SKU")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		switch {
		case *file != "" && len(args) > 0:
			return usagef("SKU and --file both name what to unfreeze: choose one")
		case *file != "":
			return a.unfreezeFile(cmd.Context(), *r, *file, *reason)
		}
		if err := exactly("SKU")(cmd, args); err != nil {
			return err
		}
		return r.call(cmd.Context(), func(ctx context.Context, c *client.Client) error {
			return a.printCountedSKU(c.WithReason(*reason).Unfreeze(ctx, args[0]))
		})
	}
	return cmd
}

func (a *app) unfreezeFile(ctx context.Context, r remote, path, reason string) error {
	f, err := os.Open(path)
	if err != nil {
		return usagef("--file: %w", err)
	}
	defer f.Close()
	skus, err := skucsv.ReadNames(f)
	if err != nil {
		return usagef("--file %s: %w", path, err)
	}
	r.conns = unfreezeConns
	return r.stream(ctx, func(ctx context.Context, c *client.Client) error {
		done, skipped, err := unfreezeAll(ctx, c.WithReason(reason).Retrying(client.RetryPolicy{}), skus)
		if err != nil {
			a.note("Stopped after %d of %d SKUs. Running the same command again is safe.", done, len(skus))
			return err
		}
		total := newTable("UNFROZEN", "SKIPPED")
		list := newTable("SKIPPED SKU")
		total.add(done, len(skipped))
		for _, sku := range skipped {
			list.add(sku)
		}
		err = a.print(jsonObject{"unfrozen": done, "skipped": skipped}, withRows(total, list)...)
		if err == nil && len(skipped) > 0 {
			return fmt.Errorf("%d of %d SKUs do not exist or are broken; 'holdfast sku get' shows which", len(skipped), len(skus))
		}
		return err
	})
}

// unfreezeAll skips missing and broken SKUs, and stops at any other error.
func unfreezeAll(ctx context.Context, c *client.Client, skus []string) (done int, skipped []string, err error) {
	skipped = []string{}
	var mu sync.Mutex // guards done and skipped
	calls, running := errgroup.WithContext(ctx)
	calls.SetLimit(unfreezeConns)
	for _, sku := range skus {
		calls.Go(func() error {
			if running.Err() != nil {
				return errors.New("interrupted")
			}
			_, err := c.Unfreeze(running, sku)
			mu.Lock()
			defer mu.Unlock()
			switch code := client.CodeOf(err); {
			case err == nil:
				done++
			case code == stock.SKUNotFound.String(), code == stock.Frozen.String():
				skipped = append(skipped, sku)
			default:
				return fmt.Errorf("SKU %q: %w", sku, err)
			}
			return nil
		})
	}
	err = calls.Wait()
	slices.Sort(skipped)
	return done, skipped, err
}
