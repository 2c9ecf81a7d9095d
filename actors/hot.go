package actors

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// hotSKU is the shard actor's handle for a SKU with its own actor. A SKU changes actors at a log
// position (rule R16). On promotion, the handler moves to the new actor before its PID is
// published. On demotion, the shard actor buffers the SKU's messages until the handler is back.
type hotSKU struct {
	number    uint32
	pid       *actor.PID
	dirRecord *directoryRecord
	// filling collects the SKU's commands of the current entry.
	filling *logEntryPart
	// handoffPending is set during a demotion. Messages then wait in buffered and requests.
	handoffPending bool
	buffered       []any
	requests       []*pending
}

func (h *hotSKU) send(ctx actor.Context, msg any) {
	if h.handoffPending {
		h.buffered = append(h.buffered, msg)
		return
	}
	ctx.Send(h.pid, msg)
}

func (h *hotSKU) flush(ctx actor.Context) {
	if h.filling != nil {
		h.send(ctx, h.filling)
		h.filling = nil
	}
}

func (h *hotSKU) forward(ctx actor.Context, p *pending) {
	if h.handoffPending {
		h.requests = append(h.requests, p)
		return
	}
	ctx.Send(h.pid, p)
}

const (
	// hotWindowMS is the period in which requests are counted. It is short, so that a SKU gets its
	// own actor early in a rush.
	hotWindowMS = 250
	// maxHotDetected is the number of hot SKUs in a shard at which detection stops. The limit keeps
	// a client that orders many SKUs from creating ever more actors.
	maxHotDetected = 256
	// promotionTimeoutMS is the time after which a lost promotion is proposed again. It is far
	// above a commit, so that a slow promotion is not proposed twice.
	promotionTimeoutMS = 5000
)

// detectHot counts a request for a cold SKU. At the first request above HotRPS in a window, the
// leader proposes the same change as an operator who marks the SKU as hot.
func (s *shardActor) detectHot(h *skuHandler, clock stock.Time) {
	if clock >= h.windowEnd {
		h.windowEnd = clock.Add(hotWindowMS)
		h.requests = 0
	}
	h.requests++
	rps := s.r.cfg.HotRPS
	if int(h.requests) != max(1, rps/(1000/hotWindowMS))+1 || rps == 0 || s.term == 0 || h.ledger.Broken() {
		return
	}
	if !s.book.MayDetach(h.ledger) {
		return
	}
	maps.DeleteFunc(s.promoting, func(_ uint32, deadline stock.Time) bool { return deadline <= clock })
	number := h.ledger.Number()
	if s.promoting[number] != 0 || len(s.hot)+len(s.promoting) >= maxHotDetected {
		return
	}
	if h.shadow && s.hotShadow+len(s.promoting) >= maxHotShadow {
		return
	}
	meta := ledger.Meta{Key: fmt.Sprintf("hot-%d-%d", s.term, clock), Deadline: clock.Add(promotionTimeoutMS)}
	s.promoting[number] = meta.Deadline
	s.output.propose(&ledger.Update{Meta: meta, SKU: h.ledger.Name(), Patch: stock.Patch{Hot: new(true)}}, nil, s.term)
	h.metrics().detected.Inc()
}

// promote moves a SKU to its own actor.
func (s *shardActor) promote(ctx actor.Context, handler *skuHandler) {
	number := handler.ledger.Number()
	s.book.Detach(number)
	delete(s.handlers, number)
	delete(s.promoting, number)
	s.touched = slices.DeleteFunc(s.touched, func(o *skuHandler) bool { return o == handler })
	handler.touched = false
	child := &hotActor{r: s.r, handler: handler, box: newMailbox(undeliverable)}
	handler.output = &child.output
	pid := ctx.SpawnPrefix(s.r.props(child, child.box), "sku-")
	h := &hotSKU{number: number, pid: pid, dirRecord: handler.dirRecord}
	s.hot[number] = h
	ctx.Send(pid, &wake{})
	handler.dirRecord.pid.Store(pid)
	s.r.directory.hot.Store(handler.dirRecord, handler.ledger.Name())
	s.countHot(h, 1)
	handler.metrics().toHot.Inc()
}

// demote requests the ledger back from a hot SKU's actor.
func (s *shardActor) demote(ctx actor.Context, h *hotSKU) {
	h.dirRecord.pid.Store(nil)
	s.r.directory.hot.Delete(h.dirRecord)
	ctx.Send(h.pid, &demotion{h})
	h.handoffPending = true
}

