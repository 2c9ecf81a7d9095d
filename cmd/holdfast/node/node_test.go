package node

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast/client"
	"holdfast/internal/testkit/logtest"
	"holdfast/internal/testkit/racetest"
	"holdfast/internal/testkit/waittest"
	"holdfast/storage"
)

// The parallel tests mostly wait for elections and status reports. Tests that keep a core busy are
// not parallel, because they would delay the heartbeats of the other tests' clusters. Under the
// race detector every test is of that kind. With six clusters at a time, a busy two-core machine
// could not keep their leaders.
func TestMain(m *testing.M) {
	if !racetest.Detector {
		waittest.Overlap(4)
	}
	m.Run()
}

// realCluster is the reason for leaving a test of a rare situation to the gate.
const realCluster = "starts several nodes in real time"

// requestTimeout outlasts stalls and elections on a busy machine.
const requestTimeout = 50 * time.Second

func config(dir string) Config {
	cfg := DefaultConfig()
	cfg.DataDir = dir
	cfg.HTTP = "127.0.0.1:0"
	cfg.Admin = "127.0.0.1:0"
	cfg.Peer = "127.0.0.1:0"
	cfg.WALSegmentBytes = 4 << 20
	cfg.DiskStallExit = time.Minute // disk speed is not under test
	cfg.JoinTimeout = waittest.Patience
	cfg.World.BreakerDelay = waittest.Patience // requests outwait the elections of a busy machine
	cfg.DrainGrace = 0
	cfg.MaxFlushDelay = 0 // the load of the machine must not decide when rows are written
	cfg.HotRPS = 0        // cold SKUs stay cold
	return cfg
}

