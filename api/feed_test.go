package api

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/api/apitest"
	"holdfast/client"
	"holdfast/cluster/feedreader"
	"holdfast/stock"
)

// oneLine has the lines of an order with one unit.
var oneLine = []stock.EventLine{{Address: stock.Address{SKU: "s"}, Qty: 1}}

func (s *fixture) feedPage(query string) (page client.FeedPage) {
	s.t.Helper()
	a := s.admin("GET /v1/feed?"+query, "")
	if err := json.Unmarshal([]byte(a.body), &page); err != nil || a.status != 200 || len(a.body) > 1<<20 {
		s.t.Errorf("%s: %d with %d bytes: %.200s (%v)", query, a.status, len(a.body), a.body, err)
	}
	return page
}

func TestFeedFilters(t *testing.T) {
	s := newFixture(t)
	for i, sku := range []uint32{1, 2, 1, 2, 1} {
		e := stock.Event{Type: stock.EventHeld, Epoch: 1, Index: uint64(i), Number: sku, SKU: fmt.Sprint("s", sku), User: "u", Qty: 1, ExpiresAt: 1, Revision: 1, Lines: oneLine}
		if i == 4 {
			e.Type = stock.EventDepleted
		}
		s.feed.Append(e)
	}
	for query, want := range map[string]string{
		"": "5-5 false []",
		"cursor=&limit=&wait_ms=&sku=&types=&latest=": "5-5 false []",
		"cursor=start":                         "0-5 false [0 1 2 3 4]",
		"cursor=1&limit=2":                     "1-3 true [1 2]",
		"cursor=0&sku=s2":                      "0-5 false [1 3]",
		"cursor=0&types=stock,order.expired":   "0-5 false [4]",
		"cursor=0&latest=true":                 "0-5 false [3 4]",
		"cursor=0&latest=true&types=order.hel": "0-5 false [2 3]",
	} {
		page, indexes := s.feedPage(query), []uint64{}
		for _, e := range page.Events {
			indexes = append(indexes, e.Version-1<<48)
		}
		if got := fmt.Sprint(page.Cursor, "-", page.NextCursor, " ", page.More, " ", indexes); got != want {
			t.Errorf("%s: %s, want %s", query, got, want)
		}
	}
}

// The balances of a deleted SKU must not overwrite those of its successor.
func TestLatestSkipsEventsAfterADeletion(t *testing.T) {
	s := newFixture(t)
	s.feed.Append(
		stock.Event{Type: stock.EventDeleted, Number: 1, SKU: "shoe"},
		stock.Event{Type: stock.EventFrozen, Number: 2, SKU: "shoe"},
		stock.Event{Type: stock.EventReturned, Number: 1, SKU: "shoe", SKUDeleted: true, Revision: 1, Lines: oneLine})
	for query, want := range map[string]string{
		"cursor=0":             "[sku.deleted false sku.frozen false order.returned true]",
		"cursor=0&latest=true": "[sku.deleted false sku.frozen false]",
		"cursor=2&latest=true": "[]",
	} {
		var got []any
		for _, e := range s.feedPage(query).Events {
			got = append(got, e.Type, e.SKUDeleted)
		}
		if fmt.Sprint(got) != want {
			t.Errorf("%s: %v, want %s", query, got, want)
		}
	}
}

func TestInvalidFeedQueries(t *testing.T) {
	s := newFixture(t)
	for query, field := range map[string]string{
		"%zz": "query", "cursor=x": "cursor", "cursor=now&cursor=now": "cursor", "limit=0": "limit", "limit=5001": "limit",
		"wait_ms=-1": "wait_ms", "wait_ms=60001": "wait_ms", "sku=%00": "sku", "types=orders": "types", "types=order,": "types",
		"latest=2": "latest",
	} {
		if got := s.want(s.admin("GET /v1/feed?"+query, ""), 400, "invalid_value")["field"]; got != field {
			t.Errorf("%s: field %v, want %s", query, got, field)
		}
	}
	for _, s.feed.Err = range []error{feedreader.ErrNoDatabase, feedreader.ErrOtherCluster} {
		s.want(s.admin("GET /v1/feed", ""), 400, "invalid_value")
	}
}

