package peer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/cluster/peer/peertest"
	"holdfast/stock"
)

func TestCloseLeavesRequestsInFlightUnknown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := peertest.NewNetwork()
		c := testPort(t, n, "n1", func(c *Config) { c.ClusterID = testCluster })
		other := testPort(t, n, "a")
		serveAll(c)
		serveAll(other)
		if err := errors.Join(callPeer(t, other, "n1", "n1", kindEcho), callPeer(t, c, "a", "a", kindEcho)); err != nil {
			t.Error(err)
		}
		results := make(chan error, 2)
		go func() { results <- callPeer(t, other, "n1", "n1", kindHold) }()
		go func() { results <- callPeer(t, c, "a", "a", kindHold) }()
		synctest.Wait()
		_ = c.Close()
		for range 2 {
			if err := <-results; !isUnknown(err) {
				t.Error(err)
			}
		}
		if err := callPeer(t, c, "a", "a", kindEcho); !errors.Is(err, ErrNotSent) || !errors.Is(err, ErrClosed) {
			t.Errorf("after Close: %v", err)
		}
	})
}

func TestBrokenFramesEndTheirConnectionAlone(t *testing.T) {
	request := (&frame{typ: frameRequest, kind: uint16(kindHold), id: 1, timeout: time.Minute, body: []byte("x")}).append(nil)
	flipped, other := bytes.Clone(request), bytes.Clone(request)
	flipped[len(flipped)-1] ^= 1
	other[8]++
	for name, row := range map[string]struct {
		sent []byte
		want verdict
	}{
		"half a frame":    {request[:len(request)-1], verdictSilent},
		"nothing":         {nil, verdictSilent},
		"twice":           {append(bytes.Clone(request), request...), verdictFrame},
		"a flipped bit":   {flipped, verdictFrame},
		"another version": {other, verdictFrame},
		"an answer":       {(&frame{typ: frameResponse}).append(nil), verdictFrame},
		"a ping's body":   {(&frame{typ: framePing, body: []byte("x")}).append(nil), verdictFrame},
		"an unknown type": {(&frame{typ: 9}).append(nil), verdictFrame},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a, b, _ := pairOfPeers(t)
				_, held := serveAll(b)
				if err := callPeer(t, a, "b", "b", kindEcho); err != nil {
					t.Fatal(err)
				}
				conn, err := a.rpc.dial("b b", time.Second)
				if err != nil {
					t.Fatal(err)
				}
				go func() { _, _ = conn.Write(row.sent) }()
				_, _ = io.Copy(io.Discard, conn)
				synctest.Wait()
				if drops(b, row.want) != 1 || held.Load() != 0 || b.servingBytes.Load() != 0 {
					t.Errorf("%v dropped, %d held, %d bytes left", drops(b, row.want), held.Load(), b.servingBytes.Load())
				}
				if err := callPeer(t, a, "b", "b", kindEcho); err != nil || value(a.metrics.dialsFailed) != 0 || value(a.metrics.clientConns) != 1 {
					t.Errorf("the other connection: %v", err)
				}
			})
		})
	}
}

func TestTLSPortDropsOtherProtocols(t *testing.T) {
	for _, row := range []struct {
		name string
		sent string
		want verdict
	}{
		{"nothing", "", verdictIncomplete},
		{"the beginning of a handshake", "\x16\x03\x01\x02\x00\x01", verdictIncomplete},
		{"a request of HTTP", "GET / HTTP/1.1\r\n\r\n", verdictTLS},
		{"our own magic in plain", "HFPP\x02\x01\x01\x00", verdictTLS},
	} {
		t.Run(row.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ids, _ := identities(t, "b")
				n := peertest.NewNetwork()
				b := testPort(t, n, "b", func(c *Config) { c.Identity = ids[0] })
				conn, err := n.Dial(context.Background(), "b", time.Second)
				if err != nil {
					t.Fatal(err)
				}
				start := time.Now()
				go func() { _, _ = conn.Write([]byte(row.sent)) }()
				_, _ = io.Copy(io.Discard, conn)
				synctest.Wait()
				if took := time.Since(start); drops(b, row.want) != 1 || took > handshakeTimeout+time.Second || value(b.metrics.conns) != 0 {
					t.Errorf("%v dropped after %v, %v left", drops(b, row.want), took, value(b.metrics.conns))
				}
				_ = conn.Close()
			})
		})
	}
}

