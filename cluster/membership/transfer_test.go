package membership

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/cluster/meta"
	"holdfast/cluster/peer"
	"holdfast/cluster/raftgroup"
	"holdfast/stock"
)

// A transfer succeeds even if it is requested during an election or with an outdated leader.
func TestTransferBetweenTwoLeaders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newThreeNodes(t, 1)
		defer w.close()
		if err := w.join("n4", "n1:1"); err != nil {
			t.Fatal(err)
		}
		w.await("four nodes", func() bool { return w.settled(4) })
		voters, outside := w.votersAndOther(1)
		for _, row := range []struct {
			what    string
			through string
			between func(g *fakeGroup)
		}{
			{"no leader", voters[1], func(g *fakeGroup) { g.leader = "" }},
			{"no leader, requested on a node without a replica", outside, func(g *fakeGroup) { g.leader = "" }},
			{"another leads by now", outside, func(g *fakeGroup) { g.leader, g.term = voters[1], g.term+1 }},
			{"the target is the previous leader", outside, func(g *fakeGroup) { g.leader, g.term = voters[1], g.term+1 }},
			{"another node wins", outside, func(g *fakeGroup) { g.wrongWinner = voters[1] }},
		} {
			to := voters[2]
			if row.what == "the target is the previous leader" {
				to = voters[0]
			}
			if _, err := w.node(outside).manager.transfer(t.Context(), 1, voters[0]); err != nil {
				t.Fatal(err)
			}
			w.mu.Lock()
			row.between(w.groups[1])
			w.mu.Unlock()
			led, err := w.node(row.through).manager.transfer(t.Context(), 1, to)
			if err != nil || led != to || w.leader(1) != to {
				t.Errorf("%s: %q %v, and %s leads", row.what, led, err, w.leader(1))
			}
		}
	})
}

// votersAndOther returns the voters of a shard and a node without a replica of it.
func (w *world) votersAndOther(shard uint32) (voters []string, other string) {
	names := w.names()
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, id := range names {
		if w.groups[shard].member(id) == nil {
			other = id
		} else {
			voters = append(voters, id)
		}
	}
	return voters, other
}

// A timed-out transfer succeeds if the successor wins soon. Otherwise its outcome is unknown.
func TestTransferWaitsForLateSuccessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newThreeNodes(t, 1)
		defer w.close()
		for _, row := range []struct {
			late time.Duration
			want error
		}{{lateElection / 2, nil}, {time.Hour, stock.ErrUnknown}} {
			w.mu.Lock()
			was := w.groups[1].leader
			w.groups[1].late = row.late
			w.mu.Unlock()
			to := map[string]string{"n1": "n2", "n2": "n3", "n3": "n1"}[was]
			led, err := w.node(to).manager.transfer(t.Context(), 1, to)
			if !errors.Is(err, row.want) || (err == nil && (led != to || w.leader(1) != to)) {
				t.Errorf("elected after %v: %q %v, and %s leads", row.late, led, err, w.leader(1))
			}
		}
	})
}

// Without a majority, transfers and snapshots wait until the deadline or until the circuit breaker
// opens, and are not executed.
func TestTransferWithoutALeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newThreeNodes(t, 1)
		defer w.close()
		<-time.After(time.Minute) // All reports are current.
		w.node("n1").crash()
		w.node("n2").crash()
		c := w.node("n3").manager
		for what, ask := range map[string]func(context.Context) error{
			"transfer": func(ctx context.Context) error { _, err := c.transfer(ctx, 1, "n3"); return err },
			"snapshot": func(ctx context.Context) error { _, err := c.Snapshot(ctx, 1); return err },
		} {
			began := time.Now()
			ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
			err := ask(ctx)
			cancel()
			if took := time.Since(began); !rejectedWith(err, wrongLeader...) || took != 500*time.Millisecond {
				t.Errorf("%s: %v after %v", what, err, took)
			}
		}
		began := time.Now()
		_, err := c.Snapshot(t.Context(), 1)
		if took := time.Since(began); meta.RefusalOf(err).Code != meta.NoLeader || took > openWithoutMajority {
			t.Errorf("with time to wait: %v after %v", err, took)
		}
	})
}

