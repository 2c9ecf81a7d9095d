// This file holds the JSON of amounts. An absent member differs from 0, the amount of a gift.

package api

import "holdfast/stock"

// scanAmount reads the amount of a single order. Like the quantity, an amount that is out of range
// fails only its order of a batch.
func (o *orderBody) scanAmount(s *scanner) *problem {
	n, fits, p := s.integer("amount")
	if !fits || n < 0 || n > stock.MaxAmount {
		o.rejection = outOfRange("amount", 0, stock.MaxAmount)
		return p
	}
	o.Amount = stock.AmountOf(n)
	return nil
}

func scanLineAmount(s *scanner) (stock.Amount, *problem) {
	amount := field{name: "amount", max: stock.MaxAmount}
	n, p := amount.scanInt(s)
	if p != nil {
		return stock.NoAmount, p
	}
	return stock.AmountOf(n), nil
}

// amountField omits the field if a is absent.
func amountField(b []byte, name string, a stock.Amount) []byte {
	if !a.Present() {
		return b
	}
	return intField(b, name, a.Value())
}
