package actors

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

func TestConcurrentOrdersSellExactly(t *testing.T) {
	for _, hot := range []bool{false, true} {
		t.Run(fmt.Sprintf("hot=%v", hot), func(t *testing.T) {
			n := start(t, nil)
			defer n.close()
			n.must(spec("shoe", 500, hot))
			outs := make([]stock.Outcome, 3000)
			var wg sync.WaitGroup
			for i := range outs {
				wg.Go(func() { outs[i] = n.do(place("shoe", fmt.Sprint("u", i), fmt.Sprint("k", i))) })
			}
			wg.Wait()
			codes := make(map[stock.Code]int)
			for _, out := range outs {
				codes[out.Code]++
			}
			if codes[stock.OK] != 500 || codes[stock.SoldOutPending] != 2500 {
				t.Fatalf("outcomes: %v", codes)
			}
			a, _ := n.replica.Availability("shoe")
			if a.Available != 0 || a.Held != 500 {
				t.Fatalf("availability: %+v", a)
			}
			if n.gateway.Pending() != 0 {
				t.Fatalf("%d tokens are out", n.gateway.Pending())
			}
		})
	}
}

func TestOneKeyTakesOneUnit(t *testing.T) {
	n := start(t, nil)
	defer n.close()
	n.must(spec("shoe", 50, true))
	outs := make([]stock.Outcome, 100)
	var wg sync.WaitGroup
	for i := range outs {
		wg.Go(func() { outs[i] = n.do(place("shoe", "u", "k")) })
	}
	wg.Wait()
	first := 0
	for _, out := range outs {
		if out.Code != stock.OK || *out.Order != *outs[0].Order {
			t.Fatalf("answers differ: %v %+v, %+v", out.Code, out.Order, outs[0].Order)
		}
		if !out.Replayed {
			first++
		}
	}
	if a, _ := n.replica.Availability("shoe"); first != 1 || a.Held != 1 {
		t.Fatalf("%d first answers, %d units held", first, a.Held)
	}
	if out := n.do(place("shoe", "other", "k")); out.Code != stock.IdempotencyKeyReused {
		t.Fatalf("another body under the key: %v", out.Code)
	}
}

// With frequent handoffs and snapshots, the state still equals a plain replay of the log.
func TestPromotionChangesNothing(t *testing.T) {
	n := start(t, nil)
	defer n.close()
	n.must(spec("shoe", 400, false))
	n.must(spec("hat", 400, true))
	var wg sync.WaitGroup
	for w := range 8 {
		wg.Go(func() {
			for i := range 150 {
				sku := []string{"shoe", "hat"}[i%2]
				out := n.do(place(sku, fmt.Sprint("u", w), fmt.Sprint("k", w, "-", i)))
				if out.Code == stock.OK && i%3 == 0 {
					n.do(&ledger.Cancel{Order: out.Order.ID})
				} else if out.Code == stock.OK && i%3 == 1 {
					n.do(&ledger.Confirm{Order: out.Order.ID, PaymentID: "p"})
				}
			}
		})
	}
	wg.Go(func() {
		for i := range 120 {
			hot := i%2 == 0
			n.must(&ledger.Update{SKU: "shoe", Patch: stock.Patch{Hot: &hot}})
			cold := !hot
			n.must(&ledger.Update{SKU: "hat", Patch: stock.Patch{Hot: &cold}})
			if i%10 == 0 {
				if _, err := n.replica.Snapshot(); err != nil {
					t.Error(err)
				}
			}
		}
	})
	wg.Wait()
	n.sameAsReplay()
}

// A snapshot taken while orders flow, plus the log after it, is the state.
func TestSnapshotUnderLoad(t *testing.T) {
	n := start(t, nil)
	defer n.close()
	n.must(spec("shoe", 100_000, true))
	n.must(spec("hat", 100_000, false))
	stop := make(chan struct{})
	var wg sync.WaitGroup
	for w := range 4 {
		wg.Go(func() {
			for i := 0; ; i++ {
				select {
				case <-stop:
					return
				default:
					n.do(place([]string{"shoe", "hat"}[i%2], fmt.Sprint("u", w), fmt.Sprint("k", w, "-", i)))
				}
			}
		})
	}
	var snapshots [][]byte
	for range 10 {
		cut, err := n.replica.Snapshot()
		if err != nil {
			t.Fatal(err)
		}
		var buf bytes.Buffer
		if _, err := cut.WriteTo(&buf); err != nil {
			t.Fatal(err)
		}
		snapshots = append(snapshots, buf.Bytes())
	}
	close(stop)
	wg.Wait()
	want, _, err := n.replica.Hash(context.Background())
	if err != nil {
		t.Fatal(err)
	}
	for i, s := range snapshots {
		b, err := ledger.ReadSnapshot(bytes.NewReader(s))
		if err != nil {
			t.Fatalf("snapshot %d: %v", i, err)
		}
		if got := n.log.replay(t, b, b.Index()); got.Hash() != want {
			t.Errorf("snapshot %d and the log after it give another state", i)
		}
	}
}

