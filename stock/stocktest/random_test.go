package stocktest_test

import (
	"bytes"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/stock/stocktest"
)

// skusOf returns the SKUs that a sequence has created so far.
func skusOf(o *stocktest.Oracle) []stock.SKU {
	var skus []stock.SKU
	for _, name := range []string{"tea", "cup", "jar"} {
		if s := o.Counters(name); s.Number != 0 {
			skus = append(skus, s)
		}
	}
	return skus
}

// follow plays a sequence under an audit and returns the first broken promise or "".
func follow(steps []stocktest.Step) string {
	o, a := stocktest.NewOracle(), newAudit()
	for i, s := range steps {
		out, _ := o.Apply(s.At, s.Command)
		if why := a.step(s, out, skusOf(o), o.Orders()); why != "" {
			return fmt.Sprintf("step %d, %v: %s", i, s, why)
		}
	}
	return ""
}

func TestRandomSequencesKeepThePromises(t *testing.T) {
	t.Parallel()
	for seed := range longtest.Or[uint64](3000, 1000) {
		if why := follow(stocktest.Random(seed, 60)); why != "" {
			t.Fatalf("seed %d, %s", seed, why)
		}
	}
}

func TestDrawnSequencesKeepThePromises(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		if why := follow(stocktest.Sequence(60).Draw(t, "sequence")); why != "" {
			t.Fatal(why)
		}
	})
}

func TestRandomDependsOnTheSeedAlone(t *testing.T) {
	a := stocktest.Random(7, 80)
	b := stocktest.Random(7, 80)
	other := stocktest.Random(8, 80)
	if !reflect.DeepEqual(a, b) || reflect.DeepEqual(a, other) || len(a) != 80 {
		t.Fatal("want 80 steps, the same for the same seed, others for another")
	}
	if _, ok := a[0].Command.(*ledger.Init); !ok {
		t.Errorf("first %v", a[0])
	}
	if !strings.Contains(a[2].String(), `"SKU":"tea"`) || !strings.Contains(a[0].String(), "1023 partitions") {
		t.Errorf("unreadable: %v, %v", a[0], a[2])
	}
}

// reached counts the command kinds, codes and special cases that the sequences covered.
func reached(seeds uint64) map[string]int {
	n := map[string]int{}
	for seed := range seeds {
		o := stocktest.NewOracle()
		for _, s := range stocktest.Random(seed, 60) {
			before := o.Orders()
			out, meant := o.Apply(s.At, s.Command)
			name := strings.TrimPrefix(fmt.Sprintf("%T", s.Command), "*ledger.")
			if meant {
				n[name+" "+out.Code.String()]++
			}
			if out.Replayed {
				n[name+" replayed"]++
			}
			if remembered(o, s.Command, out) {
				n[name+" remembered"]++
			}
			after := o.Orders()
			if len(after) < len(before) {
				n[name+" evicts"]++
			}
			for _, was := range before {
				now := o.Read(&ledger.GetOrder{Order: was.ID}).Order
				if now != nil && now.State == stock.StateExpired && !was.State.Settled() {
					n[name+" expires "+was.State.String()]++
				}
			}
		}
	}
	return n
}

// remembered reports whether an out-of-stock refusal must be a replay.
func remembered(o *stocktest.Oracle, c ledger.Command, out stock.Outcome) bool {
	if out.Code != stock.SoldOut && out.Code != stock.SoldOutPending && out.Code != stock.InsufficientStock {
		return false
	}
	order, ok := c.(*ledger.Place)
	return ok && o.Counters(order.SKU).Available >= order.Qty
}

func TestSequencesReachEveryRule(t *testing.T) {
	longtest.SkipOutsideGate(t, "checks the generator with many sequences")
	t.Parallel()
	n := reached(4000)
	for name, whats := range map[string]string{
		"Place": "ok replayed idempotency_key_reused fenced deadline_exceeded frozen not_started ended qty_above_max overloaded limit_exceeded " +
			"sold_out sold_out_pending insufficient_stock sku_not_found invalid_value",
		"Confirm": "ok order_not_found deadline_exceeded frozen sold_out insufficient_stock order_expired invalid_state duplicate_payment invalid_value",
		"Cancel":  "ok order_not_found deadline_exceeded invalid_state invalid_value",
		"Return":  "ok replayed idempotency_key_reused order_not_found deadline_exceeded invalid_state invalid_value",
		"Fence":   "ok replayed outcome_fenced deadline_exceeded sku_not_found invalid_value",
		"Adjust":  "ok replayed idempotency_key_reused deadline_exceeded insufficient_stock sku_not_found invalid_value",
		"Create":  "ok sku_exists deadline_exceeded invalid_value",
		"Update":  "ok deadline_exceeded sku_not_found invalid_value",
		"Freeze":  "ok deadline_exceeded sku_not_found invalid_value", "SetSettings": "ok deadline_exceeded", "FlushSpan": "evicts",
	} {
		for what := range strings.FieldsSeq(whats) {
			if n[name+" "+what] < 20 {
				t.Errorf("%s %s: %d times", name, what, n[name+" "+what])
			}
		}
	}
	for _, what := range []string{
		"Place expires held", "Place expires open", "Adjust expires held", "Confirm expires held", "Confirm expires open",
		"Place remembered", "Confirm payment_refused", "Cancel expires held", "Cancel expires open", "Expire expires held", "Expire expires open",
	} {
		if n[what] < 10 {
			t.Errorf("%s: %d times", what, n[what])
		}
	}
	if t.Failed() || testing.Verbose() {
		var lines []string
		for what, times := range n {
			lines = append(lines, fmt.Sprintf("%7d %s", times, what))
		}
		slices.Sort(lines)
		t.Log("\n" + strings.Join(lines, "\n"))
	}
}

