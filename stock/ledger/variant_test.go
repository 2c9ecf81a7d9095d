package ledger

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
	"holdfast/stock/balance"
)

// teaInSizes creates "tea" with two units each of S and M, in the group "tins", and of L.
func teaInSizes() *Create {
	spec := stock.Spec{SKU: "tea", Mode: stock.ModeHold, HoldTTLMS: 1000, MaxQty: stock.MaxStock, ClosesAt: 1 << 40}
	return &Create{Spec: spec, Seed: stock.Hash{1}, Variants: []stock.VariantSpec{
		{Name: "S", Group: "tins", Stock: 2}, {Name: "M", Group: "tins", Stock: 2}, {Name: "L", Stock: 2},
	}}
}

func warehouseOf(t *testing.T, c *Create) *warehouse {
	w := &warehouse{Book: NewBook(), t: t}
	w.do(&Init{Partitions: []stock.Partition{stock.PartitionOf("tea")}, Settings: stock.DefaultSettings()})
	w.do(c)
	w.tea = w.Owner(&GetSKU{SKU: "tea"}).Ledger
	return w
}

func teaOfSize(size, user string, qty int64) *Place {
	return &Place{SKU: "tea", Variant: size, User: user, Qty: qty}
}

func upsertTea(list ...UpsertVariant) *Upsert { return &Upsert{SKU: "tea", Variants: list} }

func (w *warehouse) countOf(size string, onHand int64) UpsertVariant {
	return UpsertVariant{Name: size, Count: w.count(onHand, 0).Count}
}

// hasSizes compares available/held/sold/shortfall, before and after a restore.
func (w *warehouse) hasSizes(want string) {
	w.t.Helper()
	var got []string
	for _, v := range w.tea.Variants() {
		got = append(got, fmt.Sprintf("%s %d/%d/%d/%d", v.Name, v.Available, v.Held, v.Sold, v.Shortfall))
	}
	if strings.Join(got, ", ") != want || w.tea.Broken() {
		w.t.Fatalf("got %q, want %s; broken: %t", got, want, w.tea.Broken())
	}
	again := restored(w.t, w.Book).Ledger(1)
	if !slices.Equal(again.Variants(), w.tea.Variants()) || again.Availability() != w.tea.Availability() {
		w.t.Fatalf("restored: %+v", again.Variants())
	}
}

func (w *warehouse) refuses(c Command, code stock.Code) *stock.Detail {
	w.t.Helper()
	out := w.try(c)
	if out.Code != code {
		w.t.Fatalf("%+v: %v %+v, want %v", c, out.Code, out.Detail, code)
	}
	return out.Detail
}

func TestVariantsAreCountedSeparately(t *testing.T) {
	w := warehouseOf(t, teaInSizes())
	small := w.do(teaOfSize("S", "ada", 2)).Order.ID
	w.do(&Confirm{Order: w.do(teaOfSize("L", "bob", 2)).Order.ID, PaymentID: "p"})
	w.do(teaOfSize("M", "cy", 1))
	early := []UpsertVariant{w.countOf("S", 1), w.countOf("L", 0), w.countOf("M", 9)}
	w.do(&Adjust{SKU: "tea", Variant: "M", Delta: 3})
	if d := w.refuses(upsertTea(early...), stock.StaleCount); d.Variant != "M" {
		t.Errorf("stale: %+v", d)
	}
	w.do(upsertTea(early[:2]...))
	w.hasSizes("S 0/2/0/1, M 4/1/0/0, L 0/0/2/2")
	w.has(4, 3, 2, 3)
	if got := w.tea.unsold(); got != 6 {
		t.Errorf("%d units are unsold", got)
	}
	out := w.tea.Read(&GetShortfall{SKU: "tea", Variant: "S"})
	if out.Variant.Shortfall != 1 || len(out.Page.Orders) != 1 || out.Page.Orders[0].ID != small {
		t.Errorf("shortfall: %+v of %+v", out.Page, out.Variant)
	}
	w.refuses(&Adjust{SKU: "tea", Variant: "S", Delta: -1}, stock.InsufficientStock)
	w.refuses(&Adjust{SKU: "tea", Variant: "tins", Delta: 1}, stock.VariantNotFound)
	for _, out := range []stock.Outcome{w.try(&Adjust{SKU: "tea", Delta: 1}), w.try(w.count(1, 0)), w.tea.Read(&GetShortfall{SKU: "tea"})} {
		if out.Code != stock.InvalidValue || !out.Detail.FieldMissing() {
			t.Errorf("without a variant: %v %+v", out.Code, out.Detail)
		}
	}
	w.do(&Cancel{Order: small})
	w.hasSizes("S 1/0/0/0, M 4/1/0/0, L 0/0/2/2")
	version := w.tea.variantVersion(1)
	if out := w.do(upsertTea(w.countOf("S", 1))); out.Result != stock.Unchanged || out.Variant.Version != version {
		t.Errorf("a count without a change: %v %+v", out.Result, out.Variant)
	}
}

