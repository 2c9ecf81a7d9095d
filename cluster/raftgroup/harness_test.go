package raftgroup

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"

	"holdfast/cluster/peer"
	"holdfast/cluster/peer/peertest"
	"holdfast/internal/testkit/waittest"
	"holdfast/stock"
)

// One test leaves goroutines blocked on futures that Raft never resolves.
func TestMain(m *testing.M) {
	goleak.VerifyTestMain(m, goleak.IgnoreAnyFunction("github.com/hashicorp/raft.(*deferError).Error"))
}

// pass advances virtual time.
func pass(d time.Duration) { <-time.After(d) }

// memLog is an in-memory Log that rejects gaps and can block or fail.
type memLog struct {
	*raft.InmemStore
	mu     sync.Mutex
	gate   chan struct{} // StoreLogs waits while it is open
	inside int
	err    error // the next StoreLogs returns it, once
	drops  int
}

var _ Log = (*memLog)(nil)

func newMemLog() *memLog { return &memLog{InmemStore: raft.NewInmemStore()} }

func (l *memLog) IsMonotonic() bool { return true }

func (l *memLog) StoreLog(e *raft.Log) error { return l.StoreLogs([]*raft.Log{e}) }

func (l *memLog) StoreLogs(entries []*raft.Log) error {
	l.mu.Lock()
	gate, err := l.gate, l.err
	l.err = nil
	l.inside++
	l.mu.Unlock()
	defer func() {
		l.mu.Lock()
		l.inside--
		l.mu.Unlock()
	}()
	if gate != nil {
		<-gate
	}
	if err != nil {
		return err
	}
	if last, _ := l.LastIndex(); last != 0 && entries[0].Index != last+1 {
		return fmt.Errorf("gap: the log ends at %d, append at %d", last, entries[0].Index)
	}
	return l.InmemStore.StoreLogs(entries)
}

func (l *memLog) hold() (release func()) {
	gate := make(chan struct{})
	l.mu.Lock()
	l.gate = gate
	l.mu.Unlock()
	return func() {
		l.mu.Lock()
		l.gate = nil
		l.mu.Unlock()
		close(gate)
	}
}

func (l *memLog) writers() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.inside
}

func (l *memLog) failNext(err error) {
	l.mu.Lock()
	l.err = err
	l.mu.Unlock()
}

func (l *memLog) Drop() error {
	first, _ := l.FirstIndex()
	last, _ := l.LastIndex()
	l.mu.Lock()
	l.drops++
	l.mu.Unlock()
	if last == 0 {
		return nil
	}
	return l.DeleteRange(first, last)
}

func (l *memLog) BytesSince(index uint64) int64 {
	first, _ := l.FirstIndex()
	last, _ := l.LastIndex()
	var total int64
	for i := max(index+1, first); i <= last && i > 0; i++ {
		var e raft.Log
		if l.GetLog(i, &e) == nil {
			total += int64(len(e.Data)) + 32
		}
	}
	return total
}

// recorder is a Machine that records its calls.
type recorder struct {
	shard *Group
	// onApply is called before each entry, if set.
	onApply func(data string) error
	// onSnapshot is called before each snapshot, if set.
	onSnapshot func() error
	onClose    func()
	forget     bool // do not record commands

	mu      sync.Mutex
	state   []string // the data of every command, in order
	last    uint64
	events  []string // "lead 2", "follow 2"
	leading uint64
	closed  int
}

var _ Machine = (*recorder)(nil)

