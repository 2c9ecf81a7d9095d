package cart

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// catalogue has plain SKUs, and SKUs that always refuse.
func catalogue(t *testing.T, test func(*testing.T, *ledgers)) {
	t.Parallel()
	const skus = "a=5 b=5 c=5 none=0 one=1 s1=9 s2=9"
	withLedgers(t, skus, func(t *testing.T, w *ledgers) {
		w.create("now=5", func(s *stock.Spec) { s.Mode = stock.ModeOnOrder })
		w.create("later=5", func(s *stock.Spec) { s.Mode = stock.ModeOnPayment })
		w.create("pair=9", func(s *stock.Spec) { s.MaxQty, s.LimitPerUser = 1, 2 })
		test(t, w)
		w.idle()
	})
}

func TestPlacements(t *testing.T) {
	t.Parallel()
	const invalid = "invalid_value lines"
	for name, c := range map[string]struct{ lines, want string }{
		"sorted":                   {"c a=2 b", "ok a=2 b=1 c=1"},
		"added up":                 {"a b=2 b=3", "ok a=1 b=5"},
		"checked as a sum":         {"a b=3 b=3", "insufficient_stock b [b:insufficient_stock]"},
		"one line":                 {"none", "sold_out none [none:sold_out]"},
		"partly optional sum":      {"a b=3? b=3", "insufficient_stock b [b:insufficient_stock]"},
		"optional lines":           {"a? b none? one=2? x?", "ok a=1 b=1 -none:sold_out -one:insufficient_stock -x:sku_not_found"},
		"only the coordinator":     {"a none?", "ok a=1 -none:sold_out"},
		"first final refusal":      {"a=6 none x", "sold_out none [a:insufficient_stock none:sold_out x:sku_not_found]"},
		"first temporary refusal":  {"a b=6 c=6", "insufficient_stock b [b:insufficient_stock c:insufficient_stock]"},
		"unknown coordinator":      {"A none", "sku_not_found A [A:sku_not_found none:sold_out]"},
		"above max_qty":            {"a pair=2", "qty_above_max pair [pair:qty_above_max]"},
		"no line":                  {"", invalid},
		"no required line":         {"a? b?", invalid},
		"no units":                 {"a b=0", invalid},
		"too many lines":           {strings.Repeat("a ", stock.MaxLines+1), invalid},
		"overflow":                 {"a=9223372036854775807 a", invalid},
		"participant not held":     {"a now", invalid},
		"coordinator not held":     {"later one", invalid},
		"one line in another mode": {"now now", "ok now=2"},

		"amounts":                   {"a=2$70 b$0 c", "ok a=2$70 b=1$0 c=1"},
		"refs":                      {"a$70 a#gift$0? b#x$5 b#y$6", "ok a=1$70 a#gift=1$0 b#x=1$5 b#y=1$6"},
		"one line with two amounts": {"a$70 a$0?", invalid},
		"dropped amount":            {"a$70 none$5?", "ok a=1$70 -none:sold_out"},
		"amount only in the first":  {"a$0 a", invalid},
		"amount only in the last":   {"a a$0", invalid},
		"largest amount":            {"a$999999999999999 a#x$1", "ok a=1$999999999999999 a#x=1$1"},
		"amounts above the limit":   {"a$1000000000000000 a#x$1", invalid},
	} {
		t.Run(name, func(t *testing.T) {
			catalogue(t, func(t *testing.T, w *ledgers) {
				if w.want(w.place("k", c.lines), c.want) == nil && w.logged > 0 {
					t.Errorf("the refusal wrote %d log entries", w.logged)
				}
			})
		})
	}
}

