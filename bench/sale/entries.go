// This file has the rules that a Replay applies to the events of one SKU.

package sale

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"

	"holdfast/client"
	"holdfast/stock"
)

// replayedSKU is the state of a SKU according to its events.
type replayedSKU struct {
	replay        *Replay
	name          string
	spec          stock.Spec
	frozen, drawn bool
	// drawAt is zero until the first entry starts a window.
	drawAt stock.Time
	// frozenAt is the last freeze or change of closes_at. extendedTo is the end of the entries
	// after a freeze has moved it.
	frozenAt, extendedTo stock.Time
	// now is the time of the current event.
	now stock.Time
	// variants has only the variant "" if the SKU has none.
	variants map[string]*replayedVariant

	waves  map[string]*replayedWave // has only the wave "" if the SKU has none
	orders map[stock.OrderID]*replayedOrder
	// entries has all orders that were ever entered, in log order. The first inDraw of them are
	// from before drawAt.
	entries []*replayedOrder
	inDraw  int
	classes []*class
	wanted  int64 // units of the waiting entries
}

// replayedVariant has the balances before and after the current event.
type replayedVariant struct {
	name          string
	before, after units
	wanted        int64 // units of the waiting entries
}

type units struct{ available, held int64 }

func (s *replayedSKU) variant(name string) *replayedVariant {
	if s.variants[name] == nil {
		s.variants[name] = &replayedVariant{name: name}
	}
	return s.variants[name]
}

// readBalances returns the variants whose balances the event has.
func (s *replayedSKU) readBalances(e *stock.Event) (moved []*replayedVariant) {
	for _, counters := range e.Variants {
		v := s.variant(counters.Name)
		v.after = units{counters.Available, counters.Held}
		moved = append(moved, v)
	}
	if v := s.variants[""]; v != nil {
		v.after = units{e.Available, e.Held}
		moved = append(moved, v)
	}
	return moved
}

// unitsOf adds up the event's lines of this SKU.
func (s *replayedSKU) unitsOf(e *stock.Event) (byVariant map[*replayedVariant]int64, sum int64) {
	byVariant = make(map[*replayedVariant]int64)
	for _, line := range e.Lines {
		if line.SKU == s.name {
			byVariant[s.variant(line.Variant)] += line.Qty
			sum += line.Qty
		}
	}
	return byVariant, sum
}

type replayedWave struct {
	stock.Wave
	taken     int64 // held and sold units
	announced bool
}

func (w *replayedWave) fits(qty int64) bool { return w.Cap == 0 || qty <= w.Cap-w.taken }

type replayedOrder struct {
	id      stock.OrderID
	wave    *replayedWave
	variant *replayedVariant           // of an entry
	qty     int64                      // as placed
	taken   int64                      // held or sold units
	has     map[*replayedVariant]int64 // the same by variant, without returns
	rank    int                        // lower is better
	score   int32
	waiting bool
	ended   stock.EventType // the cancellation or loss of an entry that has not won, or 0
}

// class has the entries with one wave, variant and quantity, so all of them fit or none. They are
// sorted by rank. Ended entries leave when they reach either end of the slice.
type class struct {
	wave    *replayedWave
	variant *replayedVariant
	qty     int64
	entries []*replayedOrder
}

// trim reports whether an entry waits. If so, the first and the last entry do.
func (c *class) trim() bool {
	for len(c.entries) > 0 && !c.entries[0].waiting {
		c.entries = c.entries[1:]
	}
	for len(c.entries) > 0 && !c.entries[len(c.entries)-1].waiting {
		c.entries = c.entries[:len(c.entries)-1]
	}
	return len(c.entries) > 0
}

