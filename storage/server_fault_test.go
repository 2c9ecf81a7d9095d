package storage

import (
	"bytes"
	"context"
	"flag"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
	"holdfast/storage/pgtest"
)

var cutFor = flag.Duration("cut", time.Second, "how long the network to the database is cut in tests")

// testServer is a real PostgreSQL or MariaDB server. The tests for MariaDB are in mysql_test.go.
type testServer interface {
	Addr() string
	Schema(testing.TB) (name, sink string)
	Start(testing.TB)
	Stop(testing.TB)
	Kill(testing.TB)
}

// proxied returns a proxy in front of server, and the direct URL of an empty schema.
func proxied(t *testing.T, server testServer) (p *pgtest.Proxy, direct string) {
	_, direct = server.Schema(t)
	return pgtest.NewProxy(t, server.Addr()), direct
}

// stream changes the models until stop is called. It bounds the backlog, so a slow flusher can
// catch up.
func stream(models ...*model) (stop func()) {
	quit, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		tick := time.NewTicker(2 * time.Millisecond)
		defer tick.Stop()
		for {
			for _, m := range models {
				if m.at() < m.maxFlushed()+200 {
					m.change(2)
				}
			}
			select {
			case <-tick.C:
			case <-quit:
				return
			}
		}
	}()
	return func() {
		close(quit)
		<-done
	}
}

// awaitProgress waits until n more log entries are flushed.
func awaitProgress(t *testing.T, m *model, n uint64) {
	t.Helper()
	from := m.lastFlushed()
	waittest.Until(t, "flushed on", func() bool { return m.lastFlushed() >= from+n })
}

// requireNoGap checks that the sink has every change up to its cursors, and no later change.
func requireNoGap(t *testing.T, sink string, models ...*model) {
	t.Helper()
	a, err := OpenAudit(t.Context(), sink)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = a.Close() }()
	indexes, err := a.Indexes(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	have := make(map[string]int64) // versions
	for o, err := range a.Orders(t.Context()) {
		if err != nil {
			t.Fatal(err)
		}
		have[o.ID] = o.Version
	}
	for i, m := range models {
		cursor := indexes[uint32(i+1)]
		m.mu.Lock()
		for _, o := range m.orders {
			stored, there := have[o.ID.String()]
			if (o.Version <= cursor && stored != int64(o.Version)) || (there && stored > int64(cursor)) {
				t.Errorf("shard %d at %d: order %s of version %d is stored (%t) with %d", i+1, cursor, o.ID, o.Version, there, stored)
			}
			delete(have, o.ID.String())
		}
		m.mu.Unlock()
	}
	if len(have) > 0 {
		t.Errorf("%d orders are stored that were never placed", len(have))
	}
}

func finish(t *testing.T, sink string, f *Flusher, stop func(), models ...*model) {
	t.Helper()
	stop()
	waittest.Until(t, "flushed to the end", func() bool {
		return !slices.ContainsFunc(models, func(m *model) bool { return m.lastFlushed() < m.at() })
	})
	mustClose(t, f)
	requireSame(t, sink, models...)
}

func TestPostgresKilledUnderAStream(t *testing.T) {
	longtest.Skip(t, "repeated faults of a real server")
	killedUnderAStream(t, pgtest.Start(t))
}

func killedUnderAStream(t *testing.T, server testServer) {
	_, sink := server.Schema(t)
	models := []*model{newModel(30, 1), newModel(31, 2)}
	f := mustOpen(t, config(sink, models...))
	stop := stream(models...)
	for range 5 {
		awaitProgress(t, models[0], 50)
		server.Kill(t)
		waittest.Until(t, "noticed", func() bool { return f.Status()[0].Err != nil })
		server.Start(t)
		requireNoGap(t, sink, models...)
	}
	awaitProgress(t, models[1], 50)
	server.Stop(t)
	models[0].change(200)
	waittest.Until(t, "the lag grows", func() bool { s := f.Status()[0]; return s.Failing && s.LagMS > 1000 })
	if s := f.Status()[0]; s.Err == nil || s.LagOrders == 0 || s.LagMS == 0 {
		t.Errorf("status %+v while the server is down", s)
	}
	server.Start(t)
	awaitProgress(t, models[0], 200)
	finish(t, sink, f, stop, models...)
}

func TestPostgresStatementsCancelled(t *testing.T) {
	admin := pgtest.Connect(t, pgtest.Shared(t).URL("postgres"))
	for _, how := range []string{"pg_cancel_backend", "pg_terminate_backend"} {
		t.Run(how, func(t *testing.T) {
			statementsCancelled(t, schemaURL(t)+"&application_name=victim", func() (hits int) {
				query := "with victim as materialized (select pid from pg_stat_activity where application_name = 'victim' and state <> 'idle') " +
					"select count(*) from victim where " + how + "(pid)"
				if err := admin.QueryRow(t.Context(), query).Scan(&hits); err != nil {
					t.Fatal(err)
				}
				return hits
			})
		})
	}
}

