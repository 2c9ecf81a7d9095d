// Step 9 of an order: the entry is committed. Replica.Apply has linked it to the waiting callers
// and sent it to applyEntry. A cold SKU's command reaches Ledger.Apply (step 10) through
// Book.Apply. A hot SKU's command goes through that SKU's mailbox and skuHandler.apply. Step 11
// follows in the same actor.

package actors

import (
	"context"

	"github.com/asynkron/protoactor-go/actor"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// maxIdleHandlers limits the cached handlers of idle cold SKUs. Otherwise their memory would grow
// with every SKU that was ever ordered.
const maxIdleHandlers = 65536

// shardActor owns the cold SKUs of a shard. It receives committed entries in log order and passes
// the commands for hot SKUs to their actors.
type shardActor struct {
	r    *Replica
	box  *mailbox
	book *ledger.Book

	handlers map[uint32]*skuHandler // active cold SKUs, by number
	hot      map[uint32]*hotSKU     // SKUs with their own actor
	// hotShadow counts the shadow SKUs in hot.
	hotShadow int
	// promoting holds the deadlines of the automatic promotions in flight, by SKU number.
	promoting map[uint32]stock.Time
	// queues names the cold SKUs with a queue, by number. serveAt is their next evaluation.
	queues  map[uint32]string
	serveAt stock.Time
	// touched and filled are the cold and hot SKUs that the current entry affects.
	touched []*skuHandler
	filled  []*hotSKU
	// replies holds the outcomes of the current entry's commands for the whole shard.
	replies []reply
	// postponed starts with an entry that waits for a ledger; see recallLedgers.
	postponed []any
	// vacated counts the ledgers that were removed since forgetRemoved last shrank the maps.
	vacated int

	prefetcher     coldPrefetcher
	hashes         hashTracker
	stopping       bool
	term           uint64             // for which admission is open; 0 while closed
	endTerm        context.CancelFunc // ends Replica.leading
	openedAt       uint64             // index at which term was opened
	awaitingClocks uint64             // term that waits for the clocks to agree
	lastClosed     uint64
	index          uint64
	output         outputBuffer
	alarm          alarmClock
	retryExpiryAt  stock.Time // when to retry lost Expire commands; 0 for none
	sweeper        alarmClock
	sweepFrom      uint32
	hotSweepAt     stock.Time
}

// Receive implements actor.Actor.
func (s *shardActor) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *messageBatch:
		s.handleBatch(ctx, m)
	case *actor.Stopping:
		s.stopping = true
		s.alarm.stop()
		s.sweeper.stop()
	case *actor.Stopped:
		undeliverableAll(s.box.close())
		undeliverableAll(s.postponed, nil)
		s.abandonAll()
		s.r.metrics.hot.Sub(float64(len(s.hot) - s.hotShadow))
	}
}

func (s *shardActor) handleBatch(ctx actor.Context, b *messageBatch) {
	// A child spawned while the actor stops would never be stopped.
	if s.stopping {
		undeliverableAll(b.priority, b.requests)
		return
	}
	for _, msg := range b.priority {
		s.handlePriority(ctx, msg)
	}
	clock := s.r.clock.now() // Read after all requests of the batch have arrived.
	for i, p := range b.requests {
		if i%ledger.PrefetchOrders == 0 {
			s.prefetchRequests(b.requests[i:])
		}
		s.request(ctx, p, clock)
	}
	s.expire()
	s.r.flushOutput(&s.output)
}

func (s *shardActor) handlePriority(ctx actor.Context, msg any) {
	if s.postpone(msg) {
		return
	}
	switch m := msg.(type) {
	case *logEntry:
		if s.hashes.diverged {
			undeliverable(m)
			return
		}
		if s.recallLedgers(ctx, m) {
			s.postponed = []any{m}
			return
		}
		s.applyEntry(ctx, m)
	case *visitor:
		s.visit(ctx, m)
	case *failed:
		s.failed(ctx, m)
	case *termClosed:
		s.close(ctx, m)
	case *returnedLedger:
		s.attachLedger(ctx, m)
		s.resume(ctx)
	case *clocksAgreed:
		if s.awaitingClocks == m.term {
			s.open(ctx, m.term)
		}
	case *restored:
		s.restore(ctx, m)
	case *wake:
		s.alarm.stop() // expire sets it again
		s.sweep(ctx)
	}
}

