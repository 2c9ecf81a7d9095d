// This file has the commands sku import and sku export. Package skucsv has the formats, and
// package skuupload plans and sends the rows.

package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"holdfast/client"
	"holdfast/cmd/holdfast/skucsv"
	"holdfast/cmd/holdfast/skuupload"
	"holdfast/stock"
)

const importHelp = `Create and update SKUs from a CSV file, or from standard input if FILE is -. The file is an export
of Shopify or WooCommerce, or has the columns sku and on_hand, and optionally settings by their API
names. For any other file, choose the columns with --column.

Rows with the column variant, and optionally group, become the variants of their SKU. With --variants,
so do the variants of a shop's product. A count needs only a variant's name, if that is unique.

The command checks the whole file against the catalogue, prints the plan, and then applies it. The
quantity is the stock of a new SKU. An existing SKU keeps its stock, so repeating the command is safe.
The flags of settings fill empty cells, also for existing SKUs.

With --counted-at, the file is a count: it sets the stock of existing SKUs, and creates none. If any
row is unmatched, conflicting or invalid, a count changes nothing, unless --skip names that reason.

Exit code 1 means that rows were skipped, and the report names them. Exit code 2 means that the file
is unusable and nothing has changed.`

const encodingUsage = "encoding of FILE, such as windows-1252, shift_jis or utf-16le"

// importOptions holds the flags of sku import.
type importOptions struct {
	parse                             skucsv.Options
	plan                              skuupload.Options
	countedAt, soldSeen, returnedSeen string
	columns                           []string
	untrackedStock                    int64
	dryRun                            bool
	flags                             *pflag.FlagSet
	settings                          []settingFlag
}

func (a *app) importCommand(r *remote) *cobra.Command {
	cmd := &cobra.Command{
		Use: "import FILE", Short: "Create and update SKUs from a CSV file", Long: importHelp, Args: exactly("FILE"),
		Example: `  holdfast sku import products_export.csv --max-qty 10 --dry-run
  holdfast sku import products_export.csv --variants --limit-per-user 1
  holdfast sku import erp.csv --column sku=Artikel --column on_hand=Bestand --encoding windows-1252
  holdfast sku import counts.csv --counted-at 2030-01-31T10:00:00Z --sold-seen before.csv`,
	}
	f := cmd.Flags()
	o := &importOptions{flags: f, settings: createFlags(f)}
	cmd.SetUsageFunc(skuUsage)
	f.StringVar(&o.countedAt, "counted-at", "", "time of the stock count, RFC 3339; applies the quantities to existing SKUs, and creates none")
	f.StringVar(&o.soldSeen, "sold-seen", "", "output of 'sku export' from before the count, if FILE has no column sold_seen")
	f.StringVar(&o.returnedSeen, "returned-seen", "", "output of 'sku export' from right after the count; later returns are added to the count")
	f.StringArrayVar(&o.columns, "column", nil, "FIELD=HEADER reads a field, such as sku or on_hand, from that column; repeatable")
	f.BoolVar(&o.parse.Variants, "variants", false, "make each product of Shopify or WooCommerce one SKU with variants (default: a SKU for each variant)")
	f.StringVar(&o.parse.Encoding, "encoding", "utf-8", encodingUsage)
	f.StringVar(&o.parse.Decimal, "decimal", "", "decimal separator, comma or point; needed for quantities such as 1.000")
	f.StringArrayVar(&o.parse.Locations, "location", nil, "location whose quantities are added to the stock, or all; repeatable")
	f.StringVar(&o.parse.Duplicates, "duplicates", "", "rule for rows with the same name: sum, min or rename (default: import none of them)")
	f.Int64Var(&o.untrackedStock, "untracked-stock", 0, "create the SKUs that the shop does not count with this stock (default: skip them)")
	f.StringSliceVar(&o.plan.Skip, "skip", nil, "reasons of the report, such as sku_not_found, whose rows are left out without an error")
	f.BoolVar(&o.plan.ExactNames, "exact-names", false, "accept names that look as if a spreadsheet had changed them, such as 417 beside 00417")
	f.BoolVar(&o.dryRun, "dry-run", false, "print the plan and the report, but change nothing")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		file, err := a.readImport(args[0], o)
		if err != nil {
			return err
		}
		return a.runImport(cmd.Context(), r, file, o)
	}
	return cmd
}

