package cli

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"holdfast/client"
)

func (a *app) orderCommand() *cobra.Command {
	r := &remote{credentials: credentials{env: a.Env}}
	cmd := groupCommand("order", "Place and manage orders", "  holdfast order place sneaker --user ada",
		r.withRecoveryFlag(a.placeCommand(r)), r.withRecoveryFlag(a.orderUpdateCommand(r)),
		a.confirmCommand(r), r.withRecoveryFlag(a.payCommand(r)), a.refundedCommand(r),
		a.cancelCommand(r), a.returnCommand(r), a.orderListCommand(r), a.refundsCommand(r))
	cmd.AddCommand(&cobra.Command{
		Use: "get ID", Short: "Show an order", Args: exactly("ID"),
		Example: "  holdfast order get hmmk7m2q111",
		RunE: r.run(func(ctx context.Context, c *client.Client, args []string) error {
			return a.printOrder(c.Order(ctx, args[0]))
		}),
	}, &cobra.Command{
		Use: "outcome SKU KEY", Short: "Look up the outcome of an idempotency key", Args: exactly("SKU", "KEY"),
		Example: "  holdfast order outcome sneaker cart-17",
		Long:    "Look up the outcome of an idempotency key. If its order is in flight, wait for the result.",
		RunE: r.run(func(ctx context.Context, c *client.Client, args []string) error {
			return a.printOutcome(c.Outcome(ctx, args[0], args[1]))
		}),
	}, &cobra.Command{
		Use: "fence SKU KEY", Short: "Make the outcome of an idempotency key final", Args: exactly("SKU", "KEY"),
		Example: "  holdfast order fence sneaker cart-17",
		Long:    "Show the order placed with KEY. If there is none, block the key so that a late request is refused.",
		RunE: r.run(func(ctx context.Context, c *client.Client, args []string) error {
			return a.printOutcome(c.Fence(ctx, args[0], args[1]))
		}),
	})
	r.public(cmd)
	return cmd
}

const placeExamples = `  holdfast order place sneaker --user ada
  holdfast order place sneaker --user ada --qty 2 --key cart-17 --retry
  holdfast order place shoe --variant 42 --user ada
  holdfast order place gig --any-of stalls,balcony --qty 2 --user ada
  holdfast order place sneaker cap=2 --optional socks --user ada
  holdfast order place shoe=1:6000,variant=42 cap=2:3000 --user ada
  holdfast order place cap=2,unit-price=2500 --code hello --expected-total 4750 --user ada
  holdfast order place ticket --user ada --wave members --waitlist`

const placeHelp = `Place an order. Several lines are held together or not at all.
AMOUNT is what the buyer pays for all units of a line, in the currency's minor unit, such as cents.
A line can end in ,variant=NAME or ,any-of=NAMES, and in ,ref=LABEL.
With ,unit-price=AMOUNT on every line, the promotions apply; they also see ,shop=NAME and ,tags=NAMES.
Repeating the command with the same --key never creates a second order.
It fails if the key's order has expired or lost, or was cancelled or returned.
Without --key, a new key is generated and printed before the request is sent.`

