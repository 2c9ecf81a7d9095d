package raftgroup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"holdfast/cluster/peer"
)

// replica is one Raft instance with its machine. It lives until a fault or until the group closes.
type replica struct {
	group     *Group
	cfg       *Config
	metrics   *groupMetrics
	self      raft.ServerID
	log       Log
	store     *snapshotStore
	members   *configTracker
	fsm       *fsm
	transport *transport
	raft      *raft.Raft

	notify chan bool     // Raft's leadership signals
	poke   chan struct{} // wakes watch
	stop   chan struct{}
	wg     sync.WaitGroup // watch and snapshotLoop
	halted atomic.Bool    // overrides Raft's leader state

	snapshotRequests chan chan error
	changeSlot       chan struct{} // admits one configuration change at a time
	barrierSlot      chan struct{} // admits one barrier at a time
	resigning        atomic.Bool
	probe            transferProbe
	installs         installCounter
	inFlight         activity     // proposals and spawned tasks
	proposals        atomic.Int64 // len(pending), for Raft's goroutines, which must not wait for mu

	mu       sync.Mutex // guards the fields below
	pending  map[*proposal]struct{}
	stopping bool // no new proposals or tasks
	prompts  int  // rounds of heartbeats: 1 running, 2 with another requested
}

// notifyBuffer holds Raft's signals while watch is busy. Raft blocks when the buffer is full.
const notifyBuffer = 16

func (g *Group) openReplica() (*replica, error) {
	start := time.Now()
	r := &replica{
		group: g, cfg: g.cfg, metrics: g.metrics, self: raftID(g.cfg.Port.NodeID(), g.number), log: g.cfg.Log(g.id),
		notify: make(chan bool, notifyBuffer), poke: make(chan struct{}, 1), stop: make(chan struct{}),
		changeSlot: make(chan struct{}, 1), barrierSlot: make(chan struct{}, 1),
		snapshotRequests: make(chan chan error), pending: make(map[*proposal]struct{}),
	}
	if err := r.openState(); err != nil {
		return nil, err
	}
	stream, err := g.cfg.Port.RaftStream(g.id)
	if err != nil {
		return nil, err
	}
	g.host.machineMu.Lock()
	machine, err := g.cfg.NewMachine(g)
	g.host.machineMu.Unlock()
	if err != nil {
		_ = stream.Close()
		return nil, fmt.Errorf("cluster: create the state machine: %w", err)
	}
	if err := r.start(machine, stream); err != nil {
		_ = r.transport.Close()
		machine.Close()
		return nil, fmt.Errorf("cluster: start raft: %w", err)
	}
	g.metrics.setSnapshot(r.store.latest())
	g.host.openSeconds.Observe(time.Since(start).Seconds())
	return r, nil
}

// openState opens the snapshots, reconciles the log with them, and bootstraps a new group.
func (r *replica) openState() (err error) {
	g := r.group
	r.store, err = openSnapshotStore(g.dir, r.cfg.Port.ClusterID(), g.logger)
	if err != nil {
		return err
	}
	r.store.markNonEmpty = g.markNonEmpty
	dropped, err := reconcile(r.log, r.store)
	if err != nil {
		return err
	}
	if dropped {
		g.metrics.logDrops.Inc()
		g.logger.Warn("dropped a log that the snapshot supersedes", "snapshot", r.store.index())
	}
	state, err := readLogState(r.log)
	switch {
	case err != nil:
		return err
	case state.last > 0 || r.store.latest() != nil:
	case g.held:
		return fmt.Errorf("%w: replica %d of shard %d held entries: %s", ErrStateLost, g.number, g.id, stateLostAdvice)
	case !g.bootstraps:
		return nil // The replica waits for a leader to add it.
	default:
		self := raft.Server{ID: r.self, Address: memberAddress(r.self, r.cfg.Port.Address())}
		if err := bootstrap(r.log, r.store, self); err != nil {
			return err
		}
	}
	return g.markNonEmpty()
}

// start connects the guards and starts Raft.
func (r *replica) start(machine Machine, stream *peer.Stream) (err error) {
	g := r.group
	logger := newRaftLogger(r.group.logger)
	r.members = &configTracker{store: r.store}
	r.fsm = &fsm{machine: machine, fail: g.Fail, persisted: r.setTrailingLogs}
	r.fsm.restored = func() { r.countInstall(r.store.index()) }
	r.fsm.opening.Store(r.store.latest() != nil)
	if r.cfg.Entries != nil && g.id != 0 {
		r.fsm.filter = r.cfg.Entries(g.id, g.number)
	}

	r.transport = newTransport(stream, r.cfg, logger)
	r.transport.shared = &sharedSender{stream: stream, timeout: r.cfg.rpcTimeout, worthwhile: r.sharesAppends}
	stream.Handle(r.transport.serveAppend)
	r.transport.acks = g.acks
	r.transport.positions = &g.positions
	r.transport.members = r.members
	r.transport.prefix = &prefixTrimmer{snapshot: r.store.position, log: r.log}
	r.transport.extender = newAppendExtender(r.log, r.cfg.HeartbeatTimeout)
	r.transport.terms = &termLimiter{
		stored: func() (uint64, error) { return termOf(r.log) }, refused: g.metrics.termBound.Inc, logger: logger,
	}
	r.transport.late = &lateSnapshots{
		log:     r.log,
		applied: func() uint64 { return max(r.fsm.delivered.Load(), r.store.index()) },
		dropped: func(index uint64) {
			g.metrics.lateSnapshots.Inc()
			r.countInstall(index)
		},
	}

	log := &raftLog{Log: r.log, fail: g.Fail, markNonEmpty: g.markNonEmpty, members: r.members}
	r.raft, err = log.startRaft(raftConfig(r.cfg, g.id, r.self, logger, r.notify), r.fsm, r.store, r.transport)
	r.members.started.Store(true)
	if err != nil {
		return cmp.Or(r.fsm.restoreErr, err)
	}
	// The notify channel covers only this replica's own leadership.
	r.raft.RegisterObserver(raft.NewObserver(nil, false, func(o *raft.Observation) bool {
		if _, ok := o.Data.(raft.LeaderObservation); ok {
			r.wakeWatcher()
		}
		return false
	}))
	r.campaignIfAlone()
	return nil
}

