package simtest

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"time"

	"holdfast/bench/sale"
	"holdfast/cluster/cart"
	"holdfast/cmd/holdfast/node"
	"holdfast/cmd/holdfast/node/historytest"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// The workload runs in rounds with new SKUs, which keeps each SKU's history short.
const (
	roundLength      = 20 * time.Second
	productsPerRound = 4
	// activeRounds is how long clients use a SKU. Its orders may be evicted afterwards.
	activeRounds = 3
	maxAttempts  = 4
)

type product struct {
	stock.Spec
	// modeled SKUs are checked for linearizability, so they have no expiry, returns or admin
	// changes.
	modeled bool
}

// call is one request and the outcome that the client saw.
type call struct {
	historytest.Op     // Kind is empty if the model has no such call
	request        any // a ledger.Request, *cart.Placement or *cart.Change
	out            stock.Outcome
}

// openRound creates SKUs in every mode, with far less stock than demand.
func (s *sim) openRound(ctx context.Context, round int) {
	c := s.newClient(0)
	rng := c.rng
	spec := func(name string, units int, mode stock.Mode, ttl time.Duration, limit int64) stock.Spec {
		return stock.Spec{
			SKU: fmt.Sprint(name, "-", round), Stock: int64(units), Mode: mode,
			HoldTTLMS: ttl.Milliseconds(), LimitPerUser: limit, MaxQty: 3, Hot: rng.IntN(3) == 0,
		}
	}
	products := [productsPerRound]product{
		{spec("held", 3+rng.IntN(15), stock.ModeHold, stock.MaxHoldTTLMS*time.Millisecond, 3), true},
		{spec("sold", 5+rng.IntN(40), stock.ModeOnOrder, time.Hour, 5*rng.Int64N(2)), true},
		{spec("due", 3+rng.IntN(15), stock.ModeHold, millis(rng, 100, 4100), 4*rng.Int64N(2)), false},
		{spec("paid", 3+rng.IntN(15), stock.ModeOnPayment, millis(rng, 500, 4500), 3), false},
	}
	for i := range products {
		p := &products[i]
		if !p.modeled {
			p.MaxHoldMS = 2 * p.HoldTTLMS
			p.LatePaymentMS = 10_000
		}
		if !c.create(ctx, p.Spec) {
			return
		}
	}
	s.products.add(products[:]...)
	name := func(prefix string) string { return fmt.Sprint(prefix, "-", round) }
	c.openShelf(ctx, name(quotaPrefix), name(seatPrefix), name("box"), name("cap"+sizedMark), name("due"))
}

// onSale returns the products of the most recent rounds.
func (s *sim) onSale(rounds int) []product { return lastN(s.products.all(), rounds*productsPerRound) }

func (s *sim) runRounds(ctx context.Context) {
	c := s.newClient(4)
	for round := 1; sleep(ctx, roundLength); round++ {
		s.openRound(ctx, round)
		c.resolveUnknown()
	}
}

// client sends one request at a time, each through a random node.
type client struct {
	sim     *sim
	id      int
	rng     *rand.Rand
	orders  map[string][]stock.OrderID // by SKU
	keys    map[string][]string        // by SKU
	lastKey int

	// The remaining fields are optional. entry replaces the random node while it is ready, and
	// timeout the random timeout. onCart is called before each placement of several lines.
	entry   *member
	timeout time.Duration
	onCart  func(coordinator string)
}

func (s *sim) newClient(id int) *client {
	return &client{sim: s, id: id, rng: s.newRand(), orders: map[string][]stock.OrderID{}, keys: map[string][]string{}}
}

func (c *client) newKey() string {
	c.lastKey++
	return fmt.Sprintf("k-%d-%d", c.id, c.lastKey)
}

func (c *client) pickProduct() product {
	if c.rng.IntN(20) == 0 {
		return pick(c.rng, c.sim.onSale(activeRounds))
	}
	return pick(c.rng, c.sim.onSale(1))
}

