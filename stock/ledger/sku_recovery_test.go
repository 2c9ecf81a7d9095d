package ledger

import (
	"math"
	"testing"

	"holdfast/stock"
)

// recoverMuchLater begins a recovery, and lets every deadline and retention pass.
func (w *warehouse) recoverMuchLater() {
	w.do(&Freeze{SKU: "tea", Frozen: true, Recovery: true})
	w.now = w.now.Add(2 * stock.DefaultSoldRetentionMS)
	w.do(&Expire{SKU: "tea"})
	w.do(&FlushSpan{Index: w.index, Last: math.MaxUint32})
}

func (w *warehouse) reopen() *stock.SKU { return w.do(&Freeze{SKU: "tea", Recovery: true}).SKU }

func (w *warehouse) refusesAsFrozen(c Command) {
	w.t.Helper()
	if out := w.try(c); out.Code != stock.Frozen {
		w.t.Errorf("%+v: %v, want frozen", c, out.Code)
	}
}

func TestRecoveryDecidesNothingFinal(t *testing.T) {
	w := newWarehouse(t, 4)
	sold := w.sell(1)
	paid, changed := w.hold(1), w.hold(1)
	w.recoverMuchLater()
	w.has(1, 2, 1, 0)
	w.refusesAsFrozen(&Place{SKU: "tea", User: "bob", Qty: 1})
	w.refusesAsFrozen(&Pay{Order: changed, PaymentID: "q", Revision: 2})
	w.refusesAsFrozen(&Confirm{Order: changed, PaymentID: "q", Revision: 2})
	w.do(&Pay{Order: paid, PaymentID: "p"})
	w.do(&Return{Order: sold, Restock: true})
	w.do(&Place{SKU: "tea", User: "cy", Qty: 2, Ticket: stock.RecoveryTicket()})
	w.has(0, 3, 1, 0)
}

func TestReopeningExtendsEveryHold(t *testing.T) {
	w := newWarehouse(t, 5)
	settings := stock.DefaultSettings()
	settings.ExpiryBatch = 2
	w.do(&SetSettings{Settings: settings})
	for range 5 {
		w.hold(1)
	}
	w.recoverMuchLater()
	w.reopen()
	want := w.now.Add(stock.DefaultHoldTTLMS)
	if out := w.try(&Place{SKU: "tea", User: "bob", Qty: 1}); out.Code != stock.SoldOutPending {
		t.Errorf("an order between two batches: %v", out.Code)
	}
	for len(w.TakeDue(w.now)) > 0 {
		w.do(w.tea.DueCommand(w.now))
	}
	for _, o := range w.tea.Orders() {
		if o.State != stock.StateHeld || o.ExpiresAt != want {
			t.Errorf("%v is %v until %d, want held until %d", o.ID, o.State, o.ExpiresAt, want)
		}
	}
	if at, _ := w.NextDue(); at != want {
		t.Errorf("the leader wakes at %d, want %d", at, want)
	}
}

func TestReopeningKeepsAnOperatorsFreeze(t *testing.T) {
	w := newWarehouse(t, 1)
	w.do(&Freeze{SKU: "tea", Frozen: true})
	w.recoverMuchLater()
	if s := w.reopen(); !s.Frozen || s.Recovering {
		t.Errorf("frozen: %t, recovering: %t", s.Frozen, s.Recovering)
	}
	w.refusesAsFrozen(&Place{SKU: "tea", User: "cy", Qty: 1, Ticket: stock.RecoveryTicket()})
}

// An operator who freezes a SKU, corrects it and unfreezes it must not sell the lost orders' units.
func TestUnfreezeEndsNoRecovery(t *testing.T) {
	w := newWarehouse(t, 1)
	w.do(&Freeze{SKU: "tea", Frozen: true})
	w.recoverMuchLater()
	if s := w.do(&Freeze{SKU: "tea"}).SKU; !s.Frozen || !s.Recovering {
		t.Errorf("frozen: %t, recovering: %t", s.Frozen, s.Recovering)
	}
	w.refusesAsFrozen(&Place{SKU: "tea", User: "cy", Qty: 1})
	w.reopen()
	w.hold(1)
}

func TestRecoveryPostponesLatePaymentsAndDeletion(t *testing.T) {
	w := newWarehouse(t, 2)
	first, second := w.hold(1), w.hold(1)
	w.now = w.now.Add(stock.DefaultHoldTTLMS)
	w.do(&Expire{SKU: "tea"})
	hour := new(int64(3_600_000))
	w.do(&Update{SKU: "tea", Patch: stock.Patch{LatePaymentMS: hour, DeleteAfterMS: hour, ClosesAt: new(w.now)}})
	w.recoverMuchLater()
	if at, wakes := w.tea.NextWake(); wakes {
		t.Errorf("the leader wakes at %d", at)
	}
	w.refusesAsFrozen(w.tea.timedDelete(w.now))
	w.refusesAsFrozen(&Pay{Order: first, PaymentID: "p"})
	w.do(&Pay{Order: first, PaymentID: "p", Recovery: true})
	w.reopen()
	if at, _ := w.NextDue(); at != w.now.Add(stock.DefaultHoldTTLMS) {
		t.Errorf("the deletion is due after %d ms", at-w.now)
	}
	w.do(&Pay{Order: second, PaymentID: "p"})
	w.has(0, 0, 2, 0)
}

func TestPaymentRefusedAfterEvictionStaysRefused(t *testing.T) {
	w := newWarehouse(t, 1)
	id := w.do(&Cancel{Order: w.hold(1)}).Order.ID
	w.now = w.now.Add(stock.DefaultSoldRetentionMS)
	w.do(&FlushSpan{Index: w.index, Last: math.MaxUint32})
	if len(w.tea.Orders()) != 0 {
		t.Fatal("the order is still in memory")
	}
	w.do(&Freeze{SKU: "tea", Frozen: true, Recovery: true})
	pay := &Pay{Meta: Meta{Retry: true}, Order: id, PaymentID: "p"}
	w.refusesAsFrozen(pay)
	w.reopen()
	pay.Retry = false // the delayed first attempt
	w.refusesAsFrozen(pay)
	if w.do(&Pay{Order: id, PaymentID: "p"}).Refund == nil {
		t.Error("a new report of the payment makes no refund due")
	}
}

func TestNewSKUsRecoverUntilTheShardIsReopened(t *testing.T) {
	w := &warehouse{Book: NewBook(), t: t}
	all := make([]stock.Partition, stock.Partitions)
	for p := range all {
		all[p] = stock.Partition(p)
	}
	w.do(&Init{Partitions: all, Settings: stock.DefaultSettings()})
	create := func(name string, want bool) {
		t.Helper()
		w.Book = restored(t, w.Book)
		w.do(&Create{Spec: stock.DefaultSpec(name + "-created")})
		w.do(&Upsert{SKU: name + "-upserted", Stock: new(int64(1))})
		for _, sku := range []string{name + "-created", name + "-upserted"} {
			if s := w.Owner(&GetSKU{SKU: sku}).Ledger.View(); s.Recovering != want || s.Frozen != want {
				t.Errorf("recovering must be %v in %+v", want, s)
			}
		}
	}
	for _, name := range []string{"first", "second"} {
		w.do(&RaiseEpoch{Epoch: w.Epoch() + 1, Issuer: 7})
		create(name+"-restore", true)
		create(stock.ShadowName(name), false)
		w.do(&Reopen{})
		create(name+"-reopening", false)
	}
}
