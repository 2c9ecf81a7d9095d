package raftgroup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/goleak"

	"holdfast/internal/testkit/waittest"
	"holdfast/stock"
)

var errBroken = errors.New("counter does not add up")

// Raft resolves the future of a failed entry without an error.
func TestAPanicInTheMachineIsUnknownAndTheReplicaIsRebuilt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		var panicked atomic.Bool
		g.setup = func(m *recorder) {
			m.onApply = func(data string) error {
				if data == "bad" && !panicked.Swap(true) {
					panic("bug")
				}
				return nil
			}
		}
		c := g.open()
		defer g.close()
		s := c.Group(1)
		g.mustPropose(s, "a")
		first, term := g.machine(1), s.Term()
		if err := g.propose(s, "bad"); !isUnknown(err) {
			t.Errorf("outcome %v", err)
		}
		waittest.Until(t, "another machine leads", func() bool { return g.made(1) == 2 && g.machine(1).leads() })
		g.mustPropose(s, "b")
		if got := g.machine(1).applied(); !slices.Equal(got, []string{"a", "bad", "b"}) {
			t.Errorf("state after the rebuild: %v", got)
		}
		if first.closed != 1 || s.Leads(term) || s.Fault() != nil {
			t.Errorf("old machine closed %d times, leads the old term: %v, fault %v", first.closed, s.Leads(term), s.Fault())
		}
		if notified := first.notified(); notified[len(notified)-1] != fmt.Sprint("follow ", term) {
			t.Errorf("the old machine received %v", notified)
		}
		if len(g.faults) != 1 || !strings.Contains(g.faults[0].Error(), "bug") {
			t.Errorf("faults: %v", g.faults)
		}
	})
}

func TestTheSameEntryFailingTwiceKeepsTheReplicaDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		g.setup = func(m *recorder) {
			m.onApply = func(data string) error {
				if data == "bad" {
					return errBroken
				}
				return nil
			}
		}
		c := g.open()
		defer g.close()
		s := c.Group(1)
		g.mustPropose(s, "a", "b", "c")
		index := s.CommitIndex() + 1
		if err := g.propose(s, "bad"); !isUnknown(err) {
			t.Errorf("outcome %v", err)
		}
		waittest.Until(t, "it stays down", func() bool { return errors.Is(s.Fault(), ErrEntryFailed) })
		err := s.Fault()
		if !errors.Is(err, ErrDown) || !errors.Is(err, errBroken) || !strings.Contains(err.Error(), fmt.Sprint(index)) {
			t.Errorf("Fault: %v", err)
		}
		if err := g.propose(s, "later"); !isNotExecuted(err) || !errors.Is(err, ErrDown) {
			t.Errorf("a proposal to a replica that is down: %v", err)
		}
		if s.Term() != 0 || s.Leader() != "" || s.CommitIndex() != 0 || g.made(1) != 2 {
			t.Errorf("term %d, leader %q, %d machines", s.Term(), s.Leader(), g.made(1))
		}
		if _, _, err := s.Snapshot(t.Context()); !errors.Is(err, ErrDown) {
			t.Errorf("Snapshot: %v", err)
		}
	})
}

func TestRebuildBacksOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		c := g.open()
		defer g.close()
		s := c.Group(1)
		var took []time.Duration
		for i := range 9 {
			start := time.Now()
			s.Fail(0, errBroken)
			s.Fail(7, errBroken) // ignored while the first fault is handled
			if s.Fault() == nil {
				t.Fatal("no fault after Fail")
			}
			waittest.Until(t, "another machine leads", func() bool { return g.made(1) == i+2 && g.machine(1).leads() })
			took = append(took, time.Since(start))
		}
		if took[0] > time.Second || took[7] < 6*time.Second || took[8] > 8*time.Second {
			t.Errorf("rebuilds took %v", took)
		}
		g.mustPropose(s, "a")
	})
}

