package ledger

import (
	"bytes"
	"fmt"
	"math"
	"reflect"
	"testing"
	"unsafe"

	"holdfast/stock"
	"holdfast/stock/balance"
)

// shard returns a book that owns every partition and a function that applies commands to it, one
// entry each.
func shard(t testing.TB) (*Book, func(now stock.Time, c Command) stock.Outcome) {
	t.Helper()
	b := NewBook()
	index := uint64(0)
	apply := func(now stock.Time, c Command) stock.Outcome {
		index++
		return b.Apply(b.Begin(Header{Clock: now}, index), c)
	}
	all := make([]stock.Partition, stock.Partitions)
	for i := range all {
		all[i] = stock.Partition(i)
	}
	apply(0, &Init{Partitions: all, Settings: stock.DefaultSettings()})
	return b, apply
}

func create(sku string, units int64) *Create {
	return &Create{Meta: Meta{Key: "create-" + sku}, Spec: stock.Spec{SKU: sku, Stock: units, Mode: stock.ModeHold, HoldTTLMS: 1000, MaxQty: 100}}
}

func order(sku, user, key string, qty int64) *Place {
	return &Place{Meta: Meta{Key: key}, SKU: sku, User: user, Qty: qty}
}

// Guards against off-by-one errors at the first and the last unit.
func TestSellsExactlyN(t *testing.T) {
	for _, n := range []int64{1, 2, 10, 100_000} {
		t.Run(fmt.Sprintf("stock=%d", n), func(t *testing.T) {
			b, apply := shard(t)
			apply(1, create("shoe", n))
			var sold int64
			for i := range min(100*n, n+100_000) {
				out := apply(2, order("shoe", fmt.Sprint("u", i), fmt.Sprint("k", i), 1))
				switch {
				case out.Code == stock.OK:
					sold++
				case i == 0:
					t.Fatalf("the first buyer was refused: %v", out.Code)
				case out.Code != stock.SoldOutPending:
					t.Fatalf("order %d: %v", i, out.Code)
				}
			}
			if sku := b.slots[0].ledger.View(); sold != n || sku.Held != n || sku.Available != 0 {
				t.Fatalf("sold %d of %d, %+v", sold, n, sku)
			}
		})
	}
}

// The recomputed hash equals the incremental hash, and a restored state behaves the same.
func TestSnapshotThenLogEqualsLog(t *testing.T) {
	commands := func(i int) (stock.Time, Command) {
		id := stock.OrderID{Partition: stock.PartitionOf("shoe"), SKU: 1, Counter: uint64(i/3 + 1)}
		now := stock.Time(10 + i*7)
		switch i % 9 {
		case 0, 1, 2, 3:
			return now, order("shoe", fmt.Sprint("u", i%5), fmt.Sprint("k", i), int64(i%3+1))
		case 4:
			return now, &Confirm{Meta: Meta{Key: fmt.Sprint("c", i)}, Order: id, PaymentID: "p"}
		case 5:
			return now, &Cancel{Meta: Meta{Key: fmt.Sprint("x", i)}, Order: id}
		case 6:
			return now, &Return{Meta: Meta{Key: fmt.Sprint("r", i)}, Order: id, Qty: 1, Restock: i%2 == 0}
		case 7:
			return now, &Fence{Meta: Meta{Key: fmt.Sprint("k", i+2)}, SKU: "shoe"}
		}
		return now, &Adjust{Meta: Meta{Key: fmt.Sprint("a", i)}, SKU: "shoe", Delta: int64(i%5 - 1)}
	}
	const steps = 400
	b, apply := shard(t)
	apply(1, create("shoe", 50))
	var copies []*Book
	for i := range steps {
		now, c := commands(i)
		want := apply(now, c)
		for _, restored := range copies {
			if got := restored.Apply(restored.Begin(Header{Clock: now}, b.index), c); got.Code != want.Code {
				t.Fatalf("step %d: restored returns %v, want %v", i, got.Code, want.Code)
			}
		}
		if i%40 == 0 {
			copies = append(copies, restored(t, b))
		}
	}
	for i, c := range copies {
		if c.Hash() != b.Hash() {
			t.Errorf("copy %d has a different hash", i)
		}
		if !bytes.Equal(snapshot(t, c), snapshot(t, b)) {
			t.Errorf("copy %d has a different snapshot", i)
		}
	}
}

