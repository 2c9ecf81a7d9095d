package e2e

import (
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast/api/operator"
	"holdfast/cmd/holdfast/fleettest"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
	"holdfast/wal/fusetest"
)

// stallExit is longer than an fsync on a busy machine.
const stallExit = 10 * time.Second

// A leader whose disk hangs must exit with code 4. Other nodes take over, and the node rejoins once
// the disk works.
func TestLeadersDiskStalls(t *testing.T) {
	longtest.Skip(t, wholeProcesses)
	t.Parallel()
	disk := fusetest.Mount(t)
	f := startOnFUSE(t, disk.Dir(), fleettest.Options{})
	skus := f.CreateSKUs(4, ampleStock)
	leadAllShards(t, f, f.Nodes[0])
	load := f.Load(fleettest.LoadConfig{SKUs: skus})
	f.AwaitSales(skus, 20)
	node := f.Nodes[0]
	released := make(chan struct{})
	release := sync.OnceFunc(func() { close(released) })
	t.Cleanup(release)
	node.MarkDown()
	disk.SetHook(func(op fusetest.Op) fusetest.Fault {
		if op.Kind == fusetest.Sync && strings.HasSuffix(op.Name, ".wal") {
			return fusetest.Fault{Until: released}
		}
		return fusetest.Fault{}
	})
	stalled := time.Now()
	waittest.Until(t, "the node reports the stall", func() bool {
		return strings.Contains(node.Log(), "holdfast: wal: failed: wal: disk stalled")
	})
	ended := time.Since(stalled)
	// the first clients may all be stuck on the failed node
	others := f.Load(fleettest.LoadConfig{SKUs: skus})
	f.AwaitSales(skus, 20)
	gap := f.Stats.LongestGap(skus, stalled)
	// The kernel keeps the process and its sockets until the fsync returns.
	release()
	waittest.Receive(t, "the node exits", node.Process().Done())
	if code := node.Process().ExitCode(); code != 4 {
		t.Errorf("exit code %d", code)
	}
	disk.SetHook(nil)
	node.Restart()
	f.AwaitSettled()
	others.Stop()
	load.Stop()
	f.Audit()
	checkResponses(t, f)
	t.Logf("it gave up after %s; no sale for %s", ended.Round(time.Millisecond), gap)
}

// A node is paused during an fsync for longer than --disk-stall-exit.
func TestPauseIsNotADiskStall(t *testing.T) {
	longtest.Skip(t, wholeProcesses)
	t.Parallel()
	disk := fusetest.Mount(t)
	f := startOnFUSE(t, disk.Dir(), fleettest.Options{Nodes: 1, Shards: 1})
	skus, node := f.CreateSKUs(1, ampleStock), f.Nodes[0]
	load := f.Load(fleettest.LoadConfig{SKUs: skus})
	f.AwaitSales(skus, 20)
	syncing, released := make(chan struct{}), make(chan struct{})
	begun := sync.OnceFunc(func() { close(syncing) })
	release := sync.OnceFunc(func() { close(released) })
	t.Cleanup(release)
	disk.SetHook(func(op fusetest.Op) fusetest.Fault {
		if op.Kind != fusetest.Sync || !strings.HasSuffix(op.Name, ".wal") {
			return fusetest.Fault{}
		}
		begun()
		return fusetest.Fault{Until: released}
	})
	waittest.Receive(t, "an fsync starts", syncing)
	node.Pause()
	<-time.After(stallExit + 500*time.Millisecond)
	disk.SetHook(nil)
	release()
	node.Resume()
	f.AwaitSales(skus, 20)
	load.Stop()
	f.Audit()
	if strings.Contains(node.Log(), "disk stalled") {
		t.Error("the node mistook its pause for a disk stall")
	}
}

// startOnFUSE puts the first node's data directory on a file system that the test serves.
func startOnFUSE(t *testing.T, mount string, opts fleettest.Options) *fleettest.Fleet {
	opts.Args, opts.ReadOrders = []string{"--disk-stall-exit", stallExit.String()}, readOrdersInSubprocess
	opts.Configure = func(n *fleettest.Node) {
		if n.Index == 0 {
			n.DataDir = filepath.Join(mount, "data")
		}
	}
	return fleettest.Start(t, opts)
}

func leadAllShards(t *testing.T, f *fleettest.Fleet, n *fleettest.Node) {
	t.Helper()
	f.Await(n.ID+" leads all shards", func() (pending error) {
		for _, s := range f.Shards() {
			if s.Leader != n.ID {
				_, err := operator.Transfer(t.Context(), n.Client, s.ID, n.ID)
				pending = fmt.Errorf("shard %d is led by %q; transfer error: %v", s.ID, s.Leader, err)
			}
		}
		return pending
	})
}
