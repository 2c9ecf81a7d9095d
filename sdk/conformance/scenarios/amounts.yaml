about: The amount 0 differs from none, and a repeated return reports the same refund.
skus:
  lamp: {stock: 10, max_qty: 5, mutable: true}
steps:
  - call: place
    with: {body: {sku: $lamp, user: bob}}
    want: {order: {amount: null}}
  - call: place
    with: {body: {sku: $lamp, user: ada, amount: 0}}
    want: {order: {amount: 0, lines: [{amount: 0}]}}
    as: ada
  - call: change_order
    with: {order_id: $ada.order.id, body: {revision: 1, qty: 3, amount: 1000}}
    want: {value: {amount: 1000}}
  - call: report_payment
    with: {order_id: $ada.order.id, body: {payment_id: pay-1, amount: 1000, revision: 2}}
  - call: return_order
    with: {order_id: $ada.order.id, key: return-1, body: {qty: 2}}
    faults: [drop-response]
    want: {value: {amount: 1000, refund_amount: 666}}
ledger:
  lamp: {held: 1, sold: 1}
