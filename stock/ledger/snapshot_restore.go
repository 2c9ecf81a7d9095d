package ledger

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"

	"holdfast/stock"
	"holdfast/stock/internal/deadline"
	"holdfast/stock/internal/hashindex"
)

// ReadSnapshot restores the state that Cut.WriteTo wrote. It accepts only canonical snapshots of
// consistent states. It returns ErrUnknownCommand for an unsupported level or frame kind, and
// ErrMalformed for any other invalid input.
func ReadSnapshot(r io.Reader) (*Book, error) {
	f := &frameReader{r: bufio.NewReaderSize(r, 1<<16)}
	var head bookHead
	if err := f.value(frameBook, &head); err != nil {
		return nil, err
	}
	b := NewBook()
	b.level, b.epoch, b.issuer, b.settings = head.Level, head.Epoch, head.Issuer, head.Settings
	b.now, b.index, b.flushed, b.lastNumber = head.Now, head.Index, head.Flushed, head.LastNumber
	b.lastShadow = head.LastShadow
	b.setPartitions(head.Partitions)
	if field, reason := b.settings.Check(); field != "" || !validPartitions(head.Partitions) {
		return nil, fmt.Errorf("%w: invalid shard settings or partitions: %s %s", stock.ErrMalformed, field, reason)
	}
	if !head.validErasures() {
		return nil, fmt.Errorf("%w: invalid pending erasures", stock.ErrMalformed)
	}
	b.erasures = head.Erasures
	if err := b.outcomes.restore(head.Memory); err != nil {
		return nil, err
	}
	b.journal.from = head.Index
	b.journal.noteEvicted(head.Flushed)
	if err := b.readLedgers(f, head.Ledgers); err != nil {
		return nil, err
	}
	if err := f.value(frameEnd, nil); err != nil {
		return nil, err
	}
	if _, err := f.r.ReadByte(); err != io.EOF {
		return nil, fmt.Errorf("%w: trailing data after the snapshot", stock.ErrMalformed)
	}
	return b, nil
}

// value reads a frame that frameWriter.value wrote.
func (f *frameReader) value(want byte, v any) error {
	kind, payload, err := f.next()
	if err != nil {
		return err
	}
	if kind != want {
		return fmt.Errorf("%w: snapshot frame %d, want %d", stock.ErrMalformed, kind, want)
	}
	c := stock.NewDecoder(payload)
	if kind == frameBook {
		// The level is the first field in every version of the format.
		peek := *c
		if n := peek.PeekTag(); peek.Err() == nil && (n < stock.FirstLevel || n > uint64(stock.Level)) {
			return fmt.Errorf("%w: snapshot of level %d", stock.ErrUnknownCommand, n)
		}
	}
	if v != nil {
		c.Reflected(v)
	}
	return c.End()
}

// readLedgers reads n ledgers with distinct numbers.
func (b *Book) readLedgers(f *frameReader, n uint64) error {
	var last *Ledger
	for range n {
		l, err := readLedger(f)
		switch {
		case err != nil:
			return err
		case last != nil && !last.precedes(l):
			return fmt.Errorf("%w: SKU number %d out of order", stock.ErrMalformed, l.number)
		case l.Shadow() != stock.IsShadow(l.Name()):
			return fmt.Errorf("%w: SKU number %d has a name of the other kind", stock.ErrMalformed, l.number)
		case l.number&^stock.ShadowBit == 0 || l.number&^stock.ShadowBit > *b.lastNumberOf(l.Name()):
			return fmt.Errorf("%w: SKU number %d of %d", stock.ErrMalformed, l.number&^stock.ShadowBit, *b.lastNumberOf(l.Name()))
		case !b.Owns(l.partition) || l.settings != b.settings || l.now > b.now || l.index > b.index:
			return fmt.Errorf("%w: SKU number %d is inconsistent with its shard", stock.ErrMalformed, l.number)
		}
		l.level, l.journal = b.level, b.journal
		b.insert(len(b.slots), l)
		last = l
	}
	slices.SortFunc(b.slots, func(x, y *slot) int { return cmp.Compare(x.number, y.number) })
	for i := 1; i < len(b.slots); i++ {
		if number := b.slots[i].number; number == b.slots[i-1].number {
			return fmt.Errorf("%w: SKU number %d occurs twice", stock.ErrMalformed, number)
		}
	}
	return nil
}

