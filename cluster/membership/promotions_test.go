package membership

import (
	"context"
	"testing"

	"holdfast/cluster/meta"
)

// A restarted node has a table from its snapshot, which may predate the promotions.
func TestPromotionsWaitForTheTable(t *testing.T) {
	m := newIdleManager(t)
	m.cancel() // No exchange starts.
	nodes := []meta.Node{{ID: "n1"}, {ID: "n2"}}
	for _, step := range []struct {
		name           string
		own, peer      uint64
		loaded, serves bool
	}{
		{"the peer has restarted too", 3, 3, false, false},
		{"the peer is ahead", 3, 9, true, false},
		{"the log is replayed", 9, 9, true, true},
		{"a later lag", 9, 10, true, true},
	} {
		m.publish(&meta.Table{ID: clusterID, Version: step.own, Nodes: nodes, Shards: []meta.Placement{{}}})
		status := statusMessage{Version: statusVersion, Node: "n2", TableVersion: step.peer, TableLoaded: step.loaded}
		if err := m.record("n2", status, nil); err != nil {
			t.Fatal(err)
		}
		if _, err := m.Promotions(context.Background()); (err == nil) != step.serves {
			t.Errorf("%s: %v", step.name, err)
		}
	}
}
