package simtest

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast/cluster/meta"
	"holdfast/internal/testkit/longtest"
)

// httpCall is a request to the public or the admin listener.
type httpCall struct {
	admin       bool
	route, body string
}

var (
	readyCall  = httpCall{false, "GET /readyz", ""}
	createCall = httpCall{true, "PUT /v1/skus/boots", `{"stock":100}`}
	orderCall  = httpCall{false, "POST /v1/orders", `{"sku":"boots","user":"ann"}`}
	// changeCalls has each way from the API to a log.
	changeCalls = []httpCall{
		createCall, orderCall,
		{false, "POST /v1/orders", `{"user":"ann","lines":[{"sku":"boots","qty":1},{"sku":"cap","qty":1}]}`},
		{false, "POST /v1/orders:batch", `{"orders":[{"key":"k","sku":"boots","user":"ann"}]}`},
		{false, "POST /v1/skus/boots/outcomes/k/fence", ""},
		{true, "POST /v1/skus:batch", `{"skus":[{"sku":"cap","stock":1}]}`},
		{true, "POST /v1/skus/boots/freeze", ""},
		{true, "POST /v1/users:erase", `{"user":"ann"}`},
		{true, "PATCH /v1/cluster/settings", `{"max_nodes":9}`},
		{true, "PATCH /v1/cluster/limits", `{"enabled":true}`},
		{true, "PUT /v1/promotions", `{"promotions":[]}`},
		{true, "POST /v1/cluster/ticket-key/rotate", ""},
	}
)

// request returns the status and the body, or an error's text. The node need not be ready.
func (m *member) request(c httpCall) string {
	address := m.cfg.HTTP
	if c.admin {
		address = m.cfg.Admin
	}
	method, path, _ := strings.Cut(c.route, " ")
	r, err := http.NewRequest(method, "http://"+address+path, strings.NewReader(c.body))
	if err != nil {
		return err.Error()
	}
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set("Idempotency-Key", fmt.Sprint(m.sim.newRand().Uint64()))
	r.Header.Set("Request-Timeout-Ms", "30000")
	dial := func(ctx context.Context, _, address string) (net.Conn, error) {
		return m.sim.net.dial(ctx, "shop", address, time.Second)
	}
	response, err := (&http.Transport{DialContext: dial, DisableKeepAlives: true}).RoundTrip(r)
	if err != nil {
		return err.Error()
	}
	defer response.Body.Close()
	body, _ := io.ReadAll(response.Body)
	return fmt.Sprintf("HTTP %d %s", response.StatusCode, body)
}

// expect requires a response within limit that contains all texts.
func (m *member) expect(c httpCall, limit time.Duration, texts ...string) string {
	began := time.Now()
	got := m.request(c)
	lacks := func(text string) bool { return !strings.Contains(got, text) }
	if took := time.Since(began); took > limit || slices.ContainsFunc(texts, lacks) {
		m.sim.fail("%s: %s: %s after %v, want %q within %v", m.id, c.route, got, took, texts, limit)
	}
	return got
}

func (m *member) expectUnavailable(cause string, calls ...httpCall) {
	for _, c := range calls {
		m.expect(c, 50*time.Millisecond, `"status":503`, "no_leader", cause)
	}
}

// withCluster runs a scenario from the start of the nodes. Unlike simulate, it checks no history.
func withCluster(t *testing.T, nodes int, scenario func(*sim)) {
	inVirtualTime(t, func(t *testing.T) {
		s := newSim(t, *from, nodes, nil)
		defer s.report(t)
		defer s.close()
		scenario(s)
	})
}