func (m *recorder) Apply(index, _ uint64, data []byte) error {
	if m.onApply != nil {
		if err := m.onApply(string(data)); err != nil {
			return err
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if index <= m.last {
		return fmt.Errorf("entry %d after %d", index, m.last)
	}
	m.last = index
	if data != nil && !m.forget {
		m.state = append(m.state, string(data))
	}
	return nil
}

func (m *recorder) Snapshot() (io.WriterTo, error) {
	if m.onSnapshot != nil {
		if err := m.onSnapshot(); err != nil {
			return nil, err
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return cutOf(m.last, m.state...), nil
}

func cutOf(last uint64, state ...string) cutBytes {
	b := binary.LittleEndian.AppendUint64(nil, last)
	return append(b, strings.Join(state, "\n")...)
}

type cutBytes []byte

func (c cutBytes) WriteTo(w io.Writer) (int64, error) {
	n, err := w.Write(c)
	return int64(n), err
}

func (m *recorder) Restore(r io.Reader) error {
	b, err := io.ReadAll(r)
	if err != nil {
		return fmt.Errorf("read: %v", err) // Loses the cause on purpose.
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.last, m.state = binary.LittleEndian.Uint64(b), nil
	if len(b) > 8 {
		m.state = strings.Split(string(b[8:]), "\n")
	}
	return nil
}

func (m *recorder) Lead(term uint64) {
	m.mu.Lock()
	m.events, m.leading = append(m.events, fmt.Sprint("lead ", term)), term
	m.mu.Unlock()
}

func (m *recorder) Follow(term uint64) {
	m.mu.Lock()
	m.events, m.leading = append(m.events, fmt.Sprint("follow ", term)), 0
	m.mu.Unlock()
}

func (m *recorder) Close() {
	m.mu.Lock()
	m.closed++
	m.mu.Unlock()
	if m.onClose != nil {
		m.onClose()
	}
}

func (m *recorder) notified() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.events)
}

func (m *recorder) applied() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.state)
}

func (m *recorder) leads() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.leading != 0
}

// rig is a node whose in-memory disk survives restarts.
type rig struct {
	t        testing.TB
	net      *peertest.Network
	fs       *memFS
	logs     map[uint32]*memLog
	setup    func(*recorder) // called for each new machine
	mu       sync.Mutex
	machines map[uint32][]*recorder // every machine made, by shard
	faults   []error
	cluster  *Host
}

func newRig(t testing.TB) *rig {
	return &rig{t: t, net: peertest.NewNetwork(), fs: newMemFS(), logs: make(map[uint32]*memLog), machines: make(map[uint32][]*recorder)}
}

func (g *rig) config(change ...func(*options)) options {
	cfg := options{Shards: 1, Registerer: prometheus.NewRegistry()}
	cfg.portConfig = peer.Config{NodeID: "n1", ClusterID: testCluster, Listener: g.net.Listen("n1"), Dial: g.net.Dial}
	cfg.Config = Config{
		Dir: "/data/snapshots", FS: g.fs,
		Log: func(shard uint32) Log {
			g.mu.Lock()
			defer g.mu.Unlock()
			if g.logs[shard] == nil {
				g.logs[shard] = newMemLog()
			}
			return g.logs[shard]
		},
		NewMachine: func(s *Group) (Machine, error) {
			m := &recorder{shard: s}
			if g.setup != nil {
				g.setup(m)
			}
			g.mu.Lock()
			g.machines[s.ID()] = append(g.machines[s.ID()], m)
			g.mu.Unlock()
			return m, nil
		},
		OnFault: func(_ uint32, err error) {
			g.mu.Lock()
			g.faults = append(g.faults, err)
			g.mu.Unlock()
		},
	}
	for _, f := range change {
		f(&cfg)
	}
	if cfg.Replicas == nil { // A node that creates its cluster.
		cfg.Bootstrap, cfg.Replicas = true, make(map[uint32]uint64)
		for id := 1; id <= cfg.Shards; id++ {
			cfg.Replicas[uint32(id)] = firstReplica
		}
	}
	return cfg
}

// open opens the node and waits until every machine leads.
func (g *rig) open(change ...func(*options)) *Host {
	g.t.Helper()
	c, err := g.tryOpen(change...)
	if err != nil {
		g.t.Fatalf("Open: %v", err)
	}
	g.cluster = c
	for _, s := range c.Groups() {
		waittest.Until(g.t, "the machine leads", func() bool { return g.machine(s.ID()).leads() })
	}
	return c
}

