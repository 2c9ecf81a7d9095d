package ledger

import (
	"bytes"
	"cmp"
	"fmt"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"

	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
	"holdfast/stock/balance"
)

// withLines gives an order lines, whose quantity defaults to 1.
func withLines(c *Place, lines ...stock.Wanted) *Place {
	lines = slices.Clone(lines)
	for i := range lines {
		lines[i].SKU = c.SKU
		lines[i].Qty = cmp.Or(lines[i].Qty, 1)
	}
	lines, problem := NormalizeLines(lines)
	if problem != "" {
		panic(problem)
	}
	c.SetLines(lines)
	return c
}

func anyLine(qty int64, names ...string) stock.Wanted { return stock.Wanted{AnyOf: names, Qty: qty} }

// hall has the seats c, a and b in the group front, and three units of back. After the test, its
// state must survive a snapshot.
type hall struct{ *room }

func newHall(t *testing.T, change func(*Create)) hall {
	h := hall{&room{t: t}}
	h.book, h.apply = shard(t)
	h.apply(0, &RaiseLevel{Level: stock.Level})
	c := create("tea", 0)
	for _, seat := range []string{"c", "a", "b"} {
		c.Variants = append(c.Variants, stock.VariantSpec{Name: seat, Group: "front", Stock: 1})
	}
	c.Variants = append(c.Variants, stock.VariantSpec{Name: "back", Stock: 3})
	if change != nil {
		change(c)
	}
	if out := h.apply(1, c); out.Code != stock.OK {
		t.Fatalf("%v %+v", out.Code, out.Detail)
	}
	h.ledger = h.book.slots[0].ledger
	t.Cleanup(func() {
		var buf bytes.Buffer
		_, writeErr := h.book.Cut().WriteTo(&buf)
		if _, err := ReadSnapshot(&buf); err != nil || writeErr != nil || h.ledger.Broken() {
			t.Errorf("snapshot: %v, %v; broken: %t", writeErr, err, h.ledger.Broken())
		}
	})
	return h
}

func (h hall) place(lines ...stock.Wanted) *Place {
	h.keys++
	return withLines(order("tea", "ada", fmt.Sprint("k", h.keys), 1), lines...)
}

func (h hall) placeWith(o PlaceOptions, lines ...stock.Wanted) *Place {
	c := h.place(lines...)
	o.Lines = c.Options.orZero().Lines
	c.Options = &o
	return c
}

// change gives an order the one line.
func (h hall) change(o *stock.Order, variant string, qty int64) *BeginChange {
	h.keys++
	part := stock.WantedPart{Address: h.ledger.address(), Lines: []stock.Wanted{{SKU: "tea", Variant: variant, Qty: qty}}}
	return &BeginChange{Meta: Meta{Key: fmt.Sprint("k", h.keys)}, Order: o.ID, Revision: o.Revision(), Plan: Plan{Parts: []stock.WantedPart{part}}}
}

// showLines has each line as variant[ref]=qty[:amount], or a refusal with what it names.
func showLines(out stock.Outcome) string {
	if out.Code != stock.OK {
		d := cmp.Or(out.Detail, new(stock.Detail))
		return strings.Join(strings.Fields(fmt.Sprintln(out.Code, d.Field, d.Variant, d.Ref, strings.Join(d.Differs, ","))), " ")
	}
	var words []string
	for _, line := range out.Order.Lines() {
		words = append(words, strings.TrimSuffix(fmt.Sprintf("%s%s=%d:%v", line.Variant, line.Ref, line.Qty, line.Amount), ":none"))
	}
	for _, line := range cmp.Or(out.Order.Cart, new(stock.Cart)).Dropped {
		words = append(words, fmt.Sprintf("%s%s=%v", line.Variant, line.Ref, line.Code))
	}
	return strings.Join(words, " ")
}

func (h hall) expect(now stock.Time, r Request, want string) stock.Outcome {
	h.t.Helper()
	out := h.do(now, r)
	if got := showLines(out); got != want {
		h.t.Fatalf("got %q (%+v), want %q", got, out.Detail, want)
	}
	return out
}

