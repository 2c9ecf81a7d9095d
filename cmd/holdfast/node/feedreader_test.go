package node

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/client"
	"holdfast/cluster/feedreader"
	"holdfast/cluster/membership"
	"holdfast/cluster/meta"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
	"holdfast/storage"
	"holdfast/storage/pgtest"
)

// followEvents reads from a cursor until it has count events. It returns the cursor after them.
func followEvents(t *testing.T, n *Node, cursor string, count int) (events []client.Event, next string) {
	t.Helper()
	c, errEnough := n.client(t), errors.New("enough events")
	err := c.Follow(waittest.Context(t), client.FeedQuery{Cursor: cursor}, func(page client.FeedPage) error {
		events, next = append(events, page.Events...), page.NextCursor
		if len(events) >= count {
			return errEnough
		}
		return nil
	})
	if !errors.Is(err, errEnough) || len(events) != count {
		t.Fatalf("%s: %d of %d events: %v", n.cfg.NodeID, len(events), count, err)
	}
	return events, next
}

// feedProblem waits for the rejection of a cursor. Pages are empty while a new replica has not
// reached the cursor.
func feedProblem(t *testing.T, n *Node, cursor string) *client.Problem {
	t.Helper()
	err := n.client(t).Follow(waittest.Context(t), client.FeedQuery{Cursor: cursor}, func(page client.FeedPage) error {
		if len(page.Events) > 0 {
			return fmt.Errorf("events %+v", page.Events)
		}
		return nil
	})
	p, ok := errors.AsType[*client.Problem](err)
	if !ok {
		t.Fatalf("%s accepted the cursor: %v", n.cfg.NodeID, err)
	}
	return p
}

func mustPlace(t *testing.T, n *Node, key string) client.Order {
	t.Helper()
	o, err := placeByKey(n.client(t).Retrying(client.RetryPolicy{}), key)
	if err != nil {
		t.Fatal(err)
	}
	return o
}

func mustCreateShoe(t *testing.T, n *Node) {
	t.Helper()
	if _, err := n.client(t).Retrying(client.RetryPolicy{}).CreateSKU(t.Context(), client.SKUSpec{SKU: "shoe", Stock: 9}); err != nil {
		t.Fatal(err)
	}
}

// Of four nodes, one has no replica and one has no feed. All serve the same events.
func TestFeedThroughAnyNode(t *testing.T) {
	t.Parallel()
	f := fleetOf(t, 4, func(c *Config) {
		c.Shards = 1
		if c.NodeID == "n2" {
			c.FeedBytes = 0
		}
	})
	mustCreateShoe(t, f.node("n1"))
	_, cursor := followEvents(t, f.node("n2"), client.FeedStart, 1)
	for i, n := range f.running() {
		o := mustPlace(t, n, fmt.Sprint("shoe/", i))
		var next string
		for _, other := range f.running() {
			var events []client.Event
			events, next = followEvents(t, other, cursor, 1)
			if e := events[0]; e.ID != fmt.Sprintf("%v-1-%d-1-0", n.Issuer(), o.AsOfIndex) || !strings.Contains(string(e.Data), o.ID) {
				t.Errorf("%s: %+v for the order %+v", other.cfg.NodeID, e, o)
			}
		}
		cursor = next
	}
}

func TestFeedWithoutFilesOrDatabase(t *testing.T) {
	t.Parallel()
	cfg := config(t.TempDir())
	cfg.FeedBytes, cfg.Sink = 0, "none"
	n := open(t, cfg)
	defer drain(t, n)
	if p := feedProblem(t, n, client.FeedNow); p.Status != 409 || p.State != "feed_disabled" {
		t.Errorf("now: %v", p)
	}
	if p := feedProblem(t, n, client.FeedStored); p.Status != 400 || p.Field != "cursor" {
		t.Errorf("stored: %v", p)
	}
}

