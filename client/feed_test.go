package client_test

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"holdfast/client"
)

func TestFollowResumesUntilTheCursorExpires(t *testing.T) {
	script := []struct {
		query  string
		status int
		body   string
	}{
		{"cursor=now&types=order%2Cstock", 200, `{"cursor":"a","next_cursor":"a"}`},
		{"cursor=a&types=order%2Cstock&wait_ms=20000", 503, `{"code":"no_leader"}`},
		{"cursor=a&types=order%2Cstock&wait_ms=20000", 200, `{}`},
		{"cursor=a&types=order%2Cstock&wait_ms=20000", 200, `{"cursor":"a","next_cursor":"a"}`},
		{"cursor=a&types=order%2Cstock&wait_ms=20000", 200, `{"cursor":"a","next_cursor":"b","events":[{"id":"1"}]}`},
		{"cursor=b&types=order%2Cstock&wait_ms=20000", 410, `{"code":"cursor_expired"}`},
	}
	var requests atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		step := script[requests.Add(1)-1]
		if r.URL.RawQuery != step.query {
			t.Errorf("query %q, want %q", r.URL.RawQuery, step.query)
		}
		w.WriteHeader(step.status)
		_, _ = io.WriteString(w, step.body)
	}))
	defer server.Close()
	c := newClient(t, client.Config{AdminAddr: server.URL, Timeout: time.Minute})
	defer c.Close()

	var pages []string
	err := c.Follow(t.Context(), client.FeedQuery{Types: []string{"order", "stock"}}, func(p client.FeedPage) error {
		pages = append(pages, fmt.Sprint(p.Cursor, "-", p.NextCursor, ":", len(p.Events)))
		return nil
	})
	if want := []string{"a-a:0", "a-b:1"}; client.CodeOf(err) != "cursor_expired" || !slices.Equal(pages, want) {
		t.Errorf("pages %v, want %v; error %v", pages, want, err)
	}
}
