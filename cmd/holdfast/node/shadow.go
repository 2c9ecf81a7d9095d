// This file decides how much log and memory shadow SKUs may use.

package node

import (
	"math"
	"runtime"
	"time"

	"holdfast/actors"
	"holdfast/cluster/membership"
	"holdfast/cluster/meta"
	"holdfast/stock/ledger"
)

const (
	// maxShadowMemoryPercent is the largest --shadow-memory-percent.
	maxShadowMemoryPercent = 50
	// shadowStopPercent is the memory use from which shadow SKUs cannot grow. It is below all
	// thresholds of pressureOf, which affect real orders.
	shadowStopPercent = 70
	// collectionPause separates the garbage collections that deleted shadow SKUs cause.
	collectionPause = 10 * time.Second
)

// logHalfFull ignores the active segment if it is the only one, because no snapshot can free it.
func (n *Node) logHalfFull() bool {
	space := n.log.Space()
	return space.Segments > 1 && space.UsedBytes >= n.cfg.WALSoftBytes/2
}

// shadowLimit returns membership.Memory.ShadowLimit.
func (c *Config) shadowLimit() int64 {
	if c.MemoryLimit == 0 && c.ShadowMemoryPercent > 0 {
		return math.MaxInt64
	}
	return c.MemoryLimit / 100 * int64(c.ShadowMemoryPercent)
}

// trackShadowDeletion returns Memory.DeleteShadow. It outlasts the shortage, because the first
// leader's deletions can end that before the other leaders have received a report of it.
func (n *Node) trackShadowDeletion(m membership.Memory, skus int64) bool {
	if pressureOf(m) >= ledger.RaisedPressure {
		n.deleteShadow.Store(true)
	} else if skus == 0 {
		n.deleteShadow.Store(false)
	}
	return n.deleteShadow.Load()
}

// shadowRoom returns the bytes by which the shadow ledgers of a node may still grow.
func shadowRoom(m membership.Memory) int64 {
	if m.DeleteShadow {
		return 0
	}
	room := m.ShadowLimit - m.Shadow
	if m.Limit > 0 {
		room = min(room, m.Limit/100*shadowStopPercent-m.Used)
	}
	return max(0, room)
}

// shadowBytesAt returns the size that a node allows for the shadow ledgers of one shard: their
// reported size, plus an equal part of its room. So all leaders together cannot exceed the room,
// however old the report is. A busy shard gets a part of the rest with each new report.
func shadowBytesAt(node membership.NodeReport, shard uint32) int64 {
	var (
		shards   int64 = 1
		reported int64 = 0
	)
	for _, r := range node.Replicas {
		if r.Shard == shard {
			reported = r.ShadowBytes
		} else if r.Shard != metaGroup {
			shards++
		}
	}
	part := shadowRoom(node.Memory) / shards
	if part == 0 {
		return 0
	}
	return reported + min(part, math.MaxInt64-reported)
}

// shadowBudget returns the budget of the tightest reachable voter, or false if there is none.
func shadowBudget(shard uint32, members []meta.Member, nodes map[string]membership.NodeReport) (b actors.ShadowBudget, known bool) {
	b.Bytes = math.MaxInt64
	for _, m := range members {
		if node := nodes[m.Node]; m.Role == meta.Voter && node.Reachable {
			b.Bytes = min(b.Bytes, shadowBytesAt(node, shard))
			b.DeleteAll = b.DeleteAll || node.Memory.DeleteShadow
			known = true
		}
	}
	return b, known
}

// pressureOnRealOrders is pressureOf, except that no sold order leaves early if deleting the shadow
// SKUs frees enough. Higher pressures cannot wait for that.
func pressureOnRealOrders(m membership.Memory) ledger.MemoryPressure {
	if pressureOf(m) == ledger.RaisedPressure {
		m.Used -= m.Shadow
	}
	return pressureOf(m)
}

// releaseShadowMemory updates Node.shadowInUse. The measured memory includes deleted ledgers until
// the next garbage collection, which can be minutes away. So a node that is short of memory runs
// one before it reports fewer shadow bytes.
func (mt *maintainer) releaseShadowMemory() {
	bytes := mt.gateway.ShadowUse().Bytes
	if bytes >= mt.shadowInUse.Load() || !limitsPostponing(mt.memory()) {
		mt.shadowInUse.Store(bytes)
		return
	}
	mt.startOnce(&mt.collecting, func() {
		runtime.GC()
		mt.shadowInUse.Store(bytes)
		sleep(mt.ctx, collectionPause)
	})
}
