package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"holdfast/api/operator"
	"holdfast/client"
	"holdfast/cluster/membership"
	"holdfast/cluster/meta"
	"holdfast/internal/testkit/logtest"
	"holdfast/internal/testkit/waittest"
)

// fleet is the nodes of a cluster in this process, over loopback.
type fleet struct {
	t      testing.TB
	dir    string
	change func(*Config) // of each node's configuration; may be nil
	logger *slog.Logger

	mu      sync.Mutex // guards the fields below
	configs map[string]Config
	nodes   map[string]*Node // running nodes
}

// fleetOf opens nodes n1, n2 and so on, and waits until the cluster is stable.
func fleetOf(t testing.TB, nodes int, change func(*Config)) *fleet {
	t.Helper()
	f := &fleet{t: t, dir: t.TempDir(), change: change, logger: logtest.Shown(t), configs: make(map[string]Config), nodes: make(map[string]*Node)}
	t.Cleanup(f.close)
	for i := range nodes {
		f.start(fmt.Sprintf("n%d", i+1))
	}
	f.settle()
	return f
}

// close ends the nodes that still run, all at once.
func (f *fleet) close() {
	var wg sync.WaitGroup
	for _, n := range f.running() {
		wg.Go(func() {
			if err := n.closePatiently(); err != nil {
				f.t.Error(err)
			}
		})
	}
	wg.Wait()
}

// running returns the nodes that run, by id.
func (f *fleet) running() (nodes []*Node) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(f.nodes)) {
		nodes = append(nodes, f.nodes[id])
	}
	return nodes
}

func (f *fleet) node(id string) *Node {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.nodes[id]
}

// config returns a node's configuration: the same at each of its starts.
func (f *fleet) config(id string) Config {
	var join []string
	if running := f.running(); len(running) > 0 {
		join = []string{running[0].Addrs().Peer}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	c, known := f.configs[id]
	if !known {
		c = config(f.dir + "/" + id)
		c.NodeID = id
		c.Join = join
		c.Logger = f.logger.With("node", id)
		addrs := freeAddrs(f.t, 3)
		c.HTTP = addrs[0]
		c.Admin = addrs[1]
		c.Peer = addrs[2]
		c.BootstrapWait = 0
		if f.change != nil {
			f.change(&c)
		}
	}
	return c
}

// start opens a new node, or restarts a node with its old directory and addresses.
func (f *fleet) start(id string) *Node {
	f.t.Helper()
	c := f.config(id)
	n := open(f.t, c)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.configs[id], f.nodes[id] = c, n
	return n
}

// stop drains a node; kill closes it as it is.
func (f *fleet) stop(id string) { f.end(id, func(n *Node) { drain(f.t, n) }) }
func (f *fleet) kill(id string) {
	f.end(id, func(n *Node) {
		if err := n.closePatiently(); err != nil {
			f.t.Error(err)
		}
	})
}

func (f *fleet) end(id string, how func(*Node)) {
	f.t.Helper()
	n := f.node(id)
	how(n)
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.nodes, id)
}

func (f *fleet) client(id string) *client.Client { return f.node(id).client(f.t) }

// settle waits until no change is running and all running nodes have the newest table, groups that
// match it, and a leader for each shard.
func (f *fleet) settle() {
	f.t.Helper()
	why := ""
	awaitFor(f.t, func() string { return "the cluster settles: " + why }, func() bool {
		why = f.unsettled()
		return why == ""
	})
}

// unsettled returns why the cluster is not stable yet, or "".
func (f *fleet) unsettled() string {
	running := f.running()
	var version uint64
	for _, n := range running {
		version = max(version, n.members.Table().Version)
	}
	for _, n := range running {
		table := n.members.Table()
		switch {
		case table.Version != version:
			return fmt.Sprintf("%s has table %d of %d", n.cfg.NodeID, table.Version, version)
		case table.ActiveChange() != nil:
			return fmt.Sprintf("change %v", table.ActiveChange().ID)
		case len(table.Joining()) > 0:
			return fmt.Sprintf("%v is joining", table.Joining())
		case len(table.Nodes) < len(running):
			return "nodes are missing"
		}
		reports := make(map[string]*membership.ReplicaReport)
		for _, s := range table.Shards {
			if s.On(n.cfg.NodeID) == nil && n.groups.Group(s.ID) != nil {
				return fmt.Sprintf("%s has not deleted its replica of shard %d", n.cfg.NodeID, s.ID)
			}
			clear(reports)
			for _, node := range n.members.Nodes() {
				if node.Reachable {
					reports[node.Node] = node.Replica(s.ID)
				}
			}
			leader, _, _ := n.members.Leader(s.ID)
			if reports[leader] == nil || reports[leader].Leader != leader {
				return fmt.Sprintf("%s has no leader for shard %d", n.cfg.NodeID, s.ID)
			}
			for _, m := range reports[leader].Members {
				seen := reports[m.Node] != nil && reports[m.Node].Number == m.Number
				if s.RoleOf(m.Node, m.Number) != m.Role || (f.node(m.Node) != nil && !seen) {
					return fmt.Sprintf("shard %d: %+v", s.ID, m)
				}
			}
		}
	}
	return ""
}

