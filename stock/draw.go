// This file has the draw of a ranked SKU, a commit-reveal scheme (Blum, "Coin Flipping by
// Telephone", 1981). The seed is fixed at creation, and only its hash is shown until the list of
// entries is final:
//
//	commitment = SHA-256(seed)
//	digest     = commitment, then SHA-256(digest + "id,qty,score,wave") per entry, in log order
//	key        = SHA-256(seed + digest + public value)
//	lot        = the first 8 bytes of SHA-256(key + id)
//
// Buyers recompute this with the program in docs/allocation.md, so it can never change.

package stock

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"math"
	"slices"
	"strconv"
	"strings"
)

// Limits of a draw.
const (
	// MaxWindowMS is one day.
	MaxWindowMS = 86_400_000
	// MaxPublicValueBytes applies to the public source too.
	MaxPublicValueBytes = 255
	// MaxDrawPage is the most entries that GetDraw returns.
	MaxDrawPage = 10_000
)

// Allocation is the rule that decides which orders get the stock.
type Allocation uint8

const (
	// AllocationFirstCome serves orders in log order. The default.
	AllocationFirstCome Allocation = iota
	// AllocationRaffle ranks the orders of the entry period at random.
	AllocationRaffle
	// AllocationScore ranks them by score, highest first, and at random within a score.
	AllocationScore
)

var allocationNames = [...]string{AllocationFirstCome: "first_come", AllocationRaffle: "raffle", AllocationScore: "score"}

// String returns the allocation's name in the API.
func (a Allocation) String() string { return nameOf(allocationNames[:], int(a), "Allocation") }

// ParseAllocation is the inverse of String.
func ParseAllocation(name string) (a Allocation, ok bool) {
	i := slices.Index(allocationNames[:], name)
	return Allocation(max(i, 0)), i >= 0
}

// Ranked reports whether the SKU has an entry period and a draw.
func (s *Spec) Ranked() bool { return s.Allocation != AllocationFirstCome }

func checkAllocation(s *Spec) string {
	switch {
	case !s.Ranked():
	case s.Allocation > AllocationScore:
		return "must be first_come, raffle or score"
	case s.Mode != ModeHold:
		return "requires mode hold"
	case s.LimitPerUser == 0:
		return "requires limit_per_user"
	case s.ClosesAt == 0:
		return "requires closes_at"
	case s.DrawAt == 0 && s.WindowMS == 0:
		return "requires draw_at or window_ms"
	}
	return ""
}

const needsRanks = "requires the allocation raffle or score"

// checkDrawAt does not compare with closes_at, because moving that before draw_at calls a draw off.
func checkDrawAt(s *Spec) string {
	switch {
	case s.DrawAt == 0:
	case !s.Ranked():
		return needsRanks
	case s.DrawAt <= s.OpensAt:
		return "must be after opens_at"
	}
	return ""
}

func checkWindow(s *Spec) string {
	switch {
	case s.WindowMS == 0:
	case !s.Ranked():
		return needsRanks
	case s.DrawAt != 0:
		return "is not allowed with draw_at; set only one of them"
	}
	return ""
}

func checkPublicSource(s *Spec) string {
	if s.PublicSource != "" && !s.Ranked() {
		return needsRanks
	}
	return CheckText(s.PublicSource, 0, MaxPublicValueBytes)
}

// checkNewDraw returns the refusal of a creation with a spec that has passed Check, or zero.
func checkNewDraw(s *Spec, seed Hash) Outcome {
	switch {
	case !s.Ranked():
	case s.DrawAt > s.ClosesAt:
		return invalid("draw_at", "must be at most closes_at")
	case seed == Hash{}:
		return invalid("allocation", "needs a seed from the node that has received the request")
	}
	return Outcome{}
}

// Hash is a SHA-256 hash, or a seed of the same size.
type Hash [sha256.Size]byte

// String returns the hash in lower-case hex.
func (h Hash) String() string { return hex.EncodeToString(h[:]) }

func hashOf(b []byte) Hash { return sha256.Sum256(b) }

