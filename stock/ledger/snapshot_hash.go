package ledger

import (
	"github.com/cespare/xxhash/v2"

	"holdfast/stock"
	"holdfast/stock/internal/statehash"
)

// A shard's hash is the hash of its head plus the sum of its ledgers' hashes. Replicas compare it
// to detect divergence (R24). Every change updates the hashes of tables and lists incrementally,
// and every snapshot recomputes them. Indexes are derived data and are not hashed. Changing a hash
// requires a new feature level.

// Hash returns the incremental hash of the shard; add the hashes of detached ledgers to it. The
// cost is proportional to the number of SKUs changed since the last call.
func (b *Book) Hash() uint64 {
	for i, s := range b.dirty {
		b.dirty[i] = nil
		s.dirty = false
		if s.ledger == nil {
			continue
		}
		h := s.ledger.Hash()
		b.sum += h - s.cachedHash
		s.cachedHash = h
	}
	b.dirty = b.dirty[:0]
	head := b.scalars()
	return head.hash(uint64(len(b.outcomes.list)), b.outcomes.hash()) + b.sum
}

func (b *Book) markDirty(s *slot) {
	if !s.dirty {
		s.dirty = true
		b.dirty = append(b.dirty, s)
	}
}

// Hash returns the incremental hash of the ledger.
func (l *Ledger) Hash() uint64 {
	head := l.scalars()
	return head.hash(stock.SpecsHash(&l.spec, l.balance.Stock(), l.created()), l.callers, l.listHashes())
}

// listHashes holds the inputs of a ledger's hash that are not in its head.
type listHashes struct {
	level                   uint16
	adjusts, memory         int
	adjustsHash, memoryHash statehash.Chain
	recordsHash             uint64
}

func (l *Ledger) listHashes() listHashes {
	return listHashes{l.level, len(l.adjusts), len(l.outcomes.list), l.adjustsHash, l.outcomes.hash(), l.records.hash}
}

// hash takes the result of SpecsHash instead of calling it, because a pointer that passes through
// the table of settings would move each caller's copy of the head to the heap.
func (h *ledgerHead) hash(specs statehash.Digest, callers []string, of listHashes) uint64 {
	d := specs
	d.Words(uint64(h.Number)|uint64(h.Epoch)<<32, uint64(h.Issuer))
	hashSettings(&d, &h.Settings)
	d.Words(bit(h.Frozen), bit(h.Broken), uint64(of.level))
	d.Ints(h.Available, h.Held, h.Sold, int64(h.Now), h.Waiting)
	d.Ints(h.Counts.SoldTotal, h.Counts.Shortfall, int64(h.Counts.CountedAt), int64(h.Counts.LastAt), h.Counts.LastUnits)
	d.Ints(h.Counts.ReturnedTotal, int64(h.Counts.ReturnedAt))
	d.Words(h.Index, h.Version, h.Rows, h.Users, h.Returns, h.Tables)
	d.Words(uint64(of.adjusts), uint64(of.adjustsHash), uint64(of.memory), uint64(of.memoryHash), of.recordsHash)
	d.Words(uint64(len(callers)))
	d.Texts(callers...)
	d.Words(h.Refunds, h.MaybeSold, h.UnpaidAfter)
	d.Ints(int64(h.CreatedAt), int64(h.ForgottenUpTo))
	if x := h.Deletion; x != nil {
		d.Words(uint64(x.At), uint64(x.KeepUntil), bit(x.Purge), bit(x.Succeeded))
	}
	if r := h.Recovery; r != nil {
		d.Words(uint64(r.Since), uint64(r.PayUntil), bit(r.Extending), bit(r.StaysFrozen))
	}
	if v := h.Variants; v != nil {
		d.Words(v.Count, v.Creation, v.Hash)
	}
	if r := h.Revenue; r != (stock.Revenue{}) {
		d.Words(r.Gross.High, r.Gross.Low, r.Returned.High, r.Returned.Low, r.Units)
	}
	if h.Queue != nil {
		hashQueue(&d, h.Queue)
	}
	if h.Allocation != nil {
		hashAllocation(&d, h.Allocation)
	}
	if h.Activity != nil {
		hashActivity(&d, h.Activity)
	}
	return uint64(d)
}

func (h *bookHead) hash(outcomes uint64, outcomesHash statehash.Chain) uint64 {
	var d statehash.Digest
	d.Words(uint64(h.Level)|uint64(h.Epoch)<<16|uint64(h.Issuer)<<32, uint64(len(h.Partitions)))
	for _, p := range h.Partitions {
		d.Words(uint64(p))
	}
	hashSettings(&d, &h.Settings)
	d.Words(uint64(h.Now), h.Index, h.Flushed, h.Ledgers, uint64(h.LastNumber)|uint64(h.LastShadow)<<32, outcomes, uint64(outcomesHash))
	for kind, names := range [...]nameHistory{h.RealNames, h.ShadowNames} {
		if names.UnknownFrom != 0 || len(names.Deleted) > 0 {
			d.Words(uint64(kind), uint64(names.UnknownFrom), uint64(len(names.Deleted)))
			d.Words(names.Deleted...)
		}
	}
	for _, e := range h.Erasures {
		d.Texts(e.User)
		d.Words(e.Index)
	}
	if h.Recovering {
		d.Words(1)
	}
	return uint64(d)
}

