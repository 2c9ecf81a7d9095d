package node

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"holdfast/api/operator"
	"holdfast/client"
	"holdfast/cluster/meta"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
)

var limitsWithin = flag.Duration("limits-within", 0, "time in which a limit must take effect; 0 only logs the time")

const limitsIdentityKey = "hf_this-key-signs-the-identity-tokens-of-the-test"

// limitedFleet is three nodes with one SKU that does not sell out.
type limitedFleet struct {
	*fleet
	clients map[string]*client.Client
	keys    atomic.Int64
}

func newLimitedFleet(t *testing.T) *limitedFleet {
	f := &limitedFleet{fleet: fleetOf(t, 3, withWaitingRoom(t, limitsIdentityKey)), clients: make(map[string]*client.Client)}
	for _, n := range f.running() {
		addrs := n.Addrs()
		c, err := client.New(client.Config{
			Addr: addrs.HTTP, AdminAddr: addrs.Admin, APIKey: "shop", Timeout: requestTimeout, DisableGrouping: true,
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(c.Close)
		f.clients[n.cfg.NodeID] = c
	}
	if _, err := acrossElections(t, func() (client.SKU, error) {
		return f.clients["n1"].CreateSKU(t.Context(), client.SKUSpec{SKU: "shoe", Stock: 1 << 30})
	}); err != nil {
		t.Fatal(err)
	}
	return f
}

func (f *limitedFleet) patch(via string, patch meta.LimitsPatch) {
	waittest.UntilNil(f.t, "the limits change", func() error {
		_, err := operator.UpdateLimits(f.t.Context(), f.clients[via], patch)
		return err
	})
}

// expect changes the limits and waits until effect returns nil for every node.
func (f *limitedFleet) expect(member string, patch meta.LimitsPatch, effect func(node string) error) {
	f.t.Helper()
	f.patch("n2", patch)
	start := time.Now()
	for node := range f.clients {
		waittest.UntilNil(f.t, member+" takes effect on "+node, func() error { return effect(node) })
	}
	took := time.Since(start)
	f.t.Logf("%s: %v", member, took.Round(time.Millisecond))
	if *limitsWithin > 0 && took > *limitsWithin {
		f.t.Errorf("%s took effect after %v", member, took)
	}
}

// lastOfBatch returns the error of the last of 50 orders.
func (f *limitedFleet) lastOfBatch(node string) error {
	items := make([]client.BatchItem, 50)
	for i := range items {
		items[i] = client.BatchItem{Key: fmt.Sprint(f.keys.Add(1)), NewOrder: client.NewOrder{SKU: "shoe", User: "ann"}}
	}
	results, err := f.clients[node].PlaceBatch(f.t.Context(), items)
	if err != nil {
		return err
	}
	return results[len(results)-1].Err()
}

// Two of the three nodes must forward the request to learn what has happened to a key.
func TestEveryNodeKnowsAKey(t *testing.T) {
	t.Parallel()
	f, ctx := newLimitedFleet(t), waittest.Context(t)
	order := client.NewOrder{SKU: "shoe", User: "ann"}
	first, err := f.clients["n1"].PlaceOrderUntilKnown(ctx, "k", order)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.clients["n1"].Retrying(client.RetryPolicy{}).Cancel(ctx, first.ID, ""); err != nil {
		t.Fatal(err)
	}
	for node, c := range f.clients {
		if p, err := c.PlaceOrderUntilKnown(ctx, "k", order); client.CodeOf(err) != "invalid_state" || p.ID != first.ID || p.State != "cancelled" {
			t.Errorf("replay on %s: %+v, %v", node, p, err)
		}
	}
	f.patch("n1", meta.LimitsPatch{Enabled: new(true), RejectRPS: new(int64(1)), Burst: new(int64(1)), DivertURL: new("http://overflow.example")})
	for node, c := range f.clients {
		waittest.Until(t, node+" diverts only the unused key", func() bool {
			_, unused := c.PlaceOrder(ctx, fmt.Sprint(f.keys.Add(1)), order)
			if client.CodeOf(unused) != "diverted" {
				return false
			}
			_, known := c.PlaceOrder(ctx, "k", order)
			if client.CodeOf(known) == "diverted" {
				t.Fatalf("%s diverted a known key", node)
			}
			return known != nil
		})
	}
}

// rejects returns an effect: one of eight concurrent calls gets a problem that matches.
func (f *limitedFleet) rejects(call func(context.Context, string) error, match func(*client.Problem) bool) func(string) error {
	return func(node string) error {
		ctx, cancel := context.WithCancel(f.t.Context())
		defer cancel()
		var wg sync.WaitGroup
		errs := make([]error, 8)
		for i := range errs {
			wg.Go(func() {
				errs[i] = call(ctx, node)
				if p, ok := errors.AsType[*client.Problem](errs[i]); ok && match(p) {
					cancel()
				}
			})
		}
		wg.Wait()
		if ctx.Err() == nil {
			return fmt.Errorf("results: %v", errs)
		}
		return nil
	}
}

func (f *limitedFleet) order(priority bool) func(context.Context, string) error {
	return func(ctx context.Context, node string) error {
		order := client.NewOrder{SKU: "shoe", User: "ann", Priority: priority}
		_, err := f.clients[node].PlaceOrder(ctx, fmt.Sprint(f.keys.Add(1)), order)
		return err
	}
}

func (f *limitedFleet) pay(ctx context.Context, node string) error {
	_, err := f.clients[node].ReportPayment(ctx, "hmmk7m2q111", client.Charge{PaymentID: "p"})
	return err
}

// joinWithOldToken joins until the response has the given code.
func (f *limitedFleet) joinWithOldToken(node, code string) {
	claims := jwt.MapClaims{"sub": "ann", "iat": time.Now().Add(-2 * time.Minute).Unix()}
	token, err := jwt.NewWithClaims(jwt.SigningMethodHS256, claims).SignedString([]byte(limitsIdentityKey))
	if err != nil {
		f.t.Fatal(err)
	}
	callUntil(f.t, code, "POST "+f.node(node).Addrs().WaitingRoom+"/v1/queues/shoe/tickets", `{"identity_token":"`+token+`"}`)
}

func hasBound(bound string) func(*client.Problem) bool {
	return func(p *client.Problem) bool { return p.Bound == bound }
}

// Each member of the limits object takes effect on all three nodes.
func TestLimits(t *testing.T) {
	t.Parallel()
	f := newLimitedFleet(t)
	one := new(int64(1))
	plain := f.order(false)
	priority := f.order(true)
	f.patch("n1", meta.LimitsPatch{LimitedRPS: one, Burst: one})
	f.expect("enabled", meta.LimitsPatch{Enabled: new(true)}, f.rejects(plain, hasBound("limited_rps")))
	f.expect("reject_rps", meta.LimitsPatch{RejectRPS: one}, f.rejects(priority, hasBound("reject_rps")))
	f.expect("redirect_url", meta.LimitsPatch{RedirectURL: new("https://shop.example/sorry")},
		f.rejects(plain, func(p *client.Problem) bool { return p.RedirectURL == "https://shop.example/sorry" }))
	f.expect("divert_url", meta.LimitsPatch{DivertURL: new("https://b.example")},
		f.rejects(plain, func(p *client.Problem) bool { return p.Location == "https://b.example/v1/orders" }))
	f.expect("burst", meta.LimitsPatch{Burst: new(int64(100_000))}, f.lastOfBatch)
	f.patch("n3", meta.LimitsPatch{Burst: one, RejectRPS: new(int64(0))})
	f.expect("limited_rps", meta.LimitsPatch{LimitedRPS: new(int64(0))}, f.lastOfBatch)
	f.expect("payment_rps", meta.LimitsPatch{PaymentRPS: one}, f.rejects(f.pay, hasBound("payment_rps")))

	f.joinWithOldToken("n1", "invalid_value") // The token is accepted, but the SKU has no queue.
	f.expect("identity_ttl_ms", meta.LimitsPatch{IdentityTTLMS: new(int64(1000))}, func(node string) error {
		f.joinWithOldToken(node, "identity_invalid")
		return nil
	})

	gateway := newPushgateway(t)
	f.expect("report_url", meta.LimitsPatch{ReportURL: &gateway.URL, ReportIntervalMS: new(int64(3_600_000))}, gateway.received(1))
	f.expect("report_interval_ms", meta.LimitsPatch{ReportIntervalMS: new(int64(1000))}, gateway.received(2))
	waittest.UntilNil(t, "reports repeat", func() error { return gateway.received(3)("n1") })
	reports := func(node, result string) float64 {
		return f.node(node).counted(t, "limits_reports_total", result)
	}
	waittest.Until(t, "accepted and redirected reports are counted", func() bool {
		return reports("n1", "ok") > 0 && reports("n2", "failed") > 0
	})
	if ok := reports("n2", "ok"); ok > 0 {
		t.Errorf("%v redirected reports count as accepted", ok)
	}

	f.expect("degradation", meta.LimitsPatch{Enabled: new(false), Degradation: new(meta.DegradationPaymentsOnly)},
		f.rejects(priority, func(p *client.Problem) bool { return p.Degradation == "payments_only" }))
}

// pushgateway counts the reports of each node. It accepts those of n1. The others get a redirect,
// which nodes must not follow.
type pushgateway struct {
	*httptest.Server
	mu      sync.Mutex
	reports map[string]int
}

func newPushgateway(t *testing.T) *pushgateway {
	g := &pushgateway{reports: make(map[string]int)}
	g.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			return // The node canceled the report.
		}
		if r.Method != http.MethodPut || !strings.HasPrefix(r.URL.Path, "/metrics/job/holdfast/") ||
			!strings.Contains(string(body), "holdfast_limits_degradation") {
			t.Errorf("%s %s with %d bytes", r.Method, r.URL, len(body))
		}
		g.mu.Lock()
		defer g.mu.Unlock()
		for _, node := range []string{"n1", "n2", "n3"} {
			if strings.Contains(r.URL.Path, path.Join("/instance", node)) {
				g.reports[node]++
			}
		}
		if !strings.Contains(r.URL.Path, "/instance/n1") {
			http.Redirect(w, r, "/elsewhere", http.StatusTemporaryRedirect)
		}
	}))
	t.Cleanup(g.Close)
	return g
}

