package stock

import (
	"iter"
	"math"
	"math/bits"
	"slices"
)

// rows is the table of a SKU's orders and fences, stored as packedRow in pages.
//
// A page's bytes are append-only: a changed row is appended again, and a full array is compacted
// into a new one. So loaded rows and cuts stay valid without copying the bytes. Only the offsets
// are copied on the first write after a cut, which another goroutine may be reading (R23).
type rows struct {
	pages []*rowPage
	n     uint64
	alive uint64
	bytes int64  // the sum of rowPage.used
	cuts  uint64 // number of cuts; a page with a lower stamp may be shared
	buf   []byte // scratch space for write
	texts textBuffer
}

type rowPage struct {
	at   []uint16 // offset>>shift + 1 of each row in data; 0 if dropped
	data []byte
	// links is parallel to at, but ends early if the remaining orders have no neighbours.
	links []orderLink
	base  rowBase
	cut   uint64
	// used counts the bytes of current rows, live the rows, and pending the unpaid orders.
	used, live, pending int32
	// Rows start at multiples of 1<<shift. It is 0 unless the page is too large for 16-bit offsets.
	shift uint8
}

// minRowBytes is a page's first capacity. It is small because most SKUs have few orders.
const minRowBytes = 48

// The size of a table's textBuffer is about a byte per row, within these bounds.
const minTextBytes, maxTextBytes = 64, 4096

// len includes dropped rows.
func (p *rows) len() uint64 { return p.n }

func (p *rows) live() uint64 { return p.alive }

// packed returns row i and its page, or nil if there is no such row.
func (p *rows) packed(i uint64) (packedRow, *rowPage) {
	if i >= p.n {
		return nil, nil
	}
	pg := p.pages[i/pageRows]
	if pg == nil || pg.at[i%pageRows] == 0 {
		return nil, nil
	}
	return pg.packed(i % pageRows), pg
}

func (pg *rowPage) packed(k uint64) packedRow { return pg.data[int(pg.at[k]-1)<<pg.shift:] }

// state returns 0 if there is no such row.
func (p *rows) state(i uint64) State {
	if b, _ := p.packed(i); b != nil {
		return b.state()
	}
	return 0
}

// load returns row i, or a zero row. The byte slices are immutable.
func (p *rows) load(i uint64) (r row) {
	if b, pg := p.packed(i); b != nil {
		b.unpack(&pg.base, &r, &p.texts)
	}
	return r
}

// numbers is load without the key, the reference and the payment ID, which may need a copy.
func (p *rows) numbers(i uint64) (r row) {
	if b, pg := p.packed(i); b != nil {
		b.unpack(&pg.base, &r, nil)
	}
	return r
}

// store replaces the existing row i.
func (p *rows) store(i uint64, r *row) {
	pg, k := p.writable(i/pageRows), i%pageRows
	waited := p.erase(pg, k)
	p.write(pg, k, r)
	// A full page without pending orders rarely changes again, so trim it.
	if waited && pg.pending == 0 && len(pg.at) == pageRows && pg.spare() > int(pg.used)/32 {
		pg.rewrite(0)
	}
}

// erase removes row k from the page and reports whether the order was awaiting payment.
func (p *rows) erase(pg *rowPage, k uint64) (waited bool) {
	old := pg.packed(k)
	waited = old.state().pending()
	if waited {
		pg.pending--
	}
	size := old.size()
	pg.used -= int32(size)
	p.bytes -= int64(size)
	pg.at[k] = 0
	return waited
}

func (p *rows) push(r *row) uint64 {
	i := p.n
	if i%pageRows == 0 {
		p.pages = append(p.pages, p.newPage())
		p.texts.size = int(min(max(i, minTextBytes), maxTextBytes))
	}
	pg := p.writable(i / pageRows)
	if pg.live == 0 {
		pg.base = baseOf(r)
	}
	pg.at = append(pg.at, 0)
	p.write(pg, i%pageRows, r)
	pg.live++
	p.alive++
	p.n++
	return i
}

// newPage sizes a page like its predecessor. The first page starts empty, as most SKUs are small.
func (p *rows) newPage() *rowPage {
	pg := &rowPage{cut: p.cuts}
	if k := len(p.pages); k > 0 {
		pg.at = make([]uint16, 0, pageRows)
		if last := p.pages[k-1]; last != nil {
			pg.data = make([]byte, 0, int(last.used)+int(last.used)/16)
		}
	}
	return pg
}

