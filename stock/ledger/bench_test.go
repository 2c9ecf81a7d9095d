package ledger

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"math"
	"runtime"
	"testing"
	"time"

	"holdfast/stock"
	"holdfast/stock/balance"
)

// BenchmarkApply measures one order in one ledger, including key, limit and hash.
func BenchmarkApply(b *testing.B) {
	place := func(i int) *Place { return order("shoe", fmt.Sprint("user-", i), fmt.Sprint("key-", i), 1) }
	for _, c := range []struct {
		name   string
		ledger func() *Ledger
		make   func(i int) Command
	}{
		{"work=place", bigLedger, func(i int) Command { return place(i) }},
		{"work=replay", bigLedger, func(int) Command { return place(0) }},
		{"work=refused", bigLedger, func(i int) Command { return order("shoe", "user-0", fmt.Sprint("other-", i), 1) }},
		{"work=sizes", sizesLedger, func(i int) Command { return withLines(place(i), stock.Wanted{Variant: fmt.Sprint(i % 12)}) }},
		{"work=seats", seatsLedger, func(i int) Command { return withLines(place(i), stock.Wanted{AnyOf: []string{"stalls"}}) }},
	} {
		b.Run(c.name, func(b *testing.B) {
			const ahead = 1 << 16
			var l *Ledger
			commands := make([]Command, ahead)
			b.ReportAllocs()
			for i := 0; b.Loop(); i++ {
				if i%ahead == 0 {
					b.StopTimer()
					if l == nil || l.balance.Takeable() < ahead {
						l = c.ledger()
						l.Apply(stock.Position{Index: 1, Now: 1}, place(0))
					}
					for k := range commands {
						commands[k] = c.make(i + k + 1)
					}
					b.StartTimer()
				}
				l.Apply(stock.Position{Index: uint64(i), Now: stock.Time(i)}, commands[i%ahead])
			}
		})
	}
}

func bigLedger() *Ledger {
	spec := stock.Spec{SKU: "shoe", Stock: stock.MaxStock, Mode: stock.ModeHold, HoldTTLMS: stock.MaxHoldTTLMS, LimitPerUser: 1, MaxQty: 1}
	settings := stock.DefaultSettings()
	settings.MaxOpenOrders = math.MaxInt64
	l := newLedger(spec, 1, 0, stock.MaxIssuer, &settings, NewBook().journal)
	l.balance = balance.New(spec.Stock, 0)
	return l
}

func sizesLedger() *Ledger { return bigLedgerOf(12, "", stock.MaxStock/12) }

func seatsLedger() *Ledger { return bigLedgerOf(1<<16, "stalls", 1) }

// bigLedgerOf has variants whose names count from 0.
func bigLedgerOf(variants int, group string, units int64) *Ledger {
	l := bigLedger()
	l.balance = balance.New(int64(variants)*units, 0)
	l.startVariants(0)
	for i := range variants {
		l.variants.push(fmt.Sprint(i), group, variantRow{balance: balance.New(units, 0)})
	}
	return l
}

func heap() int64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// BenchmarkSnapshot writes and reads a million orders.
func BenchmarkSnapshot(b *testing.B) {
	const orders = 1_000_000
	book, apply := shard(b)
	apply(1, create("shoe", stock.MaxStock))
	for i := range orders {
		apply(2, order("shoe", fmt.Sprintf("user-%08d", i), fmt.Sprintf("key-%08d", i), 1))
	}
	var buf bytes.Buffer
	b.Run("work=write/orders=1M", func(b *testing.B) {
		for b.Loop() {
			buf.Reset()
			if _, err := book.Cut().WriteTo(&buf); err != nil {
				b.Fatal(err)
			}
		}
		b.ReportMetric(float64(buf.Len())/orders, "B/order")
	})
	b.Run("work=read/orders=1M", func(b *testing.B) {
		for b.Loop() {
			if _, err := ReadSnapshot(bytes.NewReader(buf.Bytes())); err != nil {
				b.Fatal(err)
			}
		}
	})
}

