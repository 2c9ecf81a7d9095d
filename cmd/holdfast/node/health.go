package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"runtime/debug"
	"runtime/metrics"
	"slices"
	"strings"
	"time"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"holdfast/actors"
	"holdfast/api"
	"holdfast/cluster/membership"
	"holdfast/stock/ledger"
)

// Ready returns the readiness checks. Advisory checks do not make the node unready.
func (n *Node) Ready() []api.Check {
	checks := []api.Check{{Name: "draining", OK: true, Detail: "accepting requests"}, n.memberCheck()}
	if n.draining.Load() {
		checks[0].OK = false
		checks[0].Detail = "the node is shutting down"
	}
	if peers, ok := n.peersCheck(); ok {
		checks = append(checks, peers)
	}
	for id := uint32(1); id <= uint32(n.id.Shards); id++ {
		checks = append(checks, n.shardCheck(id))
		if fault := n.fault(id); fault != "" {
			checks = append(checks, api.Check{Name: fmt.Sprint("replica of shard ", id), Advisory: true, Detail: fault})
		}
	}
	checks = append(checks, n.storageCheck())
	if gaps := n.gapCheck(); !gaps.OK {
		checks = append(checks, gaps)
	}
	return append(checks, n.diskCheck(), n.memoryCheck())
}

// notReady describes the first failed mandatory check, or returns "".
func (n *Node) notReady() string {
	for _, c := range n.Ready() {
		if !c.OK && !c.Advisory {
			return c.Name + ": " + c.Detail
		}
	}
	return ""
}

func (n *Node) memberCheck() api.Check {
	c := api.Check{Name: "cluster"}
	table := n.members.Table()
	forming := n.members.Forming()
	switch member := table.Node(n.cfg.NodeID); {
	case n.members.Removed():
		c.Detail = "this node was removed from the cluster: stop it; its id and data directory cannot be reused"
	case member == nil:
		c.Detail = "waiting for the cluster's table"
	case forming != "":
		c.Detail = forming
		c.Public = n.keys == nil
	default:
		c.OK = true
		c.Detail = fmt.Sprintf("%v of %d, table %d", member.State, len(table.Nodes), table.Version)
	}
	return c
}

// peersCheck returns false if there are no other nodes.
func (n *Node) peersCheck() (api.Check, bool) {
	var others int
	var down []string
	for _, s := range n.members.Nodes() {
		if s.Node == n.cfg.NodeID {
			continue
		}
		others++
		if !s.Reachable {
			down = append(down, s.Node+" at "+s.Peer)
		}
	}
	c := api.Check{Name: "other nodes", OK: down == nil, Advisory: true, Detail: fmt.Sprintf("all %d reachable", others)}
	if !c.OK {
		c.Detail = "no answer from " + strings.Join(down, ", ")
	}
	return c, others > 0
}

// shardCheck requires a reachable leader. A local leader must have opened admission, because Raft's
// "applied" only means "queued" for the actors (R13).
func (n *Node) shardCheck(id uint32) api.Check {
	c := api.Check{Name: fmt.Sprint("shard ", id), Detail: "no leader is ready"}
	leader, address, term := n.members.Leader(id)
	switch r := n.gateway.Replica(id); {
	case leader == n.cfg.NodeID && r != nil && r.Term() != 0:
		c.OK = true
		c.Detail = fmt.Sprintf("open in term %d, applied %d", r.Term(), r.Applied())
	case leader == n.cfg.NodeID || leader == "":
		if r != nil {
			c.Detail = cmp.Or(n.fault(id), fmt.Sprintf("%s, applied %d", c.Detail, r.Applied()))
		}
	case !n.reaches(leader):
		c.Detail = fmt.Sprintf("leader %s is unreachable at %s", leader, address)
	default:
		c.OK = true
		c.Detail = fmt.Sprintf("%s leads in term %d", leader, term)
	}
	return c
}

// fault describes why the local replica of a shard is down, or returns "".
func (n *Node) fault(id uint32) string {
	if err := n.replicaFault(id); err != nil {
		return err.Error()
	}
	return ""
}

func (n *Node) reaches(node string) bool { return n.nodeReports()[node].Reachable }

// cutOff reports whether the node cannot reach a leader of the meta group, so that its table may be
// outdated.
func (n *Node) cutOff() bool {
	leader, _, _ := n.members.Leader(metaGroup)
	return leader != n.cfg.NodeID && !n.reaches(leader)
}

func (n *Node) storageCheck() api.Check {
	c := api.Check{Name: "storage", OK: true, Advisory: true, Detail: "flushed"}
	for _, st := range n.flusher.Status() {
		switch {
		case st.Err != nil:
			c.OK = false
			c.Detail = fmt.Sprintf("shard %d: %v", st.Shard, st.Err)
		case st.LagOrders > 0 && c.OK:
			c.Detail = fmt.Sprintf("shard %d: %d orders, %d ms behind", st.Shard, st.LagOrders, st.LagMS)
			if st.Postponed {
				c.Detail += "; postponed, because the sale saturates the processors"
			}
		}
	}
	return c
}

