// This file lists what a promotion has lost, by comparing the old site's disks with the archive. It
// compares content and not log indexes, because the standby may have had entries that the old site
// later overwrote.

package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"

	"holdfast/cluster/membership"
	"holdfast/cluster/meta"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// maxUncommittedMS is how far a standby can be ahead of a majority of the voters: a leader without
// a majority steps down before that.
const maxUncommittedMS = 3000

// ErrOtherCluster reports a disk that does not belong to the cluster in the archive.
var ErrOtherCluster = errors.New("backup: the directory belongs to another cluster than the archive")

// Loss is what an old cluster has, and the cluster that was restored from its archive lacked at the
// start.
type Loss struct {
	Orders  []LostOrder
	Refunds []LostRefund
	SKUs    []LostSKU
	Changes []LostChange
	// Erasures has the sorted names of the users whose erasure is lost.
	Erasures []string
	// Gaps has the reasons why acknowledged changes may be missing from the lists.
	Gaps []string
}

// LostOrder is an order as the old cluster has it.
type LostOrder struct {
	stock.Order
	// Promoted is the new cluster's state of the order with this ID, or 0 if it has none.
	Promoted stock.State
	// Reused means that the new cluster has a different order under this ID, from an entry that the
	// old cluster never committed.
	Reused bool
}

// LostRefund is a refund as the old cluster has it.
type LostRefund struct {
	stock.Refund
	// StillDue means that the new cluster has the refund as unpaid, although it was paid.
	StillDue bool
}

// LostSKU is a SKU whose counters or variants differ. Counters are nil where it does not exist.
type LostSKU struct {
	Name          string
	Old, Promoted *Counters
	// Variants can differ although the sums agree, for example after a change of size.
	Variants []LostVariant
}

// LostVariant is a variant whose counters differ. Counters are nil where it does not exist.
type LostVariant struct {
	Name, Group   string
	Old, Promoted *Counters
}

// Counters are the units of a SKU or a variant.
type Counters struct{ Stock, Held, Sold int64 }

// Lost compares the disks with a cluster that is restored from the archive. Missing and damaged
// replicas are gaps and not errors, because a partial list is better than none.
//
// It holds one old shard in memory at a time, and all shards of the archive, because the repair of
// carts compares them.
func (o *Offline) Lost(ctx context.Context, archive io.Reader) (*Loss, error) {
	r, err := newReader(archive)
	if err != nil {
		return nil, err
	}
	table, books, err := readBooks(r)
	if err != nil {
		return nil, err
	}
	for _, disk := range o.Disks {
		if id := fmt.Sprintf("%x", disk.ClusterID); id != r.manifest.ClusterID {
			return nil, fmt.Errorf("%w: %s has cluster %s, and the archive %s",
				ErrOtherCluster, disk.Dir, id, r.manifest.ClusterID)
		}
	}
	// A cart that the repair cancels is lost too, although the archive has its order.
	repairInMemory(books)
	loss := new(Loss)
	root, err := o.replay(ctx, 0, nil)
	if err != nil {
		return nil, err
	}
	loss.checkComplete(0, &root)
	if root.state != nil {
		loss.compareTables(root.state.(*metaReplay).Table(), table)
	}
	for i, promoted := range books {
		shard := uint32(i + 1)
		old, err := o.replay(ctx, shard, promoted)
		if err != nil {
			return nil, err
		}
		loss.checkComplete(shard, &old)
		if state, ok := old.state.(*shardReplay); ok {
			loss.compare(shard, state.book, state.history, promoted)
		}
	}
	return loss, nil
}

func (l *Loss) checkComplete(shard uint32, old *replayed) {
	if old.complete {
		return
	}
	l.addGap(shard, "the directories lack an intact majority of its voters; add those of the old primary site")
	for _, problem := range old.problems {
		l.addGap(shard, "%v", problem)
	}
}

// readBooks returns the table of an archive and its shards, which together own every partition.
func readBooks(r *reader) (table *meta.Table, books []*ledger.Book, err error) {
	owned := make(map[stock.Partition]bool)
	_, err = r.readStates(func(group uint32, state io.Reader) error {
		if group == 0 {
			root, _, _, err := membership.ReadState(state)
			if err != nil {
				return undecodable(err)
			}
			table = root.Table()
			return nil
		}
		book, err := ledger.ReadSnapshot(state)
		if err != nil {
			return undecodable(err)
		}
		for _, p := range book.Partitions() {
			owned[p] = true
		}
		books = append(books, book)
		return nil
	})
	if err == nil && len(owned) != stock.Partitions {
		return nil, nil, fmt.Errorf("%w: the shards have only %d partitions", ErrUnsound, len(owned))
	}
	return table, books, err
}

func (l *Loss) addGap(shard uint32, format string, args ...any) {
	l.Gaps = append(l.Gaps, fmt.Sprintf("shard %d: %s", shard, fmt.Sprintf(format, args...)))
}

