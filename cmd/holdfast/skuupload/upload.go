// Package skuupload imports the rows from package skucsv, in two steps. NewPlan tries all
// rows in a dry run, and compares their names with the catalogue. Plan.Apply sends the rows that
// have passed. Start reading at NewPlan.
//
// Both steps retry, and keep the result of each row. A row whose outcome is unknown stays so until
// a later attempt decides it.
package skuupload

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"holdfast/client"
	"holdfast/cmd/holdfast/skucsv"
	"holdfast/stock"
)

const (
	// An upload gives up after maxIdleRounds rounds in a row that decide no item. The pauses
	// between those rounds add up to over 20 s, which outlasts an election or a node's restart.
	maxIdleRounds = 10
	firstPause    = 50 * time.Millisecond
	maxPause      = 5 * time.Second
	batchRows     = min(client.MaxBatchSKUs, client.MaxVariantsPerRequest)
	// NotSent is the reason for the rows that remain when an import stops early.
	NotSent = "not_sent"
)

// Report is the output of sku import.
type Report struct {
	Format    string          `json:"format"`
	Created   int             `json:"created"`
	Updated   int             `json:"updated"`
	Unchanged int             `json:"unchanged"`
	Skipped   int             `json:"skipped"`
	Report    []skucsv.Remark `json:"report"`
}

// Faults returns the number of skipped rows whose reason is not among the expected ones.
func (r Report) Faults(expected []string) (n int) {
	for _, remark := range r.Report {
		if remark.Skipped() && !slices.Contains(expected, remark.Reason) {
			n++
		}
	}
	return n
}

// sendBatch sends one request and returns one result per item. retry means that an earlier copy of
// an item may still be executed.
type sendBatch func(ctx context.Context, items []skucsv.Item, retry bool) ([]client.SKUResult, error)

// batchSender does not use the client's typed method, which would need a line for each setting.
func batchSender(c *client.Client, file *skucsv.File, dryRun bool) sendBatch {
	path := "/v1/skus:batch"
	if dryRun {
		path += "?dry_run=true"
	}
	return func(ctx context.Context, items []skucsv.Item, retry bool) ([]client.SKUResult, error) {
		call := c.CallAdmin
		if retry {
			call = c.AsRetry().CallAdmin
		}
		groups, groupOf := groupBySKU(items)
		skus := make([]json.RawMessage, len(groups))
		for i, group := range groups {
			var err error
			skus[i], err = file.JSON(group...)
			if err != nil {
				return nil, err
			}
		}
		var response struct{ Results []client.SKUResult }
		err := call(ctx, "POST", path, map[string]any{"skus": skus}, &response)
		if err != nil {
			return nil, err
		}
		if len(response.Results) != len(groups) {
			return nil, &client.NoResponseError{Sent: true, Err: client.ErrNotHoldfast}
		}
		results := make([]client.SKUResult, len(items))
		for i, item := range items {
			results[i] = response.Results[groupOf[item.SKU]]
		}
		return results, nil
	}
}

// groupBySKU collects the variants of each SKU, because a batch may have a SKU only once.
func groupBySKU(items []skucsv.Item) (groups [][]skucsv.Item, groupOf map[string]int) {
	groupOf = make(map[string]int, len(items))
	for _, item := range items {
		if i, ok := groupOf[item.SKU]; ok {
			groups[i] = append(groups[i], item)
			continue
		}
		groupOf[item.SKU] = len(groups)
		groups = append(groups, []skucsv.Item{item})
	}
	return groups, groupOf
}

// upload sends a file's items in rounds. Each round sends the items that are still undecided, so an
// unavailable shard does not keep the other shards' rows from being imported. Resending is safe,
// because an existing SKU or variant ignores stock, and a repeated count changes nothing.
type upload struct {
	file     *skucsv.File
	progress Progress
	// expected has the results of variants by row, because a response has only one per SKU.
	expected map[int]string

	started bool           // a request may have reached the handler of skus:batch
	decided int            // items with a final result
	results map[int]string // of the imported items by row, such as client.Created
	// failures has the items that have failed or are in doubt, by row. An item that is in neither
	// map was not sent.
	failures map[int]skucsv.Remark
}

// Progress is called before each request and pause.
type Progress func(done, total int, retrying bool)

func newUpload(file *skucsv.File, progress Progress) *upload {
	return &upload{file: file, progress: progress, results: make(map[int]string), failures: make(map[int]skucsv.Remark)}
}

func (u *upload) run(ctx context.Context, send sendBatch, pending []skucsv.Item) error {
	for idle := 0; len(pending) > 0; {
		before := u.decided
		var err error
		pending, err = u.round(ctx, send, pending)
		idle++
		if u.decided > before {
			idle = 0
		}
		switch {
		case len(pending) == 0:
			return nil
		case ctx.Err() != nil:
			return errInterrupted
		case !u.worthRetrying(err):
			return err
		case idle == maxIdleRounds:
			return fmt.Errorf("giving up after %d attempts: %w", idle, err)
		}
		u.progress(u.decided, len(u.file.Items), true)
		select {
		case <-time.After(min(firstPause<<idle, maxPause)):
		case <-ctx.Done():
			return errInterrupted
		}
	}
	return nil
}

var errInterrupted = errors.New("interrupted")

// worthRetrying treats a failed connection as a wrong address, unless the address has worked.
func (u *upload) worthRetrying(err error) bool {
	if p, answered := errors.AsType[*client.Problem](err); answered {
		return p.Status >= http.StatusInternalServerError
	}
	return u.started
}

