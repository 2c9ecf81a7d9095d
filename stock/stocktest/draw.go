package stocktest

import (
	"math"
	"strconv"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

var (
	// Sequences create skuNames. noSKU never exists, and farSKU belongs to another shard.
	skuNames = []string{"tea", "cup", "jar"}
	noSKU    = "none"
	farSKU   = "far"

	// home lists every partition except farSKU's.
	home = func() []stock.Partition {
		var ps []stock.Partition
		for p := range stock.Partition(stock.Partitions) {
			if p != stock.PartitionOf(farSKU) {
				ps = append(ps, p)
			}
		}
		return ps
	}()
)

func oneOf[T any](g *generator, values ...T) T { return values[g.roll(len(values))] }

func (g *generator) numbered(prefix string, n int) string { return prefix + strconv.Itoa(n) }

func (g *generator) init() ledger.Command {
	epoch := uint16(1 + g.roll(2))
	return &ledger.Init{Epoch: epoch, Issuer: issuerIn(epoch), Partitions: home, Settings: g.settings()}
}

func (g *generator) open() ledger.Command { return &ledger.OpenTerm{Term: uint64(1 + g.roll(3))} }

func (g *generator) settings() stock.Settings {
	s := stock.Settings{
		RetentionMS:   oneOf[int64](g, 60, 1, 20, 200, 1000),
		MaxOpenOrders: oneOf[int64](g, 1000, 1000, 1000, 1, 2, 4),
		ExpiryBatch:   oneOf[int64](g, 1024, 1024, 1, 2),
		EvictBatch:    oneOf[int64](g, 16384, 16384, 1, 2),
	}
	if g.carts {
		s.RetentionMS = oneOf(g, s.RetentionMS, 6000)
		s.MaxOpenOrders = oneOf(g, s.MaxOpenOrders, 1000)
	}
	s.SoldRetentionMS = 1 // sold orders leave memory with the others
	if g.payments {
		s.SoldRetentionMS = oneOf[int64](g, 100, 1, 300, 0)
	}
	return s
}

// sku draws a SKU name, which usually exists.
func (g *generator) sku() string {
	switch k := g.roll(50); {
	case k == 48:
		return noSKU
	case k == 49:
		return farSKU
	case len(g.oracle.skus) == 0:
		return g.skus()[0]
	}
	return oneOf(g, g.oracle.skus...).row.SKU
}

// meta draws a client's key. Keys repeat across key spaces, to expose mix-ups.
func (g *generator) meta() ledger.Meta {
	m := ledger.Meta{Key: g.numbered("n", len(g.steps)), Deadline: g.deadline(), Retry: g.roll(3) == 2}
	if g.roll(2) == 1 {
		m.Key = g.numbered("k", g.roll(4))
	}
	if g.roll(4) == 3 {
		m.Caller = "shop"
	}
	return m
}

// nodeMeta draws a unique key, as a node would generate it.
func (g *generator) nodeMeta() ledger.Meta {
	return ledger.Meta{Key: g.numbered("node-", len(g.steps)), Deadline: g.deadline()}
}

func (g *generator) deadline() stock.Time {
	switch now := g.at.Now; g.roll(16) {
	case 12:
		return 0
	case 13:
		return now - stock.Time(g.roll(2))
	case 14, 15:
		return now + 1 + stock.Time(g.roll(40))
	default:
		return now + 200
	}
}

func (g *generator) place() ledger.Command {
	c := &ledger.Place{Meta: g.meta(), SKU: g.sku(), User: g.numbered("u", g.roll(3)), Amount: g.amount(0)}
	c.Qty = g.qty(g.oracle.Counters(c.SKU).Available)
	if g.roll(5) == 4 {
		c.ClientRef = "ref"
	}
	if g.entries {
		c.Options = g.options(c.SKU)
	}
	return g.withLines(c)
}

// amount returns an amount for about half of the lines. It follows from the positions of the step
// and the line, so that a failure has fewer rolls to shrink.
func (g *generator) amount(line int) stock.Amount {
	values := []int64{0, 1, 100, 9999, stock.MaxAmount}
	if i := (len(g.steps) + 3*line) % 11; i < len(values) {
		return stock.AmountOf(values[i])
	}
	return stock.NoAmount
}

// qty draws a quantity near 1 or near edge.
func (g *generator) qty(edge int64) int64 {
	switch g.roll(16) {
	case 9, 10, 11:
		return 1 + int64(g.roll(2))
	case 12:
		return max(1, edge)
	case 13:
		return max(1, edge-1)
	case 14:
		return edge + 1
	case 15:
		return oneOf[int64](g, stock.MaxStock, stock.MaxStock-1, math.MaxInt64)
	}
	return 1
}

func (g *generator) orders(match func(*stock.Order) bool) []stock.OrderID {
	var ids []stock.OrderID
	for _, s := range g.oracle.skus {
		for _, r := range s.rows {
			if r.isOrder() && match(&r.order) {
				ids = append(ids, r.order.ID)
			}
		}
	}
	return ids
}

// issuerIn returns a different issuer for each epoch.
func issuerIn(epoch uint16) stock.Issuer { return stock.MaxIssuer - stock.Issuer(epoch) }

// order draws an order ID: usually of a matching order, sometimes evicted or invalid.
func (g *generator) order(match func(*stock.Order) bool) stock.OrderID {
	if ids := g.orders(match); len(ids) > 0 && g.roll(5) != 4 {
		return oneOf(g, ids...)
	}
	if len(g.oracle.skus) == 0 {
		return stock.OrderID{Issuer: issuerIn(1), SKU: 1, Counter: 1}
	}
	s := oneOf(g, g.oracle.skus...)
	id := stock.OrderID{
		Issuer: g.oracle.issuer, Partition: stock.PartitionOf(s.row.SKU), SKU: s.row.Number, Counter: 1 + uint64(g.roll(int(s.last)+1)),
	}
	switch g.roll(20) {
	case 16:
		id.Issuer = issuerIn(g.oracle.epoch + 1)
	case 17:
		id.Partition = stock.PartitionOf(noSKU)
	case 18:
		id.SKU++
	case 19:
		id.Partition = stock.PartitionOf(farSKU)
	}
	return id
}

func pending(o *stock.Order) bool { return !o.State.Settled() }

func open(o *stock.Order) bool { return o.State == stock.StateOpen }

func sold(o *stock.Order) bool { return o.State == stock.StateConfirmed }

func (g *generator) confirm() ledger.Command {
	match := pending
	switch g.roll(4) {
	case 2:
		match = open
	case 3:
		match = g.short
	}
	c := &ledger.Confirm{Meta: g.nodeMeta(), Order: g.order(match), PaymentID: g.numbered("p", g.roll(3))}
	if refused := g.refused(c.Order); refused != nil && g.roll(3) != 0 {
		c.PaymentID = oneOf(g, refused...)
	}
	return c
}

// short reports whether an open order was or would be refused for lack of stock.
func (g *generator) short(o *stock.Order) bool {
	return open(o) && (o.Qty > g.counters(o.SKU, o.Lines()[0].Variant).Available || g.refused(o.ID) != nil)
}

// refused lists the payment IDs that cannot buy the order.
func (g *generator) refused(id stock.OrderID) (payments []string) {
	s, _, _ := g.oracle.findOrder(id)
	if s == nil {
		return nil
	}
	for _, f := range s.refundsOf(id) {
		payments = append(payments, f.PaymentID)
	}
	return payments
}

func (g *generator) cancel() ledger.Command {
	return &ledger.Cancel{Meta: g.nodeMeta(), Order: g.order(pending), Reason: oneOf(g, "", "changed my mind")}
}

func (g *generator) returnOrder() ledger.Command {
	c := &ledger.Return{Meta: g.meta(), Order: g.order(sold), Restock: g.roll(3) != 2}
	if g.roll(2) == 1 {
		left := int64(0)
		if o := g.oracle.Read(&ledger.GetOrder{Order: c.Order}).Order; o != nil {
			left = o.Qty - o.ReturnedQty
		}
		c.Qty = g.qty(left)
	}
	return c
}

func (g *generator) adjust() ledger.Command {
	c := &ledger.Adjust{Meta: g.meta(), SKU: g.sku(), Reason: oneOf(g, "", "count")}
	c.Variant = g.variantOf(c.SKU)
	row := g.counters(c.SKU, c.Variant)
	switch g.roll(8) {
	case 4, 5, 6:
		c.Delta = -g.qty(row.Available)
	case 7:
		c.Delta = oneOf(g, stock.MaxStock-row.Stock+1, max(1, stock.MaxStock-row.Stock), math.MaxInt64, math.MinInt64)
	default:
		c.Delta = 1 + int64(g.roll(4))
	}
	return c
}

// squeeze removes the stock that an open order needs, or adds it back.
func (g *generator) squeeze() ledger.Command {
	ids := g.orders(g.short)
	if len(ids) == 0 {
		ids = g.orders(open)
	}
	if len(ids) == 0 {
		return g.adjust()
	}
	o := g.oracle.Read(&ledger.GetOrder{Order: oneOf(g, ids...)}).Order
	c := &ledger.Adjust{Meta: g.nodeMeta(), SKU: o.SKU, Variant: o.Lines()[0].Variant, Delta: o.Qty}
	if available := g.counters(o.SKU, c.Variant).Available; available >= o.Qty {
		c.Delta = -oneOf(g, available, available-o.Qty+1)
	}
	return c
}

// create draws a new SKU, or an existing SKU with the same or a different spec.
func (g *generator) create() ledger.Command {
	n := len(g.oracle.skus)
	if n < len(g.skus()) && (n == 0 || g.roll(2) == 0) {
		return g.newSKU(g.nodeMeta(), g.skus()[n])
	}
	spec := oneOf(g, g.oracle.skus...).creation
	live, _ := g.oracle.find(spec.SKU)
	if live == nil { // an altered spec could be invalid
		return &ledger.Create{Meta: g.nodeMeta(), Spec: spec}
	}
	spec = live.creation
	if n := len(live.createdWith); n > 0 {
		return &ledger.Create{Meta: g.nodeMeta(), Spec: spec, Variants: live.createdWith[:oneOf(g, n, n, n-1)]}
	}
	switch g.roll(6) {
	case 3:
		spec.Stock = (spec.Stock + 1) % (stock.MaxStock + 1)
	case 4:
		spec.HoldTTLMS = 77
		spec.Hot = !spec.Hot
		if spec.MaxHoldMS != 0 { // stays valid, because a copy may arrive after the SKU is deleted
			spec.MaxHoldMS = max(spec.MaxHoldMS, spec.HoldTTLMS)
		}
	case 5:
		spec = g.spec(oneOf(g, spec.SKU, spec.SKU, spec.SKU, noSKU, farSKU))
		if spec.SKU == noSKU {
			spec.SKU = g.skus()[0]
		}
	}
	return &ledger.Create{Meta: g.nodeMeta(), Spec: spec}
}

func (g *generator) spec(name string) stock.Spec {
	spec := g.plainSpec(name)
	if isShadow(name) {
		spec.ShadowTTLMS = oneOf[int64](g, 1000, 1000, 0)
	}
	if g.autoFreezes {
		spec.AutoFreeze = g.autoFreeze()
	}
	if g.entries {
		g.suitEntries(&spec)
	}
	return spec
}

func (g *generator) plainSpec(name string) stock.Spec {
	spec := stock.Spec{
		SKU:          name,
		Stock:        int64(g.roll(9)),
		Mode:         stock.ModeHold + stock.Mode(g.roll(3)),
		HoldTTLMS:    oneOf[int64](g, 30, 30, 100, 100, 10, 1, stock.MaxHoldTTLMS),
		LimitPerUser: oneOf[int64](g, 0, 0, 0, 1, 2, 5, stock.MaxStock),
		MaxQty:       oneOf[int64](g, 5, 5, 2, 1, stock.MaxStock, stock.MaxStock),
		OpensAt:      g.opening(),
		Hot:          g.roll(2) == 1,
	}
	spec.Public = spec.Stock%2 == 1
	if g.payments {
		spec.LimitPerUser = oneOf(g, spec.LimitPerUser, spec.LimitPerUser, 1)
		spec.HoldTTLMS = oneOf(g, spec.HoldTTLMS, 10)
		spec.MaxHoldMS = min(spec.HoldTTLMS*int64(g.roll(3)), stock.MaxHoldTTLMS)
		spec.LatePaymentMS = oneOf(g, g.oracle.settings.RetentionMS, g.oracle.settings.RetentionMS, 20, 0)
	}
	if g.queues {
		g.addQueue(&spec)
	}
	if g.carts {
		g.suitCarts(&spec)
		return spec
	}
	if g.roll(6) == 5 {
		spec.Stock = stock.MaxStock - int64(g.roll(2))
	}
	if g.roll(8) == 7 {
		spec.ClosesAt = max(g.at.Now, spec.OpensAt) + 1 + stock.Time(g.roll(60))
	}
	return spec
}

func (g *generator) opening() stock.Time {
	if g.roll(5) != 4 {
		return 0
	}
	return g.at.Now - 5 + stock.Time(g.roll(30))
}

func (g *generator) update() ledger.Command {
	c := &ledger.Update{Meta: g.nodeMeta(), SKU: g.sku()}
	p := &c.Patch
	switch g.roll(6) {
	case 0:
		p.MaxQty = new(oneOf[int64](g, 5, 1, stock.MaxStock))
	case 1:
		p.LimitPerUser = new(oneOf[int64](g, 0, 1, 3))
	case 2:
		p.HoldTTLMS = new(1 + int64(g.roll(50)))
		p.Public = new(*p.HoldTTLMS%2 == 1)
	case 3:
		p.OpensAt = new(g.opening())
		p.Hot = new(g.roll(2) == 1)
	case 4:
		p.ClosesAt = new(oneOf(g, 0, 0, 0, g.at.Now+30, g.at.Now, g.at.Now-10))
	case 5:
		p.OpensAt = new(g.opening())
		p.ClosesAt = new(oneOf(g, 0, 0, g.at.Now+stock.Time(g.roll(40))))
	}
	return c
}
