package compattest

import (
	"fmt"
	"strings"
	"time"

	"holdfast/internal/testkit/waittest"
)

// scenario uses every feature. Whatever it leaves pending is due no sooner than a day later, so the
// responses stay the same while a test runs.
type scenario struct {
	*server
	// prefix replaces @ in requests, so that a node can play several rounds.
	prefix string
	keys   int
	// repeatable has the reads, and the writes that their idempotency key makes harmless.
	repeatable []request
	sku, hold  string // see record
}

func (s *scenario) play(prefix string) {
	s.prefix = prefix
	s.settings()
	s.orders()
	s.payments()
	s.carts()
	s.variants()
	s.allocation()
	s.catalogue()
	s.queue()
	s.rehearsal()
}

func (s *scenario) expand(r request) request {
	r.Path, r.Body = strings.ReplaceAll(r.Path, "@", s.prefix), strings.ReplaceAll(r.Body, "@", s.prefix)
	return r
}

func (s *scenario) keep(r request) { s.repeatable = append(s.repeatable, s.expand(r)) }

func (s *scenario) operator(method, path, body string) {
	s.t.Helper()
	s.do(s.expand(asOperator(method, path, body)))
}

func (s *scenario) change(order, action, body string) {
	s.t.Helper()
	s.do(s.expand(asShop("POST", "orders/"+order+"/"+action, body)))
}

func (s *scenario) keyed(r request) map[string]any {
	s.t.Helper()
	s.keys++
	r = r.withKey(fmt.Sprint("key-", s.keys))
	s.keep(r)
	return s.do(s.expand(r))
}

func (s *scenario) create(sku, settings string) {
	s.t.Helper()
	s.operator("PUT", "skus/"+sku, `{"hold_ttl_ms":86400000,`+settings+`}`)
	s.keep(asOperator("GET", "skus/"+sku, ""))
}

func (s *scenario) skuID(sku string) string {
	s.t.Helper()
	return s.do(s.expand(asOperator("GET", "skus/"+sku, "")))["id"].(string)
}

func (s *scenario) place(members string) string {
	s.t.Helper()
	id := s.keyed(asShop("POST", "orders", "{"+members+"}"))["id"].(string)
	s.keep(asShop("GET", "orders/"+id, ""))
	return id
}

// in returns the node's time after d, as JSON.
func (s *scenario) in(d time.Duration) string {
	return s.cfg.World.Now().Add(d).Format(`"2006-01-02T15:04:05.000Z"`)
}

func (s *scenario) settings() {
	s.operator("PATCH", "cluster/settings", `{"retention_ms":172800000,"sold_retention_ms":259200000}`)
	s.operator("PATCH", "cluster/limits", `{"payment_rps":50000}`)
	s.create("@coupon", `"stock":10,"limit_per_user":1`)
	s.create("@gift", `"stock":10`)
	s.operator("PUT", "promotions", `{"promotions":[
		{"id":"shoes","scope":"item","type":"discount","skus":["@shoe"],"percent_off":10,"max_off":5000},
		{"id":"gift","scope":"shop","shop":"north","type":"gift","min_amount":5000,"gift":"@gift"},
		{"id":"welcome","scope":"platform","type":"discount","percent_off":5,"code":"HELLO","coupon":"@coupon"},
		{"id":"spend","scope":"platform","type":"threshold","tiers":[{"min_amount":9900,"off":900}]}]}`)
	s.keep(asOperator("GET", "promotions", ""))
	s.keep(asOperator("GET", "cluster/limits", ""))
	s.keep(asShop("POST", "quotes", `{"user":"eve","codes":["HELLO"],"lines":[{"sku":"@shoe","unit_price":20000,"shop":"north"}]}`))
}

func (s *scenario) orders() {
	s.create("@shoe", `"stock":100,"max_qty":5,"limit_per_user":20,"max_unpaid":9,"max_hold_ms":259200000,"hot":true,
		"late_payment_ms":86400000,"public":true,"opens_at":`+s.in(-time.Hour)+`,"closes_at":`+s.in(900_000*time.Hour)+`,
		"delete_after_ms":5000,"auto_freeze":{"min_orders":200,"max_abandoned_percent":80,"max_units_per_minute":5000}`)
	s.sku, s.hold = s.prefix+"shoe", s.place(`"sku":"@shoe","user":"ada","client_ref":"größe-38","amount":9900`)
	sold := s.place(`"sku":"@shoe","user":"bob","qty":3,"amount":1000`)
	s.do(asShop("PATCH", "orders/"+sold, `{"expires_at":`+s.in(48*time.Hour)+`}`))
	s.change(sold, "confirm", `{"payment_id":"@pay-1"}`)
	s.keyed(asShop("POST", "orders/"+sold+"/return", `{"qty":1,"restock":false}`))
	s.do(s.expand(asShop("POST", "skus/@shoe/outcomes/fenced/fence", "")))
	s.keep(asShop("POST", "orders", `{"sku":"@shoe","user":"eve"}`).withKey("fenced"))
	s.keep(asShop("GET", "orders?sku=@shoe&user=bob", ""))

	s.create("@last", `"stock":1`)
	s.change(s.place(`"sku":"@last","user":"ada"`), "cancel", `{"reason":"too large"}`)
	s.awaitState(s.place(`"sku":"@last","user":"bob","hold_ttl_ms":1`), "expired")
}

