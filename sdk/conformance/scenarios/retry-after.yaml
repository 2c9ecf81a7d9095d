about: The client waits for the whole Retry-After. The proxy reports a retry that comes sooner.
runs:
  status-503: {fault: overloaded-2s, outcome: accepted}
  # A user who is rate limited may also get the error at once.
  status-429: {fault: rate-limited, outcome: accepted|refused|not_executed}
skus:
  lamp: {stock: 2}
steps:
  - call: place
    with: {body: {sku: $lamp, user: ada}}
    faults: [$fault]
    want: {outcome: $outcome}
