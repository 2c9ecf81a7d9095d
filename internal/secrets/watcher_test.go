package secrets

import (
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"holdfast/internal/testkit/logtest"
)

// pair watches two files that are valid only if they are equal, like a certificate and its key.
type pair struct {
	*Watcher
	t         *testing.T
	registry  *prometheus.Registry
	log       logtest.Journal
	cert, key string
	inUse     string
	reject    error
}

func newPair(t *testing.T, dir string) *pair {
	p := &pair{t: t, registry: prometheus.NewRegistry(), cert: filepath.Join(dir, "cert"), key: filepath.Join(dir, "key"), inUse: "v1"}
	p.write("v1", p.cert, p.key)
	p.Watcher = NewWatcher(p.log.Logger(), p.registry)
	p.Watch("pair", p.load, p.cert, p.key)
	return p
}

func (p *pair) load() error {
	cert, _, certErr := Read(p.cert)
	key, _, keyErr := Read(p.key)
	if err := errors.Join(certErr, keyErr, p.reject); err != nil {
		return err
	}
	if string(cert) != string(key) {
		return errors.New("the key does not match")
	}
	p.inUse = string(cert)
	return nil
}

// write gives every version the same modification time.
func (p *pair) write(text string, paths ...string) {
	for _, path := range paths {
		must(p.t, os.WriteFile(path, []byte(text), 0o600), os.Chtimes(path, time.Unix(1, 0), time.Unix(1, 0)))
	}
}

func (p *pair) after(polls int, wantInUse string, wantStale float64) {
	p.t.Helper()
	for range polls {
		p.poll()
	}
	families, err := p.registry.Gather()
	must(p.t, err)
	if stale := families[1].GetMetric()[0].GetGauge().GetValue(); p.inUse != wantInUse || stale != wantStale {
		p.t.Fatalf("%q is in use and %v are stale, want %q and %v", p.inUse, stale, wantInUse, wantStale)
	}
}

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func TestFileIsNotLoadedWhileItChanges(t *testing.T) {
	p := newPair(t, t.TempDir())
	for _, text := range []string{"", "v", "v2"} {
		p.write(text, p.cert, p.key)
		p.after(1, "v1", 0)
	}
	p.after(1, "v2", 0)
}

func TestKeyFollowsItsCertificateLater(t *testing.T) {
	p := newPair(t, t.TempDir())
	p.after(3, "v1", 0)
	p.write("v2", p.cert)
	p.after(9, "v1", 1)
	must(t, os.Remove(p.key))
	p.after(9, "v1", 1)
	p.write("v2", p.key)
	p.after(9, "v2", 0)
	if len(p.log.Records(t, "")) != 3 {
		t.Errorf("want one record for each change:\n%s", &p.log)
	}
}

func TestFailedReloadIsRepeatedWithoutAChange(t *testing.T) {
	p := newPair(t, t.TempDir())
	p.reject = errors.New("not valid yet")
	p.write("v2", p.cert, p.key)
	if err := p.Reload(); !errors.Is(err, p.reject) {
		t.Fatal(err)
	}
	p.after(1, "v1", 1)
	p.reject = nil
	p.after(1, "v2", 0)
}

func TestSwappedDirectoryLinkIsFollowed(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("links need a privilege")
	}
	link, next := filepath.Join(t.TempDir(), "..data"), t.TempDir()
	must(t, os.Symlink(t.TempDir(), link))
	p := newPair(t, link)
	p.write("v2", filepath.Join(next, "cert"), filepath.Join(next, "key"))
	must(t, os.Symlink(next, link+"_tmp"), os.Rename(link+"_tmp", link))
	p.after(2, "v2", 0)
}

func TestTruncatedSecondBlockIsRejected(t *testing.T) {
	block := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: make([]byte, 99)}))
	must(t, CheckPEM("chain", []byte("# root\n"+block+"# other\n"+block)))
	for cut := len("-----BEGIN"); cut < len(block)-1; cut++ {
		if CheckPEM("chain", []byte(block+block[:cut])) == nil {
			t.Errorf("accepted %q", block[:cut])
		}
	}
}

func TestRenewalMustBeValidNow(t *testing.T) {
	from := func(s int64) *x509.Certificate {
		return &x509.Certificate{NotBefore: time.Unix(s, 0), NotAfter: time.Unix(s+10, 0)}
	}
	now := time.Unix(25, 0)
	must(t, CheckRenewal(from(20), from(24), now), CheckRenewal(from(0), from(26), now))
	for name, err := range map[string]error{
		"expired":       CheckRenewal(from(20), from(0), now),
		"not valid yet": CheckRenewal(from(20), from(26), now),
		"handshake":     WithClockHint(x509.CertificateInvalidError{Reason: x509.Expired}),
	} {
		if !strings.Contains(fmt.Sprint(err), "clock") {
			t.Errorf("%s: %v", name, err)
		}
	}
}
