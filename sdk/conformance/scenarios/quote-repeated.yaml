about: A repeated call returns the first order and its total, although that order took the last coupon.
runs:
  cart: {cart: {user: ada, lines: [{sku: $lamp, unit_price: 1000}]}}
skus:
  coupon: {stock: 1} # It would be the default coordinator.
  lamp: {stock: 9, max_qty: 2}
promotions:
  - {id: $coupon, scope: item, type: discount, skus: [$lamp], percent_off: 10, coupon: $coupon}
steps:
  - call: order_quote
    with: {body: $cart, key: cart-1}
    faults: [pass, drop-response, overloaded-1h]
    requests: 3
    want: {outcome: unknown, key: cart-1}
    as: lost
  - call: quote
    with: {body: $cart}
    repeat: true
    want: {value: {total: 1000}}
  # A failed quote does not end the doubt, and neither does a failed look at the order.
  - call: resolve
    with: {call: $lost.id}
    faults: [unauthenticated]
    want: {outcome: unknown, key: cart-1}
  - call: resolve
    with: {call: $lost.id}
    faults: [pass, pass, overloaded-1h]
    want: {outcome: unknown, key: cart-1}
  - call: order_quote
    client: restarted
    with: {body: $cart, key: cart-1, retry: true}
    want: {total: 900, replayed: true, quote: null}
    as: found
  - call: order_quote
    with: {body: {user: bob, lines: $cart.lines}, key: cart-1, retry: true}
    want: {outcome: refused, code: idempotency_key_reused, order: null}
  - call: order_quote
    with: {body: {user: ada, lines: [{sku: $lamp, qty: 2, unit_price: 1000}]}, key: cart-1, retry: true}
    want: {outcome: refused, code: idempotency_key_reused, order: null}
  - call: cancel_order
    with: {order_id: $found.order.id}
  - call: resolve
    with: {call: $lost.id}
    want: {outcome: refused, code: invalid_state, order: {id: $found.order.id}}
ledger:
  coupon: {available: 1}
  lamp: {available: 9}
