package feedreader

import (
	"context"
	"errors"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"holdfast/cluster/peer"
	"holdfast/stock"
	"holdfast/stock/stocktest"
	"holdfast/storage/feed"
)

// replica is one node's store. In every shard, each log entry from first to last has two events.
type replica struct {
	first, last uint64
	err         error // of every read
	down        bool  // calls fail, but the node counts as reachable
	unreachable bool
	standby     bool
	fault       error
}

func (r *replica) Bounds(uint32) (feed.Bounds, error) {
	return feed.Bounds{Oldest: feed.Position{Index: r.first}, End: feed.Position{Index: r.last + 1}}, r.err
}

func (r *replica) Read(_ context.Context, q feed.Query) (feed.Page, error) {
	page := feed.Page{Next: q.From}
	if r.err != nil {
		return page, r.err
	} else if q.From.Index < r.first {
		return page, &feed.GapError{Next: feed.Position{Index: r.first}}
	}
	for index := q.From.Index; index <= r.last; index++ {
		for seq := range uint32(2) {
			if (feed.Position{Index: index, Number: 1, Seq: seq}).Compare(q.From) < 0 {
				continue
			}
			page.More = len(page.Events) == q.Limit
			if page.More {
				return page, nil
			}
			e := stock.Event{Type: stock.EventDepleted, Index: index, Number: 1, Seq: seq, SKU: "s"}
			page.Events, page.Next = append(page.Events, e), feed.After(&e)
		}
		page.Next = feed.Position{Index: index + 1}
	}
	return page, nil
}

func (r *replica) Wait(ctx context.Context, _ map[uint32]feed.Position) error {
	<-ctx.Done()
	return ctx.Err()
}

// cluster returns one reader per replica.
func cluster(shards int, replicas ...*replica) (readers []*Reader) {
	nodes := func() (all []Node) {
		for i, r := range replicas {
			all = append(all, Node{ID: fmt.Sprint(i), Reachable: !r.unreachable, Standby: r.standby, Applied: make(map[uint32]uint64)})
			for shard := range uint32(shards) {
				all[i].Applied[shard+1] = r.last
			}
		}
		return all
	}
	send := func(ctx context.Context, node, _ string, r peer.Request) ([]byte, error) {
		if i := node[0] - '0'; !replicas[i].down {
			return readers[i].Handlers()[r.Kind](ctx, r)
		}
		return nil, errors.New("connection refused")
	}
	for i, r := range replicas {
		readers = append(readers, New(Config{
			NodeID: fmt.Sprint(i), Shards: shards, Store: r, Nodes: nodes, Send: send, AddressOf: func(string) string { return "" },
			ShardOf: func(string) uint32 { return uint32(shards) }, Fault: func(uint32) error { return r.fault },
		}))
	}
	return readers
}

func cursorAt(tag ClusterTag, indexes ...uint64) string {
	c := cursor{cluster: tag}
	for _, index := range indexes {
		c.positions = append(c.positions, feed.Position{Index: index})
	}
	return c.String()
}

// describePage returns the shard and index of each entry whose first event is in the page.
func describePage(t *testing.T, r *Reader, q Query) (string, Page) {
	var entries []string
	page, err := r.Read(t.Context(), q, func(shard uint32, e *stock.Event) bool {
		if e.Seq == 0 {
			entries = append(entries, fmt.Sprint(shard, ":", e.Index))
		}
		return true
	})
	if expired, ok := errors.AsType[*ExpiredError](err); ok {
		c, _, _ := parseCursor(expired.Oldest)
		return fmt.Sprint("expired until ", c.positions[0].Index), page
	} else if restored, ok := errors.AsType[*RestoredError](err); ok {
		return fmt.Sprint("restored ", restored.LostAfter), page
	} else if errors.Is(err, ErrUnavailable) {
		return "unavailable", page
	} else if err != nil {
		return err.Error(), page
	}
	return fmt.Sprint(entries), page
}

