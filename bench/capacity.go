package bench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"holdfast/bench/adapter"
	"holdfast/bench/load"
)

// The nodes at which a request can enter, by their role in the SKU's shard.
const (
	atLeader   = "leader"
	atFollower = "follower"
	atOther    = "other" // a node without a replica
)

// Capacity measures what an order and a refusal cost, which is the basis of
// docs/operating/capacity.md. It may return the finished trials together with an error.
func Capacity(ctx context.Context, cfg StudyConfig) (*Study, error) {
	roles := Part{Name: "roles", DurationS: 1}
	for _, nodes := range []int{3, 5, 7} {
		roles.sides = append(roles.sides, side{plural(nodes, "node"), func(ctx context.Context, l *lab) error {
			return l.costsByRole(ctx, nodes)
		}})
	}
	flush := Part{Name: "flush", DurationS: 2, sides: []side{
		{"default", func(ctx context.Context, l *lab) error { return l.costWithFlush(ctx, "") }},
		{"no-sink", func(ctx context.Context, l *lab) error { return l.costWithFlush(ctx, "none") }},
	}}
	delays := Part{Name: "delays", DurationS: 1, sides: []side{
		{"none", func(ctx context.Context, l *lab) error { return l.delayed(ctx, 0) }},
		{"1 ms", func(ctx context.Context, l *lab) error { return l.delayed(ctx, time.Millisecond) }},
	}}
	return runStudy(ctx, &cfg, []Part{roles, flush, delays})
}

// costsByRole records microseconds of CPU per order, without idle use, under names such as
// refusal/single/at-follower/leader. The nodes have no sink, because a postponed flush would count
// towards a later load.
func (l *lab) costsByRole(ctx context.Context, nodes int) error {
	cluster, err := l.open(ctx, adapter.Options{Nodes: nodes, Sink: "none"})
	if err != nil {
		return err
	}
	entries := []string{atLeader, atFollower}
	if nodes > 3 {
		entries = append(entries, atOther)
	}
	loads := []struct {
		name string
		crowd
	}{
		{"refusal/single", singleCrowd.refused()}, {"refusal/batch", batchCrowd.refused()},
		{"order/single", singleCrowd}, {"order/batch", batchCrowd},
	}
	uses := make(map[string]*use)
	for _, c := range loads {
		for _, entry := range entries {
			uses[c.name+"/at-"+entry], err = l.measureUse(ctx, cluster, c.crowd, entry)
			if err != nil {
				return err
			}
		}
	}
	idle, err := idleUse(ctx, cluster, l.duration)
	if err != nil {
		return err
	}
	for name, u := range uses {
		followers := slices.DeleteFunc(slices.Clone(u.Followers), func(p *adapter.Process) bool { return p == u.entry })
		l.set(name+"/entry", u.microsPerOrder(u.entry, idle))
		l.set(name+"/leader", u.microsPerOrder(u.Leader, idle))
		l.set(name+"/follower", mean(followers, func(p *adapter.Process) float64 { return u.microsPerOrder(p, idle) }))
	}
	l.set("idle_cores", mean(cluster.Nodes, func(p *adapter.Process) float64 { return idle.cpu[p] / idle.seconds }))
	return nil
}

func (c crowd) refused() crowd {
	c.soldOut = true
	return c
}

func mean(nodes []*adapter.Process, value func(*adapter.Process) float64) (sum float64) {
	for _, p := range nodes {
		sum += value(p)
	}
	return sum / float64(len(nodes))
}

// costWithFlush records what an order costs one replica until its row is written.
func (l *lab) costWithFlush(ctx context.Context, sink string) error {
	cluster, err := l.open(ctx, adapter.Options{Nodes: 3, Sink: sink})
	if err != nil {
		return err
	}
	o := l.plan(batchCrowd)
	if err := l.prepare(ctx, o, cluster); err != nil {
		return err
	}
	u, err := useDuring(cluster, func() error {
		l.generate(ctx, o)
		_, err := cluster.CatchUp(ctx)
		return err
	})
	if err != nil {
		return err
	}
	u.orders = float64(o.log.Accepted())
	l.set("replica_us", mean(cluster.Nodes, func(p *adapter.Process) float64 { return u.microsPerOrder(p, nil) }))
	node := cluster.Nodes[0]
	m, err := node.Metrics(ctx)
	if err != nil {
		return err
	}
	l.set("log_bytes", m["holdfast_wal_appended_bytes_total"].Sum/u.orders)
	l.set("feed_bytes", m["holdfast_feed_bytes"].Sum/u.orders)
	if err := o.audit(ctx, false); err != nil || sink == "none" {
		return err
	}
	if err := node.Stop(ctx); err != nil { // SQLite then has all rows in one file.
		return err
	}
	file, err := os.Stat(filepath.Join(node.Dir, "orders.db"))
	if err == nil {
		l.set("sqlite_bytes", float64(file.Size())/u.orders)
	}
	return err
}

