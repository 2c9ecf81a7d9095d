package bench

import (
	"context"
	"fmt"

	"holdfast/bench/adapter"
	"holdfast/bench/format"
	"holdfast/internal/platform"
)

// Cost is the work for one accepted or refused request, summed over all nodes. Each item of a batch
// is a request. It covers the load with its warm-up, but not the catch-up of the database.
type Cost struct {
	Commands    float64 `json:"commands"` // this and LogEntries count only at the leader
	LogEntries  float64 `json:"log_entries"`
	Fsyncs      float64 `json:"fsyncs"` // of the log
	PeerWrites  float64 `json:"peer_writes"`
	NodesUS     float64 `json:"nodes_cpu_us"`
	GeneratorUS float64 `json:"generator_cpu_us"` // includes the client
}

func (c *Cost) fields() []*float64 {
	return []*float64{&c.Commands, &c.LogEntries, &c.Fsyncs, &c.PeerWrites, &c.NodesUS, &c.GeneratorUS}
}

// Text formats the cost as one line.
func (c Cost) Text() string {
	n := format.Number
	return fmt.Sprintf("%s commands, %s log entries, %s fsyncs, %s peer writes; CPU %sus in the nodes, %sus in the generator",
		n(c.Commands), n(c.LogEntries), n(c.Fsyncs), n(c.PeerWrites), n(c.NodesUS), n(c.GeneratorUS))
}

// MedianCost returns the median of each figure.
func MedianCost(runs []*Result) (median Cost) {
	for i, field := range median.fields() {
		var values []float64
		for _, r := range runs {
			values = append(values, *r.Cost.fields()[i])
		}
		*field = SpreadOf(values).Median
	}
	return median
}

// costOf runs a load. It reads the metrics only before and after it, so that it does not disturb
// the measurement.
func (w *workload) costOf(ctx context.Context, run func() (requests int64)) (Cost, error) {
	cluster, ok := w.target.(*adapter.Processes)
	if !ok || w.cfg.Scenario == failover { // A restart resets the counters of a node.
		run()
		return Cost{}, nil
	}
	ctx = context.WithoutCancel(ctx) // An interrupted run has a result too.
	before, err := workSinceStart(ctx, cluster)
	if err != nil {
		return Cost{}, err
	}
	requests := run()
	cost, err := workSinceStart(ctx, cluster)
	if err != nil || requests == 0 {
		return Cost{}, err
	}
	for i, field := range cost.fields() {
		*field = (*field - *before.fields()[i]) / float64(requests)
	}
	return cost, nil
}

func workSinceStart(ctx context.Context, cluster *adapter.Processes) (total Cost, _ error) {
	for _, p := range cluster.Nodes {
		m, err := p.Metrics(ctx)
		if err != nil {
			return Cost{}, fmt.Errorf("read the metrics: %w", err)
		}
		total.Commands += m["holdfast_actors_proposal_commands_sum"].Sum
		total.LogEntries += m["holdfast_actors_proposal_commands_count"].Sum
		total.Fsyncs += m["holdfast_wal_fsync_seconds_count"].Sum
		total.PeerWrites += m["holdfast_cluster_peer_writes_total"].Sum
		total.NodesUS += 1e6 * m["process_cpu_seconds_total"].Sum
	}
	total.GeneratorUS = float64(platform.CPUTime().Microseconds())
	return total, nil
}