// BenchmarkSnapshotOfManySKUs writes and reads 20,000 SKUs without orders.
func BenchmarkSnapshotOfManySKUs(b *testing.B) {
	book, apply := shard(b)
	for i := range 20_000 {
		apply(1, create(fmt.Sprint("sku-", i), 100))
	}
	var buf bytes.Buffer
	b.Run("work=write", func(b *testing.B) {
		for b.Loop() {
			buf.Reset()
			if _, err := book.Cut().WriteTo(&buf); err != nil {
				b.Fatal(err)
			}
		}
	})
	b.Run("work=read", func(b *testing.B) {
		for b.Loop() {
			if _, err := ReadSnapshot(bytes.NewReader(buf.Bytes())); err != nil {
				b.Fatal(err)
			}
		}
	})
}

// BenchmarkShard measures one order through a Book with many SKUs.
func BenchmarkShard(b *testing.B) {
	for _, skus := range []int{1, 1000} {
		b.Run(fmt.Sprintf("skus=%d", skus), func(b *testing.B) {
			const ahead = 1 << 16
			book, apply := shard(b)
			for i := range skus {
				apply(1, create(fmt.Sprint("sku-", i), stock.MaxStock))
			}
			book.SetJournalLimit(1 << 20)
			commands := make([]Command, ahead)
			index := book.Index()
			for i := 0; b.Loop(); i++ {
				if i%ahead == 0 {
					b.StopTimer()
					for k := range commands {
						commands[k] = order(fmt.Sprint("sku-", k%skus), fmt.Sprint("user-", i+k), fmt.Sprint("key-", i+k), 1)
					}
					b.StartTimer()
				}
				if i%256 == 0 {
					index++
					book.Begin(Header{Clock: 2}, index)
				}
				book.Apply(stock.Position{Index: index, Now: 2}, commands[i%ahead])
			}
		})
	}
}

// BenchmarkHashMark measures Book.Hash after all SKUs changed, and after one changed.
func BenchmarkHashMark(b *testing.B) {
	const skus = 100_000
	book, apply := shard(b)
	for i := range skus {
		apply(1, create(fmt.Sprint("sku-", i), 10))
	}
	for _, changed := range []int{1, skus} {
		b.Run(fmt.Sprintf("skus=%d/changed=%d", skus, changed), func(b *testing.B) {
			for b.Loop() {
				for _, s := range book.slots[:changed] {
					book.markDirty(s)
				}
				book.Hash()
			}
		})
	}
}

// BenchmarkLongest reports the slowest apply of the batch commands over 250,000 orders (R3).
func BenchmarkLongest(b *testing.B) {
	const orders = 1 << 18
	mark := func(int) (stock.Time, Command) { return 1e9, &FlushSpan{Index: 1 << 40, Last: math.MaxUint32} }
	expire := func(int) (stock.Time, Command) { return 5000, &Expire{SKU: "sku-0"} }
	settings := func(i int) (stock.Time, Command) {
		return 3, &SetSettings{Meta: Meta{Key: fmt.Sprint(i)}, Settings: stock.DefaultSettings()}
	}
	for _, c := range []struct {
		name string
		mode stock.Mode
		skus int
		paid bool // all but one in a hundred on_order orders are paid later
		run  func(i int) (stock.Time, Command)
	}{
		{"work=expire/skus=1", stock.ModeHold, 1, false, expire},
		{"work=mark/skus=1", stock.ModeOnOrder, 1, false, mark},
		{"work=mark-paid/skus=1", stock.ModeOnOrder, 1, true, mark},
		{"work=mark/skus=32k", stock.ModeOnOrder, 1 << 15, false, mark},
		{"work=settings/skus=256k", stock.ModeOnOrder, orders, false, settings},
	} {
		b.Run(c.name, func(b *testing.B) {
			longest := time.Duration(0)
			for b.Loop() {
				b.StopTimer()
				apply := manyOrders(b, c.mode, c.skus, orders, c.paid)
				b.StartTimer()
				for i := range 8 {
					now, command := c.run(i)
					begin := time.Now()
					apply(now, command)
					longest = max(longest, time.Since(begin))
				}
			}
			b.ReportMetric(float64(longest.Microseconds())/1000, "longest-ms")
		})
	}
}

func manyOrders(b *testing.B, mode stock.Mode, skus, orders int, paid bool) func(stock.Time, Command) stock.Outcome {
	book, apply := shard(b)
	for i := range skus {
		c := create(fmt.Sprint("sku-", i), stock.MaxStock)
		c.Spec.Mode = mode
		apply(1, c)
	}
	for i := range orders {
		apply(1, order(fmt.Sprint("sku-", i%skus), fmt.Sprint("u", i), fmt.Sprint("k", i), 1))
	}
	for i := 0; paid && i < orders; i++ {
		if i%100 != 0 {
			id := stock.OrderID{Issuer: book.issuer, Partition: book.slots[0].ledger.partition, SKU: 1, Counter: uint64(i + 1)}
			apply(2, &Confirm{Order: id, PaymentID: "p"})
		}
	}
	return apply
}

