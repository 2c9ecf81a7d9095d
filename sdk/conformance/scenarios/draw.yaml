about: The client submits a public value, and its export of the draw passes its verification.
skus:
  # The window ends right after the first entry, so the scenario does not depend on speed.
  lamp:
    variants: [{variant: grün, stock: 2}]
    entries: true
    allocation: score
    window_ms: 1
    public_source: the lottery
    limit_per_user: 2
    max_qty: 2
    closes_at: "2099-01-01T00:00:00.000Z"
    waves: [{name: near, after_ms: 0, incentive: 100}]
steps:
  - call: get_sku
    client: ops
    with: {sku: $lamp}
    want: {value: {allocation: score, commitment: "*", waves: [{name: near, opens_at: "*"}]}}
    as: published
  - {call: export_draw, client: ops, with: {sku: $lamp}, want: {value: {state: entering, seed: null}}}
  - call: place
    with: {body: {sku: $lamp, variant: grün, user: ada, qty: 2, score: -7, wave: near}}
    want: {order: {state: entered, score: -7, wave: near, incentive: 100}}
    as: ada
  - call: get_draw
    client: ops
    with: {sku: $lamp, limit: 1}
    repeat: true
    want: {value: {state: sealed, seed: null, entries: [{id: $ada.order.id, result: entered}]}}
  - call: submit_draw
    client: ops
    with: {sku: $lamp, body: {public_value: größe 42}}
    faults: [drop-response]
    want: {value: {state: drawn, public_value: größe 42}}
  - call: submit_draw
    client: ops
    with: {sku: $lamp, body: {public_value: "43"}}
    want: {outcome: not_executed, code: invalid_state}
  - {call: get_order, with: {order_id: $ada.order.id}, repeat: true, want: {value: {state: held}}}
  - {call: export_draw, client: ops, with: {sku: $lamp}, faults: [drop-response], as: export}
  - call: verify_draw
    with: {draw: $export.value, commitment: $published.value.commitment}
    want: {value: [{id: $ada.order.id, qty: 2, score: -7, wave: near, variant: grün, result: won}]}
ledger:
  lamp: {held: 2}
