about: A shop that has crashed continues with the keys that it has stored.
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
    with: {key: cart-1, body: $order}
    faults: [drop-response, overloaded-1h]
    want: {outcome: unknown}
  - call: place
    client: restarted
    with: {key: cart-1, body: $order, retry: true}
    faults: [overloaded-1h]
    want: {outcome: unknown, key: cart-1}
  - call: place
    client: restarted
    with: {key: cart-1, body: $order, retry: true}
    want: {outcome: accepted}
    sent: [{marked: true}]

  - call: place
    with: {key: cart-2, body: $order}
    faults: [delay, overloaded-1h]
    want: {outcome: unknown}
  - call: abandon_key
    client: restarted
    with: {key: cart-2, body: $order, sku: $lamp}
    faults: [overloaded-1h]
    want: {outcome: unknown, key: cart-2}
    as: given_up
  # The shop has given the order up, so resolve must not place it.
  - call: resolve
    client: restarted
    with: {call: $given_up.id}
    want: {outcome: refused, code: fenced, key: cart-2}
  - deliver: true
    want: {status: 409, body: {code: fenced}}
ledger:
  lamp: {held: 1}
