package ledger_test

import (
	"fmt"
	"math"
	"runtime"
	"slices"
	"strings"
	"testing"

	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/stock/stocktest"
)

var shadowTea = stock.ShadowName("tea")

func TestShadowMatchesOracle(t *testing.T) {
	t.Parallel()
	for seed := range uint64(longtest.Or(400, 80)) {
		if diff, _, _ := compareWithOracle(stocktest.RandomShadows(seed, 150), seed%5 == 0, 5); diff != "" {
			t.Fatalf("seed %d: %s", seed, diff)
		}
	}
	checkPlacement(t, 40, stocktest.RandomShadows)
}

// Without the real SKU and the erasures, nothing at all may leave the shard.
func TestShadowLeavesNoTrace(t *testing.T) {
	t.Parallel()
	for seed := range uint64(100) {
		b := ledger.NewBook()
		b.RecordEvents()
		for _, s := range stocktest.RandomShadows(seed, 150) {
			at := b.Begin(ledger.Header{Clock: s.At.Now}, s.At.Index)
			if s.Command.Kind() == ledger.KindEraseUser || s.Command.Target().SKU == "tea" {
				continue
			}
			b.Apply(at, s.Command)
			if len(b.TakeEvents()) > 0 || b.TakeChangeCount() > 0 || b.Evicted() > 0 || b.TakeTransitions() != (ledger.Transitions{}) {
				t.Fatalf("seed %d: %v has an event, a row or a count", seed, s)
			}
		}
		loaded, err := copyOf(b)
		if err != nil {
			t.Fatal(err)
		}
		if changes := loaded.Changes(ledger.Span{Limit: 100}); changes.Rows() > 0 {
			t.Fatalf("seed %d: the rebuilt journal has %+v", seed, changes)
		}
	}
}

func TestShadowIDsStayWithTheirKind(t *testing.T) {
	t.Parallel()
	s := newDeletionShard(t)
	var ids []stock.OrderID
	var refunds ledger.RefundSKUs
	for _, name := range []string{shadowTea, "tea"} {
		s.create(name)
		id := s.want(stock.OK, &ledger.Place{SKU: name, User: "ada", Qty: 1}).Order.ID
		s.want(stock.OK, &ledger.Cancel{Order: id})
		s.want(stock.OK, &ledger.Pay{Order: id, PaymentID: "p"})
		refunds.Set(s.Ledger(id.SKU).RefundSKU())
		ids = append(ids, id)
	}
	if want := "r" + ids[1].String()[1:]; ids[0].String() != want {
		t.Errorf("the shadow order is %v, want %s", ids[0], want)
	}
	for i, id := range ids {
		if parsed, _ := stock.ParseOrderID(strings.ToUpper(id.String())); parsed != id {
			t.Errorf("%v is parsed as %v", id, parsed)
		}
		if got := refunds.Answer(&ledger.FindRefunds{Shadow: i == 0}).Page.SKUs; len(got) != 1 || got[0].Number != id.SKU {
			t.Errorf("the refunds of the kind of %v are in %+v", id, got)
		}
		other := s.Ledger(ids[1-i].SKU)
		to := stock.Address{SKU: other.Name(), Number: other.Number()}
		s.want(stock.SKUNotFound, &ledger.Prepare{To: to, Ask: ledger.Ask{Order: id, User: "ada", Lines: []stock.Wanted{{Qty: 1}}}, Seq: 1, Until: s.now + 5})
		s.want(stock.OrderNotFound, &ledger.Resolve{Status: stock.Status{Order: id, Seq: 1}, Part: stock.Part{Address: to}})
	}
}

func TestShadowSettingsMustFitTheKind(t *testing.T) {
	t.Parallel()
	s := newDeletionShard(t)
	for _, c := range []struct {
		sku, field string
		patch      stock.Patch
	}{
		{"tea", "shadow_ttl_ms", stock.Patch{ShadowTTLMS: new(int64(1000))}},
		{shadowTea, "shadow_ttl_ms", stock.Patch{ShadowTTLMS: new(int64(999))}},
	} {
		out := s.want(stock.InvalidValue, &ledger.Upsert{SKU: c.sku, Stock: new(int64(1)), Patch: c.patch})
		if out.Detail.Field != c.field {
			t.Errorf("%q: %+v, want the field %s", c.sku, out.Detail, c.field)
		}
	}
}

func TestShadowRehearsalsUseUpNothing(t *testing.T) {
	t.Parallel()
	s := newDeletionShard(t)
	first := ledger.Meta{Key: "delete-0"}
	for i := range 3 * ledger.MaxDeletedPerName {
		l := s.Ledger(s.create(shadowTea).Number)
		if i > 0 {
			s.want(stock.OK, &ledger.Delete{Meta: first, SKU: shadowTea})
		}
		if !s.MayDetach(l) {
			t.Fatalf("rehearsal %d was deleted by a delayed copy, or cannot be hot", i)
		}
		s.want(stock.OK, &ledger.Place{SKU: shadowTea, User: "ada", Qty: 1})
		s.want(stock.OK, &ledger.Delete{Meta: ledger.Meta{Key: fmt.Sprint("delete-", i)}, SKU: shadowTea})
	}
	s.now += 10
	s.want(stock.OK, &ledger.FlushSpan{Last: math.MaxUint32}) // The database has nothing.
	s.Each(func(l *ledger.Ledger) { t.Errorf("ledger %d stays", l.Number()) })
	if number := s.create("tea").Number; number != 1 {
		t.Errorf("the first real SKU has the number %d", number)
	}
}

func TestShadowDeletionPrecedesDueHolds(t *testing.T) {
	t.Parallel()
	s := newDeletionShard(t)
	l := s.Ledger(s.create(shadowTea).Number)
	s.want(stock.OK, &ledger.Place{SKU: shadowTea, User: "ada", Qty: 1})
	end := s.now + stock.DefaultShadowTTLMS
	got := []ledger.Kind{l.DueCommand(end - 1).Kind(), l.DueCommand(end).Kind()}
	if !slices.Equal(got, []ledger.Kind{ledger.KindExpire, ledger.KindDelete}) {
		t.Errorf("around the end of its time, the due commands are %v", got)
	}
}

// The test is not parallel, because it measures the heap.
func TestShadowMemoryIsEstimatedAndFreed(t *testing.T) {
	heap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	for _, padding := range []string{"", strings.Repeat("~", 240)} {
		const orders = 50_000
		s := newDeletionShard(t)
		before := heap()
		l := s.Ledger(s.want(stock.OK, &ledger.Upsert{SKU: shadowTea, Stock: new(int64(orders))}).SKU.Number)
		for i := range orders {
			text := fmt.Sprint(i, padding)
			s.want(stock.OK, &ledger.Place{Meta: ledger.Meta{Key: text}, SKU: shadowTea, User: text, ClientRef: text, Qty: 1})
		}
		used, estimate := heap()-before, l.MemoryBytes()
		s.want(stock.OK, &ledger.Delete{SKU: shadowTea})
		left := heap() - before
		t.Logf("%d bytes used, %d estimated, %d left", used, estimate, left)
		if estimate < used*3/4 || estimate > used*3/2 || left > used/10 || l.MemoryBytes() > used/100 {
			t.Error("the estimate is wrong, or the deletion has kept memory")
		}
		runtime.KeepAlive(s)
	}
}
