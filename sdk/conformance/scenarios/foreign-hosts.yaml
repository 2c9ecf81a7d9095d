about: Neither a hint nor a redirect takes a request, and its API key, to a host that is not configured.
skus:
  lamp: {stock: 1}
  shade: {stock: 1}
steps:
  - call: place
    with: &order {body: {sku: $lamp, user: ada}}
    faults: [hint-foreign]
  # This refusal also names the foreign host as a voter.
  - call: place
    with: *order
    faults: [hint-foreign]
    want: {outcome: refused}
  - call: place
    with: *order
    want: {outcome: refused}
  - call: place
    with: {body: {sku: $shade, user: ada}}
    faults: [redirect]
    resolve: true
    want: {outcome: accepted|not_executed}
  - call: availability
    with: {sku: $lamp}
    faults: [redirect]
    want: {outcome: ok|not_executed|unknown}
