//go:build linux

package soaktest

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"holdfast/api/operator"
	"holdfast/bench/sale"
	"holdfast/client"
	"holdfast/internal/testkit/waittest"
)

const (
	// A disaster strikes a sale of disasterStock sneakers. The copy from which the cluster recovers
	// has at least ordersInCopy orders, and lacks about as many.
	disasterStock = 6000
	ordersInCopy  = 1000
	// disasterCallers is also the most purchases that the disaster leaves in doubt.
	disasterCallers = 32
)

// purchase is a buyer's order and payment in the cluster that is lost.
type purchase struct {
	*buyer
	wanted client.NewOrder
	// firstID is the acknowledged order, or "" if the outcome is unknown.
	firstID string
	// safe means that the payment was acknowledged before the backup began.
	safe bool
}

// doomedSale sells until the cluster is lost, and keeps the shop's records.
type doomedSale struct {
	*catalogue
	orders    atomic.Int64 // acknowledged
	safe      atomic.Bool  // The copy will have what is acknowledged now.
	stop      func()
	mu        sync.Mutex // guards purchases until stop has returned
	purchases []*purchase
}

// surviveDisasters loses the cluster twice during a sale. It recovers from a backup and then from
// the standby, as docs/operating/recovery.md describes. The earlier catalogues must stay intact.
func (s *soak) surviveDisasters(catalogues ...*catalogue) {
	for _, survive := range []func() *catalogue{s.restoreBackup, s.promoteStandby} {
		s.disasters++
		catalogues = append(catalogues, survive())
		rows := s.retiredRows
		for _, c := range catalogues {
			s.check(c)
			rows += c.rows
		}
		s.checkRowCount(rows)
		clear(s.hashed) // The new cluster has new logs.
		s.await("the replicas are identical", s.checkHashes)
		s.checkLogs()
	}
}

func (s *soak) restoreBackup() *catalogue {
	old := s.clusterID()
	d := s.startDoomedSale("restore", true)
	archive, err := os.Create(s.path("backup.tar"))
	s.must(err)
	d.safe.Store(false)
	_, err = s.operator.Backup(waittest.Context(s.t), archive)
	s.must(err)
	s.must(archive.Close())
	s.loseCluster(d)
	for _, n := range s.nodes {
		s.discard(n)
	}

	first := s.newNode(0)
	s.run("cluster", "restore", archive.Name(), "--data-dir", first.DataDir, "--node-id", first.ID)
	first.Flags = append(first.Flags, "--adopt-sink", old)
	first.Restart()
	for zone := 1; zone < len(zones); zone++ {
		s.addNode(zone)
	}
	s.awaitSettled()
	s.recoverSale(d, "orders lost by the restore")
	return d.catalogue
}

func (s *soak) promoteStandby() *catalogue {
	old := s.clusterID()
	d := s.startDoomedSale("promotion", false)
	standby := s.nodes[primaries]
	link := s.cut(standby, false)
	s.loseCluster(d)
	link.repair()

	// The proxies accept connections for the dead nodes.
	point, promoted := s.path("point.tar"), s.path("promoted")
	s.run("cluster", "promote", point, "--from", standby.DataDir, "--data-dir", promoted, "--ignore-reachable")
	listed := s.listLostOrders(point)
	for _, n := range s.nodes {
		s.discard(n)
	}
	standby.DataDir = promoted
	standby.Join = nil
	standby.Flags = append(standby.Flags, "--adopt-sink", old)
	standby.Restart()
	for _, p := range s.recoverSale(d, "orders lost by the promotion") {
		if !listed[p.key] {
			s.t.Errorf("order %s with the key %s was lost, but cluster lost does not list it", p.firstID, p.key)
		}
	}

	for zone := range primaries { // The old site returns with empty disks.
		s.fleet.StartAll(s.newNode(zone, standby.Advertise))
	}
	s.await("the old site has every shard", s.checkReplicated)
	s.switchTo("main")
	s.awaitSettled()
	return d.catalogue
}

func (s *soak) checkReplicated(ctx context.Context) error {
	list, err := operator.Shards(ctx, s.operator.Client)
	for _, shard := range list {
		if len(shard.Replicas) != len(zones) {
			return fmt.Errorf("shard %+v", shard)
		}
	}
	return err
}

func (s *soak) clusterID() string {
	o, err := operator.Cluster(waittest.Context(s.t), s.operator.Client)
	s.must(err)
	return o.ClusterID
}

// listLostOrders returns the keys of the orders that the old site has, but the promoted one lacks.
func (s *soak) listLostOrders(point string) map[string]bool {
	args := []string{"cluster", "lost", point, "-o", "json"}
	for _, n := range s.nodes[:primaries] {
		args = append(args, "--from", n.DataDir)
	}
	var lost struct{ Orders []struct{ Key string } }
	s.must(json.Unmarshal(s.run(args...), &lost))
	keys := make(map[string]bool)
	for _, o := range lost.Orders {
		keys[o.Key] = true
	}
	return keys
}

