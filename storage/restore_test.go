package storage

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"holdfast/internal/testkit/waittest"
	"holdfast/stock"
)

// restored returns a copy of the model in the next epoch.
func (m *model) restored() *model {
	m.mu.Lock()
	defer m.mu.Unlock()
	r := &model{
		rng: rand.New(rand.NewPCG(99, uint64(m.shard))), shard: m.shard, epoch: m.epoch + 1, index: m.index, clock: m.clock,
		history: history{Mark: m.history.Mark, Index: m.index, Restored: m.index},
	}
	for _, o := range m.orders {
		copied := *o
		r.orders = append(r.orders, &copied)
	}
	for _, s := range m.skus {
		copied := *s
		r.skus = append(r.skus, &copied)
	}
	return r
}

// create adds a SKU.
func (m *model) create() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.index++
	spec := stock.Spec{SKU: fmt.Sprintf("late-%d", m.shard), Stock: 1 << 40, Mode: stock.ModeHold, HoldTTLMS: 1000, MaxQty: 5}
	m.skus = append(m.skus, &stock.SKU{Spec: spec, Number: uint32(len(m.skus)), Available: spec.Stock, Version: m.index})
}

// afterRestore returns the expected rows: restored rows, rows evicted before the backup, and all
// later rows marked as lost. A restored order keeps a payment from after the backup.
func afterRestore(lost, restored *model) []string {
	payments := make(map[stock.OrderID]string)
	for _, o := range slices.Concat(lost.orders, lost.gone) {
		payments[o.ID] = o.PaymentID
	}
	kept, known := &model{epoch: restored.epoch, skus: restored.skus}, make(map[string]bool)
	for _, o := range restored.orders {
		known[o.ID.String()] = true
		copied := *o
		copied.PaymentID = cmp.Or(o.PaymentID, payments[o.ID])
		kept.orders = append(kept.orders, &copied)
	}
	all := rows(kept)
	for _, s := range restored.skus {
		known[s.SKU] = true
	}
	marked := &model{epoch: lost.epoch}
	for _, o := range slices.Concat(lost.orders, lost.gone) {
		if !known[o.ID.String()] {
			marked.orders = append(marked.orders, o)
		}
	}
	for _, s := range lost.skus {
		if !known[s.SKU] {
			marked.skus = append(marked.skus, s)
		}
	}
	for _, o := range marked.orders {
		row := rows(&model{epoch: lost.epoch, orders: []*stock.Order{o}})[0]
		if o.Version > restored.history.Restored {
			row = strings.Replace(row, " "+o.State.String()+" ", " "+lostInRestore+" ", 1)
		}
		all = append(all, row)
	}
	for _, row := range rows(&model{epoch: lost.epoch, skus: marked.skus}) {
		all = append(all, strings.Replace(row, " "+stock.ModeHold.String()+" ", " "+lostInRestore+" ", 1))
	}
	slices.Sort(all)
	return all
}

// checkMarkedRows requires equal rows, of which at least 20 are marked as lost.
func checkMarkedRows(t *testing.T, have, want []string) {
	t.Helper()
	if len(have) != len(want) {
		t.Fatalf("%d rows, want %d", len(have), len(want))
	}
	marked := 0
	for i := range want {
		if have[i] != want[i] {
			t.Fatalf("row %d:\nstored %s\nwant   %s", i, have[i], want[i])
		}
		if strings.Contains(have[i], lostInRestore) {
			marked++
		}
	}
	if marked < 20 {
		t.Errorf("%d rows are marked", marked)
	}
}

