package bench

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"

	"holdfast/bench/adapter"
	"holdfast/bench/sale"
)

const (
	// One in heapWarmupShare orders is placed before the first reading, so that the node's buffers
	// do not count. Tables that double are equally full at both readings.
	heapWarmupShare = 4
	restartSKUs     = 64

	fillBatch          = 1000
	concurrentBatches  = 4
	concurrentPayments = 64 // of each batch
)

func heapPart() Part {
	return Part{
		Name: "heap", sides: []side{{"sold", heapPerOrder}},
		Figures: []Figure{{Name: "bytes of heap per sold order", Of: Value{"sold", "heap_bytes"}, Goal: 64, AtMost: true}},
	}
}

// heapPerOrder measures how the live heap of one node grows with paid and flushed orders.
func heapPerOrder(ctx context.Context, l *lab) error {
	cluster, err := l.open(ctx, adapter.Options{Nodes: 1})
	if err != nil {
		return err
	}
	o := l.plan(crowd{clients: concurrentBatches * concurrentPayments, batch: fillBatch})
	if err := l.prepare(ctx, o, cluster); err != nil {
		return err
	}
	heapAfter := func(from, to int) (float64, error) {
		if err := o.fill(ctx, from, to, true); err != nil {
			return 0, err
		}
		if _, err := cluster.CatchUp(ctx); err != nil {
			return 0, err
		}
		return cluster.Nodes[0].LiveHeap(ctx)
	}
	first, all := l.cfg.HeapOrders/heapWarmupShare, l.cfg.HeapOrders
	before, err := heapAfter(0, first)
	if err != nil {
		return err
	}
	after, err := heapAfter(first, all)
	if err != nil {
		return err
	}
	l.set("orders", float64(all))
	l.set("heap_bytes", (after-before)/float64(all-first))
	return o.audit(ctx, false)
}

// fill places the orders with the numbers from <= n < to, each batch for one SKU. Keys, users and
// payment IDs are those of stock's BenchmarkMemory, because their length counts.
func (o *offer) fill(ctx context.Context, from, to int, pay bool) error {
	g, groupCtx := errgroup.WithContext(ctx)
	g.SetLimit(concurrentBatches)
	for first := from; first < to && groupCtx.Err() == nil; first += fillBatch {
		g.Go(func() error {
			orders := make([]sale.Order, min(fillBatch, to-first))
			for i := range orders {
				number := fmt.Sprintf("%08d", first+i)
				orders[i] = sale.Order{Key: "key-" + number, User: "user-" + number, SKU: o.skus[first/fillBatch%len(o.skus)], Qty: 1}
			}
			replies := make([]sale.Reply, len(orders))
			o.http.Place(ctx, orders, replies)
			o.log.PlacedBatch(orders, replies)
			for i, r := range replies {
				if r.Status != sale.Accepted {
					return fmt.Errorf("order %s was not accepted: %s", orders[i].Key, r.Reason)
				}
			}
			if pay {
				return o.pay(ctx, orders, replies)
			}
			return nil
		})
	}
	return errors.Join(g.Wait(), ctx.Err())
}

func (o *offer) pay(ctx context.Context, orders []sale.Order, placed []sale.Reply) error {
	var g errgroup.Group
	g.SetLimit(concurrentPayments)
	for i, order := range orders {
		g.Go(func() error {
			u := sale.Update{Order: order, ID: placed[i].ID, Step: sale.Pay, Payment: "pay" + order.Key[len("key"):]}
			r := o.http.Update(ctx, u)
			o.log.Updated(u, r.Status)
			if r.Status != sale.Accepted {
				return fmt.Errorf("payment %s was not accepted: %s", u.Payment, r.Reason)
			}
			return nil
		})
	}
	return g.Wait()
}

func restartPart(baseline string) Part {
	with := func(program string) func(context.Context, *lab) error {
		return func(ctx context.Context, l *lab) error { return l.restart(ctx, program) }
	}
	p := Part{
		Name: "restart", sides: []side{{"program", with("")}},
		Figures: []Figure{{Name: "seconds until a killed node serves", Of: Value{"program", "restart_s"}}},
	}
	if baseline != "" {
		p.sides = append(p.sides, side{"baseline", with(baseline)})
		p.Figures = append(p.Figures, Figure{
			Name: "restart, against the baseline",
			Of:   Value{"program", "restart_s"}, To: Value{"baseline", "restart_s"}, Goal: 0.5, AtMost: true,
		})
	}
	return p
}

// killedNode is a node that was killed after a sale. Each build records a sale, because it may not
// read the other's format.
type killedNode struct {
	cluster *adapter.Processes
	offer   *offer
	dir     string // the files at the time of the kill
}

// restart starts a node on a copy of its files, because a snapshot that the node takes would
// shorten the next restart.
func (l *lab) restart(ctx context.Context, program string) error {
	if l.killed[l.Side] == nil {
		if err := l.record(ctx, program); err != nil {
			return fmt.Errorf("record the orders: %w", err)
		}
	}
	r := l.killed[l.Side]
	node := r.cluster.Nodes[0]
	if err := copyDurably(node.Dir, r.dir); err != nil {
		return err
	}
	start := time.Now()
	if err := node.Start(ctx); err != nil {
		return err
	}
	l.set("ready_s", time.Since(start).Seconds())
	if err := node.WaitForSKUs(ctx, r.offer.skus); err != nil {
		return err
	}
	l.set("restart_s", time.Since(start).Seconds())
	l.set("orders", float64(l.cfg.RestartOrders))
	if cpu, err := node.CPUTime(); err == nil {
		l.set("cpu_s", cpu.Seconds())
	}
	err := r.offer.audit(ctx, false)
	node.Kill()
	return errors.Join(err, os.RemoveAll(node.Dir))
}

func (l *lab) record(ctx context.Context, program string) error {
	l.cfg.Progress.Printf("restart: %s: placing %s", l.Side, plural(l.cfg.RestartOrders, "order"))
	cluster, err := adapter.OpenProcesses(ctx, l.options(adapter.Options{Nodes: 1, Program: program, Connections: concurrentBatches}))
	if err != nil {
		return err
	}
	node, o := cluster.Nodes[0], l.plan(crowd{clients: 1, batch: fillBatch, skus: restartSKUs})
	r := &killedNode{cluster: cluster, offer: o, dir: node.Dir + ".killed"}
	l.killed[l.Side], l.version = r, cluster.About().Version
	o.http, o.target = cluster.HTTP, cluster.HTTP
	if err := o.createSKUs(ctx); err != nil {
		return err
	}
	if err := o.fill(ctx, 0, l.cfg.RestartOrders, false); err != nil {
		return err
	}
	if _, err := cluster.CatchUp(ctx); err != nil {
		return err
	}
	node.Kill()
	return os.Rename(node.Dir, r.dir)
}

// copyDurably syncs the copy, so that writing it back does not delay the node.
func copyDurably(to, from string) error {
	if err := os.Mkdir(to, 0o700); err != nil {
		return err
	}
	if err := os.CopyFS(to, os.DirFS(from)); err != nil {
		return err
	}
	return filepath.WalkDir(to, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		f, err := os.OpenFile(path, os.O_WRONLY, 0)
		if err != nil {
			return err
		}
		return errors.Join(f.Sync(), f.Close())
	})
}
