package stock

import (
	"fmt"
	"math"
	"slices"
	"testing"

	"holdfast/internal/longtest"
)

// The times of a ballot. Its holds last 1,000 ms.
const (
	entering Time = 100
	drawing  Time = 1000
	closing  Time = 100_000
)

// ballot is a shop whose SKU has entries.
type ballot struct{ *shop }

// byScore returns a ranked spec, so that a test can choose the ranks.
func byScore(stock int64) Spec {
	return Spec{
		SKU: "tea", Stock: stock, Mode: ModeHold, HoldTTLMS: 1000, MaxHoldMS: 3000, LatePaymentMS: 500, LimitPerUser: 20, MaxQty: 20,
		Allocation: AllocationScore, DrawAt: drawing, ClosesAt: closing,
	}
}

func firstCome(stock int64) Spec {
	spec := byScore(stock)
	spec.Allocation, spec.DrawAt = AllocationFirstCome, 0
	return spec
}

func newBallot(t testing.TB, spec Spec) ballot {
	t.Helper()
	b, apply := shard(t)
	s := &shop{t: t, book: b, apply: apply}
	c := &Create{Spec: spec}
	if spec.Ranked() {
		c.Seed = Hash{1, 2, 3}
	}
	s.want(1, c, OK)
	s.Ledger = b.slots[0].ledger
	return ballot{s}
}

// bid returns an order whose key is the user's name.
func bid(user string, qty int64, options PlaceOptions) *Place {
	c := buy(user, user, qty)
	if options != (PlaceOptions{}) {
		c.Options = &options
	}
	return c
}

func (b ballot) enter(now Time, user string, qty int64, options PlaceOptions) OrderID {
	b.t.Helper()
	o := b.want(now, bid(user, qty, options), OK).Order
	if o.State != StateEntered || o.ExpiresAt != 0 {
		b.t.Fatalf("not an entry: %+v", o)
	}
	return o.ID
}

// lead proposes what a leader proposes at a time.
func (b ballot) lead(now Time) {
	b.t.Helper()
	for range 100 {
		if at, ok := b.NextWake(); !ok || at > now {
			return
		}
		b.apply(now, b.DueCommand(now))
	}
	b.t.Fatal("the leader never rests")
}

// wantStates lets the leader work, and expects the states of all orders in log order.
func (b ballot) wantStates(now Time, want ...State) {
	b.t.Helper()
	b.lead(now)
	var got []State
	for _, o := range b.Orders() {
		got = append(got, o.State)
	}
	if !slices.Equal(got, want) {
		b.t.Fatalf("at %d: %v, want %v", now, got, want)
	}
}

// The leader returns after closes_at, when more holds are overdue than one Expire releases.
func TestAllocationReleasesDueHoldsFirst(t *testing.T) {
	t.Parallel()
	b := newBallot(t, firstCome(4))
	settings := DefaultSettings()
	settings.ExpiryBatch = 2
	b.apply(1, &SetSettings{Settings: settings})
	for _, user := range []string{"a", "b", "c", "d"} {
		b.want(entering, buy(user, user, 1), OK)
	}
	b.enter(entering, "ann", 3, PlaceOptions{Waitlist: true})
	b.enter(entering, "bob", 2, PlaceOptions{Waitlist: true})
	b.wantStates(closing, StateExpired, StateExpired, StateExpired, StateExpired, StateHeld, StateLost)
}