func TestAdjustmentOfAVariant(t *testing.T) {
	w := warehouseOf(t, teaInSizes())
	settings := stock.DefaultSettings()
	settings.ExpiryBatch = 1
	w.do(&SetSettings{Settings: settings})
	w.do(teaOfSize("S", "ada", 2))
	w.do(teaOfSize("M", "bob", 2))
	w.now += 2000
	remove := &Adjust{SKU: "tea", Variant: "M", Delta: -1}
	w.refuses(remove, stock.Busy) // The hold of S uses up the batch (R3).
	first := w.do(remove)
	w.do(teaOfSize("M", "cy", 1))
	if again := w.do(remove); !again.Replayed || *again.Variant != *first.Variant {
		t.Errorf("repeated: %+v", again.Variant)
	}
	remove.Variant = "S"
	w.refuses(remove, stock.IdempotencyKeyReused)
	w.hasSizes("S 2/0/0/0, M 0/1/0/0, L 2/0/0/0")
}

func TestUpsertOfVariantsIsAllOrNothing(t *testing.T) {
	w := warehouseOf(t, teaInSizes())
	one := new(int64(1))
	for name, c := range map[string]struct {
		last  UpsertVariant
		field string // empty for VariantNotFound
	}{
		"no name":                    {UpsertVariant{Stock: one}, "variant"},
		"twice":                      {UpsertVariant{Name: "XL", Stock: one}, "variant"},
		"named like a group":         {UpsertVariant{Name: "tins", Stock: one}, "variant"},
		"named like a new group":     {UpsertVariant{Name: "bags", Stock: one}, "variant"},
		"in a variant":               {UpsertVariant{Name: "XS", Group: "L", Stock: one}, "group"},
		"in a new variant":           {UpsertVariant{Name: "XS", Group: "XL", Stock: one}, "group"},
		"in itself":                  {UpsertVariant{Name: "XS", Group: "XS", Stock: one}, "group"},
		"moved to a group":           {UpsertVariant{Name: "L", Group: "tins"}, "group"},
		"negative":                   {UpsertVariant{Name: "XS", Stock: new(int64(-1))}, "stock"},
		"too much stock":             {UpsertVariant{Name: "XS", Stock: new(int64(stock.MaxStock - 9))}, "stock"},
		"too high a count":           {w.countOf("L", stock.MaxStock-7), "on_hand"},
		"an invalid first count":     {UpsertVariant{Name: "XS", Stock: one, Count: &balance.Count{}}, "counted_at"},
		"the count of a misspelling": {w.countOf("XS", 1), ""},
	} {
		u := upsertTea(w.countOf("S", 5), UpsertVariant{Name: "XL", Group: "bags", Stock: one}, c.last)
		u.Patch.Public = new(true)
		out := w.try(u)
		if !out.Code.Refused() || out.Detail.Field != c.field || out.Detail.Variant != c.last.Name || w.tea.spec.Public {
			t.Errorf("%s: %v %+v", name, out.Code, out.Detail)
		}
		w.hasSizes("S 2/0/0/0, M 2/0/0/0, L 2/0/0/0")
	}
	for _, want := range []stock.Result{stock.Updated, stock.Unchanged} {
		if got := w.do(upsertTea(UpsertVariant{Name: "S", Stock: one}, UpsertVariant{Name: "XL", Stock: one})).Result; got != want {
			t.Errorf("got %v, want %v", got, want)
		}
	}
	w.hasSizes("S 2/0/0/0, M 2/0/0/0, L 2/0/0/0, XL 1/0/0/0")
}

