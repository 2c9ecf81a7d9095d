package raftgroup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"holdfast/cluster/peer/peertest"
	"holdfast/internal/testkit/waittest"
)

func snapshotRequestAt(index, term, leaderTerm uint64, size int) *raft.InstallSnapshotRequest {
	return &raft.InstallSnapshotRequest{
		RPCHeader: heartbeat.RPCHeader, SnapshotVersion: 1, Term: leaderTerm, LastLogIndex: index, LastLogTerm: term, Size: int64(size),
	}
}

func TestOnlyLateSnapshotsAreDropped(t *testing.T) {
	// the applied index, and the last index of a log of term 4
	const applied, inLog = 100, 120
	for _, row := range []struct {
		name              string
		index, term, from uint64
		late, success     bool
	}{
		{"below the state", 50, 2, 5, true, true},
		{"at the state", applied, 4, 5, true, true},
		{"in the log", 110, 4, 5, true, true},
		{"at the end of the log", inLog, 4, 5, true, true},
		{"another term's than the log's", 110, 5, 5, false, true},
		{"beyond the log", inLog + 1, 4, 5, false, true},
		{"of a leader of an old term", 50, 2, 4, true, false},
		{"of a leader of a higher term", 50, 2, 6, true, true},
	} {
		t.Run(row.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				client, server, _ := peers(t)
				log, dropped := newMemLog(), []uint64(nil)
				_ = log.SetUint64(keyCurrentTerm, 5)
				for i := uint64(1); i <= inLog; i++ {
					_ = log.StoreLog(&raft.Log{Index: i, Term: 4})
				}
				server.late = &lateSnapshots{
					applied: func() uint64 { return applied }, log: log, dropped: func(index uint64) { dropped = append(dropped, index) },
				}
				seen := answer(t, server)
				var resp raft.InstallSnapshotResponse
				state := make([]byte, 300<<10)
				err := client.InstallSnapshot("b", "b", snapshotRequestAt(row.index, row.term, row.from, len(state)), &resp, bytes.NewReader(state))
				if err != nil || resp.Success != row.success || (row.late && resp.Term != 5) {
					t.Errorf("%+v, %v", resp, err)
				}
				synctest.Wait()
				if late := len(seen) == 0; late != row.late || (len(dropped) == 1) != row.late {
					t.Errorf("raft saw %d, dropped %v", len(seen), dropped)
				}
			})
		})
	}
}

func TestTruncatedLateSnapshotFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, server, _ := peers(t, func(c *options) { c.rpcTimeout = time.Second })
		server.late = &lateSnapshots{applied: func() uint64 { return 9 }, log: newMemLog(), dropped: func(uint64) { t.Error("counted") }}
		answer(t, server)
		var resp raft.InstallSnapshotResponse
		if err := client.InstallSnapshot("b", "b", snapshotRequestAt(5, 1, 1, 1000), &resp, bytes.NewReader(make([]byte, 999))); err == nil {
			t.Errorf("%+v", resp)
		}
	})
}

// An append between the transport's check and Raft's first read can make a snapshot late.
func TestLatenessIsRecheckedOnFirstRead(t *testing.T) {
	applied, dropped := uint64(4), 0
	l := &lateSnapshots{applied: func() uint64 { return applied }, log: newMemLog(), dropped: func(uint64) { dropped++ }}
	req := snapshotRequestAt(5, 1, 1, 3)
	r := &recheckReader{late: l, req: req, from: bytes.NewReader([]byte("abc"))}
	if l.isLate(req) {
		t.Fatal("late too early")
	}
	applied = 5
	if _, err := r.Read(make([]byte, 1)); !errors.Is(err, errLate) || dropped != 1 {
		t.Errorf("%v", err)
	}
	if rest, err := io.ReadAll(r); err != nil || string(rest) != "abc" {
		t.Errorf("left to drain: %q, %v", rest, err)
	}
	r = &recheckReader{late: l, req: snapshotRequestAt(6, 1, 1, 3), from: bytes.NewReader([]byte("abc"))}
	if all, err := io.ReadAll(r); err != nil || string(all) != "abc" {
		t.Errorf("one in time: %q, %v", all, err)
	}
}

