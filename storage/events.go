package storage

import (
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
)

// eventLog logs an event that affects several shards as one message. It buffers reports until all
// shards have reported or one shard reports again, so a message is at most one round late.
type eventLog struct {
	log *slog.Logger

	mu      sync.Mutex
	shards  int
	failing map[uint32]error // shards whose last attempt failed, with their first error
	// Reports that are not logged yet.
	failures, recoveries, incomplete, empty indexByShard
}

type indexByShard map[uint32]uint64

// take empties m and returns its content, sorted by shard.
func (m indexByShard) take() (shards []uint32, indexes []uint64) {
	shards = slices.Sorted(maps.Keys(m))
	for _, shard := range shards {
		indexes = append(indexes, m[shard])
	}
	clear(m)
	return shards, indexes
}

func newEventLog(log *slog.Logger, sink string, shards int) *eventLog {
	return &eventLog{
		log: log.With("sink", sink), shards: shards, failing: map[uint32]error{},
		failures: indexByShard{}, recoveries: indexByShard{}, incomplete: indexByShard{}, empty: indexByShard{},
	}
}

func (e *eventLog) failed(shard uint32, index uint64, err error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.logRecoveries()
	if e.failing[shard] != nil {
		e.logFailures()
		return
	}
	e.failing[shard] = err
	e.failures[shard] = index
	e.logIfAllReported()
}

func (e *eventLog) succeeded(shard uint32, index uint64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if _, empty := e.empty[shard]; empty || e.incomplete[shard] > 0 {
		e.logGaps()
	}
	if e.failing[shard] == nil {
		return
	}
	e.logFailures()
	delete(e.failing, shard)
	e.recoveries[shard] = index
	if len(e.failing) == 0 {
		e.logRecoveries()
	}
}

func (e *eventLog) foundGap(shard uint32, g Gap) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if g.Missing() {
		e.incomplete[shard] = g.Mark
	} else {
		e.empty[shard] = g.Mark
	}
	e.logIfAllReported()
}

func (e *eventLog) setShardCount(shards int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.shards = shards
	e.logIfAllReported()
}

func (e *eventLog) forget(shard uint32) {
	e.mu.Lock()
	defer e.mu.Unlock()
	delete(e.failing, shard)
	delete(e.failures, shard)
}

func (e *eventLog) close() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.logGaps()
	e.logFailures()
	e.logRecoveries()
}

func (e *eventLog) logIfAllReported() {
	if len(e.failures) >= e.shards {
		e.logFailures()
	}
	if len(e.incomplete)+len(e.empty) >= e.shards {
		e.logGaps()
	}
}

// logFailures logs one message per root cause.
func (e *eventLog) logFailures() {
	byCause := map[string]indexByShard{}
	for shard, index := range e.failures {
		cause := rootCause(e.failing[shard])
		if byCause[cause] == nil {
			byCause[cause] = indexByShard{}
		}
		byCause[cause][shard] = index
	}
	clear(e.failures)
	for _, cause := range slices.Sorted(maps.Keys(byCause)) {
		shards, indexes := byCause[cause].take()
		e.log.Warn("storage: cannot flush; retrying", "shards", shards, "indexes", indexes, "error", e.failing[shards[0]])
	}
}

func (e *eventLog) logRecoveries() {
	if shards, indexes := e.recoveries.take(); len(shards) > 0 {
		e.log.Info("storage: flushing again", "shards", shards, "indexes", indexes)
	}
}

func (e *eventLog) logGaps() {
	if shards, marks := e.incomplete.take(); len(shards) > 0 {
		e.log.Warn("storage: the database lacks orders that were evicted after --retention; "+
			"unless a peer's SQLite file has them, restore or keep the old database",
			"shards", shards, "missing_up_to_index", marks)
	}
	if shards, _ := e.empty.take(); len(shards) > 0 {
		e.log.Warn("storage: the database is empty and the log is not; refilling it from memory, no order is missing",
			"shards", shards)
	}
}

// rootCause returns the messages of the innermost errors.
func rootCause(err error) string {
	switch e := err.(type) {
	case interface{ Unwrap() error }:
		if inner := e.Unwrap(); inner != nil {
			return rootCause(inner)
		}
	case interface{ Unwrap() []error }:
		var causes []string
		for _, inner := range e.Unwrap() {
			causes = append(causes, rootCause(inner))
		}
		return strings.Join(causes, "; ")
	}
	return err.Error()
}
