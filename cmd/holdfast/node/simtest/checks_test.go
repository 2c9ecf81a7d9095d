package simtest

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/cluster/raftgroup"
	"holdfast/cmd/holdfast/node/historytest"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// script is a hand-written log.
type script struct {
	t   *testing.T
	log []committed
}

// put appends an entry in term 1.
func (s *script) put(clock stock.Time, commands ...ledger.Command) {
	s.t.Helper()
	w := ledger.NewProposalWriter(0)
	w.Reset(ledger.Header{Term: 1})
	for _, c := range commands {
		if err := w.Add(c); err != nil {
			s.t.Fatal(err)
		}
	}
	s.log = append(s.log, committed{index: uint64(len(s.log) + 1), term: 1, data: w.Seal(clock), at: time.Duration(clock) * time.Millisecond})
}

// aSale places four orders for three units.
func aSale(t *testing.T) *script {
	s := &script{t: t}
	owned := make([]stock.Partition, stock.Partitions)
	for i := range owned {
		owned[i] = stock.Partition(i)
	}
	s.put(1000, &ledger.Init{Partitions: owned, Settings: stock.DefaultSettings()}, &ledger.OpenTerm{Term: 1})
	s.put(1001, &ledger.Create{Spec: stock.Spec{SKU: "shoe", Stock: 3, Mode: stock.ModeHold, HoldTTLMS: 1000, MaxQty: 3}})
	for _, key := range []string{"paid", "given-up", "run-out", "late"} {
		s.put(1002, &ledger.Place{Meta: ledger.Meta{Key: key}, SKU: "shoe", User: key, Qty: 1})
	}
	return s
}

// saleFixture is a log with the replies and database rows that belong to it.
type saleFixture struct {
	log    *script
	orders map[string]*stock.Order
	calls  []call
	rows   tables
}

func correctSale(t *testing.T) *saleFixture {
	k := &saleFixture{log: aSale(t), orders: make(map[string]*stock.Order)}
	r := replay{fail: t.Errorf}
	r.run(k.log.log, uint64(len(k.log.log)))
	for _, o := range r.orders {
		k.orders[o.Key] = &o
		k.place(o.Key, stock.Outcome{Code: stock.OK, Order: &o})
	}
	k.place("late", stock.Outcome{Code: stock.SoldOutPending})
	k.log.put(1500, &ledger.Confirm{Order: k.orders["paid"].ID, PaymentID: "p"}, &ledger.Cancel{Order: k.orders["given-up"].ID})
	k.reply(&ledger.Confirm{Order: k.orders["paid"].ID, PaymentID: "p"}, stock.OK)
	k.reply(&ledger.Cancel{Order: k.orders["given-up"].ID}, stock.OK)
	k.log.put(2010, &ledger.Expire{SKU: "shoe"})
	end := replay{fail: t.Errorf}
	end.run(k.log.log, uint64(len(k.log.log)))
	k.rows = end.tables
	return k
}

func (k *saleFixture) place(key string, out stock.Outcome) {
	k.calls = append(k.calls, call{request: &ledger.Place{Meta: ledger.Meta{Key: key}, SKU: "shoe", User: key, Qty: 1}, out: out})
}

func (k *saleFixture) reply(r any, code stock.Code) {
	k.calls = append(k.calls, call{request: r, out: stock.Outcome{Code: code}})
}

var (
	extraOrder = &ledger.Place{Meta: ledger.Meta{Key: "extra"}, SKU: "shoe", User: "extra", Qty: 1}
	extraUnit  = &ledger.Adjust{Meta: ledger.Meta{Key: "extra"}, SKU: "shoe", Delta: 1}
)

// execute appends a command to the log, but gives its client the code as the reply.
func (k *saleFixture) execute(r ledger.Request, code stock.Code) {
	k.log.put(2020, r.(ledger.Command))
	k.reply(r, code)
}

// check returns the findings.
func (k *saleFixture) check() string {
	var found strings.Builder
	r := replay{fail: func(format string, args ...any) { fmt.Fprintf(&found, format+"\n", args...) }}
	r.run(k.log.log, uint64(len(k.log.log)))
	r.checkSale(nil, k.calls)
	r.checkReturnsAndAdjustments(k.calls)
	r.checkDatabase(k.rows)
	return found.String()
}

