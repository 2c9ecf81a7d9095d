// This file has the draw of a ranked SKU, a commit-reveal scheme (Blum, "Coin Flipping by
// Telephone", 1981). The seed is fixed at creation, and only its hash is shown until the list of
// entries is final:
//
//	commitment = SHA-256(seed)
//	digest     = commitment, then SHA-256(digest + "id,qty,score,wave,variant") for each entry
//	key        = SHA-256(seed + digest + public value)
//	lot        = the first 8 bytes of SHA-256(key + id)
//
// The entries are in log order. A missing wave or variant is an empty text after its comma.
// Buyers recompute this with the program in docs/guides/allocation.md, so it can never change.

package ledger

import (
	"crypto/sha256"
	"encoding/binary"
	"math"
	"slices"
	"strconv"
	"strings"

	"holdfast/stock"
	"holdfast/stock/internal/ranking"
)

// maxDrawAgeMS is how far a new SKU's draw_at may be behind log time, which allows for the
// caller's clock and retries. After draw_at the fastest request wins, and no patch can move it.
const maxDrawAgeMS = 60_000

// checkNewDraw returns the refusal of a creation with a spec that has passed Check, or zero.
func checkNewDraw(s *stock.Spec, seed stock.Hash, now stock.Time) stock.Outcome {
	switch {
	case !s.Ranked():
	case s.DrawAt > s.ClosesAt:
		return invalid("draw_at", "must be at most closes_at")
	case s.DrawAt != 0 && s.DrawAt.Add(maxDrawAgeMS) < now:
		return invalid("draw_at", "has passed, so the SKU would sell without a draw; check its date and time zone")
	case seed == stock.Hash{}:
		return invalid("allocation", "needs a seed from the node that has received the request")
	}
	return stock.Outcome{}
}

func hashOf(b []byte) stock.Hash { return sha256.Sum256(b) }

// SeedAtRisk reports whether a restored SKU could accept entries after the old cluster has revealed
// its seed. That is so if its window has not started. Any other entry period ends at the same time
// in both clusters, so it keeps the commitment that its entrants have seen.
func (l *Ledger) SeedAtRisk() bool {
	a := l.allocation
	return a != nil && a.Draw == stock.DrawEntering && a.DrawAt == 0 && !l.Deleted() && !l.broken
}

// renewSeed replaces a seed that is at risk. The draw has no entries, so it can start again. The
// hash keeps one SKU's draw from revealing the seeds of the others.
func (l *Ledger) renewSeed(secret stock.Hash) {
	if !l.SeedAtRisk() {
		return
	}
	a := l.allocation
	a.Seed = hashOf(slices.Concat(secret[:], a.Seed[:]))
	a.commitment = hashOf(a.Seed[:])
	a.Digest = a.commitment
	l.touch()
	l.recordSKU(stock.EventUpdated, skuChange{changed: []string{"commitment"}})
}

// entering reports whether a new order is an entry of the draw. A clock that is behind log time
// does not reopen the period.
func (l *Ledger) entering(now stock.Time) bool {
	a := l.allocation
	return a != nil && a.Draw == stock.DrawEntering && (a.DrawAt == 0 || max(now, l.now) < a.DrawAt)
}

// mayGrant reports whether all entries have their ranks. A SKU without a draw needs none.
func (a *allocation) mayGrant() bool {
	if a.Draw == 0 {
		return true
	}
	return a.Draw == stock.DrawDrawn && a.Ranked == a.LastEntry
}

// addToDraw extends the digest. The first entry starts the window.
func (l *Ledger) addToDraw(counter uint64, r *row) {
	a := l.allocation
	if a.DrawAt == 0 {
		a.DrawAt = min(l.now.Add(int64(l.spec.WindowMS)), l.spec.ClosesAt)
	}
	var buf [128 + stock.MaxNameBytes]byte
	b := l.idOf(counter, r).Append(append(buf[:0], a.Digest[:]...))
	b = strconv.AppendInt(append(b, ','), r.qty, 10)
	b = strconv.AppendInt(append(b, ','), int64(r.entry.score), 10)
	b = append(append(b, ','), a.wave(r.entry.wave).Name...)
	b = append(append(b, ','), l.variantName(r.variant)...)
	a.Digest = hashOf(b)
	a.LastEntry = counter
}

