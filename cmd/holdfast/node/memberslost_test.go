package node

import (
	"context"
	"errors"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"

	"holdfast/api/operator"
	"holdfast/client"
	"holdfast/cluster/meta"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
)

// unreachable waits until a node no longer counts as answering.
func (f *fleet) unreachable(via, id string) {
	f.t.Helper()
	waittest.Until(f.t, id+" is missed", func() bool { return !f.node(via).reaches(id) })
}

// fails opens a node that must not open, and returns why.
func (f *fleet) fails(id string, change func(*Config)) error {
	f.t.Helper()
	c := f.config(id)
	if change != nil {
		change(&c)
	}
	ctx := waittest.Context(f.t)
	n, err := Open(ctx, c)
	if err == nil {
		f.t.Fatalf("%s opened: %v", id, n.Close())
	}
	return err
}

// A node that lost its disk cannot rejoin under its id. A new node replaces it, and no order fails.
func TestADeadNodeIsReplaced(t *testing.T) {
	longtest.SkipOutsideGate(t, realCluster)
	t.Parallel()
	f := fleetOf(t, 3, nil)
	c := f.buyers(3, 8, false, "n1", "n2")
	c.awaitOrders(50)
	f.kill("n3")
	if err := os.RemoveAll(f.dir + "/n3"); err != nil {
		t.Fatal(err)
	}
	c.awaitOrders(50)
	f.unreachable("n1", "n3")
	if err := f.fails("n3", nil); !strings.Contains(err.Error(), "n3") || ExitCode(err) != 1 {
		t.Errorf("an empty disk under a known name: exit code %d, %v", ExitCode(err), err)
	}
	f.start("n4")
	f.settle()
	// No quorum depends on the dead node any more, so it can be removed.
	f.remove("n4", "n3")
	f.settle()
	c.awaitOrders(50)
	f.even(4)
	if err := os.RemoveAll(f.dir + "/n3"); err != nil {
		t.Fatal(err)
	}
	if err := f.fails("n3", nil); !strings.Contains(err.Error(), "removed") || ExitCode(err) != 1 {
		t.Errorf("a name that was removed: exit code %d, %v", ExitCode(err), err)
	}
	c.stopAndCheck()
}

// comesBackRemoved starts a node that was removed while it was down. The node must report that in
// /readyz and delete its replicas.
func (f *fleet) comesBackRemoved(id string) {
	f.t.Helper()
	version := f.node("n2").members.Table().Version
	ctx, giveUp := context.WithCancel(context.Background())
	defer giveUp()
	c, done := f.config(id), make(chan struct{})
	go func() {
		defer close(done)
		if n, err := Open(ctx, c); err == nil {
			<-ctx.Done()
			drain(f.t, n)
		} else if !errors.Is(err, context.Canceled) {
			f.t.Error(err)
		}
	}()
	admin, err := client.New(client.Config{AdminAddr: "http://" + c.Admin})
	if err != nil {
		f.t.Fatal(err)
	}
	defer admin.Close()
	waittest.Until(f.t, "it reports that it was removed", func() bool {
		r, err := admin.Ready(ctx)
		return err == nil && !r.Ready && slices.ContainsFunc(r.Checks, func(c client.Check) bool {
			return c.Name == "cluster" && !c.OK && strings.Contains(c.Detail, "removed from the cluster")
		})
	})
	waittest.Until(f.t, "its replicas go", func() bool {
		identity, err := readIdentity(c.DataDir)
		if err != nil {
			f.t.Fatal(err)
		}
		h, err := readManifest(c.DataDir, &identity)
		return err == nil && len(h.all()) == 0
	})
	giveUp()
	<-done
	if now := f.node("n2").members.Table(); now.Version != version || now.Node(id) != nil {
		f.t.Errorf("the table went from %d to %d", version, now.Version)
	}
}

// A node that was removed while it was down does not disturb the cluster when it returns.
func TestANodeRemovedWhileItWasDownComesBack(t *testing.T) {
	longtest.SkipOutsideGate(t, realCluster)
	t.Parallel()
	f := fleetOf(t, 4, nil)
	f.kill("n4")
	f.unreachable("n2", "n4")
	f.remove("n2", "n4")
	f.settle()
	f.comesBackRemoved("n4")
}