func newReplayedSKU(r *Replay, created *stock.Event) *replayedSKU {
	s := &replayedSKU{
		replay: r, name: created.SKU, spec: *created.Spec, drawAt: created.Spec.DrawAt,
		waves: make(map[string]*replayedWave), orders: make(map[stock.OrderID]*replayedOrder),
		variants: make(map[string]*replayedVariant),
	}
	if len(created.Variants) == 0 {
		s.variant("")
	}
	for _, w := range s.spec.Waves.List() {
		s.waves[w.Name] = &replayedWave{Wave: w}
	}
	if len(s.waves) == 0 {
		s.waves[""] = new(replayedWave)
	}
	return s
}

func (s *replayedSKU) violate(format string, args ...any) {
	s.replay.report.Violations++
	s.replay.findings.add("%s at %s: %s", s.name, s.now.Std().Format("15:04:05.000"), fmt.Sprintf(format, args...))
}

func (s *replayedSKU) apply(e *stock.Event) {
	s.now = e.Time
	moved := s.readBalances(e)
	switch o := s.orders[e.Order]; e.Type {
	case stock.EventEntered:
		s.enter(o, e)
	case stock.EventHeld, stock.EventConfirmed, stock.EventChanged:
		s.take(o, e)
	case stock.EventCancelled, stock.EventExpired, stock.EventReturned:
		s.release(o, e)
	case stock.EventLost:
		s.lose(o, e)
	case stock.EventDrawn:
		s.draw(e)
	case stock.EventWaveOpened:
		s.announce(e)
	case stock.EventUpdated:
		if e.Spec.ClosesAt != s.spec.ClosesAt {
			s.frozenAt = s.now
			s.extendedTo = 0
		}
		s.spec = *e.Spec
	case stock.EventFrozen, stock.EventUnfrozen:
		s.setFrozen(e.Type == stock.EventFrozen)
	case stock.EventDeleted:
		if s.wanted > 0 {
			s.violate("the SKU was deleted while entries waited")
		}
	}
	for _, v := range moved {
		v.before = v.after
	}
}

// setFrozen gives the entries their remaining time back after a freeze that has covered their end.
func (s *replayedSKU) setFrozen(frozen bool) {
	if !s.frozen {
		s.frozenAt = s.now
	}
	s.frozen = frozen
	if s.losing() && s.wanted > 0 {
		left := max(s.spec.ClosesAt, s.extendedTo) - max(s.frozenAt, s.drawAt)
		s.extendedTo = s.now + max(left, 0)
	}
}

// losing reports whether the time of the entries is over.
func (s *replayedSKU) losing() bool { return s.closed() && !s.frozen && s.now >= s.extendedTo }

func (s *replayedSKU) closed() bool { return s.spec.ClosesAt != 0 && s.now >= s.spec.ClosesAt }

func (s *replayedSKU) onSale() bool { return !s.frozen && s.now >= s.spec.OpensAt && !s.closed() }

// undrawn reports whether the SKU needs a draw and has none, perhaps because it was called off.
func (s *replayedSKU) undrawn() bool { return s.spec.Ranked() && !s.drawn }

// drawDue reports whether the entry period has ended within the sale.
func (s *replayedSKU) drawDue() bool {
	return s.undrawn() && s.drawAt != 0 && s.drawAt <= min(s.now, s.spec.ClosesAt)
}

// best returns a variant's best waiting entry that fits into the units and into its wave, or nil.
func (s *replayedSKU) best(v *replayedVariant, units int64) (best *replayedOrder) {
	for _, c := range s.classes {
		if c.variant == v && c.qty <= units && c.wave.fits(c.qty) && c.trim() && (best == nil || c.entries[0].rank < best.rank) {
			best = c.entries[0]
		}
	}
	return best
}

func (s *replayedSKU) worst() (worst *replayedOrder) {
	for _, c := range s.classes {
		if c.trim() && (worst == nil || c.entries[len(c.entries)-1].rank > worst.rank) {
			worst = c.entries[len(c.entries)-1]
		}
	}
	return worst
}

