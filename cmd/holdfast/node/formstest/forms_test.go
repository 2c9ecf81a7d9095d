package formstest

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"database/sql"
	"errors"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"reflect"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"holdfast/api"
	"holdfast/api/apitest"
	"holdfast/client"
	"holdfast/cluster/meta"
	"holdfast/internal/testkit/waittest"
	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/storage"
)

// TestNoFormForgetsAField follows an order through its forms. Each step starts from a value with
// all fields set, so a failure names the form and the field. A form that omits a field on purpose
// lists it in a call of without, with the reason.
func TestNoFormForgetsAField(t *testing.T) {
	t.Run("request", testRequest)
	t.Run("priced request", testPricedRequest)
	t.Run("invalid text", testInvalidText)
	t.Run("log", testLog)
	t.Run("row", testRow)
	t.Run("reused key", testReusedKey)
	t.Run("entry", testEntry)
	t.Run("snapshot", testSnapshot)
	t.Run("hash", testHash)
	t.Run("forwarded outcome", testForwardedOutcome)
	t.Run("response", testResponse)
	t.Run("SQL", testSQL)
}

func testRequest(t *testing.T) {
	sent := filled[client.NewOrder]()
	sent.Ticket = ""      // only a signed ticket passes; TestGroupedOrdersKeepAllFields covers it
	sent.Priority = false // a header, which prevents grouping
	// These exclude Amount. See testPricedRequest.
	sent.UnitPrice = nil
	sent.Shop = ""
	sent.ExpectedTotal = nil
	withRef := *sent
	sent.Ref = ""
	picked := *sent
	picked.Variant, picked.AnyOf = "", []string{"stalls", "balcony"}
	for _, order := range []*client.NewOrder{&withRef, &picked} { // These need a line.
		for _, e := range placeAloneAndGrouped(t, order, filled[stock.Order]()) {
			line := fieldsOf(&e.command.Options.Lines[0]).without("SKU", "Optional", "Had", "HadAmount").
				without("Kind", "Discounts") // promotions determine them
			mustKeep(t, "the line from "+e.path, line, fieldsOf(order))
		}
	}
	for _, e := range placeAloneAndGrouped(t, sent, filled[stock.Order]()) {
		want := fieldsOf(sent).without("Ticket", "Priority", "Lines", "Ref", "AnyOf").
			without("UnitPrice", "Shop", "Tags", "Codes", "Exclude", "ExpectedTotal")
		mustKeep(t, "ledger.Place from "+e.path, want, fieldsOf(&e.command))
		got := fieldsOf(&e.command).without("Ticket", "Lines", "Request").without(fieldsOf(&ledger.Meta{}).names()...)
		mustSet(t, "a request to "+e.path, got)
	}
}

func testPricedRequest(t *testing.T) {
	sent := &client.NewOrder{SKU: "shoe", User: "ann", Qty: 2, UnitPrice: new(int64(7)), ExpectedTotal: new(int64(14))}
	for _, e := range placeAloneAndGrouped(t, sent, filled[stock.Order]()) {
		mustKeep(t, "the line from "+e.path, fields{"UnitPrice": "7", "Amount": "14"}, fieldsOf(&e.command.Options.Lines[0]))
	}
}

func testInvalidText(t *testing.T) {
	released := make(chan struct{})
	close(released)
	c := newClient(t, &heldTransport{handler: newAPI(t, nil), release: released})
	// The API checks the signature of a ticket instead of its text.
	for _, name := range fieldsOf(&client.NewOrder{}).without("Ticket").names() {
		order := client.NewOrder{SKU: "shoe", User: "ann"}
		field := reflect.ValueOf(&order).Elem().FieldByName(name)
		if field.Kind() != reflect.String {
			continue
		}
		if name == "Shop" {
			order.UnitPrice = new(int64(1))
		}
		field.SetString("\xff")
		if _, err := c.PlaceOrder(t.Context(), "key", order); !errors.Is(err, client.ErrNotUTF8) {
			t.Errorf("the client sends a %s that is not UTF-8: %v", name, err)
		}
		field.SetString("\x00")
		if _, err := c.PlaceOrder(t.Context(), "key", order); client.CodeOf(err) != "invalid_value" {
			t.Errorf("the API does not check the text of %s: %v", name, err)
		}
	}
}

