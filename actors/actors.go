// Package actors serves the shards of one node. It admits requests, proposes them to Raft in
// batches, applies committed entries and replies.
//
// A node has one [Gateway], which owns the table from partition to [Replica]. A replica runs a
// shard actor, one actor for each hot SKU, and a proposer. Start reading at [Gateway.DoAll]:
//
//	Gateway.DoAll -> skuHandler.admit -> proposer.propose -> Log.Propose
//	        reply <- skuHandler.publishAndReply <- shardActor.applyEntry <- Replica.Apply
//
// Admission only filters out commands that would be refused. Apply makes the decision, with the
// same code on leaders and followers.
//
// Invariants (the rule numbers refer to docs/design/protocol.md):
//   - Every request gets exactly one reply. "Not executed" means that the log will never execute
//     it.
//   - No reply is based on commands that are only in flight (R9 to R11).
//   - Committed entries reach each SKU in log order (R15, R16).
//   - An actor never waits for the disk, for Raft or for another actor (R13).
//   - A panic stops the replica. No actor restarts with an empty state (R17).
package actors

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	"github.com/prometheus/client_golang/prometheus"

	"holdfast/stock"
)

var (
	// ErrClock means that the wall clock is too far from log time. It would expire every hold or
	// stop log time (R2).
	ErrClock = errors.New("actors: the clock does not match the last log entry")
	// ErrPanic means that an actor panicked. The replica is rebuilt from snapshot and log (rule
	// R17).
	ErrPanic = errors.New("actors: an actor panicked")
	// ErrClosed means that the replica is closed, or that this node has no replica of the shard.
	ErrClosed = errors.New("actors: replica closed")
	// ErrReplaced means that a restore or a stopped actor interrupted a read of the state.
	ErrReplaced = errors.New("actors: the state was replaced during the read")
	// ErrUnavailable means that a listing would be incomplete.
	ErrUnavailable = errors.New("actors: a shard is unavailable")
	// ErrDiverged means that the state differs from the other replicas (rule R24). The replica
	// stays down, because its own snapshot may hold the wrong state.
	ErrDiverged = fmt.Errorf("actors: %w; rebuild this replica from a peer: holdfast cluster rebuild", stock.ErrDiverged)
	// ErrDamaged means that a snapshot found a state that does not match its incremental hash. The
	// replica is rebuilt from the previous snapshot and the log.
	ErrDamaged = errors.New("actors: the state in memory is damaged")
)

// Config configures a Gateway. Only Partitions is required.
type Config struct {
	// Partitions maps each partition to its shard. Shard ids start at 1.
	Partitions []uint32
	// LogFull reports whether the log is above its soft limit. The gateway then rejects orders.
	LogFull func() bool
	// LogHalfFull is the same for half of the limit, and for shadow commands.
	LogHalfFull func() bool
	Now         func() time.Time
	Logger      *slog.Logger
	Registerer  prometheus.Registerer
}

// Gateway owns the actors of a node and routes requests to the local leader of their shard.
type Gateway struct {
	cfg     Config
	slots   []Slot // indexed by shard id; 0 is unused
	system  *actor.ActorSystem
	workers workers
	metrics *metrics

	draining atomic.Bool
	prefix   string // of generated idempotency keys; unique to this process
	keys     atomic.Uint64
}

// NewGateway starts an actor system without replicas.
func NewGateway(cfg Config) *Gateway {
	cfg.Logger = cmp.Or(cfg.Logger, slog.Default())
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	g := &Gateway{
		cfg:     cfg,
		slots:   make([]Slot, slices.Max(cfg.Partitions)+1),
		metrics: newMetrics(cfg.Registerer),
		prefix:  "node-" + strconv.FormatUint(rand.Uint64(), 36) + "-",
	}
	g.metrics.discarded = newMetrics(nil)
	quiet := slog.New(warningsOnly{cfg.Logger.Handler()})
	g.system = actor.NewActorSystem(
		actor.WithLoggerFactory(func(*actor.ActorSystem) *slog.Logger { return quiet }),
		// The library's throttle goroutine cannot be stopped and lives for this interval.
		actor.WithDeadLetterThrottleInterval(time.Millisecond),
	)
	shrinkRegistry(g.system.ProcessRegistry.LocalPIDs)
	g.system.EventStream.Subscribe(func(event any) {
		if dead, ok := event.(*actor.DeadLetterEvent); ok {
			undeliverable(dead.Message)
		}
	})
	if cfg.Registerer != nil {
		cfg.Registerer.MustRegister(replicaCollector{g})
	}
	return g
}

// shrinkRegistry merges the library's 1,024 buckets of actors into one. The empty buckets consist
// of 65,000 objects, which would dominate every garbage collection. The registry must be idle.
func shrinkRegistry(r *actor.SliceMap) {
	for _, bucket := range r.LocalPIDs[1:] {
		bucket.IterCb(r.LocalPIDs[0].Set)
	}
	r.LocalPIDs = slices.Clone(r.LocalPIDs[:1])
}

// Drain makes the gateway reject new requests, except the last steps of carts.
func (g *Gateway) Drain() { g.draining.Store(true) }

// Close stops the actor system. The caller closes the replicas first.
func (g *Gateway) Close() {
	g.system.Shutdown()
	g.workers.close()
}

// NewReplica starts an empty replica and routes the requests for its shard to it.
func (g *Gateway) NewReplica(cfg ReplicaConfig) *Replica {
	r := g.startReplica(cfg)
	g.slots[cfg.Shard].replica.Store(r)
	return r
}

// Replica returns the newest local replica of a shard, or nil. After a fault it may be closed.
func (g *Gateway) Replica(shard uint32) *Replica {
	if uint64(shard) >= uint64(len(g.slots)) {
		return nil
	}
	return g.slots[shard].replica.Load()
}

// Replicas iterates over the local replicas, in order of shard id.
func (g *Gateway) Replicas() iter.Seq2[uint32, *Replica] {
	return func(yield func(uint32, *Replica) bool) {
		for i := range g.slots {
			if r := g.slots[i].replica.Load(); r != nil && !yield(uint32(i), r) {
				return
			}
		}
	}
}

// ShardOf returns the shard that owns a partition. It is fixed when the cluster is created.
func (g *Gateway) ShardOf(p stock.Partition) uint32 { return g.cfg.Partitions[p%stock.Partitions] }

// leader returns the local replica for a partition if its admission is open, or nil.
func (g *Gateway) leader(p stock.Partition) *Replica {
	if r := g.Replica(g.ShardOf(p)); r != nil && r.Term() != 0 {
		return r
	}
	return nil
}

// Leads reports whether this node leads a partition's shard and has opened admission.
func (g *Gateway) Leads(p stock.Partition) bool { return g.leader(p) != nil }

// Clock returns the leader's clock for a partition, or false if this node is not the leader.
func (g *Gateway) Clock(p stock.Partition) (stock.Time, bool) {
	if r := g.leader(p); r != nil {
		return r.clock.now(), true
	}
	return 0, false
}

// Pending returns the number of requests that hold an admission token.
func (g *Gateway) Pending() (n int64) {
	for _, r := range g.Replicas() {
		n += r.tokens.Load() + r.completions.Load()
	}
	return n
}

// warningsOnly drops the actor library's informational log messages.
type warningsOnly struct{ slog.Handler }

// Enabled implements slog.Handler.
func (h warningsOnly) Enabled(ctx context.Context, l slog.Level) bool {
	return l >= slog.LevelWarn && h.Handler.Enabled(ctx, l)
}
