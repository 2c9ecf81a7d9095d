package api

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"runtime/pprof"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"holdfast/cluster/feedreader"
	"holdfast/cluster/meta"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/racetest"
	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/storage/feed"
)

// attempt is a valid request that a provoker modifies to cause a specific problem.
type attempt struct {
	s      *fixture
	op     operation
	path   string
	body   string
	header http.Header
	// browser sends the request to the waiting-room listener.
	browser bool
	leader  *queueLeader // set for the queue operations
	// change modifies the request just before it is sent.
	change func(*http.Request)
	// write wraps the response recorder.
	write func(http.ResponseWriter) http.ResponseWriter
}

var validBodies = map[string]string{
	"ExpectedSettings": `{}`,
	"AutoFreeze":       `{"min_orders":2,"max_abandoned_percent":80}`,

	"PlaceOrder": `{"sku":"shoe","user":"bob"}`, "PlaceBatch": `{"orders":[{"key":"b","sku":"shoe","user":"bob"}]}`, "ConfirmOrder": `{"payment_id":"p"}`,
	"UpdateOrder": `{"qty":2}`, "CancelOrder": `{"reason":"r"}`, "ReturnOrder": `{"qty":1}`,
	"CartItem": itemOf("", "", "k", cartOf(1)), "PayItem": payItem(someID), "ConfirmItem": itemOf("confirm", someID, "", `{"payment_id":"p"}`),
	"CancelItem": itemOf("cancel", someID, "", `{}`), "ChangeItem": itemOf("change", someID, "", `{}`), "ReturnItem": itemOf("return", someID, "k", `{}`),
	"OrderItem": `{"key":"b","sku":"shoe","user":"bob"}`, "CreateSku": `{"stock":7}`, "UpdateSku": `{"max_qty":2}`,
	"AdjustSku": `{"delta":1,"reason":"r"}`, "AddNode": `{"id":"n4","peer":"a:1"}`, "TransferShard": `{"to":"n2"}`, "RebuildReplica": `{"node":"n2"}`,
	"SwitchSite":     `{"site":"west"}`,
	"CountSku":       `{"on_hand":8,"sold_seen":0,"counted_at":"2026-11-11T12:00:01Z"}`,
	"UpdateSettings": `{"max_nodes":9}`, "WithReason": `{"reason":"r"}`, "RotateTicketKey": `{"revoke":true}`,
	"NewLine": `{"sku":"shoe"}`, "MarkRefunded": `{"payment_id":"p"}`,
	"PlaceSingleOrder": `{"sku":"shoe","user":"bob"}`, "PlaceCart": cartOf(1),
	"AddVariants": `{"variants":[{"variant":"43","stock":1}]}`, "NewVariant": `{"variant":"43","stock":1}`, "UpsertVariant": `{"variant":"43"}`,
	"EraseUser":  `{"user":"bob"}`,
	"SubmitDraw": `{"public_value":"v"}`, "NewWave": `{"name":"w","after_ms":0}`,
	"UpsertSkus": `{"skus":[{"sku":"cup","stock":7}]}`, "SkuItem": `{"sku":"cup","stock":7}`,
	"SkuNames":     `{"skus":["shoe"]}`,
	"QuoteRequest": `{"user":"bob","lines":[{"sku":"shoe","unit_price":0}]}`, "QuoteRequestLine": `{"sku":"shoe","unit_price":0}`,
	"ReplacePromotions": `{"promotions":[]}`, "PromotionTier": `{"min_amount":9,"off":1}`,
	"Promotion":  `{"id":"p","scope":"shop","shop":"s","type":"threshold","tiers":[{"min_amount":9,"off":1}]}`,
	"JoinAsUser": `{"user":"bob"}`, "JoinWithIdentity": `{"identity_token":"t"}`, "UpdateLimits": `{"burst":9}`,
}

