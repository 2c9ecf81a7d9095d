package client_test

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/client"
)

// script is a transport that responds to each attempt with the next step.
type script struct {
	t     *testing.T
	steps []step
	// For each attempt: Idempotency-Retry, the start time and Request-Timeout-Ms.
	marked  []bool
	at      []time.Duration
	timeout []string
	began   time.Time
}

// step is a response or a transport error.
type step struct {
	status     int
	code       string
	retryAfter int
	err        error
	body       string
	hang       bool
}

func (s *script) RoundTrip(r *http.Request) (*http.Response, error) {
	if len(s.sent()) >= len(s.steps) {
		s.t.Errorf("attempt %d was not expected", len(s.sent())+1)
		return nil, io.EOF
	}
	next := s.steps[len(s.sent())]
	s.marked = append(s.marked, r.Header.Get("Idempotency-Retry") == "true")
	s.at = append(s.at, time.Since(s.began))
	s.timeout = append(s.timeout, r.Header.Get("Request-Timeout-Ms"))
	if got := map[string][]string(r.Header)["idempotency-key"]; len(got) != 1 || got[0] != "k" {
		s.t.Errorf("key %q", got)
	}
	if next.hang {
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
	if next.err != nil {
		return nil, next.err
	}
	body := next.body
	if next.status == 201 {
		body = `{"id":"1","state":"held"}`
	} else if next.code != "" {
		body = `{"type":"urn:holdfast:problem:` + next.code + `","code":"` + next.code + `","status":` + strconv.Itoa(next.status) + `}`
	}
	h := http.Header{}
	if next.retryAfter > 0 {
		h.Set("Retry-After", strconv.Itoa(next.retryAfter))
	}
	return &http.Response{StatusCode: next.status, Header: h, Body: io.NopCloser(strings.NewReader(body))}, nil
}

func (s *script) sent() []bool { return s.marked }

var (
	notSent = &net.OpError{Op: "dial", Err: errors.New("refused")}
	broken  = &net.OpError{Op: "read", Err: errors.New("reset")}
	fine    = step{status: 201}
)

func TestUntilKnown(t *testing.T) {
	for _, row := range []struct {
		name  string
		steps []step
		// marks has "+" for each attempt with Idempotency-Retry and "-" for each attempt without.
		marks string
		code  string
		// is holds the expected verdict.
		is string
	}{
		{"at once", []step{fine}, "-", "", "ok"},
		{"a refusal is final", []step{{status: 409, code: "sold_out"}}, "-", "sold_out", "refused"},
		{"a fault in the request is final", []step{{status: 400, code: "invalid_value"}}, "-", "invalid_value", "refused"},
		{"503 was not executed", []step{{status: 503, code: "overloaded"}, fine}, "--", "", "ok"},
		{"connection refused", []step{{err: notSent}, {err: notSent}, fine}, "---", "", "ok"},
		{"a lost answer marks the retry", []step{{err: broken}, fine}, "-+", "", "ok"},
		{"504 marks the retry", []step{{status: 504, code: "outcome_unknown"}, {status: 409, code: "sold_out"}}, "-+", "sold_out", "refused"},
		{"500 marks the retry", []step{{status: 500, code: "internal"}, {status: 423, code: "frozen"}}, "-+", "frozen", "refused"},
		{"the doubt stays", []step{{err: broken}, {status: 503, code: "no_leader"}, {err: notSent}, fine}, "-+++", "", "ok"},
		{"a refusal in doubt", []step{{err: broken}, {status: 403, code: "ended"}}, "-+", "ended", "refused"},
		{"a revoked ticket in doubt", []step{{err: broken}, {status: 403, code: "ticket_required"}}, "-+", "ticket_required", "refused"},
		{"a refusal before the key was looked at", []step{{err: broken}, {status: 401, code: "unauthenticated"}}, "-+", "unauthenticated", "unknown"},
		{"an old server's answer", []step{{err: broken}, {status: 404, code: "route_not_found"}}, "-+", "route_not_found", "unknown"},
		{"no Holdfast", []step{{status: 502, body: "<html>"}, fine}, "-+", "", "ok"},
		{"a gateway's JSON error", []step{{status: 503, body: `{"code":"unavailable"}`}, fine}, "-+", "", "ok"},
		{"a gateway's JSON conflict", []step{{status: 409, body: `{"code":"aborted"}`}, fine}, "-+", "", "ok"},
		{"a gateway's JSON success", []step{{status: 200, body: `{"status":"ok"}`}, fine}, "-+", "", "ok"},
		{"a rate limit is a refusal", []step{{status: 429, code: "rate_limited"}}, "-", "rate_limited", "refused"},
		{"a rate limit in doubt", []step{{err: broken}, {status: 429, code: "rate_limited"}, fine}, "-++", "", "ok"},
		{"nothing but 503", []step{{status: 503, code: "draining"}, {status: 503, code: "draining"}, {status: 503, code: "draining"},
			{status: 503, code: "draining"}}, "----", "draining", "not executed"},
		{"503 after a doubt", []step{{err: broken}, {status: 503, code: "draining"}, {status: 503, code: "draining"},
			{status: 503, code: "draining"}}, "-+++", "draining", "unknown"},
		{"nothing but silence", []step{{err: broken}, {err: broken}, {err: broken}, {err: broken}}, "-+++", "", "unknown"},
	} {
		t.Run(row.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &script{t: t, steps: row.steps, began: time.Now()}
				c, err := client.New(client.Config{Addr: "http://h", HTTP: &http.Client{Transport: s}})
				if err != nil {
					t.Fatal(err)
				}
				p, err := c.Retrying(client.RetryPolicy{Attempts: 4}).PlaceOrderUntilKnown(t.Context(), "k", client.NewOrder{})
				if got := verdict(t, err); got != row.is || client.CodeOf(err) != row.code {
					t.Errorf("%s: %v, want %s %s", got, err, row.is, row.code)
				}
				if _, ok := errors.AsType[*client.OutcomeUnknownError](err); ok != (row.is == "unknown") || p.Key != "k" {
					t.Errorf("a %T with the key %q", err, p.Key)
				}
				if got := marks(s.marked); got != row.marks || p.Attempts != len(row.marks) {
					t.Errorf("attempts %s (%d), want %s", got, p.Attempts, row.marks)
				}
			})
		})
	}
}

