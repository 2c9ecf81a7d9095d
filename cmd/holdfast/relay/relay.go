// Package relay sends the change feed to a URL as signed Standard Webhooks, or to a Kafka topic.
//
// One goroutine reads the feed ahead (read.go). [Run] appends its events to the state file
// (state.go), and sends the first of them as one page (message.go) until the destination accepts it
// (send.go). Pages grow while the destination is quick, and are divided when it fails (size.go,
// failure.go). Only an operator can set an event aside (skip.go). Start reading at relay.step.
// The two destinations are [Receiver] and [Kafka].
//
// An item is a pending event or heartbeat. A cut is a number of items that was sent as one page.
// The relay keeps the cuts because a failed request may still have been committed.
//
// Invariants:
//
//   - A message is durable before it is sent, so a retry or a restart can repeat its ID and body.
//   - One message is in flight at a time. Throughput comes from the size of a page (ADR 70).
//   - The cursor of a page is the next_cursor of the page that was accepted before.
//   - An event leaves the state file only after it was accepted, or was synced to a separate file.
package relay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"holdfast/client"
	"holdfast/internal/vfs"
)

const (
	// DefaultPageEvents and DefaultPageBytes allow 40,000 events per second as long as one request
	// takes less than 250 ms.
	DefaultPageEvents = 10_000
	DefaultPageBytes  = 4 << 20
	// MaxPageBytes is the highest Config.MaxBytes. It bounds the memory and the state file.
	MaxPageBytes = 16 << 20
	// DefaultHeartbeat is far below the time for which a busy node keeps its events.
	DefaultHeartbeat = time.Minute
)

// Destination is where a relay sends its events. The relay calls it from one goroutine.
type Destination interface {
	// deliver makes one attempt, and returns nil if all events of m are stored. After a failure,
	// some or all of them may be stored too.
	deliver(ctx context.Context, m *message) *failure
	traits() traits
	disconnect()
}

// traits are the properties of a destination on which retries depend.
type traits struct {
	// checksCursor is set if the destination may store a cursor, and reject a page that does not
	// follow it.
	checksCursor bool
	timeout      time.Duration // of an attempt
	maxPause     time.Duration // between two attempts
}

// Config configures a relay. Only ExplicitCursor, Single, Heartbeat and Registerer are optional.
type Config struct {
	// Nodes returns clients of one cluster, with the current credentials and always in the same
	// order. The relay reads from one of them until that one fails.
	Nodes func() []*client.Client
	// Query selects the events. Its Cursor applies only if there is no state file.
	Query client.FeedQuery
	// ExplicitCursor is set if the operator chose Query.Cursor, and so expects it to apply.
	ExplicitCursor bool
	// Single sends each event as a message, instead of pages.
	Single bool
	// MaxEvents and MaxBytes limit a page. An event that alone exceeds MaxBytes is still sent.
	MaxEvents, MaxBytes int
	// Heartbeat is the time without a page after which a moved cursor is sent in an empty page.
	Heartbeat   time.Duration
	Destination Destination
	StateFile   string
	FS          vfs.FS
	Logger      *slog.Logger
	Registerer  prometheus.Registerer
	// WithHint adds the next step to an error of a node before it is logged.
	WithHint func(error) error
	// SkipCommand returns the command line that calls Skip for an event.
	SkipCommand func(id string) string
}

type relay struct {
	Config
	traits  traits
	metrics metrics

	pages     chan readResult
	readLimit atomic.Int64 // events per page of the feed
	node      int          // index in Nodes; only the reader uses it
	hasRead   bool         // a read has succeeded; only the reader uses it

	state    state
	readErr  error // ends the relay after the pending events
	size     pageSize
	failures failures
	// repeat is the number of items in the next page, or 0 if size determines it.
	repeat       int
	lastAccepted time.Time // for the heartbeat
	lastRequests time.Time // when serveRequests last listed the directory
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
	r, err := openRelay(cfg)
	if err != nil {
		return err
	}
	defer cfg.Destination.disconnect()
	r.logStart()

	var reader sync.WaitGroup
	defer reader.Wait()
	readCtx, stopReading := context.WithCancel(ctx)
	defer stopReading()
	cursor := r.state.Cursor
	reader.Go(func() { r.read(readCtx, cursor) })
	for err == nil {
		err = r.step(ctx)
	}
	if ctx.Err() != nil {
		return r.save()
	}
	return err
}

