package membership

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"holdfast/cluster/meta"
	"holdfast/cluster/peer"
	"holdfast/cluster/raftgroup"
	"holdfast/internal/testkit/clocktest"
	"holdfast/stock"
)

// world models Raft groups, crashing nodes and a lossy network in virtual time. Replication within
// a group is instantaneous.
type world struct {
	t      *testing.T
	shards int
	rng    *rand.Rand // under mu
	wg     sync.WaitGroup
	stop   chan struct{}

	mu     sync.Mutex // guards the fields below
	nodes  map[string]*fakeNode
	groups map[uint32]*fakeGroup
	// lossy is the percentage of lost messages.
	lossy int
	// onStep is called without mu after each configuration change.
	onStep func(node string, what string)
	steps  []string
	calls  int
}

// fakeGroup is one Raft group.
type fakeGroup struct {
	id          uint32
	term        uint64
	leader      string
	config      meta.Configuration
	log         []raftgroup.LogEntry // of the meta group
	index       uint64
	gone        map[string]bool // raft ids that were removed
	staleLeader string          // a deposed node that still acts as the leader
	wrongWinner string          // wins the next transfer instead of its target
	// delays the next transfer, which then times out
	late    time.Duration
	failing func() error // replaces transfers; called with w.mu held
}

// fakeNode holds a node's disk state and its Manager.
type fakeNode struct {
	w       *world
	id      string
	inc     uint64
	clock   *clocktest.Clock
	manager *Manager
	up      bool
	joined  func(ctx context.Context, node string, body []byte) ([]byte, error)
	serving map[peer.Kind]peer.Handler
	held    map[uint32]uint64 // on disk
	removed map[uint32]uint64 // last removed replica of each shard
	applied map[uint32]uint64
	seen    map[uint32]meta.Configuration // each replica's configuration
	machine raftgroup.Machine
	given   int // entries of the meta group's log
	opens   int
	create  *meta.Create
	http    string
	table   *meta.Table
	logger  *slog.Logger
}

var clusterID = [16]byte{7}

func newWorld(t *testing.T, shards int, seed uint64) *world {
	w := &world{
		t: t, shards: shards, rng: rand.New(rand.NewPCG(seed, 1)), stop: make(chan struct{}), nodes: map[string]*fakeNode{},
		groups: map[uint32]*fakeGroup{},
	}
	for id := range uint32(shards + 1) {
		w.groups[id] = &fakeGroup{
			id: id, index: 10, gone: map[string]bool{},
			config: meta.Configuration{Shard: id, Index: 1, Members: []meta.Member{{Node: "n1", Number: 1, Role: meta.Voter}}},
		}
	}
	n := w.node("n1")
	for id := range uint32(shards + 1) {
		n.held[id] = 1
	}
	n.create = &meta.Create{
		ClusterID: clusterID, Epoch: 1, Level: 1, Node: "n1", Incarnation: n.inc, Addresses: n.addresses(), Binary: build(),
		Shards: uint32(shards), Partitions: meta.Partitions(shards), Settings: meta.DefaultSettings(),
	}
	n.start()
	w.wg.Go(w.run)
	return w
}

func build() meta.Binary { return meta.Binary{Version: "test", Level: 1} }

func (w *world) close() {
	for _, id := range w.names() {
		w.node(id).crash()
	}
	close(w.stop)
	w.wg.Wait()
}

func (w *world) names() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	var ids []string
	for id := range w.nodes {
		ids = append(ids, id)
	}
	slices.Sort(ids)
	return ids
}

// node returns a node and creates it if needed.
func (w *world) node(id string) *fakeNode {
	w.mu.Lock()
	defer w.mu.Unlock()
	n := w.nodes[id]
	if n == nil {
		n = &fakeNode{
			w: w, id: id, inc: uint64(len(w.nodes) + 1), clock: clocktest.New(), held: map[uint32]uint64{}, removed: map[uint32]uint64{},
			applied: map[uint32]uint64{}, seen: map[uint32]meta.Configuration{},
		}
		w.nodes[id] = n
	}
	return n
}

