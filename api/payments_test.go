package api

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"holdfast/stock/ledger"
)

func TestPaymentResponses(t *testing.T) {
	s := newFixture(t)
	s.sku("shoe", `{"stock":1,"hold_ttl_ms":1000,"late_payment_ms":5000}`)
	order := "POST /v1/orders/" + s.place("k", `{"sku":"shoe","user":"ann"}`)
	s.clock.advance(2 * time.Second)
	const refunded = `"refunded_at":"2026-11-11T12:00:02.000Z"`
	for _, c := range []struct{ route, payment, want string }{
		{"/payments", "a", `{"result":"confirmed","late":true,"payment_id":"a","order":{"id":`},
		{"/payments", "b", `{"result":"refund_due","reason":"duplicate","payment_id":"b","order":{"id":`},
		{"/refunds", "b", `{"payment_id":"b","reason":"duplicate",` + refunded + `}`},
		{"/refunds", "b", `{"payment_id":"b","reason":"duplicate",` + refunded + `}`},
		{"/payments", "b", `{"result":"refund_due","reason":"duplicate",` + refunded + `,"payment_id":"b",`},
		{"/refunds", "c", `{"payment_id":"c","reason":"unreported",` + refunded + `}`},
		{"/payments", "c", `{"result":"refund_due","reason":"unreported",` + refunded},
		{"/payments", "a", `{"result":"confirmed","late":true,`},
	} {
		a := s.public(order+c.route, `{"payment_id":"`+c.payment+`"}`)
		s.want(a, 200, "")
		if !strings.HasPrefix(a.body, c.want) {
			t.Errorf("%s %s:\ngot  %s\nwant %s", c.route, c.payment, a.body, c.want)
		}
	}
	m := s.want(s.public(order+"/refunds", `{"payment_id":"a"}`), 409, "payment_bought_order")
	if !strings.Contains(m["detail"].(string), "/return") || m["returnable"] != 1.0 {
		t.Errorf("the refund of the order's own payment: %v", m)
	}
	for i := range ledger.MaxOrderRefunds - 2 {
		s.want(s.public(order+"/payments", fmt.Sprintf(`{"payment_id":"%d"}`, i)), 200, "")
	}
	s.want(s.public(order+"/payments", `{"payment_id":"one more"}`), 409, "too_many_refunds")
}

func TestConfirmRefusesAPaymentForGood(t *testing.T) {
	s := newFixture(t)
	s.sku("shoe", `{"stock":2,"max_qty":2,"mode":"on_payment"}`)
	ann := "POST /v1/orders/" + s.place("a", `{"sku":"shoe","user":"ann","qty":2}`)
	bob := "POST /v1/orders/" + s.place("b", `{"sku":"shoe","user":"bob"}`)
	const payment = `{"payment_id":"p"}`
	s.want(s.public(bob+"/confirm", payment), 200, "")
	if m := s.want(s.public(ann+"/confirm", payment), 409, "insufficient_stock"); m["retryable"] != false {
		t.Errorf("the refusal invites a retry: %v", m)
	}
	s.want(s.public(bob+"/return", "{}", "Idempotency-Key: r"), 200, "")
	s.want(s.public(ann+"/confirm", payment), 409, "payment_refused")
	if m := s.want(s.public(ann+"/payments", payment), 200, ""); m["reason"] != "sold_out" {
		t.Errorf("the refused payment: %v", m)
	}
	s.want(s.public(ann+"/confirm", `{"payment_id":"new"}`), 200, "")
}

func TestOrderSetsAndChangesItsHold(t *testing.T) {
	s := newFixture(t)
	s.sku("shoe", `{"stock":9,"max_qty":5,"hold_ttl_ms":1000,"max_hold_ms":60000}`)
	const body = `{"sku":"shoe","user":"ann","qty":3,"hold_ttl_ms":5000}`
	first := s.public("POST /v1/orders", body, "Idempotency-Key: k")
	m := s.want(first, 201, "")
	if m["expires_at"] != "2026-11-11T12:00:05.000Z" {
		t.Errorf("placed: %v", m)
	}
	patch := "PATCH /v1/orders/" + m["id"].(string)
	for _, change := range []string{`{"qty":2,"expires_at":"2026-11-11T12:01:00Z"}`, `{"revision":2,"qty":2,"expires_at":null}`, `{"qty":null}`} {
		if m := s.want(s.public(patch, change), 200, ""); m["qty"] != 2.0 || m["expires_at"] != "2026-11-11T12:01:00.000Z" {
			t.Errorf("after %s: %v", change, m)
		}
	}
	if m := s.want(s.public(patch, `{"expires_at":"2026-11-11T12:01:00.001Z"}`), 422, "hold_above_max"); m["max_hold_ms"] != 60000.0 {
		t.Errorf("too long: %v", m)
	}
	if again := s.public("POST /v1/orders", body, "Idempotency-Key: k"); again.body != first.body {
		t.Errorf("retried: %s\nfirst:   %s", again.body, first.body)
	}
	batch := s.public("POST /v1/orders:batch", `{"orders":[{"key":"b","sku":"shoe","user":"bob","hold_ttl_ms":7000}]}`)
	if !strings.Contains(batch.body, `"expires_at":"2026-11-11T12:00:07.000Z"`) {
		t.Errorf("in a batch: %s", batch.body)
	}
}
