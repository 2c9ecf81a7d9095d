// This file writes rows through SQLite's C interface (ADR 90). database/sql and the driver would
// convert, copy and bind every value of every row, although most equal those of an earlier row.

package storage

import (
	"context"
	"errors"
	"fmt"
	"math/bits"
	"reflect"
	"strings"
	"unsafe"

	"modernc.org/libc"
	"modernc.org/libc/sys/types"
	sqlite3 "modernc.org/sqlite/lib"
)

// groupRows is the number of rows in a multi-row statement. They share the cost of starting the
// statement and of opening the table.
const groupRows = 32

// reviewRuns is the number of runs after which a statement drops the columns that were NULL in all
// of them. Preparing a statement costs as much as a few dozen runs.
const reviewRuns = 1024

// columnSet has a bit for each column of a table, so a table has at most 64.
type columnSet uint64

// shape identifies an upsert statement. rows is groupRows or 1.
type shape struct {
	table *table
	rows  int
}

func (c *sqliteConn) upsert(ctx context.Context, t *table, n int, rowAt func(int) ([]any, error)) error {
	for first := 0; first < n; {
		if err := ctx.Err(); err != nil {
			return err
		}
		s := shape{t, groupRows}
		if n-first < groupRows {
			s.rows = 1
		}
		stmt, err := c.statement(s)
		if err != nil {
			return err
		}
		for i := range s.rows {
			r, err := rowAt(first + i)
			if err != nil {
				return err
			}
			if err := stmt.bindRow(i, r); err != nil {
				return err
			}
		}
		if err := stmt.run(); err != nil {
			return err
		}
		first += s.rows
	}
	return nil
}

// upsertStatement is a prepared statement. It must be closed before its connection, and must not be
// used concurrently with it. Each uintptr is an address outside the Go heap.
//
// SQLite copies each value of a statement twice, even a NULL, and most columns of most orders are
// NULL. So the statement lists only the columns that recent rows have needed.
type upsertStatement struct {
	shape
	conn       *sqliteConn
	tls        *libc.TLS
	db, handle uintptr     // handle is 0 before the first row
	parameters []parameter // row by row, for all columns
	// listed has the columns of handle, and needed those with a value in the last runs.
	required, listed, needed columnSet
	runs                     int
}

// parameter is a value that is bound to a statement. SQLite keeps it from one run to the next, and
// consecutive orders usually differ only in id, user and key. So few values need to be bound again.
type parameter struct {
	value any
	// number is the position in the statement, if that lists the column.
	number int32
	// text is a buffer of the given size. If value is a string, SQLite reads it from there.
	text uintptr
	size int
}

// statement returns the connection's statement of a shape, and creates it on first use.
func (c *sqliteConn) statement(s shape) (*upsertStatement, error) {
	if stmt := c.upserts[s]; stmt != nil {
		return stmt, nil
	}
	db, err := c.handle()
	if err != nil {
		return nil, err
	}
	stmt := &upsertStatement{shape: s, conn: c, tls: libc.NewTLS(), db: db, parameters: make([]parameter, s.rows*len(s.table.columns))}
	for k, col := range s.table.columns {
		if col.required() {
			stmt.required |= 1 << k
		}
	}
	c.upserts[s] = stmt
	return stmt, nil
}

// handle returns the connection's sqlite3 pointer. The driver has no method for that, so an upgrade
// that renames its field fails every test that writes a row.
func (c *sqliteConn) handle() (db uintptr, err error) {
	err = c.conn.Raw(func(conn any) error {
		field := reflect.ValueOf(conn).Elem().FieldByName("db")
		if field.Kind() != reflect.Uintptr {
			return errors.New("unsupported version of modernc.org/sqlite: build with the version in go.mod")
		}
		db = uintptr(field.Uint())
		return nil
	})
	return db, err
}

// list prepares the statement for other columns, and binds the current values again.
func (s *upsertStatement) list(columns columnSet) error {
	var names []string
	for k, col := range s.table.columns {
		if columns&(1<<k) != 0 {
			names = append(names, col.name)
		}
	}
	sqlite3.Xsqlite3_finalize(s.tls, s.handle)
	s.handle = 0
	s.listed = 0
	tuple := "(?" + strings.Repeat(", ?", len(names)-1) + ")"
	query := s.table.upsertSQL(strings.Join(names, ", "), "values "+tuple+strings.Repeat(", "+tuple, s.rows-1))
	if err := s.prepare(s.conn.qualify(query)); err != nil {
		return err
	}
	number := int32(0)
	for i := range s.parameters {
		p := &s.parameters[i]
		if columns&(1<<(i%len(s.table.columns))) == 0 {
			p.value = nil
			continue
		}
		number++
		p.number = number
		if err := s.bind(p, p.value); err != nil {
			return err
		}
	}
	s.listed = columns
	return nil
}

