package cli

import (
	"context"

	"github.com/spf13/cobra"

	"holdfast/client"
)

// withPayment makes cmd require --payment-id and pass it to run with the order's ID.
func withPayment(r *remote, cmd *cobra.Command, run func(ctx context.Context, c *client.Client, id, payment string) error) *cobra.Command {
	payment := cmd.Flags().String("payment-id", "", "payment ID from your payment provider (required)")
	cmd.Args = exactly("ID")
	cmd.RunE = r.run(func(ctx context.Context, c *client.Client, args []string) error {
		if *payment == "" {
			return usagef("--payment-id is missing")
		}
		return run(ctx, c, args[0], *payment)
	})
	return cmd
}

// withCharge is like withPayment, and adds the flags that describe the payment.
func withCharge(r *remote, cmd *cobra.Command, run func(ctx context.Context, c *client.Client, id string, charge client.Charge) error) *cobra.Command {
	revision := cmd.Flags().Int64("revision", 0, "revision of the order that the user was charged for (required if the order was changed)")
	cmd.Flags().String("amount", "", "`AMOUNT` that was paid, in the currency's minor unit; less than the total does not buy")
	return withPayment(r, cmd, func(ctx context.Context, c *client.Client, id, payment string) error {
		amount, err := amountFlag(cmd, "amount")
		if err != nil {
			return err
		}
		return run(ctx, c, id, client.Charge{PaymentID: payment, Amount: amount, Revision: *revision})
	})
}

func (a *app) confirmCommand(r *remote) *cobra.Command {
	return withCharge(r, &cobra.Command{
		Use: "confirm ID", Short: "Record the payment of an order",
		Example: "  holdfast order confirm hmmk7m2q111 --payment-id pay-1 --amount 4750",
	}, func(ctx context.Context, c *client.Client, id string, charge client.Charge) error {
		o, err := c.Confirm(ctx, id, charge)
		a.adviseRetry(err, "")
		return a.printOrder(o, err)
	})
}

func (a *app) payCommand(r *remote) *cobra.Command {
	return withCharge(r, &cobra.Command{
		Use: "pay ID", Short: "Report a payment, which buys the order or is due for a refund",
		Example: "  holdfast order pay hmmk7m2q111 --payment-id pay-1 --amount 4750",
	}, func(ctx context.Context, c *client.Client, id string, charge client.Charge) error {
		p, err := c.ReportPayment(ctx, id, charge)
		a.adviseRetry(err, "")
		if err != nil {
			return err
		}
		t := newTable("RESULT", "REASON", "LATE", "PAYMENT", "REFUNDED", "ID", "STATE")
		t.add(p.Result, p.Reason, p.Late, p.PaymentID, p.RefundedAt, p.Order.ID, p.Order.State)
		return a.print(newPaymentJSON(p), t)
	})
}

func (a *app) refundedCommand(r *remote) *cobra.Command {
	cmd := &cobra.Command{
		Use: "refunded ID", Short: "Record that a refund was paid",
		Example: "  holdfast order refunded hmmk7m2q111 --payment-id pay-2",
	}
	reason := cmd.Flags().String("reason", "", "reason, recorded in the audit log")
	return withPayment(r, cmd, func(ctx context.Context, c *client.Client, id, payment string) error {
		f, err := c.WithReason(*reason).MarkRefunded(ctx, id, payment)
		a.adviseRetry(err, "")
		if err != nil {
			return err
		}
		t := newTable("PAYMENT", "REASON", "REFUNDED")
		t.add(f.PaymentID, f.Reason, &f.RefundedAt)
		return a.print(refundJSON{f, apiTime(f.RefundedAt)}, t)
	})
}

// paymentJSON is a payment in the API's format.
type paymentJSON struct {
	client.Payment
	RefundedAt *apiTime `json:"refunded_at,omitempty"`
	Order      any      `json:"order"`
}

func newPaymentJSON(p client.Payment) paymentJSON {
	var order any = newOrderJSON(p.Order)
	if p.Order.State == "" {
		order = map[string]string{"id": p.Order.ID}
	}
	return paymentJSON{p, (*apiTime)(p.RefundedAt), order}
}

type refundJSON struct {
	client.Refund
	RefundedAt apiTime `json:"refunded_at"`
}
