package cli

import (
	"cmp"
	"errors"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"holdfast/api"
	"holdfast/api/monitor/audit"
	"holdfast/api/tracing"
	"holdfast/cmd/holdfast/node"
	"holdfast/storage"
)

// nodeOptions holds the settings shared by serve, doctor and config.
type nodeOptions struct {
	node.Config
	drainTimeout        time.Duration
	logLevel, logFormat string
	// one flag per setting; also the schema of the configuration file
	flags *pflag.FlagSet
}

// flagGroup is a section of the help, the man page and the reference. Every setting is in one.
type flagGroup struct {
	title string
	// unstable flags may change in any release, and only --help-all shows them.
	unstable bool
	define   func(*nodeOptions, *pflag.FlagSet)
}

// flagGroups defines all settings. A flag may bound admission and local resources, but it must not
// affect an outcome, because replicas with different flags would diverge (R1).
//
// The bounds are the flags that are defined through c. Tests require a holdfast_limit_* metric and
// a row in docs/operating/monitoring.md for each.
var flagGroups = []flagGroup{
	{title: "Node", define: (*nodeOptions).nodeFlags},
	{title: "Addresses", define: (*nodeOptions).addressFlags},
	{title: "Cluster", define: (*nodeOptions).clusterFlags},
	{title: "Database and change feed", define: (*nodeOptions).storageFlags},
	{title: "Security", define: (*nodeOptions).accessFlags},
	{title: "Waiting room", define: (*nodeOptions).waitingRoomFlags},
	{title: "Logging", define: (*nodeOptions).logFlags},
	{title: "Tuning admission", unstable: true, define: (*nodeOptions).admissionFlags},
	{title: "Tuning HTTP", unstable: true, define: (*nodeOptions).httpLimitFlags},
	{title: "Tuning the cluster", unstable: true, define: (*nodeOptions).clusterTuningFlags},
	{title: "Tuning the disk", unstable: true, define: (*nodeOptions).diskFlags},
	{title: "Tuning diagnostics", unstable: true, define: (*nodeOptions).diagnosticFlags},
}

// unstableNote explains the mark that heading adds.
const unstableNote = "Any release may change or remove the flags that are marked as unstable."

func (g flagGroup) heading() string {
	if g.unstable {
		return g.title + " (unstable)"
	}
	return g.title
}

// flags returns the group's flags with their defaults, in the order of their definition.
func (g flagGroup) flags() *pflag.FlagSet {
	f := pflag.NewFlagSet(g.title, pflag.ContinueOnError)
	f.SortFlags = false
	g.define(&nodeOptions{Config: node.DefaultConfig()}, f)
	return f
}

func newNodeOptions() *nodeOptions {
	o := &nodeOptions{Config: node.DefaultConfig(), flags: pflag.NewFlagSet("node", pflag.ContinueOnError)}
	for _, group := range flagGroups {
		group.define(o, o.flags)
	}
	return o
}

// attach adds the settings, --config and --help-all to cmd.
func (o *nodeOptions) attach(cmd *cobra.Command) *cobra.Command {
	f := cmd.Flags()
	f.AddFlagSet(o.flags)
	f.String(configFlag, "", "YAML configuration file; its keys are the names of the flags below")
	f.BoolFunc(helpAllFlag, "help including the unstable tuning flags", func(value string) error { return f.Set("help", value) })
	cmd.SetUsageFunc(nodeUsage)
	return cmd
}

func (o *nodeOptions) nodeFlags(f *pflag.FlagSet) {
	c := &o.Config
	f.StringVar(&o.NodeID, "node-id", o.NodeID, "name of this node")
	f.StringVar(&o.DataDir, "data-dir", o.DataDir, "directory for the log, snapshots, change feed and SQLite database")
	f.Int64Var(&c.MemoryLimit, "memory-limit", c.MemoryLimit,
		"memory limit in bytes; new orders are rejected at 90% (default: GOMEMLIMIT, else 80% of the machine's or cgroup's memory)")
	f.IntVar(&c.ShadowMemoryPercent, "shadow-memory-percent", c.ShadowMemoryPercent,
		"percentage of the memory limit that shadow SKUs may use, at most 50; 0 allows none")
	f.DurationVar(&o.drainTimeout, "drain-timeout", 20*time.Second, "time limit for a graceful shutdown")
}