// After adoption the restored state is rewritten despite failures and restarts. Rows from after the
// backup are marked, except in other shards.
func TestRestoreMarksRowsNewerThanBackup(t *testing.T) {
	overSinks(t, func(t *testing.T, sink string) {
		lost, other := newModel(80, 1), newModel(81, 2)
		first := mustOpen(t, config(sink, lost, other))
		lost.change(200)
		other.change(400) // passes the backup index of the first shard
		waittest.Until(t, "flushed", func() bool { s := first.Status(); return s[0].Index == lost.at() && s[1].Index == other.at() })
		if lost.evict(lost.at()-20) < 20 {
			t.Fatal("too few orders left memory")
		}
		lost.change(10)
		restored, untouched := lost.restored(), rows(other)
		lost.create()
		lost.change(150)
		waittest.Until(t, "flushed", func() bool { return first.Status()[0].Index == lost.at() })
		lost.evict(lost.at() - 20)
		mustClose(t, first)

		restored.change(30) // reuses log indexes
		c := config(sink, restored)
		c.ClusterID = "cluster-b"
		c.Epoch = 1
		c.batchRows = 16
		c.Ancestors = []string{"cluster-a"}
		if _, err := Open(c); !errors.Is(err, ErrOtherCluster) {
			t.Fatalf("open: %v, want ErrOtherCluster", err)
		}
		c.AdoptSink = "cluster-a"
		var tries atomic.Int64
		for generation := range int64(4) {
			f := openProbed(t, c, func(now step, _ *sqlSession) error {
				if n := tries.Add(1); generation < 3 && n%11 == generation {
					return errDisk
				}
				return nil
			})
			c.AdoptSink = ""
			from := max(1, restored.lastFlushed())
			waittest.Until(t, "progress", func() bool { return restored.lastFlushed() > from || restored.lastFlushed() == restored.at() })
			if g := f.Status()[0].Gap; g.Missing() {
				t.Errorf("the sink had all that left memory, and %+v is reported", g)
			}
			if generation < 3 {
				abandon(f)
				continue
			}
			restored.change(10)
			mustClose(t, f)
		}
		want := slices.Concat(afterRestore(lost, restored), untouched)
		slices.Sort(want)
		checkMarkedRows(t, stored(t, sink), want)
		c = config(sink, lost)
		if _, err := Open(c); !errors.Is(err, ErrOtherCluster) {
			t.Errorf("the lost cluster: %v, want ErrOtherCluster", err)
		}
	})
}

// The row is the only record of a payment from after the backup. It must survive the expiry of the
// restored order, and a second restore of the same backup.
func TestRestoreKeepsPayments(t *testing.T) {
	overSinks(t, func(t *testing.T, sink string) {
		lost := newModel(83, 1)
		lost.change(1)
		restores := []*model{lost.restored(), lost.restored()}
		lost.index++
		paid := lost.orders[0]
		paid.State = stock.StateConfirmed
		paid.PaymentID = "pay-after-backup"
		paid.Version = lost.index
		mustClose(t, mustOpen(t, config(sink, lost)))
		owner := "cluster-a"
		for i, restored := range restores {
			restored.index++
			restored.orders[0].State, restored.orders[0].Version = stock.StateExpired, restored.index
			c := config(sink, restored)
			c.ClusterID = fmt.Sprint("restore-", i)
			c.Epoch = 1
			c.Ancestors = []string{"cluster-a"}
			c.AdoptSink = owner
			owner = c.ClusterID
			mustClose(t, mustOpen(t, c))
			have := stored(t, sink)
			kept := func(row string) bool {
				return strings.Contains(row, " expired ") && strings.Contains(row, paid.PaymentID)
			}
			if !slices.ContainsFunc(have, kept) {
				t.Errorf("restore %d erased the payment: %q", i, have)
			}
		}
	})
}

