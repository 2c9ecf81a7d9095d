about: A repeated order with any_of gets the same seats, also if it took the last coupon.
skus:
  coupon: {stock: 1}
  gig:
    max_qty: 4
    variants:
      - {variant: A1, stock: 1, group: stalls}
      - {variant: B1, stock: 1, group: balcony}
      - {variant: B2, stock: 1, group: balcony}
      - {variant: B3, stock: 1, group: balcony}
      - {variant: B4, stock: 1, group: balcony}
promotions:
  - {id: $coupon, scope: item, type: discount, skus: [$gig], percent_off: 10, coupon: $coupon}
steps:
  - call: place_batch
    with: {body: {orders: [{key: k1, sku: $gig, any_of: [stalls, balcony], qty: 2, amount: 100, user: bob}]}}
    faults: [drop-response]
    want: {value: [{order: {lines: [{variant: A1, amount: 50}, {variant: B1, amount: 50}]}}]}
  - call: place
    with:
      key: cart-1
      body: &cart
        user: ada
        lines:
          - &any {sku: $gig, any_of: [balcony], ref: adult, qty: 2, unit_price: 1000}
          - &named {sku: $gig, variant: B2, ref: adult, unit_price: 1000}
    want: {order: {total: 2700, lines: [{sku: $coupon}, {variant: B2, ref: adult}, {variant: B3}, {variant: B4}]}}
  - {call: quote, with: {body: *cart}, repeat: true, want: {value: {total: 3000}}}
  - {call: place, with: {key: cart-1, retry: true, body: *cart}, want: {replayed: true, order: {total: 2700}}}
  - call: place
    with: {key: cart-1, retry: true, body: {user: ada, lines: [*any, {<<: *named, variant: B1}]}}
    want: &reused {outcome: refused, code: idempotency_key_reused}
  - call: place
    with: {key: cart-1, retry: true, body: {user: ada, lines: [*any, {<<: *named, ref: child}]}}
    want: *reused
ledger:
  gig: {held: 5}
