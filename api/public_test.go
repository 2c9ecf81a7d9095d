package api

import (
	"context"
	"net/http"
	"reflect"
	"strings"
	"testing"
	"time"

	"holdfast/stock"
)

const publicCaching = "public, max-age=1, s-maxage=1, stale-while-revalidate=5"

// visit sends a request without a key. It validates a 200 against PublicAvailability, because
// the route's documented response is that of the public listener.
func (s *room) visit(method, sku string, headers ...string) response {
	s.t.Helper()
	listener := http.HandlerFunc(s.server.WaitingRoom().ServeHTTP)
	a := serveRequest(s.t, listener, method+" /v1/skus/"+sku+"/availability?t=1", "", append(headers, "X-Request-Id: id")...)
	if a.header.Get("Access-Control-Allow-Origin") != "*" || a.header.Get("Vary") != "" {
		s.t.Errorf("%s: %v", sku, a.header)
	}
	if cached := a.header.Get("Cache-Control") == publicCaching; cached != (a.status < 500) {
		s.t.Errorf("%s: status %d with %v", sku, a.status, a.header)
	}
	if a.status == 200 {
		if err := spec().ValidateJSON(spec().Components.Schemas["PublicAvailability"].Value, a.body); err != nil {
			s.t.Error(err)
		}
	}
	return a
}

// withoutReplica makes the node query other nodes. They respond unless down is set.
type withoutReplica struct {
	Core
	down bool
}

func (withoutReplica) HasReplica(string) bool { return false }

func (withoutReplica) Availability(string) (stock.Availability, bool) {
	return stock.Availability{}, false
}

func (c withoutReplica) PublicAvailability(ctx context.Context, sku string) (stock.Availability, stock.Code) {
	if c.down {
		return stock.Availability{}, stock.NoLeader
	}
	return c.Core.PublicAvailability(ctx, sku)
}

func TestPublicAvailability(t *testing.T) {
	t.Parallel()
	inRoom(t, func(t *testing.T, s *room) {
		s.sku("eu%2Fcap", `{"stock":2,"public":true}`)
		a := s.visit("GET", "eu%2Fcap")
		if a.status != 200 || a.body != `{"sku":"eu/cap","state":"open","available":2}` {
			t.Fatalf("%d %s", a.status, a.body)
		}
		if head := s.visit("HEAD", "eu%2Fcap"); !reflect.DeepEqual(head.header, a.header) {
			t.Errorf("HEAD: %v, GET: %v", head.header, a.header)
		}
		known := "If-None-Match: " + a.header.Get("Etag")
		s.want(s.admin("PATCH /v1/skus/eu%2Fcap", `{"max_qty":2}`), 200, "")
		if again := s.visit("GET", "eu%2Fcap", known); again.status != 304 || again.body != "" {
			t.Errorf("after a change that browsers do not see: %d %s", again.status, again.body)
		}
		s.place("k", `{"sku":"eu/cap","user":"ann","qty":2}`)
		if sold := s.visit("GET", "eu%2Fcap", known); sold.body != `{"sku":"eu/cap","state":"sold_out_pending","available":0}` {
			t.Errorf("after an order: %d %s", sold.status, sold.body)
		}
		s.want(s.admin("PATCH /v1/skus/eu%2Fcap", `{"public":false}`), 200, "")
		s.want(s.visit("GET", "eu%2Fcap", known), 404, "sku_not_found")
	})
}

func TestPublicAvailabilityHasTheSchedule(t *testing.T) {
	t.Parallel()
	inRoom(t, func(t *testing.T, s *room) {
		const opens = `"opens_at":"2030-01-01T00:00:00.000Z"`
		const ends = `"draw_at":"2031-01-01T00:00:00.000Z","closes_at":"2032-01-01T00:00:00.000Z"`
		for sku, c := range map[string]struct{ settings, want string }{
			"plain":  {opens, opens},
			"raffle": {`"allocation":"raffle","limit_per_user":1,` + opens + "," + ends, opens + "," + ends},
			"waves":  {`"waves":[{"name":"staff",` + opens + `},{"name":"all","opens_at":"2031-01-01T00:00:00Z"}]`, opens},
		} {
			s.sku(sku, `{"stock":2,"public":true,`+c.settings+"}")
			if got := s.visit("GET", sku).body; got != `{"sku":"`+sku+`","state":"upcoming","available":2,`+c.want+"}" {
				t.Error(got)
			}
		}
		known := "If-None-Match: " + s.visit("GET", "plain").header.Get("Etag")
		s.pass(time.Minute)
		if got := s.visit("GET", "plain", known); got.status != 304 {
			t.Errorf("a minute later: %d", got.status)
		}
		s.want(s.admin("PATCH /v1/skus/plain", `{"opens_at":"2030-02-01T00:00:00Z"}`), 200, "")
		s.want(s.visit("GET", "plain", known), 200, "")
	})
}

func TestPrivateSKUsLookLikeUnknownNames(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		change func(*Config)
		status int
	}{
		"with a replica":         {func(*Config) {}, 404},
		"without a replica":      {func(c *Config) { c.Core = withoutReplica{c.Core, false} }, 404},
		"if no replica responds": {func(c *Config) { c.Core = withoutReplica{c.Core, true} }, 503},
	} {
		inRoom(t, func(t *testing.T, s *room) {
			for _, header := range []string{"If-None-Match: *", "Authorization: Bearer " + s.key} {
				private, unknown := s.visit("GET", "shoe", header), s.visit("GET", "boot", header)
				if private.status != c.status || !reflect.DeepEqual(private, unknown) {
					t.Errorf("%s, %s:\n%+v\n%+v", name, header, private, unknown)
				}
			}
			s.want(s.visit("GET", strings.Repeat("x", stock.MaxNameBytes+1)), 404, "sku_not_found")
		}, c.change)
	}
}

func TestNodeWithAReplicaDoesNotLimitPublicAvailability(t *testing.T) {
	t.Parallel()
	inRoom(t, func(_ *testing.T, s *room) {
		s.sku("cap", `{"stock":2,"public":true}`)
		for range 3 {
			s.want(s.visit("GET", "cap"), 200, "")
			s.want(s.visit("GET", "boot"), 404, "sku_not_found")
		}
	}, func(c *Config) { c.MaxQueuePolls = 1 })
}

func TestPublicAvailabilityLeavesPollsTheirRate(t *testing.T) {
	t.Parallel()
	const rate = 4
	inRoom(t, func(t *testing.T, s *room) {
		s.sku("cap", `{"stock":2,"public":true}`)
		for range rate {
			s.want(s.visit("GET", "cap"), 200, "")
		}
		for _, sku := range []string{"cap", "shoe", "boot"} {
			if m := s.want(s.visit("GET", sku), 503, "overloaded"); m["bound"] != boundQueuePolls {
				t.Errorf("%s: %v", sku, m)
			}
		}
		s.want(s.poll(ticketIn("shoe", "ann", 0)), 200, "")
		s.pass(time.Second)
		s.want(s.visit("GET", "cap"), 200, "")
	}, func(c *Config) { c.Core, c.MaxQueuePolls = withoutReplica{Core: c.Core}, rate })
}
