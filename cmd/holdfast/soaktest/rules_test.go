//go:build linux

package soaktest

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"holdfast/bench/sale"
	"holdfast/client"
)

func TestLevelRule(t *testing.T) {
	for name, c := range map[string]struct {
		value func(round int) int
		level bool
	}{
		"fills and stays": {func(round int) int { return 10 * min(round, 15) }, true},
		"sawtooth":        {func(round int) int { return 100 + 30*(round%4) }, true},
		"one peak":        {func(round int) int { return 100 + 900*(round/59) }, true},
		"leak":            {func(round int) int { return 30 + 2*round }, false},
		"late step":       {func(round int) int { return 100 + 50*(round/45) }, false},
	} {
		for i, r := range resources {
			samples := make([]usage, 60)
			for round := range samples {
				samples[round][i] = float64(c.value(round))
			}
			if err := checkLevel(samples); (err == nil) != c.level {
				t.Errorf("%s of %s: %v", name, r.name, err)
			}
		}
	}
	if checkLevel(nil) == nil {
		t.Error("a run without samples has passed")
	}
}

// A cart with the only units of two SKUs was paid. Each case damages one of the two streams.
func TestCheckEvents(t *testing.T) {
	event := func(kind, sku, order string, held, sold int64) client.Event {
		data := fmt.Sprintf(`{"order":%q,"user":"ann","payment_id":"p","revision":1,"lines":[{"sku":"c.a","qty":1},{"sku":"c.b","qty":1}]}`, order)
		balances := client.Balances{Stock: 1, Available: 1 - held - sold, Held: held, Sold: sold}
		return client.Event{ID: kind + order, Type: kind, SKU: sku, Stock: balances, Data: []byte(data)}
	}
	const (
		first = "hnz51z0t111"
		other = "hj151z0t112"
	)
	good := []client.Event{
		event("order.held", "c.a", first, 1, 0), event("order.confirmed", "c.a", first, 0, 1),
		event("stock.changed", "c.b", first, 1, 0), event("stock.changed", "c.b", first, 0, 1),
	}
	after := func(n int, e client.Event) []client.Event { return append(slices.Clone(good[:n]), e) }
	c := &catalogue{name: "c", skus: []string{"c.a", "c.b"}, log: sale.NewLog(1)}
	c.log.AddSKUs(sale.SKU{Name: "c.a", Stock: 1}, sale.SKU{Name: "c.b", Stock: 1})
	cart := sale.Cart{Key: "k", User: "ann", Lines: []sale.Line{{SKU: "c.a", Qty: 1}, {SKU: "c.b", Qty: 1}}}
	c.log.PlacedCart(cart, sale.Reply{Status: sale.Accepted, ID: first}, cart.Lines)
	c.log.Updated(sale.Update{Order: cart.Order(), ID: first, Step: sale.Pay, Payment: "p"}, sale.Accepted)
	streamOf := func(events []client.Event) *stream {
		s := newStream("stream")
		s.open(c.name)
		if _, err := s.apply(client.FeedPage{Events: events}); err != nil {
			t.Fatal(err)
		}
		return s
	}
	for name, test := range map[string]struct {
		events []client.Event
		want   string
	}{
		"intact":     {good, "<nil>"},
		"lost":       {nil, "lost 1"},
		"partial":    {after(3, event("stock.changed", "c.b", first, 0, 0)), "partial 1"},
		"duplicated": {after(4, good[0]), "but the orders hold"},
		"oversold":   {after(4, event("order.held", "c.b", other, 1, 1)), "Available:-1"},
		"repeated":   {after(4, good[3]), "differ"},
		"deleted":    {after(4, event("sku.deleted", "c.b", first, 0, 1)), "deleted 1 times"},
	} {
		_, inFeed := checkEvents(c, streamOf(test.events), streamOf(good))
		_, inWebhooks := checkEvents(c, streamOf(good), streamOf(test.events))
		if !strings.Contains(fmt.Sprint(inFeed), test.want) || !strings.Contains(fmt.Sprint(inWebhooks), test.want) {
			t.Errorf("%s: got %v and %v, want %q", name, inFeed, inWebhooks, test.want)
		}
	}
}

// An order was paid twice, and returned. Each case damages its events.
func TestCheckMoney(t *testing.T) {
	event := func(kind, field string, amount int) client.Event {
		return client.Event{Type: kind, Data: fmt.Appendf(nil, `{"order":"o",%q:%d}`, field, amount)}
	}
	good := []client.Event{
		event("order.confirmed", "paid_amount", 900), event("payment.refund_due", "amount", 900),
		event("payment.refunded", "amount", 900), event("order.returned", "refund_amount", 900),
	}
	var p provider
	p.add("o", account{charged: 1800, refunded: 900, returned: 900})
	for name, events := range map[string][]client.Event{
		"intact":          good,
		"no money":        nil,
		"payment missing": good[1:],
		"refunded twice":  append(slices.Clone(good), good[2]),
		"a cent too much": append(slices.Clone(good[:3]), event("order.returned", "refund_amount", 901)),
		"another order":   append(slices.Clone(good), client.Event{Type: "order.confirmed", Data: []byte(`{"order":"x","paid_amount":1}`)}),
	} {
		got := make(book)
		for _, e := range events {
			if err := got.addEvent(e); err != nil {
				t.Fatal(err)
			}
		}
		if err := p.compare("feed", got); (err == nil) != (name == "intact") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestFeatureWithoutSuccessIsMissing(t *testing.T) {
	var c counts
	c.add("orders", 1)
	c.add("returns", 0)
	if got := c.missing([]string{"orders", "returns", "refunds"}); !slices.Equal(got, []string{"returns", "refunds"}) {
		t.Errorf("missing: %q", got)
	}
}