// request admits a request for a cold or unknown SKU, or passes it to the hot SKU's actor.
func (s *shardActor) request(ctx actor.Context, p *pending, clock stock.Time) {
	owner := s.book.Owner(p.flight.Req)
	find, isFind := p.flight.Req.(ledger.ShardQuery)
	switch {
	case owner.Detached():
		s.hot[owner.Number].forward(ctx, p)
	case owner.Number != 0:
		handler := s.handler(owner)
		handler.inDemand = handler.inDemand || ledger.TraitsOf(p.flight.Req).Class != ledger.Catalogue
		s.detectHot(handler, clock)
		handler.admit(p, clock)
		s.dropIdle(handler)
	case s.term == 0, p.group.readIndex != nil:
		p.finish(stock.Outcome{Code: stock.NoLeader})
	case isFind:
		s.output.reply(p, s.find(find), s.term)
	case ledger.TraitsOf(p.flight.Req).ForShard():
		s.output.propose(p.flight.Req.(ledger.Command), p, s.term)
	default:
		s.admitNew(p, clock)
	}
}

// admitNew admits a request for an unknown SKU, which has no handler yet.
func (s *shardActor) admitNew(p *pending, clock stock.Time) {
	if action, out := s.book.AdmitNew(p.flight.Req, clock); action == ledger.Reply {
		s.output.reply(p, out, s.term)
		return
	}
	bound := s.r.reserveMemory(p, nil)
	if bound != "" {
		s.output.reply(p, overloaded(bound), s.term)
		return
	}
	s.output.propose(p.flight.Req.(ledger.Command), p, s.term)
}

// handler returns the handler of a cold SKU and creates it if necessary.
func (s *shardActor) handler(o ledger.Owner) *skuHandler {
	handler := s.handlers[o.Number]
	if handler == nil {
		handler = newSKUHandler(s.r, o.Ledger, s.r.directory.add(o.Ledger), s.term, &s.output)
		s.handlers[o.Number] = handler
	}
	return handler
}

func (s *shardActor) touch(handler *skuHandler) {
	if !handler.touched {
		handler.touched = true
		s.touched = append(s.touched, handler)
	}
}

func (s *shardActor) replyTouched() {
	for i, handler := range s.touched {
		s.touched[i] = nil
		handler.touched = false
		handler.publishAndReply()
		s.watchQueue(handler.ledger)
		s.dropIdle(handler)
	}
	s.touched = s.touched[:0]
}

// dropIdle keeps no handler for a SKU that was only created, counted or listed, because most SKUs
// of a catalogue are like that.
func (s *shardActor) dropIdle(handler *skuHandler) {
	unused := !handler.inDemand && handler.ledger.Live() == 0
	if (unused || len(s.handlers) > maxIdleHandlers) && handler.admission.Idle() && s.queues[handler.ledger.Number()] == "" {
		delete(s.handlers, handler.ledger.Number())
	}
}