func (a *app) placeCommand(r *remote) *cobra.Command {
	cmd := &cobra.Command{
		Use: "place SKU[=QTY[:AMOUNT]]...", Short: "Place an order", Args: cobra.ArbitraryArgs,
		Example: placeExamples, Long: placeHelp,
	}
	var order client.NewOrder
	var selected selection
	f := cmd.Flags()
	f.StringVar(&order.User, "user", "", "user ID of the buyer (required)")
	f.Int64Var(&order.Qty, "qty", 1, "number of units, for an order of one SKU")
	f.String("amount", "", "`AMOUNT` that the buyer pays for all units, for an order of one SKU")
	f.StringArrayVar(&selected.variants, "variant", nil, "`NAME` of a size or seat, for an order of one SKU; repeat it for a line each")
	f.StringSliceVar(&selected.anyOf, "any-of", nil, "`NAMES` of variants or groups to fill the quantity from, best first")
	f.StringVar(&selected.ref, "ref", "", "your label for the line, for an order of one SKU")
	optional := f.StringArray("optional", nil, "`SKU[=QTY[:AMOUNT]]` to leave out if it is refused; repeatable")
	f.StringVar(&order.ClientRef, "client-ref", "", "your own reference, stored with the order")
	f.StringVar(&order.Ticket, "ticket", "", "queue ticket of the user, for a SKU with a queue")
	score := f.Int64("score", 0, "rank of the entry, for a SKU with the allocation score; the highest wins")
	f.StringVar(&order.Wave, "wave", "", "name of the user's wave, for a SKU with waves")
	f.BoolVar(&order.Waitlist, "waitlist", false, "wait for units as an entry, instead of being refused for stock")
	addPricingFlags(cmd, &order.Codes)
	ttl := f.Duration("hold-ttl", 0, "time until this order expires (default: the SKU's)")
	keyFlag := f.String("key", "", "idempotency key (default: generated)")
	retry := f.Bool("retry", false, "retry with the same key until the outcome is known or --timeout expires")
	cmd.RunE = r.run(func(ctx context.Context, c *client.Client, args []string) error {
		var err error
		order.Amount, order.ExpectedTotal, err = orderAmounts(cmd)
		if err != nil {
			return err
		}
		order.HoldTTLMS, err = optionalMilliseconds("hold-ttl", *ttl)
		switch {
		case err != nil:
			return err
		case len(args) == 0:
			return usagef("SKU is missing")
		case order.User == "":
			return usagef("--user is missing")
		case order.Qty < 1:
			return usagef("--qty must be at least 1")
		case *score < math.MinInt32 || *score > math.MaxInt32:
			return usagef("--score must be %d to %d", math.MinInt32, math.MaxInt32)
		}
		order.Score = int32(*score)
		if err := setLines(&order, args, *optional, selected, f.Changed("qty")); err != nil {
			return err
		}
		if !*retry {
			c = c.Retrying(client.RetryPolicy{Attempts: 1, AttemptTimeout: r.timeout})
		}
		key := a.idempotencyKey(*keyFlag)
		got, err := c.PlaceOrderUntilKnown(ctx, key, order)
		if client.IsUnknown(err) {
			a.explainUnknownOrder(r, order.Coordinator(), key)
		}
		if err != nil {
			return err
		}
		a.noteDropped(got.Order)
		if !got.Replayed { // The promotions may have changed since the first attempt.
			a.noteUnusedCodes(ctx, c, got.Order, client.QuoteRequest{Lines: goodsOf(order), Codes: order.Codes, Waitlist: order.Waitlist})
		}
		return a.print(placedJSON{key, got.Replayed, newOrderJSON(got.Order)}, orderTables(got.Order)...)
	})
	return cmd
}

func (a *app) noteDropped(o client.Order) {
	for _, line := range o.Dropped {
		a.note("The optional line %s was refused: %s.", shellWord(lineName(line.SKU, line.Variant, line.Ref)), line.Code)
	}
}

// noteUnusedCodes quotes the request that gave o its price, because an order does not list unknown
// codes or skipped promotions.
func (a *app) noteUnusedCodes(ctx context.Context, c *client.Client, o client.Order, request client.QuoteRequest) {
	if len(request.Codes) == 0 {
		return
	}
	request.User = o.User
	request.OrderID = o.ID
	quote, err := c.Quote(ctx, request)
	if err != nil {
		a.note("The codes could not be checked, so look at the order's discounts: %v", err)
		return
	}
	for _, code := range quote.UnknownCodes {
		a.note("The code %q is unknown, and gave no discount.", code)
	}
	for _, skipped := range quote.Skipped {
		a.note("The promotion %s was skipped: %s.", skipped.Promotion, skipped.Reason)
	}
}

