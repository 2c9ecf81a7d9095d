package feed

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"sort"

	"holdfast/internal/vfs"
	"holdfast/stock"
)

// Position is a place between the events of a shard. It is the same on every node. The events from
// a position on are those whose Index, Number and Seq are not lower, in that order.
type Position struct {
	Index       uint64
	Number, Seq uint32
}

// After returns the position directly after an event.
func After(e *stock.Event) Position { return Position{e.Index, e.Number, e.Seq + 1} }

// Compare orders positions like cmp.Compare.
func (p Position) Compare(q Position) int {
	return cmp.Or(cmp.Compare(p.Index, q.Index), cmp.Compare(p.Number, q.Number), cmp.Compare(p.Seq, q.Seq))
}

func afterEntry(index uint64) Position { return Position{Index: index + 1} }

// GapError means that this node has deleted, lost or never had the events at a position. Another
// replica may have them.
type GapError struct {
	// Next is where the node's feed continues.
	Next Position
}

// Error implements error.
func (e *GapError) Error() string {
	return fmt.Sprintf("%v; it continues at entry %d", ErrGap, e.Next.Index)
}

// Unwrap returns ErrGap.
func (e *GapError) Unwrap() error { return ErrGap }

// Bounds describes the feed of a shard on this node.
type Bounds struct {
	// Oldest is before the oldest event. There is no gap from Recent on.
	Oldest, Recent Position
	// End is after the last entry that the local replica has applied.
	End Position
}

