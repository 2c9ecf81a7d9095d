package node

import (
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"holdfast/client"
	"holdfast/storage"
)

func showAmount(amount *int64) string {
	if amount == nil {
		return "-"
	}
	return fmt.Sprint(*amount)
}

// wantAmounts compares the lines of an order with a list of SKU=QTY:AMOUNT.
func (s *cartShop) wantAmounts(o client.Order, err error, want string) {
	s.Helper()
	s.must(o, err)
	var lines []string
	for _, line := range o.Lines {
		lines = append(lines, fmt.Sprintf("%s=%d:%s", line.SKU, line.Qty, showAmount(line.Amount)))
	}
	if got := strings.Join(lines, " "); got != want {
		s.Fatalf("the lines are %s, want %s", got, want)
	}
}

// A cart with a gift and a line without an amount is changed, paid and returned in parts.
func TestAmountsInResponsesEventsAndSQL(t *testing.T) {
	t.Parallel()
	f, ctx := fleetOf(t, 3, nil), t.Context()
	s := &cartShop{T: t, api: f.client("n1").Retrying(client.RetryPolicy{})}
	for _, spec := range []client.SKUSpec{{SKU: "cap"}, {SKU: "gift"}, {SKU: "pen"}, {SKU: "seat"}} {
		spec.Stock = 9
		spec.MaxQty = 9
		spec.HoldTTLMS = 3_600_000
		s.must(s.api.CreateSKU(ctx, spec))
	}
	placed, err := s.api.PlaceOrder(ctx, "cart", client.NewOrder{User: "ann", Lines: []client.NewLine{
		{SKU: "cap", Amount: new(int64(700))}, {SKU: "gift", Amount: new(int64(0)), Optional: true},
		{SKU: "pen"}, {SKU: "seat", Qty: 2, Amount: new(int64(800))},
	}})
	s.wantAmounts(placed.Order, err, "cap=1:700 gift=1:0 pen=1:- seat=2:800")

	const bought = "cap=1:700 gift=1:0 pen=1:50 seat=3:1000"
	changed, err := s.api.UpdateOrder(ctx, placed.ID, client.OrderPatch{Lines: []client.NewLine{
		{SKU: "cap", Amount: new(int64(700))}, {SKU: "gift", Amount: new(int64(0))},
		{SKU: "pen", Amount: new(int64(50))}, {SKU: "seat", Qty: 3, Amount: new(int64(1000))},
	}})
	s.wantAmounts(changed, err, bought)
	s.must(s.api.Confirm(ctx, placed.ID, client.Charge{PaymentID: "pay", Revision: changed.Revision, Amount: changed.Total}))

	for i, step := range []struct {
		units  client.ReturnUnits
		refund string
	}{
		{client.ReturnUnits{SKU: "seat", Qty: 1}, "333"},
		{client.ReturnUnits{SKU: "gift"}, "0"},
		{client.ReturnUnits{SKU: "pen"}, "50"},
		{client.ReturnUnits{}, "1367"},
	} {
		for _, node := range []string{"n1", "n2", "n3"} { // Two are replays, and two are forwarded.
			o, err := f.client(node).Retrying(client.RetryPolicy{}).Return(ctx, fmt.Sprint("return-", i), placed.ID, step.units)
			s.wantAmounts(o, err, bought)
			if got := showAmount(o.RefundAmount); got != step.refund {
				t.Errorf("%s refunds %s for %+v, want %s", node, got, step.units, step.refund)
			}
		}
	}
	page, err := s.api.Orders(ctx, client.OrderFilter{SKU: "cap", User: "ann"}, "", 0)
	if err != nil || len(page.Orders) != 1 {
		t.Fatalf("the list has %+v: %v", page.Orders, err)
	}
	s.wantAmounts(page.Orders[0], nil, bought)

	want := map[string]int64{"cap": 700, "gift": 0, "pen": 50, "seat": 1000}
	s.await("the feed and the database have the amounts", func() error {
		paid, refunded, err1 := s.amountsInFeed()
		rows, err2 := storage.ReadOrders(ctx, filepath.Join(f.config("n3").DataDir, "orders.db"))
		stored := map[string]int64{}
		for _, r := range rows {
			for _, line := range r.Lines {
				if line.Amount.Valid {
					stored[line.SKU] = line.Amount.Int64
				}
			}
		}
		if len(rows) != 1 || !reflect.DeepEqual([]any{paid, refunded, stored}, []any{want, want, want}) {
			return errors.Join(err1, err2, fmt.Errorf("paid %v, refunded %v, stored %v; want %v", paid, refunded, stored, want))
		}
		return nil
	})
}

// amountsInFeed adds up the events by SKU.
func (s *cartShop) amountsInFeed() (paid, refunded map[string]int64, err error) {
	paid, refunded = map[string]int64{}, map[string]int64{}
	page, err := s.api.Feed(s.Context(), client.FeedQuery{Cursor: client.FeedStart, Types: []string{"order"}})
	for _, e := range page.Events {
		var data client.OrderEventData
		s.must(nil, json.Unmarshal(e.Data, &data))
		for _, line := range data.Lines {
			if e.Type == "order.confirmed" && line.Amount != nil {
				paid[line.SKU] += *line.Amount
			}
			if line.RefundAmount != nil {
				refunded[line.SKU] += *line.RefundAmount
			}
		}
	}
	return paid, refunded, err
}
