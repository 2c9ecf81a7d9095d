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
	"holdfast/bench/format"
	"holdfast/bench/load"
)

// The nodes at which a request can enter, by their role in the SKU's shard.
const (
	AtLeader   = "leader"
	AtFollower = "follower"
	AtOther    = "other" // a node without a replica
)

// Capacity measures what an order and a refusal cost, which is the basis of
// docs/operating/capacity.md. It may return the finished trials together with an error.
func Capacity(ctx context.Context, cfg StudyConfig) (*Study, error) {
	roles := Part{Name: "roles", DurationS: 1}
	for _, nodes := range []int{3, 5, 7} {
		roles.Sides = append(roles.Sides, Side{format.Plural(nodes, "node"), func(ctx context.Context, rig *Rig) error {
			return rig.costsByRole(ctx, nodes)
		}})
	}
	flush := Part{Name: "flush", DurationS: 2, Sides: []Side{
		{"default", func(ctx context.Context, rig *Rig) error { return rig.costWithFlush(ctx, "") }},
		{"no-sink", func(ctx context.Context, rig *Rig) error { return rig.costWithFlush(ctx, "none") }},
	}}
	delays := Part{Name: "delays", DurationS: 1, Sides: []Side{
		{"none", func(ctx context.Context, rig *Rig) error { return rig.delayed(ctx, 0) }},
		{"1 ms", func(ctx context.Context, rig *Rig) error { return rig.delayed(ctx, time.Millisecond) }},
	}}
	return RunStudy(ctx, &cfg, []Part{roles, flush, delays})
}

// costsByRole records microseconds of CPU per order, without idle use, under names such as
// refusal/single/at-follower/leader. The nodes have no sink, because a postponed flush would count
// towards a later load.
func (rig *Rig) costsByRole(ctx context.Context, nodes int) error {
	cluster, err := rig.Open(ctx, adapter.Options{Nodes: nodes, Sink: "none"})
	if err != nil {
		return err
	}
	entries := []string{AtLeader, AtFollower}
	if nodes > 3 {
		entries = append(entries, AtOther)
	}
	loads := []struct {
		name string
		Crowd
	}{
		{"refusal/single", singleCrowd.refused()}, {"refusal/batch", BatchCrowd.refused()},
		{"order/single", singleCrowd}, {"order/batch", BatchCrowd},
	}
	uses := make(map[string]*Use)
	for _, c := range loads {
		for _, entry := range entries {
			uses[c.name+"/at-"+entry], err = rig.MeasureUse(ctx, cluster, c.Crowd, entry)
			if err != nil {
				return err
			}
		}
	}
	idle, err := IdleUse(ctx, cluster, rig.Duration)
	if err != nil {
		return err
	}
	for name, u := range uses {
		followers := slices.DeleteFunc(slices.Clone(u.Followers), func(p *adapter.Process) bool { return p == u.Entry })
		rig.Set(name+"/entry", u.MicrosPerOrder(u.Entry, idle))
		rig.Set(name+"/leader", u.MicrosPerOrder(u.Leader, idle))
		rig.Set(name+"/follower", mean(followers, func(p *adapter.Process) float64 { return u.MicrosPerOrder(p, idle) }))
	}
	rig.Set("idle_cores", mean(cluster.Nodes, func(p *adapter.Process) float64 { return idle.cpu[p] / idle.Seconds }))
	return nil
}

func (c Crowd) refused() Crowd {
	c.SoldOut = true
	return c
}

func mean(nodes []*adapter.Process, value func(*adapter.Process) float64) (sum float64) {
	for _, p := range nodes {
		sum += value(p)
	}
	return sum / float64(len(nodes))
}

// costWithFlush records what an order costs one replica until its row is written.
func (rig *Rig) costWithFlush(ctx context.Context, sink string) error {
	cluster, err := rig.Open(ctx, adapter.Options{Nodes: 3, Sink: sink})
	if err != nil {
		return err
	}
	o := rig.Plan(BatchCrowd)
	if err := rig.Prepare(ctx, o, cluster); err != nil {
		return err
	}
	u, err := useDuring(cluster, func() error {
		rig.Generate(ctx, o)
		_, err := cluster.CatchUp(ctx)
		return err
	})
	if err != nil {
		return err
	}
	u.Orders = float64(o.log.Accepted())
	rig.Set("replica_us", mean(cluster.Nodes, func(p *adapter.Process) float64 { return u.MicrosPerOrder(p, nil) }))
	node := cluster.Nodes[0]
	m, err := node.Metrics(ctx)
	if err != nil {
		return err
	}
	rig.Set("log_bytes", m["holdfast_wal_appended_bytes_total"].Sum/u.Orders)
	rig.Set("feed_bytes", m["holdfast_feed_bytes"].Sum/u.Orders)
	if err := o.Audit(ctx, false); err != nil || sink == "none" {
		return err
	}
	if err := node.Stop(ctx); err != nil { // SQLite then has all rows in one file.
		return err
	}
	file, err := os.Stat(filepath.Join(node.DataDir, "orders.db"))
	if err == nil {
		rig.Set("sqlite_bytes", float64(file.Size())/u.Orders)
	}
	return err
}

