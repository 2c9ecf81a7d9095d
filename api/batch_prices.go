// This file executes a batch that has priced items. Most of them are one command, and share one
// DoAll with the plain items. An item with a coupon, a gift or another total than the expected one
// takes several steps, so it is placed like a single order afterwards.

package api

import (
	"context"
	"sync"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

const (
	// maxBatchPlacements bounds the items of a batch that are placed like single orders at once.
	maxBatchPlacements = 32
	// maxPriceBytes bounds the JSON of a line's unit price and discounts.
	maxPriceBytes = 48 + stock.MaxDiscounts*(44+stock.MaxRefBytes)
	// derivedLineBytes is the memory of a gift or a coupon, and of its JSON.
	derivedLineBytes = 512
)

// preparePrices gives all priced items the same promotions and time. If that fails, only they are
// rejected. It returns those common terms, or nil if no item is left to price.
func (req *request) preparePrices(items []orderBody) *terms {
	count := 0
	for i := range items {
		if items[i].needsPrice() {
			count++
		}
	}
	if count == 0 {
		return nil
	}
	common := new(terms)
	p := req.completeTerms(common, count)
	if p == nil && !req.reserve(int64(count)*maxPriceBytes) {
		p = req.outOfMemory()
	}
	for i := range items {
		if o := &items[i]; o.needsPrice() {
			o.rejection = p
			o.priced.Set = common.Set
			o.priced.Now = common.Now
			o.priced.version = common.version
		}
	}
	if p != nil {
		return nil
	}
	return common
}

func (o *orderBody) needsPrice() bool { return o.priced != nil && o.rejection == nil }

// doPriced returns one outcome for each item without a rejection.
func (req *request) doPriced(ctx context.Context, items []orderBody, common *terms) []stock.Outcome {
	admitted := make([]*orderBody, 0, len(items))
	for i := range items {
		if items[i].rejection == nil {
			admitted = append(admitted, &items[i])
		}
	}
	outcomes := req.doCommands(ctx, admitted, common)
	var rest []int
	for i, o := range admitted {
		out := &outcomes[i]
		undecided := out.Code == 0 || out.Transaction != nil || out.Code == stock.PriceChanged
		if o.priced != nil && undecided {
			o.priced.InTurn = common.InTurn
			o.Retry = o.Retry || out.Resent // A copy of the command may still be in flight (R4).
			rest = append(rest, i)
		}
	}
	req.placeEach(ctx, admitted, rest, outcomes)
	return outcomes
}

// doCommands executes the items that are one command. The outcomes of the others have no code.
func (req *request) doCommands(ctx context.Context, items []*orderBody, common *terms) []stock.Outcome {
	commands := make([]ledger.Request, 0, len(items))
	positions := make([]int, 0, len(items))
	collect := func() {
		for i, o := range items {
			if c := req.commandOf(ctx, o); c != nil {
				commands = append(commands, c)
				positions = append(positions, i)
			}
		}
	}
	var initial stock.Outcome
	if common.InTurn == nil {
		collect()
	} else {
		initial = common.InTurn(ctx, collect)
	}
	var done []stock.Outcome
	if len(commands) > 0 {
		done = req.scope.core.DoAll(ctx, commands)
	}
	if len(done) == len(items) {
		return done
	}
	outcomes := make([]stock.Outcome, len(items))
	for i := range outcomes {
		outcomes[i] = initial
	}
	for i := range done {
		outcomes[positions[i]] = done[i]
	}
	return outcomes
}

// commandOf returns nil if the item needs Core.Place.
func (req *request) commandOf(ctx context.Context, o *orderBody) *ledger.Place {
	if o.priced == nil {
		return &o.Place
	}
	if req.scope.shadow { // The key covers the names that only Core.Place adds.
		return nil
	}
	p := req.placement(o)
	return p.Command(ctx)
}

// placeEach sets the outcomes at the given positions. The size of a result is known only
// afterwards, so it starts no further item once a result has exceeded the memory limit.
func (req *request) placeEach(ctx context.Context, items []*orderBody, positions []int, outcomes []stock.Outcome) {
	var mu sync.Mutex // guards positions, full and req.reserved
	var full bool
	next := func(resultBytes int) (position int, ok bool) {
		mu.Lock()
		defer mu.Unlock()
		full = full || !req.reserve(int64(resultBytes))
		if full || len(positions) == 0 {
			return 0, false
		}
		position = positions[0]
		positions = positions[1:]
		return position, true
	}
	var workers sync.WaitGroup
	for range min(len(positions), maxBatchPlacements) {
		workers.Go(func() {
			for i, ok := next(0); ok; i, ok = next(pricedResultBytes(items[i], &outcomes[i])) {
				outcomes[i] = req.place(ctx, items[i])
			}
		})
	}
	workers.Wait()
	for _, i := range positions {
		outcomes[i] = stock.Outcome{Code: stock.Overloaded, Detail: req.outOfMemory().detail}
	}
}

func pricedResultBytes(o *orderBody, out *stock.Outcome) (n int) {
	if out.Order != nil && out.Order.Cart != nil {
		n += derivedLineBytes * (len(out.Order.Cart.Lines) + len(out.Order.Cart.Dropped))
	}
	if q := o.priced.Quote; q != nil {
		n += derivedLineBytes * (len(q.Lines) + len(q.Skipped))
	}
	return n
}
