package ledger

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"iter"
	"slices"

	"github.com/vmihailenco/msgpack/v5/msgpcode"

	"holdfast/stock"
	"holdfast/stock/balance"
	"holdfast/stock/internal/paged"
)

// Cut is an immutable, copy-on-write view of a shard's state at one log index. It can be written
// while later entries are applied (R23).
type Cut struct {
	// OnCorrupt, if set, is called when WriteTo fails with ErrCorrupt.
	OnCorrupt func(err error)
	// Yield, if set, is called by WriteTo several times per millisecond, to leave CPU for orders.
	Yield func()

	head    bookHead
	ledgers []*LedgerCut
	// incremental is Book.Hash at the time of the cut.
	incremental uint64
}

// LedgerCut is one SKU's part of a cut.
type LedgerCut struct {
	head  ledgerHead
	lists listHashes
	// cachedHash is the ledger's term in Cut.incremental, unless the ledger is detached.
	detached   bool
	cachedHash uint64

	rows    rows
	users   userTable
	returns paged.Table[returnRecord]
	refunds paged.Table[refundRecord]
	// variants is nil for a plain SKU.
	variants *variantCut

	yield func()
}

// bookHead is a shard's state without its ledgers.
type bookHead struct {
	Level      uint16
	Epoch      uint16
	Issuer     stock.Issuer
	Partitions []stock.Partition
	Settings   stock.Settings
	Now        stock.Time
	Index      uint64
	Flushed    uint64
	Memory     []*remembered
	Erasures   []stock.Erasure
	Ledgers    uint64
	LastNumber uint32
	LastShadow uint32

	RealNames, ShadowNames nameHistory
	Recovering             bool
}

// ledgerHead is a ledger's state without its tables.
type ledgerHead struct {
	Spec                  stock.Spec
	Creation              stock.Spec
	Settings              stock.Settings
	Available, Held, Sold int64
	Number                uint32
	Epoch                 uint16
	Issuer                stock.Issuer
	Frozen, Broken        bool
	Now                   stock.Time
	Index, Version        uint64
	Waiting               int64
	Callers               []string
	Adjusts               []*adjustment
	Memory                []*remembered
	// Rows, Users and Returns are the table lengths, including evicted rows.
	Rows, Users, Returns uint64
	// Tables is the sum of the hashes of all rows, users, returns and refunds.
	Tables uint64
	// Refunds is a table length like Rows.
	Refunds, MaybeSold uint64

	Queue       *queueRecord
	UnpaidAfter uint64
	Counts      balance.Counts

	CreatedAt     stock.Time
	Deletion      *deletion
	Records       []record
	ForgottenUpTo stock.Time

	Allocation *allocationState
	Activity   *activity
	Recovery   *recovery
	Variants   *variantHead
	Revenue    stock.Revenue
}

// Cut captures the shard's state. The caller adds the detached ledgers with Cut.Add.
func (b *Book) Cut() *Cut {
	c := &Cut{head: b.scalars(), incremental: b.Hash()}
	c.head.Memory = slices.Clone(b.outcomes.list)
	for _, s := range b.slots {
		if s.ledger != nil {
			part := s.ledger.Cut()
			part.cachedHash = s.cachedHash
			c.ledgers = append(c.ledgers, part)
		}
	}
	return c
}

// Add includes a detached ledger.
func (c *Cut) Add(l *LedgerCut) {
	l.detached = true
	c.ledgers = append(c.ledgers, l)
}

func (b *Book) scalars() bookHead {
	return bookHead{
		Level: b.level, Epoch: b.epoch, Issuer: b.issuer, Partitions: b.partitions, Settings: *b.settings,
		Now: b.now, Index: b.index, Flushed: b.flushed, Erasures: b.erasures,
		Ledgers: uint64(len(b.slots)), LastNumber: b.lastNumber, LastShadow: b.lastShadow,
		RealNames: b.realNames, ShadowNames: b.shadowNames, Recovering: b.recovering,
	}
}

// Cut captures the ledger's state.
func (l *Ledger) Cut() *LedgerCut {
	c := &LedgerCut{head: l.head(), lists: l.listHashes()}
	if !l.idle() {
		c.rows = l.rows.cut()
		c.users = l.users.cut()
		c.returns = l.returns.Cut()
		c.refunds = l.refunds.Cut()
	}
	if t := l.variants; t != nil {
		c.variants = &variantCut{t.labels, t.rows.Cut()}
	}
	return c
}