func snapshot(t testing.TB, b *Book) []byte {
	t.Helper()
	var buf bytes.Buffer
	if _, err := b.Cut().WriteTo(&buf); err != nil {
		t.Fatal(err)
	}
	return buf.Bytes()
}

func restored(t testing.TB, b *Book) *Book {
	t.Helper()
	r, err := ReadSnapshot(bytes.NewReader(snapshot(t, b)))
	if err != nil {
		t.Fatal(err)
	}
	if r.Hash() != b.Hash() {
		t.Fatal("restored state has a different hash")
	}
	return r
}

// A freeze leaves no record of the payment, so only the remembered refusal stops its copy (R4).
func TestConfirmRefusedByAFreezeStaysRefused(t *testing.T) {
	_, apply := shard(t)
	apply(1, &Create{Spec: tea(stock.ModeOnPayment, 1)})
	id := apply(2, order("tea", "ann", "k", 1)).Order.ID
	for _, frozen := range []bool{true, false} {
		apply(3, &Freeze{SKU: "tea", Frozen: frozen})
		confirm := &Confirm{Meta: Meta{Deadline: 100, Retry: frozen}, Order: id, PaymentID: "p"}
		if out := apply(3, confirm); out.Code != stock.Frozen {
			t.Errorf("frozen %t: got %v", frozen, out.Code)
		}
	}
}

// damageBalance changes counters as a flipped bit would.
func (l *Ledger) damageBalance(change func(*balance.Counters)) {
	c := l.balance.Counters()
	change(&c)
	l.balance = balance.Restore(c)
}

// A broken invariant permanently freezes only that SKU.
func TestBrokenInvariantFreezes(t *testing.T) {
	b, apply := shard(t)
	apply(1, create("shoe", 5))
	apply(1, create("hat", 5))
	b.slots[0].ledger.damageBalance(func(c *balance.Counters) { c.Available++ })
	apply(2, order("shoe", "u", "k1", 1))
	if out := apply(3, order("shoe", "u", "k2", 1)); out.Code != stock.Frozen || !b.slots[0].ledger.Broken() {
		t.Fatalf("a ledger that does not add up answers %v", out.Code)
	}
	if out := apply(3, &Freeze{Meta: Meta{Key: "f"}, SKU: "shoe"}); out.Code != stock.Frozen {
		t.Fatalf("unfreeze of a broken SKU: %v", out.Code)
	}
	if out := apply(3, order("hat", "u", "k3", 1)); out.Code != stock.OK {
		t.Fatalf("the other SKU: %v", out.Code)
	}
}

func TestSnapshotRefusesDamage(t *testing.T) {
	t.Parallel()
	b, apply := shard(t)
	apply(1, create("shoe", 5))
	apply(2, order("shoe", "u", "k1", 1))
	whole := snapshot(t, b)
	for i := range whole {
		for _, bit := range []byte{1, 0x80} {
			damaged := bytes.Clone(whole)
			damaged[i] ^= bit
			if _, err := ReadSnapshot(bytes.NewReader(damaged)); err == nil {
				t.Fatalf("byte %d flipped by %#x was read", i, bit)
			}
		}
		if _, err := ReadSnapshot(bytes.NewReader(whole[:i])); err == nil {
			t.Fatalf("the first %d of %d bytes were read", i, len(whole))
		}
	}
}

