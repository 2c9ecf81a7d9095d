package node

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"holdfast/cluster/membership"
	"holdfast/cluster/peer"
	"holdfast/cluster/raftgroup"
)

// duplicateDetector stops a process that runs from a copied data directory. Raft is unsafe if the
// copy runs beside the original, or if it lacks entries that the node has acknowledged.
//
// Each process has a random number. It presents that number to all members at startup, and to the
// meta leader once a second. A rejected process exits. Unreachable members are ignored, and no
// order waits for these checks.
type duplicateDetector struct {
	n       *Node
	self    presence
	logEnds []logEnd // at startup

	mu       sync.Mutex          // guards the maps, whose keys are node ids
	accepted map[string]presence // later processes are compared with it
	rejected map[string]rejection
}

const (
	// presenceInterval is how long a second process with this node's id can go unnoticed (ADR 32).
	presenceInterval = time.Second
	// rejectionTTL is how long 'holdfast cluster check' reports a rejected process. That process
	// has exited, so an operator needs time to notice it.
	rejectionTTL = 10 * time.Minute
)

// presence, logEnd and presenceReply are wire formats.
type presence struct {
	Process  uint64
	Peer     string
	Starting bool
	Replicas []logEnd // only if Starting
}

type logEnd struct {
	Shard              uint32
	Number, Term, Last uint64 // Last is 0 for an empty log, which is not compared.
}

type presenceReply struct {
	Process uint64 // of the replying node
	Refused string // the reason for a rejection, or ""
}

var presenceMethod = peer.Method[presence, presenceReply]{Kind: peer.KindProcess, Encoding: peer.Strict}

type rejection struct {
	reason string
	at     time.Time
}

// newDuplicateDetector must run before Raft opens the logs and appends to them.
func newDuplicateDetector(n *Node) (*duplicateDetector, error) {
	d := &duplicateDetector{
		n: n, self: presence{Process: rand.Uint64(), Peer: n.advertised().Peer},
		accepted: make(map[string]presence), rejected: make(map[string]rejection),
	}
	for id, number := range n.manifest.all() {
		last, term, err := raftgroup.Stored(n.log.Group(id), n.cfg.World.SnapshotFS, snapshotDir(n.cfg.DataDir), id)
		if err != nil {
			return nil, err
		}
		d.logEnds = append(d.logEnds, logEnd{Shard: id, Number: number, Term: term, Last: last})
	}
	// A rejection names the first outdated log, preferably that of a data shard.
	slices.SortFunc(d.logEnds, func(a, b logEnd) int { return cmp.Compare(b.Shard, a.Shard) })
	return d, nil
}

// checkAtStart waits for all members, so that each of them can report a rejection.
func (d *duplicateDetector) checkAtStart() error {
	self, nodes := d.self, d.n.members.Table().Nodes
	self.Starting, self.Replicas = true, d.logEnds
	errs := make([]error, len(nodes))
	var wg sync.WaitGroup
	for i := range nodes {
		wg.Go(func() { errs[i] = d.present(nodes[i].ID, self) })
	}
	wg.Wait()
	return cmp.Or(errs...)
}

func (d *duplicateDetector) run() {
	for sleep(d.n.ctx, presenceInterval) {
		leader, _, _ := d.n.members.Leader(metaGroup)
		if err := d.present(leader, d.self); err != nil {
			d.n.fail(err)
			return
		}
	}
}

// present returns ErrDuplicate if another node rejects this process.
func (d *duplicateDetector) present(node string, self presence) error {
	if node == "" || node == d.n.cfg.NodeID {
		return nil
	}
	reply, err := d.call(d.n.ctx, node, d.n.members.AddressOf(node), self)
	if err != nil || reply.Refused == "" {
		return nil
	}
	return fmt.Errorf("%w: node %s refuses this process: %s: if the directory %s is a copy of a running node's, "+
		"delete it, and start with an empty --data-dir, a new --node-id and --join; if it replaces a lost disk, "+
		"run 'holdfast cluster remove %s' first", ErrDuplicate, node, reply.Refused, d.n.cfg.DataDir, d.n.cfg.NodeID)
}

func (d *duplicateDetector) call(ctx context.Context, node, address string, self presence) (presenceReply, error) {
	ctx, cancel := context.WithTimeout(ctx, d.n.cfg.World.PresenceTimeout)
	defer cancel()
	return presenceMethod.Call(ctx, d.n.port.Call, node, address, self)
}

func (d *duplicateDetector) serve(ctx context.Context, from string, p presence) (presenceReply, error) {
	reply := presenceReply{Process: d.self.Process}
	if from != d.n.cfg.NodeID {
		reply.Refused = d.check(ctx, from, &p)
	}
	return reply, nil
}

// check returns the reason to reject a process of another node, or "".
func (d *duplicateDetector) check(ctx context.Context, node string, p *presence) string {
	d.mu.Lock()
	previous, known := d.accepted[node]
	d.mu.Unlock()
	if known && previous.Process == p.Process {
		return ""
	}
	reason, address := outdated(d.n.nodeReports()[node], p.Replicas), previous.Peer
	if !known && p.Starting {
		address = d.n.members.AddressOf(node)
	}
	// No other process can listen at the address that a starting process has just bound.
	if reason == "" && address != "" && !(p.Starting && address == p.Peer) {
		// A failed call counts as "no other process". So it must not fail merely because of a dial
		// from before the original restarted: the copy would be accepted in the original's place.
		d.n.port.ResetBackoff(node, address)
		if other, err := d.call(ctx, node, address, d.self); err == nil && other.Process != p.Process {
			reason = "another process runs as node " + node + " at " + address
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if last := d.rejected[node]; reason == "" {
		d.accepted[node] = presence{Process: p.Process, Peer: p.Peer}
	} else if last.reason != reason || time.Since(last.at) > rejectionTTL {
		d.rejected[node] = rejection{reason, time.Now()}
		d.n.cfg.Logger.Error("refused a second process of a node", "node", node, "from", p.Peer, "reason", reason)
	}
	return reason
}

// outdated describes a log that is behind the node's last report, or returns "".
func outdated(last membership.NodeReport, logs []logEnd) string {
	for _, end := range logs {
		r := last.Replica(end.Shard)
		if r != nil && r.Number == end.Number && (r.Term > end.Term || end.Last != 0 && r.Applied > end.Last) {
			return fmt.Sprintf("its log of shard %d ends at entry %d in term %d, "+
				"and node %s had applied entry %d in term %d",
				end.Shard, end.Last, end.Term, last.Node, r.Applied, r.Term)
		}
	}
	return ""
}

// recentRejection returns why a process of a node was recently rejected, or "".
func (d *duplicateDetector) recentRejection(node string) string {
	d.mu.Lock()
	defer d.mu.Unlock()
	if r := d.rejected[node]; time.Since(r.at) < rejectionTTL {
		return r.reason
	}
	return ""
}
