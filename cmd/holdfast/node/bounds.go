package node

import (
	"time"

	"holdfast/actors"
	"holdfast/api"
	"holdfast/cluster/forward"
	"holdfast/storage"
)

// Bounds holds the bounds that have no flag. Each comment is the name in errors and metrics.
type Bounds struct {
	MaxParked         int           // max-parked
	MaxForwarded      int           // max-forwarded
	MaxForwardedBytes int64         // max-forwarded-bytes
	MaxLeaderless     int           // max-leaderless
	MaxCarts          int           // max-carts
	MaxBodyBytes      int64         // max-body-bytes
	MaxBatchBytes     int64         // max-batch-bytes
	MaxBatchWait      time.Duration // max-batch-wait
	MaxAdminConns     int           // max-admin-conns
	MaxFeedWaits      int           // max-feed-waits
	ApplyBacklog      int           // apply-backlog
	FlushBacklog      int64         // flush-backlog
}

const (
	// highestMaxPending is far above any useful --max-pending, and prevents an overflow below.
	highestMaxPending = 1 << 24
	// minForwarded lets one caller's share hold the largest batch. The forwarder takes orders in
	// whole groups, so a lower bound could refuse a batch on an idle node.
	minForwarded = 2 * api.DefaultMaxBatchItems
	// bytesPerRequest is several times the size of a typical order.
	bytesPerRequest = 1 << 10
	// requestsPerCart allows for the steps that a cart sends at once, one for each line.
	requestsPerCart = 8
)

// deriveBounds computes the table "Derived bounds" of docs/reference/configuration.md. A
// memoryLimit of 0 means no limit.
func deriveBounds(maxPending int, memoryLimit int64) Bounds {
	// A node may forward all that a shard admits, and keep it during an election.
	forwarded := max(maxPending, minForwarded)
	forwardedBytes := int64(forwarded) * bytesPerRequest
	if memoryLimit > 0 {
		forwardedBytes = min(forwardedBytes, memoryLimit/8)
	}
	return Bounds{
		MaxParked:         maxPending,
		MaxForwarded:      forwarded,
		MaxForwardedBytes: max(forwardedBytes, forward.MinForwardedBytes),
		MaxLeaderless:     forwarded,
		MaxCarts:          forwarded / requestsPerCart,

		// A request that one node accepts must be valid on every node.
		MaxBodyBytes:  api.DefaultMaxBodyBytes,
		MaxBatchBytes: api.DefaultMaxBatchBytes,

		// These do not depend on the number of requests in flight.
		MaxBatchWait:  api.DefaultMaxBatchWait,
		MaxAdminConns: api.DefaultMaxAdminConns,
		MaxFeedWaits:  api.DefaultMaxFeedWaits,
		ApplyBacklog:  actors.DefaultApplyBacklog,
		FlushBacklog:  storage.DefaultBacklogOrders,
	}
}
