// This file has the life of an entry: an order that has a rank and takes no stock until it wins.
//
//	entered -> held | cancelled | lost
//
// An order becomes an entry in the entry period of a ranked SKU (draw.go), or if it requests the
// waitlist and would be refused for stock. Rule R39 decides which entry wins next (winner).
// Wins and losses are steps of Expire, so that the work of one apply is bounded (R3).

package ledger

import (
	"math"
	"slices"

	"holdfast/stock"
	"holdfast/stock/internal/deadline"
	"holdfast/stock/internal/ranking"
	"holdfast/stock/internal/statehash"
)

// rowEntry is Entry as a row stores it. It is zero for a plain order.
type rowEntry struct {
	won   stock.Time
	score int32
	// wave is the position in Spec.Waves plus 1, or 0.
	wave uint8
	// entered is set if the order was placed as an entry.
	entered bool
}

func codeRowEntry(c *stock.Codec, e *rowEntry) {
	if c.Nil(*e == rowEntry{}) {
		return
	}
	c.Array(4)
	c.Time(&e.won)
	c.Int32(&e.score)
	stock.Uint(c, &e.wave, stock.MaxWaves)
	c.Bool(&e.entered)
	c.Check(*e != rowEntry{}, "empty entry")
}

// entryAsPlaced returns Order.Entry of the first response, or nil.
func (l *Ledger) entryAsPlaced(r *row) *stock.Entry {
	scored := l.spec.Allocation == stock.AllocationScore
	if r.entry == (rowEntry{}) && !scored {
		return nil
	}
	w := l.allocation.wave(r.entry.wave)
	return &stock.Entry{Score: r.entry.score, Scored: scored, Wave: w.Name, Incentive: w.Incentive}
}

// holdStart returns the time from which Spec.MaxHoldMS counts.
func (r *row) holdStart() stock.Time { return max(r.created, r.entry.won) }

// allocation is the state of a SKU with ranks, waves or a waitlist. Other SKUs have none.
type allocation struct {
	allocationState

	// The remaining fields are derived from that state, the spec and the rows.

	// waves all have their OpensAt.
	waves      []stock.Wave
	commitment stock.Hash
	// key ranks the entries of a finished draw.
	key stock.Hash
	// entries counts the orders in StateEntered, and units is the sum of their quantities.
	entries, units int64
	// ranking has each such order, except those with Ranked < counter <= LastEntry. A SKU with
	// variants has them in variantTable.index instead.
	ranking ranking.Ranking
	// erased has each such order whose user was erased, by counter. It may hold stale items.
	erased deadline.Queue
}

// allocationState is the part of an allocation that is in snapshots and in the state hash. A SKU
// that has only a waitlist uses only FrozenAt and ExtendedTo.
type allocationState struct {
	// Draw is 0 unless the SKU is ranked.
	Draw stock.DrawState
	// Digest is a hash chain over the commitment and the entries of the draw.
	Seed, Digest stock.Hash
	// DrawAt is 0 until the first entry has started a window.
	DrawAt      stock.Time
	PublicValue string
	// All orders up to the counter LastEntry are entries of the draw. The steps after the draw have
	// ranked those up to Ranked.
	// Invariant: Ranked <= LastEntry.
	LastEntry, Ranked uint64
	// Evicted is set once an entry of the draw has left memory.
	Evicted bool
	// Taken has the held and sold units of each wave. Announced has a bit for each wave.
	Taken     [stock.MaxWaves]int64
	Announced uint8
	// FrozenAt is the start of a freeze in which entries wait, or 0. ExtendedTo is 0 unless a
	// freeze has moved the end of the entries; see draw_freeze.go.
	FrozenAt, ExtendedTo stock.Time
}

func hashAllocation(d *statehash.Digest, s *allocationState) {
	d.Texts(string(s.Seed[:]), string(s.Digest[:]), s.PublicValue)
	d.Words(uint64(s.Draw), uint64(s.DrawAt), s.LastEntry, s.Ranked, bit(s.Evicted), uint64(s.Announced))
	d.Ints(s.Taken[:]...)
	d.Ints(int64(s.FrozenAt), int64(s.ExtendedTo))
}