// newAttempt returns a valid request for a new fixture with one SKU and one order.
func newAttempt(t *testing.T, op operation) *attempt {
	t.Helper()
	a := &attempt{s: newFixture(t), op: op, header: http.Header{}}
	if strings.HasSuffix(op.path, "/draw") {
		a.s.sku("shoe", withField(raffle, "public_source", `"dice"`))
		a.order("shoe", "first")
		a.s.pass(time.Second)
	} else {
		a.s.sku("shoe", `{"stock":9,"max_qty":5,"limit_per_user":5,"hold_ttl_ms":1000}`)
		a.order("shoe", "first")
	}
	if strings.HasSuffix(op.path, "/variants") {
		a.useSizes()
	}
	if op.OperationID == "deleteSku" {
		a.s.sku("unused", `{"stock":1}`)
		a.path = "/v1/skus/unused"
	}
	if op.OperationID == "reopenCluster" {
		a.s.want(a.s.admin("POST /v1/skus/shoe/freeze", "", recovering), 200, "")
	}
	if op.OperationID == "abortChange" {
		a.s.want(a.s.admin("POST /v1/cluster/balance", ""), 202, "")
	}
	if op.Tags[0] == "queues" {
		a.leader = newQueueLeader().serve(a.s)
		a.header.Set("Queue-Ticket", ticketIn("shoe", "bob", 0))
	}
	if op.body() != nil {
		a.body = op.validBody()
		a.header.Set("Content-Type", "application/json")
	}
	if op.needsKey() {
		a.header.Set("Idempotency-Key", "new")
	}
	return a
}

// order points the attempt at a new order of a SKU.
func (a *attempt) order(sku, key string) string {
	id := a.s.place(key, `{"sku":"`+sku+`","user":"ann"}`)
	a.path = strings.NewReplacer("{id}", id, "{sku}", sku, "{key}", key, "{profile}", "cmdline", "{node}", "n3", "{shard}", "1", "{change}", "c1",
		"/explain", "/explain?order="+id).Replace(a.op.path)
	if a.op.OperationID == "listOrders" {
		a.path += "?user=ann&sku=" + sku
	}
	return id
}

func (a *attempt) router() *router {
	if a.browser {
		return a.s.server.waitingRoom
	}
	if a.op.admin {
		return a.s.server.admin
	}
	return a.s.server.public
}

func (a *attempt) send(t *testing.T) response {
	t.Helper()
	r := httptest.NewRequest(a.op.method, a.path, strings.NewReader(a.body))
	r.Header = a.header
	if a.change != nil {
		a.change(r)
	}
	seen := httptest.NewRecorder()
	var w http.ResponseWriter = seen
	if a.write != nil {
		w = a.write(w)
	}
	a.router().ServeHTTP(w, r)
	return response{seen.Code, seen.Result().Header, seen.Body.String()}
}

// useProfile selects a profile if the operation is getProfile.
func (a *attempt) useProfile(name string) bool {
	if a.op.OperationID != "getProfile" {
		return false
	}
	a.path = "/debug/pprof/" + name
	return true
}

// inject makes the Core and the Cluster fail with code.
func (a *attempt) inject(code stock.Code) {
	a.s.core.Before = fixedOutcome(stock.Outcome{Code: code})
	for c := meta.OK; c <= meta.Internal; c++ {
		if c.String() == problemTypeOf(code).name {
			a.s.cluster.Refuse = meta.Refusal{Code: c}
		}
	}
}

// panickingWriter panics at the second call of Header, which occurs inside the handler.
type panickingWriter struct {
	http.ResponseWriter
	looks int
}

func (f *panickingWriter) Header() http.Header {
	f.looks++
	if f.looks == 2 {
		panic("a bug")
	}
	return f.ResponseWriter.Header()
}

type timedOutBody struct{}

func (timedOutBody) Read([]byte) (int, error) { return 0, os.ErrDeadlineExceeded }