// awaitFor waits for an event whose description changes. It polls slowly, because its checks ask
// whole clusters and would take processor time from the elections that they wait for.
func awaitFor(t testing.TB, what func() string, ok func() bool) {
	t.Helper()
	waittest.UntilNil(t, "event", func() error {
		if ok() {
			return nil
		}
		<-time.After(20 * time.Millisecond)
		return errors.New(what())
	})
}

// changed waits until a change has ended and returns it.
func (f *fleet) changed(via, change string) meta.ChangeStatus {
	f.t.Helper()
	var last meta.ChangeStatus
	admin := f.client(via)
	defer admin.Close()
	awaitFor(f.t, func() string { return fmt.Sprintf("change %s ends: %+v", change, last) }, func() bool {
		o, err := operator.Cluster(context.Background(), admin)
		if err != nil {
			return false
		}
		for _, c := range slices.Concat(o.Changes, o.Ended) {
			if c.ID == change {
				last = c
			}
		}
		return last.State != meta.Running && last.State != 0
	})
	return last
}

// transfer moves the leadership of a shard. On a busy machine an attempt can time out or lose the
// election, so it retries.
func (f *fleet) transfer(via string, shard uint32, to string) {
	f.t.Helper()
	c := f.client(via)
	waittest.UntilNil(f.t, "leadership moves to "+to, func() error {
		led, err := operator.Transfer(f.t.Context(), c, shard, to)
		if err == nil && led.Leader != to {
			return fmt.Errorf("%s leads shard %d", led.Leader, shard)
		}
		return err
	})
}

// acrossElections repeats an admin call while it fails in a way that an election can cause.
func acrossElections[T any](t testing.TB, call func() (T, error)) (result T, err error) {
	t.Helper()
	waittest.UntilNil(t, "an admin call has a definite outcome", func() error {
		result, err = call()
		if p, ok := errors.AsType[*client.Problem](err); ok &&
			(p.Code == "no_leader" || p.Code == "outcome_unknown" || p.State == "shard_unreachable") {
			return err
		}
		return nil
	})
	return result, err
}

// begin requests a change across elections. If an attempt with an unknown outcome took effect,
// begin returns the change of that attempt.
func (f *fleet) begin(via string, goal meta.Goal) (meta.PlanResult, error) {
	f.t.Helper()
	c := f.client(via)
	ctx := f.t.Context()
	members := f.node(via).members
	first, inDoubt := members.Table().NextChange, false
	return acrossElections(f.t, func() (plan meta.PlanResult, err error) {
		switch goal.Kind {
		case meta.RemovingNode:
			plan, err = operator.RemoveNode(ctx, c, goal.Node, false)
		case meta.Rebuilding:
			plan, err = operator.Rebuild(ctx, c, goal.Shard, goal.Node, false)
		default:
			f.t.Fatalf("unsupported goal %+v", goal)
		}
		if err == nil {
			return plan, nil
		}
		inDoubt = inDoubt || client.IsUnknown(err)
		for _, change := range members.Table().Changes {
			if inDoubt && change.ID >= first && change.Goal == goal {
				return meta.PlanResult{Change: change.ID.String()}, nil
			}
		}
		return plan, err
	})
}

// remove takes a node out of the cluster through another, and waits for it.
func (f *fleet) remove(via, id string) {
	f.t.Helper()
	plan, err := f.begin(via, meta.Goal{Kind: meta.RemovingNode, Node: id})
	if err != nil {
		f.t.Fatalf("remove %s: %v", id, err)
	}
	if c := f.changed(via, plan.Change); c.State != meta.Completed {
		f.t.Fatalf("remove %s: %+v", id, c)
	}
}

// buyers place orders in the background and record the outcomes.
type buyers struct {
	f        *fleet
	skus     []string
	nodes    []string // nodes, running or not
	resends  bool     // retry failed orders with the same key, through any node
	stopped  chan struct{}
	wg       sync.WaitGroup
	mu       sync.Mutex // guards the fields below
	accepted map[string]string
	failed   []error
	again    map[string]int // why orders were sent again
	slowest  time.Duration
	clients  map[string]*client.Client // by address
}

