package feed_test

import (
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/internal/testkit/longtest"
	"holdfast/internal/vfs/vfstest"
)

// crash is the disk after a failure, and the index of the newest valid snapshot at that moment.
type crash struct {
	disk     *vfstest.FS
	snapshot uint64
}

const crashEntries = 45

// resume starts like a node after a crash: it restores the snapshot, replays the log and takes
// further snapshots. It calls step before each change of the disk.
func resume(t *testing.T, log history, from crash, step func(snapshot uint64)) *fixture {
	var snapshot atomic.Uint64
	snapshot.Store(from.snapshot)
	from.disk.SetHook(func(op vfstest.Op) error {
		if op.Changes() {
			step(snapshot.Load())
		}
		return nil
	})
	cfg := config(from.disk)
	cfg.Age = 1e4 * time.Hour // Virtual time passes in each run.
	f := open(t, cfg, log)
	f.writer.Skip(from.snapshot)
	for i := from.snapshot; i < crashEntries; i++ {
		f.apply(i, i+1)
		switch index := i + 1; {
		case index%15 == 0, index == 22: // Entries 15, 30 and 45 have no events.
			must(t, f.writer.Sync())
			snapshot.Store(index)
			step(index)
		case index%4 == 0:
			f.write(i, i)
		}
	}
	from.disk.SetHook(nil)
	return f
}

// After a kill or power cut at any step of write, sync, rotation or recovery, the replay of the log
// completes the feed without a gap or a duplicate (R30).
func TestCrashLosesAndRepeatsNoEvent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, rng := newHistory(t, crashEntries, 4), rand.New(rand.NewPCG(1, 2))
		run := func(from crash, keep func() bool) (next []crash) {
			f := resume(t, log, from, func(snapshot uint64) {
				if keep() {
					next = append(next, crash{from.disk.Kill(), snapshot})
					for range 3 {
						next = append(next, crash{from.disk.Crash(rng), snapshot})
					}
				}
			})
			defer f.Close()
			must(t, f.writer.Sync())
			f.want(span{0, crashEntries})
			return next
		}
		first := run(crash{disk: vfstest.NewFS()}, func() bool { return true })
		var second []crash
		for _, c := range first {
			second = append(second, run(c, func() bool { return rng.IntN(longtest.Or(10, 100)) == 0 })...)
		}
		for _, c := range second {
			run(c, func() bool { return false })
		}
		if len(first) < 150 || len(second) < 50 {
			t.Errorf("vacuous: %d first and %d second crashes", len(first), len(second))
		}
	})
}

// A sync that fails can lose any part of a file later. That is a gap and never a silent omission.
func TestCrashAfterFailedSyncLeavesGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, rng := newHistory(t, crashEntries, 4), rand.New(rand.NewPCG(3, 4))
		gaps := 0
		for failing := range int64(6) {
			disk := vfstest.NewFS()
			var syncs atomic.Int64
			disk.SetHook(func(op vfstest.Op) error {
				if op.Kind == vfstest.OpSync && syncs.Add(1) == failing+1 {
					return vfstest.ErrForgotten
				}
				return nil
			})
			f := open(t, config(disk), log)
			for i := uint64(0); i < crashEntries; i += 9 {
				f.apply(i, i+9)
				must(t, f.writer.Sync())
			}
			f.want(span{0, crashEntries})
			got := open(t, config(disk.Crash(rng)), log).ranges(0)
			if !slices.Equal(got, []span{{0, crashEntries}}) {
				gaps++
			}
		}
		if gaps < 3 {
			t.Errorf("vacuous: %d failed syncs lost data", gaps)
		}
	})
}

// A power cut brings back a deleted segment whose entries were written again.
func TestCrashRestoresOverlappingSegment(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := newHistory(t, 30, 4)
		old := vfstest.NewFS()
		disk := vfstest.NewFS()
		open(t, config(old), log).write(0, 4)
		f := open(t, config(disk), log)
		f.writer.Skip(2)
		f.write(2, 29)
		for _, name := range old.Names() {
			disk.WriteFile(name, old.ReadFile(name))
		}
		open(t, config(disk.Clone()), log).want(span{2, 29})
	})
}

// outOfFiles fails one kind of operation for a while.
func outOfFiles(disk *vfstest.FS, kind vfstest.OpKind, cause error, d time.Duration) {
	end := time.Now().Add(d)
	disk.SetHook(func(op vfstest.Op) error {
		if op.Kind == kind && time.Now().Before(end) {
			return cause
		}
		return nil
	})
}

func TestBriefLackOfDescriptorsLeavesNoGap(t *testing.T) {
	t.Parallel()
	for _, kind := range []vfstest.OpKind{vfstest.OpOpen, vfstest.OpSyncDir} {
		for _, cause := range []error{syscall.EMFILE, syscall.ENFILE} {
			synctest.Test(t, func(t *testing.T) {
				disk := vfstest.NewFS()
				f := open(t, config(disk), newHistory(t, 30, 3))
				f.write(0, 10)
				outOfFiles(disk, kind, cause, 10*time.Second)
				f.write(10, 20)
				f.apply(20, 29)
				must(t, f.writer.Sync())
				f.want(span{0, 29})
				for seed := range uint64(5) {
					open(t, config(disk.Crash(rand.New(rand.NewPCG(seed, 0)))), f.log).want(span{0, 29})
				}
			})
		}
	}
}

func TestLastingLackOfDescriptorsBlocksNoSnapshot(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		disk := vfstest.NewFS()
		f := open(t, config(disk), newHistory(t, 30, 3))
		outOfFiles(disk, vfstest.OpOpen, syscall.EMFILE, 45*time.Second)
		for i := uint64(0); i < 20; i += 5 {
			f.apply(i, i+5)
			must(t, f.writer.Sync())
		}
		disk.SetHook(nil)
		f.write(20, 29)
		f.want(span{20, 29})
	})
}
