package shop

import (
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"holdfast/client"
	"holdfast/internal/testkit/waittest"
)

// The stand-in sends every webhook twice at once, so each scenario also tests repetition.

func (v *visitor) lastOrder(s *shop, sku string) client.Order {
	v.t.Helper()
	list, err := s.admin.Orders(waittest.Context(v.t), client.OrderFilter{SKU: sku, User: v.user()}, "", 1)
	if err != nil || len(list.Orders) != 1 {
		v.t.Fatalf("the user's orders: %+v, %v", list, err)
	}
	return list.Orders[0]
}

// pay opens a Checkout page, clicks one of its buttons, and returns the page's address.
func (v *visitor) pay(order page, way string) string {
	v.t.Helper()
	payment := v.submit(order.path+"/pay", "")
	v.submit(payment.path, "way="+way)
	return payment.path
}

func (v *visitor) expectUnpaid(s *shop) {
	v.t.Helper()
	if order := v.lastOrder(s, "socks"); order.State != "held" {
		v.t.Fatalf("the order is %s", order.State)
	}
}

func payTwice(t *testing.T, s *shop) {
	v, socks := s.newVisitor(t), s.watch(t, "socks")
	order := v.buy("socks", 1)
	second := v.submit(order.path+"/pay", "")
	first := v.pay(order, "card")
	v.post(s.stripeURL+"/lose-next-refund", "")
	v.submit(second.path, "way=card")
	v.expect(v.await(order.path, "You paid twice. We have refunded that payment."), "Shipped")
	v.expect(v.get(first), "Charged €9.00, refunded €0.00.")
	v.expect(v.get(second.path), "Charged €9.00, refunded €9.00.")
	socks(units{sold: 1})
	v.expect(v.submit(order.path+"/pay", ""), "Shipped")
	v.expect(v.submit(order.path+"/cancel", ""), "Shipped")
}

// This is a payment in minute 11 of a hold of ten minutes, on a shorter scale.
func payAfterFirstDeadline(t *testing.T, s *shop) {
	v, witness := s.newVisitor(t), s.newVisitor(t)
	defer s.setHold(t, "socks", longHold)
	// The page must open during the hold, so a slow machine needs a longer hold.
	var order page
	var payment string
	for hold := 500 * time.Millisecond; !strings.HasPrefix(payment, s.stripeURL); hold *= 2 {
		if hold > time.Minute {
			t.Fatal("no payment page")
		}
		s.setHold(t, "socks", hold)
		order = v.buy("socks", 1)
		payment = v.post(order.path+"/pay", "").location
	}
	pageEnd, err := time.Parse(time.RFC3339, regexp.MustCompile(`<time>(.+)</time>`).FindStringSubmatch(v.get(payment).body)[1])
	must(t, err)
	if holdEnd := v.lastOrder(s, "socks").ExpiresAt; !holdEnd.After(pageEnd) {
		t.Errorf("the hold ends at %v, and the page at %v", holdEnd, pageEnd)
	}
	younger := witness.buy("socks", 1)
	witness.await(younger.path, "Reservation expired")
	witness.expect(witness.submit(younger.path+"/pay", ""), "Reservation expired")

	v.submit(payment, "way=card")
	v.await(order.path, "Shipped")
}

func refusePaymentPage(t *testing.T, s *shop) {
	setMaxHold := func(limit time.Duration) {
		_, err := s.admin.UpdateSKU(waittest.Context(t), "socks", client.SKUPatch{MaxHoldMS: new(limit.Milliseconds())})
		must(t, err)
	}
	setMaxHold(0) // the default
	defer setMaxHold(time.Hour)
	v := s.newVisitor(t)
	v.expect(v.post(v.buy("socks", 1).path+"/pay", ""), "We cannot reserve the items long enough")
}

// The change lowers the total, so only the revision can stop the first payment.
func changeInSecondTab(t *testing.T, s *shop) {
	v, coupons := s.newVisitor(t), s.watch(t, coupon)
	v.cartWithCode()
	order := v.buy("socks", 3)
	firstTab := v.submit(order.path+"/pay", "")
	v.expect(v.submit(order.path+"/edit", ""), "Change your order", "€25.65")
	save := v.add("socks", 2)
	for range 2 { // a double click
		v.expect(v.submit(order.path+"/change", save), "2 × Socks", "€17.10")
	}
	v.submit(firstTab.path, "way=card")
	v.await(order.path, "You changed the order after opening the payment page. We have refunded")
	v.expect(v.get(firstTab.path), "Charged €25.65, refunded €25.65.")
	v.payAndAwaitParcel(s, order, "€17.10", "2 socks")
	coupons(units{sold: 1})
}

func payByDebit(t *testing.T, s *shop) {
	v := s.newVisitor(t)
	order := v.buy("socks", 1)
	payment := v.pay(order, "debit")
	v.expectUnpaid(s)
	v.submit(payment, "way=arrive")
	v.await(order.path, "Shipped")

	ended := v.buy("socks", 1)
	payment = v.pay(ended, "debit")
	v.submit(ended.path+"/cancel", "")
	v.submit(payment, "way=arrive")
	v.await(payment, "Charged €9.00, refunded €9.00.")
}

