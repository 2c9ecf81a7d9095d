package backup

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"holdfast/cluster/meta"
	"holdfast/cluster/peer"
	"holdfast/cluster/raftgroup"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var (
	oldID = [16]byte{1, 2, 3}
	taken = time.Date(2026, 11, 11, 20, 0, 0, 0, time.UTC)
)

const (
	testShards = 2
	testTerm   = 7
)

// world is a fake cluster whose leaders serve fixed snapshots.
type world struct {
	t      testing.TB
	table  *meta.Table
	states map[uint32][]byte
	index  map[uint32]uint64
	nodes  map[string]*Backups

	mu      sync.Mutex // guards the fields below
	leaders map[uint32]string
	// onCall intercepts requests between nodes, if set.
	onCall func(node string, q request, serve func() ([]byte, error)) ([]byte, error)
	open   int // snapshots
}

func newWorld(t testing.TB, nodes ...string) *world {
	w := &world{
		t: t, states: make(map[uint32][]byte), index: make(map[uint32]uint64), nodes: make(map[string]*Backups), leaders: make(map[uint32]string),
	}
	state := metaState(t, oldID, 3)
	w.table = state.Table()
	w.states[0], w.index[0] = metaSnapshot(state.WithoutSecrets()), 2
	for id := uint32(1); id <= testShards; id++ {
		w.states[id], w.index[id] = snapshotOf(t, bookOf(t, id, 3)), 70+uint64(id)
	}
	for _, name := range nodes {
		w.add(name)
	}
	for id := range uint32(testShards + 1) {
		w.leaders[id] = nodes[int(id)%len(nodes)]
	}
	return w
}

func (w *world) add(name string) {
	b := New(Config{
		NodeID: name, Version: "1.2.3", Ancestors: []string{fmt.Sprintf("%032x", 9)},
		Table: w.Table, Leader: w.Leader, Call: w.Call,
		OpenSnapshot: func(_ context.Context, id uint32) (*raftgroup.SnapshotState, error) { return w.snapshot(name, id) },
	})
	b.now, b.chunkBytes = func() time.Time { return taken.Add(300 * time.Millisecond) }, 100
	w.nodes[name] = b
	w.t.Cleanup(b.Close)
}

func (w *world) Table() *meta.Table { return w.table }

func (w *world) Leader(group uint32) (node, address string, term uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.leaders[group], "at " + w.leaders[group], testTerm
}

func (w *world) lead(group uint32, node string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.leaders[group] = node
}

func (w *world) Call(ctx context.Context, node, _ string, r peer.Request) ([]byte, error) {
	b := w.nodes[node]
	if b == nil || r.Kind != peer.KindSnapshot {
		return nil, fmt.Errorf("%w: unreachable", stock.ErrNotExecuted)
	}
	serve := func() ([]byte, error) { return b.ServePeer(ctx, r) }
	if w.onCall == nil {
		return serve()
	}
	q, err := decodeMessage[request](r.Body)
	if err != nil {
		return nil, err
	}
	return w.onCall(node, q, serve)
}

func (w *world) opened(n int) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.open += n
	return w.open
}

type snapshotFile struct {
	io.Reader
	w *world
}

func (f *snapshotFile) Close() error { f.w.opened(-1); return nil }

func metaState(t testing.TB, id [16]byte, epoch uint16) *meta.State {
	t.Helper()
	settings := meta.DefaultSettings()
	settings.RetentionMS = 90_000_000
	entry, err := meta.EncodeEntry(1_000, &meta.Create{
		Header: meta.Header{Key: "k", Deadline: 2_000}, ClusterID: id, Epoch: epoch, Level: 1, Node: "n1", Incarnation: 5,
		Addresses: meta.Addresses{Peer: "127.0.0.1:1", HTTP: "127.0.0.1:2", Admin: "127.0.0.1:3"}, Binary: meta.Binary{Level: 1, Version: "1.2.3"},
		Shards: testShards, Partitions: meta.Partitions(testShards), Settings: settings,
	})
	if err != nil {
		t.Fatal(err)
	}
	s := meta.New()
	if _, out, err := s.Apply(entry); err != nil || out.Code != meta.OK {
		t.Fatalf("%+v, %v", out, err)
	}
	return s
}

