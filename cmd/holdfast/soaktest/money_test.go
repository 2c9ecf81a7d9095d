//go:build linux

package soaktest

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"

	"holdfast/api/operator"
	"holdfast/bench/sale"
	"holdfast/client"
)

// Every unit of goods has the same list price. percentOff is the discount of a coupon and of a
// drop, and amountOff is what an order takes from a budget.
const (
	price      = 1000
	percentOff = 10
	amountOff  = 70
)

func amountOf(qty int64) *int64 { return new(qty * price) }

// account is the money of one order.
//
//	charged - refunded == the order's total if it was sold, and otherwise 0
type account struct {
	charged  int64 // by all payments
	refunded int64 // for payments that bought nothing
	returned int64 // for returned units
}

// book has the accounts by order ID. An order without a payment has none.
type book map[string]account

func (b book) add(order string, more account) {
	a := b[order]
	a.charged += more.charged
	a.refunded += more.refunded
	a.returned += more.returned
	if a != (account{}) {
		b[order] = a
	}
}

func (b book) addEvent(e client.Event) error {
	var more account
	data, err := e.OrderData()
	switch e.Type {
	case "order.confirmed":
		more.charged = valueOf(data.PaidAmount)
	case "payment.refund_due":
		more.charged = valueOf(data.Amount)
	case "payment.refunded":
		more.refunded = valueOf(data.Amount)
	case "order.returned":
		more.returned = valueOf(data.RefundAmount)
	}
	b.add(data.Order, more)
	return err
}

func valueOf(amount *int64) int64 {
	if amount == nil {
		return 0
	}
	return *amount
}

// provider is the payment provider of a catalogue: it has the money that really moved. It is safe
// for concurrent use.
type provider struct {
	mu   sync.Mutex
	book book
}

func (p *provider) add(order string, more account) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.book == nil {
		p.book = make(book)
	}
	p.book.add(order, more)
}

// compare requires the same accounts in a source.
func (p *provider) compare(source string, got book) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, orders := range []book{p.book, got} {
		for order := range orders {
			if got[order] != p.book[order] {
				return fmt.Errorf("%s: order %s has the money %+v, but %+v at the provider", source, order, got[order], p.book[order])
			}
		}
	}
	return nil
}

func (p *provider) total() account {
	p.mu.Lock()
	defer p.mu.Unlock()
	all := make(book)
	for _, a := range p.book {
		all.add("", a)
	}
	return all[""]
}

func (s *soak) readBook(c *catalogue) book {
	stored := make(book)
	for _, r := range s.query("select id, paid_amount, refunded_amount from orders where id in " + c.orderIDs()) {
		if !c.isUndone(r.text(0)) {
			stored.add(r.text(0), account{charged: r.number(1), returned: r.number(2)})
		}
	}
	for _, r := range s.query("select order_id, amount, refunded_at from refunds where order_id in " + c.orderIDs()) {
		refund := account{charged: r.number(1)}
		if r.number(2) != 0 {
			refund.refunded = r.number(1)
		}
		stored.add(r.text(0), refund)
	}
	return stored
}

// checkRevenue requires that the shop has kept exactly the worth of the goods that it has sold.
func (s *soak) checkRevenue(ctx context.Context, c *catalogue) error {
	var gross, returned int64
	for _, sku := range c.skus {
		view, err := operator.Watch(ctx, s.operator.Client, sku, 0)
		if err != nil || view.SKU == nil || view.SKU.Revenue == nil {
			return errors.Join(err, fmt.Errorf("%s has no revenue", sku))
		}
		sold, soldErr := strconv.ParseInt(view.SKU.Revenue.Gross, 10, 64)
		back, backErr := strconv.ParseInt(view.SKU.Revenue.Returned, 10, 64)
		if err := errors.Join(soldErr, backErr); err != nil {
			return err
		}
		gross += sold
		returned += back
	}
	if moved := c.provider.total(); gross != moved.charged-moved.refunded || returned != moved.returned {
		return fmt.Errorf("the revenue is %d with returns of %d, but the provider has %+v", gross, returned, moved)
	}
	return nil
}

