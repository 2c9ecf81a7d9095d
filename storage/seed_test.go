package storage

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync/atomic"
	"testing"

	"holdfast/internal/testkit/waittest"
)

// fetchFrom fetches pages of limited size from a peer, through the wire encoding.
func fetchFrom(t *testing.T, peer *Flusher, most int) func(context.Context, string, int) (Page, error) {
	return func(ctx context.Context, after string, limit int) (Page, error) {
		p, err := peer.Rows(ctx, 1, after, min(limit, most))
		if err != nil {
			return Page{}, err
		}
		sent := EncodePage(p)
		got, err := DecodePage(sent)
		if err != nil {
			t.Errorf("a page of %d rows, %d bytes, does not arrive: %v", p.Rows(), len(sent), err)
		}
		return got, err
	}
}

// evicted returns a flushed shard whose settled orders are evicted.
func evicted(t *testing.T, seed uint64) (*Flusher, string, *model) {
	t.Helper()
	path, m := dbPath(t), newModel(seed, 1)
	m.change(300)
	f := mustOpen(t, config(path, m))
	flushedAll(t, f, m)
	if m.evict(m.at()) < 20 {
		t.Fatal("too few orders left memory")
	}
	return f, path, m
}

func flushedAll(t *testing.T, f *Flusher, m *model) {
	t.Helper()
	waittest.Until(t, "flushed", func() bool { s := f.Status()[0]; return s.Index == m.at() && s.Err == nil })
}

// Seeding converges despite concurrent changes, evictions, lost pages and restarts.
func TestANewReplicaIsSeededFromAPeer(t *testing.T) {
	peer, theirs, m := evicted(t, 70)
	ours, rng := dbPath(t), rand.New(rand.NewPCG(70, 1))
	f := mustOpen(t, config(ours, m))
	flushedAll(t, f, m)
	if s := f.Status()[0]; s.Complete || s.Missing != (Span{0, m.history.Mark}) || !peer.Status()[0].Complete {
		t.Fatalf("status %+v of a new replica, %+v of its peer", s, peer.Status()[0])
	}
	pages, restarts := 0, 0
	var last string
	for !f.Status()[0].Complete {
		from := fetchFrom(t, peer, 25)
		err := f.Seed(t.Context(), 1, func(ctx context.Context, after string, limit int) (Page, error) {
			if after < last {
				t.Errorf("asked for what is behind %q after %q", after, last)
			}
			last = after
			m.change(3)
			least := LeastFlushed(m.history.Mark, sinksOf(peer, f)...)
			m.evict(least)
			pages++
			switch rng.IntN(5) {
			case 0:
				return Page{}, errors.New("peer down")
			case 1:
				_, err := from(ctx, after, limit)
				return Page{}, errors.Join(err, errors.New("answer lost"))
			}
			return from(ctx, after, limit)
		})
		if err != nil && rng.IntN(2) == 0 {
			abandon(f)
			f = mustOpen(t, config(ours, m))
			waittest.Until(t, "connected", func() bool { return f.Status()[0].Missing.Any() })
			restarts++
		}
	}
	if pages < 12 || restarts == 0 {
		t.Errorf("%d pages, %d restarts: nothing was put to the test", pages, restarts)
	}
	mustClose(t, f)
	mustClose(t, peer)
	requireSame(t, theirs, m)
	requireSame(t, ours, m)
	// Completion survives a restart.
	f = mustOpen(t, config(ours, m))
	waittest.Until(t, "complete", func() bool { return f.Status()[0].Complete })
	mustClose(t, f)
}

func sinksOf(nodes ...*Flusher) (sinks []SinkIndex) {
	for _, n := range nodes {
		sinks = append(sinks, SinkIndex{Index: n.Status()[0].Index, Known: true})
	}
	return sinks
}

// A late replica detects its gap from its own log, even across a restart.
func TestLateReplicaIsIncompleteUntilSeeded(t *testing.T) {
	for _, killed := range []bool{false, true} {
		t.Run(fmt.Sprintf("killed=%t", killed), func(t *testing.T) {
			path, m := dbPath(t), newModel(71, 1)
			m.change(100)
			peer := mustOpen(t, config(dbPath(t), m))
			var broken atomic.Bool
			f := openProbed(t, config(path, m), func(step, *sqlSession) error {
				if broken.Load() {
					return errDisk
				}
				return nil
			})
			flushedAll(t, f, m)
			waittest.Until(t, "complete", func() bool { return f.Status()[0].Complete })
			broken.Store(true)
			at := m.at()
			m.change(200)
			flushedAll(t, peer, m)
			if before := m.evict(at); m.evict(m.at()) <= before {
				t.Fatal("nothing left memory")
			}
			mark := m.at()
			m.change(10)
			if killed {
				abandon(f)
				f = mustOpen(t, config(path, m))
			}
			broken.Store(false)
			flushedAll(t, f, m)
			// A batch read before the mark may be written after it.
			if s := f.Status()[0]; s.Complete || s.Missing.From < at || s.Missing.To != mark || !s.Missing.Any() || !s.Gap.Missing() {
				t.Fatalf("status %+v, the mark is at %d and the cursor was at %d", s, mark, at)
			}
			if err := f.Seed(t.Context(), 1, fetchFrom(t, peer, 100)); err != nil || !f.Status()[0].Complete {
				t.Fatalf("seeded: %v, %+v", err, f.Status()[0])
			}
			mustClose(t, f)
			mustClose(t, peer)
			requireSame(t, path, m)
		})
	}
}