func (g *pushgateway) received(reports int) func(string) error {
	return func(node string) error {
		g.mu.Lock()
		defer g.mu.Unlock()
		if g.reports[node] < reports {
			return fmt.Errorf("%d of %d reports", g.reports[node], reports)
		}
		return nil
	}
}

func TestLimitsAndTicketKeySurviveConcurrentChangesAndRestart(t *testing.T) {
	longtest.SkipOutsideGate(t, realCluster)
	t.Parallel()
	f, want := newLimitedFleet(t), meta.DefaultLimits()
	want.RejectRPS = 7
	want.PaymentRPS = 8
	want.Degradation = meta.DegradationPriorityOnly
	var wg sync.WaitGroup
	wg.Go(func() { f.patch("n1", meta.LimitsPatch{RejectRPS: &want.RejectRPS}) })
	wg.Go(func() { f.patch("n2", meta.LimitsPatch{PaymentRPS: &want.PaymentRPS}) })
	wg.Go(func() { f.patch("n3", meta.LimitsPatch{Degradation: &want.Degradation}) })
	wg.Wait()
	var key meta.TicketKey
	waittest.Until(t, "the ticket key exists", func() bool {
		key = f.node("n1").members.Table().TicketKeys.Current
		return key != meta.TicketKey{}
	})
	f.stop("n1")
	f.start("n1")
	for node, c := range f.clients {
		waittest.UntilNil(t, node+" has all changes", func() error {
			if got, err := operator.Limits(t.Context(), c); got != want || f.node(node).members.Table().TicketKeys.Current != key {
				return fmt.Errorf("limits %+v, %v", got, err)
			}
			return f.rejects(f.order(false), func(p *client.Problem) bool { return p.Code == "degraded" })(node)
		})
	}
}
