package raftgroup

import (
	"context"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"holdfast/cluster/peer/peertest"
	"holdfast/internal/testkit/waittest"
)

func TestAcksCountByTermAndSequence(t *testing.T) {
	c := newAckTracker()
	before := c.sent.Add(1) // in flight when the mark is taken
	m := c.sent.Load()
	c.record("b#1", 3, before, 0, time.Now())
	if c.ackedAfter(m, 3, "b#1") {
		t.Error("an ack in flight counts")
	}
	if !c.ackedAfter(m-1, 3, "b#1") {
		t.Error("the answer does not count at all")
	}
	news := c.next()
	c.record("b#1", 3, c.sent.Add(1), 0, time.Now())
	select {
	case <-news:
	default:
		t.Error("no notification")
	}
	for what, ok := range map[string]bool{
		"the term":        c.ackedAfter(m, 3, "b#1"),
		"another term":    !c.ackedAfter(m, 4, "b#1") && !c.ackedAfter(m, 2, "b#1"),
		"another member":  !c.ackedAfter(m, 3, "c#1"),
		"another replica": !c.ackedAfter(m, 3, "b#2"),
		"a later mark":    !c.ackedAfter(c.sent.Load(), 3, "b#1"),
		"the term is past": func() bool {
			c.record("b#1", 4, c.sent.Add(1), 0, time.Now())
			return !c.ackedAfter(m, 3, "b#1") && c.ackedAfter(m, 4, "b#1")
		}(),
		"a late old answer takes nothing back": func() bool {
			c.record("b#1", 3, c.sent.Add(1), 0, time.Now())
			return c.ackedAfter(m, 4, "b#1")
		}(),
	} {
		if !ok {
			t.Errorf("violated: %s", what)
		}
	}
}

// heldConn buffers incoming bytes until they are released.
type heldConn struct {
	net.Conn
	mu   *sync.Mutex // guards the fields below
	cond *sync.Cond
	held *bool
	buf  []byte
	err  error
}

func (c *heldConn) pump() {
	b := make([]byte, 4096)
	for {
		n, err := c.Conn.Read(b)
		c.mu.Lock()
		c.buf, c.err = append(c.buf, b[:n]...), err
		c.cond.Broadcast()
		c.mu.Unlock()
		if err != nil {
			return
		}
	}
}

func (c *heldConn) Read(b []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for *c.held || (len(c.buf) == 0 && c.err == nil) {
		c.cond.Wait()
	}
	n := copy(b, c.buf)
	c.buf = c.buf[n:]
	if n == 0 {
		return 0, c.err
	}
	return n, nil
}

// heldMembers starts three members. The hold function delays the responses to a member.
func heldMembers(t *testing.T) (all []*member, hold func(m *member, to bool)) {
	n, held := peertest.NewNetwork(), make(map[string]*bool)
	var mu sync.Mutex
	cond := sync.NewCond(&mu)
	var members raft.Configuration
	for _, name := range []string{"a", "b", "c"} {
		held[name] = new(bool)
		all = append(all, startMember(t, n, name, newMemLog(), newMemFS(), func(c *options) {
			c.Dial = func(_ context.Context, address string, timeout time.Duration) (net.Conn, error) {
				conn, err := n.Dial(context.Background(), address, timeout)
				if err != nil {
					return nil, err
				}
				h := &heldConn{Conn: conn, mu: &mu, cond: cond, held: held[name]}
				go h.pump()
				return h, nil
			}
		}))
		members.Servers = append(members.Servers, raft.Server{ID: raftID(name, firstReplica), Address: raft.ServerAddress(name)})
	}
	if err := all[0].raft.BootstrapCluster(members).Error(); err != nil {
		t.Fatal(err)
	}
	return all, func(m *member, to bool) {
		mu.Lock()
		*held[m.name] = to
		cond.Broadcast()
		mu.Unlock()
	}
}

