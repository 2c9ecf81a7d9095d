//go:build linux

package soaktest

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"holdfast/client"
)

const (
	sizes = 12
	// dropTag selects the promotion of a drop.
	dropTag   = "drop"
	dropPrice = price - price*percentOff/100
	// burstTime is how long the buyers of a burst arrive, and how long the peak is measured.
	burstTime = 5 * time.Second
	// peakCallers saturate the cluster. The buyers of a burst wait once maxBurstCallers are active.
	peakCallers     = 1024
	maxBurstCallers = 4096
)

// createDrop adds a sneaker in sizes, one per buyer, whose expired holds can still be paid.
func (s *soak) createDrop(c *catalogue, units int) {
	spec := client.SKUSpec{SKU: c.sku("sneaker"), Hot: true, LimitPerUser: 1, LatePaymentMS: time.Minute.Milliseconds()}
	for size := range sizes {
		spec.Variants = append(spec.Variants, client.NewVariant{Variant: sizeName(size), Stock: int64(1 + units/sizes)})
	}
	s.create(c, spec)
}

func sizeName(size int) string { return fmt.Sprint(36 + size) }

// newFan returns a buyer of a drop, and the order that the buyer wants.
func (s *soak) newFan(c *catalogue) (*buyer, client.NewOrder) {
	b := s.newBuyer(c, rand.Uint64())
	b.shop = s.crowd
	b.user = b.key
	return b, client.NewOrder{
		SKU: c.sku("sneaker"), Variant: sizeName(b.random.IntN(sizes)), Qty: 1, User: b.user,
		UnitPrice: amountOf(1), Tags: []string{dropTag}, ExpectedTotal: new(int64(dropPrice)),
	}
}

// buyInDrop orders a sneaker, and then calls checkOut unless the order is refused.
func (s *soak) buyInDrop(c *catalogue, checkOut func(*buyer) error) error {
	b, order := s.newFan(c)
	err := b.place("orders in drops", order)
	if err != nil || b.order.ID == "" {
		return err
	}
	if err := b.checkTotal(dropPrice); err != nil {
		return err
	}
	return checkOut(b)
}

// measurePeak sets the flag -peak, unless it was given: the buyers per second who order and pay
// without a pause, with ample stock and without faults. It returns the catalogue of that sale.
func (s *soak) measurePeak() *catalogue {
	c := s.openCatalogue("peak", holdTime)
	if *peak > 0 {
		return c
	}
	s.createDrop(c, ampleStock)
	var served atomic.Int64
	start := time.Now()
	for range peakCallers {
		s.spawn(&s.load, func() (err error) {
			for err == nil && time.Since(start) < burstTime {
				err = s.buyInDrop(c, func(b *buyer) error { return b.pay("payments") })
				served.Add(1)
			}
			return err
		})
	}
	s.load.Wait()
	*peak = int(float64(served.Load()) / time.Since(start).Seconds())
	s.t.Logf("the peak is %d buyers per second", *peak)
	s.check(c)
	return c
}

func (s *soak) burstBuyers() int { return int(float64(*peak) / 2 * burstTime.Seconds()) }

// sendBurst starts buyers at half of the peak rate, whatever fault is active. No buyer stays away,
// so an outage is followed by a backlog.
func (s *soak) sendBurst(c *catalogue, delay time.Duration) {
	s.sleep(delay)
	s.logFault("burst")
	var fans sync.WaitGroup
	slots := make(chan struct{}, maxBurstCallers)
	buyers := s.burstBuyers()
	start := time.Now()
	for i := 0; i < buyers && s.t.Context().Err() == nil; i++ {
		if early := time.Until(start.Add(burstTime * time.Duration(i) / time.Duration(buyers))); early > 0 {
			s.sleep(early)
		}
		slots <- struct{}{}
		fans.Add(1)
		s.spawn(&s.load, func() error {
			answered := sync.OnceFunc(fans.Done)
			defer func() { <-slots }()
			defer answered()
			return s.buyInDrop(c, func(b *buyer) error {
				answered()
				return b.checkOut()
			})
		})
	}
	fans.Wait()
	s.burstRates = append(s.burstRates, int(float64(buyers)/time.Since(start).Seconds()))
}