// buyers creates SKUs and starts n buyers that order through the given nodes.
func (f *fleet) buyers(n, skus int, resends bool, nodes ...string) *buyers {
	f.t.Helper()
	c := &buyers{f: f, nodes: nodes, resends: resends, stopped: make(chan struct{}), accepted: make(map[string]string), again: make(map[string]int),
		clients: make(map[string]*client.Client)}
	for i := range skus {
		sku := fmt.Sprintf("sku-%d", i)
		if _, err := f.client(nodes[0]).CreateSKU(context.Background(), client.SKUSpec{SKU: sku, Stock: 1_000_000}); err != nil {
			f.t.Fatal(err)
		}
		c.skus = append(c.skus, sku)
	}
	for i := range n {
		c.wg.Go(func() { c.buy(i) })
	}
	return c
}

func (c *buyers) buy(me int) {
	random := rand.New(rand.NewPCG(1, uint64(me)))
	pace := time.NewTicker(2 * time.Millisecond)
	defer pace.Stop()
	for i := 0; ; i++ {
		select {
		case <-c.stopped:
			return
		case <-pace.C:
		}
		c.order(random, fmt.Sprintf("k-%d-%d", me, i), c.skus[random.IntN(len(c.skus))])
	}
}

// order places one order and retries it if resends is set.
func (c *buyers) order(random *rand.Rand, key, sku string) {
	began := time.Now()
	for {
		o, err := c.randomClient(random).PlaceOrder(context.Background(), key, client.NewOrder{SKU: sku, User: key})
		c.mu.Lock()
		switch {
		case err == nil:
			c.accepted[o.ID] = sku
			c.slowest = max(c.slowest, time.Since(began))
		case c.resends && !client.IsRefused(err) && time.Since(began) < waittest.Patience:
			c.again[retryReason(err)]++
			c.mu.Unlock()
			<-time.After(5 * time.Millisecond)
			continue
		default:
			c.failed = append(c.failed, fmt.Errorf("%s after %v: %w", key, time.Since(began), err))
		}
		c.mu.Unlock()
		return
	}
}

// retryReason classifies the reason for a retry.
func retryReason(err error) string {
	switch {
	case client.CodeOf(err) != "":
		return client.CodeOf(err)
	case client.IsUnknown(err):
		return "connection lost"
	}
	return "unreachable"
}

// randomClient returns a client of any of the nodes.
func (c *buyers) randomClient(random *rand.Rand) *client.Client {
	id := c.nodes[random.IntN(len(c.nodes))]
	c.f.mu.Lock()
	cfg := c.f.configs[id]
	c.f.mu.Unlock()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.clients[cfg.HTTP] == nil {
		one, err := client.New(client.Config{Addr: cfg.HTTP, AdminAddr: cfg.Admin, Timeout: requestTimeout, DisableGrouping: true})
		if err != nil {
			panic(err)
		}
		c.clients[cfg.HTTP] = one
	}
	return c.clients[cfg.HTTP]
}

// count returns how many orders were accepted so far.
func (c *buyers) count() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.accepted)
}

// awaitOrders waits until that many more orders were accepted.
func (c *buyers) awaitOrders(orders int) {
	c.f.t.Helper()
	from := c.count()
	awaitFor(c.f.t, func() string { return fmt.Sprintf("%d orders more than %d", orders, from) }, func() bool {
		return c.count() >= from+orders || len(c.errors()) > 0
	})
}

func (c *buyers) errors() []error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.failed
}

// stopAndCheck stops the buyers. It requires that all orders succeeded and that the counters match
// them.
func (c *buyers) stopAndCheck() { c.f.t.Helper(); c.stopAndCheckWith(0) }

// stopAndCheckWith is like stopAndCheck, but allows for a number of orders from other clients.
func (c *buyers) stopAndCheckWith(others int64) {
	t := c.f.t
	t.Helper()
	close(c.stopped)
	c.wg.Wait()
	if len(c.failed) > 0 {
		t.Errorf("%d orders failed, the first: %v", len(c.failed), errors.Join(c.failed[:min(5, len(c.failed))]...))
	}
	held := make(map[string]int64)
	for _, sku := range c.accepted {
		held[sku]++
	}
	for i, sku := range c.skus {
		a, err := c.f.client(c.nodes[i%len(c.nodes)]).SKU(context.Background(), sku)
		if err != nil || a.Held < held[sku] || a.Held > held[sku]+others || a.Available+a.Held != 1_000_000 {
			t.Errorf("%s: %d orders were accepted, and the cluster has %+v %v", sku, held[sku], a, err)
		}
	}
	for _, one := range c.clients {
		one.Close()
	}
	t.Logf("%d orders accepted, the slowest took %v, sent again: %v", len(c.accepted), c.slowest.Round(time.Millisecond), c.again)
}
