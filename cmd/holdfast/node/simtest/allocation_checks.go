// This file checks entries and draws. sale.Replay decides from the events whether each win follows
// "Who is next" (R39). The checks here tie the orders and the clients' replies to those events.

package simtest

import (
	"crypto/sha256"
	"fmt"

	"holdfast/bench/sale"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// allocationSituations are the counters that prove that a run has tested entries. Only many runs
// together must have the rareAllocationSituations.
var (
	allocationSituations     = []string{"entries", "draws", "wins", "losses", "wave_entries", "waitlist_entries"}
	rareAllocationSituations = []string{
		"cancelled_entries", "public_values", "opened_waves", "deleted_jobs", "not_won", "draw_reads",
		"variant_wins", "called_off_reads", stock.EntriesWaiting.String(), stock.WaveSoldOut.String(),
	}
)

// allocationHistory is what the replay remembers of entries and draws.
type allocationHistory struct {
	seeds map[string]stock.Hash  // by SKU, from the command that created it
	drawn map[string]stock.Event // by SKU
	// entries has each SKU's orders from before draw_at, in log order.
	entries map[string][]stock.OrderID
	results map[stock.OrderID]stock.EntryResult
}

func newAllocationHistory() allocationHistory {
	return allocationHistory{
		seeds: map[string]stock.Hash{}, drawn: map[string]stock.Event{},
		entries: map[string][]stock.OrderID{}, results: map[stock.OrderID]stock.EntryResult{},
	}
}

// checkAllocation audits the replayed events, and compares the orders and the replies with them.
// The SKUs must be idle.
func (r *replay) checkAllocation(calls []call) {
	audit := sale.NewReplay()
	for i := range r.events {
		e := &r.events[i]
		if e.Type == stock.EventDrawn {
			audit.Commit(e.SKU, r.commitment(e.SKU).String())
		}
		audit.Add(e)
		r.followEntries(e)
	}
	audit.Settled(r.book.Now())
	report := audit.Report()
	if err := report.Err(); err != nil {
		r.fail("the events break \"Who is next\": %v", err)
	}
	for id, o := range r.orders {
		got := resultOfEntry(&o)
		want := r.allocation.results[id]
		if got != want && (want != 0 || got != stock.ResultCancelled) {
			r.fail("order %v has the result %v, but in the feed %v", id, got, want)
		}
	}
	for i := range calls {
		r.checkEntryReply(&calls[i])
	}
}

func (r *replay) commitment(sku string) stock.Hash {
	seed := r.allocation.seeds[sku]
	return sha256.Sum256(seed[:])
}

// followEntries requires one draw for each SKU, and at most one end for each entry.
func (r *replay) followEntries(e *stock.Event) {
	h := &r.allocation
	count := func(situation string, happened bool) {
		if happened {
			r.stats.counts[situation]++
		}
	}
	end := func(result stock.EntryResult, situation string) {
		if was := h.results[e.Order]; was != stock.ResultEntered {
			r.fail("entry %d: order %v was %v, and is now %v", e.Index, e.Order, was, result)
		}
		h.results[e.Order] = result
		count(situation, true)
	}
	switch {
	case e.Type == stock.EventEntered:
		h.results[e.Order] = stock.ResultEntered
		inDraw := e.Time < r.skus[e.SKU].DrawsAt
		if inDraw {
			h.entries[e.SKU] = append(h.entries[e.SKU], e.Order)
		}
		count("entries", true)
		count("wave_entries", e.Wave != "")
		count("waitlist_entries", !inDraw)
	case e.Won:
		end(stock.ResultWon, "wins")
		count("variant_wins", len(e.Variants) > 0)
	case e.Type == stock.EventLost:
		end(stock.ResultLost, "losses")
	case e.Type == stock.EventCancelled && h.results[e.Order] == stock.ResultEntered:
		end(stock.ResultCancelled, "cancelled_entries")
	case e.Type == stock.EventDrawn:
		if first, twice := h.drawn[e.SKU]; twice {
			r.fail("entry %d: %s was already drawn at %d", e.Index, e.SKU, first.Index)
		}
		h.drawn[e.SKU] = *e
		count("draws", true)
		count("public_values", e.PublicValue != "")
	}
	count("opened_waves", e.Type == stock.EventWaveOpened)
	count("deleted_jobs", e.Type == stock.EventDeleted && isJob(e.SKU))
	count("not_won", e.Reason == stock.RefundNotWon.String())
}

// resultOfEntry returns what an order shows of its entry. A cancelled order may have been none.
func resultOfEntry(o *stock.Order) stock.EntryResult {
	switch {
	case o.Entry != nil && o.Entry.WonAt != 0:
		return stock.ResultWon
	case o.State == stock.StateEntered:
		return stock.ResultEntered
	case o.State == stock.StateLost:
		return stock.ResultLost
	case o.State == stock.StateCancelled:
		return stock.ResultCancelled
	}
	return 0
}

// checkEntryReply requires that no client has seen another end of an entry than the log has.
func (r *replay) checkEntryReply(c *call) {
	if code := c.out.Code; code == stock.EntriesWaiting || code == stock.WaveSoldOut {
		r.stats.counts[code.String()]++
	}
	if c.out.Draw != nil {
		r.checkDraw(c)
	}
	o := c.out.Order
	if o == nil {
		return
	}
	seen := resultOfEntry(o)
	final := r.allocation.results[o.ID]
	_, placed := c.request.(*ledger.Place)
	switch {
	case final == 0 && (seen == 0 || seen == stock.ResultCancelled):
	case final != 0 && seen == stock.ResultEntered:
	case placed:
		r.fail("the placement of %v returned %v, but its entry is %v", o.ID, o.State, final)
	case seen != final,
		seen == stock.ResultWon && o.Entry.WonAt != r.orders[o.ID].Entry.WonAt:
		r.fail("a client saw %v as %v with %+v, but the log has %v", o.ID, seen, o.Entry, final)
	}
}

// checkDraw compares a reply with the only draw of its SKU, whichever leader has sent it.
func (r *replay) checkDraw(c *call) {
	d := c.out.Draw
	drawn := r.allocation.drawn[c.SKU]
	switch {
	case d.Commitment != r.commitment(c.SKU):
		r.fail("a client saw another commitment of %s: %v", c.SKU, d.Commitment)
	case d.State != stock.DrawDrawn && d.Seed != stock.Hash{}:
		r.fail("a client saw the seed of %s while the draw was %v", c.SKU, d.State)
	case d.State == stock.DrawCalledOff && drawn.Type != 0:
		r.fail("a client saw the draw of %s called off, but it was drawn at %d", c.SKU, drawn.Index)
	case d.State == stock.DrawDrawn && (d.Seed != drawn.Seed || d.Digest != drawn.Digest || d.PublicValue != drawn.PublicValue):
		r.fail("a client saw the draw %+v of %s, but the log has %+v", d, c.SKU, drawn)
	}
	switch q := c.request.(type) {
	case *ledger.SubmitDraw:
		if q.PublicValue != drawn.PublicValue {
			r.fail("the value %q was accepted for %s, but the draw used %q", q.PublicValue, c.SKU, drawn.PublicValue)
		}
	case *ledger.GetDraw:
		if d.State == stock.DrawCalledOff {
			r.stats.counts["called_off_reads"]++
		} else if d.State != stock.DrawEntering {
			r.checkDrawEntries(c.SKU, d)
		}
	}
}

// checkDrawEntries checks a page that has all entries of a sealed draw.
func (r *replay) checkDrawEntries(sku string, d *stock.Draw) {
	r.stats.counts["draw_reads"]++
	want := r.allocation.entries[sku]
	if len(d.Entries) != len(want) {
		r.fail("a client saw %d entries in the draw of %s, but the log has %d", len(d.Entries), sku, len(want))
		return
	}
	digest := d.Commitment
	for i, e := range d.Entries {
		final := r.allocation.results[e.ID]
		wrongResult := e.Result != stock.ResultEntered && e.Result != final
		if e.ID != want[i] || wrongResult {
			r.fail("a client saw the entry %+v, but the log has %v as %v", e, want[i], final)
		}
		digest = sha256.Sum256(fmt.Appendf(digest[:], "%v,%d,%d,%s,%s", e.ID, e.Qty, e.Score, e.Wave, e.Variant))
	}
	if digest != d.Digest {
		r.fail("the entries of %s do not have the digest %v", sku, d.Digest)
	}
}
