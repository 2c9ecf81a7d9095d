package ledger_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/stock/stocktest"
)

func decodeEvents(t *testing.T, data []byte, at stock.Position) (events []stock.Event) {
	t.Helper()
	err := stock.ReadEvents(data, at, 0, func(e *stock.Event) bool {
		events = append(events, *e)
		return true
	})
	if err != nil {
		t.Fatal(err)
	}
	return events
}

// consumer rebuilds a shard's state from its events alone.
type consumer struct {
	skus    map[uint32]*stock.SKU
	orders  map[stock.OrderID]*stock.Order
	refunds map[string]stock.Refund
	due     map[uint32]stock.EventType // the stock event that must come next, by SKU
}

func (c *consumer) apply(e *stock.Event) error {
	if e.Type == stock.EventCreated {
		c.skus[e.Number] = &stock.SKU{Spec: *e.Spec, Number: e.Number, CreatedAt: e.Time, Available: e.Spec.Stock}
	}
	s := c.skus[e.Number]
	was, due := s.Available, c.due[e.Number]
	delete(c.due, e.Number)
	if due != e.Type && (due != 0 || stock.EventTypesOf("stock").Has(e.Type)) {
		return fmt.Errorf("want %v", due)
	}
	if e.SKUDeleted != (s.DeletedAt != 0) {
		return fmt.Errorf("the SKU is %+v", *s)
	}
	switch e.Type {
	case stock.EventDeleted:
		s.DeletedAt = e.Time
		s.Hot = false
		s.Queue = false
		s.ClosesAt = 0
		s.LatePaymentMS = 0
	case stock.EventUpdated:
		s.Spec = *e.Spec
	case stock.EventAdjusted:
		s.Stock, s.Available = s.Stock+e.Delta, s.Available+e.Delta
	case stock.EventCounted:
		if e.Delta == 0 && e.Shortfall == s.Shortfall {
			return errors.New("the count changed nothing")
		}
		s.Stock += e.Delta
		s.Available += e.Delta
		s.Shortfall = e.Shortfall
	case stock.EventFrozen, stock.EventUnfrozen:
		s.Frozen = !s.Frozen
	case stock.EventRefundDue:
		c.refunds[fmt.Sprint(e.Order, e.PaymentID, e.Owner)] = stock.Refund{DueAt: e.Time, Amount: e.Amount}
	case stock.EventRefunded:
		key := fmt.Sprint(e.Order, e.PaymentID, e.Owner)
		due := e.Time // if the payment was never reported
		if f, known := c.refunds[key]; known && f.RefundedAt == 0 {
			due = f.DueAt
		}
		c.refunds[key] = stock.Refund{DueAt: due, RefundedAt: e.Time, Amount: e.Amount}
	default:
		if e.Order.Counter != 0 {
			if err := c.applyToOrder(s, e); err != nil {
				return err
			}
		}
	}
	coverShortfall(s)
	if was > 0 && s.Available == 0 {
		c.due[e.Number] = stock.EventDepleted
	} else if was == 0 && s.Available > 0 {
		c.due[e.Number] = stock.EventReplenished
	}
	if e.Stock != s.Stock || e.Available != s.Available || e.Held != s.Held || e.Sold != s.Sold || e.Shortfall != s.Shortfall {
		return fmt.Errorf("the previous events lead to %+v", *s)
	}
	return nil
}

func coverShortfall(s *stock.SKU) {
	n := min(s.Available, s.Shortfall)
	s.Stock -= n
	s.Available -= n
	s.Shortfall -= n
}

var stateAfter = map[stock.EventType]stock.State{
	stock.EventHeld: stock.StateHeld, stock.EventOpened: stock.StateOpen, stock.EventConfirmed: stock.StateConfirmed,
	stock.EventCancelled: stock.StateCancelled, stock.EventExpired: stock.StateExpired,
	stock.EventEntered: stock.StateEntered, stock.EventLost: stock.StateLost,
}