// A follower has acknowledged entries up to 10 when a delayed snapshot at 5 arrives. Without the
// guard, Raft empties the log.
func TestLateSnapshotKeepsAcknowledgedEntries(t *testing.T) {
	for _, guarded := range []bool{true, false} {
		t.Run(fmt.Sprint("guarded=", guarded), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { lateSnapshot(t, guarded) })
		})
	}
}

// follower is one Raft instance, with a transport for acting as its leader.
type follower struct {
	t       *testing.T
	client  *transport
	server  *transport
	log     *memLog
	machine *recorder
	store   *snapshotStore
	fsm     *fsm
	members raft.Configuration
	head    raft.RPCHeader
}

// newFollower returns a follower and the function that starts it.
func newFollower(t *testing.T) (f *follower, start func() (stop func())) {
	client, server, port := peers(t)
	f = &follower{
		t: t, client: client, server: server, log: newMemLog(), machine: &recorder{}, store: testStore(t, newMemFS()),
		members: raft.Configuration{Servers: []raft.Server{{ID: "a#1", Address: "a"}, {ID: "b#1", Address: "b"}, {ID: "c#1", Address: "c"}}},
		head:    raft.RPCHeader{ProtocolVersion: 3, ID: []byte("a#1"), Addr: []byte("a")},
	}
	_ = f.log.SetUint64(keyCurrentTerm, 1)
	_ = f.log.StoreLog(&raft.Log{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(f.members)})
	f.fsm = &fsm{machine: f.machine, persisted: func() {}, fail: func(_ uint64, err error) { t.Error(err) }}
	return f, func() func() {
		group, err := raft.NewRaft(raftConfig(port.cfg, 1, "b#1", newRaftLogger(discard), nil), f.fsm, f.log, f.log, f.store, server)
		if err != nil {
			t.Fatal(err)
		}
		return func() { _ = group.Shutdown().Error() }
	}
}

// append sends entries that follow an entry of term 1, and reports success.
func (f *follower) append(term, prev, commit uint64, entries ...*raft.Log) bool {
	f.t.Helper()
	var resp raft.AppendEntriesResponse
	req := &raft.AppendEntriesRequest{
		RPCHeader: f.head, Term: term, PrevLogEntry: prev, PrevLogTerm: 1, Entries: entries, LeaderCommitIndex: commit,
	}
	if err := f.client.AppendEntries("b#1", "b", req, &resp); err != nil {
		f.t.Fatal(err)
	}
	return resp.Success
}

// install sends a snapshot whose last entry has term 1, and reports success.
func (f *follower) install(term, index uint64, state []byte) bool {
	f.t.Helper()
	req := snapshotRequestAt(index, 1, term, len(state))
	req.RPCHeader = f.head
	req.Configuration = raft.EncodeConfiguration(f.members)
	req.ConfigurationIndex = 1
	var resp raft.InstallSnapshotResponse
	if err := f.client.InstallSnapshot("b#1", "b", req, &resp, bytes.NewReader(state)); err != nil {
		f.t.Fatal(err)
	}
	return resp.Success
}

// commands returns entries 2 to last. The data of each entry is its index.
func commands(last uint64) (entries []*raft.Log) {
	for i := uint64(2); i <= last; i++ {
		entries = append(entries, &raft.Log{Index: i, Term: 1, Type: raft.LogCommand, Data: fmt.Append(nil, i)})
	}
	return entries
}

