package storage

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"holdfast/stock"
)

// Seeding copies evicted rows, which the log cannot provide, from a peer's SQLite file (R27).
// Flushing continues meanwhile. Versions keep a page from overwriting a newer row.

// Seed fetches the rows that Status reports as Missing. fetch calls Rows on a peer, and may use a
// different peer each time. Progress is stored in the file, so the next call resumes after an error
// or a restart. Seed does nothing unless the sink is SQLite.
func (f *Flusher) Seed(
	ctx context.Context, shard uint32, fetch func(ctx context.Context, after string, limit int) (Page, error),
) error {
	if _, local := f.localSink(); !local {
		return nil
	}
	return f.withFile(ctx, shard, func(flusher *shardFlusher, s *sqlSession) error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(flusher.ctx, cancel)()
		for ctx.Err() == nil {
			reported := flusher.currentStatus().Missing
			seed, err := s.readSeedState(ctx)
			err = cmp.Or(err, s.Check(ctx))
			if err != nil {
				return err
			}
			if !seed.missing.Any() {
				flusher.clearMissing(reported)
				return nil
			}
			p, err := fetch(ctx, seed.after, MaxPageRows)
			if err != nil {
				return fmt.Errorf("storage: seed shard %d: %w", shard, err)
			}
			if err := flusher.checkPage(&p, seed); err != nil {
				return err
			}
			if err := s.writePage(ctx, &p, seed); err != nil {
				return err
			}
			f.metrics.seeded.Add(float64(p.Rows()))
		}
		return ctx.Err()
	})
}

// Rows returns up to limit rows of a shard for a peer's Seed. after is "" for the first page, and
// the previous Page.Next otherwise.
func (f *Flusher) Rows(ctx context.Context, shard uint32, after string, limit int) (p Page, err error) {
	err = f.withFile(ctx, shard, func(flusher *shardFlusher, s *sqlSession) error {
		return s.db.wrap("read", s.file.runTransaction(ctx, "begin", func() (err error) {
			p, err = s.readPage(ctx, flusher.Partitions, after, min(max(limit, 1), MaxPageRows))
			return err
		}))
	})
	return p, err
}

func (f *Flusher) localSink() (*sqlSink, bool) {
	sink, ok := f.sink.(*sqlSink)
	return sink, ok && sink.file != nil
}

// withFile calls do with an additional session on the shard's SQLite file. Close waits for it.
func (f *Flusher) withFile(ctx context.Context, shard uint32, do func(*shardFlusher, *sqlSession) error) (err error) {
	sink, local := f.localSink()
	f.mu.Lock()
	flusher := f.findLocked(shard)
	switch {
	case isClosed(f.draining):
		err = ErrClosed
	case flusher == nil || flusher.removed.Load():
		err = fmt.Errorf("%w: %d", ErrNoShard, shard)
	case !local:
		err = fmt.Errorf("%w: %s", ErrNotLocal, f.sink.Name())
	default:
		f.running.Add(1)
		defer f.running.Done()
	}
	f.mu.Unlock()
	if err != nil {
		return err
	}
	s, err := sink.open(ctx, shard, func(s *sqlSession, ctx context.Context) error {
		if schema, err := s.db.schemaVersion(ctx); schema != currentSchema {
			return errors.Join(ErrSinkGone, err)
		}
		return errors.Join(s.file.configure(ctx), s.file.checkFiles())
	})
	if err != nil {
		return err
	}
	return errors.Join(do(flusher, s), s.Close())
}

// clearMissing clears Status.Missing, unless the flush loop has found a new gap meanwhile.
func (f *shardFlusher) clearMissing(seeded Span) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.status.Missing == seeded {
		f.status.Missing = Span{}
	}
}

func (f *shardFlusher) checkPage(p *Page, seed seedState) error {
	switch {
	case p.Shard != f.ID || p.Epoch != f.cfg.Epoch:
		return fmt.Errorf("%w: it belongs to shard %d in epoch %d", ErrBadPage, p.Shard, p.Epoch)
	case p.Next != "" && p.Next <= seed.after:
		return fmt.Errorf("%w: next key %q is not after %q", ErrBadPage, p.Next, seed.after)
	case p.Index < seed.needed().To || p.Missing.overlaps(seed.needed()):
		return fmt.Errorf("%w: shard %d needs %+v; the peer is at index %d and lacks %+v",
			ErrPeerIncomplete, p.Shard, seed.needed(), p.Index, p.Missing)
	}
	return p.check(f.Partitions)
}

