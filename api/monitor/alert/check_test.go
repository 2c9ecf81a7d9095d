package alert

import (
	"strings"
	"testing"
	"time"

	"holdfast/cluster/meta"
	"holdfast/cluster/meta/metatest"
)

var midnight = time.Date(2026, 11, 11, 0, 0, 0, 0, time.UTC)

// removalRuns returns a function that adds c to an overview, as the running removal of n3.
func removalRuns(c meta.ChangeStatus) func(o *meta.Overview, shards []meta.ShardStatus) {
	return func(o *meta.Overview, _ []meta.ShardStatus) {
		c.ID = "c7"
		c.Kind = meta.RemovingNode
		c.Node = "n3"
		c.State = meta.Running
		o.Changes = append(o.Changes, c)
	}
}

func TestClusterCheckDetectsEachProblem(t *testing.T) {
	within := Tolerance{FlushLag: time.Minute, ClockSkew: 500 * time.Millisecond, Now: midnight.Add(time.Hour)}
	ms := func(n int64) *int64 { return &n }
	for name, row := range map[string]struct {
		change func(o *meta.Overview, shards []meta.ShardStatus)
		fails  string // the checks that fail, with commas
		detail string
	}{
		"all is well": {func(*meta.Overview, []meta.ShardStatus) {}, "", ""},
		"a dead node": {func(o *meta.Overview, _ []meta.ShardStatus) { o.Nodes[1].State = meta.StatusUnreachable },
			"nodes answer,shards have a leader", "n2 is unreachable: start it, or run"},
		"no node":         {func(o *meta.Overview, _ []meta.ShardStatus) { o.Nodes = nil }, "nodes answer,shards have a leader", "there are no nodes"},
		"another version": {func(o *meta.Overview, _ []meta.ShardStatus) { o.Nodes[2].Version = "1.3.0" }, "versions are equal", "n3 runs 1.3.0 instead of 1.2.3"},
		"a fast clock":    {func(o *meta.Overview, _ []meta.ShardStatus) { o.Nodes[0].ClockOffsetMS = ms(600) }, "clocks agree", "601ms apart, more than 500ms"},
		"two clocks": {func(o *meta.Overview, _ []meta.ShardStatus) {
			o.Nodes[1].ClockOffsetMS, o.Nodes[2].ClockOffsetMS = ms(-300), ms(300)
		}, "clocks agree", "600ms"},
		"no clock":         {func(o *meta.Overview, _ []meta.ShardStatus) { o.Nodes[0].ClockOffsetMS = nil }, "clocks agree", "n1 was not measured"},
		"meta leaderless":  {func(o *meta.Overview, _ []meta.ShardStatus) { o.Meta.Leader = "" }, "meta group", "it has no leader"},
		"meta of two":      {func(o *meta.Overview, _ []meta.ShardStatus) { o.Meta.Voters = o.Meta.Voters[:2] }, "meta group", "2 voters, not 3"},
		"no leader":        {func(_ *meta.Overview, s []meta.ShardStatus) { s[0].Leader = "" }, "shards have a leader", "shard 1 has none"},
		"a stranger leads": {func(_ *meta.Overview, s []meta.ShardStatus) { s[0].Leader = "n9" }, "shards have a leader", "n9, which leads shard 1"},
		"a learner":        {func(_ *meta.Overview, s []meta.ShardStatus) { s[2].Replicas[0].Role = meta.Learner }, "shards have their voters", "shard 3 has 2, not 3"},
		"a replica less":   {func(_ *meta.Overview, s []meta.ShardStatus) { s[2].Replicas = s[2].Replicas[:2] }, "shards have their voters", "shard 3 has 2"},
		"a node's": {func(_ *meta.Overview, s []meta.ShardStatus) {
			s[0].Replicas[2].Down = "silent"
			s[1].Replicas[2].Down = "silent"
			s[1].Replicas[0].Down = "it differs"
		}, "replicas serve", "shards 1 2 on n3: silent; shard 2 on n1: it differs"},
		"a dead node leads none": {func(o *meta.Overview, s []meta.ShardStatus) {
			o.Nodes[1].State = meta.StatusUnreachable
			for i := range s {
				s[i].Leader = []string{"n1", "n3"}[i%2]
			}
		}, "nodes answer", "n2 is unreachable"},
		"down":      {func(_ *meta.Overview, s []meta.ShardStatus) { s[1].Replicas[2].Down = "it differs" }, "replicas serve", "shard 2 on n3: it differs"},
		"different": {func(_ *meta.Overview, s []meta.ShardStatus) { s[1].Replicas[2].StateHash = "00" }, "replicas are identical", "shard 2 at index 100"},
		"behind": {func(_ *meta.Overview, s []meta.ShardStatus) {
			s[1].Replicas[2].StateHash, s[1].Replicas[2].HashIndex = "00", 90
		}, "", ""},
		"not yet hashed": {func(_ *meta.Overview, s []meta.ShardStatus) {
			s[1].Replicas[2].StateHash = "00"
			s[1].Replicas[2].HashIndex = 0
			s[1].Replicas[1].HashIndex = 0
		}, "", ""},
		"uneven": {func(_ *meta.Overview, s []meta.ShardStatus) {
			s[0].Replicas[0].Node, s[1].Replicas[0].Node = "n2", "n2"
		}, "replicas are even", "n1 has 2 and n2 has 6: run 'holdfast cluster balance'"},
		"one leads all": {func(_ *meta.Overview, s []meta.ShardStatus) {
			for i := range s {
				s[i].Leader = "n1"
			}
		}, "leaderships are even", "n2 has 0 and n1 has 4"},
		"storage behind": {func(_ *meta.Overview, s []meta.ShardStatus) {
			s[3].Flush[0].LagMS, s[3].Flush[0].LagOrders = 61_000, 7
		}, "storage keeps up", "shard 4 on n1: 7 orders, 1m1s"},
		"a change":        {removalRuns(meta.ChangeStatus{StartedAt: meta.Timestamp{Time: midnight.Add(45 * time.Minute)}}), "", ""},
		"a change of old": {removalRuns(meta.ChangeStatus{StartedAt: meta.Timestamp{Time: midnight}}), "no change is stuck", "c7 has been running for 1h0m0s"},
		"a step that failed": {removalRuns(meta.ChangeStatus{StartedAt: meta.Timestamp{Time: midnight.Add(59 * time.Minute)},
			Steps: []meta.StepStatus{{Step: "shard 1: promote", State: meta.StepFailed, Reason: "no answer"}}}), "no change is stuck", "shard 1: promote: no answer"},
	} {
		o, shards := clusterWith(row.change)
		fails, details := failing(t, Check(o, shards, within))
		if fails != row.fails || !strings.Contains(details, row.detail) {
			t.Errorf("%s: %q fails: %s", name, fails, details)
		}
	}
}

