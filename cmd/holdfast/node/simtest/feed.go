package simtest

import (
	"context"
	"errors"
	"path/filepath"
	"reflect"
	"strconv"
	"strings"
	"sync/atomic"

	"holdfast/internal/vfs/vfstest"
	"holdfast/stock"
	"holdfast/storage/feed"
)

// gapCauses records what entitles a machine's feed to a gap (R30). A crash does not.
type gapCauses struct {
	applied    atomic.Uint64 // by the current replica
	installed  atomic.Uint64 // index of the last snapshot from a leader
	syncFailed atomic.Bool
}

// observe sees the operations of the machine's disk.
func (c *gapCauses) observe(op vfstest.Op, err error) {
	dir, name := filepath.Split(op.Name)
	dir = filepath.Base(dir)
	switch {
	case dir == "feed" && err != nil:
		c.syncFailed.Store(true)
	case dir == "shard-1" && op.Kind == vfstest.OpRename && strings.HasSuffix(name, ".snap"):
		digits, _, _ := strings.Cut(name, "-")
		if index, _ := strconv.ParseUint(digits, 10, 64); index > c.applied.Load() {
			c.installed.Store(max(index, c.installed.Load()))
		}
	}
}

// replicaFeed is the change feed of one replica.
type replicaFeed struct {
	events []stock.Event
	gaps   []feedGap
	// The causes of gaps.
	installed  uint64
	syncFailed bool
}

// feedGap is the log entries from first to last.
type feedGap struct{ first, last uint64 }

// readFeeds reads the feed of each replica, which must reach the final index.
func (s *sim) readFeeds(final *finalState) {
	final.feeds = make(map[string]replicaFeed)
	for _, m := range s.all() {
		if _, replica := final.hashes[m.id]; !replica || m.node() == nil {
			continue
		}
		f, err := readFeed(m.node().Feed(), final.index)
		if err != nil {
			s.fail("%s: reading the feed up to entry %d: %v", m.id, final.index, err)
		}
		f.installed = m.gaps.installed.Load()
		f.syncFailed = m.gaps.syncFailed.Load()
		final.feeds[m.id] = f
	}
}

func readFeed(store *feed.Store, upTo uint64) (f replicaFeed, err error) {
	ctx, cancel := within(recoveryTime)
	defer cancel()
	q := feed.Query{Shard: dataShard, From: feed.Position{Index: 1}}
	for q.From.Index <= upTo {
		if err := store.Wait(ctx, map[uint32]feed.Position{dataShard: q.From}); err != nil {
			return f, err
		}
		page, err := store.Read(context.Background(), q)
		if gap, ok := errors.AsType[*feed.GapError](err); ok {
			f.gaps = append(f.gaps, feedGap{q.From.Index, gap.Next.Index - 1})
			page.Next = gap.Next
		} else if err != nil {
			return f, err
		}
		f.events = append(f.events, page.Events...)
		q.From = page.Next
	}
	return f, nil
}

// recordEvents collects the events of the entry that the replay has just applied.
func (r *replay) recordEvents(at stock.Position) {
	err := stock.ReadEvents(r.book.TakeEvents(), at, 0, func(e *stock.Event) bool {
		r.events = append(r.events, *e)
		return true
	})
	if err != nil {
		r.fail("entry %d: %v", at.Index, err)
	}
}

// checkFeed requires exactly the replayed events, except in gaps that have a cause.
func (r *replay) checkFeed(node string, f replicaFeed) {
	for _, gap := range f.gaps {
		r.stats.counts["feed_gaps"]++
		if gap.last > f.installed && !f.syncFailed {
			r.fail("the feed of %s lost the entries %d to %d without a cause", node, gap.first, gap.last)
		}
	}
	got := f.events
	gaps := f.gaps
	for _, want := range r.events {
		for len(gaps) > 0 && gaps[0].last < want.Index {
			gaps = gaps[1:]
		}
		if len(gaps) > 0 && gaps[0].first <= want.Index {
			continue
		}
		if len(got) == 0 || !reflect.DeepEqual(got[0], want) {
			r.fail("the feed of %s has %+v, want %+v", node, got[:min(1, len(got))], want)
			return
		}
		got = got[1:]
		r.stats.counts["feed_events"]++
	}
	if len(got) > 0 && got[0].Index <= r.book.Index() {
		r.fail("the feed of %s has the extra event %+v", node, got[0])
	}
}
