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
		cfg.DataDir = ts.MkAbs(dir)
		cfg.NodeID = site + "1"
		cfg.Site = site
		cfg.Join = join
		cfg.Shards = 1
		cfg.HTTP = anyPort
		cfg.Admin = anyPort
		cfg.Peer = anyPort
		cfg.WALSegmentBytes = 4 << 20
		cfg.DiskStallExit = time.Minute
		cfg.JoinTimeout = waittest.Patience
		n, err := node.Open(ctx, cfg)
		ts.Check(err)
		return n
	}
	primary := open(args[0]+"-primary", "east")
	defer primary.Close()
	standby := open(args[0], "west", primary.Addrs().Peer)
	defer standby.Close()
	for id := range uint32(2) {
		want, groups := primary.Inside().Groups.Group(id).CommitIndex(), standby.Inside().Groups
		for groups.Group(id) == nil || groups.Group(id).CommitIndex() < want {
			ts.Check(ctx.Err())
			<-time.After(20 * time.Millisecond)
		}
	}
}
