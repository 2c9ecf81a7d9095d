package raftgroup

import (
	"cmp"
	"fmt"
	"log/slog"
	"math"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"holdfast/cluster/meta"
	"holdfast/cluster/peer"
	"holdfast/internal/vfs"
)

const (
	// maxAppendEntries limits Raft's batches of entries; 1,024 was measured to be 30 % slower.
	// Invariant: maxAppendEntries*maxEntryBytes < peer.MaxRaftMessageBytes, so that a lagging
	// follower can always catch up (R21).
	maxAppendEntries = 64
	// maxEntryBytes is below the size that the Raft library suggests as a maximum, because larger
	// entries delay heartbeats. It must admit ledger.MaxCommandBytes.
	maxEntryBytes = 448 << 10

	// stopGrace lets proposals in flight get a definite outcome when a replica stops.
	stopGrace = 250 * time.Millisecond
	// stopTimeout applies to the goroutines of a stopping replica, which a hung disk can block
	// forever.
	stopTimeout = 10 * time.Second
	// rebuildDelay is the first backoff after a fault that no entry caused, so that a lasting fault
	// does not spin.
	rebuildDelay = 100 * time.Millisecond
	// stallTimeout is the time until a follower without progress is reported. It is far above a
	// slow fsync.
	stallTimeout = 10 * time.Second
	// snapshotPoll can be coarse, because the thresholds for a snapshot are not hard limits.
	snapshotPoll = time.Second
	// snapshotRetry is long because the usual cause of a failure, a full disk, does not pass
	// quickly.
	snapshotRetry = 30 * time.Second
)

// Config configures a Host. Port, Dir, Log and NewMachine are required. Shard 0 is the meta group.
type Config struct {
	// Port carries the Raft traffic. The caller closes it after the Host.
	Port *peer.Port
	// Dir holds one snapshot directory per shard, on FS. The default FS is vfs.OS.
	Dir string
	FS  vfs.FS
	// Shards is the number of data shards, which have the ids 1 to Shards. Default 4.
	Shards int
	// Replicas maps a shard to the number of the local replica that Open opens.
	Replicas map[uint32]uint64
	// Bootstrap makes each empty replica with number 1 the only voter of a new group. Only the node
	// that creates the cluster may set it.
	Bootstrap bool

	// Log returns a shard's part of the node's write-ahead log.
	Log func(shard uint32) Log
	// NewMachine returns an empty state machine whenever a replica is opened or rebuilt. Calls do
	// not overlap.
	NewMachine func(g *Group) (Machine, error)
	// Entries lets a simulation observe or alter the entries for each machine of a data shard.
	Entries func(shard uint32, number uint64) func(LogEntry) LogEntry
	// ShareLoneAppends sends all small appends over the shared connections. A simulation needs it
	// to test them, because its groups rarely propose at the same time.
	ShareLoneAppends bool
	// AddressOf returns a node's current peer address, or "" to use the address in the Raft
	// configuration. It is called for every message and must not block.
	AddressOf func(node string) string
	// OnFault is called when a replica stops after a fault, and again with ErrDown if it will not
	// be rebuilt. It must not block.
	OnFault func(shard uint32, err error)
	// OnLeader is called when the leader or the term of a group changes. It must not block.
	OnLeader func(shard uint32)

	Logger     *slog.Logger
	Registerer prometheus.Registerer

	// HeartbeatTimeout is also the election timeout. Default 500 ms.
	HeartbeatTimeout time.Duration
	// A group with new commands takes a snapshot after SnapshotAge or after SnapshotBytes of log.
	// Defaults: 10 min and 256 MiB.
	SnapshotAge   time.Duration
	SnapshotBytes int64

	// Only tests set these.
	lullSnapshotBytes int64         // least log growth for a snapshot after a sale
	commitTimeout     time.Duration // until an idle leader sends its commit index
	pollInterval      time.Duration // between leadership polls, which only replace lost signals
	rpcTimeout        time.Duration // for one Raft RPC, or for 256 KiB of a snapshot
}