// delayed records rates and latencies with a delay between the nodes and in every fsync.
func (l *lab) delayed(ctx context.Context, delay time.Duration) error {
	cluster, err := l.open(ctx, adapter.Options{Nodes: 3, PeerDelay: delay, FsyncDelay: delay})
	if err != nil {
		return err
	}
	alone := crowd{clients: 1, batch: 1}
	for _, c := range []struct {
		name string
		crowd
	}{
		{"order/alone", alone}, {"refusal/alone", alone.refused()}, {"refusal/single", singleCrowd.refused()},
		{"order/single", singleCrowd}, {"order/client", clientCrowd}, {"order/batch", batchCrowd},
	} {
		r, err := l.sell(ctx, c.crowd, cluster)
		if err != nil {
			return err
		}
		decided, latency := r.Within.Accepted, r.Latency
		if c.soldOut {
			decided, latency = r.Within.Refused, r.Refusals
		}
		l.set(c.name+"/per_s", float64(decided)/r.Window.Seconds())
		l.set(c.name+"/p50_ms", load.PercentilesOf(latency).P50)
	}
	m, err := cluster.Nodes[0].Metrics(ctx)
	l.set("fsync_ms", 1000*m["holdfast_wal_fsync_seconds_sum"].Sum/m["holdfast_wal_fsync_seconds_count"].Sum)
	return err
}

// use is the processor time of the nodes during some seconds, in which they decided some orders.
type use struct {
	cpu             map[*adapter.Process]float64 // seconds
	seconds, orders float64
	adapter.Roles
	entry *adapter.Process
}

// microsPerOrder subtracts what the node would have used without load, unless idle is nil.
func (u *use) microsPerOrder(node *adapter.Process, idle *use) float64 {
	cpu := u.cpu[node]
	if idle != nil {
		cpu = max(0, cpu-idle.cpu[node]*u.seconds/idle.seconds)
	}
	return 1e6 * cpu / u.orders
}

func useDuring(cluster *adapter.Processes, work func() error) (*use, error) {
	u, start := &use{cpu: make(map[*adapter.Process]float64)}, time.Now()
	add := func(sign float64) error {
		for _, p := range cluster.Nodes {
			cpu, err := p.CPUTime()
			if err != nil {
				return err
			}
			u.cpu[p] += sign * cpu.Seconds()
		}
		return nil
	}
	err := errors.Join(add(-1), work(), add(1))
	u.seconds = time.Since(start).Seconds()
	return u, err
}

// idleUse should follow the loads, because new nodes exchange their status more often.
func idleUse(ctx context.Context, cluster *adapter.Processes, d time.Duration) (*use, error) {
	load.Sleep(ctx, d/2) // Collections and replication end.
	return useDuring(cluster, func() error {
		load.Sleep(ctx, d)
		return ctx.Err()
	})
}

// measureUse sends a crowd to one node, whatever the responses hint, and audits the sale. It starts
// again if the leader changes, because the time could not be attributed to roles.
func (l *lab) measureUse(ctx context.Context, cluster *adapter.Processes, c crowd, entry string) (*use, error) {
	const attempts = 5
	for range attempts {
		o := l.plan(c)
		o.target = cluster
		if err := o.createSKUs(ctx); err != nil {
			return nil, fmt.Errorf("create SKUs: %w", err)
		}
		roles, err := cluster.Roles(ctx, o.skus[0])
		if err != nil {
			return nil, err
		}
		node := map[string][]*adapter.Process{atLeader: {roles.Leader}, atFollower: roles.Followers, atOther: roles.Others}[entry][0]
		if err := l.connect(ctx, o, cluster, node); err != nil {
			return nil, err
		}
		u, err := l.useUnderLoad(ctx, cluster, o)
		if err != nil {
			return nil, err
		}
		u.Roles, u.entry = roles, node
		after, err := cluster.Roles(ctx, o.skus[0])
		if err := errors.Join(err, o.audit(ctx, false)); err != nil || after.Term == roles.Term {
			return u, err
		}
	}
	return nil, fmt.Errorf("the leader changed during each of %d attempts; measure on an idle machine", attempts)
}

// useUnderLoad measures within a running load, which leaves out the set-up of connections.
func (l *lab) useUnderLoad(ctx context.Context, cluster *adapter.Processes, o *offer) (*use, error) {
	var decided atomic.Int64
	cfg := o.cfg.load()
	cfg.Duration += time.Hour // until stop
	loadCtx, stop := context.WithCancel(ctx)
	var loading sync.WaitGroup
	loading.Go(func() {
		l.countErrors(load.Run(loadCtx, cfg, func(ctx context.Context, client int, r *load.CallResult) {
			o.call(ctx, client, r)
			decided.Add(r.Accepted + r.Refused)
		}))
	})
	defer loading.Wait()
	defer stop()

	load.Sleep(ctx, cfg.Warmup)
	before := decided.Load()
	u, err := useDuring(cluster, func() error {
		load.Sleep(ctx, l.duration)
		return ctx.Err()
	})
	u.orders = float64(decided.Load() - before)
	return u, err
}
