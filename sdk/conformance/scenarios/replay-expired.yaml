about: An order that has expired since it was placed is refused with order_expired.
runs:
  single: {order: {sku: $lamp, user: ada, hold_ttl_ms: 1}}
  cart: {order: {user: ada, lines: [{sku: $shade}, {sku: $lamp}], hold_ttl_ms: 1}}
skus:
  lamp: {stock: 1}
  shade: {stock: 1}
steps:
  - call: place
    with: {key: cart-1, body: $order}
    faults: [drop-response, overloaded-1h]
    want: {outcome: unknown}
    as: lost
  - call: get_outcome
    with: {sku: $lamp, key: cart-1}
    as: found
  - call: get_order
    with: {order_id: $found.value.order.id}
    repeat: true
    want: {value: {state: expired}}
  - call: resolve
    with: {call: $lost.id}
    want: &ended {outcome: refused, code: order_expired, key: cart-1, order: {state: expired}}
  - call: place
    with: {key: cart-1, body: $order}
    want: *ended
  - call: abandon
    with: {call: $lost.id}
    want: *ended
ledger:
  lamp: {available: 1}
