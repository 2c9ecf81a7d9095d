// Package node opens the components of one Holdfast node, connects them, and closes them again.
// No request passes through this package.
//
// Start reading at [Open], which lists the startup steps from the data directory up to the HTTP
// server. [Node.Drain] shuts down from the top. While the node runs, [maintainer.run] passes the
// status of other nodes to the local replicas and to storage.
//
// The log's file lock ensures that only one process uses a data directory.
package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"holdfast/actors"
	"holdfast/api"
	"holdfast/api/monitor"
	"holdfast/api/monitor/audit"
	"holdfast/api/tracing"
	"holdfast/api/transport"
	"holdfast/cluster/backup"
	"holdfast/cluster/cart"
	"holdfast/cluster/feedreader"
	"holdfast/cluster/forward"
	"holdfast/cluster/membership"
	"holdfast/cluster/meta"
	"holdfast/cluster/peer"
	"holdfast/cluster/raftgroup"
	"holdfast/cluster/search"
	"holdfast/internal/platform"
	"holdfast/internal/secrets"
	"holdfast/internal/vfs"
	"holdfast/stock"
	"holdfast/storage"
	"holdfast/storage/feed"
	"holdfast/wal"
)

// Node is a running node.
type Node struct {
	cfg      Config
	id       Identity
	addrs    Addrs
	manifest *replicaManifest
	joined   *meta.Table // the table received by joining during this start, or nil
	created  bool        // this process created the cluster
	registry *monitor.Registry
	voters   atomic.Pointer[voterHints] // of the table that voterAddrs last saw

	joiningFull prometheus.Counter

	*Credentials
	watcher *secrets.Watcher

	// The components, in order of opening. A listener becomes nil when a component takes it over.
	listeners  struct{ http, admin, peer, waitingRoom net.Listener }
	serving    []net.Listener // the listeners that server has taken over
	log        *wal.Log
	feed       *feed.Store // nil if disabled
	duplicates *duplicateDetector
	gateway    *actors.Gateway
	members    *membership.Manager
	port       *peer.Port
	groups     *raftgroup.Host
	flusher    *storage.Flusher
	audit      *audit.Log
	forwarder  *forward.Forwarder
	resolver   *cart.Resolver
	carts      *cart.EntryNode
	backups    *backup.Backups
	monitor    *monitor.Monitor
	reader     *feedreader.Reader
	database   *search.Database // nil without a sink
	tracing    *tracing.Exporter
	server     *api.Server

	started chan struct{}   // closed when members has started
	served  chan error      // the result of server.Serve
	ctx     context.Context // of the background tasks in wg
	cancel  context.CancelFunc
	wg      sync.WaitGroup

	peerMemoryShort atomic.Bool  // see flushIsUrgent
	shadowInUse     atomic.Int64 // bytes; see releaseShadowMemory
	deleteShadow    atomic.Bool  // see trackShadowDeletion

	replaced struct { // see stopReplaced
		sync.Mutex
		err error
	}

	draining  atomic.Bool
	fatal     chan error
	closeOnce sync.Once
	closeErr  error
}

// Addrs are the bound addresses of a node. WaitingRoom may be empty.
type Addrs struct{ HTTP, Admin, Peer, WaitingRoom string }

