package api

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"holdfast/cluster/meta"
	"holdfast/stock"
)

// wantMembers checks members of a JSON object. nil means that the member is absent or null.
func wantMembers(t *testing.T, got any, want jsonObject) {
	t.Helper()
	for name, value := range want {
		if member := got.(jsonObject)[name]; fmt.Sprint(member) != fmt.Sprint(value) {
			t.Errorf("%s is %v, want %v in %v", name, member, value, got)
		}
	}
}

func TestEntryFromPlacementToItsEnd(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	s.sku("job", dispatch)
	const bid = `{"sku":"job","user":"eve","wave":"far","score":-5}`
	early := s.public(postOrder, bid, "Idempotency-Key: eve")
	wantMembers(t, s.want(early, 403, "not_started"), jsonObject{"opens_at": "2026-11-11T12:00:10.000Z"})
	s.pass(10 * time.Second)
	first := s.public(postOrder, bid, "Idempotency-Key: eve")
	wantMembers(t, s.want(first, 201, ""), jsonObject{
		"state": "entered", "score": -5, "wave": "far", "incentive": 100, "expires_at": nil, "won_at": nil,
	})
	batch := s.want(s.public(postBatch, `{"orders":[
		{"key":"a","sku":"job","user":"ann","wave":"near","score":2147483648},
		{"key":"t","sku":"job","user":"tom","wave":"near","score":-2147483648}]}`), 200, "")["results"].([]any)
	wantMembers(t, batch[0].(jsonObject)["problem"], jsonObject{"code": "invalid_value", "field": "score"})
	wantMembers(t, batch[1].(jsonObject)["order"], jsonObject{"state": "entered", "wave": "near", "incentive": 0})
	job := s.want(s.admin("GET /v1/skus/job", ""), 200, "")
	wantMembers(t, job, jsonObject{"entries": 2, "draw_at": "2026-11-11T12:00:13.000Z"})
	wantMembers(t, job["waves"].([]any)[0], jsonObject{"after_ms": 0, "opens_at": "2026-11-11T12:00:00.000Z"})

	s.pass(3 * time.Second)
	replay := s.public(postOrder, withField(bid, "waitlist", "true"), "Idempotency-Key: eve")
	if replay.body != first.body || replay.header.Get("Holdfast-Order-State") != "held" {
		t.Errorf("the replay is %s with %v, want %s", replay.body, replay.header, first.body)
	}
	for field, value := range map[string]string{"score": "6", "wave": `"near"`} {
		reused := s.public(postOrder, withField(bid, field, value), "Idempotency-Key: eve")
		wantMembers(t, s.want(reused, 422, "idempotency_key_reused"), jsonObject{"differs": []string{field}})
	}
	s.closeSale("job")
	for user, want := range map[string]jsonObject{
		"eve": {"state": "held", "won_at": "2026-11-11T12:00:13.000Z", "expires_at": "2026-11-11T12:10:13.000Z", "lost_at": nil},
		"tom": {"state": "lost", "lost_at": "2026-11-11T12:00:14.000Z", "expires_at": nil, "won_at": nil},
	} {
		wantMembers(t, s.want(s.public("GET /v1/orders?sku=job&user="+user, ""), 200, "")["orders"].([]any)[0], want)
	}
}

// No command is applied when draw_at passes, so only the clock can change the ETag.
func TestAvailabilityOfARaffleFollowsTheClock(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	s.sku("shoe", withField(raffle, "public", "true"))
	s.place("k", `{"sku":"shoe","user":"ann"}`)
	etags := map[string]bool{}
	for _, step := range []struct {
		state   string
		entries int
		next    func()
	}{
		{"entering", 1, func() { s.clock.advance(time.Second) }},
		{"allocating", 1, s.core.RunSteps},
		{"open", 0, func() {}},
	} {
		shop, browser := s.public("GET /v1/skus/shoe/availability", ""), (&room{fixture: s}).visit("GET", "shoe")
		wantMembers(t, shop.json(t), jsonObject{"state": step.state, "entries": step.entries})
		wantMembers(t, browser.json(t), jsonObject{"state": step.state, "entries": nil})
		etags[shop.header.Get("Etag")], etags[browser.header.Get("Etag")] = true, true
		step.next()
	}
	if len(etags) != 6 {
		t.Errorf("six responses have the ETags %v", etags)
	}
}

