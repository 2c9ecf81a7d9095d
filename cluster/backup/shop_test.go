package backup

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"holdfast/cluster/meta"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

const (
	shopShards    = 3
	shopStock     = 40
	shopLimit     = 25
	shopHoldMS    = 60_000
	shopRetention = 3_600_000
)

var (
	shopTable = meta.Partitions(shopShards)
	shopUsers = []string{"ann", "bob", "cy"}
	// The SKUs a, b and c are on the shards 0, 1 and 2. Only skuSizes has variants.
	skuA     = shopSKU("a", 0)
	skuB     = shopSKU("b", 1)
	skuC     = shopSKU("c", 2)
	skuD     = shopSKU("d", 0)
	skuSizes = shopSKU("bs", 1)
	skuQuota = shopSKU("p", 1)
)

func shardOf(p stock.Partition) int { return int(shopTable[p]) - 1 }

func shopSKU(prefix string, shard int) string {
	for i := 0; ; i++ {
		if name := fmt.Sprint(prefix, i); shardOf(stock.PartitionOf(name)) == shard {
			return name
		}
	}
}

// shop runs carts on real books, and keeps the history from which backups are cut.
type shop struct {
	t     *testing.T
	books [shopShards]*ledger.Book
	log   []logged
	now   stock.Time
	keys  int
	// steps are the messages of carts that have not arrived yet.
	steps []func()
	// cancelled is the result of the restore that created the shop.
	cancelled []ledger.PartialOrder
	entries   int
}

type logged struct {
	shard   int
	now     stock.Time
	command ledger.Command
}

// cut has, for each shard, the length of shop.log at which a backup reads it.
type cut [shopShards]int

func emptyShop(t *testing.T) *shop {
	s := &shop{t: t, now: 1_000}
	for i := range s.books {
		s.books[i] = ledger.NewBook()
	}
	return s
}

func newShop(t *testing.T) *shop {
	s := emptyShop(t)
	settings := stock.DefaultSettings()
	settings.RetentionMS, settings.SoldRetentionMS = shopRetention, shopRetention
	for i := range s.books {
		first := &ledger.Init{Issuer: 7, Settings: settings}
		for p := range stock.Partition(stock.Partitions) {
			if shardOf(p) == i {
				first.Partitions = append(first.Partitions, p)
			}
		}
		s.apply(logged{i, s.now, first})
	}
	for _, sku := range []string{skuA, skuB, skuC, skuD, skuQuota} {
		s.create(sku)
	}
	sizes := &ledger.Create{Meta: s.meta(), Spec: s.ledger(skuA).View().Spec, Variants: []stock.VariantSpec{
		{Name: "41", Group: "any", Stock: 5}, {Name: "42", Group: "any", Stock: shopStock},
	}}
	sizes.Spec.SKU, sizes.Spec.Stock = skuSizes, 0
	s.must(sizes)
	for _, sku := range []string{skuA, skuB, skuC, skuSizes} {
		s.must(&ledger.Update{Meta: s.meta(), SKU: sku, Patch: stock.Patch{LatePaymentMS: new(int64(10 * shopHoldMS))}})
	}
	return s
}

func (s *shop) create(sku string) {
	s.must(&ledger.Create{Meta: s.meta(), Spec: stock.Spec{
		SKU: sku, Stock: shopStock, Mode: stock.ModeHold, HoldTTLMS: shopHoldMS, MaxQty: 100, LimitPerUser: shopLimit,
	}})
}

func (s *shop) meta() ledger.Meta {
	s.keys++
	return ledger.Meta{Key: fmt.Sprint("k", s.keys)}
}

func (s *shop) apply(e logged) stock.Outcome {
	s.log = append(s.log, e)
	b := s.books[e.shard]
	return b.Apply(b.Begin(ledger.Header{Clock: e.now}, b.Index()+1), e.command)
}

func (s *shop) do(c ledger.Command) stock.Outcome {
	return s.apply(logged{shardOf(c.Target().Partition()), s.now, c})
}

func (s *shop) must(c ledger.Command) stock.Outcome {
	s.t.Helper()
	out := s.do(c)
	if out.Code != stock.OK {
		s.t.Fatalf("%T%+v: %v %+v", c, c, out.Code, out.Detail)
	}
	return out
}

// ledger returns the newest ledger of a name.
func (s *shop) ledger(sku string) (found *ledger.Ledger) {
	s.books[shardOf(stock.PartitionOf(sku))].Each(func(l *ledger.Ledger) {
		if l.Name() == sku {
			found = l
		}
	})
	return found
}

func (s *shop) each(visit func(*ledger.Ledger)) {
	for _, b := range s.books {
		b.Each(visit)
	}
}

func (s *shop) orders() (list []stock.Order) {
	s.each(func(l *ledger.Ledger) { list = append(list, l.Orders()...) })
	return list
}

func (s *shop) order(id stock.OrderID) stock.Order {
	for _, o := range s.orders() {
		if o.ID == id {
			return o
		}
	}
	return stock.Order{}
}

// lines has quantities by "SKU" or "SKU VARIANT". The variant "any" is picked by the SKU.
type lines map[string]int64

