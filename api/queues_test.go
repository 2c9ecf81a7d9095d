package api

import (
	"context"
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"holdfast/api/waitingroom"
	"holdfast/cluster/meta"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

const (
	postJoin    = "POST /v1/queues/shoe/tickets"
	getPosition = "GET /v1/queues/shoe/position"
	identityKey = "hf_the-shop-signs-identity-tokens-with-this-key"
)

var ticketKey = []byte("32 bytes that all nodes share...")

// queueLeader plays the leader of the SKU shoe, whose queue a test can change at will.
type queueLeader struct {
	mu     sync.Mutex // guards the fields below
	state  stock.QueueState
	down   bool
	orders []*ledger.Place
	// joined and polling are the reports of all nodes.
	joined  stock.Sketch
	polling []stock.QueuePosition
}

// newQueueLeader returns a queue with a closed cohort of 1,000 users, of whom none is active.
func newQueueLeader() *queueLeader {
	return &queueLeader{state: stock.QueueState{
		Queue: stock.Queue{ID: 7, Open: 1, Sizes: []int64{1000, 0}}, Units: 10, Likely: 5000, PollRate: 5000,
	}}
}

func (l *queueLeader) serve(s *fixture) *queueLeader {
	s.core.Before = func(_ context.Context, r ledger.Request) (out stock.Outcome) {
		l.mu.Lock()
		defer l.mu.Unlock()
		switch r := r.(type) {
		case *ledger.Place:
			l.orders = append(l.orders, r)
		case *ledger.SyncQueue:
			for _, user := range r.Users {
				l.joined.Add(user)
			}
			l.polling = append(l.polling, r.Polling...)
			out.Code = stock.SKUNotFound
			if l.down {
				out.Code = stock.DeadlineExceeded
			} else if r.SKU == "shoe" {
				out.Code, out.Queue = stock.OK, new(l.state)
			}
		}
		return out
	}
	return l
}

func (l *queueLeader) change(f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f()
}

// ticketIn returns a ticket that another node issued in the given cohort.
func ticketIn(sku, user string, cohort uint32) string {
	_, text := waitingroom.NewSigner(ticketKey).Issue(sku, user, &stock.Queue{ID: 7, Open: cohort})
	return text
}

func identityEntry(key string) string { return "- {name: shop, role: identity, key: " + key + "}\n" }

func signIdentity(t testing.TB, key string, claims jwt.MapClaims) string {
	token, err := jwt.NewWithClaims(jwt.SigningMethodHS256, claims).SignedString([]byte(key))
	if err != nil {
		t.Fatal(err)
	}
	return token
}

// room is a node with a waiting room, in virtual time.
type room struct {
	*fixture
	leader *queueLeader
}

func inRoom(t *testing.T, test func(*testing.T, *room), change ...func(*Config)) {
	synctest.Test(t, func(t *testing.T) { test(t, newRoom(t, newQueueLeader(), change...)) })
}

func newRoom(t testing.TB, l *queueLeader, change ...func(*Config)) *room {
	keys := withKeys(t, entryOf("shop", "admin", "one"), identityEntry(identityKey))
	s := newFixture(t, append([]func(*Config){keys}, change...)...)
	s.key = "one"
	s.sku("shoe", `{"stock":100}`)
	return &room{s, l.serve(s)}
}

// pass advances the node's clock and the timers.
func (s *room) pass(d time.Duration) {
	s.clock.advance(d)
	<-time.After(d)
	synctest.Wait()
}

func (s *room) browser(call, body string, headers ...string) response {
	s.t.Helper()
	return serveRequest(s.t, s.server.WaitingRoom(), call, body, headers...)
}

func (s *room) identity(user string) string {
	return signIdentity(s.t, identityKey, jwt.MapClaims{"sub": user, "iat": s.clock.Now().Unix()})
}

func (s *room) join(token string, fields ...any) response {
	s.t.Helper()
	body := jsonObject{"identity_token": token}
	for i, value := range fields {
		body[[]string{"challenge", "answer", "audio"}[i]] = value
	}
	return s.browser(postJoin, string(appendValue(nil, body)))
}

func (s *room) poll(ticket string) response {
	s.t.Helper()
	return s.browser(getPosition, "", "Queue-Ticket: "+ticket)
}

func (s *room) orderWith(user, ticket string) response {
	s.t.Helper()
	return s.public(postOrder, fmt.Sprintf(`{"sku":"shoe","user":%q,"ticket":%q}`, user, ticket), "Idempotency-Key: "+user)
}

// withOneBitChanged returns every text that differs from text in one bit.
func withOneBitChanged(text string) (changed []string) {
	for i := range 8 * len(text) {
		b := []byte(text)
		b[i/8] ^= 1 << (i % 8)
		changed = append(changed, string(b))
	}
	return changed
}

func TestQueueGivesAUserOneTicketOnEveryNode(t *testing.T) {
	inRoom(t, func(t *testing.T, s *room) {
		other := newRoom(t, s.leader)
		ticket := s.want(s.join(s.identity("ann")), 201, "")["ticket"].(string)
		if again := other.want(other.public(postJoin, `{"user":"ann"}`), 201, ""); again["ticket"] != ticket {
			t.Errorf("tickets %q and %q", ticket, again["ticket"])
		}
		if m := other.want(other.poll(ticket), 200, ""); m["state"] != "waiting" || m["ahead"] != nil {
			t.Errorf("in the open cohort: %v", m)
		}
		s.leader.change(func() { s.leader.state.Serving = stock.QueuePosition{Cohort: 1, Draw: math.MaxUint64} })
		other.pass(time.Second)
		if m := other.want(other.public(getPosition, "", "Queue-Ticket: "+ticket), 200, ""); m["state"] != "active" {
			t.Errorf("when the cohort is served: %v", m)
		}
		if s.counter("holdfast_queue_tickets_total") != 1 || other.counter("holdfast_queue_polls_total", "state", "active") != 1 {
			t.Error("a join or a poll was not counted")
		}
	})
}

// A user has one hash in all cohorts, and each poll of a waiting user is reported once.
func TestQueueReportsJoinsAndPollsToTheLeader(t *testing.T) {
	inRoom(t, func(t *testing.T, s *room) {
		s.leader.state.Serving.Draw = math.MaxUint64
		waiting := s.want(s.join(s.identity("ann")), 201, "")["ticket"].(string)
		s.want(s.poll(waiting), 200, "")
		s.want(s.poll(ticketIn("shoe", "bob", 0)), 200, "")
		s.pass(time.Second)
		s.leader.change(func() { s.leader.state.Open, s.leader.state.Sizes = 2, []int64{1000, 1, 0} })
		s.pass(time.Second)
		s.want(s.join(s.identity("ann")), 201, "")
		s.pass(time.Second)
		s.leader.change(func() {
			if l := s.leader; len(l.joined) != 1 || len(l.polling) != 1 || l.polling[0].Cohort != 1 {
				t.Errorf("joined %v, polling %v", l.joined, l.polling)
			}
		})
	})
}

func TestQueueRejectsOneChangedBit(t *testing.T) {
	inRoom(t, func(t *testing.T, s *room) {
		// Without the contract check, which would take most of the time.
		handler := http.HandlerFunc(s.server.WaitingRoom().ServeHTTP)
		token := s.identity("ann")
		for _, changed := range withOneBitChanged(token) {
			a := serveRequest(t, handler, postJoin, `{"identity_token":`+quoted(changed)+`}`)
			if a.status != 401 && a.status != 400 {
				t.Fatalf("token %q: %d %s", changed, a.status, a.body)
			}
		}
		ticket := s.want(s.join(token), 201, "")["ticket"].(string)
		for _, changed := range append(withOneBitChanged(ticket), ticket+"\n", ticket[1:], long(300), ticketIn("cup", "ann", 0)) {
			if a := serveRequest(t, handler, getPosition, "", "Queue-Ticket: "+changed); a.status != 403 {
				t.Fatalf("ticket %q: %d %s", changed, a.status, a.body)
			}
		}
		s.want(s.poll(ticket), 200, "")
	})
}

func TestQueueChecksIdentityClaims(t *testing.T) {
	inRoom(t, func(t *testing.T, s *room) {
		now := s.clock.Now().Unix()
		s.server.SetLimits(meta.Limits{IdentityTTLMS: 60_000})
		for i, c := range []struct {
			claims jwt.MapClaims
			want   string // part of the reason; empty for a valid token
		}{
			{jwt.MapClaims{"sub": "a", "iat": now - 60, "aud": "shoe", "exp": now + 1}, ""},
			{jwt.MapClaims{"sub": "b", "iat": now + 60, "aud": []string{"cup", "shoe"}}, ""},
			{jwt.MapClaims{"sub": "c", "iat": now - 61}, "identity_ttl_ms"},
			{jwt.MapClaims{"sub": "c", "iat": now, "exp": now}, "expired"},
			{jwt.MapClaims{"sub": "c", "iat": now * 1000}, "not valid yet"},
			{jwt.MapClaims{"sub": "c", "iat": now, "nbf": now + 3600}, "not valid yet"},
			{jwt.MapClaims{"sub": "c", "iat": now, "aud": "cup"}, "another SKU"},
			{jwt.MapClaims{"sub": "c"}, "needs iat"},
			{jwt.MapClaims{"sub": long(256), "iat": now}, "valid user"},
			{jwt.MapClaims{"sub": 7, "iat": now}, "sub must be a string"},
		} {
			a := s.join(signIdentity(t, identityKey, c.claims))
			if c.want == "" {
				s.want(a, 201, "")
			} else {
				s.want(a, 401, "identity_invalid")
				if !strings.Contains(a.body, c.want) {
					t.Errorf("case %d: %s", i, a.body)
				}
			}
		}
		claims := jwt.MapClaims{"sub": "d", "iat": now}
		for method, key := range map[jwt.SigningMethod]any{
			jwt.SigningMethodNone: jwt.UnsafeAllowNoneSignatureType, jwt.SigningMethodHS512: []byte(identityKey),
			jwt.SigningMethodHS256: []byte("one"),
		} {
			token, err := jwt.NewWithClaims(method, claims).SignedString(key)
			if err != nil {
				t.Fatal(err)
			}
			s.want(s.join(token), 401, "identity_invalid")
		}
	})
}

func TestQueueIdentityKeyCanBeReplaced(t *testing.T) {
	path := filepath.Join(t.TempDir(), "keys.yaml")
	writeKeys(t, path, entryOf("shop", "admin", "one"), identityEntry(identityKey))
	inRoom(t, func(t *testing.T, s *room) {
		s.want(s.join(s.identity("ann")), 201, "")
		s.want(s.browser(postOrder, "{}"), 404, "route_not_found")
		s.want(s.browser(postJoin, `{"user":"ann"}`), 400, "unknown_field")
		s.key = identityKey
		s.want(s.public(postJoin, `{"user":"ann"}`), 401, "unauthenticated")

		writeKeys(t, path, identityEntry(identityKey+"2"), identityEntry(identityKey+"3"))
		if err := s.server.cfg.Keys.Reload(); err != nil {
			t.Fatal(err)
		}
		s.want(s.join(s.identity("bob")), 401, "identity_invalid")
		s.want(s.join(signIdentity(t, identityKey+"3", jwt.MapClaims{"sub": "bob", "iat": noon.Unix()})), 201, "")
	}, withKeysFile(t, path))
}

func TestQueueIssuesNoTicketBeforeThinkTime(t *testing.T) {
	inRoom(t, func(t *testing.T, s *room) {
		s.leader.state.ThinkMS = 3000
		other := newRoom(t, s.leader)
		token := s.identity("ann")
		first := s.want(s.join(token), 403, "challenge_required")
		if first["wait_ms"] != 3000.0 || first["captcha"] != nil {
			t.Fatal(first)
		}
		s.pass(2 * time.Second)
		if m := s.want(s.join(token, first["challenge"]), 403, "challenge_required"); m["challenge"] != first["challenge"] ||
			m["wait_ms"] != 1000.0 {
			t.Errorf("an early join: %v", m)
		}
		other.pass(2999 * time.Millisecond)
		other.want(other.join(token, first["challenge"]), 403, "challenge_required")
		s.pass(time.Second)
		s.want(s.join(s.identity("bob"), first["challenge"]), 403, "challenge_required")
		other.pass(time.Second)
		other.want(other.join(token, first["challenge"]), 201, "")
		other.pass(5 * time.Minute)
		other.want(other.join(token, first["challenge"]), 403, "challenge_required")
		s.want(s.public(postJoin, `{"user":"eve"}`), 201, "")
	})
}

func TestQueueWithoutLeaderStopsJoinsBeforePolls(t *testing.T) {
	inRoom(t, func(t *testing.T, s *room) {
		ticket := s.want(s.join(s.identity("ann")), 201, "")["ticket"].(string)
		s.leader.change(func() { s.leader.down = true })
		s.pass(waitingroom.MaxJoinAge)
		s.want(s.join(s.identity("bob")), 201, "")
		s.pass(time.Millisecond)
		s.want(s.join(s.identity("eve")), 503, "no_leader")
		s.want(s.poll(ticket), 200, "")
		s.pass(waitingroom.MaxPollAge)
		s.want(s.poll(ticket), 503, "no_leader")
		s.leader.change(func() { s.leader.down = false })
		s.pass(time.Second)
		s.want(s.join(s.identity("eve")), 201, "")
	})
}

func TestQueueThatIsReplacedOrTurnedOff(t *testing.T) {
	inRoom(t, func(t *testing.T, s *room) {
		old := s.want(s.join(s.identity("ann")), 201, "")["ticket"].(string)
		s.leader.change(func() { s.leader.state.ID++ })
		s.pass(time.Millisecond)
		other := newRoom(t, s.leader)
		// This node still has the old state, and must not reject the newer ticket.
		s.want(s.poll(other.want(other.join(s.identity("bob")), 201, "")["ticket"].(string)), 200, "")
		s.want(s.poll(old), 403, "ticket_required")

		s.leader.change(func() { s.leader.state.Queue = stock.Queue{} })
		s.pass(time.Second)
		if m := s.want(s.poll(old), 200, ""); m["state"] != "active" {
			t.Error(m)
		}
		s.want(s.join(s.identity("ann")), 400, "invalid_value")
	})
}

func TestQueueLimitsUsersAndPolls(t *testing.T) {
	inRoom(t, func(t *testing.T, s *room) {
		ticket := s.want(s.join(s.identity("ann")), 201, "")["ticket"].(string)
		s.want(s.poll(ticket), 200, "")
		s.pass(499 * time.Millisecond)
		for _, a := range []response{s.join(s.identity("ann")), s.poll(ticket), s.poll(ticketIn("shoe", "ann", 0))} {
			s.want(a, 429, "rate_limited")
			if a.header.Get("Retry-After") != "1" {
				t.Error(a.header)
			}
		}
		s.want(s.poll("forged"), 403, "ticket_required")
		s.pass(time.Millisecond)
		// The rejected polls took none of the two tokens.
		s.want(s.poll(ticket), 200, "")
		s.want(s.poll(ticketIn("shoe", "bob", 0)), 200, "")
		if m := s.want(s.poll(ticketIn("shoe", "eve", 0)), 503, "overloaded"); m["bound"] != boundQueuePolls {
			t.Error(m)
		}
	}, func(c *Config) { c.MaxQueuePolls = 2 })
}

func TestQueueRequestsDoNotDisplaceOrders(t *testing.T) {
	inRoom(t, func(t *testing.T, s *room) {
		s.want(s.join(long(maxJoinBytes)), 413, "body_too_large")
		for range cap(s.server.turns) {
			s.server.turns <- struct{}{}
		}
		waiting := make(chan response)
		go func() { waiting <- s.join(long(maxJoinBytes / 2)) }()
		synctest.Wait()
		if s.server.bodyMemory.Used() != 0 {
			t.Error("a browser uses the body memory of orders")
		}
		s.want(s.public(postJoin, `{"user":"ann"}`), 201, "")
		if m := s.want(<-waiting, 503, "overloaded"); m["bound"] != boundWaitingRoom {
			t.Error(m)
		}
	})
}

func TestJoinWaitsForTheTicketKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t)
		newQueueLeader().serve(s)
		s.server.signer.Store(nil)
		s.server.hasKey = make(chan struct{})
		s.want(s.public(postJoin, `{"user":"ann"}`), 503, "no_leader")
		waiting := make(chan response)
		go func() { waiting <- s.public(postJoin, `{"user":"ann"}`) }()
		synctest.Wait()
		s.server.SetTicketKey(ticketKey)
		s.want(<-waiting, 201, "")
	})
}

