package api

import (
	"slices"
	"strings"
	"testing"

	"holdfast/internal/testkit/badinputtest"
)

func handlerCases() []badCase {
	return slices.Concat(bodyCases(), quantityCases(), headerCases(), pathCases(), methodCases(), callCases(), skuCases(), batchCases(), clusterCases())
}

// Each bad input gets its status and code, is counted, and does not reach the Core. A valid order
// succeeds afterwards.
func TestBadInput(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	s.sku("shoe", `{"stock":1000,"max_qty":5}`)
	var cases []badinputtest.Case
	for _, c := range handlerCases() {
		cases = append(cases, badinputtest.Case{ID: c.id, Do: func(t *testing.T, r badinputtest.Row) {
			if !c.admin {
				s.expectRejected(t, c, r, s.public)
			}
			if c.admin || c.both {
				s.expectRejected(t, c, r, s.admin)
			}
			if a := s.public(postOrder, orderText, "Idempotency-Key: after-"+c.id); a.status != 201 {
				t.Errorf("a good order afterwards: %d %s", a.status, a.body)
			}
		}})
	}
	badinputtest.Run(t, "api", cases)
}

func (s *fixture) expectRejected(t *testing.T, c badCase, r badinputtest.Row, send func(call, body string, headers ...string) response) {
	t.Helper()
	calls := s.core.Calls()
	hash := s.core.Hash()
	index := s.core.Index()
	problems, requests := s.counter("problems_total", "code", r.Code()), s.counter("requests_total")
	headers := c.headers
	if c.body == "" && r.Code() == "malformed_json" {
		headers = append([]string{"Content-Type: application/json"}, headers...)
	}
	a := send(c.call, c.body, headers...)
	if a.status != r.Status {
		t.Fatalf("status %d, want %d: %s", a.status, r.Status, a.body)
	}
	m := a.json(t)
	wantProblem(t, a, m, r.Code())
	named, _ := m["field"].(string)
	if r.Status == 405 {
		named = a.header.Get("Allow")
	}
	if named != r.Subject() {
		t.Errorf("it names %q, want %q", named, r.Subject())
	}
	if r.Code() == "invalid_value" && m["reason"] == "" {
		t.Errorf("no reason: %s", a.body)
	}
	if s.core.Calls() != calls || s.core.Hash() != hash || s.core.Index() != index {
		t.Error("the Core was called")
	}
	if r.Metric != "api_problems_total" || s.counter("problems_total", "code", r.Code()) != problems+1 || s.counter("requests_total") != requests+1 {
		t.Errorf("%s did not move", r.Metric)
	}
	if a.header.Get("Location") != "" {
		t.Error("a redirect")
	}
}

func TestBadInputCheckerDetectsMismatch(t *testing.T) {
	s := newFixture(t)
	s.sku("shoe", `{"stock":5}`)
	for code, c := range map[string]badCase{"malformed_json": order("good", orderText), "unknown_field": order("bad", "[]")} {
		row := badinputtest.Row{Status: 400, Want: []string{code}, Metric: "api_problems_total"}
		var failed bool
		done := make(chan struct{})
		go func() {
			defer close(done)
			probe := &testing.T{}
			defer func() { failed = probe.Failed() }()
			s.expectRejected(probe, c, row, s.public)
		}()
		<-done
		if !failed {
			t.Errorf("%s passes for %s", c.id, code)
		}
	}
}

const (
	postOrder = "POST /v1/orders"
	postBatch = "POST /v1/orders:batch"
	putSKU    = "PUT /v1/skus/cup"
	patchSKU  = "PATCH /v1/skus/shoe"
	someID    = "h0000000101"
)

// badCase is the input for the badinputtest row with the same id.
type badCase struct {
	id, call, body string
	headers        []string
	// admin and both select the listeners. The default is the public listener.
	admin, both bool
}

var withKey = []string{"Idempotency-Key: k"}

func long(n int) string { return strings.Repeat("x", n) }

func order(id, body string) badCase {
	return badCase{id: id, call: postOrder, body: body, headers: withKey}
}

