package api

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"holdfast/api/monitor/audit"
)

// supportCase is a held order and a sold order of the key "shop". The sold order was paid twice.
type supportCase struct {
	*fixture
	log, held, sold string
}

func newSupportCase(t *testing.T) supportCase {
	s := supportCase{log: filepath.Join(t.TempDir(), "audit.log")}
	s.fixture = newFixture(t, withAudit(t, s.log), withKeys(t, entryOf("shop", "order", "shop"), entryOf("ops", "admin", "ops"),
		entryOf("sam", "support", "sam"), entryOf("shop", "support", "namesake")))
	s.using("ops").sku("shoe", `{"stock":9,"max_qty":3,"max_hold_ms":7200000}`)
	s.key = "shop"
	s.held = s.place("a", `{"sku":"shoe","user":"ann"}`)
	s.sold = s.place("b", `{"sku":"shoe","user":"bob","qty":3}`)
	for _, payment := range []string{"first", "second"} {
		s.want(s.public("POST /v1/orders/"+s.sold+"/payments", `{"payment_id":"`+payment+`"}`), 200, "")
	}
	return s
}

// actions returns the calls and bodies of everything that support may do.
func (s supportCase) actions() [][2]string {
	return [][2]string{
		{"PATCH /v1/orders/" + s.held, `{"expires_at":"2026-11-11T13:00:00Z","reason":"slow bank"}`},
		{"POST /v1/orders/" + s.held + "/cancel", `{"reason":"called"}`},
		{"POST /v1/orders/" + s.sold + "/return", `{"qty":1,"reason":"too small"}`},
		{"POST /v1/orders/" + s.sold + "/refunds", `{"payment_id":"second","reason":"paid back"}`},
	}
}

func (s supportCase) listeners() map[string]func(call, body string, headers ...string) response {
	return map[string]func(string, string, ...string) response{publicName: s.public, adminName: s.admin}
}

func TestActionsOfSupportAreAudited(t *testing.T) {
	for _, c := range []struct{ key, name, listener string }{
		{"sam", "sam", adminName}, {"sam", "sam", publicName}, {"namesake", "shop", publicName}, {"ops", "ops", adminName},
	} {
		s := newSupportCase(t)
		s.key = c.key
		send := s.listeners()[c.listener]
		for _, read := range []string{"/v1/orders/" + s.sold, "/v1/orders?sku=shoe&user=bob", "/v1/refunds"} {
			if a := send("GET "+read, ""); !strings.Contains(a.body, s.sold) {
				t.Errorf("%v, %s: %s", c, read, a.body)
			}
		}
		for _, action := range s.actions() {
			before := len(auditLines(t, s.log))
			s.want(send(action[0], action[1], "Idempotency-Key: k"), 200, "")
			var got, want string
			for _, r := range auditLines(t, s.log)[before:] {
				got += fmt.Sprintln(r.Event, r.KeyName, r.Call, r.SKU, string(r.Change))
			}
			for _, event := range []audit.Event{audit.Request, audit.Response} {
				want += fmt.Sprintln(event, c.name, action[0], "shoe", action[1])
			}
			if got != want {
				t.Errorf("%v: the audit log has\n%swant\n%s", c, got, want)
			}
		}
	}
}

func TestSupportCannotChangeLinesOrActWithoutTheAuditLog(t *testing.T) {
	s := newSupportCase(t)
	s.key = "sam"
	hash := s.core.Hash()
	for _, send := range s.listeners() {
		for _, change := range []string{`"qty":2`, `"amount":0`, `"variant":"42"`, `"lines":[{"sku":"shoe","qty":3}]`} {
			s.want(send("PATCH /v1/orders/"+s.held, `{"expires_at":"2026-11-11T13:00:00Z",`+change+`}`), 403, "forbidden")
		}
	}
	s.want(s.public(postBatch, `{"orders":[{"op":"pay","id":"`+s.held+`","payment_id":"fake"}]}`), 403, "forbidden")
	if err := s.server.cfg.Audit.Close(); err != nil {
		t.Fatal(err)
	}
	for _, send := range s.listeners() {
		for _, action := range s.actions() {
			s.want(send(action[0], action[1], "Idempotency-Key: k"), 503, "overloaded")
		}
	}
	if s.core.Hash() != hash {
		t.Error("a rejected request changed the state")
	}
}

