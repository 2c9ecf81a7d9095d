package node

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"holdfast/cluster/meta"
	"holdfast/cluster/peer"
	"holdfast/cluster/raftgroup"
)

// duplicateDetector stops a process that runs from a copied data directory. Raft is unsafe if the
// copy runs beside the original, or if it lacks a vote or an entry of the original (ADR 74).
//
// Each process has a presence: a random number, and the ends of its logs at startup. This file
// presents it to the other nodes, and peerhistory.go checks theirs.
//
//  1. A starting process presents itself to all members, and exits if one refuses it. Until all
//     have replied or timed out, Introduce holds back its Raft traffic.
//  2. Both ends of every Raft connection check each other. So a member that missed step 1 still
//     takes no vote and no acknowledgement from a copy.
//  3. A running process presents itself once to each process of a member, and to the meta leader
//     every second. That makes it exit if it is refused after its start.
type duplicateDetector struct {
	n            *Node
	self         presence
	introduction []byte // self, encoded

	startup    sync.WaitGroup // the calls of step 1
	passed     chan struct{}  // closed if step 1 ended without a refusal
	refused    atomic.Bool    // in step 3
	savedPeers string         // the content of peersFile; used only by run

	mu sync.Mutex // guards the maps, whose keys are node ids, and their values
	// replies has an entry for each member that step 1 has called.
	replies map[string]presenceReply
	peers   map[string]*peerHistory
}

const (
	// presenceInterval is how long a refused process can keep running.
	presenceInterval = time.Second
	// electionSpread is long against a round of votes, and short against an election timeout.
	electionSpread = 100 * time.Millisecond
)

// presence, logEnd and presenceReply are wire formats.
type presence struct {
	Process  uint64
	Peer     string
	Starting bool     // step 1
	Replicas []logEnd // at startup
}

type logEnd struct {
	Shard  uint32
	Number uint64
	raftgroup.Position
}

type presenceReply struct {
	Process  uint64 // of the replying node
	Refused  string // the reason for a rejection, or ""
	Outdated bool   // the reason is a log that has lost data, not a second process
}

var presenceMethod = peer.Method[presence, presenceReply]{Kind: peer.KindProcess, Encoding: peer.Strict}

// newDuplicateDetector must run before Raft opens the logs and appends to them.
func newDuplicateDetector(n *Node) (d *duplicateDetector, err error) {
	d = &duplicateDetector{
		n: n, self: presence{Process: rand.Uint64() | 1, Peer: n.advertised().Peer}, // never 0
		passed: make(chan struct{}), replies: make(map[string]presenceReply), peers: n.readPeers(),
	}
	replicas := n.manifest.all()
	// A rejection names the first outdated log, preferably that of a data shard.
	for _, id := range slices.Backward(slices.Sorted(maps.Keys(replicas))) {
		at, err := raftgroup.Stored(n.log.Group(id), n.cfg.World.SnapshotFS, snapshotDir(n.cfg.DataDir), id)
		if errors.Is(err, raftgroup.ErrReplicaGone) {
			continue
		} else if err != nil {
			return nil, err
		}
		d.self.Replicas = append(d.self.Replicas, logEnd{id, replicas[id], at})
	}
	d.introduction, err = meta.EncodeMessage(&d.self)
	return d, err
}

// start begins step 1, so that it runs while the shards are restored. It also replies to the other
// nodes from now on, which may be starting too.
func (d *duplicateDetector) start() {
	d.n.port.Handle(presenceMethod.Kind, presenceMethod.Handler(d.serve))
	d.callMembers()
}

// callMembers presents the starting process to the members that were not called yet.
func (d *duplicateDetector) callMembers() {
	self := d.self
	self.Starting = true
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, member := range d.n.members.Table().Nodes {
		if _, called := d.replies[member.ID]; called {
			continue
		}
		d.replies[member.ID] = presenceReply{}
		d.startup.Add(1)
		d.n.wg.Go(func() {
			defer d.startup.Done()
			reply := d.present(member.ID, self)
			d.mu.Lock()
			defer d.mu.Unlock()
			d.replies[member.ID] = reply
		})
	}
}

