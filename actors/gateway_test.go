package actors

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"holdfast/internal/testkit/waittest"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// pair is a gateway over two shards, for even and odd partitions.
type pair struct {
	nodes   [2]*node
	gateway *Gateway
}

func startPair(t *testing.T, change func(*ReplicaConfig)) (*pair, *Gateway) {
	table := make([]uint32, stock.Partitions)
	for i := range table {
		table[i] = uint32(i%2 + 1)
	}
	p := &pair{gateway: NewGateway(Config{Partitions: table})}
	for i := range p.nodes {
		p.nodes[i] = start(t, change)
		p.gateway.slots[i+1].replica.Store(p.nodes[i].replica)
	}
	return p, p.gateway
}

func (p *pair) close() {
	defer p.gateway.Close()
	for _, n := range p.nodes {
		n.close()
	}
}

// Outcomes keep request order across replicas, and a failed request does not affect the others.
func TestBatchIsAnsweredInItsOrder(t *testing.T) {
	p, g := startPair(t, nil)
	defer p.close()
	ctx := context.Background()
	var reqs []ledger.Request
	for i := range 40 {
		reqs = append(reqs, spec(fmt.Sprint("sku", i), 1000, i%3 == 0))
	}
	for i, out := range g.DoAll(ctx, reqs) {
		if out.Code != stock.OK || out.SKU.SKU != fmt.Sprint("sku", i) {
			t.Fatalf("%d: %v %+v", i, out.Code, out.SKU)
		}
	}
	gone := stock.PartitionOf("sku7")
	g.cfg.Partitions[gone] = 3 // a shard without a local replica
	for round := range 20 {
		reqs = nil
		for i := range 200 {
			o := place(fmt.Sprint("sku", i%40), fmt.Sprint("u", i), fmt.Sprint(round, "-", i))
			if i%40 == 9 {
				o.SKU = "nothing"
			}
			reqs = append(reqs, o)
		}
		for i, out := range g.DoAll(ctx, reqs) {
			o := reqs[i].(*ledger.Place)
			switch {
			case stock.PartitionOf(o.SKU) == gone:
				want(t, "no leader", out, stock.NoLeader)
			case o.SKU == "nothing":
				want(t, "no such SKU", out, stock.SKUNotFound)
			case out.Code != stock.OK || out.Order.SKU != o.SKU || out.Order.User != o.User || out.Order.Key != o.Key:
				t.Fatalf("answer %d is about %+v", i, out.Order)
			}
		}
	}
	if g.Pending() != 0 {
		t.Errorf("%d tokens are out", g.Pending())
	}
	if skus, err := g.List(ctx, []uint32{1, 2, 3}, "", 100, stock.SKUFilter{}); !errors.Is(err, ErrUnavailable) {
		t.Errorf("a listing of %d SKUs omits the shard without a leader: %v", len(skus), err)
	}
}

func TestSameKeyTwiceInABatch(t *testing.T) {
	forColdAndHot(t, func(t *testing.T, hot bool) {
		n := start(t, nil)
		defer n.close()
		n.must(spec("shoe", 5, hot))
		outs := n.gateway.DoAll(context.Background(), []ledger.Request{
			place("shoe", "a", "k"), place("shoe", "a", "k"), place("shoe", "b", "k"), place("shoe", "a", "l"),
		})
		if outs[0].Code != stock.OK || outs[1].Code != stock.OK || outs[0].Replayed || !outs[1].Replayed || *outs[0].Order != *outs[1].Order {
			t.Errorf("%+v\n%+v", outs[0], outs[1])
		}
		if outs[1].Current != outs[0].Order.State {
			t.Errorf("the duplicate has the current state %v", outs[1].Current)
		}
		want(t, "another body", outs[2], stock.IdempotencyKeyReused)
		want(t, "another key", outs[3], stock.OK)
		if a := n.available("shoe"); a.Held != 2 {
			t.Errorf("%+v", a)
		}
	})
}

