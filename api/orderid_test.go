package api

import (
	"strings"
	"testing"

	"holdfast/stock"
)

func TestEveryOrderRouteChecksTheWholeID(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	s.sku("shoe", `{"stock":5}`)
	own := s.place("k", `{"sku":"shoe","user":"ann"}`)
	foreign, _ := stock.ParseOrderID(own)
	foreign.Issuer++
	routes := 0
	for name, op := range spec().ops {
		if !strings.Contains(name, "/v1/orders/{id}") {
			continue
		}
		routes++
		body := ""
		if op.RequestBody != nil {
			body = op.validBody()
		}
		call := func(id string) response {
			return s.public(strings.Replace(name, "{id}", id, 1), body, "Idempotency-Key: r")
		}
		s.want(call(foreign.String()), 404, "order_not_found")
		s.want(call("r"+own[1:]), 404, "order_not_found")
		if a := call(strings.ToUpper(own)); strings.Contains(a.body, "order_not_found") || strings.Contains(a.body, strings.ToUpper(own)) {
			t.Errorf("%s in upper case: %s", name, a.body)
		}
	}
	if routes < 7 {
		t.Errorf("found only %d routes", routes)
	}
}
