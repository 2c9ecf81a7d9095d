package adapter

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast/api/access"
	"holdfast/api/operator"
	"holdfast/bench/fleet"
	"holdfast/bench/load"
	"holdfast/client"
	"holdfast/cluster/meta"
	"holdfast/cluster/peer"
	"holdfast/storage"
)

// MaxNodes is the largest cluster that Processes starts.
const MaxNodes = 7

// Processes is a cluster as users run it: each node is a "holdfast serve" process with default
// flags, an API key and a join token. The embedded target sends orders to all nodes. The nodes exit
// when this process dies.
type Processes struct {
	*HTTP
	Nodes  []*Process
	APIKey string // has the admin role

	orderKey string // for the load, because an admin key costs a read for the audit log
	opts     Options
	dir      fleet.TempDir
	proxies  []*delayProxy
}

// Process is a node of Processes.
type Process struct {
	*fleet.Node
	// Client sends all requests to this node.
	Client *client.Client

	apiKey string
}

// OpenProcesses starts the nodes and waits until every shard has all its replicas.
func OpenProcesses(ctx context.Context, opts Options) (_ *Processes, err error) {
	if opts.Nodes < 1 || opts.Nodes > MaxNodes {
		return nil, fmt.Errorf("cannot start %d nodes; use 1 to %d", opts.Nodes, MaxNodes)
	}
	if opts.Program == "" {
		opts.Program, err = os.Executable()
		if err != nil {
			return nil, err
		}
	}
	t := &Processes{opts: opts}
	t.dir, err = fleet.MakeTempDir(opts.Dir, "holdfast-bench-")
	if err != nil {
		return nil, err
	}
	if err := t.open(ctx); err != nil {
		return nil, errors.Join(err, t.Close())
	}
	return t, nil
}

func (t *Processes) open(ctx context.Context) error {
	flags, err := t.writeCredentials()
	if err != nil {
		return err
	}
	// These flags let a slow machine show as latency. Neither affects an order.
	flags = append(flags, "--join-timeout", "5m", "--disk-stall-exit", "2m")
	if t.opts.Sink != "" {
		flags = append(flags, "--sink", t.opts.Sink, "--adopt-sink="+t.opts.AdoptSink)
	}
	if t.opts.Shards > 0 {
		flags = append(flags, "--shards", strconv.Itoa(t.opts.Shards))
	}
	f, err := fleet.New(fleet.Config{
		Program: t.opts.Program, Dir: t.dir.Path, Nodes: t.opts.Nodes, Flags: append(flags, t.opts.ServeFlags...), Configure: t.addNode,
	})
	if err != nil {
		return err
	}
	if err := fleet.Start(ctx, f.Nodes...); err != nil {
		return err
	}
	if err := t.prepare(ctx); err != nil {
		return err
	}
	t.HTTP, err = t.Connect(ctx, t.opts, t.Nodes...)
	return err
}

func (t *Processes) addNode(n *fleet.Node) error {
	c, err := client.New(client.Config{Addr: n.HTTP(), AdminAddr: n.Admin(), APIKey: t.APIKey})
	if err != nil {
		return err
	}
	t.Nodes = append(t.Nodes, &Process{Node: n, Client: c, apiKey: t.APIKey})
	if t.opts.Delay > 0 {
		return t.delay(n)
	}
	return nil
}

// writeCredentials creates the API keys and the join token, and returns the flags for their files.
func (t *Processes) writeCredentials() (flags []string, err error) {
	var entries string
	for role, key := range map[access.Role]*string{access.RoleAdmin: &t.APIKey, access.RoleOrder: &t.orderKey} {
		*key, err = access.NewKey(rand.Reader)
		if err != nil {
			return nil, err
		}
		// With one name, both keys have the same orders and idempotency keys.
		entry, err := access.KeyFileLine(access.Caller{Name: "bench", Role: role}, *key)
		if err != nil {
			return nil, err
		}
		entries += entry + "\n"
	}
	keys := filepath.Join(t.dir.Path, "keys.yaml")
	token := filepath.Join(t.dir.Path, "join.token")
	err = errors.Join(os.WriteFile(keys, []byte(entries), 0o600), os.WriteFile(token, []byte(peer.NewToken()), 0o600))
	return []string{"--api-keys", keys, "--join-token-file", token}, err
}

// Connect returns another target, whose requests enter only at the given nodes. It uses Via and
// Connections of the options. The caller closes the target.
func (t *Processes) Connect(ctx context.Context, opts Options, nodes ...*Process) (*HTTP, error) {
	var public, admin []string
	for _, p := range nodes {
		public = append(public, "http://"+p.HTTP())
		admin = append(admin, p.Admin())
	}
	h, err := OpenHTTP(ctx, public, Options{
		Via: opts.Via, Connections: opts.Connections, AdminAddr: strings.Join(admin, ","), APIKey: t.APIKey, OrderKey: t.orderKey,
	})
	if err != nil {
		return nil, err
	}
	h.about.Name = "processes"
	h.sinkOf = t.sinkOf
	if h.about.Sink != "none" {
		h.maxLookups = 5000 // The audit reads every order from the sink, which is much faster.
	}
	return h, nil
}

// sinkOf returns the shared database, or else the SQLite file of the first running node that has
// the shard. So the audit reads few files.
func (t *Processes) sinkOf(s meta.ShardStatus) string {
	if storage.SharedSink(t.opts.Sink) {
		return t.opts.Sink
	}
	i := slices.IndexFunc(t.Nodes, func(p *Process) bool {
		return p.Running() && slices.ContainsFunc(s.Flush, func(f meta.FlushStatus) bool { return f.Node == p.ID })
	})
	return filepath.Join(t.Nodes[max(i, 0)].DataDir, "orders.db")
}

