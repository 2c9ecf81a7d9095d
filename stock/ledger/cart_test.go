package ledger

import (
	"bytes"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"
	"testing"

	"holdfast/stock"
	"holdfast/stock/balance"
)

// entryNode runs the steps of carts on one shard without faults. TestCarts adds the faults.
type entryNode struct {
	testing.TB
	book  *Book
	apply func(stock.Time, Command) stock.Outcome
	now   stock.Time
}

// quantities maps the SKUs of an order to their units.
type quantities map[string]int64

// changeQty returns the change of a single order.
func changeQty(id stock.OrderID, sku string, revision, qty int64) *BeginChange {
	return &BeginChange{
		Meta: Meta{Key: fmt.Sprint(id, revision, qty)}, Order: id, Revision: revision,
		Plan: Plan{Parts: []stock.WantedPart{{Address: stock.Address{SKU: sku, Number: id.SKU}, Lines: []stock.Wanted{{SKU: sku, Qty: qty}}}}},
	}
}

func newEntryNode(t testing.TB, units quantities) *entryNode {
	n := &entryNode{TB: t, now: 1}
	n.book, n.apply = shard(t)
	for _, sku := range slices.Sorted(maps.Keys(units)) {
		n.want(create(sku, units[sku]), stock.OK)
	}
	return n
}

func (n *entryNode) ledger(sku string) *Ledger { return n.book.byName[sku].ledger }

// send takes a request through admission and the log.
func (n *entryNode) send(r Request) stock.Outcome {
	if l := n.book.Owner(r).Ledger; l != nil {
		if action, out := new(Admission).Admit(l, n.now, &Flight{Req: r}); action == Reply {
			return out
		}
	}
	return n.apply(n.now, r.(Command))
}

func (n *entryNode) want(r Request, code stock.Code) stock.Outcome {
	out := n.send(r)
	if out.Code != code {
		n.Helper()
		n.Fatalf("%T %+v: %v %+v, want %v", r, r, out.Code, out.Detail, code)
	}
	return out
}

// plan is step 1, without the refusals.
func (n *entryNode) plan(lines quantities) (p Plan) {
	for _, sku := range slices.Sorted(maps.Keys(lines)) {
		p.Parts = append(p.Parts, stock.WantedPart{Address: n.ledger(sku).address(), Lines: []stock.Wanted{{SKU: sku, Qty: lines[sku]}}})
	}
	return p
}

func (n *entryNode) placement(user, key string, lines quantities) *BeginPlace {
	p := n.plan(lines)
	p.HoldTTLMS, p.MaxHoldMS = 60_000, 120_000
	return &BeginPlace{Meta: Meta{Key: key}, SKU: p.Parts[0].SKU, User: user, Plan: p}
}

func (n *entryNode) change(id stock.OrderID, revision int64, lines quantities) *BeginChange {
	return &BeginChange{Meta: Meta{Key: fmt.Sprint(id, revision, lines)}, Order: id, Revision: revision, Plan: n.plan(lines)}
}

// run sends a command and the steps that follow it, and returns the outcome of the last decision.
func (n *entryNode) run(c Command) stock.Outcome {
	out := n.send(c)
	if t := out.Transaction; t != nil {
		var votes []stock.Outcome
		for _, voter := range t.Voters {
			votes = append(votes, n.send(NewPrepare(t, voter, nil)))
		}
		out = n.send(NewDecide(t, votes))
	}
	if d := out.Decision; d != nil {
		for _, to := range d.To {
			n.want(NewDelivery(d, to), stock.OK)
		}
		n.want(NewDone(d), stock.OK)
	}
	return out
}

// wantBalances compares "available/held/sold" of all SKUs, also in a copy from a snapshot.
func (n *entryNode) wantBalances(want ...string) {
	n.Helper()
	var snapshot bytes.Buffer
	if _, err := n.book.Cut().WriteTo(&snapshot); err != nil {
		n.Fatal(err)
	}
	restored, err := ReadSnapshot(&snapshot)
	if err != nil || restored.Hash() != n.book.Hash() {
		n.Fatalf("the snapshot restores another state: %v", err)
	}
	var got []string
	restored.Each(func(l *Ledger) {
		got = append(got, fmt.Sprintf("%d/%d/%d", l.balance.Available(), l.balance.Held(), l.balance.Sold()))
	})
	if !slices.Equal(got, want) {
		n.Fatalf("balances %v, want %v", got, want)
	}
}

