package node

import (
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"holdfast/api"
	"holdfast/internal/testkit/logtest"
	"holdfast/internal/testkit/longtest"
)

// Parts of the settings of a SKU. The tests do not depend on the clock: the draw of farRaffle never
// comes, and a patch of closes_at ends a sale.
const (
	farClose  = `"closes_at":"2099-01-02T00:00:00Z"`
	farRaffle = `"allocation":"raffle","limit_per_user":20,"draw_at":"2099-01-01T00:00:00Z",` + farClose
	oneWave   = `"waves":[{"name":"fans","after_ms":0}]`
)

// boxOffice sends plain HTTP requests to a node.
type boxOffice struct {
	t    *testing.T
	n    *Node
	sent int
	// received has the headers and bodies of all responses.
	received strings.Builder
}

// send takes a call such as "GET /v1/orders". "GET admin/v1/skus" goes to the admin listener. It
// retries with the same key during an election.
func (o *boxOffice) send(call, body string) (status int, text []byte) {
	o.t.Helper()
	o.sent++
	retry := false
	awaitFor(o.t, func() string { return call + " has a definite outcome" }, func() bool {
		status, text = o.attempt(call, body, retry)
		retry = true
		return status != http.StatusServiceUnavailable && status != http.StatusGatewayTimeout
	})
	return status, text
}

func (o *boxOffice) attempt(call, body string, retry bool) (status int, text []byte) {
	o.t.Helper()
	method, path, _ := strings.Cut(call, " ")
	addr := o.n.Addrs().HTTP
	if rest, admin := strings.CutPrefix(path, "admin"); admin {
		addr, path = o.n.Addrs().Admin, rest
	}
	r, err := http.NewRequestWithContext(o.t.Context(), method, "http://"+addr+path, strings.NewReader(body))
	if err != nil {
		o.t.Fatal(err)
	}
	if retry {
		r.Header.Set("Idempotency-Retry", "true")
	}
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set("Idempotency-Key", fmt.Sprint("key-", o.sent))
	r.Header.Set("Request-Timeout-Ms", fmt.Sprint(requestTimeout.Milliseconds()))
	res, err := http.DefaultClient.Do(r)
	if err != nil {
		o.t.Fatal(err)
	}
	defer res.Body.Close()
	text, err = io.ReadAll(res.Body)
	if err != nil {
		o.t.Fatal(err)
	}
	fmt.Fprintln(&o.received, res.Header, string(text))
	return res.StatusCode, text
}

// want requires the status, and members of the response such as "code=sold_out".
func (o *boxOffice) want(call, body string, status int, members ...string) map[string]any {
	o.t.Helper()
	got, text := o.send(call, body)
	var object map[string]any
	if err := json.Unmarshal(text, &object); err != nil || got != status {
		o.t.Fatalf("%s %s: %d %s, want %d %q", call, body, got, text, status, members)
	}
	for _, member := range members {
		if name, value, _ := strings.Cut(member, "="); fmt.Sprint(object[name]) != value {
			o.t.Fatalf("%s %s: %s, want %s", call, body, text, member)
		}
	}
	return object
}

func (o *boxOffice) await(call, text string) {
	o.t.Helper()
	awaitFor(o.t, func() string { return call + " returns " + text }, func() bool {
		_, got := o.send(call, "")
		return strings.Contains(string(got), text)
	})
}

func (o *boxOffice) create(sku string, stock int, settings string) {
	o.t.Helper()
	status, text := o.send("PUT admin/v1/skus/"+sku, fmt.Sprintf(`{"stock":%d,%s}`, stock, settings))
	if status != http.StatusCreated && status != http.StatusOK { // A retry may find the SKU.
		o.t.Fatalf("create %s: %d %s", sku, status, text)
	}
}

// order places an order of a new user. more is empty, or has further members after a comma.
func (o *boxOffice) order(sku, more string, status int, members ...string) (path string) {
	o.t.Helper()
	placed := o.want("POST /v1/orders", fmt.Sprintf(`{"sku":%q,"user":"user-%d"%s}`, sku, o.sent, more), status, members...)
	return fmt.Sprint("/v1/orders/", placed["id"])
}

