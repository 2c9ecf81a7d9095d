package actors

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"unsafe"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// trio is a shard with the leader a#1 and the followers b#1 and c#1.
type trio struct {
	*node
	members   []string
	followers []*follower
	// silent followers do not report.
	silent map[string]bool
}

// follower is a follower.
type follower struct {
	id      string
	replica *Replica
	faults  chan fault
	fed     int
	down    bool
}

const hashEvery = 10 * time.Second

func identified(c *ReplicaConfig, id string, members ...string) {
	c.ID, c.HashEvery = id, hashEvery
	c.Level = func() uint16 { return stock.Level }
	c.Members = func() (voters, learners []string) {
		for _, member := range members {
			if strings.HasPrefix(member, "learner") {
				learners = append(learners, member)
			} else {
				voters = append(voters, member)
			}
		}
		return voters, learners
	}
}

func startTrio(t *testing.T) *trio {
	g := &trio{members: []string{"c#1", "a#1", "b#1"}, silent: map[string]bool{}}
	g.node = start(t, func(c *ReplicaConfig) { identified(c, "a#1", g.members...) })
	for _, id := range []string{"b#1", "c#1"} {
		g.followers = append(g.followers, g.newFollower(id))
	}
	return g
}

// newFollower returns a replica with a log of its own, which stays empty.
func (g *trio) newFollower(id string) *follower {
	g.t.Helper()
	f := &follower{id: id, faults: make(chan fault, 16)}
	cfg := g.cfg
	cfg.Log = &testLog{}
	cfg.OnFault = func(index uint64, err error) { f.faults <- fault{index, err} }
	identified(&cfg, id, g.members...)
	f.replica = g.gateway.startReplica(cfg)
	return f
}

// feed delivers the missing entries to a follower.
func (g *trio) feed(f *follower) {
	g.t.Helper()
	for ; f.fed < g.log.length(); f.fed++ {
		if err := f.replica.Apply(uint64(f.fed+1), g.log.terms[f.fed], g.log.entries[f.fed]); err != nil {
			g.t.Fatal(err)
		}
	}
}

// pass advances time. Each second it replicates the log and exchanges hash reports.
func (g *trio) pass(d time.Duration) {
	g.t.Helper()
	for range d / time.Second {
		advance(time.Second)
		for _, f := range g.followers {
			if !f.down {
				g.feed(f)
			}
		}
		synctest.Wait()
		g.exchange()
	}
}

func (g *trio) exchange() {
	all := append([]*follower{{id: "a#1", replica: g.replica}}, g.followers...)
	for _, from := range all {
		if from.down || g.silent[from.id] {
			continue
		}
		index, hash := from.replica.MarkedHash()
		for _, to := range all {
			to.replica.ReportHash(from.id, index, hash)
		}
	}
}

// work changes every SKU.
func (g *trio) work(skus ...string) {
	g.t.Helper()
	for _, sku := range skus {
		g.must(place(sku, "u", fmt.Sprint("k", g.log.length())))
	}
}

func (g *trio) closeAll() {
	for _, f := range g.followers {
		f.replica.Close()
	}
	g.shut()
}

func (n *node) hashMarks() int { return n.log.count(n.t, isA[*ledger.HashMark]) }

// flip corrupts one bit of a SKU's ledger, on its actor.
func flip(t *testing.T, r *Replica, sku, field string) {
	t.Helper()
	flipped := false
	change := func(l *ledger.Ledger) {
		if l.Name() == sku {
			f := reflect.ValueOf(l).Elem()
			for name := range strings.SplitSeq(field, ".") {
				f = f.FieldByName(name)
			}
			*(*int64)(unsafe.Pointer(f.UnsafeAddr())) ^= 1
			flipped = true
		}
	}
	m := &visitor{book: func(b *ledger.Book) { b.Each(change) }, ledger: func(l *ledger.Ledger, _ uint64) { change(l) }}
	if err := r.visit(context.Background(), m); err != nil || !flipped {
		t.Fatalf("flipped %v: %v", flipped, err)
	}
}

