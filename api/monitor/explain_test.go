package monitor

import (
	"fmt"
	"strings"
	"testing"

	"holdfast/api/monitor/explain"
	"holdfast/stock"
	"holdfast/storage/feed"
)

func TestMissingEvidenceIsReported(t *testing.T) {
	since := func(second int) feed.Coverage { return feed.Coverage{Since: stock.TimeOf(after(second))} }
	complete := feed.Coverage{Complete: true}
	for name, c := range map[string]struct {
		n1, n2          evidence
		source, warning string
	}{
		"a follower fills the gap": {evidence{Scanned: true, Leads: true, Coverage: since(9)}, evidence{Scanned: true, Coverage: complete}, "n2", ""},
		"both have gaps":           {evidence{Scanned: true, Coverage: since(9)}, evidence{Scanned: true, Leads: true, Coverage: since(5)}, "n2", "before 2026-11-11 12:00:05"},
		"one ends with a gap":      {evidence{Scanned: true, Leads: true, Coverage: since(9)}, evidence{Scanned: true}, "n1", "before 2026-11-11 12:00:09"},
		"all end with a gap":       {evidence{Scanned: true, Leads: true}, evidence{}, "n1", "ends with a gap"},
		"the leader timed out":     {evidence{Leads: true, Coverage: complete}, evidence{Scanned: true, Coverage: complete}, "n2", "latest events"},
		"all timed out":            {evidence{Leads: true, Coverage: complete}, evidence{}, "", "longer timeout"},
		"disabled":                 {evidence{Disabled: true}, evidence{Disabled: true}, "", "disabled"},
	} {
		c.n1.RefusalsSince, c.n2.RefusalsSince = stock.TimeOf(after(2)), stock.TimeOf(after(1))
		e, source := combine(explain.Query{}, []string{"n1", "n2", "n3"}, map[string]evidence{"n1": c.n1, "n2": c.n2})
		warnings := strings.Join(e.Warnings, "")
		if source != c.source || !strings.Contains(warnings, c.warning) || (warnings == "") != (c.warning == "") ||
			fmt.Sprint(e.Unreachable) != "[n3]" || !e.RefusalsSince.Equal(after(2)) {
			t.Errorf("%s: source %q, %+v", name, source, e)
		}
	}
}

func TestEventsAreMergedAndBounded(t *testing.T) {
	var n1, n2 evidence
	q := explain.Query{SKU: "cup", User: "ada"}
	for i := range uint64(3 * maxEvents) {
		e := stock.Event{Index: i, SKU: []string{"cup", "cap"}[i%2], User: "ada", Order: stock.OrderID{Counter: 1 + i}, Qty: int64(i)}
		n1.ordersOf(q)(&e)
		if i > 2*maxEvents {
			n2.ordersOf(q)(&e)
		}
	}
	e, _ := combine(q, []string{"n1", "n2"}, map[string]evidence{"n1": n1, "n2": n2})
	if len(e.Events) != maxEvents || e.Events[0].Qty != maxEvents || !strings.Contains(e.Warnings[0], "newest 500") {
		t.Errorf("%d events from %+v: %q", len(e.Events), e.Events[0], e.Warnings)
	}
}

func TestRefundsOfEvictedOrdersAreExplained(t *testing.T) {
	ada, bob := stock.OrderID{Counter: 1}, stock.OrderID{Counter: 2}
	q := explain.Query{SKU: "cup", User: "ada"}
	var n1 evidence
	visit := n1.ordersOf(q)
	for i, e := range []stock.Event{
		{Type: stock.EventExpired, Order: ada, User: "ada"},
		{Type: stock.EventRefundDue, Order: ada, User: "ada", PaymentID: "p1", Owner: "shop"},
		{Type: stock.EventRefundDue, Order: ada, User: "ada", PaymentID: "p2", Owner: "shop"},
		{Type: stock.EventRefunded, Order: bob, PaymentID: "p2", Owner: "shop"},
		{Type: stock.EventRefunded, Order: ada, PaymentID: "p1", Owner: "shop"},
		{Type: stock.EventRefundDue, Order: ada, PaymentID: "p3", Owner: "shop"},
		{Type: stock.EventRefunded, Order: ada, PaymentID: "p3", Owner: "partner"},
		{Type: stock.EventRefundDue, Order: bob, PaymentID: "p4", Owner: "shop"},
	} {
		e.Index = uint64(i)
		e.SKU = "cup"
		e.Reason = "too_late"
		visit(&e)
	}
	e, _ := combine(q, []string{"n1"}, map[string]evidence{"n1": n1})
	const want = "UTC. Payment p2 must be refunded (too_late). Payment p3, reported by key shop, must be refunded (too_late)."
	if s := e.Explain(after(0)).Summary; !strings.HasSuffix(s, want) {
		t.Error(s)
	}
}

