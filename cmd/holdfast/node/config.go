package node

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"log/slog"
	"net"
	"os"
	"reflect"
	"strconv"
	"strings"
	"time"

	"holdfast/api"
	"holdfast/api/access"
	"holdfast/api/monitor"
	"holdfast/api/tracing"
	"holdfast/api/transport"
	"holdfast/cluster/meta"
	"holdfast/cluster/peer"
	"holdfast/cluster/raftgroup"
	"holdfast/internal/platform"
	"holdfast/internal/vfs"
	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/storage"
	"holdfast/storage/feed"
	"holdfast/wal"
)

// Config configures a node. Most fields match a flag of holdfast serve; see
// docs/reference/configuration.md. Zero values take the defaults of DefaultConfig, except
// BootstrapWait, DrainGrace, FeedBytes, HotRPS, MaxFlushDelay and ShadowMemoryPercent.
type Config struct {
	NodeID, DataDir string
	// HTTP, Admin and Peer are listen addresses. Port 0 selects a free port.
	HTTP, Admin, Peer string
	// The advertised addresses default to the bound addresses.
	AdvertiseHTTP, AdvertiseAdmin, AdvertisePeer string
	// WaitingRoom is the listen address for browsers, or empty.
	WaitingRoom, CheckoutURL string

	// Join lists peer addresses. A node with an empty data directory joins their cluster. If all
	// listed nodes are empty, one of them creates the cluster.
	Join        []string
	JoinTimeout time.Duration
	// BootstrapWait is how long an empty node waits for an existing cluster before it creates one.
	BootstrapWait time.Duration

	// Site and Zone locate the node. A node outside the cluster's primary site is a standby.
	Site, Zone string
	// MaxStandbyLag is the lag above which the check "standby keeps up" fails.
	MaxStandbyLag time.Duration

	// DrainGrace is how long Drain keeps idle connections open after the last one was used.
	DrainGrace time.Duration

	Access Access
	// Insecure allows non-loopback listeners without TLS and authentication.
	Insecure bool
	// TrustedProxies lists addresses and networks; see transport.ParseProxies.
	TrustedProxies []string

	// Shards and Retention apply only when the cluster is created.
	Shards    int
	Retention time.Duration

	Sink      string // "sqlite", "none" or a URL, which may contain a password
	AdoptSink string // see storage.Config

	// MaxFlushDelay is how long a saturated node may postpone the flush; 0 means not at all.
	MaxFlushDelay time.Duration

	// See feed.Config. FeedBytes 0 disables the change feed.
	FeedBytes int64
	FeedAge   time.Duration

	// See actors.ReplicaConfig.
	MaxPending, MaxRemembered, MaxRecords int
	HotRPS                                int
	MaxClockSkew, MaxDowntime, HashEvery  time.Duration
	AcceptClock                           string // a date; see AcceptsClock
	Unbatched                             bool

	// Zero bounds are derived from MaxPending and MemoryLimit. Only tests set them.
	Bounds

	// See api.Config.
	MaxBodyMemoryBytes                 int64
	MaxConns                           int
	MaxWaitingRoomConns, MaxQueuePolls int
	BodyTimeout, IdleTimeout           time.Duration
	RequestLog                         api.RequestLog
	Build                              api.Build

	// See raftgroup.Config and wal.Config.
	SnapshotBytes, WALSegmentBytes, WALSoftBytes, WALHardBytes int64
	SnapshotAge, DiskStallExit                                 time.Duration
	LogFS                                                      vfs.FS

	// RefusalEntries is the number of refusals that GET /v1/explain can find on this node.
	RefusalEntries int

	// MemoryLimit is in bytes; 0 means no limit. The caller sets the Go runtime's limit itself.
	MemoryLimit int64
	// ShadowMemoryPercent is the part of MemoryLimit that shadow SKUs may use.
	ShadowMemoryPercent int

	Logger          *slog.Logger
	DroppedLogLines func() uint64     // lines that Logger could not write
	Tracing         bool              // export spans as configured by the OTEL_ variables
	Opening         func(step string) // receives the progress of Open; must not block
	World           World
}

// Access holds the paths of a node's credentials and audit log. All are optional.
type Access struct {
	APIKeys         string // without it, requests are not authenticated
	TLSCert, TLSKey string
	// Nodes authenticate each other with either these three files or JoinToken.
	PeerCert, PeerKey, PeerCA string
	JoinToken                 string

	AuditLog       string // default: audit.log in the data directory
	AuditFileBytes int64
	AuditFiles     int
}

