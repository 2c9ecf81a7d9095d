package e2e

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/api/operator"
	"holdfast/cluster/meta"
	"holdfast/cmd/holdfast/fleettest"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
)

var fleetJoins = flag.Int("fleetjoins", 3, "how often TestKilledWhileItJoins kills a node at a random time")

// A node is killed at several stages of joining and restarted with the same flags. It must end up
// as one complete member.
func TestKilledWhileItJoins(t *testing.T) {
	longtest.Skip(t, wholeProcesses)
	t.Parallel()
	f := fleettest.Start(t, fleettest.Options{Nodes: 2})
	skus := f.CreateSKUs(4, ampleStock)
	load := f.Load(fleettest.LoadConfig{SKUs: skus})
	f.AwaitSales(skus, 50)
	n := f.Add()
	file := func(name string) string { return filepath.Join(n.DataDir, name) }
	for _, moment := range []struct {
		name  string
		holds func() bool
	}{
		{"it has an identity", func() bool { return exists(file("node.json")) }},
		{"it is a member", func() bool { return isMember(t, f.Nodes[0], n.ID) }},
		{"its first replica is recorded", func() bool { return exists(file("replicas.json")) }},
		{"its first replica has a snapshot directory", func() bool { return exists(file("snapshots/shard-1")) }},
	} {
		n.StartAndKillWhen(moment.name, moment.holds)
	}
	for range *fleetJoins {
		at := time.Now().Add(rand.N(1500 * time.Millisecond))
		n.StartAndKillWhen("a random delay passed", func() bool { return time.Now().After(at) })
	}
	n.Restart()
	f.AwaitSettled()
	f.AwaitSales(skus, 20)
	load.Stop()
	f.Audit()
	checkResponses(t, f)
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

func isMember(t *testing.T, via *fleettest.Node, id string) bool {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	o, err := operator.Cluster(ctx, via.Client)
	for _, n := range o.Nodes {
		if err == nil && n.ID == id {
			return true
		}
	}
	return false
}

// The meta leader, which drives the change, is killed up to twice while a node joins. Its successor
// must finish the change.
func TestMetaLeaderKilledWhileANodeJoins(t *testing.T) {
	longtest.Skip(t, wholeProcesses)
	t.Parallel()
	f := fleettest.Start(t, fleettest.Options{})
	skus := f.CreateSKUs(4, ampleStock)
	load := f.Load(fleettest.LoadConfig{SKUs: skus})
	f.AwaitSales(skus, 50)
	killed := 0
	for range 3 { // adds another node if the change ended too quickly
		n := f.Add()
		joins := make(chan error, 1)
		go func() { joins <- n.Start(waittest.Context(t)) }()
		for driver := driverOf(t, f, n.ID); driver != nil && killed < 2; driver = driverOf(t, f, n.ID) {
			driver.Kill()
			killed++
			f.AwaitSales(skus, 10)
			driver.Restart()
		}
		if err := <-joins; err != nil {
			t.Fatal(err)
		}
		f.AwaitSettled()
		if killed > 0 {
			break
		}
	}
	load.Stop()
	f.Audit()
	checkResponses(t, f)
	if killed == 0 {
		t.Error("no leader was killed during a change")
	}
	t.Logf("%d drivers killed", killed)
}

// driverOf waits for the change that adds a node and returns the meta leader. It returns nil if the
// change has ended.
func driverOf(t *testing.T, f *fleettest.Fleet, id string) (driver *fleettest.Node) {
	about := func(c meta.ChangeStatus) bool { return c.Node == id }
	f.Await("the change begins", func() error {
		o, err := operator.Cluster(t.Context(), f.Nodes[0].Client)
		driver = nil
		switch leader := f.LiveNode(o.Meta.Leader); {
		case err == nil && slices.ContainsFunc(o.Ended, about):
			return nil
		case err == nil && slices.ContainsFunc(o.Changes, about) && leader != nil:
			driver = leader
			return nil
		}
		return fmt.Errorf("%+v, %v", o, err)
	})
	return driver
}

// A node that lost its disk may have acknowledged entries it no longer has, so its old ID is
// rejected. The recovery steps in the error message must work.
func TestLostDiskIsRefused(t *testing.T) {
	longtest.Skip(t, wholeProcesses)
	t.Parallel()
	f := fleettest.Start(t, fleettest.Options{})
	skus := f.CreateSKUs(4, ampleStock)
	load := f.Load(fleettest.LoadConfig{SKUs: skus})
	f.AwaitSales(skus, 20)
	lost := f.Nodes[2]
	lost.Kill()
	if err := os.RemoveAll(lost.DataDir); err != nil {
		t.Fatal(err)
	}
	began := time.Now()
	code, stderr := runFailing(t, lost.Args()...)
	if code != 1 || !strings.Contains(stderr, "holdfast cluster remove "+lost.ID) {
		t.Errorf("exit code %d: %s", code, stderr)
	}
	t.Logf("refused after %s: %s", time.Since(began).Round(time.Millisecond), stderr)
	if code, again := runFailing(t, lost.Args()...); code != 1 {
		t.Errorf("a second time: exit code %d: %s", code, again)
	}
	removeNode(t, f, f.Nodes[0], lost.ID)
	f.Add().Restart()
	f.AwaitSettled()
	f.AwaitSales(skus, 20)
	load.Stop()
	f.Audit()
	checkResponses(t, f)
}

// removeNode removes a member and waits until the change has completed. It repeats the request,
// which fails while the meta group has no leader.
func removeNode(t *testing.T, f *fleettest.Fleet, via *fleettest.Node, id string) {
	t.Helper()
	requested := false
	f.Await(id+" is removed", func() error {
		var requestErr error
		if !requested {
			_, requestErr = operator.RemoveNode(t.Context(), via.Client, id, false)
			requested = requestErr == nil
		}
		o, err := operator.Cluster(t.Context(), via.Client)
		completed := slices.ContainsFunc(o.Ended, func(c meta.ChangeStatus) bool {
			return c.Node == id && c.Kind == meta.RemovingNode && c.State == meta.Completed
		})
		if !completed || len(o.Changes) > 0 || isMember(t, via, id) {
			return fmt.Errorf("%+v, %v", o, errors.Join(requestErr, err))
		}
		return nil
	})
}