// The leader skips decoding only if its retained batch matches the committed entry (rule R1).
func TestOwnBatchIsRecognized(t *testing.T) {
	for _, c := range []struct {
		name string
		// change alters the retained batch or the entry.
		change  func(h *ledger.Header, b *batch)
		own     bool
		unknown bool
	}{
		{"the same", func(*ledger.Header, *batch) {}, true, false},
		{"another incarnation", func(h *ledger.Header, _ *batch) { h.Incarnation++ }, false, false},
		{"another sequence", func(h *ledger.Header, _ *batch) { h.Sequence++ }, false, false},
		{"another checksum", func(_ *ledger.Header, b *batch) { b.checksum++ }, false, true},
		{"another term", func(_ *ledger.Header, b *batch) { b.term++ }, false, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			n := start(t, nil)
			defer n.close()
			n.must(spec("shoe", 5, false))
			r := n.replica
			h := ledger.Header{Term: 1, Incarnation: r.incarnation, Sequence: 1000}
			b := &batch{sequence: 1000, term: 1}
			c.change(&h, b)
			data := sealed(t, h, place("shoe", "u", "k"))
			_, checksum, err := ledger.PeekHeader(data)
			if err != nil {
				t.Fatal(err)
			}
			b.checksum += checksum
			r.acquire(1, &ledger.Place{}, nil)
			mine := place("shoe", "u", "k")
			g := newRequestGroup(r, []ledger.Request{mine})
			p := &g.requests[0]
			p.markProposed()
			b.items = []item{{cmd: mine, p: p, term: 1}}
			r.retained.put(b)
			e := &logEntry{index: 1, term: 1, replica: r}
			if err := r.decode(e, data); err != nil {
				t.Fatal(err)
			}
			if len(e.items) != 1 || e.header.Incarnation != h.Incarnation || e.header.Sequence != h.Sequence {
				t.Fatalf("%+v", e)
			}
			if own := e.items[0].cmd == ledger.Command(mine); own != c.own {
				t.Errorf("undecoded: %v", own)
			}
			if got := e.items[0].cmd.(*ledger.Place); got.Key != "k" || got.User != "u" || got.SKU != "shoe" || got.Qty != 1 {
				t.Errorf("%+v", got)
			}
			if c.unknown {
				<-g.done
				want(t, "the waiting request", p.out, stock.OutcomeUnknown)
				return
			}
			p.finish(stock.Outcome{Code: stock.OK})
			r.retained.take(1000)
		})
	}
}

// Ping blocks while any actor hangs, including a hot SKU's actor.
func TestPing(t *testing.T) {
	for _, stuck := range []string{"none", "shard", "hot"} {
		t.Run(stuck, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := start(t, nil)
				defer n.close()
				n.must(spec("shoe", 5, false))
				n.must(spec("hot", 5, true))
				n.settled()
				gate, visited := make(chan struct{}), make(chan error, 1)
				hang := func(who string) {
					if who == stuck {
						<-gate
					}
				}
				go func() {
					visited <- n.replica.visit(t.Context(), &visitor{
						book: func(*ledger.Book) { hang("shard") }, ledger: func(*ledger.Ledger, uint64) { hang("hot") },
					})
				}()
				synctest.Wait()
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				if err := n.replica.Ping(ctx); (err == nil) != (stuck == "none") || (err != nil && !errors.Is(err, context.DeadlineExceeded)) {
					t.Errorf("%v", err)
				}
				close(gate)
				if err := errors.Join(<-visited, n.replica.Ping(t.Context())); err != nil {
					t.Errorf("it works again: %v", err)
				}
			})
		})
	}
}