// Open starts a node and returns when it has recovered and every shard has a leader. In a new
// cluster of three or more nodes, it also waits until every shard has three voters. A node that
// was removed from its cluster may never become ready; Open then waits for ctx. After an error
// nothing stays open, and ExitCode classifies the error.
func Open(ctx context.Context, cfg Config) (*Node, error) {
	cfg = cfg.withDefaults()
	if err := cfg.check(); err != nil {
		return nil, err
	}
	n := &Node{
		cfg: cfg, registry: monitor.NewRegistry(),
		started: make(chan struct{}), served: make(chan error, 1), fatal: make(chan error, 1),
	}
	n.joiningFull = api.NewJoiningFull(n.registry)
	n.ctx, n.cancel = context.WithCancel(context.Background())
	for _, step := range []struct {
		name string
		run  func() error
	}{
		{"reading keys and certificate", n.watchCredentials}, // first: a bad file changes nothing
		{"opening the data directory", n.openDataDir},
		{"binding the ports", n.listen},
		// the log needs the cluster id
		{"joining the cluster", func() error { return n.join(ctx) }},
		{"checking the open-file limit", n.budgetOpenFiles}, // needs the number of shards
		{"recovering the log", n.openLog},
		{"opening the change feed", n.openFeed},
		{"restoring the shards", n.openShards},
		{"checking for duplicate processes", func() error { return n.duplicates.checkAtStart() }},
		{"opening storage", n.openStorage},
		{"opening the audit log", n.openAudit}, // before the peer port accepts joins
		{"connecting to the other nodes", n.startCluster},
		{"starting the HTTP server", n.startAPI},
		{"waiting for readiness", func() error { return n.awaitReady(ctx) }},
	} {
		n.cfg.Opening(step.name)
		if err := step.run(); err != nil {
			return nil, errors.Join(explainOpenFiles(n.explainFullDisk(err)), n.Close())
		}
	}
	if retention := time.Duration(n.members.Table().Settings.RetentionMS) * time.Millisecond; retention != cfg.Retention {
		cfg.Logger.Info("retention is a setting of the cluster; change it with 'holdfast cluster set --retention'",
			"retention", retention, "ignored", cfg.Retention)
	}
	return n, nil
}

// explainFullDisk classifies a full disk at startup as ErrDataDir. Nothing was served yet, so a
// restart is safe, unlike after a failed write at run time.
func (n *Node) explainFullDisk(err error) error {
	select {
	case cause := <-n.fatal: // A step may only have seen the result of the log's failure.
		if !errors.Is(err, cause) {
			err = errors.Join(err, cause)
		}
	default:
	}
	if !platform.Is(err, syscall.ENOSPC) || errors.Is(err, ErrDataDir) {
		return err
	}
	return fmt.Errorf("%w %s is full: free some space, choose another with --data-dir, "+
		"or set a smaller --wal-segment-bytes (a node starts with two segments): %w", ErrDataDir, n.cfg.DataDir, err)
}

func (n *Node) listen() error {
	for _, l := range []struct {
		flag, addr string
		listener   *net.Listener
		bound      *string
	}{
		{"http", n.cfg.HTTP, &n.listeners.http, &n.addrs.HTTP},
		{"admin", n.cfg.Admin, &n.listeners.admin, &n.addrs.Admin},
		{"peer", n.cfg.Peer, &n.listeners.peer, &n.addrs.Peer},
		{"waiting-room", n.cfg.WaitingRoom, &n.listeners.waitingRoom, &n.addrs.WaitingRoom},
	} {
		if l.addr == "" {
			continue
		}
		listener, err := n.cfg.World.Listen(l.addr)
		if err != nil {
			return fmt.Errorf("%w on --%s %s: %w%s", ErrListen, l.flag, l.addr, err, listenAdvice(err))
		}
		*l.listener = listener
		*l.bound = listener.Addr().String()
		if l.flag != "peer" && !ephemeral(l.addr) { // A pause would release an ephemeral port.
			if err := pauseAccept(listener); err != nil {
				return err
			}
		}
	}
	return nil
}

func (n *Node) openLog() (err error) {
	dir := n.cfg.DataDir
	cfg := n.cfg.logConfig()
	cfg.ClusterID = n.id.clusterID()
	cfg.OnFatal = n.fail
	cfg.Registerer = n.registry
	n.log, err = wal.Open(cfg)
	switch {
	case errors.Is(err, vfs.ErrLocked):
		return dirError(dir, "another process serves from it: stop that process, or change --data-dir: %w", err)
	case errors.Is(err, wal.ErrOtherCluster):
		return dirError(dir, "its log and node.json belong to different clusters: restore the original files: %w", err)
	case errors.Is(err, wal.ErrCorrupt):
		return fmt.Errorf("node: the log is damaged and nothing was changed: 'holdfast wal verify %s' shows where; "+
			"restore the directory from an intact copy, or back up the entries before the damage: "+
			"'holdfast cluster backup FILE --from %s --partial': %w", dir, dir, err)
	}
	return err
}

