package actors

import (
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// Hash marks detect diverged replicas (rule R24). Each replica records its state hash at a mark.
// The leader collects the hashes through ReportHash and writes them into the next mark. All
// replicas therefore reach the same verdict, and a diverged replica stops, even if it is the
// leader. Marks carry only the voters' hashes, so that learners can neither outvote them nor delay
// a verdict. A learner compares its own hash with theirs.

// hashReports holds the newest state hash of this replica and of its peers.
type hashReports struct {
	mu sync.Mutex
	// index and hash belong to the newest mark that all local actors have applied, or are 0.
	index, hash uint64
	others      map[string]hashReport
}

type hashReport struct{ index, hash uint64 }

// maxReporters bounds the stored reports. A shard has only a few replicas, but every replacement
// has a new name.
const maxReporters = 64

// MarkedHash returns the newest hash mark since the last start or restore, and its state hash.
func (r *Replica) MarkedHash() (index, hash uint64) {
	r.hashes.mu.Lock()
	defer r.hashes.mu.Unlock()
	return r.hashes.index, r.hashes.hash
}

// ReportHash records another replica's MarkedHash. It is idempotent and valid on followers too.
func (r *Replica) ReportHash(replica string, index, hash uint64) {
	h := &r.hashes
	h.mu.Lock()
	defer h.mu.Unlock()
	was, seen := h.others[replica]
	switch {
	case replica == r.cfg.ID, index == 0, index <= was.index, !seen && len(h.others) >= maxReporters:
		return
	case h.others == nil:
		h.others = make(map[string]hashReport)
	}
	h.others[replica] = hashReport{index, hash}
}

func (h *hashReports) record(index, hash uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if index > h.index {
		h.index = index
		h.hash = hash
	}
}

func (h *hashReports) forget() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.index = 0
	h.hash = 0
}

// nextMark builds a mark from the voters' reports on the previous mark and counts missing reports.
func (h *hashReports) nextMark(self string, voters, learners []string) (m *ledger.HashMark, missing int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	m = &ledger.HashMark{}
	for name := range h.others {
		if !slices.Contains(voters, name) && !slices.Contains(learners, name) {
			delete(h.others, name)
		}
	}
	if h.index == 0 {
		return m, len(voters)
	}
	m.Index = h.index
	slices.Sort(voters)
	for _, name := range slices.Compact(voters) {
		report := h.others[name]
		if name == self {
			report = hashReport{h.index, h.hash}
		}
		if report.index != h.index || len(m.Reports) == ledger.MaxHashReports {
			missing++
			continue
		}
		m.Reports = append(m.Reports, ledger.HashReport{Replica: name, Hash: report.hash})
	}
	return m, missing
}

// contradicted reports whether the mark would stop one of the learners.
func (h *hashReports) contradicted(m *ledger.HashMark, voters int, learners []string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.ContainsFunc(learners, func(name string) bool {
		report := h.others[name]
		return report.index == m.Index && m.Contradicts(report.hash, voters)
	})
}

// hashTracker decides when a hash mark is due. Followers track this too, for a later election.
type hashTracker struct {
	// worked is the last entry with a client's command; marked is the last entry with a hash mark.
	worked, marked uint64
	// From dueAt the leader may propose a mark. It waits for its own hash until lateAt, and for
	// reports that would break a tie until verdictAt.
	dueAt, lateAt, verdictAt stock.Time
	// diverged stops all further applies.
	diverged bool
}

// After a mismatch the leader waits max(reportWaitFactor*HashEvery, minReportWait) for missing
// reports. An early verdict could stop healthy replicas.
const (
	reportWaitFactor = 3
	minReportWait    = 10 * time.Second
)

func (m *hashTracker) arm(now stock.Time, every time.Duration) {
	m.dueAt = now.Add(every.Milliseconds())
	m.lateAt = now.Add(reportWaitFactor * every.Milliseconds())
	m.verdictAt = max(m.lateAt, now.Add(minReportWait.Milliseconds()))
}