// The cluster rejects changes that would lose a quorum or the last voter.
func TestAClusterKeepsItsQuorum(t *testing.T) {
	longtest.SkipOutsideGate(t, realCluster)
	t.Parallel()
	f := fleetOf(t, 1, nil)
	_, err := f.begin("n1", meta.Goal{Kind: meta.RemovingNode, Node: "n1"})
	refused(t, "the last node", err, http.StatusConflict, "invalid_state", "last_voter", "Add a node")
	f.start("n2")
	f.start("n3")
	f.settle()
	f.kill("n3")
	f.unreachable("n1", "n3")
	f.unreachable("n2", "n3")
	_, err = f.begin("n1", meta.Goal{Kind: meta.RemovingNode, Node: "n2"})
	refused(t, "one of two that answer", err, http.StatusConflict, "invalid_state", "quorum_loss", "")
	t.Log(err)
	_, err = f.begin("n2", meta.Goal{Kind: meta.Rebuilding, Node: "n3", Shard: 1})
	refused(t, "rebuild at a node that does not answer", err, http.StatusConflict, "invalid_state", "node_unreachable", "")
	f.start("n3")
	f.settle()
}

// A cluster member ignores a --join list that names another cluster.
func TestANodeOfAnotherClusterStaysThere(t *testing.T) {
	t.Parallel()
	f := fleetOf(t, 1, nil)
	other := fleetOf(t, 1, func(c *Config) { c.NodeID = "x1" })
	addrs := other.node("n1").Addrs()
	other.stop("n1")
	c := other.configs["n1"]
	c.Join = []string{f.node("n1").Addrs().Peer}
	n := open(t, c)
	defer drain(t, n)
	if n.Addrs() != addrs || n.id.ClusterID == f.node("n1").id.ClusterID || len(f.node("n1").members.Table().Nodes) != 1 {
		t.Errorf("%+v", n.id)
	}
	// Its peer port rejects the other cluster.
	_, err := operator.AddNode(t.Context(), f.client("n1"), meta.NewNode{ID: "x1", Peer: addrs.Peer}, false)
	refused(t, "another cluster's node", err, http.StatusNotFound, "node_not_found", "", "--join")
}

// The meta leader can be removed under load.
func TestTheLeaderOfTheMetaGroupIsRemoved(t *testing.T) {
	longtest.SkipOutsideGate(t, realCluster)
	t.Parallel()
	f := fleetOf(t, 4, nil)
	metaLeader := func(via string) (id string) {
		waittest.Until(t, "the meta group has a leader", func() bool {
			id, _, _ = f.node(via).members.Leader(metaGroup)
			return id != ""
		})
		return id
	}
	leader := metaLeader("n1")
	via := "n1"
	if leader == via {
		via = "n2"
	}
	c := f.buyers(3, 8, false, via)
	c.awaitOrders(20)
	f.remove(via, leader)
	f.stop(leader)
	f.settle()
	c.awaitOrders(20)
	if next := metaLeader(via); next == leader {
		t.Errorf("%q leads the meta group after %s was removed", next, leader)
	}
	f.even(4)
	c.stopAndCheck()
}

// An aborted change keeps its completed steps, the leaving node stays, and the next change works.
func TestAChangeIsAborted(t *testing.T) {
	longtest.SkipOutsideGate(t, realCluster)
	t.Parallel()
	f := fleetOf(t, 4, nil)
	var plan meta.PlanResult
	var err error
	for range 10 {
		f.kill("n4") // recently enough that the plan still uses it
		plan, err = f.begin("n1", meta.Goal{Kind: meta.RemovingNode, Node: "n2"})
		if err == nil {
			break
		}
		f.start("n4") // on a busy machine it was already marked unreachable
		f.settle()
	}
	if err != nil {
		t.Fatal(err)
	}
	_, err = operator.Balance(t.Context(), f.client("n1"), false)
	refused(t, "a second change", err, http.StatusConflict, "invalid_state", "change_in_progress", plan.Change)
	abort := func(via string) (meta.ChangeStatus, error) {
		c := f.client(via)
		return acrossElections(t, func() (meta.ChangeStatus, error) { return operator.AbortChange(t.Context(), c, plan.Change) })
	}
	stopped, err := abort("n3")
	if err != nil || stopped.State != meta.Aborted || stopped.ID != plan.Change || stopped.Reason == "" {
		t.Fatalf("%+v %v", stopped, err)
	}
	if again, err := abort("n1"); err != nil || again.State != meta.Aborted {
		t.Errorf("aborted again: %+v %v", again, err)
	}
	if n := f.node("n1").members.Table().Node("n2"); n == nil || n.State == meta.Leaving {
		t.Errorf("%+v", n)
	}
	f.start("n4")
	f.settle()
	f.remove("n1", "n2")
	f.stop("n2")
	f.settle()
	f.even(4)
}
