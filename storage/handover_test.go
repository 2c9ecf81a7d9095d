package storage

import (
	"flag"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"holdfast/internal/testkit/waittest"
)

var handovers = flag.Int("handovers", 8, "how often leadership goes to the other node in tests of a shared database")

// regressionTriggers record every update that lowers a version, cursor or term.
var regressionTriggers = []string{
	"create table backwards (what text, was bigint, became bigint)",
	`create function note_row() returns trigger language plpgsql as $$ begin
		if new.version < old.version then insert into backwards values (tg_table_name, old.version, new.version); end if;
		return new; end $$`,
	`create function note_cursor() returns trigger language plpgsql as $$ begin
		if new.log_index < old.log_index then insert into backwards values ('log_index', old.log_index, new.log_index); end if;
		if new.term < old.term then insert into backwards values ('term', old.term, new.term); end if;
		return new; end $$`,
	"create trigger orders_back before update on orders for each row execute function note_row()",
	"create trigger skus_back before update on skus for each row execute function note_row()",
	"create trigger cursor_back before update on cursor for each row execute function note_cursor()",
}

// gate suspends one transaction at a step.
type gate struct {
	mu   sync.Mutex
	at   step
	held chan struct{} // closed when a transaction waits
	open chan struct{} // closed to resume it; nil while disarmed
}

func (g *gate) arm(at step) (held <-chan struct{}, let func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.at = at
	g.held = make(chan struct{})
	g.open = make(chan struct{})
	open := g.open
	return g.held, sync.OnceFunc(func() { close(open) })
}

func (g *gate) pass(now step, _ *sqlSession) error {
	g.mu.Lock()
	open := g.open
	if open == nil || now != g.at {
		g.mu.Unlock()
		return nil
	}
	close(g.held)
	g.open = nil
	g.mu.Unlock()
	<-open
	return nil
}

// At each leader change, a transaction of the old leader is suspended and finishes last. No row,
// cursor or term may move backwards.
func TestLeaderChangesNeverRegressSharedSink(t *testing.T) {
	leaderChangesNeverRegress(t, schemaURL(t), regressionTriggers)
}

func leaderChangesNeverRegress(t *testing.T, sink string, triggers []string) {
	m := newModel(60, 1)
	mustClose(t, mustOpen(t, config(sink, newModel(60, 1)))) // creates the tables
	run(t, sink, triggers...)
	rng := rand.New(rand.NewPCG(60, 60))
	var terms [2]fakeTerm
	var gates [2]gate
	var nodes [2]*Flusher
	for i := range nodes {
		c := config(sink, m)
		c.Term, c.batchRows = terms[i].get, 9+4*i
		nodes[i] = openProbed(t, c, gates[i].pass)
	}
	terms[0].set(1)
	stop := stream(m)
	late := 0
	for n := range *handovers {
		old := n % 2
		next := (n + 1) % 2
		term := uint64(n + 2)
		held, let := gates[old].arm(step(rng.IntN(int(stepCommitted))))
		<-held
		// otherwise the old leader is unaware of the change
		if rng.IntN(2) == 0 {
			terms[old].set(0)
		}
		before := nodes[next].Status()[0].Index
		terms[next].set(term)
		wrote := func() bool { return nodes[next].Status()[0].Index > before && !nodes[next].Status()[0].Remote }
		if gates[old].at <= stepBegun {
			waittest.Until(t, "the new leader has written", wrote)
			late++
		}
		let()
		terms[old].set(0)
		waittest.Until(t, "the new leader flushes", wrote)
		requireNoGap(t, sink, m)
	}
	stop()
	last := nodes[*handovers%2]
	waittest.Until(t, "flushed to the end", func() bool { return last.Status()[0].Index == m.at() })
	mustClose(t, nodes[0])
	mustClose(t, nodes[1])
	requireSame(t, sink, m)
	if back := dump(t, sink, "", "select what, was, became from backwards"); len(back) > 0 || late == 0 {
		t.Errorf("went back %d times (%d late transactions): %v", len(back), late, back)
	}
}

// The cursor has not moved, so only the term can reject this transaction.
func TestALateTransactionFailsByItsTerm(t *testing.T) { lateTransactionFails(t, schemaURL(t)) }

func lateTransactionFails(t *testing.T, sink string) {
	m := newModel(61, 1)
	m.change(20)
	batch, err := m.Changes(t.Context(), 0, 1000)
	if err != nil {
		t.Fatal(err)
	}
	old, _ := session(t, config(sink, m))
	run(t, sink, "update cursor set term = 8") // a new leader without rows to write
	if err := old.Write(t.Context(), Batch{Term: 7, Changes: batch}); reason(err) != "stale_term" {
		t.Errorf("late transaction: %v", err)
	}
	if have := stored(t, sink); len(have) > 0 {
		t.Errorf("%d rows of a late transaction", len(have))
	}
}

func TestTransactionAbortsWhenTermEnds(t *testing.T) { abortsWhenTermEnds(t, schemaURL(t)) }

func abortsWhenTermEnds(t *testing.T, sink string) {
	m := newModel(62, 1)
	for at := stepLocked; at < stepCursor; at++ {
		m.change(20)
		var term fakeTerm
		var over atomic.Int64
		term.set(1)
		c := config(sink, m)
		c.Term = term.get
		f := openProbed(t, c, func(now step, _ *sqlSession) error {
			if now == at && over.Add(1) == 1 {
				term.set(0)
			}
			return nil
		})
		waittest.Until(t, "left to the other node", func() bool { return f.Status()[0].Remote })
		if cursor := serverRows(t, sink, "select log_index from cursor"); !slices.Equal(cursorsOf(cursor), []int64{0}) {
			t.Errorf("step %d: cursor at %v after the term was over", at, cursor)
		}
		if s := f.Status()[0]; s.Err != nil || m.lastFlushed() != 0 {
			t.Errorf("step %d: status %+v, reported %d", at, s, m.lastFlushed())
		}
		abandon(f)
	}
}

func cursorsOf(rows [][]any) (indexes []int64) {
	for _, row := range rows {
		indexes = append(indexes, row[0].(int64))
	}
	return indexes
}