// Raft's goroutine blocks in Apply until the machine is closed.
func TestAMachineThatBlocksIsClosed(t *testing.T) {
	for _, how := range []string{"fail", "close"} {
		t.Run(how, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := newRig(t)
				g.setup = func(m *recorder) {
					gone := make(chan struct{})
					var once sync.Once
					m.onClose = func() { once.Do(func() { close(gone) }) }
					if len(g.machines[1]) > 0 {
						return // Only the first one blocks.
					}
					m.onApply = func(data string) error {
						if data == "block" {
							<-gone
							return errors.New("closed")
						}
						return nil
					}
				}
				c := g.open()
				s, outcome := c.Group(1), make(chan error, 2)
				s.Propose([]byte("block"), func(err error) { outcome <- err })
				synctest.Wait()
				if how == "fail" {
					s.Fail(3, errBroken)
					waittest.Until(t, "another machine leads", func() bool { return g.made(1) == 2 && g.machine(1).leads() })
				}
				g.close()
				if err := <-outcome; !isUnknown(err) {
					t.Errorf("outcome %v", err)
				}
				if len(outcome) != 0 {
					t.Error("done was called twice")
				}
			})
		})
	}
}

// Raft never resolves futures that are queued at shutdown (raft#498). The first proposal blocks in
// the log, and the other two stay in the queue.
func TestProposalsThatRaftForgetsAreUnknown(t *testing.T) {
	g := newRig(t)
	c := g.open()
	s, log := c.Group(1), g.logs[1]
	release := log.hold()
	outcomes := make(chan error, 10)
	for i := range 3 {
		s.Propose([]byte{byte(i)}, func(err error) { outcomes <- err })
		if i == 0 {
			waittest.Until(t, "the log hangs", func() bool { return log.writers() == 1 })
		}
	}
	closed := make(chan error, 1)
	go func() { closed <- c.Close() }()
	for range 3 {
		if err := waittest.Receive(t, "outcome of a proposal", outcomes); !isUnknown(err) {
			t.Errorf("outcome %v", err)
		}
	}
	release()
	if err := <-closed; err != nil {
		t.Errorf("Close: %v", err)
	}
	if len(outcomes) != 0 {
		t.Errorf("%d outcomes too many", len(outcomes))
	}
}

func TestCloseUnderLoadLeavesNothing(t *testing.T) {
	// Uses real time, because virtual time does not advance under constant load.
	defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
	g := newRig(t)
	c := g.open()
	s := c.Group(1)
	var proposed, notified, committed atomic.Int64
	stop := make(chan struct{})
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
				}
				proposed.Add(1)
				answered := make(chan struct{})
				s.Propose([]byte("x"), func(err error) {
					notified.Add(1)
					if err == nil {
						committed.Add(1)
					} else if !isUnknown(err) && !isNotExecuted(err) {
						t.Errorf("outcome %v", err)
					}
					close(answered)
				})
				<-answered
			}
		})
	}
	waittest.Until(t, "some are committed", func() bool { return committed.Load() > 100 })
	g.close()
	close(stop)
	wg.Wait()
	if proposed.Load() != notified.Load() {
		t.Errorf("%d proposed, %d outcomes", proposed.Load(), notified.Load())
	}
	if n := int64(len(g.machine(1).applied())); n < committed.Load() {
		t.Errorf("%d committed, the machine has %d", committed.Load(), n)
	}
}

func TestProposeEnforcesLimits(t *testing.T) {
	g := newRig(t)
	c := g.open()
	defer g.close()
	s, log := c.Group(1), g.logs[1]
	if err := g.propose(s, big(maxEntryBytes+1)); !isNotExecuted(err) || !errors.Is(err, ErrEntryTooLarge) {
		t.Errorf("too large: %v", err)
	}
	release := log.hold()
	outcomes := make(chan error, maxAppendEntries)
	for range maxAppendEntries {
		s.Propose([]byte("x"), func(err error) { outcomes <- err })
	}
	if err := g.propose(s, "y"); !isNotExecuted(err) || !errors.Is(err, ErrOutstanding) {
		t.Errorf("one too many: %v", err)
	}
	release()
	for range maxAppendEntries {
		if err := <-outcomes; err != nil {
			t.Error(err)
		}
	}
	g.mustPropose(s, "z")
}

