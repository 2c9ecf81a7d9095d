about: Concurrent orders share requests, and a bad order fails alone.
needs: grouping
skus:
  lamp: {stock: 50}
steps:
  - together:
      - &good {call: place, times: 15, with: {body: {sku: $lamp, user: "user-${i}"}}}
      # These four would make a node reject the whole batch.
      - {call: place, with: {body: {sku: $lamp, user: 7}}, want: &bad {outcome: not_executed|error}}
      - {call: place, with: {body: {sku: $lamp, user: ada, qty: 1.5}}, want: *bad}
      - {call: place, with: {body: {sku: $lamp, user: ada, colour: red}}, want: *bad}
      - {call: place, with: {body: {sku: $lamp, user: ada, any_of: [7]}}, want: *bad}
      - {call: place, with: {body: {sku: $lamp, user: "a\tb"}}, want: *bad}
      - {call: place, with: {key: two words, body: {sku: $lamp, user: ada}}, want: *bad}
      - {call: place, with: {body: {sku: $lamp, user: ada, qty: 2}}, want: {outcome: refused, code: qty_above_max}}
      - {call: place, with: {body: {user: ada, lines: [{sku: $lamp}]}}}
      - *good
    faults: [pass]
    only_groups: true
ledger:
  lamp: {held: 31}