func TestLinesFitTheStock(t *testing.T) {
	for name, c := range map[string]struct {
		lines []stock.Wanted
		want  string
	}{
		"no variant":             {[]stock.Wanted{{}}, "invalid_value variant"},
		"group as variant":       {[]stock.Wanted{{Variant: "front"}}, "variant_not_found front"},
		"unknown in any_of":      {[]stock.Wanted{anyLine(1, "a", "z")}, "variant_not_found z"},
		"refs share a variant":   {[]stock.Wanted{{Variant: "a", Ref: "X"}, {Variant: "a", Ref: "Y"}}, "insufficient_stock a X"},
		"order of creation":      {[]stock.Wanted{anyLine(1, "front")}, "c=1"},
		"in turn":                {[]stock.Wanted{anyLine(4, "back", "front")}, "back=3 c=1"},
		"named first":            {[]stock.Wanted{anyLine(1, "front"), {Variant: "c"}}, "a=1 c=1"},
		"named leave too few":    {[]stock.Wanted{anyLine(3, "front"), {Variant: "c"}}, "insufficient_stock"},
		"overlap picked once":    {[]stock.Wanted{anyLine(2, "c", "front")}, "a=1 c=1"},
		"overlap counted once":   {[]stock.Wanted{anyLine(4, "c", "front", "front")}, "insufficient_stock"},
		"pick joins named line":  {[]stock.Wanted{anyLine(2, "back"), {Variant: "back"}}, "back=3"},
		"pick at the same price": {[]stock.Wanted{{AnyOf: []string{"back"}, Qty: 2, Amount: stock.AmountOf(20)}, {Variant: "back", Amount: stock.AmountOf(10)}}, "back=3:30"},
		"pick after rounding":    {[]stock.Wanted{{AnyOf: []string{"back"}, Qty: 2, Amount: stock.AmountOf(19)}, {Variant: "back", Amount: stock.AmountOf(10)}}, "back=3:29"},
		"pick at another price":  {[]stock.Wanted{{AnyOf: []string{"back"}, Amount: stock.AmountOf(20)}, {Variant: "back", Amount: stock.AmountOf(10)}}, "invalid_value lines back"},
		"pick without a price":   {[]stock.Wanted{anyLine(1, "back"), {Variant: "back", Amount: stock.AmountOf(0)}}, "invalid_value lines back"},
		"amount by units":        {[]stock.Wanted{{AnyOf: []string{"a", "back"}, Qty: 3, Amount: stock.AmountOf(100)}}, "a=1:33 back=2:67"},
		"max_qty of the sum":     {[]stock.Wanted{anyLine(3, "front"), {Variant: "back", Qty: 3}}, "qty_above_max"},
		"optional served first":  {[]stock.Wanted{anyLine(1, "front"), {Variant: "c", Optional: true}}, "a=1 c=1"},
		"optional yields":        {[]stock.Wanted{anyLine(3, "front"), {Variant: "c", Optional: true}}, "a=1 b=1 c=1 c=insufficient_stock"},
		"optional unknown":       {[]stock.Wanted{{Variant: "a"}, {Variant: "z", Optional: true}}, "a=1 z=variant_not_found"},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHall(t, func(c *Create) { c.Spec.MaxQty = 5 })
			request := h.place(c.lines...)
			first := h.expect(2, request, c.want)
			if held := h.ledger.balance.Held(); held != cmp.Or(first.Order, new(stock.Order)).Qty {
				t.Errorf("%d units are held", held)
			}
			if again := h.apply(3, request); again.Code != first.Code || !reflect.DeepEqual(again.Order, first.Order) {
				t.Errorf("the duplicate got %v %+v, want %+v", again.Code, again.Order, first.Order)
			}
		})
	}
}

