package shop

import (
	"bytes"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"holdfast/internal/testkit/browsertest"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
	"holdfast/sdk/sdktest"
)

// The scenarios share one shop and run in turn, because each compares the SKUs' counters.
func TestShop(t *testing.T) {
	longtest.Skip(t, "builds the SDK, and starts the shop, a node and Chromium")
	project := sdktest.NodeProject(t, "sdk/examples/shop")
	t.Run("types", func(t *testing.T) { project.Run(t, "node", "node_modules/typescript/bin/tsc") })
	s := startShop(t, project)
	for _, scenario := range []struct {
		name string
		run  func(*testing.T, *shop)
	}{
		{"purchase in Chromium", buyInChromium},
		{"double click", clickTwice},
		{"refused cart", refuseCart},
		{"stacked promotions", stackPromotions},
		{"used coupon", refuseUsedCoupon},
		{"outdated tab", rejectChangedPrice},
		{"changed price", showChangedPrice},
		{"dropped gift", dropGift},
		{"lost response", resolveLostResponse},
		{"delayed request", abandonDelayedRequest},
		{"not executed", reportNotExecuted},
		{"double payment", payTwice},
		{"payment after the first deadline", payAfterFirstDeadline},
		{"hold that cannot be extended", refusePaymentPage},
		{"change in a second tab", changeInSecondTab},
		{"bank debit", payByDebit},
		{"free order", confirmFreeOrder},
		{"shipping and partial returns", refundReturns},
		{"statement", reconcileStatement}, // The next scenario leaves differences.
		{"underpayment and other currency", payTooLittle},
		{"forged webhooks", forgeWebhooks},
		{"used ticket", discardUsedTicket},
		{"bad requests", rejectBadRequests},
		{"trailer header", surviveTrailerHeader},
		{"Ctrl-C", interrupt},
	} {
		t.Run(scenario.name, func(t *testing.T) { scenario.run(t, s) })
	}
}

func buyInChromium(t *testing.T, s *shop) {
	axe, b := browsertest.AxeSource(t), browsertest.New(t)
	sneakers, socks := s.watch(t, "sneaker"), s.watch(t, "socks")
	step := func(button, heading string) {
		t.Helper()
		b.Press(button)
		b.AwaitPage(heading)
	}
	b.Allow(strings.TrimPrefix(s.stripeURL, "http://"))
	b.Open(s.url)
	b.CheckAccessible(axe, "products")
	step("#socks button", "Your cart")
	b.TypeInto("#code", "HELLO")
	b.Eval("document.querySelector('h1').remove()") // The next page has the same heading.
	step("[action$=code] button", "Your cart")
	step("header > a", "Products")
	step("#sneaker button", "It is your turn to buy") // through the node's waiting page
	b.CheckAccessible(axe, "cart")
	sneakers(units{})

	step("[name=key]", "Reserved for you")
	b.Await(".total", "€136.55")
	b.CheckAccessible(axe, "order")
	sneakers(units{held: 1})
	socks(units{held: 1})

	step("[action$=pay] button", "Simulated payment of €136.55")
	b.CheckAccessible(axe, "payment")
	step("[name=way][value=card]", "Shipped")
	sneakers(units{sold: 1})
	socks(units{sold: 1})
	s.awaitOutput(t, "Shipping purchase .*: 1 sneaker, 1 socks, 1 stickers")

	// The page shows an expiry without a reload.
	step("header > a", "Products")
	step("#cap button", "Your cart")
	s.setHold(t, "cap", time.Second)
	defer s.setHold(t, "cap", longHold)
	step("[name=key]", "Reservation expired")
	if n := strings.Count(s.printed(), "1 sneaker, 1 socks, 1 stickers"); n != 1 {
		t.Errorf("the cart was shipped %d times", n)
	}
	if failed := strings.Join(b.Failed(), "\n"); strings.Contains(failed, "status of 404") {
		t.Errorf("a page refers to a missing file:\n%s", failed)
	}
}

// The second click arrives while the first order is in flight.
func clickTwice(t *testing.T, s *shop) {
	v := s.newVisitor(t)
	socks := s.watch(t, "socks")
	release := make(chan struct{})
	s.inject(t, func(w http.ResponseWriter, r *http.Request, node http.Handler) {
		select {
		case <-release:
		case <-t.Context().Done():
		}
		node.ServeHTTP(w, r)
	})
	form := v.add("socks", 2)
	first, second := v.post("/orders", form), v.post("/orders", form)
	close(release)
	v.expect(v.get(second.location), "Reserved for you")
	if third := v.post("/orders", form); first.location != second.location || first.location != third.location {
		t.Errorf("the clicks lead to %s, %s and %s", first.location, second.location, third.location)
	}
	socks(units{held: 2})
	v.expect(v.submit(first.location+"/cancel", ""), "Cancelled")
	socks(units{})
}

