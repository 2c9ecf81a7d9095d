package cli

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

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
		Use: "list", Short: "Find orders by user, SKU, state, payment or reference", Args: exactly(),
		Example: "  holdfast order list --user ada\n  holdfast order list --payment-id pay-2\n" +
			"  holdfast order list --sku sneaker --state held",
		Long: "List the orders that match all filters, newest first. Orders in memory are current.\n" +
			"--payment-id also finds an order by its refunds, such as that of a double charge.\n" +
			"--source database also finds evicted orders, but may lag. --timeout applies to each page.",
	}
	filter := client.OrderFilter{AllUsers: true}
	f := cmd.Flags()
	f.StringVar(&filter.User, "user", "", "user ID of the buyer")
	f.StringVar(&filter.SKU, "sku", "", "SKU of any line")
	f.StringVar(&filter.State, "state", "", "state of the order, such as held or confirmed")
	f.StringVar(&filter.PaymentID, "payment-id", "", "payment ID from your payment provider")
	f.StringVar(&filter.ClientRef, "client-ref", "", "the shop's reference")
	f.StringVar(&filter.ID, "id", "", "ID of one order, which may have left memory")
	f.StringVar(&filter.Source, "source", "", "where to search: memory or database")
	limit := f.Uint32("limit", 100, "most orders to list; 0 for all")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		for _, name := range []string{"user", "sku", "state", "payment-id", "client-ref", "id"} {
			if f.Changed(name) && f.Lookup(name).Value.String() == "" {
				return usagef("--%s is empty; omit it to match all orders", name)
			}
		}
		return r.stream(cmd.Context(), func(ctx context.Context, c *client.Client) error {
			found, err := findOrders(ctx, c, filter, cmp.Or(int(*limit), math.MaxInt), r.timeout)
			if err != nil {
				return err
			}
			a.noteRefusedPayment(filter.PaymentID, found.Orders)
			return a.printFound(cmd, found)
		})
	}
	return cmd
}

// noteRefusedPayment explains why an order was found although its row shows another payment.
func (a *app) noteRefusedPayment(payment string, found []client.Order) {
	for _, o := range found {
		if payment != "" && o.PaymentID != payment {
			a.note("%s did not buy this order. See whether a refund is still due: holdfast order refunds --order %s", shellWord(payment), o.ID)
		}
	}
}

// findOrders joins pages until it has limit orders.
func findOrders(ctx context.Context, c *client.Client, f client.OrderFilter, limit int, timeout time.Duration) (all client.OrderPage, _ error) {
	err := allPages(func(cursor string) (string, error) {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		page, err := c.Orders(ctx, f, cursor, min(limit-len(all.Orders), listPageSize))
		page.Orders = append(all.Orders, page.Orders...)
		all = page
		if len(all.Orders) >= limit {
			return "", err
		}
		return page.NextCursor, err
	})
	slices.SortStableFunc(all.Orders, func(a, b client.Order) int { return b.CreatedAt.Compare(a.CreatedAt) })
	return all, err
}

func (a *app) printFound(cmd *cobra.Command, found client.OrderPage) error {
	list := []orderJSON{}
	for _, o := range found.Orders {
		list = append(list, newOrderJSON(o))
	}
	more := found.NextCursor != ""
	err := a.print(map[string]any{"orders": list, "source": found.Source, "more": more}, orderTables(found.Orders...)...)
	switch {
	case found.Partial:
		cmd.PrintErrln("More orders may match, also newer ones. Raise --limit, or add a filter.")
	case more:
		cmd.PrintErrln("More orders may match. Raise --limit, or add a filter.")
	case found.OlderInDatabase:
		cmd.PrintErrln("Older orders may have left memory. Find them with --source database.")
	}
	if found.Source == "database" {
		cmd.PrintErrln("This list comes from the database, which may lag.")
	}
	return err
}

type dueRefundJSON struct {
	client.DueRefund
	DueAt apiTime `json:"due_at"`
}

func (a *app) refundsCommand(r *remote) *cobra.Command {
	cmd := &cobra.Command{
		Use: "refunds", Short: "List the refunds that are due, of all SKUs", Args: exactly(),
		Example: "  holdfast order refunds\n  holdfast order refunds --order hmmk7m2q111",
		Long:    "List the refunds that are due, of all SKUs. Pay each back, then run holdfast order refunded.",
	}
	order := cmd.Flags().String("order", "", "list only the refunds of the order with this `ID`")
	cmd.RunE = r.run(func(ctx context.Context, c *client.Client, _ []string) error {
		list := []dueRefundJSON{}
		t := newTable("ID", "SKU", "PAYMENT", "REASON", "DUE", "AMOUNT")
		err := allPages(func(cursor string) (_ string, err error) {
			var page client.RefundPage
			if cmd.Flags().Changed("order") {
				page, err = c.RefundsDueOf(ctx, *order, cursor, listPageSize)
			} else {
				page, err = c.RefundsDue(ctx, cursor, listPageSize)
			}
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
	})
	return cmd
}
