package simtest

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast/cluster/raftgroup"
	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

var drawPhases = []string{"entry", "ranking", "grants", "losses"}

// drawWatch follows the committed log of one ranked SKU, and kills the leader in each phase.
type drawWatch struct {
	kills sync.WaitGroup

	mu   sync.Mutex // guards the fields below
	book *ledger.Book
	// terms has, for each phase, the term of each log entry that advanced it.
	terms map[string][]uint64
	// The ranking lasts from the draw to the first win, and the grants until a hold expires.
	ranking, expired bool
}

func (w *drawWatch) configure(m *member) {
	m.cfg.World.ExpiryBatch = 4 // Each phase then needs at least ten log entries.
	pass := m.cfg.World.Entries
	m.cfg.World.Entries = func(shard uint32, replica uint64) func(raftgroup.LogEntry) raftgroup.LogEntry {
		next := pass(shard, replica)
		return func(e raftgroup.LogEntry) raftgroup.LogEntry {
			w.observe(m.sim, e)
			return next(e)
		}
	}
}

func (w *drawWatch) observe(s *sim, e raftgroup.LogEntry) {
	w.mu.Lock()
	defer w.mu.Unlock()
	phase := w.apply(e)
	if phase == "" {
		return
	}
	w.terms[phase] = append(w.terms[phase], e.Term)
	if len(w.terms[phase]) != 1+int(s.seed%5) {
		return
	}
	rng := s.newRand()
	w.kills.Go(func() {
		// With a delay, the next command may be in flight.
		<-time.After(time.Duration(rng.IntN(2)*rng.IntN(1500)) * time.Microsecond)
		s.logf("fault: aimed at the phase %s", phase)
		if leader := s.leader(); leader != nil {
			s.inject(pick(rng, []string{"kill", "power-cut"}), leader, millis(rng, 0, 1500))
		}
	})
}

// apply returns the phase that an entry advances, or "". The replay reports an unreadable entry.
func (w *drawWatch) apply(e raftgroup.LogEntry) (phase string) {
	p, err := ledger.DecodeProposal(e.Data)
	if err != nil || p.Term != e.Term || e.Index <= w.book.Index() {
		return ""
	}
	at := w.book.Begin(p.Header, e.Index)
	for _, c := range p.Commands {
		w.book.Apply(at, c)
		if w.ranking && c.Kind() == ledger.KindExpire {
			phase = "ranking"
		}
	}
	_ = stock.ReadEvents(w.book.TakeEvents(), at, 0, func(e *stock.Event) bool {
		switch {
		case e.Type == stock.EventEntered && e.Time < w.book.Ledger(e.Number).View().DrawsAt:
			phase = "entry"
		case e.Type == stock.EventDrawn:
			w.ranking = true
		case e.Type == stock.EventExpired:
			w.expired = true
		case e.Won && !w.expired:
			phase, w.ranking = "grants", false
		case e.Type == stock.EventLost:
			phase = "losses"
		}
		return true
	})
	return phase
}

// The leader dies during the entry period, the ranking, the grants and the losses. The checks of
// every run then require one ranking, and one end for each entry.
func TestAllocationFailover(t *testing.T) {
	longtest.SkipOutsideGate(t, "simulates several sales")
	t.Parallel()
	for seed := *from; seed < *from+uint64(cmp.Or(*seeds, longtest.Or(12, 4))); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			w := &drawWatch{book: ledger.NewBook(), terms: map[string][]uint64{}}
			w.book.RecordEvents()
			r := simulate(t, seed, 3, w.configure, func(s *sim) {
				s.holdDraw()
				w.kills.Wait()
			})
			for _, phase := range drawPhases {
				if terms := w.terms[phase]; len(terms) == 0 || terms[0] == terms[len(terms)-1] {
					t.Errorf("no new leader continued the phase %s, whose terms are %v", phase, terms)
				}
			}
			ended := r.counts["wins"] + r.counts["losses"] + r.counts["cancelled_entries"]
			if r.counts["draws"] != 1 || r.counts["draw_reads"] == 0 || r.counts["entries"] != ended {
				t.Errorf("want one draw and one end for each entry, got %v", r.counts)
			}
		})
	}
}

