//go:build !linux

package node

import (
	"math"
	"net"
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
