package main

import (
	"fmt"

	"holdfast/bench/adapter"
	"holdfast/bench/lab/rival"
)

// Names of the contestants in results.
const (
	holdfastClient  = "holdfast-3-client"
	holdfastHTTP    = "holdfast-3-http"
	oneShard        = "holdfast-3-client-1-shard"
	manyShards      = "holdfast-3-client-16-shards"
	manySKUs        = "holdfast-3-http-1000-skus"
	baselineHTTP    = "baseline-3-http"
	oneNodeClient   = "holdfast-1-client"
	oneNodeHTTP     = "holdfast-1-http"
	redisWait       = "redis-3"
	redisWaitAuto   = "redis-3-autopipelined"
	redisAlone      = "redis-1"
	redisAloneAuto  = "redis-1-autopipelined"
	postgresStandby = "postgres-2"
	postgresAlone   = "postgres-1"
)

// The compared systems.
const (
	holdfast = "Holdfast"
	redis    = "Redis"
	postgres = "PostgreSQL"
)

// The scenarios of package bench that a comparison uses besides its default.
const (
	drop      = "drop"
	zipf      = "zipf"
	carts     = "carts"
	lifecycle = "lifecycle"
)

// contestants holds the servers and the client of each contestant.
var contestants = map[string]struct {
	system   string
	nodes    int    // of Holdfast
	via      string // see adapter.Options
	shards   int    // 0 means the default
	scenario string // replaces that of the match
	rival    rival.Options
}{
	holdfastClient:  {system: holdfast, nodes: 3, via: adapter.ViaClient},
	holdfastHTTP:    {system: holdfast, nodes: 3, via: adapter.ViaHTTP},
	oneShard:        {system: holdfast, nodes: 3, via: adapter.ViaClient, shards: 1},
	manyShards:      {system: holdfast, nodes: 3, via: adapter.ViaClient, shards: 16},
	manySKUs:        {system: holdfast, nodes: 3, via: adapter.ViaHTTP, scenario: zipf},
	baselineHTTP:    {system: holdfast, nodes: 3, via: adapter.ViaHTTP},
	oneNodeClient:   {system: holdfast, nodes: 1, via: adapter.ViaClient},
	oneNodeHTTP:     {system: holdfast, nodes: 1, via: adapter.ViaHTTP},
	redisWait:       {system: redis, rival: rival.Options{Replicated: true}},
	redisWaitAuto:   {system: redis, rival: rival.Options{Replicated: true, AutoPipeline: true}},
	redisAlone:      {system: redis},
	redisAloneAuto:  {system: redis, rival: rival.Options{AutoPipeline: true}},
	postgresStandby: {system: postgres, rival: rival.Options{Replicated: true}},
	postgresAlone:   {system: postgres},
}

// copies returns the number of nodes that have an order when a contestant acknowledges it.
func copies(contestant string) int {
	if c := contestants[contestant]; c.rival.Replicated || c.nodes == 3 {
		return 2
	}
	return 1
}

// The parts of a comparison. A part selects ratios, and thereby their contestants.
const (
	partDrop       = "drop"
	partLatency    = "latency"
	partHotCarts   = "hot-carts"
	partShards     = "shards"
	partSKUs       = "skus"
	partIdle       = "idle"
	partBigBatches = "big-batches"
	partHTTP       = "http"
	partClient     = "client"
	partBatches    = "batches"
	partCarts      = "carts"
	partLifecycle  = "lifecycle"
	partOneNode    = "one-node"
	partPostgres   = "postgres"
	partOthers     = "others" // further rivals for the workloads of the other parts, without goals
)

// CompareParts lists the valid values of CompareConfig.Parts.
var CompareParts = []string{
	partDrop, partLatency, partLifecycle, partShards, partCarts, partHotCarts, partHTTP, partClient, partBatches, partBigBatches,
	partSKUs, partIdle, partOneNode, partPostgres, partOthers,
}

// offeredRates are the requests per second of the part latency.
var offeredRates = []float64{2500, 5000, 10_000, 15_000, 20_000, 30_000, 45_000, 70_000, 100_000, 150_000, 250_000}

// newMatches returns all workloads with their ratios and goals.
func newMatches() []Match { return append(wholeSales(), ordersOnly()...) }