func (l *Ledger) head() ledgerHead {
	h := l.scalars()
	h.Callers = slices.Clone(l.callers)
	h.Adjusts = slices.Clone(l.adjusts)
	h.Memory = slices.Clone(l.outcomes.list)
	h.Records = l.records.sorted()
	h.Activity = l.activity.clone()
	if l.queue != nil {
		h.Queue = new(*l.queue)
	}
	if l.Deleted() {
		h.Deletion = new(*l.deletion)
	}
	if l.recovery != nil {
		h.Recovery = new(*l.recovery)
	}
	if h.Variants != nil {
		h.Variants = new(*h.Variants)
	}
	if h.Allocation != nil {
		h.Allocation = new(*h.Allocation)
	}
	return h
}

// scalars returns the head without its lists.
func (l *Ledger) scalars() ledgerHead {
	c := l.balance.Counters()
	return ledgerHead{
		Spec: l.currentSpec(), Creation: *l.created(), Settings: *l.settings, Available: c.Available, Held: c.Held, Sold: c.Sold,
		Number: l.number, Epoch: l.epoch, Issuer: l.issuer, Frozen: l.frozen, Broken: l.broken,
		Now: l.now, Index: l.index, Version: l.version,
		Waiting: l.waiting, Rows: l.rows.len(), Users: l.users.len(), Returns: l.returns.Len(), Tables: l.hash,
		Refunds: l.refunds.Len(), MaybeSold: l.maybeSold, Queue: l.queue, UnpaidAfter: l.unpaidAfter, Counts: c.Counts,
		CreatedAt: l.createdAt, Deletion: l.deletion, Allocation: l.storedAllocation(), Activity: l.activity,
		Recovery: l.recovery, ForgottenUpTo: l.forgottenUpTo, Variants: l.variants.head(), Revenue: l.revenue,
	}
}

// A snapshot is a canonical stream of frames, sorted by SKU name and number: equal states give
// equal bytes.
//
//	snapshot = book head, { ledger head, { chunk }, end of ledger }, end of snapshot
//	frame    = length uint32 | CRC32C of the payload uint32 | payload    (little-endian)
//	payload  = kind byte | msgpack value
//	chunk    = [position, row, position, row, ...]
const (
	frameBook byte = iota + 1
	frameLedger
	frameRows
	frameUsers
	frameReturns
	frameLedgerEnd
	frameEnd
	frameRefunds
	frameVariants
	lastFrame = frameVariants
)

const (
	frameHeadBytes = 8
	// maxFrameBytes bounds what a reader allocates for a frame. A chunk of the largest carts fits.
	maxFrameBytes = chunkRows * (maxCartBytes + stock.MaxOrderBytes)
	// chunkRows share a frame, so that neither writer nor reader buffers a whole SKU.
	chunkRows = 256
)

// WriteTo writes the snapshot, while the ledgers may keep applying commands. It recomputes all
// hashes. On a mismatch it leaves the snapshot incomplete and returns ErrCorrupt.
func (c *Cut) WriteTo(w io.Writer) (int64, error) {
	slices.SortFunc(c.ledgers, func(a, b *LedgerCut) int {
		return cmp.Or(cmp.Compare(a.head.Spec.SKU, b.head.Spec.SKU), cmp.Compare(a.head.Number, b.head.Number))
	})
	c.head.Ledgers = uint64(len(c.ledgers))
	f := &frameWriter{w: bufio.NewWriterSize(w, 1<<16)}
	f.value(frameBook, &c.head)
	if err := c.writeLedgers(f); err != nil {
		if c.OnCorrupt != nil {
			c.OnCorrupt(err)
		}
		return f.written, err
	}
	f.value(frameEnd, nil)
	if f.c.Err() != nil {
		return f.written, f.c.Err()
	}
	return f.written, f.w.Flush()
}

// writeLedgers returns an error if a recomputed hash differs from the incremental hash.
func (c *Cut) writeLedgers(f *frameWriter) error {
	sum := c.headHash()
	for i, l := range c.ledgers {
		l.yield = c.Yield
		if l.yield != nil && i%yieldLedgers == yieldLedgers-1 {
			l.yield()
		}
		hash := l.hash()
		incremental := l.head.hash(stock.SpecsHash(&l.head.Spec, l.head.Spec.Stock, &l.head.Creation), l.head.Callers, l.lists)
		staleCache := !l.detached && hash != l.cachedHash
		if hash != incremental || staleCache {
			return fmt.Errorf("%w: hash mismatch in SKU number %d", stock.ErrCorrupt, l.head.Number)
		}
		if !l.detached {
			sum += hash
		}
		f.value(frameLedger, &l.head)
		f.tables(l)
		f.value(frameLedgerEnd, nil)
	}
	if sum != c.incremental {
		return fmt.Errorf("%w: hash mismatch in the shard", stock.ErrCorrupt)
	}
	return nil
}

