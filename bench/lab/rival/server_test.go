package rival

import (
	"context"
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"holdfast/bench/adapter"
	"holdfast/bench/benchtest"
	"holdfast/bench/sale"
	"holdfast/internal/testkit/waittest"
	"holdfast/stock"
)

func TestMain(m *testing.M) {
	// After a failed connection, go-redis has a goroutine that outlives Close by up to a second.
	goleak.VerifyTestMain(m, goleak.IgnoreAnyFunction("github.com/redis/go-redis/v9/internal/pool.(*ConnPool).tryDial"))
}

// testContract checks that a compared system sells correctly. A wrong sale could be fast for free.
func testContract(t *testing.T, target adapter.Target) {
	for name, test := range map[string]func(*testing.T, shop){
		"stock": sellsExactlyN, "limit": keepsLimit, "idempotency": replaysKeys, "fences": resolves, "units": countsUnits,
	} {
		t.Run(name, func(t *testing.T) { test(t, shop{t, target, name + "/"}) })
	}
	if _, err := target.Counters(t.Context(), "missing"); err == nil {
		t.Error("a missing SKU has counters")
	}
	shop{t, target, ""}.expect("sku_not_found", sale.Order{Key: "a", SKU: "missing", User: "ann", Qty: 1})
	a := target.About()
	if a.Version == "" || !strings.HasPrefix(a.Durability, "fsync on 1 node") || !strings.HasSuffix(a.Durability, "no replica") {
		t.Errorf("%+v", a)
	}
}

func TestRedisSellsCorrectlyAndCleansUp(t *testing.T) {
	ctx := t.Context()
	host, err := OpenRedis(ctx, "", Options{Dir: benchtest.EmptyAfterTest(t), Connections: 8})
	benchtest.CloseAfterTest(t, host, err)
	t.Run("existing server", func(t *testing.T) {
		guest, err := OpenRedis(ctx, "redis://"+host.client.Options().Addr, Options{Connections: 8})
		benchtest.CloseAfterTest(t, guest, err)
		testContract(t, guest)
	})
	t.Run("whole orders", func(t *testing.T) {
		guest, err := OpenRedisOrders(ctx, "redis://"+host.client.Options().Addr, Options{Connections: 8})
		benchtest.CloseAfterTest(t, guest, err)
		testContract(t, guest)
		testCarts(t, guest, guest.Carts())
		testVariants(shop{t, guest, "variants/"})
	})
	if n, err := host.client.DBSize(ctx).Result(); n != 0 || err != nil {
		t.Errorf("%d keys remain, %v", n, err)
	}
}

func testVariants(s shop) {
	sku := s.create(sale.SKU{Name: "shoe", Stock: 3, LimitPerUser: 1, Variants: []stock.VariantSpec{{Name: "S", Stock: 1}, {Name: "M", Stock: 2}}})
	s.expect("accepted", sale.Order{Key: "a", SKU: sku, Variant: "S", User: "ann", Qty: 1})
	s.expect("idempotency_key_reused", sale.Order{Key: "a", SKU: sku, Variant: "M", User: "ann", Qty: 1})
	s.expect("limit_exceeded", sale.Order{Key: "b", SKU: sku, Variant: "M", User: "ann", Qty: 1})
	s.expect("sold_out", sale.Order{Key: "c", SKU: sku, Variant: "S", User: "bob", Qty: 1})
	s.expect("accepted", sale.Order{Key: "d", SKU: sku, Variant: "M", User: "bob", Qty: 1})
	s.expectCounters(sku, sale.Counters{Stock: 3, Available: 1, Held: 2}, 2)
}