// do sends a request and records the call. ctx bounds only the wait for a ready node.
func (c *client) do(ctx context.Context, sku string, r any) stock.Outcome {
	if c.entry != nil {
		if n := c.entry.node(); n != nil {
			return c.doAt(c.entry, n, sku, r)
		}
	}
	for end := time.Now().Add(time.Minute); ; {
		members := c.sim.all()
		for _, i := range c.rng.Perm(len(members)) {
			if n := members[i].node(); n != nil {
				return c.doAt(members[i], n, sku, r)
			}
		}
		if !sleep(ctx, 20*time.Millisecond) || time.Now().After(end) {
			return stock.Outcome{Code: stock.NoLeader}
		}
	}
}

func (c *client) doAt(m *member, n *node.Node, sku string, r any) stock.Outcome {
	shortest := 100*time.Millisecond + 2*c.sim.net.siteRoundTrip() // read index and forwarding
	ctx, cancel := within(cmp.Or(c.timeout, shortest+millis(c.rng, 0, 400)<<c.rng.IntN(4)))
	defer cancel()
	op := opOf(r)
	op.SKU = sku
	op.Caller = c.id
	op.Call = int64(c.sim.elapsed())
	out := c.sendOrGroup(ctx, m, n, r)
	if m.node() != n { // a killed process cannot reply
		out = stock.Outcome{Code: stock.OutcomeUnknown}
	}
	op.Return = int64(c.sim.elapsed())
	op.Result = resultOf(out)
	if c.sim.clockFaulted.Load() {
		// A node uses clocks to distinguish its own retry from a client's duplicate.
		op.Result.Replayed = false
	}
	c.sim.calls.add(call{op, r, out})
	if out.Code == stock.NoLeader {
		sleep(ctx, time.Second) // Retry-After; an open circuit breaker takes no virtual time.
	}
	return out
}

func (c *client) sendOrGroup(ctx context.Context, m *member, n *node.Node, r any) stock.Outcome {
	// A client with its own timeout follows a script, in which a batch would change the timing.
	if item, ok := itemOf(r); ok && c.sim.batches.enabled.Load() && c.timeout == 0 && c.rng.IntN(2) == 0 {
		return c.sim.batches.do(ctx, m, n, item)
	}
	return c.send(ctx, n.Inside().Carts, r)
}

func (c *client) send(ctx context.Context, entry *cart.EntryNode, r any) stock.Outcome {
	switch r := r.(type) {
	case *cart.Placement:
		if c.onCart != nil && len(r.Lines) > 1 {
			c.onCart(r.Coordinator())
		}
		return entry.Place(ctx, r)
	case *cart.Change:
		return entry.Change(ctx, r)
	}
	return entry.Do(ctx, r.(ledger.Request))
}

func opOf(r any) historytest.Op {
	switch r := r.(type) {
	case *ledger.Place:
		return historytest.Op{Kind: historytest.Place, Key: r.Key, User: r.User, Qty: r.Qty}
	case *ledger.Confirm:
		return historytest.Op{Kind: historytest.Confirm, OrderID: r.Order.String(), Payment: r.PaymentID}
	case *ledger.Cancel:
		return historytest.Op{Kind: historytest.Cancel, OrderID: r.Order.String()}
	case *ledger.Fence:
		return historytest.Op{Kind: historytest.Fence, Key: r.Key}
	case *ledger.GetOrder:
		return historytest.Op{Kind: historytest.ReadOrder, OrderID: r.Order.String()}
	case *ledger.GetOutcome:
		return historytest.Op{Kind: historytest.ReadOutcome, Key: r.Key}
	case *ledger.GetSKU:
		return historytest.Op{Kind: historytest.ReadSKU}
	}
	return historytest.Op{}
}

func statusOf(out stock.Outcome) sale.Status { return sale.ReplyOf(&out).Status }

func resultOf(out stock.Outcome) historytest.Result {
	status := statusOf(out)
	s := out.SKU
	o := out.Order
	switch {
	case status == sale.Fenced:
		return historytest.Result{State: historytest.Fenced}
	case status == sale.Unknown:
		return historytest.Result{Code: historytest.Unknown}
	case status == sale.Accepted && s != nil:
		// The version is omitted, because it also changes with updates that the model lacks.
		return historytest.Result{Stock: s.Stock, Available: s.Available, Held: s.Held, Sold: s.Sold}
	case status == sale.Accepted && o != nil:
		return historytest.Result{
			OrderID: o.ID.String(), State: o.State.String(), Payment: o.PaymentID,
			Version: o.Version, Replayed: out.Replayed,
		}
	}
	r := historytest.Result{Code: out.Code.String()}
	if d := out.Detail; d != nil {
		r.Available = d.Available
		r.Held = d.Held
		r.Used = d.Used
		if d.State != 0 {
			r.State = d.State.String()
		}
	}
	return r
}