// FeedGaps counts how often the running nodes have dropped events of the change feed. A run with
// such a gap has skipped work. The gap before a snapshot from the leader does not count.
func (t *Processes) FeedGaps(ctx context.Context) (gaps int, _ error) {
	for _, p := range t.running() {
		metrics, err := p.get(ctx, "/metrics")
		if err != nil {
			return 0, err
		}
		for line := range strings.Lines(metrics) {
			name, value, _ := strings.Cut(strings.TrimSpace(line), " ")
			if strings.HasPrefix(name, "holdfast_feed_gaps_total") && !strings.Contains(name, "snapshot") {
				n, _ := strconv.ParseFloat(value, 64)
				gaps += int(n)
			}
		}
	}
	return gaps, nil
}

// get reads a route of the admin listener that does not respond with JSON.
func (p *Process) get(ctx context.Context, path string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, AdminTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+p.Admin()+path, nil)
	if err != nil {
		return "", err
	}
	req.Header.Set("Authorization", "Bearer "+p.apiKey)
	// Compression would cost the measured node more than the metrics do.
	resp, err := (&http.Transport{DisableKeepAlives: true, DisableCompression: true}).RoundTrip(req)
	if err != nil {
		return "", fmt.Errorf("%s of %s: %w", path, p.ID, err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxBodyBytes))
	if err == nil && resp.StatusCode != http.StatusOK {
		return "", fmt.Errorf("%s of %s: %s: %s", path, p.ID, resp.Status, body)
	}
	return string(body), err
}

func (t *Processes) running() []*Process {
	return slices.DeleteFunc(slices.Clone(t.Nodes), func(p *Process) bool { return !p.Running() })
}

// WaitForReplicas waits until the cluster has settled, and all voters have applied the entries that
// were committed by then.
func (t *Processes) WaitForReplicas(ctx context.Context) error {
	committed := make(map[uint32]uint64)
	return Retry(ctx, func(ctx context.Context) error {
		shards, err := fleet.CheckSettled(ctx, t.Nodes[0].Client, len(t.Nodes))
		for _, s := range shards {
			committed[s.ID] = cmp.Or(committed[s.ID], s.CommitIndex)
		}
		for _, p := range t.Nodes {
			if err == nil {
				err = p.applied(ctx, committed)
			}
		}
		return err
	})
}

// applied returns nil if the node's voters have reached the given index of their shards. It reads
// the node's own status, because reports about other nodes can be a second old.
func (p *Process) applied(ctx context.Context, indexes map[uint32]uint64) error {
	shards, err := operator.Shards(ctx, p.Client)
	for _, s := range shards {
		for _, r := range s.Replicas {
			if r.Node == p.ID && r.Role == meta.Voter && r.AppliedIndex < indexes[s.ID] {
				return fmt.Errorf("shard %d on %s is at index %d of %d", s.ID, r.Node, r.AppliedIndex, indexes[s.ID])
			}
		}
	}
	return err
}

// CatchUp waits until the sink of every running node has all entries committed before the call,
// and returns how long that took. It reads the status of every node, because reports about other
// nodes can be a second old.
func (t *Processes) CatchUp(ctx context.Context) (time.Duration, error) {
	start := time.Now()
	committed := make(map[uint32]uint64)
	for _, p := range t.running() {
		shards, err := operator.Shards(ctx, p.Client.Retrying(client.RetryPolicy{WaitForLeader: true}))
		if err != nil {
			return 0, err
		}
		for _, s := range shards {
			committed[s.ID] = max(committed[s.ID], s.CommitIndex)
		}
	}
	for _, p := range t.running() {
		for err := p.flushed(ctx, committed); err != nil; err = p.flushed(ctx, committed) {
			if p.Crashed() != nil || !load.Sleep(ctx, pollInterval) {
				return 0, fmt.Errorf("the sink of %s has not caught up: %w", p.ID, err)
			}
		}
	}
	return time.Since(start), nil
}

// flushed returns nil if the node's sink has reached the given index of each shard that it writes.
func (p *Process) flushed(ctx context.Context, indexes map[uint32]uint64) error {
	shards, err := operator.Shards(ctx, p.Client)
	for _, s := range shards {
		for _, f := range s.Flush {
			if f.Node == p.ID && f.Sink != "none" && f.Index < indexes[s.ID] {
				return fmt.Errorf("shard %d is at index %d of %d", s.ID, f.Index, indexes[s.ID])
			}
		}
	}
	return err
}

// Close kills the nodes and deletes their files. It reports nodes that have exited by themselves.
func (t *Processes) Close() error {
	var errs []error
	if t.HTTP != nil {
		errs = append(errs, t.HTTP.Close())
	}
	for _, p := range t.Nodes {
		errs = append(errs, p.Crashed())
		p.Client.Close()
		p.Kill()
	}
	for _, proxy := range t.proxies {
		proxy.close()
	}
	return errors.Join(append(errs, t.dir.Remove())...)
}

// prepare makes a new cluster ready for a run.
func (t *Processes) prepare(ctx context.Context) error {
	if err := t.WaitForReplicas(ctx); err != nil {
		return err
	}
	// A long run leaves more orders open than any real sale.
	err := Retry(ctx, func(ctx context.Context) error {
		_, err := operator.UpdateSettings(ctx, t.Nodes[0].Client, meta.SettingsPatch{MaxOpenOrders: new(int64(1 << 40))})
		return err
	})
	if err != nil {
		return fmt.Errorf("raise the limit of open orders: %w", err)
	}
	return nil
}
