package api

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/cluster/meta"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// cartOf returns a placement with the SKUs s000, s001 and so on.
func cartOf(lines int) string {
	var all []string
	for i := range lines {
		all = append(all, fmt.Sprintf(`{"sku":"s%03d"}`, i))
	}
	return `{"user":"ann","lines":[` + strings.Join(all, ",") + `]}`
}

// newShop returns a fixture with 1 shoe, 10 caps and no socks.
func newShop(t *testing.T, change ...func(*Config)) *fixture {
	s := newFixture(t, change...)
	s.sku("shoe", `{"stock":1}`)
	s.sku("cap", `{"stock":10,"max_qty":20,"max_hold_ms":3600000}`)
	s.sku("socks", `{"stock":0}`)
	return s
}

func (s *fixture) postCart(key, lines string, headers ...string) response {
	s.t.Helper()
	return s.public(postOrder, `{"user":"ann","lines":`+lines+`}`, append(headers, "Idempotency-Key: "+key)...)
}

// wantMembers compares some members of a JSON object. An expected null means absent.
func (s *fixture) wantMembers(got map[string]any, members string) {
	s.t.Helper()
	var want map[string]any
	if err := json.Unmarshal([]byte(members), &want); err != nil {
		s.t.Fatal(err)
	}
	for name := range want {
		if got, want := appendValue(nil, got[name]), appendValue(nil, want[name]); !slices.Equal(got, want) {
			s.t.Errorf("%s is %s, want %s", name, got, want)
		}
	}
}

func (s *fixture) wantHeld(sku string, units int64) {
	s.t.Helper()
	if a, _ := s.core.Availability(sku); a.Held != units {
		s.t.Errorf("%s has %d held units, want %d", sku, a.Held, units)
	}
}

func TestCartIsPlacedAndReplayed(t *testing.T) {
	t.Parallel()
	s := newShop(t, func(c *Config) { c.PublicAddr = func(string) string { return "n1:1" } })
	first := s.postCart("k", `[{"sku":"shoe"},{"sku":"cap"},{"sku":"socks","optional":true},{"sku":"cap","optional":true}]`)
	order := s.want(first, 201, "")
	s.wantMembers(order, `{"sku":null,"qty":null,"revision":1,
		"lines":[{"sku":"cap","kind":"goods","qty":2},{"sku":"shoe","kind":"goods","qty":1}],"dropped":[{"sku":"socks","kind":"goods","code":"sold_out"}]}`)
	if first.header.Get("Holdfast-Leader") != "n1:1" || first.header.Get("Location") != "/v1/orders/"+order["id"].(string) {
		t.Errorf("headers %v", first.header)
	}
	again := s.postCart("k", `[{"sku":"socks","optional":true},{"sku":"cap","qty":2},{"sku":"shoe"}]`)
	if again.body != first.body || again.header.Get("Idempotent-Replayed") != "true" {
		t.Errorf("replay %s %v", again.body, again.header)
	}
	s.wantMembers(s.want(s.postCart("k", `[{"sku":"cap"}]`), 422, "idempotency_key_reused"), `{"differs":["lines"],"refused":null}`)
	s.wantMembers(s.want(s.public("GET /v1/skus/cap/outcomes/k", ""), 200, ""), `{"outcome":"accepted"}`)
	s.wantHeld("cap", 2)
	s.wantHeld("shoe", 1)
}

func TestRefusalListsItsLines(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	refusal := s.want(s.postCart("a", `[{"sku":"socks"},{"sku":"shoe"},{"sku":"cap","qty":11}]`), 409, "sold_out")
	s.wantMembers(refusal, `{"sku":"socks","retryable":false,"available":null,
		"refused":[{"sku":"cap","code":"insufficient_stock","available":10},{"sku":"socks","code":"sold_out"}]}`)
	s.wantHeld("shoe", 0)
	s.wantMembers(s.want(s.postCart("b", `[{"sku":"socks"}]`), 409, "sold_out"), `{"refused":[{"sku":"socks","code":"sold_out"}]}`)
	for _, body := range []string{`{"sku":"socks","user":"ann"}`, `{"sku":"socks","user":"ann","ticket":"forged"}`} {
		s.wantMembers(s.want(s.public(postOrder, body, "Idempotency-Key: c"), 409, "sold_out"), `{"sku":null,"refused":null}`)
	}
}