func lateSnapshot(t *testing.T, guarded bool) {
	f, start := newFollower(t)
	if guarded {
		f.server.late = &lateSnapshots{applied: func() uint64 { return max(f.fsm.delivered.Load(), f.store.index()) }, log: f.log, dropped: func(uint64) {}}
	}
	defer start()()
	entries := commands(10)
	if !f.append(1, 1, 4, entries...) { // Acknowledged up to 10, known to be committed up to 4.
		t.Fatal("the append was refused")
	}
	waittest.Until(t, "4 is applied", func() bool { return len(f.machine.applied()) == 3 })
	if !f.install(1, 5, cutOf(5, "2", "3", "4", "5")) {
		t.Fatal("no success")
	}
	last, _ := f.log.LastIndex()
	if !guarded {
		if last == 10 {
			t.Error("vacuous: raft left the log alone")
		}
		return
	}
	if last != 10 || f.store.index() != 0 {
		t.Errorf("the log ends at %d, snapshot at %d", last, f.store.index())
	}
	// The leader's next append starts right after the snapshot.
	if !f.append(1, 5, 10, entries[4:]...) {
		t.Error("the next append does not fit")
	}
	waittest.Until(t, "all is applied", func() bool { return len(f.machine.applied()) == 9 })
	if got := f.machine.applied(); !slices.Equal(got[:3], []string{"2", "3", "4"}) {
		t.Errorf("%v", got)
	}
}

// countConn remembers the longest message written.
type countConn struct {
	net.Conn
	mu       *sync.Mutex
	longest  *int
	written  int
	answered bool
}

func (c *countConn) Write(b []byte) (int, error) {
	c.mu.Lock()
	if c.answered {
		c.written, c.answered = 0, false
	}
	c.written += len(b)
	*c.longest = max(*c.longest, c.written)
	c.mu.Unlock()
	return c.Conn.Write(b)
}

func (c *countConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.mu.Lock()
	c.answered = true
	c.mu.Unlock()
	return n, err
}

// The follower receives 64 entries of the maximum size in one message (R21).
func TestALaggingFollowerOfLargeEntriesCatchesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		longest, n := 0, peertest.NewNetwork()
		count := func(c *options) {
			c.Dial = func(_ context.Context, address string, timeout time.Duration) (net.Conn, error) {
				conn, err := n.Dial(context.Background(), address, timeout)
				return &countConn{Conn: conn, mu: &mu, longest: &longest}, err
			}
		}
		a := startMember(t, n, "a", newMemLog(), newMemFS(), count)
		b := startMember(t, n, "b", newMemLog(), newMemFS(), count)
		var members raft.Configuration
		for _, name := range []string{"a", "b", "c"} {
			members.Servers = append(members.Servers, raft.Server{ID: raftID(name, firstReplica), Address: raft.ServerAddress(name)})
		}
		if err := a.raft.BootstrapCluster(members).Error(); err != nil {
			t.Fatal(err)
		}
		leader := leaderOf(t, a, b)
		const entries = 3 * maxAppendEntries
		for i := range entries {
			future := leader.raft.Apply(bytes.Repeat([]byte{byte(i)}, maxEntryBytes), time.Second)
			if err := outcomeOf(future.Error(), future.Response()); err != nil {
				t.Fatal(err)
			}
		}
		c := startMember(t, n, "c", newMemLog(), newMemFS())
		waittest.Until(t, "c has all", func() bool { return len(c.machine.applied()) == entries })
		mu.Lock()
		if least := (maxAppendEntries - 4) * maxEntryBytes; longest < least {
			t.Errorf("vacuous: the longest message had %d bytes, not %d", longest, least)
		}
		mu.Unlock()
		if n := c.port.oversized(t); n != 0 {
			t.Errorf("%v messages were too large", n)
		}
		for _, m := range []*member{a, b, c} {
			m.stop(t)
		}
	})
}

// A leader installs its snapshot at 8 and dies. The next leader's snapshot is at 5, so its appends
// start at 6. Without the guard, Raft rejects them forever.
func TestAppendBelowSnapshotIsAccepted(t *testing.T) {
	for _, guarded := range []bool{true, false} {
		t.Run(fmt.Sprint("guarded=", guarded), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { olderLeader(t, guarded) })
		})
	}
}

