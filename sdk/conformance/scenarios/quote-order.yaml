about: An order with a quote has its amounts, gifts and coupons, and falls back if a coupon is refused.
runs:
  cart:
    cart: {user: ada, client_ref: ref-1, codes: [$coupon], lines: [{sku: $lamp, qty: 2, unit_price: 500}]}
skus:
  bulb: {stock: 5}
  coupon: {stock: 5, limit_per_user: 1}
  lamp: {stock: 6, max_qty: 2}
promotions:
  - {id: $coupon, scope: item, type: discount, skus: [$lamp], percent_off: 10, code: $coupon, coupon: $coupon}
  - {id: $bulb, scope: item, type: gift, skus: [$lamp], gift: $bulb}
steps:
  - call: quote
    with: {body: {user: ada, codes: [$coupon, typo], lines: [{sku: $lamp, unit_price: 500}]}}
    faults: [drop-response, json-200-executed]
    want: {value: {subtotal: 500, total: 450, unknown_codes: [typo], coupons: [{promotion: $coupon, sku: $coupon}]}}
  # A lost quote leaves no doubt.
  - call: order_quote
    with: {body: $cart, key: first}
    faults: [drop-response, overloaded-1h]
    want: {outcome: not_executed}
  - call: order_quote
    with: {body: $cart, key: first}
    faults: [new-fields]
    requests: 2
    want:
      total: 900
      excluded: []
      quote: {total: 900}
      order: {client_ref: ref-1, lines: [{sku: $bulb, amount: 0}, {sku: $coupon, amount: 0}, {qty: 2, amount: 900}]}
  # A quote does not check the user's limit, so the coupon's line is refused.
  - call: order_quote
    with: {body: $cart, key: second}
    want: {key: second, total: 1000, excluded: [$coupon], quote: {total: 1000}, order: {client_ref: ref-1}}
    as: second
  - call: order_quote
    with: {body: $cart, key: second}
    want: {key: second, total: 1000, replayed: true, quote: null, order: {id: $second.order.id}}
  # The caller's exclusions stay in force.
  - call: order_quote
    with: {body: {user: ada, codes: [$coupon], exclude: [$bulb], lines: [{sku: $lamp, qty: 2, unit_price: 500}]}}
    want: {key: "*", total: 1000, excluded: [$coupon], order: {lines: [{sku: $lamp}]}}
  # Another quote cannot help if the goods are refused too.
  - call: order_quote
    with: {body: $cart}
    requests: 2
    want: {outcome: refused, excluded: []}
ledger:
  bulb: {held: 2}
  coupon: {held: 1}
  lamp: {held: 6}
