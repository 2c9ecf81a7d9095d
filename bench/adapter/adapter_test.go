package adapter

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"unicode/utf8"

	"go.uber.org/goleak"

	"holdfast/bench/benchtest"
	"holdfast/bench/sale"
	"holdfast/internal/testkit/waittest"
)

func TestMain(m *testing.M) {
	waittest.Overlap(3) // the tests mostly wait for elections and databases
	goleak.VerifyTestMain(m)
}

func openNodes(t *testing.T, nodes int, via string) *Processes {
	opts := Options{Program: benchtest.Program(t), Dir: benchtest.EmptyAfterTest(t), Nodes: nodes, Via: via, ServeFlags: benchtest.SmallLog}
	target, err := OpenProcesses(waittest.Context(t), opts)
	benchtest.CloseAfterTest(t, target, err)
	return target
}

// auditedSale is a logged sale on a Holdfast target.
type auditedSale struct {
	*testing.T
	target Target
	log    *sale.Log
	skus   []string
	placed int
}

func newSale(t *testing.T, target Target, skus ...sale.SKU) *auditedSale {
	s := &auditedSale{T: t, target: target, log: sale.NewLog(1)}
	s.log.AddSKUs(skus...)
	for _, sku := range skus {
		s.skus = append(s.skus, sku.Name)
	}
	if err := target.Create(t.Context(), skus); err != nil {
		t.Fatal(err)
	}
	return s
}

// sell spreads one batch over the SKUs. It retries, because a leader can change at any time.
func (s *auditedSale) sell(n int) ([]sale.Order, []sale.Reply) {
	orders, replies := make([]sale.Order, n), make([]sale.Reply, n)
	for i := range orders {
		s.placed++
		orders[i] = sale.Order{Key: fmt.Sprint("k", s.placed), User: fmt.Sprint("<user> ", s.placed), SKU: s.skus[i%len(s.skus)], Qty: 1}
	}
	waittest.Until(s, "all orders are decided", func() bool {
		s.target.Place(s.Context(), orders, replies)
		return !slices.ContainsFunc(replies, undecided)
	})
	s.log.PlacedBatch(orders, replies)
	return orders, replies
}

func undecided(r sale.Reply) bool { return r.Status == sale.Failed || r.Status == sale.Unknown }

func (s *auditedSale) audit(orders int64) {
	s.Helper()
	v, err := Audit(waittest.Context(s), s.target, s.log, s.skus)
	if err != nil || v.Err() != nil || v.Unresolved != 0 || v.Checked != orders || v.Sources[1].Orders != orders {
		s.Fatalf("want %d orders; got %+v, %v", orders, v, err)
	}
}

