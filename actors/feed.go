// This file passes events from the ledgers to the change feed, for which no order waits (R30). Each
// actor adds the events of its SKUs to the log entry. When all actors have applied the entry, it
// goes to the feed's writer, in log order. So a SKU that changes actors takes no events with it.

package actors

import (
	"io"
	"sync"

	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/storage/feed"
)

var eventBuffers = sync.Pool{New: func() any { return new([]byte) }}

// configure prepares a new or restored book.
func (r *Replica) configure(b *ledger.Book) {
	b.SetJournalLimit(r.cfg.maxJournalRows)
	if r.cfg.Feed != nil {
		b.RecordEvents()
	}
}

// collect copies events to the entry. The calls for one SKU must follow the order of its commands.
func (e *logEntry) collect(events []byte) {
	if len(events) == 0 {
		return
	}
	p := &e.replica.progress
	p.mu.Lock()
	defer p.mu.Unlock()
	if e.events == nil {
		e.events = eventBuffers.Get().(*[]byte)
	}
	*e.events = append(*e.events, events...)
}

// appendToFeed passes on the next completed entry. The caller holds p.mu.
func (p *progress) appendToFeed(e *logEntry) {
	switch at := (stock.Position{Index: e.index, Now: e.now}); {
	case e.events != nil:
		p.feed.Append(at, *e.events)
		*e.events = (*e.events)[:0]
		eventBuffers.Put(e.events)
		e.events = nil
	case p.feed != nil:
		p.feed.Append(at, nil)
	}
}

// feedSnapshot is a snapshot that is complete only after the feed has been synced. The log before a
// snapshot may be truncated, so no replay could create its events again.
type feedSnapshot struct {
	cut  *ledger.Cut
	feed *feed.Writer
}

// WriteTo implements io.WriterTo. The feed received all entries of the cut before the cut existed.
func (s *feedSnapshot) WriteTo(w io.Writer) (int64, error) {
	if err := s.feed.Sync(); err != nil {
		return 0, err
	}
	return s.cut.WriteTo(w)
}
