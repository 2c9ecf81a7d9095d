// Package watch declares the response of GET /v1/watch: a live view of the cluster and of one SKU.
// Package monitor builds the view; the console and holdfast top display it.
//
// The JSON of these types is part of the HTTP API. Lists are empty, never null.
package watch

import (
	"errors"

	"holdfast/cluster/meta"
)

// MaxBytes limits the JSON of a View. A larger view loses its oldest seconds. The console polls
// every second, so a view must stay cheap.
const MaxBytes = 128 << 10

// ErrUnknownSKU means that the requested SKU does not exist.
var ErrUnknownSKU = errors.New("watch: unknown SKU")

// View describes the whole cluster, as seen by Node.
type View struct {
	ServerTime meta.Timestamp `json:"server_time"`
	Node       string         `json:"node"`
	// Role is the role of the caller's API key.
	Role    string  `json:"role"`
	Seconds Seconds `json:"seconds"`
	// SKU is nil if there is no SKU, or if none of its replicas responds.
	SKU *SKU `json:"sku"`
	// SKUs begins with the busiest SKU, and Events with the newest event.
	SKUs     meta.List[SKUSummary] `json:"skus"`
	Pipeline meta.List[Stage]      `json:"pipeline"`
	Nodes    meta.List[Node]       `json:"nodes"`
	Shards   meta.List[Shard]      `json:"shards"`
	Events   meta.List[Event]      `json:"events"`
	Alerts   meta.List[Alert]      `json:"alerts"`
	// ShadowSKUs is above 0 during a rehearsal. The traffic and the SKUs above are all real.
	ShadowSKUs int64 `json:"shadow_skus"`
	// Degradation is the level that the responding node enforces.
	Degradation meta.Degradation `json:"degradation,omitempty"`
}

// Seconds is the traffic of all public listeners. Element i of each list belongs to the Unix second
// From+i. All lists, and SKU.History, have the same length.
type Seconds struct {
	From   int64            `json:"from"`
	Orders meta.List[int64] `json:"orders"`
	// Requests counts each item of a batch.
	Requests meta.List[int64] `json:"requests"`
	// Refusals counts refused orders by problem code.
	Refusals map[string][]int64 `json:"refusals"`
	// The percentiles are upper bounds of histogram buckets, and 0 without requests.
	P50MS meta.List[float64] `json:"p50_ms"`
	P99MS meta.List[float64] `json:"p99_ms"`
}

// End returns the first second that s does not contain, which is the since of the next request.
func (s *Seconds) End() int64 { return s.From + int64(len(s.Orders)) }

// Units holds the available, held and sold units of a SKU.
type Units [3]int64

// SKU describes the watched SKU.
type SKU struct {
	SKU       string          `json:"sku"`
	State     string          `json:"state"`
	Stock     int64           `json:"stock"`
	Available int64           `json:"available"`
	Held      int64           `json:"held"`
	Sold      int64           `json:"sold"`
	Shard     uint32          `json:"shard"`
	Leader    string          `json:"leader"`
	OpensAt   *meta.Timestamp `json:"opens_at"`
	ClosesAt  *meta.Timestamp `json:"closes_at"`
	// Entries is the number of orders in the state entered.
	Entries int64 `json:"entries"`
	// VariantCount is 0 for a SKU without variants.
	VariantCount int64 `json:"variant_count,omitempty"`
	// Revenue is nil if the SKU's actor was too busy to respond.
	Revenue *Revenue `json:"revenue,omitempty"`
	// Draw is nil unless the SKU is ranked.
	Draw  *Draw           `json:"draw,omitempty"`
	Waves meta.List[Wave] `json:"waves"`
	// History holds the units at the end of each second, or nil if the SKU was not tracked.
	History meta.List[*Units] `json:"history"`
	// Expiring holds the units whose hold ends in this second and in each of the next 59.
	Expiring meta.List[int64] `json:"expiring"`
	// Refusals holds the totals since the SKU has been tracked, by problem code.
	Refusals map[string]int64 `json:"refusals"`
	Replicas int              `json:"replicas"`
	// Verified is the number of replicas with the same state hash at the last hash mark.
	Verified int `json:"verified"`
}

