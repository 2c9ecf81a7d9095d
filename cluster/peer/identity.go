package peer

import (
	"cmp"
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"holdfast/internal/secrets"
)

var (
	// ErrCertFiles reports an unusable certificate, key, CA or token file.
	ErrCertFiles = errors.New("cluster: cannot use")
	// ErrUnverified reports a certificate that is expired or not signed by a trusted CA.
	ErrUnverified = errors.New("untrusted certificate")

	errToken = errors.New("it must hold a token on each line; 'holdfast keys token FILE' makes one")
)

// Identity holds a node's certificate, its key and the trusted CAs. It is safe for concurrent use.
//
// A certificate names its node with the URI holdfast://node/ID. Host names are ignored, because
// nodes move and share addresses. Any certificate from a trusted CA is accepted, so the CAs must be
// private.
type Identity struct {
	node, path string
	load       func() (*credentials, error)
	current    atomic.Pointer[credentials]
}

type credentials struct {
	pair    tls.Certificate
	roots   *x509.CertPool
	exposed bool // refers to the key file or the token file
}

// LoadIdentity reads PEM files. Errors wrap ErrCertFiles, and possibly ErrWrongNode or
// ErrUnverified. An expired certificate is accepted, so that the node can still start.
func LoadIdentity(node, certFile, keyFile, caFile string) (*Identity, error) {
	return newIdentity(node, certFile, func() (*credentials, error) { return loadCerts(node, certFile, keyFile, caFile) })
}

// IdentityFromToken derives a CA from a join token and issues itself a certificate. The token is
// never sent, but any holder can claim any node id. Errors wrap ErrCertFiles and never contain the
// token.
func IdentityFromToken(node, path string) (*Identity, error) {
	return newIdentity(node, path, func() (*credentials, error) { return loadTokens(node, path) })
}

func newIdentity(node, path string, load func() (*credentials, error)) (*Identity, error) {
	id := &Identity{node: node, path: path, load: load}
	if err := id.Reload(); err != nil {
		return nil, err
	}
	return id, nil
}

// Reload rereads the files. After an error, such as a half-replaced key pair, nothing changes.
func (id *Identity) Reload() error {
	c, err := id.load()
	if old := id.current.Load(); err == nil && old != nil {
		err = old.checkRenewal(c)
	}
	if err != nil {
		return fmt.Errorf("%w %s: %w", ErrCertFiles, id.path, err)
	}
	id.current.Store(c)
	return nil
}

// checkRenewal rejects next if other nodes accept c now, but would not accept next. It checks the
// whole chain, because a CA can also be expired or not valid yet.
func (c *credentials) checkRenewal(next *credentials) error {
	if c.verifyOwn(x509.ExtKeyUsageServerAuth) == nil {
		return next.verifyOwn(x509.ExtKeyUsageServerAuth)
	}
	return nil
}

func (c *credentials) verifyOwn(usage x509.ExtKeyUsage) error {
	chain, err := x509.ParseCertificates(slices.Concat(c.pair.Certificate...))
	if err != nil {
		return err
	}
	return verify(chain, c.roots, usage)
}

// Path returns the path of the certificate or the join token.
func (id *Identity) Path() string { return id.path }

// NotAfter returns the expiry of the current certificate.
func (id *Identity) NotAfter() time.Time { return id.current.Load().pair.Leaf.NotAfter }

// Exposed reports whether the key or token file was group-writable or accessible to all users.
func (id *Identity) Exposed() bool { return id.current.Load().exposed }

// Log records which certificate is in use, and warns if it is exposed or not valid now.
func (id *Identity) Log(logger *slog.Logger) {
	logger = logger.With("file", id.path)
	logger.Info("peer certificate loaded", "node", id.node, "not_after", id.NotAfter().UTC())
	if id.Exposed() {
		logger.Warn("the peer key or join token is accessible to other users; run chmod 0600")
	}
	if err := secrets.CheckDates(id.current.Load().pair.Leaf, time.Now()); err != nil {
		logger.Warn("the peer certificate has expired or is not valid yet; other nodes will reject this node", "error", err)
	}
}

func loadCerts(node, certFile, keyFile, caFile string) (*credentials, error) {
	pair, exposed, err := secrets.ReadKeyPair(certFile, keyFile)
	if err != nil {
		return nil, fmt.Errorf("with key %s: %w", keyFile, err)
	}
	roots, err := secrets.ReadCAs(caFile)
	if err != nil {
		return nil, err
	}
	c := &credentials{pair, roots, exposed}
	if !certNames(pair.Leaf, node) {
		return nil, fmt.Errorf("%w: node %s has a certificate %s", ErrWrongNode, node, describeCert(pair.Leaf))
	}
	for _, usage := range []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth} {
		if err := c.verifyOwn(usage); err != nil && !secrets.IsExpired(err) {
			return nil, fmt.Errorf("with CA %s: %w", caFile, err)
		}
	}
	return c, nil
}

const (
	tokenPrefix = "hfjoin_"
	// tokenBytes of randomness cannot be guessed.
	tokenBytes = 32
	// maxTokens allows for a rotation, during which the file lists the old and the new token.
	maxTokens = 8
)

// NewToken returns a random join token.
func NewToken() string {
	raw := make([]byte, tokenBytes)
	_, _ = rand.Read(raw) // never fails
	return tokenPrefix + base64.RawURLEncoding.EncodeToString(raw)
}

