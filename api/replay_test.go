package api

import "testing"

func TestReplayReportsTheCurrentState(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	s.sku("shoe", `{"stock":5,"max_qty":2}`)
	const body, item = `{"sku":"shoe","user":"ann","qty":2}`, `{"key":"k","sku":"shoe","user":"ann","qty":2}`
	first := s.public(postOrder, body, "Idempotency-Key: k")
	order := "POST /v1/orders/" + s.want(first, 201, "")["id"].(string)
	wantEverywhere := func(state string) {
		t.Helper()
		if a := s.public(postOrder, body, "Idempotency-Key: k"); a.body != first.body || a.header.Get("Holdfast-Order-State") != state {
			t.Errorf("replay of an order that is %s: %v %s", state, a.header, a.body)
		}
		for name, got := range map[string]jsonObject{
			"batch":   s.public(postBatch, `{"orders":[`+item+`]}`).json(t)["results"].([]any)[0].(jsonObject),
			"outcome": s.public("GET /v1/skus/shoe/outcomes/k", "").json(t),
			"fence":   s.public("POST /v1/skus/shoe/outcomes/k/fence", "").json(t),
		} {
			if got["current_state"] != state || got["order"].(jsonObject)["state"] != "held" {
				t.Errorf("%s of an order that is %s: %v", name, state, got)
			}
		}
	}
	wantEverywhere("held")
	s.want(s.public(order+"/confirm", `{"payment_id":"p"}`), 200, "")
	wantEverywhere("confirmed")
	s.want(s.public(order+"/return", `{"qty":1}`, "Idempotency-Key: r1"), 200, "")
	s.want(s.public(order+"/return", `{"qty":1}`, "Idempotency-Key: r2"), 200, "")
	wantEverywhere("returned")
	a := s.public(order+"/return", `{"qty":1}`, "Idempotency-Key: r1")
	if a.json(t)["state"] != "confirmed" || a.header.Get("Holdfast-Order-State") != "returned" {
		t.Errorf("replay of the first return: %v %s", a.header, a.body)
	}
}
