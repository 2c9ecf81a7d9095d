package paged

import (
	"fmt"
	"slices"
	"sync"
	"testing"

	"pgregory.net/rapid"
)

// cell is a row for the tests of pages; zero means dropped.
type cell struct{ v int }

// plain is the reference model of pages: a slice that each cut copies.
type plain []cell

func (want plain) differs(got *Table[cell]) string {
	if got.Len() != uint64(len(want)) {
		return fmt.Sprintf("%d rows, want %d", got.Len(), len(want))
	}
	live := uint64(0)
	for i, c := range want {
		r := got.At(uint64(i))
		if (r == nil && c.v != 0) || (r != nil && *r != c) {
			return fmt.Sprintf("row %d is %v, want %v", i, r, c)
		}
		if c.v != 0 {
			live++
		}
	}
	seen := uint64(0)
	for i, r := range got.All() {
		if *r != want[i] {
			return fmt.Sprintf("visited row %d as %v, want %v", i, *r, want[i])
		}
		if r.v != 0 {
			seen++
		}
	}
	if seen != live || got.live() != live {
		return fmt.Sprintf("%d rows visited, %d reported as live, want %d", seen, got.live(), live)
	}
	return ""
}

// pagesModel runs random operations on pages and on a slice, and reads cuts concurrently.
type pagesModel struct {
	t    *rapid.T
	got  Table[cell]
	want plain
	next int
	cuts []func() string
	wg   sync.WaitGroup
	errs chan string
}

func (m *pagesModel) push(n int) {
	for range n {
		m.next++
		if i := m.got.Push(cell{m.next}); i != uint64(len(m.want)) {
			m.t.Fatalf("row %d got place %d", len(m.want), i)
		}
		m.want = append(m.want, cell{m.next})
	}
}

// live draws a row that was not dropped.
func (m *pagesModel) live() (uint64, bool) {
	if len(m.want) == 0 {
		return 0, false
	}
	from := rapid.IntRange(0, len(m.want)-1).Draw(m.t, "row")
	for k := range m.want {
		if i := (from + k) % len(m.want); m.want[i].v != 0 {
			return uint64(i), true
		}
	}
	return 0, false
}

func (m *pagesModel) write() {
	if i, ok := m.live(); ok {
		m.next++
		m.got.Mut(i).v, m.want[i].v = m.next, m.next
	}
}

// drop drops consecutive rows, to free whole pages.
func (m *pagesModel) drop(n int) {
	i, ok := m.live()
	for ; ok && n > 0 && i < uint64(len(m.want)); i, n = i+1, n-1 {
		if m.want[i].v != 0 {
			m.got.Drop(i)
			m.want[i].v = 0
		}
	}
}

func (m *pagesModel) cut() {
	view, want := m.got.Cut(), slices.Clone(m.want)
	check := func() string { return want.differs(&view) }
	m.cuts = append(m.cuts, check)
	m.wg.Go(func() {
		if d := check(); d != "" {
			m.errs <- "beside the owner: " + d
		}
	})
}

// rewrite rebuilds the table as a restore does.
func (m *pagesModel) rewrite() {
	var again Table[cell]
	for i, r := range m.got.All() {
		if r.v != 0 {
			again.Extend(i)
			again.Push(*r)
		}
	}
	again.Extend(m.got.Len())
	m.got = again
}

func TestPagesAgainstASlice(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := &pagesModel{t: t, errs: make(chan string, 1000)}
		for range rapid.IntRange(1, 60).Draw(t, "steps") {
			switch rapid.IntRange(0, 9).Draw(t, "what") {
			case 0, 1, 2:
				m.push(rapid.SampledFrom([]int{1, 3, PageRows - 1, PageRows, PageRows + 1, 3 * PageRows}).Draw(t, "rows"))
			case 3, 4, 5:
				m.write()
			case 6, 7:
				m.drop(rapid.SampledFrom([]int{1, 2, PageRows, 2*PageRows + 1}).Draw(t, "rows"))
			case 8:
				m.cut()
			case 9:
				m.rewrite()
			}
		}
		m.wg.Wait()
		close(m.errs)
		for e := range m.errs {
			t.Fatal(e)
		}
		for i, check := range m.cuts {
			if d := check(); d != "" {
				t.Fatalf("cut %d in the end: %s", i, d)
			}
		}
		if d := m.want.differs(&m.got); d != "" {
			t.Fatal(d)
		}
	})
}

// A page is copied once per cut at most, and not at all before it is written (R23).
func TestPagesAreCopiedOnce(t *testing.T) {
	const rows = 4*PageRows + 7
	for range 3 {
		var p Table[cell]
		for i := range rows {
			p.Push(cell{i + 1})
		}
		before := slices.Clone(p.pages)
		view := p.Cut()
		for i := range uint64(2 * PageRows) {
			p.Mut(i).v = 1
		}
		copied := slices.Clone(p.pages)
		for i := range uint64(2 * PageRows) {
			p.Mut(i).v = 2
			p.Drop(i)
			p.Mut(rows-1).v++
		}
		for k := range p.pages {
			written := k < 2
			if last := k == len(p.pages)-1; (before[k] != copied[k]) != written || (!written && !last && p.pages[k] != before[k]) {
				t.Fatalf("page %d: written %v, copied %v", k, written, before[k] != copied[k])
			}
			if view.pages[k] != before[k] {
				t.Fatalf("page %d of the cut was replaced", k)
			}
		}
		if p.pages[0] != nil || p.pages[1] != nil {
			t.Fatal("pages without a live row stay in memory")
		}
	}
}

func (p *Table[T]) live() (n uint64) {
	for _, pg := range p.pages {
		if pg != nil {
			n += uint64(pg.live)
		}
	}
	return n
}

// A SKU with few orders must not allocate a full page.
func TestFirstPageGrows(t *testing.T) {
	var p Table[cell]
	for i := range 3 * PageRows {
		p.Push(cell{1})
		switch n, first := i+1, cap(p.pages[0].rows); {
		case n < PageRows/2 && first > 3*n:
			t.Fatalf("%d rows take the room of %d", n, first)
		case n > PageRows && cap(p.pages[1].rows) != PageRows:
			t.Fatalf("a later page has room for %d", cap(p.pages[1].rows))
		}
	}
}
