package membership

import (
	"cmp"
	"slices"
	"time"

	"holdfast/cluster/meta"
	"holdfast/stock"
)

const (
	// catchUpEntries is how far a replica may trail its leader and still count as caught up. Under
	// load, a replica is never exactly level.
	catchUpEntries = 64
	// catchUpMS is the same in log time, for a replica at another site: under load, more entries
	// than that are in transit.
	catchUpMS = 2000
	// seedTimeout limits the wait for a new replica's sink, whose database may be down.
	seedTimeout = 2 * time.Minute
)

// NodeReport is the last status of a node. It is kept while the node is unreachable.
type NodeReport struct {
	Node string
	// Process distinguishes the runs of a node.
	Process uint64
	meta.Addresses
	meta.Binary
	Reachable bool
	// Standby is set if the local table has the node outside the primary site.
	Standby bool
	// Heard is the local time of the last report, or zero.
	Heard        time.Time
	TableVersion uint64
	// The node's clock was Clock ± ClockError ahead of the local clock at ClockAt.
	Clock, ClockError time.Duration
	ClockAt           time.Time
	Memory
	// Replicas is sorted by shard.
	Replicas []ReplicaReport
}

// Memory is a node's memory use in bytes. Limit is 0 if there is no limit.
type Memory struct {
	Used, Limit int64
	// Shadow is the part of Used that shadow ledgers take. A ShadowLimit of 0 allows none.
	Shadow, ShadowLimit int64
	// DeleteShadow is set from a shortage until the node has no shadow SKU left.
	DeleteShadow bool
}

// ReplicaReport is the status of one replica.
type ReplicaReport struct {
	ReplicaProgress
	Number, Term uint64
	Leader       string
	Commit       uint64
	// Config is the log index of the replica's newest configuration, which consists of Members.
	Config  uint64
	Members []meta.Member
	// Fault is the reason why the replica has left its Raft group.
	Fault string
}

// ReplicaProgress is the part of a ReplicaReport that comes from the actors and the flusher.
type ReplicaProgress struct {
	Shard uint32
	// Applied is the last index that the actors have applied. Raft's own index only means "queued"
	// (R13).
	Applied uint64
	// LogTime is the log time at Applied. It is 0 before the first entry, and for the meta group.
	LogTime stock.Time
	// Hash is the state hash at HashIndex, which replicas compare to detect divergence (R24).
	HashIndex, Hash uint64
	// ShadowBytes is the memory of the ledgers of the ShadowSKUs.
	ShadowSKUs, ShadowBytes int64
	// Sink is the kind of storage, or "". It is complete up to the index Flushed.
	Sink      string
	Flushed   uint64
	LagOrders int64
	LagMS     int64
	// Seeding is set while the sink is copied from another node.
	Seeding bool
	// Postponed is set while the flush yields to the sale.
	Postponed bool
	// These are the settings that the shard has applied.
	RetentionMS, SoldRetentionMS, MaxOpenOrders int64
	// Down is the reason why the replica does not serve.
	Down string
	// Diverged is set if that reason is a wrong state (R24), which only a rebuild repairs.
	Diverged bool
}

func (n *NodeReport) update(s statusMessage, now time.Time) {
	n.Addresses = s.Addresses
	n.Binary = s.Binary
	n.TableVersion = s.TableVersion
	n.Process = s.Process
	n.Heard = now
	n.Reachable = true
	n.Memory = s.Memory
	n.Replicas = s.Replicas
}

// Replica returns the node's replica of a shard, or nil.
func (n *NodeReport) Replica(shard uint32) *ReplicaReport {
	for i := range n.Replicas {
		if n.Replicas[i].Shard == shard {
			return &n.Replicas[i]
		}
	}
	return nil
}

// Votes reports whether the node's replica of a shard is a voter in its own configuration.
func (n *NodeReport) Votes(shard uint32) bool {
	r := n.Replica(shard)
	return r != nil && slices.Contains(r.Members, meta.Member{Node: n.Node, Number: r.Number, Role: meta.Voter})
}

