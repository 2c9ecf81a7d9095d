package ledger_test

import (
	"bytes"
	"fmt"
	"math"
	"testing"

	"holdfast/stock/ledger"
	"holdfast/stock/stocktest"
)

// versionsInMemory returns the version of each order, refund, ledger and erasure.
func versionsInMemory(b *ledger.Book) map[string]uint64 {
	versions, all := make(map[string]uint64), b.Changes(ledger.Span{Limit: math.MaxInt})
	for _, o := range all.Orders {
		versions[fmt.Sprint("order ", o.ID)] = o.Version
	}
	for _, f := range all.Refunds {
		versions[fmt.Sprintln("refund", f.Order, f.PaymentID, f.Owner)] = f.Version
	}
	for _, e := range all.Erasures {
		versions[fmt.Sprint("erasure ", e)] = e.Index
	}
	b.Each(func(l *ledger.Ledger) { versions[fmt.Sprint("ledger ", l.Number())] = l.View().Version })
	return versions
}

func TestEvictedIsTheHighestVersionThatLeftMemory(t *testing.T) {
	t.Parallel()
	for seed := range uint64(200) {
		b, want := ledger.NewBook(), uint64(0)
		for i, s := range stocktest.RandomErasures(seed, 120) {
			before := versionsInMemory(b)
			b.Apply(b.Begin(ledger.Header{Clock: s.At.Now}, s.At.Index), s.Command)
			after := versionsInMemory(b)
			for row, version := range before {
				if _, kept := after[row]; !kept {
					want = max(want, version)
				}
			}
			if b.Evicted() != want {
				t.Fatalf("seed %d, step %d, %v: evicted up to %d, want %d", seed, i, s, b.Evicted(), want)
			}
		}
		var snapshot bytes.Buffer
		if _, err := b.Cut().WriteTo(&snapshot); err != nil {
			t.Fatal(err)
		}
		if loaded, err := ledger.ReadSnapshot(&snapshot); err != nil || loaded.Evicted() < want {
			t.Fatalf("seed %d: the snapshot forgets evictions up to %d: %v", seed, want, err)
		}
	}
}