// A SKU with inconsistent counters refuses all changes, but serves reads and replays (R8).
func TestBrokenSKURefusesChanges(t *testing.T) {
	b, apply := shard(t)
	settings := stock.DefaultSettings()
	settings.RetentionMS, settings.SoldRetentionMS = 10, 10
	apply(1, &SetSettings{Meta: Meta{Key: "s"}, Settings: settings})
	apply(1, create("tea", 9))
	id := teaOrderID
	for i := range 4 {
		apply(2, order("tea", "u", fmt.Sprint("k", i), 1))
	}
	apply(3, &Confirm{Meta: Meta{Key: "c"}, Order: id(1), PaymentID: "p"})
	apply(3, &Return{Meta: Meta{Key: "r"}, Order: id(1)})
	apply(3, &Confirm{Meta: Meta{Key: "c"}, Order: id(2), PaymentID: "p"})
	apply(3, &Adjust{Meta: Meta{Key: "a"}, SKU: "tea", Delta: 1})
	l := b.slots[0].ledger
	l.damageBalance(func(c *balance.Counters) { c.Held-- })
	apply(4, &Expire{SKU: "tea"})
	if !l.Broken() || !l.View().Frozen || !l.Availability().Frozen {
		t.Fatal("not broken")
	}
	was, state := *l.View(), l.Orders()
	known := map[string]struct {
		c    Command
		want stock.Code
	}{
		"place of a known key":            {order("tea", "u", "k0", 1), stock.OK},
		"other body under a key":          {order("tea", "u", "k0", 2), stock.IdempotencyKeyReused},
		"confirm of a paid order":         {&Confirm{Order: id(2), PaymentID: "p"}, stock.OK},
		"confirm with another one":        {&Confirm{Order: id(2), PaymentID: "q"}, stock.DuplicatePayment},
		"cancel of a sold order":          {&Cancel{Order: id(2)}, stock.InvalidState},
		"return that was made":            {&Return{Meta: Meta{Key: "r"}, Order: id(1)}, stock.OK},
		"adjustment that was made":        {&Adjust{Meta: Meta{Key: "a"}, SKU: "tea", Delta: 1}, stock.OK},
		"fence of a taken key":            {&Fence{Meta: Meta{Key: "k0"}, SKU: "tea"}, stock.OK},
		"creation as it was":              {create("tea", 9), stock.OK},
		"order of another SKU":            {&Cancel{Order: stock.OrderID{SKU: 7, Counter: 1}}, stock.OrderNotFound},
		"place of a new key":              {order("tea", "u", "new", 1), stock.Frozen},
		"confirm of a hold":               {&Confirm{Order: id(3), PaymentID: "p"}, stock.Frozen},
		"cancel of a hold":                {&Cancel{Order: id(3)}, stock.Frozen},
		"return":                          {&Return{Meta: Meta{Key: "r2"}, Order: id(2)}, stock.Frozen},
		"adjustment":                      {&Adjust{Meta: Meta{Key: "a2"}, SKU: "tea", Delta: 1}, stock.Frozen},
		"update":                          {&Update{Meta: Meta{Key: "u"}, SKU: "tea"}, stock.Frozen},
		"unfreeze":                        {&Freeze{Meta: Meta{Key: "f"}, SKU: "tea"}, stock.Frozen},
		"fence":                           {&Fence{Meta: Meta{Key: "new"}, SKU: "tea"}, stock.Frozen},
		"expiry":                          {&Expire{SKU: "tea"}, stock.Frozen},
		"flush mark, past retention":      {&FlushSpan{Index: 100, Last: math.MaxUint32}, stock.OK},
		"flush span, past retention":      {&FlushSpan{Index: 100, First: 1, Last: 9}, stock.OK},
		"a new place, for one's workload": {&Place{Meta: Meta{Key: "retry", Retry: true, Deadline: 1e6}, SKU: "tea", User: "u", Qty: 1}, stock.Frozen},
	}
	for name, k := range known {
		if out := apply(5000, k.c); out.Code != k.want {
			t.Errorf("%s: %v, want %v", name, out.Code, k.want)
		}
	}
	if now := *l.View(); now != was || len(l.adjusts) != 1 || l.Evictable(5000, 100, false) {
		t.Errorf("it moved from %+v to %+v", was, now)
	}
	for i, o := range l.Orders() {
		if o != state[i] {
			t.Errorf("order %d moved to %+v", i, o)
		}
	}
	for _, q := range []Request{&GetOrder{Order: id(3)}, &GetOutcome{SKU: "tea", Key: "k0"}, &GetSKU{SKU: "tea"}} {
		if out := l.Read(q); out.Code != stock.OK {
			t.Errorf("%T: %v", q, out.Code)
		}
	}
	if again := restored(t, b); !bytes.Equal(snapshot(t, again), snapshot(t, b)) || !again.slots[0].ledger.Broken() {
		t.Error("restored, it differs")
	}
}