func TestCartFromPlacementToReturn(t *testing.T) {
	t.Parallel()
	n := newEntryNode(t, quantities{"cap": 5, "shoe": 5, "sock": 1})
	if out := n.run(n.placement("ann", "k", quantities{"cap": 1, "shoe": 1, "sock": 2})); out.Code != stock.Aborted {
		t.Fatalf("a cart with a short line: %v", out.Code)
	}
	n.wantBalances("5/0/0", "5/0/0", "1/0/0")

	placement := n.placement("ann", "k", quantities{"cap": 1, "shoe": 2})
	n.want(placement, stock.OK)
	n.wantBalances("4/1/0", "5/0/0", "1/0/0")
	id := n.run(placement).Order.ID // The duplicate joins the transaction.
	n.wantBalances("4/1/0", "3/2/0", "1/0/0")

	n.run(n.change(id, 1, quantities{"shoe": 6}))
	n.wantBalances("4/1/0", "3/2/0", "1/0/0")
	n.run(n.change(id, 1, quantities{"shoe": 5, "sock": 1}))
	n.wantBalances("5/0/0", "0/5/0", "0/1/0")

	if out := n.run(&Pay{Order: id, PaymentID: "old", Revision: 1}); out.Refund == nil || out.Refund.Reason != stock.RefundChanged {
		t.Fatalf("a payment for the first revision: %+v", out)
	}
	n.run(&Pay{Order: id, PaymentID: "new", Revision: 2})
	n.wantBalances("5/0/0", "0/0/5", "0/0/1")

	n.run(&Return{Meta: Meta{Key: "r1"}, Order: id, SKU: "shoe", Qty: 2})
	n.wantBalances("5/0/0", "0/0/3", "0/0/1")
	if out := n.run(&Return{Meta: Meta{Key: "r2"}, Order: id, Restock: true}); out.Order.State != stock.StateReturned {
		t.Fatalf("after the return of all lines: %+v", out.Order)
	}
	n.wantBalances("5/0/0", "3/0/0", "1/0/0")
}

// The voters of aborted changes stay in the order until their shards acknowledge.
func TestChangeIsRefusedAtMaxParticipants(t *testing.T) {
	t.Parallel()
	units := quantities{"shoe": 1}
	for i := range stock.MaxParticipants + 1 {
		units[fmt.Sprint("seat", i)] = 1
	}
	n := newEntryNode(t, units)
	id := n.want(order("shoe", "ann", "k", 1), stock.OK).Order.ID
	var decision *stock.Decision
	for i := range stock.MaxParticipants {
		transaction := n.want(n.change(id, 1, quantities{fmt.Sprint("seat", i): 1}), stock.OK).Transaction
		decision = n.want(NewDecide(transaction, nil), stock.Aborted).Decision
	}
	last := n.change(id, 1, quantities{fmt.Sprint("seat", stock.MaxParticipants): 1})
	if bound := n.want(last, stock.Overloaded).Detail.Bound; bound != stock.BoundParticipants || len(decision.To) != stock.MaxParticipants {
		t.Fatalf("bound %q with %d participants", bound, len(decision.To))
	}
	restored(t, n.book)
	n.want(NewDone(decision), stock.OK)
	if out := n.run(last); out.Code != stock.OK {
		t.Errorf("after the acknowledgement: %v", out.Code)
	}
}

// Two orders with the same packed ID would share a reservation.
func TestPackedIDsOfDifferentOrdersDiffer(t *testing.T) {
	seen := map[packedID]stock.OrderID{}
	for _, id := range []stock.OrderID{{}, {Issuer: 1}, {Partition: 1}, {SKU: 1}, {Counter: 1}, {Counter: 1 << 32}} {
		if other, found := seen[packID(id)]; found {
			t.Errorf("%#v and %#v have the same packed ID", id, other)
		}
		seen[packID(id)] = id
	}
}

// BenchmarkCartMemory compares a sold line of a three-line cart with a sold single order.
func BenchmarkCartMemory(b *testing.B) {
	const orders = 50_000
	lines := quantities{"baseball-cap-red": 1, "sneaker-42-white": 1, "tennis-socks-42": 1}
	sell := func(place func(n *entryNode, user, key string) Command) float64 {
		n := newEntryNode(b, quantities{"baseball-cap-red": orders, "sneaker-42-white": orders, "tennis-socks-42": orders})
		n.book.SetJournalLimit(changeChunkSize)
		before := heap()
		for i := range orders {
			n.now = 1_700_000_000_000 + stock.Time(i)
			user := fmt.Sprintf("user-%08d", i)
			id := n.run(place(n, user, fmt.Sprintf("key-%08d", i))).Order.ID
			n.run(&Confirm{Order: id, PaymentID: fmt.Sprintf("pay-%08d", i)})
		}
		taken := heap() - before
		runtime.KeepAlive(n)
		return float64(taken) / orders
	}
	for b.Loop() {
		single := sell(func(_ *entryNode, user, key string) Command { return order("sneaker-42-white", user, key, 1) })
		line := sell(func(n *entryNode, user, key string) Command { return n.placement(user, key, lines) }) / float64(len(lines))
		b.ReportMetric(single, "B/order")
		b.ReportMetric(line, "B/line")
		b.ReportMetric(line/single, "ratio")
		if line > 3*single {
			b.Errorf("a sold line takes %.0f bytes, more than 3 times the %.0f of a single order", line, single)
		}
	}
}

