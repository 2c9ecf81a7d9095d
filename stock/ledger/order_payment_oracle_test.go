package ledger_test

import (
	"cmp"
	"fmt"
	"math"
	"strings"
	"testing"

	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/stock/stocktest"
)

// TestPayments compares random payments, expiries, cancels, changes, returns and their copies with
// the oracle. It checks the promises separately, because the oracle could share a mistake.
func TestPayments(t *testing.T) {
	t.Parallel()
	n := uint64(cmp.Or(*sequences, longtest.Or(10_000, 200)))
	reached := comparePayments(t, *from, n)
	for what := range strings.SplitSeq("confirmed,late,sold_out,limit_exceeded,duplicate,returned,cancelled,too_late,"+
		"unreported,without order,refunded,evicted early,Pay frozen,Pay order_not_found,Pay too_many_refunds,"+
		"MarkRefunded payment_bought_order,Confirm payment_refused,"+
		"Amend ok,Amend hold_above_max,Amend invalid_state,Place hold_above_max", ",") {
		if n >= 2500 && reached[what] < 10 {
			t.Errorf("%s: %d times", what, reached[what])
		}
	}
}

// A fixed, fast subset of TestPayments for the mutants, whose test runs have a timeout.
func TestFirstPaymentSeedsMatchOracle(t *testing.T) { comparePayments(t, 1, 300) }

// comparePayments runs n sequences and counts the cases that they reached.
func comparePayments(t *testing.T, first, n uint64) (reached map[string]int) {
	reached = map[string]int{}
	for seed := first; seed < first+n; seed++ {
		steps := stocktest.RandomPayments(seed, 90)
		diff, _, _ := compareWithOracle(steps, seed%8 == 0, 10)
		diff = cmp.Or(diff, auditPayments(steps, reached))
		if diff != "" {
			t.Fatalf("seed %d: %s\nrun it alone: go test ./stock/ledger -run 'TestPayments$' -args -sequences 1 -from %d", seed, diff, seed)
		}
	}
	return reached
}

func TestPlacementChangesNoPayment(t *testing.T) { checkPlacement(t, 100, stocktest.RandomPayments) }

type paymentKey struct {
	order stock.OrderID
	id    string
}

type refundKey struct {
	paymentKey
	owner string
}

// paymentAudit sees only what clients and storage see.
type paymentAudit struct {
	reached map[string]int
	bought  map[paymentKey]bool // the first result of each payment
	orders  map[stock.OrderID]stock.Order
	refunds map[refundKey]stock.Refund
}

// auditPayments returns the first broken promise, or "". It counts the cases in reached.
func auditPayments(steps []stocktest.Step, reached map[string]int) string {
	a := paymentAudit{reached, map[paymentKey]bool{}, map[stock.OrderID]stock.Order{}, map[refundKey]stock.Refund{}}
	b := ledger.NewBook()
	for i, s := range steps {
		out := b.Apply(b.Begin(ledger.Header{Clock: s.At.Now}, s.At.Index), s.Command)
		reached[strings.TrimPrefix(fmt.Sprintf("%T %v", s.Command, out.Code), "*ledger.")]++
		reached["evicted early"] += int(b.TakeTransitions().EvictedEarly)
		if i%16 == 0 { // makes the journal rebuild itself
			b.Changes(ledger.Span{Since: s.At.Index, Durable: s.At.Index})
		}
		changes := b.Changes(ledger.Span{Since: s.At.Index - 1, Limit: math.MaxInt})
		if why := cmp.Or(a.checkRows(changes), a.checkResult(s.Command, out), checkExpiring(b)); why != "" {
			return fmt.Sprintf("step %d, %v: %s", i, s, why)
		}
	}
	return ""
}

// checkExpiring recomputes the count of expiring holds, which an Amend must keep right.
func checkExpiring(b *ledger.Book) (why string) {
	b.Each(func(l *ledger.Ledger) {
		var want [ledger.ExpiringSeconds]int64
		for _, o := range l.Orders() {
			if i := max(0, o.ExpiresAt/1000-b.Now()/1000); o.State == stock.StateHeld && i < ledger.ExpiringSeconds {
				want[i] += o.Qty
			}
		}
		if got := l.Expiring(b.Now()); got != want {
			why = fmt.Sprintf("expiring units %v, want %v", got, want)
		}
	})
	return why
}

func (a *paymentAudit) checkRows(changes stock.Changes) string {
	for _, o := range changes.Orders {
		a.orders[o.ID] = o
	}
	for _, f := range changes.Refunds {
		a.refunds[refundKey{paymentKey{f.Order, f.PaymentID}, f.Owner}] = f
	}
	for _, s := range changes.SKUs {
		units := map[stock.State]int64{}
		for _, o := range a.orders {
			if o.SKU == s.SKU {
				units[o.State] += o.Qty - o.ReturnedQty
			}
		}
		if held, sold := units[stock.StateHeld], units[stock.StateConfirmed]; held != s.Held || sold != s.Sold || held+sold > s.Stock {
			return fmt.Sprintf("the orders have %d held and %d sold units of %+v", held, sold, s)
		}
	}
	return ""
}

func (a *paymentAudit) checkResult(command ledger.Command, out stock.Outcome) string {
	var key paymentKey
	switch c := command.(type) {
	case *ledger.Pay:
		key = paymentKey{c.Order, c.PaymentID}
	case *ledger.Confirm:
		key = paymentKey{c.Order, c.PaymentID}
	case *ledger.MarkRefunded:
		key = paymentKey{c.Order, c.PaymentID}
	}
	if _, confirm := command.(*ledger.Confirm); (confirm && refusesForGood(out.Code)) || out.Code == stock.TooManyRefunds {
		if a.bought[key] {
			return "the payment bought its order, and was then refused"
		}
		a.bought[key] = false
	}
	if key.id == "" || out.Code != stock.OK {
		return ""
	}
	a.count(out)
	f := out.Refund
	switch before, known := a.bought[key]; {
	case known && before != (f == nil):
		return "the payment has two results"
	case (f == nil) != (a.orders[key.order].PaymentID == key.id):
		return fmt.Sprintf("storage has order %+v", a.orders[key.order])
	case f != nil && a.refunds[refundKey{key, f.Owner}] != *f:
		return fmt.Sprintf("storage has refund %+v, not %+v", a.refunds[refundKey{key, f.Owner}], *f)
	}
	a.bought[key] = f == nil
	return ""
}

func refusesForGood(code stock.Code) bool {
	// InvalidValue is a missing revision, which decides nothing (R48).
	return code.DependsOnState() && !code.Executed() && code != stock.Frozen && code != stock.OrderNotFound && code != stock.InvalidValue
}

func (a *paymentAudit) count(out stock.Outcome) {
	switch f := out.Refund; {
	case f == nil && out.Order.PaidLate():
		a.reached["late"]++
	case f == nil:
		a.reached["confirmed"]++
	case f.Reason == stock.RefundUnreported:
		a.reached["unreported"]++
	case f.RefundedAt != 0:
		a.reached["refunded"]++
	case out.Order == nil:
		a.reached["without order"]++
	default:
		a.reached[f.Reason.String()]++
	}
}
