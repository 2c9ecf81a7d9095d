package node

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"holdfast/cluster/meta"
	"holdfast/cluster/raftgroup"
)

const (
	// rejectionTTL is how long 'holdfast cluster check' reports a rejected process. That process
	// has exited, so an operator needs time to notice it.
	rejectionTTL = 10 * time.Minute
	// savePeersInterval is how much of the histories a crash loses. Each save syncs the disk that
	// orders wait for, so it is rare. An idle cluster has nothing to save.
	savePeersInterval = 10 * time.Second
)

// peerHistory is what the messages of another node have proven about its data directory. The
// exported fields are saved in peersFile.
//
// Invariant: Logs comes only from Process and its predecessors. So the logs with which any other
// process started must cover Logs, however late that process is checked.
type peerHistory struct {
	// Process is the one process of the node that may exchange Raft messages with this node.
	Process uint64
	Logs    map[uint32]logMark // by shard

	address string // of Process, or "" if it was read from the file
	// cleared is a starting process that has passed the check. It does not replace Process yet,
	// because another member may still refuse it.
	cleared    uint64
	rejected   string // the reason
	rejectedAt time.Time
}

// logMark is how far a replica has been.
type logMark struct {
	Number uint64
	raftgroup.Position
	Applied uint64 // was committed, so no later term truncates it
}

// raise merges a mark into the history. Replica numbers only grow.
func (h *peerHistory) raise(shard uint32, mark logMark) {
	old := h.Logs[shard]
	if mark.Number < old.Number {
		return
	}
	if mark.Number == old.Number {
		mark.Applied = max(mark.Applied, old.Applied)
		if old.Covers(mark.Position) {
			mark.Position = old.Position
		}
	}
	if h.Logs == nil {
		h.Logs = make(map[uint32]logMark)
	}
	h.Logs[shard] = mark
}

// outdated describes a log that is behind the history, or returns "".
func (h *peerHistory) outdated(logs []logEnd) string {
	for _, end := range logs {
		mark := h.Logs[end.Shard]
		if mark.Number == end.Number && (!end.Covers(mark.Position) || end.Last < mark.Applied) {
			return fmt.Sprintf("its log of shard %d ends at entry %d in term %d, but had reached entry %d in term %d",
				end.Shard, end.Last, end.Term, max(mark.Last, mark.Applied), mark.Term)
		}
	}
	return ""
}

// Accept implements peer.RaftGate.
func (d *duplicateDetector) Accept(ctx context.Context, node string, introduction []byte) error {
	var p presence
	if err := meta.DecodeMessage(introduction, &p); err != nil {
		return err
	}
	p.Starting = false
	if reply := d.check(ctx, node, &p); reply.Refused != "" {
		return fmt.Errorf("refused a process of node %s: %s", node, reply.Refused)
	}
	return nil
}

func (d *duplicateDetector) serve(ctx context.Context, from string, p presence) (presenceReply, error) {
	if from == d.n.cfg.NodeID || p.Process == 0 {
		return presenceReply{Process: d.self.Process}, nil
	}
	return d.check(ctx, from, &p), nil
}

