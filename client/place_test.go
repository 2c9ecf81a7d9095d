package client

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

var oneShoe = NewOrder{SKU: "shoe", User: "u"}

// call returns when the call waits for a response, or has returned.
func (w *wire) call(f func(context.Context) (Placed, error)) <-chan outcome {
	return w.callWithin(time.Minute, f)
}

func (w *wire) callWithin(d time.Duration, f func(context.Context) (Placed, error)) <-chan outcome {
	done := make(chan outcome, 1)
	go func() {
		ctx, cancel := context.WithTimeout(w.Context(), d)
		defer cancel()
		p, err := f(ctx)
		done <- outcome{p, err}
	}()
	synctest.Wait()
	return done
}

func (w *wire) placeSafely(key string) <-chan outcome {
	return w.call(func(ctx context.Context) (Placed, error) { return w.PlaceOrderUntilKnown(ctx, key, oneShoe) })
}

// unknown requires that a call ends with an unknown outcome.
func (w *wire) unknown(done <-chan outcome) *OutcomeUnknownError {
	w.Helper()
	got := <-done
	e, ok := errors.AsType[*OutcomeUnknownError](got.err)
	if !ok || !IsUnknown(e) || IsNotExecuted(e) || IsRefused(e) || e.Key == "" || e.Key != got.Key {
		w.Fatalf("%+v, want an unknown outcome with its key", got)
	}
	return e
}

func TestGeneratedKeySurvivesACancellation(t *testing.T) {
	onWire(t, Config{}, func(w *wire) {
		ctx, cancel := context.WithCancel(w.Context())
		done := w.call(func(context.Context) (Placed, error) { return w.PlaceOrderUntilKnown(ctx, "", oneShoe) })
		key := (<-w.requests).keys[0]
		cancel()
		unknown := w.unknown(done)
		if unknown.Key != key || !errors.Is(unknown, context.Canceled) {
			w.Errorf("sent the key %s: %v", key, unknown)
		}
		done = w.call(unknown.Resolve)
		w.nextAt(key, "a:1", true).respond(401, `{"code":"unauthenticated"}`)
		done = w.call(w.unknown(done).Resolve)
		w.nextAt(key, "a:1", true).accept()
		if got := <-done; got.err != nil || got.Key != key {
			w.Errorf("%+v", got)
		}
	})
}

func TestUnusableKeyIsNotSent(t *testing.T) {
	onWire(t, Config{}, func(w *wire) {
		_, padded := w.PlaceOrderUntilKnown(w.Context(), "k ", oneShoe) // HTTP drops the space.
		_, retry := w.AsRetry().PlaceOrderUntilKnown(w.Context(), "", oneShoe)
		_, abandon := w.Abandon(w.Context(), "", oneShoe)
		for _, err := range []error{padded, retry, abandon} {
			if CodeOf(err) != "idempotency_key_invalid" {
				w.Error(err)
			}
		}
	})
}

func TestEndedReplayIsRefused(t *testing.T) {
	for state, want := range map[string]string{
		"held": "", "open": "", "confirmed": "", "expired": "order_expired", "cancelled": "invalid_state", "returned": "invalid_state",
		"added_later": "invalid_state",
	} {
		onWire(t, Config{}, func(w *wire) {
			const order = `{"id":"1","state":"held"}`
			alone, grouped := w.placeSafely("a"), w.placeSafely("b")
			w.next("a").respond(201, order, orderStateHeader, state)
			w.next("[b]").respond(200, `{"results":[{"status":201,"current_state":"`+state+`","order":`+order+`}]}`)
			for _, got := range []outcome{<-alone, <-grouped} {
				if CodeOf(got.err) != want || IsRefused(got.err) != (got.err != nil) || got.ID != "1" || got.State != state {
					w.Errorf("%s: %+v", state, got)
				}
			}
		})
	}
}

