package ledger_test

import (
	"bytes"
	"fmt"
	"math"
	"reflect"
	"testing"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// deletionShard has a retention of 100 ms and a sold retention of 1,000 ms.
type deletionShard struct {
	*ledger.Book
	t   *testing.T
	now stock.Time
}

func newDeletionShard(t *testing.T) *deletionShard {
	s := &deletionShard{Book: ledger.NewBook(), t: t, now: 1_000_000}
	settings := stock.DefaultSettings()
	settings.RetentionMS, settings.SoldRetentionMS = 100, 1000
	partitions := []stock.Partition{stock.PartitionOf("tea"), stock.PartitionOf("cup")}
	s.want(stock.OK, &ledger.Init{Partitions: partitions, Settings: settings})
	return s
}

// want gives a client's command a deadline in 10 ms, and a key unless it has one.
func (s *deletionShard) want(code stock.Code, c ledger.Command) stock.Outcome {
	s.t.Helper()
	if m := c.Head(); m != nil {
		m.Deadline = s.now + 10
		if m.Key == "" {
			m.Key = fmt.Sprint("node-", s.Index())
		}
	}
	out := s.Apply(s.Begin(ledger.Header{Clock: s.now}, s.Index()+1), c)
	if out.Code != code {
		s.t.Fatalf("%+v: %v %+v, want %v", c, out.Code, out.Detail, code)
	}
	return out
}

func (s *deletionShard) create(name string) *stock.SKU {
	spec := stock.DefaultSpec(name)
	spec.Stock = 5
	return s.want(stock.OK, &ledger.Create{Spec: spec}).SKU
}

// markAfter lets time pass and applies a flush mark. It reports whether the snapshot has the text.
func (s *deletionShard) markAfter(ms stock.Time, text string) bool {
	s.now += ms
	s.want(stock.OK, &ledger.FlushSpan{Index: s.Index(), Last: math.MaxUint32})
	var snapshot bytes.Buffer
	if _, err := s.Cut().WriteTo(&snapshot); err != nil {
		s.t.Fatal(err)
	}
	return bytes.Contains(snapshot.Bytes(), []byte(text))
}

// sellAndDelete returns a sold and a cancelled order of the deleted SKU.
func (s *deletionShard) sellAndDelete(purge bool) (sold, cancelled stock.OrderID) {
	s.create("tea")
	sold = s.want(stock.OK, &ledger.Place{SKU: "tea", User: "ada@example.com", Qty: 1}).Order.ID
	cancelled = s.want(stock.OK, &ledger.Place{SKU: "tea", User: "bob", Qty: 1}).Order.ID
	s.want(stock.OK, &ledger.Confirm{Order: sold, PaymentID: "p"})
	s.want(stock.OK, &ledger.Cancel{Order: cancelled})
	s.want(stock.OK, &ledger.Freeze{SKU: "tea", Frozen: true})
	s.want(stock.OK, &ledger.Delete{SKU: "tea", Purge: purge})
	return sold, cancelled
}

func TestCatalogueDeletionForgetsInSteps(t *testing.T) {
	t.Parallel()
	s := newDeletionShard(t)
	sold, cancelled := s.sellAndDelete(false)
	if !s.markAfter(99, "ada@example.com") || s.markAfter(1, "ada@example.com") {
		t.Error("the users must leave with the last order, after the retention")
	}
	s.want(stock.OrderNotFound, &ledger.Pay{Order: sold, PaymentID: "p"})
	if !s.markAfter(899, "tea") {
		t.Fatal("the ledger has left before the sold retention")
	}
	if out := s.want(stock.OK, &ledger.Pay{Order: cancelled, PaymentID: "late"}); out.Refund == nil {
		t.Error("a late payment is not due for a refund")
	}
	if !s.markAfter(5000, "tea") {
		t.Fatal("the ledger has left with a refund due")
	}
	s.want(stock.OK, &ledger.MarkRefunded{Order: cancelled, PaymentID: "late"})
	if s.markAfter(1000, "tea") {
		t.Error("the empty ledger stays")
	}
	s.want(stock.OrderNotFound, &ledger.Pay{Order: cancelled, PaymentID: "later"})
	if number := s.create("tea").Number; number != 2 {
		t.Errorf("the successor has the number %d", number)
	}
}

// A node may resend an order until its deadline, which is before that of the deletion.
func TestCatalogueDeletionPurgesAtItsDeadline(t *testing.T) {
	t.Parallel()
	s := newDeletionShard(t)
	s.sellAndDelete(true)
	if !s.markAfter(9, "ada@example.com") || s.markAfter(1, "tea") {
		t.Error("orders and ledger must leave at the deadline of the deletion")
	}
}

// The second refund keeps the ledger in memory after the record of the first has left.
func TestCataloguePurgeRefundsNoPaymentTwice(t *testing.T) {
	t.Parallel()
	s := newDeletionShard(t)
	s.create("tea")
	order := s.want(stock.OK, &ledger.Place{SKU: "tea", User: "ada", Qty: 1}).Order.ID
	s.want(stock.OK, &ledger.Cancel{Order: order})
	s.want(stock.OK, &ledger.Pay{Order: order, PaymentID: "first"})
	s.want(stock.OK, &ledger.Pay{Order: order, PaymentID: "second"})
	s.want(stock.OK, &ledger.MarkRefunded{Order: order, PaymentID: "first"})
	s.want(stock.OK, &ledger.Freeze{SKU: "tea", Frozen: true})
	s.want(stock.OK, &ledger.Delete{SKU: "tea", Purge: true})
	if s.markAfter(10, "first") {
		t.Fatal("the paid refund stays after the purge")
	}
	s.want(stock.OrderNotFound, &ledger.Pay{Order: order, PaymentID: "first"})
	s.want(stock.OK, &ledger.Pay{Order: order, PaymentID: "second"})
	s.want(stock.OK, &ledger.MarkRefunded{Order: order, PaymentID: "second"})
	if s.markAfter(1, "tea") {
		t.Error("the empty ledger stays")
	}
}

func TestCatalogueDeletionsOfANameAreBounded(t *testing.T) {
	t.Parallel()
	s := newDeletionShard(t)
	for range ledger.MaxDeletedPerName {
		s.create("tea")
		s.want(stock.OK, &ledger.Delete{SKU: "tea"})
	}
	s.create("tea")
	if out := s.want(stock.Overloaded, &ledger.Delete{SKU: "tea"}); out.Detail.Bound != "max_deleted_per_name" {
		t.Errorf("%+v", out.Detail)
	}
	s.create("cup")
	s.want(stock.OK, &ledger.Delete{SKU: "cup"})
	s.now += 10 // The ledgers stay, but have no keys.
	s.want(stock.OK, &ledger.Delete{SKU: "tea"})
}

func TestCatalogueDeletionVoidsTickets(t *testing.T) {
	t.Parallel()
	s := newDeletionShard(t)
	open := func() *stock.Ticket {
		spec := stock.DefaultSpec("tea")
		spec.Stock = 5
		spec.Queue = true
		spec.LimitPerUser = 1
		queue := s.want(stock.OK, &ledger.Create{Spec: spec}).SKU.Version
		s.want(stock.OK, &ledger.AdvanceQueue{SKU: "tea", Queue: queue, Serving: stock.QueuePosition{Cohort: 1}})
		return &stock.Ticket{Queue: queue}
	}
	old := open()
	s.want(stock.OK, &ledger.Delete{SKU: "tea"})
	current := open()
	s.want(stock.TicketRequired, &ledger.Place{SKU: "tea", User: "ada", Qty: 1, Ticket: old})
	s.want(stock.OK, &ledger.Place{SKU: "tea", User: "ada", Qty: 1, Ticket: current})
}

func (s *deletionShard) restart() {
	var snapshot bytes.Buffer
	_, err := s.Cut().WriteTo(&snapshot)
	if err == nil {
		s.Book, err = ledger.ReadSnapshot(&snapshot)
	}
	if err != nil {
		s.t.Fatal(err)
	}
}

func TestRepeatedDeletionSparesTheSuccessor(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"tea", stock.ShadowName("tea")} {
		s := newDeletionShard(t)
		old := s.create(name).ID()
		s.want(stock.OK, &ledger.Delete{SKU: name, Purge: true, IfFirst: true})
		if s.markAfter(1_000_000, "tea") {
			t.Fatal("the ledger stays")
		}
		s.restart()
		deletion := &ledger.Delete{SKU: name, IfID: s.create(name).ID()}
		s.want(stock.SKUIDRequired, &ledger.Delete{SKU: name, Purge: true, IfFirst: true})
		s.want(stock.SKUReplaced, &ledger.Delete{SKU: name, IfID: old})
		s.want(stock.OK, deletion)
		s.create(name)
		s.want(stock.OK, deletion) // A node's copy gets the first outcome.
		s.want(stock.OK, &ledger.Freeze{SKU: name})
	}
}