func (a *app) explainUnknownOrder(r *remote, sku, key string) {
	args := shellWord(sku) + " " + shellWord(key)
	if r.addr != defaultAddr {
		args += " --addr " + shellWord(r.addr)
	}
	a.note("The outcome is unknown: the order may have been placed, or may still be in flight.")
	a.note("  look it up:     holdfast order outcome %s", args)
	a.note("  make it final:  holdfast order fence %s", args)
	a.note("  or retry with --key %s: the same key never takes stock twice.", shellWord(key))
}

func (a *app) orderUpdateCommand(r *remote) *cobra.Command {
	cmd := &cobra.Command{
		Use: "update ID", Short: "Change the lines or extend the deadline of an unpaid order", Args: exactly("ID"),
		Example: `  holdfast order update hmmk7m2q111 --qty 2
  holdfast order update hmmk7m2q111 --revision 2 --line sneaker=2 --line cap
  holdfast order update hmmk7m2q111 --line gig,variant=F12 --line gig,any-of=stalls`,
		Long: `Change the lines or extend the deadline of an unpaid order. --line and --optional name all lines
that the order has afterwards. If the change is refused, the order keeps its units.
Nothing about a price is inherited, so repeat all amounts, or all unit prices and codes.`,
	}
	var patch client.OrderPatch
	f := cmd.Flags()
	f.Int64Var(&patch.Qty, "qty", 0, "new number of units, for an order with one line")
	f.String("amount", "", "new `AMOUNT` for all units, for an order with one line")
	f.StringVar(&patch.Variant, "variant", "", "new size or seat, for an order with one line")
	f.Int64Var(&patch.Revision, "revision", 1, "current revision of the order, which the change replaces")
	required := f.StringArray("line", nil, "`SKU[=QTY[:AMOUNT]]` that the order has afterwards; repeatable")
	optional := f.StringArray("optional", nil, "`SKU[=QTY[:AMOUNT]]` like --line, but its refusal does not fail the change")
	ticket := f.String("ticket", "", "queue ticket of the user, for a new line with a queue")
	addPricingFlags(cmd, &patch.Codes)
	f.StringVar(&patch.Reason, "reason", "", "reason, recorded in the audit log")
	expires := f.String("expires-at", "", "later deadline, RFC 3339")
	cmd.RunE = r.run(func(ctx context.Context, c *client.Client, args []string) error {
		var err error
		patch.Amount, patch.ExpectedTotal, err = orderAmounts(cmd)
		if err != nil {
			return err
		}
		patch.Lines, err = parseLines(*required, *optional, *ticket)
		if err != nil {
			return err
		}
		switch at, err := optionalTime("expires-at", *expires); {
		case err != nil:
			return err
		case f.Changed("qty") && patch.Qty < 1:
			return usagef("--qty must be at least 1")
		case patch.Revision < 1:
			return usagef("--revision must be at least 1")
		case patch.Qty > 0 && patch.Lines != nil:
			return usagef("--qty cannot be combined with --line or --optional; write SKU=QTY instead")
		case patch.Amount != nil && patch.Lines != nil:
			return usagef("--amount cannot be combined with --line or --optional; write SKU=QTY:AMOUNT instead")
		case patch.Variant != "" && patch.Lines != nil:
			return usagef("--variant cannot be combined with --line or --optional; write SKU,variant=NAME instead")
		case at != nil:
			patch.ExpiresAt = *at
		case patch.Qty == 0 && patch.Amount == nil && patch.Variant == "" && patch.Lines == nil:
			return usagef("nothing to change: pass --line, --variant, --qty, --amount or --expires-at")
		}
		o, err := c.UpdateOrder(ctx, args[0], patch)
		a.adviseRetry(err, "")
		a.noteDropped(o)
		if err == nil {
			a.noteUnusedCodes(ctx, c, o, client.QuoteRequest{Lines: patch.Lines, Codes: patch.Codes})
		}
		return a.printOrder(o, err)
	})
	return cmd
}

