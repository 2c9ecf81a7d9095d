package ledger

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/vmihailenco/msgpack/v5/msgpcode"

	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
	"holdfast/stock/balance"
	"holdfast/stock/internal/formattest"
	"holdfast/stock/internal/paged"
)

// everyState returns a shard that uses every snapshot field and row kind, plus more orders.
func everyState(t testing.TB, more int) *Book {
	t.Helper()
	b := NewBook()
	index := uint64(0)
	apply := func(now stock.Time, c Command) stock.Outcome {
		index++
		return b.Apply(b.Begin(Header{Clock: now}, index), c)
	}
	id := func(sku string, number uint32, counter uint64) stock.OrderID {
		return stock.OrderID{Issuer: 3, Partition: stock.PartitionOf(sku), SKU: number, Counter: counter}
	}
	all := make([]stock.Partition, stock.Partitions)
	for i := range all {
		all[i] = stock.Partition(i)
	}
	meta := func(key string) Meta { return Meta{Caller: "shop", Key: key, Deadline: 100_000} }
	settings := stock.Settings{RetentionMS: 500, SoldRetentionMS: 500, MaxOpenOrders: 1000, ExpiryBatch: 2, EvictBatch: 3}
	for i, c := range []Command{
		&Init{Epoch: 3, Issuer: 3, Partitions: all, Settings: settings},
		&SetSettings{Meta: meta("settings"), Settings: settings},
		&Create{Meta: meta("1"), Spec: stock.Spec{SKU: "tea", Stock: 9, Mode: stock.ModeHold, HoldTTLMS: 50, LimitPerUser: 6, MaxQty: 5, ClosesAt: 90_000}},
		&Create{Meta: meta("2"), Spec: stock.Spec{SKU: "cup", Stock: 500, Mode: stock.ModeOnOrder, HoldTTLMS: 50, MaxQty: 5, OpensAt: 1, Hot: true}},
		&Create{Meta: meta("3"), Spec: stock.Spec{SKU: "jar", Stock: 1, Mode: stock.ModeOnPayment, HoldTTLMS: 99, MaxQty: 5}},
		&Place{Meta: meta("a"), SKU: "tea", User: "zoë", Qty: 2, ClientRef: "ref"},
		&Place{Meta: Meta{Key: "b"}, SKU: "tea", User: "ben", Qty: 1},
		&Place{Meta: Meta{Key: "c"}, SKU: "tea", User: "ben", Qty: 1},
		&Place{Meta: Meta{Key: "d"}, SKU: "tea", User: "zoë", Qty: 1},
		&Place{Meta: Meta{Key: "e", Deadline: 90_000, Retry: true}, SKU: "tea", User: "zoë", Qty: 5},
		&Fence{Meta: meta("f"), SKU: "tea"},
		&Confirm{Meta: meta("g"), Order: id("tea", 1, 1), PaymentID: "pay"},
		&Cancel{Meta: meta("h"), Order: id("tea", 1, 2)},
		&Return{Meta: meta("i"), Order: id("tea", 1, 1), Qty: 1},
		&Return{Meta: meta("j"), Order: id("tea", 1, 1), Restock: true},
		&Adjust{Meta: meta("k"), SKU: "tea", Delta: 3, Reason: "found"},
		&Place{Meta: meta("l"), SKU: "jar", User: "ben", Qty: 1}, &Place{Meta: meta("m"), SKU: "jar", User: "zoë", Qty: 1},
		&Confirm{Meta: meta("n"), Order: id("jar", 3, 1), PaymentID: "pay"}, &Confirm{Meta: meta("o"), Order: id("jar", 3, 2), PaymentID: "pay"},
		&Freeze{Meta: meta("p"), SKU: "jar", Frozen: true},
	} {
		apply(stock.Time(1000+2*i), c)
	}
	for i := range more { // over more than one page and chunk, some dropped
		key := strings.Repeat("x", i%7) + string(rune('a'+i%26)) + string(rune('a'+i/26))
		apply(stock.Time(1100+i), &Place{Meta: Meta{Key: key}, SKU: "cup", User: key, Qty: 1})
	}
	for range 2 {
		apply(1603, &FlushSpan{Index: index, Last: math.MaxUint32})
	}
	apply(1603, &Expire{SKU: "tea"})
	// A broken SKU is a state like any other.
	b.slots[2].ledger.damageBalance(func(c *balance.Counters) { c.Available++ })
	apply(1604, &Update{Meta: meta("q"), SKU: "jar"})
	return b
}

