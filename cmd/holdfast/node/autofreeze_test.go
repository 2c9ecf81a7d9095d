package node

import (
	"fmt"
	"net/http"
	"testing"
)

// orderBoots orders a pair of boots, and reports whether it has a discount.
func (o *boxOffice) orderBoots(user string) (path string, discounted bool) {
	o.t.Helper()
	order := o.want("POST /v1/orders", bootsFor(user), http.StatusCreated)
	return fmt.Sprint("/v1/orders/", order["id"]), order["total"] != 6000.0
}

func bootsFor(user string) string {
	return fmt.Sprintf(`{"user":%q,"lines":[{"sku":"boots","qty":1,"unit_price":6000}]}`, user)
}

func (o *boxOffice) awaitQuote(user, member, want string) {
	o.t.Helper()
	awaitFor(o.t, func() string { return "the quote's " + member + " is " + want }, func() bool {
		return fmt.Sprint(o.want("POST /v1/quotes", bootsFor(user), http.StatusOK)[member]) == want
	})
}

func (o *boxOffice) awaitAutoFrozen(want float64) {
	o.t.Helper()
	awaitFor(o.t, func() string { return fmt.Sprint(want, " SKUs count as frozen") }, func() bool {
		families, err := o.n.registry.Registry.Gather()
		if err != nil {
			o.t.Fatal(err)
		}
		var got float64
		for _, family := range families {
			if family.GetName() == "holdfast_actors_auto_frozen_skus" {
				for _, shard := range family.GetMetric() {
					got += shard.GetGauge().GetValue()
				}
			}
		}
		return got == want
	})
}

// A tenth of the users get a promotion and cancel their orders, while the others pay.
func TestAutoFreeze(t *testing.T) {
	t.Parallel()
	o := &boxOffice{t: t, n: open(t, config(t.TempDir()))}
	defer drain(t, o.n)
	o.create("boots", 1000, `"mode":"hold"`)
	o.create("coupon", 1000, `"auto_freeze":{"min_orders":5,"max_abandoned_percent":80}`)
	o.want("PUT admin/v1/promotions", `{"promotions":[{"id":"trial","scope":"platform","type":"discount",
		"percent_off":5,"coupon":"coupon","rollout_percent":10}]}`, http.StatusOK)

	var user string
	paid := 0
	for abandoned := 0; abandoned < 5; {
		user = fmt.Sprint("user-", paid+abandoned)
		order, discounted := o.orderBoots(user)
		if discounted {
			o.want("POST "+order+"/cancel", `{}`, http.StatusOK)
			abandoned++
		} else {
			o.want("POST "+order+"/confirm", `{"payment_id":"`+user+`"}`, http.StatusOK)
			paid++
		}
	}
	o.await("GET admin/v1/feed?cursor=start&types=sku.frozen&sku=coupon", `"reason":"auto_freeze"`)
	o.awaitAutoFrozen(1)
	o.await("GET admin/v1/watch", "HoldfastSKUAutoFrozen")
	o.awaitQuote(user, "skipped", "[map[promotion:trial reason:unavailable]]")
	o.want("POST /v1/orders", `{"user":"ann","lines":[{"sku":"boots"},{"sku":"coupon"}]}`, http.StatusLocked, "code=frozen")

	order, discounted := o.orderBoots(user)
	if discounted || paid == 0 {
		t.Fatalf("discounted after the freeze: %v; %d orders without the promotion", discounted, paid)
	}
	o.want("POST "+order+"/confirm", `{"payment_id":"last"}`, http.StatusOK)
	o.want("GET admin/v1/skus/boots", "", http.StatusOK, "frozen=false", fmt.Sprint("sold=", paid+1))

	o.want("POST admin/v1/skus/coupon/unfreeze", `{}`, http.StatusOK)
	o.awaitAutoFrozen(0)
	o.awaitQuote(user, "applied", "[trial]")
}
