//go:build linux

package soaktest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"holdfast/api/operator"
	"holdfast/bench/sale"
	"holdfast/client"
	"holdfast/stock"
	"holdfast/stock/pricing"
)

const (
	holdTime   = 5 * time.Second
	ampleStock = 1_000_000_000
	// deliveries is the number of equal parts in which the counted SKU gets its stock.
	deliveries = 8
)

// catalogue is a set of SKUs that share no order with other SKUs, so it can be checked by itself.
type catalogue struct {
	name     string // the prefix of its SKUs, up to the dot
	skus     []string
	goods    []string // one on each shard, with ample stock
	log      *sale.Log
	provider provider
	holdTime time.Duration
	opened   time.Time
	ids      sync.Map // of the accepted orders
	undone   sync.Map // IDs of the carts that a restore has cancelled
	deleted  bool
	// These are the totals at the last check.
	rows, expired, events int
}

func (c *catalogue) sku(name string) string { return c.name + "." + name }

func (s *soak) openCatalogue(name string, holdTime time.Duration) *catalogue {
	c := &catalogue{name: name, log: sale.NewLog(1), holdTime: holdTime, opened: time.Now()}
	s.feed.open(name)
	s.webhooks.open(name)
	for i := 0; len(c.goods) < shards; i++ {
		if sku := c.sku(fmt.Sprint("good-", i)); int(s.fleet.ShardOf(sku)) == len(c.goods)+1 {
			s.create(c, client.SKUSpec{SKU: sku, Stock: ampleStock, MaxQty: 3, Hot: len(c.goods) == 0})
			c.goods = append(c.goods, sku)
		}
	}
	return c
}

func (s *soak) create(c *catalogue, spec client.SKUSpec) {
	spec.HoldTTLMS = c.holdTime.Milliseconds()
	c.skus = append(c.skus, spec.SKU)
	sku := sale.SKU{Name: spec.SKU, Stock: spec.Stock, LimitPerUser: spec.LimitPerUser, Entries: spec.Allocation != ""}
	for _, v := range spec.Variants {
		sku.Stock += v.Stock
		sku.Variants = append(sku.Variants, stock.VariantSpec{Name: v.Variant, Stock: v.Stock})
	}
	c.log.AddSKUs(sku)
	c.log.RequireExpiry(spec.SKU)
	if spec.SKU == c.sku("counted") {
		spec.Stock /= deliveries
	}
	s.await(spec.SKU+" is created", func(ctx context.Context) error {
		_, err := s.operator.CreateSKU(ctx, spec)
		return err
	})
}

// delivery is the number of units that each count adds.
func delivery() int64 { return int64(*rate / minRate) }

// openRound creates SKUs of which most sell out during the round.
func (s *soak) openRound(round int) *catalogue {
	c, few := s.openCatalogue(fmt.Sprint("round-", round), holdTime), int64(*rate)
	s.createDrop(c, s.burstBuyers()/2)
	for _, spec := range []client.SKUSpec{
		{SKU: c.sku("venue"), LimitPerUser: 2, Variants: []client.NewVariant{{Variant: "stalls", Stock: few}, {Variant: "balcony", Stock: few / 2}}},
		{SKU: c.sku("scarce"), Stock: 4 * few, LimitPerUser: 2, MaxQty: 2},
		{SKU: c.sku("counted"), Stock: deliveries * delivery()},
		{SKU: c.sku("coupon"), Stock: few},
		{SKU: c.sku("budget"), Stock: few*amountOff + amountOff/2},
		{SKU: c.sku("gift"), Stock: few / 2},
		{SKU: c.sku("queued"), Stock: few, LimitPerUser: 1, Queue: true},
		{
			SKU: c.sku("raffle"), Stock: 8, LimitPerUser: 1, Allocation: "raffle", PublicSource: "the name of the round",
			WindowMS: (roundTime / 3).Milliseconds(), ClosesAt: new(time.Now().Add(time.Hour).Truncate(time.Second)),
		},
	} {
		s.create(c, spec)
	}
	promoted := c.goods[:1]
	s.promote(
		pricing.Promotion{ID: "budget", Scope: pricing.Item, SKUs: promoted, Type: pricing.Discount, AmountOff: amountOff, Budget: c.sku("budget")},
		pricing.Promotion{ID: "coupon", Scope: pricing.Platform, SKUs: promoted, Type: pricing.Discount, PercentOff: percentOff, Coupon: c.sku("coupon")},
		pricing.Promotion{ID: "gift", Scope: pricing.Platform, SKUs: promoted, Type: pricing.Gift, Gift: c.sku("gift")},
	)
	return c
}

// promote replaces the promotions. Every set has the discount of the drops.
func (s *soak) promote(list ...pricing.Promotion) {
	drop := pricing.Promotion{ID: "drop", Scope: pricing.Item, Tags: []string{dropTag}, Type: pricing.Discount, PercentOff: percentOff}
	s.await("the promotions are replaced", func(ctx context.Context) error {
		_, err := operator.ReplacePromotions(ctx, s.operator.Client, append(list, drop), "")
		return err
	})
}