func (s *shop) plan(want lines) ledger.Plan {
	p := ledger.Plan{HoldTTLMS: shopHoldMS, MaxHoldMS: 10 * shopHoldMS}
	var all []stock.Wanted
	for _, name := range slices.Sorted(maps.Keys(want)) {
		line := stock.Wanted{Qty: want[name]}
		line.SKU, line.Variant, _ = strings.Cut(name, " ")
		if line.Variant == "any" {
			line.Variant, line.AnyOf = "", []string{"any"}
		}
		all = append(all, line)
	}
	all, _ = ledger.NormalizeLines(all)
	for i, line := range all {
		if i == 0 || line.SKU != all[i-1].SKU {
			p.Parts = append(p.Parts, stock.WantedPart{Address: stock.Address{SKU: line.SKU, Number: s.ledger(line.SKU).Number()}})
		}
		part := &p.Parts[len(p.Parts)-1]
		part.Lines = append(part.Lines, line)
	}
	return p
}

// place begins a cart, or places a single order.
func (s *shop) place(user string, want lines) stock.OrderID {
	p := s.plan(want)
	var c ledger.Command = &ledger.BeginPlace{Meta: s.meta(), SKU: p.Parts[0].SKU, User: user, ClientRef: "ref", Plan: p}
	if len(p.Parts) == 1 {
		single := &ledger.Place{Meta: s.meta(), User: user}
		single.SetLines(p.Parts[0].Lines)
		c = single
	}
	out := s.send(c)
	switch {
	case out.Transaction != nil:
		return out.Transaction.Order
	case out.Order != nil:
		return out.Order.ID
	}
	return stock.OrderID{}
}

func (s *shop) change(o stock.Order, want lines) {
	s.send(&ledger.BeginChange{Meta: s.meta(), Order: o.ID, Revision: o.Revision(), Plan: s.plan(want)})
}

func (s *shop) pay(id stock.OrderID) stock.Outcome {
	o := s.order(id)
	return s.send(&ledger.Pay{Meta: s.meta(), Order: id, PaymentID: "pay-" + id.String(), Revision: o.Revision()})
}

// send applies a command, and queues the steps that an entry node would send next.
func (s *shop) send(c ledger.Command) stock.Outcome {
	out := s.do(c)
	if tx := out.Transaction; tx != nil {
		waiting, votes := len(tx.Voters), make([]stock.Outcome, len(tx.Voters))
		for i, voter := range tx.Voters {
			s.steps = append(s.steps, func() {
				votes[i] = s.do(ledger.NewPrepare(tx, voter, nil))
				waiting--
				if waiting == 0 {
					s.steps = append(s.steps, func() { s.send(ledger.NewDecide(tx, votes)) })
				}
			})
		}
	}
	s.deliver(out.Decision)
	return out
}

func (s *shop) deliver(d *stock.Decision) {
	if d == nil {
		return
	}
	waiting := len(d.To)
	for _, to := range d.To {
		s.steps = append(s.steps, func() {
			s.do(ledger.NewDelivery(d, to))
			waiting--
			if waiting == 0 {
				s.steps = append(s.steps, func() { s.do(ledger.NewDone(d)) })
			}
		})
	}
}

func (s *shop) step(i int) {
	step := s.steps[i]
	s.steps = slices.Delete(s.steps, i, i+1)
	step()
}

// settle delivers all steps, and then does the resolver's work. It returns the present moment.
func (s *shop) settle() int {
	for range 2 {
		for len(s.steps) > 0 {
			s.step(0)
		}
		s.each(func(l *ledger.Ledger) {
			for _, id := range l.InProgress() {
				s.deliver(l.Decision(id))
			}
		})
	}
	return len(s.log)
}

// evict lets the retention pass on the given shards.
func (s *shop) evict(shards ...int) int {
	s.now += shopRetention
	for _, i := range shards {
		s.apply(logged{i, s.now, &ledger.FlushSpan{Index: s.books[i].Index(), First: 1, Last: 99}})
	}
	return len(s.log)
}

// load lets buyers act at random, while the steps of their carts overtake each other.
func (s *shop) load(r *rand.Rand, actions int) {
	skus := []string{skuA, skuB, skuC, skuD, skuSizes + " 41", skuSizes + " 42", skuSizes + " any"}
	draw := func() lines {
		want := lines{}
		for range 1 + r.IntN(3) {
			want[skus[r.IntN(len(skus))]] = 1 + r.Int64N(3)
		}
		return want
	}
	for range actions {
		s.now += stock.Time(r.IntN(200))
		for len(s.steps) > 0 && r.IntN(6) > 0 {
			s.step(r.IntN(len(s.steps)))
		}
		live := slices.DeleteFunc(s.orders(), func(o stock.Order) bool { return !holdsUnits(o.State) && o.State != stock.StateExpired })
		if len(live) == 0 || r.IntN(4) == 0 {
			s.place(shopUsers[r.IntN(len(shopUsers))], draw())
			continue
		}
		o := live[r.IntN(len(live))]
		line := o.Lines()[r.IntN(len(o.Lines()))]
		switch n := r.IntN(20); {
		case o.State == stock.StateExpired:
			s.pay(o.ID)
		case o.State == stock.StateConfirmed && n < 2:
			s.send(&ledger.Return{Meta: s.meta(), Order: o.ID, Restock: true})
		case o.State == stock.StateConfirmed:
			s.send(&ledger.Return{Meta: s.meta(), Order: o.ID, SKU: line.SKU, Variant: line.Variant, Qty: 1, Restock: n%2 == 0})
		case n < 9:
			s.change(o, draw())
		case n < 14:
			s.pay(o.ID)
		case n < 16:
			s.send(&ledger.Cancel{Meta: s.meta(), Order: o.ID})
		case n < 18:
			s.send(&ledger.Amend{Meta: s.meta(), Order: o.ID, ExpiresAt: o.ExpiresAt + 1})
		case n < 19:
			s.must(&ledger.EraseUser{Meta: s.meta(), Partition: stock.PartitionOf(line.SKU), User: "cy"})
		default:
			s.now += shopHoldMS
			s.must(&ledger.Expire{SKU: o.SKU})
		}
	}
}