// openShards opens the replicas in the manifest. That needs no contact with other nodes. Their Raft
// traffic waits for the check for duplicate processes, which runs meanwhile.
func (n *Node) openShards() (err error) {
	c := &n.cfg
	n.manifest, err = readManifest(c.DataDir, &n.id)
	if err != nil {
		return err
	}
	n.duplicates, err = newDuplicateDetector(n)
	if err != nil {
		return err
	}
	n.gateway = actors.NewGateway(actors.Config{
		Partitions: meta.Partitions(n.id.Shards), LogFull: n.log.OverSoftBound, LogHalfFull: n.logHalfFull,
		Now: c.World.Now, Logger: c.Logger, Registerer: n.registry,
	})
	n.resolver = cart.NewResolver(cart.ResolverConfig{
		Shards: uint32(n.id.Shards), ShardOf: n.gateway.ShardOf, Logger: c.Logger, Registerer: n.registry,
	})
	n.members = membership.New(membership.Config{
		NodeID: c.NodeID, Incarnation: n.id.incarnation(), ClusterID: n.id.clusterID(), Process: n.duplicates.self.Process,
		Addresses: n.advertised(), Binary: n.binary(), Zone: c.Zone, Seeds: slices.Concat(c.Join, n.id.Seeds),
		Create: n.createCommand(), Table: cmp.Or(n.joined, n.readTable()),
		Replicas: n, Report: n.report, Memory: n.memory, Duplicate: n.duplicates.recentRejection, BreakerDelay: c.World.BreakerDelay,
		MaxClockSkew: c.MaxClockSkew, Now: c.World.Now, Logger: c.Logger, Registerer: n.registry,
	})
	n.port, err = peer.Open(peer.Config{
		NodeID: c.NodeID, ClusterID: n.id.clusterID(), Shards: n.id.Shards, Identity: n.peerCert, Admits: n.admits,
		Listener: n.listeners.peer, Advertise: n.advertised().Peer, Dial: c.World.Dial, RaftGate: n.duplicates,
		Replaces: n.replaces, OnReplaced: n.stopReplaced, Logger: c.Logger, Registerer: n.registry,
	})
	n.listeners.peer = nil // peer.Open owns it, even after an error.
	if err != nil {
		return err
	}
	n.duplicates.start()
	n.groups, err = raftgroup.Open(raftgroup.Config{
		Shards: n.id.Shards, Replicas: n.manifest.all(), Bootstrap: n.id.Founder, NewMachine: n.newMachine,
		Port: n.port, AddressOf: n.members.AddressOf, Entries: c.World.Entries, Logger: c.Logger, Registerer: n.registry,
		ShareLoneAppends: c.World.ShareLoneAppends,
		Dir:              snapshotDir(c.DataDir), FS: c.World.SnapshotFS, SnapshotAge: c.SnapshotAge, SnapshotBytes: c.SnapshotBytes,
		Log:      func(id uint32) raftgroup.Log { return n.log.Group(id) },
		OnLeader: func(uint32) { n.members.LeaderMoved() },
		OnFault:  func(id uint32, err error) { c.Logger.Error("replica left its Raft group", "shard", id, "error", err) },
	})
	for id := range n.manifest.all() {
		if err == nil && n.groups.Group(id) == nil { // A crash interrupted its removal.
			n.feed.Remove(id)
			err = n.manifest.set(id, 0)
		}
	}
	return err
}

