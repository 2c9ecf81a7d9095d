about: A node accepts the client's identity token for its user and its SKU, and for no other SKU.
skus:
  boots: {stock: 5, queue: true, limit_per_user: 1}
  skis: {stock: 5, queue: true, limit_per_user: 1}
steps:
  - call: identity_token
    with: {secret: $identity_file, user: "${prefix}Zoë", sku: $boots}
    as: token
  - browser: {sku: $skis, token: $token.value}
    want: {status: 401, body: {code: identity_invalid}}
  - browser: {sku: $boots, token: $token.value}
    want: {status: 201}
    as: joined
  - call: queue_position
    with: {sku: $boots, ticket: $joined.body.ticket}
    repeat: true
    want: {value: {state: active}}
  # The ticket is valid only for the user of the token.
  - call: place
    with: {body: {sku: $boots, user: "${prefix}Zoë", ticket: $joined.body.ticket}}
  - call: join_queue
    with: {sku: $boots, user: bob}
    want: {value: {sku: $boots, ticket: "*"}}
ledger:
  boots: {held: 1}
