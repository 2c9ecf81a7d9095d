// This file has the oracle's entries and waves. It keeps no index: every question walks over the
// sorted list of entries.

package stocktest

import (
	"cmp"
	"slices"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

func (s *sku) ranked() bool { return s.row.Allocation != stock.AllocationFirstCome }

func (s *sku) ended(now stock.Time) bool { return s.row.ClosesAt != 0 && now >= s.row.ClosesAt }

// pause is what a SKU's freezes have meant for its entries since closes_at was last set.
type pause struct {
	closesAt stock.Time
	frozen   bool
	// left is the time for wins that remained when the freeze began. delay is added to closes_at.
	left, delay stock.Time
}

// lastChance returns when the entries lose, unless the SKU is frozen then.
func (s *sku) lastChance() stock.Time { return s.row.ClosesAt + s.pause.delay }

func (s *sku) losing(now stock.Time) bool { return s.ended(now-s.pause.delay) && !s.row.Frozen }

// observeFreeze follows each command.
func (s *sku) observeFreeze(now stock.Time) {
	if s.pause.closesAt != s.row.ClosesAt {
		s.pause = pause{closesAt: s.row.ClosesAt}
	}
	switch p := &s.pause; {
	case s.row.Frozen && !p.frozen:
		p.left = max(0, min(s.lastChance()-now, s.lastChance()-s.row.DrawsAt))
	case p.frozen && s.losing(now) && s.row.Entries > 0:
		p.delay = now + p.left - s.row.ClosesAt
	}
	s.pause.frozen = s.row.Frozen && s.row.Entries > 0
}

// entering reports whether every order becomes an entry of the draw.
func (s *sku) entering(now stock.Time) bool {
	return s.ranked() && s.draw.state != stock.DrawCalledOff && (s.row.DrawsAt == 0 || now < s.row.DrawsAt)
}

func (r *row) entered() bool { return r.order.State == stock.StateEntered }

// unpaid reports whether the order counts towards the limits of unpaid orders.
func (r *row) unpaid() bool { return r.pending() || r.entered() }

func (r *row) entry() stock.Entry { return *cmp.Or(r.order.Entry, new(stock.Entry)) }

// changeEntry copies the Entry first, because earlier outcomes share it.
func (r *row) changeEntry(change func(*stock.Entry)) {
	e := r.entry()
	change(&e)
	r.order.Entry = &e
}

// holdStart returns the time from which max_hold_ms counts.
func (r *row) holdStart() stock.Time { return cmp.Or(r.entry().WonAt, r.order.CreatedAt) }

func optionsOf(c *ledger.Place) ledger.PlaceOptions {
	return *cmp.Or(c.Options, new(ledger.PlaceOptions))
}

// waves returns the waves, each with the time at which it opens.
func (s *sku) waves() []stock.Wave {
	waves := s.row.Waves.List()
	for i, w := range waves {
		if w.Relative {
			waves[i].OpensAt = s.row.CreatedAt.Add(w.AfterMS)
		}
	}
	return waves
}

// wave returns the wave of a name, or the zero Wave.
func (s *sku) wave(name string) stock.Wave {
	for _, w := range s.waves() {
		if w.Name == name {
			return w
		}
	}
	return stock.Wave{}
}

// fitsWave reports whether the wave's cap has room for more units.
func (s *sku) fitsWave(name string, units int64) bool {
	limit := s.wave(name).Cap
	if limit == 0 {
		return true
	}
	taken := s.evictedWaveUnits[name]
	for _, r := range s.rows {
		if r.entry().Wave == name && (r.order.State == stock.StateHeld || r.sold()) {
			taken += r.order.Qty - r.order.ReturnedQty
		}
	}
	return units <= limit-taken
}

// entries returns the orders in the state entered, the best first: those of the draw by their
// rank, and then the others by arrival.
func (s *sku) entries() []*row {
	var all []*row
	for _, r := range slices.Concat(s.draw.ranking, s.rows) {
		if r.entered() && !slices.Contains(all, r) {
			all = append(all, r)
		}
	}
	return all
}

// best returns a variant's best entry that fits into a number of units and into its wave, or nil.
func (s *sku) best(variant string, units int64) *row {
	for _, r := range s.entries() {
		if r.order.Variant == variant && r.order.Qty <= units && s.fitsWave(r.entry().Wave, r.order.Qty) {
			return r
		}
	}
	return nil
}

// keptForEntries reports whether no other order may take units of a variant.
func (s *sku) keptForEntries(name string) bool {
	if s.ranked() && !s.draw.decided() {
		return true
	}
	v := s.variant(name)
	return s.row.Entries > 0 && s.best(name, v.Available+v.Held) != nil
}

func forStock(code stock.Code) bool {
	codes := []stock.Code{stock.SoldOut, stock.SoldOutPending, stock.InsufficientStock, stock.WaveSoldOut, stock.EntriesWaiting}
	return slices.Contains(codes, code)
}

// checkOptions checks the score, the wave and the waitlist of an order.
func (s *sku) checkOptions(now stock.Time, d demand) stock.Outcome {
	spec := &s.row.Spec
	wave := s.wave(d.Wave)
	switch {
	case !d.single:
		return s.checkStep(d)
	case d.Score != 0 && spec.Allocation != stock.AllocationScore:
		return invalidValue("score", "needs a SKU with the allocation score")
	case d.Wave != "" && spec.Waves == "":
		return invalidValue("wave", "is not allowed, because the SKU has no waves")
	case s.checkPick(d).Code != 0:
		return s.checkPick(d)
	case wave.Name == "" && spec.Waves != "":
		return invalidValue("wave", "must name one of the SKU's waves, which GET /v1/skus/{sku} lists")
	case d.Waitlist && spec.Mode != stock.ModeHold:
		return invalidValue("waitlist", "needs a SKU in mode hold")
	case d.Waitlist && spec.Queue:
		return invalidValue("waitlist", "is not allowed on a SKU with a queue")
	case d.Waitlist && spec.ClosesAt == 0:
		return invalidValue("waitlist", "needs a SKU with closes_at, so that every entry ends")
	case now < wave.OpensAt:
		return refuseWith(stock.NotStarted, stock.Detail{OpensAt: wave.OpensAt})
	case !d.Waitlist && !s.entering(now):
	case d.holdTTLMS != 0:
		return invalidValue("hold_ttl_ms", "is not allowed on an order that could become an entry; a winner gets the SKU's hold")
	case d.requested > 1:
		return invalidValue("lines", "must be one line on an order that could become an entry; place an order for each line")
	case d.anyOf().Qty > 0:
		return invalidValue("any_of", "is not allowed on an order that could become an entry; name one variant")
	case d.qty() > 16:
		return refuseWith(stock.QtyAboveMax, stock.Detail{MaxQty: min(spec.MaxQty, 16)})
	}
	return stock.Outcome{}
}

func hasRanksOrWaves(spec *stock.Spec) bool {
	return spec.Allocation != stock.AllocationFirstCome || spec.Waves != ""
}

// checkStep is checkOptions for a change, and for the placement of a cart.
func (s *sku) checkStep(d demand) stock.Outcome {
	switch {
	case d.several, !d.rise():
		return s.checkSeveral()
	case s.ranked() && d.units() > 0:
		return invalidValue("qty", "cannot rise on a SKU with ranks; place another order")
	case s.ranked():
		return invalidValue("variant", "cannot change on a SKU with ranks; cancel the order and place another")
	}
	return s.checkPick(d)
}

func (s *sku) checkPick(d demand) stock.Outcome {
	if d.anyOf().Qty > 0 && s.row.Mode == stock.ModeOnPayment {
		return invalidValue("any_of", "is not allowed in mode on_payment; name a variant")
	}
	return stock.Outcome{}
}

// entryOf returns what a new order records of its options, or nil.
func (s *sku) entryOf(c *ledger.Place, enters bool) *stock.Entry {
	o := optionsOf(c)
	scored := s.row.Allocation == stock.AllocationScore
	if !enters && !scored && o.Wave == "" {
		return nil
	}
	return &stock.Entry{Score: o.Score, Scored: scored, Wave: o.Wave, Incentive: s.wave(o.Wave).Incentive}
}

func (s *sku) enter(r *row, at stock.Position, c *ledger.Place) stock.Outcome {
	r.order.State = stock.StateEntered
	r.order.Entry = s.entryOf(c, true)
	r.first = r.order
	if s.entering(at.Now) {
		s.draw.entrants = append(s.draw.entrants, r)
		s.row.DrawsAt = cmp.Or(s.row.DrawsAt, min(at.Now.Add(int64(s.row.WindowMS)), s.row.ClosesAt))
	}
	s.row.Entries++
	s.touch(at)
	return r.outcome()
}

func (s *sku) win(r *row, at stock.Position) {
	s.row.Entries--
	s.hold(at, r.own())
	s.noteTaken(at, r, 0, r.order.Qty)
	s.touch(at)
	r.order.State = stock.StateHeld
	r.order.ExpiresAt = at.Now.Add(s.row.HoldTTLMS)
	r.changeEntry(func(e *stock.Entry) { e.WonAt = at.Now })
	r.touch(at)
}

func (s *sku) lose(r *row, at stock.Position) {
	s.row.Entries--
	s.touch(at)
	r.order.State = stock.StateLost
	r.changeEntry(func(e *stock.Entry) { e.LostAt = at.Now })
	r.touch(at)
}

// winner returns the entry that gets its units now, or nil. After closes_at, no entry waits for
// held units.
func (s *sku) winner(now stock.Time) *row {
	if s.row.Frozen || (s.ranked() && !s.draw.decided()) {
		return nil
	}
	for _, r := range s.entries() {
		v := s.variant(r.order.Variant)
		units := v.Available + v.Held
		if s.losing(now) {
			units = v.Available
		}
		if r.order.Qty <= v.Available && r == s.best(v.Name, units) {
			return r
		}
	}
	return nil
}

// unannounced returns the first wave whose event is due, or "".
func (s *sku) unannounced(now stock.Time) string {
	var wanted []stock.Line
	for _, r := range s.entries() {
		wanted = append(wanted, r.own()...)
	}
	spare := slices.ContainsFunc(s.variants, func(v variant) bool { return v.Available > qtyOf(wanted, v.Name) })
	if s.row.Frozen || now < s.row.OpensAt || s.ended(now) || !spare {
		return ""
	}
	for _, w := range s.waves() {
		if w.OpensAt <= now && !slices.Contains(s.announced, w.Name) {
			return w.Name
		}
	}
	return ""
}

// nextStep returns what an Expire does next at a time, or nil.
func (s *sku) nextStep(at stock.Position) func() {
	if s.deleted() || s.row.Broken {
		return nil
	}
	for _, r := range s.rows {
		if r.entered() && r.order.User == "" {
			return func() { s.markCancelled(r, at, at.Now) }
		}
	}
	if step := s.drawStep(at); step != nil {
		return step
	}
	if r := s.winner(at.Now); r != nil {
		return func() { s.win(r, at) }
	}
	if name := s.unannounced(at.Now); name != "" {
		return func() { s.announced = append(s.announced, name) }
	}
	if all := s.entries(); len(all) > 0 && s.losing(at.Now) {
		return func() { s.lose(all[len(all)-1], at) }
	}
	return nil
}

// moments returns the times at which a step or the deletion can become due.
func (s *sku) moments() []stock.Time {
	times := []stock.Time{s.row.OpensAt, s.row.DrawsAt, s.row.ClosesAt, s.lastChance(), s.lastChance().Add(s.row.DeleteAfterMS)}
	for _, w := range s.waves() {
		times = append(times, w.OpensAt)
	}
	return times
}

// NextStep returns the earliest time from now on at which an Expire would do a step, unless another
// command comes first.
func (o *Oracle) NextStep(name string, now stock.Time) (stock.Time, bool) {
	s, _ := o.find(name)
	if s == nil {
		return 0, false
	}
	for _, t := range slices.Sorted(slices.Values(append(s.moments(), now))) {
		if t >= now && s.nextStep(stock.Position{Now: t}) != nil {
			return t, true
		}
	}
	return 0, false
}

// Announced returns the waves of a SKU that have had their event, in the order of the events.
func (o *Oracle) Announced(name string) []string {
	if s, _ := o.find(name); s != nil {
		return s.announced
	}
	return nil
}
