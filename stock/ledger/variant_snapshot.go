// This file has the variants' part of snapshots and of the state hash (R23, R24).

package ledger

import (
	"fmt"
	"math"

	"holdfast/stock"
	"holdfast/stock/balance"
	"holdfast/stock/internal/paged"
	"holdfast/stock/internal/statehash"
)

// variantHead is the part of a variantTable that is in the ledgerHead.
type variantHead struct {
	Count uint64
	// Creation is digestVariants of the SKU's creation, for recognizing a repeated Create.
	Creation uint64
	// Hash is the incremental sum of the hashes of all labels and rows.
	Hash uint64
}

// head accepts a nil table, and then returns nil.
func (t *variantTable) head() *variantHead {
	if t == nil {
		return nil
	}
	return &t.variantHead
}

func (n *variantLabel) hash(v variant) uint64 {
	d := statehash.Digest(v)
	d.Texts(n.name, n.groupName)
	return uint64(d)
}

func (r *variantRow) hash(v variant) uint64 {
	c := r.balance.Counters()
	h := mixInts(statehash.Mix(0, uint64(v)), int64(r.version), c.Stock, c.Available)
	h = mixInts(h, c.Held, c.Sold, c.SoldTotal)
	h = mixInts(h, c.ReturnedTotal, int64(c.ReturnedAt), c.Shortfall)
	return mixInts(h, int64(c.CountedAt), int64(c.LastAt), c.LastUnits)
}

// mixInts saves a loop, because every order of a variant hashes it twice.
func mixInts(h uint64, a, b, c int64) uint64 {
	return statehash.Mix(statehash.Mix(statehash.Mix(h, uint64(a)), uint64(b)), uint64(c))
}

// hashVariant adds nothing for nil.
func hashVariant(d *statehash.Digest, v *stock.Variant) {
	if v == nil {
		return
	}
	d.Texts(v.SKU, v.Name, v.Group)
	d.Ints(v.Stock, v.Available, v.Held, v.Sold, v.SoldTotal, v.ReturnedTotal, v.Shortfall, int64(v.CountedAt))
	d.Words(uint64(v.Number), v.Version)
}

// variantCut is the variants' part of a LedgerCut.
type variantCut struct {
	labels []variantLabel
	rows   paged.Table[variantRow]
}

// variantsHash recomputes variantHead.Hash.
func (l *LedgerCut) variantsHash() (sum uint64) {
	for i, r := range yielding(l.variants.rows.All(), l.yield) {
		v := variant(i + 1)
		sum += l.variants.labels[i].hash(v) + r.hash(v)
	}
	return sum
}

func (f *frameWriter) variants(l *LedgerCut) {
	if l.variants == nil {
		return
	}
	for i, r := range yielding(l.variants.rows.All(), l.yield) {
		f.beginRow(frameVariants, i)
		counters := r.balance.Counters()
		codeVariant(&f.c, &l.variants.labels[i], &counters, &r.version)
	}
	f.endChunk()
}

func codeVariant(c *stock.Codec, label *variantLabel, n *balance.Counters, version *uint64) {
	c.Array(14)
	c.Text(&label.name, stock.MaxNameBytes)
	c.Text(&label.groupName, stock.MaxNameBytes)
	c.Int(&n.Stock)
	c.Int(&n.Available)
	c.Int(&n.Held)
	c.Int(&n.Sold)
	c.Int(&n.SoldTotal)
	c.Int(&n.ReturnedTotal)
	c.Time(&n.ReturnedAt)
	c.Int(&n.Shortfall)
	c.Time(&n.CountedAt)
	c.Time(&n.LastAt)
	c.Int(&n.LastUnits)
	stock.Uint(c, version, math.MaxUint64)
}

func (l *restorer) restoreVariant(c *stock.Codec, i uint64) {
	var label variantLabel
	var counters balance.Counters
	var version uint64
	codeVariant(c, &label, &counters, &version)
	c.Check(i == uint64(l.variantCount()), "variants not sorted")
	failOn(c, "variant", i+1, l.variantProblem(&label, version))
	if c.Err() == nil {
		l.variants.push(label.name, label.groupName, variantRow{balance.Restore(counters), version})
		l.sums.variants = append(l.sums.variants, unitSums{})
	}
}

func (l *Ledger) variantProblem(label *variantLabel, version uint64) string {
	field, _ := (&stock.VariantSpec{Name: label.name, Group: label.groupName}).Check()
	v, g := l.findName(label.name)
	groupAsVariant, _ := l.findName(label.groupName)
	switch {
	case !l.hasVariants():
		return "belongs to a plain SKU"
	case l.variantCount() == stock.MaxVariants:
		return "exceeds the variants of one SKU"
	case field != "":
		return "has an invalid name or group"
	case v != 0, g != 0, groupAsVariant != 0, label.name == label.groupName:
		return "repeats the name of a variant or a group"
	case version > l.index:
		return "is newer than its SKU"
	}
	return ""
}

// balancesProblem checks each balance, and compares each variant with the orders in memory.
func (l *restorer) balancesProblem() string {
	if !l.hasVariants() {
		if err := l.balance.Check(); err != nil {
			return err.Error()
		}
		return ""
	}
	sums := balance.New(0, l.createdAt)
	for i, orders := range l.sums.variants {
		b := l.balanceOf(variant(i + 1))
		if err := b.Check(); err != nil {
			return fmt.Sprintf("variant %d: %v", i+1, err)
		}
		if problem := orders.problem(b); problem != "" {
			return fmt.Sprintf("variant %d: %s", i+1, problem)
		}
		sums.AddPart(b)
		if sums.CheckSum() != nil {
			return "the sum of the variants is too large"
		}
	}
	return unless(l.balance.MatchesSum(&sums), "the SKU's counters are not the sum of its variants")
}