func olderLeader(t *testing.T, guarded bool) {
	f, start := newFollower(t)
	f.server.late = &lateSnapshots{applied: func() uint64 { return max(f.fsm.delivered.Load(), f.store.index()) }, log: f.log, dropped: func(uint64) {}}
	if guarded {
		f.server.prefix = &prefixTrimmer{snapshot: f.store.position, log: f.log}
	}
	defer start()()
	entries := commands(12)
	if !f.install(1, 8, cutOf(8, "2", "3", "4", "5", "6", "7", "8")) || !f.install(2, 5, cutOf(5, "2", "3", "4", "5")) {
		t.Fatal("a snapshot was refused")
	}
	// 6 and 7, which the snapshot holds
	if fits := f.append(2, 5, 8, entries[4:6]...); fits != guarded {
		t.Fatalf("an append that begins below the snapshot fits: %v", fits)
	}
	if !guarded {
		return
	}
	if !f.append(2, 7, 12, entries[6:]...) { // 8 to 12
		t.Fatal("the next append does not fit")
	}
	all := []string{"2", "3", "4", "5", "6", "7", "8", "9", "10", "11", "12"}
	waittest.Until(t, "all is applied", func() bool { return slices.Equal(f.machine.applied(), all) })
}

// After a snapshot at 8, entries 9 and 10 conflict with the next leader's log. The last common
// entry exists only in the snapshot.
func TestAppendAtSnapshotIsAccepted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, start := newFollower(t)
		f.server.prefix = &prefixTrimmer{snapshot: f.store.position, log: f.log}
		defer start()()
		if !f.install(1, 8, cutOf(8, "2", "3", "4", "5", "6", "7", "8")) || !f.append(1, 8, 8, commands(10)[7:]...) {
			t.Fatal("the snapshot or what follows it was refused")
		}
		others := []*raft.Log{{Index: 9, Term: 2, Type: raft.LogCommand, Data: []byte("nine")}, {Index: 10, Term: 2, Type: raft.LogCommand, Data: []byte("ten")}}
		if !f.append(2, 7, 10, commands(8)[6:]...) { // 8 alone
			t.Fatal("an append that ends at the snapshot does not fit")
		}
		if !f.append(2, 8, 10, others...) {
			t.Fatal("an append that begins at the snapshot does not fit")
		}
		all := []string{"2", "3", "4", "5", "6", "7", "8", "nine", "ten"}
		waittest.Until(t, "the leader's entries are applied", func() bool { return slices.Equal(f.machine.applied(), all) })
	})
}

func TestTrimRemovesOnlyCoveredEntries(t *testing.T) {
	log := newMemLog()
	for i := uint64(7); i <= 9; i++ {
		_ = log.StoreLog(&raft.Log{Index: i, Term: 1})
	}
	const commit = 20
	for _, row := range []struct {
		name                       string
		prev, entries              uint64
		trimmed                    bool
		wantFirst, wantLeft, wantC uint64
	}{
		{"a heartbeat", 0, 0, false, 0, 0, commit},
		{"all of it held", 3, 3, true, 0, 0, 6},
		{"held and new ones", 4, 5, true, 7, 3, 9},
		{"behind the snapshot", 6, 2, true, 7, 2, 8},
		{"behind the snapshot, and in the log", 7, 2, false, 8, 2, commit},
	} {
		p := &prefixTrimmer{snapshot: func() (uint64, uint64) { return 6, 1 }, log: log}
		req := &raft.AppendEntriesRequest{PrevLogEntry: row.prev, PrevLogTerm: 1, LeaderCommitIndex: commit}
		for i := range row.entries {
			req.Entries = append(req.Entries, &raft.Log{Index: row.prev + 1 + i, Term: 1})
		}
		p.trim(req)
		var first uint64
		if len(req.Entries) > 0 {
			first = req.Entries[0].Index
		}
		prev := row.prev
		if row.trimmed {
			prev = 0
		}
		if req.PrevLogEntry != prev || first != row.wantFirst || uint64(len(req.Entries)) != row.wantLeft || req.LeaderCommitIndex != row.wantC {
			t.Errorf("%s: behind %d, %d entries from %d, committed up to %d", row.name, req.PrevLogEntry, len(req.Entries), first, req.LeaderCommitIndex)
		}
	}
	otherTerm := &prefixTrimmer{snapshot: func() (uint64, uint64) { return 6, 3 }, log: log}
	req := &raft.AppendEntriesRequest{PrevLogEntry: 6, PrevLogTerm: 1}
	otherTerm.trim(req)
	if req.PrevLogEntry != 6 {
		t.Error("a leader whose log does not hold the snapshot was believed")
	}
}