func (g *rig) close() {
	g.t.Helper()
	if err := errors.Join(g.cluster.Close(), g.cluster.Port().Close()); err != nil {
		g.t.Errorf("Close: %v", err)
	}
}

// machine returns the newest machine of a shard.
func (g *rig) machine(shard uint32) *recorder {
	g.mu.Lock()
	defer g.mu.Unlock()
	made := g.machines[shard]
	return made[len(made)-1]
}

func (g *rig) made(shard uint32) int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.machines[shard])
}

// propose proposes and waits for the outcome.
func (g *rig) propose(s *Group, data string) error {
	g.t.Helper()
	outcome := make(chan error, 2)
	s.Propose([]byte(data), func(err error) { outcome <- err })
	return waittest.Receive(g.t, fmt.Sprintf("outcome for %.20q", data), outcome)
}

func (g *rig) mustPropose(s *Group, data ...string) {
	g.t.Helper()
	for _, d := range data {
		if err := g.propose(s, d); err != nil {
			g.t.Fatalf("propose %q: %v", d, err)
		}
	}
}

func isUnknown(err error) bool { return errors.Is(err, stock.ErrUnknown) }

func isNotExecuted(err error) bool { return errors.Is(err, stock.ErrNotExecuted) }

func big(n int) string { return string(bytes.Repeat([]byte("x"), n)) }

// value returns the value of a gauge or counter.
func value(c prometheus.Collector) float64 {
	r := prometheus.NewRegistry()
	r.MustRegister(c)
	families, err := r.Gather()
	if err != nil || len(families) != 1 {
		panic(err)
	}
	m := families[0].GetMetric()[0]
	return m.GetCounter().GetValue() + m.GetGauge().GetValue()
}

type portConfig = peer.Config

// options configures a host and its port.
type options struct {
	Config
	portConfig
	Shards     int
	Registerer prometheus.Registerer
}

// openPort opens the port and returns the host's configuration.
func (o options) openPort(t testing.TB) Config {
	t.Helper()
	o.portConfig.Shards = max(o.Shards, 1)
	port, err := peer.Open(o.portConfig)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = port.Close() })
	o.Port = port
	o.Config.Shards = o.Shards
	o.Config.Registerer = o.Registerer
	return o.Config
}

func (g *rig) tryOpen(change ...func(*options)) (*Host, error) {
	return Open(g.config(change...).openPort(g.t))
}

// testNode is a port without a host.
type testNode struct {
	*peer.Port
	cfg      *Config
	registry *prometheus.Registry
}

func testPort(t *testing.T, n *peertest.Network, name string, change ...func(*options)) *testNode {
	t.Helper()
	o, registry := newRig(t).config(), prometheus.NewRegistry()
	o.NodeID = name
	o.Listener = n.Listen(name)
	o.Dial = n.Dial
	o.portConfig.Registerer = registry
	for _, f := range change {
		f(&o)
	}
	cfg, err := o.openPort(t).withDefaults()
	if err != nil {
		t.Fatal(err)
	}
	return &testNode{cfg.Port, &cfg, registry}
}

// oversized returns how many connections the port dropped for a message above the limit.
func (n *testNode) oversized(t *testing.T) float64 {
	families, err := n.registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		for _, m := range f.GetMetric() {
			if f.GetName() == "holdfast_cluster_peer_connections_dropped_total" && m.GetLabel()[0].GetValue() == "frame" {
				return m.GetCounter().GetValue()
			}
		}
	}
	return 0
}

func testStream(t *testing.T, n *testNode, shard uint32) *peer.Stream {
	t.Helper()
	s, err := n.RaftStream(shard)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func identities(t *testing.T, nodes ...string) (ids []*peer.Identity) {
	t.Helper()
	certs, err := peer.IssueCerts(peer.CertRequest{Dir: t.TempDir(), Nodes: nodes, Days: 1})
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range certs.Nodes {
		id, err := peer.LoadIdentity(n.Node, n.Cert, n.Key, certs.CA)
		if err != nil {
			t.Fatal(err)
		}
		ids = append(ids, id)
	}
	return ids
}
