package node

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"holdfast/api/transport"
	"holdfast/cluster/peer"
	"holdfast/internal/vfs"
)

const (
	// filesPerShard allows for the snapshots and the change feed of one replica.
	filesPerShard = 8
	// otherFiles allows for the database, the audit log, a backup and outgoing HTTP requests.
	otherFiles = 128
)

// connLimit is the connection limit of one HTTP listener.
type connLimit struct {
	bound string
	conns *int
}

func (c *Config) connLimits() []connLimit {
	limits := []connLimit{{"max-conns", &c.MaxConns}, {"max-admin-conns", &c.MaxAdminConns}}
	if c.WaitingRoom != "" {
		limits = append(limits, connLimit{"max-waiting-room-conns", &c.MaxWaitingRoomConns})
	}
	return limits
}

// ownFiles returns the file descriptors that the node needs for everything but HTTP clients. Peer
// connections count twice, once for each direction. Each admin connection can read a file of the
// change feed.
func (c *Config) ownFiles(shards int) int64 {
	segments := c.WALHardBytes / c.WALSegmentBytes
	return segments + int64(2*peer.MaxConns(shards)+filesPerShard*(shards+1)+c.MaxAdminConns+otherFiles)
}

func (c *Config) neededFiles(shards int) int64 {
	need := c.ownFiles(shards)
	for _, l := range c.connLimits() {
		need += int64(*l.conns + transport.SpareFiles)
	}
	return need
}

// OpenFilesNeeded returns the open-file limit below which a node lowers its connection limits.
func (c Config) OpenFilesNeeded() int64 {
	c = c.withDefaults()
	return c.neededFiles(c.Shards)
}

// budgetOpenFiles lowers the connection limits until all listeners together cannot take the file
// descriptors of the log, the snapshots, the feed, the database or the peers.
func (n *Node) budgetOpenFiles() error {
	c := &n.cfg
	have := c.World.OpenFiles
	need := c.neededFiles(n.id.Shards)
	if have == 0 || have >= need {
		return nil
	}
	// ownFiles is the worst case of a large cluster with a full log. Reserving at most half keeps a
	// node usable under a small limit, such as 1,024.
	limits := c.connLimits()
	left := int(have-min(c.ownFiles(n.id.Shards), have/2)) - len(limits)*transport.SpareFiles
	if left < len(limits) {
		return configError("the open-file limit of %d leaves no room for connections: "+
			"raise it to %d with LimitNOFILE or ulimit -n", have, need)
	}
	// The listeners get equal parts, and a small listener passes on what it does not need.
	slices.SortStableFunc(limits, func(a, b connLimit) int { return cmp.Compare(*a.conns, *b.conns) })
	attrs := []any{"limit", have, "needed", need}
	for i, l := range limits {
		*l.conns = min(*l.conns, left/(len(limits)-i))
		left -= *l.conns
		attrs = append(attrs, l.bound, *l.conns)
	}
	c.Logger.Warn("the open-file limit is too low, so the node uses these connection limits; "+
		"raise it with LimitNOFILE or ulimit -n", attrs...)
	return nil
}

// openFilesError adds the next step to an error that vfs.IsOutOfFiles.
type openFilesError struct{ error }

func (e openFilesError) Error() string {
	return fmt.Sprintf("node: out of file descriptors; the data is intact: raise the open-file limit "+
		"(LimitNOFILE, ulimit -n or the sysctl fs.file-max) and start again: %v", e.error)
}

func (e openFilesError) Unwrap() error { return e.error }

// explainOpenFiles wraps an error that vfs.IsOutOfFiles, unless it is already wrapped.
func explainOpenFiles(err error) error {
	if _, explained := errors.AsType[openFilesError](err); explained || !vfs.IsOutOfFiles(err) {
		return err
	}
	return openFilesError{err}
}
