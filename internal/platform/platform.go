// Package platform hides the differences between Linux, macOS and Windows that several packages
// meet: error numbers, permission bits and the use of resources. Package vfs does the same for
// files, and docs/operating/install.md lists the differences that remain.
package platform

import (
	"errors"
	"io/fs"
	"runtime"
	"slices"
	"syscall"
)

// Is is errors.Is for a Unix error number. Go defines these numbers on Windows too, but Windows
// returns others, so errors.Is would compile and never match.
func Is(err error, errno syscall.Errno) bool {
	matches := func(e syscall.Errno) bool { return errors.Is(err, e) }
	return matches(errno) || slices.ContainsFunc(nativeErrors[errno], matches)
}

// HasModes is false on Windows, where access control lists protect files and the permission bits
// are the same for all users.
const HasModes = runtime.GOOS != "windows"

// Exposed reports whether mode lets the group write, or gives other users any access.
func Exposed(mode fs.FileMode) bool { return HasModes && mode&0o027 != 0 }
