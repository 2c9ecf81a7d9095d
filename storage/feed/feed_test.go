package feed_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"holdfast/internal/vfs/vfstest"
	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/storage/feed"
)

// start is the time at which a synctest bubble begins.
var start = stock.TimeOf(time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC))

// history is the log of a shard. Entry i is at [i-1].
type history []logEntry

type logEntry struct {
	at     stock.Position
	data   []byte
	events []stock.Event
}

// newHistory creates two SKUs. Later entries have orders for both, or no events.
func newHistory(t testing.TB, entries, orders int) (h history) {
	b := ledger.NewBook()
	b.RecordEvents()
	skus := []string{"hat", "shoe"}
	for i := range entries {
		e := logEntry{at: b.Begin(ledger.Header{Clock: start + stock.Time(i)}, uint64(i+1))}
		if i == 0 {
			owned := []stock.Partition{stock.PartitionOf("hat"), stock.PartitionOf("shoe")}
			b.Apply(e.at, &ledger.Init{Partitions: owned, Settings: stock.DefaultSettings()})
			for _, sku := range skus {
				b.Apply(e.at, &ledger.Create{Spec: stock.Spec{SKU: sku, Stock: 1 << 40, Mode: stock.ModeOnOrder, HoldTTLMS: 1, MaxQty: 1}})
			}
		}
		for k := 0; k < orders && i%5 != 4; k++ {
			name := fmt.Sprint("user-", i+1, "-", k, ".")
			b.Apply(e.at, &ledger.Place{Meta: ledger.Meta{Key: name}, SKU: skus[(i+k)%2], User: name, Qty: 1})
		}
		e.data = slices.Clone(b.TakeEvents())
		must(t, stock.ReadEvents(e.data, e.at, 0, func(event *stock.Event) bool {
			e.events = append(e.events, *event)
			return true
		}))
		h = append(h, e)
	}
	return h
}

// events returns those of the entries in (after, last].
func (h history) events(after, last uint64) (events []stock.Event) {
	for _, e := range h[after:last] {
		events = append(events, e.events...)
	}
	return events
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// fixture is a store with a writer for shard 1.
type fixture struct {
	*feed.Store
	t        *testing.T
	log      history
	writer   *feed.Writer
	registry *prometheus.Registry
}

// config gives segments of 1 KiB.
func config(disk *vfstest.FS) feed.Config {
	return feed.Config{
		Dir: "/data/feed", Bytes: feed.MinBytes, Age: time.Hour, Shards: 128,
		FS: disk, Logger: slog.New(slog.DiscardHandler),
	}
}

func open(t *testing.T, cfg feed.Config, log history) *fixture {
	t.Helper()
	f := &fixture{t: t, log: log, registry: prometheus.NewRegistry()}
	cfg.Registerer = f.registry
	var err error
	f.Store, err = feed.Open(cfg)
	must(t, err)
	t.Cleanup(f.Close)
	f.writer, err = f.Writer(1)
	must(t, err)
	return f
}

// apply appends the entries in (after, last].
func (f *fixture) apply(after, last uint64) {
	for _, e := range f.log[after:last] {
		f.writer.Append(e.at, e.data)
	}
}

// write is like apply, and waits for the writer.
func (f *fixture) write(after, last uint64) {
	f.apply(after, last)
	advance(time.Second)
}

func advance(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

// span is the log entries in (after, last].
type span struct{ after, last uint64 }

// ranges reads the whole feed in pages, compares it with the log, and returns its ranges.
func (f *fixture) ranges(limit int) (ranges []span) {
	f.t.Helper()
	var got []stock.Event
	after := uint64(0)
	for q := (feed.Query{Shard: 1, From: feed.Position{Index: 1}, Limit: limit}); ; {
		page, err := f.Read(f.t.Context(), q)
		gap, isGap := errors.AsType[*feed.GapError](err)
		if !isGap {
			must(f.t, err)
			got, q.From = append(got, page.Events...), page.Next
			if page.More {
				continue
			}
		}
		// A page can end inside an entry whose segment is deleted before the next read.
		got = slices.DeleteFunc(got, func(e stock.Event) bool { return isGap && e.Index == q.From.Index })
		if last := q.From.Index - 1; last > after {
			ranges = append(ranges, span{after, last})
		}
		if want := f.log.events(after, q.From.Index-1); len(got)+len(want) > 0 && !reflect.DeepEqual(got, want) {
			f.t.Fatalf("entries %d to %d: the feed's %d events differ from the log's %d", after+1, q.From.Index-1, len(got), len(want))
		}
		if !isGap {
			return ranges
		}
		got = nil
		after = gap.Next.Index - 1
		q.From = gap.Next
	}
}

func (f *fixture) want(want ...span) {
	f.t.Helper()
	if got := f.ranges(0); !slices.Equal(got, want) {
		f.t.Fatalf("the feed has the entries %v, want %v", got, want)
	}
}

// metric returns a gauge, or the counter of a cause.
func (f *fixture) metric(name, cause string) float64 {
	families, err := f.registry.Gather()
	must(f.t, err)
	for _, family := range families {
		for _, m := range family.GetMetric() {
			if family.GetName() == "holdfast_feed_"+name && (cause == "" || m.GetLabel()[0].GetValue() == cause) {
				return m.GetGauge().GetValue() + m.GetCounter().GetValue()
			}
		}
	}
	f.t.Fatalf("no metric %s", name)
	return 0
}

func diskBytes(disk *vfstest.FS) (n int) {
	for _, name := range disk.Names() {
		n += len(disk.ReadFile(name))
	}
	return n
}

func TestPagesOfAnySizeReturnEveryEventOnce(t *testing.T) {
	for name, shards := range map[string]int{"many segments": 128, "one segment": 1} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cfg := config(vfstest.NewFS())
				cfg.Shards = shards
				f := open(t, cfg, newHistory(t, 200, 7))
				f.write(0, 200)
				for _, limit := range []int{1000, 7, 3} {
					if got := f.ranges(limit); !slices.Equal(got, []span{{0, 200}}) {
						t.Errorf("limit %d: the feed has the entries %v", limit, got)
					}
				}
			})
		})
	}
}

