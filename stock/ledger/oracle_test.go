package ledger_test

import (
	"bytes"
	"cmp"
	"flag"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"pgregory.net/rapid"

	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/stock/stocktest"
)

var (
	sequences = flag.Int("sequences", 0, "random sequences to compare with the oracle; 0: 1,500, or 20,000 with LONG_TESTS=1")
	from      = flag.Uint64("from", 1, "seed of the first random sequence")
)

// TestOracle compares every outcome and the final state with the oracle, on random sequences.
func TestOracle(t *testing.T) {
	n := cmp.Or(*sequences, longtest.Or(20_000, 1500))
	every := 25
	if n == 1 {
		every = 1 // check a single sequence after every step
	}
	var next, steps, accepted atomic.Uint64
	var wg sync.WaitGroup
	for range 2 {
		wg.Go(func() {
			for {
				i := next.Add(1) - 1
				if i >= uint64(n) || t.Failed() {
					return
				}
				seed := *from + i
				diff, ok, count := compareWithOracle(stocktest.Random(seed, 50), seed%16 == 0, every)
				if diff != "" {
					t.Errorf("seed %d: %s\nrun it alone: go test ./stock/ledger -run TestOracle -args -sequences 1 -from %d", seed, diff, seed)
				}
				accepted.Add(ok)
				steps.Add(count)
			}
		})
	}
	wg.Wait()
	t.Logf("sequences=%d commands=%d accepted=%d", n, steps.Load(), accepted.Load())
	if accepted.Load() < uint64(n) {
		t.Errorf("vacuous: %d accepted in %d sequences", accepted.Load(), n)
	}
}

// A fixed, fast subset of TestOracle for the mutants, whose test runs have a timeout.
func TestFirstSeedsMatchOracle(t *testing.T) {
	longtest.SkipOutsideGate(t, "TestOracle runs the same sequences")
	t.Parallel()
	for seed := range uint64(2000) {
		if diff, _, _ := compareWithOracle(stocktest.Random(seed, 50), false, 25); diff != "" {
			t.Fatalf("seed %d: %s", seed, diff)
		}
	}
}

func TestOracleRapid(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		if diff, _, _ := compareWithOracle(stocktest.Sequence(60).Draw(t, "steps"), true, 1); diff != "" {
			t.Fatal(diff)
		}
	})
}

// compareWithOracle applies a sequence to a Book and to the oracle. With cuts, it also restores
// copies from snapshots, which must produce the same outcomes and hash. It compares the incremental
// hash with a recomputed hash at cuts, or after each step when checking step by step.
func compareWithOracle(steps []stocktest.Step, cuts bool, step int) (diff string, accepted, count uint64) {
	o, books := stocktest.NewOracle(), []*ledger.Book{ledger.NewBook()}
	for i, s := range steps {
		want, meaningful := o.Apply(s.At, s.Command)
		for k, b := range books {
			at := b.Begin(ledger.Header{Clock: s.At.Now}, s.At.Index)
			got := b.Apply(at, s.Command)
			if k == 0 && (step == 1 || (cuts && i%8 == 0)) && b.Hash() != b.Cut().Hash() {
				return fmt.Sprintf("step %d, %v: the hash kept up is not the one from scratch", i, s), accepted, uint64(i)
			}
			if !meaningful {
				continue
			}
			if d := stocktest.Compare(want, got); d != "" {
				return fmt.Sprintf("step %d of copy %d, %v: %s", i, k, s, d), accepted, uint64(i)
			}
		}
		if sku := unjournaled(books[0]); sku != "" {
			return fmt.Sprintf("step %d, %v: the flush would miss the new version of %s", i, s, sku), accepted, uint64(i)
		}
		if i%step == 0 {
			if d := compareState(o, books[0]); d != "" {
				return fmt.Sprintf("after step %d, %v: %s", i, s, d), accepted, uint64(i)
			}
		}
		if want.Code == stock.OK {
			accepted++
		}
		if cuts && cutsAfter(i) {
			restored, err := copyOf(books[0])
			if err != nil {
				return fmt.Sprintf("step %d: %v", i, err), accepted, uint64(i)
			}
			books = append(books, restored)
		}
	}
	for k := 0; cuts && k < len(books); k++ {
		if d := compareListings(o, books[k]); d != "" {
			return fmt.Sprintf("copy %d at the end: %s", k, d), accepted, uint64(len(steps))
		}
	}
	for k, b := range books[1:] {
		if b.Hash() != books[0].Hash() {
			return fmt.Sprintf("copy %d has a different hash at the end", k+1), accepted, uint64(len(steps))
		}
	}
	return compareState(o, books[0]), accepted, uint64(len(steps))
}

