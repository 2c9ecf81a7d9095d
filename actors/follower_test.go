package actors

import (
	"context"
	"log/slog"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// refuser is a follower of a node's log. It gets entries only from catchUp and Commit.
type refuser struct {
	Log     // nil; a follower calls only the methods below
	leader  *node
	gateway *Gateway
	replica *Replica

	term atomic.Uint64
	// cut keeps Commit from delivering entries.
	cut atomic.Bool
	// afterRead, if set, runs before the read index returns.
	afterRead atomic.Pointer[func()]
	reads     atomic.Int64

	mu    sync.Mutex // guards given
	given int
}

// withFollower runs a test in virtual time. The given order holds the only unit of "tea".
func withFollower(t *testing.T, hot bool, test func(t *testing.T, f *refuser, held stock.OrderID)) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t, nil)
		defer n.close()
		f := &refuser{leader: n, gateway: newGateway(Config{Logger: slog.New(slog.DiscardHandler)})}
		f.term.Store(1)
		f.replica = f.gateway.NewReplica(ReplicaConfig{Shard: 1, Log: f, ReadIndex: f.readIndex, MaxTokens: 256})
		defer f.gateway.Close()
		defer f.replica.Close()
		n.must(spec("tea", 1, hot))
		held := n.must(place("tea", "ada", "first")).Order.ID
		f.catchUp()
		test(t, f, held)
		synctest.Wait()
		if pending := f.gateway.Pending(); pending != 0 {
			t.Errorf("%d tokens are still in use", pending)
		}
	})
}

func (f *refuser) Leads(uint64) bool           { return false }
func (f *refuser) Following() (string, uint64) { return "leader", f.term.Load() }

func (f *refuser) Commit(_, index uint64) {
	if !f.cut.Load() {
		f.deliver(int(index))
	}
}

func (f *refuser) deliver(upTo int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	log := f.leader.log
	log.mu.Lock()
	entries, terms := log.entries, log.terms
	log.mu.Unlock()
	for ; f.given < upTo; f.given++ {
		if err := f.replica.Apply(uint64(f.given+1), terms[f.given], entries[f.given]); err != nil {
			f.leader.t.Error(err)
		}
	}
}

func (f *refuser) catchUp() {
	synctest.Wait()
	f.deliver(f.leader.log.length())
	synctest.Wait()
}

func (f *refuser) readIndex(_ context.Context, _ string, term uint64) (ReadIndex, error) {
	f.reads.Add(1)
	at, err := f.leader.gateway.ReadIndex(1, "follower", term)
	if run := f.afterRead.Swap(nil); run != nil {
		(*run)()
	}
	return at, err
}

// holdRead delays the response with the next read index until release is called.
func (f *refuser) holdRead() (release func()) {
	gate := make(chan struct{})
	f.afterRead.Store(new(func() { <-gate }))
	return func() { close(gate) }
}

func (f *refuser) refuse(r ledger.Request) stock.Outcome {
	return f.gateway.Refuse(context.Background(), []ledger.Request{r})[0]
}

// begin returns when the request waits for a read index.
func (f *refuser) begin(r ledger.Request) <-chan stock.Outcome {
	answer := make(chan stock.Outcome, 1)
	go func() { answer <- f.refuse(r) }()
	synctest.Wait()
	return answer
}

// forwarded is the code of a request that a follower leaves to the leader.
const forwarded stock.Code = 0

