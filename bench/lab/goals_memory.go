package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"

	"holdfast/bench"
	"holdfast/bench/adapter"
	"holdfast/bench/format"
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

func heapPart(orders int) bench.Part {
	sold := func(ctx context.Context, rig *bench.Rig) error { return heapPerOrder(ctx, rig, orders) }
	return bench.Part{
		Name: "heap", Sides: []bench.Side{{Name: "sold", Run: sold}},
		Figures: []bench.Figure{{Name: "bytes of heap per sold order", Of: bench.Value{Side: "sold", Name: "heap_bytes"}, Goal: 64, AtMost: true}},
	}
}

// heapPerOrder measures how the live heap of one node grows with paid and flushed orders.
func heapPerOrder(ctx context.Context, rig *bench.Rig, all int) error {
	cluster, err := rig.Open(ctx, adapter.Options{Nodes: 1})
	if err != nil {
		return err
	}
	o := rig.Plan(bench.Crowd{Clients: concurrentBatches * concurrentPayments, Batch: fillBatch})
	if err := rig.Prepare(ctx, o, cluster); err != nil {
		return err
	}
	heapAfter := func(from, to int) (float64, error) {
		if err := fill(ctx, o, from, to, true); err != nil {
			return 0, err
		}
		if _, err := cluster.CatchUp(ctx); err != nil {
			return 0, err
		}
		return cluster.Nodes[0].LiveHeap(ctx)
	}
	first := all / heapWarmupShare
	before, err := heapAfter(0, first)
	if err != nil {
		return err
	}
	after, err := heapAfter(first, all)
	if err != nil {
		return err
	}
	rig.Set("orders", float64(all))
	rig.Set("heap_bytes", (after-before)/float64(all-first))
	return o.Audit(ctx, false)
}

// fill places the orders with the numbers from <= n < to, each batch for one SKU. Keys, users and
// payment IDs are those of stock's BenchmarkMemory, because their length counts.
func fill(ctx context.Context, o *bench.Offer, from, to int, paid bool) error {
	g, groupCtx := errgroup.WithContext(ctx)
	g.SetLimit(concurrentBatches)
	for first := from; first < to && groupCtx.Err() == nil; first += fillBatch {
		g.Go(func() error {
			orders := make([]sale.Order, min(fillBatch, to-first))
			for i := range orders {
				number := fmt.Sprintf("%08d", first+i)
				orders[i] = sale.Order{Key: "key-" + number, User: "user-" + number, SKU: o.SKUs()[first/fillBatch%len(o.SKUs())], Qty: 1}
			}
			replies := o.Place(ctx, orders)
			for i, r := range replies {
				if r.Status != sale.Accepted {
					return fmt.Errorf("order %s was not accepted: %s", orders[i].Key, r.Reason)
				}
			}
			if paid {
				return pay(ctx, o, orders, replies)
			}
			return nil
		})
	}
	return errors.Join(g.Wait(), ctx.Err())
}

func pay(ctx context.Context, o *bench.Offer, orders []sale.Order, placed []sale.Reply) error {
	var g errgroup.Group
	g.SetLimit(concurrentPayments)
	for i, order := range orders {
		g.Go(func() error {
			u := sale.Update{Order: order, ID: placed[i].ID, Step: sale.Pay, Payment: "pay" + order.Key[len("key"):]}
			r := o.Update(ctx, u)
			if r.Status != sale.Accepted {
				return fmt.Errorf("payment %s was not accepted: %s", u.Payment, r.Reason)
			}
			return nil
		})
	}
	return g.Wait()
}

func restartPart(cfg *goalsConfig) bench.Part {
	with := func(program string) func(context.Context, *bench.Rig) error {
		return (&killedNode{cfg: cfg, program: program}).restart
	}
	p := bench.Part{
		Name: "restart", Sides: []bench.Side{{Name: "program", Run: with("")}},
		Figures: []bench.Figure{{Name: "seconds until a killed node serves", Of: bench.Value{Side: "program", Name: "restart_s"}}},
	}
	if cfg.baseline != "" {
		p.Sides = append(p.Sides, bench.Side{Name: "baseline", Run: with(cfg.baseline)})
		p.Figures = append(p.Figures, bench.Figure{
			Name: "restart, against the baseline",
			Of:   bench.Value{Side: "program", Name: "restart_s"}, To: bench.Value{Side: "baseline", Name: "restart_s"}, Goal: 0.5, AtMost: true,
		})
	}
	return p
}

// killedNode is a node that was killed after a sale. Each build records a sale, because it may not
// read the other's format.
type killedNode struct {
	cfg     *goalsConfig
	program string

	// The first round sets these fields.
	node  *adapter.Process
	offer *bench.Offer
	dir   string // the files at the time of the kill
}

// restart starts a node on a copy of its files, because a snapshot that the node takes would
// shorten the next restart.
func (k *killedNode) restart(ctx context.Context, rig *bench.Rig) error {
	if k.node == nil {
		if err := k.record(ctx, rig); err != nil {
			return fmt.Errorf("record the orders: %w", err)
		}
	}
	if err := copyDurably(k.node.DataDir, k.dir); err != nil {
		return err
	}
	start := time.Now()
	if err := k.node.Start(ctx); err != nil {
		return err
	}
	rig.Set("ready_s", time.Since(start).Seconds())
	if err := k.node.WaitForSKUs(ctx, k.offer.SKUs()); err != nil {
		return err
	}
	rig.Set("restart_s", time.Since(start).Seconds())
	rig.Set("orders", float64(k.cfg.restartOrders))
	if cpu, err := k.node.CPUTime(); err == nil {
		rig.Set("cpu_s", cpu.Seconds())
	}
	err := k.offer.Audit(ctx, false)
	k.node.Kill()
	return errors.Join(err, os.RemoveAll(k.node.DataDir))
}

func (k *killedNode) record(ctx context.Context, rig *bench.Rig) error {
	k.cfg.Progress.Printf("restart: %s: placing %s", rig.Side, format.Plural(k.cfg.restartOrders, "order"))
	cluster, err := rig.OpenForPart(ctx, adapter.Options{Nodes: 1, Program: k.program, Connections: concurrentBatches})
	if err != nil {
		return err
	}
	k.node = cluster.Nodes[0]
	k.dir = k.node.DataDir + ".killed"
	k.offer = rig.Plan(bench.Crowd{Clients: 1, Batch: fillBatch, SKUs: restartSKUs})
	if err := k.offer.Create(ctx, cluster); err != nil {
		return err
	}
	if err := fill(ctx, k.offer, 0, k.cfg.restartOrders, false); err != nil {
		return err
	}
	if _, err := cluster.CatchUp(ctx); err != nil {
		return err
	}
	k.node.Kill()
	return os.Rename(k.node.DataDir, k.dir)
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