// hash codes the zero Hash as nil.
func (c *Codec) hash(h *Hash) {
	if c.Nil(*h == Hash{}) {
		return
	}
	text := string(h[:])
	c.Text(&text, len(h))
	if c.decoding {
		copy(h[:], text)
		c.Check(len(text) == len(h) && *h != Hash{}, "invalid hash")
	}
}

// DrawState is the progress of a draw: entering -> sealed -> drawn, or called off before that.
type DrawState uint8

const (
	// DrawEntering means that the list of entries may still grow.
	DrawEntering DrawState = iota + 1
	// DrawSealed means that the list is final, and the draw awaits its public value.
	DrawSealed
	// DrawDrawn means that the ranking is fixed and the seed is public.
	DrawDrawn
	// DrawCalledOff means that the sale has closed before the draw. All entries lose.
	DrawCalledOff
)

var drawStateNames = [...]string{DrawEntering: "entering", DrawSealed: "sealed", DrawDrawn: "drawn", DrawCalledOff: "called_off"}

// String returns the state's name in the API.
func (s DrawState) String() string { return nameOf(drawStateNames[:], int(s), "DrawState") }

func (s DrawState) decided() bool { return s == DrawDrawn || s == DrawCalledOff }

// entering reports whether a new order is an entry of the draw. A clock that is behind log time
// does not reopen the period.
func (l *Ledger) entering(now Time) bool {
	a := l.allocation
	return a != nil && a.Draw == DrawEntering && (a.DrawAt == 0 || max(now, l.now) < a.DrawAt)
}

// mayGrant reports whether all entries have their ranks. A SKU without a draw needs none.
func (a *allocation) mayGrant() bool {
	return a.Draw == 0 || a.Draw == DrawDrawn && a.Ranked == a.LastEntry
}

// addToDraw extends the digest. The first entry starts the window.
func (l *Ledger) addToDraw(counter uint64, r *row) {
	a := l.allocation
	if a.DrawAt == 0 {
		a.DrawAt = min(l.now.Add(int64(l.spec.WindowMS)), l.spec.ClosesAt)
	}
	var buf [128]byte
	b := l.idOf(counter, r).Append(append(buf[:0], a.Digest[:]...))
	b = strconv.AppendInt(append(b, ','), r.qty, 10)
	b = strconv.AppendInt(append(b, ','), int64(r.entry.score), 10)
	b = append(append(b, ','), a.wave(r.entry.wave).Name...)
	a.Digest, a.LastEntry = hashOf(b), counter
}

// dueDrawStep is the part of dueStep for the draw.
func (l *Ledger) dueDrawStep(now Time) func(*Ledger) {
	a := l.allocation
	scheduled := a.DrawAt != 0 && a.DrawAt <= l.spec.ClosesAt
	switch {
	case a.Draw == DrawEntering && scheduled && now >= a.DrawAt:
		return (*Ledger).seal
	case a.Draw == DrawSealed && l.spec.PublicSource == "":
		return (*Ledger).draw
	case a.Draw == DrawEntering && l.closed(now), a.Draw == DrawSealed && l.closed(now):
		return (*Ledger).callOff
	case a.Draw.decided() && a.Ranked < a.LastEntry:
		return (*Ledger).rankNext
	}
	return nil
}

func (l *Ledger) seal() {
	l.allocation.Draw = DrawSealed
	l.touch()
}

func (l *Ledger) callOff() {
	l.allocation.Draw = DrawCalledOff
	l.touch()
}

// draw fixes the ranking and reveals the seed.
func (l *Ledger) draw() {
	l.allocation.Draw = DrawDrawn
	l.allocation.deriveKey()
	l.touch()
	l.recordDrawn(l.allocation)
}

func (a *allocation) deriveKey() {
	if a.Draw == DrawDrawn {
		a.key = hashOf(slices.Concat(a.Seed[:], a.Digest[:], []byte(a.PublicValue)))
	}
}

