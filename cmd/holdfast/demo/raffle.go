// This file runs the sale as a raffle. The leader is killed directly after the draw has begun,
// while it ranks the entries. winners.go checks the result.

package demo

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"time"

	"holdfast/bench/load"
	"holdfast/bench/sale"
	"holdfast/client"
)

const (
	// entryTime is the length of the entry period per buyer. On a slow machine, the last buyers
	// miss the draw and join the waitlist.
	entryTime = 300 * time.Microsecond
	// feedWait limits one request for wins, so that the end of the sale is noticed soon.
	feedWait = 200 * time.Millisecond
)

var errRaffleEnded = errors.New("the raffle was ended before its draw")

// raffle lets the crowd enter, and then acts as a shop would: it publishes the hashes, submits the
// public value, and reads the winners from the change feed.
type raffle struct {
	*crowd
	demo     *Demo
	closesAt time.Time
	// entries has the orders of the crowd by ID. crowd.mu guards it.
	entries map[string]sale.Order
	wins    int64 // crowd.mu guards it
	proof   drawProof
}

// newRaffle turns spec into a raffle. The first entry starts its entry period.
func newRaffle(d *Demo, spec *client.SKUSpec) *raffle {
	r := &raffle{crowd: d.crowd, demo: d, entries: make(map[string]sale.Order)}
	r.closesAt = time.Now().Add(2 * timeLimit).Truncate(time.Second)
	if browser := d.cfg.Browser; browser != nil {
		r.closesAt = r.closesAt.Add(browser.Wait).Truncate(time.Second)
	}
	spec.Allocation, spec.PublicSource, spec.ClosesAt = "raffle", "a random text from the demo", &r.closesAt
	spec.WindowMS = r.entryPeriod().Milliseconds()
	return r
}

func (r *raffle) entryPeriod() time.Duration {
	period := min(time.Second+time.Duration(r.cfg.Buyers)*entryTime, timeLimit/3)
	if r.cfg.Browser != nil {
		return period + min(r.cfg.HoldTTL, time.Minute)
	}
	return period
}

// run returns when every entry has won, lost or been cancelled, and no winner can pay any more.
func (r *raffle) run(ctx context.Context) error {
	defer r.holders.Wait()
	created, err := r.client.SKU(ctx, sku)
	if err != nil {
		return fmt.Errorf("read the SKU: %w", err)
	}
	r.proof.commitment = created.Commitment
	r.demo.console.printf("published the commitment %.16s, the hash of the secret seed", created.Commitment)
	if shop := r.demo.shop; shop != nil {
		defer shop.serveVisitors(ctx, nil)()
		if err := shop.awaitOpening(ctx); err != nil {
			return fmt.Errorf("open the sale: %w", err)
		}
	}
	r.enterAll(ctx)
	err = r.draw(ctx)
	if errors.Is(err, errRaffleEnded) && r.demo.shop != nil {
		r.demo.Changed = true
		return nil
	}
	if err != nil {
		return fmt.Errorf("draw: %w", err)
	}
	if err := r.serveWinners(ctx); err != nil || r.demo.Changed {
		return err
	}
	return r.finish(ctx)
}

// enterAll lets every buyer enter once. In the browser, they take most of the entry period.
func (r *raffle) enterAll(ctx context.Context) {
	var pause time.Duration
	if r.cfg.Browser != nil {
		pause = r.entryPeriod() * 4 / 5 / time.Duration(r.cfg.Buyers)
	}
	var visits sync.WaitGroup
	defer visits.Wait()
	slots, start := make(chan struct{}, r.cfg.Callers), time.Now()
	for n := 0; n < r.cfg.Buyers && ctx.Err() == nil; n++ {
		if early := time.Until(start.Add(time.Duration(n) * pause)); early > pollInterval {
			load.Sleep(ctx, early)
		}
		slots <- struct{}{}
		visits.Go(func() {
			r.enter(ctx, newBuyer(r.cfg, n))
			<-slots
		})
	}
}

func (r *raffle) enter(ctx context.Context, b buyer) {
	r.count(&r.counts.Buyers)
	o := sale.Order{Key: b.name + "-1", SKU: sku, User: b.name, Qty: 1}
	reply := r.click(ctx, b, o)
	if reply.Status != sale.Accepted {
		return
	}
	r.mu.Lock()
	r.entries[reply.ID] = o
	r.mu.Unlock()
	if b.greedy { // The limit per user also counts entries, so this is refused.
		o.Key += "-extra"
		r.record(o, r.place(ctx, o, ""))
	}
}

