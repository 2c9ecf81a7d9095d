package ledger

import (
	"slices"
	"strconv"
	"testing"

	"holdfast/stock"
	"holdfast/stock/balance"
	"holdfast/stock/internal/paged"
)

// warehouse is a shard with the SKU "tea", whose log time advances with each command.
type warehouse struct {
	*Book
	t   *testing.T
	tea *Ledger
}

func newWarehouse(t *testing.T, units int64) *warehouse {
	t.Parallel()
	w := &warehouse{Book: NewBook(), t: t}
	w.do(&Init{Partitions: []stock.Partition{stock.PartitionOf("tea")}, Settings: stock.DefaultSettings()})
	w.do(&Upsert{SKU: "tea", Stock: &units, Patch: stock.Patch{MaxQty: new(int64(stock.MaxStock))}})
	w.tea = w.Owner(&GetSKU{SKU: "tea"}).Ledger
	return w
}

func (w *warehouse) try(c Command) stock.Outcome {
	at := w.Begin(Header{Clock: max(w.now, 1000) + 10}, w.index+1)
	if m := c.Head(); m != nil && m.Key == "" {
		m.Key, m.Deadline = strconv.FormatUint(at.Index, 10), at.Now+5000
	}
	return w.Apply(at, c)
}

func (w *warehouse) do(c Command) stock.Outcome {
	w.t.Helper()
	out := w.try(c)
	if out.Code != stock.OK {
		w.t.Fatalf("%+v: %v %+v", c, out.Code, out.Detail)
	}
	return out
}

func (w *warehouse) hold(qty int64) stock.OrderID {
	w.t.Helper()
	return w.do(&Place{SKU: "tea", User: "ada", Qty: qty}).Order.ID
}

func (w *warehouse) sell(qty int64) stock.OrderID {
	w.t.Helper()
	return w.do(&Confirm{Order: w.hold(qty), PaymentID: "p"}).Order.ID
}

// count returns a count from just after the last command.
func (w *warehouse) count(onHand, soldSeen int64) *Upsert {
	return &Upsert{SKU: "tea", Count: &balance.Count{OnHand: onHand, SoldSeen: soldSeen, At: w.now + 1}}
}

func (w *warehouse) has(available, held, sold, shortfall int64) {
	w.t.Helper()
	s := w.tea.View()
	if s.Broken || s.Available != available || s.Held != held || s.Sold != sold || s.Shortfall != shortfall {
		w.t.Fatalf("%+v, want %d available, %d held, %d sold and %d short", s, available, held, sold, shortfall)
	}
}

func TestCountSubtractsUnseenSalesAndHolds(t *testing.T) {
	w := newWarehouse(t, 30)
	w.sell(14)
	w.hold(6)
	first := w.count(80, 10)
	w.do(first)
	w.has(70, 6, 14, 0)

	w.do(&Adjust{SKU: "tea", Delta: 1})
	again := &Upsert{SKU: "tea", Count: &balance.Count{OnHand: 78, SoldSeen: 12, At: first.Count.At}}
	if out := w.do(again); out.Result != stock.Unchanged {
		t.Errorf("the last count again: %v", out.Result)
	}
	beforeAdjustment := &Upsert{SKU: "tea", Count: &balance.Count{OnHand: 80, SoldSeen: 10, At: first.Count.At + 1}}
	if out := w.try(beforeAdjustment); out.Code != stock.StaleCount || out.Detail.CountedAt != w.tea.View().CountedAt {
		t.Errorf("a count from before the adjustment: %+v", out)
	}
	w.has(71, 6, 14, 0)
}

func TestCountAddsUnseenReturns(t *testing.T) {
	w := newWarehouse(t, 30)
	order := w.sell(10)
	w.do(&Return{Order: order, Qty: 1, Restock: true})
	count := w.count(50, 10)
	w.do(&Return{Order: order, Qty: 4, Restock: true})
	returnedAt := w.now
	w.do(&Return{Order: order, Qty: 2})
	if out := w.try(&Upsert{SKU: "tea", Count: count.Count}); out.Code != stock.StaleCount || out.Detail.CountedAt != returnedAt {
		t.Errorf("a count without returned_seen from before a return: %+v", out)
	}
	count.Count.ReturnedSeen = new(int64(6))
	if out := w.try(&Upsert{SKU: "tea", Count: count.Count}); out.Code != stock.InvalidValue {
		t.Errorf("a count that has seen 6 of 5 returns: %+v", out)
	}
	count.Count.ReturnedSeen = new(int64(1))
	w.do(count)
	w.has(54, 0, 3, 0)

	booked := &balance.Count{OnHand: 54, SoldSeen: 10, ReturnedSeen: new(int64(5)), At: count.Count.At}
	if out := w.do(&Upsert{SKU: "tea", Count: booked}); out.Result != stock.Unchanged {
		t.Errorf("the last count again: %v", out.Result)
	}
	w.do(w.count(60, 10))
	w.has(60, 0, 3, 0)
}

