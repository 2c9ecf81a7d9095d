package main

import (
	"database/sql"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	webhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"
)

// The pages show this program's code. TestPages runs the program against a node.
func TestPageShowsTheCode(t *testing.T) {
	feed, err1 := os.ReadFile("../../../docs/guides/feed.md")
	hooks, err2 := os.ReadFile("../../../docs/guides/webhooks.md")
	source, err3 := os.ReadFile("main.go")
	blocks := regexp.MustCompile("(?s)```go\n(.*?)```").FindAllStringSubmatch(string(feed)+string(hooks), -1)
	if err := errors.Join(err1, err2, err3); err != nil || len(blocks) < 2 {
		t.Fatal("no code: ", err)
	}
	for _, block := range blocks {
		if !strings.Contains(string(source), block[1]) {
			t.Errorf("main.go lacks:\n%s", block[1])
		}
	}
}

func TestReceiverAppliesEachPageOnce(t *testing.T) {
	db, err := sql.Open("sqlite", filepath.Join(t.TempDir(), "shop.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	if _, err := db.Exec(`create table tickets (order_id, line, seat, buyer, primary key (order_id, line));
		create table position as select 'start' as cursor`); err != nil {
		t.Fatal(err)
	}
	secret := "whsec_" + base64.StdEncoding.EncodeToString([]byte("right")) + "\n"
	for _, c := range []struct {
		from, to, order, secret string
		status, orders          int
	}{
		{"a", "b", "1", "wrong", 400, 0}, {"a", "b", "1", "right", 200, 1},
		{"a", "b", "other", "right", 200, 1}, // The cursors alone mark a repeated page.
		{"c", "d", "3", "right", 409, 1}, {"b", "c", "2", "right", 200, 2},
		{"c", "c~1", "1", "right", 200, 2}, // a resent event that had been committed
		{"c~1", "d", "3", "right", 200, 3},
	} {
		body := fmt.Sprintf(`{"type":"feed.page","data":{"cursor":%q,"next_cursor":%q,"events":[
			{"type":"order.confirmed","data":{"order":%q,"qty":2,"lines":[
				{"variant":"F1","kind":"goods"},{"variant":"F2","kind":"goods"},{"variant":"HELLO","kind":"coupon"}]}},
			{"type":"order.held","data":{"order":"unpaid","lines":[{"variant":"F3","kind":"goods"}]}}]}}`, c.from, c.to, c.order)
		signer, _ := webhooks.NewWebhookRaw([]byte(c.secret))
		now := time.Now()
		w := httptest.NewRecorder()
		r := httptest.NewRequest("POST", "/", strings.NewReader(body))
		signature, _ := signer.Sign("id", now, []byte(body))
		r.Header.Set("Webhook-Id", "id")
		r.Header.Set("Webhook-Timestamp", fmt.Sprint(now.Unix()))
		r.Header.Set("Webhook-Signature", signature)
		receive(db, secret)(w, r)
		if stored := w.Header().Get("Holdfast-Cursor"); w.Code == 409 && stored != "b" {
			t.Errorf("%+v: the response reports the cursor %q", c, stored)
		}
		var tickets int
		if err := db.QueryRow(`select count(*) from tickets`).Scan(&tickets); err != nil || w.Code != c.status || tickets != 2*c.orders {
			t.Errorf("%+v: status %d, %d tickets, %v", c, w.Code, tickets, err)
		}
	}
}