func testLog(t *testing.T) {
	c := filled[ledger.Place]()
	w := ledger.NewProposalWriter(ledger.MaxProposalBytes)
	w.Reset(ledger.Header{Term: 1})
	must(t, w.Add(c))
	p, err := ledger.DecodeProposal(w.Seal(1))
	must(t, err)
	want := fieldsOf(c).without("Admin") // only admission reads it
	mustKeep(t, "the log entry", want, fieldsOf(p.Commands[0]))
}

func testRow(t *testing.T) {
	c := newPlace()
	s := newShard(t, c.SKU)
	reply := s.apply(c).Order
	mustKeep(t, "the first reply", storedFields(c), fieldsOf(reply))
	mustKeep(t, "the row", storedFields(c), fieldsOf(&ordersOf(s.book)[0]))
	mustKeep(t, "the replayed reply", fieldsOf(reply), fieldsOf(s.apply(c).Order))

	seen := fields{}
	for _, o := range ordersOf(endOrdersInEveryWay(t)) {
		for name, value := range fieldsOf(&o) {
			seen[name] = cmp.Or(seen[name], value)
		}
	}
	mustSet(t, "the view of a row", seen)
}

func testReusedKey(t *testing.T) {
	c := newPlace()
	s := newShard(t, c.SKU)
	s.apply(c)
	compared := storedFields(c).without("SKU", "Caller", "Key") // these identify the order
	for _, name := range compared.names() {
		out := s.try(changed(c, name))
		if out.Code != stock.IdempotencyKeyReused {
			t.Errorf("a retry with another %s is not refused", name)
		} else if d := out.Detail.Differs; len(d) != 1 || !sameName(d[0], name) {
			t.Errorf("a retry with another %s differs in %q", name, d)
		}
	}
}

// testEntry repeats the tests of the row, the key and the hash for the fields that need a ranked
// SKU with waves.
func testEntry(t *testing.T) {
	enter := func(options ledger.PlaceOptions) (*shard, *ledger.Place) {
		s := newShard(t, "shoe")
		c := s.createRanked(options)
		want := fieldsOf(&options).without("Waitlist", "Lines", "Request")
		mustKeep(t, "the first reply", want, fieldsOf(s.apply(c).Order))
		mustKeep(t, "the replayed reply", want, fieldsOf(s.apply(c).Order))
		mustKeep(t, "the row", want, fieldsOf(&ordersOf(s.book)[0]))
		return s, c
	}
	for name, options := range map[string]ledger.PlaceOptions{"score": {Score: 8, Wave: "near"}, "wave": {Score: 7, Wave: "far"}} {
		first, _ := enter(ledger.PlaceOptions{Score: 7, Wave: "near"})
		second, c := enter(options)
		if first.book.Hash() == second.book.Hash() {
			t.Errorf("the state hash ignores %s", name)
		}
		if out := first.try(c); out.Code != stock.IdempotencyKeyReused || !slices.Equal(out.Detail.Differs, []string{name}) {
			t.Errorf("a retry with another %s gets %v %+v", name, out.Code, out.Detail)
		}
	}
}

func testSnapshot(t *testing.T) {
	book := endOrdersInEveryWay(t)
	var snapshot bytes.Buffer
	_, err := book.Cut().WriteTo(&snapshot)
	must(t, err)
	restored, err := ledger.ReadSnapshot(&snapshot)
	must(t, err) // a hash mismatch means that the snapshot loses a field that the hash covers
	got := ordersOf(restored)
	for i, want := range ordersOf(book) {
		mustKeep(t, "the snapshot", fieldsOf(&want), fieldsOf(&got[i]))
	}
}

func testHash(t *testing.T) {
	hashAfter := func(c *ledger.Place) uint64 {
		s := newShard(t, c.SKU)
		s.apply(c)
		return s.book.Hash()
	}
	c := newPlace()
	for _, name := range storedFields(c).names() {
		if hashAfter(c) == hashAfter(changed(c, name)) {
			t.Errorf("the state hash ignores %s", name)
		}
	}
}

func testForwardedOutcome(t *testing.T) {
	sent := stock.Outcome{Code: stock.OK, Order: filled[stock.Order]()}
	sent.Order.Cart = filledCart()
	encoder := stock.NewEncoder(nil)
	encoder.Outcome(&sent)
	must(t, encoder.End())
	var got stock.Outcome
	decoder := stock.NewDecoder(encoder.Bytes())
	decoder.Outcome(&got)
	must(t, decoder.End())
	mustKeep(t, "the forwarded outcome", fieldsOf(sent.Order), fieldsOf(got.Order))
}

