package cli

import (
	"context"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"holdfast/client"
)

func (a *app) skuCommand() *cobra.Command {
	r := &remote{credentials: credentials{env: a.Env}}
	cmd := groupCommand("sku", "Create and manage SKUs", "  holdfast sku create sneaker --stock 500 --limit-per-user 1",
		a.createCommand(r), a.updateCommand(r), a.adjustCommand(r), a.skuListCommand(r))
	var reason string
	add := func(name, short string, call func(*client.Client, context.Context, string) (client.SKU, error)) *pflag.FlagSet {
		sub := &cobra.Command{
			Use: name + " SKU", Short: short, Example: "  holdfast sku " + name + " sneaker", Args: exactly("SKU"),
			RunE: r.run(func(ctx context.Context, c *client.Client, args []string) error {
				return a.printSKU(call(c.WithReason(reason), ctx, args[0]))
			}),
		}
		cmd.AddCommand(sub)
		return sub.Flags()
	}
	add("get", "Show a SKU", (*client.Client).SKU)
	add("freeze", "Stop accepting orders; existing holds can still be confirmed or cancelled", (*client.Client).Freeze).
		StringVar(&reason, "reason", "", "reason, recorded in the audit log")
	add("unfreeze", "Resume accepting orders", (*client.Client).Unfreeze).
		StringVar(&reason, "reason", "", "reason, recorded in the audit log")
	r.admin(cmd)
	return cmd
}

// skuFlags are the flags shared by sku create and sku update.
type skuFlags struct {
	client.SKUSpec
	ttl, maxHold, latePayment, think time.Duration
	opens, closes                    string
}

// register uses the current values as defaults.
func (s *skuFlags) register(f *pflag.FlagSet) {
	f.DurationVar(&s.ttl, "hold-ttl", s.ttl, "time until an unpaid order expires")
	f.DurationVar(&s.maxHold, "max-hold", 0, "longest hold that an order may request (0: --hold-ttl)")
	f.DurationVar(&s.latePayment, "late-payment", 0, "time in which a payment can still buy an expired order")
	f.Int64Var(&s.LimitPerUser, "limit-per-user", 0, "maximum units per user (0: no limit)")
	f.Int64Var(&s.MaxQty, "max-qty", s.MaxQty, "maximum units per order")
	f.StringVar(&s.opens, "opens-at", "", "start of the sale, RFC 3339")
	f.StringVar(&s.closes, "closes-at", "", "end of the sale, RFC 3339")
	f.BoolVar(&s.Hot, "hot", false, "run the SKU in a dedicated actor, for high demand")
	f.BoolVar(&s.Queue, "queue", false, "require an active queue ticket for orders; needs --limit-per-user")
	f.DurationVar(&s.think, "think", 0, "minimum time to join the queue from a browser, at least 1s (0: none)")
	f.Int64Var(&s.MaxUnpaid, "max-unpaid", 0, "maximum unpaid orders per user (0: no limit)")
}

// parse converts the time flags into the fields of SKUSpec.
func (s *skuFlags) parse(f *pflag.FlagSet) (err error) {
	s.HoldTTLMS, err = milliseconds("hold-ttl", s.ttl)
	if err != nil && f.Changed("hold-ttl") {
		return err
	}
	s.MaxHoldMS, err = optionalMilliseconds("max-hold", s.maxHold)
	if err != nil {
		return err
	}
	s.LatePaymentMS, err = optionalMilliseconds("late-payment", s.latePayment)
	if err != nil {
		return err
	}
	s.ThinkMS, err = optionalMilliseconds("think", s.think)
	if err != nil {
		return err
	}
	s.OpensAt, err = optionalTime("opens-at", s.opens)
	if err != nil {
		return err
	}
	s.ClosesAt, err = optionalTime("closes-at", s.closes)
	return err
}

func milliseconds(flag string, d time.Duration) (int64, error) {
	if d < time.Millisecond || d%time.Millisecond != 0 {
		return 0, usagef("--%s must be a positive number of whole milliseconds, not %s", flag, d)
	}
	return d.Milliseconds(), nil
}