// attachLedger completes a demotion and processes the buffered messages.
func (s *shardActor) attachLedger(ctx actor.Context, m *returnedLedger) {
	handler := m.handler
	h := m.of
	number := m.handler.ledger.Number()
	if s.hot[number] != h {
		undeliverable(m) // A restore replaced the state during the demotion.
		return
	}
	delete(s.hot, number)
	s.countHot(h, -1)
	handler.metrics().toCold.Inc()
	handler.output = &s.output
	handler.expiry = nil
	for _, msg := range h.buffered {
		handler.handle(msg, s.box)
	}
	s.book.Attach(handler.ledger)
	s.handlers[number] = handler
	s.watchQueue(handler.ledger)
	if handler.ledger.Hot() && s.mayPromote(handler.ledger, s.postponedItems()) {
		s.promote(ctx, handler)
	}
	clock := s.r.clock.now()
	for _, p := range h.requests {
		s.request(ctx, p, clock)
	}
}

// restore replaces the whole state.
func (s *shardActor) restore(ctx actor.Context, m *restored) {
	for _, h := range s.hot {
		ctx.Stop(h.pid)
		s.countHot(h, -1)
	}
	s.abandonAll()
	s.r.directory.clear()
	s.book = m.book
	s.index = m.book.Index()
	s.r.changedAllAt.Store(s.index)
	// Assume that the state has changed since the last hash mark.
	s.hashes.worked = s.index
	s.hashes.marked = 0
	s.r.hashes.forget()
	s.publishSettings()
	s.handlers = make(map[uint32]*skuHandler)
	s.hot = make(map[uint32]*hotSKU)
	var hot []*skuHandler
	s.book.Each(func(l *ledger.Ledger) {
		dirRecord := s.r.directory.add(l)
		handler := newSKUHandler(s.r, l, dirRecord, 0, &s.output)
		handler.publish()
		if l.Hot() && s.book.MayDetach(l) {
			hot = append(hot, handler)
		}
	})
	for _, handler := range hot {
		if s.hasActorFor(handler.ledger) {
			s.promote(ctx, handler)
		}
	}
	close(m.done)
}

// abandonAll finishes all requests that wait in this actor.
func (s *shardActor) abandonAll() {
	for _, handler := range s.handlers {
		handler.close()
	}
	for _, h := range s.hot {
		for _, p := range h.requests {
			p.finish(stock.Outcome{Code: stock.NoLeader})
		}
		for _, msg := range h.buffered {
			undeliverable(msg)
		}
	}
	s.output.abandon()
}

// cooldownPeriod is the idle time after which a demoted actor stops forwarding requests and exits.
// Requests that were sent to its old address arrive long before.
const cooldownPeriod = time.Second

// hotActor runs the handler of one hot SKU, in parallel with the rest of its shard.
type hotActor struct {
	r   *Replica
	box *mailbox
	// handler is nil after demotion.
	handler *skuHandler
	output  outputBuffer
	alarm   alarmClock
	// cooldown starts at demotion. gotRequest restarts it.
	cooldown   *time.Timer
	gotRequest bool
}

// Receive implements actor.Actor.
func (h *hotActor) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *messageBatch:
		h.handleBatch(ctx, m)
	case *actor.Stopping:
		h.alarm.stop()
		if h.cooldown != nil {
			h.cooldown.Stop()
		}
	case *actor.Stopped:
		undeliverableAll(h.box.close())
		if h.handler != nil {
			h.handler.close()
		}
		h.output.abandon()
	}
}

func (h *hotActor) handleBatch(ctx actor.Context, b *messageBatch) {
	for _, msg := range b.priority {
		h.handlePriority(ctx, msg)
	}
	clock := h.r.clock.now() // Read after all requests of the batch have arrived.
	if h.handler == nil {
		for _, p := range b.requests {
			h.gotRequest = true
			h.r.send(p)
		}
	} else {
		h.handler.admitAll(b.requests, clock)
		at, ok := h.handler.expire()
		if next, serving := h.handler.serveQueue(clock); serving && (!ok || next < at) {
			at = next
			ok = true
		}
		h.alarm.set(&h.r.clock, at, ok, h.box)
	}
	h.r.flushOutput(&h.output)
}

func (h *hotActor) handlePriority(ctx actor.Context, msg any) {
	switch m := msg.(type) {
	case *wake:
		h.alarm.stop() // handleBatch sets it again.
	case *demotion:
		handler := h.handler
		h.handler = nil
		h.alarm.stop()
		h.r.flushOutput(&h.output)
		h.r.send(&returnedLedger{handler, m.of})
		h.cooldown = time.AfterFunc(cooldownPeriod, func() { h.box.PostUserMessage(&cooldownTick{}) })
	case *cooldownTick:
		if h.gotRequest {
			h.gotRequest = false
			h.cooldown.Reset(cooldownPeriod)
			return
		}
		ctx.Stop(ctx.Self())
	default:
		h.handler.handle(msg, h.box)
	}
}