// precedes reports whether next may follow l in a snapshot.
func (l *Ledger) precedes(next *Ledger) bool {
	if l.spec.SKU == next.spec.SKU {
		return l.hasSuccessor() && l.number < next.number
	}
	return l.spec.SKU < next.spec.SKU
}

func readLedger(f *frameReader) (*Ledger, error) {
	var h ledgerHead
	if err := f.value(frameLedger, &h); err != nil {
		return nil, err
	}
	l := newLedger(h.Spec, h.Number, h.Epoch, h.Issuer, h.Settings, nil)
	err := l.restore(&h)
	if err == nil {
		err = (&restorer{Ledger: l}).readTables(f, &h)
	}
	if err != nil {
		return nil, fmt.Errorf("SKU number %d: %w", h.Number, err)
	}
	l.releaseEmptyTables()
	return l, nil
}

func (l *Ledger) restore(h *ledgerHead) error {
	l.available, l.held, l.sold, l.counts = h.Available, h.Held, h.Sold, h.Counts
	if h.Creation != h.Spec {
		l.creation = new(h.Creation) // a copy, so that the head can be collected
	}
	l.allocTables()
	l.maybeSold, l.queue, l.unpaidAfter = h.MaybeSold, h.Queue, h.UnpaidAfter
	l.frozen, l.broken, l.now, l.index, l.version, l.waiting = h.Frozen, h.Broken, h.Now, h.Index, h.Version, h.Waiting
	l.createdAt, l.deletion, l.activity = h.CreatedAt, h.Deletion, h.Activity
	if l.Deleted() && (h.Spec.Hot || h.Spec.Queue || h.Waiting != 0) {
		return fmt.Errorf("%w: a deleted SKU is in use", stock.ErrMalformed)
	}
	spec := h.Spec
	if l.Deleted() { // Delete has cleared closes_at, which other settings require.
		spec.ClosesAt = math.MaxInt64
	}
	if field, reason := spec.Check(); field != "" && !h.Broken {
		return fmt.Errorf("%w: %s %s", stock.ErrMalformed, field, reason)
	}
	if h.Creation.SKU != h.Spec.SKU || h.Creation.Mode != h.Spec.Mode || h.Version > h.Index || h.MaybeSold > h.Rows ||
		h.UnpaidAfter > h.Rows || !h.validQueue() || !h.validAllocation() || !h.validActivity() {
		return fmt.Errorf("%w: inconsistent ledger head", stock.ErrMalformed)
	}
	if h.Allocation != nil {
		l.setAllocation(h.Allocation)
	}
	for i, name := range h.Callers {
		if l.internCaller(name) != uint32(i) {
			return fmt.Errorf("%w: duplicate caller", stock.ErrMalformed)
		}
	}
	for i, a := range h.Adjusts {
		if a == nil || l.adjustAt[adjustKey(a.Caller, a.Key)] != nil || (i > 0 && a.At < h.Adjusts[i-1].At) {
			return fmt.Errorf("%w: invalid adjustment %d", stock.ErrMalformed, i)
		}
		l.addAdjustment(a)
	}
	return l.outcomes.restore(h.Memory)
}

// restorer reads the tables of a ledger. It computes the hash, the counters and all derived data
// while it has a row decoded, because a restart would otherwise unpack every row again.
type restorer struct {
	*Ledger
	sums                rowSums
	keyBatch, nameBatch hashindex.Batch
	// lastSale is the newest entry that was added to Ledger.sales.
	lastSale deadline.Item
}

// readTables reads users, rows, returns and refunds. Only a table's last chunk may be partial.
func (l *restorer) readTables(f *frameReader, h *ledgerHead) error {
	order := [...]byte{frameUsers, frameRows, frameReturns, frameRefunds, frameLedgerEnd}
	table, last := 0, chunkRows
	for {
		kind, payload, err := f.next()
		if err != nil {
			return err
		}
		was := table
		for table < len(order) && order[table] != kind {
			table++
		}
		switch {
		case table == len(order) || (table == was && last != chunkRows):
			return fmt.Errorf("%w: snapshot frame %d out of order", stock.ErrMalformed, kind)
		case kind != frameUsers && l.sums.used == nil:
			l.sums.used = make([]int64, l.users.len())
		}
		if kind == frameLedgerEnd && len(payload) == 0 {
			return l.finishRestore(h)
		}
		last, err = l.readChunk(kind, payload)
		if err != nil {
			return err
		}
	}
}

