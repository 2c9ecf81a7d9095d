//go:build unix

package doctor

import (
	"errors"
	"io/fs"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

func ownedByOther(info fs.FileInfo) bool {
	return int(info.Sys().(*syscall.Stat_t).Uid) != os.Geteuid()
}

func mayWrite(path string) bool {
	return !errors.Is(unix.Access(path, unix.R_OK|unix.W_OK), unix.EACCES)
}