// Hash recomputes the hash of the whole shard.
func (c *Cut) Hash() uint64 {
	h := c.headHash()
	for _, l := range c.ledgers {
		h += l.hash()
	}
	return h
}

func (c *Cut) headHash() uint64 {
	return c.head.hash(uint64(len(c.head.Memory)), statehash.ChainOf(c.head.Memory, (*remembered).hash))
}

// hash recomputes the ledger's hash.
func (l *LedgerCut) hash() uint64 {
	h := l.head
	h.Tables = l.tablesHash()
	if l.variants != nil {
		h.Variants = new(*h.Variants)
		h.Variants.Hash = l.variantsHash()
	}
	records := uint64(0)
	for i := range h.Records {
		records += h.Records[i].hash()
	}
	return h.hash(stock.SpecsHash(&l.head.Spec, h.Spec.Stock, &l.head.Creation), h.Callers,
		listHashes{l.lists.level, len(h.Adjusts), len(h.Memory), statehash.ChainOf(h.Adjusts, (*adjustment).hash), statehash.ChainOf(h.Memory, (*remembered).hash), records})
}

func (l *LedgerCut) tablesHash() (sum uint64) {
	for i, r := range yielding(l.rows.all(), l.yield) {
		sum += r.hash(i + 1)
	}
	l.users.each(l.yield, func(i uint32, u *userRow) { sum += u.hash(uint64(i)) })
	for i, r := range yielding(l.returns.All(), l.yield) {
		sum += r.hash(i)
	}
	for i, f := range yielding(l.refunds.All(), l.yield) {
		sum += f.hash(i)
	}
	return sum
}

func hashSettings(d *statehash.Digest, s *stock.Settings) {
	d.Ints(s.RetentionMS, s.MaxOpenOrders, s.ExpiryBatch, s.EvictBatch)
	d.Ints(s.SoldRetentionMS)
}

func hashSKU(d *statehash.Digest, s *stock.SKU) {
	s.Spec.AddToHash(d)
	d.Ints(s.Available, s.Held, s.Sold, s.SoldTotal, s.ReturnedTotal, s.Shortfall, int64(s.CountedAt))
	d.Words(uint64(s.Number), bit(s.Frozen)|bit(s.Recovering)<<1, bit(s.Broken), s.Version)
	d.Ints(int64(s.CreatedAt), int64(s.DeletedAt), s.Variants)
	if s.Entries != 0 || s.Ranked() {
		d.Ints(s.Entries, int64(s.DrawsAt))
		d.Texts(string(s.Commitment[:]))
	}
}

// hashDetail leaves out Reason. Code and Field identify a refusal, and Reason is only its wording,
// which may differ between the builds in a cluster.
func hashDetail(d *statehash.Digest, x *stock.Detail) {
	d.Ints(int64(x.OpensAt), int64(x.ClosesAt), x.MaxQty, x.Limit, x.Used, x.Available, x.Held)
	d.Ints(int64(x.NextReleaseAt), int64(x.ExpiredAt), int64(x.State), x.Returnable)
	d.Texts(x.FirstPaymentID, x.Field, x.Bound)
	d.Words(uint64(len(x.Differs)))
	d.Texts(x.Differs...)
	d.Words(uint64(x.Order.Issuer), uint64(x.Order.Partition), uint64(x.Order.SKU), x.Order.Counter)
	d.Ints(x.Ahead, int64(x.CountedAt), x.Revision, x.Total)
	d.Texts(x.SKU, x.Variant, x.Ref)
	d.Words(bit(x.OthersSell))
}

func hashOutcome(d *statehash.Digest, o *stock.Outcome) {
	if e := o.Erased; e != nil {
		d.Ints(e.SKUs, e.Orders, e.Entries, e.Unpaid)
	}
	d.Words(uint64(o.Code), bit(o.Replayed), uint64(o.Result))
	d.Words(bit(o.Order != nil))
	if o.Order != nil {
		// This is slow, but no remembered outcome has an order.
		d.Words(xxhash.Sum64(stock.Marshal(o.Order)))
	}
	d.Words(bit(o.SKU != nil))
	if o.SKU != nil {
		hashSKU(d, o.SKU)
	}
	d.Words(bit(o.Detail != nil))
	if o.Detail != nil {
		hashDetail(d, o.Detail)
	}
}

func (r *remembered) hash() uint64 {
	var d statehash.Digest
	d.Words(uint64(r.Key.Space))
	d.Texts(r.Key.Caller)
	d.Words(r.Key.Counter)
	d.Texts(r.Key.Key)
	d.Words(uint64(r.Until))
	hashOutcome(&d, &r.Outcome)
	return uint64(d)
}

func (a *adjustment) hash() uint64 {
	var d statehash.Digest
	d.Texts(a.Caller, a.Key)
	d.Ints(a.Delta)
	d.Texts(a.Reason)
	d.Words(uint64(a.At))
	hashSKU(&d, &a.SKU)
	hashVariant(&d, a.Variant)
	return uint64(d)
}

func bit(v bool) uint64 {
	if v {
		return 1
	}
	return 0
}
