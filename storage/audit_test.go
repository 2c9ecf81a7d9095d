package storage

import (
	"database/sql"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"holdfast/internal/testkit/waittest"
	"holdfast/stock"
	"holdfast/storage/pgtest"
)

// Totals and rows of one audit agree, whatever is committed meanwhile.
func TestAuditReadsWhileItIsWritten(t *testing.T) {
	t.Parallel()
	overSinks(t, func(t *testing.T, sink string) {
		m := newModel(20, 1)
		f := mustOpen(t, config(sink, m))
		last := 0
		for range 20 {
			m.change(20)
			a, err := OpenAudit(t.Context(), sink)
			if err != nil {
				t.Fatal(err)
			}
			m.change(20)
			waittest.Until(t, "flushed under the audit", func() bool { return m.lastFlushed() == m.at() })
			last = auditOnce(t, a, last)
			if err := a.Close(); err != nil {
				t.Fatal(err)
			}
		}
		mustClose(t, f)
		requireAudit(t, sink, m)
	})
}

// auditOnce checks that the snapshot is consistent and has at least last orders.
func auditOnce(t *testing.T, a *Audit, last int) int {
	t.Helper()
	orders, units := 0, int64(0)
	for total, err := range a.Totals(t.Context()) {
		if err != nil {
			t.Fatal(err)
		}
		orders, units = orders+int(total.Orders), units+total.Units
	}
	n := 0
	for row, err := range a.Orders(t.Context()) {
		if err != nil {
			t.Fatal(err)
		}
		skus := make(map[string]bool)
		for _, line := range row.Lines {
			skus[line.SKU] = true
			units -= line.Qty
		}
		orders -= len(skus) - 1 // An order counts once for each of its SKUs.
		n++
	}
	if n != orders || units != 0 || n < last {
		t.Fatalf("%d orders in the sums, %d rows, %d units apart, %d before", orders, n, units, last)
	}
	return n
}

func requireAudit(t *testing.T, sink string, m *model) {
	t.Helper()
	rows, err := ReadOrders(t.Context(), sink)
	if err != nil {
		t.Fatal(err)
	}
	byID := make(map[string]*stock.Order)
	sums := make(map[Total]int64)
	for _, o := range m.orders {
		byID[o.ID.String()] = o
		for _, l := range o.Lines() {
			sums[Total{SKU: l.SKU, State: o.State.String()}] += l.Qty
		}
	}
	for _, r := range rows {
		o := byID[r.ID]
		want := OrderRow{ID: r.ID, User: o.User, State: o.State.String(), Key: o.Key, Revision: o.Revision(), Version: int64(o.Version)}
		for _, l := range o.Lines() {
			amount := sql.NullInt64{Int64: l.Amount.Value(), Valid: l.Amount.Present()}
			want.Lines = append(want.Lines, LineRow{l.SKU, l.Variant, l.Ref, l.Qty, l.Returned, amount})
		}
		if !reflect.DeepEqual(r, want.withOnlyLine()) {
			t.Fatalf("read %+v, want %+v", r, want)
		}
	}
	totals, err := ReadTotals(t.Context(), sink)
	if err != nil || len(rows) != len(m.orders) || len(totals) != len(sums) {
		t.Fatalf("%d orders and %d totals (%v), want %d and %d", len(rows), len(totals), err, len(m.orders), len(sums))
	}
	for _, total := range totals {
		if sums[Total{SKU: total.SKU, State: total.State}] != total.Units {
			t.Errorf("total %+v", total)
		}
	}
	skus, err := ReadSKUs(t.Context(), sink)
	if err != nil || len(skus) != len(m.skus) {
		t.Fatalf("%d SKUs (%v)", len(skus), err)
	}
	for i, s := range skus {
		k := m.skus[i]
		if want := (SKURow{k.SKU, k.Stock, k.Available, k.Held, k.Sold, int64(k.DeletedAt), int64(k.Version)}); s != want {
			t.Errorf("read %+v, want %+v", s, want)
		}
	}
}

func TestAuditNeedsTheFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "missing.db")
	if _, err := ReadOrders(t.Context(), path); err == nil {
		t.Error("a missing file was read")
	}
	if _, err := os.Stat(path); !os.IsNotExist(err) {
		t.Errorf("a missing file was made (%v)", err)
	}
	if err := os.WriteFile(path, nil, 0o644); err != nil {
		t.Fatal(err)
	}
	if _, err := ReadTotals(t.Context(), path); err == nil {
		t.Error("an empty file was read")
	}
}

// The schema is a public interface.
func TestSchema(t *testing.T) {
	path, m := dbPath(t), newModel(21, 1)
	mustClose(t, mustOpen(t, config(path, m)))
	for table, want := range map[string]string{
		"orders": "id user_id line_count sku sku_number variant ref qty returned_qty amount unit_price discounts " +
			"total paid_amount waived_amount refunded_amount last_return_at state mode idempotency_key client_ref payment_id " +
			"created_at confirmed_at cancelled_at expired_at returned_at expires_at owner revision score wave incentive won_at lost_at version",
		"skus":     "sku stock available held sold sold_total returned_total shortfall mode hold_ttl_ms limit_per_user max_qty opens_at closes_at hot allocation draw_at frozen sku_number created_at deleted_at version",
		"variants": "sku variant group_name stock available held sold sold_total returned_total shortfall sku_number version",
		"cursor":   "shard log_index term cluster_id",
		"seed":     "shard missing_from missing_to next_page erased_to",
	} {
		var names []string
		for _, row := range dump(t, path, "", "select name from pragma_table_info('"+table+"') order by cid") {
			names = append(names, strings.Trim(row, "[]"))
		}
		if have := strings.Join(names, " "); have != want {
			t.Errorf("%s has columns %q, want %q", table, have, want)
		}
		key := dump(t, path, "", "select name from pragma_table_info('"+table+"') where pk = 1")
		if len(key) != 1 || strings.Trim(key[0], "[]") != names[0] {
			t.Errorf("%s has primary key %v, want %s", table, key, names[0])
		}
	}
	for pragma, want := range map[string]string{"journal_mode": "[wal]", "user_version": "[9]"} {
		if have := dump(t, path, "", "pragma "+pragma); !slices.Equal(have, []string{want}) {
			t.Errorf("%s is %v, want %s", pragma, have, want)
		}
	}
	if have := dump(t, path, "", "select shard, log_index, cluster_id from cursor"); !slices.Equal(have, []string{"[1 3 cluster-a]"}) {
		t.Errorf("cursor is %v", have)
	}
}

func TestRowsOfStoppedSKUsAndRestoredOrders(t *testing.T) {
	for _, tc := range []struct {
		name           string
		frozen, broken bool
		want           int64
	}{{"open", false, false, 0}, {"frozen", true, false, 1}, {"broken", false, true, 1}} {
		row := skuRow(nil, 0, &stock.SKU{Frozen: tc.frozen, Broken: tc.broken})
		if have := row[slices.IndexFunc(skuTable.columns, func(c column) bool { return c.name == "frozen" })]; have != tc.want {
			t.Errorf("%s: frozen is %v, want %d", tc.name, have, tc.want)
		}
	}
	row := orderRow(nil, 2, &stock.Order{Version: 9})
	if have := row[len(row)-1]; have != int64(2)<<48+9 {
		t.Errorf("an order in epoch 2 has version %v", have)
	}
}

func TestCommitsAreSynced(t *testing.T) {
	s, _ := session(t, config(dbPath(t), newModel(23, 1)))
	var level int
	if err := s.(*sqlSession).db.queryRow(t.Context(), "pragma synchronous").Scan(&level); err != nil || level != 2 {
		t.Errorf("synchronous is %d (%v), want 2, which is full", level, err)
	}
}