// startDoomedSale returns when the sale has ordersInCopy orders. No hold expires during the test.
// safe means that the copy must have these orders, which a standby does not promise.
func (s *soak) startDoomedSale(name string, safe bool) *doomedSale {
	d := &doomedSale{catalogue: s.openCatalogue(name, time.Hour)}
	d.safe.Store(safe)
	s.createDrop(d.catalogue, disasterStock)
	selling, cancel := context.WithCancel(s.t.Context())
	d.stop = func() {
		cancel()
		s.load.Wait()
	}
	for range disasterCallers {
		s.spawn(&s.load, func() (err error) {
			for err == nil && selling.Err() == nil {
				err = d.buy(selling, s.newPurchase(d.catalogue))
			}
			return err
		})
	}
	d.awaitOrders(s)
	return d
}

func (d *doomedSale) awaitOrders(s *soak) {
	target := d.orders.Load() + ordersInCopy
	waittest.Until(s.t, "the sale has more orders", func() bool { return s.t.Failed() || d.orders.Load() >= target })
}

// newPurchase is a sneaker, a cart across shards with a sneaker, or a cart without one. The last
// kind lets the sale continue when the sneakers are gone.
func (s *soak) newPurchase(c *catalogue) *purchase {
	b, o := s.newFan(c)
	switch b.random.IntN(4) {
	case 0:
		sneaker := client.NewLine{SKU: o.SKU, Variant: o.Variant, Qty: 1, Amount: amountOf(1)}
		o = client.NewOrder{User: b.user, Lines: append(b.pickTwoGoods(), sneaker)}
	case 1:
		o = client.NewOrder{User: b.user, Lines: b.pickTwoGoods()}
	}
	return &purchase{buyer: b, wanted: o}
}

// buy orders and pays. It records nothing in the catalogue's log, because the disaster takes some
// acknowledged orders back.
func (d *doomedSale) buy(selling context.Context, p *purchase) error {
	ctx, cancel := context.WithTimeout(selling, waittest.Patience)
	defer cancel()
	placed, err := p.shop.PlaceOrder(ctx, p.key, p.wanted)
	if slices.Contains(stockRefusals, client.CodeOf(err)) {
		return nil
	}
	if err == nil {
		p.firstID = placed.ID
		d.orders.Add(1)
		_, err = p.shop.ReportPayment(ctx, placed.ID, client.Charge{PaymentID: "pay-" + p.key, Amount: placed.Total})
		p.safe = err == nil && d.safe.Load()
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.purchases = append(d.purchases, p)
	if selling.Err() != nil {
		return nil
	}
	return err
}

// loseCluster kills all nodes during the sale, once it has orders that the copy lacks.
func (s *soak) loseCluster(d *doomedSale) {
	d.awaitOrders(s)
	s.logFault("cluster lost during " + d.name)
	s.fleet.KillAll()
	d.stop()
}

// recoverSale repeats the shop's purchases, reopens the sale and sells the rest. Every acknowledged
// order must get its units again. It returns the purchases whose acknowledged order was lost.
func (s *soak) recoverSale(d *doomedSale, feature string) (lost []*purchase) {
	if err := s.buyInDrop(d.catalogue, func(*buyer) error { return nil }); client.CodeOf(err) != "frozen" {
		s.t.Fatalf("an order before the reopening of %s: %v", d.name, err)
	}
	s.repeatPurchases(d, caller{Client: s.crowd.ForRecovery()}, func(p *purchase) bool { return p.firstID != "" })
	s.await("the sale is reopened", func(ctx context.Context) error {
		_, err := s.operator.Reopen(ctx)
		return err
	})
	s.repeatPurchases(d, s.crowd, func(p *purchase) bool { return p.firstID == "" })
	s.sellOut(d.catalogue)
	for _, p := range d.purchases {
		if d.isUndone(p.order.ID) {
			s.must(p.pay("payments"))
		}
		if p.firstID != "" && p.firstID != p.order.ID {
			lost = append(lost, p)
		}
	}
	s.counts.add(feature, len(lost))
	return lost
}

func (s *soak) repeatPurchases(d *doomedSale, shop caller, selected func(*purchase) bool) {
	var g errgroup.Group
	g.SetLimit(disasterCallers)
	for _, p := range d.purchases {
		if selected(p) {
			p.shop = shop
			g.Go(p.repeat)
		}
	}
	s.must(g.Wait())
}

// repeat places the order with its first key, and reports its payment.
func (p *purchase) repeat() error {
	err := p.place("repeated orders", p.wanted)
	switch {
	case err != nil:
		return err
	case p.firstID != "" && p.order.ID == "":
		return fmt.Errorf("the acknowledged order %s with the key %s got no units again", p.firstID, p.key)
	case p.safe && (p.order.ID != p.firstID || p.order.State != "confirmed"):
		return fmt.Errorf("order %s was paid before the backup, but is now %+v", p.firstID, p.order)
	case p.order.ID == "":
		return nil
	case p.order.State == "cancelled": // The copy had only a part of the cart.
		p.catalogue.log.Updated(p.update(sale.Cancel), sale.Accepted)
		p.catalogue.undone.Store(p.order.ID, nil)
		return nil // Its payment is due for a refund, which a recovering SKU does not decide.
	}
	return p.pay("payments")
}

// sellOut sends more buyers than there are sneakers.
func (s *soak) sellOut(c *catalogue) {
	var g errgroup.Group
	g.SetLimit(peakCallers)
	for range disasterStock {
		g.Go(func() error { return s.buyInDrop(c, func(b *buyer) error { return b.pay("payments") }) })
	}
	s.must(g.Wait())
}
