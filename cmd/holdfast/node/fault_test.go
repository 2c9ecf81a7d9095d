package node

import (
	"context"
	"errors"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"

	"holdfast/client"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
	"holdfast/internal/vfs"
	"holdfast/storage"
	"holdfast/wal"
)

// An unknown entry stops its shard and is never skipped. Other shards continue (rules R1, R17).
func TestUnknownEntryKeepsTheShardDown(t *testing.T) {
	t.Parallel()
	n := open(t, config(t.TempDir()))
	defer n.Close()
	ctx := context.Background()
	c := n.client(t)
	bad, good := skuOfShard(t, n, 1), skuOfShard(t, n, 2)
	for _, sku := range []string{bad, good} {
		if _, err := c.CreateSKU(ctx, client.SKUSpec{SKU: sku, Stock: 5}); err != nil {
			t.Fatal(err)
		}
	}
	n.groups.Group(1).Propose([]byte("not a proposal of this format, nor of any other"), func(error) {})
	waittest.Until(t, "shard 1 stays down and reports why", func() bool {
		check := n.shardCheck(1)
		return !check.OK && strings.Contains(check.Detail, "the same entry failed twice")
	})
	// On a slow machine the client may give up before the answer arrives.
	waittest.Until(t, "an order of the shard that is down is refused", func() bool {
		ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		_, err := c.PlaceOrder(ctx, "k1", client.NewOrder{SKU: bad, User: "u"})
		if err == nil {
			t.Fatal("an order of the shard that is down was accepted")
		}
		return client.IsNotExecuted(err)
	})
	if _, err := c.PlaceOrder(ctx, "k2", client.NewOrder{SKU: good, User: "u"}); err != nil {
		t.Errorf("an order of another shard: %v", err)
	}
}

func skuOfShard(t testing.TB, n *Node, shard uint32) string {
	t.Helper()
	for _, name := range []string{"a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l", "m", "o", "p", "q", "r", "s", "u", "v"} {
		if n.ShardOf(name) == shard {
			return name
		}
	}
	t.Fatalf("no name belongs to shard %d", shard)
	return ""
}

// A failed replica is rebuilt from snapshot and log with the same state.
func TestReplicaIsRebuilt(t *testing.T) {
	t.Parallel()
	n := open(t, config(t.TempDir()))
	defer drain(t, n)
	ctx := context.Background()
	c := n.client(t)
	sku := skuOfShard(t, n, 3)
	if _, err := c.CreateSKU(ctx, client.SKUSpec{SKU: sku, Stock: 1000, Hot: true}); err != nil {
		t.Fatal(err)
	}
	if len(placeConcurrently(t, c, sku, "a", 100)) != 100 {
		t.Fatal("not all were accepted")
	}
	if _, _, err := n.groups.Group(3).Snapshot(ctx); err != nil {
		t.Fatal(err)
	}
	if len(placeConcurrently(t, c, sku, "b", 100)) != 100 {
		t.Fatal("not all were accepted")
	}
	old := n.Replica(3)
	n.groups.Group(3).Fail(0, errors.New("for the test"))
	waittest.Until(t, "another replica opens", func() bool {
		r := n.Replica(3)
		return r != old && r.Term() != 0
	})
	sum, err := c.SKU(ctx, sku)
	if err != nil || sum.Held != 200 {
		t.Errorf("%+v %v", sum, err)
	}
	if len(placeConcurrently(t, c, sku, "c", 100)) != 100 {
		t.Error("not all were accepted after the rebuild")
	}
}

