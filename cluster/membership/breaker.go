// This file has a circuit breaker for each Raft group. A request waits for the next leader,
// which hides a failover. If no leader comes, that wait would only tie up the callers' threads, so
// the breaker opens and requests fail at once.
//
// The breakers follow the local replicas and the status reports, and not failed requests. So they
// also open on an idle node and on a node without a replica, and close without a trial request.

package membership

import (
	"fmt"
	"time"

	"holdfast/cluster/meta"
)

const (
	// openWithoutMajority is the time without a leader after which a breaker opens if most voters
	// are unreachable. A round of an election takes at most a second.
	openWithoutMajority = 3 * time.Second
	// openWithMajority applies otherwise, because slow disks can prolong an election that succeeds.
	openWithMajority = 10 * time.Second
)

// BoundBreaker marks the rejections of an open breaker, so that clients do not wait either.
const BoundBreaker = "circuit_breaker"

// breaker is the state of a group since the last sign of a leader. Manager.mu guards it.
type breaker struct {
	leaderless time.Duration
	open       bool
}

// Leaderless returns why a group's circuit breaker is open, or "" if it is closed. Changed signals
// both transitions.
func (m *Manager) Leaderless(shard uint32) string {
	if !m.routes.Load().open[shard] {
		return ""
	}
	if g := m.group(shard); g != nil && g.Leader() != "" { // The observer closes it shortly.
		return ""
	}
	const advice = " has had no leader for longer than an election; check that most of its nodes are up and connected"
	if shard == 0 {
		return "the meta group" + advice
	}
	return fmt.Sprint("shard ", shard, advice)
}

// CheckBreakers returns a *meta.Refusal if the circuit breaker of any group is open.
func (m *Manager) CheckBreakers() error {
	for _, p := range m.Table().Shards {
		if reason := m.Leaderless(p.ID); reason != "" {
			return BreakerError(reason)
		}
	}
	return nil
}

// BreakerError returns the *meta.Refusal for a result of Leaderless.
func BreakerError(reason string) error {
	refusal := unavailable(reason)
	refusal.Bound = BoundBreaker
	return refusal
}

// unavailable is the error of a request that is rejected without waiting for a leader.
func unavailable(reason string) *meta.Refusal {
	refusal := meta.NewRefusal(meta.NoLeader, meta.Detail{Reason: reason})
	refusal.Text = reason
	return refusal
}

// advanceBreakers adds the time of one round of the observer, and reports whether a breaker has
// opened or closed. local has the leaders according to the local replicas.
func (m *Manager) advanceBreakers(elapsed time.Duration, local map[uint32]leaderTerm) (changed bool) {
	// After a longer round, this process was paused and could not receive any report.
	elapsed = min(elapsed, 2*pollInterval)
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, p := range m.Table().Shards {
		old := m.breakers[p.ID]
		var next breaker
		if local[p.ID].node == "" {
			next.leaderless = old.leaderless + elapsed
			next.open = next.leaderless >= m.patienceLocked(&p)+m.cfg.BreakerDelay
		}
		m.breakers[p.ID] = next
		changed = changed || next.open != old.open
	}
	return changed
}

// patienceLocked returns how long a group may lack a leader before its breaker opens.
func (m *Manager) patienceLocked(p *meta.Placement) time.Duration {
	voters := p.Nodes(meta.Voter)
	reachable := 0
	for _, node := range voters {
		if node == m.cfg.NodeID || m.reachesPeerLocked(node) {
			reachable++
		}
	}
	if 2*reachable > len(voters) {
		return openWithMajority
	}
	return openWithoutMajority
}

func (m *Manager) reachesPeerLocked(node string) bool {
	p := m.peers[node]
	return p != nil && p.report.Reachable
}

// resetBreakersLocked resets the breakers of the groups for which a new report names a reachable
// leader, and reports whether one of them was open.
func (m *Manager) resetBreakersLocked(replicas []ReplicaReport) (closed bool) {
	for _, r := range replicas {
		if m.reachesPeerLocked(r.Leader) {
			closed = closed || m.breakers[r.Shard].open
			delete(m.breakers, r.Shard)
		}
	}
	return closed
}
