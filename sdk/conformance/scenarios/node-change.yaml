about: The client leaves a node that fails, stays silent or refuses connections.
skus:
  lamp: {stock: 5}
steps:
  - call: place
    with: {body: {sku: $lamp, user: ada}}
    faults: [drop-response]
    sent: [{marked: false}, {marked: true, moved: true}]
  - call: place
    client: impatient
    with: {body: {sku: $lamp, user: bob}}
    faults: [hang]
  - call: place
    client: half-offline
    with: {body: {sku: $lamp, user: eve}}
ledger:
  lamp: {held: 3}
