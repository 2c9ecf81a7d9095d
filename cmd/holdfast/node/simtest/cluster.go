package simtest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast/cluster/meta"
	"holdfast/cluster/raftgroup"
	"holdfast/cmd/holdfast/node"
	"holdfast/internal/testkit/clocktest"
	"holdfast/internal/vfs/vfstest"
	"holdfast/stock"
)

// dataShard is the only data shard of a simulated cluster, except in the tests of carts.
const dataShard = 1

// sim is a simulated cluster with its environment, and the record of a run.
type sim struct {
	seed     uint64
	dir      string
	started  time.Time
	net      *network
	database database
	// injecting is set during injectFaults, and postponed counts the faults that began while a
	// node postponed its flush.
	injecting atomic.Bool
	postponed atomic.Int64
	configure func(*member) // optional
	running   sync.WaitGroup
	batches   batcher

	raft       *raftObserver
	products   syncList[product]
	shelves    syncList[[]string]   // the SKUs that carts order, by round
	offers     syncList[stock.Spec] // the SKUs that take entries
	calls      syncList[call]
	faults     syncList[faultSpan]
	events     syncList[string] // faults and the nodes' warnings
	violations syncList[string]

	crashes, snapshots, followerRefusals atomic.Int64
	clockFaulted                         atomic.Bool

	mu       sync.Mutex // guards the fields below
	rng      *rand.Rand
	members  []*member // copy on write
	lastNode int
}

// syncList is an append-only list that is safe for concurrent use.
type syncList[T any] struct {
	mu    sync.Mutex
	items []T
}

func (l *syncList[T]) add(items ...T) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.items = append(l.items, items...)
}

func (l *syncList[T]) all() []T {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.items
}

func lastN[T any](items []T, n int) []T { return items[max(0, len(items)-n):] }

// newSim starts a cluster.
func newSim(t testing.TB, seed uint64, nodes int, configure func(*member)) *sim {
	dir, err := os.MkdirTemp("/dev/shm", "holdfast-simulated-") // avoids real fsyncs
	if err != nil {
		dir = t.TempDir()
	}
	s := &sim{
		seed: seed, dir: dir, started: time.Now(), configure: configure,
		net: newNetwork(seed), database: database{rows: newTables()}, rng: rand.New(rand.NewPCG(seed, 2)),
	}
	s.raft = newRaftObserver(s.fail)
	for range nodes {
		s.addMember()
	}
	for _, m := range s.members {
		m.cfg.Join = s.peers()
		m.start()
	}
	return s
}

func (s *sim) close() {
	for _, m := range s.all() {
		s.running.Go(m.retire)
	}
	s.running.Wait()
	if err := os.RemoveAll(s.dir); err != nil {
		s.fail("%v", err)
	}
}

func (s *sim) all() []*member {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.members
}

func (s *sim) peers() (addresses []string) {
	for _, m := range s.members {
		addresses = append(addresses, m.cfg.Peer)
	}
	return addresses
}

// newRand derives a generator for one goroutine from the seed.
func (s *sim) newRand() *rand.Rand {
	s.mu.Lock()
	defer s.mu.Unlock()
	return rand.New(rand.NewPCG(s.rng.Uint64(), 3))
}

func (s *sim) elapsed() time.Duration { return time.Since(s.started) }

// logf records an event and returns its text.
func (s *sim) logf(format string, args ...any) string {
	text := fmt.Sprintf("%8.3f s: ", s.elapsed().Seconds()) + fmt.Sprintf(format, args...)
	s.events.add(text)
	return text
}

// fail records a violation. The test fails at the end of the run.
func (s *sim) fail(format string, args ...any) { s.violations.add(s.logf(format, args...)) }

// await polls until ok returns true. A timeout is a violation.
func (s *sim) await(event string, timeout time.Duration, ok func() bool) bool {
	for end := time.Now().Add(timeout); !ok(); <-time.After(50 * time.Millisecond) {
		if time.Now().After(end) {
			s.fail("timed out after %v waiting until %s", timeout, event)
			return false
		}
	}
	return true
}

// leader returns a member that admits orders, or nil.
func (s *sim) leader() *member { return s.leaderOf(dataShard) }

func (s *sim) leaderOf(shard uint32) *member {
	for _, m := range s.all() {
		if n := m.node(); n != nil {
			if r := n.Replica(shard); r != nil && r.Term() != 0 {
				return m
			}
		}
	}
	return nil
}