// draw waits for the end of the entry period, submits the public value, and kills the leader.
func (r *raffle) draw(ctx context.Context) error {
	d := r.demo
	var sealed client.Draw
	err := await(ctx, "the end of the entry period", func() (err error) {
		sealed, err = r.client.Draw(ctx, sku, "", 1)
		if err == nil && sealed.State == client.DrawEntering {
			return errors.New("the draw is not sealed")
		}
		return err
	})
	if err != nil {
		return err
	}
	r.proof.digest = sealed.Digest
	if sealed.State == client.DrawSealed {
		d.console.printf("the entry period has ended; published the digest %.16s, the hash of all entries", sealed.Digest)
	}
	if d.shop != nil {
		// Let the console show the sealed draw.
		load.Sleep(ctx, min(r.cfg.HoldTTL/5, 3*time.Second))
	}

	d.killing.Lock()
	leader, err := d.leader(ctx)
	if err == nil {
		// A real shop uses a value that it cannot choose, such as that of a randomness beacon.
		_, err = r.client.SubmitDraw(ctx, sku, rand.Text())
	}
	if err != nil {
		d.killing.Unlock()
		if client.CodeOf(err) == "invalid_state" {
			return fmt.Errorf("%w: %w", errRaffleEnded, err)
		}
		return err
	}
	d.console.printf("submitted the public value; the leader ranks the entries")
	d.balancer.kill(leader) // unlocks d.killing after the restart
	r.proof.killedAt = time.Now()
	return nil
}

// serveWinners sends each winner to the checkout, until all units are paid for.
func (r *raffle) serveWinners(ctx context.Context) error {
	q := client.FeedQuery{Cursor: client.FeedStart, SKU: sku, Types: []string{"order.held"}, Wait: feedWait}
	for {
		page, err := r.client.Feed(ctx, q)
		if err != nil {
			return fmt.Errorf("read the winners: %w", err)
		}
		q.Cursor = page.NextCursor
		for _, e := range page.Events {
			data, err := e.OrderData()
			if err != nil {
				return err
			}
			r.notify(ctx, data.Order)
		}
		s, err := r.client.SKU(ctx, sku)
		if err != nil {
			return fmt.Errorf("read the SKU: %w", err)
		}
		ended := s.ClosesAt == nil || !s.ClosesAt.Equal(r.closesAt)
		if r.demo.shop != nil && (ended || s.Stock != r.cfg.Units) {
			r.demo.Changed = true
		}
		if s.Held == 0 && (s.Available == 0 || s.Entries == 0) {
			return nil
		}
	}
}

// notify lets a winner of the crowd pay, cancel or vanish. Visitors of the shop act themselves.
func (r *raffle) notify(ctx context.Context, id string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	b := newSlowBuyer(r.cfg, int(r.wins))
	b.greedy = false
	r.wins++
	if o, ours := r.entries[id]; ours {
		r.holders.Go(func() { r.checkOut(ctx, b, o, id) })
	}
}

// finish closes the sale, waits for the losses, and exports the draw.
func (r *raffle) finish(ctx context.Context) error {
	r.holders.Wait()
	now := time.Now().Truncate(time.Millisecond)
	s, err := r.client.UpdateSKU(ctx, sku, client.SKUPatch{ClosesAt: &now})
	if err != nil {
		return fmt.Errorf("close the sale: %w", err)
	}
	r.demo.console.printf("closed the sale; the other %s entries lose", number(s.Entries))
	err = await(ctx, "the last loss", func() (err error) {
		s, err = r.client.SKU(ctx, sku)
		if err == nil && s.Entries > 0 {
			return fmt.Errorf("%d entries wait", s.Entries)
		}
		return err
	})
	if err != nil {
		return err
	}
	r.proof.export, err = r.client.ExportDraw(ctx, sku)
	if err != nil {
		return fmt.Errorf("export the draw: %w", err)
	}
	return nil
}

func (r *raffle) status() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return fmt.Sprintf("%s of %s sold; %s entries, %s wins, %s cancellations",
		number(r.counts.Paid), number(r.cfg.Units), number(r.counts.Placed), number(r.wins), number(r.counts.Cancelled))
}
