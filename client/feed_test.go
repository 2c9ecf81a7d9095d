package client_test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	webhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"

	"holdfast/client"
)

func TestFollowResumesUntilTheCursorExpires(t *testing.T) {
	script := []struct {
		query  string
		status int
		body   string
	}{
		{"cursor=now&types=order%2Cstock", 200, `{"cursor":"a","next_cursor":"a"}`},
		{"cursor=a&types=order%2Cstock&wait_ms=20000", 503, `{"type":"urn:holdfast:problem:no_leader","code":"no_leader"}`},
		{"cursor=a&types=order%2Cstock&wait_ms=20000", 200, `{}`},
		{"cursor=a&types=order%2Cstock&wait_ms=20000", 200, `{"cursor":"a","next_cursor":"a"}`},
		{"cursor=a&types=order%2Cstock&wait_ms=20000", 200, `{"cursor":"a","next_cursor":"b","events":[{"id":"1"}]}`},
		{"cursor=b&types=order%2Cstock&wait_ms=20000", 410, `{"type":"urn:holdfast:problem:cursor_expired","code":"cursor_expired"}`},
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

func TestFeedPagesEndWithTheLoopOrAnError(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.FormValue("cursor") != "a" {
			w.WriteHeader(http.StatusGone)
			fmt.Fprint(w, `{"type":"urn:holdfast:problem:cursor_expired","code":"cursor_expired"}`)
			return
		}
		fmt.Fprint(w, `{"cursor":"a","next_cursor":"b","events":[{"type":"sku.adjusted","data":{"delta":-2,"new":1}},
			{"type":"order.held","data":{"user":"ann"}},{"type":"order.new","data":{"qty":[]}}]}`)
	}))
	defer server.Close()
	c := newClient(t, client.Config{AdminAddr: server.URL, Timeout: time.Minute})
	defer c.Close()

	pages := c.FeedPages(t.Context(), client.FeedQuery{Cursor: "a"})
	for page, err := range pages {
		if err != nil {
			t.Fatal(err)
		}
		sku, skuErr := page.Events[0].SKUData()
		order, orderErr := page.Events[1].OrderData()
		if _, err := page.Events[2].OrderData(); err == nil || errors.Join(skuErr, orderErr) != nil || sku.Delta != -2 || order.User != "ann" {
			t.Errorf("%+v, %v; %+v, %v; %v", sku, skuErr, order, orderErr, err)
		}
		break
	}
	var got []string
	for page, err := range pages {
		got = append(got, page.NextCursor+client.CodeOf(err))
	}
	if !slices.Equal(got, []string{"b", "cursor_expired"}) {
		t.Error(got)
	}
}

func TestVerifyWebhook(t *testing.T) {
	const event = `{"id":"1","type":"order.held","data":{}}`
	const page = `{"type":"feed.page","data":{"cursor":"a","next_cursor":"b","events":[` + event + `]}}`
	old, current := "whsec_"+strings.Repeat("A", 32), "whsec_"+strings.Repeat("B", 32)
	signer, _ := webhooks.NewWebhook(current)
	for name, tc := range map[string]struct {
		secrets, signed, body string
		age                   time.Duration
		want                  string // the next cursor and the event's ID, or a part of the error
	}{
		"page":         {current + "\n", page, page, 0, "cursor b, event 1"},
		"single event": {current, event, event, 0, "cursor , event 1"},
		"rotation":     {old + "\r\n" + current + "\r\n", page, page, 0, "cursor b, event 1"},
		"other secret": {old, page, page, 0, client.ErrSignature.Error()},
		"changed body": {current, page, page + " ", 0, client.ErrSignature.Error()},
		"recorded":     {current, page, page, time.Hour, client.ErrSignature.Error()},
		"no secret":    {"\n", page, page, 0, "secret is empty"},
		"file name":    {"hook.secret", page, page, 0, "--secret-file"},
	} {
		at := time.Now().Add(-tc.age)
		signature, _ := signer.Sign("id", at, []byte(tc.signed))
		header := http.Header{"Webhook-Id": {"id"}, "Webhook-Timestamp": {fmt.Sprint(at.Unix())}, "Webhook-Signature": {signature}}
		p, err := client.VerifyWebhook(tc.secrets, header, []byte(tc.body))
		got := fmt.Sprint(err)
		if len(p.Events) == 1 {
			got = "cursor " + p.NextCursor + ", event " + p.Events[0].ID
		}
		if !strings.Contains(got, tc.want) {
			t.Errorf("%s: %s, want %s", name, got, tc.want)
		}
	}
}
