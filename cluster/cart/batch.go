// This file executes a batch. The items that are one command share one call. Each other item runs
// like a single request, as a member of a group; see group.go.

package cart

import (
	"context"
	"runtime/debug"
	"slices"
	"sync"

	"holdfast/internal/share"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// Item is one request of a batch. Exactly one field is set.
type Item struct {
	Request   ledger.Request
	Placement *Placement
	Change    *Change
}

// party is valid for a placement or a change.
func (it Item) party() ledger.Party {
	switch p := it.Placement; {
	case p != nil && !stock.IsShadow(p.Coordinator()):
		return ledger.Party(p.Caller)
	case p == nil && !it.Change.Order.Shadow():
		return ledger.Party(it.Change.Caller)
	}
	return share.Shadow
}

// batch is the state of one DoBatch or DoAll.
type batch struct {
	node *EntryNode
	ctx  context.Context
	// Each element of outs has one writer at a time, and is final after members.Wait.
	outs    []stock.Outcome
	members sync.WaitGroup
}

// DoBatch executes independent items, in any order. Each has the outcome that Do, Place or Change
// would return. The Verify and InTurn of different items may run concurrently.
func (e *EntryNode) DoBatch(ctx context.Context, items []Item) []stock.Outcome {
	b := &batch{node: e, ctx: ctx, outs: make([]stock.Outcome, len(items))}
	commands := b.commandsOf(items)
	carts := e.newGroup(ctx)
	starter := carts.join(0) // The first round waits until all carts have joined.
	for i, it := range items {
		switch {
		case commands[i] != nil, b.outs[i].Code != 0:
		case it.Change != nil:
			b.startCart(carts, i, it.party(), func(r runner) stock.Outcome { return r.changeOrder(ctx, it.Change) })
		default:
			b.startCart(carts, i, it.party(), func(r runner) stock.Outcome { return r.place(ctx, it.Placement) })
		}
	}
	starter.leave()
	b.sendCommands(items, commands)
	b.members.Wait()
	return b.outs
}

// sendCommands sends the commands that are not nil. New orders come last, so that payments get the
// last admission tokens.
func (b *batch) sendCommands(items []Item, commands []ledger.Request) {
	rs := make([]ledger.Request, 0, len(items))
	positions := make([]int, 0, len(items))
	for _, orders := range [...]bool{false, true} {
		for i, command := range commands {
			_, isOrder := command.(*ledger.Place)
			if command != nil && isOrder == orders {
				rs = append(rs, command)
				positions = append(positions, i)
			}
		}
	}
	if len(rs) == 0 {
		return
	}
	// What follows a command has a separate group, or the carts would wait for the commands.
	sequels := b.node.newGroup(b.ctx)
	starter := sequels.join(0)
	b.node.cfg.Forwarder.DoEach(b.ctx, rs, func(k int, out stock.Outcome) {
		i := positions[k]
		b.outs[i] = out
		b.follow(sequels, i, rs[k], items[i].Placement)
	})
	starter.leave()
}

// finishAll replaces the unfinished outcomes of requests.
func (e *EntryNode) finishAll(ctx context.Context, rs []ledger.Request, outs []stock.Outcome) {
	b := &batch{node: e, ctx: ctx, outs: outs}
	sequels := e.newGroup(ctx)
	starter := sequels.join(0)
	for i, request := range rs {
		b.follow(sequels, i, request, nil)
	}
	starter.leave()
	b.members.Wait()
}

// commandsOf returns the only command of each item, or nil. The items that need a turn for their
// price share one, and get an outcome if there is none.
func (b *batch) commandsOf(items []Item) []ledger.Request {
	commands := make([]ledger.Request, len(items))
	var known knownPrices
	var needTurn []int
	for i, it := range items {
		switch p := it.Placement; {
		case p == nil:
			commands[i] = it.Request
		case !ofOneSKU(p.Lines):
		case p.Pricing != nil && p.Pricing.InTurn != nil:
			needTurn = append(needTurn, i)
		default:
			commands[i] = p.onlyCommand(b.ctx, &known)
		}
	}
	if len(needTurn) == 0 {
		return commands
	}
	failure := items[needTurn[0]].Placement.Pricing.InTurn(b.ctx, func() {
		for _, i := range needTurn {
			commands[i] = items[i].Placement.onlyCommand(b.ctx, &known)
		}
	})
	for _, i := range needTurn {
		b.outs[i] = failure
	}
	return commands
}

// onlyCommand returns nil if an order of one SKU is invalid or needs several steps. It takes no
// turn for the price.
func (p *Placement) onlyCommand(ctx context.Context, known *knownPrices) ledger.Request {
	lines, failure := p.validate()
	switch {
	case failure.Code != 0:
		return nil
	case p.Pricing == nil:
		return p.newPlace(p.Meta, lines)
	}
	if order := known.commandFor(p); order != nil {
		return order
	}
	k := p.newPricer()
	k.hasTurn = true
	order := p.commandOf(ctx, k)
	if order == nil {
		return nil
	}
	if len(*known) < maxKnownPrices && k.match.ForEveryUser() {
		*known = append(*known, knownPrice{p, order})
	}
	return order
}

// maxKnownPrices bounds the comparisons for each priced item.
const maxKnownPrices = 16

// knownPrices lets a batch price equal goods once, because a crowd buys the same few things.
type knownPrices []knownPrice

// knownPrice is an order whose price does not depend on its user. Its command is not sent yet.
type knownPrice struct {
	of      *Placement
	command *ledger.Place
}

// commandFor returns p's command if its price is known, or nil. The commands share their lines.
func (known knownPrices) commandFor(p *Placement) *ledger.Place {
	for _, k := range known {
		if p.buysTheSame(k.of) {
			order := *k.command
			p.setBuyer(&order, p.Meta)
			p.Pricing.Quote = k.of.Pricing.Quote
			return &order
		}
	}
	return nil
}

// buysTheSame compares all that a priced command depends on, except what setBuyer sets.
func (p *Placement) buysTheSame(q *Placement) bool {
	a, b := p.Pricing, q.Pricing
	return slices.EqualFunc(p.Lines, q.Lines, sameGoods) &&
		p.Score == q.Score && p.Wave == q.Wave && p.Waitlist == q.Waitlist &&
		a.Set == b.Set && a.Now.Equal(b.Now) && a.ExpectedTotal == b.ExpectedTotal &&
		slices.Equal(a.Codes, b.Codes) && slices.Equal(a.Exclude, b.Exclude)
}

func sameGoods(a, b Line) bool {
	return a.SKU == b.SKU && a.Variant == b.Variant && a.Ref == b.Ref && slices.Equal(a.AnyOf, b.AnyOf) &&
		a.Qty == b.Qty && a.UnitPrice == b.UnitPrice && a.Shop == b.Shop && slices.Equal(a.Tags, b.Tags)
}

// follow starts what remains to do after the command at position i. p is its placement, or nil.
func (b *batch) follow(g *group, i int, command ledger.Request, p *Placement) {
	out := &b.outs[i]
	if p != nil && p.hadOtherPrice(out) {
		resent := out.Resent
		started := b.startCart(g, i, Item{Placement: p}.party(), func(r runner) stock.Outcome {
			return r.placeInSteps(b.ctx, p, p.newPricer(), resent)
		})
		if !started && resent { // The other copy may still succeed (R4).
			*out = stock.Outcome{Code: stock.OutcomeUnknown}
		}
		return
	}
	if p != nil {
		*out = p.explain(*out)
	}
	if unfinished(out) { // Slots bound the deliveries and the late payments.
		b.start(g, i, func(r runner) stock.Outcome { return r.finish(b.ctx, command, *out) })
	}
}

// startCart is start within Config.MaxCarts. A cart takes its slot only after step 1, and its
// goroutine is much larger than its part of the request, so no other bound covers it until then.
func (b *batch) startCart(g *group, i int, party ledger.Party, run func(runner) stock.Outcome) bool {
	e := b.node
	started := e.batched.Take(string(party), 1, int64(e.cfg.MaxCarts))
	if !started {
		b.outs[i] = e.tooManyCarts(party)
		return false
	}
	b.start(g, i, func(r runner) stock.Outcome {
		defer e.batched.Return(string(party), 1)
		return run(r)
	})
	return true
}

// start runs the item at position i as a member of g.
func (b *batch) start(g *group, i int, run func(runner) stock.Outcome) {
	m := g.join(i)
	b.members.Go(func() {
		defer m.leave()
		defer b.recoverItem(i)
		b.outs[i] = run(runner{b.node, m})
	})
}

// recoverItem limits a panic to its item, as the HTTP server does for a single request. Otherwise
// the client's retries would end one node after the other. The panic's text may have user data, so
// only the stack is logged.
func (b *batch) recoverItem(i int) {
	if recover() != nil {
		b.node.cfg.Logger.Error("an item of a batch panicked", "stack", string(debug.Stack()))
		b.outs[i] = stock.Outcome{Code: stock.Internal}
	}
}