func TestOnlyStaffExtendBeyondTheLongestHold(t *testing.T) {
	s := newSupportCase(t)
	s.using("ops").sku("cap", `{"stock":9}`)
	for i, c := range []struct {
		key, listener string
		status        int
		code          string
	}{
		{"sam", adminName, 200, ""}, {"sam", publicName, 200, ""}, {"ops", adminName, 200, ""},
		{"ops", publicName, 422, "hold_above_max"}, {"shop", publicName, 422, "hold_above_max"},
	} {
		for j, goods := range []string{`"sku":"cap"`, `"lines":[{"sku":"cap"},{"sku":"shoe"}]`} {
			s.key = "shop"
			path := "/v1/orders/" + s.place(fmt.Sprint(i, "-", j), `{"user":"cy",`+goods+`}`)
			send := s.listeners()[c.listener]
			s.key = c.key
			s.want(send("PATCH "+path, `{"expires_at":"2026-11-11T13:00:00Z"}`), c.status, c.code)
			s.key = "shop"
			s.want(s.public("PATCH "+path, `{"expires_at":"2026-11-11T13:00:01Z"}`), 422, "hold_above_max")
			s.key = c.key
			s.want(send("PATCH "+path, `{"expires_at":"2026-11-18T12:10:00Z"}`), c.status, c.code)
			s.want(send("PATCH "+path, `{"expires_at":"2026-11-18T12:10:00.001Z"}`), 422, "hold_above_max")
			s.want(send("POST "+path+"/cancel", `{}`), 200, "")
		}
	}
}

func TestStaffExtensionCoversNoFurtherUnits(t *testing.T) {
	s := newSupportCase(t)
	s.using("ops").sku("cap", `{"max_qty":5,"variants":[{"variant":"s","stock":9},{"variant":"m","stock":9}]}`)
	for i, others := range []string{"", `,{"sku":"shoe"}`} {
		lines := func(variant string, qty int) string {
			return fmt.Sprintf(`"lines":[{"sku":"cap","variant":%q,"qty":%d}%s]`, variant, qty, others)
		}
		s.key = "shop"
		path := "/v1/orders/" + s.place(fmt.Sprint("extended-", i), `{"user":"cy",`+lines("s", 2)+`}`)
		s.key = "sam"
		s.want(s.public("PATCH "+path, `{"expires_at":"2026-11-18T12:00:00Z"}`), 200, "")
		s.key = "shop"
		refusal := s.want(s.public("PATCH "+path, `{`+lines("s", 3)+`}`), 422, "hold_above_max")
		if !strings.Contains(refusal["detail"].(string), "Place another order") {
			t.Errorf("the refusal has no next step: %v", refusal)
		}
		s.want(s.public("PATCH "+path, `{`+lines("m", 2)+`}`), 200, "")
		lowered := s.want(s.public("PATCH "+path, `{"revision":2,`+lines("m", 1)+`}`), 200, "")
		s.wantMembers(lowered, `{"expires_at":"2026-11-18T12:00:00.000Z"}`)
		s.want(s.public("POST "+path+"/cancel", `{}`), 200, "")
	}
}

func TestRefundsOfOneOrder(t *testing.T) {
	s := newSupportCase(t)
	for _, payment := range []string{"bought", "a", "b"} {
		s.want(s.public("POST /v1/orders/"+s.held+"/payments", `{"payment_id":"`+payment+`"}`), 200, "")
	}
	for order, want := range map[string]string{s.sold: "[second]", s.held: "[a b]", s.held + "9": "[]"} {
		if got, _ := s.list("GET /v1/refunds?limit=1&order="+order, "refunds", "payment_id"); fmt.Sprint(got) != want {
			t.Errorf("order %s has the refunds %s, want %s", order, got, want)
		}
	}
	s.want(s.public("GET /v1/refunds?order=ann", ""), 400, "invalid_value")
}

func TestSupportMarksOnlyRefundsThatAreDue(t *testing.T) {
	s := newSupportCase(t)
	s.key = "sam"
	for _, send := range s.listeners() { // The second round repeats the mark.
		s.want(send("POST /v1/orders/"+s.sold+"/refunds", `{"payment_id":"second"}`), 200, "")
		s.want(send("POST /v1/orders/"+s.sold+"/refunds", `{"payment_id":"typo"}`), 403, "forbidden")
		s.want(send("POST /v1/orders/"+s.held+"/refunds", `{"payment_id":"second"}`), 403, "forbidden")
	}
	if due, _ := s.list("GET /v1/refunds?limit=1&order="+s.sold, "refunds", "payment_id"); len(due) > 0 {
		t.Errorf("still due: %v", due)
	}
	s.key = "shop"
	s.want(s.public("POST /v1/orders/"+s.held+"/confirm", `{"payment_id":"second"}`), 200, "")
}

func TestSupportCannotListUnusedCodes(t *testing.T) {
	s := newSupportCase(t)
	s.using("ops").sku("coupon", `{"codes":true,"variants":[{"variant":"SECRET"}]}`)
	s.key = "sam"
	s.want(s.admin("GET /v1/skus/coupon/variants", ""), 403, "forbidden")
}
