package storage

import (
	"slices"
	"testing"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

func TestBatchHasTheNewestVersionOfEachSKU(t *testing.T) {
	t.Parallel()
	sku := func(name string, version uint64) stock.SKU {
		return stock.SKU{Spec: stock.Spec{SKU: name}, Version: version}
	}
	var c collector
	for _, tc := range []struct {
		name   string
		chunks [][]stock.SKU
		want   []stock.SKU
	}{
		{
			"repeated",
			[][]stock.SKU{{sku("b", 1), sku("a", 4)}, {sku("b", 3)}, {sku("a", 2), sku("b", 3)}},
			[]stock.SKU{sku("a", 4), sku("b", 3)},
		},
		{"in the arrays of the previous batch", [][]stock.SKU{{sku("a", 5)}}, []stock.SKU{sku("a", 5)}},
		{"empty", nil, nil},
		{"after an empty batch", [][]stock.SKU{{sku("c", 6)}}, []stock.SKU{sku("c", 6)}},
	} {
		c.reset(0)
		for _, skus := range tc.chunks {
			c.add(&stock.Changes{SKUs: skus})
		}
		if !slices.EqualFunc(sortedByName(c.SKUs), tc.want, func(a *stock.SKU, b stock.SKU) bool { return *a == b }) {
			t.Errorf("%s: got %v, want %v", tc.name, c.SKUs, tc.want)
		}
	}
}

// Each order is placed and cancelled in a backlog, so the first chunks have no orders.
func TestBatchContinuesAfterChunksWithFewRows(t *testing.T) {
	t.Parallel()
	const orders = 5000
	book := soldBook(t, 1, orders)
	at := book.Begin(ledger.Header{}, book.Index()+1)
	for _, o := range book.Ledger(1).Orders() {
		book.Apply(at, &ledger.Cancel{Order: o.ID})
	}
	f := shardFlusher{ShardConfig: ShardConfig{Source: bookSource{book: book}}, cfg: &Config{batchRows: 2 * orders}}
	c, err := f.read(t.Context())
	if err != nil || len(c.Orders) != orders || c.UpTo != at.Index {
		t.Errorf("%d orders up to index %d, want %d up to %d: %v", len(c.Orders), c.UpTo, orders, at.Index, err)
	}
}

func TestOrdersAreWrittenBySKUAndThenInLogOrder(t *testing.T) {
	t.Parallel()
	var orders []stock.Order
	for _, id := range []stock.OrderID{
		{Partition: stock.Partitions - 1, SKU: 1, Counter: 1},
		{Partition: 3, SKU: 9, Counter: 2},
		{Partition: 3, SKU: 1<<31 + 2, Counter: 1},
		{Partition: 3, SKU: 9, Counter: 1},
		{Partition: 4, SKU: 1, Counter: 1},
	} {
		orders = append(orders, stock.Order{ID: id})
	}
	if got, want := keyOrder(orders), []uint64{2, 1, 3, 4, 0}; !slices.Equal(got, want) {
		t.Errorf("positions %v, want %v", got, want)
	}
}
