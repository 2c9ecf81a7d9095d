package storage

import (
	"context"
	"database/sql"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"holdfast/stock"
)

// sqlSink is a SQLite file or a database on a server. Each session has its own connection, so the
// failure of one shard does not affect the others.
type sqlSink struct {
	cfg *Config
	// Exactly one of file and server is set.
	file   *sqliteFile
	server connector
	// owned is set once the tables have belonged to this cluster. That uses up Config.AdoptSink, so
	// that two running clusters that name each other do not take the tables in turn.
	owned atomic.Bool
	// hook lets tests fail or suspend a transaction between two steps.
	hook func(step, *sqlSession) error
}

func newSQLSink(c *Config) (s *sqlSink, err error) {
	s = &sqlSink{cfg: c, hook: func(step, *sqlSession) error { return nil }}
	switch {
	case c.ClusterID == "":
		err = fmt.Errorf("%w: ClusterID is missing", ErrConfig)
	case SharedSink(c.Sink):
		s.server, err = parseServer(c.Sink, c.Secrets)
	default:
		s.file, err = newSQLiteFile(c.Path)
	}
	return s, err
}

func (k *sqlSink) Name() string { return SinkName(k.cfg.Sink) }

func (k *sqlSink) Connect(ctx context.Context, shard uint32) (Session, uint64, error) {
	s, err := k.open(ctx, shard, func(s *sqlSession, ctx context.Context) error {
		return s.db.setUp(ctx, k.cfg, func() error { return s.claim(ctx) })
	})
	if err != nil {
		return nil, 0, err
	}
	k.owned.Store(true)
	return s, s.resumeIndex(), nil
}

// adoptable returns the cluster whose tables this cluster may take over, or "".
func (k *sqlSink) adoptable() string {
	if k.owned.Load() {
		return ""
	}
	return k.cfg.AdoptSink
}

func (k *sqlSink) Verify(ctx context.Context) error {
	// Another shard may adopt the tables while the snapshot still shows their previous owner.
	adoptable := k.adoptable()
	s, err := k.open(ctx, 0, func(s *sqlSession, ctx context.Context) error {
		if err := s.db.beginSnapshot(ctx); err != nil {
			return err
		}
		schema, err := s.db.schemaVersion(ctx)
		if err == nil && schema > 0 {
			_, err = s.clusterToAdopt(ctx, adoptable)
		}
		return err
	})
	if err != nil {
		return err
	}
	return s.Close()
}

// open connects to the database and runs init on the new session.
func (k *sqlSink) open(ctx context.Context, shard uint32, init func(*sqlSession, context.Context) error) (*sqlSession, error) {
	s := &sqlSession{sink: k, cfg: k.cfg, shard: shard}
	var err error
	if k.file != nil {
		s.file, err = k.file.connect(ctx, readWrite, k.cfg.lockTimeout)
		s.db = s.file
	} else {
		s.db, err = k.server(ctx, fmt.Sprintf("holdfast shard %d", shard))
	}
	if err != nil {
		return nil, err
	}
	ctx, cancel := s.withTimeout(ctx, k.cfg.statementTimeout)
	defer cancel()
	if err := init(s, ctx); err != nil {
		_ = s.Close() // err is the cause
		return nil, s.db.wrap("open", withCause(ctx, err))
	}
	return s, nil
}

// sqlSession implements Session for all dialects.
type sqlSession struct {
	sink  *sqlSink
	cfg   *Config
	shard uint32
	db    dialect
	file  *sqliteConn // the same as db for SQLite, otherwise nil

	cursor    version // as of this session's last transaction
	newCursor bool    // this session created the cursor row
	missing   Span    // from the seed table
}

// withTimeout bounds an operation that uses the network. A slow local disk needs no timeout.
func (s *sqlSession) withTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	if s.file != nil {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, d)
}

func (s *sqlSession) epochStart() version { return versionOf(s.cfg.Epoch, 0) }

// resumeIndex returns 0 for a cursor of an earlier epoch, whose log indexes may have been reused.
func (s *sqlSession) resumeIndex() uint64 { return max(s.cursor, s.epochStart()).index() }

