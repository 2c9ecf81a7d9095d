// This file holds a SKU's users: their names, and the units that count against their limits.

package ledger

import (
	"math"
	"slices"

	"github.com/cespare/xxhash/v2"

	"holdfast/stock"
	"holdfast/stock/internal/packedtext"
	"holdfast/stock/internal/paged"
	"holdfast/stock/internal/statehash"
)

// userTable holds a SKU's users by number. Users are never evicted, but an erased user has an
// empty name. Like rows, it copies a page's slots on the first write after a cut (R23).
type userTable struct {
	pages []*userPage
	n     uint64
	bytes int64  // of the packed names, erased ones included
	cuts  uint64 // number of cuts; a page with a lower stamp may be shared
	// large is sparse, and has the units of the users whose slot has manyUnits.
	large paged.Table[int64]
	// validFrom is sparse, because only users who have used up a queue ticket need it.
	validFrom paged.Table[uint64]
}

type userPage struct {
	slots []userSlot
	// names has a Text for each slot. It is append-only, so cuts share it.
	names  []byte
	prefix packedtext.Prefix
	cut    uint64
}

// userSlot is the part of a userRow that every user needs.
type userSlot struct {
	// newest is the counter of the user's newest order in memory, or 0. It is derived.
	newest uint32
	name   uint16 // offset in userPage.names
	used   uint16
}

const (
	// pageUsers is as many of the longest names as 16-bit offsets can address.
	pageUsers = math.MaxUint16 / (stock.MaxUserBytes + 3)
	manyUnits = math.MaxUint16
)

type userRow struct {
	name []byte
	// used counts the units in open, held and confirmed orders, minus returned units.
	used int64
	// validFrom is the cohortKey of the user's first valid queue ticket; see useUpTickets.
	validFrom uint64
}

// nameBuffer has room for any name, so that unpacking a name needs no allocation.
type nameBuffer [stock.MaxUserBytes]byte

func (p *userTable) len() uint64 { return p.n }

func (p *userTable) slot(i uint32) *userSlot { return &p.pages[i/pageUsers].slots[i%pageUsers] }

func (p *userTable) mutSlot(i uint32) *userSlot { return &p.writable(i / pageUsers).slots[i%pageUsers] }

func (p *userTable) writable(k uint32) *userPage {
	pg := p.pages[k]
	if pg.cut != p.cuts {
		own := *pg
		own.slots = append(make([]userSlot, 0, cap(pg.slots)), pg.slots...)
		own.cut = p.cuts
		pg = &own
		p.pages[k] = pg
	}
	return pg
}

// push adds a user without units and returns its number.
func (p *userTable) push(name []byte) uint32 {
	i := uint32(p.n)
	if i%pageUsers == 0 {
		p.pages = append(p.pages, p.newPage())
	}
	pg := p.writable(i / pageUsers)
	before := len(pg.names)
	pg.push(userSlot{}, name)
	p.bytes += int64(len(pg.names) - before)
	if len(pg.slots) == pageUsers && cap(pg.names)-len(pg.names) > len(pg.names)/4 {
		pg.names = slices.Clone(pg.names)
	}
	p.n++
	return i
}

// newPage sizes a page like its predecessor. The first page starts empty, as most SKUs are small.
func (p *userTable) newPage() *userPage {
	pg := &userPage{cut: p.cuts}
	if k := len(p.pages); k > 0 {
		last := len(p.pages[k-1].names)
		pg.slots = make([]userSlot, 0, pageUsers)
		pg.names = slices.Grow(pg.names, last+last/32)
	}
	return pg
}

func (pg *userPage) push(s userSlot, name []byte) {
	if len(pg.names) > math.MaxUint16 {
		panic("stock: a user's name is longer than MaxUserBytes")
	}
	s.name = uint16(len(pg.names))
	pg.slots = append(pg.slots, s)
	pg.names = packedtext.Append(pg.names, &pg.prefix, name)
}

func (pg *userPage) name(k uint32) packedtext.Text { return pg.names[pg.slots[k].name:] }

// name unpacks the name of user i into buf.
func (p *userTable) name(i uint32, buf *nameBuffer) []byte {
	pg := p.pages[i/pageUsers]
	return pg.name(i%pageUsers).AppendTo(buf[:0], &pg.prefix)
}

func (p *userTable) hasName(i uint32, name []byte) bool {
	pg := p.pages[i/pageUsers]
	return pg.name(i%pageUsers).Equal(&pg.prefix, name)
}

// erase empties a name. It packs the whole page again, because the prefix may come from that name,
// and because another goroutine may be reading the old page in a cut (R23).
func (p *userTable) erase(i uint32) {
	old := p.pages[i/pageUsers]
	pg := &userPage{slots: make([]userSlot, 0, cap(old.slots)), names: make([]byte, 0, len(old.names)), cut: p.cuts}
	var buf nameBuffer
	for k, s := range old.slots {
		var name []byte
		if uint32(k) != i%pageUsers {
			name = old.name(uint32(k)).AppendTo(buf[:0], &old.prefix)
		}
		pg.push(s, name)
	}
	p.pages[i/pageUsers] = pg
}

func (p *userTable) used(i uint32) int64 {
	if used := p.slot(i).used; used != manyUnits {
		return int64(used)
	}
	return *p.large.At(uint64(i))
}

func (p *userTable) setUsed(i uint32, used int64) {
	small := uint16(min(uint64(used), manyUnits))
	p.mutSlot(i).used = small
	if small == manyUnits {
		p.large.Set(uint64(i), used)
	}
}

func (p *userTable) firstValidTicket(i uint32) uint64 {
	if from := p.validFrom.At(uint64(i)); from != nil {
		return *from
	}
	return 0
}

// get returns user i, with its name in buf.
func (p *userTable) get(i uint32, buf *nameBuffer) userRow {
	return userRow{name: p.name(i, buf), used: p.used(i), validFrom: p.firstValidTicket(i)}
}

// each visits the users in order, and reuses the row. It calls pause like yielding.
func (p *userTable) each(pause func(), visit func(i uint32, u *userRow)) {
	if p.n == 0 {
		return
	}
	buf := new(nameBuffer)
	u := new(userRow)
	for i := range uint32(p.n) {
		*u = p.get(i, buf)
		visit(i, u)
		if pause != nil && i%yieldRows == yieldRows-1 {
			pause()
		}
	}
}

func (p *userTable) cut() userTable {
	view := userTable{pages: slices.Clone(p.pages), n: p.n, large: p.large.Cut(), validFrom: p.validFrom.Cut()}
	p.cuts++
	return view
}

// hash returns the share of user i in the state hash (R24).
func (p *userTable) hash(i uint32) uint64 {
	var buf nameBuffer
	u := p.get(i, &buf)
	return u.hash(uint64(i))
}

func (u *userRow) hash(i uint64) uint64 { return u.hashWith(i, xxhash.Sum64(u.name)) }

// hashWith is hash for a caller that has hashed the name already.
func (u *userRow) hashWith(i, name uint64) uint64 {
	return statehash.Mix(statehash.Mix(i, uint64(u.used))+u.validFrom, name)
}

func codeUser(c *stock.Codec, u *userRow) {
	c.Array(3)
	c.TextBytes(&u.name, stock.MaxUserBytes)
	c.Int(&u.used)
	stock.Uint(c, &u.validFrom, math.MaxUint64)
}
