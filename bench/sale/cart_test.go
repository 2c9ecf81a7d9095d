package sale

import (
	"slices"
	"strings"
	"testing"
)

// hall is a correct sale of one cart, "c": seat A, two of seat B and three of venue.
type hall struct {
	*Log
	rows []Record
	// prepared units of A are held, but in no row.
	prepared int64
}

var seats = Cart{Key: "k", User: "ann", Lines: []Line{{SKU: "B", Qty: 2}, {SKU: "A", Qty: 1}, {SKU: "venue", Qty: 3}}}

func newHall(placed Status) *hall {
	h := &hall{Log: NewLog(1)}
	h.AddSKUs(SKU{Name: "A", Stock: 9}, SKU{Name: "B", Stock: 9}, SKU{Name: "C", Stock: 9},
		SKU{Name: "venue", Stock: 9, LimitPerUser: 4})
	h.PlacedCart(seats, Reply{Status: placed, ID: "c"}, seats.Lines)
	h.rows = []Record{{ID: "c", SKU: "A", Key: "k", Qty: 1}, {ID: "b", SKU: "B", Qty: 2}, {ID: "v", SKU: "venue", Qty: 3}}
	h.each(func(r *Record) {
		r.User = "ann"
		r.State = "held"
		r.Cart = "c"
		r.Rows = 3
		r.Revision = 1
	})
	return h
}

// each edits all rows that are not cancelled.
func (h *hall) each(edit func(*Record)) {
	for i := range h.rows {
		if h.rows[i].State != "cancelled" {
			edit(&h.rows[i])
		}
	}
}

func (h *hall) end(step Step, revision int64) {
	h.Updated(Update{Order: seats.Order(), ID: "c", Step: step, Revision: revision}, Accepted)
	h.each(func(r *Record) {
		r.State = stateAfter[step].String()
		if step == Return {
			r.Returned = r.Qty
		}
	})
}

func (h *hall) logChange(status Status, lines ...Line) {
	h.Changed(Change{Order: seats.Order(), ID: "c", Revision: 1, Lines: lines}, status, lines)
}

// change replaces all lines with one of C.
func (h *hall) change(status Status) {
	h.logChange(status, Line{SKU: "C", Qty: 1})
	h.rows = append(h.rows, Record{ID: "n", SKU: "C", User: "ann", Qty: 1, State: "held", Cart: "c"})
	h.rows[0].Qty = 0
	h.rows[1].State = "cancelled"
	h.rows[2].State = "cancelled"
	h.each(func(r *Record) { r.Rows, r.Revision = 2, 2 })
}

// counters follow from the rows.
func (h *hall) counters() map[string]Counters {
	all := make(map[string]Counters)
	for _, s := range h.skus {
		n := Counters{Stock: s.Stock}
		if s.Name == "A" {
			n.Held = h.prepared
		}
		for _, r := range h.rows {
			if r.SKU == s.Name && r.State == "held" {
				n.Held += r.Qty
			} else if r.SKU == s.Name && r.State == "confirmed" {
				n.Sold += r.Qty - r.Returned
			}
		}
		n.Available = n.Stock - n.Held - n.Sold
		all[s.Name] = n
	}
	return all
}

func TestCorrectCartsPass(t *testing.T) {
	for name, c := range map[string]struct {
		placed Status
		sell   func(*hall)
	}{
		"held":                     {Accepted, func(*hall) {}},
		"paid":                     {Accepted, func(h *hall) { h.end(Pay, 1) }},
		"returned":                 {Accepted, func(h *hall) { h.end(Pay, 0); h.end(Return, 0) }},
		"changed and paid":         {Accepted, func(h *hall) { h.change(Accepted); h.end(Pay, 2) }},
		"changed and cancelled":    {Accepted, func(h *hall) { h.change(Accepted); h.end(Cancel, 0) }},
		"expired":                  {Accepted, func(h *hall) { h.RequireExpiry("B"); h.each(func(r *Record) { r.State = "expired" }) }},
		"unknown change, executed": {Accepted, func(h *hall) { h.change(Unknown) }},
		"unknown change, lost":     {Accepted, func(h *hall) { h.logChange(Unknown, Line{SKU: "C", Qty: 1}) }},
		"unknown, present":         {Unknown, func(*hall) {}},
		"unknown, absent":          {Unknown, func(h *hall) { h.rows = nil }},
		"resolved by its key":      {Unknown, func(h *hall) { h.Placed(h.Unresolved()[0], Reply{Status: Accepted, ID: "c"}) }},
		"refused":                  {Refused, func(h *hall) { h.rows = nil }},
		"single order raised, logged after its payment": {Refused, func(h *hall) {
			o, lines := Order{Key: "k2", SKU: "C", User: "ann", Qty: 3}, []Line{{SKU: "C", Qty: 7}}
			h.Placed(o, Reply{Status: Accepted, ID: "s"})
			h.Updated(Update{Order: o, ID: "s", Step: Pay}, Accepted)
			h.Changed(Change{Order: o, ID: "s", Revision: 1, Lines: lines}, Accepted, lines)
			h.rows = []Record{{ID: "s", SKU: "C", Key: "k2", User: "ann", Qty: 7, State: "confirmed", Rows: 1, Revision: 2}}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHall(c.placed)
			c.sell(h)
			sources := []Source{{Name: "all", Orders: List(h.rows), Counters: h.counters(), Payments: true}}
			for _, s := range h.skus {
				sources = append(sources, Source{Name: s.Name, Orders: List(h.rows), Covers: func(sku string) bool { return sku == s.Name }})
			}
			lookup := func(_ func(string) bool, visit func(Record)) error { return List(h.rows)(visit) }
			v, err := h.Check(append(sources, Source{Name: "api", Lookup: lookup})...)
			if err != nil || v.Err() != nil || (v.Unresolved == 0 && v.Sources[0].Orders != v.Clients.Orders) {
				t.Errorf("%+v, %v", v, err)
			}
		})
	}
}