// A batch that exceeds the tokens is admitted in part. The rest is rejected at once.
func TestTokensBoundRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, g := startPair(t, func(c *ReplicaConfig) { c.MaxTokens, c.maxTokensPerSKU = 10, 100 })
		defer p.close()
		skus := [2]string{}
		for i := range 100 {
			name := fmt.Sprint("sku", i)
			skus[stock.PartitionOf(name)%2] = name
		}
		for i, sku := range skus {
			p.nodes[i].must(spec(sku, 1000, i == 0))
		}
		var release [2]func()
		for i, n := range p.nodes {
			release[i], _ = n.log.hold()
		}
		var reqs []ledger.Request
		for i := range 25 {
			reqs = append(reqs, place(skus[0], "u", fmt.Sprint(i)))
		}
		for i := range 5 {
			reqs = append(reqs, place(skus[1], "u", fmt.Sprint(i)))
		}
		answers := make(chan []stock.Outcome, 1)
		go func() { answers <- g.DoAll(context.Background(), reqs) }()
		synctest.Wait()
		if g.Pending() != 15 {
			t.Errorf("%d tokens are out", g.Pending())
		}
		begun := time.Now()
		out := g.Do(context.Background(), place(skus[0], "u", "late"))
		want(t, "one more", out, stock.Overloaded)
		if out.Detail.Bound != "max-pending" || time.Since(begun) > 0 {
			t.Errorf("bound %q after %v", out.Detail.Bound, time.Since(begun))
		}
		release[0]()
		release[1]()
		codes := map[stock.Code]int{}
		for i, out := range <-answers {
			codes[out.Code]++
			if (i >= 10 && i < 25) != (out.Code == stock.Overloaded) {
				t.Errorf("request %d: %v", i, out.Code)
			}
		}
		if codes[stock.OK] != 15 || g.Pending() != 0 {
			t.Errorf("%v, %d tokens are out", codes, g.Pending())
		}
		if p.nodes[0].must(place(skus[0], "u", "late")).Replayed {
			t.Error("what was refused was executed")
		}
	})
}

// A full log rejects commands but serves queries. Draining rejects both.
func TestFullAndDraining(t *testing.T) {
	n := start(t, nil)
	defer n.close()
	n.must(spec("shoe", 5, false))
	g := n.gateway
	ctx := context.Background()
	want(t, "not full", g.Do(ctx, place("shoe", "a", "1")), stock.OK)
	g.cfg.LogFull = func() bool { return true }
	out := g.Do(ctx, place("shoe", "a", "2"))
	want(t, "full", out, stock.Overloaded)
	if out.Detail.Bound != "wal-soft-bytes" {
		t.Errorf("bound %q", out.Detail.Bound)
	}
	want(t, "a query while full", g.Do(ctx, &ledger.GetSKU{SKU: "shoe"}), stock.OK)
	want(t, "a change of a SKU while full", g.Do(ctx, &ledger.Freeze{SKU: "shoe"}), stock.OK)
	// Each request of a batch is handled independently.
	query := &ledger.GetOutcome{SKU: "shoe", Key: "1"}
	for _, reqs := range [][]ledger.Request{
		{query, place("shoe", "a", "2"), query, place("shoe", "a", "3")}, {place("shoe", "a", "2"), query, place("shoe", "a", "3")},
	} {
		for i, out := range g.DoAll(ctx, reqs) {
			if _, command := reqs[i].(ledger.Command); command {
				want(t, "a command of a batch", out, stock.Overloaded)
			} else {
				want(t, "a query of a batch", out, stock.OK)
				if out.Order == nil || out.Order.Key != "1" {
					t.Errorf("request %d got %+v", i, out)
				}
			}
		}
	}
	g.Drain()
	want(t, "draining", g.Do(ctx, &ledger.GetSKU{SKU: "shoe"}), stock.Draining)
	if outs := g.DoAll(ctx, nil); len(outs) != 0 {
		t.Errorf("%v", outs)
	}
	g.draining.Store(false)
	for _, key := range []string{"2", "3"} {
		want(t, "the key", n.do(&ledger.GetOutcome{SKU: "shoe", Key: key}), stock.OutcomeNotSeen)
	}
}

