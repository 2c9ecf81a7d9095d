package stock

import "bytes"

// Records counts the SKUs, orders, fences, returns and refunds that the shard has ever stored, and
// the votes, each of which may become a row.
func (b *Book) Records() (n uint64) {
	b.Each(func(l *Ledger) { n += l.rows.len() + l.returns.len() + l.refunds.len() + uint64(len(l.records.voted)) })
	return n + uint64(b.lastNumber)
}

// UnitsOf returns the units of an order in its row and its record.
func (l *Ledger) UnitsOf(order OrderID) int64 {
	s := l.standingOf(order)
	return s.units()
}

// MakeValid adjusts a struct that reflection has filled, if the codec checks its fields. The fields
// keep different values.
func MakeValid(v any) {
	switch v := v.(type) {
	case *Part:
		v.Qty, v.Returned, v.Discarded = 103, 102, 101
	case *Contents:
		line, pool := v.Parts[0], v.Parts[0]
		line.Pool, line.Pools = false, []uint8{1}
		pool.SKU, pool.Pools, pool.Amount = line.SKU+"s", nil, NoAmount
		v.Parts = []Part{line, pool}
	case *DroppedLine:
		v.Code = SoldOut
	case *Refusal:
		v.Code = SoldOut
	case *Plan:
		for i := range v.Parts {
			v.Parts[i].Returned, v.Parts[i].Discarded = 0, 0
		}
	case *Draw:
		v.State = DrawDrawn
	case *DrawEntry:
		v.Wave, v.Result = "near", ResultLost
	case *Entry:
		v.Wave = "far"
	case *Link:
		v.Rows = 104
	case *Status:
		v.State, v.Rows = StateReturned, 104
	}
}

// Erasures returns the pending erasures.
func (b *Book) Erasures() []Erasure { return b.erasures }

// HasUserBytes reports whether the memory of any table of users contains the text.
func (b *Book) HasUserBytes(text string) (found bool) {
	b.Each(func(l *Ledger) {
		for _, pg := range l.users.pages {
			found = found || bytes.Contains(pg.names[:cap(pg.names)], []byte(text)) || bytes.Contains(pg.prefix.bytes[:], []byte(text))
		}
		l.users.each(nil, func(_ uint32, u *userRow) { found = found || bytes.Contains(u.name, []byte(text)) })
	})
	return found
}
