package storage

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"holdfast/internal/testkit/logtest"
	"holdfast/internal/testkit/waittest"
)

func TestLeastFlushed(t *testing.T) {
	at := func(index uint64) SinkIndex { return SinkIndex{Index: index, Known: true} }
	late := func(index uint64) SinkIndex { return SinkIndex{Index: index, Known: true, Late: true} }
	unknown := SinkIndex{}
	for _, tc := range []struct {
		name  string
		mark  uint64
		sinks []SinkIndex
		want  uint64
	}{
		{"no sinks", 5, nil, 5},
		{"one node", 5, []SinkIndex{at(9)}, 9},
		{"one node, and its sink is not read yet", 5, []SinkIndex{unknown}, 5},
		{"one node, and its sink was lost", 5, []SinkIndex{at(2)}, 5},
		{"the least of three", 5, []SinkIndex{at(9), at(7), at(8)}, 7},
		{"nothing is known of one", 5, []SinkIndex{at(9), unknown, at(8)}, 5},
		{"one is late", 5, []SinkIndex{at(9), late(6), at(8)}, 8},
		{"an unknown sink is late", 5, []SinkIndex{at(9), {Late: true}, at(8)}, 8},
		{"the mark went by one", 5, []SinkIndex{at(9), at(4), at(8)}, 8},
		{"one reached the mark again", 5, []SinkIndex{at(9), at(5), at(8)}, 5},
		{"two of three are late: no minority has the only rows", 5, []SinkIndex{at(9), late(6), late(7)}, 7},
		{"two of three are gone", 5, []SinkIndex{at(9), late(1), late(2)}, 5},
		{"two nodes are both waited for", 5, []SinkIndex{at(9), late(6)}, 6},
		{"a learner counts as well", 5, []SinkIndex{at(9), at(9), at(9), at(6)}, 6},
		{"a late learner", 5, []SinkIndex{at(9), at(8), at(9), late(6)}, 8},
	} {
		if have := LeastFlushed(tc.mark, tc.sinks...); have != tc.want {
			t.Errorf("%s: %d, want %d", tc.name, have, tc.want)
		}
	}
}

// A mark never decreases, and never passes a majority or a sink that the leader waits for.
func TestFlushMarkWaitsForRequiredSinks(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		mark := rapid.Uint64Range(0, 20).Draw(rt, "mark")
		sinks := rapid.SliceOfN(rapid.Custom(func(rt *rapid.T) SinkIndex {
			s := SinkIndex{Known: rapid.IntRange(0, 5).Draw(rt, "known") > 0, Late: rapid.IntRange(0, 3).Draw(rt, "late") == 0}
			if s.Known {
				s.Index = rapid.Uint64Range(0, 30).Draw(rt, "index")
			}
			return s
		}), 1, 7).Draw(rt, "sinks")
		least := LeastFlushed(mark, sinks...)
		have := 0
		for _, s := range sinks {
			if s.Known && s.Index >= least {
				have++
			}
			if waited := !s.Late && (!s.Known || s.Index >= mark); waited && least > max(s.Index, mark) {
				rt.Errorf("%d is beyond %+v", least, s)
			}
		}
		if least < mark || (least > mark && 2*have <= len(sinks)) {
			rt.Errorf("from %d to %d, which %d of %d sinks have", mark, least, have, len(sinks))
		}
		slices.Reverse(sinks)
		if again := LeastFlushed(mark, sinks...); again != least {
			rt.Errorf("%d, and %d in another order", least, again)
		}
	})
}

