package node

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"holdfast/api/monitor/explain"
	"holdfast/api/operator"
	"holdfast/client"
	"holdfast/cluster/meta"
	"holdfast/internal/testkit/waittest"
	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/storage"
)

// timedNode has the shortest retention, and a clock and a memory gauge that the test sets.
type timedNode struct {
	*client.Client
	t           *testing.T
	node        *Node
	ahead, used atomic.Int64
}

func openTimedNode(t *testing.T, hot bool) *timedNode {
	s, cfg := &timedNode{t: t}, config(t.TempDir())
	cfg.Shards = 1
	cfg.Retention = minRetention
	cfg.MemoryLimit = 1000 << 20
	cfg.World.MemoryUsed = s.used.Load
	cfg.World.Now = func() time.Time { return time.Now().Add(time.Duration(s.ahead.Load())) }
	s.node = open(t, cfg)
	t.Cleanup(func() { drain(t, s.node) })
	s.Client = s.node.client(t)
	if _, err := s.CreateSKU(t.Context(), client.SKUSpec{SKU: "shoe", Stock: 9, HoldTTLMS: 3_600_000, Hot: hot}); err != nil {
		t.Fatal(err)
	}
	return s
}

func (s *timedNode) place(user string, holdMS int64) string {
	s.t.Helper()
	o, err := s.PlaceOrder(s.t.Context(), user, client.NewOrder{SKU: "shoe", User: user, HoldTTLMS: holdMS})
	if err != nil {
		s.t.Fatal(err)
	}
	return o.ID
}

// pay expects a refund for the reason, or a sale if the reason is empty.
func (s *timedNode) pay(id, payment, reason string) client.Payment {
	s.t.Helper()
	p, err := s.ReportPayment(s.t.Context(), id, client.Charge{PaymentID: payment})
	if err != nil || p.Reason != reason || (p.Result == client.Confirmed) != (reason == "") || p.Order.ID != id {
		s.t.Fatalf("%+v, %v; want the reason %q", p, err, reason)
	}
	return p
}

// awaitState waits for a state of the order, or for an error code.
func (s *timedNode) awaitState(id, want string) {
	s.t.Helper()
	waittest.Until(s.t, want, func() bool {
		o, err := s.Order(s.t.Context(), id)
		return o.State == want || client.CodeOf(err) == want
	})
}

func TestPaymentsAfterRetention(t *testing.T) {
	t.Parallel()
	s, ctx := openTimedNode(t, false), t.Context()
	sold, expired := s.place("ann", 0), s.place("bob", 1)
	s.pay(sold, "paid", "")
	s.awaitState(expired, "expired")
	s.ahead.Add(int64(2 * minRetention))
	s.awaitState(expired, "order_not_found")

	s.pay(sold, "paid", "")
	if o, err := s.Return(ctx, "back", sold, client.ReturnUnits{}); err != nil || o.State != "returned" {
		t.Errorf("%+v, %v", o, err)
	}
	if k, err := s.SKU(ctx, "shoe"); err != nil || k.Available != 9 {
		t.Errorf("the return did not restock: %+v, %v", k, err)
	}
	if p := s.pay(expired, "late", "too_late"); !reflect.DeepEqual(p.Order, client.Order{ID: expired}) {
		t.Errorf("the order has more than its ID: %+v", p.Order)
	}
	for _, q := range []explain.Query{{Order: expired}, {SKU: "shoe", User: "bob"}, {SKU: "shoe", Key: "bob"}} {
		waittest.Until(t, fmt.Sprintf("%+v finds the refund", q), func() bool {
			x, err := operator.Explain(ctx, s.Client, q)
			return err == nil && strings.Contains(x.Summary, "Payment late must be refunded")
		})
	}
	refund, err := s.MarkRefunded(ctx, expired, "late")
	if at := s.pay(expired, "late", "too_late").RefundedAt; err != nil || at == nil || !at.Equal(refund.RefundedAt) {
		t.Fatalf("marked as %+v, %v, but reported as %v", refund, err, at)
	}
	want := []storage.RefundRow{{OrderID: expired, PaymentID: "late", Reason: "too_late", RefundedAt: refund.RefundedAt.UnixMilli()}}
	waittest.Until(t, "the refund is flushed", func() bool {
		rows, _ := storage.ReadRefunds(ctx, filepath.Join(s.node.cfg.DataDir, "orders.db"))
		return slices.Equal(rows, want)
	})

	shorter := 2 * minRetention.Milliseconds()
	if got, err := operator.UpdateSettings(ctx, s.Client, meta.SettingsPatch{SoldRetentionMS: &shorter}); err != nil || got.SoldRetentionMS != shorter {
		t.Fatalf("%+v, %v", got, err)
	}
	s.ahead.Add(int64(3 * minRetention))
	s.awaitState(sold, "order_not_found")
	if _, err := s.ReportPayment(ctx, sold, client.Charge{PaymentID: "paid"}); client.CodeOf(err) != "order_not_found" {
		t.Errorf("a payment for an evicted sale: %v", err)
	}
}

