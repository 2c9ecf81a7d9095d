package wal_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"holdfast/internal/testkit/longtest"
	"holdfast/internal/vfs"
	"holdfast/internal/vfs/vfstest"
	"holdfast/wal"
)

// TestEveryCrashPoint cuts the power before every operation that changes the disk. The workload
// covers rotation, recycling, deletion and compaction. Some disks crash again during recovery.
func TestEveryCrashPoint(t *testing.T) {
	t.Parallel()
	ways := longtest.Or(4, 1)
	x := &round{t: t, r: rand.New(rand.NewPCG(7, 7)), changed: make(map[int]int)}
	for i := range x.workers {
		x.workers[i] = &worker{id: uint32(i + 1), m: newModel(), h: new(history), r: rand.New(rand.NewPCG(7, uint64(10+i)))}
		x.workers[i].h.try(x.workers[i].m.String())
	}
	fs := vfstest.NewFS()
	points := 0
	again := 0
	off := false
	kinds := map[vfstest.OpKind]int{}
	var mu sync.Mutex
	fs.SetHook(func(op vfstest.Op) error {
		mu.Lock()
		defer mu.Unlock()
		if off || !op.Changes() {
			return nil
		}
		points++
		kinds[op.Kind]++
		for way := range ways {
			f := x.fork(fs, op)
			if way == 0 {
				f.fs = crashAt(f.fs, x.r, x.r.IntN(6))
				again++
			}
			x.check(&f)
			x.forks++
		}
		return nil
	})
	cfg := crashConfig(fs)
	metrics := observe(t, &cfg)
	l := open(t, cfg)
	for _, w := range x.workers {
		x.adopt(w, l)
	}
	// How soon a segment is recycled depends on the scheduler, so play on until enough has
	// happened.
	covered := func() bool {
		mu.Lock()
		torn := x.torn
		mu.Unlock()
		return torn > 0 && metrics()["segments_recycled_total"] >= 10 && l.Space().Rewritten >= 10_000
	}
	x.play(30 * seedCount())
	for extra := 0; extra < 20 && !covered() && !t.Failed(); extra++ {
		x.play(50)
	}
	mu.Lock()
	off = true
	mu.Unlock()
	closeLog(t, l)
	s := l.Space()
	t.Logf("%d crash points (%v), %d crashes checked, %d of them twice; %d had a torn tail; "+
		"%d segments made, %d recycled, %d removed; %d of %d bytes rewritten", points, kinds, x.forks, again, x.torn,
		int(metrics()["segments_prepared_total"]), int(metrics()["segments_recycled_total"]), int(metrics()["segments_removed_total"]), s.Rewritten, s.Appended)
	if !covered() {
		t.Error("vacuous: no torn tail, or hardly anything recycled or rewritten")
	}
}

// play runs the workers, mostly in turn. The last worker is mostly idle, which forces compaction.
func (x *round) play(steps int) {
	for n := range steps {
		busy := x.workers[:groups-1]
		if n%50 == 0 {
			busy = x.workers[:]
		}
		var all sync.WaitGroup
		for i, w := range busy {
			if n%5 != 0 && n%len(busy) != i {
				continue
			}
			all.Go(func() {
				if err := w.step(); err != nil {
					x.t.Errorf("group %d: %v", w.id, err)
				}
			})
		}
		all.Wait()
		if x.t.Failed() {
			return
		}
	}
}

// A batch cut off at any byte is lost entirely.
func TestEveryTornPrefix(t *testing.T) {
	t.Parallel()
	fs := vfstest.NewFS()
	l := open(t, small(fs))
	must(t, l.Group(1).StoreLogs(entries(1, 1, 3, 0, 100)))
	closeLog(t, l)
	before := fs.ReadFile(firstSegment)
	l = open(t, small(fs))
	must(t, l.Group(1).StoreLogs(entries(1, 4, 8, 0, 300)))
	closeLog(t, l)
	after := fs.ReadFile(firstSegment)
	end := len(after)
	for after[end-1] == before[end-1] {
		end--
	}
	start := 0
	for after[start] == before[start] {
		start++
	}
	old := entries(1, 1, 3, 0, 100)
	for n := start; n <= end; n++ {
		left := changed(fs, firstSegment, slices.Concat(after[:n], before[n:]))
		l := open(t, small(left))
		if n < end {
			want(t, l.Group(1), old)
		} else {
			want(t, l.Group(1), append(old, entries(1, 4, 8, 0, 300)...))
		}
		closeLog(t, l)
	}
	t.Logf("%d torn writes, each byte the last one kept", end-start+1)
}

