about: An entry is accepted and live, abandon cancels it, and a replay shows its win or its loss.
skus:
  lamp: {stock: 1, entries: true, closes_at: "2099-01-01T00:00:00.000Z"}
steps:
  - {call: place, with: {body: {sku: $lamp, user: ada}}, as: ada}
  - call: place
    with: &winner {key: cart-bob, body: {sku: $lamp, user: bob, waitlist: true}}
    faults: [drop-response]
    want: {outcome: accepted, order: {state: entered, expires_at: null}}
    as: bob
  - call: place_batch
    with: {body: {orders: [{key: cart-cy, sku: $lamp, user: cy, waitlist: true}]}}
    want: {value: [{order: {state: entered}}]}
    as: cy
  - call: place
    with: {body: {sku: $lamp, user: dan, waitlist: true}}
    faults: [drop-response, overloaded-1h]
    want: {outcome: unknown}
    as: dan
  - call: abandon
    with: {call: $dan.id}
    want: {outcome: refused, code: invalid_state, order: {state: cancelled}}
  - {call: availability, with: {sku: $lamp}, repeat: true, want: {value: {entries: 2}}}
  - call: settle
    with: {order_id: $cy.value.0.order.id, payment_id: pay-1, amount: 100, refunded: false, refund_fails: false}
    want: {value: {result: refunded, refunds: [pay-1]}}

  - {call: cancel_order, with: {order_id: $ada.order.id}}
  - call: get_order
    with: {order_id: $bob.order.id}
    repeat: true
    want: {value: {state: held, won_at: "*", expires_at: "*"}}
  - {call: place, with: *winner, want: {outcome: accepted, replayed: true, order: {state: held}}}
  - {call: confirm, with: {order_id: $bob.order.id, body: {payment_id: pay-2}}}

  - {call: update_sku, client: ops, with: {sku: $lamp, body: {closes_at: "2020-01-01T00:00:00.000Z"}}}
  - call: get_order
    with: {order_id: $cy.value.0.order.id}
    repeat: true
    want: {value: {state: lost, lost_at: "*"}}
  - call: place
    with: &loser {key: cart-cy, body: {sku: $lamp, user: cy, waitlist: true}}
    want: &lost {outcome: refused, code: invalid_state, order: {state: lost}}
  - {call: abandon_key, with: {<<: *loser, sku: $lamp}, want: *lost}
ledger:
  lamp: {available: 0, held: 0, sold: 1}
refunds: {pay-1: paid}
