about: Grouped orders keep their prices, and nothing that a buyer types fails an order.
needs: grouping
skus:
  coupon: {stock: 3}
  lamp: {stock: 50}
promotions:
  - {id: $lamp, scope: item, type: discount, tags: [$lamp], percent_off: 10}
  - {id: $coupon, scope: item, type: discount, skus: [$lamp], percent_off: 50, code: $coupon, coupon: $coupon}
steps:
  - together:
      - call: place
        times: 10
        with: {body: &order {sku: $lamp, user: "user-${i}", unit_price: 1000, shop: north, tags: [$lamp]}}
        want: {order: {total: 900, lines: [{kind: goods, unit_price: 1000, discounts: [{promotion: $lamp, amount: 100}]}]}}
      - {call: place, times: 3, with: {body: {<<: *order, codes: [$coupon]}}, want: {order: {total: 500}}}
      - {call: place, with: {body: {<<: *order, codes: ["", "a\tb", "\uFFFD"]}}, want: {order: {total: 900}}}
      - {call: place, with: {body: {<<: *order, exclude: [$lamp]}}, want: {order: {total: 1000}}}
      - {call: place, with: {body: {<<: *order, unit_price: 0, expected_total: 0}}, want: {order: {total: 0}}}
      - {call: place, with: {body: {<<: *order, amount: 1}}, want: {outcome: not_executed}}
      - call: place
        with: {body: {<<: *order, expected_total: 0}}
        want: {outcome: refused, code: price_changed, quote: {total: 900}}
    faults: [pass]
    only_groups: true
ledger:
  coupon: {held: 3}
  lamp: {held: 16}
