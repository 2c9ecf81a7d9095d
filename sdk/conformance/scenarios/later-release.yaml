about: Fields, codes and event types that a later release adds do not break the client.
skus:
  lamp: {stock: 2}
steps:
  - call: place
    with: {body: {sku: $lamp, user: ada}}
    faults: [new-fields]
    want: {order: {state: held}}
  - call: place
    with: {body: {sku: $lamp, user: bob}}
    faults: [new-code]
    want: {outcome: refused, code: added_later}
  - call: follow
    client: ops
    with: {cursor: start, sku: $lamp, limit: 10, until: order.held}
    then: new-fields
    want: {value: {events: [{type: sku.added_later}, {type: order.held}]}}
ledger:
  lamp: {held: 1}
