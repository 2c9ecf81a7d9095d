package api

import (
	"context"
	"fmt"
	"net/http"
	"path/filepath"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/cluster/meta"
	"holdfast/stock"
)

const (
	// sizes has three pairs in size 41, and none in 42.
	sizes    = `{"max_qty":9,"public":true,"variants":[{"variant":"41","stock":3,"group":"small"},{"variant":"42","stock":0}]}`
	getSizes = "GET /v1/skus/boot/availability/variants"
)

// longVariants returns a list of variants with the longest names and groups.
func longVariants(from, to int) string {
	var all []string
	for i := from; i < to; i++ {
		all = append(all, fmt.Sprintf(`{"variant":"%0128d","group":"g%0127d","stock":1}`, i, i))
	}
	return `"variants":[` + strings.Join(all, ",") + `]`
}

// runVariants is the part of the scenario with sizes and labels.
func (s *fixture) runVariants(do func(call, body string, headers ...string)) {
	do("PUT /v1/skus/boot", sizes)
	do("GET /v1/skus/boot/availability", "")
	do(getSizes, "")
	do(getSizes, "", "If-None-Match: *")
	do("POST /v1/skus/boot/variants", "")
	do("GET /v1/skus/boot/variants?limit=1", "")
	do("GET /v1/skus/boot/variants", "")
	do("POST /v1/skus/boot/adjustments", `{"variant":"41","delta":1,"reason":"r"}`, "Idempotency-Key: size")
	do(postOrder, `{"user":"ann","lines":[{"sku":"boot","any_of":["small"],"ref":"a"},{"sku":"boot","variant":"42","ref":"b","optional":true}]}`,
		"Idempotency-Key: sizes")
	do(postOrder, `{"user":"ann","lines":[{"sku":"boot","variant":"42","ref":"b"}]}`, "Idempotency-Key: gone")
	do(postQuote, `{"user":"ann","lines":[{"sku":"boot","variant":"41","ref":"a","unit_price":9},{"sku":"boot","any_of":["large"],"unit_price":7}]}`)
}

// useSizes points the attempt at a SKU with variants.
func (a *attempt) useSizes() {
	a.s.sku("boot", sizes)
	a.path = strings.Replace(a.path, "/shoe", "/boot", 1)
}

