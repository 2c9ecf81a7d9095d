// Step 4 of an order: the order has a token, and the actor has applied the entries that were queued
// before it. admit parks it, refuses it or adds it to the outputBuffer. After each message batch,
// flushOutput sends that buffer to the proposer (step 5).
//
// Step 11 of an order: the entry is committed, and the ledger has decided. publishAndReply
// publishes availability and wakes the caller in step 3.

package actors

import (
	"cmp"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// skuHandler admits, applies and replies for one SKU. One actor owns it at a time.
type skuHandler struct {
	r         *Replica
	ledger    *ledger.Ledger
	admission ledger.Admission
	dirRecord *directoryRecord
	// term is the term for which admission is open, or 0.
	term uint64
	// expiry is the Expire in flight, or nil. A lost Expire is proposed again at retryAt.
	expiry  ledger.Command
	retryAt stock.Time
	replies []reply
	shadow  bool
	touched bool // listed in shardActor.touched
	// inDemand is set by the first request for a cold SKU that is not of the class
	// ledger.Catalogue.
	inDemand bool
	// requests counts the requests of a cold SKU in the window that ends at windowEnd.
	requests  int32
	windowEnd stock.Time
	queue     queueTimer
	// listed is the SKU's element in refunds. It is zero until the first publish.
	refunds *refundSet
	listed  stock.RefundSKU
	// output belongs to the owning actor.
	output *outputBuffer
}

type reply struct {
	p   *pending
	out stock.Outcome
}

func newSKUHandler(r *Replica, l *ledger.Ledger, dirRecord *directoryRecord, term uint64, t *outputBuffer) *skuHandler {
	h := &skuHandler{r: r, ledger: l, dirRecord: dirRecord, term: term, output: t, refunds: r.directory.refundSet()}
	h.shadow = l.Shadow()
	h.admission.MaxParked = r.cfg.MaxParked
	h.admission.MaxRemembered = r.cfg.MaxRemembered
	h.admission.MaxRecords = r.cfg.MaxRecords
	return h
}

func (h *skuHandler) admitAll(requests []*pending, clock stock.Time) {
	var prefetcher ledger.Prefetcher
	for i, p := range requests {
		if i%ledger.PrefetchOrders == 0 {
			for _, next := range requests[i:min(i+ledger.PrefetchOrders, len(requests))] {
				prefetcher.Add(h.ledger, &h.admission, next.flight.Req)
			}
			prefetcher.Fetch()
		}
		h.admit(p, clock)
	}
}

// admit proposes, parks or refuses a request. clock must be read after the request arrived.
func (h *skuHandler) admit(p *pending, clock stock.Time) {
	switch {
	case p.abandoned():
		p.finish(stock.Outcome{Code: stock.DeadlineExceeded})
		return
	case p.group.readIndex != nil:
		h.decideAtFollower(p, p.group.readIndex)
		return
	case h.term == 0:
		p.finish(stock.Outcome{Code: stock.NoLeader})
		return
	}
	h.admission.MemoryShort = h.r.memoryPressure() >= ledger.RaisedPressure
	action, out := h.admission.Admit(h.ledger, clock, &p.flight)
	h.dispatch(&p.flight, action, out)
}

func (h *skuHandler) dispatch(f *ledger.Flight, action ledger.Action, out stock.Outcome) {
	p := f.Owner.(*pending)
	switch action {
	case ledger.Reply:
		if out.Code == stock.OK && ledger.TraitsOf(f.Req).Forecast {
			h.passCheck(p, out)
			return
		}
		h.output.reply(p, out, h.term)
	case ledger.Propose:
		bound := h.r.reserveMemory(p, h.ledger)
		if bound != "" {
			joined := h.admission.Finish(f)
			out := overloaded(bound)
			h.output.reply(p, out, h.term)
			h.replyToDuplicates(joined, out)
			return
		}
		h.output.propose(f.Req.(ledger.Command), p, h.term)
	case ledger.Park:
		h.metrics().parked.Inc()
	case ledger.Join:
		// The original may be in the log, so this duplicate must not time out as "not executed".
		if _, order := f.Req.(*ledger.Place); order {
			p.markProposed()
		}
	}
}

// passCheck replies to a Check that would let a Place be proposed. It needs no leadership check,
// because it promises nothing: the log decides the Begin or Prepare that follows.
func (h *skuHandler) passCheck(p *pending, out stock.Outcome) {
	bound := h.r.reserveMemory(p, h.ledger)
	if bound != "" {
		out = overloaded(bound)
	}
	h.metrics().refused(out)
	p.finish(out)
}

// handle processes a message for a hot SKU. box belongs to the calling actor.
func (h *skuHandler) handle(msg any, box *mailbox) {
	switch m := msg.(type) {
	case *logEntryPart:
		box.applying = m.at.Index
		h.apply(m)
		m.entry.release()
	case *failed:
		h.failed(m)
	case *visitor:
		if m.ledger != nil {
			m.ledger(h.ledger, m.applied)
		}
		if m.handler != nil {
			m.handler(h)
		}
		m.release()
	case *sweep:
		to := h.r.evictTo()
		n := h.ledger.Number()
		early := h.r.evictsEarly()
		if h.term != 0 && h.ledger.Evictable(h.r.clock.now(), to, early) {
			h.output.propose(&ledger.FlushSpan{Index: to, First: n, Last: n, Early: early}, nil, h.term)
		}
	case *termOpened:
		h.open(m.term)
		h.r.reportDecisions(h.ledger, h.ledger.InProgress())
	case *termClosed:
		h.close()
	}
}

// apply executes a hot SKU's commands of one entry and replies.
func (h *skuHandler) apply(m *logEntryPart) {
	var prefetcher ledger.Prefetcher
	for i, it := range m.items {
		if i%ledger.PrefetchOrders == 0 {
			h.prefetch(&prefetcher, m.items[i:min(i+ledger.PrefetchOrders, len(m.items))])
		}
		if it.p == nil {
			h.ledger.ApplyNoReply(m.at, it.cmd)
			h.addReply(it, stock.Outcome{})
			continue
		}
		h.addReply(it, h.ledger.Apply(m.at, it.cmd))
	}
	h.ledger.Preallocate(0)
	h.r.count(h.ledger.TakeTransitions(), h.term, m.at.Index)
	h.r.progress.changes.Add(h.ledger.TakeChangeCount())
	m.entry.collect(h.ledger.TakeEvents())
	h.publishAndReply()
}

// prefetch warms the CPU cache for the next commands and preallocates their replies.
func (h *skuHandler) prefetch(prefetcher *ledger.Prefetcher, items []item) {
	answers := 0
	for _, it := range items {
		prefetcher.Add(h.ledger, &h.admission, it.cmd)
		if _, order := it.cmd.(*ledger.Place); order && it.p != nil {
			answers++
		}
	}
	prefetcher.Fetch()
	h.ledger.Preallocate(answers)
}

// addReply buffers an outcome until publishAndReply, or notes that the handler's own command is no
// longer in flight.
func (h *skuHandler) addReply(it item, out stock.Outcome) {
	switch {
	case it.p != nil:
		h.replies = append(h.replies, reply{it.p, out})
	case it.cmd == h.expiry:
		h.expiry = nil
	case it.cmd == h.queue.step:
		h.queue.step = nil
	}
}

// publishAndReply publishes availability, then replies, then retries parked requests. So a client
// that has its response also sees the change (R12).
func (h *skuHandler) publishAndReply() {
	h.publish()
	var all batchCompletion
	for i := range h.replies {
		a := &h.replies[i]
		joined := h.admission.Finish(&a.p.flight)
		h.metrics().answered(a.out)
		all.finish(a.p, a.out)
		if len(joined) > 0 {
			h.replyToDuplicates(joined, a.out)
		}
	}
	all.end()
	clear(h.replies)
	h.replies = h.replies[:0]
	h.retryParked()
	decided := h.ledger.TakeDecided()
	if h.term != 0 {
		h.r.reportDecisions(h.ledger, decided)
	}
}

func (h *skuHandler) publish() {
	a := h.ledger.Availability()
	h.dirRecord.publishVariants(h.ledger, a.Variants)
	h.dirRecord.published.Store(&a)
	if h.shadow {
		h.r.directory.shadow.update(h.dirRecord, h.ledger)
	}
	if short := a.Shortfall > 0; short != h.dirRecord.short {
		h.dirRecord.short = short
		mark(&h.r.directory.short, h.dirRecord, a.SKU, short)
	}
	if sealed := a.Draw == stock.DrawSealed; sealed != h.dirRecord.sealed && !h.shadow {
		h.dirRecord.sealed = sealed
		mark(&h.r.directory.sealed, h.dirRecord, a.SKU, sealed)
	}
	if a.AutoFrozen != h.dirRecord.autoFrozen && !h.shadow {
		h.dirRecord.autoFrozen = a.AutoFrozen
		mark(&h.r.directory.autoFrozen, h.dirRecord, a.SKU, a.AutoFrozen)
	}
	if a.Recovering != h.dirRecord.recovering {
		h.dirRecord.recovering = a.Recovering
		mark(&h.r.directory.recovering, h.dirRecord, a.SKU, a.Recovering)
	}
	if k := h.ledger.RefundSKU(); k != h.listed {
		h.listed = k
		h.refunds.set(k)
	}
	if h.ledger.Broken() {
		h.r.reportBroken(h.ledger.Number())
	}
}

// replyToDuplicates handles requests that waited for another request with the same key.
func (h *skuHandler) replyToDuplicates(joined []*ledger.Flight, out stock.Outcome) {
	for _, f := range joined {
		p := f.Owner.(*pending)
		c, place := f.Req.(*ledger.Place)
		switch {
		case !place, out.Code == stock.DeadlineExceeded:
			h.admit(p, h.r.clock.now())
		// Another copy may be in flight, so only the log may refuse this request (rule R4).
		case c.Retry && !out.Code.Executed():
			h.admit(p, h.r.clock.now())
		// An acceptance stays valid under any leader.
		case out.Code == stock.OK:
			same := out
			same.Replayed = true
			same.Current = cmp.Or(out.Current, out.Order.State)
			p.finish(same)
		// The refusal may be older than this duplicate, so it needs a leadership check.
		default:
			h.output.reply(p, out, h.term)
		}
	}
}

func (h *skuHandler) retryParked() {
	if h.admission.Parked() == 0 {
		return
	}
	now := h.r.clock.now()
	h.admission.Reconsider(h.ledger, now, h.abandoned, func(f *ledger.Flight, action ledger.Action, out stock.Outcome) {
		h.metrics().parked.Dec()
		if action == 0 {
			action = ledger.Reply
			out = stock.Outcome{Code: stock.DeadlineExceeded}
		}
		if action != ledger.Reply {
			h.dispatch(f, action, out)
			return
		}
		joined := h.admission.Finish(f)
		h.dispatch(f, action, out)
		h.replyToDuplicates(joined, out)
	})
}

func (h *skuHandler) abandoned(f *ledger.Flight) bool { return f.Owner.(*pending).abandoned() }

func (h *skuHandler) failed(m *failed) {
	for _, it := range m.items {
		if it.cmd == h.expiry {
			h.retryAt = h.r.clock.now().Add(expiryRetryMS)
		}
		h.addReply(it, m.out)
	}
	h.publishAndReply()
}

func (h *skuHandler) open(term uint64) {
	h.term = term
	h.expiry = nil
	h.retryAt = 0
	h.queue.next = 0
	h.queue.step = nil
	h.publish()
}

// close rejects the parked requests. The proposer resolves proposed requests, so a closed term
// leaves nothing in flight (R11, R14).
func (h *skuHandler) close() {
	h.term = 0
	h.reportIdleStock(0)
	for _, f := range h.admission.Clear() {
		h.metrics().parked.Dec()
		p := f.Owner.(*pending)
		joined := h.admission.Finish(f)
		p.finish(stock.Outcome{Code: stock.NoLeader})
		h.replyToDuplicates(joined, stock.Outcome{Code: stock.NoLeader})
	}
}

// SetMemoryPressure selects the commands that the replica refuses at admission.
func (r *Replica) SetMemoryPressure(p ledger.MemoryPressure) { r.pressure.Store(int32(p)) }

func (r *Replica) memoryPressure() ledger.MemoryPressure {
	return ledger.MemoryPressure(r.pressure.Load())
}

// evictsEarly returns FlushSpan.Early.
func (r *Replica) evictsEarly() bool {
	return r.memoryPressure() >= ledger.RaisedPressure
}

// outputBuffer collects an actor's commands and replies during one message batch.
type outputBuffer struct {
	items       []item
	unconfirmed []unconfirmedReply
}

// propose buffers a command. p is nil if no caller waits for it.
func (b *outputBuffer) propose(cmd ledger.Command, p *pending, term uint64) {
	b.items = append(b.items, item{cmd, p, term})
}

// flushOutput submits the commands first, so that their entry can serve as the leadership check.
func (r *Replica) flushOutput(b *outputBuffer) {
	b.items = r.submit(b.items)
	if len(b.unconfirmed) > 0 {
		r.confirm(b.unconfirmed)
		clear(b.unconfirmed)
		b.unconfirmed = b.unconfirmed[:0]
	}
}

// submit passes ownership of items to the proposer and returns a new buffer.
func (r *Replica) submit(items []item) []item {
	if len(items) == 0 {
		return items
	}
	r.proposer.box.PostUserMessage(&submit{items})
	return make([]item, 0, min(len(items), maxBatchRequests))
}

// abandon rejects the buffered requests of a stopped actor.
func (b *outputBuffer) abandon() {
	finishItems(b.items, stock.Outcome{Code: stock.NoLeader})
	rejectUnconfirmed(b.unconfirmed)
	b.items = nil
	b.unconfirmed = nil
}
