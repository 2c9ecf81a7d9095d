package rival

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

	"holdfast/bench/adapter"
	"holdfast/bench/fleet"
	"holdfast/bench/sale"
)

var (
	//go:embed place.lua
	placeScript string
	//go:embed resolve.lua
	resolveScript string
)

// redisRefusals maps the negative return codes of the scripts. Positive codes mean accepted.
var redisRefusals = map[int64]string{
	-1: "sold_out",
	-2: "insufficient_stock",
	-3: "limit_exceeded",
	-4: "fenced",
	-5: "idempotency_key_reused",
	-6: "sku_not_found",
	-7: "invalid_state",
	-8: "revision_mismatch",
}

// redisNotExecuted lists the errors that Redis returns before it runs a script.
var redisNotExecuted = []string{
	"NOSCRIPT", "LOADING", "BUSY", "OOM", "READONLY", "NOAUTH", "NOPERM", "MASTERDOWN", "MISCONF",
}

// Redis sells with a Lua script on a Redis or Valkey primary. An order's ID is its key, and its
// state is always held.
type Redis struct {
	client      *redis.Client
	server      server
	replicas    []server   // if there are any, each pipeline ends by waiting for one
	waitAOF     bool       // the server has WAITAOF, which also waits for the replica's fsync
	pipeliner   *pipeliner // set if Options.AutoPipeline
	about       adapter.About
	prefix      string // separates this run's keys from other data
	scriptSHA   string
	skus        []sale.SKU
	waitTimeout time.Duration
}

// OpenRedis connects to a server. If url is empty, it starts a server that syncs its append-only
// file before every reply.
func OpenRedis(ctx context.Context, url string, opts Options) (*Redis, error) {
	return openRedis(ctx, url, opts, placeScript)
}

func openRedis(ctx context.Context, url string, opts Options, script string) (*Redis, error) {
	t := &Redis{prefix: "holdfast-bench:" + rand.Text() + ":", waitTimeout: adapter.CallTimeout}
	if err := t.open(ctx, url, opts, script); err != nil {
		return nil, errors.Join(err, t.Close())
	}
	return t, nil
}

func (t *Redis) open(ctx context.Context, url string, opts Options, script string) (err error) {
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
	t.client = newRedisClient(o, opts.Connections+1) // one for the sweep of RedisOrders
	if opts.Replicated {
		if err := t.startReplicas(ctx, opts.Dir); err != nil {
			return fmt.Errorf("start replicas: %w", err)
		}
	}
	t.scriptSHA, err = t.client.ScriptLoad(ctx, script).Result()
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
	return adapter.Parallel(ctx, connections, func(ctx context.Context, i int) error { return conns[i].Ping(ctx).Err() })
}

func startRedis(ctx context.Context, s *server, dir string, options ...string) (addr string, err error) {
	// Every Valkey has WAITAOF, whereas Redis has it only since 7.2.
	program, err := fleet.FindProgram("valkey-server", "valkey-server", "")
	if err != nil {
		program, err = fleet.FindProgram("redis-server", "redis-server", "")
	}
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
	known, err := t.client.Do(ctx, "command", "info", "waitaof").Slice()
	if err != nil {
		return err
	}
	t.waitAOF = len(known) == 1 && known[0] != nil
	host, port, _ := net.SplitHostPort(t.client.Options().Addr)
	t.replicas = make([]server, 2)
	return adapter.Parallel(ctx, len(t.replicas), func(ctx context.Context, i int) error {
		_, err := startRedis(ctx, &t.replicas[i], dir, "--replicaof", host, port)
		return err
	})
}

// newRedisClient disables retries, and client features that would only slow Redis down.
func newRedisClient(o *redis.Options, connections int) *redis.Client {
	const timeout = 3 * adapter.CallTimeout
	o.PoolSize = connections
	o.MaxActiveConns = connections
	o.PipelinePoolSize = -1 // pipelines use the same pool
	// Few connections carry long pipelines; many connections carry single orders.
	o.ReadBufferSize = min(max(2<<20/max(connections, 1), 4<<10), 128<<10)
	o.WriteBufferSize = o.ReadBufferSize
	o.MaxRetries = -1
	o.ReadTimeout = timeout
	o.WriteTimeout = timeout
	o.PoolTimeout = timeout
	o.ContextTimeoutEnabled = true
	o.DisableIdentity = true
	o.Protocol = 2 // RESP3 checks every reply for push messages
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
	unsynced := len(t.replicas) > 0 && !t.waitAOF
	switch n := info.Item("Replication", "connected_slaves"); {
	case t.waitAOF:
		durability = "fsync on 2 of 3 nodes (WAITAOF 1 1)"
	case unsynced:
		durability = "fsync on 1 node, received by a second (WAIT 1)"
	case n != "" && n != "0":
		durability += "; " + n + " asynchronous replicas"
	default:
		durability += "; no replica"
	}
	version := "Redis " + info.Item("Server", "redis_version")
	if v := info.Item("Server", "valkey_version"); v != "" {
		version = "Valkey " + v
	}
	nodes := 1 + len(t.replicas)
	t.about = adapter.About{Name: "redis", Version: version, Durability: durability, UnsyncedReplica: unsynced, Replicas: nodes, Nodes: nodes}
	return info.Err()
}