func joinConfig(n *peertest.Network, node string) Config { return Config{NodeID: node, Dial: n.Dial} }

func TestJoinReportsEachOutcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := peertest.NewNetwork()
		c := testPort(t, n, "n1", func(c *Config) { c.maxJoins = 1 })
		callPeer := func(body string) (string, error) {
			answer, err := Join(t.Context(), joinConfig(n, "new"), "n1", []byte(body))
			return string(answer), err
		}
		if _, err := callPeer("x"); !errors.Is(err, ErrRejected) || !isNotExecuted(err) {
			t.Errorf("no handler: %v", err)
		}
		c.ServeJoin(func(ctx context.Context, node string, body []byte) ([]byte, error) {
			switch string(body) {
			case "refuse":
				return nil, fmt.Errorf("%w: ask the leader", stock.ErrNotExecuted)
			case "fail":
				return nil, errors.New("half done")
			case "panic":
				panic("no")
			case "wait":
				<-ctx.Done()
				return nil, ctx.Err()
			}
			return fmt.Appendf(nil, "welcome %s, %d bytes", node, len(body)), nil
		})
		if answer, err := callPeer(filler(maxJoinBytes)); err != nil || answer != fmt.Sprint("welcome new, ", maxJoinBytes, " bytes") {
			t.Errorf("%q, %v", answer, err)
		}
		for body, want := range map[string]error{
			"refuse": ErrRejected, "fail": ErrHandlerFailed, "panic": ErrHandlerFailed, filler(maxJoinBytes + 1): ErrNotSent,
		} {
			if _, err := callPeer(body); !errors.Is(err, want) || isNotExecuted(err) == isUnknown(err) || isUnknown(err) != errors.Is(err, ErrHandlerFailed) {
				t.Errorf("%.10s: %v", body, err)
			}
		}
		if _, err := callPeer("refuse"); !strings.Contains(err.Error(), "ask the leader") {
			t.Errorf("the reason is lost: %v", err)
		}
		short, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		waits := make(chan error, 1)
		go func() {
			_, err := Join(short, joinConfig(n, "slow"), "n1", []byte("wait"))
			waits <- err
		}()
		synctest.Wait()
		if _, err := callPeer("x"); !errors.Is(err, ErrRejected) || value(c.metrics.limited.WithLabelValues("joins")) != 1 {
			t.Errorf("beyond the bound: %v", err)
		}
		if err := <-waits; !isUnknown(err) {
			t.Errorf("impatient: %v", err)
		}
		c.ServeJoin(nil)
		if _, err := callPeer("x"); !errors.Is(err, ErrRejected) {
			t.Errorf("handler removed: %v", err)
		}
		if _, err := Join(t.Context(), joinConfig(n, "new"), "nowhere", nil); !errors.Is(err, ErrNotSent) {
			t.Errorf("no listener: %v", err)
		}
		if _, err := Join(t.Context(), joinConfig(n, "a b"), "n1", nil); !errors.Is(err, ErrConfig) {
			t.Errorf("no name: %v", err)
		}
	})
}

func TestZeroClusterIDOpensOnlyJoinStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := peertest.NewNetwork()
		c := testPort(t, n, "n1")
		for _, row := range []struct {
			name    string
			kind    streamKind
			cluster [16]byte
			want    verdict
		}{
			{"to join", streamJoin, [16]byte{}, verdictAccepted},
			{"to join, as a member", streamJoin, c.cfg.ClusterID, verdictCluster},
			{"to join, of another cluster", streamJoin, [16]byte{9}, verdictCluster},
			{"raft", streamRaft, [16]byte{}, verdictCluster},
			{"requests", streamRPC, [16]byte{}, verdictCluster},
		} {
			conn, err := n.Dial(context.Background(), "n1", time.Second)
			if err != nil {
				t.Fatal(err)
			}
			shard := uint32(0)
			if row.kind == streamRaft {
				shard = 1
			}
			head := hello{key: streamKey{kind: row.kind, shard: shard}, cluster: row.cluster, node: "x"}
			if _, err := conn.Write(head.append(nil)); err != nil {
				t.Fatal(err)
			}
			got := make([]byte, 1)
			if _, err := conn.Read(got); err != nil || verdict(got[0]) != row.want {
				t.Errorf("%s: %v, %v", row.name, verdict(got[0]), err)
			}
			_ = conn.Close()
		}
	})
}

