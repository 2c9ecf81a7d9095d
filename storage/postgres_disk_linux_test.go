package storage

import (
	"strings"
	"testing"

	"holdfast/internal/longtest"
	"holdfast/internal/waittest"
	"holdfast/storage/pgtest"
)

func TestPostgresDiskFull(t *testing.T) {
	longtest.Skip(t, "fills the disk of a real server")
	server := pgtest.Shared(t)
	dir := server.Dir("full")
	grow := pgtest.SmallDisk(t, server, dir)
	run(t, server.URL("postgres"), "create tablespace small location '"+dir+"'")
	name, sink := server.Schema(t)
	defer run(t, sink, "drop schema "+name+" cascade", "drop tablespace small")
	m := newModel(40, 1)
	c := config(sink+"&default_tablespace=small", m)
	c.batchRows = 512
	f := mustOpen(t, c)
	wasFull := false // a retry can succeed in the space of a rolled-back transaction
	full := func() bool {
		err := f.Status()[0].Err
		wasFull = wasFull || err != nil && strings.Contains(err.Error(), "No space left on device")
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
	requireNoGap(t, sink, m)
	m.change(100)
	grow()
	waittest.Until(t, "flushed on", func() bool { return m.lastFlushed() == m.at() && f.Status()[0].Err == nil })
	mustClose(t, f)
	requireSame(t, sink, m)
}
