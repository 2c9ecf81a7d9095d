package demo

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"slices"

	"holdfast/bench/adapter"
	"holdfast/bench/sale"
	"holdfast/cluster/raftgroup"
	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/storage"
	"holdfast/wal"
)

// nodeFiles is the content of a stopped node's data directory.
type nodeFiles struct {
	name   string
	log    *Replayed
	sqlite sale.Source
	feed   *Feed // read before the node stopped
}

func databasePath(dir string) string { return filepath.Join(dir, "orders.db") }

func readFiles(ctx context.Context, name, dir string) (f nodeFiles, err error) {
	f.log, err = Replay(dir, sku, accessory)
	if err != nil {
		return f, err
	}
	f.sqlite, err = ReadSink(ctx, databasePath(dir))
	f.name = name
	f.sqlite.Name = "SQLite of " + name
	return f, err
}

// newSource returns a source whose counters are still empty.
func newSource(name string, records []sale.Record, refunds sale.Refunds) sale.Source {
	return sale.Source{
		Name: name, Orders: sale.List(records), Refunds: refunds,
		Counters: make(map[string]sale.Counters), Variants: make(map[sale.Item]sale.Counters),
	}
}

// ReadSink reads all orders, refunds and counters from an SQLite file or a database URL.
func ReadSink(ctx context.Context, sink string) (sale.Source, error) {
	orders, err := storage.ReadOrders(ctx, sink)
	if err != nil {
		return sale.Source{}, err
	}
	var records []sale.Record
	for _, o := range orders {
		records = append(records, adapter.RecordOfRow(o))
	}
	src := newSource("database", records, make(sale.Refunds))
	refunds, err := storage.ReadRefunds(ctx, sink)
	if err != nil {
		return src, err
	}
	for _, f := range refunds {
		src.Refunds[sale.PaymentKey{Order: f.OrderID, Payment: f.PaymentID}] = f.Reason
	}
	variants, err := storage.ReadVariants(ctx, sink)
	if err != nil {
		return src, err
	}
	for _, v := range variants {
		counters := sale.Counters{Stock: v.Stock, Available: v.Available, Held: v.Held, Sold: v.Sold}
		src.Variants[sale.Item{SKU: v.SKU, Variant: v.Variant}] = counters
	}
	skus, err := storage.ReadSKUs(ctx, sink)
	for _, s := range skus {
		src.Counters[s.SKU] = sale.Counters{Stock: s.Stock, Available: s.Available, Held: s.Held, Sold: s.Sold}
	}
	return src, err
}

// Replayed is the state of one SKU, rebuilt from a node's files.
type Replayed struct {
	// Violations lists the commands after which the counters were negative or did not add up.
	Violations []string

	sku      stock.SKU
	variants []stock.Variant
	orders   []stock.Order
	refunds  []stock.Refund
	// others are the SKUs that share carts with sku.
	others  []stock.SKU
	shard   uint32
	entries int
	peak    int64                  // maximum of held + sold
	hashes  map[uint32][]stateHash // by shard, in log order
}

type stateHash struct{ index, hash uint64 }

