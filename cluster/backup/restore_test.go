package backup

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"testing"

	"github.com/hashicorp/raft"

	"holdfast/cluster/peer"
	"holdfast/cluster/raftgroup"
	"holdfast/internal/testkit/waittest"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// memLog is a group's log in memory.
type memLog struct{ *raft.InmemStore }

var _ raftgroup.Log = memLog{}

func (memLog) IsMonotonic() bool { return true }

func (l memLog) Drop() error {
	first, _ := l.FirstIndex()
	last, _ := l.LastIndex()
	return l.DeleteRange(first, last)
}

func (memLog) BytesSince(uint64) int64 { return 0 }

// bookMachine applies entries to a ledger.Book.
type bookMachine struct {
	mu   sync.Mutex
	book *ledger.Book
	// first is the first command after the restored state.
	first ledger.Command
	leads bool
}

var _ raftgroup.Machine = (*bookMachine)(nil)

func (k *bookMachine) Apply(index, _ uint64, data []byte) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if data == nil {
		return nil
	}
	p, err := ledger.DecodeProposal(data)
	if err != nil {
		return err
	}
	at := k.book.Begin(p.Header, index)
	for _, c := range p.Commands {
		if k.first == nil {
			k.first = c
		}
		k.book.Apply(at, c)
	}
	return nil
}

func (k *bookMachine) Snapshot() (io.WriterTo, error) { return nil, errors.New("none") }

func (k *bookMachine) Restore(r io.Reader) (err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.book, err = ledger.ReadSnapshot(r)
	return err
}

func (k *bookMachine) Lead(uint64)   { k.mu.Lock(); k.leads = true; k.mu.Unlock() }
func (k *bookMachine) Follow(uint64) {}
func (k *bookMachine) Close()        {}

func (k *bookMachine) ready() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.leads && k.first != nil
}

func target(dir string) (*Destination, map[uint32]memLog) {
	logs := make(map[uint32]memLog)
	return &Destination{NodeID: "n9", ClusterID: [16]byte{9}, Dir: dir, Log: func(shard uint32) raftgroup.Log {
		if _, ok := logs[shard]; !ok {
			logs[shard] = memLog{raft.NewInmemStore()}
		}
		return logs[shard]
	}}, logs
}

