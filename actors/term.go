// This file opens and closes admission when this replica gains or loses leadership. Every admitted
// command belongs to one term (R14).

package actors

import (
	"context"

	"github.com/asynkron/protoactor-go/actor"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// open opens admission after the term's opening entry is applied, unless the term has ended (rule
// R14). The first leader of a shard initializes the shard before that.
func (s *shardActor) open(ctx actor.Context, term uint64) {
	if term == 0 || term == s.term || term <= s.lastClosed || !s.r.log.Leads(term) {
		return
	}
	if !s.r.gate.agrees(term) {
		s.awaitingClocks = term
		return
	}
	if !s.book.Initialized() {
		s.output.propose(&s.r.cfg.Init, nil, term)
		if level := s.r.cfg.FirstLevel; level > 0 {
			s.output.propose(&ledger.RaiseLevel{Level: level}, nil, term)
		}
		return
	}
	if err := s.r.checkClock(s.book.Now()); err != nil {
		s.refuse(term, err)
		return
	}
	s.r.clock.open(s.book.Now())
	s.awaitingClocks = 0
	s.term = term
	s.openedAt = s.index
	s.r.beforeFirstTerm.CompareAndSwap(nil, &logHistory{flushMark: s.book.Flushed(), index: s.book.Index()})
	s.book.ResetDue()
	s.book.Each(s.watchQueue)
	s.startReports()
	for _, handler := range s.handlers {
		handler.open(term)
	}
	for _, h := range s.hot {
		h.send(ctx, &termOpened{term})
	}
	s.r.term.Store(term)
	s.hashes.arm(s.r.clock.now(), s.r.cfg.HashEvery)
	s.armSweep(false)
}

// startReports reports the decisions of cold SKUs that earlier leaders have left unacknowledged.
// A hot SKU's actor does so at termOpened.
func (s *shardActor) startReports() {
	leading, end := context.WithCancel(s.r.ctx)
	s.r.leading.Store(&leading)
	s.endTerm = end
	s.book.Each(func(l *ledger.Ledger) { s.r.reportDecisions(l, l.InProgress()) })
}

// reportDecisions passes the current decisions of some orders to the resolver (R34).
func (r *Replica) reportDecisions(l *ledger.Ledger, orders []stock.OrderID) {
	if r.cfg.OnDecision == nil {
		return
	}
	for _, id := range orders {
		r.cfg.OnDecision(*r.leading.Load(), id, l.Decision(id), r.clock.now())
	}
}

// refuse handles a failed clock check. A sole voter stops; other leaders transfer leadership.
func (s *shardActor) refuse(term uint64, err error) {
	if s.r.isSoleLeader(term) {
		s.r.fault(s.r.applying.Load(), err)
		return
	}
	s.awaitingClocks = term
	s.r.gate.refuse(term, err)
}

// close ends admission for all terms up to m.term.
func (s *shardActor) close(ctx actor.Context, m *termClosed) {
	s.lastClosed = max(s.lastClosed, m.term)
	s.r.checker.close(m.term)
	if s.term == 0 || s.term > m.term {
		return
	}
	s.r.term.Store(0)
	s.term = 0
	s.endTerm()
	s.sweeper.stop()
	clear(s.promoting)
	clear(s.queues)
	for _, handler := range s.handlers {
		handler.close()
	}
	for _, h := range s.hot {
		h.send(ctx, m)
	}
}