func (a *app) cancelCommand(r *remote) *cobra.Command {
	cmd := &cobra.Command{
		Use: "cancel ID", Short: "Cancel an unpaid order", Args: exactly("ID"),
		Example: `  holdfast order cancel hmmk7m2q111 --reason "changed my mind"`,
	}
	reason := cmd.Flags().String("reason", "", "reason, recorded in the log")
	cmd.RunE = r.run(func(ctx context.Context, c *client.Client, args []string) error {
		o, err := c.Cancel(ctx, args[0], *reason)
		a.adviseRetry(err, "")
		return a.printOrder(o, err)
	})
	return cmd
}

func (a *app) returnCommand(r *remote) *cobra.Command {
	cmd := &cobra.Command{
		Use: "return ID", Short: "Return units of a confirmed order", Args: exactly("ID"),
		Example: `  holdfast order return hmmk7m2q111
  holdfast order return hmmk7m2q111 --qty 1 --discard --key rma-7`,
	}
	var units client.ReturnUnits
	f := cmd.Flags()
	f.StringVar(&units.SKU, "sku", "", "SKU of the line to return (default: all lines)")
	f.StringVar(&units.Variant, "variant", "", "variant of the line to return")
	ref := f.String("ref", "", `label of the line to return; "" selects the line without one`)
	f.Int64Var(&units.Qty, "qty", 0, "number of units (default: all remaining)")
	f.StringVar(&units.Reason, "reason", "", "reason, recorded in the audit log")
	f.BoolVar(&units.Discard, "discard", false, "remove the units from stock instead of selling them again")
	keyFlag := f.String("key", "", "idempotency key (default: generated)")
	cmd.RunE = r.run(func(ctx context.Context, c *client.Client, args []string) error {
		if f.Changed("qty") && units.Qty < 1 {
			return usagef("--qty must be at least 1")
		}
		if f.Changed("variant") && units.Variant == "" { // It would return all lines.
			return usagef("--variant must not be empty")
		}
		units.Ref = ifChanged(f, "ref", *ref)
		key := a.idempotencyKey(*keyFlag)
		o, err := c.Return(ctx, key, args[0], units)
		a.adviseRetry(err, key)
		return a.printOrder(o, err)
	})
	return cmd
}

// orderJSON is an order with times in the API's format.
type orderJSON struct {
	client.Order
	ExpiresAt *apiTime `json:"expires_at,omitempty"`
	CreatedAt apiTime  `json:"created_at"`
	UpdatedAt apiTime  `json:"updated_at"`
	WonAt     *apiTime `json:"won_at,omitempty"`
	LostAt    *apiTime `json:"lost_at,omitempty"`
}

func newOrderJSON(o client.Order) orderJSON {
	return orderJSON{o, (*apiTime)(o.ExpiresAt), apiTime(o.CreatedAt), apiTime(o.UpdatedAt), (*apiTime)(o.WonAt), (*apiTime)(o.LostAt)}
}

type placedJSON struct {
	Key      string `json:"key"`
	Replayed bool   `json:"replayed"`
	orderJSON
}

type outcomeJSON struct {
	Outcome string     `json:"outcome"`
	Order   *orderJSON `json:"order,omitempty"`
}

// orderTable has a row for each line.
func orderTable(orders ...client.Order) table {
	t := newTable("ID", "SKU", "USER", "QTY", "RETURNED", "STATE", "MODE", "PAYMENT", "REVISION", "CREATED", "EXPIRES", "INDEX")
	for _, o := range orders {
		for _, line := range o.Lines {
			t.add(o.ID, lineName(line.SKU, line.Variant, line.Ref), o.User, line.Qty, line.ReturnedQty, o.State, o.Mode, o.PaymentID, o.Revision,
				&o.CreatedAt, o.ExpiresAt, o.AsOfIndex)
		}
	}
	return t
}

