package api

import (
	"fmt"
	"strings"
	"testing"
)

// wantAdvice requires a problem whose detail or reason names the real cause or the next step.
func wantAdvice(t *testing.T, a response, code, advice string) {
	t.Helper()
	m := a.json(t)
	if m["code"] != code || !strings.Contains(fmt.Sprint(m["detail"], m["reason"]), advice) {
		t.Errorf("got %s, want %s with %q", a.body, code, advice)
	}
}

func TestUsualMistakes(t *testing.T) {
	s := newFixture(t)
	s.sku("a", `{"stock":9}`)
	held := "/v1/orders/" + s.place("held", `{"sku":"a","user":"u1"}`)
	paid := "/v1/orders/" + s.place("paid", `{"sku":"a","user":"u2"}`)
	ended := "/v1/orders/" + s.place("ended", `{"sku":"a","user":"u3"}`)
	s.want(s.public("POST "+paid+"/confirm", `{"payment_id":"p"}`), 200, "")
	s.want(s.public("POST "+ended+"/cancel", `{}`), 200, "")
	const order = "POST /v1/orders"
	for name, c := range map[string]struct {
		listener                 func(call, body string, headers ...string) response
		call, body, code, advice string
	}{
		"a new stock with PUT":         {s.admin, "PUT /v1/skus/a", `{"stock":80}`, "sku_exists", "/adjustments"},
		"a new stock with PATCH":       {s.admin, "PATCH /v1/skus/a", `{"stock":80}`, "invalid_value", "/adjustments"},
		"a count with PUT":             {s.admin, "PUT /v1/skus/a", `{"stock":80}`, "sku_exists", "/counts"},
		"a count with PATCH":           {s.admin, "PATCH /v1/skus/a", `{"stock":80}`, "invalid_value", "/counts"},
		"a new setting with PUT":       {s.admin, "PUT /v1/skus/a", `{"stock":9,"max_qty":2}`, "sku_exists", "PATCH"},
		"a new mode":                   {s.admin, "PATCH /v1/skus/a", `{"mode":"on_order"}`, "invalid_value", "another SKU"},
		"frozen as a setting":          {s.admin, "PATCH /v1/skus/a", `{"frozen":true}`, "invalid_value", "/freeze"},
		"camel case":                   {s.admin, "PUT /v1/skus/b", `{"holdTtlMs":1}`, "unknown_field", "hold_ttl_ms"},
		"a time without a zone":        {s.admin, "PUT /v1/skus/b", `{"opens_at":"2030-01-01T10:00:00"}`, "invalid_value", "with a zone"},
		"a Unix time":                  {s.admin, "PUT /v1/skus/b", `{"opens_at":1800000000}`, "invalid_value", "such as 2030"},
		"a slash in a name":            {s.admin, "PUT /v1/skus/b/xl", `{"stock":1}`, "route_not_found", "%2F"},
		"an order to the admin port":   {s.admin, order, `{}`, "route_not_found", "on the public listener"},
		"a SKU to the public port":     {s.public, "PUT /v1/skus/a", `{}`, "route_not_found", "on the admin listener"},
		"the page on the public port":  {s.public, "GET /queue.js", "", "route_not_found", "--waiting-room"},
		"a trailing slash":             {s.public, order + "/", `{}`, "bad_path", "trailing slash"},
		"another method":               {s.public, "GET /v1/orders:batch", "", "method_not_allowed", "only POST"},
		"another name for a field":     {s.public, order, `{"quantity":1}`, "unknown_field", "qty"},
		"a number in quotes":           {s.public, order, `{"qty":"1"}`, "invalid_value", "without quotes"},
		"a float":                      {s.public, order, `{"qty":1.0}`, "invalid_value", "decimal point"},
		"null for an optional field":   {s.public, order, `{"client_ref":null}`, "invalid_value", "leave out"},
		"a dictionary printed as text": {s.public, order, `{'sku':'a'}`, "malformed_json", "double quotes"},
		"encoded twice":                {s.public, order, `"{\"sku\":\"a\"}"`, "malformed_json", "encoded twice"},
		"quotes that the shell kept":   {s.public, order, `'{"sku":"a"}'`, "malformed_json", "shell"},
		"a bare array as a batch":      {s.public, order + ":batch", `[{}]`, "malformed_json", `{"orders"`},
		"the default max_qty":          {s.public, order, `{"sku":"a","user":"u4","qty":2}`, "qty_above_max", "raise the setting"},
		"a SKU in another case":        {s.public, order, `{"sku":"A","user":"u4"}`, "sku_not_found", "case-sensitive"},
		"cancel after the payment":     {s.public, "POST " + paid + "/cancel", `{}`, "invalid_state", "/return"},
		"return before the payment":    {s.public, "POST " + held + "/return", `{}`, "invalid_state", "cancel it"},
		"return too many":              {s.public, "POST " + paid + "/return", `{"qty":2}`, "invalid_state", "returnable"},
		"confirm after the cancel":     {s.public, "POST " + ended + "/confirm", `{"payment_id":"q"}`, "invalid_state", "/payments"},
	} {
		t.Run(name, func(t *testing.T) {
			wantAdvice(t, c.listener(c.call, c.body, "Idempotency-Key: "+strings.ReplaceAll(name, " ", "-")), c.code, c.advice)
		})
	}
}