// provokers cause each problem code, for any operation that documents the code.
var provokers = map[stock.Code]func(t *testing.T, a *attempt){
	stock.InvalidValue: func(_ *testing.T, a *attempt) { a.header.Set("Request-Timeout-Ms", "0") },
	stock.Internal: func(_ *testing.T, a *attempt) {
		a.write = func(w http.ResponseWriter) http.ResponseWriter { return &panickingWriter{ResponseWriter: w} }
	},
	unauthenticated: func(t *testing.T, a *attempt) { withKeys(t, entryOf("shop", "admin", "one"))(&a.s.server.cfg) },
	forbidden: func(t *testing.T, a *attempt) {
		if a.op.admin {
			withKeys(t, entryOf("shop", "order", "one"))(&a.s.server.cfg)
			a.header.Set("Authorization", "Bearer one")
			return
		}
		if a.op.method == http.MethodGet {
			a.s.server.public.loopback.Store(true)
			a.change = func(r *http.Request) { r.Host = "shop.example" }
		}
		a.header.Set("Origin", "http://shop.example")
	},
	badPath: func(_ *testing.T, a *attempt) {
		a.path = a.op.path
		a.path = a.path[:strings.Index(a.path, "{")] + ".." + a.path[strings.Index(a.path, "}")+1:]
	},
	malformedJSON: func(_ *testing.T, a *attempt) { a.body = "{" },
	unknownField: func(_ *testing.T, a *attempt) {
		if a.op.body() == nil {
			a.change = func(r *http.Request) { r.URL.RawQuery = "nonesuch=1" }
			return
		}
		a.body = `{"nonesuch":1}`
	},
	duplicateField: func(_ *testing.T, a *attempt) { a.body = a.body[:len(a.body)-1] + "," + a.body[1:] },
	missingField:   func(_ *testing.T, a *attempt) { a.body, a.path = "{}", strings.Replace(a.path, "user=ann&", "", 1) },
	bodyTimeout: func(_ *testing.T, a *attempt) {
		a.change = func(r *http.Request) { r.Body = io.NopCloser(timedOutBody{}) }
	},
	bodyTooLarge: func(_ *testing.T, a *attempt) {
		a.change = func(r *http.Request) { r.ContentLength = DefaultMaxBatchBytes + 1 }
	},
	unsupportedMediaType: func(_ *testing.T, a *attempt) { a.header.Set("Content-Type", "text/plain") },
	keyMissing:           func(_ *testing.T, a *attempt) { a.header.Del("Idempotency-Key") },
	keyInvalid: func(_ *testing.T, a *attempt) {
		a.header.Set("Idempotency-Key", "a b")
		a.path = strings.Replace(a.path, "/outcomes/first", "/outcomes/a%20b", 1)
	},
	stock.Draining: func(_ *testing.T, a *attempt) {
		a.path = strings.Replace(a.path, "/feed", "/feed?wait_ms=1", 1)
		a.useProfile("goroutine?seconds=60")
		a.s.server.Drain()
		a.inject(stock.Draining)
	},
	stock.Overloaded: func(t *testing.T, a *attempt) {
		a.inject(stock.Overloaded)
		a.s.server.cfg.MaxQueuePolls = 0
		a.s.server.variantViews.maxBytes = 0
		a.path, a.s.server.cfg.MaxFeedWaits = strings.Replace(a.path, "/feed", "/feed?wait_ms=1", 1), 0
		a.s.server.explains.Take("", maxExplains, maxExplains)
		if a.op.OperationID == "watch" || a.op.OperationID == "getMetrics" {
			a.useUpReadTurns()
		}
		if a.useProfile("profile") {
			if err := pprof.StartCPUProfile(io.Discard); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(pprof.StopCPUProfile)
		}
		if !a.op.callsCoreDo() {
			a.s.server.bodyMemory.Take("", DefaultMaxBodyMemoryBytes, DefaultMaxBodyMemoryBytes)
			if a.body != "" && !a.browser {
				a.body += strings.Repeat(" ", firstReadBytes)
			}
		}
	},
	stock.NoLeader: func(_ *testing.T, a *attempt) {
		a.inject(stock.NoLeader)
		a.s.feed.Err = feedreader.ErrUnavailable
		if a.op.OperationID == "explain" {
			a.path = "/v1/explain?sku=shoe&key=unreachable"
		}
		a.s.health.checks = []Check{{Name: "shard 1"}}
		if !a.op.callsCoreDo() {
			a.s.server.real.core = unlistableCore{leaderlessCore{a.s.core}, stock.ErrNotExecuted}
		}
	},
	stock.DeadlineExceeded: func(_ *testing.T, a *attempt) {
		a.useProfile("goroutine?seconds=60")
		a.inject(stock.DeadlineExceeded)
		if !a.op.callsCoreDo() {
			ctx, cancel := context.WithCancel(context.Background())
			cancel()
			a.change = func(r *http.Request) { *r = *r.WithContext(ctx) }
		}
	},
	stock.OutcomeUnknown: func(_ *testing.T, a *attempt) { a.inject(stock.OutcomeUnknown) },

	degraded: func(_ *testing.T, a *attempt) {
		a.s.server.SetLimits(meta.Limits{Degradation: meta.DegradationPaymentsOnly})
	},
	diverted: func(_ *testing.T, a *attempt) {
		// A bucket without capacity never has a token.
		a.s.server.SetLimits(meta.Limits{Enabled: true, RejectRPS: 1, DivertURL: "https://overflow.example"})
	},

	identityInvalid: func(_ *testing.T, a *attempt) { a.browser, a.body = true, validBodies["JoinWithIdentity"] },
	challengeRequired: func(t *testing.T, a *attempt) {
		withKeys(t, identityEntry(identityKey))(&a.s.server.cfg)
		a.leader.state.ThinkMS, a.browser = 1000, true
		a.body = `{"identity_token":"` + signIdentity(t, identityKey, jwt.MapClaims{"sub": "bob", "iat": noon.Unix()}) + `"}`
	},
	stock.TicketRequired: func(_ *testing.T, a *attempt) {
		a.header.Del("Queue-Ticket")
		a.s.want(a.s.admin("PATCH /v1/skus/shoe", `{"queue":true}`), 200, "")
	},
	stock.TicketNotActive: func(_ *testing.T, a *attempt) {
		a.s.core.Before = fixedOutcome(stock.Outcome{Code: stock.TicketNotActive, Detail: &stock.Detail{Ahead: 21000}})
	},
	stock.TicketUsed: func(_ *testing.T, a *attempt) {
		a.s.core.Before = fixedOutcome(stock.Outcome{Code: stock.TicketUsed})
	},
	stock.TooManyUnpaid: func(_ *testing.T, a *attempt) {
		a.s.want(a.s.admin("PATCH /v1/skus/shoe", `{"max_unpaid":1}`), 200, "")
		a.s.place("unpaid", a.body)
	},
	stock.RateLimited: func(t *testing.T, a *attempt) {
		a.send(t)
		if a.leader == nil {
			a.inject(stock.RateLimited)
		}
	},

	preconditionFailed: func(_ *testing.T, a *attempt) { a.header.Set("If-Match", `"7"`) },

	stock.SKUReplaced:     func(_ *testing.T, a *attempt) { a.path += "?if_id=s0000000000000001" },
	stock.SettingsChanged: func(_ *testing.T, a *attempt) { a.body = `{"max_qty":77,"expected":{"max_qty":76}}` },
	stock.SKUIDRequired: func(t *testing.T, a *attempt) {
		a.send(t)
		a.s.sku("unused", `{"stock":1}`)
	},

	cursorExpired: func(_ *testing.T, a *attempt) { a.s.feed.Err = &feedreader.ExpiredError{Oldest: "7"} },
	clusterRestored: func(_ *testing.T, a *attempt) {
		a.s.feed.Err = &feedreader.RestoredError{LostAfter: map[uint32]uint64{2: 1841}}
	},

	stock.SKUNotFound: func(_ *testing.T, a *attempt) {
		a.header.Set("Queue-Ticket", ticketIn("cup", "bob", 0))
		a.path = strings.NewReplacer("/shoe", "/cup", "/unused", "/cup", "/boot", "/cup", "=shoe", "=cup", "/watch", "/watch?sku=cup").Replace(a.path)
		a.body = strings.Replace(a.body, "shoe", "cup", 1)
	},
	stock.VariantNotFound: func(_ *testing.T, a *attempt) {
		if a.op.body() == nil {
			a.path += "?variant=99"
			return
		}
		a.body = withField(a.body, "variant", `"99"`)
	},
	stock.OrderNotFound:  func(_ *testing.T, a *attempt) { a.path = strings.Replace(a.op.path, "{id}", "no-id", 1) },
	stock.OutcomeNotSeen: func(_ *testing.T, a *attempt) { a.path = strings.Replace(a.path, "first", "second", 1) },
	stock.Frozen:         func(t *testing.T, a *attempt) { freezeFor(t, a) },
	stock.IdempotencyKeyReused: func(t *testing.T, a *attempt) {
		if a.op.OperationID == "returnOrder" {
			a.confirm("p")
		}
		if first := a.send(t); first.status >= 300 {
			t.Fatalf("%d %s", first.status, first.body)
		}
		a.body = strings.NewReplacer("bob", "eve", `"qty":1`, `"qty":2`, `"delta":1`, `"delta":2`).Replace(a.body)
	},
	stock.StaleCount: func(_ *testing.T, a *attempt) { a.body = strings.Replace(a.body, "T12:", "T11:", 1) },
	stock.Fenced: func(_ *testing.T, a *attempt) {
		a.s.public("POST /v1/skus/shoe/outcomes/new/fence", "")
	},
	stock.NotStarted: func(_ *testing.T, a *attempt) {
		a.s.admin("PATCH /v1/skus/shoe", `{"opens_at":"2030-01-01T00:00:00Z"}`)
	},
	stock.Ended: func(_ *testing.T, a *attempt) {
		a.s.admin("PATCH /v1/skus/shoe", `{"closes_at":"2020-01-01T00:00:00Z"}`)
	},
	stock.QtyAboveMax: func(_ *testing.T, a *attempt) {
		a.body = `{"sku":"shoe","user":"bob","qty":6}`
	},
	stock.HoldAboveMax: func(_ *testing.T, a *attempt) {
		a.body = map[string]string{
			"placeOrder": `{"sku":"shoe","user":"bob","hold_ttl_ms":1001}`, "updateOrder": `{"expires_at":"2030-01-01T00:00:00Z"}`,
		}[a.op.OperationID]
	},
	stock.PaymentBoughtOrder: func(_ *testing.T, a *attempt) { a.confirm("p") },
	stock.PaymentRefused:     func(_ *testing.T, a *attempt) { a.refund("p") },
	stock.TooManyRefunds: func(_ *testing.T, a *attempt) {
		for i := range ledger.MaxOrderRefunds {
			a.refund(strings.Repeat("q", i+1))
		}
	},
	stock.LimitExceeded: func(_ *testing.T, a *attempt) { a.body = `{"sku":"shoe","user":"ann","qty":5}` },
	stock.SoldOut:       func(_ *testing.T, a *attempt) { a.limitStock(0, 0) },
	stock.SoldOutPending: func(_ *testing.T, a *attempt) {
		a.limitStock(0, 1)
	},
	stock.InsufficientStock: func(_ *testing.T, a *attempt) { a.limitStock(1, 0) },
	stock.EntriesWaiting: func(_ *testing.T, a *attempt) {
		a.s.want(a.s.admin("PATCH /v1/skus/shoe", `{"max_qty":9,"limit_per_user":9,"closes_at":"2030-01-01T00:00:00Z"}`), 200, "")
		a.s.place("waits", `{"sku":"shoe","user":"eve","qty":9,"waitlist":true}`)
	},
	stock.WaveSoldOut: func(_ *testing.T, a *attempt) {
		a.s.sku("presale", `{"stock":9,"max_qty":2,"waves":[{"name":"fans","after_ms":0,"cap":1}]}`)
		a.body = `{"sku":"presale","user":"bob","qty":2,"wave":"fans"}`
	},
	stock.DrawExpired:  func(_ *testing.T, a *attempt) { a.inject(stock.DrawExpired) },
	stock.OrderExpired: func(_ *testing.T, a *attempt) { a.s.clock.advance(time.Minute) },
	stock.InvalidState: func(_ *testing.T, a *attempt) {
		switch a.op.OperationID {
		case "readFeed":
			a.s.feed.Err = feed.ErrDisabled
		case "getDraw", "submitDraw":
			a.s.sku("plain", `{"stock":1}`)
			a.path = "/v1/skus/plain/draw"
		case "cancelOrder":
			a.confirm("p")
		case "updateOrder":
			a.s.clock.advance(time.Minute)
		case "confirmOrder":
			a.s.public("POST "+strings.Replace(a.path, "/confirm", "/cancel", 1), "")
		}
		a.s.cluster.Refuse = meta.Refusal{Code: meta.LastVoter, Text: "that is the last voter of shard 1", Hint: "add a node"}
	},
	stock.PriceChanged: func(_ *testing.T, a *attempt) {
		a.body = `{"sku":"shoe","user":"bob","unit_price":9,"expected_total":8}`
	},
	stock.Underpaid: func(_ *testing.T, a *attempt) {
		a.path = strings.Replace(a.op.path, "{id}", a.s.place("dear", `{"sku":"shoe","user":"bob","amount":9}`), 1)
		a.body = withField(a.body, "amount", "8")
	},
	stock.RevisionMismatch: func(_ *testing.T, a *attempt) { a.body = withField(a.body, "revision", "2") },
	stock.DuplicatePayment: func(_ *testing.T, a *attempt) { a.confirm("another") },
	stock.SKUInUse:         func(_ *testing.T, a *attempt) { a.path = "/v1/skus/shoe" },
	stock.SKUExists:        func(*testing.T, *attempt) {},
	batchTooLarge: func(_ *testing.T, a *attempt) {
		a.s.server.cfg.MaxBatchItems = 0
		if a.op.OperationID == "upsertSkus" {
			a.body = skuBatchOf(maxBatchSKUs + 1)
		}
		if a.op.name() == postAvailabilities {
			a.body = `{"skus":[` + strings.Repeat(`"shoe",`, maxAvailabilityBatch) + `"shoe"]}`
		}
	},
	nodeNotFound: func(_ *testing.T, a *attempt) {
		a.path, a.body = strings.Replace(a.path, "/n3", "/n9", 1), strings.Replace(a.body, "n2", "n9", 1)
	},
	shardNotFound:  func(_ *testing.T, a *attempt) { a.path = strings.Replace(a.path, "/1/", "/9/", 1) },
	changeNotFound: func(_ *testing.T, a *attempt) { a.path = strings.Replace(a.path, "/c1", "/c9", 1) },
	routeNotFound:  func(_ *testing.T, a *attempt) { a.path = "/debug/pprof/nonesuch" },
}