// seedState is a shard's row in the seed table. Without a row, nothing is missing.
type seedState struct {
	missing Span
	after   string // Next of the last written page
	// erasedTo is the index of the last erasure that was flushed while rows were missing, or 0.
	erasedTo uint64
}

// needed returns the span that a peer must have. It includes the erasures since the gap, because
// the rows of a peer without them would bring the names back.
func (s seedState) needed() Span { return Span{s.missing.From, max(s.missing.To, s.erasedTo)} }

func (s *sqlSession) readSeedState(ctx context.Context) (seed seedState, err error) {
	const query = "select missing_from, missing_to, next_page, erased_to from seed where shard = $1"
	err = s.db.queryRow(ctx, query, s.shard).Scan(&seed.missing.From, &seed.missing.To, &seed.after, &seed.erasedTo)
	if errors.Is(err, sql.ErrNoRows) {
		return seed, nil
	}
	return seed, err
}

// addMissing extends the missing span. If the span grows, seeding restarts at the first page,
// because the pages written so far may predate the new gap.
func (s *sqlSession) addMissing(ctx context.Context, span Span) error {
	return s.db.wrap("record a gap in", s.db.transaction(ctx, func() error {
		seed, err := s.readSeedState(ctx)
		if err != nil {
			return err
		}
		if seed.missing.Any() {
			span = Span{min(span.From, seed.missing.From), max(span.To, seed.missing.To)}
		}
		s.missing = span
		if span == seed.missing {
			return nil
		}
		const replace = "replace into seed (shard, missing_from, missing_to, next_page, erased_to) values ($1, $2, $3, '', $4)"
		return s.db.exec(ctx, replace, s.shard, span.From, span.To, seed.erasedTo)
	}))
}

// writePage stores a page and the progress, unless the seed state changed during the fetch.
func (s *sqlSession) writePage(ctx context.Context, p *Page, seed seedState) error {
	err := s.db.transaction(ctx, func() error {
		if now, err := s.readSeedState(ctx); err != nil || now != seed {
			return err
		}
		for t, rows := range p.tables {
			if err := s.db.upsert(ctx, t, len(rows), func(i int) ([]any, error) { return rows[i], nil }); err != nil {
				return err
			}
		}
		if err := s.copyErasures(ctx, p.orders); err != nil {
			return err
		}
		if p.Next == "" {
			if err := s.deleteStaleVariants(ctx); err != nil {
				return err
			}
			return s.db.exec(ctx, "delete from seed where shard = $1", s.shard)
		}
		return s.db.exec(ctx, "update seed set next_page = $1 where shard = $2", p.Next, s.shard)
	})
	return s.db.wrap("seed", err)
}

// Page.Next is one of these prefixes, followed by the primary key of the last row read. The
// tables are read in this order, so that no order arrives before its lines.
const (
	lineKey   = "l"
	orderKey  = "o"
	refundKey = "r"
	skuKey    = "s"
)

func (s *sqlSession) readPage(ctx context.Context, partitions []stock.Partition, after string, limit int) (Page, error) {
	cursor, err := s.readCursor(ctx)
	if err != nil || cursor.epoch() != s.cfg.Epoch {
		return Page{}, cmp.Or(err, errNoCursor)
	}
	seed, err := s.readSeedState(ctx)
	if err != nil {
		return Page{}, err
	}
	p := Page{Shard: s.shard, Epoch: s.cfg.Epoch, Index: cursor.index(), Missing: seed.missing}
	if key, ok := strings.CutPrefix(after, skuKey); ok {
		err = s.readSKUs(ctx, &p, partitions, key, limit)
	} else if key, ok := strings.CutPrefix(after, refundKey); ok {
		err = s.readRefunds(ctx, &p, partitions, key, limit)
	} else if key, ok := strings.CutPrefix(after, orderKey); ok {
		err = s.readOrders(ctx, &p, partitions, key, limit)
	} else {
		err = s.readLines(ctx, &p, partitions, strings.TrimPrefix(after, lineKey), limit)
	}
	return p, cmp.Or(err, p.check(partitions))
}

