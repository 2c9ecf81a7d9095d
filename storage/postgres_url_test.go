package storage

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"

	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
	"holdfast/storage/pgtest"
)

func TestURLsAreCheckedAndShownWithoutSecrets(t *testing.T) {
	const secret = "s3cr3t"
	for _, tc := range []struct{ sink, shown string }{
		{"sqlite", "sqlite"},
		{"none", "none"},
		{"postgres://db/shop", "postgres://db/shop"},
		{"postgres://", "postgres://"},
		{"postgresql://holdfast@db:5433/shop?sslmode=verify-full", "postgresql://holdfast@db:5433/shop?sslmode=verify-full"},
		{"postgres://holdfast:s3cr3t@db/shop?search_path=sales", "postgres://holdfast:xxxxx@db/shop?search_path=sales"},
		{"postgres://holdfast:s3cr3t%2F%40@db/shop", "postgres://holdfast:xxxxx@db/shop"},
		{"postgres://h:s3cr3t@a:5432,b:5433/shop?target_session_attrs=read-write", "postgres://h:xxxxx@a:5432,b:5433/shop?target_session_attrs=read-write"},
		{"postgres://h@[::1]:5432/shop", "postgres://h@[::1]:5432/shop"},
		{"postgres://h@db/shop?password=s3cr3t", "postgres://h@db/shop?password=xxxxx"},
		{"postgres://h@db/shop?pass%77ord=s3cr3t", "postgres://h@db/shop?password=xxxxx"},
	} {
		if err := CheckSink(tc.sink); err != nil {
			t.Errorf("%s: %v", tc.sink, err)
		}
		if shown := RedactSink(tc.sink); shown != tc.shown || strings.Contains(shown, secret) {
			t.Errorf("%s is shown as %s, want %s", tc.sink, shown, tc.shown)
		}
		if Redacted(tc.sink) || Redacted(tc.shown) != strings.Contains(tc.shown, hidden) {
			t.Errorf("%s or %s is not reported from the other", tc.sink, tc.shown)
		}
	}
	for _, tc := range []struct {
		sink string
		want error
	}{
		{"", ErrUnknownSink},
		{"paper", ErrUnknownSink},
		{"postgress://h:s3cr3t@db", ErrUnknownSink},
		{"host=db password=s3cr3t", ErrUnknownSink},
		{"postgres://h:s3cr3t/x@db/shop", ErrConfig},
		{"postgres://h:s3cr3t?x@db/shop", ErrConfig},
		{"postgres://h:s3cr3t#x@db/shop", ErrConfig},
		{"postgres://h:s3cr3t@x@db/shop", ErrConfig},
		{"postgres://h:1/s3cr3t@db/shop", ErrConfig},
		{"postgres://h:s3cr3t", ErrConfig},
		{"postgres://h:s3cr3t%zz@db/shop", ErrConfig},
		{"postgres://h:s3cr3t@db:99999/shop", ErrConfig},
		{"postgres://h:s3cr3t@db/shop?sslmode=perhaps", ErrConfig},
		{"postgres://h:s3cr3t@db/shop?sslmode=verify-full&sslrootcert=/nowhere/ca.pem", ErrConfig},
		{"postgres://h@db/shop?password=s3cr3t&connect_timeout=soon", ErrConfig},
	} {
		err := CheckSink(tc.sink)
		if !errors.Is(err, tc.want) || strings.Contains(err.Error(), secret) {
			t.Errorf("%s: %v, want %v and no secret", tc.sink, err, tc.want)
		}
		if shown := RedactSink(tc.sink); strings.Contains(shown, secret) {
			t.Errorf("%s is shown as %s", tc.sink, shown)
		}
		if shown := RedactSink(tc.sink); Redacted(tc.sink) || Redacted(shown) != strings.Contains(shown, hidden) {
			t.Errorf("%s or %s is not reported from the other", tc.sink, shown)
		}
		for ; err != nil; err = errors.Unwrap(err) {
			if strings.Contains(err.Error(), secret) {
				t.Errorf("%s: a cause holds the secret: %v", tc.sink, err)
			}
		}
	}
}

func TestErrorsFitOneLine(t *testing.T) {
	err := oneLineError{errors.New("failed to connect to `user=h database=shop`:\n\t127.0.0.1:5432: refused\n\t127.0.0.1:5432: refused\n\t[::1]:5432:  refused\n")}
	if got, want := err.Error(), "127.0.0.1:5432: refused [::1]:5432: refused"; got != want {
		t.Errorf("%q", got)
	}
}

