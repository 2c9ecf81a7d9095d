// This file has the values of a search for orders. Package cluster/search explains the search.

package stock

import (
	"cmp"
	"math"
	"slices"
)

// MaxSpans bounds Found.Rest.
const MaxSpans = 64

// OrderFilter selects the orders that match all its non-zero fields.
type OrderFilter struct {
	User string
	// SKU matches any line, also of a deleted SKU with that name.
	SKU   string
	State State
	// PaymentID matches the payment that bought the order, and the payments of its refunds.
	PaymentID string
	ClientRef string
}

// StillMatches checks the fields that a command can have changed since o was found.
func (f *OrderFilter) StillMatches(o *Order) bool {
	switch {
	case f.User != "" && f.User != o.User:
		return false
	case f.State != 0 && f.State != o.State:
		return false
	}
	return f.SKU == "" || HasSKU(o.Lines(), f.SKU)
}

// HasSKU reports whether one of the lines has the SKU.
func HasSKU(lines []Line, sku string) bool {
	return slices.ContainsFunc(lines, func(l Line) bool { return l.SKU == sku })
}

// ParseState is the inverse of State.String, for the states that clients can see.
func ParseState(name string) (State, bool) {
	i := slices.Index(stateNames[:], name)
	return State(max(i, 0)), i > 0
}

// RowSpan is the rows of a shard with Low < position <= High. A position has the SKU number without
// ShadowBit in its upper half, and the order's counter in its lower half.
type RowSpan struct{ High, Low uint64 }

// TopRow is above the positions of all rows.
const TopRow = math.MaxInt64

// SortKey is the place of an order in a list that starts with the newest. Zero means none.
type SortKey struct {
	CreatedAt Time
	ID        OrderID
}

// Compare returns a negative number if k comes before o, which means that k is newer.
func (k SortKey) Compare(o SortKey) int {
	if k.CreatedAt != o.CreatedAt {
		return cmp.Compare(o.CreatedAt, k.CreatedAt)
	}
	return o.ID.Compare(k.ID)
}

// Match is an order that a search has found.
type Match struct {
	SortKey
	// Size is the Contents.Size of its cart, or 0.
	Size int
}

// Newest sorts the matches in place, and returns the first n.
func Newest(matches []Match, n int) []Match {
	slices.SortFunc(matches, func(a, b Match) int { return a.Compare(b.SortKey) })
	return matches[:min(n, len(matches))]
}

// Found is the result of one step of a search in memory.
type Found struct {
	// Matches has the newest matches among the rows that the step has examined.
	Matches []Match
	// Rest has the other rows, in descending order.
	Rest []RowSpan
	// Work is the cost of the step. Examining one row of a page costs 1.
	Work int
	// Evicted is set if orders of the shard may have left memory.
	Evicted bool
}

// RowSpan encodes or decodes a span.
func (c *Codec) RowSpan(s *RowSpan) {
	c.Array(2)
	Uint(c, &s.High, TopRow)
	Uint(c, &s.Low, TopRow)
}

// SortKey encodes or decodes the place of an order in a list.
func (c *Codec) SortKey(k *SortKey) {
	c.Array(2)
	c.Time(&k.CreatedAt)
	c.OrderID(&k.ID)
}

func (c *Codec) found(f *Found) {
	c.Array(4)
	for i := range Slice(c, &f.Matches, MaxPageSize+1) {
		c.Array(2)
		c.SortKey(&f.Matches[i].SortKey)
		Uint(c, &f.Matches[i].Size, MaxContentsSize)
	}
	for i := range Slice(c, &f.Rest, MaxSpans) {
		c.RowSpan(&f.Rest[i])
	}
	Uint(c, &f.Work, math.MaxInt32)
	c.Bool(&f.Evicted)
}