// Of 3 units, Ann wins 2. Bob is next and wants 2; Cy wants 1.
func TestAllocationKeepsUnitsForTheNextEntry(t *testing.T) {
	t.Parallel()
	start := func(t *testing.T) (b ballot, ann OrderID) {
		b = newBallot(t, byScore(3))
		ann = b.enter(entering, "ann", 2, PlaceOptions{Score: 3})
		b.enter(entering, "bob", 2, PlaceOptions{Score: 2})
		b.enter(entering, "cy", 1, PlaceOptions{Score: 1})
		b.wantStates(drawing-1, StateEntered, StateEntered, StateEntered)
		// The third unit is kept for Bob, because Ann may not pay.
		b.wantStates(drawing, StateHeld, StateEntered, StateEntered)
		b.want(drawing, buy("dan", "dan", 1), EntriesWaiting)
		return b, ann
	}
	t.Run("Ann pays", func(t *testing.T) {
		b, ann := start(t)
		b.pay(1500, ann, "p", 0)
		b.wantStates(1500, StateConfirmed, StateEntered, StateHeld) // Bob no longer fits.
		b.want(1600, &Adjust{SKU: "tea", Delta: 2}, OK)
		b.wantStates(1600, StateConfirmed, StateHeld, StateHeld) // He has kept his rank.
	})
	t.Run("Ann does not pay", func(t *testing.T) {
		b, ann := start(t)
		b.wantStates(2000, StateExpired, StateHeld, StateHeld)
		b.pay(2001, ann, "p", RefundSoldOut)
	})
	t.Run("the sale ends first", func(t *testing.T) {
		b, _ := start(t)
		b.want(1500, &Update{SKU: "tea", Patch: Patch{ClosesAt: new(Time(1500))}}, OK)
		b.wantStates(1500, StateHeld, StateLost, StateHeld)
	})
	t.Run("a freeze stops the wins", func(t *testing.T) {
		b, _ := start(t)
		b.want(1500, &Freeze{SKU: "tea", Frozen: true}, OK)
		b.wantStates(2000, StateExpired, StateEntered, StateEntered)
		b.wantStates(closing, StateExpired, StateLost, StateLost)
	})
}

func TestAllocationStartsTheHoldAtTheWin(t *testing.T) {
	t.Parallel()
	b := newBallot(t, byScore(1))
	ann := b.enter(entering, "ann", 1, PlaceOptions{})
	const afterOutage = 50_000
	b.wantStates(afterOutage, StateHeld)
	if o := b.Orders()[0]; o.Entry.WonAt != afterOutage || o.ExpiresAt != afterOutage+1000 {
		t.Errorf("%+v with %+v", o, o.Entry)
	}
	b.want(afterOutage, &Amend{Order: ann, ExpiresAt: afterOutage + 3001}, HoldAboveMax)
	b.want(afterOutage, &Amend{Order: ann, ExpiresAt: afterOutage + 3000}, OK)
	if again := b.want(afterOutage, bid("ann", 1, PlaceOptions{}), OK); again.Order.State != StateEntered || again.Current != StateHeld {
		t.Errorf("the replay is %+v", again)
	}
}

// The shop may have refunded or voided such a payment (R28).
func TestAllocationRejectsAnEarlyPaymentAfterTheWin(t *testing.T) {
	t.Parallel()
	b := newBallot(t, byScore(1))
	ann := b.enter(entering, "ann", 1, PlaceOptions{})
	b.pay(entering, ann, "reported", RefundNotWon)
	b.want(entering, &Confirm{Order: ann, PaymentID: "refused"}, InvalidState)
	b.wantStates(drawing, StateHeld)
	for _, payment := range []string{"reported", "refused"} {
		b.want(drawing, &Confirm{Order: ann, PaymentID: payment}, PaymentRefused)
		b.pay(drawing, ann, payment, RefundNotWon)
	}
	b.pay(drawing, ann, "new", 0)
}

func TestLatePaymentWaitsLikeANewOrder(t *testing.T) {
	t.Parallel()
	spec := firstCome(3)
	spec.Waves = WavesOf(Wave{Name: "capped", Relative: true, Cap: 1}, Wave{Name: "open", Relative: true})
	b := newBallot(t, spec)
	ann := b.want(100, bid("ann", 1, PlaceOptions{Wave: "capped"}), OK).Order.ID
	bob := b.want(100, bid("bob", 1, PlaceOptions{Wave: "open"}), OK).Order.ID
	b.lead(1100)
	b.want(1100, bid("cy", 1, PlaceOptions{Wave: "capped"}), OK)
	b.pay(1100, ann, "p", RefundSoldOut)
	dan := b.enter(1100, "dan", 3, PlaceOptions{Wave: "open", Waitlist: true})
	b.pay(1100, bob, "p", RefundSoldOut)
	b.want(1100, &Cancel{Order: dan}, OK)
	b.pay(1100, bob, "q", 0)
}

