package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"runtime"
	"slices"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"holdfast/api/access"
	"holdfast/api/monitor/audit"
	"holdfast/api/transport"
	"holdfast/cluster/cart"
	"holdfast/cluster/search"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// Configuration errors.
var (
	ErrConfig      = errors.New("api: invalid configuration")
	ErrNotLoopback = errors.New("api: address is not loopback")
	ErrAddress     = errors.New("api: malformed address")
)

// Core executes requests. A node uses *cart.EntryNode and *forward.Forwarder; tests use
// *apitest.Core.
type Core interface {
	// Do executes one command or query. If ctx ends first, the outcome is DeadlineExceeded when
	// nothing entered the log, and OutcomeUnknown otherwise. Do sets Meta.Deadline, after which no
	// copy of the command executes (R4), and Meta.Key if it is empty, because every mutation needs
	// a key (R5).
	Do(ctx context.Context, r ledger.Request) stock.Outcome
	// DoAll executes independent requests and returns their outcomes in the same order.
	DoAll(ctx context.Context, rs []ledger.Request) []stock.Outcome
	// DoBatch, Place, Change and Quote are those of cart.EntryNode.
	DoBatch(ctx context.Context, items []cart.Item) []stock.Outcome
	Place(ctx context.Context, p *cart.Placement) stock.Outcome
	Change(ctx context.Context, c *cart.Change) stock.Outcome
	Quote(ctx context.Context, q *cart.Inquiry) stock.Outcome
	// Availability returns the local replica's view of a SKU, if there is one. It does not block.
	Availability(sku string) (stock.Availability, bool)
	// RemoteAvailability queries other nodes. The code is OK, SKUNotFound or NoLeader.
	RemoteAvailability(ctx context.Context, sku string) (stock.Availability, stock.Code)
	// HasReplica reports whether Availability would find the SKU, if it existed.
	HasReplica(sku string) bool
	// PublicAvailability is like RemoteAvailability, but a follower may decide SKUNotFound.
	PublicAvailability(ctx context.Context, sku string) (stock.Availability, stock.Code)
	// VariantAvailability reads the local replica, or else another node. The code is as for
	// RemoteAvailability. It never returns single-use codes.
	VariantAvailability(ctx context.Context, sku string) (stock.VariantAvailability, stock.Code)
	// SKUs returns up to limit SKUs that match the filter, after the given name, in byte order.
	SKUs(ctx context.Context, after string, limit int, filter stock.SKUFilter) (skus []stock.SKU, more bool, err error)
	// Shards returns one partition of each shard, for requests that address a whole shard.
	Shards() []stock.Partition
	// LocatePartition returns a partition's shard and the ID of its leader, or "" if it has none.
	LocatePartition(p stock.Partition) (shard uint32, leader string)
}

// Build identifies the running binary.
type Build struct {
	Version string `json:"version"`
	Commit  string `json:"commit"`
	Go      string `json:"go"`
}