// next returns a variant's next entry at the given balances. After closes_at, none waits for held
// units.
func (s *replayedSKU) next(v *replayedVariant, u units) *replayedOrder {
	if s.losing() {
		return s.best(v, u.available)
	}
	return s.best(v, u.available+u.held)
}

// winner returns the entry that must win at the current balances, or nil: the best of the variants'
// next entries whose units are available.
func (s *replayedSKU) winner() (best *replayedOrder) {
	if s.frozen || s.undrawn() {
		return nil
	}
	for _, v := range s.variants {
		o := s.next(v, v.after)
		if o != nil && o.qty <= v.after.available && (best == nil || o.rank < best.rank) {
			best = o
		}
	}
	return best
}

// add creates an order from its first event.
func (s *replayedSKU) add(e *stock.Event) *replayedOrder {
	o := &replayedOrder{id: e.Order, wave: s.waves[e.Wave], qty: e.Qty, score: e.Score}
	if o.wave == nil {
		s.violate("order %s has the unknown wave %q", o.id, e.Wave)
		o.wave = &replayedWave{Wave: stock.Wave{Name: e.Wave, Incentive: e.Incentive}}
	}
	if s.now < o.wave.OpensAt {
		s.violate("order %s was accepted before its wave %q opened", o.id, e.Wave)
	}
	s.orders[o.id] = o
	return o
}

func (s *replayedSKU) checkWave(o *replayedOrder, e *stock.Event) {
	if e.Wave != o.wave.Name || e.Incentive != o.wave.Incentive {
		s.violate("order %s has wave %q and incentive %d instead of %q and %d", o.id, e.Wave, e.Incentive, o.wave.Name, o.wave.Incentive)
	}
}

func (s *replayedSKU) enter(o *replayedOrder, e *stock.Event) {
	if o != nil {
		s.violate("order %s entered, but existed already", o.id)
		return
	}
	if len(e.Lines) != 1 {
		s.violate("order %s entered with %d lines", e.Order, len(e.Lines))
		return
	}
	o = s.add(e)
	v := s.variant(e.Lines[0].Variant)
	o.variant = v
	v.wanted += o.qty
	s.checkWave(o, e)
	switch {
	case !s.onSale():
		s.violate("order %s entered while the SKU was frozen or not on sale", o.id)
	case s.undrawn() && (s.drawAt == 0 || s.now < s.drawAt):
		s.drawAt = cmp.Or(s.drawAt, min(s.now.Add(int64(s.spec.WindowMS)), s.spec.ClosesAt))
		s.inDraw++
	case s.spec.Ranked():
		// Orders also join the waitlist until the ranking is complete, which has no event.
	case o.qty <= v.after.available && o.wave.fits(o.qty) && s.next(v, v.after) == nil:
		s.violate("order %s joined the waitlist although it could take its units", o.id)
	}
	o.waiting = true
	o.rank = len(s.entries)
	s.entries = append(s.entries, o)
	s.wanted += o.qty
	s.enqueue(o)
	s.replay.report.Entries++
}

// enqueue adds an entry behind all others of its class.
func (s *replayedSKU) enqueue(o *replayedOrder) {
	i := slices.IndexFunc(s.classes, func(c *class) bool { return c.wave == o.wave && c.variant == o.variant && c.qty == o.qty })
	if i < 0 {
		i = len(s.classes)
		s.classes = append(s.classes, &class{wave: o.wave, variant: o.variant, qty: o.qty})
	}
	s.classes[i].entries = append(s.classes[i].entries, o)
}

// end takes a waiting entry out of the competition, and counts its result.
func (s *replayedSKU) end(o *replayedOrder, count *int64) {
	o.waiting = false
	s.wanted -= o.qty
	o.variant.wanted -= o.qty
	*count++
}

