// This file has the commands sku import and sku export. Package skucsv has the formats, and
// Package skuupload sends the rows.

package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"holdfast/client"
	"holdfast/cmd/holdfast/skucsv"
	"holdfast/cmd/holdfast/skuupload"
)

const importHelp = `Create and update SKUs from a CSV file, or from standard input if FILE is -. The file is a product
export of Shopify or WooCommerce, or has the columns sku and on_hand, and optionally sold_seen and
settings by their API names.

The quantity is the stock of a new SKU. An existing SKU keeps its stock unless you pass --counted-at,
so repeating the command is safe. The flags of settings fill empty cells, also for existing SKUs.

Exit code 1 means that rows were skipped, and the report names them. Exit code 2 means that the file
is unusable and nothing was sent.`

// importOptions holds the flags of sku import.
type importOptions struct {
	countedAt, soldSeen string
	dryRun              bool
	flags               *pflag.FlagSet
	settings            []settingFlag
}

func (a *app) importCommand(r *remote) *cobra.Command {
	cmd := &cobra.Command{
		Use: "import FILE", Short: "Create and update SKUs from a CSV file", Long: importHelp, Args: exactly("FILE"),
		Example: `  holdfast sku import products_export.csv --limit-per-user 2 --dry-run
  holdfast sku import counts.csv --counted-at 2030-01-31T10:00:00Z --sold-seen before.csv`,
	}
	f := cmd.Flags()
	o := &importOptions{flags: f, settings: createFlags(f)}
	cmd.SetUsageFunc(skuUsage)
	f.StringVar(&o.countedAt, "counted-at", "", "time of the stock count, RFC 3339; applies the quantities to existing SKUs too")
	f.StringVar(&o.soldSeen, "sold-seen", "", "output of 'sku export' from before the count, if FILE has no column sold_seen")
	f.BoolVar(&o.dryRun, "dry-run", false, "print the report, but change nothing")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		file, err := a.readImport(args[0], o)
		if err != nil {
			return err
		}
		return a.runImport(cmd.Context(), r, file, o)
	}
	return cmd
}

// readImport parses the flags and files of an import. All its errors are usage errors.
func (a *app) readImport(path string, o *importOptions) (*skucsv.File, error) {
	settings, err := givenSettings(o.flags, o.settings)
	if err != nil {
		return nil, err
	}
	for _, flag := range []string{"mode", "allocation"} {
		if err := checkChoice(flag, o.flags.Lookup(flag).Value.String()); err != nil {
			return nil, err
		}
	}
	opts := skucsv.Options{Settings: settings}
	countedAt, err := optionalTime("counted-at", o.countedAt)
	switch {
	case err != nil:
		return nil, err
	case countedAt != nil && countedAt.UnixMilli() > 0:
		opts.CountedAt = *countedAt
	case o.flags.Changed("counted-at"): // for example, an unset variable in a script
		return nil, usagef("--counted-at must be the time of the count, not %q", o.countedAt)
	case o.soldSeen != "":
		return nil, usagef("--sold-seen needs --counted-at, the time of the count")
	}
	if o.soldSeen == "-" && path == "-" {
		return nil, usagef("FILE and --sold-seen cannot both be standard input")
	}
	if o.soldSeen != "" {
		opts.SoldSeen, err = parseInput(a.In, o.soldSeen, skucsv.ParseSoldSeen)
		if err != nil {
			return nil, usagef("--sold-seen: %w", err)
		}
	}
	file, err := parseInput(a.In, path, func(in io.Reader) (*skucsv.File, error) { return skucsv.Parse(in, opts) })
	if errors.Is(err, skucsv.ErrNoSoldSeen) {
		return nil, usagef("%w; run 'holdfast sku export' before the count, and pass its output with --sold-seen FILE", err)
	}
	if err != nil {
		return nil, exitWith(ExitUsage, err)
	}
	return file, nil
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
	u := skuupload.New(file, bar.show)
	stopped := r.stream(ctx, func(ctx context.Context, c *client.Client) error {
		return u.Run(ctx, c, o.dryRun)
	})
	bar.erase()
	if stopped != nil && !u.Started() {
		return stopped
	}
	report := u.Report()
	if err := a.printImport(report); err != nil {
		return err
	}
	if padded := file.Padded(); len(padded) > 0 {
		a.note("Spaces around a name are part of it. Names with such spaces: %d, first %q in row %d.",
			len(padded), padded[0].SKU, padded[0].Row)
	}
	if o.countedAt == "" && report.Updated+report.Unchanged > 0 {
		a.note("Existing SKUs keep their stock. To apply the quantities as a count, pass --counted-at.")
	}
	if o.dryRun {
		a.note("This was a dry run. Nothing has changed.")
	}
	switch {
	case stopped != nil: // ExitUnreachable would promise that nothing was sent
		return exitWith(ExitFailed, fmt.Errorf("%w\nThe import is incomplete. Running the same command again is safe", stopped))
	case report.Skipped > 0:
		return fmt.Errorf("skipped %d of %d rows", report.Skipped, report.Skipped+report.Created+report.Updated+report.Unchanged)
	}
	return nil
}

