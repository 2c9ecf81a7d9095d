package secrets

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"time"

	"holdfast/internal/platform"
)

// MaxFileBytes keeps a wrong path from loading a large file into memory.
const MaxFileBytes = 1 << 20

// ErrNotRegular rejects a pipe or a device, which could block all reloads.
var ErrNotRegular = errors.New("not a regular file")

// Read returns a file's content, and whether the file is group-writable or world-accessible.
func Read(path string) (data []byte, exposed bool, err error) {
	stat, err := os.Stat(path)
	switch {
	case err != nil:
		return nil, false, err
	case !stat.Mode().IsRegular():
		return nil, false, fmt.Errorf("read %s: %w", path, ErrNotRegular)
	case stat.Size() > MaxFileBytes:
		return nil, false, fmt.Errorf("read %s: more than %d bytes", path, MaxFileBytes)
	}
	data, err = os.ReadFile(path)
	return data, platform.Exposed(stat.Mode()), err
}

// CheckPEM rejects a file with an incomplete block. The standard library skips such a block, so a
// half-written chain would lose its intermediate certificate, and a list of CAs its last CA.
func CheckPEM(path string, data []byte) error {
	begun := 0
	for line := range bytes.Lines(data) {
		if bytes.HasPrefix(line, []byte("-----BEGIN")) {
			begun++
		}
	}
	complete := 0
	for block, rest := pem.Decode(data); block != nil; block, rest = pem.Decode(rest) {
		complete++
	}
	if complete < begun {
		return fmt.Errorf("%s has a truncated or damaged PEM block", path)
	}
	return nil
}

// ReadKeyPair reads a PEM certificate chain and its private key. exposed refers to the key.
func ReadKeyPair(certFile, keyFile string) (pair tls.Certificate, exposed bool, err error) {
	cert, _, certErr := Read(certFile)
	key, exposed, keyErr := Read(keyFile)
	if err := cmp.Or(certErr, keyErr, CheckPEM(certFile, cert)); err != nil {
		return pair, false, err
	}
	pair, err = tls.X509KeyPair(cert, key)
	return pair, exposed, err
}

// ReadCAs reads at least one PEM certificate.
func ReadCAs(path string) (*x509.CertPool, error) {
	data, _, err := Read(path)
	if err := cmp.Or(err, CheckPEM(path, data)); err != nil {
		return nil, err
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(data) {
		return nil, fmt.Errorf("%s contains no certificate in PEM format; convert a Java trust store with 'keytool -list -rfc'", path)
	}
	return pool, nil
}

// CheckDates rejects a certificate that has expired or is not valid yet.
func CheckDates(c *x509.Certificate, now time.Time) error {
	if !now.Before(c.NotBefore) && !now.After(c.NotAfter) {
		return nil
	}
	format := func(t time.Time) string { return t.UTC().Format(time.RFC3339) }
	return fmt.Errorf("the certificate is valid from %s to %s, but this machine's clock shows %s; check the clock, or renew the certificate",
		format(c.NotBefore), format(c.NotAfter), format(now))
}

// CheckRenewal rejects next if current is valid now and next is not.
func CheckRenewal(current, next *x509.Certificate, now time.Time) error {
	if CheckDates(current, now) == nil {
		return CheckDates(next, now)
	}
	return nil
}

// IsExpired reports whether err rejects a certificate that has expired or is not valid yet.
func IsExpired(err error) bool {
	invalid, ok := errors.AsType[x509.CertificateInvalidError](err)
	return ok && invalid.Reason == x509.Expired
}

// WithClockHint adds the next step to an error for which IsExpired is true.
func WithClockHint(err error) error {
	if IsExpired(err) {
		return fmt.Errorf("%w; check this machine's clock, or renew the certificate", err)
	}
	return err
}