func headerCase(id string, headers ...string) badCase {
	return badCase{id: id, call: postOrder, body: orderText, headers: headers}
}

func quantity(id, qty string) badCase { return order(id, `{"sku":"shoe","user":"ann","qty":`+qty+`}`) }

func publicCase(id, call, body string) badCase {
	return badCase{id: id, call: call, body: body, headers: withKey}
}

func adminCase(id, call, body string) badCase {
	return badCase{id: id, call: call, body: body, headers: withKey, admin: true}
}

func batch(id, body string) badCase { return badCase{id: id, call: postBatch, body: body} }

func bothListeners(id, call string) badCase { return badCase{id: id, call: call, both: true} }

func bodyCases() []badCase {
	return []badCase{
		order("empty-body", ""),
		order("spaces", " \n"),
		order("not-json", "hello"),
		order("cut-off", `{"sku":"shoe","user":"an`),
		order("cut-off-after-a-member", `{"sku":"shoe"`),
		order("cut-off-escape", `{"sku":"\u12`),
		order("bad-escape", `{"sku":"\x41","user":"ann"}`),
		order("trailing-comma", `{"sku":"shoe","user":"ann",}`),
		order("leading-comma", `{,"sku":"shoe","user":"ann"}`),
		order("no-colon", `{"sku" "shoe","user":"ann"}`),
		order("single-quotes", `{'sku':'shoe'}`),
		order("comment", `{"sku":"shoe",/* */"user":"ann"}`),
		order("byte-order-mark", "\xEF\xBB\xBF"+`{"sku":"shoe","user":"ann"}`),
		order("second-object", `{"sku":"shoe","user":"ann"}{}`),
		order("trailing-text", `{"sku":"shoe","user":"ann"} x`),
		order("array", `[]`),
		order("null-body", `null`),
		order("string-body", `"x"`),
		order("number-body", `1`),
		order("nan", `{"sku":"shoe","user":"ann","qty":NaN}`),
		order("infinity", `{"sku":"shoe","user":"ann","qty":Infinity}`),
		order("plus-sign", `{"sku":"shoe","user":"ann","qty":+1}`),
		order("leading-zero", `{"sku":"shoe","user":"ann","qty":01}`),
		order("lone-minus", `{"sku":"shoe","user":"ann","qty":-}`),
		order("half-a-literal", `{"sku":"shoe","user":"ann","qty":nul}`),
		order("invalid-utf-8", `{"sku":"sh`+"\xFF"+`oe","user":"ann"}`),
		order("overlong-utf-8", `{"sku":"sh`+"\xC0\xAF"+`oe","user":"ann"}`),
		order("raw-nul", "{\"sku\":\"sh\x00oe\",\"user\":\"ann\"}"),
		order("raw-line-feed", "{\"sku\":\"sh\noe\",\"user\":\"ann\"}"),
		order("deep-nesting", `{"sku":`+strings.Repeat("[", 30_000)+`}`),
		order("nul", `{"sku":"sh\u0000oe","user":"ann"}`),
		order("c1-control", `{"sku":"shoe","user":"a\u0085nn"}`),
		order("del", "{\"sku\":\"shoe\",\"user\":\"a\x7Fnn\"}"),
		order("lone-surrogate", `{"sku":"sh\ud800oe","user":"ann"}`),
		order("swapped-surrogates", `{"sku":"sh\udc00\ud800oe","user":"ann"}`),
		order("duplicate-field", `{"sku":"shoe","user":"ann","sku":"shoe"}`),
		order("duplicate-field-escaped", `{"sku":"shoe","user":"ann","s\u006bu":"shoe"}`),
		order("unknown-field", `{"sku":"shoe","user":"ann","price":1}`),
		order("wrong-case", `{"SKU":"shoe","user":"ann"}`),
		order("key-in-the-body", `{"sku":"shoe","user":"ann","key":"k"}`),
		order("huge-field-name", `{"`+long(60_000)+`":1}`),
		order("sku-missing", `{"user":"ann"}`),
		order("user-missing", `{"sku":"shoe"}`),
		order("empty-object", `{}`),
		order("null-sku", `{"sku":null,"user":"ann"}`),
		order("null-client-ref", `{"sku":"shoe","user":"ann","client_ref":null}`),
		order("number-for-sku", `{"sku":7,"user":"ann"}`),
		order("object-for-user", `{"sku":"shoe","user":{}}`),
		order("sku-empty", `{"sku":"","user":"ann"}`),
		order("sku-too-long", `{"sku":"`+long(129)+`","user":"ann"}`),
		order("sku-dot", `{"sku":".","user":"ann"}`),
		order("sku-dot-dot", `{"sku":"..","user":"ann"}`),
		order("user-empty", `{"sku":"shoe","user":""}`),
		order("user-too-long", `{"sku":"shoe","user":"`+long(256)+`"}`),
		order("client-ref-too-long", `{"sku":"shoe","user":"ann","client_ref":"`+long(256)+`"}`),
	}
}

