package client_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	"holdfast/client"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func newClient(t *testing.T, cfg client.Config) *client.Client {
	t.Helper()
	c, err := client.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestAddresses(t *testing.T) {
	for _, addr := range []string{"ftp://x", "http://", "http://x/v1/orders", "http://x/shop/v1/", "http://x?q", "http://[::1", "::"} {
		if _, err := client.New(client.Config{Addr: addr}); !errors.Is(err, client.ErrAddr) {
			t.Errorf("%q: %v", addr, err)
		}
	}
	c := newClient(t, client.Config{AdminAddr: "127.0.0.1:1"})
	_, err := c.PlaceOrder(t.Context(), "k", client.NewOrder{})
	if !errors.Is(err, client.ErrAddr) || !client.IsNotExecuted(err) || client.IsUnknown(err) {
		t.Errorf("without an address: %v", err)
	}
	c = newClient(t, client.Config{Addr: "127.0.0.1:1"})
	_, err = c.PlaceOrder(t.Context(), "k", client.NewOrder{})
	if !strings.HasPrefix(err.Error(), "client: not sent: ") || !client.IsUnreachable(err) || !client.IsNotExecuted(err) ||
		client.IsUnknown(err) || client.IsRefused(err) {
		t.Errorf("connection refused: %v", err)
	}
}

// net/http must not resend an order, because its copy would lack Idempotency-Retry.
func TestNoSilentResend(t *testing.T) {
	var orders atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			fmt.Fprint(w, `{"id":"x","state":"held"}`)
			return
		}
		orders.Add(1)
		if got := r.Header.Get("Idempotency-Key"); got != "k" {
			t.Errorf("the key arrives as %q", got)
		}
		panic(http.ErrAbortHandler) // the connection breaks, after the order was read
	}))
	defer server.Close()
	c := newClient(t, client.Config{Addr: server.URL})
	defer c.Close()
	// net/http resends only on a reused connection.
	if _, err := c.Order(t.Context(), "x"); err != nil {
		t.Fatal(err)
	}
	_, err := c.PlaceOrder(t.Context(), "k", client.NewOrder{SKU: "s", User: "u"})
	if !strings.HasPrefix(err.Error(), "client: outcome unknown: ") || orders.Load() != 1 || !client.IsUnknown(err) ||
		client.IsNotExecuted(err) || client.IsRefused(err) {
		t.Errorf("sent %d times: %v", orders.Load(), err)
	}
}

// A diverted order's Location may differ only in its port, where net/http would send the key too.
func TestAPIKeyStaysSecret(t *testing.T) {
	const key = "hf_secret"
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if got := r.Header.Get("Authorization"); r.URL.Path != "/v1/orders" || got != "Bearer "+key {
			t.Errorf("%s got %q", r.URL, got)
			return
		}
		http.Redirect(w, r, "/elsewhere", http.StatusTemporaryRedirect)
	}))
	defer server.Close()
	for _, custom := range []*http.Client{nil, server.Client()} {
		cfg := client.Config{Addr: server.URL, APIKey: key + "\n", HTTP: custom, Timeout: time.Minute}
		c := newClient(t, cfg).Retrying(client.RetryPolicy{Attempts: 1, AttemptTimeout: time.Minute})
		_, err := c.PlaceOrderUntilKnown(t.Context(), "k", client.NewOrder{SKU: "shoe", User: "ann"})
		if !errors.Is(err, client.ErrNotHoldfast) {
			t.Errorf("a redirect: %v", err)
		}
		for _, v := range []any{cfg, &cfg, c, *c, err} {
			if text := fmt.Sprintf("%v %+[1]v %#[1]v %[1]s", v); strings.Contains(text, key) {
				t.Errorf("%T is printed as %s", v, text)
			}
		}
		c.Close()
	}
}

