// This file compares real SQLite files with the replay, for runs in which each node has a database.

package simtest

import (
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
)

// useSQLite replaces the shared database.
func useSQLite(m *member) {
	m.cfg.Sink = "sqlite"
	m.cfg.World.Database = nil
}

// sqlRows has the main columns of a database as text, by table and primary key.
type sqlRows map[string]string

const selectRows = `
	select 'order ' || id, concat_ws('|', '@' || user_id, state, '@' || coalesce(idempotency_key, ''), version, revision) from orders
	union all select concat('line ', order_id, ' ', sku, ' ', variant, ' ', ref), concat_ws('|', qty, returned_qty) from order_lines
	union all select concat('variant ', sku, ' ', variant), concat_ws('|', stock, available, held, sold, sold_total) from variants
	union all select 'sku ' || sku,
		concat_ws('|', stock, available, held, sold, sold_total, shortfall, created_at, coalesce(deleted_at, 0)) from skus
	union all select 'refund ' || order_id || ' ' || payment_id, concat_ws('|', reason, version) from refunds`

// sqlRows returns what selectRows must find.
func (t *tables) sqlRows() sqlRows {
	rows := make(sqlRows)
	for id, o := range t.orders {
		rows["order "+id.String()] = fmt.Sprintf("@%s|%v|@%s|%d|%d", o.User, o.State, o.Key, o.Version, o.Revision())
		for _, line := range o.Lines() {
			rows[fmt.Sprintf("line %v %s %s %s", id, line.SKU, line.Variant, line.Ref)] = fmt.Sprintf("%d|%d", line.Qty, line.Returned)
		}
	}
	for item, v := range t.variants {
		rows["variant "+item.String()] = fmt.Sprintf("%d|%d|%d|%d|%d", v.Stock, v.Available, v.Held, v.Sold, v.SoldTotal)
	}
	for name, k := range t.skus {
		rows["sku "+name] = fmt.Sprintf("%d|%d|%d|%d|%d|%d|%d|%d",
			k.Stock, k.Available, k.Held, k.Sold, k.SoldTotal, k.Shortfall, k.CreatedAt, k.DeletedAt)
	}
	for key, f := range t.refunds {
		rows["refund "+key.Order+" "+key.Payment] = fmt.Sprintf("%v|%d", f.Reason, f.Version)
	}
	return rows
}

// readSQLite returns the rows of a node's database, and the index up to which they are complete.
func readSQLite(dataDir string) (rows sqlRows, index uint64, err error) {
	db, err := sql.Open("sqlite", "file:"+filepath.Join(dataDir, "orders.db")+"?mode=ro")
	if err != nil {
		return nil, 0, err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	const complete = "select iif(exists (select 1 from seed), 0, log_index) from cursor"
	if err := db.QueryRow(complete).Scan(&index); err != nil {
		return nil, 0, err
	}
	result, err := db.Query(selectRows)
	if err != nil {
		return nil, 0, err
	}
	defer result.Close()
	rows = make(sqlRows)
	for result.Next() {
		var key, columns string
		if err := result.Scan(&key, &columns); err != nil {
			return nil, 0, err
		}
		rows[key] = columns
	}
	return rows, index, result.Err()
}

// readDatabases reads every database, and returns the index that all of them have reached.
func (s *sim) readDatabases(final *finalState) uint64 {
	if s.all()[0].cfg.World.Database != nil {
		final.database = s.database.backup()
		return final.database.index
	}
	final.sqlite = make(map[string]sqlRows)
	least := ^uint64(0)
	for _, m := range s.all() {
		rows, index, err := readSQLite(m.cfg.DataDir)
		if err != nil {
			s.logf("%s: reading the database: %v", m.id, err)
		}
		final.sqlite[m.id] = rows
		least = min(least, index)
	}
	return least
}

// checkSQLite requires exactly the replayed rows.
func (r *replay) checkSQLite(node string, got sqlRows) {
	want := r.sqlRows()
	keys := maps.Clone(want)
	maps.Copy(keys, got)
	for key := range keys {
		if got[key] != want[key] {
			r.fail("the database of %s has %s as %q, want %q", node, key, got[key], want[key])
		}
	}
}

// markLog shows a restarted node that its log exists. The node looks for it beside orders.db, on
// the real file system, but the log is on the simulated disk.
func markLog(dataDir string) error {
	if _, err := os.Stat(filepath.Join(dataDir, "orders.db")); errors.Is(err, os.ErrNotExist) {
		return nil
	}
	dir := filepath.Join(dataDir, "wal")
	return errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(filepath.Join(dir, "simulated.wal"), nil, 0o644))
}
