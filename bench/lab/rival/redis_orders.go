package rival

import (
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/redis/go-redis/v9"

	"holdfast/bench/adapter"
	"holdfast/bench/load"
	"holdfast/bench/sale"
)

//go:embed orders.lua
var ordersScript string

const (
	sweepInterval = 50 * time.Millisecond
	maxSweep      = 256 // holds that one call ends; other clients wait meanwhile
)

// RedisOrders is Redis with carts, payments, cancellations, returns and expiring holds. It is a
// separate target, so that plain orders keep their shorter script. Each request is one call of
// orders.lua, and a goroutine ends the holds that are due. Optional lines, and variants in carts,
// are not supported.
//
// The client computes deadlines, which saves the server that work.
// Create must therefore not run concurrently with other calls.
type RedisOrders struct {
	*Redis
	specs     map[string]sale.SKU
	stopSweep func() error
}

// OpenRedisOrders is like OpenRedis.
func OpenRedisOrders(ctx context.Context, url string, opts Options) (*RedisOrders, error) {
	r, err := openRedis(ctx, url, opts, ordersScript)
	if err != nil {
		return nil, err
	}
	t := &RedisOrders{Redis: r, specs: make(map[string]sale.SKU)}
	// The sweep does not wait for the replicas, because no reply depends on an expiry alone.
	t.stopSweep = startSweep(ctx, func(ctx context.Context) (int64, error) {
		cmd := t.step(ctx, "expire", time.Now().UnixMilli(), maxSweep)
		err := t.client.Process(ctx, cmd)
		return cmd.Val(), err
	})
	return t, nil
}

// expireFunc ends up to maxSweep holds that are due.
type expireFunc func(context.Context) (ended int64, err error)

// startSweep calls expire regularly until it fails or stop is called, which returns that failure.
func startSweep(ctx context.Context, expire expireFunc) (stop func() error) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	swept := make(chan error, 1)
	go func() { swept <- sweep(ctx, expire) }()
	return func() error {
		cancel()
		return <-swept
	}
}

func sweep(ctx context.Context, expire expireFunc) (err error) {
	for load.Sleep(ctx, sweepInterval) {
		for ended := int64(maxSweep); ended == maxSweep; {
			ended, err = expire(ctx)
			if err != nil && ctx.Err() == nil {
				return fmt.Errorf("end the holds that are due: %w", err)
			}
		}
	}
	return nil
}

// Close implements adapter.Target.
func (t *RedisOrders) Close() error {
	err := t.stopSweep()
	return errors.Join(err, t.Redis.Close())
}

// Create implements adapter.Target.
func (t *RedisOrders) Create(ctx context.Context, skus []sale.SKU) error {
	for _, s := range skus {
		t.specs[s.Name] = s
	}
	return t.Redis.Create(ctx, skus)
}

// step returns the call of a function of orders.lua.
func (t *RedisOrders) step(ctx context.Context, args ...any) *redis.IntCmd {
	return redis.NewIntCmd(ctx, append([]any{"evalsha", t.scriptSHA, 0, t.prefix}, args...)...)
}

// unitsOf returns the quantity of each SKU as a JSON object.
func unitsOf(lines ...sale.Line) []byte {
	units := make(map[string]int64)
	for _, line := range lines {
		units[line.SKU] += line.Qty
	}
	text, _ := json.Marshal(units) // cannot fail for this type
	return text
}

func (t *RedisOrders) placement(ctx context.Context, o sale.Order, lines ...sale.Line) *redis.IntCmd {
	var deadline int64
	if ttl := t.specs[o.SKU].HoldTTL; ttl > 0 {
		deadline = time.Now().Add(ttl).UnixMilli()
	}
	if o.Variant != "" {
		return t.step(ctx, "place", o.SKU, o.Key, o.User, unitsOf(lines...), deadline, o.Variant)
	}
	return t.step(ctx, "place", o.SKU, o.Key, o.User, unitsOf(lines...), deadline)
}

// request sends one command about the order with the given ID.
func (t *RedisOrders) request(ctx context.Context, id string, cmd *redis.IntCmd) sale.Reply {
	replicated := t.run(ctx, cmd)
	return redisReply(cmd, id, replicated)
}

// Place implements adapter.Target.
func (t *RedisOrders) Place(ctx context.Context, orders []sale.Order, replies []sale.Reply) {
	t.placeWith(ctx, orders, replies, func(o *sale.Order) *redis.IntCmd {
		return t.placement(ctx, *o, sale.Line{SKU: o.SKU, Qty: o.Qty})
	})
}

