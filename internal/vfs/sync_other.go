//go:build !linux

package vfs

import "errors"

func (osFile) Allocate(int64) error { return errors.ErrUnsupported }
