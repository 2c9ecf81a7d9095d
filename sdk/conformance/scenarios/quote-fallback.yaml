about: The keys of one purchase place at most one order, and abandoning it covers them all.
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
    want: {total: 900}
  # The requests are: quote, order, fence, quote, order.
  - call: order_quote
    with: {body: $cart}
    faults: [pass, delay]
    want: {total: 1000}
  - deliver: true
    want: {status: 409, body: {code: fenced}}

  # The next key must wait for the fence.
  - call: order_quote
    with: {body: $cart}
    faults: [pass, pass, drop-request, overloaded-1h]
    requests: 4
    want: {outcome: unknown}
    as: unfenced
  - call: resolve
    with: {call: $unfenced.id}
    want: {key: $unfenced.key, order: {amount: 1000}}

  - call: order_quote
    with: {body: $cart, key: lost}
    faults: [pass, pass, pass, pass, drop-response, overloaded-1h]
    want: {outcome: unknown, key: lost}
  - call: abandon_quote
    client: restarted
    with: {body: $cart, key: lost}
    faults: [pass, overloaded-1h]
    want: {outcome: unknown, key: lost}
    as: abandoned
  - call: resolve
    with: {call: $abandoned.id}
    want: {outcome: refused, code: invalid_state, key: lost, order: {state: cancelled}}

  - call: order_quote
    with: {body: $cart, key: delayed}
    faults: [pass, pass, pass, pass, delay, overloaded-1h]
    want: {outcome: unknown}
    as: delayed
  - call: abandon
    with: {call: $delayed.id}
    want: {outcome: refused, code: fenced, key: delayed}
  - deliver: true
    want: {status: 409, body: {code: fenced}}
  - call: order_quote
    with: {body: $cart, key: delayed, retry: true}
    want: {outcome: refused, code: fenced, key: delayed}

  # The node remembers that it refused the coupon, although the next quote has none.
  - call: order_quote
    with: {body: $cart, key: remembered, retry: true}
    faults: [pass, pass, overloaded-1h]
    want: {outcome: unknown}
  - call: order_quote
    with: {body: {user: ada, lines: $cart.lines, exclude: [$coupon]}, key: remembered, retry: true}
    want: {total: 1000}

  - together:
      - call: order_quote
        with: {body: $cart, key: clicks, retry: true}
        times: 3
        want: {total: 1000}
ledger:
  coupon: {held: 1}
  lamp: {held: 5}
