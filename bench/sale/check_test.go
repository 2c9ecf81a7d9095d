package sale

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

// shop is a correct in-memory sale of one SKU. Tests corrupt it before the check.
type shop struct {
	*Log
	place    func(Order, Reply)
	counters Counters
	orders   []Record
	rows     []Record // storage; nil means the same as orders
}

var shoe = SKU{Name: "shoe", Stock: 100, LimitPerUser: 1}

func order(key, user string) Order { return Order{Key: key, SKU: "shoe", User: user, Qty: 1} }

func refusal(reason string) Reply { return Reply{Status: Refused, Reason: reason} }

func newShop(sku SKU, batched bool) *shop {
	s := &shop{Log: NewLog(2), counters: Counters{Stock: sku.Stock, Available: sku.Stock}}
	s.AddSKUs(sku)
	s.place = func(o Order, r Reply) { s.Placed(o, r) }
	if batched {
		s.place = func(o Order, r Reply) { s.PlacedBatch([]Order{o}, []Reply{r}) }
	}
	return s
}

func (s *shop) sell(n int) *shop {
	for i := range n {
		s.buy(order(fmt.Sprint("key-", i), fmt.Sprint("user-", i)))
	}
	return s
}

// execute takes stock without logging the reply.
func (s *shop) execute(o Order) Reply {
	s.counters.Available -= o.Qty
	s.counters.Held += o.Qty
	id := fmt.Sprint("id-", len(s.orders))
	s.orders = append(s.orders, Record{ID: id, Key: o.Key, SKU: o.SKU, User: o.User, Qty: o.Qty, State: "held"})
	return Reply{Status: Accepted, ID: id}
}

func (s *shop) buy(o Order) { s.place(o, s.execute(o)) }

// update logs a step of order 3 without executing it.
func (s *shop) update(step Step, status Status) bool {
	return s.Updated(Update{Order: order("key-3", "user-3"), ID: "id-3", Step: step, Payment: "pay"}, status)
}

// move executes a state change of a held order without logging it.
func (s *shop) move(i int, state string) {
	o := &s.orders[i]
	o.State = state
	s.counters.Held--
	switch state {
	case "held":
		s.counters.Held++
	case "confirmed":
		o.Payment = "pay"
		s.counters.Sold++
	case "returned":
		o.Payment, o.Returned = "pay", 1
		fallthrough
	default:
		s.counters.Available++
	}
}

func (s *shop) check(t *testing.T, want Violations) Verdict {
	t.Helper()
	rows := s.rows
	if rows == nil {
		rows = s.orders
	}
	v, err := s.Check(
		Source{Name: "memory", Orders: List(s.orders), Counters: map[string]Counters{"shoe": s.counters}, Payments: true},
		Source{Name: "storage", Orders: List(rows)},
	)
	if err != nil || v.Violations != want || (v.Err() == nil) != want.Passed() || (!want.Passed() && len(v.Findings) == 0) {
		t.Fatalf("want %v; got %+v, %v", want, v, err)
	}
	return v
}

var (
	none       = Violations{}
	oversold   = Violations{Oversold: 1}
	undersold  = Violations{Undersold: 1}
	lost       = Violations{Lost: 1}
	duplicated = Violations{Duplicated: 1}
	late       = order("late", "late")
	pair       = Order{Key: "pair", SKU: "shoe", User: "pair", Qty: 2}
)