// create retries until the SKU exists or ctx ends. Variants replace the stock of the spec.
func (c *client) create(ctx context.Context, spec stock.Spec, variants ...stock.VariantSpec) bool {
	if len(variants) > 0 {
		spec.Stock = 0
	}
	for {
		command := &ledger.Create{Spec: spec, Variants: variants}
		if spec.Ranked() { // As in the API, each request has a new seed.
			binary.BigEndian.PutUint64(command.Seed[:], c.rng.Uint64())
		}
		if c.do(ctx, spec.SKU, command).Code == stock.OK {
			return true
		}
		if !sleep(ctx, time.Millisecond) {
			return false
		}
	}
}

// retry sends a command under a new key, and repeats it while the outcome is unknown.
func (c *client) retry(ctx context.Context, sku string, command func(ledger.Meta) ledger.Request) {
	key := c.newKey()
	for attempt := range maxAttempts {
		if c.do(ctx, sku, command(ledger.Meta{Key: key, Retry: attempt > 0})).Code != stock.OutcomeUnknown {
			return
		}
	}
}

// decide repeats a request until it is accepted or refused.
func (c *client) decide(sku string, r ledger.Request) (out stock.Outcome) {
	for range 100 {
		out = c.do(context.Background(), sku, r)
		if out.Code != stock.OutcomeUnknown && statusOf(out) != sale.Failed {
			return out
		}
	}
	c.sim.fail("%T was never decided: %v", r, out.Code)
	return out
}

// buy sends random buyer requests until ctx ends, with the given mean pause.
func (c *client) buy(ctx context.Context, pause time.Duration) {
	for c.think(ctx, pause) {
		p := c.pickProduct()
		percent := c.rng.IntN(100)
		if percent < 50 || len(c.orders[p.SKU]) == 0 {
			c.place(ctx, p.SKU)
			continue
		}
		switch id := pick(c.rng, c.orders[p.SKU]); {
		case percent < 55:
			c.do(ctx, p.SKU, &ledger.GetSKU{SKU: p.SKU})
		case percent < 60:
			c.do(ctx, p.SKU, &ledger.GetOutcome{SKU: p.SKU, Key: pick(c.rng, c.keys[p.SKU])})
		case percent < 65:
			c.do(ctx, p.SKU, &ledger.GetOrder{Order: id})
		case percent < 72:
			c.do(ctx, p.SKU, &ledger.Confirm{Order: id, PaymentID: "pay-" + id.String()})
		case percent < 82 && !p.modeled:
			c.payOrExtend(ctx, p, id)
		case percent < 92 || p.modeled:
			c.do(ctx, p.SKU, &ledger.Cancel{Order: id})
		default:
			c.retry(ctx, p.SKU, func(m ledger.Meta) ledger.Request {
				return &ledger.Return{Meta: m, Order: id, Qty: 1, Restock: percent%2 == 0}
			})
		}
	}
}

// payOrExtend reports one of two payments, often late, or extends the hold.
func (c *client) payOrExtend(ctx context.Context, p product, id stock.OrderID) {
	if c.rng.IntN(5) == 0 {
		c.do(ctx, p.SKU, &ledger.Amend{Order: id, ExpiresAt: stock.TimeOf(time.Now()).Add(p.HoldTTLMS / 2)})
		return
	}
	payment := pick(c.rng, []string{"pay-", "again-"}) + id.String()
	if id.Counter%8 == 0 { // the provider's refund overtakes the payment
		c.do(ctx, p.SKU, &ledger.MarkRefunded{Order: id, PaymentID: payment})
	}
	if out := c.do(ctx, p.SKU, &ledger.Pay{Order: id, PaymentID: payment}); out.Refund != nil && c.rng.IntN(2) == 0 {
		c.do(ctx, p.SKU, &ledger.MarkRefunded{Order: id, PaymentID: payment})
	}
}

