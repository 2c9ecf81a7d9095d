// This file erases the names of users from the orders table. An erasure leaves the version
// of a row alone, because the version orders the row's states: a raised version would hide a state
// that this sink has missed from seeding, and after a restore it would mark an old order as lost.
// Instead, an empty name wins over a name, whatever the versions are.

package storage

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"holdfast/stock"
)

// erase empties the names in the shard's orders that last changed before their user's erasure.
// Later orders with the same name belong to a new user. One statement covers all names, because
// each statement scans the table unless the shop has an index on user_id.
func (s *sqlSession) erase(ctx context.Context, erasures []stock.Erasure, partitions []stock.Partition) error {
	if len(erasures) == 0 {
		return nil
	}
	before := make(map[string]uint64)
	last := uint64(0)
	for _, e := range erasures {
		before[e.User] = max(before[e.User], e.Index)
		last = max(last, e.Index)
	}
	var names []any
	var list, cases []string
	for i, user := range slices.Sorted(maps.Keys(before)) {
		names = append(names, user)
		list = append(list, fmt.Sprintf("$%d", 1+i))
		cases = append(cases, fmt.Sprintf("when $%d then %d", 1+len(before)+i, versionOf(s.cfg.Epoch, before[user])))
	}
	if err := s.allowFullScan(ctx); err != nil {
		return err
	}
	const format = "update {schema}.orders set user_id = '' where user_id in (%s) and version < case user_id %s end and %s"
	update := fmt.Sprintf(format, strings.Join(list, ", "), strings.Join(cases, " "), inPartitions("id", partitions))
	if err := s.db.exec(ctx, update, slices.Concat(names, names)...); err != nil || s.file == nil {
		return err
	}
	return s.db.exec(ctx, "update seed set erased_to = $1 where shard = $2 and erased_to < $1", last, s.shard)
}

// copyErasures empties the name in each order whose name a peer has erased. This sink may have
// missed that erasure together with the rows of its gap.
func (s *sqlSession) copyErasures(ctx context.Context, orders []row) error {
	user := slices.Index(orderTable.names(), "user_id")
	for _, r := range orders {
		if r[user] != "" {
			continue
		}
		if err := s.db.exec(ctx, "update orders set user_id = '' where id = $1 and user_id <> ''", r.key()); err != nil {
			return err
		}
	}
	return nil
}
