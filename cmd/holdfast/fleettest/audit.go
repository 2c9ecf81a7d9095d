package fleettest

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"holdfast/bench/adapter"
	"holdfast/bench/sale"
	"holdfast/client"
	"holdfast/cluster/meta"
	"holdfast/internal/testkit/waittest"
)

const (
	maxLookups  = 4000
	parallelism = 8
)

// Audit fails the test unless the counters on every node, the orders in the API and every node's
// database match the replies, and all replicas have the same state hash. No load may be running.
func (f *Fleet) Audit() sale.Summary {
	f.t.Helper()
	f.AwaitSettled()
	f.Resolve()
	sources := []sale.Source{{Name: "API", Lookup: f.lookUpOrders, MaxLookups: maxLookups}}
	for _, n := range f.Live() {
		counters := make(map[string]sale.Counters)
		for _, sku := range f.skus {
			s, err := n.Retrying.SKU(waittest.Context(f.t), sku)
			f.must(err)
			counters[sku] = sale.Counters{Stock: s.Stock, Available: s.Available, Held: s.Held, Sold: s.Sold}
		}
		sources = append(sources, sale.Source{Name: n.ID, Counters: counters})
	}
	verdict, err := f.log.Check(sources...)
	f.must(cmp.Or(err, verdict.Err()))
	if verdict.Unresolved > 0 {
		f.t.Fatalf("%d outcomes are unknown", verdict.Unresolved)
	}
	for _, n := range f.Live() {
		f.Await("the database of "+n.ID+" matches the replies", func() error { return f.checkDatabase(n) })
	}
	f.Await("the replicas are identical", f.checkHashes)
	f.t.Logf("%d orders; %v", verdict.Clients.Orders, f.Stats)
	return verdict.Clients
}

// Resolve makes every unknown outcome final. No load may be running.
func (f *Fleet) Resolve() {
	f.t.Helper()
	var g errgroup.Group
	g.SetLimit(parallelism)
	unknown := f.Stats.unknown
	f.Stats.unknown = nil
	for i := range unknown {
		g.Go(func() error { return f.resolve(&unknown[i], i%3) })
	}
	f.must(g.Wait())
	for _, op := range unknown {
		if op.Step == 0 && op.Result.ID != "" {
			f.resolvedIDs = append(f.resolvedIDs, op.Result.ID)
		}
	}
}

// resolve exercises all three ways to resolve an order: retry it, read its outcome, or fence its
// key. If the first two find no order, the key is fenced too. Updates are always retried.
func (f *Fleet) resolve(op *Op, method int) error {
	const (
		byRetry   = 0
		byOutcome = 1
	)
	ctx := waittest.Context(f.t)
	c := pick(f.Live()).Retrying
	if op.Step != 0 || method == byRetry {
		op.send(ctx, c)
		if op.Step != 0 || !client.IsRefused(op.Err) {
			f.logReply(op)
			return op.Err
		}
	}
	read := c.Fence
	if method == byOutcome {
		read = c.Outcome
	}
	out, err := read(ctx, op.Order.SKU, op.Order.Key)
	if client.CodeOf(err) == "outcome_not_seen" {
		out, err = c.Fence(ctx, op.Order.SKU, op.Order.Key)
	}
	switch {
	case err != nil:
		return fmt.Errorf("resolve %s: %w", op.Order.Key, err)
	case out.Order == nil:
		f.log.Placed(op.Order, sale.Reply{Status: sale.Fenced, Reason: "fenced"})
	default:
		op.Result = *out.Order
		op.Err = nil
		f.logReply(op)
	}
	return nil
}

func (f *Fleet) lookUpOrders(wanted func(id string) bool, visit func(sale.Record)) error {
	ids := slices.Clone(f.resolvedIDs)
	for _, sku := range f.skus {
		for _, o := range f.Stats.AcceptedSince(sku, time.Time{}) {
			ids = append(ids, o.ID)
		}
	}
	ids = slices.DeleteFunc(ids, func(id string) bool { return !wanted(id) })
	var g errgroup.Group
	g.SetLimit(parallelism)
	records := make([]sale.Record, len(ids))
	for i, id := range ids {
		g.Go(func() error {
			o, err := pick(f.Live()).Retrying.Order(waittest.Context(f.t), id)
			if err != nil {
				return fmt.Errorf("acknowledged order %s: %w", id, err)
			}
			records[i] = adapter.RecordOfOrder(o)
			return nil
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	return sale.List(records)(visit)
}

// checkDatabase ignores the rows of shards that the node no longer replicates.
func (f *Fleet) checkDatabase(n *Node) error {
	replicated := make(map[uint32]bool)
	for _, s := range f.Shards() {
		replicated[s.ID] = slices.ContainsFunc(s.Replicas, func(r meta.ReplicaStatus) bool { return r.Node == n.ID })
	}
	verdict, err := f.log.Check(sale.Source{
		Name:   n.ID,
		Covers: func(sku string) bool { return replicated[f.ShardOf(sku)] },
		Orders: func(visit func(sale.Record)) error {
			rows, err := f.opts.ReadOrders(f.t.Context(), filepath.Join(n.DataDir, "orders.db"))
			for _, row := range rows {
				visit(adapter.RecordOfRow(row))
			}
			return err
		},
	})
	return cmp.Or(err, verdict.Err())
}

func (f *Fleet) checkHashes() error {
	for _, s := range f.Shards() {
		// Idle shards and single replicas write no hash marks (R24).
		marked := len(s.Replicas) > 1 && slices.ContainsFunc(f.skus, func(sku string) bool { return f.ShardOf(sku) == s.ID })
		for _, r := range s.Replicas {
			first := s.Replicas[0]
			awaitsHash := marked && r.HashIndex == 0
			if r.Down != "" || r.HashIndex != first.HashIndex || r.StateHash != first.StateHash || awaitsHash {
				return fmt.Errorf("shard %d: %+v", s.ID, s.Replicas)
			}
		}
	}
	return nil
}