func (n *Node) openStorage() (err error) {
	c := &n.cfg
	cpuLoad := c.World.CPULoad
	if cpuLoad == nil {
		cpuLoad = (&cpuMeter{read: cpuLimits()}).load
	}
	var shards []storage.ShardConfig
	for _, group := range n.groups.Groups() {
		shards = append(shards, n.storageConfig(group.ID()))
	}
	n.flusher, err = storage.Open(storage.Config{
		Sink: c.Sink, Path: filepath.Join(c.DataDir, "orders.db"), AdoptSink: c.AdoptSink, Database: c.World.Database,
		ClusterID: n.id.ClusterID, Epoch: n.id.Epoch, Ancestors: n.id.Origin.Ancestors,
		Shards: shards, Term: n.flushTerm, BacklogOrders: c.FlushBacklog, Secrets: n.watcher,
		MaxDelay: c.MaxFlushDelay, CPULoad: cpuLoad, PeakChanges: c.World.PeakChanges, Urgent: n.flushIsUrgent,
		Now: c.World.Now, Logger: c.Logger, Registerer: n.registry,
	})
	if errors.Is(err, storage.ErrForeignFile) && c.Sink == "sqlite" {
		return fmt.Errorf("node: nothing was changed: restore orders.db in %s from a copy, "+
			"or move it away so that the next start fills a new database from memory: %w", c.DataDir, err)
	}
	return err
}

func (n *Node) openAudit() (err error) {
	a := &n.cfg.Access
	n.audit, err = audit.Open(audit.Config{
		Path:      cmp.Or(a.AuditLog, filepath.Join(n.cfg.DataDir, "audit.log")),
		FileBytes: a.AuditFileBytes, Files: a.AuditFiles, Logger: n.cfg.Logger, Registerer: n.registry,
	})
	if err != nil {
		const advice = "check its owner and the free space, or change --audit-log"
		return fmt.Errorf("node: the audit log cannot be written: %s: %w", advice, err)
	}
	return nil
}

// startCluster serves requests from other nodes and starts the background tasks.
func (n *Node) startCluster() error {
	c := &n.cfg
	n.forwarder = forward.New(forward.Config{
		NodeID: c.NodeID, Gateway: n.gateway, Routes: n.members, Peers: n.port,
		MaxForwarded: c.MaxForwarded, MaxForwardedBytes: c.MaxForwardedBytes, MaxLeaderless: c.MaxLeaderless,
		MaxClockSkew: c.MaxClockSkew, Now: c.World.Now, Logger: c.Logger, Registerer: n.registry,
	})
	n.carts = cart.New(cart.Config{Forwarder: n.forwarder, MaxCarts: c.MaxCarts, DoneDelay: cart.DoneDelay, Logger: c.Logger, Registerer: n.registry})
	n.resolver.Start(n.forwarder)
	n.backups = backup.New(backup.Config{
		NodeID: c.NodeID, Version: c.Build.Version, Ancestors: n.id.Origin.Ancestors,
		Table: n.members.Table, Leader: n.members.Leader, OpenSnapshot: n.groups.SnapshotLeader, Call: n.port.Call,
		Logger: c.Logger, Registerer: n.registry,
	})
	for kind, handler := range n.forwarder.Handlers() {
		n.port.Handle(kind, handler)
	}
	n.port.Handle(readIndex.Kind, readIndex.Handler(n.serveReadIndex))
	n.port.Handle(peer.KindSnapshot, n.backups.ServePeer)
	n.port.Handle(peer.KindSinkRows, n.serveRows)
	n.members.Start(n.groups, n.id.Shards)
	n.monitor = monitor.New(monitor.Config{
		NodeID: c.NodeID, Gateway: n.gateway, Members: n.members, Port: n.port, Audit: n.audit, Registry: n.registry,
		CPUTime: platform.CPUTime, SlowRequest: cmp.Or(c.RequestLog.Slow, api.DefaultSlowRequest),
		Feed: n.feed, Fault: n.replicaFault, RefusalEntries: c.RefusalEntries, MaxStandbyLag: c.MaxStandbyLag,
	})
	n.openFeedReader()
	n.serveSearches()
	n.port.ServeJoin(n.serveJoin)
	close(n.started)
	n.wg.Go((&maintainer{Node: n, shards: make([]sinkState, n.id.Shards+1)}).run)
	n.wg.Go(n.duplicates.run)
	return nil
}