func TestUsualMistakesWithCarts(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.sku("coupon", `{"stock":1,"mode":"on_order"}`)
	wantAdvice(t, s.postCart("k", `[{"sku":"cap"},{"sku":"coupon"}]`), "invalid_value", `"coupon" is not`)
	wantAdvice(t, s.admin("PUT /v1/skus/coupon", `{"stock":1}`), "sku_exists", "cannot be changed")

	order := "/v1/orders/" + s.place("k", `{"user":"ann","lines":[{"sku":"cap"},{"sku":"shoe"}]}`)
	wantAdvice(t, s.public("POST "+order+"/return", `{"lines":[]}`, "Idempotency-Key: lines"), "unknown_field", "for each line")
	s.want(s.admin("PATCH /v1/skus/shoe", `{"max_hold_ms":3600000}`), 200, "")
	wantAdvice(t, s.public("PATCH "+order, `{"expires_at":"2026-11-11T12:30:00Z"}`), "hold_above_max", "A cart keeps")

	s.want(s.public("POST "+order+"/confirm", `{"payment_id":"p"}`), 200, "")
	giveBack := func(key, body string) response {
		return s.public("POST "+order+"/return", body, "Idempotency-Key: "+key)
	}
	s.want(giveBack("shoe", `{"sku":"shoe"}`), 200, "")
	wantAdvice(t, giveBack("shoe-again", `{"sku":"shoe"}`), "invalid_state", "this line are already returned")
	s.want(giveBack("all", `{}`), 200, "")
	wantAdvice(t, giveBack("all-again", `{}`), "invalid_state", "the order are already returned")
}

func TestUsualMistakesWithKeys(t *testing.T) {
	s := newFixture(t, withKeys(t, entryOf("shop", "order", "hf_shop")))
	for name, c := range map[string]struct{ header, value, code, advice string }{
		"another header":          {"X-Api-Key", "hf_shop", "unauthenticated", "has no API key"},
		"no scheme":               {"Authorization", "hf_shop", "unauthenticated", "the word Bearer"},
		"an empty variable":       {"Authorization", "Bearer ", "unauthenticated", "the word Bearer"},
		"a key that is not known": {"Authorization", "Bearer hf_new", "unauthenticated", "file of each node"},
		"the other listener":      {"Authorization", "Bearer hf_shop", "forbidden", "only on the public listener"},
	} {
		t.Run(name, func(t *testing.T) {
			wantAdvice(t, serveRequest(t, s.server.Admin(), "POST /v1/orders", "{}", c.header+": "+c.value), c.code, c.advice)
		})
	}
}