func (c *consumer) applyToOrder(s *stock.SKU, e *stock.Event) error {
	o := c.orders[e.Order]
	if (o == nil) != (e.Key != "") {
		return errors.New("exactly the first event of an order has its key")
	} else if o == nil {
		o = &stock.Order{ID: e.Order, User: e.User, Key: e.Key, ClientRef: e.ClientRef}
		c.orders[e.Order] = o
	}
	if e.User != o.User || e.ClientRef != o.ClientRef || e.Late != (o.State == stock.StateExpired) ||
		e.Won != (o.State == stock.StateEntered && e.Type == stock.EventHeld) {
		return fmt.Errorf("the order is %+v", *o)
	}
	followEntry(s, o, e)
	take := func(sign int64) {
		units := sign * (o.Qty - o.ReturnedQty)
		switch o.State {
		case stock.StateHeld:
			s.Available, s.Held = s.Available-units, s.Held+units
		case stock.StateConfirmed:
			s.Available, s.Sold = s.Available-units, s.Sold+units
		}
	}
	was := s.Available
	take(-1)
	if e.Type != stock.EventReturned {
		o.Qty = e.Qty
	} else {
		o.ReturnedQty += e.Qty
		if o.ReturnedQty == o.Qty {
			o.State = stock.StateReturned
		}
	}
	if state, ok := stateAfter[e.Type]; ok {
		o.State = state
	}
	o.PaymentID = e.PaymentID
	o.PaidAmount = e.PaidAmount
	o.ExpiresAt = e.ExpiresAt
	o.UpdatedAt = e.Time
	o.Version = e.Index
	o.Amount = e.Amount
	take(1)
	if e.Type == stock.EventReturned && e.Restocked == 0 && e.Shortfall == s.Shortfall {
		s.Stock, s.Available = s.Stock-e.Qty, s.Available-e.Qty
	} else if e.Type == stock.EventReturned {
		s.ReturnedTotal = min(s.ReturnedTotal+e.Qty, stock.MaxStock)
	}
	if e.Type == stock.EventConfirmed {
		s.SoldTotal = min(s.SoldTotal+e.Qty, stock.MaxStock)
	}
	coverShortfall(s)
	if e.Restocked != max(0, s.Available-was) {
		return fmt.Errorf("%d units became available", s.Available-was)
	}
	return nil
}

// followEntry runs before the order gets the event's state.
func followEntry(s *stock.SKU, o *stock.Order, e *stock.Event) {
	if o.State == stock.StateEntered {
		s.Entries--
	}
	if e.Type != stock.EventEntered {
		return
	}
	s.Entries++
	if s.WindowMS != 0 && s.DrawAt == 0 {
		s.DrawAt = min(e.Time.Add(int64(s.WindowMS)), s.ClosesAt)
	}
}

func (c *consumer) compare(l *ledger.Ledger) error {
	want := *l.View()
	shown := want.Effective()
	want.DrawAt, want.Waves = shown.DrawAt, shown.Waves
	want.Version = 0
	want.CountedAt = 0
	want.Commitment = stock.Hash{}
	want.DrawsAt = 0
	if got := c.skus[l.Number()]; *got != want || c.due[l.Number()] != 0 {
		return fmt.Errorf("the events lead to %+v and lack %v, the ledger has %+v", *got, c.due[l.Number()], want)
	}
	for _, o := range l.Orders() {
		want := stock.Order{
			ID: o.ID, User: o.User, Key: o.Key, ClientRef: o.ClientRef, PaymentID: o.PaymentID, PaidAmount: o.PaidAmount, Qty: o.Qty, Amount: o.Amount,
			ReturnedQty: o.ReturnedQty, State: o.State, ExpiresAt: o.ExpiresAt, UpdatedAt: o.UpdatedAt, Version: o.Version,
		}
		if got := c.orders[o.ID]; got == nil || *got != want {
			return fmt.Errorf("the events lead to %+v, the ledger has %+v", got, want)
		}
	}
	for _, f := range l.Refunds() {
		if got := c.refunds[fmt.Sprint(f.Order, f.PaymentID, f.Owner)]; got.Amount != f.Amount || got.DueAt != f.DueAt || got.RefundedAt != f.RefundedAt {
			return fmt.Errorf("the events lead to %+v, the ledger has %+v", got, f)
		}
	}
	return nil
}

// Each event follows from the previous event, and together they lead to the ledger's state.
func TestFeedEventsRebuildTheState(t *testing.T) {
	t.Parallel()
	// TestEventsAndFlushesMirrorTheState checks the events of carts.
	seen := map[stock.EventType]bool{stock.EventStockChanged: true}
	for seed := range uint64(300) {
		c := consumer{
			skus: map[uint32]*stock.SKU{}, orders: map[stock.OrderID]*stock.Order{},
			refunds: map[string]stock.Refund{}, due: map[uint32]stock.EventType{},
		}
		b := ledger.NewBook()
		b.RecordEvents()
		random := stocktest.RandomCounts
		switch seed % 4 {
		case 2: // Even seeds have no carts.
			random = stocktest.RandomAllocations
		case 3:
			random = stocktest.RandomDeletions
		}
		for i, s := range random(seed, 100) {
			if s.Command.Kind() == ledger.KindEraseUser {
				continue // has no event
			}
			at := b.Begin(ledger.Header{Clock: s.At.Now}, s.At.Index)
			b.Apply(at, s.Command)
			for _, e := range decodeEvents(t, b.TakeEvents(), at) {
				if err := c.apply(&e); err != nil {
					t.Fatalf("seed %d, step %d, %v: %+v: %v", seed, i, s, e, err)
				}
				seen[e.Type] = true
			}
			b.Each(func(l *ledger.Ledger) {
				if err := c.compare(l); err != nil {
					t.Fatalf("seed %d, step %d, %v: %v", seed, i, s, err)
				}
			})
		}
	}
	for _, kind := range stock.AllEventTypes() {
		if !seen[kind] {
			t.Errorf("no random sequence creates the event %v", kind)
		}
		if got := kind.Info().State; got != stateAfter[kind] {
			t.Errorf("the table gives %v the state %v, but the consumer %v", kind, got, stateAfter[kind])
		}
	}
}