func TestShortageAroundARefusal(t *testing.T) {
	for at, want := range map[stock.Time]string{5: "[]", 10: "[10 20]", 25: "[10 20]", 35: "[30 40]", 99: "[50]"} {
		var e evidence
		visit := e.shortageAt("cup", at)
		for i := range stock.Time(5) {
			kind := []stock.EventType{stock.EventDepleted, stock.EventReplenished}[i%2]
			if !visit(&stock.Event{SKU: "cap", Type: kind, Time: 10*i + 9}) || !visit(&stock.Event{SKU: "cup", Type: kind, Time: 10*i + 10}) {
				break
			}
		}
		var got []int64
		for _, f := range e.Events {
			got = append(got, f.At.UnixMilli())
		}
		if fmt.Sprint(got) != want {
			t.Errorf("at %d: %v, want %s", at, got, want)
		}
	}
}

// The order gets the SKU only by a change, and loses it again.
func TestOrderIsFoundByAnyOfItsSKUs(t *testing.T) {
	id := stock.OrderID{Partition: 9, Counter: 1}
	lines := []stock.EventLine{{Address: stock.Address{SKU: "cap"}, Qty: 1}, {Address: stock.Address{SKU: "cup", Number: 4}, Qty: 1}}
	for _, q := range []explain.Query{{SKU: "cup", User: "ada"}, {SKU: "cup", Key: "k"}, {Order: id.String(), User: "ada"}} {
		var n1 evidence
		visit := n1.ordersOf(q)
		for i, e := range []stock.Event{
			{Type: stock.EventHeld, SKU: "cap", Order: id, Key: "k", Lines: lines[:1]},
			{Type: stock.EventHeld, SKU: "cap", Order: stock.OrderID{Counter: 2}, Key: "k", Lines: lines[:1]},
			{Type: stock.EventChanged, SKU: "cap", Order: id, Lines: lines},
			{Type: stock.EventStockChanged, SKU: "cup", Order: id},
			{Type: stock.EventChanged, SKU: "cap", Order: id, Lines: lines[:1]},
		} {
			e.Index, e.User = uint64(i), "ada"
			visit(&e)
		}
		e, _ := combine(q, []string{"n1"}, map[string]evidence{"n1": n1})
		if len(e.Events) != 3 || e.Events[1].Lines[1].Number != 4 || e.Explain(after(0)).Verdict != "held" {
			t.Errorf("%+v: %+v", q, e.Events)
		}
		if q.SKU != "" && q.User != "" && fmt.Sprint(n1.Coordinators) != "[9]" {
			t.Errorf("the coordinators are in the partitions %v", n1.Coordinators)
		}
	}
}

func TestKeyOfSeveralUsersSkipsNoEvent(t *testing.T) {
	s := keySearch{key: "k"}
	for _, c := range []struct{ key, user, want string }{{"k", "ada", "ada"}, {"k2", "bob", "ada"}, {"k", "bob", ""}} {
		s.visit(&stock.Event{Key: c.key, User: c.user})
		if s.text != c.want {
			t.Errorf("%+v: the scan requires %q", c, s.text)
		}
	}
}

func TestUnreachableCoordinatorFailsTheQuery(t *testing.T) {
	for _, named := range []bool{false, true} {
		var e explain.Evidence
		addShard(&e, []string{"n1"}, map[string]evidence{"n1": {NoReplica: true}}, named)
		if e.LacksOrder != named || len(e.Warnings) != 1 {
			t.Errorf("named %t: %+v", named, e)
		}
	}
}

func TestLinesOfEvidenceAreBounded(t *testing.T) {
	var n1 evidence
	for range maxEvents {
		n1.Events = append(n1.Events, locatedFact{Fact: explain.Fact{Lines: make([]explain.Line, stock.MaxLines)}})
	}
	n1.trimLines()
	if len(n1.Events) != maxLines/stock.MaxLines || !n1.Trimmed {
		t.Errorf("%d events", len(n1.Events))
	}
}