// serveSearches opens the sink to the searches of this node and of others.
func (n *Node) serveSearches() {
	if n.cfg.Sink == "none" {
		return
	}
	peers := func() map[string]string {
		addresses := make(map[string]string)
		for _, other := range n.members.Nodes() {
			if other.Reachable && other.Node != n.cfg.NodeID {
				addresses[other.Node] = n.members.AddressOf(other.Node)
			}
		}
		return addresses
	}
	n.database = &search.Database{Local: n.flusher, ShardOf: n.gateway.ShardOf, Peers: peers, Call: n.port.Call}
	n.port.Handle(peer.KindSearch, n.database.ServePeer)
}

func (n *Node) startAPI() (err error) {
	c := &n.cfg
	n.registerMetrics()
	var tracer api.Tracer
	if c.Tracing {
		n.tracing, err = tracing.Open(tracing.Config{
			NodeID: c.NodeID, Version: c.Build.Version, Secure: n.certificate != nil, Secrets: n.watcher,
			Logger: c.Logger, Registerer: n.registry,
		})
		if err != nil {
			return err
		}
		tracer = n.tracing
	}
	proxies, _ := transport.ParseProxies(c.TrustedProxies) // validated by check
	n.server, err = api.New(api.Config{
		Core: core{n.carts, reads{n.forwarder}}, Cluster: n.members, Monitor: n.monitor, Backup: n.streamBackup, Ready: n.Ready,
		PublicAddr: n.publicAddr, Voters: n.voterAddrs, Search: search.Config{Database: n.database, Changes: n.gateway.Changes},
		CutOff: n.cutOff, Feed: n.reader, MaxFeedWaits: c.MaxFeedWaits, FeedAge: c.FeedAge,
		Keys: n.keys, Certificate: n.certificate, Audit: n.audit,
		MaxBodyBytes: c.MaxBodyBytes, MaxBatchBytes: c.MaxBatchBytes, MaxBodyMemoryBytes: c.MaxBodyMemoryBytes,
		MaxConns: c.MaxConns, MaxAdminConns: c.MaxAdminConns, BodyTimeout: c.BodyTimeout,
		MaxWaitingRoomConns: c.MaxWaitingRoomConns, MaxQueuePolls: c.MaxQueuePolls,
		IdleTimeout: c.IdleTimeout, TrustedProxies: proxies,
		CheckoutURL: c.CheckoutURL,
		// Batches must start to wait well before one SKU has used up its half.
		BatchGateThreshold: max(1, c.MaxPending/4), MaxBatchWait: c.MaxBatchWait,
		Build: c.Build, Logger: c.Logger, RequestLog: c.RequestLog, Registry: n.registry, Tracer: tracer,
	})
	if err != nil {
		return configError("%w", err)
	}
	n.startLimits()
	public := n.listeners.http
	admin := n.listeners.admin
	waitingRoom := n.listeners.waitingRoom
	if err := errors.Join(resumeAccept(public), resumeAccept(admin), resumeAccept(waitingRoom)); err != nil {
		n.served <- nil // close reads it.
		return err
	}
	n.listeners.http = nil
	n.listeners.admin = nil
	n.listeners.waitingRoom = nil
	n.serving = []net.Listener{public, admin, waitingRoom}
	go func() { n.served <- n.server.Serve(public, admin, waitingRoom) }()
	return nil
}

// core implements api.Core. Commands pass the entry node of carts, and reads go to the forwarder.
type core struct {
	*cart.EntryNode
	reads
}

// reads nests the forwarder one level deeper, so that core has the entry node's Do and DoAll.
type reads struct{ *forward.Forwarder }

// publicAddr returns a node's advertised public address, unless that is a wildcard.
func (n *Node) publicAddr(id string) string {
	if member := n.members.Table().Node(id); member != nil && !wildcard(member.HTTP) {
		return member.HTTP
	}
	return ""
}

