// This file is the catalogue's workload. Merchants create, count, delete and recreate a few names,
// while shoppers buy them, repeat old keys and have their names erased.

package simtest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast/cmd/holdfast/node"
	"holdfast/cmd/holdfast/node/historytest"
	"holdfast/stock"
	"holdfast/stock/balance"
	"holdfast/stock/ledger"
)

const (
	// itemPrefix starts the names of the SKUs that can be deleted.
	itemPrefix = "item-"
	// Deletions of keptItem keep its orders, and deletions of purgedItem purge them.
	keptItem   = itemPrefix + "kept"
	purgedItem = itemPrefix + "purged"
	// seatItem is never deleted, and is ordered together with the others.
	seatItem = itemPrefix + "seat"
	// copyWindow is how long a delayed copy of a merchant's command is valid.
	copyWindow = 3 * time.Second
	// maxKeyAge is the age up to which shoppers repeat a key. It is far below the retention.
	maxKeyAge = 30 * time.Second
	maxItems  = 1000 // per order
	shoppers  = 6
)

var items = []string{keptItem, purgedItem}

func isItem(sku string) bool { return strings.HasPrefix(sku, itemPrefix) }

func shopper(i int) string { return fmt.Sprint("shopper-", i) }

// catalogueTasks returns the workload as background tasks of a sale.
func (s *sim) catalogueTasks() []func(context.Context) {
	kept := s.newClient(30)
	purged := s.newClient(31)
	return []func(context.Context){
		func(ctx context.Context) { kept.manage(ctx, keptItem) },
		func(ctx context.Context) { purged.manage(ctx, purgedItem) },
		s.newClient(32).eraseShoppers, s.newClient(33).shop, s.newClient(34).shop, s.newClient(35).buyItemCarts,
	}
}

// newMeta returns a key and a deadline, as a node gives them to an administrative command.
func (c *client) newMeta() ledger.Meta {
	return ledger.Meta{Key: c.newKey(), Deadline: stock.TimeOf(time.Now().Add(copyWindow))}
}

// deliver hands a command to the leader with its deadline unchanged, as the network delivers a copy
// that a node has forwarded.
func (c *client) deliver(r ledger.Request) stock.Outcome {
	var n *node.Node
	m := c.sim.leader()
	if m != nil {
		n = m.node()
	}
	if n == nil {
		return stock.Outcome{Code: stock.NoLeader}
	}
	ctx, cancel := within(time.Second)
	defer cancel()
	out := n.Gateway().Do(ctx, r)
	if m.node() != n { // a killed process cannot reply
		out = stock.Outcome{Code: stock.OutcomeUnknown}
	}
	c.sim.calls.add(call{historytest.Op{SKU: itemPrefix, Caller: c.id, Call: int64(c.sim.elapsed())}, r, out})
	return out
}

// manage takes a name through one life after another. Copies of the commands that ended the last
// life arrive in the next.
func (c *client) manage(ctx context.Context, sku string) {
	var deletion *ledger.Delete
	// The first life is hot, because a successor rarely gets an actor: its predecessors have keys.
	for hot := true; ctx.Err() == nil; hot = c.rng.IntN(3) > 0 {
		c.importItem(ctx, sku, hot)
		if deletion != nil {
			deletion.Retry = true
			c.deliver(deletion)
		}
		for range 2 + c.rng.IntN(5) {
			c.count(ctx, sku)
		}
		deletion = c.delete(ctx, sku)
		sleep(ctx, millis(c.rng, 0, 600))
	}
}

// importItem repeats a batch until it has created or updated the SKU.
func (c *client) importItem(ctx context.Context, sku string, hot bool) {
	for sleep(ctx, 20*time.Millisecond) {
		n := pick(c.rng, c.sim.all()).node()
		if n == nil {
			continue
		}
		var batch []ledger.Request
		for _, name := range []string{sku, fmt.Sprint(sku, "-part-", c.rng.IntN(4))} {
			batch = append(batch, &ledger.Upsert{
				Meta: c.newMeta(), SKU: name, Stock: new(3 + c.rng.Int64N(10)),
				Patch: stock.Patch{
					Hot: new(hot), HoldTTLMS: new(200 + c.rng.Int64N(1000)),
					MaxQty: new(int64(maxItems)), LatePaymentMS: new(int64(0)),
				},
			})
		}
		if sku == keptItem {
			batch = append(batch, &ledger.Upsert{
				Meta: c.newMeta(), SKU: seatItem, Stock: new(int64(1_000_000)),
				Patch: stock.Patch{HoldTTLMS: new(int64(800)), MaxQty: new(int64(2))},
			})
		}
		limited, cancel := within(time.Second)
		outs := n.Inside().Forwarder.DoAll(limited, batch)
		cancel()
		if outs[0].Code == stock.OK && outs[len(outs)-1].Code == stock.OK {
			return
		}
	}
}