func (l *restorer) readChunk(kind byte, payload []byte) (rows int, err error) {
	c := stock.NewDecoder(payload)
	n := c.WideLen()
	c.Check(n > 0 && n <= 2*chunkRows && n%2 == 0, "invalid row count")
	for ; c.Err() == nil && rows < int(n/2); rows++ {
		c.SetBytes(c.Bytes()[:0])
		var i uint64
		stock.Uint(c, &i, stock.MaxOrders-1)
		switch kind {
		case frameUsers:
			l.restoreUser(c, i)
		case frameRows:
			l.restoreRow(c, i)
		case frameReturns:
			l.restoreReturn(c, i)
		case frameRefunds:
			l.restoreRefund(c, i)
		default:
			c.Fail("unexpected rows")
		}
	}
	return rows, c.End()
}

func (l *restorer) restoreUser(c *stock.Codec, i uint64) {
	var u userRow
	codeUser(c, &u)
	c.Check(i == l.users.len(), "users not sorted")
	if c.Err() != nil {
		return
	}
	user, name := l.users.push(u.name), xxhash.Sum64(u.name)
	l.users.setUsed(user, u.used)
	l.hash += u.hashWith(i, name)
	if len(u.name) > 0 { // not erased
		l.nameBatch.Add(nameHash(name), user+1)
	}
	if u.validFrom != 0 {
		l.users.validFrom.Set(i, u.validFrom)
	}
}

func (l *restorer) restoreRow(c *stock.Codec, i uint64) {
	var r row
	codeRow(c, &r)
	c.Check(i >= l.rows.len(), "orders not sorted")
	c.Check(l.validRow(&r), "invalid order")
	if c.Err() == nil {
		l.rows.extend(i)
		l.rows.push(&r)
		l.indexRow(i+1, &r)
	}
}

func (l *Ledger) restoreReturn(c *stock.Codec, i uint64) {
	var rt returnRecord
	codeReturnRecord(c, &rt)
	c.Check(i >= l.returns.Len(), "returns not sorted")
	c.Check(l.validReturn(&rt), "invalid return")
	if c.Err() == nil {
		l.returns.Extend(i)
		l.returns.Push(rt)
		l.indexReturn(i, &rt)
	}
}

func (l *Ledger) validReturn(rt *returnRecord) bool {
	row := l.find(rt.counter)
	if row.state == 0 || row.returned < rt.total || int(rt.caller) >= len(l.callers) ||
		rt.previous != l.lastReturn[rt.counter] {
		return false
	}
	_, twice := l.returnKeys[scopedKey{rt.caller, rt.key}]
	return !twice && (rt.state == stock.StateConfirmed || rt.state == stock.StateReturned)
}

func (l *Ledger) restoreRefund(c *stock.Codec, i uint64) {
	var f refundRecord
	codeRefundRecord(c, &f)
	c.Check(i >= l.refunds.Len(), "refunds not sorted")
	c.Check(l.validRefund(&f), "invalid refund")
	if c.Err() == nil {
		f.paymentID = strings.Clone(f.paymentID)
		l.refunds.Extend(i)
		l.indexRefund(l.refunds.Push(f), &f)
	}
}

func (l *Ledger) validRefund(f *refundRecord) bool {
	if f.counter == 0 || f.reason == 0 || int(f.caller) >= len(l.callers) ||
		f.version > l.index || min(f.due, f.refunded) < 0 || f.updated() > l.now {
		return false
	}
	p := l.findPayment(l.callers[f.caller], l.orderOfRefund(f), f.paymentID)
	if f.declined() && (p.row.state == 0 || f.updated() != 0) {
		return false
	}
	return !p.recorded() && !p.full && p.owner == l.callers[f.caller]
}

