package alert

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"holdfast/cluster/meta"
	"holdfast/cluster/meta/metatest"
)

var usual = Tolerance{FlushLag: time.Minute, ClockSkew: time.Second, StandbyLag: StandbyLag, Now: midnight}

func TestStandbyChecks(t *testing.T) {
	type overview = *meta.Overview
	type shards = []meta.ShardStatus
	// The standby d1 is the first node, and the first replica of each shard.
	for name, c := range map[string]struct {
		change        func(overview, shards)
		fails, detail string
	}{
		"leads nothing":     {func(overview, shards) {}, "", ""},
		"lag at the limit":  {func(_ overview, s shards) { s[1].Replicas[0].LagMS = 10_000 }, "", ""},
		"lag above it":      {func(_ overview, s shards) { s[1].Replicas[0].LagMS = 10_001 }, checkStandby, "d1 is 10.001s behind"},
		"a voter lags":      {func(_ overview, s shards) { s[1].Replicas[1].LagMS = 60_000 }, "", ""},
		"a voter is down":   {func(_ overview, s shards) { s[1].Replicas[1].Down = "full" }, "replicas serve", ""},
		"down":              {func(_ overview, s shards) { s[1].Replicas[0].Down = "full" }, "replicas serve," + checkStandby, "shard 2 on d1: full"},
		"no copy":           {func(_ overview, s shards) { s[2].Replicas = s[2].Replicas[1:] }, checkStandby, "shard 3 has no standby replica"},
		"votes in a shard":  {func(_ overview, s shards) { s[3].Replicas[0].Role = meta.Voter }, checkStandby, "cluster switch main"},
		"votes in meta":     {func(o overview, _ shards) { o.Meta.Voters[0] = "d1" }, checkStandby, "has voters"},
		"has the only zone": {func(o overview, _ shards) { o.Nodes[0].Zone = "a" }, "", ""},
		"memory is full":    {func(o overview, _ shards) { o.Nodes[0].MemoryLimitBytes = 1 }, "memory is left", "after a switch"},
		"is cut off": {func(o overview, _ shards) {
			o.Node = "d1"
			for i := 1; i < len(o.Nodes); i++ {
				o.Nodes[i].State = meta.StatusUnreachable
			}
		}, "nodes answer,shards have a leader," + checkStandby, "d1 cannot reach the primary site"},
		"after a switch to one node": {func(o overview, all shards) {
			o.PrimarySite, o.Meta = "west", meta.GroupStatus{Leader: "d1", Voters: []string{"d1"}}
			for i, s := range all {
				for j := range s.Replicas {
					s.Replicas[j].Role = meta.Learner
				}
				all[i].Leader, s.Replicas[0].Role = "d1", meta.Voter
			}
		}, "", ""},
	} {
		o, s := clusterWith(metatest.AddStandby)
		c.change(&o, s)
		fails, details := failing(t, Check(o, s, usual))
		if fails != c.fails || !strings.Contains(details, c.detail) {
			t.Errorf("%s: %q fails: %s", name, fails, details)
		}
		if alerts := fmt.Sprint(List(o, s, nil, usual)); strings.Contains(alerts, "StandbyBehind") != strings.Contains(fails, checkStandby) {
			t.Errorf("%s: the alerts are %s", name, alerts)
		}
	}
}

func TestZoneChecks(t *testing.T) {
	for name, c := range map[string]struct {
		zones         string // of n1, n2 and so on; the first three have the only shard
		metaVoters    int
		fails, detail string
	}{
		"three zones":            {"a,b,c", 3, "", ""},
		"one node has no label":  {"a,b,", 3, "", ""},
		"two have no label":      {"a,,", 3, checkZones, "needs 3 zones and has 2"},
		"an unused zone":         {"a,a,b,c", 3, checkZones, "shard 1 has 2 of 3 voters in zone a" + runBalance},
		"exactly half":           {"a,b,c,a", 4, checkZones, "the meta group has 2 of 4"},
		"no room for five votes": {"a,b,c,c,c", 3, "", ""},
		"room for five votes":    {"a,b,c,b,c", 3, checkMetaGroup, "3 voters, not 5"},
		"five without zones":     {",,,,", 3, checkMetaGroup, "3 voters, not 5"},
	} {
		o, shards := inZones(c.zones)
		o.Meta.Voters = o.NodesIn(meta.StatusAlive)[:c.metaVoters]
		if fails, details := failing(t, Check(o, shards[:1], usual)); fails != c.fails || !strings.Contains(details, c.detail) {
			t.Errorf("%s: %q fails: %s", name, fails, details)
		}
	}
}

func TestReplicasAreComparedWithinAZone(t *testing.T) {
	o, shards := inZones("a,b,c,c")
	shards[3].Replicas[2].Node, shards[3].Leader = "n4", "n4"
	if fails, details := failing(t, Check(o, shards, usual)); fails != checkEvenReplicas || !strings.Contains(details, "n4 has 1 and n3 has 3") {
		t.Errorf("%q fails: %s", fails, details)
	}
	shards[0].Replicas[2].Node = "n4"
	if fails, details := failing(t, Check(o, shards, usual)); fails != "" {
		t.Errorf("%q fails: %s", fails, details)
	}
}

func inZones(labels string) (meta.Overview, []meta.ShardStatus) {
	o, shards := metatest.HealthyCluster()
	n := o.Nodes[0]
	o.Nodes = nil
	for i, label := range strings.Split(labels, ",") {
		n.ID, n.Zone = fmt.Sprint("n", i+1), label
		o.Nodes = append(o.Nodes, n)
	}
	return o, shards
}