// move records money that the provider has charged or paid back.
func (b *buyer) move(money account) {
	b.catalogue.provider.add(b.order.ID, money)
	b.soak.counts.add("money charged", int(money.charged))
	b.soak.counts.add("money refunded", int(money.refunded))
	b.soak.counts.add("money paid for returns", int(money.returned))
}

func (b *buyer) checkTotal(want int64) error {
	if valueOf(b.order.Total) != want {
		return fmt.Errorf("order %s costs %d, want %d: %+v", b.order.ID, valueOf(b.order.Total), want, b.order)
	}
	return nil
}

// pay pays the order's total.
func (b *buyer) pay(feature string) error {
	payment, err := b.charge("pay-"+b.key, *b.order.Total)
	if payment.Result == client.Confirmed {
		b.soak.counts.add(feature, 1)
	}
	if payment.Late {
		b.soak.counts.add("late payments", 1)
	}
	return err
}

// charge reports a payment, and refunds it if it has bought nothing.
func (b *buyer) charge(id string, amount int64) (client.Payment, error) {
	u := b.update(sale.Pay)
	u.Payment = id
	u.Revision = b.order.Revision
	b.move(account{charged: amount})
	payment, err := call(b.soak, b.shop, func(ctx context.Context, via *client.Client) (client.Payment, error) {
		return via.ReportPayment(ctx, u.ID, client.Charge{PaymentID: id, Amount: &amount, Revision: u.Revision})
	})
	if err != nil {
		return payment, fmt.Errorf("pay %s: %w", u.ID, err)
	}
	b.order.State = payment.Order.State
	b.catalogue.log.Reported(u, sale.Accepted, payment.Reason)
	if payment.Result == client.Confirmed {
		return payment, nil
	}
	b.move(account{refunded: valueOf(payment.Amount)})
	refund, err := call(b.soak, b.shop, func(ctx context.Context, via *client.Client) (client.Refund, error) {
		return via.MarkRefunded(ctx, u.ID, id)
	})
	if err != nil {
		return payment, fmt.Errorf("refund %s: %w", u.ID, err)
	}
	b.catalogue.log.Refunded(sale.PaymentKey{Order: u.ID, Payment: id}, sale.Accepted, refund.Reason)
	b.soak.counts.add("refunds", 1)
	return payment, nil
}

// chargeInVain reports a payment that must not buy the order.
func (b *buyer) chargeInVain(feature string, amount int64) error {
	payment, err := b.charge("vain-"+b.key, amount)
	if payment.Result == client.Confirmed {
		return fmt.Errorf("one of the %s has bought order %s", feature, b.order.ID)
	}
	b.soak.counts.add(feature, 1)
	return err
}

func (b *buyer) payTooLittle() error {
	if err := b.chargeInVain("short payments", *b.order.Total-1); err != nil {
		return err
	}
	return b.pay("payments")
}

func (b *buyer) payTwice() error {
	err := b.pay("payments")
	if err != nil || b.order.State != "confirmed" {
		return err
	}
	return b.chargeInVain("double payments", *b.order.Total)
}

func (b *buyer) payAndReturn() error {
	err := b.pay("payments")
	if err != nil || b.order.State != "confirmed" {
		return err
	}
	returned, err := call(b.soak, b.shop, func(ctx context.Context, via *client.Client) (client.Order, error) {
		return via.Return(ctx, "return-"+b.key, b.order.ID, client.ReturnUnits{})
	})
	if err != nil {
		return fmt.Errorf("return %s: %w", b.order.ID, err)
	}
	if valueOf(returned.RefundAmount) != *b.order.Total {
		return fmt.Errorf("the return of %s refunds %d of %d", b.order.ID, valueOf(returned.RefundAmount), *b.order.Total)
	}
	b.move(account{returned: *b.order.Total})
	b.catalogue.log.Updated(b.update(sale.Return), sale.Accepted)
	b.soak.counts.add("returns", 1)
	return nil
}
