about: A call that is cancelled after it was sent is unknown, and returns its generated key.
needs: cancellation
skus:
  lamp: {stock: 1}
steps:
  - call: place
    with: {body: {sku: $lamp, user: ada}}
    faults: [hang]
    background: true
    as: running
  - call: interrupt
    with: {call: $running.id}
  - await: running
    want: {outcome: unknown, key: "*"}
    as: lost
  - call: abandon
    with: {call: $lost.id}
    want: {outcome: refused, code: invalid_state, key: $lost.key, order: {state: cancelled}}
ledger:
  lamp: {available: 1}
