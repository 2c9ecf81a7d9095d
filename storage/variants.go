// This file keeps the table variants, which has the variants of the SKUs that exist. These never
// leave memory, so no sink needs them from a peer. But a sink must delete the rows of a deleted SKU
// and the rows that a restore has lost, or they would count as variants of the current SKU.

package storage

import (
	"context"
	"fmt"
	"slices"

	"holdfast/stock"
)

var variantTable = &table{"variants", []column{ // in the order of variantRow
	{"sku", text}, {"variant", text}, {"group_name", nullText},
	{"stock", integer}, {"available", integer}, {"held", integer}, {"sold", integer},
	{"sold_total", integer}, {"returned_total", integer}, {"shortfall", integer},
	{"sku_number", integer}, {"version", integer},
}}

// variantRow returns a variant's values. It overwrites r, like orderRow.
func variantRow(r row, epoch uint16, v *stock.Variant) row {
	return r[:0].text(v.SKU).text(v.Name).nullText(v.Group).
		integer(v.Stock).integer(v.Available).integer(v.Held).integer(v.Sold).
		integer(v.SoldTotal).integer(v.ReturnedTotal).integer(v.Shortfall).
		integer(int64(v.Number)).integer(int64(versionOf(epoch, v.Version)))
}

// writeVariants deletes last, because a batch can have rows from before their SKU's deletion.
func (s *sqlSession) writeVariants(ctx context.Context, c *stock.Changes) error {
	buf := make(row, 0, len(variantTable.columns))
	variant := func(i int) ([]any, error) { return variantRow(buf, s.cfg.Epoch, &c.Variants[i]), nil }
	if err := s.db.upsert(ctx, variantTable, len(c.Variants), variant); err != nil {
		return err
	}
	for _, deleted := range c.DeletedVariants {
		const remove = "delete from {schema}.variants where sku = $1 and sku_number <= $2"
		if err := s.db.exec(ctx, remove, deleted.SKU, deleted.Number); err != nil {
			return err
		}
	}
	return nil
}

// deleteLostVariants deletes the shard's variants that the restored state has not overwritten.
func (s *sqlSession) deleteLostVariants(ctx context.Context, partitions []stock.Partition) error {
	lost := fmt.Sprintf("version < %d", s.epochStart())
	return s.forEachSKU(ctx, partitions, "select distinct sku from {schema}.variants where "+lost,
		"delete from {schema}.variants where sku = $1 and "+lost)
}

// deleteStaleVariants applies the deletions of SKUs that this sink has only from a peer's rows.
func (s *sqlSession) deleteStaleVariants(ctx context.Context) error {
	return s.db.exec(ctx, `delete from variants where exists (select 1 from skus s where s.sku = variants.sku
		and (s.deleted_at is not null or s.sku_number <> variants.sku_number))`)
}

// forEachSKU runs a statement for each name that a query returns, if the partitions have it. A
// SKU's partition is a hash of its name, which SQL cannot compute.
func (s *sqlSession) forEachSKU(ctx context.Context, partitions []stock.Partition, query, statement string) error {
	name := func(sku *string) []any { return []any{sku} }
	skus, err := collect(scanRows(ctx, s.db, name, query))
	for _, sku := range skus {
		if err == nil && slices.Contains(partitions, stock.PartitionOf(sku)) {
			err = s.db.exec(ctx, statement, sku)
		}
	}
	return err
}