func testResponse(t *testing.T) {
	paid := filled[stock.Order]()
	// The client has a faster decoder for the new orders of a batch.
	unpaid := filled[stock.Order]()
	unpaid.PaymentID, unpaid.ReturnedQty = "", 0
	for _, o := range []*stock.Order{paid, unpaid} {
		for _, e := range placeAloneAndGrouped(t, &client.NewOrder{SKU: "shoe", User: "ann"}, o) {
			want := fieldsOf(o).renamed("Version", "AsOfIndex")
			want.without("Caller", "Key") // the caller has sent them
			want.without("Cart")          // a single order has none
			want.without("Scored")        // decides whether the score is shown
			want.without("Waived")        // only SQL has it
			// Only SQL has the time of each state.
			want.without("ConfirmedAt", "CancelledAt", "ExpiredAt", "ReturnedAt")
			mustKeep(t, "client.Order from "+e.path, want, fieldsOf(&e.result))
			if o == paid {
				got := fieldsOf(&e.result).without("Ref", "Dropped").
					without("RefundAmount") // only a return has one
				mustSet(t, "the response of "+e.path, got)
			}
		}
	}
}

// filledCart returns a cart with one line, whose quantities are consistent.
func filledCart() *stock.Cart {
	line := filled[stock.Line]()
	line.Qty, line.Discarded = line.Discarded, line.Qty
	line.Kind = stock.KindGoods
	line.Discounts = stock.DiscountsOf([]stock.Discount{{Promotion: "p", Amount: 3}})
	return &stock.Cart{Revision: 2, Contents: stock.Contents{Lines: []stock.Line{*line}}}
}

// flush returns the path of a SQLite file with one order.
func flush(t *testing.T, o *stock.Order) string {
	path := filepath.Join(t.TempDir(), "orders.db")
	flusher, err := storage.Open(storage.Config{
		Path: path, ClusterID: "cluster", Term: func(uint32) uint64 { return 1 },
		Shards: []storage.ShardConfig{{ID: 1, Source: oneOrder{o}, Partitions: []stock.Partition{o.ID.Partition}}},
	})
	must(t, err)
	must(t, flusher.Close(waittest.Context(t)))
	return path
}