// Each check detects its violation and accepts a correct history.
func TestChecksFindWrongHistories(t *testing.T) {
	if found := correctSale(t).check(); found != "" {
		t.Fatalf("a correct sale: %s", found)
	}
	for name, c := range map[string]struct {
		wrong func(k *saleFixture)
		found string
	}{
		"an acknowledged order that was lost": {func(k *saleFixture) {
			o := *k.orders["paid"]
			o.ID.Counter = 99
			o.Key = "lost"
			o.User = "lost"
			k.place("lost", stock.Outcome{Code: stock.OK, Order: &o})
		}, "is missing"},
		"an acknowledged payment that was lost": {func(k *saleFixture) {
			k.reply(&ledger.Confirm{Order: k.orders["run-out"].ID, PaymentID: "q"}, stock.OK)
		}, "acknowledged as confirmed"},
		"an acknowledged cancellation that was lost": {func(k *saleFixture) {
			k.reply(&ledger.Cancel{Order: k.orders["run-out"].ID}, stock.OK)
		}, "acknowledged as cancelled"},
		"an acknowledged adjustment that was lost": {func(k *saleFixture) {
			k.reply(&ledger.Adjust{Meta: ledger.Meta{Key: "a"}, SKU: "shoe", Delta: 1}, stock.OK)
		}, "is not in the log"},
		"a paid order that was cancelled": {func(k *saleFixture) {
			k.reply(&ledger.Cancel{Order: k.orders["paid"].ID}, stock.OK)
		}, "confirmed and then cancelled"},
		"a refusal after an acceptance":         {func(k *saleFixture) { k.reply(k.calls[0].request, stock.SoldOut) }, "sold_out"},
		"a refused order that took effect":      {func(k *saleFixture) { k.execute(extraOrder, stock.SoldOut) }, "sold_out"},
		"a failed order that took effect":       {func(k *saleFixture) { k.execute(extraOrder, stock.NoLeader) }, "no_leader"},
		"a refused adjustment that took effect": {func(k *saleFixture) { k.execute(extraUnit, stock.Frozen) }, "took effect"},
		"a failed adjustment that took effect":  {func(k *saleFixture) { k.execute(extraUnit, stock.NoLeader) }, "took effect"},
		"a hold that is released late": {func(k *saleFixture) {
			k.log.log = k.log.log[:len(k.log.log)-1]
			k.log.put(2053, &ledger.Expire{SKU: "shoe"})
		}, "was released 51ms after its deadline"},
		"a leader whose clock is wrong": {func(k *saleFixture) {
			k.log.put(90_000_000, &ledger.Expire{SKU: "shoe"})
			k.log.log[len(k.log.log)-1].at = 3 * time.Second
		}, "ahead of all clocks"},
		"a row that the database lacks": {func(k *saleFixture) { delete(k.rows.orders, k.orders["paid"].ID) }, "2 orders, want 3"},
		"an extra row in the database":  {func(k *saleFixture) { k.rows.orders[stock.OrderID{Counter: 7}] = stock.Order{} }, "4 orders, want 3"},
		"a row in an older state":       {func(k *saleFixture) { k.rows.orders[k.orders["paid"].ID] = *k.orders["paid"] }, "the database has order"},
		"counters of the database that are old": {func(k *saleFixture) {
			sku := k.rows.skus["shoe"]
			sku.Sold, sku.Available = sku.Sold-1, sku.Available+1
			k.rows.skus["shoe"] = sku
		}, "the database has SKU"},
		"a log that ends early": {func(k *saleFixture) { k.log.log[len(k.log.log)-1].index++ }, "the log ends at"},
	} {
		t.Run(name, func(t *testing.T) {
			k := correctSale(t)
			c.wrong(k)
			if found := k.check(); !strings.Contains(found, c.found) {
				t.Errorf("found %q, not %q", found, c.found)
			}
		})
	}
}