// Update pays, cancels or returns an order.
func (t *RedisOrders) Update(ctx context.Context, u sale.Update) sale.Reply {
	switch sku := u.Order.SKU; u.Step {
	case sale.Pay:
		return t.request(ctx, u.ID, t.step(ctx, "pay", sku, u.ID, u.Revision, u.Payment))
	case sale.Cancel:
		return t.request(ctx, u.ID, t.step(ctx, "release", sku, u.ID, "held", "cancelled"))
	default:
		return t.request(ctx, u.ID, t.step(ctx, "release", sku, u.ID, "confirmed", "returned"))
	}
}

// Carts returns the target's interface for carts.
func (t *RedisOrders) Carts() adapter.Carts { return redisCarts{t} }

// redisCarts accepts all lines of a request or none, so a reply's lines are the requested ones.
type redisCarts struct{ *RedisOrders }

// Place implements adapter.Carts.
func (c redisCarts) Place(ctx context.Context, cart sale.Cart) (sale.Reply, []sale.Line) {
	return c.request(ctx, cart.Key, c.placement(ctx, cart.Order(), cart.Lines...)), cart.Lines
}

// Change implements adapter.Carts.
func (c redisCarts) Change(ctx context.Context, change sale.Change) (sale.Reply, []sale.Line) {
	cmd := c.step(ctx, "change", change.Order.SKU, change.ID, change.Revision, unitsOf(change.Lines...))
	return c.request(ctx, change.ID, cmd), change.Lines
}

// Resolve implements adapter.Target.
func (t *RedisOrders) Resolve(ctx context.Context, o sale.Order) (sale.Reply, error) {
	cmd := t.step(ctx, "resolve", o.SKU, o.Key, o.User)
	err := t.client.Process(ctx, cmd)
	if cmd.Val() > 0 {
		return sale.Reply{Status: sale.Accepted, ID: o.Key}, err
	}
	return adapter.Fenced, err
}

// Counters implements adapter.Target. The script changes only a variant's counters, not its SKU's.
func (t *RedisOrders) Counters(ctx context.Context, sku string) (sale.Counters, error) {
	c, err := t.Redis.Counters(ctx, sku)
	if err != nil {
		return c, err
	}
	variants, err := t.VariantCounters(ctx, []string{sku})
	for _, v := range variants {
		c.Available -= v.Held + v.Sold
		c.Held += v.Held
		c.Sold += v.Sold
	}
	return c, err
}

// VariantCounters returns the counters of all variants of the SKUs.
func (t *RedisOrders) VariantCounters(ctx context.Context, skus []string) (map[sale.Item]sale.Counters, error) {
	counters := make(map[sale.Item]sale.Counters)
	for _, sku := range skus {
		for _, v := range t.specs[sku].Variants {
			fields, err := t.client.Do(ctx, "hmget", t.key(sku, "sku"), "available"+v.Name, "sold"+v.Name).Int64Slice()
			if err != nil {
				return nil, err
			}
			c := sale.Counters{Stock: v.Stock, Available: fields[0], Sold: fields[1]}
			c.Held = c.Stock - c.Available - c.Sold
			counters[sale.Item{SKU: sku, Variant: v.Name}] = c
		}
	}
	return counters, nil
}

// Sources implements adapter.Target.
func (t *RedisOrders) Sources(ctx context.Context, skus []string) []sale.Source {
	return []sale.Source{{Name: "redis", Payments: true, Orders: func(visit func(sale.Record)) error {
		return t.scanOrders(ctx, skus, func(_, key, text string) error { return visitOrder(key, text, visit) })
	}}}
}

// visitOrder presents a stored order as the audit expects it.
func visitOrder(key, text string, visit func(sale.Record)) error {
	var o struct {
		State, User, Payment, Variant string
		Units                         map[string]int64
		Revision                      int64
	}
	if err := json.Unmarshal([]byte(text), &o); err != nil {
		return err
	}
	var lines []sale.Line
	for sku, qty := range o.Units {
		line := sale.Line{SKU: sku, Variant: o.Variant, Qty: qty}
		if o.State == "returned" {
			line.Returned = qty
		}
		lines = append(lines, line)
	}
	visit(sale.Record{ID: key, Key: key, User: o.User, State: o.State, Payment: o.Payment, Revision: o.Revision}.WithLines(lines))
	return nil
}
