package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"holdfast/cluster/meta"
	"holdfast/cluster/peer"
	"holdfast/cluster/raftgroup"
	"holdfast/stock"
)

// lateElection is how long after a failed transfer the successor may still win its election. Its
// disk, or a voter's, may be slow.
const lateElection = 3 * time.Second

// adminRequest is an operation for the leader of a Raft group.
type adminRequest struct {
	Op      adminOp
	Shard   uint32
	Node    string
	Number  uint64
	Address string
	// Prev is the index of the configuration that the request is based on.
	Prev uint64
}

type adminOp uint8

const (
	opAddLearner adminOp = iota + 1
	opPromote
	opDemote
	opRemove
	opTransfer
	opSnapshot
)

var stepOps = map[meta.StepKind]adminOp{
	meta.AddLearner: opAddLearner, meta.Promote: opPromote, meta.Demote: opDemote,
	meta.Remove: opRemove, meta.Transfer: opTransfer,
}

// adminResponse is the response to an adminRequest that succeeded or was rejected.
type adminResponse struct {
	Snapshot meta.SnapshotResult
	// Rejection is an index of rejections, or 0 after a success. Message describes the rejection.
	Rejection uint8
	Message   string
}

// rejections holds the errors that the sender of an adminRequest must tell apart. They cross the
// network as their index, so new errors go last. Other errors arrive only as executed or not.
var rejections = []error{
	1: errNoLeader, 2: raftgroup.ErrNotLeader, 3: raftgroup.ErrTransferring, 4: raftgroup.ErrDown,
	5: raftgroup.ErrNoSuccessor,
}

// remoteRejection is a rejection by another node.
type remoteRejection adminResponse

func (r *remoteRejection) Error() string { return r.Message }

// Is matches stock.ErrNotExecuted, and the cause unless only a later release defines it.
func (r *remoteRejection) Is(target error) bool {
	if target == stock.ErrNotExecuted {
		return true
	}
	return int(r.Rejection) < len(rejections) && target == rejections[r.Rejection]
}

// admin runs a request on a node. Errors wrap stock.ErrNotExecuted or stock.ErrUnknown.
func (m *Manager) admin(ctx context.Context, leader string, r adminRequest) (meta.SnapshotResult, error) {
	if leader == m.cfg.NodeID {
		return m.runAdmin(ctx, r)
	}
	response, err := adminMethod.Call(ctx, m.send, leader, m.AddressOf(leader), r)
	if err != nil {
		return meta.SnapshotResult{}, err
	}
	return response.result()
}

func (m *Manager) serveAdmin(ctx context.Context, _ string, r adminRequest) (adminResponse, error) {
	return newAdminResponse(m.runAdmin(ctx, r))
}

// newAdminResponse converts a rejection to its code, and passes other errors on.
func newAdminResponse(result meta.SnapshotResult, err error) (adminResponse, error) {
	for code := 1; code < len(rejections); code++ {
		if rejectedWith(err, rejections[code]) {
			return adminResponse{Rejection: uint8(code), Message: truncate(err.Error())}, nil
		}
	}
	return adminResponse{Snapshot: result}, err
}

// result is the inverse of newAdminResponse.
func (r adminResponse) result() (meta.SnapshotResult, error) {
	if r.Rejection != 0 {
		return meta.SnapshotResult{}, (*remoteRejection)(&r)
	}
	return r.Snapshot, nil
}

func (m *Manager) runAdmin(ctx context.Context, r adminRequest) (result meta.SnapshotResult, err error) {
	g := m.group(r.Shard)
	if g == nil {
		return result, errNoLeader
	}
	if r.Op != opSnapshot && !g.Leads(g.Term()) {
		return result, errNoLeader
	}
	switch r.Op {
	case opAddLearner:
		err = g.AddLearner(ctx, r.Node, r.Number, r.Address, r.Prev)
	case opPromote:
		err = g.Promote(ctx, r.Node, r.Number, r.Address, r.Prev)
	case opDemote:
		err = g.Demote(ctx, r.Node, r.Number, r.Prev)
	case opRemove:
		err = g.RemoveMember(ctx, r.Node, r.Number, r.Prev)
	case opTransfer:
		err = g.Transfer(ctx, r.Node)
	case opSnapshot:
		result.Index, result.Bytes, err = g.Snapshot(ctx)
		if err != nil {
			err = notExecuted(err)
		}
	default:
		err = notExecuted(fmt.Errorf("%w: operation %d", meta.ErrMalformed, r.Op))
	}
	return result, err
}

// rejectedWith reports whether a request was not executed because of one of the causes.
func rejectedWith(err error, causes ...error) bool {
	is := func(cause error) bool { return errors.Is(err, cause) }
	return is(stock.ErrNotExecuted) && slices.ContainsFunc(causes, is)
}

// wrongLeader holds the errors after which another leader may accept the request.
var wrongLeader = []error{
	errNoLeader, raftgroup.ErrNotLeader, raftgroup.ErrTransferring, raftgroup.ErrDown, peer.ErrNotSent,
}

