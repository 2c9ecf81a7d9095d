package target

import (
	"cmp"
	"context"
	"crypto/rand"
	_ "embed"
	"errors"
	"fmt"
	"net"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"holdfast/stock/sale"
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

// Redis sells with a Lua script on a Redis primary. An order's ID is its key, and its state is
// always held.
type Redis struct {
	client      *redis.Client
	server      server
	replicas    []server   // if there are any, each pipeline ends with WAIT 1
	pipeliner   *pipeliner // set if Options.AutoPipeline
	about       About
	prefix      string // separates this run's keys from other data
	placeSHA    string
	skus        []sale.SKU
	waitTimeout time.Duration
}

// OpenRedis connects to a server. If url is empty, it starts a server that syncs its append-only
// file before every reply.
func OpenRedis(ctx context.Context, url string, opts Options) (*Redis, error) {
	t := &Redis{prefix: "holdfast-bench:" + rand.Text() + ":", waitTimeout: callTimeout}
	if err := t.open(ctx, url, opts); err != nil {
		return nil, errors.Join(err, t.Close())
	}
	return t, nil
}

func (t *Redis) open(ctx context.Context, url string, opts Options) (err error) {
	if url != "" && opts.Replicated {
		return errReplicasNeedOwnServer
	}
	if url == "" {
		addr, err := startRedis(ctx, &t.server, opts.Dir)
		if err != nil {
			return err
		}
		url = "redis://" + addr
	}
	o, err := redis.ParseURL(url)
	if err != nil {
		return err
	}
	if opts.AutoPipeline {
		t.pipeliner = &pipeliner{send: t.send}
		opts.Connections = opts.Connections/maxPipeline + 2
	}
	t.client = newRedisClient(o, opts.Connections)
	if opts.Replicated {
		if err := t.startReplicas(ctx, opts.Dir); err != nil {
			return fmt.Errorf("start replicas: %w", err)
		}
	}
	t.placeSHA, err = t.client.ScriptLoad(ctx, placeScript).Result()
	if err != nil {
		return fmt.Errorf("load script: %w", err)
	}
	if err := t.fillPool(ctx, opts.Connections); err != nil {
		return fmt.Errorf("open connections: %w", err)
	}
	return t.describe(ctx)
}

// fillPool keeps the cost of connecting out of the measurement.
func (t *Redis) fillPool(ctx context.Context, connections int) (err error) {
	conns := make([]*redis.Conn, connections)
	for i := range conns {
		conns[i] = t.client.Conn()
		// Close returns the connection to the pool.
		defer func() { err = errors.Join(err, conns[i].Close()) }()
	}
	return parallel(ctx, connections, func(ctx context.Context, i int) error { return conns[i].Ping(ctx).Err() })
}

func startRedis(ctx context.Context, s *server, dir string, options ...string) (addr string, err error) {
	program, err := findProgram("redis-server", "redis-server", "")
	if err != nil {
		return "", err
	}
	if err := s.makeDir(dir, ""); err != nil {
		return "", err
	}
	// A replica is ready when it has the primary's data and has written its first append-only file.
	ready := func(ctx context.Context, addr string) error {
		conn, err := net.Dial("tcp", addr) // The Redis client would log each failure.
		if err != nil {
			return err
		}
		_ = conn.Close() // never used
		c := newRedisClient(&redis.Options{Addr: addr}, 1)
		info, err := c.Info(ctx, "replication", "persistence").Result()
		for _, busy := range []string{"master_link_status:down", "aof_rewrite_in_progress:1", "aof_rewrite_scheduled:1"} {
			if strings.Contains(info, busy) {
				err = errors.New(busy)
			}
		}
		return errors.Join(err, c.Close())
	}
	args := []string{
		program, "--bind", "127.0.0.1", "--save", "", "--appendonly", "yes", "--appendfsync", "always",
		"--auto-aof-rewrite-percentage", "0",
		"--repl-diskless-sync", "no", // a diskless sync starts late
	}
	return s.start(ctx, ready, slices.Concat(args, options, []string{"--port"})...)
}

func (t *Redis) startReplicas(ctx context.Context, dir string) error {
	host, port, _ := net.SplitHostPort(t.client.Options().Addr)
	t.replicas = make([]server, 2)
	return parallel(ctx, len(t.replicas), func(ctx context.Context, i int) error {
		_, err := startRedis(ctx, &t.replicas[i], dir, "--replicaof", host, port)
		return err
	})
}

// newRedisClient disables retries, and client features that would only slow Redis down.
func newRedisClient(o *redis.Options, connections int) *redis.Client {
	const timeout = 3 * callTimeout
	o.PoolSize, o.MaxActiveConns = connections, connections
	o.PipelinePoolSize = -1 // pipelines use the same pool
	// Few connections carry long pipelines; many connections carry single orders.
	o.ReadBufferSize = min(max(2<<20/max(connections, 1), 4<<10), 128<<10)
	o.WriteBufferSize = o.ReadBufferSize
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
	if n := info.Item("Replication", "connected_slaves"); len(t.replicas) > 0 {
		durability = "2 of 3 nodes (WAIT 1), each with appendfsync " + fsync
	} else if n != "" && n != "0" {
		durability += "; " + n + " asynchronous replicas"
	} else {
		durability += "; no replica"
	}
	nodes := 1 + len(t.replicas)
	t.about = About{Name: "redis", Version: info.Item("Server", "redis_version"), Durability: durability, Replicas: nodes, Nodes: nodes}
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
	if t.pipeliner != nil && len(orders) == 1 {
		replies[0] = t.pipeliner.place(ctx, orders[0])
	} else {
		t.send(ctx, orders, replies)
	}
}

// send needs one round trip. WAIT covers only the writes on the same connection, so it is the last
// command of the same pipeline.
func (t *Redis) send(ctx context.Context, orders []sale.Order, replies []sale.Reply) {
	var wait *redis.IntCmd
	if len(t.replicas) > 0 {
		wait = redis.NewIntCmd(ctx, "wait", 1, t.waitTimeout.Milliseconds())
	}
	cmds := make([]*redis.IntCmd, len(orders))
	for i, o := range orders {
		cmds[i] = redis.NewIntCmd(ctx, "evalsha", t.placeSHA, 3,
			t.key(o.SKU, "sku"), t.key(o.SKU, "users"), t.key(o.SKU, "orders"), o.Key, o.User, o.Qty)
	}
	// Each command records its own error.
	if len(cmds) == 1 && wait == nil {
		_ = t.client.Process(ctx, cmds[0])
	} else {
		pipe := t.client.Pipeline()
		for _, cmd := range cmds {
			_ = pipe.Process(ctx, cmd)
		}
		if wait != nil {
			_ = pipe.Process(ctx, wait)
		}
		_, _ = pipe.Exec(ctx)
	}
	for i, cmd := range cmds {
		switch code, err := cmd.Result(); {
		case err != nil || code == 0:
			replies[i] = redisFailure(err)
		case code > 0 && wait != nil && wait.Val() < 1:
			replies[i] = unknown("not_replicated")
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
	for i := range t.replicas {
		err = errors.Join(err, t.replicas[i].close())
	}
	return errors.Join(err, t.client.Close(), t.server.close())
}

// maxPipeline is the size at which a pipeline leaves without waiting, as in client.
const maxPipeline = 256

// pipeliner gives Redis the same grouping as client: orders gather while a pipeline is in
// flight, and then leave together. The AutoPipeliner of go-redis would send WAIT on another
// connection, where it covers none of the orders.
type pipeliner struct {
	send func(context.Context, []sale.Order, []sale.Reply)

	mu      sync.Mutex // guards the fields below
	next    *pipeline
	senders int
}

type pipeline struct {
	orders  []sale.Order
	replies []sale.Reply
	done    chan struct{}
}

// place must get the same context from all callers.
func (p *pipeliner) place(ctx context.Context, o sale.Order) sale.Reply {
	p.mu.Lock()
	if p.next == nil {
		p.next = &pipeline{done: make(chan struct{})}
	}
	own, i := p.next, len(p.next.orders)
	own.orders = append(own.orders, o)
	if p.senders == 0 || len(own.orders) == maxPipeline {
		p.next = nil
		p.senders++
		go p.drain(ctx, own)
	}
	p.mu.Unlock()
	<-own.done
	return own.replies[i]
}

// drain sends a pipeline. The last sender in flight continues with the orders that gathered.
func (p *pipeliner) drain(ctx context.Context, next *pipeline) {
	for next != nil {
		next.replies = make([]sale.Reply, len(next.orders))
		p.send(ctx, next.orders, next.replies)
		close(next.done)
		runtime.Gosched() // lets the woken callers order again
		p.mu.Lock()
		next = nil
		if p.senders == 1 {
			next, p.next = p.next, nil
		}
		if next == nil {
			p.senders--
		}
		p.mu.Unlock()
	}
}
