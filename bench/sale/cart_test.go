package sale

import (
	"strings"
	"testing"

	"holdfast/stock"
)

// hall is a correct sale of one cart, "c": one of A, two seats of B and three of venue.
type hall struct {
	*Log
	order  Record
	copies int // of the order in a source
}

var (
	seats = Cart{Key: "k", User: "ann", Lines: []Line{{SKU: "B", AnyOf: "front", Qty: 2}, {SKU: "A", Qty: 1}, {SKU: "venue", Qty: 3}}}
	rowB  = []stock.VariantSpec{{Name: "1", Group: "front", Stock: 1}, {Name: "2", Group: "front", Stock: 1}, {Name: "3", Stock: 1}}
)

func newHall(placed Status) *hall {
	h := &hall{Log: NewLog(1), copies: 1}
	h.AddSKUs(SKU{Name: "A", Stock: 9}, SKU{Name: "B", Stock: 3, Variants: rowB}, SKU{Name: "C", Stock: 9},
		SKU{Name: "venue", Stock: 9, LimitPerUser: 4})
	h.order = Record{ID: "c", Key: "k", User: "ann", State: "held", Revision: 1, Lines: []Line{
		{SKU: "A", Qty: 1}, {SKU: "B", Variant: "1", Qty: 1}, {SKU: "B", Variant: "2", Qty: 1}, {SKU: "venue", Qty: 3},
	}}
	h.PlacedCart(seats, Reply{Status: placed, ID: "c"}, h.order.Lines)
	return h
}

func (h *hall) orders(visit func(Record)) error {
	for range h.copies {
		visit(h.order.WithLines(h.order.Lines))
	}
	return nil
}

func (h *hall) end(step Step, revision int64) {
	h.Updated(Update{Order: seats.Order(), ID: "c", Step: step, Revision: revision}, Accepted)
	h.order.State = stateAfter[step].String()
	for i, line := range h.order.Lines {
		if step == Return {
			h.order.Lines[i].Returned = line.Qty
		}
	}
}

func (h *hall) logChange(status Status, lines ...Line) {
	h.Changed(Change{Order: seats.Order(), ID: "c", Revision: 1, Lines: lines}, status, lines)
}

// changeTo replaces all lines.
func (h *hall) changeTo(status Status, lines ...Line) {
	h.logChange(status, lines...)
	h.order.Lines = lines
	h.order.Revision = 2
}

func (h *hall) change(status Status) { h.changeTo(status, Line{SKU: "C", Qty: 1}) }

// source has the counters that follow from the order.
func (h *hall) source() Source {
	count := func(item Item, units int64) Counters {
		n := Counters{Stock: units}
		for _, line := range h.order.Lines {
			switch {
			case h.copies == 0, line.SKU != item.SKU, item.Variant != "" && line.Variant != item.Variant:
			case h.order.State == "held":
				n.Held += line.Qty
			case h.order.State == "confirmed":
				n.Sold += line.Qty - line.Returned
			}
		}
		n.Available = n.Stock - n.Held - n.Sold
		return n
	}
	src := Source{Name: "all", Orders: h.orders, Counters: map[string]Counters{}, Variants: map[Item]Counters{}, Payments: true}
	for _, s := range h.skus {
		src.Counters[s.Name] = count(Item{SKU: s.Name}, s.Stock)
		for _, v := range s.Variants {
			src.Variants[Item{s.Name, v.Name}] = count(Item{s.Name, v.Name}, v.Stock)
		}
	}
	return src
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
		"expired":                  {Accepted, func(h *hall) { h.RequireExpiry("B"); h.order.State = "expired" }},
		"unknown change, executed": {Accepted, func(h *hall) { h.change(Unknown) }},
		"unknown change, lost":     {Accepted, func(h *hall) { h.logChange(Unknown, Line{SKU: "C", Qty: 1}) }},
		"unknown, present":         {Unknown, func(*hall) {}},
		"unknown, absent":          {Unknown, func(h *hall) { h.copies = 0 }},
		"resolved by its key":      {Unknown, func(h *hall) { h.Placed(h.Unresolved()[0], Reply{Status: Accepted, ID: "c"}) }},
		"refused":                  {Refused, func(h *hall) { h.copies = 0 }},
		"paid late": {Accepted, func(h *hall) {
			h.end(Expire, 0)
			h.Reported(Update{ID: "c", Step: Pay, Payment: "late"}, Accepted, "")
			h.order.State, h.order.Payment = "confirmed", "late"
		}},
		"single order raised, logged after its payment": {Refused, func(h *hall) {
			o, lines := Order{Key: "k2", SKU: "C", User: "ann", Qty: 3}, []Line{{SKU: "C", Qty: 7}}
			h.Placed(o, Reply{Status: Accepted, ID: "s"})
			h.Updated(Update{Order: o, ID: "s", Step: Pay}, Accepted)
			h.Changed(Change{Order: o, ID: "s", Revision: 1, Lines: lines}, Accepted, lines)
			h.order = Record{ID: "s", Key: "k2", User: "ann", Lines: lines, State: "confirmed", Revision: 2}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHall(c.placed)
			c.sell(h)
			sources := []Source{h.source()}
			for _, s := range h.skus {
				sources = append(sources, Source{Name: s.Name, Orders: h.orders, Covers: func(sku string) bool { return sku == s.Name }})
			}
			lookup := func(_ func(string) bool, visit func(Record)) error { return h.orders(visit) }
			v, err := h.Check(append(sources, Source{Name: "api", Lookup: lookup})...)
			if err != nil || v.Err() != nil || (v.Unresolved == 0 && v.Sources[0].Orders != v.Clients.Orders) {
				t.Errorf("%+v, %v", v, err)
			}
		})
	}
}