// corruptions are applied after ten orders of one unit.
var corruptions = map[string]struct {
	stock   int64
	corrupt func(s *shop)
	want    Violations
}{
	"correct sale":             {100, func(*shop) {}, none},
	"sold out":                 {10, func(s *shop) { s.place(late, refusal("sold_out")) }, none},
	"one order too many":       {9, func(*shop) {}, oversold},
	"unit appears":             {100, func(s *shop) { s.counters.Available++ }, oversold},
	"stock counter grows":      {100, func(s *shop) { s.counters.Stock++ }, oversold},
	"unit disappears":          {100, func(s *shop) { s.counters.Available-- }, undersold},
	"sold out with stock left": {11, func(s *shop) { s.place(late, refusal("sold_out")) }, undersold},
	"pending with stock left":  {11, func(s *shop) { s.place(late, refusal("sold_out_pending")) }, undersold},
	"two refused, one left":    {11, func(s *shop) { s.place(pair, refusal("insufficient_stock")) }, none},
	"two refused, two left":    {12, func(s *shop) { s.place(pair, refusal("insufficient_stock")) }, undersold},
	"released after a refusal": {10, func(s *shop) {
		s.place(late, refusal("sold_out"))
		s.update(Cancel, Accepted)
		s.move(3, "cancelled")
	}, none},
	"missing everywhere":     {100, func(s *shop) { s.move(9, "expired"); s.orders = s.orders[:9] }, lost},
	"missing in storage":     {100, func(s *shop) { s.rows = s.orders[:9] }, lost},
	"empty storage":          {100, func(s *shop) { s.rows = []Record{} }, Violations{Lost: 10}},
	"unrequested cancel":     {100, func(s *shop) { s.orders[3].State = "cancelled" }, lost},
	"unrequested return":     {100, func(s *shop) { s.orders[3].Returned = 1 }, lost},
	"wrong user":             {100, func(s *shop) { s.orders[3].User = "other" }, lost},
	"wrong quantity":         {100, func(s *shop) { s.orders[3].Qty = 2 }, Violations{Lost: 1, LimitBroken: 1}},
	"wrong key":              {100, func(s *shop) { s.orders[3].Key = "other" }, lost},
	"wrong ID":               {100, func(s *shop) { s.orders[3].ID = "other" }, Violations{Lost: 1, Duplicated: 1}},
	"wrong SKU":              {100, func(s *shop) { s.orders[3].SKU = "hat" }, Violations{Lost: 2}},
	"wrong payment":          {100, func(s *shop) { s.orders[3].Payment = "other" }, lost},
	"invalid state":          {100, func(s *shop) { s.orders[3].State = "mislaid" }, lost},
	"counters miss a unit":   {100, func(s *shop) { s.counters.Held--; s.counters.Available++ }, lost},
	"counters sell a hold":   {100, func(s *shop) { s.counters.Held--; s.counters.Sold++ }, lost},
	"counters double a unit": {100, func(s *shop) { s.counters.Held++; s.counters.Available-- }, duplicated},
	"refused order exists":   {100, func(s *shop) { s.execute(late); s.place(late, refusal("frozen")) }, duplicated},
	"failed order exists":    {100, func(s *shop) { s.execute(late); s.place(late, Reply{Status: Failed}) }, duplicated},
	"key executed twice":     {100, func(s *shop) { s.execute(order("key-3", "other")) }, duplicated},
	"row stored twice": {100, func(s *shop) { s.rows = append(slices.Clone(s.orders), s.orders[3]) },
		Violations{Duplicated: 1, LimitBroken: 1}},
	"user buys twice":      {100, func(s *shop) { s.buy(order("again", "user-3")) }, Violations{LimitBroken: 1}},
	"refused by the limit": {100, func(s *shop) { s.place(order("again", "user-3"), refusal("limit_exceeded")) }, none},
	"user buys after a return": {100, func(s *shop) {
		s.update(Pay, Accepted)
		s.update(Return, Accepted)
		s.move(3, "returned")
		s.buy(order("again", "user-3"))
	}, none},
}

func TestEachViolationIsCounted(t *testing.T) {
	for name, c := range corruptions {
		for _, batched := range []bool{false, true} {
			t.Run(fmt.Sprint(name, "/batched=", batched), func(t *testing.T) {
				sku := shoe
				sku.Stock = c.stock
				s := newShop(sku, batched).sell(10)
				c.corrupt(s)
				s.check(t, c.want)
				s.check(t, c.want) // Check is repeatable
			})
		}
	}
}