// compare adds the differences of one shard.
func (l *Loss) compare(shard uint32, old *ledger.Book, past *history, promoted *ledger.Book) {
	if old.Index() < promoted.Flushed() || old.Now().Add(maxUncommittedMS) < promoted.Now() {
		l.addGap(shard, "the directories end %d ms before the archive; pass the current ones, and not older copies",
			promoted.Now()-old.Now())
	}
	if past.unknownUntil != 0 {
		l.addGap(shard, "the old site's snapshot of %s lacks what had left memory by then; look in the old database "+
			"for purged SKUs and for orders past their retention, and repeat the erasures up to that time", timeText(past.unknownUntil))
	}
	past.collect(old)
	ledgers := past.ledgers(old)
	for _, target := range ledgers {
		l.compareOrders(past.ordersOf(target), target.Number(), promoted)
		l.compareRefunds(past.refundsOf(target), target.Number(), promoted)
	}
	l.compareSKUs(existingSKUs(old), existingSKUs(promoted))
	l.compareLedgers(ledgers, promoted)
	for user, index := range past.erased {
		kept := slices.ContainsFunc(promoted.Erasures(), func(e stock.Erasure) bool { return e.User == user && e.Index == index })
		if !kept {
			l.Erasures = append(l.Erasures, user)
		}
	}
	slices.Sort(l.Erasures)
	l.Erasures = slices.Compact(l.Erasures)
}

// evicted reports whether a row that a book lacks has only left its memory. A flush mark covers
// committed entries, so both sites agree up to that index.
func evicted(b *ledger.Book, version uint64) bool { return version <= b.Flushed() }

func (l *Loss) compareOrders(old []stock.Order, number uint32, promoted *ledger.Book) {
	var kept []stock.Order // sorted by counter
	if target := promoted.Ledger(number); target != nil {
		kept = target.Orders()
	}
	for _, o := range old {
		i, found := slices.BinarySearchFunc(kept, o.ID, func(k stock.Order, id stock.OrderID) int { return k.ID.Compare(id) })
		switch {
		case !found && evicted(promoted, o.Version):
		case !found:
			l.Orders = append(l.Orders, LostOrder{Order: o})
		case o.Key != kept[i].Key || o.Caller != kept[i].Caller || o.SKU != kept[i].SKU:
			l.Orders = append(l.Orders, LostOrder{Order: o, Promoted: kept[i].State, Reused: true})
		case !sameContent(&o, &kept[i]):
			l.Orders = append(l.Orders, LostOrder{Order: o, Promoted: kept[i].State})
		}
	}
}

// sameContent ignores times and versions, which differ if a request was proposed twice. It
// compares the length of the hold instead, which shows an extension.
func sameContent(a, b *stock.Order) bool {
	sameLine := func(p, q stock.Line) bool {
		return p.Compare(&q) == 0 && p.Qty == q.Qty && p.Returned == q.Returned && p.Amount == q.Amount
	}
	sameHold := a.ExpiresAt == b.ExpiresAt || a.ExpiresAt-a.CreatedAt == b.ExpiresAt-b.CreatedAt
	return sameHold && a.ClientRef == b.ClientRef && a.User == b.User && a.State == b.State && a.PaymentID == b.PaymentID &&
		a.PaidAmount == b.PaidAmount && slices.EqualFunc(a.Lines(), b.Lines(), sameLine)
}

func (l *Loss) compareRefunds(old []stock.Refund, number uint32, promoted *ledger.Book) {
	unpaid := make(map[refundKey]bool)
	if target := promoted.Ledger(number); target != nil {
		for _, f := range target.Refunds() {
			unpaid[keyOf(&f)] = f.RefundedAt == 0
		}
	}
	for _, f := range old {
		due, found := unpaid[keyOf(&f)]
		missing := !found && !evicted(promoted, f.Version)
		dueAgain := due && f.RefundedAt != 0
		if missing || dueAgain {
			l.Refunds = append(l.Refunds, LostRefund{f, due})
		}
	}
}

func existingSKUs(b *ledger.Book) map[string]*ledger.Ledger {
	all := make(map[string]*ledger.Ledger)
	b.EachReal(func(l *ledger.Ledger) {
		if !l.Deleted() {
			all[l.Name()] = l
		}
	})
	return all
}

func (l *Loss) compareSKUs(old, promoted map[string]*ledger.Ledger) {
	for _, name := range namesOfBoth(old, promoted) {
		s := LostSKU{Name: name, Old: countersOf(old[name]), Promoted: countersOf(promoted[name])}
		s.Variants = lostVariants(variantsOf(old[name]), variantsOf(promoted[name]))
		if s.Old.differ(s.Promoted) || len(s.Variants) > 0 {
			l.SKUs = append(l.SKUs, s)
		}
	}
}

func lostVariants(old, promoted map[string]*stock.Variant) (lost []LostVariant) {
	counters := func(v *stock.Variant) *Counters {
		if v == nil {
			return nil
		}
		return &Counters{v.Stock, v.Held, v.Sold}
	}
	for _, name := range namesOfBoth(old, promoted) {
		v := LostVariant{name, cmp.Or(old[name], promoted[name]).Group, counters(old[name]), counters(promoted[name])}
		if v.Old.differ(v.Promoted) {
			lost = append(lost, v)
		}
	}
	return lost
}

func (c *Counters) differ(other *Counters) bool { return c == nil || other == nil || *c != *other }

// countersOf and variantsOf take nil for a SKU that does not exist.
func countersOf(l *ledger.Ledger) *Counters {
	if l == nil {
		return nil
	}
	v := l.View()
	return &Counters{v.Spec.Stock, v.Held, v.Sold}
}

func variantsOf(l *ledger.Ledger) map[string]*stock.Variant {
	if l == nil {
		return nil
	}
	all := make(map[string]*stock.Variant)
	for _, v := range l.Variants() {
		all[v.Name] = &v
	}
	return all
}

func namesOfBoth[T any](a, b map[string]T) []string {
	names := slices.AppendSeq(slices.Collect(maps.Keys(a)), maps.Keys(b))
	slices.Sort(names)
	return slices.Compact(names)
}
