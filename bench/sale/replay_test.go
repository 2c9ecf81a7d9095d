package sale

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"holdfast/client"
	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/stock/stocktest"
)

const (
	drawTime  stock.Time = 100
	closeTime stock.Time = 1000
	holdMS               = 50
)

// history writes the events of one SKU with consistent balances, but obeys no rule. Orders are
// named by their counter.
type history struct {
	*Replay
	spec                  stock.Spec
	now                   stock.Time
	available, held, sold int64
	orders                map[uint64]stock.Event
	seed, digest          stock.Hash
	// change edits the next event.
	change func(*stock.Event)
}

func newHistory(units int64, settings ...func(*stock.Spec)) *history {
	h := &history{
		Replay: NewReplay(), now: 1, available: units, orders: make(map[uint64]stock.Event), seed: stock.Hash{7},
		spec: stock.Spec{SKU: "job", HoldTTLMS: holdMS, ClosesAt: closeTime},
	}
	for _, set := range settings {
		set(&h.spec)
	}
	h.digest = sha256.Sum256(h.seed[:])
	h.Commit("job", h.digest.String())
	return h.emit(stock.Event{Type: stock.EventCreated, Spec: &h.spec})
}

func scored(s *stock.Spec)   { s.Allocation, s.DrawAt = stock.AllocationScore, drawTime }
func windowed(s *stock.Spec) { s.Allocation, s.WindowMS = stock.AllocationScore, 20 }
func sourced(s *stock.Spec)  { s.PublicSource = "the lottery" }
func waved(s *stock.Spec) {
	s.Waves = stock.WavesOf(stock.Wave{Name: "near", OpensAt: 1, Cap: 1}, stock.Wave{Name: "far", OpensAt: 10, Incentive: 5})
}

func (h *history) emit(e stock.Event) *history {
	e.SKU = "job"
	e.Time = h.now
	e.Available = h.available
	e.Held = h.held
	e.Sold = h.sold
	if e.Wave == "far" {
		e.Incentive = 5
	}
	if h.change != nil {
		h.change(&e)
		h.change = nil
	}
	e.Lines = []stock.EventLine{{Address: stock.Address{SKU: e.SKU}, Qty: e.Qty}}
	h.Add(&e)
	return h
}

func (h *history) at(t stock.Time) *history {
	h.now = t
	return h
}

func (h *history) with(change func(*stock.Event)) *history {
	h.change = change
	return h
}

func (h *history) event(t stock.EventType) *history { return h.emit(stock.Event{Type: t}) }

// step emits an event of an order, after its units have moved between two balances.
func (h *history) step(t stock.EventType, n uint64, from, to *int64) *history {
	e := h.orders[n]
	e.Type, e.ExpiresAt = t, h.now.Add(holdMS)
	if from != nil {
		*from -= e.Qty
		*to += e.Qty
	}
	return h.emit(e)
}

func idOf(n uint64) stock.OrderID { return stock.OrderID{Issuer: 1, SKU: 1, Counter: n} }

func (h *history) enter(n uint64, qty int64, score int32, wave string) *history {
	h.orders[n] = stock.Event{Order: idOf(n), Qty: qty, Score: score, Wave: wave}
	if h.now < drawTime {
		h.digest = sha256.Sum256(fmt.Appendf(h.digest[:], "%s,%d,%d,%s,", idOf(n), qty, score, wave))
	}
	return h.step(stock.EventEntered, n, nil, nil)
}

func (h *history) buy(n uint64, qty int64, wave string) *history {
	h.orders[n] = stock.Event{Order: idOf(n), Qty: qty, Wave: wave}
	return h.win(n)
}

