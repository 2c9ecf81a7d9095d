// This file bounds the requests that wait between two attempts. Each cause has a separate bound, so
// that a crowd behind the prepared units of one SKU cannot make a failover refuse all SKUs (R35).

package forward

import (
	"github.com/prometheus/client_golang/prometheus"

	"holdfast/internal/share"
	"holdfast/stock/ledger"
)

// wait is the reason why a request has no attempt in flight.
type wait uint8

const (
	forLeader   wait = iota
	forDecision      // the latest attempt returned stock.Busy
	toComplete       // forLeader in the class ledger.Completion (R34)
	endOfWaits
)

// waitCount counts the requests with one wait. Invariant: total is the sum of byParty.
type waitCount struct {
	bound   string
	limit   int
	gauge   prometheus.Gauge
	total   int64
	byParty map[ledger.Party]load
}

func newWaitCount(bound string, limit int, gauge prometheus.Gauge) waitCount {
	return waitCount{bound: bound, limit: limit, gauge: gauge, byParty: make(map[ledger.Party]load)}
}

func (r *request) waits(w wait) bool { return !r.done && r.newest == nil && r.wait() == w }

func (r *request) wait() wait {
	switch {
	case r.busy:
		return forDecision
	case ledger.TraitsOf(r.req).Class == ledger.Completion:
		return toComplete
	}
	return forLeader
}

// countWaiting updates the counts of the call's requests, and gives up on those above a bound.
func (c *shardCall) countWaiting() {
	var now [endOfWaits]int
	for _, r := range c.requests {
		if !r.done && r.newest == nil {
			now[r.wait()]++
		}
	}
	for w := range endOfWaits {
		added := now[w] - c.waiting[w]
		c.waiting[w] = now[w]
		if added == 0 || c.f.addWaiting(w, c.requests[0].req, added) {
			continue
		}
		for _, r := range c.requests {
			if r.waits(w) {
				c.giveUp(r, c.f.overload(r.req, c.f.waiting[w].bound))
			}
		}
		c.f.addWaiting(w, c.requests[0].req, -now[w])
		c.waiting[w] = 0
	}
}

// addWaiting counts n more waiting requests like r. It returns false if they exceed their party's
// part of the limit. n may be negative.
func (f *Forwarder) addWaiting(w wait, r ledger.Request, n int) bool {
	count := &f.waiting[w]
	party := partyOf(r)
	limit := count.limit + ledger.TraitsOf(r).Class.Reserved(operatorRequests)
	count.gauge.Add(float64(n))
	f.mu.Lock()
	defer f.mu.Unlock()
	room := party.Room(count.byParty[party].requests, int64(limit)-count.total)
	if party == share.Shadow {
		room = int64(ledger.ShadowLimit(count.limit)) - count.total
	}
	count.total += int64(n)
	addLoad(count.byParty, party, n, 0)
	return n < 0 || int64(n) <= room
}
