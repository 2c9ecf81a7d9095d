about: After an open circuit breaker, the client tries each other node once, and does not wait.
skus:
  lamp: {stock: 5}
steps:
  - call: place
    with: {body: {sku: $lamp, user: ada}}
    faults: [breaker-open, breaker-open, breaker-open]
    want: {outcome: not_executed, code: no_leader}
    requests: 3
  - call: place
    with: {body: {sku: $lamp, user: bob}}
    faults: [breaker-open, breaker-open]
  - call: place
    with: {body: {sku: $lamp, user: eve}}
    faults: [breaker-open, drop-request, breaker-open]
    want: {outcome: unknown}
    requests: 3
    as: lost
  - call: resolve
    with: {call: $lost.id}
    want: {outcome: accepted, key: $lost.key}
ledger:
  lamp: {held: 2}
