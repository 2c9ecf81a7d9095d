about: Changes, payments, returns and adjustments take effect once, and an unknown outcome is reported so.
skus:
  lamp: {stock: 10, max_qty: 5, mutable: true}
steps:
  - call: place
    with: {body: {sku: $lamp, user: ada, qty: 2}}
    as: ada
  - call: change_order
    with: {order_id: $ada.order.id, body: {revision: 1, qty: 3}}
    faults: [drop-response]
    want: {value: {qty: 3, revision: 2}}
  - call: report_payment
    with: &payment {order_id: $ada.order.id, body: {payment_id: pay-1, revision: 2}}
    faults: [drop-response, overloaded-1h]
    want: {outcome: unknown}
  - call: report_payment
    with: *payment
    faults: [json-200-executed]
    want: {value: {result: confirmed, order: {state: confirmed}}}
  - call: cancel_order
    with: {order_id: $ada.order.id}
    want: {outcome: not_executed, code: invalid_state}
  - call: report_payment
    with: {order_id: $ada.order.id, body: {payment_id: pay-2}}
    want: {value: {result: refund_due, reason: duplicate}}
  - call: list_refunds
    faults: [json-200-executed]
    want: {value: {includes: {payment_id: pay-2}}}
  - call: mark_refunded
    with: {order_id: $ada.order.id, body: {payment_id: pay-2}}
    faults: [truncate]
    want: {value: {payment_id: pay-2, refunded_at: "*"}}
  - call: return_order
    with: {order_id: $ada.order.id, key: return-1, body: {qty: 1}}
    faults: [drop-response]
    want: {value: {returned_qty: 1}}
  - call: adjust
    client: ops
    with: {sku: $lamp, key: delivery-1, body: {delta: 5, reason: delivery}}
    faults: [html-503-executed]
    want: {value: {stock: 15}}
  - call: adjust
    client: ops
    with: {sku: $lamp, key: delivery-2, body: {delta: 1, reason: delivery}}
    faults: [drop-response, overloaded-1h]
    want: {outcome: unknown}
  - call: list_orders
    with: {sku: $lamp, user: ada}
    faults: [drop-response]
    want: {value: [{id: $ada.order.id}]}
ledger:
  lamp: {available: 14, held: 0, sold: 2}
refunds: {pay-2: paid}
