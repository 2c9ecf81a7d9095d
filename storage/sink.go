package storage

import (
	"context"
	"errors"
	"fmt"

	"holdfast/stock"
)

// Errors of Open.
var (
	ErrConfig       = errors.New("storage: invalid configuration")
	ErrUnknownSink  = errors.New("storage: unknown sink")
	ErrForeignFile  = errors.New("storage: not a Holdfast database")
	ErrNewerSchema  = errors.New("storage: the sink has a newer schema than this build supports")
	ErrOldSchema    = errors.New("storage: a development build wrote this database: use that build, or an empty database")
	ErrOtherCluster = errors.New("storage: the sink belongs to another cluster")
)

// Errors in Status.Err. The flusher retries after each of them.
var (
	ErrStaleTerm   = errors.New("storage: a later term flushes this shard")
	ErrTermOver    = errors.New("storage: this node no longer leads the shard")
	ErrCursorMoved = errors.New("storage: the sink's cursor moved")
	ErrSinkGone    = errors.New("storage: the sink's file or tables are gone")
	ErrOpenReader  = errors.New("storage: another program keeps a read transaction open")
	ErrBacklog     = errors.New("storage: flush backlog exceeds its limit")
)

// Errors of the Flusher's methods.
var (
	ErrShardExists    = errors.New("storage: shard already added")
	ErrNoShard        = errors.New("storage: this node does not flush the shard")
	ErrBadPage        = errors.New("storage: invalid page of rows")
	ErrPeerIncomplete = errors.New("storage: the peer does not have the missing rows")
	ErrNotLocal       = errors.New("storage: the sink is not a local file")
	ErrClosed         = errors.New("storage: closed")
	ErrNotFlushed     = errors.New("storage: closed before everything was flushed")
)

// permanent reports whether err needs a decision by the operator.
func permanent(err error) bool {
	return errors.Is(err, ErrForeignFile) || errors.Is(err, ErrNewerSchema) || errors.Is(err, ErrOldSchema) ||
		errors.Is(err, ErrOtherCluster)
}

// Source provides the changes of one shard.
type Source interface {
	// Changes returns about limit rows that changed after the log index since. They are complete up
	// to UpTo, and UpTo >= since. With limit 0 it returns only UpTo.
	Changes(ctx context.Context, since uint64, limit int) (stock.Changes, error)
	// Progress must be cheap, and must not wait. It is called concurrently with the other methods.
	Progress() stock.Progress
	// Flushed reports that all changes up to index are durable in the sink.
	Flushed(index uint64)
	// Evicted returns an index at or below which every row and erasure that has left memory last
	// changed (R27). It is at most the flush mark.
	Evicted(ctx context.Context) (uint64, error)
	// History returns such an index and the log index as of the end of log replay. During replay
	// known is false, and flushing waits.
	History(ctx context.Context) (mark, index uint64, known bool, err error)
}

// Sink is a database for the rows of several shards. It must be safe for concurrent use.
type Sink interface {
	// Name identifies the kind of sink in the API and in metrics.
	Name() string
	// Connect opens a session and reads the shard's cursor from the database.
	Connect(ctx context.Context, shard uint32) (s Session, index uint64, err error)
	// Verify makes the ownership and schema checks of Connect without writing.
	Verify(ctx context.Context) error
}

// Session is one shard's connection to a sink. After an error the flusher reconnects, because only
// the stored cursor shows whether a failed commit took effect.
type Session interface {
	// Write stores the rows and the cursor atomically and durably. It returns ErrStaleTerm if a
	// later term wrote the cursor, and ErrCursorMoved if the cursor is not at b.Since. It must not
	// retain the slices of b.
	Write(ctx context.Context, b Batch) error
	// Check detects a deleted or replaced database while the shard is idle.
	Check(ctx context.Context) error
	Close() error
}

// Batch is the content of one transaction. It moves the cursor from Since to UpTo.
type Batch struct {
	Term  uint64
	Since uint64
	stock.Changes
	// StillLeader, if set, lets Write abort early with ErrTermOver. It only saves work: the term in
	// the cursor row is the actual guard.
	StillLeader func() bool

	// lostAfter is ShardConfig.Restored in the batch that passes this index, else 0. See markLost.
	lostAfter  uint64
	partitions []stock.Partition
}

func (b *Batch) checkLeader() error {
	if b.StillLeader == nil || b.StillLeader() {
		return nil
	}
	return fmt.Errorf("%w: term %d has ended", ErrTermOver, b.Term)
}

func newSink(c *Config) (Sink, error) {
	switch {
	case c.Database != nil:
		return c.Database, nil
	case c.Sink == "none":
		return discardSink{}, nil
	case c.Sink == "sqlite" || SharedSink(c.Sink):
		return newSQLSink(c)
	}
	return nil, CheckSink(c.Sink)
}

// CheckSink validates a value of Config.Sink without connecting.
func CheckSink(sink string) error {
	switch {
	case sink == "sqlite", sink == "none":
		return nil
	case SharedSink(sink):
		_, err := parseServer(sink, nil)
		return err
	}
	return fmt.Errorf("%w: use sqlite, none, postgres://USER@HOST:PORT/DATABASE or mysql://USER@HOST:PORT/DATABASE", ErrUnknownSink)
}

// SharedSink reports whether all nodes use the same database. Only leaders write to a shared sink.
func SharedSink(sink string) bool { return isPostgres(sink) || isMySQL(sink) }

// SinkName returns the kind of a valid Config.Sink: sqlite, none, postgres or mysql.
func SinkName(sink string) string {
	switch {
	case isPostgres(sink):
		return "postgres"
	case isMySQL(sink):
		return "mysql"
	}
	return sink
}

// discardSink stores nothing. Its cursor still advances, so settled orders can be evicted.
type discardSink struct{}

func (discardSink) Name() string                                               { return "none" }
func (d discardSink) Connect(context.Context, uint32) (Session, uint64, error) { return d, 0, nil }
func (discardSink) Verify(context.Context) error                               { return nil }
func (discardSink) Write(context.Context, Batch) error                         { return nil }
func (discardSink) Check(context.Context) error                                { return nil }
func (discardSink) Close() error                                               { return nil }
