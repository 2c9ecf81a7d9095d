// This file reads the payments of orders and refunds, for a comparison with a provider's statement.

package storage

import (
	"context"
	"database/sql"
	"iter"

	"holdfast/stock"
)

// PaymentRow is what one payment did to one order.
type PaymentRow struct {
	// PaymentID is empty for an order that is sold without a payment.
	OrderID, PaymentID, Owner string
	// Reason is that of the refund, or empty if the payment bought the order.
	Reason string
	// Lost is set if a restore has lost the sale or the refund.
	Lost bool
	// At is when the order was sold, or when the refund became due.
	At stock.Time
	// RefundedAt is the time of the order's last return, or when the refund was marked as paid.
	RefundedAt stock.Time
	// Paid is the reported amount. Only an order has Total, and Refunded, the sum of its returns.
	// Total leaves out the units that were returned before the payment.
	Paid, Total, Refunded stock.Amount
}

// Payments yields the orders that are sold or have a payment, and the refunds, in no order.
func (a *Audit) Payments(ctx context.Context) iter.Seq2[PaymentRow, error] {
	const query = `select id, coalesce(payment_id, ''), coalesce(owner, ''), '', state not in ('confirmed', 'returned'),
			coalesce(confirmed_at, 0), coalesce(last_return_at, 0), paid_amount, total - coalesce(waived_amount, 0), refunded_amount
		from {schema}.orders where payment_id is not null or state = 'confirmed'
		union all select order_id, payment_id, owner, reason, reason = '` + lostInRestore + `',
			due_at, coalesce(refunded_at, 0), amount, null, null
		from {schema}.refunds`
	return scanRows(ctx, a.db, func(r *PaymentRow) []any {
		return []any{
			&r.OrderID, &r.PaymentID, &r.Owner, &r.Reason, &r.Lost, &r.At, &r.RefundedAt,
			(*nullAmount)(&r.Paid), (*nullAmount)(&r.Total), (*nullAmount)(&r.Refunded),
		}
	}, query)
}

// nullAmount scans a column in which NULL is the absent amount.
type nullAmount stock.Amount

// Scan implements sql.Scanner.
func (a *nullAmount) Scan(value any) error {
	var n sql.NullInt64
	err := n.Scan(value)
	*a = nullAmount(stock.NoAmount)
	if n.Valid {
		*a = nullAmount(stock.AmountOf(n.Int64))
	}
	return err
}
