package peer

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/cluster/peer/peertest"
)

// testGate introduces its process by name, and refuses the process named "copy".
type testGate string

func (g testGate) Introduce(ctx context.Context) ([]byte, error) {
	if g == "starting" {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return []byte(g), nil
}

func (testGate) Accept(_ context.Context, _ string, introduction []byte) error {
	if string(introduction) == "copy" {
		return errors.New("refused")
	}
	return nil
}

func withGate(g testGate) func(*Config) { return func(c *Config) { c.RaftGate = g } }

func TestRaftGetsOnlyConnectionsThatPassBothGates(t *testing.T) {
	for _, c := range []struct {
		dialer, acceptor testGate
		want             int
	}{
		{"original", "original", 1}, {"copy", "original", 0}, {"original", "copy", 0},
		{"starting", "original", 0}, {"original", "starting", 0},
		{testGate(filler(maxIntroductionBytes + 1)), "original", 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			n := peertest.NewNetwork()
			from := testStream(t, testPort(t, n, "a", withGate(c.dialer)), 1)
			to := testStream(t, testPort(t, n, "b", withGate(c.acceptor)), 1)
			_, err := from.Dial("b", time.Second)
			pass(2 * handshakeTimeout)
			if len(to.incoming) != c.want || (c.acceptor != "original" && !errors.Is(err, ErrNotReady)) {
				t.Errorf("%.10s to %s: Raft got %d connections, want %d; dial: %v", c.dialer, c.acceptor, len(to.incoming), c.want, err)
			}
		})
	}
}

func TestAReplacedProcessLosesItsRaftConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := peertest.NewNetwork()
		a := testPort(t, n, "a", withGate("original"))
		testStream(t, testPort(t, n, "b", withGate("first")), 1)
		conn, err := testStream(t, a, 1).Dial("b", time.Second)
		if err != nil {
			t.Fatal(err)
		}
		a.CloseRaftExcept("b", []byte("first"))
		a.CloseRaftExcept("c", []byte("second"))
		if len(a.established()) != 1 {
			t.Error("the connection of the accepted process was closed")
		}
		a.CloseRaftExcept("b", []byte("second"))
		if _, err := io.WriteString(conn, "vote"); err == nil {
			t.Error("the connection of the replaced process is open")
		}
	})
}
