package actors

import (
	"math"
	"sync"
	"time"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// unconfirmedReply is a read or refusal based on applied state. Another replica may have become
// leader, so the reply waits for a leadership check that starts after the decision (rule R9).
type unconfirmedReply struct {
	p   *pending
	out stock.Outcome
	// term was open at the decision; 0 for none.
	term uint64
}

// reply finishes a request without a log entry, after a leadership check if out needs one.
func (b *outputBuffer) reply(p *pending, out stock.Outcome, term uint64) {
	if !out.Code.DependsOnState() {
		p.metrics().refused(out)
		p.finish(out)
		return
	}
	if p.isRetry() {
		// Another copy may be in the log, so a timeout must not report "not executed".
		p.markProposed()
	}
	b.unconfirmed = append(b.unconfirmed, unconfirmedReply{p, out, term})
}

// isRetry reports whether another copy of the request may be in flight. Only the log may then
// refuse it (R4).
func (p *pending) isRetry() bool {
	c, ok := p.flight.Req.(ledger.Command)
	return ok && c.Head() != nil && c.Head().Retry
}

// confirm queues replies for a leadership check. A sole voter sends them at once.
func (r *Replica) confirm(replies []unconfirmedReply) {
	for len(replies) > 0 {
		n := 1
		for n < len(replies) && replies[n].term == replies[0].term {
			n++
		}
		if r.isSoleLeader(replies[0].term) {
			r.release(replies[:n])
		} else {
			r.checker.enqueue(replies[0].term, replies[:n])
		}
		replies = replies[n:]
	}
}

// isSoleLeader reports whether this replica leads in term and is a majority by itself.
func (r *Replica) isSoleLeader(term uint64) bool {
	return term != 0 && r.log.Confirmed(math.MaxUint64, term) && r.log.Leads(term)
}

func (r *Replica) release(replies []unconfirmedReply) {
	var all batchCompletion
	for i := range replies {
		replies[i].p.metrics().refused(replies[i].out)
		all.finish(replies[i].p, replies[i].out)
	}
	all.end()
}

// rejectUnconfirmed reports "not executed", or "unknown" if another copy may exist.
func rejectUnconfirmed(replies []unconfirmedReply) {
	var all batchCompletion
	for i := range replies {
		out := stock.Outcome{Code: stock.NoLeader}
		if replies[i].p.isRetry() {
			out.Code = stock.OutcomeUnknown
		}
		all.finish(replies[i].p, out)
	}
	all.end()
}

// leadershipChecker runs one check at a time, like Raft's ReadIndex. All replies that arrive during
// a check share the next check. They keep their admission tokens, which bounds the queue.
type leadershipChecker struct {
	r    *Replica
	wake chan struct{} // capacity 1

	mu sync.Mutex // guards the fields below
	// waiting holds the replies for the next check. Invariant: waiting[i].term == term
	waiting []unconfirmedReply
	term    uint64
	busy    bool   // a check is running
	over    uint64 // highest closed term
	// entry is the newest local proposal that committed in its own term.
	entry struct{ term, sequence uint64 }
}

func (c *leadershipChecker) enqueue(term uint64, replies []unconfirmedReply) {
	c.mu.Lock()
	if term <= c.over {
		c.mu.Unlock()
		rejectUnconfirmed(replies)
		return
	}
	var older []unconfirmedReply
	if term > c.term {
		older = c.waiting
		c.waiting = nil
		c.term = term
		c.over = term - 1
	}
	c.waiting = append(c.waiting, replies...)
	idle := !c.busy
	c.mu.Unlock()
	c.r.metrics.unconfirmed.Add(float64(len(replies)))
	c.reject(older)
	if idle {
		notify(c.wake)
	}
}

func notify(wake chan<- struct{}) {
	select {
	case wake <- struct{}{}:
	default:
	}
}

// close rejects the replies of all terms up to term, now and later.
func (c *leadershipChecker) close(term uint64) {
	c.mu.Lock()
	c.over = max(c.over, term)
	var late []unconfirmedReply
	if c.term <= c.over {
		late = c.waiting
		c.waiting = nil
	}
	c.mu.Unlock()
	c.reject(late)
	notify(c.wake)
}

// committed records a committed local proposal. It confirms all decisions made before it.
func (c *leadershipChecker) committed(term, sequence uint64) {
	c.mu.Lock()
	c.entry.term = term
	c.entry.sequence = sequence
	busy := c.busy
	c.mu.Unlock()
	if busy {
		notify(c.wake)
	}
}

func (c *leadershipChecker) reject(replies []unconfirmedReply) {
	if len(replies) > 0 {
		c.r.metrics.unconfirmed.Sub(float64(len(replies)))
		rejectUnconfirmed(replies)
	}
}

func (c *leadershipChecker) run() {
	for {
		replies, term := c.begin()
		if len(replies) == 0 {
			select {
			case <-c.wake:
				continue
			case <-c.r.closed:
				c.close(math.MaxUint64)
				return
			}
		}
		c.end(replies, term, c.check(term))
	}
}

func (c *leadershipChecker) begin() (replies []unconfirmedReply, term uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	replies = c.waiting
	c.waiting = nil
	c.busy = len(replies) > 0
	return replies, c.term
}

func (c *leadershipChecker) end(replies []unconfirmedReply, term uint64, result checkResult) {
	c.r.metrics.checks[result].Inc()
	if result == termOver {
		c.reject(replies)
		if !c.r.isClosed() {
			c.r.Follow(term) // a failed check closes the term (rule R14)
		}
		return
	}
	c.r.metrics.unconfirmed.Sub(float64(len(replies)))
	c.r.release(replies)
}

type checkResult int

const (
	byAcks checkResult = iota
	byEntry
	termOver
	endOfResults
	undecided
)

var resultNames = [endOfResults]string{"quorum", "entry", "leadership_lost"}

// check waits until a majority acknowledges a message sent after now, or until the term ends.
func (c *leadershipChecker) check(term uint64) checkResult {
	began := time.Now()
	mark := c.r.log.Sent()
	sequence := c.r.issued.Load()
	c.r.log.Prompt()
	for {
		heard := c.r.log.Heard()
		if result := c.poll(term, mark, sequence); result != undecided {
			c.r.metrics.checkSeconds.Observe(time.Since(began).Seconds())
			return result
		}
		select {
		case <-heard:
		case <-c.wake:
		case <-c.r.closed:
			return termOver
		}
	}
}

// poll calls Leads last. This proves that the acknowledgements were counted as leader of term.
func (c *leadershipChecker) poll(term, mark, sequence uint64) checkResult {
	c.mu.Lock()
	over := term <= c.over
	entry := c.entry.term == term && c.entry.sequence > sequence
	c.mu.Unlock()
	if over {
		return termOver
	}
	if entry {
		return byEntry
	}
	answered := c.r.log.Confirmed(mark, term)
	switch {
	case !c.r.log.Leads(term):
		return termOver
	case answered:
		return byAcks
	}
	return undecided
}