func TestChoiceOfReplica(t *testing.T) {
	errBroken, at3 := errors.New("broken"), cursorAt(ClusterTag{}, 3)
	away := &replica{last: 9, standby: true, unreachable: true}
	for name, c := range map[string]struct {
		cursor   string
		replicas []*replica // the reader's first
		want     string
	}{
		"local":                   {at3, []*replica{{last: 4}, {last: 5, down: true}}, "[1:3 1:4]"},
		"no local replica":        {at3, []*replica{{err: feed.ErrNoShard}, {last: 4}}, "[1:3 1:4]"},
		"local gap":               {at3, []*replica{{first: 5, last: 9}, {first: 4, last: 9}, {last: 3}}, "[1:3]"},
		"local replica behind":    {at3, []*replica{{last: 1}, {last: 3}}, "[1:3]"},
		"local replica diverged":  {at3, []*replica{{last: 9, fault: errBroken}, {last: 3}}, "[1:3]"},
		"all behind":              {at3, []*replica{{last: 1}, {last: 2}, {last: 3, down: true}}, "[]"},
		"at the end, one is away": {at3, []*replica{{last: 2}, {last: 2}, {last: 2, unreachable: true}}, "[]"},
		"at the end, cut off":     {at3, []*replica{{last: 2}, {last: 2, unreachable: true}, {last: 2, unreachable: true}}, "unavailable"},
		"cut off, with events":    {at3, []*replica{{last: 3}, {last: 2, unreachable: true}, {last: 2, unreachable: true}}, "[1:3]"},
		"deleted everywhere":      {at3, []*replica{{first: 6, last: 9}, {first: 5, last: 9}, {err: feed.ErrDisabled}}, "expired until 5"},
		"deleted, a peer is down": {at3, []*replica{{first: 6, last: 9}, {last: 9, down: true}}, "unavailable"},
		"deleted, a peer fails":   {at3, []*replica{{first: 6, last: 9}, {last: 9, err: errBroken}}, "unavailable"},
		"deleted, a peer starts":  {at3, []*replica{{first: 6, last: 9}, {last: 9, err: feed.ErrNoShard}}, "unavailable"},
		"deleted, a peer is late": {at3, []*replica{{first: 6, last: 9}, {last: 2}}, "[]"},
		"standby last":            {at3, []*replica{{first: 5, last: 9}, {last: 4, standby: true}, {last: 3}}, "[1:3]"},
		"primary last":            {at3, []*replica{{first: 5, last: 9, standby: true}, {last: 4}, {last: 3, standby: true}}, "[1:3]"},
		"only at the standby":     {at3, []*replica{{first: 5, last: 9}, {last: 3, standby: true}}, "[1:3]"},
		"standbys are away":       {at3, []*replica{{last: 2}, away, away}, "[]"},
		"standby is cut off":      {at3, []*replica{{last: 2, standby: true}, {last: 2, unreachable: true}}, "unavailable"},
		"deleted, standby away":   {at3, []*replica{{first: 5, last: 9}, away}, "expired until 5"},
		"deleted, standby stuck":  {at3, []*replica{{first: 5, last: 9}, {last: 1, standby: true}}, "expired until 5"},
		"disabled":                {at3, []*replica{{err: feed.ErrDisabled}, {err: feed.ErrDisabled}}, feed.ErrDisabled.Error()},
		"start":                   {Start, []*replica{{first: 6, last: 9}, {first: 2, last: 3}}, "[1:2 1:3]"},
		"now on a new replica":    {Now, []*replica{{}, {first: 6, last: 9}}, "[]"},
		"now without a replica":   {Now, []*replica{{err: feed.ErrDisabled}, {last: 9, down: true}}, "unavailable"},
		"after an event":          {at3 + ".00000-1-4-1-1", []*replica{{last: 6}}, "[1:5 1:6]"},
		"after an earlier event":  {at3 + ".00000-1-1-1-0", []*replica{{last: 4}}, "[1:3 1:4]"},
		"after an event, labeled": {at3 + ".00000-1-4-1-1~7", []*replica{{last: 5}}, "[1:5]"},
		"event of no shard":       {at3 + ".00000-2-4-1-1", []*replica{{last: 6}}, ErrCursor.Error()},
		"truncated event":         {at3 + ".00000-1-4-1", []*replica{{last: 6}}, ErrCursor.Error()},
		"short issuer":            {at3 + ".0-1-4-1-1", []*replica{{last: 6}}, ErrCursor.Error()},
		"event of other cluster":  {at3 + ".k7m2q-1-4-1-1", []*replica{{last: 6}}, ErrOtherCluster.Error()},
		"other cluster":           {cursorAt(ClusterTag{1}, 3), []*replica{{last: 4}}, ErrOtherCluster.Error()},
		"other number of shards":  {cursorAt(ClusterTag{}, 3, 3), []*replica{{last: 4}}, ErrCursor.Error()},
	} {
		got, page := describePage(t, cluster(1, c.replicas...)[0], Query{Cursor: c.cursor, Limit: 100})
		if got != c.want || (got == "[]" && page.Next != page.Cursor) {
			t.Errorf("%s: %s, want %s; %+v", name, got, c.want, page)
		}
		if c.cursor == Now && got == "[]" && page.Cursor != cursorAt(ClusterTag{}, 10) {
			t.Errorf("%s: not at the end of the furthest replica", name)
		}
	}
}