// count follows the recipe for an ERP. Sales go on between its read and its count, and half of the
// counts find nothing, which leaves a shortfall.
func (c *client) count(ctx context.Context, sku string) {
	seen := c.do(ctx, sku, &ledger.GetSKU{SKU: sku}).SKU
	if !sleep(ctx, millis(c.rng, 200, 900)) || seen == nil {
		return
	}
	count := &balance.Count{OnHand: c.rng.Int64N(2) * c.rng.Int64N(20), SoldSeen: seen.SoldTotal, At: stock.TimeOf(time.Now())}
	c.do(ctx, sku, &ledger.Upsert{Meta: c.newMeta(), SKU: sku, Count: count})
}

// delete ends the sale and deletes the SKU. It returns a copy of the command, unless a node has
// forwarded it: that node sends the copies itself.
func (c *client) delete(ctx context.Context, sku string) *ledger.Delete {
	for sleep(ctx, millis(c.rng, 100, 400)) {
		deletion := ledger.Delete{Meta: c.newMeta(), SKU: sku, Purge: sku == purgedItem}
		var out stock.Outcome
		var delayed *ledger.Delete
		if c.rng.IntN(2) == 0 {
			out = c.do(ctx, sku, &deletion)
		} else {
			out = c.deliver(new(deletion))
			delayed = &deletion
		}
		switch out.Code {
		case stock.OK, stock.SKUNotFound:
			return delayed
		case stock.SKUInUse:
			c.do(ctx, sku, &ledger.Freeze{SKU: sku, Frozen: true})
		}
	}
	return nil
}

// eraseShoppers erases names that go on buying. A copy of each erasure follows those new orders.
func (c *client) eraseShoppers(ctx context.Context) {
	for sleep(ctx, millis(c.rng, 1000, 5000)) {
		erase := ledger.EraseUser{Meta: c.newMeta(), User: shopper(c.rng.IntN(shoppers))}
		c.deliver(new(erase))
		sleep(ctx, millis(c.rng, 0, 2000))
		erase.Retry = true
		c.deliver(&erase)
	}
}

// purchase is an order that a shopper has seen accepted.
type purchase struct {
	stock.Order
	sent time.Time
}

func (p *purchase) retry() *ledger.Place {
	return &ledger.Place{Meta: ledger.Meta{Key: p.Key, Retry: true}, SKU: p.SKU, User: p.User, Qty: p.Qty}
}

// shop buys items. It also pays, cancels and repeats earlier orders, whose SKU is often deleted.
func (c *client) shop(ctx context.Context) {
	var bought []purchase
	for sleep(ctx, millis(c.rng, 0, 300)) {
		bought = slices.DeleteFunc(bought, func(p purchase) bool { return time.Since(p.sent) > maxKeyAge })
		percent := c.rng.IntN(100)
		if percent < 55 || len(bought) == 0 {
			bought = append(bought, c.buyItem(ctx)...)
			continue
		}
		old := pick(c.rng, bought)
		recent := pick(c.rng, lastN(bought, 2))
		switch {
		case percent < 70:
			c.payItem(ctx, &recent.Order)
		case percent < 75:
			c.do(ctx, recent.SKU, &ledger.Cancel{Order: recent.ID})
		case old.SKU == purgedItem:
		case percent < 82:
			c.payItem(ctx, &old.Order)
		default:
			out := c.do(ctx, old.SKU, old.retry())
			c.sim.checkRetry(&old.Order, out)
		}
	}
}

// payItem pays a refund back at once, because a due refund keeps even a purged ledger in memory.
func (c *client) payItem(ctx context.Context, o *stock.Order) {
	payment := "pay-" + o.Key
	if out := c.do(ctx, o.SKU, &ledger.Pay{Order: o.ID, PaymentID: payment}); out.Refund != nil {
		c.do(ctx, o.SKU, &ledger.MarkRefunded{Order: o.ID, PaymentID: payment})
	}
}

// buyItem retries a new order while its outcome is unknown, and returns it if it was accepted.
func (c *client) buyItem(ctx context.Context) []purchase {
	sent := time.Now()
	order := ledger.Place{SKU: pick(c.rng, items), User: shopper(c.rng.IntN(shoppers)), Qty: 1 + c.rng.Int64N(2)}
	order.Key = c.newKey()
	for range maxAttempts {
		out := c.do(ctx, order.SKU, new(order))
		if out.Code == stock.OK {
			return []purchase{{*out.Order, sent}}
		}
		if out.Code != stock.OutcomeUnknown {
			break
		}
		order.Retry = true
	}
	return nil
}

// sweepItems orders all available units of each item at once. A reservation that has leaked, for
// example because a deletion changed its command's ledger, would block the order.
func (c *client) sweepItems() {
	for _, sku := range items {
		k := c.decide(sku, &ledger.GetSKU{SKU: sku}).SKU
		if k == nil || k.Available == 0 || k.Frozen {
			continue
		}
		order := &ledger.Place{Meta: ledger.Meta{Key: "sweep"}, SKU: sku, User: "sweep", Qty: k.Available}
		if out := c.do(context.Background(), sku, order); out.Code != stock.OK {
			c.sim.fail("%s has %d units, but an order for them returned %v", sku, k.Available, out.Code)
		}
	}
}
