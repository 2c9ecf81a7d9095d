package meta

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"

	"github.com/cespare/xxhash/v2"

	"holdfast/stock"
)

// MaxShards limits the data shards of a cluster. Each then owns at least two partitions.
const MaxShards = stock.Partitions / 2

// Partitions maps every partition to a shard from 1 to shards. It uses rendezvous hashing with a
// load limit. Stored data depends on the result, so the algorithm must never change. Partitions
// panics unless 1 <= shards <= MaxShards.
func Partitions(shards int) []uint32 {
	if shards < 1 || shards > MaxShards {
		panic(fmt.Sprintf("meta: %d shards; must be 1 to %d", shards, MaxShards))
	}
	names := make([]string, shards)
	for i := range names {
		names[i] = string(binary.LittleEndian.AppendUint32(nil, uint32(i+1)))
	}
	owners := make([]uint32, stock.Partitions)
	load := make(map[string]int)
	for p := range owners {
		best := slices.MinFunc(names, byWeight(uint32(p)))
		load[best]++
		if load[best] == partitionLimit(shards) {
			names = slices.DeleteFunc(names, func(name string) bool { return name == best })
		}
		owners[p] = binary.LittleEndian.Uint32([]byte(best))
	}
	return owners
}

// partitionLimit returns 1.25 times the average number of partitions per shard, rounded up.
func partitionLimit(shards int) int { return (5*stock.Partitions + 4*shards - 1) / (4 * shards) }

// byWeight orders names by descending rendezvous hash with a key (Thaler and Ravishankar, 1998). It
// breaks all ties in this file, so every node computes the same placement.
func byWeight(key uint32) func(a, b string) int {
	prefix := string(binary.LittleEndian.AppendUint64(nil, uint64(key)))
	return func(a, b string) int {
		return cmp.Or(cmp.Compare(xxhash.Sum64String(prefix+b), xxhash.Sum64String(prefix+a)), cmp.Compare(a, b))
	}
}

// ranked returns the distinct nodes in a shard's order of preference.
func ranked(shard uint32, nodes []string) []string {
	return slices.Compact(slices.SortedFunc(slices.Values(nodes), byWeight(shard)))
}

// pickNodes returns the first count nodes of byPreference, sorted.
func pickNodes(shard uint32, nodes []string, count int, preferences ...[]string) []string {
	nodes = byPreference(shard, nodes, preferences...)
	return slices.Sorted(slices.Values(nodes[:min(max(count, 0), len(nodes))]))
}

// byPreference orders the distinct nodes: first those in the first preference list, then those in
// the second list, and so on.
func byPreference(shard uint32, nodes []string, preferences ...[]string) []string {
	var picked []string
	nodes = ranked(shard, nodes)
	for _, preferred := range append(preferences, nodes) {
		for _, node := range nodes {
			if slices.Contains(preferred, node) && !slices.Contains(picked, node) {
				picked = append(picked, node)
			}
		}
	}
	return picked
}

// layout maps each data shard to a sorted list of nodes.
type layout map[uint32][]string

func (l layout) shards() []uint32 { return slices.Sorted(maps.Keys(l)) }

// refill keeps the replicas on the staying nodes and puts missing replicas on the least loaded
// candidates of the least used zones. A shard gets fewer replicas if there are too few candidates.
func refill(current layout, staying, candidates []string, replicas int, z zones) layout {
	out := make(layout)
	load := make(map[string]int)
	for shard, nodes := range current {
		for _, node := range nodes {
			if slices.Contains(staying, node) {
				out[shard] = append(out[shard], node)
				load[node]++
			}
		}
	}
	for _, shard := range current.shards() {
		nodes := ranked(shard, candidates)
		slices.SortStableFunc(nodes, func(a, b string) int { return load[a] - load[b] })
		kept := len(out[shard])
		for _, node := range z.extend(slices.Clone(out[shard]), nodes, replicas)[kept:] {
			out[shard] = append(out[shard], node)
			load[node]++
		}
		slices.Sort(out[shard])
	}
	return out
}

// spreadReplicas gives every shard min(replicas, len(nodes)) replicas. The loads of any two nodes
// of a zone differ by at most one, and no such layout needs fewer moves.
func spreadReplicas(current layout, nodes []string, replicas int, z zones) layout {
	candidates := make(layout)
	for shard := range current {
		candidates[shard] = nodes
	}
	return spread(candidates, current, replicas, z)
}