// applyEntry applies the commands for cold SKUs, replies, and then sends the hot SKUs their parts.
func (s *shardActor) applyEntry(ctx actor.Context, e *logEntry) {
	s.index = e.index
	s.box.applying = e.index
	s.r.applying.Store(e.index)
	if s.term != 0 && e.term > s.term {
		// A newer term exists, so Follow was late or lost.
		s.r.proposer.box.PostUserMessage(&termClosed{e.term - 1})
		s.close(ctx, &termClosed{e.term - 1})
	}
	if e.term != e.header.Term {
		s.dropEntry(ctx, e)
		return
	}
	at := s.book.Begin(e.header, e.index)
	e.now = at.Now
	s.hashes.note(e)
	var before *hotSKU // target of the previous command
	prefetched := 0
	for i := range e.items {
		if before != nil && sameSKU(e.items[i-1].cmd, e.items[i].cmd) {
			s.fill(before, at, e, i)
			continue
		}
		if i >= prefetched {
			prefetched = i + s.prefetchItems(e.items[i:])
		}
		before = s.applyCommand(ctx, at, e, i)
		if s.hashes.diverged {
			finishItems(e.items[i+1:], stock.Outcome{Code: stock.OutcomeUnknown})
			break
		}
	}
	s.r.count(s.book.TakeTransitions(), s.term, e.index)
	s.r.progress.changes.Add(s.book.TakeChangeCount())
	e.collect(s.book.TakeEvents())
	s.publishSettings()
	s.replyTouched()
	for _, h := range s.filled {
		h.flush(ctx)
	}
	clear(s.filled) // A stopped actor would stay reachable, with its last batch.
	s.filled = s.filled[:0]
	// The hot SKUs have their parts now, and apply them before any request that follows a reply.
	for _, r := range s.replies {
		s.reply(item{p: r.p}, r.out)
	}
	s.replies = nil
	if s.hashes.marked == e.index && !s.hashes.diverged {
		s.recordHash(ctx, e.index)
	}
	e.release()
}

// dropEntry skips an entry that was admitted in another term. All replicas do the same (rule R14).
func (s *shardActor) dropEntry(ctx actor.Context, e *logEntry) {
	s.r.metrics.voided.Inc()
	if len(e.items) > 0 {
		s.failed(ctx, &failed{items: e.items, out: stock.Outcome{Code: stock.NoLeader}})
	}
	e.release()
}

// applyCommand applies command i, or adds it to a hot SKU's part and returns that SKU.
func (s *shardActor) applyCommand(ctx actor.Context, at stock.Position, e *logEntry, i int) *hotSKU {
	it := e.items[i]
	if ledger.TraitsOf(it.cmd).ForShard() {
		s.applyToShard(ctx, at, e, it)
		if ledger.TraitsOf(it.cmd).NeedsLedgers {
			s.promoteRecalled(ctx, e.items[i+1:])
		}
		return nil
	}
	owner := s.book.Owner(it.cmd)
	if owner.Detached() {
		s.routeToHot(ctx, at, e, i, s.hot[owner.Number])
		return s.hot[owner.Number]
	}
	live := owner.Ledger != nil && !owner.Ledger.Deleted()
	var out stock.Outcome
	if it.p == nil {
		out = s.book.ApplyNoReply(at, it.cmd)
	} else {
		out = s.book.Apply(at, it.cmd)
	}
	if owner.Number == 0 {
		owner = s.book.Owner(it.cmd) // The command may have created the SKU.
	}
	if owner.Number == 0 {
		s.reply(it, out)
		return nil
	}
	handler := s.handler(owner)
	handler.addReply(it, out)
	s.touch(handler)
	if live && handler.ledger.Deleted() {
		s.retire(handler)
	}
	if handler.ledger.Hot() && s.mayPromote(handler.ledger, e.items[i+1:]) {
		handler.publishAndReply()
		s.promote(ctx, handler)
	}
	return nil
}

// reply finishes a request that has no SKU handler. If its SKU was deleted after admission, other
// requests with its key may have joined it.
func (s *shardActor) reply(it item, out stock.Outcome) {
	if it.p == nil {
		return
	}
	joined := it.p.flight.TakeJoined()
	it.p.metrics().answered(out)
	it.p.finish(out)
	for _, f := range joined {
		s.output.reply(f.Owner.(*pending), out, it.term)
	}
}