// Replay applies the log of a stopped node to its newest snapshots, or to an empty state. others
// are the SKUs that share carts with sku.
func Replay(dir, sku string, others ...string) (*Replayed, error) {
	r := &Replayed{hashes: make(map[uint32][]stateHash)}
	report, err := wal.Verify(nil, filepath.Join(dir, "wal"))
	if err != nil {
		return nil, err
	}
	books := make(map[uint32]*ledger.Book)
	for _, g := range report.Groups {
		if g.ID == 0 {
			continue // membership
		}
		books[g.ID], err = r.loadSnapshot(dir, g.ID)
		if err != nil {
			return nil, err
		}
	}
	err = wal.ReadCommands(nil, filepath.Join(dir, "wal"), func(shard uint32, index, term uint64, data []byte) error {
		book := books[shard]
		if book == nil || index <= r.hashes[shard][0].index {
			return nil
		}
		p, err := ledger.DecodeProposal(data)
		if err != nil || p.Term != term { // A proposal from another term is dropped (R14).
			return err
		}
		at := book.Begin(p.Header, index)
		for _, c := range p.Commands {
			book.Apply(at, c)
			if l := book.Owner(c).Ledger; l != nil && l.Name() == sku {
				r.checkCounters(l.View(), l.Variants(), index)
			}
		}
		r.entries++
		r.hashes[shard] = append(r.hashes[shard], stateHash{index, book.Hash()})
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("replay the log: %w", err)
	}
	for shard, book := range books {
		if l := book.Owner(&ledger.GetSKU{SKU: sku}).Ledger; l != nil {
			r.shard = shard
			r.sku = *l.View()
			r.variants = l.Variants()
			r.orders = append(r.orders, l.Orders()...)
			r.refunds = l.Refunds()
		}
		for _, other := range others {
			if l := book.Owner(&ledger.GetSKU{SKU: other}).Ledger; l != nil {
				r.others = append(r.others, *l.View())
				r.orders = append(r.orders, l.Orders()...)
			}
		}
	}
	if r.sku.SKU == "" || len(r.others) != len(others) {
		return nil, fmt.Errorf("the log lacks one of the SKUs %q", append([]string{sku}, others...))
	}
	return r, nil
}

// loadSnapshot returns the initial state of a shard and records it as the shard's first hash.
func (r *Replayed) loadSnapshot(dir string, shard uint32) (*ledger.Book, error) {
	book := ledger.NewBook()
	snapshot, index, err := raftgroup.ReadSnapshot(nil, filepath.Join(dir, "snapshots"), shard)
	if err == nil && snapshot != nil {
		defer snapshot.Close()
		book, err = ledger.ReadSnapshot(snapshot)
	}
	if err != nil {
		return nil, fmt.Errorf("read the snapshot of shard %d: %w", shard, err)
	}
	r.hashes[shard] = []stateHash{{index, book.Hash()}}
	return book, nil
}

func addsUp(c sale.Counters) bool {
	return min(c.Available, c.Held, c.Sold) >= 0 && c.Available+c.Held+c.Sold == c.Stock
}

func (r *Replayed) checkCounters(s *stock.SKU, variants []stock.Variant, index uint64) {
	r.peak = max(r.peak, s.Held+s.Sold)
	if c := sale.CountersOf(s); !addsUp(c) || s.Broken {
		r.Violations = append(r.Violations, fmt.Sprintf("invalid counters at index %d: %+v", index, c))
	}
	for _, v := range variants {
		if c := sale.CountersOfVariant(&v); !addsUp(c) {
			r.Violations = append(r.Violations, fmt.Sprintf("invalid counters of variant %s at index %d: %+v", v.Name, index, c))
		}
	}
}

// Source returns the SKU's orders and counters for sale.Log.Check.
func (r *Replayed) Source(name string) sale.Source {
	var records []sale.Record
	for _, o := range r.orders {
		records = append(records, sale.RecordOf(&o))
	}
	src := newSource(name, records, sale.RefundsOf(r.refunds))
	src.Payments = true
	src.Counters[r.sku.SKU] = sale.CountersOf(&r.sku)
	for _, s := range r.others {
		src.Counters[s.SKU] = sale.CountersOf(&s)
	}
	for _, v := range r.variants {
		src.Variants[sale.Item{SKU: v.SKU, Variant: v.Name}] = sale.CountersOfVariant(&v)
	}
	src.Covers = func(sku string) bool {
		_, replayed := src.Counters[sku]
		return replayed
	}
	return src
}

// hashAt returns the state hash of a shard after index, or "" if index precedes the snapshot.
func (r *Replayed) hashAt(shard uint32, index uint64) string {
	for _, h := range slices.Backward(r.hashes[shard]) {
		if h.index <= index {
			return fmt.Sprintf("%016x", h.hash)
		}
	}
	return ""
}

// peakPerUser returns the most units of the SKU that one user had at the same time.
func (r *Replayed) peakPerUser() (peak int64) {
	// An order that was paid late took its units twice: as a hold, and again at the payment.
	var holds []stock.Order
	for _, o := range r.orders {
		for _, line := range o.Lines() {
			if line.SKU != r.sku.SKU {
				o.Qty -= line.Qty
			}
		}
		if o.PaidLate() {
			holds = append(holds, stock.Order{User: o.User, Qty: o.Qty, CreatedAt: o.CreatedAt, ExpiredAt: o.ExpiresAt})
			o.CreatedAt = o.ConfirmedAt
		}
		holds = append(holds, o)
	}
	slices.SortStableFunc(holds, func(a, b stock.Order) int { return cmp.Compare(a.CreatedAt, b.CreatedAt) })
	earlier := make(map[string][]stock.Order)
	for _, o := range holds {
		units := o.Qty
		for _, e := range earlier[o.User] {
			if ended := max(e.CancelledAt, e.ExpiredAt); ended == 0 || ended > o.CreatedAt {
				units += e.Qty
			}
		}
		peak = max(peak, units)
		earlier[o.User] = append(earlier[o.User], o)
	}
	return peak
}
