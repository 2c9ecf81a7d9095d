package adapter

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"holdfast/api/operator"
	"holdfast/bench/sale"
	"holdfast/cluster/meta"
)

// Metric summarizes the samples of a metric over all its labels.
type Metric struct{ Sum, Most float64 }

// Metrics returns the node's metrics by name.
func (p *Process) Metrics(ctx context.Context) (map[string]Metric, error) {
	text, err := p.get(ctx, "/metrics")
	return parseMetrics(text), err
}

func parseMetrics(text string) map[string]Metric {
	metrics := make(map[string]Metric)
	for line := range strings.SplitSeq(text, "\n") {
		value, err := strconv.ParseFloat(line[strings.LastIndexByte(line, ' ')+1:], 64)
		if end := strings.IndexAny(line, "{ "); err == nil && end > 0 && line[0] != '#' {
			m := metrics[line[:end]]
			metrics[line[:end]] = Metric{Sum: m.Sum + value, Most: max(m.Most, value)}
		}
	}
	return metrics
}

// LiveHeap collects the node's garbage, and returns the bytes that remain.
func (p *Process) LiveHeap(ctx context.Context) (float64, error) {
	for range 2 { // A sync.Pool keeps its contents for one collection.
		if _, err := p.get(ctx, "/debug/pprof/heap?gc=1"); err != nil {
			return 0, err
		}
	}
	text, err := p.get(ctx, "/debug/pprof/heap?gc=1&debug=1")
	if err != nil {
		return 0, err
	}
	_, rest, _ := strings.Cut(text, "\n# HeapAlloc = ")
	number, _, _ := strings.Cut(rest, "\n")
	return strconv.ParseFloat(number, 64)
}

// WaitForSKUs waits until the node returns each SKU. A leader does so only after it has applied its
// whole log (R14).
func (p *Process) WaitForSKUs(ctx context.Context, skus []string) error {
	return Parallel(ctx, len(skus), func(ctx context.Context, i int) error {
		return Retry(ctx, func(ctx context.Context) error {
			_, err := p.Client.SKU(ctx, skus[i])
			return err
		})
	})
}

// Alerts returns the names of the alerts that the console shows.
func (t *Processes) Alerts(ctx context.Context) (names []string, err error) {
	view, err := operator.Watch(ctx, t.Nodes[0].Client, "", time.Now().Unix())
	for _, a := range view.Alerts {
		names = append(names, a.Name)
	}
	return names, err
}

// Roles divides the nodes by their part in one shard, during one term.
type Roles struct {
	Term              uint64
	Leader            *Process
	Followers, Others []*Process
}

// Roles returns the roles in the shard of a SKU. It waits for a leader and all replicas.
func (t *Processes) Roles(ctx context.Context, sku string) (r Roles, err error) {
	s, err := t.retrying.SKU(ctx, sku)
	if err != nil {
		return r, err
	}
	err = Retry(ctx, func(ctx context.Context) error {
		shards, err := operator.Shards(ctx, t.client)
		at := slices.IndexFunc(shards, func(status meta.ShardStatus) bool { return status.ID == s.Shard })
		if at < 0 {
			return cmp.Or(err, fmt.Errorf("shard %d has no status", s.Shard))
		}
		r = t.rolesIn(&shards[at])
		if r.Leader == nil || len(r.Followers) != meta.ReplicationFactor-1 {
			return fmt.Errorf("shard %d has leader %q and %d followers", s.Shard, shards[at].Leader, len(r.Followers))
		}
		return nil
	})
	return r, err
}

func (t *Processes) rolesIn(s *meta.ShardStatus) Roles {
	r := Roles{Term: s.Term}
	for _, p := range t.Nodes {
		switch {
		case p.ID == s.Leader:
			r.Leader = p
		case slices.ContainsFunc(s.Replicas, func(replica meta.ReplicaStatus) bool { return replica.Node == p.ID }):
			r.Followers = append(r.Followers, p)
		default:
			r.Others = append(r.Others, p)
		}
	}
	return r
}

// sampledHTTP is the result of HTTP.Sampled.
type sampledHTTP struct {
	*HTTP
	lookups  int
	withSink bool

	listing sync.Once
	listed  map[string]sale.Counters
	listErr error
}

// Sampled returns a target for one Audit that takes seconds, however large the sale was. The audit
// reads the counters of all SKUs, in pages, but looks up only about the given number of orders.
func (t *HTTP) Sampled(lookups int, withSink bool) Target {
	return &sampledHTTP{HTTP: t, lookups: lookups, withSink: withSink}
}

// Counters implements Target. Its first call lists all SKUs.
func (t *sampledHTTP) Counters(ctx context.Context, sku string) (sale.Counters, error) {
	t.listing.Do(func() { t.listed, t.listErr = t.listCounters(ctx) })
	if c, ok := t.listed[sku]; ok || t.listErr != nil {
		return c, t.listErr
	}
	return t.HTTP.Counters(ctx, sku)
}

func (t *HTTP) listCounters(ctx context.Context) (map[string]sale.Counters, error) {
	const pageSize = 1000
	counters := make(map[string]sale.Counters)
	for cursor := ""; ; {
		page, err := t.retrying.SKUs(ctx, cursor, pageSize)
		for _, s := range page.SKUs {
			counters[s.SKU] = sale.Counters{Stock: s.Stock, Available: s.Available, Held: s.Held, Sold: s.Sold}
		}
		cursor = page.NextCursor
		if err != nil || cursor == "" {
			return counters, err
		}
	}
}

// Sources implements Target.
func (t *sampledHTTP) Sources(ctx context.Context, skus []string) []sale.Source {
	sources := t.HTTP.Sources(ctx, skus)
	sources[0].MaxLookups = t.lookups
	sources[0].Lookup = func(wanted func(string) bool, visit func(sale.Record)) error {
		return t.lookUpOrders(ctx, skus, t.lookups, wanted, serialized(visit))
	}
	if !t.withSink {
		return sources[:1]
	}
	return sources
}

// DeletedSKU is what the audit needs of a SKU that the API no longer returns.
type DeletedSKU struct {
	Counters sale.Counters
	Shard    uint32
	Index    uint64 // of the deletion
}

// deletedHTTP is the result of HTTP.Deleted.
type deletedHTTP struct {
	*HTTP
	skus map[string]DeletedSKU
}

// Deleted returns a target for the Audit of purged SKUs, whose orders are only in the sink.
func (t *HTTP) Deleted(skus map[string]DeletedSKU) Target { return deletedHTTP{t, skus} }

// Counters implements Target.
func (t deletedHTTP) Counters(_ context.Context, sku string) (sale.Counters, error) {
	return t.skus[sku].Counters, nil
}

// Sources implements Target.
func (t deletedHTTP) Sources(ctx context.Context, skus []string) []sale.Source {
	sources := []sale.Source{{Name: "change feed"}}
	if !t.readsSink() {
		return sources
	}
	positions := make(map[string]position)
	for _, sku := range skus {
		positions[sku] = position{t.skus[sku].Shard, t.skus[sku].Index}
	}
	return append(sources, sale.Source{Name: "storage", Orders: func(visit func(sale.Record)) error {
		return t.readSinks(ctx, positions, visit)
	}})
}
