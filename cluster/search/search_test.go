package search

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// shards is a Core whose Book i has the partitions that leave the remainder i.
type shards struct {
	books    [3]*ledger.Book
	detached [3]map[uint32]*ledger.Ledger
	orders   []stock.Order // newest first

	mu    sync.Mutex
	down  bool          // the last shard has no leader
	work  time.Duration // of all steps
	calls int
}

// newShards spreads orders over twelve SKUs, of which three are hot. Most go to the user "guest"
// and to sku-0, so that both need several steps.
func newShards(orders int) *shards {
	s := new(shards)
	apply := func(shard, now int, c ledger.Command) stock.Outcome {
		b := s.books[shard]
		return b.Apply(b.Begin(ledger.Header{Clock: stock.Time(now)}, b.Index()+1), c)
	}
	for i := range s.books {
		s.books[i] = ledger.NewBook()
		s.detached[i] = make(map[uint32]*ledger.Ledger)
		init := &ledger.Init{Settings: stock.DefaultSettings()}
		for p := i; p < stock.Partitions; p += len(s.books) {
			init.Partitions = append(init.Partitions, stock.Partition(p))
		}
		apply(i, 1, init)
	}
	for i := range orders {
		c := &ledger.Place{Meta: ledger.Meta{Key: fmt.Sprint(i)}, SKU: "sku-0", User: "guest", ClientRef: fmt.Sprint("ref-", i%97), Qty: 1}
		if i%5 == 0 {
			c.SKU = fmt.Sprint("sku-", i%12)
			c.User = fmt.Sprint("user-", i%101)
		}
		shard := s.shardOf(c)
		if s.books[shard].Owner(c).Number == 0 {
			apply(shard, 1, &ledger.Create{Spec: stock.Spec{SKU: c.SKU, Stock: 1e6, Mode: stock.ModeHold, HoldTTLMS: 1e6, MaxQty: 1}})
		}
		s.orders = append(s.orders, *apply(shard, 1+i/20, c).Order)
	}
	for _, sku := range []string{"sku-0", "sku-5", "sku-6"} {
		get := &ledger.GetSKU{SKU: sku}
		b := s.books[s.shardOf(get)]
		s.detached[s.shardOf(get)][b.Owner(get).Number] = b.Detach(b.Owner(get).Number)
	}
	slices.SortFunc(s.orders, func(a, b stock.Order) int {
		return stock.SortKey{CreatedAt: a.CreatedAt, ID: a.ID}.Compare(stock.SortKey{CreatedAt: b.CreatedAt, ID: b.ID})
	})
	return s
}

func (s *shards) shardOf(r ledger.Request) int { return int(r.Target().Partition()) % len(s.books) }

func (s *shards) Shards() []stock.Partition { return []stock.Partition{0, 1, 2} }

func (s *shards) DoAll(_ context.Context, rs []ledger.Request) []stock.Outcome {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.calls++
	outs := make([]stock.Outcome, len(rs))
	for i, r := range rs {
		shard := s.shardOf(r)
		owner := s.books[shard].Owner(r)
		if owner.Detached() {
			owner.Ledger = s.detached[shard][owner.Number]
		}
		switch {
		case s.down && shard == len(s.books)-1:
			outs[i].Code = stock.NoLeader
		case owner.Ledger == nil:
			outs[i] = r.(ledger.ShardQuery).AnswerShard(s.books[shard], nil)
		default:
			_, outs[i] = new(ledger.Admission).Admit(owner.Ledger, 0, &ledger.Flight{Req: r})
		}
		if page := outs[i].Page; page != nil {
			s.work += stepCost + time.Duration(page.Found.Work)*rowCost
		}
	}
	return outs
}

func (s *shards) find(searcher *Searcher, q Query, timeout time.Duration) (Page, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return searcher.Find(ctx, s, q)
}

func duringSale() *Searcher {
	return New(Config{Changes: func() int64 { return time.Now().UnixNano() }})
}

// list follows the cursors. The timeout varies, so that parts are divided again.
func (s *shards) list(t *testing.T, searcher *Searcher, q Query) (ids []stock.OrderID, partial bool) {
	for i := 0; ; i++ {
		timeout := time.Duration(1+i%4) * 30 * time.Millisecond
		page, err := s.find(searcher, q, timeout)
		for errors.Is(err, ErrBusy) {
			timeout += 10 * time.Millisecond
			page, err = s.find(searcher, q, timeout)
		}
		if err != nil || len(page.Orders) > q.Limit {
			t.Fatalf("%d orders, %v", len(page.Orders), err)
		}
		for _, o := range page.Orders {
			ids = append(ids, o.ID)
		}
		partial = partial || page.Partial
		q.Cursor = page.Next
		if q.Cursor == "" {
			return ids, partial
		}
	}
}