func TestSequencesVaryTimeSteps(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		steps := stocktest.Sequence(200).Draw(t, "steps")
		for i, s := range steps[1:] {
			if was, p := steps[i].At, s.At; p.Index < was.Index || p.Now < was.Now || (p.Index == was.Index && p.Now != was.Now) {
				t.Fatalf("%+v after %+v", p, was)
			}
		}
	})
	var entry, still, moved, leapt int
	for seed := range uint64(50) {
		steps := stocktest.Random(seed, 60)
		for i, s := range steps[1:] {
			switch was := steps[i].At; {
			case s.At.Index == was.Index && s.At.Now == was.Now:
				entry++
			case s.At.Index > was.Index && s.At.Now == was.Now:
				still++
			case s.At.Index > was.Index && s.At.Now-was.Now <= 6:
				moved++
			case s.At.Index > was.Index && s.At.Now > was.Now:
				leapt++
			default:
				t.Fatalf("seed %d: %+v after %+v", seed, s.At, was)
			}
		}
	}
	if min(entry, still, moved, leapt) < 100 {
		t.Errorf("same entry %d, same time %d, moves %d, leaps %d", entry, still, moved, leapt)
	}
}

// ApplyNoReply and Apply produce the same state and the same changes for storage.
func TestApplyNoReplyMatchesApplyOnSequences(t *testing.T) {
	for seed := range uint64(300) {
		heard, unheard := ledger.NewBook(), ledger.NewBook()
		var since uint64
		for i, s := range stocktest.Random(seed, 60) {
			h := ledger.Header{Clock: s.At.Now}
			a := heard.Apply(heard.Begin(h, s.At.Index), s.Command)
			b := unheard.ApplyNoReply(unheard.Begin(h, s.At.Index), s.Command)
			if a.Code != b.Code || heard.Hash() != unheard.Hash() || !reflect.DeepEqual(heard.TakeTransitions(), unheard.TakeTransitions()) {
				t.Fatalf("seed %d, step %d, %v: %v and %v", seed, i, s, a.Code, b.Code)
			}
			span := ledger.Span{Since: since, Limit: 1000, Durable: since}
			rows, others := heard.Changes(span), unheard.Changes(span)
			if !reflect.DeepEqual(rows, others) {
				t.Fatalf("seed %d, step %d, %v: rows differ:\n%+v\n%+v", seed, i, s, rows, others)
			}
			if i%7 == 0 {
				since = rows.UpTo
			}
		}
		var snapshots [2]bytes.Buffer
		for i, b := range []*ledger.Book{heard, unheard} {
			if _, err := b.Cut().WriteTo(&snapshots[i]); err != nil {
				t.Fatal(err)
			}
		}
		if !bytes.Equal(snapshots[0].Bytes(), snapshots[1].Bytes()) {
			t.Fatalf("seed %d: the snapshots differ", seed)
		}
	}
}

// Prefetching accepts ledgers in every state. The book's next deadline is that of its ledgers,
// although most orders skip the scheduling.
func TestPrefetchAndNextDueOnSequences(t *testing.T) {
	t.Parallel()
	for seed := range uint64(100) {
		book := ledger.NewBook()
		for i, s := range stocktest.Random(seed, 60) {
			book.Apply(book.Begin(ledger.Header{Clock: s.At.Now}, s.At.Index), s.Command)
			var ledgers []*ledger.Ledger
			var want stock.Time
			book.Each(func(l *ledger.Ledger) {
				ledgers = append(ledgers, l)
				if at, ok := l.NextDue(); ok && (want == 0 || at < want) {
					want = at
				}
			})
			if got, _ := book.NextDue(); got != want {
				t.Fatalf("seed %d, step %d, %v: next due at %d, want %d", seed, i, s, got, want)
			}
			ledger.Prefetch(ledgers)
			ledger.PrefetchEnds(ledgers)
		}
	}
}

// BenchmarkRandom generates sequences, which includes applying them to an oracle.
func BenchmarkRandom(b *testing.B) {
	for _, n := range []int{50, 200} {
		b.Run(fmt.Sprintf("steps=%d", n), func(b *testing.B) {
			seed := uint64(0)
			for b.Loop() {
				seed++
				stocktest.Random(seed, n)
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*n), "ns/command")
		})
	}
}

// BenchmarkApply applies sequences of 50 commands.
func BenchmarkApply(b *testing.B) {
	sequences := make([][]stocktest.Step, 256)
	for i := range sequences {
		sequences[i] = stocktest.Random(uint64(i), 50)
	}
	i := 0
	for b.Loop() {
		o := stocktest.NewOracle()
		for _, s := range sequences[i%len(sequences)] {
			o.Apply(s.At, s.Command)
		}
		i++
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*50), "ns/command")
}
