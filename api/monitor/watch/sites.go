package watch

import (
	"cmp"
	"slices"

	"holdfast/cluster/meta"
)

// BySite returns the nodes in the order in which they are shown: the primary site first, and zone
// by zone within a site.
func BySite(o meta.Overview) []meta.NodeStatus {
	rank := func(n meta.NodeStatus) int {
		if n.Site == o.PrimarySite {
			return 0
		}
		return 1
	}
	return slices.SortedStableFunc(slices.Values(o.Nodes), func(a, b meta.NodeStatus) int {
		return cmp.Or(rank(a)-rank(b), cmp.Compare(a.Zone, b.Zone))
	})
}

// StandbyLagsMS returns the lag of each standby node, which is that of its slowest replica.
func StandbyLagsMS(o meta.Overview, shards []meta.ShardStatus) map[string]int64 {
	lags := make(map[string]int64)
	for _, n := range o.Nodes {
		if n.Site != o.PrimarySite {
			lags[n.ID] = 0
		}
	}
	for _, s := range shards {
		for _, r := range s.Replicas {
			if lag, standby := lags[r.Node]; standby {
				lags[r.Node] = max(lag, r.LagMS)
			}
		}
	}
	return lags
}

// ReachesPrimary is false on a standby node that is cut off. Such a node cannot measure its lag.
func ReachesPrimary(o meta.Overview) bool {
	return slices.ContainsFunc(o.Nodes, func(n meta.NodeStatus) bool {
		return n.Site == o.PrimarySite && n.State != meta.StatusUnreachable
	})
}