func TestPlainSKUGetsNoVariants(t *testing.T) {
	w := newWarehouse(t, 5)
	small := UpsertVariant{Name: "S", Stock: new(int64(1))}
	w.refuses(upsertTea(small), stock.InvalidValue)
	w.refuses(upsertTea(w.countOf("S", 1)), stock.VariantNotFound)
	w.do(&Delete{SKU: "tea"})
	w.refuses(upsertTea(w.countOf("S", 1)), stock.SKUNotFound)
	w.refuses(upsertTea(small, w.countOf("M", 1)), stock.VariantNotFound)
	w.refuses(&Upsert{SKU: "tea", Variants: []UpsertVariant{small}, MustExist: true}, stock.SKUNotFound)
	w.refuses(&Upsert{SKU: "tea", Variants: []UpsertVariant{small}, Stock: small.Stock}, stock.InvalidValue)
	w.do(upsertTea(small))
	late := &Upsert{SKU: "tea", Variants: []UpsertVariant{small}, IfID: w.tea.View().ID()}
	if out, _ := late.previewAt(w.Ledger(2), w.now); out.Code != stock.SKUReplaced {
		t.Errorf("admission of a command for the deleted SKU: %v", out.Code)
	}
	w.refuses(late, stock.SKUReplaced)
	if out := w.Ledger(2).Read(&ListVariants{SKU: "tea", Number: 1, Limit: 1}); out.Code != stock.SKUReplaced {
		t.Errorf("the cursor of a deleted SKU: %v", out.Code)
	}
}

func TestRepeatedCreationComparesVariants(t *testing.T) {
	w := warehouseOf(t, teaInSizes())
	w.do(&Adjust{SKU: "tea", Variant: "S", Delta: 1})
	w.do(upsertTea(UpsertVariant{Name: "XL", Stock: new(int64(1))}))
	w.Book = restored(t, w.Book)
	if out := w.do(teaInSizes()); !out.Replayed || out.SKU.Stock != 8 || out.SKU.Variants != 4 {
		t.Errorf("repeated: %+v", out.SKU)
	}
	for name, change := range map[string]func(*Create){
		"none":  func(c *Create) { c.Variants = nil },
		"fewer": func(c *Create) { c.Variants = c.Variants[:2] },
		"order": func(c *Create) { slices.Reverse(c.Variants) },
		"name":  func(c *Create) { c.Variants[0].Name = "XS" },
		"group": func(c *Create) { c.Variants[0].Group = "" },
		"stock": func(c *Create) { c.Variants[0].Stock++ },
	} {
		c := teaInSizes()
		change(c)
		if d := w.refuses(c, stock.SKUExists); !slices.Equal(d.Differs, []string{"variants"}) {
			t.Errorf("%s: %v differ", name, d.Differs)
		}
	}
}