// createSealed creates a SKU whose draw waits only for its public value.
func (s *deletionShard) createSealed(name string) {
	spec := stock.DefaultSpec(name)
	spec.Allocation, spec.PublicSource = stock.AllocationScore, "dice"
	spec.DrawAt, spec.ClosesAt = s.now, s.now+1000
	spec.LimitPerUser = 1
	s.want(stock.OK, &ledger.Create{Spec: spec, Seed: stock.Hash{1}})
}

func TestDelayedPublicValueSparesTheSuccessor(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		sku            string
		first, delayed stock.Code
	}{
		"refused":          {"tea", stock.InvalidState, stock.InvalidState},
		"accepted":         {"tea", stock.OK, stock.OK},
		"refused, shadow":  {stock.ShadowName("tea"), stock.InvalidState, stock.InvalidState},
		"accepted, shadow": {stock.ShadowName("tea"), stock.OK, stock.SKUReplaced},
	} {
		t.Run(name, func(t *testing.T) {
			s := newDeletionShard(t)
			if c.first == stock.OK {
				s.createSealed(c.sku)
			} else {
				s.create(c.sku)
			}
			submit := &ledger.SubmitDraw{Meta: ledger.Meta{Retry: true}, SKU: c.sku, PublicValue: "6"}
			first := s.want(c.first, submit)
			s.want(stock.OK, &ledger.Delete{SKU: c.sku, Purge: true})
			s.createSealed(c.sku)
			s.restart()
			submit.Retry = false
			delayed := s.want(c.delayed, submit)
			if c.delayed == c.first && !reflect.DeepEqual(delayed, first) {
				t.Errorf("the copy gets %+v, want %+v", delayed, first)
			}
			s.want(stock.OK, &ledger.SubmitDraw{SKU: c.sku, PublicValue: "7"})
		})
	}
}

