package membership

import (
	"cmp"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/cluster/meta"
)

// stub is a replica that has only a configuration index.
type stub struct {
	raftGroup
	known uint64
}

func (s stub) Configuration() (meta.Configuration, bool) {
	return meta.Configuration{Index: s.known}, true
}

func newManager(cfg Config) *Manager {
	cfg.Memory = func() Memory { return Memory{} }
	cfg.Duplicate = func(string) string { return "" }
	return New(cfg)
}

func newIdleManager(t *testing.T) *Manager {
	c := newManager(Config{NodeID: "n1", Incarnation: 1, ClusterID: clusterID, Report: func() []ReplicaProgress { return nil }})
	t.Cleanup(c.Close)
	return c
}

func TestReplicaIsDeletedOnlyAfterCommittedRemoval(t *testing.T) {
	members := func(ids ...string) (m []meta.Member) {
		for _, id := range ids {
			m = append(m, meta.Member{Node: id, Number: 5, Role: meta.Voter})
		}
		return m
	}
	group := func(leader string, committed bool, m []meta.Member) *view {
		r := ReplicaReport{Config: 20, Commit: 19, Leader: leader, Members: m}
		if committed {
			r.Commit = 20
		}
		return newIdleManager(t).viewOf([]NodeReport{reachable(cmp.Or(leader, "n2"), r)})
	}
	cases := []struct {
		name   string
		group  *view
		number uint64
		known  uint64
		gone   bool
	}{
		{"no report", &view{}, 5, 10, false},
		{"its leader does not name it", group("n2", true, members("n2", "n3")), 5, 10, true},
		{"as old as its own", group("n2", true, members("n2", "n3")), 5, 20, true},
		{"older than its own", group("n2", true, members("n2", "n3")), 5, 21, false},
		{"not committed", group("n2", false, members("n2", "n3")), 5, 10, false},
		{"no leader", group("", true, members("n2", "n3")), 5, 10, false},
		{"this node leads", group("n1", true, members("n2", "n3")), 5, 10, false},
		{"it is named", group("n2", true, members("n1", "n2", "n3")), 5, 10, false},
		{"its successor is named", group("n2", true, members("n1", "n2", "n3")), 4, 10, true},
	}
	for _, c := range cases {
		if gone := c.group.excludes(replicaID{0, "n1", c.number}, stub{known: c.known}); gone != c.gone {
			t.Errorf("%s: %v", c.name, gone)
		}
	}
}

func reachable(node string, r ReplicaReport) NodeReport {
	return NodeReport{Node: node, Reachable: true, Heard: time.Now(), Replicas: []ReplicaReport{r}}
}

// isCaughtUp reports whether replica n4#5 is caught up with a leader at index 1000.
func isCaughtUp(m *Manager, role meta.Role, node NodeReport) bool {
	leader := reachable("n2", ReplicaReport{
		ReplicaProgress: ReplicaProgress{Shard: 1, Applied: 1000}, Term: 3, Leader: "n2",
		Config: 1, Members: []meta.Member{{Node: "n4", Number: 5, Role: role}},
	})
	return m.viewOf([]NodeReport{leader, node}).Group(1).Members[0].CaughtUp
}

type emptyReplica struct {
	raftGroup
	number uint64
}

func (r emptyReplica) Number() uint64                          { return r.number }
func (emptyReplica) Term() uint64                              { return 0 }
func (emptyReplica) Leader() string                            { return "" }
func (emptyReplica) CommitIndex() uint64                       { return 0 }
func (emptyReplica) Fault() error                              { return nil }
func (emptyReplica) Configuration() (meta.Configuration, bool) { return meta.Configuration{}, false }

// A node crashed after opening a replica and restarts with an older table. It must keep the
// replica, because the number cannot be reused.
func TestAnOldTableRemovesNoReplica(t *testing.T) {
	const next = 5
	for number, removed := range map[uint64]bool{next - 1: true, next: false, next + 1: false} {
		c := newIdleManager(t)
		c.publish(&meta.Table{
			ID: clusterID, Version: 3, NextReplica: next, Nodes: []meta.Node{{ID: "n1"}, {ID: "n2"}},
			Shards: []meta.Placement{{}, {ID: 1, Replicas: []meta.Replica{{Node: "n2", Number: 1, Role: meta.Voter}}}},
		})
		c.host.Store(&localHost{shards: 1, group: func(uint32) raftGroup { return emptyReplica{number: number} }})
		leads := ReplicaReport{
			ReplicaProgress: ReplicaProgress{Shard: 1}, Number: 1, Term: 2, Leader: "n2", Commit: 9, Config: 1, Members: []meta.Member{{Node: "n2", Number: 1, Role: meta.Voter}},
		}
		c.peers["n2"] = &peerState{report: reachable("n2", leads)}
		if goes := c.replicaToRemove(c.Table(), c.observe) != nil; goes != removed {
			t.Errorf("replica %d, the table's next is %d: removed %v", number, next, goes)
		}
		c.host.Store(nil) // it never started
	}
}

