package stock

import (
	"encoding/binary"
	"iter"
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
	cuts  uint64 // number of cuts; a page with a lower stamp may be shared
	buf   []byte // scratch space for write
}

type rowPage struct {
	at   []uint32 // offset + 1 of each row in data; 0 if dropped
	data []byte
	// links is parallel to at, but ends early if the remaining orders have no neighbours.
	links []orderLink
	base  rowBase
	cut   uint64
	// used counts the bytes of current rows, live the rows, and pending the unpaid orders.
	used, live, pending int32
}

// minRowBytes is a page's first capacity. It is small because most SKUs have few orders.
const minRowBytes = 48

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

func (pg *rowPage) packed(k uint64) packedRow { return packedRow(pg.data[pg.at[k]-1:]) }

// state returns 0 if there is no such row.
func (p *rows) state(i uint64) State {
	if b, _ := p.packed(i); b != nil {
		return b.state()
	}
	return 0
}

// load returns row i, or a zero row. The byte slices alias the table and are immutable.
func (p *rows) load(i uint64) (r row) {
	if b, pg := p.packed(i); b != nil {
		b.unpack(&pg.base, &r)
	}
	return r
}

// store replaces the existing row i.
func (p *rows) store(i uint64, r *row) {
	pg, k := p.writable(i/pageRows), i%pageRows
	waited := pg.erase(k)
	p.write(pg, k, r)
	// A full page without pending orders rarely changes again, so trim it.
	if waited && pg.pending == 0 && len(pg.at) == pageRows && pg.spare() > int(pg.used)/32 {
		pg.rewrite(0)
	}
}

// erase removes row k from the page and reports whether the order was awaiting payment.
func (pg *rowPage) erase(k uint64) (waited bool) {
	old := pg.packed(k)
	waited = old.state().pending()
	if waited {
		pg.pending--
	}
	pg.used -= int32(old.size())
	pg.at[k] = 0
	return waited
}

func (p *rows) push(r *row) uint64 {
	i := p.n
	if i%pageRows == 0 {
		p.pages = append(p.pages, p.newPage())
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
		pg.at = make([]uint32, 0, pageRows)
		if last := p.pages[k-1]; last != nil {
			pg.data = make([]byte, 0, int(last.used)+int(last.used)/16)
		}
	}
	return pg
}

func (p *rows) write(pg *rowPage, k uint64, r *row) {
	p.buf = appendPacked(p.buf[:0], &pg.base, r)
	if len(pg.data)+len(p.buf) > cap(pg.data) {
		pg.rewrite(len(p.buf) + int(pg.used)/4)
	}
	pg.at[k] = uint32(len(pg.data)) + 1
	pg.data = append(pg.data, p.buf...)
	pg.used += int32(len(p.buf))
	if r.state.pending() {
		pg.pending++
	}
}

func (pg *rowPage) spare() int { return cap(pg.data) - int(pg.used) }

// rewrite compacts the page into a new array with room for more bytes.
func (pg *rowPage) rewrite(more int) {
	data := slices.Grow([]byte(nil), max(int(pg.used)+more, minRowBytes))
	for k, at := range pg.at {
		if at == 0 {
			continue
		}
		b := packedRow(pg.data[at-1:])
		pg.at[k] = uint32(len(data)) + 1
		data = append(data, b[:b.size()]...)
	}
	pg.data = data
}

// writable copies the page if a cut may share it.
func (p *rows) writable(k uint64) *rowPage {
	pg := p.pages[k]
	if pg.cut != p.cuts {
		own := *pg
		own.at = append(make([]uint32, 0, cap(pg.at)), pg.at...)
		own.cut = p.cuts
		pg = &own
		p.pages[k] = pg
	}
	return pg
}

// drop deletes row i, and frees a full page once all its rows are dropped.
func (p *rows) drop(i uint64) {
	pg, k := p.writable(i/pageRows), i%pageRows
	pg.erase(k)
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
	view := rows{pages: slices.Clone(p.pages), n: p.n, alive: p.alive}
	p.cuts++
	return view
}