func TestFiltersAdvanceTheCursor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := open(t, config(vfstest.NewFS()), newHistory(t, 20, 4))
		f.write(0, 20)
		for name, c := range map[string]struct {
			query  feed.Query
			events int
		}{
			"SKU":              {feed.Query{SKU: "hat"}, 1 + 16*2},
			"part of its name": {feed.Query{SKU: "ha"}, 0},
			"type":             {feed.Query{Types: stock.EventTypesOf("sku")}, 2},
			"both":             {feed.Query{SKU: "shoe", Types: stock.EventTypesOf("order.conf")}, 16 * 2},
		} {
			c.query.Shard = 1
			page, err := f.Read(t.Context(), c.query)
			if err != nil || len(page.Events) != c.events || page.More || page.Next != (feed.Position{Index: 21}) {
				t.Errorf("%s: %d events up to %v, more %v, error %v", name, len(page.Events), page.Next, page.More, err)
			}
		}
	})
}

func TestReadExaminesBoundedBytes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := config(vfstest.NewFS())
		cfg.Bytes, cfg.Shards = 1<<30, 1
		f := open(t, cfg, nil)
		data := newHistory(t, 2, 1000)[1].data
		entries := uint64(5 << 20 / len(data))
		for i := range entries {
			f.writer.Append(stock.Position{Index: i + 1, Now: start}, data)
		}
		advance(time.Second)
		first, err := f.Read(t.Context(), feed.Query{Shard: 1, SKU: "none"})
		must(t, err)
		second, err := f.Read(t.Context(), feed.Query{Shard: 1, SKU: "none", From: first.Next})
		if err != nil || !first.More || first.Next.Index > entries || second.More || second.Next.Index != entries+1 {
			t.Errorf("pages %+v and %+v of %d entries: %v", first, second, entries, err)
		}
	})
}

func TestWaitEndsWhenAReadWouldAdvance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := open(t, config(vfstest.NewFS()), newHistory(t, 10, 1))
		f.write(0, 3)
		wait := func(index uint64) error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			return f.Wait(ctx, map[uint32]feed.Position{1: {Index: index}})
		}
		must(t, wait(3))
		time.AfterFunc(time.Second, func() { f.apply(3, 4) })
		if err := wait(5); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("without entry 5: %v", err)
		}
		time.AfterFunc(time.Second, func() { f.apply(4, 5) }) // has no events
		must(t, wait(5))
		time.AfterFunc(time.Second, func() { f.Remove(1) })
		must(t, wait(6))
		if _, err := f.Read(t.Context(), feed.Query{Shard: 1}); !errors.Is(err, feed.ErrNoShard) {
			t.Errorf("after the removal: %v", err)
		}
	})
}

func TestSnapshotFromLeaderLeavesGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfstest.NewFS()
		f := open(t, config(disk), newHistory(t, 60, 3))
		f.apply(0, 18)
		f.writer.Skip(12) // a rebuild from the replica's snapshot
		f.apply(12, 19)
		f.writer.Skip(40)
		f.write(40, 59)
		f.want(span{0, 19}, span{40, 59})
		want := feed.Bounds{Oldest: feed.Position{Index: 1}, Recent: feed.Position{Index: 41}, End: feed.Position{Index: 60}}
		if got, err := f.Bounds(1); got != want || f.metric("gaps_total", "snapshot") != 1 {
			t.Errorf("bounds %+v, %v gaps: %v", got, f.metric("gaps_total", "snapshot"), err)
		}
		var users []string
		coverage, err := f.Scan(t.Context(), 1, "user-42-", func(e *stock.Event) bool {
			users = append(users, e.User)
			return true
		})
		if err != nil || len(users) != 3 || coverage != (feed.Coverage{Since: f.log[40].at.Now}) {
			t.Errorf("the scan found %v with %+v: %v", users, coverage, err)
		}
		open(t, config(disk.Kill()), f.log).want(span{0, 19}, span{40, 59})
	})
}

func TestSlowDiskBoundsMemoryAndBlocksNoAppend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk, resume := vfstest.NewFS(), make(chan struct{})
		cfg := config(disk)
		cfg.PendingBytes = 4096
		f := open(t, cfg, newHistory(t, 200, 3))
		f.write(0, 10)
		disk.SetHook(func(op vfstest.Op) error {
			if op.Kind == vfstest.OpWrite {
				<-resume
			}
			return nil
		})
		for i := uint64(10); i < 190; i += 10 {
			f.write(i, i+10)
		}
		if pending := f.metric("pending_bytes", ""); pending > 4096 || pending < 3000 {
			t.Errorf("%v bytes wait for the disk", pending)
		}
		f.ranges(0) // reads do not wait either
		close(resume)
		advance(time.Second)
		f.write(190, 200)
		got := f.ranges(0)
		if len(got) != 2 || got[0].last < 25 || got[1] != (span{189, 200}) || f.metric("gaps_total", "memory") != 1 {
			t.Errorf("the feed has the entries %v", got)
		}
		if pending := f.metric("pending_bytes", ""); pending != 0 {
			t.Errorf("%v bytes are still counted", pending)
		}
	})
}

func TestFailedWritesLeaveGap(t *testing.T) {
	for name, fault := range map[string]error{"full": syscall.ENOSPC, "short": vfstest.ErrShort} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				disk := vfstest.NewFS()
				f := open(t, config(disk), newHistory(t, 40, 3))
				f.write(0, 12)
				disk.SetHook(func(op vfstest.Op) error {
					if op.Kind == vfstest.OpWrite {
						return fault
					}
					return nil
				})
				f.write(12, 20)
				f.apply(20, 30)
				must(t, f.writer.Sync()) // snapshots continue
				disk.SetHook(nil)
				f.write(30, 39)
				f.want(span{0, 12}, span{30, 39})
				if f.metric("gaps_total", "disk") == 0 {
					t.Error("the gap is not counted")
				}
				if counted := f.metric("bytes", ""); counted > float64(diskBytes(disk)) {
					t.Errorf("%v bytes are counted, and the files have %d", counted, diskBytes(disk))
				}
				open(t, config(disk.Kill()), f.log).want(span{0, 12}, span{30, 39})
			})
		})
	}
}

func TestDamageIsGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfstest.NewFS()
		f := open(t, config(disk), newHistory(t, 30, 3))
		f.write(0, 29)
		name := disk.Names()[0]
		intact := disk.ReadFile(name)
		for i := 0; i < len(intact); i += 37 {
			flipped := slices.Clone(intact)
			flipped[i] ^= 1
			for _, content := range [][]byte{flipped, intact[:i:i]} {
				damaged := disk.Clone()
				damaged.WriteFile(name, content)
				g := open(t, config(damaged), f.log)
				got := g.ranges(0)
				if last := got[len(got)-1]; last.after == 0 || last.last != 29 || g.metric("gaps_total", "damage") != 1 {
					t.Fatalf("damage at byte %d: the feed has the entries %v", i, got)
				}
			}
		}
	})
}