func TestCaughtUpComparesActorPositions(t *testing.T) {
	good := ReplicaReport{ReplicaProgress: ReplicaProgress{Shard: 1, Applied: 950}, Number: 5, Term: 3, Leader: "n2"}
	cases := []struct {
		name   string
		change func(r *ReplicaReport, n *NodeReport)
		is     bool
	}{
		{"near", func(*ReplicaReport, *NodeReport) {}, true},
		{"just near", func(r *ReplicaReport, _ *NodeReport) { r.Applied = 936 }, true},
		{"far", func(r *ReplicaReport, _ *NodeReport) { r.Applied = 935 }, false},
		{"raft has it, the actors do not", func(r *ReplicaReport, _ *NodeReport) { r.Commit, r.Applied = 1000, 0 }, false},
		{"another replica", func(r *ReplicaReport, _ *NodeReport) { r.Number = 4 }, false},
		{"another term", func(r *ReplicaReport, _ *NodeReport) { r.Term = 2 }, false},
		{"another leader", func(r *ReplicaReport, _ *NodeReport) { r.Leader = "n3" }, false},
		{"out of its group", func(r *ReplicaReport, _ *NodeReport) { r.Fault = "broken" }, false},
		{"not like the others", func(r *ReplicaReport, _ *NodeReport) { r.Down = "diverged" }, false},
		{"its node does not answer", func(_ *ReplicaReport, n *NodeReport) { n.Reachable = false }, false},
	}
	m := newIdleManager(t)
	for _, c := range cases {
		r := good
		node := NodeReport{Node: "n4", Reachable: true}
		c.change(&r, &node)
		node.Replicas = []ReplicaReport{r}
		if got := isCaughtUp(m, meta.Learner, node); got != c.is {
			t.Errorf("%s: %v", c.name, got)
		}
	}
}

func TestLearnerWaitsForSeedingUntilTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newIdleManager(t)
		group := func(role meta.Role, seeding bool) bool {
			reports := ReplicaReport{ReplicaProgress: ReplicaProgress{Shard: 1, Applied: 1000, Seeding: seeding}, Number: 5, Term: 3, Leader: "n2"}
			node := NodeReport{Node: "n4", Reachable: true, Replicas: []ReplicaReport{reports}}
			return isCaughtUp(m, role, node)
		}
		if group(meta.Learner, true) {
			t.Error("its storage was not waited for")
		}
		<-time.After(2*time.Minute - time.Second)
		if !group(meta.Voter, true) || group(meta.Learner, true) {
			t.Error("the wait ended early, or a voter was waited for")
		}
		<-time.After(time.Second)
		if !group(meta.Learner, true) {
			t.Error("storage that is not filled holds the change for ever")
		}
		if !group(meta.Learner, false) || group(meta.Learner, true) {
			t.Error("a new wait begins with what an old one took")
		}
		m.expirePeers()
		if len(m.seedingSince) > 0 {
			t.Errorf("%v is remembered, and no table names it", m.seedingSince)
		}
	})
}

func TestViewPrefersNewestLeader(t *testing.T) {
	claim := func(leader string, term, config uint64) ReplicaReport {
		return ReplicaReport{
			ReplicaProgress: ReplicaProgress{Shard: 1}, Term: term, Leader: leader, Config: config, Members: []meta.Member{{Node: "n1", Number: config}},
		}
	}
	reports := []struct {
		node string
		r    ReplicaReport
	}{
		{"n1", claim("n1", 4, 10)}, {"n2", claim("n2", 5, 11)}, {"n3", claim("n2", 5, 12)}, {"n4", claim("", 9, 13)},
		{"n5", ReplicaReport{ReplicaProgress: ReplicaProgress{Shard: 1}, Term: 9, Leader: "n5", Config: 14, Members: []meta.Member{{}}, Fault: "broken"}},
	}
	for from := range reports {
		var all, followers []NodeReport
		for i := range reports {
			s := reports[(from+i)%len(reports)]
			all = append(all, reachable(s.node, s.r))
			if s.r.Leader != s.node {
				followers = append(followers, reachable(s.node, s.r))
			}
		}
		m := newIdleManager(t)
		if g := m.viewOf(all).Group(1); g.Leader != "n2" || g.Index != 11 {
			t.Errorf("from %d: %+v", from, g)
		}
		if g := m.viewOf(followers).Group(1); g.Leader != "" || g.Index != 13 {
			t.Errorf("without a leader, from %d: %+v", from, g)
		}
	}
}
