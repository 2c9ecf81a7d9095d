package membership

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/cluster/meta"
	"holdfast/cluster/peer"
	"holdfast/internal/testkit/logtest"
)

// emptyNodes are nodes without a cluster that reach each other by address.
type emptyNodes struct {
	mu sync.Mutex
	// up holds the join response of each address.
	up      map[string]func() any
	created []string
}

func (e *emptyNodes) ask(_ context.Context, address string, _ []byte) ([]byte, error) {
	<-time.After(time.Millisecond)
	e.mu.Lock()
	answer := e.up[address]
	e.mu.Unlock()
	if answer == nil {
		return nil, errLost
	}
	return meta.EncodeMessage(answer())
}

func (e *emptyNodes) set(address string, answer func() any) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.up[address] = answer
}

// run joins or creates a cluster.
func (e *emptyNodes) run(t *testing.T, ctx context.Context, id string, incarnation uint64, join []string, all *meta.Table) error {
	self := emptyNode(id, incarnation, join...)
	e.set(id+":1", func() any { s := self(); return &s })
	_, err := Join(ctx, JoinConfig{
		Request: meta.AddNode{Node: id, Incarnation: incarnation, Addresses: meta.Addresses{Peer: id + ":1"}, Binary: build()},
		Send:    e.ask, Self: self, Timeout: time.Minute,
	})
	if _, creates := errors.AsType[*CreateError](err); creates {
		e.mu.Lock()
		e.created = append(e.created, id)
		e.mu.Unlock()
		e.set(id+":1", func() any { return &joinResponse{Outcome: meta.Outcome{Code: meta.OK}, Table: all} })
		return nil
	}
	return err
}

// Nodes that start with the same list, in any order and with crashes, create exactly one cluster.
func TestSameListCreatesOneCluster(t *testing.T) {
	for seed := range uint64(50) {
		synctest.Test(t, func(t *testing.T) {
			dice := rand.New(rand.NewPCG(seed, 14))
			ids := []string{"n1", "n2", "n3", "n4", "n5"}[:1+dice.IntN(5)]
			all, join := &meta.Table{ID: clusterID, Shards: make([]meta.Placement, 2)}, []string(nil)
			for _, id := range ids {
				all.Nodes = append(all.Nodes, meta.Node{ID: id})
				join = append(join, id+":1")
			}
			e := &emptyNodes{up: make(map[string]func() any)}
			var wg sync.WaitGroup
			for i, id := range ids {
				late, crash := time.Duration(dice.IntN(5000))*time.Millisecond, time.Duration(dice.IntN(3000))*time.Millisecond
				wg.Go(func() {
					<-time.After(late)
					ctx, cancel := context.WithTimeout(t.Context(), crash)
					err := e.run(t, ctx, id, uint64(i+1), join, all)
					cancel()
					if err != nil {
						e.set(id+":1", nil)
						<-time.After(late)
						err = e.run(t, t.Context(), id, uint64(i+1), join, all)
					}
					if err != nil {
						t.Errorf("seed %d: %s: %v", seed, id, err)
					}
				})
			}
			wg.Wait()
			if !slices.Equal(e.created, ids[:1]) {
				t.Errorf("seed %d: created by %v", seed, e.created)
			}
		})
	}
}

func TestSharedAddressCreatesNoCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const shared = "all:1"
		began, asked := time.Now(), 0
		self, other := emptyNode("n1", 1, shared), emptyNode("n2", 2, shared)
		_, err := Join(t.Context(), JoinConfig{
			Request: meta.AddNode{Node: "n1", Incarnation: 1, Addresses: meta.Addresses{Peer: "n1:1"}, Binary: build()},
			Timeout: time.Minute,
			Self: func() EmptyNode {
				s := self()
				s.Waited = time.Since(began) > 5*time.Second
				return s
			},
			Send: func(context.Context, string, []byte) ([]byte, error) {
				asked++
				answer := self()
				if asked%3 == 0 {
					answer = other()
				}
				return meta.EncodeMessage(&answer)
			},
		})
		if !errors.Is(err, ErrJoinTimeout) || !strings.Contains(err.Error(), "all:1 leads to several nodes") {
			t.Errorf("%v", err)
		}
	})
}