func optionalMilliseconds(flag string, d time.Duration) (int64, error) {
	if d == 0 {
		return 0, nil
	}
	return milliseconds(flag, d)
}

func optionalTime(flag, text string) (*time.Time, error) {
	if text == "" {
		return nil, nil
	}
	t, err := time.Parse(time.RFC3339, text)
	if err != nil {
		return nil, usagef("--%s must be a time such as 2030-01-31T10:00:00Z, not %q", flag, text)
	}
	return &t, nil
}

func (a *app) createCommand(r *remote) *cobra.Command {
	cmd := &cobra.Command{
		Use: "create SKU", Short: "Create a SKU", Args: exactly("SKU"),
		Example: `  holdfast sku create sneaker --stock 500 --limit-per-user 1
  holdfast sku create ticket --stock 20000 --hold-ttl 10m --opens-at 2030-01-01T10:00:00Z --hot`,
		Long: "Create a SKU. Repeating the command has no effect.",
	}
	s := skuFlags{SKUSpec: client.SKUSpec{MaxQty: 1}, ttl: 10 * time.Minute}
	f := cmd.Flags()
	s.register(f)
	f.Int64Var(&s.Stock, "stock", 0, "number of units (required)")
	f.StringVar(&s.Mode, "mode", "hold", "when an order takes stock: hold, on_order or on_payment")
	cmd.RunE = r.run(func(ctx context.Context, c *client.Client, args []string) error {
		switch err := s.parse(f); {
		case err != nil:
			return err
		case !f.Changed("stock") || s.Stock < 0:
			return usagef("--stock is missing or negative")
		case s.MaxQty < 1:
			return usagef("--max-qty must be at least 1")
		}
		s.SKU = args[0]
		return a.printSKU(c.CreateSKU(ctx, s.SKUSpec))
	})
	return cmd
}

func (a *app) updateCommand(r *remote) *cobra.Command {
	cmd := &cobra.Command{
		Use: "update SKU", Short: "Change a SKU's settings for future orders", Args: exactly("SKU"),
		Example: `  holdfast sku update sneaker --limit-per-user 2
  holdfast sku update sneaker --closes-at ""`,
		Long: "Change the given settings for future orders. An empty --opens-at or --closes-at removes that time.",
	}
	var s skuFlags
	f := cmd.Flags()
	s.register(f)
	cmd.RunE = r.run(func(ctx context.Context, c *client.Client, args []string) error {
		if err := s.parse(f); err != nil {
			return err
		}
		patch := client.SKUPatch{
			HoldTTLMS:     ifChanged(f, "hold-ttl", s.HoldTTLMS),
			MaxHoldMS:     ifChanged(f, "max-hold", s.MaxHoldMS),
			LatePaymentMS: ifChanged(f, "late-payment", s.LatePaymentMS),
			LimitPerUser:  ifChanged(f, "limit-per-user", s.LimitPerUser),
			MaxQty:        ifChanged(f, "max-qty", s.MaxQty),
			Hot:           ifChanged(f, "hot", s.Hot),
			Queue:         ifChanged(f, "queue", s.Queue),
			ThinkMS:       ifChanged(f, "think", s.ThinkMS),
			MaxUnpaid:     ifChanged(f, "max-unpaid", s.MaxUnpaid),
			OpensAt:       s.OpensAt,
			ClosesAt:      s.ClosesAt,
			ClearOpensAt:  f.Changed("opens-at") && s.opens == "",
			ClearClosesAt: f.Changed("closes-at") && s.closes == "",
		}
		if patch == (client.SKUPatch{}) {
			return usagef("nothing to change: pass at least one flag")
		}
		return a.printSKU(c.UpdateSKU(ctx, args[0], patch))
	})
	return cmd
}

func ifChanged[T any](f *pflag.FlagSet, flag string, value T) *T {
	if !f.Changed(flag) {
		return nil
	}
	return &value
}

