// Package adapter connects the benchmark to the system it measures: Holdfast nodes as separate
// [Processes], or a running cluster reached over [HTTP]. Package bench/lab/rival adds Redis and
// PostgreSQL.
//
// All targets do the same work for an order. They check the idempotency key, the per-user limit and
// the stock, and store the order durably before they reply. A reply is sale.Failed only if the
// order was certainly not executed. [Audit] checks every target in the same way.
package adapter

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"holdfast/bench/load"
	"holdfast/bench/sale"
	"holdfast/stock"
	"holdfast/storage"
)

// Target is a system that sells SKUs. Place, Counters and Resolve are safe for concurrent use.
type Target interface {
	About() About
	Create(ctx context.Context, skus []sale.SKU) error
	// Place sends the orders once, in one call, and writes a reply for each. It retains neither
	// slice.
	Place(ctx context.Context, orders []sale.Order, replies []sale.Reply)
	Counters(ctx context.Context, sku string) (sale.Counters, error)
	// Resolve fences the order's key, which makes its outcome final: Accepted or Fenced.
	Resolve(ctx context.Context, o sale.Order) (sale.Reply, error)
	// Sources returns the target's own orders, followed by its sink if that can be read.
	Sources(ctx context.Context, skus []string) []sale.Source
	Close() error
}

// variantTarget is a target that supports SKUs with variants.
type variantTarget interface {
	VariantCounters(ctx context.Context, skus []string) (map[sale.Item]sale.Counters, error)
}

// About describes a target in results.
type About struct {
	Name       string `json:"name"`
	Version    string `json:"version"`
	Durability string `json:"durability"` // such as "fsync on 2 of 3 nodes"
	Replicas   int    `json:"replicas"`
	Nodes      int    `json:"nodes"`
	Sink       string `json:"sink"`
	// UnsyncedReplica means that the promise covers the replica's receipt, but not its fsync.
	UnsyncedReplica bool `json:"unsynced_replica,omitempty"`
}

// Options configure a target. Each target ignores the fields that do not apply to it.
type Options struct {
	Connections int    // connections to keep open
	Via         string // how orders reach a node; empty means ViaHTTP

	// For Processes:
	Program    string        // the holdfast binary; empty means the running executable
	Dir        string        // parent of temporary directories; empty means the system's
	Nodes      int           // 1 to MaxNodes
	Shards     int           // 0 means the default of holdfast serve
	Sink       string        // sqlite, none or a database's URL
	AdoptSink  string        // ID of the cluster whose database the nodes take over
	ServeFlags []string      // further arguments of holdfast serve
	Delay      time.Duration // of each fsync, and in each direction between nodes; needs strace

	// For HTTP:
	AdminAddr string // comma-separated; the first listener that responds is used
	Storage   string // SQLite file or database URL to audit; optional
	APIKey    string // needs the admin role
	OrderKey  string // optional; replaces APIKey for the load, and must have the same name
	RootCAs   *x509.CertPool
}

// The values of Options.Via.
const (
	ViaHTTP   = "http"   // one HTTP request for each call
	ViaClient = "client" // client, which groups concurrent orders
)

// MaxBatch is the largest number of orders in one call. It is the server's limit.
const MaxBatch = 8192

// The time limits of all targets.
const (
	CallTimeout  = 10 * time.Second // for measured calls
	AdminTimeout = 2 * time.Minute  // for other requests, which are retried across elections
)

const (
	pollInterval = 20 * time.Millisecond
	maxQty       = 1 << 20
)

var errSKUExists = errors.New("SKU already exists")

// Audit resolves unknown outcomes and then checks the target against the log.
func Audit(ctx context.Context, t Target, log *sale.Log, skus []string) (sale.Verdict, error) {
	unresolved := log.Unresolved()
	err := Parallel(ctx, len(unresolved), func(ctx context.Context, i int) error {
		// After an error the order stays unresolved, and the verdict counts it.
		if r, err := t.Resolve(ctx, unresolved[i]); err == nil {
			log.Placed(unresolved[i], r)
		}
		return nil
	})
	if err != nil {
		return sale.Verdict{}, fmt.Errorf("resolve unknown outcomes: %w", err)
	}
	sources := t.Sources(ctx, skus)
	sources[0].Counters, err = readEach(ctx, skus, t.Counters)
	if err != nil {
		return sale.Verdict{}, fmt.Errorf("read counters: %w", err)
	}
	if v, ok := t.(variantTarget); ok {
		sources[0].Variants, err = v.VariantCounters(ctx, log.WithVariants(skus))
	}
	if err != nil {
		return sale.Verdict{}, fmt.Errorf("read variants: %w", err)
	}
	return log.Check(sources...)
}