func quantityCases() []badCase {
	return []badCase{
		quantity("qty-0", "0"), quantity("qty-minus-1", "-1"), quantity("qty-minus-0", "-0"), quantity("qty-fraction", "1.0"),
		quantity("qty-exponent", "1e2"), quantity("qty-capital-exponent", "1E2"), quantity("qty-text", `"1"`), quantity("qty-null", "null"),
		quantity("qty-true", "true"), quantity("qty-array", "[]"), quantity("qty-beyond-int64", "9223372036854775808"),
		quantity("qty-below-int64", "-9223372036854775809"), quantity("qty-400-digits", strings.Repeat("9", 400)),
		order("amount-negative", `{"sku":"shoe","user":"ann","amount":-1}`),
		order("amount-too-large", `{"sku":"shoe","user":"ann","amount":1000000000000001}`),
		order("amount-beyond-int64", `{"sku":"shoe","user":"ann","amount":9223372036854775808}`),
		order("amount-fraction", `{"sku":"shoe","user":"ann","amount":19.99}`),
		order("amount-text", `{"sku":"shoe","user":"ann","amount":"1999"}`),
		order("amount-null", `{"sku":"shoe","user":"ann","amount":null}`),
		order("amount-beside-lines", `{"lines":[{"sku":"shoe"}],"user":"ann","amount":0}`),
		order("amount-of-a-line-negative", `{"lines":[{"sku":"shoe","amount":-1}],"user":"ann"}`),
		order("amount-of-a-line-too-large", `{"lines":[{"sku":"shoe","amount":1000000000000001}],"user":"ann"}`),
	}
}

func headerCases() []badCase {
	return []badCase{
		headerCase("key-missing"),
		headerCase("two-keys", "Idempotency-Key: k", "Idempotency-Key: other"),
		headerCase("key-too-long", "Idempotency-Key: "+long(256)),
		headerCase("key-with-a-space", "Idempotency-Key: a b"),
		headerCase("key-not-ascii", "Idempotency-Key: ä"),
		headerCase("key-dot", "Idempotency-Key: ."),
		headerCase("key-dot-dot", "Idempotency-Key: .."),
		headerCase("no-content-type", "Idempotency-Key: k", "Content-Type"),
		headerCase("another-content-type", "Idempotency-Key: k", "Content-Type", "Content-Type: text/plain"),
		headerCase("a-form", "Idempotency-Key: k", "Content-Type", "Content-Type: application/x-www-form-urlencoded"),
		headerCase("similar-content-type", "Idempotency-Key: k", "Content-Type", "Content-Type: application/jsonl"),
		headerCase("two-content-types", "Idempotency-Key: k", "Content-Type: text/plain"),
		headerCase("compressed-body", "Idempotency-Key: k", "Content-Encoding: gzip"),
		headerCase("timeout-0", "Idempotency-Key: k", "Request-Timeout-Ms: 0"),
		headerCase("timeout-too-long", "Idempotency-Key: k", "Request-Timeout-Ms: 60001"),
		headerCase("timeout-no-number", "Idempotency-Key: k", "Request-Timeout-Ms: 5s"),
		headerCase("timeout-overflows", "Idempotency-Key: k", "Request-Timeout-Ms: 18446744073709551617"),
		headerCase("retry-not-boolean", "Idempotency-Key: k", "Idempotency-Retry: yes"),
		order("body-too-large", `{"sku":"`+long(DefaultMaxBodyBytes)+`"}`),
		{id: "key-of-an-outcome", call: "GET /v1/skus/shoe/outcomes/a%20b"},
		{id: "key-of-a-fence", call: "POST /v1/skus/shoe/outcomes/" + long(256) + "/fence"},
		{id: "sku-of-an-availability", call: "GET /v1/skus/a%00b/availability"},
		{id: "sku-not-utf-8", call: "GET /v1/skus/a%FFb/availability"},
		{id: "sku-of-an-availability-too-long", call: "GET /v1/skus/" + long(129) + "/availability"},
	}
}

