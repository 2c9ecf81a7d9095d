package storage

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"holdfast/internal/testkit/waittest"
	"holdfast/stock"
)

// A copy of the files taken during a transaction is what a killed process leaves.
func TestKilledBetweenAnyTwoSteps(t *testing.T) {
	for s := range stepCommitted + 1 {
		t.Run(fmt.Sprintf("step=%d", s), func(t *testing.T) {
			path := dbPath(t)
			left := dbPath(t)
			m := newModel(uint64(s), 1)
			m.change(300)
			c, err := config(path, m).withDefaults()
			if err != nil {
				t.Fatal(err)
			}
			sink, err := newSQLSink(&c)
			if err != nil {
				t.Fatal(err)
			}
			var seen int
			sink.hook = func(at step, _ *sqlSession) error {
				if at == s {
					seen++
					if seen == 4 {
						copyFiles(t, path, left)
					}
				}
				return nil
			}
			f, err := open(c, sink)
			if err != nil {
				t.Fatal(err)
			}
			mustClose(t, f)
			if seen < 4 {
				t.Fatalf("step reached %d times only", seen)
			}
			requireWholeBatches(t, left, m)
			mustClose(t, mustOpen(t, config(left, m)))
			requireSame(t, left, m)
		})
	}
}

func copyFiles(t *testing.T, from, to string) {
	for _, suffix := range []string{"", "-wal"} {
		in, err := os.Open(from + suffix)
		if err != nil {
			t.Error(err)
			return
		}
		out, err := os.Create(to + suffix)
		if err == nil {
			_, err = io.Copy(out, in)
		}
		err = errors.Join(err, in.Close(), out.Close())
		if err != nil {
			t.Error(err)
		}
	}
}

func TestLockedDatabaseRecovers(t *testing.T) {
	path, m := dbPath(t), newModel(10, 1)
	f := mustOpen(t, config(path, m))
	m.change(50)
	waittest.Until(t, "flushed", func() bool { return m.lastFlushed() == m.at() })
	db := other(t, path)
	defer func() { _ = db.Close() }()
	conn, err := db.Conn(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	if _, err := conn.ExecContext(t.Context(), "begin exclusive"); err != nil {
		t.Fatal(err)
	}
	m.change(50)
	waittest.Until(t, "the lock is reported", func() bool {
		s := f.Status()[0]
		return s.Err != nil && strings.Contains(s.Err.Error(), "locked") && s.LagOrders > 0 && s.LagMS > 0
	})
	if _, err := conn.ExecContext(t.Context(), "rollback"); err != nil {
		t.Fatal(err)
	}
	waittest.Until(t, "flushed again", func() bool { return m.lastFlushed() == m.at() && f.Status()[0].Err == nil })
	requireSame(t, path, m)
	mustClose(t, f)
}

func TestDeletedDirectoryIsNoticedAndRefilled(t *testing.T) {
	for _, idle := range []bool{true, false} {
		t.Run(fmt.Sprintf("idle=%t", idle), func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "gone")
			path, m := filepath.Join(dir, "orders.db"), newModel(11, 1)
			if err := os.Mkdir(dir, 0o755); err != nil {
				t.Fatal(err)
			}
			f := mustOpen(t, config(path, m))
			m.change(50)
			waittest.Until(t, "flushed", func() bool { return m.lastFlushed() == m.at() })
			// Rename first: during a plain RemoveAll the flusher could recreate its file.
			if err := errors.Join(os.Rename(dir, dir+".old"), os.RemoveAll(dir+".old")); err != nil {
				t.Fatal(err)
			}
			if !idle {
				m.change(50)
			}
			waittest.Until(t, "noticed", func() bool { return f.Status()[0].Err != nil })
			m.change(50)
			if err := os.Mkdir(dir, 0o755); err != nil {
				t.Fatal(err)
			}
			waittest.Until(t, "refilled", func() bool { return f.Status()[0].Err == nil && f.Status()[0].Index == m.at() })
			requireSame(t, path, m)
			mustClose(t, f)
		})
	}
}

