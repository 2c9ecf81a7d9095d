package skuupload

import (
	"context"
	"fmt"
	"iter"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"

	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/unicode/norm"

	"holdfast/client"
	"holdfast/cmd/holdfast/skucsv"
	"holdfast/stock"
	"holdfast/stock/balance"
)

// The reasons that only a plan finds.
const (
	Lookalike   = "lookalike"
	NotExported = "not_exported"
)

// harmless are the reasons that do not stop a count, because a correct file has them too.
var harmless = []string{skucsv.Untracked, skucsv.ParentStock, stock.StaleCount.String(), stock.Frozen.String()}

// Skippable are the values of Options.Skip.
var Skippable = append([]string{
	stock.SKUNotFound.String(), stock.SKUExists.String(), stock.InvalidValue.String(),
	skucsv.Duplicate, skucsv.NoSKU, skucsv.NoQuantity, Lookalike, NotExported,
}, harmless...)

// Options control a plan.
type Options struct {
	// Skip has the reasons that the user expects, and that do not stop a count.
	Skip []string
	// ExactNames turns off the reason Lookalike.
	ExactNames bool
	Progress   Progress
}

// Plan is what an import would do. The sale continues, so a row can still fail in Apply.
type Plan struct {
	Report
	// Obstacles are the reasons that stop a count. One faulty row puts the others in doubt too, for
	// example if a spreadsheet has changed the names.
	Obstacles []string
	// Changes are the effects of a count, sorted by name.
	Changes []Change
	// Absent is the number of SKUs that the file does not name.
	Absent int
	// DefaultMaxQty is the number of new SKUs for which no max_qty is given.
	DefaultMaxQty int

	trial *upload // the dry run
}

// Change has the available units before and after a count. A shortfall is negative.
type Change struct {
	SKU      string
	From, To int64
	row      int
}

// NewPlan checks every row of a file against the cluster, and changes nothing.
func NewPlan(ctx context.Context, c *client.Client, file *skucsv.File, opts Options) (*Plan, error) {
	return newPlan(ctx, batchSender(c, file, true), listSKUs(ctx, c), file, opts)
}

func newPlan(ctx context.Context, try sendBatch, skus catalogue, file *skucsv.File, opts Options) (*Plan, error) {
	p := &Plan{trial: newUpload(file, opts.Progress)}
	if err := p.trial.run(ctx, try); err != nil {
		return nil, err
	}
	similar, err := p.compare(skus)
	if err != nil {
		return nil, fmt.Errorf("listing the SKUs: %w", err)
	}
	for _, item := range file.Items {
		p.checkItem(item, suspicion(item.SKU, similar), opts.ExactNames)
	}
	p.Changes = slices.DeleteFunc(p.Changes, func(c Change) bool { return p.trial.results[c.row] == "" })
	p.Report = p.trial.report()
	for _, r := range p.Report.Report {
		accepted := !r.Skipped() || slices.Contains(harmless, r.Reason) || slices.Contains(opts.Skip, r.Reason)
		if file.IsCount() && !accepted && !slices.Contains(p.Obstacles, r.Reason) {
			p.Obstacles = append(p.Obstacles, r.Reason)
		}
	}
	return p, nil
}

// Apply sends the rows that have passed, or none if the plan has obstacles. The report is valid
// even with an error.
func (p *Plan) Apply(ctx context.Context, c *client.Client) (Report, error) {
	return p.apply(ctx, batchSender(c, p.trial.file, false))
}

func (p *Plan) apply(ctx context.Context, send sendBatch) (Report, error) {
	passed := *p.trial.file
	passed.Remarks = p.Report.Report
	passed.Items = slices.DeleteFunc(slices.Clone(passed.Items), func(item skucsv.Item) bool { return p.trial.results[item.Row] == "" })
	u := newUpload(&passed, p.trial.progress)
	if len(p.Obstacles) > 0 {
		return u.report(), nil
	}
	u.started = true // The address has worked for the dry run.
	err := u.run(ctx, send)
	return u.report(), err
}

// catalogue yields all SKUs in pages, so that a plan's memory depends only on its file.
type catalogue iter.Seq2[[]client.SKU, error]

func listSKUs(ctx context.Context, c *client.Client) catalogue {
	c = c.Retrying(client.RetryPolicy{AttemptTimeout: time.Minute, WaitForLeader: true})
	return func(yield func([]client.SKU, error) bool) {
		for cursor := ""; ; {
			page, err := c.SKUs(ctx, cursor, client.MaxBatchSKUs)
			cursor = page.NextCursor
			if !yield(page.SKUs, err) || cursor == "" {
				return
			}
		}
	}
}

