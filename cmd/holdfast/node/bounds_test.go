package node

import (
	"math"
	"testing"
	"time"

	"holdfast/api"
	"holdfast/internal/share"
)

func TestDerivedBounds(t *testing.T) {
	for name, c := range map[string]struct {
		flags                    Config
		parked, forwarded, carts int
		bytes                    int64
	}{
		"defaults":       {DefaultConfig(), 65536, 65536, 8192, 64 << 20},
		"enough memory":  {Config{MemoryLimit: 512 << 20}, 65536, 65536, 8192, 64 << 20},
		"little memory":  {Config{MemoryLimit: 256 << 20}, 65536, 65536, 8192, 32 << 20},
		"more requests":  {Config{MaxPending: 131072}, 131072, 131072, 16384, 128 << 20},
		"lowest values":  {Config{MaxPending: 1, MemoryLimit: 1}, 1, 16384, 2048, 16 << 20},
		"highest values": {Config{MaxPending: highestMaxPending, MemoryLimit: math.MaxInt64}, 1 << 24, 1 << 24, 1 << 21, 16 << 30},
	} {
		want := Bounds{
			MaxParked: c.parked, MaxForwarded: c.forwarded, MaxLeaderless: c.forwarded,
			MaxCarts: c.carts, MaxForwardedBytes: c.bytes,
			MaxBodyBytes: 64 << 10, MaxBatchBytes: 12 << 20, MaxBatchWait: time.Second,
			MaxAdminConns: 256, MaxFeedWaits: 64, ApplyBacklog: 64, FlushBacklog: 1_000_000,
		}
		got := c.flags.withDefaults().Bounds
		if got != want {
			t.Errorf("%s: got %+v, want %+v", name, got, want)
		}
		ordersFit := share.Allows("shop", 0, int64(got.MaxForwarded), api.DefaultMaxBatchItems)
		bytesFit := share.Allows("shop", 0, got.MaxForwardedBytes, got.MaxBatchBytes)
		if !ordersFit || !bytesFit {
			t.Errorf("%s: one caller cannot forward the largest batch", name)
		}
	}
}