func TestRotationKeepsPositionsAndRetiresOlderKeys(t *testing.T) {
	inRoom(t, func(t *testing.T, s *room) {
		join := func() string { return s.want(s.join(s.identity("ann")), 201, "")["ticket"].(string) }
		second, third := []byte("the second key"), []byte("the third key")
		first := join()
		s.server.SetTicketKey(ticketKey, ticketKey, second)
		s.pass(time.Second)
		s.want(s.poll(first), 200, "")
		again := join()
		before, _, _ := waitingroom.NewSigner(ticketKey).Verify("shoe", first)
		if after, _, ok := waitingroom.NewSigner(second).Verify("shoe", again); !ok || after != before {
			t.Errorf("the position %+v became %+v; signed with the new key: %v", before, after, ok)
		}
		s.server.SetTicketKey(ticketKey, second, third)
		s.pass(time.Second)
		s.want(s.poll(first), 403, "ticket_required")
		s.want(s.poll(again), 200, "")
	})
}

func TestQueueWithSilentLeaderHoldsNoTurn(t *testing.T) {
	inRoom(t, func(t *testing.T, s *room) {
		s.core.Before = func(ctx context.Context, _ ledger.Request) stock.Outcome {
			<-ctx.Done()
			return stock.Outcome{Code: stock.DeadlineExceeded}
		}
		waiting := make(chan response)
		go func() { waiting <- s.join(s.identity("ann")) }()
		synctest.Wait()
		if len(s.server.turns) != 0 {
			t.Error("the join holds its turn while it waits")
		}
		s.want(<-waiting, 503, "no_leader")
	})
}