// take applies an event after which an order holds or has bought its lines.
func (s *replayedSKU) take(o *replayedOrder, e *stock.Event) {
	if e.Type == stock.EventChanged && (o == nil || o.taken == 0) {
		return // an open order, which holds nothing
	}
	if o == nil {
		o = s.add(e)
	}
	if e.Type != stock.EventChanged {
		s.checkWave(o, e)
	}
	byVariant, sum := s.unitsOf(e)
	rise := sum - o.taken
	switch {
	case o.waiting:
		s.win(o, e)
	case o.ended != 0:
		s.violate("entry %s got units after %s", o.id, o.ended)
	default:
		for v, qty := range byVariant {
			if qty > o.has[v] {
				s.checkTaking(o, v, rise)
			}
		}
	}
	o.has = byVariant
	o.taken += rise
	o.wave.taken += rise
}

// checkTaking checks an order that has more units of a variant, and whose sum has risen by rise.
func (s *replayedSKU) checkTaking(o *replayedOrder, v *replayedVariant, rise int64) {
	switch next := s.next(v, v.before); {
	case v.after.available >= v.before.available:
		// A cart has reserved the units earlier, which has no event.
	case s.undrawn():
		s.violate("order %s took stock before the draw", o.id)
	case !o.wave.fits(rise):
		s.violate("order %s exceeded the cap of wave %q", o.id, o.wave.Name)
	case next != nil:
		s.violate("order %s took stock although entry %s was next", o.id, next.id)
	}
}

func (s *replayedSKU) win(o *replayedOrder, e *stock.Event) {
	// A cart may have reserved units since the previous event, so that event's balances can be old.
	v := o.variant
	before := units{v.after.available + o.qty, v.after.held - o.qty}
	next := s.next(v, before)
	if rival := s.winner(); s.spec.Ranked() && rival != nil && rival.rank < o.rank {
		// A ranked SKU is in no cart, so the balances of its other variants are current.
		next = rival
	}
	switch {
	case e.Type != stock.EventHeld || e.Qty != o.qty:
		s.violate("entry %s for %d units got %s with %d", o.id, o.qty, e.Type, e.Qty)
	case before.available > v.before.available:
		s.violate("entry %s won %d units, but the available units went from %d to %d", o.id, o.qty, v.before.available, v.after.available)
	case s.frozen:
		s.violate("entry %s won while the SKU was frozen", o.id)
	case s.undrawn():
		s.violate("entry %s won without a draw", o.id)
	case !o.wave.fits(o.qty):
		s.violate("entry %s exceeded the cap of wave %q", o.id, o.wave.Name)
	case next != nil && next != o:
		s.violate("entry %s won although entry %s was next", o.id, next.id)
	case e.ExpiresAt != s.now.Add(s.spec.HoldTTLMS):
		s.violate("entry %s got %d ms to pay instead of %d", o.id, e.ExpiresAt-s.now, s.spec.HoldTTLMS)
	}
	s.end(o, &s.replay.report.Won)
}

func (s *replayedSKU) release(o *replayedOrder, e *stock.Event) {
	switch {
	case o == nil: // an open order
	case o.ended != 0:
		s.violate("entry %s got %s after %s", o.id, e.Type, o.ended)
	case o.waiting && e.Type == stock.EventCancelled:
		o.ended = e.Type
		s.end(o, &s.replay.report.Cancelled)
	case o.waiting:
		s.violate("entry %s got %s without a win", o.id, e.Type)
	case e.Type == stock.EventReturned:
		_, sum := s.unitsOf(e)
		o.taken -= sum
		o.wave.taken -= sum
	default:
		o.wave.taken -= o.taken
		o.taken = 0
		o.has = nil
	}
}

func (s *replayedSKU) lose(o *replayedOrder, e *stock.Event) {
	if o == nil || !o.waiting {
		s.violate("order %s lost, but was not a waiting entry", e.Order)
		return
	}
	switch winner := s.winner(); {
	case !s.closed():
		s.violate("entry %s lost before closes_at", o.id)
	case !s.losing():
		s.violate("entry %s lost because of a freeze", o.id)
	case s.drawDue() && s.spec.PublicSource == "":
		s.violate("entry %s lost without the draw that was due", o.id)
	case s.undrawn():
		// The draw is called off, so the entries have no ranks.
	case winner != nil:
		s.violate("entry %s lost while entry %s could win", o.id, winner.id)
	case o != s.worst():
		s.violate("entry %s lost before entry %s, which ranks below it", o.id, s.worst().id)
	}
	o.ended = e.Type
	s.end(o, &s.replay.report.Lost)
}

