// This file collects a batch from the source, and sorts its rows for the database.

package storage

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"holdfast/stock"
)

// chunkRows bounds one read from the source, which cannot serve orders meanwhile. Reading a whole
// batch at once would delay orders by several milliseconds.
const chunkRows = 256

// read collects one batch, which is valid until the next call. An order, refund or variant that
// changes between two chunks appears twice.
func (f *shardFlusher) read(ctx context.Context) (stock.Changes, error) {
	all := &f.collector
	all.reset(f.index)
	limit := min(chunkRows, f.cfg.batchRows)
	if f.sink == (discardSink{}) {
		limit = 0
	}
	for {
		chunk, err := f.Source.Changes(ctx, all.UpTo, limit)
		if err != nil {
			return stock.Changes{}, err
		}
		if chunk.UpTo < all.UpTo {
			return stock.Changes{}, fmt.Errorf("the source is at index %d, behind %d", chunk.UpTo, all.UpTo)
		}
		smallRest := !chunk.More && 2*chunk.Rows() < chunkRows
		last := chunk.UpTo == all.UpTo || smallRest
		all.add(&chunk)
		if last || all.Rows()+all.lines >= f.cfg.batchRows {
			return all.Changes, nil
		}
	}
}

// collector joins chunks to a batch. A busy shard reuses the arrays of its previous batch, which
// have several megabytes.
type collector struct {
	stock.Changes
	skuAt map[string]int // SKUs[skuAt[name]].SKU == name
	lines int            // the rows of stored_lines
}

// reset starts a batch after the index. It frees the arrays if the previous batch was empty.
func (c *collector) reset(index uint64) {
	if c.Rows() == 0 {
		*c = collector{skuAt: make(map[string]int)}
	}
	clear(c.Orders) // releases their texts
	clear(c.skuAt)
	c.lines = 0
	c.Changes = stock.Changes{UpTo: index, Orders: c.Orders[:0], SKUs: c.SKUs[:0]}
}

// add appends a chunk. It keeps only the highest version of a SKU, because a SKU is in every chunk
// that has one of its orders.
func (c *collector) add(chunk *stock.Changes) {
	c.UpTo = chunk.UpTo
	c.Orders = append(c.Orders, chunk.Orders...)
	c.Refunds = append(c.Refunds, chunk.Refunds...)
	for i := range chunk.Orders {
		c.lines += storedLines(&chunk.Orders[i])
	}
	c.Variants = append(c.Variants, chunk.Variants...)
	c.DeletedVariants = append(c.DeletedVariants, chunk.DeletedVariants...)
	c.Erasures = append(c.Erasures, chunk.Erasures...)
	for i := range chunk.SKUs {
		sku := &chunk.SKUs[i]
		at, seen := c.skuAt[sku.SKU]
		switch {
		case !seen:
			c.skuAt[sku.SKU] = len(c.SKUs)
			c.SKUs = append(c.SKUs, *sku)
		case sku.Version > c.SKUs[at].Version:
			c.SKUs[at] = *sku
		}
	}
}

// keyOrder returns the positions of the orders, sorted by partition and SKU. So a database visits
// each page of its index on id once. The orders of one SKU stay in the order of the log, in which
// their counters were issued.
func keyOrder(orders []stock.Order) []uint64 {
	const (
		positionBits = 32
		skuBits      = 22 // SKUs whose numbers differ only in higher bits interleave
	)
	keys := make([]uint64, len(orders))
	for i := range orders {
		id := orders[i].ID
		sku := uint64(id.Partition)<<skuBits | uint64(id.SKU)%(1<<skuBits)
		keys[i] = sku<<positionBits | uint64(i)
	}
	slices.Sort(keys)
	for i := range keys {
		keys[i] %= 1 << positionBits
	}
	return keys
}

// sortedByName returns pointers to the SKUs, in the order of their table's key.
func sortedByName(skus []stock.SKU) []*stock.SKU {
	sorted := make([]*stock.SKU, len(skus))
	for i := range skus {
		sorted[i] = &skus[i]
	}
	slices.SortFunc(sorted, func(a, b *stock.SKU) int { return strings.Compare(a.SKU, b.SKU) })
	return sorted
}