func TestChangeByRevision(t *testing.T) {
	t.Parallel()
	n := newEntryNode(t, quantities{"shoe": 10})
	placement := order("shoe", "ann", "k", 3)
	id := n.want(placement, stock.OK).Order.ID
	wantOrder := func(o *stock.Order, qty, revision int64) {
		t.Helper()
		if o.ID != id || o.Qty != qty || o.Revision() != revision {
			t.Fatalf("%+v %+v, want %d units in revision %d", o, o.Cart, qty, revision)
		}
	}
	toSeven := n.change(id, 1, quantities{"shoe": 7})
	wantOrder(n.want(toSeven, stock.OK).Order, 7, 2)
	wantOrder(n.want(toSeven, stock.OK).Order, 7, 2)
	n.wantBalances("3/7/0")

	if d := n.want(n.change(id, 2, quantities{"shoe": 11}), stock.InsufficientStock).Detail; d.Available != 3 || d.SKU != "shoe" {
		t.Errorf("11 of 10 units: %+v", d)
	}
	wantOrder(n.want(&GetOrder{Order: id}, stock.OK).Order, 7, 2)
	n.wantBalances("3/7/0")

	toTen := n.change(id, 2, quantities{"shoe": 10})
	n.want(&Check{SKU: "shoe", Ask: Ask{Order: id, User: "ann", Lines: toTen.Plan.Parts[0].Lines}}, stock.OK)
	wantOrder(n.want(toTen, stock.OK).Order, 10, 3)
	wantOrder(n.want(n.change(id, 3, quantities{"shoe": 2}), stock.OK).Order, 2, 4)
	for _, old := range []Command{toSeven, toTen} {
		for _, out := range []stock.Outcome{n.send(old), n.apply(n.now, old)} {
			if out.Code != stock.RevisionMismatch || out.Detail.Revision != 4 {
				t.Errorf("the duplicate %+v: %v %+v", old, out.Code, out.Detail)
			}
		}
	}
	wantOrder(n.want(placement, stock.OK).Order, 3, 1)
	wantOrder(n.want(&GetOrder{Order: id}, stock.OK).Order, 2, 4)
	n.wantBalances("8/2/0")
}

func TestReservationsOfRemovedAndAddedLines(t *testing.T) {
	n := newEntryNode(t, quantities{"cap": 5, "hat": 5})
	id := n.run(n.placement("ann", "k", quantities{"cap": 1, "hat": 1})).Order.ID
	n.now += 1000
	n.want(create("new", 5), stock.OK)
	n.run(n.change(id, 1, quantities{"cap": 1, "new": 1}))
	n.run(&Cancel{Order: id})
	for sku, want := range map[string]int{"hat": 0, "new": 1} {
		l := n.ledger(sku)
		listed := n.want(&ListOrders{SKU: sku, User: "ann", Limit: 9}, stock.OK).Page.Orders
		if len(l.Orders()) != 0 || len(l.Reservations()) != want || len(listed) != want {
			t.Errorf("%s has the orders %v and the reservations %v, and lists %v", sku, l.Orders(), l.Reservations(), listed)
		}
	}
}

func TestPageOfLargeCartsEndsEarly(t *testing.T) {
	t.Parallel()
	units, lines := quantities{}, quantities{}
	for i := range stock.MaxLines {
		sku := fmt.Sprintf("s%03d", i)
		units[sku], lines[sku] = 4, 1
	}
	n := newEntryNode(t, units)
	for i := range 4 {
		n.run(n.placement("ann", fmt.Sprint("k", i), lines))
	}
	first := n.want(&ListOrders{SKU: "s000", User: "ann", Limit: 15}, stock.OK).Page
	rest := n.want(&ListOrders{SKU: "s000", User: "ann", Limit: 15, From: first.Next}, stock.OK).Page
	if len(first.Orders) != 3 || len(rest.Orders) != 1 || rest.Next != 0 {
		t.Errorf("pages of %d and %d carts, want 3 and 1", len(first.Orders), len(rest.Orders))
	}
	if kept := n.ledger("s000").TakeDecided(); len(kept) != 1 {
		t.Errorf("without TakeDecided, the ledger kept %d orders, want that of the last entry", len(kept))
	}
}

