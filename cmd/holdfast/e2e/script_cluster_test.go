package e2e

import (
	"bytes"
	"context"
	"errors"
	"net/http/httptest"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"holdfast/api"
	"holdfast/api/apitest"
	"holdfast/client"
	"holdfast/cluster/meta"
	"holdfast/cluster/meta/metatest"
	"holdfast/cmd/holdfast/node"
	"holdfast/internal/testkit/waittest"
	"holdfast/stock"
)

// trouble holds the faults that a script can inject.
var trouble = map[string]func(c *apitest.Cluster, o *meta.Overview, shards []meta.ShardStatus){
	"dead": func(_ *apitest.Cluster, o *meta.Overview, shards []meta.ShardStatus) {
		o.Nodes[2].State, o.Nodes[2].ClockOffsetMS = meta.StatusUnreachable, nil
		shards[0].Replicas[2].Down = "its node does not answer"
	},
	"standby": func(_ *apitest.Cluster, o *meta.Overview, shards []meta.ShardStatus) {
		metatest.AddStandby(o, shards)
		shards[1].Replicas[0].Trailing, shards[1].Replicas[0].LagMS = 7, 1500
	},
	"stalled": func(c *apitest.Cluster, _ *meta.Overview, _ []meta.ShardStatus) { c.Stalled = true },
	"broken":  func(c *apitest.Cluster, _ *meta.Overview, _ []meta.ShardStatus) { c.Broken = true },
	"cut": func(c *apitest.Cluster, _ *meta.Overview, _ []meta.ShardStatus) {
		c.Archive = c.Archive[:len(c.Archive)-512]
	},
	"odd": func(c *apitest.Cluster, _ *meta.Overview, _ []meta.ShardStatus) {
		c.Archive = c.Archive[1024:] // without its manifest
	},
	"last_voter": func(c *apitest.Cluster, _ *meta.Overview, _ []meta.ShardStatus) {
		c.Refuse = meta.Refusal{Code: meta.LastVoter, Text: "that is the last voter of shard 1",
			Hint: "add a node and wait for its change to end, then try again"}
	},
	"leaderless": func(c *apitest.Cluster, _ *meta.Overview, _ []meta.ShardStatus) { c.Refuse.Code = meta.NoLeader },
	"unknown": func(c *apitest.Cluster, _ *meta.Overview, _ []meta.ShardStatus) {
		c.Refuse.Code = meta.OutcomeUnknown
	},
}

// fakecluster [TROUBLE...] starts a server with a cluster of three nodes, and points --admin-addr
// at it.
func fakeCluster(ts *testscript.TestScript, _ bool, args []string) {
	now := func() meta.Timestamp { return meta.Timestamp{Time: time.Now().Truncate(time.Millisecond)} }
	cluster := apitest.NewCluster(now)
	whole, err := realArchive()
	ts.Check(err)
	cluster.Archive = whole
	for _, name := range args {
		change := trouble[name]
		if change == nil {
			ts.Fatalf("there is no trouble %q", name)
		}
		cluster.Change(func(o *meta.Overview, shards []meta.ShardStatus) { change(cluster, o, shards) })
	}
	core := apitest.NewCore(func() stock.Time { return stock.TimeOf(time.Now()) })
	server, err := api.New(api.Config{Core: core, Cluster: cluster, Monitor: &apitest.Monitor{}, Backup: cluster.Backup, Ready: func() []api.Check { return nil }})
	ts.Check(err)
	listening := httptest.NewServer(server.Admin())
	ts.Defer(listening.Close)
	ts.Setenv("HOLDFAST_ADMIN_ADDR", listening.URL)
	ts.Value(runningKey{}).(*running).cluster = cluster
}

// realArchive is the backup of a node with two shards, one SKU and one held unit.
var realArchive = sync.OnceValues(func() (archive []byte, err error) {
	dir, err := os.MkdirTemp("", "holdfast-backup-*")
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	cfg := node.DefaultConfig()
	cfg.DataDir = dir
	cfg.HTTP = "127.0.0.1:0"
	cfg.Admin = "127.0.0.1:0"
	cfg.Peer = "127.0.0.1:0"
	cfg.Shards = 2
	cfg.WALSegmentBytes = 4 << 20
	cfg.DiskStallExit = time.Minute
	cfg.DrainGrace = 0
	ctx, cancel := context.WithTimeout(context.Background(), waittest.Patience)
	defer cancel()
	n, err := node.Open(ctx, cfg)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, n.Drain(ctx)) }()
	c, err := client.New(client.Config{Addr: "http://" + n.Addrs().HTTP, AdminAddr: "http://" + n.Addrs().Admin})
	if err != nil {
		return nil, err
	}
	if _, err := c.CreateSKU(ctx, client.SKUSpec{SKU: "cup", Stock: 5}); err != nil {
		return nil, err
	}
	if _, err := c.PlaceOrder(ctx, "k1", client.NewOrder{SKU: "cup", User: "ada"}); err != nil {
		return nil, err
	}
	var out bytes.Buffer
	_, err = c.Backup(ctx, &out)
	return out.Bytes(), err
})

// wasasked CALL... checks the operations that the cluster has accepted.
func wasAsked(ts *testscript.TestScript, _ bool, args []string) {
	if got := ts.Value(runningKey{}).(*running).cluster.Calls(); !slices.Equal(got, args) {
		ts.Fatalf("it was asked for %q", got)
	}
}

// nothingin DIR checks that a directory is empty.
func nothingIn(ts *testscript.TestScript, _ bool, args []string) {
	left, err := os.ReadDir(ts.MkAbs(args[0]))
	ts.Check(err)
	if len(left) > 0 {
		ts.Fatalf("there is %q", left[0].Name())
	}
}