func (h *history) win(n uint64) *history { return h.step(stock.EventHeld, n, &h.available, &h.held) }
func (h *history) pay(n uint64) *history { return h.step(stock.EventConfirmed, n, &h.held, &h.sold) }
func (h *history) expire(n uint64) *history {
	return h.step(stock.EventExpired, n, &h.held, &h.available)
}
func (h *history) payLate(n uint64) *history {
	return h.step(stock.EventConfirmed, n, &h.available, &h.sold)
}
func (h *history) giveBack(n uint64) *history {
	return h.step(stock.EventReturned, n, &h.sold, &h.available)
}
func (h *history) withdraw(n uint64) *history { return h.step(stock.EventCancelled, n, nil, nil) }
func (h *history) lose(n uint64) *history     { return h.step(stock.EventLost, n, nil, nil) }
func (h *history) freeze() *history           { return h.event(stock.EventFrozen) }
func (h *history) end() *history              { return h.at(closeTime) }

func (h *history) draw() *history {
	return h.emit(stock.Event{Type: stock.EventDrawn, Seed: h.seed, Digest: h.digest})
}

func (h *history) open(wave string) *history {
	return h.emit(stock.Event{Type: stock.EventWaveOpened, Wave: wave})
}

func (h *history) closeAt(t stock.Time) *history {
	h.spec.ClosesAt = t
	return h.emit(stock.Event{Type: stock.EventUpdated, Spec: &h.spec})
}

func (h *history) settle() *history {
	h.Settled(h.now)
	return h
}

// The entries of trio, the best first.
const (
	ann = 2
	bob = 3
	cy  = 1
)

// trio has three units. Ann and Bob want two of them, and Cy one.
func trio(settings ...func(*stock.Spec)) *history {
	return newHistory(3, append(settings, scored)...).enter(cy, 1, -1, "").enter(ann, 2, 9, "").enter(bob, 2, 5, "")
}

func drawnTrio() *history { return trio().at(drawTime).draw() }

// waitlist has one unit, which order 1 holds. Orders 2 and 3 wait for it.
func waitlist() *history { return newHistory(1).buy(1, 1, "").enter(2, 1, 0, "").enter(3, 1, 0, "") }

// capped has three units. Orders 1 and 2 are in a wave with a cap of one unit, and 3 ranks last.
func capped() *history {
	return newHistory(3, scored, waved).at(10).enter(1, 1, 3, "near").enter(2, 1, 2, "near").enter(3, 1, 1, "far").at(drawTime).draw()
}

// lottery returns a drawn raffle with one unit, and its entries with the best and the worst lot.
func lottery(entries uint64) (h *history, best, worst uint64) {
	h = newHistory(1, scored)
	for n := range entries {
		h.enter(n+1, 1, 0, "")
	}
	key := sha256.Sum256(append(h.seed[:], h.digest[:]...))
	lowest, highest := "g", ""
	for n := range h.orders {
		lot := stock.Hash(sha256.Sum256(idOf(n).Append(key[:]))).String()
		if lot < lowest {
			lowest, best = lot, n
		}
		if lot > highest {
			highest, worst = lot, n
		}
	}
	return h.at(drawTime).draw(), best, worst
}