// voterHints has the result of voterAddrs by shard, so that a refusal builds no string.
type voterHints struct {
	table   *meta.Table
	byShard map[uint32]string
}

// voterAddrs lists the public addresses of a shard's voters, or none if there is no choice.
func (n *Node) voterAddrs(shard uint32) string {
	table := n.members.Table()
	hints := n.voters.Load()
	if hints != nil && hints.table == table {
		return hints.byShard[shard]
	}
	hints = &voterHints{table: table, byShard: make(map[uint32]string)}
	for _, placement := range table.Shards {
		var addrs []string
		for _, r := range placement.Replicas {
			if addr := n.publicAddr(r.Node); r.Role == meta.Voter && addr != "" {
				addrs = append(addrs, addr)
			}
		}
		if len(addrs) > 1 {
			hints.byShard[placement.ID] = strings.Join(addrs, ",")
		}
	}
	n.voters.Store(hints)
	return hints.byShard[shard]
}

// pollInterval is short because it adds directly to the time of a start.
const pollInterval = 2 * time.Millisecond

func (n *Node) awaitReady(ctx context.Context) error {
	log := waitLog{logger: n.cfg.Logger}
	for {
		changed := n.members.Changed()
		forming := n.members.Table().Forming()
		reason := n.notReady()
		if reason == "" && n.hasSpareSegment() {
			return nil
		}
		reason = cmp.Or(reason, "log: preallocating the next segment")
		n.cfg.Opening("waiting for " + reason)
		log.note(time.Now(), reason)
		for _, group := range n.groups.Groups() {
			if err := group.Fault(); errors.Is(err, raftgroup.ErrEntryFailed) {
				return err
			}
		}
		pause := pollInterval
		if forming { // That can take long, and changed signals its end.
			pause = maintenanceInterval
		}
		select {
		case <-time.After(pause):
		case <-changed:
		case err := <-n.fatal:
			return err
		case <-ctx.Done():
			return fmt.Errorf("node: not ready, %s: %w", reason, ctx.Err())
		}
	}
}

// hasSpareSegment reports whether the log's next segment exists or would exceed the hard limit.
// Waiting for it makes a nearly full disk fail the start instead of the first orders.
func (n *Node) hasSpareSegment() bool {
	space := n.log.Space()
	return space.Prepared > 0 || space.UsedBytes+n.cfg.WALSegmentBytes > n.cfg.WALHardBytes
}

// waitLog logs the reason for a slow start after 3 seconds, and then every 15 seconds.
type waitLog struct {
	logger *slog.Logger
	next   time.Time
}

func (w *waitLog) note(now time.Time, reason string) {
	if w.next.IsZero() {
		w.next = now.Add(3 * time.Second)
	} else if !now.Before(w.next) {
		w.next = now.Add(15 * time.Second)
		w.logger.Warn("not ready yet", "reason", reason)
	}
}

// Addrs returns the bound addresses.
func (n *Node) Addrs() Addrs { return n.addrs }

// Issuer returns the issuer in the IDs of new orders.
func (n *Node) Issuer() stock.Issuer { return stock.IssuerOf(n.id.clusterID()) }

// Gateway gives in-process callers access to the shards that this node leads.
func (n *Node) Gateway() *actors.Gateway { return n.gateway }

// ShardOf returns the shard that owns a SKU.
func (n *Node) ShardOf(sku string) uint32 { return n.gateway.ShardOf(stock.PartitionOf(sku)) }

// Replica returns the local replica of a shard, or nil.
func (n *Node) Replica(shard uint32) *actors.Replica { return n.gateway.Replica(shard) }

// Inside exposes components to simulations. They are valid until the node closes.
type Inside struct {
	Forwarder *forward.Forwarder
	Carts     *cart.EntryNode
	Groups    *raftgroup.Host
	Members   *membership.Manager
	Metrics   *monitor.Registry
}

// Inside returns the node's components.
func (n *Node) Inside() Inside { return Inside{n.forwarder, n.carts, n.groups, n.members, n.registry} }