// World lets a simulation replace the machine. Zero fields select the real implementation. The
// small files in the data directory are always real.
type World struct {
	Listen        func(address string) (net.Listener, error)
	Dial          func(ctx context.Context, address string, timeout time.Duration) (net.Conn, error)
	Now           func() time.Time
	MemoryUsed    func() int64
	OpenFiles     int64 // the limit of the process; 0 if it is unknown
	SnapshotFS    vfs.FS
	FeedFS        vfs.FS
	LogCacheBytes int64
	// Database replaces the sink. Config.Sink still determines whether it is shared.
	Database storage.Sink
	// CPULoad and PeakChanges decide when the flush is postponed; see storage.Config.
	CPULoad     func() float64
	PeakChanges float64
	// Entries returns a hook that observes or corrupts the committed entries of one replica.
	Entries func(shard uint32, number uint64) func(raftgroup.LogEntry) raftgroup.LogEntry
	// ShareLoneAppends is that of raftgroup.Config.
	ShareLoneAppends bool
	// PresenceTimeout limits each call of the check for duplicate processes.
	PresenceTimeout time.Duration
	// BreakerDelay makes the circuit breakers open later.
	BreakerDelay time.Duration
	// ExpiryBatch replaces stock.Settings.ExpiryBatch in new shards.
	ExpiryBatch int64
	// Level lowers the supported feature level, to simulate an older binary.
	Level uint16
}

// DefaultConfig returns the defaults of holdfast serve. Defaults that another package also has,
// such as those of the log, have their reasons there.
func DefaultConfig() Config {
	return Config{
		NodeID: "n1", DataDir: "holdfast-data", HTTP: "127.0.0.1:8080", Admin: "127.0.0.1:8081", Peer: "127.0.0.1:8082",
		// The nodes of a new cluster need not start at the same time.
		JoinTimeout: time.Minute,
		// Members redial a node that lost its disk several times within this wait (ADR 30).
		BootstrapWait: 5 * time.Second,
		// A healthy standby's report is about two seconds old.
		Site: meta.DefaultSite, MaxStandbyLag: 10 * time.Second,
		// A pool that sends nothing for a second is unlikely to send at the instant of the close.
		DrainGrace: time.Second,
		// Several shards spread the leaders over the nodes, but each has its own idle traffic.
		Shards: 4,
		// A client can retry for a day. Orders within the retention must fit in memory.
		Retention: 24 * time.Hour,
		// A SKU this busy gets its own actor, so that it does not delay the shard's other SKUs.
		HotRPS: 2000,
		// This fits between the use at which shadow SKUs stop growing and that which deletes them.
		ShadowMemoryPercent: 10,
		// A consumer can be down for days, unless a large sale fills the files first.
		FeedBytes: 1 << 30, FeedAge: 7 * 24 * time.Hour,
		// Most of a flash sale fits, and the lag stays well below its alert.
		MaxFlushDelay: 30 * time.Second,
		// Above the soft bound, the log has room for the entries of other leaders.
		WALSoftBytes: 8 << 30, WALHardBytes: 10 << 30,

		Sink:       "sqlite",
		MaxPending: 65536, MaxRemembered: ledger.DefaultMaxRemembered,
		MaxRecords:   ledger.DefaultMaxRecords,
		MaxClockSkew: 500 * time.Millisecond, MaxDowntime: 7 * 24 * time.Hour, HashEvery: 10 * time.Second,
		MaxBodyMemoryBytes: api.DefaultMaxBodyMemoryBytes, BodyTimeout: api.DefaultBodyTimeout,
		MaxConns:            api.DefaultMaxConns,
		MaxWaitingRoomConns: api.DefaultMaxWaitingRoomConns,
		IdleTimeout:         api.DefaultIdleTimeout,
		SnapshotBytes:       256 << 20, SnapshotAge: 10 * time.Minute,
		WALSegmentBytes: 64 << 20, DiskStallExit: 3 * time.Second,
		RefusalEntries: monitor.DefaultRefusalEntries, Logger: slog.New(slog.DiscardHandler),
	}
}

