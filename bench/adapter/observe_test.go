package adapter

import (
	"io"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/bench/fleet"
	"holdfast/cluster/meta"
)

func TestMetricsAreSummarizedOverLabels(t *testing.T) {
	t.Parallel()
	got := parseMetrics(`# HELP lag_seconds Counted up to 5
# TYPE lag_seconds gauge
lag_seconds{shard="1",sink="a b"} 2.5
lag_seconds{shard="2",sink="a b"} 0.5
used_bytes 1e+06
`)
	if want := (map[string]Metric{"lag_seconds": {Sum: 3, Most: 2.5}, "used_bytes": {Sum: 1e6, Most: 1e6}}); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestRolesDivideAllNodes(t *testing.T) {
	t.Parallel()
	cluster := new(Processes)
	for _, id := range []string{"n1", "n2", "n3", "n4"} {
		cluster.Nodes = append(cluster.Nodes, &Process{Node: &fleet.Node{ID: id}})
	}
	r := cluster.rolesIn(&meta.ShardStatus{Leader: "n3", Replicas: []meta.ReplicaStatus{{Node: "n1"}, {Node: "n3"}, {Node: "n4"}}})
	if r.Leader.ID != "n3" || len(r.Followers) != 2 || len(r.Others) != 1 || r.Others[0].ID != "n2" {
		t.Errorf("%+v", r)
	}
}

// Bytes that are sent together arrive together, so the delay does not add up.
func TestDelayDoesNotLimitTheBandwidth(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		from, sender := io.Pipe()
		receiver, to := io.Pipe()
		go func() {
			CopyDelayed(to, from, time.Millisecond)
			_ = to.Close()
		}()
		start := time.Now()
		for _, text := range []string{"a", "b", "c"} {
			_, _ = io.WriteString(sender, text)
		}
		_ = sender.Close()
		got, err := io.ReadAll(receiver)
		if took := time.Since(start); string(got) != "abc" || err != nil || took != time.Millisecond {
			t.Errorf("got %q and %v after %v", got, err, took)
		}
	})
}
