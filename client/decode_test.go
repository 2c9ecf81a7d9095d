package client

import (
	"encoding/json"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"

	"holdfast/api"
	"holdfast/api/apitest"
	"holdfast/stock"
)

// batchResponse returns the server's response to a batch for a SKU with two units.
func batchResponse(t testing.TB, orders string) []byte {
	core := apitest.NewCore(func() stock.Time { return 1_800_000_000_123 })
	server, err := api.New(api.Config{Core: core, Ready: func() []api.Check { return nil }})
	if err != nil {
		t.Fatal(err)
	}
	core.Do(t.Context(), &stock.Create{Spec: stock.Spec{SKU: "s", Stock: 2, Mode: stock.ModeHold, HoldTTLMS: 600_000, MaxQty: 1}})
	w, r := httptest.NewRecorder(), httptest.NewRequest("POST", "http://localhost/v1/orders:batch", strings.NewReader(`{"orders":[`+orders+`]}`))
	r.Header.Set("Content-Type", "application/json")
	server.Public().ServeHTTP(w, r)
	return w.Body.Bytes()
}

// If the server's layout changes, the client stays correct but becomes slow.
func TestScannerAcceptsTheServersLayout(t *testing.T) {
	const order = `{"key":"a","sku":"s","user":"ü","client_ref":"r"}`
	body := string(batchResponse(t, order+","+order))
	items := strings.SplitAfter(strings.TrimPrefix(body, `{"results":[`), "}}")
	for i := range 2 {
		var r BatchResult
		if !new(orderScanner).accepted([]byte(strings.TrimPrefix(items[i], ",")), &r) || r.Replayed != (i == 1) {
			t.Errorf("%s: %+v", items[i], r)
		}
	}
	if _, ok := scanResults([]byte(body), 2); !ok {
		t.Error(body)
	}
}

func FuzzScanResults(f *testing.F) {
	for _, user := range []string{`ann`, `\"}}\\`, `}},`, `<ü>`} {
		order := func(key string) string { return `{"key":"` + key + `","sku":"s","user":"` + user + `"}` }
		f.Add(batchResponse(f, strings.Join([]string{order("a"), order("a"), order("b"), order("c"), order("d"), order("")}, ",")))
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
