about: The body of a replay has the state held. The client must report the current state.
runs:
  single: {order: {sku: $lamp, user: ada}}
  # The coordinator is lamp: the first required SKU in byte order.
  cart: {order: {user: ada, lines: [{sku: $shade}, {sku: $lamp}, {sku: $bulb, optional: true}]}}
skus:
  bulb: {stock: 5}
  lamp: {stock: 1}
  shade: {stock: 5}
steps:
  - call: place
    with: {key: cart-1, body: $order}
    faults: [drop-response, overloaded-1h]
    want: {outcome: unknown}
    as: lost
  - call: get_outcome
    with: {sku: $lamp, key: cart-1}
    want: {value: {outcome: accepted, order: {state: held}}}
    as: found
  - call: cancel_order
    with: {order_id: $found.value.order.id}
  - call: resolve
    with: {call: $lost.id}
    want: &ended {outcome: refused, code: invalid_state, key: cart-1, order: {id: $found.value.order.id, state: cancelled}}
  - call: place
    with: {key: cart-1, body: $order}
    want: *ended
  # After a leader change, a response can have Holdfast-Order-State without Idempotent-Replayed.
  - call: place
    with: {key: cart-1, body: $order}
    faults: [no-replay-flag]
    want: *ended
  - call: abandon
    with: {call: $lost.id}
    want: *ended
  - call: get_outcome
    with: {sku: $lamp, key: cart-1}
    want: {value: {order: {state: cancelled}}}
  - call: fence
    with: {sku: $lamp, key: cart-1}
    want: {value: {order: {state: cancelled}}}
ledger:
  lamp: {available: 1}