// The server remembers the refusal of a retry only for the retry's timeout (R4).
func TestRetryOutlastsTheFirstAttempt(t *testing.T) {
	onWire(t, Config{}, func(w *wire) {
		want := func(r *sentRequest, timeout string) *sentRequest {
			w.Helper()
			if got := r.Header.Get("Request-Timeout-Ms"); got != timeout {
				w.Errorf("timeout %s, want %s", got, timeout)
			}
			return r
		}
		done := w.callWithin(3*time.Second, func(ctx context.Context) (Placed, error) { return w.PlaceOrderUntilKnown(ctx, "k", oneShoe) })
		first := want(w.next("k"), "2900")
		<-time.After(2 * time.Second)
		first.err <- io.EOF
		want(w.next("k"), "2900")
		done = w.callWithin(time.Millisecond, w.unknown(done).Resolve)
		want(w.next("k"), "4900").respond(409, soldOut)
		if got := <-done; !IsRefused(got.err) {
			w.Error(got.err)
		}
	})
}

func TestAbandon(t *testing.T) {
	type response struct {
		status int
		body   string
	}
	found := func(state string) response {
		return response{200, `{"outcome":"accepted","current_state":"` + state + `","order":{"id":"1","state":"held"}}`}
	}
	cancelled, denied := response{200, `{"id":"1","state":"cancelled"}`}, response{401, `{"code":"unauthenticated"}`}
	for name, tc := range map[string]struct {
		responses   []response // to the fence and the cancel
		code, state string
		unknown     bool
	}{
		"no order":          {[]response{{200, `{"outcome":"fenced"}`}}, "fenced", "", false},
		"no SKU":            {[]response{{404, `{"code":"sku_not_found"}`}}, "sku_not_found", "", false},
		"held":              {[]response{found("held"), cancelled}, "invalid_state", "cancelled", false},
		"open":              {[]response{found("open"), cancelled}, "invalid_state", "cancelled", false},
		"paid":              {[]response{found("confirmed")}, "", "confirmed", false},
		"expired":           {[]response{found("expired")}, "order_expired", "expired", false},
		"paid meanwhile":    {[]response{found("held"), {409, `{"code":"invalid_state","state":"confirmed"}`}}, "", "confirmed", false},
		"expired meanwhile": {[]response{found("held"), {409, `{"code":"invalid_state","state":"expired"}`}}, "order_expired", "expired", false},
		"a proxy's success": {[]response{{200, `{}`}, found("held"), {200, `{}`}, cancelled}, "invalid_state", "cancelled", false},
		"fence fails":       {[]response{denied}, "unauthenticated", "", true},
		"cancel fails":      {[]response{found("held"), denied}, "unauthenticated", "held", true},
	} {
		onWire(t, Config{}, func(w *wire) {
			cart := NewOrder{Lines: []NewLine{{SKU: "sock"}, {SKU: "cap", Optional: true}, {SKU: "shoe"}}}
			done := w.call(func(ctx context.Context) (Placed, error) { return w.Abandon(ctx, "k", cart) })
			for _, response := range tc.responses {
				r := w.next("")
				if r.URL.Path != "/v1/skus/shoe/outcomes/k/fence" && r.URL.Path != "/v1/orders/1/cancel" {
					w.Errorf("%s: sent %s", name, r.URL)
				}
				r.respond(response.status, response.body)
			}
			got := <-done
			_, unknown := errors.AsType[*OutcomeUnknownError](got.err)
			if CodeOf(got.err) != tc.code || got.State != tc.state || unknown != tc.unknown || IsRefused(got.err) != (tc.code != "" && !unknown) {
				w.Errorf("%s: %+v", name, got)
			}
		})
	}
}

// nextAfter requires the next request at a host, after a pause of d or only a backoff.
func (w *wire) nextAfter(d time.Duration, keys, host string) *sentRequest {
	w.Helper()
	began := time.Now()
	r := w.next(keys)
	if waited := time.Since(began); r.URL.Host != host || waited < d-time.Second/4 || waited > d+time.Second/4 {
		w.Fatalf("%s went to %s after %v, want %s after %v", keys, r.URL.Host, waited, host, d)
	}
	return r
}

