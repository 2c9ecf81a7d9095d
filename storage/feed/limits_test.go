package feed_test

import (
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/internal/vfs"
	"holdfast/internal/vfs/vfstest"
	"holdfast/storage/feed"
)

// One writer stalls in a write or a deletion. The other writer must not use the same room.
func TestConcurrentWritersKeepTheSizeLimit(t *testing.T) {
	for name, kind := range map[string]vfstest.OpKind{"write": vfstest.OpWrite, "deletion": vfstest.OpRemove} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				disk := vfstest.NewFS()
				cfg := config(disk)
				cfg.Bytes, cfg.Shards = 32<<10, 2
				f := open(t, cfg, newHistory(t, 200, 5))
				other, err := f.Writer(2)
				must(t, err)
				var stall atomic.Bool
				disk.SetHook(func(op vfstest.Op) error {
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
		cfg := config(vfstest.NewFS())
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

// Something else with the name of a segment must not prevent the node from starting.
func TestOpenIgnoresWhatIsNotARegularFile(t *testing.T) {
	cfg := config(nil)
	cfg.FS, cfg.Dir = vfs.OS{}, t.TempDir()
	if err := os.Mkdir(filepath.Join(cfg.Dir, "1-0.v1"), 0o750); err != nil {
		t.Fatal(err)
	}
	store, err := feed.Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	store.Close()
}
