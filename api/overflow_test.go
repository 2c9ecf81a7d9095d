package api

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"

	"holdfast/cluster/meta"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

var divertAboveOne = meta.Limits{Enabled: true, RejectRPS: 1, Burst: 1, DivertURL: "https://overflow.example"}

func (s *limitedShop) orderWithKey(key string, headers ...string) response {
	return s.public(postOrder, `{"sku":"shoe","user":"ann"}`, append(headers, "Idempotency-Key: "+key)...)
}

func TestKnownKeyIsNotDiverted(t *testing.T) {
	withLimits(t, meta.Limits{}, func(t *testing.T, s *limitedShop) {
		s.want(s.orderWithKey("accepted"), 201, "")
		s.want(s.public("POST /v1/skus/shoe/outcomes/fenced/fence", ""), 200, "")
		retry := ledger.Meta{Key: "refused", Retry: true, Deadline: s.clock.log() + 5000}
		if out := s.core.Do(t.Context(), &ledger.Place{Meta: retry, SKU: "shoe", User: "ann", Qty: 1 << 40}); out.Code != stock.QtyAboveMax {
			t.Fatal(out.Code)
		}
		s.want(s.public("GET /v1/skus/shoe/outcomes/refused", ""), 404, "outcome_not_seen")
		s.core.Before = func(_ context.Context, r ledger.Request) (out stock.Outcome) {
			if q, ok := r.(*ledger.GetOutcome); ok && q.Key == "no-leader" {
				out.Code = stock.NoLeader
			}
			return out
		}
		s.server.SetLimits(divertAboveOne)
		s.want(s.order(), 201, "")
		for _, key := range []string{"accepted", "fenced", "refused", "no-leader"} {
			if got := resultOf(s.orderWithKey(key).json(t)); got != boundReject {
				t.Errorf("key %s: %s", key, got)
			}
		}
		if got := s.counter("holdfast_limits_not_diverted_total"); got != 4 {
			t.Errorf("counted %v orders, want 4", got)
		}
		s.want(s.orderWithKey("unused"), 307, "diverted")
	})
}

// The first order has not reached the leader, so a lookup would not find its key.
func TestKeyOfAnUndecidedOrderIsNotDiverted(t *testing.T) {
	for name, first := range map[string]func(*limitedShop){
		"single": func(s *limitedShop) { s.orderWithKey("1") },
		"batch":  func(s *limitedShop) { s.batch(1) },
	} {
		withLimits(t, divertAboveOne, func(t *testing.T, s *limitedShop) {
			arrive := make(chan struct{})
			s.core.Before = func(_ context.Context, r ledger.Request) (out stock.Outcome) {
				if _, ok := r.(*ledger.Place); ok {
					<-arrive
					out.Code = stock.SoldOut
				}
				return out
			}
			go first(s)
			synctest.Wait()
			waiting := s.orderWithKey("1").status
			close(arrive)
			synctest.Wait()
			if refused := s.orderWithKey("1").status; waiting != 503 || refused != 307 || len(s.server.diversion.undecided) != 0 {
				t.Errorf("%s: %d while the first order waits, %d after its refusal", name, waiting, refused)
			}
		})
	}
}

func TestKeyLookupsOfOneCallerLeaveRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &limitedShop{fixture: newFixture(t, withKeys(t, entryOf("shop", "admin", "one"), entryOf("flood", "order", "two")))}
		s.key = "one"
		s.sku("shoe", `{"stock":9}`)
		s.server.SetLimits(divertAboveOne)
		s.want(s.order(), 201, "")
		s.core.Before = func(ctx context.Context, r ledger.Request) (out stock.Outcome) {
			if caller, _ := ledger.CallerOf(r); caller == "flood" {
				<-ctx.Done()
			}
			return out
		}
		var flood sync.WaitGroup
		for i := range maxKeyLookups {
			flood.Go(func() {
				serveRequest(t, s.server.Public(), postOrder, `{"sku":"shoe","user":"eve"}`, fmt.Sprint("Idempotency-Key: ", i), "Authorization: Bearer two")
			})
		}
		synctest.Wait()
		if got := s.server.diversion.lookups; got != maxKeyLookups-maxKeyLookups/5 {
			t.Errorf("%d lookups wait", got)
		}
		s.want(s.order(), 307, "diverted")
		flood.Wait()
		if got := s.server.diversion.lookups; got != 0 {
			t.Errorf("%d lookups remain", got)
		}
	})
}
