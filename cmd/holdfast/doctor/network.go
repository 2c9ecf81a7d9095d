package doctor

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"holdfast/api/access"
	"holdfast/cmd/holdfast/node"
	"holdfast/internal/platform"
	"holdfast/storage"
)

const (
	// The timeouts turn an unreachable address into a finding instead of a hang.
	dialTimeout = 2 * time.Second
	sinkTimeout = 15 * time.Second
	// renewBefore warns earlier than the alert, which fires two weeks before the expiry.
	renewBefore = 30 * 24 * time.Hour
)

// endpoint is an address and the result of listening on it or dialing it.
type endpoint struct {
	flag, addr string
	err        error
}

// probePorts holds all listeners at once, so that it detects conflicts between them.
func probePorts(ctx context.Context, cfg *node.Config) []endpoint {
	ports := []endpoint{{flag: "--http", addr: cfg.HTTP}, {flag: "--admin", addr: cfg.Admin}, {flag: "--peer", addr: cfg.Peer}}
	if cfg.WaitingRoom != "" {
		ports = append(ports, endpoint{flag: "--waiting-room", addr: cfg.WaitingRoom})
	}
	for i := range ports {
		l, err := new(net.ListenConfig).Listen(ctx, "tcp", ports[i].addr)
		ports[i].err = err
		if err == nil {
			defer l.Close()
		}
	}
	return ports
}

func (f *facts) checkPort(p endpoint) Check {
	c := check(p.flag)
	_, port, _ := net.SplitHostPort(p.addr)
	findOwner := "find the process with: sudo ss -ltnp 'sport = :" + port + "'"
	switch {
	case p.err == nil && listsPort(f.system.ephemeralPorts, port) && !listsPort(f.system.reservedPorts, port):
		fix := "use another port, or add " + port + " to the sysctl net.ipv4.ip_local_reserved_ports"
		return c.warn(fix, "%s is free, but an outgoing connection may take this ephemeral port", p.addr)
	case p.err == nil:
		return c.pass("%s is free", p.addr)
	case platform.Is(p.err, syscall.EADDRINUSE) && f.log.inUse:
		return c.warn(findOwner, "%s is in use, probably by the running node", p.addr)
	case platform.Is(p.err, syscall.EADDRINUSE):
		return c.fail("use another port, or "+findOwner, "%s is in use", p.addr)
	}
	return c.fail("set "+p.flag+" to a local address and an unprivileged port", "%v", p.err)
}

// listsPort reports whether a list such as "8080,9000-9100" contains port.
func listsPort(list, port string) bool {
	n, _ := strconv.Atoi(port)
	for part := range strings.SplitSeq(list, ",") {
		var first, last int
		if found, _ := fmt.Sscanf(part, "%d-%d", &first, &last); found > 0 && first <= n && n <= max(first, last) {
			return true
		}
	}
	return false
}

func probePeers(ctx context.Context, cfg *node.Config) (peers []endpoint) {
	for _, addr := range cfg.Join {
		if addr == cfg.Peer || addr == cfg.AdvertisePeer {
			continue
		}
		conn, err := (&net.Dialer{Timeout: dialTimeout}).DialContext(ctx, "tcp", addr)
		if err == nil {
			err = conn.Close()
		}
		peers = append(peers, endpoint{addr: addr, err: err})
	}
	return peers
}

// checkPeers only warns, because no peer is up before a cluster's first start.
func (f *facts) checkPeers() Check {
	const c check = "--join"
	var down []string
	for _, p := range f.peers {
		if p.err != nil {
			down = append(down, p.err.Error())
		}
	}
	switch {
	case len(f.peers) == 0:
		return skipped
	case len(down) > 0:
		return c.warn("start the other nodes, or correct the addresses", "%s", strings.Join(down, "; "))
	}
	return c.pass("all %d peers are reachable", len(f.peers))
}

// secret describes a key file and its certificate, if it has one.
type secret struct {
	name                check
	file                string
	exposed             bool
	notBefore, notAfter time.Time
	hostErr             error // the certificate does not cover a listen address
}

