package api

import (
	"bytes"
	"context"
	"net/http"
	"slices"
	"testing"
	"time"

	"holdfast/cluster/cart"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

type discardWriter struct{ header http.Header }

func (s *discardWriter) Header() http.Header         { return s.header }
func (s *discardWriter) Write(b []byte) (int, error) { return len(b), nil }
func (s *discardWriter) WriteHeader(int)             {}

func (s *discardWriter) SetReadDeadline(time.Time) error { return nil }

type reusableBody struct{ bytes.Reader }

func (*reusableBody) Close() error { return nil }

func fixedOutcome(out stock.Outcome) func(context.Context, ledger.Request) stock.Outcome {
	return func(context.Context, ledger.Request) stock.Outcome { return out }
}

// BenchmarkHandler measures one order, excluding the connection and the Core.
func BenchmarkHandler(b *testing.B) {
	benchmarkHandler(b, []byte(`{"sku":"shoe-42-black","user":"user-000123"}`))
}

// BenchmarkHandlerOfOneLine is BenchmarkHandler for the same order as a cart.
func BenchmarkHandlerOfOneLine(b *testing.B) {
	benchmarkHandler(b, []byte(`{"lines":[{"sku":"shoe-42-black"}],"user":"user-000123"}`))
}

var acceptedShoe = stock.Outcome{Code: stock.OK, Order: &stock.Order{SKU: "shoe-42-black", User: "user-000123", Qty: 1, State: stock.StateHeld,
	Mode: stock.ModeHold, ID: stock.OrderID{Partition: 7, SKU: 3, Counter: 123456}, CreatedAt: stock.TimeOf(noon), UpdatedAt: stock.TimeOf(noon),
	ExpiresAt: stock.TimeOf(noon) + 600_000, Version: 99}}

func benchmarkHandler(b *testing.B, body []byte) {
	for name, out := range map[string]stock.Outcome{"accepted": acceptedShoe, "refused": {Code: stock.SoldOut}} {
		b.Run("outcome="+name, func(b *testing.B) {
			s := newFixture(b)
			s.core.Before = fixedOutcome(out)
			r, err := http.NewRequest(http.MethodPost, "/v1/orders", nil)
			if err != nil {
				b.Fatal(err)
			}
			r.Header.Set("Content-Type", "application/json")
			r.Header.Set("Idempotency-Key", "k-000123")
			r.ContentLength = int64(len(body))
			from := &reusableBody{}
			r.Body = from
			w := &discardWriter{header: http.Header{}}
			b.ReportAllocs()
			for b.Loop() {
				from.Reset(body)
				clear(w.header)
				s.server.Public().ServeHTTP(w, r)
			}
		})
	}
}

// cannedCore gives every batch the same outcomes.
type cannedCore struct {
	Core
	outcomes []stock.Outcome
}

func (c cannedCore) DoAll(context.Context, []ledger.Request) []stock.Outcome { return c.outcomes }
func (c cannedCore) DoBatch(context.Context, []cart.Item) []stock.Outcome    { return c.outcomes }

// BenchmarkBatchHandler measures each kind of item, excluding the connection and the Core.
func BenchmarkBatchHandler(b *testing.B) {
	const order = `{"key":"k-000123","user":"user-000123",`
	const plain = order + `"sku":"shoe-42-black"}`
	b.Run("item=refused", func(b *testing.B) { benchmarkBatch(b, plain, stock.Outcome{Code: stock.SoldOut}) })
	for name, item := range map[string]string{
		"plain":  plain,
		"priced": order + `"sku":"shoe-42-black","unit_price":1000}`,
		"lines":  order + `"lines":[{"sku":"shoe-42-black"},{"sku":"cap"},{"sku":"socks"}]}`,
		"pay":    `{"op":"pay","id":"h3vk7m2q119abc","payment_id":"pay-000123"}`,
	} {
		b.Run("item="+name, func(b *testing.B) { benchmarkBatch(b, item, acceptedShoe) })
	}
}

func benchmarkBatch(b *testing.B, item string, out stock.Outcome) {
	const items = 100
	body := []byte(batchOf(slices.Repeat([]string{item}, items)...))
	s := newFixture(b, func(c *Config) {
		c.Core = cannedCore{c.Core, slices.Repeat([]stock.Outcome{out}, items)}
		c.Monitor = nil
	})
	r, err := http.NewRequest(http.MethodPost, "/v1/orders:batch", nil)
	if err != nil {
		b.Fatal(err)
	}
	r.Header.Set("Content-Type", "application/json")
	r.ContentLength = int64(len(body))
	from := &reusableBody{}
	r.Body = from
	w := &discardWriter{header: http.Header{}}
	b.ReportAllocs()
	for b.Loop() {
		from.Reset(body)
		clear(w.header)
		s.server.Public().ServeHTTP(w, r)
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/items, "ns/order")
}