// startAllocation is called when a SKU is created. Only a ranked SKU uses the seed.
func (l *Ledger) startAllocation(seed stock.Hash) {
	var s allocationState
	if l.spec.Ranked() {
		s = allocationState{Draw: stock.DrawEntering, Seed: seed, Digest: hashOf(seed[:]), DrawAt: l.spec.DrawAt}
	}
	if l.spec.Allocates() {
		l.setAllocation(&s)
	}
}

func (l *Ledger) setAllocation(s *allocationState) {
	a := &allocation{allocationState: *s, waves: l.spec.Waves.From(l.createdAt)}
	if a.Draw != 0 {
		a.commitment = hashOf(a.Seed[:])
	}
	a.deriveKey()
	l.allocation = a
}

// storedAllocation returns the state for snapshot and hash, or nil.
func (l *Ledger) storedAllocation() *allocationState {
	a := l.allocation
	if a == nil || !a.needsStoring(&l.spec) {
		return nil
	}
	return &a.allocationState
}

func (s *allocationState) needsStoring(spec *stock.Spec) bool {
	return spec.Allocates() || s.FrozenAt != 0 || s.ExtendedTo != 0
}

// countEntry is the part of countRow for an order in StateEntered.
func (l *Ledger) countEntry(r *row, n int64) {
	if l.allocation == nil {
		l.allocation = new(allocation)
	}
	l.allocation.entries += n
	l.allocation.units += n * r.qty
	if r.variant != 0 {
		l.variants.index.Want(uint32(r.variant), n*r.qty)
	}
}

// Entries returns the number of orders in StateEntered.
func (l *Ledger) Entries() int64 {
	if l.allocation == nil {
		return 0
	}
	return l.allocation.entries
}

// closed reports whether the sale has ended at a time.
func (l *Ledger) closed(now stock.Time) bool { return l.spec.ClosesAt != 0 && now >= l.spec.ClosesAt }

// checkEntrants returns the refusal of a new spec that would break what entrants rely on, or zero.
func (l *Ledger) checkEntrants(next *stock.Spec, now stock.Time) stock.Outcome {
	if !l.spec.Ranked() && l.Entries() == 0 {
		return stock.Outcome{}
	}
	// A lost change may have moved closes_at in time.
	if l.recovering() && l.allocation.Draw != stock.DrawCalledOff {
		now = l.recovery.Since
	}
	moved := next.ClosesAt != 0 && next.ClosesAt != l.spec.ClosesAt
	if moved && l.closed(now) {
		return invalid("closes_at", "has passed by the cluster's clock, and is final on a SKU that is ranked or has entries")
	}
	if e := next.Features().Conflict(stock.FeatureEntrants); e != nil {
		return e.Refusal()
	}
	return stock.Outcome{}
}

// enter follows the storing of a new entry.
func (l *Ledger) enter(counter uint64, r *row) {
	l.transitions().Entered++
	if r.variant != 0 { // A cart may have prepared the last units, which had no event.
		l.reportVariant(r.variant)
	}
	if l.entering(l.now) {
		l.addToDraw(counter, r)
	}
	l.rankIfDue(counter, r)
}

// rankIfDue adds an entry to the ranking, unless a later step of the draw will do that.
func (l *Ledger) rankIfDue(counter uint64, r *row) {
	switch a := l.allocation; {
	case !a.isRanked(counter):
	case l.hasVariants():
		l.variants.index.Add(uint32(r.variant), classOf(r), l.rankOf(counter, r))
	default:
		a.ranking.Add(classOf(r), l.rankOf(counter, r))
	}
}

// unrank must be called when an order leaves StateEntered.
func (l *Ledger) unrank(counter uint64, r *row) {
	if l.allocation.isRanked(counter) {
		l.removeRank(r, l.rankOf(counter, r))
	}
}

