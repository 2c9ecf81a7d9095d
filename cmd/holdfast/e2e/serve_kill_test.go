package e2e

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast/bench/fleet/child"
	"holdfast/bench/sale"
	"holdfast/client"
	"holdfast/cmd/holdfast/demo"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
	"holdfast/storage"
	"holdfast/storage/pgtest"
)

var (
	kills         = flag.Int("kills", 4, "number of node kills in TestKilledUnderLoad; 20 for acceptance")
	killSeed      = flag.Uint64("killseed", 0, "seed of TestKilledUnderLoad; 0 picks one")
	databaseKills = flag.Int("pgkills", 1, "number of PostgreSQL kills in TestKilledWithPostgres; 5 for acceptance")
)

const (
	plenty      = "plenty"
	scarce      = "scarce"
	scarceStock = 600
	loadWorkers = 16
)

// After each SIGKILL under load, every unknown outcome can be resolved by its key, and SQLite
// converges to exactly the acknowledged orders. The scarce SKU sells exactly its stock.
func TestKilledUnderLoad(t *testing.T) {
	longtest.SkipOutsideGate(t, "TestLeadersKilledUnderLoad kills nodes too")
	t.Parallel()
	r := newKillRun(t, "")
	for r.nextRound() {
		r.loadAndKill(func() {})
		r.start()
		r.resolve()
		r.awaitStored()
	}
	r.finish()
}

// The same holds for PostgreSQL, which is killed too. The node starts and sells while it is down.
func TestKilledWithPostgres(t *testing.T) {
	longtest.Skip(t, wholeProcesses)
	t.Parallel()
	server := pgtest.Start(t)
	_, sink := server.Schema(t)
	r, killed := newKillRun(t, sink), 0
	for r.nextRound() {
		if r.round**databaseKills / *kills <= killed {
			r.loadAndKill(func() {})
			r.start()
		} else {
			killed++
			r.loadAndKill(func() { server.Kill(t) })
			r.start()
			for range 20 {
				if !r.order(waittest.Context(t)) {
					t.Fatal("no order accepted while the database is down")
				}
			}
			server.Start(t)
		}
		r.resolve()
		r.awaitStored()
	}
	r.finish()
	r.checkCursors()
	if killed < *databaseKills {
		t.Errorf("PostgreSQL was killed only %d times", killed)
	}
}

// killRun is a node that is killed repeatedly, and the replies that its clients received.
type killRun struct {
	t              *testing.T
	dir, sink      string
	args           []string
	node           *child.Node
	once, retrying *client.Client
	log            *sale.Log
	round          int
	lostReplies    int
	scarceSold     atomic.Int64

	mu              sync.Mutex // guards the fields below
	random          *rand.Rand
	orders          int
	unknownPayments []sale.Update
}

// newKillRun starts a node that flushes to a PostgreSQL URL, or to SQLite if postgres is "".
func newKillRun(t *testing.T, postgres string) *killRun {
	seed := cmp.Or(*killSeed, rand.Uint64())
	t.Logf("to repeat: go test ./cmd/holdfast/e2e -run %s -args -kills %d -killseed %d", t.Name(), *kills, seed)
	addrs, err := child.FreeAddrs(3)
	if err != nil {
		t.Fatal(err)
	}
	r := &killRun{t: t, dir: filepath.Join(t.TempDir(), "node"), log: sale.NewLog(1), random: rand.New(rand.NewPCG(seed, 1))}
	r.sink = cmp.Or(postgres, filepath.Join(r.dir, "orders.db"))
	r.args = []string{
		"--http", addrs[0], "--admin", addrs[1], "--peer", addrs[2], "--sink", cmp.Or(postgres, "sqlite"),
		"--log-level", "warn", "--snapshot-bytes", "16384", "--bootstrap-wait", "0s", "--drain-timeout", "2m",
	}
	r.start()
	r.once = clientOf(t, r.node)
	r.retrying = r.once.Retrying(client.RetryPolicy{AttemptTimeout: time.Minute, MaxBackoff: 50 * time.Millisecond, WaitForLeader: true})
	for _, spec := range []client.SKUSpec{
		{SKU: plenty, Stock: 10_000_000, HoldTTLMS: 3_600_000, Hot: true},
		{SKU: scarce, Stock: scarceStock, Mode: "on_order"},
	} {
		if _, err := r.retrying.CreateSKU(t.Context(), spec); err != nil {
			t.Fatal(err)
		}
		r.log.AddSKUs(sale.SKU{Name: spec.SKU, Stock: spec.Stock, Mode: spec.Mode})
	}
	return r
}

