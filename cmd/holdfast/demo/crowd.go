package demo

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"holdfast/bench/load"
	"holdfast/bench/sale"
	"holdfast/client"
)

// The prices give the console a revenue to show.
const (
	price          int64 = 12_900
	accessoryPrice int64 = 900
)

// Counts summarizes what the buyers did.
type Counts struct {
	Buyers       int64 `json:"buyers"`
	Requests     int64 `json:"requests"`
	Refused      int64 `json:"refused"`
	OverLimit    int64 `json:"over_limit"` // included in Refused
	DoubleClicks int64 `json:"double_clicks"`
	Webhooks     int64 `json:"webhooks_repeated"`
	Placed       int64 `json:"placed"`
	Paid         int64 `json:"paid"`
	Cancelled    int64 `json:"cancelled"`
	TooLate      int64 `json:"too_late"`  // failed payments and cancellations of an expired hold
	PaidLate     int64 `json:"paid_late"` // bought an expired order; included in Paid
	PaidTwice    int64 `json:"paid_twice"`

	PaidBySize map[string]int64 `json:"paid_by_size"`
}

type buyer struct {
	name         string
	size         string
	visits       int
	hadHold      bool          // an expired hold may count toward the limit until it is released
	doubleClicks bool          // sends each order twice, concurrently
	greedy       bool          // tries to order a second unit, in another size
	wantsCart    bool          // orders the accessory too
	paysTwice    bool          // the second step is another payment
	think        time.Duration // before steps
	steps        []sale.Step   // none: lets the hold expire
}

func newBuyer(cfg *Config, n int) buyer {
	r := rand.New(rand.NewPCG(cfg.Seed, uint64(n)))
	b := buyer{name: fmt.Sprintf("buyer-%05d", n), doubleClicks: r.IntN(10) == 0, greedy: r.IntN(10) == 0}
	b.think = time.Duration(r.Int64N(int64(min(cfg.HoldTTL/3, time.Second))))
	switch percent := r.IntN(100); {
	case percent < 40:
		b.steps = []sale.Step{sale.Pay}
	case percent < 48:
		b.steps = []sale.Step{sale.Pay, sale.Pay}
		b.paysTwice = true
	case percent < 63:
		b.steps = []sale.Step{sale.Pay, sale.Pay} // The payment webhook arrives twice.
	case percent < 78:
		b.steps = []sale.Step{sale.Cancel}
	case percent < 86:
		b.steps = []sale.Step{sale.Pay}
		b.think = cfg.HoldTTL // The payment is late.
	}
	b.wantsCart = r.IntN(10) == 0
	b.size = sizeName(r.IntN(sizeCount))
	return b
}

// crowd simulates the buyers and records every reply.
type crowd struct {
	cfg       *Config
	client    *client.Client
	log       *sale.Log
	midSale   func()         // called once, at killAtPercent
	holders   sync.WaitGroup // buyers with a hold
	firstSale sync.Once

	mu         sync.Mutex // guards the fields below
	waiting    []buyer
	counts     Counts
	acceptedAt []time.Time
}

func newCrowd(cfg *Config, c *client.Client) *crowd {
	log := sale.NewLog(1)
	log.AddSKUs(sale.SKU{Name: sku, Stock: cfg.Units, Variants: sizesOf(cfg.Units), LimitPerUser: limitPerUser},
		sale.SKU{Name: accessory, Stock: accessoryStock, Accessory: true})
	log.RequireExpiry(sku) // run returns only when nothing is held
	return &crowd{cfg: cfg, client: c, log: log, counts: Counts{PaidBySize: make(map[string]int64)}}
}

// run lets every buyer order once. Refused buyers then return as units are released, until all
// units are paid for.
func (c *crowd) run(ctx context.Context) error {
	defer c.holders.Wait()
	buyers := make([]buyer, c.cfg.Buyers)
	for n := range buyers {
		buyers[n] = newBuyer(c.cfg, n)
	}
	c.admit(ctx, buyers)
	for load.Sleep(ctx, pollInterval) {
		s, err := c.readSizes(ctx)
		if err != nil {
			return err
		}
		if s.held == 0 {
			c.holders.Wait() // A late payer may be about to return.
		}
		if c.readmit(ctx, s.wanted) == 0 && s.held == 0 {
			return nil
		}
	}
	return errors.New("the sale did not finish")
}

