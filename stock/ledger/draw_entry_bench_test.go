package ledger

import (
	"fmt"
	"math"
	"runtime"
	"slices"
	"testing"

	"holdfast/internal/platform"
	"holdfast/stock"
)

// BenchmarkEntry compares 200,000 entries with as many held orders, in pairs. An entry's
// processor time includes its ranking, and its memory the index. The targets are at most 50 extra
// bytes and a ratio of at most 2.
func BenchmarkEntry(b *testing.B) {
	const orders = 200_000
	measure := func(spec stock.Spec) (bytes, ns float64) {
		spec.HoldTTLMS, spec.MaxHoldMS = stock.MaxHoldTTLMS, 0
		before := heap()
		commands := make([]*Place, orders)
		for i := range commands {
			commands[i] = buy(numbered("user", i), numbered("key", i), 1)
		}
		s := newBallot(b, spec)
		start := platform.CPUTime()
		for _, c := range commands {
			if out := s.apply(entering, c); out.Code != stock.OK {
				b.Fatal(out.Code)
			}
		}
		for at, ok := s.NextStep(); ok && at <= drawing; at, ok = s.NextStep() {
			s.apply(drawing, &Expire{SKU: "tea"})
		}
		elapsed := platform.CPUTime() - start
		s.book.Changes(Span{Since: s.book.index, Durable: s.book.index})
		taken := heap() - before
		runtime.KeepAlive(s)
		return float64(taken) / orders, float64(elapsed) / orders
	}
	raffle := byScore(1)
	raffle.Allocation = stock.AllocationRaffle
	var extra, ratios, times []float64
	for b.Loop() {
		heldBytes, heldNS := measure(firstCome(orders))
		entryBytes, entryNS := measure(raffle)
		extra = append(extra, entryBytes-heldBytes)
		ratios = append(ratios, entryNS/heldNS)
		times = append(times, entryNS)
	}
	b.ReportMetric(median(extra), "extra-B/entry")
	b.ReportMetric(median(times), "ns/entry")
	b.ReportMetric(median(ratios), "time-ratio")
}

func median(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }

// BenchmarkDispatchMemory compares the heap of 10,000 finished jobs with and without
// delete_after_ms. A job has 50 entries and four waves. The target is a ratio of 0.05.
func BenchmarkDispatchMemory(b *testing.B) {
	const jobs = 10_000
	measure := func(deleteAfterMS int64) float64 {
		before := heap()
		book, apply := shard(b)
		for i := range jobs {
			runJob(b, apply, fmt.Sprint("job-", i), deleteAfterMS)
		}
		for _, now := range []stock.Time{closing, closing + 1000, closing + 60_000} {
			book.Changes(Span{Since: book.index, Durable: book.index})
			apply(now, &FlushSpan{Index: book.index, Last: math.MaxUint32})
			for due := book.TakeDue(now); len(due) > 0; due = book.TakeDue(now) {
				for _, l := range due {
					apply(now, l.DueCommand(now))
				}
			}
		}
		if kept := len(book.slots); (kept == 0) != (deleteAfterMS > 0) {
			b.Fatalf("%d jobs are in memory", kept)
		}
		taken := heap() - before
		runtime.KeepAlive(book)
		return float64(taken) / jobs
	}
	for b.Loop() {
		kept, deleted := measure(0), measure(1000)
		b.ReportMetric(kept, "B/kept-job")
		b.ReportMetric(deleted, "B/deleted-job")
		b.ReportMetric(deleted/kept, "heap-ratio")
	}
}

// runJob offers a job to 50 drivers. The last driver has the best score, and confirms.
func runJob(b *testing.B, apply func(stock.Time, Command) stock.Outcome, name string, deleteAfterMS int64) {
	var now stock.Time
	must := func(c Command) stock.Outcome {
		out := apply(now, c)
		if out.Code != stock.OK {
			b.Fatalf("%T: %v %+v", c, out.Code, out.Detail)
		}
		return out
	}
	waves := make([]stock.Wave, 4)
	for i := range waves {
		waves[i] = stock.Wave{Name: fmt.Sprint("ring-", i), Relative: true, Incentive: int64(100 * i)}
	}
	spec := byScore(1)
	spec.SKU = name
	spec.DrawAt = 0
	spec.WindowMS = 1
	spec.Waves = stock.WavesOf(waves...)
	spec.DeleteAfterMS = deleteAfterMS
	now = must(&Create{Spec: spec, Seed: stock.Hash{1}}).SKU.CreatedAt
	var best stock.OrderID
	for i := range 50 {
		c := order(name, numbered("user", i), numbered("key", i), 1)
		c.Options = &PlaceOptions{Score: int32(i), Wave: waves[i%len(waves)].Name}
		best = must(c).Order.ID
	}
	now++
	must(&Expire{SKU: name})
	must(&Confirm{Order: best, PaymentID: "p"})
}