// Pages of any size, cut anywhere and read through any node, return each event once and in order.
func TestPagesReturnEachEventOnce(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		const last = 12
		shards, split := rapid.IntRange(1, 4).Draw(t, "shards"), rapid.Uint64Range(1, last).Draw(t, "split")
		readers := cluster(shards, &replica{first: 1, last: split}, &replica{first: split, last: last}, &replica{err: feed.ErrNoShard})
		q := Query{Cursor: Start}
		seen := make([]uint64, shards+1)
		left := 2 * last * shards
		for pages := 0; left > 0; pages++ {
			q.Limit = rapid.IntRange(1, 30).Draw(t, "limit")
			room, count := rapid.IntRange(1, 30).Draw(t, "room"), 0
			page, err := rapid.SampledFrom(readers).Draw(t, "node").Read(t.Context(), q, func(shard uint32, e *stock.Event) bool {
				if count == room {
					return false
				}
				count++
				if 2*(e.Index-1)+uint64(e.Seq) != seen[shard] || count > q.Limit {
					t.Fatalf("shard %d: %+v after %d events; event %d of the page", shard, e, seen[shard], count)
				}
				seen[shard]++
				return true
			})
			left -= count
			if err != nil || pages > 200 || (q.Cursor != Start && page.Cursor != q.Cursor) {
				t.Fatalf("page %d: %+v, %v", pages, page, err)
			}
			q.Cursor = page.Next
		}
	})
}

func TestBusyShardStarvesNoOther(t *testing.T) {
	r, q := cluster(3, &replica{first: 1, last: 100})[0], Query{Cursor: Start, Limit: 2}
	for _, want := range []string{"[1:1]", "[2:1]", "[3:1]", "[1:2]"} {
		got, page := describePage(t, r, q)
		q.Cursor = page.Next
		if got != want || !page.More {
			t.Fatalf("%s, want %s; %+v", got, want, page)
		}
	}
	if got, _ := describePage(t, r, Query{Cursor: Start, Limit: 2, SKU: "s", Types: stock.EventTypesOf("stock")}); got != "[3:1]" {
		t.Errorf("one SKU: %s", got)
	}
}

func TestFilterForOneSKUAdvancesAllShards(t *testing.T) {
	store := &replica{first: 5, last: 6}
	r := cluster(3, store, &replica{first: 5, last: 5})[0]
	// Shard 1 has deleted the position, and no node has reported the position in shard 2 yet.
	got, page := describePage(t, r, Query{Cursor: cursorAt(ClusterTag{}, 1, 8, 6), Limit: 100, SKU: "s", Types: stock.EventTypesOf("stock")})
	if got != "[3:6]" {
		t.Errorf("with the filter: %s", got)
	}
	store.last = 8
	if got, _ := describePage(t, r, Query{Cursor: page.Next, Limit: 100}); got != "[1:7 1:8 2:8 3:7 3:8]" {
		t.Errorf("without the filter: %s", got)
	}
}

