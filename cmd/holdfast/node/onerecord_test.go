package node

import (
	"database/sql"
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"holdfast/client"
	"holdfast/stock"
)

// oneOfEach creates SKUs with one unit, and returns an order of them all.
func (s *cartShop) oneOfEach(skus ...string) client.NewOrder {
	o := client.NewOrder{User: "ann"}
	for _, sku := range skus {
		s.must(s.api.CreateSKU(s.Context(), client.SKUSpec{SKU: sku, Stock: 1, HoldTTLMS: 3_600_000, LatePaymentMS: 3_600_000}))
		o.Lines = append(o.Lines, client.NewLine{SKU: sku})
	}
	return o
}

func (s *cartShop) wantPayment(id, payment, want string) {
	s.Helper()
	if p, err := s.api.ReportPayment(s.Context(), id, client.Charge{PaymentID: payment}); err != nil || p.Result+p.Reason != want {
		s.Fatalf("payment %s: %+v, %v; want %s", payment, p, err, want)
	}
}

func (s *cartShop) awaitUnits(available, sold int64, skus ...string) {
	s.Helper()
	for _, sku := range skus {
		s.await(fmt.Sprintf("%s has %d available and %d sold units", sku, available, sold), func() error {
			if k, err := s.api.SKU(s.Context(), sku); err != nil || k.Available != available || k.Held != 0 || k.Sold != sold {
				return fmt.Errorf("%+v: %w", k, err)
			}
			return nil
		})
	}
}

func TestReturnRefundsItsOwnTicket(t *testing.T) {
	t.Parallel()
	s, _ := newStore(t)
	s.must(s.api.CreateSKU(t.Context(), client.SKUSpec{SKU: "ticket", Stock: 2, MaxQty: 2}))
	id := s.order("k", client.NewOrder{User: "ann", Lines: []client.NewLine{
		{SKU: "ticket", Ref: "adult", Amount: new(int64(5000))}, {SKU: "ticket", Ref: "child", Amount: new(int64(1000))},
	}}).ID
	s.wantPayment(id, "p", "confirmed")
	o, err := s.api.Return(t.Context(), "back", id, client.ReturnUnits{Ref: new("child")})
	if err != nil || showAmount(o.RefundAmount) != "1000" {
		t.Errorf("the refund is %s: %v", showAmount(o.RefundAmount), err)
	}
	s.awaitUnits(1, 1, "ticket")
}

func TestOrderOutlivesAnyOfItsSKUs(t *testing.T) {
	t.Parallel()
	timed := openTimedNode(t, false)
	s := &cartShop{T: t, api: timed.Client}
	var ids, witnesses []string
	var kept [3][]string
	for purged := range kept {
		o := client.NewOrder{User: "ann"}
		for _, name := range []string{"a", "b", "c"} {
			sku := fmt.Sprint(name, purged)
			s.must(s.api.CreateSKU(t.Context(), client.SKUSpec{SKU: sku, Stock: 2}))
			o.Lines = append(o.Lines, client.NewLine{SKU: sku})
			kept[purged] = append(kept[purged], sku)
		}
		sku := kept[purged][purged]
		kept[purged] = slices.Delete(kept[purged], purged, purged+1)
		ids = append(ids, s.order("whole", o).ID)
		s.wantPayment(ids[purged], "p", "confirmed")
		// This later order of only the purged SKU shows when the purge has evicted what it can.
		witnesses = append(witnesses, s.order("witness", client.NewOrder{SKU: sku, User: "bob"}).ID)
		s.wantPayment(witnesses[purged], "q", "confirmed")
		s.must(s.api.Freeze(t.Context(), sku))
		s.await("the purge", func() error {
			_, err := s.api.DeleteSKU(t.Context(), sku, true)
			return err
		})
	}
	timed.ahead.Add(int64(2 * minRetention))
	for i, id := range ids {
		timed.awaitState(witnesses[i], "order_not_found")
		s.wantPayment(id, "p", "confirmed")
		for _, sku := range kept[i] {
			s.must(s.api.Return(t.Context(), sku, id, client.ReturnUnits{SKU: sku}))
		}
		s.awaitUnits(2, 0, kept[i]...)
	}
}

