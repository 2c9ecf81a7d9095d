package storage

import (
	"os"
	"strings"
	"testing"

	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
	"holdfast/storage/mysqltest"
	"holdfast/storage/pgtest"
)

func TestPostgresDiskFull(t *testing.T) {
	longtest.Skip(t, "fills the disk of a real server")
	server := pgtest.Shared(t)
	dir := server.Dir("full")
	grow := server.SmallDisk(t, dir)
	run(t, server.URL("postgres"), "create tablespace small location '"+dir+"'")
	name, sink := server.Schema(t)
	defer run(t, sink, "drop schema "+name+" cascade", "drop tablespace small")
	f, m := fillDisk(t, sink+"&default_tablespace=small", func(err error) bool {
		return strings.Contains(err.Error(), "No space left on device")
	})
	requireNoGap(t, sink, m)
	m.change(100)
	grow()
	catchUp(t, sink, f, m)
}

// InnoDB aborts the server if a rollback needs space too. So the flusher's error varies, and the
// test always restarts the server.
func TestMySQLDiskFull(t *testing.T) {
	longtest.Skip(t, "fills the disk of a real server")
	server := mysqltest.Shared(t)
	name, sink := server.Schema(t)
	grow := server.SmallDisk(t, server.Dir("data/"+name))
	f, m := fillDisk(t, sink, func(error) bool {
		log, _ := os.ReadFile(server.Dir("log"))
		return strings.Contains(string(log), "is full")
	})
	server.Kill(t)
	m.change(100)
	grow()
	server.Start(t)
	requireNoGap(t, sink, m)
	catchUp(t, sink, f, m)
	run(t, sink, "drop view order_lines", "drop table orders, stored_lines, variants, skus, refunds, cursor, holdfast_schema")
}

// fillDisk flushes orders until the flusher fails for lack of space.
func fillDisk(t *testing.T, sink string, isFull func(error) bool) (*Flusher, *model) {
	m := newModel(40, 1)
	c := config(sink, m)
	c.batchRows = 512
	f := mustOpen(t, c)
	wasFull := false // a retry can succeed in the space of a rolled-back transaction
	full := func() bool {
		err := f.Status()[0].Err
		wasFull = wasFull || (err != nil && isFull(err))
		return wasFull
	}
	for range 50 {
		m.change(1000)
		waittest.Until(t, "flushed or full", func() bool { return full() || m.lastFlushed() == m.at() })
		if full() {
			break
		}
	}
	if !full() {
		t.Fatalf("%d orders fit on the small disk: %+v", len(m.orders), f.Status())
	}
	return f, m
}

func catchUp(t *testing.T, sink string, f *Flusher, m *model) {
	waittest.Until(t, "flushed on", func() bool { return m.lastFlushed() == m.at() && f.Status()[0].Err == nil })
	mustClose(t, f)
	requireSame(t, sink, m)
}