// BenchmarkSKUs reports the heap that one SKU takes, idle and with a few orders.
func BenchmarkSKUs(b *testing.B) {
	const skus = 50_000
	for _, orders := range []int{0, 1, 10} {
		b.Run(fmt.Sprintf("orders=%d", orders), func(b *testing.B) {
			for b.Loop() {
				before := heap()
				book, apply := shard(b)
				book.SetJournalLimit(changeChunkSize)
				for i := range skus {
					name := fmt.Sprint("sku-", i)
					apply(1, create(name, 100))
					for k := range orders {
						apply(1, order(name, fmt.Sprint("u", k), fmt.Sprint("k", k), 1))
					}
				}
				b.ReportMetric(float64(heap()-before)/skus, "B/sku")
				runtime.KeepAlive(book)
			}
		})
	}
}

// BenchmarkMemory reports the total heap per order and per idle SKU, with a million of each.
// Settled orders are paid and within retention. All orders are flushed, so the journal is empty.
func BenchmarkMemory(b *testing.B) {
	const many = 1_000_000
	for _, c := range []struct {
		name, unit string
		fill       func(b *testing.B) any
	}{
		{"state=open", "B/order", func(b *testing.B) any { return filledLedger(b, many, 1, false, numbered) }},
		{"state=open-two-per-user", "B/order", func(b *testing.B) any { return filledLedger(b, many, 2, false, numbered) }},
		{"state=settled", "B/order", func(b *testing.B) any { return filledLedger(b, many, 1, true, numbered) }},
		{"state=settled-uuid-keys", "B/order", func(b *testing.B) any { return filledLedger(b, many, 1, true, uuidKeys) }},
		{"state=settled-all-uuids", "B/order", func(b *testing.B) any { return filledLedger(b, many, 1, true, uuids) }},
		{"state=idle-sku", "B/sku", func(b *testing.B) any { return idleBook(b, many) }},
	} {
		b.Run(c.name, func(b *testing.B) {
			for b.Loop() {
				before := heap()
				kept := c.fill(b)
				taken := heap() - before
				b.ReportMetric(float64(taken)/many, c.unit)
				b.ReportMetric(float64(taken)/1e6, "MB")
				runtime.KeepAlive(kept)
			}
		})
	}
}

// numbered, uuids and uuidKeys return text i of a kind: "key", "user" or "pay".
func numbered(kind string, i int) string { return fmt.Sprintf("%s-%08d", kind, i) }

func uuids(kind string, i int) string {
	b := sha256.Sum256([]byte(numbered(kind, i)))
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:16])
}

func uuidKeys(kind string, i int) string {
	if kind == "key" {
		return uuids(kind, i)
	}
	return numbered(kind, i)
}

// filledLedger has perUser orders of each user, optionally paid a minute later.
func filledLedger(b testing.TB, orders, perUser int, paid bool, text func(kind string, i int) string) *Ledger {
	b.Helper()
	return fillLedger(b, bigLedger(), stock.Wanted{}, orders, perUser, paid, text)
}

func fillLedger(b testing.TB, l *Ledger, line stock.Wanted, orders, perUser int, paid bool, text func(kind string, i int) string) *Ledger {
	b.Helper()
	l.spec.LimitPerUser = int64(perUser)
	for i := range orders {
		l.Apply(stock.Position{Index: uint64(i + 1), Now: stock.Time(i)}, withLines(order("shoe", text("user", i/perUser), text("key", i), 1), line))
	}
	for i := 0; paid && i < orders; i++ {
		id := stock.OrderID{Issuer: l.issuer, Partition: l.partition, SKU: l.number, Counter: uint64(i + 1)}
		out := l.Apply(stock.Position{Index: uint64(orders + i + 1), Now: stock.Time(i + 60_000)}, &Confirm{Order: id, PaymentID: text("pay", i)})
		if out.Code != stock.OK {
			b.Fatal(out)
		}
	}
	l.Changes(Span{Since: l.index, Durable: l.index})
	return l
}