func (c *crowd) wait(b buyer) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.waiting = append(c.waiting, b)
}

// readmit lets one waiting buyer order each of the sizes, and returns how many did. These buyers
// accept any size, so that every size sells out.
func (c *crowd) readmit(ctx context.Context, sizes []string) int {
	c.mu.Lock()
	buyers := slices.Clone(c.waiting[:min(len(sizes), len(c.waiting))])
	c.waiting = c.waiting[len(buyers):]
	c.mu.Unlock()
	for i := range buyers {
		buyers[i].size = sizes[i]
	}
	c.admit(ctx, buyers)
	return len(buyers)
}

// admit lets the buyers order.
func (c *crowd) admit(ctx context.Context, buyers []buyer) {
	var visits sync.WaitGroup
	slots := make(chan struct{}, c.cfg.Callers)
	for _, b := range buyers {
		slots <- struct{}{}
		visits.Go(func() {
			c.visit(ctx, b)
			<-slots
		})
	}
	visits.Wait()
}

func (c *crowd) visit(ctx context.Context, b buyer) {
	b.visits++
	if b.visits == 1 {
		c.count(&c.counts.Buyers)
	}
	o := sale.Order{Key: fmt.Sprint(b.name, "-", b.visits), SKU: sku, Variant: b.size, User: b.name, Qty: 1}
	if b.wantsCart || c.log.Accepted() == 0 { // Even the smallest sale has a cart to check.
		o.Qty = 0
	}
	reply := c.click(ctx, b, o)
	if reply.Status == sale.Accepted {
		c.holders.Go(func() { c.checkOut(ctx, b, o, reply.ID) })
	} else {
		c.wait(b)
	}
}

// click places an order, twice if the buyer double-clicks, and records the replies.
func (c *crowd) click(ctx context.Context, b buyer, o sale.Order) sale.Reply {
	var second sale.Reply
	var click sync.WaitGroup
	if b.doubleClicks {
		click.Go(func() { second = c.place(ctx, o) })
	}
	reply := c.place(ctx, o)
	click.Wait()
	if b.doubleClicks {
		// One click may be refused just before the other is accepted, because refusals are not
		// remembered (R4). Record them in that order.
		if second.Status == sale.Accepted {
			reply, second = second, reply
		}
		c.count(&c.counts.DoubleClicks)
		c.record(o, second)
	}
	c.record(o, reply)
	if reply.Reason == "limit_exceeded" && !b.hadHold {
		c.log.Contradict("%s never had a unit but was refused with limit_exceeded", b.name)
	}
	return reply
}

// cartOf returns the only cart that buyers order, with the key, the user and the size of o.
func cartOf(o sale.Order) sale.Cart {
	return sale.Cart{Key: o.Key, User: o.User, Lines: []sale.Line{{SKU: sku, Variant: o.Variant, Qty: 1}, {SKU: accessory, Qty: 1}}}
}

// isCart reports whether o represents a cart. As in sale.Cart.Order, it then has no Qty.
func isCart(o sale.Order) bool { return o.Qty == 0 }

func sameUnits(a, b client.Line) bool {
	return a.SKU == b.SKU && a.Variant == b.Variant && a.Qty == b.Qty
}

func (c *crowd) place(ctx context.Context, o sale.Order) sale.Reply {
	request := client.NewOrder{SKU: sku, Variant: o.Variant, User: o.User, Amount: new(price)}
	want := []client.Line{{SKU: sku, Variant: o.Variant, Qty: 1}}
	if isCart(o) {
		request = client.NewOrder{User: o.User, Lines: []client.NewLine{
			{SKU: sku, Variant: o.Variant, Amount: new(price)}, {SKU: accessory, Amount: new(accessoryPrice)},
		}}
		want = append(want, client.Line{SKU: accessory, Qty: 1})
	}
	p, err := c.client.PlaceOrder(ctx, o.Key, request)
	switch code := client.CodeOf(err); {
	case err == nil && p.User == o.User && slices.EqualFunc(p.Lines, want, sameUnits):
		return sale.Reply{Status: sale.Accepted, ID: p.ID}
	case code == "limit_exceeded":
		c.count(&c.counts.OverLimit)
		fallthrough
	case code == "sold_out", code == "sold_out_pending", code == "insufficient_stock",
		c.cfg.Browser != nil && (code == "frozen" || code == "ended"): // by a visitor
		c.count(&c.counts.Refused)
		return sale.Reply{Status: sale.Refused, Reason: code}
	}
	c.log.Contradict("key %s: unexpected reply %+v, %v", o.Key, p.Order, err)
	return sale.Reply{Status: sale.Unknown}
}