func (c Config) withDefaults() Config {
	defaults := DefaultConfig()
	defaults.BootstrapWait = 0
	defaults.DrainGrace = 0
	defaults.FeedBytes = 0
	defaults.HotRPS = 0
	defaults.MaxFlushDelay = 0
	defaults.ShadowMemoryPercent = 0
	defaults.Opening = func(string) {}
	defaults.DroppedLogLines = func() uint64 { return 0 }
	fillZeroFields(&c, defaults)
	fillZeroFields(&c.World, World{
		Now: time.Now, MemoryUsed: usedMemory, OpenFiles: platform.OpenFileLimit(), Level: stock.Level, PresenceTimeout: time.Second,
		Listen: func(address string) (net.Listener, error) { return net.Listen("tcp", address) },
	})
	fillZeroFields(&c.Bounds, deriveBounds(c.MaxPending, c.MemoryLimit))
	if c.MemoryLimit > 0 {
		// Bodies get an eighth, but one caller's share must hold a batch and its response.
		c.MaxBodyMemoryBytes = min(c.MaxBodyMemoryBytes, max(c.MemoryLimit/8, c.MaxBatchBytes*5/2))
	}
	return c
}

func fillZeroFields[T any](target *T, defaults T) {
	to := reflect.ValueOf(target).Elem()
	from := reflect.ValueOf(defaults)
	for i := range to.NumField() {
		if to.Field(i).IsZero() {
			to.Field(i).Set(from.Field(i))
		}
	}
}

func (c *Config) logConfig() wal.Config {
	return wal.Config{
		Dir: walDir(c.DataDir), SegmentBytes: c.WALSegmentBytes, SoftBytes: c.WALSoftBytes, HardBytes: c.WALHardBytes,
		StallExit: c.DiskStallExit, FS: c.LogFS, CacheBytes: c.World.LogCacheBytes, Logger: c.Logger,
	}
}

// Check validates c as Open does. It reads the credential files and writes nothing.
func (c Config) Check() error {
	c = c.withDefaults()
	if err := c.check(); err != nil {
		return err
	}
	_, err := c.LoadCredentials(nil)
	return err
}

// AcceptsClock reports whether a node that starts at now skips the comparison of its clock with log
// time (R2). The setting names one day, so it does no harm if it stays in a file or a unit.
func (c *Config) AcceptsClock(now time.Time) bool {
	return c.AcceptClock == now.UTC().Format(time.DateOnly)
}

func isDate(text string) bool {
	_, err := time.Parse(time.DateOnly, text)
	return err == nil
}

// minRetention exceeds the longest deadline plus clock skew, so an outcome is remembered for as
// long as a copy of its request can execute (rule R5).
const minRetention = time.Minute + time.Second

