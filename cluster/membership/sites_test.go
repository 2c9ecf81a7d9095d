package membership

import (
	"testing"

	"holdfast/cluster/meta"
)

func TestSyncCheckAndLagUseLogTime(t *testing.T) {
	leader := reachable("n2", ReplicaReport{
		ReplicaProgress: ReplicaProgress{Shard: 1, Applied: 1000, LogTime: 10_000}, Commit: 1000, Term: 3, Leader: "n2",
		Config: 1, Members: []meta.Member{{Node: "n4", Number: 5, Role: meta.Learner}},
	})
	for name, c := range map[string]struct {
		progress         ReplicaProgress
		lagMS            int64
		caughtUp, inSync bool
	}{
		"level":           {ReplicaProgress{Applied: 1000, LogTime: 1}, 0, true, true},
		"2 s behind":      {ReplicaProgress{Applied: 10, LogTime: 8000}, 2000, true, true},
		"over 2 s":        {ReplicaProgress{Applied: 10, LogTime: 7999}, 2001, false, true},
		"5 s behind":      {ReplicaProgress{Applied: 10, LogTime: 5000}, 5000, false, true},
		"over 5 s":        {ReplicaProgress{Applied: 10, LogTime: 4999}, 5001, false, false},
		"empty":           {ReplicaProgress{}, 0, false, false},
		"only a snapshot": {ReplicaProgress{Applied: 10}, 0, false, false},
		"seeding":         {ReplicaProgress{Applied: 1000, Seeding: true}, 0, false, false},
		"down":            {ReplicaProgress{Applied: 1000, Down: "diverged"}, 0, false, false},
	} {
		m := newIdleManager(t)
		c.progress.Shard = 1
		nodes := []NodeReport{leader, reachable("n4", ReplicaReport{ReplicaProgress: c.progress, Number: 5, Term: 3, Leader: "n2"})}
		lag, problem := m.shardStatus(1, nodes).Replicas[0].LagMS, syncProblem(nodes, 1, meta.Replica{Node: "n4", Number: 5})
		caughtUp := m.viewOf(nodes).Group(1).Members[0].CaughtUp
		if lag != c.lagMS || caughtUp != c.caughtUp || (problem == "") != c.inSync {
			t.Errorf("%s: lag %d ms, caught up %v, problem %q", name, lag, caughtUp, problem)
		}
	}
}
