package raftgroup

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"holdfast/cluster/peer"
)

// transport wraps Raft's network transport to record acks and to apply the guards. Tests leave a
// guard nil to demonstrate the failure that it prevents.
type transport struct {
	*raft.NetworkTransport // only receives

	pool      *pool
	shared    *sharedSender
	addressOf func(node string) string
	acks      *ackTracker
	positions *positionTracker
	members   *configTracker
	late      *lateSnapshots
	prefix    *prefixTrimmer
	terms     *termLimiter
	extender  *appendExtender
	sender    appendSender
	// heartbeatInterval is the time without an accepted message after which a member needs a
	// heartbeat.
	heartbeatInterval time.Duration

	sharedRPCs       chan raft.RPC // inbound appends from shared connections
	rpcs             chan raft.RPC // filtered inbound requests
	stop             chan struct{}
	started, stopped sync.Once
	wg               sync.WaitGroup
}

var (
	_ raft.WithPreVote = (*transport)(nil)
	_ raft.WithClose   = (*transport)(nil)
)

func newTransport(s raft.StreamLayer, cfg *Config, logger hclog.Logger) *transport {
	network := raft.NetworkTransportConfig{
		Stream: s, Timeout: cfg.rpcTimeout, Logger: logger,
		MaxPool: 3, // one idle connection each for entries, heartbeats and votes
		// Pipelining can stall replication, worsens p99, and breaks the message limit of
		// package peer.
		MaxRPCsInFlight: 1,
	}
	return &transport{
		NetworkTransport: raft.NewNetworkTransportWithConfig(&network), pool: newPool(network),
		addressOf: cfg.AddressOf, acks: newAckTracker(), positions: new(positionTracker),
		sharedRPCs: make(chan raft.RPC), rpcs: make(chan raft.RPC), stop: make(chan struct{}),
		heartbeatInterval: cfg.HeartbeatTimeout * 2 / 5,
	}
}

// SetHeartbeatHandler disables the heartbeat fast path (R19). On that path a late heartbeat can
// lower the term after a vote. The node then acknowledges the old leader's entries, and orders are
// lost.
func (t *transport) SetHeartbeatHandler(func(raft.RPC)) {}

// target names the node and its current address, so that no other node can respond in its place.
// Raft pools connections by target, so a node that moved gets new connections.
func (t *transport) target(id raft.ServerID, configured raft.ServerAddress) raft.ServerAddress {
	node := nodeOf(id)
	fallback := configured[strings.LastIndexByte(string(configured), ' ')+1:] // see memberAddress
	return raft.ServerAddress(peer.DialTarget(node, cmp.Or(t.addressOf(node), string(fallback))))
}

// useTarget is target for a request that is about to be sent.
func (t *transport) useTarget(id raft.ServerID, configured raft.ServerAddress) raft.ServerAddress {
	target := t.target(id, configured)
	t.pool.use(target, t.isMember)
	return target
}

func (t *transport) isMember(target raft.ServerAddress) bool {
	return t.members == nil || slices.ContainsFunc(t.members.newest().members, func(s raft.Server) bool {
		return t.target(s.ID, s.Address) == target
	})
}

// AppendEntries implements raft.Transport.
func (t *transport) AppendEntries(id raft.ServerID, at raft.ServerAddress,
	req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	heartbeat := req.PrevLogEntry == 0 && len(req.Entries) == 0
	if heartbeat {
		t.deferHeartbeat(id, req.Term)
	}
	extends := t.extender != nil && len(req.Entries) > 0
	if extends {
		t.extender.extend(id, req)
	}
	sequence := t.acks.sent.Add(1)
	sentAt := time.Now()
	err := t.sendAppend(id, t.useTarget(id, at), req, resp)
	err = t.checkTerm(checkResponder(err, id, resp), req.Term, &resp.Term)
	if extends {
		t.extender.observe(id, req, err == nil && resp.Success, time.Since(sentAt))
	}
	if err != nil && !heartbeat {
		t.awaitHeartbeat(id, req.Term)
	}
	if err == nil && resp.Term == req.Term {
		var matched uint64
		if resp.Success {
			matched = req.PrevLogEntry + uint64(len(req.Entries))
		} else {
			sentAt = time.Time{} // A rejected append does not reset the member's election timer.
		}
		t.positions.raise(id, Position{req.Term, matched})
		t.acks.record(id, req.Term, sequence, matched, sentAt)
	}
	return err
}

// deferHeartbeat waits while appends do the heartbeat's job. An accepted append resets the
// member's election timer and renews the leader's lease. A leadership check ends the wait.
func (t *transport) deferHeartbeat(id raft.ServerID, term uint64) {
	for {
		accepted, prompted := t.acks.lastAccepted(id, term)
		left := time.Until(accepted.Add(t.heartbeatInterval))
		if left <= 0 {
			return
		}
		select {
		case <-time.After(left):
		case <-prompted:
		case <-t.stop:
			return
		}
	}
}

// awaitHeartbeat delays a failed append until the follower responds again. Raft doubles its backoff
// per failure, up to 10 s, and would leave a returning follower without entries for that long.
func (t *transport) awaitHeartbeat(id raft.ServerID, term uint64) {
	mark := t.acks.sent.Load()
	timeout := time.After(30 * time.Second)
	for acked := t.acks.next(); !t.acks.ackedAfter(mark, term, id); acked = t.acks.next() {
		select {
		case <-acked:
		case <-timeout:
			return
		case <-t.stop:
			return
		}
	}
}