func TestDeletionAfterARestoreNeedsEvidence(t *testing.T) {
	t.Parallel()
	lost, s := newDeletionShard(t), newDeletionShard(t)
	kept := lost.create("cup").ID()
	s.create("cup")
	s.now++
	s.want(stock.OK, &ledger.RaiseEpoch{Epoch: 1, Issuer: 7})
	s.create("tea")
	s.want(stock.SKUReplaced, &ledger.Delete{SKU: "tea", IfID: lost.create("tea").ID()})
	s.want(stock.SKUIDRequired, &ledger.Delete{SKU: "tea", IfFirst: true})
	s.want(stock.OK, &ledger.Delete{SKU: "cup", IfFirst: true, IfID: kept})
}

func TestDeletionNeedsAnIDOnceTheHistoryIsFull(t *testing.T) {
	t.Parallel()
	s := &deletionShard{Book: ledger.NewBook(), t: t, now: 1}
	all := make([]stock.Partition, stock.Partitions)
	for i := range all {
		all[i] = stock.Partition(i)
	}
	s.want(stock.OK, &ledger.Init{Partitions: all, Settings: stock.DefaultSettings()})
	s.create("cup")
	for i := range ledger.MaxDeletedNames + 1 {
		s.want(stock.OK, &ledger.Delete{SKU: s.create(fmt.Sprint(i)).SKU, IfFirst: true})
	}
	s.restart()
	s.want(stock.SKUIDRequired, &ledger.Delete{SKU: s.create(fmt.Sprint(ledger.MaxDeletedNames)).SKU, IfFirst: true})
	s.want(stock.OK, &ledger.Delete{SKU: "cup", IfFirst: true})
}
