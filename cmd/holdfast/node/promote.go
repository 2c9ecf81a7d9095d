// This file turns the stopped nodes of a standby site into a new cluster, and stops the nodes of
// the cluster that was replaced.

package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"holdfast/cluster/backup"
	"holdfast/cluster/meta"
)

const (
	// probeTimeout is how long a node of the lost site has to accept a connection.
	probeTimeout = 3 * time.Second
	// maxReplaced is how many site promotions in a row a cluster remembers.
	maxReplaced = 16
)

var (
	// ErrReachable means that the site that a promotion would replace may still be selling.
	ErrReachable = errors.New("node: the old cluster is still reachable")
	// ErrReplaced means that the node's cluster has lost its place to a promoted standby site.
	ErrReplaced = errors.New("node: this cluster was replaced")
)

// StandbySite is the data directories of stopped standby nodes. It only reads them, and their nodes
// cannot start until Close. To promote the site, call CheckUnreachable, Backup and Promote.
type StandbySite struct {
	// Table is the newest one on the disks.
	Table *meta.Table
	// First is the node of the first directory, which becomes the first node of the new cluster.
	First meta.Node

	cfg     Config
	disks   *backup.Offline
	stopped []string // the nodes of the directories
}

// OpenStandbySite opens one or more directories. cfg.DataDir is the directory of the new cluster.
func OpenStandbySite(ctx context.Context, dirs []string, cfg Config) (*StandbySite, error) {
	s := &StandbySite{cfg: cfg.withDefaults()}
	for _, dir := range dirs {
		id, err := readIdentity(dir)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			return nil, dirError(dir, "it has no node.json: pass the --data-dir of a standby node with --from")
		case err != nil:
			return nil, err
		case id.ReplacedBy != "":
			return nil, id.replacedError(dir)
		}
		s.stopped = append(s.stopped, id.NodeID)
	}
	s.disks = &backup.Offline{Version: cfg.Build.Version, Now: time.Now()}
	err := openDisks(s.disks, dirs)
	if err == nil {
		err = s.readTable(ctx, dirs[0])
	}
	if err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

func (s *StandbySite) readTable(ctx context.Context, dir string) (err error) {
	s.Table, err = s.disks.Table(ctx)
	if err != nil {
		return err
	}
	first := s.Table.Node(s.stopped[0])
	switch {
	case first == nil:
		return dirError(dir, "its node %s is not a member of the cluster: pass the directory of another standby node",
			s.stopped[0])
	case !s.Table.IsStandby(first.ID) && !s.inSwitch():
		return dirError(dir, "its node %s is not a standby, because %s is the primary site: start the node again; "+
			"if the site has lost its majority, use 'holdfast cluster backup --from' and 'holdfast cluster restore'",
			first.ID, first.Site)
	}
	s.First = *first
	s.cfg.NodeID = first.ID
	return nil
}

// inSwitch reports whether the last planned switch is unfinished. Both sites may then have voters,
// so either one may need a promotion, whichever is the primary site.
func (s *StandbySite) inSwitch() bool {
	for _, change := range slices.Backward(s.Table.Changes) {
		if change.Kind == meta.Switching {
			return change.State != meta.Completed
		}
	}
	return false
}

// Close releases the directories.
func (s *StandbySite) Close() error { return closeDisks(s.disks) }

// CheckUnreachable returns ErrReachable if another node accepts a connection. It sends nothing, so
// a hung process counts: it may continue at any time. So does a standby node, because it may have
// been promoted already.
func (s *StandbySite) CheckUnreachable(ctx context.Context) error {
	reachable := make([]string, len(s.Table.Nodes))
	var probes sync.WaitGroup
	for i, member := range s.Table.Nodes {
		if slices.Contains(s.stopped, member.ID) {
			continue
		}
		probes.Go(func() {
			conn, err := s.dial(ctx, member.Peer)
			if err == nil {
				_ = conn.Close()
				reachable[i] = fmt.Sprintf("node %s of site %s accepts connections at %s", member.ID, member.Site, member.Peer)
			}
		})
	}
	probes.Wait()
	reachable = slices.DeleteFunc(reachable, func(text string) bool { return text == "" })
	if len(reachable) > 0 {
		return fmt.Errorf("%w: %s", ErrReachable, strings.Join(reachable, "; "))
	}
	return ctx.Err()
}

func (s *StandbySite) dial(ctx context.Context, address string) (net.Conn, error) {
	if s.cfg.World.Dial != nil {
		return s.cfg.World.Dial(ctx, address, probeTimeout)
	}
	return (&net.Dialer{Timeout: probeTimeout}).DialContext(ctx, "tcp", address)
}

// Backup writes the archive of the site; see backup.Offline.
func (s *StandbySite) Backup(ctx context.Context, to io.Writer) ([]backup.Source, error) {
	return s.disks.Write(ctx, to)
}

// Promote restores the archive from Backup as a cluster that replaces the old one.
func (s *StandbySite) Promote(ctx context.Context, archive io.ReadSeeker) (Restored, error) {
	return restoreArchive(ctx, archive, s.cfg, s)
}

// recordPromotion adds all that distinguishes a promotion from a plain restore.
func (s *StandbySite) recordPromotion(id *Identity) {
	replaced := append([]string{fmt.Sprintf("%x", s.Table.ID)}, id.Origin.Replaced...)
	id.Site = s.First.Site
	id.Origin.Replaced = replaced[:min(len(replaced), maxReplaced)]
}

// replaces implements peer.Config.Replaces. The founder accepts connections before it has a table.
func (n *Node) replaces(cluster [16]byte) bool {
	id := fmt.Sprintf("%x", cluster)
	return slices.Contains(n.id.Origin.Replaced, id) || slices.Contains(n.members.Table().Replaced, id)
}

// stopReplaced implements peer.Config.OnReplaced. Only a member can stop the node, and not a
// removed node that still has its certificate. The verdict is stored, because that member may be
// unreachable at the next start.
func (n *Node) stopReplaced(by string) {
	if n.members.Table().Node(by) == nil {
		return
	}
	n.replaced.Lock()
	defer n.replaced.Unlock()
	if n.replaced.err != nil {
		return
	}
	n.duplicates.leaveRaft()
	dir := n.cfg.DataDir
	id, err := readIdentity(dir) // n.id belongs to the goroutine that opens the node.
	id.ReplacedBy = by
	if err == nil {
		err = id.write(dir)
	}
	n.replaced.err = errors.Join(id.replacedError(dir), err)
	n.fail(n.replaced.err)
}

// checkReplaced returns the error with which stopReplaced has stopped the node, or nil.
func (n *Node) checkReplaced() error {
	n.replaced.Lock()
	defer n.replaced.Unlock()
	return n.replaced.err
}

func (id *Identity) replacedError(dir string) error {
	return fmt.Errorf("%w: a standby site was promoted, and node %s belongs to the new cluster: keep %s, and pass the "+
		"directories of all old nodes to 'holdfast cluster lost'; then start this node with an empty --data-dir and --join",
		ErrReplaced, id.ReplacedBy, dir)
}

// Lost compares the directories of an old site's stopped nodes with the archive of a promotion;
// see backup.Offline.Lost. It only reads them, and accepts those of a cluster that was replaced.
func Lost(ctx context.Context, archive io.Reader, dirs []string) (loss *backup.Loss, err error) {
	o := new(backup.Offline)
	defer func() { err = errors.Join(err, closeDisks(o)) }()
	if err := openDisks(o, dirs); err != nil {
		return nil, err
	}
	return o.Lost(ctx, contextReader{ctx, archive})
}
