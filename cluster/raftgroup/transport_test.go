package raftgroup

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"holdfast/cluster/peer"
	"holdfast/cluster/peer/peertest"
	"holdfast/internal/testkit/waittest"
	"holdfast/internal/vfs"
)

// peers returns the connected transports of two nodes.
func peers(t *testing.T, change ...func(*options)) (client, server *transport, port *testNode) {
	t.Helper()
	n := peertest.NewNetwork()
	a, b := testPort(t, n, "a", change...), testPort(t, n, "b", change...)
	client = newTransport(testStream(t, a, 1), a.cfg, newRaftLogger(discard))
	server = newTransport(testStream(t, b, 1), b.cfg, newRaftLogger(discard))
	t.Cleanup(func() { _, _ = client.Close(), server.Close() })
	return client, server, b
}

// answer acknowledges each request to a transport and reports it on the channel.
func answer(t *testing.T, tr raft.Transport) <-chan raft.RPC {
	t.Helper()
	seen := make(chan raft.RPC, 100)
	done := make(chan struct{})
	t.Cleanup(func() { close(done) })
	go func() {
		for {
			select {
			case rpc := <-tr.Consumer():
				var resp any = &raft.AppendEntriesResponse{RPCHeader: fromB, Success: true}
				switch rpc.Command.(type) {
				case *raft.RequestPreVoteRequest:
					resp = &raft.RequestPreVoteResponse{RPCHeader: fromB, Granted: true}
				case *raft.InstallSnapshotRequest:
					n, _ := io.Copy(io.Discard, rpc.Reader)
					resp = &raft.InstallSnapshotResponse{Success: n == rpc.Command.(*raft.InstallSnapshotRequest).Size}
				}
				rpc.Respond(resp, nil)
				seen <- rpc
			case <-done:
				return
			}
		}
	}()
	return seen
}

// fromB is the header of node b's responses.
var fromB = raft.RPCHeader{ProtocolVersion: 3, ID: []byte("b")}

var heartbeat = &raft.AppendEntriesRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: 3, ID: []byte("a"), Addr: []byte("a")}, Term: 2}

// raft#695: the fast path can lower a node's term after a vote.
func TestHeartbeatsGoThroughTheConsumer(t *testing.T) {
	for _, guarded := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			client, server, _ := peers(t)
			var tr raft.Transport = server
			if !guarded {
				// proves that the library would use the fast path
				tr = server.NetworkTransport
			}
			fast := make(chan raft.RPC, 1)
			tr.SetHeartbeatHandler(func(rpc raft.RPC) {
				rpc.Respond(&raft.AppendEntriesResponse{RPCHeader: fromB}, nil)
				fast <- rpc
			})
			seen := answer(t, tr)
			var resp raft.AppendEntriesResponse
			if err := client.AppendEntries("b", "b", heartbeat, &resp); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			if (guarded && (len(fast) != 0 || len(seen) != 1)) || (!guarded && (len(fast) != 1 || len(seen) != 0)) {
				t.Errorf("guarded %v: %d on the fast path, %d through the consumer", guarded, len(fast), len(seen))
			}
		})
	}
}

func TestThereIsNoPipelining(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, _, _ := peers(t)
		if _, err := client.AppendEntriesPipeline("b", "b"); !errors.Is(err, raft.ErrPipelineReplicationNotSupported) {
			t.Errorf("a pipeline: %v", err)
		}
	})
}

func TestPreVoteIsSupported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, server, _ := peers(t)
		answer(t, server)
		var resp raft.RequestPreVoteResponse
		if err := client.RequestPreVote("b", "b", &raft.RequestPreVoteRequest{Term: 3}, &resp); err != nil || !resp.Granted {
			t.Errorf("%+v, %v", resp, err)
		}
	})
}

// If the largest append did not fit, a lagging follower could never catch up (R21).
func TestAppendSizeLimitIsEnforced(t *testing.T) {
	t.Parallel()
	entries := func(n, size int) *raft.AppendEntriesRequest {
		req := *heartbeat
		for i := range n {
			req.Entries = append(req.Entries, &raft.Log{Index: uint64(i + 1), Term: 2, Data: make([]byte, size)})
		}
		return &req
	}
	synctest.Test(t, func(t *testing.T) {
		client, server, port := peers(t)
		seen := answer(t, server)
		var resp raft.AppendEntriesResponse
		for range 3 { // The bound is on one message, not on the connection.
			if err := client.AppendEntries("b", "b", entries(maxAppendEntries, maxEntryBytes), &resp); err != nil || !resp.Success {
				t.Fatalf("the largest append: %+v, %v", resp, err)
			}
		}
		if err := client.AppendEntries("b", "b", entries(1, int(peer.MaxRaftMessageBytes)), &resp); err == nil {
			t.Error("a message above the limit was answered")
		}
		if port.oversized(t) != 1 || len(seen) != 3 {
			t.Errorf("%v dropped, %d seen", port.oversized(t), len(seen))
		}
	})
}