// Any shard can coordinate an order with a line of the SKU.
func TestFilterForOneSKUReadsTheOrdersOfAllShards(t *testing.T) {
	r := cluster(3, &replica{first: 1, last: 1})[0]
	for _, types := range []stock.EventTypes{0, stock.EventTypesOf("order.held"), stock.EventTypesOf("payment")} {
		if got, _ := describePage(t, r, Query{Cursor: Start, Limit: 9, SKU: "s", Types: types}); got != "[1:1 2:1 3:1]" {
			t.Errorf("types %b: %s", types, got)
		}
	}
}

func TestUnavailableShardDelaysNoOther(t *testing.T) {
	r := cluster(2, &replica{first: 5, last: 5}, &replica{last: 5, down: true})[0]
	got, page := describePage(t, r, Query{Cursor: cursorAt(ClusterTag{}, 1, 5), Limit: 9})
	if got != "[2:5]" || !page.More || page.Next != cursorAt(ClusterTag{}, 1, 6) {
		t.Errorf("%s, %+v", got, page)
	}
	if got, _ := describePage(t, r, Query{Cursor: page.Next, Limit: 9}); got != "unavailable" {
		t.Error(got)
	}
}

func TestStoredNeedsAPositionInEveryShard(t *testing.T) {
	for want, indexes := range map[string][]uint64{"[1:3]": {2, 3}, "unavailable": nil} {
		r := cluster(2, &replica{last: 3})[0]
		r.cfg.Stored = func() ([]uint64, error) { return indexes, nil }
		if got, _ := describePage(t, r, Query{Cursor: Stored, Limit: 9}); got != want {
			t.Errorf("%v: %s, want %s", indexes, got, want)
		}
	}
}

func TestCursorFromBeforeARestore(t *testing.T) {
	founder, old := &replica{first: 6, last: 6}, ClusterTag{1}
	readers := cluster(2, &replica{first: 6, last: 6}, founder)
	readers[0].cfg.Restored = true
	readers[1].cfg.Origin = &Origin{Cluster: old, Indexes: map[uint32]uint64{1: 5, 2: 5}}
	expect := func(cursor, want string) {
		t.Helper()
		if got, _ := describePage(t, readers[0], Query{Cursor: cursor, Limit: 9}); got != want {
			t.Errorf("%s, want %s", got, want)
		}
	}
	expect(cursorAt(old, 6, 6), "[1:6 2:6]")
	expect(cursorAt(old, 5, 6), "expired until 6")
	expect(cursorAt(old, 5, 7), "restored map[2:5]")
	expect(cursorAt(ClusterTag{2}, 6, 6), "restored map[]")
	expect(cursorAt(old, 6, 6)+".00000-1-6-1-1", "[2:6]") // an event of this cluster
	expect(cursorAt(old, 6, 6)+".04000-1-6-1-1", "restored map[1:5]")
	expect(cursorAt(old, 6, 6)+".k7m2q-1-6-1-1", "restored map[]") // of another restore
	founder.down = true
	expect(cursorAt(old, 6, 6), "unavailable")
	founder.down, readers[1].cfg.Origin = false, nil
	expect(cursorAt(old, 6, 6), "restored map[]")
}

func TestWaitPollsPeersMoreOften(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for i, r := range cluster(1, &replica{last: 1}, &replica{err: feed.ErrNoShard}) {
			_, page := describePage(t, r, Query{Cursor: Now, Limit: 1})
			start := time.Now()
			r.Wait(t.Context(), &page)
			if time.Since(start) != []time.Duration{localPollInterval, peerPollInterval}[i] {
				t.Errorf("node %d waited for %v", i, time.Since(start))
			}
		}
	})
}

func TestDamagedCursorIsRejected(t *testing.T) {
	text := cursorAt(ClusterTag{7}, 1841, math.MaxInt64)
	if c, _, err := parseCursor(text); err != nil || c.positions[0].Index != 1841 {
		t.Fatal(c, err)
	}
	for i := range text {
		changed := []byte(text)
		changed[i] ^= 1
		for _, damaged := range []string{text[:i], string(changed), text + text[i:]} {
			if _, _, err := parseCursor(damaged); !errors.Is(err, ErrCursor) {
				t.Errorf("%s: %v", damaged, err)
			}
		}
	}
}