func (o *boxOffice) closeSale(sku string) {
	o.t.Helper()
	o.want("PATCH admin/v1/skus/"+sku, `{"closes_at":"2020-01-01T00:00:00Z"}`, 200)
}

func TestEntriesWithOtherFeatures(t *testing.T) {
	t.Parallel()
	n := open(t, config(t.TempDir()))
	defer drain(t, n)
	for name, test := range map[string]func(*boxOffice){
		"forbidden settings": (*boxOffice).forbiddenSettings,
		"forbidden orders":   (*boxOffice).forbiddenOrders,
		"forbidden patches":  (*boxOffice).forbiddenPatches,
		"modes":              (*boxOffice).modes,
		"carts":              (*boxOffice).carts,
		"freeze":             (*boxOffice).freeze,
		"payments":           (*boxOffice).payments,
		"late payments":      (*boxOffice).latePayments,
	} {
		t.Run(name, func(t *testing.T) { test(&boxOffice{t: t, n: n}) })
	}
}

func (o *boxOffice) forbiddenSettings() {
	const drawAt, perUser = `"draw_at":"2099-01-01T00:00:00Z"`, `"limit_per_user":1`
	for _, c := range []struct{ settings, field string }{
		{farRaffle + `,"mode":"on_order"`, "allocation"},
		{farRaffle + `,"mode":"on_payment"`, "allocation"},
		{oneWave + `,"mode":"on_payment"`, "waves"},
		{farRaffle + `,"queue":true`, "queue"},
		{oneWave + `,"queue":true,` + perUser, "queue"},
		{`"allocation":"raffle",` + drawAt + "," + farClose, "allocation"},
		{`"allocation":"raffle",` + drawAt + "," + perUser, "allocation"},
		{`"allocation":"score",` + farClose + "," + perUser, "allocation"},
		{farRaffle + `,"window_ms":1000`, "window_ms"},
		{farRaffle + `,"opens_at":"2099-01-01T00:00:00Z"`, "draw_at"},
		{`"allocation":"raffle","closes_at":"2098-01-01T00:00:00Z",` + drawAt + "," + perUser, "draw_at"},
		{drawAt + "," + farClose, "draw_at"},
		{`"allocation":"raffle","draw_at":"2020-01-01T00:00:00Z",` + farClose + "," + perUser, "draw_at"},
		{`"window_ms":1000`, "window_ms"},
		{`"public_source":"dice"`, "public_source"},
		{`"delete_after_ms":1000`, "delete_after_ms"},
		{`"delete_after_ms":999,` + farClose, "delete_after_ms"},
	} {
		o.want("PUT admin/v1/skus/forbidden", `{"stock":1,`+c.settings+`}`, 400, "code=invalid_value", "field="+c.field)
		batch := o.want("POST admin/v1/skus:batch", `{"skus":[{"sku":"forbidden","stock":1,`+c.settings+`}]}`, 200)
		if got := fmt.Sprint(batch); !strings.Contains(got, "field:"+c.field+" ") {
			o.t.Errorf("a batch with %s: %s", c.settings, got)
		}
	}
}

