about: A payment buys only if it covers the total of the revision that it was made for.
skus:
  lamp: {stock: 2, max_qty: 2}
steps:
  - call: place
    with: {body: {user: ada, lines: [{sku: $lamp, unit_price: 2500}]}}
    as: ada
  - call: settle
    with: &payment {order_id: $ada.order.id, payment_id: pay-1, refunded: false, refund_fails: false}
    requests: 0
    want: {outcome: not_executed|error}
  - call: settle
    with: {<<: *payment, amount: 0}
    want: {value: {result: refunded}}
  - call: report_payment
    with: {order_id: $ada.order.id, body: {payment_id: pay-2, amount: 2499}}
    want: {value: {result: refund_due, reason: underpaid, amount: 2499}}
  - call: list_refunds
    want: {value: {includes: {order_id: $ada.order.id, payment_id: pay-2, reason: underpaid, amount: 2499}}}
  - call: confirm
    with: {order_id: $ada.order.id, body: {payment_id: pay-3, amount: 1}}
    want: {outcome: not_executed, code: underpaid}

  # After a change, a payment without a revision decides nothing.
  - call: change_order
    with: {order_id: $ada.order.id, body: {revision: 1, lines: [{sku: $lamp, qty: 2, unit_price: 2500}]}}
  - call: settle
    with: &enough {<<: *payment, payment_id: pay-4, amount: 5490}
    want: {value: {result: review, refunds: []}}
  - call: settle
    with: {<<: *enough, revision: 2}
    want: {value: {result: confirmed, refunds: []}}
  - {call: get_order, with: {order_id: $ada.order.id}, want: {value: {total: 5000, paid_amount: 5490}}}
ledger:
  lamp: {sold: 2}
refunds: {pay-1: paid, pay-2: due}
