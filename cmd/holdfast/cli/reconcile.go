// This file has the command payments reconcile. Package reconcile has the comparison.

package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"holdfast/cmd/holdfast/node"
	"holdfast/cmd/holdfast/reconcile"
	"holdfast/stock"
	"holdfast/storage"
)

const reconcileHelp = `Compare a payment provider's statement with the database, and list the differences with their next
steps. FILE is CSV, or - for standard input. The command changes nothing, and needs no running node.

Stripe's export of payments and its itemized balance report need no --column. For other files, name
the columns of payment_id and amount, and of refunded, type, status and currency if there are any.

Every payment of the file is compared. --from and --to select the payments and refunds of the
database that the file must have, so the file must cover that period.

The exit code is 1 only if there are differences. It is 2 if the file is unusable or nothing was
compared, and 3 if the database cannot be read.`

// reconcileOptions holds the flags of payments reconcile.
type reconcileOptions struct {
	format                   reconcile.Format
	scope                    reconcile.Scope
	sink, dataDir, from, to  string
	columns, types, statuses []string
}

func (a *app) paymentsCommand() *cobra.Command {
	const example = "  holdfast payments reconcile stripe.csv --from 2030-01-01 --to 2030-02-01"
	o := new(reconcileOptions)
	cmd := &cobra.Command{
		Use: "reconcile FILE", Short: "Compare a provider's statement with the database", Long: reconcileHelp, Args: exactly("FILE"),
		Example: example + "\n  holdfast payments reconcile bank.csv --column payment_id=Referenz --column amount=Betrag",
		RunE:    func(cmd *cobra.Command, args []string) error { return a.reconcile(cmd.Context(), args[0], o) },
	}
	f := cmd.Flags()
	f.StringVar(&o.sink, "sink", "sqlite", "order database: sqlite, postgres://USER@HOST:PORT/DATABASE or mysql://...")
	f.StringVar(&o.dataDir, "data-dir", node.DefaultConfig().DataDir, "directory with the SQLite database")
	f.StringVar(&o.from, "from", "", "start of the period, as a date in UTC or RFC 3339 (default: the first order)")
	f.StringVar(&o.to, "to", "", "end of the period, which is not included (default: no end)")
	f.StringVar(&o.scope.Owner, "owner", "", "name of the API key whose orders and refunds are compared (default: all)")
	f.StringArrayVar(&o.columns, "column", nil, "FIELD=HEADER reads a field, such as payment_id or amount, from that column; repeatable")
	f.StringArrayVar(&o.types, "type", nil, "VALUE=MEANING reads a type of row as payment, refund, chargeback or ignore; repeatable")
	f.StringArrayVar(&o.statuses, "status", nil, "VALUE=MEANING reads a status as settled, chargeback or ignore; repeatable")
	f.IntVar(&o.format.Decimals, "decimals", 2, "decimals of the currency; 0 for yen, or if FILE has cents")
	f.StringVar(&o.format.Decimal, "decimal", "", "decimal separator, comma or point; needed for amounts such as 1,200")
	f.StringVar(&o.format.Currency, "currency", "", "currency of your prices, such as eur (default: the only one in FILE)")
	f.StringVar(&o.format.Encoding, "encoding", "utf-8", encodingUsage)
	return groupCommand("payments", "Check payments against a provider's records", example, cmd)
}

// parseFlags completes o.format and o.scope.
func (o *reconcileOptions) parseFlags() error {
	var columnsErr, typesErr, statusesErr, fromErr, toErr error
	o.format.Columns, columnsErr = parsePairs("column", "field", "header", o.columns)
	o.format.Types, typesErr = parsePairs("type", "value", "meaning", o.types)
	o.format.Statuses, statusesErr = parsePairs("status", "value", "meaning", o.statuses)
	o.scope.From, fromErr = parseDay("from", o.from, 0)
	o.scope.To, toErr = parseDay("to", o.to, stock.MaxTime)
	switch err := cmp.Or(columnsErr, typesErr, statusesErr, fromErr, toErr); {
	case err != nil:
		return err
	case o.scope.To <= o.scope.From:
		return usagef("--to must be after --from; it is not included, so one day ends with the date of the next")
	case o.format.Decimals < 0, o.format.Decimals > reconcile.MaxDecimals:
		return usagef("--decimals must be 0 to %d", reconcile.MaxDecimals)
	case o.format.Decimal != "":
		return checkChoice("decimal", o.format.Decimal)
	}
	return nil
}

