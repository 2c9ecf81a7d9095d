package membership

import (
	"testing"
	"time"

	"holdfast/cluster/meta"
)

func TestBreakerOutwaitsAnElection(t *testing.T) {
	for name, c := range map[string]struct {
		majority bool
		round    time.Duration
		opensIn  int // round
	}{
		"the majority is lost":  {false, 100 * time.Millisecond, 30},
		"the election is slow":  {true, 100 * time.Millisecond, 100},
		"the process is paused": {false, time.Minute, 15},
	} {
		var voters []meta.Replica
		for _, node := range []string{"n1", "n2", "n3"} {
			voters = append(voters, meta.Replica{Node: node, Role: meta.Voter})
		}
		m := New(Config{NodeID: "n1", Table: &meta.Table{Shards: []meta.Placement{{Replicas: voters}}}})
		m.peers["n2"] = &peerState{report: NodeReport{Reachable: c.majority}}
		for round := 1; round <= c.opensIn; round++ {
			if opened := m.advanceBreakers(c.round, nil); opened != (round == c.opensIn) {
				t.Errorf("%s: round %d: opened is %v", name, round, opened)
			}
		}
		m.Close()
	}
}
