package peer

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"

	"holdfast/cluster/peer/peertest"
	"holdfast/stock"
)

func testPort(t *testing.T, n *peertest.Network, name string, change ...func(*Config)) *Port {
	t.Helper()
	cfg := Config{NodeID: name, ClusterID: testCluster, Listener: n.Listen(name), Dial: n.Dial}
	for _, f := range change {
		f(&cfg)
	}
	p, err := Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := p.Close(); err != nil {
			t.Error(err)
		}
	})
	return p
}

func testStream(t *testing.T, p *Port, shard uint32) *Stream {
	t.Helper()
	s, err := p.RaftStream(shard)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// value returns the value of a gauge or counter.
func value(c prometheus.Collector) float64 {
	r := prometheus.NewRegistry()
	r.MustRegister(c)
	families, err := r.Gather()
	if err != nil || len(families) != 1 {
		panic(err)
	}
	m := families[0].GetMetric()[0]
	return m.GetCounter().GetValue() + m.GetGauge().GetValue()
}

// drops waits first, because a port counts a drop after it has sent the verdict.
func drops(p *Port, v verdict) float64 {
	synctest.Wait()
	return value(p.metrics.dropped.WithLabelValues(v.String()))
}

func TestStreamsReachTheShardTheyName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := peertest.NewNetwork()
		a, b := testPort(t, n, "a"), testPort(t, n, "b")
		from := testStream(t, a, 7)
		to := testStream(t, b, 7)
		other := testStream(t, b, 8)
		conn, err := from.Dial("b", time.Second)
		if err != nil {
			t.Fatal(err)
		}
		got, err := to.Accept()
		if err != nil {
			t.Fatal(err)
		}
		go func() { _, _ = conn.Write([]byte("hello")) }()
		buf := make([]byte, 5)
		if _, err := io.ReadFull(got, buf); err != nil || string(buf) != "hello" {
			t.Errorf("read %q, %v", buf, err)
		}
		if len(other.incoming) != 0 {
			t.Error("another shard got the connection")
		}
		if n := value(b.metrics.conns); n != 1 {
			t.Errorf("%v connections", n)
		}
		_ = to.Close()
		if _, err := got.Read(buf); err == nil {
			t.Error("the connection outlives its stream")
		}
		if _, err := to.Accept(); !errors.Is(err, net.ErrClosed) {
			t.Errorf("Accept after Close: %v", err)
		}
		if n := value(b.metrics.conns); n != 0 {
			t.Errorf("%v connections after Close", n)
		}
		if _, err := from.Dial("b", time.Second); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "stream") {
			t.Errorf("dial to a closed stream: %v", err)
		}
	})
}

func TestInvalidHandshakesAreDroppedAndCounted(t *testing.T) {
	garbage := make([]byte, 4096)
	_, _ = rand.Read(garbage)
	garbage[0] = 'X'
	good := hello{key: streamKey{kind: streamRaft, shard: 1}, cluster: testCluster, node: "a"}
	with := func(change func(b []byte) []byte) []byte { return change(good.append(nil)) }
	foreign := good
	unknown := good
	rpc := good
	nameless := good
	foreign.cluster[0]++
	unknown.key.shard = 99
	rpc.key = streamKey{kind: 9}
	nameless.node = ""
	for _, tc := range []struct {
		name   string
		sent   []byte
		want   verdict
		answer []byte // received before the connection closes
	}{
		{"random bytes", garbage, verdictMagic, nil},
		{"an HTTP request", []byte("GET / HTTP/1.1\r\nHost: x\r\n\r\n"), verdictMagic, nil},
		{"nothing", nil, verdictIncomplete, nil},
		{"half a head", good.append(nil)[:20], verdictIncomplete, nil},
		{"another version", with(func(b []byte) []byte { b[4]++; return b }), verdictVersion, []byte{byte(verdictVersion)}},
		{"a development build", with(func(b []byte) []byte { b[4] = 5; return b }), verdictVersion, []byte{byte(verdictVersion)}},
		{"a flipped bit in the shard", with(func(b []byte) []byte { b[24] ^= 1; return b }), verdictMalformed, nil},
		{"a flipped bit in the name", with(func(b []byte) []byte { b[len(b)-1] ^= 1; return b }), verdictMalformed, nil},
		{"no name", nameless.append(nil), verdictMalformed, nil},
		{"another cluster", foreign.append(nil), verdictCluster, []byte{byte(verdictCluster)}},
		{"an unknown shard", unknown.append(nil), verdictStream, []byte{byte(verdictStream)}},
		{"an unknown kind", rpc.append(nil), verdictStream, []byte{byte(verdictStream)}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := peertest.NewNetwork()
				p := testPort(t, n, "b")
				s := testStream(t, p, 1)
				conn, err := n.Dial(context.Background(), "b", time.Second)
				if err != nil {
					t.Fatal(err)
				}
				start := time.Now()
				go func() { _, _ = conn.Write(tc.sent) }()
				answer, _ := io.ReadAll(conn)
				if !bytes.Equal(answer, tc.answer) {
					t.Errorf("answered %v", answer)
				}
				if took := time.Since(start); took > handshakeTimeout {
					t.Errorf("dropped after %v", took)
				}
				synctest.Wait()
				if drops(p, tc.want) != 1 || len(s.incoming) != 0 {
					t.Errorf("%v dropped as %v, %d passed on", drops(p, tc.want), tc.want, len(s.incoming))
				}
				_ = conn.Close()
			})
		})
	}
}

func TestPeerConnectionsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := peertest.NewNetwork()
		a, b := testPort(t, n, "a"), testPort(t, n, "b", func(c *Config) { c.maxConns = 2 })
		from, to := testStream(t, a, 1), testStream(t, b, 1)
		first, err := from.Dial("b", time.Second)
		if err != nil {
			t.Fatal(err)
		}
		silent, err := n.Dial(context.Background(), "b", time.Second) // Handshakes count too.
		if err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if _, err := from.Dial("b", time.Second); err == nil {
			t.Error("a third connection was taken")
		}
		if drops(b, verdictLimit) != 1 {
			t.Errorf("%v dropped", drops(b, verdictLimit))
		}
		_, _ = silent.Close(), first.Close()
		accepted, _ := to.Accept()
		_ = accepted.Close()
		synctest.Wait()
		if _, err := from.Dial("b", time.Second); err != nil {
			t.Errorf("after both closed: %v", err)
		}
	})
}

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var (
	testCluster = [16]byte{1, 2, 3}
	errBroken   = errors.New("counter does not add up")
)

// pass advances virtual time.
func pass(d time.Duration) { <-time.After(d) }

func isUnknown(err error) bool { return errors.Is(err, stock.ErrUnknown) }

func isNotExecuted(err error) bool { return errors.Is(err, stock.ErrNotExecuted) }

func filler(n int) string { return strings.Repeat("x", n) }

func TestInvalidNodeIDIsRejectedAndClosesListener(t *testing.T) {
	for _, id := range []string{"", "a#b", "a b", "\xff", filler(65)} {
		l := peertest.NewNetwork().Listen("a")
		if _, err := Open(Config{NodeID: id, Listener: l}); !errors.Is(err, ErrConfig) {
			t.Fatalf("%q: %v", id, err)
		}
		if _, err := l.Accept(); err == nil {
			t.Error("the listener is still open")
		}
	}
}

func TestOnlyTemporaryRefusalsAreNotReady(t *testing.T) {
	for v := verdictVersion; v <= lastSent; v++ {
		err := &dialRefused{v}
		if !errors.Is(err, ErrRefused) || errors.Is(err, ErrNotReady) != (v == verdictStream || v == verdictNotMember) {
			t.Error(err)
		}
	}
}

func TestOnlyMembersAreAdmitted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := peertest.NewNetwork()
		verdicts := map[string]error{"stranger": ErrNotMember, "removed": ErrRemoved, "unproven": ErrUnauthenticated}
		b := testPort(t, n, "b", func(c *Config) { c.Admits = func(_ context.Context, node string) error { return verdicts[node] } })
		to := testStream(t, b, 1)
		for name, wantText := range map[string]string{
			"stranger": "is not a member", "removed": "was removed from the cluster", "unproven": "--join-token-file",
		} {
			_, err := testStream(t, testPort(t, n, name), 1).dial("b b", time.Second)
			if !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), wantText) || errors.Is(err, ErrRemoved) != (name == "removed") {
				t.Errorf("%s: %v", name, err)
			}
		}
		a := testStream(t, testPort(t, n, "a"), 1)
		if _, err := a.dial("b b", time.Second); err != nil {
			t.Fatal(err)
		}
		conn, _ := to.Accept()
		b.Recheck()
		if conn.(*peerConn).closed.Load() {
			t.Error("a member lost its connection")
		}
		verdicts["a"] = ErrRemoved
		b.Recheck()
		if !conn.(*peerConn).closed.Load() || drops(b, verdictRemoved) != 2 {
			t.Errorf("the connection of a removed node is open, %v dropped", drops(b, verdictRemoved))
		}
	})
}

func TestDialOfARemovedNodeReturnsErrRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := peertest.NewNetwork()
		testPort(t, n, "a", func(c *Config) { c.Admits = func(context.Context, string) error { return ErrRemoved } })
		b := testPort(t, n, "b")
		if _, err := b.Call(t.Context(), "a", "a", Request{Kind: kindEcho}); !errors.Is(err, ErrRemoved) || !errors.Is(err, stock.ErrNotExecuted) {
			t.Errorf("%v", err)
		}
	})
}
