package raftgroup

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

var (
	// ErrNotLeader comes with stock.ErrNotExecuted from operations that need the leader.
	ErrNotLeader = errors.New("cluster: this replica is not the leader")
	// ErrNoSuccessor comes with stock.ErrNotExecuted if no eligible voter responds.
	ErrNoSuccessor = errors.New("cluster: no voter can take over leadership")
	// ErrTransferring comes with stock.ErrNotExecuted during another leadership transfer.
	ErrTransferring = errors.New("cluster: a leadership transfer is already in progress")
	// ErrTransferStuck is the fault of a leader whose failed transfer never ends (raft#696).
	ErrTransferStuck = errors.New("cluster: raft is stuck in a leadership transfer")
)

// leaderTerm returns the term in which this replica leads, or 0. Raft updates term and state
// separately, so the term is read before and after the state.
func (r *replica) leaderTerm() uint64 {
	term := r.raft.CurrentTerm()
	if r.halted.Load() || r.raft.State() != raft.Leader || r.raft.CurrentTerm() != term {
		return 0
	}
	return term
}

// watcher is the state of replica.watch.
type watcher struct {
	*replica
	leading    uint64 // the term last passed to Machine.Lead; 0 after Follow
	term       uint64 // as last reported to Config.OnLeader
	leader     string // likewise
	lastLeader string // never empty once a leader was seen

	nextStallCheck time.Time
	lagging        map[raft.ServerID]progress
}

// watch reports leadership changes to the machine. Signals may be lost, so they only trigger a
// poll. Polls compare terms: losing and regaining leadership between two polls is still seen (R14).
func (r *replica) watch() {
	w := watcher{replica: r}
	ticker := time.NewTicker(r.cfg.pollInterval)
	defer ticker.Stop()
	for {
		w.poll()
		select {
		case <-r.notify:
		case <-r.poke:
		case <-ticker.C:
		case <-r.stop:
			w.poll() // The replica is halted, so this ends its term.
			return
		}
	}
}

func (r *replica) wakeWatcher() {
	select {
	case r.poke <- struct{}{}:
	default:
	}
}

func (w *watcher) poll() {
	if leading := w.leaderTerm(); leading != w.leading {
		if w.leading != 0 {
			// Pass the old term: this replica may be about to win the current term.
			w.fsm.machine.Follow(w.leading)
		}
		w.leading = leading
		if leading != 0 {
			w.fsm.machine.Lead(leading)
		}
	}
	w.checkTransfer()
	w.checkStalls()

	term := w.raft.CurrentTerm()
	leader := w.group.Leader()
	w.metrics.leads.Set(float64(min(w.leading, 1)))
	w.metrics.term.Set(float64(term))
	w.metrics.commitIndex.Set(float64(w.raft.CommitIndex()))
	if leader != "" && leader != w.lastLeader {
		w.lastLeader = leader
		w.metrics.leaders.Inc()
	}
	if (term != w.term || leader != w.leader) && w.cfg.OnLeader != nil {
		w.term = term
		w.leader = leader
		w.cfg.OnLeader(w.group.id)
	}
}

// progress records since when a lagging follower has been at an index.
type progress struct {
	matched uint64
	since   time.Time
	logged  bool
}

// checkStalls reports followers that respond to heartbeats while their replication is stuck
// (raft#611, #612). Nothing fails in that state, but the group has one copy fewer than it appears.
func (w *watcher) checkStalls() {
	now := time.Now()
	if w.leading == 0 {
		w.lagging = nil
		w.metrics.stalled.Set(0)
		return
	}
	if now.Before(w.nextStallCheck) {
		return
	}
	w.nextStallCheck = now.Add(time.Second)
	last := w.raft.LastIndex()
	lagging := make(map[raft.ServerID]progress)
	stalled := 0
	for _, member := range w.members.newest().members {
		a, recent := w.recentAck(member.ID)
		if !recent || a.matched >= last || a.installing > 0 {
			continue
		}
		p, ok := w.lagging[member.ID]
		if !ok || p.matched != a.matched {
			p = progress{matched: a.matched, since: now}
		}
		if now.Sub(p.since) >= stallTimeout {
			stalled++
			if !p.logged {
				p.logged = true
				w.group.logger.Error("replication to a follower has stalled; restart its node if this persists",
					"member", string(member.ID), "matched", a.matched, "last", last, "since", p.since)
			}
		}
		lagging[member.ID] = p
	}
	w.lagging = lagging
	w.metrics.stalled.Set(float64(stalled))
}

// recentAck reports whether a member responded in the current term within the heartbeat timeout.
func (r *replica) recentAck(member raft.ServerID) (a ack, recent bool) {
	a = r.group.acks.last(member)
	return a, a.term == r.raft.CurrentTerm() && time.Since(a.at) <= r.cfg.HeartbeatTimeout
}

