package client_test

import (
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/client"
)

var breakerOpen = step{
	status: 503, retryAfter: 1,
	body: `{"type":"urn:holdfast:problem:no_leader","code":"no_leader","status":503,"bound":"circuit_breaker"}`,
}

// fixedNodes is a transport whose hosts a, b and c always respond with their step.
type fixedNodes struct {
	t     *testing.T
	steps [3]step
}

func (f *fixedNodes) RoundTrip(r *http.Request) (*http.Response, error) {
	return (&script{t: f.t, steps: f.steps[r.URL.Host[0]-'a':]}).RoundTrip(r)
}

func (f *fixedNodes) client() *client.Client {
	return newClient(f.t, client.Config{Nodes: []string{"a", "b", "c"}, HTTP: &http.Client{Transport: f}, DisableGrouping: true})
}

func TestOpenBreakerEndsACall(t *testing.T) {
	dead := step{err: notSent}
	electing := step{status: 503, code: "no_leader", retryAfter: 1}
	accepted := func(err error) bool { return err == nil }
	rejected := func(err error) bool { return client.IsNotExecuted(err) && client.CodeOf(err) == "no_leader" }
	for name, c := range map[string]struct {
		nodes         [3]step
		want          func(error) bool
		patient, slow bool
	}{
		"the majority is dead":  {nodes: [3]step{dead, breakerOpen, dead}, want: rejected},
		"one node is cut off":   {nodes: [3]step{breakerOpen, dead, fine}, want: accepted},
		"a response is lost":    {nodes: [3]step{breakerOpen, {err: broken}, breakerOpen}, want: client.IsUnknown},
		"the others elect":      {nodes: [3]step{breakerOpen, electing, electing}, want: rejected, slow: true},
		"the caller is patient": {nodes: [3]step{breakerOpen, breakerOpen, breakerOpen}, want: rejected, patient: true, slow: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			shop := (&fixedNodes{t, c.nodes}).client().Retrying(client.RetryPolicy{WaitForLeader: c.patient})
			for range 3 {
				began := time.Now()
				_, err := shop.PlaceOrderUntilKnown(t.Context(), "k", client.NewOrder{})
				took := time.Since(began)
				if slow := took > 50*time.Millisecond; !c.want(err) || slow != c.slow {
					t.Errorf("%s: %v after %v", name, err, took)
				}
			}
		})
	}
}

func TestOutageSendsOnlyProbesToASilentNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		shop := (&fixedNodes{t, [3]step{breakerOpen, {hang: true}, {err: notSent}}}).client()
		var delayed atomic.Int32
		order := func() {
			began := time.Now()
			_, _ = shop.PlaceOrderUntilKnown(t.Context(), "k", client.NewOrder{})
			if time.Since(began) > 50*time.Millisecond {
				delayed.Add(1)
			}
		}
		order()
		var buyers sync.WaitGroup
		for range 60 {
			<-time.After(300 * time.Millisecond)
			buyers.Go(order)
		}
		buyers.Wait()
		if got := delayed.Load(); got != 2 {
			t.Errorf("%d calls have waited, want the first and one probe", got)
		}
	})
}
