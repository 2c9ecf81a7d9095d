about: The client manages SKUs and counts their stock, also while responses are lost.
skus:
  lamp: {stock: 5, mutable: true}
steps:
  - call: create_sku
    client: ops
    with: {sku: "${prefix}mug", body: {stock: 3, max_qty: 2}}
    faults: [drop-response]
    want: {value: {sku: "${prefix}mug", stock: 3, max_qty: 2}}
  - call: update_sku
    client: ops
    with: {sku: "${prefix}mug", body: {limit_per_user: 4}}
    want: {value: {limit_per_user: 4, max_qty: 2}}
  - {call: freeze, client: ops, with: {sku: "${prefix}mug"}, want: {value: {frozen: true}}}
  - {call: unfreeze, client: ops, with: {sku: "${prefix}mug"}, want: {value: {frozen: false}}}
  - call: upsert_skus
    client: ops
    with: {body: {skus: [{sku: "${prefix}vase", stock: 7}, {sku: "${prefix}void"}]}}
    faults: [drop-response]
    want: {value: [{result: unchanged}, {problem: {code: sku_not_found}}]}
    sent: [{marked: false}, {marked: true}]
  - {call: get_sku, client: ops, with: {sku: "${prefix}vase"}, want: {value: {stock: 7}}}
  # The refusal of a repeated deletion would not show whether the first attempt succeeded.
  - call: delete_sku
    client: ops
    with: {sku: "${prefix}vase"}
    faults: [drop-response]
    want: {outcome: unknown}
    requests: 1
  - {call: delete_sku, client: ops, with: {sku: "${prefix}mug"}, want: {value: {deleted_at: "*"}}}
  - {call: create_sku, client: ops, with: {sku: "${prefix}mug", body: {stock: 1}}, as: mug}
  - {call: delete_sku, client: ops, with: {sku: "${prefix}mug"}, want: {outcome: not_executed, code: sku_id_required}}
  - {call: delete_sku, client: ops, with: {sku: "${prefix}mug", if_id: $mug.value.id}, want: {value: {id: $mug.value.id}}}
  - {call: list_skus, client: ops, with: {prefix: $prefix}, repeat: true, want: {value: [{sku: $lamp}]}}

  - {call: place, with: {body: {sku: $lamp, user: ada}}, as: ada}
  - call: count
    client: ops
    with: {sku: $lamp, body: {on_hand: 0, sold_seen: 0, counted_at: $soon}}
    faults: [drop-response]
    want: {value: {available: 0, shortfall: 1}}
  - {call: shortfall, client: ops, with: {sku: $lamp}, want: {value: {shortfall: 1, orders: [{id: $ada.order.id}]}}}
  - {call: availability, with: {sku: $lamp}, repeat: true, want: {value: {state: sold_out_pending, held: 1}}}
  - call: availabilities
    with: {body: {skus: [$lamp, "${prefix}void"]}}
    repeat: true
    want: {value: [{availability: {held: 1}}, {problem: {code: sku_not_found}}]}
