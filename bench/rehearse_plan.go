package bench

import (
	"cmp"
	"fmt"
	"iter"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"holdfast/bench/format"
	"holdfast/bench/load"
	"holdfast/bench/recording"
	"holdfast/stock"
)

const (
	maxShadowTTL = stock.MaxShadowTTLMS * time.Millisecond
	rampFactor   = 1.25
	maxRampSteps = 30
)

// RehearsalConfig describes a rehearsal. Its fields correspond to the flags of holdfast rehearse.
type RehearsalConfig struct {
	// Config has the listeners, the real key, the options of the open loop and the thresholds. Its
	// Rate and Duration are 0 unless the load has them.
	*Config
	ShadowKey string
	Names     []string // of the SKUs; empty means those of Replay
	Stock     *int64   // of each clone; optional

	Replay *recording.Sale // optional
	Speed  float64         // 1 without Replay

	Ramp      bool
	Step, P99 time.Duration

	GuardP99, Grace time.Duration
}

// check returns an ErrConfig that names the first invalid flag.
func (c *RehearsalConfig) check() error {
	if err := c.checkLoad(); err != nil {
		return err
	}
	if err := recording.CheckNames(c.Names); err != nil {
		return Invalidf("--sku: %v", err)
	}
	skus := c.skus()
	for _, name := range c.Names {
		if !slices.ContainsFunc(skus, func(s recording.SKU) bool { return s.SKU == name }) {
			return Invalidf("--sku %s is not in the file of --replay", name)
		}
	}
	switch {
	case len(skus) == 0:
		return Invalidf("--sku is missing; name the real SKUs to clone")
	case c.kind() != kindHTTP:
		return Invalidf("--target must be public listeners, as in http://A:8080,http://B:8080, not %q", Redact(c.Target))
	case c.AdminAddr == "":
		return Invalidf("--admin-addr is missing; the clones are created through the admin listener")
	case c.Stock != nil && (*c.Stock < 0 || *c.Stock > stock.MaxStock):
		return Invalidf("--stock must be between 0 and %d", int64(stock.MaxStock))
	case c.GuardP99 <= 0:
		return Invalidf("--guard-p99 must be positive")
	case c.Grace < 0:
		return Invalidf("--grace must not be negative")
	case c.generates() && c.Grace < time.Second:
		return Invalidf("--grace must be at least 1s, because the audit reads the clones after the load; a large run needs a minute")
	case c.planned() > maxShadowTTL-c.Grace:
		return Invalidf("the run takes %v and --grace is %v, but shadow_ttl_ms allows at most 24h; shorten one of them", c.planned(), c.Grace)
	case c.generates() && c.plan(c.Rate).orders() == 0:
		return Invalidf("the load has no orders; raise --rate, or the arrivals in the file of --replay")
	}
	loop := *c.Config
	loop.Duration = c.planned()
	return loop.Check()
}

func (c *RehearsalConfig) checkLoad() error {
	switch {
	case c.Replay != nil && (c.Ramp || c.Rate != 0 || c.Duration != 0):
		return Invalidf("--replay cannot be combined with --rate, --duration or --ramp; use --speed for more load")
	case !(c.Speed >= 0.1 && c.Speed <= 100):
		return Invalidf("--speed must be between 0.1 and 100")
	case !(c.Rate >= 0 && c.Rate <= recording.MaxArrivals):
		return Invalidf("--rate must be positive, and at most %s", format.Commas(recording.MaxArrivals))
	case c.Ramp && c.Duration != 0:
		return Invalidf("--ramp cannot be combined with --duration; --step sets the time at each rate")
	case c.Ramp && (c.Rate == 0 || c.P99 <= 0 || c.Step <= 0):
		return Invalidf("--ramp needs a positive --rate, --p99 and --step, as in --ramp --rate 1000 --p99 50ms")
	case c.Replay == nil && !c.Ramp && c.Duration <= 0:
		return Invalidf("choose a load: --replay FILE, --rate with a positive --duration, --ramp, or only --duration for your own load test")
	case !c.generates() && len(c.Thresholds) > 0:
		return Invalidf("--threshold needs --replay or --rate, because only generated orders are measured")
	}
	return nil
}

// generates is false if the shop's own load test sends the orders.
func (c *RehearsalConfig) generates() bool { return c.Replay != nil || c.Rate > 0 }

