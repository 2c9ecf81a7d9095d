package alert

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast/cluster/meta"
)

const (
	// stuckChangeAge is generous because a change may copy large replicas.
	stuckChangeAge = 30 * time.Minute
	// fullMemoryPercent is the memory use at which a node stops admitting orders.
	fullMemoryPercent = 90
	runBalance        = ": run 'holdfast cluster balance'"
)

// The checks that rules refer to.
const (
	checkNodesAnswer  = "nodes answer"
	checkVersions     = "versions are equal"
	checkMetaGroup    = "meta group"
	checkLeaders      = "shards have a leader"
	checkVoters       = "shards have their voters"
	checkHashes       = "replicas are identical"
	checkZones        = "survives a zone loss"
	checkStandby      = "standby keeps up"
	checkEvenReplicas = "replicas are even"
	checkEvenLeaders  = "leaderships are even"
	checkChanges      = "no change is stuck"
)

// Tolerance holds the limits of the checks, and the current time.
type Tolerance struct {
	FlushLag, ClockSkew, StandbyLag time.Duration
	Now                             time.Time
}

// Finding is the result of one check.
type Finding struct {
	Check  string `json:"check"`
	Pass   bool   `json:"pass"`
	Detail string `json:"detail"`
}

// violations collects the reasons why one check fails.
type violations []string

func (v *violations) addIf(condition bool, format string, args ...any) {
	if condition {
		*v = append(*v, fmt.Sprintf(format, args...))
	}
}

// finding lists the first violations. Without violations, the format describes the healthy state.
func (v violations) finding(check, format string, args ...any) Finding {
	const shown = 5
	if len(v) == 0 {
		return Finding{Check: check, Pass: true, Detail: fmt.Sprintf(format, args...)}
	}
	if len(v) > shown {
		v = append(v[:shown:shown], fmt.Sprintf("and %d more", len(v)-shown))
	}
	return Finding{Check: check, Detail: strings.Join(v, "; ")}
}

// Check returns the findings in the order in which an operator should repair them.
func Check(o meta.Overview, shards []meta.ShardStatus, limits Tolerance) []Finding {
	sites := []Finding{CheckZones(o, shards), CheckStandby(o, shards, limits.StandbyLag)}
	return slices.Concat(checkNodes(o, limits.ClockSkew), checkGroups(o, shards), checkReplicas(shards),
		sites, checkBalance(o, shards), checkProgress(o, shards, limits))
}

func checkNodes(o meta.Overview, maxSkew time.Duration) []Finding {
	var nodes, versions, clocks, memory violations
	var version string
	var offsets []int64
	nodes.addIf(len(o.Nodes) == 0, "there are no nodes")
	for _, n := range o.Nodes {
		nodes.addIf(n.Duplicate != "", "a second process of %s was refused: %s", n.ID, n.Duplicate)
		if n.State == meta.StatusUnreachable {
			nodes = append(nodes, n.ID+" is unreachable: start it, or run 'holdfast cluster remove "+n.ID+"'")
			continue
		}
		version = cmp.Or(version, n.Version)
		versions.addIf(n.Version != version, "%s runs %s instead of %s", n.ID, cmp.Or(n.Version, "-"), version)
		clocks.addIf(n.ClockOffsetMS == nil, "%s was not measured recently", n.ID)
		if n.ClockOffsetMS != nil {
			offsets = append(offsets, *n.ClockOffsetMS)
		}
		if n.MemoryLimitBytes > 0 {
			used := n.MemoryUsedBytes * 100 / n.MemoryLimitBytes
			effect := "its shards admit no new orders"
			if n.Site != o.PrimarySite {
				effect = "it would admit no new orders after a switch"
			}
			memory.addIf(used >= fullMemoryPercent, "%s uses %d %% of its limit: %s", n.ID, used, effect)
		}
	}
	var skewMS int64
	if len(offsets) > 0 {
		skewMS = slices.Max(offsets) - slices.Min(offsets)
	}
	clocks.addIf(fromMS(skewMS) > maxSkew, "%v apart, more than %v", fromMS(skewMS), maxSkew)
	return []Finding{
		nodes.finding(checkNodesAnswer, "all %d", len(o.Nodes)),
		versions.finding(checkVersions, "%s", cmp.Or(version, "-")),
		clocks.finding("clocks agree", "%d ms apart at most", skewMS),
		memory.finding("memory is left", "all nodes use less than %d %%", fullMemoryPercent),
	}
}