// holdDraw runs a ranked SKU from its creation until its last entry has ended.
func (s *sim) holdDraw() {
	ctx, c := context.Background(), s.newClient(10)
	drawAt := stock.TimeOf(time.Now().Add(15 * time.Second))
	offer := stock.Spec{
		SKU: "shoe", Stock: 60, Mode: stock.ModeHold, HoldTTLMS: 12_000, MaxQty: 2, LimitPerUser: 2, Hot: c.rng.IntN(2) == 0,
		Allocation: stock.AllocationRaffle, DrawAt: drawAt, ClosesAt: drawAt.Add(25_000),
	}
	if s.seed%2 == 0 {
		offer.Allocation = stock.AllocationScore
		offer.Waves = stock.WavesOf(stock.Wave{Name: "club", Relative: true, Cap: 20}, stock.Wave{Name: "all", Relative: true})
	}
	if s.seed%3 == 0 {
		offer.PublicSource = "dice"
	}
	c.offer(offer)
	var all sync.WaitGroup
	for i := range 4 {
		b := s.newClient(11 + i)
		all.Go(func() { b.enterAndPay(ctx, &offer, 35) })
	}
	<-time.After(time.Until(drawAt.Std().Add(maxClockLead)))
	if offer.PublicSource != "" {
		c.readDraw(ctx, offer.SKU)
		c.decide(offer.SKU, &ledger.SubmitDraw{SKU: offer.SKU, PublicValue: "6"})
	}
	for time.Now().Before(offer.ClosesAt.Std()) {
		c.readDraw(ctx, offer.SKU)
		<-time.After(millis(c.rng, 0, 2000))
	}
	all.Wait()
	c.awaitOffers()
}

// enterAndPay enters for a number of users. After the draw, it cancels some and pays for most.
func (c *client) enterAndPay(ctx context.Context, offer *stock.Spec, users int) {
	for i := range users {
		c.submit(ctx, c.entryFor(offer, fmt.Sprint("entrant-", c.id, "-", i)))
		<-time.After(millis(c.rng, 0, 20))
	}
	<-time.After(time.Until(offer.DrawAt.Std().Add(8 * time.Second)))
	for _, id := range c.orders[offer.SKU] {
		switch choice := c.rng.IntN(12); {
		case choice == 0:
			c.do(ctx, offer.SKU, &ledger.Cancel{Order: id})
		case choice < 9:
			c.do(ctx, offer.SKU, &ledger.Pay{Order: id, PaymentID: "pay"})
		}
	}
}

// A follower whose clock has passed draw_at refuses no order that the leader accepts as an entry.
// Nor does it refuse an order for the waitlist, although it refuses the others.
func TestFollowerForwardsEntries(t *testing.T) {
	t.Parallel()
	r := simulate(t, *from, 3, nil, func(s *sim) {
		follower := s.follower()
		c, drawAt := s.clientAt(10, follower), stock.TimeOf(s.leader().clock.Now().Add(time.Second))
		c.offer(stock.Spec{
			SKU: "shoe", Mode: stock.ModeHold, HoldTTLMS: 1000, MaxQty: 1, LimitPerUser: 1,
			Allocation: stock.AllocationRaffle, DrawAt: drawAt, ClosesAt: drawAt.Add(5000),
		})
		<-time.After(800 * time.Millisecond)
		follower.clock.Set(s.leader().skew + 400*time.Millisecond)
		c.expect("before draw_at", "shoe", stock.OK)
		follower.clock.Set(follower.skew)
		<-time.After(2 * time.Second)
		c.expect("after the draw", "shoe", stock.SoldOut)
		c.submit(context.Background(), ledger.Place{
			Meta: ledger.Meta{Key: "waits"}, SKU: "shoe", User: "ann", Qty: 1, Options: &ledger.PlaceOptions{Waitlist: true},
		})
	})
	if r.counts[followerRefusals] != 1 || r.counts["entries"] != 2 || r.counts["waitlist_entries"] != 1 {
		t.Errorf("want one refusal by the follower, an entry in the draw and another behind it, got %v", r.counts)
	}
}

// drawFixture is the replay of a raffle of one unit among three users, with a client's replies.
type drawFixture struct {
	replay
	calls []call
	draw  *stock.Draw
}

func correctDraw(t *testing.T) *drawFixture {
	log := aSale(t)
	log.put(1100, &ledger.Create{Seed: stock.Hash{1}, Spec: stock.Spec{
		SKU: "cap", Stock: 1, Mode: stock.ModeHold, HoldTTLMS: 5000, MaxQty: 1, LimitPerUser: 1,
		Allocation: stock.AllocationRaffle, DrawAt: 1200, ClosesAt: 1300,
	}})
	for _, user := range []string{"ann", "bob", "cy"} {
		log.put(1101, &ledger.Place{Meta: ledger.Meta{Key: user}, SKU: "cap", User: user, Qty: 1})
	}
	log.put(1200, &ledger.Expire{SKU: "cap"})
	log.put(1300, &ledger.Expire{SKU: "cap"})
	k := &drawFixture{replay: replay{fail: t.Errorf}}
	k.run(log.log, uint64(len(log.log)))
	read := call{request: &ledger.GetDraw{SKU: "cap", Limit: stock.MaxDrawPage}}
	query := read.request.(ledger.Request)
	_, read.out = new(ledger.Admission).Admit(k.book.Owner(query).Ledger, 1300, &ledger.Flight{Req: query})
	read.SKU = "cap"
	k.calls, k.draw = []call{read}, read.out.Draw
	return k
}

