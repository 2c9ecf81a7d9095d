package node

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"

	"holdfast/client"
	"holdfast/internal/testkit/waittest"
)

type roundTripFunc func(*http.Request) (*http.Response, error)

func (f roundTripFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func TestGroupingClientFollowsTheLeaderAndSellsExactlyOnce(t *testing.T) {
	t.Parallel()
	const callers, each = 32, 20
	f := fleetOf(t, 3, nil)
	ctx := waittest.Context(t)
	transport := &http.Transport{}
	defer transport.CloseIdleConnections()
	var lastHost atomic.Value
	var batches atomic.Int64
	cfg := client.Config{HTTP: &http.Client{Transport: roundTripFunc(func(r *http.Request) (*http.Response, error) {
		lastHost.Store(r.URL.Host)
		resp, err := transport.RoundTrip(r)
		if err == nil && r.URL.Path == "/v1/orders:batch" && batches.Add(1) == 1 {
			_ = resp.Body.Close()
			return nil, io.ErrUnexpectedEOF // The orders were executed.
		}
		return resp, err
	})}}
	for _, n := range f.running() {
		cfg.Nodes = append(cfg.Nodes, n.Addrs().HTTP)
	}
	c, err := client.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	sku := ""
	for i := 0; sku == ""; i++ { // Without a hint, the client would use n1.
		if _, leader := f.node("n1").forwarder.Locate(fmt.Sprint("sku-", i)); leader != "n1" || i == 100 {
			sku = fmt.Sprint("sku-", i)
		}
	}
	if _, err := f.client("n1").Retrying(client.RetryPolicy{}).CreateSKU(ctx, client.SKUSpec{SKU: sku, Stock: 10_000}); err != nil {
		t.Fatal(err)
	}
	place := func(key string) {
		if p, err := c.PlaceOrderUntilKnown(ctx, key, client.NewOrder{SKU: sku, User: key}); err != nil || p.User != key {
			t.Errorf("%s: %+v, %v", key, p, err)
		}
	}
	awaitLeader := func() (leader string) {
		waittest.Until(t, "the client sends to the leader", func() bool {
			place("probe")
			_, leader = f.running()[0].forwarder.Locate(sku)
			return f.node(leader) != nil && lastHost.Load() == f.node(leader).Addrs().HTTP
		})
		return leader
	}
	awaitRefusalsByAll(t, f, c, &lastHost)
	leader := awaitLeader()
	var wg sync.WaitGroup
	for caller := range callers {
		wg.Go(func() {
			for i := range each {
				place(fmt.Sprint(caller, "-", i))
				if caller == 0 && i == each/2 {
					f.kill(leader)
				}
			}
		})
	}
	wg.Wait()
	awaitLeader()
	s, err := f.running()[0].client(t).Retrying(client.RetryPolicy{}).SKU(ctx, sku)
	if err != nil || s.Held != callers*each+1 || batches.Load() == 0 {
		t.Errorf("%+v, %v after %d batches", s, err, batches.Load())
	}
}

// awaitRefusalsByAll orders a sold-out SKU until c has sent such an order to every node.
func awaitRefusalsByAll(t *testing.T, f *fleet, c *client.Client, lastHost *atomic.Value) {
	ctx, refusedBy := waittest.Context(t), make(map[any]bool)
	if _, err := f.client("n1").Retrying(client.RetryPolicy{}).CreateSKU(ctx, client.SKUSpec{SKU: "gone"}); err != nil {
		t.Fatal(err)
	}
	waittest.Until(t, "all voters refuse a sold-out SKU", func() bool {
		if _, err := c.PlaceOrder(ctx, "late", client.NewOrder{SKU: "gone", User: "ann"}); client.CodeOf(err) == "sold_out" {
			refusedBy[lastHost.Load()] = true
		}
		return len(refusedBy) == len(f.running())
	})
}

// wildcardListener claims to listen on every address.
type wildcardListener struct{ net.Listener }

func (wildcardListener) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv6unspecified, Port: 8080} }

func TestWildcardAddressIsNoLeaderHint(t *testing.T) {
	t.Parallel()
	cfg := config(t.TempDir())
	cfg.HTTP = "localhost:0"
	cfg.World.Listen = func(addr string) (net.Listener, error) {
		l, err := net.Listen("tcp", addr)
		if addr == cfg.HTTP && err == nil {
			l = wildcardListener{l}
		}
		return l, err
	}
	n := open(t, cfg)
	defer drain(t, n)
	if addr := n.publicAddr(n.cfg.NodeID); addr != "" || n.members.Table().Node(n.cfg.NodeID).HTTP != "[::]:8080" {
		t.Errorf("hint %q for %+v", addr, n.members.Table().Nodes)
	}
}