// loadSecrets skips files that cannot be loaded; checkSettings reports them.
func loadSecrets(cfg *node.Config) (secrets []secret) {
	a := &cfg.Access
	if keys, err := access.LoadKeys(a.APIKeys); a.APIKeys != "" && err == nil {
		secrets = append(secrets, secret{name: "API keys", file: a.APIKeys, exposed: keys.Exposed()})
	}
	if id, err := a.Identity(cfg.NodeID); id != nil && err == nil {
		file := cmp.Or(a.JoinToken, a.PeerKey)
		secrets = append(secrets, secret{name: "peer certificate", file: file, exposed: id.Exposed(), notAfter: id.NotAfter()})
	}
	cert, err := access.LoadCertificate(a.TLSCert, a.TLSKey)
	pair, pairErr := tls.LoadX509KeyPair(a.TLSCert, a.TLSKey)
	if err != nil || pairErr != nil {
		return secrets
	}
	s := secret{
		name: "certificate", file: a.TLSKey, exposed: cert.Exposed(),
		notBefore: pair.Leaf.NotBefore, notAfter: pair.Leaf.NotAfter,
	}
	if len(pair.Leaf.DNSNames)+len(pair.Leaf.IPAddresses) == 0 {
		s.hostErr = errors.New("no host names or IP addresses")
	}
	for _, addr := range []string{cfg.HTTP, cfg.Admin} {
		if host, _, _ := net.SplitHostPort(addr); host != "" && !net.ParseIP(host).IsUnspecified() {
			s.hostErr = cmp.Or(s.hostErr, pair.Leaf.VerifyHostname(host))
		}
	}
	return append(secrets, s)
}

func (f *facts) checkSecret(s secret) Check {
	const renew = "renew the certificate, for example with 'holdfast cluster init --renew'"
	c := s.name
	expires := !s.notAfter.IsZero()
	day := s.notAfter.UTC().Format(time.DateOnly)
	switch {
	case expires && f.now.After(s.notAfter):
		return c.fail(renew+", or check the clock", "expired on %s", day)
	case f.now.Before(s.notBefore):
		return c.fail("check the clock, or "+renew, "not valid before %s", s.notBefore.UTC().Format(time.RFC3339))
	case expires && s.notAfter.Sub(f.now) < renewBefore:
		return c.warn(renew, "expires on %s", day)
	case s.hostErr != nil:
		return c.warn("add the listen address to subjectAltName", "%v", s.hostErr)
	case s.exposed:
		return c.warn("chmod 0600 "+s.file, "%s is accessible to other users", s.file)
	case expires:
		return c.pass("valid until %s", day)
	}
	return c.pass("%s is valid", s.file)
}

func (f *facts) probeSink(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, sinkTimeout)
	defer cancel()
	if f.cfg.Sink == "sqlite" {
		path := filepath.Join(f.cfg.DataDir, "orders.db")
		f.sink, f.sinkErr = storage.ProbeSQLite(ctx, path, f.identity.ClusterID, f.log.inUse)
	} else if storage.SharedSink(f.cfg.Sink) {
		f.sink, f.sinkErr = storage.ProbeSink(ctx, f.cfg.Sink, f.identity.ClusterID)
	}
}

const sinkCheck check = "sink"

func (f *facts) checkSink() []Check {
	switch r := &f.sink; {
	case f.cfg.Sink == "none":
		return nil
	case errors.Is(f.sinkErr, storage.ErrNewerSchema):
		return []Check{sinkCheck.fail("upgrade holdfast", "%v", f.sinkErr)}
	case errors.Is(f.sinkErr, storage.ErrOldSchema):
		return []Check{sinkCheck.fail("use an empty database", "%v", f.sinkErr)}
	case r.OtherCluster != "" && r.OtherCluster != f.cfg.AdoptSink:
		fix := "use another database or schema; or, if that cluster has stopped permanently, --adopt-sink " + r.OtherCluster
		return []Check{sinkCheck.fail(fix, "%s was written by cluster %s", r.Where, r.OtherCluster)}
	case f.cfg.Sink == "sqlite":
		return []Check{f.checkSQLite()}
	case storage.SinkName(f.cfg.Sink) == "mysql":
		return f.checkMySQL()
	case f.sinkErr != nil:
		const fix = "check the server, the credentials and the schema (?search_path=) in "
		return []Check{sinkCheck.fail(fix+storage.RedactSink(f.cfg.Sink), "%v", f.sinkErr)}
	}
	return []Check{f.checkPostgres(), f.checkSinkDurability(), f.checkSinkCapacity()}
}