func (o *nodeOptions) addressFlags(f *pflag.FlagSet) {
	f.StringVar(&o.HTTP, "http", o.HTTP, "public listen address; port 0 picks a free port")
	f.StringVar(&o.Admin, "admin", o.Admin, "admin listen address")
	f.StringVar(&o.Peer, "peer", o.Peer, "listen address for other nodes")
	f.StringVar(&o.AdvertiseHTTP, "advertise-http", o.AdvertiseHTTP, "advertised public address (default: --http)")
	f.StringVar(&o.AdvertiseAdmin, "advertise-admin", o.AdvertiseAdmin, "advertised admin address (default: --admin)")
	f.StringVar(&o.AdvertisePeer, "advertise-peer", o.AdvertisePeer, "advertised peer address (default: --peer)")
}

func (o *nodeOptions) clusterFlags(f *pflag.FlagSet) {
	f.Var((*addressList)(&o.Join), "join",
		"comma-separated peer addresses of the cluster; identical on all nodes that create it")
	f.StringVar(&o.Site, "site", o.Site, "data centre of this node; a node outside the primary site is a standby")
	f.StringVar(&o.Zone, "zone", o.Zone, "failure domain of this node within its site, such as a rack")
	f.IntVar(&o.Shards, "shards", o.Shards, "number of shards; fixed when the cluster is created")
	f.DurationVar(&o.Retention, "retention", o.Retention,
		"initial retention of settled orders and their keys; change it, and the separate retention of sold orders, with 'cluster set'")
	f.StringVar(&o.AcceptClock, "accept-clock", o.AcceptClock,
		"today's date in UTC, as YYYY-MM-DD; on that day, start even if the clock disagrees with log time")
}

func (o *nodeOptions) storageFlags(f *pflag.FlagSet) {
	c := &o.Config
	f.StringVar(&o.Sink, "sink", o.Sink, "order database: sqlite, none, postgres://USER@HOST:PORT/DATABASE or mysql://...")
	f.StringVar(&o.AdoptSink, "adopt-sink", o.AdoptSink, "ID of the cluster whose database this cluster takes over")
	f.Int64Var(&c.FeedBytes, "feed-bytes", c.FeedBytes, "maximum size of the change feed's files; 0 disables and deletes the feed")
	f.DurationVar(&c.FeedAge, "feed-age", c.FeedAge, "retention of events in the change feed")
}

// accessFlags name files instead of secrets, because every local user can read a command line.
func (o *nodeOptions) accessFlags(f *pflag.FlagSet) {
	a := &o.Access
	f.BoolVar(&o.Insecure, "insecure", o.Insecure, "allow non-loopback listeners without TLS and authentication")
	f.StringVar(&a.APIKeys, "api-keys", "", "YAML file of API key hashes")
	f.StringVar(&a.TLSCert, "tls-cert", "", "PEM certificate for the HTTP listeners")
	f.StringVar(&a.TLSKey, "tls-key", "", "PEM private key for --tls-cert")
	f.StringVar(&a.PeerCert, "peer-cert", "", "PEM certificate for peer connections")
	f.StringVar(&a.PeerKey, "peer-key", "", "PEM private key for --peer-cert")
	f.StringVar(&a.PeerCA, "peer-ca", "", "PEM CA certificates for verifying peers")
	f.StringVar(&a.JoinToken, "join-token-file", "", "shared secret that replaces peer certificates")
	f.Var((*addressList)(&o.TrustedProxies), "trusted-proxies",
		"comma-separated addresses or networks of proxies whose X-Forwarded-For names the client")
	f.StringVar(&a.AuditLog, "audit-log", "",
		"audit log file; reopened on SIGHUP (default: audit.log in the data directory)")
}

func (o *nodeOptions) waitingRoomFlags(f *pflag.FlagSet) {
	f.StringVar(&o.WaitingRoom, "waiting-room", "", "listen address for browsers that wait in a queue (default: none)")
	f.StringVar(&o.CheckoutURL, "checkout-url", "", "URL to which the waiting page posts an active ticket")
}

