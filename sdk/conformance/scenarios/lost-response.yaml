about: After an attempt without a response from Holdfast, a marked retry with the same key gets the order.
runs:
  dropped-request: {fault: drop-request}
  dropped-response: {fault: drop-response}
  truncated-body: {fault: truncate}
  status-504: {fault: outcome-unknown}
  page-before-execution: {fault: html-502}
  page-with-200: {fault: html-200-executed}
  page-with-403: {fault: html-403-executed}
  page-with-503: {fault: html-503-executed}
  other-json-with-200: {fault: json-200-executed}
  other-json-with-503: {fault: json-503-executed}
skus:
  lamp: {stock: 2}
steps:
  - call: place
    with: {body: {sku: $lamp, user: ada}}
    faults: [$fault]
    resolve: true
    want: {outcome: accepted, replayed: $sent.1.replayed, order: {state: held}}
    sent: [{marked: false}, {marked: true}]
ledger:
  lamp: {held: 1}