// identicalAt compares a recorded hash with a plain replay up to its index.
func (g *trio) identicalAt(r *Replica) (index uint64) {
	g.t.Helper()
	index, hash := r.MarkedHash()
	if plain := g.log.replayTo(g.t, ledger.NewBook(), 0, index); index != 0 && plain.Hash() != hash {
		g.t.Errorf("noted %x at %d, the log replays to %x", hash, index, plain.Hash())
	}
	return index
}

// Equal replicas record equal hashes and keep running. An idle shard writes no marks.
func TestEqualReplicasPassHashMarks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := startTrio(t)
		defer g.closeAll()
		g.must(spec("cold", 1000, false))
		g.must(spec("hot", 1000, true))
		for range 100 {
			g.work("cold", "hot")
			g.pass(time.Second)
		}
		if n := g.hashMarks(); n < 8 || n > 10 {
			t.Errorf("%d marks in 100 seconds", n)
		}
		g.pass(2 * hashEvery)
		marks, last := g.hashMarks(), uint64(0)
		for _, r := range []*Replica{g.replica, g.followers[0].replica, g.followers[1].replica} {
			last = g.identicalAt(r)
			if last == 0 {
				t.Error("nothing noted")
			}
		}
		full := 0
		g.log.each(t, func(_ uint64, _ ledger.Header, c ledger.Command, _ bool) {
			if m, ok := c.(*ledger.HashMark); ok && len(m.Reports) == 3 && len(m.Diverged()) == 0 {
				full++
			}
		})
		if full != marks-1 {
			t.Errorf("%d of %d marks carry the reports of all", full, marks)
		}
		g.pass(12 * time.Minute)
		if n := g.hashMarks() - marks; n < 8 || n > 12 {
			t.Errorf("%d marks while holds fell due for 100 seconds", n)
		}
		was := g.log.length()
		g.pass(10 * time.Minute)
		if n := g.log.length(); n != was {
			t.Errorf("%d entries while idle", n-was)
		}
		if g.identicalAt(g.replica) <= last {
			t.Error("holds that fell due asked for no mark")
		}
		g.sameAsReplay()
		if len(g.faults)+len(g.followers[0].faults)+len(g.followers[1].faults) != 0 {
			t.Error("a replica stopped")
		}
	})
}

// No marks with one voter or when they are switched off.
func TestNoHashMarks(t *testing.T) {
	for name, change := range map[string]func(*ReplicaConfig){
		"one voter": func(c *ReplicaConfig) { identified(c, "a#1", "a#1") },
		"off": func(c *ReplicaConfig) {
			identified(c, "a#1", "a#1", "b#1")
			c.HashEvery = -1
		},
		"no members": func(*ReplicaConfig) {},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := start(t, change)
				defer n.close()
				n.must(spec("shoe", 10, false))
				n.must(place("shoe", "u", "1"))
				advance(time.Minute)
				if n.hashMarks() != 0 {
					t.Errorf("%d marks", n.hashMarks())
				}
				n.sameAsReplay()
			})
		})
	}
}

// A replica that proposed a level above its own could not decode that entry, and would stop.
func TestLeaderProposesOnlyALevelThatItSupports(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t, func(c *ReplicaConfig) { c.Level = func() uint16 { return stock.Level + 1 } })
		defer n.close()
		var log bytes.Buffer
		n.replica.logger = slog.New(slog.NewTextHandler(&log, nil))
		n.must(spec("shoe", 10, false))
		entries := n.log.length()
		advance(time.Minute)
		if n.log.length() != entries || log.Len() > 0 {
			t.Errorf("%d new entries; log: %s", n.log.length()-entries, &log)
		}
	})
}

// After a bit flip the minority replica stops, even the leader. Without a majority, all reporters
// stop.
func TestDivergedReplicaStops(t *testing.T) {
	for _, c := range []struct {
		name, victim string
		down         bool
		stops        []string
	}{
		{"the leader", "a#1", false, []string{"a#1"}},
		{"a follower", "b#1", false, []string{"b#1"}},
		{"the leader, one down", "a#1", true, []string{"a#1", "b#1"}},
		{"a follower, one down", "b#1", true, []string{"a#1", "b#1"}},
	} {
		for _, field := range []string{"balance.c.Available", "hash"} {
			t.Run(c.name+", "+field, func(t *testing.T) {
				forColdAndHot(t, func(t *testing.T, hot bool) {
					synctest.Test(t, func(t *testing.T) { diverge(t, c.victim, field, c.down, c.stops, hot) })
				})
			})
		}
	}
}

