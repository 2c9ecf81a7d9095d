package node

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"holdfast/actors"
	"holdfast/cluster/membership"
	"holdfast/cluster/meta"
	"holdfast/cluster/peer"
	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/storage"
)

const (
	// maintenanceInterval matches the fastest exchange of status reports, which are its input.
	maintenanceInterval = 250 * time.Millisecond
	// sinkTimeout is how long eviction waits for a lagging sink, which must then be seeded by a
	// peer. It trades memory for a copy of the database: a restart fits, a long outage does not.
	sinkTimeout = 10 * time.Minute
	// standbyHeadStart is how long flush marks trail the primary's sinks, whatever the standbys do.
	// Erasures and purged SKUs have no retention, so an immediate mark could drop them before a
	// healthy standby's next flush, and its whole database would be seeded again.
	standbyHeadStart = 2 * time.Second
	// pageTimeout lets seeding move on from a peer that hangs.
	pageTimeout = 10 * time.Second
	// A failed task waits this long before it may start again, so that a lasting failure does not
	// repeat at every round.
	seedBackoff  = 2 * time.Second
	raiseBackoff = 10 * time.Second
)

// maintainer applies the status of other nodes to the local components.
type maintainer struct {
	*Node
	shards     []sinkState // indexed by shard id
	raising    atomic.Bool // a task raises the level or creates the ticket key
	collecting atomic.Bool // a task runs the garbage collector, or pauses after it
	// The table versions of the last successful and the last failed write to tableFile.
	savedVersion, failedVersion uint64
}

type sinkState struct {
	laggards *storage.Laggards // nil unless this node leads the shard
	flushed  trailingIndex
	seeding  atomic.Bool
	source   int // selects the peer to seed from; owned by the seeding task
}

// trailingIndex delays the rise of an index by one to two times standbyHeadStart.
type trailingIndex struct {
	released, next uint64
	nextAt         time.Time
}

func (t *trailingIndex) follow(now time.Time, index uint64) uint64 {
	if !now.Before(t.nextAt) {
		t.released = t.next
		t.next = index
		t.nextAt = now.Add(standbyHeadStart)
	}
	return min(t.released, index)
}

func (mt *maintainer) run() {
	defer mt.saveTable() // The last table may show that this node was removed.
	for running := true; running; running = sleep(mt.ctx, maintenanceInterval) {
		mt.releaseShadowMemory()
		nodes := mt.nodeReports()
		mt.monitor.Observe(nodes)
		mt.peerMemoryShort.Store(anyLimitsPostponing(nodes))
		for id, st := range mt.flushStatus() {
			group := mt.groups.Group(id)
			r := mt.gateway.Replica(id)
			if group != nil && r != nil {
				if config, known := group.Configuration(); known {
					mt.maintainShard(r, config.Members, st, nodes)
				}
			}
		}
		mt.raiseLevel()
		mt.createTicketKey()
		mt.saveTable()
		mt.port.Recheck()
	}
}

func (n *Node) nodeReports() map[string]membership.NodeReport {
	byID := make(map[string]membership.NodeReport)
	for _, report := range n.members.Nodes() {
		byID[report.Node] = report
	}
	return byID
}

func anyLimitsPostponing(nodes map[string]membership.NodeReport) bool {
	for _, node := range nodes {
		if node.Reachable && !node.Standby && limitsPostponing(node.Memory) {
			return true
		}
	}
	return false
}

// maintainShard passes the members' memory pressure, state hashes and flush positions to the local
// replica. The hashes reveal a diverged replica (R24), and the positions decide which orders may
// leave memory (R27).
func (mt *maintainer) maintainShard(
	r *actors.Replica, members []meta.Member, local storage.Status, nodes map[string]membership.NodeReport,
) {
	pressure := ledger.NoPressure
	sinks := make(map[string]storage.SinkIndex)
	var near, far []string // the nodes to seed from, at this site and at the other
	for _, m := range members {
		id := meta.RaftID(m.Node, m.Number)
		node := nodes[m.Node]
		// The fullest voter counts. An unreachable voter does not, or a lost node would stop sales.
		if m.Role == meta.Voter && node.Reachable {
			pressure = max(pressure, pressureOnRealOrders(node.Memory))
		}
		switch remote := node.Replica(local.Shard); {
		case m.Node == mt.cfg.NodeID:
			sinks[id] = storage.SinkIndex{Index: local.Index, Known: true}
		case remote == nil || remote.Number != m.Number:
			sinks[id] = storage.SinkIndex{}
		default:
			sinks[id] = storage.SinkIndex{Index: remote.Flushed, Known: remote.Flushed > 0}
			r.ReportHash(id, remote.HashIndex, remote.Hash)
			switch {
			case remote.Seeding:
			case node.Standby == nodes[mt.cfg.NodeID].Standby:
				near = append(near, m.Node)
			default:
				far = append(far, m.Node)
			}
		}
		if node.Standby && m.Role == meta.Learner {
			delete(sinks, id) // Eviction neither waits for a standby's sink nor relies on it.
		}
	}
	r.SetMemoryPressure(pressure)
	if budget, known := shadowBudget(local.Shard, members, nodes); known {
		r.SetShadowBudget(budget)
	}
	if sources := slices.Concat(near, far); local.Missing.Any() && len(sources) > 0 {
		mt.startOnce(&mt.shards[local.Shard].seeding, func() { mt.seed(local.Shard, sources) })
	}
	mt.allowEviction(r, local, sinks)
}

