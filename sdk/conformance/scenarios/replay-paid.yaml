about: A replay of a paid order is accepted as confirmed, and is refused once the order is returned.
skus:
  lamp: {stock: 2}
steps:
  - call: place
    with: &first {key: cart-1, body: {sku: $lamp, user: ada}}
    as: ada
  - call: confirm
    with: {order_id: $ada.order.id, body: {payment_id: pay-1}}
  - call: place
    with: *first
    want: {outcome: accepted, order: {id: $ada.order.id, state: confirmed}}
  - call: return_order
    with: {order_id: $ada.order.id, key: return-1, body: {}}
    want: {value: {state: returned}}
  - call: place
    with: *first
    want: {outcome: refused, code: invalid_state, order: {state: returned}}
  - call: place_batch
    with: {body: {orders: [{key: cart-1, sku: $lamp, user: ada}, {key: cart-2, sku: $lamp, user: bob}]}}
    want: {value: [{order: {state: returned}}, {order: {user: bob, state: held}}]}
ledger:
  lamp: {available: 1, held: 1}