func TestQueueTicketReachesTheCoreOnlyIfValid(t *testing.T) {
	inRoom(t, func(t *testing.T, s *room) {
		tickets := map[string]string{
			"ann": ticketIn("shoe", "ann", 3), "bob": ticketIn("shoe", "ann", 3), "eve": ticketIn("cup", "eve", 3), "joe": "x",
		}
		for user, ticket := range tickets {
			s.want(s.orderWith(user, ticket), 201, "")
			s.want(s.public(postBatch, fmt.Sprintf(`{"orders":[{"key":"b%s","sku":"shoe","user":%[1]q,"ticket":%q}]}`, user, ticket)), 200, "")
		}
		want := stock.Ticket{Queue: 7, QueuePosition: stock.QueuePosition{Cohort: 3, Draw: waitingroom.Draw(ticketKey, "shoe", 7, 3, "ann")}}
		for _, o := range s.leader.orders {
			if (o.Ticket != nil) != (o.User == "ann") || (o.Ticket != nil && *o.Ticket != want) {
				t.Errorf("%s: %+v", o.User, o.Ticket)
			}
		}
		if len(s.leader.orders) != 2*len(tickets) {
			t.Errorf("%d orders reached the core", len(s.leader.orders))
		}
	})
}

func TestQueueActiveTicketsHavePriority(t *testing.T) {
	inRoom(t, func(t *testing.T, s *room) {
		s.leader.state.Serving = stock.QueuePosition{Draw: math.MaxUint64}
		s.server.SetLimits(meta.Limits{Enabled: true, LimitedRPS: 1, DivertURL: "https://overflow.example"})
		s.want(s.orderWith("ann", ticketIn("shoe", "ann", 0)), 201, "")
		s.want(s.orderWith("bob", ticketIn("shoe", "bob", 1)), 503, "overloaded")
		s.want(s.orderWith("eve", ticketIn("shoe", "ann", 0)), 503, "overloaded")
		s.want(s.orderWith("joe", ""), 307, "diverted")
		s.server.SetLimits(meta.Limits{Degradation: meta.DegradationPaymentsOnly})
		s.want(s.join(s.identity("ann")), 503, "degraded")
		s.want(s.poll(ticketIn("shoe", "ann", 0)), 200, "")
	})
}