func (s *upsertStatement) prepare(query string) error {
	source, err := libc.CString(query)
	if err != nil {
		return err
	}
	defer libc.Xfree(s.tls, source)
	const pointerBytes = int(unsafe.Sizeof(s.handle))
	result := s.tls.Alloc(pointerBytes)
	defer s.tls.Free(pointerBytes)
	code := sqlite3.Xsqlite3_prepare_v2(s.tls, s.db, source, -1, result, 0)
	s.handle = libc.AtomicLoadPUintptr(result)
	return s.errorOf(code)
}

// bindRow sets the values of the statement's row i.
func (s *upsertStatement) bindRow(i int, r row) error {
	var present columnSet
	for k, value := range r {
		if value != nil {
			present |= 1 << k
		}
	}
	// Some tables leave this check to their writer; see createUncheckedSQL.
	if missing := s.required &^ present; missing != 0 {
		return fmt.Errorf("%s of row %q is null", s.table.columns[missing.first()].name, r.key())
	}
	s.needed |= present
	if present&^s.listed != 0 {
		if err := s.list(s.listed | present); err != nil {
			return err
		}
	}
	parameters := s.parameters[i*len(s.table.columns):]
	for left := s.listed; left != 0; left &= left - 1 {
		k := left.first()
		if parameters[k].holds(r[k]) {
			continue
		}
		if err := s.bind(&parameters[k], r[k]); err != nil {
			return err
		}
	}
	return nil
}

func (c columnSet) first() int { return bits.TrailingZeros64(uint64(c)) }

// holds is p.value == value, without the runtime's slower comparison of interfaces.
func (p *parameter) holds(value any) bool {
	switch v := value.(type) {
	case int64:
		old, ok := p.value.(int64)
		return ok && old == v
	case string:
		old, ok := p.value.(string)
		return ok && old == v
	}
	return value == nil && p.value == nil
}

func (s *upsertStatement) bind(p *parameter, value any) error {
	p.value = value
	switch v := value.(type) {
	case nil:
		return s.errorOf(sqlite3.Xsqlite3_bind_null(s.tls, s.handle, p.number))
	case int64:
		return s.errorOf(sqlite3.Xsqlite3_bind_int64(s.tls, s.handle, p.number, v))
	case string:
		// An empty string needs a buffer too, because SQLite binds NULL for the address 0.
		if len(v) >= p.size {
			libc.Xfree(s.tls, p.text)
			p.size = 2*len(v) + 1
			p.text = libc.Xmalloc(s.tls, types.Size_t(p.size))
		}
		if p.text == 0 {
			panic("storage: out of memory")
		}
		copy(libc.GoBytes(p.text, len(v)), v)
		return s.errorOf(sqlite3.Xsqlite3_bind_text(s.tls, s.handle, p.number, p.text, int32(len(v)), sqlite3.SQLITE_STATIC))
	}
	panic(fmt.Sprintf("storage: a row has a value of type %T", value))
}

// run executes the statement. Its parameters stay bound.
func (s *upsertStatement) run() error {
	err := s.errorOf(sqlite3.Xsqlite3_step(s.tls, s.handle))
	sqlite3.Xsqlite3_reset(s.tls, s.handle) // only repeats the result of the step
	s.runs++
	if err != nil || s.runs < reviewRuns {
		return err
	}
	needed := s.needed
	s.needed = 0
	s.runs = 0
	if needed == s.listed {
		return nil
	}
	return s.list(needed)
}

// errorOf returns the error for the result code of the last call, or nil.
func (s *upsertStatement) errorOf(code int32) error {
	if code == sqlite3.SQLITE_OK || code == sqlite3.SQLITE_DONE {
		return nil
	}
	return fmt.Errorf("%s (%d)", libc.GoString(sqlite3.Xsqlite3_errmsg(s.tls, s.db)), code)
}

func (s *upsertStatement) close() {
	sqlite3.Xsqlite3_finalize(s.tls, s.handle)
	for _, p := range s.parameters {
		libc.Xfree(s.tls, p.text)
	}
	s.tls.Close()
}
