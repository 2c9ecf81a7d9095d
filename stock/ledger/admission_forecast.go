// This file predicts the outcome of a cart's step, and whether a demand must wait for the units
// that other orders have prepared (R35).

package ledger

import (
	"slices"

	"holdfast/stock"
)

// forecast returns zero if a demand is worth a log entry, Busy if it depends on what is in flight,
// and otherwise its refusal. It follows decideOrder, which parks an order instead of Busy. A vote
// never waits, so the log decides it instead.
func (a *Admission) forecast(l *Ledger, clock stock.Time, d *demand) stock.Outcome {
	out := d.fit(func(d *demand) stock.Outcome { return a.forecastLines(l, clock, d) })
	if out.Code != 0 {
		return out
	}
	return a.forecastLines(l, clock, d)
}

// forecastPaced is forecast with a queue's pause after a refusal. The pauses start only afterwards,
// so that one optional line does not pause another.
func (a *Admission) forecastPaced(l *Ledger, clock stock.Time, d *demand, user string) stock.Outcome {
	type refusal struct {
		variant variant
		code    stock.Code
	}
	var refusals []refusal
	check := func(d *demand) stock.Outcome {
		paced := l.spec.Queue && l.checkSale(d, clock).Code == 0
		if paced && a.leadQueue(l, clock).retriesTooSoon(user, d, clock) {
			return refuse(stock.RateLimited)
		}
		out := a.forecastLines(l, clock, d)
		if paced && out.Code != 0 {
			refusals = append(refusals, refusal{d.variant, out.Code})
		}
		return out
	}
	result := d.fit(check)
	if result.Code == 0 {
		result = check(d)
	}
	for _, r := range refusals {
		a.queue.noteRefusal(user, r.variant, r.code, clock)
	}
	return result
}

func (a *Admission) forecastLines(l *Ledger, clock stock.Time, d *demand) stock.Outcome {
	if l.needsNothing(d) {
		return stock.Outcome{}
	}
	if !d.rise && a.recordsFull(l, l.useOf(d.caller)) {
		return tooManyRecords()
	}
	switch out := l.checkSale(d, clock); {
	case out.Code == stock.Ended && l.now < l.spec.ClosesAt: // R9
		return stock.Outcome{}
	case out.Code != 0:
		return out
	}
	switch code := l.checkCapacity(d, inFlight{}); {
	case code != 0 && !l.releaseMayHelp(code, d, clock) && !l.waitsForPrepared(d, clock):
		return l.explain(code, d)
	case d.votes:
	case code != 0 || len(a.parked) > 0 || l.checkCapacity(d, a.reserved) != 0:
		return refuse(stock.Busy)
	}
	return stock.Outcome{}
}

// waitsForPrepared reports whether only recently prepared units refuse a demand. A vote never waits
// for them, so that two carts cannot deadlock. Nor does an invalid pick, or the shop would not see
// its mistake while other carts keep voting.
func (l *Ledger) waitsForPrepared(d *demand, now stock.Time) bool {
	if len(l.records.voted) == 0 || d.votes || d.invalidPick() {
		return false
	}
	trial := *d
	wanted := func(v variant) bool { return v == d.variant || d.named.of(v) > 0 || l.lists(d, v) }
	return l.fitsWithoutPrepared(&trial, now, wanted, func(gain inFlight) bool {
		// The real pick may differ.
		return l.checkCapacity(&trial, gain) == 0 || trial.invalidPick()
	})
}

func (d *demand) invalidPick() bool { return d.tooManyLines || d.mixesPrices }

// fitsWithoutPrepared reports whether a demand would fit if recent transactions of other orders
// aborted. It adds their units to d.freed, newest first, and passes the user's share to fits as
// negative capacity in flight. It calls fits whenever the number of records has doubled.
// The carts can have thousands of seats, so it skips the variants that are not wanted.
func (l *Ledger) fitsWithoutPrepared(d *demand, now stock.Time, wanted func(variant) bool, fits func(gain inFlight) bool) bool {
	var gain inFlight
	added := 0
	tried := 0
	for _, r := range slices.Backward(l.records.voted) {
		if now >= r.At.Add(PreparedWaitMS) && !d.votes { // A late vote counts all of them (R45).
			break
		}
		if r.Order == d.order {
			continue
		}
		for _, p := range r.Takes {
			if wanted(p.Variant) {
				d.freed = append(d.freed, p)
			}
		}
		if d.known && r.User == d.user {
			gain.used -= r.Units
			gain.unpaid -= int32(bit(r.New))
		}
		added++
		if added < 2*tried {
			continue
		}
		d.freed = mergePortions(d.freed)
		if fits(gain) {
			return true
		}
		tried = added
	}
	d.freed = mergePortions(d.freed)
	return added > tried && fits(gain)
}
