package apitest

import (
	"context"
	"strconv"
	"sync"
	"time"

	"holdfast/cluster/feedreader"
	"holdfast/stock"
)

// Feed implements api.Feed for the events of shard 1. A cursor is a number of events.
type Feed struct {
	// Err, if set, fails every read.
	Err error

	mu     sync.Mutex
	events []stock.Event
}

// Append adds events to the feed.
func (f *Feed) Append(events ...stock.Event) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.events = append(f.events, events...)
}

// Read implements api.Feed.
func (f *Feed) Read(_ context.Context, q feedreader.Query, visit feedreader.Visitor) (feedreader.Page, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	from, err := strconv.Atoi(q.Cursor)
	switch {
	case f.Err != nil:
		return feedreader.Page{}, f.Err
	case q.Cursor == feedreader.Now:
		from = len(f.events)
	case err != nil && q.Cursor != feedreader.Start:
		return feedreader.Page{}, feedreader.ErrCursor
	}
	next := from
	for ; next < len(f.events) && q.Limit > 0; next++ {
		if e := &f.events[next]; q.Types.Has(e.Type) && (q.SKU == "" || q.SKU == e.SKU) {
			q.Limit--
			if !visit(1, e) {
				break
			}
		}
	}
	return feedreader.Page{Cursor: strconv.Itoa(from), Next: strconv.Itoa(next), More: next < len(f.events)}, nil
}

// Wait implements api.Feed.
func (f *Feed) Wait(ctx context.Context, _ *feedreader.Page) {
	select {
	case <-time.After(10 * time.Millisecond):
	case <-ctx.Done():
	}
}