// Every snapshot format version must stay readable.
func TestGoldenSnapshot(t *testing.T) {
	path := filepath.Join("testdata", "snapshot_v1.hex")
	now := snapshot(t, everyState(t, 300))
	golden := goldenBytes(t, path, now)
	if b := restored(t, everyState(t, 300)); !bytes.Equal(snapshot(t, b), golden) || !b.slots[2].ledger.Broken() {
		t.Error("read and written again, it differs")
	}
}

// frames splits a snapshot into the payloads of its frames.
func frames(b []byte) (payloads [][]byte) {
	for len(b) >= frameHeadBytes {
		n := int(binary.LittleEndian.Uint32(b)) + frameHeadBytes
		if n > len(b) {
			break
		}
		payloads = append(payloads, b[frameHeadBytes:n:n])
		b = b[n:]
	}
	return payloads
}

// join frames the payloads with valid lengths and checksums.
func join(payloads [][]byte) []byte {
	var out []byte
	for _, p := range payloads {
		out = binary.LittleEndian.AppendUint32(out, uint32(len(p)))
		out = binary.LittleEndian.AppendUint32(out, crc32.Checksum(p, castagnoli))
		out = append(out, p...)
	}
	return out
}

// sameOrRefused requires an accepted snapshot to be canonical and its state to be usable.
func sameOrRefused(t *testing.T, b []byte) (read bool) {
	t.Helper()
	book, err := ReadSnapshot(bytes.NewReader(b))
	if err != nil {
		if !errors.Is(err, stock.ErrMalformed) && !errors.Is(err, stock.ErrUnknownCommand) {
			t.Fatalf("refused without a name: %v", err)
		}
		return false
	}
	if again := snapshot(t, book); !bytes.Equal(again, b) {
		t.Errorf("%d bytes were read that are written as %d others", len(b), len(again))
		return false
	}
	index := book.Index()
	apply := func(c Command) { index++; book.Apply(book.Begin(Header{Clock: book.Now() + 1000}, index), c) }
	for _, s := range book.slots {
		for counter := range min(s.ledger.rows.len(), 400) {
			id := stock.OrderID{Issuer: s.ledger.issuer, Partition: s.ledger.partition, SKU: s.number, Counter: counter + 1}
			apply(&Confirm{Meta: Meta{Key: "z"}, Order: id, PaymentID: "z"})
			apply(changeQty(id, s.ledger.Name(), 1, 1))
			apply(&Pay{Meta: Meta{Key: "z"}, Order: id, PaymentID: "y"})
			apply(&Return{Meta: Meta{Key: "i", Caller: "shop"}, Order: id, Restock: true})
		}
		apply(&Place{Meta: Meta{Key: "zz"}, SKU: s.ledger.Name(), User: "zoë", Qty: 1})
		apply(&Expire{SKU: s.ledger.Name()})
		useAllocation(s.ledger, apply)
	}
	apply(&FlushSpan{Index: index, Last: math.MaxUint32})
	snapshot(t, book)
	return true
}

// With repaired checksums, a corrupt byte is rejected or round-trips. The table hash catches all
// changes to rows, so only head fields can pass.
func TestCorruptSnapshotWithValidChecksums(t *testing.T) {
	t.Parallel()
	corruptEveryFrame(t, everyState(t, 300))
	corruptEveryFrame(t, paymentsState(t))
	corruptEveryFrame(t, entriesState(t))
}

func corruptEveryFrame(t *testing.T, b *Book) {
	payloads := frames(snapshot(t, b))
	read, refused := 0, 0
	for k := range payloads {
		for i := 0; i < len(payloads[k]); i += 1 + len(payloads[k])/longtest.Or(100, 10) {
			for _, flip := range []byte{1, 2, 0x40, 0x80} {
				was := payloads[k]
				payloads[k] = bytes.Clone(was)
				payloads[k][i] ^= flip
				if sameOrRefused(t, join(payloads)) {
					read++
				} else {
					refused++
				}
				if t.Failed() {
					t.Fatalf("frame %d (%d), byte %d of %x", k, was[0], i, was)
				}
				payloads[k] = was
			}
		}
	}
	t.Logf("%d read, %d refused", read, refused)
	if read == 0 || refused < read {
		t.Errorf("%d read and %d refused", read, refused)
	}
}