// finishRestore rebuilds the indexes, and checks the tables against the head. A checksum
// proves only that the bytes are unchanged.
func (l *restorer) finishRestore(h *ledgerHead) error {
	if h.Rows < l.rows.len() || h.Users != l.users.len() || h.Returns < l.returns.Len() ||
		h.Refunds < l.refunds.Len() || max(h.Rows, h.Returns, h.Refunds) > stock.MaxOrders || h.Rows == 0 && h.Refunds > 0 {
		return fmt.Errorf("%w: row count mismatch", stock.ErrMalformed)
	}
	l.rows.extend(h.Rows)
	l.returns.Extend(h.Returns)
	l.refunds.Extend(h.Refunds)
	l.hash += (&LedgerCut{returns: l.returns, refunds: l.refunds}).tablesHash()
	if l.hash != h.Tables {
		return fmt.Errorf("%w: table hash mismatch", stock.ErrMalformed)
	}
	if !l.names.Build(&l.nameBatch, l.sameName) {
		return fmt.Errorf("%w: duplicate user", stock.ErrMalformed)
	}
	if !l.keys.Build(&l.keyBatch, l.sameKey) {
		return fmt.Errorf("%w: duplicate idempotency key", stock.ErrMalformed)
	}
	if !l.restoreRecords(h.Records) {
		return fmt.Errorf("%w: invalid record of a cart", stock.ErrMalformed)
	}
	for _, r := range l.records.voted {
		l.sums.held += r.Units
		l.sums.used[r.User] += r.Units
	}
	if !l.broken && !l.sums.agree(l.Ledger) {
		return fmt.Errorf("%w: orders do not match the counters", stock.ErrMalformed)
	}
	return nil
}

// rowSums holds the counters recomputed from the orders in memory.
type rowSums struct {
	held, sold, waiting int64
	used                []int64 // by user
}

// sameName and sameKey compare two positions of an index.
func (l *Ledger) sameName(a, b uint32) bool {
	return l.users.hasName(a-1, l.users.name(b-1, new(nameBuffer)))
}

func (l *Ledger) sameKey(a, b uint32) bool {
	x, y := l.find(uint64(a)), l.find(uint64(b))
	return x.caller == y.caller && string(x.key) == string(y.key)
}

func (l *restorer) indexRow(counter uint64, r *row) {
	l.hash += r.hash(counter)
	if r.hasKey() {
		l.keyBatch.Add(keyHash(r.caller, xxhash.Sum64(r.key)), uint32(counter))
	}
	if len(r.cart) > 0 {
		k := r.loadCart()
		l.indexCart(counter, k)
		if k.open != nil {
			l.due.Push(deadline.Item{At: k.until, Counter: counter})
		}
	}
	if r.state != stock.StateFence {
		l.linkOrder(r.user, uint32(counter))
	}
	switch e := (deadline.Item{At: r.updated, Counter: counter}); {
	case r.pending() && !r.participant():
		l.due.Push(deadline.Item{At: r.expires, Counter: counter})
	case r.settled() && !r.sold():
		l.settled.Push(e)
	case l.isSale(counter) && (l.lastSale.Counter < firstOfGroup(counter) || e.Before(l.lastSale)):
		l.sales.Push(e)
		l.lastSale = e
	}
	l.sums.add(r)
	l.countRow(r, 1)
	l.countUnpaid(counter, r, 1)
	if r.state == stock.StateEntered {
		l.rankIfDue(counter, r)
	}
}

func (s *rowSums) add(r *row) {
	switch r.state {
	case stock.StateHeld:
		s.held += r.qty
		s.waiting++
	case stock.StateOpen, stock.StateEntered:
		s.waiting++
	case stock.StateConfirmed:
		s.sold += r.returnable()
	default:
		return
	}
	s.used[r.user] += r.returnable()
}

// agree compares the sums with l. Its sold and used units may be higher, because of eviction.
func (s *rowSums) agree(l *Ledger) bool {
	if s.held != l.held || s.waiting != l.waiting || s.sold > l.sold || s.sold < 0 || !l.balanced() {
		return false
	}
	for i, used := range s.used {
		if l.users.used(uint32(i)) < used || used < 0 {
			return false
		}
	}
	return true
}