func TestReturnedUnitsLowerTheShortfallFirst(t *testing.T) {
	w := newWarehouse(t, 30)
	paid := w.hold(2)
	cancelled := w.hold(2)
	lowered := w.hold(3)
	w.do(w.count(0, 0))
	w.has(0, 7, 0, 7)
	w.do(&Confirm{Order: paid, PaymentID: "p"})
	w.has(0, 5, 2, 7)
	w.do(&Cancel{Order: cancelled})
	w.do(changeQty(lowered, "tea", 1, 2))
	w.do(&Return{Order: paid, Qty: 1})
	w.has(0, 2, 1, 4)
	w.do(&Return{Order: paid, Qty: 1, Restock: true})
	w.do(&Adjust{SKU: "tea", Delta: 2})
	w.has(0, 2, 0, 1)
	if n := w.tea.balance.Unsold(); n != 1 {
		t.Errorf("the waiting room expects %d units, want 1", n)
	}
	w.now += stock.DefaultHoldTTLMS
	w.do(&Expire{SKU: "tea"})
	w.has(1, 0, 0, 0)
}

func TestShortfallWithAvailableUnitsBreaksTheSKU(t *testing.T) {
	w := newWarehouse(t, 30)
	w.tea.damageBalance(func(c *balance.Counters) { c.Shortfall = 1 })
	w.try(&Expire{SKU: "tea"})
	if !w.tea.Broken() {
		t.Error("the SKU is not broken")
	}
}

func TestCountsStopWhenSoldTotalIsFull(t *testing.T) {
	w := newWarehouse(t, stock.MaxStock)
	for range 2 {
		w.do(&Return{Order: w.sell(stock.MaxStock - 1), Restock: true})
	}
	if out := w.try(w.count(5, stock.MaxStock)); out.Code != stock.InvalidValue || w.tea.View().SoldTotal != stock.MaxStock {
		t.Errorf("%v, %+v", out.Code, w.tea.View())
	}
	w.has(stock.MaxStock, 0, 0, 0)
}

func TestUpsertKeepsAnIdleSKUSmall(t *testing.T) {
	w := newWarehouse(t, 30)
	version := w.tea.version
	if out := w.do(w.count(30, 0)); out.Result != stock.Unchanged || out.SKU.Version != version {
		t.Errorf("a count without a difference: %v, %+v", out.Result, out.SKU)
	}
	w.do(&Upsert{SKU: "tea", Patch: stock.Patch{MaxUnpaid: new(int32(1))}, Count: w.count(9, 0).Count})
	if !w.tea.idle() || slices.ContainsFunc(w.tea.outcomes.list, func(r *remembered) bool { return r.Outcome.SKU != nil }) {
		t.Error("the ledger has tables, or remembers a copy of the SKU")
	}
}

// The retry changes nothing, but its first copy is delayed until after another change (R5).
func TestUnchangedRetryGoesThroughTheLog(t *testing.T) {
	w := newWarehouse(t, 30)
	first := &Upsert{Meta: Meta{Key: "item", Deadline: w.now + 5000}, SKU: "tea", Patch: stock.Patch{LimitPerUser: new(int64(0))}}
	retry := *first
	retry.Retry = true
	var a Admission
	if action, out := a.Admit(w.tea, w.now, &Flight{Req: first}); action != Reply || out.Result != stock.Unchanged {
		t.Errorf("a first attempt: %v, %+v", action, out)
	}
	if action, _ := a.Admit(w.tea, w.now, &Flight{Req: &retry}); action != Propose {
		t.Fatalf("a retry: %v", action)
	}
	w.do(&retry)
	w.do(&Update{SKU: "tea", Patch: stock.Patch{LimitPerUser: new(int64(2))}})
	if out := w.do(first); out.Result != stock.Unchanged || out.SKU.LimitPerUser != 2 {
		t.Errorf("the delayed copy: %v, %+v", out.Result, out.SKU)
	}
}

func TestAdmissionReservesTheReductionOfACount(t *testing.T) {
	w := newWarehouse(t, 30)
	var a Admission
	admit := func(c Command) Action {
		action, _ := a.Admit(w.tea, w.now, &Flight{Req: c})
		return action
	}
	got := []Action{
		admit(w.count(1, 0)),
		admit(&Place{Meta: Meta{Key: "a"}, SKU: "tea", User: "ada", Qty: 1}),
		admit(&Place{Meta: Meta{Key: "b"}, SKU: "tea", User: "bob", Qty: 1}),
	}
	if want := []Action{Propose, Propose, Park}; !slices.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}

func TestShortfallListsTheNewestHeldOrders(t *testing.T) {
	w := newWarehouse(t, 10_000)
	var held []stock.OrderID
	for i := range 4 * paged.PageRows {
		if i < MaxShortfallOrders || i == paged.PageRows-1 || i == 3*paged.PageRows {
			held = append(held, w.hold(2))
		} else {
			w.sell(1) // Two pages have no hold.
		}
	}
	slices.Reverse(held)
	for _, c := range []struct {
		shortfall int64
		orders    int
	}{{0, 0}, {1, 1}, {2, 1}, {3, 2}, {5, 3}, {w.tea.balance.Held(), MaxShortfallOrders}} {
		w.do(w.count(w.tea.balance.Held()-c.shortfall, w.tea.balance.Sold()))
		out := w.tea.Read(&GetShortfall{SKU: "tea"})
		same := slices.EqualFunc(out.Page.Orders, held[:c.orders], func(o stock.Order, id stock.OrderID) bool { return o.ID == id })
		if !same || out.SKU.Shortfall != c.shortfall {
			t.Errorf("shortfall %d: got %d and the orders %v", c.shortfall, out.SKU.Shortfall, out.Page.Orders)
		}
	}
}