func TestUnknownOutcomeAllowsOneOrderUntilResolved(t *testing.T) {
	for name, c := range map[string]struct {
		executions int
		next       Reply
		unresolved int64
		want       Violations
	}{
		"unresolved, absent":     {0, Reply{}, 1, none},
		"unresolved, present":    {1, Reply{}, 1, none},
		"unresolved, twice":      {2, Reply{}, 1, Violations{Duplicated: 1, LimitBroken: 1}},
		"retry failed, present":  {1, Reply{Status: Failed}, 1, none},
		"retry refused, present": {1, refusal("frozen"), 0, duplicated},
		"accepted":               {1, Reply{Status: Accepted, ID: "id-10"}, 0, none},
		"fenced, absent":         {0, Reply{Status: Fenced}, 0, none},
		"fenced, present":        {1, Reply{Status: Fenced}, 0, duplicated},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(shoe, true).sell(10)
			for range c.executions {
				s.execute(late)
			}
			s.place(late, Reply{})
			s.Placed(late, c.next)
			if v := s.check(t, c.want); v.Unresolved != c.unresolved {
				t.Errorf("%+v", v)
			}
		})
	}
}

func TestUpdatesDetermineAllowedStates(t *testing.T) {
	for name, c := range map[string]struct {
		step   Step
		status Status
		state  string
		want   Violations
	}{
		"paid":                       {Pay, Accepted, "confirmed", none},
		"paid, still held":           {Pay, Accepted, "held", lost},
		"unknown payment, confirmed": {Pay, Unknown, "confirmed", none},
		"unknown payment, held":      {Pay, Unknown, "held", none},
		"unknown payment, cancelled": {Pay, Unknown, "cancelled", lost},
		"refused payment, confirmed": {Pay, Refused, "confirmed", lost},
		"cancelled":                  {Cancel, Accepted, "cancelled", none},
		"cancelled, still held":      {Cancel, Accepted, "held", Violations{Lost: 1, Duplicated: 1}},
		"unknown cancel, cancelled":  {Cancel, Unknown, "cancelled", none},
		"reported as expired":        {Expire, Accepted, "expired", none},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(shoe, true).sell(10)
			if s.update(c.step, c.status) != (c.status == Accepted) || s.update(c.step, c.status) {
				t.Error("only the first acceptance must be reported as first")
			}
			s.move(3, c.state)
			s.check(t, c.want)
		})
	}
}

func TestContradictoryRepliesAreReported(t *testing.T) {
	first := order("key-0", "user-0")
	for want, contradict := range map[string]func(s *shop){
		"as order id-0 and as order x": func(s *shop) { s.place(first, Reply{Status: Accepted, ID: "x"}) },
		"accepted and then refused":    func(s *shop) { s.place(first, refusal("sold_out")) },
		"for keys key-0 and late":      func(s *shop) { s.place(late, Reply{Status: Accepted, ID: "id-0"}) },
		"was not executed":             func(s *shop) { s.place(late, Reply{Status: Fenced}); s.buy(late) },
		"confirmed and then cancelled": func(s *shop) { s.update(Pay, Accepted); s.update(Cancel, Accepted) },
		"never placed":                 func(s *shop) { s.Updated(Update{Order: late, ID: "x", Step: Pay}, Accepted) },
		"hat is not on sale":           func(s *shop) { s.PlacedBatch([]Order{{SKU: "hat"}}, []Reply{{Status: Accepted}}) },
		"then confirmed other": func(s *shop) {
			s.update(Pay, Accepted)
			s.Updated(Update{Order: late, ID: "id-3", Step: Pay, Payment: "other"}, Accepted)
		},
	} {
		s := newShop(shoe, false).sell(10)
		s.place(first, Reply{Status: Accepted, ID: "id-0"}) // a replay is consistent
		contradict(s)
		if v, _ := s.Check(); v.Contradictions != 1 || !strings.Contains(v.Err().Error(), want) {
			t.Errorf("want %q: %+v", want, v)
		}
	}
}