func TestFormation(t *testing.T) {
	longtest.SkipOutsideGate(t, "simulates a cluster")
	t.Parallel()
	withCluster(t, 3, func(s *sim) {
		founder := s.all()[0]
		second, third := s.all()[1], s.all()[2]
		<-time.After(time.Second) // All nodes are within --bootstrap-wait.
		third.kill(false)
		<-time.After(time.Second)
		founder.expectUnavailable(third.cfg.Peer, readyCall, createCall, orderCall)

		// The third node responds to the founder, but cannot send its own request to join.
		dial := third.cfg.World.Dial
		third.cfg.World.Dial = func(context.Context, string, time.Duration) (net.Conn, error) { return nil, errRefused }
		third.start()
		for range 2 {
			<-time.After(12 * time.Second)
			for _, m := range []*member{founder, second} {
				m.expectUnavailable("missing nodes: n3", readyCall)
				m.expectUnavailable("missing nodes: n3", changeCalls...)
			}
			founder.restart(true, 0)
			second.restart(true, 0)
		}
		if !strings.Contains(strings.Join(s.events.all(), "\n"), "missing nodes: n3") {
			s.fail("the log does not name the missing node")
		}

		third.kill(false)
		third.cfg.World.Dial = dial
		third.start()
		if !s.await("a node is ready", time.Minute, func() bool { return second.node() != nil }) {
			return
		}
		second.expect(createCall, time.Minute, "HTTP 201")
		second.expect(orderCall, time.Minute, "HTTP 201")

		// The order survives, and the other nodes no longer wait for three voters after a restart.
		founder.retire()
		second.restart(true, 0)
		third.restart(true, 0)
		s.await("two nodes are ready", time.Minute, func() bool { return second.node() != nil && third.node() != nil })
		third.expect(httpCall{true, "GET /v1/skus/boots", ""}, time.Minute, `"held":1`)
	})
}

func TestFormationContinuesAfterAnAbort(t *testing.T) {
	longtest.SkipOutsideGate(t, "simulates a cluster")
	t.Parallel()
	withCluster(t, 3, func(s *sim) {
		founder := s.all()[0]
		s.await("all nodes follow the meta group", time.Minute, func() bool {
			return strings.Count(founder.request(httpCall{true, "GET /v1/cluster", ""}), `"state":"done"`) >= 2
		})
		founder.expect(httpCall{true, "DELETE /v1/cluster/changes/c1", ""}, time.Minute, "aborted")
		if s.awaitStable() && len(s.table().Shard(dataShard).Nodes(meta.Voter)) != 3 {
			s.fail("ready with %+v", s.table().Shards)
		}
	})
}

func TestCircuitBreaker(t *testing.T) {
	longtest.SkipOutsideGate(t, "simulates a cluster")
	t.Parallel()
	withCluster(t, 4, func(s *sim) {
		if !s.awaitStable() {
			return
		}
		placement := s.table().Shard(dataShard)
		outsider := s.all()[slices.IndexFunc(s.all(), func(m *member) bool { return placement.On(m.id) == nil })]
		outsider.expect(createCall, time.Minute, "HTTP 201")

		failed := s.leader()
		failed.kill(false)
		_, id, _ := strings.Cut(outsider.expect(orderCall, time.Minute, "HTTP 201"), `"id":"`)
		id, _, _ = strings.Cut(id, `"`)
		failed.start()
		s.awaitStable()

		// The leader and the node without a replica lose all links, so no group has a majority for
		// them. The leader still proposes one order.
		cutOff := []*member{s.leader(), outsider}
		var faults sync.WaitGroup
		for _, m := range cutOff {
			faults.Go(func() { (&fault{sim: s, target: m}).isolate(7*time.Second, true, true) })
		}
		<-time.After(time.Millisecond)
		cutOff[0].expect(orderCall, 5*time.Second, "HTTP 504")
		<-time.After(2 * time.Second)
		for _, m := range cutOff {
			m.expectUnavailable("longer than an election", changeCalls...)
			m.expectUnavailable(`"bound":"circuit_breaker"`, changeCalls...)
			m.expectUnavailable(`"bound":"circuit_breaker"`,
				httpCall{false, "POST /v1/orders/" + id + "/payments", `{"payment_id":"p"}`},
				httpCall{false, "GET /v1/orders/" + id, ""},
				httpCall{false, "GET /v1/refunds", ""},
				httpCall{false, "POST /v1/queues/boots/tickets", `{"user":"ann"}`},
				httpCall{true, "GET /v1/skus", ""},
				httpCall{true, "POST /v1/backup", ""},
				httpCall{true, "POST /v1/cluster/shards/1/snapshot", ""})
		}
		faults.Wait()
		for _, m := range cutOff {
			s.await("the sale resumes", 30*time.Second, func() bool { return strings.HasPrefix(m.request(orderCall), "HTTP 201") })
		}
	})
}
