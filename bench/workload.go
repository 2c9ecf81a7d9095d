package bench

import (
	"cmp"
	"context"
	"math"
	"math/bits"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"holdfast/bench/adapter"
	"holdfast/bench/load"
	"holdfast/bench/sale"
	"holdfast/stock"
)

// The scenarios. All SKUs are in hold mode with a limit of one unit per user.
const (
	hot       = "hot"       // one SKU with unlimited stock
	drop      = "drop"      // one SKU in 12 sizes, and every order is paid
	soldout   = "soldout"   // a small stock, and then refusals
	zipf      = "zipf"      // many SKUs with skewed popularity
	lifecycle = "lifecycle" // orders are paid, cancelled, returned or left to expire
	flash     = "flash"     // a burst of users who each order twice
	failover  = "failover"  // hot, while the leader is killed repeatedly
	queue     = "queue"     // visitors wait for their turn in a waiting room
	carts     = "carts"     // orders of four SKUs are changed, paid, cancelled or left to expire
	raffle    = "raffle"    // buyers enter a draw, and a third of the winners never pay
	dispatch  = "dispatch"  // jobs open in waves, go to the best score and are deleted
)

// Scenarios lists the valid values of Config.Scenario.
var Scenarios = []string{hot, soldout, zipf, drop, lifecycle, flash, failover, queue, carts, raffle, dispatch}

// scenario is the behavior of the clients during a run.
type scenario interface {
	// call is a load.Call.
	call(ctx context.Context, client int, r *load.CallResult)
	// finish runs after the last call and before the audit.
	finish(ctx context.Context, r *Result) error
}

// workload generates orders from the seed and logs their replies. By itself it implements the
// scenarios that only place orders.
type workload struct {
	cfg     *Config
	target  adapter.Target
	log     *sale.Log
	prefix  string // of SKUs, keys and users; unique, so that runs can share a cluster
	spec    sale.SKU
	skus    []string
	quota   string // a further line of every cart; empty in other scenarios
	clients []clientState

	popularity    *zipfTable // nil means uniform
	ordersPerUser uint64
	repeatOneIn   uint64 // if positive, one order in this many comes from an earlier user
}

// clientState holds one client's random stream and reusable buffers.
type clientState struct {
	random  random
	placed  uint64
	orders  []sale.Order
	replies []sale.Reply
	names   []byte
	ends    []int
	_       [64]byte // avoids false sharing
}

func newWorkload(cfg *Config, t adapter.Target) *workload {
	clients := cfg.load().Clients
	skus := cmp.Or(cfg.SKUs, 1)
	w := &workload{
		cfg: cfg, target: t, log: sale.NewLog(clients), clients: make([]clientState, clients), ordersPerUser: 1,
		prefix: "b" + strconv.FormatUint(cfg.Seed, 36) + "-" + strconv.FormatUint(uint64(rand.Uint32()), 36) + "-",
		spec:   sale.SKU{Stock: 1 << 50, LimitPerUser: 1, HoldTTL: max(10*time.Minute, 2*(cfg.Warmup+cfg.Duration))},
	}
	switch cfg.Scenario {
	case drop:
		const (
			sizes   = 12
			perSize = 1 << 30
		)
		w.spec.Stock = sizes * perSize
		for i := range sizes {
			w.spec.Variants = append(w.spec.Variants, stock.VariantSpec{Name: strconv.Itoa(36 + i), Stock: perSize})
		}
	case soldout:
		w.spec.Stock = 1000
	case flash:
		w.spec.Stock = 10_000
		w.ordersPerUser = 2
	case zipf:
		skus = cmp.Or(cfg.SKUs, 1000)
		w.popularity = newZipfTable(skus, cfg.Skew)
	case lifecycle:
		skus = cmp.Or(cfg.SKUs, 16)
		w.spec.HoldTTL = 2 * time.Second
		w.repeatOneIn = 8
	case carts:
		skus = cmp.Or(cfg.SKUs, 1000)
		w.spec.HoldTTL = 2 * time.Second
		w.quota = w.prefix + "total"
	case raffle:
		w.spec.HoldTTL = 24 * time.Hour // of the other SKU, however long the raffle takes
	case dispatch:
		skus = cmp.Or(cfg.SKUs, 1000)
	}
	w.spec.Hot = skus == 1
	for i := range skus {
		w.skus = append(w.skus, w.prefix+"s"+strconv.Itoa(i))
	}
	for i := range w.clients {
		w.clients[i].random.Seed(cfg.Seed, uint64(i))
	}
	return w
}

// allSKUs includes the quota.
func (w *workload) allSKUs() []string {
	if w.quota == "" {
		return w.skus
	}
	return append(slices.Clone(w.skus), w.quota)
}

func (w *workload) createSKUs(ctx context.Context) error {
	if w.quota != "" {
		quota := sale.SKU{Name: w.quota, Stock: w.spec.Stock, LimitPerUser: cartLines, Hot: true, Accessory: true}
		w.log.AddSKUs(quota)
		if err := w.target.Create(ctx, []sale.SKU{quota}); err != nil {
			return err
		}
	}
	skus := slices.Repeat([]sale.SKU{w.spec}, len(w.skus))
	for i, name := range w.skus {
		skus[i].Name = name
	}
	w.log.AddSKUs(skus...)
	return w.target.Create(ctx, skus)
}

