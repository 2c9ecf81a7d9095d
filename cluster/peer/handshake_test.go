package peer

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"holdfast/cluster/peer/peertest"
	"holdfast/internal/testkit/waittest"
)

// identities issues certificates from one CA.
func identities(t testing.TB, nodes ...string) (ids []*Identity, made *IssuedCerts) {
	t.Helper()
	made, err := IssueCerts(CertRequest{Dir: t.TempDir(), Nodes: nodes, Days: 1})
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range made.Nodes {
		id, err := LoadIdentity(n.Node, n.Cert, n.Key, made.CA)
		if err != nil {
			t.Fatal(err)
		}
		ids = append(ids, id)
	}
	return ids, made
}

// tlsPorts opens ports with certificates on an in-memory network.
func tlsPorts(t *testing.T, nodes ...string) (ports []*Port) {
	t.Helper()
	n := peertest.NewNetwork()
	ids, _ := identities(t, nodes...)
	for i, node := range nodes {
		ports = append(ports, testPort(t, n, node, func(c *Config) { c.Identity = ids[i] }))
	}
	return ports
}

// logBuffer collects log output.
type logBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *logBuffer) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

func (l *logBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// goodAndBad returns four identities: a, a from another CA, a expired, and b.
func goodAndBad(t *testing.T) (ids []*Identity) {
	t.Helper()
	dir := t.TempDir()
	for i, r := range []CertRequest{
		{Dir: dir, Nodes: []string{"a"}, Days: 2}, {Dir: t.TempDir(), Nodes: []string{"a"}, Days: 1},
		{Dir: dir, Nodes: []string{"a"}, Days: 1, Now: time.Now().Add(-25 * time.Hour)}, {Dir: dir, Nodes: []string{"b"}, Days: 2},
	} {
		// The expired certificate needs the same paths.
		if cert, key := certPaths(dir, "a"); i == 2 {
			_, _ = os.Remove(cert), os.Remove(key)
		}
		made, err := IssueCerts(r)
		if err != nil {
			t.Fatal(err)
		}
		id, err := LoadIdentity(made.Nodes[0].Node, made.Nodes[0].Cert, made.Nodes[0].Key, made.CA)
		if err != nil {
			t.Fatal(err)
		}
		ids = append(ids, id)
	}
	return ids
}

func TestTLSRejectionsAreExplainedOnBothSides(t *testing.T) {
	type end struct {
		node    string
		id      *Identity
		cluster [16]byte
	}
	for _, row := range []struct {
		name     string
		dialer   func(a, foreign, expired, b *Identity) end
		want     string
		wantText string // in the dialer's error
		counted  verdict
		written  string
	}{
		{"a node of the cluster", func(a, _, _, _ *Identity) end { return end{"a", a, testCluster} }, "b", "", 0, ""},
		{"any node is wanted", func(a, _, _, _ *Identity) end { return end{"a", a, testCluster} }, "", "", 0, ""},
		{"another node is wanted", func(a, _, _, _ *Identity) end { return end{"a", a, testCluster} }, "c",
			"expected c, got a certificate of node b", verdictTLS, "error"},
		{"a claim that the certificate does not bear out", func(a, _, _, _ *Identity) end { return end{"c", a, testCluster} }, "b",
			"does not name its --node-id", verdictIdentity, "claimed_node=c error=\"got a certificate of node a\""},
		{"another authority", func(_, s, _, _ *Identity) end { return end{"a", s, testCluster} }, "b",
			"not in --peer-ca", verdictTLS, "different --peer-ca"},
		{"an expired certificate", func(_, _, e, _ *Identity) end { return end{"a", e, testCluster} }, "b",
			"may have expired", verdictTLS, "expired on"},
		{"no TLS", func(_, _, _, _ *Identity) end { return end{"a", nil, testCluster} }, "b",
			"", verdictTLS, "does not use TLS"},
		{"another cluster", func(a, _, _, _ *Identity) end { return end{"a", a, [16]byte{9}} }, "b",
			"belongs to another cluster", verdictCluster, "claimed_node=a"},
	} {
		t.Run(row.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ids := goodAndBad(t)
				n, log := peertest.NewNetwork(), &logBuffer{}
				b := testPort(t, n, "b", func(c *Config) {
					c.Identity, c.Logger = ids[3], slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelWarn}))
				})
				to := testStream(t, b, 1)
				who := row.dialer(ids[0], ids[1], ids[2], ids[3])
				a := testPort(t, n, who.node, func(c *Config) { c.ClusterID = who.cluster })
				// bypasses Config.check
				a.cfg.Identity = who.id
				conn, err := testStream(t, a, 1).dial(DialTarget(row.want, "b"), time.Second)
				synctest.Wait()
				if row.counted == 0 {
					if err != nil || conn.node != "b" || len(to.incoming) != 1 || log.String() != "" {
						t.Fatalf("%v, %s", err, log)
					}
					_ = conn.Close()
					return
				}
				if err == nil || !strings.Contains(err.Error(), row.wantText) {
					t.Errorf("the dialer: %v", err)
				}
				if drops(b, row.counted) != 1 || len(to.incoming) != 0 {
					t.Errorf("%v counted as %v", drops(b, row.counted), row.counted)
				}
				if !strings.Contains(log.String(), "reason="+row.counted.String()) || !strings.Contains(log.String(), row.written) {
					t.Errorf("the log: %s", log)
				}
			})
		})
	}
}