func TestSeedingRestartsWhenGapGrows(t *testing.T) {
	peer, _, m := evicted(t, 72)
	mark := m.at()
	m.change(20)
	flushedAll(t, peer, m)
	ours := dbPath(t)
	f := mustOpen(t, config(ours, m))
	flushedAll(t, f, m)
	s, _, err := f.sink.Connect(t.Context(), 1)
	if err != nil {
		t.Fatal(err)
	}
	var firsts int
	from := fetchFrom(t, peer, 25)
	if err := f.Seed(t.Context(), 1, func(ctx context.Context, after string, limit int) (Page, error) {
		if after == "" {
			firsts++
		}
		p, err := from(ctx, after, limit)
		if after != "" && firsts == 1 {
			if err := s.(*sqlSession).addMissing(ctx, Span{mark, mark + 10}); err != nil {
				t.Error(err)
			}
		}
		return p, err
	}); err != nil {
		t.Fatal(err)
	}
	if firsts != 2 {
		t.Errorf("began %d times", firsts)
	}
	if err := s.Close(); err != nil {
		t.Error(err)
	}
	mustClose(t, f)
	mustClose(t, peer)
	requireSame(t, ours, m)
}

func TestAPageNeverWritesOverANewerRow(t *testing.T) {
	peer, _, m := evicted(t, 73)
	ours := dbPath(t)
	old := make(map[string]Page)
	from := fetchFrom(t, peer, 25)
	for after, more := "", true; more; {
		p, err := from(t.Context(), after, 25)
		if err != nil {
			t.Fatal(err)
		}
		p.Index = 1 << 40 // makes the stale page acceptable
		old[after] = p
		after = p.Next
		more = p.Next != ""
	}
	m.change(300)
	f := mustOpen(t, config(ours, m))
	flushedAll(t, f, m)
	if err := f.Seed(t.Context(), 1, func(_ context.Context, after string, _ int) (Page, error) { return old[after], nil }); err != nil {
		t.Fatal(err)
	}
	mustClose(t, f)
	mustClose(t, peer)
	requireSame(t, ours, m)
}

func TestSeedRejectsUnsuitablePages(t *testing.T) {
	peer, _, m := evicted(t, 74)
	defer mustClose(t, peer)
	f := mustOpen(t, config(dbPath(t), m))
	defer mustClose(t, f)
	flushedAll(t, f, m)
	good, err := peer.Rows(t.Context(), 1, orderKey, 50)
	if err != nil {
		t.Fatal(err)
	}
	foreign := slices.Clone(good.orders[0])
	foreign[0] = "h0000000101"
	lacks := f.Status()[0].Missing
	for _, tc := range []struct {
		name   string
		change func(*Page)
		want   error
	}{
		{"another shard", func(p *Page) { p.Shard = 2 }, ErrBadPage},
		{"another epoch", func(p *Page) { p.Epoch = 1 }, ErrBadPage},
		{"not as far", func(p *Page) { p.Index = lacks.To - 1 }, ErrPeerIncomplete},
		{"lacks the same", func(p *Page) { p.Missing = Span{lacks.To - 1, lacks.To} }, ErrPeerIncomplete},
		{"a row of another partition", func(p *Page) { p.orders = []row{foreign} }, ErrBadPage},
	} {
		t.Run(tc.name, func(t *testing.T) {
			p := good
			tc.change(&p)
			err := f.Seed(t.Context(), 1, func(context.Context, string, int) (Page, error) { return p, nil })
			if !errors.Is(err, tc.want) || f.Status()[0].Complete {
				t.Errorf("%v, want %v; %+v", err, tc.want, f.Status()[0])
			}
		})
	}
	// Nodes with disjoint gaps can seed each other.
	other := good
	other.Missing = Span{lacks.To, lacks.To + 100}
	if err := f.shards[0].checkPage(&other, seedState{missing: lacks}); err != nil {
		t.Errorf("a peer that lacks something else: %v", err)
	}
}

