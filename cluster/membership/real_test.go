package membership

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"

	"holdfast/cluster/meta"
	"holdfast/cluster/peer"
	"holdfast/cluster/peer/peertest"
	"holdfast/cluster/raftgroup"
	"holdfast/internal/platform"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
)

var idle = flag.Duration("idle", 0, "how long five nodes with 16 shards are left idle to see what that costs")

func TestMain(m *testing.M) {
	longtest.RelaxGC()
	goleak.VerifyTestMain(m, goleak.IgnoreAnyFunction("github.com/hashicorp/raft.(*deferError).Error"))
}

// memLog is a group's log in memory.
type memLog struct{ *raft.InmemStore }

func (l memLog) IsMonotonic() bool { return true }

func (l memLog) Drop() error {
	first, _ := l.FirstIndex()
	last, _ := l.LastIndex()
	if last == 0 {
		return nil
	}
	return l.DeleteRange(first, last)
}

func (l memLog) BytesSince(index uint64) int64 {
	last, _ := l.LastIndex()
	return int64(max(last, index)-index) * 64
}

// counter is the machine of a data shard: it proposes an entry in each term, and counts.
type counter struct {
	shard *raftgroup.Group

	mu      sync.Mutex // guards the fields below
	applied uint64
}

func (m *counter) Apply(index, term uint64, data []byte) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.applied = index
	return nil
}

func (m *counter) position() uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.applied
}

func (m *counter) Snapshot() (io.WriterTo, error) {
	return bytes.NewReader(binary.BigEndian.AppendUint64(nil, m.position())), nil
}

func (m *counter) Restore(r io.Reader) error {
	b, err := io.ReadAll(r)
	if err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.applied = binary.BigEndian.Uint64(b)
	return nil
}

func (m *counter) Lead(uint64)   { m.shard.Propose([]byte("open"), func(error) {}) }
func (m *counter) Follow(uint64) {}
func (m *counter) Close()        {}

// realNode runs real Raft groups and a real peer port on an in-memory log and network.
type realNode struct {
	t       *testing.T
	id      string
	inc     uint64
	dir     string
	shards  int
	network *peertest.Network
	peer    string

	mu       sync.Mutex // guards the fields below
	logs     map[uint32]memLog
	held     map[uint32]uint64 // replicas.json
	machines map[uint32]*counter

	cluster *raftgroup.Host
	manager *Manager
}

func newRealNode(t *testing.T, id string, shards int) *realNode {
	return &realNode{
		t: t, id: id, inc: uint64(len(id)) + uint64(id[1]), dir: t.TempDir(), shards: shards, logs: map[uint32]memLog{},
		held: map[uint32]uint64{}, machines: map[uint32]*counter{},
	}
}

// open creates a cluster or opens a member with the given table.
func (n *realNode) open(create bool, table *meta.Table) {
	cfg := Config{
		NodeID: n.id, Incarnation: n.inc, ClusterID: clusterID, Addresses: meta.Addresses{Peer: n.peer}, Binary: build(), Table: table,
		Replicas: n, Report: n.report, Registerer: prometheus.NewRegistry(), Logger: slog.New(slog.DiscardHandler),
	}
	if create {
		cfg.Create = &meta.Create{
			ClusterID: clusterID, Epoch: 1, Level: 1, Node: n.id, Incarnation: n.inc, Addresses: cfg.Addresses, Binary: cfg.Binary,
			Shards: uint32(n.shards), Partitions: meta.Partitions(n.shards), Settings: meta.DefaultSettings(),
		}
		for id := range uint32(n.shards + 1) {
			n.held[id] = 1
		}
	}
	n.manager = newManager(cfg)
	port, err := peer.Open(peer.Config{NodeID: n.id, ClusterID: clusterID, Shards: n.shards, Listener: n.network.Listen(n.peer), Dial: n.network.Dial})
	if err != nil {
		n.t.Fatal(err)
	}
	n.cluster, err = raftgroup.Open(raftgroup.Config{
		Port: port, Dir: n.dir, Shards: n.shards, Replicas: maps.Clone(n.held), Bootstrap: create,
		AddressOf: n.manager.AddressOf, Log: n.log, NewMachine: n.machine,
	})
	if err != nil {
		n.t.Fatal(err)
	}
	n.manager.Start(n.cluster, n.shards)
	port.ServeJoin(n.manager.ServeJoin)
}

func (n *realNode) close() {
	n.manager.Close()
	if err := errors.Join(n.cluster.Close(), n.cluster.Port().Close()); err != nil {
		n.t.Errorf("%s: %v", n.id, err)
	}
}

func (n *realNode) log(shard uint32) raftgroup.Log {
	n.mu.Lock()
	defer n.mu.Unlock()
	if _, ok := n.logs[shard]; !ok {
		n.logs[shard] = memLog{raft.NewInmemStore()}
	}
	return n.logs[shard]
}