func (o *nodeOptions) logFlags(f *pflag.FlagSet) {
	r := &o.RequestLog
	f.StringVar(&o.logLevel, "log-level", "info", "log level: debug, info, warn or error")
	f.StringVar(&o.logFormat, "log-format", "text", "log format: text or json")
	f.StringVar(&r.Mode, "log-requests", api.LogErrors,
		"requests to log besides 500, 504 and slow ones: off, errors (every 5xx) or all")
}

func (o *nodeOptions) admissionFlags(f *pflag.FlagSet) {
	c := &o.Config
	f.IntVar(&c.HotRPS, "hot-rps", c.HotRPS, "requests per second above which a SKU becomes hot; 0 disables detection")
	f.IntVar(&c.MaxPending, "max-pending", c.MaxPending,
		"maximum pending requests per shard; one SKU may use half; also scales the bounds on forwarded requests and carts")
	f.IntVar(&c.MaxRemembered, "max-remembered", c.MaxRemembered,
		"maximum outcomes per SKU remembered until their deadline, such as refusals of retries")
	f.IntVar(&c.MaxRecords, "max-records-per-caller", c.MaxRecords,
		"maximum records holding no stock, and refunds, per key name and SKU; plus 10 per unit of stock")
}

func (o *nodeOptions) httpLimitFlags(f *pflag.FlagSet) {
	c := &o.Config
	f.IntVar(&c.MaxConns, "max-conns", c.MaxConns, "maximum public connections")
	f.IntVar(&c.MaxWaitingRoomConns, "max-waiting-room-conns", c.MaxWaitingRoomConns, "maximum waiting-room connections")
	f.IntVar(&c.MaxQueuePolls, "max-queue-polls", c.MaxQueuePolls, "maximum queue polls per second; 0 is 1500 per processor")
	f.Int64Var(&c.MaxBodyMemoryBytes, "max-body-memory", c.MaxBodyMemoryBytes,
		"maximum bytes of large bodies, batch responses and pages in flight; lowered by a small --memory-limit")
	f.DurationVar(&c.BodyTimeout, "body-timeout", c.BodyTimeout, "time limit for reading a request body")
	f.DurationVar(&o.IdleTimeout, "idle-timeout", o.IdleTimeout,
		"time after which an idle connection is closed; must exceed the idle timeout of a proxy")
	f.DurationVar(&o.DrainGrace, "drain-grace", o.DrainGrace,
		"time without a request after which a draining node closes idle connections")
}

func (o *nodeOptions) clusterTuningFlags(f *pflag.FlagSet) {
	f.DurationVar(&o.JoinTimeout, "join-timeout", o.JoinTimeout,
		"time limit for joining or creating a cluster, on top of --bootstrap-wait")
	f.DurationVar(&o.MaxStandbyLag, "max-standby-lag", o.MaxStandbyLag, "lag of a standby replica above which an alert fires")
	f.DurationVar(&o.BootstrapWait, "bootstrap-wait", o.BootstrapWait,
		"time an empty node waits for an existing cluster before creating a new one")
	f.DurationVar(&o.MaxClockSkew, "max-clock-skew", o.MaxClockSkew,
		"maximum clock lag behind log time at startup, and skew between a leader and a majority")
	f.DurationVar(&o.MaxDowntime, "max-downtime", o.MaxDowntime, "maximum clock lead over log time at startup")
	f.DurationVar(&o.HashEvery, "hash-every", o.HashEvery, "minimum interval at which active replicas compare state hashes")
}

func (o *nodeOptions) diskFlags(f *pflag.FlagSet) {
	c := &o.Config
	f.Int64Var(&c.SnapshotBytes, "snapshot-bytes", c.SnapshotBytes, "log growth after which a shard takes a snapshot")
	f.DurationVar(&c.SnapshotAge, "snapshot-age", c.SnapshotAge, "maximum snapshot age of a shard with new entries")
	f.Int64Var(&c.WALSegmentBytes, "wal-segment-bytes", c.WALSegmentBytes, "size of a log segment")
	f.Int64Var(&c.WALSoftBytes, "wal-soft-bytes", c.WALSoftBytes, "log size above which new commands are rejected")
	f.Int64Var(&c.WALHardBytes, "wal-hard-bytes", c.WALHardBytes, "log size at which the node shuts down")
	f.DurationVar(&c.DiskStallExit, "disk-stall-exit", c.DiskStallExit, "write or fsync duration at which the node exits")
}

