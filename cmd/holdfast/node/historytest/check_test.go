package historytest

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
)

const searchTime = waittest.Patience

// one is a SKU with one unit, which makes wrong histories short.
var one = Spec{SKU: "shoe", Stock: 1}

// script makes the calls sequential.
func script(ops ...Op) []Op {
	for i := range ops {
		ops[i].SKU = "shoe"
		ops[i].Call = int64(10 * (i + 1))
		ops[i].Return = ops[i].Call + 5
		if ops[i].Result.unknown() {
			ops[i].Return = Never
		}
		if ops[i].Kind == Place {
			ops[i].Qty = 1
			if ops[i].User == "" {
				ops[i].User = ops[i].Key
			}
		}
	}
	return ops
}

// Shorthands of scripts: an order's id is its key in capitals.
func held(key string) Op { return ordered(key, "held") }

func ordered(key, state string) Op {
	return Op{Kind: Place, Key: key, Result: Result{OrderID: strings.ToUpper(key), State: state}}
}

func placing(key, code string) Op { return Op{Kind: Place, Key: key, Result: Result{Code: code}} }

func about(k Kind, key, state string) Op {
	o := Op{Kind: k, OrderID: strings.ToUpper(key), Result: Result{OrderID: strings.ToUpper(key), State: state}}
	if state == "confirmed" {
		o.Result.Payment = "p"
	}
	if k == Confirm {
		o.Payment = "p"
	}
	return o
}

func unanswered(k Kind, key string) Op {
	o := about(k, key, "")
	o.Result = Result{Code: Unknown}
	return o
}

func counted(available, held, sold int64) Op {
	return Op{Kind: ReadSKU, Result: Result{Stock: available + held + sold, Available: available, Held: held, Sold: sold}}
}

func at(version uint64, o Op) Op {
	o.Result.Version = version
	return o
}

func fencing(key, state string) Op {
	o := Op{Kind: Fence, Key: key, Result: Result{State: state}}
	if state != Fenced {
		o.Result.OrderID = strings.ToUpper(key)
	}
	return o
}

func replayed(o Op) Op {
	o.Result.Replayed = true
	return o
}

func pending(key string) Op {
	return Op{Kind: Place, Key: key, Result: Result{Code: "sold_out_pending", Held: 1}}
}