func TestBadVariantsTakeNothing(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.sku("boot", sizes)
	held := "PATCH /v1/orders/" + s.place("held", `{"sku":"boot","variant":"41","user":"ann","amount":5}`)
	order := func(members string) string { return `{"user":"ann","sku":"boot"` + members + `}` }
	second := func(first, members string) string {
		return `{"user":"ann","lines":[` + first + `,{"sku":"boot"` + members + `}]}`
	}
	const aCap, aBoot = `{"sku":"cap"}`, `{"sku":"boot","variant":"41"}`
	const put = "PUT /v1/skus/new"
	before := s.admin("GET /v1/skus/boot/variants", "").body
	for name, c := range map[string]struct{ call, body, code, advice, members string }{
		"size":               {postOrder, order(`,"size":"41"`), "unknown_field", "as variant", `"field":"size"`},
		"group":              {postOrder, order(`,"group":"small"`), "unknown_field", "in any_of", `"field":"group"`},
		"a number":           {postOrder, order(`,"variant":41`), "invalid_value", "double quotes", `"field":"variant"`},
		"no variant":         {postOrder, order(``), "missing_field", "has variants", `"field":"variant"`},
		"none in a line":     {postOrder, second(aBoot, ``), "missing_field", "has variants", `"field":"lines[1].variant","sku":"boot"`},
		"none in a cart":     {postOrder, second(aCap, `,"ref":"r"`), "missing_field", "has variants", `"field":"lines[1].variant","ref":"r"`},
		"a group as variant": {postOrder, order(`,"variant":"small"`), "variant_not_found", "any_of", `"variant":"small"`},
		"an unknown name":    {postOrder, second(aCap, `,"any_of":["41","9"]`), "variant_not_found", "", `"sku":"boot","variant":"9"`},
		"a plain SKU":        {postOrder, `{"sku":"cap","variant":"41","user":"ann"}`, "variant_not_found", "no variants", `"variant":"41"`},
		"both":               {postOrder, order(`,"any_of":["41"],"variant":"41"`), "invalid_value", "first in any_of", `"field":"any_of"`},
		"no units":           {postOrder, second(aCap, `,"variant":"41","qty":0`), "invalid_value", "", `"field":"lines[1].qty","variant":"41"`},
		"one is gone":        {postOrder, second(aBoot, `,"variant":"42","ref":"r"`), "sold_out", "Other variants", `"sku":"boot","variant":"42","ref":"r"`},
		"two amounts":        {postOrder, second(aBoot, `,"variant":"41","amount":1`), "invalid_value", "ref", `"field":"lines"`},
		"a swap":             {held, `{"variant":"42","amount":1}`, "sold_out", "", `"variant":"42"`},
		"no new amount":      {held, `{"lines":[{"sku":"boot","variant":"41","qty":2}]}`, "missing_field", "", `"field":"lines[0].amount"`},
		"stock too":          {put, withField(sizes, "stock", "0"), "invalid_value", "each variant", `"field":"stock"`},
		"neither":            {put, `{}`, "missing_field", "or variants", `"field":"stock"`},
		"no stock":           {put, `{"variants":[{"variant":"a"}]}`, "missing_field", "", `"field":"variants[0].stock","variant":"a"`},
		"repeated":           {put, strings.Replace(sizes, "42", "41", 1), "invalid_value", "", `"field":"variants[1].variant","variant":"41"`},
		"too many":           {put, "{" + longVariants(0, 1001) + "}", "invalid_value", "/variants", `"field":"variants"`},
		"more with PUT":      {"PUT /v1/skus/boot", strings.Replace(sizes, "42", "43", 1), "sku_exists", "/variants", `"differs":["variants"]`},
		"more with PATCH":    {"PATCH /v1/skus/boot", sizes, "invalid_value", "/variants", `"field":"variants"`},
		"for a plain SKU":    {"POST /v1/skus/cap/variants", validBodies["AddVariants"], "invalid_value", "", `"field":"variants"`},
		"an adjustment":      {"POST /v1/skus/boot/adjustments", validBodies["AdjustSku"], "missing_field", "has variants", `"field":"variant"`},
		"a count":            {"POST /v1/skus/boot/counts", validBodies["CountSku"], "missing_field", "has variants", `"field":"variant"`},
	} {
		t.Run(name, func(t *testing.T) {
			rt, _ := s.routerFor(c.call)
			a := serveRequest(t, rt, c.call, c.body, "Idempotency-Key: "+strings.ReplaceAll(name, " ", "-"))
			wantAdvice(t, a, c.code, c.advice)
			(&fixture{t: t}).wantMembers(a.json(t), "{"+c.members+"}")
		})
	}
	if after := s.admin("GET /v1/skus/boot/variants", "").body; after != before {
		t.Errorf("the variants changed from %s to %s", before, after)
	}
	s.wantHeld("cap", 0)
}

// The single form, a line and an item of a batch are the same request.
func TestKeyCoversTheRequestAndNotThePick(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	s.sku("boot", sizes)
	for i, line := range []string{`"variant":"41"`, `"variant":"41","ref":"r"`, `"any_of":["42","small"],"amount":7`} {
		line, key := `"sku":"boot",`+line, fmt.Sprint("k", i)
		first := s.public(postOrder, `{"user":"ann",`+line+`}`, "Idempotency-Key: "+key)
		s.want(s.public("PATCH /v1/orders/"+s.want(first, 201, "")["id"].(string), `{"amount":1}`), 200, "")
		for _, again := range []response{
			s.postCart(key, "[{"+line+"}]"),
			s.public(postBatch, `{"orders":[{"key":"`+key+`","user":"ann",`+line+`}]}`),
			s.public("GET /v1/skus/boot/outcomes/"+key, ""),
			s.public("POST /v1/skus/boot/outcomes/"+key+"/fence", ""),
		} {
			if !strings.Contains(again.body, first.body) {
				t.Errorf("got %s, want %s", again.body, first.body)
			}
		}
		s.want(s.postCart(key, `[{"sku":"boot","any_of":["41"]}]`), 422, "idempotency_key_reused")
	}
	s.want(s.public("POST /v1/skus/boot/outcomes/late/fence", ""), 200, "")
	s.want(s.postCart("late", `[{"sku":"boot","any_of":["41"]}]`), 409, "fenced")
	s.wantHeld("boot", 3)
}