// A transfer with an unknown outcome is not repeated on the same leader (raft#696), and it is never
// reported as not executed.
func TestATransferOfUnknownOutcome(t *testing.T) {
	for _, row := range []struct {
		what string
		// stale is the number of terms by which the caller is behind.
		stale uint64
		then  func(g *fakeGroup, other string)
		asked int
	}{
		{"it failed", 0, func(*fakeGroup, string) {}, 1},
		{"it failed, and the caller has an old term", 2, func(*fakeGroup, string) {}, 1},
		{"its leader leads again", 0, func(g *fakeGroup, _ string) { g.term += 2 }, 1},
		{"another leader, then none", 0, func(g *fakeGroup, other string) {
			if g.leader == other {
				other = ""
			}
			g.leader, g.term = other, g.term+1
		}, 2},
	} {
		t.Run(row.what, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newThreeNodes(t, 1)
				defer w.close()
				if err := w.join("n4", "n1:1"); err != nil {
					t.Fatal(err)
				}
				w.await("four nodes", func() bool { return w.settled(4) })
				voters, outside := w.votersAndOther(1)
				c := w.node(outside).manager
				if _, err := c.transfer(t.Context(), 1, voters[0]); err != nil {
					t.Fatal(err)
				}
				asked := 0
				ctx, cancel := context.WithTimeout(t.Context(), 6*time.Second)
				defer cancel()
				w.set(func() {
					g := w.groups[1]
					g.term += row.stale
					g.failing = func() error {
						asked++
						row.then(g, voters[1])
						if g.leader == "" {
							cancel()
							return fmt.Errorf("%w: %w", stock.ErrNotExecuted, raftgroup.ErrNotLeader)
						}
						return fmt.Errorf("%w: it ended somehow", stock.ErrUnknown)
					}
				})
				led, err := c.transfer(ctx, 1, voters[2])
				if !errors.Is(err, stock.ErrUnknown) || errors.Is(err, stock.ErrNotExecuted) || asked != row.asked {
					t.Errorf("%q %v, asked %d times", led, err, asked)
				}
			})
		})
	}
}

// overNetwork returns the error that the sender of an adminRequest gets if its handler returns err.
func overNetwork(t *testing.T, err error) error {
	t.Helper()
	response, err := newAdminResponse(meta.SnapshotResult{}, err)
	if errors.Is(err, stock.ErrNotExecuted) { // The peer port transmits only the text.
		return notExecuted(fmt.Errorf("%w: %s", peer.ErrRejected, err))
	} else if err != nil {
		return unknownOutcome(fmt.Errorf("%w: %s", peer.ErrHandlerFailed, err))
	}
	var received adminResponse
	body, err := meta.EncodeMessage(&response)
	if err := errors.Join(err, meta.DecodeMessage(body, &received)); err != nil {
		t.Fatal(err)
	}
	_, err = received.result()
	return err
}

func TestRemoteErrorsAreClassifiedByCode(t *testing.T) {
	for cause, retried := range map[error]bool{
		errNoLeader: true, raftgroup.ErrNotLeader: true, raftgroup.ErrTransferring: true, raftgroup.ErrDown: true,
		raftgroup.ErrNoSuccessor: false,
	} {
		sent := notExecuted(fmt.Errorf("%w: a detail", cause))
		err := overNetwork(t, sent)
		if !rejectedWith(err, cause) || rejectedWith(err, wrongLeader...) != retried || err.Error() != sent.Error() {
			t.Errorf("%v arrives as %v", sent, err)
		}
	}
	for name, sent := range map[string]error{
		"the text of a cause": notExecuted(errors.New(raftgroup.ErrNotLeader.Error())),
		"an unknown outcome":  unknownOutcome(raftgroup.ErrNotLeader),
	} {
		if err := overNetwork(t, sent); err == nil || rejectedWith(err, wrongLeader...) {
			t.Errorf("%s arrives as %v", name, err)
		}
	}
	_, err := adminResponse{Rejection: 200}.result()
	if !errors.Is(err, stock.ErrNotExecuted) || rejectedWith(err, wrongLeader...) {
		t.Errorf("the code of a later release arrives as %v", err)
	}
}

