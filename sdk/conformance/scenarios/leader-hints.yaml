about: The client sends a SKU's orders to the node that the latest response has named.
skus:
  lamp: {stock: 5}
steps:
  - call: place
    with: &order {body: {sku: $lamp, user: ada}}
    faults: [hint-node-3]
  - call: place
    with: *order
    faults: [hint-node-2]
    sent: [{node: 3}]
  - call: place
    with: *order
    sent: [{node: 2}]
ledger:
  lamp: {held: 3}