// Config configures a Server. Zero limits select the defaults.
type Config struct {
	Core Core
	// Cluster serves /v1/cluster.
	Cluster Cluster
	// Backup streams a tar of all shards. An incomplete stream ends with an error, not io.EOF.
	Backup func(ctx context.Context) (io.ReadCloser, error)
	// Monitor enables /v1/watch, /v1/audit and /v1/explain.
	Monitor Monitor
	// Feed enables /v1/feed. At most MaxFeedWaits of its requests wait for events. The lag of a
	// reader is reported up to FeedAge.
	Feed         Feed
	MaxFeedWaits int
	FeedAge      time.Duration
	// Search configures the search for orders. The server sets its Registerer.
	Search search.Config
	// Ready returns the node's readiness checks.
	Ready func() []Check
	// CutOff reports whether the node may have missed a change of the ticket key. It may be nil.
	CutOff func() bool
	// PublicAddr returns the host and port at which clients reach a node, or "". If it is nil,
	// responses have no leader hints.
	PublicAddr func(node string) string
	// Voters returns the public addresses of a shard's voters, separated by commas, or "". It may
	// be nil.
	Voters func(shard uint32) string
	Build  Build

	// MaxBodyBytes and MaxBatchBytes limit one request body.
	MaxBodyBytes, MaxBatchBytes int64
	MaxBatchItems               int
	// MaxBodyMemoryBytes limits the total size of the large bodies, batch responses and pages in
	// flight. The ops of batches may use an eighth more.
	MaxBodyMemoryBytes int64
	// While more than BatchGateThreshold items of batches are in flight, the orders of a new batch
	// wait for at most MaxBatchWait.
	BatchGateThreshold int
	MaxBatchWait       time.Duration
	// BodyTimeout limits the time to receive a request body.
	BodyTimeout                                  time.Duration
	MaxConns, MaxAdminConns, MaxWaitingRoomConns int
	// MaxQueuePolls limits the position polls per second, on all listeners together.
	MaxQueuePolls int

	// IdleTimeout closes a connection that has had no request for so long.
	IdleTimeout time.Duration
	// TrustedProxies may name the client in X-Forwarded-For.
	TrustedProxies transport.Proxies

	// CheckoutURL receives active tickets from the waiting page; see CheckCheckoutURL.
	CheckoutURL string

	// Keys enables authentication. If it is nil, all callers are anonymous administrators.
	Keys *access.Keys
	// Certificate enables TLS on all listeners.
	Certificate *access.Certificate
	// Audit enables the audit log. The caller closes it after Shutdown.
	Audit *audit.Log

	// Registry receives the server's metrics and is served at /metrics. Each server needs its own.
	Registry interface {
		prometheus.Registerer
		prometheus.Gatherer
	}
	Logger     *slog.Logger
	RequestLog RequestLog
	Tracer     Tracer
	// Now is the clock for timestamps, Retry-After and metrics. Deadlines use the real clock.
	Now func() time.Time
}

// Defaults for Config.
const (
	// DefaultMaxBodyBytes fits a cart whose 100 lines all have the longest SKU, and either the
	// longest ticket or the longest variant and ref.
	DefaultMaxBodyBytes = 64 << 10
	// DefaultMaxBatchBytes allows 1.5 KiB for each order of the largest batch. That fits an order
	// with the longest texts and a ticket.
	DefaultMaxBatchBytes = 12 << 20
	// DefaultMaxBatchItems bounds the work and the response of one request.
	DefaultMaxBatchItems = 8192
	// DefaultMaxBodyMemoryBytes bounds the sum, because the limit per body times the connections
	// would exceed most machines' memory.
	DefaultMaxBodyMemoryBytes = 256 << 20
	// DefaultBatchGateThreshold is a quarter of the default --max-pending, so that batches wait
	// well before one SKU has used its half.
	DefaultBatchGateThreshold = 16 << 10
	// DefaultMaxBatchWait slows down clients that retry at once. Refusing their batches immediately
	// would take the processors from the batches that sell.
	DefaultMaxBatchWait = time.Second
	// DefaultBodyTimeout keeps a slow sender from holding reserved memory for long.
	DefaultBodyTimeout = 5 * time.Second
	// DefaultIdleTimeout is long enough for a pool to keep its connections between bursts.
	DefaultIdleTimeout = 2 * time.Minute
	// DefaultMaxConns bounds file descriptors, goroutines and buffers.
	DefaultMaxConns = 10_000
	// DefaultMaxAdminConns is a separate budget, so that operators can connect while the public
	// listener is full.
	DefaultMaxAdminConns = 256
	// DefaultMaxFeedWaits is small because each waiting request polls the shards.
	DefaultMaxFeedWaits = 64
	// DefaultMaxWaitingRoomConns is a separate budget, so that browsers cannot displace the shop's
	// connections.
	DefaultMaxWaitingRoomConns = 10_000
)

// DefaultMaxQueuePolls returns 1,500 polls per second and processor. Twice that rate, half of it
// rejected, still leaves most of the processors to orders (ADR 49).
func DefaultMaxQueuePolls() int { return 1500 * runtime.GOMAXPROCS(0) }

// Default and maximum of the Request-Timeout-Ms header.
const (
	// DefaultTimeout outlasts an election, so that a failover is normally invisible to clients.
	DefaultTimeout = 5 * time.Second
	// MaxTimeout bounds how long a copy of a request can execute, and thus how long its outcome
	// must be remembered.
	MaxTimeout = 60 * time.Second
)

// discardTimeout limits how long the server reads a body that it does not need. Closing at once
// could reset the connection before the client has read the response.
const discardTimeout = time.Second

