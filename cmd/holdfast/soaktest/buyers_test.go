//go:build linux

package soaktest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"holdfast/bench/adapter"
	"holdfast/bench/sale"
	"holdfast/client"
)

const (
	// users is bounded, because a SKU remembers what each user has bought for as long as it exists.
	users = 200
	// maxBacklog bounds the buyers in progress, in seconds of the rate. Further buyers stay away.
	maxBacklog = 8
)

// stockRefusals are the only codes with which an order may be refused.
var stockRefusals = []string{"sold_out", "sold_out_pending", "insufficient_stock", "limit_exceeded"}

// call repeats a request until it is accepted or refused. If the caller has direct clients, half of
// the first attempts go to a random node, which may be down or cut off, and usually has to forward
// them.
func call[T any](s *soak, from caller, send func(context.Context, *client.Client) (T, error)) (result T, err error) {
	via, inDoubt := from.Client, false
	if len(from.direct) > 0 && rand.IntN(2) == 0 {
		via = from.direct[rand.IntN(len(from.direct))]
	}
	timeout := s.poll("a call is decided", func(ctx context.Context) error {
		result, err = send(ctx, via)
		if isFinal(err) {
			return nil
		}
		via = from.Client
		inDoubt = inDoubt || client.IsUnknown(err)
		if inDoubt {
			via = via.AsRetry()
		}
		return err
	})
	if inDoubt && timeout == nil {
		s.counts.add("resolved unknown outcomes", 1)
	}
	return result, cmp.Or(timeout, err)
}

// isFinal includes the status 500, because no fault excuses it.
func isFinal(err error) bool {
	problem, ok := errors.AsType[*client.Problem](err)
	if !ok {
		return err == nil
	}
	return problem.Status == http.StatusInternalServerError || (client.IsRefused(err) && problem.Status != http.StatusTooManyRequests)
}

// buyer places one order, and records each reply in the log of its catalogue.
type buyer struct {
	soak      *soak
	shop      caller
	catalogue *catalogue
	random    *rand.Rand
	key, user string
	request   sale.Order
	order     client.Order // without an ID unless it was accepted
}

func (s *soak) newBuyer(c *catalogue, seed uint64) *buyer {
	b := &buyer{soak: s, shop: s.shop, catalogue: c, random: rand.New(rand.NewPCG(seed, 0))}
	b.key, b.user = fmt.Sprint("key-", s.lastKey.Add(1)), fmt.Sprint("user-", b.random.IntN(users))
	return b
}

// sendBuyers starts buyers at a constant rate until open ends. They come in groups, so that they
// compete for units and share log entries.
func (s *soak) sendBuyers(open context.Context, c *catalogue, random *rand.Rand) {
	const group = 5
	slots := make(chan struct{}, maxBacklog**rate)
	for next := time.Now(); open.Err() == nil; next = next.Add(group * time.Second / time.Duration(*rate)) {
		s.sleep(time.Until(next))
		for range min(group, cap(slots)-len(slots)) {
			b := s.newBuyer(c, random.Uint64())
			slots <- struct{}{}
			s.spawn(&s.load, func() error {
				defer func() { <-slots }()
				return b.visit(open)
			})
		}
	}
}

// buyOnEveryShard fails the test unless every shard accepts a new order.
func (s *soak) buyOnEveryShard() {
	var buyers errgroup.Group
	for _, sku := range s.lasting.goods {
		b := s.newBuyer(s.lasting, 0)
		buyers.Go(func() error { return b.placeSingle(sku, 1) })
	}
	s.must(buyers.Wait())
}

func (b *buyer) visit(open context.Context) (err error) {
	c := b.catalogue
	switch percent := b.random.IntN(100); {
	case percent < 20:
		b.catalogue = b.soak.lasting
		err = b.placeSingle(b.catalogue.goods[b.random.IntN(shards)], 1+b.random.Int64N(3))
	case percent < 25:
		b.catalogue = b.soak.lasting
		err = b.placeCart()
	case percent < 45:
		err = b.placeSingle(c.goods[b.random.IntN(shards)], 1)
	case percent < 55:
		err = b.placeSingle(c.sku("scarce"), 1+b.random.Int64N(2))
	case percent < 63:
		err = b.placeSingle(c.sku("counted"), 1)
	case percent < 75:
		err = b.placeCart(client.NewLine{SKU: c.sku("scarce"), Qty: 1, Amount: amountOf(1), Optional: percent%2 == 0})
	case percent < 87:
		seats := []client.NewLine{{SKU: c.sku("venue"), Qty: 1, Amount: amountOf(1), Variant: "balcony"}}
		if percent%2 == 0 {
			seats = append(b.pickTwoGoods(), client.NewLine{SKU: c.sku("venue"), Qty: 1, Amount: amountOf(1), AnyOf: []string{"balcony", "stalls"}})
		}
		err = b.place("orders with variants", client.NewOrder{Lines: seats})
	case percent < 94:
		err = b.placePriced()
	default:
		err = b.queue(open)
	}
	if err != nil || b.order.ID == "" {
		return err
	}
	return b.checkOut()
}