type unlistableCore struct {
	Core
	err error
}

func (l unlistableCore) SKUs(ctx context.Context, _ string, _ int, _ stock.SKUFilter) ([]stock.SKU, bool, error) {
	return nil, false, errors.Join(l.err, ctx.Err())
}

// confirm pays the attempt's order.
func (a *attempt) refund(payment string) {
	a.s.want(a.s.public("POST "+path.Dir(a.path)+"/refunds", `{"payment_id":"`+payment+`"}`), 200, "")
}

func (a *attempt) confirm(payment string) {
	order := a.path[:strings.LastIndex(a.path, "/")]
	a.s.want(a.s.public("POST "+order+"/confirm", `{"payment_id":"`+payment+`"}`), 200, "")
}

// limitStock makes the attempt need more units than are available.
func (a *attempt) limitStock(available, held int) {
	switch a.op.OperationID {
	case "adjustSku":
		a.body = `{"delta":-9,"reason":"r"}`
		return
	case "placeOrder":
		a.s.sku("rare", `{"stock":`+string(rune('0'+available+held))+`,"max_qty":2}`)
		a.body = `{"sku":"rare","user":"bob","qty":2}`
	default:
		// An open order holds no stock, so the stock can run out before payment.
		a.s.sku("rare", `{"stock":2,"max_qty":2,"mode":"on_payment"}`)
		id := a.s.place("rare", `{"sku":"rare","user":"bob","qty":2}`)
		a.path = strings.Replace(a.op.path, "{id}", id, 1)
		a.s.want(a.s.admin("POST /v1/skus/rare/adjustments", `{"delta":-`+string(rune('0'+2-available))+`,"reason":"r"}`, "Idempotency-Key: a"), 200, "")
	}
	if held > 0 {
		a.s.place("held", `{"sku":"rare","user":"eve"}`)
	}
}