// All signals are lost while the replica wins, loses and regains leadership.
func TestLeadershipSignalsMayBeDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		c := g.open(func(c *options) { c.pollInterval = 10 * time.Minute })
		defer g.close()
		s := newGroup(c, 2, firstReplica)
		s.bootstraps = true
		r, err := s.openReplica()
		if err != nil {
			t.Fatal(err)
		}
		signals := r.notify
		r.notify = make(chan bool) // never receives a signal
		s.install(r)
		defer func() {
			if err := r.close(); err != nil {
				t.Error(err)
			}
		}()
		start := time.Now()
		waittest.Until(t, "it leads", func() bool { return s.Leads(s.Term()) })
		pass(11 * time.Minute) // one poll
		term, m := s.Term(), g.machine(2)
		if notified := m.notified(); !slices.Equal(notified, []string{fmt.Sprint("lead ", term)}) {
			t.Fatalf("after %v of polling the machine received %v", time.Since(start), notified)
		}
		// A log that fails once makes raft step down; the only voter then elects itself again, in a
		// higher term.
		g.logs[2].failNext(errors.New("no space"))
		if err := g.propose(s, "x"); !isUnknown(err) {
			t.Errorf("outcome of a proposal that the log refused: %v", err)
		}
		waittest.Until(t, "another term", func() bool { return s.Term() > term && s.Leads(s.Term()) })
		pass(11 * time.Minute)
		want := []string{fmt.Sprint("lead ", term), fmt.Sprint("follow ", term), fmt.Sprint("lead ", s.Term())}
		if notified := m.notified(); !slices.Equal(notified, want) {
			t.Errorf("the machine received %v, want %v", notified, want)
		}
		if len(signals) != 3 {
			t.Errorf("vacuous: %d signals were lost", len(signals))
		}
	})
}

// A late report from the previous machine must not count as a second failure.
func TestALateFaultIsIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		c := g.open()
		defer g.close()
		s := c.Group(1)
		g.mustPropose(s, "a")
		s.Fail(s.CommitIndex()+1, errBroken)
		if err := s.Fault(); err != nil || g.made(1) != 1 {
			t.Errorf("fault %v, %d machines", err, g.made(1))
		}
		g.mustPropose(s, "b")
	})
}

func TestSnapshotGivesUpWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		release := make(chan struct{})
		g.setup = func(m *recorder) { m.onSnapshot = func() error { <-release; return nil } }
		c := g.open()
		defer g.close()
		g.mustPropose(c.Group(1), "a")
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, _, err := c.Group(1).Snapshot(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Snapshot: %v", err)
		}
		close(release)
	})
}

func TestOutcomeOfApply(t *testing.T) {
	for _, tc := range []struct {
		name     string
		err      error
		response any
		want     error
	}{
		{"committed and handed over", nil, committed{}, nil},
		{"not the leader", raft.ErrNotLeader, nil, stock.ErrNotExecuted},
		{"transfer in progress", raft.ErrLeadershipTransferInProgress, nil, stock.ErrNotExecuted},
		{"queue full", raft.ErrEnqueueTimeout, nil, stock.ErrNotExecuted},
		{"not the leader, wrapped", fmt.Errorf("x: %w", raft.ErrNotLeader), nil, stock.ErrNotExecuted},
		{"leadership lost", raft.ErrLeadershipLost, nil, stock.ErrUnknown},
		{"shut down", raft.ErrRaftShutdown, nil, stock.ErrUnknown},
		{"aborted by a restore", raft.ErrAbortedByRestore, nil, stock.ErrUnknown},
		{"the log failed", errors.New("write: input/output error"), nil, stock.ErrUnknown},
		{"a panic in the FSM", nil, nil, stock.ErrUnknown},
		{"a response of another type", nil, true, stock.ErrUnknown},
		{"an error as a response", nil, errors.New("no"), stock.ErrUnknown},
		{"our deadline", errAbandoned, nil, stock.ErrUnknown},
		{"an error and a response", raft.ErrLeadershipLost, committed{}, stock.ErrUnknown},
		{"something new", raft.ErrCantBootstrap, committed{}, stock.ErrUnknown},
	} {
		t.Run(tc.name, func(t *testing.T) {
			got := outcomeOf(tc.err, tc.response)
			if !errors.Is(got, tc.want) || (got == nil) != (tc.want == nil) {
				t.Errorf("outcome %v, want %v", got, tc.want)
			}
			if tc.err != nil && !errors.Is(got, tc.err) {
				t.Errorf("the cause is lost: %v", got)
			}
			if errors.Is(got, stock.ErrUnknown) && errors.Is(got, stock.ErrNotExecuted) {
				t.Errorf("both: %v", got)
			}
		})
	}
}