// testCarts checks the refusals that the scenarios, with their unlimited stock, never meet.
func testCarts(t *testing.T, target adapter.Target, carts adapter.Carts) {
	ctx := t.Context()
	s := shop{t, target, ""}
	s.create(sale.SKU{Name: "quota", Stock: 10, LimitPerUser: 3, HoldTTL: time.Hour})
	for _, name := range []string{"a", "b", "c"} {
		s.create(sale.SKU{Name: name, Stock: 2, HoldTTL: time.Hour})
	}
	lines := func(a, b, c int64) []sale.Line {
		all := []sale.Line{{SKU: "a", Qty: a}, {SKU: "b", Qty: b}, {SKU: "c", Qty: c}, {SKU: "quota", Qty: a + b + c}}
		return slices.DeleteFunc(all, func(line sale.Line) bool { return line.Qty == 0 })
	}
	cart := sale.Cart{Key: "k", User: "ann", Lines: lines(1, 1, 1)}
	place := func(key, user string, lines []sale.Line) sale.Reply {
		r, _ := carts.Place(ctx, sale.Cart{Key: key, User: user, Lines: lines})
		return r
	}
	change := func(revision int64, lines []sale.Line) sale.Reply {
		r, _ := carts.Change(ctx, sale.Change{Order: cart.Order(), ID: "k", Revision: revision, Lines: lines})
		return r
	}
	update := func(step sale.Step, revision int64) sale.Reply {
		return carts.Update(ctx, sale.Update{Order: cart.Order(), ID: "k", Step: step, Payment: "p", Revision: revision})
	}
	accepted := sale.Reply{Status: sale.Accepted, ID: "k"}
	for i, c := range []struct{ got, want sale.Reply }{
		{place("k", "ann", cart.Lines), accepted},
		{place("k", "ann", lines(2, 1, 1)), adapter.Refused("idempotency_key_reused")},
		{place("l", "ann", lines(1, 0, 0)), adapter.Refused("limit_exceeded")},
		{place("m", "bob", lines(1, 2, 0)), adapter.Refused("insufficient_stock")},
		{change(1, lines(2, 1, 1)), adapter.Refused("limit_exceeded")},
		{change(1, lines(2, 1, 0)), accepted},
		{change(1, cart.Lines), adapter.Refused("revision_mismatch")},
		{update(sale.Return, 0), adapter.Refused("invalid_state")},
		{update(sale.Pay, 1), adapter.Refused("revision_mismatch")},
		{update(sale.Pay, 2), accepted},
		{update(sale.Pay, 2), accepted},
		{update(sale.Cancel, 0), adapter.Refused("invalid_state")},
		{change(2, cart.Lines), adapter.Refused("invalid_state")},
	} {
		if c.got != c.want {
			t.Errorf("request %d: got %+v, want %+v", i, c.got, c.want)
		}
	}
	s.expectCounters("b", sale.Counters{Stock: 2, Available: 1, Sold: 1}, 0)
	s.expectCounters("c", sale.Counters{Stock: 2, Available: 2}, 0)
	s.expectCounters("quota", sale.Counters{Stock: 10, Available: 7, Sold: 3}, 0)
}

func TestPostgresSellsCorrectlyAndCleansUp(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	host, err := OpenPostgres(ctx, "", Options{Connections: 8})
	benchtest.CloseAfterTest(t, host, err)
	t.Run("existing server", func(t *testing.T) {
		guest, err := OpenPostgres(ctx, host.pool.Config().ConnString(), Options{Connections: 8})
		benchtest.CloseAfterTest(t, guest, err)
		testContract(t, guest)
	})
	t.Run("carts", func(t *testing.T) {
		guest, err := OpenPostgresCarts(ctx, host.pool.Config().ConnString(), Options{Connections: 8})
		benchtest.CloseAfterTest(t, guest, err)
		testContract(t, guest)
		testCarts(t, guest, guest.Carts())
		s := shop{t, guest, ""}
		sku := s.create(sale.SKU{Name: "brief", Stock: 1, LimitPerUser: 1, HoldTTL: time.Millisecond})
		s.expect("accepted", sale.Order{Key: "a", SKU: sku, User: "ann", Qty: 1})
		waittest.Until(t, "the hold expires", func() bool { return s.orders(sku)[0].State == "expired" })
		s.expect("accepted", sale.Order{Key: "b", SKU: sku, User: "ann", Qty: 1})
	})
	var n int
	err = host.pool.QueryRow(ctx, "select count(*) from pg_namespace where nspname like 'holdfast_bench%'").Scan(&n)
	if n != 1 || err != nil {
		t.Errorf("%d schemas remain, want 1; %v", n, err)
	}
}