func TestQueuePageIsServedOnlyToBrowsers(t *testing.T) {
	s := newFixture(t, func(c *Config) { c.CheckoutURL = "/checkout" })
	for path, content := range map[string]string{"/queue/shoe": "/checkout", "/queue.js": "export async function wait"} {
		w := httptest.NewRecorder()
		s.server.WaitingRoom().ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
		if w.Code != 200 || !strings.Contains(w.Body.String(), content) {
			t.Errorf("%s: %d %.200s", path, w.Code, w.Body)
		}
		s.want(s.public("GET "+path, ""), 404, "route_not_found")
	}
	for url, valid := range map[string]bool{
		"": true, "/checkout?a=1": true, "https://shop.example/buy": true, "checkout": false, "//evil.example": false,
		`/\evil.example`: false, "///evil.example": false, "javascript:alert(1)": false, "https://u:p@shop.example": false,
	} {
		if err := CheckCheckoutURL(url); (err == nil) != valid {
			t.Errorf("%q: %v", url, err)
		}
	}
}

func TestDetailsExplainTheWaitingRoom(t *testing.T) {
	rt := newFixture(t).server.public
	for path, want := range map[string]string{
		"/queue/shoe": "waiting-room listener", "/queue.js": "waiting-room listener", "/queues": "No route has this path",
	} {
		_, p := rt.find(httptest.NewRequest("GET", path, nil), new([2]string))
		if body := string(appendProblem(nil, p, "id")); p.code != routeNotFound || !strings.Contains(body, want) {
			t.Errorf("%s: %s", path, body)
		}
	}
	// With ahead 0, the user waits for units and not for other users.
	if body := string(appendProblem(nil, &problem{code: stock.TicketNotActive}, "id")); !strings.Contains(body, "while units are available") {
		t.Error(body)
	}
}