// unjournaled returns a SKU whose version the last entry has raised without a journal entry, or "".
// Its row in the database would depend on the moment of the flush.
func unjournaled(b *ledger.Book) (sku string) {
	b.Each(func(l *ledger.Ledger) {
		if l.Availability().Index != b.Index() || l.Shadow() || l.Deleted() {
			return
		}
		rows := b.Changes(ledger.Span{Since: b.Index() - 1, Limit: math.MaxInt})
		missing := func(v stock.Variant) bool { return v.Version == b.Index() && !slices.Contains(rows.Variants, v) }
		if !slices.Contains(rows.SKUs, *l.View()) || slices.ContainsFunc(l.Variants(), missing) {
			sku = l.Name()
		}
	})
	return sku
}

func cutsAfter(step int) bool { return step%17 == 5 }

func copyOf(b *ledger.Book) (*ledger.Book, error) {
	var buf bytes.Buffer
	if _, err := b.Cut().WriteTo(&buf); err != nil {
		return nil, err
	}
	return ledger.ReadSnapshot(&buf)
}

func compareState(o *stocktest.Oracle, b *ledger.Book) string {
	var got []stock.Order
	var refunds []stock.Refund
	var skus []stock.SKU
	var variants []stock.Variant
	var reservations []ledger.Reservation
	b.Each(func(l *ledger.Ledger) {
		got, refunds = append(got, l.Orders()...), append(refunds, l.Refunds()...)
		skus = append(skus, *l.View())
		variants = append(variants, l.Variants()...)
		reservations = append(reservations, l.Reservations()...)
	})
	diff := cmp.Or(compareLists(o.SKUs(), skus, stocktest.CompareSKUs), compareLists(o.Variants(), variants, stocktest.CompareVariants))
	if diff == "" && !reflect.DeepEqual(o.Reservations(), reservations) {
		diff = fmt.Sprintf("reservations: want %+v, got %+v", o.Reservations(), reservations)
	}
	if diff == "" && !slices.Equal(o.Refunds(), refunds) {
		diff = fmt.Sprintf("refunds: want %+v, got %+v", o.Refunds(), refunds)
	}
	if pending := b.Erasures(); diff == "" && !slices.Equal(o.Erasures(), pending) {
		diff = fmt.Sprintf("erasures: want %+v, got %+v", o.Erasures(), pending)
	}
	if n := b.SurplusIndexEntries(); diff == "" && n != 0 {
		diff = fmt.Sprintf("the user index has %d surplus entries", n)
	}
	if diff == "" {
		diff = stocktest.CompareOrders(o.Orders(), got)
	}
	return diff
}

func compareLists[T comparable](want, got []T, compare func(want, got T) string) string {
	if len(want) != len(got) {
		return fmt.Sprintf("%T: want %+v, got %+v", want, want, got)
	}
	for i := range want {
		if want[i] != got[i] {
			return fmt.Sprintf("element %d: %s", i, compare(want[i], got[i]))
		}
	}
	return ""
}

// replica applies a log like a shard's actors, with some ledgers detached.
type replica struct {
	book     *ledger.Book
	detached map[uint32]*ledger.Ledger
	r        *rand.Rand
}

// apply routes a command to the book, a detached ledger, or all of them.
func (p *replica) apply(h ledger.Header, index uint64, c ledger.Command) stock.Outcome {
	at := p.book.Begin(h, index)
	for number, l := range p.detached {
		if ledger.TraitsOf(c).NeedsLedgers || (l.Shadow() && c.Kind() == ledger.KindRaiseEpoch) {
			p.attach(number)
		}
	}
	if ledger.TraitsOf(c).Broadcast() {
		reach := p.book.Reach(at, c)
		out := p.book.Apply(at, c)
		for _, l := range p.detached {
			if reach.Contains(l.Number()) {
				l.Apply(at, c)
			}
		}
		return out
	}
	if d, ok := c.(*ledger.Delete); ok {
		p.attach(p.book.Owner(&ledger.GetSKU{SKU: d.SKU}).Number)
	}
	if o := p.book.Owner(c); o.Detached() {
		return p.detached[o.Number].Apply(at, c)
	}
	return p.book.Apply(at, c)
}