// spreadLeaders picks one leader per shard among its candidates, with the fewest transfers.
func spreadLeaders(candidates layout, current map[uint32]string) map[uint32]string {
	before := make(layout)
	leaders := make(map[uint32]string)
	for shard, node := range current {
		before[shard] = []string{node}
	}
	for shard, nodes := range spread(candidates, before, 1, nil) {
		leaders[shard] = nodes[0]
	}
	return leaders
}

// spread picks up to count candidates for every shard. It minimizes first the imbalance between
// the nodes, then the differences from current, then the rendezvous ranks.
//
// A greedy choice does not always find the fewest moves, so this is solved as a minimum-cost flow:
// source -> shard -> zone of that shard -> node -> sink. Each unit through a node costs more than
// the previous unit. A zone takes at most its share of a shard's units, rounded up.
func spread(candidates, current layout, count int, z zones) layout {
	shards := candidates.shards()
	nodes := slices.Concat(slices.Collect(maps.Values(candidates))...)
	slices.Sort(nodes)
	nodes = slices.Compact(nodes)

	// Each cost exceeds the largest possible sum of the costs below it.
	units := int64(len(shards)*count + 1)
	moveCost := units * int64(len(nodes)+1)
	loadCost := units * moveCost

	const (
		source     = 0
		sink       = 1
		firstShard = 2
	)
	firstNode := firstShard + len(shards)
	net := make(network, firstNode+len(nodes))
	names := z.names()
	choices := make(map[uint32][]*edge)
	for i, shard := range shards {
		net.connect(source, firstShard+i, count, 0)
		zoneVertex := net.split(firstShard+i, names, count)
		order := ranked(shard, nodes)
		for j, node := range nodes {
			cost := int64(slices.Index(order, node))
			if !slices.Contains(current[shard], node) {
				cost += moveCost
			}
			if slices.Contains(candidates[shard], node) {
				from := cmp.Or(zoneVertex[z[node]], firstShard+i)
				choices[shard] = append(choices[shard], net.connect(from, firstNode+j, 1, cost))
			}
		}
	}
	for j := range nodes {
		for load := range shards {
			net.connect(firstNode+j, sink, 1, int64(load)*loadCost)
		}
	}
	for net.augment(source, sink) {
	}

	out := make(layout)
	for _, shard := range shards {
		for _, e := range choices[shard] {
			if e.capacity == 0 {
				out[shard] = append(out[shard], nodes[e.to-firstNode])
			}
		}
	}
	return out
}

// network is a residual flow network: the outgoing edges of each vertex.
type network [][]*edge

type edge struct {
	to, capacity int
	cost         int64
	reverse      *edge
}

func (n network) connect(from, to, capacity int, cost int64) *edge {
	e := &edge{to: to, capacity: capacity, cost: cost}
	e.reverse = &edge{to: from, cost: -cost, reverse: e}
	n[from] = append(n[from], e)
	n[to] = append(n[to], e.reverse)
	return e
}

// split adds a vertex for each name, which gets an equal share of the units that leave from. A
// single name needs no vertex.
func (n *network) split(from int, names []string, units int) map[string]int {
	if len(names) < 2 {
		return nil
	}
	vertices := make(map[string]int)
	for _, name := range names {
		vertices[name] = len(*n)
		*n = append(*n, nil)
		n.connect(from, vertices[name], (units+len(names)-1)/len(names), 0)
	}
	return vertices
}

// augment sends one unit along the cheapest path and reports whether there was a path. Repeated
// calls produce a maximum flow of minimum cost (Busacker and Gowen, 1960).
func (n network) augment(source, sink int) bool {
	distance := slices.Repeat([]int64{1 << 62}, len(n))
	via := make([]*edge, len(n))
	listed := make([]bool, len(n))
	distance[source] = 0
	for worklist := []int{source}; len(worklist) > 0; worklist = worklist[1:] {
		v := worklist[0]
		listed[v] = false
		for _, e := range n[v] {
			if e.capacity == 0 || distance[v]+e.cost >= distance[e.to] {
				continue
			}
			distance[e.to] = distance[v] + e.cost
			via[e.to] = e
			if !listed[e.to] {
				listed[e.to] = true
				worklist = append(worklist, e.to)
			}
		}
	}
	for e := via[sink]; e != nil; e = via[e.reverse.to] {
		e.capacity--
		e.reverse.capacity++
	}
	return via[sink] != nil
}
