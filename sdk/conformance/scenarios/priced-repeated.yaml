about: A key finds its order at the goods, although that order took the last coupon.
skus:
  coupon: {stock: 1} # It sorts before the goods.
  lamp: {stock: 9}
promotions:
  - {id: $coupon, scope: item, type: discount, skus: [$lamp], percent_off: 10, coupon: $coupon}
steps:
  - call: place
    with: {key: cart-1, body: &cart {user: ada, expected_total: 900, lines: &lines [{sku: $lamp, unit_price: 1000}]}}
    faults: [drop-response, overloaded-1h]
    want: {outcome: unknown, key: cart-1}
    as: lost
  - {call: quote, with: {body: {user: ada, lines: *lines}}, repeat: true, want: {value: {total: 1000}}}
  - call: resolve
    with: {call: $lost.id}
    want: {replayed: true, order: {total: 900}}
    as: found
  - call: place
    with: {key: cart-1, retry: true, body: {<<: *cart, expected_total: 1000}}
    want: {outcome: refused, code: idempotency_key_reused, order: null}
  - call: abandon_key
    client: restarted
    with: {key: cart-1, sku: $lamp, body: *cart}
    want: {outcome: refused, code: invalid_state, order: {id: $found.order.id, state: cancelled}}

  - call: place
    with: {body: *cart}
    faults: [delay, overloaded-1h]
    want: {outcome: unknown}
    as: delayed
  - {call: abandon, with: {call: $delayed.id}, want: {outcome: refused, code: fenced}}
  - deliver: true
    want: {status: 409, body: {code: fenced}}
ledger:
  coupon: {available: 1}
  lamp: {available: 9}