// RequestVote implements raft.Transport.
func (t *transport) RequestVote(id raft.ServerID, at raft.ServerAddress,
	req *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	err := t.pool.RequestVote(id, t.useTarget(id, at), req, resp)
	err = t.checkTerm(checkResponder(err, id, resp), req.Term, &resp.Term)
	if err == nil && resp.Granted {
		t.positions.raise(id, Position{Term: req.Term})
	}
	return err
}

// RequestPreVote implements raft.WithPreVote.
func (t *transport) RequestPreVote(id raft.ServerID, at raft.ServerAddress,
	req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	err := t.pool.RequestPreVote(id, t.useTarget(id, at), req, resp)
	return t.checkTerm(checkResponder(err, id, resp), req.Term, &resp.Term)
}

// InstallSnapshot implements raft.Transport.
func (t *transport) InstallSnapshot(id raft.ServerID, at raft.ServerAddress,
	req *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, state io.Reader) error {
	t.acks.addInstalling(id, 1)
	defer t.acks.addInstalling(id, -1)
	err := t.pool.InstallSnapshot(id, t.useTarget(id, at), req, resp, state)
	return t.checkTerm(err, req.Term, &resp.Term)
}

// TimeoutNow implements raft.Transport.
func (t *transport) TimeoutNow(id raft.ServerID, at raft.ServerAddress,
	req *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	return t.pool.TimeoutNow(id, t.useTarget(id, at), req, resp)
}

// checkResponder rejects a response from a different replica on the same node (R22). Otherwise a
// new replica could vote as its removed predecessor and elect a second leader. Responses to
// snapshots and TimeoutNow carry no id, but they cannot elect a leader.
func checkResponder(err error, id raft.ServerID, resp raft.WithRPCHeader) error {
	if by := resp.GetRPCHeader().ID; err == nil && string(by) != string(id) {
		return fmt.Errorf("%w: %s responded for %s", ErrReplicaOther, by, id)
	}
	return err
}

// checkTerm rejects a response with an implausible term, and hides that term from Raft.
func (t *transport) checkTerm(err error, requestTerm uint64, term *uint64) error {
	if err == nil && t.terms != nil && !plausible(requestTerm, *term) {
		err = t.terms.reject(requestTerm, *term)
		*term = requestTerm
	}
	return err
}

// Consumer returns the inbound requests that pass the guards, in order.
func (t *transport) Consumer() <-chan raft.RPC {
	t.started.Do(func() { t.wg.Go(t.filterLoop) })
	return t.rpcs
}

func (t *transport) filterLoop() {
	for {
		var rpc raft.RPC
		select {
		case rpc = <-t.NetworkTransport.Consumer():
		case rpc = <-t.sharedRPCs:
		case <-t.stop:
			return
		}
		if !t.filter(&rpc) {
			continue
		}
		select {
		case t.rpcs <- rpc:
		case <-t.stop:
		}
	}
}

// filter adjusts a request for Raft, or responds to it and returns false.
//
// Raft denies its vote to a candidate that is not a voter in the local configuration. That
// configuration may be stale, which can leave a live majority without a leader. So filter hides the
// candidate's id, and only term and log decide (Ongaro's thesis, 4.2.2). Pre-vote keeps removed
// members from disrupting the group.
func (t *transport) filter(rpc *raft.RPC) bool {
	if t.terms != nil {
		if err := t.terms.checkRequest(rpc.Command); err != nil {
			rpc := *rpc
			t.wg.Go(func() {
				if rpc.Reader != nil {
					_, _ = io.Copy(io.Discard, rpc.Reader) // keeps the connection in sync
				}
				rpc.Respond(nil, err)
			})
			return false
		}
	}
	switch req := rpc.Command.(type) {
	case *raft.RequestVoteRequest:
		req.ID = nil
	case *raft.RequestPreVoteRequest: // Raft requires the id of some voter here.
		if t.members == nil {
			break
		}
		if voters := t.members.newest().voters(); len(voters) > 0 {
			req.ID = []byte(voters[0].ID)
		}
	case *raft.AppendEntriesRequest:
		t.sender.note(req)
		if t.members != nil {
			t.recordLeader(req)
		}
		if t.prefix != nil {
			t.prefix.trim(req)
		}
	case *raft.InstallSnapshotRequest:
		if t.late == nil {
			break
		}
		if rpc := *rpc; t.late.isLate(req) {
			t.wg.Go(func() { rpc.Respond(t.late.drop(req, rpc.Reader)) })
			return false
		}
		rpc.Reader = &recheckReader{late: t.late, req: req, from: rpc.Reader}
	}
	return true
}

// Close also closes the pooled connections, which Raft's own Close leaves open.
func (t *transport) Close() error {
	t.CloseStreams()
	t.pool.CloseStreams()
	err := errors.Join(t.pool.Close(), t.NetworkTransport.Close())
	t.started.Do(func() {}) // prevents a later start
	t.stopped.Do(func() { close(t.stop) })
	t.wg.Wait()
	return err
}
