package recording

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/api/monitor/watch"
	"holdfast/client"
)

func TestEventsAndRefusalsBecomeArrivals(t *testing.T) {
	r := newSaleRecorder(nil, 100, 110)
	add := func(second int64, sku, event, order, more string) {
		data := fmt.Appendf(nil, `{"order":%q,"lines":[{"sku":%q,"qty":1}]%s}`, order, sku, more)
		e := client.Event{Type: "order." + event, Timestamp: time.Unix(second, 0), SKU: sku, Stock: client.Balances{Available: 4}, Data: data}
		if err := r.add(e); err != nil {
			t.Fatal(err)
		}
	}
	add(99, "cap", "held", "early", "")
	add(101, "cap", "confirmed", "early", `,"payment_id":"1"`)
	add(102, "cap", "held", "paid", "")
	add(102, "cap", "entered", "winner", "")
	add(103, "cap", "confirmed", "paid", `,"payment_id":"2"`)
	add(103, "cap", "held", "winner", "")
	add(103, "cap", "cancelled", "winner", "")
	add(103, "mug", "confirmed", "direct", "")
	traffic := &watch.Seconds{From: 104, Orders: make([]int64, 3), Refusals: map[string][]int64{"sold_out": {0, 100, 0}}}
	if warnings := r.warnings(traffic); len(warnings) != 1 || !strings.Contains(warnings[0], "refusals before") {
		t.Errorf("warnings: %q", warnings)
	}
	var got []string
	for _, s := range r.recording(traffic).SKUs {
		got = append(got, fmt.Sprint(s.SKU, " ", *s.Stock, s.Arrivals, s.PaidPercent, s.CancelledPercent))
	}
	if want := []string{"cap 5 [2 0 0 67] 50 50", "mug 5 [0 1 0 33] 100 0"}; !slices.Equal(got, want) {
		t.Errorf("recorded %q, want %q", got, want)
	}
}

func TestCartArrivesOnceAtEachSKU(t *testing.T) {
	const lines = `[{"sku":"cap","qty":1},{"sku":"gig","variant":"A1","qty":1},{"sku":"gig","variant":"A2","qty":1},
		{"sku":"once","kind":"coupon","qty":1}]`
	held := client.Event{Type: "order.held", SKU: "cap", Data: []byte(`{"order":"h1","lines":` + lines + `}`)}
	moved := client.Event{Type: "stock.changed", SKU: "gig", Stock: client.Balances{Available: 7, Held: 2}, Data: []byte(`{"order":"h1"}`)}
	for _, events := range [][]client.Event{{held, moved}, {moved, held}} {
		r := newSaleRecorder([]string{"gig", "once"}, 100, 101)
		for _, e := range events {
			e.Timestamp = time.Unix(100, 0)
			if err := r.add(e); err != nil {
				t.Fatal(err)
			}
		}
		if got := r.recording(new(watch.Seconds)).SKUs; len(got) != 1 || *got[0].Stock != 9 || got[0].Orders() != 1 {
			t.Errorf("%s first: %+v", events[0].Type, got)
		}
	}
}
