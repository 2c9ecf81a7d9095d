package ledger

import "holdfast/stock"

const (
	// MaxHashReports bounds the reports of one hash mark. It leaves room for the additional voters
	// of a membership change.
	MaxHashReports = 9
	// MaxReplicaBytes bounds the name of a replica in a report.
	MaxReplicaBytes = 160
)

// HashMark makes every replica record its state hash after this entry, and carries the hashes
// reported for an earlier mark, so that all replicas reach the same verdict (R24). It does not
// change the state.
type HashMark struct {
	// Index is the log index of the earlier mark, or 0.
	Index uint64
	// Reports is sorted by Replica, without duplicates.
	Reports []HashReport
}

// Kind implements [Request].
func (*HashMark) Kind() Kind { return KindHashMark }

// Target implements [Request].
func (*HashMark) Target() Target { return Target{} }

// Head implements [Command].
func (*HashMark) Head() *Meta { return nil }

func (c *HashMark) fields(codec *stock.Codec) {
	codeByReflection(codec, c)
	codec.Check(c.valid(), "invalid hash reports")
}

func (*HashMark) applyToShard(*Book, stock.Position) stock.Outcome {
	return stock.Outcome{Code: stock.OK}
}

// HashReport is a replica's state hash at a mark.
type HashReport struct {
	// Replica is the Raft server ID.
	Replica string
	Hash    uint64
}

// Diverged returns the replicas that must stop because their hash is not shared by a majority of
// the reports. Without a majority, that is every replica that reported.
func (c *HashMark) Diverged() (replicas []string) {
	votes := make(map[uint64]int)
	for _, r := range c.Reports {
		votes[r.Hash]++
	}
	for _, r := range c.Reports {
		if 2*votes[r.Hash] <= len(c.Reports) {
			replicas = append(replicas, r.Replica)
		}
	}
	return replicas
}

// Contradicts reports whether a majority of the shard's voters have reported one hash that differs
// from the given hash.
func (c *HashMark) Contradicts(hash uint64, voters int) bool {
	votes := make(map[uint64]int)
	for _, r := range c.Reports {
		votes[r.Hash]++
		if r.Hash != hash && 2*votes[r.Hash] > max(voters, len(c.Reports)) {
			return true
		}
	}
	return false
}

func (c *HashMark) valid() bool {
	if len(c.Reports) > MaxHashReports {
		return false
	}
	for i, r := range c.Reports {
		if r.Replica == "" || len(r.Replica) > MaxReplicaBytes || (i > 0 && r.Replica <= c.Reports[i-1].Replica) {
			return false
		}
	}
	return true
}
