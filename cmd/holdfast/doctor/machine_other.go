//go:build !linux

package doctor

import (
	"io/fs"
	"os"
)

func readSystem(string) system                   { return system{} }
func anonymousFile(dir string) (*os.File, error) { return unlinkedFile(dir) }
func fdatasync(file *os.File) error              { return file.Sync() }
func ownedByOther(fs.FileInfo) bool              { return false }
func mayWrite(string) bool                       { return true }

// LogInUse is implemented only on Linux.
func LogInUse(string) bool { return false }