func TestCursorOfTheLargestClusterFits(t *testing.T) {
	position := feed.Position{Index: 1<<42 - 1, Number: 1<<21 - 1, Seq: 1<<14 - 1}
	c := cursor{positions: slices.Repeat([]feed.Position{position}, stock.Partitions/2)}
	if _, _, err := parseCursor(c.String()); err != nil {
		t.Errorf("%d bytes: %v", len(c.String()), err)
	}
}

func TestReadResultSurvivesEncoding(t *testing.T) {
	events := []stock.Event{
		{Index: 1, SKU: "s", Stock: 5, Spec: &stock.Spec{SKU: "s", Stock: 5, Hot: true}, Changed: []string{"hot"}},
		{Index: 2, Number: 2, SKU: "s", Order: stock.OrderID{SKU: 2, Counter: 1}, User: "\"ü", Qty: 1, Late: true},
		{Index: 3, Spec: new(stocktest.EverySetting("s")), Seed: stock.Hash{0xff}, Delta: -1},
		{Lines: []stock.EventLine{{Address: stock.Address{SKU: "s", Number: 2}, Ref: "r", Qty: 1}}, Variants: []stock.EventVariant{{Name: "42", Held: 1}}},
	}
	for name, want := range map[string]readResult{
		"page":             {Page: feed.Page{Events: events, Next: feed.Position{Index: 3, Number: 2, Seq: 1}, More: true}},
		"gap at the start": {Gap: &feed.GapError{}},
	} {
		b, err := readMethod.Encoding.Marshal(&want)
		if err != nil {
			t.Fatal(err)
		}
		var got readResult
		if err := readMethod.Encoding.Unmarshal(b, &got); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %+v, want %+v: %v", name, got, want, err)
		}
		if readMethod.Encoding.Unmarshal(b[:len(b)-1], new(readResult)) == nil {
			t.Errorf("%s: a truncated result was accepted", name)
		}
	}
}

func TestEventsKeepTheirFieldsBetweenNodes(t *testing.T) {
	const want = 125
	if b, err := readMethod.Encoding.Marshal(&stock.Event{}); err != nil || len(b) != want {
		t.Errorf("an empty event has %d bytes, want %d (%v); see the comment on readMethod", len(b), want, err)
	}
}

func TestPageOfTheLargestOrdersFitsAFrame(t *testing.T) {
	const frameBytes = 9 << 20 // the limit of package peer
	const large = stock.MaxStock
	text := func(n int) string { return strings.Repeat(`"`, n) }
	id := stock.OrderID{Issuer: stock.MaxIssuer, SKU: math.MaxUint32, Counter: large}
	event := stock.Event{
		Index: large, Time: large, Stock: large, Available: large, Held: large, Sold: large,
		Order: id, Revision: large, Qty: large, ExpiresAt: large, Amount: large,
		SKU: text(stock.MaxNameBytes), Owner: text(stock.MaxNameBytes), Wave: text(stock.MaxWaveNameBytes),
		User: text(stock.MaxUserBytes), ClientRef: text(stock.MaxClientRefBytes),
		Key: text(stock.MaxKeyBytes), PaymentID: text(stock.MaxPaymentIDBytes),
	}
	name := text(stock.MaxNameBytes)
	line := stock.EventLine{
		Address: stock.Address{SKU: name, Number: math.MaxUint32}, Variant: name, Ref: text(stock.MaxRefBytes),
		Qty: large, Amount: large, RefundAmount: large,
	}
	variant := stock.EventVariant{Name: name, Group: name, Stock: large, Available: large, Held: large, Sold: large, Shortfall: large}
	for lines, variants := range map[int]int{0: stock.MaxNewVariants, 1: 0, stock.MaxLines: 0} {
		event.Lines = slices.Repeat([]stock.EventLine{line}, lines)
		event.Variants = slices.Repeat([]stock.EventVariant{variant}, variants)
		b, err := readMethod.Encoding.Marshal(&readResult{Page: feed.Page{Events: []stock.Event{event}}})
		if err != nil || len(b) > feed.EventBytes(&event) || feed.MaxPageBytes+len(b) > frameBytes {
			t.Errorf("%d bytes, estimated as %d: %v", len(b), feed.EventBytes(&event), err)
		}
	}
}