// The largest cart fits the body limit, and its refusal is complete although it exceeds 1 KiB.
func TestLargestCart(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	user := long(stock.MaxUserBytes)
	line := long(stock.MaxNameBytes-4) + `","qty":9007199254740991,"optional":false,"ticket":"` + ticketIn("s", user, 0) + `"}`
	a := s.public(postOrder, strings.NewReplacer(`"}`, line, "ann", user).Replace(cartOf(stock.MaxLines)), "Idempotency-Key: k")
	if refused, _ := a.json(t)["refused"].([]any); a.status != 404 || len(refused) != stock.MaxLines {
		t.Errorf("%d with %d refused lines: %.300s", a.status, len(refused), a.body)
	}
}

func TestBadCarts(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.sku("coupon", `{"stock":1,"mode":"on_order"}`)
	for name, body := range map[string]string{
		"no line":          cartOf(0),
		"too many lines":   cartOf(stock.MaxLines + 1),
		"no required line": `{"user":"ann","lines":[{"sku":"cap","optional":true}]}`,
		"overflow":         `{"user":"ann","lines":[{"sku":"cap","qty":9223372036854775807},{"sku":"cap"}]}`,
		"with sku":         `{"user":"ann","sku":"cap","lines":[{"sku":"cap"}]}`,
		"with qty":         `{"user":"ann","lines":[{"sku":"cap"}],"qty":1}`,
		"with ticket":      `{"user":"ann","lines":[{"sku":"cap"}],"ticket":"t"}`,
		"another mode":     `{"user":"ann","lines":[{"sku":"cap"},{"sku":"coupon"}]}`,
	} {
		if a := s.public(postOrder, body, "Idempotency-Key: k"); a.json(t)["code"] != "invalid_value" || a.json(t)["field"] != "lines" {
			t.Errorf("%s: %s", name, a.body)
		}
	}
	s.wantMembers(s.want(s.postCart("k", `[{"sku":"cap"},{"qty":1}]`), 400, "missing_field"), `{"field":"lines[1].sku"}`)
	s.wantHeld("cap", 0)
}

func TestPatchChangesByRevision(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	patch := "PATCH /v1/orders/" + s.place("k", `{"sku":"cap","user":"ann","qty":3}`)
	for range 2 {
		s.wantMembers(s.want(s.public(patch, `{"qty":7}`), 200, ""), `{"sku":"cap","qty":7,"revision":2}`)
	}
	s.wantMembers(s.want(s.public(patch, `{"qty":1}`), 409, "revision_mismatch"), `{"revision":2,"retryable":false}`)
	s.want(s.public(patch, `{"revision":2,"qty":11}`), 409, "insufficient_stock")
	s.want(s.public(patch, `{"revision":2,"qty":1,"lines":[{"sku":"cap"}]}`), 400, "invalid_value")
	s.wantHeld("cap", 7)
	extended := s.want(s.public(patch, `{"expires_at":"2026-11-11T12:30:00Z"}`), 200, "")
	s.wantMembers(extended, `{"revision":2,"expires_at":"2026-11-11T12:30:00.000Z"}`)

	// The order stays with its coordinator, but shows only its new line.
	replaced := s.want(s.public(patch, `{"revision":2,"lines":[{"sku":"shoe"}]}`), 200, "")
	s.wantMembers(replaced, `{"sku":"shoe","qty":1,"revision":3,"lines":[{"sku":"shoe","kind":"goods","qty":1}],"expires_at":"2026-11-11T12:10:00.000Z"}`)
	s.wantHeld("cap", 0)
	s.wantHeld("shoe", 1)
}