func TestPagesHoldTheRowsOfOneShard(t *testing.T) {
	t.Parallel()
	path := dbPath(t)
	one := newModel(75, 1)
	two := newModel(76, 2)
	f := mustOpen(t, config(path, one, two))
	one.change(100)
	two.change(100)
	waittest.Until(t, "flushed", func() bool { s := f.Status(); return s[0].Index == one.at() && s[1].Index == two.at() })
	for _, limit := range []int{1, 7, 1 << 20} {
		for shard, m := range map[uint32]*model{1: one, 2: two} {
			var keys []string
			for after, more := "", true; more; {
				p, err := f.Rows(t.Context(), shard, after, limit)
				if err != nil {
					t.Fatal(err)
				}
				for _, r := range p.orders {
					keys = append(keys, orderKey+r[0].(string))
				}
				for _, r := range p.skus {
					keys = append(keys, skuKey+r[0].(string))
				}
				if p.Rows() > limit || p.Index != m.at() || p.Missing.Any() {
					t.Errorf("a page of %d rows at %d", p.Rows(), p.Index)
				}
				after, more = p.Next, p.Next != ""
			}
			if !slices.IsSorted(keys) || len(slices.Compact(keys)) != len(m.orders)+len(m.skus) {
				t.Errorf("limit %d: %d keys of shard %d, want %d", limit, len(keys), shard, len(m.orders)+len(m.skus))
			}
		}
	}
	mustClose(t, f)
	if _, err := f.Rows(t.Context(), 1, "", 1); !errors.Is(err, ErrClosed) {
		t.Errorf("after Close: %v", err)
	}
}

func TestSeedingEndsWithItsShard(t *testing.T) {
	peer, _, m := evicted(t, 77)
	defer mustClose(t, peer)
	for _, how := range []string{"removed", "closed"} {
		f := mustOpen(t, config(dbPath(t), m))
		flushedAll(t, f, m)
		asked, ended := make(chan struct{}), make(chan error, 1)
		go func() {
			ended <- f.Seed(context.WithoutCancel(t.Context()), 1, func(ctx context.Context, _ string, _ int) (Page, error) {
				close(asked)
				<-ctx.Done()
				return Page{}, ctx.Err()
			})
		}()
		<-asked
		if how == "removed" {
			if err := f.RemoveShard(t.Context(), 1); err != nil {
				t.Error(err)
			}
		}
		mustClose(t, f)
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Errorf("%s: %v", how, err)
		}
	}
}

func TestSharedSinkNeedsNoSeeding(t *testing.T) {
	sink, m := schemaURL(t), newModel(78, 1)
	f := mustOpen(t, config(sink, m))
	waittest.Until(t, "complete", func() bool { return f.Status()[0].Complete })
	if err := f.Seed(t.Context(), 1, nil); err != nil {
		t.Error(err)
	}
	if _, err := f.Rows(t.Context(), 1, "", 1); !errors.Is(err, ErrNotLocal) {
		t.Errorf("rows of a shared database: %v", err)
	}
	mustClose(t, f)
}

// This happens when a replica installs a snapshot.
func TestGapIsDetectedDuringSession(t *testing.T) {
	m, path := newModel(79, 1), dbPath(t)
	var hold atomic.Bool
	asked, let := make(chan struct{}), make(chan struct{})
	c := config(path, m)
	c.Shards[0].Source = spy{m, func(uint64) {
		if hold.CompareAndSwap(true, false) {
			close(asked)
			<-let
		}
	}}
	f := mustOpen(t, c)
	m.change(100)
	flushedAll(t, f, m)
	waittest.Until(t, "complete", func() bool { return f.Status()[0].Complete })
	at := m.at()
	hold.Store(true)
	<-asked
	m.change(100)
	m.evict(m.at())
	close(let)
	flushedAll(t, f, m)
	if s := f.Status()[0]; s.Complete || s.Missing != (Span{at, m.at()}) {
		t.Errorf("status %+v, the cursor was at %d and the mark is at %d", s, at, m.at())
	}
	connects := f.Status()[0].failures
	mustClose(t, f)
	f = mustOpen(t, config(path, m))
	waittest.Until(t, "it is remembered", func() bool { return f.Status()[0].Missing == (Span{at, m.at()}) })
	mustClose(t, f)
	if connects > 0 {
		t.Errorf("%d failures: the session did not live on", connects)
	}
}

// Recording a gap fails in an unlinked file. The flusher must reconnect instead of retrying there.
func TestGapInDeletedFileReconnects(t *testing.T) {
	path, m := dbPath(t), newModel(84, 1)
	m.change(100)
	m.evict(m.at())
	m.reading = true
	f := mustOpen(t, config(path, m))
	if err := errors.Join(os.Remove(path), os.Remove(path+"-wal"), os.Remove(path+"-shm")); err != nil {
		t.Fatal(err)
	}
	m.mu.Lock()
	m.reading = false
	m.mu.Unlock()
	flushedAll(t, f, m)
	if s := f.Status()[0]; s.Missing != (Span{0, m.at()}) {
		t.Errorf("status %+v", s)
	}
	mustClose(t, f)
}