func diverge(t *testing.T, victim, field string, down bool, stops []string, hot bool) {
	g := startTrio(t)
	defer g.closeAll()
	g.must(spec("shoe", 1000, hot))
	g.work("shoe") // Idle ledgers share their tables, so a flip would reach all replicas.
	g.followers[1].down = down
	g.pass(15 * time.Second)
	replicas := map[string]*Replica{"a#1": g.replica, "b#1": g.followers[0].replica, "c#1": g.followers[1].replica}
	faults := map[string]chan fault{"a#1": g.faults, "b#1": g.followers[0].faults, "c#1": g.followers[1].faults}
	flip(t, replicas[victim], "shoe", field)
	g.do(place("shoe", "u", "after"))
	g.pass(2 * hashEvery)
	if down {
		g.pass(2 * hashEvery) // wait for the tie-breaker
	}
	for id, ch := range faults {
		should := id == stops[0] || id == stops[len(stops)-1]
		select {
		case f := <-ch:
			if !should || !errors.Is(f.err, ErrDiverged) || !errors.Is(f.err, stock.ErrDiverged) || f.index == 0 {
				t.Errorf("%s stopped at %d: %v", id, f.index, f.err)
			}
		default:
			if should {
				t.Errorf("%s did not stop", id)
			}
		}
	}
	if gone := stops[0] == "a#1"; gone != (g.replica.Term() == 0) {
		t.Errorf("the leader is open for term %d", g.replica.Term())
	} else if gone {
		before := g.log.length()
		g.elect(2, false)
		advance(time.Second)
		if out := g.within(time.Second, place("shoe", "u", "late")); out.Code.Executed() || g.replica.Term() != 0 {
			t.Errorf("a condemned leader answers %v", out.Code)
		}
		applied := g.replica.Applied()
		if g.log.length() == before || applied >= uint64(g.log.length()) {
			t.Errorf("applied %d of %d", applied, g.log.length())
		}
	}
	g.replays(stops[0])
}

// replays checks that a replay stops a replica with the named id, and no replica with another id.
func (g *trio) replays(condemned string) {
	g.t.Helper()
	for _, id := range []string{condemned, "d#1"} {
		f := g.newFollower(id)
		g.feed(f)
		synctest.Wait()
		if stopped := len(f.faults) == 1; stopped != (id == condemned) {
			g.t.Errorf("%s, built again from the log, stopped: %v", id, stopped)
		}
		f.replica.Close()
	}
}

// startDiverged starts a shard whose follower b#1 has just diverged.
func startDiverged(t *testing.T) *trio {
	g := startTrio(t)
	g.must(spec("shoe", 1000, false))
	g.pass(hashEvery)
	flip(t, g.followers[0].replica, "shoe", "balance.c.Available")
	return g
}

// The tie-breaking replica gets at least ten seconds, regardless of HashEvery.
func TestVerdictWaitsAtLeastTenSeconds(t *testing.T) {
	for every, want := range map[time.Duration]time.Duration{200 * time.Millisecond: 10 * time.Second, 10 * time.Second: 30 * time.Second} {
		var m hashTracker
		m.arm(0, every)
		at := stock.Time(0).Add(want.Milliseconds())
		if m.due(at-1, true, 1, 0, 0) || !m.due(at, true, 1, 0, 0) {
			t.Errorf("compared every %v, the verdict does not come after %v", every, want)
		}
	}
}

// A stopped replica's hash must not count against a healthy replica while the third is down.
func TestStoppedReplicaReportsNoHash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := startDiverged(t)
		defer g.closeAll()
		for hash, odd := uint64(0), uint64(0); hash == odd; {
			g.work("shoe")
			g.pass(time.Second)
			_, hash = g.replica.MarkedHash()
			_, odd = g.followers[0].replica.MarkedHash()
		}
		g.followers[1].down = true // its last report stops the diverged replica
		for range 10 {
			g.work("shoe")
			g.pass(hashEvery)
		}
		if len(g.followers[0].faults) != 1 || len(g.faults) != 0 {
			t.Errorf("%d faults of the odd one, and of the sound one %d", len(g.followers[0].faults), len(g.faults))
		}
	})
}