func TestReplayAcceptsCorrectHistories(t *testing.T) {
	value := func(e *stock.Event) { e.PublicValue = "7" }
	raffle, best, _ := lottery(20)
	for name, h := range map[string]*history{
		"the lot decides":                       raffle.win(best),
		"a payment lets a small entry pass":     drawnTrio().win(ann).pay(ann).win(cy).pay(cy).end().lose(bob),
		"an expiry serves the next entry":       drawnTrio().win(ann).expire(ann).win(bob).expire(bob).win(cy),
		"a cancelled entry is skipped":          trio().withdraw(ann).at(drawTime).draw().win(bob).win(cy),
		"no entry waits for holds at last":      drawnTrio().win(ann).end().win(cy).lose(bob),
		"entries outlast a freeze":              drawnTrio().freeze().end().event(stock.EventUnfrozen).win(ann),
		"wins follow an unfreeze":               drawnTrio().freeze().event(stock.EventUnfrozen).win(ann),
		"an early closing calls it off":         trio().at(50).closeAt(50).lose(ann).lose(cy).lose(bob),
		"a missing value calls it off":          trio(sourced).end().lose(ann).lose(cy).lose(bob),
		"a public value":                        trio(sourced).at(drawTime).with(value).draw().win(ann),
		"a window":                              newHistory(1, windowed).at(5).enter(1, 1, 0, "").at(25).draw().win(1),
		"the waitlist is behind the draw":       trio().at(drawTime).enter(4, 2, 99, "").draw().win(ann),
		"the rest is sold first come":           newHistory(2, scored).enter(1, 1, 0, "").at(drawTime).draw().win(1).buy(2, 1, ""),
		"a waitlist goes by arrival":            waitlist().expire(1).win(2).expire(2).win(3).expire(3).payLate(1),
		"an entry that cannot fit":              newHistory(1).enter(1, 2, 0, "").buy(2, 1, ""),
		"a full wave is skipped":                capped().win(1).win(3),
		"a return reopens a wave":               capped().win(1).win(3).pay(1).giveBack(1).win(2).freeze(),
		"waves are announced":                   newHistory(1, waved).open("near").at(10).open("far"),
		"a taker holds back a wave":             newHistory(1, scored, waved).open("near").enter(1, 1, 0, "near").at(20),
		"a broken SKU does nothing":             drawnTrio().with(func(e *stock.Event) { e.Reason = "broken" }).freeze().end(),
		"a cart has reserved its units earlier": newHistory(1).with(func(e *stock.Event) { e.Available, e.Held = 0, 1 }).enter(1, 1, 0, "").buy(2, 1, ""),
	} {
		if err := h.settle().Report().Err(); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestReplayRejectsWrongHistories(t *testing.T) {
	raffle, _, worst := lottery(20)
	otherSeed := trio()
	otherSeed.Commit("job", stock.Hash{1}.String())
	for _, c := range []struct {
		name string
		*history
		want string
	}{
		{"a worse score wins", drawnTrio().win(bob), "was next"},
		{"a worse lot wins", raffle.win(worst), "was next"},
		{"a small entry overtakes", drawnTrio().win(ann).win(cy), "was next"},
		{"the waitlist passes the draw", trio().at(drawTime).enter(4, 2, 99, "").draw().win(4), "was next"},
		{"a later arrival wins", waitlist().expire(1).win(3), "was next"},
		{"an order overtakes", waitlist().expire(1).buy(4, 1, ""), "took stock although"},
		{"an order takes kept units", drawnTrio().win(ann).buy(4, 1, ""), "took stock although"},
		{"a late payment overtakes", waitlist().expire(1).payLate(1), "took stock although"},
		{"an order before the draw", trio().buy(4, 1, ""), "before the draw"},
		{"a win before the draw", trio().win(ann), "without a draw"},
		{"a loss in a freeze", drawnTrio().freeze().end().lose(cy), "because of a freeze"},
		{"a win in a freeze", drawnTrio().freeze().win(ann), "frozen"},
		{"a partial win", drawnTrio().with(func(e *stock.Event) { e.Qty = 1 }).win(ann), "for 2 units"},
		{"a win without units", drawnTrio().win(ann).with(func(e *stock.Event) { e.Available = 0 }).win(bob), "available units went"},
		{"a short hold", drawnTrio().with(func(e *stock.Event) { e.ExpiresAt-- }).win(ann), "to pay"},
		{"a cancelled entry wins", drawnTrio().withdraw(ann).win(ann), "after order.cancelled"},
		{"a lost entry is cancelled", waitlist().end().lose(3).withdraw(3), "after order.lost"},
		{"an entry expires", waitlist().expire(2), "without a win"},
		{"a winner loses", drawnTrio().win(ann).end().lose(ann), "not a waiting entry"},
		{"an entry enters twice", waitlist().enter(2, 1, 0, ""), "existed already"},
		{"a needless waitlist", newHistory(1).enter(1, 1, 0, ""), "could take its units"},
		{"an entry in a freeze", waitlist().freeze().enter(4, 1, 0, ""), "not on sale"},
		{"an entry after the end", waitlist().end().enter(4, 1, 0, ""), "not on sale"},
		{"an early loss", waitlist().lose(3), "before closes_at"},
		{"the best loses first", waitlist().end().lose(2), "ranks below"},
		{"a loss with units left", waitlist().end().expire(1).lose(3), "could win"},
		{"a loss instead of the draw", trio().end().lose(cy), "draw that was due"},
		{"an early draw", trio().draw(), "outside the time"},
		{"a draw within the window", newHistory(1, windowed).at(5).enter(1, 1, 0, "").at(24).draw(), "outside the time"},
		{"a draw that was called off", trio().closeAt(50).at(drawTime).draw(), "outside the time"},
		{"a draw without its value", trio(sourced).at(drawTime).draw(), "public value"},
		{"two draws", drawnTrio().draw(), "twice"},
		{"another seed", otherSeed.at(drawTime).draw(), "seed does not match"},
		{"a hidden entry", trio().at(drawTime).with(func(e *stock.Event) { e.Digest[0]++ }).draw(), "do not match the digest"},
		{"a win above the cap", capped().win(1).win(2), "exceeded the cap"},
		{"an order above the cap", newHistory(2, waved).buy(1, 1, "near").pay(1).buy(2, 1, "near"), "exceeded the cap"},
		{"an order before its wave", newHistory(1, waved).buy(1, 1, "far"), "before its wave"},
		{"an order without a wave", newHistory(1, waved).buy(1, 1, ""), "unknown wave"},
		{"another incentive", capped().with(func(e *stock.Event) { e.Incentive = 5 }).win(1), "incentive 5"},
		{"an unknown wave opens", newHistory(1, waved).open("all"), "no wave"},
		{"a wave opens twice", newHistory(1, waved).open("near").open("near"), "twice"},
		{"a wave opens early", newHistory(1, waved).open("far"), "was announced while"},
		{"a wave opens in a freeze", newHistory(1, waved).freeze().open("near"), "was announced while"},
		{"a wave opens despite takers", capped().open("far"), "was announced while"},
		{"a deletion with entries", waitlist().event(stock.EventDeleted), "deleted while"},
		{"a missing draw", trio().at(drawTime).settle(), "draw is missing"},
		{"a missing win", waitlist().expire(1).settle(), "has not won"},
		{"a missing loss", waitlist().end().lose(3).settle(), "still waits"},
		{"a missing wave", newHistory(1, waved).settle(), "not announced"},
	} {
		if r := c.Report(); r.Violations != 1 || !strings.Contains(r.Err().Error(), c.want) {
			t.Errorf("%s: want one finding with %q, got %v", c.name, c.want, r.Findings)
		}
	}
}

func TestReplayAcceptsTheEventsOfRandomSales(t *testing.T) {
	t.Parallel()
	var won, lost, draws, waves int64
	for seed := range uint64(40) {
		b, r := ledger.NewBook(), NewReplay()
		b.RecordEvents()
		for i, s := range stocktest.RandomAllocations(seed, 200) {
			at := b.Begin(ledger.Header{Clock: s.At.Now}, s.At.Index)
			b.Apply(at, s.Command)
			err := stock.ReadEvents(b.TakeEvents(), at, 0, func(e *stock.Event) bool {
				r.Add(e)
				return true
			})
			if err := cmp.Or(err, r.Report().Err()); err != nil {
				t.Errorf("seed %d, step %d, %v: %v", seed, i, s, err)
				break
			}
		}
		got := r.Report()
		won += got.Won
		lost += got.Lost
		draws += got.Draws
		waves += got.Waves
	}
	if min(won, lost, draws, waves) == 0 {
		t.Errorf("%d wins, %d losses, %d draws, %d waves", won, lost, draws, waves)
	}
}

// An entry waits for size 42 while both sizes have a unit, and an order takes one of them.
func TestReplayAppliesTheRuleToEachVariant(t *testing.T) {
	for size, violations := range map[string]int64{"41": 0, "42": 1} {
		line := func(size string) []stock.EventLine {
			return []stock.EventLine{{Address: stock.Address{SKU: "shoe"}, Variant: size, Qty: 1}}
		}
		r := NewReplay()
		for _, e := range []stock.Event{
			{Type: stock.EventCreated, Spec: &stock.Spec{ClosesAt: closeTime}, Variants: []stock.EventVariant{{Name: "41", Available: 1}, {Name: "42"}}},
			{Type: stock.EventEntered, Order: idOf(1), Qty: 1, Lines: line("42")},
			{Type: stock.EventAdjusted, Variants: []stock.EventVariant{{Name: "42", Available: 1}}},
			{Type: stock.EventHeld, Order: idOf(2), Qty: 1, Lines: line(size), Variants: []stock.EventVariant{{Name: size, Held: 1}}},
		} {
			e.SKU = "shoe"
			r.Add(&e)
		}
		if got := r.Report(); got.Violations != violations {
			t.Errorf("size %s: %+v", size, got)
		}
	}
}

func TestReplayCountsAndForgetsDeletedSKUs(t *testing.T) {
	h := drawnTrio().withdraw(cy).win(ann)
	if r := h.Report(); r.Entries != 3 || r.Won != 1 || r.Cancelled != 1 || r.Waiting != 1 || r.Draws != 1 {
		t.Errorf("%+v", r)
	}
	h.pay(ann).end().lose(bob).event(stock.EventDeleted).giveBack(ann).win(bob).settle()
	if r := h.Report(); r.Err() != nil || r.Lost != 1 || len(h.skus) > 0 {
		t.Errorf("%+v", r)
	}
}

func TestReplayReadsTheHTTPFeed(t *testing.T) {
	h := newHistory(1, scored, waved).enter(1, 1, 4, "near")
	order := fmt.Sprintf(`"order":%q,"qty":1,"lines":[{"sku":"job","qty":1}],"wave":"near"`, idOf(1))
	r := NewReplay()
	for _, e := range []struct {
		kind            string
		at              stock.Time
		available, held int64
		data            string
	}{
		{"sku.created", 1, 1, 0, `"allocation":"score","hold_ttl_ms":50,"closes_at":"1970-01-01T00:00:01Z","window_ms":99,` +
			`"waves":[{"name":"near","after_ms":0,"opens_at":"1970-01-01T00:00:00.001Z"}]`},
		{"wave.opened", 1, 1, 0, `"wave":"near"`},
		{"order.entered", 1, 1, 0, order + `,"score":4`},
		{"sku.drawn", 100, 1, 0, fmt.Sprintf(`"seed":%q,"digest":%q`, h.seed, h.digest)},
		{"order.held", 100, 0, 1, order + `,"expires_at":"1970-01-01T00:00:00.150Z"`},
		{"a.later_type", 100, 0, 1, ""},
	} {
		err := r.AddFeed(client.Event{
			Type: e.kind, SKU: "job", Timestamp: e.at.Std(), Stock: client.Balances{Available: e.available, Held: e.held},
			Data: json.RawMessage("{" + e.data + "}"),
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	if got := r.Report(); got.Err() != nil || got.Won != 1 || got.Waves != 1 {
		t.Errorf("%+v", got)
	}
	if r.AddFeed(client.Event{Type: "order.lost", Data: json.RawMessage(`{"order":"?"}`)}) == nil {
		t.Error("an invalid order ID was accepted")
	}
}

func TestLogAcceptsTheStatesOfEntries(t *testing.T) {
	for _, c := range []struct {
		state                  string
		entries, ended, passes bool
	}{
		{"entered", true, false, true}, {"held", true, false, true}, {"lost", true, true, true},
		{"entered", true, true, false}, {"confirmed", true, false, false}, {"lost", false, false, false},
	} {
		l := NewLog(1)
		l.AddSKUs(SKU{Name: "shoe", Stock: 1, Entries: c.entries})
		l.Placed(order("key", "ann"), Reply{Status: Accepted, ID: "id"})
		if c.ended {
			l.RequireExpiry("shoe")
		}
		v, err := l.Check(Source{Orders: List([]Record{{ID: "id", SKU: "shoe", User: "ann", Qty: 1, State: c.state}})})
		if err != nil || (v.Err() == nil) != c.passes {
			t.Errorf("%+v: %v, %v", c, v.Err(), err)
		}
	}
}

func BenchmarkReplayOfAMillionEntries(b *testing.B) {
	for b.Loop() {
		h, best, worst := lottery(1_000_000)
		if err := h.win(best).end().lose(worst).Report().Err(); err != nil {
			b.Fatal(err)
		}
	}
}
