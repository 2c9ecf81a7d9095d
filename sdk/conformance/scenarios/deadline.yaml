about: A call whose deadline passes after it was sent is unknown, and returns its generated key.
skus:
  lamp: {stock: 2}
steps:
  - call: place
    with: {body: {sku: $lamp, user: ada}, timeout_ms: 500}
    then: hang
    want: {outcome: unknown, key: "*"}
    as: lost
  - call: resolve
    with: {call: $lost.id}
    want: {outcome: accepted, key: $lost.key}
ledger:
  lamp: {held: 1}
