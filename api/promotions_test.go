package api

import (
	"context"
	"crypto/sha256"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"holdfast/cluster/meta"
	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/stock/pricing"
)

const (
	getPromotions = "GET /v1/promotions"
	putPromotions = "PUT /v1/promotions"
	postQuote     = "POST /v1/quotes"

	couponAndGift = `{"promotions":[` +
		`{"id":"welcome","scope":"platform","type":"discount","percent_off":5,"code":"HELLO","coupon":"coupon"},` +
		`{"id":"socks","scope":"platform","type":"gift","gift":"gift"}]}`
	cartWithCode = `{"user": "ann", "codes": [ "hello", "Hello" ], "lines": [ {"sku": "boot", "unit_price": 1000} ]}`
)

func newPromotionFixture(t *testing.T) *fixture {
	s := newFixture(t)
	s.want(s.admin(putPromotions, couponAndGift), 200, "")
	return s
}

func (s *fixture) wantQuote(t *testing.T, want string, headers ...string) {
	t.Helper()
	quote := s.want(s.public(postQuote, cartWithCode, headers...), 200, "")
	if got := fmt.Sprintf("v%v %v %v", quote["version"], quote["total"], quote["applied"]); got != want {
		t.Errorf("the quote is %s, want %s", got, want)
	}
}

func TestPromotionsHonourIfMatch(t *testing.T) {
	s := newPromotionFixture(t)
	const empty = `{"promotions":[]}`
	tag := func(version uint64, document string) string {
		set, _ := decodePromotions([]byte(document))
		return promotionsETag(meta.Promotions{Version: version, Document: string(set.JSON())})
	}
	first := tag(1, couponAndGift)
	for _, c := range []struct {
		ifMatch, body string
		status        int
		code, etag    string
	}{
		{tag(1, empty), empty, 412, "precondition_failed", first},
		{tag(0, couponAndGift), couponAndGift, 412, "precondition_failed", first},
		{`"1"`, empty, 412, "precondition_failed", first},
		{`"` + long(64) + `"`, empty, 412, "precondition_failed", first},
		{`1`, empty, 400, "invalid_value", first},
		{`""`, empty, 400, "invalid_value", first},
		{first, s.admin(getPromotions, "").body, 200, "", first},
		{first, empty, 200, "", tag(2, empty)},
		{"W/" + tag(2, empty), couponAndGift, 200, "", tag(3, couponAndGift)},
		{`*`, empty, 200, "", tag(4, empty)},
	} {
		put := s.admin(putPromotions, c.body, "If-Match: "+c.ifMatch)
		s.want(put, c.status, c.code)
		get := s.admin(getPromotions, "")
		if get.header.Get("ETag") != c.etag || (c.status == 200 && (put.header.Get("ETag") != c.etag || put.body != get.body)) {
			t.Errorf("%+v: PUT returned %v, and GET %v", c, put, get)
		}
	}
}

func TestInvalidPromotionsKeepTheOldSet(t *testing.T) {
	s := newPromotionFixture(t)
	before := s.admin(getPromotions, "").body
	p := s.want(s.admin(putPromotions, strings.Replace(couponAndGift, `"gift":"gift"`, `"gift":""`, 1)), 400, "invalid_value")
	if p["promotion"] != "socks" || p["field"] != "gift" {
		t.Errorf("the problem is %v", p)
	}
	broken := strings.Replace(couponAndGift, "5", "?", 1)
	p = s.want(s.admin(putPromotions, broken), 400, "malformed_json")
	if want := fmt.Sprintf("offset %d ", strings.Index(broken, "?")); !strings.Contains(p["detail"].(string), want) {
		t.Errorf("the problem is %v, want %s", p, want)
	}
	if after := s.admin(getPromotions, "").body; after != before {
		t.Errorf("the set has become %s", after)
	}
}

