//go:build !linux

package node

import (
	"net"
	"runtime"
	"time"

	"holdfast/internal/platform"
)

// These functions have an effect on Linux only; see sys_linux.go.

func pauseAccept(net.Listener) error    { return nil }
func resumeAccept(net.Listener) error   { return nil }
func refuseNewConns(net.Listener) error { return nil }
func hasBacklog(net.Listener) bool      { return false }
func dataLimit() int64                  { return 0 }

// cpuLimits has only the usage of this process. Other processes on the machine do not count.
func cpuLimits() func() []usage {
	started := time.Now()
	return func() []usage {
		return []usage{{platform.CPUTime().Seconds() / float64(runtime.GOMAXPROCS(0)), time.Since(started).Seconds()}}
	}
}
