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
	carts     = "carts"
	lifecycle = "lifecycle"
)

// contestants holds the servers and the client of each contestant.
var contestants = map[string]struct {
	system string
	nodes  int    // of Holdfast
	via    string // see adapter.Options
	rival  rival.Options
}{
	holdfastClient:  {system: holdfast, nodes: 3, via: adapter.ViaClient},
	holdfastHTTP:    {system: holdfast, nodes: 3, via: adapter.ViaHTTP},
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
	partHTTP      = "http"
	partClient    = "client"
	partBatches   = "batches"
	partCarts     = "carts"
	partLifecycle = "lifecycle"
	partOneNode   = "one-node"
	partPostgres  = "postgres"
	partOthers    = "others" // further rivals for the workloads of the other parts, without goals
)

// CompareParts lists the valid values of CompareConfig.Parts.
var CompareParts = []string{partHTTP, partClient, partBatches, partCarts, partLifecycle, partOneNode, partPostgres, partOthers}

// newMatches returns all workloads with their ratios and goals.
func newMatches() []Match {
	batches := func(size int) Match {
		return Match{
			Name: fmt.Sprint("batch-", size), Work: fmt.Sprint(size, " orders per call for one SKU"), Batch: size, Clients: 16,
			Ratios: []Ratio{
				{Part: partBatches, Of: holdfastHTTP, To: redisWait, Goal: 4},
				{Part: partOneNode, Of: oneNodeHTTP, To: redisAlone, Goal: 4},
				{Part: partOthers, Of: holdfastHTTP, To: redisAlone},
			},
		}
	}
	// The main rival groups all requests, whereas the Go client groups only new orders.
	requests := func(part, scenario, work string) Match {
		return Match{
			Name: part, Work: work + "; every request counts as an order", Scenario: scenario, Batch: 1, Clients: 64,
			Ratios: []Ratio{{Part: part, Of: holdfastClient, To: redisWaitAuto}, {Part: partOthers, Of: holdfastClient, To: redisWait}},
		}
	}
	return []Match{
		{
			Name: "single-64", Work: "one order per call for one SKU", Batch: 1, Clients: 64,
			Ratios: []Ratio{
				{Part: partHTTP, Of: holdfastHTTP, To: redisWait, Goal: 1.5},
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
		batches(100), batches(1000),
		requests(partCarts, carts, "carts of three of 1,000 SKUs are held, changed, paid, cancelled or expire"),
		requests(partLifecycle, lifecycle, "orders for 16 SKUs are held, paid, cancelled, returned or expire"),
	}
}