func (r *killRun) start() { r.node = launch(r.t, r.dir, r.args...) }

// nextRound adds rounds if no kill has hit a request yet.
func (r *killRun) nextRound() bool {
	r.round++
	return r.round <= *kills || (r.lostReplies == 0 && r.round <= *kills+10)
}

// loadAndKill kills the node after a random number of orders. It calls halfway after half of them.
func (r *killRun) loadAndKill(halfway func()) {
	ctx := waittest.Context(r.t)
	base, orders := r.log.Accepted(), 50+r.random.Int64N(600)
	var workers sync.WaitGroup
	defer workers.Wait()
	defer r.node.Kill()
	for range loadWorkers {
		workers.Go(func() {
			for r.order(ctx) {
			}
		})
	}
	waittest.Until(r.t, "half of the orders", func() bool { return r.log.Accepted() >= base+orders/2 })
	halfway()
	waittest.Until(r.t, "all orders", func() bool { return r.log.Accepted() >= base+orders })
	if r.round == 2 { // Later starts and the final replay must begin with a snapshot.
		waittest.Until(r.t, "a snapshot", func() bool {
			found, _ := filepath.Glob(filepath.Join(r.dir, "snapshots", "shard-*", "*.snap"))
			return len(found) > 0
		})
	}
}

// order places one order and pays for some. It returns false once the node is down.
func (r *killRun) order(ctx context.Context) bool {
	r.mu.Lock()
	r.orders++
	o := sale.Order{Key: fmt.Sprint("key-", r.orders), SKU: plenty, User: fmt.Sprint("user-", r.orders), Qty: 1}
	pay := r.random.IntN(3) == 0
	if r.random.IntN(8) == 0 && int(r.scarceSold.Load()) < min(r.round, *kills)*scarceStock/(*kills+1) {
		o.SKU, pay = scarce, false
	}
	r.mu.Unlock()
	reply := r.place(ctx, r.once, o)
	if reply.Status != sale.Accepted {
		return false
	}
	return !pay || r.pay(ctx, r.once, sale.Update{Order: o, ID: reply.ID, Step: sale.Pay, Payment: "pay-" + o.Key})
}

// statusOf fails the test on a refusal: the load never exceeds the stock.
func (r *killRun) statusOf(err error) sale.Status {
	switch {
	case err == nil:
		return sale.Accepted
	case client.IsUnknown(err):
		return sale.Unknown
	case !client.IsNotExecuted(err) || client.IsRefused(err):
		r.t.Errorf("round %d: %v", r.round, err)
	}
	return sale.Failed
}

func (r *killRun) place(ctx context.Context, c *client.Client, o sale.Order) sale.Reply {
	p, err := c.PlaceOrder(ctx, o.Key, client.NewOrder{SKU: o.SKU, User: o.User})
	reply := sale.Reply{Status: r.statusOf(err), ID: p.ID}
	r.record(o, reply)
	return reply
}

func (r *killRun) record(o sale.Order, reply sale.Reply) {
	if r.log.Placed(o, reply) && o.SKU == scarce {
		r.scarceSold.Add(1)
	}
}

func (r *killRun) pay(ctx context.Context, c *client.Client, u sale.Update) bool {
	_, err := c.Confirm(ctx, u.ID, client.Charge{PaymentID: u.Payment})
	r.log.Updated(u, r.statusOf(err))
	if client.IsUnknown(err) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.unknownPayments = append(r.unknownPayments, u)
	}
	return err == nil
}

