package simtest

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// lastUnit creates a SKU with one unit, whose history is checked for linearizability.
func (s *sim) lastUnit(name string) string {
	spec := stock.Spec{SKU: name, Stock: 1, Mode: stock.ModeHold, HoldTTLMS: stock.MaxHoldTTLMS, MaxQty: 1, Hot: s.seed%2 == 0}
	ctx, cancel := within(time.Minute)
	defer cancel()
	if !s.newClient(0).create(ctx, spec) {
		s.fail("cannot create %s", name)
	}
	s.products.add(product{spec, true})
	return name
}

// clientAt returns a patient client whose requests enter at a node.
func (s *sim) clientAt(id int, entry *member) *client {
	c := s.newClient(id)
	c.entry, c.timeout = entry, time.Second
	return c
}

func (s *sim) follower() *member {
	leader := s.leader()
	for _, m := range s.all() {
		if m != leader && m.group(dataShard) != nil {
			return m
		}
	}
	return nil
}

// order sends one unmarked attempt for a new user.
func (c *client) order(sku string) stock.Outcome {
	key := c.newKey()
	return c.do(context.Background(), sku, &ledger.Place{Meta: ledger.Meta{Key: key}, SKU: sku, User: key, Qty: 1})
}

// expect orders a unit, and returns the order's ID if it has one.
func (c *client) expect(what, sku string, code stock.Code) (id stock.OrderID) {
	out := c.order(sku)
	if out.Code != code {
		c.sim.fail("%s: %v, want %v", what, out.Code, code)
	}
	if out.Order != nil {
		id = out.Order.ID
	}
	return id
}

// A released unit is on sale at every node as soon as the release is acknowledged (R38).
func TestFollowerSellsAReleasedUnit(t *testing.T) {
	t.Parallel()
	const rounds = 20
	r := simulate(t, *from, 3, nil, func(s *sim) {
		sku := s.lastUnit("last")
		atLeader, atFollower := s.clientAt(10, s.leader()), s.clientAt(11, s.follower())
		held := atLeader.expect("the first order", sku, stock.OK)
		for range rounds {
			<-time.After(time.Second) // The follower publishes "sold out".
			// It has this entry without its commit index, which Raft would send after 100 ms.
			atLeader.decide(sku, &ledger.Fence{Meta: ledger.Meta{Key: atLeader.newKey()}, SKU: sku})
			began := time.Now()
			atFollower.expect("before the release", sku, stock.SoldOutPending)
			if took := time.Since(began); took > 50*time.Millisecond {
				s.fail("a refusal took %v", took)
			}
			atLeader.do(context.Background(), sku, &ledger.Cancel{Order: held})
			held = atFollower.expect("after the release", sku, stock.OK)
		}
	})
	if n := r.counts[followerRefusals]; n != rounds {
		t.Errorf("the follower refused %d orders, want %d", n, rounds)
	}
}

// A follower that is cut off still has "sold out", while the others have released the unit.
func TestPartitionedFollowerRefusesNothing(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"partition", "inbound-partition", "pause", "disk-stall"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			simulate(t, *from, 3, nil, func(s *sim) {
				sku, follower := s.lastUnit("last"), s.follower()
				atLeader, atFollower := s.clientAt(10, s.leader()), s.clientAt(11, follower)
				held := atLeader.expect("the first order", sku, stock.OK)
				<-time.After(time.Second)
				atFollower.expect("before the fault", sku, stock.SoldOutPending)
				var fault sync.WaitGroup
				defer fault.Wait()
				fault.Go(func() { s.inject(kind, follower, 2*time.Second) })
				<-time.After(time.Millisecond)
				atLeader.do(context.Background(), sku, &ledger.Cancel{Order: held})
				if out := atFollower.order(sku); out.Code.Refused() {
					s.fail("the follower returned %v after the release", out.Code)
				}
			})
		})
	}
}

// Crowds at all nodes compete for one unit that is released again and again, while faults hit the
// nodes. Every refusal and every read must be linearizable with the releases.
func TestCrowdUnderFaults(t *testing.T) {
	longtest.SkipOutsideGate(t, "simulates several sales")
	t.Parallel()
	for seed := *from; seed < *from+uint64(max(*seeds, 2)); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			// With five nodes, two have no replica.
			r := simulate(t, seed, 3+2*int(seed/2%2), nil, (*sim).crowdUnderFaults)
			if missing := r.lacks([]string{followerRefusals, "leader_changes"}); len(missing) > 0 {
				t.Errorf("the run lacks %q", missing)
			}
		})
	}
}

func (s *sim) crowdUnderFaults() {
	s.lastUnit("last-0")
	ctx, cancel := context.WithCancel(context.Background())
	var all sync.WaitGroup
	for i := range 6 {
		all.Go(func() { s.newClient(10 + i).rush(ctx) })
	}
	all.Go(func() {
		for round := 1; sleep(ctx, 2*time.Second); round++ { // New SKUs keep each history short.
			s.lastUnit(fmt.Sprint("last-", round))
		}
	})
	<-time.After(time.Second)
	s.injectFaults(8 * time.Second)
	cancel()
	all.Wait()
}

// rush orders the newest SKU in quick succession. It reads the SKU after some refusals, and soon
// cancels what it gets.
func (c *client) rush(ctx context.Context) {
	for sleep(ctx, millis(c.rng, 0, 30)) {
		sku := lastN(c.sim.products.all(), 1)[0].SKU
		switch out := c.order(sku); {
		case out.Code == stock.OK:
			sleep(ctx, millis(c.rng, 0, 150))
			c.do(ctx, sku, &ledger.Cancel{Order: out.Order.ID})
		case c.rng.IntN(4) == 0:
			c.do(ctx, sku, &ledger.GetSKU{SKU: sku})
		}
	}
}
