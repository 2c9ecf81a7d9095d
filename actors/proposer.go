// Step 5 of an order: the order is admitted. propose encodes the waiting commands of the current
// term as an entry, retains their callers for step 9, and calls Group.Propose (step 6). There is no
// timer: commands accumulate while earlier entries wait for their commit.

package actors

import (
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// Log is the Raft group of a shard, a *raftgroup.Group. No method blocks.
type Log interface {
	// Propose appends an entry and calls done once: with nil after the commit, with
	// stock.ErrNotExecuted if the entry is not in the log, or with another error if that is
	// unknown.
	Propose(data []byte, done func(error))
	// Leads reports whether this replica is still the leader of term.
	Leads(term uint64) bool
	// Sent returns the current value of the counter that numbers appends and heartbeats. Every
	// later message has a higher number, and only its response can confirm the leader (R9).
	Sent() (mark uint64)
	// Confirmed reports whether a majority of voters acknowledged a message above mark in term. For
	// a sole voter this is true for every mark.
	Confirmed(mark, term uint64) bool
	// Heard returns a channel that is closed at the next acknowledgement.
	Heard() <-chan struct{}
	// Prompt sends heartbeats now.
	Prompt()
	// Following returns the node id of this follower's leader, or "", and the follower's term.
	Following() (leader string, term uint64)
	// LeadsWith reports whether this replica leads in term, and is a majority together with member.
	LeadsWith(term uint64, member string) bool
	// Commit tells a follower that the entry at index is committed and has the term. It may have no
	// effect, for example because the entry has not arrived.
	Commit(term, index uint64)
	// Resign transfers leadership to another voter, if there is one.
	Resign()
}

// proposer turns admitted commands into log entries. Invariant: inFlight <= maxOutstanding
type proposer struct {
	r    *Replica
	box  *mailbox
	term uint64 // 0 while closed

	backlog []item
	// waiting publishes len(backlog) for metrics.
	waiting  atomic.Int64
	sequence uint64
	writer   *ledger.ProposalWriter
	inFlight int
	// lastSize is the number of commands in the term's latest proposal.
	lastSize int
	retry    *time.Timer // for a lost opening entry
}

// batch is a proposal in flight.
type batch struct {
	sequence, term uint64
	checksum       uint32
	items          []item
}

// retained holds the batches in flight. The caller that takes a batch must finish its requests.
type retained struct {
	mu      sync.Mutex
	batches map[uint64]*batch
}

func (r *retained) put(b *batch) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.batches[b.sequence] = b
}

// take removes and returns a batch, or nil.
func (r *retained) take(sequence uint64) *batch {
	r.mu.Lock()
	defer r.mu.Unlock()
	b := r.batches[sequence]
	delete(r.batches, sequence)
	return b
}

func (r *retained) all() []*batch {
	r.mu.Lock()
	defer r.mu.Unlock()
	defer clear(r.batches)
	return slices.Collect(maps.Values(r.batches))
}

// Receive implements actor.Actor.
func (p *proposer) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *messageBatch:
		for _, msg := range m.priority {
			p.handle(msg)
		}
		p.propose()
		p.waiting.Store(int64(len(p.backlog)))
	case *actor.Stopped:
		if p.retry != nil {
			p.retry.Stop()
		}
		undeliverableAll(p.box.close())
		finishItems(p.backlog, stock.Outcome{Code: stock.NoLeader})
	}
}

func (p *proposer) handle(msg any) {
	switch m := msg.(type) {
	case *submit:
		p.collect(m.items)
	case *elected:
		p.lead(m.term)
	case *reopen:
		if m.term == p.term && p.r.log.Leads(p.term) {
			p.backlog = append(p.backlog, item{cmd: &ledger.OpenTerm{Term: p.term}, term: p.term})
		}
	case *termClosed:
		if m.term >= p.term {
			p.close()
		}
	case *resolved:
		p.resolved(m)
	}
}

// collect queues the items of the current term and rejects the rest.
func (p *proposer) collect(items []item) {
	var late []item
	p.backlog = slices.Grow(p.backlog, len(items))
	for _, it := range items {
		if it.term == p.term {
			p.backlog = append(p.backlog, it)
		} else {
			late = append(late, it)
		}
	}
	p.r.fail(late, stock.Outcome{Code: stock.NoLeader})
}

// lead proposes the opening entry of a term. That entry has clock 0: log time must not advance
// before the actors have applied the older entries and checked the clock.
func (p *proposer) lead(term uint64) {
	if term <= p.term {
		return
	}
	if p.term != 0 {
		// Follow was late or lost for the previous term.
		p.r.send(&termClosed{p.term})
	}
	p.close()
	p.term = term
	p.backlog = append(p.backlog, item{cmd: &ledger.OpenTerm{Term: term}, term: term})
}

