package stock

import "testing"

func TestFollowerLeavesToTheLeaderWhatItCannotDecide(t *testing.T) {
	r := newRoom(t, 1, nil)
	r.serve(opening)
	first := r.order("ann", QueuePosition{})
	r.want(opening, first, OK)
	withTicket, marked := r.order("bob", QueuePosition{}), order("tea", "bob", "marked", 1)
	marked.Retry = true
	reused := *first
	reused.User, reused.Ticket = "bob", nil
	const leader Code = 0
	for name, c := range map[string]struct {
		request Request
		code    Code
	}{
		"no ticket":                   {order("tea", "bob", "new", 1), TicketRequired},
		"a ticket that is not active": {r.order("bob", QueuePosition{2, 0}), TicketNotActive},
		"the key before the ticket":   {&reused, IdempotencyKeyReused},
		"a Check without a ticket":    {&Check{SKU: "tea", Ask: Ask{User: "bob", Qty: 1}}, TicketRequired},
		"an active ticket":            {withTicket, leader},
		"a Check with a ticket":       {&Check{SKU: "tea", Ask: Ask{User: "bob", Qty: 1, Ticket: withTicket.Ticket}}, leader},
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
	spec := tea(ModeHold, 1)
	spec.ClosesAt = 2000
	d := newLeader(t, spec, DefaultSettings())
	d.clock = spec.ClosesAt
	if out, decided := d.l.DecideAtFollower(buy("ann", "a", 1), d.clock); decided {
		t.Errorf("before the entry: %v", out.Code)
	}
	d.apply(buy("ann", "a", 1))
	if out, _ := d.l.DecideAtFollower(buy("bob", "b", 1), d.clock); out.Code != Ended {
		t.Errorf("after the entry: %v", out.Code)
	}
}

func TestExpectsRefusal(t *testing.T) {
	const now = 1000
	marked := buy("ann", "a", 1)
	marked.Retry = true
	for name, c := range map[string]struct {
		request  Request
		sku      Availability
		expected bool
	}{
		"in stock":         {buy("ann", "a", 2), Availability{Available: 2, OpensAt: now, ClosesAt: now + 1}, false},
		"too few units":    {buy("ann", "a", 3), Availability{Available: 2}, true},
		"sold out":         {buy("ann", "a", 1), Availability{Held: 1}, true},
		"frozen":           {buy("ann", "a", 1), Availability{Available: 2, Frozen: true}, true},
		"not started":      {buy("ann", "a", 1), Availability{Available: 2, OpensAt: now + 1}, true},
		"ended":            {buy("ann", "a", 1), Availability{Available: 2, ClosesAt: now}, true},
		"a marked retry":   {marked, Availability{}, false},
		"a Check":          {&Check{Ask: Ask{Qty: 1}}, Availability{}, true},
		"a repeated Check": {&Check{Ask: Ask{Qty: 1}, Retry: true}, Availability{}, false},
		"a refused cart":   {&BeginPlace{Plan: Plan{Refusal: &Refusal{Code: SoldOut}}}, Availability{Available: 2}, true},
		"a planned cart":   {&BeginPlace{}, Availability{}, false},
	} {
		if got := ExpectsRefusal(c.request, &c.sku, now); got != c.expected {
			t.Errorf("%s: %t", name, got)
		}
	}
}