func TestLinearizableHistoriesPass(t *testing.T) {
	for name, ops := range map[string][]Op{
		"a sale":                  script(held("a"), pending("b"), about(Confirm, "a", "confirmed"), placing("b", "sold_out"), counted(0, 0, 1)),
		"a cancellation":          script(held("a"), about(Cancel, "a", "cancelled"), held("b"), counted(0, 1, 0)),
		"a key again":             script(held("a"), replayed(held("a")), held("a"), counted(0, 1, 0)),
		"unknown, executed":       script(placing("a", Unknown), pending("b"), counted(0, 1, 0)),
		"unknown, not executed":   script(placing("a", Unknown), held("b"), counted(0, 1, 0)),
		"unknown, executed later": script(placing("a", Unknown), counted(1, 0, 0), counted(0, 1, 0)),
		"unknown, then replayed":  script(placing("a", Unknown), counted(1, 0, 0), replayed(held("a")), counted(0, 1, 0)),
		"unknown, then fenced":    script(placing("a", Unknown), fencing("a", Fenced), held("b"), placing("a", "fenced")),
		"unknown, then refused":   script(held("b"), placing("a", Unknown), pending("a"), about(Cancel, "b", "cancelled"), counted(0, 1, 0)),
		"unknown payment":         script(held("a"), unanswered(Confirm, "a"), about(ReadOrder, "a", "held"), about(ReadOrder, "a", "confirmed")),
		"unknown, never paid":     script(held("a"), unanswered(Confirm, "a"), about(Cancel, "a", "cancelled"), counted(1, 0, 0)),
		"unknown cancellation":    script(held("a"), unanswered(Cancel, "a"), counted(0, 1, 0), held("b"), about(ReadOrder, "a", "cancelled")),
		"unknown, not cancelled":  script(held("a"), unanswered(Cancel, "a"), about(Confirm, "a", "confirmed"), counted(0, 0, 1)),
		"indexes":                 script(at(3, counted(1, 0, 0)), at(4, held("a")), at(4, counted(0, 1, 0)), at(9, about(Cancel, "a", "cancelled")), at(9, counted(1, 0, 0))),
		"an unobserved index":     script(at(3, counted(1, 0, 0)), placing("a", Unknown), at(8, counted(0, 1, 0)), at(8, counted(0, 1, 0))),
		"a missing order":         script(Op{Kind: ReadOrder, OrderID: "Z", Result: Result{Code: "order_not_found"}}, held("a")),
	} {
		if err := Check(one, ops, searchTime); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// Each history violates one guarantee.
func TestWrongHistoriesAreRejected(t *testing.T) {
	other := held("a")
	other.Result.OrderID = "A2"
	for name, ops := range map[string][]Op{
		"oversold":                       script(held("a"), held("b")),
		"oversold, seen in the counters": script(held("a"), Op{Kind: ReadSKU, Result: Result{Stock: 1, Available: -1, Held: 2}}),
		"oversold by one without answer": script(held("a"), placing("b", Unknown), about(ReadOrder, "b", "held"), fencing("b", "held")),
		"a lost order":                   script(held("a"), counted(1, 0, 0)),
		"a lost order, not found":        script(held("a"), Op{Kind: ReadOrder, OrderID: "A", Result: Result{Code: "order_not_found"}}),
		"a lost order, its unit sold":    script(held("a"), held("b"), Op{Kind: ReadOrder, OrderID: "A", Result: Result{Code: "order_not_found"}}),
		"a lost order, its key fenced":   script(held("a"), fencing("a", Fenced)),
		"a stale read of an order":       script(held("a"), about(Confirm, "a", "confirmed"), about(ReadOrder, "a", "held")),
		"a stale read of the counters":   script(held("a"), about(Cancel, "a", "cancelled"), counted(0, 1, 0)),
		"a stale outcome":                script(held("a"), Op{Kind: ReadOutcome, Key: "a", Result: Result{Code: "outcome_not_seen"}}),
		"a stale refusal":                script(held("a"), about(Cancel, "a", "cancelled"), pending("b")),
		"a stale index":                  script(at(4, held("a")), at(6, about(Cancel, "a", "cancelled")), at(5, held("b"))),
		"counters of another index":      script(at(4, held("a")), at(5, counted(0, 1, 0))),
		"one key, two orders":            script(held("a"), about(Cancel, "a", "cancelled"), other),
		"one key, two orders, by replay": script(held("a"), replayed(other)),
		"one key, its units given twice": script(held("a"), about(Cancel, "a", "cancelled"), about(Cancel, "a", "cancelled"), counted(2, -1, 0)),
		"a replay without an original":   script(replayed(held("a"))),
		"undersold":                      script(placing("a", "sold_out")),
		"undersold, with a hold":         script(pending("a")),
		"an effect after a refusal":      script(held("a"), pending("b"), about(Cancel, "a", "cancelled"), counted(0, 1, 0)),
		"an effect after a fence":        script(placing("a", Unknown), fencing("a", Fenced), counted(0, 1, 0)),
		"paid and cancelled":             script(held("a"), about(Confirm, "a", "confirmed"), about(Cancel, "a", "cancelled")),
		"cancelled and paid":             script(held("a"), about(Cancel, "a", "cancelled"), about(Confirm, "a", "confirmed")),
		"a payment without an answer":    script(held("a"), unanswered(Confirm, "a"), about(ReadOrder, "a", "cancelled")),
		"paid without a payment":         script(held("a"), about(ReadOrder, "a", "confirmed")),
		"sold out while one is held":     script(held("a"), placing("b", "sold_out")),
		"an impossible refusal":          script(placing("a", "order_expired")),
		"an observed order disappears":   script(placing("a", Unknown), counted(0, 1, 0), counted(1, 0, 0)),
	} {
		err := Check(one, ops, searchTime)
		if !errors.Is(err, ErrNotLinearizable) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestLimits(t *testing.T) {
	spec := Spec{SKU: "shoe", Stock: 9, LimitPerUser: 1}
	by := func(o Op) Op {
		o.User = "ann"
		return o
	}
	refused := by(Op{Kind: Place, Key: "b", Result: Result{Code: "limit_exceeded", Used: 1}})
	if err := Check(spec, script(by(held("a")), refused, about(Cancel, "a", "cancelled"), by(held("c"))), searchTime); err != nil {
		t.Error(err)
	}
	for name, ops := range map[string][]Op{
		"two of one":           script(by(held("a")), by(held("b"))),
		"refused without need": script(refused),
		"two, one unknown":     script(by(placing("a", Unknown)), counted(8, 1, 0), by(held("b"))),
	} {
		if err := Check(spec, ops, searchTime); !errors.Is(err, ErrNotLinearizable) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestErrorShowsFirstIllegalCall(t *testing.T) {
	err := Check(one, script(held("a"), about(Cancel, "a", "cancelled"), held("b"), held("c")), searchTime)
	want := []string{"3 are explained, 1 are not", "not:           0.000 to     0.000 ms, caller 0: place shoe key c"}
	for _, text := range want {
		if err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("no %q in: %v", text, err)
		}
	}
	if err := Check(Spec{SKU: "shoe", Stock: 1, Mode: "on_payment"}, nil, searchTime); !errors.Is(err, ErrMode) {
		t.Error(err)
	}
}

// The search first gives the unit to a, and only the last call shows that b has it.
func TestCallsWithoutReplyDoNotSlowTheSearch(t *testing.T) {
	for name, keyOf := range map[string]func(int) string{
		"retries of the winner": func(int) string { return "b" },
		"other buyers":          func(i int) string { return fmt.Sprint("k", i) },
	} {
		t.Run(name, func(t *testing.T) {
			ops := []Op{placing("a", Unknown), placing("b", Unknown), placing("c", "sold_out_pending")}
			ops[2].Result.Held = 1
			for i := range 60 {
				ops = append(ops, placing(keyOf(i), Unknown))
			}
			ops = append(ops, Op{Kind: ReadOutcome, Key: "b", Result: Result{OrderID: "B", State: "held"}})
			if err := Check(one, script(ops...), searchTime); err != nil {
				t.Error(err)
			}
		})
	}
}

// Many calls without a reply, followed by impossible counters, make the search exponential.
func TestSearchTimesOut(t *testing.T) {
	var ops []Op
	for i := range 64 {
		ops = append(ops, placing(fmt.Sprint("k", i), Unknown))
	}
	for i := range 20 {
		ops = append(ops, Op{Kind: ReadSKU, Result: Result{Stock: 1000, Available: 1000 - int64(i), Held: int64(i)}})
	}
	ops = append(ops, Op{Kind: ReadSKU, Result: Result{Stock: 1000, Available: 5, Held: 995}})
	if err := Check(Spec{SKU: "shoe", Stock: 1000}, script(ops...), 300*time.Millisecond); !errors.Is(err, ErrTooLong) {
		t.Error(err)
	}
}

// A generated concurrent history with lost replies passes, and fails once one result is corrupted.
func TestConcurrentHistories(t *testing.T) {
	longtest.SkipOutsideGate(t, "searches long histories")
	for seed := range uint64(8) {
		spec := Spec{SKU: "shoe", Stock: 40, Mode: []string{"hold", "on_order"}[seed%2], LimitPerUser: int64(seed % 3)}
		w := newGenerator(spec, seed)
		ops := w.run(1500)
		began := time.Now()
		if err := Check(spec, ops, searchTime); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		t.Logf("seed %d: %d calls in %v", seed, len(ops), time.Since(began))
		if i := w.corrupt(ops); i >= 0 {
			if err := Check(spec, ops, searchTime); !errors.Is(err, ErrNotLinearizable) {
				t.Errorf("seed %d: a wrong answer is explained: %s: %v", seed, &ops[i], err)
			}
		}
	}
}

func TestTrieIsPersistent(t *testing.T) {
	for _, n := range []int{1, 16, 17, 256, 257, 5000} {
		var b, before *trie[int]
		for i := range n {
			before = b
			b = b.with(i, i+1)
		}
		for i := range n {
			if got := b.at(i); got != i+1 {
				t.Fatalf("%d of %d: %d", i, n, got)
			}
		}
		if before.at(n-1) != 0 {
			t.Errorf("%d: a tree was changed", n)
		}
	}
}

func pick[T any](rng *rand.Rand, of []T) T { return of[rng.IntN(len(of))] }

// generator generates concurrent histories from an implementation independent of the model.
type generator struct {
	spec    Spec
	rng     *rand.Rand
	now     int64
	index   uint64 // of the last change
	moved   uint64 // of the last change of the counters
	orders  map[string]*sale
	first   map[string]Result // as placed
	keys    []string
	counter map[string]int64
	used    map[string]int64
}

type sale struct {
	user, state, payment string
	version              uint64
}

func newGenerator(spec Spec, seed uint64) *generator {
	return &generator{
		spec: spec, rng: rand.New(rand.NewPCG(seed, 7)), index: 1, moved: 1, orders: make(map[string]*sale), first: make(map[string]Result),
		counter: map[string]int64{"available": spec.Stock}, used: make(map[string]int64),
	}
}

// run makes overlapping calls and finally resolves the calls without a reply.
func (w *generator) run(n int) (ops []Op) {
	var unknown, settled []string
	for i := range n {
		w.now += int64(1 + w.rng.IntN(20))
		op := w.call(i)
		op.Call, op.Return = w.now-int64(w.rng.IntN(40)), w.now+int64(w.rng.IntN(40))
		if w.rng.IntN(25) == 0 && (op.Kind == Place || op.Kind == Confirm || op.Kind == Cancel) {
			op.Result, op.Return = Result{Code: Unknown}, Never
			if op.Kind == Place {
				unknown = append(unknown, op.Key)
			} else {
				settled = append(settled, strings.ToLower(op.OrderID))
			}
		}
		ops = append(ops, op)
	}
	for _, key := range unknown {
		w.now += 1000
		op := Op{Kind: Fence, SKU: "shoe", Key: key, Call: w.now, Return: w.now + 1, Result: Result{State: Fenced}}
		if w.orders[key] != nil {
			op.Result = w.first[key]
		}
		ops = append(ops, op)
	}
	for _, key := range settled {
		w.now += 1000
		ops = append(ops, Op{Kind: ReadOrder, OrderID: strings.ToUpper(key), Call: w.now, Return: w.now + 1, Result: w.show(key)})
	}
	w.now += 1000
	last := Op{Kind: ReadSKU, SKU: "shoe", Call: w.now, Return: w.now + 1, Result: w.counters()}
	return append(ops, last)
}

func (w *generator) call(i int) Op {
	what := w.rng.IntN(10)
	switch {
	case what == 0:
		return Op{Kind: ReadSKU, SKU: "shoe", Result: w.counters()}
	case what < 5 || len(w.keys) == 0:
		op := Op{Kind: Place, SKU: "shoe", Key: fmt.Sprint("k", i), User: fmt.Sprint("u", w.rng.IntN(40)), Qty: 1 + w.rng.Int64N(2)}
		op.Result = w.place(&op)
		return op
	case what == 5:
		key := pick(w.rng, w.keys)
		return Op{Kind: ReadOrder, OrderID: strings.ToUpper(key), Result: w.show(key)}
	}
	key := pick(w.rng, w.keys)
	op := Op{Kind: Confirm, OrderID: strings.ToUpper(key), Payment: "p"}
	if what < 9 {
		op.Kind, op.Payment = Cancel, ""
	}
	op.Result = w.settle(op.Kind, key)
	return op
}

func (w *generator) counters() Result {
	return Result{Stock: w.spec.Stock, Available: w.counter["available"], Held: w.counter["held"], Sold: w.counter["confirmed"], Version: w.moved}
}

func (w *generator) show(key string) Result {
	o := w.orders[key]
	return Result{OrderID: strings.ToUpper(key), State: o.state, Payment: o.payment, Version: o.version}
}

func (w *generator) move(from, to string, units int64) {
	w.index++
	w.moved = w.index
	w.counter[from] -= units
	w.counter[to] += units
}

func (w *generator) place(op *Op) Result {
	free := w.counter["available"]
	switch {
	case w.spec.LimitPerUser > 0 && w.used[op.User]+op.Qty > w.spec.LimitPerUser:
		return Result{Code: "limit_exceeded", Used: w.used[op.User]}
	case free == 0 && w.counter["held"] == 0:
		return Result{Code: "sold_out"}
	case free == 0:
		return Result{Code: "sold_out_pending", Held: w.counter["held"]}
	case free < op.Qty:
		return Result{Code: "insufficient_stock", Available: free}
	}
	state := "held"
	if w.spec.Mode == "on_order" {
		state = "confirmed"
	}
	w.move("available", state, op.Qty)
	w.used[op.User] += op.Qty
	w.orders[op.Key] = &sale{user: op.User, state: state, version: w.index}
	w.keys = append(w.keys, op.Key)
	w.counter["of "+op.Key] = op.Qty
	w.first[op.Key] = w.show(op.Key)
	return w.first[op.Key]
}

func (w *generator) settle(k Kind, key string) Result {
	o, qty := w.orders[key], w.counter["of "+key]
	switch {
	case k == Cancel && o.state == "held":
		w.move("held", "available", qty)
		w.used[o.user] -= qty
		o.state, o.version = "cancelled", w.index
	case k == Cancel && o.state == "confirmed", k == Confirm && o.state == "cancelled":
		return Result{Code: "invalid_state", State: o.state}
	case k == Confirm && o.state == "held":
		w.move("held", "confirmed", qty)
		o.state = "confirmed"
		o.payment = "p"
		o.version = w.index
	case k == Confirm && o.payment == "":
		w.index++
		o.payment, o.version = "p", w.index
	}
	return w.show(key)
}

// corrupt corrupts one result beyond explanation and returns its position, or -1.
func (w *generator) corrupt(ops []Op) int {
	after := slices.SortedFunc(slices.Values(ops), func(a, b Op) int { return cmp.Compare(a.Call, b.Call) })
	middle := after[len(after)/2].Call
	for i := range ops {
		o := &ops[i]
		if o.Call < middle {
			continue
		}
		if o.Kind == ReadSKU {
			o.Result.Available--
			o.Result.Sold++
			return i
		}
		if o.Kind == Confirm && o.Result.Code == "" {
			o.Result.State, o.Result.Payment = "cancelled", ""
			return i
		}
	}
	return -1
}