// rankNext examines one row of the draw.
func (l *Ledger) rankNext() {
	a := l.allocation
	a.Ranked++
	if r := l.rows.numbers(a.Ranked - 1); r.state == StateEntered {
		l.rankIfDue(a.Ranked, &r)
	}
	if a.Ranked == a.LastEntry {
		l.version = l.index // The availability may have changed.
	}
}

// rankOf returns the rank of an entry. After a draw was called off, the entries keep log order,
// because the order of their losses would otherwise depend on the secret seed.
func (l *Ledger) rankOf(counter uint64, r *row) rank {
	a := l.allocation
	if counter > a.LastEntry || a.Draw != DrawDrawn {
		return waitlistRank(counter)
	}
	var buf [sha256.Size + MaxOrderIDChars]byte
	lot := hashOf(l.idOf(counter, r).Append(append(buf[:0], a.key[:]...)))
	return rank{score: r.entry.score, lot: binary.BigEndian.Uint64(lot[:]), counter: uint32(counter)}
}

// Draw is what a shop may publish about a draw.
type Draw struct {
	State      DrawState
	Commitment Hash
	// DrawAt is 0 until the first entry has started a window.
	DrawAt       Time
	PublicSource string
	// Digest and Entries are zero in DrawEntering.
	Digest  Hash
	Entries []DrawEntry
	// Next is GetDraw.After for the next page, or 0 on the last page.
	Next uint64
	// Seed and PublicValue are zero except in DrawDrawn.
	Seed        Hash
	PublicValue string
}

// DrawEntry is an order from the entry period. Qty is the quantity that was placed.
type DrawEntry struct {
	ID     OrderID
	Qty    int64
	Score  int32
	Wave   string
	Result EntryResult
}

// EntryResult is what has become of an entry.
type EntryResult uint8

// The results. A winner stays ResultWon, whatever has followed.
const (
	ResultEntered EntryResult = iota + 1
	ResultWon
	ResultLost
	ResultCancelled
)

var entryResultNames = [...]string{ResultEntered: "entered", ResultWon: "won", ResultLost: "lost", ResultCancelled: "cancelled"}

// String returns the result's name in the API.
func (r EntryResult) String() string { return nameOf(entryResultNames[:], int(r), "EntryResult") }

func (r *row) result() EntryResult {
	switch {
	case r.entry.won != 0:
		return ResultWon
	case r.state == StateEntered:
		return ResultEntered
	case r.state == StateLost:
		return ResultLost
	}
	return ResultCancelled
}

func (c *Codec) draw(d *Draw) {
	c.Array(9)
	Uint(c, &d.State, DrawCalledOff)
	c.hash(&d.Commitment)
	c.Time(&d.DrawAt)
	c.Text(&d.PublicSource, MaxPublicValueBytes)
	c.hash(&d.Digest)
	for i := range Slice(c, &d.Entries, MaxDrawPage) {
		e := &d.Entries[i]
		c.Array(5)
		c.orderID(&e.ID)
		c.Int(&e.Qty)
		c.int32(&e.Score)
		c.Text(&e.Wave, MaxWaveNameBytes)
		Uint(c, &e.Result, ResultCancelled)
	}
	Uint(c, &d.Next, math.MaxUint64)
	c.hash(&d.Seed)
	c.Text(&d.PublicValue, MaxPublicValueBytes)
}

// viewDraw is the only way for the seed to leave the ledger, besides snapshots and EventDrawn.
func (l *Ledger) viewDraw() *Draw {
	a := l.allocation
	d := &Draw{State: a.Draw, Commitment: a.commitment, DrawAt: a.DrawAt, PublicSource: l.spec.PublicSource}
	if a.Draw != DrawEntering {
		d.Digest = a.Digest
	}
	if a.Draw == DrawDrawn {
		d.Seed, d.PublicValue = a.Seed, a.PublicValue
	}
	return d
}

func refuseDraw(reason string) Outcome { return refuseWith(InvalidState, Detail{Reason: reason}) }

const hasNoDraw = "The SKU has no draw, because its allocation is first_come."