// table returns the newest cluster table on any node, or nil if no node is ready.
func (s *sim) table() (newest *meta.Table) {
	for _, m := range s.all() {
		if t := m.table(); t != nil && (newest == nil || t.Version > newest.Version) {
			newest = t
		}
	}
	return newest
}

func (s *sim) awaitStable() bool {
	ok := s.await("the cluster is stable", time.Minute, func() bool { return s.instability() == "" })
	if !ok {
		s.fail("%s", s.instability())
	}
	return ok
}

// instability returns why the cluster is not stable, or "".
func (s *sim) instability() string {
	members := s.all()
	newest := s.table()
	for _, m := range members {
		switch t := m.table(); {
		case t == nil || newest == nil:
			return m.id + " is not ready"
		case t.Version != newest.Version:
			return m.id + " has an outdated table"
		case t.ActiveChange() != nil:
			return fmt.Sprintf("change %v is in progress", t.ActiveChange().ID)
		case len(t.Joining()) > 0 || len(t.Nodes) != len(members):
			return fmt.Sprintf("%d of %d nodes have joined", len(t.Nodes)-len(t.Joining()), len(members))
		}
	}
	if s.leader() == nil {
		return "no leader"
	}
	return ""
}

// member is a simulated machine. It runs one node process at a time.
type member struct {
	sim   *sim
	id    string
	cfg   node.Config
	clock *clocktest.Clock
	skew  time.Duration // of the clock, without faults
	gaps  gapCauses

	mu      chanMutex // held while a process starts or stops; guards disk and retired
	disk    *disk
	retired bool
	process atomic.Pointer[process]
}

// chanMutex lets virtual time advance while a goroutine waits for it, unlike sync.Mutex.
type chanMutex chan struct{}

func (m chanMutex) Lock()   { m <- struct{}{} }
func (m chanMutex) Unlock() { <-m }

type process struct {
	node   atomic.Pointer[node.Node] // nil until ready
	cancel context.CancelFunc
	opened chan struct{} // closed when node.Open has returned
}

// addMember configures a new machine without starting it.
func (s *sim) addMember() *member {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastNode++
	m := &member{
		sim: s, id: fmt.Sprint("n", s.lastNode), cfg: node.DefaultConfig(), mu: make(chanMutex, 1),
		clock: clocktest.New(),
	}
	m.disk = newDisk(vfstest.NewFS(), time.Duration(100+s.rng.IntN(1500))*time.Microsecond, &s.snapshots, &m.gaps)
	m.skew = millis(s.rng, -150, 150)
	m.clock.Set(m.skew)
	address := func(base int) string { return fmt.Sprint("127.0.0.1:", base+s.lastNode) }
	c := &m.cfg
	c.NodeID = m.id
	c.DataDir = filepath.Join(s.dir, m.id)
	c.Join = s.peers()
	c.HTTP = address(8000)
	c.Admin = address(9000)
	c.Peer = address(7000)
	c.Shards = 1
	c.Retention = 150 * time.Second
	c.HashEvery = 5 * time.Second
	c.FeedAge = 365 * 24 * time.Hour // longer than any jump of a clock
	c.Sink = "postgres://holdfast@127.0.0.1:5432/simulated"
	c.SnapshotBytes = 8 << 10 << s.rng.IntN(4)
	c.WALSegmentBytes = 256 << 10
	c.Logger = slog.New(slog.NewTextHandler(m, &slog.HandlerOptions{Level: slog.LevelWarn}))
	c.World = node.World{
		Listen: func(address string) (net.Listener, error) { return s.net.listen(m.id, address) },
		Dial: func(ctx context.Context, address string, timeout time.Duration) (net.Conn, error) {
			return s.net.dial(ctx, m.id, address, timeout)
		},
		Database: &s.database, Now: m.clock.Now, LogCacheBytes: 128 << 10,
		MemoryUsed: func() int64 { return 0 }, CPULoad: s.cpuLoad, PeakChanges: 1, ShareLoneAppends: s.seed%2 == 0,
		Entries: func(_ uint32, replica uint64) func(raftgroup.LogEntry) raftgroup.LogEntry {
			hook := s.raft.entryHook(m.id, replica)
			m.gaps.applied.Store(0)
			return func(e raftgroup.LogEntry) raftgroup.LogEntry {
				m.gaps.applied.Store(e.Index)
				if m.process.Load() == nil {
					// A killed process runs on its discarded disk until it has shut down. As the
					// only voter, it then commits entries that the power cut has lost.
					return e
				}
				return hook(e)
			}
		},
	}
	if s.configure != nil {
		s.configure(m)
	}
	s.members = append(s.members, m)
	return m
}