func TestPagesOfLargeCartsFitTheirReservation(t *testing.T) {
	t.Parallel()
	const carts = 20
	units, lines := quantities{}, quantities{}
	name := func(i int) string { return fmt.Sprintf("%03d", i) + strings.Repeat("s", stock.MaxNameBytes-3) }
	for i := range stock.MaxLines {
		units[name(i)], lines[name(i)] = carts, 1
	}
	n := newEntryNode(t, units)
	for i := range carts {
		n.run(n.placement("ann", fmt.Sprint("k", i), lines))
	}
	n.want(&Upsert{SKU: name(0), Count: &balance.Count{At: n.now + 1}}, stock.OK)
	for _, q := range []Request{&ListOrders{SKU: name(0), User: "ann", Limit: 1}, &GetShortfall{SKU: name(0)}, &ListOrders{SKU: name(1), User: "ann", Limit: carts}} {
		page := n.want(q, stock.OK).Page
		size := len(stock.Encode((*stock.Codec).Page, page))
		if len(page.Orders) == 0 || len(page.Orders) == carts || size > MaxPageBytes(q) {
			t.Errorf("%T: %d carts in %d bytes, with %d reserved", q, len(page.Orders), size, MaxPageBytes(q))
		}
	}
}

func TestShortfallOmitsCartsWithoutItsUnits(t *testing.T) {
	t.Parallel()
	n := newEntryNode(t, quantities{"cap": 2, "shoe": 2})
	both := quantities{"cap": 1, "shoe": 1}
	holder := n.run(n.placement("ann", "a", both)).Order.ID
	former := n.run(n.placement("bob", "b", both)).Order.ID
	n.run(n.change(former, 1, quantities{"shoe": 1}))
	n.want(&Upsert{SKU: "cap", Count: &balance.Count{At: n.now + 1}}, stock.OK)
	if orders := n.want(&GetShortfall{SKU: "cap"}, stock.OK).Page.Orders; len(orders) != 1 || orders[0].ID != holder {
		t.Errorf("the shortfall lists %+v, want only %v", orders, holder)
	}
}

func TestRestoreSkipsLostRevisions(t *testing.T) {
	t.Parallel()
	n := newEntryNode(t, quantities{"shoe": 10})
	restored := n.want(order("shoe", "ann", "k", 1), stock.OK).Order.ID
	n.apply(n.now, &RaiseEpoch{Epoch: 3, Issuer: 77})
	fresh := n.want(order("shoe", "bob", "l", 1), stock.OK).Order.ID
	n.want(n.change(restored, 1, quantities{"shoe": 5}), stock.OK)
	n.want(n.change(fresh, 1, quantities{"shoe": 2}), stock.OK)
	n.want(&Confirm{Order: restored, PaymentID: "for-a-lost-change", Revision: 2}, stock.RevisionMismatch)
	n.want(n.change(restored, 3_000_001, quantities{"shoe": 4}), stock.OK)
	n.want(&Confirm{Order: restored, PaymentID: "p", Revision: 3_000_002}, stock.OK)
	n.want(&Confirm{Order: fresh, PaymentID: "q", Revision: 2}, stock.OK)
}

func TestDelayedExtensionKeepsAShortenedHold(t *testing.T) {
	t.Parallel()
	n := newEntryNode(t, quantities{"cap": 5, "shoe": 5, "sock": 1})
	id := n.run(n.placement("ann", "k", quantities{"cap": 1, "shoe": 1})).Order.ID
	delayed := Amend{Meta: Meta{Key: "a", Deadline: 5000}, Order: id, ExpiresAt: 100_000, ByStaff: true}
	retry := delayed
	retry.Retry = true
	n.run(&retry)

	change := n.change(id, 1, quantities{"cap": 1, "shoe": 1, "sock": 1})
	change.Plan.HoldTTLMS, change.Plan.MaxHoldMS = 10_000, 10_000
	short := n.run(change).Order.ExpiresAt
	if got := n.want(&delayed, stock.OK).Order.ExpiresAt; got != short {
		t.Errorf("the delayed copy has moved the deadline from %d to %d", short, got)
	}
	n.wantBalances("4/1/0", "4/1/0", "0/1/0")

	next := delayed
	next.Key = "b"
	if got := n.want(&next, stock.OK).Order.ExpiresAt; got != next.ExpiresAt {
		t.Errorf("a new extension gives the deadline %d, want %d", got, next.ExpiresAt)
	}
}