// parseFlags completes o.parse, except for the values of a count.
func (o *importOptions) parseFlags() (err error) {
	for _, flag := range []string{"mode", "allocation", "decimal", "duplicates"} {
		if err := checkChoice(flag, o.flags.Lookup(flag).Value.String()); err != nil && o.flags.Changed(flag) {
			return err
		}
	}
	for _, reason := range o.plan.Skip {
		if !slices.Contains(skuupload.Skippable, reason) {
			return usagef("--skip must have some of %s, not %q", strings.Join(skuupload.Skippable, ", "), reason)
		}
	}
	o.parse.Columns, err = parsePairs("column", "field", "header", o.columns)
	switch {
	case err != nil:
		return err
	case !o.flags.Changed("untracked-stock"):
	case o.untrackedStock < 0, o.untrackedStock > stock.MaxStock:
		return usagef("--untracked-stock must be 0 to %d", int64(stock.MaxStock))
	case o.countedAt != "":
		return usagef("--untracked-stock is only for new SKUs, because a count would refill them; omit it")
	default:
		o.parse.UntrackedStock = &o.untrackedStock
	}
	o.parse.Settings, err = givenSettings(o.flags, o.settings)
	return err
}

// parsePairs reads the values of a repeatable flag. left and right name the two sides of its "=".
func parsePairs(flag, left, right string, args []string) (map[string]string, error) {
	pairs := make(map[string]string)
	for _, arg := range args {
		key, value, ok := strings.Cut(arg, "=")
		if _, repeated := pairs[key]; repeated || !ok {
			return nil, usagef("--%s must be %s, once for each %s, not %q", flag, strings.ToUpper(left+"="+right), left, arg)
		}
		pairs[key] = value
	}
	return pairs, nil
}

// parseCount adds the time of a count and the exports around it to o.parse.
func (o *importOptions) parseCount(stdin io.Reader, path string) error {
	countedAt, err := optionalTime("counted-at", o.countedAt)
	switch {
	case err != nil:
		return err
	case countedAt != nil && countedAt.UnixMilli() > 0:
		o.parse.CountedAt = *countedAt
	case o.flags.Changed("counted-at"): // for example, an unset variable in a script
		return usagef("--counted-at must be the time of the count, not %q", o.countedAt)
	}
	read := func(flag, export string) (map[skucsv.Name]skucsv.Totals, error) {
		switch {
		case export == "":
			return nil, nil
		case countedAt == nil:
			return nil, usagef("%s needs --counted-at, the time of the count", flag)
		case export == "-" && (path == "-" || o.soldSeen == o.returnedSeen):
			return nil, usagef("%s and another file cannot both be standard input", flag)
		}
		totals, err := parseInput(stdin, export, skucsv.ParseTotals)
		if err != nil {
			return nil, usagef("%s: %w", flag, err)
		}
		return totals, nil
	}
	o.parse.BeforeAt = writtenAt(o.soldSeen)
	o.parse.AfterAt = writtenAt(o.returnedSeen)
	o.parse.Before, err = read("--sold-seen", o.soldSeen)
	if err != nil {
		return err
	}
	o.parse.After, err = read("--returned-seen", o.returnedSeen)
	for name, after := range o.parse.After {
		if before := o.parse.Before[name]; before.Sold > after.Sold || before.Returned > after.Returned {
			return usagef("--sold-seen must be the older export, but has higher totals of %q than --returned-seen", name.SKU)
		}
	}
	return err
}

// writtenAt returns the modification time of a regular file, or else zero.
func writtenAt(path string) time.Time {
	stat, err := os.Stat(path)
	if err != nil || !stat.Mode().IsRegular() {
		return time.Time{}
	}
	return stat.ModTime()
}

// readImport parses the flags and files of an import. All its errors are usage errors.
func (a *app) readImport(path string, o *importOptions) (*skucsv.File, error) {
	if err := o.parseFlags(); err != nil {
		return nil, err
	}
	if err := o.parseCount(a.In, path); err != nil {
		return nil, err
	}
	file, err := parseInput(a.In, path, func(in io.Reader) (*skucsv.File, error) { return skucsv.Parse(in, o.parse) })
	switch {
	case errors.Is(err, skucsv.ErrNoSoldSeen):
		return nil, usagef("%w; run 'holdfast sku export' before the count, and pass its output with --sold-seen FILE", err)
	case err != nil:
		return nil, exitWith(ExitUsage, err)
	case file.IsCount() && len(file.Items)+len(file.Remarks) == 0:
		return nil, exitWith(ExitUsage, errors.New("the count has no rows; check the program that wrote it"))
	}
	return file, o.checkLimitScope(file)
}

// checkLimitScope demands a choice if a limit per user would apply to each size of a product. A
// raffle and a queue need that limit, so it covers them too.
func (o *importOptions) checkLimitScope(file *skucsv.File) error {
	if file.IsCount() || !o.flags.Changed("limit-per-user") || o.flags.Changed("variants") {
		return nil
	}
	if product := file.SplitProduct(); product != "" {
		return usagef("each variant of %q would be a SKU with a separate --limit-per-user; "+
			"pass --variants for one limit per product, or --variants=false for one per variant", product)
	}
	return nil
}