// With two different hashes, the leader waits for the third.
func TestVerdictWaitsForTieBreaker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := startDiverged(t)
		defer g.closeAll()
		g.work("shoe")
		g.silent["c#1"] = true
		g.pass(15 * time.Second)
		if len(g.followers[0].faults) != 0 {
			t.Fatal("judged too soon")
		}
		g.silent["c#1"] = false
		g.pass(3 * time.Second)
		if len(g.followers[0].faults) != 1 || len(g.faults) != 0 || len(g.followers[1].faults) != 0 {
			t.Errorf("stopped: %d %d %d", len(g.faults), len(g.followers[0].faults), len(g.followers[1].faults))
		}
		g.work("shoe")
		g.pass(hashEvery)
		if g.identicalAt(g.replica) != g.identicalAt(g.followers[1].replica) {
			t.Error("the others do not go on")
		}
	})
}

// Followers collect reports too, so a new leader's first mark is complete.
func TestReportsOutliveTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := startTrio(t)
		defer g.closeAll()
		g.must(spec("shoe", 1000, false))
		g.pass(15 * time.Second)
		index, _ := g.replica.MarkedHash()
		g.elect(2, true)
		g.eventually("it opens again", func() bool { return g.replica.Term() == 2 })
		g.work("shoe")
		g.pass(15 * time.Second)
		var last *ledger.HashMark
		g.log.each(t, func(_ uint64, _ ledger.Header, c ledger.Command, void bool) {
			if m, ok := c.(*ledger.HashMark); ok && !void {
				last = m
			}
		})
		if index == 0 || last.Index != index || len(last.Reports) != 3 {
			t.Errorf("after the mark at %d came %+v", index, last)
		}
	})
}

// Amid handoffs, snapshots and load, each recorded hash matches a plain replay.
func TestHashMarksDuringHandoffs(t *testing.T) {
	t.Parallel()
	for seed := range uint64(*seeds) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { markMoves(t, seed) })
		})
	}
}

func markMoves(t *testing.T, seed uint64) {
	g := startTrio(t)
	defer g.closeAll()
	dice := rand.New(rand.NewPCG(seed, 7))
	skus := []string{"shoe", "hat", "bag"}
	for _, sku := range skus {
		g.must(spec(sku, 30, dice.IntN(2) == 0))
	}
	var noted atomic.Int64
	for i := range 150 {
		sku := skus[dice.IntN(len(skus))]
		switch dice.IntN(6) {
		case 0:
			hot := dice.IntN(2) == 0
			g.begin(context.Background(), &ledger.Update{SKU: sku, Patch: stock.Patch{Hot: &hot}})
		case 1, 2:
			g.replica.submit([]item{{cmd: &ledger.HashMark{}, term: g.replica.Term()}})
		case 3:
			if _, err := g.replica.Snapshot(); err != nil {
				t.Fatal(err)
			}
		default:
			for k := range 1 + dice.IntN(5) {
				g.begin(context.Background(), place(sku, fmt.Sprint("u", k), fmt.Sprint(i, "-", k)))
			}
		}
		if dice.IntN(3) == 0 {
			synctest.Wait()
			g.identicalAt(g.replica)
		}
	}
	g.settled()
	synctest.Wait()
	f := g.followers[0]
	for i, data := range g.log.entries {
		if err := f.replica.Apply(uint64(i+1), g.log.terms[i], data); err != nil {
			t.Fatal(err)
		}
		if dice.IntN(2) == 0 {
			synctest.Wait()
			if g.identicalAt(f.replica) == uint64(i+1) {
				noted.Add(1)
			}
		}
	}
	synctest.Wait()
	if a, b := g.identicalAt(g.replica), g.identicalAt(f.replica); a != b || a == 0 || noted.Load() == 0 {
		t.Errorf("noted at %d and %d, %d times", a, b, noted.Load())
	}
	g.sameAsReplay()
}