// testAllRequests exercises every request of a Holdfast target.
func testAllRequests(t *testing.T, target Target, update func(context.Context, sale.Update) sale.Reply) {
	ctx := waittest.Context(t)
	hat, shoe := sale.SKU{Name: `a hat/"ü"`, Stock: 1000}, sale.SKU{Name: "shoe", Stock: 5, LimitPerUser: 1, Hot: true}
	s := newSale(t, target, hat, shoe)
	s.sell(1)
	orders, replies := s.sell(12)
	if !slices.Contains(replies, Refused("sold_out_pending")) {
		t.Fatalf("%+v", replies)
	}
	if c, err := target.Counters(ctx, hat.Name); err != nil || c != (sale.Counters{Stock: 1000, Available: 993, Held: 7}) {
		t.Fatalf("%+v, %v", c, err)
	}
	if _, err := target.Counters(ctx, "coat"); err == nil {
		t.Error("a missing SKU has counters")
	}
	if err := target.Create(ctx, []sale.SKU{shoe}); !errors.Is(err, errSKUExists) {
		t.Errorf("second Create: %v", err)
	}
	coat := sale.SKU{Name: "raincoat", Stock: 3}
	if err := errors.Join(target.Create(ctx, []sale.SKU{coat}), target.Create(ctx, []sale.SKU{coat})); err != nil {
		t.Errorf("an identical SKU without orders: %v", err)
	}
	if err := target.Create(ctx, []sale.SKU{{Name: coat.Name, Stock: 3, LimitPerUser: 1}}); !errors.Is(err, errSKUExists) {
		t.Errorf("a SKU with other settings: %v", err)
	}
	for _, c := range []struct {
		order int
		step  sale.Step
		want  sale.Status
	}{{0, sale.Pay, sale.Accepted}, {0, sale.Return, sale.Accepted}, {0, sale.Cancel, sale.Refused}, {2, sale.Cancel, sale.Accepted}} {
		u := sale.Update{Order: orders[c.order], ID: replies[c.order].ID, Step: c.step, Payment: "pay"}
		var r sale.Reply
		waittest.Until(t, "the update is decided", func() bool {
			r = update(ctx, u)
			return !undecided(r)
		})
		s.log.Updated(u, r.Status)
		if r.Status != c.want {
			t.Fatalf("%+v: %+v", u, r)
		}
	}

	// The audit resolves two lost replies: one order was executed, the other was not.
	lost := []sale.Order{{Key: "x", SKU: hat.Name, User: "x", Qty: 3}, {Key: "y", SKU: hat.Name, User: "y", Qty: 1}}
	target.Place(ctx, lost[:1], replies[:1])
	s.log.PlacedBatch(lost, make([]sale.Reply, 2))
	s.audit(13)
	target.Place(ctx, lost[1:], replies[:1])
	if replies[0] != Refused("fenced") {
		t.Errorf("fenced order: %+v", replies[0])
	}
}

func TestOrdersFollowLeaderHintsToListedNodes(t *testing.T) {
	var hint atomic.Value
	var addrs []string
	for _, id := range []string{"a", "b"} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Holdfast-Leader", hint.Load().(string))
			w.WriteHeader(http.StatusCreated)
			fmt.Fprintf(w, `{"id":%q}`, id)
		}))
		defer server.Close()
		addrs = append(addrs, server.URL)
	}
	target, err := newHTTP(addrs, Options{Connections: 1})
	benchtest.CloseAfterTest(t, target, err)
	got, replies := "", make([]sale.Reply, 1)
	for _, leader := range []string{strings.TrimPrefix(addrs[0], "http://"), "stranger:1"} {
		hint.Store(leader)
		for range 3 {
			target.Place(t.Context(), make([]sale.Order, 1), replies)
			got += replies[0].ID
		}
	}
	if got != "baa"+"aab" {
		t.Errorf("orders went to %s", got)
	}
}

func TestRefusalsAreSpreadOverLiveVoters(t *testing.T) {
	t.Parallel()
	var soldOut atomic.Bool
	var addrs []string
	served := make(chan string, 1)
	for _, id := range []string{"a", "b", "c"} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			served <- id
			w.Header().Set("Holdfast-Leader", strings.TrimPrefix(addrs[0], "http://"))
			if soldOut.Load() {
				w.Header().Set("Holdfast-Voters", strings.ReplaceAll(strings.Join(addrs, ","), "http://", ""))
				w.WriteHeader(http.StatusConflict)
			} else {
				w.WriteHeader(http.StatusCreated)
			}
			fmt.Fprint(w, `{"id":"1","code":"sold_out"}`)
		}))
		defer server.Close()
		addrs = append(addrs, server.URL)
	}
	target, err := newHTTP(addrs, Options{})
	benchtest.CloseAfterTest(t, target, err)
	expect := func(want string) {
		t.Helper()
		got := ""
		for range want {
			target.Place(t.Context(), make([]sale.Order, 1), make([]sale.Reply, 1))
			if len(served) > 0 {
				got += <-served
			}
		}
		if got != want {
			t.Fatalf("orders went to %s, want %s", got, want)
		}
	}
	soldOut.Store(true)
	expect("bbca")
	target.pools[1].dial = func(context.Context, string, string) (net.Conn, error) { return nil, net.ErrClosed }
	expect("caca")
	soldOut.Store(false)
	expect("caaa")
}