// drawScheduled reports whether the entry period ends within the sale.
func (l *Ledger) drawScheduled() bool {
	return l.allocation.DrawAt != 0 && l.allocation.DrawAt <= l.spec.ClosesAt
}

// tooLateToDraw reports whether a draw that still waits at a time is called off.
func (l *Ledger) tooLateToDraw(now stock.Time) bool {
	if l.drawScheduled() {
		return l.entriesEnded(now)
	}
	return l.closed(now)
}

// dueDrawStep is the part of dueStep for the draw. A draw is final, so it waits for the end of a
// freeze. With a public source it is sealed on time, because the shop must publish the digest
// before the value exists.
func (l *Ledger) dueDrawStep(now stock.Time) func(*Ledger) {
	a := l.allocation
	waits := l.frozen && l.spec.PublicSource == ""
	undecided := a.Draw == stock.DrawEntering || a.Draw == stock.DrawSealed
	switch {
	case a.Draw == stock.DrawEntering && l.drawScheduled() && now >= a.DrawAt && !waits:
		return (*Ledger).seal
	case a.Draw == stock.DrawSealed && l.spec.PublicSource == "":
		return (*Ledger).draw
	case undecided && l.tooLateToDraw(now):
		return (*Ledger).callOff
	case a.Draw.Decided() && a.Ranked < a.LastEntry:
		return (*Ledger).rankNext
	}
	return nil
}

func (l *Ledger) seal() {
	l.allocation.Draw = stock.DrawSealed
	l.touch()
}

func (l *Ledger) callOff() {
	l.allocation.Draw = stock.DrawCalledOff
	l.touch()
}

// draw fixes the ranking and reveals the seed.
func (l *Ledger) draw() {
	l.allocation.Draw = stock.DrawDrawn
	l.allocation.deriveKey()
	l.touch()
	l.recordDrawn(l.allocation)
}

func (a *allocation) deriveKey() {
	if a.Draw == stock.DrawDrawn {
		a.key = hashOf(slices.Concat(a.Seed[:], a.Digest[:], []byte(a.PublicValue)))
	}
}

// rankNext examines one row of the draw.
func (l *Ledger) rankNext() {
	a := l.allocation
	a.Ranked++
	if r := l.rows.numbers(a.Ranked - 1); r.state == stock.StateEntered {
		l.rankIfDue(a.Ranked, &r)
	}
	if a.Ranked == a.LastEntry {
		l.touch() // The availability may have changed.
	}
}

// rankOf returns the rank of an entry. After a draw was called off, the entries keep log order,
// because the order of their losses would otherwise depend on the secret seed.
func (l *Ledger) rankOf(counter uint64, r *row) ranking.Rank {
	a := l.allocation
	if counter > a.LastEntry || a.Draw != stock.DrawDrawn {
		return ranking.WaitlistRank(counter)
	}
	var buf [sha256.Size + stock.MaxOrderIDChars]byte
	lot := hashOf(l.idOf(counter, r).Append(append(buf[:0], a.key[:]...)))
	return ranking.Rank{Score: r.entry.score, Lot: binary.BigEndian.Uint64(lot[:]), Counter: uint32(counter)}
}

func (r *row) result() stock.EntryResult {
	switch {
	case r.entry.won != 0:
		return stock.ResultWon
	case r.state == stock.StateEntered:
		return stock.ResultEntered
	case r.state == stock.StateLost:
		return stock.ResultLost
	}
	return stock.ResultCancelled
}

// viewDraw is the only way for the seed to leave the ledger, besides snapshots and EventDrawn.
func (l *Ledger) viewDraw() *stock.Draw {
	a := l.allocation
	d := &stock.Draw{State: a.Draw, Commitment: a.commitment, DrawAt: a.DrawAt, PublicSource: l.spec.PublicSource}
	if a.Draw != stock.DrawEntering {
		d.Digest = a.Digest
	}
	if a.Draw == stock.DrawDrawn {
		d.Seed = a.Seed
		d.PublicValue = a.PublicValue
	}
	return d
}

func refuseDraw(reason string) stock.Outcome {
	return refuseWith(stock.InvalidState, stock.Detail{Reason: reason})
}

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

func (q *GetDraw) fields(codec *stock.Codec) {
	codeKind(codec, kindGetDraw, 3)
	codec.SKUName(&q.SKU)
	stock.Uint(codec, &q.After, math.MaxUint64)
	stock.Uint(codec, &q.Limit, stock.MaxDrawPage)
}