type frameWriter struct {
	w *bufio.Writer
	// c holds the payload of the current frame, and the first error.
	c       stock.Codec
	rows    int // in the current chunk
	written int64
}

// value writes a frame with one struct, or an empty frame if v is nil.
func (f *frameWriter) value(kind byte, v any) {
	f.c.SetBytes(append(f.c.Bytes()[:0], kind))
	if v != nil {
		f.c.Reflected(v)
	}
	f.flush()
}

func (f *frameWriter) flush() {
	if f.c.Err() != nil {
		return
	}
	frame := binary.LittleEndian.AppendUint32(f.w.AvailableBuffer(), uint32(len(f.c.Bytes())))
	frame = binary.LittleEndian.AppendUint32(frame, crc32.Checksum(f.c.Bytes(), castagnoli))
	head, _ := f.w.Write(frame) // the next Write returns the same error
	body, err := f.w.Write(f.c.Bytes())
	f.written += int64(head + body)
	if err != nil {
		f.c.Stop(fmt.Errorf("stock: write snapshot: %w", err))
	}
}

func (f *frameWriter) tables(l *LedgerCut) {
	f.variants(l)
	l.users.each(l.yield, func(i uint32, u *userRow) {
		f.beginRow(frameUsers, uint64(i))
		codeUser(&f.c, u)
	})
	f.endChunk()
	for i, r := range yielding(l.rows.all(), l.yield) {
		f.beginRow(frameRows, i)
		codeRow(&f.c, r)
	}
	f.endChunk()
	for i, r := range yielding(l.returns.All(), l.yield) {
		if r.counter != 0 {
			f.beginRow(frameReturns, i)
			codeReturnRecord(&f.c, r)
		}
	}
	f.endChunk()
	for i, r := range yielding(l.refunds.All(), l.yield) {
		if r.counter != 0 {
			f.beginRow(frameRefunds, i)
			codeRefundRecord(&f.c, r)
		}
	}
	f.endChunk()
}

// beginRow writes the position of the next row, in a new chunk if necessary.
func (f *frameWriter) beginRow(kind byte, i uint64) {
	if f.rows == chunkRows {
		f.endChunk()
	}
	if f.rows == 0 {
		f.c.SetBytes(append(f.c.Bytes()[:0], kind, msgpcode.Array32, 0, 0, 0, 0))
	}
	f.rows++
	stock.Uint(&f.c, &i, stock.MaxOrders-1)
}

func (f *frameWriter) endChunk() {
	if f.rows > 0 {
		binary.BigEndian.PutUint32(f.c.Bytes()[2:], uint32(2*f.rows))
		f.flush()
		f.rows = 0
	}
}

// The work between two calls of Cut.Yield. It is small, so that the writer never keeps a processor
// from orders for long.
const (
	yieldRows    = 2048
	yieldLedgers = 128
)

// yielding calls pause, if not nil, after every yieldRows rows.
func yielding[T any](all iter.Seq2[uint64, *T], pause func()) iter.Seq2[uint64, *T] {
	if pause == nil {
		return all
	}
	return func(yield func(uint64, *T) bool) {
		n := 0
		for i, r := range all {
			if !yield(i, r) {
				return
			}
			n++
			if n%yieldRows == 0 {
				pause()
			}
		}
	}
}

type frameReader struct {
	r   *bufio.Reader
	buf []byte
}

// next returns the kind and payload of the next frame, valid until the next call.
func (f *frameReader) next() (byte, []byte, error) {
	var head [frameHeadBytes]byte
	if _, err := io.ReadFull(f.r, head[:]); err != nil {
		return 0, nil, fmt.Errorf("%w: truncated snapshot: %w", stock.ErrMalformed, err)
	}
	n := binary.LittleEndian.Uint32(head[:])
	if n == 0 || n > maxFrameBytes {
		return 0, nil, fmt.Errorf("%w: snapshot frame of %d bytes", stock.ErrMalformed, n)
	}
	if uint32(cap(f.buf)) < n {
		f.buf = make([]byte, n)
	}
	f.buf = f.buf[:n]
	if _, err := io.ReadFull(f.r, f.buf); err != nil {
		return 0, nil, fmt.Errorf("%w: truncated snapshot: %w", stock.ErrMalformed, err)
	}
	if crc32.Checksum(f.buf, castagnoli) != binary.LittleEndian.Uint32(head[4:]) {
		return 0, nil, fmt.Errorf("%w: snapshot frame with a wrong checksum", stock.ErrMalformed)
	}
	if f.buf[0] < frameBook || f.buf[0] > lastFrame {
		return 0, nil, fmt.Errorf("%w: snapshot frame %d", stock.ErrUnknownCommand, f.buf[0])
	}
	return f.buf[0], f.buf[1:], nil
}
