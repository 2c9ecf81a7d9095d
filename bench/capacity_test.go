package bench

import (
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"testing"

	"holdfast/bench/format"
	"holdfast/internal/testkit/docstest"
)

// Assumptions that the text of docs/operating/capacity.md states.
const (
	utilization    = 0.6
	plannedLatency = 0.05 // seconds
	keptBytes      = 200
	requestBytes   = 1000
)

// costs reads the medians of a result of Capacity.
type costs struct {
	*Study
	t *testing.T
}

func (c costs) median(part, side, name string) float64 {
	c.t.Helper()
	for _, p := range c.Parts {
		if values := p.measured(Value{side, name}); p.Name == part && p.Error == "" && len(values) > 0 {
			return SpreadOf(values).Median
		}
	}
	c.t.Fatalf("the result has no %s of %s in a complete part %s", name, side, part)
	return 0
}

// flush returns the microseconds that a row costs one replica.
func (c costs) flush() float64 {
	return max(0, c.median("flush", "default", "replica_us")-c.median("flush", "no-sink", "replica_us"))
}

// byRole holds a number for the leader, a follower and a node without a replica.
type byRole [3]float64

// evenly returns the microseconds per order of each role, if every node gets as many requests.
func evenly(nodes int, cell func(entry, role string) float64) byRole {
	sum := byRole{
		cell(AtLeader, "leader") + 2*cell(AtFollower, "leader"),
		cell(AtLeader, "follower") + cell(AtFollower, "entry") + cell(AtFollower, "follower"),
	}
	if others := float64(nodes - 3); others > 0 {
		sum[0] += others * cell(AtOther, "leader")
		sum[1] += others * cell(AtOther, "follower")
		sum[2] = cell(AtOther, "entry")
	}
	return byRole{sum[0] / float64(nodes), sum[1] / float64(nodes), sum[2] / float64(nodes)}
}

func (c costs) perOrder(nodes int, load string) byRole {
	return evenly(nodes, func(entry, role string) float64 {
		return c.median("roles", format.Plural(min(nodes, 7), "node"), load+"/at-"+entry+"/"+role)
	})
}

func (c costs) cores(nodes int, request string, all, accepted float64) (cores byRole) {
	refusal, order := c.perOrder(nodes, "refusal/"+request), c.perOrder(nodes, "order/"+request)
	flush := byRole{c.flush(), c.flush(), 0}
	for role := range cores {
		cores[role] = ((all-accepted)*refusal[role] + accepted*(order[role]+flush[role])) / 1e6 / utilization
	}
	return cores
}

// averaged returns the mean over all nodes, which each node needs if many shards share the load.
func (r byRole) averaged(nodes int) float64 {
	return (r[0] + 2*r[1] + float64(nodes-3)*r[2]) / float64(nodes)
}

// megabits returns the traffic per second of a SKU's leader: its part of all requests, a third of
// the forwarded refusals, and every accepted order.
func megabits(nodes int, all, accepted float64) float64 {
	return (all/float64(nodes) + (all-accepted)/3 + accepted) * requestBytes * 8 / 1e6
}

// rounded keeps two significant digits, because the measurements have no more.
func rounded(x float64) string {
	x, _ = strconv.ParseFloat(fmt.Sprintf("%.2g", x), 64)
	return format.Number(x)
}

func (r byRole) text() string {
	return rounded(r[0]) + " / " + rounded(r[1]) + format.When(r[2] > 0, " / "+rounded(r[2]))
}

func TestEvenLoadAddsUpTheCostsOfAllEntryNodes(t *testing.T) {
	t.Parallel()
	cells := map[string]float64{
		"leader leader": 50, "leader follower": 5,
		"follower entry": 60, "follower leader": 10, "follower follower": 1,
		"other entry": 40, "other leader": 15, "other follower": 7,
	}
	got := evenly(5, func(entry, role string) float64 { return cells[entry+" "+role] })
	if want := (byRole{20, 16, 8}); got != want {
		t.Errorf("got %v, want %v", got, want)
	}
	if mean := got.averaged(5); mean != 13.6 {
		t.Errorf("got a mean of %v", mean)
	}
}

func TestDocsCapacityFollowsTheResult(t *testing.T) {
	c := costs{t: t}
	if err := json.Unmarshal([]byte(docstest.Read(t, "bench/results/capacity.json")), &c.Study); err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{
		"conditions": c.conditions(), "roles": c.rolesTable(), "flush": c.flushTable(), "delays": c.delaysTable(),
		"example": c.example(), "projection": c.projection(), "crowds": c.crowds(), "limit": c.limit(),
	} {
		docstest.Section(t, "docs/operating/capacity.md", name, text)
	}
}