// useUpReadTurns makes the attempt wait for a turn in vain.
func (a *attempt) useUpReadTurns() {
	for range halfOfProcessors() {
		a.s.server.readTurns.of(turnKey{route: a.op.name()}) <- struct{}{}
	}
	a.header.Set("Request-Timeout-Ms", "100")
}

// freezeFor freezes the SKU. Some operations fail only on a broken SKU, so their code is injected.
func freezeFor(t *testing.T, a *attempt) {
	t.Helper()
	switch a.op.OperationID {
	case "placeOrder":
	case "confirmOrder", "reportPayment":
		a.s.sku("later", `{"stock":2,"mode":"on_payment"}`)
		a.order("later", "open")
		a.s.want(a.s.admin("POST /v1/skus/later/freeze", ""), 200, "")
	default:
		a.inject(stock.Frozen)
		return
	}
	a.s.want(a.s.admin("POST /v1/skus/shoe/freeze", ""), 200, "")
}

// Every documented code can be provoked. checkContract ensures that no other code is returned.
func TestEveryDocumentedCode(t *testing.T) {
	longtest.SkipOutsideGate(t, "TestResponsesMatchGoldenFile provokes the same codes")
	racetest.Skip(t, "sequential requests")
	t.Parallel()
	documented := map[stock.Code]bool{methodNotAllowed: true}
	for _, op := range servedOperations(t) {
		for _, code := range op.codes() {
			documented[code] = true
			kind := problemTypeOf(code)
			t.Run(op.label()+"/"+kind.name, func(t *testing.T) {
				a := newAttempt(t, op)
				a.provoke(t, code)
				got := a.send(t)
				a.s.want(got, kind.status, kind.name)
				if err := spec().checkResponse(op.name(), got); err != nil {
					t.Error(err)
				}
			})
		}
	}
	for code := range numCodes {
		if !documented[knownCode(code)] {
			t.Errorf("no operation documents %s", problemTypeOf(code).name)
		}
	}
}

// This shows that the provokers, and not the attempts themselves, cause the problems.
func TestUnmodifiedAttemptsSucceed(t *testing.T) {
	for _, op := range servedOperations(t) {
		for _, length := range []string{"with its length", "in chunks"} {
			a := newAttempt(t, op)
			switch op.OperationID {
			case "returnOrder":
				a.confirm("p")
			case "markRefunded":
				a.confirm("first")
				a.s.want(a.s.public("POST "+strings.Replace(a.path, "/refunds", "/payments", 1), a.body), 200, "")
			case "createSku":
				a.path = "/v1/skus/cup"
			}
			if length == "in chunks" && op.body() != nil {
				a.change = func(r *http.Request) { r.ContentLength = -1 }
			}
			if got := a.send(t); got.status >= 300 {
				t.Errorf("%s, a body %s: %d %s", op.name(), length, got.status, got.body)
			}
		}
	}
}