func TestWrongCartsAreReported(t *testing.T) {
	for name, c := range map[string]struct {
		placed  Status
		corrupt func(*hall)
		want    Violations
	}{
		"a line is missing":        {Accepted, func(h *hall) { h.order.Lines = h.order.Lines[1:] }, lost},
		"unknown and incomplete":   {Unknown, func(h *hall) { h.order.Lines = h.order.Lines[:1] }, lost},
		"a seat of another group":  {Unknown, func(h *hall) { h.order.Lines[1].Variant = "3" }, lost},
		"a seat twice":             {Unknown, func(h *hall) { h.order.Lines[1].Variant = "2" }, Violations{Oversold: 1}},
		"another ref":              {Accepted, func(h *hall) { h.order.Lines[0].Ref = "child" }, lost},
		"an unrequested return":    {Accepted, func(h *hall) { h.end(Pay, 0); h.order.Lines[0].Returned = 1 }, lost},
		"the order is missing":     {Accepted, func(h *hall) { h.copies = 0 }, lost},
		"another quantity":         {Accepted, func(h *hall) { h.order.Lines[3].Qty-- }, lost},
		"another user":             {Accepted, func(h *hall) { h.order.User = "bob" }, lost},
		"an unrequested payment":   {Accepted, func(h *hall) { h.order.State = "confirmed" }, lost},
		"a lost change":            {Accepted, func(h *hall) { h.logChange(Accepted, Line{SKU: "C", Qty: 1}) }, lost},
		"a refused change":         {Accepted, func(h *hall) { h.change(Refused) }, lost},
		"another revision is paid": {Accepted, func(h *hall) { h.change(Unknown); h.end(Pay, 1) }, lost},
		"a refused cart exists":    {Refused, func(*hall) {}, duplicated},
		"the order exists twice":   {Accepted, func(h *hall) { h.copies = 2 }, duplicated},
		"a line misses the return": {Accepted, func(h *hall) {
			h.end(Pay, 0)
			h.end(Return, 0)
			h.order.Lines[0].Returned = 0
		}, Violations{Partial: 1}},
		"two lines exceed the limit": {Accepted, func(h *hall) {
			h.changeTo(Accepted, Line{SKU: "venue", Qty: 3}, Line{SKU: "venue", Ref: "child", Qty: 2})
		}, Violations{LimitBroken: 1}},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHall(c.placed)
			c.corrupt(h)
			v, err := h.Check(Source{Name: "storage", Orders: h.orders})
			if err != nil || v.Violations != c.want || v.Contradictions != 0 || len(v.Findings) == 0 {
				t.Errorf("want %v; got %+v, %v", c.want, v, err)
			}
		})
	}
}

// The replies allow each of these counters, because the outcome of the cart is unknown.
func TestCountersThatDifferFromTheLinesAreReported(t *testing.T) {
	for name, corrupt := range map[string]func(*Source){
		"a SKU has released its units": func(s *Source) { s.Counters["A"] = Counters{Stock: 9, Available: 9} },
		"a further seat stays held":    func(s *Source) { s.Variants[Item{"B", "3"}] = Counters{Stock: 1, Held: 1} },
		"a seat is sold alone":         func(s *Source) { s.Variants[Item{"B", "1"}] = Counters{Stock: 1, Sold: 1} },
	} {
		h := newHall(Unknown)
		src := h.source()
		corrupt(&src)
		if v, _ := h.Check(src); v.Violations != (Violations{Partial: 1}) {
			t.Errorf("%s: %+v", name, v)
		}
	}
}

// Size 1 was sold once. The sums of the SKU are right in each case.
func TestSizesAreCheckedSeparately(t *testing.T) {
	for name, c := range map[string]struct {
		size  string
		reply Reply
		want  Violations
	}{
		"refused for the sold size":   {"1", refusal("sold_out_pending"), Violations{}},
		"refused for a size in stock": {"2", refusal("sold_out_pending"), Violations{Undersold: 1}},
		"accepted for the sold size":  {"1", Reply{Status: Accepted, ID: "b"}, Violations{Oversold: 1}},
	} {
		log := NewLog(1)
		log.AddSKUs(SKU{Name: "B", Stock: 3, Variants: rowB})
		log.Placed(Order{Key: "a", SKU: "B", Variant: "1", Qty: 1}, Reply{Status: Accepted, ID: "a"})
		log.Placed(Order{Key: "b", SKU: "B", Variant: c.size, Qty: 1}, c.reply)
		sizes := map[Item]Counters{{"B", "1"}: {Stock: 1, Held: 1}, {"B", "2"}: {Stock: 1, Available: 1}}
		if v, _ := log.Check(Source{Variants: sizes}); v.Violations != c.want {
			t.Errorf("%s: %+v", name, v)
		}
	}
}

func TestContradictoryRepliesAboutCartsAreReported(t *testing.T) {
	one := []Line{{SKU: "C", Qty: 1}}
	for want, contradict := range map[string]func(*hall){
		"were requested": func(h *hall) {
			h.Changed(Change{Order: seats.Order(), ID: "c", Revision: 1, Lines: seats.Lines}, Accepted, seats.Lines[:1])
		},
		"revision 2 had the lines":  func(h *hall) { h.logChange(Accepted, one...); h.logChange(Accepted, seats.Lines[1:]...) },
		"changed, but never placed": func(h *hall) { h.Changed(Change{ID: "x", Revision: 1, Lines: one}, Accepted, one) },
		"accepted and then refused": func(h *hall) { h.PlacedCart(seats, refusal("sold_out"), nil) },
		"hat, which is not on sale": func(h *hall) { h.logChange(Accepted, Line{SKU: "hat", Qty: 1}) },
		"cancelled and then confirmed": func(h *hall) {
			h.end(Cancel, 0)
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
