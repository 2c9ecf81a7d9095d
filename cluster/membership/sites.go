package membership

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"holdfast/cluster/meta"
)

// maxSwitchLag is how far a replica may lag when a switch to its site begins. The switch would
// lose nothing with more, but other groups would vote at both sites while it waits.
const maxSwitchLag = 5 * time.Second

// Switch begins the change that makes a site the primary site, if its replicas are in sync. A
// repetition returns the running change, or an empty plan.
func (m *Manager) Switch(ctx context.Context, r meta.SwitchRequest, dryRun bool) (meta.PlanResult, error) {
	goal := meta.Goal{Kind: meta.Switching, Site: r.Site}
	requested := m.cfg.Now()
	return m.changeWith(ctx, goal, dryRun, func(table *meta.Table, v meta.View) (*meta.Begin, meta.Outcome) {
		v.Reachable = slices.DeleteFunc(slices.Clone(v.Reachable), func(node string) bool {
			n := table.Node(node)
			return n != nil && n.Site == r.Site && !m.reportedSince(node, requested)
		})
		nodes := m.Nodes()
		return meta.NewSwitch(table, v, r, func(shard uint32, replica meta.Replica) string {
			return syncProblem(nodes, shard, replica)
		})
	})
}

// syncProblem completes the sentence "the replica ..." if it is not ready to vote, or returns "".
func syncProblem(nodes []NodeReport, shard uint32, replica meta.Replica) string {
	r := reportOf(nodes, replica.Node).Replica(shard)
	head := headOf(nodes, shard)
	switch {
	case r == nil || r.Number != replica.Number:
		return "is not open yet"
	case r.Down != "" || r.Fault != "":
		return "is down (" + cmp.Or(r.Down, r.Fault) + ")"
	case r.Applied == 0 || r.awaitsFirstEntry(head):
		return "is still being copied"
	case r.Seeding:
		return "is seeding its database"
	case r.lag(head) > maxSwitchLag:
		return fmt.Sprintf("lags by %v, and the limit is %v", r.lag(head), maxSwitchLag)
	}
	return ""
}

// headOf returns the highest commit index and log time that any replica of a shard has reported.
// They are the leader's, but remain available during an election.
func headOf(nodes []NodeReport, shard uint32) *ReplicaReport {
	head := &ReplicaReport{}
	for _, n := range nodes {
		if r := n.Replica(shard); r != nil {
			head.Commit = max(head.Commit, r.Commit)
			head.LogTime = max(head.LogTime, r.LogTime)
		}
	}
	return head
}

// awaitsFirstEntry reports whether a replica trails, but has no log time to compute its lag from.
func (r *ReplicaReport) awaitsFirstEntry(head *ReplicaReport) bool {
	return r.LogTime == 0 && head.LogTime != 0 && r.Applied < head.Commit
}

// lag returns how far a replica trails in log time, or 0 if that is unknown.
func (r *ReplicaReport) lag(head *ReplicaReport) time.Duration {
	if r.Applied >= head.Commit || r.LogTime == 0 {
		return 0
	}
	return head.LogTime.Std().Sub(r.LogTime.Std())
}
