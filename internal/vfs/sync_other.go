//go:build !linux

package vfs

import "errors"

// Sync is that of os.File: F_FULLFSYNC on macOS, and FlushFileBuffers on Windows.

func (osFile) Allocate(int64) error { return errors.ErrUnsupported }
