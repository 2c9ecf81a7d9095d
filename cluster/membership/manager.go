// Package membership makes the Raft groups of a cluster match the table in package meta.
//
// Every node runs one Manager. It applies the meta group's log, exchanges status reports with the
// other nodes, and opens and removes the local replicas. On the meta group's leader it also runs
// the reconciler, which changes the Raft configurations.
//
// To follow "cluster add", read reconciler.go, then meta.Remaining. The command only writes the
// desired placement into the log. The reconciler derives each step from that placement and from the
// status reports, so after a crash the next leader of the meta group continues without a handover.
//
// Invariants:
//   - Each configuration change names the configuration that it is based on. Concurrent
//     reconcilers are therefore safe (R22).
//   - An empty replica never takes the place of a voter.
//   - A replica is deleted only after its group has committed its removal.
//   - An idle cluster writes nothing to any log.
package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"holdfast/cluster/meta"
	"holdfast/cluster/peer"
	"holdfast/cluster/raftgroup"
	"holdfast/stock"
)

const (
	// pollInterval is well below an election timeout, so that polling adds little to a failover.
	pollInterval = 100 * time.Millisecond
	// retryInterval keeps retries from spinning while an election runs.
	retryInterval = 250 * time.Millisecond
	// commandTimeout applies unless the caller's context has a deadline. It spans several
	// elections.
	commandTimeout = 10 * time.Second
)

var (
	errClosed   = errors.New("the node is shutting down")
	errNoLeader = notExecuted(errors.New("the group has no reachable leader"))
)

func notExecuted(err error) error { return fmt.Errorf("%w: %w", stock.ErrNotExecuted, err) }

func unknownOutcome(err error) error { return fmt.Errorf("%w: %w", stock.ErrUnknown, err) }

// Config configures a Manager.
type Config struct {
	NodeID      string
	Incarnation uint64
	ClusterID   [16]byte
	// Process is passed to the other nodes as NodeReport.Process.
	Process uint64
	// Addresses, Binary and Zone are written to the table if it has other values for this node.
	Addresses meta.Addresses
	Binary    meta.Binary
	Zone      string

	// Create is proposed if this node leads a meta group with an empty log. Optional.
	Create *meta.Create
	// Table is the table from the join response or from the previous run. Optional.
	Table *meta.Table
	// Seeds are peer addresses to try while the table is unknown or a node is unreachable.
	Seeds []string

	Replicas Replicas
	// Report returns the progress of the local data shards. It must not block.
	Report func() []ReplicaProgress
	// Memory returns the node's memory use. It must not block.
	Memory func() Memory
	// Duplicate returns meta.NodeStatus.Duplicate for a node.
	Duplicate func(node string) string

	// MaxClockSkew is how far the clock of the meta group's leader may differ from a majority (R2).
	// Default: 500 ms.
	MaxClockSkew time.Duration
	// BreakerDelay makes the circuit breakers open later. Optional.
	BreakerDelay time.Duration
	// Now is the wall clock. Default: time.Now.
	Now        func() time.Time
	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// raftGroup is a *raftgroup.Group. The fault tests substitute a model that checks every step.
type raftGroup interface {
	Number() uint64
	Term() uint64
	Leader() string
	Leads(term uint64) bool
	CommitIndex() uint64
	Fault() error
	Configuration() (meta.Configuration, bool)
	Propose(data []byte, done func(error))
	AddLearner(ctx context.Context, node string, number uint64, address string, prev uint64) error
	Promote(ctx context.Context, node string, number uint64, address string, prev uint64) error
	Demote(ctx context.Context, node string, number uint64, prev uint64) error
	RemoveMember(ctx context.Context, node string, number uint64, prev uint64) error
	Transfer(ctx context.Context, to string) error
	Snapshot(ctx context.Context) (index uint64, bytes int64, err error)
}

// peerPort is a *peer.Port. The fault tests substitute a lossy network.
type peerPort interface {
	Handle(kind peer.Kind, h peer.Handler)
	Call(ctx context.Context, node, address string, r peer.Request) ([]byte, error)
	Forget(node, address string)
}

// localHost gives access to the node's Raft groups and peer port.
type localHost struct {
	port   peerPort
	shards uint32                       // highest shard ID
	group  func(shard uint32) raftGroup // nil without a local replica
}

// Manager runs cluster membership on one node.
type Manager struct {
	cfg     Config
	log     *slog.Logger
	metrics metrics

	ctx    context.Context // canceled by Close
	cancel context.CancelFunc
	wg     sync.WaitGroup

	// Orders and Raft messages read these fields, so they need no lock.
	host   atomic.Pointer[localHost] // nil before Start
	table  atomic.Pointer[meta.Table]
	routes atomic.Pointer[routes]
	// tableLoaded is set once this node has led the meta group, or has the table of a node that
	// has set it. Until then, table may be an old snapshot or a part of the replayed log.
	tableLoaded atomic.Bool

	machine     atomic.Pointer[machine]    // nil without a local replica of the meta group
	clock       atomic.Pointer[termClock]  // of the last term that this node opened
	reconciler  atomic.Pointer[reconciler] // nil unless this node leads the meta group
	removed     atomic.Bool                // a member rejected this node as removed
	leaderMoved chan struct{}

	mu           sync.Mutex // guards the fields below; no other lock is taken while it is held
	peers        map[string]*peerState
	waiters      map[chan meta.Outcome]meta.Header
	seedingSince map[replicaID]time.Time
	breakers     map[uint32]breaker
	changed      chan struct{}
	lastEvent    time.Time // last change of a leader or of a node's reachability
}

// New returns a Manager that is not started. Open the Raft groups with its Machine, then call
// Start.
func New(cfg Config) *Manager {
	cfg.MaxClockSkew = cmp.Or(cfg.MaxClockSkew, 500*time.Millisecond)
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	m := &Manager{
		cfg:          cfg,
		log:          cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler)),
		metrics:      newMetrics(cfg.Registerer),
		leaderMoved:  make(chan struct{}, 1),
		peers:        make(map[string]*peerState),
		waiters:      make(map[chan meta.Outcome]meta.Header),
		seedingSince: make(map[replicaID]time.Time),
		breakers:     make(map[uint32]breaker),
		changed:      make(chan struct{}),
	}
	m.ctx, m.cancel = context.WithCancel(context.Background())
	m.table.Store(cmp.Or(cfg.Table, &meta.Table{}))
	m.notify()
	return m
}

