package api

import (
	"bufio"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"io"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/api/access"
	"holdfast/api/transport/transporttest"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

type certFiles struct{ cert, key string }

func newCertFiles(t testing.TB) certFiles {
	dir := t.TempDir()
	return certFiles{filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")}
}

// issue writes a new self-signed certificate for host h that is valid around when.
func (f certFiles) issue(t testing.TB, serial int64, when time.Time) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(serial), Subject: pkix.Name{CommonName: "h"}, DNSNames: []string{"h"},
		NotBefore: when.Add(-time.Hour), NotAfter: when.Add(time.Hour)}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	secret, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	for path, block := range map[string]*pem.Block{f.cert: {Type: "CERTIFICATE", Bytes: cert}, f.key: {Type: "PRIVATE KEY", Bytes: secret}} {
		if err := os.WriteFile(path, pem.EncodeToMemory(block), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func (f certFiles) load(t testing.TB) func(*Config) {
	t.Helper()
	certificate, err := access.LoadCertificate(f.cert, f.key)
	if err != nil {
		t.Fatal(err)
	}
	return func(c *Config) { c.Certificate = certificate }
}

// dialTLS skips certificate verification, which the process tests cover.
func (w *wire) dialTLS(t *testing.T) *tls.Conn {
	t.Helper()
	return tls.Client(w.publicAt.Dial(t), &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"http/1.1"}})
}

func orderOverTLS(t *testing.T, c *tls.Conn, from *bufio.Reader, key string, want int) {
	t.Helper()
	go func() {
		if _, err := io.WriteString(c, rawOrder(key)); err != nil {
			t.Error(err)
		}
	}()
	if r, body := transporttest.Reply(t, from); r.StatusCode != want {
		t.Errorf("%d %s", r.StatusCode, body)
	}
}

func TestWaitingRoomUsesTLS(t *testing.T) {
	files := newCertFiles(t)
	files.issue(t, 1, noon)
	onWire(t, func(w *wire) {
		c := tls.Client(w.waitingRoomAt.Dial(t), &tls.Config{InsecureSkipVerify: true})
		defer c.NetConn().Close()
		if _, err := io.WriteString(c, "GET /queue.js HTTP/1.1\r\nHost: h\r\n\r\n"); err != nil {
			t.Fatal(err)
		}
		if r, body := transporttest.Reply(t, bufio.NewReader(c)); r.StatusCode != 200 || !strings.Contains(body, "function wait") {
			t.Errorf("%d %.200s", r.StatusCode, body)
		}
	}, files.load(t))
}

// An open connection survives a reload. New connections get the new certificate.
func TestCertificateRotation(t *testing.T) {
	f := newCertFiles(t)
	f.issue(t, 1, noon)
	onWire(t, func(w *wire) {
		w.sku("shoe", `{"stock":9}`)
		old := w.dialTLS(t)
		from := bufio.NewReader(old)
		orderOverTLS(t, old, from, "k1", 201)
		state := old.ConnectionState()
		if state.Version != tls.VersionTLS13 || state.NegotiatedProtocol != "http/1.1" || state.PeerCertificates[0].SerialNumber.Int64() != 1 {
			t.Errorf("%+v", state)
		}
		f.issue(t, 2, noon)
		if err := w.server.cfg.Certificate.Reload(); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(f.cert, []byte("half of a"), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := w.server.cfg.Certificate.Reload(); !errors.Is(err, access.ErrCertificate) {
			t.Errorf("%v", err)
		}
		orderOverTLS(t, old, from, "k2", 201)
		fresh := w.dialTLS(t)
		orderOverTLS(t, fresh, bufio.NewReader(fresh), "k3", 201)
		if serial := fresh.ConnectionState().PeerCertificates[0].SerialNumber.Int64(); serial != 2 {
			t.Errorf("certificate %d", serial)
		}
		if w.counter("certificate_not_after_timestamp_seconds") != float64(noon.Add(time.Hour).Unix()) {
			t.Error("the end of the certificate is not in the metric")
		}
		old.Close()
		fresh.Close()
	}, f.load(t))
}

// A client that sends close_notify after its request still gets the response.
func TestHalfClosedTLS(t *testing.T) {
	f := newCertFiles(t)
	f.issue(t, 1, noon)
	onWire(t, func(w *wire) {
		w.sku("shoe", `{"stock":9}`)
		c := w.dialTLS(t)
		w.core.Before = func(ctx context.Context, _ ledger.Request) stock.Outcome {
			if err := c.CloseWrite(); err != nil {
				t.Error(err)
			}
			select {
			case <-ctx.Done():
				return stock.Outcome{Code: stock.OutcomeUnknown}
			case <-time.After(time.Second):
				return stock.Outcome{}
			}
		}
		orderOverTLS(t, c, bufio.NewReader(c), "k", 201)
		c.Close()
	}, f.load(t))
}

// A stalled handshake ends at the header timeout and is counted.
func TestSlowHandshakeTimesOut(t *testing.T) {
	f := newCertFiles(t)
	f.issue(t, 1, noon)
	hello := clientHello(t)
	for name, sent := range map[string][]byte{"nothing": nil, "half a record": {0x16, 3, 1, 2}, "a hello, then nothing": hello} {
		t.Run(name, func(t *testing.T) {
			onWire(t, func(w *wire) {
				c := w.publicAt.Dial(t)
				began := time.Now()
				go c.Write(sent)
				if _, err := io.ReadAll(c); err != nil {
					t.Errorf("the server does not close the connection: %v", err)
				}
				if took := time.Since(began); took < headerTimeout || took > headerTimeout+time.Second {
					t.Errorf("after %v", took)
				}
				synctest.Wait()
				if w.counter("tls_handshake_failures_total", "listener", "public") != 1 || w.counter("connections", "listener", "public") != 0 {
					t.Error("wrong metric values")
				}
				c.Close()
			}, f.load(t))
		})
	}
}

func TestBlockedHandshakeWriteTimesOut(t *testing.T) {
	f := newCertFiles(t)
	f.issue(t, 1, noon)
	hello := clientHello(t)
	onWire(t, func(w *wire) {
		c := w.publicAt.Dial(t)
		began := time.Now()
		if _, err := c.Write(hello); err != nil {
			t.Fatal(err)
		}
		for w.counter("connections", "listener", "public") > 0 {
			<-time.After(100 * time.Millisecond)
			if time.Since(began) > 3*headerTimeout {
				t.Fatal("the server never times out")
			}
		}
		c.Close()
	}, f.load(t))
}

// clientHello records the first flight of a TLS client.
func clientHello(t *testing.T) []byte {
	t.Helper()
	near, far := net.Pipe()
	go func() {
		// The handshake fails when the pipe is closed.
		_ = tls.Client(near, &tls.Config{InsecureSkipVerify: true}).Handshake()
	}()
	head := make([]byte, 5)
	if _, err := io.ReadFull(far, head); err != nil {
		t.Fatal(err)
	}
	body := make([]byte, int(head[3])<<8|int(head[4]))
	if _, err := io.ReadFull(far, body); err != nil {
		t.Fatal(err)
	}
	near.Close()
	far.Close()
	return append(head, body...)
}

func TestBadInputOverTLS(t *testing.T) {
	f := newCertFiles(t)
	f.issue(t, 1, noon)
	onWire(t, func(w *wire) {
		w.sku("shoe", `{"stock":9}`)
		r, body := w.send(t, 0, rawOrder("k"))
		if r.StatusCode != 400 || !strings.Contains(body, "https") || r.Header.Get("Holdfast-Requires-Tls") == "" ||
			r.Header.Get("Cache-Control") != "no-store" ||
			w.counter("malformed_requests_total", "listener", "public") != 1 {
			t.Errorf("%d %s", r.StatusCode, body)
		}
		for _, row := range []struct {
			text   string
			status int
		}{
			{"nonsense\r\n\r\n", 400}, {orderHead + "X-Pad: " + long(maxHeaderBytes+900) + "\r\n\r\n", 431},
			{rawCases()["chunked-and-a-length"], 400}, {orderHead + "Content-Length: 100\r\n\r\n{", 408},
		} {
			c := w.dialTLS(t)
			go io.WriteString(c, row.text)
			if r, body := transporttest.Reply(t, bufio.NewReader(c)); r.StatusCode != row.status || !r.Close {
				t.Errorf("%d %s", r.StatusCode, body)
			}
			c.Close()
		}
		if got := w.counter("malformed_requests_total", "listener", "public"); got != 4 {
			t.Errorf("%v malformed heads", got)
		}
		if w.core.Calls() != 1 {
			t.Error("the Core was called")
		}
	}, f.load(t))
}

// Old TLS versions, weak ciphers and unknown protocols fail. A connection over the limit is
// closed without a response.
func TestHandshakesRefused(t *testing.T) {
	f := newCertFiles(t)
	f.issue(t, 1, noon)
	onWire(t, func(w *wire) {
		for _, config := range []*tls.Config{
			{InsecureSkipVerify: true, MinVersion: tls.VersionTLS10, MaxVersion: tls.VersionTLS11},
			{InsecureSkipVerify: true, NextProtos: []string{"spdy/3"}},
			{InsecureSkipVerify: true, MaxVersion: tls.VersionTLS12, CipherSuites: []uint16{tls.TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA}},
		} {
			c := tls.Client(w.publicAt.Dial(t), config)
			if err := c.Handshake(); err == nil {
				t.Errorf("%+v", c.ConnectionState())
			}
			c.Close()
			synctest.Wait()
		}
		if got := w.counter("tls_handshake_failures_total", "listener", "public"); got != 3 {
			t.Errorf("%v handshakes failed", got)
		}
		first := w.dialTLS(t)
		if err := first.Handshake(); err != nil {
			t.Fatal(err)
		}
		second := w.publicAt.Dial(t)
		if b, err := io.ReadAll(second); err != nil || len(b) > 0 || w.counter("connections_refused_total", "listener", "public") != 1 {
			t.Errorf("%q %v", b, err)
		}
		second.Close()
		first.Close()
	}, f.load(t), func(c *Config) { c.MaxConns = 1 })
}
