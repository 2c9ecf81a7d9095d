package feed_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/wal/waltest"
)

// One writer stalls in a write or a deletion. The other writer must not use the same room.
func TestConcurrentWritersKeepTheSizeLimit(t *testing.T) {
	for name, kind := range map[string]waltest.OpKind{"write": waltest.OpWrite, "deletion": waltest.OpRemove} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				disk := waltest.NewFS()
				cfg := config(disk)
				cfg.Bytes, cfg.Shards = 32<<10, 2
				f := open(t, cfg, newHistory(t, 200, 5))
				other, err := f.Writer(2)
				must(t, err)
				var stall atomic.Bool
				disk.SetHook(func(op waltest.Op) error {
					if op.Kind == kind && stall.Swap(false) {
						<-time.After(2500 * time.Millisecond)
					}
					return nil
				})
				for _, e := range f.log {
					stall.Store(true)
					f.writer.Append(e.at, e.data)
					for range 3 {
						advance(time.Second)
						if diskBytes(disk) > 32<<10 {
							t.Fatalf("entry %d: the files have %d bytes", e.at.Index, diskBytes(disk))
						}
						other.Append(e.at, e.data)
					}
				}
			})
		})
	}
}

// The alert HoldfastFeedReaderBehind compares a reader's lag with half of this metric.
func TestRetentionFollowsTheTighterLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := config(waltest.NewFS())
		cfg.Bytes, cfg.Shards = 32<<10, 1
		f := open(t, cfg, newHistory(t, 100, 5))
		expect := func(want time.Duration) {
			t.Helper()
			if got := f.metric("retention_seconds", ""); got < want.Seconds()-1 || got > want.Seconds() {
				t.Errorf("%v s with %v bytes, want %v", got, f.metric("bytes", ""), want)
			}
		}
		f.write(0, 20)
		expect(cfg.Age)
		f.write(20, 100) // The log time of all entries is that of the start.
		expect(2 * 2 * time.Second)
		advance(40 * time.Minute)
		expect(cfg.Age)
	})
}
