package peer

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"time"
)

// maxCertNodes exceeds the largest cluster.
const maxCertNodes = 100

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
// CA. It writes all files or none, with mode 0600, and never replaces a file.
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
	validity, err := ca.ValidFor(r.Days, now)
	if err != nil {
		return nil, err
	}
	for _, node := range r.Nodes {
		pair, err := ca.IssuePeer(node, nil, validity)
		if err != nil {
			return nil, err
		}
		cert, key := certPaths(r.Dir, node)
		if err := w.writePair(cert, key, pair); err != nil {
			return nil, err
		}
		out.Nodes = append(out.Nodes, NodeFiles{node, cert, key, validity.Until})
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

func (w *certWriter) loadOrCreateCA(out *IssuedCerts, now time.Time) (Authority, error) {
	_, certErr := os.Stat(out.CA)
	_, keyErr := os.Stat(out.CAKey)
	out.NewAuthority = errors.Is(certErr, fs.ErrNotExist) && errors.Is(keyErr, fs.ErrNotExist)
	if !out.NewAuthority {
		return LoadAuthority(out.CA, out.CAKey)
	}
	ca, err := NewAuthority(now)
	if err != nil {
		return ca, err
	}
	return ca, w.writePair(out.CA, out.CAKey, ca.Pair)
}

// writePair writes the key first, so that a certificate on disk always has its key.
func (w *certWriter) writePair(certFile, keyFile string, pair tls.Certificate) error {
	cert, key, err := EncodePEM(pair)
	if err != nil {
		return err
	}
	if err := w.write(keyFile, key); err != nil {
		return err
	}
	return w.write(certFile, cert)
}

func (w *certWriter) write(path string, data []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("%w: %s: to renew a certificate, first move it and its key elsewhere", ErrCertExists, path)
	}
	if err != nil {
		return err
	}
	w.created = append(w.created, path)
	_, err = f.Write(data)
	return errors.Join(err, f.Sync(), f.Close())
}

func (w *certWriter) undo() {
	for _, path := range w.created {
		_ = os.Remove(path)
	}
}