func TestFollowerRefusesLikeTheLeader(t *testing.T) {
	forColdAndHot(t, func(t *testing.T, hot bool) {
		withFollower(t, hot, func(t *testing.T, f *refuser, _ stock.OrderID) {
			f.leader.do(&ledger.Fence{Meta: ledger.Meta{Key: "fenced"}, SKU: "tea"})
			synctest.Wait()
			entries := f.leader.log.length()
			for code, order := range map[stock.Code]ledger.Place{
				stock.SoldOutPending:       *place("tea", "bob", "new"),
				stock.IdempotencyKeyReused: *place("tea", "bob", "first"),
				stock.Fenced:               *place("tea", "bob", "fenced"),
				stock.QtyAboveMax:          {Meta: ledger.Meta{Key: "many"}, SKU: "tea", User: "bob", Qty: 11},
			} {
				here, there := f.refuse(new(order)), f.leader.do(new(order))
				if here.Code != code || !reflect.DeepEqual(here, there) {
					t.Errorf("%v: the follower returns %+v, the leader %+v", code, here, there)
				}
			}
			want(t, "an accepted key", f.refuse(place("tea", "ada", "first")), forwarded)
			retry := place("tea", "bob", "retry")
			retry.Retry = true
			want(t, "a marked retry", f.refuse(retry), forwarded)
			want(t, "an unknown SKU", f.refuse(place("coffee", "bob", "new")), forwarded)
			if f.leader.log.length() != entries {
				t.Error("a refusal wrote to the log")
			}
		})
	})
}

func TestFollowerGetsNoReadIndexForASKUInStock(t *testing.T) {
	withFollower(t, false, func(t *testing.T, f *refuser, held stock.OrderID) {
		f.leader.must(&ledger.Cancel{Order: held})
		f.catchUp()
		want(t, "order", f.refuse(place("tea", "bob", "new")), forwarded)
		if reads := f.reads.Load(); reads != 0 {
			t.Errorf("%d read indexes", reads)
		}
	})
}

// The follower has published "sold out", and has not received the acknowledged release.
func TestFollowerSeesARelease(t *testing.T) {
	forColdAndHot(t, func(t *testing.T, hot bool) {
		for _, cut := range []bool{false, true} {
			withFollower(t, hot, func(t *testing.T, f *refuser, held stock.OrderID) {
				f.cut.Store(cut)
				f.leader.must(&ledger.Cancel{Order: held})
				want(t, "order", f.refuse(place("tea", "bob", "new")), forwarded)
			})
		}
	})
}

func TestFollowerSharesOnlyALaterReadIndex(t *testing.T) {
	withFollower(t, false, func(t *testing.T, f *refuser, held stock.OrderID) {
		release := f.holdRead()
		early := f.begin(place("tea", "bob", "early"))
		f.leader.must(&ledger.Cancel{Order: held})
		var late []<-chan stock.Outcome
		for range 20 {
			late = append(late, f.begin(place("tea", "bob", "late")))
		}
		// The actor decides the early order before the release arrives.
		f.afterRead.Store(new(func() { <-time.After(time.Millisecond) }))
		release()
		want(t, "the order before the release", <-early, stock.SoldOutPending)
		for _, answer := range late {
			want(t, "an order after the release", <-answer, forwarded)
		}
		if reads := f.reads.Load(); reads != 2 {
			t.Errorf("%d read indexes, want 2", reads)
		}
	})
}

// An actor replies before the leader's other actors have applied the same entry.
func TestReadIndexCoversAnEntryThatIsPartlyApplied(t *testing.T) {
	withFollower(t, false, func(t *testing.T, f *refuser, held stock.OrderID) {
		f.leader.must(spec("slow", 1, true))
		gate := make(chan struct{})
		defer close(gate)
		go f.leader.replica.visit(context.Background(), &visitor{ledger: func(l *ledger.Ledger, _ uint64) {
			if l.Name() == "slow" {
				<-gate
			}
		}})
		synctest.Wait()
		f.leader.replica.submit([]item{{cmd: &ledger.Expire{SKU: "slow"}, term: 1}})
		f.leader.must(&ledger.Cancel{Order: held})
		want(t, "order", f.refuse(place("tea", "bob", "new")), forwarded)
	})
}

// The leader's actors may not have applied an entry above the read index yet. If the follower
// showed its effect, a later read at the leader would go back in time.
func TestFollowerAheadOfTheLeaderForwards(t *testing.T) {
	for name, c := range map[string]struct {
		change func(held stock.OrderID) ledger.Request
		code   stock.Code
	}{
		"the SKU":     {func(held stock.OrderID) ledger.Request { return &ledger.Confirm{Order: held} }, forwarded},
		"all SKUs":    {func(stock.OrderID) ledger.Request { return &ledger.EraseUser{User: "ada"} }, forwarded},
		"another SKU": {func(stock.OrderID) ledger.Request { return spec("coffee", 1, false) }, stock.SoldOutPending},
	} {
		withFollower(t, false, func(t *testing.T, f *refuser, held stock.OrderID) {
			release := f.holdRead()
			answer := f.begin(place("tea", "bob", "new"))
			f.leader.must(c.change(held))
			f.catchUp()
			release()
			want(t, "after a change of "+name, <-answer, c.code)
		})
	}
}