func (c costs) conditions() string {
	roles := c.Parts[0]
	return fmt.Sprintf("Measured on %s with Holdfast %s, on %d cores (%s).\nValues are medians of %s, with %g s for each load by role.\n",
		c.Started.Format("2006-01-02"), c.Version, c.Machine.Cores, c.Machine.CPU,
		format.Plural(roles.Trials[len(roles.Trials)-1].Round, "round"), roles.DurationS)
}

func (c costs) rolesTable() string {
	var rows [][]string
	for _, load := range []struct{ name, text string }{
		{"refusal/single", "refused, single"}, {"refusal/batch", "refused, in a batch of 100"},
		{"order/single", "accepted, single"}, {"order/batch", "accepted, in a batch of 100"},
	} {
		for _, entry := range []string{AtLeader, AtFollower, AtOther} {
			row := []string{format.When(entry == AtLeader, load.text), entry}
			for _, nodes := range []int{3, 5, 7} {
				if entry == AtOther && nodes == 3 {
					row = append(row, "")
					continue
				}
				var cell []string
				for _, role := range []string{"entry", "leader", "follower"} {
					cell = append(cell, rounded(c.median("roles", format.Plural(nodes, "node"), load.name+"/at-"+entry+"/"+role)))
				}
				row = append(row, strings.Join(cell, " / "))
			}
			rows = append(rows, row)
		}
	}
	return docstest.Table([]string{"order", "enters at", "3 nodes", "5 nodes", "7 nodes"}, rows) +
		fmt.Sprintf("\nAn idle node of three used %s %% of a core.\n", rounded(100*c.median("roles", "3 nodes", "idle_cores")))
}

func (c costs) flushTable() string {
	bytes := func(name string) string { return rounded(c.median("flush", "default", name)) + " bytes" }
	return docstest.Table([]string{"per accepted order", "cost"}, [][]string{
		{"flush to SQLite", rounded(c.flush()) + " µs of CPU"},
		{"log", bytes("log_bytes")}, {"change feed", bytes("feed_bytes")}, {"SQLite", bytes("sqlite_bytes")},
	})
}

func (c costs) delaysTable() string {
	sides := []string{"none", "1 ms"}
	var rows [][]string
	for _, load := range []struct{ name, text string }{
		{"order/alone", "single orders, one caller"}, {"order/single", "single orders, 64 callers"},
		{"order/client", "Go client, 1,024 callers"}, {"order/batch", "batches of 100, 16 callers"},
		{"refusal/alone", "single refusals, one caller"}, {"refusal/single", "single refusals, 64 callers"},
	} {
		row := []string{load.text}
		for _, side := range sides {
			row = append(row, fmt.Sprintf("%s/s, %s ms",
				rounded(c.median("delays", side, load.name+"/per_s")), rounded(c.median("delays", side, load.name+"/p50_ms"))))
		}
		rows = append(rows, row)
	}
	fsync := func(side string) string { return rounded(c.median("delays", side, "fsync_ms")) + " ms" }
	rows = append(rows, []string{"mean fsync of the log", fsync(sides[0]), fsync(sides[1])})
	return docstest.Table([]string{"orders per second, median latency", "without delays", "with delays"}, rows)
}

func (c costs) example() string {
	const (
		all      = 50_000.0
		accepted = 5000.0
		units    = 100_000.0
		kept     = 5e6
		nodes    = 3
	)
	refusal, order := c.perOrder(nodes, "refusal/single"), c.perOrder(nodes, "order/single")
	cores := c.cores(nodes, "single", all, accepted)
	busiest := slices.Index(cores[:], max(cores[0], cores[1]))
	keptGB, rowsGB := kept*keptBytes/1e9, kept*c.median("flush", "default", "sqlite_bytes")/1e9
	return fmt.Sprintf("A shop sells %s units of one SKU on three nodes. It expects %s single orders per second, of\n"+
		"which up to %s are accepted. Its nodes keep five million orders. These results are calculated.\n\n",
		rounded(units), rounded(all), rounded(accepted)) + docstest.Table([]string{"", "calculation", "each node"}, [][]string{
		{"processors", fmt.Sprintf("a %s needs the most: (%s × %s µs + %s × (%s + %s) µs) / %g", []string{AtLeader, AtFollower}[busiest],
			rounded(all-accepted), rounded(refusal[busiest]), rounded(accepted), rounded(order[busiest]), rounded(c.flush()), utilization),
			format.Plural(int(math.Ceil(cores[busiest])), "core")},
		{"memory", fmt.Sprintf("3 × %s × %d bytes + 1 GB", rounded(kept), keptBytes), rounded(3*keptGB+1) + " GB"},
		{"disk", fmt.Sprintf("12 GB + 2 × %s GB of snapshots + %s GB of rows", rounded(keptGB), rounded(rowsGB)),
			rounded(12+2*keptGB+rowsGB) + " GB"},
		{"network", fmt.Sprintf("(%s / 3 + %s / 3 + %s) × 1 KB", rounded(all), rounded(all-accepted), rounded(accepted)),
			rounded(megabits(nodes, all, accepted)) + " Mbit/s"},
		{"connections", fmt.Sprintf("%s / 3 × 50 ms", rounded(all)), rounded(all / nodes * plannedLatency)},
		{"catching up", fmt.Sprintf("%s × %s µs", rounded(units), rounded(c.flush())), rounded(units*c.flush()/1e6) + " s"},
	})
}

