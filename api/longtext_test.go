package api

import (
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"
)

// Quotation marks double in JSON and triple in a URL, so they make the longest requests.
var longestText = strings.Repeat(`"`, 254)

func TestTextsOf255BytesAreKeptWhole(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	s.sku("shoe", `{"stock":5}`)
	user := longestText + "u"
	ref := longestText + "r"
	first := longestText + "1"
	second := longestText + "2"
	order := "/v1/orders/" + s.place("k", fmt.Sprintf(`{"sku":"shoe","user":%q,"client_ref":%q}`, user, ref))
	pay := func(route, id string) response {
		return s.public("POST "+order+route, fmt.Sprintf(`{"payment_id":%q}`, id), "X-Request-Id: "+longestText[:maxRequestIDBytes])
	}
	s.want(pay("/confirm", first), 200, "")
	if got := s.want(s.public("GET "+order, ""), 200, ""); got["user"] != user || got["client_ref"] != ref || got["payment_id"] != first {
		t.Errorf("the order is %v", got)
	}
	if got := s.want(pay("/confirm", second), 409, "duplicate_payment"); got["first_payment_id"] != first {
		t.Errorf("a second payment: %v", got)
	}
	if got := s.want(pay("/payments", second), 200, ""); got["result"] != "refund_due" {
		t.Errorf("a payment that differs in its last byte: %v", got)
	}
	s.want(pay("/refunds", second), 200, "")
	s.want(s.admin("GET /v1/explain?sku=shoe&user="+url.QueryEscape(user), ""), 200, "")
}

func TestUserOf255BytesPassesTheQueue(t *testing.T) {
	inRoom(t, func(t *testing.T, s *room) {
		user := long(255)
		ticket := s.want(s.join(s.identity(user)), 201, "")["ticket"].(string)
		s.pass(time.Second)
		s.want(s.poll(ticket), 200, "")
		s.want(s.orderWith(user, ticket), 201, "")
		if orders := s.leader.orders; len(orders) != 1 || orders[0].User != user || orders[0].Ticket == nil {
			t.Errorf("the core received %v", orders)
		}
		item := fmt.Sprintf(`{"key":%q,"sku":%q,"user":%q,"client_ref":%q,"qty":1000000,"hold_ttl_ms":31536000000,"ticket":%q},`,
			long(255), long(128), user, long(255), ticket)
		if size := len(item) * DefaultMaxBatchItems; size > DefaultMaxBatchBytes {
			t.Errorf("a full batch of the longest orders has %d bytes", size)
		}
	})
}