// amountTables has the lines with an amount, the totals, and the refund of a return.
func amountTables(orders []client.Order) (amounts, totals, refunds table) {
	amounts = newTable("ID", "SKU", "KIND", "UNIT PRICE", "DISCOUNTS", "AMOUNT")
	totals = newTable("ID", "TOTAL", "PAID")
	refunds = newTable("ID", "REFUND")
	for _, o := range orders {
		for _, line := range o.Lines {
			if line.Amount != nil {
				amounts.add(o.ID, lineName(line.SKU, line.Variant, line.Ref), line.Kind, line.UnitPrice, joinDiscounts(line.Discounts), line.Amount)
			}
		}
		if o.Total != nil || o.PaidAmount != nil {
			totals.add(o.ID, o.Total, o.PaidAmount)
		}
		if o.RefundAmount != nil {
			refunds.add(o.ID, o.RefundAmount)
		}
	}
	return amounts, totals, refunds
}

func joinDiscounts(discounts []client.Discount) string {
	var parts []string
	for _, d := range discounts {
		parts = append(parts, fmt.Sprintf("%s=%d", d.Promotion, d.Amount))
	}
	return strings.Join(parts, ",")
}

// orderTables adds tables for the orders with a score, a wave, a win, a loss or amounts.
func orderTables(orders ...client.Order) []table {
	t := newTable("ID", "SCORE", "WAVE", "INCENTIVE", "WON", "LOST")
	for _, o := range orders {
		if o.Score != 0 || o.Wave != "" || o.WonAt != nil || o.LostAt != nil {
			t.add(o.ID, o.Score, o.Wave, o.Incentive, o.WonAt, o.LostAt)
		}
	}
	amounts, totals, refunds := amountTables(orders)
	return withRows(orderTable(orders...), t, amounts, totals, refunds)
}

func (a *app) printOrder(o client.Order, err error) error {
	if err != nil {
		return err
	}
	return a.print(newOrderJSON(o), orderTables(o)...)
}

func (a *app) printOutcome(outcome client.Outcome, err error) error {
	if err != nil {
		return err
	}
	var o client.Order
	result := outcomeJSON{Outcome: outcome.Outcome}
	if outcome.Order != nil {
		o = *outcome.Order
		result.Order = new(newOrderJSON(o))
	}
	t := newTable("OUTCOME", "ID", "SKU", "USER", "STATE")
	var skus []string
	for _, line := range o.Lines {
		skus = append(skus, line.SKU)
	}
	t.add(outcome.Outcome, o.ID, strings.Join(slices.Compact(skus), ","), o.User, o.State)
	return a.print(result, t)
}

func (a *app) userCommand() *cobra.Command {
	const example = "  holdfast user erase ada"
	r := &remote{credentials: credentials{env: a.Env}}
	cmd := groupCommand("user", "Erase users", example, &cobra.Command{
		Use: "erase NAME", Short: "Remove a user's name from all orders", Args: exactly("NAME"), Example: example,
		Long: "Remove a user's name from all orders, in memory and in the database. The orders remain, and\n" +
			"the user's limits start again. The user's entries in raffles and waitlists are cancelled.\n" +
			"This cannot be undone. The exit code is 1 if no SKU has the name. After any other error,\n" +
			"repeat the command.",
		RunE: r.run(func(ctx context.Context, c *client.Client, args []string) error {
			e, err := c.EraseUser(ctx, args[0])
			if err != nil {
				return err
			}
			result := newTable("RESULT", "SKUS", "ORDERS", "CANCELLED ENTRIES", "UNPAID ORDERS")
			result.add(e.Result, e.SKUs, e.Orders, e.CancelledEntries, e.UnpaidOrders)
			if err := a.print(e, result); err != nil || e.SKUs > 0 {
				return err
			}
			return errors.New("no SKU has this name; check its spelling and its capital letters. If it is right, " +
				"it was removed earlier, or only the database has it, where the next flush removes it")
		}),
	})
	r.admin(cmd)
	return cmd
}