// loadTokens trusts all tokens in the file, which allows rotation, and signs with the first.
func loadTokens(node, path string) (*credentials, error) {
	text, exposed, err := secrets.Read(path)
	lines := slices.Collect(strings.Lines(string(text)))
	if err != nil || len(lines) < 1 || len(lines) > maxTokens {
		return nil, cmp.Or(err, errToken)
	}
	c := &credentials{roots: x509.NewCertPool(), exposed: exposed}
	for i, line := range lines {
		encoded, ok := strings.CutPrefix(strings.TrimSpace(line), tokenPrefix)
		token, err := base64.RawURLEncoding.DecodeString(encoded)
		if !ok || err != nil || len(token) != tokenBytes {
			return nil, errToken
		}
		ca, err := deriveCA(token)
		if err == nil && i == 0 {
			c.pair, err = issue(nodeTemplate(node, ca.Leaf.NotBefore, ca.Leaf.NotAfter), nil, &ca)
		}
		if err != nil {
			return nil, err
		}
		c.roots.AddCert(ca.Leaf)
	}
	return c, nil
}

// deriveCA returns the same CA on every node. It never expires, so clock skew does not matter.
func deriveCA(token []byte) (tls.Certificate, error) {
	seed, err := hkdf.Key(sha256.New, token, nil, "holdfast peer authority 1", ed25519.SeedSize)
	if err != nil {
		return tls.Certificate{}, err
	}
	key := ed25519.NewKeyFromSeed(seed)
	fingerprint := sha256.Sum256(key.Public().(ed25519.PublicKey))
	from := time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)
	until := time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC)
	return issue(caTemplate(fmt.Sprintf("holdfast join token %x", fingerprint[:4]), from, until), key, nil)
}

// ServerConfig returns the TLS configuration for one inbound connection. It accepts any node.
func (id *Identity) ServerConfig() *tls.Config {
	c := id.current.Load()
	cfg := c.tlsConfig(x509.ExtKeyUsageClientAuth, "")
	cfg.ClientAuth = tls.RequireAnyClientCert
	cfg.ClientCAs = c.roots
	cfg.Certificates = []tls.Certificate{c.pair}
	return cfg
}

// ClientConfig returns the TLS configuration for one connection to a node, or to any if want is "".
func (id *Identity) ClientConfig(want string) *tls.Config {
	c := id.current.Load()
	cfg := c.tlsConfig(x509.ExtKeyUsageServerAuth, want)
	cfg.InsecureSkipVerify = true // VerifyConnection checks the chain and the node id instead.
	// Always present the certificate, so that the server can log why it rejects it.
	cfg.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &c.pair, nil }
	return cfg
}

// tlsConfig disables resumption, so that every connection is verified against the current CAs.
func (c *credentials) tlsConfig(usage x509.ExtKeyUsage, want string) *tls.Config {
	return &tls.Config{
		MinVersion:             tls.VersionTLS13,
		SessionTicketsDisabled: true,
		VerifyConnection: func(s tls.ConnectionState) error {
			if err := verify(s.PeerCertificates, c.roots, usage); err != nil {
				return err
			}
			leaf := s.PeerCertificates[0]
			otherNode := want != "" && !certNames(leaf, want)
			if len(certNodes(leaf)) == 0 || otherNode {
				return fmt.Errorf("%w: expected %s, got a certificate %s",
					ErrWrongNode, cmp.Or(want, "any node"), describeCert(leaf))
			}
			return nil
		},
	}
}

// verify checks a chain that starts with the leaf.
func verify(chain []*x509.Certificate, roots *x509.CertPool, usage x509.ExtKeyUsage) error {
	if len(chain) == 0 {
		return ErrUnverified
	}
	opts := x509.VerifyOptions{Roots: roots, Intermediates: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{usage}}
	for _, c := range chain[1:] {
		opts.Intermediates.AddCert(c)
	}
	leaf := chain[0]
	hint := ""
	_, err := leaf.Verify(opts)
	switch {
	case err == nil:
		return nil
	case secrets.IsExpired(err) && time.Now().After(leaf.NotAfter):
		hint = " expired on " + leaf.NotAfter.UTC().Format(time.DateTime)
	case errors.As(err, new(x509.UnknownAuthorityError)):
		hint = fmt.Sprintf(" is signed by %q, which is not in --peer-ca or --join-token-file", leaf.Issuer.CommonName)
	}
	return fmt.Errorf("%w %s%s: %w", ErrUnverified, describeCert(leaf), hint, secrets.WithClockHint(err))
}

func nodeURI(node string) *url.URL {
	return &url.URL{Scheme: "holdfast", Host: "node", Path: "/" + node, RawPath: "/" + url.PathEscape(node)}
}

func certNodes(c *x509.Certificate) (nodes []string) {
	for _, u := range c.URIs {
		id, ok := strings.CutPrefix(u.Path, "/")
		plain := u.User == nil && u.RawQuery == "" && u.Fragment == "" && u.Opaque == ""
		if ok && id != "" && plain && u.Scheme == "holdfast" && u.Host == "node" {
			nodes = append(nodes, id)
		}
	}
	return nodes
}

func certNames(c *x509.Certificate, node string) bool { return slices.Contains(certNodes(c), node) }

func describeCert(c *x509.Certificate) string {
	if nodes := certNodes(c); len(nodes) > 0 {
		return "of node " + strings.Join(nodes, ", ")
	}
	return "that names no node (" + nodeURI("ID").String() + ")"
}
