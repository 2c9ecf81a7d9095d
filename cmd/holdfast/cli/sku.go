package cli

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"holdfast/client"
)

func (a *app) skuCommand() *cobra.Command {
	r := &remote{credentials: credentials{env: a.Env}}
	cmd := groupCommand("sku", "Create and manage SKUs", "  holdfast sku create sneaker --stock 500 --limit-per-user 1",
		a.createCommand(r), a.updateCommand(r), a.adjustCommand(r), a.countCommand(r), a.skuListCommand(r))
	cmd.AddCommand(a.variantsCommand(r), a.codesCommand(r), a.shortfallCommand(r), a.importCommand(r), a.exportCommand(r), a.skuDeleteCommand(r))
	var reason string
	add := func(name, short string, call func(*client.Client, context.Context, string) (client.SKU, error)) *pflag.FlagSet {
		sub := &cobra.Command{
			Use: name + " SKU", Short: short, Example: "  holdfast sku " + name + " sneaker", Args: exactly("SKU"),
			RunE: r.run(func(ctx context.Context, c *client.Client, args []string) error {
				s, err := call(c.WithReason(reason), ctx, args[0])
				if s.Recovering {
					a.note("The SKU is recovering from a restore. To sell, it must be unfrozen, and you must run: holdfast cluster reopen")
				}
				return a.printCountedSKU(s, err)
			}),
		}
		cmd.AddCommand(sub)
		return sub.Flags()
	}
	add("get", "Show a SKU", (*client.Client).SKU)
	freeze := add("freeze", "Stop accepting orders; existing holds can still be confirmed or cancelled", (*client.Client).Freeze)
	freeze.StringVar(&reason, "reason", "", "reason, recorded in the audit log")
	freeze.BoolVar(&r.recovery, "recovery", false, "freeze the SKU as a restore does, until 'cluster reopen'")
	unfreeze := add("unfreeze", "Resume accepting orders", (*client.Client).Unfreeze)
	unfreeze.StringVar(&reason, "reason", "", "reason, recorded in the audit log")
	unfreeze.BoolVar(&r.recovery, "recovery", false, "end the recovery instead, as 'cluster reopen' does for all SKUs")
	r.admin(cmd)
	return cmd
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
  holdfast sku create shoe --variant 41=10 --variant 42=20 --limit-per-user 1
  holdfast sku create ticket --stock 20000 --hold-ttl 10m --opens-at 2030-01-01T10:00:00Z --hot
  holdfast sku create drop --stock 50 --limit-per-user 1 --allocation raffle \
    --draw-at 2030-01-01T10:00:00Z --closes-at 2030-01-08T10:00:00Z`,
		Long: "Create a SKU. Repeating the command has no effect.",
	}
	f := cmd.Flags()
	units := f.Int64("stock", 0, "number of units (required without --variant or --codes)")
	variantFlags := f.StringArray("variant", nil, "`NAME=STOCK[,group=GROUP]` of a size or seat, instead of --stock; repeatable")
	flags := createFlags(f)
	cmd.SetUsageFunc(skuUsage)
	cmd.RunE = r.run(func(ctx context.Context, c *client.Client, args []string) error {
		body, err := givenSettings(f, flags)
		if err != nil {
			return err
		}
		switch variants, err := parseVariants("variant", *variantFlags); {
		case err != nil:
			return err
		case variants != nil && f.Changed("stock"):
			return usagef("--stock cannot be combined with --variant, because the stock is the sum of the variants")
		case variants != nil:
			body["variants"] = variants
		case body["codes"] == true && !f.Changed("stock"): // The codes can follow later.
		case !f.Changed("stock"), *units < 0:
			return usagef("--stock is missing or negative")
		default:
			body["stock"] = *units
		}
		return a.printSKU(sendSettings(ctx, c, "PUT", args[0], body))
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
	f := cmd.Flags()
	flags := updateFlags(f)
	cmd.SetUsageFunc(skuUsage)
	cmd.RunE = r.run(func(ctx context.Context, c *client.Client, args []string) error {
		body, err := givenSettings(f, flags)
		if err != nil {
			return err
		}
		if len(body) == 0 {
			return usagef("nothing to change: pass at least one flag")
		}
		return a.printSKU(sendSettings(ctx, c, "PATCH", args[0], body))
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
	variant := cmd.Flags().String("variant", "", "variant to adjust (required if the SKU has variants)")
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
		s, err := c.AdjustVariant(ctx, key, args[0], *variant, *delta, *reason)
		a.adviseRetry(err, key)
		return a.printSKU(s, err)
	})
	return cmd
}

func (a *app) skuDeleteCommand(r *remote) *cobra.Command {
	cmd := &cobra.Command{
		Use: "delete SKU", Short: "Delete a SKU and free its name", Args: exactly("SKU"),
		Example: `  holdfast sku delete sneaker
  holdfast sku delete load-test --purge`,
		Long: `Delete a SKU and free its name. If the SKU has had orders, it must be frozen or ended, and no order may be unpaid.
The command needs --if-id if the name may have belonged to an earlier SKU, so it is safe to repeat.`,
	}
	id := cmd.Flags().String("if-id", "", "delete the SKU only if it has this id, which 'sku get -o json' shows")
	purge := cmd.Flags().Bool("purge", false, "forget the SKU's orders without waiting for retries and payments")
	reason := cmd.Flags().String("reason", "", "reason, recorded in the audit log")
	cmd.RunE = r.run(func(ctx context.Context, c *client.Client, args []string) error {
		if cmd.Flags().Changed("if-id") {
			c = c.IfID(*id)
		}
		deleted, err := c.WithReason(*reason).DeleteSKU(ctx, args[0], *purge)
		if err != nil {
			return withCurrentID(ctx, c, args[0], err)
		}
		t := newTable("SKU", "DELETED")
		t.add(deleted.SKU, &deleted.DeletedAt)
		return a.print(deletedSKUJSON{deleted, (*apiTime)(&deleted.DeletedAt)}, t)
	})
	return cmd
}

// withCurrentID adds the flag that a refused deletion lacks. The command does not use that ID
// itself, because a script that repeats the command would then delete the successor.
func withCurrentID(ctx context.Context, c *client.Client, sku string, refusal error) error {
	if client.CodeOf(refusal) != "sku_id_required" {
		return refusal
	}
	s, err := c.SKU(ctx, sku)
	if err != nil {
		return refusal
	}
	return fmt.Errorf("%w\nThe current SKU has a stock of %d, and has sold %d. To delete it, add --if-id %s", refusal, s.Stock, s.Sold, s.ID)
}

type deletedSKUJSON struct {
	client.DeletedSKU
	DeletedAt *apiTime `json:"deleted_at"`
}

func (a *app) skuListCommand(r *remote) *cobra.Command {
	cmd := &cobra.Command{Use: "list", Short: "List SKUs by name", Example: "  holdfast sku list --limit 20", Args: exactly()}
	limit := cmd.Flags().Int("limit", 100, "page size, 1 to 1000")
	cursor := cmd.Flags().String("cursor", "", "cursor printed with the previous page")
	prefix := cmd.Flags().String("prefix", "", "list only the names that start with this text")
	onlyShort := cmd.Flags().Bool("shortfall", false, "list only the SKUs with a shortfall")
	cmd.RunE = r.run(func(ctx context.Context, c *client.Client, _ []string) error {
		if *limit < 1 {
			return usagef("--limit must be 1 to 1000, not %d", *limit)
		}
		list := c.SKUsWithPrefix
		tableOf := skuTable
		next := ""
		if *onlyShort {
			list = c.SKUsWithShortfall
			tableOf = shortfallTable
			next = "--shortfall "
		}
		page, err := list(ctx, *prefix, *cursor, *limit)
		if err != nil {
			return err
		}
		if page.NextCursor != "" {
			if *prefix != "" {
				next += "--prefix " + shellWord(*prefix) + " "
			}
			a.note("Next page: %s--cursor %s", next, shellWord(page.NextCursor))
		}
		return a.print(newSKUPageJSON(page), tableOf(page.SKUs...))
	})
	return cmd
}

// skuJSON is a SKU with times in the API's format.
type skuJSON struct {
	client.SKU
	OpensAt   *apiTime     `json:"opens_at"`
	ClosesAt  *apiTime     `json:"closes_at"`
	CountedAt apiTime      `json:"counted_at"`
	DrawAt    *apiTime     `json:"draw_at"`
	Waves     []waveJSON   `json:"waves"`
	Variant   *variantJSON `json:"variant,omitempty"`
}

// waveJSON is a wave as the API returns it. client.Wave would omit the zeros.
type waveJSON struct {
	Name      string   `json:"name"`
	OpensAt   *apiTime `json:"opens_at"`
	AfterMS   *int64   `json:"after_ms,omitempty"`
	Cap       int64    `json:"cap"`
	Incentive int64    `json:"incentive"`
}

func newSKUJSON(s client.SKU) skuJSON {
	waves := make([]waveJSON, len(s.Waves))
	for i, w := range s.Waves {
		waves[i] = waveJSON{w.Name, (*apiTime)(w.OpensAt), w.AfterMS, w.Cap, w.Incentive}
	}
	return skuJSON{s, (*apiTime)(s.OpensAt), (*apiTime)(s.ClosesAt), apiTime(s.CountedAt), (*apiTime)(s.DrawAt), waves, newVariantJSON(s.Variant)}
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
		var frozen any = s.Frozen
		if s.Recovering {
			frozen = "recovering"
		}
		t.add(s.SKU, s.Stock, s.Available, s.Held, s.Sold, s.Mode, time.Duration(s.HoldTTLMS)*time.Millisecond,
			s.LimitPerUser, s.MaxQty, s.OpensAt, s.ClosesAt, frozen, s.Hot, s.Shard)
	}
	return t
}

func (a *app) printSKU(s client.SKU, err error) error {
	if s.Shortfall > 0 {
		return a.printCountedSKU(s, err)
	}
	return a.printSKUWith(s, err)
}

func (a *app) printSKUWith(s client.SKU, err error, more ...table) error {
	if err != nil {
		return err
	}
	other, err := otherSettings(s)
	if err != nil {
		return err
	}
	entries := newTable("ENTRIES", "COMMITMENT")
	if s.Entries > 0 || s.Commitment != "" {
		entries.add(s.Entries, s.Commitment)
	}
	tables := withRows(skuTable(s), variantSummary(s), other, waveTable(s.Waves), entries)
	return a.print(newSKUJSON(s), append(tables, more...)...)
}
