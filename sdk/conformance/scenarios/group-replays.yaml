about: A batch has the current state of a replay in current_state, and not in a header.
needs: grouping
skus:
  lamp: {stock: 50}
steps:
  - call: place
    with: &cancelled {key: cart-1, body: {sku: $lamp, user: ada}}
    as: ada
  - call: cancel_order
    with: {order_id: $ada.order.id}
  - call: place
    with: &expired {key: cart-2, body: {sku: $lamp, user: bob, hold_ttl_ms: 1}}
    want: {outcome: accepted|refused}
    as: bob
  - call: get_order
    with: {order_id: $bob.order.id}
    repeat: true
    want: {value: {state: expired}}
  - together:
      - &others {call: place, times: 15, with: {body: {sku: $lamp, user: "user-${i}"}}}
      - {call: place, with: *cancelled, want: {outcome: refused, code: invalid_state, order: {state: cancelled}}}
      - {call: place, with: *expired, want: {outcome: refused, code: order_expired, order: {state: expired}}}
      - *others
    faults: [pass]
    only_groups: true
ledger:
  lamp: {held: 30}