// No counter overflows, whatever the quantities (R8).
func TestCountersAtTheirBounds(t *testing.T) {
	b, apply := shard(t)
	c := create("tea", stock.MaxStock)
	c.Spec.Mode, c.Spec.MaxQty = stock.ModeOnPayment, stock.MaxStock
	apply(1, c)
	accepted := 0
	for i := range 1100 { // 2^53 units each: 1024 of them would be one more than an int64 holds
		switch out := apply(2, order("tea", "u", fmt.Sprint("k", i), stock.MaxStock)); out.Code {
		case stock.OK:
			accepted++
		case stock.InvalidValue:
			if out.Detail.Field != "qty" {
				t.Fatalf("field %q", out.Detail.Field)
			}
		default:
			t.Fatalf("order %d: %v", i, out.Code)
		}
	}
	if accepted != 1024 {
		t.Errorf("%d orders of 2^53-1 units are open for one user", accepted)
	}
	limit := int64(stock.MaxStock)
	apply(3, &Update{Meta: Meta{Key: "u"}, SKU: "tea", Patch: stock.Patch{LimitPerUser: &limit}})
	for name, c := range map[string]struct {
		c    Command
		want stock.Code
	}{
		"one more, with a limit":    {order("tea", "u", "x", 1), stock.LimitExceeded},
		"above every order":         {order("tea", "v", "x", math.MaxInt64), stock.QtyAboveMax},
		"nothing":                   {order("tea", "v", "x", 0), stock.InvalidValue},
		"less than nothing":         {order("tea", "v", "x", math.MinInt64), stock.InvalidValue},
		"one unit more than all":    {&Adjust{Meta: Meta{Key: "a"}, SKU: "tea", Delta: 1}, stock.InvalidValue},
		"all units that can be":     {&Adjust{Meta: Meta{Key: "a"}, SKU: "tea", Delta: math.MaxInt64}, stock.InvalidValue},
		"all units and more, minus": {&Adjust{Meta: Meta{Key: "a"}, SKU: "tea", Delta: math.MinInt64}, stock.InsufficientStock},
	} {
		if out := apply(4, c.c); out.Code != c.want {
			t.Errorf("%s: %v, want %v", name, out.Code, c.want)
		}
	}
	if l := b.slots[0].ledger; l.Broken() || l.balance.Available() != stock.MaxStock {
		t.Errorf("%+v", l.View())
	}
	// Reservations must not overflow either, or they would look like free stock.
	apply(4, create("cup", stock.MaxStock))
	w, l := &Admission{}, b.slots[1].ledger
	for i := range 3 {
		f := &Flight{Req: &Place{Meta: Meta{Key: fmt.Sprint("f", i), Retry: true}, SKU: "cup", User: "w", Qty: math.MaxInt64}}
		if action, _ := w.Admit(l, 4, f); action != Propose || w.reserved.units != math.MaxInt64 {
			t.Errorf("flight %d: %v, claims %d", i, action, w.reserved.units)
		}
	}
	if action, out := w.Admit(l, 4, &Flight{Req: order("cup", "w", "g", 1)}); action != Park {
		t.Errorf("%v %v", action, out.Code)
	}
}

func TestTimeSaturates(t *testing.T) {
	for _, c := range []struct {
		t    stock.Time
		d    int64
		want stock.Time
	}{
		{5, 7, 12}, {5, -7, -2}, {5, 0, 5}, {math.MaxInt64, 0, math.MaxInt64}, {math.MaxInt64, 1, math.MaxInt64},
		{math.MaxInt64 - 1, math.MaxInt64, math.MaxInt64}, {-5, math.MinInt64, -math.MaxInt64}, {math.MinInt64, -1, -math.MaxInt64},
	} {
		if got := c.t.Add(c.d); got != c.want {
			t.Errorf("%d + %d = %d, want %d", c.t, c.d, got, c.want)
		}
	}
	// At the maximum time, the hold never expires.
	b, apply := shard(t)
	apply(math.MaxInt64-1, create("tea", 2))
	out := apply(math.MaxInt64, order("tea", "u", "k", 1))
	if out.Code != stock.OK || out.Order.ExpiresAt != math.MaxInt64 {
		t.Errorf("%v, %+v", out.Code, out.Order)
	}
	apply(math.MaxInt64, &FlushSpan{Index: 9, Last: math.MaxUint32})
	if b.slots[0].ledger.Broken() {
		t.Error("broken")
	}
}

