package ledger

import (
	"fmt"
	"math"
	"slices"
	"testing"

	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
)

// The times of a ballot. Its holds last 1,000 ms.
const (
	entering stock.Time = 100
	drawing  stock.Time = 1000
	closing  stock.Time = 100_000
)

// ballot is a shop whose SKU has entries.
type ballot struct{ *shop }

// byScore returns a ranked spec, so that a test can choose the ranks.
func byScore(units int64) stock.Spec {
	return stock.Spec{
		SKU: "tea", Stock: units, Mode: stock.ModeHold, HoldTTLMS: 1000, MaxHoldMS: 3000, LatePaymentMS: 500, LimitPerUser: 20, MaxQty: 20,
		Allocation: stock.AllocationScore, DrawAt: drawing, ClosesAt: closing,
	}
}

func firstCome(units int64) stock.Spec {
	spec := byScore(units)
	spec.Allocation, spec.DrawAt = stock.AllocationFirstCome, 0
	return spec
}

func newBallot(t testing.TB, spec stock.Spec) ballot {
	t.Helper()
	b, apply := shard(t)
	s := &shop{t: t, book: b, apply: apply}
	c := &Create{Spec: spec}
	if spec.Ranked() {
		c.Seed = stock.Hash{1, 2, 3}
	}
	s.want(1, c, stock.OK)
	s.Ledger = b.slots[0].ledger
	return ballot{s}
}

// bid returns an order whose key is the user's name.
func bid(user string, qty int64, options PlaceOptions) *Place {
	c := buy(user, user, qty)
	if options.Score != 0 || options.Wave != "" || options.Waitlist {
		c.Options = &options
	}
	return c
}

func (b ballot) enter(now stock.Time, user string, qty int64, options PlaceOptions) stock.OrderID {
	b.t.Helper()
	o := b.want(now, bid(user, qty, options), stock.OK).Order
	if o.State != stock.StateEntered || o.ExpiresAt != 0 {
		b.t.Fatalf("not an entry: %+v", o)
	}
	return o.ID
}

