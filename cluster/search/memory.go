package search

import (
	"context"
	"maps"
	"slices"
	"time"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// indexRounds is enough for the shards, their hot SKUs, and a SKU that has just become hot.
const indexRounds = 3

func (c *call) searchMemory(ctx context.Context) (page Page, err error) {
	if err := c.findMatches(ctx); err != nil {
		return page, err
	}
	listed := c.firstPage()
	page = Page{Source: FromMemory, Partial: len(c.cursor.parts) > 1, OlderInDatabase: c.cursor.evicted && c.hasDatabase()}
	page.Orders, err = c.readOrders(ctx, listed)
	if c.pacer != nil {
		c.pacer.settle(0, time.Duration(len(listed))*orderCost)
	}
	c.cursor.found = c.cursor.found || len(page.Orders) > 0
	if len(listed) < len(c.matches) {
		c.cursor.current().after = listed[len(listed)-1].SortKey
	} else {
		c.cursor.finishPart()
	}
	if len(c.cursor.parts) > 0 {
		page.Next = c.nextCursor()
	}
	return page, err
}

// findMatches sets c.matches for the cursor's current part.
func (c *call) findMatches(ctx context.Context) error {
	if c.byID() {
		c.matches = []stock.Match{{SortKey: stock.SortKey{ID: c.ID}}}
		return nil
	}
	if c.Filter.User != "" {
		complete, err := c.lookUpUser(ctx)
		if complete || err != nil {
			return err
		}
		c.matches = nil
	}
	return c.scan(ctx)
}

// lookUpUser searches all shards at once, and reports whether it has examined all their rows.
// Its steps are not paced, so it gives up once they have done the work of one whole step.
func (c *call) lookUpUser(ctx context.Context) (complete bool, _ error) {
	var steps []ledger.Request
	for at := c.cursor.from; at.before(c.cursor.current().end); at = (position{at.shard + 1, stock.TopRow}) {
		step := c.stepAt(at)
		step.PassDetached = true
		steps = append(steps, step)
	}
	if c.Staff {
		cost := time.Duration(len(steps)) * stepCost
		if !c.pace(ctx, &c.memoryPacer, cost) {
			return false, ErrBusy
		}
		c.memoryPacer.settle(cost, cost)
	}
	work := 0
	for round := 0; round < indexRounds && work < ledger.MaxSearchWork && len(steps) > 0; round++ {
		var next []ledger.Request
		for i, out := range c.core.DoAll(ctx, steps) {
			if out.Code != stock.OK {
				return false, &ShardError{out}
			}
			c.collect(out.Page)
			work += out.Page.Found.Work
			for _, span := range out.Page.Found.Rest {
				step := *steps[i].(*ledger.FindOrders)
				step.Span = span
				next = append(next, &step)
			}
		}
		steps = next
	}
	return len(steps) == 0, nil
}

// scan examines the current part step by step. If the time ends first, it divides the part.
func (c *call) scan(ctx context.Context) error {
	const longestStep = stepCost + ledger.MaxSearchWork*rowCost
	at := c.cursor.from
	for at.before(c.cursor.current().end) {
		if !c.pace(ctx, &c.memoryPacer, longestStep) {
			if at == c.cursor.from || len(c.cursor.parts) == maxParts {
				return ErrBusy
			}
			c.cursor.parts = append(c.cursor.parts, part{at, c.cursor.current().after})
			return nil
		}
		out := c.core.DoAll(ctx, []ledger.Request{c.stepAt(at)})[0]
		if out.Code != stock.OK {
			return &ShardError{out}
		}
		found := out.Page.Found
		c.memoryPacer.settle(longestStep, stepCost+time.Duration(found.Work)*rowCost)
		c.collect(out.Page)
		if len(found.Rest) > 0 {
			at.row = found.Rest[0].High
		} else {
			at = position{at.shard + 1, stock.TopRow}
		}
	}
	return nil
}

// stepAt returns the step from a position to the end of its shard or of the current part.
func (c *call) stepAt(at position) *ledger.FindOrders {
	part := c.cursor.current()
	step := &ledger.FindOrders{
		Reader: c.Reader, Filter: c.Filter, Partition: c.shards[at.shard], Span: stock.RowSpan{High: at.row},
		After: part.after, Limit: c.Limit + 1,
	}
	if at.shard == part.end.shard {
		step.Span.Low = part.end.row
	}
	if len(c.matches) > c.Limit {
		step.Before = c.matches[c.Limit].SortKey
	}
	return step
}

// collect adds the result of a step.
func (c *call) collect(page *stock.Page) {
	c.cursor.evicted = c.cursor.evicted || page.Found.Evicted
	c.matches = stock.Newest(append(c.matches, page.Found.Matches...), c.Limit+1)
	for i := range page.Orders {
		c.whole[page.Orders[i].ID] = &page.Orders[i]
	}
	if len(c.matches) > c.Limit {
		oldest := c.matches[c.Limit].SortKey
		maps.DeleteFunc(c.whole, func(id stock.OrderID, o *stock.Order) bool {
			return oldest.Compare(stock.SortKey{CreatedAt: o.CreatedAt, ID: id}) <= 0
		})
	}
}

// firstPage returns the matches that fit into a page.
func (c *call) firstPage() []stock.Match {
	size := 0
	for i, m := range c.matches {
		if i == c.Limit || size > ledger.MaxPageLines(c.Limit) {
			return c.matches[:i]
		}
		size += m.Size
	}
	return c.matches
}

// readOrders leaves out an order that was evicted or has stopped matching since it was found.
func (c *call) readOrders(ctx context.Context, matches []stock.Match) ([]stock.Order, error) {
	var reads []ledger.Request
	for _, m := range matches {
		if c.whole[m.ID] == nil {
			reads = append(reads, &ledger.GetOrder{Order: m.ID, Caller: c.Caller})
		}
	}
	// Each read takes an admission token that an order could use.
	const readsAtOnce = 256
	for chunk := range slices.Chunk(reads, readsAtOnce) {
		for _, out := range c.core.DoAll(ctx, chunk) {
			if out.Code == stock.OK {
				c.whole[out.Order.ID] = out.Order
			} else if out.Code != stock.OrderNotFound {
				return nil, &ShardError{out}
			}
		}
	}
	orders := make([]stock.Order, 0, len(matches))
	for _, m := range matches {
		o := c.whole[m.ID]
		if o != nil && c.Filter.StillMatches(o) && (c.Admin || o.Caller == c.Caller) {
			orders = append(orders, *o)
		}
	}
	return orders, nil
}
