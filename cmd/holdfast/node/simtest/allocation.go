// This file is the workload of entries. Each round has a raffle, a job with scores and waves, and a
// waitlist. They close within seconds, so that faults strike every phase.

package simtest

import (
	"context"
	"fmt"
	"strings"
	"time"

	"holdfast/cluster/cart"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

const (
	allocationRound = 10 * time.Second
	offersPerRound  = 3
	// jobPrefix starts the names of the SKUs that delete themselves.
	jobPrefix = "job-"
	// waitlistPrefix starts the names of the SKUs that take entries without a draw.
	waitlistPrefix = "waitlist-"
	entrants       = 12
)

func isJob(sku string) bool { return strings.HasPrefix(sku, jobPrefix) }

// allocationTasks returns the workload as background tasks of a sale.
func (s *sim) allocationTasks() []func(context.Context) {
	return []func(context.Context){
		s.newClient(50).openOffers, s.newClient(51).organize, s.newClient(52).compete, s.newClient(53).compete,
	}
}

// openOffers starts a round of SKUs at regular intervals.
func (c *client) openOffers(ctx context.Context) {
	for round := 0; ctx.Err() == nil; round++ {
		for _, spec := range c.drawOffers(round) {
			c.offer(spec)
		}
		sleep(ctx, allocationRound)
	}
}

// offer creates a SKU that takes entries. It outlasts the sale, so that awaitOffers has every SKU.
func (c *client) offer(spec stock.Spec) {
	ctx, cancel := within(5 * time.Minute)
	defer cancel()
	if !c.create(ctx, spec, c.drawVariants(&spec)...) {
		c.sim.fail("cannot create %s", spec.SKU)
		return
	}
	c.sim.offers.add(spec)
}

// drawOffers returns the settings of a round, with far less stock than demand.
func (c *client) drawOffers(round int) [offersPerRound]stock.Spec {
	rng := c.rng
	now := stock.TimeOf(time.Now())
	base := func(prefix string, allocation stock.Allocation) stock.Spec {
		if rng.IntN(2) == 0 {
			prefix += sizedMark
		}
		return stock.Spec{
			SKU: fmt.Sprint(prefix, round), Stock: 1 + rng.Int64N(4), Mode: stock.ModeHold, Allocation: allocation,
			HoldTTLMS: 500 + rng.Int64N(2500), LatePaymentMS: 5000, MaxQty: 3, LimitPerUser: 4, Hot: rng.IntN(3) == 0,
			ClosesAt: now.Add(8000 + rng.Int64N(3000)),
		}
	}
	raffle := base("raffle-", stock.AllocationRaffle)
	raffle.DrawAt = now.Add(3000 + rng.Int64N(3000))
	if rng.IntN(3) == 0 {
		raffle.PublicSource = "dice"
	}
	job := base(jobPrefix, stock.AllocationScore)
	job.WindowMS = 500 + rng.Int32N(3000)
	job.DeleteAfterMS = 1000 + rng.Int64N(5000)
	job.Waves = stock.WavesOf(
		stock.Wave{Name: "near", Relative: true, Cap: rng.Int64N(3)},
		stock.Wave{Name: "far", Relative: true, AfterMS: rng.Int64N(3000), Incentive: 100},
	)
	return [...]stock.Spec{raffle, job, base(waitlistPrefix, stock.AllocationFirstCome)}
}

// pickOffer waits for a pause, and returns a SKU of the newest round. It fails when ctx ends.
func (c *client) pickOffer(ctx context.Context, pause time.Duration) (stock.Spec, bool) {
	for c.think(ctx, pause) {
		if offers := lastN(c.sim.offers.all(), offersPerRound); len(offers) > 0 {
			return pick(c.rng, offers), true
		}
	}
	return stock.Spec{}, false
}

// compete enters, and pays or cancels its orders whether or not they have won.
func (c *client) compete(ctx context.Context) {
	const pause = 200 * time.Millisecond
	for offer, ok := c.pickOffer(ctx, pause); ok; offer, ok = c.pickOffer(ctx, pause) {
		sku := offer.SKU
		user := fmt.Sprint("entrant-", c.rng.IntN(entrants))
		percent := c.rng.IntN(100)
		if percent < 60 || len(c.orders[sku]) == 0 {
			c.submit(ctx, c.entryFor(&offer, user))
			continue
		}
		switch id := pick(c.rng, c.orders[sku]); {
		case percent < 68:
			c.do(ctx, sku, &ledger.GetOrder{Order: id})
		case percent < 76:
			c.do(ctx, sku, &ledger.Cancel{Order: id})
		case percent < 88 || isJob(sku): // A purge forgets the payments of a job.
			c.do(ctx, sku, &ledger.Confirm{Order: id, PaymentID: "pay-" + id.String()})
		case percent < 94 || offer.Ranked():
			c.payOrExtend(ctx, product{Spec: offer}, id)
		default:
			c.buyCart(ctx, user, func() []cart.Line { return c.linesBehind(sku) }, pause)
		}
	}
}

// entryFor draws an order that could become an entry.
func (c *client) entryFor(offer *stock.Spec, user string) ledger.Place {
	options := ledger.PlaceOptions{Waitlist: c.rng.IntN(4) > 0}
	if offer.Allocation == stock.AllocationScore {
		options.Score = c.rng.Int32N(4) - 1
	}
	if waves := offer.Waves.List(); len(waves) > 0 {
		options.Wave = pick(c.rng, waves).Name
	}
	order := ledger.Place{Meta: ledger.Meta{Key: c.newKey()}, SKU: offer.SKU, User: user, Qty: 1 + c.rng.Int64N(4)/3}
	order.Variant = c.pickVariant(offer.SKU)
	if options.Waitlist || options.Score != 0 || options.Wave != "" {
		order.Options = &options
	}
	return order
}

// linesBehind draws a cart that competes with a waitlist. Its key is at the other SKU.
func (c *client) linesBehind(waitlist string) []cart.Line {
	return c.linesOf([]string{lastN(c.sim.shelves.all(), 1)[0][2], waitlist})
}

// organize reads draws, submits competing public values, adds stock, freezes and closes early.
func (c *client) organize(ctx context.Context) {
	const pause = 400 * time.Millisecond
	for offer, ok := c.pickOffer(ctx, pause); ok; offer, ok = c.pickOffer(ctx, pause) {
		sku := offer.SKU
		switch percent := c.rng.IntN(100); {
		case percent < 50 && offer.PublicSource != "":
			c.do(ctx, sku, &ledger.SubmitDraw{SKU: sku, PublicValue: fmt.Sprint(c.rng.IntN(2))})
		case percent < 70 && offer.Ranked():
			c.readDraw(ctx, sku)
		case percent < 70:
		case percent < 85:
			c.do(ctx, sku, &ledger.Adjust{Meta: ledger.Meta{Key: c.newKey()}, SKU: sku, Variant: c.pickVariant(sku), Delta: 1})
		case percent < 97:
			c.do(ctx, sku, &ledger.Freeze{SKU: sku, Frozen: true})
			c.think(ctx, pause)
			c.do(ctx, sku, &ledger.Freeze{SKU: sku})
		default:
			c.do(ctx, sku, &ledger.Update{SKU: sku, Patch: stock.Patch{ClosesAt: new(stock.TimeOf(time.Now()))}})
		}
	}
}

func (c *client) readDraw(ctx context.Context, sku string) *stock.Draw {
	return c.do(ctx, sku, &ledger.GetDraw{SKU: sku, Limit: stock.MaxDrawPage}).Draw
}

// awaitOffers checks liveness: every entry ends, and every job deletes itself.
func (c *client) awaitOffers() {
	for _, offer := range c.sim.offers.all() {
		<-time.After(time.Until(offer.ClosesAt.Std().Add(maxClockLead)))
		c.sim.await(offer.SKU+" has ended", time.Minute, func() bool {
			out := c.decide(offer.SKU, &ledger.GetSKU{SKU: offer.SKU})
			if out.SKU != nil && out.SKU.Frozen { // The organizer's unfreeze was lost.
				c.decide(offer.SKU, &ledger.Freeze{SKU: offer.SKU})
			}
			if isJob(offer.SKU) {
				return out.Code == stock.SKUNotFound
			}
			return out.SKU != nil && out.SKU.Entries == 0
		})
	}
}
