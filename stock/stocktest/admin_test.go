package stocktest_test

import (
	"math"
	"testing"

	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/stock/stocktest"
)

func TestCreate(t *testing.T) {
	g := newFixture(t, tea(stock.ModeHold, 5))
	spec := g.o.Counters("tea").Spec
	want := stock.SKU{Spec: spec, Number: 1, Available: 5, CreatedAt: t0, CountedAt: t0, Version: 2}
	if d := stocktest.CompareSKUs(want, g.o.Counters("tea")); d != "" {
		t.Error(d)
	}
	g.buy("a", "u", 2)
	g.update(stock.Patch{MaxQty: new(int64(7))})
	got := g.do(&ledger.Create{Meta: ledger.Meta{Key: "again"}, Spec: spec})
	want.Available = 3
	want.Held = 2
	want.MaxQty = 7
	want.Version = 4
	g.same(got, stock.Outcome{Code: stock.OK, Replayed: true, SKU: &want})

	other := stock.Spec{
		SKU: "tea", Stock: 6, Mode: stock.ModeOnOrder, HoldTTLMS: 1, LimitPerUser: 1, MaxQty: 1, OpensAt: 1, ClosesAt: 2, Hot: true,
	}
	g.refused(g.do(&ledger.Create{Spec: other}), stock.SKUExists, stock.Detail{Differs: []string{
		"stock", "mode", "hold_ttl_ms", "limit_per_user", "max_qty", "opens_at", "closes_at", "hot",
	}})
	spec.MaxQty = 7 // the current spec, not the original
	g.refused(g.do(&ledger.Create{Spec: spec}), stock.SKUExists, stock.Detail{Differs: []string{"max_qty"}})

	other.SKU = "cup"
	g.code(g.do(&ledger.Create{Meta: ledger.Meta{Deadline: t0}, Spec: other}), stock.DeadlineExceeded)
	g.code(g.o.Read(&ledger.GetSKU{SKU: "cup"}), stock.SKUNotFound)
	if got := g.do(&ledger.Create{Spec: other}); got.SKU.Number != 2 {
		t.Errorf("numbers are given in order: %+v", got.SKU)
	}
}

func TestUpdate(t *testing.T) {
	g := newFixture(t, tea(stock.ModeHold, 5))
	id := g.buy("a", "u", 1)
	got := g.do(&ledger.Update{SKU: "tea", Patch: stock.Patch{
		HoldTTLMS: new(int64(1)), LimitPerUser: new(int64(2)), MaxQty: new(int64(3)),
		OpensAt: new(t0), ClosesAt: new(t0 + 9), Hot: new(true),
	}})
	g.same(got, stock.Outcome{Code: stock.OK, SKU: &stock.SKU{
		Spec: stock.Spec{
			SKU: "tea", Stock: 5, Mode: stock.ModeHold, HoldTTLMS: 1, LimitPerUser: 2, MaxQty: 3, OpensAt: t0, ClosesAt: t0 + 9, Hot: true,
		},
		CreatedAt: t0, CountedAt: t0,
		Number: 1, Available: 4, Held: 1, Version: 4,
	}})
	if o := g.order(id); o.ExpiresAt != t0+50 {
		t.Errorf("an order keeps what it was accepted under: %+v", o)
	}
	closes := stock.Detail{Field: "closes_at", Reason: "must be after opens_at"}
	g.refused(g.do(&ledger.Update{SKU: "tea", Patch: stock.Patch{OpensAt: new(t0 + 9)}}), stock.InvalidValue, closes)
	g.refused(g.do(&ledger.Update{SKU: "tea", Patch: stock.Patch{MaxQty: new(int64(1)), ClosesAt: new(t0)}}), stock.InvalidValue, closes)
	if d := stocktest.CompareSKUs(*got.SKU, g.o.Counters("tea")); d != "" {
		t.Errorf("a refused update changed %s", d)
	}
	g.update(stock.Patch{OpensAt: new(stock.Time(0)), ClosesAt: new(stock.Time(1))})
	g.code(g.do(&ledger.Update{SKU: "cup"}), stock.SKUNotFound)
}

