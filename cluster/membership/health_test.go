package membership

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/cluster/meta"
	"holdfast/internal/testkit/logtest"
)

func TestOutagesAreLoggedOnceAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newThreeNodes(t, 3)
		defer w.close()
		var log logtest.Journal
		n1 := w.node("n1")
		n1.crash()
		n1.logger = log.Logger()
		n1.start()
		w.await("three nodes", func() bool { return w.settled(3) })
		expect := func(what string, leaderless, unanswered, led, answered int) {
			t.Helper()
			for msg, want := range map[string]int{
				"no leader": leaderless, "nodes are unreachable": unanswered, "every shard has a leader again": led, "all nodes are reachable again": answered,
			} {
				if got := len(log.Records(t, msg)); got != want {
					t.Errorf("%s: %d lines %q, want %d", what, got, msg, want)
				}
			}
		}
		expect("all is well", 0, 0, 0, 0)
		w.node("n3").crash()
		<-time.After(150 * time.Second)
		expect("n3 is down", 0, 3, 0, 0)
		w.node("n2").crash()
		<-time.After(150 * time.Second)
		expect("n2 and n3 are down", 3, 3, 0, 0)
		for _, r := range log.Records(t, "no leader") {
			if text, _ := r["unreachable"].(string); !strings.Contains(text, "n2 at n2:1: no node at n2:1; n3 at n3:1: ") {
				t.Errorf("%v", r)
			}
		}
		w.node("n2").start()
		w.node("n3").start()
		w.await("three nodes again", func() bool { return w.settled(3) })
		<-time.After(10 * time.Second)
		expect("all are back", 3, 3, 1, 1)
	})
}

func TestLeaderlessShardWhileAllNodesAnswer(t *testing.T) {
	var log logtest.Journal
	m := newIdleManager(t)
	m.log = log.Logger()
	var outages outageLog
	outages.leaders.since = time.Now().Add(-nodeTimeout)
	for range 2 {
		m.logOutages(&outages, map[uint32]leaderTerm{1: {}})
	}
	if leaderless, answered := len(log.Records(t, "no leader")), len(log.Records(t, "all nodes are reachable again")); leaderless != 1 || answered != 0 {
		t.Errorf("%d lines about the leader, %d about nodes", leaderless, answered)
	}
}

func TestClocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, 1)
		defer w.close()
		w.node("n3").clock.Set(2 * time.Second)
		for _, id := range []string{"n2", "n3"} {
			if err := w.join(id, "n1:1"); err != nil {
				t.Fatal(err)
			}
		}
		w.await("three nodes", func() bool { return w.settled(3) })
		for _, c := range []struct {
			node   string
			skew   time.Duration
			agrees bool
		}{{"n1", time.Second, true}, {"n2", 100 * time.Millisecond, true}, {"n3", time.Second, false}, {"n3", 3 * time.Second, true}} {
			if err := w.node(c.node).manager.ClocksAgree(t.Context(), 1, c.skew); (err == nil) != c.agrees || (err != nil && !errors.Is(err, ErrClocks)) {
				t.Errorf("%s within %v: %v", c.node, c.skew, err)
			}
		}
		for _, s := range w.node("n1").manager.Nodes() {
			if s.Node == "n3" && (s.Clock-2*time.Second).Abs() > s.ClockError {
				t.Errorf("n3's clock is %v ahead, %v to either side", s.Clock, s.ClockError)
			}
		}
		if err := w.node("n3").manager.ClocksAgree(t.Context(), 1, time.Second); err == nil || !strings.Contains(err.Error(), "set the clock") {
			t.Errorf("two clocks differ: %v", err)
		}
		if _, err := w.node("n1").manager.transfer(t.Context(), 0, "n3"); err != nil {
			t.Fatal(err)
		}
		w.await("another leads", func() bool { return w.leader(0) != "n3" && w.leader(0) != "" })
		if out, err := w.node("n3").manager.Do(t.Context(), setMaxNodes(9)); err != nil || out.Code != meta.OK {
			t.Errorf("%v %v", out.Err(), err)
		}
	})
}

func TestUnknownClocksAreNotCalledWrong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newThreeNodes(t, 1)
		defer w.close()
		w.node("n2").crash()
		w.node("n3").crash()
		<-time.After(10 * time.Second)
		err := w.node("n1").manager.ClocksAgree(t.Context(), 1, time.Second)
		if !errors.Is(err, ErrClocks) || !strings.Contains(err.Error(), "no clock is known to be wrong") || strings.Contains(err.Error(), "set the clock") {
			t.Error(err)
		}
	})
}

func TestClockJumpAfterMeasurementIsDetected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newThreeNodes(t, 1)
		defer w.close()
		n := w.node("n2")
		for _, off := range []time.Duration{0, 40 * time.Hour, 0, -time.Minute, 0} {
			n.clock.Set(off)
			if err := n.manager.ClocksAgree(t.Context(), 1, time.Second); (err == nil) != (off == 0) {
				t.Errorf("a clock that was set %v ahead: %v", off, err)
			}
		}
	})
}

// ClocksAgree returns as soon as a majority agrees or its context ends.
func TestClockCheckDoesNotWaitForStalledNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newThreeNodes(t, 1)
		defer w.close()
		c := w.node("n2").manager
		still := func(node string) {
			w.set(func() { clear(w.nodes[node].serving) }) // Requests now hang.
			<-time.After(exchangeTimeout)                  // Earlier requests end.
			c.mu.Lock()
			defer c.mu.Unlock()
			for _, id := range []string{"n1", "n3"} {
				c.peerLocked(id).samples, c.peerLocked(id).report.ClockAt = nil, time.Time{}
			}
		}
		still("n1")
		began := time.Now()
		if err := c.ClocksAgree(t.Context(), 1, time.Second); err != nil || time.Since(began) >= exchangeTimeout/2 {
			t.Errorf("with one node that is stalled: %v after %v", err, time.Since(began))
		}
		still("n3")
		const patience = 300 * time.Millisecond
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		began = time.Now()
		if err := c.ClocksAgree(ctx, 1, time.Second); !errors.Is(err, ErrClocks) || time.Since(began) != patience {
			t.Errorf("with two, for %v: %v after %v", patience, err, time.Since(began))
		}
	})
}

func TestMostPreciseRecentClockSampleIsUsed(t *testing.T) {
	p := &peerState{}
	at := time.UnixMilli(1_000_000)
	for i, c := range []struct {
		after      time.Duration
		offset, by time.Duration
		want       time.Duration
	}{
		{0, 10, 5, 10}, {1, 50, 40, 10}, {1, 12, 4, 12}, {6, 90, 80, 90}, {-30, 7, 90, 7},
	} {
		at = at.Add(c.after * time.Second)
		p.addSample(clockSample{at, c.offset * time.Millisecond, c.by * time.Millisecond})
		if p.report.Clock != c.want*time.Millisecond || p.report.ClockAt != at {
			t.Errorf("%d: %v at %v", i, p.report.Clock, p.report.ClockAt)
		}
	}
}