func TestRedisAcknowledgesOnlyReplicatedOrders(t *testing.T) {
	target, err := OpenRedis(t.Context(), "", Options{Dir: benchtest.EmptyAfterTest(t), Connections: 8, Replicated: true, AutoPipeline: true})
	benchtest.CloseAfterTest(t, target, err)
	s := shop{t, target, ""}
	sellsExactlyN(t, s)
	want := "fsync on 2 of 3 nodes (WAITAOF 1 1)"
	lacksCommand := target.client.Do(t.Context(), "waitaof", 0, 0, 0).Err() != nil
	if lacksCommand {
		want = "fsync on 1 node, received by a second (WAIT 1)"
	}
	if a := target.About(); a.Replicas != 3 || a.Durability != want || a.UnsyncedReplica != lacksCommand {
		t.Errorf("%+v", a)
	}
	sku := s.create(sale.SKU{Name: "shoe", Stock: 5})
	if err := errors.Join(target.replicas[0].close(), target.replicas[1].close()); err != nil {
		t.Fatal(err)
	}
	target.waitTimeout = time.Millisecond
	if r := s.place(sale.Order{Key: "k", SKU: sku, User: "u", Qty: 1})[0]; r != adapter.Unknown("not_replicated") {
		t.Errorf("without replicas: %+v", r)
	}
}

func TestPostgresWaitsForItsStandby(t *testing.T) {
	t.Parallel()
	target, err := OpenPostgres(t.Context(), "", Options{Connections: 8, Replicated: true})
	benchtest.CloseAfterTest(t, target, err)
	countsUnits(t, shop{t, target, ""})
	var state string
	err = target.pool.QueryRow(t.Context(), "select sync_state from pg_stat_replication").Scan(&state)
	if a := target.About(); err != nil || state != "sync" || a.Replicas != 2 {
		t.Errorf("standby is %q, %v: %+v", state, err, a)
	}
}

func TestUnreachableServerFailsToOpen(t *testing.T) {
	for _, url := range []string{"redis://127.0.0.1:1", "http://127.0.0.1:1"} {
		if _, err := OpenRedis(t.Context(), url, Options{Connections: 1}); err == nil {
			t.Errorf("opened %s", url)
		}
	}
	if _, err := OpenPostgres(t.Context(), "postgres://127.0.0.1:1/none", Options{Connections: 1}); err == nil {
		t.Error("opened PostgreSQL")
	}
}

func TestFailedServerStartReportsItsOutput(t *testing.T) {
	var s server
	if err := s.makeDir(benchtest.EmptyAfterTest(t), ""); err != nil {
		t.Fatal(err)
	}
	_, err := s.start(t.Context(), func(context.Context, string) error { return io.EOF }, "sh", "-c", "echo bad option")
	if err == nil || !strings.Contains(err.Error(), "bad option") || s.close() != nil {
		t.Error(err)
	}
}

type shop struct {
	*testing.T
	target adapter.Target
	prefix string
}

func (s shop) create(sku sale.SKU) string {
	s.Helper()
	sku.Name = s.prefix + sku.Name
	if err := s.target.Create(s.Context(), []sale.SKU{sku}); err != nil {
		s.Fatal(err)
	}
	return sku.Name
}

func (s shop) place(orders ...sale.Order) []sale.Reply {
	replies := make([]sale.Reply, len(orders))
	s.target.Place(s.Context(), orders, replies)
	return replies
}

