package actors

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

func (n *node) snapshot() []byte {
	n.t.Helper()
	cut, err := n.replica.Snapshot()
	if err != nil {
		n.t.Fatal(err)
	}
	var buf bytes.Buffer
	if _, err := cut.WriteTo(&buf); err != nil {
		n.t.Fatal(err)
	}
	return buf.Bytes()
}

func (n *node) restore(snapshot []byte) {
	n.t.Helper()
	if err := n.replica.Restore(bytes.NewReader(snapshot)); err != nil {
		n.t.Fatal(err)
	}
}

// A restore arrives while proposals are unresolved and a demotion is pending.
func TestRestoreWithRequestsInFlight(t *testing.T) {
	forColdAndHot(t, func(t *testing.T, hot bool) {
		synctest.Test(t, func(t *testing.T) {
			n := start(t, nil)
			defer n.close()
			n.must(spec("shoe", 5, hot))
			n.must(place("shoe", "a", "1"))
			snapshot := n.snapshot()
			gate := make(chan struct{})
			n.log.decide(func([]byte) (bool, error) { <-gate; return false, stock.ErrUnknown })
			a := n.inOrder(context.Background(), place("shoe", "b", "2"), place("shoe", "b", "2"))
			n.depose(2)
			synctest.Wait()
			n.restore(snapshot)
			close(gate)
			for _, answer := range a {
				want(t, "in flight over a restore", <-answer, stock.OutcomeUnknown)
			}
			n.log.decide(func([]byte) (bool, error) { return true, nil })
			n.elect(3, true)
			n.eventually("it opens", func() bool { return n.replica.Term() == 3 })
			n.must(place("shoe", "b", "2"))
			if a := n.available("shoe"); a.Held != 2 {
				t.Errorf("%+v", a)
			}
		})
	})
}

// A ledger that returns after a restore is discarded.
func TestLedgerOfAReplacedStateIsNotTakenBack(t *testing.T) {
	forColdAndHot(t, func(t *testing.T, hot bool) {
		synctest.Test(t, func(t *testing.T) {
			n := start(t, nil)
			defer n.close()
			n.must(spec("shoe", 5, true))
			n.setHot("shoe", hot)
			snapshot := n.snapshot()
			n.setHot("shoe", true)
			n.must(place("shoe", "old", "1"))
			n.depose(2)
			n.settled()
			// The mailbox holds the demotion, a blocking visitor and the restore. The ledger
			// arrives last.
			resume, gate := n.stall(), make(chan struct{})
			cold := false
			e := &logEntry{index: 100, term: 2, header: ledger.Header{Term: 2}, replica: n.replica}
			e.items = []item{
				{cmd: &ledger.Update{SKU: "shoe", Patch: stock.Patch{Hot: &cold}}},
				{cmd: &ledger.Place{Meta: ledger.Meta{Key: "2"}, SKU: "shoe", User: "old", Qty: 1}},
			}
			e.holders.Store(1)
			n.replica.progress.slots <- struct{}{}
			shard := n.replica.shardPID
			n.replica.system.Root.Send(shard, e)
			m := &visitor{done: make(chan struct{}), book: func(*ledger.Book) { <-gate }}
			m.holders.Store(1)
			n.replica.system.Root.Send(shard, m)
			restored := make(chan error, 1)
			go func() { restored <- n.replica.Restore(bytes.NewReader(snapshot)) }()
			synctest.Wait()
			resume()
			synctest.Wait()
			close(gate)
			if err := <-restored; err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			if n.replica.Backlog() != 0 {
				t.Errorf("%d entries wait in actors", n.replica.Backlog())
			}
			if a := n.available("shoe"); a.Held != 0 {
				t.Errorf("the old ledger is back: %+v", a)
			}
			plain, err := ledger.ReadSnapshot(bytes.NewReader(snapshot))
			if err != nil {
				t.Fatal(err)
			}
			if hash, _, err := n.replica.Hash(context.Background()); err != nil || hash != plain.Hash() {
				t.Errorf("hash %x, want that of the snapshot (%v)", hash, err)
			}
		})
	})
}

// A restore frees the backlog slots of entries that wait in hot SKU actors.
func TestRestoreFreesTheBacklog(t *testing.T) {
	n := start(t, func(c *ReplicaConfig) { c.ApplyBacklog = 4 })
	defer n.close()
	n.must(spec("shoe", 500, true))
	snapshot := n.snapshot()
	var visits atomic.Int64
	for round := range 5 {
		gate, in := make(chan struct{}), make(chan struct{})
		m := &visitor{done: make(chan struct{}), ledger: func(*ledger.Ledger, uint64) {
			close(in)
			<-gate
		}}
		m.holders.Store(1)
		n.replica.send(m)
		<-in
		for i := range 3 {
			key := fmt.Sprint(round, "-", i)
			c := &ledger.Place{Meta: ledger.Meta{Key: key}, SKU: "shoe", User: "u", Qty: 1}
			if err := n.log.commit(sealed(t, ledger.Header{Term: 1, Incarnation: 7}, c)); err != nil {
				t.Fatal(err)
			}
		}
		// A running visit ends as incomplete.
		visited := make(chan error, 1)
		go func() {
			visited <- n.replica.visit(context.Background(), &visitor{
				book: func(*ledger.Book) { visits.Add(1) },
			})
		}()
		n.eventually("the visit is in flight", func() bool { return visits.Load() == int64(round+1) })
		n.restore(snapshot)
		close(gate)
		if err := <-visited; err != nil && !errors.Is(err, ErrReplaced) {
			t.Errorf("visit: %v", err)
		}
		n.eventually("the backlog is empty", func() bool { return n.replica.Backlog() == 0 })
	}
	if a := n.available("shoe"); a.Held != 0 {
		t.Errorf("%+v", a)
	}
}

// A restored replica expires holds, sells, and remembers its keys.
func TestRestoredReplicaServes(t *testing.T) {
	forColdAndHot(t, func(t *testing.T, hot bool) {
		synctest.Test(t, func(t *testing.T) {
			n := start(t, nil)
			defer n.close()
			n.must(holdSpec("shoe", 5, time.Minute, hot))
			first := n.must(place("shoe", "a", "1")).Order
			snapshot := n.snapshot()
			n.depose(2)
			n.restore(snapshot)
			n.elect(3, true)
			n.eventually("it opens", func() bool { return n.replica.Term() == 3 })
			if out := n.must(place("shoe", "a", "1")); !out.Replayed || out.Order.ID != first.ID {
				t.Errorf("the key gives %+v", out)
			}
			advance(time.Until(first.ExpiresAt.Std()) + releaseLag)
			n.expired(first)
		})
	})
}