func TestFeedAfterRestore(t *testing.T) {
	t.Parallel()
	cfg := config(t.TempDir())
	cfg.Shards = 1
	old := open(t, cfg)
	mustCreateShoe(t, old)
	_, early := followEvents(t, old, client.FeedStart, 1)
	kept := mustPlace(t, old, "shoe/kept")
	archive := backedUp(t, old)
	lost := mustPlace(t, old, "shoe/lost")
	_, late := followEvents(t, old, early, 2)
	drain(t, old)

	restoredCfg, r := restored(t, archive)
	founder := open(t, restoredCfg)
	defer drain(t, founder)
	joinerCfg := config(t.TempDir())
	joinerCfg.NodeID, joinerCfg.Join = "r2", []string{founder.Addrs().Peer}
	joiner := open(t, joinerCfg)
	defer drain(t, joiner)
	last := r.Contents.Shards[0].Index
	if last < kept.AsOfIndex || last >= lost.AsOfIndex {
		t.Fatalf("the backup ends at %d, the orders are at %d and %d", last, kept.AsOfIndex, lost.AsOfIndex)
	}
	for _, n := range []*Node{founder, joiner} {
		if p := feedProblem(t, n, late); p.Code != "cluster_restored" || !maps.Equal(p.LostAfter, map[uint32]uint64{1: last}) {
			t.Errorf("%s, a cursor after the backup at index %d: %v", n.cfg.NodeID, last, p)
		}
	}
	// A backup has no events, so an earlier cursor has expired.
	expired := feedProblem(t, founder, early)
	if expired.Code != "cursor_expired" {
		t.Fatalf("a cursor before the backup: %v", expired)
	}

	reopen(t, founder)
	o := mustPlace(t, founder, "shoe/new")
	events, _ := followEvents(t, joiner, expired.OldestCursor, 4)
	events = events[3:] // after the freeze, its end, and the extension of the kept hold
	waittest.Until(t, "the row has the event's version", func() bool {
		rows, _ := storage.ReadOrders(t.Context(), filepath.Join(restoredCfg.DataDir, "orders.db"))
		return slices.ContainsFunc(rows, func(row storage.OrderRow) bool {
			return row.ID == o.ID && uint64(row.Version) == events[0].Version
		})
	})
	if want := fmt.Sprintf("%v-1-%d-1-0", founder.Issuer(), o.AsOfIndex); events[0].ID != want || events[0].Stock.Held != 2 {
		t.Errorf("%+v, want the id %s and two held units", events[0], want)
	}
}

// Only the leader reports on a shared database. Every node follows its position, which stops while
// the database is unreachable.
func TestFeedStoredWithPostgres(t *testing.T) {
	longtest.Skip(t, "starts PostgreSQL")
	t.Parallel()
	server := pgtest.Start(t)
	schema, _ := server.Schema(t)
	network := pgtest.NewProxy(t, server.Addr())
	f := fleetOf(t, 3, func(c *Config) {
		c.Shards, c.Sink = 1, pgtest.At(network.Addr(), "postgres", pgtest.Password, "postgres", "search_path", schema)
	})
	expect := func(unstored int) {
		for _, n := range f.running() {
			c := n.client(t)
			waittest.UntilNil(t, "the events after stored are those that the database lacks", func() error {
				page, err := c.Feed(t.Context(), client.FeedQuery{Cursor: client.FeedStored})
				if err == nil && len(page.Events) != unstored {
					err = fmt.Errorf("%s: %d events, want %d", n.cfg.NodeID, len(page.Events), unstored)
				}
				return err
			})
		}
	}
	mustCreateShoe(t, f.node("n1"))
	for _, n := range f.running() {
		followEvents(t, n, client.FeedStart, 1)
	}
	expect(0)
	network.Cut()
	mustPlace(t, f.node("n1"), "shoe/1")
	expect(1)
	network.Restore()
	expect(0)
}

func TestStoredPositionSkipsOnlyLateDatabases(t *testing.T) {
	now, long := time.Now(), time.Now().Add(-sinkTimeout)
	table := &meta.Table{Shards: []meta.Placement{{}, {ID: 1, Replicas: []meta.Replica{{Node: "a"}, {Node: "b"}}}}}
	report := func(node string, heard time.Time, flushed uint64, lag time.Duration) membership.NodeReport {
		progress := membership.ReplicaProgress{Shard: 1, Sink: "sqlite", Flushed: flushed, LagMS: lag.Milliseconds()}
		return membership.NodeReport{
			Node: node, Heard: heard, Reachable: heard.Equal(now), Replicas: []membership.ReplicaReport{{ReplicaProgress: progress}},
		}
	}
	for name, c := range map[string]struct {
		b       membership.NodeReport
		started time.Time
		want    []uint64 // nil if unavailable
	}{
		"slower":              {report("b", now, 5, time.Minute), long, []uint64{5}},
		"ten minutes behind":  {report("b", now, 5, sinkTimeout), long, []uint64{9}},
		"briefly unreachable": {report("b", now.Add(-time.Minute), 5, 0), long, []uint64{5}},
		"long unreachable":    {report("b", long, 5, 0), long, []uint64{9}},
		"not connected yet":   {report("b", now, 0, 0), long, nil},
		"no report yet":       {membership.NodeReport{Node: "b"}, now, nil},
		"standby":             {membership.NodeReport{Node: "b", Standby: true}, now, []uint64{9}},
		"never reported":      {membership.NodeReport{Node: "b"}, long, []uint64{9}},
	} {
		got, err := storedIndexes("sqlite", table, []membership.NodeReport{report("a", now, 9, 0), c.b}, c.started)
		if !slices.Equal(got, c.want) || errors.Is(err, feedreader.ErrUnavailable) != (c.want == nil) {
			t.Errorf("%s: %v, %v", name, got, err)
		}
	}
}