func (o *boxOffice) forbiddenOrders() {
	o.create("raffle", 99, farRaffle+`,"max_qty":20`)
	o.create("presale", 9, oneWave)
	o.create("concert", 99, farClose+`,"max_qty":20`)
	o.create("endless", 0, `"max_qty":1`)
	o.create("queued", 0, farClose+`,"queue":true,"limit_per_user":1`)
	for _, c := range []struct{ sku, more, field string }{
		{"raffle", `,"score":1`, "score"},
		{"concert", `,"score":1`, "score"},
		{"presale", ``, "wave"},
		{"presale", `,"wave":"staff"`, "wave"},
		{"concert", `,"wave":"fans"`, "wave"},
		{"raffle", `,"hold_ttl_ms":1000`, "hold_ttl_ms"},
		{"concert", `,"hold_ttl_ms":1000,"waitlist":true`, "hold_ttl_ms"},
		{"endless", `,"waitlist":true`, "waitlist"},
		{"queued", `,"waitlist":true`, "waitlist"},
	} {
		o.order(c.sku, c.more, 400, "code=invalid_value", "field="+c.field)
	}
	o.order("raffle", `,"qty":16`, 201, "state=entered")
	o.order("raffle", `,"qty":17`, 422, "code=qty_above_max", "max_qty=16")
	o.order("concert", `,"qty":17,"waitlist":true`, 422, "code=qty_above_max", "max_qty=16")
	o.order("concert", `,"qty":17`, 201, "state=held")
}

func (o *boxOffice) forbiddenPatches() {
	o.create("ballot", 1, farRaffle)
	o.create("waited-for", 0, farClose+`,"limit_per_user":1`)
	entry := o.order("waited-for", `,"waitlist":true`, 201, "state=entered")
	for _, sku := range []string{"ballot", "waited-for"} {
		for _, patch := range []string{`{"closes_at":null}`, `{"queue":true}`} {
			if o.want("PATCH admin/v1/skus/"+sku, patch, 400, "code=invalid_value")["field"] == nil {
				o.t.Errorf("%s of %s: the problem names no field", patch, sku)
			}
		}
	}
	o.want("PATCH admin/v1/skus/ballot", `{"delete_after_ms":315360000000}`, 200)
	o.closeSale("ballot")
	o.want("PATCH admin/v1/skus/ballot", "{"+farClose+"}", 400, "field=closes_at")
	o.want("POST "+entry+"/cancel", "", 200, "state=cancelled")
	o.want("PATCH admin/v1/skus/waited-for", `{"closes_at":null,"queue":true}`, 200)
}

func (o *boxOffice) modes() {
	o.create("coupon", 9, `"mode":"on_order","waves":[{"name":"fans","after_ms":0,"cap":1,"incentive":5}],`+farClose)
	o.order("coupon", `,"wave":"fans"`, 201, "state=confirmed", "wave=fans", "incentive=5")
	o.order("coupon", `,"wave":"fans"`, 409, "code=wave_sold_out", "retryable=true")
	o.order("coupon", `,"wave":"fans","waitlist":true`, 400, "field=waitlist")
	o.create("invoice", 0, `"mode":"on_payment",`+farClose)
	o.order("invoice", `,"waitlist":true`, 400, "field=waitlist")
}

func (o *boxOffice) carts() {
	o.create("cap", 9, farClose)
	o.create("belt", 9, farClose)
	o.create("ranked-line", 9, farRaffle)
	o.create("tiered-line", 9, oneWave)
	for _, lines := range []string{
		`[{"sku":"ranked-line"},{"sku":"ranked-line","ref":"second"}]`, `[{"sku":"cap"},{"sku":"ranked-line"}]`,
		`[{"sku":"cap"},{"sku":"tiered-line","optional":true}]`,
		`[{"sku":"cap"},{"sku":"belt"}],"waitlist":true`, `[{"sku":"cap"},{"sku":"belt"}],"score":1`, `[{"sku":"cap"},{"sku":"belt"}],"wave":"fans"`,
	} {
		o.want("POST /v1/orders", `{"user":"ada","lines":`+lines+`}`, 400, "code=invalid_value", "field=lines")
	}
	o.create("pair", 2, farClose+`,"max_qty":2`)
	single := o.order("pair", "", 201, "state=held")
	o.order("pair", `,"qty":2,"waitlist":true`, 201, "state=entered")
	o.want("GET /v1/skus/pair/availability", "", 200, "state=allocating", "available=1", "entries=1")
	o.order("pair", "", 409, "code=entries_waiting", "retryable=true")
	o.want("PATCH "+single, `{"qty":2}`, 409, "code=entries_waiting")
	o.want("POST /v1/orders", `{"user":"ada","lines":[{"sku":"cap"},{"sku":"pair"}]}`, 409, "code=entries_waiting", "sku=pair")
	o.want("POST /v1/orders", `{"user":"ada","lines":[{"sku":"cap"},{"sku":"pair","optional":true}]}`, 201,
		"dropped=[map[code:entries_waiting kind:goods sku:pair]]")
}

