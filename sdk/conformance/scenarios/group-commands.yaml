about: >-
  Concurrent carts, changes, payments, returns and cancellations share requests. Each has the result of
  its single route, and takes effect once, also if the response to its group is lost.
needs: grouping
runs:
  answered: {fault: pass}
  dropped-response: {fault: drop-response}
skus:
  lamp: {stock: 100, max_qty: 3, mutable: true}
  bulb: {stock: 100}
steps:
  - together:
      - {call: place, times: 12, with: {body: {sku: $lamp, user: "user-${i}", amount: 100}}, as: orders}
  - &grouped
    together:
      - call: change_order
        each: orders
        with: {order_id: $it.order.id, body: {revision: 1, qty: 3, amount: 300}}
        want: {value: {id: $it.order.id, qty: 3, revision: 2}}
    faults: [$fault]
    only_groups: true
  - <<: *grouped
    together:
      - call: report_payment
        each: orders
        with: {order_id: $it.order.id, body: {payment_id: "pay-${it.order.id}", revision: 2, amount: 300}}
        want: {value: {result: confirmed, order: {id: $it.order.id, state: confirmed, paid_amount: 300}}}
      - call: report_payment
        with: {order_id: $orders.0.order.id, body: {payment_id: "a\tb"}}
        want: {outcome: not_executed|unknown}
  - <<: *grouped
    together:
      - call: return_order
        each: orders
        with: {order_id: $it.order.id, key: "return-${i}", body: {qty: 1}}
        want: {value: {id: $it.order.id, returned_qty: 1, refund_amount: 100}}
      - {call: cancel_order, with: {order_id: $orders.0.order.id}, want: {outcome: not_executed, code: invalid_state}}
  - <<: *grouped
    together:
      - &carts {call: place, times: 12, with: {body: {user: "cart-${i}", lines: [{sku: $lamp}, {sku: $bulb}]}}, as: bought}
      - {<<: *carts, as: unwanted}
  - <<: *grouped
    together:
      - call: confirm
        each: bought
        with: {order_id: $it.order.id, body: {payment_id: "pay-${it.order.id}"}}
        want: {value: {id: $it.order.id, state: confirmed}}
      - call: report_payment
        with: {order_id: $orders.0.order.id, body: {payment_id: twice, revision: 2}}
        want: {value: {result: refund_due, reason: duplicate}}
  - <<: *grouped
    together:
      - {call: cancel_order, each: unwanted, with: {order_id: $it.order.id}, want: {value: {id: $it.order.id, state: cancelled}}}
  - {call: mark_refunded, with: {order_id: $orders.0.order.id, body: {payment_id: twice}}}
ledger:
  lamp: {held: 0, sold: 36}
  bulb: {held: 0, sold: 12}
refunds: {twice: paid}