func TestLinesAreNormalized(t *testing.T) {
	long := stock.Wanted{SKU: strings.Repeat("s", 128), Variant: strings.Repeat("v", 128), Ref: strings.Repeat("€", 21), Qty: 1, Amount: stock.AmountOf(1)}
	for want, lines := range map[string][]stock.Wanted{
		"twice, with an amount":    {long, long},
		"second line with any_of":  {anyLine(1, "a"), anyLine(1, "b")},
		"either variant or any_of": {{Variant: "a", AnyOf: []string{"b"}, Qty: 1}},
		"overflows":                {{Qty: 1 << 62}, {Ref: "x", Qty: 1 << 62}},
	} {
		if _, got := NormalizeLines(lines); !strings.Contains(got, want) || len(got) > stock.MaxReasonBytes {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	got, _ := NormalizeLines([]stock.Wanted{{Qty: 1, Optional: true}, {Ref: "x", Qty: 1}, {Qty: 2}})
	if !reflect.DeepEqual(got, []stock.Wanted{{Qty: 3}, {Ref: "x", Qty: 1}}) {
		t.Errorf("got %+v", got)
	}
}

func TestLinesOfAPickAreBounded(t *testing.T) {
	h := newHall(t, func(c *Create) {
		c.Spec.MaxQty = 200
		for i := range stock.MaxLines {
			c.Variants = append(c.Variants, stock.VariantSpec{Name: fmt.Sprint(i), Group: "front", Stock: 1})
		}
	})
	h.expect(2, h.place(anyLine(stock.MaxLines, "front"), stock.Wanted{Variant: "back"}), "invalid_value any_of")
	h.want(2, h.place(anyLine(stock.MaxLines, "back", "front"), stock.Wanted{Variant: "back", Qty: 2}), stock.OK)
}

func TestLinesAreKeyedByTheRequest(t *testing.T) {
	h := newHall(t, nil)
	keyed := func(lines ...stock.Wanted) *Place { return withLines(order("tea", "ada", "key", 1), lines...) }
	o := h.expect(2, keyed(anyLine(1, "front")), "c=1").Order
	if o.Cart != nil {
		t.Error("one picked variant has a cart")
	}
	for range 2 {
		h.expect(2, keyed(anyLine(1, "front")), "c=1")
		h.expect(2, keyed(anyLine(1, "c")), "idempotency_key_reused any_of")
		h.expect(2, keyed(stock.Wanted{Variant: "c"}), "idempotency_key_reused variant,any_of")
		h.expect(2, keyed(stock.Wanted{Variant: "c", Ref: "X"}), "idempotency_key_reused lines")
		o = h.expect(2, h.change(o, "back", 2), "back=2").Order
	}
}

func TestLinesAreReturnedInEveryMode(t *testing.T) {
	for _, mode := range []stock.Mode{stock.ModeHold, stock.ModeOnOrder, stock.ModeOnPayment} {
		h := newHall(t, func(c *Create) { c.Spec.Mode = mode })
		const lines = "a=1 back=1:5000 backX=1:1000"
		adult := stock.Wanted{Variant: "back", Amount: stock.AmountOf(5000)}
		child := stock.Wanted{Variant: "back", Ref: "X", Amount: stock.AmountOf(1000)}
		id := h.expect(2, h.place(adult, child, stock.Wanted{Variant: "a"}), lines).Order.ID
		h.expect(3, &Confirm{Order: id, PaymentID: "p"}, lines)
		h.expect(4, &Return{Order: id, SKU: "tea"}, "invalid_value variant")
		h.expect(4, &Return{Order: id, Variant: "back"}, "invalid_value ref")
		h.expect(4, &Return{Order: id, Variant: "a", Ref: new("X")}, "invalid_value ref")
		for _, line := range []stock.Wanted{child, adult, child} {
			c := &Return{Meta: Meta{Key: "r" + line.Ref}, Order: id, Variant: "back", Ref: &line.Ref, Restock: true}
			if got := h.expect(4, c, lines).RefundAmount; got != line.Amount {
				t.Errorf("%v: refunded %v, want %v", mode, got, line.Amount)
			}
		}
		h.expect(4, &Return{Meta: Meta{Key: "r"}, Order: id, Variant: "back", Restock: true}, "idempotency_key_reused ref")
		h.expect(5, h.place(stock.Wanted{Variant: "back", Qty: 3}), "back=3")
		h.expect(5, h.place(stock.Wanted{Variant: "a"}), "sold_out a")
	}
}

func TestLinesArePaidWholeOrNotAtAll(t *testing.T) {
	for mode, now := range map[stock.Mode]stock.Time{stock.ModeOnPayment: 3, stock.ModeHold: 2000} {
		h := newHall(t, func(c *Create) { c.Spec.Mode, c.Spec.LatePaymentMS = mode, 9000 })
		both := h.expect(2, h.place(stock.Wanted{Variant: "a"}, stock.Wanted{Variant: "b"}), "a=1 b=1").Order.ID
		other := h.apply(now, h.place(stock.Wanted{Variant: "b"})).Order.ID
		h.want(now, &Confirm{Order: other, PaymentID: "p"}, stock.OK)
		if h.want(now, &Pay{Order: both, PaymentID: "q"}, stock.OK).Refund == nil || h.ledger.balance.Sold() != 1 {
			t.Errorf("%v: the payment took units", mode)
		}
		h.want(now, &Return{Order: other, Restock: true}, stock.OK)
		if h.want(now, &Pay{Order: both, PaymentID: "r"}, stock.OK).Refund != nil || h.ledger.balance.Sold() != 2 {
			t.Errorf("%v: the payment did not buy both lines", mode)
		}
	}
}

func TestLinesCountAsASumInAWave(t *testing.T) {
	h := newHall(t, func(c *Create) { c.Spec.Waves = stock.WavesOf(stock.Wave{Name: "w", Relative: true, Cap: 2}) })
	h.expect(2, h.placeWith(PlaceOptions{Wave: "w"}, stock.Wanted{Variant: "a"}, anyLine(2, "back")), "wave_sold_out")
	o := h.expect(2, h.placeWith(PlaceOptions{Wave: "w"}, stock.Wanted{Variant: "a"}, stock.Wanted{Variant: "b"}), "a=1 b=1").Order
	o = h.expect(2, h.change(o, "back", 2), "back=2").Order
	o = h.expect(2, h.change(o, "c", 1), "c=1").Order
	o = h.expect(2, h.change(o, "back", 2), "back=2").Order
	h.expect(2, h.change(o, "back", 3), "wave_sold_out")
	h.apply(2, &Freeze{Meta: Meta{Key: "f"}, SKU: "tea", Frozen: true})
	h.expect(2, h.change(o, "a", 1), "frozen")
	h.expect(2, h.change(o, "back", 1), "back=1")
}

func TestLinesLeaveEntriesTheirVariant(t *testing.T) {
	h := newHall(t, func(c *Create) { c.Spec.ClosesAt = 9000 })
	wait := PlaceOptions{Waitlist: true}
	h.expect(2, h.placeWith(wait, anyLine(1, "front")), "invalid_value any_of")
	h.expect(2, h.placeWith(wait, stock.Wanted{Variant: "a"}, stock.Wanted{Variant: "b"}), "invalid_value lines")
	o := h.expect(2, h.place(stock.Wanted{Variant: "back"}), "back=1").Order
	h.expect(2, h.placeWith(wait, stock.Wanted{Variant: "back", Ref: "X", Qty: 3}), "backX=3")
	other := h.expect(2, h.place(anyLine(1, "back", "front")), "c=1").Order
	h.expect(2, h.place(anyLine(3, "back", "front")), "entries_waiting")
	h.expect(2, h.change(other, "back", 1), "entries_waiting back")
	h.want(3, &Cancel{Order: o.ID}, stock.OK)
	h.apply(3, &Expire{SKU: "tea"})
	h.expect(3, h.place(stock.Wanted{Variant: "back"}), "sold_out_pending back")
	h.expect(3, h.placeWith(wait, stock.Wanted{Variant: "back", Ref: "Y"}), "backY=1")
}

func TestLinesOfAWinnerKeepTheirVariant(t *testing.T) {
	h := newHall(t, func(c *Create) {
		c.Spec.Allocation, c.Spec.LimitPerUser = stock.AllocationRaffle, 2
		c.Spec.DrawAt, c.Spec.ClosesAt = 100, 9000
		c.Seed = stock.Hash{1}
	})
	o := h.expect(2, h.place(stock.Wanted{Variant: "back", Qty: 2}), "back=2").Order
	h.apply(100, &Expire{SKU: "tea"})
	h.expect(100, h.change(o, "a", 1), "invalid_value variant")
	h.expect(100, h.change(o, "back", 1), "back=1")
}

func TestLinesAreRefusedWithTheirOwnStock(t *testing.T) {
	h := newHall(t, nil)
	h.want(2, h.place(stock.Wanted{Variant: "back"}), stock.OK)
	first := h.want(3, h.place(anyLine(2, "front")), stock.OK).Order.ID
	h.want(4, h.place(stock.Wanted{Variant: "b"}), stock.OK)
	check := func(line stock.Wanted, held int64, at stock.Time, everyone bool) {
		t.Helper()
		out := h.want(5, h.place(line), stock.SoldOutPending)
		if out.Detail.Held != held || out.Detail.NextReleaseAt != at || out.RefusesEveryone() != everyone {
			t.Errorf("%+v: %+v", line, out.Detail)
		}
	}
	check(stock.Wanted{Variant: "b"}, 1, 1004, false)
	check(anyLine(1, "b", "front"), 3, 1003, false)
	h.want(5, &Confirm{Order: first, PaymentID: "p"}, stock.OK)
	h.want(5, h.place(stock.Wanted{Variant: "back", Qty: 2}), stock.OK)
	check(anyLine(1, "front"), 1, 1004, true)
	// The hold of another variant is due, which must not park the order.
	h.expect(1002, h.place(stock.Wanted{Variant: "b"}), "sold_out_pending b")
	if action, _ := h.admission.Admit(h.ledger, 1004, &Flight{Req: h.place(stock.Wanted{Variant: "b"})}); action != Park {
		t.Errorf("the order for a due hold got action %v", action)
	}
}

func TestLinesWaitForADueHoldBeyondTheBatch(t *testing.T) {
	for _, late := range []bool{false, true} {
		h := newHall(t, func(c *Create) { c.Spec.LatePaymentMS = 9000 })
		settings := stock.DefaultSettings()
		settings.ExpiryBatch = 2
		h.apply(1, &SetSettings{Meta: Meta{Key: "s"}, Settings: settings})
		expired := h.apply(1, h.place(stock.Wanted{Variant: "a"})).Order.ID
		for _, name := range []string{"b", "c", "a"} {
			h.apply(2000, h.place(stock.Wanted{Variant: name}))
		}
		var c Command = h.place(stock.Wanted{Variant: "a"})
		if late {
			c = &Pay{Order: expired, PaymentID: "p"}
		}
		c.Head().Retry, c.Head().Deadline = true, 9000
		h.expect(4000, c, "busy")
		if h.expect(4000, c, "a=1").Refund != nil {
			t.Error("a refund is due")
		}
	}
}

func TestLinesWaitOnlyForTheirPreparedUnits(t *testing.T) {
	h := newHall(t, nil)
	h.want(2, h.place(anyLine(2, "front")), stock.OK)
	ask := Ask{Order: stock.OrderID{SKU: 9, Counter: 1}, User: "bob", Lines: []stock.Wanted{{SKU: "tea", Variant: "b", Qty: 1}}}
	h.want(2, &Prepare{To: h.ledger.address(), Ask: ask, Seq: 1, Until: 5000}, stock.OK)
	h.expect(3, h.place(stock.Wanted{Variant: "a"}), "sold_out_pending a")
	h.expect(3, h.place(stock.Wanted{Variant: "b"}), "busy")
	h.expect(3, h.place(anyLine(1, "front")), "busy")
	h.expect(3, h.place(anyLine(2, "front")), "sold_out_pending")
	h.expect(3, h.place(stock.Wanted{Variant: "back"}, stock.Wanted{Variant: "b", Optional: true}), "busy")
}

func TestLinesArePausedByVariant(t *testing.T) {
	h := newHall(t, func(c *Create) {
		c.Spec.Queue, c.Spec.LimitPerUser = true, 9
		c.Spec.HoldTTLMS = 60_000
	})
	queue := h.ledger.queue.Queue.ID
	h.apply(2, &AdvanceQueue{SKU: "tea", Queue: queue, Size: 1, Close: true, Serving: stock.QueuePosition{Cohort: 1}})
	try := func(now stock.Time, line stock.Wanted, want string) {
		t.Helper()
		c := h.place(line)
		c.Ticket = &stock.Ticket{Queue: queue}
		h.expect(now, c, want)
	}
	try(2, stock.Wanted{Variant: "a", Qty: 2}, "insufficient_stock a")
	try(2, anyLine(2, "b"), "insufficient_stock")
	try(2, stock.Wanted{Variant: "b"}, "b=1")
	try(2, stock.Wanted{Variant: "a"}, "rate_limited")
	try(2, stock.Wanted{Variant: "a", Ref: "X"}, "rate_limited")
	try(2, anyLine(1, "back"), "rate_limited")
	if len(h.admission.queue.refused) != 0 {
		t.Error("a user who has ordered another variant counts as retrying")
	}
	try(2+RetryIntervalMS, stock.Wanted{Variant: "a"}, "a=1")
}

func TestHeapOfASoldOrder(t *testing.T) {
	longtest.SkipOutsideGate(t, "fills three large ledgers")
	// The indexes are then as full as with the million of BenchmarkMemory, and the ledger's fixed
	// buffers add about one byte per order.
	const orders = 125_000
	for _, c := range []struct {
		ledger func() *Ledger
		line   stock.Wanted
		limit  float64
	}{{bigLedger, stock.Wanted{}, 64}, {sizesLedger, stock.Wanted{Variant: "7"}, 72}, {sizesLedger, anyLine(1, "7"), 72}} {
		l := fillLedger(t, c.ledger(), c.line, orders, 1, true, numbered)
		// Freeing the ledger shows its size, without what the runtime has allocated meanwhile.
		runtime.GC() // A sync.Pool keeps its contents for one collection.
		with := heap()
		runtime.KeepAlive(l)
		perOrder := float64(with-heap()) / orders
		t.Logf("%+v: %.1f bytes", c.line, perOrder)
		if perOrder > c.limit || perOrder < c.limit/2 {
			t.Errorf("want %v to %v", c.limit/2, c.limit)
		}
	}
}

func TestOtherVariantsAreNotDecodedOrCollected(t *testing.T) {
	const others = 50
	h := newHall(t, func(c *Create) {
		for i := range others {
			c.Variants = append(c.Variants, stock.VariantSpec{Name: fmt.Sprint("s", i), Stock: 2})
		}
	})
	held := h.want(2, h.place(stock.Wanted{Variant: "a", Ref: "x"}), stock.OK).Order
	h.want(3, &Upsert{SKU: "tea", Variants: []UpsertVariant{{Name: "a", Count: &balance.Count{At: 3}}}}, stock.OK)
	seat, _ := h.ledger.findVariant("a")
	read := func() {
		_, out := (&GetShortfall{SKU: "tea", Variant: "a"}).answer(nil, h.ledger, 4, nil)
		waits := h.ledger.waitsForPrepared(&demand{variant: seat, qty: 1, units: 1}, 4)
		if len(out.Page.Orders) != 1 || waits {
			t.Fatalf("the shortfall has %d orders; an order waits: %t", len(out.Page.Orders), waits)
		}
	}
	alone := testing.AllocsPerRun(20, read)
	for i := range others {
		line := stock.Wanted{SKU: "tea", Variant: fmt.Sprint("s", i), Ref: "x", Qty: 1}
		h.want(4, h.place(line), stock.OK)
		id := stock.OrderID{SKU: held.ID.SKU + 1, Counter: uint64(i + 1)}
		h.want(4, &Prepare{To: h.ledger.address(), Ask: Ask{Order: id, User: "bob", Lines: []stock.Wanted{line}}, Seq: 1, Until: 5000}, stock.OK)
	}
	if got := testing.AllocsPerRun(20, read); got > alone+2 {
		t.Errorf("%v allocations, and %v without the other orders", got, alone)
	}
}
