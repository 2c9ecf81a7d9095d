package stock

import (
	"crypto/sha256"
	"encoding/hex"
	"math"
	"slices"
)

// Limits of a draw.
const (
	// MaxWindowMS is one day.
	MaxWindowMS = 86_400_000
	// MaxPublicValueBytes applies to the public source too.
	MaxPublicValueBytes = 255
	// MaxDrawPage is the most entries that GetDraw returns.
	MaxDrawPage = 10_000
)

// Allocation is the rule that decides which orders get the stock.
type Allocation uint8

const (
	// AllocationFirstCome serves orders in log order. The default.
	AllocationFirstCome Allocation = iota
	// AllocationRaffle ranks the orders of the entry period at random.
	AllocationRaffle
	// AllocationScore ranks them by score, highest first, and at random within a score.
	AllocationScore
)

var allocationNames = [...]string{AllocationFirstCome: "first_come", AllocationRaffle: "raffle", AllocationScore: "score"}

// String returns the allocation's name in the API.
func (a Allocation) String() string { return nameOf(allocationNames[:], int(a), "Allocation") }

// AllocationNames returns the names of all allocations. Do not change them.
func AllocationNames() []string { return allocationNames[AllocationFirstCome:] }

// ParseAllocation is the inverse of String.
func ParseAllocation(name string) (a Allocation, ok bool) {
	i := slices.Index(allocationNames[:], name)
	return Allocation(max(i, 0)), i >= 0
}

// Ranked reports whether the SKU has an entry period and a draw.
func (s *Spec) Ranked() bool { return s.Allocation != AllocationFirstCome }

func checkAllocation(s *Spec) string {
	if s.Allocation > AllocationScore {
		return "must be first_come, raffle or score"
	}
	return ""
}

// checkDrawAt does not compare with closes_at, because moving that before draw_at calls a draw off.
func checkDrawAt(s *Spec) string {
	if s.DrawAt != 0 && s.DrawAt <= s.OpensAt {
		return "must be after opens_at"
	}
	return ""
}

func checkPublicSource(s *Spec) string {
	return CheckText(s.PublicSource, 0, MaxPublicValueBytes)
}

// Hash is a SHA-256 hash, or a seed of the same size.
type Hash [sha256.Size]byte

// String returns the hash in lower-case hex.
func (h Hash) String() string { return hex.EncodeToString(h[:]) }

// Hash codes the zero Hash as nil.
func (c *Codec) Hash(h *Hash) {
	if c.Nil(*h == Hash{}) {
		return
	}
	text := string(h[:])
	c.Text(&text, len(h))
	if c.decoding {
		copy(h[:], text)
		c.Check(len(text) == len(h) && *h != Hash{}, "invalid hash")
	}
}

// DrawState is the progress of a draw: entering -> sealed -> drawn, or called off before that.
type DrawState uint8

const (
	// DrawEntering means that the list of entries may still grow.
	DrawEntering DrawState = iota + 1
	// DrawSealed means that the list is final, and the draw awaits its public value.
	DrawSealed
	// DrawDrawn means that the ranking is fixed and the seed is public.
	DrawDrawn
	// DrawCalledOff means that the sale has closed before the draw. All entries lose.
	DrawCalledOff
)

var drawStateNames = [...]string{DrawEntering: "entering", DrawSealed: "sealed", DrawDrawn: "drawn", DrawCalledOff: "called_off"}

// String returns the state's name in the API.
func (s DrawState) String() string { return nameOf(drawStateNames[:], int(s), "DrawState") }

// Decided reports whether the draw has taken place or was called off.
func (s DrawState) Decided() bool { return s == DrawDrawn || s == DrawCalledOff }

// Draw is what a shop may publish about a draw.
type Draw struct {
	State      DrawState
	Commitment Hash
	// DrawAt is 0 until the first entry has started a window.
	DrawAt       Time
	PublicSource string
	// Digest and Entries are zero in DrawEntering.
	Digest  Hash
	Entries []DrawEntry
	// Next is GetDraw.After for the next page, or 0 on the last page.
	Next uint64
	// Seed and PublicValue are zero except in DrawDrawn.
	Seed        Hash
	PublicValue string
}

// DrawEntry is an order from the entry period. Qty is the quantity that was placed.
type DrawEntry struct {
	ID      OrderID
	Qty     int64
	Score   int32
	Wave    string
	Variant string
	Result  EntryResult
}

// EntryResult is what has become of an entry.
type EntryResult uint8

// The results. A winner stays ResultWon, whatever has followed.
const (
	ResultEntered EntryResult = iota + 1
	ResultWon
	ResultLost
	ResultCancelled
)

var entryResultNames = [...]string{ResultEntered: "entered", ResultWon: "won", ResultLost: "lost", ResultCancelled: "cancelled"}

// String returns the result's name in the API.
func (r EntryResult) String() string { return nameOf(entryResultNames[:], int(r), "EntryResult") }

func (c *Codec) draw(d *Draw) {
	c.Array(9)
	Uint(c, &d.State, DrawCalledOff)
	c.Hash(&d.Commitment)
	c.Time(&d.DrawAt)
	c.Text(&d.PublicSource, MaxPublicValueBytes)
	c.Hash(&d.Digest)
	for i := range Slice(c, &d.Entries, MaxDrawPage) {
		e := &d.Entries[i]
		c.Array(6)
		c.OrderID(&e.ID)
		c.Int(&e.Qty)
		c.Int32(&e.Score)
		c.Text(&e.Wave, MaxWaveNameBytes)
		c.Text(&e.Variant, MaxNameBytes)
		Uint(c, &e.Result, ResultCancelled)
	}
	Uint(c, &d.Next, math.MaxUint64)
	c.Hash(&d.Seed)
	c.Text(&d.PublicValue, MaxPublicValueBytes)
}

// MaxEntryQty bounds the units of an order that could become an entry. Finding the next entry takes
// one lookup for each wave and quantity.
const MaxEntryQty = 16

// Entry is the part of an Order that exists only if the order was an entry, or its SKU has scores
// or waves.
type Entry struct {
	// Score is valid if Scored is set, which means that the SKU has AllocationScore.
	Score  int32
	Scored bool
	// Incentive is that of Wave, in the shop's unit.
	Wave      string
	Incentive int64
	// WonAt is when the hold of an entry started.
	WonAt, LostAt Time
}

func (c *Codec) entry(e *Entry) {
	c.Array(6)
	c.Int32(&e.Score)
	c.Bool(&e.Scored)
	c.Text(&e.Wave, MaxWaveNameBytes)
	c.Int(&e.Incentive)
	c.Time(&e.WonAt)
	c.Time(&e.LostAt)
}

// Allocates reports whether the SKU has ranks or waves.
func (s *Spec) Allocates() bool { return s.Ranked() || s.Waves != "" }
