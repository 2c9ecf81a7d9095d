// Package metatest has a sample of the status that a cluster reports.
package metatest

import (
	"fmt"

	"holdfast/cluster/meta"
)

// HealthyCluster returns the status of three nodes and four shards. The caller may change it.
func HealthyCluster() (meta.Overview, []meta.ShardStatus) {
	overview := meta.Overview{
		ClusterID: "8c2f6f0e5d1b4a7e9f3c2b1a0d4e5f60", Node: "n1", Epoch: 1, Level: 1, PrimarySite: meta.DefaultSite,
		Meta:     meta.GroupStatus{Leader: "n1", Term: 3, Voters: []string{"n1", "n2", "n3"}},
		Settings: meta.DefaultSettings(),
	}
	for i, offset := range []int64{0, 2, -1} {
		host := fmt.Sprint("10.0.0.", i+1)
		overview.Nodes = append(overview.Nodes, meta.NodeStatus{
			ID: fmt.Sprint("n", i+1), Peer: host + ":8082", HTTP: host + ":8080", Admin: host + ":8081",
			Site: meta.DefaultSite, State: meta.StatusAlive, Version: "1.2.3", ClockOffsetMS: &offset,
			MemoryUsedBytes: 300 << 20, MemoryLimitBytes: 1638 << 20,
		})
	}
	var shards []meta.ShardStatus
	for id := range uint32(4) {
		s := meta.ShardStatus{ID: id + 1, Leader: overview.Nodes[id%3].ID, Term: 5, CommitIndex: 120}
		overview.Nodes[id%3].ShardsLed++
		for _, n := range overview.Nodes {
			s.Replicas = append(s.Replicas, meta.ReplicaStatus{
				Node: n.ID, Role: meta.Voter, AppliedIndex: 120, HashIndex: 100, StateHash: "0f1e2d3c4b5a6978",
			})
			s.Flush = append(s.Flush, meta.FlushStatus{Node: n.ID, Sink: "sqlite", Index: 120})
		}
		shards = append(shards, s)
	}
	return overview, shards
}

// AddStandby adds the node d1 at the site west, with a learner of every shard.
func AddStandby(o *meta.Overview, shards []meta.ShardStatus) {
	n := o.Nodes[0]
	n.ID = "d1"
	n.Site = "west"
	n.ShardsLed = 0
	n.Peer = "10.1.0.1:8082"
	n.HTTP = "10.1.0.1:8080"
	n.Admin = "10.1.0.1:8081"
	o.Nodes = append([]meta.NodeStatus{n}, o.Nodes...) // sorted by ID
	for i, s := range shards {
		r := s.Replicas[0]
		r.Node = n.ID
		r.Role = meta.Learner
		shards[i].Replicas = append([]meta.ReplicaStatus{r}, s.Replicas...)
	}
}
