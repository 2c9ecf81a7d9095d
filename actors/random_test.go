package actors

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

var (
	seeds = flag.Int("seeds", 8, "random mixes to send through the gateway")
	from  = flag.Uint64("from", 1, "seed of the first random mix")
)

// Random commands from concurrent callers, over a log that is slow, drops proposals and changes its
// leader: in the end every acceptance is in the log, no refused key is, and the state is that of a
// plain replay.
func TestRandomMixes(t *testing.T) {
	t.Parallel()
	for i := range uint64(*seeds) {
		seed := *from + i
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { randomMix(t, seed) })
		})
	}
}

func randomMix(t *testing.T, seed uint64) {
	t.Logf("run it alone: go test ./actors -run TestRandomMixes -args -seeds 1 -from %d", seed)
	dice := rand.New(rand.NewPCG(seed, 1))
	n := start(t, func(c *ReplicaConfig) {
		c.MaxParked = 1 + dice.IntN(30)
		c.MaxTokens = 5 + dice.IntN(60)
		c.maxOutstanding = 1 + dice.IntN(3)
		c.maxProposalBytes = 4096 << dice.IntN(4)
		c.ApplyBacklog = 1 + dice.IntN(8)
		c.maxJournalRows = 1 + dice.IntN(500)
		c.Init.Settings.ExpiryBatch = int64(1 + dice.IntN(5))
		c.Init.Settings.MaxOpenOrders = int64(10 + dice.IntN(100))
		c.Init.Settings.RetentionMS, c.Init.Settings.SoldRetentionMS = 600_000, 600_000
	})
	defer n.close()
	modes := []stock.Mode{stock.ModeHold, stock.ModeHold, stock.ModeOnOrder, stock.ModeOnPayment}
	for i, mode := range modes {
		c := holdSpec(fmt.Sprint("sku", i), int64(5+dice.IntN(60)), time.Duration(5+dice.IntN(100))*time.Millisecond, dice.IntN(2) == 0)
		c.Spec.Mode, c.Spec.LimitPerUser = mode, int64(dice.IntN(4)*10)
		n.must(c)
	}
	n.chaos(dice.Uint64())
	a := newAudit()
	over := time.Now().Add(400 * time.Millisecond)
	var wg sync.WaitGroup
	for w := range 12 {
		c := &caller{n: n, a: a, dice: rand.New(rand.NewPCG(seed, uint64(w+10))), w: w, skus: len(modes)}
		wg.Go(func() {
			for time.Now().Before(over) {
				c.act()
			}
		})
	}
	s := newSink()
	for term := uint64(2); time.Now().Before(over); term++ {
		<-time.After(time.Duration(1+dice.IntN(40)) * time.Millisecond)
		switch dice.IntN(4) {
		case 0:
			n.elect(term, dice.IntN(2) == 0)
		case 1:
			n.depose(term)
			term++
			<-time.After(time.Duration(dice.IntN(5)) * time.Millisecond)
			n.elect(term, true)
		case 2:
			s.take(t, n.replica, 1+dice.IntN(50))
		case 3:
			n.snapshot()
		}
	}
	wg.Wait()
	n.log.decide(func([]byte) (bool, error) { return true, nil })
	n.settled()
	advance(time.Second) // until no hold can expire during the checks
	a.check(n)
	n.sameAsReplay()
	for s.take(t, n.replica, 40) {
		continue
	}
	s.check(t, n.log)
	if a.codes[stock.OK] < 20 {
		t.Errorf("vacuous: %v", a.codes)
	}
}

// chaos delays commits and fails some proposals.
func (n *node) chaos(seed uint64) {
	dice := rand.New(rand.NewPCG(seed, 2)) // used by the log's goroutine only
	n.log.decide(func([]byte) (bool, error) {
		<-time.After(time.Duration(dice.IntN(900)) * time.Microsecond)
		switch dice.IntN(40) {
		case 0:
			return false, stock.ErrNotExecuted
		case 1:
			return false, stock.ErrUnknown
		case 2:
			return true, stock.ErrUnknown
		}
		return true, nil
	})
}

// caller sends random requests, one at a time.
type caller struct {
	n    *node
	a    *audit
	dice *rand.Rand
	w, i int
	skus int
	mine []stock.OrderID
}

