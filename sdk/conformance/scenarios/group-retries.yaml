about: >-
  Every order of a lost group is retried with the mark. The mark applies to a whole batch, so the proxy
  reports a batch that mixes retries and first attempts.
needs: grouping
runs:
  dropped-response: {fault: drop-response}
  page: {fault: html-200-executed}
skus:
  lamp: {stock: 50}
steps:
  - together:
      - &first {call: place, times: 15, with: {body: {sku: $lamp, user: "user-${i}"}}, resolve: true}
      - {call: place, times: 5, with: {key: "stored-${i}", retry: true, body: {sku: $lamp, user: "user-${i}"}}, resolve: true}
      - *first
    faults: [$fault]
    only_groups: true
ledger:
  lamp: {held: 35}