func pathCases() []badCase {
	return []badCase{
		bothListeners("path-begins-empty", "GET //v1/skus"),
		bothListeners("path-empty-segment", "GET /v1//skus"),
		bothListeners("path-ends-empty", "GET /v1/skus/"),
		bothListeners("path-dot", "GET /v1/./skus"),
		bothListeners("path-dots", "GET /v1/../v1/skus"),
		bothListeners("path-ends-in-dots", "GET /v1/skus/.."),
		bothListeners("path-ends-in-dot", "GET /v1/skus/."),
		bothListeners("path-dots-encoded", "GET /v1/skus/%2e%2e/availability"),
		bothListeners("path-dot-encoded", "GET /v1/skus/%2E/availability"),
		bothListeners("path-no-order-id", "POST /v1/orders/"),
		bothListeners("path-probe-slash", "GET /readyz/"),
		bothListeners("path-dots-in-orders", "GET /v1/orders/../orders"),
		bothListeners("path-no-sku", "GET /v1/skus//availability"),
		bothListeners("path-dots-unknown-route", "GET /nothing/.."),
		bothListeners("path-dots-another-method", "DELETE /v1/skus/../x"),
		publicCase("route-root", "GET /", ""), // the admin listener serves the console
		bothListeners("route-version", "GET /v2/orders"),
		bothListeners("route-case", "GET /V1/orders"),
		bothListeners("route-icon", "GET /favicon.ico"),
		bothListeners("route-long", "GET /v1/orders/a/b/c/d/e/f/g/h"),
		bothListeners("route-encoded-slash", "GET /v1%2Forders/x"),
		bothListeners("route-and-method-unknown", "BREW /coffee"),
		publicCase("malformed-order-id", "GET /v1/orders/no-id", ""),
		publicCase("an-order-id-with-a-slash", "GET /v1/orders/..%2f..", ""),
		publicCase("cancel-malformed-id", "POST /v1/orders/"+long(27)+"/cancel", ""),
		publicCase("skus-are-not-on-the-public-listener", "PUT /v1/skus/shoe", ""),
		publicCase("metrics-are-not-on-the-public-listener", "GET /metrics", ""),
		publicCase("profiles-are-not-on-the-public-listener", "GET /debug/pprof/heap", ""),
		adminCase("orders-are-not-on-the-admin-listener", postOrder, ""),
		adminCase("no-such-profile", "GET /debug/pprof/none", ""),
	}
}

func methodCases() []badCase {
	return []badCase{
		publicCase("method-get-orders", "GET /v1/orders:batch", ""),
		publicCase("method-options", "OPTIONS /v1/orders:batch", ""),
		publicCase("method-head-orders", "HEAD /v1/orders:batch", ""),
		publicCase("method-trace", "TRACE /v1/orders:batch", ""),
		publicCase("method-lower-case", "post /v1/orders:batch", ""),
		publicCase("method-delete-order", "DELETE /v1/orders/"+someID, ""),
		publicCase("method-put-confirm", "PUT /v1/orders/"+someID+"/confirm", ""),
		publicCase("method-post-probe", "POST /readyz", ""),
		adminCase("method-post-sku", "POST /v1/skus/shoe", ""),
		adminCase("method-post-skus", "POST /v1/skus", ""),
		adminCase("method-post-metrics", "POST /metrics", ""),
	}
}