// Invalid settings are refused with the field name. A second Init is ignored.
func TestSettingsCheck(t *testing.T) {
	good := stock.DefaultSettings()
	for _, c := range []struct {
		field string
		value *int64
		max   int64
	}{
		{"retention_ms", &good.RetentionMS, stock.MaxRetentionMS}, {"max_open_orders_per_sku", &good.MaxOpenOrders, stock.MaxStock},
		{"expiry_batch", &good.ExpiryBatch, stock.MaxBatch}, {"evict_batch", &good.EvictBatch, stock.MaxBatch},
	} {
		b, apply := shard(t)
		was := *c.value
		for _, v := range []int64{math.MinInt64, -1, 0, c.max + 1, math.MaxInt64} {
			*c.value = v
			out := apply(1, &SetSettings{Meta: Meta{Key: "s"}, Settings: good})
			if out.Code != stock.InvalidValue || out.Detail.Field != c.field || b.Settings() != stock.DefaultSettings() {
				t.Errorf("%s %d: %v", c.field, v, out)
			}
			if out := NewBook().Apply(stock.Position{Index: 1}, &Init{Partitions: []stock.Partition{1}, Settings: good}); out.Code != stock.InvalidValue {
				t.Errorf("Init with %s %d: %v", c.field, v, out)
			}
		}
		for _, v := range []int64{1, c.max} {
			*c.value = v
			if out := apply(1, &SetSettings{Meta: Meta{Key: "s"}, Settings: good}); out.Code != stock.OK || b.Settings() != good {
				t.Errorf("%s %d: %v", c.field, v, out)
			}
		}
		*c.value = was
		apply(1, &Init{Epoch: 9, Issuer: 9, Partitions: []stock.Partition{1}, Settings: good})
		if b.epoch != 0 || !b.Owns(2) {
			t.Error("a second Init was obeyed")
		}
	}
}

// A SKU that has used all counters refuses new orders, but still serves existing orders (R8).
func TestExhaustedCountersRefuseOrders(t *testing.T) {
	b, apply := shard(t)
	apply(1, create("tea", 9))
	kept := apply(2, order("tea", "ann", "k", 1)).Order
	l := b.slots[0].ledger
	l.rows.n = stock.MaxOrders
	before := l.Hash()
	for name, c := range map[string]Command{
		"order": order("tea", "ben", "l", 1), "fence": &Fence{Meta: Meta{Key: "m"}, SKU: "tea"},
	} {
		if out := l.Apply(stock.Position{Index: l.index, Now: l.now}, c); out.Code != stock.InvalidValue || out.Detail == nil || out.Detail.Field != "sku" {
			t.Errorf("%s: %+v", name, out)
		}
	}
	if action, out := new(Admission).Admit(l, 2, &Flight{Req: order("tea", "ben", "l", 1)}); action != Reply || out.Code != stock.InvalidValue {
		t.Errorf("admitted: %v %+v", action, out)
	}
	if l.Hash() != before || l.rows.len() != stock.MaxOrders {
		t.Error("the state changed")
	}
	// Table.Extend would allocate 16 million page pointers.
	length := reflect.ValueOf(&l.returns).Elem().FieldByName("n")
	*(*uint64)(length.Addr().UnsafePointer()) = stock.MaxOrders
	if out := apply(3, &Confirm{Order: kept.ID, PaymentID: "p"}); out.Code != stock.OK {
		t.Errorf("a confirm: %+v", out)
	}
	if out := apply(3, &Return{Meta: Meta{Key: "r"}, Order: kept.ID, Qty: 1}); out.Code != stock.InvalidValue || l.balance.Sold() != 1 {
		t.Errorf("a return: %+v", out)
	}
	if out := apply(3, order("tea", "ann", "k", 1)); !out.Replayed {
		t.Errorf("again: %+v", out)
	}
}