func (a *app) adjustCommand(r *remote) *cobra.Command {
	cmd := &cobra.Command{
		Use: "adjust SKU", Short: "Add stock, or remove available stock", Args: exactly("SKU"),
		Example: `  holdfast sku adjust sneaker --delta 20 --reason "found another box"
  holdfast sku adjust sneaker --delta -3 --reason damaged --key stocktake-4`,
	}
	delta := cmd.Flags().Int64("delta", 0, "units to add, or to remove if negative (required)")
	reason := cmd.Flags().String("reason", "", "reason, recorded in the log (required)")
	keyFlag := cmd.Flags().String("key", "", "idempotency key (default: generated)")
	cmd.RunE = r.run(func(ctx context.Context, c *client.Client, args []string) error {
		switch {
		case *delta == 0:
			return usagef("--delta is missing or 0")
		case *reason == "":
			return usagef("--reason is missing")
		}
		key := a.idempotencyKey(*keyFlag)
		s, err := c.AdjustSKU(ctx, key, args[0], *delta, *reason)
		a.adviseRetry(err, key)
		return a.printSKU(s, err)
	})
	return cmd
}

func (a *app) skuListCommand(r *remote) *cobra.Command {
	cmd := &cobra.Command{Use: "list", Short: "List SKUs by name", Example: "  holdfast sku list --limit 20", Args: exactly()}
	limit := cmd.Flags().Int("limit", 100, "page size, 1 to 1000")
	cursor := cmd.Flags().String("cursor", "", "cursor printed with the previous page")
	cmd.RunE = r.run(func(ctx context.Context, c *client.Client, _ []string) error {
		if *limit < 1 {
			return usagef("--limit must be 1 to 1000, not %d", *limit)
		}
		page, err := c.SKUs(ctx, *cursor, *limit)
		if err != nil {
			return err
		}
		if page.NextCursor != "" {
			a.note("Next page: --cursor %s", shellWord(page.NextCursor))
		}
		return a.print(newSKUPageJSON(page), skuTable(page.SKUs...))
	})
	return cmd
}

// skuJSON is a SKU with times in the API's format.
type skuJSON struct {
	client.SKU
	OpensAt  *apiTime `json:"opens_at"`
	ClosesAt *apiTime `json:"closes_at"`
}

func newSKUJSON(s client.SKU) skuJSON {
	return skuJSON{s, (*apiTime)(s.OpensAt), (*apiTime)(s.ClosesAt)}
}

type skuPageJSON struct {
	SKUs       []skuJSON `json:"skus"`
	NextCursor string    `json:"next_cursor,omitempty"`
}

func newSKUPageJSON(p client.SKUPage) skuPageJSON {
	page := skuPageJSON{SKUs: []skuJSON{}, NextCursor: p.NextCursor}
	for _, s := range p.SKUs {
		page.SKUs = append(page.SKUs, newSKUJSON(s))
	}
	return page
}

func skuTable(skus ...client.SKU) table {
	t := newTable("SKU", "STOCK", "AVAILABLE", "HELD", "SOLD", "MODE", "HOLD TTL",
		"LIMIT", "MAX QTY", "OPENS", "CLOSES", "FROZEN", "HOT", "SHARD")
	for _, s := range skus {
		t.add(s.SKU, s.Stock, s.Available, s.Held, s.Sold, s.Mode, time.Duration(s.HoldTTLMS)*time.Millisecond,
			s.LimitPerUser, s.MaxQty, s.OpensAt, s.ClosesAt, s.Frozen, s.Hot, s.Shard)
	}
	return t
}

func (a *app) printSKU(s client.SKU, err error) error {
	if err != nil {
		return err
	}
	tables := []table{skuTable(s)}
	if s.Queue || s.ThinkMS > 0 || s.MaxUnpaid > 0 {
		t := newTable("QUEUE", "THINK", "MAX UNPAID")
		t.add(s.Queue, fromMS(s.ThinkMS), s.MaxUnpaid)
		tables = append(tables, t)
	}
	return a.print(newSKUJSON(s), tables...)
}
