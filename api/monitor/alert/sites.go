package alert

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"holdfast/api/monitor/watch"
	"holdfast/cluster/meta"
)

// zonesNeeded is the least number of zones in which any one can hold a minority of the voters.
const zonesNeeded = 3

// primaryOnly returns o without the standby nodes.
func primaryOnly(o meta.Overview) meta.Overview {
	o.Nodes = slices.DeleteFunc(slices.Clone(o.Nodes), func(n meta.NodeStatus) bool { return n.Site != o.PrimarySite })
	return o
}

// zone includes the site, because both sites may use the same labels.
type zone struct{ site, label string }

// zonesOf returns the IDs of the nodes of each zone, without leaving nodes.
func zonesOf(o meta.Overview) (zones [][]string) {
	var last zone
	for _, n := range watch.BySite(o) {
		if n.State == meta.StatusLeaving {
			continue
		}
		if z := (zone{n.Site, n.Zone}); zones == nil || z != last {
			zones = append(zones, nil)
			last = z
		}
		zones[len(zones)-1] = append(zones[len(zones)-1], n.ID)
	}
	return zones
}

// maxMetaVoters returns three if five voters would give one of several zones the majority.
func maxMetaVoters(o meta.Overview) int {
	zones := zonesOf(primaryOnly(o))
	room := 0
	for _, nodes := range zones {
		room += min(len(nodes), meta.MaxMetaVoters/2)
	}
	if len(zones) > 1 && room < meta.MaxMetaVoters {
		return meta.ReplicationFactor
	}
	return meta.MaxMetaVoters
}

// group is a shard or the meta group.
type group struct {
	name   string
	voters []string
}

func groupsOf(o meta.Overview, shards []meta.ShardStatus) []group {
	groups := []group{{"the meta group", o.Meta.Voters}}
	for _, s := range shards {
		g := group{name: fmt.Sprint("shard ", s.ID)}
		for _, r := range s.Replicas {
			if r.Role == meta.Voter {
				g.voters = append(g.voters, r.Node)
			}
		}
		groups = append(groups, g)
	}
	return groups
}

// CheckZones checks that every group keeps a majority of its voters if any one zone fails.
func CheckZones(o meta.Overview, shards []meta.ShardStatus) Finding {
	var v violations
	primary := primaryOnly(o)
	if !slices.ContainsFunc(primary.Nodes, func(n meta.NodeStatus) bool { return n.Zone != "" }) {
		return v.finding(checkZones, "no zones are set")
	}
	zoneOf := make(map[string]zone)
	for _, n := range o.Nodes {
		zoneOf[n.ID] = zone{n.Site, n.Zone}
	}
	for _, g := range groupsOf(o, shards) {
		votes := make(map[zone]int)
		var largest zone
		for _, node := range g.voters {
			z := zoneOf[node]
			votes[z]++
			if votes[z] > votes[largest] {
				largest = z
			}
		}
		v.addIf(len(g.voters) > 0 && 2*votes[largest] >= len(g.voters), "%s has %d of %d voters in zone %s",
			g.name, votes[largest], len(g.voters), cmp.Or(largest.label, "(none)"))
	}
	zones := len(zonesOf(primary))
	f := v.finding(checkZones, "any of %d", zones)
	switch {
	case f.Pass:
	case zones < zonesNeeded:
		f.Detail = fmt.Sprintf("site %s needs %d zones and has %d: add nodes with another --zone", o.PrimarySite, zonesNeeded, zones)
	default:
		f.Detail += runBalance
	}
	return f
}

// CheckStandby checks that the standby site has a recent copy of every shard, and does not vote.
func CheckStandby(o meta.Overview, shards []meta.ShardStatus, maxLag time.Duration) Finding {
	var v violations
	lags := watch.StandbyLagsMS(o, shards)
	if len(lags) == 0 {
		return v.finding(checkStandby, "there is no standby site")
	}
	v.addIf(!watch.ReachesPrimary(o), "%s cannot reach the primary site, so the lag is unknown", o.Node)
	nodes := slices.Sorted(maps.Keys(lags))
	isStandby := func(node string) bool { return slices.Contains(nodes, node) }
	votes := slices.ContainsFunc(groupsOf(o, shards), func(g group) bool { return slices.ContainsFunc(g.voters, isStandby) })
	v.addIf(votes, "the standby site has voters: finish with 'holdfast cluster switch %s'", o.PrimarySite)
	var worst time.Duration
	for _, node := range nodes {
		lag := fromMS(lags[node])
		worst = max(worst, lag)
		v.addIf(lag > maxLag, "%s is %v behind, more than %v", node, lag, maxLag)
	}
	var copies []meta.ShardStatus
	for _, s := range shards {
		s.Replicas = slices.DeleteFunc(slices.Clone(s.Replicas), func(r meta.ReplicaStatus) bool { return !isStandby(r.Node) })
		v.addIf(len(s.Replicas) == 0, "shard %d has no standby replica", s.ID)
		copies = append(copies, s)
	}
	v = append(v, downReplicas(copies)...)
	return v.finding(checkStandby, "%v behind at most", worst)
}
