about: A change is priced again, and the order's own single-use code counts as available.
skus:
  coupon: {codes: true, variants: [{variant: "4711", stock: 1}]}
  lamp: {stock: 9, max_qty: 2}
promotions:
  - {id: $coupon, scope: item, type: discount, skus: [$lamp], percent_off: 10, coupon: $coupon}
steps:
  - {call: get_sku, client: ops, with: {sku: $coupon}, want: {value: {codes: true}}}
  - call: place
    with: {body: {user: ada, codes: ["4711"], lines: [{sku: $lamp, unit_price: 1000}]}}
    want: {order: {total: 900}}
    as: ada
  - call: quote
    with: {body: {user: ada, order_id: $ada.order.id, codes: ["4711"], lines: &two [{sku: $lamp, qty: 2, unit_price: 1000}]}}
    want: {value: {total: 1800}}
  - call: change_order
    with: {order_id: $ada.order.id, body: &change {revision: 1, lines: *two, expected_total: 1800}}
    want: {outcome: not_executed, code: price_changed, quote: {total: 2000}}
  - call: change_order
    with: {order_id: $ada.order.id, body: {<<: *change, codes: ["4711"]}}
    faults: [drop-response]
    want: {value: {revision: 2, total: 1800}}
ledger:
  coupon: {held: 1}
  lamp: {held: 2}