func metaSnapshot(s *meta.State) []byte {
	b := binary.BigEndian.AppendUint64([]byte{1}, 2)
	return append(binary.BigEndian.AppendUint64(b, testTerm), s.Snapshot()...)
}

func owned(id uint32) (list []stock.Partition) {
	for p, shard := range meta.Partitions(testShards) {
		if shard == id {
			list = append(list, stock.Partition(p))
		}
	}
	return list
}

// skuOf returns the name of a SKU of the shard.
func skuOf(id uint32, n int) string {
	for i := 0; ; i++ {
		name := fmt.Sprintf("sku-%d-%d", n, i)
		if meta.Partitions(testShards)[stock.PartitionOf(name)] == id {
			return name
		}
	}
}

// run applies commands from an index on and returns the outcomes.
func run(book *ledger.Book, index uint64, now stock.Time, commands ...ledger.Command) (outcomes []stock.Outcome) {
	for _, c := range commands {
		at := book.Begin(ledger.Header{Clock: now}, index)
		outcomes = append(outcomes, book.Apply(at, c))
		index++
	}
	return outcomes
}

func place(sku, key string, qty int64) *ledger.Place {
	return &ledger.Place{Meta: ledger.Meta{Key: key}, SKU: sku, User: "u-" + key, Qty: qty}
}

// bookOf is a shard's state with orders in it: 2 SKUs with 40 units in all, of which 3 are held and
// 1 is sold.
func bookOf(t testing.TB, id uint32, epoch uint16) *ledger.Book {
	t.Helper()
	book := ledger.NewBook()
	cup, pot := skuOf(id, 1), skuOf(id, 2)
	spec := stock.Spec{SKU: cup, Stock: 30, Mode: stock.ModeHold, HoldTTLMS: 60_000, MaxQty: 5}
	out := run(book, 1, 5_000,
		&ledger.Init{Epoch: epoch, Issuer: stock.Issuer(epoch), Partitions: owned(id), Settings: stock.DefaultSettings()}, &ledger.OpenTerm{Term: 1},
		&ledger.Create{Meta: ledger.Meta{Key: "c1"}, Spec: spec}, place(cup, "k1", 3))
	spec.SKU = pot
	spec.Stock = 10
	spec.Mode = stock.ModeOnOrder
	out = append(out, run(book, 5, 6_000, &ledger.Create{Meta: ledger.Meta{Key: "c2"}, Spec: spec}, place(pot, "k2", 1))...)
	for i, o := range out {
		if o.Code == 0 || (!o.Code.Executed() && o.Code != stock.OK) {
			t.Fatalf("command %d: %+v", i, o)
		}
	}
	return book
}

func snapshotOf(t testing.TB, book *ledger.Book) []byte {
	t.Helper()
	var b bytes.Buffer
	if _, err := book.Cut().WriteTo(&b); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// stream reads a backup of a node to its end.
func (w *world) stream(node string) ([]byte, error) {
	s, err := w.nodes[node].Stream(context.Background())
	if err != nil {
		return nil, err
	}
	b, err := io.ReadAll(s)
	return b, errors.Join(err, s.Close())
}

func (w *world) archive() []byte {
	w.t.Helper()
	b, err := w.stream("a")
	if err != nil {
		w.t.Fatal(err)
	}
	return b
}

func (w *world) snapshot(node string, id uint32) (*raftgroup.SnapshotState, error) {
	state := w.states[id]
	if state == nil {
		return nil, raftgroup.ErrNoReplica
	}
	if leader, _, _ := w.Leader(id); leader != node {
		return nil, raftgroup.ErrNotLeader
	}
	w.opened(1)
	return &raftgroup.SnapshotState{
		Index: w.index[id], Term: testTerm, Bytes: int64(len(state)), ReadCloser: &snapshotFile{bytes.NewReader(state), w},
	}, nil
}