func TestNoCallAcceptsAProxysJSON(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `{"status":"ok"}`)
	}))
	defer server.Close()
	c := newClient(t, client.Config{Addr: server.URL, AdminAddr: server.URL, Timeout: time.Minute})
	defer c.Close()
	once := c.Retrying(client.RetryPolicy{Attempts: 1, AttemptTimeout: time.Minute})
	exempt := []string{
		"Live", "Ready", "Version", "OpenAPI", // describe whatever responds
		"Backup", "CallAdmin", "CallAdminIfMatch", // leave the content to their caller
		"Follow", "FeedPages", "HandlePayment", // only combine other calls
	}
	for method, call := range reflect.ValueOf(once).Methods() {
		takesContext := call.Type().NumIn() > 0 && call.Type().In(0) == reflect.TypeFor[context.Context]()
		if !takesContext || slices.Contains(exempt, method.Name) {
			continue
		}
		args := []reflect.Value{reflect.ValueOf(t.Context())}
		for i := 1; i < call.Type().NumIn(); i++ {
			arg := reflect.New(call.Type().In(i)).Elem()
			switch arg.Kind() {
			case reflect.String:
				arg.SetString("x")
			case reflect.Slice:
				arg = reflect.MakeSlice(arg.Type(), 1, 1)
			}
			args = append(args, arg)
		}
		results := call.Call(args)
		err, _ := results[len(results)-1].Interface().(error)
		if !errors.Is(err, client.ErrNotHoldfast) {
			t.Errorf("%s: %v", method.Name, err)
		}
	}
}

func TestProblemText(t *testing.T) {
	at := time.Date(2030, 1, 31, 11, 0, 0, 0, time.FixedZone("", 3600))
	for want, p := range map[string]client.Problem{
		"sku_not_found (404): None.":                          {Code: "sku_not_found", Status: 404, Detail: "None."},
		"frozen (423): Frozen":                                {Code: "frozen", Status: 423, Title: "Frozen"},
		"limit_exceeded (409): Over. (limit 1; used 0)":       {Code: "limit_exceeded", Status: 409, Detail: "Over.", Limit: 1},
		"insufficient_stock (409): Few. (available 0)":        {Code: "insufficient_stock", Status: 409, Detail: "Few."},
		"invalid_value (400): No. (qty must be an integer)":   {Code: "invalid_value", Status: 400, Detail: "No.", Field: "qty", Reason: "must be an integer"},
		"unknown_field (400): No. (price)":                    {Code: "unknown_field", Status: 400, Detail: "No.", Field: "price"},
		"sku_exists (409): Otherwise. (differs: stock, mode)": {Code: "sku_exists", Status: 409, Detail: "Otherwise.", Differs: []string{"stock", "mode"}},
		"not_started (403): Later. (opens_at 2030-01-31T10:00:00.000Z)": {
			Code: "not_started", Status: 403, Detail: "Later.", OpensAt: &at},
		"duplicate_payment (409): Paid.": {Code: "duplicate_payment", Status: 409, Detail: "Paid.", FirstPaymentID: "pay-1"},
	} {
		if got := p.Error(); got != want {
			t.Errorf("%q, not %q", got, want)
		}
	}
}

func TestPlainHTTPToTLSListenerIsNotExecuted(t *testing.T) {
	for _, sent := range []bool{false, true} {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if !sent {
				w.Header().Set("Holdfast-Requires-Tls", "true")
			}
			http.Error(w, "400 Bad Request", http.StatusBadRequest)
		}))
		c, err := client.New(client.Config{Addr: s.URL})
		if err != nil {
			t.Fatal(err)
		}
		_, err = c.PlaceOrder(t.Context(), "k", client.NewOrder{SKU: "shoe", User: "ann"})
		if client.IsUnknown(err) != sent || client.IsNotExecuted(err) == sent || strings.Contains(err.Error(), "use https") == sent {
			t.Errorf("sent=%v: %v", sent, err)
		}
		c.Close()
		s.Close()
	}
}

func TestExpiredCertificateNamesTheClock(t *testing.T) {
	err := &client.NoResponseError{Err: &tls.CertificateVerificationError{Err: x509.CertificateInvalidError{Reason: x509.Expired}}}
	if !strings.Contains(err.Error(), "clock") {
		t.Error(err)
	}
}
