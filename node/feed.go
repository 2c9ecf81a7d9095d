package node

import (
	"fmt"
	"path/filepath"

	"holdfast/feed"
)

// openFeed recovers the feed's files, so that the replay of the log can continue them (rule R30).
func (n *Node) openFeed() (err error) {
	c := &n.cfg
	cfg := feed.Config{
		Dir: filepath.Join(c.DataDir, "feed"), Bytes: c.FeedBytes, Age: c.FeedAge, Shards: n.id.Shards,
		PendingBytes: min(c.MemoryLimit/8, feed.DefaultPendingBytes),
		FS:           c.World.FeedFS, Now: c.World.Now, Logger: c.Logger, Registerer: n.registry,
	}
	if n.feed, err = feed.Open(cfg); err != nil {
		return fmt.Errorf("%w: %w; deleting %s loses only this node's copy of the change feed", ErrDataDir, err, cfg.Dir)
	}
	return nil
}

// Feed returns the node's copy of the change feed, or nil if it is disabled.
func (n *Node) Feed() *feed.Store { return n.feed }