func TestTermLimiterRejectsLargeJumps(t *testing.T) {
	for _, row := range []struct {
		name    string
		stored  uint64
		message any
		refused bool
	}{
		{"the same term", 7, &raft.AppendEntriesRequest{Term: 7}, false},
		{"an old term", 7, &raft.RequestVoteRequest{Term: 1}, false},
		{"weeks of elections", 7, &raft.RequestVoteRequest{Term: 4_000_000}, false},
		{"the largest jump", 7, &raft.RequestVoteRequest{Term: 7 + maxTermJump}, false},
		{"one more", 7, &raft.RequestVoteRequest{Term: 8 + maxTermJump}, true},
		{"the last term", 7, &raft.AppendEntriesRequest{Term: 1<<64 - 1}, true},
		{"a pre-vote", 7, &raft.RequestPreVoteRequest{Term: 1 << 63}, true},
		{"a snapshot", 7, &raft.InstallSnapshotRequest{Term: 1 << 63}, true},
		{"an empty replica in an old group", 0, &raft.AppendEntriesRequest{Term: 1 << 40}, false},
		{"an empty replica and the last term", 0, &raft.AppendEntriesRequest{Term: 1<<64 - 1}, true},
		{"an entry of a later term", 7, &raft.AppendEntriesRequest{Term: 7, Entries: []*raft.Log{{Term: 7}, {Term: 1 << 63}}}, true},
		{"a log of a later term", 7, &raft.RequestVoteRequest{Term: 8, LastLogTerm: 1 << 63}, true},
		{"no term at all", 7, &raft.TimeoutNowRequest{}, false},
	} {
		t.Run(row.name, func(t *testing.T) {
			refused := 0
			g := termLimiter{stored: func() (uint64, error) { return row.stored, nil }, refused: func() { refused++ }, logger: newRaftLogger(discard)}
			if err := g.checkRequest(row.message); errors.Is(err, ErrTerm) != row.refused || (refused == 1) != row.refused {
				t.Errorf("%v, %d refused", err, refused)
			}
		})
	}
}

func TestImplausibleTermsDoNotReachRaft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := three(t)
		defer f.close()
		s := f.leader(1, "a", "b", "c")
		leader, term := s.Leader(), s.Term()
		for _, name := range []string{"a", "b", "c"} {
			sender := f.shard(name, 1).replica.Load()
			for _, to := range []string{"a", "b", "c"} {
				if to == name {
					continue
				}
				id := f.shard(to, 1).replica.Load().self
				vote := &raft.RequestVoteRequest{RPCHeader: heartbeat.RPCHeader, Term: 1 << 63}
				err := sender.transport.RequestVote(id, raft.ServerAddress("at-"+to), vote, &raft.RequestVoteResponse{})
				if err == nil || !strings.Contains(err.Error(), ErrTerm.Error()) {
					t.Errorf("%s answers the vote of %s", to, name)
				}
			}
		}
		pass(time.Second)
		f.nodes[leader].mustPropose(s, "1")
		if s.Term() != term {
			t.Errorf("term %d after %d", s.Term(), term)
		}
		asked := &termLimiter{refused: func() {}, logger: newRaftLogger(discard)}
		answer := uint64(1 << 63)
		if err := (&transport{terms: asked}).checkTerm(nil, term, &answer); !errors.Is(err, ErrTerm) || answer != term {
			t.Errorf("an answer: %v, term %d", err, answer)
		}
	})
}
