package simtest

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/cluster/cart"
	"holdfast/cmd/holdfast/node"
	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// The same real sale runs with and without a rehearsal under the same names, users and keys, across
// snapshots, leader kills and a restore. Its results differ only in IDs, indexes and times (R40).
func TestShadow(t *testing.T) {
	longtest.SkipOutsideGate(t, "simulates several sales")
	t.Parallel()
	for seed := *from; seed < *from+uint64(cmp.Or(*seeds, 1)); seed++ {
		want, got := runTwinSale(t, seed, false), runTwinSale(t, seed, true)
		if len(want) < 200 {
			t.Fatalf("seed %d: only %d results", seed, len(want))
		}
		for i := range min(len(want), len(got)) {
			if want[i] != got[i] {
				t.Fatalf("seed %d: with a rehearsal, result %d is\n%s\nwant\n%s", seed, i, got[i], want[i])
			}
		}
		if len(want) != len(got) {
			t.Fatalf("seed %d: %d results with a rehearsal, want %d", seed, len(got), len(want))
		}
	}
}

// twinSale collects all that can be observed of the real SKUs.
type twinSale struct {
	*sim
	results []string
}

func runTwinSale(t *testing.T, seed uint64, rehearse bool) []string {
	w := new(twinSale)
	inVirtualTime(t, func(t *testing.T) {
		w.sim = newSim(t, seed, 3, func(m *member) { m.cfg.Retention, m.cfg.SnapshotBytes = time.Hour, 1<<20 })
		defer w.close()
		if w.awaitStable() {
			w.run(rehearse)
		}
	})
	w.report(t)
	return w.results
}

func (w *twinSale) note(format string, args ...any) {
	w.results = append(w.results, fmt.Sprintf(format, args...))
}

const twinTTL = 3 * time.Minute

func (w *twinSale) run(rehearse bool) {
	shops := []*twinShop{w.newShop(false)}
	if rehearse {
		shops = slices.Insert(shops, 0, w.newShop(true))
	}
	for round := range 4 {
		for _, shop := range shops {
			shop.open()
		}
		for i := range 15 {
			for _, shop := range shops {
				shop.sell(fmt.Sprint(round, "-", i))
			}
		}
		if rehearse && round < 3 { // the coordinator of the carts, and two participants
			shops[0].must(&ledger.Delete{SKU: shops[0].skus[round]})
			shops[0].payAll()
		}
		w.snapshotAndKillLeader()
	}
	w.newClient(40).must(&ledger.EraseUser{User: "user-0-0"})
	w.wantShadows(w.leader().node(), (len(shops)-1)*len(shops[0].skus))
	w.restore()
	<-time.After(twinTTL)
	w.wantShadows(w.leader().node(), 0)
	w.observe()
}

func (w *twinSale) snapshotAndKillLeader() {
	<-time.After(time.Second)
	ctx, cancel := within(time.Minute)
	defer cancel()
	leader := w.leader()
	if _, _, err := leader.group(dataShard).Snapshot(ctx); err != nil {
		w.fail("snapshot: %v", err)
	}
	leader.restart(false, 5*time.Second)
	<-time.After(timeoutsExpire)
	w.awaitStable()
}

func (w *twinSale) list(n *node.Node, shadow bool) []stock.SKU {
	ctx, cancel := within(time.Minute)
	defer cancel()
	skus, _, err := n.Inside().Forwarder.SKUs(ctx, "", 6, stock.SKUFilter{Shadow: shadow})
	if err != nil {
		w.fail("listing: %v", err)
	}
	return skus
}

// wantShadows also notes the real SKUs.
func (w *twinSale) wantShadows(n *node.Node, want int) {
	if got := len(w.list(n, true)); got != want {
		w.fail("%d shadow SKUs, want %d", got, want)
	}
	for _, s := range w.list(n, false) {
		w.noteSKU(s)
	}
}

func (w *twinSale) noteSKU(s stock.SKU) {
	w.note("SKU %q %d: %d %d %d", s.SKU, s.Number, s.Available, s.Held, s.Sold)
}

func (w *twinSale) restore() {
	ctx, cancel := within(time.Minute)
	defer cancel()
	cfg, db := w.restoredConfig(), &database{rows: newTables()}
	cfg.World.Database = db
	if _, err := node.Restore(ctx, bytes.NewReader(w.backUp()), cfg); err != nil {
		w.fail("restore: %v", err)
		return
	}
	n, err := node.Open(ctx, cfg)
	if err != nil {
		w.fail("starting the restored node: %v", err)
		return
	}
	defer n.Close()
	w.wantShadows(n, 0)
	w.noteRows(db, n.Replica(dataShard).Applied())
}