func TestCommitToUnlinkedFileFails(t *testing.T) {
	for _, suffix := range []string{"", "-wal"} {
		path, m := dbPath(t), newModel(22, 1)
		s, _ := session(t, config(path, m))
		changes, err := m.Changes(t.Context(), 0, 100)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.Rename(path+suffix, path+".away"); err != nil {
			t.Fatal(err)
		}
		if err := s.Write(t.Context(), Batch{Term: 1, Changes: changes}); !errors.Is(err, ErrSinkGone) {
			t.Errorf("write without %q: %v, want ErrSinkGone", suffix, err)
		}
	}
}

func TestFullDiskRecovers(t *testing.T) {
	path, m := dbPath(t), newModel(12, 1)
	c, err := config(path, m).withDefaults()
	if err != nil {
		t.Fatal(err)
	}
	sink, err := newSQLSink(&c)
	if err != nil {
		t.Fatal(err)
	}
	sink.hook = func(_ step, s *sqlSession) error { return s.db.exec(t.Context(), "pragma max_page_count = 12") }
	f, err := open(c, sink)
	if err != nil {
		t.Fatal(err)
	}
	m.change(500)
	waittest.Until(t, "full", func() bool {
		err := f.Status()[0].Err
		return err != nil && strings.Contains(err.Error(), "full")
	})
	if n := len(dump(t, path, "", selectOrders)); n == 0 || n >= len(m.orders) {
		t.Fatalf("%d of %d orders fit: the disk was not full in between", n, len(m.orders))
	}
	abandon(f)
	mustClose(t, mustOpen(t, config(path, m)))
	requireSame(t, path, m)
}

func TestForeignFilesAreLeftAlone(t *testing.T) {
	for _, tc := range []struct {
		name string
		make func(t *testing.T, path string)
		want error
	}{
		{"text", func(t *testing.T, path string) {
			if err := os.WriteFile(path, []byte(strings.Repeat("these are not the orders you are looking for\n", 100)), 0o644); err != nil {
				t.Fatal(err)
			}
		}, ErrForeignFile},
		{"another program's database", func(t *testing.T, path string) { makeDB(t, path, "create table orders (id text)") }, ErrForeignFile},
		{"another program's id", func(t *testing.T, path string) { makeDB(t, path, "pragma application_id = 7") }, ErrForeignFile},
		{"our mark without tables", func(t *testing.T, path string) {
			makeDB(t, path, fmt.Sprintf("pragma application_id = %d", applicationID))
		}, ErrForeignFile},
		{"newer schema", func(t *testing.T, path string) {
			mustClose(t, mustOpen(t, config(path, newModel(1, 1))))
			run(t, path, fmt.Sprintf("pragma user_version = %d", currentSchema+1), "pragma journal_mode = delete")
		}, ErrNewerSchema},
		{"a development build", func(t *testing.T, path string) {
			mustClose(t, mustOpen(t, config(path, newModel(1, 1))))
			run(t, path, "pragma user_version = 6")
		}, ErrOldSchema},
	} {
		t.Run(tc.name, func(t *testing.T) {
			path := dbPath(t)
			tc.make(t, path)
			before, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := Open(config(path, newModel(2, 1))); !errors.Is(err, tc.want) {
				t.Errorf("open: %v, want %v", err, tc.want)
			}
			if after, err := os.ReadFile(path); err != nil || string(before) != string(after) {
				t.Errorf("the file was changed (%v)", err)
			}
		})
	}
}

func makeDB(t *testing.T, path, statement string) {
	t.Helper()
	if err := os.WriteFile(path, nil, 0o644); err != nil {
		t.Fatal(err)
	}
	run(t, path, statement)
}

func TestEmptyFileIsInitialized(t *testing.T) {
	path, m := dbPath(t), newModel(13, 1)
	if err := os.WriteFile(path, nil, 0o644); err != nil {
		t.Fatal(err)
	}
	mustClose(t, mustOpen(t, config(path, m)))
	requireSame(t, path, m)
}

func TestMissingDirectoryIsRetried(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "later")
	path, m := filepath.Join(dir, "orders.db"), newModel(18, 1)
	m.change(10)
	f := mustOpen(t, config(path, m))
	waittest.Until(t, "reported", func() bool { return f.Status()[0].Err != nil && f.Status()[0].LagOrders > 0 })
	if err := os.Mkdir(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	waittest.Until(t, "flushed", func() bool { return m.lastFlushed() == m.at() })
	mustClose(t, f)
	requireSame(t, path, m)
}