// A node may resend an order after a leader change, and the name may have a successor by then
// (R18).
func TestTimedDeletionKeepsTheKeysOfRecentOrders(t *testing.T) {
	t.Parallel()
	spec := firstCome(1)
	spec.DeleteAfterMS = MinDeleteAfterMS
	b := newBallot(t, spec)
	c := bid("ann", 1, PlaceOptions{})
	c.Deadline = closing + 30_000
	first := b.want(closing-1, c, OK).Order.ID
	b.pay(closing-1, first, "p", 0)
	b.lead(closing + MinDeleteAfterMS)
	b.flush(closing + 20_000)
	b.want(closing+20_000, create("tea", 1), OK)
	if again := b.want(closing+20_000, c, OK); again.Order.ID != first {
		t.Errorf("the copy bought %+v", again.Order)
	}
}

// Losses start with the worst entry, so a unit that is released between two batches of losses goes
// to the best entry.
func TestAllocationLosesTheWorstEntryFirst(t *testing.T) {
	t.Parallel()
	b := newBallot(t, firstCome(1))
	settings := DefaultSettings()
	settings.ExpiryBatch = 1
	b.want(1, &SetSettings{Settings: settings}, OK)
	held := b.place(closing-1, "holder", 1)
	for _, user := range []string{"ann", "bob", "cy"} {
		b.enter(closing-1, user, 1, PlaceOptions{Waitlist: true})
	}
	b.apply(closing, &Expire{SKU: "tea"})
	b.want(closing, &Cancel{Order: held}, OK)
	b.wantStates(closing, StateCancelled, StateHeld, StateLost, StateLost)
}

func TestAllocationAtAdmission(t *testing.T) {
	t.Parallel()
	t.Run("the entry period reserves no units", func(t *testing.T) {
		d := &leader{t: t, clock: entering}
		d.take(newBallot(t, byScore(1)))
		for _, user := range []string{"ann", "bob", "cy"} {
			d.wantProposed(bid(user, 2, PlaceOptions{}))
		}
		if d.w.reserved.units != 0 {
			t.Errorf("%+v is reserved", d.w.reserved)
		}
	})
	t.Run("only log time ends the entry period", func(t *testing.T) {
		d := &leader{t: t, clock: drawing}
		d.take(newBallot(t, byScore(0)))
		d.wantProposed(bid("ann", 1, PlaceOptions{}))
		d.clock = drawing - 1 // The next leader's clock is behind.
		if out, _ := d.decide(); out.Code != OK {
			t.Errorf("%v", out.Code)
		}
	})
	t.Run("a waitlist order is proposed without stock", func(t *testing.T) {
		d := &leader{t: t, clock: entering}
		d.take(newBallot(t, firstCome(0)))
		d.want(bid("ann", 1, PlaceOptions{}), Reply, SoldOut)
		d.wantProposed(bid("ann", 1, PlaceOptions{Waitlist: true}))
		d.want(bid("ann", 1, PlaceOptions{}), Join, 0)
		d.want(bid("bob", MaxEntryQty+1, PlaceOptions{Waitlist: true}), Reply, QtyAboveMax)
	})
	t.Run("a follower leaves the limits of an entry to the leader", func(t *testing.T) {
		b := newBallot(t, byScore(1))
		b.enter(entering, "ann", MaxEntryQty, PlaceOptions{})
		if out, decided := b.DecideAtFollower(buy("ann", "more", MaxEntryQty), entering); decided {
			t.Errorf("%v", out.Code)
		}
	})
	t.Run("a parked waitlist order enters", func(t *testing.T) {
		d := &leader{t: t, clock: entering}
		d.take(newBallot(t, firstCome(1)))
		d.want(bid("ann", 1, PlaceOptions{}), Propose, 0)
		d.admit(bid("bob", 1, PlaceOptions{Waitlist: true}))
		d.decide()
		d.reconsider()
		if out, _ := d.decide(); out.Code != OK || out.Order.State != StateEntered || !d.w.Idle() {
			t.Errorf("%+v", out)
		}
	})
	t.Run("entries count towards the bounds", func(t *testing.T) {
		d := &leader{t: t, clock: entering}
		d.take(newBallot(t, byScore(0)))
		d.w.MaxRecords = 10
		entries := func(caller string) func(int) Request {
			return func(i int) Request { return orderOf(caller, fmt.Sprint(i)) }
		}
		if n := d.fill("max-records-per-caller", entries("partner")); n != 10 {
			t.Errorf("%d entries", n)
		}
		settings := DefaultSettings()
		settings.MaxOpenOrders = 18
		d.apply(&SetSettings{Settings: settings})
		if n := d.fill("max_open_orders_per_sku", entries("shop")); n != 4 {
			t.Errorf("%d entries of the second caller", n)
		}
	})
}

