package api

import (
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"holdfast/api/access"
)

func TestNodeWithoutKeysRejectsKeys(t *testing.T) {
	s := newFixture(t)
	s.sku("shoe", `{"stock":1}`)
	const order = `{"sku":"shoe","user":"ada"}`
	for _, value := range []string{
		"Bearer shadow.k", "Bearer hf_shadow_k", "Bearer hf_k", "hf_shadow_k", `bearer "shadow.k"`, "Basic eDp5,Bearer hf_k",
	} {
		s.want(s.public("POST /v1/orders", order, "Idempotency-Key: k", "Authorization: "+value), 401, "unauthenticated")
		s.want(s.admin("DELETE /v1/skus/shoe", "", "Authorization: "+value), 401, "unauthenticated")
	}
	s.want(s.public("GET /livez", "", "Authorization: Bearer hf_k"), 200, "")
	s.want(s.public("POST /v1/orders", order, "Idempotency-Key: k", "Authorization: Bearer for.a.proxy"), 201, "")
}

func TestGeneratedShadowKeyIsNeverReal(t *testing.T) {
	marked, unmarked := access.AsShadowKey("hf_a"), access.AsShadowKey("hf_b")
	s := newFixture(t, withKeys(t, shadowEntry("admin", marked), entryOf("shop", "admin", unmarked)))
	s.want(s.using(marked).admin("GET /v1/skus", ""), 200, "")
	s.want(s.using(access.ShadowOnly+marked).admin("GET /v1/skus", ""), 200, "")
	s.want(s.using(unmarked).admin("GET /v1/skus", ""), 401, "unauthenticated")
	room := http.HandlerFunc(s.server.waitingRoom.ServeHTTP)
	s.want(serveRequest(t, room, "POST /v1/queues/shoe/tickets", "", "Authorization: Bearer "+marked), 403, "forbidden")
}

func TestNoCommandIgnoresACondition(t *testing.T) {
	s := newFixture(t)
	for _, rt := range []*router{s.server.public, s.server.admin, s.server.waitingRoom} {
		for _, r := range rt.routes {
			for _, name := range []string{"If-Match", "If-None-Match", "If-Unmodified-Since"} {
				if r.kind != command || (r.name == putPromotions && name == "If-Match") {
					continue
				}
				call := strings.NewReplacer("{", "", "}", "").Replace(r.name)
				got := serveRequest(t, http.HandlerFunc(rt.ServeHTTP), call, "", name+`: "1"`)
				if s.want(got, 400, "invalid_value")["field"] != name {
					t.Errorf("%s with %s: %s", r.name, name, got.body)
				}
			}
		}
	}
}

// The first request of each connection decides to which party the connection belongs.
func TestShadowKeysGetAQuarterOfTheConnections(t *testing.T) {
	const limit = 20
	for name, c := range map[string]struct {
		first, later string
		want         int
	}{
		"their own connection":           {shadowKey, shadowKey, 5},
		"a real key's connection":        {realKey, shadowKey, 5},
		"a real key on their connection": {shadowKey, realKey, 16},
	} {
		t.Run(name, func(t *testing.T) {
			onWire(t, func(w *wire) {
				f := dialHTTP2(w.t.(*testing.T), w.publicAt)
				f.order("k", "authorization: Bearer "+c.first)
				<-time.After(time.Millisecond)
				waiting, release := w.blockOrders()
				for range limit {
					f.order("k", "authorization: Bearer "+c.later)
					<-time.After(time.Millisecond)
				}
				if got := int(waiting.Load()); got != c.want {
					t.Errorf("%d orders are running, want %d", got, c.want)
				}
				release()
				closeAll([]net.Conn{f})
			}, withKeys(t, entryOf("shop", "order", realKey), shadowEntry("order", shadowKey)), func(c *Config) { c.MaxConns = limit })
		})
	}
}

func (s *fixture) skuID(name string) string {
	return s.want(s.admin("GET /v1/skus/"+name, ""), 200, "")["id"].(string)
}

func TestRepeatedDeleteSparesTheSuccessor(t *testing.T) {
	for _, key := range []string{realKey, shadowKey} {
		s := newTwins(t).using(key)
		s.sku("shoe", `{"stock":1}`)
		old := s.skuID("shoe")
		if got := s.want(s.admin("DELETE /v1/skus/shoe", ""), 200, "")["id"]; got != old {
			t.Errorf("deleted %v, want %s", got, old)
		}
		s.sku("shoe", `{"stock":1}`)
		s.want(s.admin("DELETE /v1/skus/shoe", ""), 409, "sku_id_required")
		s.want(s.admin("DELETE /v1/skus/shoe?if_id="+old, ""), 409, "sku_replaced")
		s.want(s.admin("DELETE /v1/skus/shoe?if_id=", ""), 400, "invalid_value")
		s.want(s.admin("POST /v1/skus/shoe/freeze?if_id=s0000000000000000", ""), 400, "invalid_value")
		s.want(s.admin("DELETE /v1/skus/shoe?if_id="+s.skuID("shoe"), ""), 200, "")
	}
}

func TestUpdateKeepsAnotherCallersChange(t *testing.T) {
	s := newFixture(t)
	s.sku("shoe", `{"stock":1}`)
	for _, step := range []struct {
		name, body string
		status     int
		has        string
	}{
		{"the values of a read", `{"max_qty":2,"expected":{"max_qty":1,"max_hold_ms":600000,"opens_at":null}}`, 200, `"max_qty":2`},
		{"a repetition", `{"max_qty":2,"expected":{"max_qty":1}}`, 200, `"max_qty":2`},
		{"an outdated value", `{"max_qty":3,"hot":true,"expected":{"max_qty":1,"hot":false}}`, 409, `"differs":["max_qty"]`},
		{"another setting", `{"public":true,"expected":{"public":false}}`, 200, `"hot":false`},
		{"an invalid value", `{"expected":{"max_qty":0}}`, 400, `"field":"expected.max_qty"`},
	} {
		if got := s.admin("PATCH /v1/skus/shoe", step.body); got.status != step.status || !strings.Contains(got.body, step.has) {
			t.Errorf("%s: %d %s", step.name, got.status, got.body)
		}
	}
}