func TestCartIsPaidByRevisionAndReturnedByLine(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	id := s.want(s.postCart("k", `[{"sku":"shoe"},{"sku":"cap"}]`), 201, "")["id"].(string)
	post := "POST /v1/orders/" + id
	s.want(s.public("PATCH /v1/orders/"+id, `{"lines":[{"sku":"shoe"},{"sku":"cap","qty":2}]}`), 200, "")
	s.want(s.public(post+"/confirm", `{"payment_id":"a","revision":1}`), 409, "revision_mismatch")
	s.wantMembers(s.want(s.public(post+"/payments", `{"payment_id":"b","revision":1}`), 200, ""), `{"result":"refund_due","reason":"changed"}`)
	s.wantMembers(s.want(s.public(post+"/payments", `{"payment_id":"c","revision":2}`), 200, ""), `{"result":"confirmed"}`)

	s.wantMembers(s.want(s.public(post+"/return", `{"qty":1}`, "Idempotency-Key: r"), 400, "missing_field"), `{"field":"sku"}`)
	s.wantMembers(s.want(s.public(post+"/return", `{"sku":"shoe"}`, "Idempotency-Key: r"), 200, ""),
		`{"state":"confirmed","returned_qty":null,"lines":[{"sku":"cap","kind":"goods","qty":2},{"sku":"shoe","kind":"goods","qty":1,"returned_qty":1}]}`)
	s.wantMembers(s.want(s.public(post+"/return", `{}`, "Idempotency-Key: all"), 200, ""), `{"state":"returned"}`)
}

func TestReservationCannotBeAddressed(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	placed := s.postCart("k", `[{"sku":"shoe"},{"sku":"cap"}]`)
	if listed := s.public("GET /v1/orders?sku=shoe&user=ann", "").body; listed != `{"orders":[`+placed.body+`],"source":"memory"}` {
		t.Errorf("the list is %s, want %s", listed, placed.body)
	}
	// In another shop, the first order of the shoe gets the ID that the reservation would have.
	path := " /v1/orders/" + newShop(t).place("k", `{"sku":"shoe","user":"ann"}`)
	const payment = `{"payment_id":"p"}`
	for _, c := range [][2]string{
		{"GET" + path, ""}, {"PATCH" + path, `{"qty":2}`}, {"PATCH" + path, `{}`}, {"POST" + path + "/cancel", `{}`}, {"POST" + path + "/return", `{}`},
		{"POST" + path + "/confirm", payment}, {"POST" + path + "/payments", payment}, {"POST" + path + "/refunds", payment},
	} {
		s.want(s.public(c[0], c[1], "Idempotency-Key: r"), 404, "order_not_found")
	}
}

// The ticket of a line reaches its SKU on every route, and that of another SKU or user does not.
func TestTicketsOfLines(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.sku("venue", `{"stock":9}`)
	s.sku("seat", `{"stock":9}`)
	var got []string
	s.core.Before = func(_ context.Context, r ledger.Request) stock.Outcome {
		if check, ok := r.(*ledger.Check); ok && check.Ticket != nil {
			got = append(got, check.SKU)
		}
		return stock.Outcome{}
	}
	id := s.place("first", `{"sku":"cap","user":"ann"}`)
	venue := `"ticket":"` + ticketIn("venue", "ann", 0) + `"`
	for i, c := range []struct{ call, body, want string }{
		{postOrder, `{"user":"ann","lines":[{"sku":"seat"},{"sku":"venue",` + venue + `}]}`, "venue"},
		{postOrder, `{"user":"bob","lines":[{"sku":"seat"},{"sku":"venue",` + venue + `}]}`, ""},
		{postOrder, `{"user":"ann","lines":[{"sku":"venue"},{"sku":"seat",` + venue + `}]}`, ""},
		{postOrder, `{"user":"ann","lines":[{"sku":"cap","ticket":"` + ticketIn("cap", "ann", 0) + `"},{"sku":"seat"}]}`, "cap"},
		{"PATCH /v1/orders/" + id, `{"lines":[{"sku":"venue",` + venue + `}]}`, "venue"},
	} {
		got = nil
		if a := s.public(c.call, c.body, fmt.Sprint("Idempotency-Key: ", i)); a.status >= 300 || strings.Join(got, " ") != c.want {
			t.Errorf("%s: tickets for %q, want %q: %s", c.body, got, c.want, a.body)
		}
	}
}

func TestBatchWithForeignTicketsKeepsItsOrder(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	a := s.public(postBatch, `{"orders":[{"key":"a","sku":"socks","user":"u"},{"key":"b","sku":"cap","user":"u","ticket":"t"},
		{"key":"","sku":"cap","user":"u","ticket":"t"},{"key":"d","sku":"none","user":"u"},{"key":"e","sku":"shoe","user":"u","qty":2,"ticket":"t"}]}`)
	var got struct{ Results []struct{ Status int } }
	if err := json.Unmarshal([]byte(a.body), &got); err != nil || fmt.Sprint(got.Results) != "[{409} {201} {400} {404} {422}]" {
		t.Errorf("%v: %s", err, a.body)
	}
}

