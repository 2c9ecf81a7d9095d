package node

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"holdfast/api/operator"
	"holdfast/client"
	"holdfast/cluster/meta"
	"holdfast/internal/waittest"
	"holdfast/stock"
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
	cfg.Shards, cfg.Retention, cfg.MemoryLimit, cfg.World.MemoryUsed = 1, minRetention, 1000, s.used.Load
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
	p, err := s.ReportPayment(s.t.Context(), id, payment)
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
	if p := s.pay(expired, "late", "too_late"); p.Order != (client.Order{ID: expired}) {
		t.Errorf("the order has more than its ID: %+v", p.Order)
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
	if _, err := s.ReportPayment(ctx, sold, "paid"); client.CodeOf(err) != "order_not_found" {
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
			s.used.Store(950)
			s.awaitState(old, "order_not_found")
			s.pay(unpaid, "b", "")
			if _, err := s.ReportPayment(t.Context(), unpaid, "c"); client.CodeOf(err) != "overloaded" {
				t.Errorf("a new refund at the memory limit: %v", err)
			}
		})
	}
}

// fakeProvider reads unsigned webhooks from the URL.
type fakeProvider struct {
	down     error
	refunded []string
}

func (*fakeProvider) Verify(r *http.Request) (orderID, paymentID string, err error) {
	paymentID = r.FormValue("payment")
	if paymentID == "" {
		err = errors.New("invalid")
	}
	return r.FormValue("order"), paymentID, err
}

func (p *fakeProvider) Refund(_ context.Context, paymentID string) error {
	if p.down == nil {
		p.refunded = append(p.refunded, paymentID)
	}
	return p.down
}

func TestDocumentedWebhookHandler(t *testing.T) {
	t.Parallel()
	source, err1 := os.ReadFile("webhook_test.go")
	page, err2 := os.ReadFile("../docs/payments.md")
	_, code, _ := strings.Cut(string(source), ")\n\n")
	if err := errors.Join(err1, err2); err != nil || !strings.Contains(string(page), "```go\n"+code+"```") || strings.Count(code, "\n") > 30 {
		t.Errorf("docs/payments.md must show webhook_test.go, in at most 30 lines: %v", err)
	}
	s, provider := openTimedNode(t, false), new(fakeProvider)
	id := s.place("ann", 0)
	deliver := func(payment string, want int) {
		t.Helper()
		w := httptest.NewRecorder()
		Webhook(s.Client, provider)(w, httptest.NewRequest("POST", "/?order="+id+"&payment="+payment, nil))
		if w.Code != want {
			t.Fatalf("payment %q: status %d, want %d", payment, w.Code, want)
		}
	}
	deliver("", 400)
	deliver("first", 200)
	deliver("first", 200)
	provider.down = errors.New("down")
	deliver("second", 503)
	provider.down = nil
	deliver("second", 200)
	deliver("second", 200)
	if o, err := s.Order(t.Context(), id); err != nil || o.PaymentID != "first" || !slices.Equal(provider.refunded, []string{"second"}) {
		t.Errorf("%+v, %v; refunded %q", o, err, provider.refunded)
	}
	for i := range stock.MaxOrderRefunds {
		deliver(fmt.Sprint("more-", i), 200)
	}
}
