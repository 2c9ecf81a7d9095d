about: After a lost response, an error that did not look at the key must not end the doubt.
runs:
  status-503: {fault: overloaded}
  status-429: {fault: rate-limited}
  status-401: {fault: unauthenticated}
  status-400: {fault: malformed}
  redirect: {fault: redirect}
  page: {fault: html-403-executed}
skus:
  lamp: {stock: 2}
steps:
  # The client may keep retrying, or report the outcome as unknown.
  - call: place
    with: {body: {sku: $lamp, user: ada}}
    faults: [drop-response, $fault]
    resolve: true
    want: {outcome: accepted}
ledger:
  lamp: {held: 1}
