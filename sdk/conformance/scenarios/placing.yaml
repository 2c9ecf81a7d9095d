about: Every order gets a new key unless the caller gives one. A refusal is a value with a code.
skus:
  lamp: {stock: 3}
  shade: {stock: 1}
  bulb: {stock: 0}
steps:
  - call: place
    with: {body: {sku: $lamp, user: ada}}
    want: {outcome: accepted, key: "*", replayed: false, order: {sku: $lamp, user: ada, qty: 1, state: held}}
    sent: [{marked: false}]
  # The same values are a second order, because the key is new.
  - call: place
    with: {body: {sku: $lamp, user: ada}}
    want: {outcome: accepted, replayed: false}
  - call: place
    with:
      key: cart-1
      body: {user: bob, client_ref: r-1, lines: [{sku: $shade}, {sku: $lamp}, {sku: $bulb, optional: true}]}
    want:
      key: cart-1
      order: {client_ref: r-1, lines: [{sku: $lamp}, {sku: $shade}], dropped: [{sku: $bulb, code: sold_out}]}
  - call: place
    with: {key: cart-2, body: {sku: $lamp, user: eve}}
    want: {outcome: refused, code: sold_out_pending, key: cart-2, order: null}
  - call: place
    with: {key: cart-1, body: {sku: $lamp, user: eve}}
    want: {outcome: refused, code: idempotency_key_reused}
ledger:
  lamp: {held: 3}
  shade: {held: 1}
