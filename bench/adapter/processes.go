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
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"holdfast/api/access"
	"holdfast/api/operator"
	"holdfast/bench/fleet/child"
	"holdfast/bench/load"
	"holdfast/client"
	"holdfast/cluster/meta"
	"holdfast/cluster/peer"
	"holdfast/storage"
)

// MaxNodes is the largest cluster that Processes starts.
const MaxNodes = 7

// Processes is a cluster as users run it: each node is a "holdfast serve" process with default
// flags, an API key and a join token. The embedded target sends orders to all nodes. On Linux the
// nodes exit when this process dies.
type Processes struct {
	*HTTP
	Nodes  []*Process
	APIKey string // has the admin role

	opts    Options
	dir     tempDir
	proxies []*delayProxy
}

// Process is a node that restarts with the same files and ports. Start, Stop and Kill must not run
// concurrently.
type Process struct {
	Name, Dir         string // node ID and data directory
	HTTP, Admin, Peer string // host:port
	// Client sends all requests to this node.
	Client *client.Client

	apiKey  string
	command []string
	running atomic.Pointer[child.Node] // nil before the start and after a deliberate stop
}

var errNotRunning = errors.New("the node is not running")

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
	t.dir, err = makeTempDir(opts.Dir, "holdfast-bench-")
	if err != nil {
		return nil, err
	}
	if err := t.open(ctx); err != nil {
		return nil, errors.Join(err, t.Close())
	}
	return t, nil
}

func (t *Processes) open(ctx context.Context) (err error) {
	if err := t.addNodes(); err != nil {
		return err
	}
	// A node is ready only with a quorum, so all start at once.
	if err := parallel(ctx, len(t.Nodes), func(ctx context.Context, i int) error { return t.Nodes[i].Start(ctx) }); err != nil {
		return err
	}
	if err := prepareCluster(ctx, t.Nodes[0].Client, len(t.Nodes)); err != nil {
		return err
	}
	t.HTTP, err = t.Connect(ctx, t.opts, t.Nodes...)
	return err
}

func (t *Processes) addNodes() error {
	n := t.opts.Nodes
	addrs, err := child.FreeAddrs(3 * n)
	if err != nil {
		return err
	}
	flags, err := t.writeCredentials()
	if err != nil {
		return err
	}
	// These flags shorten the start and let a slow machine show as latency. None affects an order.
	flags = append(flags, "--bootstrap-wait", "0s", "--join-timeout", "5m", "--disk-stall-exit", "2m")
	peers, err := t.delayPeers(addrs[2*n:])
	if err != nil {
		return err
	}
	flags = append(flags, "--join", strings.Join(peers, ","))
	var tracer []string
	if t.opts.FsyncDelay > 0 {
		tracer, err = slowFsyncs(t.opts.FsyncDelay)
		if err != nil {
			return err
		}
	}
	if t.opts.Sink != "" {
		flags = append(flags, "--sink", t.opts.Sink, "--adopt-sink="+strconv.FormatBool(t.opts.AdoptSink))
	}
	if t.opts.Shards > 0 {
		flags = append(flags, "--shards", strconv.Itoa(t.opts.Shards))
	}
	for i := range n {
		name := fmt.Sprint("n", i+1)
		p := &Process{Name: name, Dir: filepath.Join(t.dir.path, name), HTTP: addrs[i], Admin: addrs[n+i], Peer: addrs[2*n+i]}
		p.apiKey = t.APIKey
		p.command = slices.Concat(tracer, []string{
			t.opts.Program, "serve", "--node-id", name, "--data-dir", p.Dir, "--http", p.HTTP, "--admin", p.Admin, "--peer", p.Peer,
			"--advertise-peer", peers[i],
		}, flags, t.opts.ServeFlags)
		p.Client, err = client.New(client.Config{Addr: p.HTTP, AdminAddr: p.Admin, APIKey: t.APIKey})
		if err != nil {
			return err
		}
		t.Nodes = append(t.Nodes, p)
	}
	return nil
}