// A restore clears the recorded hash until the next mark.
func TestRestoreClearsMarkedHash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := startTrio(t)
		defer g.closeAll()
		g.must(spec("cold", 1000, false))
		g.must(spec("hot", 1000, true))
		g.work("cold", "hot")
		g.pass(2 * hashEvery)
		cut, err := g.replica.Snapshot()
		if err != nil {
			t.Fatal(err)
		}
		var state bytes.Buffer
		if _, err := cut.WriteTo(&state); err != nil {
			t.Fatal(err)
		}
		f := g.followers[1]
		if err := f.replica.Restore(&state); err != nil {
			t.Fatal(err)
		}
		if index, _ := f.replica.MarkedHash(); index != 0 {
			t.Errorf("noted at %d", index)
		}
		g.work("cold", "hot")
		g.pass(2 * hashEvery)
		if a, b := g.identicalAt(g.replica), g.identicalAt(f.replica); a != b || a == 0 {
			t.Errorf("noted at %d and %d", a, b)
		}
	})
}

// A snapshot recomputes the hash. A mismatch fails the snapshot and stops the replica.
func TestSnapshotFindsDamage(t *testing.T) {
	forColdAndHot(t, func(t *testing.T, hot bool) {
		synctest.Test(t, func(t *testing.T) {
			n := start(t, nil)
			n.must(spec("shoe", 10, hot))
			n.must(place("shoe", "u", "1"))
			n.snapshot()
			flip(t, n.replica, "shoe", "hash")
			cut, err := n.replica.Snapshot()
			if err != nil {
				t.Fatal(err)
			}
			if _, err := cut.WriteTo(&bytes.Buffer{}); !errors.Is(err, stock.ErrCorrupt) {
				t.Errorf("written: %v", err)
			}
			if f := <-n.faults; !errors.Is(f.err, ErrDamaged) || !errors.Is(f.err, stock.ErrCorrupt) {
				t.Errorf("fault: %v", f.err)
			}
			n.shut()
			n.rebuild()
		})
	})
}

// Duplicate, late, own and excess reports are ignored.
func TestReportHash(t *testing.T) {
	n := start(t, func(c *ReplicaConfig) { identified(c, "a#1", "a#1", "b#1") })
	defer n.close()
	r := n.replica
	r.hashes.record(9, 1)
	r.hashes.record(8, 2)
	for _, said := range []struct {
		who         string
		index, hash uint64
	}{{"b#1", 9, 5}, {"b#1", 9, 6}, {"b#1", 8, 7}, {"b#1", 0, 0}, {"a#1", 9, 8}, {"x#1", 9, 9}} {
		r.ReportHash(said.who, said.index, said.hash)
	}
	m, missing := r.hashes.nextMark("a#1", []string{"b#1", "a#1", "d#1"}, nil)
	want := []ledger.HashReport{{Replica: "a#1", Hash: 1}, {Replica: "b#1", Hash: 5}}
	if m.Index != 9 || missing != 1 || !reflect.DeepEqual(m.Reports, want) {
		t.Errorf("%+v, %d missing", m, missing)
	}
	for i := range 10 * maxReporters {
		r.ReportHash(fmt.Sprint("z#", i), 9, 1)
	}
	if len(r.hashes.others) > maxReporters {
		t.Errorf("%d reports are kept", len(r.hashes.others))
	}
}

// Three learners with the same wrong state stop themselves and no voter, even in an idle shard.
func TestLearnersDoNotOutvoteVoters(t *testing.T) {
	wrong := []string{"learner#1", "learner#2", "learner#3"}
	for _, voters := range [][]string{{"a#1"}, {"a#1", "b#1", "c#1"}} {
		synctest.Test(t, func(t *testing.T) {
			g := &trio{members: slices.Concat(voters, wrong, []string{"learner#4"})}
			g.node = start(t, func(c *ReplicaConfig) { identified(c, "a#1", g.members...) })
			defer g.closeAll()
			g.must(spec("hot", 1000, true))
			g.work("hot")
			for _, id := range g.members[1:] {
				f := g.newFollower(id)
				g.followers = append(g.followers, f)
				g.feed(f)
				if slices.Contains(wrong, id) {
					flip(t, f.replica, "hot", "hash")
				}
			}
			g.pass(3 * hashEvery)
			for _, f := range g.followers {
				if stopped := len(f.faults) > 0; stopped != slices.Contains(wrong, f.id) {
					t.Errorf("%d voters: %s has stopped: %v", len(voters), f.id, stopped)
				}
			}
			g.work("hot")
		})
	}
}
