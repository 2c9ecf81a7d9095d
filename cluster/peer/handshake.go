package peer

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"os"
	"slices"
	"syscall"
	"time"

	"holdfast/internal/platform"
)

// The client starts a connection with a hello, and the server replies. Sizes are in bytes, numbers
// are little-endian, and each CRC32C covers the other fields of its message.
//
//	hello  | magic 4 | version 1 | kind 1 | id length 1 | zero 1 | cluster 16 | shard 4 |
//	       | CRC 4 | id |
//	reply  | verdict 1 | id length 1 | CRC 4 | id |
//
// A refusal is only the verdict byte, in every version of the protocol. The exception is
// verdictReplaced: it stops the client permanently, so one stray byte must not be enough.
const (
	peerMagic   = "HFPP"
	peerVersion = 7 // development builds used lower versions
	helloBytes  = 32
	replyBytes  = 6
)

type streamKind uint8

const (
	streamRaft streamKind = iota + 1
	streamRPC
	streamJoin   // uses a cluster id of zero
	streamShared // small messages of all Raft groups
)

// streamKey identifies a stream. Shard is 0 unless kind is streamRaft.
type streamKey struct {
	kind  streamKind
	shard uint32
}

// verdict is the result of a handshake, or the reason for dropping a connection.
type verdict uint8

const (
	verdictAccepted verdict = iota
	verdictVersion
	verdictCluster
	verdictStream
	verdictIdentity // the node id is not in the certificate
	verdictNodeLimit
	verdictNotMember
	verdictRemoved
	verdictUnauthenticated
	verdictReplaced // a site promotion has replaced the client's cluster
	// The remaining values are never sent. A client with the wrong protocol gets no reply.
	verdictMagic
	verdictMalformed
	verdictIncomplete
	verdictLimit
	verdictFrame
	verdictTLS
	verdictHandshakes
	verdictSilent
)

const lastSent = verdictReplaced

var verdictNames = [...]string{
	"accepted", "version", "cluster", "stream", "identity", "peer_limit", "not_member", "removed", "unauthenticated",
	"replaced", "magic", "malformed", "incomplete", "limit", "frame", "tls", "handshakes", "timeout",
}

// verdictReasons explain a refusal to the operator of the dialing node.
var verdictReasons = map[verdict]string{
	verdictVersion:   "it uses another protocol version, as development builds do: run the same release on both nodes",
	verdictCluster:   "it belongs to another cluster",
	verdictStream:    "it has no replica of that shard, or not yet",
	verdictIdentity:  "this node's certificate does not name its --node-id",
	verdictNodeLimit: "it has too many connections from this node",
	verdictNotMember: "this node is not a member of the cluster",
	verdictRemoved:   "this node was removed from the cluster",
	verdictReplaced:  "its site was promoted, and has replaced this cluster",
	verdictUnauthenticated: "it has API keys, so nodes must authenticate: " +
		"give every node --peer-cert, --peer-key and --peer-ca, or --join-token-file",
}

// String returns the verdict's name in metrics.
func (v verdict) String() string {
	if int(v) < len(verdictNames) {
		return verdictNames[v]
	}
	return fmt.Sprintf("verdict(%d)", uint8(v))
}

// namesServer reports whether the reply has the id of its sender.
func (v verdict) namesServer() bool { return v == verdictAccepted || v == verdictReplaced }

type hello struct {
	key     streamKey
	cluster [16]byte
	node    string
}

func (h *hello) append(b []byte) []byte {
	at := len(b)
	b = append(b, peerMagic...)
	b = append(b, peerVersion, byte(h.key.kind), byte(len(h.node)), 0)
	b = append(b, h.cluster[:]...)
	b = binary.LittleEndian.AppendUint32(b, h.key.shard)
	sum := crc32.Update(crc32.Checksum(b[at:], castagnoli), castagnoli, []byte(h.node))
	return append(binary.LittleEndian.AppendUint32(b, sum), h.node...)
}

// readHello accepts a well-formed hello of this version and cluster.
func readHello(r io.Reader, cluster [16]byte) (hello, verdict) {
	var h hello
	var b [helloBytes + maxNodeIDBytes]byte
	if _, err := io.ReadFull(r, b[:4]); err != nil {
		return h, verdictIncomplete
	}
	if string(b[:4]) != peerMagic {
		return h, verdictMagic
	}
	if _, err := io.ReadFull(r, b[4:helloBytes]); err != nil {
		return h, verdictIncomplete
	}
	if b[4] != peerVersion {
		return h, verdictVersion
	}
	idLen := int(b[6])
	if idLen == 0 || idLen > maxNodeIDBytes || b[7] != 0 {
		return h, verdictMalformed
	}
	node := b[helloBytes : helloBytes+idLen]
	if _, err := io.ReadFull(r, node); err != nil {
		return h, verdictIncomplete
	}
	if crc32.Update(crc32.Checksum(b[:28], castagnoli), castagnoli, node) != binary.LittleEndian.Uint32(b[28:]) {
		return h, verdictMalformed
	}
	h.key = streamKey{kind: streamKind(b[5]), shard: binary.LittleEndian.Uint32(b[24:])}
	h.node = string(node)
	copy(h.cluster[:], b[8:24])
	if h.key.kind == streamJoin {
		cluster = [16]byte{}
	}
	if h.cluster != cluster {
		return h, verdictCluster
	}
	return h, verdictAccepted
}