func TestReturnSelectsOneLine(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	order := "POST /v1/orders/" + s.place("k", `{"user":"ann","lines":[{"sku":"cap","amount":5},{"sku":"cap","ref":"r","amount":1}]}`)
	s.want(s.public(order+"/confirm", `{"payment_id":"p"}`), 200, "")
	s.wantMembers(s.want(s.public(order+"/return", `{"sku":"cap"}`, "Idempotency-Key: a"), 400, "missing_field"), `{"field":"ref"}`)
	s.wantMembers(s.want(s.public(order+"/return", `{"ref":""}`, "Idempotency-Key: b"), 200, ""), `{"refund_amount":5}`)
}

func TestSwapCountsForTheLimits(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	s.sku("boot", sizes)
	patch := "PATCH /v1/orders/" + s.place("k", `{"sku":"boot","variant":"41","qty":2,"user":"ann"}`)
	s.server.SetLimits(meta.Limits{Degradation: meta.DegradationPaymentsOnly})
	for _, body := range []string{`{"variant":"42"}`, `{"lines":[{"sku":"boot","variant":"42"}]}`, `{"lines":[{"sku":"boot","any_of":["41"]}]}`} {
		s.want(s.public(patch, body), 503, "degraded")
	}
	s.want(s.public(patch, `{"qty":1}`), 200, "")
}

func TestCountsAreByVariant(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	s.sku("boot", sizes)
	s.place("k", `{"sku":"boot","variant":"41","qty":3,"user":"ann"}`)
	count := withField(validBodies["CountSku"], "on_hand", "1")
	counted := s.want(s.admin("POST /v1/skus/boot/counts", withField(count, "variant", `"41"`)), 200, "")
	wantMembers(t, counted["variant"], jsonObject{"variant": "41", "shortfall": 2})
	results := s.want(s.admin(postSKUs, `{"skus":[
		{"sku":"a","variants":[{"variant":"41","stock":1},{"stock":-1,"variant":"42"}]},
		{"sku":"b","variants":[{"variant":"41","stock":1},{"variant":"41","stock":2}]},
		{"sku":"boot","variants":[{"variant":"41","stock":9},{"variant":"42","count":`+count+`},{"variant":"43","stock":4}]}]}`), 200, "")["results"].([]any)
	wantMembers(t, results[0].(jsonObject)["problem"], jsonObject{"field": "variants[1].stock", "variant": "42"})
	wantMembers(t, results[1].(jsonObject)["problem"], jsonObject{"code": "invalid_value", "variant": "41"})
	s.wantMembers(s.want(s.public(getSizes, ""), 200, ""), `{"variants":{"41":0,"42":1,"43":4}}`)
	s.wantMembers(s.want(s.admin("GET /v1/skus/boot/shortfall?variant=41", ""), 200, ""), `{"shortfall":2}`)
	s.wantMembers(s.want(s.admin("GET /v1/skus/boot/shortfall?variant=42", ""), 200, ""), `{"shortfall":0,"orders":[]}`)
}

func TestLargestListsOfVariants(t *testing.T) {
	t.Parallel()
	log := filepath.Join(t.TempDir(), "audit.log")
	s := newFixture(t, withAudit(t, log))
	s.sku("gig", "{"+longVariants(0, 1000)+"}")
	s.wantMembers(s.want(s.admin("POST /v1/skus/gig/variants", "{"+longVariants(1, 1001)+"}"), 200, ""), `{"stock":1001,"variant_count":1001}`)
	records := auditLines(t, log)
	for _, record := range records {
		if len(records) != 4 || !strings.HasPrefix(string(record.Change), `{"variants":1000`) {
			t.Errorf("one of %d audit records has %.100s", len(records), record.Change)
		}
	}
	next := "/variants?cursor=" + s.want(s.admin("GET /v1/skus/gig/variants?limit=1000", ""), 200, "")["next_cursor"].(string)
	if last := s.want(s.admin("GET /v1/skus/gig"+next, ""), 200, ""); len(last["variants"].([]any)) != 1 || last["next_cursor"] != nil {
		t.Errorf("the last page is %v", last)
	}
	s.sku("boot", sizes)
	s.want(s.admin("GET /v1/skus/boot"+next, ""), 400, "invalid_value")
}