// A caller that reads availability after its reply sees its own change (rule R12).
func TestAvailabilityIsPublishedBeforeTheAnswer(t *testing.T) {
	forColdAndHot(t, func(t *testing.T, hot bool) {
		n := start(t, nil)
		defer n.close()
		n.must(spec("shoe", 1_000_000, hot))
		var wg sync.WaitGroup
		for w := range 6 {
			wg.Go(func() {
				seen := uint64(0)
				for i := range 150 {
					o := n.must(place("shoe", fmt.Sprint(w), fmt.Sprint(w, "-", i))).Order
					a := n.available("shoe")
					if a.Index < o.Version || a.Index < seen || a.Available+a.Held+a.Sold != 1_000_000 {
						t.Errorf("answered at %d, published %+v after %d", o.Version, a, seen)
						return
					}
					seen = a.Index
					if w == 0 && i%10 == 0 {
						n.setHot("shoe", (i/10)%2 == 0)
					}
				}
			})
		}
		wg.Wait()
		if a := n.available("shoe"); a.Held != 900 {
			t.Errorf("%+v", a)
		}
		n.must(spec("new", 7, hot))
		if a := n.available("new"); a.Available != 7 {
			t.Errorf("a new SKU: %+v", a)
		}
	})
}

// spy is a counter that calls look at each increment.
type spy struct {
	prometheus.Counter
	look func()
}

func (s spy) Inc() { s.look() }

// The counter moves just before each reply, so the spy sees what is published at that moment.
func TestAvailabilityIsPublishedBeforeAnyAnswerOfABatch(t *testing.T) {
	forColdAndHot(t, func(t *testing.T, hot bool) {
		n := start(t, nil)
		defer n.close()
		n.must(spec("shoe", 100, hot))
		n.settled()
		answers := int64(0)
		n.gateway.metrics.outcomes[1][stock.OK] = spy{look: func() {
			answers++
			if a := n.available("shoe"); a.Held < answers {
				t.Errorf("answer %d leaves, %d units are published as held", answers, a.Held)
			}
		}}
		var reqs []ledger.Request
		for i := range 50 {
			reqs = append(reqs, place("shoe", "u", fmt.Sprint(i)))
		}
		n.gateway.DoAll(context.Background(), reqs)
		if answers != 50 {
			t.Errorf("%d answers", answers)
		}
	})
}

func TestGeneratedKeysDifferBetweenStarts(t *testing.T) {
	var prefixes []string
	for range 3 {
		s := newGateway(Config{Logger: slog.New(slog.DiscardHandler)})
		prefixes = append(prefixes, s.prefix)
		s.Close()
	}
	if prefixes[0] == prefixes[1] || prefixes[1] == prefixes[2] {
		t.Errorf("%v", prefixes)
	}
}

// The gateway keeps a key and deadline that the forwarding node has set.
func TestForwardedCommandsKeepKeyAndDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t, nil)
		defer n.close()
		n.must(spec("shoe", 10, false))
		now, leads := n.gateway.Clock(stock.PartitionOf("shoe"))
		if !leads || !n.gateway.Leads(stock.PartitionOf("shoe")) {
			t.Fatal("it does not lead")
		}
		first := &ledger.Freeze{Meta: ledger.Meta{Key: "made-there", Deadline: now.Add(77_000)}, SKU: "shoe", Frozen: true}
		want(t, "freeze", n.within(time.Second, first), stock.OK)
		late := &ledger.Freeze{Meta: ledger.Meta{Key: "late", Deadline: now}, SKU: "shoe"}
		want(t, "late", n.within(time.Second, late), stock.DeadlineExceeded)
		if first.Key != "made-there" || first.Deadline != now.Add(77_000) || late.Deadline != now {
			t.Errorf("%+v and %+v", first.Meta, late.Meta)
		}
	})
}

func TestListIsCompleteOrNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t, nil)
		defer n.close()
		list := func(shards []uint32, after string) (string, error) {
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			defer cancel()
			skus, err := n.gateway.List(ctx, shards, after, 2, stock.SKUFilter{})
			names := ""
			for _, k := range skus {
				names += k.SKU + " "
			}
			return names, err
		}
		if names, err := list([]uint32{1}, ""); names != "" || err != nil {
			t.Errorf("of nothing: %q, %v", names, err)
		}
		for i := range 3 {
			n.must(spec(fmt.Sprintf("shoe-%d", i), 10, i == 1))
		}
		for after, want := range map[string]string{"": "shoe-0 shoe-1 ", "shoe-0": "shoe-1 shoe-2 ", "shoe-2": ""} {
			if names, err := list([]uint32{1}, after); names != want || err != nil {
				t.Errorf("after %q: %q, %v, want %q", after, names, err, want)
			}
		}
		if _, err := list([]uint32{1, 2}, ""); !errors.Is(err, ErrUnavailable) {
			t.Errorf("with a shard that is not here: %v", err)
		}
		if names, err := list(nil, ""); names != "" || err != nil {
			t.Errorf("of no shards: %q, %v", names, err)
		}
		n.replica.Follow(1)
		n.eventually("the replica closes", func() bool { return n.replica.Term() == 0 })
		if _, err := list([]uint32{1}, ""); !errors.Is(err, ErrUnavailable) {
			t.Errorf("without a leader: %v", err)
		}
		if _, leads := n.gateway.Clock(0); leads || n.gateway.Leads(0) {
			t.Error("it leads")
		}
	})
}