// claim ensures that the tables belong to this cluster, and reads or creates the shard's cursor.
func (s *sqlSession) claim(ctx context.Context) (err error) {
	if err := s.adopt(ctx); err != nil {
		return err
	}
	s.cursor, err = s.readCursor(ctx)
	switch {
	case errors.Is(err, errNoCursor):
		s.cursor = s.epochStart()
		s.newCursor = true
		const insert = "insert into {schema}.cursor (shard, log_index, term, cluster_id) values ($1, $2, 0, $3)"
		err = s.db.exec(ctx, insert, s.shard, s.cursor, s.cfg.ClusterID)
	case err != nil:
	case s.cursor.epoch() > s.cfg.Epoch:
		err = fmt.Errorf("%w: epoch %d wrote it, this is epoch %d", ErrOtherCluster, s.cursor.epoch(), s.cfg.Epoch)
	case s.cursor.epoch() < s.cfg.Epoch: // terms of different epochs are not comparable
		const resetTerm = "update {schema}.cursor set term = 0 where shard = $1 and log_index < $2"
		err = s.db.exec(ctx, resetTerm, s.shard, s.epochStart())
	}
	if err != nil || s.file == nil {
		return err
	}
	seed, err := s.readSeedState(ctx)
	s.missing = seed.missing
	return err
}

var errNoCursor = fmt.Errorf("%w: this cluster has no cursor for the shard", ErrSinkGone)

func (s *sqlSession) readCursor(ctx context.Context) (v version, err error) {
	const query = "select log_index from {schema}.cursor where shard = $1 and cluster_id = $2"
	err = s.db.queryRow(ctx, query, s.shard, s.cfg.ClusterID).Scan(&v)
	if errors.Is(err, sql.ErrNoRows) {
		return 0, errNoCursor
	}
	return v, err
}

// otherCluster returns the id of another cluster that wrote the tables, or "".
func otherCluster(ctx context.Context, db dialect, self string) (id string, err error) {
	const query = "select coalesce(min(cluster_id), '') from {schema}.cursor where cluster_id <> $1"
	err = db.queryRow(ctx, query, self).Scan(&id)
	return id, err
}

// clusterToAdopt is otherCluster, but fails for any cluster other than adoptable.
func (s *sqlSession) clusterToAdopt(ctx context.Context, adoptable string) (string, error) {
	id, err := otherCluster(ctx, s.db, s.cfg.ClusterID)
	if id != "" && id != adoptable {
		err = fmt.Errorf("%w: it was written by %s, this is %s: use another database; or, if that cluster "+
			"has stopped permanently, start with --adopt-sink %[2]s", ErrOtherCluster, id, s.cfg.ClusterID)
	}
	return id, err
}

// adopt takes over the rows of other clusters. An ancestor's rows keep their versions.
func (s *sqlSession) adopt(ctx context.Context) error {
	for {
		other, err := s.clusterToAdopt(ctx, s.sink.adoptable())
		if err != nil || other == "" {
			return err
		}
		if err := s.takeOver(ctx, other); err != nil {
			return fmt.Errorf("adopt: %w", err)
		}
	}
}

func (s *sqlSession) takeOver(ctx context.Context, other string) error {
	if slices.Contains(s.cfg.Ancestors, other) {
		return s.db.exec(ctx, "update {schema}.cursor set cluster_id = $1 where cluster_id = $2", s.cfg.ClusterID, other)
	}
	if len(s.cfg.Ancestors) == 0 {
		return s.resetVersions(ctx)
	}
	// Another restore has left its epoch in a cursor, or at least the orders of a common ancestor.
	query := fmt.Sprintf("select exists (select 1 from {schema}.cursor where log_index > %d) "+
		"or exists (select 1 from {schema}.orders where %s)", int64(maxIndex), s.issuedInLineage("id"))
	var related bool
	if err := s.db.queryRow(ctx, query).Scan(&related); err != nil {
		return err
	}
	if related {
		return s.supersedeRestore(ctx)
	}
	return s.resetVersions(ctx)
}

// issuedInLineage returns the SQL condition that this cluster or an ancestor issued an order ID.
func (s *sqlSession) issuedInLineage(column string) string {
	var issuers []string
	for _, id := range append([]string{s.cfg.ClusterID}, s.cfg.Ancestors...) {
		var cluster [16]byte
		decoded, _ := hex.DecodeString(id) // the node has validated it
		copy(cluster[:], decoded)
		issuers = append(issuers, "'"+stock.IssuerOf(cluster).String()+"'")
	}
	return fmt.Sprintf("substr(%s, %d, %d) in (%s)",
		column, stock.IDPrefixChars+1, stock.IssuerChars, strings.Join(issuers, ", "))
}

