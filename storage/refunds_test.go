package storage

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"holdfast/stock"
)

// addRefunds records n refunds, three for each order. Pairs of them differ only in the owner, and
// the payment IDs have the greatest length.
func (m *model) addRefunds(n int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for range n {
		m.index++
		k := len(m.refunds)
		m.refunds = append(m.refunds, stock.Refund{
			Order:     stock.OrderID{Partition: stock.PartitionOf(m.skus[0].SKU), Counter: uint64(60 + k/3)},
			PaymentID: fmt.Sprintf("pay %0*d", stock.MaxPaymentIDBytes-4, k/2), Owner: []string{"", "shop"}[k%2],
			Reason: stock.RefundDuplicate, DueAt: m.clock, Version: m.index,
		})
	}
}

func (m *model) markRefunded(i int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.index++
	m.refunds[i].RefundedAt, m.refunds[i].Version = m.clock, m.index
}

func refundRows(refunds []stock.Refund) (rows []RefundRow) {
	for _, f := range refunds {
		rows = append(rows, RefundRow{f.Order.String(), f.PaymentID, f.Owner, f.Reason.String(), int64(f.RefundedAt)})
	}
	return rows
}

func requireRefunds(t *testing.T, sink string, want []RefundRow) {
	t.Helper()
	got, err := ReadRefunds(t.Context(), sink)
	for _, rows := range [][]RefundRow{got, want} {
		slices.SortFunc(rows, func(a, b RefundRow) int { return strings.Compare(a.PaymentID+a.Owner, b.PaymentID+b.Owner) })
	}
	if err != nil || !slices.Equal(got, want) {
		t.Fatalf("%v\nstored %v\nwant   %v", err, got, want)
	}
}

func TestRefundsAreFlushed(t *testing.T) {
	overSinks(t, func(t *testing.T, sink string) {
		m := newModel(90, 1)
		f := mustOpen(t, config(sink, m))
		m.addRefunds(100)
		flushedAll(t, f, m)
		m.markRefunded(4)
		mustClose(t, f)
		requireRefunds(t, sink, refundRows(m.refunds))
	})
}

func TestForeignRefundsTableIsRejected(t *testing.T) {
	sink := schemaURL(t)
	run(t, sink, "create table refunds (order_id text, amount bigint)")
	if _, err := Open(config(sink, newModel(91, 1))); !errors.Is(err, ErrForeignFile) {
		t.Fatalf("open: %v, want ErrForeignFile", err)
	}
}

// A refund from after the backup is marked as lost. A refund that was paid after it stays paid.
func TestRestoreKeepsRefunds(t *testing.T) {
	overSinks(t, func(t *testing.T, sink string) {
		lost := newModel(92, 1)
		lost.addRefunds(2)
		restored := lost.restored()
		restored.refunds = slices.Clone(lost.refunds)
		lost.markRefunded(1)
		lost.addRefunds(1)
		mustClose(t, mustOpen(t, config(sink, lost)))
		c := config(sink, restored)
		c.ClusterID = "cluster-b"
		c.Epoch = 1
		c.Ancestors = []string{"cluster-a"}
		c.AdoptSink = "cluster-a"
		mustClose(t, mustOpen(t, c))
		want := refundRows(lost.refunds)
		want[2].Reason = lostInRestore
		requireRefunds(t, sink, want)
	})
}

func TestEvictedRefundsAreSeeded(t *testing.T) {
	theirs := dbPath(t)
	ours := dbPath(t)
	m := newModel(93, 1)
	other := newModel(94, 2)
	m.addRefunds(20)
	m.markRefunded(7)
	other.addRefunds(9)
	mustClose(t, mustOpen(t, config(theirs, m, other)))
	m.goneRefunds = len(m.refunds)
	m.evict(m.at())
	peer, f := mustOpen(t, config(theirs, m, other)), mustOpen(t, config(ours, m))
	flushedAll(t, f, m)
	requireRefunds(t, ours, nil)
	if err := f.Seed(t.Context(), 1, fetchFrom(t, peer, 3)); err != nil {
		t.Error(err)
	}
	mustClose(t, f)
	mustClose(t, peer)
	requireRefunds(t, ours, refundRows(m.refunds))
}
