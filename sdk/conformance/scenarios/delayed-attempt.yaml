about: >-
  The first attempt is delayed, and its retry is refused. Then a unit returns, and the first attempt
  arrives. Without the retry mark it takes the unit, although the shop has reported a refusal.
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
    with: {body: {sku: $lamp, user: bob}}
    as: bob
  - call: place
    with: {body: $order}
    faults: [delay]
    want: {outcome: refused, code: sold_out_pending}
  - call: cancel_order
    with: {order_id: $bob.order.id}
  - deliver: true
    want: {status: 409}
ledger:
  lamp: {available: 1}