func TestSSLModeIsHonoured(t *testing.T) {
	longtest.SkipOutsideGate(t, "starts its own PostgreSQL")
	t.Parallel()
	server := pgtest.Start(t)
	cert, key := certificate(t)
	other, _ := certificate(t)
	ours, theirs := filepath.Join(t.TempDir(), "ours.pem"), filepath.Join(t.TempDir(), "theirs.pem")
	for path, content := range map[string][]byte{ours: cert, theirs: other} {
		if err := os.WriteFile(path, content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	admin := server.URL("postgres")
	run(t, admin, "alter system set ssl_cert_file = '"+server.WriteFile(t, "server.crt", cert)+"'",
		"alter system set ssl_key_file = '"+server.WriteFile(t, "server.key", key)+"'", "alter system set ssl = on", "select pg_reload_conf()")
	waittest.Until(t, "TLS is on", func() bool {
		return strings.Contains(strings.Join(dump(t, admin, "", "show ssl"), ""), "on")
	})
	for _, tc := range []struct {
		name   string
		params []string
		tls    string
		fails  string
	}{
		{"none", []string{"sslmode", "disable"}, "[false]", ""},
		{"any", []string{"sslmode", "require"}, "[true]", ""},
		{"preferred", []string{"sslmode", "prefer"}, "[true]", ""},
		{"verified", []string{"sslmode", "verify-full", "sslrootcert", ours}, "[true]", ""},
		{"stranger", []string{"sslmode", "verify-full", "sslrootcert", theirs}, "", "certificate"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			name, _ := server.Schema(t)
			m := newModel(50, 1)
			m.change(20)
			f := mustOpen(t, config(server.URL("postgres", append(tc.params, "search_path", name, "application_name", tc.name)...), m))
			defer abandon(f)
			if tc.fails != "" {
				waittest.Until(t, "refused", func() bool { return f.Status()[0].Err != nil })
				if err := f.Status()[0].Err; !strings.Contains(err.Error(), tc.fails) {
					t.Errorf("status: %v, want %q", err, tc.fails)
				}
				return
			}
			waittest.Until(t, "flushed", func() bool { return m.lastFlushed() == m.at() })
			query := "select ssl from pg_stat_ssl join pg_stat_activity using (pid) where application_name = '" + tc.name + "'"
			if have := strings.Join(dump(t, admin, "", query), ""); have != tc.tls {
				t.Errorf("TLS is %s, want %s", have, tc.tls)
			}
		})
	}
}

// certificate returns a self-signed certificate for 127.0.0.1 and its key.
func certificate(t *testing.T) (cert, key []byte) {
	t.Helper()
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(time.Now().UnixNano()), Subject: pkix.Name{CommonName: "database"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour), IsCA: true, BasicConstraintsValid: true,
		KeyUsage: x509.KeyUsageDigitalSignature | x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &private.PublicKey, private)
	if err != nil {
		t.Fatal(err)
	}
	pkcs8, err := x509.MarshalPKCS8PrivateKey(private)
	if err != nil {
		t.Fatal(err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: pkcs8})
}

func TestRefusedTLSIsReportedOnlyAsTheCause(t *testing.T) {
	const refused = "a:1: tls error: server refused TLS connection"
	for text, want := range map[string]string{
		refused:                               refused,
		refused + "\n\ta:1: no such database": "a:1: no such database",
		refused + "\n\tb:1: timeout":          refused + " b:1: timeout",
	} {
		if got := (oneLineError{errors.New(text)}).Error(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestMissingPasswordIsNamed(t *testing.T) {
	t.Parallel()
	for password, named := range map[string]bool{"": true, "wrong": false} {
		server, err := pgx.ParseConfig("postgres://ann@127.0.0.1:6432/shop?sslmode=disable")
		if err != nil {
			t.Fatal(err)
		}
		server.Password = password
		server.DialFunc = func(context.Context, string, string) (net.Conn, error) {
			near, far := net.Pipe()
			go refusePassword(far)
			return near, nil
		}
		_, err = connectPostgres(waittest.Context(t), server, "test")
		if err == nil || strings.Contains(err.Error(), "a line for 127.0.0.1:6432:shop:ann") != named {
			t.Errorf("password %q: %v", password, err)
		}
	}
}

// refusePassword responds as PgBouncer does. The client reports any failure.
func refusePassword(conn net.Conn) {
	defer conn.Close()
	backend := pgproto3.NewBackend(conn, conn)
	_, _ = backend.ReceiveStartupMessage()
	backend.Send(&pgproto3.AuthenticationSASL{AuthMechanisms: []string{"SCRAM-SHA-256"}})
	_ = backend.Flush()
	_, _ = backend.Receive()
	backend.Send(&pgproto3.ErrorResponse{Severity: "FATAL", Code: "08P01", Message: "SASL authentication failed"})
	_ = backend.Flush()
}