func appendReply(b []byte, v verdict, node string) []byte {
	b = append(b, byte(v))
	if !v.namesServer() {
		return b
	}
	b = append(b, byte(len(node)))
	b = binary.LittleEndian.AppendUint32(b, replySum(b[len(b)-2:], []byte(node)))
	return append(b, node...)
}

func replySum(head, node []byte) uint32 {
	return crc32.Update(crc32.Checksum(head, castagnoli), castagnoli, node)
}

type dialRefused struct{ verdict verdict }

// Error includes the reason.
func (e *dialRefused) Error() string {
	return fmt.Sprintf("%v: %v: %s", ErrRefused, e.verdict, verdictReasons[e.verdict])
}

// readReply returns the id of the accepting node, or ErrRefused. For verdictReplaced, it returns
// both.
func readReply(r io.Reader) (node string, err error) {
	var b [replyBytes + maxNodeIDBytes]byte
	if _, err := io.ReadFull(r, b[:1]); err != nil {
		return "", err
	}
	v := verdict(b[0])
	if !v.namesServer() {
		return "", &dialRefused{verdict: v}
	}
	if _, err := io.ReadFull(r, b[1:replyBytes]); err != nil {
		return "", err
	}
	idLen := int(b[1])
	if idLen == 0 || idLen > maxNodeIDBytes {
		return "", fmt.Errorf("%w: malformed reply", ErrRefused)
	}
	name := b[replyBytes : replyBytes+idLen]
	if _, err := io.ReadFull(r, name); err != nil {
		return "", err
	}
	if replySum(b[:2], name) != binary.LittleEndian.Uint32(b[2:]) {
		return "", fmt.Errorf("%w: malformed reply", ErrRefused)
	}
	if v == verdictReplaced {
		return string(name), &dialRefused{verdict: v}
	}
	return string(name), nil
}

// handshake identifies an inbound connection, replies, and passes the connection to its stream.
func (p *Port) handshake(raw net.Conn) {
	keepAlive(raw)
	_ = raw.SetDeadline(time.Now().Add(handshakeTimeout))
	conn, h, v, err := p.authenticate(raw)
	c := p.newConn(conn, h.node, true)
	if v == verdictCluster && p.cfg.Replaces != nil && p.cfg.Replaces(h.cluster) {
		v = verdictReplaced
	}
	if v == verdictCluster && p.cfg.OnMember != nil {
		p.cfg.OnMember(h.node, h.cluster)
	}
	if v == verdictAccepted && h.key.kind != streamJoin {
		// A new member may not be in the local table yet.
		v = p.admit(h.node, handshakeTimeout/3)
	}
	if v == verdictAccepted {
		var evicted *peerConn
		v, evicted = p.attach(c, h.key)
		if evicted != nil {
			evicted.drop(verdictSilent, nil)
		}
	}
	if v <= lastSent {
		if _, writeErr := conn.Write(appendReply(nil, v, p.cfg.NodeID)); writeErr != nil {
			v = verdictIncomplete
			err = writeErr
		}
	}
	if p.endHandshake(raw) {
		v = verdictHandshakes
	}
	if v != verdictAccepted {
		c.drop(v, err)
		return
	}
	_ = raw.SetDeadline(time.Time{})
	c.stream.handle(c)
}

// authenticate reads the hello and, with TLS, checks its node id against the client certificate.
func (p *Port) authenticate(raw net.Conn) (conn net.Conn, h hello, v verdict, err error) {
	id := p.cfg.Identity
	if id == nil {
		const tlsRecord = 0x16 // the first byte from a TLS client
		var seen bytes.Buffer
		h, v = readHello(io.TeeReader(raw, &seen), p.cfg.ClusterID)
		if v == verdictMagic && seen.Bytes()[0] == tlsRecord {
			err = errors.New("the client uses TLS, and this node has no --peer-cert or --join-token-file")
		}
		return raw, h, v, err
	}
	secure := tls.Server(raw, id.ServerConfig())
	if err := secure.Handshake(); err != nil {
		drain(raw)
		v = verdictTLS
		if isAny(err, io.EOF, io.ErrClosedPipe, net.ErrClosed, os.ErrDeadlineExceeded) {
			v = verdictIncomplete
		}
		return secure, h, v, explainTLS(id, err)
	}
	h, v = readHello(secure, p.cfg.ClusterID)
	if leaf := secure.ConnectionState().PeerCertificates[0]; h.node != "" && !certNames(leaf, h.node) {
		return secure, h, verdictIdentity, fmt.Errorf("got a certificate %s", describeCert(leaf))
	}
	return secure, h, v, nil
}

func isAny(err error, targets ...error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}