func TestPathsWithSpecialCharacters(t *testing.T) {
	path, m := filepath.Join(t.TempDir(), "a b?c#d%20e.db"), newModel(19, 1)
	mustClose(t, mustOpen(t, config(path, m)))
	requireSame(t, path, m)
	if _, err := os.Stat(path); err != nil {
		t.Fatal(err)
	}
}

func TestConcurrentCloseRemovesWALFile(t *testing.T) {
	for range 20 {
		path := dbPath(t)
		c, err := config(path, newModel(1, 1)).withDefaults()
		if err != nil {
			t.Fatal(err)
		}
		sink, err := newSQLSink(&c)
		if err != nil {
			t.Fatal(err)
		}
		sessions := make([]Session, 8)
		for i := range sessions {
			sessions[i], _, err = sink.Connect(t.Context(), uint32(i+1))
			if err != nil {
				t.Fatal(err)
			}
		}
		var closing sync.WaitGroup
		for _, s := range sessions {
			closing.Go(func() {
				if err := s.Close(); err != nil {
					t.Error(err)
				}
			})
		}
		closing.Wait()
		if _, err := os.Stat(path + "-wal"); !errors.Is(err, fs.ErrNotExist) {
			t.Fatalf("orders.db-wal: %v", err)
		}
	}
}

// Each group of rows keeps another set of the parameters that the previous group has bound. Texts
// grow, shrink and are empty. A group repeats keys with higher and lower versions.
func TestGroupedUpsertWritesEveryValue(t *testing.T) {
	s, _ := session(t, config(filepath.Join(t.TempDir(), "orders.db"), newModel(1, 1)))
	conn, random := s.(*sqlSession).db.(*sqliteConn), rand.New(rand.NewPCG(1, 2))
	last := len(orderTable.columns) - 1 // the version
	var rows []row
	want := map[any]row{}
	for range 64 {
		shared, first := random.Uint64(), len(rows)
		for i := range groupRows {
			r := make(row, last+1)
			for column, c := range orderTable.columns {
				switch n := random.Int64N(int64(first + groupRows)); {
				case first > 0 && shared&(1<<column) != 0:
					r[column] = rows[first-groupRows+i][column]
				case n%3 == 0 && (c.kind == nullText || c.kind == nullInteger):
				case c.kind == text || c.kind == nullText:
					r[column] = strings.Repeat(fmt.Sprint(n), int(n%7))
				default:
					r[column] = n
				}
			}
			rows = append(rows, r)
		}
	}
	rows = rows[:len(rows)-3]                                 // a partial group
	payment := slices.Index(orderTable.names(), "payment_id") // an upsert never clears it
	paid := slices.Index(orderTable.names(), "paid_amount")
	for _, r := range rows {
		kept := want[r[0]]
		if kept != nil && r[last].(int64) <= kept[last].(int64) {
			continue
		}
		want[r[0]] = slices.Clone(r)
		if kept != nil && r[payment] == nil {
			want[r[0]][payment] = kept[payment]
			want[r[0]][paid] = kept[paid]
		}
	}
	if err := conn.transaction(t.Context(), func() error {
		return conn.upsert(t.Context(), orderTable, len(rows), func(i int) ([]any, error) { return rows[i], nil })
	}); err != nil {
		t.Fatal(err)
	}
	fields := func(r *row) (targets []any) {
		*r = make(row, last+1)
		for i := range *r {
			targets = append(targets, &(*r)[i])
		}
		return targets
	}
	got, err := collect(scanRows(t.Context(), conn, fields, "select "+orderTable.columnList()+" from orders"))
	if err != nil || len(got) != len(want) {
		t.Fatalf("%d rows, want %d: %v", len(got), len(want), err)
	}
	for _, r := range got {
		if !slices.Equal(r, want[r[0]]) {
			t.Fatalf("got %v, want %v", r, want[r[0]])
		}
	}
}

