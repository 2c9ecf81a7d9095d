package simtest

import (
	"context"
	"errors"
	"net"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/cmd/holdfast/node"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// copyOf returns the configuration of a process that runs from a snapshot of a running node's disk.
func copyOf(t *testing.T, m *member) node.Config {
	synctest.Wait() // No file is being replaced.
	cfg, live := m.cfg, m.currentDisk()
	cfg.DataDir = t.TempDir()
	if err := os.CopyFS(cfg.DataDir, os.DirFS(m.cfg.DataDir)); err != nil {
		t.Fatal(err)
	}
	files := live.Clone()
	for _, name := range files.Names() {
		files.WriteFile(cfg.DataDir+name[len(m.cfg.DataDir):], files.ReadFile(name))
	}
	cfg.LogFS = files
	cfg.World.SnapshotFS = files
	cfg.World.FeedFS = files
	cfg.World.Entries = nil
	return cfg
}

// runCopy runs a process until it fails, or for a minute. The channel delivers its error.
func runCopy(cfg node.Config) <-chan error {
	exit := make(chan error, 1)
	go func() {
		ctx, cancel := within(time.Minute)
		defer cancel()
		n, err := node.Open(ctx, cfg)
		if err == nil {
			select {
			case err = <-n.Fatal():
			case <-ctx.Done():
			}
			err = errors.Join(err, n.Close())
		}
		exit <- err
	}()
	return exit
}

func (s *sim) expectRefusal(exit <-chan error) {
	if err := <-exit; !errors.Is(err, node.ErrDuplicate) {
		s.fail("the copy was not refused: %v", err)
	}
}

// roles creates a SKU, and returns the leader and the two followers.
func (s *sim) roles() (leader, first, second *member) {
	s.newClient(10).must(&ledger.Create{Spec: stock.Spec{SKU: "shoe", Stock: 10, Mode: stock.ModeOnOrder, HoldTTLMS: 1000, MaxQty: 1}})
	<-time.After(3 * time.Second) // The cluster becomes idle.
	leader = s.leader()
	followers := slices.DeleteFunc(slices.Clone(s.all()), func(m *member) bool { return m == leader })
	return leader, followers[0], followers[1]
}

func (s *sim) block(from, to *member, blocked bool) {
	s.net.update(func() { s.net.blocked[link{from.id, to.id}] = blocked })
}

func (s *sim) orderShoe() {
	s.newClient(11).must(&ledger.Place{Meta: ledger.Meta{Key: "one"}, SKU: "shoe", User: "u", Qty: 1})
}

// expectNoLeader watches a node for five election timeouts, which is less than a dial may take.
func (s *sim) expectNoLeader(of *member) {
	for range 50 {
		<-time.After(50 * time.Millisecond)
		if g := of.group(dataShard); g.Leads(g.Term()) {
			s.fail("the copy has elected %s, or keeps it in office, in term %d", of.id, g.Term())
			return
		}
	}
}

// The copy and the follower that missed an order are a majority, and would elect a leader without
// the order. The only node that has seen the order is slow to reply.
func TestACopyDoesNotVoteBeforeAllMembersHaveReplied(t *testing.T) {
	t.Parallel()
	simulate(t, 1, 3, nil, func(s *sim) {
		leader, behind, original := s.roles()
		cfg := copyOf(t, original)
		s.block(leader, behind, true)
		s.block(original, behind, true)
		s.orderShoe()
		original.kill(true)
		s.block(original, behind, false)

		slow, dial := make(chan struct{}), cfg.World.Dial
		cfg.World.PresenceTimeout = time.Minute
		cfg.World.Dial = func(ctx context.Context, address string, timeout time.Duration) (net.Conn, error) {
			if address == leader.cfg.Peer {
				<-slow
			}
			return dial(ctx, address, timeout)
		}
		term, exit := behind.group(dataShard).Term(), runCopy(cfg)
		s.expectNoLeader(behind)
		if now := behind.group(dataShard).Term(); now != term {
			s.fail("the copy took part in an election: term %d became %d", term, now)
		}
		close(slow)
		s.expectRefusal(exit)
		s.block(leader, behind, false)
		original.start()
	})
}

// The copy reaches no member, so its own check passes. The remaining node can reach the copy, and
// needs its vote or its acknowledgement. The copy lacks only the entry of the last millisecond.
func TestAMemberTakesNoVoteAndNoAcknowledgementFromACopy(t *testing.T) {
	t.Parallel()
	for _, of := range []string{"follower", "leader"} {
		t.Run(of, func(t *testing.T) {
			t.Parallel()
			simulate(t, 1, 3, nil, func(s *sim) {
				witness, original, down := s.roles()
				if of == "leader" {
					witness, original = original, witness
				}
				down.kill(true)
				cfg := copyOf(t, original)
				s.orderShoe()
				original.kill(true)

				var connected atomic.Bool
				dial := cfg.World.Dial
				cfg.World.Dial = func(ctx context.Context, address string, timeout time.Duration) (net.Conn, error) {
					if !connected.Load() {
						return nil, errRefused
					}
					return dial(ctx, address, timeout)
				}
				exit := runCopy(cfg)
				<-time.After(time.Second) // A leader without acknowledgements steps down.
				s.expectNoLeader(witness)
				connected.Store(true)
				s.expectRefusal(exit)
				original.start()
				down.start()
			})
		})
	}
}

// The members have only their disks to recognize the copy by. Once refused, it stays refused
// without them.
func TestACopyIsRefusedAfterAllNodesRestarted(t *testing.T) {
	t.Parallel()
	simulate(t, 1, 3, nil, func(s *sim) {
		leader, follower, original := s.roles()
		cfg := copyOf(t, original)
		s.orderShoe()
		<-time.After(15 * time.Second)
		for _, m := range s.all() {
			m.kill(true)
		}
		follower.start() // It has had no Raft connection with the original.
		<-time.After(time.Second)
		s.expectRefusal(runCopy(cfg))
		follower.kill(true)
		s.expectRefusal(runCopy(cfg))
		for _, m := range []*member{leader, follower, original} {
			m.start()
		}
	})
}

// One member cannot reach the original, and finds nothing wrong with the copy. It must not take the
// copy for the node, and refuse the original later.
func TestARefusedCopyDoesNotDisplaceTheOriginal(t *testing.T) {
	t.Parallel()
	simulate(t, 1, 3, nil, func(s *sim) {
		_, unaware, original := s.roles()
		cfg := copyOf(t, original)
		cfg.Peer = "127.0.0.1:7100"
		cfg.HTTP = "127.0.0.1:8100"
		cfg.Admin = "127.0.0.1:9100"
		cfg.World.PresenceTimeout = time.Minute
		cfg.World.Listen = func(address string) (net.Listener, error) { return s.net.listen("copy", address) }
		cfg.World.Dial = func(ctx context.Context, address string, timeout time.Duration) (net.Conn, error) {
			return s.net.dial(ctx, "copy", address, timeout)
		}
		s.block(unaware, original, true)
		s.expectRefusal(runCopy(cfg))
		s.block(unaware, original, false)
		s.orderShoe()
		if s.crashes.Load() != 0 {
			s.fail("the original has exited")
		}
	})
}