// resolve retries half of the orders with an unknown outcome and fences the others.
func (r *killRun) resolve() {
	ctx := waittest.Context(r.t)
	orders, payments := r.log.Unresolved(), r.unknownPayments
	r.lostReplies += len(orders) + len(payments)
	r.unknownPayments = nil
	for _, u := range payments {
		r.pay(ctx, r.retrying, u)
	}
	for i, o := range orders {
		if i%2 == 1 {
			r.place(ctx, r.retrying, o)
			continue
		}
		switch outcome, err := r.retrying.Fence(ctx, o.SKU, o.Key); {
		case err != nil:
			r.t.Errorf("round %d: fence %s: %v", r.round, o.Key, err)
		case outcome.Outcome == client.Accepted:
			r.record(o, sale.Reply{Status: sale.Accepted, ID: outcome.Order.ID})
		default:
			r.record(o, sale.Reply{Status: sale.Fenced})
			r.expectRefusal(o, "fenced")
		}
	}
	if n := len(r.log.Unresolved()) + len(r.unknownPayments); n > 0 {
		r.t.Fatalf("round %d: %d outcomes are still unknown", r.round, n)
	}
}

func (r *killRun) expectRefusal(o sale.Order, code string) {
	if _, err := r.retrying.PlaceOrder(r.t.Context(), o.Key, client.NewOrder{SKU: o.SKU, User: o.User}); client.CodeOf(err) != code {
		r.t.Errorf("round %d: key %s: %v, want %s", r.round, o.Key, err, code)
	}
}

func (r *killRun) check(src sale.Source) error {
	v, err := r.log.Check(src)
	return cmp.Or(err, v.Err())
}

// awaitStored waits until the database has exactly the acknowledged orders and matching counters.
func (r *killRun) awaitStored() {
	waittest.UntilNil(r.t, fmt.Sprintf("round %d: the database converges", r.round), func() error {
		src, err := demo.ReadSink(r.t.Context(), r.sink)
		if err != nil || len(src.Counters) != 2 {
			return fmt.Errorf("%d SKUs: %v", len(src.Counters), err)
		}
		return r.check(src)
	})
}

// finish sells the rest of the scarce SKU, stops the node and checks its log.
func (r *killRun) finish() {
	for i := r.scarceSold.Load(); i < scarceStock; i++ {
		r.place(r.t.Context(), r.retrying, sale.Order{Key: fmt.Sprint("rest-", i), SKU: scarce, User: "ada", Qty: 1})
	}
	r.expectRefusal(sale.Order{Key: "one-more", SKU: scarce, User: "ada"}, "sold_out")
	r.awaitStored()
	stop(r.t, r.node)
	for _, sku := range []string{plenty, scarce} {
		replayed, err := demo.Replay(r.dir, sku)
		if err != nil {
			r.t.Fatal(err)
		}
		if err := r.check(replayed.Source("log")); err != nil || len(replayed.Violations) > 0 {
			r.t.Errorf("%s: %v %q", sku, err, replayed.Violations)
		}
	}
	if r.lostReplies == 0 {
		r.t.Error("no kill hit a request")
	}
	r.t.Logf("%d kills, %d orders acknowledged, %d lost replies resolved", r.round-1, r.log.Accepted(), r.lostReplies)
}

// checkCursors checks that no row of a drained node is ahead of the flush cursors.
func (r *killRun) checkCursors() {
	r.t.Helper()
	ctx := waittest.Context(r.t)
	a, err := storage.OpenAudit(ctx, r.sink)
	if err != nil {
		r.t.Fatal(err)
	}
	defer func() { _ = a.Close() }()
	cursors, err := a.Indexes(ctx)
	if err != nil || len(cursors) != 4 {
		r.t.Fatalf("%d cursors: %v", len(cursors), err)
	}
	furthest := uint64(0)
	for _, index := range cursors {
		furthest = max(furthest, index)
	}
	for row, err := range a.Orders(ctx) {
		if err != nil || uint64(row.Version) > furthest {
			r.t.Fatalf("%s: %v", fmt.Sprint(row), err)
		}
	}
}
