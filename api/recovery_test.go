package api

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"testing"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

const recovering = "Holdfast-Recovery: true"

func TestReopenContinuesAtItsCursor(t *testing.T) {
	s := newFixture(t)
	s.want(s.admin(postSKUs, skuBatchOf(maxPageSize)), 200, "")
	for _, sku := range []string{"0", "zz"} {
		s.want(s.admin("PUT /v1/skus/"+sku, `{"stock":1}`), 201, "")
		s.want(s.admin("POST /v1/skus/"+sku+"/freeze", "", recovering), 200, "")
	}
	cursor := ""
	for _, want := range []string{"0", "zz"} {
		var page struct {
			Reopened   []string
			NextCursor string `json:"next_cursor"`
		}
		a := s.admin("POST /v1/cluster/reopen?cursor="+cursor, "")
		if err := json.Unmarshal([]byte(a.body), &page); err != nil || !slices.Equal(page.Reopened, []string{want}) {
			t.Fatalf("%s, want %s: %v", a.body, want, err)
		}
		cursor = page.NextCursor
	}
	if cursor != "" {
		t.Error("the last page has a cursor")
	}
}

func TestInterruptedReopenCanBeRepeated(t *testing.T) {
	for _, fails := range []ledger.Kind{ledger.KindReopen, ledger.KindFreeze} {
		s := newFixture(t)
		s.core.Do(t.Context(), &ledger.RaiseEpoch{Epoch: 9, Issuer: 9})
		s.want(s.admin("PUT /v1/skus/lost", `{"stock":1}`), 201, "")
		s.core.Before = func(_ context.Context, r ledger.Request) stock.Outcome {
			if r.Kind() == fails {
				return stock.Outcome{Code: stock.OutcomeUnknown}
			}
			return stock.Outcome{}
		}
		s.want(s.admin("POST /v1/cluster/reopen", ""), 504, "outcome_unknown")
		s.want(s.public(postOrder, `{"sku":"lost","user":"ada"}`, "Idempotency-Key: early"), 423, "frozen")

		s.core.Before = nil
		s.want(s.admin("POST /v1/cluster/reopen", ""), 200, "")
		s.want(s.admin("PUT /v1/skus/new", `{"stock":1}`), 201, "")
		for _, sku := range []string{"lost", "new"} {
			s.want(s.public(postOrder, `{"sku":"`+sku+`","user":"ada"}`, "Idempotency-Key: "+sku), 201, "")
		}
	}
}

func TestRecoveryHeaderReachesBatchesAndPayments(t *testing.T) {
	s := newFixture(t)
	s.want(s.admin("PUT /v1/skus/shoe", `{"stock":1,"mode":"on_payment"}`), 201, "")
	s.want(s.admin("POST /v1/skus/shoe/freeze", "", recovering), 200, "")
	var batch struct {
		Results []struct{ Order struct{ ID string } }
	}
	a := s.public("POST /v1/orders:batch", `{"orders":[{"key":"k","sku":"shoe","user":"ada"}]}`, recovering)
	if err := json.Unmarshal([]byte(a.body), &batch); err != nil || len(batch.Results) != 1 {
		t.Fatalf("%s: %v", a.body, err)
	}
	pay := fmt.Sprintf("POST /v1/orders/%s/payments", batch.Results[0].Order.ID)
	s.want(s.public(pay, `{"payment_id":"p"}`), 423, "frozen")
	s.want(s.public(pay, `{"payment_id":"p"}`, "Holdfast-Recovery: yes"), 400, "invalid_value")
	s.want(s.public(pay, `{"payment_id":"p"}`, recovering), 200, "")
}
