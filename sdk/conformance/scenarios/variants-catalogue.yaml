about: The client adds, lists, adjusts and counts variants. An unknown variant is a final refusal.
skus:
  shoe: {mutable: true, variants: [{variant: "41 & ½", stock: 1}]}
steps:
  - call: place
    with: {body: {sku: $shoe, variant: "42", user: bob}}
    faults: [delay]
    want: {outcome: refused, code: variant_not_found}
  - call: add_variants
    client: ops
    with: {sku: $shoe, body: {variants: [{variant: "41 & ½", stock: 9}, {variant: "42", stock: 2, group: wide}]}}
    faults: [drop-response]
    want: {value: {stock: 3, variant_count: 2}}
  - {deliver: true, want: {status: 404}}
  - call: adjust
    client: ops
    with: {sku: $shoe, key: delivery-1, body: {variant: "42", delta: 3, reason: delivery}}
    want: {value: {stock: 6, variant: {variant: "42", stock: 5}}}
  - {call: place, with: {body: {sku: $shoe, variant: "41 & ½", user: ada}}, as: ada}
  - call: count
    client: ops
    with: {sku: $shoe, body: {variant: "41 & ½", on_hand: 0, sold_seen: 0, counted_at: $soon}}
    want: {value: {available: 5, variant: {available: 0, shortfall: 1}}}
  - call: shortfall
    client: ops
    with: {sku: $shoe, variant: "41 & ½"}
    want: {value: {shortfall: 1, orders: [{id: $ada.order.id}]}}
  - call: list_variants
    client: ops
    with: {sku: $shoe, limit: 1}
    want: {value: [{variant: "41 & ½", held: 1}, {variant: "42", group: wide, available: 5}]}