func TestRetryAfterConcernsOneNodeOrAll(t *testing.T) {
	const noLeader = `{"status":503,"code":"no_leader"}`
	onWire(t, Config{Nodes: []string{"a:1", "b:1"}}, func(w *wire) {
		done := w.placeSafely("k")
		w.next("k").respond(503, `{"code":"overloaded"}`, "Retry-After", "3")
		w.nextAfter(3*time.Second, "k", "a:1").respond(503, noLeader, "Retry-After", "5")
		w.nextAfter(0, "k", "b:1").respond(503, `{"code":"draining"}`, "Retry-After", "5")
		w.nextAfter(5*time.Second, "k", "a:1").respond(503, `{"code":"degraded"}`, "Retry-After", "60")
		began := time.Now()
		if got := <-done; !IsNotExecuted(got.err) || time.Since(began) != 0 {
			w.Errorf("%v after %v", got.err, time.Since(began))
		}
	})
	onWire(t, Config{Nodes: []string{"b:1"}}, func(w *wire) {
		w.placeSafely("k")
		w.next("k").respond(503, noLeader, "Retry-After", "5")
		w.nextAfter(0, "k", "b:1").err <- &net.OpError{Op: "dial", Err: io.EOF}
		w.nextAfter(5*time.Second, "k", "a:1").accept()
	})
	onWire(t, Config{Nodes: []string{"b:1"}}, func(w *wire) {
		first := w.occupy()
		w.placeSafely("k")
		first.accept()
		w.next("[k]").respond(200, batchOf(noLeader))
		w.nextAfter(0, "k", "b:1").accept()
	})
}

func TestProxysRetryAfterIsRespected(t *testing.T) {
	onWire(t, Config{}, func(w *wire) {
		done := w.placeSafely("k")
		w.next("k").respond(429, "<html>", "Retry-After", time.Now().Add(7*time.Second).UTC().Format(http.TimeFormat))
		w.nextAfter(7*time.Second, "k", "a:1").respond(503, "<html>", "Retry-After", "soon")
		w.nextAfter(0, "k", "a:1").respond(503, "<html>", "Retry-After", "99999999999999999999")
		_ = w.unknown(done)
	})
}

func TestMalformedResponseDoesNotLeakTheKey(t *testing.T) {
	onWire(t, Config{APIKey: "secret"}, func(w *wire) {
		done := w.call(func(ctx context.Context) (Placed, error) { return w.PlaceOrder(ctx, "k", oneShoe) })
		w.next("k").err <- errors.New(`malformed MIME header: missing colon: "Bearer secret"`)
		if err := (<-done).err; !IsUnknown(err) || strings.Contains(err.Error(), "secret") {
			w.Error(err)
		}
	})
}

