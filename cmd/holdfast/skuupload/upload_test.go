package skuupload

import (
	"context"
	"fmt"
	"io"
	"slices"
	"testing"
	"testing/synctest"

	"holdfast/client"
	"holdfast/cmd/holdfast/skucsv"
)

var (
	lostResponse = &client.NoResponseError{Sent: true, Err: io.EOF}
	noConnection = &client.NoResponseError{Err: io.ErrClosedPipe}
	overloaded   = &client.Problem{Status: 503, Code: "overloaded"}
	timedOut     = &client.Problem{Status: 504, Code: "outcome_unknown"}
	forbidden    = &client.Problem{Status: 403, Code: "forbidden"}
	staleCount   = &client.Problem{Status: 409, Code: "stale_count"}
)

// uploadCase uploads 1,001 rows, which are two batches.
type uploadCase struct {
	// requests has the errors of the first requests, and firstRow has the first row's problems.
	// The last element of each repeats.
	requests []error
	firstRow []*client.Problem
	// interruptAt is the number of the request during which the user presses Ctrl-C.
	interruptAt int
	want        string
}

func nthOrLast[T any](list []T, n int) (element T) {
	if len(list) == 0 {
		return element
	}
	return list[min(n, len(list))-1]
}

func (c uploadCase) run(t *testing.T) string {
	file := new(skucsv.File)
	for i := range client.MaxBatchSKUs + 1 {
		file.Items = append(file.Items, skucsv.Item{Row: i + 2})
	}
	file.Remarks = []skucsv.Remark{{Row: 2, Reason: skucsv.Negative}}
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	requests, attempts := 0, 0
	u := newUpload(file, func(int, int, bool) {})
	err := u.run(ctx, func(_ context.Context, items []skucsv.Item, _ bool) ([]client.SKUResult, error) {
		requests++
		if requests == c.interruptAt {
			interrupt()
		}
		if err := nthOrLast(c.requests, requests); err != nil {
			return nil, err
		}
		results := make([]client.SKUResult, len(items))
		for i := range results {
			results[i].Result = client.Created
		}
		if items[0].Row == 2 {
			attempts++
			results[0].Problem = nthOrLast(c.firstRow, attempts)
		}
		return results, nil
	}, file.Items)
	report := u.report()
	reasons := make(map[string]int)
	for _, remark := range report.Report {
		reasons[remark.Reason]++
	}
	if report.Created+report.Skipped != len(file.Items) {
		t.Errorf("%d rows are created and %d skipped", report.Created, report.Skipped)
	}
	return fmt.Sprintf("requests=%d started=%t failed=%t %v", requests, u.started, err != nil, reasons)
}

func TestUploadAccountsForEveryRow(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]uploadCase{
		"no fault": {want: "requests=2 started=true failed=false map[negative:1]"},
		"failed requests are retried": {requests: []error{overloaded, lostResponse, noConnection, nil, timedOut, nil},
			want: "requests=6 started=true failed=false map[negative:1]"},
		"failed items are retried": {firstRow: []*client.Problem{timedOut, overloaded, nil},
			want: "requests=4 started=true failed=false map[negative:1]"},
		"a refusal is final": {firstRow: []*client.Problem{staleCount},
			want: "requests=2 started=true failed=false map[stale_count:1]"},
		"a failing item does not block the others": {firstRow: []*client.Problem{overloaded},
			want: "requests=12 started=true failed=true map[overloaded:1]"},
		"a 503 does not resolve a doubt": {firstRow: []*client.Problem{timedOut, overloaded},
			want: "requests=12 started=true failed=true map[outcome_unknown:1]"},
		"wrong address": {requests: []error{noConnection}, want: "requests=1 started=false failed=true map[not_sent:1001]"},
		"wrong role":    {requests: []error{forbidden}, want: "requests=1 started=false failed=true map[not_sent:1001]"},
		"the node dies half-way": {requests: []error{nil, noConnection},
			want: "requests=12 started=true failed=true map[negative:1 not_sent:1]"},
		"Ctrl-C": {requests: []error{lostResponse}, interruptAt: 1,
			want: "requests=1 started=true failed=true map[not_sent:1 outcome_unknown:1000]"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				if got := c.run(t); got != c.want {
					t.Errorf("got  %s\nwant %s", got, c.want)
				}
			})
		})
	}
}

// The first request is shed, and the server refuses every request that has the seat 7.
func TestVariantsAreCreatedInTheOrderOfTheirRows(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		file := new(skucsv.File)
		for i := range batchRows + 2 {
			file.Items = append(file.Items, skucsv.Item{Row: i, Name: skucsv.Name{SKU: "gig", Variant: fmt.Sprint(i)}})
		}
		var created []int
		requests := 0
		u := newUpload(file, func(int, int, bool) {})
		err := u.run(t.Context(), func(_ context.Context, items []skucsv.Item, _ bool) ([]client.SKUResult, error) {
			requests++
			var result client.SKUResult
			switch {
			case requests == 1:
				result.Problem = overloaded
			case slices.ContainsFunc(items, func(item skucsv.Item) bool { return item.Row == 7 }):
				result.Problem = &client.Problem{Status: 400, Code: "invalid_value", Variant: "7"}
			default:
				result.Result = client.Created
				for _, item := range items {
					created = append(created, item.Row)
				}
			}
			return slices.Repeat([]client.SKUResult{result}, len(items)), nil
		}, file.Items)
		if r := u.report(); err != nil || r.Skipped != 1 || len(created) != batchRows+1 || !slices.IsSorted(created) {
			t.Errorf("%v, %d rows skipped, created %v", err, r.Skipped, created)
		}
	})
}