func TestSlowSinkIsReported(t *testing.T) {
	began := time.Unix(1_700_000_000, 0)
	l := Laggards{Timeout: 10 * time.Second}
	// An index of -1 means unknown.
	var late []string
	step := func(second int, indexes map[string]int) {
		sinks := make(map[string]SinkIndex)
		for name, index := range indexes {
			sinks[name] = SinkIndex{Index: uint64(max(0, index)), Known: index >= 0}
		}
		l.Mark(began.Add(time.Duration(second)*time.Second), sinks)
		late = late[:0]
		for name, s := range sinks {
			if s.Late {
				late = append(late, name)
			}
		}
		slices.Sort(late)
	}
	expect := func(what string, want ...string) {
		t.Helper()
		if fmt.Sprint(late) != fmt.Sprint(want) {
			t.Errorf("%s: late are %v, want %v", what, late, want)
		}
	}
	for s := range 10 { // slow lags by five seconds
		step(s, map[string]int{"quick": 100 * s, "slow": 100 * max(0, s-5), "stuck": 0, "silent": -1})
		expect("at first")
	}
	step(12, map[string]int{"quick": 1200, "slow": 700, "stuck": 0, "silent": -1})
	expect("after ten seconds", "silent", "stuck")
	step(13, map[string]int{"quick": 1300, "slow": 800, "stuck": 1300, "silent": 1200})
	expect("when they are back")
	for s := 14; s < 60; s++ {
		step(s, map[string]int{"quick": 1300, "slow": min(1300, 100*(s-5)), "stuck": 1300, "silent": 1300})
		expect("in an idle shard")
	}
	for s := 60; s < 90; s += 5 { // slow advances, but its lag grows
		step(s, map[string]int{"quick": 1300 + 100*(s-59), "slow": 1300 + 10*(s-59)})
	}
	expect("losing ground", "slow")
	step(90, map[string]int{"quick": 0, "slow": 10}) // databases were lost
	step(120, map[string]int{"quick": 0, "slow": 10})
	expect("the furthest is never late", "quick")
}

// fillAndWipe flushes the model, then deletes the database.
func fillAndWipe(t *testing.T, sink string, m *model) {
	t.Helper()
	mustClose(t, mustOpen(t, config(sink, m)))
	requireSame(t, sink, m)
	if SharedSink(sink) {
		run(t, sink, "drop view order_lines", "drop table orders, stored_lines, variants, skus, refunds, cursor, holdfast_schema")
		return
	}
	for _, suffix := range []string{"", "-wal", "-shm"} {
		if err := os.Remove(sink + suffix); err != nil && !errors.Is(err, os.ErrNotExist) {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(sink, nil, 0o644); err != nil {
		t.Fatal(err)
	}
}

func TestEmptiedSinkIsRefilledAndReported(t *testing.T) {
	for name, mark := range map[string]uint64{"orders left memory": 40, "all are in memory": 0} {
		t.Run(name, func(t *testing.T) {
			overSinks(t, func(t *testing.T, sink string) {
				m := newModel(41, 1)
				m.change(60)
				fillAndWipe(t, sink, m)
				m.history = history{Mark: mark, Index: m.at()}
				var j logtest.Journal
				c := config(sink, m)
				c.Logger = j.Logger()
				f := mustOpen(t, c)
				waittest.Until(t, "reported", func() bool { return f.Status()[0].Gap.Found() })
				if g := f.Status()[0].Gap; !g.Found() || g.Missing() != (mark > 0) || g.Mark != mark {
					t.Errorf("%+v", g)
				}
				mustClose(t, f)
				requireSame(t, sink, m)
				lacks, empty := j.Records(t, "the database lacks"), j.Records(t, "the database is empty and the log is not")
				if want := map[bool][2]int{true: {1, 0}, false: {0, 1}}[mark > 0]; len(lacks) != want[0] || len(empty) != want[1] {
					t.Errorf("%v\n%v", lacks, empty)
				}
				// The refilled sink is not reported again.
				f = mustOpen(t, c)
				waittest.Until(t, "connected", func() bool { return f.Status()[0].connected })
				mustClose(t, f)
				if g := f.Status()[0].Gap; g.Found() {
					t.Errorf("reported again: %+v", g)
				}
			})
		})
	}
}

// Flushing waits for log replay. Orders placed meanwhile do not make a new sink look emptied.
func TestNewSinkReportsNoGap(t *testing.T) {
	m := newModel(42, 1)
	m.reading = true
	var j logtest.Journal
	c := config(dbPath(t), m)
	c.Logger = j.Logger()
	f := mustOpen(t, c)
	m.change(50)
	waittest.Until(t, "connected", func() bool { return f.Status()[0].connected })
	if at := m.lastFlushed(); at != 0 {
		t.Errorf("flushed to %d before the log was read", at)
	}
	m.mu.Lock()
	m.reading = false
	m.mu.Unlock()
	waittest.Until(t, "flushed", func() bool { return m.lastFlushed() == m.at() })
	mustClose(t, f)
	if got := j.Records(t, "the database"); len(got) > 0 || f.Status()[0].Gap.Found() {
		t.Errorf("%v", got)
	}
}