// Revenue is stock.Revenue with decimal sums, which can exceed the integers of a JSON parser.
type Revenue struct {
	Gross              string `json:"gross"`
	Returned           string `json:"returned"`
	UnitsWithoutAmount int64  `json:"units_without_amount"`
}

// Draw describes the draw of a ranked SKU.
type Draw struct {
	State string `json:"state"`
	// At is nil until the first entry has started the SKU's window.
	At *meta.Timestamp `json:"draw_at"`
}

// Wave describes a wave. Cap is 0 if the wave has none.
type Wave struct {
	Name      string          `json:"name"`
	OpensAt   *meta.Timestamp `json:"opens_at"`
	Cap       int64           `json:"cap"`
	Incentive int64           `json:"incentive"`
}

// SKUSummary is a row in the list of the busiest SKUs.
type SKUSummary struct {
	SKU        string `json:"sku"`
	State      string `json:"state"`
	Available  int64  `json:"available"`
	Held       int64  `json:"held"`
	Sold       int64  `json:"sold"`
	OrdersPerS int64  `json:"orders_per_s"`
}

// Stage is a stage of the order pipeline, on the node that is nearest to its limit.
type Stage struct {
	Stage string  `json:"stage"`
	Value float64 `json:"value"`
	Limit float64 `json:"limit"`
}

// Node describes a node. CPU and DBLagMS are nil if the node does not respond.
type Node struct {
	ID    string `json:"id"`
	State string `json:"state"`
	Admin string `json:"admin"`
	Site  string `json:"site"`
	Zone  string `json:"zone"`
	// StandbyLagMS is nil for a node of the primary site.
	StandbyLagMS *int64 `json:"standby_lag_ms,omitempty"`
	// CPU is the used share of the node's cores, from 0 to 1.
	CPU     *float64 `json:"cpu"`
	DBLagMS *int64   `json:"db_lag_ms"`
	// FlushPostponed is set while the flush yields to a sale that saturates the processors.
	FlushPostponed bool `json:"flush_postponed,omitempty"`
}

// Shard describes a data shard.
type Shard struct {
	ID       uint32             `json:"id"`
	Leader   string             `json:"leader"`
	Replicas meta.List[Replica] `json:"replicas"`
}

// Replica is a part of meta.ReplicaStatus.
type Replica struct {
	Node     string `json:"node"`
	Trailing uint64 `json:"trailing"`
	Down     string `json:"down,omitempty"`
}

// The values of Event.Type.
const (
	LeaderElected   = "leader_elected"
	NodeUnreachable = "node_unreachable"
	NodeRejoined    = "node_rejoined"
	SaleOpened      = "sale_opened"
	SaleEnded       = "sale_ended"
	SoldOut         = "sold_out"
	Frozen          = "frozen"
	Unfrozen        = "unfrozen"
	Drawn           = "drawn"
)

// Event is a change in the cluster or in the watched SKU.
type Event struct {
	At    meta.Timestamp `json:"at"`
	Type  string         `json:"type"`
	Node  string         `json:"node,omitempty"`
	Shard uint32         `json:"shard,omitempty"`
	SKU   string         `json:"sku,omitempty"`
	// Available is set for SaleOpened.
	Available *int64 `json:"available,omitempty"`
	// Order and User are set if Type is an order event of the change feed. The role view gets no
	// such event.
	Order string `json:"order,omitempty"`
	User  string `json:"user,omitempty"`
}

// Alert is a current problem.
type Alert struct {
	// Name has a runbook in docs/operating/monitoring.md.
	Name     string `json:"name"`
	Severity string `json:"severity"`
	Text     string `json:"text"`
	Action   string `json:"action"`
}

// DropOldest removes the first n seconds.
func (v *View) DropOldest(n int) {
	s := &v.Seconds
	s.From += int64(n)
	s.Orders = s.Orders[n:]
	s.Requests = s.Requests[n:]
	s.P50MS = s.P50MS[n:]
	s.P99MS = s.P99MS[n:]
	for code, counts := range s.Refusals {
		s.Refusals[code] = counts[n:]
	}
	if v.SKU != nil {
		v.SKU.History = v.SKU.History[n:]
	}
}