// all visits the live rows in order. It reuses the row between iterations.
func (p *rows) all() iter.Seq2[uint64, *row] {
	return func(yield func(uint64, *row) bool) {
		var r row
		for k, pg := range p.pages {
			if pg == nil {
				continue
			}
			for i, at := range pg.at {
				if at == 0 {
					continue
				}
				r = row{}
				packedRow(pg.data[at-1:]).unpack(&pg.base, &r)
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
			p.pages[k].at = append(p.pages[k].at, make([]uint32, gap)...)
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

// userTable holds a SKU's users by number. Users are never evicted, but an erased user has an
// empty name.
type userTable struct {
	pages[userSlot]
	names stringArena
	// validFrom is sparse, because only users who have used up a queue ticket need it.
	validFrom pages[uint64]
	// newest is the counter of each user's newest order in memory, or 0. It is derived, so a cut
	// omits it.
	newest pages[uint32]
}

// userSlot is the part of a userRow that every user needs. It has no pointers.
type userSlot struct {
	name uint64 // position in userTable.names
	used int64
}

type userRow struct {
	name []byte
	// used counts the units in open, held and confirmed orders, minus returned units.
	used int64
	// validFrom is the cohortKey of the user's first valid queue ticket; see useUpTickets.
	validFrom uint64
}

// get returns user i. The name is immutable.
func (p *userTable) get(i uint64) userRow { return p.resolve(i, p.at(i)) }

// resolve is like get for a caller that has the slot of user i.
func (p *userTable) resolve(i uint64, a *userSlot) userRow {
	u := userRow{name: p.names.at(a.name), used: a.used}
	if from := p.validFrom.at(i); from != nil {
		u.validFrom = *from
	}
	return u
}

func (p *userTable) name(i uint64) []byte { return p.names.at(p.at(i).name) }

func (p *userTable) cut() userTable {
	return userTable{pages: p.pages.cut(), names: p.names.cut(), validFrom: p.validFrom.cut()}
}

// stringArena is a store of length-prefixed strings in pointer-free chunks.
type stringArena struct {
	chunks [][]byte
}

// arenaChunkBytes exceeds the longest string. The first chunk grows gradually to this size.
const arenaChunkBytes = 1 << 15

// add returns the position of the stored string.
func (t *stringArena) add(s []byte) uint64 {
	k := len(t.chunks) - 1
	need := len(s) + binary.MaxVarintLen16
	if k < 0 || len(t.chunks[k])+need > arenaChunkBytes {
		k++
		t.chunks = append(t.chunks, nil)
		if k > 0 {
			t.chunks[k] = make([]byte, 0, arenaChunkBytes)
		}
	}
	at := len(t.chunks[k])
	t.chunks[k] = append(binary.AppendUvarint(t.chunks[k], uint64(len(s))), s...)
	return uint64(k)<<32 | uint64(at)
}

func (t *stringArena) at(place uint64) []byte {
	n, at := uvarintAt(t.chunks[place>>32], int(uint32(place)))
	return t.chunks[place>>32][at : at+int(n) : at+int(n)]
}

// erase zeroes a string and its length, so that it reads as empty. It writes to a copy of the
// chunk, because another goroutine may be reading a cut (R23).
func (t *stringArena) erase(place uint64) {
	k, start := place>>32, int(uint32(place))
	chunk := append(make([]byte, 0, cap(t.chunks[k])), t.chunks[k]...)
	n, at := uvarintAt(chunk, start)
	clear(chunk[start : at+int(n)])
	t.chunks[k] = chunk
}

func (t *stringArena) cut() stringArena { return stringArena{append([][]byte(nil), t.chunks...)} }

func (p *userRow) hash(i uint64) uint64 {
	return mixBytes(mix(i, uint64(p.used))+p.validFrom, p.name)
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