func (c *Config) check() error {
	switch {
	case c.JoinTimeout < 0 || c.BootstrapWait < 0:
		return configError("--join-timeout %v and --bootstrap-wait %v: must not be negative",
			c.JoinTimeout, c.BootstrapWait)
	case min(c.MaxPending, c.MaxRemembered, c.MaxRecords, c.Shards, c.HotRPS) < 0,
		c.MemoryLimit < 0, min(c.MaxClockSkew, c.Retention, c.FeedAge) < 0:
		return configError("a bound is negative")
	case c.MaxPending > highestMaxPending:
		return configError("--max-pending %d: at most %d", c.MaxPending, highestMaxPending)
	case c.Retention < minRetention || c.Retention.Milliseconds() > stock.MaxRetentionMS:
		return configError("--retention %v: must be %v to %d hours; a retry may arrive a minute late, "+
			"and a forgotten key takes stock again", c.Retention, minRetention, stock.MaxRetentionMS/3_600_000)
	case c.MaxFlushDelay < 0 || c.MaxFlushDelay > storage.MaxDelayLimit:
		return configError("--max-flush-delay %v: must be 0s to %v, because a longer lag raises alerts",
			c.MaxFlushDelay, storage.MaxDelayLimit)
	case c.FeedBytes != 0 && c.FeedBytes < feed.MinBytes:
		return configError("--feed-bytes %d: must be 0 or at least %d", c.FeedBytes, feed.MinBytes)
	case c.RefusalEntries < 0 || c.RefusalEntries > monitor.MaxRefusalEntries:
		return configError("--refusal-entries %d: must be 1 to %d", c.RefusalEntries, monitor.MaxRefusalEntries)
	case c.ShadowMemoryPercent < 0 || c.ShadowMemoryPercent > maxShadowMemoryPercent:
		return configError("--shadow-memory-percent %d: must be 0 to %d", c.ShadowMemoryPercent, maxShadowMemoryPercent)
	case c.AcceptClock != "" && !isDate(c.AcceptClock):
		return configError("--accept-clock %q: must be today's date in UTC, as YYYY-MM-DD", c.AcceptClock)
	case c.MaxStandbyLag < 0:
		return configError("--max-standby-lag %v: must not be negative", c.MaxStandbyLag)
	case c.Shards > meta.MaxShards:
		return configError("--shards %d: at most %d", c.Shards, meta.MaxShards)
	}
	if err := peer.CheckNodeID(c.NodeID); err != nil {
		return configError("--node-id: %w", err)
	}
	if reason := meta.CheckNodeID(c.Site); reason != "" {
		return configError("--site %q: %s", c.Site, reason)
	}
	if reason := meta.CheckNodeID(c.Zone); c.Zone != "" && reason != "" {
		return configError("--zone %q: %s", c.Zone, reason)
	}
	if _, err := transport.ParseProxies(c.TrustedProxies); err != nil {
		return configError("--trusted-proxies: %w", err)
	}
	if c.Tracing {
		if err := tracing.Check(os.Getenv); err != nil {
			return configError("%w", err)
		}
	}
	if id, err := hex.DecodeString(c.AdoptSink); c.AdoptSink != "" && (err != nil || len(id) != len(meta.Table{}.ID)) {
		return configError("--adopt-sink %q: must be the ID of the cluster that wrote the database, 32 hex digits; "+
			"a start without the flag prints it", c.AdoptSink)
	}
	if err := storage.CheckSink(c.Sink); err != nil {
		return configError("%w", err)
	}
	return cmp.Or(c.checkJoin(), c.logConfig().Check(), c.Access.check(), c.checkListeners(), c.checkWaitingRoom())
}

func (c *Config) checkJoin() error {
	for _, address := range c.Join {
		if err := checkDialable("--join", address); err != nil {
			return err
		}
	}
	switch {
	case len(c.Join) == 0:
	case c.AdvertisePeer == "" && wildcard(c.Peer):
		return configError("--peer %s listens on every address, but other nodes need one: give --advertise-peer", c.Peer)
	case c.Access.rejectsPeers():
		return configError("--join: %w", errPeerAuth)
	}
	return nil
}

// checkListeners rejects unprotected public listeners, port conflicts and bad advertised addresses.
func (c *Config) checkListeners() error {
	protected := c.Access.TLSCert != "" && c.Access.APIKeys != ""
	listeners := []struct {
		flag, addr, advertised string
		protected              bool
	}{
		{"http", c.HTTP, c.AdvertiseHTTP, protected},
		{"admin", c.Admin, c.AdvertiseAdmin, protected},
		{"peer", c.Peer, c.AdvertisePeer, c.Access.authenticatesPeers()},
	}
	for i, l := range listeners {
		if err := checkDialable("--advertise-"+l.flag, l.advertised); l.advertised != "" && err != nil {
			return err
		}
		switch err := api.CheckListenAddr(l.addr, l.protected || c.Insecure); {
		case l.flag == "peer" && errors.Is(err, api.ErrNotLoopback):
			return configError("--peer %s is reachable from the network and needs either --peer-cert, --peer-key "+
				"and --peer-ca, or --join-token-file: %w", l.addr, api.ErrNotLoopback)
		case err != nil:
			return configError("--%s: %w", l.flag, err)
		}
		for _, other := range listeners[:i] {
			if conflict(other.addr, l.addr) {
				return configError("--%s %s and --%s %s use the same port", other.flag, other.addr, l.flag, l.addr)
			}
		}
	}
	return nil
}

// incompleteWaitingRoom returns why browsers cannot join although a part of the waiting room is
// configured, or "". That is no error: a reload can add the key, and other nodes may have the
// listener. keys may be nil.
func (c *Config) incompleteWaitingRoom(keys *access.Keys) string {
	hasKey := keys != nil && len(keys.IdentityKeys()) > 0
	switch {
	case c.WaitingRoom != "" && !hasKey:
		return "--waiting-room is set, but no key has the role identity, so every join gets identity_invalid; " +
			"add one to --api-keys with 'holdfast keys new --role identity'"
	case c.WaitingRoom == "" && hasKey:
		return "a key has the role identity, but browsers cannot reach this node; set --waiting-room"
	case c.WaitingRoom == "" && c.CheckoutURL != "":
		return "--checkout-url has no effect; set --waiting-room"
	}
	return ""
}

