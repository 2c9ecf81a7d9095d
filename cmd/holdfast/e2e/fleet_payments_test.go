package e2e

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"holdfast/client"
	"holdfast/cmd/holdfast/fleettest"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
	"holdfast/storage"
)

// Twice as many expired orders as units are each paid twice, and the leader is killed half-way.
// Every unit is sold once, and all other payments are refunds in every node's database.
func TestLateAndDoubledPaymentsSurviveAKill(t *testing.T) {
	longtest.Skip(t, wholeProcesses)
	t.Parallel()
	const units = 20
	f, ctx := fleettest.Start(t, fleettest.Options{Shards: 1}), waittest.Context(t)
	orders := expiredOrders(t, f, units)
	leader, _ := f.BusiestLeader([]string{"shoe"})
	c := f.Nodes[(leader.Index+1)%len(f.Nodes)].Retrying
	results := make([]client.Payment, 2*len(orders))
	interruptedCalls{calls: len(results), callers: 4, killAt: units}.run(ctx, t, leader, func(ctx context.Context, i int) (err error) {
		results[i], err = c.ReportPayment(ctx, orders[i/2], client.Charge{PaymentID: fmt.Sprint("pay-", i)})
		return err
	})
	var due []storage.RefundRow
	for _, p := range results {
		again, err := leader.Retrying.ReportPayment(ctx, p.Order.ID, client.Charge{PaymentID: p.PaymentID})
		if err != nil || again.Result != p.Result || again.Reason != p.Reason || p.Late != (p.Result == client.Confirmed) {
			t.Errorf("%+v, and then %+v, %v", p, again, err)
		}
		if p.Result == client.RefundDue {
			due = append(due, storage.RefundRow{OrderID: p.Order.ID, PaymentID: p.PaymentID, Reason: p.Reason})
		}
	}
	if s, err := c.SKU(ctx, "shoe"); err != nil || s.Sold != units || len(results)-len(due) != units {
		t.Errorf("%d of %d payments are due for a refund: %+v, %v", len(due), len(results), s, err)
	}
	slices.SortFunc(due, func(a, b storage.RefundRow) int {
		return strings.Compare(a.OrderID+" "+a.PaymentID, b.OrderID+" "+b.PaymentID)
	})
	for _, n := range f.Nodes {
		f.Await("the database of "+n.ID+" has the refunds", func() error {
			if rows, err := storage.ReadRefunds(ctx, filepath.Join(n.DataDir, "orders.db")); err != nil || !slices.Equal(rows, due) {
				return fmt.Errorf("%v, want %v (%v)", rows, due, err)
			}
			return nil
		})
	}
}

// expiredOrders creates the SKU shoe and returns two expired orders for each unit.
func expiredOrders(t *testing.T, f *fleettest.Fleet, units int64) (ids []string) {
	ctx, c := waittest.Context(t), f.Nodes[0].Retrying
	if _, err := c.CreateSKU(ctx, client.SKUSpec{SKU: "shoe", Stock: units, LatePaymentMS: 3_600_000}); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		for range units {
			name := fmt.Sprint("user-", len(ids))
			o, err := c.PlaceOrder(ctx, name, client.NewOrder{SKU: "shoe", User: name, HoldTTLMS: 1})
			if err != nil {
				t.Fatal(err)
			}
			ids = append(ids, o.ID)
		}
		waittest.Until(t, "the holds expire", func() bool {
			s, err := c.SKU(ctx, "shoe")
			return err == nil && s.Available == units
		})
	}
	return ids
}