func (s shop) expect(reason string, o sale.Order) sale.Reply {
	s.Helper()
	a := s.place(o)[0]
	want := sale.Reply{Status: sale.Refused, Reason: reason}
	if reason == "accepted" {
		want = sale.Reply{Status: sale.Accepted, ID: a.ID}
	}
	if a != want || (a.Status == sale.Accepted && a.ID == "") {
		s.Errorf("%+v: got %+v, want %s", o, a, reason)
	}
	return a
}

func (s shop) orders(sku string) []sale.Record {
	s.Helper()
	var all []sale.Record
	if err := s.target.Sources(s.Context(), []string{sku})[0].Orders(func(o sale.Record) { all = append(all, o) }); err != nil {
		s.Fatal(err)
	}
	return all
}

func (s shop) expectCounters(sku string, want sale.Counters, orders int) {
	s.Helper()
	got, err := s.target.Counters(s.Context(), sku)
	if err != nil || got != want {
		s.Errorf("counters are %+v, %v, want %+v", got, err, want)
	}
	if all := s.orders(sku); len(all) != orders {
		s.Errorf("%d orders exist, want %d", len(all), orders)
	}
}

func (s shop) placeConcurrently(calls [][]sale.Order) []sale.Reply {
	var wg sync.WaitGroup
	all := make([][]sale.Reply, len(calls))
	for i, orders := range calls {
		wg.Go(func() { all[i] = s.place(orders...) })
	}
	wg.Wait()
	return slices.Concat(all...)
}

func sellsExactlyN(t *testing.T, s shop) {
	const stock, callers = 100, 8
	for _, batch := range []int{1, 7} {
		sku := s.create(sale.SKU{Name: fmt.Sprint(batch), Stock: stock, LimitPerUser: 1})
		accepted := 0
		for round := range 5*stock/callers/batch + 1 {
			calls := make([][]sale.Order, callers)
			for caller := range calls {
				for i := range batch {
					id := fmt.Sprintf("%d-%d-%d", round, caller, i)
					calls[caller] = append(calls[caller], sale.Order{Key: "k" + id, SKU: sku, User: "u" + id, Qty: 1})
				}
			}
			for _, a := range s.placeConcurrently(calls) {
				switch {
				case a.Status == sale.Accepted:
					accepted++
				case a.Status != sale.Refused || a.Reason != "sold_out":
					t.Errorf("batch %d: %+v", batch, a)
				}
			}
		}
		if accepted != stock {
			t.Errorf("batch %d: %d were accepted, the stock is %d", batch, accepted, stock)
		}
		s.expectCounters(sku, sale.Counters{Stock: stock, Held: stock}, stock)
	}
}

func keepsLimit(t *testing.T, s shop) {
	sku := s.create(sale.SKU{Name: "shoe", Stock: 100, LimitPerUser: 1})
	calls := make([][]sale.Order, 20)
	for i := range calls {
		calls[i] = []sale.Order{{Key: fmt.Sprint(i), SKU: sku, User: "ann", Qty: 1}}
	}
	accepted := 0
	for _, a := range s.placeConcurrently(calls) {
		if a.Status == sale.Accepted {
			accepted++
		} else if a.Reason != "limit_exceeded" {
			t.Errorf("%+v", a)
		}
	}
	if accepted != 1 {
		t.Errorf("%d orders of one user were accepted", accepted)
	}
	s.expect("limit_exceeded", sale.Order{Key: "two", SKU: sku, User: "bob", Qty: 2})
	s.expect("accepted", sale.Order{Key: "one", SKU: sku, User: "bob", Qty: 1})
	s.expectCounters(sku, sale.Counters{Stock: 100, Available: 98, Held: 2}, 2)

	free := s.create(sale.SKU{Name: "sock", Stock: 10})
	s.expect("accepted", sale.Order{Key: "1", SKU: free, User: "ann", Qty: 3})
	s.expect("accepted", sale.Order{Key: "2", SKU: free, User: "ann", Qty: 3})
	s.expectCounters(free, sale.Counters{Stock: 10, Available: 4, Held: 6}, 2)
}