// GetDraw reads the draw of a SKU, with up to Limit of its entries in log order.
type GetDraw struct {
	SKU string
	// After is 0, or Draw.Next of the previous page.
	After uint64
	Limit int
}

// Kind implements [Request].
func (*GetDraw) Kind() Kind { return kindGetDraw }

// Target implements [Request].
func (q *GetDraw) Target() Target { return skuTarget(q.SKU) }

func (q *GetDraw) fields(codec *Codec) {
	codec.kind(kindGetDraw, 3)
	codec.skuName(&q.SKU)
	Uint(codec, &q.After, math.MaxUint64)
	Uint(codec, &q.Limit, MaxDrawPage)
}

// maxDrawEntryBytes exceeds the size of a DrawEntry, in memory and between nodes.
const maxDrawEntryBytes = 96

func (q *GetDraw) maxPageBytes() int { return q.Limit * maxDrawEntryBytes }

// answer skips fences, so a page may be short although more entries follow.
func (q *GetDraw) answer(_ *Admission, l *Ledger, _ Time, _ *Flight) (Action, Outcome) {
	a := l.allocation
	switch {
	case !l.spec.Ranked():
		return Reply, refuseDraw(hasNoDraw)
	case a.Evicted:
		return Reply, refuse(DrawExpired)
	}
	d := l.viewDraw()
	if a.Draw == DrawEntering || q.Limit == 0 || q.After >= a.LastEntry {
		return Reply, Outcome{Code: OK, Draw: d}
	}
	last := min(a.LastEntry, q.After+uint64(q.Limit)+MaxExamined)
	d.Entries = make([]DrawEntry, 0, min(q.Limit, int(last-q.After)))
	counter := q.After
	for counter < last && len(d.Entries) < q.Limit {
		counter++
		if r := l.rows.numbers(counter - 1); r.isOrder() {
			qty, _ := r.asPlaced()
			d.Entries = append(d.Entries, DrawEntry{l.idOf(counter, &r), qty, r.entry.score, a.wave(r.entry.wave).Name, r.result()})
		}
	}
	if counter < a.LastEntry {
		d.Next = counter
	}
	return Reply, Outcome{Code: OK, Draw: d}
}

// SubmitDraw gives a draw the value of its Spec.PublicSource, which completes it. A success has
// Outcome.Draw without entries, also if the value is repeated.
type SubmitDraw struct {
	Meta
	SKU         string
	PublicValue string
}

// Kind implements [Request].
func (*SubmitDraw) Kind() Kind { return KindSubmitDraw }

// Target implements [Request].
func (c *SubmitDraw) Target() Target { return skuTarget(c.SKU) }

func (c *SubmitDraw) fields(codec *Codec) {
	codec.keyed(KindSubmitDraw, &c.Meta, 2)
	codec.skuName(&c.SKU)
	codec.Text(&c.PublicValue, MaxPublicValueBytes)
}

func (c *SubmitDraw) apply(l *Ledger) Outcome {
	a := l.allocation
	switch {
	case c.PublicValue == "":
		return invalid("public_value", "must not be empty")
	case !l.spec.Ranked():
		return refuseDraw(hasNoDraw)
	case l.spec.PublicSource == "":
		return refuseDraw("The draw needs no public value, because the SKU has no public_source.")
	case a.Draw == DrawDrawn && a.PublicValue == c.PublicValue:
		return Outcome{Code: OK, Draw: l.viewDraw()}
	case a.Draw == DrawDrawn:
		return refuseDraw("The draw has used another public value, and is final.")
	case l.broken:
		return refuse(Frozen)
	case c.late(l.now):
		return refuse(DeadlineExceeded)
	case a.Draw == DrawCalledOff || l.closed(l.now):
		return refuseDraw("The sale has closed without a public value, so the draw is called off.")
	case l.entering(l.now):
		return refuseDraw("The entry period has not ended. Submit the value from draw_at on.")
	}
	a.PublicValue = strings.Clone(c.PublicValue)
	l.draw()
	return Outcome{Code: OK, Draw: l.viewDraw()}
}
