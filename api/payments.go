package api

import (
	"math"
	"net/http"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

func paymentField(dst *string) field {
	return field{name: "payment_id", dst: dst, min: 1, max: stock.MaxPaymentIDBytes, required: true}
}

func revisionField(dst any) field {
	return field{name: "revision", dst: dst, min: 1, max: math.MaxInt64}
}

// reportPayment responds with 200 to either decision, so that a payment provider stops retrying.
func (req *request) reportPayment() *problem {
	recovery, p := req.isRecovery()
	if p != nil {
		return p
	}
	c := &ledger.Pay{Meta: req.commandMeta(), Recovery: recovery}
	if p := req.decode(requiredBody, paymentField(&c.PaymentID), revisionField(&c.Revision), field{name: "amount", dst: &c.Amount}); p != nil {
		return p
	}
	if p := req.pacePayment(); p != nil {
		return p
	}
	out, p := req.doOnOrder(c, &c.Meta, &c.Order)
	if p == nil {
		p = outcomeProblem(&out, out.Order != nil || out.Refund != nil)
	}
	if p != nil {
		return p
	}
	return req.writeJSON(http.StatusOK, appendPayment(req.out, c, &out))
}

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

// markRefunded is subject to neither the payment rate nor a degradation level, because the money
// has already been paid back.
func (req *request) markRefunded() *problem {
	c := &ledger.MarkRefunded{Meta: req.commandMeta()}
	if p := req.decode(requiredBody, paymentField(&c.PaymentID)); p != nil {
		return p
	}
	out, p := req.doOnOrder(c, &c.Meta, &c.Order)
	if p == nil {
		p = outcomeProblem(&out, out.Refund != nil)
	}
	if p != nil {
		return p
	}
	b := appendString(append(req.out, `{"payment_id":`...), out.Refund.PaymentID)
	b = amountField(b, "amount", out.Refund.Amount)
	b = constField(b, "reason", out.Refund.Reason.String())
	return req.writeJSON(http.StatusOK, append(timeField(b, "refunded_at", out.Refund.RefundedAt), '}'))
}
