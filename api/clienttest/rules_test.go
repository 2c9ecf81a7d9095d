package clienttest

import (
	"bytes"
	"flag"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"

	"holdfast/api"
	"holdfast/api/apitest"
	"holdfast/client"
	"holdfast/cluster/meta"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

var update = flag.Bool("update", false, "rewrite the client's sample responses")

func TestClientHasTheServersRules(t *testing.T) {
	got := []int{
		client.Partitions, client.MaxNameBytes, client.MaxUserBytes, client.MaxKeyBytes, client.MaxClientRefBytes,
		client.MaxWaveNameBytes, client.MaxDrawPage, client.MaxRefBytes, client.MaxAnyOf, client.MaxVariantsPerRequest,
	}
	want := []int{
		stock.Partitions, stock.MaxNameBytes, stock.MaxUserBytes, stock.MaxKeyBytes, stock.MaxClientRefBytes,
		stock.MaxWaveNameBytes, stock.MaxDrawPage, stock.MaxRefBytes, stock.MaxAnyOf, stock.MaxNewVariants,
	}
	if !slices.Equal(got, want) {
		t.Errorf("the client's limits are %v, the server's %v", got, want)
	}
	texts := []string{"", "..", "...", "ü", strings.Repeat("k", stock.MaxKeyBytes), strings.Repeat("k", stock.MaxKeyBytes+1)}
	for b := range 256 {
		texts = append(texts, string([]byte{byte(b)}), string([]byte{'k', byte(b)}))
	}
	for _, text := range texts {
		// A client has only the public name of a shadow SKU.
		if got, want := client.PartitionOf(stock.PublicName(text)), int(stock.PartitionOf(text)); got != want {
			t.Errorf("PartitionOf(%q) = %d, want %d", text, got, want)
		}
		if got, want := client.ValidKey(text), stock.CheckKey(text) == ""; got != want {
			t.Errorf("ValidKey(%q) = %t, want %t", text, got, want)
		}
	}
}

// The tests of the client's fast decoder read these samples, so they must be what the server sends.
func TestClientHasTheServersBatchResponses(t *testing.T) {
	const file = "../../client/testdata/batch_responses.jsonl"
	const replayed = `{"key":"a","sku":"s","user":"ü","client_ref":"r","amount":0}`
	responses := [][]byte{batchResponse(t, replayed+","+replayed+`,{"key":"a","sku":"v","variant":"42","ref":"r","user":"u","unit_price":5}`)}
	for _, user := range []string{`ann`, `\"}}\\`, `}},`, `<ü>`} {
		var orders []string
		for _, key := range []string{"a", "a", "b", "c", "d", ""} {
			orders = append(orders, `{"key":"`+key+`","sku":"s","user":"`+user+`"}`)
		}
		responses = append(responses, batchResponse(t, strings.Join(orders, ",")))
	}
	want := append(bytes.Join(responses, []byte("\n")), '\n')
	if *update {
		if err := os.WriteFile(file, want, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(got, want) {
		t.Errorf("%s is out of date; run this test with -update, then the client's tests. The server sends:\n%s", file, want)
	}
}

// batchResponse returns the server's response to a batch for the SKU s with two units, and the SKU
// v with one variant.
func batchResponse(t testing.TB, orders string) []byte {
	core := apitest.NewCore(func() stock.Time { return 1_800_000_000_123 })
	cluster := apitest.NewCluster(func() meta.Timestamp { return meta.Timestamp{} })
	server, err := api.New(api.Config{Core: core, Cluster: cluster, Ready: func() []api.Check { return nil }})
	if err != nil {
		t.Fatal(err)
	}
	core.Do(t.Context(), &ledger.Create{Spec: stock.Spec{SKU: "s", Stock: 2, Mode: stock.ModeHold, HoldTTLMS: 600_000, MaxQty: 1}})
	core.Do(t.Context(), &ledger.Create{Spec: stock.DefaultSpec("v"), Variants: []stock.VariantSpec{{Name: "42", Stock: 1}}})
	w, r := httptest.NewRecorder(), httptest.NewRequest("POST", "http://localhost/v1/orders:batch", strings.NewReader(`{"orders":[`+orders+`]}`))
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set("X-Request-Id", "sample") // Problems contain it, and the default is random.
	server.Public().ServeHTTP(w, r)
	return w.Body.Bytes()
}