func openRelay(cfg Config) (*relay, error) {
	s, err := loadState(cfg.FS, cfg.StateFile)
	if err != nil {
		return nil, err
	}
	r := &relay{
		Config: cfg, traits: cfg.Destination.traits(), metrics: newMetrics(cfg.Registerer),
		pages: make(chan readResult, readAhead), state: s,
		size: pageSize{bytes: min(firstPageBytes, cfg.MaxBytes), max: cfg.MaxBytes}, lastAccepted: time.Now(),
	}
	if cfg.Single {
		r.traits.checksCursor = false // A single event has none.
	}
	// A restart repeats the last page with the same ID, unless the limits have been lowered.
	if len(s.Cuts) > 0 && s.fit(cfg.MaxEvents, cfg.MaxBytes) >= s.Cuts[0] {
		r.repeat = s.Cuts[0]
	}
	r.publish()
	return r, cfg.FS.MkdirAll(skippedDir(cfg.StateFile))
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

// step sends one message, or waits for something to send.
func (r *relay) step(ctx context.Context) error {
	s := &r.state
	if _, err := r.serveRequests(); err != nil {
		return err
	}
	for r.failures.count == 0 && len(r.pages) > 0 && !r.pageIsFull() {
		r.receive(<-r.pages)
	}
	if len(s.Pending) == 0 && r.heartbeatIsDue() {
		s.addHeartbeat(time.Now())
	}
	r.passEmptyPage()
	r.publish()
	switch {
	case r.readErr != nil && s.firstEvent() < 0:
		return cmp.Or(r.save(), r.readErr)
	case len(s.Pending) > 0:
		return r.send(ctx)
	}
	return r.wait(ctx, requestInterval)
}

func (r *relay) pageIsFull() bool {
	pending := r.state.Pending
	if r.Single && len(pending) > 0 {
		return true
	}
	return len(pending) >= r.MaxEvents || eventBytes(pending) >= r.size.bytes
}

func (r *relay) heartbeatIsDue() bool {
	// A heartbeat that only removed a label would return the receiver to the cursor before a resent
	// event, and a delayed copy of that page would be applied again.
	moved := withoutLabel(r.state.pageCursor()) != withoutLabel(r.state.Cursor)
	return moved && r.traits.checksCursor && r.Heartbeat > 0 && time.Since(r.lastAccepted) >= r.Heartbeat
}

// receive takes a result of the reader.
func (r *relay) receive(result readResult) {
	switch {
	case result.err != nil:
		r.readErr = result.err
	case result.page.NextCursor != r.state.Cursor:
		r.state.add(&result.page)
	}
}

// publish passes the current state to the reader and to the metrics.
func (r *relay) publish() {
	limit := minReadEvents
	if !r.Single {
		limit = max(limit, min(r.size.bytes/smallEventBytes, r.MaxEvents, maxReadEvents))
	}
	r.readLimit.Store(int64(limit))
	oldest := 0.0
	if i := r.state.firstEvent(); i >= 0 {
		oldest = float64(r.state.Pending[i].Time) / 1000
	}
	r.metrics.oldest.Set(oldest)
	r.metrics.pageBytes.Set(float64(r.size.bytes))
}

// wait saves the state and pauses. An operator's request ends the pause early, and so does an event
// if none was pending.
func (r *relay) wait(ctx context.Context, pause time.Duration) error {
	done := time.After(pause)
	requests := time.Tick(requestInterval)
	var pages chan readResult
	if r.state.firstEvent() < 0 {
		pages = r.pages
	}
	for {
		if err := r.save(); err != nil {
			return err
		}
		select {
		case result := <-pages:
			r.receive(result)
			if r.readErr != nil || len(result.page.Events) > 0 {
				return nil
			}
		case <-requests:
			served, err := r.serveRequests()
			if served || err != nil {
				return err
			}
		case <-done:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (r *relay) save() error {
	if err := r.state.save(r.FS, r.StateFile); err != nil {
		return fmt.Errorf("cannot write the state file: %w; keep the file, free or repair its disk, and start the relay again", err)
	}
	return nil
}

// jitter returns 75 to 100 % of d.
func jitter(d time.Duration) time.Duration { return d - rand.N(d/4) }