// Values of "bound" in an overloaded problem.
const (
	boundMemory     = "max-body-memory"
	boundBatchWait  = "max-batch-wait"
	boundConns      = "max-conns"
	boundAdminConns = "max-admin-conns"
	boundAudit      = "audit-log"
	boundBackup     = "backup"
	boundFeedWaits  = "max-feed-waits"
	boundExplain    = "explain"
	boundAdminReads = "admin-reads"
	boundSKUBatches = "sku-batches"
	boundQuotes     = "quotes"

	boundSearches       = "searches"
	boundSearchDatabase = "search-database"
	boundVariantViews   = "variant-availability"

	boundShadowRate    = "shadow_rate"
	boundShadowPending = ledger.BoundShadowPending
	boundShadowMemory  = ledger.BoundShadowMemory

	boundWaitingRoomConns = "max-waiting-room-conns"
	boundWaitingRoom      = "waiting-room-requests"
	boundQueuePolls       = "max-queue-polls"
	boundCaptchas         = "captchas"
)

func (c *Config) setDefaults() error {
	if c.Registry == nil {
		c.Registry = prometheus.NewRegistry()
	}
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	c.RequestLog.Mode = cmp.Or(c.RequestLog.Mode, LogErrors)
	if c.Now == nil {
		c.Now = time.Now
	}
	switch {
	case c.Core == nil || c.Ready == nil:
		return fmt.Errorf("%w: Core and Ready are required", ErrConfig)
	case !slices.Contains([]string{LogOff, LogErrors, LogAll}, c.RequestLog.Mode):
		return fmt.Errorf("%w: unknown request log mode %q", ErrConfig, c.RequestLog.Mode)
	case c.RequestLog.PerSecond > MaxLogPerSecond:
		return fmt.Errorf("%w: request log rate exceeds %d", ErrConfig, MaxLogPerSecond)
	}
	return errors.Join(
		setLimit(&c.MaxBodyBytes, DefaultMaxBodyBytes),
		setLimit(&c.MaxBatchBytes, DefaultMaxBatchBytes),
		setLimit(&c.MaxBatchItems, DefaultMaxBatchItems),
		setLimit(&c.MaxBodyMemoryBytes, DefaultMaxBodyMemoryBytes),
		setLimit(&c.BatchGateThreshold, DefaultBatchGateThreshold),
		setLimit(&c.MaxBatchWait, DefaultMaxBatchWait),
		setLimit(&c.BodyTimeout, DefaultBodyTimeout),
		setLimit(&c.IdleTimeout, DefaultIdleTimeout),
		setLimit(&c.MaxConns, DefaultMaxConns),
		setLimit(&c.MaxAdminConns, DefaultMaxAdminConns),
		setLimit(&c.MaxFeedWaits, DefaultMaxFeedWaits),
		setLimit(&c.MaxWaitingRoomConns, DefaultMaxWaitingRoomConns),
		setLimit(&c.MaxQueuePolls, DefaultMaxQueuePolls()),
		setLimit(&c.RequestLog.PerSecond, DefaultLogPerSecond),
		setLimit(&c.RequestLog.Slow, DefaultSlowRequest),
	)
}

func setLimit[T int | int64 | time.Duration](limit *T, fallback T) error {
	if *limit < 0 {
		return fmt.Errorf("%w: negative limit %v", ErrConfig, *limit)
	}
	*limit = cmp.Or(*limit, fallback)
	return nil
}

// CheckListenAddr validates a listen address. Unless allowRemote is set, the host must be a
// loopback address or localhost. Errors wrap ErrAddress or ErrNotLoopback.
func CheckListenAddr(addr string, allowRemote bool) error {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return fmt.Errorf("%w %q: must be HOST:PORT, such as 127.0.0.1:8080", ErrAddress, addr)
	}
	if _, err := strconv.ParseUint(port, 10, 16); err != nil {
		return fmt.Errorf("%w %q: port must be 0 to 65535", ErrAddress, addr)
	}
	if ip, _ := netip.ParseAddr(host); allowRemote || host == "localhost" || ip.Unmap().IsLoopback() {
		return nil
	}
	return fmt.Errorf("%w: %q requires both TLS and API keys", ErrNotLoopback, addr)
}