func (f *facts) checkSQLite() Check {
	const c = sinkCheck
	noSchema := f.sinkErr == nil && f.sink.SchemaVersion == 0 && !f.sink.Unread
	empty := errors.Is(f.sinkErr, fs.ErrNotExist) || noSchema
	switch {
	case empty && f.identity.ClusterID == "":
		return c.pass("sqlite, orders.db will be created")
	case empty:
		return c.warn("restore orders.db from a copy", "orders.db is missing or empty; only orders in memory can be rewritten")
	case errors.Is(f.sinkErr, fs.ErrPermission):
		return c.warn("run doctor as the node's user", "%v", f.sinkErr)
	case f.sinkErr != nil && strings.HasPrefix(f.dir.denied, "orders.db"):
		return f.dir.failDenied(c)
	case f.sinkErr != nil:
		return c.fail("restore orders.db from a copy, or move it away to rewrite the orders in memory", "%v", f.sinkErr)
	case f.sink.SchemaVersion == 0:
		return c.warn("start the node", "sqlite, not checked: orders.db-wal needs recovery")
	}
	return c.pass("sqlite, schema version %d", f.sink.SchemaVersion)
}

func (f *facts) checkMySQL() []Check {
	const c = sinkCheck
	r := &f.sink
	var access Check
	switch {
	case f.sinkErr != nil:
		const fix = "check the server, password_file or MYSQL_PWD, and the user and database in "
		return []Check{c.fail(fix+storage.RedactSink(f.cfg.Sink), "%v", f.sinkErr)}
	case r.ReadOnly:
		access = c.fail("connect to the primary", "%s is read-only", r.Where)
	case len(r.Missing) > 0:
		access = c.fail(strings.Join(r.Missing, "; "), "user %s lacks privileges in %s", r.Role, r.Where)
	default:
		access = c.pass("%s, server %s, user %s, version %d", r.Where, r.Server, r.Role, r.SchemaVersion)
	}
	return []Check{access, f.checkMySQLDurability(), f.checkSinkCapacity()}
}

// checkMySQLDurability can fail, because a session cannot override these settings as it can in
// PostgreSQL.
func (f *facts) checkMySQLDurability() Check {
	const c check = "sink durability"
	switch r := &f.sink; {
	case r.FlushLogAtCommit != "1":
		return c.fail("set innodb_flush_log_at_trx_commit = 1 on the database server",
			"innodb_flush_log_at_trx_commit is %s; a crash may lose orders", r.FlushLogAtCommit)
	case r.UnsyncedBinlog:
		return c.warn("set sync_binlog = 1 on the database server", "the binary log is not synced; a power failure may lose data")
	}
	return c.pass("innodb_flush_log_at_trx_commit 1")
}

func (f *facts) checkPostgres() Check {
	const c = sinkCheck
	switch r := &f.sink; {
	case r.ReadOnly:
		return c.fail("connect to the primary, or add ?target_session_attrs=read-write", "%s is read-only", r.Where)
	case len(r.Missing) > 0:
		return c.fail(strings.Join(r.Missing, "; "), "role %s lacks privileges in %s", r.Role, r.Where)
	default:
		return c.pass("%s, PostgreSQL %s, role %s, schema %s, version %d", r.Where, r.Server, r.Role, r.Schema, r.SchemaVersion)
	}
}

func (f *facts) checkSinkDurability() Check {
	const c check = "sink durability"
	r := &f.sink
	for _, s := range []struct{ name, value string }{
		{"fsync", r.Fsync}, {"full_page_writes", r.FullPageWrites}, {"synchronous_commit", r.SynchronousCommit},
	} {
		if s.value == "off" {
			return c.warn("set "+s.name+" = on in PostgreSQL", "%s is off; a power failure may lose data", s.name)
		}
	}
	return c.pass("fsync on, synchronous_commit %s", r.SynchronousCommit)
}

func (f *facts) checkSinkCapacity() Check {
	const c check = "sink capacity"
	free := f.sink.Free
	roundTrip := f.sink.RoundTrip.Round(time.Microsecond)
	for _, left := range []int{f.sink.UnderLimit, f.sink.UnderDatabaseLimit} {
		if left >= 0 {
			free = min(free, left)
		}
	}
	switch {
	case free < f.cfg.Shards:
		const fix = "raise max_connections or the connection limit of the role or database"
		return c.warn(fix, "%d connections free, %d needed", free, f.cfg.Shards)
	case roundTrip > 50*time.Millisecond:
		return c.warn("move the database closer to the node", "round trip %v; flushing may fall behind", roundTrip)
	}
	return c.pass("%d connections free, round trip %v", free, roundTrip)
}