// NearestFirst returns the reports of the nodes at the site of self, and then the others.
func NearestFirst(nodes []NodeReport, self string) []NodeReport {
	var near, far []NodeReport
	standby := reportOf(nodes, self).Standby
	for _, n := range nodes {
		if n.Standby == standby {
			near = append(near, n)
		} else {
			far = append(far, n)
		}
	}
	return append(near, far...)
}

// reportedSince is stricter than NodeReport.Reachable, which stays set for seconds after a node has
// hung. A group whose majority depends on such a node could not even undo its promotion.
func (m *Manager) reportedSince(node string, since time.Time) bool {
	return node == m.cfg.NodeID || !reportOf(m.Nodes(), node).Heard.Before(since)
}

// reportOf returns the report of a node, or an empty report.
func reportOf(nodes []NodeReport, node string) *NodeReport {
	if i := slices.IndexFunc(nodes, func(n NodeReport) bool { return n.Node == node }); i >= 0 {
		return &nodes[i]
	}
	return &NodeReport{}
}

// Nodes returns a report for every node in the table, including this node, sorted by ID.
func (m *Manager) Nodes() []NodeReport {
	var reports []NodeReport
	for _, n := range m.Table().Nodes {
		r := m.lastReport(n.ID)
		if n.ID == m.cfg.NodeID {
			r.ClockAt = m.cfg.Now()
			r.update(m.ownStatus(), r.ClockAt)
		} else if r.Heard.IsZero() {
			r.Addresses = n.Addresses
			r.Binary = n.Binary
		}
		r.Standby = m.Table().IsStandby(n.ID)
		reports = append(reports, r)
	}
	return reports
}

func (m *Manager) lastReport(node string) NodeReport {
	m.mu.Lock()
	defer m.mu.Unlock()
	if p := m.peers[node]; p != nil {
		return p.report
	}
	return NodeReport{Node: node}
}

func (m *Manager) ownReplicas() []ReplicaReport {
	if m.host.Load() == nil {
		return nil
	}
	applied, _, _ := m.machine.Load().position()
	progress := append(m.cfg.Report(), ReplicaProgress{Shard: 0, Applied: applied})
	var reports []ReplicaReport
	for shard, g := range m.groups {
		r := ReplicaReport{Number: g.Number(), Term: g.Term(), Leader: g.Leader(), Commit: g.CommitIndex()}
		r.Shard = shard
		if i := slices.IndexFunc(progress, func(p ReplicaProgress) bool { return p.Shard == shard }); i >= 0 {
			r.ReplicaProgress = progress[i]
		}
		if c, ok := g.Configuration(); ok {
			r.Config = c.Index
			r.Members = c.Members
		}
		if err := g.Fault(); err != nil {
			r.Fault = truncate(err.Error())
		}
		reports = append(reports, r)
	}
	return reports
}

func truncate(s string) string { return s[:min(len(s), 200)] }

type leaderTerm struct {
	node string
	term uint64
}

// routes is an immutable digest of the table and the reports of reachable nodes.
type routes struct {
	leaders   map[uint32]leaderTerm
	addresses map[string]string
	open      map[uint32]bool // has the groups with an open circuit breaker
}

func (m *Manager) routesLocked() *routes {
	r := &routes{leaders: make(map[uint32]leaderTerm), addresses: make(map[string]string), open: make(map[uint32]bool)}
	for shard, b := range m.breakers {
		if b.open {
			r.open[shard] = true
		}
	}
	for _, n := range m.Table().Nodes {
		r.addresses[n.ID] = n.Peer
	}
	for node, p := range m.peers {
		if !p.report.Reachable {
			continue
		}
		r.addresses[node] = cmp.Or(p.report.Peer, r.addresses[node])
		for _, replica := range p.report.Replicas {
			if replica.Leader != "" && replica.Term > r.leaders[replica.Shard].term {
				r.leaders[replica.Shard] = leaderTerm{replica.Leader, replica.Term}
			}
		}
	}
	r.addresses[m.cfg.NodeID] = m.cfg.Addresses.Peer
	return r
}