func wholeSales() []Match {
	work := map[string]string{
		drop:      "one SKU in 12 sizes is ordered and paid",
		lifecycle: "orders for 16 SKUs are held, paid, cancelled, returned or expire",
		carts:     "carts of three of 1,000 SKUs and one hot SKU are held, changed, paid, cancelled or expire",
	}
	match := func(name, scenario string, clients int, ratios ...Ratio) Match {
		return Match{
			Name: name, Work: work[scenario] + "; every request counts as an order", Scenario: scenario, Batch: 1, Clients: clients, Ratios: ratios,
		}
	}
	grouped := func(part string, goal float64) Ratio {
		return Ratio{Part: part, Of: holdfastClient, To: redisWaitAuto, Goal: goal}
	}
	ungrouped := Ratio{Part: partOthers, Of: holdfastClient, To: redisWait}
	latency := match("latency", drop, 1024, grouped(partLatency, 0))
	latency.Rates = offeredRates
	return []Match{
		match("drop", drop, 1024, grouped(partDrop, 2)),
		latency,
		match("lifecycle-1024", lifecycle, 1024, grouped(partLifecycle, 2)),
		match("lifecycle", lifecycle, 64, grouped(partLifecycle, 1), ungrouped,
			Ratio{Part: partShards, Of: holdfastClient, To: oneShard, Goal: 0.8},
			Ratio{Part: partShards, Of: manyShards, To: oneShard, Goal: 0.6}),
		match("carts-1024", carts, 1024, grouped(partCarts, 0.7),
			Ratio{Part: partHotCarts, Of: holdfastClient, To: postgresStandby, Goal: 5}),
		match("carts", carts, 64, grouped(partCarts, 0.4), ungrouped),
	}
}

func ordersOnly() []Match {
	batches := func(part string, size int) Match {
		return Match{
			Name: fmt.Sprint("batch-", size), Work: fmt.Sprint(size, " orders per call for one SKU"), Batch: size, Clients: 16,
			Ratios: []Ratio{
				{Part: part, Of: holdfastHTTP, To: redisWait, Goal: 4},
				{Part: partOneNode, Of: oneNodeHTTP, To: redisAlone, Goal: 4},
				{Part: partOthers, Of: holdfastHTTP, To: redisAlone},
			},
		}
	}
	hundred := batches(partBatches, 100)
	hundred.Ratios = append(hundred.Ratios, Ratio{Part: partSKUs, Of: manySKUs, To: holdfastHTTP, Goal: 0.6})
	return []Match{
		{
			Name: "single-64", Work: "one order per call for one SKU", Batch: 1, Clients: 64,
			Ratios: []Ratio{
				{Part: partHTTP, Of: holdfastHTTP, To: redisWait, Goal: 1.7},
				{Part: partOneNode, Of: oneNodeHTTP, To: redisAlone, Goal: 1},
				{Part: partOneNode, Of: oneNodeClient, To: redisAloneAuto, Goal: 1},
				{Part: partPostgres, Of: holdfastClient, To: postgresStandby, Goal: 20},
				{Part: partPostgres, Of: holdfastHTTP, To: postgresStandby, Goal: 20},
				{Part: partOthers, Of: holdfastClient, To: redisWait},
				{Part: partOthers, Of: holdfastClient, To: redisWaitAuto},
				{Part: partOthers, Of: holdfastHTTP, To: redisAlone},
				{Part: partOthers, Of: holdfastClient, To: postgresAlone},
			},
		},
		{
			Name: "single-1024", Work: "one order per call for one SKU", Batch: 1, Clients: 1024,
			Ratios: []Ratio{
				{Part: partClient, Of: holdfastClient, To: redisWaitAuto, Goal: 3},
				{Part: partOthers, Of: holdfastClient, To: redisWait},
			},
		},
		hundred, batches(partBigBatches, 1000),
		{
			Name: "single-1", Work: "one order per call for one SKU", Batch: 1, Clients: 1,
			Ratios: []Ratio{{Part: partIdle, Of: holdfastHTTP, To: baselineHTTP, OfLatency: true, Goal: 1.05}},
		},
	}
}