func checkGroups(o meta.Overview, shards []meta.ShardStatus) []Finding {
	var group, leaders, voters violations
	staying := len(primaryOnly(o).NodesIn(meta.StatusAlive, meta.StatusUnreachable))
	wantMeta := meta.VoterCount(staying, maxMetaVoters(o))
	want := meta.VoterCount(staying, meta.ReplicationFactor)
	group.addIf(o.Meta.Leader == "", "it has no leader")
	group.addIf(len(o.Meta.Voters) < wantMeta, "it has %d voters, not %d", len(o.Meta.Voters), wantMeta)
	leaders.addIf(len(shards) == 0, "there are no shards")
	for _, s := range shards {
		reachable := slices.Contains(o.NodesIn(meta.StatusAlive, meta.StatusLeaving), s.Leader)
		leaders.addIf(s.Leader == "", "shard %d has none", s.ID)
		leaders.addIf(s.Leader != "" && !reachable, "%s, which leads shard %d, is unreachable", s.Leader, s.ID)
		voting := slices.DeleteFunc(slices.Clone(s.Replicas), func(r meta.ReplicaStatus) bool { return r.Role != meta.Voter })
		voters.addIf(len(voting) < want, "shard %d has %d, not %d", s.ID, len(voting), want)
	}
	return []Finding{
		group.finding(checkMetaGroup, "leader %s, %d voters", o.Meta.Leader, len(o.Meta.Voters)),
		leaders.finding(checkLeaders, "all %d", len(shards)),
		voters.finding(checkVoters, "%d each", want),
	}
}

func checkReplicas(shards []meta.ShardStatus) []Finding {
	var hashes violations
	compared := 0
	for _, s := range shards {
		for i, r := range s.Replicas {
			first := slices.IndexFunc(s.Replicas, func(o meta.ReplicaStatus) bool { return o.HashIndex == r.HashIndex })
			if other := s.Replicas[first]; first != i && r.HashIndex != 0 {
				compared++
				hashes.addIf(other.StateHash != r.StateHash, "shard %d at index %d: %s on %s, %s on %s",
					s.ID, r.HashIndex, other.StateHash, other.Node, r.StateHash, r.Node)
			}
		}
	}
	return []Finding{
		downReplicas(shards).finding("replicas serve", "all"),
		hashes.finding(checkHashes, "%d hashes compared", compared),
	}
}

// downReplicas returns one violation for each node and cause.
func downReplicas(shards []meta.ShardStatus) (v violations) {
	var causes violations
	down := make(map[string][]string) // shards by node and cause
	for _, s := range shards {
		for _, r := range s.Replicas {
			if cause := r.Node + ": " + r.Down; r.Down != "" {
				causes.addIf(down[cause] == nil, "%s", cause)
				down[cause] = append(down[cause], fmt.Sprint(s.ID))
			}
		}
	}
	for _, cause := range causes {
		v.addIf(len(down[cause]) == 1, "shard %s on %s", down[cause][0], cause)
		v.addIf(len(down[cause]) > 1, "shards %s on %s", strings.Join(down[cause], " "), cause)
	}
	return v
}

func checkBalance(o meta.Overview, shards []meta.ShardStatus) []Finding {
	replicas := make(map[string]int)
	leaders := make(map[string]int)
	for _, s := range shards {
		leaders[s.Leader]++
		for _, r := range s.Replicas {
			replicas[r.Node]++
		}
	}
	return []Finding{
		checkEven(checkEvenReplicas, replicas, zonesOf(o)...),
		checkEven(checkEvenLeaders, leaders, primaryOnly(o).NodesIn(meta.StatusAlive)),
	}
}

// checkEven compares the load of the nodes within each set.
func checkEven(check string, load map[string]int, sets ...[]string) Finding {
	extremes := func(nodes []string) (least, most string) {
		if byLoad := func(a, b string) int { return load[a] - load[b] }; len(nodes) > 0 {
			least = slices.MinFunc(nodes, byLoad)
			most = slices.MaxFunc(nodes, byLoad)
		}
		return least, most
	}
	var v violations
	for _, nodes := range sets {
		least, most := extremes(nodes)
		v.addIf(load[most]-load[least] > 1, "%s has %d and %s has %d", least, load[least], most, load[most])
	}
	least, most := extremes(slices.Concat(sets...))
	f := v.finding(check, "%d to %d per node", load[least], load[most])
	if !f.Pass {
		f.Detail += runBalance
	}
	return f
}

func checkProgress(o meta.Overview, shards []meta.ShardStatus, limits Tolerance) []Finding {
	var storage, changes violations
	var maxLag time.Duration
	for _, s := range shards {
		for _, f := range s.Flush {
			lag := fromMS(f.LagMS)
			maxLag = max(maxLag, lag)
			storage.addIf(lag > limits.FlushLag, "shard %d on %s: %d orders, %v", s.ID, f.Node, f.LagOrders, lag)
		}
	}
	running := "none is running"
	for _, c := range o.Changes {
		running = c.Summary()
		for _, s := range c.Steps {
			changes.addIf(s.State == meta.StepFailed, "%s: %s: %s", c.ID, s.Step, cmp.Or(s.Reason, "-"))
		}
		age := limits.Now.Sub(c.StartedAt.Time)
		changes.addIf(age > stuckChangeAge, "%s has been running for %v", c.ID, age.Round(time.Minute))
	}
	return []Finding{
		storage.finding("storage keeps up", "%v behind at most", maxLag),
		changes.finding(checkChanges, "%s", running),
	}
}

func fromMS(ms int64) time.Duration { return time.Duration(ms) * time.Millisecond }
