about: A request that certainly had no effect is reported so, and never as unknown.
skus:
  lamp: {stock: 1}
steps:
  - call: place
    client: intruder
    with: {body: {sku: $lamp, user: ada}}
    want: {outcome: not_executed, code: unauthenticated}
    requests: 1
  # A client may reject this order before it sends anything.
  - call: place
    with: {body: {sku: $lamp, user: ada, qty: -1}}
    want: {outcome: not_executed|error}
  - call: place
    client: offline
    with: {body: {sku: $lamp, user: ada}, timeout_ms: 1000}
    want: {outcome: not_executed}
  # Retry-After ends long after the deadline, so waiting cannot help.
  - call: place
    with: {body: {sku: $lamp, user: ada}}
    faults: [overloaded-1h]
    want: {outcome: not_executed, code: overloaded}
    requests: 1
ledger:
  lamp: {available: 1}