func (k *drawFixture) event(matches func(stock.Event) bool) *stock.Event {
	return &k.events[slices.IndexFunc(k.events, matches)]
}

func (k *drawFixture) win() *stock.Event { return k.event(func(e stock.Event) bool { return e.Won }) }

func (k *drawFixture) first(t stock.EventType) *stock.Event {
	return k.event(func(e stock.Event) bool { return e.Type == t })
}

func (k *drawFixture) reply(request any, out stock.Outcome) {
	k.calls = append(k.calls, call{request: request, out: out})
	k.calls[len(k.calls)-1].SKU = "cap"
}

func TestChecksFindWrongDraws(t *testing.T) {
	t.Parallel()
	k := correctDraw(t)
	k.checkAllocation(k.calls)
	for want, spoil := range map[string]func(*drawFixture){
		"Who is next": func(k *drawFixture) {
			win, loss := k.win(), k.first(stock.EventLost)
			win.Order, loss.Order = loss.Order, win.Order
		},
		"was won, and is now lost": func(k *drawFixture) { k.first(stock.EventLost).Order = k.win().Order },
		"was already drawn":        func(k *drawFixture) { k.events = append(k.events, *k.first(stock.EventDrawn)) },
		"but in the feed entered":  func(k *drawFixture) { k.events = k.events[:len(k.events)-1] },
		"another commitment":       func(k *drawFixture) { k.draw.Commitment[0]++ },
		"saw the seed":             func(k *drawFixture) { k.draw.State = stock.DrawSealed },
		"called off":               func(k *drawFixture) { k.draw.State, k.draw.Seed = stock.DrawCalledOff, stock.Hash{} },
		"saw the draw &":           func(k *drawFixture) { k.draw.Seed[0]++ },
		"saw 2 entries":            func(k *drawFixture) { k.draw.Entries = k.draw.Entries[1:] },
		"saw the entry":            func(k *drawFixture) { k.draw.Entries[0].Result = stock.ResultCancelled },
		"do not have the digest":   func(k *drawFixture) { k.draw.Entries[0].Qty++ },
		"but the draw used":        func(k *drawFixture) { k.reply(&ledger.SubmitDraw{PublicValue: "6"}, k.calls[0].out) },
		"returned held": func(k *drawFixture) {
			k.reply(&ledger.Place{}, stock.Outcome{Order: new(k.orders[k.win().Order])})
		},
		"but the log has won": func(k *drawFixture) {
			k.reply(&ledger.GetOrder{}, stock.Outcome{Order: &stock.Order{ID: k.win().Order, State: stock.StateLost}})
		},
	} {
		k := correctDraw(t)
		spoil(k)
		var found strings.Builder
		k.fail = func(format string, args ...any) { fmt.Fprintf(&found, format+"\n", args...) }
		k.checkAllocation(k.calls)
		if !strings.Contains(found.String(), want) {
			t.Errorf("found %q, want %q", &found, want)
		}
	}
}

// Without a waiting entry, the end of the ranking is the last change of the SKU.
func TestDrawOfCancelledEntriesIsFlushed(t *testing.T) {
	t.Parallel()
	simulate(t, 1, 3, nil, func(s *sim) {
		c := s.newClient(10)
		raffle := c.drawOffers(0)[0]
		raffle.PublicSource = "dice"
		c.offer(raffle)
		entry := c.must(&ledger.Place{Meta: ledger.Meta{Key: "k"}, SKU: raffle.SKU, Variant: c.pickVariant(raffle.SKU), User: "u", Qty: 1}).Order
		c.must(&ledger.Cancel{Order: entry.ID})
		<-time.After(time.Until(raffle.DrawAt.Std().Add(maxClockLead)))
		if out := c.decide(raffle.SKU, &ledger.SubmitDraw{SKU: raffle.SKU, PublicValue: "6"}); out.Code != stock.OK {
			s.fail("the public value got %v", out.Code)
		}
	})
}
