package node

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/api/monitor/watch"
	"holdfast/api/operator"
	"holdfast/client"
	"holdfast/cluster/meta"
	"holdfast/cluster/peer"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
)

func sumOf(counts []int64) (sum int64) {
	for _, n := range counts {
		sum += n
	}
	return sum
}

// awaitView polls until the description of the view contains all wanted texts.
func awaitView(t *testing.T, c *client.Client, sku string, want ...string) (v watch.View) {
	t.Helper()
	waittest.UntilNil(t, "the view is as expected", func() (err error) {
		v, err = operator.Watch(t.Context(), c, sku, 0)
		if err != nil {
			return err
		}
		got := describeView(&v)
		if i := slices.IndexFunc(want, func(w string) bool { return !strings.Contains(got, w) }); i >= 0 {
			return fmt.Errorf("no %q in %s", want[i], got)
		}
		return nil
	})
	return v
}

func describeView(v *watch.View) string {
	text := fmt.Sprintf("orders %d; refused %d;", sumOf(v.Seconds.Orders), sumOf(v.Seconds.Refusals["sold_out_pending"]))
	if s := v.SKU; s != nil {
		text += fmt.Sprintf(" %s %s %d=%d+%d+%d; expiring %d; %v; verified %d;",
			s.SKU, s.State, s.Stock, s.Available, s.Held, s.Sold, sumOf(s.Expiring), s.Refusals, s.Verified)
		if n := len(s.History); n > 0 && s.History[n-1] != nil {
			text += fmt.Sprintf(" history %v;", *s.History[n-1])
		}
	}
	for _, n := range v.Nodes {
		text += fmt.Sprintf(" %s %s responds=%t;", n.ID, n.State, n.CPU != nil)
	}
	for _, e := range v.Events {
		text += fmt.Sprintf(" %s %s%s;", e.Type, e.Node, e.SKU)
	}
	for _, a := range v.Alerts {
		text += " " + a.Text + ";"
	}
	return text
}

// orderFrom places n orders that may be refused as sold out.
func orderFrom(t *testing.T, c *client.Client, sku, prefix string, n int) {
	t.Helper()
	for i := range n {
		key := fmt.Sprint(prefix, i)
		if _, err := c.PlaceOrderUntilKnown(waittest.Context(t), key, client.NewOrder{SKU: sku, User: key}); err != nil && client.CodeOf(err) != "sold_out_pending" {
			t.Fatal(err)
		}
	}
}

func createWatched(t *testing.T, c *client.Client, spec client.SKUSpec) client.SKU {
	t.Helper()
	sku, err := acrossElections(t, func() (client.SKU, error) { return c.CreateSKU(t.Context(), spec) })
	if err != nil {
		t.Fatal(err)
	}
	return sku
}

func TestWatchFollowsASale(t *testing.T) {
	t.Parallel()
	n := open(t, config(t.TempDir()))
	defer drain(t, n)
	c := n.client(t)
	if v, err := operator.Watch(t.Context(), c, "", 0); err != nil || v.SKU != nil || v.Role != "admin" || len(v.Pipeline) != 5 {
		t.Fatalf("without a SKU: %+v, %v", v, err)
	}
	if _, err := operator.Watch(t.Context(), c, "cup", 0); client.CodeOf(err) != "sku_not_found" {
		t.Fatalf("unknown SKU: %v", err)
	}
	createWatched(t, c, client.SKUSpec{SKU: "cap", Stock: 1})
	createWatched(t, c, client.SKUSpec{SKU: "cup", Stock: 5, Hot: true, HoldTTLMS: 3_600_000})
	awaitView(t, c, "", "cup open 5=5+0+0", "history [5 0 0]")
	orderFrom(t, c, "cup", "k", 8)
	if _, err := c.Freeze(t.Context(), "cup"); err != nil {
		t.Fatal(err)
	}
	v := awaitView(t, c, "", "orders 5; refused 3; cup frozen 5=0+5+0; expiring 0; map[sold_out_pending:3]",
		"history [0 5 0]", " sold_out cup;", " frozen cup;")
	if sumOf(v.Seconds.Requests) != 8 || slices.Max(v.Seconds.P99MS) == 0 || len(v.SKUs) != 2 || v.Pipeline[0].Value != 1 || v.Pipeline[3].Value == 0 {
		t.Errorf("%+v", v)
	}
	next, err := operator.Watch(t.Context(), c, "cap", v.Seconds.End())
	if err != nil || next.Seconds.From != v.Seconds.End() || sumOf(next.Seconds.Requests) != 0 || len(next.SKU.History) != len(next.Seconds.Orders) {
		t.Errorf("the next poll: %+v, %v", next, err)
	}
	if missing := n.registry.Missing(); len(missing) > 0 {
		t.Errorf("the alerts cannot read %q", missing)
	}
}

// The expiring holds come from the shard actor or from the SKU's own actor.
func TestWatchShowsExpiringHolds(t *testing.T) {
	t.Parallel()
	n := open(t, config(t.TempDir()))
	defer drain(t, n)
	c := n.client(t)
	for name, hot := range map[string]bool{"hot": true, "cold": false} {
		createWatched(t, c, client.SKUSpec{SKU: name, Stock: 5, Hot: hot, HoldTTLMS: 59_000})
		orderFrom(t, c, name, "k", 2)
		awaitView(t, c, name, name+" open 5=3+2+0; expiring 2;")
	}
}