func (n *fakeNode) addresses() meta.Addresses { return meta.Addresses{Peer: n.id + ":1", HTTP: n.http} }

func (n *fakeNode) start() {
	c := newManager(Config{
		NodeID: n.id, ClusterID: clusterID, Incarnation: n.inc, Addresses: n.addresses(), Binary: build(), Create: n.create, Table: n.table,
		Replicas: n, Report: n.report, Now: n.clock.Now, Logger: n.logger,
	})
	n.w.mu.Lock()
	n.manager = c
	n.up = true
	n.serving = map[peer.Kind]peer.Handler{}
	n.machine, n.given = nil, 0
	if n.held[0] != 0 {
		n.machine = c.Machine()
	}
	n.w.mu.Unlock()
	f := &fakeGroups{n}
	c.start(&localHost{port: f, shards: uint32(n.w.shards), group: f.group})
	n.w.set(func() { n.joined = c.ServeJoin })
}

// crash stops the node and keeps its disk state.
func (n *fakeNode) crash() {
	n.w.mu.Lock()
	was := n.up
	n.up = false
	n.w.mu.Unlock()
	if was {
		n.stop()
	}
}

// stop closes the Manager and saves its table.
func (n *fakeNode) stop() {
	n.manager.Close()
	if table := n.manager.Table(); table.Created() {
		n.table = table
	}
}

func (n *fakeNode) report() []ReplicaProgress {
	n.w.mu.Lock()
	defer n.w.mu.Unlock()
	var out []ReplicaProgress
	for shard, applied := range n.applied {
		out = append(out, ReplicaProgress{Shard: shard, Applied: applied})
	}
	return out
}

// OpenReplica fails the test for a voter or a reused number.
func (n *fakeNode) OpenReplica(shard uint32, number uint64) error {
	n.w.mu.Lock()
	defer n.w.mu.Unlock()
	g := n.w.groups[shard]
	if m := g.member(n.id); m != nil && m.Number == number && m.Role == meta.Voter {
		n.w.t.Errorf("%s opens an empty replica of %d in the place of a voter", n.id, shard)
	}
	if _, held := n.held[shard]; held || g.gone[meta.RaftID(n.id, number)] {
		n.w.t.Errorf("%s opens shard %d as %d: held %v, gone %v", n.id, shard, number, n.held, g.gone)
	}
	if number <= n.removed[shard] {
		n.w.t.Errorf("%s opens shard %d as %d, which was removed", n.id, shard, number)
	}
	n.held[shard] = number
	n.opens++
	if shard == 0 {
		n.machine, n.given = n.manager.Machine(), 0
	}
	return nil
}

// RemoveReplica fails the test if the replica is still a member.
func (n *fakeNode) RemoveReplica(shard uint32) error {
	n.w.mu.Lock()
	defer n.w.mu.Unlock()
	if m := n.w.groups[shard].member(n.id); m != nil && m.Number == n.held[shard] {
		n.w.t.Errorf("%s removes its replica of %d, which is a member", n.id, shard)
	}
	n.removed[shard] = n.held[shard]
	delete(n.held, shard)
	delete(n.applied, shard)
	delete(n.seen, shard)
	if shard == 0 && n.machine != nil {
		n.machine.Close()
		n.machine = nil
	}
	return nil
}

func (g *fakeGroup) member(node string) *meta.Member {
	for i := range g.config.Members {
		if g.config.Members[i].Node == node {
			return &g.config.Members[i]
		}
	}
	return nil
}

// present reports whether a member's replica is running. w.mu is held.
func (w *world) present(g *fakeGroup, m *meta.Member) bool {
	n := w.nodes[m.Node]
	return n != nil && n.up && n.held[g.id] == m.Number
}

func (w *world) quorum(g *fakeGroup, members []meta.Member) bool {
	voters, there := 0, 0
	for i := range members {
		if members[i].Role == meta.Voter {
			voters++
			if w.present(g, &members[i]) {
				there++
			}
		}
	}
	return voters > 0 && 2*there > voters
}