// statementsCancelled calls cancel repeatedly, which returns how many statements it has hit.
func statementsCancelled(t *testing.T, sink string, cancel func() int) {
	m := newModel(32, 1)
	f := mustOpen(t, config(sink, m))
	stop := stream(m)
	hits := 0
	waittest.Until(t, "20 statements are hit", func() bool {
		hits += cancel()
		return hits >= 20
	})
	finish(t, sink, f, stop, m)
}

func TestPostgresNetworkCut(t *testing.T) {
	longtest.SkipOutsideGate(t, "waits for timeouts")
	t.Run("server-waits=false", func(t *testing.T) { networkCut(t, pgtest.Shared(t), "") })
	t.Run("server-waits=true", func(t *testing.T) {
		networkCut(t, pgtest.Shared(t), "&statement_timeout=0&idle_in_transaction_session_timeout=0")
	})
}

// The proxy delays all traffic, so the commit of an abandoned session can arrive late.
func networkCut(t *testing.T, server testServer, params string) {
	p, direct := proxied(t, server)
	models := []*model{newModel(33, 1), newModel(34, 2)}
	c := config(p.Route(direct)+"&connect_timeout=2"+params, models...)
	c.statementTimeout = time.Second
	f := mustOpen(t, c)
	stop := stream(models...)
	awaitProgress(t, models[0], 50)
	p.Cut()
	began := time.Now()
	waittest.Until(t, "noticed", func() bool { return f.Status()[0].Err != nil && f.Status()[0].LagMS > 100 })
	<-time.After(time.Until(began.Add(*cutFor)))
	at := models[0].at()
	p.Restore()
	waittest.Until(t, "caught up", func() bool { return models[0].lastFlushed() > at && models[1].lastFlushed() > 50 })
	requireNoGap(t, direct, models...)
	finish(t, direct, f, stop, models...)
}

func TestPostgresConnectionsReset(t *testing.T) {
	longtest.Skip(t, "repeated faults of a real server")
	connectionsReset(t, pgtest.Shared(t))
}

func connectionsReset(t *testing.T, server testServer) {
	p, direct := proxied(t, server)
	models := []*model{newModel(35, 1), newModel(36, 2)}
	f := mustOpen(t, config(p.Route(direct), models...))
	stop := stream(models...)
	cuts := 0
	for range 20 {
		awaitProgress(t, models[0], 10)
		cuts += p.Reset()
	}
	if cuts < 20 {
		t.Errorf("%d connections were reset", cuts)
	}
	finish(t, direct, f, stop, models...)
}

func TestCloseDoesNotWaitForSilentServer(t *testing.T) {
	closeBesideSilentServer(t, pgtest.Shared(t), "pgconn")
}

// closeBesideSilentServer also checks that no goroutine runs in the driver's package afterwards.
func closeBesideSilentServer(t *testing.T, server testServer, driver string) {
	p, direct := proxied(t, server)
	m := newModel(37, 1)
	c := config(p.Route(direct), m)
	c.Sink += "&connect_timeout=3600"
	c.statementTimeout = time.Hour // Only Close ends a statement.
	c.lockTimeout = waittest.Patience
	f := mustOpen(t, c)
	m.change(50)
	waittest.Until(t, "flushed", func() bool { return m.lastFlushed() == m.at() })
	p.Cut()
	defer p.Restore()
	m.change(50)
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	if err := f.Close(ctx); err == nil || strings.Contains(err.Error(), "disk is not responding") {
		t.Errorf("closed: %v", err)
	}
	// A cleanup goroutine of the driver may still be exiting.
	waittest.Until(t, "nothing of a session is left", func() bool {
		stacks := make([]byte, 1<<20)
		return !bytes.Contains(stacks[:runtime.Stack(stacks, true)], []byte(driver))
	})
}

func TestTwoLeadersOverAShakyNetwork(t *testing.T) {
	longtest.Skip(t, "repeated faults of a real server")
	twoLeadersOverAShakyNetwork(t, pgtest.Shared(t))
}

func twoLeadersOverAShakyNetwork(t *testing.T, server testServer) {
	p, direct := proxied(t, server)
	m := newModel(38, 1)
	var terms [2]fakeTerm
	var nodes [2]*Flusher
	for i := range nodes {
		c := config(p.Route(direct), m)
		c.Term, c.batchRows = terms[i].get, 5+2*i
		terms[i].set(uint64(1 + i))
		nodes[i] = mustOpen(t, c)
	}
	stop := stream(m)
	for term := uint64(3); term < 13; term++ {
		awaitProgress(t, m, 20)
		terms[term%2].set(term)
		p.Reset()
	}
	stop()
	terms[0].set(0)
	terms[1].set(13) // the other node may have written in term 12
	waittest.Until(t, "flushed to the end", func() bool { return nodes[1].Status()[0].Index == m.at() })
	abandon(nodes[0])
	mustClose(t, nodes[1])
	requireSame(t, direct, m)
}

type fakeTerm struct{ now atomic.Uint64 }

func (f *fakeTerm) get(uint32) uint64 { return f.now.Load() }

func (f *fakeTerm) set(term uint64) { f.now.Store(term) }