// parseInput parses a file, or stdin if the path is "-".
func parseInput[T any](stdin io.Reader, path string, parse func(io.Reader) (T, error)) (result T, err error) {
	in := stdin
	name := "standard input"
	if path != "-" {
		f, err := os.Open(path)
		if err != nil {
			return result, err
		}
		defer f.Close()
		in = f
		name = path
	}
	result, err = parse(in)
	if err != nil {
		return result, fmt.Errorf("%s: %w", name, err)
	}
	return result, nil
}

func (a *app) runImport(ctx context.Context, r *remote, file *skucsv.File, o *importOptions) error {
	ctx, release := a.stopOnSignal(ctx, false)
	defer release()
	bar := progressBar{out: a.Err, columns: columns(a.Err)}
	o.plan.Progress = bar.show
	var plan *skuupload.Plan
	var report skuupload.Report
	stopped := r.stream(ctx, func(ctx context.Context, c *client.Client) (err error) {
		defer bar.erase()
		plan, err = skuupload.NewPlan(ctx, c, file, o.plan)
		if err != nil {
			return err
		}
		bar.erase()
		a.notePlan(file, plan, o.dryRun)
		report = plan.Report
		if !o.dryRun {
			report, err = plan.Apply(ctx, c)
		}
		return err
	})
	if plan == nil {
		return fmt.Errorf("%w\nNothing has changed", stopped)
	}
	if err := a.printImport(report); err != nil {
		return err
	}
	a.adviseImport(file, plan, o)
	rows := report.Skipped + report.Created + report.Updated + report.Unchanged
	switch {
	case len(plan.Obstacles) > 0:
		return exitWith(ExitUsage, fmt.Errorf("the count has faulty rows, so nothing has changed; correct them, or leave them out with --skip %s",
			strings.Join(plan.Obstacles, ",")))
	case stopped != nil: // ExitUnreachable would promise that nothing was sent
		return exitWith(ExitFailed, fmt.Errorf("%w\nThe import is incomplete. Running the same command again is safe", stopped))
	case report.Faults(o.plan.Skip) > 0:
		return fmt.Errorf("skipped %d of %d rows", report.Skipped, rows)
	}
	return nil
}

func (a *app) exportCommand(r *remote) *cobra.Command {
	cmd := &cobra.Command{
		Use: "export", Short: "Print SKUs as CSV, sorted by name", Args: exactly(),
		Example: "  holdfast sku export --prefix shoe- > shoes.csv",
		Long: `Print SKUs in the format that 'sku import' reads. on_hand is the units that are not sold,
sold_seen is the units ever sold, and returned_total is the units ever returned to the stock.
Each variant has a row. After an error, nothing is printed.`,
	}
	prefix := cmd.Flags().String("prefix", "", "export only the names that start with this text")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return r.stream(cmd.Context(), func(ctx context.Context, c *client.Client) error {
			export, err := fetchExport(ctx, c, *prefix)
			if err != nil {
				return err
			}
			if a.output == "json" {
				return a.print(map[string]any{"skus": export.Objects()})
			}
			return export.WriteCSV(a.Out)
		})
	}
	return cmd
}

// fetchExport reads all pages before anything is printed, because a partial export would look
// complete.
func fetchExport(ctx context.Context, c *client.Client, prefix string) (*skucsv.Export, error) {
	query := url.Values{"limit": {"1000"}}
	if prefix != "" {
		query.Set("prefix", prefix)
	}
	export := new(skucsv.Export)
	for {
		var page struct {
			SKUs       []json.RawMessage `json:"skus"`
			NextCursor string            `json:"next_cursor"`
		}
		if err := c.CallAdmin(ctx, "GET", "/v1/skus?"+query.Encode(), nil, &page); err != nil {
			return nil, err
		}
		for _, sku := range page.SKUs {
			if err := addToExport(ctx, c, export, sku); err != nil {
				return nil, err
			}
		}
		if page.NextCursor == "" {
			return export, nil
		}
		query.Set("cursor", page.NextCursor)
	}
}

func addToExport(ctx context.Context, c *client.Client, export *skucsv.Export, sku json.RawMessage) error {
	var s client.SKU
	if err := json.Unmarshal(sku, &s); err != nil {
		return fmt.Errorf("a SKU in the response: %w", err)
	}
	if s.VariantCount == 0 {
		return export.Add(sku)
	}
	variants, err := c.AllVariants(ctx, s.SKU)
	switch {
	case client.CodeOf(err) == stock.SKUNotFound.String(): // deleted meanwhile
		return nil
	case err != nil:
		return fmt.Errorf("the variants of %q: %w", s.SKU, err)
	}
	return export.Add(sku, variants...)
}