func TestFailedReadIsNoGap(t *testing.T) {
	for kind, cause := range map[vfstest.OpKind]error{vfstest.OpOpen: syscall.EMFILE, vfstest.OpRead: syscall.EIO} {
		synctest.Test(t, func(t *testing.T) {
			disk := vfstest.NewFS()
			f := open(t, config(disk), newHistory(t, 30, 3))
			f.write(0, 29)
			disk.SetHook(func(op vfstest.Op) error {
				if op.Kind == kind {
					return cause
				}
				return nil
			})
			if _, err := f.Read(t.Context(), feed.Query{Shard: 1}); !errors.Is(err, cause) || errors.Is(err, feed.ErrGap) {
				t.Errorf("a read that fails with %q returns %v", cause, err)
			}
			disk.SetHook(nil)
			f.want(span{0, 29})
			if gaps := f.metric("gaps_total", "damage"); gaps != 0 {
				t.Errorf("%q counts as %v gaps", cause, gaps)
			}
		})
	}
}

func TestOldestSegmentsOfAllShardsAreDeletedAtTheSizeLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfstest.NewFS()
		cfg := config(disk)
		cfg.Bytes, cfg.Shards = 32<<10, 2
		f := open(t, cfg, newHistory(t, 400, 5))
		other, err := f.Writer(2)
		must(t, err)
		for i := range uint64(400) {
			f.write(i, i+1)
			if i < 100 {
				other.Append(f.log[i].at, f.log[i].data)
			}
			advance(time.Second)
			if n := diskBytes(disk); n > 32<<10 || float64(n) != f.metric("bytes", "") {
				t.Fatalf("the files have %d bytes, the metric %v", n, f.metric("bytes", ""))
			}
		}
		got := f.ranges(0)
		if len(got) != 1 || got[0].after == 0 || got[0].last != 400 || diskBytes(disk) < 28<<10 {
			t.Errorf("the feed has the entries %v in %d bytes", got, diskBytes(disk))
		}
		if bounds, _ := f.Bounds(2); bounds.Oldest.Index < 80 {
			t.Errorf("the idle shard keeps its old events: %+v", bounds)
		}
	})
}

func TestOldEventsAreDeletedWhileTheShardIsIdle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfstest.NewFS()
		f := open(t, config(disk), newHistory(t, 20, 3))
		f.write(0, 20)
		advance(59 * time.Minute)
		f.want(span{0, 20})
		advance(3 * time.Minute)
		f.want(span{19, 20}) // A consumer that has all events is not affected.
		if names := disk.Names(); len(names) != 0 {
			t.Errorf("files are left: %v", names)
		}
	})
}

func TestStartAfterCloseChangesNoFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfstest.NewFS()
		f := open(t, config(disk), newHistory(t, 20, 3))
		f.apply(0, 19)
		f.Close()
		before := disk.Names()
		f = open(t, config(disk), f.log)
		f.want(span{0, 19})
		f.Close()
		if !slices.Equal(disk.Names(), before) {
			t.Errorf("the files changed from %v to %v", before, disk.Names())
		}
	})
}

func TestRemovingAndDisablingDeleteTheFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfstest.NewFS()
		disk.WriteFile("/data/feed/1-notes.v1", []byte("not a segment"))
		f := open(t, config(disk), newHistory(t, 20, 3))
		f.write(0, 20)
		cfg := config(disk.Clone())
		f.Remove(1)
		cfg.Bytes = 0
		off, err := feed.Open(cfg)
		must(t, err)
		if _, err := off.Read(t.Context(), feed.Query{Shard: 1}); !errors.Is(err, feed.ErrDisabled) {
			t.Errorf("a disabled feed returns %v", err)
		}
		left, _ := cfg.FS.List(cfg.Dir)
		if got := strings.Join(append(left, disk.Names()...), " "); got != "1-notes.v1 /data/feed/1-notes.v1" {
			t.Errorf("the files are %s", got)
		}
		f.writer, err = f.Writer(1)
		must(t, err)
		f.write(0, 9)
		f.want(span{0, 9})
	})
}

// Readers follow a writer that rotates, renames and deletes real files.
func TestReadersRaceWithRotation(t *testing.T) {
	cfg := feed.Config{Dir: t.TempDir(), Bytes: 16 << 10, Age: 1e6 * time.Hour, Logger: slog.New(slog.DiscardHandler)}
	f := open(t, cfg, newHistory(t, 200, 5))
	done := make(chan error)
	go func() {
		var err error
		for i := uint64(0); i < 200 && err == nil; i += 20 {
			f.apply(i, i+20)
			err = f.writer.Sync()
		}
		done <- err
	}()
	for {
		f.ranges(50)
		select {
		case err := <-done:
			must(t, err)
			if got := f.ranges(50); len(got) != 1 || got[0].last != 200 || f.metric("gaps_total", "damage") != 0 {
				t.Errorf("the feed has the entries %v", got)
			}
			return
		case <-time.After(100 * time.Microsecond):
		}
	}
}