func TestMemoryPressureEvictsSoldOrders(t *testing.T) {
	t.Parallel()
	for _, hot := range []bool{false, true} {
		t.Run(fmt.Sprint("hot=", hot), func(t *testing.T) {
			t.Parallel()
			s := openTimedNode(t, hot)
			old, unpaid := s.place("ann", 0), s.place("eve", 0)
			s.pay(old, "a", "")
			s.ahead.Add(int64(2 * minRetention))
			s.used.Store(950 << 20)
			s.awaitState(old, "order_not_found")
			s.pay(unpaid, "b", "")
			if _, err := s.ReportPayment(t.Context(), unpaid, client.Charge{PaymentID: "c"}); client.CodeOf(err) != "overloaded" {
				t.Errorf("a new refund at the memory limit: %v", err)
			}
		})
	}
}

// fakeProvider reads unsigned webhooks from the URL. "session-x" is another ID of the charge "x".
type fakeProvider struct {
	down     error
	refunded []string
}

func (*fakeProvider) Verify(r *http.Request) (e client.PaymentEvent, err error) {
	e.OrderID, e.PaymentID = r.FormValue("order"), r.FormValue("payment")
	e.Amount = new(int64(100))
	e.Refunded = r.Form.Has("refunded")
	if r.Form.Has("revision2") {
		e.Revision = 2
	}
	if e.PaymentID == "" {
		err = errors.New("invalid")
	}
	return e, err
}

func (*fakeProvider) Charge(_ context.Context, id string) (string, error) {
	return strings.TrimPrefix(id, "session-"), nil
}

func (p *fakeProvider) Refund(_ context.Context, charge string) error {
	if p.down == nil {
		p.refunded = append(p.refunded, charge)
	}
	return p.down
}

