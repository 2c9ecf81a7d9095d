about: A cancelled call reports the key of its purchase, and not that of its last request.
needs: cancellation
runs:
  cart: {cart: {user: ada, lines: [{sku: $lamp, unit_price: 1000}]}}
skus:
  coupon: {stock: 5, limit_per_user: 1}
  lamp: {stock: 9}
promotions:
  - {id: $coupon, scope: item, type: discount, skus: [$lamp], percent_off: 10, coupon: $coupon}
steps:
  - call: order_quote
    with: {body: $cart}
  - call: order_quote
    with: {body: $cart, key: cart-2}
    faults: [pass, pass, pass, pass, hang]
    background: true
    as: running
  - call: interrupt
    with: {call: $running.id}
  - await: running
    want: {outcome: unknown, key: cart-2}
  - call: resolve
    with: {call: $running.id}
    want: {key: cart-2, replayed: true, order: {amount: 1000}}
ledger:
  lamp: {held: 2}
