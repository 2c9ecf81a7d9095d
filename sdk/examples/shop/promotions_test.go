package shop

import (
	"crypto/rand"
	"net/http"
	"path"
	"strings"
	"testing"

	"holdfast/client"
	"holdfast/internal/testkit/waittest"
)

// cartWithCode adds a pair of socks and the code, and returns the cart's page. It reloads the page,
// because a quote fails if the coupon's lookup is slow.
func (v *visitor) cartWithCode() page {
	v.t.Helper()
	v.add("socks", 1)
	v.post("/cart/code", "code=hello")
	return v.await("/cart", "The code works once per buyer.")
}

// payAndAwaitParcel checks the charge and the shipped lines of an order.
func (v *visitor) payAndAwaitParcel(s *shop, order page, charge, parcel string) {
	v.t.Helper()
	payment := v.submit(order.path+"/pay", "")
	v.expect(payment, "Simulated payment of "+charge)
	v.submit(payment.path, "way=card")
	s.awaitOutput(v.t, "Shipping purchase "+path.Base(order.path)+": "+parcel+"\n")
}

func (s *shop) freeze(t *testing.T, sku string) (unfreeze func()) {
	_, err := s.admin.Freeze(waittest.Context(t), sku)
	must(t, err)
	return func() {
		_, err := s.admin.Unfreeze(waittest.Context(t), sku)
		must(t, err)
	}
}

// The returns refund what the provider has charged, and give the coupon back.
func stackPromotions(t *testing.T, s *shop) {
	v, ctx := s.newVisitor(t), waittest.Context(t)
	coupons := s.watch(t, coupon)
	gifts := s.watch(t, gift)
	caps := s.watch(t, "cap")
	socks := s.watch(t, "socks")
	v.add("cap", 3)
	v.expect(v.submit("/cart/code", "code=%00"+strings.Repeat("x", 300)), "This code does not exist.", "€55.00")
	receipt := []string{"€75.00", "−€15.00", "−€3.45", "−€5.00", "1 × Stickers", "€60.55"}
	v.cartWithCode()
	cart := v.await("/cart", "1 × Stickers")
	v.expect(cart, receipt...)
	order := v.submit("/orders", v.buyForm(cart))
	v.expect(order, receipt...)
	v.payAndAwaitParcel(s, order, "€60.55", "3 cap, 1 socks, 1 stickers")
	coupons(units{sold: 1})
	gifts(units{sold: 1})

	sold := v.lastOrder(s, "cap")
	var refunded int64
	for _, part := range []client.ReturnUnits{{SKU: "cap", Qty: 1}, {}} {
		returned, err := s.admin.Return(ctx, rand.Text(), sold.ID, part)
		if err != nil || returned.RefundAmount == nil {
			t.Fatalf("return of %+v: %+v, %v", part, returned, err)
		}
		refunded += *returned.RefundAmount
	}
	if refunded != 60_55 {
		t.Errorf("the refunds add up to %d", refunded)
	}
	for _, expect := range []func(units){coupons, gifts, caps, socks} {
		expect(units{})
	}
	v.expect(v.submit("/orders", v.buyForm(v.cartWithCode())), "Reserved for you", "€8.55")
	coupons(units{held: 1})
}

func refuseUsedCoupon(t *testing.T, s *shop) {
	v, socks := s.newVisitor(t), s.watch(t, "socks")
	v.expect(v.submit("/orders", v.buyForm(v.cartWithCode())), "Reserved for you", "€8.55")
	v.add("socks", 1)
	cart := v.submit("/cart/code", "code=hello")
	v.expect(cart, "This code is not available right now.")
	order := v.submit("/orders", v.buyForm(cart))
	v.payAndAwaitParcel(s, order, "€9.00", "1 socks")
	socks(units{held: 1, sold: 1})
}

// The Buy button in an old tab must not order at a price that this tab does not show.
func rejectChangedPrice(t *testing.T, s *shop) {
	v := s.newVisitor(t)
	form := v.buyForm(v.cartWithCode())
	if reloaded := v.buyForm(v.await("/cart", "€8.55")); reloaded != form {
		t.Errorf("the same price has the forms %s and %s", form, reloaded)
	}
	unfreeze := s.freeze(t, coupon)
	defer unfreeze()
	v.await("/cart", "This code is not available right now.")
	if response := v.post("/orders", form); response.status != http.StatusConflict {
		t.Errorf("the old form got status %d", response.status)
	}
}

// The coupon becomes unavailable between the quote and the order, or the change.
func showChangedPrice(t *testing.T, s *shop) {
	ada, bob := s.newVisitor(t), s.newVisitor(t)
	socks := s.watch(t, "socks")
	buy := ada.buyForm(ada.cartWithCode())
	held := bob.buy("socks", 2)
	bob.submit(held.path+"/edit", "")
	save := bob.buyForm(bob.cartWithCode())
	unfreeze := s.freeze(t, coupon)
	defer unfreeze()

	refused := ada.submit("/orders", buy)
	ada.expect(refused, "Not ordered", "The price has changed.", "It was €8.55, and is now €9.00.")
	cart := bob.post(held.path+"/change", save)
	bob.expect(cart, "The change was not saved. The price has changed.")
	socks(units{held: 2})

	ada.expect(ada.submit("/orders", ada.buyForm(ada.submit(refused.path+"/again", ""))), "Reserved for you", "€9.00")
	bob.expect(bob.submit(held.path+"/change", bob.buyForm(cart)), "1 × Socks", "€9.00")
	socks(units{held: 2})
}

// The gift becomes unavailable between the quote and the order.
func dropGift(t *testing.T, s *shop) {
	v := s.newVisitor(t)
	v.add("cap", 1)
	v.add("socks", 5)
	form := v.buyForm(v.await("/cart", "1 × Stickers"))
	unfreeze := s.freeze(t, gift)
	defer unfreeze()
	order := v.submit("/orders", form)
	v.expect(order, "Reserved for you", "The gift is no longer available.")
	if order.has("Stickers") {
		t.Errorf("the order lists the gift:\n%s", order.body)
	}
	v.payAndAwaitParcel(s, order, "€60.00", "1 cap, 5 socks")
}