func (p *replica) attach(number uint32) {
	if l := p.detached[number]; l != nil {
		p.book.Attach(l)
		delete(p.detached, number)
	}
}

// move occasionally detaches or attaches a ledger.
func (p *replica) move() {
	for n := range p.detached {
		if p.r.IntN(4) == 0 {
			p.attach(n)
		}
	}
	p.book.Each(func(l *ledger.Ledger) {
		if p.r.IntN(4) == 0 && p.book.MayDetach(l) {
			p.detached[l.Number()] = nil
		}
	})
	for n, l := range p.detached {
		if l == nil {
			p.detached[n] = p.book.Detach(n)
		}
	}
}

// look makes the read-only calls of a leader, which must not change the state.
func (p *replica) look(at stock.Position) {
	p.book.NextDue()
	p.book.TakeDue(at.Now)
	p.book.Evictable(at.Now, at.Index, true, uint32(p.r.IntN(4)), 4)
	p.book.Changes(ledger.Span{Since: at.Index / 2, Limit: 3, Durable: at.Index / 3})
	for _, l := range p.detached {
		l.NextDue()
		l.Evictable(at.Now, at.Index, false)
		l.Changes(ledger.Span{Since: at.Index / 2, Limit: 3, Applied: at.Index})
	}
}

func (p *replica) snapshot(t testing.TB) ([]byte, uint64) {
	cut, hash := p.book.Cut(), p.book.Hash()
	for _, l := range p.detached {
		cut.Add(l.Cut())
		hash += l.Hash()
	}
	var buf bytes.Buffer
	if _, err := cut.WriteTo(&buf); err != nil {
		t.Fatal(err)
	}
	return buf.Bytes(), hash
}

// Detaching, reading and restoring change no outcome, hash or snapshot byte (R1, R3).
func TestPlacementChangesNothing(t *testing.T) {
	n := uint64(max(*sequences/400, 1))
	if testing.Short() {
		n = min(n, 300)
	}
	checkPlacement(t, n, stocktest.Random)
}

func checkPlacement(t *testing.T, n uint64, random func(seed uint64, n int) []stocktest.Step) {
	moved := 0
	for seed := range n {
		steps := random(seed, 80)
		r := rand.New(rand.NewPCG(seed, 1))
		plain := &replica{book: ledger.NewBook()}
		other := &replica{book: ledger.NewBook(), detached: make(map[uint32]*ledger.Ledger), r: r}
		for i, s := range steps {
			h := ledger.Header{Clock: s.At.Now}
			want, got := plain.apply(h, s.At.Index, s.Command), other.apply(h, s.At.Index, s.Command)
			if d := stocktest.Compare(want, got); d != "" {
				t.Fatalf("seed %d, step %d, %v: %s", seed, i, s, d)
			}
			switch r.IntN(5) {
			case 0:
				other.move()
			case 1:
				other.look(s.At)
			case 2:
				wantBytes, wantHash := plain.snapshot(t)
				gotBytes, gotHash := other.snapshot(t)
				if wantHash != gotHash || !bytes.Equal(wantBytes, gotBytes) {
					t.Fatalf("seed %d, step %d, %v: a different state with %d ledgers detached", seed, i, s, len(other.detached))
				}
				moved += len(other.detached)
				if r.IntN(4) == 0 {
					other = restart(t, gotBytes, r)
				}
			}
		}
	}
	if moved < int(n) {
		t.Errorf("vacuous: %d ledgers were detached when states were compared", moved)
	}
}

func restart(t testing.TB, snapshot []byte, r *rand.Rand) *replica {
	book, err := ledger.ReadSnapshot(bytes.NewReader(snapshot))
	if err != nil {
		t.Fatal(err)
	}
	return &replica{book: book, detached: make(map[uint32]*ledger.Ledger), r: r}
}

// checkReached fails if a run that had enough sequences misses a situation of a subject.
func checkReached(t *testing.T, wanted map[string]string, reached map[string]int, enough bool) {
	for subject, situations := range wanted {
		for situation := range strings.FieldsSeq(situations) {
			if what := subject + " " + situation; enough && reached[what] == 0 {
				t.Errorf("the generator never reaches %q", what)
			}
		}
	}
	if testing.Verbose() {
		for _, what := range slices.Sorted(maps.Keys(reached)) {
			t.Logf("%7d %s", reached[what], what)
		}
	}
}