// readLines fills the rest of its last page with orders. The number in its key has three digits, so
// that the keys sort as text.
func (s *sqlSession) readLines(ctx context.Context, p *Page, partitions []stock.Partition, after string, limit int) error {
	order, digits, _ := strings.Cut(after, " ")
	number, _ := strconv.Atoi(digits) // 0 for the first page
	for _, r := range idRanges(partitions) {
		if r.to <= order {
			continue
		}
		const where = "(order_id, line_number) > ($1, $2) and order_id < $3 order by order_id, line_number limit $4"
		rows, err := s.selectRows(ctx, lineTable, where, max(order, r.from), number, r.to, limit-len(p.lines))
		if err != nil {
			return err
		}
		p.lines = append(p.lines, rows...)
		if len(p.lines) == limit {
			last := p.lines[limit-1]
			p.Next = fmt.Sprintf("%s%s %03d", lineKey, last[0], last[1])
			return nil
		}
	}
	return s.readOrders(ctx, p, partitions, "", limit-len(p.lines))
}

func (s *sqlSession) readOrders(ctx context.Context, p *Page, partitions []stock.Partition, after string, limit int) error {
	for _, r := range idRanges(partitions) {
		if r.to <= after {
			continue
		}
		// r.from is shorter than any id, so an exclusive bound skips no row.
		const where = "id > $1 and id < $2 order by id limit $3"
		rows, err := s.selectRows(ctx, orderTable, where, max(after, r.from), r.to, limit-len(p.orders))
		if err != nil {
			return err
		}
		p.orders = append(p.orders, rows...)
		if len(p.orders) == limit {
			p.Next = orderKey + p.orders[limit-1].key()
			return nil
		}
	}
	p.Next = refundKey
	return nil
}

// readRefunds scans the refunds of all shards, because they are few. Spaces separate the parts of
// the key. The payment ID comes last, because only it can contain a space.
func (s *sqlSession) readRefunds(ctx context.Context, p *Page, partitions []stock.Partition, after string, limit int) error {
	const where = "(order_id, payment_id, owner) > ($1, $2, $3) order by order_id, payment_id, owner limit $4"
	order, rest, _ := strings.Cut(after, " ")
	owner, payment, _ := strings.Cut(rest, " ")
	rows, err := s.selectRows(ctx, refundTable, where, order, payment, owner, limit)
	p.Next = skuKey
	if len(rows) == limit {
		last := rows[limit-1]
		p.Next = fmt.Sprint(refundKey, last[0], " ", last[2], " ", last[1])
	}
	p.refunds = refundTable.keepOwned(rows, partitions)
	return err
}

// readSKUs scans the SKUs of all shards, because a SKU's partition is a hash of its name.
func (s *sqlSession) readSKUs(ctx context.Context, p *Page, partitions []stock.Partition, after string, limit int) error {
	rows, err := s.selectRows(ctx, skuTable, "sku > $1 order by sku limit $2", after, limit)
	if len(rows) == limit {
		p.Next = skuKey + rows[limit-1].key()
	}
	p.skus = skuTable.keepOwned(rows, partitions)
	return err
}

func (t *table) keepOwned(rows []row, partitions []stock.Partition) []row {
	return slices.DeleteFunc(rows, func(r row) bool {
		partition, ok := t.partition(r)
		return !ok || !slices.Contains(partitions, partition)
	})
}

func (s *sqlSession) selectRows(ctx context.Context, t *table, where string, args ...any) ([]row, error) {
	targets := make([]any, len(t.columns))
	fields := func(r *row) []any {
		*r = make(row, len(targets))
		for i := range targets {
			targets[i] = &(*r)[i]
		}
		return targets
	}
	return collect(scanRows(ctx, s.db, fields, "select "+t.columnList()+" from "+t.name+" where "+where, args...))
}