func TestClientSalePassesAudit(t *testing.T) {
	t.Parallel()
	target := openNodes(t, 1, ViaClient)
	testAllRequests(t, target, target.Update)
}

func TestHTTPSalePassesAudit(t *testing.T) {
	t.Parallel()
	nodes := openNodes(t, 1, ViaHTTP)
	n := nodes.Nodes[0]
	target, err := OpenHTTP(t.Context(), []string{"http://" + n.HTTP(), "http://" + n.HTTP() + "/"}, Options{
		AdminAddr: "127.0.0.1:1," + n.Admin(), APIKey: nodes.APIKey, Storage: filepath.Join(n.DataDir, "orders.db"), Connections: 1,
	})
	benchtest.CloseAfterTest(t, target, err)
	if a := target.About(); a.Nodes != 1 || a.Sink != "sqlite" || a.Durability != "fsync on 1 of 1 replicas" {
		t.Fatalf("%+v", a)
	}
	testAllRequests(t, target, target.Update)
}

func TestSaleAndFencesSurviveTheFirstNode(t *testing.T) {
	t.Parallel()
	target := openNodes(t, 3, ViaHTTP)
	var skus []sale.SKU
	for i := range 12 {
		skus = append(skus, sale.SKU{Name: fmt.Sprint("sku-", i), Stock: 1000})
	}
	s := newSale(t, target, skus...)
	s.sell(600)
	target.Nodes[0].Kill()
	s.sell(600)
	if r, err := target.Resolve(waittest.Context(t), sale.Order{SKU: "sku-0", Key: "unsent"}); r != Fenced {
		t.Errorf("%+v, %v", r, err)
	}
	benchtest.Must(t, target.Nodes[0].Start(waittest.Context(t)))
	benchtest.Must(t, target.WaitForReplicas(waittest.Context(t)))
	s.sell(600)
	s.audit(1800)
}

func TestUnreachableListenerMeansNotExecuted(t *testing.T) {
	addrs := []string{"http://127.0.0.1:1"}
	target, err := newHTTP(addrs, Options{})
	benchtest.CloseAfterTest(t, target, err)
	replies := make([]sale.Reply, 3)
	target.Place(t.Context(), make([]sale.Order, 3), replies)
	if replies[2] != Failed("not_sent") {
		t.Errorf("%+v", replies)
	}
	if _, err := OpenHTTP(t.Context(), addrs, Options{AdminAddr: addrs[0]}); err == nil {
		t.Error("opened an unreachable cluster")
	}
}

