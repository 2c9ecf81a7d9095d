package target

import (
	"cmp"
	"context"
	"crypto/rand"
	_ "embed"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"holdfast/bench/sale"
)

var (
	//go:embed place.lua
	placeScript string
	//go:embed resolve.lua
	resolveScript string
)

// redisRefusals maps the negative return codes of place.lua. Positive codes mean accepted.
var redisRefusals = map[int64]string{
	-1: "sold_out",
	-2: "insufficient_stock",
	-3: "limit_exceeded",
	-4: "fenced",
	-5: "idempotency_key_reused",
	-6: "sku_not_found",
}

// redisNotExecuted lists the errors that Redis returns before it runs a script.
var redisNotExecuted = []string{
	"NOSCRIPT", "LOADING", "BUSY", "OOM", "READONLY", "NOAUTH", "NOPERM", "MASTERDOWN", "MISCONF",
}

// Redis sells with a Lua script on a single Redis server. An order's ID is its key, and its state
// is always held.
type Redis struct {
	client   *redis.Client
	server   server
	about    About
	prefix   string // separates this run's keys from other data
	placeSHA string
	skus     []sale.SKU
}

// OpenRedis connects to a server. If url is empty, it starts a server that syncs its append-only
// file before every reply.
func OpenRedis(ctx context.Context, url string, opts Options) (*Redis, error) {
	t := &Redis{prefix: "holdfast-bench:" + rand.Text() + ":"}
	if err := t.open(ctx, url, opts); err != nil {
		return nil, errors.Join(err, t.Close())
	}
	return t, nil
}

func (t *Redis) open(ctx context.Context, url string, opts Options) (err error) {
	if url == "" {
		if url, err = t.startServer(ctx, opts.Dir); err != nil {
			return err
		}
	}
	o, err := redis.ParseURL(url)
	if err != nil {
		return err
	}
	t.client = newRedisClient(o, opts.Connections)
	if t.placeSHA, err = t.client.ScriptLoad(ctx, placeScript).Result(); err != nil {
		return fmt.Errorf("load script: %w", err)
	}
	return t.describe(ctx)
}

func (t *Redis) startServer(ctx context.Context, dir string) (url string, err error) {
	program, err := findProgram("redis-server", "redis-server", "")
	if err != nil {
		return "", err
	}
	if err := t.server.makeDir(dir, ""); err != nil {
		return "", err
	}
	ping := func(ctx context.Context, addr string) error {
		c := newRedisClient(&redis.Options{Addr: addr}, 1)
		return errors.Join(c.Ping(ctx).Err(), c.Close())
	}
	addr, err := t.server.start(ctx, ping, program, "--bind", "127.0.0.1", "--save", "", "--appendonly", "yes",
		"--appendfsync", "always", "--auto-aof-rewrite-percentage", "0", "--port")
	return "redis://" + addr, err
}

// newRedisClient disables retries, and client features that would only slow Redis down.
func newRedisClient(o *redis.Options, connections int) *redis.Client {
	const timeout = 3 * callTimeout
	o.PoolSize, o.PipelinePoolSize, o.MaxActiveConns = connections, connections, 2*connections
	o.MaxRetries = -1
	o.ReadTimeout, o.WriteTimeout, o.PoolTimeout = timeout, timeout, timeout
	o.ContextTimeoutEnabled = true
	o.DisableIdentity, o.Protocol = true, 2 // RESP3 checks every reply for push messages
	o.MaintNotificationsConfig = &maintnotifications.Config{Mode: maintnotifications.ModeDisabled}
	return redis.NewClient(o)
}

func (t *Redis) describe(ctx context.Context) error {
	info := t.client.InfoMap(ctx)
	fsync := t.client.ConfigGet(ctx, "appendfsync").Val()["appendfsync"] // CONFIG may be disabled
	durability := "append-only file, appendfsync " + cmp.Or(fsync, "unknown")
	if info.Item("Persistence", "aof_enabled") != "1" {
		durability = "none: no append-only file"
	} else if fsync == "always" {
		durability = "fsync on 1 node (appendfsync always)"
	}
	if n := info.Item("Replication", "connected_slaves"); n != "" && n != "0" {
		durability += "; " + n + " asynchronous replicas"
	} else {
		durability += "; no replica"
	}
	t.about = About{Name: "redis", Version: info.Item("Server", "redis_version"), Durability: durability, Replicas: 1, Nodes: 1}
	return info.Err()
}

// About implements Target.
func (t *Redis) About() About { return t.about }

func (t *Redis) key(sku, table string) string { return t.prefix + "{" + sku + "}:" + table }