// campaignIfAlone lets the only voter start its election without a timeout. No other leader can
// exist, because this voter would have committed any later configuration. Lowering the heartbeat
// timeout makes Raft check its timer.
func (r *replica) campaignIfAlone() {
	if voters := r.members.newest().voters(); len(voters) != 1 || voters[0].ID != r.self {
		return
	}
	normal := r.raft.ReloadableConfig()
	lower := normal
	lower.HeartbeatTimeout -= lower.HeartbeatTimeout / 10
	if err := errors.Join(r.raft.ReloadConfig(lower), r.raft.ReloadConfig(normal)); err != nil {
		r.group.logger.Warn("cannot start the first election early", "error", err)
	}
}

// spawn runs a short task that uses Raft. It returns false if the replica is stopping.
func (r *replica) spawn(task func()) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.stopping {
		return false
	}
	r.inFlight.add(1)
	go func() {
		defer r.inFlight.add(-1)
		task()
	}()
	return true
}

// halt ends leadership and stops applying entries. It does not block.
func (r *replica) halt() {
	r.halted.Store(true)
	r.fsm.stopped.Store(true)
	r.wakeWatcher()
}

// close stops Raft and the machine. Raft never resolves the futures that are queued when it shuts
// down (raft#498), so proposals and tasks first get a grace period.
func (r *replica) close() error {
	r.mu.Lock()
	r.stopping = true
	r.mu.Unlock()
	wait(r.inFlight.idle(), stopGrace)

	r.halt()
	shutdown := r.raft.Shutdown()
	_ = r.transport.Close() // interrupts RPCs that would delay the shutdown
	close(r.stop)
	r.abandon()
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		_ = shutdown.Error()
		r.wg.Wait()
		<-r.group.callbacks.idle()
	}()
	// The machine normally closes last. If it blocks Raft, closing it unblocks Raft.
	wait(stopped, stopGrace)
	r.fsm.machine.Close()
	if !wait(stopped, stopTimeout) {
		return fmt.Errorf("%w within %v", ErrStuck, stopTimeout)
	}
	return nil
}

// wait reports whether ch was closed before the timeout.
func wait(ch <-chan struct{}, timeout time.Duration) bool {
	select {
	case <-ch:
		return true
	case <-time.After(timeout):
		return false
	}
}

// raftLogger passes Raft's warnings and errors to slog and discards lower levels.
type raftLogger struct {
	hclog.Logger
	to *slog.Logger
}

func newRaftLogger(to *slog.Logger) hclog.Logger { return &raftLogger{hclog.NewNullLogger(), to} }

// With implements hclog.Logger.
func (l *raftLogger) With(args ...any) hclog.Logger { return newRaftLogger(l.to.With(args...)) }

// Warn implements hclog.Logger.
func (l *raftLogger) Warn(msg string, args ...any) { l.log(slog.LevelWarn, msg, args) }

// Error implements hclog.Logger.
func (l *raftLogger) Error(msg string, args ...any) { l.log(slog.LevelError, msg, args) }

func (l *raftLogger) log(level slog.Level, msg string, args []any) {
	if isRoutine(msg, args) {
		level = slog.LevelDebug
	}
	for i, arg := range args {
		if f, ok := arg.(hclog.Format); ok && len(f) > 0 {
			args[i] = fmt.Sprintf(fmt.Sprint(f[0]), f[1:]...)
		}
	}
	l.to.Log(context.Background(), level, "raft: "+msg, args...)
}

// isRoutine reports whether a message is expected during a start, a join, a leadership transfer or
// a shutdown, or duplicates a better message.
func isRoutine(msg string, args []any) bool {
	arg := func(name string) any {
		if i := slices.Index(args, any(name)); i >= 0 && i+1 < len(args) {
			return args[i+1]
		}
		return nil
	}
	err, _ := arg("error").(error)
	switch msg {
	case "heartbeat timeout reached, starting election":
		return fmt.Sprint(arg("last-leader-id")) == "" // the first election
	case "failed to get previous log":
		return fmt.Sprint(arg("last-index")) == "0" // an empty replica
	case "appendEntries rejected, sending older logs":
		return fmt.Sprint(arg("next")) == "1"
	case "failed to decode incoming command":
		return errors.Is(err, net.ErrClosed)
	case "peer has newer term, stopping replication":
		return true
	case "Election timeout reached, restarting election", "failed to make requestVote RPC",
		"failed to heartbeat to", "failed to appendEntries to", "failed to contact":
		return true // Package membership logs unreachable nodes and missing leaders once a minute.
	}
	return errors.Is(err, peer.ErrNotReady)
}