func (b *buyer) placeSingle(sku string, qty int64) error {
	return b.place("single orders", client.NewOrder{SKU: sku, Qty: qty, Amount: amountOf(qty)})
}

// send fences the key if a retry is refused, because a pause or a partition can delay the first
// attempt for longer than the refusal is remembered (docs/guides/ordering.md).
func (b *buyer) send(o client.NewOrder) (client.Order, error) {
	retried := false
	return call(b.soak, b.shop, func(ctx context.Context, via *client.Client) (client.Order, error) {
		placed, refusal := via.PlaceOrder(ctx, b.key, o)
		retried = retried || placed.Attempts > 1 || client.IsUnknown(refusal)
		if !retried || !slices.Contains(stockRefusals, client.CodeOf(refusal)) {
			return placed.Order, refusal
		}
		outcome, err := via.Fence(ctx, o.Coordinator(), b.key)
		if outcome.Order != nil {
			return *outcome.Order, nil
		}
		return client.Order{}, cmp.Or(err, refusal)
	})
}

// place returns no error for a refusal that scarce stock explains.
func (b *buyer) place(feature string, o client.NewOrder) error {
	o.User = b.user
	placed, err := b.send(o)
	reply := sale.Reply{Status: sale.Accepted, ID: placed.ID}
	ample := b.catalogue == b.soak.lasting || slices.Contains(b.catalogue.goods, o.SKU)
	switch code := client.CodeOf(err); {
	case err == nil:
		b.order = placed
		b.catalogue.ids.Store(placed.ID, nil)
		b.soak.counts.add("orders", 1)
		b.soak.counts.add(feature, 1)
	case slices.Contains(stockRefusals, code) && !ample:
		reply = sale.Reply{Status: sale.Refused, Reason: code}
		b.soak.counts.add("refusals", 1)
	default:
		return fmt.Errorf("place %s, %+v: %w", b.key, o, err)
	}
	if o.Lines == nil {
		b.request = sale.Order{Key: b.key, SKU: o.SKU, Variant: o.Variant, User: b.user, Qty: o.Qty}
		b.catalogue.log.Placed(b.request, reply)
		return nil
	}
	cart := sale.Cart{Key: b.key, User: b.user, Lines: requestedLines(o.Lines)}
	for _, line := range b.order.Lines {
		if line.Kind != client.KindGoods { // The buyer has not asked for it.
			cart.Lines = append(cart.Lines, sale.Line{SKU: line.SKU, Ref: line.Ref, Qty: line.Qty, Optional: true})
		}
	}
	b.request = cart.Order()
	b.catalogue.log.PlacedCart(cart, reply, adapter.LinesOfOrder(b.order))
	return nil
}

func requestedLines(requested []client.NewLine) (lines []sale.Line) {
	for _, line := range requested {
		lines = append(lines, sale.Line{
			SKU: line.SKU, Variant: line.Variant, AnyOf: strings.Join(line.AnyOf, ","), Ref: line.Ref, Qty: line.Qty, Optional: line.Optional,
		})
	}
	return lines
}

func (b *buyer) pickTwoGoods() (lines []client.NewLine) {
	for _, i := range b.random.Perm(shards)[:2] {
		qty := 1 + b.random.Int64N(2)
		lines = append(lines, client.NewLine{SKU: b.catalogue.goods[i], Qty: qty, Amount: amountOf(qty)})
	}
	return lines
}