func (l *Ledger) removeRank(r *row, rank ranking.Rank) {
	if l.hasVariants() {
		l.variants.index.Remove(uint32(r.variant), classOf(r), rank)
	} else {
		l.allocation.ranking.Remove(classOf(r), rank)
	}
}

func (a *allocation) isRanked(counter uint64) bool {
	return counter <= a.Ranked || counter > a.LastEntry
}

// nextEntry returns a variant's best-ranked entry that has at most the given units and fits into
// the cap of its wave (R39).
func (l *Ledger) nextEntry(v variant, units int64) (c ranking.Class, best ranking.Rank, found bool) {
	a := l.allocation
	entries := &a.ranking
	if v != 0 {
		entries = l.variants.index.Of(uint32(v))
	}
	return entries.First(func(c ranking.Class) bool { return c.Qty <= units && a.fits(c) })
}

func (a *allocation) fits(c ranking.Class) bool { return a.fitsWave(c.Wave, c.Qty) }

// entriesGoFirst reports whether the available units of a variant are kept for entries (R39).
func (l *Ledger) entriesGoFirst(v variant) bool {
	a := l.allocation
	if a == nil {
		return false
	}
	b := l.balanceOf(v)
	_, _, found := l.nextEntry(v, b.Takeable()+b.Held())
	return found || !a.mayGrant()
}

// allUnitsKept reports whether entriesGoFirst for every variant that has available units.
func (l *Ledger) allUnitsKept() bool {
	if a := l.allocation; l.hasVariants() && a.mayGrant() {
		return !l.variants.index.AnyFree(a.fits)
	}
	return l.entriesGoFirst(0)
}

// winner returns the entry that wins at a time, if there is one. While the sale is open, smaller
// entries wait behind the next entry, because a hold may still give it the units that it lacks.
// With variants, the index returns the best entry that this rule selects in any of them.
func (l *Ledger) winner(now stock.Time) (best ranking.Rank, found bool) {
	a := l.allocation
	if l.frozen || l.balance.Takeable() == 0 || !a.mayGrant() {
		return best, false
	}
	if l.hasVariants() {
		return l.variants.index.Winner(a.fits, l.entriesEnded(now))
	}
	units := l.balance.Takeable()
	if !l.entriesEnded(now) {
		units += l.balance.Held()
	}
	c, best, found := l.nextEntry(0, units)
	return best, found && c.Qty <= l.balance.Takeable()
}

// dueStep returns the next step of the allocation at a time, or nil. It changes nothing.
func (l *Ledger) dueStep(now stock.Time) func(*Ledger) {
	a := l.allocation
	if a == nil || l.broken || l.Deleted() {
		return nil
	}
	if _, found := l.nextErased(); found {
		return (*Ledger).cancelErased
	}
	if step := l.dueDrawStep(now); step != nil {
		return step
	}
	if _, found := l.winner(now); found {
		return (*Ledger).grant
	}
	if l.waveToAnnounce(now) != 0 {
		return (*Ledger).announceWave
	}
	if a.entries > 0 && l.entriesEnded(now) {
		return (*Ledger).lose
	}
	return nil
}

// NextStep returns when Expire next has a step of the allocation to take, unless another command
// changes the SKU before.
func (l *Ledger) NextStep() (stock.Time, bool) {
	a := l.allocation
	if a == nil {
		return 0, false
	}
	if l.dueStep(l.now) != nil {
		return l.now, true
	}
	const never = stock.Time(math.MaxInt64)
	next := never
	try := func(at stock.Time) {
		if l.now < at && at < next && l.dueStep(at) != nil {
			next = at
		}
	}
	try(l.spec.OpensAt)
	try(a.DrawAt)
	for i := range a.waves {
		try(a.waves[i].OpensAt)
	}
	try(l.spec.ClosesAt)
	try(a.ExtendedTo)
	if next == never {
		return 0, false
	}
	return next, true
}