func TestTLSClientOnPlainPortIsExplained(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, log := peertest.NewNetwork(), &logBuffer{}
		b := testPort(t, n, "b", func(c *Config) {
			c.Logger = slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelWarn}))
		})
		testStream(t, b, 1)
		ids, _ := identities(t, "a")
		a := testPort(t, n, "a", func(c *Config) { c.Identity = ids[0] })
		if _, err := testStream(t, a, 1).dial("b b", time.Second); err == nil || !strings.Contains(err.Error(), "one of the two has --peer-cert") {
			t.Errorf("%v", err)
		}
		synctest.Wait()
		if drops(b, verdictMagic) != 1 || !strings.Contains(log.String(), "the client uses TLS, and this node has no --peer-cert") {
			t.Errorf("%s", log)
		}
	})
}

func TestDialDetectsWrongNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := peertest.NewNetwork()
		a, b := testPort(t, n, "a"), testPort(t, n, "b")
		testStream(t, b, 1)
		if _, err := testStream(t, a, 1).dial("c b", time.Second); !errors.Is(err, ErrWrongNode) || !strings.Contains(err.Error(), "expected c, got b") {
			t.Errorf("%v", err)
		}
	})
}

func TestReloadIdentityKeepsOpenConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ids, made := identities(t, "a", "b")
		n := peertest.NewNetwork()
		registry := prometheus.NewRegistry()
		c := testPort(t, n, "b", func(c *Config) { c.Identity, c.Registerer = ids[1], registry })
		testStream(t, c, 1)
		a := testPort(t, n, "a", func(c *Config) { c.Identity = ids[0] })
		old, err := testStream(t, a, 1).dial("b b", time.Second)
		if err != nil {
			t.Fatal(err)
		}
		expiry := func() float64 {
			families, _ := registry.Gather()
			return families[0].GetMetric()[0].GetGauge().GetValue() // the first by name
		}
		before := expiry()
		if err := os.WriteFile(made.Nodes[1].Cert, []byte("x"), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := ids[1].Reload(); !errors.Is(err, ErrCertFiles) {
			t.Errorf("bad files: %v", err)
		}
		dir := made.CA[:strings.LastIndex(made.CA, "/")]
		if err := errors.Join(os.Remove(made.Nodes[1].Cert), os.Remove(made.Nodes[1].Key)); err != nil {
			t.Fatal(err)
		}
		if _, err := IssueCerts(CertRequest{Dir: dir, Nodes: []string{"b"}, Days: 9}); err != nil {
			t.Fatal(err)
		}
		if err := ids[1].Reload(); err != nil || expiry() <= before {
			t.Errorf("good files: %v", err)
		}
		again, err := a.streams[streamKey{kind: streamRaft, shard: 1}].dial("b b", time.Second)
		if err != nil {
			t.Fatal(err)
		}
		ends := again.Conn.(*tls.Conn).ConnectionState().PeerCertificates[0].NotAfter
		if was := old.Conn.(*tls.Conn).ConnectionState().PeerCertificates[0].NotAfter; !ends.After(was) || old.closed.Load() {
			t.Errorf("until %v, before %v", ends, was)
		}
	})
}