// placeCart places a cart, and sometimes replaces its lines.
func (b *buyer) placeCart(more ...client.NewLine) error {
	err := b.place("carts across shards", client.NewOrder{Lines: append(b.pickTwoGoods(), more...)})
	if err != nil || b.order.ID == "" || b.random.IntN(4) > 0 {
		return err
	}
	lines := b.pickTwoGoods()
	lines[0].Qty = 3 // differs from every placement
	lines[0].Amount = amountOf(3)
	changed, err := call(b.soak, b.shop, func(ctx context.Context, via *client.Client) (client.Order, error) {
		return via.UpdateOrder(ctx, b.order.ID, client.OrderPatch{Revision: 1, Lines: lines})
	})
	change := sale.Change{Order: b.request, ID: b.order.ID, Revision: 1, Lines: requestedLines(lines)}
	switch {
	case err == nil:
		b.catalogue.log.Changed(change, sale.Accepted, adapter.LinesOfOrder(changed))
		b.order = changed
		b.soak.counts.add("changed carts", 1)
	case hasExpired(err): // An earlier attempt may have come in time.
		b.catalogue.log.Changed(change, sale.Unknown, nil)
	default:
		return fmt.Errorf("change %s: %w", b.order.ID, err)
	}
	return nil
}

// placePriced requires that exactly the orders with a budget's or a coupon's line get its discount.
func (b *buyer) placePriced() error {
	c := b.catalogue
	lines := []client.NewLine{{SKU: c.goods[0], Qty: 1, UnitPrice: amountOf(1)}}
	err := b.place("priced orders", client.NewOrder{Lines: lines})
	if err != nil || b.order.ID == "" {
		return err
	}
	units := make(map[string]int64)
	for _, line := range b.order.Lines {
		units[line.SKU] = line.Qty
	}
	want := price - units[c.sku("budget")]
	want -= units[c.sku("coupon")] * want * percentOff / 100
	b.soak.counts.add("orders with a budget", int(units[c.sku("budget")]/amountOff))
	b.soak.counts.add("orders with coupons", int(units[c.sku("coupon")]))
	b.soak.counts.add("orders with gifts", int(units[c.sku("gift")]))
	return b.checkTotal(want)
}

// queue polls the waiting room, and orders if its ticket becomes active before open ends.
func (b *buyer) queue(open context.Context) error {
	s, sku := b.soak, b.catalogue.sku("queued")
	b.user = b.key
	joined, err := call(s, b.shop, func(ctx context.Context, via *client.Client) (client.Joined, error) {
		return via.JoinQueue(ctx, sku, b.user)
	})
	if err != nil {
		return fmt.Errorf("join the queue of %s: %w", sku, err)
	}
	for joined.State != client.QueueActive {
		select {
		case <-open.Done():
			return nil
		case <-time.After(max(time.Second, time.Duration(joined.PollAfterMS)*time.Millisecond)):
		}
		joined.Position, err = s.rooms.QueuePosition(open, sku, joined.Ticket)
		if err != nil && isFinal(err) {
			return fmt.Errorf("poll the queue of %s: %w", sku, err)
		}
		if joined.State == client.QueueSoldOut {
			return nil
		}
	}
	return b.place("orders from the waiting room", client.NewOrder{SKU: sku, Qty: 1, Amount: amountOf(1), Ticket: joined.Ticket})
}

func (b *buyer) checkOut() error {
	switch percent := b.random.IntN(100); {
	case percent < 15:
		return nil // The hold expires.
	case percent < 30:
		return b.cancel()
	case percent < 35: // The payment races with the expiry.
		b.soak.sleep(holdTime - time.Duration(b.random.IntN(40))*time.Millisecond)
	case percent < 38:
		return b.payTooLittle()
	case percent < 41:
		return b.payTwice()
	case percent < 56 && b.request.SKU != b.catalogue.sku("counted"): // The ERP books no returns.
		return b.payAndReturn()
	}
	return b.pay("payments")
}

func (b *buyer) update(step sale.Step) sale.Update {
	return sale.Update{Order: b.request, ID: b.order.ID, Step: step}
}

func (b *buyer) cancel() error {
	_, err := call(b.soak, b.shop, func(ctx context.Context, via *client.Client) (client.Order, error) {
		return via.Cancel(ctx, b.order.ID, "")
	})
	switch {
	case hasExpired(err):
		b.catalogue.log.Updated(b.update(sale.Expire), sale.Accepted)
	case err == nil:
		b.catalogue.log.Updated(b.update(sale.Cancel), sale.Accepted)
		b.soak.counts.add("cancellations", 1)
	default:
		return fmt.Errorf("cancel %s: %w", b.order.ID, err)
	}
	return nil
}

func hasExpired(err error) bool {
	problem, ok := errors.AsType[*client.Problem](err)
	return ok && (problem.State == "expired" || problem.Code == "order_expired")
}
