// This file has the oracle's draw. Its ranking follows the program that buyers run.

package stocktest

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

type draw struct {
	state       stock.DrawState
	seed        stock.Hash
	publicValue string
	// entrants has every order from before draw_at in log order, also after its eviction.
	entrants []*row
	// ranking has the same orders by rank, once they are drawn.
	ranking []*row
	// examined counts the steps that follow the draw, one for each row up to the last entrant. They
	// decide only which Expire has the first win or loss.
	examined uint64
}

func hashOf(parts ...[]byte) []byte {
	sum := sha256.Sum256(slices.Concat(parts...))
	return sum[:]
}

func (d *draw) digest() []byte {
	digest := hashOf(d.seed[:])
	for _, r := range d.entrants {
		e := r.drawEntry()
		digest = hashOf(digest, fmt.Appendf(nil, "%v,%d,%d,%s,%s", e.ID, e.Qty, e.Score, e.Wave, e.Variant))
	}
	return digest
}

// rank sorts the entrants, the best first.
func (d *draw) rank() []*row {
	key := hashOf(d.seed[:], d.digest(), []byte(d.publicValue))
	lots := map[*row][]byte{}
	for _, r := range d.entrants {
		lots[r] = hashOf(key, []byte(r.order.ID.String()))[:8]
	}
	return slices.SortedStableFunc(slices.Values(d.entrants), func(a, b *row) int {
		return cmp.Or(cmp.Compare(b.entry().Score, a.entry().Score), bytes.Compare(lots[a], lots[b]))
	})
}

func (d *draw) allExamined() bool {
	return len(d.entrants) == 0 || d.examined == d.entrants[len(d.entrants)-1].order.ID.Counter
}

// decided reports whether the entries may win.
func (d *draw) decided() bool { return d.state == stock.DrawDrawn && d.allExamined() }

func (r *row) drawEntry() stock.DrawEntry {
	e := stock.DrawEntry{ID: r.order.ID, Qty: r.first.Qty, Score: r.entry().Score, Wave: r.entry().Wave, Variant: r.first.Variant}
	switch {
	case r.entered():
		e.Result = stock.ResultEntered
	case r.entry().WonAt != 0:
		e.Result = stock.ResultWon
	case r.order.State == stock.StateLost:
		e.Result = stock.ResultLost
	default:
		e.Result = stock.ResultCancelled
	}
	return e
}

// renewSeeds gives each draw whose window has not started a new seed.
func (o *Oracle) renewSeeds(at stock.Position, secret stock.Hash) {
	for _, s := range o.skus {
		unstarted := s.row.WindowMS != 0 && len(s.draw.entrants) == 0 && s.draw.state != stock.DrawCalledOff
		if unstarted && !s.deleted() && !s.row.Broken {
			s.draw.seed = stock.Hash(hashOf(secret[:], s.draw.seed[:]))
			s.row.Commitment = stock.Hash(hashOf(s.draw.seed[:]))
			s.touch(at)
		}
	}
}

func (s *sku) moveDraw(at stock.Position, state stock.DrawState) {
	s.draw.state = state
	if state == stock.DrawDrawn {
		s.draw.ranking = s.draw.rank()
	}
	s.touch(at)
}

// cutShort reports whether the sale has closed before the end of its entry period.
func (s *sku) cutShort(now stock.Time) bool {
	return s.ended(now) && (s.row.DrawsAt == 0 || s.row.DrawsAt > s.row.ClosesAt)
}

// drawStep returns the draw's next step at a time, or nil.
func (s *sku) drawStep(at stock.Position) func() {
	d := &s.draw
	moveTo := func(state stock.DrawState) func() { return func() { s.moveDraw(at, state) } }
	switch {
	case !s.ranked():
	case d.state == stock.DrawEntering && s.cutShort(at.Now):
		return moveTo(stock.DrawCalledOff)
	case d.state == stock.DrawEntering && s.row.Frozen && s.row.PublicSource == "":
	case d.state == stock.DrawEntering && !s.entering(at.Now):
		return moveTo(stock.DrawSealed)
	case d.state == stock.DrawSealed && s.row.PublicSource == "":
		return moveTo(stock.DrawDrawn)
	case d.state == stock.DrawSealed && (s.losing(at.Now) || s.cutShort(at.Now)):
		return moveTo(stock.DrawCalledOff)
	case d.state == stock.DrawEntering, d.state == stock.DrawSealed:
	case !d.allExamined():
		return func() {
			d.examined++
			if d.allExamined() {
				s.touch(at)
			}
		}
	}
	return nil
}

func noDraw(reason string) stock.Outcome {
	return refuseWith(stock.InvalidState, stock.Detail{Reason: reason})
}

const notRanked = "The SKU has no draw, because its allocation is first_come."

// submitDrawOnce repeats the first outcome, unless the draw has gone with a deleted shadow SKU.
func (s *sku) submitDrawOnce(at stock.Position, c *ledger.SubmitDraw) stock.Outcome {
	out := once(s.done, at, &c.Meta, func() stock.Outcome { return s.submitDraw(at, c) })
	switch {
	case out.Code != stock.OK:
		return out
	case s.draw.publicValue != c.PublicValue:
		return refuse(stock.SKUReplaced)
	}
	return stock.Outcome{Code: stock.OK, Draw: s.publicDraw()}
}

func (s *sku) submitDraw(at stock.Position, c *ledger.SubmitDraw) stock.Outcome {
	switch d := &s.draw; {
	case !s.ranked():
		return noDraw(notRanked)
	case s.row.PublicSource == "":
		return noDraw("The draw needs no public value, because the SKU has no public_source.")
	case d.publicValue == c.PublicValue:
	case d.publicValue != "":
		return noDraw("The draw has used another public value, and is final.")
	case s.row.Broken:
		return refuse(stock.Frozen)
	case d.state == stock.DrawCalledOff, s.losing(at.Now), s.cutShort(at.Now):
		return noDraw("The sale has closed without a public value, so the draw is called off.")
	case s.entering(at.Now):
		return noDraw("The entry period has not ended. Submit the value from draw_at on.")
	default:
		d.publicValue = c.PublicValue
		s.moveDraw(at, stock.DrawDrawn)
	}
	return stock.Outcome{Code: stock.OK}
}

// publicDraw returns what the draw's state allows to show, without entries.
func (s *sku) publicDraw() *stock.Draw {
	d := &s.draw
	view := &stock.Draw{State: d.state, Commitment: s.row.Commitment, DrawAt: s.row.DrawsAt, PublicSource: s.row.PublicSource}
	if d.state != stock.DrawEntering {
		view.Digest = stock.Hash(d.digest())
	}
	if d.state == stock.DrawDrawn {
		view.Seed = d.seed
		view.PublicValue = d.publicValue
	}
	return view
}

func (s *sku) getDraw(q *ledger.GetDraw) stock.Outcome {
	if !s.ranked() {
		return noDraw(notRanked)
	}
	view := s.publicDraw()
	for _, r := range s.draw.entrants {
		switch {
		case !slices.Contains(s.rows, r):
			return refuse(stock.DrawExpired)
		case view.State == stock.DrawEntering, q.Limit == 0, r.order.ID.Counter <= q.After:
		case len(view.Entries) < q.Limit:
			view.Entries = append(view.Entries, r.drawEntry())
		default:
			view.Next = view.Entries[q.Limit-1].ID.Counter
		}
	}
	return stock.Outcome{Code: stock.OK, Draw: view}
}
