package e2e

import (
	"context"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"holdfast/cmd/holdfast/node"
	"holdfast/internal/testkit/waittest"
)

// standbydir DIR writes the data directory of a standby node whose primary site has stopped.
func standbyDir(ts *testscript.TestScript, _ bool, args []string) {
	ctx, cancel := context.WithTimeout(context.Background(), waittest.Patience)
	defer cancel()
	open := func(dir, site string, join ...string) *node.Node {
		cfg := node.DefaultConfig()
		cfg.DataDir, cfg.NodeID, cfg.Site, cfg.Join, cfg.Shards = ts.MkAbs(dir), site+"1", site, join, 1
		cfg.HTTP, cfg.Admin, cfg.Peer = anyPort, anyPort, anyPort
		cfg.WALSegmentBytes, cfg.DiskStallExit, cfg.JoinTimeout = 4<<20, time.Minute, waittest.Patience
		n, err := node.Open(ctx, cfg)
		ts.Check(err)
		return n
	}
	primary := open(args[0]+"-primary", "east")
	defer primary.Close()
	standby := open(args[0], "west", primary.Addrs().Peer)
	defer standby.Close()
	for id := range uint32(2) {
		want, groups := primary.Inside().Cluster.Group(id).CommitIndex(), standby.Inside().Cluster
		for groups.Group(id) == nil || groups.Group(id).CommitIndex() < want {
			ts.Check(ctx.Err())
			<-time.After(20 * time.Millisecond)
		}
	}
}