// Bounds returns the extent of a shard's feed.
func (s *Store) Bounds(shard uint32) (Bounds, error) {
	if s == nil {
		return Bounds{}, ErrDisabled
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	w := s.writers[shard]
	list := s.segments[shard]
	if w == nil {
		return Bounds{}, ErrNoShard
	}
	i := len(list) - 1
	for i > 0 && list[i-1].last == list[i].after && !list[i-1].damaged {
		i--
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return Bounds{afterEntry(list[0].after), afterEntry(list[i].after), afterEntry(w.accepted)}, nil
}

// Query selects events of one shard.
type Query struct {
	Shard uint32
	From  Position
	// Limit is the maximum number of events; 0 means 1,000.
	Limit int
	// SKU and Types are optional filters. SKU also selects the orders with a line of it.
	SKU   string
	Types stock.EventTypes
}

// Page is the result of a Query.
type Page struct {
	Events []stock.Event
	// Next continues the query. It also advances over events that the filters rejected.
	Next Position
	// More is false if the page ends with the last written entry.
	More bool
}

const (
	defaultLimit = 1000
	// maxReadBytes is a soft limit on the frames that one Read examines. Without it, a filter that
	// matches nothing would scan the whole feed in one call.
	maxReadBytes = 4 << 20
	// MaxPageBytes is a soft limit on the sum of EventBytes in a page, so that it fits into a frame
	// of the peer port. A limit on events is not enough, because one can have 1,000 variants.
	MaxPageBytes = 6 << 20
)

// EventBytes returns an upper bound of an event's size in a response to a peer, without its Spec.
func EventBytes(e *stock.Event) int {
	const (
		eventBytes = 384 // without the texts
		itemBytes  = 64  // of a line or a variant, also without the texts
	)
	n := eventBytes + len(e.SKU) + len(e.User) + len(e.ClientRef) + len(e.Key) + len(e.PaymentID) + len(e.Owner) +
		len(e.Reason) + len(e.Wave) + len(e.PublicValue) + len(e.Variant)
	for _, line := range e.Lines {
		n += itemBytes + len(line.SKU) + len(line.Variant) + len(line.Ref) + len(line.Discounts)
	}
	for _, v := range e.Variants {
		n += itemBytes + len(v.Name) + len(v.Group)
	}
	return n
}

// Read returns the next events without waiting for new ones. A page ends before a gap, and a read
// that starts in a gap returns a GapError.
func (s *Store) Read(ctx context.Context, q Query) (Page, error) {
	var page Page
	limit := cmp.Or(q.Limit, defaultLimit)
	size := 0
	r := reader{store: s, shard: q.Shard, next: q.From, text: []byte(q.SKU), budget: maxReadBytes}
	r.visit = func(e *stock.Event) bool {
		if !q.Types.Has(e.Type) {
			return true
		}
		if q.SKU != "" && !e.Concerns(q.SKU) {
			return true
		}
		if len(page.Events) >= limit || size >= MaxPageBytes {
			return false
		}
		size += EventBytes(e)
		page.Events = append(page.Events, *e)
		return true
	}
	err := r.run(ctx)
	if err != nil && (r.next == q.From || !errors.Is(err, ErrGap)) {
		return Page{}, err
	}
	page.Next = r.next
	page.More = r.stopped || err != nil
	return page, nil
}

// Wait returns when a Read from one of the positions would advance or fail, or when ctx ends. The
// keys are shards.
func (s *Store) Wait(ctx context.Context, from map[uint32]Position) error {
	if s == nil {
		return ErrDisabled
	}
	for {
		s.mu.Lock()
		changed := s.changed
		ready := false
		for shard, p := range from {
			w := s.writers[shard]
			ready = ready || w == nil || w.written >= max(p.Index, 1)
		}
		s.mu.Unlock()
		if ready {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Coverage describes which events a Scan could see.
type Coverage struct {
	// Complete means that there was no gap.
	Complete bool
	// Since is the log time of the first entry after the last gap, or 0 if there is none.
	Since stock.Time
}

// Scan visits the events of a shard, oldest first, and skips gaps. It also skips the log entries
// whose events do not contain text, such as a user's name, without decoding them. It never skips
// an event whose order had left memory, because that has no user to search for. It reuses the
// Event, and stops when visit returns false.
func (s *Store) Scan(ctx context.Context, shard uint32, text string, visit func(*stock.Event) bool) (Coverage, error) {
	r := reader{store: s, shard: shard, text: []byte(text), budget: math.MaxInt64, visit: visit}
	for complete := true; ; complete = false {
		err := r.run(ctx)
		gap, ok := errors.AsType[*GapError](err)
		if !ok {
			return Coverage{Complete: complete, Since: r.since}, err
		}
		r.next = gap.Next
		r.since = 0
	}
}

// reader visits the events of a shard from a position on.
type reader struct {
	store  *Store
	shard  uint32
	text   []byte // skip frames without it
	budget int64  // bytes
	// visit returns false to stop before the event.
	visit func(*stock.Event) bool

	next    Position
	since   stock.Time // of the first frame
	stopped bool       // by visit or by the budget
}

// run reads until the reader stops, reaches a gap, or has read the active segment.
func (r *reader) run(ctx context.Context) error {
	if r.store == nil {
		return ErrDisabled
	}
	for {
		g, view, end, err := r.locate()
		if err != nil || g == nil {
			return err
		}
		if max(r.next.Index, 1) <= view.last {
			if err := r.readSegment(ctx, g, &view); err != nil || r.stopped {
				return err
			}
		}
		r.next = afterEntry(end)
		if !view.sealed {
			return nil
		}
	}
}

// locate returns the segment with the next position, a copy of it, and the end of its range. The
// segment is nil if the position is not written yet.
func (r *reader) locate() (g *segment, view segment, end uint64, err error) {
	s := r.store
	index := max(r.next.Index, 1)
	s.mu.Lock()
	defer s.mu.Unlock()
	w := s.writers[r.shard]
	list := s.segments[r.shard]
	switch {
	case w == nil:
		return nil, view, 0, ErrNoShard
	case index > w.written:
		return nil, view, 0, nil
	}
	g = list[sort.Search(len(list)-1, func(i int) bool { return list[i].last >= index })]
	switch {
	case index <= g.after:
		return nil, view, 0, &GapError{afterEntry(g.after)}
	case g == w.active:
		return g, *g, w.written, nil
	}
	return g, *g, g.last, nil
}

func (r *reader) readSegment(ctx context.Context, g, view *segment) error {
	f, err := r.open(g)
	if errors.Is(err, fs.ErrNotExist) { // deleted in the meantime
		return &GapError{afterEntry(view.last)}
	} else if err != nil {
		return r.failed(g, view, err)
	}
	defer func() { _ = f.Close() }() // read-only
	var marked mark
	if i := sort.Search(len(view.marks), func(i int) bool { return view.marks[i].index > r.next.Index }); i > 0 {
		marked = view.marks[i-1]
	}
	frames := newFrameReader(f, marked.offset, view.bytes)
	for index := view.after; index < view.last && !r.stopped; {
		if err := frames.next(); errors.Is(err, errDamaged) {
			return r.damaged(g, view, err)
		} else if err != nil {
			return r.failed(g, view, err)
		}
		index = frames.frame.at().Index
		if frames.offset >= marked.offset+markBytes {
			marked = mark{index, frames.offset}
			r.addMark(g, marked)
			if err := ctx.Err(); err != nil {
				return err
			}
		}
		if err := r.readFrame(frames.frame); err != nil {
			return r.damaged(g, view, err)
		}
	}
	return ctx.Err()
}

// open tries both names, because the writer may rename the file at any time.
func (r *reader) open(g *segment) (vfs.File, error) {
	s := r.store
	f, err := s.cfg.FS.Open(s.path(g.openName()), vfs.ReadOnly)
	if !errors.Is(err, fs.ErrNotExist) {
		return f, err
	}
	s.mu.Lock()
	name := g.sealedName()
	s.mu.Unlock()
	return s.cfg.FS.Open(s.path(name), vfs.ReadOnly)
}

func (r *reader) addMark(g *segment, m mark) {
	r.store.mu.Lock()
	defer r.store.mu.Unlock()
	if len(g.marks) == 0 || m.offset > g.marks[len(g.marks)-1].offset {
		g.marks = append(g.marks, m)
	}
}

func (r *reader) readFrame(f frame) error {
	at := f.at()
	from := r.next
	switch {
	case at.Index < from.Index:
		return nil
	case r.budget <= 0:
		r.stopped = true
		return nil
	case at.Index > from.Index:
		from = Position{Index: at.Index}
	}
	r.since = cmp.Or(r.since, at.Now)
	r.budget -= int64(len(f))
	if bytes.Contains(f.events(), r.text) || bytes.Contains(f.events(), []byte(stock.EvictedOrderMark)) {
		err := stock.ReadEvents(f.events(), at, from.Number, func(e *stock.Event) bool {
			if e.Number == from.Number && e.Seq < from.Seq {
				return true
			}
			r.stopped = !r.visit(e)
			if !r.stopped {
				r.next = After(e)
			}
			return !r.stopped
		})
		if err != nil || r.stopped {
			return err
		}
	}
	r.next = afterEntry(at.Index)
	return nil
}

// failed reports an error of the operating system, such as EIO or EMFILE. It is no gap, because the
// next read may succeed, and a gap would make the consumer give up events that still exist.
func (r *reader) failed(g, view *segment, err error) error {
	s := r.store
	s.mu.Lock()
	known := g.failed
	g.failed = true
	s.mu.Unlock()
	if !known {
		s.cfg.Logger.Warn("cannot read a feed segment; readers retry or use another replica; if this lasts, check the disk",
			"shard", view.shard, "first_index", view.after+1, "error", err)
	}
	return fmt.Errorf("feed: %w", err)
}

// damaged turns the rest of a segment, whose bytes are wrong, into a gap.
func (r *reader) damaged(g, view *segment, err error) error {
	s := r.store
	s.mu.Lock()
	known := g.damaged
	g.damaged = true
	s.mu.Unlock()
	if !known {
		s.countGap(causeDamage)
		s.cfg.Logger.Error("a feed segment is damaged; other replicas serve its events",
			"shard", view.shard, "first_index", view.after+1, "error", err)
	}
	return &GapError{afterEntry(view.last)}
}