// AddressOf returns a node's peer address from its last report or else from the table, or "".
func (m *Manager) AddressOf(node string) string { return m.routes.Load().addresses[node] }

// Leader returns the leader of a shard in the highest known term, or "" if none is known.
func (m *Manager) Leader(shard uint32) (node, address string, term uint64) {
	if g := m.group(shard); g != nil {
		// The term is read first. Otherwise an old leader could be paired with a new term.
		current := g.Term()
		node = g.Leader()
		if node != "" {
			term = current
		}
	}
	routes := m.routes.Load()
	if reported := routes.leaders[shard]; reported.term > term {
		node = reported.node
		term = reported.term
	}
	return node, routes.addresses[node], term
}

// view is the observed state of the cluster, built from the reports of reachable nodes.
type view struct {
	meta.View
	sources      map[uint32]*ReplicaReport // the report behind each group
	tableVersion uint64                    // highest of all reports
}

func (m *Manager) observe() *view { return m.viewOf(m.Nodes()) }

func (m *Manager) viewOf(nodes []NodeReport) *view {
	nodes = slices.DeleteFunc(nodes, func(n NodeReport) bool { return !n.Reachable })
	v := &view{sources: make(map[uint32]*ReplicaReport)}
	for _, n := range nodes {
		v.Reachable = append(v.Reachable, n.Node)
		v.tableVersion = max(v.tableVersion, n.TableVersion)
		for _, r := range n.Replicas {
			if r.Leader != n.Node {
				r.Leader = "" // Only a leader's own report counts.
			}
			if r.Config != 0 && len(r.Members) > 0 && r.Fault == "" && r.supersedes(v.sources[r.Shard]) {
				v.sources[r.Shard] = &r
			}
		}
	}
	for shard, source := range v.sources {
		g := meta.Configuration{Shard: shard, Index: source.Config, Leader: source.Leader}
		for _, member := range source.Members {
			member.CaughtUp = m.caughtUp(member, reportOf(nodes, member.Node).Replica(shard), source)
			g.Members = append(g.Members, member)
		}
		v.Groups = append(v.Groups, g)
	}
	return v
}

// supersedes prefers the leader with the highest term, and otherwise the newest configuration.
func (r *ReplicaReport) supersedes(other *ReplicaReport) bool {
	switch {
	case other == nil:
		return true
	case r.Leader != "":
		return other.Leader == "" || r.Term > other.Term
	}
	return other.Leader == "" && r.Config > other.Config
}

// committed reports whether a shard's configuration comes from its leader and is committed.
func (v *view) committed(shard uint32) bool {
	r := v.sources[shard]
	return r != nil && r.Leader != "" && r.Config <= r.Commit
}

// caughtUp compares the positions of the actors, because Raft's indexes only mean "queued" (R13).
func (m *Manager) caughtUp(member meta.Member, r, leader *ReplicaReport) bool {
	if r == nil || r.Number != member.Number || r.Fault != "" || r.Down != "" {
		return false
	}
	follows := leader.Leader != "" && r.Leader == leader.Leader && r.Term == leader.Term
	near := r.Applied > 0 && r.Applied+catchUpEntries >= leader.Applied
	recent := r.LogTime != 0 && leader.LogTime != 0 && r.LogTime.Add(catchUpMS) >= leader.LogTime
	return follows && (near || recent) && (member.Role == meta.Voter || m.seeded(member.Node, r))
}

type replicaID struct {
	shard  uint32
	node   string
	number uint64
}

// seeded reports whether a learner's sink is complete or seedTimeout has passed. The replica that
// the learner replaces may have the last sink with the rows of evicted orders (R27).
func (m *Manager) seeded(node string, r *ReplicaReport) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	id := replicaID{r.Shard, node, r.Number}
	if !r.Seeding {
		delete(m.seedingSince, id)
		return true
	}
	m.seedingSince[id] = cmp.Or(m.seedingSince[id], time.Now())
	return time.Since(m.seedingSince[id]) >= seedTimeout
}