func TestProbeSink(t *testing.T) {
	server := pgtest.Shared(t)
	name, admin := server.Schema(t)
	r, err := ProbeSink(t.Context(), admin, "")
	if err != nil || r.SchemaVersion != 0 || r.Schema != name || len(r.Missing) > 0 || r.ReadOnly || r.OtherCluster != "" {
		t.Fatalf("an empty schema: %+v, %v", r, err)
	}
	if r.RoundTrip <= 0 || r.Server == "" || r.Role == "" || r.SynchronousCommit == "" || r.Fsync == "" || r.FullPageWrites == "" || r.Free < 1 {
		t.Errorf("%+v", r)
	}
	if rows := pgtest.Rows(t, admin, "select relname::text from pg_class where relnamespace = current_schema()::regnamespace"); len(rows) > 0 {
		t.Errorf("it made %v", rows)
	}
	cfg := config(admin, newModel(6, 1))
	mustClose(t, mustOpen(t, cfg))
	r, err = ProbeSink(t.Context(), admin, cfg.ClusterID)
	if err != nil || r.SchemaVersion != currentSchema || r.OtherCluster != "" || len(r.Missing) > 0 {
		t.Errorf("its own tables: %+v, %v", r, err)
	}
	r, err = ProbeSink(t.Context(), admin, "another")
	if err != nil || r.OtherCluster != cfg.ClusterID {
		t.Errorf("another cluster's tables: %+v, %v", r, err)
	}
	run(t, admin, "insert into holdfast_schema (version) values (99)")
	_, err = ProbeSink(t.Context(), admin, cfg.ClusterID)
	if !errors.Is(err, ErrNewerSchema) {
		t.Errorf("a newer build's: %v", err)
	}
	run(t, admin, "drop table holdfast_schema")
	_, err = ProbeSink(t.Context(), admin, cfg.ClusterID)
	if !errors.Is(err, ErrForeignFile) {
		t.Errorf("another program's: %v", err)
	}
}

func TestProbeNamesMissingGrants(t *testing.T) {
	server := pgtest.Shared(t)
	name, admin := server.Schema(t)
	cfg := config(admin, newModel(6, 1))
	mustClose(t, mustOpen(t, cfg))
	run(t, admin, "create role probed login password 'probed-pw' connection limit 10")
	sink := pgtest.At(server.Addr(), "probed", "probed-pw", "postgres", "search_path", name, "synchronous_commit", "off")
	if _, err := ProbeSink(t.Context(), sink, cfg.ClusterID); err == nil || !strings.Contains(err.Error(), "usage") {
		t.Errorf("no usage: %v", err)
	}
	run(t, admin, "grant usage on schema "+name+" to probed")
	for range 3 { // sessions whose details are hidden from this role
		pgtest.Connect(t, admin)
	}
	most := pgtest.Rows(t, admin, "select current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int")[0][0].(int32)
	if r, err := ProbeSink(t.Context(), sink, cfg.ClusterID); err != nil || r.Free > int(most)-4 {
		t.Errorf("%d of %d connections left, with three open beside the probe's: %v", r.Free, most, err)
	}
	run(t, admin, "alter database postgres connection limit 50")
	if r, err := ProbeSink(t.Context(), sink, cfg.ClusterID); err != nil || r.UnderDatabaseLimit < 0 || r.UnderDatabaseLimit > 46 {
		t.Errorf("%d connections left of 50 with four open: %v", r.UnderDatabaseLimit, err)
	}
	run(t, admin, "alter database postgres connection limit -1")
	var granted []string
	for range 20 {
		r, err := ProbeSink(t.Context(), sink, cfg.ClusterID)
		// Sessions of earlier probes may still be closing.
		if err != nil || r.UnderLimit > 9 || r.UnderLimit < 1 || r.SynchronousCommit != "off" {
			t.Fatalf("%+v, %v", r, err)
		}
		if len(r.Missing) == 0 {
			break
		}
		granted = append(granted, r.Missing...)
		run(t, admin, r.Missing...)
	}
	if len(granted) != 20 || !slices.Contains(granted, `grant update on "`+name+`".cursor to "probed"`) {
		t.Errorf("%q", granted)
	}
	m := newModel(6, 1)
	m.change(10)
	run(t, admin, "delete from orders", "delete from skus", "delete from cursor")
	mustClose(t, mustOpen(t, config(sink, m)))
	requireSame(t, admin, m)
	run(t, admin, "drop owned by probed", "drop role probed")
}

func TestProbeErrorsHoldNoSecret(t *testing.T) {
	for _, sink := range []string{"postgres://seller:s3cret@127.0.0.1:1/shop", "postgres://seller:s3cret@127.0.0.1:1/shop?connect_timeout=s3cret", "postgres://a:s3cret#@b/c"} {
		if _, err := ProbeSink(t.Context(), sink, ""); err == nil || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("%v", err)
		}
	}
}
