package stocktest_test

import (
	"reflect"
	"testing"

	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/stock/stocktest"
)

// t0 is the log time at which the fixtures below begin.
const t0 stock.Time = 10_000

// fixture applies commands to an oracle, one per log entry.
type fixture struct {
	steps []stocktest.Step
	t     *testing.T
	o     *stocktest.Oracle
	at    stock.Position
}

func allPartitions() []stock.Partition {
	ps := make([]stock.Partition, stock.Partitions)
	for i := range ps {
		ps[i] = stock.Partition(i)
	}
	return ps
}

// newFixture starts a shard with all partitions, 100 ms retention and the SKU "tea".
func newFixture(t *testing.T, tea stock.Spec) *fixture {
	t.Helper()
	g := &fixture{t: t, o: stocktest.NewOracle(), at: stock.Position{Now: t0}}
	settings := stock.DefaultSettings()
	settings.RetentionMS, settings.SoldRetentionMS = 100, 100
	g.do(&ledger.Init{Epoch: 3, Issuer: 3, Partitions: allPartitions(), Settings: settings})
	if !stock.IsShadow(tea.SKU) {
		tea.SKU = "tea"
	}
	g.code(g.do(&ledger.Create{Meta: ledger.Meta{Key: "c"}, Spec: tea, Seed: stock.Hash{1}}), stock.OK)
	return g
}

func tea(mode stock.Mode, units int64) stock.Spec {
	return stock.Spec{Stock: units, Mode: mode, HoldTTLMS: 50, MaxQty: 10}
}

func (g *fixture) do(c ledger.Command) stock.Outcome {
	g.at.Index++
	saved := reflect.New(reflect.TypeOf(c).Elem()) // tests modify and resend commands
	saved.Elem().Set(reflect.ValueOf(c).Elem())
	g.steps = append(g.steps, stocktest.Step{At: g.at, Command: saved.Interface().(ledger.Command)})
	outcome, meant := g.o.Apply(g.at, c)
	if meant != (c.Head() != nil) {
		g.t.Helper()
		g.t.Fatalf("%T: outcome is meant: %v", c, meant)
	}
	return outcome
}

func (g *fixture) now(t stock.Time) { g.at.Now = t }

func (g *fixture) place(key, user string, qty int64) stock.Outcome {
	return g.do(&ledger.Place{Meta: ledger.Meta{Key: key}, SKU: "tea", User: user, Qty: qty})
}

// buy places an order that must be accepted.
func (g *fixture) buy(key, user string, qty int64) stock.OrderID {
	g.t.Helper()
	outcome := g.place(key, user, qty)
	g.code(outcome, stock.OK)
	return outcome.Order.ID
}

func (g *fixture) confirm(id stock.OrderID, payment string) stock.Outcome {
	return g.do(&ledger.Confirm{Order: id, PaymentID: payment})
}

func (g *fixture) cancel(id stock.OrderID) stock.Outcome { return g.do(&ledger.Cancel{Order: id}) }

func (g *fixture) giveBack(key string, id stock.OrderID, qty int64, restock bool) stock.Outcome {
	return g.do(&ledger.Return{Meta: ledger.Meta{Key: key}, Order: id, Qty: qty, Restock: restock})
}

func (g *fixture) order(id stock.OrderID) stock.Order {
	g.t.Helper()
	outcome := g.o.Read(&ledger.GetOrder{Order: id})
	g.code(outcome, stock.OK)
	return *outcome.Order
}

func (g *fixture) code(got stock.Outcome, want stock.Code) {
	g.t.Helper()
	if got.Code != want {
		g.t.Fatalf("index %d: want %v, got %v (%+v)", g.at.Index, want, got.Code, got.Detail)
	}
}

// refused expects a refusal with exactly these details.
func (g *fixture) refused(got stock.Outcome, code stock.Code, detail stock.Detail) {
	g.t.Helper()
	g.same(got, stock.Outcome{Code: code, Detail: &detail})
}

func (g *fixture) same(got, want stock.Outcome) {
	g.t.Helper()
	if d := stocktest.Compare(want, got); d != "" {
		g.t.Fatalf("index %d: %s", g.at.Index, d)
	}
}

// replayed expects a replay of an earlier outcome.
func (g *fixture) replayed(got, before stock.Outcome) {
	g.t.Helper()
	before.Replayed = true
	g.same(got, before)
}

// replayedOrder is replayed for an order that is now in the given state.
func (g *fixture) replayedOrder(got, before stock.Outcome, current stock.State) {
	g.t.Helper()
	before.Current = current
	g.replayed(got, before)
}

// units expects the counters of tea.
func (g *fixture) units(available, held, sold int64) {
	g.t.Helper()
	s := g.o.Counters("tea")
	if s.Available != available || s.Held != held || s.Sold != sold || s.Stock != available+held+sold {
		g.t.Fatalf("index %d: want available %d, held %d, sold %d, got %+v", g.at.Index, available, held, sold, s)
	}
}

func (g *fixture) settings(change func(*stock.Settings)) {
	g.t.Helper()
	s := stock.DefaultSettings()
	s.RetentionMS, s.SoldRetentionMS = 100, 100
	change(&s)
	g.code(g.do(&ledger.SetSettings{Settings: s}), stock.OK)
}

func (g *fixture) freeze(frozen bool) {
	g.t.Helper()
	g.code(g.do(&ledger.Freeze{SKU: "tea", Frozen: frozen}), stock.OK)
}

func (g *fixture) update(p stock.Patch) {
	g.t.Helper()
	g.code(g.do(&ledger.Update{SKU: "tea", Patch: p}), stock.OK)
}

// fork returns a second oracle that has applied the same commands.
func (g *fixture) fork() *stocktest.Oracle {
	o := stocktest.NewOracle()
	for _, s := range g.steps {
		o.Apply(s.At, s.Command)
	}
	return o
}
