about: Abandon blocks a delayed attempt, cancels an unpaid order, and keeps a paid order.
runs:
  single: {order: {sku: $lamp, user: ada}}
  # The coordinator is lamp: the first required SKU in byte order.
  cart: {order: {user: ada, lines: [{sku: $shade}, {sku: $lamp}, {sku: $bulb, optional: true}]}}
skus:
  bulb: {stock: 5}
  lamp: {stock: 3}
  shade: {stock: 5}
steps:
  - call: place
    with: {body: $order}
    faults: [delay, overloaded-1h]
    want: {outcome: unknown}
    as: delayed
  - call: abandon
    with: {call: $delayed.id}
    faults: [drop-response]
    want: {outcome: refused, code: fenced, key: $delayed.key}
  - deliver: true
    want: {status: 409, body: {code: fenced}}

  - call: place
    with: {body: $order}
    faults: [drop-response, overloaded-1h]
    want: {outcome: unknown}
    as: unpaid
  # The fence finds the order, but the cancellation fails. So the order still holds its units.
  - call: abandon
    with: {call: $unpaid.id}
    faults: [pass, overloaded-1h]
    want: {outcome: unknown, key: $unpaid.key}
    as: again
  - call: abandon
    with: {call: $again.id}
    faults: [pass, drop-response]
    want: {outcome: refused, code: invalid_state, order: {state: cancelled}}

  - call: place
    with: {body: $order}
    faults: [drop-response, overloaded-1h]
    want: {outcome: unknown}
    as: paid
  - call: get_outcome
    with: {sku: $lamp, key: $paid.key}
    as: found
  - call: confirm
    with: {order_id: $found.value.order.id, body: {payment_id: pay-1}}
  - call: abandon
    with: {call: $paid.id}
    want: {outcome: accepted, order: {id: $found.value.order.id, state: confirmed}}
ledger:
  lamp: {available: 2, held: 0, sold: 1}