func TestGeneratedKeysAreRememberedUntilDeadline(t *testing.T) {
	meta := ledger.Meta{Key: "node", Deadline: t0 + 10}
	cup := tea(stock.ModeHold, 1)
	cup.SKU = "cup"
	settings := stock.DefaultSettings()
	settings.MaxOpenOrders = 0 // refuses every order that would wait
	for name, tc := range map[string]struct {
		c ledger.Command
		// undo reverts c.
		undo ledger.Command
		// done reports whether c is in effect.
		done func(g *fixture) bool
	}{
		"freeze": {
			&ledger.Freeze{Meta: meta, SKU: "tea", Frozen: true}, &ledger.Freeze{SKU: "tea"},
			func(g *fixture) bool { return g.o.Counters("tea").Frozen },
		},
		"update": {
			&ledger.Update{Meta: meta, SKU: "tea", Patch: stock.Patch{MaxQty: new(int64(1))}},
			&ledger.Update{SKU: "tea", Patch: stock.Patch{MaxQty: new(int64(2))}},
			func(g *fixture) bool { return g.o.Counters("tea").MaxQty == 1 },
		},
		"settings": {
			&ledger.SetSettings{Meta: meta, Settings: settings}, &ledger.SetSettings{Settings: stock.DefaultSettings()},
			func(g *fixture) bool {
				return g.fork().Read(&ledger.GetSKU{SKU: "tea"}).Code == stock.OK && overloaded(g)
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			g := newFixture(t, tea(stock.ModeHold, 5))
			first := g.do(tc.c)
			g.code(first, stock.OK)
			if !tc.done(g) {
				t.Fatal("no effect")
			}
			g.code(g.do(tc.undo), stock.OK)
			g.now(t0 + 9)
			g.same(g.do(tc.c), first)
			if tc.done(g) {
				t.Fatal("a late copy took effect")
			}
			g.now(t0 + 10)
			g.code(g.do(tc.c), stock.DeadlineExceeded)
			*tc.c.Head() = ledger.Meta{Key: "node", Deadline: t0 + 20}
			g.code(g.do(tc.c), stock.OK)
			if !tc.done(g) {
				t.Fatal("the key is free again")
			}
		})
	}

	g := newFixture(t, tea(stock.ModeHold, 5))
	first := g.do(&ledger.Create{Meta: meta, Spec: cup})
	g.code(g.do(&ledger.Freeze{SKU: "cup", Frozen: true}), stock.OK)
	g.same(g.do(&ledger.Create{Meta: meta, Spec: cup}), first)
	refusedUpdate := &ledger.Update{
		Meta: ledger.Meta{Key: "no", Deadline: t0 + 10}, SKU: "cup", Patch: stock.Patch{OpensAt: new(t0), ClosesAt: new(t0)},
	}
	no := g.do(refusedUpdate)
	g.code(no, stock.InvalidValue)
	refusedUpdate.Patch = stock.Patch{}
	g.same(g.do(refusedUpdate), no)
}

// overloaded tries a Place on a copy of the fixture.
func overloaded(g *fixture) bool {
	got, _ := g.fork().Apply(g.at, &ledger.Place{Meta: ledger.Meta{Key: "try"}, SKU: "tea", User: "u", Qty: 1})
	return got.Code == stock.Overloaded
}

func TestAdjust(t *testing.T) {
	g := newFixture(t, tea(stock.ModeHold, 5))
	adjust := func(key string, delta int64) stock.Outcome {
		return g.do(&ledger.Adjust{Meta: ledger.Meta{Key: key}, SKU: "tea", Delta: delta, Reason: "count"})
	}
	g.freeze(true) // by an operator: does not stop an adjustment
	first := adjust("a", 2)
	g.code(first, stock.OK)
	if s := first.SKU; s.Stock != 7 || s.Available != 7 || s.Version != g.at.Index {
		t.Errorf("adjusted: %+v", s)
	}
	g.freeze(false)
	g.buy("a", "u", 3) // another key space
	g.refused(adjust("b", -5), stock.InsufficientStock, stock.Detail{Available: 4})
	g.refused(adjust("b", math.MinInt64), stock.InsufficientStock, stock.Detail{Available: 4})
	g.code(adjust("b", -4), stock.OK)
	g.units(0, 3, 0)
	late := &ledger.Adjust{Meta: ledger.Meta{Key: "a", Deadline: t0}, SKU: "tea", Delta: 2, Reason: "count"}
	g.replayed(g.do(late), first)
	late.Key = "c"
	g.code(g.do(late), stock.DeadlineExceeded)
	g.refused(g.do(&ledger.Adjust{Meta: ledger.Meta{Key: "a"}, SKU: "tea", Delta: 1}), stock.IdempotencyKeyReused,
		stock.Detail{Differs: []string{"delta", "reason"}})
	g.code(g.do(&ledger.Adjust{SKU: "cup", Delta: 1}), stock.SKUNotFound)
	overflows := stock.Detail{Field: "delta", Reason: "overflows a counter"}
	g.refused(adjust("d", math.MaxInt64), stock.InvalidValue, overflows)
	g.refused(adjust("d", stock.MaxStock-2), stock.InvalidValue, overflows)
	g.code(adjust("d", stock.MaxStock-3), stock.OK)
}

func TestAdjustReleasesOnlyNeededHolds(t *testing.T) {
	g := newFixture(t, tea(stock.ModeHold, 3))
	a, b := g.buy("a", "u", 1), g.buy("b", "u", 1)
	g.now(t0 + 1)
	g.buy("c", "u", 1)
	g.now(t0 + 50)
	minus := func(key string, n int64) stock.Outcome {
		return g.do(&ledger.Adjust{Meta: ledger.Meta{Key: key}, SKU: "tea", Delta: -n})
	}
	g.code(minus("x", 1), stock.OK)
	if g.order(a).State != stock.StateExpired || g.order(b).State != stock.StateHeld {
		t.Errorf("a %v, b %v", g.order(a).State, g.order(b).State)
	}
	g.refused(minus("y", 2), stock.InsufficientStock, stock.Detail{Available: 1})
	g.units(1, 1, 0)

	open := newFixture(t, tea(stock.ModeOnPayment, 1))
	id := open.buy("a", "u", 1)
	open.now(t0 + 50)
	open.code(open.do(&ledger.Adjust{SKU: "tea", Delta: -2}), stock.InsufficientStock)
	if open.order(id).State != stock.StateOpen {
		t.Error("an open order holds nothing that could be released")
	}
}