// applyToShard applies a command for the whole shard, and passes it to the hot SKUs that it
// reaches.
func (s *shardActor) applyToShard(ctx actor.Context, at stock.Position, e *logEntry, it item) {
	s.r.changedAllAt.Store(e.index)
	reach := s.book.Reach(at, it.cmd)
	for _, h := range s.hot {
		if reach.Contains(h.number) {
			p := s.logEntryPart(h, at, e)
			p.items = append(p.items, item{cmd: it.cmd})
			p.next = 0
		}
	}
	shadows := s.shadowsAtRisk(it.cmd)
	out := s.book.Apply(at, it.cmd)
	for _, handler := range shadows {
		s.touch(handler)
		if handler.ledger.Deleted() {
			s.retire(handler)
		}
	}
	s.forgetRemoved()
	if it.p != nil {
		s.replies = append(s.replies, reply{it.p, out})
	}
	if ledger.TraitsOf(it.cmd).Broadcast() {
		s.measureShadowSKUs(reach)
		s.book.EachDecided(reach, func(l *ledger.Ledger) { s.touch(s.handler(ledger.Owner{Ledger: l, Number: l.Number()})) })
	}
	if ledger.TraitsOf(it.cmd).OpensTerm {
		s.open(ctx, e.term)
	}
	if mark, ok := it.cmd.(*ledger.HashMark); ok {
		s.applyHashMark(ctx, e, mark)
	}
}

// routeToHot adds a command to a hot SKU's part. A command that makes the SKU cold demotes it first
// and is applied after the ledger has returned.
func (s *shardActor) routeToHot(ctx actor.Context, at stock.Position, e *logEntry, i int, h *hotSKU) {
	if ledger.Demotes(e.items[i].cmd) && !h.handoffPending {
		e.collect(s.book.TakeEvents()) // The SKU may have been cold earlier in this entry.
		h.flush(ctx)
		s.demote(ctx, h)
	}
	s.fill(h, at, e, i)
}

// fill adds command i to a hot SKU's part. It does not copy consecutive commands.
func (s *shardActor) fill(h *hotSKU, at stock.Position, e *logEntry, i int) {
	p := s.logEntryPart(h, at, e)
	switch n := len(p.items); {
	case n == 0:
		p.items = e.items[i : i+1 : i+1]
		p.next = i + 1
	case p.next == i:
		p.items = e.items[i-n : i+1 : i+1]
		p.next = i + 1
	default:
		p.items = append(p.items, e.items[i])
		p.next = 0
	}
}

func (s *shardActor) logEntryPart(h *hotSKU, at stock.Position, e *logEntry) *logEntryPart {
	if h.filling == nil {
		e.holders.Add(1)
		h.filling = &logEntryPart{at: at, entry: e}
		s.filled = append(s.filled, h)
	}
	return h.filling
}

func (s *shardActor) visit(ctx actor.Context, m *visitor) {
	m.applied = s.index
	m.holders.Add(int64(len(s.hot)))
	if m.book != nil {
		m.book(s.book)
	}
	if m.handler != nil {
		for _, handler := range s.handlers {
			m.handler(handler)
		}
	}
	for _, h := range s.hot {
		h.send(ctx, m)
	}
	m.release()
}

// failed routes failed commands to their SKU handlers, which release the claims and reply.
func (s *shardActor) failed(ctx actor.Context, m *failed) {
	byHot := make(map[*hotSKU][]item)
	expiries := false
	for _, it := range m.items {
		owner := s.book.Owner(it.cmd)
		switch {
		case owner.Detached():
			h := s.hot[owner.Number]
			byHot[h] = append(byHot[h], it)
		case owner.Number != 0:
			handler := s.handler(owner)
			handler.addReply(it, m.out)
			s.touch(handler)
			expiries = expiries || it.p == nil // No caller retries the leader's own commands.
		default:
			s.reply(it, m.out)
		}
	}
	s.replyTouched()
	for h, items := range byHot {
		h.send(ctx, &failed{items: items, out: m.out})
	}
	if expiries {
		s.retryExpiryAt = s.r.clock.now().Add(expiryRetryMS)
	}
}