// Create implements Target.
func (t *Redis) Create(ctx context.Context, skus []sale.SKU) error {
	t.skus = append(t.skus, skus...)
	pipe := t.client.Pipeline()
	for _, s := range skus {
		pipe.HSet(ctx, t.key(s.Name, "sku"), "stock", s.Stock, "available", s.Stock, "limit", s.LimitPerUser)
	}
	_, err := pipe.Exec(ctx)
	return err
}

// Place implements Target. A batch is one pipeline.
func (t *Redis) Place(ctx context.Context, orders []sale.Order, replies []sale.Reply) {
	cmds := make([]*redis.IntCmd, len(orders))
	for i, o := range orders {
		cmds[i] = redis.NewIntCmd(ctx, "evalsha", t.placeSHA, 3,
			t.key(o.SKU, "sku"), t.key(o.SKU, "users"), t.key(o.SKU, "orders"), o.Key, o.User, o.Qty)
	}
	// Each command records its own error.
	if len(cmds) == 1 {
		_ = t.client.Process(ctx, cmds[0])
	} else {
		pipe := t.client.Pipeline()
		for _, cmd := range cmds {
			_ = pipe.Process(ctx, cmd)
		}
		_, _ = pipe.Exec(ctx)
	}
	for i, cmd := range cmds {
		switch code, err := cmd.Result(); {
		case err != nil || code == 0:
			replies[i] = redisFailure(err)
		case code > 0:
			replies[i] = sale.Reply{Status: sale.Accepted, ID: orders[i].Key}
		default:
			replies[i] = refused(redisRefusals[code])
		}
	}
}

func redisFailure(err error) sale.Reply {
	if errors.Is(err, redis.ErrPoolTimeout) || errors.Is(err, redis.ErrPoolExhausted) || errors.Is(err, redis.ErrClosed) {
		return failed("overloaded")
	}
	serverErr, ok := errors.AsType[redis.Error](err)
	if !ok {
		return unknown("connection")
	}
	if code, _, _ := strings.Cut(serverErr.Error(), " "); slices.Contains(redisNotExecuted, code) {
		return failed(strings.ToLower(code))
	}
	return unknown("server")
}

// Resolve implements Target.
func (t *Redis) Resolve(ctx context.Context, o sale.Order) (sale.Reply, error) {
	code, err := t.client.Eval(ctx, resolveScript, []string{t.key(o.SKU, "orders")}, o.Key, o.User, o.Qty).Int()
	if code > 0 {
		return sale.Reply{Status: sale.Accepted, ID: o.Key}, err
	}
	return fenced, err
}

// Counters implements Target.
func (t *Redis) Counters(ctx context.Context, sku string) (sale.Counters, error) {
	stock, err := t.client.HGet(ctx, t.key(sku, "sku"), "stock").Int64()
	if err != nil {
		return sale.Counters{}, err
	}
	available, err := t.client.HGet(ctx, t.key(sku, "sku"), "available").Int64()
	return sale.Counters{Stock: stock, Available: available, Held: stock - available}, err
}

// Sources implements Target.
func (t *Redis) Sources(ctx context.Context, skus []string) []sale.Source {
	return []sale.Source{{Name: "redis", Orders: func(visit func(sale.Record)) error {
		for _, sku := range skus {
			if err := t.readOrders(ctx, sku, visit); err != nil {
				return err
			}
		}
		return nil
	}}}
}

func (t *Redis) readOrders(ctx context.Context, sku string, visit func(sale.Record)) error {
	seen := make(map[string]bool) // HSCAN may return a field twice
	it := t.client.HScan(ctx, t.key(sku, "orders"), 0, "", 1000).Iterator()
	for it.Next(ctx) {
		key := it.Val()
		if !it.Next(ctx) || seen[key] || it.Val() == "fenced" {
			continue
		}
		seen[key] = true
		units, user, _ := strings.Cut(it.Val(), " ")
		qty, err := strconv.ParseInt(units, 10, 64)
		if err != nil {
			return fmt.Errorf("order %s of %s: %w", key, sku, err)
		}
		visit(sale.Record{ID: key, Key: key, SKU: sku, User: user, Qty: qty, State: "held"})
	}
	return it.Err()
}

// Close stops the temporary server, or deletes this run's keys from an existing server.
func (t *Redis) Close() (err error) {
	if t.client == nil {
		return t.server.close()
	}
	if !t.server.started() {
		ctx, pipe := context.Background(), t.client.Pipeline()
		for _, s := range t.skus {
			pipe.Unlink(ctx, t.key(s.Name, "sku"), t.key(s.Name, "users"), t.key(s.Name, "orders"))
		}
		_, err = pipe.Exec(ctx)
	}
	return errors.Join(err, t.client.Close(), t.server.close())
}