// checkAtStart ends step 1. It waits for all members, because any single one may be the only node
// that has seen the original's last entries.
func (d *duplicateDetector) checkAtStart() error {
	d.callMembers() // The meta group's snapshot may be newer than the cached table.
	d.startup.Wait()
	n := d.n
	err := n.checkReplaced()
	if err != nil {
		return err
	}
	for node, reply := range d.replies {
		if reply.Outdated {
			n.id.Outdated = fmt.Sprintf("node %s refused it: %s", node, reply.Refused)
			return errors.Join(n.id.outdatedError(n.cfg.DataDir), n.id.write(n.cfg.DataDir))
		} else if reply.Refused != "" {
			err = d.refusal(node, reply)
		}
	}
	if err == nil {
		close(d.passed)
	}
	return err
}

// Introduce implements peer.RaftGate.
func (d *duplicateDetector) Introduce(ctx context.Context) ([]byte, error) {
	began := time.Now()
	select {
	case <-d.passed:
		// Candidates that have waited here would continue at the same moment, and split the vote.
		if time.Since(began) > electionSpread {
			sleep(ctx, rand.N(electionSpread))
		}
		if d.refused.Load() {
			return nil, ErrDuplicate
		}
		return d.introduction, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("the check for duplicate processes has not finished: %w", ctx.Err())
	}
}

// run is step 3. It also keeps the histories of the other nodes up to date.
func (d *duplicateDetector) run() {
	defer d.savePeers()
	acceptedBy := make(map[string]uint64) // the process of each member that has accepted this one
	saved := time.Now()
	for running := true; running; running = sleep(d.n.ctx, presenceInterval) {
		leader, _, _ := d.n.members.Leader(metaGroup)
		var due []string
		for _, member := range d.n.members.Table().Nodes {
			if by := acceptedBy[member.ID]; member.ID == leader || by == 0 || by != d.processOf(member.ID) {
				due = append(due, member.ID)
			}
		}
		replies := peer.CallAll(d.n.ctx, due, d.n.cfg.World.PresenceTimeout,
			func(_ context.Context, node string) (presenceReply, error) { return d.present(node, d.self), nil })
		for node, reply := range replies {
			if reply.Refused != "" {
				d.leaveRaft()
				d.n.fail(d.refusal(node, reply))
				return
			}
			acceptedBy[node] = reply.Process
		}
		d.updatePeers()
		if time.Since(saved) >= savePeersInterval {
			saved = time.Now()
			d.savePeers()
		}
	}
}

// leaveRaft ends the Raft traffic at once, because closing the node takes time.
func (d *duplicateDetector) leaveRaft() {
	d.refused.Store(true)
	for _, member := range d.n.members.Table().Nodes {
		d.n.port.CloseRaftExcept(member.ID, nil)
	}
}

// present returns the reply of a node, which is zero if the node cannot be reached.
func (d *duplicateDetector) present(node string, self presence) presenceReply {
	if node == d.n.cfg.NodeID {
		return presenceReply{}
	}
	reply, _ := d.call(d.n.ctx, node, d.n.members.AddressOf(node), self)
	return reply
}

func (d *duplicateDetector) refusal(node string, reply presenceReply) error {
	return fmt.Errorf("%w: node %s refuses this process: %s: if the directory %s is a copy of a running node's, "+
		"delete it, and start with an empty --data-dir, a new --node-id and --join; if it replaces a lost disk, "+
		"run 'holdfast cluster remove %s' first", ErrDuplicate, node, reply.Refused, d.n.cfg.DataDir, d.n.cfg.NodeID)
}

func (d *duplicateDetector) call(ctx context.Context, node, address string, self presence) (presenceReply, error) {
	ctx, cancel := context.WithTimeout(ctx, d.n.cfg.World.PresenceTimeout)
	defer cancel()
	return presenceMethod.Call(ctx, d.n.port.Call, node, address, self)
}