// About implements adapter.Target.
func (t *Redis) About() adapter.About { return t.about }

func (t *Redis) key(sku, table string) string { return t.prefix + "{" + sku + "}:" + table }

// Create implements adapter.Target.
func (t *Redis) Create(ctx context.Context, skus []sale.SKU) error {
	t.skus = append(t.skus, skus...)
	pipe := t.client.Pipeline()
	for _, s := range skus {
		pipe.HSet(ctx, t.key(s.Name, "sku"), "stock", s.Stock, "available", s.Stock, "sold", 0, "limit", s.LimitPerUser)
		for _, v := range s.Variants {
			pipe.HSet(ctx, t.key(s.Name, "sku"), "available"+v.Name, v.Stock, "sold"+v.Name, 0)
		}
	}
	_, err := pipe.Exec(ctx)
	return err
}

// Place implements adapter.Target. A batch is one pipeline.
func (t *Redis) Place(ctx context.Context, orders []sale.Order, replies []sale.Reply) {
	var sku string
	var keys [3]any // of sku; built once for each run of orders with the same SKU
	t.placeWith(ctx, orders, replies, func(o *sale.Order) *redis.IntCmd {
		if keys[0] == nil || o.SKU != sku {
			sku = o.SKU
			keys = [3]any{t.key(o.SKU, "sku"), t.key(o.SKU, "users"), t.key(o.SKU, "orders")}
		}
		return redis.NewIntCmd(ctx, "evalsha", t.scriptSHA, 3, keys[0], keys[1], keys[2], o.Key, o.User, o.Qty)
	})
}

func (t *Redis) placeWith(ctx context.Context, orders []sale.Order, replies []sale.Reply, command func(*sale.Order) *redis.IntCmd) {
	cmds := make([]*redis.IntCmd, len(orders))
	for i := range orders {
		cmds[i] = command(&orders[i])
	}
	replicated := t.run(ctx, cmds...)
	for i, cmd := range cmds {
		replies[i] = redisReply(cmd, orders[i].Key, replicated)
	}
}

// run is like send, but a single command may share a pipeline with concurrent ones.
func (t *Redis) run(ctx context.Context, cmds ...*redis.IntCmd) (replicated bool) {
	if t.pipeliner != nil && len(cmds) == 1 {
		return t.pipeliner.run(ctx, cmds[0])
	}
	return t.send(ctx, cmds)
}

// send runs the commands in one round trip; each records its result. It returns false if there are
// replicas and none has acknowledged the writes. WAIT and WAITAOF cover only the writes on the same
// connection, so they end the same pipeline.
func (t *Redis) send(ctx context.Context, cmds []*redis.IntCmd) (replicated bool) {
	if len(cmds) == 1 && len(t.replicas) == 0 {
		_ = t.client.Process(ctx, cmds[0])
		return true
	}
	pipe := t.client.Pipeline()
	for _, cmd := range cmds {
		_ = pipe.Process(ctx, cmd)
	}
	if len(t.replicas) == 0 {
		_, _ = pipe.Exec(ctx)
		return true
	}
	wait := pipe.Do(ctx, "wait", 1, t.waitTimeout.Milliseconds())
	if !t.waitAOF {
		_, _ = pipe.Exec(ctx)
		received, _ := wait.Int64()
		return received > 0
	}
	// WAITAOF alone would take a second: the replica reports its offsets before its fsync, and then
	// only once a second. After WAIT, the fsync is over, and WAITAOF requests a new report.
	wait = pipe.Do(ctx, "waitaof", 1, 1, t.waitTimeout.Milliseconds())
	_, _ = pipe.Exec(ctx)
	synced, _ := wait.Int64Slice() // on the primary and on replicas
	return len(synced) == 2 && synced[0] > 0 && synced[1] > 0
}

// redisReply classifies the result of a script that was called for the order with the given ID.
func redisReply(cmd *redis.IntCmd, id string, replicated bool) sale.Reply {
	switch code, err := cmd.Result(); {
	case err != nil || code == 0:
		return redisFailure(err)
	case code > 0 && !replicated:
		return adapter.Unknown("not_replicated")
	case code > 0:
		return sale.Reply{Status: sale.Accepted, ID: id}
	default:
		return adapter.Refused(redisRefusals[code])
	}
}