// A ticket that is not for the SKU sends an order through package cart, which has no options.
func TestForeignTicketKeepsTheOptions(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	s.sku("shoe", `{"stock":0,"closes_at":"2030-01-01T00:00:00Z"}`)
	order := `{"sku":"shoe","user":"ann","waitlist":true,"ticket":"` + ticketIn("cap", "ann", 0) + `"}`
	wantMembers(t, s.want(s.public(postOrder, order, "Idempotency-Key: k"), 201, ""), jsonObject{"state": "entered"})
}

func TestInvalidAllocationFailsOnlyItsItem(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	for member, field := range map[string]string{
		`"allocation":"lottery"`:                                            "allocation",
		`"public_source":"` + long(256) + `"`:                               "public_source",
		`"waves":[]`:                                                        "waves",
		`"waves":[{"name":"A","after_ms":0}]`:                               "waves",
		`"waves":[{"name":"a"}]`:                                            "waves",
		`"waves":[{"name":"a","after_ms":-1}]`:                              "waves",
		`"waves":[{"name":"a","opens_at":"soon"},{"name":"b"}]`:             "waves[0].opens_at",
		`"waves":[` + strings.Repeat(`{"name":"a"},`, 20) + `{"name":"b"}]`: "waves",
	} {
		body := `{"skus":[{"sku":"bad",` + member + `,"stock":1},{"sku":"good","stock":1}]}`
		results := s.want(s.admin(postSKUs+"?dry_run=true", body), 200, "")["results"].([]any)
		wantMembers(t, results[0].(jsonObject)["problem"], jsonObject{"code": "invalid_value", "field": field})
		wantMembers(t, results[1], jsonObject{"result": "created"})
	}
}

// remoteCore is a Core that reads all availability from other nodes.
type remoteCore struct {
	Core
	code stock.Code
}

func (remoteCore) Availability(string) (stock.Availability, bool) {
	return stock.Availability{}, false
}

func (c remoteCore) RemoteAvailability(ctx context.Context, sku string) (stock.Availability, stock.Code) {
	if c.code != stock.OK {
		return stock.Availability{}, c.code
	}
	return c.Core.RemoteAvailability(ctx, sku)
}

// In the overflow cluster, the buyer would miss this cluster's draw or waitlist.
func TestPossibleEntryIsNotDiverted(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	s.sku("raffle", raffle)
	s.sku("plain", `{"stock":0,"closes_at":"2030-01-01T00:00:00Z"}`)
	// A bucket without capacity never has a token.
	s.server.SetLimits(meta.Limits{Enabled: true, RejectRPS: 1, DivertURL: "https://overflow.example"})
	order := func(body string) response { return s.public(postOrder, body, "Idempotency-Key: k") }
	for _, core := range []Core{s.core, remoteCore{s.core, stock.OK}} {
		s.server.real.core = core
		s.want(order(`{"sku":"raffle","user":"ann"}`), 503, "overloaded")
		s.want(order(`{"sku":"plain","user":"ann","waitlist":true}`), 503, "overloaded")
		s.want(order(`{"sku":"plain","user":"ann"}`), 307, "diverted")
	}
	s.server.real.core = remoteCore{s.core, stock.NoLeader}
	s.want(order(`{"sku":"raffle","user":"ann"}`), 503, "overloaded")
}

func TestUsualMistakesWithEntries(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	s.sku("shoe", withField(withField(raffle, "max_qty", "20"), "public_source", `"dice"`))
	entry := "POST /v1/orders/" + s.place("k", `{"sku":"shoe","user":"ann"}`)
	wantAdvice(t, s.public(entry+"/confirm", `{"payment_id":"p"}`), "invalid_state", "has not won")
	wantAdvice(t, s.public(postOrder, `{"sku":"shoe","user":"bob","qty":17}`, "Idempotency-Key: b"), "qty_above_max", "become an entry")
	wantAdvice(t, s.admin("PUT /v1/skus/shoe", withField(raffle, "window_ms", "5")), "sku_exists", "cannot be changed")
	wantAdvice(t, s.admin("PATCH /v1/skus/shoe", `{"draw_at":null}`), "invalid_value", "cannot be changed")
	s.closeSale("shoe")
	wantAdvice(t, s.public(entry+"/confirm", `{"payment_id":"q"}`), "invalid_state", "has lost")
}