func TestChanges(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ placed, lines, want string }{
		"only the increase is needed":   {"a=3 b=3", "a=5 b=5", "ok a=5 b=5"},
		"single order rises":            {"a=3", "a=5", "ok a=5"},
		"single order becomes a cart":   {"b", "a b s1", "ok a=1 b=1 s1=1"},
		"open order rises":              {"later", "later=2", "ok later=2"},
		"coordinator's line removed":    {"a b", "b c", "ok b=1 c=1"},
		"refusal":                       {"a b=2", "a=6 b none", "sold_out none [a:insufficient_stock none:sold_out]"},
		"optional line keeps its units": {"a=2 b=2", "a=6? b=6? c", "ok a=2 b=2 c=1 -a:insufficient_stock -b:insufficient_stock"},
		"no line would remain":          {"a", "none? b=6?", "sold_out none [b:insufficient_stock none:sold_out]"},
		"coordinator not held":          {"later", "a", "invalid_value lines"},
		"new line not held":             {"a", "now", "invalid_value lines"},
		"no line":                       {"a", "", "invalid_value lines"},
		"sold order":                    {"now", "now=2", "invalid_state"},

		"only amounts":                    {"a$7 b$8 c", "a$0 b$6 c$5", "ok a=1$0 b=1$6 c=1$5"},
		"no amount is inherited":          {"a$7 b$8", "a b=2$9", "invalid_value a amount"},
		"new line without an amount":      {"a$7", "a$7 b", "invalid_value b amount"},
		"rise without an amount":          {"a$7 b$0", "a$7 b=2", "invalid_value b amount"},
		"fall without an amount":          {"a=2$7", "a", "invalid_value a amount"},
		"optional rise without an amount": {"a b$8", "a$1 b=6?", "invalid_value b amount"},
		"dropped line keeps its amount":   {"a$7 b", "a=6$42? b=6$9?", "ok a=1$7 b=1 -a:insufficient_stock -b:insufficient_stock"},
	} {
		t.Run(name, func(t *testing.T) {
			catalogue(t, func(_ *testing.T, w *ledgers) {
				placed := w.place("k", c.placed)
				if w.want(w.change(placed.Order, c.lines), c.want) == nil {
					w.want(w.Do(w.request(), &ledger.GetOrder{Order: placed.Order.ID}), show(placed))
				}
			})
		})
	}
}

func TestChangeOfQty(t *testing.T) {
	catalogue(t, func(_ *testing.T, w *ledgers) {
		setQty := func(o *stock.Order, lines string) stock.Outcome {
			c := changeOf(o, lines)
			c.Qty = 3
			return w.Change(w.request(), c)
		}
		w.want(setQty(w.place("seat", "s1").Order, ""), "ok s1=3")
		cart := w.place("cart", "a b").Order
		w.want(setQty(cart, ""), "invalid_value qty")
		w.want(setQty(cart, "a"), "invalid_value lines")
		w.want(setQty(w.change(cart, "b").Order, ""), "ok b=3")
	})
}

func TestChangeOfAmount(t *testing.T) {
	catalogue(t, func(t *testing.T, w *ledgers) {
		set := func(o *stock.Order, lines string, qty int64, amount stock.Amount) stock.Outcome {
			c := changeOf(o, lines)
			c.Qty, c.Amount = qty, amount
			return w.Change(w.request(), c)
		}
		first := w.place("seat", "s1=2$70").Order
		if out := set(first, "", 3, stock.NoAmount); out.Code != stock.InvalidValue || !out.Detail.FieldMissing() {
			t.Errorf("a new quantity without an amount: %s", show(out))
		}
		second := w.want(set(first, "", 0, stock.AmountOf(0)), "ok s1=2$0")
		w.want(set(first, "", 0, stock.AmountOf(1)), "revision_mismatch")
		w.want(set(second, "", 3, stock.AmountOf(90)), "ok s1=3$90")
		w.want(w.place("seat", "s1=2$70"), "ok replayed s1=2$70")
		cart := w.place("cart", "a b").Order
		w.want(set(cart, "", 0, stock.AmountOf(1)), "invalid_value amount")
		w.want(set(cart, "a", 0, stock.AmountOf(1)), "invalid_value lines")
	})
}

