package node

import (
	"strings"
	"testing"

	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
	"holdfast/storage/pgtest"
)

// The disk under PostgreSQL's tables is full while orders come in, and is made larger after a
// while. No order fails or waits for it.
func TestPostgresDiskFullUnderLoad(t *testing.T) {
	longtest.Skip(t, "phases of a real PostgreSQL; package storage has the same faults without a node")
	server := pgtest.Start(t)
	dir := server.Dir("small")
	grow := server.SmallDisk(t, dir)
	pgtest.Exec(t, server.URL("postgres"), "create tablespace small location '"+dir+"'")
	schema, sink := server.Schema(t)
	defer pgtest.Exec(t, sink, "drop schema "+schema+" cascade", "drop tablespace small")
	cfg := config(t.TempDir())
	cfg.Sink = sink + "&default_tablespace=small"
	n := open(t, cfg)
	s := openShop(t, n.client(t), 8)
	full := func() bool {
		for _, st := range n.flusher.Status() {
			if st.Err != nil && strings.Contains(st.Err.Error(), "No space left on device") {
				return true
			}
		}
		return false
	}
	s.during(t, n, "filling", func() {
		// Ballast fills the disk. Its errors are expected.
		more := pgtest.Connect(t, sink+"&default_tablespace=small")
		waittest.Until(t, "the disk is full", func() bool {
			_, _ = more.Exec(t.Context(), "create table if not exists ballast (x text)")
			_, _ = more.Exec(t.Context(), "insert into ballast select repeat('x', 1000) from generate_series(1, 100)")
			return full()
		})
		if err := more.Close(t.Context()); err != nil {
			t.Error(err)
		}
	})
	s.enter(t, "full")
	pass(t)
	if !full() {
		t.Error("vacuous: storage writes on a full disk")
	}
	grow()
	s.enter(t, "coming back")
	awaitFlushed(t, n)
	s.enter(t, "up")
	pass(t)
	s.finish(t, n, sink)
}