// Write records a line of the node's log, except for Raft's warning about each failed message.
func (m *member) Write(line []byte) (int, error) {
	if !bytes.Contains(line, []byte("raft: failed to")) {
		m.sim.logf("%s: %s", m.id, bytes.TrimSpace(line))
	}
	return len(line), nil
}

// start starts a process if none is running. It does not wait for readiness.
func (m *member) start() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.process.Load() == nil && !m.retired {
		m.startLocked()
	}
}

func (m *member) startLocked() {
	ctx, cancel := context.WithCancel(context.Background())
	p := &process{cancel: cancel, opened: make(chan struct{})}
	m.process.Store(p)
	cfg := m.cfg
	cfg.LogFS = m.disk
	cfg.World.SnapshotFS = m.disk
	cfg.World.FeedFS = m.disk
	m.sim.running.Go(func() { m.supervise(ctx, p, cfg) })
}

// supervise runs a process and restarts it after a fatal error, as systemd would.
func (m *member) supervise(ctx context.Context, p *process, cfg node.Config) {
	n, err := node.Open(ctx, cfg)
	if err == nil {
		p.node.Store(n)
	}
	close(p.opened)
	if err == nil {
		select {
		case err = <-n.Fatal():
		case <-ctx.Done():
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.process.Load() == p {
		m.sim.logf("%s: process exited: %v", m.id, err)
		if errors.Is(err, node.ErrDuplicate) {
			m.sim.fail("%s was taken for a copy: %v", m.id, err)
		}
		m.sim.crashes.Add(1)
		m.killLocked(false)
		<-time.After(500 * time.Millisecond)
		m.startLocked()
	}
}

// kill ends the process. A power cut may also lose data that was not synced.
func (m *member) kill(powerCut bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.killLocked(powerCut)
}

// retire kills the process and prevents restarts.
func (m *member) retire() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.retired = true
	m.killLocked(false)
}

func (m *member) killLocked(powerCut bool) {
	p := m.process.Swap(nil)
	if p == nil {
		return
	}
	// Goroutines cannot be killed. So first cut the process off, and only then shut it down.
	m.sim.net.setDown(m.id, true)
	files, err := readMetadata(m.cfg.DataDir)
	old := m.disk
	if powerCut {
		m.disk = newDisk(old.Crash(m.sim.newRand()), old.syncLatency, old.snapshots, old.gaps)
	} else {
		m.disk = newDisk(old.Kill(), old.syncLatency, old.snapshots, old.gaps)
	}
	old.resume()
	p.cancel()
	<-p.opened
	if n := p.node.Load(); n != nil {
		m.sim.followerRefusals.Add(decidedAsFollower(n))
		_ = n.Kill() // may fail because its disk is gone
	}
	err = errors.Join(err, files.restore(m.cfg.DataDir), markLog(m.cfg.DataDir))
	if err != nil {
		m.sim.fail("%s: %v", m.id, err)
	}
	m.sim.net.setDown(m.id, false)
}

// decidedAsFollower returns how many requests a node has answered after a read index (R38).
func decidedAsFollower(n *node.Node) (decided int64) {
	families, _ := n.Inside().Metrics.Gather() // After an error, the run lacks these refusals.
	for _, family := range families {
		for _, m := range family.Metric {
			if family.GetName() == "holdfast_actors_follower_requests_total" && m.Label[0].GetValue() == "decided" {
				decided += int64(m.Counter.GetValue())
			}
		}
	}
	return decided
}

func (m *member) currentDisk() *disk {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.disk
}

// node returns nil unless a process is ready. So do table and group.
func (m *member) node() *node.Node {
	if p := m.process.Load(); p != nil {
		return p.node.Load()
	}
	return nil
}

func (m *member) table() *meta.Table {
	if n := m.node(); n != nil {
		return n.Inside().Members.Table()
	}
	return nil
}

func (m *member) group(shard uint32) *raftgroup.Group {
	if n := m.node(); n != nil {
		return n.Inside().Groups.Group(shard)
	}
	return nil
}
