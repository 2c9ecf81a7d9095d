package pricing

import (
	"sync"

	"holdfast/stock"
)

// calculation is the working memory of one quote. It is reused, so a Quote must not point into it.
type calculation struct {
	*Match
	supply     map[string]stock.Supply
	contenders []contender         // one for each candidate
	stacking   [steps][]*contender // the open contenders that are not exclusive, each step by ID
	exclusive  []*contender

	// The result of the last run.
	amounts   [MaxLines]int64 // what each line still costs
	discounts [MaxLines][]stock.Discount
	applied   []*contender
	saved     int64

	free  lineSet // the lines that have no promotion of the current step
	parts []part  // see weigh
}

// contender is a candidate during one quote.
type contender struct {
	*rule
	lines     lineSet
	reached   int64  // the highest amount of the lines of any of its offers
	saved     int64  // 0 unless applied
	usedCode  string // the single-use code, if applied
	status    status
	qualified bool // it made an offer
	applied   bool
}

var calculations = sync.Pool{New: func() any { return new(calculation) }}

// newCalculation starts with the list prices.
func newCalculation(m *Match, supply map[string]stock.Supply) *calculation {
	c := calculations.Get().(*calculation)
	c.Match = m
	c.supply = supply
	c.reset()
	return c
}

func (c *calculation) release() {
	c.Match = nil
	c.supply = nil
	c.contenders = c.contenders[:0]
	c.exclusive = c.exclusive[:0]
	for i := range c.stacking {
		c.stacking[i] = c.stacking[i][:0]
	}
	calculations.Put(c)
}

// reset undoes the last run.
func (c *calculation) reset() {
	for i := range c.lines {
		c.amounts[i] = c.lines[i].Qty * c.lines[i].UnitPrice
		c.discounts[i] = c.discounts[i][:0]
	}
	for _, p := range c.applied {
		p.applied = false
		p.saved = 0
	}
	c.applied = c.applied[:0]
	c.saved = 0
}

// enter makes a contender of each candidate, and assigns the open ones to their steps.
func (c *calculation) enter(refused map[string]bool) {
	c.contenders = append(c.contenders, make([]contender, len(c.candidates))...)
	for i, candidate := range c.candidates {
		p := &c.contenders[i]
		p.rule = &c.set.rules[candidate.position]
		p.lines = c.covered(p.rule)
		p.status = candidate.status
		if p.takes {
			p.status = c.statusWithSupply(p)
		} else if p.lines.empty() && p.Code == "" {
			p.status = hidden
		}
		if p.status == open && len(refused) > 0 && refused[p.ID] {
			p.status = unavailable
		}
		if p.status != open {
			continue
		}
		if p.Exclusive {
			c.exclusive = append(c.exclusive, p)
		} else {
			c.stacking[p.step] = append(c.stacking[p.step], p)
		}
	}
}

// bestExclusive tries each exclusive promotion alone. It returns nil if none applies.
func (c *calculation) bestExclusive() (winner *contender, saved int64) {
	var best offer
	for i, p := range c.exclusive {
		c.run(c.exclusive[i : i+1])
		alone := offer{p, c.saved, p.MinAmount}
		if p.applied && alone.beats(best) {
			best = alone
		}
	}
	return best.from, best.off
}

// run applies the steps to the list prices. It starts again if a budget runs out after its
// promotion has reduced some SKUs. That promotion is then unavailable, so the attempts end.
func (c *calculation) run(steps ...[]*contender) {
	for done := false; !done; {
		c.reset()
		done = c.attempt(steps)
	}
	c.dropExcessGifts()
}

func (c *calculation) attempt(steps [][]*contender) (ok bool) {
	all := firstLines(len(c.lines))
	for _, step := range steps {
		if len(step) == 0 {
			continue
		}
		c.free = all
		if step[0].Scope != Item {
			c.award(step, all) // It cannot fail, because each promotion wins at most once.
			continue
		}
		for lines := range c.bySKU(all) {
			if !c.award(step, lines) {
				return false
			}
		}
	}
	return true
}

// award applies the best offer for some of lines, and repeats with the lines that remain. It
// returns false if it finds that a promotion is unavailable after it was applied.
func (c *calculation) award(step []*contender, lines lineSet) (ok bool) {
	for {
		best := c.bestOffer(step, lines)
		p := best.from
		if p == nil {
			return true
		}
		if p.takes && !c.canTake(p, best.off) {
			p.status = unavailable
			if p.applied {
				return false
			}
			continue
		}
		c.apply(p, p.lines.and(lines).and(c.free), best.off)
		if lines.and(c.free).empty() {
			return true
		}
	}
}

// bestOffer returns the zero value if no promotion gives anything for the free ones of lines.
func (c *calculation) bestOffer(step []*contender, lines lineSet) (best offer) {
	for _, p := range step {
		wanted := p.lines.and(lines)
		if p.status != open || wanted.empty() {
			continue
		}
		o := c.offerOf(p, wanted.and(c.free))
		if o.from != nil && o.beats(best) {
			best = o
		}
	}
	return best
}

// apply takes off from lines, and closes them to the other promotions of the step.
func (c *calculation) apply(p *contender, lines lineSet, off int64) {
	if !p.applied {
		if p.Coupon != "" {
			p.usedCode = c.freeCode(p.Coupon)
		}
		p.applied = true
		c.applied = append(c.applied, p)
	}
	p.saved += off
	c.saved += off
	if off > 0 {
		c.spread(p.rule, lines, off)
	}
	if len(p.getSKUs) > 0 {
		lines = lines.or(c.rewards(p.rule, c.free))
	}
	c.free = c.free.without(lines)
}