func (p *proposer) close() {
	p.term = 0
	p.lastSize = 0
	p.r.fail(p.backlog, stock.Outcome{Code: stock.NoLeader})
	p.backlog = nil
}

func (p *proposer) propose() {
	for p.inFlight < p.r.cfg.maxOutstanding && p.shouldPropose() && p.term != 0 {
		b, data := p.fill()
		if b == nil {
			continue
		}
		p.inFlight++
		p.lastSize = len(b.items)
		p.r.retained.put(b)
		p.r.metrics.entryCommands.Observe(float64(len(b.items)))
		p.r.metrics.entryBytes.Observe(float64(len(data)))
		began := time.Now()
		p.r.log.Propose(data, func(err error) {
			if err == nil {
				p.r.metrics.commit.Observe(time.Since(began).Seconds())
			}
			p.box.PostUserMessage(&resolved{b.sequence, err})
		})
	}
}

// A batch of largeBatch commands always justifies its own entry, because they share the fsync.
const largeBatch = 256

// shouldPropose allows a second entry in flight only if it is no smaller than the first. Each entry
// costs every replica an fsync regardless of size, so many small entries would raise latency.
func (p *proposer) shouldPropose() bool {
	return len(p.backlog) > 0 && (p.inFlight == 0 || len(p.backlog) >= min(p.lastSize, largeBatch))
}

// typicalMaxItems is about the number of orders in a full entry. It only sizes buffers.
const typicalMaxItems = 4096

// fill encodes one entry. It skips abandoned requests and puts OpenTerm in an entry by itself.
func (p *proposer) fill() (*batch, []byte) {
	p.sequence++
	p.r.issued.Store(p.sequence)
	h := ledger.Header{Term: p.term, Incarnation: p.r.incarnation, Sequence: p.sequence}
	p.writer.Reset(h)
	limit := len(p.backlog)
	if p.r.cfg.Unbatched {
		limit = 1
	}
	b := &batch{sequence: p.sequence, term: p.term, items: make([]item, 0, min(limit, typicalMaxItems))}
	var left []item
	opening := false
	queued := p.backlog
	for len(p.backlog) > 0 {
		it := p.backlog[0]
		_, opening = it.cmd.(*ledger.OpenTerm)
		if opening && len(b.items) > 0 {
			opening = false
			break
		}
		if it.p != nil && !it.p.markProposed() {
			left = append(left, it)
			p.backlog = p.backlog[1:]
			continue
		}
		if err := p.writer.Add(it.cmd); errors.Is(err, stock.ErrTooLarge) && len(b.items) > 0 {
			p.r.metrics.full.Inc()
			break
		} else if err != nil {
			p.refuse(it, err)
			p.backlog = p.backlog[1:]
			continue
		}
		b.items = append(b.items, it)
		p.backlog = p.backlog[1:]
		if opening || len(b.items) == limit {
			break
		}
	}
	clear(queued[:len(queued)-len(p.backlog)]) // The array would keep their calls in memory.
	p.r.fail(left, stock.Outcome{Code: stock.DeadlineExceeded})
	if len(b.items) == 0 {
		return nil, nil
	}
	clock := p.r.clock.now()
	if opening {
		clock = 0
	}
	data := p.writer.Seal(clock)
	_, b.checksum, _ = ledger.PeekHeader(data)
	return b, data
}

// refuse rejects a command that cannot be encoded, which indicates a validation bug.
func (p *proposer) refuse(it item, err error) {
	p.r.logger.Error("cannot encode a command", "kind", it.cmd.Kind().String(), "error", err)
	p.r.fail([]item{it}, stock.Outcome{Code: stock.Internal})
}

// resolved frees the slot of a proposal. If Apply has not taken the batch, the proposal failed, and
// its requests get NoLeader (not executed) or OutcomeUnknown.
func (p *proposer) resolved(m *resolved) {
	p.inFlight--
	b := p.r.retained.take(m.sequence)
	if b == nil {
		return
	}
	out := stock.Outcome{Code: stock.OutcomeUnknown}
	if errors.Is(m.err, stock.ErrNotExecuted) {
		out.Code = stock.NoLeader
	}
	p.r.fail(b.items, out)
	p.openAgain(b)
}

// reopenAfter is short because the shard sells nothing until its term opens, but avoids a busy
// loop.
const reopenAfter = 20 * time.Millisecond

// openAgain retries a lost OpenTerm or Init. Otherwise admission would stay closed for the whole
// term.
func (p *proposer) openAgain(b *batch) {
	if ledger.TraitsOf(b.items[0].cmd).OpensTerm {
		if p.retry != nil {
			p.retry.Stop()
		}
		p.retry = time.AfterFunc(reopenAfter, func() { p.box.PostUserMessage(&reopen{b.term}) })
	}
}

func finishItems(items []item, out stock.Outcome) {
	var all batchCompletion
	for i := range items {
		if p := items[i].p; p != nil {
			all.finish(p, out)
		}
	}
	all.end()
}