// Parallel calls do for 0 <= i < n with bounded concurrency, and stops at the first error.
func Parallel(ctx context.Context, n int, do func(ctx context.Context, i int) error) error {
	g, groupCtx := errgroup.WithContext(ctx)
	g.SetLimit(parallelism)
	for i := 0; i < n && groupCtx.Err() == nil; i++ {
		g.Go(func() error { return do(groupCtx, i) })
	}
	return cmp.Or(g.Wait(), ctx.Err())
}

const parallelism = 32

// readEach reads one value for each SKU.
func readEach[T any](
	ctx context.Context, skus []string, read func(context.Context, string) (T, error),
) (map[string]T, error) {
	var mu sync.Mutex
	values := make(map[string]T, len(skus))
	return values, Parallel(ctx, len(skus), func(ctx context.Context, i int) error {
		v, err := read(ctx, skus[i])
		if err != nil {
			return fmt.Errorf("%s: %w", skus[i], err)
		}
		mu.Lock()
		defer mu.Unlock()
		values[skus[i]] = v
		return nil
	})
}

// serialized makes a visitor safe for concurrent use.
func serialized(visit func(sale.Record)) func(sale.Record) {
	var mu sync.Mutex
	return func(r sale.Record) {
		mu.Lock()
		defer mu.Unlock()
		visit(r)
	}
}

// Retry calls try until it succeeds, for at most AdminTimeout.
func Retry(ctx context.Context, try func(ctx context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, AdminTimeout)
	defer cancel()
	for {
		err := try(ctx)
		if err == nil {
			return nil
		}
		if !load.Sleep(ctx, pollInterval) {
			return fmt.Errorf("%w: %w", err, ctx.Err())
		}
	}
}

// Fill sets all replies to r.
func Fill(replies []sale.Reply, r sale.Reply) {
	for i := range replies {
		replies[i] = r
	}
}

// Refused is the reply for an order that a rule of the sale has refused.
func Refused(reason string) sale.Reply { return sale.Reply{Status: sale.Refused, Reason: reason} }

// Failed is the reply for an order that was certainly not executed.
func Failed(reason string) sale.Reply { return sale.Reply{Status: sale.Failed, Reason: reason} }

// Unknown is the reply for an order that may have been executed.
func Unknown(reason string) sale.Reply { return sale.Reply{Status: sale.Unknown, Reason: reason} }

// Fenced is the reply of Resolve for a key without an order.
var Fenced = sale.Reply{Status: sale.Fenced, Reason: "fenced"}

// position is the log position of a SKU's last change.
type position struct {
	shard uint32
	index uint64
}

// readSink waits until a SQLite file or a shared database has reached the positions of the given
// SKUs, and then visits the orders in their partitions.
func readSink(ctx context.Context, sink string, skus map[string]position, visit func(sale.Record)) (err error) {
	if err := waitForSink(ctx, sink, skus); err != nil {
		return err
	}
	db, err := storage.OpenAudit(ctx, sink)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	var wanted [stock.Partitions]bool
	for sku := range skus {
		wanted[stock.PartitionOf(sku)] = true
	}
	for row, err := range db.Orders(ctx) {
		if err != nil {
			return err
		}
		if id, _ := stock.ParseOrderID(row.ID); wanted[id.Partition] {
			visit(RecordOfRow(row))
		}
	}
	return nil
}

// RecordOfRow converts a row of a sink.
func RecordOfRow(r storage.OrderRow) sale.Record {
	lines := make([]sale.Line, len(r.Lines))
	for i, line := range r.Lines {
		lines[i] = sale.Line{SKU: line.SKU, Variant: line.Variant, Ref: line.Ref, Qty: line.Qty, Returned: line.ReturnedQty}
	}
	return sale.Record{ID: r.ID, Key: r.Key, User: r.User, State: r.State, Revision: r.Revision}.WithLines(lines)
}

// waitForSink fails only if the sink makes no progress for AdminTimeout.
func waitForSink(ctx context.Context, sink string, skus map[string]position) error {
	var flushed map[uint32]uint64
	for _, p := range skus {
		for flushed[p.shard] < p.index {
			err := Retry(ctx, func(ctx context.Context) error {
				db, err := storage.OpenAudit(ctx, sink)
				if err != nil {
					return err
				}
				now, err := db.Indexes(ctx)
				err = errors.Join(err, db.Close())
				if err != nil {
					return err
				}
				if maps.Equal(now, flushed) {
					return fmt.Errorf("shard %d is at index %d of %d", p.shard, now[p.shard], p.index)
				}
				flushed = now
				return nil
			})
			if err != nil {
				return fmt.Errorf("sink is not catching up: %w", err)
			}
		}
	}
	return nil
}
