package sale

import "testing"

func TestWrongPaymentsAreDetected(t *testing.T) {
	order, second := Order{Key: "k", SKU: "tea", User: "ann", Qty: 1}, PaymentKey{"1", "second"}
	pay := func(l *Log, payment string, status Status, reason string) {
		l.Reported(Update{Order: order, ID: "1", Step: Pay, Payment: payment}, status, reason)
	}
	for name, c := range map[string]struct {
		change func(*Log, Refunds)
		passes bool
	}{
		"correct": {func(l *Log, _ Refunds) { pay(l, "second", Unknown, ""); pay(l, "second", Accepted, "duplicate") }, true},
		"refund with an unknown outcome": {func(l *Log, r Refunds) {
			pay(l, "third", Unknown, "")
			r[PaymentKey{"1", "third"}] = "duplicate"
		}, true},
		"refund before its payment": {func(l *Log, r Refunds) {
			l.Declined(second)
			l.Refunded(PaymentKey{"1", "third"}, Accepted, "unreported")
			r[PaymentKey{"1", "third"}] = "unreported"
		}, true},
		"lost early refund":     {func(l *Log, _ Refunds) { l.Refunded(PaymentKey{"1", "third"}, Accepted, "unreported") }, false},
		"declined and sold":     {func(l *Log, _ Refunds) { l.Declined(PaymentKey{"1", "late"}) }, false},
		"marked and sold":       {func(l *Log, _ Refunds) { l.Refunded(PaymentKey{"1", "late"}, Accepted, "unreported") }, false},
		"lost refund":           {func(_ *Log, r Refunds) { delete(r, second) }, false},
		"wrong reason":          {func(_ *Log, r Refunds) { r[second] = "too_late" }, false},
		"unreported refund":     {func(_ *Log, r Refunds) { r[PaymentKey{"1", "third"}] = "duplicate" }, false},
		"sold and refunded":     {func(_ *Log, r Refunds) { r[PaymentKey{"1", "late"}] = "sold_out" }, false},
		"changed decision":      {func(l *Log, _ Refunds) { pay(l, "late", Accepted, "sold_out") }, false},
		"two payments accepted": {func(l *Log, _ Refunds) { pay(l, "third", Accepted, "") }, false},
	} {
		l, refunds := NewLog(1), Refunds{second: "duplicate"}
		l.AddSKUs(SKU{Name: "tea", Stock: 1})
		l.Placed(order, Reply{Status: Accepted, ID: "1"})
		l.Updated(Update{Order: order, ID: "1", Step: Expire}, Accepted)
		pay(l, "late", Accepted, "")
		pay(l, "second", Accepted, "duplicate")
		c.change(l, refunds)
		stored := Record{ID: "1", SKU: "tea", User: "ann", Qty: 1, State: "confirmed", Payment: "late"}
		v, err := l.Check(Source{Orders: List([]Record{stored}), Payments: true, Refunds: refunds})
		if err != nil || (v.Err() == nil) != c.passes {
			t.Errorf("%s: %v, %v", name, err, v.Err())
		}
	}
}
