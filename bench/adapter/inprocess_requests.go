package adapter

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"holdfast/bench/sale"
	"holdfast/cmd/holdfast/node"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// sharedDeadline is the context of all calls that start within one second. A context and a timer
// per call would cost more than the order.
type sharedDeadline struct {
	ctx     context.Context
	cancel  context.CancelFunc
	renewAt time.Time
}

// callContext returns ctx if it has a deadline, and otherwise a context that ends after about
// callTimeout. Replaced contexts release their timers when they expire.
func (t *InProcess) callContext(ctx context.Context) context.Context {
	if _, ok := ctx.Deadline(); ok {
		return ctx
	}
	d := t.deadline.Load()
	if now := time.Now(); d == nil || now.After(d.renewAt) {
		d = &sharedDeadline{renewAt: now.Add(time.Second)}
		d.ctx, d.cancel = context.WithTimeout(context.Background(), callTimeout)
		t.deadline.Store(d)
	}
	return d.ctx
}

// Place implements Target.
func (t *InProcess) Place(ctx context.Context, orders []sale.Order, replies []sale.Reply) {
	if t.http != nil {
		t.http.Place(ctx, orders, replies)
		return
	}
	ctx = t.callContext(ctx)
	places := make([]ledger.Place, len(orders)) // not reused, because the gateway may retain them
	oneSKU := true
	for i := range orders {
		o, p := &orders[i], &places[i]
		p.Key, p.SKU, p.User, p.Qty = o.Key, o.SKU, o.User, o.Qty
		oneSKU = oneSKU && o.SKU == orders[0].SKU
	}
	if len(orders) == 1 {
		replies[0] = t.do(ctx, &places[0])
		return
	}
	requests := make([]ledger.Request, len(orders))
	for i := range places {
		requests[i] = &places[i]
	}
	if leader := t.leader(places[0].Target().Partition()); leader != nil && (oneSKU || len(t.nodes) == 1) {
		outs := leader.Gateway().DoAll(ctx, requests)
		for i := range outs {
			replies[i] = sale.ReplyOf(&outs[i])
		}
		return
	}
	t.scatter(ctx, requests, func(i int, out *stock.Outcome) { replies[i] = sale.ReplyOf(out) })
}

func (t *InProcess) do(ctx context.Context, r ledger.Request) sale.Reply {
	leader := t.leader(r.Target().Partition())
	if leader == nil {
		return failed(stock.NoLeader.String())
	}
	out := leader.Gateway().Do(ctx, r)
	return sale.ReplyOf(&out)
}

// scatter sends each request to its leader, to all leaders concurrently.
func (t *InProcess) scatter(ctx context.Context, requests []ledger.Request, done func(i int, out *stock.Outcome)) {
	byLeader := make(map[*node.Node][]int, len(t.nodes))
	for i, r := range requests {
		if leader := t.leader(r.Target().Partition()); leader != nil {
			byLeader[leader] = append(byLeader[leader], i)
		} else {
			done(i, &stock.Outcome{Code: stock.NoLeader})
		}
	}
	var wg sync.WaitGroup
	for leader, indexes := range byLeader {
		wg.Go(func() {
			batch := make([]ledger.Request, len(indexes))
			for k, i := range indexes {
				batch[k] = requests[i]
			}
			outs := leader.Gateway().DoAll(ctx, batch)
			for k, i := range indexes {
				done(i, &outs[k])
			}
		})
	}
	wg.Wait()
}

// retryAll sends n idempotent requests until each is accepted or refused. It builds the requests
// again for every attempt, because the gateway modifies them.
func (t *InProcess) retryAll(ctx context.Context, n int, build func(i int) ledger.Request) ([]stock.Outcome, error) {
	outs, pending := make([]stock.Outcome, n), make([]int, n)
	for i := range pending {
		pending[i] = i
	}
	return outs, retry(ctx, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		requests := make([]ledger.Request, len(pending))
		for k, i := range pending {
			requests[k] = build(i)
		}
		t.scatter(ctx, requests, func(k int, out *stock.Outcome) { outs[pending[k]] = *out })
		pending = slices.DeleteFunc(pending, func(i int) bool {
			status := sale.ReplyOf(&stock.Outcome{Code: outs[i].Code}).Status
			return status != sale.Unknown && status != sale.Failed
		})
		if len(pending) > 0 {
			return fmt.Errorf("%d requests failed, the first with %v", len(pending), outs[pending[0]].Code)
		}
		return nil
	})
}

// Create implements Target. An identical SKU without orders counts as newly created.
func (t *InProcess) Create(ctx context.Context, skus []sale.SKU) error {
	for chunk := range slices.Chunk(skus, 512) {
		outs, err := t.retryAll(ctx, len(chunk), func(i int) ledger.Request {
			s := &chunk[i]
			return &ledger.Create{Spec: stock.Spec{
				SKU: s.Name, Stock: s.Stock, Mode: stock.ModeHold, LimitPerUser: s.LimitPerUser, MaxQty: maxQty,
				Hot: s.Hot, HoldTTLMS: cmp.Or(s.HoldTTL.Milliseconds(), stock.DefaultHoldTTLMS), Pools: stock.PoolsOf(s.Pools...),
			}}
		})
		if err != nil {
			return err
		}
		for i, out := range outs {
			if out.Code == stock.SKUExists || out.SKU != nil && out.SKU.Available != out.SKU.Stock {
				return fmt.Errorf("%s: %w", chunk[i].Name, errSKUExists)
			} else if out.Code != stock.OK {
				return fmt.Errorf("%s: refused with %v", chunk[i].Name, out.Code)
			}
		}
	}
	return nil
}

