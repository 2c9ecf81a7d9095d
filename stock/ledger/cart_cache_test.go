package ledger

import (
	"strconv"
	"testing"

	"holdfast/stock"
)

// Equal orders share the cached cart. That must reach neither their replies nor their keys.
func TestPricedOrdersShareNothingVisible(t *testing.T) {
	book, apply := shard(t)
	apply(1, create("shoe", 100))
	for i := range 12 {
		price := stock.AmountOf(int64(100 + i/4))
		c := withLines(order("shoe", "u", strconv.Itoa(i), 1), stock.Wanted{UnitPrice: price, Amount: price})
		c.Options.Request = uint64(1 + i/3)
		placed := apply(2, c).Order
		placed.Cart.Lines[0].UnitPrice = stock.NoAmount
		paid := apply(2, &Pay{Order: placed.ID, PaymentID: c.Key, Amount: price}).Order
		if paid.State != stock.StateConfirmed || paid.Cart.Lines[0].UnitPrice != price {
			t.Fatalf("order %d: %+v with %+v", i, paid, paid.Cart)
		}
		if out := apply(2, c); !out.Replayed {
			t.Fatalf("retry of order %d: %v", i, out.Code)
		}
	}
	restored(t, book)
}

func TestAFollowerAllocatesNothingForAPricedSale(t *testing.T) {
	const runs = 1000
	l := bigLedger()
	l.journal.events = new(eventBuffer)
	var commands []Command
	for i := range runs + 1 {
		key := strconv.Itoa(i)
		price := stock.AmountOf(int64(i))
		id := l.idOf(uint64(i+1), &row{issuer: l.issuer})
		commands = append(commands, withLines(order("shoe", key, key, 1), stock.Wanted{UnitPrice: price, Amount: price}),
			&Pay{Order: id, PaymentID: key, Amount: price})
	}
	allocations := testing.AllocsPerRun(2*runs, func() {
		l.ApplyNoReply(stock.Position{Index: 1, Now: 1}, commands[0])
		commands = commands[1:]
	})
	if allocations > 0 || l.balance.Sold() != runs {
		t.Errorf("%v allocations per command, and %d sales", allocations, l.balance.Sold())
	}
}
