// Package webhook sends the change feed to a URL as signed Standard Webhooks.
//
// [Run] repeats three steps: read a page from the cluster, store its messages in the state file,
// and send them until the receiver accepts them. Start reading there.
//
// Invariants:
//
//   - A message is durable before it is sent, so a retry or a restart sends the same ID and body.
//   - One message is in flight at a time, and no message is skipped.
//   - The cursor of a page is the next_cursor of the page that was sent before.
package webhook

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"time"

	"holdfast/client"
	"holdfast/internal/vfs"
)

const (
	// pageEvents bounds the work that a receiver must finish within sendTimeout.
	pageEvents = 200
	// feedWait is below the idle timeout of common proxies.
	feedWait = 20 * time.Second
	// The pause after a failure doubles from the first to the maximum. A receiver can be down for
	// hours, while the cluster usually recovers within an election.
	firstSendPause, maxSendPause = time.Second, 5 * time.Minute
	firstReadPause, maxReadPause = 100 * time.Millisecond, 10 * time.Second
)

// Config configures a relay.
type Config struct {
	Cluster *client.Client
	// Query selects the events. Its Cursor applies only if there is no state file.
	Query client.FeedQuery
	// ExplicitCursor is set if the operator chose Query.Cursor, and so expects it to apply.
	ExplicitCursor bool
	// Single sends each event as a message, instead of each page.
	Single    bool
	Receiver  *Receiver
	StateFile string
	FS        vfs.FS
	Logger    *slog.Logger
	// WithHint adds the next step to an error of Cluster before it is logged. It is required.
	WithHint func(error) error
}

type relay struct {
	Config
	state state
}

// Run relays events until ctx ends, and then returns nil. It returns an error if the cluster
// rejects the query, the receiver responds with 410, or the state file is unusable.
func Run(ctx context.Context, cfg Config) error {
	lock, err := cfg.FS.Lock(cfg.StateFile + ".lock")
	if errors.Is(err, vfs.ErrLocked) {
		return fmt.Errorf("another relay uses %s", cfg.StateFile)
	} else if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("--state-file: create the directory %s first: %w", filepath.Dir(cfg.StateFile), err)
	} else if err != nil {
		return err
	}
	defer lock.Close()
	r := &relay{Config: cfg}
	r.state, err = loadState(cfg.FS, cfg.StateFile)
	if err != nil {
		return err
	}
	r.logStart()
	for err == nil {
		if len(r.state.Pending) == 0 {
			err = r.read(ctx)
		} else {
			err = r.send(ctx)
		}
	}
	if ctx.Err() != nil {
		return nil
	}
	return err
}

func (r *relay) logStart() {
	switch resuming := r.state.Cursor != ""; {
	case resuming && r.ExplicitCursor:
		r.Logger.Warn("resuming from the state file and ignoring --cursor; to apply it, stop the relay and delete the file",
			"file", r.StateFile, "pending", len(r.state.Pending))
	case resuming:
		r.Logger.Info("resuming from the state file", "pending", len(r.state.Pending))
	case r.Query.Cursor == client.FeedStart:
		r.Logger.Info("no state file; starting at the oldest event")
	default:
		r.Logger.Warn("no state file; starting at --cursor and skipping earlier events", "cursor", r.Query.Cursor)
	}
}

// read stores the messages of the next page.
func (r *relay) read(ctx context.Context) error {
	q := r.Query
	q.Limit = pageEvents
	// The first request does not wait, so that "now" is resolved and stored at once.
	if r.state.Cursor != "" {
		q.Cursor, q.Wait = r.state.Cursor, feedWait
	}
	page, err := r.fetch(ctx, q)
	if err != nil || page.NextCursor == r.state.Cursor {
		return err
	}
	s := &r.state
	s.Cursor, s.Chain = page.NextCursor, cmp.Or(s.Chain, page.Cursor)
	if len(page.Events) > 0 {
		page.Cursor, s.Chain = s.Chain, page.NextCursor
		s.Pending, err = messages(page, r.Single)
		if err != nil {
			return err
		}
	}
	return s.save(r.FS, r.StateFile)
}

func (r *relay) fetch(ctx context.Context, q client.FeedQuery) (client.FeedPage, error) {
	for pause := firstReadPause; ; pause = min(2*pause, maxReadPause) {
		page, err := r.Cluster.Feed(ctx, q)
		switch code := client.CodeOf(err); {
		case err == nil || ctx.Err() != nil:
			return page, err
		case code == "cursor_expired" || code == "cluster_restored":
			return page, fmt.Errorf("%w; resynchronize the receiver, delete %s and start with --cursor", err, r.StateFile)
		case client.IsRefused(err) || errors.Is(err, client.ErrAddr):
			return page, err
		}
		r.Logger.Warn("cannot read the feed; retrying", "error", r.WithHint(err))
		if err := sleep(ctx, jitter(pause)); err != nil {
			return page, err
		}
	}
}

// timeLayout is the format of all times in the API: UTC with exactly three decimals.
const timeLayout = "2006-01-02T15:04:05.000Z"

// messages converts a page that has events.
func messages(page client.FeedPage, single bool) ([]message, error) {
	if !single {
		last := page.Events[len(page.Events)-1]
		body, err := json.Marshal(struct {
			Type      string          `json:"type"`
			Timestamp string          `json:"timestamp"`
			Data      client.FeedPage `json:"data"`
		}{"feed.page", last.Timestamp.UTC().Format(timeLayout), page})
		return []message{{ID: page.Events[0].ID + "_" + last.ID, Body: string(body)}}, err
	}
	var all []message
	for _, e := range page.Events {
		body, err := json.Marshal(e)
		if err != nil {
			return nil, err
		}
		all = append(all, message{ID: e.ID, Body: string(body)})
	}
	return all, nil
}

// send delivers the first pending message and removes it from the state.
func (r *relay) send(ctx context.Context) error {
	m := r.state.Pending[0]
	for attempt, pause := 1, firstSendPause; ; attempt, pause = attempt+1, min(2*pause, maxSendPause) {
		status, retryAfter, err := r.Receiver.post(ctx, m)
		switch {
		case status/100 == 2:
			if attempt > 1 {
				r.Logger.Info("webhook delivered", "id", m.ID, "attempt", attempt)
			}
			r.state.Pending = r.state.Pending[1:]
			return r.state.save(r.FS, r.StateFile)
		case ctx.Err() != nil:
			return ctx.Err()
		case status == http.StatusGone:
			return fmt.Errorf("%w; the next start sends %s again", ErrGone, m.ID)
		case err == nil:
			err = fmt.Errorf("status %d", status)
		}
		wait := max(jitter(pause), retryAfter)
		r.Logger.Warn("webhook failed; retrying", "id", m.ID, "attempt", attempt, "error", err, "retry_in", wait.Round(time.Millisecond))
		if err := sleep(ctx, wait); err != nil {
			return err
		}
	}
}

// jitter returns 75 to 100 % of d.
func jitter(d time.Duration) time.Duration { return d - rand.N(d/4) }

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
