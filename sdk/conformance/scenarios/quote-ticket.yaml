about: A line's ticket and the hold time go to the order, and not to its quote.
skus:
  boots: {stock: 5, queue: true, limit_per_user: 1}
steps:
  - call: join_queue
    with: {sku: $boots, user: ada}
    as: joined
  - call: queue_position
    with: {sku: $boots, ticket: $joined.value.ticket}
    repeat: true
    want: {value: {state: active}}
  - call: order_quote
    with: {body: {user: ada, hold_ttl_ms: 3600000, lines: [{sku: $boots, unit_price: 70, ticket: $joined.value.ticket}]}}
    want: {outcome: refused, code: hold_above_max}
  - call: order_quote
    with: {body: {user: ada, lines: [{sku: $boots, unit_price: 70, ticket: $joined.value.ticket}]}}
    want: {total: 70}
ledger:
  boots: {held: 1}
