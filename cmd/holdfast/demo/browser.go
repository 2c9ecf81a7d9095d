package demo

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"holdfast/bench/load"
	"holdfast/bench/sale"
	"holdfast/client"
)

// Browser turns the demo into a sale at human speed, with a shop page.
type Browser struct {
	Wait  time.Duration   // until the sale opens by itself
	Open  <-chan struct{} // opens the sale earlier; may be nil
	Ready func(shop, console string)
}

// revisitInterval is the pause between the visits of refused buyers. It leaves a visitor who
// retries at next_release_at time to be first.
const revisitInterval = time.Second

// arrivals returns how many buyers have arrived. One buyer per unit arrives during the first hold
// period, so that units stay available for a while. The others arrive in two thirds of that time.
func arrivals(cfg *Config, elapsed time.Duration) int {
	periods := float64(elapsed) / float64(cfg.HoldTTL)
	units := float64(cfg.Units)
	if periods <= 1 {
		return int(periods * units)
	}
	return int(min(float64(cfg.Buyers), units+(periods-1)*1.5*(float64(cfg.Buyers)-units)))
}

// newSlowBuyer returns a buyer who takes a person's time to pay. Late buyers always pay; otherwise
// the sale would need many hold periods to sell out.
func newSlowBuyer(cfg *Config, n int) buyer {
	b := newBuyer(cfg, n)
	b.think = time.Duration(rand.New(rand.NewPCG(uint64(n), cfg.Seed)).Int64N(int64(cfg.HoldTTL / 2)))
	if int64(n) >= cfg.Units {
		b.think = b.think / 3
		b.steps = []sale.Step{sale.Pay}
	}
	return b
}

// runSale replaces crowd.run in the browser demo. Visitors are served until it returns.
func (s *shop) runSale(ctx context.Context) error {
	c := s.demo.crowd
	defer c.holders.Wait()
	defer s.serveVisitors(ctx, nil)()
	if err := s.awaitOpening(ctx); err != nil {
		return fmt.Errorf("open the sale: %w", err)
	}
	s.demo.console.printf("the sale is open")
	c.arrive(ctx)
	for load.Sleep(ctx, min(revisitInterval, c.cfg.HoldTTL/4)) {
		last, err := c.client.SKU(ctx, sku)
		if err != nil {
			return fmt.Errorf("read the SKU: %w", err)
		}
		sizes, err := c.readSizes(ctx)
		if err != nil {
			return err
		}
		ended := last.ClosesAt != nil
		s.demo.Changed = s.demo.Changed || ended || !hasInitialStock(sizes.variants, c.cfg.Units)
		if sizes.held == 0 {
			c.holders.Wait() // A late payer may be about to return.
		}
		if (ended || c.readmit(ctx, sizes.wanted) == 0) && sizes.held == 0 {
			return nil
		}
	}
	return errors.New("the sale did not finish")
}

// awaitOpening announces the pages and returns when the sale is open.
func (s *shop) awaitOpening(ctx context.Context) error {
	d := s.demo
	browser := s.demo.cfg.Browser
	opensAt := time.Now().Add(browser.Wait).Truncate(time.Second)
	state, err := d.client.UpdateSKU(ctx, sku, client.SKUPatch{OpensAt: &opensAt})
	if err != nil {
		return err
	}
	// The leader will be killed, so another node serves the console if there is one.
	for _, n := range d.cluster.Nodes {
		if s.consoleURL == "" || n.ID != state.Leader {
			s.consoleURL = "http://" + n.Admin() + "/"
		}
	}
	s.listen()
	browser.Ready("http://"+s.listener.Addr().String()+"/", s.consoleURL)
	select {
	case <-time.After(time.Until(opensAt)):
	case <-browser.Open:
	case <-s.opened:
	case <-ctx.Done():
	}
	if now := time.Now().Truncate(time.Millisecond); now.Before(opensAt) {
		_, err = d.client.UpdateSKU(ctx, sku, client.SKUPatch{OpensAt: &now})
	}
	return err
}

// arrive lets every buyer order once, at the times that arrivals determines.
func (c *crowd) arrive(ctx context.Context) {
	var visits sync.WaitGroup
	defer visits.Wait()
	slots := make(chan struct{}, c.cfg.Callers)
	for n, start := 0, time.Now(); n < c.cfg.Buyers && load.Sleep(ctx, pollInterval); {
		for due := arrivals(c.cfg, time.Since(start)); n < due && ctx.Err() == nil; n++ {
			b := newSlowBuyer(c.cfg, n)
			slots <- struct{}{}
			visits.Go(func() {
				c.visit(ctx, b)
				<-slots
			})
		}
	}
}

// killLeader kills the SKU's leader for a visitor and returns after its restart. The Result keeps
// describing the demo's own kill, which is timed to lose a response.
func (d *Demo) killLeader(ctx context.Context) (report string, err error) {
	if !d.killing.TryLock() {
		return "", errors.New("a node is down already; wait for its restart")
	}
	defer d.killing.Unlock()
	defer func(successor string, downMS int64) {
		d.Successor = successor
		d.DownMS = downMS
	}(d.Successor, d.DownMS)
	state, err := d.client.SKU(ctx, sku)
	if err != nil {
		return "", err
	}
	for _, leader := range d.cluster.Nodes {
		if leader.ID != state.Leader {
			continue
		}
		d.console.printf("a visitor kills leader %s", leader.ID)
		killedAt := time.Now()
		leader.Kill()
		if err := d.restart(ctx, leader, killedAt); err != nil {
			d.cluster.abort(err)
			return "", err
		}
		report = fmt.Sprintf("You killed %s. ", leader.ID)
		if d.Nodes > 1 {
			report += d.Successor + " took over. "
		}
		return report + fmt.Sprintf("%s was back after %.1fs.", leader.ID, time.Since(killedAt).Seconds()), nil
	}
	return "", errors.New("there is no leader at the moment")
}