func (c Config) withDefaults() (Config, error) {
	c.Shards = cmp.Or(c.Shards, 4)
	// A shorter timeout would shorten a failover, but heartbeats wait behind a slow fsync, which
	// would then cause elections.
	c.HeartbeatTimeout = cmp.Or(c.HeartbeatTimeout, 500*time.Millisecond)
	// The two thresholds bound the log that a restart replays. Each snapshot writes the whole
	// state.
	c.SnapshotAge = cmp.Or(c.SnapshotAge, 10*time.Minute)
	c.SnapshotBytes = cmp.Or(c.SnapshotBytes, 256<<20)
	// About 400,000 orders. A shorter log is replayed within half a second.
	c.lullSnapshotBytes = cmp.Or(c.lullSnapshotBytes, 32<<20)
	// This uses less idle CPU than 20 ms. Followers apply the end of a burst up to 200 ms late.
	c.commitTimeout = cmp.Or(c.commitTimeout, 100*time.Millisecond)
	c.pollInterval = cmp.Or(c.pollInterval, 250*time.Millisecond)
	c.rpcTimeout = cmp.Or(c.rpcTimeout, 5*time.Second)
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	if c.FS == nil {
		c.FS = vfs.OS{}
	}
	if c.AddressOf == nil {
		c.AddressOf = func(string) string { return "" }
	}

	if c.Port == nil || c.Dir == "" || c.Log == nil || c.NewMachine == nil {
		return c, fmt.Errorf("%w: Port, Dir, Log and NewMachine are required", ErrConfig)
	}
	if c.Shards < 1 || c.Shards > meta.MaxShards {
		return c, fmt.Errorf("%w: Shards must be 1 to %d", ErrConfig, meta.MaxShards)
	}
	for id, number := range c.Replicas {
		if number == 0 || id > uint32(c.Shards) {
			return c, fmt.Errorf("%w: there is no replica %d of shard %d", ErrConfig, number, id)
		}
	}
	if err := raft.ValidateConfig(raftConfig(&c, 0, "check", nil, nil)); err != nil {
		return c, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	return c, nil
}

// entryLimits returns the size of a group's largest entry, and the number of entries in a message.
// That number also limits the proposals in flight: Raft's queue holds as many, so Propose never
// blocks. An entry of the meta group can hold all promotions, so its messages have fewer entries.
func entryLimits(shard uint32) (bytes, entries int) {
	if shard == 0 {
		return meta.MaxEntryBytes, maxAppendEntries / 2
	}
	return maxEntryBytes, maxAppendEntries
}

// raftConfig returns the library options. docs/design/libraries.md explains the pitfalls behind
// them.
func raftConfig(c *Config, shard uint32, id raft.ServerID, logger hclog.Logger, notify chan<- bool) *raft.Config {
	rc := raft.DefaultConfig()
	rc.LocalID = id
	rc.Logger = logger
	rc.NotifyCh = notify
	rc.HeartbeatTimeout = c.HeartbeatTimeout
	rc.ElectionTimeout = c.HeartbeatTimeout
	// The lease is two heartbeat intervals. Safety does not depend on it, because refusals and
	// reads wait for a majority to confirm the leader (R9).
	rc.LeaderLeaseTimeout = c.HeartbeatTimeout * 4 / 5
	rc.CommitTimeout = c.commitTimeout
	_, rc.MaxAppendEntries = entryLimits(shard)
	rc.BatchApplyCh = true
	rc.ShutdownOnRemove = false
	rc.PreVoteDisabled = false
	rc.NoLegacyTelemetry = true
	// NewRaft would block forever above 8,192 committed entries (R20).
	rc.RestoreCommittedLogs = false
	// snapshotLoop triggers by bytes and age. Raft would count entries, whose sizes vary widely.
	rc.SnapshotThreshold = math.MaxUint64
	rc.SnapshotInterval = 10_000 * time.Hour
	rc.TrailingLogs = math.MaxUint64
	return rc
}

const metricPrefix = "holdfast_cluster_"

func newHistogram(reg prometheus.Registerer, name, help string) prometheus.Histogram {
	return promauto.With(reg).NewHistogram(prometheus.HistogramOpts{
		Name: metricPrefix + name, Help: help, Buckets: prometheus.ExponentialBuckets(0.001, 4, 10),
	})
}

// groupMetrics are the metrics of one group. They are unregistered when its replica is removed.
type groupMetrics struct {
	collectors []prometheus.Collector

	leads, term, commitIndex, down, outstanding, stalled prometheus.Gauge
	snapshotIndex, snapBytes, snapshotAt, snapBehind     prometheus.Gauge
	leaders, faults, logDrops, lateSnapshots             prometheus.Counter
	committed, notExecuted, unknown                      prometheus.Counter
	outstandingBound, entryBound, termBound              prometheus.Counter
	snapshotsTaken, snapshotsFailed                      prometheus.Counter
	transfersDone, transfersFailed, transfersStuck       prometheus.Counter
}

func newGroupMetrics(reg prometheus.Registerer, shard uint32) *groupMetrics {
	m := &groupMetrics{}
	id := prometheus.Labels{"shard": fmt.Sprint(shard)}
	gauge := func(name, help string) prometheus.Gauge {
		g := promauto.With(reg).NewGauge(prometheus.GaugeOpts{Name: metricPrefix + name, Help: help, ConstLabels: id})
		m.collectors = append(m.collectors, g)
		return g
	}
	counter := func(name, help string, labels ...string) func(values ...string) prometheus.Counter {
		opts := prometheus.CounterOpts{Name: metricPrefix + name, Help: help, ConstLabels: id}
		c := promauto.With(reg).NewCounterVec(opts, labels)
		m.collectors = append(m.collectors, c)
		return c.WithLabelValues
	}

	m.leads = gauge("is_leader", "1 while this node leads the shard.")
	m.term = gauge("term", "Raft term of the local replica.")
	m.commitIndex = gauge("commit_index", "Commit index of the local replica.")
	m.down = gauge("replica_down", "1 while the local replica is stopped after a fault.")
	m.outstanding = gauge("proposals_pending", "Proposals in flight.")
	m.stalled = gauge("stalled_followers", "Lagging followers that respond to heartbeats but make no progress.")
	m.snapshotIndex = gauge("snapshot_index", "Log index of the newest snapshot.")
	m.snapBytes = gauge("snapshot_bytes", "Size of the state in the newest snapshot.")
	m.snapshotAt = gauge("snapshot_timestamp_seconds", "Time of the newest snapshot, 0 for none since startup.")
	m.snapBehind = gauge("log_since_snapshot_bytes", "Log bytes after the newest snapshot (snapshot-bytes).")
	m.leaders = counter("leader_changes_total", "Observed leader changes, including the first election.")()
	m.faults = counter("faults_total", "Faults that stopped the local replica.")()
	m.logDrops = counter("log_drops_total", "Logs dropped on open because a snapshot superseded them.")()
	m.lateSnapshots = counter("stale_snapshots_total", "Snapshots from a leader that were dropped as outdated.")()

	proposals := counter("proposals_total", "Proposals by outcome.", "outcome")
	m.committed = proposals("committed")
	m.notExecuted = proposals("not_executed")
	m.unknown = proposals("unknown")
	bound := counter("rejected_total", "Proposals and Raft messages that were rejected at a limit.", "bound")
	m.outstandingBound = bound("proposals_pending")
	m.entryBound = bound("entry_bytes")
	m.termBound = bound("term_jump")
	snapshots := counter("snapshots_total", "Snapshots by result.", "result")
	m.snapshotsTaken = snapshots("taken")
	m.snapshotsFailed = snapshots("failed")
	transfers := counter("leader_transfers_total", "Leadership transfers from this node by result.", "result")
	m.transfersDone = transfers("ok")
	m.transfersFailed = transfers("failed")
	m.transfersStuck = transfers("stuck")
	return m
}

func unregister(reg prometheus.Registerer, collectors ...prometheus.Collector) {
	if reg == nil {
		return
	}
	for _, c := range collectors {
		reg.Unregister(c)
	}
}

func (m *groupMetrics) setSnapshot(s *snapshot) {
	if s != nil {
		m.snapshotIndex.Set(float64(s.Index))
		m.snapBytes.Set(float64(s.stateBytes))
	}
}
