package stocktest

import (
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"

	"pgregory.net/rapid"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// Step is a command and its log position.
type Step struct {
	At      stock.Position
	Command ledger.Command
}

// String returns the step in one line, for the log of a failed test.
func (s Step) String() string {
	name := fmt.Sprintf("%d@%d %T", s.At.Index, s.At.Now, s.Command)
	if c, ok := s.Command.(*ledger.Init); ok {
		return fmt.Sprintf("%s epoch %d, %d partitions, %+v", name, c.Epoch, len(c.Partitions), c.Settings)
	}
	text, err := json.Marshal(s.Command)
	if err != nil {
		return fmt.Sprintf("%s %+v", name, s.Command)
	}
	return fmt.Sprintf("%s %s", name, text)
}

// Start is the log time at which sequences begin.
const Start stock.Time = 1_000_000

// Random returns n steps that depend on the seed alone; the first is Init.
func Random(seed uint64, n int) []Step { return generate(seeded(seed), n, mix{}) }

// RandomPayments is like Random, but adds payments, refunds and changes to unpaid orders.
func RandomPayments(seed uint64, n int) []Step { return generate(seeded(seed), n, mix{payments: true}) }

// RandomQueues is like RandomPayments, but adds waiting rooms and counts.
func RandomQueues(seed uint64, n int) []Step {
	return generate(seeded(seed), n, mix{payments: true, queues: true, counts: true})
}

// RandomDeletions is like RandomQueues, but also deletes SKUs and creates them again.
func RandomDeletions(seed uint64, n int) []Step {
	return generate(seeded(seed), n, mix{payments: true, queues: true, counts: true, deletions: true})
}

func seeded(seed uint64) func(int) int { return rand.New(rand.NewPCG(seed, 0x686f6c6466617374)).IntN }

// Sequence generates sequences of 1 to most steps, by the same rules as Random; the first step is
// Init.
func Sequence(most int) *rapid.Generator[[]Step] {
	return rapid.Custom(func(t *rapid.T) []Step {
		roll := func(n int) int { return rapid.IntRange(0, n-1).Draw(t, "roll") }
		return generate(roll, rapid.IntRange(1, most).Draw(t, "steps"), mix{})
	})
}

// next draws the following position: in the same entry, or at the same, a near or a distant time.
func (g *generator) next(at stock.Position) stock.Position {
	pace := g.roll(12)
	if pace == 4 || pace == 5 {
		return at // the same proposal
	}
	at.Index++
	if g.roll(8) == 7 {
		at.Index += 3 // skip Raft's internal entries
	}
	switch pace {
	case 6, 7, 8, 9:
		at.Now += 1 + stock.Time(g.roll(6))
	case 10, 11:
		if (g.carts || g.entries) && g.roll(6) != 5 { // Both need several steps before a deadline.
			break
		}
		at.Now = max(at.Now, g.moment())
	}
	return at
}

// generator generates one sequence. It applies each command to its own oracle, so that it can aim
// at existing orders, exact quantities and deadlines.
type generator struct {
	// roll returns 0 to n-1. Zero picks the simplest choice, so failures shrink well.
	roll   func(n int) int
	oracle *Oracle
	at     stock.Position
	steps  []Step
	// keyed indexes the steps with a client command, which can be sent again.
	keyed []int
	mix
	network
}

// mix selects optional groups of commands. A short sequence reaches the corners of a rule more
// often if it has fewer kinds of commands.
type mix struct{ payments, queues, counts, erasures, deletions, carts, entries, autoFreezes, shadows, recoveries, variants, prices bool }

// generate returns n steps: Init, Open, two Creates, then random commands.
func generate(roll func(int) int, n int, m mix) []Step {
	g := &generator{roll: roll, mix: m, oracle: NewOracle(), at: stock.Position{Index: 1, Now: Start}, steps: make([]Step, 0, n)}
	opening := []func() ledger.Command{g.init, g.open, g.create, g.create}
	if m.carts {
		opening = opening[:2]
		for _, name := range g.skus() {
			opening = append(opening, func() ledger.Command { return g.newSKU(ledger.Meta{Key: name}, name) })
		}
	}
	for len(g.steps) < n {
		if k := len(g.steps); k < len(opening) {
			g.emit(opening[k]())
			continue
		}
		g.at = g.next(g.at)
		g.emit(g.any())
	}
	if m.carts { // The repairs of an order must stay together.
		return g.steps
	}
	return g.steps[:n]
}

func (g *generator) setSettings() ledger.Command {
	return &ledger.SetSettings{Meta: g.nodeMeta(), Settings: g.settings()}
}

func (g *generator) emit(c ledger.Command) {
	g.addSeed(c)
	g.addCharge(c)
	if c.Head() != nil {
		g.keyed = append(g.keyed, len(g.steps))
	}
	g.steps = append(g.steps, Step{g.at, c})
	out, _ := g.oracle.Apply(g.at, c)
	g.react(c, out)
}

// any draws a command, weighted toward order commands.
func (g *generator) any() ledger.Command {
	if g.oracle.recovering && (!g.recoveries || g.roll(30) == 29) {
		return &ledger.Reopen{Meta: g.nodeMeta(), Partition: home[0]}
	}
	if c := g.resume(); c != nil && g.roll(6) == 5 {
		return c
	}
	if g.shadows && (len(g.oracle.skus) == 0 || g.roll(7) == 6) {
		return g.shadowCommand()
	}
	if g.recoveries && g.roll(6) == 5 {
		return g.recoveryCommand()
	}
	if g.autoFreezes && g.roll(12) == 11 {
		return g.autoFreezeCommand()
	}
	if g.variants && g.roll(6) == 5 {
		return g.variantCommand()
	}
	if g.entries && g.roll(5) < 3 && (!g.carts || g.roll(2) == 0) {
		return g.entryCommand()
	}
	if g.carts && g.roll(5) < 3 {
		return g.cartCommand()
	}
	if g.deletions && g.roll(3) == 0 {
		return g.deletionCommand()
	}
	if g.erasures && g.roll(10) == 9 {
		return g.eraseUser()
	}
	if g.queues && g.roll(50) == 49 {
		return g.eraseUser()
	}
	if g.queues && g.roll(2) == 0 {
		return g.queueCommand()
	}
	if g.counts && g.roll(7) == 6 {
		return g.upsert()
	}
	if g.payments && g.roll(5) < 2 {
		return g.paymentCommand()
	}
	return g.basicCommand()
}

// basicCommand draws a command that every mix has.
func (g *generator) basicCommand() ledger.Command {
	switch k := g.roll(100); {
	case k < 32:
		return g.place()
	case k < 46:
		return g.about(pending, g.confirm)
	case k < 51:
		return g.about(pending, g.cancel)
	case k < 58:
		return g.about(sold, g.returnOrder)
	case k < 62:
		return &ledger.Fence{Meta: g.meta(), SKU: g.sku()}
	case k < 66:
		return &ledger.Expire{SKU: g.sku()}
	case k < 70:
		return g.adjust()
	case k < 73:
		return g.about(open, g.squeeze)
	case k < 75:
		return g.update()
	case k < 77:
		return &ledger.Freeze{Meta: g.nodeMeta(), SKU: g.sku(), Frozen: g.roll(4) != 3}
	case k < 80:
		return g.create()
	case k < 82:
		return g.setSettings()
	case k < 87:
		index := g.at.Index - uint64(g.roll(2)*g.roll(int(g.at.Index)))
		if first := uint32(g.roll(6)); first > 0 {
			return &ledger.FlushSpan{Index: index, First: first, Last: first + uint32(g.roll(4))}
		}
		return &ledger.FlushSpan{Index: index, Last: math.MaxUint32}
	case k < 88:
		return g.internal()
	}
	return g.repeat()
}

// internal draws an internal command.
func (g *generator) internal() ledger.Command {
	switch g.roll(4) {
	case 3:
		return g.raiseEpoch(g.oracle.epoch + uint16(g.roll(2)))
	case 1:
		return &ledger.RaiseLevel{Level: stock.Level}
	case 2:
		return &ledger.HashMark{Index: g.at.Index - 1, Reports: []ledger.HashReport{{Replica: "a#1"}, {Replica: "b#1", Hash: 7}}}
	}
	return g.open()
}

func (g *generator) raiseEpoch(epoch uint16) ledger.Command {
	return &ledger.RaiseEpoch{Epoch: epoch, Issuer: issuerIn(epoch), Secret: stock.Hash{1, byte(epoch)}}
}

// about calls draw, but usually places an order instead if no order matches.
func (g *generator) about(match func(*stock.Order) bool, draw func() ledger.Command) ledger.Command {
	if len(g.orders(match)) == 0 && g.roll(5) != 4 {
		return g.place()
	}
	return draw()
}

// resume returns a command that reopens a frozen or closed SKU, or nil.
func (g *generator) resume() ledger.Command {
	for _, s := range g.oracle.skus {
		switch row := &s.row; {
		case s.deleted():
		case row.Frozen:
			return &ledger.Freeze{Meta: g.nodeMeta(), SKU: row.SKU, Recovery: row.Recovering}
		case s.ended(g.at.Now) && !s.ranked() && row.Entries == 0 && row.DeleteAfterMS == 0:
			return &ledger.Update{Meta: g.nodeMeta(), SKU: row.SKU, Patch: stock.Patch{ClosesAt: new(stock.Time(0))}}
		}
	}
	return nil
}

// moment draws a time within 1 ms of a deadline, opening, closing or end of retention.
func (g *generator) moment() stock.Time {
	var moments []stock.Time
	note := func(t stock.Time) {
		if t >= g.at.Now {
			moments = append(moments, t)
		}
	}
	for _, s := range g.oracle.skus {
		if s.row.ShadowTTLMS != 0 {
			note(s.row.CreatedAt.Add(s.row.ShadowTTLMS))
		}
		note(s.row.OpensAt)
		note(s.row.ClosesAt)
		if g.entries {
			note(s.row.ClosesAt.Add(g.oracle.settings.RetentionMS))
			for _, t := range s.moments() {
				note(t)
			}
		}
		if s.deleted() {
			note(s.row.DeletedAt.Add(g.oracle.soldRetention()))
		}
		for _, v := range s.records {
			note(v.at + ledger.PreparedWaitMS)
			note(v.until)
		}
		for _, r := range s.rows {
			note(r.order.ExpiresAt)
			note(r.order.UpdatedAt.Add(g.oracle.settings.RetentionMS))
			if g.payments {
				note(r.order.ExpiresAt.Add(s.row.LatePaymentMS))
				note(r.order.UpdatedAt.Add(g.oracle.settings.SoldRetentionMS))
			}
		}
	}
	for _, i := range g.keyed {
		note(g.steps[i].Command.Head().Deadline)
	}
	if moments == nil {
		return g.at.Now
	}
	slices.Sort(moments)
	near := min(g.roll(len(moments)), g.roll(len(moments)))
	return moments[near] + stock.Time([]int{0, -1, 1}[g.roll(3)])
}

// repeat repeats an earlier command: unchanged, with a new deadline, or with a different body.
func (g *generator) repeat() ledger.Command {
	if len(g.keyed) == 0 {
		return g.place()
	}
	i := len(g.keyed) - 1 - g.roll(min(len(g.keyed), 20))
	c := ledger.Clone(g.steps[g.keyed[i]].Command).(ledger.Command)
	switch g.roll(4) {
	case 2:
		c.Head().Deadline = g.deadline()
		c.Head().Retry = true
	case 3:
		g.alter(c)
	}
	return c
}

// alter changes one field that a client could change under the same key.
func (g *generator) alter(c ledger.Command) {
	if g.variants && g.alterLines(c) {
		return
	}
	switch c := c.(type) {
	case *ledger.Place:
		if g.entries && g.roll(2) == 1 {
			c.Options = g.options(c.SKU)
			return
		}
		switch g.roll(4) {
		case 0:
			c.Qty = g.qty(1)
			c.Amount = g.amount(0)
		case 1:
			c.User = "u0"
		case 2:
			c.ClientRef += "x"
			if c.HoldTTLMS != 0 { // not part of the comparison
				c.ClientRef = ""
				c.HoldTTLMS++
			}
		case 3:
			c.SKU = g.sku()
		}
	case *ledger.BeginPlace:
		c.Lines++
	case *ledger.Confirm:
		// A node creates the key of a confirm, so another payment never has the same key.
		if other := g.numbered("p", g.roll(3)); other != c.PaymentID {
			c.PaymentID = other
			c.Key = c.Key + "/" + other
		}
	case *ledger.Return:
		switch g.roll(3) {
		case 0:
			c.Qty = int64(g.roll(3))
			if g.carts {
				c.SKU = g.sku()
			}
		case 1:
			c.Restock = !c.Restock
		case 2:
			c.Order = g.order(sold)
		}
	case *ledger.Adjust:
		c.Delta++
		if c.Delta == 0 || g.roll(2) == 1 {
			c.Delta = 1
			c.Reason += "x"
		}
	}
}