func (l *Ledger) grant() {
	best, _ := l.winner(l.now)
	r := l.rows.numbers(uint64(best.Counter) - 1)
	l.removeRank(&r, best)
	l.win(uint64(best.Counter))
}

// win starts the hold of an entry that has left the ranking (R7).
func (l *Ledger) win(counter uint64) {
	r := l.find(counter)
	l.edit(counter, &r)
	r.state = stock.StateHeld
	r.entry.won = l.now
	r.expires = l.now.Add(l.spec.HoldTTLMS)
	l.move(r.holder(), r.qty, stageEntered, stageHeld)
	l.transitions().Won++
	l.save(counter, &r)
	l.due.Push(deadline.Item{At: r.expires, Counter: counter})
	l.recordOrder(stock.EventHeld, counter, &r)
}

// lose ends the worst entry. Units that are released between two commands then still go to the
// best entries.
func (l *Ledger) lose() {
	worst := l.worstEntry()
	counter := uint64(worst.Counter)
	r := l.find(counter)
	l.removeRank(&r, worst)
	l.edit(counter, &r)
	l.release(&r, stock.StateLost, l.now)
	l.transitions().Lost++
	l.save(counter, &r)
	l.recordOrder(stock.EventLost, counter, &r)
}

func (l *Ledger) worstEntry() ranking.Rank {
	if l.hasVariants() {
		return l.variants.index.Last()
	}
	return l.allocation.ranking.Last()
}

func classOf(r *row) ranking.Class { return ranking.Class{Wave: r.entry.wave, Qty: r.qty} }

// allWaves, wave, waveNumber and fitsWave accept a nil allocation.
func (a *allocation) allWaves() []stock.Wave {
	if a == nil {
		return nil
	}
	return a.waves
}

// noWave must stay zero. It is always open and has no cap.
var noWave stock.Wave

// wave returns the wave with a number, which starts at 1, or noWave for 0.
func (a *allocation) wave(number uint8) *stock.Wave {
	if number == 0 {
		return &noWave
	}
	return &a.waves[number-1]
}

// waveNumber returns 0 if no wave has the name.
func (a *allocation) waveNumber(name string) uint8 {
	return uint8(1 + slices.IndexFunc(a.allWaves(), func(w stock.Wave) bool { return w.Name == name }))
}

// fitsWave reports whether the wave's cap allows more units.
func (a *allocation) fitsWave(number uint8, units int64) bool {
	limit := a.wave(number).Cap
	return limit == 0 || units <= limit-a.Taken[number-1]
}

// firstOpening returns the time before which the SKU refuses every order, or 0.
func (l *Ledger) firstOpening() stock.Time {
	waves := l.allocation.allWaves()
	if len(waves) == 0 {
		return l.spec.OpensAt
	}
	first := waves[0].OpensAt
	for _, w := range waves {
		first = min(first, w.OpensAt)
	}
	if first <= l.createdAt {
		return l.spec.OpensAt
	}
	return max(first, l.spec.OpensAt)
}

// waveToAnnounce returns the number of a wave whose event is due at a time, or 0. While the entries
// could take all available units, no further buyers are needed, and no higher incentive.
func (l *Ledger) waveToAnnounce(now stock.Time) uint8 {
	a := l.allocation
	if l.frozen || now < l.spec.OpensAt || l.closed(now) || !l.hasSpareUnits() {
		return 0
	}
	for i := range a.waves {
		if a.Announced&(1<<i) == 0 && now >= a.waves[i].OpensAt {
			return uint8(i + 1)
		}
	}
	return 0
}

// hasSpareUnits reports whether a variant has more available units than its entries want.
func (l *Ledger) hasSpareUnits() bool {
	if l.hasVariants() {
		return l.variants.index.HasSpareUnits()
	}
	return l.balance.Takeable() > l.allocation.units
}

func (l *Ledger) announceWave() {
	number := l.waveToAnnounce(l.now)
	l.allocation.Announced |= 1 << (number - 1)
	l.recordWaveOpened(l.allocation.wave(number))
}