// round tries each item once. It returns the undecided items, and the last error of one of them.
// If a whole request fails, the round ends there.
func (u *upload) round(ctx context.Context, send sendBatch, items []skucsv.Item) (undecided []skucsv.Item, last error) {
	// No variant overtakes an undecided one, because any_of picks in the order of creation.
	waiting := make(map[string]bool)
	var batch []skucsv.Item
	for {
		for ; len(items) > 0 && len(batch) < batchRows; items = items[1:] {
			if waiting[items[0].SKU] {
				undecided = append(undecided, items[0])
			} else {
				batch = append(batch, items[0])
			}
		}
		if len(batch) == 0 {
			return undecided, last
		}
		results, err := u.attempt(ctx, send, batch)
		if err != nil {
			return slices.Concat(undecided, batch, items), err
		}
		blamed := blamedVariants(batch, results)
		var again []skucsv.Item
		for i, item := range batch {
			if variant, ok := blamed[item.SKU]; ok && variant != item.Variant {
				again = append(again, item)
				continue
			}
			final := u.record(item, results[i])
			if !final {
				undecided = append(undecided, item)
				waiting[item.SKU] = item.Variant != ""
				last = results[i].Problem
			}
		}
		batch = again
	}
}

func (u *upload) attempt(ctx context.Context, send sendBatch, batch []skucsv.Item) ([]client.SKUResult, error) {
	u.progress(u.decided, len(u.file.Items), false)
	results, err := send(ctx, batch, slices.ContainsFunc(batch, u.inDoubt))
	u.started = u.started || !client.IsNotExecuted(err)
	if client.IsUnknown(err) {
		for _, item := range batch {
			u.doubt(item)
		}
	}
	return results, err
}

// blamedVariants returns the variants that have caused a refusal, by SKU. The server refuses a
// SKU's rows together, so the others must be sent again.
func blamedVariants(batch []skucsv.Item, results []client.SKUResult) map[string]string {
	blamed := make(map[string]string)
	for i, item := range batch {
		p := results[i].Problem
		if p == nil || item.Variant == "" || p.Variant != item.Variant {
			continue
		}
		concernsAll := p.Field == "variants" || strings.HasSuffix(p.Field, "counted_at")
		if client.IsRefused(p) && !concernsAll {
			blamed[item.SKU] = item.Variant
		}
	}
	return blamed
}

// record stores an item's result, and reports whether it is final.
func (u *upload) record(item skucsv.Item, r client.SKUResult) (final bool) {
	p := r.Problem
	switch {
	case p == nil:
		u.results[item.Row] = cmp.Or(u.expected[item.Row], r.Result)
		delete(u.failures, item.Row)
	case client.IsUnknown(p):
		u.doubt(item)
		return false
	case client.IsRefused(p):
		u.fail(item, p.Code, u.rowDetail(p))
	case u.inDoubt(item):
		return false // a 503 does not undo an earlier attempt
	default:
		u.fail(item, p.Code, u.rowDetail(p))
		return false
	}
	u.decided++
	return true
}

func (u *upload) fail(item skucsv.Item, reason, detail string) {
	delete(u.results, item.Row)
	u.failures[item.Row] = item.Remark(reason, detail)
}

func (u *upload) doubt(item skucsv.Item) {
	u.fail(item, stock.OutcomeUnknown.String(), "the row may have been imported")
}

func (u *upload) inDoubt(item skucsv.Item) bool {
	return u.failures[item.Row].Reason == stock.OutcomeUnknown.String()
}

// rowDetail describes a problem without its code, which has a column in the report.
func (u *upload) rowDetail(p *client.Problem) string {
	switch {
	case p.Code == stock.SKUNotFound.String() && u.file.IsCount():
		return "no SKU has this name"
	case p.Code == stock.SKUNotFound.String():
		return "the SKU does not exist, and the row has no quantity to create it with"
	case p.Code == stock.SKUExists.String():
		return "the SKU exists and differs in " + strings.Join(p.Differs, " and ") + ", which cannot be changed"
	case p.Code == stock.StaleCount.String():
		return "the SKU was created, counted or adjusted since --counted-at, or had a return, which needs --returned-seen"
	case p.Field != "" && p.Reason != "":
		return p.Field + " " + p.Reason
	}
	_, detail, _ := strings.Cut(p.Error(), ": ")
	return detail
}

// report has at most one remark per row. A failure replaces the parser's remark.
func (u *upload) report() Report {
	remarks := make(map[int]skucsv.Remark)
	for _, remark := range u.file.Remarks {
		remarks[remark.Row] = remark
	}
	totals := make(map[string]int)
	for _, item := range u.file.Items {
		result, imported := u.results[item.Row]
		totals[result]++
		if !imported {
			remarks[item.Row] = item.Remark(NotSent, "")
		}
	}
	maps.Copy(remarks, u.failures)
	r := Report{
		Format:  u.file.Format,
		Created: totals[client.Created], Updated: totals[client.Updated], Unchanged: totals[client.Unchanged],
		Report: slices.AppendSeq([]skucsv.Remark{}, maps.Values(remarks)),
	}
	slices.SortFunc(r.Report, func(a, b skucsv.Remark) int { return cmp.Compare(a.Row, b.Row) })
	for _, remark := range r.Report {
		if remark.Skipped() {
			r.Skipped++
		}
	}
	return r
}