// A leader with a slow or zero clock cannot revive an expired hold (R2).
func TestLogTimeNeverGoesBack(t *testing.T) {
	b, apply := shard(t)
	apply(10, create("shoe", 1))
	placed := apply(10, order("shoe", "ada", "k", 1))
	if placed.Code != stock.OK {
		t.Fatal(placed)
	}
	apply(placed.Order.ExpiresAt, &OpenTerm{Term: 2})
	for _, clock := range []stock.Time{0, 10, placed.Order.ExpiresAt - 1} {
		paid := apply(clock, &Confirm{Meta: Meta{Key: "late"}, Order: placed.Order.ID, PaymentID: "p"})
		if paid.Code != stock.OrderExpired || b.Now() != placed.Order.ExpiresAt {
			t.Errorf("with the clock at %d a payment after the deadline gets %v, and log time is %d", clock, paid.Code, b.Now())
		}
	}
}

// No read or broadcast writes to noTables, and an idle SKU stays idle across a restore.
func TestIdleSKUsNeverWriteSharedTables(t *testing.T) {
	b, apply := shard(t)
	for i := range 3 {
		apply(1, create(fmt.Sprint("sku-", i), 5))
	}
	l, id := b.slots[0].ledger, stock.OrderID{Partition: stock.PartitionOf("sku-0"), SKU: 1, Counter: 1}
	var w Admission
	for i, ask := range []func(){
		func() { apply(2, &SetSettings{Meta: Meta{Key: "s"}, Settings: stock.DefaultSettings()}) },
		func() { apply(3, &FlushSpan{Index: b.Index(), Last: math.MaxUint32}) },
		func() { apply(3, &FlushSpan{Index: b.Index(), First: 1, Last: 2}) },
		func() { apply(4, &RaiseLevel{Level: stock.Level}); apply(4, &RaiseEpoch{Epoch: 3, Issuer: 3}) },
		func() {
			l.Read(&GetOrder{Order: id})
			l.Read(&GetOutcome{SKU: "sku-0", Key: "k"})
			l.Read(&GetSKU{SKU: "sku-0"})
		},
		func() {
			w.Admit(l, 5, &Flight{Req: order("sku-0", "u", "k", 1)})
			w.Admit(l, 5, &Flight{Req: order("sku-0", "u", "l", 9)})
		},
		func() {
			w.Admit(l, 5, &Flight{Req: &Confirm{Order: id}})
			w.Admit(l, 5, &Flight{Req: &Fence{SKU: "sku-0"}})
		},
		func() { b.NextDue(); b.TakeDue(9); b.ResetDue(); b.Evictable(9, 9, false, 0, 10); b.Hash() },
		func() { b.Changes(Span{Limit: 10}); l.Orders(); l.Live(); l.View(); l.Availability() },
		func() { b.Attach(b.Detach(1)) },
	} {
		ask()
		again := restored(t, b)
		if !l.idle() || !again.slots[0].ledger.idle() || !reflect.DeepEqual(*noTables, tables{}) {
			t.Fatalf("%d: the SKU is idle: %v, restored: %v; what idle ones share is %+v", i, l.idle(), again.slots[0].ledger.idle(), *noTables)
		}
	}
	before, hash := snapshot(t, b), b.Hash()
	for range 2 { // cut once while idle and once while active
		cut := b.Cut()
		apply(6, order("sku-0", "u", "k", 1))
		if l.idle() || b.slots[1].ledger.idle() != true || len(l.Orders()) != 1 || b.slots[1].ledger.Live() != 0 {
			t.Fatal("an order is with another SKU, or with none")
		}
		var buf bytes.Buffer
		if _, err := cut.WriteTo(&buf); err != nil || cut.Hash() != hash || !bytes.Equal(buf.Bytes(), before) {
			t.Fatalf("the cut changed with the SKU, %v", err)
		}
		before, hash = snapshot(t, b), b.Hash()
	}
	if n := unsafe.Sizeof(Ledger{}); n > 448 {
		t.Errorf("a ledger takes %d bytes", n)
	}
}

