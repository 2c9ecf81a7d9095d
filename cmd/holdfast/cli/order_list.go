package cli

import (
	"context"

	"github.com/spf13/cobra"

	"holdfast/client"
)

// allPages calls fetch with each cursor until the list ends. The API's pages may be empty, which
// would mislead a person.
func allPages(fetch func(cursor string) (next string, err error)) error {
	next, err := fetch("")
	for err == nil && next != "" {
		next, err = fetch(next)
	}
	return err
}

// listPageSize is the API's largest page.
const listPageSize = 1000

func (a *app) orderListCommand(r *remote) *cobra.Command {
	cmd := &cobra.Command{
		Use: "list SKU", Short: "List a user's orders of a SKU, newest first", Args: exactly("SKU"),
		Example: "  holdfast order list sneaker --user ada",
		Long:    "List a user's orders of a SKU, newest first. Orders that have left memory are only in the database.",
	}
	user := cmd.Flags().String("user", "", "user ID of the buyer (required)")
	cmd.RunE = r.run(func(ctx context.Context, c *client.Client, args []string) error {
		if *user == "" {
			return usagef("--user is missing")
		}
		var orders []client.Order
		err := allPages(func(cursor string) (string, error) {
			page, err := c.Orders(ctx, args[0], *user, cursor, listPageSize)
			orders = append(orders, page.Orders...)
			return page.NextCursor, err
		})
		if err != nil {
			return err
		}
		list := []orderJSON{}
		for _, o := range orders {
			list = append(list, newOrderJSON(o))
		}
		return a.print(map[string]any{"orders": list}, orderTables(orders...)...)
	})
	return cmd
}

type dueRefundJSON struct {
	client.DueRefund
	DueAt apiTime `json:"due_at"`
}

func (a *app) refundsCommand(r *remote) *cobra.Command {
	return &cobra.Command{
		Use: "refunds", Short: "List the refunds that are due, of all SKUs", Args: exactly(),
		Example: "  holdfast order refunds",
		Long:    "List the refunds that are due, of all SKUs. Pay each back, then run holdfast order refunded.",
		RunE: r.run(func(ctx context.Context, c *client.Client, _ []string) error {
			list := []dueRefundJSON{}
			t := newTable("ID", "SKU", "PAYMENT", "REASON", "DUE", "AMOUNT")
			err := allPages(func(cursor string) (string, error) {
				page, err := c.RefundsDue(ctx, cursor, listPageSize)
				for _, f := range page.Refunds {
					list = append(list, dueRefundJSON{f, apiTime(f.DueAt)})
					t.add(f.OrderID, f.SKU, f.PaymentID, f.Reason, &f.DueAt, f.Amount)
				}
				return page.NextCursor, err
			})
			if err != nil {
				return err
			}
			return a.print(map[string]any{"refunds": list}, t)
		}),
	}
}