func open(t testing.TB, cfg Config) *Node {
	t.Helper()
	n, err := Open(waittest.Context(t), cfg)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

func (n *Node) client(t testing.TB) *client.Client {
	t.Helper()
	c, err := client.New(client.Config{Addr: n.Addrs().HTTP, AdminAddr: n.Addrs().Admin, Timeout: requestTimeout, DisableGrouping: true})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestSaleOverHTTPSurvivesRestart(t *testing.T) {
	dir := t.TempDir()
	ctx := context.Background()
	n := open(t, config(dir))
	c := n.client(t)
	if _, err := c.CreateSKU(ctx, client.SKUSpec{SKU: "shoe", Stock: 500}); err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	var mu sync.Mutex
	orders := make(map[string]bool)
	for w := range 30 {
		wg.Go(func() {
			for i := range 100 {
				o, err := c.PlaceOrder(ctx, fmt.Sprint("k", w, "-", i), client.NewOrder{SKU: "shoe", User: fmt.Sprint("u", w, "-", i)})
				if err == nil {
					mu.Lock()
					orders[o.ID] = true
					mu.Unlock()
				}
			}
		})
	}
	wg.Wait()
	if len(orders) != 500 {
		t.Fatalf("%d acceptances of 500 units", len(orders))
	}
	drain(t, n)
	rows, err := storage.ReadOrders(ctx, filepath.Join(dir, "orders.db"))
	if err != nil || len(rows) != 500 {
		t.Fatalf("storage has %d orders after the drain: %v", len(rows), err)
	}
	n = open(t, config(dir))
	defer drain(t, n)
	c = n.client(t)
	sku, err := c.SKU(ctx, "shoe")
	if err != nil || sku.Held != 500 || sku.Available != 0 {
		t.Fatalf("after the restart: %+v %v", sku, err)
	}
}

func drain(t testing.TB, n *Node) {
	t.Helper()
	if err := n.Drain(waittest.Context(t)); err != nil {
		t.Error(err)
	}
	http.DefaultClient.CloseIdleConnections()
}

// closePatiently is Close without its limit of one second, which a slow disk can exceed.
func (n *Node) closePatiently() error {
	ctx, cancel := context.WithTimeout(context.Background(), waittest.Patience)
	defer cancel()
	return n.close(ctx)
}

// placeConcurrently places n orders of one unit at once, a user and a key each, and returns the
// accepted.
func placeConcurrently(t testing.TB, c *client.Client, sku, name string, n int) []client.Placed {
	t.Helper()
	accepted := make(chan client.Placed, n)
	var wg sync.WaitGroup
	gate := make(chan struct{})
	// More concurrent calls time out on a slow machine.
	calls := make(chan struct{}, 250)
	for i := range n {
		wg.Go(func() {
			<-gate
			calls <- struct{}{}
			defer func() { <-calls }()
			ctx := waittest.Context(t)
			who := fmt.Sprint(name, "-", i)
			if o, err := c.PlaceOrderUntilKnown(ctx, who, client.NewOrder{SKU: sku, User: who}); err == nil {
				accepted <- o
			} else if !client.IsRefused(err) {
				t.Errorf("order %s: %v", who, err)
			}
		})
	}
	close(gate)
	wg.Wait()
	close(accepted)
	var all []client.Placed
	for o := range accepted {
		all = append(all, o)
	}
	return all
}

// 3,000 orders, up to 250 at once, for 500 units: exactly 500 acceptances; cancels and expiries
// make exactly that many available again.
func TestConcurrentBuyersGetExactlyTheStock(t *testing.T) {
	for _, hot := range []bool{false, true} {
		t.Run(fmt.Sprintf("hot=%v", hot), func(t *testing.T) {
			t.Parallel()
			ctx := context.Background()
			dir := t.TempDir()
			n := open(t, config(dir))
			c := n.client(t)
			if _, err := c.CreateSKU(ctx, client.SKUSpec{SKU: "shoe", Stock: 500, LimitPerUser: 1, Hot: hot}); err != nil {
				t.Fatal(err)
			}
			first := placeConcurrently(t, c, "shoe", "a", 3000)
			if len(first) != 500 {
				t.Fatalf("%d acceptances of 500 units", len(first))
			}
			for _, o := range first[:120] {
				if _, err := c.Cancel(ctx, o.ID, ""); err != nil {
					t.Fatal(err)
				}
			}
			if second := placeConcurrently(t, c, "shoe", "b", 1000); len(second) != 120 {
				t.Fatalf("%d acceptances of 120 cancelled units", len(second))
			}
			expire(t, c, hot)
			checkStorage(t, n, dir)
		})
	}
}

// expire sells 300 units with short holds, lets them fall due and sells exactly those again.
func expire(t testing.TB, c *client.Client, hot bool) {
	t.Helper()
	ctx := context.Background()
	if _, err := c.CreateSKU(ctx, client.SKUSpec{SKU: "hat", Stock: 300, HoldTTLMS: 500, Hot: hot}); err != nil {
		t.Fatal(err)
	}
	// As many orders as units: all are accepted, also if the first hold falls due before the last
	// order arrives.
	if held := placeConcurrently(t, c, "hat", "c", 300); len(held) != 300 {
		t.Fatalf("%d acceptances of 300 units", len(held))
	}
	waittest.Until(t, "the holds are released", func() bool {
		a, err := c.Availability(ctx, "hat")
		return err == nil && a.Available == 300 && a.Held == 0
	})
	forLong := time.Hour.Milliseconds()
	if _, err := c.UpdateSKU(ctx, "hat", client.SKUPatch{HoldTTLMS: &forLong}); err != nil {
		t.Fatal(err)
	}
	if again := placeConcurrently(t, c, "hat", "d", 600); len(again) != 300 {
		t.Fatalf("%d acceptances of 300 released units", len(again))
	}
}

// checkStorage drains the node and compares each SKU's counters with the sums of the stored orders.
func checkStorage(t testing.TB, n *Node, dir string) {
	t.Helper()
	drain(t, n)
	ctx := context.Background()
	path := filepath.Join(dir, "orders.db")
	totals, err := storage.ReadTotals(ctx, path)
	if err != nil {
		t.Fatal(err)
	}
	held := make(map[string]int64)
	for _, total := range totals {
		if total.State == "held" {
			held[total.SKU] += total.Units
		}
	}
	skus, err := storage.ReadSKUs(ctx, path)
	if err != nil || len(skus) == 0 {
		t.Fatalf("%d SKUs: %v", len(skus), err)
	}
	for _, s := range skus {
		if s.Held != held[s.SKU] || s.Stock != s.Available+s.Held+s.Sold {
			t.Errorf("storage has %+v, its orders hold %d", s, held[s.SKU])
		}
	}
}

// 100 concurrent requests with one key take one unit and get the same bytes.
func TestDuplicateClicks(t *testing.T) {
	n := open(t, config(t.TempDir()))
	defer drain(t, n)
	c := n.client(t)
	if _, err := c.CreateSKU(context.Background(), client.SKUSpec{SKU: "shoe", Stock: 10, Hot: true}); err != nil {
		t.Fatal(err)
	}
	bodies := make([][]byte, 100)
	var wg sync.WaitGroup
	for i := range bodies {
		wg.Go(func() { bodies[i] = post(t, n, `{"sku":"shoe","user":"u"}`, "click") })
	}
	wg.Wait()
	for _, b := range bodies {
		if !bytes.Equal(b, bodies[0]) || !bytes.Contains(b, []byte(`"state":"held"`)) {
			t.Fatalf("answers differ:\n%s\n%s", b, bodies[0])
		}
	}
	if a, err := c.Availability(context.Background(), "shoe"); err != nil || a.Held != 1 {
		t.Fatalf("%+v %v", a, err)
	}
}

func post(t testing.TB, n *Node, body, key string) []byte {
	req, err := http.NewRequest(http.MethodPost, "http://"+n.Addrs().HTTP+"/v1/orders", strings.NewReader(body))
	if err != nil {
		t.Error(err)
		return nil
	}
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("Idempotency-Key", key)
	req.Header.Set("Request-Timeout-Ms", fmt.Sprint(requestTimeout.Milliseconds()))
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Error(err)
		return nil
	}
	defer res.Body.Close()
	b, err := io.ReadAll(res.Body)
	if err != nil || res.StatusCode != http.StatusCreated {
		t.Errorf("%d %s: %v", res.StatusCode, b, err)
	}
	return b
}

// During startup the ports are bound but refuse connections.
func TestStartingNodeRefusesConnections(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("the ports are silent while a node starts on Linux only")
	}
	cfg := config(t.TempDir())
	free := freeAddrs(t, 2)
	addrs := Addrs{HTTP: free[0], Admin: free[1]}
	cfg.HTTP, cfg.Admin = addrs.HTTP, addrs.Admin
	var refused atomic.Int64
	cfg.Opening = func(step string) {
		if step != "recovering the log" {
			return
		}
		for _, at := range []string{addrs.HTTP, addrs.Admin} {
			conn, err := net.Dial("tcp", at)
			if err == nil {
				_ = conn.Close()
				t.Errorf("%s takes connections", at)
				continue
			}
			refused.Add(1)
		}
	}
	n := open(t, cfg)
	defer drain(t, n)
	if refused.Load() != 2 {
		t.Fatalf("%d ports refused", refused.Load())
	}
	if _, err := n.client(t).Ready(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// A ready node has a spare log segment, so a full disk cannot fail its first orders.
func TestReadyNodeHasSpareSegment(t *testing.T) {
	cfg := config(t.TempDir())
	cfg.WALSegmentBytes = 128 << 20
	n := open(t, cfg)
	if space := n.log.Space(); space.Prepared == 0 {
		t.Errorf("%+v", space)
	}
	if err := n.closePatiently(); err != nil {
		t.Error(err)
	}
	// The node does not wait for a segment that the hard limit forbids.
	n.cfg.WALHardBytes = cfg.WALSegmentBytes
	if !n.hasSpareSegment() {
		t.Error("it waits for a segment that there must not be")
	}
}

// A slow start logs its reason after a delay and at a limited rate.
func TestSlowStartLogsItsReason(t *testing.T) {
	var out bytes.Buffer
	w, now := waitLog{logger: slog.New(slog.NewTextHandler(&out, nil))}, time.Unix(0, 0)
	for range 21_000 {
		w.note(now, "shard 2: no leader has opened")
		now = now.Add(time.Millisecond)
	}
	if got := out.String(); strings.Count(got, "\n") != 2 || !strings.Contains(got, `reason="shard 2: no leader has opened"`) {
		t.Errorf("%s", got)
	}
}

func removeDB(t *testing.T, dir string) {
	t.Helper()
	for _, suffix := range []string{"", "-wal", "-shm"} {
		if err := os.Remove(filepath.Join(dir, "orders.db"+suffix)); err != nil && !os.IsNotExist(err) {
			t.Fatal(err)
		}
	}
}

// A deleted orders.db is refilled and reported once, in the log and in /readyz. A first start
// reports nothing, and a corrupt file fails the start.
func TestDeletedDatabaseIsRefilled(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	journal := func() (*Node, *logtest.Journal) {
		var j logtest.Journal
		cfg := config(dir)
		cfg.Logger = j.Logger()
		return open(t, cfg), &j
	}
	n, j := journal()
	for _, sku := range []string{"shoe", "hat", "coat", "sock", "scarf", "belt"} {
		if _, err := n.client(t).CreateSKU(t.Context(), client.SKUSpec{SKU: sku, Stock: 5}); err != nil {
			t.Fatal(err)
		}
	}
	drain := func() {
		if err := n.Drain(context.WithoutCancel(t.Context())); err != nil {
			t.Error(err)
		}
	}
	drain()
	if got := j.Records(t, "storage: the database"); len(got) > 0 || !n.gapCheck().OK {
		t.Errorf("at a first start: %v", got)
	}
	removeDB(t, dir)
	n, j = journal()
	waittest.Until(t, "readyz tells", func() bool { return strings.Contains(n.gapCheck().Detail, "was filled from memory") })
	drain()
	logged := map[any]int{} // by shard
	for _, record := range j.Records(t, "storage: the database is empty and the log is not") {
		for _, shard := range record["shards"].([]any) {
			logged[shard]++
		}
	}
	for shard, times := range logged {
		if times != 1 {
			t.Errorf("shard %v was logged %d times", shard, times)
		}
	}
	if len(logged) == 0 {
		t.Error("nothing was logged")
	}
	n, j = journal()
	drain()
	if got := j.Records(t, "storage: the database"); len(got) > 0 {
		t.Errorf("logged again: %v", got)
	}
	removeDB(t, dir)
	if err := os.WriteFile(filepath.Join(dir, "orders.db"), []byte(strings.Repeat("garbage ", 1024)), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(t.Context(), config(dir)); ExitCode(err) != 1 || !strings.Contains(err.Error(), "move it away") {
		t.Errorf("exit code %d: %v", ExitCode(err), err)
	}
}