func (s *scenario) payments() {
	late := s.place(`"sku":"@shoe","user":"cy","hold_ttl_ms":1`)
	s.awaitState(late, "expired")
	for _, payment := range []string{"@late", "@second", "@third"} {
		s.change(late, "payments", `{"payment_id":"`+payment+`"}`)
	}
	s.change(late, "refunds", `{"payment_id":"@second"}`)
	s.keep(asShop("GET", "refunds", ""))
	s.create("@book", `"stock":5,"mode":"on_order"`)
	s.change(s.place(`"sku":"@book","user":"ada"`), "payments", `{"payment_id":"@pay-2"}`)
	s.keyed(asShop("POST", "orders/"+s.place(`"sku":"@book","user":"bob"`)+"/return", `{}`))
	s.create("@print", `"stock":5,"mode":"on_payment"`)
	s.place(`"sku":"@print","user":"ada"`)
}

func (s *scenario) carts() {
	s.create("@hall", `"stock":50,"max_qty":5`)
	s.create("@seat", `"stock":20,"max_qty":5`)
	s.place(`"user":"ada","lines":[{"sku":"@seat"},{"sku":"@hall"}]`)
	cart := s.place(`"user":"bob","lines":[{"sku":"@seat","amount":700},{"sku":"@coupon"},{"sku":"@gift","optional":true}]`)
	s.do(s.expand(asShop("PATCH", "orders/"+cart, `{"revision":1,"lines":[{"sku":"@seat","qty":2,"amount":1400},{"sku":"@coupon","amount":0}]}`)))
	s.change(cart, "confirm", `{"payment_id":"@pay-3","revision":2,"amount":1895}`)
	s.keyed(asShop("POST", "orders/"+cart+"/return", `{"sku":"@seat","qty":1}`))
}

func (s *scenario) variants() {
	late := `"max_qty":5,"limit_per_user":5,"late_payment_ms":86400000,"closes_at":` + s.in(48*time.Hour) + ","
	s.create("@gig", late+`"variants":[{"variant":"F1","stock":1,"group":"stalls"},{"variant":"F2","stock":9,"group":"stalls"}]`)
	s.create("@shirt", late+`"variants":[{"variant":"S","stock":5},{"variant":"M","stock":5}]`)
	s.operator("POST", "skus/@shirt/variants", `{"variants":[{"variant":"L","stock":5}]}`)
	s.keyed(asOperator("POST", "skus/@shirt/adjustments", `{"variant":"M","delta":3,"reason":"delivery"}`))
	s.place(`"sku":"@gig","user":"ada","any_of":["stalls"],"qty":2,"amount":999`)
	s.place(`"sku":"@shirt","user":"ada","variant":"M"`)
	s.do(asShop("PATCH", "orders/"+s.place(`"sku":"@shirt","user":"bob","variant":"M","qty":2`), `{"variant":"S"}`))
	family := s.place(`"user":"cy","hold_ttl_ms":1,"lines":[{"sku":"@gig","variant":"F2","ref":"adult","amount":5000},
		{"sku":"@gig","variant":"F2","ref":"child","amount":1000},{"sku":"@shirt","any_of":["L","M"]}]`)
	s.awaitState(family, "expired")
	s.change(family, "payments", `{"payment_id":"@pay-5"}`)
	s.keyed(asShop("POST", "orders/"+family+"/return", `{"sku":"@gig","ref":"child"}`))
	s.operator("POST", "skus/@shirt/counts", `{"variant":"S","on_hand":1,"sold_seen":0,"counted_at":`+s.in(0)+`}`)
	s.place(`"sku":"@gig","user":"eve","variant":"F1","waitlist":true`)
	s.keep(asOperator("GET", "skus/@shirt/variants", ""))
	s.keep(asOperator("GET", "skus/@shirt/shortfall?variant=S", ""))
	s.keep(asShop("GET", "orders?sku=@shirt&user=cy", ""))
}