func (d *leader) take(b ballot) { d.book, d.l, d.index = b.book, b.Ledger, b.book.index }

// wantProposed expects that a follower forwards an order, and that the leader proposes it.
func (d *leader) wantProposed(c *Place) {
	d.t.Helper()
	if out, decided := d.l.DecideAtFollower(c, d.clock); decided {
		d.t.Errorf("a follower refuses %+v with %v", c, out.Code)
	}
	d.want(c, Propose, 0)
}

// No apply is long, whatever the number of entries (R3). Winners never pay, so that releases and
// wins fall into the same commands.
func TestAllocationSteps(t *testing.T) {
	t.Parallel()
	entries, batch := longtest.Or(1_000_000, 30_000), int(DefaultSettings().ExpiryBatch)
	spec := byScore(int64(3 * batch))
	spec.Allocation = AllocationRaffle
	b := newBallot(t, spec)
	for i := range entries {
		id := b.enter(entering, fmt.Sprint("u", i), 1, PlaceOptions{})
		if i%2 == 1 {
			b.want(entering, &Cancel{Order: id}, OK)
		}
	}
	// work returns the number of commands at a time, and the most rows that a command changed.
	work := func(now Time) (commands, most int) {
		for at, ok := b.NextWake(); ok && at <= now && commands < entries; at, ok = b.NextWake() {
			before := b.book.index
			b.book.Changes(Span{Since: before, Durable: before})
			b.apply(now, b.DueCommand(now))
			commands, most = commands+1, max(most, len(b.book.Changes(Span{Since: before, Limit: math.MaxInt}).Orders))
		}
		return commands, most
	}
	for _, phase := range []struct {
		name     string
		now      Time
		commands int
		rows     int
	}{
		{"entry period", drawing - 1, 0, 0},
		{"ranks and wins", drawing, (entries+3*batch+2)/batch + 1, batch},
		{"holds", drawing + 999, 0, 0},
		{"releases and wins", drawing + 1000, 3 + 3, batch},
		{"releases, wins and losses", closing, 3 + (entries/2-6*batch)/batch + 1, batch},
		{"releases", closing + 1000, 3, batch},
	} {
		if commands, rows := work(phase.now); commands != phase.commands || rows != phase.rows {
			t.Errorf("%s: %d commands with up to %d rows, want %d with %d", phase.name, commands, rows, phase.commands, phase.rows)
		}
	}
	if at, ok := b.NextWake(); ok || b.View().Entries != 0 {
		t.Errorf("%+v wakes again at %d", b.View(), at)
	}
}

// A leader sleeps until closes_at if only a command can let the SKU continue.
func TestAllocationStepsWaitForACommand(t *testing.T) {
	t.Parallel()
	awaiting := byScore(2)
	awaiting.PublicSource = "the lottery"
	for name, c := range map[string]struct {
		spec   Spec
		frozen bool
		resume Command
	}{
		"without stock":     {byScore(0), false, &Adjust{SKU: "tea", Delta: 1}},
		"frozen":            {byScore(2), true, &Freeze{SKU: "tea"}},
		"without its value": {awaiting, false, &SubmitDraw{SKU: "tea", PublicValue: "7"}},
	} {
		t.Run(name, func(t *testing.T) {
			b := newBallot(t, c.spec)
			b.enter(entering, "ann", 1, PlaceOptions{})
			b.want(entering, &Freeze{SKU: "tea", Frozen: c.frozen}, OK)
			b.wantStates(drawing, StateEntered)
			if at, _ := b.NextWake(); at != closing {
				t.Errorf("wakes at %d", at)
			}
			b.want(drawing, c.resume, OK)
			b.wantStates(drawing, StateHeld)
		})
	}
}
