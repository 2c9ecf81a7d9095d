package ledger_test

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/stock/stocktest"
)

// counted names a variant, or with an empty name the SKU itself.
type counted struct {
	number uint32
	name   string
}

// mirror is a consumer of the feed that only copies what the events have, and a database.
type mirror struct {
	counters map[counted]stock.EventVariant
	lines    map[stock.OrderID][]stock.Line
	stored   map[counted]stock.Variant
	cursor   uint64
}

func (m *mirror) follow(e *stock.Event) error {
	m.counters[counted{e.Number, ""}] = stock.EventVariant{Stock: e.Stock, Available: e.Available, Held: e.Held, Sold: e.Sold, Shortfall: e.Shortfall}
	if e.Type.Has(stock.FieldVariants) { // The API shows no others.
		for _, v := range e.Variants {
			m.counters[counted{e.Number, v.Name}] = v
		}
	}
	if !e.Type.Has(stock.FieldLines) {
		return nil
	}
	lines := m.lines[e.Order]
	if (lines == nil) != (e.Key != "") {
		return fmt.Errorf("%+v: exactly the first event of an order has its key", *e)
	}
	if e.Type != stock.EventReturned {
		lines = nil
	}
	for _, l := range e.Lines {
		line := stock.Line{Address: l.Address, Variant: l.Variant, Ref: l.Ref, Qty: l.Qty, Amount: l.Amount, Kind: l.Kind, UnitPrice: l.UnitPrice, Discounts: l.Discounts}
		if e.Type != stock.EventReturned {
			lines = append(lines, line)
			continue
		}
		sold := &lines[slices.IndexFunc(lines, func(sold stock.Line) bool { return sold.Compare(&line) == 0 })]
		refund := sold.Amount.Refund(sold.Returned, sold.Returned+l.Qty, sold.Qty)
		if e.PaymentID == "" && refund.Present() {
			refund = stock.AmountOf(0)
		}
		if l.Amount != sold.Amount || l.RefundAmount != refund {
			return fmt.Errorf("%+v is no return of %+v", l, *sold)
		}
		sold.Returned += l.Qty
	}
	m.lines[e.Order] = lines
	if total := (&stock.Contents{Lines: lines}).Total(); e.Total != total {
		return fmt.Errorf("%+v: want the total %v", *e, total)
	}
	return nil
}

func (m *mirror) flush(b *ledger.Book) error {
	for more := true; more; {
		changes := b.Changes(ledger.Span{Since: m.cursor, Durable: m.cursor, Limit: 3})
		for _, v := range changes.Variants {
			if v.Version <= m.stored[counted{v.Number, v.Name}].Version {
				return fmt.Errorf("%+v is flushed, but has not changed", v)
			}
			v.CountedAt = 0 // has no column
			m.stored[counted{v.Number, v.Name}] = v
		}
		for _, deleted := range changes.DeletedVariants {
			maps.DeleteFunc(m.stored, func(c counted, _ stock.Variant) bool { return c.number == deleted.Number })
		}
		for _, o := range changes.Orders {
			if m.lines[o.ID] == nil {
				return fmt.Errorf("%+v is flushed, but is no order", o)
			}
		}
		m.cursor, more = changes.UpTo, changes.More
	}
	return nil
}

func (m *mirror) compare(l *ledger.Ledger) error {
	s := l.View()
	sums := stock.Variant{Stock: s.Stock, Available: s.Available, Held: s.Held, Sold: s.Sold, Shortfall: s.Shortfall}
	for _, v := range append(l.Variants(), sums) {
		key := counted{s.Number, v.Name}
		want := stock.EventVariant{Name: v.Name, Group: v.Group, Stock: v.Stock, Available: v.Available, Held: v.Held, Sold: v.Sold, Shortfall: v.Shortfall}
		if l.Prepared() == 0 && m.counters[key] != want {
			return fmt.Errorf("the events of %s lead to %+v, want %+v", s.SKU, m.counters[key], want)
		}
		v.CountedAt = 0
		if l.Deleted() || v.Name == "" {
			v = stock.Variant{}
		}
		if m.stored[key] != v {
			return fmt.Errorf("the database has %+v, want %+v", m.stored[key], v)
		}
	}
	for _, o := range l.Orders() {
		same := func(got, want stock.Line) bool {
			want.Discarded = 0
			return got == want
		}
		if !slices.EqualFunc(m.lines[o.ID], o.Lines(), same) {
			return fmt.Errorf("the events lead to the lines %+v, want %+v", m.lines[o.ID], o.Lines())
		}
	}
	return nil
}

func TestEventsAndFlushesMirrorTheState(t *testing.T) {
	t.Parallel()
	for seed := range longtest.Or[uint64](150, 40) {
		m := mirror{counters: map[counted]stock.EventVariant{}, lines: map[stock.OrderID][]stock.Line{}, stored: map[counted]stock.Variant{}}
		b := ledger.NewBook()
		b.RecordEvents()
		random := stocktest.RandomVariants
		switch seed % 5 {
		case 0, 1:
			random = stocktest.RandomCarts
		case 2:
			b.SetJournalLimit(1) // Flushes must rebuild the journal.
		}
		for entry := range slices.Chunk(random(seed, 150), 1+int(seed%3)) {
			check := func(err error) {
				if err != nil {
					t.Fatalf("seed %d, %v: %v", seed, entry, err)
				}
			}
			for _, s := range entry {
				at := b.Begin(ledger.Header{Clock: s.At.Now}, max(s.At.Index, m.cursor+1))
				b.Apply(at, s.Command)
				for _, e := range decodeEvents(t, b.TakeEvents(), at) {
					check(m.follow(&e))
				}
			}
			check(m.flush(b))
			b.EachReal(func(l *ledger.Ledger) { check(m.compare(l)) })
		}
	}
}