func (w *twinSale) noteRows(db *database, index uint64) {
	w.await("the database has caught up", time.Minute, func() bool { return db.backup().index >= index })
	rows := db.backup()
	for _, name := range slices.Sorted(maps.Keys(rows.skus)) {
		w.noteSKU(rows.skus[name])
	}
	for _, id := range slices.SortedFunc(maps.Keys(rows.orders), stock.OrderID.Compare) {
		o := rows.orders[id]
		w.note("row %q %d: %s %s %v %d %s", o.SKU, id.Counter, o.User, o.Key, o.State, o.Qty, o.PaymentID)
	}
	w.note("%d refunds", len(rows.refunds))
}

func (w *twinSale) observe() {
	final := new(finalState)
	w.await("all replicas are idle at the same index", time.Minute, func() bool { return w.readHashes(dataShard, final) })
	if len(slices.Compact(slices.Collect(maps.Values(final.hashes)))) != 1 {
		w.fail("the replicas have the hashes %v", final.hashes)
	}
	w.noteRows(&w.database, final.index)
	w.readFeeds(final)
	for _, m := range w.all() {
		// The participants of a cart apply its steps in any order.
		events := final.feeds[m.id].events
		slices.SortStableFunc(events, func(a, b stock.Event) int { return cmp.Compare(a.Number, b.Number) })
		for _, e := range events {
			w.note("event %q %v: %d %s %d %d %d", e.SKU, e.Type, e.Order.Counter, e.User, e.Available, e.Held, e.Sold)
		}
	}
}

// twinShop sells SKUs of one kind. Its commands depend only on the seed and on their outcomes.
type twinShop struct {
	*twinSale
	shadow bool
	random *rand.Rand
	// skus has the lines of a cart. All names have the full length.
	skus []string
	held []stock.OrderID
}

func (w *twinSale) newShop(shadow bool) *twinShop {
	shop := &twinShop{twinSale: w, shadow: shadow, random: rand.New(rand.NewPCG(w.seed, 8))}
	for _, letter := range "abcdef" {
		name := strings.Repeat(string(letter), stock.MaxNameBytes)
		if shadow {
			name = stock.ShadowName(name)
		}
		shop.skus = append(shop.skus, name)
	}
	return shop
}

// send uses a random node, so that most requests are forwarded.
func (s *twinShop) send(r any) stock.Outcome {
	ctx, cancel := within(30 * time.Second)
	defer cancel()
	out := new(client).send(ctx, pick(s.random, s.all()).node().Inside().Carts, r)
	if !s.shadow {
		s.note("%T: %v", r, out.Code)
	}
	<-time.After(100 * time.Millisecond) // The participants follow.
	return out
}

func (s *twinShop) must(r ledger.Request) {
	if out := s.send(r); out.Code != stock.OK {
		s.fail("%T: %v %+v", r, out.Code, out.Detail)
	}
}

func (s *twinShop) open() {
	for i, name := range slices.Backward(s.skus) {
		spec := stock.DefaultSpec(name)
		spec.Stock = 30
		spec.HoldTTLMS = time.Hour.Milliseconds()
		spec.Hot = i%2 == 0
		if s.shadow {
			spec.ShadowTTLMS = twinTTL.Milliseconds()
		}
		s.must(&ledger.Create{Spec: spec})
	}
}

func (s *twinShop) sell(key string) {
	var lines []cart.Line
	for _, sku := range pick(s.random, [][]string{s.skus[:1], s.skus}) {
		lines = append(lines, cart.Line{SKU: sku, Qty: 1})
	}
	out := s.send(&cart.Placement{Meta: ledger.Meta{Key: key}, User: "user-" + key, Lines: lines})
	if out.Code != stock.OK {
		if out.Code != stock.SoldOut && out.Code != stock.SoldOutPending {
			s.fail("order %s: %v %+v", key, out.Code, out.Detail)
		}
		return
	}
	switch id := out.Order.ID; s.random.IntN(3) {
	case 0:
		s.must(&ledger.Pay{Order: id, PaymentID: key})
	case 1:
		s.must(&ledger.Cancel{Order: id})
		s.must(&ledger.Pay{Order: id, PaymentID: key})
	default:
		s.held = append(s.held, id)
	}
}

// payAll pays the unpaid orders after one of their SKUs was deleted. An order is gone with its
// coordinator, and otherwise its decision must not wait for the deleted participant.
func (s *twinShop) payAll() {
	want := stock.OK
	if s.send(&ledger.GetSKU{SKU: s.skus[0]}).Code == stock.SKUNotFound {
		want = stock.OrderNotFound
	}
	for _, id := range s.held {
		s.send(&ledger.Pay{Order: id, PaymentID: "last"})
		ctx, cancel := within(time.Minute)
		out := s.leader().node().Inside().Forwarder.Do(ctx, &ledger.Pay{Order: id, PaymentID: "last"})
		cancel()
		if out.Code != want || out.Decision != nil {
			s.fail("paying %v: %v with the undelivered decision %+v, want %v", id, out.Code, out.Decision, want)
		}
	}
	s.held = nil
}