// Neither detached ledgers nor a restore from a snapshot change the events or their order.
func TestFeedEventsAreTheSameOnEveryReplica(t *testing.T) {
	for seed := range uint64(200) {
		plain := ledger.NewBook()
		moving := &replica{book: ledger.NewBook(), detached: map[uint32]*ledger.Ledger{}, r: rand.New(rand.NewPCG(seed, 1))}
		plain.RecordEvents()
		moving.book.RecordEvents()
		index := uint64(0)
		steps := stocktest.RandomPayments(seed, 100)
		if seed%5 == 4 { // A deletion would attach its ledger in the middle of an entry.
			steps = withoutDeletions(stocktest.RandomAllocations(seed, 100))
		}
		for entry := range slices.Chunk(steps, 5) {
			index++
			header := ledger.Header{Clock: entry[0].At.Now}
			at := plain.Begin(header, index)
			if slices.ContainsFunc(entry, func(s stocktest.Step) bool { return ledger.TraitsOf(s.Command).NeedsLedgers }) {
				for number := range moving.detached { // as the shard actor does
					moving.attach(number)
				}
			}
			for _, s := range entry {
				plain.Apply(at, s.Command)
				moving.apply(header, index, s.Command)
			}
			data := slices.Clone(moving.book.TakeEvents())
			for _, l := range moving.detached {
				data = append(data, l.TakeEvents()...)
			}
			if got, want := decodeEvents(t, data, at), decodeEvents(t, plain.TakeEvents(), at); !reflect.DeepEqual(got, want) {
				t.Fatalf("seed %d, entry %d:\n got %+v\nwant %+v", seed, index, got, want)
			}
			moving.move()
			if index == 10 {
				var err error
				plain, err = copyOf(plain)
				if err != nil {
					t.Fatal(err)
				}
				plain.RecordEvents()
			}
		}
	}
}

// The files of a feed outlive an upgrade, so their bytes must keep their meaning.
func TestFeedEventsKeepTheirFormat(t *testing.T) {
	b, at := ledger.NewBook(), stock.Position{Index: 7, Now: 100}
	b.RecordEvents()
	partition := stock.PartitionOf("hat")
	id := stock.OrderID{Issuer: 2, Partition: partition, SKU: 1, Counter: 1}
	spec := stock.Spec{SKU: "hat", Stock: 1, Mode: stock.ModeHold, HoldTTLMS: 20, MaxQty: 1}
	updated := spec
	updated.MaxQty = 2
	for _, c := range []ledger.Command{
		&ledger.Init{Epoch: 2, Issuer: 2, Partitions: []stock.Partition{partition}, Settings: stock.DefaultSettings()},
		&ledger.Create{Meta: ledger.Meta{Key: "c"}, Spec: spec},
		&ledger.Update{Meta: ledger.Meta{Key: "u"}, SKU: "hat", Patch: stock.Patch{MaxQty: &updated.MaxQty}},
		&ledger.Place{Meta: ledger.Meta{Key: "k"}, SKU: "hat", User: "ada", Qty: 1, ClientRef: "r"},
		&ledger.Cancel{Order: id},
		&ledger.Pay{Order: id, PaymentID: "p"},
		&ledger.Adjust{Meta: ledger.Meta{Key: "a"}, SKU: "hat", Delta: 3, Reason: "found"},
	} {
		b.Apply(at, c)
	}
	want := []stock.Event{
		{Type: stock.EventCreated, Stock: 1, Available: 1, Spec: &spec},
		{Type: stock.EventUpdated, Stock: 1, Available: 1, Spec: &updated, Changed: []string{"max_qty"}},
		{Type: stock.EventHeld, Stock: 1, Held: 1, Key: "k"},
		{Type: stock.EventDepleted, Stock: 1, Held: 1},
		{Type: stock.EventCancelled, Stock: 1, Available: 1, Restocked: 1},
		{Type: stock.EventReplenished, Stock: 1, Available: 1},
		{Type: stock.EventRefundDue, Stock: 1, Available: 1, PaymentID: "p", Reason: "cancelled"},
		{Type: stock.EventAdjusted, Stock: 4, Available: 4, Delta: 3, Reason: "found"},
	}
	for i := range want {
		e := &want[i]
		e.Epoch = 2
		e.Issuer = 2
		e.Index = 7
		e.Number = 1
		e.Seq = uint32(i)
		e.Time = 100
		e.SKU = "hat"
		if e.Type.Has(stock.FieldOrder) {
			e.Order = id
			e.User = "ada"
			e.ClientRef = "r"
			e.Qty = 1
			e.ExpiresAt = 120
			e.Revision = 1
			e.Lines = []stock.EventLine{{Address: stock.Address{SKU: "hat", Number: 1}, Qty: 1}}
		}
	}
	const golden = "d6000000010000000102010203686174150000000d010100000000000b93a3686174019401140001001c0000000e010100000000076d" +
		"61785f7174790b93a3686174019401140002001800000001000101000102010101010001780003616461016b017200050000000b0001" +
		"010018000000050101000001020101010101010178000361646100017200050000000c010100002b0000000901010000010201010101" +
		"0001780503616461000172017000000001010000010100000000000001010000100000000f01040000010305666f756e64000000"
	data := b.TakeEvents()
	if got := fmt.Sprintf("%x", data); got != golden {
		t.Errorf("the events are encoded as %s", got)
	}
	if got := decodeEvents(t, data, at); !reflect.DeepEqual(got, want) {
		t.Errorf("\n got %+v\nwant %+v", got, want)
	}
	for i := range data {
		visit := func(*stock.Event) bool { return true }
		if err := stock.ReadEvents(data[:i], at, 0, visit); i > 0 && !errors.Is(err, stock.ErrBadEvents) {
			t.Errorf("the first %d bytes: %v", i, err)
		}
		damaged := slices.Clone(data)
		damaged[i] ^= 0xff
		_ = stock.ReadEvents(damaged, at, 0, visit) // must not panic
	}
}

