// Package skuupload sends the rows that package skucsv has parsed, retries them, and keeps the
// result of each. A row whose outcome is unknown stays so until a later attempt decides it. Start
// reading at Upload.Run.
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

// sendBatch sends one request and returns one result per item. retry means that an earlier copy of
// an item may still be executed.
type sendBatch func(ctx context.Context, items []skucsv.Item, retry bool) ([]client.SKUResult, error)

// batchSender does not use the client's typed method, which would need a line for each setting.
func batchSender(c *client.Client, dryRun bool) sendBatch {
	path := "/v1/skus:batch"
	if dryRun {
		path += "?dry_run=true"
	}
	return func(ctx context.Context, items []skucsv.Item, retry bool) ([]client.SKUResult, error) {
		call := c.CallAdmin
		if retry {
			call = c.AsRetry().CallAdmin
		}
		skus := make([]json.RawMessage, len(items))
		for i, item := range items {
			skus[i] = item.JSON
		}
		var response struct{ Results []client.SKUResult }
		err := call(ctx, "POST", path, map[string]any{"skus": skus}, &response)
		if err == nil && len(response.Results) != len(items) {
			err = &client.NoResponseError{Sent: true, Err: client.ErrNotHoldfast}
		}
		return response.Results, err
	}
}

// assumingPools adapts the sender of a dry run. It omits the pools that the import would have
// created by then, because the server would reject them as unknown.
func assumingPools(send sendBatch) sendBatch {
	created := make(map[string]bool) // without pools
	isNew := func(pool string) bool { return created[pool] }
	return func(ctx context.Context, items []skucsv.Item, retry bool) (results []client.SKUResult, err error) {
		sent := slices.Clone(items)
		for i, item := range items {
			if slices.ContainsFunc(item.Pools, isNew) {
				sent[i], err = item.WithPools(slices.DeleteFunc(slices.Clone(item.Pools), isNew))
			}
			if err != nil {
				return nil, err
			}
		}
		results, err = send(ctx, sent, retry)
		if err != nil {
			return nil, err
		}
		for i, r := range results {
			switch {
			case r.Result == client.Created:
				created[items[i].SKU] = len(items[i].Pools) == 0
			case r.Problem == nil && len(sent[i].Pools) < len(items[i].Pools):
				// An existing SKU cannot get a new pool.
				results[i].Problem = &client.Problem{Status: http.StatusConflict, Code: stock.SKUExists.String(), Differs: []string{"pools"}}
			}
		}
		return results, nil
	}
}

// Upload sends a file's items in rounds. Each round sends the items that are still undecided, so an
// unavailable shard does not keep the other shards' rows from being imported. Resending is safe,
// because an existing SKU ignores stock, and a repeated count changes nothing.
type Upload struct {
	file     *skucsv.File
	progress func(done, total int, retrying bool)

	started bool           // a request may have reached the handler of skus:batch
	decided int            // items with a final result
	results map[string]int // the number of imported items by result, such as client.Created
	// failures has the items that are not known to be imported, by row.
	failures map[int]skucsv.Remark
}

// New returns an upload that has sent nothing. It calls progress before each request and pause.
func New(file *skucsv.File, progress func(done, total int, retrying bool)) *Upload {
	u := &Upload{file: file, progress: progress, results: make(map[string]int), failures: make(map[int]skucsv.Remark)}
	for _, item := range file.Items {
		u.failures[item.Row] = skucsv.Remark{Row: item.Row, SKU: item.SKU, Reason: NotSent}
	}
	return u
}

// Run returns nil once every item is imported or refused.
func (u *Upload) Run(ctx context.Context, c *client.Client, dryRun bool) error {
	send := batchSender(c, dryRun)
	if dryRun {
		send = assumingPools(send)
	}
	return u.run(ctx, send)
}

// Started reports whether any request may have been executed.
func (u *Upload) Started() bool { return u.started }

// run sends the items with pools last, because the file may also have their pools.
func (u *Upload) run(ctx context.Context, send sendBatch) error {
	var plain, pooled []skucsv.Item
	for _, item := range u.file.Items {
		if len(item.Pools) == 0 {
			plain = append(plain, item)
		} else {
			pooled = append(pooled, item)
		}
	}
	if err := u.sendAll(ctx, send, plain); err != nil {
		return err
	}
	return u.sendAll(ctx, send, pooled)
}