// gapCheck reports rows that the sink was found to lack since the node started.
func (n *Node) gapCheck() api.Check {
	var gaps []string
	for _, st := range n.flusher.Status() {
		if st.Gap.Found() {
			gaps = append(gaps, fmt.Sprintf("shard %d: %v", st.Shard, st.Gap))
		}
	}
	return api.Check{Name: "storage history", OK: gaps == nil, Advisory: true, Detail: strings.Join(gaps, "; ")}
}

func (n *Node) diskCheck() api.Check {
	c := api.Check{Name: "log", OK: !n.log.OverSoftBound(), Advisory: true, Detail: fmt.Sprint(n.log.DiskBytes(), " bytes")}
	if !c.OK {
		c.Detail += ", above wal-soft-bytes: commands are rejected"
	}
	return c
}

func (n *Node) memoryCheck() api.Check {
	m := n.memory()
	c := api.Check{Name: "memory", OK: true, Advisory: true, Detail: fmt.Sprintf("%d bytes of %d", m.Used, m.Limit)}
	switch pressure := pressureOf(m); {
	case m.Limit <= 0:
		c.Detail = fmt.Sprintf("%d bytes, no limit", m.Used)
	case pressure == ledger.RaisedPressure:
		c.OK = false
		c.Detail += ": records per caller are limited"
	case pressure > ledger.RaisedPressure:
		c.OK = false
		c.Detail += ": no new orders are admitted"
	}
	return c
}

// Pulse pings all actors, for the watchdog. It ignores failed replicas, because a restart of the
// process would hit the same fault.
func (n *Node) Pulse(ctx context.Context) error {
	for shard, r := range n.gateway.Replicas() {
		if err := r.Ping(ctx); err != nil && !errors.Is(err, actors.ErrClosed) && !errors.Is(err, actors.ErrReplaced) {
			return fmt.Errorf("node: the actors of shard %d do not respond: %w", shard, err)
		}
	}
	return nil
}

// MemoryLimit returns the node's memory limit in bytes (0 for none) and its source. That is wanted,
// else GOMEMLIMIT, else 80% of the control group or machine; the rest is for page cache, sockets
// and threads. A lower "ulimit -d" overrides all of them.
func MemoryLimit(wanted int64) (limit int64, source string) {
	limit = math.MaxInt64
	source = "no limit is known"
	lower := func(to int64, from string) {
		if to > 0 && to < limit {
			limit = to
			source = from
		}
	}
	switch {
	case wanted > 0:
		limit = wanted
		source = "--memory-limit"
	case os.Getenv("GOMEMLIMIT") != "":
		limit = debug.SetMemoryLimit(-1)
		source = "GOMEMLIMIT"
	default:
		machine, _ := memlimit.FromSystem() // 0 if unknown
		group, _ := memlimit.FromCgroup()
		lower(int64(machine/5*4), "the machine's memory")
		lower(int64(group/5*4), "the control group")
	}
	lower(dataLimit(), "ulimit -d")
	if limit == math.MaxInt64 {
		limit = 0
	}
	return limit, source
}

// usedMemory returns the live heap after the last collection, plus the runtime's overhead.
func usedMemory() (used int64) {
	samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	for _, class := range []string{
		"heap/stacks", "os-stacks", "metadata/mcache/inuse", "metadata/mspan/inuse", "metadata/other",
		"profiling/buckets", "other",
	} {
		samples = append(samples, metrics.Sample{Name: "/memory/classes/" + class + ":bytes"})
	}
	metrics.Read(samples)
	for _, s := range samples {
		used += int64(s.Value.Uint64())
	}
	return used
}

func (n *Node) memory() membership.Memory {
	shadow := max(n.shadowInUse.Load(), n.gateway.ShadowUse().Bytes) // falls after Used
	m := membership.Memory{Used: n.cfg.World.MemoryUsed(), Limit: n.cfg.MemoryLimit, Shadow: shadow, ShadowLimit: n.cfg.shadowLimit()}
	m.DeleteShadow = n.trackShadowDeletion(m, n.gateway.ShadowUse().SKUs)
	return m
}

func pressureOf(m membership.Memory) ledger.MemoryPressure {
	switch percent := m.Limit / 100; {
	case m.Limit <= 0 || m.Used < 80*percent:
		return ledger.NoPressure
	case m.Used < 90*percent:
		return ledger.RaisedPressure
	case m.Used < 95*percent:
		return ledger.HighPressure
	}
	return ledger.CriticalPressure
}

// limitsPostponing reports whether the flush must not be postponed, because only flushed orders can
// leave memory. The threshold is below those of pressureOf.
func limitsPostponing(m membership.Memory) bool { return m.Limit > 0 && m.Used >= m.Limit/100*70 }

// flushIsUrgent includes the memory of the other nodes, whose eviction waits for this node's sink.
func (n *Node) flushIsUrgent() bool {
	return n.draining.Load() || n.peerMemoryShort.Load() || limitsPostponing(n.memory())
}