func (c *crowd) record(o sale.Order, r sale.Reply) {
	var first bool
	if isCart(o) {
		first = c.log.PlacedCart(cartOf(o), r, cartOf(o).Lines) // place has compared the lines.
	} else {
		first = c.log.Placed(o, r)
	}
	if !first {
		return
	}
	c.mu.Lock()
	c.acceptedAt = append(c.acceptedAt, time.Now())
	c.mu.Unlock()
	if c.count(&c.counts.Placed) == max(1, c.cfg.Units*killAtPercent/100) {
		c.midSale()
	}
}

// checkOut performs the buyer's steps on an accepted order.
func (c *crowd) checkOut(ctx context.Context, b buyer, o sale.Order, id string) {
	if b.greedy {
		// This is accepted only if the first hold has already expired.
		extra := sale.Order{Key: o.Key + "-extra", SKU: sku, Variant: sizeName(0), User: o.User, Qty: 1}
		if extra.Variant == o.Variant {
			extra.Variant = sizeName(1)
		}
		c.record(extra, c.place(ctx, extra))
	}
	load.Sleep(ctx, b.think)
	for i, step := range b.steps {
		u := sale.Update{Order: o, ID: id, Step: step}
		do := c.cancel
		if step == sale.Pay {
			u.Payment = "pay-" + o.Key
			do = c.pay
		}
		if b.paysTwice && i == 1 {
			u.Payment += "-again"
		}
		if expired := do(ctx, u); expired {
			// On a slow machine many payments are late. The sale sells out if these buyers return.
			b.think = 0
			b.hadHold = true
			c.wait(b)
			return
		}
	}
}

// pay reports a payment, as a provider's webhook would.
func (c *crowd) pay(ctx context.Context, u sale.Update) (expired bool) {
	p, err := c.client.ReportPayment(ctx, u.ID, client.Charge{PaymentID: u.Payment})
	if err != nil || (p.Result == client.Confirmed) != (p.Order.PaymentID == u.Payment) {
		c.log.Contradict("payment %s of order %s: %+v, %v", u.Payment, u.ID, p, err)
		return false
	}
	switch first := c.log.Reported(u, sale.Accepted, p.Reason); {
	case !first:
		c.count(&c.counts.Webhooks)
	case p.Late:
		c.count(&c.counts.PaidLate)
		fallthrough
	case p.Result == client.Confirmed:
		c.countPaid(u.Order.Variant)
		c.firstSale.Do(func() { // Even the smallest sale has a refund to check.
			u.Payment += "-extra"
			c.holders.Go(func() { c.pay(ctx, u) })
		})
	case p.Reason == "duplicate":
		c.count(&c.counts.PaidTwice)
	default:
		c.expire(u)
		return true
	}
	return false
}

func (c *crowd) cancel(ctx context.Context, u sale.Update) (expired bool) {
	got, err := c.client.Cancel(ctx, u.ID, "changed my mind")
	switch p, refused := errors.AsType[*client.Problem](err); {
	case refused && p.State == "expired":
		c.expire(u)
		return true
	case err != nil || got.State != "cancelled" || got.PaymentID != "":
		c.log.Contradict("order %s should be cancelled: %+v, %v", u.ID, got, err)
	default:
		c.log.Updated(u, sale.Accepted)
		c.count(&c.counts.Cancelled)
	}
	return false
}

// expire records that an update failed because the hold had expired.
func (c *crowd) expire(u sale.Update) {
	u.Step = sale.Expire
	c.log.Updated(u, sale.Accepted)
	c.count(&c.counts.TooLate)
}

// count increments a field of c.counts and returns the new value.
func (c *crowd) count(field *int64) int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	*field++
	return *field
}

func (c *crowd) countPaid(size string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.counts.Paid++
	c.counts.PaidBySize[size]++
}

func (c *crowd) status() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	n := &c.counts
	return fmt.Sprintf("%s of %s sold; %s buyers, %s refusals, %s cancellations",
		number(n.Paid), number(c.cfg.Units), number(n.Buyers), number(n.Refused), number(n.Cancelled))
}