// writeCredentials creates the API key and the join token, and returns the flags for their files.
func (t *Processes) writeCredentials() (flags []string, err error) {
	t.APIKey, err = access.NewKey(rand.Reader)
	if err != nil {
		return nil, err
	}
	entry, err := access.KeyFileLine(access.Caller{Name: "bench", Role: access.RoleAdmin}, t.APIKey)
	if err != nil {
		return nil, err
	}
	keys, token := filepath.Join(t.dir.path, "keys.yaml"), filepath.Join(t.dir.path, "join.token")
	err = errors.Join(os.WriteFile(keys, []byte(entry), 0o600), os.WriteFile(token, []byte(peer.NewToken()), 0o600))
	return []string{"--api-keys", keys, "--join-token-file", token}, err
}

// Connect returns another target, whose requests enter only at the given nodes. It uses Via and
// Connections of the options. The caller closes the target.
func (t *Processes) Connect(ctx context.Context, opts Options, nodes ...*Process) (*HTTP, error) {
	var public, admin []string
	for _, p := range nodes {
		public, admin = append(public, "http://"+p.HTTP), append(admin, p.Admin)
	}
	h, err := OpenHTTP(ctx, public, Options{
		Via: opts.Via, Connections: opts.Connections, AdminAddr: strings.Join(admin, ","), APIKey: t.APIKey,
	})
	if err != nil {
		return nil, err
	}
	h.about.Name, h.sinkOf = "processes", t.sinkOf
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
		return p.PID() != 0 && slices.ContainsFunc(s.Flush, func(f meta.FlushStatus) bool { return f.Node == p.Name })
	})
	return filepath.Join(t.Nodes[max(i, 0)].Dir, "orders.db")
}

// FeedGaps is like InProcess.FeedGaps.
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
	ctx, cancel := context.WithTimeout(ctx, adminTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+p.Admin+path, nil)
	if err != nil {
		return "", err
	}
	req.Header.Set("Authorization", "Bearer "+p.apiKey)
	// Compression would cost the measured node more than the metrics do.
	resp, err := (&http.Transport{DisableKeepAlives: true, DisableCompression: true}).RoundTrip(req)
	if err != nil {
		return "", fmt.Errorf("%s of %s: %w", path, p.Name, err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxBodyBytes))
	if err == nil && resp.StatusCode != http.StatusOK {
		return "", fmt.Errorf("%s of %s: %s: %s", path, p.Name, resp.Status, body)
	}
	return string(body), err
}

func (t *Processes) running() []*Process {
	return slices.DeleteFunc(slices.Clone(t.Nodes), func(p *Process) bool { return p.PID() == 0 })
}

// WaitForReplicas waits until all nodes have caught up, for example after a restart.
func (t *Processes) WaitForReplicas(ctx context.Context) error {
	return waitForReplicas(ctx, t.Nodes[0].Client, len(t.Nodes))
}