// usage is a pair of running totals, in any one unit: how much of a limit on processor time was
// used, and how much was available.
type usage struct{ used, total float64 }

// cpuMeter measures how busy the processors are. A node can hit several limits: the machine, which
// it may share with other processes, the quota of its control group, and GOMAXPROCS.
type cpuMeter struct {
	read   func() []usage // always the same limits, in the same order
	last   []usage
	shares []float64
}

// load returns the used share of the tightest limit since the previous call, from 0 to 1. A limit
// whose totals have not moved keeps its share. It is not safe for concurrent use.
func (m *cpuMeter) load() float64 {
	now := m.read()
	if m.last == nil {
		m.last = now
		m.shares = make([]float64, len(now))
	}
	for i, u := range now {
		if passed := u.total - m.last[i].total; passed != 0 {
			m.shares[i] = min(max((u.used-m.last[i].used)/passed, 0), 1)
		}
	}
	m.last = now
	return slices.Max(m.shares)
}

// registerMetrics registers the metrics of the process and the configured limits.
func (n *Node) registerMetrics() {
	c := &n.cfg
	f := promauto.With(n.registry)
	n.registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	f.NewGauge(prometheus.GaugeOpts{
		Name: "holdfast_build_info", Help: "Always 1; the labels identify the build.",
		ConstLabels: prometheus.Labels{"version": c.Build.Version, "commit": c.Build.Commit, "goversion": c.Build.Go},
	}).Set(1)
	f.NewGaugeFunc(prometheus.GaugeOpts{Name: "holdfast_ready", Help: "1 while /readyz returns 200."}, func() float64 {
		if n.notReady() != "" {
			return 0
		}
		return 1
	})
	f.NewCounterFunc(prometheus.CounterOpts{
		Name: "holdfast_log_lines_dropped_total", Help: "Log lines that could not be written to standard error.",
	}, func() float64 { return float64(c.DroppedLogLines()) })
	f.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "holdfast_memory_used_bytes", Help: "Memory in use after the last garbage collection (memory-limit).",
	}, func() float64 { return float64(c.World.MemoryUsed()) })
	f.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "holdfast_shadow_bytes", Help: "Memory of the shadow SKUs in this node's replicas (shadow-memory-percent).",
	}, func() float64 { return float64(n.gateway.ShadowUse().Bytes) })
	f.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "holdfast_shadow_skus", Help: "Shadow SKUs in this node's replicas.",
	}, func() float64 { return float64(n.gateway.ShadowUse().SKUs) })
	registerLimits(f, "items", 1, map[string]int{
		"max-pending": c.MaxPending, "max-parked": c.MaxParked, "max-remembered": c.MaxRemembered,
		"max-records-per-caller": c.MaxRecords, "apply-backlog": c.ApplyBacklog, "flush-backlog": int(c.FlushBacklog),
		"max-conns": c.MaxConns, "max-admin-conns": c.MaxAdminConns, "max-feed-waits": c.MaxFeedWaits,
		"max-forwarded": c.MaxForwarded, "max-leaderless": c.MaxLeaderless, "max-carts": c.MaxCarts, "hot-rps": c.HotRPS,
		"max-waiting-room-conns": c.MaxWaitingRoomConns, "refusal-entries": c.RefusalEntries,
		"max-queue-polls": cmp.Or(c.MaxQueuePolls, api.DefaultMaxQueuePolls()),
	})
	registerLimits(f, "bytes", 1, map[string]int64{
		"max-body-bytes": c.MaxBodyBytes, "max-batch-bytes": c.MaxBatchBytes, "max-body-memory": c.MaxBodyMemoryBytes,
		"max-forwarded-bytes": c.MaxForwardedBytes, "snapshot-bytes": c.SnapshotBytes, "memory-limit": c.MemoryLimit,
		"wal-segment-bytes": c.WALSegmentBytes, "wal-soft-bytes": c.WALSoftBytes, "wal-hard-bytes": c.WALHardBytes,
		"feed-bytes": c.FeedBytes, "shadow-memory-percent": c.shadowLimit(),
	})
	registerLimits(f, "seconds", time.Second, map[string]time.Duration{
		"body-timeout": c.BodyTimeout, "max-batch-wait": c.MaxBatchWait, "feed-age": c.FeedAge,
		"snapshot-age": c.SnapshotAge, "disk-stall-exit": c.DiskStallExit, "max-clock-skew": c.MaxClockSkew,
		"max-flush-delay": c.MaxFlushDelay,
	})
}

func registerLimits[T int | ~int64](f promauto.Factory, name string, unit T, byBound map[string]T) {
	opts := prometheus.GaugeOpts{Name: "holdfast_limit_" + name, Help: "Configured limits in " + name + ", by bound."}
	gauges := f.NewGaugeVec(opts, []string{"bound"})
	for bound, limit := range byBound {
		gauges.WithLabelValues(bound).Set(float64(limit) / float64(unit))
	}
}