func callCases() []badCase {
	const (
		confirm  = "POST /v1/orders/" + someID + "/confirm"
		giveBack = "POST /v1/orders/" + someID + "/return"
		adjust   = "POST /v1/skus/shoe/adjustments"
	)
	return []badCase{
		publicCase("confirm-without-a-body", confirm, ""),
		publicCase("confirm-without-a-payment", confirm, "{}"),
		publicCase("confirm-with-an-empty-payment", confirm, `{"payment_id":""}`),
		publicCase("confirm-with-a-long-payment", confirm, `{"payment_id":"`+long(256)+`"}`),
		publicCase("confirm-with-null", confirm, `{"payment_id":null}`),
		publicCase("payment-without-an-id", "POST /v1/orders/"+someID+"/payments", "{}"),
		publicCase("patch-order-to-nothing", "PATCH /v1/orders/"+someID, `{"qty":0}`),
		publicCase("patch-amount-negative", "PATCH /v1/orders/"+someID, `{"amount":-1}`),
		publicCase("patch-amount-beside-lines", "PATCH /v1/orders/"+someID, `{"lines":[{"sku":"shoe"}],"amount":0}`),
		publicCase("hold-of-zero", postOrder, `{"sku":"shoe","user":"ann","hold_ttl_ms":0}`),
		publicCase("cancel-with-a-long-reason", "POST /v1/orders/"+someID+"/cancel", `{"reason":"`+long(257)+`"}`),
		publicCase("cancel-with-unknown-field", "POST /v1/orders/"+someID+"/cancel", `{"why":"x"}`),
		publicCase("return-zero-units", giveBack, `{"qty":0}`),
		publicCase("return-of-null", giveBack, `{"qty":null}`),
		publicCase("return-with-a-text", giveBack, `{"restock":"yes"}`),
		publicCase("fence-with-a-body", "POST /v1/skus/shoe/outcomes/k/fence", `{"x":1}`),
		adminCase("freeze-with-a-body", "POST /v1/skus/shoe/freeze", `{"x":1}`),
		adminCase("adjust-by-zero", adjust, `{"delta":0,"reason":"r"}`),
		adminCase("adjust-by-a-fraction", adjust, `{"delta":1.5,"reason":"r"}`),
		adminCase("adjust-overflow", adjust, `{"delta":9007199254740992,"reason":"r"}`),
		adminCase("adjust-without-a-reason", adjust, `{"delta":1}`),
		adminCase("adjust-without-a-delta", adjust, `{"reason":"r"}`),
		adminCase("adjust-for-a-long-reason", adjust, `{"delta":1,"reason":"`+long(257)+`"}`),
		{id: "return-without-a-key", call: giveBack, body: "{}"},
		{id: "adjust-without-a-key", call: adjust, body: `{"delta":1,"reason":"r"}`, admin: true},
	}
}