// CatchUp waits until the sink of every running node has all entries committed before the call,
// and returns how long that took. It reads the status of every node, because reports about other
// nodes can be a second old.
func (t *Processes) CatchUp(ctx context.Context) (time.Duration, error) {
	start, committed := time.Now(), make(map[uint32]uint64)
	for _, p := range t.running() {
		shards, err := operator.Shards(ctx, p.Client.Retrying(client.RetryPolicy{}))
		if err != nil {
			return 0, err
		}
		for _, s := range shards {
			committed[s.ID] = max(committed[s.ID], s.CommitIndex)
		}
	}
	for _, p := range t.running() {
		for err := p.flushed(ctx, committed); err != nil; err = p.flushed(ctx, committed) {
			if p.crashed() != nil || !load.Sleep(ctx, pollInterval) {
				return 0, fmt.Errorf("the sink of %s has not caught up: %w", p.Name, err)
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
			if f.Node == p.Name && f.Sink != "none" && f.Index < indexes[s.ID] {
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
		errs = append(errs, p.crashed())
		p.Client.Close()
		p.Kill()
	}
	for _, proxy := range t.proxies {
		proxy.close()
	}
	return errors.Join(append(errs, t.dir.remove())...)
}

// Start starts a stopped node and returns when it is ready.
func (p *Process) Start(ctx context.Context) error {
	cmd := exec.Command(p.command[0], p.command[1:]...)
	// Variables for other commands must not change the node's settings.
	cmd.Env = slices.DeleteFunc(cmd.Environ(), func(v string) bool { return strings.HasPrefix(v, "HOLDFAST_") })
	n, err := child.StartCommand(ctx, cmd, nil)
	if err != nil {
		return fmt.Errorf("start %s with %s: %w", p.Name, p.command[0], err)
	}
	p.running.Store(n)
	return nil
}

// Stop drains the node, as SIGTERM does.
func (p *Process) Stop(ctx context.Context) error {
	n := p.running.Swap(nil)
	if n == nil {
		return fmt.Errorf("stop %s: %w", p.Name, errNotRunning)
	}
	if code, _ := n.Stop(ctx); code != 0 {
		return fmt.Errorf("stop %s: exit code %d\n%s", p.Name, code, n.Log())
	}
	return nil
}

// Kill sends SIGKILL and waits for the exit. It is idempotent.
func (p *Process) Kill() {
	if n := p.running.Swap(nil); n != nil {
		n.Kill()
	}
}

func (p *Process) crashed() error {
	n := p.running.Load()
	if n == nil {
		return nil
	}
	select {
	case <-n.Done():
		return fmt.Errorf("%s exited unexpectedly with code %d\n%s", p.Name, n.ExitCode(), n.Log())
	default:
		return nil
	}
}

// PID returns the process ID, or 0 while the node is stopped.
func (p *Process) PID() int {
	if n := p.running.Load(); n != nil {
		return n.PID()
	}
	return 0
}

// CPUTime returns the user and system time since the node's last start, in steps of 10 ms. It needs
// Linux.
func (p *Process) CPUTime() (time.Duration, error) {
	if runtime.GOOS != "linux" {
		return 0, errors.New("measuring the processor time of a node needs Linux")
	}
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.PID()))
	if err != nil {
		return 0, fmt.Errorf("processor time of %s: %w", p.Name, err)
	}
	// The fields follow the program's name, which is in parentheses and may contain spaces.
	const userField, systemField, tick = 11, 12, 10 * time.Millisecond
	fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:]))
	var user, system time.Duration
	_, err = fmt.Sscan(fields[userField]+" "+fields[systemField], &user, &system)
	return (user + system) * tick, err
}

// prepareCluster makes a new cluster ready for a run.
func prepareCluster(ctx context.Context, c *client.Client, nodes int) error {
	if err := waitForReplicas(ctx, c, nodes); err != nil {
		return err
	}
	// A long run leaves more orders open than any real sale.
	err := retry(ctx, func(ctx context.Context) error {
		_, err := operator.UpdateSettings(ctx, c, meta.SettingsPatch{MaxOpenOrders: new(int64(1 << 40))})
		return err
	})
	if err != nil {
		return fmt.Errorf("raise the limit of open orders: %w", err)
	}
	return nil
}

// waitForReplicas waits until all nodes are members, and every shard has a leader and its voters,
// which have applied all entries committed before the call.
func waitForReplicas(ctx context.Context, c *client.Client, nodes int) error {
	want := meta.ReplicationFactor
	if nodes < want {
		want = 1 // a second node does not vote
	}
	committed := make(map[uint32]uint64)
	return retry(ctx, func(ctx context.Context) error {
		o, err := operator.Cluster(ctx, c)
		if err != nil {
			return err
		}
		if len(o.Nodes) < nodes || len(o.Changes) > 0 {
			return fmt.Errorf("%d of %d nodes, %d membership changes in progress", len(o.Nodes), nodes, len(o.Changes))
		}
		shards, err := operator.Shards(ctx, c)
		for _, s := range shards {
			committed[s.ID] = cmp.Or(committed[s.ID], s.CommitIndex)
			voters := 0
			for _, r := range s.Replicas {
				if r.Role == meta.Voter && r.Down == "" && r.AppliedIndex >= committed[s.ID] {
					voters++
				}
			}
			if s.Leader == "" || voters < want {
				err = fmt.Errorf("shard %d has leader %q and %d of %d voters", s.ID, s.Leader, voters, want)
			}
		}
		return err
	})
}
