package actors

import (
	"strconv"

	"github.com/asynkron/protoactor-go/actor"

	"holdfast/stock"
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
		s.opening = term
		s.output.propose(&s.r.cfg.Init, nil, term)
		if level := s.r.cfg.FirstLevel; level > 0 {
			s.output.propose(&stock.RaiseLevel{Level: level}, nil, term)
		}
		return
	}
	if err := s.r.checkClock(s.book.Now()); err != nil {
		s.refuse(term, err)
		return
	}
	s.r.clock.open(s.book.Now())
	s.opening, s.awaitingClocks, s.term = 0, 0, term
	s.r.beforeFirstTerm.CompareAndSwap(nil, &logHistory{flushMark: s.book.Flushed(), index: s.book.Index()})
	s.book.ResetDue()
	s.book.Each(s.watchQueue)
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

// expiryRetryMS delays the retry of a lost Expire, to avoid a busy loop while Raft rejects it.
const expiryRetryMS = 10

// expire proposes the release of due holds of cold SKUs (rule R3) and the due steps of their
// queues. It sets the next alarm.
func (s *shardActor) expire() {
	if s.term == 0 {
		s.alarm.stop()
		return
	}
	now := s.r.clock.now()
	if s.retryExpiryAt != 0 && s.retryExpiryAt <= now {
		s.retryExpiryAt = 0
		s.book.ResetDue()
	}
	for _, l := range s.book.TakeDue(now) {
		s.output.propose(&stock.Expire{SKU: l.Name()}, nil, s.term)
	}
	at, ok := s.book.NextDue()
	if s.retryExpiryAt != 0 && (!ok || s.retryExpiryAt < at) {
		at, ok = s.retryExpiryAt, true
	}
	if next, serving := s.serveQueues(now); serving && (!ok || next < at) {
		at, ok = next, true
	}
	s.alarm.set(&s.r.clock, at, ok, s.box)
}

const (
	sweepEveryMS = 1000
	// sweepResumeMS is the pause between the parts of a large eviction.
	sweepResumeMS = 50
	// sweepLedgers limits the cold ledgers that one sweep inspects.
	sweepLedgers = 4096
)

func (s *shardActor) armSweep(resume bool) {
	after := int64(sweepEveryMS)
	if resume {
		after = sweepResumeMS
	}
	s.sweeper.set(&s.r.clock, s.r.clock.now().Add(after), true, s.box)
}

// sweep runs the leader's periodic tasks. It proposes flush marks in small spans, which keeps each
// apply short, and only if they evict orders (rule R27).
func (s *shardActor) sweep(ctx actor.Context) {
	now := s.r.clock.now()
	if s.term == 0 || now < s.sweeper.at {
		return
	}
	span, next := s.book.Evictable(now, s.r.evictTo(), s.r.evictsEarly(), s.sweepFrom, sweepLedgers)
	s.sweepFrom = next
	if span != nil {
		s.output.propose(span, nil, s.term)
	}
	s.advanceIdleTime(now)
	s.reconcileSettings(now)
	s.proposeHashMark(now)
	s.armSweep(span != nil && next != 0)
	if now < s.hotSweepAt {
		return
	}
	s.hotSweepAt = now.Add(sweepEveryMS)
	for _, h := range s.hot {
		h.send(ctx, &sweep{})
	}
}

const idleWritesPerDowntime = 4

// advanceIdleTime proposes a no-op in an idle shard. Without it, the next leader would mistake an
// idle period longer than MaxDowntime for a wrong clock (rule R2).
func (s *shardActor) advanceIdleTime(now stock.Time) {
	if now > s.book.Now().Add(s.r.cfg.MaxDowntime.Milliseconds()/idleWritesPerDowntime) {
		s.output.propose(&stock.RaiseLevel{Level: s.book.Level()}, nil, s.term)
	}
}

// reconcileSettings proposes the cluster's feature level and settings if the shard has different
// values.
func (s *shardActor) reconcileSettings(now stock.Time) {
	const timeoutMS = 60_000
	cfg := &s.r.cfg
	if cfg.Level != nil {
		if to := cfg.Level(); to > s.book.Level() && to <= stock.Level {
			s.output.propose(&stock.RaiseLevel{Level: to}, nil, s.term)
		}
	}
	if cfg.Settings == nil {
		return
	}
	if to, version := cfg.Settings(s.book.Settings()); version != 0 && to != s.book.Settings() {
		meta := stock.Meta{Key: "table-" + strconv.FormatUint(version, 10), Deadline: now.Add(timeoutMS)}
		s.output.propose(&stock.SetSettings{Meta: meta, Settings: to}, nil, s.term)
	}
}

func (s *shardActor) publishSettings() {
	if s.r.Settings() != s.book.Settings() {
		settings := s.book.Settings()
		s.r.settings.Store(&settings)
	}
}

// Settings returns the shard's settings as of the last applied entry, or zero before the first.
func (r *Replica) Settings() stock.Settings { return *r.settings.Load() }