func (c *caller) act() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Duration(1+c.dice.IntN(60))*time.Millisecond)
	defer cancel()
	sku := fmt.Sprint("sku", c.dice.IntN(c.skus))
	c.i++
	switch roll := c.dice.IntN(100); {
	case roll < 50:
		c.place(ctx, sku)
	case roll < 80 && len(c.mine) > 0:
		c.settle(ctx, c.mine[c.dice.IntN(len(c.mine))])
	case roll < 84:
		hot := c.dice.IntN(2) == 0
		c.n.gateway.Do(ctx, &ledger.Update{SKU: sku, Patch: stock.Patch{Hot: &hot}})
	case roll < 88:
		delta := int64(c.dice.IntN(11) - 4)
		c.n.gateway.Do(ctx, &ledger.Adjust{Meta: ledger.Meta{Key: fmt.Sprint("a", c.w, "-", c.i)}, SKU: sku, Delta: delta})
	case roll < 90:
		c.n.gateway.Do(ctx, &ledger.Freeze{SKU: sku, Frozen: c.dice.IntN(3) == 0})
	case roll < 92:
		c.n.gateway.Do(ctx, &ledger.Fence{Meta: ledger.Meta{Key: c.key()}, SKU: sku})
	case roll < 96:
		c.n.gateway.Do(ctx, &ledger.GetOutcome{SKU: sku, Key: c.key()})
	default:
		c.n.gateway.Do(ctx, &ledger.GetSKU{SKU: sku})
	}
	<-time.After(time.Duration(c.dice.IntN(2000)) * time.Microsecond)
}

// key sometimes returns a key that another caller also uses.
func (c *caller) key() string { return fmt.Sprint(c.w/(1+c.dice.IntN(3)), "-", c.i-c.dice.IntN(3)) }

func (c *caller) place(ctx context.Context, sku string) {
	var reqs []ledger.Request
	for range 1 + c.dice.IntN(3) {
		p := place(sku, fmt.Sprint("u", c.dice.IntN(6)), c.key())
		p.Qty, p.Retry = int64(1+c.dice.IntN(4)), c.dice.IntN(10) == 0
		reqs = append(reqs, p)
	}
	for i, out := range c.n.gateway.DoAll(ctx, reqs) {
		c.a.note(reqs[i].(*ledger.Place), out)
		if out.Code == stock.OK {
			c.mine = append(c.mine, out.Order.ID)
		}
	}
}

func (c *caller) settle(ctx context.Context, id stock.OrderID) {
	switch c.dice.IntN(4) {
	case 0:
		c.n.gateway.Do(ctx, &ledger.Cancel{Order: id})
	case 1:
		key := fmt.Sprint("r", c.w, "-", c.i)
		c.n.gateway.Do(ctx, &ledger.Return{Meta: ledger.Meta{Key: key}, Order: id, Qty: int64(c.dice.IntN(2)), Restock: c.dice.IntN(2) == 0})
	default:
		c.n.gateway.Do(ctx, &ledger.Confirm{Order: id, PaymentID: fmt.Sprint("p", c.dice.IntN(2))})
	}
}

// audit records the callers' outcomes and compares them with the log.
type audit struct {
	mu       sync.Mutex // guards outcomes
	outcomes map[string][]stock.Outcome
	codes    map[stock.Code]int
}

func newAudit() *audit {
	return &audit{outcomes: make(map[string][]stock.Outcome), codes: make(map[stock.Code]int)}
}

func (a *audit) note(p *ledger.Place, out stock.Outcome) {
	a.mu.Lock()
	defer a.mu.Unlock()
	key := p.SKU + " " + p.Key
	a.outcomes[key] = append(a.outcomes[key], out)
	a.codes[out.Code]++
}

// judged counts accepted and sold-out orders. Both require an open term.
func (a *audit) judged() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.codes[stock.OK] + a.codes[stock.SoldOut]
}

// check replays the log. Accepted orders must be in it unchanged, refused keys must not, and the
// counters must match the orders.
func (a *audit) check(n *node) {
	n.t.Helper()
	placed := make(map[string]stock.Order)
	units := make(map[string]int64)
	book := n.log.replay(n.t, ledger.NewBook(), 0)
	book.Each(func(l *ledger.Ledger) {
		for _, o := range l.Orders() {
			placed[o.SKU+" "+o.Key] = o
			if o.State == stock.StateHeld || o.State == stock.StateConfirmed {
				units[o.SKU] += o.Qty - o.ReturnedQty
			}
		}
	})
	for key, outs := range a.outcomes {
		o, there := placed[key]
		known := false
		for _, out := range outs {
			switch {
			case out.Code == stock.OK:
				known = true
				if !there || o.ID != out.Order.ID {
					n.t.Errorf("%s was accepted as %v, the log has %v", key, out.Order.ID, o.ID)
				}
			case out.Code == stock.OutcomeUnknown:
				known = true
			}
		}
		if there && !known {
			n.t.Errorf("%s is in the log, got %v", key, outs)
		}
	}
	book.Each(func(l *ledger.Ledger) {
		v := l.View()
		if v.Held+v.Sold != units[v.SKU] || v.Available+v.Held+v.Sold != v.Stock || v.Available < 0 {
			n.t.Errorf("%s: %+v, %d units in orders", v.SKU, v, units[v.SKU])
		}
		if at := n.available(v.SKU); at.Available != v.Available || at.Held != v.Held || at.Sold != v.Sold {
			n.t.Errorf("%s is published as %+v, the log has %+v", v.SKU, at, v)
		}
	})
	if a.codes[stock.OK] == 0 {
		n.t.Errorf("vacuous: %v", a.codes)
	}
}
