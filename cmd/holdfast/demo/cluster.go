package demo

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"holdfast/api/operator"
	"holdfast/bench/fleet/child"
	"holdfast/client"
	"holdfast/cluster/meta"
)

// cluster manages the node processes.
type cluster struct {
	program  string
	dir      string
	nodes    []*process
	abort    context.CancelCauseFunc // ends the current run
	watchers sync.WaitGroup          // one per running process
}

// process is a node that can be restarted with the same files and ports.
type process struct {
	name, dir     string
	public, admin string
	args          []string
	log           io.Writer                  // may be nil
	running       atomic.Pointer[child.Node] // set to nil before a deliberate stop
}

func newCluster(cfg Config, out *console) (*cluster, error) {
	addrs, err := child.FreeAddrs(3 * cfg.Nodes)
	if err != nil {
		return nil, err
	}
	c := &cluster{program: cfg.Program}
	c.dir, err = os.MkdirTemp("", "holdfast-demo-")
	if err != nil {
		return nil, err
	}
	peers := addrs[2*cfg.Nodes:]
	for i := range cfg.Nodes {
		name := fmt.Sprint("n", i+1)
		p := &process{name: name, dir: filepath.Join(c.dir, name), public: addrs[2*i], admin: addrs[2*i+1]}
		p.args = []string{
			"serve", "--node-id", name, "--data-dir", p.dir, "--http", p.public, "--admin", p.admin, "--peer", peers[i],
			"--join", strings.Join(peers, ","), "--bootstrap-wait", "0s", "--log-level", "warn",
			// Verification needs a recent state hash and the whole log.
			"--hash-every", "1s", "--snapshot-age", "1h",
			// All nodes and buyers share one machine, which may be busy.
			"--wal-segment-bytes", "8388608", "--disk-stall-exit", "2m",
			"--join-timeout", "5m", "--drain-timeout", "1m", "--body-timeout", "1m", "--drain-grace", "0s",
		}
		if cfg.Verbose {
			p.log = &nodeLog{console: out, name: name}
		}
		c.nodes = append(c.nodes, p)
	}
	return c, nil
}

// run starts all nodes, calls f, and kills the nodes that still run. If a node exits by itself, run
// cancels f and returns that error.
func (c *cluster) run(ctx context.Context, f func(context.Context) error) error {
	ctx, c.abort = context.WithCancelCause(ctx)
	defer c.abort(nil)
	defer c.watchers.Wait()
	var starts sync.WaitGroup
	for _, p := range c.nodes {
		defer p.kill()
		starts.Go(func() { c.abortOn(c.start(ctx, p)) }) // A node is ready only with a quorum.
	}
	starts.Wait()
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if err := f(ctx); err != nil {
		return errors.Join(context.Cause(ctx), err)
	}
	return nil
}

func (c *cluster) abortOn(err error) {
	if err != nil {
		c.abort(err)
	}
}

func (c *cluster) start(ctx context.Context, p *process) error {
	n, err := child.Start(ctx, c.program, p.args, p.log)
	if err != nil {
		return fmt.Errorf("start %s: %w", p.name, err)
	}
	p.running.Store(n)
	c.watchers.Go(func() {
		<-n.Done()
		if p.running.Load() == n {
			c.abort(fmt.Errorf("%s exited unexpectedly with code %d\n%s", p.name, n.ExitCode(), n.Log()))
		}
	})
	return nil
}

func (p *process) kill() {
	if n := p.running.Swap(nil); n != nil {
		n.Kill()
	}
}

// drain stops the node gracefully, which flushes its orders to SQLite.
func (p *process) drain(ctx context.Context) error {
	n := p.running.Swap(nil)
	if n == nil {
		return fmt.Errorf("drain %s: not running", p.name)
	}
	if code, _ := n.Stop(ctx); code != 0 {
		return fmt.Errorf("drain %s: exit code %d\n%s", p.name, code, n.Log())
	}
	return nil
}

// nodeLog prints each complete line with the node's name.
type nodeLog struct {
	console *console
	name    string
	partial []byte
}

// Write implements io.Writer.
func (l *nodeLog) Write(p []byte) (int, error) {
	lines := bytes.Split(append(l.partial, p...), []byte("\n"))
	for _, line := range lines[:len(lines)-1] {
		l.console.printf("%s | %s", l.name, line)
	}
	l.partial = lines[len(lines)-1]
	return len(p), nil
}

// awaitVoters waits until every node is a voter of every shard.
func awaitVoters(ctx context.Context, c *client.Client, nodes int) error {
	return await(ctx, "the cluster to form", func() error {
		o, err := operator.Cluster(ctx, c)
		if err != nil {
			return err
		}
		if len(o.Nodes) < nodes || len(o.Changes) > 0 {
			return fmt.Errorf("%d of %d nodes, %d membership changes in progress", len(o.Nodes), nodes, len(o.Changes))
		}
		shards, err := operator.Shards(ctx, c)
		if err != nil {
			return err
		}
		return inSync(shards, nodes)
	})
}