func skuCases() []badCase {
	const times = "2026-01-01T00:00:00Z"
	return []badCase{
		adminCase("create-without-a-body", putSKU, ""),
		adminCase("create-without-stock", putSKU, "{}"),
		adminCase("create-with-counters", putSKU, `{"stock":5,"held":1}`),
		adminCase("create-with-a-name", putSKU, `{"stock":5,"sku":"cup"}`),
		adminCase("create-under-a-long-name", "PUT /v1/skus/"+long(129), `{"stock":5}`),
		adminCase("create-under-a-nul", "PUT /v1/skus/a%00b", `{"stock":5}`),
		adminCase("create-with-stock-below-0", putSKU, `{"stock":-1}`),
		adminCase("create-with-too-much-stock", putSKU, `{"stock":9007199254740992}`),
		adminCase("create-with-null-stock", putSKU, `{"stock":null}`),
		adminCase("create-with-a-fraction", putSKU, `{"stock":1.0}`),
		adminCase("create-with-another-mode", putSKU, `{"stock":1,"mode":"auction"}`),
		adminCase("create-with-a-short-hold", putSKU, `{"stock":1,"hold_ttl_ms":0}`),
		adminCase("create-with-a-long-hold", putSKU, `{"stock":1,"hold_ttl_ms":31536000001}`),
		adminCase("create-with-a-limit-below-0", putSKU, `{"stock":1,"limit_per_user":-1}`),
		adminCase("create-with-max-qty-0", putSKU, `{"stock":1,"max_qty":0}`),
		adminCase("create-that-closes-before-it-opens", putSKU, `{"stock":1,"opens_at":"`+times+`","closes_at":"`+times+`"}`),
		adminCase("create-with-hot-as-a-number", putSKU, `{"stock":1,"hot":1}`),
		adminCase("create-with-microseconds", putSKU, `{"stock":1,"opens_at":"2026-01-01T00:00:00.0001Z"}`),
		adminCase("create-with-no-offset", putSKU, `{"stock":1,"opens_at":"2026-01-01T00:00:00"}`),
		adminCase("create-with-a-space-for-t", putSKU, `{"stock":1,"opens_at":"2026-01-01 00:00:00Z"}`),
		adminCase("create-with-lower-case-z", putSKU, `{"stock":1,"opens_at":"2026-01-01T00:00:00z"}`),
		adminCase("create-with-a-comma", putSKU, `{"stock":1,"opens_at":"2026-01-01T00:00:00,5Z"}`),
		adminCase("create-with-a-bare-point", putSKU, `{"stock":1,"opens_at":"2026-01-01T00:00:00.Z"}`),
		adminCase("create-beyond-the-year-9999", putSKU, `{"stock":1,"closes_at":"9999-12-31T23:59:59-05:00"}`),
		adminCase("create-with-no-such-day", putSKU, `{"stock":1,"opens_at":"2026-02-30T00:00:00Z"}`),
		adminCase("create-at-unix-epoch", putSKU, `{"stock":1,"opens_at":"1970-01-01T00:00:00Z"}`),
		adminCase("create-with-a-number-for-a-time", putSKU, `{"stock":1,"opens_at":1}`),
		adminCase("patch-of-stock", patchSKU, `{"stock":5}`),
		adminCase("patch-of-mode", patchSKU, `{"mode":"hold"}`),
		adminCase("patch-of-sku", patchSKU, `{"sku":"x"}`),
		adminCase("patch-of-a-hold-to-0", patchSKU, `{"hold_ttl_ms":0}`),
		adminCase("patch-of-max-qty-to-0", patchSKU, `{"max_qty":0}`),
		adminCase("patch-of-hot", patchSKU, `{"hot":"yes"}`),
		adminCase("patch-of-a-limit", patchSKU, `{"limit_per_user":9007199254740992}`),
		adminCase("patch-of-both-times", patchSKU, `{"opens_at":"2026-01-02T00:00:00Z","closes_at":"2026-01-01T00:00:00Z"}`),
		adminCase("patch-of-a-counter", patchSKU, `{"available":5}`),
		adminCase("patch-twice", patchSKU, `{"hot":null,"hot":true}`),
		adminCase("list-with-limit-0", "GET /v1/skus?limit=0", ""),
		adminCase("list-with-limit-1001", "GET /v1/skus?limit=1001", ""),
		adminCase("list-with-two-limits", "GET /v1/skus?limit=1&limit=2", ""),
		adminCase("list-with-a-made-up-cursor", "GET /v1/skus?cursor=!", ""),
		adminCase("list-with-a-cursor-of-a-nul", "GET /v1/skus?cursor=AA", ""),
		adminCase("list-with-a-broken-query", "GET /v1/skus?limit=%zz", ""),
	}
}