func (s *replayedSKU) draw(e *stock.Event) {
	switch awaited := s.spec.PublicSource != ""; {
	case !s.undrawn():
		s.violate("the SKU was drawn twice, or has no draw")
		return
	case !s.drawDue(), awaited && s.losing():
		s.violate("the draw was outside the time from draw_at to closes_at")
	case awaited != (e.PublicValue != ""):
		s.violate("the draw has the public value %q for the source %q", e.PublicValue, s.spec.PublicSource)
	}
	s.drawn = true
	s.replay.report.Draws++
	ranked, err := s.rank(e)
	if err != nil {
		s.violate("the draw does not match the commitment or the entries: %v", err)
		return
	}
	s.classes = nil
	for i, o := range append(ranked, s.entries[s.inDraw:]...) {
		o.rank = i
		s.enqueue(o)
	}
}

// rank returns the entries of the draw, the best first.
func (s *replayedSKU) rank(drawn *stock.Event) ([]*replayedOrder, error) {
	d := client.Draw{
		State: client.DrawDrawn, Seed: drawn.Seed.String(), Digest: drawn.Digest.String(), PublicValue: drawn.PublicValue,
		Commitment: cmp.Or(s.replay.commitments[s.name], stock.Hash(sha256.Sum256(drawn.Seed[:])).String()),
		Entries:    make([]client.DrawEntry, s.inDraw),
	}
	for i, o := range s.entries[:s.inDraw] {
		d.Entries[i] = client.DrawEntry{
			ID: o.id.String(), Qty: o.qty, Score: o.score, Wave: o.wave.Name, Variant: o.variant.name, Result: client.EntryEntered,
		}
	}
	ranking, err := d.Ranking()
	ranked := make([]*replayedOrder, len(ranking))
	for i, entry := range ranking {
		id, _ := stock.ParseOrderID(entry.ID) // written above
		ranked[i] = s.orders[id]
	}
	return ranked, err
}

// announceable reports whether wave.opened is due for a wave.
func (s *replayedSKU) announceable(w *replayedWave) bool {
	spare := false
	for _, v := range s.variants {
		spare = spare || v.after.available > v.wanted
	}
	return w.Name != "" && !w.announced && s.now >= w.OpensAt && s.onSale() && spare
}

func (s *replayedSKU) announce(e *stock.Event) {
	w := s.waves[e.Wave]
	switch {
	case w == nil || w.Incentive != e.Incentive:
		s.violate("the SKU has no wave %q with the incentive %d", e.Wave, e.Incentive)
		return
	case w.announced:
		s.violate("wave %q was announced twice", w.Name)
	case !s.announceable(w):
		s.violate("wave %q was announced while it was not on sale, or no unit was left for it", w.Name)
	}
	w.announced = true
	s.replay.report.Waves++
}

// settled checks that no step is due.
func (s *replayedSKU) settled(now stock.Time) {
	s.now = max(s.now, now)
	switch winner := s.winner(); {
	case s.frozen:
	case s.drawDue() && s.spec.PublicSource == "":
		s.violate("the draw is missing")
	case winner != nil:
		s.violate("entry %s is next and its units are available, but it has not won", winner.id)
	case s.losing() && s.wanted > 0:
		s.violate("entry %s still waits after closes_at", s.worst().id)
	}
	for _, w := range s.spec.Waves.List() {
		if s.announceable(s.waves[w.Name]) {
			s.violate("wave %q was not announced", w.Name)
		}
	}
}
