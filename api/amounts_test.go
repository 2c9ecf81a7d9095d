package api

import "testing"

func TestAmountOfASingleOrder(t *testing.T) {
	for name, members := range map[string]string{
		"plain":         `"sku":"cap"`,
		"with a ticket": `"sku":"cap","ticket":"unused"`,
	} {
		t.Run(name, func(t *testing.T) {
			s := newFixture(t)
			s.sku("cap", `{"stock":9,"max_qty":9}`)
			const place, key = "POST /v1/orders", "Idempotency-Key: k"
			o := s.want(s.public(place, `{"user":"ann","amount":0,`+members+`}`, key), 201, "")
			s.wantMembers(o, `{"amount":0}`)
			s.want(s.public(place, `{"user":"ann",`+members+`}`, key), 422, "idempotency_key_reused")

			path := "/v1/orders/" + o["id"].(string)
			s.wantMembers(s.want(s.public("PATCH "+path, `{"qty":3}`), 400, "missing_field"), `{"field":"amount"}`)
			s.wantMembers(s.want(s.public("PATCH "+path, `{"qty":3,"amount":900}`), 200, ""), `{"qty":3,"amount":900}`)
			s.wantMembers(s.want(s.public("PATCH "+path, `{"revision":2,"amount":1000}`), 200, ""), `{"qty":3,"amount":1000,"revision":3}`)
			s.wantMembers(s.want(s.public("POST "+path+"/confirm", `{"payment_id":"p","revision":3}`), 200, ""), `{"refund_amount":null}`)
			for _, step := range []struct{ key, refund string }{{"a", "333"}, {"b", "333"}, {"c", "334"}, {"a", "333"}} {
				o := s.want(s.public("POST "+path+"/return", `{"qty":1}`, "Idempotency-Key: "+step.key), 200, "")
				s.wantMembers(o, `{"amount":1000,"refund_amount":`+step.refund+`}`)
			}
		})
	}
}

func TestAmountsOfACart(t *testing.T) {
	s := newFixture(t)
	s.sku("cap", `{"stock":9,"max_qty":9}`)
	s.sku("hat", `{"stock":9,"max_qty":9}`)
	s.want(s.postCart("k", `[{"sku":"cap","amount":0},{"sku":"cap"}]`), 400, "invalid_value")
	s.want(s.postCart("k", `[{"sku":"cap","amount":5},{"sku":"cap","amount":2}]`), 400, "invalid_value")
	o := s.want(s.postCart("k", `[{"sku":"hat"},{"sku":"cap","qty":2,"amount":7}]`), 201, "")
	s.wantMembers(o, `{"amount":null,"lines":[{"sku":"cap","kind":"goods","qty":2,"amount":7},{"sku":"hat","kind":"goods","qty":1}]}`)

	patch := "PATCH /v1/orders/" + o["id"].(string)
	s.wantMembers(s.want(s.public(patch, `{"amount":1}`), 400, "invalid_value"), `{"field":"amount"}`)
	refusal := s.want(s.public(patch, `{"lines":[{"sku":"hat","qty":2},{"sku":"cap"}]}`), 400, "missing_field")
	s.wantMembers(refusal, `{"field":"lines[1].amount"}`)
}

func TestAmountOutOfRangeFailsOnlyItsOrder(t *testing.T) {
	s := newFixture(t)
	s.sku("cap", `{"stock":9}`)
	const batch = `{"orders":[{"key":"a","sku":"cap","user":"ann","amount":-1},{"key":"b","sku":"cap","user":"ann","amount":1000000000000000}]}`
	results := s.want(s.public("POST /v1/orders:batch", batch), 200, "")["results"].([]any)
	s.wantMembers(results[0].(map[string]any)["problem"].(map[string]any), `{"code":"invalid_value","field":"amount"}`)
	s.wantMembers(results[1].(map[string]any)["order"].(map[string]any), `{"amount":1000000000000000}`)
}