// The leader has not logged the expiry, but would release the hold for this order (R3).
func TestFollowerForwardsIfAHoldIsDue(t *testing.T) {
	withFollower(t, false, func(t *testing.T, f *refuser, _ stock.OrderID) {
		release, _ := f.leader.log.hold()
		defer release()
		<-time.After(599 * time.Second)
		want(t, "before the deadline", f.refuse(place("tea", "bob", "new")), stock.SoldOutPending)
		<-time.After(2 * time.Second)
		want(t, "after the deadline", f.refuse(place("tea", "bob", "new")), forwarded)
	})
}

func TestFollowerNeedsAMajorityInItsTerm(t *testing.T) {
	for name, fault := range map[string]func(*refuser){
		"it has voted in a higher term": func(f *refuser) { f.term.Store(2) },
		"it is no voter":                func(f *refuser) { f.leader.log.learner.Store(true) },
		"the leader has stepped down":   func(f *refuser) { f.leader.log.enter(2, false) },
		"the new term is not open": func(f *refuser) {
			f.leader.log.enter(2, true)
			f.term.Store(2)
		},
	} {
		withFollower(t, false, func(t *testing.T, f *refuser, _ stock.OrderID) {
			fault(f)
			want(t, name, f.refuse(place("tea", "bob", "new")), forwarded)
		})
	}
}

// A crowd must not wait for the timeout again and again.
func TestLaggingFollowerPauses(t *testing.T) {
	withFollower(t, false, func(t *testing.T, f *refuser, _ stock.OrderID) {
		f.cut.Store(true)
		f.leader.must(spec("coffee", 1, false))
		began := time.Now()
		for range 10 {
			want(t, "while it lags", f.refuse(place("tea", "bob", "new")), forwarded)
		}
		failed, _ := reading(t, f.replica.metrics.follower[noReadIndex])
		if waited := time.Since(began); waited != readIndexTimeout || failed != 1 {
			t.Errorf("ten orders waited %v, and %v got no read index", waited, failed)
		}
		f.cut.Store(false)
		<-time.After(readIndexPause)
		synctest.Wait()
		want(t, "after the pause", f.refuse(place("tea", "bob", "new")), stock.SoldOutPending)
	})
}

// The leader could sell the released unit, so the follower must not use up the order's time.
func TestLaggingFollowerLeavesTimeForTheLeader(t *testing.T) {
	withFollower(t, false, func(t *testing.T, f *refuser, held stock.OrderID) {
		f.cut.Store(true)
		f.leader.must(&ledger.Cancel{Order: held})
		ctx, cancel := context.WithTimeout(t.Context(), readIndexTimeout/2)
		defer cancel()
		order := place("tea", "bob", "new")
		want(t, "at the follower", f.gateway.Refuse(ctx, []ledger.Request{order})[0], forwarded)
		if ctx.Err() != nil {
			t.Error("no time is left")
		}
		<-time.After(readIndexTimeout)
	})
}

func TestOneCallerLeavesAFollowerToOthers(t *testing.T) {
	withFollower(t, false, func(t *testing.T, f *refuser, _ stock.OrderID) {
		by := func(caller string) ledger.Request {
			order := place("tea", "bob", "new")
			order.Caller = caller
			return order
		}
		release := f.holdRead()
		go f.gateway.Refuse(t.Context(), slices.Repeat([]ledger.Request{by("partner")}, f.replica.cfg.MaxTokens))
		synctest.Wait()
		for range 10 {
			want(t, "an order without a token", f.refuse(by("partner")), forwarded)
		}
		shop := f.begin(by("shop"))
		f.replica.indexer.mu.Lock()
		waiting := len(f.replica.indexer.waiting)
		f.replica.indexer.mu.Unlock()
		release()
		want(t, "the shop's order", <-shop, stock.SoldOutPending)
		if waiting != 1 {
			t.Errorf("%d calls waited for the next read index, want only the shop's", waiting)
		}
	})
}