func (o *nodeOptions) diagnosticFlags(f *pflag.FlagSet) {
	a := &o.Access
	c := &o.Config
	r := &o.RequestLog
	f.DurationVar(&r.Slow, "slow-request", api.DefaultSlowRequest, "duration above which a request is logged as slow")
	f.IntVar(&r.PerSecond, "log-requests-rate", api.DefaultLogPerSecond,
		"maximum request log records per second and key name; 500, 504 and slow ones count separately")
	f.Int64Var(&a.AuditFileBytes, "audit-file-bytes", audit.DefaultFileBytes, "size at which the audit log rotates")
	f.IntVar(&a.AuditFiles, "audit-files", audit.DefaultFiles, "number of audit log files, including the current file")
	f.IntVar(&c.RefusalEntries, "refusal-entries", c.RefusalEntries, "refusals kept in memory for explain, 32 bytes each")
	f.DurationVar(&c.MaxFlushDelay, "max-flush-delay", c.MaxFlushDelay,
		"how far the database may lag while a sale saturates the processors, up to 1m; 0 never postpones the flush")
}

// addressList is a comma-separated pflag.Value. Unlike pflag's slices, it prints as it parses.
type addressList []string

// Set replaces the list.
func (l *addressList) Set(text string) error {
	*l = nil
	if text != "" {
		*l = strings.Split(text, ",")
	}
	return nil
}

// String implements pflag.Value.
func (l *addressList) String() string { return strings.Join(*l, ",") }

// Type implements pflag.Value.
func (*addressList) Type() string { return "string" }

// check validates the settings. It reads the key and certificate files and changes nothing.
func (o *nodeOptions) check() (err error) {
	o.flags.VisitAll(func(f *pflag.Flag) { err = cmp.Or(err, checkSetting(f)) })
	switch {
	case err != nil:
		return err
	case o.WALHardBytes <= o.WALSoftBytes:
		return usagef("--wal-hard-bytes must be above --wal-soft-bytes")
	case o.Access.AuditFiles < 2:
		return usagef("--audit-files must be at least 2")
	case o.Access.AuditLog != "" && errors.Is(audit.CheckPath(o.Access.AuditLog), audit.ErrNotRegular):
		return usagef("--audit-log must be a regular file: a pipe or device could block all admin requests")
	case o.RequestLog.PerSecond > api.MaxLogPerSecond:
		return usagef("--log-requests-rate must be at most %d", api.MaxLogPerSecond)
	case storage.Redacted(o.Sink):
		const redacted = "--sink has a redacted password; put in the real one or use PGPASSFILE or MYSQL_PWD: %s"
		return usagef(redacted, storage.RedactSink(o.Sink))
	}
	if err := storage.CheckSink(o.Sink); err != nil {
		return usagef("--sink: %w", err)
	}
	o.Tracing = tracing.Enabled(os.Getenv)
	return refused(o.Config.Check())
}

// checkSetting also rejects zero values, which node.Config would silently replace with defaults.
func checkSetting(f *pflag.Flag) error {
	value := f.Value.String()
	if f.Value.Type() == "string" {
		if value == "" && f.DefValue != "" {
			return usagef("--%s must not be empty", f.Name)
		}
		return checkChoice(f.Name, value)
	}
	zeroAllowed := slices.Contains([]string{
		"memory-limit", "bootstrap-wait", "drain-grace", "hot-rps", "feed-bytes", "max-queue-polls", "max-flush-delay",
		"shadow-memory-percent",
	}, f.Name)
	forbiddenZero := !zeroAllowed && (value == "0" || value == "0s")
	if strings.HasPrefix(value, "-") || forbiddenZero {
		return usagef("--%s must be positive", f.Name)
	}
	return nil
}

// refused attaches an exit code to an error from package node.
func refused(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, api.ErrNotLoopback):
		return usagef("%w; --insecure allows it", err)
	}
	return exitWith(node.ExitCode(err), err)
}