func TestImpossibleNameIsInvalidAndInShard(t *testing.T) {
	for p := range stock.Partition(stock.Partitions) {
		g := Gateway{cfg: Config{Partitions: make([]uint32, stock.Partitions)}}
		g.cfg.Partitions[p] = 1
		name := g.impossibleName(1)
		if stock.PartitionOf(name) != p || stock.CheckSKU(name) == "" || len(name) > stock.MaxNameBytes {
			t.Fatalf("%q in partition %d", name, p)
		}
	}
}

// A hot SKU's part keeps log order and never overwrites the entry, whose memory it shares.
func TestPartsOfAnEntryShareItsMemory(t *testing.T) {
	dice := rand.New(rand.NewPCG(1, 2))
	shared := 0
	for range 2000 {
		s := &shardActor{}
		e := &logEntry{items: make([]item, 1+dice.IntN(12))}
		for i := range e.items {
			e.items[i].cmd = &ledger.Expire{}
		}
		was := slices.Clone(e.items)
		hot := []*hotSKU{{number: 1}, {number: 2}}
		want := make([][]item, len(hot))
		for i := range e.items {
			switch k := dice.IntN(6); {
			case k == 0: // a command for another SKU
			case k == 1: // a broadcast
				for h := range hot {
					p := s.logEntryPart(hot[h], stock.Position{}, e)
					p.items, p.next = append(p.items, e.items[i]), 0
					want[h] = append(want[h], e.items[i])
				}
			default:
				h := k % len(hot)
				s.fill(hot[h], stock.Position{}, e, i)
				want[h] = append(want[h], e.items[i])
			}
		}
		for h := range hot {
			if hot[h].filling == nil {
				continue
			}
			if got := hot[h].filling.items; !slices.Equal(got, want[h]) {
				t.Fatalf("%v, want %v", got, want[h])
			}
			if hot[h].filling.next != 0 {
				shared++
			}
		}
		if !slices.Equal(e.items, was) {
			t.Fatal("the entry was written to")
		}
	}
	if shared == 0 {
		t.Error("vacuous: everything was copied")
	}
}

// An abandoned batch releases each token once and never reports an executed request as not
// executed.
func TestAbandonedBatchesReleaseTokensOnce(t *testing.T) {
	forColdAndHot(t, func(t *testing.T, hot bool) {
		n := start(t, nil)
		defer n.close()
		n.must(spec("shoe", 40, hot))
		release, _ := n.log.hold()
		batches := make(chan []stock.Outcome)
		for b := range 8 {
			go func() {
				var reqs []ledger.Request
				for i := range 30 {
					// a third of the keys comes twice
					p := place("shoe", "u", string(rune('a'+b))+string(rune('a'+i%20)))
					reqs = append(reqs, p)
				}
				batches <- n.sendAndAbandon(b%2 == 0, reqs)
			}()
		}
		var first [][]stock.Outcome
		for range 4 {
			first = append(first, <-batches) // of the callers that leave
		}
		release()
		for range 4 {
			first = append(first, <-batches)
		}
		n.settled()
		accepted := 0
		for _, outs := range first {
			for _, out := range outs {
				if out.Code == stock.OK && !out.Replayed {
					accepted++
				}
			}
		}
		if a := n.available("shoe"); int64(accepted) > a.Held || a.Held != 40 {
			t.Errorf("%d accepted, %+v", accepted, a)
		}
		n.sameAsReplay()
	})
}

// sendAndAbandon sends a batch that its caller may abandon early.
func (n *node) sendAndAbandon(soon bool, reqs []ledger.Request) []stock.Outcome {
	after := waittest.Patience
	if soon {
		after = 20 * time.Millisecond
	}
	ctx, cancel := context.WithTimeout(context.Background(), after)
	defer cancel()
	return n.gateway.DoAll(ctx, reqs)
}
