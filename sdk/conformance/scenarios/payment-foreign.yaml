about: A payment for another shop's order needs a person. A refund could undo a valid sale.
skus:
  lamp: {stock: 1}
steps:
  - call: place
    client: ops
    with: {body: {sku: $lamp, user: ada}}
    as: foreign
  - call: settle
    with: &payment {order_id: $foreign.order.id, payment_id: pay-1, amount: 100, refunded: false, refund_fails: false}
    want: &review {value: {result: review, refunds: []}}
  - call: settle
    with: {<<: *payment, order_id: invoice/2030-17}
    want: *review
  # A wrong API key is the shop's mistake, so the provider must repeat its webhook.
  - call: settle
    client: intruder
    with: *payment
    want: {outcome: not_executed, code: unauthenticated}
ledger:
  lamp: {held: 1}
