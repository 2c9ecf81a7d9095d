// Package access loads the API's credentials: API keys and the TLS certificate. Start reading at
// Keys.Identify, which maps a request's key to a Caller. Package api decides what a Role may call.
//
// The server stores only the SHA-256 of each key. One round of SHA-256 is enough for the 256 random
// bits from NewKey, but not for passwords. Identity keys are the exception: they verify signatures,
// so the server needs the key itself. Keys never appear in errors. If a reload fails, the previous
// credentials stay in use.
package access

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"crypto/subtle"
	"crypto/tls"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"go.yaml.in/yaml/v3"

	"holdfast/internal/secrets"
	"holdfast/internal/share"
)

// Errors of this package.
var (
	ErrKeysFile    = errors.New("access: API keys")
	ErrCertificate = errors.New("access: TLS certificate")
	ErrName        = errors.New("access: name must be 1 to 64 of A-Z a-z 0-9 . _ - and start with a letter or digit")
	ErrShadowRole  = errors.New("access: a shadow key must have the role order or admin")
	ErrRole        = errors.New("access: role must be order, view, read, support, admin or identity")
)

const (
	// maxKeys is small because every request is compared with every key.
	maxKeys = 1000
	// maxTokenBytes bounds what an unauthenticated request can make the node hash. A generated key
	// has at most 53 bytes.
	maxTokenBytes       = 256
	maxIdentityKeys     = 8  // a forged token is checked against each
	minIdentityKeyBytes = 32 // RFC 7518, section 3.2
)

// Role determines the routes that a key may use.
type Role string

// The roles.
const (
	RoleOrder   Role = "order"   // public listener only
	RoleView    Role = "view"    // reads without user or order data, on the admin listener
	RoleRead    Role = "read"    // like RoleView, and orders and the audit log
	RoleSupport Role = "support" // like RoleView, and finds, cancels, extends and returns orders
	RoleAdmin   Role = "admin"   // everything
	// RoleIdentity grants no route. Its key is the HS256 secret of identity tokens.
	RoleIdentity Role = "identity"
)

// Roles lists all roles.
var Roles = []Role{RoleOrder, RoleView, RoleRead, RoleSupport, RoleAdmin, RoleIdentity}

// ParseRole returns the named role or ErrRole.
func ParseRole(name string) (Role, error) {
	if r := Role(name); slices.Contains(Roles, r) {
		return r, nil
	}
	return "", ErrRole
}

// Includes reports whether r may do everything that other may do.
func (r Role) Includes(other Role) bool {
	if r == other || r == RoleAdmin {
		return true
	}
	return other == RoleView && (r == RoleRead || r == RoleSupport)
}

// Caller is the identity behind a key. Several keys may share a name.
type Caller struct {
	Name string
	Role Role
	// Shadow confines the key to shadow SKUs, which no other key can access.
	Shadow bool
}

// Party returns the name under which the caller shares a node's resources.
func (c Caller) Party() string {
	if c.Shadow {
		return share.Shadow
	}
	return c.Name
}

// Label identifies the caller in audit records and spans, which are also limited per label.
func (c Caller) Label() string {
	if c.Shadow {
		return c.Name + " " + share.Shadow
	}
	return c.Name
}

func (c Caller) checkShadow() error {
	if c.Shadow && !c.Role.Includes(RoleOrder) {
		return ErrShadowRole
	}
	return nil
}