func TestExpiredCartIsPaidTwiceAtOnce(t *testing.T) {
	t.Parallel()
	f := fleetOf(t, 3, nil)
	s := &cartShop{T: t, api: f.client("n1").Retrying(client.RetryPolicy{})}
	// gone is the position of the line that is no longer available, or -1.
	for gone := -1; gone < 2; gone++ {
		skus := []string{fmt.Sprint("cap", gone), fmt.Sprint("shoe", gone)}
		o := s.oneOfEach(skus...)
		o.HoldTTLMS = 1
		id := s.order("k", o).ID
		s.awaitState(id, "expired")
		s.awaitUnits(1, 0, skus...)
		want, sold := []string{"confirmed ", "refund_due duplicate"}, int64(1)
		if gone >= 0 {
			s.order("other", client.NewOrder{SKU: skus[gone], User: "bob"})
			skus = slices.Delete(skus, gone, gone+1)
			want, sold = []string{"refund_due sold_out", "refund_due sold_out"}, 0
		}
		got := make([]string, 2)
		var wg sync.WaitGroup
		for i, node := range []string{"n2", "n3"} {
			wg.Go(func() {
				p, err := f.client(node).Retrying(client.RetryPolicy{}).ReportPayment(t.Context(), id, client.Charge{PaymentID: "at-" + node})
				if err != nil {
					t.Error(err)
				}
				got[i] = p.Result + " " + p.Reason
			})
		}
		wg.Wait()
		if !slices.Equal(slices.Sorted(slices.Values(got)), want) {
			t.Errorf("without line %d: %q, want %q", gone, got, want)
		}
		s.awaitUnits(1-sold, sold, skus...)
	}
}

func TestPaidOrderIsOneRecord(t *testing.T) {
	t.Parallel()
	s, n := newStore(t)
	skus := []string{"cap", "hat", "mug"}
	id := s.order("k", s.oneOfEach(skus...)).ID
	s.wantPayment(id, "p", "confirmed")
	// Each check also requires the counters of all SKUs, so no further event or row can follow.
	s.await("the feed has one order.confirmed", func() error {
		page, err := s.api.Feed(t.Context(), client.FeedQuery{Cursor: client.FeedStart})
		var sales []string
		for _, e := range page.Events {
			if e.Stock.Sold == 1 {
				var data client.OrderEventData
				s.must(nil, json.Unmarshal(e.Data, &data))
				sales = append(sales, fmt.Sprintf("%s %s %d", e.Type, data.Order, len(data.Lines)))
			}
		}
		slices.Sort(sales)
		other := "stock.changed " + id + " 0"
		if !slices.Equal(sales, []string{"order.confirmed " + id + " 3", other, other}) {
			return fmt.Errorf("%q: %w", sales, err)
		}
		return nil
	})
	db, err := sql.Open("sqlite", "file:"+filepath.Join(n.cfg.DataDir, "orders.db")+"?mode=ro&_pragma=busy_timeout(60000)")
	s.must(db, err)
	defer db.Close()
	s.await("the database has one order with three lines", func() error {
		var sold, orders, lines int
		err := db.QueryRowContext(t.Context(), `select (select sum(sold) from skus), (select count(*) from orders),
			(select count(*) from order_lines where order_id = ?)`, id).Scan(&sold, &orders, &lines)
		if sold != 3 || orders != 1 || lines != 3 {
			return fmt.Errorf("%d sold units, %d orders and %d lines: %w", sold, orders, lines, err)
		}
		return nil
	})
}

// wantedPart is a step's request for units of a SKU without variants.
func wantedPart(k *stock.SKU, qty int64) stock.WantedPart {
	return stock.WantedPart{Address: stock.Address{SKU: k.SKU, Number: k.Number}, Lines: []stock.Wanted{{SKU: k.SKU, Qty: qty}}}
}