func TestASnapshotIsNotBoundByTheFrameLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, server, _ := peers(t)
		answer(t, server)
		size := int64(peer.MaxRaftMessageBytes + 1<<20)
		req := &raft.InstallSnapshotRequest{RPCHeader: heartbeat.RPCHeader, SnapshotVersion: 1, Term: 2, Size: size}
		var resp raft.InstallSnapshotResponse
		if err := client.InstallSnapshot("b", "b", req, &resp, bytes.NewReader(make([]byte, size))); err != nil || !resp.Success {
			t.Errorf("%+v, %v", resp, err)
		}
	})
}

// Node c is configured with the address of node b. Messages for c must not reach b, or b would vote
// twice.
func TestRaftMessagesReachOnlyIntendedNode(t *testing.T) {
	names := []string{"a", "b", "c"}
	ids := identities(t, names...)
	var all []*member
	var members raft.Configuration
	n := peertest.NewNetwork()
	for i, name := range names {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, startMember(t, n, name, newMemLog(), newMemFS(), func(c *options) {
			c.Listener = listener
			c.Dial = nil
			c.Identity = ids[i]
		}))
		address := listener.Addr().String()
		if name == "c" {
			address = string(members.Servers[1].Address)
		}
		members.Servers = append(members.Servers, raft.Server{ID: raftID(name, firstReplica), Address: raft.ServerAddress(address)})
	}
	// Raft rejects duplicate addresses.
	members.Servers[2].Address = raft.ServerAddress(strings.Replace(string(members.Servers[2].Address), "127.0.0.1", "localhost", 1))
	if err := all[0].raft.BootstrapCluster(members).Error(); err != nil {
		t.Fatal(err)
	}
	var leader *member
	for i := range 50 {
		// on a busy machine leadership may change
		waittest.Until(t, "an entry is committed", func() bool {
			leader = leaderOf(t, all...)
			future := leader.raft.Apply([]byte{byte(i)}, time.Second)
			return outcomeOf(future.Error(), future.Response()) == nil
		})
	}
	for _, m := range all[:2] {
		waittest.Until(t, m.name+" has all", func() bool { return len(slices.Compact(slices.Sorted(slices.Values(m.machine.applied())))) == 50 })
	}
	acks := leader.trans.acks
	if acks.ackedAfter(0, leader.raft.CurrentTerm(), "c#1") || len(all[2].machine.applied()) != 0 {
		t.Error("another node responds as c")
	}
	for _, m := range all {
		m.stop(t)
	}
}

// A voter misses a membership change and returns when the leader dies. It must vote for the new
// member although its own configuration lacks that member.
func TestStaleVoterVotesForNewMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := three(t)
		defer f.close()
		f.start("d", "at-d")
		s := f.leader(1, "a", "b", "c")
		leader := s.Leader()
		offline := map[string]string{"a": "b", "b": "c", "c": "a"}[leader]
		leaves := map[string]string{"a": "c", "b": "a", "c": "b"}[leader]
		f.isolate(offline)
		f.grow(1, "d", 4, leader)
		g, _ := s.Configuration()
		if err := s.RemoveMember(t.Context(), leaves, f.shard(leaves, 1).Number(), g.Index); err != nil {
			t.Fatal(err)
		}
		f.nodes[leader].mustPropose(s, "1")
		if got := membersOf(f.shard(offline, 1)); got == membersOf(s) {
			t.Fatal("vacuous: the offline voter has the new configuration")
		}
		if err := f.nodes[leaves].cluster.RemoveReplica(1); err != nil {
			t.Fatal(err)
		}
		f.isolate(leader)
		f.heal(offline)
		f.leader(1, "d")
		f.nodes["d"].mustPropose(f.shard("d", 1), "2")
	})
}

// Otherwise a stale, isolated replica could win an election with that vote.
func TestNewReplicaCannotVoteAsPredecessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := three(t)
		defer f.close()
		f.start("d", "at-d")
		s := f.leader(1, "a", "b", "c")
		leader := s.Leader()
		stale := map[string]string{"a": "b", "b": "c", "c": "a"}[leader]
		again := map[string]string{"a": "c", "b": "a", "c": "b"}[leader]
		f.nodes[leader].mustPropose(s, "1")
		waittest.Until(t, "all have it", func() bool { return f.nodes[stale].has(1, s.CommitIndex()) })
		f.isolate(stale)
		f.grow(1, "d", 4, leader)
		g, _ := s.Configuration()
		if err := s.RemoveMember(t.Context(), again, f.shard(again, 1).Number(), g.Index); err != nil {
			t.Fatal(err)
		}
		f.nodes[leader].mustPropose(s, "2")
		c := f.nodes[again].cluster
		if err := c.RemoveReplica(1); err != nil {
			t.Fatal(err)
		}
		if _, err := c.OpenReplica(1, 9); err != nil {
			t.Fatal(err)
		}
		f.isolate(leader)
		f.isolate("d")
		f.heal(stale)
		for range 60 {
			pass(time.Second)
			if old := f.shard(stale, 1); old.Leads(old.Term()) {
				t.Fatalf("%s leads in term %d with the vote of a replica that is no member", stale, old.Term())
			}
		}
		f.heal(leader)
		f.heal("d")
		f.nodes["d"].mustPropose(f.leader(1, leader, "d"), "3")
	})
}

func TestResponseFromOtherReplicaIsRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, server, _ := peers(t)
		answer(t, server)
		for id, want := range map[raft.ServerID]error{"b": nil, "b#2": ErrReplicaOther} {
			var appended raft.AppendEntriesResponse
			if err := client.AppendEntries(id, "b", heartbeat, &appended); !errors.Is(err, want) {
				t.Errorf("append to %s: %v", id, err)
			}
			var preVote raft.RequestPreVoteResponse
			if err := client.RequestPreVote(id, "b", &raft.RequestPreVoteRequest{Term: 3}, &preVote); !errors.Is(err, want) {
				t.Errorf("pre-vote of %s: %v", id, err)
			}
		}
	})
}

// member is a Raft instance assembled by hand from the parts of a replica.
type member struct {
	name    string
	port    *testNode
	machine *recorder
	log     *memLog
	store   *snapshotStore
	trans   *transport
	raft    *raft.Raft
}

func startMember(t *testing.T, n *peertest.Network, name string, log *memLog, fsys vfs.FS, change ...func(*options)) *member {
	t.Helper()
	m := &member{name: name, port: testPort(t, n, name, change...), machine: &recorder{}, log: log, store: testStore(t, fsys)}
	if _, err := reconcile(m.log, m.store); err != nil {
		t.Fatal(err)
	}
	m.trans = newTransport(testStream(t, m.port, 1), m.port.cfg, newRaftLogger(discard))
	f := &fsm{machine: m.machine, fail: func(_ uint64, err error) { t.Errorf("%s: %v", name, err) }}
	f.persisted = func() {
		conf := m.raft.ReloadableConfig()
		conf.TrailingLogs = 0
		_ = m.raft.ReloadConfig(conf)
	}
	f.opening.Store(m.store.latest() != nil)
	m.trans.late = &lateSnapshots{
		applied: func() uint64 { return max(f.delivered.Load(), m.store.index()) }, log: m.log, dropped: func(uint64) {},
	}
	var err error
	conf := raftConfig(m.port.cfg, 1, raftID(name, firstReplica), newRaftLogger(discard), nil)
	m.raft, err = raft.NewRaft(conf, f, m.log, m.log, m.store, m.trans)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func (m *member) stop(t *testing.T) {
	t.Helper()
	stopped := m.raft.Shutdown()
	_ = m.trans.Close()
	if err := stopped.Error(); err != nil {
		t.Error(err)
	}
	if err := m.port.Close(); err != nil {
		t.Error(err)
	}
}

func leaderOf(t *testing.T, members ...*member) *member {
	t.Helper()
	var leader *member
	waittest.Until(t, "a leader", func() bool {
		for _, m := range members {
			if m.raft.State() == raft.Leader {
				leader = m
				return true
			}
		}
		return false
	})
	return leader
}

// The leader stops, falls behind the compacted log, and needs a snapshot when it returns.
func TestThreeReplicasOverPeerPorts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := peertest.NewNetwork()
		a := startMember(t, n, "a", newMemLog(), newMemFS())
		b := startMember(t, n, "b", newMemLog(), newMemFS())
		c := startMember(t, n, "c", newMemLog(), newMemFS())
		var members raft.Configuration
		for _, m := range []*member{a, b, c} {
			members.Servers = append(members.Servers, raft.Server{ID: raftID(m.name, firstReplica), Address: raft.ServerAddress(m.name)})
		}
		if err := a.raft.BootstrapCluster(members).Error(); err != nil {
			t.Fatal(err)
		}
		propose := func(to *member, from, until int) {
			t.Helper()
			for i := from; i < until; i++ {
				future := to.raft.Apply(fmt.Append(nil, i), time.Second)
				if err := outcomeOf(future.Error(), future.Response()); err != nil {
					t.Fatalf("entry %d: %v", i, err)
				}
			}
		}
		same := func(want int, at ...*member) {
			t.Helper()
			for _, m := range at {
				waittest.Until(t, m.name+" has all", func() bool { return len(m.machine.applied()) == want })
				if !slices.Equal(m.machine.applied(), at[0].machine.applied()) {
					t.Errorf("%s differs from %s", m.name, at[0].name)
				}
			}
		}
		leader := leaderOf(t, a, b, c)
		propose(leader, 0, 200)
		same(200, a, b, c)

		died := leader
		died.stop(t)
		rest := slices.DeleteFunc([]*member{a, b, c}, func(m *member) bool { return m == died })
		leader = leaderOf(t, rest...)
		propose(leader, 200, 400)
		if err := leader.raft.Snapshot().Error(); err != nil {
			t.Fatal(err)
		}
		propose(leader, 400, 500)
		if first, _ := leader.log.FirstIndex(); first <= 203 {
			t.Fatalf("vacuous: the leader's log begins at %d", first)
		}
		back := startMember(t, n, died.name, died.log, newMemFS())
		same(500, append(rest, back)...)
		if back.store.index() == 0 {
			t.Error("vacuous: no snapshot was installed")
		}
		for _, m := range append(rest, back) {
			m.stop(t)
		}
	})
}