func (s *scenario) allocation() {
	drawAt := s.in(2 * time.Second)
	oneUnit := `"stock":1,"limit_per_user":1,"closes_at":` + s.in(48*time.Hour)
	s.create("@raffle", oneUnit+`,"allocation":"raffle","public_source":"a die","draw_at":`+drawAt)
	for _, user := range []string{"ada", "bob", "cy"} {
		s.place(`"sku":"@raffle","user":"` + user + `"`)
	}
	s.create("@job", oneUnit+`,"allocation":"score","window_ms":1000`)
	winner, loser := s.place(`"sku":"@job","user":"ada","score":9`), s.place(`"sku":"@job","user":"bob","score":3`)
	s.create("@presale", `"stock":9,"waves":[{"name":"fans","after_ms":0,"cap":4,"incentive":7},{"name":"all","after_ms":500}]`)
	s.place(`"sku":"@presale","user":"ada","wave":"fans"`)
	s.create("@scarce", oneUnit)
	s.place(`"sku":"@scarce","user":"ada"`)
	s.place(`"sku":"@scarce","user":"bob","waitlist":true`)
	s.awaitState(winner, "held")
	s.change(winner, "confirm", `{"payment_id":"@pay-4"}`)
	s.operator("PATCH", "skus/@job", `{"closes_at":`+s.in(0)+`}`)
	s.awaitState(loser, "lost")
	waittest.Until(s.t, "the entry period is over", func() bool { return s.in(-s.cfg.MaxClockSkew) > drawAt })
	s.operator("POST", "skus/@raffle/draw", `{"public_value":"4"}`)
	s.keep(asOperator("GET", "skus/@raffle/draw", ""))
}

func (s *scenario) catalogue() {
	s.operator("POST", "skus:batch", `{"skus":[{"sku":"@lamp","stock":9,"max_qty":5,"hold_ttl_ms":86400000}]}`)
	s.keyed(asOperator("POST", "skus/@lamp/adjustments", `{"delta":3,"reason":"delivery"}`))
	s.place(`"sku":"@lamp","user":"ada","qty":4`)
	s.operator("POST", "skus/@lamp/counts", `{"on_hand":1,"sold_seen":0,"counted_at":`+s.in(0)+`}`)
	for _, action := range []string{"freeze", "unfreeze", "freeze"} {
		s.operator("POST", "skus/@lamp/"+action, "")
	}
	s.keep(asOperator("GET", "skus/@lamp", ""))
	s.keep(asOperator("GET", "skus/@lamp/shortfall", ""))
	s.create("@deleted", `"stock":5,"mode":"on_order"`)
	s.place(`"sku":"@deleted","user":"ada"`)
	s.place(`"sku":"@book","user":"@erased"`)
	s.operator("POST", "users:erase", `{"user":"@erased"}`)
	s.operator("POST", "skus/@deleted/freeze", "")
	s.operator("DELETE", "skus/@deleted?if_id="+s.skuID("@deleted"), "")
	s.create("@purged", `"stock":5`)
	s.operator("POST", "skus/@purged/freeze", "")
	s.operator("DELETE", "skus/@purged?purge=true&if_id="+s.skuID("@purged"), "")
}

func (s *scenario) queue() {
	s.operator("POST", "cluster/ticket-key/rotate", `{"revoke":true}`)
	s.create("@concert", `"stock":5,"queue":true,"limit_per_user":1,"think_ms":1000`)
	ticket := s.do(s.expand(asShop("POST", "queues/@concert/tickets", `{"user":"ada"}`)))["ticket"].(string)
	order := s.expand(asShop("POST", "orders", `{"sku":"@concert","user":"ada","ticket":"`+ticket+`"}`)).withKey("queued")
	waittest.UntilNil(s.t, "the ticket is active", func() error {
		if a := s.ask(order); a.Status != 201 {
			return fmt.Errorf("%+v", a)
		}
		return nil
	})
	s.keep(asShop("GET", "skus/@concert/outcomes/queued", ""))
}

func (s *scenario) rehearsal() {
	create := asOperator("PUT", "skus/@shoe", `{"stock":3,"mode":"on_order","shadow_ttl_ms":86400000}`)
	order := asShop("POST", "orders", `{"sku":"@shoe","user":"ada"}`)
	create.Caller, order.Caller = "rehearsal", "rehearsal"
	s.do(s.expand(create))
	s.keyed(order)
}