var validName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$`).MatchString

// NewKey generates a 256-bit key. The prefix hf_ lets secret scanners find leaked keys.
func NewKey(random io.Reader) (string, error) {
	var raw [32]byte
	if _, err := io.ReadFull(random, raw[:]); err != nil {
		return "", fmt.Errorf("access: generate key: %w", err)
	}
	return keyPrefix + base64.RawURLEncoding.EncodeToString(raw[:]), nil
}

// KeyFileLine returns the line for key in the key file, or ErrName or ErrShadowRole.
func KeyFileLine(c Caller, key string) (string, error) {
	if !validName(c.Name) {
		return "", ErrName
	}
	if err := c.checkShadow(); err != nil {
		return "", err
	}
	if c.Shadow {
		return fmt.Sprintf("- {name: %s, role: %s, shadow: true, sha256: %x}", c.Name, c.Role, sha256.Sum256([]byte(key))), nil
	}
	if c.Role == RoleIdentity {
		return fmt.Sprintf("- {name: %s, role: %s, key: %s}", c.Name, c.Role, key), nil
	}
	return fmt.Sprintf("- {name: %s, role: %s, sha256: %x}", c.Name, c.Role, sha256.Sum256([]byte(key))), nil
}

type hash [sha256.Size]byte

// credential is one key of the key file.
type credential struct {
	Caller
	hash hash
	key  []byte // only for RoleIdentity
}

// Keys is a reloadable set of API keys. It is safe for concurrent use.
type Keys struct {
	path        string
	credentials atomic.Pointer[[]credential]
	exposed     atomic.Bool
	reloads     atomic.Int64
}

// LoadKeys reads a key file. Errors wrap ErrKeysFile.
func LoadKeys(path string) (*Keys, error) {
	k := &Keys{path: path}
	if err := k.Reload(); err != nil {
		return nil, err
	}
	return k, nil
}

// Reload rereads the file. Errors wrap ErrKeysFile.
func (k *Keys) Reload() error {
	text, exposed, err := secrets.Read(k.path)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrKeysFile, err)
	}
	credentials, err := parseKeys(text)
	if err != nil {
		return fmt.Errorf("%w: %s: %w", ErrKeysFile, k.path, err)
	}
	previous := k.credentials.Swap(&credentials)
	if previous != nil {
		k.reloads.Add(1)
	}
	k.exposed.Store(exposed)
	return nil
}

// Reloads returns how often the keys have been replaced.
func (k *Keys) Reloads() int64 { return k.reloads.Load() }

// Log records which keys are in use, and warns if their file is exposed.
func (k *Keys) Log(log *slog.Logger) {
	log.Info("loaded API keys", "file", k.path, "keys", k.Len())
	if k.Exposed() {
		log.Warn("API key file is accessible to other users; chmod 0600 it", "file", k.path)
	}
}

// Path returns the path of the key file.
func (k *Keys) Path() string { return k.path }

// Len returns the number of keys.
func (k *Keys) Len() int { return len(*k.credentials.Load()) }

// Exposed reports whether the file was group-writable or world-accessible when it was read.
func (k *Keys) Exposed() bool { return k.exposed.Load() }

// IdentityKeys returns the secrets that may sign identity tokens. Callers must not modify them.
func (k *Keys) IdentityKeys() [][]byte { return identityKeys(*k.credentials.Load()) }

func identityKeys(credentials []credential) (keys [][]byte) {
	for i := range credentials {
		if credentials[i].key != nil {
			keys = append(keys, credentials[i].key)
		}
	}
	return keys
}

// Identify returns the caller for the Authorization headers of a request, if the key is valid.
func (k *Keys) Identify(authorization []string) (Caller, bool) {
	key, ok := Bearer(authorization)
	if !ok {
		return Caller{}, false
	}
	caller, ok := identify(*k.credentials.Load(), strings.TrimPrefix(key, ShadowOnly))
	if isShadowOnly(key) && !caller.Shadow {
		return Caller{}, false
	}
	return caller, ok
}

// identify compares all keys in constant time, so its duration reveals nothing about them.
func identify(credentials []credential, key string) (Caller, bool) {
	sum := sha256.Sum256([]byte(key))
	found := -1
	for i := range credentials {
		same := subtle.ConstantTimeCompare(credentials[i].hash[:], sum[:])
		found = subtle.ConstantTimeSelect(same, i, found)
	}
	if found < 0 || credentials[found].key != nil {
		return Caller{}, false
	}
	return credentials[found].Caller, true
}

// Bearer returns the token if there is exactly one valid header "Bearer TOKEN" (RFC 6750).
func Bearer(headers []string) (token string, ok bool) {
	if len(headers) != 1 {
		return "", false
	}
	scheme, token, _ := strings.Cut(headers[0], " ")
	token = strings.TrimLeft(token, " ")
	return token, strings.EqualFold(scheme, "bearer") && len(token) <= maxTokenBytes && isToken68(token)
}

// isToken68 implements RFC 9110, section 11.2.
func isToken68(s string) bool {
	s = strings.TrimRight(s, "=")
	for _, c := range []byte(s) {
		alphanumeric := ('a' <= c && c <= 'z') || ('A' <= c && c <= 'Z') || ('0' <= c && c <= '9')
		if !alphanumeric && strings.IndexByte("-._~+/", c) < 0 {
			return false
		}
	}
	return s != ""
}

// parseKeys parses a YAML list of {name, role, sha256}. Errors give the line but never quote the
// input, because an operator may have pasted a key instead of its hash.
func parseKeys(text []byte) ([]credential, error) {
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	var document, extra yaml.Node
	list := &yaml.Node{Kind: yaml.SequenceNode}
	err := decoder.Decode(&document)
	if err == nil {
		list = document.Content[0]
		err = decoder.Decode(&extra)
	}
	switch {
	case err == nil:
		return nil, errorAt(&extra, "unexpected second document")
	case !errors.Is(err, io.EOF):
		return nil, fmt.Errorf("%s: invalid YAML", cmp.Or(lineNumber.FindString(err.Error()), "line 1"))
	case list.Kind != yaml.SequenceNode:
		return nil, errorAt(list, "must be a list of {name, role, sha256}")
	case len(list.Content) == 0:
		return nil, errorAt(list, "no keys; create one with 'holdfast keys new'")
	case len(list.Content) > maxKeys:
		return nil, errorAt(list.Content[maxKeys], "more than %d keys", maxKeys)
	}
	credentials := make([]credential, len(list.Content))
	lines := map[hash]int{}
	for i, node := range list.Content {
		if err := credentials[i].parse(node); err != nil {
			return nil, err
		}
		if first, ok := lines[credentials[i].hash]; ok {
			return nil, errorAt(node, "same sha256 as line %d", first)
		}
		lines[credentials[i].hash] = node.Line
	}
	if len(identityKeys(credentials)) > maxIdentityKeys {
		return nil, errorAt(list, "more than %d identity keys", maxIdentityKeys)
	}
	return credentials, nil
}

var lineNumber = regexp.MustCompile(`line \d+`)

func (c *credential) parse(node *yaml.Node) error {
	if node.Kind != yaml.MappingNode {
		return errorAt(node, "must be {name, role, sha256}")
	}
	missing := []string{"name", "role", "sha256", "shadow"}
	for pair := range slices.Chunk(node.Content, 2) {
		if pair[0].Value == "role" && pair[1].Value == string(RoleIdentity) {
			missing[2] = "key"
		}
	}
	hint := "unknown or duplicate field; use name, role and " + missing[2] + ", and optionally shadow"
	for pair := range slices.Chunk(node.Content, 2) {
		field := pair[0]
		value := pair[1]
		i := slices.Index(missing, field.Value)
		switch {
		case i < 0 || field.Kind != yaml.ScalarNode:
			return errorAt(field, "%s", hint)
		case value.Kind != yaml.ScalarNode:
			return errorAt(value, "%s must be a plain value", field.Value)
		}
		if err := c.set(field.Value, value.Value); err != nil {
			return errorAt(value, "%w", err)
		}
		missing = slices.Delete(missing, i, i+1)
	}
	if len(missing) > 0 && missing[0] != "shadow" {
		return errorAt(node, "%s is missing", missing[0])
	}
	if err := c.checkShadow(); err != nil {
		return errorAt(node, "%w", err)
	}
	return nil
}

func (c *credential) set(field, value string) (err error) {
	switch field {
	case "name":
		c.Name = value
		if !validName(value) {
			return ErrName
		}
	case "role":
		c.Role, err = ParseRole(value)
	case "shadow":
		// Any other spelling is an error, because a misread mark would let the key buy real stock.
		if value != "true" && value != "false" {
			return errors.New("shadow must be true or false")
		}
		c.Shadow = value == "true"
	case "sha256":
		sum, err := hex.DecodeString(value)
		if err != nil || len(sum) != sha256.Size {
			return errors.New("sha256 must be 64 hex digits")
		}
		c.hash = hash(sum)
	case "key":
		// A YAML block keeps the newline of a key file. Clients sign without it.
		value = strings.TrimSpace(value)
		if len(value) < minIdentityKeyBytes || len(value) > maxTokenBytes {
			return fmt.Errorf("key must be %d to %d bytes", minIdentityKeyBytes, maxTokenBytes)
		}
		c.key = []byte(value)
		c.hash = sha256.Sum256([]byte(value))
	}
	return err
}

func errorAt(node *yaml.Node, format string, args ...any) error {
	return fmt.Errorf("line %d: %w", max(node.Line, 1), fmt.Errorf(format, args...))
}

// Certificate is a reloadable TLS server certificate. It is safe for concurrent use.
type Certificate struct {
	certFile, keyFile string
	current           atomic.Pointer[tls.Certificate]
	exposed           atomic.Bool
}

// LoadCertificate reads a PEM certificate chain and its private key. Errors wrap ErrCertificate.
func LoadCertificate(certFile, keyFile string) (*Certificate, error) {
	c := &Certificate{certFile: certFile, keyFile: keyFile}
	if err := c.Reload(); err != nil {
		return nil, err
	}
	return c, nil
}

// Reload rereads both files. Only new connections use the result. Errors wrap ErrCertificate.
func (c *Certificate) Reload() error {
	pair, exposed, err := secrets.ReadKeyPair(c.certFile, c.keyFile)
	if old := c.current.Load(); err == nil && old != nil {
		err = secrets.CheckRenewal(old.Leaf, pair.Leaf, time.Now())
	}
	if err != nil {
		return fmt.Errorf("%w %s, %s: %w", ErrCertificate, c.certFile, c.keyFile, err)
	}
	c.current.Store(&pair)
	c.exposed.Store(exposed)
	return nil
}

// Log records which certificate is in use, and warns if it is exposed or not valid now.
func (c *Certificate) Log(log *slog.Logger) {
	log.Info("loaded TLS certificate", "file", c.certFile, "not_after", c.NotAfter().UTC())
	if c.Exposed() {
		log.Warn("TLS private key is accessible to other users; chmod 0600 it", "certificate", c.certFile)
	}
	if err := secrets.CheckDates(c.current.Load().Leaf, time.Now()); err != nil {
		log.Warn("TLS certificate has expired or is not valid yet; clients will reject it", "file", c.certFile, "error", err)
	}
}

// NotAfter returns the expiry time of the current certificate.
func (c *Certificate) NotAfter() time.Time { return c.current.Load().Leaf.NotAfter }

// Exposed reports whether the private key was group-writable or world-accessible when it was read.
func (c *Certificate) Exposed() bool { return c.exposed.Load() }

// ServerConfig allows TLS 1.2 and 1.3 with forward secrecy and AEAD ciphers. It prefers HTTP/2 to
// HTTP/1.1.
func (c *Certificate) ServerConfig() *tls.Config {
	return &tls.Config{
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return c.current.Load(), nil },
		MinVersion:     tls.VersionTLS12,
		CipherSuites: []uint16{
			tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, tls.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
			tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384, tls.TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
			tls.TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256, tls.TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
		},
		NextProtos: []string{"h2", "http/1.1"},
	}
}
