package peer

import (
	"cmp"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"time"
)

const (
	// MaxCertDays is the longest lifetime of a certificate, and the lifetime of a new CA.
	MaxCertDays = 3650
	// maxCertNodes exceeds the largest cluster.
	maxCertNodes = 100
	// backdate makes a new certificate valid on a node whose clock is behind.
	backdate = time.Hour
)

var (
	// ErrCertRequest wraps every error of IssueCerts.
	ErrCertRequest = errors.New("cluster: cannot issue certificates")
	// ErrCertExists reports that IssueCerts would have to replace a file.
	ErrCertExists = errors.New("the file already exists")
)

// CertRequest is the input of IssueCerts.
type CertRequest struct {
	Dir   string // created if missing
	Nodes []string
	Days  int
	Now   time.Time // default: the current time
}

// IssuedCerts lists the files of the CA and the nodes.
type IssuedCerts struct {
	CA, CAKey    string
	NewAuthority bool // the directory had no CA
	Nodes        []NodeFiles
}

// NodeFiles lists the files of one node.
type NodeFiles struct {
	Node, Cert, Key string
	NotAfter        time.Time
}

// IssueCerts writes a certificate and a key per node, signed by the CA in the directory or by a new
// development CA. It writes all files or none, with mode 0600, and never replaces a file.
func IssueCerts(r CertRequest) (_ *IssuedCerts, err error) {
	var w certWriter
	defer func() {
		if err != nil {
			w.undo()
			err = fmt.Errorf("%w: %w", ErrCertRequest, err)
		}
	}()
	if err := r.check(); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(r.Dir, 0o700); err != nil {
		return nil, err
	}
	now := cmp.Or(r.Now, time.Now())
	out := &IssuedCerts{CA: filepath.Join(r.Dir, "ca.crt"), CAKey: filepath.Join(r.Dir, "ca.key")}
	ca, err := w.loadOrCreateCA(out, now)
	if err != nil {
		return nil, err
	}
	expiry := now.AddDate(0, 0, r.Days).Truncate(time.Second)
	if expiry.After(ca.Leaf.NotAfter) {
		return nil, fmt.Errorf("the CA expires on %s: use fewer days or another directory",
			ca.Leaf.NotAfter.UTC().Format(time.DateOnly))
	}
	for _, node := range r.Nodes {
		cert, key := certPaths(r.Dir, node)
		if _, err := w.create(cert, key, nodeTemplate(node, now.Add(-backdate), expiry), &ca); err != nil {
			return nil, err
		}
		out.Nodes = append(out.Nodes, NodeFiles{node, cert, key, expiry})
	}
	return out, nil
}

func (r *CertRequest) check() error {
	if len(r.Nodes) < 1 || len(r.Nodes) > maxCertNodes || r.Days < 1 || r.Days > MaxCertDays {
		return fmt.Errorf("%d nodes for %d days: allowed are 1 to %d nodes and 1 to %d days",
			len(r.Nodes), r.Days, maxCertNodes, MaxCertDays)
	}
	for i, node := range r.Nodes {
		if node == "" || slices.Contains(r.Nodes[:i], node) {
			return fmt.Errorf("node %q is named twice or is empty", node)
		}
	}
	return nil
}

func certPaths(dir, node string) (cert, key string) {
	name := filepath.Join(dir, "node-"+url.PathEscape(node))
	return name + ".crt", name + ".key"
}

// certWriter remembers the files that it created, so that it can remove them after an error.
type certWriter struct{ created []string }

func (w *certWriter) loadOrCreateCA(out *IssuedCerts, now time.Time) (tls.Certificate, error) {
	_, certErr := os.Stat(out.CA)
	_, keyErr := os.Stat(out.CAKey)
	if errors.Is(certErr, fs.ErrNotExist) && errors.Is(keyErr, fs.ErrNotExist) {
		out.NewAuthority = true
		name := "holdfast development authority " + now.UTC().Format(time.DateTime)
		return w.create(out.CA, out.CAKey, caTemplate(name, now.Add(-backdate), now.AddDate(0, 0, MaxCertDays)), nil)
	}
	ca, err := tls.LoadX509KeyPair(out.CA, out.CAKey)
	if err != nil || !ca.Leaf.IsCA {
		return ca, fmt.Errorf("%w %s, %s: %w", ErrCertFiles, out.CA, out.CAKey, cmp.Or(err, errors.New("not a CA")))
	}
	return ca, nil
}

// create writes the key first, so that a certificate on disk always has its key.
func (w *certWriter) create(cert, key string, template *x509.Certificate, ca *tls.Certificate) (tls.Certificate, error) {
	pair, err := issue(template, nil, ca)
	if err != nil {
		return pair, err
	}
	der, err := x509.MarshalPKCS8PrivateKey(pair.PrivateKey)
	if err != nil {
		return pair, err
	}
	if err := w.writePEM(key, "PRIVATE KEY", der); err != nil {
		return pair, err
	}
	return pair, w.writePEM(cert, "CERTIFICATE", pair.Leaf.Raw)
}

func (w *certWriter) writePEM(path, kind string, der []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("%w: %s: to renew a certificate, first move it and its key elsewhere", ErrCertExists, path)
	}
	if err != nil {
		return err
	}
	w.created = append(w.created, path)
	return errors.Join(pem.Encode(f, &pem.Block{Type: kind, Bytes: der}), f.Sync(), f.Close())
}

func (w *certWriter) undo() {
	for _, path := range w.created {
		_ = os.Remove(path)
	}
}

// issue creates a certificate. If key is nil it generates a key. If ca is nil it self-signs.
func issue(template *x509.Certificate, key crypto.Signer, ca *tls.Certificate) (pair tls.Certificate, err error) {
	if key == nil {
		key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		if err != nil {
			return pair, err
		}
	}
	ca = cmp.Or(ca, &tls.Certificate{Leaf: template, PrivateKey: key})
	der, err := x509.CreateCertificate(rand.Reader, template, ca.Leaf, key.Public(), ca.PrivateKey)
	if err != nil {
		return pair, err
	}
	leaf, err := x509.ParseCertificate(der)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf}, err
}

func caTemplate(name string, from, until time.Time) *x509.Certificate {
	return &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, NotBefore: from, NotAfter: until, BasicConstraintsValid: true,
		IsCA: true, MaxPathLenZero: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}
}

func nodeTemplate(node string, from, until time.Time) *x509.Certificate {
	return &x509.Certificate{
		Subject: pkix.Name{CommonName: "holdfast node"}, URIs: []*url.URL{nodeURI(node)},
		NotBefore: from, NotAfter: until, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
}