// sendCounts acts as an ERP. Whatever is sold meanwhile, the stock must equal the deliveries.
func (s *soak) sendCounts(c *catalogue) error {
	name := c.sku("counted")
	for delivered := 2 * delivery(); delivered <= deliveries*delivery(); delivered += delivery() {
		sku, err := s.readSKU(name)
		if err != nil {
			return err
		}
		s.sleep(roundTime / deliveries / 2)
		count := client.Count{OnHand: delivered - sku.SoldTotal, SoldSeen: sku.SoldTotal, CountedAt: time.Now().Truncate(time.Millisecond)}
		sku, err = call(s, s.operator, func(ctx context.Context, via *client.Client) (client.SKU, error) {
			return via.CountSKU(ctx, name, count)
		})
		if err != nil || sku.Stock != delivered {
			return errors.Join(err, fmt.Errorf("%s has the stock %d after the count %+v", name, sku.Stock, count))
		}
		s.counts.add("stock counts", 1)
	}
	return nil
}

func (s *soak) readSKU(name string) (client.SKU, error) {
	return call(s, s.operator, func(ctx context.Context, via *client.Client) (client.SKU, error) { return via.SKU(ctx, name) })
}

// deleteSKUs purges every second SKU. The others leave memory after the retention.
func (s *soak) deleteSKUs(c *catalogue) error {
	for i, sku := range slices.Backward(c.skus) {
		s.sleep(roundTime / time.Duration(2*len(c.skus)))
		_, err := call(s, s.operator, func(ctx context.Context, via *client.Client) (client.DeletedSKU, error) {
			frozen, err := via.Freeze(ctx, sku)
			if err != nil {
				return client.DeletedSKU{}, err
			}
			ctx, cancel := context.WithTimeout(ctx, client.DefaultTimeout)
			defer cancel()
			return via.IfID(frozen.ID).DeleteSKU(ctx, sku, i%2 == 0)
		})
		if err != nil && client.CodeOf(err) != "sku_not_found" {
			return fmt.Errorf("delete %s: %w", sku, err)
		}
		s.counts.add("deleted SKUs", 1)
	}
	c.deleted = true
	return nil
}

// runRaffle lets buyers enter and draws. Half of the winners pay, so the others' units pass on.
func (s *soak) runRaffle(c *catalogue) error {
	sku, err := s.readSKU(c.sku("raffle"))
	if err != nil {
		return err
	}
	entries := s.enterRaffle(c)
	var draw client.Draw
	won := func(e client.DrawEntry) bool { return e.Result == client.EntryWon }
	err = s.poll(sku.SKU+" has winners", func(ctx context.Context) (err error) {
		_, err = s.operator.SubmitDraw(ctx, sku.SKU, c.name)
		if err == nil {
			draw, err = s.operator.ExportDraw(ctx, sku.SKU)
		}
		if err == nil && !slices.ContainsFunc(draw.Entries, won) {
			return fmt.Errorf("draw %+v", draw)
		}
		return err
	})
	if err != nil {
		return err
	}
	for i, b := range entries {
		if i%2 == 0 && slices.ContainsFunc(draw.Entries, func(e client.DrawEntry) bool { return e.ID == b.order.ID && won(e) }) {
			s.spawn(&s.load, func() error { return b.pay("paid wins") })
		}
	}
	s.sleep(2 * holdTime)
	return s.closeRaffle(sku)
}

func (s *soak) enterRaffle(c *catalogue) (entries []*buyer) {
	const entrants = 40
	// Waitlist is for latecomers.
	entry := client.NewOrder{SKU: c.sku("raffle"), Qty: 1, Amount: amountOf(1), Waitlist: true}
	var entering sync.WaitGroup
	for range entrants {
		b := s.newBuyer(c, 0)
		b.user = b.key
		entries = append(entries, b)
		s.spawn(&entering, func() error { return b.place("raffle entries", entry) })
		s.sleep(roundTime / 3 / entrants)
	}
	entering.Wait()
	return entries
}

func (s *soak) closeRaffle(sku client.SKU) error {
	patch := client.SKUPatch{ClosesAt: new(time.Now().Truncate(time.Millisecond))}
	draw, err := call(s, s.operator, func(ctx context.Context, via *client.Client) (client.Draw, error) {
		if _, err := via.UpdateSKU(ctx, sku.SKU, patch); err != nil {
			return client.Draw{}, err
		}
		return via.ExportDraw(ctx, sku.SKU)
	})
	if err == nil {
		_, err = draw.Verify(sku.Commitment)
	}
	if err != nil {
		return fmt.Errorf("close %s: %w", sku.SKU, err)
	}
	s.counts.add("verified draws", 1)
	return nil
}
