package cli

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"holdfast/api/monitor/explain"
	"holdfast/api/operator"
	"holdfast/client"
)

func (a *app) explainCommand() *cobra.Command {
	r := &remote{credentials: credentials{env: a.Env}}
	cmd := &cobra.Command{
		Use: "explain ORDER|SKU", Short: "Show what happened to an order, or why a user got no unit", Args: exactly("ORDER or SKU"),
		Example: `  holdfast explain sneaker --user ada
  holdfast explain sneaker --key cart-1
  holdfast explain hmmk7m2q111`,
		Long: `Combine the change feed with the refusals that the nodes keep in memory. A key with the role read
is enough. Warnings name the facts that may be missing. The search takes at most --timeout.`,
	}
	var q explain.Query
	cmd.Flags().StringVar(&q.User, "user", "", "user whose orders and refusals to show")
	cmd.Flags().StringVar(&q.Key, "key", "", "idempotency key of an accepted order")
	r.admin(cmd)
	cmd.RunE = r.run(func(ctx context.Context, c *client.Client, args []string) error {
		switch {
		case q.User != "" && q.Key != "":
			return usagef("--user and --key cannot be combined")
		case q.User != "" || q.Key != "":
			q.SKU = args[0]
		default:
			q.Order = args[0]
		}
		x, err := operator.Explain(ctx, c, q)
		if client.CodeOf(err) == "invalid_value" && q.Order != "" {
			return usagef("%q is not an order ID; a SKU needs --user or --key", q.Order)
		} else if err != nil {
			return err
		}
		return a.printExplanation(&x, q.User != "")
	})
	return cmd
}

func (a *app) printExplanation(x *explain.Explanation, hasRefusals bool) error {
	if a.output == "json" {
		return a.print(x)
	}
	lines := []string{x.Verdict + ": " + x.Summary}
	for _, warning := range x.Warnings {
		lines = append(lines, "warning: "+warning)
	}
	if hasRefusals {
		lines = append(lines, "Refusals are recorded since "+showTime(&x.RefusalsSince.Time)+".")
	}
	if _, err := fmt.Fprintln(a.Out, strings.Join(lines, "\n")); err != nil || len(x.Facts) == 0 {
		return err
	}
	fmt.Fprintln(a.Out)
	t := newTable("TIME", "FACT", "ORDER", "DETAIL")
	for _, f := range x.Facts {
		t.add(&f.At.Time, f.Type, f.Order, factDetail(f))
	}
	return a.print(nil, t)
}

func factDetail(f explain.Fact) string {
	if f.FirstAt != nil {
		return fmt.Sprintf("%s, %d on %s since %s", f.Code, f.Count, f.Node, showTime(&f.FirstAt.Time))
	}
	var parts []string
	for _, line := range f.Lines {
		parts = append(parts, line.String())
	}
	if f.Won {
		parts = append(parts, "won")
	}
	if f.Qty > 0 && len(f.Lines) == 0 {
		parts = append(parts, fmt.Sprint("qty ", f.Qty))
	}
	if f.Score != 0 {
		parts = append(parts, fmt.Sprint("score ", f.Score))
	}
	if f.Wave != "" {
		parts = append(parts, "wave "+f.Wave)
	}
	if f.Incentive > 0 {
		parts = append(parts, fmt.Sprint("incentive ", f.Incentive))
	}
	if f.ExpiresAt != nil {
		parts = append(parts, "until "+showTime(&f.ExpiresAt.Time))
	}
	if f.PaymentID != "" {
		parts = append(parts, "payment "+f.PaymentID)
	}
	if f.Owner != "" {
		parts = append(parts, "key "+f.Owner)
	}
	if f.Late {
		parts = append(parts, "late")
	}
	if f.Reason != "" {
		parts = append(parts, f.Reason)
	}
	if f.SKUDeleted {
		parts = append(parts, "deleted SKU")
	}
	return strings.Join(parts, ", ")
}
