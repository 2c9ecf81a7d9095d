package actors

import (
	"context"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// visitor reads the whole state of a replica at one log position. The shard actor calls book. Then
// the actors of hot SKUs call ledger, concurrently. All callbacks are optional.
type visitor struct {
	book    func(*ledger.Book)
	ledger  func(l *ledger.Ledger, applied uint64)
	handler func(*skuHandler)
	then    func() // called after a complete visit

	applied    uint64        // the last entry before the visit
	holders    atomic.Int64  // actors that have yet to be visited
	incomplete atomic.Bool   // an actor had stopped, so the visit is incomplete
	done       chan struct{} // closed by the last holder
}

func (m *visitor) release() {
	if m.holders.Add(-1) != 0 {
		return
	}
	if m.then != nil && !m.incomplete.Load() {
		m.then()
	}
	close(m.done)
}

// visit sends m through all actors and waits. After an error the callbacks may still run.
func (r *Replica) visit(ctx context.Context, m *visitor) error {
	m.done = make(chan struct{})
	m.holders.Store(1)
	r.send(m)
	select {
	case <-m.done:
	case <-ctx.Done():
		return ctx.Err()
	case <-r.closed:
		return ErrClosed
	}
	switch {
	case !m.incomplete.Load():
		return nil
	case r.isClosed():
		return ErrClosed
	}
	return ErrReplaced
}

// Ping returns when the shard actor and all hot SKU actors have responded.
func (r *Replica) Ping(ctx context.Context) error { return r.visit(ctx, &visitor{}) }

// snapshotPause is the ratio of sleep to work while a snapshot is written. It leaves three quarters
// of the writer's core to orders.
const snapshotPause = 3

// Snapshot returns a copy-on-write view of the state after the last call of Apply. The actors
// continue while it is written (R23).
func (r *Replica) Snapshot() (io.WriterTo, error) {
	var mu sync.Mutex
	var cut *ledger.Cut
	err := r.visit(context.Background(), &visitor{
		book: func(b *ledger.Book) { cut = b.Cut() },
		ledger: func(l *ledger.Ledger, _ uint64) {
			part := l.Cut()
			mu.Lock()
			defer mu.Unlock()
			cut.Add(part)
		},
	})
	if err != nil {
		return nil, err
	}
	cut.OnCorrupt = func(err error) { r.fault(0, fmt.Errorf("%w: %w", ErrDamaged, err)) }
	var resumed time.Time
	cut.Yield = func() {
		if !resumed.IsZero() {
			time.Sleep(snapshotPause * time.Since(resumed))
		}
		resumed = time.Now()
	}
	if r.cfg.Feed != nil {
		return &feedSnapshot{cut, r.cfg.Feed}, nil
	}
	return cut, nil
}

// Restore replaces the state with a snapshot and waits until the actors use it.
func (r *Replica) Restore(src io.Reader) error {
	book, err := ledger.ReadSnapshot(src)
	if err != nil {
		return err
	}
	r.configure(book)
	m := &restored{book: book, done: make(chan struct{})}
	r.send(m)
	select {
	case <-m.done:
		r.progress.restart(book.Index())
		return nil
	case <-r.closed:
		return ErrClosed
	}
}

// Hash returns the hash of the current state and the index of its last entry.
func (r *Replica) Hash(ctx context.Context) (hash, index uint64, err error) {
	var sum, at atomic.Uint64
	err = r.visit(ctx, &visitor{
		book: func(b *ledger.Book) {
			at.Store(b.Index())
			sum.Add(b.Hash())
		},
		ledger: func(l *ledger.Ledger, _ uint64) { sum.Add(l.Hash()) },
	})
	return sum.Load(), at.Load(), err
}

// Changes returns changed rows; see ledger.Journal.Changes. UpTo is the lowest index that any actor
// reached. With limit 0 it returns no rows, only the applied index.
func (r *Replica) Changes(ctx context.Context, since uint64, limit int) (stock.Changes, error) {
	var mu sync.Mutex
	var all stock.Changes
	durable := r.flushed.Load()
	span := func(applied uint64) ledger.Span {
		s := ledger.Span{Since: since, Limit: limit, Durable: durable, Applied: applied}
		if limit == 0 {
			s.Since = max(since, applied)
		}
		return s
	}
	err := r.visit(ctx, &visitor{
		book: func(b *ledger.Book) { all = b.Changes(span(b.Index())) },
		ledger: func(l *ledger.Ledger, applied uint64) {
			part := l.Changes(span(applied))
			mu.Lock()
			defer mu.Unlock()
			all.UpTo = min(all.UpTo, part.UpTo)
			all.More = all.More || part.More
			if len(all.Orders) == 0 { // Avoids a copy: one part usually has most rows.
				all.Orders = part.Orders
			} else {
				all.Orders = append(all.Orders, part.Orders...)
			}
			all.SKUs = append(all.SKUs, part.SKUs...)
			all.Variants = append(all.Variants, part.Variants...)
			all.DeletedVariants = append(all.DeletedVariants, part.DeletedVariants...)
			all.Refunds = append(all.Refunds, part.Refunds...)
		},
	})
	if err != nil {
		return stock.Changes{}, err
	}
	// An actor with fewer changes has read further, and will return these orders again.
	all.Orders = slices.DeleteFunc(all.Orders, func(o stock.Order) bool { return o.Version > all.UpTo })
	return all, nil
}

// evictionBound is valid in one term only: another leader may add a replica with fewer rows.
type evictionBound struct{ term, index uint64 }

// FlushedEverywhere records that all required sinks have the rows up to index. Only such orders may
// leave memory (R27).
func (r *Replica) FlushedEverywhere(term, index uint64) {
	r.evictable.Store(&evictionBound{term, index})
}

// evictTo returns the index up to which settled orders may be evicted from memory.
func (r *Replica) evictTo() uint64 {
	if bound := r.evictable.Load(); bound != nil && bound.term == r.Term() {
		return bound.index
	}
	return 0
}

// Slot is a shard's entry in the gateway's table. It outlives replicas that are rebuilt after a
// fault, so the flusher reads from the slot: it implements storage.Source.
type Slot struct {
	replica     atomic.Pointer[Replica]
	historyRead atomic.Bool
}

// Slot returns the table entry of a shard.
func (g *Gateway) Slot(shard uint32) *Slot { return &g.slots[shard] }

// Clear empties the slot after its replica was removed from this node.
func (s *Slot) Clear() {
	s.replica.Store(nil)
	s.historyRead.Store(false)
}

// Changes returns the changed rows of the current replica.
func (s *Slot) Changes(ctx context.Context, since uint64, limit int) (stock.Changes, error) {
	if r := s.replica.Load(); r != nil {
		return r.Changes(ctx, since, limit)
	}
	return stock.Changes{}, ErrClosed
}

// Progress returns the progress of the current replica without entering a mailbox.
func (s *Slot) Progress() stock.Progress {
	r := s.replica.Load()
	if r == nil {
		return stock.Progress{}
	}
	p := &r.progress
	return stock.Progress{
		Index: p.applied.Load(), Time: stock.Time(p.logTime.Load()), Changes: p.changes.Load(), From: p.from.Load(),
	}
}

// Flushed records that the local sink has all rows up to index.
func (s *Slot) Flushed(index uint64) {
	if r := s.replica.Load(); r != nil {
		r.flushed.Store(index)
	}
}

// FlushMark returns the index of the newest applied flush mark.
func (s *Slot) FlushMark(ctx context.Context) (uint64, error) {
	r := s.replica.Load()
	if r == nil {
		return 0, ErrClosed
	}
	var index atomic.Uint64
	err := r.visit(ctx, &visitor{book: func(b *ledger.Book) { index.Store(b.Flushed()) }})
	return index.Load(), err
}

// Evicted returns the highest version that has left memory; see ledger.Book.Evicted.
func (s *Slot) Evicted(ctx context.Context) (uint64, error) {
	r := s.replica.Load()
	if r == nil {
		return 0, ErrClosed
	}
	var mu sync.Mutex
	var highest uint64
	err := r.visit(ctx, &visitor{
		book: func(b *ledger.Book) { highest = b.Evicted() },
		ledger: func(l *ledger.Ledger, _ uint64) {
			mu.Lock()
			defer mu.Unlock()
			highest = max(highest, l.Evicted())
		},
	})
	if err != nil {
		return 0, err
	}
	return highest, nil
}

// logHistory is the newest flush mark and the last index of a log.
type logHistory struct{ flushMark, index uint64 }

// History returns Evicted and the log index, against which the flusher checks its sink. They are
// unknown until the shard has a leader. On a leader, the first call returns the flush mark and the
// index from before its first term, because later flush marks result from its own flushes.
func (s *Slot) History(ctx context.Context) (evicted, index uint64, known bool, err error) {
	r := s.replica.Load()
	if r == nil {
		return 0, 0, false, ErrClosed
	}
	switch h := r.beforeFirstTerm.Load(); {
	case h == nil && !r.cfg.HasRemoteLeader():
		return 0, 0, false, nil
	case h != nil && s.historyRead.CompareAndSwap(false, true):
		return h.flushMark, h.index, true, nil
	}
	evicted, err = s.Evicted(ctx)
	return evicted, r.Applied(), err == nil, err
}

// Changes returns a running count of the rows that have changed in the local replicas.
func (g *Gateway) Changes() (n int64) {
	for _, r := range g.Replicas() {
		n += r.progress.changes.Load()
	}
	return n
}
