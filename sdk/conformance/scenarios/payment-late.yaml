about: A payment after the deadline is refunded, unless the SKU accepts late payments.
skus:
  lamp: {stock: 1}
  shade: {stock: 1, late_payment_ms: 3600000}
steps:
  - call: place
    with: {body: {sku: $lamp, user: ada, hold_ttl_ms: 1}}
    want: {outcome: accepted|refused}
    as: ada
  - call: place
    with: {body: {sku: $shade, user: bob, hold_ttl_ms: 1}}
    want: {outcome: accepted|refused}
    as: bob
  - {call: get_order, with: {order_id: $ada.order.id}, repeat: true, want: {value: {state: expired}}}
  - {call: get_order, with: {order_id: $bob.order.id}, repeat: true, want: {value: {state: expired}}}
  - call: settle
    with: {order_id: $ada.order.id, payment_id: pay-1, amount: 100, refunded: false, refund_fails: false}
    want: {value: {result: refunded, refunds: [pay-1]}}
  - call: settle
    with: {order_id: $bob.order.id, payment_id: pay-2, amount: 100, refunded: false, refund_fails: false}
    want: {value: {result: confirmed, refunds: []}}
ledger:
  lamp: {available: 1}
  shade: {sold: 1}
refunds: {pay-1: paid}