// Transfer transfers leadership to a node, or to the most up-to-date voter if to is empty. It
// returns nil once this replica has stepped down, and takes at most three election timeouts.
// Proposals are not executed meanwhile.
//
// It returns stock.ErrNotExecuted with ErrNotLeader, ErrTransferring or ErrNoSuccessor. After
// stock.ErrUnknown the transfer may still succeed.
func (g *Group) Transfer(ctx context.Context, to string) error {
	r, err := g.running()
	if err != nil {
		return notExecuted(err)
	}
	successor, err := r.awaitSuccessor(ctx, to)
	if err != nil {
		return notExecuted(err)
	}
	outcome := make(chan error, 1)
	if !r.spawn(func() { outcome <- r.transfer(successor) }) {
		return notExecuted(ErrDown)
	}
	return r.await(ctx, outcome)
}

func (r *replica) transfer(to *raft.Server) error {
	err := r.raft.LeadershipTransferToServer(to.ID, to.Address).Error()
	if err == nil {
		r.metrics.transfersDone.Inc()
		return nil
	}
	if errors.Is(err, raft.ErrNotLeader) {
		return changeOutcome(err)
	}
	r.probe.suspect.Store(true)
	if errors.Is(err, raft.ErrLeadershipTransferInProgress) || errors.Is(err, raft.ErrEnqueueTimeout) {
		return notExecuted(fmt.Errorf("%w: %w", ErrTransferring, err))
	}
	r.metrics.transfersFailed.Inc()
	return unknown(fmt.Errorf("transfer of shard %d: %w", r.group.id, err))
}

// awaitSuccessor waits for up to an election timeout, because a new leader has no acks yet.
func (r *replica) awaitSuccessor(ctx context.Context, to string) (*raft.Server, error) {
	timeout := time.After(r.cfg.HeartbeatTimeout)
	none := fmt.Errorf("%w: %q", ErrNoSuccessor, to)
	for {
		acked := r.group.acks.next()
		switch best, eligible := r.successor(to); {
		case r.leaderTerm() == 0:
			return nil, ErrNotLeader
		case best != nil:
			return best, nil
		case !eligible:
			return nil, none
		}
		select {
		case <-acked:
		case <-timeout:
			return nil, none
		case <-r.stop:
			return nil, ErrDown
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// successor returns the eligible voter with the longest log and a recent ack. Raft would choose by
// the log alone and could pick a dead node.
func (r *replica) successor(to string) (best *raft.Server, eligible bool) {
	var longest uint64
	for _, voter := range r.members.newest().voters() {
		if voter.ID == r.self {
			continue
		}
		if to != "" && nodeOf(voter.ID) != to {
			continue
		}
		eligible = true
		if a, recent := r.recentAck(voter.ID); recent && (best == nil || a.matched > longest) {
			best = &voter
			longest = a.matched
		}
	}
	return best, eligible
}

// Resign transfers leadership in the background, if the group has another voter.
func (g *Group) Resign() {
	r := g.replica.Load()
	if r == nil || len(r.members.newest().voters()) < 2 || r.resigning.Swap(true) {
		return
	}
	r.spawn(func() {
		defer r.resigning.Store(false)
		err := g.Transfer(context.Background(), "")
		if err != nil && !errors.Is(err, ErrNotLeader) && !errors.Is(err, ErrDown) {
			g.logger.Warn("leadership transfer failed", "error", err)
		}
	})
}

// transferProbe guards against raft#696: after a failed transfer, Raft may reject proposals
// forever, even in later terms. The watcher probes Raft until it accepts changes again, and
// rebuilds the replica if that takes longer than any transfer can.
type transferProbe struct {
	suspect       atomic.Bool // a transfer failed, and no probe has succeeded since
	running       atomic.Bool
	rejectedSince atomic.Pointer[time.Time]
}

func (w *watcher) checkTransfer() {
	p := &w.probe
	now := time.Now()
	if w.leading == 0 || !p.suspect.Load() {
		p.rejectedSince.Store(nil)
		return
	}
	if since := p.rejectedSince.Load(); since != nil && now.Sub(*since) > 3*w.cfg.HeartbeatTimeout {
		w.metrics.transfersStuck.Inc()
		w.group.Fail(0, fmt.Errorf("%w for %v", ErrTransferStuck, now.Sub(*since)))
		return
	}
	if p.running.Swap(true) {
		return
	}
	w.spawn(func() {
		defer p.running.Store(false)
		// This change cannot succeed, because no log has a configuration at that index.
		switch err := w.raft.RemoveServer(w.self, math.MaxUint64, w.cfg.pollInterval).Error(); {
		case errors.Is(err, raft.ErrLeadershipTransferInProgress):
			p.rejectedSince.CompareAndSwap(nil, new(now))
		case errors.Is(err, raft.ErrEnqueueTimeout), errors.Is(err, raft.ErrNotLeader):
			// The result is inconclusive, so the next poll probes again.
		default:
			p.suspect.Store(false)
			p.rejectedSince.Store(nil)
		}
	})
}
