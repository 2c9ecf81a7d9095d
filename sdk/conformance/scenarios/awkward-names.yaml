about: Names and keys arrive unchanged in paths, queries, headers and bodies.
skus:
  odd: {name: "a/../b ü?x=1&y#z%2F+;", stock: 3}
  # In byte order, wide comes first. In UTF-16, which JavaScript and Java compare, emoji does.
  wide: {name: "\uFF5E", stock: 1}
  emoji: {name: "\U0001F600", stock: 1}
steps:
  - call: place
    with: {key: &key "k/../?#%2F+\\\"", body: {sku: $odd, user: &user "Zoë \"😀\" &+<\\/>"}}
    want: {key: *key, order: {sku: $odd, user: *user}}
    as: placed
  - {call: get_outcome, with: {sku: $odd, key: *key}, want: {value: {order: {id: $placed.order.id}}}}
  - {call: list_orders, with: {sku: $odd, user: *user}, want: {value: [{id: $placed.order.id}]}}
  - {call: availability, with: {sku: $odd}, want: {value: {sku: $odd}}}
  - {call: get_sku, client: ops, with: {sku: $odd}, want: {value: {sku: $odd}}}
  - call: abandon_key
    with: {key: *key, body: {sku: $odd, user: *user}, sku: $odd}
    want: {outcome: refused, order: {state: cancelled}}

  - call: place
    with: {body: {user: ada, lines: [{sku: $emoji}, {sku: $wide}]}}
    faults: [drop-response, overloaded-1h]
    want: {outcome: unknown}
    as: lost
  - call: abandon
    with: {call: $lost.id}
    want: {outcome: refused, order: {state: cancelled}}
ledger:
  odd: {available: 3}
  wide: {available: 1}
  emoji: {available: 1}
