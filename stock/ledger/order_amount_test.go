package ledger

import (
	"fmt"
	"math/big"
	"testing"

	"pgregory.net/rapid"

	"holdfast/stock"
)

// drawSale sells a single order or a cart whose lines have amounts.
func drawSale(t *rapid.T, n *entryNode) *stock.Order {
	lines := quantities{}
	for _, sku := range []string{"a", "b", "c"}[:rapid.IntRange(1, 3).Draw(t, "lines")] {
		lines[sku] = rapid.Int64Range(1, stock.MaxStock).Draw(t, "qty")
		c := create(sku, stock.MaxStock)
		c.Spec.MaxQty = stock.MaxStock
		n.want(c, stock.OK)
	}
	begin := n.placement("ann", "k", lines)
	parts := begin.Plan.Parts
	for i := range parts {
		parts[i].Lines[0].Amount = stock.AmountOf(rapid.Int64Range(0, stock.MaxAmount).Draw(t, "amount"))
	}
	var place Command = begin
	if len(parts) == 1 {
		place = &Place{Meta: begin.Meta, SKU: "a", User: "ann", Qty: parts[0].Lines[0].Qty, Amount: parts[0].Lines[0].Amount}
	}
	o := n.run(&Confirm{Order: n.run(place).Order.ID, PaymentID: "p"}).Order
	for i, p := range o.Lines() {
		if p.Amount != parts[i].Lines[0].Amount {
			t.Fatalf("sold %+v, want %+v", p, parts[i])
		}
	}
	return o
}

// drawReturn returns some units of one line, or else all that are left of the order.
func drawReturn(t *rapid.T, o *stock.Order, number int) *Return {
	c := &Return{Meta: Meta{Key: fmt.Sprint("r", number)}, Order: o.ID, Restock: rapid.Bool().Draw(t, "restock")}
	if line := rapid.SampledFrom(o.Lines()).Draw(t, "line"); line.Returned < line.Qty && number < 8 {
		c.SKU, c.Qty = line.SKU, rapid.Int64Range(0, line.Qty-line.Returned).Draw(t, "units")
	}
	return c
}

// After r of n units, the refunds of a line are floor(amount * r / n), in outcomes and in events.
// So they are exactly the amount in the end.
func TestRefundsAddUp(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(rt *rapid.T) {
		n := newEntryNode(t, nil)
		o := drawSale(rt, n)
		n.book.RecordEvents()
		refunds := map[*Return]stock.Amount{}
		inEvents := map[string]int64{}
		inOutcomes := int64(0)
		for o.State != stock.StateReturned {
			c := drawReturn(rt, o, len(refunds))
			out := n.run(c)
			o, refunds[c] = out.Order, out.RefundAmount
			inOutcomes += out.RefundAmount.Value()
			err := stock.ReadEvents(n.book.TakeEvents(), stock.Position{}, 0, func(e *stock.Event) bool {
				for _, line := range e.Lines {
					inEvents[line.SKU] += line.RefundAmount.Value()
				}
				return true
			})
			if err != nil || !out.RefundAmount.Present() {
				rt.Fatalf("%+v: %+v, %v", c, out, err)
			}
			var total int64
			for _, p := range o.Lines() {
				product := new(big.Int).Mul(big.NewInt(p.Amount.Value()), big.NewInt(p.Returned))
				if want := product.Quo(product, big.NewInt(p.Qty)).Int64(); inEvents[p.SKU] != want {
					rt.Fatalf("the events of %+v refund %d, want %d", p, inEvents[p.SKU], want)
				}
				total += inEvents[p.SKU]
			}
			if inOutcomes != total {
				rt.Fatalf("the outcomes of %+v refund %d, want %d", o.Lines(), inOutcomes, total)
			}
		}
		for c, want := range refunds {
			if out := n.send(c); !out.Replayed || out.RefundAmount != want {
				rt.Fatalf("the replay of %+v is %+v, want the refund %v", c, out, want)
			}
		}
	})
}
