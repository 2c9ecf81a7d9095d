package search

import (
	"encoding/base64"
	"fmt"
	"math"

	"github.com/cespare/xxhash/v2"

	"holdfast/stock"
)

// maxParts bounds the size of a cursor.
const maxParts = 32

// cursor is the state of a listing between two pages.
//
// A page from memory has the newest matches among the rows that it has examined. If its time ends
// early, these rows become a separate part. The next pages list the rest of that part, and only
// then examine the rows behind it. They may run out of time as well, so the parts form a stack.
type cursor struct {
	// from is the start of the last of the parts. Each other part starts where its successor ends.
	from  position
	parts []part
	// found is set once the listing has returned an order, and evicted is as in stock.Found.
	found, evicted bool

	inDatabase bool
	// byShard is set if the database is searched once for each shard, now for from.shard.
	byShard bool
	// lastID is the last order ID that was examined in the database.
	lastID string
}

// position is the next row of a scan. shard is an index of Core.Shards, and rises. row descends.
type position struct {
	shard int
	row   uint64
}

func (p position) before(o position) bool {
	if p.shard != o.shard {
		return p.shard < o.shard
	}
	return p.row > o.row
}

// part is a range of rows whose matches are listed up to after.
type part struct {
	end   position
	after stock.SortKey
}

// readCursor sets c.cursor from the query.
func (c *call) readCursor() error {
	if c.Cursor == "" {
		c.cursor.inDatabase = c.Source == FromDatabase
		c.cursor.from = position{0, stock.TopRow}
		c.cursor.parts = []part{{end: position{len(c.shards) - 1, 0}}}
		return nil
	}
	b, err := base64.RawURLEncoding.DecodeString(c.Cursor)
	codec := stock.NewDecoder(b)
	c.codeCursor(codec)
	if err != nil || codec.End() != nil {
		return ErrCursor
	}
	return nil
}

func (c *call) nextCursor() string {
	codec := stock.NewEncoder(nil)
	c.codeCursor(codec)
	return base64.RawURLEncoding.EncodeToString(codec.Bytes())
}

// codeCursor includes a hash of the query, because another query would silently skip orders.
func (c *call) codeCursor(codec *stock.Codec) {
	k := &c.cursor
	want := uint32(xxhash.Sum64(fmt.Appendf(nil, "%q %q %q", c.Filter, c.ID, c.Source)))
	got := want
	stock.Uint(codec, &got, math.MaxUint32)
	codec.Check(got == want, "another query")
	codePosition := func(p *position) {
		stock.Uint(codec, &p.shard, len(c.shards)-1)
		stock.Uint(codec, &p.row, stock.TopRow)
	}
	codePosition(&k.from)
	for i := range stock.Slice(codec, &k.parts, maxParts) {
		codePosition(&k.parts[i].end)
		codec.SortKey(&k.parts[i].after)
	}
	codec.Bool(&k.found)
	codec.Bool(&k.evicted)
	codec.Bool(&k.inDatabase)
	codec.Bool(&k.byShard)
	codec.Text(&k.lastID, stock.MaxOrderIDChars)
	_, isID := stock.ParseOrderID(k.lastID)
	codec.Check(isID || k.lastID == "", "invalid order ID")
	codec.Check(k.inDatabase || len(k.parts) > 0, "nothing to list")
}

func (k *cursor) current() *part { return &k.parts[len(k.parts)-1] }

// finishPart moves on to the rows behind the current part.
func (k *cursor) finishPart() {
	k.from = k.current().end
	k.parts = k.parts[:len(k.parts)-1]
}