func (c *RehearsalConfig) skus() (skus []recording.SKU) {
	if c.Replay != nil {
		return slices.DeleteFunc(slices.Clone(c.Replay.SKUs), func(s recording.SKU) bool {
			return len(c.Names) > 0 && !slices.Contains(c.Names, s.SKU)
		})
	}
	for _, name := range c.Names {
		skus = append(skus, recording.SKU{SKU: name, PaidPercent: 60, CancelledPercent: 15})
	}
	return skus
}

// slot is the time that one second of a recording takes.
func (c *RehearsalConfig) slot() time.Duration { return time.Duration(float64(time.Second) / c.Speed) }

// planned is the time for which one set of clones is under load.
func (c *RehearsalConfig) planned() time.Duration {
	slots := 0
	for _, s := range c.skus() {
		slots = max(slots, len(s.Arrivals))
	}
	return cmp.Or(time.Duration(slots)*c.slot(), c.Duration, c.Step)
}

func (c *RehearsalConfig) loadText() string {
	switch {
	case c.Replay != nil:
		return fmt.Sprintf("the recorded sale at %g× speed, with a peak of %s orders/s", c.Speed, format.Number(c.plan(0).peak()))
	case c.Ramp:
		return fmt.Sprintf("a ramp from %s orders/s in steps of %v", format.Number(c.Rate), c.Step)
	case c.Rate > 0:
		return fmt.Sprintf("%s orders/s for %v", format.Number(c.Rate), c.Duration)
	}
	return "no generated load"
}

// loadPlan has the exact number of orders for each SKU in each slot of time.
type loadPlan struct {
	skus           []recording.SKU
	slot, duration time.Duration // duration can cut the last slot short
	totals         []int64       // by slot
}

// plan returns the arrivals of the recording, or else those of a constant rate.
func (c *RehearsalConfig) plan(rate float64) *loadPlan {
	p := &loadPlan{skus: c.skus(), slot: c.slot(), duration: c.planned()}
	p.totals = make([]int64, (p.duration+p.slot-1)/p.slot)
	for i := range p.skus {
		s := &p.skus[i]
		dueBy := func(t time.Duration) int64 { // The SKUs take turns.
			return (int64(math.Round(rate*t.Seconds())) + int64(i)) / int64(len(p.skus))
		}
		s.Arrivals = slices.Concat(s.Arrivals, make([]int64, len(p.totals)-len(s.Arrivals)))
		for slot := range p.totals {
			from, until := p.bounds(slot)
			s.Arrivals[slot] += dueBy(until) - dueBy(from)
			p.totals[slot] += s.Arrivals[slot]
		}
	}
	return p
}

func (p *loadPlan) bounds(slot int) (from, until time.Duration) {
	from = time.Duration(slot) * p.slot
	return from, min(from+p.slot, p.duration)
}

func (p *loadPlan) orders() (sum int64) {
	for _, s := range p.skus {
		sum += s.Orders()
	}
	return sum
}

func (p *loadPlan) peak() float64 { return float64(slices.Max(p.totals)) / p.slot.Seconds() }

// offered returns the expected number of orders between two times.
func (p *loadPlan) offered(start, end time.Duration) (orders float64) {
	for slot := int(start / p.slot); slot < len(p.totals) && slot <= int(end/p.slot); slot++ {
		from, until := p.bounds(slot)
		overlap := max(0, min(until, end)-max(from, start))
		orders += float64(p.totals[slot]) * float64(overlap) / float64(until-from)
	}
	return orders
}

// schedule yields the calls of each slot at uniformly random times. A call has one SKU.
func (p *loadPlan) schedule(seed uint64, batch int64) iter.Seq[load.Arrival] {
	callsFor := func(orders int64) int64 { return (orders + batch - 1) / batch }
	return func(yield func(load.Arrival) bool) {
		random := rand.New(rand.NewPCG(seed, math.MaxUint64))
		left := make([]int64, len(p.skus))
		for slot := range p.totals {
			var calls int64
			for i, s := range p.skus {
				left[i] = s.Arrivals[slot]
				calls += callsFor(left[i])
			}
			from, until := p.bounds(slot)
			for rest := float64(until - from); calls > 0; calls-- {
				// This draws the earliest of the remaining times, so no list has to be sorted.
				rest *= math.Pow(random.Float64(), 1/float64(calls))
				sku := 0
				for n := random.Int64N(calls); n >= callsFor(left[sku]); sku++ {
					n -= callsFor(left[sku])
				}
				orders := min(batch, left[sku])
				left[sku] -= orders
				if !yield(load.Arrival{Due: until - time.Duration(math.Ceil(rest)), Orders: int(orders), SKU: sku}) {
					return
				}
			}
		}
	}
}
