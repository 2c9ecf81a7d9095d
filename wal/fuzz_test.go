package wal_test

import (
	"errors"
	"os"
	"testing"

	"github.com/hashicorp/raft"

	"holdfast/internal/vfs/vfstest"
	"holdfast/wal"
)

// Arbitrary bytes as a segment yield a working log or a known error. fix repairs the header's
// checksums. Use -fuzzminimizetime=10x, because coverage varies with scheduling.
func FuzzOpen(f *testing.F) {
	if content, err := os.ReadFile(golden); err == nil {
		f.Add(content, false)
		f.Add(content[:5000], false)
	}
	f.Add(sample(f).ReadFile(firstSegment), true)
	f.Add([]byte{}, false)
	f.Add(make([]byte, 16<<10), true)
	f.Fuzz(func(t *testing.T, content []byte, fix bool) {
		if len(content) > 64<<10 {
			return
		}
		if fix && len(content) >= 64 {
			wal.SetVersion(content, wal.FormatVersion)
		}
		fs := vfstest.NewFS()
		fs.WriteFile(firstSegment, content)
		_, verifyErr := wal.Verify(fs, dir)
		l, err := wal.Open(small(fs))
		if err != nil {
			if !errors.Is(err, wal.ErrCorrupt) && !errors.Is(err, wal.ErrOtherCluster) && !errors.Is(err, wal.ErrNewerFormat) &&
				!errors.Is(err, wal.ErrOldFormat) && !errors.Is(err, wal.ErrConfig) {
				t.Errorf("an error of no known kind: %v", err)
			}
			return
		}
		if verifyErr != nil {
			t.Errorf("Open took what Verify refuses: %v", verifyErr)
		}
		for _, id := range l.Groups() {
			g := l.Group(id)
			first, _ := g.FirstIndex()
			last, _ := g.LastIndex()
			for i := first; i != 0 && i <= last; i++ {
				must(t, g.GetLog(i, new(raft.Log)))
			}
			must(t, g.StoreLog(&raft.Log{Index: last + 1}))
		}
		closeLog(t, l)
	})
}

// FuzzFrames adds valid checksums, so that the input reaches the payload decoders.
func FuzzFrames(f *testing.F) {
	f.Add([]byte{1, 0, 2, 3}, uint32(1), uint8(1), uint8(0))
	f.Add(make([]byte, 32), uint32(1), uint8(1), uint8(0))
	f.Add(make([]byte, 16), uint32(9), uint8(3), uint8(1))
	f.Add([]byte("\x01\x00\x00\x00\x01\x00\x00\x00kv"), uint32(0), uint8(4), uint8(0))
	f.Add(make([]byte, 24), uint32(7), uint8(5), uint8(1))
	// a moved entry
	f.Add(append([]byte{2, 0, 0, 0, 0, 0, 0, 0}, make([]byte, 24)...), uint32(1), uint8(2), uint8(0))
	f.Fuzz(func(t *testing.T, payload []byte, group uint32, kind, role uint8) {
		if len(payload) > 4<<10 {
			return
		}
		fs := vfstest.NewFS()
		l := open(t, small(fs))
		must(t, l.Group(1).StoreLogs(entries(1, 1, 3, 0, 20)))
		closeLog(t, l)
		content := fs.ReadFile(firstSegment)
		wal.AddBatch(content, kind, role, group, payload)
		fs.WriteFile(firstSegment, content)
		l, err := wal.Open(small(fs))
		if err == nil {
			closeLog(t, l)
		} else if !errors.Is(err, wal.ErrCorrupt) && !errors.Is(err, wal.ErrConfig) {
			t.Errorf("an error of no known kind: %v", err)
		}
	})
}