func (p *rows) write(pg *rowPage, k uint64, r *row) {
	p.buf = appendPacked(p.buf[:0], &pg.base, r)
	if at := pg.end(); at >= math.MaxUint16 || at<<pg.shift+len(p.buf) > cap(pg.data) {
		pg.rewrite(len(p.buf) + int(pg.used)/4)
	}
	pg.put(k, p.buf)
	pg.used += int32(len(p.buf))
	p.bytes += int64(len(p.buf))
	if r.state.pending() {
		pg.pending++
	}
}

// end returns the offset of the next row, in units of 1<<shift.
func (pg *rowPage) end() int { return (len(pg.data) + 1<<pg.shift - 1) >> pg.shift }

// put appends b as row k. The page must have room.
func (pg *rowPage) put(k uint64, b []byte) {
	at := pg.end()
	pg.at[k] = uint16(at + 1)
	pg.data = append(pg.data[:at<<pg.shift], b...)
}

func (pg *rowPage) spare() int { return cap(pg.data) - int(pg.used) }

// rewrite compacts the page into a new array with room for more bytes.
func (pg *rowPage) rewrite(more int) {
	old, size := *pg, max(int(pg.used)+more, minRowBytes)
	// Aligning a row wastes less than one unit.
	pg.shift = uint8(bits.Len(uint(size / (math.MaxUint16 - pageRows))))
	pg.data = slices.Grow([]byte(nil), size+pageRows*(1<<pg.shift-1))
	for k, at := range pg.at {
		if at != 0 {
			b := old.packed(uint64(k))
			pg.put(uint64(k), b[:b.size()])
		}
	}
}

// writable copies the page if a cut may share it.
func (p *rows) writable(k uint64) *rowPage {
	pg := p.pages[k]
	if pg.cut != p.cuts {
		own := *pg
		own.at = append(make([]uint16, 0, cap(pg.at)), pg.at...)
		own.cut = p.cuts
		pg = &own
		p.pages[k] = pg
	}
	return pg
}

// drop deletes row i, and frees a full page once all its rows are dropped.
func (p *rows) drop(i uint64) {
	pg, k := p.writable(i/pageRows), i%pageRows
	p.erase(pg, k)
	pg.live--
	p.alive--
	switch full := (i/pageRows+1)*pageRows <= p.n; {
	case full && pg.live == 0:
		p.pages[i/pageRows] = nil
	case full && pg.spare() > 3*int(pg.used)+minRowBytes:
		pg.rewrite(0)
	}
}

func (p *rows) cut() rows {
	view := rows{pages: slices.Clone(p.pages), n: p.n, alive: p.alive, texts: textBuffer{size: p.texts.size}}
	p.cuts++
	return view
}

// all visits the live rows in order. It reuses the row and its texts between iterations.
func (p *rows) all() iter.Seq2[uint64, *row] {
	return func(yield func(uint64, *row) bool) {
		var r row
		texts := textBuffer{size: p.texts.size}
		for k, pg := range p.pages {
			if pg == nil {
				continue
			}
			for i, at := range pg.at {
				if at == 0 {
					continue
				}
				r, texts.bytes = row{}, texts.bytes[:0]
				pg.packed(uint64(i)).unpack(&pg.base, &r, &texts)
				if !yield(uint64(k)*pageRows+uint64(i), &r) {
					return
				}
			}
		}
	}
}

// extend appends dropped rows until the table has n rows. Only a restore uses it.
func (p *rows) extend(n uint64) {
	for p.n < n {
		k := p.n / pageRows
		gap := min(n, (k+1)*pageRows) - p.n
		if gap == pageRows {
			p.pages = append(p.pages, nil)
		} else {
			if p.n%pageRows == 0 {
				p.pages = append(p.pages, p.newPage())
			}
			p.pages[k].at = append(p.pages[k].at, make([]uint16, gap)...)
		}
		p.n += gap
	}
}

// pageRows is the unit of copying after a snapshot's cut, and of compaction. Both must keep an
// apply short (ADR 25).
const pageRows = 256

// pages is a copy-on-write table. Another goroutine can read a cut without locks while the owner
// keeps writing. A page is copied at most once per cut, before its first write (R23).
type pages[T any] struct {
	pages []*page[T]
	n     uint64
	cuts  uint64 // number of cuts; a page with a lower stamp may be shared
}

type page[T any] struct {
	rows []T
	live int
	cut  uint64
}

