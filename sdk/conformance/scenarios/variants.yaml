about: Sizes share one limit, and a refused change keeps the old size.
skus:
  shoe:
    limit_per_user: 1
    variants: [{variant: "41", stock: 1}, {variant: "42", stock: 1}, {variant: "43", stock: 1}]
steps:
  - call: place
    with: {body: {sku: $shoe, variant: "41", user: ada}}
    faults: [drop-response]
    want: {replayed: true, order: {variant: "41", lines: [{variant: "41", qty: 1}]}}
    as: ada
  - call: place_batch
    with:
      body:
        orders:
          - {key: k1, sku: $shoe, variant: "42", ref: gift, user: bob}
          - {key: k2, sku: $shoe, variant: "43", user: ada}
          - {key: k3, sku: $shoe, variant: "41", user: eve}
    want:
      value:
        - {order: {variant: "42", ref: gift}}
        - {problem: {code: limit_exceeded}}
        - {problem: {code: sold_out_pending, variant: "41"}}
  - {call: place, with: {body: {sku: $shoe, user: eve}}, want: {outcome: not_executed, code: missing_field}}
  - call: change_order
    with: {order_id: $ada.order.id, body: {revision: 1, variant: "42"}}
    want: {outcome: not_executed, code: sold_out_pending}
  - call: change_order
    with: {order_id: $ada.order.id, body: {revision: 1, variant: "43"}}
    faults: [drop-response]
    want: {value: {variant: "43", revision: 2}}
  - {call: variant_availability, with: {sku: $shoe}, repeat: true, want: {value: {variants: {"41": 1, "42": 0, "43": 0}}}}
ledger:
  shoe: {held: 2}