func TestCouponWithVariantsIsSkipped(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	s.want(s.admin(putPromotions, couponAndGift), 200, "")
	s.sku("coupon", sizes)
	s.sku("gift", sizes)
	s.wantQuote(t, "v1 1000 []")
}

// slowVariants takes 10 ms to read the variants, and counts these calls.
type slowVariants struct {
	Core
	calls *atomic.Int64
}

func (c slowVariants) VariantAvailability(ctx context.Context, sku string) (stock.VariantAvailability, stock.Code) {
	c.calls.Add(1)
	select {
	case <-ctx.Done():
		return stock.VariantAvailability{}, stock.NoLeader
	case <-time.After(10 * time.Millisecond):
		return c.Core.VariantAvailability(ctx, sku)
	}
}

func TestVariantAvailabilityIsBuiltOnce(t *testing.T) {
	t.Parallel()
	var builds atomic.Int64
	inRoom(t, func(t *testing.T, s *room) {
		s.sku("boot", sizes)
		go func() { s.want(s.public(getSizes, "", "Request-Timeout-Ms: 1"), 503, "no_leader") }()
		synctest.Wait()
		for range 5 {
			go func() { s.want(s.browser(getSizes, ""), 200, "") }()
		}
		known := "If-None-Match: " + s.public(getSizes, "").header.Get("Etag")
		s.place("k", `{"sku":"boot","variant":"41","user":"ann"}`)
		s.pass(variantViewLifetime - time.Millisecond)
		if a := s.browser(getSizes, "", known); a.status != 304 || builds.Load() != 2 {
			t.Errorf("%d after %d builds, want one that failed and one for all other requests", a.status, builds.Load())
		}
		s.pass(time.Millisecond)
		a := s.browser(getSizes, "", known)
		if a.body != `{"variants":{"41":2,"42":0}}` || a.header.Get("Cache-Control") != publicCaching || a.header.Get("Access-Control-Allow-Origin") != "*" {
			t.Errorf("%s with %v", a.body, a.header)
		}
		s.want(s.admin("PATCH /v1/skus/boot", `{"public":false}`), 200, "")
		private, unknown := s.browser(getSizes, "", "X-Request-Id: id"), s.browser("GET /v1/skus/x/availability/variants", "", "X-Request-Id: id")
		if private.status != 404 || !reflect.DeepEqual(private, unknown) {
			t.Errorf("a private SKU gets %+v, and an unknown name %+v", private, unknown)
		}
	}, func(c *Config) { c.Core = slowVariants{c.Core, &builds} })
}

func TestVariantAvailabilityIsCachedByScope(t *testing.T) {
	t.Parallel()
	s := newTwins(t)
	for key := range otherKey {
		s.using(key).sku("boot", `{"variants":[{"variant":"`+key+`","stock":1}]}`)
		s.wantMembers(s.want(s.using(key).public(getSizes, ""), 200, ""), `{"variants":{"`+key+`":1}}`)
	}
}

// stalledWriter is a client that reads its response only after release is closed.
type stalledWriter struct {
	http.ResponseWriter
	release chan struct{}
}

func (w stalledWriter) Write(b []byte) (int, error) {
	<-w.release
	return w.ResponseWriter.Write(b)
}

func TestSlowBrowsersKeepOnlyTheirShareOfViews(t *testing.T) {
	t.Parallel()
	const tenViews = 10 * (variantViewBytes + 2*typicalVariantBytes)
	inRoom(t, func(t *testing.T, s *room) {
		s.sku("boot", sizes)
		views, release := s.server.variantViews, make(chan struct{})
		views.maxBytes = tenViews
		stalled := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			s.server.waitingRoom.ServeHTTP(stalledWriter{w, release}, r)
		})
		for range 10 {
			go serveRequest(t, stalled, getSizes, "")
			synctest.Wait()
			s.pass(variantViewLifetime)
		}
		s.wantMembers(s.want(s.browser(getSizes, ""), 503, "overloaded"), `{"bound":"variant-availability"}`)
		s.pass(variantViewLifetime)
		s.want(s.public(getSizes, ""), 200, "")
		close(release)
		s.pass(variantViewLifetime)
		s.want(s.browser(getSizes, ""), 200, "")
		if used := views.memory.Used(); used != tenViews/10 {
			t.Errorf("%d bytes are in use, want those of one view", used)
		}
	})
}
