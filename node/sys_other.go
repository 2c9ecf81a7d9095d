//go:build !linux

package node

import (
	"math"
	"net"
	"runtime/metrics"
	"time"
)

// These functions have an effect on Linux only; see sys_linux.go.

func pauseAccept(net.Listener) error    { return nil }
func resumeAccept(net.Listener) error   { return nil }
func refuseNewConns(net.Listener) error { return nil }
func hasBacklog(net.Listener) bool      { return false }
func freeBytes(string) uint64           { return math.MaxUint64 }
func dataLimit() int64                  { return 0 }
func openFileLimit() int64              { return 0 }
func cpuTime() time.Duration            { return 0 }

// cpuLimits has only the Go runtime's estimate for this process, which moves at each garbage
// collection. Other processes on the machine do not count.
func cpuLimits() func() []usage {
	return func() []usage {
		samples := []metrics.Sample{{Name: "/cpu/classes/total:cpu-seconds"}, {Name: "/cpu/classes/idle:cpu-seconds"}}
		metrics.Read(samples)
		total, idle := samples[0].Value.Float64(), samples[1].Value.Float64()
		return []usage{{total - idle, total}}
	}
}