func refuseCart(t *testing.T, s *shop) {
	ada := s.newVisitor(t)
	bob := s.newVisitor(t)
	socks := s.watch(t, "socks")
	held := ada.buy("cap", 3)
	bob.await("/", "2 left")
	bob.add("socks", 1)
	refused := bob.buy("cap", 3)
	bob.expect(refused, "Not ordered", "Cap: Fewer are left than you wanted.")
	socks(units{})

	ada.submit(held.path+"/cancel", "")
	bob.expect(bob.submit(refused.path+"/again", ""), "1 × Socks", "3 × Cap")
	accepted := bob.buy("cap", 3)
	bob.expect(accepted, "Reserved for you", "1 × Socks")
	bob.submit(accepted.path+"/cancel", "")
	socks(units{}) // The next scenario must not start before the line is released.
}

// rejectKey responds like a node that lacks the API key. That proves nothing about an earlier
// attempt, but ends the retries at once, so the tests need no timeout.
func rejectKey(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
	w.Header().Set("Content-Type", "application/problem+json")
	w.WriteHeader(http.StatusUnauthorized)
	_, _ = io.WriteString(w, `{"type":"urn:holdfast:problem:unauthenticated","code":"unauthenticated","status":401,"detail":"No key."}`)
}

// delayFirstAttempt responds to the first attempt with 502, and rejects all others. deliver sends
// that attempt to the node, and returns the response's body.
func delayFirstAttempt(t *testing.T, s *shop) (deliver func() string) {
	var delayed atomic.Bool
	deliveries := make(chan func() string, 1)
	s.inject(t, func(w http.ResponseWriter, r *http.Request, node http.Handler) {
		if r.Header.Get("Idempotency-Retry") != "" || delayed.Load() {
			rejectKey(w, r, node)
			return
		}
		delayed.Store(true)
		body, _ := io.ReadAll(r.Body) // An incomplete body would fail the delivery.
		late := r.Clone(t.Context())
		late.Header.Set("Request-Timeout-Ms", "60000")
		deliveries <- func() string {
			var response *httptest.ResponseRecorder
			waittest.Until(t, "the node decides the first attempt", func() bool {
				response, late.Body = httptest.NewRecorder(), io.NopCloser(bytes.NewReader(body))
				node.ServeHTTP(response, late)
				return response.Code < http.StatusInternalServerError
			})
			return response.Body.String()
		}
		w.WriteHeader(http.StatusBadGateway)
	})
	return func() string { return waittest.Receive(t, "the first attempt", deliveries)() }
}

func resolveLostResponse(t *testing.T, s *shop) {
	v := s.newVisitor(t)
	socks := s.watch(t, "socks")
	deliver := delayFirstAttempt(t, s)
	order := v.buy("socks", 1)
	v.expect(order, "may or may not exist")
	deliver()
	socks(units{held: 1})
	// The retry is not executed, but the order exists.
	v.expect(v.submit(order.path+"/check", ""), "may or may not exist")

	s.inject(t, nil)
	v.expect(v.submit(order.path+"/check", ""), "Reserved for you")
	socks(units{held: 1})
}

func abandonDelayedRequest(t *testing.T, s *shop) {
	v := s.newVisitor(t)
	socks := s.watch(t, "socks")
	deliver := delayFirstAttempt(t, s)
	order := v.submit("/orders", v.buyForm(v.cartWithCode())) // Only the goods scope the key.
	v.expect(order, "may or may not exist")
	v.expect(v.submit(order.path+"/cancel", ""), "Not ordered", "You have cancelled this order.")
	if response := deliver(); !strings.Contains(response, `"code":"fenced"`) {
		t.Errorf("the delayed attempt got %s", response)
	}
	socks(units{})
}

func reportNotExecuted(t *testing.T, s *shop) {
	v := s.newVisitor(t)
	s.inject(t, rejectKey)
	order := v.buy("socks", 1)
	if order.has("may or may not exist") { // A stall has made the first attempt time out.
		order = v.buy("socks", 1)
	}
	v.expect(order, "Not ordered", "We cannot take this order right now.")
}