func TestLongCursorExceedsTheProblemSizeLimit(t *testing.T) {
	s := newFixture(t)
	s.feed.Err = &feedreader.ExpiredError{Oldest: long(feedreader.MaxCursorBytes)}
	if got := s.admin("GET /v1/feed", "").json(t); got["oldest_cursor"] != long(feedreader.MaxCursorBytes) {
		t.Errorf("%.300v", got)
	}
}

func TestFullFeedPageEndsBeforeAnEvent(t *testing.T) {
	s := newFixture(t)
	const total = 1000
	for i := range total {
		escaped := strings.Repeat(`"`, stock.MaxUserBytes)
		s.feed.Append(stock.Event{Type: stock.EventHeld, Index: uint64(i), SKU: "s", User: escaped, ClientRef: escaped, Qty: 1, ExpiresAt: 1, Revision: 1, Lines: oneLine})
	}
	first := s.feedPage("cursor=start")
	second := s.feedPage("cursor=" + first.NextCursor)
	if !first.More || second.More || len(first.Events)+len(second.Events) != total {
		t.Errorf("%d events, more %t; then %d, more %t", len(first.Events), first.More, len(second.Events), second.More)
	}
}

func TestFeedWait(t *testing.T) {
	spec()
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, func(c *Config) { c.MaxFeedWaits = 1 })
		// wait requests a page, calls during after a second, and describes the page.
		wait := func(query string, during func()) string {
			start, done := time.Now(), make(chan client.FeedPage)
			go func() { done <- s.feedPage(query) }()
			<-time.After(time.Second + time.Millisecond)
			during()
			p := <-done
			return fmt.Sprint(p.Cursor, "-", p.NextCursor, " ", len(p.Events), " ", time.Since(start).Round(time.Second))
		}
		event := func() { s.feed.Append(stock.Event{Type: stock.EventDepleted, SKU: "s"}) }
		for _, step := range []struct {
			query  string
			during func()
			want   string
		}{
			{"wait_ms=60000", event, "0-1 1 1s"},
			{"wait_ms=60000&types=order", event, "1-2 0 1m0s"},
			{"wait_ms=2000", func() {
				if bound := s.want(s.admin("GET /v1/feed?wait_ms=1", ""), 503, "overloaded")["bound"]; bound != "max-feed-waits" {
					t.Errorf("bound %v", bound)
				}
				s.feedPage("cursor=start&wait_ms=1") // has events, so it does not wait
			}, "2-2 0 2s"},
			{"wait_ms=60000", s.server.Drain, "2-2 0 1s"},
		} {
			if got := wait(step.query, step.during); got != step.want {
				t.Errorf("%s: %s, want %s", step.query, got, step.want)
			}
		}
		s.want(s.admin("GET /v1/feed?wait_ms=1", ""), 503, "draining")
	})
}

func TestFeedReaderLag(t *testing.T) {
	s := newFixture(t, withKeys(t, entryOf("search", "read", "one")), func(c *Config) { c.FeedAge = time.Hour })
	s.key = "one"
	s.feed.Append(apitest.EveryEventType(noon)...)
	expect := func(want string) {
		t.Helper()
		_, got, _ := strings.Cut(s.admin("GET /metrics", "").body, "\nholdfast_feed_reader_lag_seconds")
		got, _, _ = strings.Cut(got, "\n")
		if got != want {
			t.Errorf("lag %q, want %q", got, want)
		}
	}
	s.clock.advance(time.Minute)
	s.feedPage("cursor=start&limit=1")
	expect(`{reader="search"} 60`)
	s.feedPage("cursor=1")
	expect(`{reader="search"} 0`)
	s.clock.advance(time.Hour)
	expect(`{reader="search"} 3600`)
	s.clock.advance(time.Second)
	expect("")
	for i := range 2 * maxFeedReaders {
		s.server.feedReaders.observe(fmt.Sprint(i), noon)
	}
	if n := len(s.server.feedReaders.reached); n != maxFeedReaders {
		t.Errorf("%d readers", n)
	}
}