func (t *InProcess) readSKU(ctx context.Context, sku string) (*stock.SKU, error) {
	outs, err := t.retryAll(ctx, 1, func(int) ledger.Request { return &ledger.GetSKU{SKU: sku} })
	if err == nil && outs[0].Code != stock.OK {
		err = fmt.Errorf("refused with %v", outs[0].Code)
	}
	return outs[0].SKU, err
}

// Counters implements Target.
func (t *InProcess) Counters(ctx context.Context, sku string) (sale.Counters, error) {
	s, err := t.readSKU(ctx, sku)
	if err != nil {
		return sale.Counters{}, err
	}
	return sale.CountersOf(s), nil
}

// Resolve implements Target.
func (t *InProcess) Resolve(ctx context.Context, o sale.Order) (sale.Reply, error) {
	outs, err := t.retryAll(ctx, 1, func(int) ledger.Request {
		return &ledger.Fence{Meta: ledger.Meta{Key: o.Key}, SKU: o.SKU}
	})
	r := sale.ReplyOf(&outs[0])
	if err == nil && r.Status == sale.Refused {
		err = fmt.Errorf("fence refused with %s", r.Reason)
	}
	return r, err
}

// Update pays, cancels or returns an order.
func (t *InProcess) Update(ctx context.Context, u sale.Update) sale.Reply {
	id, ok := stock.ParseOrderID(u.ID)
	ctx = t.callContext(ctx)
	switch {
	case !ok:
		return refused(stock.OrderNotFound.String())
	case u.Step == sale.Pay:
		return t.do(ctx, &ledger.Confirm{Order: id, PaymentID: u.Payment})
	case u.Step == sale.Cancel:
		return t.do(ctx, &ledger.Cancel{Order: id})
	}
	return t.do(ctx, &ledger.Return{Meta: ledger.Meta{Key: u.Order.Key}, Order: id, Restock: true})
}

// Sources implements Target.
func (t *InProcess) Sources(ctx context.Context, skus []string) []sale.Source {
	memory := sale.Source{Name: "leader", Payments: true, Orders: func(visit func(sale.Record)) error {
		visit = serialized(visit)
		return parallel(ctx, len(skus), func(ctx context.Context, i int) error { return t.readOrders(ctx, skus[i], visit) })
	}}
	if t.opts.Sink == "none" {
		return []sale.Source{memory}
	}
	return []sale.Source{memory, {Name: "storage", Orders: func(visit func(sale.Record)) error {
		return t.readSinks(ctx, skus, visit)
	}}}
}

// readOrders relies on two facts: a SKU numbers its orders without gaps, except for rare fences and
// aborted carts, and orders stay in memory for the retention period, which is longer than a run.
func (t *InProcess) readOrders(ctx context.Context, sku string, visit func(sale.Record)) error {
	s, err := t.readSKU(ctx, sku)
	if err != nil {
		return err
	}
	issuer, partition := t.issuer(), stock.PartitionOf(sku)
	for first, n := 1, 16; ; first, n = first+n, min(4*n, 4096) {
		outs, err := t.retryAll(ctx, n, func(i int) ledger.Request {
			return &ledger.GetOrder{Order: stock.OrderID{Issuer: issuer, Partition: partition, SKU: s.Number, Counter: uint64(first + i)}}
		})
		if err != nil {
			return err
		}
		for i := range outs {
			if outs[i].Code == stock.OK {
				visit(sale.RecordOf(outs[i].Order))
			}
		}
		if !slices.ContainsFunc(outs[n/2:], func(out stock.Outcome) bool { return out.Code == stock.OK }) {
			return nil
		}
	}
}

// readSinks reads the stored orders. With SQLite every node has a complete copy, and each node's
// file is read for a share of the SKUs.
func (t *InProcess) readSinks(ctx context.Context, skus []string, visit func(sale.Record)) error {
	sinks := []string{t.opts.Sink}
	if t.opts.Sink == "sqlite" {
		sinks = nil
		for i := range min(len(t.configs), len(skus)) {
			sinks = append(sinks, filepath.Join(t.configs[i].DataDir, "orders.db"))
		}
	}
	for i, sink := range sinks {
		share := skus[i*len(skus)/len(sinks) : (i+1)*len(skus)/len(sinks)]
		positions, err := readEach(ctx, share, func(ctx context.Context, sku string) (position, error) {
			s, err := t.readSKU(ctx, sku)
			if err != nil {
				return position{}, err
			}
			return position{t.nodes[0].Load().ShardOf(sku), s.Version}, nil
		})
		if err != nil {
			return err
		}
		if err := readSink(ctx, sink, positions, visit); err != nil {
			return err
		}
	}
	return nil
}