// maxDrawEntryBytes exceeds the size of a DrawEntry, in memory and between nodes.
const maxDrawEntryBytes = 96 + stock.MaxNameBytes

func (q *GetDraw) maxPageBytes() int { return q.Limit * maxDrawEntryBytes }

// answer skips fences, so a page may be short although more entries follow.
func (q *GetDraw) answer(_ *Admission, l *Ledger, _ stock.Time, _ *Flight) (Action, stock.Outcome) {
	a := l.allocation
	switch {
	case !l.spec.Ranked():
		return Reply, refuseDraw(hasNoDraw)
	case a.Evicted:
		return Reply, refuse(stock.DrawExpired)
	}
	d := l.viewDraw()
	if a.Draw == stock.DrawEntering || q.Limit == 0 || q.After >= a.LastEntry {
		return Reply, stock.Outcome{Code: stock.OK, Draw: d}
	}
	last := min(a.LastEntry, q.After+uint64(q.Limit)+stock.MaxExamined)
	d.Entries = make([]stock.DrawEntry, 0, min(q.Limit, int(last-q.After)))
	counter := q.After
	for counter < last && len(d.Entries) < q.Limit {
		counter++
		if r := l.rows.numbers(counter - 1); r.isOrder() {
			qty, _ := r.asPlaced()
			d.Entries = append(d.Entries, stock.DrawEntry{
				ID: l.idOf(counter, &r), Qty: qty, Score: r.entry.score, Wave: a.wave(r.entry.wave).Name,
				Variant: l.variantName(r.variant), Result: r.result(),
			})
		}
	}
	if counter < a.LastEntry {
		d.Next = counter
	}
	return Reply, stock.Outcome{Code: stock.OK, Draw: d}
}

// SubmitDraw gives a draw the value of its Spec.PublicSource, which completes it. A success has
// Outcome.Draw without entries, also if the value is repeated.
type SubmitDraw struct {
	Meta
	SKU         string
	PublicValue string
	IfID        stock.SKUID // if not zero, the SKU must have this ID
}

// Kind implements [Request].
func (*SubmitDraw) Kind() Kind { return KindSubmitDraw }

// Target implements [Request].
func (c *SubmitDraw) Target() Target { return skuTarget(c.SKU) }

func (c *SubmitDraw) fields(codec *stock.Codec) {
	codeKeyed(codec, KindSubmitDraw, &c.Meta, 3)
	codec.SKUName(&c.SKU)
	codec.Text(&c.PublicValue, stock.MaxPublicValueBytes)
	stock.Uint(codec, &c.IfID, math.MaxUint64)
}

// apply returns no draw, because a snapshot stores none with an outcome. See Ledger.withDraw.
func (c *SubmitDraw) apply(l *Ledger) stock.Outcome {
	a := l.allocation
	switch {
	case c.PublicValue == "":
		return invalid("public_value", "must not be empty")
	case !l.spec.Ranked():
		return refuseDraw(hasNoDraw)
	case l.spec.PublicSource == "":
		return refuseDraw("The draw needs no public value, because the SKU has no public_source.")
	case a.Draw == stock.DrawDrawn && a.PublicValue == c.PublicValue:
		return stock.Outcome{Code: stock.OK}
	case a.Draw == stock.DrawDrawn:
		return refuseDraw("The draw has used another public value, and is final.")
	case l.broken:
		return refuse(stock.Frozen)
	case a.Draw == stock.DrawCalledOff || l.tooLateToDraw(l.now):
		return refuseDraw("The sale has closed without a public value, so the draw is called off.")
	case l.entering(l.now):
		return refuseDraw("The entry period has not ended. Submit the value from draw_at on.")
	}
	a.PublicValue = strings.Clone(c.PublicValue)
	l.draw()
	return stock.Outcome{Code: stock.OK}
}

// withDraw adds the draw to the outcome of a successful SubmitDraw.
func (l *Ledger) withDraw(c Command, out stock.Outcome) stock.Outcome {
	submit, ok := c.(*SubmitDraw)
	if !ok || out.Code != stock.OK {
		return out
	}
	if l.allocation == nil || l.allocation.PublicValue != submit.PublicValue {
		// A shadow SKU inherits the outcomes of its predecessor, but not the draw.
		return refuse(stock.SKUReplaced)
	}
	out.Draw = l.viewDraw()
	return out
}