func TestHoldsExpireOnlyAfterTheirTTL(t *testing.T) {
	for name, c := range map[string]struct {
		ttl     time.Duration
		declare func(*Log, string)
		expired int
		want    Violations
	}{
		"after the TTL":        {time.Nanosecond, nil, 4, none},
		"too early":            {time.Hour, nil, 1, lost},
		"allowed":              {time.Hour, (*Log).AllowExpiry, 1, none},
		"required":             {time.Nanosecond, (*Log).RequireExpiry, 10, none},
		"required, one missed": {time.Nanosecond, (*Log).RequireExpiry, 9, Violations{Lost: 1, Duplicated: 1}},
	} {
		t.Run(name, func(t *testing.T) {
			sku := shoe
			sku.HoldTTL = c.ttl
			s := newShop(sku, true).sell(10)
			for i := range c.expired {
				s.move(i, "expired")
			}
			if c.declare != nil {
				c.declare(s.Log, "shoe")
			}
			s.check(t, c.want)
		})
	}
}

func TestMutableSKUIsCheckedByOrdersOnly(t *testing.T) {
	s := newShop(SKU{Name: "shoe", Stock: 5, LimitPerUser: 1, Mutable: true}, false).sell(10)
	s.counters.Stock += 20
	s.counters.Available += 20
	s.buy(pair)
	s.update(Pay, Accepted)
	s.move(3, "returned")
	s.check(t, none)
	s.rows = s.orders[1:]
	s.check(t, lost)
}

func TestTotalsStayExactWhenOrdersAreSampled(t *testing.T) {
	const orders = 20_000
	s := newShop(SKU{Name: "shoe", Stock: orders, LimitPerUser: 1}, true)
	s.perShare = minPerShare
	s.sell(orders)
	for i, o := range s.orders[:1000] {
		for _, step := range []Step{Pay, Return} {
			s.Updated(Update{Order: order(o.Key, o.User), ID: o.ID, Step: step, Payment: "pay"}, Accepted)
		}
		s.move(i, "returned")
	}
	v := s.check(t, none)
	if v.Clients.Orders != orders || v.Checked < minPerShare/2 || v.Checked > 2*minPerShare || len(v.Findings) != 1 {
		t.Fatalf("%+v", v)
	}
	s.rows = s.orders[1:]
	s.check(t, lost)
	s.rows = append(slices.Clone(s.orders), Record{ID: "x", Key: "x", SKU: "shoe", Qty: 1})
	s.check(t, duplicated)
}

func TestLookupsAreBounded(t *testing.T) {
	const most = 300
	for _, orders := range []int{10, 2000} {
		s := newShop(SKU{Name: "shoe", Stock: 2000}, true).sell(orders)
		storage := Source{Name: "storage", Orders: List(s.orders)}
		api := Source{Name: "api", MaxLookups: most, Lookup: func(wanted func(string) bool, visit func(Record)) error {
			for _, o := range s.orders {
				o.Key = ""
				if wanted(o.ID) {
					visit(o)
				}
			}
			return nil
		}}
		v, _ := s.Check(api, storage)
		lookups := v.Sources[0].Orders
		if v.Err() != nil || v.Checked != int64(orders) || lookups > most || lookups < int64(min(orders, most/4)) {
			t.Errorf("%+v", v)
		}
		s.orders = nil
		v, _ = s.Check(api, storage)
		if v.Violations != (Violations{Lost: lookups}) {
			t.Errorf("%+v", v)
		}
	}
}

func TestSourceNeedsOnlyTheSKUsItCovers(t *testing.T) {
	s := newShop(shoe, false).sell(10)
	if v, _ := s.Check(Source{Orders: List(s.orders[:3]), Covers: func(string) bool { return false }}); v.Err() != nil {
		t.Error(v.Err())
	}
}

func TestUnreadableSourceIsAnError(t *testing.T) {
	gone := errors.New("gone")
	if _, err := NewLog(1).Check(Source{Orders: func(func(Record)) error { return gone }}); !errors.Is(err, gone) {
		t.Fatal(err)
	}
}

func TestOnlyErasedUsersLackTheirNames(t *testing.T) {
	s := newShop(shoe, false).sell(5)
	s.orders[1].User, s.orders[2].User = "", ""
	s.Erased("user-1")
	s.buy(order("again", "user-1"))
	s.check(t, Violations{Lost: 1})
	s.Erased("user-2")
	s.check(t, Violations{})
}