// A batch of ten pages is all or nothing for each subset of persisted pages.
func TestEverySubsetOfPages(t *testing.T) {
	const page, pages = 4096, 10
	cfg := func(fs vfs.FS) wal.Config { c := small(fs); c.SegmentBytes = 128 << 10; return c }
	fs := vfstest.NewFS()
	l := open(t, cfg(fs))
	must(t, l.Group(1).StoreLogs(entries(1, 1, 3, 0, 100)))
	must(t, l.Group(1).SetUint64([]byte("CurrentTerm"), 5))
	closeLog(t, l)
	before := fs.ReadFile(firstSegment)
	l = open(t, cfg(fs))
	must(t, l.Group(1).StoreLogs(entries(1, 4, 21, 0, 2000)))
	closeLog(t, l)
	after := fs.ReadFile(firstSegment)
	first, end := page, len(after)
	for after[end-1] == before[end-1] {
		end--
	}
	if n := (end - first + page - 1) / page; n != pages {
		t.Fatalf("the batch has %d pages", n)
	}
	whole, torn := 0, 0
	// 11 divides 1023, the full set
	for kept := 0; kept < 1<<pages; kept += longtest.Or(1, 11) {
		content := slices.Clone(before)
		for p := range pages {
			if kept>>p&1 == 1 {
				copy(content[first+p*page:first+(p+1)*page], after[first+p*page:])
			}
		}
		left := changed(fs, firstSegment, content)
		r, err := wal.Verify(left, dir)
		must(t, err)
		l := open(t, cfg(left))
		if n, err := l.Group(1).GetUint64([]byte("CurrentTerm")); n != 5 || err != nil {
			t.Fatalf("pages %b: term %d, %v", kept, n, err)
		}
		if last, _ := l.Group(1).LastIndex(); last == 21 {
			whole++
			want(t, l.Group(1), append(entries(1, 1, 3, 0, 100), entries(1, 4, 21, 0, 2000)...))
		} else {
			torn++
			want(t, l.Group(1), entries(1, 1, 3, 0, 100))
			if kept != 0 && r.TornTail == nil {
				t.Fatalf("pages %b: cut silently", kept)
			}
		}
		closeLog(t, l)
	}
	t.Logf("%d subsets of %d pages: %d whole, %d torn", 1<<pages, pages, whole, torn)
	if whole != 1 {
		t.Errorf("whole %d times", whole)
	}
}

// voter checks that a term never decreases and a vote never changes within a term.
type voter struct {
	g    *wal.Group
	term uint64
	cand string
}

func (v *voter) elect(term uint64, cand string) error {
	if err := v.g.SetUint64([]byte("CurrentTerm"), term); err != nil {
		return err
	}
	v.term = term
	if err := v.g.Set([]byte("LastVoteCand"), []byte(cand)); err != nil {
		return err
	}
	v.cand = cand
	return nil
}

func (v voter) check(found *wal.Group) error {
	term, err := found.GetUint64([]byte("CurrentTerm"))
	if err != nil || term < v.term {
		return fmt.Errorf("term %d, %v; acknowledged was %d", term, err, v.term)
	}
	cand, err := found.Get([]byte("LastVoteCand"))
	if term == v.term && (err != nil || string(cand) != v.cand) {
		return fmt.Errorf("vote %q in term %d, %v; acknowledged was %q", cand, term, err, v.cand)
	}
	return nil
}

func TestVoteCheckerFindsLoss(t *testing.T) {
	l := open(t, small(vfstest.NewFS()))
	defer closeLog(t, l)
	v := voter{g: l.Group(1)}
	if (voter{term: 5, cand: "n1"}).check(v.g) == nil {
		t.Error("a lost vote is not found")
	}
	must(t, v.elect(5, "n2"))
	if (voter{term: 6, cand: "n1"}).check(v.g) == nil || (voter{term: 5, cand: "n1"}).check(v.g) == nil || v.check(v.g) != nil {
		t.Error("an older term or another vote is not found, or the right one is")
	}
}