// compare sets Changes and Absent. It returns the absent SKUs that look like an item, by skeleton.
func (p *Plan) compare(skus catalogue) (similar map[string]string, err error) {
	file := p.trial.file
	similar = make(map[string]string)
	named := make(map[string]*skucsv.Item) // nil for a skipped row
	for _, r := range file.Remarks {
		named[r.SKU] = nil
	}
	for i, item := range file.Items {
		named[item.SKU] = &file.Items[i]
		similar[skeleton(item.SKU)] = ""
	}
	for page, err := range skus {
		if err != nil {
			return nil, err
		}
		for _, s := range page {
			switch item, inFile := named[s.SKU]; {
			case !inFile:
				p.Absent++
				for _, key := range damagedForms(s.SKU) {
					if _, wanted := similar[key]; wanted {
						similar[key] = s.SKU
					}
				}
			case item != nil && file.IsCount() && p.trial.results[item.Row] == client.Updated:
				p.addChange(item, &s)
			}
		}
	}
	return similar, nil
}

// A count that raises an ordinary stock to the size of a UPC or an EAN has a barcode in the wrong
// cell. A larger stock means "unlimited", and may have any count.
const (
	maxOrdinaryStock = 1_000_000
	minBarcode       = 10_000_000_000
)

func (p *Plan) addChange(item *skucsv.Item, s *client.SKU) {
	if s.Stock <= maxOrdinaryStock && *item.Units >= minBarcode {
		p.trial.fail(*item, stock.InvalidValue.String(), "the quantity looks like a barcode; if it is right, use 'holdfast sku count'")
		return
	}
	b := balance.Restore(balance.Counters{
		Available: s.Available, Held: s.Held,
		Counts: balance.Counts{SoldTotal: s.SoldTotal, ReturnedTotal: s.ReturnedTotal, Shortfall: s.Shortfall},
	})
	after := b.NetAfter(&balance.Count{OnHand: *item.Units, SoldSeen: item.SoldSeen, ReturnedSeen: item.ReturnedSeen})
	if after != b.Net() {
		p.Changes = append(p.Changes, Change{SKU: item.SKU, From: b.Net(), To: after, row: item.Row})
	}
}

// checkItem adds the checks that the server cannot make to the result of the dry run.
func (p *Plan) checkItem(item skucsv.Item, suspicion string, exactNames bool) {
	u := p.trial
	failure, failed := u.failures[item.Row]
	isNew := u.results[item.Row] == client.Created
	setsStock := isNew || u.file.IsCount()
	// An unmatched lookalike gets its own reason, so that --skip sku_not_found does not hide it.
	otherFailure := failed && failure.Reason != stock.SKUNotFound.String()
	switch {
	case suspicion != "" && setsStock && !exactNames && !otherFailure:
		u.fail(item, Lookalike, suspicion)
	case failed:
	case item.NotExported != "":
		u.fail(item, NotExported, item.NotExported)
	case isNew && !item.HasMaxQty:
		p.DefaultMaxQty++
	}
}

var (
	scientific = regexp.MustCompile(`^\d([.,]\d+)?[Ee]\+\d+$`)
	decimal    = regexp.MustCompile(`^\d+[.,]\d+$`)
	longNumber = regexp.MustCompile(`^(\d{15})(\d+)$`)
)

// damagedForms returns the skeletons that a name can have after a spreadsheet, which may read UTF-8
// as Windows-1252, and keeps only 15 digits of a number.
func damagedForms(name string) []string {
	forms := []string{skeleton(name)}
	if misread, err := charmap.Windows1252.NewDecoder().String(name); err == nil && misread != name {
		forms = append(forms, skeleton(misread))
	}
	if parts := longNumber.FindStringSubmatch(forms[0]); parts != nil {
		forms = append(forms, parts[1]+strings.Repeat("0", len(parts[2])))
	}
	return forms
}

// suspicion describes how a spreadsheet seems to have changed a name, or returns "".
func suspicion(name string, similar map[string]string) string {
	switch other := similar[skeleton(name)]; {
	case other != "":
		return fmt.Sprintf("the name looks like the SKU %q, which the file lacks", other)
	case scientific.MatchString(name):
		return "the name looks like a long number that a spreadsheet has rounded"
	case strings.ContainsRune(name, unicode.ReplacementChar):
		return "the name has lost a character in a conversion between encodings"
	}
	return ""
}

// skeleton removes what spreadsheets and ERPs change in a name: case, the Unicode form, invisible
// characters, marks for text such as ="007", leading zeros, and the zeros that end a fraction.
func skeleton(name string) string {
	name = strings.Map(func(r rune) rune {
		if unicode.In(r, unicode.White_Space, unicode.Cf) {
			return -1
		}
		return unicode.ToLower(r)
	}, norm.NFKC.String(name))
	if formula, ok := strings.CutPrefix(name, "="); ok {
		name = strings.Trim(formula, `"`)
	}
	name = strings.TrimPrefix(name, "'")
	if decimal.MatchString(name) {
		name = strings.TrimSuffix(strings.TrimRight(strings.ReplaceAll(name, ",", "."), "0"), ".")
	}
	return strings.TrimLeft(name, "0")
}
