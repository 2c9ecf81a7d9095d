package visitors

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/client"
)

// fakeQueue sells one unit. poll computes the response to a poll from the time since the opening.
type fakeQueue struct {
	poll    func(since time.Duration) (status int, body any)
	ticket  func() string
	opensAt atomic.Pointer[time.Time]
	sold    atomic.Int64
}

func (q *fakeQueue) RoundTrip(r *http.Request) (*http.Response, error) {
	status, body := 200, any(client.SKU{SKU: "shoe", Stock: 1, Available: 1 - q.sold.Load(), Sold: q.sold.Load()})
	switch {
	case r.Method == http.MethodPut || r.Method == http.MethodPatch:
		var spec client.SKUSpec
		if err := json.NewDecoder(r.Body).Decode(&spec); err != nil {
			return nil, err
		}
		q.opensAt.Store(spec.OpensAt)
	case strings.HasSuffix(r.URL.Path, "/tickets"):
		body = client.Joined{Ticket: q.ticket(), Position: client.Position{State: client.QueueUpcoming, PollAfterMS: 3000}}
	case strings.HasSuffix(r.URL.Path, "/position"):
		status, body = q.poll(time.Since(*q.opensAt.Load()))
	}
	w := httptest.NewRecorder()
	w.WriteHeader(status)
	err := json.NewEncoder(w).Encode(body)
	return w.Result(), err
}

// activeAfter keeps users waiting for a time, in which their position changes by step each second.
func activeAfter(wait time.Duration, step int64) func(time.Duration) (int, any) {
	return func(since time.Duration) (int, any) {
		if since >= wait {
			return 200, client.Position{State: client.QueueActive}
		}
		return 200, client.Position{State: client.QueueWaiting, Ahead: new(1000 + step*int64(since.Seconds())), PollAfterMS: 5000}
	}
}

func TestCrowdDetectsABrokenQueue(t *testing.T) {
	same := func() string { return "t" }
	for name, tc := range map[string]struct {
		queue                   *fakeQueue
		moved, stranded, unsold bool
	}{
		"correct":             {queue: &fakeQueue{poll: activeAfter(30*time.Second, -1), ticket: same}},
		"position falls back": {queue: &fakeQueue{poll: activeAfter(30*time.Second, 1), ticket: same}, moved: true},
		"served too late":     {queue: &fakeQueue{poll: activeAfter(70*time.Second, 0), ticket: same}, stranded: true},
		"second draw": {
			queue: &fakeQueue{poll: activeAfter(0, 0), ticket: rand.Text}, moved: true,
		},
		"ticket rejected": {
			queue: &fakeQueue{ticket: same, poll: func(time.Duration) (int, any) {
				return 403, client.Problem{Type: "urn:holdfast:problem:ticket_required", Code: "ticket_required"}
			}},
			moved: true, unsold: true,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, err := client.New(client.Config{Addr: "a:1", AdminAddr: "a:2", HTTP: &http.Client{Transport: tc.queue}})
				if err != nil {
					t.Fatal(err)
				}
				var orderCtx atomic.Pointer[context.Context]
				r, err := New(Config{
					Clients: []*client.Client{c}, SKU: client.SKUSpec{SKU: "shoe", Stock: 1}, Visitors: 20, Callers: 4,
					Order: func(ctx context.Context, _ int, _ string) bool {
						orderCtx.Store(&ctx)
						return tc.queue.sold.CompareAndSwap(0, 1)
					},
				}).Run(t.Context())
				if ctx := orderCtx.Load(); ctx != nil && (*ctx).Err() != nil {
					t.Error("the end of the sale cancels payments in flight")
				}
				if err != nil || r.Joined != 20 || (r.Moved > 0) != tc.moved || (r.Stranded > 0) != tc.stranded || (r.Unsold > 0) != tc.unsold {
					t.Errorf("%+v, %v", r, err)
				}
			})
		})
	}
}