// Start starts the background loops for a host with the given number of data shards. The caller
// registers ServeJoin with the peer port.
func (m *Manager) Start(host *raftgroup.Host, shards int) {
	m.start(&localHost{port: host.Port(), shards: uint32(shards), group: func(shard uint32) raftGroup {
		if g := host.Group(shard); g != nil {
			return g
		}
		return nil
	}})
}

func (m *Manager) start(host *localHost) {
	m.host.Store(host)
	for kind, handler := range m.handlers() {
		host.port.Handle(kind, handler)
	}
	for _, loop := range []func(){m.runObserver, m.runDiscovery, m.runRegistration, m.runReplicas, m.runReconciler} {
		m.spawn(loop)
	}
}

// The requests that managers send to each other, besides the entries for the meta group's log.
var (
	statusMethod   = peer.Method[statusMessage, statusMessage]{Kind: peer.KindStatus, Encoding: peer.Strict}
	tableMethod    = peer.Method[tableRequest, tableResponse]{Kind: peer.KindMetaState, Encoding: peer.Strict}
	adminMethod    = peer.Method[adminRequest, adminResponse]{Kind: peer.KindShardAdmin, Encoding: peer.Strict}
	failuresMethod = peer.Method[meta.ChangeID, []stepFailure]{Kind: peer.KindStepFailures, Encoding: peer.Strict}
)

func (m *Manager) handlers() map[peer.Kind]peer.Handler {
	return map[peer.Kind]peer.Handler{
		peer.KindMetaCommand: m.serveCommand,
		statusMethod.Kind:    statusMethod.Handler(m.serveStatus),
		tableMethod.Kind:     tableMethod.Handler(m.serveTable),
		adminMethod.Kind:     adminMethod.Handler(m.serveAdmin),
		failuresMethod.Kind:  failuresMethod.Handler(m.serveFailures),
	}
}

// Close stops the Manager and waits for its goroutines. Call it before closing the Raft groups.
func (m *Manager) Close() {
	m.mu.Lock()
	m.cancel()
	m.mu.Unlock()
	if host := m.host.Load(); host != nil {
		for kind := range m.handlers() {
			host.port.Handle(kind, nil)
		}
	}
	m.wg.Wait()
}

// spawn runs f in a goroutine that Close waits for. After Close it does nothing.
func (m *Manager) spawn(f func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.ctx.Err() == nil {
		m.wg.Go(f)
	}
}

// group returns the local replica of a shard, or nil.
func (m *Manager) group(shard uint32) raftGroup {
	if host := m.host.Load(); host != nil {
		return host.group(shard)
	}
	return nil
}

// groups iterates over the local replicas in ascending order of shard.
func (m *Manager) groups(yield func(uint32, raftGroup) bool) {
	host := m.host.Load()
	for shard := uint32(0); host != nil && shard <= host.shards; shard++ {
		if g := host.group(shard); g != nil && !yield(shard, g) {
			return
		}
	}
}