// supersedeRestore takes over from another restore, which may have used this cluster's epoch. Its
// rows move to epoch 0, so this cluster overwrites them. They get the highest index, so markLost
// marks the remaining rows. An ancestor's order and a deleted SKU keep their index, because they
// may have left memory before the backup. The cursors come first, as in resetVersions.
func (s *sqlSession) supersedeRestore(ctx context.Context) error {
	cursors := fmt.Sprintf("update {schema}.cursor set cluster_id = $1, log_index = log_index & %d, term = 0", int64(maxIndex))
	if err := s.db.exec(ctx, cursors, s.cfg.ClusterID); err != nil {
		return err
	}
	const script = `update {schema}.orders set version = %[1]d where version > 0 and not %[3]s;
		update {schema}.orders set version = version & %[1]d where version >= %[2]d;
		update {schema}.stored_lines set version = version & %[1]d where version >= %[2]d;
		update {schema}.variants set version = 0;
		update {schema}.refunds set version = %[1]d where version >= %[2]d or version > 0 and not %[4]s;
		update {schema}.skus set version = %[1]d where version > 0 and deleted_at is null;
		update {schema}.skus set version = version & %[1]d where version >= %[2]d`
	return s.db.exec(ctx, fmt.Sprintf(script,
		int64(maxIndex), s.epochStart(), s.issuedInLineage("id"), s.issuedInLineage("order_id")))
}

// resetVersions lets this cluster overwrite the rows of an unrelated cluster. It updates the
// cursors first, which waits for that cluster's open transactions and fences its later ones.
func (s *sqlSession) resetVersions(ctx context.Context) error {
	const resetCursors = "update {schema}.cursor set cluster_id = $1, log_index = $2, term = 0"
	if err := s.db.exec(ctx, resetCursors, s.cfg.ClusterID, s.epochStart()); err != nil {
		return err
	}
	script := "update {schema}.orders set version = 0; update {schema}.skus set version = 0; " +
		"update {schema}.refunds set version = 0; update {schema}.stored_lines set version = 0; " +
		"delete from {schema}.variants"
	if s.file != nil {
		script += "; delete from seed"
	}
	return s.db.exec(ctx, script)
}

// step names the points of a transaction at which sqlSink.hook runs.
type step int

const (
	stepBegun step = iota
	stepLocked
	stepHalfway
	stepOrders
	stepSKUs
	stepCursor
	stepCommitted
)

// fullScanFactor extends the timeout of a transaction that scans all orders, after a restore or an
// erasure. That scan grows with the table, not with the batch.
const fullScanFactor = 100

// Write locks the cursor, upserts the rows, moves the cursor and commits. Rows and cursor share the
// transaction, so a crash cannot separate them (R26).
func (s *sqlSession) Write(ctx context.Context, b Batch) error {
	timeout := s.cfg.statementTimeout
	if b.lostAfter > 0 || len(b.Erasures) > 0 {
		timeout *= fullScanFactor
	}
	ctx, cancel := s.withTimeout(ctx, timeout)
	defer cancel()
	to := versionOf(s.cfg.Epoch, b.UpTo)
	err := s.db.transaction(ctx, func() error {
		if err := s.lockCursor(ctx, &b); err != nil {
			return err
		}
		if err := s.writeRows(ctx, &b); err != nil {
			return err
		}
		if err := s.db.exec(ctx, "update {schema}.cursor set log_index = $1 where shard = $2", to, s.shard); err != nil {
			return fmt.Errorf("move cursor: %w", err)
		}
		return s.sink.hook(stepCursor, s)
	})
	if err != nil {
		return s.db.wrap("write", withCause(ctx, err))
	}
	s.cursor = to
	return s.sink.hook(stepCommitted, s)
}

// lockCursor fences older terms, and checks that the batch continues exactly at the cursor.
func (s *sqlSession) lockCursor(ctx context.Context, b *Batch) error {
	if err := s.sink.hook(stepBegun, s); err != nil {
		return err
	}
	at, err := s.db.claimTerm(ctx, b.Term, s.shard, s.cfg.ClusterID)
	switch {
	case errors.Is(err, sql.ErrNoRows):
		return fmt.Errorf("%w: this node is in term %d", ErrStaleTerm, b.Term)
	case err != nil:
		return fmt.Errorf("lock cursor: %w", err)
	case at != s.cursor || s.resumeIndex() != b.Since:
		return fmt.Errorf("%w: at %d, expected %d", ErrCursorMoved, at.index(), b.Since)
	}
	return s.sink.hook(stepLocked, s)
}