// atLeader calls try with the leader of a shard, and again while the leader is wrong or missing. It
// returns the error of the last attempt, or of the shard's open circuit breaker.
func (m *Manager) atLeader(ctx context.Context, shard uint32, try func(context.Context, leaderTerm) error) (err error) {
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	_ = m.await(ctx, func() bool {
		if reason := m.Leaderless(shard); reason != "" {
			err = BreakerError(reason)
			return true
		}
		leader, _, term := m.Leader(shard)
		err = errNoLeader
		if leader != "" {
			err = try(ctx, leaderTerm{leader, term})
		}
		if !rejectedWith(err, wrongLeader...) {
			return true
		}
		m.pullStatus(ctx, leader)
		return false
	})
	return err
}

// Snapshot takes a snapshot on the leader of a data shard.
func (m *Manager) Snapshot(ctx context.Context, shard uint32) (result meta.SnapshotResult, err error) {
	if err := m.checkDataShard(shard); err != nil {
		return result, err
	}
	err = m.atLeader(ctx, shard, func(ctx context.Context, leader leaderTerm) (err error) {
		result, err = m.admin(ctx, leader.node, adminRequest{Op: opSnapshot, Shard: shard})
		return err
	})
	return result, err
}

// Transfer moves the leadership of a data shard to a node, or to the best voter if to is "". It
// returns once the new leader is known.
func (m *Manager) Transfer(ctx context.Context, shard uint32, to string) (meta.Leadership, error) {
	if err := m.checkDataShard(shard); err != nil {
		return meta.Leadership{}, err
	}
	leader, err := m.transfer(ctx, shard, to)
	if rejectedWith(err, raftgroup.ErrNoSuccessor) {
		err = meta.Refusef(meta.Unreachable, "the leader of shard %d cannot reach a successor", shard)
	}
	_, _, term := m.Leader(shard)
	return meta.Leadership{Shard: shard, Leader: leader, Term: term}, err
}

func (m *Manager) transfer(ctx context.Context, shard uint32, to string) (leader string, err error) {
	var undecided error // of an attempt that may have taken effect
	err = m.atLeader(ctx, shard, func(ctx context.Context, old leaderTerm) (err error) {
		leader = old.node
		if leader == to {
			return m.confirmLeader(ctx, shard, leader)
		}
		if err := m.checkSuccessor(shard, to); err != nil {
			return err
		}
		_, failed := m.admin(ctx, old.node, adminRequest{Op: opTransfer, Shard: shard, Node: to})
		if failed != nil {
			if !errors.Is(failed, stock.ErrUnknown) || !m.termEnds(ctx, shard, old) {
				return failed
			}
			undecided = failed
		}
		m.spawn(func() { m.pullStatus(m.ctx, old.node) })
		m.spawn(func() { m.pullStatus(m.ctx, to) })
		leader, err = m.nextLeader(ctx, shard, old)
		switch {
		case err != nil:
			return unknownOutcome(err)
		case leader == old.node && failed != nil:
			// No retry: Raft may reject everything after two failed transfers (raft#696).
			return failed
		case leader == old.node,
			to != "" && leader != to:
			return errNoLeader // The wrong node won the election.
		}
		return nil
	})
	if undecided != nil && errors.Is(err, stock.ErrNotExecuted) {
		err = fmt.Errorf("%w; next attempt: %v", undecided, err)
	}
	return leader, err
}

func (m *Manager) checkSuccessor(shard uint32, node string) error {
	switch v := m.observe(); {
	case node == "":
	case m.Table().Node(node) == nil:
		return meta.NewRefusal(meta.UnknownNode, meta.Detail{Node: node})
	case !v.Reaches(node):
		return meta.Refusef(meta.Unreachable, "node %s is unreachable", node)
	case v.Group(shard) == nil || !slices.Contains(v.Group(shard).Voters(), node):
		return meta.NewRefusal(meta.NotVoter, meta.Detail{Node: node, Shard: shard})
	}
	return nil
}

// confirmLeader checks a node's own report, because the reports of other nodes may be outdated.
func (m *Manager) confirmLeader(ctx context.Context, shard uint32, node string) error {
	m.pullStatus(ctx, node)
	if r := reportOf(m.Nodes(), node).Replica(shard); r == nil || r.Leader != node {
		return errNoLeader
	}
	return nil
}

// termEnds reports whether a leader's term ends within lateElection.
func (m *Manager) termEnds(ctx context.Context, shard uint32, old leaderTerm) bool {
	ctx, cancel := context.WithTimeout(ctx, lateElection)
	defer cancel()
	return m.await(ctx, func() bool {
		m.pullStatus(ctx, old.node)
		leader, _, term := m.Leader(shard)
		return old != leaderTerm{leader, term}
	}) == nil
}

// nextLeader waits for the leader of a later term, which may be the same node.
func (m *Manager) nextLeader(ctx context.Context, shard uint32, old leaderTerm) (leader string, err error) {
	err = m.await(ctx, func() bool {
		var term uint64
		leader, _, term = m.Leader(shard)
		return term > old.term && (leader != old.node || m.confirmLeader(ctx, shard, leader) == nil)
	})
	return leader, err
}