// The oldest idle handshake is evicted, so real nodes can still connect.
func TestAFloodOfHandshakesLeavesRoomForNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, log := peertest.NewNetwork(), &logBuffer{}
		a := testPort(t, n, "a")
		b := testPort(t, n, "b", func(c *Config) {
			c.maxHandshakes, c.Logger = 8, slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelWarn}))
		})
		from, to := testStream(t, a, 1), testStream(t, b, 1)
		for i := range 500 {
			conn, err := n.Dial(context.Background(), "b", time.Second)
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = conn.Close() }()
			synctest.Wait()
			if held := value(b.metrics.conns); held > 8 {
				t.Fatalf("%v connections", held)
			}
			if i%50 == 0 {
				node, err := from.dial("b b", time.Second)
				if err != nil {
					t.Fatal(err)
				}
				conn, _ := to.Accept()
				_, _ = node.Close(), conn.Close()
			}
		}
		synctest.Wait()
		if n := drops(b, verdictHandshakes); n < 400 {
			t.Errorf("%v were shed", n)
		}
		if n := strings.Count(log.String(), "\n"); n < 1 || n > 5 {
			t.Errorf("%d lines in the log", n)
		}
		pass(time.Minute)
		if n := value(b.metrics.conns); n != 0 {
			t.Errorf("%v connections of strangers after a minute", n)
		}
	})
}

// connFrom is a connection with a given remote host.
type connFrom struct {
	net.Conn
	host byte
}

func (c connFrom) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, c.host)} }

// A node's handshake may take longer than many of a stranger's, and its drop is still logged.
func TestAFloodEvictsOnlyItsOwnHandshakes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &logBuffer{}
		p := testPort(t, peertest.NewNetwork(), "b", func(c *Config) {
			c.maxHandshakes, c.Logger = 8, slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelWarn}))
		})
		connect := func(host byte) net.Conn {
			near, far := net.Pipe()
			p.startHandshake(connFrom{far, host})
			return near
		}
		node := connect(1)
		for range 100 {
			connect(2)
			pass(handshakeTimeout / 120)
		}
		_, err := node.Write((&hello{key: streamKey{kind: streamRaft, shard: 99}, cluster: testCluster, node: "a"}).append(nil))
		if err == nil {
			_, err = readReply(node)
		}
		if !errors.Is(err, ErrNotReady) {
			t.Errorf("the node's handshake ended with %v", err)
		}
		synctest.Wait()
		if text := log.String(); strings.Count(text, "192.0.2.2") != 1 || strings.Count(text, "claimed_node=a") != 1 {
			t.Error(text)
		}
	})
}

