// This file has the leader's periodic tasks: eviction, hash marks, and adopting the cluster's
// settings and feature level.

package actors

import (
	"strconv"

	"github.com/asynkron/protoactor-go/actor"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

const (
	// sweepEveryMS can be coarse, because no request waits for eviction.
	sweepEveryMS = 1000
	// sweepResumeMS is the pause between the parts of a large eviction. Orders pass in between.
	sweepResumeMS = 50
	// sweepLedgers limits the cold ledgers that one sweep inspects. The shard actor serves no
	// orders meanwhile.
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
// apply short, and only if they evict orders or drop pending erasures (rule R27).
func (s *shardActor) sweep(ctx actor.Context) {
	now := s.r.clock.now()
	if s.term == 0 || now < s.sweeper.at {
		return
	}
	span, next := s.book.Evictable(now, s.r.evictTo(), s.r.evictsEarly(), s.sweepFrom, sweepLedgers)
	s.sweepFrom = next
	if span == nil {
		span = s.book.ErasureMark(s.r.evictTo())
	}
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
	s.shedShadowSKUs(now)
	for _, h := range s.hot {
		h.send(ctx, &sweep{})
	}
}

// idleWritesPerDowntime keeps idle time to a quarter of MaxDowntime, which leaves the rest for real
// downtime.
const idleWritesPerDowntime = 4

// advanceIdleTime proposes a no-op in an idle shard. Without it, the next leader would mistake an
// idle period longer than MaxDowntime for a wrong clock (rule R2). With a standby, every sweep of
// an idle shard writes one, because the standby's lag is measured in log time.
func (s *shardActor) advanceIdleTime(now stock.Time) {
	cfg := &s.r.cfg
	idleMS := cfg.MaxDowntime.Milliseconds() / idleWritesPerDowntime
	if cfg.HasStandby != nil && cfg.HasStandby() {
		idleMS = min(idleMS, sweepEveryMS/2)
	}
	if now > s.book.Now().Add(idleMS) {
		s.output.propose(&ledger.RaiseLevel{Level: s.book.Level()}, nil, s.term)
	}
}

// reconcileSettings proposes the cluster's feature level and settings if the shard has different
// values.
func (s *shardActor) reconcileSettings(now stock.Time) {
	// The outcome is remembered until the deadline. It is far above a commit, so the command does
	// not expire in flight.
	const timeoutMS = 60_000
	cfg := &s.r.cfg
	if cfg.Level != nil {
		if to := cfg.Level(); to > s.book.Level() && to <= stock.Level {
			s.output.propose(&ledger.RaiseLevel{Level: to}, nil, s.term)
		}
	}
	if cfg.Settings == nil {
		return
	}
	if to, version := cfg.Settings(s.book.Settings()); version != 0 && to != s.book.Settings() {
		meta := ledger.Meta{Key: "table-" + strconv.FormatUint(version, 10), Deadline: now.Add(timeoutMS)}
		s.output.propose(&ledger.SetSettings{Meta: meta, Settings: to}, nil, s.term)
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