func TestPromotionsAreAudited(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit.log")
	s := newFixture(t, withAudit(t, path))
	list := make([]string, pricing.MaxPromotions)
	for i := range list {
		list[i] = fmt.Sprintf(`{"id":"p%d","scope":"platform","type":"discount","percent_off":5,"code":"HELLO"}`, i)
	}
	large := `{"promotions":[` + strings.Join(list, ",") + `]}`
	summary := fmt.Sprintf(`{"count":1000,"sha256":"%x"}`, sha256.Sum256([]byte(large)))
	for body, want := range map[string]string{couponAndGift: couponAndGift, large: summary} {
		s.want(s.admin(putPromotions, body), 200, "")
		records := auditLines(t, path)
		if got := string(records[len(records)-1].Change); got != want {
			t.Errorf("the log has %.200s, want %s", got, want)
		}
	}
}

func TestQuoteFollowsCouponsAndVersions(t *testing.T) {
	s := newPromotionFixture(t)
	s.wantQuote(t, "v1 1000 []")
	parsed := s.server.promotions.newest.Load()
	s.sku("coupon", `{"stock":1}`)
	s.sku("gift", `{"stock":1}`)
	s.wantQuote(t, "v1 950 [socks welcome]")
	if s.server.promotions.newest.Load() != parsed {
		t.Error("the same version was parsed again")
	}
	s.want(s.admin(putPromotions, strings.Replace(couponAndGift, "5", "20", 1)), 200, "")
	s.wantQuote(t, "v2 800 [socks welcome]")
	s.place("last", `{"sku":"gift","user":"bob"}`)
	s.wantQuote(t, "v2 800 [welcome]")
	s.want(s.admin("POST /v1/skus/coupon/freeze", ""), 200, "")
	s.server.SetLimits(meta.Limits{Degradation: meta.DegradationPriorityOnly})
	s.wantQuote(t, "v2 1000 []")
}

func TestQuoteSkipsWhatNoCartCanTake(t *testing.T) {
	s := newPromotionFixture(t)
	s.sku("coupon", `{"stock":1,"mode":"on_order"}`)
	s.sku("gift", `{"stock":1,"mode":"on_payment"}`)
	s.wantQuote(t, "v1 1000 []")
}

func TestQuotesTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newPromotionFixture(t)
		s.wantQuote(t, "v1 1000 []")
		for _, turns := range s.server.readTurns.byReader.Range {
			for range halfOfProcessors() {
				turns.(chan struct{}) <- struct{}{}
			}
		}
		s.wantMembers(s.want(s.public(postQuote, cartWithCode), 503, "overloaded"), `{"bound":"quotes"}`)
	})
}

// A node must not quote list prices because it cannot read the set.
func TestQuoteWithUnreadablePromotions(t *testing.T) {
	s := newFixture(t)
	s.wantQuote(t, "v0 1000 []")
	if _, err := s.cluster.ReplacePromotions(t.Context(), `{"promotions":[],"later":1}`, ""); err != nil {
		t.Fatal(err)
	}
	s.want(s.public(postQuote, cartWithCode), 500, "internal")
	s.want(s.admin(putPromotions, couponAndGift), 200, "")
	s.wantQuote(t, "v2 1000 []")
}

func TestDeadShardCostsAGiftButNeverADiscount(t *testing.T) {
	s := newPricedShop(t)
	dead := "gift"
	s.core.Before = func(_ context.Context, r ledger.Request) (out stock.Outcome) {
		if q, ok := r.(*ledger.GetSupply); ok && q.SKU == dead {
			out.Code = stock.NoLeader
		}
		return out
	}
	s.wantQuote(t, "v1 950 [welcome]")
	dead = "coupon"
	s.want(s.public(postQuote, cartWithCode), 503, "no_leader")
	s.want(s.public(postOrder, cartWithCode, "Idempotency-Key: k"), 503, "no_leader")
	s.wantHeld("boot", 0)
}