func parseDay(flag, text string, fallback stock.Time) (stock.Time, error) {
	if text == "" {
		return fallback, nil
	}
	for _, layout := range []string{time.DateOnly, time.RFC3339} {
		if t, err := time.Parse(layout, text); err == nil {
			return stock.TimeOf(t), nil
		}
	}
	return 0, usagef("--%s must be a date such as 2030-01-31, or a time such as 2030-01-31T00:00:00+01:00, not %q", flag, text)
}

func (o *reconcileOptions) openDatabase(ctx context.Context) (*storage.Audit, error) {
	database := o.sink
	switch err := storage.CheckSink(o.sink); {
	case err != nil:
		return nil, usagef("--sink: %w", err)
	case o.sink == "none":
		return nil, usagef("--sink none keeps no orders, so there is nothing to compare with")
	case o.sink == "sqlite":
		database = filepath.Join(o.dataDir, "orders.db")
		if _, err := os.Stat(database); err != nil {
			return nil, exitWith(ExitUnreachable, fmt.Errorf("%w; pass the --data-dir or the --sink of a node", err))
		}
	}
	audit, err := storage.OpenAudit(ctx, database)
	if err != nil {
		return nil, exitWith(ExitUnreachable, err)
	}
	return audit, nil
}

// reconcile gives every failure another exit code than 1, which a script takes for differences.
func (a *app) reconcile(ctx context.Context, path string, o *reconcileOptions) error {
	if err := o.parseFlags(); err != nil {
		return err
	}
	statement, err := parseInput(a.In, path, func(in io.Reader) (*reconcile.Statement, error) { return reconcile.ReadStatement(in, &o.format) })
	if err != nil {
		return exitWith(ExitUsage, err)
	}
	audit, err := o.openDatabase(ctx)
	if err != nil {
		return err
	}
	report, err := reconcile.Compare(statement, audit.Payments(ctx), o.scope)
	_ = audit.Close() // before printing, because a pager would keep the snapshot open
	switch {
	case errors.Is(err, reconcile.ErrNothingCompared):
		return exitWith(ExitUsage, err)
	case err != nil:
		return exitWith(ExitUnreachable, err)
	}
	if err := a.printReconciliation(report, &o.format); err != nil {
		return exitWith(ExitCorrupt, err)
	}
	if len(report.Differences) > 0 {
		return errors.New("the statement and the database differ")
	}
	return nil
}

func (a *app) printReconciliation(r *reconcile.Report, format *reconcile.Format) error {
	a.note("Columns: %s", joinPairs(r.Columns))
	if len(r.IgnoredRows) > 0 {
		a.note("Ignored rows: %s", joinPairs(r.IgnoredRows))
	}
	for _, warning := range r.Warnings {
		a.note("warning: %s", warning)
	}
	summary := newTable("MATCHED", "DIFFERENCES")
	summary.add(r.Matched, len(r.Differences))
	differences := newTable("DIFFERENCE", "PAYMENT", "ORDER", "STATEMENT", "HOLDFAST", "STEP")
	steps := newTable("STEP", "WHAT TO DO")
	numbers := make(map[string]int)
	for _, d := range r.Differences {
		if numbers[d.NextStep] == 0 {
			number := len(numbers) + 1
			numbers[d.NextStep] = number
			steps.add(number, strings.ReplaceAll(d.NextStep, ". ", ".\n\t"))
		}
		differences.add(d.Kind, d.PaymentID, strings.Join(d.OrderIDs, ","), format.Show(d.Statement), format.Show(d.Holdfast), numbers[d.NextStep])
	}
	return a.print(r, withRows(summary, differences, steps)...)
}

func joinPairs[V any](m map[string]V) string {
	var pairs []string
	for _, key := range slices.Sorted(maps.Keys(m)) {
		pairs = append(pairs, fmt.Sprint(key, "=", m[key]))
	}
	return strings.Join(pairs, ", ")
}
