package cart

import (
	"context"
	"slices"
	"testing"
	"time"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// expire waits for an order's deadline. Nothing delivers the expiry before ledgers.recover.
func expire(o *stock.Order) { <-time.After(time.Until(o.ExpiresAt.Std())) }

func paymentOf(o *stock.Order, id string) *ledger.Pay {
	return &ledger.Pay{Meta: ledger.Meta{Caller: shop}, Order: o.ID, PaymentID: id, Revision: o.Revision()}
}

// pay returns the order's state, the reason of the refund, or the code of an undecided payment.
func (w *ledgers) pay(o *stock.Order, id string) string {
	switch out := w.Do(w.request(), paymentOf(o, id)); {
	case out.Refund != nil:
		return "refund " + out.Refund.Reason.String()
	case out.Code == stock.OK:
		return out.Order.State.String()
	default:
		return out.Code.String()
	}
}

func (w *ledgers) wantPayment(o *stock.Order, id, want string) {
	w.t.Helper()
	if got := w.pay(o, id); got != want {
		w.t.Fatalf("the payment got %q, want %q; sent: %s", got, want, w.steps())
	}
}

// expiredCart has an order of the SKUs a and b, which have released its units.
func expiredCart(t *testing.T, test func(w *ledgers, o *stock.Order)) {
	t.Parallel()
	withLedgers(t, "A=9", func(_ *testing.T, w *ledgers) {
		for _, sku := range []string{"a", "b"} {
			w.create(sku+"=x:1,y:1", func(s *stock.Spec) {
				s.LimitPerUser = 1
				s.ClosesAt = stock.TimeOf(time.Now()).Add(s.HoldTTLMS + 30_000)
			})
		}
		o := w.want(w.place("k", "a/x b*all"), "ok a/x=1 b/x=1")
		expire(o)
		w.recover()
		test(w, o)
	})
}

func TestLatePaymentDependsOnEachSKUAlike(t *testing.T) {
	t.Parallel()
	order := func(user, variant string) func(*ledgers, string) {
		return func(w *ledgers, sku string) { w.commit(&ledger.Place{SKU: sku, Variant: variant, User: user, Qty: 1}) }
	}
	for name, c := range map[string]struct {
		meanwhile func(w *ledgers, sku string)
		// last is the result after all freezes and transactions have ended.
		first, last string
	}{
		"another size sold": {order("bob", "y"), "confirmed", "confirmed"},
		"gone":              {order("bob", "x"), "refund sold_out", "refund sold_out"},
		"limit":             {order(buyer, "y"), "refund limit_exceeded", "refund limit_exceeded"},
		"sale ended":        {func(*ledgers, string) { <-time.After(40 * time.Second) }, "confirmed", "confirmed"},
		"too late":          {func(*ledgers, string) { <-time.After(50 * time.Second) }, "refund too_late", "refund too_late"},
		"frozen":            {func(w *ledgers, sku string) { w.commit(&ledger.Freeze{SKU: sku, Frozen: true}) }, "frozen", "confirmed"},
		"erased": {func(w *ledgers, sku string) {
			w.commit(&ledger.EraseUser{Partition: stock.PartitionOf(sku), User: buyer})
		}, "confirmed", "confirmed"},
		"created again": {func(w *ledgers, sku string) {
			w.commit(&ledger.Freeze{SKU: sku, Frozen: true})
			w.want(w.commit(&ledger.Delete{SKU: sku, Purge: true}), "ok")
			w.create(sku+"=x:1", func(*stock.Spec) {})
		}, "refund sold_out", "refund sold_out"},
		"prepared long ago": {func(w *ledgers, sku string) {
			tr := trace{w, w.commit}
			tr.vote(tr.open("A "+sku+"/x"), sku, stock.OK)
			<-time.After(2 * time.Second)
			w.cfg.Random = func(time.Duration) time.Duration { return requestTimeout }
		}, "deadline_exceeded", "confirmed"},
	} {
		for _, sku := range []string{"a", "b"} {
			t.Run(name+" "+sku, func(t *testing.T) {
				expiredCart(t, func(w *ledgers, o *stock.Order) {
					c.meanwhile(w, sku)
					w.wantPayment(o, "p", c.first)
					w.commit(&ledger.Freeze{SKU: sku})
					w.recover()
					w.wantPayment(o, "p", c.last)
				})
			})
		}
	}
}

func TestLatePaymentsAtOnce(t *testing.T) {
	expiredCart(t, func(w *ledgers, o *stock.Order) {
		w.admit(paymentOf(o, "first")) // Its entry node stops.
		w.on("Prepare", w.slow(time.Second))
		results := make(chan string)
		for _, id := range []string{"first", "first", "second"} {
			go func() { results <- id + " " + w.pay(o, id) }()
		}
		got := []string{<-results, <-results, <-results}
		slices.Sort(got)
		if !slices.Equal(got, []string{"first confirmed", "first confirmed", "second refund duplicate"}) {
			w.t.Error(got)
		}
	})
}

func TestOnlyTheSameLatePaymentJoins(t *testing.T) {
	expiredCart(t, func(w *ledgers, o *stock.Order) {
		w.want(w.commit(paymentOf(o, "first")), "ok")
		w.want(w.commit(paymentOf(o, "second")), "busy")
		w.takes(0, func() { w.wantPayment(o, "first", "confirmed") })
	})
}

func TestLatePaymentThatIsRefusedMeanwhile(t *testing.T) {
	expiredCart(t, func(w *ledgers, o *stock.Order) {
		for reason, refusal := range map[string]ledger.Command{
			"too_late":   &ledger.Confirm{Order: o.ID, PaymentID: "too_late"},
			"unreported": &ledger.MarkRefunded{Order: o.ID, PaymentID: "unreported"},
		} {
			w.heal()
			w.once("Decide", func(ctx context.Context, r ledger.Request) stock.Outcome {
				w.commit(refusal)
				return w.execute(ctx, r)
			})
			w.wantPayment(o, reason, "refund "+reason)
		}
	})
}

func TestLatePaymentTimesOutUndecided(t *testing.T) {
	expiredCart(t, func(w *ledgers, o *stock.Order) {
		tr := trace{w, w.commit}
		tr.vote(w.commit(paymentOf(o, "p")).Transaction, "b", stock.OK)
		w.recover()
		w.audit()

		overtaken := w.commit(paymentOf(o, "p")).Transaction
		tr.resolve(tr.send(ledger.NewDecide(overtaken, nil), stock.Aborted).Decision, "b")
		tr.vote(overtaken, "b", stock.Outdated)
		w.wantPayment(o, "p", "confirmed")
	})
}

func TestLatePaymentOvertakesTheExpiry(t *testing.T) {
	t.Parallel()
	for waitlist, want := range map[bool]string{false: "confirmed", true: "refund sold_out"} {
		withLedgers(t, "a=1", func(_ *testing.T, w *ledgers) {
			w.create("list=1", closing)
			o := w.place("k", "a list").Order
			if waitlist {
				w.enter("cy", "list", 1, ledger.PlaceOptions{Waitlist: true})
			}
			expire(o)
			w.wantPayment(o, "p", want)
			w.idle()
		})
	}
}

func TestLatePaymentHasTheShortestWindow(t *testing.T) {
	t.Parallel()
	withLedgers(t, "a=9 b=9", func(_ *testing.T, w *ledgers) {
		w.create("strict=9", func(s *stock.Spec) { s.LatePaymentMS = 0 })
		kept := w.change(w.place("kept", "a strict").Order, "a b strict").Order
		removed := w.change(w.place("removed", "a b strict").Order, "a b").Order
		expire(kept)
		w.wantPayment(kept, "p", "refund too_late")
		w.wantPayment(removed, "p", "confirmed")
	})
}

func TestListHasWholeOrders(t *testing.T) {
	t.Parallel()
	withLedgers(t, "a=9 b=9", func(t *testing.T, w *ledgers) {
		w.Do(w.request(), cancelOf(w.place("cancelled", "a b=2").Order))
		w.place("single", "b")
		w.place("held", "a=3 b")
		removed := w.place("removed", "a b").Order
		w.on("Resolve", shardDown)
		w.change(removed, "a")
		list := &ledger.ListOrders{Reader: ledger.Reader{Caller: shop}, SKU: "b", User: buyer, Limit: 9}
		var got []string
		for _, o := range w.Do(w.request(), list).Page.Orders {
			got = append(got, show(stock.Outcome{Code: stock.OK, Order: &o}))
		}
		if !slices.Equal(got, []string{"ok a=3 b=1", "ok b=1", "ok a=1 b=2"}) {
			t.Error(got)
		}
		w.on("GetOrder", shardDown)
		w.want(w.Do(w.request(), list), "no_leader")
	})
}