// verdict classifies err and checks that the Is functions are consistent.
func verdict(t *testing.T, err error) string {
	t.Helper()
	if (client.IsUnknown(err) && client.IsNotExecuted(err)) || (client.IsRefused(err) && !client.IsNotExecuted(err)) {
		t.Errorf("%v is everything at once", err)
	}
	switch {
	case err == nil:
		return "ok"
	case client.IsRefused(err):
		return "refused"
	case client.IsNotExecuted(err):
		return "not executed"
	case client.IsUnknown(err):
		return "unknown"
	}
	return "nothing"
}

func marks(marked []bool) string {
	var b strings.Builder
	for _, m := range marked {
		if m {
			b.WriteByte('+')
		} else {
			b.WriteByte('-')
		}
	}
	return b.String()
}

func TestNoRetryByDefault(t *testing.T) {
	for _, first := range []step{{status: 503, code: "overloaded"}, {status: 504, code: "outcome_unknown"}, {err: broken}, {err: notSent}} {
		s := &script{t: t, steps: []step{first}}
		c, err := client.New(client.Config{Addr: "http://h", HTTP: &http.Client{Transport: s}})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := c.PlaceOrder(t.Context(), "k", client.NewOrder{}); err == nil || len(s.marked) != 1 {
			t.Errorf("%+v: %v after %d attempts", first, err, len(s.marked))
		}
	}
}

func TestBackoffDoublesAndHonorsRetryAfter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		busy := step{status: 503, code: "overloaded"}
		s := &script{t: t, began: time.Now(), steps: []step{busy, busy, busy, {status: 503, code: "overloaded", retryAfter: 2},
			{status: 503, code: "overloaded", retryAfter: 30}, {hang: true}, fine}}
		c, err := client.New(client.Config{Addr: "http://h", HTTP: &http.Client{Transport: s}})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		c = c.Retrying(client.RetryPolicy{Backoff: 100 * time.Millisecond, MaxBackoff: 3 * time.Second, AttemptTimeout: 4 * time.Second,
			Random: func() float64 { return 0 }})
		if _, err := c.PlaceOrder(ctx, "k", client.NewOrder{}); err != nil {
			t.Fatal(err)
		}
		ms := time.Millisecond
		want := []time.Duration{0, 50 * ms, 150 * ms, 350 * ms, 2350 * ms, 32350 * ms, 37850 * ms}
		for i := range want {
			if i >= len(s.at) || s.at[i] != want[i] {
				t.Fatalf("attempts at %v, want %v", s.at, want)
			}
		}
		if s.timeout[0] != "3900" {
			t.Errorf("the server was given %q ms of 4 s", s.timeout[0])
		}
	})
}

func TestContextDeadlineStopsRetries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &script{t: t, began: time.Now(), steps: []step{{hang: true}}}
		c, err := client.New(client.Config{Addr: "http://h", HTTP: &http.Client{Transport: s}})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		defer cancel()
		_, err = c.PlaceOrderUntilKnown(ctx, "k", client.NewOrder{})
		if !errors.Is(err, context.DeadlineExceeded) || len(s.marked) != 1 || s.timeout[0] != "270" {
			t.Errorf("%v after %d attempts, %v", err, len(s.marked), s.timeout)
		}
		// A context without a deadline gets the client's.
		s.steps = append(s.steps, step{hang: true})
		began := time.Now()
		if _, err := c.PlaceOrder(t.Context(), "k", client.NewOrder{}); !errors.Is(err, context.DeadlineExceeded) ||
			time.Since(began) != client.DefaultTimeout {
			t.Errorf("%v after %v", err, time.Since(began))
		}
	})
}