func (m *hashTracker) due(now stock.Time, diverged bool, missing int, noted, expired uint64) bool {
	switch {
	case diverged && missing == 0:
		return true
	case now < m.dueAt:
		return false
	case diverged:
		return now >= m.verdictAt
	case noted != m.marked:
		return now >= m.lateAt // Hot SKU actors may not have applied the mark yet.
	}
	return max(m.worked, expired) > m.marked
}

// note records client work. It ignores the leader's own commands, so an idle shard writes no marks.
func (m *hashTracker) note(e *logEntry) {
	for i := range e.items {
		if !ledger.TraitsOf(e.items[i].cmd).Housekeeping {
			m.worked = e.index
			return
		}
	}
}

// expired records an entry that expired holds, which also counts as work.
func (r *Replica) expired(index uint64) {
	for was := r.expiredAt.Load(); was < index && !r.expiredAt.CompareAndSwap(was, index); was = r.expiredAt.Load() {
	}
}

// proposeHashMark proposes a mark after work or after a mismatch.
func (s *shardActor) proposeHashMark(now stock.Time) {
	cfg := &s.r.cfg
	if cfg.HashEvery < 0 || cfg.Members == nil {
		return
	}
	voters, learners := cfg.Members()
	if len(voters)+len(learners) < 2 {
		return
	}
	verdict, missing := s.r.hashes.nextMark(cfg.ID, voters, learners)
	// An idle shard writes no further mark by itself, but a diverged learner needs one to stop.
	forLearner := now >= s.hashes.dueAt && s.r.hashes.contradicted(verdict, len(voters), learners)
	if !forLearner && !s.hashes.due(now, len(verdict.Diverged()) > 0, missing, verdict.Index, s.r.expiredAt.Load()) {
		return
	}
	s.output.propose(verdict, nil, s.term)
	s.hashes.arm(now, cfg.HashEvery)
}

// isDivergedLearner reports whether this replica is a learner whose hash the mark contradicts. If
// its hot SKU actors have not reached the earlier mark yet, a later mark decides.
func (r *Replica) isDivergedLearner(m *ledger.HashMark) bool {
	index, hash := r.MarkedHash()
	if r.cfg.Members == nil || index != m.Index {
		return false
	}
	voters, learners := r.cfg.Members()
	return slices.Contains(learners, r.cfg.ID) && m.Contradicts(hash, len(voters))
}

// applyHashMark stops this replica if it has diverged. It then reports no further hashes, because
// they would count against healthy replicas.
func (s *shardActor) applyHashMark(ctx actor.Context, e *logEntry, m *ledger.HashMark) {
	s.r.metrics.hashMarks.Inc()
	s.hashes.marked = e.index
	diverged := m.Diverged()
	if s.r.isDivergedLearner(m) {
		diverged = append(diverged, s.r.cfg.ID)
	}
	if len(diverged) == 0 {
		return
	}
	s.r.metrics.disagreements.Inc()
	s.r.logger.Error("replica state hashes differ", "shard", s.r.shard, "index", m.Index, "stopped", diverged)
	if !slices.Contains(diverged, s.r.cfg.ID) {
		return
	}
	s.hashes.diverged = true
	// Close all future terms: no reply may be based on this state.
	over := &termClosed{math.MaxUint64}
	s.r.proposer.box.PostUserMessage(over)
	s.close(ctx, over)
	s.r.fault(e.index, fmt.Errorf("%w: entry %d stops %v because of their hashes at entry %d",
		ErrDiverged, e.index, diverged, m.Index))
}

// recordHash records the state hash after an entry, once all hot SKU actors have applied it.
func (s *shardActor) recordHash(ctx actor.Context, index uint64) {
	var sum atomic.Uint64
	m := &visitor{
		book:   func(b *ledger.Book) { sum.Add(b.Hash()) },
		ledger: func(l *ledger.Ledger, _ uint64) { sum.Add(l.Hash()) },
		then:   func() { s.r.hashes.record(index, sum.Load()) },
		done:   make(chan struct{}),
	}
	m.holders.Store(1)
	s.visit(ctx, m)
}
