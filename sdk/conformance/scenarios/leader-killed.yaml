about: A crowd gets exactly the stock, although the leader is killed while their orders are in flight.
alone: true
skus:
  lamp: {stock: 100}
steps:
  - together:
      - {call: place, times: 20, with: {body: {sku: $lamp, user: "early-${i}"}}}
  - together:
      - call: place
        times: 130
        with: {body: {sku: $lamp, user: "user-${i}"}}
        resolve: true
        want: {outcome: accepted|refused}
    faults: [kill-leader]
ledger:
  lamp: {available: 0, held: 100}