// lead proposes what a leader proposes at a time.
func (b ballot) lead(now stock.Time) {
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
func (b ballot) wantStates(now stock.Time, want ...stock.State) {
	b.t.Helper()
	b.lead(now)
	var got []stock.State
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
	settings := stock.DefaultSettings()
	settings.ExpiryBatch = 2
	b.apply(1, &SetSettings{Settings: settings})
	for _, user := range []string{"a", "b", "c", "d"} {
		b.want(entering, buy(user, user, 1), stock.OK)
	}
	b.enter(entering, "ann", 3, PlaceOptions{Waitlist: true})
	b.enter(entering, "bob", 2, PlaceOptions{Waitlist: true})
	b.wantStates(closing, stock.StateExpired, stock.StateExpired, stock.StateExpired, stock.StateExpired, stock.StateHeld, stock.StateLost)
}

// Of 3 units, Ann wins 2. Bob is next and wants 2; Cy wants 1.
func TestAllocationKeepsUnitsForTheNextEntry(t *testing.T) {
	t.Parallel()
	start := func(t *testing.T) (b ballot, ann stock.OrderID) {
		b = newBallot(t, byScore(3))
		ann = b.enter(entering, "ann", 2, PlaceOptions{Score: 3})
		b.enter(entering, "bob", 2, PlaceOptions{Score: 2})
		b.enter(entering, "cy", 1, PlaceOptions{Score: 1})
		b.wantStates(drawing-1, stock.StateEntered, stock.StateEntered, stock.StateEntered)
		// The third unit is kept for Bob, because Ann may not pay.
		b.wantStates(drawing, stock.StateHeld, stock.StateEntered, stock.StateEntered)
		b.want(drawing, buy("dan", "dan", 1), stock.EntriesWaiting)
		return b, ann
	}
	t.Run("Ann pays", func(t *testing.T) {
		b, ann := start(t)
		b.pay(1500, ann, "p", 0)
		// Bob no longer fits.
		b.wantStates(1500, stock.StateConfirmed, stock.StateEntered, stock.StateHeld)
		b.want(1600, &Adjust{SKU: "tea", Delta: 2}, stock.OK)
		// He has kept his rank.
		b.wantStates(1600, stock.StateConfirmed, stock.StateHeld, stock.StateHeld)
	})
	t.Run("Ann does not pay", func(t *testing.T) {
		b, ann := start(t)
		b.wantStates(2000, stock.StateExpired, stock.StateHeld, stock.StateHeld)
		b.pay(2001, ann, "p", stock.RefundSoldOut)
	})
	t.Run("the sale ends first", func(t *testing.T) {
		b, _ := start(t)
		b.want(1500, &Update{SKU: "tea", Patch: stock.Patch{ClosesAt: new(stock.Time(1500))}}, stock.OK)
		b.wantStates(1500, stock.StateHeld, stock.StateLost, stock.StateHeld)
	})
	t.Run("a freeze stops the wins", func(t *testing.T) {
		b, _ := start(t)
		b.want(1500, &Freeze{SKU: "tea", Frozen: true}, stock.OK)
		b.wantStates(2000, stock.StateExpired, stock.StateEntered, stock.StateEntered)
		b.wantStates(closing, stock.StateExpired, stock.StateEntered, stock.StateEntered)
	})
}

func TestAllocationStartsTheHoldAtTheWin(t *testing.T) {
	t.Parallel()
	b := newBallot(t, byScore(1))
	ann := b.enter(entering, "ann", 1, PlaceOptions{})
	const afterOutage = 50_000
	b.wantStates(afterOutage, stock.StateHeld)
	if o := b.Orders()[0]; o.Entry.WonAt != afterOutage || o.ExpiresAt != afterOutage+1000 {
		t.Errorf("%+v with %+v", o, o.Entry)
	}
	b.want(afterOutage, &Amend{Order: ann, ExpiresAt: afterOutage + 3001}, stock.HoldAboveMax)
	b.want(afterOutage, &Amend{Order: ann, ExpiresAt: afterOutage + 3000}, stock.OK)
	if again := b.want(afterOutage, bid("ann", 1, PlaceOptions{}), stock.OK); again.Order.State != stock.StateEntered || again.Current != stock.StateHeld {
		t.Errorf("the replay is %+v", again)
	}
}

// The shop may have refunded or voided such a payment (R28).
func TestAllocationRejectsAnEarlyPaymentAfterTheWin(t *testing.T) {
	t.Parallel()
	b := newBallot(t, byScore(1))
	ann := b.enter(entering, "ann", 1, PlaceOptions{})
	b.pay(entering, ann, "reported", stock.RefundNotWon)
	b.want(entering, &Confirm{Order: ann, PaymentID: "refused"}, stock.InvalidState)
	b.wantStates(drawing, stock.StateHeld)
	for _, payment := range []string{"reported", "refused"} {
		b.want(drawing, &Confirm{Order: ann, PaymentID: payment}, stock.PaymentRefused)
		b.pay(drawing, ann, payment, stock.RefundNotWon)
	}
	b.pay(drawing, ann, "new", 0)
}

func TestLatePaymentWaitsLikeANewOrder(t *testing.T) {
	t.Parallel()
	spec := firstCome(3)
	spec.Waves = stock.WavesOf(stock.Wave{Name: "capped", Relative: true, Cap: 1}, stock.Wave{Name: "open", Relative: true})
	b := newBallot(t, spec)
	ann := b.want(100, bid("ann", 1, PlaceOptions{Wave: "capped"}), stock.OK).Order.ID
	bob := b.want(100, bid("bob", 1, PlaceOptions{Wave: "open"}), stock.OK).Order.ID
	b.lead(1100)
	b.want(1100, bid("cy", 1, PlaceOptions{Wave: "capped"}), stock.OK)
	b.pay(1100, ann, "p", stock.RefundSoldOut)
	dan := b.enter(1100, "dan", 3, PlaceOptions{Wave: "open", Waitlist: true})
	b.pay(1100, bob, "p", stock.RefundSoldOut)
	b.want(1100, &Cancel{Order: dan}, stock.OK)
	b.pay(1100, bob, "q", 0)
}

// A node may resend an order after a leader change, and the name may have a successor by then
// (R18).
func TestTimedDeletionKeepsTheKeysOfRecentOrders(t *testing.T) {
	t.Parallel()
	spec := firstCome(1)
	spec.DeleteAfterMS = stock.MinDeleteAfterMS
	b := newBallot(t, spec)
	c := bid("ann", 1, PlaceOptions{})
	c.Deadline = closing + 30_000
	first := b.want(closing-1, c, stock.OK).Order.ID
	b.pay(closing-1, first, "p", 0)
	b.lead(closing + stock.MinDeleteAfterMS)
	b.flush(closing + 20_000)
	b.want(closing+20_000, create("tea", 1), stock.OK)
	if again := b.want(closing+20_000, c, stock.OK); again.Order.ID != first {
		t.Errorf("the copy bought %+v", again.Order)
	}
}

// Losses start with the worst entry, so a unit that is released between two batches of losses goes
// to the best entry.
func TestAllocationLosesTheWorstEntryFirst(t *testing.T) {
	t.Parallel()
	b := newBallot(t, firstCome(1))
	settings := stock.DefaultSettings()
	settings.ExpiryBatch = 1
	b.want(1, &SetSettings{Settings: settings}, stock.OK)
	held := b.place(closing-1, "holder", 1)
	for _, user := range []string{"ann", "bob", "cy"} {
		b.enter(closing-1, user, 1, PlaceOptions{Waitlist: true})
	}
	b.apply(closing, &Expire{SKU: "tea"})
	b.want(closing, &Cancel{Order: held}, stock.OK)
	b.wantStates(closing, stock.StateCancelled, stock.StateHeld, stock.StateLost, stock.StateLost)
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
		if out, _ := d.decide(); out.Code != stock.OK {
			t.Errorf("%v", out.Code)
		}
	})
	t.Run("a waitlist order is proposed without stock", func(t *testing.T) {
		d := &leader{t: t, clock: entering}
		d.take(newBallot(t, firstCome(0)))
		d.want(bid("ann", 1, PlaceOptions{}), Reply, stock.SoldOut)
		d.wantProposed(bid("ann", 1, PlaceOptions{Waitlist: true}))
		d.want(bid("ann", 1, PlaceOptions{}), Join, 0)
		d.want(bid("bob", stock.MaxEntryQty+1, PlaceOptions{Waitlist: true}), Reply, stock.QtyAboveMax)
	})
	t.Run("a follower leaves the limits of an entry to the leader", func(t *testing.T) {
		b := newBallot(t, byScore(1))
		b.enter(entering, "ann", stock.MaxEntryQty, PlaceOptions{})
		if out, decided := b.DecideAtFollower(buy("ann", "more", stock.MaxEntryQty), entering); decided {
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
		if out, _ := d.decide(); out.Code != stock.OK || out.Order.State != stock.StateEntered || !d.w.Idle() {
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
		settings := stock.DefaultSettings()
		settings.MaxOpenOrders = 18
		d.apply(&SetSettings{Settings: settings})
		if n := d.fill("max_open_orders_per_sku", entries("shop")); n != 7 {
			t.Errorf("%d entries of the second caller", n)
		}
	})
}

func (d *leader) take(b ballot) {
	d.book = b.book
	d.l = b.Ledger
	d.index = b.book.index
}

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
	entries, batch := longtest.Or(1_000_000, 30_000), int(stock.DefaultSettings().ExpiryBatch)
	spec := byScore(int64(3 * batch))
	spec.Allocation = stock.AllocationRaffle
	b := newBallot(t, spec)
	for i := range entries {
		id := b.enter(entering, fmt.Sprint("u", i), 1, PlaceOptions{})
		if i%2 == 1 {
			b.want(entering, &Cancel{Order: id}, stock.OK)
		}
	}
	// work returns the number of commands at a time, and the most rows that a command changed.
	work := func(now stock.Time) (commands, most int) {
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
		now      stock.Time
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

// If only a command can let the SKU continue, a leader sleeps until closes_at or through a freeze.
func TestAllocationStepsWaitForACommand(t *testing.T) {
	t.Parallel()
	awaiting := byScore(2)
	awaiting.PublicSource = "the lottery"
	for name, c := range map[string]struct {
		spec   stock.Spec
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
			b.want(entering, &Freeze{SKU: "tea", Frozen: c.frozen}, stock.OK)
			b.wantStates(drawing, stock.StateEntered)
			if at, wakes := b.NextWake(); wakes == c.frozen || (wakes && at != closing) {
				t.Errorf("wakes at %d", at)
			}
			b.want(drawing, c.resume, stock.OK)
			b.wantStates(drawing, stock.StateHeld)
		})
	}
}