// allowEviction gives a leader the index up to which all required sinks have the rows.
func (mt *maintainer) allowEviction(r *actors.Replica, local storage.Status, sinks map[string]storage.SinkIndex) {
	term := r.Term()
	state := &mt.shards[local.Shard]
	shared := storage.SharedSink(mt.cfg.Sink)
	allow := func(index uint64) {
		if !shared && mt.members.Table().HasStandby() {
			index = state.flushed.follow(time.Now(), index)
		}
		r.FlushedEverywhere(term, index)
	}
	switch {
	case term == 0:
		state.laggards = nil
	case shared || len(sinks) < 2:
		allow(local.Index)
	default:
		state.laggards = cmp.Or(state.laggards, &storage.Laggards{Timeout: sinkTimeout})
		state.laggards.Mark(time.Now(), sinks)
		ctx, cancel := context.WithTimeout(mt.ctx, maintenanceInterval)
		defer cancel()
		if mark, err := mt.gateway.Slot(local.Shard).FlushMark(ctx); err == nil {
			allow(storage.LeastFlushed(mark, slices.Collect(maps.Values(sinks))...))
		}
	}
}

// startOnce runs a task in the background unless it is already running.
func (mt *maintainer) startOnce(running *atomic.Bool, task func()) {
	if running.CompareAndSwap(false, true) {
		mt.wg.Go(func() {
			defer running.Store(false)
			task()
		})
	}
}

// seed copies rows that the local sink lacks from the sinks of other nodes.
func (mt *maintainer) seed(shard uint32, sources []string) {
	// A retry starts at the next peer, because the previous peer may lack the same rows.
	next := mt.shards[shard].source
	mt.shards[shard].source++
	err := mt.flusher.Seed(mt.ctx, shard, func(ctx context.Context, after string, limit int) (p storage.Page, err error) {
		for range sources {
			p, err = mt.fetchRows(ctx, sources[next%len(sources)], shard, after, limit)
			if err == nil {
				break
			}
			next++
		}
		return p, err
	})
	if err == nil {
		mt.shards[shard].source = 0
	} else if mt.ctx.Err() == nil && !errors.Is(err, storage.ErrNoShard) {
		mt.cfg.Logger.Warn("seeding storage from peers failed; retrying", "shard", shard, "error", err)
		sleep(mt.ctx, seedBackoff)
	}
}

// fetchRows requests one page. The request is: shard (uint32), limit (uint32), the previous key.
func (n *Node) fetchRows(ctx context.Context, node string, shard uint32, after string, limit int) (storage.Page, error) {
	ctx, cancel := context.WithTimeout(ctx, pageTimeout)
	defer cancel()
	head := binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(nil, shard), uint32(limit))
	request := peer.Request{Kind: peer.KindSinkRows, Body: append(head, after...)}
	body, err := n.port.Call(ctx, node, n.members.AddressOf(node), request)
	if err != nil {
		return storage.Page{}, fmt.Errorf("node %s: %w", node, err)
	}
	return storage.DecodePage(body)
}

func (n *Node) serveRows(ctx context.Context, r peer.Request) ([]byte, error) {
	if len(r.Body) < 8 {
		return nil, fmt.Errorf("%w: node: truncated request for rows", stock.ErrNotExecuted)
	}
	shard := binary.BigEndian.Uint32(r.Body)
	limit := binary.BigEndian.Uint32(r.Body[4:])
	after := string(r.Body[8:])
	page, err := n.flusher.Rows(ctx, shard, after, int(min(limit, storage.MaxPageRows)))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", stock.ErrNotExecuted, err)
	}
	return storage.EncodePage(page), nil
}

// raiseLevel makes the meta leader raise the feature level once all nodes support it (rule R1).
func (mt *maintainer) raiseLevel() {
	group := mt.groups.Group(metaGroup)
	table := mt.members.Table()
	level := mt.cfg.World.Level
	for _, node := range table.Nodes {
		level = min(level, node.Level)
	}
	if !table.Created() || level <= table.Level || group == nil || !group.Leads(group.Term()) {
		return
	}
	mt.startOnce(&mt.raising, func() {
		if out, err := mt.members.Do(mt.ctx, &meta.RaiseLevel{Level: level}); err != nil || out.Code != meta.OK {
			mt.cfg.Logger.Warn("raising the feature level failed; retrying", "to", level, "error", cmp.Or(err, out.Err()))
			sleep(mt.ctx, raiseBackoff)
		}
	})
}

// createTicketKey makes the meta leader propose the ticket key. The first committed key stays.
func (mt *maintainer) createTicketKey() {
	group := mt.groups.Group(metaGroup)
	table := mt.members.Table()
	if table.Level == 0 || table.TicketKeys != (meta.TicketKeys{}) || group == nil || !group.Leads(group.Term()) {
		return
	}
	mt.startOnce(&mt.raising, func() {
		create := new(meta.CreateTicketKey)
		_, _ = rand.Read(create.TicketKey[:]) // never fails
		if out, err := mt.members.Do(mt.ctx, create); mt.ctx.Err() == nil && (err != nil || out.Code != meta.OK) {
			mt.cfg.Logger.Warn("creating the ticket key failed; retrying", "error", cmp.Or(err, out.Err()))
			sleep(mt.ctx, seedBackoff)
		}
	})
}

// saveTable caches the table, so that a restarted node can find its peers.
func (mt *maintainer) saveTable() {
	table := mt.members.Table()
	if !table.Created() || table.Version == mt.savedVersion {
		return
	}
	b, err := meta.EncodeMessage(table)
	if err == nil {
		err = writeDurably(filepath.Join(mt.cfg.DataDir, tableFile), b)
	}
	if err == nil {
		mt.savedVersion = table.Version
	} else if mt.failedVersion != table.Version {
		mt.failedVersion = table.Version
		mt.cfg.Logger.Warn("cannot save the cluster table", "version", table.Version, "error", err)
	}
}
