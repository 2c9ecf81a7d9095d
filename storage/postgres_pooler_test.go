package storage

import (
	"log/slog"
	"os"
	"reflect"
	"strings"
	"testing"

	"holdfast/internal/testkit/waittest"
	"holdfast/storage/pgtest"
)

// pooled starts PgBouncer with the shipped recipe and further settings, and returns a function that
// builds URLs for it.
func pooled(t *testing.T, settings string) (url func(params ...string) string) {
	t.Helper()
	recipe, err := os.ReadFile("../deploy/postgres/pgbouncer.ini")
	if err != nil {
		t.Fatal(err)
	}
	ini := strings.Replace(string(recipe), "shop = ", "shop = dbname=postgres ", 1) + settings
	addr := pgtest.Shared(t).Pooler(t, ini)
	return func(params ...string) string { return pgtest.At(addr, "postgres", pgtest.Password, "shop", params...) }
}

func TestFlushesThroughPgBouncer(t *testing.T) {
	for name, settings := range map[string]string{
		"the recipe":                    "",
		"session mode":                  "pool_mode = session",
		"one shared server connection":  "default_pool_size = 1",
		"a fresh session for each step": "server_reset_query_always = 1",
	} {
		t.Run(name, func(t *testing.T) {
			schema, direct := pgtest.Shared(t).Schema(t)
			sink := pooled(t, settings)("search_path", schema, "lock_timeout", "1min", "synchronous_commit", "off")
			models := []*model{newModel(40, 1), newModel(41, 2), newModel(42, 3)}
			c := config(sink, models...)
			var log lockedBuffer
			c.Logger = slog.New(slog.NewTextHandler(&log, nil))
			f := mustOpen(t, c)
			for range 3 {
				for _, m := range models {
					m.change(50)
				}
				for _, m := range models {
					waittest.Until(t, "flushed", func() bool { return m.lastFlushed() == m.at() })
				}
			}
			mustClose(t, f)
			// Reconnecting would hide a statement that fails on another server connection.
			if strings.Contains(log.String(), "cannot flush") {
				t.Error(log.String())
			}
			requireSame(t, direct, models...)
			requireNoGap(t, sink, models...) // reads through the pooler
			if r, err := ProbeSink(t.Context(), sink, c.ClusterID); err != nil || r.Schema != schema || r.SchemaVersion != currentSchema {
				t.Errorf("probe: %+v, %v", r, err)
			}
		})
	}
}

// The next client of a server connection must find it as it was.
func TestLeavesNoSettingInAPooledSession(t *testing.T) {
	schema, _ := pgtest.Shared(t).Schema(t)
	url := pooled(t, "default_pool_size = 1")
	const state = `select name, setting from pg_settings where name <> 'application_name'
		union all select 'prepared', name from pg_prepared_statements order by 1, 2`
	neighbour := url("default_query_exec_mode", "simple_protocol")
	before := pgtest.Rows(t, neighbour, state)
	m := newModel(43, 1)
	m.change(50)
	mustClose(t, mustOpen(t, config(url("search_path", schema, "work_mem", "9MB"), m)))
	if after := pgtest.Rows(t, neighbour, state); !reflect.DeepEqual(before, after) {
		t.Errorf("the session was\n%v\nand is\n%v", before, after)
	}
}

func TestSettingsOfTheURLAreQuoted(t *testing.T) {
	const odd = `it's\'odd;select(1/0)--`
	schema, _ := pgtest.Shared(t).Schema(t)
	s, _ := session(t, config(pgtest.Shared(t).URL("postgres", "search_path", schema, "shop.note", odd), newModel(44, 1)))
	if have, err := setting(t.Context(), s, "shop.note"); err != nil || have != odd {
		t.Errorf("the setting is %q (%v), want %q", have, err, odd)
	}
}
