package ledger

import (
	"iter"
	"math"
	"math/bits"
	"slices"

	"holdfast/stock"
	"holdfast/stock/internal/packedtext"
	"holdfast/stock/internal/paged"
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
	texts packedtext.Buffer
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
	// These let a search skip the page. They cover all its rows, and may also cover dropped ones.
	hasCarts       bool
	oldest, newest stock.Time // of row.created
}

// minRowBytes is a page's first capacity. It is small because most SKUs have few orders.
const minRowBytes = 48

// The size of a table's Buffer is about a byte per row, within these bounds.
const (
	minTextBytes = 64
	maxTextBytes = 4096
)

// len includes dropped rows.
func (p *rows) len() uint64 { return p.n }

func (p *rows) live() uint64 { return p.alive }

// packed returns row i and its page, or nil if there is no such row.
func (p *rows) packed(i uint64) (packedRow, *rowPage) {
	if i >= p.n {
		return nil, nil
	}
	pg := p.pages[i/paged.PageRows]
	if pg == nil || pg.at[i%paged.PageRows] == 0 {
		return nil, nil
	}
	return pg.packed(i % paged.PageRows), pg
}

func (pg *rowPage) packed(k uint64) packedRow { return pg.data[int(pg.at[k]-1)<<pg.shift:] }

// state returns 0 if there is no such row.
func (p *rows) state(i uint64) stock.State {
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
	pg := p.writable(i / paged.PageRows)
	k := i % paged.PageRows
	waited := p.erase(pg, k)
	p.write(pg, k, r)
	// A full page without pending orders rarely changes again, so trim it.
	if waited && pg.pending == 0 && len(pg.at) == paged.PageRows && pg.spare() > int(pg.used)/32 {
		pg.rewrite(0)
	}
}

// erase removes row k from the page and reports whether the order was awaiting payment.
func (p *rows) erase(pg *rowPage, k uint64) (waited bool) {
	old := pg.packed(k)
	waited = old.state().Pending()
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
	if i%paged.PageRows == 0 {
		p.pages = append(p.pages, p.newPage())
		p.texts.Size = int(min(max(i, minTextBytes), maxTextBytes))
	}
	pg := p.writable(i / paged.PageRows)
	if pg.live == 0 {
		pg.base = baseOf(r)
		pg.oldest = r.created
	}
	pg.at = append(pg.at, 0)
	p.write(pg, i%paged.PageRows, r)
	pg.live++
	p.alive++
	p.n++
	return i
}

// newPage sizes a page like its predecessor. The first page starts empty, as most SKUs are small.
func (p *rows) newPage() *rowPage {
	pg := &rowPage{cut: p.cuts}
	if k := len(p.pages); k > 0 {
		pg.at = make([]uint16, 0, paged.PageRows)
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
	pg.oldest = min(pg.oldest, r.created)
	pg.newest = max(pg.newest, r.created)
	pg.hasCarts = pg.hasCarts || r.coordinator()
	pg.used += int32(len(p.buf))
	p.bytes += int64(len(p.buf))
	if r.state.Pending() {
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
	old := *pg
	size := max(int(pg.used)+more, minRowBytes)
	// Aligning a row wastes less than one unit.
	pg.shift = uint8(bits.Len(uint(size / (math.MaxUint16 - paged.PageRows))))
	pg.data = slices.Grow([]byte(nil), size+paged.PageRows*(1<<pg.shift-1))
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
	pg := p.writable(i / paged.PageRows)
	k := i % paged.PageRows
	p.erase(pg, k)
	pg.live--
	p.alive--
	switch full := (i/paged.PageRows+1)*paged.PageRows <= p.n; {
	case full && pg.live == 0:
		p.pages[i/paged.PageRows] = nil
	case full && pg.spare() > 3*int(pg.used)+minRowBytes:
		pg.rewrite(0)
	}
}

func (p *rows) cut() rows {
	view := rows{pages: slices.Clone(p.pages), n: p.n, alive: p.alive, texts: packedtext.Buffer{Size: p.texts.Size}}
	p.cuts++
	return view
}

// all visits the live rows in order. It reuses the row and its texts between iterations.
func (p *rows) all() iter.Seq2[uint64, *row] {
	return func(yield func(uint64, *row) bool) {
		var r row
		texts := packedtext.Buffer{Size: p.texts.Size}
		for k, pg := range p.pages {
			if pg == nil {
				continue
			}
			for i, at := range pg.at {
				if at == 0 {
					continue
				}
				r = row{}
				texts.Reset()
				pg.packed(uint64(i)).unpack(&pg.base, &r, &texts)
				if !yield(uint64(k)*paged.PageRows+uint64(i), &r) {
					return
				}
			}
		}
	}
}

// extend appends dropped rows until the table has n rows. Only a restore uses it.
func (p *rows) extend(n uint64) {
	for p.n < n {
		k := p.n / paged.PageRows
		gap := min(n, (k+1)*paged.PageRows) - p.n
		if gap == paged.PageRows {
			p.pages = append(p.pages, nil)
		} else {
			if p.n%paged.PageRows == 0 {
				p.pages = append(p.pages, p.newPage())
			}
			p.pages[k].at = append(p.pages[k].at, make([]uint16, gap)...)
		}
		p.n += gap
	}
}
