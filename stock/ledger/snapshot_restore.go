package ledger

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"

	"holdfast/stock"
	"holdfast/stock/balance"
	"holdfast/stock/internal/deadline"
	"holdfast/stock/internal/hashindex"
)

// ReadSnapshot restores the state that Cut.WriteTo wrote. It accepts only canonical snapshots of
// consistent states (snapshot_check.go). It returns ErrUnknownCommand for an unsupported level or
// frame kind, and ErrMalformed with the failed check for any other invalid input.
func ReadSnapshot(r io.Reader) (*Book, error) {
	f := &frameReader{r: bufio.NewReaderSize(r, 1<<16)}
	var head bookHead
	if err := f.value(frameBook, &head); err != nil {
		return nil, err
	}
	b := NewBook()
	b.level = head.Level
	b.epoch = head.Epoch
	b.issuer = head.Issuer
	b.settings = new(head.Settings)
	b.now = head.Now
	b.index = head.Index
	b.flushed = head.Flushed
	b.lastNumber = head.LastNumber
	b.lastShadow = head.LastShadow
	b.realNames = head.RealNames
	b.shadowNames = head.ShadowNames
	b.recovering = head.Recovering
	if problem := head.problem(); problem != "" {
		return nil, malformed(problem)
	}
	b.setPartitions(head.Partitions)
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
		l, err := readLedger(f, b.journal)
		switch {
		case err != nil:
			return err
		case last != nil && !last.precedes(l):
			return fmt.Errorf("%w: SKU number %d out of order", stock.ErrMalformed, l.number)
		case l.Shadow() != stock.IsShadow(l.Name()):
			return fmt.Errorf("%w: SKU number %d has a name of the other kind", stock.ErrMalformed, l.number)
		case l.number&^stock.ShadowBit == 0 || l.number&^stock.ShadowBit > *b.lastNumberOf(l.Name()):
			return fmt.Errorf("%w: SKU number %d of %d", stock.ErrMalformed, l.number&^stock.ShadowBit, *b.lastNumberOf(l.Name()))
		case !b.Owns(l.partition):
			return fmt.Errorf("%w: SKU number %d belongs to another shard", stock.ErrMalformed, l.number)
		case *l.settings != *b.settings:
			return fmt.Errorf("%w: SKU number %d has other settings than its shard", stock.ErrMalformed, l.number)
		case l.now > b.now || l.index > b.index:
			return fmt.Errorf("%w: SKU number %d is newer than its shard", stock.ErrMalformed, l.number)
		}
		l.settings = b.settings
		l.level = b.level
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

func readLedger(f *frameReader, journal *Journal) (*Ledger, error) {
	var h ledgerHead
	if err := f.value(frameLedger, &h); err != nil {
		return nil, err
	}
	l := newLedger(h.Spec, h.Number, h.Epoch, h.Issuer, &h.Settings, journal)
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
	if problem := h.problem(); problem != "" {
		return malformed(problem)
	}
	l.balance = balance.Restore(balance.Counters{
		Stock: h.Spec.Stock, Available: h.Available, Held: h.Held, Sold: h.Sold, Counts: h.Counts,
	})
	l.spec.Stock = h.Creation.Stock
	if h.Creation != l.spec {
		l.creation = new(h.Creation) // a copy, so that the head can be collected
	}
	l.allocTables()
	if h.Variants != nil {
		l.startVariants(h.Variants.Creation)
	}
	l.revenue = h.Revenue
	l.maybeSold = h.MaybeSold
	l.forgottenUpTo = h.ForgottenUpTo
	l.queue = h.Queue
	l.unpaidAfter = h.UnpaidAfter
	l.frozen = h.Frozen
	l.broken = h.Broken
	l.now = h.Now
	l.index = h.Index
	l.version = h.Version
	l.createdAt = h.CreatedAt
	l.deletion = h.Deletion
	l.activity = h.Activity
	l.recovery = h.Recovery
	if h.Allocation != nil {
		l.setAllocation(h.Allocation)
	}
	for i, name := range h.Callers {
		if l.internCaller(name) != uint32(i) {
			return fmt.Errorf("%w: duplicate caller", stock.ErrMalformed)
		}
	}
	for i, a := range h.Adjusts {
		switch {
		case a == nil:
			return malformed("an adjustment is empty")
		case l.adjustAt[adjustKey(a.Caller, a.Key)] != nil:
			return malformed("two adjustments have the same key")
		case i > 0 && a.At < h.Adjusts[i-1].At:
			return malformed("adjustments not sorted")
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
	keySlots, nameSlots hashindex.Slots
	// lastSale is the newest entry that was added to Ledger.sales.
	lastSale deadline.Item
}

// readTables reads the tables in their order. Only a table's last chunk may be partial.
func (l *restorer) readTables(f *frameReader, h *ledgerHead) error {
	order := [...]byte{frameVariants, frameUsers, frameRows, frameReturns, frameRefunds, frameLedgerEnd}
	table := 0
	last := chunkRows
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
		case kind != frameVariants && kind != frameUsers && l.sums.used == nil:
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
		case frameVariants:
			l.restoreVariant(c, i)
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
	user := l.users.push(u.name)
	name := xxhash.Sum64(u.name)
	l.users.setUsed(user, u.used)
	l.hash += u.hashWith(i, name)
	if len(u.name) > 0 { // not erased
		l.nameSlots.Add(nameHash(name), user+1)
	}
	if u.validFrom != 0 {
		l.users.validFrom.Set(i, u.validFrom)
	}
}

func (l *restorer) restoreRow(c *stock.Codec, i uint64) {
	var r row
	codeRow(c, &r)
	c.Check(i >= l.rows.len(), "orders not sorted")
	failOn(c, "order", i+1, l.rowProblem(&r))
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
	failOn(c, "return", i+1, l.returnProblem(&rt))
	if c.Err() == nil {
		l.returns.Extend(i)
		l.returns.Push(rt)
		l.indexReturn(i, &rt)
	}
}

func (l *Ledger) restoreRefund(c *stock.Codec, i uint64) {
	var f refundRecord
	codeRefundRecord(c, &f)
	c.Check(i >= l.refunds.Len(), "refunds not sorted")
	failOn(c, "refund", i+1, l.refundProblem(&f))
	if c.Err() == nil {
		f.paymentID = strings.Clone(f.paymentID)
		l.refunds.Extend(i)
		l.indexRefund(l.refunds.Push(f), &f)
	}
}

// finishRestore rebuilds the indexes, and checks the tables against the head. A checksum
// proves only that the bytes are unchanged.
func (l *restorer) finishRestore(h *ledgerHead) error {
	if problem := l.lengthsProblem(h); problem != "" {
		return malformed(problem)
	}
	l.rows.extend(h.Rows)
	l.returns.Extend(h.Returns)
	l.refunds.Extend(h.Refunds)
	l.hash += (&LedgerCut{returns: l.returns, refunds: l.refunds}).tablesHash()
	if l.hash != h.Tables || (l.hasVariants() && l.variants.Hash != h.Variants.Hash) {
		return fmt.Errorf("%w: table hash mismatch", stock.ErrMalformed)
	}
	if !l.names.Build(&l.nameSlots, l.sameName) {
		return fmt.Errorf("%w: duplicate user", stock.ErrMalformed)
	}
	if !l.keys.Build(&l.keySlots, l.sameKey) {
		return fmt.Errorf("%w: duplicate idempotency key", stock.ErrMalformed)
	}
	for i, r := range h.Records {
		if i > 0 && h.Records[i-1].compare(&r) >= 0 {
			return malformed("records of carts not sorted")
		}
		if problem := l.recordProblem(&r); problem != "" {
			return malformed("the record of a cart " + problem)
		}
		l.addRecord(r)
	}
	for _, r := range l.records.voted {
		for _, p := range r.Takes {
			l.sums.addUnits(p.Variant, p.Units, 0)
		}
		l.sums.used[r.User] += r.Units
	}
	if l.broken {
		l.waiting = h.Waiting // A wrong number is a part of the state that replicas compare.
	} else if problem := l.countersProblem(h); problem != "" {
		return malformed("orders do not match the counters: " + problem)
	}
	return nil
}

// rowSums holds the counters recomputed from the orders in memory.
type rowSums struct {
	unitSums
	variants []unitSums // by position
	used     []int64    // by user
}

type unitSums struct{ held, sold int64 }

// addUnits counts units of a valid variant.
func (s *rowSums) addUnits(v variant, held, sold int64) {
	s.held += held
	s.sold += sold
	if v != 0 {
		s.variants[v-1].held += held
		s.variants[v-1].sold += sold
	}
}

// sameName and sameKey compare two positions of an index.
func (l *Ledger) sameName(a, b uint32) bool {
	return l.users.hasName(a-1, l.users.name(b-1, new(nameBuffer)))
}

func (l *Ledger) sameKey(a, b uint32) bool {
	x := l.find(uint64(a))
	y := l.find(uint64(b))
	return x.caller == y.caller && string(x.key) == string(y.key)
}

func (l *restorer) indexRow(counter uint64, r *row) {
	l.hash += r.hash(counter)
	if r.hasKey() {
		l.keySlots.Add(keyHash(r.caller, xxhash.Sum64(r.key)), uint32(counter))
	}
	if len(r.cart) > 0 {
		k := r.loadCart()
		l.indexCart(counter, k)
		if k.evicted {
			l.carts.stubs++
		}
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
	case r.settled() && r.followsCart():
		l.queueCart(counter, r)
	case r.settled() && !r.sold():
		l.settled.Push(e)
	case l.isSale(counter) && (l.lastSale.Counter < firstOfGroup(counter) || e.Before(l.lastSale)):
		l.sales.Push(e)
		l.lastSale = e
	}
	l.sumRow(r)
	l.countRow(r, 1)
	l.countUnpaid(counter, r, 1)
	if r.state == stock.StateEntered {
		l.rankIfDue(counter, r)
	}
	if r.state == stock.StateEntered && l.users.hasName(r.user, nil) {
		l.allocation.erased.Push(deadline.Item{Counter: counter})
	}
}

func (l *restorer) sumRow(r *row) {
	if stageOf(r.state) == stageFree {
		return
	}
	l.sums.used[r.user] += r.returnable()
	if !l.variantsInCart(r) {
		l.sums.addLine(r.variant, r.state, r.returnable())
		return
	}
	for _, line := range r.loadCart().LinesOf(l.address()) {
		v, _ := l.findVariant(line.Variant)
		l.sums.addLine(v, r.state, line.Qty-line.Returned)
	}
}

func (s *rowSums) addLine(v variant, state stock.State, units int64) {
	switch state {
	case stock.StateHeld:
		s.addUnits(v, units, 0)
	case stock.StateConfirmed:
		s.addUnits(v, 0, units)
	}
}