func (u *Upload) sendAll(ctx context.Context, send sendBatch, pending []skucsv.Item) error {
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
func (u *Upload) worthRetrying(err error) bool {
	if p, answered := errors.AsType[*client.Problem](err); answered {
		return p.Status >= http.StatusInternalServerError
	}
	return u.started
}

// round sends each item once. It returns the undecided items, and the last error of one of them.
// If a whole request fails, the round ends there.
func (u *Upload) round(ctx context.Context, send sendBatch, items []skucsv.Item) (undecided []skucsv.Item, last error) {
	for len(items) > 0 {
		u.progress(u.decided, len(u.file.Items), false)
		batch := items[:min(len(items), client.MaxBatchSKUs)]
		results, err := send(ctx, batch, slices.ContainsFunc(batch, u.inDoubt))
		u.started = u.started || !client.IsNotExecuted(err)
		if client.IsUnknown(err) {
			for _, item := range batch {
				u.doubt(item)
			}
		}
		if err != nil {
			return append(undecided, items...), err
		}
		for i, result := range results {
			final := u.record(batch[i], result)
			if !final {
				undecided = append(undecided, batch[i])
				last = result.Problem
			}
		}
		items = items[len(batch):]
	}
	return undecided, last
}

// record stores an item's result, and reports whether it is final.
func (u *Upload) record(item skucsv.Item, r client.SKUResult) (final bool) {
	p := r.Problem
	switch {
	case p == nil:
		u.results[r.Result]++
		delete(u.failures, item.Row)
	case client.IsUnknown(p):
		u.doubt(item)
		return false
	case client.IsRefused(p):
		u.fail(item, p.Code, rowDetail(p))
	case u.inDoubt(item):
		return false // a 503 does not undo an earlier attempt
	default:
		u.fail(item, p.Code, rowDetail(p))
		return false
	}
	u.decided++
	return true
}

func (u *Upload) fail(item skucsv.Item, reason, detail string) {
	u.failures[item.Row] = skucsv.Remark{Row: item.Row, SKU: item.SKU, Reason: reason, Detail: detail}
}

func (u *Upload) doubt(item skucsv.Item) {
	u.fail(item, stock.OutcomeUnknown.String(), "the row may have been imported")
}

func (u *Upload) inDoubt(item skucsv.Item) bool {
	return u.failures[item.Row].Reason == stock.OutcomeUnknown.String()
}

// rowDetail describes a problem without its code, which has a column in the report.
func rowDetail(p *client.Problem) string {
	switch {
	case p.Code == stock.SKUNotFound.String():
		return "the SKU does not exist, and the row has no quantity to create it with"
	case p.Code == stock.SKUExists.String():
		return "the SKU exists and differs in " + strings.Join(p.Differs, " and ") + ", which cannot be changed"
	case p.Code == stock.StaleCount.String():
		return "the SKU was created, counted or adjusted at or after --counted-at"
	case p.Field != "" && p.Reason != "":
		return p.Field + " " + p.Reason
	}
	_, detail, _ := strings.Cut(p.Error(), ": ")
	return detail
}

// Report has at most one remark per row. A failure replaces the remark about a negative quantity.
func (u *Upload) Report() Report {
	remarks := make(map[int]skucsv.Remark)
	for _, remark := range u.file.Remarks {
		remarks[remark.Row] = remark
	}
	maps.Copy(remarks, u.failures)
	r := Report{
		Format:  u.file.Format,
		Created: u.results[client.Created], Updated: u.results[client.Updated], Unchanged: u.results[client.Unchanged],
		Report: slices.AppendSeq([]skucsv.Remark{}, maps.Values(remarks)),
	}
	slices.SortFunc(r.Report, func(a, b skucsv.Remark) int { return cmp.Compare(a.Row, b.Row) })
	for _, remark := range r.Report {
		if remark.Reason != skucsv.Negative {
			r.Skipped++
		}
	}
	return r
}