func redisFailure(err error) sale.Reply {
	if errors.Is(err, redis.ErrPoolTimeout) || errors.Is(err, redis.ErrPoolExhausted) || errors.Is(err, redis.ErrClosed) {
		return adapter.Failed("overloaded")
	}
	serverErr, ok := errors.AsType[redis.Error](err)
	if !ok {
		return adapter.Unknown("connection")
	}
	if code, _, _ := strings.Cut(serverErr.Error(), " "); slices.Contains(redisNotExecuted, code) {
		return adapter.Failed(strings.ToLower(code))
	}
	return adapter.Unknown("server")
}

// Resolve implements adapter.Target.
func (t *Redis) Resolve(ctx context.Context, o sale.Order) (sale.Reply, error) {
	code, err := t.client.Eval(ctx, resolveScript, []string{t.key(o.SKU, "orders")}, o.Key, o.User, o.Qty).Int()
	if code > 0 {
		return sale.Reply{Status: sale.Accepted, ID: o.Key}, err
	}
	return adapter.Fenced, err
}

// Counters implements adapter.Target.
func (t *Redis) Counters(ctx context.Context, sku string) (sale.Counters, error) {
	var c struct {
		Stock     int64 `redis:"stock"`
		Available int64 `redis:"available"`
		Sold      int64 `redis:"sold"`
	}
	fields := t.client.HGetAll(ctx, t.key(sku, "sku"))
	err := fields.Scan(&c)
	if err == nil && len(fields.Val()) == 0 {
		err = redis.Nil
	}
	return sale.Counters{Stock: c.Stock, Available: c.Available, Held: c.Stock - c.Available - c.Sold, Sold: c.Sold}, err
}

// Sources implements adapter.Target.
func (t *Redis) Sources(ctx context.Context, skus []string) []sale.Source {
	return []sale.Source{{Name: "redis", Orders: func(visit func(sale.Record)) error {
		return t.scanOrders(ctx, skus, func(sku, key, text string) error {
			units, user, _ := strings.Cut(text, " ")
			qty, err := strconv.ParseInt(units, 10, 64)
			visit(sale.Record{ID: key, Key: key, SKU: sku, User: user, Qty: qty, State: "held"})
			return err
		})
	}}}
}

// scanOrders visits the stored text of every order once.
func (t *Redis) scanOrders(ctx context.Context, skus []string, visit func(sku, key, text string) error) error {
	for _, sku := range skus {
		seen := make(map[string]bool) // HSCAN may return a field twice
		it := t.client.HScan(ctx, t.key(sku, "orders"), 0, "", 1000).Iterator()
		for it.Next(ctx) {
			key := it.Val()
			if !it.Next(ctx) || seen[key] || it.Val() == "fenced" {
				continue
			}
			seen[key] = true
			if err := visit(sku, key, it.Val()); err != nil {
				return fmt.Errorf("order %s of %s: %w", key, sku, err)
			}
		}
		if err := it.Err(); err != nil {
			return err
		}
	}
	return nil
}

// Close stops the temporary server, or deletes this run's keys from an existing server.
func (t *Redis) Close() (err error) {
	if t.client == nil {
		return t.server.close()
	}
	if !t.server.started() {
		ctx := context.Background()
		pipe := t.client.Pipeline()
		pipe.Unlink(ctx, t.prefix+"deadlines")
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

// pipeliner gives Redis the same grouping as client: requests gather while a pipeline is in
// flight, and then leave together. The AutoPipeliner of go-redis would send WAIT on another
// connection, where it covers none of the writes.
type pipeliner struct {
	send func(context.Context, []*redis.IntCmd) (replicated bool)

	mu      sync.Mutex // guards the fields below
	next    *pipeline
	senders int
}

type pipeline struct {
	cmds       []*redis.IntCmd
	replicated bool
	done       chan struct{}
}

// run must get the same context from all callers.
func (p *pipeliner) run(ctx context.Context, cmd *redis.IntCmd) (replicated bool) {
	p.mu.Lock()
	if p.next == nil {
		p.next = &pipeline{done: make(chan struct{})}
	}
	own := p.next
	own.cmds = append(own.cmds, cmd)
	if p.senders == 0 || len(own.cmds) == maxPipeline {
		p.next = nil
		p.senders++
		go p.drain(ctx, own)
	}
	p.mu.Unlock()
	<-own.done
	return own.replicated
}

// drain sends a pipeline. The last sender in flight continues with the requests that gathered.
func (p *pipeliner) drain(ctx context.Context, next *pipeline) {
	for next != nil {
		next.replicated = p.send(ctx, next.cmds)
		close(next.done)
		runtime.Gosched() // lets the woken callers order again
		p.mu.Lock()
		next = nil
		if p.senders == 1 {
			next = p.next
			p.next = nil
		}
		if next == nil {
			p.senders--
		}
		p.mu.Unlock()
	}
}