func clusterCases() []badCase {
	return []badCase{
		publicCase("cluster-on-the-public-listener", "GET /v1/cluster", ""),
		adminCase("cluster-posted", "POST /v1/cluster", `{}`),
		adminCase("cluster-nodes-read", "GET /v1/cluster/nodes", ""),
		adminCase("cluster-node-patched", "PATCH /v1/cluster/nodes/n1", `{}`),
		adminCase("cluster-backup-read", "GET /v1/backup", ""),
		adminCase("add-without-a-body", "POST /v1/cluster/nodes", ""),
		adminCase("add-without-an-id", "POST /v1/cluster/nodes", `{"peer":"a:1"}`),
		adminCase("add-without-a-peer", "POST /v1/cluster/nodes", `{"id":"n4"}`),
		adminCase("add-empty-id", "POST /v1/cluster/nodes", `{"id":"","peer":"a:1"}`),
		adminCase("add-numeric-id", "POST /v1/cluster/nodes", `{"id":4,"peer":"a:1"}`),
		adminCase("add-with-a-nul", "POST /v1/cluster/nodes", `{"id":"n4","peer":"a\u0000:1"}`),
		adminCase("add-unknown-field", "POST /v1/cluster/nodes", `{"id":"n4","peer":"a:1","voter":true}`),
		adminCase("add-invalid-dry-run", "POST /v1/cluster/nodes?dry_run=maybe", `{"id":"n4","peer":"a:1"}`),
		adminCase("remove-invalid-dry-run", "DELETE /v1/cluster/nodes/n1?dry_run=2", ""),
		adminCase("remove-malformed-id", "DELETE /v1/cluster/nodes/a%00b", ""),
		adminCase("remove-empty-id", "DELETE /v1/cluster/nodes/", ""),
		adminCase("transfer-non-numeric-shard", "POST /v1/cluster/shards/one/transfer", ""),
		adminCase("transfer-of-a-huge-number", "POST /v1/cluster/shards/4294967296/transfer", ""),
		adminCase("transfer-to-empty-id", "POST /v1/cluster/shards/1/transfer", `{"to":""}`),
		adminCase("transfer-to-null", "POST /v1/cluster/shards/1/transfer", `{"to":null}`),
		adminCase("transfer-unknown-field", "POST /v1/cluster/shards/1/transfer", `{"force":true}`),
		adminCase("snapshot-with-a-body", "POST /v1/cluster/shards/1/snapshot", `{"x":1}`),
		adminCase("rebuild-without-node", "POST /v1/cluster/shards/1/rebuild", `{}`),
		adminCase("switch-without-site", "POST /v1/cluster/switch", `{}`),
		adminCase("balance-with-a-body", "POST /v1/cluster/balance", `{"x":1}`),
		adminCase("abort-malformed-id", "DELETE /v1/cluster/changes/a%00b", ""),
		adminCase("backup-with-a-body", "POST /v1/backup", `{"shard":1}`),
		adminCase("settings-without-a-body", "PATCH /v1/cluster/settings", ""),
		adminCase("settings-retention-too-short", "PATCH /v1/cluster/settings", `{"retention_ms":60000}`),
		adminCase("settings-zero-open-orders", "PATCH /v1/cluster/settings", `{"max_open_orders_per_sku":0}`),
		adminCase("settings-of-65-nodes", "PATCH /v1/cluster/settings", `{"max_nodes":65}`),
		adminCase("settings-wrong-type", "PATCH /v1/cluster/settings", `{"retention_ms":"1h"}`),
		adminCase("settings-of-shards", "PATCH /v1/cluster/settings", `{"shards":8}`),
		adminCase("settings-twice", "PATCH /v1/cluster/settings", `{"max_nodes":5,"max_nodes":7}`),
		adminCase("promotion-above-100-percent", putPromotions, `{"promotions":[{"id":"p","scope":"platform","type":"discount","percent_off":101}]}`),
		adminCase("promotion-misspelled-code", putPromotions, `{"promotions":[{"id":"p","scope":"platform","type":"discount","percent_off":5,"cod":"X"}]}`),
		adminCase("promotion-without-skus", putPromotions, `{"promotions":[{"id":"p","scope":"platform","type":"discount","percent_off":5,"skus":[]}]}`),
		adminCase("promotions-null", putPromotions, `{"promotions":null}`),
		adminCase("promotions-missing", putPromotions, `{}`),
		adminCase("promotions-cut-off", putPromotions, `{"promotions":[{"id"`),
		publicCase("quote-without-a-price", postQuote, `{"user":"ann","lines":[{"sku":"a"}]}`),
		publicCase("quote-decimal-price", postQuote, `{"user":"ann","lines":[{"sku":"a","unit_price":9.99}]}`),
		publicCase("quote-two-prices", postQuote, `{"user":"ann","lines":[{"sku":"a","unit_price":1},{"sku":"a","unit_price":2}]}`),
		publicCase("quote-overflow", postQuote, `{"user":"ann","lines":[{"sku":"a","qty":4294967296,"unit_price":4294967296}]}`),
		publicCase("quote-code-is-a-number", postQuote, `{"user":"ann","codes":[7],"lines":[{"sku":"a","unit_price":1}]}`),
		adminCase("limits-negative-rate", "PATCH /v1/cluster/limits", `{"reject_rps":-1}`),
		adminCase("limits-unknown-degradation", "PATCH /v1/cluster/limits", `{"degradation":"read_only"}`),
		adminCase("limits-url-with-password", "PATCH /v1/cluster/limits", `{"report_url":"http://a:b@gateway"}`),
		adminCase("limits-relative-url", "PATCH /v1/cluster/limits", `{"redirect_url":"/sorry"}`),
		adminCase("queue-without-a-user-limit", putSKU, `{"stock":1,"queue":true}`),
		adminCase("queue-think-too-short", putSKU, `{"stock":1,"think_ms":999}`),
		adminCase("queue-negative-max-unpaid", patchSKU, `{"max_unpaid":-1}`),
		publicCase("join-with-an-empty-user", postJoin, `{"user":""}`),
		publicCase("position-without-a-ticket", getPosition, ""),
		order("ticket-wrong-type", `{"sku":"shoe","user":"ann","ticket":7}`),
		adminCase("feed-malformed-cursor", "GET /v1/feed?cursor=x", ""),
		adminCase("feed-unknown-type", "GET /v1/feed?types=orders", ""),
		adminCase("feed-wait-too-long", "GET /v1/feed?wait_ms=60001", ""),
		adminCase("explain-only-a-sku", "GET /v1/explain?sku=shoe", ""),
		adminCase("explain-malformed-order", "GET /v1/explain?order=x", ""),
	}
}

