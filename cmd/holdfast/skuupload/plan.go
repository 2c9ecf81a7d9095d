package skuupload

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"holdfast/client"
	"holdfast/cmd/holdfast/skucsv"
	"holdfast/stock"
	"holdfast/stock/balance"
)

// The reasons that only a plan finds.
const (
	Lookalike   = "lookalike"
	NotExported = "not_exported"
	Ambiguous   = "ambiguous"
	Twin        = "twin"
)

// harmless are the reasons that do not stop a count, because a correct file has them too.
var harmless = []string{skucsv.Untracked, skucsv.ParentStock, stock.StaleCount.String(), stock.Frozen.String()}

// Skippable are the values of Options.Skip.
var Skippable = append([]string{
	stock.SKUNotFound.String(), stock.VariantNotFound.String(), stock.SKUExists.String(), stock.InvalidValue.String(),
	skucsv.Duplicate, skucsv.NoSKU, skucsv.NoQuantity, Lookalike, NotExported, Ambiguous, Twin,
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
	// Absent counts the SKUs without variants that the file does not name. AbsentVariants is the
	// same for variants.
	Absent, AbsentVariants int
	// DefaultMaxQty is the number of new SKUs for which no max_qty is given.
	DefaultMaxQty int

	trial       *upload         // the dry run
	hasVariants map[string]bool // by SKU of the catalogue
	hasCodes    map[string]bool // a subset of hasVariants
	suspicions  map[int]string  // by row; see suspicion
	plainTwins  map[string]bool // by twin of a variant: whether it exists, and has no variants
}

// Change has the available units before and after a count. A shortfall is negative.
type Change struct {
	skucsv.Name
	From, To int64
	row      int
}

// NewPlan checks every row of a file against the cluster, and changes nothing there. It completes
// the names of the variants that a count has without their SKU.
func NewPlan(ctx context.Context, c *client.Client, file *skucsv.File, opts Options) (*Plan, error) {
	return newPlan(ctx, batchSender(c, file, true), readCatalogue(ctx, c), file, opts)
}

func newPlan(ctx context.Context, try sendBatch, existing catalogue, file *skucsv.File, opts Options) (*Plan, error) {
	p := &Plan{trial: newUpload(file, opts.Progress), hasVariants: make(map[string]bool), suspicions: make(map[int]string)}
	p.hasCodes = make(map[string]bool)
	p.watchTwins()
	plain := slices.DeleteFunc(slices.Clone(file.Items), func(item skucsv.Item) bool { return item.Variant != "" })
	if err := p.trial.run(ctx, try, plain); err != nil {
		return nil, err
	}
	if err := p.compare(existing.skus); err != nil {
		return nil, fmt.Errorf("listing the SKUs: %w", err)
	}
	if err := p.tryVariants(ctx, try, existing); err != nil {
		return nil, err
	}
	defaultMaxQty := make(map[string]bool)
	for _, item := range file.Items {
		p.checkItem(item, opts.ExactNames)
		if p.trial.results[item.Row] == client.Created && !item.HasMaxQty && !p.hasVariants[item.SKU] {
			defaultMaxQty[item.SKU] = true
		}
	}
	p.DefaultMaxQty = len(defaultMaxQty)
	slices.SortStableFunc(p.Changes, func(a, b Change) int { return strings.Compare(a.SKU, b.SKU) })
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
	u.expected = p.trial.expected
	err := u.run(ctx, send, passed.Items)
	return u.report(), err
}

// catalogue is read in parts, so that a plan's memory depends mostly on its file.
type catalogue struct {
	skus     iter.Seq2[[]client.SKU, error]
	variants func(sku string) ([]client.Variant, error)
}

func readCatalogue(ctx context.Context, c *client.Client) catalogue {
	retrying := c.Retrying(client.RetryPolicy{AttemptTimeout: time.Minute, WaitForLeader: true})
	skus := func(yield func([]client.SKU, error) bool) {
		// This can be the first request of an import, and a wrong address must fail at once.
		page, err := c.SKUs(ctx, "", client.MaxBatchSKUs)
		if err != nil && !client.IsUnreachable(err) {
			page, err = retrying.SKUs(ctx, "", client.MaxBatchSKUs)
		}
		for yield(page.SKUs, err) && page.NextCursor != "" {
			page, err = retrying.SKUs(ctx, page.NextCursor, client.MaxBatchSKUs)
		}
	}
	return catalogue{skus, func(sku string) ([]client.Variant, error) { return retrying.AllVariants(ctx, sku) }}
}

// compare finds the changes of the SKUs without variants, and the SKUs that the file lacks.
func (p *Plan) compare(skus iter.Seq2[[]client.SKU, error]) error {
	file := p.trial.file
	// The two kinds of SKUs are compared separately, because a product is often named like its
	// only variant.
	similar := make(lookalikes[bool])
	named := make(map[string]*skucsv.Item) // nil for a skipped row
	for _, r := range file.Remarks {
		named[r.SKU] = nil
	}
	for i, item := range file.Items {
		named[item.SKU] = &file.Items[i]
		similar.watch(item.Variant != "", item.SKU)
	}
	for page, err := range skus {
		if err != nil {
			return err
		}
		for _, s := range page {
			p.noteTwin(&s)
			item, inFile := named[s.SKU]
			if !inFile {
				similar.addAbsent(s.VariantCount > 0, s.SKU)
			}
			switch {
			case s.VariantCount > 0, s.Codes:
				p.hasCodes[s.SKU] = s.Codes
				p.hasVariants[s.SKU] = true
				p.AbsentVariants += s.VariantCount // until tryVariants finds them
			case !inFile:
				p.Absent++
			case item != nil && file.IsCount() && p.trial.results[item.Row] == client.Updated:
				p.addChange(item, &client.Variant{
					Stock: s.Stock, Available: s.Available, Held: s.Held, SoldTotal: s.SoldTotal, ReturnedTotal: s.ReturnedTotal, Shortfall: s.Shortfall,
				})
			}
		}
	}
	for _, item := range file.Items {
		p.suspect(item.Row, suspicion(item.SKU, "SKU", similar.find(item.Variant != "", item.SKU)))
	}
	return nil
}

func (p *Plan) suspect(row int, suspicion string) {
	if suspicion != "" {
		p.suspicions[row] = suspicion
	}
}

// A count that raises an ordinary stock to the size of a UPC or an EAN has a barcode in the wrong
// cell. A larger stock means "unlimited", and may have any count.
const (
	maxOrdinaryStock = 1_000_000
	minBarcode       = 10_000_000_000
)

// addChange records the effect of a count, and returns its result.
func (p *Plan) addChange(item *skucsv.Item, s *client.Variant) string {
	if s.Stock <= maxOrdinaryStock && *item.Units >= minBarcode {
		p.trial.fail(*item, stock.InvalidValue.String(), "the quantity looks like a barcode; if it is right, use 'holdfast sku count'")
		return ""
	}
	b := balance.Restore(balance.Counters{
		Available: s.Available, Held: s.Held,
		Counts: balance.Counts{SoldTotal: s.SoldTotal, ReturnedTotal: s.ReturnedTotal, Shortfall: s.Shortfall},
	})
	after := b.NetAfter(&balance.Count{OnHand: *item.Units, SoldSeen: item.SoldSeen, ReturnedSeen: item.ReturnedSeen})
	if after == b.Net() {
		return client.Unchanged
	}
	if p.hasCodes[item.SKU] && after > b.Net() { // A count never revives a code.
		return client.Unchanged
	}
	p.Changes = append(p.Changes, Change{Name: item.Name, From: b.Net(), To: after, row: item.Row})
	return client.Updated
}

// checkItem adds the checks that the server cannot make to the result of the dry run.
func (p *Plan) checkItem(item skucsv.Item, exactNames bool) {
	suspicion := p.suspicions[item.Row]
	u := p.trial
	failure, failed := u.failures[item.Row]
	isNew := u.results[item.Row] == client.Created
	setsStock := isNew || u.file.IsCount()
	// An unmatched lookalike gets its own reason, so that --skip sku_not_found does not hide it.
	otherFailure := failed && failure.Reason != stock.SKUNotFound.String() && failure.Reason != stock.VariantNotFound.String()
	twin := p.describeTwin(&item)
	switch {
	case isNew && twin != "":
		u.fail(item, Twin, twin)
	case suspicion != "" && setsStock && !exactNames && !otherFailure:
		u.fail(item, Lookalike, suspicion)
	case failed:
	case item.NotExported != "":
		u.fail(item, NotExported, item.NotExported)
	}
}