// Both followers respond and then stop before the check begins. VerifyLeader counts their delayed
// responses; the ack tracker must not.
func TestAcksInFlightDoNotConfirmLeadership(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all, hold := heldMembers(t)
		leader := leaderOf(t, all...)
		var followers []raft.ServerID
		for _, m := range all {
			if m != leader {
				followers = append(followers, raftID(m.name, firstReplica))
			}
		}
		confirmed := func(m uint64) (count int) {
			for _, id := range followers {
				if leader.trans.acks.ackedAfter(m, leader.raft.CurrentTerm(), id) {
					count++
				}
			}
			return count
		}
		fresh := leader.trans.acks.sent.Load()
		waittest.Until(t, "both answer something new", func() bool { return confirmed(fresh) == 2 })

		hold(leader, true)
		// Each follower responds to a heartbeat, and the responses are held.
		leader.trans.acks.prompt()
		pass(120 * time.Millisecond)
		for _, m := range all {
			if m != leader {
				m.stop(t)
			}
		}
		question := leader.trans.acks.sent.Load()
		theirs := leader.raft.VerifyLeader()
		synctest.Wait()
		hold(leader, false)
		if err := theirs.Error(); err != nil {
			t.Errorf("vacuous: raft's own check was not fooled: %v", err)
		}
		synctest.Wait()
		if n := confirmed(question); n != 0 {
			t.Errorf("%d followers that were gone before the question confirm it", n)
		}
		if n := confirmed(fresh); n != 2 {
			t.Errorf("vacuous: %d followers ever answered", n)
		}
		leader.stop(t)
	})
}

func TestTheOnlyVoterIsItsMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		c := g.open()
		s := c.Group(1)
		if m := s.Sent(); !s.Confirmed(m, s.Term()) {
			t.Error("the only voter is not confirmed")
		}
		g.close()
		if s.Confirmed(0, 0) {
			t.Error("a shard without a replica is confirmed")
		}
	})
}

func TestLearnersConfirmNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		defer f.close()
		for _, name := range []string{"a", "b", "c", "d"} {
			f.start(name, "at-"+name)
		}
		f.grow(1, "b", 2, "a")
		s := f.lead("a")
		for name, number := range map[string]uint64{"c": 3, "d": 4} {
			if _, err := f.nodes[name].cluster.OpenReplica(1, number); err != nil {
				t.Fatal(err)
			}
			g, _ := s.Configuration()
			if err := s.AddLearner(t.Context(), name, number, "at-"+name, g.Index); err != nil {
				t.Fatal(err)
			}
			waittest.Until(t, name+" catches up", func() bool { return f.nodes[name].has(1, s.CommitIndex()) })
		}
		f.isolate("b")
		mark, term := s.Sent(), s.Term()
		acked := func(name string, number uint64) bool { return s.acks.ackedAfter(mark, term, raftID(name, number)) }
		for s.Leads(term) && !(acked("c", 3) && acked("d", 4)) {
			s.Prompt()
			pass(time.Millisecond)
		}
		if !acked("c", 3) || !acked("d", 4) {
			t.Fatal("vacuous: the learners did not answer")
		}
		if s.Confirmed(mark, term) {
			t.Error("confirmed by learners")
		}
		f.heal("b")
	})
}

func TestAppendsReplaceHeartbeats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		defer f.close()
		f.start("a", "at-a")
		f.start("b", "at-b")
		f.grow(1, "b", 2, "a")
		s := f.lead("a")
		term, before := s.Term(), s.Sent()

		// An idle leader sends its commit index at most once per commitTimeout.
		const idle = 10 * time.Second
		pass(idle)
		if sent, limit := s.Sent()-before, uint64(idle/s.cfg.commitTimeout); sent > limit || !s.Leads(term) {
			t.Errorf("%d messages, limit %d; still the leader: %v", sent, limit, s.Leads(term))
		}

		// A leadership check must not wait for a deferred heartbeat, whenever it begins.
		for wait := range 200 {
			pass(time.Duration(wait) * time.Millisecond)
			mark := s.Sent()
			s.Prompt()
			synctest.Wait()
			if !s.Confirmed(mark, term) {
				t.Fatalf("a check %d ms after the previous check was delayed", wait)
			}
		}
	})
}

func TestRejectedAppendDoesNotDeferHeartbeat(t *testing.T) {
	c := newAckTracker()
	c.record("b#1", 3, c.sent.Add(1), 0, time.Now())
	c.record("b#1", 4, c.sent.Add(1), 0, time.Time{})
	for _, term := range []uint64{3, 4} {
		if at, _ := c.lastAccepted("b#1", term); !at.IsZero() {
			t.Errorf("term %d: accepted at %v", term, at)
		}
	}
}