func (o *boxOffice) freeze() {
	o.create("paused", 1, farClose)
	holder := o.order("paused", "", 201)
	first := o.order("paused", `,"waitlist":true`, 201, "state=entered")
	second := o.order("paused", `,"waitlist":true`, 201, "state=entered")
	o.want("POST admin/v1/skus/paused/freeze", "", 200)
	o.order("paused", `,"waitlist":true`, 423, "code=frozen")
	o.want("POST "+holder+"/cancel", "", 200)
	o.want("POST admin/v1/skus/paused/unfreeze", "", 200, "available=1", "entries=2")
	o.await("GET "+first, `"state":"held"`)
	o.want("POST admin/v1/skus/paused/freeze", "", 200)
	o.closeSale("paused")
	o.want("POST admin/v1/skus/paused/unfreeze", "", 200, "entries=1")
	o.await("GET "+second, `"state":"lost"`)

	o.create("paused-draw", 1, `"allocation":"raffle","limit_per_user":1,"window_ms":1,"public_source":"dice",`+farClose)
	entry := o.order("paused-draw", "", 201, "state=entered")
	o.want("POST admin/v1/skus/paused-draw/freeze", "", 200)
	o.await("GET admin/v1/skus/paused-draw/draw", `"state":"sealed"`)
	o.want("POST admin/v1/skus/paused-draw/draw", `{"public_value":"six"}`, 200, "state=drawn")
	o.want("GET "+entry, "", 200, "state=entered")
}

func (o *boxOffice) payments() {
	o.create("ticket", 1, farClose)
	holder := o.order("ticket", "", 201)
	winner := o.order("ticket", `,"waitlist":true`, 201, "state=entered")
	loser := o.order("ticket", `,"waitlist":true`, 201, "state=entered")
	wantNoPurchase := func(order, state string) {
		o.want("POST "+order+"/payments", `{"payment_id":"reported"}`, 200, "result=refund_due", "reason=not_won")
		o.want("POST "+order+"/confirm", `{"payment_id":"confirmed"}`, 409, "code=invalid_state", "state="+state)
		o.want("PATCH "+order, `{"expires_at":"2030-01-01T00:00:00Z"}`, 409, "code=invalid_state", "state="+state)
		o.want("PATCH "+order, `{"qty":2}`, 409, "code=invalid_state", "state="+state)
		o.want("POST "+order+"/return", `{}`, 409, "code=invalid_state", "state="+state)
	}
	wantNoPurchase(winner, "entered")
	o.want("POST "+holder+"/cancel", "", 200)
	o.await("GET "+winner, `"state":"held"`)
	o.want("POST "+winner+"/confirm", `{"payment_id":"reported"}`, 409, "code=payment_refused")
	o.want("POST "+winner+"/payments", `{"payment_id":"reported"}`, 200, "result=refund_due", "reason=not_won")
	o.want("POST "+winner+"/confirm", `{"payment_id":"after the win"}`, 200, "state=confirmed")
	o.closeSale("ticket")
	o.await("GET "+loser, `"state":"lost"`)
	wantNoPurchase(loser, "lost")
	o.await("GET /v1/refunds", `"reason":"not_won"`)
}

func (o *boxOffice) latePayments() {
	o.create("late", 2, farClose+`,"max_qty":2,"late_payment_ms":3600000`)
	expired := o.order("late", `,"hold_ttl_ms":1`, 201)
	o.await("GET "+expired, `"state":"expired"`)
	o.order("late", "", 201, "state=held")
	o.order("late", `,"qty":2,"waitlist":true`, 201, "state=entered")
	o.want("POST "+expired+"/payments", `{"payment_id":"p"}`, 200, "result=refund_due", "reason=sold_out")
}

