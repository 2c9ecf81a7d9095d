package waitingroom

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// leader answers every exchange with the same state.
type leader struct {
	mu       sync.Mutex // guards the fields below
	state    stock.QueueState
	delay    time.Duration
	requests []*ledger.SyncQueue
}

func (l *leader) do(_ context.Context, r ledger.Request) stock.Outcome {
	l.mu.Lock()
	l.requests = append(l.requests, r.(*ledger.SyncQueue))
	state, delay := l.state, l.delay
	l.mu.Unlock()
	if delay > 0 {
		<-time.After(delay)
	}
	return stock.Outcome{Code: stock.OK, Queue: &state}
}

// during lets d pass and returns the exchanges since the previous call.
func (l *leader) during(d time.Duration) (requests []*ledger.SyncQueue) {
	<-time.After(d)
	synctest.Wait()
	l.mu.Lock()
	defer l.mu.Unlock()
	requests, l.requests = l.requests, nil
	return requests
}

func (l *leader) change(f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f()
}

func withLeader(t *testing.T, test func(*testing.T, *leader, *Queues)) {
	synctest.Test(t, func(t *testing.T) {
		l := &leader{state: stock.QueueState{Queue: stock.Queue{ID: 7}}}
		qs := NewQueues(l.do, 100)
		defer qs.Close()
		test(t, l, qs)
	})
}

func ticket(cohort uint32) stock.Ticket {
	return stock.Ticket{Queue: 7, QueuePosition: stock.QueuePosition{Cohort: cohort}}
}

func TestExchangesRunOnlyWhileAQueueIsUsed(t *testing.T) {
	withLeader(t, func(t *testing.T, l *leader, qs *Queues) {
		qs.Await(t.Context(), "", "shoe", time.Now())
		l.during(0)
		for range 3 {
			if n := len(l.during(20 * time.Second)); n != 80 || qs.Cached("shoe", time.Now()) == nil {
				t.Fatalf("%d exchanges in 20 s, or no state", n)
			}
		}
		l.during(31 * time.Second)
		if qs.Len() != 0 || len(l.during(time.Minute)) != 0 {
			t.Error("an idle queue is still followed")
		}
	})
}

func TestSketchHoldsTheUsersOfTheOpenCohort(t *testing.T) {
	withLeader(t, func(t *testing.T, l *leader, qs *Queues) {
		l.state.OpensAt = 1
		qs.Await(t.Context(), "", "shoe", time.Now())
		for _, user := range []uint64{9, 4, 9} {
			qs.Joined("shoe", ticket(0), user)
		}
		// Before the opening, the node keeps its sketch for a new leader, even without requests.
		l.during(time.Hour)
		if r := l.during(syncInterval); len(r) != 1 || r[0].Queue != 7 || !slices.Equal(r[0].Users, stock.Sketch{4, 9}) {
			t.Fatalf("%+v", r)
		}
		l.change(func() { l.state.Open = 1 })
		l.during(syncInterval)
		qs.Joined("shoe", ticket(0), 1)
		qs.Joined("shoe", ticket(1), 5)
		if r := l.during(syncInterval)[0]; r.Cohort != 1 || !slices.Equal(r.Users, stock.Sketch{5}) {
			t.Errorf("%+v", r)
		}
	})
}

// The cohort may have been closed while the answer was in the network.
func TestAgeCountsFromTheRequest(t *testing.T) {
	withLeader(t, func(t *testing.T, l *leader, qs *Queues) {
		l.delay = 600 * time.Millisecond
		qs.Await(t.Context(), "", "shoe", time.Now())
		l.during(500 * time.Millisecond)
		if qs.Cached("shoe", time.Now().Add(-MaxJoinAge)) != nil {
			t.Error("a state from 1.1 s ago is fresh")
		}
	})
}

func TestOnlyRealQueuesFillTheTable(t *testing.T) {
	withLeader(t, func(t *testing.T, l *leader, qs *Queues) {
		for _, id := range []uint64{0, 7} {
			l.change(func() { l.state.ID = id })
			for i := range MaxQueues {
				if out := qs.Await(t.Context(), "", fmt.Sprint(i), time.Now()); out.Code != stock.OK || out.Queue.ID != id {
					t.Fatalf("queue id %d, SKU %d: %+v", id, i, out)
				}
			}
			if out := qs.Await(t.Context(), "", "shoe", time.Now()); (out.Code == stock.Overloaded) != (id != 0) {
				t.Errorf("queue id %d: %+v", id, out)
			}
		}
	})
}

func TestLookupsOfOneCallerLeaveRoomInTheTable(t *testing.T) {
	withLeader(t, func(t *testing.T, l *leader, qs *Queues) {
		l.delay = time.Second / 2
		var wg sync.WaitGroup
		for i := range MaxQueues {
			wg.Go(func() { qs.Await(t.Context(), "partner", fmt.Sprint("guess-", i), time.Now()) })
		}
		synctest.Wait()
		if qs.Len() != MaxQueues-MaxQueues/5 {
			t.Errorf("one caller has %d entries", qs.Len())
		}
		if out := qs.Await(t.Context(), "", "shoe", time.Now()); out.Code != stock.OK {
			t.Errorf("a browser: %+v", out)
		}
		wg.Wait()
		if out := qs.Await(t.Context(), "partner", "cup", time.Now()); out.Code != stock.OK {
			t.Errorf("after its lookups have ended: %+v", out)
		}
		l.change(func() { l.delay = 0 })
	})
}

func TestWindowAdmitsEachUserOnce(t *testing.T) {
	const users, now = 20_000, 1 << 40 // enough users to share slots
	var w Window
	for user := range users {
		if !w.Allow(Polling, Subject{Name: fmt.Sprint(user)}, now) {
			t.Fatalf("the first poll of user %d was rejected", user)
		}
	}
	var wg sync.WaitGroup
	var admitted atomic.Int64
	for i := range stock.Time(8) {
		wg.Go(func() {
			if w.Allow(Joining, Subject{SKU: "shoe", Name: "ann"}, now-4+i) {
				admitted.Add(1)
			}
		})
	}
	wg.Wait()
	if admitted.Load() != 1 || !w.Allow(Joining, Subject{SKU: "cup", Name: "ann"}, now) {
		t.Errorf("%d concurrent joins were admitted, or another SKU was not", admitted.Load())
	}
}
