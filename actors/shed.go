// This file keeps shadow SKUs from taking the memory and the actors that real SKUs need, and keeps
// them out of the metrics. It affects only admission and what the leader proposes (R1).

package actors

import (
	"fmt"
	"sync"
	"sync/atomic"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

const (
	// maxHotShadow is the part of maxHotDetected that shadow SKUs can take. It also applies if a
	// client marks them as hot. Further shadow SKUs stay in the shard actor.
	maxHotShadow = 32
	// These sizes are reserved for a new record or SKU until its call ends. They are about those of
	// an order and of a SKU with the longest strings.
	shadowRecordBytes = 1024
	shadowSKUBytes    = 3072
	// maxShadowDeletes limits the deletions of one sweep, because orders wait behind them.
	maxShadowDeletes = 4096
	// shadowDeleteTimeoutMS is far above a commit. The next sweep repeats a lost deletion.
	shadowDeleteTimeoutMS = 5000
)

// ShadowUse is the number of shadow SKUs and the memory of their ledgers.
type ShadowUse struct{ SKUs, Bytes int64 }

// ShadowUse returns what the replica's actors have published, or zero after Close.
func (r *Replica) ShadowUse() ShadowUse {
	if r.isClosed() {
		return ShadowUse{}
	}
	set := &r.directory.shadow
	return ShadowUse{set.skus.Load(), set.bytes.Load()}
}

// ShadowUse returns the sum over the local replicas.
func (g *Gateway) ShadowUse() (sum ShadowUse) {
	for _, r := range g.Replicas() {
		use := r.ShadowUse()
		sum.SKUs += use.SKUs
		sum.Bytes += use.Bytes
	}
	return sum
}

// ShadowBudget is what the voters of a shard can spare for its shadow SKUs.
type ShadowBudget struct {
	// Bytes is the ShadowUse.Bytes from which the leader adds no shadow record or SKU.
	Bytes int64
	// DeleteAll makes the leader delete the shadow SKUs.
	DeleteAll bool
}

// SetShadowBudget replaces the budget. A new replica has no limit.
func (r *Replica) SetShadowBudget(b ShadowBudget) { r.shadowBudget.Store(&b) }

// shadowSet has the shadow ledgers of a replica. A deleted ledger counts as no SKU, but takes some
// bytes until it is removed. Invariant: skus and bytes are the sums over ledgers.
type shadowSet struct {
	mu          sync.Mutex
	ledgers     map[*directoryRecord]ShadowUse
	skus, bytes atomic.Int64
}

func (s *shadowSet) add(e *directoryRecord) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ledgers == nil {
		s.ledgers = make(map[*directoryRecord]ShadowUse)
	}
	s.ledgers[e] = ShadowUse{}
}

// update ignores an unknown record, because an actor may still publish after a restore.
func (s *shadowSet) update(e *directoryRecord, l *ledger.Ledger) {
	use := ShadowUse{Bytes: l.MemoryBytes()}
	if !l.Deleted() {
		use.SKUs = 1
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if old, known := s.ledgers[e]; known {
		s.skus.Add(use.SKUs - old.SKUs)
		s.bytes.Add(use.Bytes - old.Bytes)
		s.ledgers[e] = use
	}
}

func (s *shadowSet) remove(e *directoryRecord) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.skus.Add(-s.ledgers[e].SKUs)
	s.bytes.Add(-s.ledgers[e].Bytes)
	delete(s.ledgers, e)
	if len(s.ledgers) == 0 {
		s.ledgers = nil // Go maps never shrink.
	}
}

func (s *shadowSet) clear() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ledgers = nil
	s.skus.Store(0)
	s.bytes.Store(0)
}

// names returns up to limit SKUs, in any order.
func (s *shadowSet) names(limit int) (names []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for e, use := range s.ledgers {
		if len(names) == limit {
			break
		}
		if use.SKUs > 0 {
			names = append(names, e.published.Load().SKU)
		}
	}
	return names
}

// reserveMemory returns the bound that refuses a request which would be proposed, or "". l is nil
// if the SKU does not exist. A shadow command counts against the budget while it is in flight.
func (r *Replica) reserveMemory(p *pending, l *ledger.Ledger) (bound string) {
	req := p.flight.Req
	if p.group.shedFirst && addsShadowRecord(req, l) {
		used := r.shadowReserved.Load() + r.directory.shadow.bytes.Load()
		if budget := r.shadowBudget.Load(); budget != nil && used >= budget.Bytes {
			return ledger.BoundShadowMemory
		}
		bytes := int32(shadowRecordBytes)
		if l == nil || l.Deleted() {
			bytes = shadowSKUBytes
		}
		bytes += int32(ledger.NewVariantsBytes(req))
		p.group.reserved.Add(bytes)
		r.shadowReserved.Add(int64(bytes))
	}
	if r.memoryPressure().Refuses(req, l) {
		return boundMemory
	}
	return ""
}

// addsShadowRecord includes an operator's commands, because the ledger remembers their outcomes.
func addsShadowRecord(req ledger.Request, l *ledger.Ledger) bool {
	return ledger.TraitsOf(req).Class == ledger.Operator || ledger.CriticalPressure.Refuses(req, l)
}

// measureShadowSKUs updates the sizes of the cold shadow SKUs after an eviction.
func (s *shardActor) measureShadowSKUs(reach ledger.Reach) {
	d := &s.r.directory
	s.book.EachShadow(func(l *ledger.Ledger) {
		if reach.Contains(l.Number()) {
			d.shadow.update(d.add(l), l)
		}
	})
}

// shedShadowSKUs proposes the deletions that the budget demands.
func (s *shardActor) shedShadowSKUs(now stock.Time) {
	if budget := s.r.shadowBudget.Load(); budget == nil || !budget.DeleteAll {
		return
	}
	names := s.r.directory.shadow.names(maxShadowDeletes)
	for i, name := range names {
		meta := ledger.Meta{Key: fmt.Sprintf("shed-%d-%d-%d", s.term, now, i), Deadline: now.Add(shadowDeleteTimeoutMS)}
		s.output.propose(&ledger.Delete{Meta: meta, SKU: name}, nil, s.term)
	}
	if len(names) > 0 {
		s.r.logger.Warn("deleting shadow SKUs, because a voter is short of memory", "shard", s.r.shard, "skus", len(names))
	}
}

// hasActorFor reports whether maxHotShadow allows an actor for a ledger.
func (s *shardActor) hasActorFor(l *ledger.Ledger) bool {
	return !l.Shadow() || s.hotShadow < maxHotShadow
}

// countHot adds n, 1 or -1, to the number of SKUs with an actor.
func (s *shardActor) countHot(h *hotSKU, n int) {
	if h.dirRecord.shadow {
		s.hotShadow += n
	} else {
		s.r.metrics.hot.Add(float64(n))
	}
}

// of returns the metrics that count real or shadow traffic.
func (m *metrics) of(shadow bool) *metrics {
	if shadow {
		return m.discarded
	}
	return m
}

func (h *skuHandler) metrics() *metrics { return h.r.metrics.of(h.shadow) }

func (p *pending) metrics() *metrics {
	return p.group.replica.metrics.of(ledger.IsShadowRequest(p.flight.Req))
}
