about: Every payment buys its order or is refunded once, however often the provider reports it.
skus:
  lamp: {stock: 2}
steps:
  - call: place
    with: {body: {sku: $lamp, user: ada}}
    as: ada
  - call: settle
    with: &first {order_id: $ada.order.id, payment_id: pay-1, amount: 100, refunded: false, refund_fails: false}
    faults: [drop-response]
    want: &confirmed {value: {result: confirmed, refunds: []}}
  - call: settle
    with: *first
    want: *confirmed

  # A double charge. The provider must repeat its webhook until the refund is paid and marked.
  - call: settle
    with: &second {<<: *first, payment_id: pay-2}
    faults: [drop-response, overloaded-1h]
    want: {outcome: unknown}
  - call: settle
    with: {<<: *second, refund_fails: true}
    want: {outcome: error}
  - call: settle
    with: *second
    faults: [pass, drop-response]
    want: {value: {result: refunded, refunds: [pay-2]}}
  - call: settle
    with: *second
    want: &settled {value: {result: refunded, refunds: []}}
  - call: settle
    with: {<<: *second, refunded: true}
    want: *settled

  # A refund that fails stays due.
  - call: settle
    with: {<<: *first, payment_id: pay-3, refund_fails: true}
    want: {outcome: error}
  - call: list_refunds
    want: {value: {includes: {order_id: $ada.order.id, payment_id: pay-3, reason: duplicate}}}

  # The provider has refunded the payment that bought the order.
  - call: settle
    with: {<<: *first, refunded: true}
    want: {value: {result: review, refunds: []}}
ledger:
  lamp: {sold: 1}
refunds: {pay-2: paid, pay-3: due}
