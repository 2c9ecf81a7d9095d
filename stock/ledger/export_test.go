package ledger

import (
	"bytes"

	"holdfast/stock"
	"holdfast/stock/internal/packedtext"
)

// Records counts the SKUs, orders, fences, returns and refunds that the shard has ever stored, and
// the votes, each of which may become a row.
func (b *Book) Records() (n uint64) {
	b.Each(func(l *Ledger) { n += l.rows.len() + l.returns.Len() + l.refunds.Len() + uint64(len(l.records.voted)) })
	return n + uint64(b.lastNumber)
}

// UnitsOf returns an order's units of a variant, in its row and its record.
func (l *Ledger) UnitsOf(order stock.OrderID, name string) int64 {
	s := l.standingOf(order)
	v, _ := l.findVariant(name)
	return l.portionsIn(&s).of(v)
}

// PreparedOf is Prepared for one variant.
func (l *Ledger) PreparedOf(name string) (units int64) {
	v, _ := l.findVariant(name)
	for _, r := range l.records.voted {
		units += r.Takes.of(v)
	}
	return units
}

// MakeValid adjusts a struct that reflection has filled, if the codec checks its fields. The fields
// keep different values.
func MakeValid(v any) {
	switch v := v.(type) {
	case *stock.Wanted:
		v.Kind = stock.KindCoupon
		v.Discounts = stock.DiscountsOf([]stock.Discount{{Promotion: "sale", Amount: 105}})
	case *stock.Line:
		v.Kind = stock.KindCoupon
		v.Discounts = stock.DiscountsOf([]stock.Discount{{Promotion: "sale", Amount: 105}})
		v.Qty = 103
		v.Returned = 102
		v.Discarded = 101
	case *stock.Part:
		v.Units = []stock.Units{{Variant: v.Units[0].Variant, Qty: 103, Returned: 102, Discarded: 101}}
	case *stock.Contents:
		line, other := v.Lines[0], v.Lines[0]
		other.SKU = line.SKU + "s"
		other.Amount = stock.NoAmount
		v.Lines = []stock.Line{line, other}
	case *stock.WantedPart:
		v.Lines = v.Lines[:1]
		v.Lines[0].Qty, v.Lines[0].Optional = 104, false
	case *stock.Transaction:
		v.Voters = v.Voters[:1]
	case *stock.DroppedLine:
		v.Kind = stock.KindGift
		v.Code = stock.SoldOut
	case *stock.Refusal:
		v.Code = stock.SoldOut
	case *Decide:
		v.Refund = stock.RefundSoldOut
	case *stock.Draw:
		v.State = stock.DrawDrawn
	case *stock.DrawEntry:
		v.Wave, v.Result = "near", stock.ResultLost
	case *stock.Entry:
		v.Wave = "far"
	case *stock.Match:
		v.Size = 106
	case *stock.Found:
		v.Work = 107
	case *stock.Status:
		v.State, v.Lines = stock.StateReturned, 99
	}
}

// HasUserBytes reports whether the memory of any table of users contains the text.
func (b *Book) HasUserBytes(text string) (found bool) {
	wholePrefix := packedtext.Text{15 << 4}
	b.Each(func(l *Ledger) {
		for _, pg := range l.users.pages {
			found = found || bytes.Contains(pg.names[:cap(pg.names)], []byte(text)) || bytes.Contains(wholePrefix.AppendTo(nil, &pg.prefix), []byte(text))
		}
		l.users.each(nil, func(_ uint32, u *userRow) { found = found || bytes.Contains(u.name, []byte(text)) })
	})
	return found
}

func (l *Ledger) EntriesEndAt() stock.Time { return l.entriesEndAt() }

func (l *Ledger) used(user string) int64 { return l.usedBy(l.userAt(user)) }
