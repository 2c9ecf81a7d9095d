package actors

import (
	"errors"
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"os"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/storage/feed"
)

// openFeed returns a feed in dir and the option that attaches it to a replica.
func openFeed(t testing.TB, dir string) (*feed.Store, func(*ReplicaConfig)) {
	t.Helper()
	store, err := feed.Open(feed.Config{Dir: dir, Bytes: 1 << 30, Age: 1e6 * time.Hour, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(store.Close)
	w, err := store.Writer(1)
	if err != nil {
		t.Fatal(err)
	}
	return store, func(c *ReplicaConfig) { c.Feed = w }
}

// sameFeedAsReplay compares the events after an entry with those of a plain replay of the log.
func (n *node) sameFeedAsReplay(store *feed.Store, after uint64) (events int) {
	n.t.Helper()
	page, err := store.Read(n.t.Context(), feed.Query{Shard: 1, From: feed.Position{Index: after + 1}, Limit: math.MaxInt})
	if err != nil || page.More || page.Next.Index != uint64(n.log.length())+1 {
		n.t.Fatalf("the feed ends at %v, the log at %d: %v", page.Next, n.log.length(), err)
	}
	b := n.log.replayTo(n.t, ledger.NewBook(), 0, after)
	b.RecordEvents()
	for i := after; i < uint64(n.log.length()); i++ {
		n.log.replayTo(n.t, b, i, i+1)
		err := stock.ReadEvents(b.TakeEvents(), stock.Position{Index: i + 1, Now: b.Now()}, 0, func(want *stock.Event) bool {
			if events >= len(page.Events) || !reflect.DeepEqual(page.Events[events], *want) {
				n.t.Fatalf("event %d: got %+v, want %+v", events, page.Events[events:min(events+1, len(page.Events))], *want)
			}
			events++
			return true
		})
		if err != nil {
			n.t.Fatal(err)
		}
	}
	if events != len(page.Events) {
		n.t.Errorf("the feed has %d events, want %d", len(page.Events), events)
	}
	return events
}

func (n *node) commitEntry(commands []ledger.Command) {
	n.t.Helper()
	w := ledger.NewProposalWriter(0)
	w.Reset(ledger.Header{Term: 1})
	for _, c := range commands {
		if err := w.Add(c); err != nil {
			n.t.Fatal(err)
		}
	}
	if err := n.log.commit(w.Seal(n.replica.clock.now())); err != nil {
		n.t.Fatal(err)
	}
}

// commitRandom commits entries in which SKUs change actors between their orders.
func (n *node) commitRandom(rng *rand.Rand, entries int) {
	n.t.Helper()
	skus := []string{"hat", "shoe", "sock"}
	for range entries {
		var commands []ledger.Command
		for range 1 + rng.IntN(20) {
			sku, key := skus[rng.IntN(len(skus))], fmt.Sprint(rng.Uint64())
			var c ledger.Command = place(sku, key, key)
			switch rng.IntN(8) {
			case 0:
				c = holdSpec(sku, 1000, time.Minute, false)
			case 1, 2:
				c = &ledger.Update{Meta: ledger.Meta{Key: key}, SKU: sku, Patch: stock.Patch{Hot: new(rng.IntN(2) == 0)}}
			}
			commands = append(commands, c)
		}
		n.commitEntry(commands)
		if rng.IntN(2) == 0 {
			synctest.Wait() // completes the demotions
		}
	}
}

// SKUs change actors within entries, and their holds expire, without a change to the feed.
func TestFeedEventsAcrossPromotionAndDemotion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, withFeed := openFeed(t, t.TempDir())
		n := start(t, withFeed)
		defer n.close()
		n.commitRandom(rand.New(rand.NewPCG(1, 2)), 200)
		advance(2 * time.Minute)
		if events := n.sameFeedAsReplay(store, 0); events < 2000 || n.expiries() == 0 {
			t.Errorf("vacuous: %d events, %d expiries", events, n.expiries())
		}
	})
}

// A SKU's actor lives only within one entry, and finishes while the shard actor still applies it.
func TestFeedEventsAcrossShortPromotion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, withFeed := openFeed(t, t.TempDir())
		n := start(t, withFeed)
		defer n.close()
		n.must(spec("hat", 100, false))
		n.must(spec("shoe", 1e6, false))
		for round := range 5 {
			var commands []ledger.Command
			for _, hot := range []bool{true, false} {
				key := fmt.Sprint(round, hot)
				commands = append(commands, place("hat", "u", key),
					&ledger.Update{Meta: ledger.Meta{Key: key}, SKU: "hat", Patch: stock.Patch{Hot: &hot}})
			}
			for i := range 2000 {
				commands = append(commands, place("shoe", "u", fmt.Sprint(round, "-", i)))
			}
			n.commitEntry(commands)
			advance(time.Second)
		}
		n.sameFeedAsReplay(store, 0)
	})
}

// The feed is on disk when a snapshot is complete, because the log may then be truncated (R30).
func TestFeedEventsAreSyncedBeforeASnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		store, withFeed := openFeed(t, dir)
		n := start(t, withFeed)
		defer n.close()
		n.commitRandom(rand.New(rand.NewPCG(3, 4)), 10)
		n.snapshot()
		crashed := t.TempDir()
		if err := os.CopyFS(crashed, os.DirFS(dir)); err != nil {
			t.Fatal(err)
		}
		reopened, _ := openFeed(t, crashed)
		n.sameFeedAsReplay(reopened, 0)
		store.Close()
		if cut, err := n.replica.Snapshot(); err != nil {
			t.Error(err)
		} else if _, err := cut.WriteTo(t.Output()); !errors.Is(err, feed.ErrNoShard) {
			t.Errorf("a snapshot after the feed has closed: %v", err)
		}
	})
}

// A replica that starts from a snapshot has a gap before it. A replay repeats no event.
func TestFeedEventsAfterRestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, rng := start(t, nil), rand.New(rand.NewPCG(5, 6))
		defer n.close()
		n.commitRandom(rng, 10)
		snapshot, index := n.snapshot(), uint64(n.log.length())
		n.commitRandom(rng, 10)

		store, withFeed := openFeed(t, t.TempDir())
		g := newGateway(Config{Logger: slog.New(slog.DiscardHandler)})
		defer g.Close()
		cfg := ReplicaConfig{Shard: 1, Log: &testLog{}}
		withFeed(&cfg)
		for _, last := range []uint64{index + 5, index + 10} {
			follower := &node{t: t, replica: g.NewReplica(cfg)}
			follower.restore(snapshot)
			for i := index; i < last; i++ {
				if err := follower.replica.Apply(i+1, 1, n.log.entries[i]); err != nil {
					t.Fatal(err)
				}
			}
			advance(time.Second)
			follower.replica.Close()
		}
		n.sameFeedAsReplay(store, index)
		_, err := store.Read(t.Context(), feed.Query{Shard: 1})
		if gap, ok := errors.AsType[*feed.GapError](err); !ok || gap.Next.Index != index+1 {
			t.Errorf("before the snapshot at %d: %v", index, err)
		}
	})
}