func TestRetryMustRepeatTheAmount(t *testing.T) {
	catalogue(t, func(_ *testing.T, w *ledgers) {
		for _, lines := range []string{"a", "a b"} {
			w.place(lines, lines+"$0")
			for _, other := range []string{"", "$1", "=2$1"} {
				w.want(w.place(lines, lines+other), "idempotency_key_reused lines")
			}
		}
		single := func(amount stock.Amount) stock.Outcome {
			return w.Do(w.request(), &ledger.Place{Meta: ledger.Meta{Caller: shop, Key: "k"}, SKU: "s2", User: buyer, Qty: 1, Amount: amount})
		}
		w.want(single(stock.AmountOf(7)), "ok s2=1$7")
		w.want(single(stock.AmountOf(7)), "ok replayed s2=1$7")
		w.want(single(stock.NoAmount), "idempotency_key_reused amount")
	})
}

func TestMostSKUsOfAnOrder(t *testing.T) {
	t.Parallel()
	var skus, lines []string
	for i := range stock.MaxLines {
		skus, lines = append(skus, fmt.Sprintf("s%d=1", i)), append(lines, fmt.Sprintf("s%d", i))
	}
	withLedgers(t, "a=1 "+strings.Join(skus, " "), func(t *testing.T, w *ledgers) {
		w.want(w.place("k", "a "+strings.Join(lines, " ")), "invalid_value lines")
		if out := w.place("k", strings.Join(lines, " ")); out.Code != stock.OK || len(out.Order.Lines()) != stock.MaxLines {
			t.Error(show(out))
		}
	})
}

func TestShortestHold(t *testing.T) {
	t.Parallel()
	withLedgers(t, "", func(t *testing.T, w *ledgers) {
		holds := func(sku string, ttl, limit time.Duration) {
			w.create(sku, func(s *stock.Spec) { s.HoldTTLMS, s.MaxHoldMS = ttl.Milliseconds(), limit.Milliseconds() })
		}
		holds("gone=0", time.Second, 0)
		holds("a=9", 2*time.Minute, time.Hour)
		holds("b=9", 3*time.Minute, 5*time.Minute)
		holds("flash=9", time.Minute, 0)
		expires := func(o *stock.Order, want time.Duration) {
			t.Helper()
			if got := time.Until(o.ExpiresAt.Std()); got != want {
				t.Errorf("expires in %v, want %v", got, want)
			}
		}
		o := w.want(w.place("k", "a b gone?"), "ok a=1 b=1 -gone:sold_out")
		expires(o, 2*time.Minute)
		extend := changeOf(o, "a=2 b")
		extend.ExpiresAt = stock.TimeOf(time.Now().Add(6 * time.Minute))
		w.want(w.Change(w.request(), extend), "hold_above_max")
		extend.ExpiresAt = stock.TimeOf(time.Now().Add(5 * time.Minute))
		o = w.want(w.Change(w.request(), extend), "ok a=2 b=1")
		expires(o, 5*time.Minute)
		expires(w.want(w.change(o, "b flash"), "ok b=1 flash=1"), time.Minute)

		requested := placement("requested", "a b")
		requested.HoldTTLMS = (6 * time.Minute).Milliseconds()
		w.want(w.Place(w.request(), requested), "hold_above_max b [b:hold_above_max]")
		requested.HoldTTLMS = (4 * time.Minute).Milliseconds()
		expires(w.want(w.Place(w.request(), requested), "ok a=1 b=1"), 4*time.Minute)
	})
}

func TestUnavailableSKU(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ lines, check, want string }{
		"optional line is not dropped": {"a b?", "Check b", "overloaded max-pending"},
		"a refusal is more useful":     {"b none", "Check b", "sold_out none [none:sold_out]"},
	} {
		t.Run(name, func(t *testing.T) {
			catalogue(t, func(_ *testing.T, w *ledgers) {
				w.on(c.check, answer(overloaded("max-pending")))
				w.want(w.place("k", c.lines), c.want)
			})
		})
	}
}

