// This file writes rows through SQLite's C interface (ADR 90). database/sql and the driver would
// convert, copy and bind every value of every row, although most equal those of an earlier row.

package storage

import (
	"context"
	"errors"
	"fmt"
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
type upsertStatement struct {
	table      *table
	tls        *libc.TLS
	db, handle uintptr
	parameters []parameter // row by row
}

// parameter is a value that is bound to a statement. SQLite keeps it from one run to the next, and
// consecutive orders usually differ only in id, user and key. So few values need to be bound again.
type parameter struct {
	value any
	// text is a buffer of the given size. If value is a string, SQLite reads it from there.
	text uintptr
	size int
}

// statement returns the connection's statement of a shape, and prepares it on first use.
func (c *sqliteConn) statement(s shape) (*upsertStatement, error) {
	if stmt := c.upserts[s]; stmt != nil {
		return stmt, nil
	}
	db, err := c.handle()
	if err != nil {
		return nil, err
	}
	columns := len(s.table.columns)
	tuple := "(?" + strings.Repeat(", ?", columns-1) + ")"
	query := c.qualify(s.table.upsertSQL("values " + tuple + strings.Repeat(", "+tuple, s.rows-1)))
	stmt := &upsertStatement{table: s.table, tls: libc.NewTLS(), db: db, parameters: make([]parameter, s.rows*columns)}
	if err := stmt.prepare(query); err != nil {
		stmt.close()
		return nil, err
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
	first := i * len(s.table.columns)
	for k, value := range r {
		// The table orders leaves this check to its writer; see createOrdersSQL.
		if value == nil && s.table.columns[k].required() {
			return fmt.Errorf("%s of row %q is null", s.table.columns[k].name, r.key())
		}
		if s.parameters[first+k].holds(value) {
			continue
		}
		if err := s.bind(first+k, value); err != nil {
			return err
		}
	}
	return nil
}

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

func (s *upsertStatement) bind(i int, value any) error {
	p := &s.parameters[i]
	number := int32(i + 1)
	p.value = value
	switch v := value.(type) {
	case nil:
		return s.errorOf(sqlite3.Xsqlite3_bind_null(s.tls, s.handle, number))
	case int64:
		return s.errorOf(sqlite3.Xsqlite3_bind_int64(s.tls, s.handle, number, v))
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
		return s.errorOf(sqlite3.Xsqlite3_bind_text(s.tls, s.handle, number, p.text, int32(len(v)), sqlite3.SQLITE_STATIC))
	}
	panic(fmt.Sprintf("storage: a row has a value of type %T", value))
}

// run executes the statement. Its parameters stay bound.
func (s *upsertStatement) run() error {
	err := s.errorOf(sqlite3.Xsqlite3_step(s.tls, s.handle))
	sqlite3.Xsqlite3_reset(s.tls, s.handle) // only repeats the result of the step
	return err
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