func TestFeedEventMustFillItsLength(t *testing.T) {
	const depleted = byte(stock.EventDepleted)
	for _, c := range []struct {
		name  string
		event []byte
		want  error
	}{
		{"exact", []byte{4, 0, 0, 0, depleted, 0, 0, 0}, nil},
		{"length too short", []byte{3, 0, 0, 0, depleted, 0, 0, 0}, stock.ErrBadEvents},
		{"length beyond the run", []byte{5, 0, 0, 0, depleted, 0, 0, 0}, stock.ErrBadEvents},
		{"unread payload", []byte{5, 0, 0, 0, depleted, 0, 0, 0, 0}, stock.ErrBadEvents},
		{"missing payload", []byte{4, 0, 0, 0, byte(stock.EventHeld), 0, 0, 0}, stock.ErrBadEvents},
		{"type 0", []byte{4, 0, 0, 0, 0, 0, 0, 0}, stock.ErrBadEvents},
		{"unknown type", []byte{4, 0, 0, 0, 255, 0, 0, 0}, stock.ErrBadEvents},
	} {
		run := append([]byte{0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 1, 's'}, c.event...)
		run[0] = byte(len(run))
		visited := false
		err := stock.ReadEvents(run, stock.Position{}, 0, func(*stock.Event) bool {
			visited = true
			return true
		})
		if !errors.Is(err, c.want) || visited != (c.want == nil) {
			t.Errorf("%s: %v, visited: %v", c.name, err, visited)
		}
	}
}

func TestFeedEventsDoNotAllocate(t *testing.T) {
	allocations := func(record bool, variant string) float64 {
		b, at := ledger.NewBook(), stock.Position{Index: 1, Now: 1}
		if record {
			b.RecordEvents()
		}
		b.Apply(at, &ledger.Init{Partitions: []stock.Partition{stock.PartitionOf("hat")}, Settings: stock.DefaultSettings()})
		create := &ledger.Create{Spec: stock.Spec{SKU: "hat", Stock: 1000, Mode: stock.ModeOnOrder, HoldTTLMS: 1, MaxQty: 1}}
		if variant != "" {
			create.Spec.Stock, create.Variants = 0, []stock.VariantSpec{{Name: variant, Stock: 1000}}
		}
		b.Apply(at, create)
		order := &ledger.Place{SKU: "hat", Variant: variant, User: "ada", Qty: 1}
		return testing.AllocsPerRun(500, func() {
			order.Key += "k"
			b.ApplyNoReply(at, order)
			if got := len(b.TakeEvents()) > 0; got != record {
				t.Fatalf("has events: %v", got)
			}
		})
	}
	for _, variant := range []string{"", "XL"} {
		if with, without := allocations(true, variant), allocations(false, variant); with != 1 || without != 1 {
			t.Errorf("an order takes %v allocations with events and %v without, but only its key needs one", with, without)
		}
	}
}