func TestCreationSpecSurvivesChanges(t *testing.T) {
	for name, change := range map[string]func(apply func(stock.Time, Command) stock.Outcome){
		"limit": func(apply func(stock.Time, Command) stock.Outcome) {
			apply(2, &Update{Meta: Meta{Key: "u"}, SKU: "tea", Patch: stock.Patch{LimitPerUser: new(int64)}})
		},
		"stock": func(apply func(stock.Time, Command) stock.Outcome) {
			apply(2, &Adjust{Meta: Meta{Key: "a"}, SKU: "tea", Delta: 3})
		},
		"return": func(apply func(stock.Time, Command) stock.Outcome) {
			id := apply(2, order("tea", "u", "k", 1)).Order.ID
			apply(2, &Confirm{Order: id, PaymentID: "p"})
			apply(2, &Return{Meta: Meta{Key: "r"}, Order: id})
		},
	} {
		t.Run(name, func(t *testing.T) {
			b, apply := shard(t)
			c := create("tea", 9)
			c.Spec.LimitPerUser = 4
			apply(1, c)
			change(apply)
			for _, b := range []*Book{b, restored(t, b)} {
				l := b.slots[0].ledger
				if l.currentSpec() == c.Spec || *l.created() != c.Spec {
					t.Errorf("created as %+v and now %+v", *l.created(), l.spec)
				}
			}
			again := *c
			again.Meta.Key = "again"
			if out := apply(3, &again); out.Code != stock.OK || !out.Replayed {
				t.Errorf("the same creation again: %+v", out)
			}
		})
	}
}

// A restored ledger must not keep the snapshot's head reachable.
func TestRestoreCopiesCreationSpec(t *testing.T) {
	b, apply := shard(t)
	apply(1, create("tea", 9))
	apply(2, &Adjust{Meta: Meta{Key: "a"}, SKU: "tea", Delta: 3})
	apply(3, &Update{Meta: Meta{Key: "u"}, SKU: "tea", Patch: stock.Patch{Public: new(true)}})
	h := b.slots[0].ledger.head()
	l := newLedger(h.Spec, h.Number, h.Epoch, h.Issuer, &h.Settings, nil)
	if err := l.restore(&h); err != nil {
		t.Fatal(err)
	}
	if l.created() == &h.Creation || *l.created() != h.Creation || l.created().Stock != 9 {
		t.Errorf("the creation is %+v, part of a head: %v", *l.created(), l.created() == &h.Creation)
	}
}

// Read answers a query from the applied state.
func (l *Ledger) Read(q Request) stock.Outcome {
	_, out := q.(query).answer(new(Admission), l, l.now, nil)
	return out
}

func TestLargeCatalogueDropsExpiredOutcomes(t *testing.T) {
	t.Parallel()
	b, apply := shard(t)
	const deadline = 5000
	span := func(now stock.Time) *FlushSpan {
		span, _ := b.Evictable(now, 0, false, 0, 2*largeCatalogue)
		return span
	}
	for i := range largeCatalogue {
		if i == largeCatalogue-1 && span(deadline) != nil {
			t.Error("a small catalogue needs a log entry")
		}
		apply(1000, &Upsert{Meta: Meta{Key: "k", Deadline: deadline}, SKU: fmt.Sprint("sku-", i), Stock: new(int64(1))})
	}
	if span(deadline-1) != nil || span(deadline) == nil {
		t.Fatalf("spans: %+v before the deadline, %+v at it", span(deadline-1), span(deadline))
	}
	apply(deadline, span(deadline))
	b.Each(func(l *Ledger) {
		if l.outcomes.list != nil || !l.idle() {
			t.Fatalf("%s keeps an outcome or tables", l.Name())
		}
	})
	if span(deadline) != nil || restored(t, b).Hash() != b.Hash() {
		t.Error("the span repeats, or a snapshot has another hash")
	}
}

func teaOrderID(counter uint64) stock.OrderID {
	return stock.OrderID{Partition: stock.PartitionOf("tea"), SKU: 1, Counter: counter}
}