// checkWaitingRoom requires only TLS for a remote listener, because browsers have no API key.
func (c *Config) checkWaitingRoom() error {
	if err := api.CheckCheckoutURL(c.CheckoutURL); err != nil {
		return configError("--checkout-url: %w", err)
	}
	if c.WaitingRoom == "" {
		return nil
	}
	switch err := api.CheckListenAddr(c.WaitingRoom, c.Access.TLSCert != "" || c.Insecure); {
	case errors.Is(err, api.ErrNotLoopback):
		return configError("--waiting-room %s is reachable from the network and needs --tls-cert and --tls-key: %w",
			c.WaitingRoom, api.ErrNotLoopback)
	case err != nil:
		return configError("--waiting-room: %w", err)
	}
	for _, other := range []string{c.HTTP, c.Admin, c.Peer} {
		if conflict(other, c.WaitingRoom) {
			return configError("--waiting-room %s uses the same port as the listener on %s", c.WaitingRoom, other)
		}
	}
	return nil
}

func conflict(a, b string) bool {
	hostA, portA, _ := net.SplitHostPort(a)
	hostB, portB, _ := net.SplitHostPort(b)
	return portA == portB && !ephemeral(a) && (hostA == hostB || wildcard(a) || wildcard(b))
}

func ephemeral(address string) bool { return strings.HasSuffix(address, ":0") }

func wildcard(address string) bool {
	host, _, err := net.SplitHostPort(address)
	return err == nil && (host == "" || net.ParseIP(host).IsUnspecified())
}

// checkDialable validates an address that other nodes store and connect to.
func checkDialable(name, address string) error {
	const maxAddressBytes = 255
	host, port, err := net.SplitHostPort(address)
	switch number, portErr := strconv.ParseUint(port, 10, 16); {
	case err != nil || host == "" || len(address) > maxAddressBytes:
		return configError("%s %q: must be host:port", name, address)
	case portErr != nil || number == 0:
		return configError("%s %q: must end in a port, 1 to 65535", name, address)
	case strings.ContainsFunc(address, func(r rune) bool { return r <= ' ' || r > '~' }):
		return configError("%s %q: must be printable ASCII", name, address)
	case wildcard(address):
		return configError("%s %q: must name one host, not every address", name, address)
	}
	return nil
}

var errPeerAuth = errors.New("with --api-keys, nodes must authenticate each other: start every node with --peer-cert, " +
	"--peer-key and --peer-ca (from 'holdfast cluster init'), or with --join-token-file (from 'holdfast keys token')")

func (a *Access) authenticatesPeers() bool { return a.PeerCert != "" || a.JoinToken != "" }

// rejectsPeers reports whether an unauthenticated peer could bypass the API keys.
func (a *Access) rejectsPeers() bool { return a.APIKeys != "" && !a.authenticatesPeers() }

func (a *Access) check() error {
	switch peerCert := a.PeerCert != ""; {
	case (a.TLSCert == "") != (a.TLSKey == ""):
		return configError("--tls-cert and --tls-key must be set together")
	case peerCert != (a.PeerKey != "") || peerCert != (a.PeerCA != ""):
		return configError("--peer-cert, --peer-key and --peer-ca must be set together; " +
			"'holdfast cluster init' creates them")
	case peerCert && a.JoinToken != "":
		return configError("--join-token-file cannot be combined with --peer-cert, --peer-key and --peer-ca")
	case a.AuditFileBytes < 0 || a.AuditFiles < 0 || a.AuditFiles == 1:
		return configError("the audit log needs at least 2 files")
	}
	return nil
}

// Identity loads the peer certificate or derives it from the join token. It is nil without either.
func (a *Access) Identity(node string) (*peer.Identity, error) {
	switch {
	case a.JoinToken != "":
		return peer.IdentityFromToken(node, a.JoinToken)
	case a.PeerCert != "":
		return peer.LoadIdentity(node, a.PeerCert, a.PeerKey, a.PeerCA)
	}
	return nil, nil
}