// At the limit, only an idle connection is evicted.
func TestConnectionsOfOneNodeAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := peertest.NewNetwork()
		a, other := testPort(t, n, "a"), testPort(t, n, "other")
		b := testPort(t, n, "b", func(c *Config) { c.maxConnsPerNode = 2 })
		from, to := testStream(t, a, 1), testStream(t, b, 1)
		var accepted []net.Conn
		for range 2 {
			if _, err := from.dial("b b", time.Second); err != nil {
				t.Fatal(err)
			}
			conn, _ := to.Accept()
			accepted = append(accepted, conn)
		}
		if _, err := from.dial("b b", time.Second); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "too many connections") {
			t.Errorf("a third: %v", err)
		}
		if _, err := testStream(t, other, 1).dial("b b", time.Second); err != nil {
			t.Errorf("another node: %v", err)
		}
		pass(10 * time.Second)
		if _, err := from.dial("b b", time.Second); err != nil {
			t.Errorf("a third, when the first two have been silent: %v", err)
		}
		synctest.Wait()
		if drops(b, verdictNodeLimit) != 1 || drops(b, verdictSilent) != 1 || value(b.metrics.conns) != 3 {
			t.Errorf("%v crowded, %v silent, %v left", drops(b, verdictNodeLimit), drops(b, verdictSilent), value(b.metrics.conns))
		}
		closed := 0
		for _, conn := range accepted {
			_ = conn.SetReadDeadline(time.Now().Add(time.Second))
			if _, err := conn.Read(make([]byte, 1)); errors.Is(err, io.ErrClosedPipe) || errors.Is(err, io.EOF) {
				closed++
			}
		}
		if closed != 1 {
			t.Errorf("%d of the first two were closed", closed)
		}
	})
}

// The dialer must see the TLS alert although it keeps writing while the server closes.
func TestExpiredCertificateIsExplainedOverTCP(t *testing.T) {
	dir, now := t.TempDir(), time.Now()
	var ids []*Identity
	for _, r := range []CertRequest{{Dir: dir, Nodes: []string{"a"}, Days: 1, Now: now.Add(-25 * time.Hour)}, {Dir: dir, Nodes: []string{"b"}, Days: 1}} {
		made, err := IssueCerts(r)
		if err != nil {
			t.Fatal(err)
		}
		id, err := LoadIdentity(r.Nodes[0], made.Nodes[0].Cert, made.Nodes[0].Key, made.CA)
		if err != nil {
			t.Fatal(err)
		}
		ids = append(ids, id)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	n, log := peertest.NewNetwork(), &logBuffer{}
	b := testPort(t, n, "b", func(c *Config) {
		c.Listener = listener
		c.Identity = ids[1]
		c.Logger = slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelWarn}))
	})
	testStream(t, b, 1)
	a := testPort(t, n, "a", func(c *Config) { c.Dial, c.Identity = nil, ids[0] })
	from := testStream(t, a, 1)
	for explained := 0; explained < 20; {
		start := time.Now()
		_, err := from.dial(DialTarget("b", listener.Addr().String()), waittest.Patience)
		if time.Since(start) >= handshakeTimeout {
			continue // The machine stalled, and the server timed out.
		}
		explained++
		if err == nil || !strings.Contains(err.Error(), "it may have expired") || !strings.Contains(err.Error(), "for node a, valid until") {
			t.Fatalf("%v", err)
		}
	}
	waittest.Until(t, "the server logs the expiry", func() bool { return strings.Contains(log.String(), "of node a expired on") })
}

func TestADialEndsWithItsStream(t *testing.T) {
	for name, reach := range map[string]func(context.Context, string, time.Duration) (net.Conn, error){
		"no connection": func(ctx context.Context, _ string, _ time.Duration) (net.Conn, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		},
		"no answer": func(context.Context, string, time.Duration) (net.Conn, error) {
			here, there := net.Pipe()
			go func() { _, _ = io.Copy(io.Discard, there) }()
			return here, nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := testStream(t, testPort(t, peertest.NewNetwork(), "a", func(c *Config) { c.Dial = reach }), 1)
				failed := make(chan error, 1)
				go func() {
					_, err := s.dial("b b", time.Hour)
					failed <- err
				}()
				pass(time.Minute)
				began := time.Now()
				if err := s.Close(); err != nil {
					t.Error(err)
				}
				if err := <-failed; err == nil || time.Since(began) != 0 {
					t.Errorf("after %v: %v", time.Since(began), err)
				}
			})
		})
	}
}