func (c costs) projection() string {
	var rows [][]string
	for _, size := range []struct {
		rate  float64
		nodes int
	}{{1e4, 3}, {1e5, 3}, {1e5, 7}, {3e5, 7}, {1e6, 3}, {1e6, 7}, {1e6, 15}} {
		each := size.rate / float64(size.nodes)
		rows = append(rows, []string{
			rounded(size.rate), fmt.Sprint(size.nodes), c.cores(size.nodes, "single", size.rate, size.rate/1000).text(),
			rounded(each * plannedLatency), rounded(megabits(size.nodes, size.rate, size.rate/1000) / 1000),
			c.cores(size.nodes, "batch", size.rate, size.rate/1000).text(),
		})
	}
	return docstest.Table([]string{
		"orders/s", "nodes", "cores for single orders", "their connections per node", "their Gbit/s at the leader", "cores for batches of 100",
	}, rows)
}

func (c costs) crowds() string {
	var rows [][]string
	for _, sale := range []struct {
		people, seconds, units float64
		nodes                  int
		manySKUs               bool
	}{{3e5, 2, 5000, 3, false}, {3e5, 2, 5000, 7, false}, {1e6, 1, 1e6, 7, false}, {1e6, 1, 1e6, 7, true}, {1e6, 1, 1e6, 15, true}} {
		all := sale.people / sale.seconds
		accepted := min(all, sale.units)
		skus := "one SKU"
		if sale.manySKUs {
			skus = "many SKUs"
		}
		row := []string{
			fmt.Sprintf("%s people in %g s; %s units of %s", rounded(sale.people), sale.seconds, rounded(sale.units), skus),
			rounded(all), rounded(accepted), fmt.Sprint(sale.nodes),
		}
		for _, request := range []string{"single", "batch"} {
			cores := c.cores(sale.nodes, request, all, accepted)
			switch {
			case sale.manySKUs:
				row = append(row, rounded(math.Ceil(cores.averaged(sale.nodes))))
			case accepted > c.actorBound("order"):
				row = append(row, "[above the limit](#the-first-limit)")
			default:
				row = append(row, rounded(math.Ceil(slices.Max(cores[:]))))
			}
		}
		rows = append(rows, row)
	}
	return docstest.Table([]string{"sale", "R", "A", "nodes", "cores per node, single orders", "with batches of 100"}, rows)
}

// actorBound returns the orders or refusals per second at which a replica's batches use one core.
func (c costs) actorBound(kind string) float64 {
	cost := c.perOrder(3, kind+"/batch")
	return 1e6 / max(cost[0], cost[1])
}

func (c costs) limit() string {
	const rate, manyNodes = 1e6, 1 << 20
	floor := c.cores(manyNodes, "single", rate, 0)
	return fmt.Sprintf(`With single orders, the first limit is the processor time for HTTP. More nodes lift it, but a node
without a replica still forwards every order to one of the SKU's three replicas. At a million per
second, the busiest replica needs about %s cores for that alone, however many nodes there are.

The first limit that neither cores nor nodes can lift is the SKU's actor, which uses one core on each
replica. Its share was not measured separately, but it cannot exceed the replica's whole cost. By that
bound, one SKU can refuse at least %s orders per second in batches that are spread over its
replicas, or accept at least %s. Single orders may reach less. Do not plan for more than that on
one SKU without measuring it.
`, rounded(max(floor[0], floor[1])), rounded(c.actorBound("refusal")), rounded(c.actorBound("order")))
}