// A clock too far from log time fails the start unless AcceptClock has that clock's date.
func TestRefusesAWrongClock(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := open(t, config(dir))
	if _, err := n.client(t).CreateSKU(context.Background(), client.SKUSpec{SKU: "shoe", Stock: 10}); err != nil {
		t.Fatal(err)
	}
	drain(t, n)
	cfg := config(dir)
	ahead := time.Until(time.Date(2100, 1, 2, 12, 0, 0, 0, time.UTC))
	cfg.World.Now = func() time.Time { return time.Now().Add(ahead) }
	for date, code := range map[string]int{"": 1, "2100-01-01": 1, "true": 2} {
		cfg.AcceptClock = date
		if _, err := Open(context.Background(), cfg); ExitCode(err) != code || !strings.Contains(err.Error(), "--accept-clock") {
			t.Fatalf("with %q, exit %d: %v", date, ExitCode(err), err)
		}
	}
	cfg.AcceptClock = "2100-01-02"
	drain(t, open(t, cfg))
}

func TestExitCodes(t *testing.T) {
	for err, code := range map[error]int{
		nil: 0, ErrListen: 1, ErrDataDir: 1, vfs.ErrLocked: 1, wal.ErrNewerFormat: 1, errors.Join(ErrDataDir, syscall.ENOSPC): 1, errors.Join(wal.ErrFailed, syscall.ENOSPC): 4,
		ErrConfig: 2, wal.ErrConfig: 2, wal.ErrFailed: 4, wal.ErrStalled: 4, wal.ErrCorrupt: 4,
	} {
		if got := ExitCode(err); got != code {
			t.Errorf("%v: exit %d, want %d", err, got, code)
		}
	}
}

// An unreachable database does not block the drain. The next start flushes the remaining rows.
func TestDeadSinkDoesNotHoldTheDrain(t *testing.T) {
	longtest.SkipOutsideGate(t, "waits for a timeout")
	t.Parallel()
	dir := t.TempDir()
	cfg := config(dir)
	cfg.Sink = "postgres://nobody@127.0.0.1:1/none?connect_timeout=1"
	n := open(t, cfg)
	c := n.client(t)
	if _, err := c.CreateSKU(context.Background(), client.SKUSpec{SKU: "shoe", Stock: 100}); err != nil {
		t.Fatal(err)
	}
	if len(placeConcurrently(t, c, "shoe", "a", 50)) != 50 {
		t.Fatal("not all were accepted")
	}
	waittest.Until(t, "storage reports that it fails", func() bool { return n.flusher.Status()[0].Failing })
	ctx := waittest.Context(t)
	if err := n.Drain(ctx); !errors.Is(err, storage.ErrNotFlushed) {
		t.Errorf("the drain returned %v", err)
	}
	if ctx.Err() != nil {
		t.Error("the drain took the whole of its time")
	}
	cfg.Sink = "sqlite"
	checkStorage(t, open(t, cfg), dir)
}

func publicConnections(t *testing.T, n *Node) float64 {
	t.Helper()
	families, err := n.registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		for _, m := range f.GetMetric() {
			if f.GetName() == "holdfast_api_connections" && m.GetLabel()[0].GetValue() == "public" {
				return m.GetGauge().GetValue()
			}
		}
	}
	return 0
}

// deadlineOnly is a context that has a deadline and does not end by it.
type deadlineOnly struct {
	context.Context
	at time.Time
}

func (d deadlineOnly) Deadline() (time.Time, bool) { return d.at, true }

// Silent connections use up half of the drain's time. The rest remains for storage.
func TestIdleConnectionsLeaveTimeForFlush(t *testing.T) {
	t.Parallel()
	n := open(t, config(t.TempDir()))
	if _, err := n.client(t).CreateSKU(context.Background(), client.SKUSpec{SKU: "shoe", Stock: 1}); err != nil {
		t.Fatal(err)
	}
	silent, err := net.Dial("tcp", n.Addrs().HTTP)
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	waittest.Until(t, "the connection is there", func() bool { return publicConnections(t, n) > 0 })
	ctx := deadlineOnly{waittest.Context(t), time.Now().Add(time.Second)}
	if err := n.Drain(ctx); !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, storage.ErrNotFlushed) {
		t.Errorf("the drain returned %v", err)
	}
}
