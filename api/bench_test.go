package api

import (
	"bytes"
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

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

func benchmarkHandler(b *testing.B, body []byte) {
	accepted := stock.Outcome{Code: stock.OK, Order: &stock.Order{SKU: "shoe-42-black", User: "user-000123", Qty: 1, State: stock.StateHeld,
		Mode: stock.ModeHold, ID: stock.OrderID{Partition: 7, SKU: 3, Counter: 123456}, CreatedAt: stock.TimeOf(noon), UpdatedAt: stock.TimeOf(noon),
		ExpiresAt: stock.TimeOf(noon) + 600_000, Version: 99}}
	for name, out := range map[string]stock.Outcome{"accepted": accepted, "refused": {Code: stock.SoldOut}} {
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

func BenchmarkBatchHandler(b *testing.B) {
	const items = 100
	const item = `{"key":"k-000123","sku":"shoe-42-black","user":"user-000123"}`
	body := []byte(`{"orders":[` + strings.Repeat(item+",", items-1) + item + `]}`)
	s := newFixture(b)
	s.core.Before = fixedOutcome(stock.Outcome{Code: stock.SoldOut})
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