func TestVoteSurvivesSegmentDeletion(t *testing.T) {
	fs := vfstest.NewFS()
	l := open(t, crashConfig(fs))
	v := voter{g: l.Group(2)}
	must(t, v.elect(7, "node-3"))
	r := rand.New(rand.NewPCG(13, 13))
	var mu sync.Mutex
	points := 0
	fs.SetHook(func(op vfstest.Op) error {
		mu.Lock()
		defer mu.Unlock()
		if !op.Changes() {
			return nil
		}
		points++
		cut := fs.Crash(r)
		after, err := wal.Open(crashConfig(cut))
		if err != nil {
			t.Errorf("before %+v: %v", op, err)
			return nil
		}
		defer closeLog(t, after)
		if err := v.check(after.Group(2)); err != nil {
			t.Errorf("before %+v: %v", op, err)
		}
		next := voter{g: after.Group(2), term: v.term, cand: v.cand}
		elected := next.elect(v.term+1, "node-1")
		again, err := wal.Open(crashConfig(cut.Crash(r)))
		err = errors.Join(elected, err)
		if err != nil {
			t.Errorf("an election after %+v: %v", op, err) // Fatal would end a goroutine of the log
			return nil
		}
		defer closeLog(t, again)
		if err := next.check(again.Group(2)); err != nil {
			t.Errorf("an election after %+v: %v", op, err)
		}
		return nil
	})
	churn(t, l, 1, 150, func() {})
	fs.SetHook(nil)
	closeLog(t, l)
	rep, err := wal.Verify(fs, dir)
	must(t, err)
	if rep.Segments[0].Sequence < 3 {
		t.Errorf("vacuous: segment %d is still there", rep.Segments[0].Sequence)
	}
	t.Logf("%d crash points, each with an election and a second crash", points)
}

// A follower that hit the hard bound can still vote after a restart, and a truncation frees it.
func TestFullLogStillVotes(t *testing.T) {
	fs := vfstest.NewFS()
	cfg := func(fs vfs.FS) wal.Config { c := crashConfig(fs); c.HardBytes = 5 * c.SegmentBytes; return c }
	full := cfg(fs)
	fatal := make(chan error, 1)
	full.OnFatal = func(err error) { fatal <- err }
	l := open(t, full)
	var err error
	last := uint64(0)
	for err == nil {
		err = l.Group(1).StoreLog(entry(1, last+1, 0, 800))
		if err == nil {
			last++
		}
	}
	if err := <-fatal; !errors.Is(err, wal.ErrHardBound) {
		t.Fatalf("OnFatal: %v", err)
	}
	_ = l.Close()
	r := rand.New(rand.NewPCG(13, 14))
	crashes := 0
	v := voter{}
	for term := uint64(1); term <= 40; term++ { // fits the reserved segment
		l := open(t, cfg(fs))
		v.g = l.Group(2)
		if term > 1 {
			must(t, v.check(v.g))
		}
		must(t, v.elect(term, fmt.Sprint("node-", term%3)))
		if n := l.DiskBytes(); n > full.HardBytes {
			t.Fatalf("%d bytes on disk", n)
		}
		cut := fs.Crash(r)
		crashes++
		closeLog(t, l)
		fs = cut
	}
	l = open(t, cfg(fs))
	must(t, l.Group(1).DeleteRange(1, last-2))
	must(t, l.Group(1).StoreLogs(entries(1, last+1, last+10, 0, 800)))
	closeLog(t, l)
	l = open(t, cfg(fs))
	want(t, l.Group(1), entries(1, last-1, last+10, 0, 800))
	v.g = l.Group(2)
	must(t, v.check(v.g))
	closeLog(t, l)
	t.Logf("full at entry %d; %d elections, each followed by a crash", last, crashes)
}

// A killed process leaves a segment whose name is not durable. The next process must sync the
// directory before it acknowledges writes to that segment.
func TestKillBeforeTheNameIsDurable(t *testing.T) {
	fs := vfstest.NewFS()
	var killed *vfstest.FS
	named, ready := false, make(chan struct{})
	fs.SetHook(func(op vfstest.Op) error {
		switch {
		case op.Kind == vfstest.OpRename && op.Name == dir+"/0000000000000002.wal":
			named = true
		case op.Kind == vfstest.OpSyncDir && named && killed == nil:
			killed = fs.Kill()
			close(ready)
		}
		return nil
	})
	l := open(t, small(fs))
	must(t, l.Group(1).StoreLogs(entries(1, 1, 3, 0, 700)))
	<-ready
	closeLog(t, l)

	l = open(t, crashConfig(killed))
	from, _ := l.Group(1).LastIndex()
	held, stored := make(chan struct{}), make(chan struct{})
	// suspends the allocator
	killed.SetHook(func(op vfstest.Op) error {
		if op.Kind == vfstest.OpSyncDir {
			close(held)
			<-stored
		}
		return nil
	})
	must(t, l.Group(1).StoreLogs(entries(1, from+1, 24, 0, 700)))
	<-held
	r := rand.New(rand.NewPCG(13, 15))
	for range 30 {
		after := open(t, crashConfig(killed.Crash(r)))
		want(t, after.Group(1), entries(1, 1, 24, 0, 700))
		closeLog(t, after)
	}
	killed.SetHook(nil)
	close(stored)
	closeLog(t, l)
}
