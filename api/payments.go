package api

import (
	"holdfast/stock"
	"holdfast/stock/ledger"
)

func appendPayment(b []byte, c *ledger.Pay, out *stock.Outcome) []byte {
	if f := out.Refund; f != nil {
		b = constField(append(b, `{"result":"refund_due"`...), "reason", f.Reason.String())
		b = amountField(b, "amount", f.Amount)
		b = timeField(b, "refunded_at", f.RefundedAt)
	} else {
		b = append(b, `{"result":"confirmed"`...)
		if out.Order.PaidLate() {
			b = append(b, `,"late":true`...)
		}
	}
	b = fieldName(stringField(b, "payment_id", c.PaymentID), "order")
	if out.Order == nil {
		return append(appendString(append(b, `{"id":`...), c.Order.String()), '}', '}')
	}
	return append(appendOrder(b, out.Order), '}')
}

func appendMarkedRefund(b []byte, f *stock.Refund) []byte {
	b = appendString(append(b, `{"payment_id":`...), f.PaymentID)
	b = amountField(b, "amount", f.Amount)
	b = constField(b, "reason", f.Reason.String())
	return append(timeField(b, "refunded_at", f.RefundedAt), '}')
}
