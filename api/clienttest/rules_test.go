package clienttest

import (
	"bytes"
	"flag"
	"net/http/httptest"
	"os"
	"regexp"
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
	got := []int{client.Partitions, client.MaxUserBytes, client.MaxKeyBytes, client.MaxDrawPage, client.MaxVariantsPerRequest}
	want := []int{stock.Partitions, stock.MaxUserBytes, stock.MaxKeyBytes, stock.MaxDrawPage, stock.MaxNewVariants}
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
	responses := [][]byte{batchServer(t)(replayed + "," + replayed + `,{"key":"a","sku":"v","variant":"42","ref":"r","user":"u","unit_price":5}`)}
	responses = append(responses, commandsResponse(t))
	for _, user := range []string{`ann`, `\"}}\\`, `}},`, `<ü>`} {
		var orders []string
		for _, key := range []string{"a", "a", "b", "c", "d", ""} {
			orders = append(orders, `{"key":"`+key+`","sku":"s","user":"`+user+`"}`)
		}
		responses = append(responses, batchServer(t)(strings.Join(orders, ",")))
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

// commandsResponse joins the responses to a cart and to each op. They need separate batches,
// because the items of a batch run in any order.
func commandsResponse(t testing.TB) []byte {
	const first, second = `"id":"h0xk7m2q111"`, `"id":"h0xk7m2q112"`
	send := batchServer(t)
	var results []string
	for _, item := range []string{
		`{"key":"a","user":"u","lines":[{"sku":"s","amount":1},{"sku":"v","variant":"42","amount":2}]}`,
		`{"op":"cancel",` + first + `}`,
		`{"op":"pay",` + first + `,"payment_id":"p","amount":3}`,
		`{"key":"b","user":"u","sku":"s"}`,
		`{"op":"change",` + second + `,"amount":5}`,
		`{"op":"pay",` + second + `,"payment_id":"q","amount":5,"revision":2}`,
		`{"op":"confirm",` + second + `,"payment_id":"q","amount":5,"revision":2}`,
		`{"op":"return",` + second + `,"key":"c"}`,
		`{"op":"return",` + second + `,"key":"c"}`,
	} {
		result := strings.TrimPrefix(string(send(item)), `{"results":[`)
		// The log index depends on how many steps of the cart have run in the background.
		result = regexp.MustCompile(`"as_of_index":\d+`).ReplaceAllString(result, `"as_of_index":9`)
		results = append(results, strings.TrimSuffix(result, "]}"))
	}
	return []byte(`{"results":[` + strings.Join(results, ",") + "]}")
}

// batchServer returns a function that sends a batch to a new server. That has the SKU s with two
// units, and the SKU v with one variant.
func batchServer(t testing.TB) func(orders string) []byte {
	core := apitest.NewCore(func() stock.Time { return 1_800_000_000_123 })
	cluster := apitest.NewCluster(func() meta.Timestamp { return meta.Timestamp{} })
	server, err := api.New(api.Config{Core: core, Cluster: cluster, Ready: func() []api.Check { return nil }})
	if err != nil {
		t.Fatal(err)
	}
	core.Do(t.Context(), &ledger.Create{Spec: stock.Spec{SKU: "s", Stock: 2, Mode: stock.ModeHold, HoldTTLMS: 600_000, MaxQty: 1}})
	core.Do(t.Context(), &ledger.Create{Spec: stock.DefaultSpec("v"), Variants: []stock.VariantSpec{{Name: "42", Stock: 1}}})
	return func(orders string) []byte {
		w, r := httptest.NewRecorder(), httptest.NewRequest("POST", "http://localhost/v1/orders:batch", strings.NewReader(`{"orders":[`+orders+`]}`))
		r.Header.Set("Content-Type", "application/json")
		r.Header.Set("X-Request-Id", "sample") // Problems contain it, and the default is random.
		server.Public().ServeHTTP(w, r)
		return w.Body.Bytes()
	}
}