func TestBrokenSKURefusesChanges(t *testing.T) {
	g := newFixture(t, tea(stock.ModeHold, 5))
	sold, held := g.buy("a", "u", 1), g.buy("b", "u", 1)
	g.code(g.confirm(sold, "p"), stock.OK)
	g.o.Break("tea")
	was, orders := g.o.Counters("tea"), g.o.Orders()
	g.now(t0 + 1000)
	for _, c := range []ledger.Command{
		&ledger.Place{Meta: ledger.Meta{Key: "c"}, SKU: "tea", User: "u", Qty: 1},
		&ledger.Confirm{Order: held, PaymentID: "p"}, &ledger.Cancel{Order: held},
		&ledger.Return{Order: sold}, &ledger.Fence{Meta: ledger.Meta{Key: "d"}, SKU: "tea"}, &ledger.Adjust{SKU: "tea", Delta: 1},
		&ledger.Freeze{SKU: "tea"}, &ledger.Update{SKU: "tea"},
	} {
		if got := g.do(c); got.Code != stock.Frozen {
			t.Errorf("%T: %v", c, got.Code)
		}
	}
	// Known keys are still replayed.
	g.code(g.place("a", "u", 1), stock.OK)
	g.code(g.confirm(sold, "p"), stock.OK)
	g.refused(g.cancel(sold), stock.InvalidState, stock.Detail{State: stock.StateConfirmed})
	g.do(&ledger.Expire{SKU: "tea"})
	g.do(&ledger.FlushSpan{Index: g.at.Index, Last: math.MaxUint32})
	if d := stocktest.CompareSKUs(was, g.o.Counters("tea")) + stocktest.CompareOrders(orders, g.o.Orders()); d != "" {
		t.Error(d)
	}
}

func TestWrongShard(t *testing.T) {
	o := stocktest.NewOracle()
	here := []stock.Partition{stock.PartitionOf("tea")}
	far := stock.OrderID{Issuer: 1, Partition: stock.PartitionOf("cup"), SKU: 1, Counter: 1}
	o.Apply(stock.Position{Index: 1, Now: t0}, &ledger.Init{Epoch: 1, Issuer: 1, Partitions: here, Settings: stock.DefaultSettings()})
	want := stock.Outcome{Code: stock.InvalidValue, Detail: &stock.Detail{Field: "sku", Reason: "wrong shard"}}
	for _, c := range []ledger.Command{
		&ledger.Place{SKU: "cup"}, &ledger.Fence{SKU: "cup"}, &ledger.Create{Spec: stock.Spec{SKU: "cup"}}, &ledger.Update{SKU: "cup"},
		&ledger.Freeze{SKU: "cup"}, &ledger.Adjust{SKU: "cup"},
		&ledger.Confirm{Order: far}, &ledger.Cancel{Order: far}, &ledger.Return{Order: far},
	} {
		got, _ := o.Apply(stock.Position{Index: 2, Now: t0}, c)
		if d := stocktest.Compare(want, got); d != "" {
			t.Errorf("%T: %s", c, d)
		}
	}
	for _, q := range []ledger.Request{&ledger.GetSKU{SKU: "cup"}, &ledger.GetOutcome{SKU: "cup"}, &ledger.GetOrder{Order: far}} {
		if d := stocktest.Compare(want, o.Read(q)); d != "" {
			t.Errorf("%T: %s", q, d)
		}
	}
	if got := o.Read(&ledger.GetSKU{SKU: "tea"}); got.Code != stock.SKUNotFound {
		t.Error(got.Code)
	}
}

func TestReads(t *testing.T) {
	g := newFixture(t, tea(stock.ModeHold, 5))
	first := g.place("k", "u", 1)
	g.code(g.confirm(first.Order.ID, "p"), stock.OK)
	first.Current = stock.StateConfirmed
	g.same(g.o.Read(&ledger.GetOutcome{SKU: "tea", Key: "k"}), first)
	g.code(g.o.Read(&ledger.GetOutcome{SKU: "tea", Key: "k", Caller: "shop"}), stock.OutcomeNotSeen)
	g.code(g.o.Read(&ledger.GetOutcome{SKU: "cup", Key: "k"}), stock.SKUNotFound)
	if o := g.order(first.Order.ID); o.State != stock.StateConfirmed {
		t.Errorf("current order: %+v", o)
	}
	row := g.o.Counters("tea")
	g.same(g.o.Read(&ledger.GetSKU{SKU: "tea"}), stock.Outcome{Code: stock.OK, SKU: &row})
	g.code(g.o.Read(&ledger.Place{SKU: "tea"}), stock.Internal)
}