func replaysKeys(t *testing.T, s shop) {
	sku := s.create(sale.SKU{Name: "shoe", Stock: 1})
	o := sale.Order{Key: "same", SKU: sku, User: "ann", Qty: 1}
	calls := make([][]sale.Order, 20)
	for i := range calls {
		calls[i] = []sale.Order{o}
	}
	id := s.expect("accepted", o).ID
	for _, a := range append(s.placeConcurrently(calls), s.place(o, o)...) {
		if a != (sale.Reply{Status: sale.Accepted, ID: id}) {
			t.Errorf("the same key was answered with %+v, at first with id %s", a, id)
		}
	}
	s.expect("idempotency_key_reused", sale.Order{Key: "same", SKU: sku, User: "bob", Qty: 1})
	s.expect("idempotency_key_reused", sale.Order{Key: "same", SKU: sku, User: "ann", Qty: 2})
	s.expectCounters(sku, sale.Counters{Stock: 1, Held: 1}, 1)

	first := s.create(sale.SKU{Name: "cap", Stock: 5, LimitPerUser: 1})
	for i := range calls {
		calls[i] = []sale.Order{{Key: "at once", SKU: first, User: "ann", Qty: 1}}
	}
	for _, a := range s.placeConcurrently(calls) {
		if a.Status != sale.Accepted {
			t.Errorf("copies of one request at once: %+v", a)
		}
	}
	s.expectCounters(first, sale.Counters{Stock: 5, Available: 4, Held: 1}, 1)
}

func resolves(t *testing.T, s shop) {
	sku := s.create(sale.SKU{Name: "shoe", Stock: 3})
	came := sale.Order{Key: "came", SKU: sku, User: "ann", Qty: 1}
	lost := sale.Order{Key: "lost", SKU: sku, User: "ann", Qty: 1}
	id := s.expect("accepted", came).ID
	for range 2 {
		if a, err := s.target.Resolve(t.Context(), came); err != nil || a != (sale.Reply{Status: sale.Accepted, ID: id}) {
			t.Errorf("an order that was accepted resolves to %+v, %v", a, err)
		}
		if a, err := s.target.Resolve(t.Context(), lost); err != nil || a.Status != sale.Fenced {
			t.Errorf("an order that was never sent resolves to %+v, %v", a, err)
		}
	}
	s.expect("fenced", lost)
	other := sale.Order{Key: "came", SKU: sku, User: "bob", Qty: 1}
	if a, err := s.target.Resolve(t.Context(), other); err != nil || a.Status != sale.Fenced {
		t.Errorf("an order with a reused key resolves to %+v, %v", a, err)
	}
	s.expectCounters(sku, sale.Counters{Stock: 3, Available: 2, Held: 1}, 1)
}

func countsUnits(_ *testing.T, s shop) {
	sku := s.create(sale.SKU{Name: "shoe", Stock: 5})
	s.expect("accepted", sale.Order{Key: "a", SKU: sku, User: "ann", Qty: 3})
	s.expect("insufficient_stock", sale.Order{Key: "b", SKU: sku, User: "bob", Qty: 3})
	s.expect("accepted", sale.Order{Key: "c", SKU: sku, User: "cid", Qty: 2})
	s.expect("sold_out", sale.Order{Key: "d", SKU: sku, User: "dan", Qty: 1})
	s.expectCounters(sku, sale.Counters{Stock: 5, Held: 5}, 2)
	want := sale.Record{ID: "a", Key: "a", SKU: sku, User: "ann", Qty: 3, State: "held"}
	matches := func(r sale.Record) bool {
		want.Revision = min(r.Revision, 1) // A target without changes has no revisions.
		return reflect.DeepEqual(r, want)
	}
	if all := s.orders(sku); !slices.ContainsFunc(all, matches) {
		s.Errorf("orders are %+v, among them should be %+v", all, want)
	}
}
