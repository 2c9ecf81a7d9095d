package forward

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"

	"holdfast/cluster/peer"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

func TestMain(m *testing.M) {
	longtest.RelaxGC()
	goleak.VerifyTestMain(m)
}

// loopback calls peers over real connections.
type loopback struct {
	*peer.Port
	addresses map[string]string
}

func (l loopback) Call(ctx context.Context, name, _ string, r peer.Request) ([]byte, error) {
	return l.Port.Call(ctx, name, l.addresses[name], r)
}

// overLoopback returns a world of two nodes with real peer ports.
func overLoopback(t testing.TB, change ...func(*Config)) (*world, map[string]*peer.Port) {
	t.Helper()
	ports, addresses := make(map[string]*peer.Port), make(map[string]string)
	for _, name := range []string{"n1", "n2"} {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		addresses[name] = listener.Addr().String()
		ports[name], err = peer.Open(peer.Config{
			NodeID: name, ClusterID: [16]byte{1}, Listener: listener,
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	w := newWorld(t, 1, 2, append(change, func(c *Config) {
		c.Peers = loopback{ports[c.Gateway.(*node).name], addresses}
	})...)
	for name, n := range w.nodes {
		for kind, h := range n.forward.Handlers() {
			ports[name].Handle(kind, h)
		}
	}
	t.Cleanup(func() {
		w.close()
		for _, c := range ports {
			if err := c.Close(); err != nil {
				t.Error(err)
			}
		}
	})
	return w, ports
}

func TestManyCallersOverLoopback(t *testing.T) {
	reg := prometheus.NewRegistry()
	w, _ := overLoopback(t, func(c *Config) {
		if c.NodeID == "n1" {
			c.Registerer, c.maxFrames = reg, 1
		}
	})
	const callers = 200
	w.create("shoe", callers)
	w.lead(w.shardOfSKU("shoe"), "n2")
	var wg sync.WaitGroup
	outs := make([]stock.Outcome, callers)
	for i := range callers {
		wg.Go(func() { outs[i] = w.nodes["n1"].do(time.Minute, order(fmt.Sprint(i), 1)) })
	}
	wg.Wait()
	for i, out := range outs {
		if out.Code != stock.OK || out.Order.User != fmt.Sprint(i) {
			t.Fatalf("%d: %+v", i, out)
		}
	}
	frames := 0.0
	families, err := reg.Gather()
	for _, f := range families {
		if f.GetName() == "holdfast_forward_frames_total" {
			frames = f.GetMetric()[0].GetCounter().GetValue()
		}
	}
	if err != nil || frames == 0 || frames >= callers {
		t.Errorf("%v frames for %d callers, %v", frames, callers, err)
	}
	ctx := waittest.Context(t)
	w.lead(3-w.shardOfSKU("shoe"), "n1")
	if skus, more, err := w.nodes["n1"].forward.SKUs(ctx, "", 10, stock.SKUFilter{}); err != nil || more || len(skus) != 1 || skus[0].Held != callers {
		t.Errorf("%+v, %v", skus, err)
	}
}

func TestInvalidFramesAreNotExecuted(t *testing.T) {
	w, _ := overLoopback(t)
	w.create("shoe", 5)
	id := w.shardOfSKU("shoe")
	w.lead(id, "n2")
	good := order("k", 1)
	good.Deadline = stock.TimeOf(time.Now().Add(time.Minute))
	unkeyed := *good
	undated := *good
	query := &ledger.GetOutcome{SKU: "shoe", Caller: "other", Key: "k"}
	unkeyed.Key, undated.Deadline = "", 0
	ctx := waittest.Context(t)
	send := func(kind peer.Kind, by string, body []byte) ([]byte, error) {
		return w.nodes["n1"].forward.cfg.Peers.Call(ctx, "n2", "", peer.Request{Kind: kind, Caller: by, Attempt: 1, Body: body})
	}
	for name, row := range map[string]struct {
		by string
		q  requests
	}{
		"another caller": {"other", requests{id, []ledger.Request{good}}}, "a query of another caller": {caller1, requests{id, []ledger.Request{query}}},
		"another shard": {caller1, requests{3 - id, []ledger.Request{good}}}, "no key": {caller1, requests{id, []ledger.Request{&unkeyed}}},
		"no deadline": {caller1, requests{id, []ledger.Request{&undated}}}, "nothing": {caller1, requests{id, nil}},
	} {
		if _, err := send(peer.KindRequests, row.by, row.q.encoded(t)); !errors.Is(err, stock.ErrNotExecuted) {
			t.Errorf("%s: %v", name, err)
		}
	}
	for _, kind := range []peer.Kind{peer.KindRequests, peer.KindListing} {
		if _, err := send(kind, caller1, []byte("noise")); !errors.Is(err, stock.ErrNotExecuted) {
			t.Error(err)
		}
	}
	if w.entries["k"] != 0 {
		t.Error("something was executed")
	}
	w.lead(id, "n1")
	q := requests{id, []ledger.Request{good}}
	body, err := send(peer.KindRequests, caller1, q.encoded(t))
	if err != nil {
		t.Fatal(err)
	}
	if a, err := readResponse(body); err != nil || a.verdict != verdictNoLeader || a.leader.node != "n1" || a.leader.term != 2 {
		t.Errorf("%+v, %v", a, err)
	}
	if w.nodes["n1"].asked != 0 {
		t.Error("the request went on to a second node")
	}
}

// Admin rights are not part of an encoded command. A frame without the flag grants none.
func TestFrameCarriesAdminRights(t *testing.T) {
	w, _ := overLoopback(t)
	w.create("shoe", 5)
	id := w.shardOfSKU("shoe")
	w.lead(id, "n2")
	rights := make(map[string]bool)
	w.broken = func(r ledger.Request) ledger.Request {
		if c, ok := r.(ledger.Command); ok && c.Head() != nil {
			rights[c.Head().Key] = c.Head().Admin
		}
		return r
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	admin, other := order("admin", 1), order("other", 1)
	admin.Admin = true
	for _, out := range w.nodes["n1"].forward.DoAll(ctx, []ledger.Request{admin, other}) {
		if out.Code != stock.OK {
			t.Error(out.Code)
		}
	}
	if !rights["admin"] || rights["other"] || len(rights) != 2 {
		t.Errorf("rights %v", rights)
	}
}

func TestRequestsSurviveLeaderLossOverLoopback(t *testing.T) {
	w, ports := overLoopback(t)
	const callers = 50
	w.create("shoe", callers)
	id := w.shardOfSKU("shoe")
	w.lead(id, "n2")
	w.nodes["n2"].stop()
	outs := make(chan stock.Outcome, callers)
	for i := range callers {
		go func() { outs <- w.nodes["n1"].do(time.Minute, order(fmt.Sprint(i), 1)) }()
	}
	if err := ports["n2"].Close(); err != nil {
		t.Fatal(err)
	}
	w.lead(id, "n1")
	for range callers {
		if out := <-outs; out.Code != stock.OK || out.Replayed {
			t.Errorf("%+v", out)
		}
	}
}

// idle is a gateway that leads everything and does nothing.
type idle struct{ *node }

func (idle) Leads(stock.Partition) bool { return true }

func (idle) Do(context.Context, ledger.Request) stock.Outcome { return stock.Outcome{Code: stock.OK} }

func (idle) DoAll(_ context.Context, rs []ledger.Request) []stock.Outcome {
	return slices.Repeat([]stock.Outcome{{Code: stock.OK}}, len(rs))
}

// BenchmarkLocalLeader measures the forwarder's overhead on the leader.
func BenchmarkLocalLeader(b *testing.B) {
	w := newWorld(b, 1, 1, func(c *Config) { c.Gateway = idle{c.Gateway.(*node)} })
	defer w.close()
	f := w.nodes["n1"].forward
	ctx, cancel := context.WithTimeout(context.Background(), time.Hour)
	defer cancel()
	for _, n := range []int{1, 100} {
		rs := make([]ledger.Request, n)
		for i := range rs {
			rs[i] = order(fmt.Sprint(i), 1)
		}
		b.Run(fmt.Sprintf("via=gateway/requests=%d", n), func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				f.cfg.Gateway.DoAll(ctx, rs)
			}
		})
		b.Run(fmt.Sprintf("via=forwarder/requests=%d", n), func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				f.DoAll(ctx, rs)
			}
		})
	}
}

func TestLocalLeaderAddsNoAllocation(t *testing.T) {
	w := newWorld(t, 1, 1, func(c *Config) { c.Gateway = idle{c.Gateway.(*node)} })
	defer w.close()
	f := w.nodes["n1"].forward
	ctx, cancel := context.WithTimeout(context.Background(), time.Hour)
	defer cancel()
	rs := []ledger.Request{order("a", 1), order("b", 1)}
	alone := testing.AllocsPerRun(100, func() { f.cfg.Gateway.DoAll(ctx, rs) })
	if got := testing.AllocsPerRun(100, func() { f.DoAll(ctx, rs) }); got != alone {
		t.Errorf("%v allocations, the gateway alone %v", got, alone)
	}
	if got := testing.AllocsPerRun(100, func() { f.Do(ctx, rs[0]) }); got != 0 {
		t.Errorf("%v allocations for one request", got)
	}
}
