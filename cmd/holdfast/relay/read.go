package relay

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"holdfast/client"
)

const (
	// A frozen node looks like a node that waits for events. So the wait is short, and the relay
	// tries another node after failoverTimeout.
	feedWait        = time.Second
	failoverTimeout = 4 * time.Second
	// The pause after a failure doubles. The cluster usually recovers within an election.
	firstReadPause = 100 * time.Millisecond
	maxReadPause   = 10 * time.Second
	// readAhead pages of at most 1 MiB wait for the sender. Then the reader stops, so the nodes
	// report the lag of a relay that its receiver blocks.
	readAhead = 4
	// The state file is written for every message, so small messages need small pages of the feed.
	// maxReadEvents is the limit of the API.
	minReadEvents = 200
	maxReadEvents = 5000
	// smallEventBytes converts the size of a message into a number of events that fills it.
	smallEventBytes = 200
)

// readResult is a page of the feed, or the error that has ended the reader.
type readResult struct {
	page client.FeedPage
	err  error
}

// read passes the pages after cursor to r.pages, so that reading overlaps with sending. It runs in
// a separate goroutine. The cursor is empty if there is no state file.
func (r *relay) read(ctx context.Context, cursor string) {
	for {
		q := r.Query
		q.Limit = int(r.readLimit.Load())
		// The first request does not wait, so that "now" is resolved and stored at once.
		if cursor != "" {
			q.Cursor = cursor
			q.Wait = feedWait
		}
		page, err := r.fetch(ctx, q)
		select {
		case r.pages <- readResult{page, err}:
		case <-ctx.Done():
			return
		}
		if err != nil {
			return
		}
		r.hasRead = true
		cursor = page.NextCursor
	}
}

// fetch retries temporary failures, each time at the next node.
func (r *relay) fetch(ctx context.Context, q client.FeedQuery) (client.FeedPage, error) {
	for pause := firstReadPause; ; pause = min(2*pause, maxReadPause) {
		page, err := r.request(ctx, q, pause == firstReadPause)
		problem, _ := errors.AsType[*client.Problem](err)
		switch code := client.CodeOf(err); {
		case err == nil || ctx.Err() != nil:
			return page, err
		case code == "cursor_expired" || code == "cluster_restored":
			return page, fmt.Errorf("%w; resynchronize the receiver, delete %s and start with --cursor", err, r.StateFile)
		case problem != nil && problem.Status == http.StatusTooManyRequests:
		case r.hasRead && (code == "unauthenticated" || code == "forbidden"):
			// During a rotation, the relay and the nodes reload their files at different times.
		case client.IsRefused(err) || errors.Is(err, client.ErrAddr):
			return page, err
		}
		r.Logger.Warn("cannot read the feed; retrying", "error", r.WithHint(err))
		r.metrics.failures.WithLabelValues("feed").Inc()
		r.node = (r.node + 1) % len(r.Nodes())
		select {
		case <-time.After(jitter(pause)):
		case <-ctx.Done():
			return page, ctx.Err()
		}
	}
}

// request reads a page from the current node. Only the first attempt ends at failoverTimeout, so
// that the relay still advances if all nodes are slower than that.
func (r *relay) request(ctx context.Context, q client.FeedQuery, first bool) (client.FeedPage, error) {
	if first && len(r.Nodes()) > 1 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, failoverTimeout)
		defer cancel()
	}
	return r.Nodes()[r.node].Feed(ctx, q)
}
