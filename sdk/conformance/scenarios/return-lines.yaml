about: A return selects a line by its variant and ref. An empty ref differs from none.
skus:
  gig: {max_qty: 3, mutable: true, variants: [{variant: floor, stock: 2}, {variant: box, stock: 1}]}
steps:
  - call: place
    with:
      body:
        user: ada
        lines:
          - {sku: $gig, variant: box, ref: guest, amount: 9000}
          - {sku: $gig, variant: floor, amount: 5000}
          - {sku: $gig, variant: floor, ref: child, amount: 1000}
    as: ada
  - {call: report_payment, with: {order_id: $ada.order.id, body: {payment_id: pay-1}}}
  - call: return_order
    with: {order_id: $ada.order.id, key: return-1, body: {variant: floor}}
    want: {outcome: not_executed, code: invalid_value|missing_field}
  - call: return_order
    with: {order_id: $ada.order.id, key: return-2, body: {ref: ""}}
    want: {value: {refund_amount: 5000}}
  - call: return_order
    with: {order_id: $ada.order.id, key: return-3, body: {sku: $gig, variant: floor, ref: child}}
    faults: [drop-response]
    want: {value: {state: confirmed, refund_amount: 1000}}
  - call: follow
    client: ops
    with: {cursor: start, sku: $gig, limit: 100, until: order.returned}
    want:
      value:
        events:
          includes:
            type: order.returned
            data: {lines: [{variant: floor, refund_amount: 5000}], variants: [{variant: floor, available: 1}]}
ledger:
  gig: {sold: 1}