func idleBook(b *testing.B, skus int) *Book {
	b.Helper()
	book, apply := shard(b)
	book.SetJournalLimit(changeChunkSize)
	for i := range skus {
		if out := apply(1, create(fmt.Sprintf("sku-%08d", i), 100)); out.Code != stock.OK {
			b.Fatal(out)
		}
	}
	return book
}

// BenchmarkReplay decodes and applies a million orders, as a restart does. longest-ms is the
// slowest entry of 1,000 orders.
func BenchmarkReplay(b *testing.B) {
	const orders, entry = 1_000_000, 1000
	var log [][]byte
	w := NewProposalWriter(1 << 20)
	for i := range orders / entry {
		w.Reset(Header{})
		for k := range entry {
			c := order("shoe", fmt.Sprintf("user-%08d", i*entry+k), fmt.Sprintf("key-%08d", i*entry+k), 1)
			if err := w.Add(c); err != nil {
				b.Fatal(err)
			}
		}
		log = append(log, w.Seal(stock.Time(2+i)))
	}
	longest := time.Duration(0)
	b.ReportAllocs()
	for b.Loop() {
		b.StopTimer()
		book, apply := shard(b)
		apply(1, create("shoe", stock.MaxStock))
		b.StartTimer()
		for _, data := range log {
			begin := time.Now()
			p, err := DecodeProposal(data)
			if err != nil {
				b.Fatal(err)
			}
			at := book.Begin(p.Header, book.Index()+1)
			for _, c := range p.Commands {
				if out := book.ApplyNoReply(at, c); out.Code != stock.OK {
					b.Fatalf("%+v", out)
				}
			}
			longest = max(longest, time.Since(begin))
		}
	}
	b.ReportMetric(float64(b.N)*orders/b.Elapsed().Seconds(), "orders/s")
	b.ReportMetric(float64(longest.Microseconds())/1000, "longest-ms")
}

// BenchmarkHotSKU measures Admit, Apply and Finish per order, in overlapping batches, on a ledger
// with a million orders.
func BenchmarkHotSKU(b *testing.B) {
	const batch, stored = 1000, 1_000_000
	for _, proposed := range []int{1, 16} {
		b.Run(fmt.Sprintf("batch=%d/under-way=%d", batch, proposed), func(b *testing.B) {
			l, w := bigLedger(), &Admission{}
			for i := range stored / batch {
				decideAll(b, w, l, flightsOf("stored", i*batch, batch), 1)
			}
			var log [][]Flight
			b.ReportAllocs()
			for i := 0; b.Loop(); i++ {
				b.StopTimer()
				flights := flightsOf("new", i*batch, batch)
				log = append(log, flights)
				b.StartTimer()
				admitAll(b, w, l, flights)
				if len(log) == proposed {
					decideAll(b, w, l, log[0], uint64(i+2))
					log = log[1:]
				}
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*batch), "ns/order")
		})
	}
}

func admitAll(b *testing.B, w *Admission, l *Ledger, flights []Flight) {
	var ahead Prefetcher
	for i := range flights {
		if i%PrefetchOrders == 0 {
			for _, f := range flights[i:min(i+PrefetchOrders, len(flights))] {
				ahead.Add(l, w, f.Req)
			}
			ahead.Fetch()
		}
		if action, out := w.Admit(l, 2, &flights[i]); action != Propose {
			b.Fatal(action, out)
		}
	}
}

func decideAll(b *testing.B, w *Admission, l *Ledger, flights []Flight, index uint64) {
	var ahead Prefetcher
	for i := range flights {
		if i%PrefetchOrders == 0 {
			for _, f := range flights[i:min(i+PrefetchOrders, len(flights))] {
				ahead.Add(l, w, f.Req)
			}
			ahead.Fetch()
			l.Preallocate(min(PrefetchOrders, len(flights)-i))
		}
		if out := l.Apply(stock.Position{Index: index, Now: 2}, flights[i].Req.(Command)); out.Code != stock.OK {
			b.Fatal(out)
		}
	}
	for i := range flights {
		w.Finish(&flights[i])
	}
}

func flightsOf(name string, first, n int) []Flight {
	flights := make([]Flight, n)
	for i := range flights {
		flights[i].Req = order("shoe", fmt.Sprintf("%s-user-%08d", name, first+i), fmt.Sprintf("%s-key-%08d", name, first+i), 1)
	}
	return flights
}
