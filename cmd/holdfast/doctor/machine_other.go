//go:build !linux

package doctor

import (
	"math"
	"os"

	"github.com/KimMachineGun/automemlimit/memlimit"

	"holdfast/internal/platform"
)

func readSystem(dir string) system {
	memory, _ := memlimit.FromSystem()
	s := system{memory: int64(memory), openFiles: platform.OpenFileLimit(), clockUnknown: true}
	if free := platform.FreeBytes(dir); free <= math.MaxInt64 {
		s.fileSystem = fileSystemOf(dir)
		s.freeBytes = int64(free)
	}
	return s
}

func anonymousFile(dir string) (*os.File, error) { return unlinkedFile(dir) }
func fdatasync(file *os.File) error              { return file.Sync() }