// scenario starts the configured scenario. Config.Check has ensured that the target supports it.
func (w *workload) scenario() scenario {
	switch w.cfg.Scenario {
	case drop, lifecycle:
		return &lifecycleScenario{w, w.target.(updater), make([][]plannedUpdate, len(w.clients))}
	case carts:
		return &cartScenario{w, w.target.(cartTarget).Carts(), make([]cartBuyer, len(w.clients))}
	case failover:
		return startFailover(w, w.target.(*adapter.Processes))
	}
	return w
}

func (w *workload) call(ctx context.Context, client int, r *load.CallResult) {
	orders, replies := w.nextBatch(client)
	w.target.Place(ctx, orders, replies)
	w.log.PlacedBatch(orders, replies)
	countReplies(r, replies)
}

func (*workload) finish(context.Context, *Result) error { return nil }

// nextBatch fills the client's buffers with new orders. All keys and users of a batch share one
// newly allocated string, which a target may retain.
func (w *workload) nextBatch(client int) ([]sale.Order, []sale.Reply) {
	c := &w.clients[client]
	n := w.cfg.Batch
	if c.orders == nil {
		c.orders = make([]sale.Order, n)
		c.replies = make([]sale.Reply, n)
		c.ends = make([]int, 2*n)
	}
	c.names = c.names[:0]
	appendName := func(kind byte, number uint64) (end int) {
		b := append(append(c.names, w.prefix...), kind)
		b = strconv.AppendInt(b, int64(client), 36)
		c.names = strconv.AppendUint(append(b, '.'), number, 36)
		return len(c.names)
	}
	for i := range n {
		c.ends[2*i] = appendName('k', c.placed)
		c.ends[2*i+1] = appendName('u', w.pickUser(c))
		c.placed++
	}
	names := string(c.names)
	start := 0
	for i := range n {
		keyEnd := c.ends[2*i]
		userEnd := c.ends[2*i+1]
		c.orders[i] = sale.Order{Key: names[start:keyEnd], SKU: w.pickSKU(c), User: names[keyEnd:userEnd], Qty: 1}
		if variants := w.spec.Variants; len(variants) > 0 {
			c.orders[i].Variant = variants[c.random.below(uint64(len(variants)))].Name
		}
		start = userEnd
	}
	clear(c.replies)
	return c.orders, c.replies
}

func (w *workload) pickUser(c *clientState) uint64 {
	if w.repeatOneIn > 0 && c.placed > 0 && c.random.below(w.repeatOneIn) == 0 {
		return c.random.below(c.placed)
	}
	return c.placed / w.ordersPerUser
}

func (w *workload) pickSKU(c *clientState) string {
	switch {
	case len(w.skus) == 1:
		return w.skus[0]
	case w.popularity != nil:
		return w.skus[w.popularity.draw(&c.random)]
	}
	return w.skus[c.random.below(uint64(len(w.skus)))]
}

// countReplies counts runs of equal replies at once, which avoids a map update per refusal.
func countReplies(r *load.CallResult, replies []sale.Reply) {
	var n int64
	for i := range replies {
		reply := &replies[i]
		n++
		if i+1 < len(replies) && replies[i+1].Status == reply.Status && replies[i+1].Reason == reply.Reason {
			continue
		}
		switch reply.Status {
		case sale.Accepted:
			r.Accepted += n
		case sale.Unknown:
			r.Unknown += n
		case sale.Failed:
			r.Failed += n
			r.Reasons[reply.Reason] += n
		default:
			r.Refused += n
			r.Reasons[reply.Reason] += n
		}
		n = 0
	}
}

// random is a generator without the indirect calls of rand.Rand.
type random struct{ rand.PCG }

func (r *random) below(n uint64) uint64 {
	high, _ := bits.Mul64(r.Uint64(), n)
	return high
}

// fraction returns a number in [0, 1).
func (r *random) fraction() float64 { return float64(r.Uint64()>>11) / (1 << 53) }

// zipfTable draws from a Zipf distribution in constant time with Walker's alias method. Unlike
// rand.Zipf it supports exponents of 1 and below.
type zipfTable struct {
	keep  []float64
	alias []uint32
}

// newZipfTable draws 0 <= i < n with a probability proportional to 1/(i+1)^skew.
func newZipfTable(n int, skew float64) *zipfTable {
	p := &zipfTable{keep: make([]float64, n), alias: make([]uint32, n)}
	sum := 0.0
	for i := range n {
		p.keep[i] = math.Pow(float64(i+1), -skew)
		sum += p.keep[i]
	}
	var small, large []uint32
	for i := range n {
		p.keep[i] *= float64(n) / sum
		if p.keep[i] < 1 {
			small = append(small, uint32(i))
		} else {
			large = append(large, uint32(i))
		}
	}
	for len(small) > 0 && len(large) > 0 {
		s := small[len(small)-1]
		l := large[len(large)-1]
		small = small[:len(small)-1]
		p.alias[s] = l
		p.keep[l] -= 1 - p.keep[s]
		if p.keep[l] < 1 {
			large = large[:len(large)-1]
			small = append(small, l)
		}
	}
	for _, i := range append(small, large...) {
		p.keep[i] = 1
	}
	return p
}

func (p *zipfTable) draw(r *random) int {
	i := r.below(uint64(len(p.keep)))
	if r.fraction() >= p.keep[i] {
		return int(p.alias[i])
	}
	return int(i)
}