func TestSumsOfVariantsDoNotOverflow(t *testing.T) {
	w := warehouseOf(t, teaInSizes())
	const most = stock.MaxStock - 6
	for _, size := range []string{"S", "M"} {
		w.do(&Adjust{SKU: "tea", Variant: size, Delta: most})
		w.refuses(&Adjust{SKU: "tea", Variant: "L", Delta: 1}, stock.InvalidValue)
		id := w.do(&Confirm{Order: w.do(teaOfSize(size, "ada", most)).Order.ID, PaymentID: "p"}).Order.ID
		w.do(&Return{Order: id})
	}
	w.refuses(upsertTea(w.countOf("S", 0), w.countOf("M", 0)), stock.InvalidValue) // the shortfalls
	w.hasSizes("S 2/0/0/0, M 2/0/0/0, L 2/0/0/0")
	if got := w.tea.View().SoldTotal; got != stock.MaxStock {
		t.Errorf("sold_total is %d", got)
	}
}

func TestEntryReportsThePreparedUnitsOfItsVariant(t *testing.T) {
	w := warehouseOf(t, teaInSizes())
	w.RecordEvents()
	ask := Ask{Order: stock.OrderID{SKU: 9, Counter: 1}, User: "ada", Lines: []stock.Wanted{{SKU: "tea", Variant: "S", Qty: 2}}}
	w.do(&Prepare{To: w.tea.address(), Ask: ask, Seq: 1, Until: 5000})
	entry := teaOfSize("S", "bob", 1)
	entry.Options = &PlaceOptions{Waitlist: true}
	w.do(entry)
	var got []stock.EventVariant
	err := stock.ReadEvents(w.TakeEvents(), stock.Position{}, 0, func(e *stock.Event) bool {
		if e.Type == stock.EventEntered {
			got = slices.Clone(e.Variants)
		}
		return true
	})
	want := []stock.EventVariant{{Name: "S", Group: "tins", Stock: 2, Held: 2}}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("the event has %+v, want %+v; error %v", got, want, err)
	}
}

func TestEntriesKeepOnlyTheirVariant(t *testing.T) {
	w := warehouseOf(t, teaInSizes())
	first := w.do(teaOfSize("S", "ada", 2)).Order.ID
	entry := teaOfSize("S", "bob", 2)
	entry.Options = &PlaceOptions{Waitlist: true}
	w.do(entry)
	w.do(&Cancel{Order: first})
	w.refuses(teaOfSize("S", "cy", 1), stock.EntriesWaiting)
	if w.tea.Availability().Allocating || w.tea.nextTakeable(1, 0, false) != 2 || w.tea.nextTakeable(1, 0, true) != 1 {
		t.Error("the entry for S keeps M too, or does not keep S")
	}
	w.do(teaOfSize("M", "cy", 2))
	w.do(teaOfSize("L", "cy", 2))
	if !w.tea.Availability().Allocating {
		t.Error("all available units are kept, but the SKU is not allocating")
	}
	w.hasSizes("S 2/0/0/0, M 0/2/0/0, L 0/2/0/0")
	w.do(&Expire{SKU: "tea"})
	w.hasSizes("S 0/2/0/0, M 0/2/0/0, L 0/2/0/0")
}

func TestDrawOverVariants(t *testing.T) {
	c := teaInSizes()
	c.Spec.Allocation = stock.AllocationScore
	c.Spec.LimitPerUser = 2
	c.Spec.MaxQty = 2
	c.Spec.DrawAt = 2000
	c.Spec.Waves = stock.WavesOf(stock.Wave{Name: "all", OpensAt: 1, Cap: 4})
	w := warehouseOf(t, c)
	digest := hashOf(c.Seed[:])
	var best stock.OrderID
	for score, size := range []string{"S", "M", "L", "L"} {
		entry := teaOfSize(size, fmt.Sprint(score), 2)
		entry.Options = &PlaceOptions{Wave: "all", Score: int32(score)}
		best = w.do(entry).Order.ID
		digest = hashOf(fmt.Appendf(digest[:], "%v,2,%d,all,%s", best, score, size))
	}
	w.now = 2000
	w.do(&Expire{SKU: "tea"})
	w.hasSizes("S 2/0/0/0, M 0/2/0/0, L 0/2/0/0")
	w.do(&Cancel{Order: best})
	w.do(&Expire{SKU: "tea"})
	d := w.tea.Read(&GetDraw{SKU: "tea", Limit: 4}).Draw
	if e := d.Entries; d.Digest != digest || e[0].Result != stock.ResultEntered || e[2].Result != stock.ResultWon || e[2].Variant != "L" {
		t.Errorf("draw: %+v", d)
	}
}

