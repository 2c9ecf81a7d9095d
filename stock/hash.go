package stock

import (
	"github.com/cespare/xxhash/v2"
)

// A shard's hash is the hash of its head plus the sum of its ledgers' hashes. Replicas compare it
// to detect divergence (R24). Every change updates the hashes of tables and lists incrementally,
// and every snapshot recomputes them. Indexes are derived data and are not hashed. Changing a hash
// requires a new feature level.

// Hash returns the incremental hash of the shard; add the hashes of detached ledgers to it. The
// cost is proportional to the number of SKUs changed since the last call.
func (b *Book) Hash() uint64 {
	for i, s := range b.dirty {
		b.dirty[i], s.dirty = nil, false
		if s.ledger == nil {
			continue
		}
		h := s.ledger.Hash()
		b.sum += h - s.cachedHash
		s.cachedHash = h
	}
	b.dirty = b.dirty[:0]
	head := b.scalars()
	return head.hash(uint64(len(b.outcomes.list)), b.outcomes.hash) + b.sum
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
	return head.hash(specsHash(&l.spec, l.created()), l.callers, l.listHashes())
}

// listHashes holds the inputs of a ledger's hash that are not in its head.
type listHashes struct {
	level                   uint16
	adjusts, memory         int
	adjustsHash, memoryHash chain
	recordsHash             uint64
}

func (l *Ledger) listHashes() listHashes {
	return listHashes{l.level, len(l.adjusts), len(l.outcomes.list), l.adjustsHash, l.outcomes.hash, l.records.hash}
}

// hash takes the result of specsHash instead of calling it, because a pointer that passes through
// the table of settings would move each caller's copy of the head to the heap.
func (h *ledgerHead) hash(specs digest, callers []string, of listHashes) uint64 {
	d := specs
	d.words(uint64(h.Number)|uint64(h.Epoch)<<32, uint64(h.Issuer))
	d.settings(&h.Settings)
	d.words(bit(h.Frozen), bit(h.Broken), uint64(of.level))
	d.ints(h.Available, h.Held, h.Sold, int64(h.Now), h.Waiting)
	d.ints(h.Counts.SoldTotal, h.Counts.Shortfall, int64(h.Counts.CountedAt), int64(h.Counts.LastAt), h.Counts.LastUnits)
	d.words(h.Index, h.Version, h.Rows, h.Users, h.Returns, h.Tables)
	d.words(uint64(of.adjusts), uint64(of.adjustsHash), uint64(of.memory), uint64(of.memoryHash), of.recordsHash)
	d.words(uint64(len(callers)))
	d.texts(callers...)
	d.words(h.Refunds, h.MaybeSold, h.UnpaidAfter)
	d.ints(int64(h.CreatedAt))
	if x := h.Deletion; x != nil {
		d.words(uint64(x.At), uint64(x.KeepUntil), bit(x.Purge), bit(x.Succeeded))
	}
	if h.Queue != nil {
		d.queue(h.Queue)
	}
	if h.Allocation != nil {
		d.allocation(h.Allocation)
	}
	if h.Activity != nil {
		d.activity(h.Activity)
	}
	return uint64(d)
}

