about: The iterator has no gap and no duplicate, neither after a fault nor when it resumes at its cursor.
skus:
  lamp: {stock: 10}
steps:
  - {call: place, with: {body: {sku: $lamp, user: ada}}, as: ada}
  - {call: place, with: {body: {sku: $lamp, user: bob}}, as: bob}
  - {call: place, with: {body: {sku: $lamp, user: eve}}}
  - {call: place, with: {body: {sku: $lamp, user: tom}}}
  - {call: cancel_order, with: {order_id: $ada.order.id}}
  - call: follow
    client: ops
    with: {cursor: start, sku: $lamp, limit: 1, until: order.held}
    want: {value: {events: [{type: sku.created}, {type: order.held, sku: $lamp, data: {user: ada}}]}}
    as: first
  - call: follow
    client: ops
    with: {cursor: $first.value.cursor, sku: $lamp, limit: 2, until: order.cancelled}
    faults: [pass, drop-response, html-200-executed, json-200-executed, truncate]
    want:
      value:
        events:
          - {type: order.held, data: {user: bob}}
          - {type: order.held, data: {user: eve}}
          - {type: order.held, data: {user: tom}}
          - {type: order.cancelled, data: {order: $ada.order.id}, stock: {available: 7}}
    as: second
  # At the end of the feed, the iterator waits for the next event.
  - call: follow
    client: ops
    with: {cursor: $second.value.cursor, sku: $lamp, limit: 2, until: order.confirmed}
    background: true
    as: waiting
  - {call: confirm, with: {order_id: $bob.order.id, body: {payment_id: pay-1}}}
  - await: waiting
    want: {value: {events: [{type: order.confirmed, data: {payment_id: pay-1}}]}}
  # A retry cannot repair a cursor.
  - call: follow
    client: ops
    with: {cursor: damaged, sku: $lamp, limit: 2, until: order.held}
    want: {outcome: not_executed, code: invalid_value}