// The old cluster may have held the whole raffle after the backup.
func TestRestoreAcceptsNoEntryForAPublicSeed(t *testing.T) {
	t.Parallel()
	window := byScore(1)
	window.DrawAt, window.WindowMS = 0, int32(drawing-entering)
	for name, c := range map[string]struct {
		spec             stock.Spec
		started, renewed bool
	}{
		"draw_at":             {spec: byScore(1)},
		"a started window":    {spec: window, started: true},
		"an unstarted window": {spec: window, renewed: true},
	} {
		t.Run(name, func(t *testing.T) {
			b := newBallot(t, c.spec)
			if c.started {
				b.enter(entering, "ann", 1, PlaceOptions{})
			}
			published := b.View().Commitment
			b.want(entering, &RaiseEpoch{Epoch: 1, Issuer: 1, Secret: stock.Hash{9}}, stock.OK)
			b.want(entering, &Update{SKU: "tea", Patch: stock.Patch{ClosesAt: new(2 * closing)}}, stock.OK)
			current := b.View().Commitment
			accepted := b.apply(drawing, bid("bob", 1, PlaceOptions{})).Code == stock.OK
			if renewed := current != published; renewed != c.renewed || accepted != c.renewed {
				t.Errorf("new commitment: %t, entry accepted: %t", renewed, accepted)
			}
			b.lead(2 * drawing)
			if d := b.viewDraw(); hashOf(d.Seed[:]) != current {
				t.Errorf("the draw %+v does not match the commitment %v", d, current)
			}
		})
	}
}