// A correct ledger cannot produce these states, so the test passes them to the checks directly.
func TestChecksFindWrongStates(t *testing.T) {
	var found []string
	fail := func(format string, args ...any) { found = append(found, fmt.Sprintf(format, args...)) }
	r := replay{fail: fail}
	r.run(nil, 0)
	want := func(text string) {
		t.Helper()
		if len(found) != 1 || !strings.Contains(found[0], text) {
			t.Errorf("found %q, want %q", found, text)
		}
		found = nil
	}
	r.checkCounters(1, stock.SKU{Spec: stock.Spec{SKU: "shoe", Stock: 3}, Available: 1, Sold: 3})
	want("inconsistent counters")
	r.checkCounters(1, stock.SKU{Spec: stock.Spec{SKU: "shoe", Stock: 3}, Available: -1, Sold: 4})
	want("inconsistent counters")

	r.checkTransition(committed{}, 0, stock.Order{State: stock.StateConfirmed})
	r.checkTransition(committed{}, 0, stock.Order{State: stock.StateExpired})
	want("went from confirmed to expired")
	r.checkTransition(committed{}, 0, stock.Order{ID: stock.OrderID{Counter: 1}, State: stock.StateHeld})
	r.checkTransition(committed{}, 0, stock.Order{ID: stock.OrderID{Counter: 1}, State: stock.StateEntered})
	want("went from held to entered")

	for range 2 {
		r.checkCommand(3, &ledger.Place{Meta: ledger.Meta{Key: "k"}, SKU: "shoe"}, stock.Outcome{Code: stock.OK})
	}
	want("already took effect")

	s := newRaftObserver(fail)
	for _, term := range []uint64{3, 0, 4, 4, 3} {
		s.checkTerm(replicaID{1, 1}, term)
	}
	want("went from term 4 to 3")

	a, b := s.entryHook("n1", 1), s.entryHook("n2", 2)
	a(raftgroup.LogEntry{Index: 1, Term: 1, Data: []byte("x")})
	b(raftgroup.LogEntry{Index: 1, Term: 1, Data: []byte("y")})
	want("applied a different entry 1")
	b(raftgroup.LogEntry{Index: 1, Term: 1, Data: []byte("x")})
	want("applied entry 1 after 1")
}

func TestChecksFindStaleReadsAndIdleRuns(t *testing.T) {
	g := product{Spec: stock.Spec{SKU: "shoe", Stock: 1, Mode: stock.ModeHold}, modeled: true}
	read := call{Op: historytest.Op{Kind: historytest.ReadSKU, SKU: "shoe", Call: 3, Return: 4, Result: historytest.Result{Stock: 1, Available: 1}}}
	placed := call{Op: historytest.Op{
		Kind: historytest.Place, SKU: "shoe", Key: "k", User: "u", Qty: 1, Call: 1, Return: 2, Result: historytest.Result{OrderID: "o", State: "held"},
	}}
	found := 0
	checkLinearizable(func(string, ...any) { found++ }, []product{g}, []call{placed, read})
	if found != 1 {
		t.Errorf("a read of what was sold before: %d findings", found)
	}
	enough := map[string]int{"commands": 60, "leader_changes": 1, "sold_out": 1, "faults": 1, "feed_events": 1, mixedBatches: 1}
	for _, name := range slices.Concat(cartSituations, allocationSituations) {
		enough[name] = 1
	}
	run := stats{virtual: time.Minute, counts: enough}
	if missing := run.missing(); len(missing) > 0 {
		t.Errorf("a sufficient run lacks %q", missing)
	}
	for name := range enough {
		enough[name]--
		if len(run.missing()) != 1 {
			t.Errorf("too few %s went undetected", name)
		}
		enough[name]++
	}
}

// Known Raft leaks and goroutines of other bubbles are ignored.
func TestLeakDetection(t *testing.T) {
	const all = `goroutine 1 [chan receive]:
main.main()

goroutine 7 [chan receive (durable), synctest bubble 3]:
github.com/hashicorp/raft.(*Raft).leaderLoop.func2()

goroutine 8 [chan send (durable), synctest bubble 3]:
github.com/hashicorp/raft.(*Raft).leadershipTransfer(0x2a4f1b950008)

goroutine 11 [select (durable), synctest bubble 3]:
github.com/hashicorp/raft.(*deferError).Error(...)
holdfast/cluster.(*replica).propose.func1()

goroutine 9 [select (durable), synctest bubble 3]:
holdfast/wal.(*Log).commitLoop()

goroutine 10 [select (durable), synctest bubble 31]:
holdfast/wal.(*Log).commitLoop()`
	if leaked := leakedIn("synctest bubble 3", all); len(leaked) != 1 || !strings.HasPrefix(leaked[0], "goroutine 9 ") {
		t.Errorf("leaked: %q", leaked)
	}
	if leaked := leakedIn(bubbleOf("goroutine 10 [select (durable), synctest bubble 31]:\nx"), all); len(leaked) != 1 {
		t.Errorf("leaked: %q", leaked)
	}
}