func (l *Ledger) damageVariant(v variant, change func(*balance.Counters)) {
	c := l.balanceOf(v).Counters()
	change(&c)
	*l.editBalance(v) = balance.Restore(c)
	l.saveBalance(v)
}

func TestOneOversoldVariantBreaksTheSKU(t *testing.T) {
	w := warehouseOf(t, teaInSizes())
	w.tea.damageVariant(1, func(c *balance.Counters) { c.Available, c.Held = -1, 3 })
	w.try(&Expire{SKU: "tea"})
	if !w.tea.Broken() || !restored(t, w.Book).Ledger(1).Broken() {
		t.Error("valid sums hide a negative counter")
	}
}

func TestSnapshotChecksEachVariant(t *testing.T) {
	for want, damage := range map[string]func(*Ledger){
		"variant 1: they hold": func(l *Ledger) {
			l.damageVariant(1, func(c *balance.Counters) { c.Available, c.Held = 2, 0 })
			l.damageVariant(2, func(c *balance.Counters) { c.Available, c.Held = 1, 1 })
		},
		"variant 2: the shortfall": func(l *Ledger) { l.damageVariant(2, func(c *balance.Counters) { c.Shortfall = 1 }) },
		"not the sum":              func(l *Ledger) { l.balance.Adjust(1, 0) },
		"repeats the name":         func(l *Ledger) { l.variants.push("tins", "", variantRow{}) },
		"invalid name":             func(l *Ledger) { l.variants.push("..", "", variantRow{}) },
		"newer than its SKU":       func(l *Ledger) { l.variants.push("XL", "", variantRow{version: 99}) },
		"number of variants":       func(l *Ledger) { l.variants.Count++ },
		"hash mismatch":            func(l *Ledger) { l.variants.labels[0].name = "s" },
	} {
		w := warehouseOf(t, teaInSizes())
		w.do(teaOfSize("S", "ada", 1))
		damage(w.tea)
		var file bytes.Buffer
		_, err := w.Cut().WriteTo(&file)
		if err == nil {
			_, err = ReadSnapshot(&file)
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestCutKeepsItsVariants(t *testing.T) {
	w := warehouseOf(t, teaInSizes())
	before, cut := snapshot(t, w.Book), w.Cut()
	w.do(teaOfSize("S", "ada", 1))
	w.do(upsertTea(UpsertVariant{Name: "XL", Stock: new(int64(1))}))
	var file bytes.Buffer
	if _, err := cut.WriteTo(&file); err != nil || !bytes.Equal(file.Bytes(), before) {
		t.Errorf("the cut has changed with its SKU: %v", err)
	}
	payloads := frames(snapshot(t, w.Book))
	chunk := payloads[slices.IndexFunc(payloads, func(p []byte) bool { return p[0] == frameVariants })]
	for i := range chunk {
		chunk[i] ^= 1
		if sameOrRefused(t, join(payloads)) {
			t.Errorf("a change of byte %d of the variants is accepted", i)
		}
		chunk[i] ^= 1
	}
}

func TestMostVariantsOfASKU(t *testing.T) {
	longtest.SkipOutsideGate(t, "creates 100,000 variants")
	w := warehouseOf(t, teaInSizes())
	var seats []UpsertVariant
	for i := 3; i < stock.MaxVariants; i++ {
		seats = append(seats, UpsertVariant{Name: fmt.Sprint(i), Group: "stalls", Stock: new(int64(1))})
	}
	w.refuses(upsertTea(seats[:stock.MaxNewVariants+1]...), stock.InvalidValue)
	for part := range slices.Chunk(seats, stock.MaxNewVariants) {
		w.do(upsertTea(part...))
	}
	w.refuses(upsertTea(UpsertVariant{Name: "XL", Stock: new(int64(1))}), stock.InvalidValue)
	if got := w.tea.MemoryBytes(); got < stock.MaxVariants*variantBytes {
		t.Errorf("the ledger counts as %d bytes", got)
	}
	page := w.tea.Read(&ListVariants{SKU: "tea", From: stock.MaxVariants - 3, Limit: 2}).Page
	page = w.tea.Read(&ListVariants{SKU: "tea", Number: page.Number, From: page.Next, Limit: 2}).Page
	if len(page.Variants) != 1 || page.Variants[0].Name != "99999" || page.Next != 0 {
		t.Errorf("the last page: %+v", page)
	}
	for range w.tea.TakeAvailability() {
	}
	w.do(teaOfSize("777", "ada", 1))
	published := slices.Collect(w.tea.TakeAvailability())
	flushed := w.Changes(Span{Since: w.index - 1, Limit: 10}).Variants
	if !slices.Equal(published, []AvailableVariant{{777, "777", 0}}) || len(flushed) != 1 {
		t.Errorf("one order publishes %d variants and flushes %d", len(published), len(flushed))
	}
}

func TestLargestUpsertFitsAProposal(t *testing.T) {
	long := strings.Repeat("x", stock.MaxNameBytes)
	const most = math.MaxInt64
	count := &balance.Count{OnHand: most, SoldSeen: most, ReturnedSeen: new(int64(most)), At: most}
	c := upsertTea(slices.Repeat([]UpsertVariant{{long, long, new(int64(most)), count}}, stock.MaxNewVariants)...)
	w := NewProposalWriter(0)
	if err := w.Add(c); err != nil {
		t.Fatal(err)
	}
	if err := w.Add(&Expire{SKU: "tea"}); !errors.Is(err, stock.ErrTooLarge) {
		t.Errorf("a second command: %v", err)
	}
	if _, err := DecodeProposal(w.Seal(1)); err != nil {
		t.Error(err)
	}
}

// BenchmarkRaffleOverSeats has one entry for each seat. The time of an entry with its ranking and
// its win must not grow in proportion to the seats, and MemoryBytes should be near the heap.
func BenchmarkRaffleOverSeats(b *testing.B) {
	for _, seats := range []int{1000, stock.MaxVariants} {
		b.Run(fmt.Sprintf("seats=%d", seats), func(b *testing.B) {
			for b.Loop() {
				b.StopTimer()
				before := heap()
				book, apply := shard(b)
				raffle := stock.Patch{
					Allocation: new(stock.AllocationRaffle), LimitPerUser: new(int64(1)), DrawAt: new(stock.Time(2)), ClosesAt: new(stock.Time(3)),
				}
				for i := range seats {
					seat := UpsertVariant{Name: fmt.Sprint(i), Group: "stalls", Stock: new(int64(1))}
					apply(1, &Upsert{SKU: "tea", Patch: raffle, Seed: stock.Hash{1}, Variants: []UpsertVariant{seat}})
				}
				l := book.Ledger(1)
				book.journal.reset(book.index)
				b.ReportMetric(float64(heap()-before)/float64(seats), "B/seat")
				b.ReportMetric(float64(l.MemoryBytes())/float64(seats), "estimated-B/seat")
				b.StartTimer()
				for i := range seats {
					name := l.variantName(variant(i + 1))
					apply(1, &Place{Meta: Meta{Key: name}, SKU: "tea", Variant: name, User: name, Qty: 1})
				}
				for l.dueStep(2) != nil {
					apply(2, &Expire{SKU: "tea"})
				}
				if l.balance.Held() != int64(seats) {
					b.Fatalf("%d entries have won", l.balance.Held())
				}
			}
			b.ReportMetric(float64(b.Elapsed())/float64(b.N*seats), "ns/seat")
		})
	}
}