func TestClusterCheckDetectsFullMemory(t *testing.T) {
	o, shards := clusterWith(func(o *meta.Overview, _ []meta.ShardStatus) {
		o.Nodes[0].MemoryUsedBytes, o.Nodes[0].MemoryLimitBytes = 91_000, 0
		o.Nodes[1].MemoryUsedBytes, o.Nodes[1].MemoryLimitBytes = 91_000, 100_000
		o.Nodes[2].MemoryUsedBytes, o.Nodes[2].MemoryLimitBytes = 89_000, 100_000
	})
	within := Tolerance{FlushLag: time.Minute, ClockSkew: time.Second, Now: midnight}
	fails, details := failing(t, Check(o, shards, within))
	if fails != "memory is left" || details != "n2 uses 91 % of its limit: its shards admit no new orders\n" {
		t.Errorf("%q fails: %s", fails, details)
	}
}

func failing(t *testing.T, found []Finding) (fails, details string) {
	t.Helper()
	for _, f := range found {
		if !f.Pass {
			fails, details = fails+","+f.Check, details+f.Detail+"\n"
		} else if f.Detail == "" {
			t.Errorf("%s passes without a detail", f.Check)
		}
	}
	return strings.TrimPrefix(fails, ","), details
}

func clusterWith(change func(o *meta.Overview, shards []meta.ShardStatus)) (meta.Overview, []meta.ShardStatus) {
	o, shards := metatest.HealthyCluster()
	change(&o, shards)
	return o, shards
}

func TestExpectedVotersFollowClusterSize(t *testing.T) {
	for n, want := range map[int]int{0: 0, 1: 1, 2: 1, 3: 3, 4: 3, 5: 5, 7: 7} {
		if got := meta.VoterCount(n, 7); got != want {
			t.Errorf("%d nodes: %d", n, got)
		}
	}
	one, shards := clusterWith(func(o *meta.Overview, shards []meta.ShardStatus) {
		o.Nodes, o.Meta.Voters = o.Nodes[:1], o.Meta.Voters[:1]
		for i := range shards {
			shards[i].Leader = "n1"
			shards[i].Replicas = shards[i].Replicas[:1]
			shards[i].Flush = shards[i].Flush[:1]
		}
	})
	if fails, details := failing(t, Check(one, shards, Tolerance{FlushLag: time.Minute, ClockSkew: time.Second, Now: midnight})); fails != "" {
		t.Errorf("a cluster of one: %s: %s", fails, details)
	}
	if got := (violations{"a", "b", "c", "d", "e", "f", "g"}).finding("", "").Detail; got != "a; b; c; d; e; and 2 more" {
		t.Error(got)
	}
}
