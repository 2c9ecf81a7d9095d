// Package feedtest lets a feed use the file system of the log's crash tests.
package feedtest

import (
	"holdfast/feed"
	"holdfast/wal"
)

// FS adapts a wal.FS to feed.FS.
type FS struct{ wal.FS }

// Open implements feed.FS.
func (f FS) Open(name string) (feed.File, error) { return f.FS.Open(name, wal.ReadOnly) }

// Create implements feed.FS.
func (f FS) Create(name string) (feed.File, error) { return f.FS.Open(name, wal.Create) }
