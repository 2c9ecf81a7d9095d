package node

import (
	"testing"

	"holdfast/cluster/raftgroup"
)

func TestWhichLogsAreOutdated(t *testing.T) {
	t.Parallel()
	at := func(term, last uint64) raftgroup.Position { return raftgroup.Position{Term: term, Last: last} }
	var h peerHistory
	h.raise(1, logMark{Number: 6, Position: at(9, 900), Applied: 900}) // a removed replica
	h.raise(1, logMark{Number: 7, Position: at(3, 50)})                // an acknowledgement
	h.raise(1, logMark{Number: 7, Position: at(3, 0), Applied: 40})    // a status report
	h.raise(1, logMark{Number: 7, Position: at(2, 60)})
	h.raise(1, logMark{Number: 6, Position: at(9, 900)})
	for _, c := range []struct {
		name     string
		end      logEnd
		outdated bool
	}{
		{"complete", logEnd{1, 7, at(3, 50)}, false},
		{"lacks one acknowledged entry", logEnd{1, 7, at(3, 49)}, true},
		{"lacks a term", logEnd{1, 7, at(2, 70)}, true},
		{"empty", logEnd{1, 7, at(0, 0)}, true},
		{"truncated by a later leader", logEnd{1, 7, at(4, 40)}, false},
		{"lacks a committed entry in a later term", logEnd{1, 7, at(4, 39)}, true},
		{"a new replica", logEnd{1, 8, at(0, 0)}, false},
		{"another shard", logEnd{2, 9, at(1, 1)}, false},
	} {
		if why := h.outdated([]logEnd{c.end}); (why != "") != c.outdated {
			t.Errorf("%s: got %q", c.name, why)
		}
	}
}
