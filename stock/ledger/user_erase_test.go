package ledger_test

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/stock/stocktest"
)

func TestCatalogueErasureMatchesOracle(t *testing.T) {
	t.Parallel()
	// changed counts the commands that succeeded for an order without a user.
	changed := map[ledger.Kind]int{}
	for seed := range uint64(longtest.Or(600, 200)) {
		steps := stocktest.RandomErasures(seed, 90)
		if diff, _, _ := compareWithOracle(steps, seed%4 == 0, 5); diff != "" {
			t.Fatalf("seed %d: %s", seed, diff)
		}
		oracle := stocktest.NewOracle()
		for _, s := range steps {
			if out, _ := oracle.Apply(s.At, s.Command); out.Order != nil && out.Order.User == "" {
				changed[s.Command.Kind()]++
			}
		}
	}
	for _, kind := range []ledger.Kind{ledger.KindConfirm, ledger.KindPay, ledger.KindCancel, ledger.KindReturn, ledger.KindAmend} {
		if changed[kind] == 0 {
			t.Errorf("vacuous: no %v of an erased user's order", kind)
		}
	}
}

func TestCatalogueErasureReachesHotSKUs(t *testing.T) {
	t.Parallel()
	checkPlacement(t, 20, stocktest.RandomErasures)
}

// erasingShard applies each command in a new log entry.
type erasingShard struct {
	*ledger.Book
	tb testing.TB
}

func newErasingShard(tb testing.TB, skus int) erasingShard {
	s, all := erasingShard{ledger.NewBook(), tb}, make([]stock.Partition, stock.Partitions)
	for i := range all {
		all[i] = stock.Partition(i)
	}
	s.must(stock.OK, &ledger.Init{Partitions: all, Settings: stock.DefaultSettings()})
	for i := range skus {
		spec := stock.DefaultSpec(strconv.Itoa(i))
		spec.Stock, spec.LimitPerUser = stock.MaxStock, 1
		s.must(stock.OK, &ledger.Create{Spec: spec})
	}
	return s
}

func (s erasingShard) must(want stock.Code, c ledger.Command) stock.Outcome {
	out := s.Apply(s.Begin(ledger.Header{Clock: stocktest.Start}, s.Index()+1), c)
	if out.Code != want {
		s.tb.Helper()
		s.tb.Fatalf("%+v: %v, want %v", c, out.Code, want)
	}
	return out
}

func orderBy(user, key string, sku int) *ledger.Place {
	return &ledger.Place{Meta: ledger.Meta{Key: key}, SKU: strconv.Itoa(sku), User: user, Qty: 1}
}

func erasureOf(user, key string) *ledger.EraseUser {
	return &ledger.EraseUser{Meta: ledger.Meta{Key: key, Deadline: stocktest.Start + 1000}, User: user}
}

func (s erasingShard) written(cut *ledger.Cut) []byte {
	var snapshot bytes.Buffer
	if _, err := cut.WriteTo(&snapshot); err != nil {
		s.tb.Fatal(err)
	}
	return snapshot.Bytes()
}

func TestCatalogueErasureLeavesNoName(t *testing.T) {
	t.Parallel()
	name := strings.Repeat("ada", stock.MaxUserBytes/3) // its length takes two bytes
	s := newErasingShard(t, 2)
	for i := range 400 { // several chunks of names
		s.must(stock.OK, orderBy(fmt.Sprintf("%0200d", i), strconv.Itoa(i), 0))
		if i == 200 {
			s.must(stock.OK, orderBy(name, "first", 0))
			s.must(stock.OK, orderBy(name, "first", 1))
		}
	}
	before, want := s.Cut(), s.written(s.Cut())
	s.must(stock.OK, erasureOf(name, "erase"))
	if !bytes.Equal(s.written(before), want) {
		t.Error("the erasure changed an earlier cut (R23)")
	}
	if s.HasUserBytes("adaada") {
		t.Error("a table of users has the name")
	}
	erased := s.Index()
	if mark := s.ErasureMark(erased - 1); mark != nil {
		t.Errorf("%+v before the erasure is flushed", mark)
	}
	s.must(stock.OK, &ledger.FlushSpan{Index: erased - 1})
	if got := s.Changes(ledger.Span{Since: erased - 1, Limit: 1}).Erasures; !slices.Equal(got, []stock.Erasure{{User: name, Index: erased}}) {
		t.Errorf("storage gets %+v", got)
	}
	if got := s.Changes(ledger.Span{Since: erased, Limit: 1}).Erasures; got != nil {
		t.Errorf("storage gets %+v again", got)
	}
	s.must(stock.OK, s.ErasureMark(erased))
	if bytes.Contains(s.written(s.Cut()), []byte("adaada")) {
		t.Error("the snapshot has the name")
	}
}

func TestCatalogueErasureSparesLaterOrders(t *testing.T) {
	t.Parallel()
	s := newErasingShard(t, 1)
	s.must(stock.OK, orderBy("ada", "first", 0))
	s.must(stock.LimitExceeded, orderBy("ada", "second", 0))
	s.must(stock.OK, erasureOf("ada", "erase"))
	s.must(stock.IdempotencyKeyReused, orderBy("ada", "first", 0))
	s.must(stock.OK, orderBy("ada", "second", 0))
	s.must(stock.OK, erasureOf("ada", "erase")) // a delayed copy
	s.must(stock.LimitExceeded, orderBy("ada", "third", 0))
}