func TestJoinRequiresValidCertificate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ids := goodAndBad(t) // a, a from another CA, a expired, b
		n := peertest.NewNetwork()
		c := testPort(t, n, "n1", func(c *Config) { c.NodeID, c.Identity = "b", ids[3] })
		var met []string
		c.ServeJoin(func(_ context.Context, node string, _ []byte) ([]byte, error) {
			met = append(met, node)
			return []byte("welcome"), nil
		})
		for _, row := range []struct {
			name     string
			cfg      Config
			wantText string
		}{
			{"a node with a certificate", Config{NodeID: "a", Identity: ids[0]}, ""},
			{"another's name", Config{NodeID: "c", Identity: ids[0]}, "does not name its --node-id"},
			{"another authority", Config{NodeID: "a", Identity: ids[1]}, "not in --peer-ca"},
			{"an expired one", Config{NodeID: "a", Identity: ids[2]}, "may have expired"},
			{"none", Config{NodeID: "a"}, "one of the two has --peer-cert"},
		} {
			row.cfg.Dial = n.Dial
			answer, err := Join(t.Context(), row.cfg, "n1", []byte("x"))
			if row.wantText == "" {
				if err != nil || string(answer) != "welcome" {
					t.Errorf("%s: %q, %v", row.name, answer, err)
				}
				continue
			}
			if err == nil || !strings.Contains(err.Error(), row.wantText) || !errors.Is(err, ErrNotSent) {
				t.Errorf("%s: %v", row.name, err)
			}
		}
		if len(met) != 1 || met[0] != "a" {
			t.Errorf("the handler met %v", met)
		}
	})
}

func TestMalformedJoinRequestsAreDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := peertest.NewNetwork()
		c := testPort(t, n, "n1")
		head := (&hello{key: streamKey{kind: streamJoin}, node: "x"}).append(nil)
		encoded := (&frame{typ: frameRequest, id: 1, body: []byte("x")}).append(nil)
		broken := append([]byte(nil), encoded...)
		broken[4] ^= 1
		var conns []net.Conn
		for _, then := range [][]byte{nil, []byte("GET / HTTP/1.1\r\n\r\nGET / HTTP/1.1\r\n\r\n"), encoded[:9], broken, (&frame{typ: framePing}).append(nil)} {
			conn, err := n.Dial(context.Background(), "n1", time.Second)
			if err != nil {
				t.Fatal(err)
			}
			conns = append(conns, conn)
			go func() {
				_, _ = conn.Write(head)
				_, _ = conn.Write(then)
			}()
			go func() { _, _ = conn.Read(make([]byte, 64)) }()
		}
		pass(2 * handshakeTimeout)
		if n := value(c.metrics.conns); n != 0 {
			t.Errorf("%v connections are left", n)
		}
		if drops(c, verdictFrame) == 0 {
			t.Error("nothing was counted")
		}
		for _, conn := range conns {
			_ = conn.Close()
		}
		c.ServeJoin(func(ctx context.Context, _ string, _ []byte) ([]byte, error) { <-ctx.Done(); return nil, ctx.Err() })
		asked := make(chan error, 1)
		go func() {
			_, err := Join(t.Context(), joinConfig(n, "new"), "n1", nil)
			asked <- err
		}()
		synctest.Wait()
		_ = c.Close()
		if err := <-asked; !isUnknown(err) {
			t.Errorf("%v", err)
		}
	})
}
