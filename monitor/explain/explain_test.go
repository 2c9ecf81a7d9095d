package explain

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/cluster/meta"
)

var opening = time.Date(2026, 11, 11, 20, 0, 0, 0, time.UTC)

func second(n int) *meta.Timestamp {
	return &meta.Timestamp{Time: opening.Add(time.Duration(n) * time.Second)}
}

// events parses "SECOND ORDER TYPE QTY", separated by commas.
func events(text string) (facts []Fact) {
	for line := range strings.SplitSeq(text, ",") {
		f, at := Fact{SKU: "cup", User: "ada", PaymentID: "p1", Reason: "sold_out"}, 0
		_, _ = fmt.Sscan(line, &at, &f.Order, &f.Type, &f.Qty)
		f.At, f.ExpiresAt = *second(at), second(at+60)
		facts = append(facts, f)
	}
	return facts
}

func refusal(code string, count int64, from, to int) Fact {
	return Fact{Type: Refused, Code: code, Count: count, FirstAt: second(from), At: *second(to)}
}

func TestVerdictsAndSummaries(t *testing.T) {
	for _, c := range []struct {
		evidence         Evidence
		verdict, summary string
	}{
		{Evidence{RefusalsSince: opening.AddDate(0, 0, -1)},
			NotSeen, "No order of ada was found for cup, and no refusal since 2026-11-10 20:00:00 UTC."},
		{Evidence{Query: Query{Key: "k"}},
			NotSeen, "No order with this key was found for cup. The key of a refused order is not stored: search by user."},
		{Evidence{
			Refusals: []Fact{refusal("sold_out_pending", 4, 25, 31), refusal("sold_out_pending", 5, 22, 30)},
			Shortage: events("21 - stock.depleted,63 - stock.replenished"),
		}, "sold_out_pending", "ada sent 9 orders from 20:00:22 to 20:00:31 UTC, refused with: sold_out_pending. " +
			"No unit was available from 20:00:21 to 20:01:03 UTC."},
		{Evidence{Refusals: []Fact{refusal("a_future_code", 1, 9, 9), refusal("not_started", 2, 1, 2)}},
			"a_future_code", "ada sent 3 orders from 20:00:01 to 20:00:09 UTC, refused with: 2 not_started, 1 a_future_code."},
		{Evidence{Events: events("1 A order.held 2,5 A order.changed 1"), Refusals: []Fact{refusal("limit_exceeded", 1, 9, 9)}},
			"held", "Order A of ada holds 1 unit of cup until 20:01:05 UTC. " +
				"ada sent 1 other order at 20:00:09 UTC, refused with: limit_exceeded."},
		{Evidence{Events: events("1 A order.held 1,61 A order.expired 1,70 A payment.refund_due")},
			"expired", "Order A of ada expired unpaid at 20:01:01 UTC. Payment p1 must be refunded (sold_out)."},
		{Evidence{Events: events("1 A order.opened 1,2 A order.cancelled 1,3 A payment.refund_due,4 A payment.refunded")},
			"cancelled", "Order A of ada was cancelled at 20:00:02 UTC."},
		{Evidence{Events: events("1 A order.confirmed 3,2 A order.returned 1,3 B order.expired 1")},
			"confirmed", "Order A of ada bought 2 units of cup at 20:00:01 UTC. Order B of ada expired unpaid at 20:00:03 UTC."},
		{Evidence{Events: events("1 A order.confirmed 2,2 A order.returned 1,3 A order.returned 1")},
			"returned", "Order A of ada was returned at 20:00:03 UTC."},
		{Evidence{Events: events("2 A order.returned 1")},
			OutcomeUnknown, "Order A of ada exists, but the events with its state are missing."},
		{Evidence{Refusals: []Fact{{Type: OutcomeUnknown, Code: "outcome_unknown", Count: 2, At: *second(1)}}},
			OutcomeUnknown, "2 requests of ada got no definite response; an accepted order appears among the facts."},
	} {
		c.evidence.SKU, c.evidence.User = "cup", "ada"
		x := c.evidence.Explain(opening)
		if x.Verdict != c.verdict || x.Summary != c.summary {
			t.Errorf("got  %s: %s\nwant %s: %s", x.Verdict, x.Summary, c.verdict, c.summary)
		}
		if !slices.IsSortedFunc(x.Facts, func(a, b Fact) int { return a.At.Compare(b.At.Time) }) {
			t.Errorf("unsorted facts: %+v", x.Facts)
		}
	}
}