// Each text replaces its predecessor in the same buffer, outside the Go heap.
func TestUpsertKeepsTheBytesOfAnyText(t *testing.T) {
	t.Parallel()
	s, _ := session(t, config(dbPath(t), newModel(1, 1)))
	conn := s.(*sqlSession).file
	for i, key := range []string{"", "a\x00b", "a\x00c", "\x00", "\xff\xc3", strings.Repeat("é", 5000), "é", ""} {
		r := orderRow(nil, 0, &stock.Order{Key: key, Version: uint64(1 + i)})
		if err := conn.upsert(t.Context(), orderTable, 1, func(int) ([]any, error) { return r, nil }); err != nil {
			t.Fatal(err)
		}
		var got string
		if err := conn.queryRow(t.Context(), "select idempotency_key from orders").Scan(&got); err != nil || got != key {
			t.Errorf("%q is stored as %q: %v", key, got, err)
		}
	}
}

// A column that the statement has dropped is written as NULL, and comes back with its next value.
func TestUpsertListsOnlyTheNeededColumns(t *testing.T) {
	t.Parallel()
	s, _ := session(t, config(dbPath(t), newModel(1, 1)))
	conn := s.(*sqlSession).file
	version := uint64(0)
	write := func(counter uint64, ref string) *upsertStatement {
		version++
		r := orderRow(nil, 0, &stock.Order{ID: stock.OrderID{Counter: counter}, ClientRef: ref, Version: version})
		if err := conn.upsert(t.Context(), orderTable, 1, func(int) ([]any, error) { return r, nil }); err != nil {
			t.Fatal(err)
		}
		var got string
		err := conn.queryRow(t.Context(), "select coalesce(client_ref, '') from orders where id = $1", r[0]).Scan(&got)
		if err != nil || got != ref {
			t.Fatalf("%q is stored as %q: %v", ref, got, err)
		}
		return conn.upserts[shape{orderTable, 1}]
	}
	plain := write(1, "").listed
	stmt := write(2, "ref")
	for range 2 {
		stmt.runs = reviewRuns
		write(1, "")
	}
	if stmt.listed != plain {
		t.Errorf("columns %b, want %b", stmt.listed, plain)
	}
	write(2, "")
	write(2, "ref")
	for _, table := range serverTables {
		if len(table.columns) > 64 {
			t.Errorf("%s has more columns than a columnSet", table.name)
		}
	}
}

func TestUpsertRejectsAMissingValue(t *testing.T) {
	t.Parallel()
	s, _ := session(t, config(dbPath(t), newModel(1, 1)))
	conn := s.(*sqlSession).file
	for i, c := range orderTable.columns {
		r := orderRow(nil, 0, &stock.Order{})
		r[i] = nil
		err := conn.upsert(t.Context(), orderTable, 1, func(int) ([]any, error) { return r, nil })
		if (err != nil) != strings.HasSuffix(c.kind, "not null") {
			t.Errorf("null in %s, which is %s: %v", c.name, c.kind, err)
		}
	}
}

func TestAnOpenReaderPausesTheFlushBeforeTheDiskIsFull(t *testing.T) {
	path, m := dbPath(t), newModel(12, 1)
	c := config(path, m)
	c.maxWALBytes = 256 << 10
	f := mustOpen(t, c)
	m.change(50)
	waittest.Until(t, "flushed", func() bool { return m.lastFlushed() == m.at() })
	reader, err := OpenAudit(t.Context(), path)
	if err != nil {
		t.Fatal(err)
	}
	blocked := func() bool { return errors.Is(f.Status()[0].Err, ErrOpenReader) }
	for round := 0; !blocked(); round++ {
		if round == 200 {
			t.Fatal("the reader is not reported")
		}
		m.change(20)
		waittest.Until(t, "flushed or blocked", func() bool { return m.lastFlushed() == m.at() || blocked() })
	}
	if info, err := os.Stat(path + "-wal"); err != nil || info.Size() > 2*c.maxWALBytes {
		t.Errorf("the -wal file: %v, %v", info, err)
	}
	if err := reader.Close(); err != nil {
		t.Fatal(err)
	}
	waittest.Until(t, "flushed again", func() bool { return m.lastFlushed() == m.at() && f.Status()[0].Err == nil })
	requireSame(t, path, m)
	mustClose(t, f)
}