// queues creates SKUs with queues that serve everyone, and returns a Verifier for tickets like
// "ann/q". The tickets of all these queues have the same content.
func (w *ledgers) queues(skus ...string) Verifier {
	const id = 1000
	for _, sku := range skus {
		name, _, _ := strings.Cut(sku, "=")
		w.book(stock.PartitionOf(name))
		w.index = id - 1
		w.create(sku, func(s *stock.Spec) { s.Queue, s.LimitPerUser = true, 100 })
		w.commit(&ledger.AdvanceQueue{SKU: name, Queue: id, Size: 1, Serving: stock.QueuePosition{Cohort: 1}})
	}
	return func(ticket, sku, user string) *stock.Ticket {
		if ticket != user+"/"+sku {
			return nil
		}
		return &stock.Ticket{Queue: id}
	}
}

func TestTickets(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ lines, want string }{
		"one line":              {"q@ann/q", "ok q=1"},
		"each line":             {"q@ann/q r@ann/r", "ok q=1 r=1"},
		"ticket of another SKU": {"q@ann/q r@ann/q", "ticket_required r [r:ticket_required]"},
		"another user":          {"q@bob/q r@ann/r", "ticket_required q [q:ticket_required]"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withLedgers(t, "", func(_ *testing.T, w *ledgers) {
				p := placement("k", c.lines)
				p.Verify = w.queues("q=1", "r=1")
				w.want(w.Place(w.request(), p), c.want)
			})
		})
	}
}

func TestRetryIntervalOfAQueue(t *testing.T) {
	t.Parallel()
	withLedgers(t, "a=9", func(_ *testing.T, w *ledgers) {
		verify := w.queues("r=0")
		place := func(key, lines string, retry bool) stock.Outcome {
			p := placement(key, lines)
			p.Verify, p.Retry = verify, retry
			return w.Place(w.request(), p)
		}
		w.want(place("first", "a r@ann/r", false), "sold_out r [r:sold_out]")
		w.want(place("second", "a r@ann/r", false), "rate_limited r [r:rate_limited]")
		w.want(place("second", "a r@ann/r", true), "sold_out r [r:sold_out]")
		w.want(place("third", "a r?@ann/r", false), "ok a=1 -r:rate_limited")
	})
}

func TestKeyOfAChange(t *testing.T) {
	t.Parallel()
	key := func(c Change, lines string) string {
		c.Lines = parseLines(lines)
		sums, _ := normalize(c.Lines)
		return c.key(sums)
	}
	if key(Change{}, "a=2@x b@y") != key(Change{Meta: ledger.Meta{Retry: true}}, "b@y a@x a") {
		t.Error("the key depends on the order of the lines, or on the retry mark")
	}
	seen := make(map[string]bool)
	for i, k := range []string{
		key(Change{}, "a"), key(Change{}, "b"), key(Change{}, "a=2"), key(Change{}, "a?"), key(Change{}, "a@x"),
		key(Change{Revision: 1}, "a"), key(Change{ExpiresAt: 1}, "a"), key(Change{Order: stock.OrderID{Counter: 1}}, "a"),
		key(Change{Qty: 1}, ""), key(Change{Qty: 2}, ""), key(Change{Qty: 2, Amount: stock.AmountOf(0)}, ""), key(Change{}, "a$0"),
		key(Change{}, "a/x"), key(Change{}, "a#x"), key(Change{}, "a*x"), key(Change{Qty: 1, Variant: "x"}, ""),
	} {
		if seen[k] || len(k) > stock.MaxKeyBytes {
			t.Errorf("change %d has the key %s, which is taken or too long", i, k)
		}
		seen[k] = true
	}
}
