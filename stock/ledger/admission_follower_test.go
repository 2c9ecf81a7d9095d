package ledger

import (
	"testing"

	"holdfast/stock"
)

func TestFollowerLeavesToTheLeaderWhatItCannotDecide(t *testing.T) {
	r := newRoom(t, 1, nil)
	r.serve(opening)
	first := r.order("ann", stock.QueuePosition{})
	r.want(opening, first, stock.OK)
	withTicket, marked := r.order("bob", stock.QueuePosition{}), order("tea", "bob", "marked", 1)
	marked.Retry = true
	reused := *first
	reused.User, reused.Ticket = "bob", nil
	const leader stock.Code = 0
	for name, c := range map[string]struct {
		request Request
		code    stock.Code
	}{
		"no ticket":                   {order("tea", "bob", "new", 1), stock.TicketRequired},
		"a ticket that is not active": {r.order("bob", stock.QueuePosition{Cohort: 2, Draw: 0}), stock.TicketNotActive},
		"the key before the ticket":   {&reused, stock.IdempotencyKeyReused},
		"a Check without a ticket":    {&Check{SKU: "tea", Ask: Ask{User: "bob", Lines: []stock.Wanted{{Qty: 1}}}}, stock.TicketRequired},
		"an active ticket":            {withTicket, leader},
		"a Check with a ticket":       {&Check{SKU: "tea", Ask: Ask{User: "bob", Lines: []stock.Wanted{{Qty: 1}}, Ticket: withTicket.Ticket}}, leader},
		"an accepted key":             {first, leader},
		"a marked retry":              {marked, leader},
		"another command":             {&Fence{Meta: Meta{Key: "new"}, SKU: "tea"}, leader},
	} {
		if out, decided := r.ledger.DecideAtFollower(c.request, opening); out.Code != c.code || decided != (c.code != leader) {
			t.Errorf("%s: %v, want %v", name, out.Code, c.code)
		}
	}
}

// The next leader's clock may be behind, so only the log ends a sale (R9).
func TestFollowerLeavesTheEndOfASaleToTheLog(t *testing.T) {
	spec := tea(stock.ModeHold, 1)
	spec.ClosesAt = 2000
	d := newLeader(t, spec, stock.DefaultSettings())
	d.clock = spec.ClosesAt
	if out, decided := d.l.DecideAtFollower(buy("ann", "a", 1), d.clock); decided {
		t.Errorf("before the entry: %v", out.Code)
	}
	d.apply(buy("ann", "a", 1))
	if out, _ := d.l.DecideAtFollower(buy("bob", "b", 1), d.clock); out.Code != stock.Ended {
		t.Errorf("after the entry: %v", out.Code)
	}
}

func TestExpectsRefusal(t *testing.T) {
	const now = 1000
	marked := buy("ann", "a", 1)
	marked.Retry = true
	for name, c := range map[string]struct {
		request  Request
		sku      stock.Availability
		expected bool
	}{
		"in stock":         {buy("ann", "a", 2), stock.Availability{Available: 2, OpensAt: now, ClosesAt: now + 1}, false},
		"too few units":    {buy("ann", "a", 3), stock.Availability{Available: 2}, true},
		"sold out":         {buy("ann", "a", 1), stock.Availability{Held: 1}, true},
		"frozen":           {buy("ann", "a", 1), stock.Availability{Available: 2, Frozen: true}, true},
		"not started":      {buy("ann", "a", 1), stock.Availability{Available: 2, OpensAt: now + 1}, true},
		"ended":            {buy("ann", "a", 1), stock.Availability{Available: 2, ClosesAt: now}, true},
		"a marked retry":   {marked, stock.Availability{}, false},
		"a Check":          {&Check{Ask: Ask{Lines: []stock.Wanted{{Qty: 1}}}}, stock.Availability{}, true},
		"a repeated Check": {&Check{Ask: Ask{Lines: []stock.Wanted{{Qty: 1}}}, Retry: true}, stock.Availability{}, false},
		"a refused cart":   {&BeginPlace{Plan: Plan{Refusal: &stock.Refusal{Code: stock.SoldOut}}}, stock.Availability{Available: 2}, true},
		"a planned cart":   {&BeginPlace{}, stock.Availability{}, false},
	} {
		if got := ExpectsRefusal(c.request, &c.sku, now); got != c.expected {
			t.Errorf("%s: %t", name, got)
		}
	}
}