func (c *client) place(ctx context.Context, sku string) {
	key := c.newKey()
	user := fmt.Sprint("u", c.rng.IntN(8))
	qty := 1 + c.rng.Int64N(4)/3
	c.keys[sku] = append(c.keys[sku], key)
	c.submit(ctx, ledger.Place{Meta: ledger.Meta{Key: key}, SKU: sku, User: user, Qty: qty})
}

// submit retries after an unknown outcome, and sometimes after a success, like a double click.
func (c *client) submit(ctx context.Context, order ledger.Place) {
	sku := order.SKU
	for attempt, again := 0, true; again && attempt < maxAttempts; attempt++ {
		order.Retry = attempt > 0
		out := c.do(ctx, sku, new(order))
		again = out.Code == stock.OutcomeUnknown
		if out.Code == stock.OK {
			c.orders[sku] = append(c.orders[sku], out.Order.ID)
			again = c.rng.IntN(10) == 0
		}
	}
}

// operate freezes, updates and adjusts the SKUs that are not modeled, until ctx ends.
func (c *client) operate(ctx context.Context) {
	for sleep(ctx, millis(c.rng, 200, 2200)) {
		p := c.pickProduct()
		limit := c.rng.Int64N(6)
		delta := c.rng.Int64N(7) - 3
		switch choice := c.rng.IntN(4); {
		case p.modeled:
		case choice == 0:
			for _, frozen := range []bool{true, false} {
				c.retry(context.WithoutCancel(ctx), p.SKU, func(m ledger.Meta) ledger.Request {
					return &ledger.Freeze{Meta: m, SKU: p.SKU, Frozen: frozen}
				})
			}
		case choice == 1:
			c.retry(ctx, p.SKU, func(m ledger.Meta) ledger.Request {
				return &ledger.Update{Meta: m, SKU: p.SKU, Patch: stock.Patch{LimitPerUser: &limit}}
			})
		case delta != 0:
			c.retry(ctx, p.SKU, func(m ledger.Meta) ledger.Request {
				return &ledger.Adjust{Meta: m, SKU: p.SKU, Delta: delta}
			})
		}
	}
}

// resolveUnknown fences the keys with an unknown outcome. A following read must agree.
func (c *client) resolveUnknown() {
	for _, p := range c.sim.onSale(activeRounds) {
		last := make(map[string]stock.Code)
		for _, call := range c.sim.calls.all() {
			if call.SKU == p.SKU && (call.Kind == historytest.Place || call.Kind == historytest.Fence) {
				last[call.Key] = call.out.Code
			}
		}
		for key, code := range last {
			if code != stock.OutcomeUnknown {
				continue
			}
			fenced := c.decide(p.SKU, &ledger.Fence{Meta: ledger.Meta{Key: key}, SKU: p.SKU})
			read := c.decide(p.SKU, &ledger.GetOutcome{SKU: p.SKU, Key: key})
			a := sale.ReplyOf(&fenced)
			b := sale.ReplyOf(&read)
			if a != b {
				c.sim.fail("key %s of %s: the fence returned %+v, the read %+v", key, p.SKU, a, b)
			}
		}
		c.decide(p.SKU, &ledger.GetSKU{SKU: p.SKU})
	}
}

// sweep orders one unit of every SKU in stock, with a single attempt. A leaked reservation would
// block the order. name is the user and the key.
func (c *client) sweep(name string) {
	for _, p := range c.sim.onSale(activeRounds) {
		if out := c.decide(p.SKU, &ledger.GetSKU{SKU: p.SKU}); out.SKU == nil || out.SKU.Available == 0 || out.SKU.Frozen {
			continue
		}
		start := time.Now()
		out := c.do(context.Background(), p.SKU, &ledger.Place{Meta: ledger.Meta{Key: name}, SKU: p.SKU, User: name, Qty: 1})
		if waited := time.Since(start); out.Code != stock.OK || waited > time.Second {
			c.sim.fail("%s is in stock, but an order returned %v after %v", p.SKU, out.Code, waited)
		}
	}
}

func pick[T any](rng *rand.Rand, items []T) T { return items[rng.IntN(len(items))] }

// millis draws a duration of at least from and less than to milliseconds.
func millis(rng *rand.Rand, from, to int) time.Duration {
	return time.Duration(from+rng.IntN(to-from)) * time.Millisecond
}