func holdsUnits(s stock.State) bool { return s == stock.StateHeld || s == stock.StateConfirmed }

// at returns the shop as a backup has it.
func (s *shop) at(c cut) *shop {
	past := emptyShop(s.t)
	past.now, past.keys = s.now, s.keys
	for i, e := range s.log {
		if i < c[e.shard] {
			past.apply(e)
		}
	}
	return past
}

// repairs returns the entries that a restore writes for each shard. They are small, so that some
// shards need several.
func (s *shop) repairs() (entries [shopShards][][]byte, cancelled []ledger.PartialOrder) {
	c := &Contents{Partitions: shopTable}
	var books []*ledger.Book
	for i, b := range s.books {
		c.Shards = append(c.Shards, ShardSummary{ID: uint32(i + 1), Term: testTerm, Clock: b.Now()})
		loaded, err := ledger.ReadSnapshot(bytes.NewReader(snapshotOf(s.t, b)))
		if err != nil || loaded.Hash() != b.Hash() {
			s.t.Fatalf("the snapshot of shard %d differs from its state: %v", i, err)
		}
		books = append(books, loaded)
	}
	cancelled, err := writeRepairs(books, c, 300, func(shard *ShardSummary, proposal []byte) error {
		entries[shard.ID-1] = append(entries[shard.ID-1], proposal)
		return nil
	})
	if err != nil {
		s.t.Fatal(err)
	}
	return entries, cancelled
}

// restore returns the new cluster after its repairs.
func (s *shop) restore(c cut) *shop {
	s.t.Helper()
	next := s.at(c)
	entries, cancelled := next.repairs()
	next.cancelled = cancelled
	for i, b := range next.books {
		next.apply(logged{i, b.Now(), &ledger.RaiseEpoch{Epoch: b.Epoch() + 1, Issuer: stock.Issuer(b.Epoch() + 8)}})
		next.entries = max(next.entries, len(entries[i]))
		for _, entry := range entries[i] {
			p, err := ledger.DecodeProposal(entry)
			if err != nil || p.Term != testTerm {
				s.t.Fatalf("an entry of term %d: %v", p.Term, err)
			}
			for _, repair := range p.Commands {
				next.repair(logged{i, p.Clock, repair})
			}
		}
	}
	if again, _ := next.repairs(); slices.ContainsFunc(again[:], func(e [][]byte) bool { return len(e) > 0 }) {
		s.t.Fatalf("cut %v: the restored shards still need repairs", c)
	}
	return next
}

// repair applies a Repair. A reader of the feed must get the new balances and the rows' new states.
func (s *shop) repair(e logged) {
	s.t.Helper()
	b := s.books[e.shard]
	l := b.Owner(e.command).Ledger
	balance, states := l.View(), map[stock.OrderID]stock.State{}
	for _, o := range l.Orders() {
		states[o.ID] = o.State
	}
	b.RecordEvents()
	out := s.apply(e)
	err := stock.ReadEvents(b.TakeEvents(), stock.Position{}, 0, func(e *stock.Event) bool {
		balance.Available = e.Available
		balance.Held = e.Held
		balance.Sold = e.Sold
		if state, ok := stateAfter[e.Type]; ok {
			states[e.Order] = state
		}
		return true
	})
	if v := l.View(); out.Code != stock.OK || err != nil || v.Available != balance.Available || v.Held != balance.Held || v.Sold != balance.Sold {
		s.t.Fatalf("%+v: %v, %v; the SKU is %+v, and in the feed %+v", e.command, out.Code, err, v, balance)
	}
	for _, o := range l.Orders() {
		if o.State != states[o.ID] && o.State != stock.StateReturned {
			s.t.Fatalf("%+v: the row is %v, and in the feed %v", e.command, o.State, states[o.ID])
		}
	}
}

var stateAfter = map[stock.EventType]stock.State{
	stock.EventHeld: stock.StateHeld, stock.EventConfirmed: stock.StateConfirmed,
	stock.EventCancelled: stock.StateCancelled, stock.EventExpired: stock.StateExpired,
}
