package node

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast/client"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
	"holdfast/storage"
	"holdfast/storage/mysqltest"
	"holdfast/storage/pgtest"
)

var (
	phaseFor = flag.Duration("phase", 700*time.Millisecond, "how long a phase lasts where tests compare latencies, the database up, down or locked, say")
	cutFor   = flag.Duration("cut", time.Second, "how long the network to the database is cut in tests")
)

// shop places, confirms and cancels orders at a steady rate, and records states and latencies.
type shop struct {
	client *client.Client
	watch  *stopwatch
	quit   chan struct{}
	work   sync.WaitGroup

	mu     sync.Mutex // guards the fields below
	states map[string]string
}

func openShop(t *testing.T, c *client.Client, workers int) *shop {
	t.Helper()
	s := &shop{client: c, watch: newStopwatch(), quit: make(chan struct{}), states: make(map[string]string)}
	s.watch.enter("warm")
	for w := range workers {
		sku := fmt.Sprintf("shoe-%d", w)
		if _, err := c.CreateSKU(t.Context(), client.SKUSpec{SKU: sku, Stock: 1_000_000, Hot: w%2 == 0}); err != nil {
			t.Fatal(err)
		}
		s.work.Go(func() { s.sell(t, sku) })
	}
	return s
}

func (s *shop) sell(t *testing.T, sku string) {
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for i := 0; ; i++ {
		select {
		case <-s.quit:
			return
		case <-tick.C:
		}
		key, stop := fmt.Sprint(sku, "-", i), s.watch.start()
		placed, err := s.client.PlaceOrder(context.Background(), key, client.NewOrder{SKU: sku, User: key})
		stop()
		if err != nil {
			t.Errorf("order %s: %v", key, err)
			continue
		}
		state := placed.State
		switch i % 3 {
		case 1:
			o, err := s.client.Confirm(context.Background(), placed.ID, client.Charge{PaymentID: "pay-" + key})
			state = stateOf(t, o, err)
		case 2:
			o, err := s.client.Cancel(context.Background(), placed.ID, "")
			state = stateOf(t, o, err)
		}
		s.mu.Lock()
		s.states[placed.ID] = state
		s.mu.Unlock()
	}
}

func stateOf(t *testing.T, o client.Order, err error) string {
	if err != nil {
		t.Error(err)
	}
	return o.State
}

// during runs a phase, and a quiet one of the same length before it.
func (s *shop) during(t *testing.T, n *Node, phase string, do func()) {
	t.Helper()
	awaitFlushed(t, n)
	s.enter(t, "up")
	pass(t)
	s.enter(t, phase)
	do()
	s.enter(t, "coming back")
}

// enter begins a phase once the current one has had an order, however short it was.
func (s *shop) enter(t *testing.T, phase string) {
	t.Helper()
	waittest.Until(t, "an order before the phase "+phase, s.watch.measured)
	s.watch.enter(phase)
}

func (s *shop) close(t *testing.T) {
	waittest.Until(t, "an order at the end", s.watch.measured)
	close(s.quit)
	s.work.Wait()
	s.watch.report(t, "up")
}

// awaitFlushed waits until storage has everything that was sold before the call.
func awaitFlushed(t *testing.T, n *Node) {
	t.Helper()
	began := time.Now()
	waittest.Until(t, "storage has the orders of before", func() bool {
		return !slices.ContainsFunc(n.flusher.Status(), func(s storage.Status) bool { return s.Err != nil || s.LagMS > time.Since(began).Milliseconds() })
	})
}

func (n *Node) lagging() bool { return strings.Contains(storageDetail(n), "://") }

func TestPostgresSinkUnderLoad(t *testing.T) {
	longtest.Skip(t, "phases of a real PostgreSQL; package storage has the same faults without a node")
	sinkUnderLoad(t, pgtest.Start(t), pgtest.Lock)
}

func TestMySQLSinkUnderLoad(t *testing.T) {
	longtest.Skip(t, "phases of a real MariaDB; package storage has the same faults without a node")
	sinkUnderLoad(t, mysqltest.Start(t), mysqltest.Lock)
}

// databaseServer is a real PostgreSQL or MariaDB server.
type databaseServer interface {
	Addr() string
	Schema(testing.TB) (name, sink string)
	Start(testing.TB)
	Stop(testing.TB)
	Kill(testing.TB)
}