// run elects leaders and replicates, every 50 ms.
func (w *world) run() {
	ticker := time.NewTicker(50 * time.Millisecond)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
			w.mu.Lock()
			for _, g := range w.groups {
				w.elect(g)
				w.replicate(g)
			}
			w.mu.Unlock()
		case <-w.stop:
			return
		}
	}
}

func (w *world) elect(g *fakeGroup) {
	leads := g.member(g.leader)
	if leads != nil && leads.Role == meta.Voter && w.present(g, leads) && w.quorum(g, g.config.Members) {
		return
	}
	g.leader = ""
	if !w.quorum(g, g.config.Members) {
		return
	}
	var can []string
	for i := range g.config.Members {
		if m := &g.config.Members[i]; m.Role == meta.Voter && w.present(g, m) {
			can = append(can, m.Node)
		}
	}
	g.leader = can[w.rng.IntN(len(can))]
	g.term++
	g.index++
}

// replicate updates all running members.
func (w *world) replicate(g *fakeGroup) {
	if g.leader == "" {
		return
	}
	for i := range g.config.Members {
		m := &g.config.Members[i]
		if !w.present(g, m) {
			continue
		}
		n := w.nodes[m.Node]
		n.seen[g.id] = meta.Configuration{Shard: g.id, Index: g.config.Index, Members: slices.Clone(g.config.Members)}
		if g.id != 0 {
			n.applied[g.id] = g.index
			continue
		}
		w.feed(n, g)
	}
}

// feed gives a node the entries of the meta group's log that it lacks.
func (w *world) feed(n *fakeNode, g *fakeGroup) {
	if n.machine == nil || n.given == len(g.log) {
		return
	}
	for _, e := range g.log[n.given:] {
		if err := n.machine.Apply(e.Index, e.Term, e.Data); err != nil {
			w.t.Errorf("%s: %v", n.id, err)
		}
	}
	n.given = len(g.log)
}

// lose draws whether something is lost.
func (w *world) lose() bool { return w.lossy > 0 && w.rng.IntN(100) < w.lossy }

// fakeGroups provides the Raft groups and the peer port of a node.
type fakeGroups struct{ n *fakeNode }

func (f *fakeGroups) Forget(string, string) {}

func (f *fakeGroups) group(id uint32) raftGroup {
	f.n.w.mu.Lock()
	defer f.n.w.mu.Unlock()
	number, ok := f.n.held[id]
	if !ok {
		return nil
	}
	return &fakeShard{n: f.n, g: f.n.w.groups[id], number: number}
}

func (f *fakeGroups) Handle(kind peer.Kind, h peer.Handler) {
	f.n.w.mu.Lock()
	defer f.n.w.mu.Unlock()
	f.n.serving[kind] = h
}

var errLost = errors.New("lost on the way")

func (f *fakeGroups) Call(ctx context.Context, node, address string, r peer.Request) ([]byte, error) {
	w := f.n.w
	<-time.After(time.Millisecond)
	w.mu.Lock()
	w.calls++
	to := w.nodes[address[:len(address)-2]]
	if !f.n.up || to == nil || !to.up || (node != "" && to.id != node) {
		w.mu.Unlock()
		return nil, fmt.Errorf("%w: %w: no node at %s", stock.ErrNotExecuted, peer.ErrNotSent, address)
	}
	h := to.serving[r.Kind]
	lost := w.lose()
	late := w.lose()
	w.mu.Unlock()
	if h == nil || lost {
		<-ctx.Done()
		return nil, fmt.Errorf("%w: %w", stock.ErrUnknown, errLost)
	}
	r.From = f.n.id
	answer, err := h(ctx, r)
	<-time.After(time.Millisecond)
	w.mu.Lock()
	gone := !f.n.up || !to.up
	w.mu.Unlock()
	if late || gone {
		return nil, fmt.Errorf("%w: %w", stock.ErrUnknown, errLost)
	}
	return answer, err
}
