package demo

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptrace"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"holdfast/api/operator"
	"holdfast/bench/fleet"
	"holdfast/client"
	"holdfast/cluster/meta"
)

// cluster is the fleet of a demo. A node that exits by itself ends the run.
type cluster struct {
	*fleet.Fleet
	dir      string
	abort    context.CancelCauseFunc // ends the current run
	watchers sync.WaitGroup          // one per running process
}

func newCluster(cfg Config, out *console) (*cluster, error) {
	dir, err := os.MkdirTemp("", "holdfast-demo-")
	if err != nil {
		return nil, err
	}
	f, err := fleet.New(fleet.Config{Program: cfg.Program, Dir: dir, Nodes: cfg.Nodes, Flags: []string{
		"--log-level", "warn",
		// Verification needs a recent state hash and the whole log.
		"--hash-every", "1s", "--snapshot-age", "1h",
		// All nodes and buyers share one machine, which may be busy.
		"--wal-segment-bytes", "8388608", "--disk-stall-exit", "2m",
		"--join-timeout", "5m", "--drain-timeout", "1m", "--body-timeout", "1m", "--drain-grace", "0s",
	}})
	if err != nil {
		return nil, errors.Join(err, os.Remove(dir))
	}
	if cfg.Verbose {
		for _, n := range f.Nodes {
			n.Stderr = &nodeLog{console: out, name: n.ID}
		}
	}
	return &cluster{Fleet: f, dir: dir}, nil
}

// run starts all nodes, calls f, and kills the nodes that still run. If a node exits by itself, run
// cancels f and returns that error.
func (c *cluster) run(ctx context.Context, f func(context.Context) error) error {
	ctx, c.abort = context.WithCancelCause(ctx)
	defer c.abort(nil)
	defer c.watchers.Wait()
	defer c.Kill()
	c.abortOn(c.start(ctx, c.Nodes...))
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

// start starts nodes and watches their processes.
func (c *cluster) start(ctx context.Context, nodes ...*fleet.Node) error {
	var watched []watchedNode
	for _, n := range nodes {
		watched = append(watched, watchedNode{n, c})
	}
	return fleet.Start(ctx, watched...)
}

// watchedNode aborts the demo if its process exits, even while the other nodes still start.
type watchedNode struct {
	*fleet.Node
	cluster *cluster
}

func (n watchedNode) Start(ctx context.Context) error {
	if err := n.Node.Start(ctx); err != nil {
		return err
	}
	exited := n.Process().Done()
	n.cluster.watchers.Go(func() {
		<-exited
		n.cluster.abortOn(n.Crashed())
	})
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
		_, err := fleet.CheckSettled(ctx, c, nodes)
		return err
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

// balancer is an http.RoundTripper that sends requests round-robin to the running nodes.
type balancer struct {
	nodes     []*fleet.Node
	transport *http.Transport
	next      atomic.Int64
	victim    atomic.Pointer[fleet.Node] // see killDuringNextRequest
	kill      func(*fleet.Node)

	answered, inFlight, unknown, retries atomic.Int64
	retried                              sync.Map // requests counted in retries
}

func newBalancer(nodes []*fleet.Node, conns int) *balancer {
	// Idle connections close before a node would close them, which could race with a request.
	transport := &http.Transport{MaxConnsPerHost: conns, MaxIdleConnsPerHost: conns, IdleConnTimeout: time.Second}
	return &balancer{nodes: nodes, transport: transport}
}

// retryPolicy retries with the same idempotency key until the outcome is known. An attempt outlasts
// an election, so a surviving node can resolve the outcome itself (R18).
var retryPolicy = client.RetryPolicy{AttemptTimeout: time.Minute, MaxBackoff: 100 * time.Millisecond, WaitForLeader: true}

// client returns a client that has only the balancer's address. A client that lists the nodes gives
// a follower one second for a refusal, so a busy machine would cause unknown outcomes.
func (b *balancer) client() (*client.Client, error) {
	// The balancer counts unknown outcomes by HTTP status, so orders must not share a request.
	c, err := client.New(client.Config{Addr: "http://public", AdminAddr: "http://admin", HTTP: &http.Client{Transport: b}, DisableGrouping: true})
	if err != nil {
		return nil, err
	}
	return c.Retrying(retryPolicy), nil
}

// killDuringNextRequest sends the next POST to the named node and kills the node once the request
// has a connection. At least that response is lost, however the others are scheduled.
func (b *balancer) killDuringNextRequest(name string) error {
	i := slices.IndexFunc(b.nodes, func(p *fleet.Node) bool { return p.ID == name })
	if i < 0 {
		return fmt.Errorf("unknown node %q", name)
	}
	b.victim.Store(b.nodes[i])
	return nil
}

// pick returns the next running node, or any node if none is running.
func (b *balancer) pick() (p *fleet.Node) {
	first := int(b.next.Add(1))
	for i := range b.nodes {
		p = b.nodes[(first+i)%len(b.nodes)]
		if p.Running() {
			break
		}
	}
	return p
}

// RoundTrip implements http.RoundTripper.
func (b *balancer) RoundTrip(req *http.Request) (*http.Response, error) {
	b.inFlight.Add(1)
	defer b.inFlight.Add(-1)
	req = req.Clone(req.Context())
	p := b.pick()
	if req.Method == http.MethodPost {
		b.countRetry(req)
		if victim := b.victim.Swap(nil); victim != nil {
			kill := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { b.kill(victim) }}
			p = victim
			req = req.WithContext(httptrace.WithClientTrace(req.Context(), kill))
			req.GetBody = nil // prevents a silent retry inside the transport
		}
	}
	addr := p.HTTP()
	wasRunning := p.Running()
	instance := p.Process()
	if req.URL.Host == "admin" {
		addr = p.Admin()
	}
	req.URL.Host = addr
	req.Host = addr

	resp, err := b.transport.RoundTrip(req)
	survived := wasRunning && p.Running() && instance == p.Process()
	if err == nil {
		b.answered.Add(1)
		if resp.StatusCode == http.StatusGatewayTimeout || resp.StatusCode == http.StatusInternalServerError {
			b.unknown.Add(1)
		}
	} else if survived && !client.IsUnreachable(err) {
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