// Without #used=, the waiting page would return the user to the checkout with the same ticket.
func discardUsedTicket(t *testing.T, s *shop) {
	v, socks := s.newVisitor(t), s.watch(t, "socks")
	ticket := v.waitForTurn(s)
	v.submit("/turn", "sku=sneaker&ticket="+ticket)
	order := v.buy("socks", 1)
	v.expect(order, "Reserved for you", "Limited sneaker")
	if to := v.post("/join", "").location; to != "/queue/sneaker" {
		t.Errorf("with a live order, the shop redirects to %s", to)
	}
	v.submit(order.path+"/cancel", "")
	if to := v.post(order.path+"/again", "").location; to != "/queue/sneaker#used="+ticket {
		t.Errorf("after a cancellation, the shop redirects to %s", to)
	}
	socks(units{}) // The next scenario must not start before the line is released.
}

func rejectBadRequests(t *testing.T, s *shop) {
	ada := s.newVisitor(t)
	eve := s.newVisitor(t)
	socks := s.watch(t, "socks")
	order := ada.buy("socks", 1)
	outdated := eve.add("socks", 1)
	eve.add("socks", 2)
	stranger := s.newVisitor(t)
	stranger.http.Jar = nil
	for name, c := range map[string]struct {
		response page
		status   int
	}{
		"another user's order":     {eve.get(order.path), http.StatusNotFound},
		"cancelling that order":    {eve.post(order.path+"/cancel", ""), http.StatusNotFound},
		"an outdated cart":         {eve.post("/orders", outdated), http.StatusConflict},
		"no key":                   {ada.post("/orders", ""), http.StatusConflict},
		"a negative quantity":      {eve.post("/cart", "sku=socks&qty=-1"), http.StatusBadRequest},
		"returning unpaid goods":   {ada.post(order.path+"/return", "sku=socks&unit=1"), http.StatusConflict},
		"changing a foreign order": {eve.post(order.path+"/edit", ""), http.StatusNotFound},
		"bypassing the queue":      {eve.post("/cart", "sku=sneaker&qty=1"), http.StatusBadRequest},
		"a form from another site": {stranger.post("/cart", "sku=socks&qty=1"), http.StatusForbidden},
		"an unsigned webhook":      {stranger.post("/webhooks/stripe", `{}`), http.StatusBadRequest},
		"a large body":             {eve.post("/turn", "sku=sneaker&ticket="+strings.Repeat("x", 3000)), http.StatusRequestEntityTooLarge},
	} {
		if c.response.status != c.status {
			t.Errorf("%s: status %d, want %d", name, c.response.status, c.status)
		}
	}
	socks(units{held: 1})

	const markup = `<img src="x">`
	if p := eve.post("/cart", "qty=1&sku="+markup); !p.has(markup) || strings.Contains(p.body, "<img") {
		t.Errorf("the name is missing or not escaped:\n%s", p.body)
	}
	eve.submit("/turn", "sku=sneaker&ticket=forged")
	eve.expect(eve.buy("socks", 1), "Not ordered", "Please join the queue.")
}

// The request is written by hand, because net/http would remove the header.
func surviveTrailerHeader(t *testing.T, s *shop) {
	conn, err := net.Dial("tcp", strings.TrimPrefix(s.url, "http://"))
	must(t, err)
	defer conn.Close()
	must(t, conn.SetDeadline(time.Now().Add(waittest.Patience)))
	_, err = io.WriteString(conn, "GET /queue.js HTTP/1.1\r\nHost: shop\r\nTrailer: x\r\nConnection: close\r\n\r\n")
	must(t, err)
	if response, err := io.ReadAll(conn); !bytes.HasPrefix(response, []byte("HTTP/1.1 200")) {
		t.Errorf("response %.100q, error %v", response, err)
	}
}

// The signal goes only to start.js, so the test fails unless start.js stops both programs.
func interrupt(t *testing.T, s *shop) {
	must(t, s.cmd.Process.Signal(os.Interrupt))
	waittest.Receive(t, "all processes exit", s.exited)
	if code := s.cmd.ProcessState.ExitCode(); code != 0 {
		t.Errorf("exit code %d", code)
	}
	if err := syscall.Kill(s.nodePID, 0); !errors.Is(err, syscall.ESRCH) {
		t.Errorf("the node still exists: %v", err)
	}
	if _, err := os.Stat(filepath.Dir(s.keyFile)); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the node's directory still exists: %v", err)
	}
}