func (n *realNode) machine(s *raftgroup.Group) (raftgroup.Machine, error) {
	if s.ID() == 0 {
		return n.manager.Machine(), nil
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.machines[s.ID()] = &counter{shard: s}
	return n.machines[s.ID()], nil
}

func (n *realNode) report() []ReplicaProgress {
	n.mu.Lock()
	defer n.mu.Unlock()
	var out []ReplicaProgress
	for id, m := range n.machines {
		out = append(out, ReplicaProgress{Shard: id, Applied: m.position()})
	}
	return out
}

func (n *realNode) OpenReplica(shard uint32, number uint64) error {
	n.mu.Lock()
	n.held[shard] = number
	n.mu.Unlock()
	_, err := n.cluster.OpenReplica(shard, number)
	return err
}

func (n *realNode) RemoveReplica(shard uint32) error {
	if err := n.cluster.RemoveReplica(shard); err != nil {
		return err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.held, shard)
	delete(n.machines, shard)
	return nil
}

type fleet struct {
	t       *testing.T
	nodes   []*realNode
	network peertest.Network
}

func newFleet(t *testing.T, count, shards int) *fleet {
	f := &fleet{t: t}
	for i := range count {
		f.add(fmt.Sprintf("n%d", i+1), shards)
	}
	return f
}

// add starts a node that creates the cluster, or joins it.
func (f *fleet) add(id string, shards int) {
	n := newRealNode(f.t, id, shards)
	n.network, n.peer = &f.network, id+":1"
	if len(f.nodes) == 0 {
		n.open(true, nil)
		f.nodes = append(f.nodes, n)
		return
	}
	welcome, err := Join(f.t.Context(), JoinConfig{
		Request: meta.AddNode{Node: id, Incarnation: n.inc, Addresses: meta.Addresses{Peer: n.peer}, Binary: build()},
		Self:    emptyNode(id, n.inc, f.nodes[0].peer), Timeout: time.Minute,
		Send: func(ctx context.Context, address string, body []byte) ([]byte, error) {
			return peer.Join(ctx, peer.Config{NodeID: id, Dial: n.network.Dial}, address, body)
		},
	})
	if err != nil {
		f.t.Fatal(err)
	}
	n.open(false, welcome)
	f.nodes = append(f.nodes, n)
}

func (f *fleet) close() {
	for _, n := range f.nodes {
		n.close()
	}
}

// wait polls, in real time.
func (f *fleet) wait(what string, ok func() bool) {
	f.t.Helper()
	waittest.UntilNil(f.t, what, func() error {
		if ok() {
			return nil
		}
		var err error
		for _, n := range f.nodes {
			n.mu.Lock()
			held := maps.Clone(n.held)
			n.mu.Unlock()
			err = errors.Join(err, fmt.Errorf("%s: held %v, table %d, change %+v, groups %+v", n.id, held, n.manager.Table().Version,
				n.manager.Table().ActiveChange(), n.manager.observe().Groups))
		}
		return err
	})
}

// settled reports whether all nodes have the same table, its replicas and a leader for each shard.
func (f *fleet) settled() bool {
	version := f.nodes[0].manager.Table().Version
	for _, n := range f.nodes {
		table := n.manager.Table()
		if len(table.Nodes) != len(f.nodes) || table.ActiveChange() != nil || len(table.Joining()) > 0 || table.Version != version {
			return false
		}
		for shard := range table.Shards {
			if leader, _, _ := n.manager.Leader(uint32(shard)); leader == "" {
				return false
			}
			want, here := table.Shards[shard].On(n.id), n.cluster.Group(uint32(shard))
			if (want == nil) != (here == nil) || (want != nil && want.Number != here.Number()) {
				return false
			}
		}
	}
	return true
}

// The meta group's leader restarts, a node joins, leadership moves and a node is removed.
func TestRealCluster(t *testing.T) {
	longtest.SkipOutsideGate(t, "elections in real time")
	t.Parallel()
	f := newFleet(t, 3, 2)
	defer func() { f.close() }()
	f.wait("three nodes", f.settled)
	var leader string
	f.wait("a snapshot on the leader", func() bool {
		leader, _, _ = f.nodes[1].manager.Leader(0)
		s, err := f.nodes[1].manager.admin(t.Context(), leader, adminRequest{Op: opSnapshot})
		return err == nil && s.Index > 0 && s.Bytes >= snapshotHeadBytes
	})
	for _, n := range f.nodes {
		if n.id == leader { // Restart from the snapshot.
			n.close()
			n.open(false, nil)
			if !n.manager.Table().Created() {
				t.Error("the table is not in the snapshot")
			}
		}
	}
	f.wait("three nodes again", f.settled)
	f.add("n4", 2)
	f.wait("four nodes", f.settled)
	// On a slow machine, an election or a timeout can interfere with a single attempt.
	waittest.UntilNil(t, "a transfer", func() error {
		result, err := f.nodes[1].manager.Transfer(t.Context(), 1, "")
		if err == nil && result.Leader == "" {
			t.Error("the transfer succeeded without a new leader")
		}
		return err
	})
	waittest.UntilNil(t, "a clock check", func() error {
		return f.nodes[2].manager.ClocksAgree(t.Context(), 0, 5*time.Second)
	})
	f.wait("n1 is leaving", func() bool {
		_, err := f.nodes[1].manager.RemoveNode(t.Context(), "n1", false)
		return !meta.RefusalOf(err).Retryable
	})
	gone := f.nodes[0]
	f.nodes = f.nodes[1:]
	f.wait("three nodes without n1", f.settled)
	f.wait("n1 has nothing left", func() bool { return len(gone.manager.ownReplicas()) == 0 })
	gone.close()
}

// With -args -idle 10s, this measures the CPU use of five idle nodes with 16 shards. The target is
// below 10 % of a core per node.
func TestIdleCost(t *testing.T) {
	if *idle == 0 {
		t.Skip("only with -args -idle 10s")
	}
	f := newFleet(t, 5, 16)
	defer f.close()
	f.wait("five nodes", f.settled)
	written := func() (entries uint64) {
		for _, n := range f.nodes {
			for _, s := range n.cluster.Groups() {
				entries += s.CommitIndex()
			}
			entries += n.cluster.Group(0).CommitIndex()
		}
		return entries
	}
	<-time.After(10 * time.Second)
	before, cpu := written(), platform.CPUTime()
	<-time.After(*idle)
	used := platform.CPUTime() - cpu
	t.Logf("%.1f %% of a core a node over %v", 100*used.Seconds()/idle.Seconds()/5, *idle)
	if after := written(); after != before {
		t.Errorf("%d entries were written", after-before)
	}
}