func confirmFreeOrder(t *testing.T, s *shop) {
	v := s.newVisitor(t)
	v.add("socks", 1)
	v.post("/cart/code", "code=sample")
	order := v.submit("/orders", v.buyForm(v.await("/cart", "€0.00")))
	if to := v.post(order.path+"/pay", "").location; to != order.path {
		t.Errorf("the shop redirects to %q", to)
	}
	v.await(order.path, "Shipped")
}

// Two returns have the same amount. The first is clicked twice, and Stripe's response is lost.
func refundReturns(t *testing.T, s *shop) {
	v, socks := s.newVisitor(t), s.watch(t, "socks")
	v.cartWithCode()
	order := v.buy("socks", 3)
	payment := v.pay(order, "shipping")
	v.await(order.path, "Shipped")
	v.post(s.stripeURL+"/lose-next-refund", "")
	for _, unit := range []string{"1", "1", "2"} {
		v.submit(order.path+"/return", "sku=socks&unit="+unit)
	}
	waittest.Until(t, "both returns are refunded", func() bool {
		return strings.Count(v.get(order.path).body, "We have refunded €8.55.") == 2
	})
	v.expect(v.get(payment), "Charged €30.55, refunded €17.10.")
	socks(units{sold: 1})
}

// All money of the earlier scenarios is the same at Stripe and in Holdfast.
func reconcileStatement(t *testing.T, s *shop) {
	v, file := s.newVisitor(t), filepath.Join(t.TempDir(), "payments.csv")
	waittest.UntilNil(t, "the statement matches the database", func() error {
		must(t, os.WriteFile(file, []byte(v.get(s.stripeURL+"/payments.csv").body), 0o600))
		reconcile := exec.CommandContext(t.Context(), "holdfast", "payments", "reconcile", file, "--data-dir", s.dataDir, "--currency", "eur")
		if out, err := reconcile.CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
}

func payTooLittle(t *testing.T, s *shop) {
	v := s.newVisitor(t)
	order := v.buy("socks", 1)
	payment := v.pay(order, "underpay") // With shipping, the charge exceeds the total of €9.
	v.await(order.path, "Your payment was below the total. We have refunded")
	v.expect(v.get(payment), "Charged €12.90, refunded €12.90.")
	v.pay(order, "yen")
	s.awaitOutput(t, `needs a person: Order \w+ was paid in jpy`)
	v.expectUnpaid(s)
}

// sendEvent posts a body with the signature of another, or of the same, and returns the status.
func (v *visitor) sendEvent(body, signed, secret string, age time.Duration) int {
	at := time.Now().Add(-age).Unix()
	mac := hmac.New(sha256.New, []byte(secret))
	mac.Write(fmt.Appendf(nil, "%d.%s", at, signed))
	request, err := http.NewRequest(http.MethodPost, v.base+"/webhooks/stripe", strings.NewReader(body))
	must(v.t, err)
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("Stripe-Signature", fmt.Sprintf("t=%d,v1=%x", at, mac.Sum(nil)))
	return v.read(v.http.Do(request)).status
}

func forgeWebhooks(t *testing.T, s *shop) {
	const secret = "whsec_standin"
	v := s.newVisitor(t)
	order := v.buy("socks", 1)
	paid := `{"object":"event","type":"checkout.session.completed","data":{"object":{"payment_status":"paid",
		"payment_intent":"pi_1","currency":"eur","amount_subtotal":900,"amount_total":900,
		"metadata":{"revision":"1","total":"900","holdfast_order":"` + v.lastOrder(s, "socks").ID + `"}}}}`
	foreign := strings.Replace(paid, "holdfast_order", "invoice", 1)
	free := strings.Replace(paid, `"paid"`, `"no_payment_required"`, 1)
	failed := `{"object":"event","type":"refund.failed","data":{"object":{"id":"re_1","payment_intent":"pi_2"}}}`
	for name, c := range map[string]struct{ got, want int }{
		"another secret":  {v.sendEvent(paid, paid, "whsec_guessed", 0), http.StatusBadRequest},
		"an altered body": {v.sendEvent(paid, foreign, secret, 0), http.StatusBadRequest},
		"an old event":    {v.sendEvent(paid, paid, secret, time.Hour), http.StatusBadRequest},
		"another sale":    {v.sendEvent(foreign, foreign, secret, 0), http.StatusNoContent},
		"no payment":      {v.sendEvent(free, free, secret, 0), http.StatusNoContent},
		"a failed refund": {v.sendEvent(failed, failed, secret, 0), http.StatusNoContent},
	} {
		if c.got != c.want {
			t.Errorf("%s: status %d, want %d", name, c.got, c.want)
		}
	}
	s.awaitOutput(t, "re_1 needs a person")
	v.expectUnpaid(s)
	v.sendEvent(paid, paid, secret, 0)
	v.await(order.path, "Shipped")
}