// Callers that wait for their replies would otherwise split into ever more groups, each with a
// round trip to the leader.
func TestCallersShareReadIndexes(t *testing.T) {
	for _, callers := range []int{1, 50} {
		withFollower(t, false, func(t *testing.T, f *refuser, _ stock.OrderID) {
			const rounds = 20
			var all sync.WaitGroup
			began := time.Now()
			for i := range callers {
				all.Go(func() {
					for range rounds {
						<-time.After(time.Duration(1+i) * time.Microsecond)
						f.afterRead.Store(new(func() { <-time.After(100 * time.Microsecond) }))
						f.refuse(place("tea", "bob", "new"))
					}
				})
			}
			all.Wait()
			// Only the last round can lack a caller, and wait for it.
			if reads, took := f.reads.Load(), time.Since(began); reads > rounds+2 || took > 2*maxGather+rounds*200*time.Microsecond {
				t.Errorf("%d callers needed %d read indexes and %v", callers, reads, took)
			}
		})
	}
}

func TestFollowerRefusesACart(t *testing.T) {
	withFollower(t, false, func(t *testing.T, f *refuser, held stock.OrderID) {
		f.leader.must(spec("cups", 5, false))
		f.catchUp()
		ask := ledger.Ask{User: "bob", Lines: []stock.Wanted{{Qty: 1}}}
		checks := []ledger.Request{&ledger.Check{SKU: "cups", Ask: ask}, &ledger.Check{SKU: "tea", Ask: ask}}
		outs := f.gateway.Refuse(t.Context(), checks)
		want(t, "the line in stock", outs[0], stock.OK)
		want(t, "the sold-out line", outs[1], stock.SoldOutPending)
		refusal := &stock.Refusal{SKU: "tea", Code: outs[1].Code, Detail: outs[1].Detail}
		begin := &ledger.BeginPlace{Meta: ledger.Meta{Key: "cart"}, SKU: "cups", User: "bob", Plan: ledger.Plan{Refusal: refusal}}
		want(t, "the Begin", f.refuse(begin), stock.SoldOutPending)

		f.leader.must(&ledger.Cancel{Order: held})
		synctest.Wait()
		for _, out := range f.gateway.Refuse(t.Context(), checks) {
			want(t, "a line of a cart that could succeed", out, forwarded)
		}
	})
}

// A request with a read index has no deadline, so it must not reach the log of a replica that has
// become the leader meanwhile.
func TestRequestWithAReadIndexIsNeverProposed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t, nil)
		defer n.close()
		n.must(spec("tea", 1, false))
		for _, order := range []*ledger.Place{place("tea", "bob", "new"), {Meta: ledger.Meta{Key: "k", Retry: true}, SKU: "coffee"}} {
			group := n.replica.takeTokens([]ledger.Request{order})
			group.readIndex = &ReadIndex{Started: 100, Applied: 100}
			n.replica.dispatch(group)
			outs := make([]stock.Outcome, 1)
			group.wait(t.Context(), outs)
			want(t, order.SKU, outs[0], stock.NoLeader)
		}
	})
}

func TestRefusedCartPassesNoCheckOfAnotherBuyer(t *testing.T) {
	check := func(user string) ledger.Request { return &ledger.Check{Ask: ledger.Ask{User: user}} }
	outs := []stock.Outcome{{Code: stock.OK}, {Code: stock.SoldOut}, {Code: stock.OK}}
	keepRefusals([]ledger.Request{check("ann"), check("ann"), check("bob")}, outs)
	if outs[0].Code != stock.OK || outs[1].Code != stock.SoldOut || outs[2].Code != 0 {
		t.Errorf("got %v, %v and %v", outs[0].Code, outs[1].Code, outs[2].Code)
	}
}
