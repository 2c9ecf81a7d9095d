// This file prints the plan, the progress and the report of sku import.

package cli

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"holdfast/cmd/holdfast/skucsv"
	"holdfast/cmd/holdfast/skuupload"
	"holdfast/stock"
)

// maxShownChanges keeps the plan of a count on one screen, except in a dry run.
const maxShownChanges = 20

// notePlan writes to standard error, so that standard output has only the report.
func (a *app) notePlan(file *skucsv.File, plan *skuupload.Plan, dryRun bool) {
	if len(file.Columns) > 0 {
		a.note("Columns: %s", strings.Join(file.Columns, " "))
	}
	a.note("Plan: %d to create, %d to update, %d unchanged, %d to skip.", plan.Created, plan.Updated, plan.Unchanged, plan.Skipped)
	for i, change := range plan.Changes {
		if i == maxShownChanges && !dryRun {
			a.note("  and %d more, which --dry-run lists", len(plan.Changes)-i)
			break
		}
		a.note("  %s: from %d to %d available", showRow(change.SKU, change.Variant), change.From, change.To)
	}
	if file.IgnoresSettings {
		a.note("A count ignores the settings in an export. To apply them, import the file without --counted-at.")
	}
	if file.Merged > 0 {
		a.note("Rows that are combined with an earlier row of the same name: %d.", file.Merged)
	}
	if file.IsCount() && plan.Absent > 0 {
		a.note("SKUs that are not in the count, and keep their stock: %d.", plan.Absent)
	}
	if file.IsCount() && plan.AbsentVariants > 0 {
		a.note("Variants that are not in the count, and keep their stock: %d.", plan.AbsentVariants)
	}
}

// printImport prints the totals last, because a long report scrolls out of a terminal.
func (a *app) printImport(r skuupload.Report) error {
	rows := newTable("ROW", "SKU", "REASON", "DETAIL")
	var named, unsent int
	for _, remark := range r.Report {
		switch remark.Reason {
		case skuupload.NotSent:
			unsent++
		case skucsv.Named:
			named++
			if named == 1 {
				rows.add(remark.Row, showRow(remark.SKU, remark.Variant), remark.Reason, "the row has no SKU, and gets this name")
			}
		default:
			rows.add(remark.Row, showRow(remark.SKU, remark.Variant), remark.Reason, remark.Detail)
			if a.output == "json" { // which has no details
				a.note("row %d: %s", remark.Row, remark.Detail)
			}
		}
	}
	const more = "%d more rows, which -o json lists"
	if named > 1 {
		rows.add("", "", skucsv.Named, fmt.Sprintf(more, named-1))
	}
	if unsent > 0 {
		rows.add("", "", skuupload.NotSent, fmt.Sprintf(more, unsent))
	}
	totals := newTable("FORMAT", "CREATED", "UPDATED", "UNCHANGED", "SKIPPED")
	totals.add(r.Format, r.Created, r.Updated, r.Unchanged, r.Skipped)
	if len(rows.rows) == 0 {
		return a.print(r, totals)
	}
	return a.print(r, rows, totals)
}

// adviseImport names the next step once for each kind of finding.
func (a *app) adviseImport(file *skucsv.File, plan *skuupload.Plan, o *importOptions) {
	advise := func(reason, advice string) {
		found := slices.ContainsFunc(plan.Report.Report, func(r skucsv.Remark) bool { return r.Reason == reason })
		if found && !slices.Contains(o.plan.Skip, reason) {
			a.note("%s", advice)
		}
	}
	advise(skucsv.Duplicate, "For rows with the same name, pass --duplicates sum (warehouses), min (one stock, repeated) or rename (different items).")
	advise(skuupload.Lookalike, "Open the column of names as text in a spreadsheet. If the names are right, pass --exact-names.")
	if file.IsCount() {
		advise(skuupload.NotExported, "Check the clock and time zone of --counted-at. Copy an export with 'cp -p', which keeps its time.")
		advise(stock.SKUNotFound.String(), "A count creates no SKU. To create new ones, import the file without --counted-at.")
		advise(stock.VariantNotFound.String(), "A count creates no variant. To create new ones, import the file without --counted-at.")
	} else {
		advise(skucsv.Untracked, "To create the untracked SKUs too, pass --untracked-stock N.")
	}
	if padded := file.Padded(); len(padded) > 0 {
		a.note("Spaces around a name are part of it. Names with such spaces: %d, first %q in row %d.",
			len(padded), lineName(padded[0].SKU, padded[0].Variant, ""), padded[0].Row)
	}
	if plan.DefaultMaxQty > 0 {
		a.note("Warning: new SKUs with max_qty 1, which refuse an order for two units: %d. To allow more, import with --max-qty N.", plan.DefaultMaxQty)
	}
	if !file.IsCount() && plan.Updated+plan.Unchanged > 0 {
		a.note("Existing SKUs keep their stock. To apply the quantities as a count, pass --counted-at.")
	}
	if o.dryRun {
		a.note("This was a dry run. Nothing has changed.")
	}
}

func showRow(sku, variant string) string { return lineName(showName(sku), showName(variant), "") }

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