// delayed records rates and latencies with a delay between the nodes and in every fsync.
func (rig *Rig) delayed(ctx context.Context, delay time.Duration) error {
	cluster, err := rig.Open(ctx, adapter.Options{Nodes: 3, Delay: delay})
	if err != nil {
		return err
	}
	alone := Crowd{Clients: 1, Batch: 1}
	for _, c := range []struct {
		name string
		Crowd
	}{
		{"order/alone", alone}, {"refusal/alone", alone.refused()}, {"refusal/single", singleCrowd.refused()},
		{"order/single", singleCrowd}, {"order/client", ClientCrowd}, {"order/batch", BatchCrowd},
	} {
		r, err := rig.Sell(ctx, c.Crowd, cluster)
		if err != nil {
			return err
		}
		decided := r.Within.Accepted
		latency := r.Latency
		if c.SoldOut {
			decided = r.Within.Refused
			latency = r.Refusals
		}
		rig.Set(c.name+"/per_s", float64(decided)/r.Window.Seconds())
		rig.Set(c.name+"/p50_ms", load.PercentilesOf(latency).P50)
	}
	m, err := cluster.Nodes[0].Metrics(ctx)
	rig.Set("fsync_ms", 1000*m["holdfast_wal_fsync_seconds_sum"].Sum/m["holdfast_wal_fsync_seconds_count"].Sum)
	return err
}

// Use is the processor time of the nodes during some seconds, in which they decided some orders.
type Use struct {
	cpu             map[*adapter.Process]float64 // seconds
	Seconds, Orders float64
	adapter.Roles
	Entry *adapter.Process // at which the requests entered
}

// MicrosPerOrder subtracts what the node would have used without load, unless idle is nil.
func (u *Use) MicrosPerOrder(node *adapter.Process, idle *Use) float64 {
	cpu := u.cpu[node]
	if idle != nil {
		cpu = max(0, cpu-idle.cpu[node]*u.Seconds/idle.Seconds)
	}
	return 1e6 * cpu / u.Orders
}

func useDuring(cluster *adapter.Processes, work func() error) (*Use, error) {
	u := &Use{cpu: make(map[*adapter.Process]float64)}
	start := time.Now()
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
	u.Seconds = time.Since(start).Seconds()
	return u, err
}

// IdleUse should follow the loads, because new nodes exchange their status more often.
func IdleUse(ctx context.Context, cluster *adapter.Processes, d time.Duration) (*Use, error) {
	load.Sleep(ctx, d/2) // Collections and replication end.
	return useDuring(cluster, func() error {
		load.Sleep(ctx, d)
		return ctx.Err()
	})
}

// MeasureUse sends a crowd to one node, whatever the responses hint, and audits the sale. It starts
// again if the leader changes, because the time could not be attributed to roles.
func (rig *Rig) MeasureUse(ctx context.Context, cluster *adapter.Processes, c Crowd, entry string) (*Use, error) {
	const attempts = 5
	for range attempts {
		o := rig.Plan(c)
		if err := o.Create(ctx, cluster); err != nil {
			return nil, fmt.Errorf("create SKUs: %w", err)
		}
		roles, err := cluster.Roles(ctx, o.skus[0])
		if err != nil {
			return nil, err
		}
		node := map[string][]*adapter.Process{AtLeader: {roles.Leader}, AtFollower: roles.Followers, AtOther: roles.Others}[entry][0]
		if err := rig.connect(ctx, o, cluster, node); err != nil {
			return nil, err
		}
		u, err := rig.useUnderLoad(ctx, cluster, o)
		if err != nil {
			return nil, err
		}
		u.Roles = roles
		u.Entry = node
		after, err := cluster.Roles(ctx, o.skus[0])
		if err := errors.Join(err, o.Audit(ctx, false)); err != nil || after.Term == roles.Term {
			return u, err
		}
	}
	return nil, fmt.Errorf("the leader changed during each of %d attempts; measure on an idle machine", attempts)
}

// useUnderLoad measures within a running load, which leaves out the set-up of connections.
func (rig *Rig) useUnderLoad(ctx context.Context, cluster *adapter.Processes, o *Offer) (*Use, error) {
	var decided atomic.Int64
	cfg := o.cfg.load()
	cfg.Duration += time.Hour // until stop
	loadCtx, stop := context.WithCancel(ctx)
	var loading sync.WaitGroup
	loading.Go(func() {
		rig.CountErrors(load.Run(loadCtx, cfg, func(ctx context.Context, client int, r *load.CallResult) {
			o.call(ctx, client, r)
			decided.Add(r.Accepted + r.Refused)
		}))
	})
	defer loading.Wait()
	defer stop()

	load.Sleep(ctx, cfg.Warmup)
	before := decided.Load()
	u, err := useDuring(cluster, func() error {
		load.Sleep(ctx, rig.Duration)
		return ctx.Err()
	})
	u.Orders = float64(decided.Load() - before)
	return u, err
}
