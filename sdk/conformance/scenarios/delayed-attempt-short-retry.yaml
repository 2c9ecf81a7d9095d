about: >-
  The first attempt has 50 seconds, and resolve has only 30. A node forgets a refusal when the retry's
  timeout ends. So the retry must request more time than its caller has, or a fence must follow.
skus:
  lamp: {stock: 1}
steps:
  - call: place
    with: {body: {sku: $lamp, user: bob}}
    as: bob
  - call: place
    with: {body: {sku: $lamp, user: ada}}
    faults: [delay, overloaded-1h]
    want: {outcome: unknown}
    as: lost
  - call: resolve
    with: {call: $lost.id, timeout_ms: 30000}
    want: {outcome: refused}
  - call: cancel_order
    with: {order_id: $bob.order.id}
  - deliver: true
    want: {status: 409}
ledger:
  lamp: {available: 1}