func (s *sqlSession) writeRows(ctx context.Context, b *Batch) error {
	buf := make(row, 0, len(orderTable.columns))
	positions := keyOrder(b.Orders)
	order := func(i int) (_ []any, err error) {
		if i == len(b.Orders)/2 {
			err = s.sink.hook(stepHalfway, s)
		}
		return orderRow(buf, s.cfg.Epoch, &b.Orders[positions[i]]), err
	}
	if err := s.db.upsert(ctx, orderTable, len(b.Orders), order); err != nil {
		return fmt.Errorf("orders: %w", err)
	}
	if err := s.writeLines(ctx, b.Orders, positions); err != nil {
		return fmt.Errorf("stored_lines: %w", err)
	}
	if err := errors.Join(s.sink.hook(stepOrders, s), b.checkLeader()); err != nil {
		return err
	}
	skus := sortedByName(b.SKUs)
	sku := func(i int) ([]any, error) { return skuRow(buf, s.cfg.Epoch, skus[i]), nil }
	if err := s.db.upsert(ctx, skuTable, len(skus), sku); err != nil {
		return fmt.Errorf("skus: %w", err)
	}
	if err := s.writeVariants(ctx, &b.Changes); err != nil {
		return fmt.Errorf("variants: %w", err)
	}
	refund := func(i int) ([]any, error) { return refundRow(buf, s.cfg.Epoch, &b.Refunds[i]), nil }
	if err := s.db.upsert(ctx, refundTable, len(b.Refunds), refund); err != nil {
		return fmt.Errorf("refunds: %w", err)
	}
	if err := s.erase(ctx, b.Erasures, b.partitions); err != nil {
		return fmt.Errorf("erase users: %w", err)
	}
	if b.lostAfter > 0 {
		if err := s.markLost(ctx, b.lostAfter, b.partitions); err != nil {
			return fmt.Errorf("mark lost rows: %w", err)
		}
	}
	return errors.Join(s.sink.hook(stepSKUs, s), b.checkLeader())
}

// allowFullScan extends the server's timeout for the rest of the transaction.
func (s *sqlSession) allowFullScan(ctx context.Context) error {
	return s.db.extendTimeout(ctx, fullScanFactor*s.cfg.statementTimeout)
}

// inPartitions returns the SQL condition that an order ID belongs to one of the partitions.
func inPartitions(column string, partitions []stock.Partition) string {
	owned := []string{"''"} // a SQL list must not be empty
	for _, p := range partitions {
		owned = append(owned, "'"+p.IDPrefix()+"'")
	}
	return fmt.Sprintf("substr(%s, 1, %d) in (%s)", column, stock.IDPrefixChars, strings.Join(owned, ", "))
}

// lostInRestore replaces the state of an order, the reason of a refund or the mode of a SKU that
// the backup lacks.
const lostInRestore = "lost_in_restore"

// markLost marks the shard's rows that an earlier epoch wrote after the backup's last index. It
// runs once the restored state is flushed, so restored rows already carry the current epoch.
func (s *sqlSession) markLost(ctx context.Context, after uint64, partitions []stock.Partition) error {
	if err := s.allowFullScan(ctx); err != nil {
		return err
	}
	lost := fmt.Sprintf("version < %d and (version & %d) > %d", s.epochStart(), int64(maxIndex), after)
	for _, t := range []struct{ name, marked, id string }{{"orders", "state", "id"}, {"refunds", "reason", "order_id"}} {
		mark := fmt.Sprintf("update {schema}.%s set %s = $1 where %s and %s", t.name, t.marked, lost, inPartitions(t.id, partitions))
		if err := s.db.exec(ctx, mark, lostInRestore); err != nil {
			return err
		}
	}
	if err := s.deleteLostVariants(ctx, partitions); err != nil {
		return err
	}
	return s.forEachSKU(ctx, partitions, "select sku from {schema}.skus where "+lost,
		"update {schema}.skus set mode = '"+lostInRestore+"' where sku = $1")
}

func (s *sqlSession) Check(ctx context.Context) error {
	if s.file != nil {
		return s.file.checkFiles()
	}
	ctx, cancel := s.withTimeout(ctx, s.cfg.statementTimeout)
	defer cancel()
	err := s.db.transaction(ctx, func() error {
		at, err := s.readCursor(ctx)
		if err == nil && at != s.cursor {
			return fmt.Errorf("%w: at %d, expected %d", ErrCursorMoved, at.index(), s.cursor.index())
		}
		return err
	})
	return s.db.wrap("check", withCause(ctx, err))
}

func (s *sqlSession) Close() error { return s.db.Close() }