func TestPagesHaveEachMatchOnce(t *testing.T) {
	s := newShards(16_000)
	for name, q := range map[string]Query{
		"all":                {Limit: 1000},
		"a SKU":              {Filter: stock.OrderFilter{SKU: "sku-5"}, Limit: 30},
		"a reference":        {Filter: stock.OrderFilter{ClientRef: "ref-7"}, Limit: 9},
		"a user":             {Filter: stock.OrderFilter{User: "user-3"}, Limit: 3},
		"a very active user": {Filter: stock.OrderFilter{User: "guest", ClientRef: "ref-7"}, Limit: 20},
	} {
		var want []stock.OrderID
		for _, o := range s.orders {
			if q.Filter.StillMatches(&o) && (q.Filter.ClientRef == "" || q.Filter.ClientRef == o.ClientRef) {
				want = append(want, o.ID)
			}
		}
		synctest.Test(t, func(t *testing.T) {
			if got, partial := s.list(t, New(Config{}), q); partial || !slices.Equal(got, want) {
				t.Errorf("%s: %d orders, want %d newest first; partial: %v", name, len(got), len(want), partial)
			}
			got, partial := s.list(t, duringSale(), q)
			slices.SortFunc(got, stock.OrderID.Compare)
			slices.SortFunc(want, stock.OrderID.Compare)
			if partial != (name != "a user") || !slices.Equal(got, want) {
				t.Errorf("%s, short of time: %d orders, want %d; partial: %v", name, len(got), len(want), partial)
			}
		})
	}
}

func TestFloodOfSearchesKeepsToItsBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShards(600)
		searcher := duringSale()
		scan := Query{Filter: stock.OrderFilter{PaymentID: "none"}, Limit: 9, Party: "staff"}
		start := time.Now()
		var staff sync.WaitGroup
		for range 2 * maxMemorySearches {
			staff.Go(func() {
				for range 5 {
					_, _ = s.find(searcher, scan, time.Minute)
				}
			})
		}
		synctest.Wait()
		if _, err := s.find(searcher, scan, time.Minute); !errors.Is(err, ErrBusy) {
			t.Errorf("a further search of the key: %v", err)
		}
		calls := s.calls
		_, err := s.find(searcher, Query{Filter: stock.OrderFilter{User: "user-0"}, Limit: 9, Party: "staff"}, time.Second)
		if err != nil || time.Since(start) > 0 || s.calls > calls+2 {
			t.Errorf("a buyer's list took %v and %d round trips: %v", time.Since(start), s.calls-calls, err)
		}
		if _, err := s.find(searcher, Query{Limit: 9, Party: "shop"}, 5*time.Second); err != nil {
			t.Errorf("another key: %v", err)
		}
		staff.Wait()
		if budget := (time.Since(start) + 2*burst) / saleSlowdown; s.work > budget || searcher.memoryPacer.running.Used() != 0 {
			t.Errorf("the searches took %v of %v, or have kept a slot", s.work, budget)
		}
	})
}

func TestSearchFailsRatherThanOmitOrders(t *testing.T) {
	s := newShards(600)
	searcher := New(Config{})
	first, _ := s.find(searcher, Query{Limit: 1}, time.Minute)
	other := Query{Filter: stock.OrderFilter{State: stock.StateHeld}, Limit: 1, Cursor: first.Next}
	if _, err := s.find(searcher, other, time.Minute); !errors.Is(err, ErrCursor) {
		t.Errorf("the cursor of another filter: %v", err)
	}
	s.down = true
	for _, user := range []string{"", "user-0"} {
		_, err := s.find(searcher, Query{Filter: stock.OrderFilter{User: user}, Limit: 1}, time.Minute)
		if failed, ok := errors.AsType[*ShardError](err); !ok || failed.Code != stock.NoLeader {
			t.Errorf("user %q without a shard: %v", user, err)
		}
	}
}

func TestLongListOfAUserNeedsTheBudget(t *testing.T) {
	s := newShards(4000)
	searcher := duringSale()
	searcher.memoryPacer.freeAt = time.Now().Add(time.Hour)
	_, err := s.find(searcher, Query{Filter: stock.OrderFilter{User: "guest"}, Limit: 1000}, time.Minute)
	if !errors.Is(err, ErrBusy) || s.calls > 2 {
		t.Errorf("%d round trips without a budget: %v", s.calls, err)
	}
}