// Table returns the newest table from the log or from other nodes. It is never nil.
func (m *Manager) Table() *meta.Table { return m.table.Load() }

// ShardOf returns the shard of a partition, or 0 while the table is unknown.
func (m *Manager) ShardOf(p stock.Partition) uint32 { return m.Table().ShardOf(p) }

// publish replaces the table by a newer version.
func (m *Manager) publish(table *meta.Table) {
	for old := m.Table(); table.Version > old.Version; old = m.Table() {
		if m.table.CompareAndSwap(old, table) {
			m.notify()
		}
	}
}

// Changed returns a channel that is closed at the next change of the table, a leader or a node's
// status. Call it before reading the state that you wait for.
func (m *Manager) Changed() <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.changed
}

func (m *Manager) notify() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.routes.Store(m.routesLocked())
	close(m.changed)
	m.changed = make(chan struct{})
}

// sleep waits for the duration or for wake. It returns an error if ctx or the Manager has ended.
func (m *Manager) sleep(ctx context.Context, d time.Duration, wake <-chan struct{}) error {
	select {
	case <-time.After(d):
	case <-wake:
	case <-ctx.Done():
	case <-m.ctx.Done():
	}
	if m.ctx.Err() != nil {
		return errClosed
	}
	return ctx.Err()
}

// await calls done until it returns true: at once, after every change, and every retryInterval.
func (m *Manager) await(ctx context.Context, done func() bool) error {
	for changed := m.Changed(); !done(); changed = m.Changed() {
		if err := m.sleep(ctx, retryInterval, changed); err != nil {
			return err
		}
	}
	return nil
}

// repeat calls f after every change and every retryInterval until Close.
func (m *Manager) repeat(f func()) {
	_ = m.await(m.ctx, func() bool {
		f()
		return false
	})
}

func withDefaultTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, commandTimeout)
}

// send is the port's Call, and also notices that this node was removed from the cluster. An empty
// node ID accepts any member.
func (m *Manager) send(ctx context.Context, node, address string, r peer.Request) ([]byte, error) {
	host := m.host.Load()
	if host == nil || address == "" {
		return nil, notExecuted(fmt.Errorf("no address for node %q", node))
	}
	body, err := host.port.Call(ctx, node, address, r)
	if errors.Is(err, peer.ErrRemoved) && !m.removed.Swap(true) {
		m.log.Error("this node was removed from the cluster; its id and data directory cannot be reused", "rejected_by", node)
		m.notify()
	}
	return body, err
}

type metrics struct {
	version, unreachable, clockOffset, openSteps, openBreakers prometheus.Gauge
	exchanges, commands, bound, steps, replicas                *prometheus.CounterVec
}

func newMetrics(registerer prometheus.Registerer) metrics {
	const prefix = "holdfast_membership_"
	factory := promauto.With(registerer)
	gauge := func(name, help string) prometheus.Gauge {
		return factory.NewGauge(prometheus.GaugeOpts{Name: prefix + name, Help: help})
	}
	counter := func(name, help, label string, values ...string) *prometheus.CounterVec {
		vec := factory.NewCounterVec(prometheus.CounterOpts{Name: prefix + name, Help: help}, []string{label})
		for _, value := range values {
			vec.WithLabelValues(value)
		}
		return vec
	}
	return metrics{
		version:     gauge("table_version", "Version of this node's copy of the cluster table."),
		unreachable: gauge("nodes_unreachable", "Nodes without a recent status report."),
		clockOffset: gauge("clock_offset_seconds", "Largest clock offset to another node (max-clock-skew)."),
		openSteps: gauge("change_steps_remaining",
			"Remaining steps of the running change on the meta group's leader; 1 on other nodes; 0 without a change."),
		openBreakers: gauge("circuit_breakers_open", "Raft groups whose requests fail at once, because they have had no leader for too long."),
		exchanges:    counter("exchanges_total", "Status exchanges with other nodes.", "result", "ok", "failed"),
		commands: counter("commands_total", "Meta group commands submitted on this node.",
			"result", "ok", "refused", "not_executed", "unknown"),
		bound:    counter("overloaded_total", "Commands rejected at a limit.", "bound", "commands"),
		steps:    counter("steps_total", "Membership steps run by this node.", "result", "ok", "failed"),
		replicas: counter("replicas_total", "Local replicas opened or removed.", "result", "opened", "removed", "failed"),
	}
}

func resultLabel(err error) string {
	if err != nil {
		return "failed"
	}
	return "ok"
}
