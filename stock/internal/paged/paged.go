// Package paged has a table that a snapshot can read while commands keep changing it.
//
// [Table.Cut] copies only the pointers to the pages, and the next write to a page copies that page.
// So read with [Table.At], and write only through [Table.Mut]. A row keeps its position for ever.
package paged

import (
	"iter"
	"slices"
)

// PageRows is the unit of copying after a snapshot's cut, and of compaction. Both must keep an
// apply short (ADR 25).
const PageRows = 256

// Table is a copy-on-write table. Another goroutine can read a cut without locks while the owner
// keeps writing. A page is copied at most once per cut, before its first write (R23).
type Table[T any] struct {
	pages []*page[T]
	n     uint64
	cuts  uint64 // number of cuts; a page with a lower stamp may be shared
}

type page[T any] struct {
	rows []T
	live int
	cut  uint64
}

// newPage preallocates all pages except the first, because most SKUs have few rows.
func (p *Table[T]) newPage() *page[T] {
	size := PageRows
	if len(p.pages) == 0 {
		size = 0
	}
	return &page[T]{rows: make([]T, 0, size), cut: p.cuts}
}

// Len includes dropped rows.
func (p *Table[T]) Len() uint64 { return p.n }

// At returns row i for reading, nil when its page was dropped.
func (p *Table[T]) At(i uint64) *T {
	if i >= p.n {
		return nil
	}
	if pg := p.pages[i/PageRows]; pg != nil {
		return &pg.rows[i%PageRows]
	}
	return nil
}

// Mut returns row i for writing; the row must not have been dropped with its page.
func (p *Table[T]) Mut(i uint64) *T { return &p.writable(i / PageRows).rows[i%PageRows] }

func (p *Table[T]) writable(k uint64) *page[T] {
	pg := p.pages[k]
	if pg.cut != p.cuts {
		rows := make([]T, len(pg.rows), cap(pg.rows))
		copy(rows, pg.rows)
		pg = &page[T]{rows: rows, live: pg.live, cut: p.cuts}
		p.pages[k] = pg
	}
	return pg
}

// Push appends a row and returns its position.
func (p *Table[T]) Push(row T) uint64 {
	i := p.n
	if i%PageRows == 0 {
		p.pages = append(p.pages, p.newPage())
	}
	pg := p.writable(i / PageRows)
	pg.rows = append(pg.rows, row)
	pg.live++
	p.n++
	return i
}

// Set writes any row of a sparse table, and allocates only that row's page. A table uses either Set
// or Push.
func (p *Table[T]) Set(i uint64, row T) {
	for p.n <= i {
		p.pages = append(p.pages, nil)
		p.n += PageRows
	}
	if k := i / PageRows; p.pages[k] == nil {
		p.pages[k] = &page[T]{rows: make([]T, PageRows), cut: p.cuts}
	}
	*p.Mut(i) = row
}

// Drop clears row i, and frees a full page once all its rows are dropped.
func (p *Table[T]) Drop(i uint64) {
	pg := p.writable(i / PageRows)
	var zero T
	pg.rows[i%PageRows] = zero
	pg.live--
	if pg.live == 0 && (i/PageRows+1)*PageRows <= p.n {
		p.pages[i/PageRows] = nil
	}
}

// Cut returns a read-only view that later writes do not change.
func (p *Table[T]) Cut() Table[T] {
	view := Table[T]{pages: slices.Clone(p.pages), n: p.n}
	p.cuts++
	return view
}

// All visits the rows in order. Dropped rows are skipped or zero.
func (p *Table[T]) All() iter.Seq2[uint64, *T] {
	return func(yield func(uint64, *T) bool) {
		for k, pg := range p.pages {
			if pg == nil {
				continue
			}
			first := uint64(k) * PageRows
			for i := range pg.rows {
				if !yield(first+uint64(i), &pg.rows[i]) {
					return
				}
			}
		}
	}
}

// Pages visits the rows of each page that is in memory, for a caller that works in batches.
func (p *Table[T]) Pages() iter.Seq[[]T] {
	return func(yield func([]T) bool) {
		for _, pg := range p.pages {
			if pg != nil && !yield(pg.rows) {
				return
			}
		}
	}
}

// Extend appends dropped rows until the table has n rows. Only a restore uses it.
func (p *Table[T]) Extend(n uint64) {
	for p.n < n {
		k := p.n / PageRows
		gap := min(n, (k+1)*PageRows) - p.n
		if gap == PageRows {
			p.pages = append(p.pages, nil)
		} else {
			if p.n%PageRows == 0 {
				p.pages = append(p.pages, p.newPage())
			}
			p.pages[k].rows = append(p.pages[k].rows, make([]T, gap)...)
		}
		p.n += gap
	}
}