func TestWrongCartsAreReported(t *testing.T) {
	partial := Violations{Partial: 1}
	for name, c := range map[string]struct {
		placed  Status
		corrupt func(*hall)
		want    Violations
	}{
		"a line is missing":          {Accepted, func(h *hall) { h.rows = slices.Delete(h.rows, 1, 2) }, partial},
		"the coordinator is missing": {Accepted, func(h *hall) { h.rows = h.rows[1:] }, partial},
		"unknown and partial":        {Unknown, func(h *hall) { h.rows = h.rows[:1] }, partial},
		"a line expires alone":       {Accepted, func(h *hall) { h.AllowExpiry("B"); h.rows[1].State = "expired" }, partial},
		"a line stays unpaid":        {Accepted, func(h *hall) { h.end(Pay, 0); h.rows[1].State = "held" }, partial},
		"a line survives a cancel":   {Accepted, func(h *hall) { h.end(Cancel, 0); h.rows[1].State = "held" }, partial},
		"a removed line stays":       {Accepted, func(h *hall) { h.change(Accepted); h.rows[1].State = "held" }, partial},
		"a line misses a change":     {Accepted, func(h *hall) { h.change(Accepted); h.rows[3].Revision = 1 }, partial},
		"only the coordinator is returned": {Accepted, func(h *hall) {
			h.end(Pay, 0)
			h.rows[0].State = "returned"
			h.rows[0].Returned = 1
			h.rows[2].Returned = 1
		}, partial},
		"the order is missing":     {Accepted, func(h *hall) { h.rows = nil }, lost},
		"another quantity":         {Accepted, func(h *hall) { h.rows[1].Qty--; h.rows[2].Qty-- }, lost},
		"another user":             {Accepted, func(h *hall) { h.rows[1].User = "bob" }, lost},
		"an unrequested payment":   {Accepted, func(h *hall) { h.each(func(r *Record) { r.State = "confirmed" }) }, lost},
		"a lost change":            {Accepted, func(h *hall) { h.logChange(Accepted, Line{SKU: "C", Qty: 1}) }, lost},
		"a refused change":         {Accepted, func(h *hall) { h.change(Refused) }, lost},
		"another revision is paid": {Accepted, func(h *hall) { h.change(Unknown); h.end(Pay, 1) }, lost},
		"a refused cart exists":    {Refused, func(*hall) {}, duplicated},
		"a row exists twice":       {Accepted, func(h *hall) { h.rows = append(h.rows, h.rows[1]) }, duplicated},
		"above a line's limit": {Accepted, func(h *hall) {
			h.logChange(Accepted, Line{SKU: "A", Qty: 3}, Line{SKU: "B", Qty: 2}, Line{SKU: "venue", Qty: 5})
			h.each(func(r *Record) { r.Revision = 2 })
			h.rows[0].Qty, h.rows[2].Qty = 3, 5
		}, Violations{LimitBroken: 1}},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHall(c.placed)
			c.corrupt(h)
			v, err := h.Check(Source{Name: "storage", Orders: List(h.rows)})
			if err != nil || v.Violations != c.want || v.Contradictions != 0 || len(v.Findings) == 0 {
				t.Errorf("want %v; got %+v, %v", c.want, v, err)
			}
		})
	}
}

func TestUnitsThatStayPreparedAreReported(t *testing.T) {
	h := newHall(Accepted)
	h.prepared = 1
	if v, _ := h.Check(Source{Orders: List(h.rows), Counters: h.counters()}); v.Violations != duplicated {
		t.Errorf("%+v", v)
	}
}

func TestContradictoryRepliesAboutCartsAreReported(t *testing.T) {
	one := []Line{{SKU: "C", Qty: 1}}
	for want, contradict := range map[string]func(*hall){
		"were requested": func(h *hall) {
			h.Changed(Change{Order: seats.Order(), ID: "c", Revision: 1, Lines: seats.Lines}, Accepted, seats.Lines[:1])
		},
		"revision 2 had the lines":  func(h *hall) { h.logChange(Accepted, one...); h.logChange(Accepted, seats.Lines...) },
		"changed, but never placed": func(h *hall) { h.Changed(Change{ID: "x", Revision: 1, Lines: one}, Accepted, one) },
		"accepted and then refused": func(h *hall) { h.PlacedCart(seats, refusal("sold_out"), nil) },
		"hat, which is not on sale": func(h *hall) { h.logChange(Accepted, Line{SKU: "hat", Qty: 1}) },
		"expired and then confirmed": func(h *hall) {
			h.end(Expire, 0)
			h.Reported(Update{ID: "c", Step: Pay, Payment: "late"}, Accepted, "")
		},
	} {
		h := newHall(Accepted)
		contradict(h)
		if v, _ := h.Check(); v.Contradictions != 1 || !strings.Contains(v.Err().Error(), want) {
			t.Errorf("want %q: %+v", want, v)
		}
	}
}