func (h *bookHead) hash(outcomes uint64, outcomesHash chain) uint64 {
	var d digest
	d.words(uint64(h.Level)|uint64(h.Epoch)<<16|uint64(h.Issuer)<<32, uint64(len(h.Partitions)))
	for _, p := range h.Partitions {
		d.words(uint64(p))
	}
	d.settings(&h.Settings)
	d.words(uint64(h.Now), h.Index, h.Flushed, h.Ledgers, uint64(h.LastNumber)|uint64(h.LastShadow)<<32, outcomes, uint64(outcomesHash))
	for _, e := range h.Erasures {
		d.texts(e.User)
		d.words(e.Index)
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
	return c.head.hash(uint64(len(c.head.Memory)), chainOf(c.head.Memory))
}

// hash recomputes the ledger's hash.
func (l *LedgerCut) hash() uint64 {
	h := l.head
	h.Tables = l.tablesHash()
	records := uint64(0)
	for i := range h.Records {
		records += h.Records[i].hash()
	}
	return h.hash(specsHash(&l.head.Spec, &l.head.Creation), h.Callers,
		listHashes{l.lists.level, len(h.Adjusts), len(h.Memory), chainOf(h.Adjusts), chainOf(h.Memory), records})
}

func (l *LedgerCut) tablesHash() (sum uint64) {
	for i, r := range yielding(l.rows.all(), l.yield) {
		sum += r.hash(i + 1)
	}
	l.users.each(l.yield, func(i uint32, u *userRow) { sum += u.hash(uint64(i)) })
	for i, r := range yielding(l.returns.all(), l.yield) {
		sum += r.hash(i)
	}
	for i, f := range yielding(l.refunds.all(), l.yield) {
		sum += f.hash(i)
	}
	return sum
}

// digest is a multiply-and-fold hash. It detects divergence but is not cryptographic.
type digest uint64

func (d *digest) words(values ...uint64) {
	for _, v := range values {
		*d = digest(mix(uint64(*d), v))
	}
}

func (d *digest) ints(values ...int64) {
	for _, v := range values {
		d.words(uint64(v))
	}
}

func (d *digest) texts(values ...string) {
	for _, s := range values {
		d.words(xxhash.Sum64String(s))
	}
}

func mix(h, v uint64) uint64 {
	h = (h ^ v) * 0x9E3779B97F4A7C15
	return h ^ h>>29
}

func mixBytes(h uint64, b []byte) uint64 { return mix(h, xxhash.Sum64(b)) }

// chain is a rolling hash of a list of n elements: the sum of hash(i) * chainBase^(n-1-i).
type chain uint64

const chainBase = 0x9E3779B97F4A7C15

func (c *chain) push(hash uint64) { *c = *c*chainBase + chain(hash) }

// shift removes the first of n elements.
func (c *chain) shift(hash uint64, n int) { *c -= chain(hash * power(n-1)) }

// power returns chainBase^n.
func power(n int) uint64 {
	p, square := uint64(1), uint64(chainBase)
	for ; n > 0; n >>= 1 {
		if n&1 == 1 {
			p *= square
		}
		square *= square
	}
	return p
}

func chainOf[T interface{ hash() uint64 }](list []T) (c chain) {
	for _, e := range list {
		c.push(e.hash())
	}
	return c
}

func (d *digest) settings(s *Settings) {
	d.ints(s.RetentionMS, s.MaxOpenOrders, s.ExpiryBatch, s.EvictBatch)
	d.ints(s.SoldRetentionMS)
}

func (d *digest) sku(s *SKU) {
	d.spec(&s.Spec)
	d.ints(s.Available, s.Held, s.Sold, s.SoldTotal, s.Shortfall, int64(s.CountedAt))
	d.words(uint64(s.Number), bit(s.Frozen), bit(s.Broken), s.Version)
	d.ints(int64(s.CreatedAt), int64(s.DeletedAt))
	if s.Entries != 0 || s.Ranked() {
		d.ints(s.Entries, int64(s.DrawsAt))
		d.texts(string(s.Commitment[:]))
	}
}

// detail leaves out Reason. Code and Field identify a refusal, and Reason is only its wording,
// which may differ between the builds in a cluster.
func (d *digest) detail(x *Detail) {
	d.ints(int64(x.OpensAt), int64(x.ClosesAt), x.MaxQty, x.Limit, x.Used, x.Available, x.Held)
	d.ints(int64(x.NextReleaseAt), int64(x.ExpiredAt), int64(x.State), x.Returnable)
	d.texts(x.FirstPaymentID, x.Field, x.Bound)
	d.words(uint64(len(x.Differs)))
	d.texts(x.Differs...)
	d.words(uint64(x.Order.Issuer), uint64(x.Order.Partition), uint64(x.Order.SKU), x.Order.Counter)
	d.ints(x.Ahead, int64(x.CountedAt), x.Revision)
	d.texts(x.SKU)
}

func (d *digest) outcome(o *Outcome) {
	d.words(uint64(o.Code), bit(o.Replayed), uint64(o.Result))
	d.words(bit(o.Order != nil))
	if o.Order != nil {
		d.words(xxhash.Sum64(marshal(o.Order))) // slow, but no remembered outcome has an order
	}
	d.words(bit(o.SKU != nil))
	if o.SKU != nil {
		d.sku(o.SKU)
	}
	d.words(bit(o.Detail != nil))
	if o.Detail != nil {
		d.detail(o.Detail)
	}
}

func (r *remembered) hash() uint64 {
	var d digest
	d.words(uint64(r.Key.Space))
	d.texts(r.Key.Caller)
	d.words(r.Key.Counter)
	d.texts(r.Key.Key)
	d.words(uint64(r.Until))
	d.outcome(&r.Outcome)
	return uint64(d)
}

func (a *adjustment) hash() uint64 {
	var d digest
	d.texts(a.Caller, a.Key)
	d.ints(a.Delta)
	d.texts(a.Reason)
	d.words(uint64(a.At))
	d.sku(&a.SKU)
	return uint64(d)
}