func TestResponsesAreClassified(t *testing.T) {
	type reply struct {
		status int
		body   string
	}
	var next atomic.Pointer[reply]
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		re := next.Load()
		if re.status == 0 {
			panic(http.ErrAbortHandler)
		}
		w.WriteHeader(re.status)
		_, _ = w.Write([]byte(re.body))
	}))
	defer server.Close()
	target, err := newHTTP([]string{server.URL}, Options{Connections: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer target.Close()
	problem := func(code string) string {
		return fmt.Sprintf(`{"type":"urn:x","code":%q,"detail":"a \"b\" {[","x":[1,{"y":2}]}`, code)
	}
	item := func(status int, code string) string {
		return fmt.Sprintf(`{"status":%d,"problem":%s}`, status, problem(code))
	}
	for name, c := range map[string]struct {
		status int
		body   string
		orders int
		want   sale.Reply
	}{
		"accepted":                  {201, `{"id":"abc","sku":"s"}`, 1, sale.Reply{Status: sale.Accepted, ID: "abc"}},
		"chunked":                   {201, `{"id":"abc"}` + strings.Repeat(" ", 8192), 1, sale.Reply{Status: sale.Accepted, ID: "abc"}},
		"accepted without an id":    {201, `{"sku":"s"}`, 1, Unknown("unreadable")},
		"cut off":                   {201, `{"id":"abc","sku":"s`, 1, Unknown("unreadable")},
		"refused":                   {409, problem("sold_out"), 1, Refused("sold_out")},
		"overloaded":                {503, problem("overloaded"), 1, Failed("overloaded")},
		"unknown":                   {504, problem("outcome_unknown"), 1, Unknown("outcome_unknown")},
		"a bug":                     {500, problem("internal"), 1, Unknown("internal")},
		"a proxy's 503":             {503, `{}`, 1, sale.Reply{Status: sale.Unknown}},
		"a proxy's page":            {502, `<html>`, 1, Unknown("unreadable")},
		"no answer":                 {0, ``, 1, Unknown("no_answer")},
		"a batch":                   {200, `{"results":[` + item(409, "sold_out") + ` , ` + item(503, "no_leader") + `]}`, 2, Failed("no_leader")},
		"a batch with escapes":      {200, `{"results":[{"order":{"sku":"\"","id":"\u0061"},"status":201},{"status":201,"order":{"sku":"}\\","id":"b"}}]}`, 2, sale.Reply{Status: sale.Accepted, ID: "b"}},
		"a batch that is too short": {200, `{"results":[` + item(409, "sold_out") + `]}`, 2, Unknown("unreadable")},
		"a batch that is too long":  {200, `{"results":[` + item(409, "a") + `,` + item(409, "a") + `,` + item(409, "a") + `]}`, 2, Unknown("unreadable")},
		"a batch, refused":          {413, problem("too_large"), 2, Refused("too_large")},
		"a batch, not admitted":     {503, problem("draining"), 2, Failed("draining")},
		"a batch without an answer": {0, ``, 2, Unknown("no_answer")},
	} {
		next.Store(&reply{c.status, c.body})
		replies := make([]sale.Reply, c.orders)
		target.Place(context.Background(), make([]sale.Order, c.orders), replies)
		if got := replies[c.orders-1]; got != c.want {
			t.Errorf("%s: %+v, want %+v", name, got, c.want)
		}
	}
}

func FuzzParseResponse(f *testing.F) {
	for _, seed := range []string{
		`{"id":"abc","n":1.5e3,"o":{"id":"no","a":[true,null,"]"]}}`, `{}`, ` { "code" : "\u0061\"" } `, `{"id":"a"}x`, `{"id"`, `{"id":1}`, `[]`, `{"a":}`,
	} {
		f.Add([]byte(seed))
	}
	escapedName := regexp.MustCompile(`\\u006[3459fF]`)
	f.Fuzz(func(t *testing.T, body []byte) {
		// The scanner does not repair invalid UTF-8 or unescape member names.
		supported := utf8.Valid(body) && !escapedName.Match(body)
		var members map[string]json.RawMessage
		if json.Unmarshal(body, &members) != nil || !supported {
			_ = (&orderResponse{status: 409}).parse(body)
			return
		}
		var id, code string
		_ = json.Unmarshal(members["id"], &id)
		_ = json.Unmarshal(members["code"], &code)
		got := orderResponse{status: 409}
		if err := got.parse(body); members != nil && (err != nil || string(got.id) != id || string(got.code) != code) {
			t.Fatalf("%s: id %q, code %q, %v", body, got.id, got.code, err)
		}
	})
}

func BenchmarkParseBatch(b *testing.B) {
	const orders = 1000
	body := []byte(`{"results":[`)
	for i := range orders {
		if i > 0 {
			body = append(body, ',')
		}
		body = fmt.Appendf(body, `{"status":201,"order":{"id":"hmmk7m2q11%d","sku":"sneaker","user":"bob","qty":1,"state":"held","mode":"hold",`+
			`"expires_at":"2026-11-11T11:21:11.000Z","created_at":"2026-11-11T11:11:11.000Z","updated_at":"2026-11-11T11:11:11.000Z","as_of_index":8}}`, i)
	}
	body = append(body, `]}`...)
	replies := make([]sale.Reply, orders)
	for name, parse := range map[string]func() error{
		"by=scanner": func() error { return parseBatch(body, replies) },
		"by=encoding_json": func() error {
			var response struct {
				Results []struct {
					Status         int
					Order, Problem struct{ ID, Code string }
				}
			}
			return json.Unmarshal(body, &response)
		},
	} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				if err := parse(); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/orders, "ns/order")
		})
	}
}