func testSQL(t *testing.T) {
	o := filled[stock.Order]()
	want := fieldsOf(o).renamed("User", "user_id").renamed("Key", "idempotency_key").renamed("Caller", "owner").
		without("UpdatedAt"). // each state has its own time instead
		without("Scored").    // decides whether the score is NULL
		renamed("Waived", "waived_amount").
		without("Cart") // see below
	mustKeep(t, "the table orders", want, selectRow(t, flush(t, o), "orders"))

	o.Cart = filledCart()
	want = fieldsOf(&o.Cart.Lines[0]).renamed("Returned", "returned_qty").
		without("Number").   // only the tables below the view have it
		without("Discarded") // matters only to the counters
	want["Kind"] = "goods"
	want["Discounts"] = `[{"promotion":"p","amount":3}]`
	mustKeep(t, "order_lines of one line", want, selectRow(t, flush(t, o), "order_lines"))
	o.Cart.Lines = slices.Repeat(o.Cart.Lines, 2)
	mustKeep(t, "order_lines of two lines", want, selectRow(t, flush(t, o), "order_lines"))
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newPlace returns an order that a new shard accepts.
func newPlace() *ledger.Place {
	c := filled[ledger.Place]()
	c.Meta = ledger.Meta{Caller: c.Caller, Key: c.Key}
	c.Ticket = nil
	c.Options = nil
	return c
}

// storedFields returns the fields of c that become fields of the order.
func storedFields(c *ledger.Place) fields {
	return fieldsOf(c).
		without("Deadline", "Retry", "Admin", "Ticket").      // these belong to one attempt
		without(fieldsOf(&ledger.PlaceOptions{}).names()...). // see testEntry
		without("HoldTTLMS")                                  // becomes ExpiresAt
}

const rankedSKU = "job"

// shard is a book with one SKU, and with rankedSKU after createRanked.
type shard struct {
	t    *testing.T
	book *ledger.Book
	now  stock.Time
}

func newShard(t *testing.T, sku string) *shard {
	s := &shard{t: t, book: ledger.NewBook(), now: 1_800_000_000_000}
	partitions := slices.Compact(slices.Sorted(slices.Values([]stock.Partition{stock.PartitionOf(sku), stock.PartitionOf(rankedSKU), stock.PartitionOf("invoiced")})))
	s.apply(&ledger.Init{Partitions: partitions, Settings: stock.DefaultSettings()})
	spec := stock.Spec{SKU: sku, Mode: stock.ModeHold, HoldTTLMS: 1000, MaxQty: 1000}
	s.apply(&ledger.Create{Meta: ledger.Meta{Key: "create"}, Spec: spec, Variants: []stock.VariantSpec{
		{Name: newPlace().Variant, Stock: 10_000}, {Name: changed(newPlace(), "Variant").Variant, Stock: 10_000},
	}})
	return s
}

// createRanked adds a SKU with one unit that is drawn and closed in a second. It returns an entry.
func (s *shard) createRanked(options ledger.PlaceOptions) *ledger.Place {
	end := s.now.Add(1000)
	s.apply(&ledger.Create{Meta: ledger.Meta{Key: "ranked"}, Seed: stock.Hash{1}, Spec: stock.Spec{
		SKU: rankedSKU, Stock: 1, Mode: stock.ModeHold, HoldTTLMS: 1000, MaxQty: 1, LimitPerUser: 1,
		Allocation: stock.AllocationScore, DrawAt: end, ClosesAt: end,
		Waves: stock.WavesOf(stock.Wave{Name: "near", Relative: true, Incentive: 5}, stock.Wave{Name: "far", Relative: true, Incentive: 5}),
	}})
	return &ledger.Place{Meta: ledger.Meta{Key: "entry"}, SKU: rankedSKU, User: "ann", Qty: 1, Options: &options}
}

func (s *shard) try(c ledger.Command) stock.Outcome {
	return s.book.Apply(s.book.Begin(ledger.Header{Clock: s.now}, s.book.Index()+1), c)
}

func (s *shard) apply(c ledger.Command) stock.Outcome {
	s.t.Helper()
	out := s.try(c)
	if out.Code != stock.OK {
		s.t.Fatalf("%T is refused: %v %+v", c, out.Code, out.Detail)
	}
	return out
}

func ordersOf(b *ledger.Book) (orders []stock.Order) {
	b.Each(func(l *ledger.Ledger) { orders = append(orders, l.Orders()...) })
	return orders
}

// endOrdersInEveryWay returns a book in which each field of stock.Order is set in some order. A
// field that a later command sets needs that command here.
func endOrdersInEveryWay(t *testing.T) *ledger.Book {
	c := newPlace()
	s := newShard(t, c.SKU)
	meta := func(key string) ledger.Meta { return ledger.Meta{Caller: c.Caller, Key: key} }
	place := func(key string) stock.OrderID {
		c.Meta = meta(key)
		return s.apply(c).Order.ID
	}
	returned := place("returned")
	s.apply(&ledger.Confirm{Meta: meta("confirm"), Order: returned, PaymentID: "payment", Amount: c.Amount})
	s.apply(&ledger.Return{Meta: meta("return"), Order: returned})
	s.apply(&ledger.Cancel{Meta: meta("cancel"), Order: place("cancelled")})
	lowered := place("expired")
	line := stock.WantedPart{Address: stock.Address{SKU: c.SKU, Number: lowered.SKU}, Lines: []stock.Wanted{{Variant: c.Variant, Qty: 1}}}
	s.apply(&ledger.BeginChange{
		Meta: meta("change"), Order: lowered, Revision: 1, Plan: ledger.Plan{Parts: []stock.WantedPart{line}},
	})
	s.now = s.now.Add(c.HoldTTLMS)
	s.apply(&ledger.Expire{SKU: c.SKU})

	entry := s.createRanked(ledger.PlaceOptions{Score: 7, Wave: "near"})
	for _, user := range []string{"ann", "bob"} { // One wins, and the other loses.
		entry.Key, entry.User = user, user
		s.apply(entry)
	}
	s.now = s.now.Add(1000)
	s.apply(&ledger.Expire{SKU: rankedSKU})

	s.apply(&ledger.Create{Meta: meta("invoiced"), Spec: stock.Spec{SKU: "invoiced", Stock: 2, MaxQty: 2, HoldTTLMS: 1, Mode: stock.ModeOnOrder}})
	invoiced := s.apply(&ledger.Place{Meta: meta("k"), SKU: "invoiced", User: "ann", Qty: 2, Amount: stock.AmountOf(10)}).Order.ID
	s.apply(&ledger.Return{Meta: meta("return"), Order: invoiced, Qty: 1})
	s.apply(&ledger.Confirm{Meta: meta("confirm"), Order: invoiced, PaymentID: "payment"})
	return s.book
}

// exchange is what the core and the client received for one order.
type exchange struct {
	path    string // also the idempotency key
	command ledger.Place
	result  client.Order
}

// placeAloneAndGrouped sends an order twice through the real client and API, to a core that replies
// with the given order. The second call starts while the first is in flight, so it is grouped.
func placeAloneAndGrouped(t *testing.T, sent *client.NewOrder, reply *stock.Order) []*exchange {
	exchanges := []*exchange{{path: "/v1/orders"}, {path: "/v1/orders:batch"}}
	handler := newAPI(t, func(_ context.Context, r ledger.Request) stock.Outcome {
		c := r.(*ledger.Place)
		exchanges[slices.IndexFunc(exchanges, func(e *exchange) bool { return e.path == c.Key })].command = *c
		return stock.Outcome{Code: stock.OK, Order: reply}
	})
	synctest.Test(t, func(t *testing.T) {
		transport := &heldTransport{handler: handler, release: make(chan struct{})}
		c := newClient(t, transport)
		var calls sync.WaitGroup
		for _, e := range exchanges {
			calls.Go(func() {
				placed, err := c.PlaceOrder(t.Context(), e.path, *sent)
				if err != nil {
					t.Errorf("%s: %v", e.path, err)
				}
				e.result = placed.Order
			})
			synctest.Wait()
		}
		close(transport.release)
		calls.Wait()
		if !slices.Equal(transport.paths, []string{exchanges[0].path, exchanges[1].path}) {
			t.Errorf("the client sent %q, want a single order and a batch", transport.paths)
		}
	})
	return exchanges
}

// newAPI returns the public listener's handler. Its core has no SKUs; reply, if set, replaces it.
func newAPI(t *testing.T, reply func(context.Context, ledger.Request) stock.Outcome) http.Handler {
	core := apitest.NewCore(func() stock.Time { return 1 })
	core.Before = reply
	cluster := apitest.NewCluster(func() meta.Timestamp { return meta.Timestamp{} })
	server, err := api.New(api.Config{Core: core, Cluster: cluster, Ready: func() []api.Check { return nil }})
	must(t, err)
	return server.Public()
}

func newClient(t *testing.T, transport http.RoundTripper) *client.Client {
	c, err := client.New(client.Config{Addr: "localhost:80", HTTP: &http.Client{Transport: transport}})
	must(t, err)
	return c
}

// heldTransport passes requests to a handler once release is closed, one at a time.
type heldTransport struct {
	handler http.Handler
	release chan struct{}

	mu    sync.Mutex // guards paths
	paths []string
}

func (h *heldTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	<-h.release
	h.mu.Lock()
	defer h.mu.Unlock()
	h.paths = append(h.paths, r.URL.Path)
	// Parsing the request gives its headers their canonical names.
	var wire bytes.Buffer
	if err := r.Write(&wire); err != nil {
		return nil, err
	}
	received, err := http.ReadRequest(bufio.NewReader(&wire))
	if err != nil {
		return nil, err
	}
	w := httptest.NewRecorder()
	h.handler.ServeHTTP(w, received)
	return w.Result(), nil
}

// oneOrder is a storage.Source whose only change is one order.
type oneOrder struct{ order *stock.Order }

func (s oneOrder) Changes(_ context.Context, since uint64, limit int) (stock.Changes, error) {
	changes := stock.Changes{UpTo: s.order.Version}
	if since < changes.UpTo && limit > 0 {
		changes.Orders = []stock.Order{*s.order}
	}
	return changes, nil
}

func (oneOrder) Flushed(uint64) {}

func (oneOrder) Progress() stock.Progress { return stock.Progress{} }

func (oneOrder) Evicted(context.Context) (uint64, error) { return 0, nil }

func (s oneOrder) History(context.Context) (mark, index uint64, known bool, err error) {
	return 0, s.order.Version, true, nil
}

// selectRow returns the columns of the first row of a table in a SQLite file.
func selectRow(t *testing.T, path, table string) fields {
	db, err := sql.Open("sqlite", path)
	must(t, err)
	defer func() { must(t, db.Close()) }()
	rows, err := db.QueryContext(t.Context(), "select * from "+table)
	must(t, err)
	defer func() { must(t, rows.Close()) }()
	if !rows.Next() {
		t.Fatalf("the order is not stored: %v", rows.Err())
	}
	names, err := rows.Columns()
	must(t, err)
	values := make([]any, len(names))
	for i := range values {
		values[i] = new(sql.NullString)
	}
	must(t, rows.Scan(values...))
	columns := fields{}
	for i, name := range names {
		columns[name] = values[i].(*sql.NullString).String
	}
	return columns
}
