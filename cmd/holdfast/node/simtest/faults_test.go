package simtest

import (
	"errors"
	"io"
	"strings"
	"testing"
	"time"
)

// Messages that were delayed during a fault arrive long after it was lifted. They can still depose
// a leader or hold up an order, so the checks for a healthy cluster must wait for them.
func TestAFaultLastsUntilItsMessagesHaveArrived(t *testing.T) {
	t.Parallel()
	const messages = 200
	for _, kind := range []string{"late-replies", "delay"} {
		inVirtualTime(t, func(t *testing.T) {
			s := &sim{started: time.Now(), net: newNetwork(1), rng: newNetwork(1).rng}
			out := &stream{link: link{"n1", "n2"}, net: s.net}
			ends := &conn{in: out, out: out}
			s.running.Go(func() { s.inject(kind, &member{id: "n2"}, 10*time.Millisecond) })
			<-time.After(19 * time.Millisecond)
			for range messages {
				if _, err := ends.Write([]byte{0}); err != nil {
					t.Fatal(err)
				}
			}
			s.running.Wait()
			lifted := s.elapsed()
			s.awaitFaultsOver()
			over := s.elapsed()
			if _, err := io.ReadFull(ends, make([]byte, messages)); err != nil {
				t.Fatal(err)
			}
			if arrived := s.elapsed(); arrived != over || over == lifted {
				t.Errorf("%s: lifted at %v and over at %v, but its last message arrived at %v", kind, lifted, over, arrived)
			}
		})
	}
}

func TestALeaderChangeWithoutAFaultIsFound(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		s := newSim(t, 1, 3, nil)
		defer s.close()
		s.awaitStable()
		before := s.leaders()
		s.changeLeader()
		s.checkLeadersKept(before)
		if got := s.violations.all(); len(got) != 1 || !strings.Contains(got[0], "a leader changed without a fault") {
			t.Errorf("violations: %q", got)
		}
	})
}

func TestKilledNodeGetsNoConnection(t *testing.T) {
	for _, killed := range []string{"dialer", "listener"} {
		inVirtualTime(t, func(t *testing.T) {
			n := newNetwork(1)
			l, err := n.listen("listener", "127.0.0.1:7001")
			if err != nil {
				t.Fatal(err)
			}
			defer l.Close()
			go func() { _, _ = l.Accept() }()
			time.AfterFunc(minDelay, func() { n.setDown(killed, true) }) // during the dial
			if _, err := n.dial(t.Context(), "dialer", "127.0.0.1:7001", time.Second); !errors.Is(err, errRefused) {
				t.Errorf("the %s was killed, but the dial returned %v", killed, err)
			}
		})
	}
}