// Followers refuse the orders of a sold-out SKU by themselves, but must forward a possible entry.
func TestEveryNodeAcceptsEntriesWithoutStock(t *testing.T) {
	longtest.SkipOutsideGate(t, realCluster)
	t.Parallel()
	f := fleetOf(t, 3, nil)
	o := &boxOffice{t: t, n: f.node("n1")}
	o.create("concert", 0, farClose)
	o.create("raffle", 0, farRaffle)
	for _, n := range f.running() {
		o.n = n
		for range 3 {
			o.order("concert", "", 409, "code=sold_out")
		}
		o.order("concert", `,"waitlist":true`, 201, "state=entered")
		o.order("raffle", "", 201, "state=entered")
		o.want("GET admin/v1/skus/raffle/draw", "", 200, "state=entering")
	}
}

func TestSeedIsSecretUntilTheDraw(t *testing.T) {
	t.Parallel()
	var journal logtest.Journal
	cfg := config(t.TempDir())
	cfg.Logger = slog.New(slog.NewJSONHandler(&journal, &slog.HandlerOptions{Level: slog.LevelDebug}))
	cfg.RequestLog.Mode = api.LogAll
	o := &boxOffice{t: t, n: open(t, cfg)}
	defer drain(t, o.n)
	const settings = `"allocation":"raffle","limit_per_user":1,"window_ms":1,"public_source":"dice",` + farClose
	o.create("put", 1, settings)
	o.want("POST admin/v1/skus:batch", `{"skus":[{"sku":"imported","stock":1,`+settings+`}]}`, 200)
	skus := []string{"put", "imported"}
	for _, sku := range skus {
		o.want("PUT admin/v1/skus/"+sku, `{"stock":1,`+settings+`}`, 200)
		o.want("PUT admin/v1/skus/"+sku, `{"stock":2,`+settings+`}`, 409)
		o.want("GET admin/v1/skus/"+sku+"/draw", "", 200, "state=entering")
		entry := o.order(sku, "", 201, "state=entered")
		o.await("GET admin/v1/skus/"+sku+"/draw", `"state":"sealed"`)
		o.want("PATCH admin/v1/skus/"+sku, `{"max_qty":2}`, 200)
		o.await("GET admin/v1/feed?cursor=start&sku="+sku, "sku.updated")
		for _, path := range []string{
			entry, "/v1/skus/" + sku + "/availability", "admin/v1/skus", "admin/v1/watch?sku=" + sku, "admin/v1/audit",
			"admin/v1/explain?order=" + filepath.Base(entry), "admin/v1/cluster/shards",
		} {
			o.want("GET "+path, "", 200)
		}
	}
	o.send("GET admin/metrics", "")
	audit, err := os.ReadFile(filepath.Join(cfg.DataDir, "audit.log"))
	if err != nil {
		t.Fatal(err)
	}
	before := map[string]string{"a response": o.received.String(), "the log": journal.String(), "the audit log": string(audit)}
	for _, sku := range skus {
		seed := o.want("POST admin/v1/skus/"+sku+"/draw", `{"public_value":"six"}`, 200)["seed"].(string)
		o.await("GET admin/v1/feed?cursor=start&types=sku.drawn", seed)
		for place, text := range before {
			if text == "" || containsBytes(text, seed) {
				t.Errorf("%s is empty, or has the seed of %s", place, sku)
			}
		}
	}
}

// containsBytes reports whether text has a value in any notation that fmt or package json uses.
func containsBytes(text, inHex string) bool {
	value, _ := hex.DecodeString(inHex)
	decimal := strings.Trim(fmt.Sprint(value), "[]")
	return slices.ContainsFunc([]string{
		string(value), inHex, strings.ToUpper(inHex), base64.RawStdEncoding.EncodeToString(value),
		decimal, strings.ReplaceAll(decimal, " ", ","),
	}, func(form string) bool { return strings.Contains(text, form) })
}
