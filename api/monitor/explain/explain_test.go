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
		f.Won = f.Type == "order.held" && len(facts) > 0 && facts[0].Type == "order.entered"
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
		{Evidence{Events: events("1 A order.entered 2"), Refusals: []Fact{refusal("limit_exceeded", 1, 9, 9)}},
			"entered", "Order A of ada is an entry for 2 units of cup since 20:00:01 UTC. It holds no stock until it wins. " +
				"ada sent 1 other order at 20:00:09 UTC, refused with: limit_exceeded."},
		{Evidence{Events: events("1 A order.entered 1,5 A order.held 1,65 A order.expired 1")},
			"expired", "Order A of ada expired unpaid at 20:01:05 UTC. It was an entry, and won at 20:00:05 UTC."},
		{Evidence{Events: events("1 A order.entered 1,9 A order.lost 1")},
			"lost", "Order A of ada was an entry for 1 unit of cup. It had not won when the sale closed, and lost at 20:00:09 UTC."},
		{Evidence{Refusals: []Fact{refusal("wave_sold_out", 1, 1, 1), refusal("entries_waiting", 1, 2, 2)}},
			"entries_waiting", "ada sent 2 orders from 20:00:01 to 20:00:02 UTC, refused with: 1 entries_waiting, 1 wave_sold_out. " +
				"Available units were kept for entries, which go first. The wave's cap left no room for the order."},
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

// cartEvents parses "SECOND TYPE CAPS SHOES", the events of an order that cap coordinates.
func cartEvents(text string) (facts []Fact) {
	for event := range strings.SplitSeq(text, ",") {
		f, at := Fact{Order: "A", SKU: "cap", User: "ada", ExpiresAt: second(60)}, 0
		lines := []Line{{SKU: "cap", Number: 1}, {SKU: "shoe", Number: 2, Variant: "42"}}
		_, _ = fmt.Sscan(event, &at, &f.Type, &lines[0].Qty, &lines[1].Qty)
		f.At = *second(at)
		f.Lines = slices.DeleteFunc(lines, func(l Line) bool { return l.Qty == 0 })
		facts = append(facts, f)
	}
	return facts
}

func TestCartIsOneOrder(t *testing.T) {
	const held, sold = "1 order.held 2 1", "2 order.confirmed 2 1"
	for _, c := range []struct{ events, verdict, summary string }{
		{held, "held", "holds 2 units of cap, 1 unit of shoe (variant 42) until 20:01:00 UTC."},
		{held + ",3 order.expired 2 1", "expired", "expired unpaid at 20:00:03 UTC. It was for 2 units of cap, 1 unit of shoe (variant 42)."},
		{held + ",2 order.changed 0 4", "held", "holds 4 units of shoe (variant 42) until 20:01:00 UTC."},
		{held + ",2 order.changed 2 0", "held", "holds 2 units of cap until 20:01:00 UTC."},
		{sold + ",3 order.returned 2 0", "confirmed", "bought 1 unit of shoe (variant 42) at 20:00:02 UTC."},
		{sold + ",3 order.returned 2 0,4 order.returned 0 1", "returned", "was returned at 20:00:04 UTC."},
	} {
		x := (&Evidence{Events: cartEvents(c.events)}).Explain(opening)
		if x.Verdict != c.verdict || x.Summary != "Order A of ada "+c.summary || len(x.Warnings) > 0 {
			t.Errorf("got  %s: %s %q\nwant %s: %s", x.Verdict, x.Summary, x.Warnings, c.verdict, c.summary)
		}
		if x.Facts[0].Lines[0].Qty != 2 {
			t.Errorf("a return has changed an earlier fact: %+v", x.Facts[0])
		}
	}
}

func TestAnyDeletedLineIsLabelled(t *testing.T) {
	for shoe, want := range map[uint32]bool{2: false, 0: true, 3: true} {
		x := (&Evidence{Events: cartEvents("1 order.held 2 1")}).Explain(opening)
		x.LabelDeleted(map[string]uint32{"cap": 1, "shoe": shoe})
		if x.Facts[0].SKUDeleted != want || !slices.Equal(x.OrderedSKUs(), []string{"cap", "shoe"}) {
			t.Errorf("shoe has the number %d: %+v", shoe, x)
		}
	}
}

func TestSummaryHasTheMoney(t *testing.T) {
	events := cartEvents("1 order.confirmed 2 1,2 payment.refund_due 0 0")
	events[0].Lines[1] = Line{SKU: "socks", Kind: "gift", Ref: "spring", Qty: 1}
	events[0].Total, events[0].PaidAmount = new(int64(900)), new(int64(950))
	events[1].PaidAmount = new(int64(1))
	const want = "1 unit of socks (gift of promotion spring) at 20:00:01 UTC. Its total is 900, and 950 was paid."
	if x := (&Evidence{Events: events}).Explain(opening); !strings.Contains(x.Summary, want) {
		t.Error(x.Summary)
	}
}
