about: One request orders a cart with its promotions, and another total is refused with the new quote.
skus:
  bulb: {stock: 5}
  coupon: {stock: 5, limit_per_user: 1}
  lamp: {stock: 6, max_qty: 2}
promotions:
  - {id: $coupon, scope: item, type: discount, skus: [$lamp], percent_off: 10, code: $coupon, coupon: $coupon}
  - {id: $bulb, scope: item, type: gift, skus: [$lamp], gift: $bulb}
steps:
  - call: quote
    with: {body: &cart {user: ada, codes: [$coupon, typo], lines: [{sku: $lamp, qty: 2, unit_price: 500}]}}
    faults: [drop-response, json-200-executed]
    want: {value: {subtotal: 1000, total: 900, unknown_codes: [typo]}}
  - call: place
    with: {body: &seen {<<: *cart, expected_total: 900}}
    faults: [new-fields]
    requests: 1
    want:
      order:
        total: 900
        lines:
          - {sku: $bulb, kind: gift, ref: $bulb, amount: 0}
          - {sku: $coupon, kind: coupon, ref: $coupon, amount: 0}
          - {kind: goods, unit_price: 500, amount: 900, discounts: [{promotion: $coupon, amount: 100}]}
  # The user has reached the coupon's limit. Only the buyer may accept the higher price.
  - call: place
    with: {body: *seen, key: second}
    requests: 1
    want: &changed {outcome: refused, code: price_changed, quote: {total: 1000}}
  - call: place
    with: {body: *seen, key: third}
    faults: [delay]
    want: *changed
  - deliver: true
    want: {status: 409}
  - call: place
    with: {body: {<<: *cart, expected_total: 0}}
    want: *changed
  - call: place
    with: {body: {<<: *cart, expected_total: 1000, exclude: [$bulb]}}
    want: {order: {total: 1000, lines: [{sku: $lamp}]}}
ledger:
  bulb: {held: 1}
  coupon: {held: 1}
  lamp: {held: 4}