func TestEachRisingLineCountsForTheLimits(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShop(t)
		s.sku("belt", `{"stock":9,"max_qty":9}`)
		s.server.SetLimits(meta.Limits{Enabled: true, RejectRPS: 1, Burst: 1})
		wantFreeAfter := func(seconds time.Duration) {
			t.Helper()
			<-time.After(seconds*time.Second - time.Millisecond)
			s.want(s.postCart("probe", `[{"sku":"socks"}]`), 503, "overloaded")
			<-time.After(2 * time.Millisecond)
		}
		order := s.want(s.postCart("k", `[{"sku":"shoe"},{"sku":"cap"},{"sku":"cap"},{"sku":"belt"}]`), 201, "")
		patch := "PATCH /v1/orders/" + order["id"].(string)
		const twoRise = `{"lines":[{"sku":"shoe"},{"sku":"cap","qty":2},{"sku":"cap"},{"sku":"belt","qty":2}]}`
		s.want(s.public(patch, twoRise), 503, "overloaded")
		wantFreeAfter(3)
		s.want(s.public(patch, twoRise), 200, "")
		wantFreeAfter(2)
		s.want(s.postCart("probe", `[{"sku":"socks"}]`), 409, "sold_out")

		s.server.SetLimits(meta.Limits{Degradation: meta.DegradationPaymentsOnly})
		s.want(s.public(patch, twoRise), 200, "") // a repetition
		s.want(s.public(patch, `{"revision":2,"lines":[{"sku":"cap","qty":4}]}`), 503, "degraded")
		s.want(s.public(patch, `{"revision":3,"lines":[{"sku":"cap"}]}`), 503, "degraded")
		s.want(s.public(patch, `{"revision":2,"lines":[{"sku":"cap","qty":3}]}`), 200, "")
		s.want(s.public(patch, `{"revision":3,"qty":4}`), 503, "degraded")
		s.want(s.public(patch, `{"revision":3,"qty":1}`), 200, "")
	})
}

func TestOnlyANewCartWithoutTicketsIsDiverted(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	const lines = `[{"sku":"shoe"},{"sku":"cap"}]`
	s.want(s.postCart("known", lines), 201, "")
	// A bucket without capacity rejects every order.
	s.server.SetLimits(meta.Limits{Enabled: true, RejectRPS: 1, DivertURL: "https://overflow.example"})
	s.want(s.postCart("known", lines), 503, "overloaded")
	s.want(s.postCart("new", `[{"sku":"shoe","ticket":"t"},{"sku":"cap"}]`), 503, "overloaded")
	s.want(s.postCart("new", lines), 307, "diverted")
}

func TestOnlyOwnersAndAdminsChangeLines(t *testing.T) {
	t.Parallel()
	log := filepath.Join(t.TempDir(), "audit.log")
	keys := withKeys(t, entryOf("ops", "admin", "one"), entryOf("shop", "order", "two"), entryOf("other", "order", "three"))
	s := newFixture(t, keys, withAudit(t, log))
	s.key = "one"
	s.sku("cap", `{"stock":9,"max_qty":9}`)
	s.key = "two"
	patch := "PATCH /v1/orders/" + s.place("k", `{"sku":"cap","user":"ann"}`)
	s.key = "three"
	for _, level := range []meta.Degradation{meta.DegradationPaymentsOnly, meta.DegradationNone} {
		s.server.SetLimits(meta.Limits{Degradation: level})
		s.want(s.public(patch, `{"qty":2}`), 404, "order_not_found")
	}
	s.key = "one"
	s.want(s.public(patch, `{"qty":2}`), 200, "")
	if records, err := os.ReadFile(log); err != nil || !strings.Contains(string(records), `"change":{"qty":2}`) {
		t.Errorf("the administrator's change is not audited: %v\n%s", err, records)
	}
}