// Both restores have the same epoch, and the first one has reached higher log indexes.
func TestSecondRestoreMarksRowsOfTheFirst(t *testing.T) {
	overSinks(t, func(t *testing.T, sink string) {
		original := newModel(84, 1)
		original.change(100)
		mustClose(t, mustOpen(t, config(sink, original)))
		if original.evict(original.at()-20) == 0 {
			t.Fatal("no order left memory")
		}
		first, second := original.restored(), original.restored()
		adopt := func(m *model, id, owner string) {
			c := config(sink, m)
			c.ClusterID = id
			c.Epoch = 1
			c.Ancestors = []string{"00000000"}
			c.AdoptSink = owner
			f := mustOpen(t, c)
			flushedAll(t, f, m)
			if g := f.Status()[0].Gap; g.Missing() {
				t.Errorf("%s reports %+v", id, g)
			}
			mustClose(t, f)
		}
		first.create()
		first.change(100)
		first.addRefunds(1)
		adopt(first, "00000080", "cluster-a") // issuer 1, as in the model
		second.change(10)
		for _, o := range second.orders[len(original.orders):] {
			o.ID.Issuer = 2
		}
		adopt(second, "00000100", "00000080")

		lost := &model{skus: first.skus[len(second.skus):], orders: first.orders[len(original.orders):]}
		for _, s := range lost.skus {
			s.Version = maxIndex
		}
		for _, o := range lost.orders {
			o.Version = maxIndex
		}
		lost.gone = original.gone
		want, have := afterRestore(lost, second), stored(t, sink)
		// Restored orders keep the payments of the first restore, so only count their rows.
		paidInFirst := func(row string) bool {
			return slices.ContainsFunc(first.orders[:len(original.orders)], func(o *stock.Order) bool {
				return o.PaymentID != "" && strings.Contains(row, o.ID.String()+" ") && !strings.Contains(row, lostInRestore)
			})
		}
		if len(have) != len(want) || len(lost.orders) == 0 {
			t.Fatalf("%d rows, want %d with %d lost orders", len(have), len(want), len(lost.orders))
		}
		for i := range want {
			if have[i] != want[i] && !paidInFirst(have[i]) {
				t.Fatalf("row %d:\nstored %s\nwant   %s", i, have[i], want[i])
			}
		}
		refunds := refundRows(first.refunds)
		refunds[0].Reason = lostInRestore
		requireRefunds(t, sink, refunds)
	})
}

// A deleted SKU that left memory before the backup is in no restored state, but was not lost.
func TestSecondRestoreSparesRemovedSKUs(t *testing.T) {
	overSinks(t, func(t *testing.T, sink string) {
		original := newModel(85, 1)
		original.create()
		kept := len(original.skus) - 1
		original.skus[kept].DeletedAt = original.clock
		mustClose(t, mustOpen(t, config(sink, original)))
		original.skus = original.skus[:kept]
		owner := "cluster-a"
		for _, id := range []string{"cluster-b", "cluster-c"} {
			restored := original.restored()
			restored.change(10)
			c := config(sink, restored)
			c.ClusterID = id
			c.Epoch = 1
			c.Ancestors = []string{"cluster-a"}
			c.AdoptSink = owner
			owner = c.ClusterID
			mustClose(t, mustOpen(t, c))
			have := dump(t, sink, "", "select mode from skus where deleted_at is not null")
			if !slices.Equal(have, []string{"[hold]"}) {
				t.Errorf("after %s has adopted the database, the deleted SKU has the mode %v", id, have)
			}
		}
	})
}

func TestRestoreReportsGapOfLaggingSink(t *testing.T) {
	overSinks(t, func(t *testing.T, sink string) {
		m := newModel(82, 1)
		m.change(50)
		mustClose(t, mustOpen(t, config(sink, m)))
		at := m.at()
		m.change(50)
		m.evict(m.at())
		restored := m.restored()
		c := config(sink, restored)
		c.ClusterID = "cluster-b"
		c.Epoch = 1
		c.Ancestors = []string{"cluster-a"}
		c.AdoptSink = "cluster-a"
		f := mustOpen(t, c)
		waittest.Until(t, "reported", func() bool { return f.Status()[0].Gap.Found() })
		if g := f.Status()[0].Gap; g.From != at || g.Mark != m.at() {
			t.Errorf("%+v, the sink was at %d", g, at)
		}
		mustClose(t, f)
	})
}

func TestIDRangesContainExactlyTheirPartitions(t *testing.T) {
	owned := []stock.Partition{1023, 0, 31, 32, 33, 35, 700}
	ranges := idRanges(owned)
	if len(ranges) != 5 {
		t.Errorf("adjacent partitions do not share a range: %v", ranges)
	}
	for p := range stock.Partition(stock.Partitions) {
		for _, id := range []stock.OrderID{{Partition: p}, {Issuer: stock.MaxIssuer, Partition: p, SKU: stock.ShadowBit - 1, Counter: 1<<64 - 1}} {
			inside := slices.ContainsFunc(ranges, func(r idRange) bool { return r.from < id.String() && id.String() < r.to })
			if inside != slices.Contains(owned, p) {
				t.Errorf("%v of partition %d is in a range: %t", id, p, inside)
			}
		}
	}
}
