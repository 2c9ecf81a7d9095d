package api

import (
	"fmt"
	"maps"
	"math"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/cluster/meta"
	"holdfast/stock"
)

// Each sender offers its rate for 100 s to a bucket of 100 requests per second.
func TestBucketDividesItsRate(t *testing.T) {
	t.Parallel()
	shop := sender{caller: "shop"}
	partner := sender{caller: "partner"}
	third := sender{}
	repeater := sender{caller: "shop", repeated: true}
	type rates = map[sender]int
	for name, c := range map[string]struct{ offered, want rates }{
		"one caller has the whole rate":  {rates{shop: 500}, rates{shop: 100}},
		"one user has the whole rate":    {rates{repeater: 500}, rates{repeater: 100}},
		"a flood gets what is left":      {rates{shop: 20, partner: 1000}, rates{shop: 20, partner: 80}},
		"floods get equal shares":        {rates{shop: 100, partner: 1000, third: 10}, rates{shop: 45, partner: 45, third: 10}},
		"repetitions get what is left":   {rates{shop: 50, repeater: 1000}, rates{shop: 50, repeater: 50}},
		"repetitions get nothing":        {rates{shop: 125, repeater: 1000}, rates{shop: 100, repeater: 0}},
		"repetitions use their own half": {rates{partner: 1000, repeater: 200}, rates{partner: 50, repeater: 50}},
	} {
		synctest.Test(t, func(t *testing.T) {
			b := newBucket(100)
			admitted := rates{}
			got := rates{}
			for ms := range 100_000 {
				for from, rate := range c.offered {
					if ms%(1000/rate) == 0 && b.allow(from, 10) {
						admitted[from]++
					}
				}
				b.drained = b.drained.Add(-time.Millisecond)
			}
			for from := range c.offered {
				got[from] = int(math.Round(float64(admitted[from]) / 100))
			}
			if !maps.Equal(got, c.want) {
				t.Errorf("%s: got %v, want %v", name, got, c.want)
			}
			b.drain(100)
			if len(b.levels) != 0 {
				t.Errorf("%s: an idle bucket keeps %v", name, b.levels)
			}
		})
	}
}

// withPartner adds a second key name, whose key is "two".
func withPartner(t *testing.T) func(*Config) {
	return withKeys(t, entryOf("shop", "admin", "one"), entryOf("partner", "order", "two"), identityEntry(identityKey))
}

func TestOneKeyNameLeavesOthersTheirShareOfOrders(t *testing.T) {
	for _, headers := range [][]string{nil, {highPriority}, {markedRetry}} {
		inRoom(t, func(t *testing.T, s *room) {
			s.server.SetLimits(meta.Limits{Enabled: true, LimitedRPS: 4, RejectRPS: 8, Burst: 4})
			for second := range 3 {
				var items []string
				for i := range 20 {
					items = append(items, fmt.Sprintf(`{"key":"%d-%d","sku":"shoe","user":"%[1]d-%d"}`, second, i))
				}
				s.key = "two"
				if a := s.public(postBatch, `{"orders":[`+strings.Join(items, ",")+`]}`, headers...); !strings.Contains(a.body, "_rps") {
					t.Fatalf("%q: the flood was not limited: %s", headers, a.body)
				}
				s.key = "one"
				for i := range 2 { // The partner has named the same users.
					s.want(s.orderWith(fmt.Sprint(second, "-", i), ""), 201, "")
				}
				s.pass(time.Second)
			}
		}, withPartner(t))
	}
}

func TestOneUserLeavesTheRatesToOtherUsers(t *testing.T) {
	for name, limits := range map[string]meta.Limits{
		"limited_rps":   {Enabled: true, LimitedRPS: 5, Burst: 5},
		"reject_rps":    {Enabled: true, RejectRPS: 5, Burst: 5},
		"both":          {Enabled: true, LimitedRPS: 2, RejectRPS: 5, Burst: 5},
		"priority_only": {Degradation: meta.DegradationPriorityOnly},
	} {
		inRoom(t, func(t *testing.T, s *room) {
			s.leader.state.Serving = stock.QueuePosition{Draw: math.MaxUint64}
			s.server.SetLimits(limits)
			for second := range 3 {
				var last response
				for range 8 {
					last = s.orderWith("mallory", ticketIn("shoe", "mallory", 0))
				}
				if last.status != 503 {
					t.Fatalf("%s: the flood was not limited: %s", name, last.body)
				}
				for i := range 4 {
					user := fmt.Sprint(second, "-", i)
					s.want(s.orderWith(user, ticketIn("shoe", user, 0)), 201, "")
				}
				s.pass(time.Second)
			}
		})
	}
}