func TestDocumentedWebhookHandler(t *testing.T) {
	t.Parallel()
	source, err1 := os.ReadFile("webhook_test.go")
	page, err2 := os.ReadFile("../../../docs/guides/payments.md")
	_, code, _ := strings.Cut(string(source), ")\n\n")
	if err := errors.Join(err1, err2); err != nil || !strings.Contains(string(page), "```go\n"+code+"```") {
		t.Errorf("docs/guides/payments.md must show webhook_test.go: %v", err)
	}
	s := openTimedNode(t, false)
	ann := s.place("ann", 0)
	bob := s.place("bob", 0)
	eve := s.place("eve", 0)
	if _, err := s.Confirm(t.Context(), eve, client.Charge{PaymentID: "session-e"}); err != nil {
		t.Fatal(err)
	}
	for i := range ledger.MaxOrderRefunds - 1 {
		s.pay(eve, fmt.Sprint(i), "duplicate")
	}
	foreign, _ := stock.ParseOrderID(ann)
	foreign.Counter += 100
	for _, c := range []struct {
		name, order, payment string
		down                 error
		want                 string // status, refunds and reviews
	}{
		{"no signature", ann, "", nil, "400 [] 0"},
		{"payment", ann, "a", nil, "200 [] 0"},
		{"repetition", ann, "a", nil, "200 [] 0"},
		{"the charge under another ID", ann, "session-a", nil, "200 [] 0"},
		{"the order was confirmed with another ID", eve, "e", nil, "200 [] 1"},
		{"double charge while the provider is down", ann, "second", errors.New("down"), "503 [] 0"},
		{"double charge", ann, "session-second", nil, "200 [second] 0"},
		{"repeated double charge", ann, "second", nil, "200 [] 0"},
		{"echo of the refund", ann, "second&refunded", nil, "200 [] 0"},
		{"refund of the sale", ann, "a&refunded", nil, "200 [] 1"},
		{"refund before its payment", bob, "b&refunded", nil, "200 [] 0"},
		{"the overtaken payment", bob, "b", nil, "200 [] 0"},
		{"payment for another revision", bob, "c&revision2", nil, "200 [c] 0"},
		{"too many refunds", eve, "more", nil, "200 [] 1"},
		{"no order", "", "x", nil, "200 [] 0"},
		{"unknown order", foreign.String(), "x", nil, "200 [] 1"},
		{"order of another system", "shop/2026 17", "x", nil, "200 [] 1"},
		{"order that is not a path segment", ".", "x", nil, "200 [] 1"},
		{"payment ID that is too long", bob, strings.Repeat("x", stock.MaxPaymentIDBytes+1), nil, "200 [] 1"},
	} {
		w := httptest.NewRecorder()
		provider := &fakeProvider{down: c.down}
		reviews := 0
		review := func(context.Context, client.PaymentEvent, error) error { reviews++; return nil }
		hooks := client.PaymentHooks{Charge: provider.Charge, Refund: provider.Refund, Review: review}
		Webhook(s.Client, provider.Verify, hooks)(w, httptest.NewRequest("POST", "/?order="+url.QueryEscape(c.order)+"&payment="+c.payment, nil))
		if got := fmt.Sprint(w.Code, provider.refunded, reviews); got != c.want {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
	}
	for id, want := range map[string]string{ann: "a", bob: "", eve: "session-e"} {
		if o, err := s.Order(t.Context(), id); err != nil || o.PaymentID != want {
			t.Errorf("%+v, %v; want the payment %q", o, err, want)
		}
	}
}

// The entry node dies after the commit, so only the resolver can deliver the expiry.
func TestResolverReleasesAnAbandonedCart(t *testing.T) {
	t.Parallel()
	s := openTimedNode(t, true)
	do := func(r ledger.Request) stock.Outcome {
		t.Helper()
		out := s.node.forwarder.Do(t.Context(), r)
		if out.Code != stock.OK {
			t.Fatalf("%T: %v", r, out.Code)
		}
		return out
	}
	if _, err := s.CreateSKU(t.Context(), client.SKUSpec{SKU: "cap", Stock: 1}); err != nil {
		t.Fatal(err)
	}
	plan := ledger.Plan{HoldTTLMS: 1, MaxHoldMS: 1}
	for _, sku := range []string{"cap", "shoe"} {
		plan.Parts = append(plan.Parts, wantedPart(do(&ledger.GetSKU{SKU: sku}).SKU, 1))
	}
	tx := do(&ledger.BeginPlace{Meta: ledger.Meta{Key: "k"}, SKU: "cap", User: "ann", Plan: plan}).Transaction
	vote := do(ledger.NewPrepare(tx, tx.Voters[0], nil))
	do(ledger.NewDecide(tx, []stock.Outcome{vote}))
	waittest.Until(t, "the participant's unit is available", func() bool {
		return do(&ledger.GetSKU{SKU: "shoe"}).SKU.Available == 9
	})
}