// Frames missing, doubled, swapped or added are refused.
func TestSnapshotFramesInOneOrder(t *testing.T) {
	whole := frames(snapshot(t, everyState(t, 300)))
	for i := range whole {
		var without, doubled, swapped [][]byte
		for k, p := range whole {
			if k != i {
				without = append(without, p)
			}
			doubled = append(doubled, p)
			if k == i {
				doubled = append(doubled, p)
			}
			swapped = append(swapped, whole[map[int]int{i: (i + 1) % len(whole), (i + 1) % len(whole): i}[k]])
			if k != i && k != (i+1)%len(whole) {
				swapped[k] = p
			}
		}
		for what, frames := range map[string][][]byte{"missing": without, "doubled": doubled, "swapped with the next": swapped} {
			if _, err := ReadSnapshot(bytes.NewReader(join(frames))); !errors.Is(err, stock.ErrMalformed) {
				t.Errorf("frame %d %s: %v", i, what, err)
			}
		}
	}
}

func TestSnapshotOfAnotherVersion(t *testing.T) {
	whole := frames(snapshot(t, everyState(t, 300)))
	head := bytes.Clone(whole[0])
	head[4] = byte(stock.Level + 1) // after the kind of frame and the header of a long array
	for name, payloads := range map[string][][]byte{
		"level":               append([][]byte{head}, whole[1:]...),
		"level, other fields": append([][]byte{{frameBook, msgpcode.FixedArrayLow | 2, byte(stock.Level + 1), msgpcode.Nil}}, whole[1:]...),
		"kind of frame":       append([][]byte{whole[0], {lastFrame + 1}}, whole[1:]...),
	} {
		if _, err := ReadSnapshot(bytes.NewReader(join(payloads))); !errors.Is(err, stock.ErrUnknownCommand) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// The hashes of these snapshots are right, so only building the indexes finds the duplicate.
func TestSnapshotWithADuplicate(t *testing.T) {
	t.Parallel()
	for want, repeat := range map[string]func(*Ledger){
		"duplicate user": func(l *Ledger) { l.newUser("ada") },
		"duplicate idempotency key": func(l *Ledger) {
			l.add(&row{key: []byte(formattest.SomeUUID), created: l.now, state: stock.StateFence})
		},
	} {
		b, apply := shard(t)
		apply(1, create("shoe", 1))
		apply(1, order("shoe", "ada", formattest.SomeUUID, 1))
		repeat(b.slots[0].ledger)
		_, err := ReadSnapshot(bytes.NewReader(snapshot(t, b)))
		if !errors.Is(err, stock.ErrMalformed) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

// A ledger with corrupt rows writes no snapshot.
func TestSnapshotNoticesChangedRows(t *testing.T) {
	b := everyState(t, 300)
	b.slots[1].ledger.damage(291, func(r *row) { r.qty++ })
	if _, err := b.Cut().WriteTo(&bytes.Buffer{}); !errors.Is(err, stock.ErrCorrupt) {
		t.Errorf("a changed row was written: %v", err)
	}
}

// FuzzReadSnapshot repairs the checksums, to reach the validation behind them.
func FuzzReadSnapshot(f *testing.F) {
	whole := snapshot(f, everyState(f, 3))
	f.Add(whole)
	f.Add(snapshot(f, paymentsState(f)))
	f.Add(snapshot(f, entriesState(f)))
	b, apply := shard(f)
	apply(1, create("shoe", 5))
	apply(2, order("shoe", "u", "k1", 1))
	f.Add(snapshot(f, b))
	f.Fuzz(func(t *testing.T, b []byte) {
		sameOrRefused(t, join(frames(b)))
		sameOrRefused(t, b)
	})
}

// The deadline queue stores time differences, which negative times could overflow.
func TestRestoreRejectsImpossibleTimes(t *testing.T) {
	b, apply := shard(t)
	apply(1, create("tea", 9))
	apply(2, order("tea", "ann", "k", 1))
	l := b.slots[0].ledger
	r := l.find(1)
	for _, c := range []struct {
		want   string
		change func(*row)
	}{
		{"", func(*row) {}},
		{"expires before its creation", func(r *row) { r.expires = r.created - 1 }},
		{"expires before its creation", func(r *row) { r.expires = math.MinInt64 }},
		{"was created before 1970", func(r *row) { r.created = -1 }},
	} {
		r := r
		c.change(&r)
		if got := l.rowProblem(&r); got != c.want {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}

// The snapshots of these states have correct checksums and hashes.
func TestRestoreNamesTheFailedCheck(t *testing.T) {
	changeRow := func(change func(*row)) func(*Ledger) {
		return func(l *Ledger) {
			r := l.find(1)
			l.edit(1, &r)
			change(&r)
			l.store(1, &r)
		}
	}
	for want, change := range map[string]func(*Ledger){
		"order 1 has a state of another mode":        changeRow(func(r *row) { r.state = stock.StateOpen }),
		"order 1 is not in one of the SKU's waves":   changeRow(func(r *row) { r.entry.wave = 1 }),
		"they hold 2 units, and held is 1":           changeRow(func(r *row) { r.qty++ }),
		"1 are unpaid, and the head counts 2":        func(l *Ledger) { l.waiting++ },
		"user number 0 has ordered 1 units":          func(l *Ledger) { l.addUsed(0, -1) },
		"the version is newer than the last command": func(l *Ledger) { l.version++ },
		"stock is not available + held + sold":       func(l *Ledger) { l.damageBalance(func(c *balance.Counters) { c.Stock++ }) },
	} {
		b, apply := shard(t)
		apply(1, create("tea", 9))
		apply(2, order("tea", "ann", "k", 1))
		change(b.slots[0].ledger)
		_, err := ReadSnapshot(bytes.NewReader(snapshot(t, b)))
		if !errors.Is(err, stock.ErrMalformed) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

// workload runs bursts of random commands on a SKU of many pages, and evicts most orders.
type workload struct {
	r    *rand.Rand
	now  stock.Time
	next int
	ids  []stock.OrderID
}

func (f *workload) command(index uint64) Command {
	f.now += stock.Time(f.r.IntN(3))
	pick := func() stock.OrderID { return f.ids[max(0, len(f.ids)-1-f.r.IntN(600))] }
	meta := Meta{Key: fmt.Sprint("x", f.r.IntN(2*f.next+1))}
	switch n := f.r.IntN(20); {
	case n < 9 || len(f.ids) == 0:
		f.next++
		user := fmt.Sprint("u", f.r.IntN(f.next))
		head := Meta{Caller: []string{"", "shop"}[n%2], Key: fmt.Sprint("k", f.next-f.r.IntN(3))}
		return &Place{Meta: head, SKU: "shoe", User: user, Qty: int64(1 + n%3), ClientRef: user[:n%2]}
	case n < 12:
		return &Confirm{Order: pick(), PaymentID: fmt.Sprint("pay-", f.r.IntN(9))}
	case n < 14:
		return &Cancel{Order: pick()}
	case n < 16:
		return &Return{Meta: meta, Order: pick(), Qty: int64(n % 2), Restock: true}
	case n < 17:
		return &Fence{Meta: meta, SKU: "shoe"}
	case n < 18:
		return &Expire{SKU: "shoe"}
	case n < 19 && f.next%4 == 0:
		return &Update{Meta: meta, SKU: "shoe", Patch: stock.Patch{HoldTTLMS: new(int64(1 + f.r.IntN(2000)))}}
	}
	return &FlushSpan{Index: index - uint64(f.r.IntN(100)), Last: math.MaxUint32}
}

// Restores and concurrent cuts change no outcome, hash, snapshot or next deadline.
func TestRestoredShardMatchesOriginal(t *testing.T) {
	t.Parallel()
	for seed := range longtest.Or[uint64](3, 1) {
		lived, apply := shard(t)
		apply(1, &SetSettings{Meta: Meta{Key: "s"}, Settings: stock.Settings{RetentionMS: 300, SoldRetentionMS: 300, MaxOpenOrders: 1e6, ExpiryBatch: 7, EvictBatch: 40}})
		apply(1, create("shoe", 1e6))
		other := restored(t, lived)
		f := &workload{r: rand.New(rand.NewPCG(seed, 7)), now: 1}
		var wg sync.WaitGroup
		for step := range 12_000 {
			index := lived.Index() + 1
			c := f.command(index)
			h := Header{Clock: f.now}
			apply := other.Apply
			if c.Kind() == KindPlace {
				apply = other.ApplyNoReply
			}
			out, again := lived.Apply(lived.Begin(h, index), c), apply(other.Begin(h, index), c)
			if p, ok := c.(*Place); ok && out.Code == stock.OK && !out.Replayed {
				f.ids = append(f.ids, out.Order.ID)
				again = other.Owner(p).Ledger.Read(&GetOrder{Order: out.Order.ID})
				if again.Order.Key != p.Key || again.Order.User != p.User {
					t.Fatalf("seed %d, step %d: %+v became %+v", seed, step, p, again.Order)
				}
			} else if !bytes.Equal(stock.Marshal(out), stock.Marshal(again)) {
				t.Fatalf("seed %d, step %d, %+v: %+v, restored %+v", seed, step, c, out, again)
			}
			at, ok := lived.NextDue()
			if due, waits := other.NextDue(); at != due || ok != waits || lived.Hash() != other.Hash() {
				t.Fatalf("seed %d, step %d, %+v: a different state", seed, step, c)
			}
			if step%400 != 399 {
				continue
			}
			cut, want := lived.Cut(), snapshot(t, lived)
			wg.Go(func() {
				var buf bytes.Buffer
				if _, err := cut.WriteTo(&buf); err != nil || !slices.Equal(buf.Bytes(), want) {
					t.Errorf("seed %d, step %d: the cut changed while it was written, %v", seed, step, err)
				}
			})
			other = restored(t, other)
			if !bytes.Equal(snapshot(t, other), want) {
				t.Fatalf("seed %d, step %d: a different snapshot", seed, step)
			}
		}
		wg.Wait()
		l := lived.slots[0].ledger
		if l.rows.len() < 10*paged.PageRows || l.Live()*2 > l.rows.len() || l.rows.pages[0] != nil {
			t.Errorf("vacuous: %d orders, %d in memory", l.rows.len(), l.Live())
		}
	}
}

// Cuts written concurrently with Apply show the state at their index. Run with -race.
func TestCutsAreWrittenDuringApply(t *testing.T) {
	b, apply := shard(t)
	settings := stock.DefaultSettings()
	settings.RetentionMS = 50
	settings.SoldRetentionMS = 50
	settings.EvictBatch = 100
	apply(1, &SetSettings{Meta: Meta{Key: "s"}, Settings: settings})
	apply(1, create("shoe", 1_000_000))
	now := stock.Time(1)
	var wg sync.WaitGroup
	for i := range 6000 {
		now++
		id := stock.OrderID{Partition: stock.PartitionOf("shoe"), SKU: 1, Counter: uint64(max(1, i-i%70))}
		apply(now, order("shoe", fmt.Sprint("u", i%900), fmt.Sprint("k", i), 1))
		apply(now, &Confirm{Meta: Meta{Key: fmt.Sprint("c", i), Deadline: now + 20}, Order: id, PaymentID: "p"})
		apply(now, &Return{Meta: Meta{Key: fmt.Sprint("r", i)}, Order: id, Restock: true})
		if i%20 == 0 {
			apply(now, &Adjust{Meta: Meta{Key: fmt.Sprint("a", i)}, SKU: "shoe", Delta: 1})
			apply(now, &FlushSpan{Index: b.index, Last: math.MaxUint32})
		}
		if i%500 != 250 {
			continue
		}
		want, hash := snapshot(t, b), b.Hash()
		for range 2 {
			cut := b.Cut()
			wg.Go(func() { sameCut(t, cut, want, hash) })
		}
	}
	wg.Wait()
	if b.slots[0].ledger.rows.live() == b.slots[0].ledger.rows.len() {
		t.Error("vacuous: no order left memory")
	}
}

func sameCut(t *testing.T, cut *Cut, want []byte, hash uint64) {
	var buf bytes.Buffer
	if _, err := cut.WriteTo(&buf); err != nil || !bytes.Equal(buf.Bytes(), want) {
		t.Errorf("a cut written beside apply differs, %v", err)
		return
	}
	r, err := ReadSnapshot(&buf)
	if err != nil || r.Hash() != hash || cut.Hash() != hash {
		t.Errorf("a cut has a different hash, %v", err)
	}
}
