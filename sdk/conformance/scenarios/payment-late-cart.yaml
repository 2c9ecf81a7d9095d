about: A late payment buys all lines of a cart, or is refunded and takes nothing.
skus:
  lamp: {stock: 2, late_payment_ms: 3600000}
  shade: {variants: [{variant: red, stock: 1}, {variant: blue, stock: 1}], late_payment_ms: 3600000}
steps:
  - call: place
    with: {body: &cart {user: ada, hold_ttl_ms: 1, lines: [{sku: $lamp}, {sku: $shade, variant: red}]}}
    want: {outcome: accepted|refused}
    as: ada
  - &released {call: get_sku, client: ops, with: {sku: $shade}, repeat: true, want: {value: {held: 0}}}
  - {call: place, with: {body: {<<: *cart, user: bob}}, want: {outcome: accepted|refused}, as: bob}
  - *released
  - call: settle
    with: {order_id: $ada.order.id, payment_id: pay-1, amount: 100, refunded: false, refund_fails: false}
    faults: [drop-response]
    want: {value: {result: confirmed, refunds: []}}
  - call: settle
    with: {order_id: $bob.order.id, payment_id: pay-2, amount: 100, refunded: false, refund_fails: false}
    want: {value: {result: refunded, refunds: [pay-2]}}
  - {call: list_orders, with: {sku: $shade, user: bob}, want: {value: [{id: $bob.order.id, lines: [{sku: $lamp}, {variant: red}]}]}}
  - {call: list_orders, with: {sku: $shade, payment_id: pay-2}, want: {value: [{id: $bob.order.id}]}}
  - {call: list_orders, with: {sku: $lamp, state: confirmed, source: memory}, want: {value: [{id: $ada.order.id}]}}
  - {call: get_order, with: {order_id: $bob.order.id}, want: {value: {state: expired}}}
ledger:
  lamp: {available: 1, sold: 1}
  shade: {available: 1, sold: 1}
refunds: {pay-2: paid}
