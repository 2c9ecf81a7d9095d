package clienttest

import (
	"errors"
	"fmt"
	"net"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"holdfast/api"
	"holdfast/api/apitest"
	"holdfast/api/waitingroom"
	"holdfast/client"
	"holdfast/internal/testkit/waittest"
	"holdfast/stock"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

type health struct{ checks []api.Check }

func (h *health) Ready() []api.Check { return h.checks }

// serve returns a client of a real server over loopback sockets.
func serve(t *testing.T) (*client.Client, *apitest.Core, *health) {
	t.Helper()
	core := apitest.NewCore(func() stock.Time { return stock.TimeOf(time.Now()) })
	h := &health{checks: []api.Check{{Name: "recovered", OK: true}}}
	server, err := api.New(api.Config{Core: core, Ready: h.Ready, Build: api.Build{Version: "1.2.3"}})
	if err != nil {
		t.Fatal(err)
	}
	public, admin := listen(t), listen(t)
	served := make(chan error, 1)
	go func() { served <- server.Serve(public, admin, nil) }()
	c, err := client.New(client.Config{Addr: public.Addr().String(), AdminAddr: "http://" + admin.Addr().String() + "/"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		c.Close()
		if err := errors.Join(server.Shutdown(waittest.Context(t)), <-served); err != nil {
			t.Error(err)
		}
	})
	return c, core, h
}

func listen(t *testing.T) net.Listener {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func ok[T any](t *testing.T) func(T, error) T {
	return func(v T, err error) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

func TestOrders(t *testing.T) {
	c, _, _ := serve(t)
	ctx := t.Context()
	const sku = "red/blue %?#"
	k := ok[client.SKU](t)(c.CreateSKU(ctx, client.SKUSpec{SKU: sku, Stock: 5, MaxQty: 3}))
	if k.SKU != sku || k.Stock != 5 || k.Available != 5 || k.MaxQty != 3 || k.Mode != "hold" || k.HoldTTLMS != 600_000 || k.Leader != "n1" {
		t.Errorf("%+v", k)
	}
	p := ok[client.Placed](t)(c.PlaceOrder(ctx, "k/1", client.NewOrder{SKU: sku, User: "ann", Qty: 2, ClientRef: "ü"}))
	if p.State != "held" || p.Qty != 2 || p.ClientRef != "ü" || p.Replayed || p.Attempts != 1 || p.RequestID == "" || p.ExpiresAt == nil {
		t.Errorf("%+v", p)
	}
	again := ok[client.Placed](t)(c.PlaceOrderUntilKnown(ctx, "k/1", client.NewOrder{SKU: sku, User: "ann", Qty: 2, ClientRef: "ü"}))
	if !again.Replayed || again.ID != p.ID {
		t.Errorf("%+v", again)
	}
	o := ok[client.Order](t)(c.Confirm(ctx, p.ID, client.Charge{PaymentID: "p1"}))
	if o.State != "confirmed" || o.PaymentID != "p1" {
		t.Errorf("%+v", o)
	}
	if o := ok[client.Order](t)(c.Return(ctx, "r1", p.ID, client.ReturnUnits{Qty: 1, Discard: true})); o.ReturnedQty != 1 {
		t.Errorf("%+v", o)
	}
	if o := ok[client.Order](t)(c.Return(ctx, "r2", p.ID, client.ReturnUnits{})); o.State != "returned" {
		t.Errorf("%+v", o)
	}
	p2 := ok[client.Placed](t)(c.PlaceOrder(ctx, "k2", client.NewOrder{SKU: sku, User: "bob"}))
	if o := ok[client.Order](t)(c.Cancel(ctx, p2.ID, "no")); o.State != "cancelled" {
		t.Errorf("%+v", o)
	}
	if o := ok[client.Order](t)(c.Order(ctx, p2.ID)); o.State != "cancelled" {
		t.Errorf("%+v", o)
	}
	if out := ok[client.Outcome](t)(c.Outcome(ctx, sku, "k/1")); out.Outcome != client.Accepted || out.Order.State != "returned" {
		t.Errorf("%+v", out)
	}
	if out := ok[client.Outcome](t)(c.Fence(ctx, sku, "k3")); out.Outcome != client.Fenced || out.Order != nil {
		t.Errorf("%+v", out)
	}
	if a := ok[client.Availability](t)(c.Availability(ctx, sku)); a.SKU != sku || a.Available != 4 || a.State != "open" || a.ServerTime.IsZero() {
		t.Errorf("%+v", a)
	}
}

func TestEndedOrderIsNeverPresentedAsHeld(t *testing.T) {
	c, _, _ := serve(t)
	ctx, order := waittest.Context(t), client.NewOrder{SKU: "shoe", User: "ann", Qty: 2}
	ok[client.SKU](t)(c.CreateSKU(ctx, client.SKUSpec{SKU: "shoe", Stock: 9, MaxQty: 2}))
	cancelled := ok[client.Placed](t)(c.PlaceOrderUntilKnown(ctx, "", order))
	returned := ok[client.Placed](t)(c.PlaceOrderUntilKnown(ctx, "", order))
	if _, err := c.Abandon(ctx, cancelled.Key, order); client.CodeOf(err) != "invalid_state" {
		t.Fatalf("abandon an unpaid order: %v", err)
	}
	ok[client.Order](t)(c.Confirm(ctx, returned.ID, client.Charge{PaymentID: "p"}))
	if p := ok[client.Placed](t)(c.Abandon(ctx, returned.Key, order)); p.ID != returned.ID || p.State != "confirmed" {
		t.Errorf("abandon a paid order: %+v", p)
	}
	for i, key := range []string{"first", "second", "first"} {
		if o := ok[client.Order](t)(c.Return(ctx, key, returned.ID, client.ReturnUnits{Qty: 1})); (o.State == "returned") != (i > 0) {
			t.Errorf("return %d: %+v", i, o)
		}
	}
	for want, first := range map[string]client.Placed{"cancelled": cancelled, "returned": returned} {
		p, err := c.PlaceOrderUntilKnown(ctx, first.Key, order)
		if client.CodeOf(err) != "invalid_state" || !client.IsRefused(err) || p.ID != first.ID {
			t.Errorf("%s: %+v, %v", want, p, err)
		}
		batch := []client.BatchItem{{Key: first.Key, NewOrder: order}}
		for call, got := range map[string]string{
			"PlaceOrderUntilKnown": p.State,
			"PlaceOrder":           ok[client.Placed](t)(c.PlaceOrder(ctx, first.Key, order)).State,
			"PlaceBatch":           ok[[]client.BatchResult](t)(c.PlaceBatch(ctx, batch))[0].Order.State,
			"Outcome":              ok[client.Outcome](t)(c.Outcome(ctx, "shoe", first.Key)).Order.State,
			"Fence":                ok[client.Outcome](t)(c.Fence(ctx, "shoe", first.Key)).Order.State,
		} {
			if got != want {
				t.Errorf("%s returns a %s order as %s", call, want, got)
			}
		}
	}
	_, abandoned := c.Abandon(ctx, "unused", order)
	if _, err := c.PlaceOrderUntilKnown(ctx, "unused", order); client.CodeOf(abandoned) != "fenced" || client.CodeOf(err) != "fenced" {
		t.Errorf("an unused key: %v, then %v", abandoned, err)
	}
}

func TestServerAcceptsIdentityTokens(t *testing.T) {
	const key = "hf_0123456789-0123456789-0123456789"
	for _, c := range []struct{ file, signedFor, want string }{
		{key, "shoe", "ann"}, {key + "\n", "shoe", "ann"}, {key + "\r\n", "", "ann"}, {key, "cap", ""}, {key + "0", "shoe", ""},
	} {
		token := ok[string](t)(client.SignIdentity(c.file, "ann", c.signedFor))
		if id, reason := waitingroom.VerifyIdentity(token, "shoe", [][]byte{[]byte(key)}, time.Hour, time.Now()); id.User != c.want {
			t.Errorf("%q: user %q: %s", c, id.User, reason)
		}
	}
	for _, c := range [][2]string{{"identity.key", "ann"}, {key, ""}, {key, "\xff"}} {
		if token, err := client.SignIdentity(c[0], c[1], "shoe"); err == nil {
			t.Errorf("%q: %s", c, token)
		}
	}
}

func TestBatch(t *testing.T) {
	c, _, _ := serve(t)
	ok[client.SKU](t)(c.CreateSKU(t.Context(), client.SKUSpec{SKU: "shoe", Stock: 1}))
	results := ok[[]client.BatchResult](t)(c.PlaceBatch(t.Context(), []client.BatchItem{
		{Key: "a", NewOrder: client.NewOrder{SKU: "shoe", User: "ann"}},
		{Key: "b", NewOrder: client.NewOrder{SKU: "shoe", User: "bob"}},
		{Key: "a", NewOrder: client.NewOrder{SKU: "shoe", User: "ann"}},
		{Key: "", NewOrder: client.NewOrder{SKU: "shoe", User: "x"}},
	}))
	if len(results) != 4 || results[0].Err() != nil || results[0].Order.User != "ann" || !results[2].Replayed {
		t.Fatalf("%+v", results)
	}
	if err := results[1].Err(); client.CodeOf(err) != "sold_out_pending" || !client.IsRefused(err) {
		t.Errorf("%v", err)
	}
	if client.CodeOf(results[3].Err()) != "idempotency_key_invalid" || results[3].Status != 400 {
		t.Errorf("%+v", results[3])
	}
	_, err := c.PlaceBatch(t.Context(), nil)
	if client.CodeOf(err) != "invalid_value" {
		t.Errorf("%v", err)
	}
}

func TestUpsertSKUs(t *testing.T) {
	c, _, _ := serve(t)
	ctx := t.Context()
	opens := time.Now().Add(time.Hour).Truncate(time.Second)
	ok[client.SKU](t)(c.CreateSKU(ctx, client.SKUSpec{SKU: "sock-l", Stock: 1, OpensAt: &opens}))
	count := &client.Count{OnHand: 8, CountedAt: time.Now().Add(30 * time.Second)}
	items := []client.SKUItem{
		{SKU: "sock-m", Stock: new(int64(0)), Mode: "on_order", SKUPatch: client.SKUPatch{MaxQty: new(int64(4))}},
		{SKU: "sock-l", Count: count, SKUPatch: client.SKUPatch{ClearOpensAt: true}},
		{SKU: "hat", Stock: new(int64(2))},
		{SKU: "sock-s"},
	}
	for _, dryRun := range []bool{true, false} {
		r := ok[[]client.SKUResult](t)(c.UpsertSKUs(ctx, items, dryRun))
		if r[0].Result != client.Created || r[1].Result != client.Updated || r[3].Status != 404 || r[3].Problem.Code != "sku_not_found" {
			t.Errorf("dry run %t: %+v", dryRun, r)
		}
	}
	socks := ok[client.SKUPage](t)(c.SKUsWithPrefix(ctx, "sock-", "", 0)).SKUs
	if len(socks) != 2 || socks[0].Available != 8 || socks[0].OpensAt != nil || socks[1].MaxQty != 4 || socks[1].Mode != "on_order" {
		t.Errorf("%+v", socks)
	}
	if _, err := c.UpsertSKUs(ctx, []client.SKUItem{{SKU: "\xff"}}, false); !errors.Is(err, client.ErrNotUTF8) || !client.IsNotExecuted(err) {
		t.Errorf("a name that is not UTF-8: %v", err)
	}
}

func TestVariants(t *testing.T) {
	c, _, _ := serve(t)
	ctx := t.Context()
	const floor = "floor &/?"
	ok[client.SKU](t)(c.CreateSKU(ctx, client.SKUSpec{SKU: "gig", MaxQty: 4, Variants: []client.NewVariant{{Variant: floor, Stock: 1}}}))
	var seats []client.NewVariant
	for i := range client.MaxVariantsPerRequest + 1 {
		seats = append(seats, client.NewVariant{Variant: fmt.Sprint(i), Group: "stalls", Stock: 1})
	}
	s := ok[client.SKU](t)(c.AddVariants(ctx, "gig", seats))
	if all := ok[[]client.Variant](t)(c.AllVariants(ctx, "gig")); len(all) != len(seats)+1 || s.VariantCount != len(all) {
		t.Fatalf("%d variants of %+v", len(all), s)
	}
	p := ok[client.Placed](t)(c.PlaceOrder(ctx, "k", client.NewOrder{SKU: "gig", User: "ann", Qty: 2, AnyOf: []string{floor, "stalls"}, Ref: "r"}))
	if want := []client.Line{
		{SKU: "gig", Variant: "0", Ref: "r", Kind: client.KindGoods, Qty: 1},
		{SKU: "gig", Variant: floor, Ref: "r", Kind: client.KindGoods, Qty: 1},
	}; !reflect.DeepEqual(p.Lines, want) {
		t.Errorf("%+v", p)
	}
	if free := ok[map[string]int64](t)(c.VariantAvailability(ctx, "gig")); free["0"] != 0 || free["1"] != 1 {
		t.Errorf("%v", free)
	}
	count := client.VariantItem{Variant: floor, Count: &client.Count{CountedAt: time.Now().Add(30 * time.Second)}}
	r := ok[[]client.SKUResult](t)(c.UpsertSKUs(ctx, []client.SKUItem{{SKU: "gig", Variants: []client.VariantItem{count}}}, false))
	if short := ok[client.Shortfall](t)(c.VariantShortfall(ctx, "gig", floor)); short.Shortfall != 1 || len(short.Orders) != 1 {
		t.Errorf("%+v after %+v", short, r)
	}
	_, added := c.AddVariants(ctx, "gig", []client.NewVariant{{Variant: "\xff"}})
	_, counted := c.CountVariant(ctx, "gig", "\xff", *count.Count)
	_, placed := c.PlaceOrder(ctx, "k2", client.NewOrder{SKU: "gig", User: "ann", AnyOf: []string{"\xff"}})
	for _, err := range []error{added, counted, placed} {
		if !errors.Is(err, client.ErrNotUTF8) {
			t.Errorf("a name that is not UTF-8: %v", err)
		}
	}
}

func TestSKUs(t *testing.T) {
	c, _, h := serve(t)
	ctx := t.Context()
	var want []string
	for i := range 5 {
		want = append(want, fmt.Sprint("sku ", i))
		ok[client.SKU](t)(c.CreateSKU(ctx, client.SKUSpec{SKU: want[i], Stock: 1, Mode: "on_order"}))
	}
	var seen []string
	for cursor := ""; ; {
		page := ok[client.SKUPage](t)(c.SKUs(ctx, cursor, 2))
		for _, k := range page.SKUs {
			seen = append(seen, k.SKU)
		}
		cursor = page.NextCursor
		if cursor == "" {
			break
		}
	}
	if !slices.Equal(seen, want) {
		t.Errorf("%q", seen)
	}
	opens := time.Now().Add(time.Hour).UTC().Truncate(time.Millisecond)
	k := ok[client.SKU](t)(c.UpdateSKU(ctx, "sku 0", client.SKUPatch{MaxQty: new(int64(4)), OpensAt: &opens, Hot: new(true)}))
	if k.MaxQty != 4 || k.OpensAt == nil || !k.OpensAt.Equal(opens) || !k.Hot {
		t.Errorf("%+v", k)
	}
	if k := ok[client.SKU](t)(c.UpdateSKU(ctx, "sku 0", client.SKUPatch{ClearOpensAt: true})); k.OpensAt != nil || k.MaxQty != 4 {
		t.Errorf("%+v", k)
	}
	if k := ok[client.SKU](t)(c.AdjustSKU(ctx, "a1", "sku 0", 9, "found some")); k.Stock != 10 {
		t.Errorf("%+v", k)
	}
	if k := ok[client.SKU](t)(c.Freeze(ctx, "sku 0")); !k.Frozen {
		t.Errorf("%+v", k)
	}
	if k := ok[client.SKU](t)(c.Unfreeze(ctx, "sku 0")); k.Frozen {
		t.Errorf("%+v", k)
	}
	if k := ok[client.SKU](t)(c.SKU(ctx, "sku 0")); k.Sold != 0 || k.Available != 10 {
		t.Errorf("%+v", k)
	}
	if v := ok[client.Version](t)(c.Version(ctx)); v.Version != "1.2.3" {
		t.Errorf("%+v", v)
	}
	if document, err := c.OpenAPI(ctx); errors.Join(err, c.Live(ctx)) != nil || !strings.Contains(string(document), "/v1/orders") {
		t.Errorf("%.100s, %v, %v", document, err, c.Live(ctx))
	}
	if r := ok[client.Readiness](t)(c.Ready(ctx)); !r.Ready || len(r.Checks) != 1 {
		t.Errorf("%+v", r)
	}
	h.checks = append(h.checks, api.Check{Name: "shard 1", Detail: "no leader"})
	// The public listener hides the details.
	if r := ok[client.Readiness](t)(c.Ready(ctx)); r.Ready || len(r.Checks) != 2 || r.Checks[0] != (client.Check{Name: "shard 1"}) {
		t.Errorf("%+v", r)
	}
}

func TestProblem(t *testing.T) {
	c, _, _ := serve(t)
	ctx := t.Context()
	opens := time.Now().Add(time.Hour)
	ok[client.SKU](t)(c.CreateSKU(ctx, client.SKUSpec{SKU: "later", Stock: 1, OpensAt: new(opens.UTC().Truncate(time.Millisecond))}))
	_, err := c.PlaceOrder(ctx, "k", client.NewOrder{SKU: "later", User: "u"})
	p, isProblem := errors.AsType[*client.Problem](err)
	if !isProblem || p.Code != "not_started" || p.Status != 403 || !p.Retryable || p.OpensAt == nil || p.RequestID == "" {
		t.Fatalf("%+v", err)
	}
	if p.RetryAfter <= 0 || p.RetryAfter > time.Hour || !strings.Contains(p.Error(), "not_started (403)") {
		t.Errorf("%v %v", p.RetryAfter, p)
	}
	_, err = c.PlaceOrder(ctx, "a b", client.NewOrder{SKU: "later", User: "u"})
	if client.CodeOf(err) != "idempotency_key_invalid" || !client.IsRefused(err) || !client.IsNotExecuted(err) || client.IsUnknown(err) {
		t.Errorf("%v", err)
	}
	_, err = c.CreateSKU(ctx, client.SKUSpec{SKU: "later", Stock: 2})
	if p, _ := errors.AsType[*client.Problem](err); p == nil || !slices.Equal(p.Differs, []string{"stock", "opens_at"}) {
		t.Errorf("%+v", err)
	}
	for _, name := range []string{"", ".", ".."} {
		_, err = c.SKU(ctx, name)
		if client.CodeOf(err) != "bad_path" {
			t.Errorf("%q: %v", name, err)
		}
	}
}