func TestUselessPaymentsDoNotDisplaceOthers(t *testing.T) {
	for name, c := range map[string]struct {
		key   string
		order func(i int) string
		wait  time.Duration // of the real payment
	}{
		"no order ID":             {"one", func(i int) string { return fmt.Sprint("nonsense-", i) }, 0},
		"unknown IDs":             {"two", func(i int) string { return unknownOrder(i + 2) }, 0},
		"one order, the same key": {"one", func(int) string { return unknownOrder(2) }, 250 * time.Millisecond},
	} {
		inRoom(t, func(t *testing.T, s *room) {
			id := s.place("k", `{"sku":"shoe","user":"ann"}`)
			s.server.SetLimits(meta.Limits{Enabled: true, PaymentRPS: 4})
			var wg sync.WaitGroup
			for i := range 10 {
				wg.Go(func() {
					r := httptest.NewRequest("POST", "/v1/orders/"+c.order(i)+"/payments", strings.NewReader(`{"payment_id":"x"}`))
					r.Header.Set("Content-Type", "application/json")
					r.Header.Set("Authorization", "Bearer "+c.key)
					s.server.Public().ServeHTTP(httptest.NewRecorder(), r)
				})
			}
			synctest.Wait()
			start := time.Now()
			s.want(s.public("POST /v1/orders/"+id+"/payments", `{"payment_id":"p"}`), 200, "")
			if waited := time.Since(start); waited != c.wait {
				t.Errorf("%s: the payment waited %v, want %v", name, waited, c.wait)
			}
			wg.Wait()
		}, withPartner(t))
	}
}

func unknownOrder(i int) string { return stock.OrderID{Counter: uint64(1000 + i)}.String() }

func TestPollsOfOthersLeaveBrowsersTheirShare(t *testing.T) {
	for name, flood := range map[string]func(s *room, i int) response{
		"a key with many users": func(s *room, i int) response {
			return s.public(getPosition, "", "Queue-Ticket: "+ticketIn("shoe", fmt.Sprint(i), 0))
		},
		"a user with many tickets": func(s *room, i int) response {
			sku := fmt.Sprint("sku-", i)
			return s.browser("GET /v1/queues/"+sku+"/position", "", "Queue-Ticket: "+ticketIn(sku, "mallory", 0))
		},
	} {
		inRoom(t, func(t *testing.T, s *room) {
			for i := range 4 {
				flood(s, i)
			}
			if a := flood(s, 4); resultOf(a.json(t)) != boundQueuePolls {
				t.Errorf("%s: the flood was not limited: %s", name, a.body)
			}
			s.want(s.poll(ticketIn("shoe", "0", 0)), 200, "")
		}, func(c *Config) { c.MaxQueuePolls = 4 })
	}
}

func TestBrowserCannotSearchForSKUs(t *testing.T) {
	inRoom(t, func(t *testing.T, s *room) {
		join := func(sku string) response {
			return s.browser("POST /v1/queues/"+sku+"/tickets", `{"identity_token":"`+s.identity("mallory")+`"}`, "X-Request-Id: r")
		}
		unknown := join("guess")
		s.want(unknown, 400, "invalid_value")
		calls := s.core.Calls()
		s.want(join("another-guess"), 429, "rate_limited")
		if s.core.Calls() != calls {
			t.Error("a rejected join reached the leader")
		}
		s.leader.change(func() { s.leader.state.Queue = stock.Queue{} })
		s.pass(time.Second)
		if existing := join("shoe"); existing.body != unknown.body {
			t.Errorf("a SKU without a queue: %s\nan unknown SKU: %s", existing.body, unknown.body)
		}
	})
}

func TestKeyCannotUseUpTheWindowOfABrowser(t *testing.T) {
	inRoom(t, func(t *testing.T, s *room) {
		ticket := s.want(s.public(postJoin, `{"user":"ann"}`), 201, "")["ticket"].(string)
		s.want(s.public(getPosition, "", "Queue-Ticket: "+ticket), 200, "")
		s.want(s.join(s.identity("ann")), 201, "")
		s.want(s.poll(ticket), 200, "")
	})
}

// turnProbe records how many turns are taken while the response is written.
type turnProbe struct {
	*httptest.ResponseRecorder
	server *Server
	turns  int
}

func (p *turnProbe) Write(b []byte) (int, error) {
	p.turns = len(p.server.turns)
	return p.ResponseRecorder.Write(b)
}

func TestJoinHoldsNoTurnWhileItWrites(t *testing.T) {
	inRoom(t, func(t *testing.T, s *room) {
		s.want(s.join(s.identity("ann")), 201, "") // The next join does not wait for the leader.
		r := httptest.NewRequest("POST", "/v1/queues/shoe/tickets", strings.NewReader(`{"identity_token":"`+s.identity("bob")+`"}`))
		r.Header.Set("Content-Type", "application/json")
		w := &turnProbe{ResponseRecorder: httptest.NewRecorder(), server: s.server}
		s.server.WaitingRoom().ServeHTTP(w, r)
		if w.Code != 201 || w.turns != 0 {
			t.Errorf("status %d, written with %d turns", w.Code, w.turns)
		}
	})
}