// printImport prints the totals last, because a long report scrolls out of a terminal.
func (a *app) printImport(r skuupload.Report) error {
	rows := newTable("ROW", "SKU", "REASON", "DETAIL")
	unsent := 0
	for _, remark := range r.Report {
		if remark.Reason == skuupload.NotSent {
			unsent++
			continue
		}
		rows.add(remark.Row, showName(remark.SKU), remark.Reason, remark.Detail)
		if a.output == "json" { // which has no details
			a.note("row %d: %s", remark.Row, remark.Detail)
		}
	}
	if unsent > 0 {
		rows.add("", "", skuupload.NotSent, fmt.Sprintf("%d more rows, which -o json lists", unsent))
	}
	totals := newTable("FORMAT", "CREATED", "UPDATED", "UNCHANGED", "SKIPPED")
	totals.add(r.Format, r.Created, r.Updated, r.Unchanged, r.Skipped)
	if len(rows.rows) == 0 {
		return a.print(r, totals)
	}
	return a.print(r, rows, totals)
}

// showName quotes a name if a terminal would hide or execute a part of it, and cuts a long name.
func showName(name string) string {
	quoted := fmt.Sprintf("%.60q", name)
	if quoted == `"`+strings.TrimSpace(name)+`"` {
		return name
	}
	return quoted
}

// progressBar draws on one line of a terminal. With 0 columns, it writes nothing.
type progressBar struct {
	out     io.Writer
	columns int
}

func (b progressBar) show(done, total int, retrying bool) {
	if b.columns == 0 {
		return
	}
	const width = 20
	filled := width * done / total
	line := fmt.Sprintf("[%s%s] %d of %d SKUs", strings.Repeat("#", filled), strings.Repeat(".", width-filled), done, total)
	if retrying {
		line += ", retrying"
	}
	b.erase()
	fmt.Fprint(b.out, line[:min(len(line), b.columns-1)]) // a wrapped line could not be erased
}

func (b progressBar) erase() {
	if b.columns > 0 {
		fmt.Fprint(b.out, "\r\x1b[K")
	}
}

func (a *app) exportCommand(r *remote) *cobra.Command {
	cmd := &cobra.Command{
		Use: "export", Short: "Print SKUs as CSV, sorted by name", Args: exactly(),
		Example: "  holdfast sku export --prefix shoe- > shoes.csv",
		Long: `Print SKUs in the format that 'sku import' reads. on_hand is the units that are not sold, and
sold_seen is the units ever sold. After an error, nothing is printed.`,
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

// fetchExport reads all pages before anything is printed. A partial export would look complete, and
// as --sold-seen it would subtract all past sales of the missing SKUs.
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
			if err := export.Add(sku); err != nil {
				return nil, fmt.Errorf("a SKU in the response: %w", err)
			}
		}
		if page.NextCursor == "" {
			return export, nil
		}
		query.Set("cursor", page.NextCursor)
	}
}