// awaitHashes waits until all replicas are in sync and the replicas of shard have hashed their
// state at the same index, at least minIndex. It returns early if a replica has diverged.
func awaitHashes(ctx context.Context, c *client.Client, nodes int, shard uint32, minIndex uint64) ([]meta.ShardStatus, error) {
	var shards []meta.ShardStatus
	err := await(ctx, "the replicas' state hashes", func() (err error) {
		shards, err = operator.Shards(ctx, c)
		if err != nil {
			return err
		}
		err = inSync(shards, nodes)
		for _, s := range shards {
			for _, r := range s.Replicas {
				if r.Diverged {
					return nil
				}
				if s.ID == shard && (r.HashIndex < minIndex || r.HashIndex != s.Replicas[0].HashIndex) {
					err = fmt.Errorf("%s hashed shard %d at index %d; the sale ended at %d", r.Node, s.ID, r.HashIndex, minIndex)
				}
			}
		}
		return err
	})
	return shards, err
}

// inSync returns nil if every shard has a voter on each node and all have applied the same entries.
func inSync(shards []meta.ShardStatus, nodes int) error {
	if len(shards) == 0 {
		return errors.New("no shards")
	}
	for _, s := range shards {
		if s.Leader == "" || len(s.Replicas) != nodes {
			return fmt.Errorf("shard %d has %d replicas and is led by %q", s.ID, len(s.Replicas), s.Leader)
		}
		for _, r := range s.Replicas {
			if r.Role != meta.Voter || r.Down != "" || r.Trailing > 0 || r.AppliedIndex != s.Replicas[0].AppliedIndex {
				return fmt.Errorf("shard %d on %s, a %s, has applied %d of %d entries %s",
					s.ID, r.Node, r.Role, r.AppliedIndex, s.CommitIndex, r.Down)
			}
		}
	}
	return nil
}

// balancer is an http.RoundTripper that sends requests round-robin to the running nodes. Orders
// that follow a leader hint keep their address.
type balancer struct {
	nodes     []*process
	transport *http.Transport
	next      atomic.Int64
	victim    atomic.Pointer[process] // see killDuringNextRequest
	kill      func(*process)

	answered, inFlight, unknown, retries atomic.Int64
	retried                              sync.Map // requests counted in retries
}

func newBalancer(nodes []*process, conns int) *balancer {
	// Idle connections close before a node would close them, which could race with a request.
	transport := &http.Transport{MaxConnsPerHost: conns, MaxIdleConnsPerHost: conns, IdleConnTimeout: time.Second}
	return &balancer{nodes: nodes, transport: transport}
}

// retryPolicy retries with the same idempotency key until the outcome is known. An attempt outlasts
// an election, so a surviving node can resolve the outcome itself (R18).
var retryPolicy = client.RetryPolicy{AttemptTimeout: time.Minute, MaxBackoff: 100 * time.Millisecond}

func (b *balancer) client() (*client.Client, error) {
	// The balancer counts unknown outcomes by HTTP status, so orders must not share a request.
	cfg := client.Config{Addr: "http://public", AdminAddr: "http://admin", HTTP: &http.Client{Transport: b}, DisableGrouping: true}
	for _, p := range b.nodes {
		cfg.Nodes = append(cfg.Nodes, p.public)
	}
	c, err := client.New(cfg)
	if err != nil {
		return nil, err
	}
	return c.Retrying(retryPolicy), nil
}

// killDuringNextRequest sends the next POST to the named node and kills the node once the request
// has a connection. At least that response is lost, however the others are scheduled.
func (b *balancer) killDuringNextRequest(name string) error {
	i := slices.IndexFunc(b.nodes, func(p *process) bool { return p.name == name })
	if i < 0 {
		return fmt.Errorf("unknown node %q", name)
	}
	b.victim.Store(b.nodes[i])
	return nil
}

// pick returns the node at host. Otherwise it returns the next running node, or any node if none is
// running.
func (b *balancer) pick(host string) (p *process) {
	if i := slices.IndexFunc(b.nodes, func(p *process) bool { return p.public == host }); i >= 0 {
		return b.nodes[i]
	}
	first := int(b.next.Add(1))
	for i := range b.nodes {
		p = b.nodes[(first+i)%len(b.nodes)]
		if p.running.Load() != nil {
			break
		}
	}
	return p
}

// RoundTrip implements http.RoundTripper.
func (b *balancer) RoundTrip(req *http.Request) (*http.Response, error) {
	b.inFlight.Add(1)
	defer b.inFlight.Add(-1)
	req, p := req.Clone(req.Context()), b.pick(req.URL.Host)
	if req.Method == http.MethodPost {
		b.countRetry(req)
		if victim := b.victim.Swap(nil); victim != nil {
			kill := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { b.kill(victim) }}
			p, req = victim, req.WithContext(httptrace.WithClientTrace(req.Context(), kill))
			req.GetBody = nil // prevents a silent retry inside the transport
		}
	}
	addr, instance := p.public, p.running.Load()
	if req.URL.Host == "admin" {
		addr = p.admin
	}
	req.URL.Host, req.Host = addr, addr

	resp, err := b.transport.RoundTrip(req)
	if err == nil {
		b.answered.Add(1)
		if resp.StatusCode == http.StatusGatewayTimeout || resp.StatusCode == http.StatusInternalServerError {
			b.unknown.Add(1)
		}
	} else if survived := instance != nil && instance == p.running.Load(); survived && !client.IsUnreachable(err) {
		b.unknown.Add(1)
	}
	return resp, err
}

func (b *balancer) countRetry(req *http.Request) {
	if req.Header.Get("Idempotency-Retry") == "" {
		return
	}
	id := req.URL.Path
	for name, values := range req.Header {
		if strings.EqualFold(name, "Idempotency-Key") { // The client does not canonicalize it.
			id += " " + values[0]
		}
	}
	if _, counted := b.retried.LoadOrStore(id, true); !counted {
		b.retries.Add(1)
	}
}