func TestReasonsAgainstCreation(t *testing.T) {
	join := []string{"a:1", "b:1", "c:1"}
	node := func(id string, incarnation uint64, change func(*EmptyNode)) EmptyNode {
		n := EmptyNode{Node: id, Incarnation: incarnation, Join: join, Waited: true}
		if change != nil {
			change(&n)
		}
		return n
	}
	same := func(*EmptyNode) {}
	for _, c := range []struct {
		name    string
		self    func(*EmptyNode)
		c       EmptyNode
		failed  bool
		message string
		creates bool
	}{
		{name: "all are empty", self: same, c: node("n3", 3, nil), creates: true},
		{name: "an address does not answer", self: same, failed: true, message: "c:1: lost"},
		{name: "another list", self: same, c: node("n3", 3, func(n *EmptyNode) { n.Join = []string{"a:1", "b:1", "d:1"} }), message: "only here: c:1; only there: d:1"},
		{name: "an id twice", self: same, c: node("n2", 3, nil), message: "node id n2"},
		{name: "its own id twice", self: same, c: node("n1", 3, nil), message: "node id n1"},
		{name: "two addresses of one node", self: same, c: node("n2", 2, nil), message: "has only n1, n2"},
		{name: "a standby cannot vote", self: same, c: node("n3", 3, func(n *EmptyNode) { n.Site = "west" }), message: "has only n1, n2"},
		{name: "a lower id", self: same, c: node("n0", 3, nil), message: "n0 creates the cluster"},
		{name: "another node waits", self: same, c: node("n3", 3, func(n *EmptyNode) { n.Waited = false }), message: "node n3 waits"},
		{name: "this node waits", self: func(n *EmptyNode) { n.Waited = false }, c: node("n3", 3, nil), message: "node n1 waits"},
		{name: "another node is known", self: same, c: node("n3", 3, func(n *EmptyNode) { n.Member = "node x of cluster y" }), message: "node x of cluster y connected to node n3"},
		{name: "this node is known", self: func(n *EmptyNode) { n.Member = "node x of cluster y" }, c: node("n3", 3, nil), message: "connected to node n1"},
		{name: "not in its own list", self: func(n *EmptyNode) { n.Incarnation = 9; n.Node = "n9" }, c: node("n3", 3, nil), message: "not in the list"},
	} {
		t.Run(c.name, func(t *testing.T) {
			self := node("n1", 1, c.self)
			r := &joinRound{empty: map[string]EmptyNode{"a:1": node("n1", 1, nil), "b:1": node("n2", 2, nil)}, failed: map[string]error{}}
			if c.failed {
				r.failed["c:1"] = fmt.Errorf("lost")
			} else {
				r.empty["c:1"] = c.c
			}
			err := r.mayCreate(&self)
			if c.creates != (err == nil) || (err != nil && !strings.Contains(err.Error(), c.message)) {
				t.Errorf("%v", err)
			}
		})
	}
}

// The local port in the error differs between attempts.
func TestReasonNotToJoinIsLoggedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log logtest.Journal
		port := 40000
		ask := func(context.Context, string, []byte) ([]byte, error) {
			port++
			here, there := &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: port}, &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 8282}
			return nil, fmt.Errorf("no peer port: %w", &net.OpError{Op: "read", Net: "tcp", Source: here, Addr: there, Err: syscall.ECONNRESET})
		}
		_, err := Join(t.Context(), JoinConfig{Send: ask, Self: emptyNode("n1", 1, "n3:1"), Timeout: time.Minute, Logger: log.Logger()})
		if want := "n3:1: no peer port: connection reset by peer"; !errors.Is(err, ErrJoinTimeout) || Plain(err).Error() != want {
			t.Errorf("%v, want %s", Plain(err), want)
		}
		if lines := log.Records(t, "not in a cluster yet"); len(lines) != 1 {
			t.Errorf("%d lines, want 1: %v", len(lines), lines)
		}
	})
}

func TestAdmits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newThreeNodes(t, 2)
		defer w.close()
		c := w.node("n1").manager
		now := func(node string) error {
			ctx, cancel := context.WithCancel(t.Context())
			cancel()
			return c.Admits(ctx, node)
		}
		if err := errors.Join(now("n2"), now("n3")); err != nil {
			t.Errorf("members: %v", err)
		}
		if err := now("n4"); !errors.Is(err, peer.ErrNotMember) {
			t.Errorf("a node that never joined: %v", err)
		}
		// The handshake of a new member waits for the table.
		waits := make(chan error, 1)
		go func() {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			waits <- c.Admits(ctx, "n4")
		}()
		synctest.Wait()
		if err := w.join("n4", "n2:1"); err != nil {
			t.Fatal(err)
		}
		if err := <-waits; err != nil {
			t.Errorf("a node that joined meanwhile: %v", err)
		}
		w.await("four nodes", func() bool { return w.settled(4) })
		if _, err := c.RemoveNode(t.Context(), "n4", false); err != nil {
			t.Fatal(err)
		}
		w.await("three nodes", func() bool { return w.settled(3) && c.Table().Node("n4") == nil })
		if err := now("n4"); !errors.Is(err, peer.ErrRemoved) {
			t.Errorf("a removed node: %v", err)
		}
	})
}

// Without a leader, an unknown node may be a voter that the election needs.
func TestAdmitsVotersThatAnOldTableLacks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newThreeNodes(t, 1)
		defer w.close()
		for _, id := range []string{"n2", "n3"} {
			w.node(id).crash()
		}
		c := w.node("n1").manager
		w.await("no leader", func() bool { return c.group(0).Leader() == "" })
		if err := c.Admits(t.Context(), "n4"); err != nil {
			t.Errorf("%v", err)
		}
	})
}

func TestWildcardPeerAddressIsRejected(t *testing.T) {
	for address, want := range map[string]bool{
		"[::]:8082": true, "0.0.0.0:8082": true, ":8082": true, "10.0.0.1:8082": false, "n1.internal:8082": false, "n1:1": false, "[::1]:8082": false,
	} {
		table := &meta.Table{}
		table.Nodes = append(table.Nodes, meta.Node{ID: "n1", Addresses: meta.Addresses{Peer: address}})
		if got := checkAdvertised(table); (got != nil) != want || (want && !strings.Contains(got.Error(), address)) {
			t.Errorf("%s: %v", address, got)
		}
	}
}