// check decides whether a process may run as another node. A process that is past its start then
// replaces its predecessor.
func (d *duplicateDetector) check(ctx context.Context, node string, p *presence) presenceReply {
	reply := presenceReply{Process: d.self.Process}
	var rival string
	if d.processOf(node) != p.Process {
		rival = d.findRival(ctx, node, p)
		d.updatePeers()
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	h := d.historyLocked(node)
	if h.Process == p.Process {
		h.address = p.Peer
		return reply
	}
	outdated := h.outdated(p.Replicas)
	reply.Refused = cmp.Or(outdated, rival)
	reply.Outdated = outdated != ""
	switch {
	case reply.Refused != "":
		if time.Since(h.rejectedAt) > time.Minute { // Raft redials a refused process without pause.
			d.n.cfg.Logger.Error("refused a second process of a node", "node", node, "from", p.Peer, "reason", reply.Refused)
			h.rejectedAt = time.Now()
		}
		h.rejected = reply.Refused
	case p.Starting:
		h.cleared = p.Process
	default:
		h.Process = p.Process
		h.address = p.Peer
		introduction, _ := meta.EncodeMessage(p) // It was just decoded.
		d.n.port.CloseRaftExcept(node, introduction)
	}
	return reply
}

// findRival describes another process that runs as the node, or returns "".
func (d *duplicateDetector) findRival(ctx context.Context, node string, p *presence) string {
	d.mu.Lock()
	h := *d.historyLocked(node)
	d.mu.Unlock()
	address := h.address
	if address == "" && p.Starting {
		address = d.n.members.AddressOf(node)
	}
	// No other process can listen at the address that a starting process has just bound.
	justBound := p.Starting && address == p.Peer
	if p.Process == h.cleared || address == "" || justBound {
		return ""
	}
	// A failed call counts as "no other process". So it must not fail merely because of a dial from
	// before the original restarted: the copy would be accepted in the original's place.
	d.n.port.ResetBackoff(node, address)
	other, err := d.call(ctx, node, address, presence{}) // Process 0 only requests the number.
	if err != nil || other.Process == p.Process {
		return ""
	}
	return "another process runs as node " + node + " at " + address
}

func (d *duplicateDetector) historyLocked(node string) *peerHistory {
	if d.peers[node] == nil {
		d.peers[node] = new(peerHistory)
	}
	return d.peers[node]
}

// processOf returns the accepted process of a node, or 0.
func (d *duplicateDetector) processOf(node string) uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.historyLocked(node).Process
}

// recentRejection returns why a process of a node was recently rejected, or "".
func (d *duplicateDetector) recentRejection(node string) string {
	d.mu.Lock()
	defer d.mu.Unlock()
	if h := d.peers[node]; h != nil && time.Since(h.rejectedAt) < rejectionTTL {
		return h.rejected
	}
	return ""
}

// updatePeers adds to the histories. Raft messages are exact, but pass only between a leader and
// its followers. Status reports are up to a second old, but every node gets them.
func (d *duplicateDetector) updatePeers() {
	select {
	case <-d.passed:
	default:
		return // The groups may not be open yet, and have had no traffic.
	}
	reports := d.n.nodeReports()
	retired := d.n.members.Table().Retired
	d.mu.Lock()
	defer d.mu.Unlock()
	maps.DeleteFunc(d.peers, func(node string, _ *peerHistory) bool { return slices.Contains(retired, node) })
	for node, h := range d.peers {
		if report := reports[node]; report.Process == h.Process {
			for _, r := range report.Replicas {
				h.raise(r.Shard, logMark{r.Number, raftgroup.Position{Term: r.Term}, r.Applied})
			}
		}
		for shard := range uint32(d.n.id.Shards + 1) {
			if group := d.n.groups.Group(shard); group != nil {
				for number, at := range group.Positions(node) {
					h.raise(shard, logMark{Number: number, Position: at})
				}
			}
		}
	}
}

// savePeers writes the histories if they have changed, so that they outlast a restart of all nodes.
func (d *duplicateDetector) savePeers() {
	d.updatePeers()
	d.mu.Lock()
	peers := maps.Clone(d.peers)
	maps.DeleteFunc(peers, func(_ string, h *peerHistory) bool { return h.Process == 0 })
	content, _ := json.Marshal(peers) // cannot fail
	d.mu.Unlock()
	if len(peers) == 0 || string(content) == d.savedPeers {
		return
	}
	if err := writeDurably(filepath.Join(d.n.cfg.DataDir, peersFile), content); err != nil {
		d.n.cfg.Logger.Warn("cannot save the log positions of the other nodes", "error", err)
		return
	}
	d.savedPeers = string(content)
}

// readPeers returns the saved histories, or none if the file is missing or unusable.
func (n *Node) readPeers() map[string]*peerHistory {
	var saved map[string]peerHistory
	peers := make(map[string]*peerHistory)
	if err := readJSON(n.cfg.DataDir, peersFile, &saved); err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			n.cfg.Logger.Warn("ignoring the saved log positions of the other nodes", "error", err)
		}
		return peers
	}
	for node, h := range saved {
		peers[node] = &h
	}
	return peers
}