// The database is down at startup, then killed, locked and partitioned under load. No order fails,
// and in the end it holds exactly the acknowledged orders.
func sinkUnderLoad(t *testing.T, server databaseServer, lock func(t testing.TB, sink string, tables ...string) func()) {
	_, sink := server.Schema(t)
	server.Stop(t)
	network := pgtest.NewProxy(t, server.Addr())
	cfg := config(t.TempDir())
	cfg.Sink = network.Route(sink)
	n := open(t, cfg)
	s := openShop(t, n.client(t), 8)
	waittest.Until(t, "the node reports that it cannot flush", n.lagging)
	server.Start(t)
	for range 1 + *laps {
		s.during(t, n, "killed", func() {
			server.Kill(t)
			waittest.Until(t, "the kill is noticed", n.lagging)
			s.enter(t, "down")
			pass(t)
			s.enter(t, "starting") // its own work, on the same processors
			server.Start(t)
		})
	}
	for range *laps {
		s.during(t, n, "locking", func() {
			release := lock(t, sink, "orders", "skus", "cursor")
			waittest.Until(t, "the lock is noticed", n.lagging)
			s.enter(t, "locked")
			pass(t)
			release()
		})
	}
	s.during(t, n, "cut", func() {
		network.Cut()
		for began := time.Now(); time.Since(began) < *cutFor; s.enter(t, "cut") {
			last(t, min(*phaseFor, *cutFor))
		}
		if st := n.flusher.Status()[0]; st.LagMS < cutFor.Milliseconds()/2 {
			t.Errorf("vacuous: storage lags %d ms after a cut of %v", st.LagMS, *cutFor)
		}
		network.Restore()
	})
	awaitFlushed(t, n)
	s.finish(t, n, sink)
}

// finish ends the sale, drains the node and compares.
func (s *shop) finish(t *testing.T, n *Node, sink string) {
	t.Helper()
	s.close(t)
	var applied []uint64
	for _, r := range n.gateway.Replicas() {
		applied = append(applied, r.Applied())
	}
	drain(t, n)
	s.compare(t, sink, applied)
}

// compare checks the stored orders, counters and cursors against the clients' outcomes and the log.
func (s *shop) compare(t *testing.T, sink string, applied []uint64) {
	t.Helper()
	rows, err := storage.ReadOrders(t.Context(), sink)
	if err != nil || len(rows) != len(s.states) || len(rows) == 0 {
		t.Fatalf("%d orders stored, %d acknowledged: %v", len(rows), len(s.states), err)
	}
	held, sold := make(map[string]int64), make(map[string]int64)
	for _, row := range rows {
		if s.states[row.ID] != row.State {
			t.Fatalf("order %s is stored as %s, the client saw %q", row.ID, row.State, s.states[row.ID])
		}
		switch row.State {
		case "held":
			held[row.SKU] += row.Qty
		case "confirmed":
			sold[row.SKU] += row.Qty
		}
	}
	skus, err := storage.ReadSKUs(t.Context(), sink)
	if err != nil || len(skus) == 0 {
		t.Fatalf("%d SKUs stored: %v", len(skus), err)
	}
	for _, sku := range skus {
		if sku.Held != held[sku.SKU] || sku.Sold != sold[sku.SKU] || sku.Available != sku.Stock-sku.Held-sku.Sold {
			t.Errorf("stored %+v; the stored orders hold %d and bought %d", sku, held[sku.SKU], sold[sku.SKU])
		}
	}
	a, err := storage.OpenAudit(t.Context(), sink)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = a.Close() }()
	cursors, err := a.Indexes(t.Context())
	for i, index := range applied {
		if err != nil || cursors[uint32(i+1)] < index {
			t.Errorf("shard %d is stored up to %d, its log was applied up to %d: %v", i+1, cursors[uint32(i+1)], index, err)
		}
	}
}

func storageDetail(n *Node) string {
	for _, c := range n.Ready() {
		if c.Name == "storage" {
			return c.Detail
		}
	}
	return ""
}

// pass waits for one phase.
func pass(t *testing.T) {
	t.Helper()
	last(t, *phaseFor)
}

func last(t *testing.T, d time.Duration) {
	t.Helper()
	select {
	case <-time.After(d):
	case <-t.Context().Done():
	}
}