// newPage preallocates all pages except the first, because most SKUs have few rows.
func (p *pages[T]) newPage() *page[T] {
	size := pageRows
	if len(p.pages) == 0 {
		size = 0
	}
	return &page[T]{rows: make([]T, 0, size), cut: p.cuts}
}

// len includes dropped rows.
func (p *pages[T]) len() uint64 { return p.n }

// at returns row i for reading, nil when its page was dropped.
func (p *pages[T]) at(i uint64) *T {
	if i >= p.n {
		return nil
	}
	if pg := p.pages[i/pageRows]; pg != nil {
		return &pg.rows[i%pageRows]
	}
	return nil
}

// mut returns row i for writing; the row must not have been dropped with its page.
func (p *pages[T]) mut(i uint64) *T { return &p.writable(i / pageRows).rows[i%pageRows] }

func (p *pages[T]) writable(k uint64) *page[T] {
	pg := p.pages[k]
	if pg.cut != p.cuts {
		rows := make([]T, len(pg.rows), cap(pg.rows))
		copy(rows, pg.rows)
		pg = &page[T]{rows: rows, live: pg.live, cut: p.cuts}
		p.pages[k] = pg
	}
	return pg
}

func (p *pages[T]) push(row T) uint64 {
	i := p.n
	if i%pageRows == 0 {
		p.pages = append(p.pages, p.newPage())
	}
	pg := p.writable(i / pageRows)
	pg.rows = append(pg.rows, row)
	pg.live++
	p.n++
	return i
}

// set writes any row of a sparse table, and allocates only that row's page. A table uses either set
// or push.
func (p *pages[T]) set(i uint64, row T) {
	for p.n <= i {
		p.pages = append(p.pages, nil)
		p.n += pageRows
	}
	if k := i / pageRows; p.pages[k] == nil {
		p.pages[k] = &page[T]{rows: make([]T, pageRows), cut: p.cuts}
	}
	*p.mut(i) = row
}

// drop clears row i, and frees a full page once all its rows are dropped.
func (p *pages[T]) drop(i uint64) {
	pg := p.writable(i / pageRows)
	var zero T
	pg.rows[i%pageRows] = zero
	pg.live--
	if pg.live == 0 && (i/pageRows+1)*pageRows <= p.n {
		p.pages[i/pageRows] = nil
	}
}

func (p *pages[T]) cut() pages[T] {
	view := pages[T]{pages: slices.Clone(p.pages), n: p.n}
	p.cuts++
	return view
}

// all visits the rows in order. Dropped rows are skipped or zero.
func (p *pages[T]) all() iter.Seq2[uint64, *T] {
	return func(yield func(uint64, *T) bool) {
		for k, pg := range p.pages {
			if pg == nil {
				continue
			}
			first := uint64(k) * pageRows
			for i := range pg.rows {
				if !yield(first+uint64(i), &pg.rows[i]) {
					return
				}
			}
		}
	}
}

// extend appends dropped rows until the table has n rows. Only a restore uses it.
func (p *pages[T]) extend(n uint64) {
	for p.n < n {
		k := p.n / pageRows
		gap := min(n, (k+1)*pageRows) - p.n
		if gap == pageRows {
			p.pages = append(p.pages, nil)
		} else {
			if p.n%pageRows == 0 {
				p.pages = append(p.pages, p.newPage())
			}
			p.pages[k].rows = append(p.pages[k].rows, make([]T, gap)...)
		}
		p.n += gap
	}
}

// returnRecord is an accepted Return, kept so that a retry gets the same outcome.
type returnRecord struct {
	key string
	// sku is as requested. totals has the returned units of a cart's parts afterwards, as varints.
	sku, totals string

	caller   uint32
	restock  bool
	paid     bool
	state    State
	qty      int64 // as requested; 0 means all remaining units
	counter  uint64
	previous uint64 // position + 1 of the order's previous return
	total    int64  // the order's returned units, including this return
	at       Time
	version  uint64
}

func (r *returnRecord) hash(i uint64) uint64 {
	if r.counter == 0 {
		return 0
	}
	d := digest(i)
	d.words(uint64(r.state) | bit(r.restock)<<8 | bit(r.paid)<<9 | uint64(r.caller)<<32)
	d.texts(r.key, r.sku, r.totals)
	d.words(uint64(r.qty), r.counter, r.previous, uint64(r.total), uint64(r.at), r.version)
	return uint64(d)
}