// The golden archive restores with its orders and keys. The new issuer gives a new order a
// different id than the lost order in its place.
func TestGoldenArchiveRestoresInNextEpoch(t *testing.T) {
	b := goldenArchive(t)
	c, err := Verify(bytes.NewReader(b))
	if err != nil {
		t.Fatal(err)
	}
	to, logs := target(t.TempDir())
	if _, err := Restore(bytes.NewReader(b), c, to); err != nil {
		t.Fatal(err)
	}
	if epoch, err := c.NextEpoch(); epoch != 4 || err != nil {
		t.Errorf("epoch %d, %v", epoch, err)
	}
	if got := fmt.Sprint(c.Lineage()); got != fmt.Sprintf("[%x %032x]", oldID, 9) {
		t.Errorf("lineage %s", got)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	machines := make(map[uint32]*bookMachine)
	port, err := peer.Open(peer.Config{NodeID: to.NodeID, ClusterID: to.ClusterID, Listener: listener})
	if err != nil {
		t.Fatal(err)
	}
	defer port.Close()
	opened, err := raftgroup.Open(raftgroup.Config{
		Port: port, Dir: to.Dir, Shards: testShards, Replicas: map[uint32]uint64{1: 1, 2: 1},
		Log: func(id uint32) raftgroup.Log { return logs[id] },
		NewMachine: func(s *raftgroup.Group) (raftgroup.Machine, error) {
			machines[s.ID()] = &bookMachine{book: ledger.NewBook()}
			return machines[s.ID()], nil
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	for id := uint32(1); id <= testShards; id++ {
		waittest.Until(t, fmt.Sprintf("shard %d serves", id), machines[id].ready)
	}
	if err := opened.Close(); err != nil {
		t.Error(err)
	}
	for id := uint32(1); id <= testShards; id++ {
		checkRestored(t, id, machines[id], stock.IssuerOf(to.ClusterID))
	}
}

func checkRestored(t *testing.T, id uint32, k *bookMachine, issuer stock.Issuer) {
	first, raised := k.first.(*ledger.RaiseEpoch)
	if !raised || first.Epoch != 4 || k.book.Index() != 72+uint64(id) || k.book.Now() != 6_000 {
		t.Errorf("shard %d begins with %+v at index %d, log time %d", id, k.first, k.book.Index(), k.book.Now())
	}
	if out := run(k.book, 89, 7_000, place(skuOf(id, 1), "early", 1), &ledger.Freeze{SKU: skuOf(id, 1), Recovery: true}); out[0].Code != stock.Frozen {
		t.Errorf("shard %d: an order before the SKU is reopened: %+v", id, out[0])
	}
	if raised && first.Secret == (stock.Hash{}) {
		t.Errorf("shard %d has no secret for new seeds", id)
	}
	lost := bookOf(t, id, 3)
	of := run(lost, 90, 7_000, place(skuOf(id, 1), "lost", 1))
	out := run(k.book, 90, 7_000, place(skuOf(id, 1), "k1", 3), place(skuOf(id, 1), "new", 1), &ledger.Cancel{
		Meta: ledger.Meta{Key: "x"}, Order: of[0].Order.ID,
	})
	switch {
	case !out[0].Replayed || out[0].Order.ID.Issuer != 3:
		t.Errorf("shard %d: the key of before: %+v", id, out[0])
	case out[1].Order.ID.Issuer != issuer || out[1].Order.ID.Counter != of[0].Order.ID.Counter || out[1].Order.ID == of[0].Order.ID:
		t.Errorf("shard %d: the order in the place of the lost one %+v is %+v", id, of[0].Order.ID, out[1].Order.ID)
	case out[2].Code != stock.OrderNotFound:
		t.Errorf("shard %d: the lost order: %+v", id, out[2])
	}
}

// The file may change between Verify and Restore.
func TestRestoreRejectsChangedArchive(t *testing.T) {
	w := newWorld(t, "a")
	b := w.archive()
	c, err := Verify(bytes.NewReader(b))
	if err != nil {
		t.Fatal(err)
	}
	same := map[uint32][]byte{0: w.states[0], 1: w.states[1], 2: snapshotOf(t, bookOf(t, 2, 2))}
	older := c.Manifest
	older.Node = "b"
	flipped := bytes.Clone(b)
	flipped[len(flipped)/2] ^= 1
	for name, row := range map[string]struct {
		data []byte
		want error
	}{
		"another backup":  {forge(t, older, same, 80, 7), ErrChanged},
		"another state":   {forge(t, c.Manifest, same, 80, 7), ErrChanged},
		"another index":   {forge(t, c.Manifest, w.states, 99, 7), ErrChanged},
		"half of it":      {b[:len(b)/2], ErrDamaged},
		"all but its end": {b[:len(b)-1], ErrDamaged},
		"a bit of it":     {flipped, nil},
	} {
		to, _ := target(t.TempDir())
		if _, err := Restore(bytes.NewReader(row.data), c, to); err == nil || (row.want != nil && !errors.Is(err, row.want)) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestARestoreIsRefused(t *testing.T) {
	w := newWorld(t, "a")
	b := w.archive()
	c, err := Verify(bytes.NewReader(b))
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	to, _ := target(dir)
	if err := os.MkdirAll(dir+"/shard-2", 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(dir+"/shard-2/1.snap", []byte("x"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Restore(bytes.NewReader(b), c, to); !errors.Is(err, raftgroup.ErrReplicaOther) {
		t.Errorf("over another replica: %v", err)
	}
	c.Shards[0].Epoch = ledger.MaxEpoch
	if _, err := Restore(bytes.NewReader(b), c, to); !errors.Is(err, ErrEpochs) {
		t.Errorf("in the last epoch: %v", err)
	}
}
