// This file generates raffles, waitlists, waves and timed deletions.

package stocktest

import (
	"cmp"
	"math"
	"slices"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// RandomAllocations is like RandomCounts, but most SKUs have ranks, waves or a waitlist. Depending
// on the seed, it adds erasures, deletions, waiting rooms or carts. It may return a few more than n
// steps.
func RandomAllocations(seed uint64, n int) []Step {
	return generate(seeded(seed), n, mix{
		entries: true, payments: true, counts: true,
		erasures: seed%5 == 4, deletions: seed%3 == 2, queues: seed%7 == 6, carts: seed%4 == 3,
	})
}

// suitEntries changes a spec so that orders can become entries, and wait for each other.
func (g *generator) suitEntries(spec *stock.Spec) {
	if g.roll(12) == 11 {
		return
	}
	start := max(g.at.Now, spec.OpensAt)
	spec.LatePaymentMS = min(oneOf[int64](g, 60, 0), g.oracle.settings.RetentionMS)
	spec.Mode = stock.ModeHold
	spec.Queue = false
	spec.HoldTTLMS = oneOf[int64](g, 20, 8, 60)
	spec.MaxHoldMS = oneOf[int64](g, 0, 100)
	spec.Stock = int64(g.roll(7))
	spec.MaxQty = oneOf[int64](g, 20, 20, 5, 2)
	spec.LimitPerUser = oneOf[int64](g, 40, 40, 5, 2)
	spec.MaxUnpaid = oneOf[int32](g, 0, 0, 0, 2, 1)
	spec.ClosesAt = start + oneOf[stock.Time](g, 400, 150, 2000, 80)
	spec.DeleteAfterMS = oneOf[int64](g, 0, 1000)
	if g.carts { // Lines need SKUs without ranks and waves, and more time.
		spec.ClosesAt = start + oneOf[stock.Time](g, 30_000, 6000)
		spec.Stock += 3
		spec.HoldTTLMS = oneOf[int64](g, 20_000, 300)
		spec.MaxHoldMS = 0
		if g.roll(6) != 5 {
			return
		}
	}
	spec.Allocation = oneOf(g, stock.AllocationRaffle, stock.AllocationScore, stock.AllocationFirstCome)
	if spec.Allocation != stock.AllocationFirstCome {
		g.addDraw(spec, start)
	}
	if g.roll(2) == 1 {
		spec.Waves = g.waves()
	}
	if spec.Waves != "" && spec.Allocation == stock.AllocationFirstCome && g.roll(4) == 3 {
		spec.Mode = stock.ModeOnOrder
	}
}

func (g *generator) addDraw(spec *stock.Spec, start stock.Time) {
	if g.roll(3) == 2 {
		spec.WindowMS = oneOf[int32](g, 40, 1, 3000)
	} else {
		spec.DrawAt = min(start+oneOf[stock.Time](g, 60, 100, 20), spec.ClosesAt)
	}
	spec.PublicSource = oneOf(g, "", "", "the lottery")
}

func (g *generator) waves() stock.Waves {
	var waves []stock.Wave
	for _, name := range []string{"near", "far", "all"}[:1+g.roll(3)] {
		w := stock.Wave{Name: name, Cap: oneOf[int64](g, 0, 2, 3, 1), Incentive: oneOf[int64](g, 0, 100, stock.MaxIncentive)}
		if after := int64(len(waves)) * oneOf[int64](g, 15, 0, 60); g.roll(2) == 0 {
			w.Relative = true
			w.AfterMS = after
		} else {
			w.OpensAt = g.at.Now.Add(after)
		}
		waves = append(waves, w)
	}
	return stock.WavesOf(waves...)
}

// seed draws what the receiving node adds to a creation.
func (g *generator) seed() stock.Hash {
	if g.roll(40) == 39 {
		return stock.Hash{}
	}
	return stock.Hash(hashOf([]byte{byte(g.roll(256)), byte(len(g.steps))}))
}

// addSeed gives a ranked creation its seed. A copy of an earlier command keeps the seed.
func (g *generator) addSeed(command ledger.Command) {
	switch c := command.(type) {
	case *ledger.Create:
		if c.Spec.Allocation != stock.AllocationFirstCome && c.Seed == (stock.Hash{}) {
			c.Seed = g.seed()
		}
	case *ledger.Upsert:
		if c.Patch.Allocation != nil && c.Seed == (stock.Hash{}) {
			c.Seed = g.seed()
		}
	}
}

// options draws the options of an order. Most of them suit the SKU.
func (g *generator) options(name string) *ledger.PlaceOptions {
	spec := g.oracle.Counters(name).Spec
	o := ledger.PlaceOptions{Waitlist: g.roll(3) != 2 && spec.ClosesAt != 0 && spec.Mode == stock.ModeHold}
	if waves := spec.Waves.List(); len(waves) > 0 {
		o.Wave = oneOf(g, waves...).Name
	}
	if spec.Allocation == stock.AllocationScore {
		o.Score = oneOf[int32](g, 0, 1, 1, -1, math.MaxInt32, math.MinInt32)
	}
	switch g.roll(40) {
	case 36:
		o.Waitlist = true
	case 37:
		o = ledger.PlaceOptions{}
	case 38:
		o.Wave = oneOf(g, "", "near", "other")
	case 39:
		o.Score++
	}
	if o.Score == 0 && o.Wave == "" && !o.Waitlist {
		return nil
	}
	return &o
}

func entered(o *stock.Order) bool { return o.State == stock.StateEntered }

func onceEntered(o *stock.Order) bool { return o.Entry != nil }

func heldWinner(o *stock.Order) bool { return o.State == stock.StateHeld && o.Entry != nil }

// entryCommand draws an entry, a step of the leader, or something that changes who is next.
func (g *generator) entryCommand() ledger.Command {
	if len(g.oracle.skus) == 0 {
		return g.create()
	}
	s := oneOf(g, g.oracle.skus...)
	if successor, _ := g.oracle.find(s.row.SKU); successor != nil {
		s = successor
	}
	name := s.row.SKU
	switch k := g.roll(44); {
	case s.deleted():
		return g.newSKU(g.nodeMeta(), name)
	case k < 24 && s.nextStep(g.at) != nil:
		return &ledger.Expire{SKU: name}
	case k == 43 && s.row.Entries > 0, k < 12 && s.row.Frozen && s.ended(g.at.Now):
		return &ledger.Freeze{Meta: g.nodeMeta(), SKU: name, Frozen: !s.row.Frozen}
	case k < 12 && s.draw.state == stock.DrawSealed, k == 24:
		return &ledger.SubmitDraw{Meta: g.nodeMeta(), SKU: name, PublicValue: oneOf(g, "7", "7", "8")}
	case k < 24 && s.ended(g.at.Now), k == 25:
		return g.windUp(s)
	case k < 26:
		for range g.roll(2) * g.roll(5) {
			g.emit(g.enter(name))
		}
		return g.enter(name)
	case k < 29:
		return &ledger.Cancel{Meta: g.nodeMeta(), Order: g.order(oneOf(g, entered, heldWinner))}
	case k < 32:
		return &ledger.Confirm{Meta: g.nodeMeta(), Order: g.order(oneOf(g, heldWinner, heldWinner, onceEntered)), PaymentID: g.numbered("p", g.roll(3))}
	case k < 35:
		return &ledger.Pay{Meta: g.nodeMeta(), Order: g.order(oneOf(g, onceEntered, expired, expired)), PaymentID: g.numbered("p", g.roll(3))}
	case k < 37:
		return &ledger.Adjust{Meta: g.nodeMeta(), SKU: name, Variant: g.variantOf(name), Delta: 1 + int64(g.roll(3))}
	case k < 39:
		return &ledger.Return{Meta: g.meta(), Order: g.order(oneOf(g, sold, onceEntered)), Qty: int64(g.roll(2)), Restock: true}
	case k < 41 && len(s.rows) > 0:
		return g.placeAgain(name, oneOf(g, s.rows...))
	}
	return &ledger.Update{Meta: g.nodeMeta(), SKU: name, Patch: g.timePatch(s)}
}

func (g *generator) enter(name string) ledger.Command {
	c := &ledger.Place{
		Meta: g.meta(), SKU: name, User: g.numbered("u", g.roll(6)), Qty: oneOf[int64](g, 1, 1, 1, 2, 2, 3), Options: g.options(name),
		Amount: g.amount(0),
	}
	switch g.roll(20) {
	case 15, 16, 17, 18: // waits for a hold, if there is one
		c.Qty = min(g.oracle.Counters(name).Available, stock.MaxEntryQty) + 1
	case 19:
		c.Qty = stock.MaxEntryQty + int64(g.roll(2))
	}
	return g.withLines(c)
}

// placeAgain draws the retry of an order, which may have won since.
func (g *generator) placeAgain(name string, r *row) ledger.Command {
	o := r.first
	return r.withRequest(&ledger.Place{
		Meta: ledger.Meta{Caller: o.Caller, Key: cmp.Or(o.Key, "k0"), Deadline: g.deadline(), Retry: true},
		SKU:  name, User: cmp.Or(o.User, "u0"), Qty: max(o.Qty, 1), ClientRef: o.ClientRef, Amount: o.Amount,
		Options: &ledger.PlaceOptions{Score: r.entry().Score, Wave: r.entry().Wave, Waitlist: true},
	})
}

// windUp draws the next step towards deleting a SKU that has ended.
func (g *generator) windUp(s *sku) ledger.Command {
	if r := s.earliest(); r != nil && g.roll(4) != 3 {
		return &ledger.Cancel{Meta: g.nodeMeta(), Order: r.order.ID}
	}
	if g.roll(3) == 2 {
		return &ledger.FlushSpan{Index: g.at.Index - uint64(g.roll(2)), First: 1, Last: math.MaxUint32}
	}
	switch g.roll(4) {
	case 2:
		return &ledger.Delete{Meta: g.nodeMeta(), SKU: s.row.SKU, Purge: g.roll(2) == 1}
	case 3:
		g.at.Index++
		g.at.Now = max(g.at.Now, s.lastChance().Add(s.row.DeleteAfterMS-int64(g.roll(2))))
	}
	return &ledger.Delete{Meta: g.nodeMeta(), SKU: s.row.SKU, Purge: true, Number: max(1, s.row.Number-uint32(g.roll(6)/5))}
}

// timePatch draws a change that entrants could suffer from.
func (g *generator) timePatch(s *sku) (p stock.Patch) {
	switch now := g.at.Now; g.roll(8) {
	case 0, 1:
		p.ClosesAt = new(oneOf(g, now+300, now, now+5, cmp.Or(s.row.DrawsAt, now), s.row.ClosesAt, 0))
	case 2:
		p.OpensAt = new(oneOf(g, now+10, 0, s.row.DrawsAt))
	case 3:
		p.DeleteAfterMS = new(oneOf[int64](g, 1000, 0, 2000))
	case 4:
		p.Queue = new(true)
	case 5:
		p.LimitPerUser = new(oneOf[int64](g, 1, 0, 40))
	case 6:
		p.DrawAt = new(s.row.DrawsAt)
		p.WindowMS = new(s.row.WindowMS)
	default:
		p.HoldTTLMS = new(oneOf[int64](g, 20, 5))
	}
	return p
}

// addAllocation puts the new settings of a spec into the item of a batch, all or one of them.
func (g *generator) addAllocation(p *stock.Patch, spec *stock.Spec) {
	adders := []func(){
		func() { p.Allocation = &spec.Allocation },
		func() { p.DrawAt = &spec.DrawAt },
		func() { p.WindowMS = &spec.WindowMS },
		func() { p.PublicSource = &spec.PublicSource },
		func() { p.Waves = &spec.Waves },
		func() { p.DeleteAfterMS = &spec.DeleteAfterMS },
		func() { p.ClosesAt = &spec.ClosesAt },
		func() { p.LimitPerUser = &spec.LimitPerUser },
	}
	switch i := g.roll(len(adders)); g.roll(3) {
	case 1:
		adders = adders[i : i+1]
	case 2:
		adders = slices.Delete(adders, i, i+1)
	}
	for _, add := range adders {
		add()
	}
}