// Nodes with and without a replica learn of a new leader before the next poll.
func TestANewLeaderIsKnownAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newThreeNodes(t, 1)
		defer w.close()
		if err := w.join("n4", "n1:1"); err != nil {
			t.Fatal(err)
		}
		w.await("four nodes", func() bool { return w.settled(4) })
		<-time.After(time.Minute)
		voters, outside := w.votersAndOther(1)
		for i := range 10 {
			to := voters[i%len(voters)]
			<-time.After(time.Duration(i) * 331 * time.Millisecond)
			began := time.Now()
			w.mu.Lock()
			w.groups[1].leader, w.groups[1].term = to, w.groups[1].term+1
			w.mu.Unlock()
			for _, id := range voters {
				w.node(id).manager.LeaderMoved()
			}
			for _, id := range append([]string{outside}, voters...) {
				c := w.node(id).manager
				for changed := c.Changed(); ; changed = c.Changed() {
					if now, _, _ := c.Leader(1); now == to {
						break
					}
					<-changed
				}
			}
			if took := time.Since(began); took > 20*time.Millisecond {
				t.Errorf("that %s leads was known everywhere after %v", to, took)
			}
		}
	})
}

// A request waits for a change that makes progress, and is refused if that change is blocked.
func TestChangeWaitsForPreviousChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newThreeNodes(t, 2)
		defer w.close()
		if err := w.join("n4", "n1:1"); err != nil {
			t.Fatal(err)
		}
		c := w.node("n2").manager
		w.await("a change is running", func() bool { return c.Table().ActiveChange() != nil })
		adding := c.Table().ActiveChange().ID
		if answer, err := c.RemoveNode(t.Context(), "n4", true); codeOf(err) != meta.ChangeInProgress || answer.Change != "" {
			t.Errorf("a dry run beside a change: %+v %v", answer, err)
		}
		answer, err := c.RemoveNode(t.Context(), "n4", false)
		if err != nil || answer.Change == "" || c.Table().Change(adding).State != meta.Completed {
			t.Fatalf("beside a change: %+v %v", answer, err)
		}
		w.await("three nodes", func() bool { return w.settled(3) })
		if err := w.join("n5", "n1:1"); err != nil {
			t.Fatal(err)
		}
		w.await("another change is running", func() bool { return c.Table().ActiveChange() != nil })
		w.node("n5").crash()
		began := time.Now()
		_, err = c.Balance(t.Context(), false)
		if took := time.Since(began); codeOf(err) != meta.ChangeInProgress || meta.RefusalOf(err).Change == 0 || took > 6*time.Second {
			t.Errorf("beside a change that waits for a node that just died: %v after %v", err, took)
		}
		<-time.After(10 * time.Second)
		began = time.Now()
		_, err = c.Balance(t.Context(), false)
		if codeOf(err) != meta.ChangeInProgress || time.Since(began) > time.Second {
			t.Errorf("a while after that: %v after %v", err, time.Since(began))
		}
	})
}

func TestAddNodeReturnsTheChangeStartedByTheJoin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newThreeNodes(t, 2)
		defer w.close()
		if err := w.join("n4", "n1:1"); err != nil {
			t.Fatal(err)
		}
		c := w.node("n2").manager
		w.await("a change is running", func() bool { return c.Table().ActiveChange() != nil })
		running := c.Table().ActiveChange()
		got, err := c.AddNode(t.Context(), meta.NewNode{ID: "n4", Peer: c.Table().Node("n4").Peer}, false)
		if err != nil || got.Change != running.ID.String() || len(got.Plan) != len(running.Plan) {
			t.Errorf("got %+v, %v; want change %s with %d steps", got, err, running.ID, len(running.Plan))
		}
	})
}