func TestSwitchOfProtocolsDoesNotBlock(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		conn, _, _ := http.NewResponseController(w).Hijack()
		defer conn.Close()
		io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: other\r\n\r\n")
		io.Copy(io.Discard, conn)
	}))
	defer server.Close()
	c, err := New(Config{Addr: server.URL, Timeout: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.PlaceOrder(t.Context(), "k", oneShoe); !errors.Is(err, ErrNotHoldfast) || !IsUnknown(err) {
		t.Error(err)
	}
}

func TestAdminCallsChangeNodes(t *testing.T) {
	onWire(t, Config{AdminAddr: "a:2", AdminNodes: []string{"b:2"}}, func(w *wire) {
		done := w.call(func(ctx context.Context) (Placed, error) {
			_, err := w.Retrying(RetryPolicy{}).AdjustSKU(ctx, "k", "shoe", 1, "found")
			return Placed{}, err
		})
		w.nextAt("k", "a:2", false).err <- io.EOF
		w.nextAt("k", "b:2", true).respond(200, `{"sku":"shoe"}`)
		if got := <-done; got.err != nil {
			w.Error(got.err)
		}
	})
}

func TestOtherWritesKeepTheirDoubt(t *testing.T) {
	const overloaded = `{"status":503,"code":"overloaded"}`
	onWire(t, Config{AdminAddr: "a:2"}, func(w *wire) {
		errs := make(chan error)
		go func() {
			_, err := w.AsRetry().Return(w.Context(), "", "id", ReturnUnits{})
			errs <- err
			_, err = w.Retrying(RetryPolicy{}).ReportPayment(w.Context(), "id", Charge{PaymentID: "p"})
			errs <- err
			results, _ := w.AsRetry().UpsertSKUs(w.Context(), []SKUItem{{SKU: "shoe"}}, false)
			errs <- results[0].Problem
		}()
		wantUnknown := func(name string) {
			if err := <-errs; !IsUnknown(err) {
				w.Errorf("%s: %v", name, err)
			}
		}
		w.next("").respond(503, overloaded)
		wantUnknown("a marked call that is sent once")
		w.next("").respond(200, `{"status":"ok"}`)
		w.next("").respond(423, `{"code":"frozen"}`)
		wantUnknown("a payment that may arrive after the freeze")
		w.next("").respond(200, batchOf(overloaded))
		wantUnknown("an item of a marked batch")
	})
}

// No response except refund_due may cause a refund, and a failed review must be repeated.
func TestPaymentIsRefundedOnlyIfDue(t *testing.T) {
	full := errors.New("the disk is full")
	event := PaymentEvent{OrderID: "1", PaymentID: "p", Amount: new(int64(0))}
	for name, tc := range map[string]struct {
		status       int
		body, result string
		review       error
	}{
		"confirmed":       {200, `{"result":"confirmed","order":{"id":"1"}}`, Confirmed, nil},
		"refunded before": {200, `{"result":"refund_due","order":{"id":"1"},"refunded_at":"2030-01-01T00:00:00Z"}`, Refunded, nil},
		"a new result":    {200, `{"result":"pending","order":{"id":"1"}}`, "", nil},
		"a proxy's JSON":  {200, `{}`, "", nil},
		"a proxy's 404":   {404, `{"type":"about:blank","code":"order_not_found"}`, "", nil},
		"frozen":          {423, `{"code":"frozen"}`, "", nil},
		"foreign":         {404, `{"code":"order_not_found"}`, Review, nil},
		"a wrong state":   {409, `{"code":"invalid_state"}`, Review, nil},
		"no revision":     {400, `{"code":"missing_field"}`, Review, nil},
		"failed review":   {404, `{"code":"order_not_found"}`, "", full},
	} {
		onWire(t, Config{}, func(w *wire) {
			hooks := PaymentHooks{
				Refund: func(context.Context, string) error { w.Errorf("%s: refunded", name); return nil },
				Review: func(context.Context, PaymentEvent, error) error { return tc.review },
			}
			go func() {
				result, err := w.Retrying(RetryPolicy{Attempts: 1}).HandlePayment(w.Context(), event, hooks)
				if result != tc.result || (err == nil) != (result != "") {
					w.Errorf("%s: %q, %v", name, result, err)
				}
			}()
			w.next("").respond(tc.status, tc.body)
		})
	}
}

func TestWebhookWithoutAmountIsAnError(t *testing.T) {
	onWire(t, Config{}, func(w *wire) {
		hooks := PaymentHooks{
			Refund: func(context.Context, string) error { return nil },
			Review: func(context.Context, PaymentEvent, error) error { return nil },
		}
		result, err := w.HandlePayment(w.Context(), PaymentEvent{OrderID: "1", PaymentID: "p"}, hooks)
		if !errors.Is(err, errNoAmount) {
			w.Errorf("%q, %v", result, err)
		}
	})
}
