about: Resolve sends marked retries, and stays unknown until one of them is decided.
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
    faults: [drop-response, overloaded-1h]
    want: {outcome: unknown, key: "*"}
    as: lost
  # This call was not executed, but the first attempt was.
  - call: resolve
    with: {call: $lost.id}
    faults: [overloaded-1h]
    want: {outcome: unknown, key: $lost.key}
    as: again
  - call: resolve
    with: {call: $again.id}
    want: {outcome: accepted, key: $lost.key, order: {state: held}}
    sent: [{marked: true}]
  # If no attempt has arrived, resolve places the order.
  - call: place
    with: {body: $order}
    faults: [drop-request, overloaded-1h]
    want: {outcome: unknown}
    as: lost
  - call: resolve
    with: {call: $lost.id}
    want: {outcome: accepted, key: $lost.key, replayed: false}
ledger:
  lamp: {held: 2}
