package e2e

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"holdfast/api/monitor/explain"
	"holdfast/api/operator"
	"holdfast/bench/load"
	"holdfast/client"
	"holdfast/cmd/holdfast/fleettest"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
)

var explainBuyers = flag.Int("explain-buyers", 300, "buyers in TestExplainMatchesClients; the demo has 20000")

// witness is a buyer who remembers the responses.
type witness struct {
	name     string
	keys     map[string]string // by order ID
	refusals map[string]int64  // by node and code
}

// order sends one request, and resolves an unknown outcome. The ID is empty without an order.
func (w *witness) order(ctx context.Context, n *fleettest.Node, key string) (id string, err error) {
	placed, err := n.Client.PlaceOrder(ctx, key, client.NewOrder{SKU: "sneaker", User: w.name})
	id = placed.ID
	if client.CodeOf(err) != "" {
		w.refusals[n.ID+" "+client.CodeOf(err)]++
		if !client.IsUnknown(err) {
			return "", nil
		}
		var outcome client.Outcome
		outcome, err = n.Retrying.Fence(ctx, "sneaker", key)
		if outcome.Order != nil {
			id = outcome.Order.ID
		}
	}
	if id != "" {
		w.keys[id] = key
	}
	return id, err
}

// explainFully repeats a query that an election or a stalled node left incomplete.
func explainFully(ctx context.Context, n *fleettest.Node, q explain.Query) (explain.Explanation, error) {
	for {
		x, err := operator.Explain(ctx, n.Retrying, q)
		lacksShortage := strings.HasPrefix(x.Verdict, "sold_out") && !strings.Contains(x.Summary, "No unit")
		if err != nil || (len(x.Warnings) == 0 && !lacksShortage) {
			return x, err
		}
		if !load.Sleep(ctx, time.Second) {
			return x, fmt.Errorf("incomplete: %+v", x)
		}
	}
}

// shop behaves like the demo's buyers: some want a second unit, and they pay, cancel or vanish.
func (w *witness) shop(ctx context.Context, nodes []*fleettest.Node, i int) error {
	for visit := range 1 + i%3 {
		n := nodes[(i+visit/2)%len(nodes)]
		id, err := w.order(ctx, n, fmt.Sprint(w.name, "-", visit))
		switch {
		case id != "" && i%5 < 2:
			_, err = n.Retrying.ReportPayment(ctx, id, client.Charge{PaymentID: "pay-" + id})
		case id != "" && i%5 == 2:
			_, err = n.Retrying.Cancel(ctx, id, "")
		}
		if err != nil && !client.IsRefused(err) {
			return err
		}
	}
	return nil
}

// check compares the explanations of the user, of each order and of each key with the responses.
func (w *witness) check(ctx context.Context, n *fleettest.Node) error {
	x, err := explainFully(ctx, n, explain.Query{SKU: "sneaker", User: w.name})
	if err != nil {
		return err
	}
	refusals := make(map[string]int64)
	keys := make(map[string]string)
	verdicts := make(map[string]bool)
	for _, f := range x.Facts {
		if f.Code != "" {
			refusals[f.Node+" "+f.Code], verdicts[f.Code] = f.Count, true
		} else if f.Order != "" {
			keys[f.Order] = w.keys[f.Order]
		}
	}
	if !maps.Equal(refusals, w.refusals) || !maps.Equal(keys, w.keys) {
		return fmt.Errorf("%+v is explained as %+v", *w, x)
	}
	for id, key := range w.keys {
		o, err := n.Retrying.Order(ctx, id)
		if err != nil {
			return err
		}
		verdicts[o.State] = true
		if o.State == "confirmed" && x.Verdict != o.State {
			return fmt.Errorf("%s bought a unit: %+v", w.name, x)
		}
		for _, q := range []explain.Query{{Order: id}, {SKU: "sneaker", Key: key}} {
			if x, err := explainFully(ctx, n, q); err != nil || x.Verdict != o.State || x.Facts[0].User != w.name {
				return fmt.Errorf("%+v is %s: %+v, %v", q, o.State, x, err)
			}
		}
	}
	if !verdicts[x.Verdict] {
		return fmt.Errorf("%+v has the verdict %+v", *w, x)
	}
	return nil
}

// Every buyer's explanation, from any node, has exactly the responses that the buyer got.
func TestExplainMatchesClients(t *testing.T) {
	longtest.SkipOutsideGate(t, "a whole sale on real processes")
	t.Parallel()
	f := fleettest.Start(t, fleettest.Options{})
	ctx, c := t.Context(), f.Nodes[0].Retrying
	spec := client.SKUSpec{SKU: "sneaker", Stock: int64(*explainBuyers / 20), HoldTTLMS: 1000, LimitPerUser: 1, Hot: true}
	if _, err := c.CreateSKU(waittest.Context(t), spec); err != nil {
		t.Fatal(err)
	}
	buyers := make([]witness, *explainBuyers)
	each := func(concurrency int, do func(ctx context.Context, w *witness, i int) error) error {
		group, ctx := errgroup.WithContext(ctx)
		group.SetLimit(concurrency)
		for i := range buyers {
			group.Go(func() error {
				ctx, cancel := context.WithTimeout(ctx, waittest.Patience)
				defer cancel()
				return do(ctx, &buyers[i], i)
			})
		}
		return group.Wait()
	}
	if err := each(32, func(ctx context.Context, w *witness, i int) error {
		*w = witness{fmt.Sprintf("buyer-%05d", i), make(map[string]string), make(map[string]int64)}
		return w.shop(ctx, f.Nodes, i)
	}); err != nil {
		t.Fatal(err)
	}
	f.Await("all holds have ended", func() error {
		if sku, err := c.SKU(ctx, "sneaker"); err != nil || sku.Held > 0 {
			return fmt.Errorf("%+v, %v", sku, err)
		}
		return nil
	})
	begin := time.Now()
	if err := each(8, func(ctx context.Context, w *witness, i int) error {
		return w.check(ctx, f.Nodes[i%len(f.Nodes)])
	}); err != nil {
		t.Fatal(err)
	}
	t.Logf("checked %d buyers in %v", len(buyers), time.Since(begin))
	checkExplainWithoutNode(t, f, buyers)
}

// A dead node's refusals are reported as missing, and the orders are still found.
func checkExplainWithoutNode(t *testing.T, f *fleettest.Fleet, buyers []witness) {
	f.Nodes[2].Kill()
	w := buyers[slices.IndexFunc(buyers, func(w witness) bool { return len(w.keys) > 0 })]
	f.Await("explain names the order and the dead node", func() error {
		out, err := exec.Command(program(t), "explain", "sneaker", "--user", w.name, "--admin-addr", f.Nodes[0].Addrs[1]).CombinedOutput()
		for _, want := range append(slices.Collect(maps.Keys(w.keys)), "warning: The facts of n3 are missing") {
			if err != nil || !strings.Contains(string(out), want) {
				return fmt.Errorf("no %q in %s: %v", want, out, err)
			}
		}
		return nil
	})
}