// everyRefusedLine returns a refusal whose lines have all the optional fields.
func everyRefusedLine() stock.Outcome {
	at := stock.TimeOf(noon)
	full := &stock.Detail{Field: "f", OpensAt: at, ClosesAt: at, NextReleaseAt: at, Order: stock.OrderID{Counter: 1}}
	detail := &stock.Detail{SKU: "sold_out"}
	for _, code := range []stock.Code{
		stock.Ended, stock.HoldAboveMax, stock.InsufficientStock, stock.InvalidValue, stock.LimitExceeded,
		stock.NotStarted, stock.QtyAboveMax, stock.SoldOut, stock.SoldOutPending, stock.TicketNotActive,
	} {
		detail.Refused = append(detail.Refused, stock.Refusal{SKU: code.String(), Code: code, Detail: full})
	}
	return stock.Outcome{Code: stock.SoldOut, Detail: detail}
}

// changeProvokers replace provokers for updateOrder, whose order has one unit of shoe.
var changeProvokers = map[stock.Code]func(a *attempt){
	missingField:       func(a *attempt) { a.body = `{"lines":[{}]}` },
	stock.SKUNotFound:  func(a *attempt) { a.body = `{"lines":[{"sku":"cup"}]}` },
	stock.PriceChanged: func(a *attempt) { a.body = `{"lines":[{"sku":"shoe","unit_price":9}],"expected_total":8}` },
	stock.QtyAboveMax:  func(a *attempt) { a.body = `{"qty":6}` },
	stock.LimitExceeded: func(a *attempt) {
		a.s.place("more", `{"sku":"shoe","user":"ann","qty":4}`)
	},
	stock.SoldOut:           func(a *attempt) { a.addLine(`{"stock":0,"max_qty":2}`) },
	stock.InsufficientStock: func(a *attempt) { a.addLine(`{"stock":1,"max_qty":2}`) },
	stock.TicketRequired:    func(a *attempt) { a.addLine(`{"stock":2,"max_qty":2,"queue":true,"limit_per_user":2}`) },
	stock.SoldOutPending: func(a *attempt) {
		a.addLine(`{"stock":1,"max_qty":2}`)
		a.s.place("held", `{"sku":"rare","user":"eve"}`)
	},
	stock.TooManyUnpaid: func(a *attempt) {
		a.addLine(`{"stock":3,"max_qty":2,"max_unpaid":1}`)
		a.s.place("held", `{"sku":"rare","user":"ann"}`)
	},
}

// addLine makes the attempt add two units of a new SKU.
func (a *attempt) addLine(spec string) {
	a.s.sku("rare", spec)
	a.body = `{"lines":[{"sku":"shoe"},{"sku":"rare","qty":2}]}`
}

func (a *attempt) provoke(t *testing.T, code stock.Code) {
	switch id := a.op.OperationID; {
	case id == "updateOrder" && changeProvokers[code] != nil:
		changeProvokers[code](a)
	case id == "updateOrder" && code == stock.OutcomeUnknown: // A change first reads the order.
		a.body = `{"expires_at":"2026-11-11T12:00:01Z"}`
		a.inject(code)
	case id == "returnOrder" && code == missingField:
		a.path = strings.Replace(a.op.path, "{id}", a.placeCart(), 1)
	case id == "createQuote" && code == stock.OrderNotFound:
		a.body = withField(a.body, "order_id", quoted(someID))
	case id == "getShortfall" && code == missingField:
		a.useSizes()
	default:
		provokers[code](t, a)
	}
}

func (a *attempt) placeCart() (id string) {
	a.s.sku("cap", `{"stock":1}`)
	return a.s.place("cart", `{"user":"eve","lines":[{"sku":"cap"},{"sku":"shoe"}]}`)
}

func TestChangeForAnErasedUserNamesTheCause(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	id := s.want(s.postCart("k", `[{"sku":"cap","qty":2}]`), 201, "")["id"].(string)
	s.want(s.admin("POST /v1/users:erase", `{"user":"ann"}`), 200, "")
	refusal := s.want(s.public("PATCH /v1/orders/"+id, `{"qty":1}`), 409, "invalid_state")
	if !strings.Contains(refusal["detail"].(string), "erased") || refusal["state"] != "held" {
		t.Errorf("refusal %v", refusal)
	}
}
