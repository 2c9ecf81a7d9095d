package storage

import (
	"context"
	"fmt"
	"slices"
	"time"

	"holdfast/stock"
)

// A flush mark is a log entry that lets all replicas evict settled orders (R27). The leader chooses
// the mark with LeastFlushed. A sink that the mark has passed may lack evicted rows. Each node
// detects this from its own log and cursor, so no leader has to remember the sinks it skipped.

// SinkIndex is the leader's view of one replica's sink.
type SinkIndex struct {
	Index uint64 // the last reported Status.Index
	Known bool   // false until the first report
	Late  bool   // set by Laggards
}

// LeastFlushed returns the highest permissible flush mark, at least the current mark. The result is
// the lowest index among the sinks that are neither late nor already passed by the mark. It never
// exceeds the index of a majority, so evicted rows always exist on a majority of disks.
func LeastFlushed(mark uint64, sinks ...SinkIndex) uint64 {
	if len(sinks) == 0 {
		return mark
	}
	indexes := make([]uint64, 0, len(sinks))
	least := ^uint64(0)
	for _, s := range sinks {
		if !s.Known {
			s.Index = 0
		}
		indexes = append(indexes, s.Index)
		passed := s.Known && s.Index < mark
		if !s.Late && !passed {
			least = min(least, s.Index)
		}
	}
	slices.Sort(indexes)
	return max(mark, min(least, indexes[(len(indexes)-1)/2]))
}

// Laggards finds the sinks that delay a shard's flush mark. A sink is late if it takes longer than
// Timeout to reach an index that the furthest sink had. Each new leader starts with a new value.
type Laggards struct {
	Timeout time.Duration

	goals map[string]goal
}

// goal is the index that a sink must reach next.
type goal struct {
	index uint64
	since time.Time
}

// Mark sets Late in sinks, which are keyed by replica.
func (l *Laggards) Mark(now time.Time, sinks map[string]SinkIndex) {
	furthest := uint64(0)
	for _, s := range sinks {
		if s.Known {
			furthest = max(furthest, s.Index)
		}
	}
	goals := make(map[string]goal, len(sinks))
	for name, s := range sinks {
		g, seen := l.goals[name]
		reached := s.Known && (s.Index >= g.index || s.Index == furthest)
		if !seen || reached {
			g = goal{index: furthest, since: now}
		}
		s.Late = now.Sub(g.since) > l.Timeout
		goals[name] = g
		sinks[name] = s
	}
	l.goals = goals
}

// Gap describes a sink that has fewer rows than the log implies. The zero value means no gap.
type Gap struct {
	From  uint64 // the sink's cursor
	Mark  uint64 // see Source.Evicted
	Empty bool   // the sink was empty, but all rows were still in memory
}

// Missing reports whether evicted orders may be missing.
func (g Gap) Missing() bool { return g.Mark > g.From }

// Found reports whether there is a gap.
func (g Gap) Found() bool { return g.Missing() || g.Empty }

// String describes the gap for operators.
func (g Gap) String() string {
	if g.Missing() {
		return fmt.Sprintf("the database ended at log index %d: evicted orders up to index %d are missing", g.From, g.Mark)
	}
	return "the database was empty and was filled from memory: nothing is missing"
}

// Span is the range (From, To] of log indexes.
type Span struct{ From, To uint64 }

// Any reports whether the span is not empty.
func (s Span) Any() bool { return s.To > s.From }

func (s Span) overlaps(o Span) bool { return max(s.From, o.From) < min(s.To, o.To) }

// compareWithLog looks for a gap once per session. It leaves f.compared false during log replay.
func (f *shardFlusher) compareWithLog(ctx context.Context) error {
	if f.compared || f.sql == nil {
		f.compared = true
		return nil
	}
	mark, replayed, known, err := f.Source.History(ctx)
	if err != nil || !known {
		return err
	}
	// A sink of an earlier epoch is rewritten from index 0, but keeps the rows up to its old
	// cursor.
	g := Gap{From: f.sql.cursor.index(), Mark: mark}
	if f.index > 0 && f.index < f.Restored {
		g.From = f.Restored // the rewrite has begun, so any gap is already recorded
	}
	if !g.Missing() && f.newCursor {
		first, err := f.Source.Changes(ctx, f.index, 1)
		if err != nil {
			return err
		}
		g.Empty = slices.ContainsFunc(first.Orders, func(o stock.Order) bool { return o.Version <= replayed }) ||
			slices.ContainsFunc(first.SKUs, func(s stock.SKU) bool { return s.Version <= replayed })
	}
	if err := f.recordGap(ctx, g); err != nil {
		return err
	}
	f.compared = true
	f.newCursor = false
	return nil
}

// checkFlushMark detects a mark that evicted rows above the cursor during a session, because this
// sink was late or the replica installed a snapshot. It must run after a batch is read and before
// it is written: only then does it cover every row that was evicted before the read.
func (f *shardFlusher) checkFlushMark(ctx context.Context) error {
	if f.sql == nil || f.sql.file == nil {
		return nil
	}
	mark, err := f.Source.Evicted(ctx)
	if err != nil {
		return err
	}
	return f.recordGap(ctx, Gap{From: max(f.index, f.checkedMark), Mark: mark})
}

// recordGap reports a gap, if there is one. A SQLite file also stores the gap until it is seeded.
func (f *shardFlusher) recordGap(ctx context.Context, g Gap) error {
	if g.Missing() && f.sql.file != nil {
		if err := f.disconnectOn(f.sql.addMissing(ctx, Span{g.From, g.Mark})); err != nil {
			return err
		}
		f.publish(func(s *Status) { s.Missing = f.sql.missing })
	}
	if g.Found() {
		f.events.foundGap(f.ID, g)
		f.publish(func(s *Status) { s.Gap = g })
	}
	f.checkedMark = max(f.checkedMark, g.Mark)
	return nil
}