func TestCatalogueErasureReachesDeletedSKUs(t *testing.T) {
	t.Parallel()
	s := newErasingShard(t, 1)
	id := s.must(stock.OK, orderBy("ada@example.com", "first", 0)).Order.ID
	s.must(stock.OK, &ledger.Cancel{Order: id})
	s.must(stock.OK, &ledger.Freeze{SKU: "0", Frozen: true})
	s.must(stock.OK, &ledger.Delete{SKU: "0"})
	s.must(stock.OK, erasureOf("ada@example.com", "erase"))
	s.must(stock.OK, s.ErasureMark(s.Index()))
	if bytes.Contains(s.written(s.Cut()), []byte("ada@example.com")) {
		t.Error("the snapshot has the name")
	}
	if out := s.must(stock.OK, &ledger.Pay{Order: id, PaymentID: "late"}); out.Order.User != "" || out.Refund == nil {
		t.Errorf("a late payment gets %+v and %+v", out.Order, out.Refund)
	}
}

func TestCatalogueErasureReportsItsMatches(t *testing.T) {
	t.Parallel()
	s := newErasingShard(t, 3)
	s.must(stock.OK, &ledger.Cancel{Order: s.must(stock.OK, orderBy("ada", "first", 0)).Order.ID})
	s.must(stock.OK, orderBy("ada", "second", 0))
	s.must(stock.OK, orderBy("ada", "third", 1))
	s.must(stock.OK, orderBy("bob", "other", 2))
	all := stock.Erased{SKUs: 2, Orders: 3, Unpaid: 2}
	for _, c := range []struct {
		name    string
		command *ledger.EraseUser
		want    stock.Erased
	}{
		{"another spelling", erasureOf("Ada", "a"), stock.Erased{}},
		{"the name", erasureOf("ada", "b"), all},
		{"a copy after a leader change", erasureOf("ada", "b"), all},
		{"a second erasure", erasureOf("ada", "c"), stock.Erased{}},
	} {
		if got := *s.must(stock.OK, c.command).Erased; got != c.want {
			t.Errorf("%s: %+v, want %+v", c.name, got, c.want)
		}
	}
}

func TestCatalogueErasureCancelsEntriesAfterASnapshot(t *testing.T) {
	t.Parallel()
	s := newErasingShard(t, 1)
	s.must(stock.OK, &ledger.Adjust{Meta: ledger.Meta{Key: "none"}, SKU: "0", Delta: -stock.MaxStock})
	s.must(stock.OK, &ledger.Update{SKU: "0", Patch: stock.Patch{ClosesAt: new(stocktest.Start.Add(1000))}})
	for _, user := range []string{"ada", "bob"} {
		c := orderBy(user, user, 0)
		c.Options = &ledger.PlaceOptions{Waitlist: true}
		s.must(stock.OK, c)
	}
	s.must(stock.OK, &ledger.Adjust{Meta: ledger.Meta{Key: "one"}, SKU: "0", Delta: 1})
	s.must(stock.OK, erasureOf("ada", "erase"))
	loaded, err := copyOf(s.Book)
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range []erasingShard{s, {loaded, t}} {
		s.must(stock.OK, &ledger.Expire{SKU: "0"})
		if got := s.Ledger(1).Orders(); got[0].State != stock.StateCancelled || got[1].State != stock.StateHeld {
			t.Errorf("%+v", got)
		}
	}
}

func TestCatalogueErasuresAreBounded(t *testing.T) {
	t.Parallel()
	s := newErasingShard(t, 1)
	s.must(stock.OK, orderBy("ada", "first", 0))
	first := s.Index() + 1
	for i := range ledger.MaxPendingErasures {
		s.must(stock.OK, erasureOf("bob", strconv.Itoa(i)))
	}
	if out := s.must(stock.Overloaded, erasureOf("ada", "erase")); out.Detail.Bound != "max_pending_erasures" {
		t.Errorf("bound %q", out.Detail.Bound)
	}
	s.must(stock.LimitExceeded, orderBy("ada", "second", 0))
	s.must(stock.OK, s.ErasureMark(first))
	s.must(stock.OK, erasureOf("ada", "erase"))
	s.must(stock.OK, orderBy("ada", "second", 0))
}

// BenchmarkErase measures how long an erasure, and the state hash after it, keep a shard busy.
func BenchmarkErase(b *testing.B) {
	for _, size := range []struct{ skus, orders int }{{1, 1_000_000}, {100_000, 0}, {100_000, 100_000}} {
		b.Run(fmt.Sprintf("skus=%d/orders=%d", size.skus, size.orders), func(b *testing.B) {
			s := newErasingShard(b, size.skus)
			for i := range size.orders {
				s.must(stock.OK, orderBy("user-"+strconv.Itoa(i), strconv.Itoa(i), i%size.skus))
			}
			s.Hash()
			for i := 0; b.Loop(); i++ {
				s.must(stock.OK, &ledger.EraseUser{User: "user-" + strconv.Itoa(i)})
				s.must(stock.OK, s.ErasureMark(s.Index()))
				s.Hash()
			}
		})
	}
}