func TestWatchSurvivesFailingNodes(t *testing.T) {
	longtest.Skip(t, "waits until a node counts as unreachable")
	t.Parallel()
	f := fleetOf(t, 3, func(c *Config) { c.HashEvery = 200 * time.Millisecond })
	sku := createWatched(t, f.client("n1"), client.SKUSpec{SKU: "cup", Stock: 6, HoldTTLMS: 3_600_000})
	f.transfer("n1", uint32(sku.Shard), "n3")
	for _, id := range []string{"n1", "n2", "n3"} {
		orderFrom(t, f.client(id), "cup", id, 3)
	}
	// Orders that a node retried during an election count as replays, so the sum may be below 6.
	const refusals = "refused 3; cup sold_out_pending 6=0+6+0; expiring 0; map[sold_out_pending:3]"
	c := f.client("n1")
	before := awaitView(t, c, "", refusals, "verified 3", "history [0 6 0]", "n3 alive responds=true")
	orders := fmt.Sprintf("orders %d;", sumOf(before.Seconds.Orders))
	awaitView(t, f.client("n2"), "", orders, refusals)

	f.kill("n3")
	awaitView(t, c, "", orders, refusals, "n3 unreachable responds=false", "node_unreachable n3", "leader_elected n", "n3 is unreachable")
	if page, err := operator.Audit(t.Context(), c, "", 0); err != nil || !slices.Equal(page.Unreachable, []string{"n3"}) {
		t.Errorf("audit log without n3: %+v, %v", page, err)
	}
	restarted := time.Now().Unix()
	f.start("n3")
	awaitView(t, c, "", orders, refusals, "n3 alive responds=true", "node_rejoined n3")
	after := awaitView(t, f.client("n3"), "cup", orders+" refused 3;", "history [0 6 0]")
	if i := restarted - 1 - after.Seconds.From; i < 0 || after.SKU.History[i] == nil {
		t.Errorf("n3 has no history from before its restart: %+v", after.SKU)
	}

	f.node("n2").port.Handle(peer.KindWatch, func(ctx context.Context, _ peer.Request) ([]byte, error) {
		<-ctx.Done()
		return nil, ctx.Err()
	})
	stalled := time.Now().Unix()
	waittest.Until(t, "the seconds advance without the stalled node", func() bool {
		v := awaitView(t, c, "", orders, "n2 alive responds=false")
		return v.Seconds.End() > stalled+1
	})
}

func TestWatchOnANodeWithoutAReplica(t *testing.T) {
	longtest.Skip(t, "starts four nodes")
	t.Parallel()
	f := fleetOf(t, 4, func(c *Config) { c.Shards = 1 })
	createWatched(t, f.client("n1"), client.SKUSpec{SKU: "cup", Stock: 6, HoldTTLMS: 3_600_000})
	i := slices.IndexFunc(f.running(), func(n *Node) bool { return n.Replica(1) == nil })
	c := f.running()[i].client(t)
	orderFrom(t, c, "cup", "k", 7)
	awaitView(t, c, "", "cup sold_out_pending 6=0+6+0; expiring 0; map[sold_out_pending:1]", "history [0 6 0]")
	waittest.Until(t, "the leader reports an unknown SKU", func() bool {
		_, err := operator.Watch(t.Context(), c, "cap", 0)
		return client.CodeOf(err) == "sku_not_found"
	})
}

func TestAuditLogsOfAllNodesAreMerged(t *testing.T) {
	longtest.SkipOutsideGate(t, realCluster)
	t.Parallel()
	f := fleetOf(t, 2, func(c *Config) {
		c.Shards = 1
		c.Access.AuditFileBytes = 1000
		c.Access.AuditFiles = 100
	})
	createWatched(t, f.client("n1"), client.SKUSpec{SKU: "cup", Stock: 6})
	var want []string
	for i := range 6 {
		id := fmt.Sprint("n", 1+i%2)
		if _, err := acrossElections(t, func() (client.SKU, error) {
			return f.client(id).WithReason(fmt.Sprint("r", i)).Freeze(t.Context(), "cup")
		}); err != nil {
			t.Fatal(err)
		}
		want = append(want, fmt.Sprintf(`%s {"reason":"r%d"}`, id, i))
	}
	c := f.client("n2")
	awaitFor(t, func() string { return "n2 reaches n1" }, func() bool {
		o, err := operator.Cluster(t.Context(), c)
		return err == nil && len(o.NodesIn(meta.StatusAlive)) == 2
	})
	var got []string
	var last time.Time
	for cursor, more := "", true; more; more = cursor != "" {
		page, err := operator.Audit(t.Context(), c, cursor, 5)
		if err != nil || len(page.Unreachable) > 0 {
			t.Fatal(page, err)
		}
		for _, e := range page.Entries {
			if !last.IsZero() && e.Time.After(last) {
				t.Errorf("%v follows %v", e.Time, last)
			}
			last = e.Time
			if e.Status == 200 && strings.HasSuffix(e.Call, "/freeze") {
				got = append(got, e.Node+" "+string(e.Change))
			}
		}
		cursor = page.NextCursor
	}
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