func batchCases() []badCase {
	item := func(item string) string { return `{"orders":[{"key":"a","sku":"shoe","user":"ann"},` + item + `]}` }
	return []badCase{
		batch("batch-without-a-body", ""),
		batch("batch-without-orders", "{}"),
		batch("batch-empty", `{"orders":[]}`),
		batch("batch-of-null", `{"orders":null}`),
		batch("batch-of-an-object", `{"orders":{}}`),
		batch("batch-of-orders-twice", `{"orders":[{"key":"a","sku":"shoe","user":"ann"}],"orders":[]}`),
		batch("batch-of-numbers", item("5")),
		batch("batch-cut-off", `{"orders":[{"key":"a","sku":"shoe","user":"ann"}`),
		batch("batch-with-a-trailing-comma", `{"orders":[{"key":"a","sku":"shoe","user":"ann"},]}`),
		batch("batch-with-trailing-data", item(`{"key":"b","sku":"shoe","user":"ann"}`)+"]"),
		batch("batch-without-a-sku", item(`{"key":"b","user":"ann"}`)),
		batch("batch-without-a-key", item(`{"sku":"shoe","user":"ann"}`)),
		batch("batch-with-an-unknown-field", item(`{"key":"b","sku":"shoe","user":"ann","x":1}`)),
		batch("batch-with-a-field-twice", item(`{"key":"b","sku":"shoe","user":"ann","key":"c"}`)),
		batch("batch-with-a-text-for-qty", item(`{"key":"b","sku":"shoe","user":"ann","qty":"1"}`)),
		batch("batch-with-a-fraction", item(`{"key":"b","sku":"shoe","user":"ann","qty":1.0}`)),
		batch("batch-too-many", `{"orders":[`+strings.Repeat(`{"key":"a","sku":"shoe","user":"ann"},`, 8192)+`{"key":"a","sku":"shoe","user":"ann"}]}`),
		batch("batch-too-long", long(DefaultMaxBatchBytes+1)),
	}
}