func TestCheckClock(t *testing.T) {
	const last = stock.Time(1_800_000_000_000)
	at := time.UnixMilli(int64(last))
	for _, row := range []struct {
		off time.Duration
		ok  bool
	}{{0, true}, {-400 * time.Millisecond, true}, {-501 * time.Millisecond, false}, {time.Hour, true}, {time.Hour + time.Millisecond, false}} {
		err := CheckClock(at.Add(row.off), last, 500*time.Millisecond, time.Hour)
		if (err == nil) != row.ok || (err != nil && !errors.Is(err, ErrClock)) {
			t.Errorf("%v: %v", row.off, err)
		}
	}
	// The message names both possible reasons and what to do about each.
	for off, reasons := range map[time.Duration][]string{
		8 * 24 * time.Hour: {"192h0m0s after", "the node was off for that long: start it with --accept-clock 20", "this clock is ahead: set it"},
		-time.Hour:         {"1h0m0s before", "this clock is behind: set it", "it was ahead when the entry was written: wait until that time"},
	} {
		err := CheckClock(at.Add(off), last, time.Second, 7*24*time.Hour)
		for _, reason := range reasons {
			if err == nil || !strings.Contains(err.Error(), reason) {
				t.Errorf("%v: %v lacks %q", off, err, reason)
			}
		}
	}
	if err := CheckClock(at, 0, 0, 0); err != nil {
		t.Errorf("a log without time: %v", err)
	}
}

// A new leader has 10,000 unapplied entries, mostly for one slow hot SKU. Replies reflect all of
// them, and other SKUs do not wait (rules R14, R15).
func TestLeadsWhileItsActorsAreFarBehind(t *testing.T) {
	const behind = 10_000
	synctest.Test(t, func(t *testing.T) {
		n := start(t, func(c *ReplicaConfig) { c.ApplyBacklog = behind + 64 })
		defer n.close()
		slow := spec("slow", behind, true)
		slow.Spec.LimitPerUser = 1
		n.must(slow)
		n.must(spec("hat", 2, false))
		n.depose(2)
		l, shard := n.stallHot("slow"), n.stall()
		n.commits(2, func(i int) ledger.Command {
			switch {
			case i == behind-1:
				return spec("late", 1, false)
			case i%100 == 99:
				return place("hat", "other", "other")
			}
			return place("slow", fmt.Sprint("user-", i), fmt.Sprint("key-", i))
		}, behind)
		n.elect(3, true)
		synctest.Wait()
		want(t, "an order, while nothing was read", n.do(place("slow", "new", "new")), stock.NoLeader)
		shard()
		n.eventually("the shard's actor has read all", func() bool { return n.replica.Term() == 3 })

		ctx := context.Background()
		again := place("slow", fmt.Sprint("user-", behind-2), fmt.Sprint("key-", behind-2))
		again.Retry = true
		a := n.inOrder(ctx, again, place("slow", "user-1", "a second one"), &ledger.GetOutcome{SKU: "slow", Key: again.Key}, &ledger.GetSKU{SKU: "slow"})
		for i := range a {
			if decidedYet(t, a[i]) {
				t.Errorf("question %d was answered by a ledger that lacks most of the log: %+v", i, <-a[i])
			}
		}
		want(t, "another SKU", n.do(place("hat", "x", "x")), stock.OK)
		want(t, "a SKU of the last entry", n.do(place("late", "x", "x")), stock.OK)
		want(t, "an unknown SKU", n.do(place("shoe", "x", "x")), stock.SKUNotFound)

		l()
		if out := <-a[0]; out.Code != stock.OK || !out.Replayed || out.Order.User != again.User {
			t.Errorf("an order that was acknowledged, again: %+v", out)
		}
		want(t, "an order beyond the limit", <-a[1], stock.LimitExceeded)
		want(t, "the outcome of the first", <-a[2], stock.OK)
		sold := int64(behind - behind/100)
		if k := (<-a[3]).SKU; k == nil || k.Held != sold || k.Available != behind-sold {
			t.Errorf("%+v, want %d held", k, sold)
		}
		n.settled()
		n.sameAsReplay()
	})
}

// commits appends one entry per command, as another leader would.
func (n *node) commits(term uint64, command func(i int) ledger.Command, count int) {
	n.t.Helper()
	w := ledger.NewProposalWriter(ledger.MaxProposalBytes)
	for i := range count {
		w.Reset(ledger.Header{Term: term, Incarnation: 99, Sequence: uint64(i + 1)})
		if err := w.Add(command(i)); err != nil {
			n.t.Fatal(err)
		}
		if err := n.log.commit(w.Seal(n.replica.clock.now())); err != nil {
			n.t.Fatal(err)
		}
	}
}

// stallHot blocks a hot SKU's actor until the returned function is called.
func (n *node) stallHot(sku string) (resume func()) {
	gate, in := make(chan struct{}), make(chan struct{})
	m := &visitor{done: make(chan struct{}), ledger: func(*ledger.Ledger, uint64) {
		close(in)
		<-gate
	}}
	m.holders.Store(1)
	n.replica.system.Root.Send(n.replica.directory.find(sku).pid.Load(), m)
	<-in
	return func() { close(gate) }
}