// dial connects to a stream of another node and returns that node's id. It fails when ctx ends.
func (c *Config) dial(ctx context.Context, target string, key streamKey, timeout time.Duration) (net.Conn, string, error) {
	want, address := splitTarget(target)
	deadline := time.Now().Add(timeout)
	raw, err := c.Dial(ctx, address, timeout)
	if err != nil {
		return nil, "", fmt.Errorf("cluster: dial %s: %w", target, err)
	}
	keepAlive(raw)
	defer context.AfterFunc(ctx, func() { _ = raw.Close() })()
	_ = raw.SetDeadline(deadline)
	conn, node, err := c.sendHello(raw, want, key)
	if isAny(err, io.EOF, io.ErrUnexpectedEOF, io.ErrClosedPipe) || platform.Is(err, syscall.ECONNRESET) {
		err = fmt.Errorf("closed without a reply; the port is not a peer port, it is full, "+
			"or only one of the two has --peer-cert or --join-token-file: %w", err)
	}
	if key.kind == streamJoin && errors.Is(err, os.ErrDeadlineExceeded) {
		err = fmt.Errorf("connected, but got no reply; --join needs the node's --peer port, not an HTTP port: %w", err)
	}
	if err != nil {
		_ = raw.Close()
		return nil, "", fmt.Errorf("cluster: dial %s: %w", target, explainTLS(c.Identity, err))
	}
	_ = raw.SetDeadline(time.Time{})
	return conn, node, nil
}

// sendHello performs the client side of the handshake.
func (c *Config) sendHello(raw net.Conn, want string, key streamKey) (conn net.Conn, node string, err error) {
	conn = raw
	var leaf *x509.Certificate
	if c.Identity != nil {
		secure := tls.Client(raw, c.Identity.ClientConfig(want))
		if err := secure.Handshake(); err != nil {
			return nil, "", err
		}
		conn = secure
		leaf = secure.ConnectionState().PeerCertificates[0]
	}
	// Read while writing: a TLS 1.3 server may send an alert now and never read the hello.
	written := make(chan error, 1)
	go func() {
		_, err := conn.Write((&hello{key: key, cluster: c.ClusterID, node: c.NodeID}).append(nil))
		written <- err
	}()
	node, err = readReply(conn)
	if err != nil {
		_ = raw.Close()
	}
	replaced := err != nil && node != ""
	err = cmp.Or(err, <-written)
	switch {
	case err != nil && !replaced:
		return nil, "", err
	case want != "" && node != want:
		return nil, "", fmt.Errorf("%w: expected %s, got %s", ErrWrongNode, want, node)
	case leaf != nil && !certNames(leaf, node):
		return nil, "", fmt.Errorf("%w: %s has a certificate %s", ErrWrongNode, node, describeCert(leaf))
	case replaced:
		if c.OnReplaced != nil {
			c.OnReplaced(node)
		}
		return nil, "", err
	}
	return conn, node, nil
}

var (
	// ErrRefused reports that the other node refused the handshake.
	ErrRefused = errors.New("cluster: handshake refused")
	// ErrNotReady comes with ErrRefused if the other node has not yet opened the replica or learned
	// of this node. It comes alone if a connection did not pass the RaftGate. All of these are
	// normal while a node starts or joins.
	ErrNotReady = errors.New("cluster: not ready")
	// ErrWrongNode reports that an address or a certificate belongs to a different node.
	ErrWrongNode = errors.New("wrong node")
)

// Is matches ErrRefused and, depending on the reason, ErrRemoved or ErrNotReady.
func (e *dialRefused) Is(target error) bool {
	switch target {
	case ErrRefused:
		return true
	case ErrRemoved:
		return e.verdict == verdictRemoved
	case ErrNotReady:
		return e.verdict == verdictStream || e.verdict == verdictNotMember
	}
	return false
}

// drain briefly reads from a rejected client. Closing with unread data would reset the connection,
// and the client could miss the TLS alert.
func drain(conn net.Conn) {
	const (
		timeout  = 200 * time.Millisecond
		maxBytes = 16 << 10
	)
	_ = conn.SetDeadline(time.Now().Add(timeout))
	if half, ok := conn.(*net.TCPConn); ok {
		_ = half.CloseWrite()
	}
	_, _ = io.CopyN(io.Discard, conn, maxBytes)
}

// explainTLS adds the likely cause to a TLS error.
func explainTLS(id *Identity, err error) error {
	var plain tls.RecordHeaderError
	var alert *net.OpError
	switch {
	case id == nil:
	case errors.As(err, &plain):
		return fmt.Errorf("the other end does not use TLS, and this node has --peer-cert or --join-token-file: %w", err)
	case errors.As(err, &alert) && alert.Op == "remote error":
		return fmt.Errorf("the other node rejects this node's certificate (%s, for node %s, valid until %s): "+
			"it may have expired, that node's clock may be wrong, or the nodes have different --peer-ca or --join-token-file: %w",
			id.Path(), id.node, id.NotAfter().UTC().Format(time.DateTime), err)
	}
	return err
}

// keepAlive detects a dead peer within 11 s. Raft's pooled connections can be idle for hours.
func keepAlive(conn net.Conn) {
	if tcp, ok := conn.(*net.TCPConn); ok {
		_ = tcp.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: 5 * time.Second, Interval: 2 * time.Second, Count: 3})
	}
}
