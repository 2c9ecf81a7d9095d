package client

import (
	"bytes"
	"encoding/json"
	"os"
	"reflect"
	"strings"
	"testing"
)

// serverResponses returns responses to batches. A test in api/clienttest keeps them equal to the
// server's. The first has an accepted order, its replay, and a priced order of a variant. The
// second has a cart and the results of all ops.
func serverResponses(t testing.TB) [][]byte {
	data, err := os.ReadFile("testdata/batch_responses.jsonl")
	if err != nil {
		t.Fatal(err)
	}
	return bytes.Split(bytes.TrimSuffix(data, []byte("\n")), []byte("\n"))
}

// If the server's layout changes, the client stays correct but becomes slow.
func TestScannerAcceptsTheServersLayout(t *testing.T) {
	for _, body := range serverResponses(t)[:2] {
		var response struct{ Results []json.RawMessage }
		if err := json.Unmarshal(body, &response); err != nil {
			t.Fatal(err)
		}
		for _, item := range response.Results {
			if !new(orderScanner).accepted(item, new(BatchResult)) {
				t.Errorf("the scanner rejects the item %s", item)
			}
		}
		if _, ok := scanResults(body, len(response.Results)); !ok {
			t.Errorf("the scanner rejects %s", body)
		}
	}
}

func TestScannerReadsDiscounts(t *testing.T) {
	for text, want := range map[string][]Discount{
		`]`: {},
		`{"promotion":"a","amount":1},{"promotion":"b","amount":2}]`: {{"a", 1}, {"b", 2}},
		`{"promotion":"a","amount":1,"new":2}]`:                      nil,
		`{"promotion":"a","amount":1}`:                               nil,
	} {
		s := orderScanner{rest: []byte(text)}
		got := s.discounts()
		if s.failed {
			got = nil
		}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %v, want %v", text, got, want)
		}
	}
}

func FuzzScanResults(f *testing.F) {
	for _, body := range serverResponses(f) {
		f.Add(body)
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		var want struct{ Results []BatchResult }
		if json.Unmarshal(body, &want) != nil || len(want.Results) == 0 {
			scanResults(body, 2) // must not panic
			return
		}
		if got, ok := scanResults(body, len(want.Results)); ok && !reflect.DeepEqual(got, want.Results) {
			t.Errorf("%s:\ngot  %+v\nwant %+v", body, got, want.Results)
		}
	})
}

// BenchmarkDecodeResults measures a batch of 100 new orders.
func BenchmarkDecodeResults(b *testing.B) {
	const orders = 100
	const item = `{"status":201,"order":{"id":"hmmk7m2q112","sku":"sneaker","user":"bob","qty":1,"state":"held","mode":"hold",` +
		`"expires_at":"2026-11-11T11:21:11.000Z","created_at":"2026-11-11T11:11:11.000Z","updated_at":"2026-11-11T11:11:11.000Z","as_of_index":8,` +
		`"revision":1,"lines":[{"sku":"sneaker","kind":"goods","qty":1}]}}`
	body := []byte(`{"results":[` + strings.Repeat(item+",", orders-1) + item + `]}`)
	b.Run("by=scanner", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			if _, ok := scanResults(body, orders); !ok {
				b.Fatal("the scanner rejects the layout")
			}
		}
	})
	b.Run("by=encoding_json", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			var response struct{ Results []BatchResult }
			if err := decode(body, &response); err != nil {
				b.Fatal(err)
			}
		}
	})
}
