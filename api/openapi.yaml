# The contract of the HTTP API. Nodes serve it as /openapi.json (see openapi.go).
# The tests of this package validate their responses against it and replay its examples.
#
# The SDKs take their types from this file, so it follows the rules in CONTRIBUTING.md: every
# object has a name, alternatives are unions, and a property states its default in words.
openapi: 3.1.0
info:
  title: Holdfast
  summary: Sells limited stock without overselling.
  version: unknown
  license: {name: Apache License 2.0, identifier: Apache-2.0}
  description: |
    The public listener serves orders. The admin listener serves SKUs and cluster operations,
    and for staff also listOrders, getOrder, updateOrder, cancelOrder, returnOrder, listRefunds
    and markRefunded.
    The waiting-room listener serves queues and availability to browsers, without API keys.
    See docs/reference/api.md in the repository for a guide.

    2xx means executed and durable. 307, 4xx and 503 mean not executed. After 500, 504 or a lost
    response the outcome is unknown: retry with the same idempotency key.

    Requests must not have unknown or duplicate fields. Integers have no fraction or exponent.
    `x-max-bytes` limits the UTF-8 length of a string.

    Later releases may add fields to responses, values to their enums, and event types. A client
    must not reject them. It ignores unknown fields and events, and handles an unknown problem code
    by its `status` and `retryable`.

    Errors are problems (RFC 9457). `x-problem-codes` lists the codes specific to an operation.
    These codes also apply:

    - Always: invalid_value, internal.
    - Except for probes: unauthenticated, forbidden.
    - Under /v1/: unknown_field, for a query parameter that the operation does not list.
    - With a path parameter: bad_path.
    - With a body: malformed_json, unknown_field, duplicate_field, missing_field, body_timeout,
      body_too_large, unsupported_media_type, overloaded.
    - With Idempotency-Key: idempotency_key_missing, idempotency_key_invalid.
    - With `x-needs-leader`: overloaded, no_leader, draining, deadline_exceeded, outcome_unknown.
    - With a shadow key: overloaded, and degraded for commands. deleteSku is exempt.

    Every response has Cache-Control. It is no-store, except for availability and this document.

    A command with If-Match, If-None-Match or If-Unmodified-Since gets invalid_value, unless the
    operation lists that header.

    Malformed HTTP is rejected in plain text.
servers:
  - {url: /, description: The listener that served this document.}
security:
  - {} # removed if the node has API keys
  - apiKey: []

paths:
  /v1/orders:
    servers: &public
      - url: '{scheme}://{host}:{port}'
        description: The public listener.
        variables:
          scheme: {enum: [http, https], default: http}
          host: {default: 127.0.0.1}
          port: {default: '8080'}
    parameters: &common
      - $ref: '#/components/parameters/Request-Timeout-Ms'
      - $ref: '#/components/parameters/X-Request-Id'
      - $ref: '#/components/parameters/traceparent'
    post:
      operationId: placeOrder
      summary: Place an order or a cart
      tags: [orders]
      parameters:
        - $ref: '#/components/parameters/Idempotency-Key'
        - $ref: '#/components/parameters/Idempotency-Retry'
        - $ref: '#/components/parameters/Order-Priority'
        - $ref: '#/components/parameters/Holdfast-Recovery'
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/PlaceOrder'}
            example: {sku: sneaker, user: ann, qty: 2, client_ref: 'basket 7'}
      responses:
        '201':
          description: The new order, or the original response if the key is known.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
            Holdfast-Shadow: {$ref: '#/components/headers/Holdfast-Shadow'}
            Holdfast-Shard: {$ref: '#/components/headers/Holdfast-Shard'}
            Holdfast-Leader: {$ref: '#/components/headers/Holdfast-Leader'}
            Location: {$ref: '#/components/headers/Location'}
            Server-Timing: {$ref: '#/components/headers/Server-Timing'}
            Idempotent-Replayed: {$ref: '#/components/headers/Idempotent-Replayed'}
            Holdfast-Order-State: {$ref: '#/components/headers/Holdfast-Order-State'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Order'}
              example:
                {id: 'hmmk7m2q111', sku: sneaker, user: ann, qty: 2, state: held, mode: hold,
                 client_ref: 'basket 7', expires_at: '2026-11-11T12:02:00.000Z',
                 created_at: '2026-11-11T12:00:00.000Z', updated_at: '2026-11-11T12:00:00.000Z',
                 as_of_index: 4,
                 revision: 1, lines: [{sku: sneaker, kind: goods, qty: 2}]}
        default: {$ref: '#/components/responses/Problem'}
      x-needs-leader: true
      x-problem-codes:
        [sku_not_found, idempotency_key_reused, fenced, frozen, not_started, ended, qty_above_max,
         hold_above_max, limit_exceeded, sold_out, sold_out_pending, insufficient_stock, degraded,
         diverted, ticket_required, ticket_not_active, ticket_used, too_many_unpaid, rate_limited,
         entries_waiting, wave_sold_out, variant_not_found, price_changed]
    get:
      operationId: listOrders
      summary: Find orders
      description: |
        Lists the orders that match all given filters exactly. A key of the role order sees only the
        orders of its name. The work of a page is bounded, so it may be short or empty. Continue with
        the same filters until next_cursor is absent. A search with user uses an index. Other searches
        scan, and are slowed down during a sale. With only sku and user, the SKU must exist.
      tags: [orders]
      parameters:
        - {name: user, in: query, schema: {$ref: '#/components/schemas/Name'}}
        - {name: sku, in: query, description: The SKU of any line., schema: {$ref: '#/components/schemas/SkuName'}}
        - {name: state, in: query, schema: {$ref: '#/components/schemas/OrderState'}}
        - name: payment_id
          in: query
          description: The payment that bought the order, or the payment of one of its refunds.
          schema: {$ref: '#/components/schemas/Name'}
        - {name: client_ref, in: query, schema: {$ref: '#/components/schemas/Name'}}
        - name: id
          in: query
          description: Finds one order, also after it has left memory. It excludes the other filters.
          schema: {$ref: '#/components/schemas/OrderIdInput'}
        - name: source
          in: query
          description: >-
            By default, the search reads memory. If it finds nothing there for an id, or for a payment_id
            or client_ref without a user, it continues in the database.
          schema: {$ref: '#/components/schemas/OrderSource'}
        - $ref: '#/components/parameters/limit'
        - $ref: '#/components/parameters/cursor'
      responses:
        '200':
          description: One page.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
            Holdfast-Shadow: {$ref: '#/components/headers/Holdfast-Shadow'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/OrderPage'}
        default: {$ref: '#/components/responses/Problem'}
      x-needs-leader: true
      x-problem-codes: [sku_not_found]

  /v1/orders:batch:
    servers: *public
    parameters: *common
    post:
      operationId: placeBatch
      summary: Place, pay, confirm, cancel, change or return many orders
      tags: [orders]
      parameters:
        - $ref: '#/components/parameters/Idempotency-Retry'
        - $ref: '#/components/parameters/Order-Priority'
        - $ref: '#/components/parameters/Holdfast-Recovery'
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/PlaceBatch'}
            example:
              orders:
                - {key: cart-8, sku: sneaker, user: bob}
                - {key: cart-9, sku: sneaker, user: eve, qty: 3}
      responses:
        '200':
          description: >-
            One result per item, in request order. Items are independent, run in any order, and
            succeed or fail like their single operations.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
            Holdfast-Shadow: {$ref: '#/components/headers/Holdfast-Shadow'}
            Holdfast-Shard: {$ref: '#/components/headers/Holdfast-Shard'}
            Holdfast-Leader: {$ref: '#/components/headers/Holdfast-Leader'}
            Holdfast-Voters: {$ref: '#/components/headers/Holdfast-Voters'}
            Holdfast-Partitions: {$ref: '#/components/headers/Holdfast-Partitions'}
            Server-Timing: {$ref: '#/components/headers/Server-Timing'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/BatchResults'}
              example:
                results:
                  - status: 201
                    order:
                      {id: 'hmmk7m2q112', sku: sneaker, user: bob, qty: 1, state: held, mode: hold,
                       expires_at: '2026-11-11T12:02:00.000Z', as_of_index: 8,
                       created_at: '2026-11-11T12:00:00.000Z',
                       updated_at: '2026-11-11T12:00:00.000Z',
                       revision: 1, lines: [{sku: sneaker, kind: goods, qty: 1}]}
                  - status: 422
                    problem:
                      {type: 'urn:holdfast:problem:qty_above_max', code: qty_above_max, status: 422,
                       title: 'Quantity above the maximum', retryable: false, max_qty: 2,
                       detail: "The quantity exceeds the SKU's setting max_qty. Order fewer units, or raise the setting.",
                       request_id: '01a200df-81e4-74f8-bd9f-114a0df800e2'}
        default: {$ref: '#/components/responses/Problem'}
      x-problem-codes: [batch_too_large, draining]

  /v1/orders/{id}:
    servers: *public
    parameters: *common
    get:
      operationId: getOrder
      summary: Get an order
      tags: [orders]
      parameters:
        - $ref: '#/components/parameters/id'
      responses:
        '200':
          description: The current state of the order.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
            Holdfast-Shadow: {$ref: '#/components/headers/Holdfast-Shadow'}
            Holdfast-Shard: {$ref: '#/components/headers/Holdfast-Shard'}
            Holdfast-Leader: {$ref: '#/components/headers/Holdfast-Leader'}
            Server-Timing: {$ref: '#/components/headers/Server-Timing'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Order'}
              example:
                {id: 'hmmk7m2q111', sku: sneaker, user: ann, qty: 2, state: held, mode: hold,
                 client_ref: 'basket 7', expires_at: '2026-11-11T12:02:00.000Z',
                 created_at: '2026-11-11T12:00:00.000Z', updated_at: '2026-11-11T12:00:00.000Z',
                 as_of_index: 4,
                 revision: 1, lines: [{sku: sneaker, kind: goods, qty: 2}]}
        default: {$ref: '#/components/responses/Problem'}
      x-needs-leader: true
      x-problem-codes: [order_not_found]
    patch:
      operationId: updateOrder
      summary: Change the lines or extend the deadline of an unpaid order
      tags: [orders]
      parameters:
        - $ref: '#/components/parameters/id'
        - $ref: '#/components/parameters/Idempotency-Retry'
        - $ref: '#/components/parameters/Order-Priority'
        - $ref: '#/components/parameters/Holdfast-Recovery'
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/UpdateOrder'}
            example: {qty: 1}
      responses:
        '200':
          description: The order after the change.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
            Holdfast-Shadow: {$ref: '#/components/headers/Holdfast-Shadow'}
            Holdfast-Shard: {$ref: '#/components/headers/Holdfast-Shard'}
            Holdfast-Leader: {$ref: '#/components/headers/Holdfast-Leader'}
            Server-Timing: {$ref: '#/components/headers/Server-Timing'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Order'}
              example:
                {id: 'hmmk7m2q114', sku: sneaker, user: joe, qty: 1, state: held, mode: hold,
                 expires_at: '2026-11-11T12:02:00.000Z', created_at: '2026-11-11T12:00:00.000Z',
                 updated_at: '2026-11-11T12:00:00.000Z', as_of_index: 24,
                 revision: 2, lines: [{sku: sneaker, kind: goods, qty: 1}]}
        default: {$ref: '#/components/responses/Problem'}
      x-needs-leader: true
      x-problem-codes:
        [order_not_found, invalid_state, revision_mismatch, missing_field, sku_not_found, frozen,
         not_started, ended, qty_above_max, hold_above_max, limit_exceeded, sold_out,
         sold_out_pending, insufficient_stock, degraded, ticket_required, ticket_not_active,
         ticket_used, too_many_unpaid, rate_limited, entries_waiting, variant_not_found,
         price_changed]

  /v1/orders/{id}/confirm:
    servers: *public
    parameters: *common
    post:
      operationId: confirmOrder
      summary: Record the payment of an order
      tags: [orders]
      parameters:
        - $ref: '#/components/parameters/id'
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/ConfirmOrder'}
            example: {payment_id: pay-1}
      responses:
        '200':
          description: The confirmed order.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
            Holdfast-Shadow: {$ref: '#/components/headers/Holdfast-Shadow'}
            Holdfast-Shard: {$ref: '#/components/headers/Holdfast-Shard'}
            Holdfast-Leader: {$ref: '#/components/headers/Holdfast-Leader'}
            Server-Timing: {$ref: '#/components/headers/Server-Timing'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Order'}
              example:
                {id: 'hmmk7m2q111', sku: sneaker, user: ann, qty: 2, state: confirmed, mode: hold,
                 client_ref: 'basket 7', payment_id: pay-1, expires_at: '2026-11-11T12:02:00.000Z',
                 created_at: '2026-11-11T12:00:00.000Z', updated_at: '2026-11-11T12:00:00.000Z',
                 as_of_index: 6,
                 revision: 1, lines: [{sku: sneaker, kind: goods, qty: 2}]}
        default: {$ref: '#/components/responses/Problem'}
      x-needs-leader: true
      x-problem-codes:
        [order_not_found, frozen, order_expired, invalid_state, duplicate_payment, sold_out,
         insufficient_stock, payment_refused, too_many_refunds, revision_mismatch, underpaid]

  /v1/orders/{id}/payments:
    servers: *public
    parameters: *common
    post:
      operationId: reportPayment
      summary: Report a payment, which buys the order or is due for a refund
      tags: [orders]
      parameters:
        - $ref: '#/components/parameters/id'
        - $ref: '#/components/parameters/Holdfast-Recovery'
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/ConfirmOrder'}
            example: {payment_id: pay-2}
      responses:
        '200':
          description: The final decision about the payment.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
            Holdfast-Shadow: {$ref: '#/components/headers/Holdfast-Shadow'}
            Holdfast-Shard: {$ref: '#/components/headers/Holdfast-Shard'}
            Holdfast-Leader: {$ref: '#/components/headers/Holdfast-Leader'}
            Server-Timing: {$ref: '#/components/headers/Server-Timing'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Payment'}
              example:
                {result: refund_due, reason: cancelled, payment_id: pay-2,
                 order: {id: 'hmmk7m2q112', sku: sneaker, user: bob, qty: 1, state: cancelled,
                         mode: hold, expires_at: '2026-11-11T12:02:00.000Z', as_of_index: 10,
                         created_at: '2026-11-11T12:00:00.000Z',
                         updated_at: '2026-11-11T12:00:00.000Z',
                         revision: 1, lines: [{sku: sneaker, kind: goods, qty: 1}]}}
        default: {$ref: '#/components/responses/Problem'}
      x-needs-leader: true
      x-problem-codes: [order_not_found, frozen, too_many_refunds]

  /v1/orders/{id}/refunds:
    servers: *public
    parameters: *common
    post:
      operationId: markRefunded
      summary: Record that a payment was paid back, so that it cannot buy the order
      tags: [orders]
      parameters:
        - $ref: '#/components/parameters/id'
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/MarkRefunded'}
            example: {payment_id: pay-2}
      responses:
        '200':
          description: The refund, also if it was already marked.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
            Holdfast-Shadow: {$ref: '#/components/headers/Holdfast-Shadow'}
            Holdfast-Shard: {$ref: '#/components/headers/Holdfast-Shard'}
            Holdfast-Leader: {$ref: '#/components/headers/Holdfast-Leader'}
            Server-Timing: {$ref: '#/components/headers/Server-Timing'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Refund'}
              example:
                {payment_id: pay-2, reason: cancelled, refunded_at: '2026-11-11T12:00:00.000Z'}
        default: {$ref: '#/components/responses/Problem'}
      x-needs-leader: true
      x-problem-codes: [order_not_found, payment_bought_order, too_many_refunds, frozen]

  /v1/orders/{id}/cancel:
    servers: *public
    parameters: *common
    post:
      operationId: cancelOrder
      summary: Cancel an unpaid order or an entry
      tags: [orders]
      parameters:
        - $ref: '#/components/parameters/id'
      requestBody:
        content:
          application/json:
            schema: {$ref: '#/components/schemas/CancelOrder'}
            example: {reason: 'cart abandoned'}
      responses:
        '200':
          description: The cancelled order.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
            Holdfast-Shadow: {$ref: '#/components/headers/Holdfast-Shadow'}
            Holdfast-Shard: {$ref: '#/components/headers/Holdfast-Shard'}
            Holdfast-Leader: {$ref: '#/components/headers/Holdfast-Leader'}
            Server-Timing: {$ref: '#/components/headers/Server-Timing'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Order'}
              example:
                {id: 'hmmk7m2q112', sku: sneaker, user: bob, qty: 1, state: cancelled, mode: hold,
                 expires_at: '2026-11-11T12:02:00.000Z', created_at: '2026-11-11T12:00:00.000Z',
                 updated_at: '2026-11-11T12:00:00.000Z', as_of_index: 10,
                 revision: 1, lines: [{sku: sneaker, kind: goods, qty: 1}]}
        default: {$ref: '#/components/responses/Problem'}
      x-needs-leader: true
      x-problem-codes: [order_not_found, invalid_state, frozen]

  /v1/orders/{id}/return:
    servers: *public
    parameters: *common
    post:
      operationId: returnOrder
      summary: Return units of a confirmed order
      tags: [orders]
      parameters:
        - $ref: '#/components/parameters/id'
        - $ref: '#/components/parameters/Idempotency-Key'
        - $ref: '#/components/parameters/Idempotency-Retry'
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/ReturnOrder'}
            example: {qty: 1}
      responses:
        '200':
          description: The order after the return.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
            Holdfast-Shadow: {$ref: '#/components/headers/Holdfast-Shadow'}
            Holdfast-Shard: {$ref: '#/components/headers/Holdfast-Shard'}
            Holdfast-Leader: {$ref: '#/components/headers/Holdfast-Leader'}
            Server-Timing: {$ref: '#/components/headers/Server-Timing'}
            Idempotent-Replayed: {$ref: '#/components/headers/Idempotent-Replayed'}
            Holdfast-Order-State: {$ref: '#/components/headers/Holdfast-Order-State'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Order'}
              example:
                {id: 'hmmk7m2q111', sku: sneaker, user: ann, qty: 2, state: confirmed, mode: hold,
                 client_ref: 'basket 7', payment_id: pay-1, expires_at: '2026-11-11T12:02:00.000Z',
                 returned_qty: 1, created_at: '2026-11-11T12:00:00.000Z',
                 updated_at: '2026-11-11T12:00:00.000Z', as_of_index: 7,
                 revision: 1, lines: [{sku: sneaker, kind: goods, qty: 2, returned_qty: 1}]}
        default: {$ref: '#/components/responses/Problem'}
      x-needs-leader: true
      x-problem-codes: [order_not_found, invalid_state, idempotency_key_reused, frozen, missing_field]

  /v1/skus/{sku}/outcomes/{key}:
    servers: *public
    parameters: *common
    get:
      operationId: getOutcome
      summary: Look up an idempotency key
      tags: [orders]
      parameters:
        - $ref: '#/components/parameters/sku'
        - $ref: '#/components/parameters/key'
      responses:
        '200':
          description: The recorded outcome.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
            Holdfast-Shadow: {$ref: '#/components/headers/Holdfast-Shadow'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Outcome'}
              example:
                {outcome: accepted, current_state: held,
                 order: {id: 'hmmk7m2q111', sku: sneaker, user: ann, qty: 2,
                 state: held, mode: hold, client_ref: 'basket 7',
                 expires_at: '2026-11-11T12:02:00.000Z', created_at: '2026-11-11T12:00:00.000Z',
                 updated_at: '2026-11-11T12:00:00.000Z', as_of_index: 4,
                         revision: 1, lines: [{sku: sneaker, kind: goods, qty: 2}]}}
        default: {$ref: '#/components/responses/Problem'}
      x-needs-leader: true
      x-problem-codes: [sku_not_found, outcome_not_seen, idempotency_key_invalid]

  /v1/skus/{sku}/outcomes/{key}/fence:
    servers: *public
    parameters: *common
    post:
      operationId: fenceKey
      summary: Block future orders with an idempotency key
      tags: [orders]
      parameters:
        - $ref: '#/components/parameters/sku'
        - $ref: '#/components/parameters/key'
      requestBody: {$ref: '#/components/requestBodies/Empty'}
      responses:
        '200':
          description: The key is fenced, unless its order was accepted first.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
            Holdfast-Shadow: {$ref: '#/components/headers/Holdfast-Shadow'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Outcome'}
              example: {outcome: fenced}
        default: {$ref: '#/components/responses/Problem'}
      x-needs-leader: true
      x-problem-codes: [sku_not_found, idempotency_key_invalid, frozen]

  /v1/skus/{sku}/availability:
    servers: *public
    parameters: *common
    get:
      operationId: getAvailability
      summary: Get the available stock
      description: |
        The waiting-room listener serves SKUs with the setting `public` to any origin, without an
        API key. Its response is `x-waiting-room-response`. Other SKUs get sku_not_found there, like
        unknown names. A node without a replica of the SKU can also return overloaded.
      x-waiting-room-response: {$ref: '#/components/schemas/PublicAvailability'}
      tags: [orders]
      parameters:
        - $ref: '#/components/parameters/sku'
        - $ref: '#/components/parameters/If-None-Match'
      responses:
        '200':
          description: The counters. They may be slightly stale.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
            Holdfast-Shadow: {$ref: '#/components/headers/Holdfast-Shadow'}
            ETag: {$ref: '#/components/headers/ETag'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Availability'}
              example:
                {sku: sneaker, state: open, available: 1, held: 2, sold: 0, entries: 0,
                 as_of_index: 4, server_time: '2026-11-11T12:00:00.000Z'}
        '304': {$ref: '#/components/responses/NotModified'}
        default: {$ref: '#/components/responses/Problem'}
      x-problem-codes: [sku_not_found, no_leader]

  /v1/skus/{sku}/availability/variants:
    servers: *public
    parameters: *common
    get:
      operationId: getVariantAvailability
      summary: Get the available stock of all variants of a SKU
      description: |
        For a size picker or a seat map. A node builds the response at most every 250 ms. The
        waiting-room listener serves it for SKUs with the setting `public`, as for getAvailability.
        The list is empty for a SKU with the setting `codes`, whose variants are secret.
      tags: [orders]
      parameters:
        - $ref: '#/components/parameters/sku'
        - $ref: '#/components/parameters/If-None-Match'
      responses:
        '200':
          description: The available units. They may be slightly stale.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
            Holdfast-Shadow: {$ref: '#/components/headers/Holdfast-Shadow'}
            ETag: {$ref: '#/components/headers/ETag'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/VariantAvailability'}
              example: {variants: {'41': 3, '42': 0}}
        '304': {$ref: '#/components/responses/NotModified'}
        default: {$ref: '#/components/responses/Problem'}
      x-problem-codes: [sku_not_found, no_leader, overloaded]

  /v1/availability:batch:
    servers: *public
    parameters: *common
    post:
      operationId: getAvailabilities
      summary: Get the available stock of many SKUs
      tags: [orders]
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/SkuNames'}
            example: {skus: [sneaker, sandal]}
      responses:
        '200':
          description: One result per name, in request order. Items fail like getAvailability.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
            Holdfast-Shadow: {$ref: '#/components/headers/Holdfast-Shadow'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/AvailabilityResults'}
        default: {$ref: '#/components/responses/Problem'}
      x-problem-codes: [batch_too_large]

  /v1/quotes:
    servers: *public
    parameters: *common
    post:
      operationId: createQuote
      summary: Apply the promotions to a cart
      description: |
        A quote reserves nothing and is not stored, so it is safe to repeat. Any node responds, from
        its own copy of the promotions. It checks the stock and the user's limits for coupons and
        gifts. The SKUs of the lines need not exist. placeOrder accepts the same body.
      tags: [promotions]
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/QuoteRequest'}
            example: {user: ann, lines: [{sku: sneaker, qty: 2, unit_price: 6000}]}
      responses:
        '200':
          description: The amounts. Send total with the order as expected_total.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
            Holdfast-Shadow: {$ref: '#/components/headers/Holdfast-Shadow'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Quote'}
              example:
                version: 1
                subtotal: 12000
                discount: 1200
                total: 10800
                lines:
                  - {sku: sneaker, kind: goods, qty: 2, unit_price: 6000, amount: 10800,
                     discounts: [{promotion: shoes-10, amount: 1200}]}
                applied: [shoes-10]
                skipped: [{promotion: spend, reason: below_minimum, missing: 9100}]
        default: {$ref: '#/components/responses/Problem'}
      x-problem-codes: [no_leader, deadline_exceeded, degraded, order_not_found]

  /v1/refunds:
    servers: *public
    parameters: *common
    get:
      operationId: listRefunds
      summary: List the refunds that are due
      description: |
        Lists the unpaid refunds of all SKUs, deleted SKUs included. A key sees only the refunds of its
        name, and a read, support or admin key all. A page examines at most 4,096 records, so it may be
        short or empty. Continue until next_cursor is absent.
      tags: [orders]
      parameters:
        - $ref: '#/components/parameters/refundedOrder'
        - $ref: '#/components/parameters/limit'
        - $ref: '#/components/parameters/cursor'
      responses:
        '200':
          description: One page.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
            Holdfast-Shadow: {$ref: '#/components/headers/Holdfast-Shadow'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/RefundPage'}
        default: {$ref: '#/components/responses/Problem'}
      x-needs-leader: true

  /v1/queues/{sku}/tickets:
    servers: *public
    parameters: *common
    post:
      operationId: joinQueue
      summary: Join a SKU's queue
      description: |
        On the waiting-room listener, the body is `x-waiting-room-body`, at most 4 KiB. Only that
        listener returns identity_invalid and challenge_required. It never returns sku_not_found: an
        unknown SKU gets invalid_value, like a SKU without a queue.
      tags: [queues]
      parameters:
        - $ref: '#/components/parameters/sku'
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/JoinAsUser'}
            example: {user: ann}
      x-waiting-room-body: {$ref: '#/components/schemas/JoinWithIdentity'}
      responses:
        '201':
          description: The ticket and its position. Within a cohort, a user gets the same ticket.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
            Holdfast-Shadow: {$ref: '#/components/headers/Holdfast-Shadow'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/PositionWithTicket'}
        default: {$ref: '#/components/responses/Problem'}
      x-problem-codes:
        [sku_not_found, no_leader, draining, degraded, rate_limited, identity_invalid,
         challenge_required]

  /v1/queues/{sku}/position:
    servers: *public
    parameters: *common
    get:
      operationId: getPosition
      summary: Get the position of a ticket
      tags: [queues]
      parameters:
        - $ref: '#/components/parameters/sku'
        - $ref: '#/components/parameters/Queue-Ticket'
      responses:
        '200':
          description: The position. If the queue was turned off, every ticket is active.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
            Holdfast-Shadow: {$ref: '#/components/headers/Holdfast-Shadow'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Position'}
        default: {$ref: '#/components/responses/Problem'}
      x-problem-codes: [sku_not_found, no_leader, overloaded, rate_limited, ticket_required]

  /v1/skus:
    parameters: *common
    get:
      operationId: listSkus
      summary: List SKUs
      tags: [skus]
      parameters:
        - name: prefix
          in: query
          description: >-
            Lists only the names that start with these bytes. Send it with every page. The last
            page may be empty.
          schema: {$ref: '#/components/schemas/SkuPrefix'}
        - name: shortfall
          in: query
          description: >-
            Lists only the SKUs with a shortfall. Send it with every page. A shortfall that ends
            during the call may be listed as 0.
          schema: {type: boolean, default: false}
        - $ref: '#/components/parameters/limit'
        - $ref: '#/components/parameters/cursor'
      responses:
        '200':
          description: One page, sorted by name in byte order.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
            Holdfast-Shadow: {$ref: '#/components/headers/Holdfast-Shadow'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/SkuPage'}
              example:
                {skus: [{sku: sneaker, id: s3e0babb1934968de, stock: 3, available: 3, held: 0, sold: 0, mode: hold,
                 sold_total: 0, returned_total: 0, shortfall: 0, counted_at: '2026-11-11T12:00:00.000Z',
                 max_hold_ms: 120000, late_payment_ms: 0,
                 hold_ttl_ms: 120000, limit_per_user: 2, max_qty: 2, opens_at: null,
                 closes_at: null, frozen: false, hot: false, queue: false, think_ms: 0, captcha: false,
                 max_unpaid: 0, public: false, allocation: first_come, draw_at: null,
                 window_ms: 0, public_source: '', waves: [], delete_after_ms: 0, auto_freeze: {}, codes: false,
                 entries: 0,
                 shard: 1, leader: n1, as_of_index: 2}]}
        default: {$ref: '#/components/responses/Problem'}
      x-problem-codes: [no_leader, deadline_exceeded, degraded]

  /v1/skus:batch:
    parameters: *common
    post:
      operationId: upsertSkus
      summary: Create or update many independent SKUs
      tags: [skus]
      parameters:
        - $ref: '#/components/parameters/Idempotency-Retry'
        - name: dry_run
          in: query
          description: Return the results without changing anything.
          schema: {type: boolean, default: false}
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/UpsertSkus'}
            example:
              skus:
                - {sku: sock-m, stock: 40, max_qty: 5}
                - {sku: sock-l, max_qty: 5}
      responses:
        '200':
          description: One result per item, in request order. Each item is atomic, and fails alone.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
            Holdfast-Shadow: {$ref: '#/components/headers/Holdfast-Shadow'}
            Server-Timing: {$ref: '#/components/headers/Server-Timing'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/SkuResults'}
        default: {$ref: '#/components/responses/Problem'}
      x-problem-codes: [batch_too_large, draining]

  /v1/skus/{sku}:
    parameters: *common
    put:
      operationId: createSku
      summary: Create a SKU, or return it if it exists with the same settings
      tags: [skus]
      parameters:
        - $ref: '#/components/parameters/sku'
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/CreateSku'}
            example: {stock: 3, hold_ttl_ms: 120000, limit_per_user: 2, max_qty: 2}
      responses:
        '200': {$ref: '#/components/responses/Sku'}
        '201':
          description: The new SKU.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
            Holdfast-Shadow: {$ref: '#/components/headers/Holdfast-Shadow'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Sku'}
              example:
                {sku: sneaker, id: s3e0babb1934968de, stock: 3, available: 3, held: 0, sold: 0, mode: hold,
                 sold_total: 0, returned_total: 0, shortfall: 0, counted_at: '2026-11-11T12:00:00.000Z',
                 max_hold_ms: 120000, late_payment_ms: 0,
                 hold_ttl_ms: 120000, limit_per_user: 2, max_qty: 2, opens_at: null,
                 closes_at: null, frozen: false, hot: false, queue: false, think_ms: 0, captcha: false,
                 max_unpaid: 0, public: false, allocation: first_come, draw_at: null,
                 window_ms: 0, public_source: '', waves: [], delete_after_ms: 0, auto_freeze: {}, codes: false,
                 entries: 0,
                 shard: 1, leader: n1, as_of_index: 2}
        default: {$ref: '#/components/responses/Problem'}
      x-needs-leader: true
      x-problem-codes: [sku_exists, missing_field]
    patch:
      operationId: updateSku
      summary: Change the settings for future orders
      tags: [skus]
      parameters:
        - $ref: '#/components/parameters/sku'
        - $ref: '#/components/parameters/if_id'
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/UpdateSku'}
            example: {max_qty: 1}
      responses:
        '200': {$ref: '#/components/responses/Sku'}
        default: {$ref: '#/components/responses/Problem'}
      x-needs-leader: true
      x-problem-codes: [sku_not_found, sku_replaced, settings_changed, frozen]
    delete:
      operationId: deleteSku
      summary: Delete a SKU that is not in use, and free its name
      description: >-
        The call needs if_id if the name may have belonged to an earlier SKU, so it is safe to repeat.
        The reason of sku_in_use is unpaid_orders or selling.
      tags: [skus]
      parameters:
        - $ref: '#/components/parameters/sku'
        - $ref: '#/components/parameters/if_id'
        - name: purge
          in: query
          description: Forget the SKU's orders without waiting for retries and payments.
          schema: {type: boolean, default: false}
      requestBody: {$ref: '#/components/requestBodies/WithReason'}
      responses:
        '200':
          description: The SKU is deleted.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
            Holdfast-Shadow: {$ref: '#/components/headers/Holdfast-Shadow'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/DeletedSku'}
              example: {sku: mistake, id: sf835b7da1e9559d5, deleted_at: '2026-11-11T12:02:00.000Z'}
        default: {$ref: '#/components/responses/Problem'}
      x-needs-leader: true
      x-problem-codes: [sku_not_found, sku_replaced, sku_id_required, sku_in_use, frozen]
    get:
      operationId: getSku
      summary: Get a SKU
      tags: [skus]
      parameters:
        - $ref: '#/components/parameters/sku'
      responses:
        '200': {$ref: '#/components/responses/Sku'}
        default: {$ref: '#/components/responses/Problem'}
      x-needs-leader: true
      x-problem-codes: [sku_not_found]

  /v1/skus/{sku}/variants:
    parameters: *common
    post:
      operationId: addVariants
      summary: Add variants to a SKU that was created with variants
      description: An existing variant keeps its stock, so the call is safe to repeat.
      tags: [skus]
      parameters:
        - $ref: '#/components/parameters/sku'
        - $ref: '#/components/parameters/if_id'
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/AddVariants'}
            example: {variants: [{variant: '43', stock: 20, group: large}]}
      responses:
        '200': {$ref: '#/components/responses/Sku'}
        default: {$ref: '#/components/responses/Problem'}
      x-needs-leader: true
      x-problem-codes: [sku_not_found, sku_replaced, frozen]
    get:
      operationId: listVariants
      summary: List the variants of a SKU with their counters
      tags: [skus]
      parameters:
        - $ref: '#/components/parameters/sku'
        - $ref: '#/components/parameters/limit'
        - $ref: '#/components/parameters/cursor'
      responses:
        '200':
          description: One page, in the order of creation.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
            Holdfast-Shadow: {$ref: '#/components/headers/Holdfast-Shadow'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/VariantPage'}
        default: {$ref: '#/components/responses/Problem'}
      x-needs-leader: true
      x-problem-codes: [sku_not_found]

  /v1/skus/{sku}/adjustments:
    parameters: *common
    post:
      operationId: adjustSku
      summary: Add or remove stock
      tags: [skus]
      parameters:
        - $ref: '#/components/parameters/sku'
        - $ref: '#/components/parameters/if_id'
        - $ref: '#/components/parameters/Idempotency-Key'
        - $ref: '#/components/parameters/Idempotency-Retry'
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/AdjustSku'}
            example: {delta: 5, reason: 'new delivery'}
      responses:
        '200':
          description: The SKU after the adjustment.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
            Holdfast-Shadow: {$ref: '#/components/headers/Holdfast-Shadow'}
            Idempotent-Replayed: {$ref: '#/components/headers/Idempotent-Replayed'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Sku'}
              example:
                {sku: sneaker, id: s3e0babb1934968de, stock: 8, available: 7, held: 0, sold: 1, mode: hold,
                 sold_total: 2, returned_total: 1, shortfall: 0, counted_at: '2026-11-11T12:00:00.000Z',
                 max_hold_ms: 120000, late_payment_ms: 0,
                 hold_ttl_ms: 120000, limit_per_user: 2, max_qty: 1, opens_at: null,
                 closes_at: null, frozen: false, hot: false, queue: false, think_ms: 0, captcha: false,
                 max_unpaid: 0, public: false, allocation: first_come, draw_at: null,
                 window_ms: 0, public_source: '', waves: [], delete_after_ms: 0, auto_freeze: {}, codes: false,
                 entries: 0,
                 shard: 1, leader: n1, as_of_index: 13}
        default: {$ref: '#/components/responses/Problem'}
      x-needs-leader: true
      x-problem-codes: [sku_not_found, sku_replaced, idempotency_key_reused, insufficient_stock, frozen, variant_not_found]

  /v1/skus/{sku}/counts:
    parameters: *common
    post:
      operationId: countSku
      summary: Set the stock from an absolute count
      description: >
        available becomes on_hand - (sold_total - sold_seen) + (returned_total - returned_seen) - held.
        A negative result becomes the shortfall. The later count wins, and a repetition of
        the last count changes nothing.
      tags: [skus]
      parameters:
        - $ref: '#/components/parameters/sku'
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/CountSku'}
            example: {on_hand: 80, sold_seen: 1, counted_at: '2026-11-11T12:00:30Z'}
      responses:
        '200': {$ref: '#/components/responses/Sku'}
        default: {$ref: '#/components/responses/Problem'}
      x-needs-leader: true
      x-problem-codes: [sku_not_found, stale_count, frozen, variant_not_found]

  /v1/skus/{sku}/shortfall:
    parameters: *common
    get:
      operationId: getShortfall
      summary: Get the shortfall of a low count, and the held orders that cover it
      tags: [skus]
      parameters:
        - $ref: '#/components/parameters/sku'
        - name: variant
          in: query
          description: Required if the SKU has variants.
          schema: {$ref: '#/components/schemas/VariantName'}
      responses:
        '200':
          description: The shortfall.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
            Holdfast-Shadow: {$ref: '#/components/headers/Holdfast-Shadow'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Shortfall'}
              example: {shortfall: 0, orders: []}
        default: {$ref: '#/components/responses/Problem'}
      x-needs-leader: true
      x-problem-codes: [sku_not_found, variant_not_found, missing_field]

  /v1/skus/{sku}/freeze:
    parameters: *common
    post:
      operationId: freezeSku
      summary: Pause the sale of a SKU
      tags: [skus]
      parameters:
        - $ref: '#/components/parameters/sku'
        - $ref: '#/components/parameters/Holdfast-Recovery'
        - $ref: '#/components/parameters/if_id'
      requestBody: {$ref: '#/components/requestBodies/WithReason'}
      responses:
        '200': {$ref: '#/components/responses/Sku'}
        default: {$ref: '#/components/responses/Problem'}
      x-needs-leader: true
      x-problem-codes: [sku_not_found, sku_replaced, frozen]

  /v1/skus/{sku}/unfreeze:
    parameters: *common
    post:
      operationId: unfreezeSku
      summary: Resume the sale of a SKU
      tags: [skus]
      parameters:
        - $ref: '#/components/parameters/sku'
        - $ref: '#/components/parameters/Holdfast-Recovery'
        - $ref: '#/components/parameters/if_id'
      requestBody: {$ref: '#/components/requestBodies/WithReason'}
      responses:
        '200': {$ref: '#/components/responses/Sku'}
        default: {$ref: '#/components/responses/Problem'}
      x-needs-leader: true
      x-problem-codes: [sku_not_found, sku_replaced, frozen]

  /v1/skus/{sku}/draw:
    parameters: *common
    get:
      operationId: getDraw
      summary: Get the draw of a ranked SKU, with a page of its entries
      description: >-
        The draw has no user names, so it can be published. docs/guides/allocation.md has the program that
        verifies it. A page may be short, so continue until next_cursor is absent. A SKU that is not
        ranked gets invalid_state.
      tags: [skus]
      parameters:
        - $ref: '#/components/parameters/sku'
        - name: limit
          in: query
          description: Entries per page.
          schema: {type: integer, minimum: 1, maximum: 10000, default: 1000}
        - $ref: '#/components/parameters/cursor'
      responses:
        '200': {$ref: '#/components/responses/Draw'}
        default: {$ref: '#/components/responses/Problem'}
      x-needs-leader: true
      x-problem-codes: [sku_not_found, invalid_state, draw_expired]
    post:
      operationId: submitDraw
      summary: Submit the public value that a draw waits for
      description: >-
        The call can be repeated with the same value. It gets invalid_state before draw_at, from
        closes_at on, after another value, and for a SKU without public_source. The response has no
        entries.
      tags: [skus]
      parameters:
        - $ref: '#/components/parameters/sku'
        - $ref: '#/components/parameters/if_id'
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/SubmitDraw'}
            example: {public_value: 7d1f0c9a}
      responses:
        '200': {$ref: '#/components/responses/Draw'}
        default: {$ref: '#/components/responses/Problem'}
      x-needs-leader: true
      x-problem-codes: [sku_not_found, sku_replaced, invalid_state, frozen]

  /v1/users:erase:
    parameters: *common
    post:
      operationId: eraseUser
      summary: Erase a user's name from all orders
      description: >-
        The orders remain, with an empty `user`, and the user's limits start again. The user's
        entries in raffles and waitlists are cancelled. The name must match exactly. The database
        follows with its next flush. After any error, some shards may have erased the name and
        others not, so repeat the call. The audit log records the call without the name.
      tags: [skus]
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/EraseUser'}
            example: {user: zoe}
      responses:
        '200':
          description: Every shard has applied the erasure. Check `result`.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Erasure'}
              example: {result: no_match, skus: 0, orders: 0, cancelled_entries: 0, unpaid_orders: 0}
        default: {$ref: '#/components/responses/Problem'}
      x-needs-leader: true

  /v1/promotions:
    parameters: *common
    get:
      operationId: getPromotions
      summary: Get the promotions
      tags: [promotions]
      parameters:
        - $ref: '#/components/parameters/If-None-Match'
      responses:
        '200':
          description: The set that the responding node uses for quotes.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
            ETag: {$ref: '#/components/headers/PromotionsETag'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/PromotionSet'}
              example: {version: 0, promotions: []}
        '304':
          description: The set has not changed.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
            ETag: {$ref: '#/components/headers/PromotionsETag'}
        default: {$ref: '#/components/responses/Problem'}
      x-problem-codes: [no_leader, deadline_exceeded]
    put:
      operationId: replacePromotions
      summary: Replace all promotions
      description: |
        The set has at most 512 KiB as compact JSON, and the body at most 2 MiB. An invalid set is
        refused whole, and the old set stays in force. A set that equals the current one keeps its
        version. After an unknown outcome, precondition_failed can mean that the first attempt succeeded.
      tags: [promotions]
      parameters:
        - $ref: '#/components/parameters/If-Match'
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/ReplacePromotions'}
            example:
              promotions: &examplePromotions
                - {id: shoes-10, scope: item, type: discount, skus: [sneaker], percent_off: 10}
                - {id: spend, scope: platform, type: threshold, tiers: [{min_amount: 19900, 'off': 2500}]}
      responses:
        '200':
          description: The set is committed, and the responding node uses it.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
            ETag: {$ref: '#/components/headers/PromotionsETag'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/PromotionSet'}
              example: {version: 1, promotions: *examplePromotions}
        default: {$ref: '#/components/responses/Problem'}
      x-needs-leader: true
      x-problem-codes: [precondition_failed]

  /v1/cluster:
    parameters: *common
    get:
      operationId: getCluster
      summary: Get the cluster status
      tags: [cluster]
      responses:
        '200':
          description: The responding node's view of the cluster.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Cluster'}
              example:
                {cluster_id: '8c2f6f0e5d1b4a7e9f3c2b1a0d4e5f60', node: n1, epoch: 1, level: 1,
                 primary_site: main,
                 meta: {leader: n1, term: 3, voters: [n1, n2, n3]}, nodes: [{id: n1, site: main, zone: '',
                 peer: '10.0.0.1:8082', http: '10.0.0.1:8080', admin: '10.0.0.1:8081', state: alive,
                 shards_led: 2, version: '1.2.3', clock_offset_ms: 0, memory_used_bytes: 314572800,
                 memory_limit_bytes: 1717567488}, {id: n2, site: main, zone: '', peer: '10.0.0.2:8082',
                 http: '10.0.0.2:8080', admin: '10.0.0.2:8081', state: alive, shards_led: 1,
                 version: '1.2.3', clock_offset_ms: 2, memory_used_bytes: 314572800,
                 memory_limit_bytes: 1717567488}, {id: n3, site: main, zone: '', peer: '10.0.0.3:8082',
                 http: '10.0.0.3:8080', admin: '10.0.0.3:8081', state: alive, shards_led: 1,
                 version: '1.2.3', clock_offset_ms: -1, memory_used_bytes: 314572800,
                 memory_limit_bytes: 1717567488}], changes: [], ended: [],
                 settings: {retention_ms: 86400000, max_open_orders_per_sku: 10000000,
                            sold_retention_ms: 2592000000,
                 max_nodes: 7}}
        default: {$ref: '#/components/responses/Problem'}
      x-problem-codes: [no_leader, deadline_exceeded]

  /v1/cluster/shards:
    parameters: *common
    get:
      operationId: getShards
      summary: List shards and replicas
      tags: [cluster]
      responses:
        '200':
          description: The data shards, sorted by number.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Shards'}
        default: {$ref: '#/components/responses/Problem'}
      x-problem-codes: [no_leader, deadline_exceeded]

  /v1/cluster/settings:
    parameters: *common
    patch:
      operationId: updateSettings
      summary: Change cluster-wide settings
      tags: [cluster]
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/UpdateSettings'}
            example: {retention_ms: 172800000}
      responses:
        '200':
          description: All settings, after every shard has applied them.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Settings'}
              example:
                {retention_ms: 172800000, sold_retention_ms: 2592000000,
                 max_open_orders_per_sku: 10000000, max_nodes: 7}
        default: {$ref: '#/components/responses/Problem'}
      x-needs-leader: true
      x-problem-codes: [invalid_state]

  /v1/cluster/limits:
    parameters: *common
    get:
      operationId: getLimits
      summary: Show the limits
      tags: [cluster]
      responses:
        '200':
          description: The limits that the responding node enforces.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Limits'}
              example:
                {enabled: false, limited_rps: 0, reject_rps: 0, burst: 8192, identity_ttl_ms: 600000,
                 redirect_url: '', divert_url: '', report_url: '', report_interval_ms: 15000, payment_rps: 0,
                 degradation: none, trace_ppm: 1000000}
        default: {$ref: '#/components/responses/Problem'}
      x-problem-codes: [no_leader, deadline_exceeded]
    patch:
      operationId: updateLimits
      summary: Change limits or the degradation level
      tags: [cluster]
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/UpdateLimits'}
            example: {enabled: true, limited_rps: 20000}
      responses:
        '200':
          description: All limits, after the change is committed.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Limits'}
              example:
                {enabled: true, limited_rps: 20000, reject_rps: 0, burst: 8192, identity_ttl_ms: 600000,
                 redirect_url: '', divert_url: '', report_url: '', report_interval_ms: 15000, payment_rps: 0,
                 degradation: none, trace_ppm: 1000000}
        default: {$ref: '#/components/responses/Problem'}
      x-needs-leader: true

  /v1/cluster/ticket-key/rotate:
    parameters: *common
    post:
      operationId: rotateTicketKey
      summary: Replace the key that signs queue tickets
      description: |
        Tickets of the replaced key stay valid until the next rotation, unless `revoke` is set.
        Without `revoke`, a call within ten minutes of the last rotation changes nothing.
      tags: [cluster]
      requestBody:
        content:
          application/json:
            schema: {$ref: '#/components/schemas/RotateTicketKey'}
            example: {revoke: true}
      responses:
        '200':
          description: The last rotation, after it is committed.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Rotation'}
        default: {$ref: '#/components/responses/Problem'}
      x-needs-leader: true

  /v1/cluster/nodes:
    parameters: *common
    post:
      operationId: addNode
      summary: Add a node
      tags: [cluster]
      parameters:
        - $ref: '#/components/parameters/dry_run'
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/AddNode'}
            example: {id: n4, peer: '10.0.0.4:8082'}
      responses:
        '200': {$ref: '#/components/responses/PlanOnly'}
        '202': {$ref: '#/components/responses/ChangeStarted'}
        default: {$ref: '#/components/responses/Problem'}
      x-needs-leader: true
      x-problem-codes: [invalid_state]

  /v1/cluster/nodes/{node}:
    parameters: *common
    delete:
      operationId: removeNode
      summary: Remove a node
      tags: [cluster]
      parameters:
        - $ref: '#/components/parameters/node'
        - $ref: '#/components/parameters/dry_run'
      responses:
        '200': {$ref: '#/components/responses/PlanOnly'}
        '202': {$ref: '#/components/responses/ChangeStarted'}
        default: {$ref: '#/components/responses/Problem'}
      x-needs-leader: true
      x-problem-codes: [invalid_state, node_not_found]

  /v1/cluster/balance:
    parameters: *common
    post:
      operationId: balance
      summary: Balance replicas and leaders
      tags: [cluster]
      parameters:
        - $ref: '#/components/parameters/dry_run'
      requestBody: {$ref: '#/components/requestBodies/WithReason'}
      responses:
        '200': {$ref: '#/components/responses/PlanOnly'}
        '202': {$ref: '#/components/responses/ChangeStarted'}
        default: {$ref: '#/components/responses/Problem'}
      x-needs-leader: true
      x-problem-codes: [invalid_state]

  /v1/cluster/switch:
    parameters: *common
    post:
      operationId: switchSite
      summary: Make a site the primary site
      description: |
        Moves all votes and leaderships to the site while the sale continues. No order is lost.
        A repetition returns the running change, or an empty plan if the switch is complete.
      tags: [cluster]
      parameters:
        - $ref: '#/components/parameters/dry_run'
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/SwitchSite'}
            example: {site: west}
      responses:
        '200': {$ref: '#/components/responses/PlanOnly'}
        '202': {$ref: '#/components/responses/ChangeStarted'}
        default: {$ref: '#/components/responses/Problem'}
      x-needs-leader: true
      x-problem-codes: [invalid_state]

  /v1/cluster/reopen:
    parameters: *common
    post:
      operationId: reopenCluster
      summary: End the recovery of the SKUs after a restore
      description: >-
        Each unpaid order gets at least its SKU's hold_ttl_ms to be paid. One call covers 1,000 SKUs,
        so continue until next_cursor is absent. Every call can be repeated.
      tags: [cluster]
      parameters:
        - $ref: '#/components/parameters/cursor'
      requestBody: {$ref: '#/components/requestBodies/WithReason'}
      responses:
        '200':
          description: The SKUs of this page that were reopened or left out.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Reopened'}
              example: {reopened: [sneaker], left_frozen: [], broken: []}
        default: {$ref: '#/components/responses/Problem'}
      x-problem-codes: [no_leader, deadline_exceeded, outcome_unknown]

  /v1/cluster/changes/{change}:
    parameters: *common
    delete:
      operationId: abortChange
      summary: Abort a membership change without undoing its completed steps
      tags: [cluster]
      parameters:
        - $ref: '#/components/parameters/change'
      responses:
        '200':
          description: The aborted change.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Change'}
        default: {$ref: '#/components/responses/Problem'}
      x-needs-leader: true
      x-problem-codes: [invalid_state, change_not_found]

  /v1/cluster/shards/{shard}/rebuild:
    parameters: *common
    post:
      operationId: rebuildReplica
      summary: Replace a replica with a fresh copy
      tags: [cluster]
      parameters:
        - $ref: '#/components/parameters/shard'
        - $ref: '#/components/parameters/dry_run'
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/RebuildReplica'}
            example: {node: n2}
      responses:
        '200': {$ref: '#/components/responses/PlanOnly'}
        '202': {$ref: '#/components/responses/ChangeStarted'}
        default: {$ref: '#/components/responses/Problem'}
      x-needs-leader: true
      x-problem-codes: [invalid_state, shard_not_found, node_not_found]

  /v1/cluster/shards/{shard}/transfer:
    parameters: *common
    post:
      operationId: transferShard
      summary: Transfer the leadership of a shard
      tags: [cluster]
      parameters:
        - $ref: '#/components/parameters/shard'
      requestBody:
        content:
          application/json:
            schema: {$ref: '#/components/schemas/TransferShard'}
            example: {to: n2}
      responses:
        '200':
          description: The new leader.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Leadership'}
              example: {shard: 1, leader: n2, term: 6}
        default: {$ref: '#/components/responses/Problem'}
      x-needs-leader: true
      x-problem-codes: [invalid_state, shard_not_found, node_not_found]

  /v1/cluster/shards/{shard}/snapshot:
    parameters: *common
    post:
      operationId: snapshotShard
      summary: Take a snapshot of a shard
      tags: [cluster]
      parameters:
        - $ref: '#/components/parameters/shard'
      requestBody: {$ref: '#/components/requestBodies/Empty'}
      responses:
        '200':
          description: The snapshot is on the leader's disk.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Snapshot'}
              example: {index: 120, bytes: 4096}
        default: {$ref: '#/components/responses/Problem'}
      x-needs-leader: true
      x-problem-codes: [invalid_state, shard_not_found]

  /v1/backup:
    parameters: *common
    post:
      operationId: backup
      summary: Back up all shards
      tags: [cluster]
      requestBody: {$ref: '#/components/requestBodies/Empty'}
      responses:
        '200':
          description: A streamed tar archive that starts with its manifest.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
          content: {'application/x-tar': {}}
        default: {$ref: '#/components/responses/Problem'}
      x-needs-leader: true
      x-problem-codes: [invalid_state, degraded]

  /v1/watch:
    parameters: *common
    get:
      operationId: watch
      summary: Get a live view of the cluster and of one SKU
      tags: [cluster]
      parameters:
        - $ref: '#/components/parameters/watchedSku'
        - $ref: '#/components/parameters/since'
      responses:
        '200':
          description: The view, at most 128 KiB. A larger view loses its oldest seconds.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Watch'}
        default: {$ref: '#/components/responses/Problem'}
      x-problem-codes: [sku_not_found, overloaded]

  /v1/audit:
    parameters: *common
    get:
      operationId: listAudit
      summary: List the records of all nodes' audit logs
      tags: [cluster]
      parameters:
        - $ref: '#/components/parameters/limit'
        - $ref: '#/components/parameters/cursor'
      responses:
        '200':
          description: A page of records, newest first.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/AuditPage'}
        default: {$ref: '#/components/responses/Problem'}
      x-problem-codes: [overloaded]

  /v1/feed:
    parameters: *common
    get:
      operationId: readFeed
      summary: Read a page of the change feed
      description: The events of one SKU are in log order. There is no order between SKUs.
      tags: [cluster]
      parameters:
        - name: cursor
          in: query
          description: The next_cursor of the previous page, or start, now or stored.
          schema: {type: string, maxLength: 8192, default: now}
        - name: limit
          in: query
          allowEmptyValue: true
          description: Events per page.
          schema: {type: integer, minimum: 1, maximum: 5000, default: 1000}
        - name: wait_ms
          in: query
          allowEmptyValue: true
          description: How long to wait if there are no events. Request-Timeout-Ms does not count it.
          schema: {type: integer, minimum: 0, maximum: 60000, default: 0}
        - name: sku
          in: query
          allowEmptyValue: true
          description: Only the events of this SKU, and of the orders with a line of it.
          schema: {$ref: '#/components/schemas/SkuName'}
        - name: types
          in: query
          allowEmptyValue: true
          description: Prefixes of event types, separated by commas.
          schema: {type: string, pattern: '^[a-z._]+(,[a-z._]+)*$'}
        - name: latest
          in: query
          allowEmptyValue: true
          description: Only the last event of each SKU and of each variant in the page.
          schema: {type: boolean, default: false}
      responses:
        '200':
          description: A page of at most 1 MiB. It may be empty although more is true.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/FeedPage'}
        default: {$ref: '#/components/responses/Problem'}
      x-problem-codes: [cursor_expired, cluster_restored, invalid_state, overloaded, no_leader, draining]

  /v1/explain:
    parameters: *common
    get:
      operationId: explain
      summary: Explain what happened to an order, or why a user got no unit
      description: >-
        Send order, or sku and user, or sku and key. The search ends within Request-Timeout-Ms, and
        the response then has the facts that were found.
      tags: [cluster]
      parameters:
        - $ref: '#/components/parameters/explainedOrder'
        - $ref: '#/components/parameters/explainedSku'
        - $ref: '#/components/parameters/explainedUser'
        - $ref: '#/components/parameters/explainedKey'
      responses:
        '200':
          description: The verdict and its facts.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Explanation'}
        default: {$ref: '#/components/responses/Problem'}
      x-problem-codes: [overloaded, no_leader]

  /livez:
    parameters: *common
    get:
      operationId: getLive
      summary: Liveness probe
      tags: [node]
      security: []
      responses:
        '200':
          description: The process is running.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
            Holdfast-Shadow: {$ref: '#/components/headers/Holdfast-Shadow'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Live'}
              example: {live: true}
        default: {$ref: '#/components/responses/Problem'}

  /readyz:
    parameters: *common
    get:
      operationId: getReady
      summary: Readiness probe
      tags: [node]
      security: []
      parameters:
        - $ref: '#/components/parameters/verbose'
      responses:
        '200':
          description: The node can serve requests.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
            Holdfast-Shadow: {$ref: '#/components/headers/Holdfast-Shadow'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Ready'}
              example: {ready: true}
        default: {$ref: '#/components/responses/Problem'}
      x-problem-codes: [no_leader, draining]

  /version:
    parameters: *common
    get:
      operationId: getVersion
      summary: Get the build version
      tags: [node]
      security: []
      responses:
        '200':
          description: The running build.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
            Holdfast-Shadow: {$ref: '#/components/headers/Holdfast-Shadow'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Version'}
        default: {$ref: '#/components/responses/Problem'}

  /openapi.json:
    parameters: *common
    get:
      operationId: getContract
      summary: Get this document
      tags: [node]
      parameters:
        - $ref: '#/components/parameters/If-None-Match'
      responses:
        '200':
          description: An OpenAPI 3.1 document.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
            Holdfast-Shadow: {$ref: '#/components/headers/Holdfast-Shadow'}
            ETag: {$ref: '#/components/headers/ETag'}
          content:
            application/json:
              schema: {type: object}
        '304': {$ref: '#/components/responses/NotModified'}
        default: {$ref: '#/components/responses/Problem'}

  /metrics:
    parameters: *common
    get:
      operationId: getMetrics
      summary: Get the metrics
      tags: [node]
      responses:
        '200':
          description: Metrics in the Prometheus format.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
          content: {'text/plain': {}}
        default: {$ref: '#/components/responses/Problem'}
      x-problem-codes: [overloaded]

  /debug/pprof/{profile}:
    parameters: *common
    get:
      operationId: getProfile
      summary: Get a Go profile
      tags: [node]
      parameters:
        - $ref: '#/components/parameters/profile'
        - $ref: '#/components/parameters/debug'
        - $ref: '#/components/parameters/seconds'
      responses:
        '200':
          description: The profile.
          headers:
            X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
          content: {'*/*': {}}
        default: {$ref: '#/components/responses/Problem'}
      x-problem-codes: [route_not_found, overloaded, draining, deadline_exceeded, degraded]

# The relay sends these requests to your receiver. Only the admin listener's document has them,
# because it also has the feed.
webhooks:
  feedPage:
    post:
      operationId: receiveFeedPage
      summary: Receive a page of the change feed
      description: |
        `holdfast feed relay` posts the pages in order and at least once, as Standard Webhooks.
        Verify the signature over the raw body. Then store `next_cursor` in the same transaction as
        the effect of the events. A page without events only moves the cursor. See docs/guides/webhooks.md.
      tags: [webhooks]
      security: []
      parameters: &signed
        - $ref: '#/components/parameters/webhook-id'
        - $ref: '#/components/parameters/webhook-timestamp'
        - $ref: '#/components/parameters/webhook-signature'
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/WebhookPage'}
      responses:
        2XX: {$ref: '#/components/responses/WebhookAccepted'}
        '409':
          description: The page does not follow the receiver's cursor. Send 409 for no other cause.
          headers:
            Holdfast-Cursor:
              description: The receiver's cursor. The relay continues there if it has sent that page.
              schema: {type: string}
        '410': {$ref: '#/components/responses/WebhookGone'}
        '413':
          description: The body is too large. The relay divides the page.
        default: {$ref: '#/components/responses/WebhookFailed'}

  feedEvent:
    post:
      operationId: receiveFeedEvent
      summary: Receive one event of the change feed
      description: |
        With `--single`, the relay posts each event by itself instead of pages. The body has no
        cursor, so detect repetitions by the event's `id`.
      tags: [webhooks]
      security: []
      parameters: *signed
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/FeedEvent'}
      responses:
        2XX: {$ref: '#/components/responses/WebhookAccepted'}
        '410': {$ref: '#/components/responses/WebhookGone'}
        default: {$ref: '#/components/responses/WebhookFailed'}

components:
  securitySchemes:
    apiKey:
      type: http
      scheme: bearer
      description: |
        The role order grants the public listener. The roles view and read grant some queries of the
        admin listener; see docs/operating/security.md. The role support also cancels, extends and
        returns the orders of every key, and marks their refunds. The role admin grants everything.

        A shadow key sees and changes only shadow SKUs, and no other key sees them. On the admin
        listener, it may use only the paths under /v1/skus.

  parameters:
    id:
      name: id
      in: path
      required: true
      description: Order ID.
      schema: {$ref: '#/components/schemas/OrderIdInput'}
    sku:
      name: sku
      in: path
      required: true
      description: SKU name, percent-encoded.
      schema: {$ref: '#/components/schemas/SkuName'}
    key:
      name: key
      in: path
      required: true
      description: Idempotency key of the order, percent-encoded.
      schema: {$ref: '#/components/schemas/IdempotencyKey'}
    node:
      name: node
      in: path
      required: true
      description: Node ID.
      schema: {type: string}
    shard:
      name: shard
      in: path
      required: true
      description: Shard number.
      schema: {type: string, pattern: '^(0|[1-9][0-9]{0,9})$'}
    change:
      name: change
      in: path
      required: true
      description: Change ID.
      schema: {type: string}
    profile:
      name: profile
      in: path
      required: true
      description: Profile name, such as heap.
      schema: {type: string}
    Idempotency-Key:
      name: Idempotency-Key
      in: header
      required: true
      description: Requests with the same key take effect at most once.
      schema: {$ref: '#/components/schemas/IdempotencyKey'}
    Holdfast-Recovery:
      name: Holdfast-Recovery
      in: header
      description: >-
        Marks an order, a change or a payment that a restore has lost, so that it may take units of a
        recovering SKU. With it, a freeze begins the recovery of a SKU, and an unfreeze ends only that.
      schema: {type: boolean, default: false}
    Idempotency-Retry:
      name: Idempotency-Retry
      in: header
      description: Set if an earlier attempt may be in flight. A refusal then covers that attempt.
      schema: {type: boolean, default: false}
    Order-Priority:
      name: Order-Priority
      in: header
      description: With the value high, in any letter case, orders pass limited_rps and priority_only.
      schema: {type: string}
    Queue-Ticket:
      name: Queue-Ticket
      in: header
      required: true
      description: The ticket from joinQueue.
      schema: {$ref: '#/components/schemas/Ticket'}
    Request-Timeout-Ms:
      name: Request-Timeout-Ms
      in: header
      description: Time to wait for the outcome.
      schema: {type: integer, minimum: 1, maximum: 60000, default: 5000}
    X-Request-Id:
      name: X-Request-Id
      in: header
      description: 1 to 128 visible ASCII characters. Any other value is replaced.
      schema: {type: string}
    traceparent:
      name: traceparent
      in: header
      description: W3C Trace Context.
      schema: {type: string}
    if_id:
      name: if_id
      in: query
      description: The id of the SKU that the call is meant for. Another SKU with the name gets sku_replaced.
      schema: {$ref: '#/components/schemas/SkuId'}
    If-Match:
      name: If-Match
      in: header
      description: The ETag of the set that the call may replace, or * for any.
      schema: {type: string, pattern: '^(\*|(W/)?"[^"]+")$'}
    If-None-Match:
      name: If-None-Match
      in: header
      description: ETags of cached responses.
      schema: {type: string}
    limit:
      name: limit
      in: query
      description: Page size.
      schema: {type: integer, minimum: 1, maximum: 1000, default: 100}
    cursor:
      name: cursor
      in: query
      description: The next_cursor of the previous page.
      schema: {type: string}
    watchedSku:
      name: sku
      in: query
      allowEmptyValue: true
      description: The SKU to describe. The default is the first of skus.
      schema: {$ref: '#/components/schemas/SkuName'}
    refundedOrder:
      name: order
      in: query
      description: Lists only the refunds of the order with this ID.
      schema: {$ref: '#/components/schemas/OrderIdInput'}
    explainedOrder:
      name: order
      in: query
      allowEmptyValue: true
      description: The ID of an order.
      schema: {$ref: '#/components/schemas/OrderIdInput'}
    explainedSku:
      name: sku
      in: query
      allowEmptyValue: true
      description: The SKU, together with user or key.
      schema: {$ref: '#/components/schemas/SkuName'}
    explainedUser:
      name: user
      in: query
      allowEmptyValue: true
      description: The user whose orders and refusals to find.
      schema: {$ref: '#/components/schemas/Name'}
    explainedKey:
      name: key
      in: query
      allowEmptyValue: true
      description: The idempotency key of an accepted order. Keys of refused orders are not stored.
      schema: {$ref: '#/components/schemas/IdempotencyKey'}
    since:
      name: since
      in: query
      allowEmptyValue: true
      description: The first second wanted, as a Unix time. The default is 15 minutes ago.
      schema: {type: integer, format: int64, minimum: 0}
    dry_run:
      name: dry_run
      in: query
      description: Return the plan without executing it.
      schema: {type: boolean, default: false}
    verbose:
      name: verbose
      in: query
      allowEmptyValue: true
      description: If present, the response lists all checks.
      schema: {type: string}
    debug:
      name: debug
      in: query
      description: A positive value selects the text format.
      schema: {type: integer}
    seconds:
      name: seconds
      in: query
      description: Duration of the profile.
      schema: {type: integer}
    webhook-id:
      name: webhook-id
      in: header
      required: true
      description: Stays the same in a retry. The parts of a divided page have other IDs.
      schema: {type: string, minLength: 1}
    webhook-timestamp:
      name: webhook-timestamp
      in: header
      required: true
      description: Unix time of this attempt. Reject it if it is over five minutes from your clock.
      schema: {type: string, pattern: '^[0-9]+$'}
    webhook-signature:
      name: webhook-signature
      in: header
      required: true
      description: >-
        `v1,` and the base64 of the HMAC-SHA256 of `ID.TIMESTAMP.BODY`. The key is the secret after
        `whsec_`, decoded from base64. During a rotation, the header has two signatures, separated
        by a space. Accept the request if either is valid.
      schema: {type: string, pattern: '^v1,[A-Za-z0-9+/]{43}=( v1,[A-Za-z0-9+/]{43}=)?$'}

  headers:
    X-Request-Id:
      description: The client's request ID, or a generated ID.
      required: true
      schema: {type: string}
    Location:
      description: Path of the order.
      required: true
      schema: {type: string, pattern: '^/v1/orders/[a-z][0-9a-z]{10,28}$'}
    Idempotent-Replayed:
      description: Present if this response repeats the original response for the key.
      schema: {type: boolean, enum: [true]}
    Holdfast-Order-State:
      description: The current state of the order. Present if the body repeats an earlier response.
      schema: {$ref: '#/components/schemas/OrderState'}
    Server-Timing:
      description: Milliseconds to read the request (admit) and to execute it (commit).
      schema: {type: string, pattern: '^admit;dur=[0-9.]+, commit;dur=[0-9.]+$'}
    ETag:
      description: Validator for If-None-Match.
      required: true
      schema: {type: string, pattern: '^W/"[0-9a-f]{16}"$'}
    PromotionsETag:
      description: Identifies the set, also across restores. Validator for If-Match and If-None-Match.
      required: true
      schema: {type: string, pattern: '^"[0-9]+-[0-9a-f]{16}"$'}
    Holdfast-Shard:
      description: Shard of the order. For a batch, the shard of its first item.
      schema: {type: integer, minimum: 1}
    Holdfast-Partitions:
      description: >-
        The partitions of that shard, as 1,024 bits in hex. Partition 0 is the highest bit of the
        first digit. The partition of a SKU is the xxhash64 of its name modulo 1,024. That of an
        order is the second and third character of its ID, in Crockford's base 32. Only a hint.
      schema: {type: string, pattern: '^[0-9a-f]{256}$'}
    Holdfast-Leader:
      description: Advertised host and port of that shard's leader, if known. Only a hint.
      schema: {type: string, pattern: '^[!-~]+:[0-9]+$'}
    Holdfast-Voters:
      description: >-
        Advertised hosts and ports of that shard's voters, separated by commas. Sent if an order got
        sold_out, sold_out_pending, not_started, ended or frozen. Send the next orders for that
        order's SKU to these nodes in turn, until one is accepted. Marked retries still go to the
        leader. Only a hint.
      schema: {type: string, pattern: '^[!-~]+:[0-9]+$'}
    Holdfast-Shadow:
      description: Present if the request has a shadow key. No real stock was read or changed.
      schema: {type: boolean, enum: [true]}
    Retry-After:
      description: Seconds to wait. Sent with 429, 503, not_started and ticket_not_active.
      schema: {type: integer, minimum: 1}
    Allow:
      description: Supported methods. Sent with 405.
      schema: {type: string}
    WWW-Authenticate:
      description: Authentication scheme. Sent with 401.
      schema: {type: string}

  requestBodies:
    WithReason:
      content:
        application/json:
          schema: {$ref: '#/components/schemas/WithReason'}
    Empty:
      description: No body, or an empty object.
      content:
        application/json:
          schema: {$ref: '#/components/schemas/EmptyRequest'}

  responses:
    Problem:
      description: The request failed.
      headers:
        X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
        Holdfast-Shadow: {$ref: '#/components/headers/Holdfast-Shadow'}
        Retry-After: {$ref: '#/components/headers/Retry-After'}
        Server-Timing: {$ref: '#/components/headers/Server-Timing'}
        Holdfast-Shard: {$ref: '#/components/headers/Holdfast-Shard'}
        Holdfast-Leader: {$ref: '#/components/headers/Holdfast-Leader'}
        Holdfast-Voters: {$ref: '#/components/headers/Holdfast-Voters'}
        Location:
          description: URL at which to place the order. Sent with diverted.
          schema: {type: string, pattern: '^https?://.+/v1/orders$'}
        Allow: {$ref: '#/components/headers/Allow'}
        WWW-Authenticate: {$ref: '#/components/headers/WWW-Authenticate'}
      content:
        application/problem+json:
          schema: {$ref: '#/components/schemas/Problem'}
    NotModified:
      description: The cached response is still valid.
      headers:
        X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
        Holdfast-Shadow: {$ref: '#/components/headers/Holdfast-Shadow'}
        ETag: {$ref: '#/components/headers/ETag'}
    Sku:
      description: The current state of the SKU.
      headers:
        X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
        Holdfast-Shadow: {$ref: '#/components/headers/Holdfast-Shadow'}
      content:
        application/json:
          schema: {$ref: '#/components/schemas/Sku'}
    Draw:
      description: The current state of the draw.
      headers:
        X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
        Holdfast-Shadow: {$ref: '#/components/headers/Holdfast-Shadow'}
      content:
        application/json:
          schema: {$ref: '#/components/schemas/Draw'}
    PlanOnly:
      description: The plan of a dry run, or an empty plan.
      headers:
        X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
        Holdfast-Shadow: {$ref: '#/components/headers/Holdfast-Shadow'}
      content:
        application/json:
          schema: {$ref: '#/components/schemas/Plan'}
    ChangeStarted:
      description: The change has started. getCluster shows its progress.
      headers:
        X-Request-Id: {$ref: '#/components/headers/X-Request-Id'}
        Holdfast-Shadow: {$ref: '#/components/headers/Holdfast-Shadow'}
      content:
        application/json:
          schema: {$ref: '#/components/schemas/Plan'}
    WebhookAccepted:
      description: The receiver has committed the events. The relay ignores the body.
    WebhookGone:
      description: The receiver wants no more webhooks. The relay exits.
    WebhookFailed:
      description: >-
        The relay retries, possibly with a smaller page, and later events wait. It logs the
        beginning of the body, and follows no redirect.
      headers:
        Retry-After:
          description: Seconds or a date. It lengthens the relay's pause, up to an hour.
          schema: {type: string}

  schemas:
    # Values
    SkuName:
      type: string
      minLength: 1
      maxLength: 128
      x-max-bytes: 128
      pattern: &noControlCharacters '^[^\x00-\x1f\x7f-\x9f]*$'
      not: {enum: ['.', '..']}
    SkuPrefix: {type: string, maxLength: 128, x-max-bytes: 128}
    VariantName:
      description: A variant or a group of a SKU. Both share one name space.
      type: string
      minLength: 1
      maxLength: 128
      x-max-bytes: 128
      pattern: *noControlCharacters
      not: {enum: ['.', '..']}
    NullableVariantName:
      type: [string, 'null']
      minLength: 1
      maxLength: 128
      x-max-bytes: 128
      pattern: *noControlCharacters
      not: {enum: ['.', '..']}
    AnyOf:
      description: >-
        Variants or groups from which the quantity is filled in turn, a group in the order of
        creation. The order gets one line per variant. Not with variant, in mode on_payment, or for
        an order that could become an entry. An order has at most one such line per SKU.
      type: array
      items: {$ref: '#/components/schemas/VariantName'}
      minItems: 1
      maxItems: 16
    LineRef:
      description: >-
        The shop's label of a line, or the promotion of a gift or a coupon. sku, variant, kind and
        ref together identify the line.
      type: string
      maxLength: 64
      x-max-bytes: 64
      pattern: *noControlCharacters
    Name:
      type: string
      minLength: 1
      maxLength: 255
      x-max-bytes: 255
      pattern: *noControlCharacters
    ClientRef:
      type: string
      maxLength: 255
      x-max-bytes: 255
      pattern: *noControlCharacters
    Reason:
      type: string
      maxLength: 256
      x-max-bytes: 256
      pattern: *noControlCharacters
    NodeId:
      type: string
      minLength: 1
      maxLength: 64
      x-max-bytes: 64
      pattern: *noControlCharacters
    Address:
      type: string
      minLength: 1
      maxLength: 255
      x-max-bytes: 255
      pattern: *noControlCharacters
    IdempotencyKey:
      type: string
      minLength: 1
      maxLength: 255
      pattern: '^[\x21-\x7e]*$'
      not: {enum: ['.', '..']}
    OrderState:
      type: string
      enum: [open, held, confirmed, cancelled, expired, returned, entered, lost]
    OrderId: {type: string, pattern: '^[a-z][0-9a-z]{10,28}$'}
    OrderIdInput:
      description: An order ID in either letter case.
      type: string
      pattern: '^[A-Za-z][0-9A-Za-z]{10,28}$'
    Count: {type: integer, format: int64, minimum: 0}
    PositiveCount: {type: integer, format: int64, minimum: 1}
    LogIndex: {type: integer, format: int64, minimum: 0, description: Log index of the last change.}
    Revision:
      description: Starts at 1, and rises with every change of an order's lines.
      type: integer
      format: int64
      minimum: 1
    Amount:
      description: Money in the currency's minor unit, such as cents. 0 differs from an absent amount.
      type: integer
      format: int64
      minimum: 0
      maximum: 1000000000000000
    LineKind:
      description: Promotions add the lines of the kinds gift and coupon. A budget has the kind coupon.
      type: string
      enum: [goods, gift, coupon]
    LineTags:
      description: Labels that promotions can match, such as a category. Only with unit_price.
      type: array
      items: {$ref: '#/components/schemas/PromotionLabel'}
      maxItems: 20
    Codes:
      description: >-
        The codes as the buyer has typed them. No text fails the call, and only the first 20 count.
        Only with unit_price.
      type: array
      items: {type: string}
    ExcludedPromotions:
      description: The ids of promotions that must not apply. Only with unit_price.
      type: array
      items: {$ref: '#/components/schemas/PromotionLabel'}
      maxItems: 100
    Discount:
      type: object
      required: [promotion, amount]
      properties:
        promotion: {$ref: '#/components/schemas/PromotionId'}
        amount: {$ref: '#/components/schemas/Amount'}
    Discounts:
      description: What each promotion took off. The line's amount is qty times unit_price, less these.
      type: array
      items: {$ref: '#/components/schemas/Discount'}
    HoldTtl:
      description: >-
        Time until this order expires, at most max_hold_ms. Not in mode on_order, and not for an
        order that could become an entry.
      type: integer
      format: int64
      minimum: 1
    Ticket:
      description: A queue ticket, valid for one SKU and user. Idempotency does not compare it.
      type: string
    RefundReason:
      type: string
      enum:
        [sold_out, limit_exceeded, duplicate, returned, cancelled, too_late, unreported, changed,
         not_won, underpaid]
    Mode:
      description: When an order takes stock.
      type: string
      enum: [hold, on_order, on_payment]
    Allocation:
      description: Who gets the units. raffle and score are ranked, and score breaks ties by raffle.
      type: string
      enum: [first_come, raffle, score]
    Score:
      description: The highest score wins. Only with the allocation score.
      type: integer
      format: int32
      minimum: -2147483648
      maximum: 2147483647
    WaveName: {type: string, minLength: 1, maxLength: 32, pattern: '^[a-z0-9_-]*$'}
    Incentive:
      description: An amount that the shop gives a meaning, such as a subsidy in cents.
      type: integer
      format: int64
      minimum: 0
      maximum: 1000000000000000
    PublicSource:
      description: Names a value that nobody knows before draw_at. The draw waits for submitDraw.
      type: string
      maxLength: 255
      x-max-bytes: 255
      pattern: *noControlCharacters
    NullablePublicSource:
      type: [string, 'null']
      maxLength: 255
      x-max-bytes: 255
      pattern: *noControlCharacters
    Hash: {type: string, pattern: '^[0-9a-f]{64}$', description: 32 bytes in lower-case hex.}
    SaleState:
      description: >-
        The first value that applies. While entering, every order becomes an entry. While
        allocating, the available units are kept for entries.
      type: string
      enum: [frozen, ended, upcoming, entering, allocating, open, sold_out_pending, sold_out]
    TicketState: {type: string, enum: [upcoming, waiting, unlikely, active, sold_out, ended]}
    Degradation: {type: string, enum: [none, reduced, priority_only, payments_only]}
    Time:
      type: string
      format: date-time
      pattern: &utcMillis '^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z$'
    NullableTime: {type: [string, 'null'], format: date-time, pattern: *utcMillis}
    TimeInput:
      description: After 1970 and before the year 10000 in UTC. null means no time limit.
      type: [string, 'null']
      format: date-time
      pattern: &timeWithZone
        '^\d{4}-(0[1-9]|1[0-2])-(0[1-9]|[12]\d|3[01])T([01]\d|2[0-3]):[0-5]\d:[0-5]\d(\.\d{1,3})?(Z|[+-]([01]\d|2[0-3]):[0-5]\d)$'

    # Requests
    PlaceOrder:
      oneOf:
        - $ref: '#/components/schemas/PlaceSingleOrder'
        - $ref: '#/components/schemas/PlaceCart'
    PlaceSingleOrder:
      description: An order of one SKU.
      type: object
      additionalProperties: false
      required: [sku, user]
      not: {required: [variant, any_of]}
      properties:
        sku: {$ref: '#/components/schemas/SkuName'}
        variant: {$ref: '#/components/schemas/VariantName', description: A SKU with variants needs this or any_of.}
        any_of: {$ref: '#/components/schemas/AnyOf'}
        ref: {$ref: '#/components/schemas/LineRef'}
        user: {$ref: '#/components/schemas/Name', description: The buyer.}
        qty: {$ref: '#/components/schemas/PositiveCount', description: The default is 1.}
        amount: {$ref: '#/components/schemas/Amount', description: What the buyer pays for all units.}
        unit_price: {$ref: '#/components/schemas/Amount', description: The price before promotions. Not with amount.}
        shop: {$ref: '#/components/schemas/PromotionLabel', description: The seller. Only with unit_price.}
        tags: {$ref: '#/components/schemas/LineTags'}
        codes: {$ref: '#/components/schemas/Codes'}
        exclude: {$ref: '#/components/schemas/ExcludedPromotions'}
        expected_total: {$ref: '#/components/schemas/Amount', description: Any other total is refused with price_changed.}
        client_ref: {$ref: '#/components/schemas/ClientRef'}
        hold_ttl_ms: {$ref: '#/components/schemas/HoldTtl'}
        ticket: {$ref: '#/components/schemas/Ticket'}
        score: {$ref: '#/components/schemas/Score', description: The default is 0.}
        wave: {$ref: '#/components/schemas/WaveName', description: Required if the SKU has waves.}
        waitlist:
          type: boolean
          description: >-
            A refusal for stock becomes an entry. The SKU needs closes_at. Idempotency does not
            compare this field. The default is false.
    PlaceCart:
      description: >-
        An order with lines, which is held whole or not at all. score, wave and waitlist need lines
        of one SKU, and are as in PlaceSingleOrder.
      type: object
      additionalProperties: false
      required: [lines, user]
      properties:
        lines:
          description: >-
            Lines with the same sku, variant and ref are added up, and must then have no amount. At
            least one line must not be optional. If one line has unit_price, all need it, and the
            order is priced like a quote.
          type: array
          items: {$ref: '#/components/schemas/NewLine'}
          minItems: 1
          maxItems: 100
          contains: {properties: {optional: {const: false}}}
        codes: {$ref: '#/components/schemas/Codes'}
        exclude: {$ref: '#/components/schemas/ExcludedPromotions'}
        expected_total: {$ref: '#/components/schemas/Amount', description: Any other total is refused with price_changed.}
        user: {$ref: '#/components/schemas/Name', description: The buyer.}
        client_ref: {$ref: '#/components/schemas/ClientRef'}
        hold_ttl_ms: {$ref: '#/components/schemas/HoldTtl'}
        score: {$ref: '#/components/schemas/Score'}
        wave: {$ref: '#/components/schemas/WaveName'}
        waitlist: {type: boolean}
    NewLine:
      type: object
      additionalProperties: false
      required: [sku]
      not: {required: [variant, any_of]}
      properties:
        sku: {$ref: '#/components/schemas/SkuName'}
        variant: {$ref: '#/components/schemas/VariantName', description: A SKU with variants needs this or any_of.}
        any_of: {$ref: '#/components/schemas/AnyOf'}
        ref: {$ref: '#/components/schemas/LineRef'}
        qty: {$ref: '#/components/schemas/PositiveCount', description: The default is 1.}
        amount: {$ref: '#/components/schemas/Amount', description: What the buyer pays for all units.}
        unit_price: {$ref: '#/components/schemas/Amount', description: The price before promotions. Not with amount.}
        shop: {$ref: '#/components/schemas/PromotionLabel', description: The seller. Only with unit_price.}
        tags: {$ref: '#/components/schemas/LineTags'}
        ticket: {$ref: '#/components/schemas/Ticket'}
        optional:
          type: boolean
          description: >-
            If the line is refused, the order succeeds and lists it in dropped. Not with unit_price.
            The default is false.
    BatchItem:
      description: A new order, or with op a command for an existing one. op is fastest as the first field.
      oneOf:
        - $ref: '#/components/schemas/OrderItem'
        - $ref: '#/components/schemas/CartItem'
        - $ref: '#/components/schemas/PayItem'
        - $ref: '#/components/schemas/ConfirmItem'
        - $ref: '#/components/schemas/CancelItem'
        - $ref: '#/components/schemas/ChangeItem'
        - $ref: '#/components/schemas/ReturnItem'
    OrderItem:
      description: An order of one SKU.
      type: object
      additionalProperties: false
      required: [key, sku, user]
      not: {required: [variant, any_of]}
      properties:
        key: {$ref: '#/components/schemas/IdempotencyKey'}
        sku: {$ref: '#/components/schemas/SkuName'}
        variant: {$ref: '#/components/schemas/VariantName', description: A SKU with variants needs this or any_of.}
        any_of: {$ref: '#/components/schemas/AnyOf'}
        ref: {$ref: '#/components/schemas/LineRef'}
        user: {$ref: '#/components/schemas/Name', description: The buyer.}
        qty: {$ref: '#/components/schemas/PositiveCount', description: The default is 1.}
        amount: {$ref: '#/components/schemas/Amount', description: What the buyer pays for all units.}
        unit_price: {$ref: '#/components/schemas/Amount', description: The price before promotions. Not with amount.}
        shop: {$ref: '#/components/schemas/PromotionLabel', description: The seller. Only with unit_price.}
        tags: {$ref: '#/components/schemas/LineTags'}
        codes: {$ref: '#/components/schemas/Codes'}
        exclude: {$ref: '#/components/schemas/ExcludedPromotions'}
        expected_total: {$ref: '#/components/schemas/Amount', description: Any other total is refused with price_changed.}
        client_ref: {$ref: '#/components/schemas/ClientRef'}
        hold_ttl_ms: {$ref: '#/components/schemas/HoldTtl'}
        ticket: {$ref: '#/components/schemas/Ticket'}
        score: {$ref: '#/components/schemas/Score', description: The default is 0.}
        wave: {$ref: '#/components/schemas/WaveName', description: Required if the SKU has waves.}
        waitlist:
          type: boolean
          description: >-
            A refusal for stock becomes an entry. The SKU needs closes_at. Idempotency does not
            compare this field. The default is false.
    CartItem:
      description: An order with lines. See PlaceCart.
      type: object
      additionalProperties: false
      required: [key, lines, user]
      properties:
        key: {$ref: '#/components/schemas/IdempotencyKey'}
        lines:
          type: array
          items: {$ref: '#/components/schemas/NewLine'}
          minItems: 1
          maxItems: 100
          contains: {properties: {optional: {const: false}}}
        codes: {$ref: '#/components/schemas/Codes'}
        exclude: {$ref: '#/components/schemas/ExcludedPromotions'}
        expected_total: {$ref: '#/components/schemas/Amount'}
        user: {$ref: '#/components/schemas/Name'}
        client_ref: {$ref: '#/components/schemas/ClientRef'}
        hold_ttl_ms: {$ref: '#/components/schemas/HoldTtl'}
        score: {$ref: '#/components/schemas/Score'}
        wave: {$ref: '#/components/schemas/WaveName'}
        waitlist: {type: boolean}
    PayItem:
      description: A call of reportPayment. See ConfirmOrder.
      type: object
      additionalProperties: false
      required: [op, id, payment_id]
      properties:
        op: {type: string, const: pay}
        id: {$ref: '#/components/schemas/OrderIdInput'}
        payment_id: {$ref: '#/components/schemas/Name'}
        revision: {$ref: '#/components/schemas/Revision'}
        amount: {$ref: '#/components/schemas/Amount'}
    ConfirmItem:
      description: A call of confirmOrder. See ConfirmOrder.
      type: object
      additionalProperties: false
      required: [op, id, payment_id]
      properties:
        op: {type: string, const: confirm}
        id: {$ref: '#/components/schemas/OrderIdInput'}
        payment_id: {$ref: '#/components/schemas/Name'}
        revision: {$ref: '#/components/schemas/Revision'}
        amount: {$ref: '#/components/schemas/Amount'}
    CancelItem:
      description: A call of cancelOrder. See CancelOrder.
      type: object
      additionalProperties: false
      required: [op, id]
      properties:
        op: {type: string, const: cancel}
        id: {$ref: '#/components/schemas/OrderIdInput'}
        reason: {$ref: '#/components/schemas/Reason'}
    ChangeItem:
      description: A call of updateOrder. See UpdateOrder.
      type: object
      additionalProperties: false
      required: [op, id]
      not:
        required: [lines]
        properties: {lines: {type: array}}
        not: {properties: {variant: {type: 'null'}, qty: {type: 'null'}, amount: {type: 'null'}}}
      properties:
        op: {type: string, const: change}
        id: {$ref: '#/components/schemas/OrderIdInput'}
        expires_at: {$ref: '#/components/schemas/TimeInput'}
        revision:
          type: [integer, 'null']
          format: int64
          minimum: 1
        lines:
          type: [array, 'null']
          items: {$ref: '#/components/schemas/NewLine'}
          minItems: 1
          maxItems: 100
        codes: {$ref: '#/components/schemas/Codes'}
        exclude: {$ref: '#/components/schemas/ExcludedPromotions'}
        expected_total: {$ref: '#/components/schemas/Amount'}
        variant: {$ref: '#/components/schemas/NullableVariantName'}
        qty:
          type: [integer, 'null']
          format: int64
          minimum: 1
        amount:
          type: [integer, 'null']
          format: int64
          minimum: 0
          maximum: 1000000000000000
        reason: {$ref: '#/components/schemas/Reason', description: Only for the audit log.}
    ReturnItem:
      description: A call of returnOrder. See ReturnOrder.
      type: object
      additionalProperties: false
      required: [op, id, key]
      properties:
        op: {type: string, const: return}
        id: {$ref: '#/components/schemas/OrderIdInput'}
        key: {$ref: '#/components/schemas/IdempotencyKey'}
        sku: {$ref: '#/components/schemas/SkuName'}
        variant: {$ref: '#/components/schemas/VariantName'}
        ref: {$ref: '#/components/schemas/LineRef'}
        qty:
          type: integer
          format: int64
          minimum: 1
        restock: {type: boolean}
        reason: {$ref: '#/components/schemas/Reason', description: Only for the audit log.}
    PlaceBatch:
      type: object
      additionalProperties: false
      required: [orders]
      properties:
        orders:
          type: array
          items: {$ref: '#/components/schemas/BatchItem'}
          minItems: 1
          maxItems: 8192
    SkuNames:
      type: object
      additionalProperties: false
      required: [skus]
      properties:
        skus:
          description: An invalid name fails only its item.
          type: array
          items: {$ref: '#/components/schemas/SkuName'}
          minItems: 1
          maxItems: 200
    JoinAsUser:
      type: object
      additionalProperties: false
      required: [user]
      properties:
        user: {$ref: '#/components/schemas/Name'}
    EraseUser:
      type: object
      additionalProperties: false
      required: [user]
      properties:
        user: {$ref: '#/components/schemas/Name'}
    JoinWithIdentity:
      type: object
      additionalProperties: false
      required: [identity_token]
      properties:
        identity_token:
          type: string
          pattern: *noControlCharacters
          description: A JWT (HS256) with sub and iat. aud (the SKU), exp and skip_captcha are optional.
        challenge: {type: string, pattern: *noControlCharacters, description: From challenge_required.}
        answer:
          type: string
          pattern: *noControlCharacters
          description: The digits of the challenge's captcha. Spaces are ignored.
        audio: {type: boolean, description: Makes a new captcha a recording. The default is false.}
    UpdateOrder:
      description: lines cannot be combined with variant, qty or amount. null leaves a field unchanged.
      type: object
      additionalProperties: false
      not:
        required: [lines]
        properties: {lines: {type: array}}
        not: {properties: {variant: {type: 'null'}, qty: {type: 'null'}, amount: {type: 'null'}}}
      properties:
        expires_at: {$ref: '#/components/schemas/TimeInput', description: The later deadline wins.}
        revision:
          description: The revision that the change replaces. The default is 1.
          type: [integer, 'null']
          format: int64
          minimum: 1
        lines:
          description: >-
            The complete new lines. No price is inherited: a priced order needs all its goods with
            unit_price, and its codes, and an order with amounts needs all amounts. An optional line
            that cannot rise keeps its quantity and its amount. Name the
            variants that the order keeps, and use any_of only for new units.
          type: [array, 'null']
          items: {$ref: '#/components/schemas/NewLine'}
          minItems: 1
          maxItems: 100
        codes: {$ref: '#/components/schemas/Codes'}
        exclude: {$ref: '#/components/schemas/ExcludedPromotions'}
        expected_total: {$ref: '#/components/schemas/Amount', description: Any other total is refused with price_changed.}
        variant: {$ref: '#/components/schemas/NullableVariantName', description: The new variant of an order with one line.}
        qty:
          description: The new quantity of an order with one line.
          type: [integer, 'null']
          format: int64
          minimum: 1
        amount:
          description: >-
            The new amount of an order with one line. Required if the order has an amount.
          type: [integer, 'null']
          format: int64
          minimum: 0
          maximum: 1000000000000000
        reason: {$ref: '#/components/schemas/Reason', description: Only for the audit log.}
    ConfirmOrder:
      type: object
      additionalProperties: false
      required: [payment_id]
      properties:
        payment_id: {$ref: '#/components/schemas/Name'}
        revision:
          $ref: '#/components/schemas/Revision'
          description: >-
            The revision that the user was charged for. The payment buys no other. Required if the
            order was changed.
        amount:
          $ref: '#/components/schemas/Amount'
          description: >-
            Everything that was paid for this order, including gift cards. Less than the order's
            total does not buy it. Payments never add up.
    MarkRefunded:
      type: object
      additionalProperties: false
      required: [payment_id]
      properties:
        payment_id: {$ref: '#/components/schemas/Name'}
        reason: {$ref: '#/components/schemas/Reason', description: Only for the audit log.}
    CancelOrder:
      type: object
      additionalProperties: false
      properties:
        reason: {$ref: '#/components/schemas/Reason'}
    ReturnOrder:
      description: >-
        sku, variant and ref select one line; omit those that are not needed. Without all three, the
        whole order is returned. Coupons and budgets come back with the last goods.
      type: object
      additionalProperties: false
      properties:
        sku: {$ref: '#/components/schemas/SkuName'}
        variant: {$ref: '#/components/schemas/VariantName'}
        ref: {$ref: '#/components/schemas/LineRef', description: An empty text selects the line without a label.}
        qty:
          type: integer
          format: int64
          minimum: 1
          description: Defaults to all remaining units. With several lines, select one.
        restock: {type: boolean, description: Put the units on sale again. The default is true.}
        reason: {$ref: '#/components/schemas/Reason', description: Only for the audit log.}
    CreateSku:
      description: >-
        Has either stock or variants; with codes, it needs neither.
        Orders are accepted while opens_at <= time < closes_at.
      type: object
      additionalProperties: false
      not: # A oneOf would repeat all settings.
        allOf:
          - not: {required: [stock], not: {required: [variants]}}
          - not: {required: [variants], not: {required: [stock]}}
          - not: {required: [codes], properties: {codes: {const: true}}, not: {required: [stock]}}
      properties:
        stock: {type: integer, format: int64, minimum: 0, maximum: 9007199254740991}
        variants: {$ref: '#/components/schemas/NewVariants'}
        mode: {$ref: '#/components/schemas/Mode', description: The default is hold.}
        hold_ttl_ms:
          type: integer
          format: int64
          minimum: 1
          maximum: 31536000000
          description: Time until an unpaid order expires. The default is 600000.
        max_hold_ms:
          type: integer
          format: int64
          minimum: 0
          maximum: 31536000000
          description: >-
            Longest hold that an order may request, at least hold_ttl_ms. 0 follows it.
            The default is 0.
        late_payment_ms:
          type: integer
          format: int64
          minimum: 0
          maximum: 315360000000
          description: >-
            How long a payment can still buy an expired order, at most retention_ms.
            The default is 0.
        limit_per_user:
          type: integer
          format: int64
          minimum: 0
          maximum: 9007199254740991
          description: >-
            Maximum units in a user's open, held and confirmed orders. 0 is unlimited.
            The default is 0.
        max_qty:
          type: integer
          format: int64
          minimum: 1
          maximum: 9007199254740991
          description: Maximum units per order. The default is 1.
        opens_at: {$ref: '#/components/schemas/TimeInput'}
        closes_at: {$ref: '#/components/schemas/TimeInput'}
        hot: {type: boolean, description: Give the SKU its own actor. The default is false.}
        queue:
          type: boolean
          description: >-
            Orders need an active ticket. Requires limit_per_user; not with on_payment.
            The default is false.
        captcha:
          type: boolean
          description: >-
            A join on the waiting-room listener needs the digits of a generated picture or recording.
            The default is false.
        think_ms:
          type: integer
          minimum: 0
          maximum: 3600000
          not: &belowOneSecond {type: integer, minimum: 1, maximum: 999}
          description: >-
            Minimum time to join on the waiting-room listener. 0 is off.
            The default is 0.
        max_unpaid:
          type: integer
          minimum: 0
          maximum: 1000000
          description: Maximum open and held orders per user. 0 is unlimited. The default is 0.
        public:
          type: boolean
          description: >-
            The waiting-room listener serves the availability, without an API key.
            The default is false.
        allocation:
          $ref: '#/components/schemas/Allocation'
          description: >-
            A ranked SKU needs mode hold, limit_per_user, closes_at, and either draw_at or
            window_ms. It cannot have a queue. The default is first_come.
        draw_at:
          $ref: '#/components/schemas/TimeInput'
          description: The end of the entry period, in the future, after opens_at and at most closes_at.
        window_ms:
          type: integer
          minimum: 0
          maximum: 86400000
          description: >-
            The first entry sets draw_at this much later, at most to closes_at. 0 is off.
            The default is 0.
        public_source: {$ref: '#/components/schemas/PublicSource'}
        waves: {$ref: '#/components/schemas/NewWaves'}
        auto_freeze: {$ref: '#/components/schemas/AutoFreeze'}
        codes:
          type: boolean
          description: >-
            The variants are single-use codes of a coupon. Their names are normalised, and only read
            and admin keys see them. The SKU cannot be ordered as goods. The default is false.
        delete_after_ms:
          type: integer
          format: int64
          minimum: 0
          maximum: 315360000000
          not: *belowOneSecond
          description: >-
            Deletes the SKU and its draw this long after closes_at, as with purge. 0 is never.
            The default is 0.
        shadow_ttl_ms:
          type: integer
          format: int64
          minimum: 1000
          maximum: 86400000
          description: >-
            Only with a shadow key. Deletes the SKU and all its orders this long after its creation.
            The default is 3600000.
    NewVariants:
      description: Each name occurs once. A SKU has at most 100,000 variants.
      type: array
      items: {$ref: '#/components/schemas/NewVariant'}
      minItems: 1
      maxItems: 1000
    NewVariant:
      type: object
      additionalProperties: false
      required: [variant]
      properties:
        variant: {$ref: '#/components/schemas/VariantName'}
        group: {$ref: '#/components/schemas/VariantName', description: A name for any_of. It never changes.}
        stock:
          type: integer
          format: int64
          minimum: 0
          maximum: 9007199254740991
          description: Required unless the SKU has the setting codes, where the default is 1.
    AddVariants:
      type: object
      additionalProperties: false
      required: [variants]
      properties:
        variants: {$ref: '#/components/schemas/NewVariants'}
    AutoFreeze:
      description: Limits beyond which the SKU freezes itself. An empty object has no limits.
      type: object
      additionalProperties: false
      properties:
        min_orders:
          type: integer
          format: int64
          minimum: 1
          maximum: 1000000000
          description: The number of settled orders from which max_abandoned_percent applies.
        max_abandoned_percent:
          type: integer
          format: int64
          minimum: 1
          maximum: 99
          description: >-
            Maximum share of the settled orders that expired or were cancelled. Needs min_orders.
        max_units_per_minute:
          type: integer
          format: int64
          minimum: 1
          maximum: 1000000000
          description: Maximum units that orders take in any 60 seconds.
    NewWaves:
      description: Groups of buyers with unique names. Not with on_payment or a queue.
      type: array
      minItems: 1
      maxItems: 8
      items: {$ref: '#/components/schemas/NewWave'}
    NewWave:
      description: Has either opens_at or after_ms.
      type: object
      additionalProperties: false
      required: [name]
      properties:
        name: {$ref: '#/components/schemas/WaveName'}
        opens_at: {type: string, format: date-time, pattern: *timeWithZone}
        after_ms:
          type: integer
          format: int64
          minimum: 0
          maximum: 315360000000
          description: The wave opens this long after the SKU's creation.
        cap:
          type: integer
          format: int64
          minimum: 0
          maximum: 9007199254740991
          description: >-
            Maximum held and sold units of the wave. It reserves nothing. 0 is unlimited.
            The default is 0.
        incentive: {$ref: '#/components/schemas/Incentive', description: The default is 0.}
    SubmitDraw:
      type: object
      additionalProperties: false
      required: [public_value]
      properties:
        public_value:
          $ref: '#/components/schemas/Name'
          description: The value that the SKU's public_source names.
    UpdateSku:
      description: See CreateSku. null clears a time and leaves any other field unchanged.
      type: object
      additionalProperties: false
      properties:
        hold_ttl_ms: {type: [integer, 'null'], format: int64, minimum: 1, maximum: 31536000000}
        max_hold_ms: {type: [integer, 'null'], format: int64, minimum: 0, maximum: 31536000000}
        late_payment_ms: {type: [integer, 'null'], format: int64, minimum: 0, maximum: 315360000000}
        limit_per_user:
          type: [integer, 'null']
          format: int64
          minimum: 0
          maximum: 9007199254740991
        max_qty: {type: [integer, 'null'], format: int64, minimum: 1, maximum: 9007199254740991}
        opens_at: {$ref: '#/components/schemas/TimeInput'}
        closes_at: {$ref: '#/components/schemas/TimeInput'}
        hot: {type: [boolean, 'null']}
        queue: {type: [boolean, 'null']}
        captcha: {type: [boolean, 'null']}
        think_ms: {type: [integer, 'null'], minimum: 0, maximum: 3600000, not: *belowOneSecond}
        max_unpaid: {type: [integer, 'null'], minimum: 0, maximum: 1000000}
        public: {type: [boolean, 'null']}
        auto_freeze:
          $ref: '#/components/schemas/AutoFreeze'
          description: Replaces all limits. An empty object removes them. It cannot be null.
        delete_after_ms:
          type: [integer, 'null']
          format: int64
          minimum: 0
          maximum: 315360000000
          description: 0, or at least 1000.
        reason: {$ref: '#/components/schemas/Reason'}
        expected: {$ref: '#/components/schemas/ExpectedSettings'}
    ExpectedSettings:
      description: >-
        The values that these settings must still have, or the update fails with settings_changed. An update
        that changes nothing ignores them. null expects an unset time, and expects nothing of other fields.
      type: object
      additionalProperties: false
      properties:
        hold_ttl_ms: {type: [integer, 'null'], format: int64, minimum: 1, maximum: 31536000000}
        max_hold_ms: {type: [integer, 'null'], format: int64, minimum: 0, maximum: 31536000000}
        late_payment_ms: {type: [integer, 'null'], format: int64, minimum: 0, maximum: 315360000000}
        limit_per_user: {type: [integer, 'null'], format: int64, minimum: 0, maximum: 9007199254740991}
        max_qty: {type: [integer, 'null'], format: int64, minimum: 1, maximum: 9007199254740991}
        opens_at: {$ref: '#/components/schemas/TimeInput'}
        closes_at: {$ref: '#/components/schemas/TimeInput'}
        hot: {type: [boolean, 'null']}
        queue: {type: [boolean, 'null']}
        captcha: {type: [boolean, 'null']}
        think_ms: {type: [integer, 'null'], minimum: 0, maximum: 3600000}
        max_unpaid: {type: [integer, 'null'], minimum: 0, maximum: 1000000}
        public: {type: [boolean, 'null']}
        auto_freeze: {$ref: '#/components/schemas/AutoFreeze'}
        delete_after_ms: {type: [integer, 'null'], format: int64, minimum: 0, maximum: 315360000000}
    CountSku:
      type: object
      additionalProperties: false
      required: [on_hand, sold_seen, counted_at]
      properties:
        on_hand:
          type: integer
          format: int64
          minimum: 0
          maximum: 9007199254740991
          description: The units that belong to no sale known to the sender, held units included.
        sold_seen:
          type: integer
          format: int64
          minimum: 0
          maximum: 9007199254740991
          description: The part of sold_total that the sender had booked when it counted.
        returned_seen:
          type: [integer, 'null']
          format: int64
          minimum: 0
          maximum: 9007199254740991
          description: >
            The part of returned_total that on_hand includes. Without it, the count includes all
            returns until counted_at, and gets stale_count if there was a later one.
        counted_at:
          type: string
          format: date-time
          pattern: *timeWithZone
          description: When the sender counted. At most 60 s in the future.
        variant:
          $ref: '#/components/schemas/VariantName'
          description: countSku requires it if the SKU has variants. Not allowed in upsertSkus.
    UpsertSkus:
      type: object
      additionalProperties: false
      required: [skus]
      properties:
        skus:
          type: array
          items: {$ref: '#/components/schemas/SkuItem'}
          minItems: 1
          maxItems: 1000
    SkuItem:
      description: The settings are those of UpdateSku. A new SKU gets the defaults for the others.
      type: object
      additionalProperties: false
      required: [sku]
      properties:
        sku: {$ref: '#/components/schemas/SkuName'}
        stock:
          type: integer
          format: int64
          minimum: 0
          maximum: 9007199254740991
          description: Required for a new SKU without variants, and ignored for an existing SKU.
        count:
          $ref: '#/components/schemas/CountSku'
          description: Applied to an existing SKU. A new SKU only stores it as its last count.
        variants:
          description: Replaces stock and count. Variants that are not listed stay as they are.
          type: array
          items: {$ref: '#/components/schemas/UpsertVariant'}
          minItems: 1
          maxItems: 1000
        mode: {$ref: '#/components/schemas/Mode', description: Must match an existing SKU.}
        allocation: {$ref: '#/components/schemas/Allocation', description: Must match an existing SKU.}
        draw_at: {$ref: '#/components/schemas/TimeInput', description: Must match an existing SKU.}
        window_ms:
          type: [integer, 'null']
          minimum: 0
          maximum: 86400000
          description: Must match an existing SKU.
        public_source:
          $ref: '#/components/schemas/NullablePublicSource'
          description: Must match an existing SKU.
        waves: {$ref: '#/components/schemas/NewWaves', description: Must match an existing SKU.}
        codes: {type: [boolean, 'null'], description: Must match an existing SKU.}
        hold_ttl_ms: {type: [integer, 'null'], format: int64, minimum: 1, maximum: 31536000000}
        max_hold_ms: {type: [integer, 'null'], format: int64, minimum: 0, maximum: 31536000000}
        late_payment_ms: {type: [integer, 'null'], format: int64, minimum: 0, maximum: 315360000000}
        limit_per_user:
          type: [integer, 'null']
          format: int64
          minimum: 0
          maximum: 9007199254740991
        max_qty: {type: [integer, 'null'], format: int64, minimum: 1, maximum: 9007199254740991}
        opens_at: {$ref: '#/components/schemas/TimeInput'}
        closes_at: {$ref: '#/components/schemas/TimeInput'}
        hot: {type: [boolean, 'null']}
        queue: {type: [boolean, 'null']}
        captcha: {type: [boolean, 'null']}
        think_ms: {type: [integer, 'null'], minimum: 0, maximum: 3600000, not: *belowOneSecond}
        max_unpaid: {type: [integer, 'null'], minimum: 0, maximum: 1000000}
        public: {type: [boolean, 'null']}
        auto_freeze:
          $ref: '#/components/schemas/AutoFreeze'
          description: Replaces all limits. An empty object removes them. It cannot be null.
        delete_after_ms:
          type: [integer, 'null']
          format: int64
          minimum: 0
          maximum: 315360000000
          description: 0, or at least 1000.
        shadow_ttl_ms:
          type: [integer, 'null']
          format: int64
          minimum: 1000
          maximum: 86400000
          description: Only with a shadow key. It must match that of an existing SKU.
    UpsertVariant:
      type: object
      additionalProperties: false
      required: [variant]
      properties:
        variant: {$ref: '#/components/schemas/VariantName'}
        group: {$ref: '#/components/schemas/VariantName', description: Must match an existing variant.}
        stock:
          type: integer
          format: int64
          minimum: 0
          maximum: 9007199254740991
          description: >-
            Required for a new variant, and ignored for an existing variant. If the item has
            the setting codes, the default is 1.
        count:
          $ref: '#/components/schemas/CountSku'
          description: Applied to an existing variant. A new variant only stores it as its last count.
    SkuId:
      description: Distinguishes a SKU from earlier and later SKUs with its name. It never changes.
      type: string
      pattern: '^s[0-9a-f]{16}$'
    DeletedSku:
      type: object
      required: [sku, id, deleted_at]
      properties:
        sku: {$ref: '#/components/schemas/SkuName'}
        id: {$ref: '#/components/schemas/SkuId'}
        deleted_at: {$ref: '#/components/schemas/Time'}
    AdjustSku:
      type: object
      additionalProperties: false
      required: [delta, reason]
      properties:
        delta:
          type: integer
          format: int64
          minimum: -9007199254740991
          maximum: 9007199254740991
          not: {enum: [0]}
          description: Units to add. A negative value removes available units.
        reason: {$ref: '#/components/schemas/Reason'}
        variant: {$ref: '#/components/schemas/VariantName', description: Required if the SKU has variants.}
    WithReason:
      description: The reason is recorded in the audit log.
      type: object
      additionalProperties: false
      properties:
        reason: {$ref: '#/components/schemas/Reason'}
    EmptyRequest: {type: object, additionalProperties: false}
    AddNode:
      type: object
      additionalProperties: false
      required: [id, peer]
      properties:
        id: {$ref: '#/components/schemas/NodeId'}
        peer: {$ref: '#/components/schemas/Address', description: Peer host and port.}
    SwitchSite:
      type: object
      additionalProperties: false
      required: [site]
      properties:
        site: {$ref: '#/components/schemas/NodeId', description: The new primary site. Sites are named like nodes.}
        allow_fewer_voters:
          type: boolean
          description: Switches even if the site has fewer voters than the primary site. The default is false.
        reason: {$ref: '#/components/schemas/Reason'}
    TransferShard:
      description: Without a target, the cluster picks the new leader.
      type: object
      additionalProperties: false
      properties:
        to: {$ref: '#/components/schemas/NodeId'}
        reason: {$ref: '#/components/schemas/Reason'}
    RotateTicketKey:
      type: object
      additionalProperties: false
      properties:
        revoke: {type: boolean, description: Makes all tickets invalid. The default is false.}
        reason: {$ref: '#/components/schemas/Reason'}
    RebuildReplica:
      type: object
      additionalProperties: false
      required: [node]
      properties:
        node: {$ref: '#/components/schemas/NodeId'}
    UpdateLimits:
      description: null leaves a member unchanged. A rate of 0 means no limit, an empty URL none.
      type: object
      additionalProperties: false
      properties:
        enabled:
          type: [boolean, 'null']
          description: Turns rates and reports on.
        limited_rps:
          type: [integer, 'null']
          format: int64
          minimum: 0
          maximum: 100000000
          description: Orders per second above which a node accepts only priority orders.
        reject_rps:
          type: [integer, 'null']
          format: int64
          minimum: 0
          maximum: 100000000
          description: Orders per second above which a node rejects all orders.
        burst:
          type: [integer, 'null']
          format: int64
          minimum: 1
          maximum: 100000000
          description: Capacity of both token buckets, in orders.
        identity_ttl_ms:
          type: [integer, 'null']
          format: int64
          minimum: 1000
          maximum: 2592000000
          description: Maximum age of an identity token.
        redirect_url:
          type: [string, 'null']
          maxLength: 512
          pattern: '^(https?://([\w.-]+|\[[0-9A-Fa-f:.]+\])(:\d{1,5})?([/?#]([!-$&-~]|%[0-9A-Fa-f]{2})*)?)?$'
          description: Page for users, returned with each rejection.
        divert_url:
          type: [string, 'null']
          maxLength: 512
          pattern: &baseUrl
            '^(https?://([\w.-]+|\[[0-9A-Fa-f:.]+\])(:\d{1,5})?(/([!"$&->@-~]|%[0-9A-Fa-f]{2})*)?)?$'
          description: Base URL of the overflow cluster.
        report_url:
          type: [string, 'null']
          maxLength: 512
          pattern: *baseUrl
          description: Base URL of a Prometheus Pushgateway.
        report_interval_ms:
          type: [integer, 'null']
          format: int64
          minimum: 1000
          maximum: 2592000000
          description: Interval between reports.
        payment_rps:
          type: [integer, 'null']
          format: int64
          minimum: 0
          maximum: 100000000
          description: Payments per second and node.
        degradation:
          type: [string, 'null']
          enum: [none, reduced, priority_only, payments_only, null]
        trace_ppm:
          type: [integer, 'null']
          format: int64
          minimum: 0
          maximum: 1000000
          description: Traces in a million that nodes export. Each degradation level divides it by ten.
        reason: {$ref: '#/components/schemas/Reason'}
    UpdateSettings:
      description: null leaves a setting unchanged.
      type: object
      additionalProperties: false
      properties:
        retention_ms:
          type: [integer, 'null']
          format: int64
          minimum: 61000
          maximum: 315360000000
          description: How long a settled order and its idempotency key stay in memory.
        sold_retention_ms:
          type: [integer, 'null']
          format: int64
          minimum: 61000
          maximum: 315360000000
          description: Replaces retention_ms for sold orders and paid refunds if it is longer.
        max_open_orders_per_sku:
          type: [integer, 'null']
          format: int64
          minimum: 1
          maximum: 9007199254740991
          description: Maximum number of open and held orders.
        max_nodes: {type: [integer, 'null'], format: int64, minimum: 1, maximum: 64}

    # Responses
    Erasure:
      description: >-
        What this call has matched in memory. Orders that only the database has are erased too, but
        are not counted. Nor is what an earlier attempt has erased.
      type: object
      required: [result, skus, orders, cancelled_entries, unpaid_orders]
      properties:
        result: {type: string, enum: [erased, no_match], description: no_match means that no SKU had the name.}
        skus: {type: integer, format: int64, description: The SKUs that had the name.}
        orders: {type: integer, format: int64, description: The user's orders.}
        cancelled_entries: {type: integer, format: int64, description: The orders that were entries and can no longer win.}
        unpaid_orders: {type: integer, format: int64, description: The orders that stay open or held and can still be paid.}
    EmptyObject: {type: object, properties: {}}
    Order:
      type: object
      description: Has sku, variant, ref, qty, amount and returned_qty only if it has exactly one line.
      required: [id, user, state, mode, created_at, updated_at, as_of_index, revision, lines]
      properties:
        id: {$ref: '#/components/schemas/OrderId'}
        sku: {$ref: '#/components/schemas/SkuName'}
        variant: {$ref: '#/components/schemas/VariantName'}
        ref: {$ref: '#/components/schemas/LineRef'}
        user: {type: string, description: Empty if the user was erased.}
        qty: {$ref: '#/components/schemas/Count'}
        amount: {$ref: '#/components/schemas/Amount'}
        total: {$ref: '#/components/schemas/LineSum', description: What the order costs. Present if all its lines have amounts.}
        paid_amount: {$ref: '#/components/schemas/Amount', description: The amount that the order's payment has named.}
        state: {$ref: '#/components/schemas/OrderState'}
        mode: {$ref: '#/components/schemas/Mode'}
        client_ref: {$ref: '#/components/schemas/ClientRef'}
        payment_id: {$ref: '#/components/schemas/Name'}
        expires_at:
          $ref: '#/components/schemas/Time'
          description: Absent in mode on_order, and for an entry that has not won.
        returned_qty: {$ref: '#/components/schemas/PositiveCount'}
        created_at: {$ref: '#/components/schemas/Time'}
        updated_at: {$ref: '#/components/schemas/Time'}
        as_of_index: {$ref: '#/components/schemas/LogIndex'}
        revision: {$ref: '#/components/schemas/Revision'}
        lines:
          description: Sorted by sku, variant, kind and ref.
          type: array
          items: {$ref: '#/components/schemas/Line'}
          minItems: 1
          maxItems: 100
        dropped:
          description: The optional lines that the placement or the latest change could not get.
          type: array
          items: {$ref: '#/components/schemas/DroppedLine'}
          minItems: 1
          maxItems: 100
        score: {$ref: '#/components/schemas/Score', description: Only with the allocation score.}
        wave: {$ref: '#/components/schemas/WaveName'}
        incentive: {$ref: '#/components/schemas/Incentive', description: Present with wave.}
        won_at: {$ref: '#/components/schemas/Time', description: When the entry became a hold.}
        lost_at: {$ref: '#/components/schemas/Time', description: When the entry lost.}
        refund_amount:
          $ref: '#/components/schemas/Count'
          description: >-
            What to pay back for this return, summed over its lines. Only in the response of
            returnOrder, and only if a returned line has an amount.
    Line:
      type: object
      required: [sku, kind, qty]
      properties:
        sku: {$ref: '#/components/schemas/SkuName'}
        variant: {$ref: '#/components/schemas/VariantName'}
        ref: {$ref: '#/components/schemas/LineRef'}
        kind: {$ref: '#/components/schemas/LineKind'}
        qty: {$ref: '#/components/schemas/Count'}
        unit_price: {$ref: '#/components/schemas/Amount', description: Only for the goods of a priced order.}
        discounts: {$ref: '#/components/schemas/Discounts', description: Present with unit_price.}
        amount: {$ref: '#/components/schemas/Amount', description: 'For all units, even after a return.'}
        returned_qty: {$ref: '#/components/schemas/PositiveCount'}
    DroppedLine:
      type: object
      required: [sku, kind, code]
      properties:
        sku: {$ref: '#/components/schemas/SkuName'}
        variant: {$ref: '#/components/schemas/VariantName'}
        ref: {$ref: '#/components/schemas/LineRef'}
        kind: {$ref: '#/components/schemas/LineKind'}
        code: {$ref: '#/components/schemas/ProblemCode', description: Why the line was refused.}
    Payment:
      oneOf:
        - $ref: '#/components/schemas/ConfirmedPayment'
        - $ref: '#/components/schemas/RefundDuePayment'
      discriminator:
        propertyName: result
        mapping:
          confirmed: '#/components/schemas/ConfirmedPayment'
          refund_due: '#/components/schemas/RefundDuePayment'
    ConfirmedPayment:
      description: The payment bought the order.
      type: object
      required: [result, payment_id, order]
      properties:
        result: {type: string, const: confirmed}
        late: {type: boolean, enum: [true], description: The payment bought an expired order.}
        payment_id: {$ref: '#/components/schemas/Name'}
        order: {$ref: '#/components/schemas/Order'}
    RefundDuePayment:
      description: The payment bought nothing. Refund it, unless it has refunded_at.
      type: object
      required: [result, reason, payment_id, order]
      properties:
        result: {type: string, const: refund_due}
        amount: {$ref: '#/components/schemas/Amount', description: The amount that the payment has named.}
        reason: {$ref: '#/components/schemas/RefundReason'}
        refunded_at: {$ref: '#/components/schemas/Time'}
        payment_id: {$ref: '#/components/schemas/Name'}
        order:
          anyOf:
            - $ref: '#/components/schemas/Order'
            - $ref: '#/components/schemas/EvictedOrder'
    EvictedOrder:
      description: An order that has left memory.
      type: object
      required: [id]
      properties:
        id: {$ref: '#/components/schemas/OrderId'}
    Refund:
      type: object
      required: [payment_id, reason, refunded_at]
      properties:
        payment_id: {$ref: '#/components/schemas/Name'}
        amount: {$ref: '#/components/schemas/Amount', description: The amount that the payment has named.}
        reason: {$ref: '#/components/schemas/RefundReason'}
        refunded_at: {$ref: '#/components/schemas/Time'}
    SkuSettings:
      description: CreateSku describes the settings. max_hold_ms is the value in effect, never 0.
      type: object
      required:
        [mode, hold_ttl_ms, max_hold_ms, late_payment_ms, limit_per_user, max_qty, opens_at,
         closes_at, hot, queue, think_ms, captcha, max_unpaid, public, allocation, draw_at,
         window_ms, public_source, waves, delete_after_ms, auto_freeze, codes]
      properties:
        mode: {$ref: '#/components/schemas/Mode'}
        hold_ttl_ms: {$ref: '#/components/schemas/PositiveCount'}
        max_hold_ms: {$ref: '#/components/schemas/PositiveCount'}
        late_payment_ms: {$ref: '#/components/schemas/Count'}
        limit_per_user: {$ref: '#/components/schemas/Count'}
        max_qty: {$ref: '#/components/schemas/PositiveCount'}
        opens_at: {$ref: '#/components/schemas/NullableTime'}
        closes_at: {$ref: '#/components/schemas/NullableTime'}
        hot: {type: boolean}
        queue: {type: boolean}
        captcha: {type: boolean}
        think_ms: {$ref: '#/components/schemas/Count'}
        max_unpaid: {$ref: '#/components/schemas/Count'}
        public: {type: boolean}
        allocation: {$ref: '#/components/schemas/Allocation'}
        draw_at:
          $ref: '#/components/schemas/NullableTime'
          description: With window_ms, it is null until the first entry.
        window_ms: {$ref: '#/components/schemas/Count'}
        public_source: {$ref: '#/components/schemas/PublicSource'}
        waves: {type: array, maxItems: 8, items: {$ref: '#/components/schemas/Wave'}}
        codes: {type: boolean}
        delete_after_ms: {$ref: '#/components/schemas/Count'}
        auto_freeze: {$ref: '#/components/schemas/AutoFreeze'}
    Wave:
      description: NewWave describes the fields.
      type: object
      required: [name, opens_at, cap, incentive]
      properties:
        name: {$ref: '#/components/schemas/WaveName'}
        opens_at: {$ref: '#/components/schemas/Time', description: Also if after_ms has set it.}
        after_ms: {$ref: '#/components/schemas/Count', description: Absent if opens_at was given.}
        cap: {$ref: '#/components/schemas/Count'}
        incentive: {$ref: '#/components/schemas/Incentive'}
    Sku:
      description: stock = available + held + sold. The counters of a SKU with variants are their sums.
      allOf:
        - $ref: '#/components/schemas/SkuSettings'
        - type: object
          required:
            [sku, stock, available, held, sold, sold_total, returned_total,
             shortfall, counted_at, entries, frozen,
             id, shard, leader, as_of_index]
          properties:
            sku: {$ref: '#/components/schemas/SkuName'}
            id: {$ref: '#/components/schemas/SkuId'}
            stock: {$ref: '#/components/schemas/Count'}
            available: {$ref: '#/components/schemas/Count'}
            held: {$ref: '#/components/schemas/Count'}
            sold: {$ref: '#/components/schemas/Count'}
            sold_total:
              $ref: '#/components/schemas/Count'
              description: Units ever sold. Returns do not lower it.
            returned_total:
              $ref: '#/components/schemas/Count'
              description: Units ever returned to the stock. A return without restock does not count.
            shortfall:
              $ref: '#/components/schemas/Count'
              description: Units that the last count did not cover.
            counted_at: {$ref: '#/components/schemas/Time', description: A new count must be later.}
            variant_count: {$ref: '#/components/schemas/PositiveCount', description: Absent without variants.}
            variant:
              $ref: '#/components/schemas/Variant'
              description: Only from an adjustment, a count or an addition of exactly one variant.
            entries: {$ref: '#/components/schemas/Count', description: Orders in the state entered.}
            commitment:
              $ref: '#/components/schemas/Hash'
              description: The SHA-256 of the draw's seed. Absent unless the SKU is ranked.
            frozen: {type: boolean}
            recovering: {type: boolean, description: True from a restore until the SKU is reopened. Otherwise absent.}
            shard: {$ref: '#/components/schemas/Count'}
            leader: {type: string, description: Node ID. Empty if there is no leader.}
            as_of_index: {$ref: '#/components/schemas/LogIndex'}
            shadow_ttl_ms: {$ref: '#/components/schemas/Count', description: Only a shadow SKU has it.}
    Variant:
      description: Sku describes the counters.
      type: object
      required:
        [variant, stock, available, held, sold, sold_total, returned_total, shortfall, counted_at,
         as_of_index]
      properties:
        variant: {$ref: '#/components/schemas/VariantName'}
        group: {$ref: '#/components/schemas/VariantName'}
        stock: {$ref: '#/components/schemas/Count'}
        available: {$ref: '#/components/schemas/Count'}
        held: {$ref: '#/components/schemas/Count'}
        sold: {$ref: '#/components/schemas/Count'}
        sold_total: {$ref: '#/components/schemas/Count'}
        returned_total: {$ref: '#/components/schemas/Count'}
        shortfall: {$ref: '#/components/schemas/Count'}
        counted_at: {$ref: '#/components/schemas/Time'}
        as_of_index: {$ref: '#/components/schemas/LogIndex'}
    VariantPage:
      type: object
      required: [variants]
      properties:
        variants: {type: array, maxItems: 1000, items: {$ref: '#/components/schemas/Variant'}}
        next_cursor: {type: string, description: Absent on the last page.}
    VariantAvailability:
      type: object
      required: [variants]
      properties:
        variants:
          description: The available units by variant. Empty for a SKU without variants.
          type: object
          additionalProperties: {$ref: '#/components/schemas/Count'}
    Reopened:
      type: object
      required: [reopened, left_frozen, broken]
      properties:
        reopened: {type: array, items: {type: string}}
        left_frozen:
          type: array
          items: {type: string}
          description: SKUs that an operator or auto_freeze has frozen. Their recovery has ended.
        broken:
          type: array
          items: {type: string}
          description: SKUs with a violated invariant, which accept no change.
        next_cursor: {type: string, description: Absent on the last page.}
    Shortfall:
      type: object
      required: [shortfall, orders]
      properties:
        shortfall: {$ref: '#/components/schemas/Count'}
        orders:
          description: The newest held orders that together cover the shortfall, newest first.
          type: array
          maxItems: 100
          items: {$ref: '#/components/schemas/Order'}
    Draw:
      type: object
      required: [state, commitment, draw_at, public_source]
      properties:
        state: {$ref: '#/components/schemas/DrawState'}
        commitment: {$ref: '#/components/schemas/Hash', description: The SHA-256 of seed.}
        draw_at:
          $ref: '#/components/schemas/NullableTime'
          description: With window_ms, it is null until the first entry.
        public_source: {$ref: '#/components/schemas/PublicSource'}
        digest:
          $ref: '#/components/schemas/Hash'
          description: A hash chain over all entries. Absent in the state entering.
        seed: {$ref: '#/components/schemas/Hash', description: Only in the state drawn.}
        public_value:
          type: string
          description: Only in the state drawn. Empty without public_source.
        entries:
          description: >-
            The orders from before draw_at in log order, including cancelled orders. Absent in the
            state entering, and in the response of submitDraw.
          type: array
          maxItems: 10000
          items: {$ref: '#/components/schemas/DrawEntry'}
        next_cursor: {type: string, description: Absent on the last page.}
    DrawState:
      description: A sealed draw has all its entries, and waits for its public value.
      type: string
      enum: [entering, sealed, drawn, called_off]
    DrawEntry:
      type: object
      required: [id, qty, score, wave, variant, result]
      properties:
        id: {$ref: '#/components/schemas/OrderId'}
        qty: {$ref: '#/components/schemas/PositiveCount', description: The quantity as placed.}
        score: {$ref: '#/components/schemas/Score', description: 0 without a score.}
        wave: {type: string, description: Empty without a wave.}
        variant: {type: string, description: Empty without variants.}
        result: {$ref: '#/components/schemas/EntryResult'}
    EntryResult:
      description: An entry stays won, whatever happens to its hold.
      type: string
      enum: [entered, won, lost, cancelled]
    SkuPage:
      type: object
      required: [skus]
      properties:
        skus: {type: array, maxItems: 1000, items: {$ref: '#/components/schemas/Sku'}}
        next_cursor: {type: string, description: Absent on the last page.}
    Availability:
      type: object
      required: [sku, state, available, held, sold, entries, server_time, as_of_index]
      properties:
        sku: {$ref: '#/components/schemas/SkuName'}
        state: {$ref: '#/components/schemas/SaleState'}
        available: {$ref: '#/components/schemas/Count'}
        held: {$ref: '#/components/schemas/Count'}
        sold: {$ref: '#/components/schemas/Count'}
        entries: {$ref: '#/components/schemas/Count', description: Orders in the state entered.}
        variant_count: {$ref: '#/components/schemas/PositiveCount', description: Absent without variants.}
        opens_at: {$ref: '#/components/schemas/Time'}
        closes_at: {$ref: '#/components/schemas/Time'}
        server_time: {$ref: '#/components/schemas/Time'}
        as_of_index: {$ref: '#/components/schemas/LogIndex'}
    PublicAvailability:
      type: object
      required: [sku, state, available]
      properties:
        sku: {$ref: '#/components/schemas/SkuName'}
        state: {$ref: '#/components/schemas/SaleState'}
        available: {$ref: '#/components/schemas/Count'}
        opens_at: {$ref: '#/components/schemas/Time', description: 'With waves, the start of the first wave.'}
        draw_at: {$ref: '#/components/schemas/Time', description: 'The end of the entry period, once it is fixed.'}
        closes_at: {$ref: '#/components/schemas/Time'}
    AvailabilityResults:
      type: object
      required: [results]
      properties:
        results:
          type: array
          items: {$ref: '#/components/schemas/AvailabilityResult'}
          minItems: 1
          maxItems: 200
    AvailabilityResult:
      oneOf:
        - $ref: '#/components/schemas/AvailabilityItem'
        - $ref: '#/components/schemas/FailedItem'
    AvailabilityItem:
      type: object
      required: [status, availability]
      properties:
        status: {type: integer, const: 200}
        availability: {$ref: '#/components/schemas/Availability'}
    OrderSource:
      description: >-
        Orders from memory are current, and sorted newest first. The database also has the evicted
        orders, but it may lag, and is not sorted by time.
      type: string
      enum: [memory, database]
    OrderPage:
      type: object
      required: [orders, source]
      properties:
        orders: {type: array, maxItems: 1000, items: {$ref: '#/components/schemas/Order'}}
        source: {$ref: '#/components/schemas/OrderSource'}
        partial:
          description: Present if the search has not yet examined all orders, so later pages may have newer ones.
          type: boolean
        older_in_database:
          description: >-
            Present if orders may have left memory, which source=database finds. A search by id, or with
            only sku and user, never has it.
          type: boolean
        next_cursor: {type: string, description: Absent on the last page.}
    RefundPage:
      type: object
      required: [refunds]
      properties:
        refunds: {type: array, maxItems: 1000, items: {$ref: '#/components/schemas/DueRefund'}}
        next_cursor: {type: string, description: Absent on the last page.}
    DueRefund:
      type: object
      required: [order_id, sku, payment_id, reason, due_at]
      properties:
        order_id: {$ref: '#/components/schemas/OrderId'}
        sku: {$ref: '#/components/schemas/SkuName'}
        payment_id: {$ref: '#/components/schemas/Name'}
        amount: {$ref: '#/components/schemas/Amount', description: The amount that the payment has named.}
        reason: {$ref: '#/components/schemas/RefundReason'}
        due_at: {$ref: '#/components/schemas/Time'}
    Position:
      type: object
      required: [sku, state, poll_after_ms, server_time]
      properties:
        sku: {$ref: '#/components/schemas/SkuName'}
        state: {$ref: '#/components/schemas/TicketState'}
        ahead:
          $ref: '#/components/schemas/Count'
          description: Estimated number of users ahead. Absent while the cohort is open.
        poll_after_ms: {type: integer, minimum: 1000, maximum: 600000}
        opens_at: {$ref: '#/components/schemas/Time'}
        server_time: {$ref: '#/components/schemas/Time'}
    PositionWithTicket:
      allOf:
        - $ref: '#/components/schemas/Position'
        - type: object
          required: [ticket]
          properties:
            ticket: {$ref: '#/components/schemas/Ticket'}
    Outcome:
      oneOf:
        - $ref: '#/components/schemas/AcceptedOutcome'
        - $ref: '#/components/schemas/FencedOutcome'
      discriminator:
        propertyName: outcome
        mapping:
          accepted: '#/components/schemas/AcceptedOutcome'
          fenced: '#/components/schemas/FencedOutcome'
    AcceptedOutcome:
      description: The key has placed an order, which may have ended since.
      type: object
      required: [outcome, current_state, order]
      properties:
        outcome: {type: string, const: accepted}
        current_state: {$ref: '#/components/schemas/OrderState'}
        order: {$ref: '#/components/schemas/Order', description: The order as it was placed.}
    FencedOutcome:
      description: The key has placed no order, and never will.
      type: object
      required: [outcome]
      properties:
        outcome: {type: string, const: fenced}
    BatchResults:
      type: object
      required: [results]
      properties:
        results:
          type: array
          items: {$ref: '#/components/schemas/BatchResult'}
          minItems: 1
          maxItems: 8192
    BatchResult:
      oneOf:
        - $ref: '#/components/schemas/PlacedItem'
        - $ref: '#/components/schemas/ChangedItem'
        - $ref: '#/components/schemas/PaidItem'
        - $ref: '#/components/schemas/FailedItem'
    PlacedItem:
      type: object
      required: [status, order]
      properties:
        status: {type: integer, const: 201}
        replayed: {type: boolean, enum: [true]}
        current_state:
          $ref: '#/components/schemas/OrderState'
          description: Present if order repeats an earlier response, and so may be outdated.
        order: {$ref: '#/components/schemas/Order'}
    ChangedItem:
      description: The result of confirm, cancel, change or return. Only a return is marked as a replay.
      type: object
      required: [status, order]
      properties:
        status: {type: integer, const: 200}
        replayed: {type: boolean, enum: [true]}
        current_state:
          $ref: '#/components/schemas/OrderState'
          description: Present if order repeats an earlier response, and so may be outdated.
        order: {$ref: '#/components/schemas/Order'}
    PaidItem:
      description: The result of pay.
      type: object
      required: [status, payment]
      properties:
        status: {type: integer, const: 200}
        payment: {$ref: '#/components/schemas/Payment'}
    FailedItem:
      description: An item of a batch that failed. With status 500 or 504, its outcome is unknown.
      type: object
      required: [status, problem]
      properties:
        status: {$ref: '#/components/schemas/ProblemStatus'}
        problem: {$ref: '#/components/schemas/Problem'}
    SkuResults:
      type: object
      required: [results]
      properties:
        results:
          type: array
          items: {$ref: '#/components/schemas/SkuResult'}
          minItems: 1
          maxItems: 1000
    SkuResult:
      oneOf:
        - $ref: '#/components/schemas/UpsertedItem'
        - $ref: '#/components/schemas/FailedItem'
    UpsertedItem:
      type: object
      required: [status, result]
      properties:
        status: {type: integer, enum: [200, 201], description: 201 if the SKU was created.}
        result: {$ref: '#/components/schemas/UpsertResult'}
    UpsertResult:
      description: unchanged means that no setting and no balance changed.
      type: string
      enum: [created, updated, unchanged]
    ProblemCode:
      description: The cause of a problem. docs/reference/api.md has the next step for each code.
      type: string
      enum:
        [malformed_json, duplicate_field, unknown_field, missing_field, invalid_value, bad_path,
         idempotency_key_missing, idempotency_key_invalid, unauthenticated, forbidden,
         not_started, ended, route_not_found, sku_not_found, order_not_found, node_not_found,
         shard_not_found, change_not_found, outcome_not_seen, method_not_allowed, body_timeout,
         body_too_large, batch_too_large, unsupported_media_type, sold_out, sold_out_pending,
         insufficient_stock, limit_exceeded, fenced, order_expired, invalid_state,
         duplicate_payment, sku_exists, idempotency_key_reused, qty_above_max, frozen, internal,
         cursor_expired, cluster_restored, stale_count, sku_in_use, revision_mismatch,
         overloaded, no_leader, draining, deadline_exceeded, outcome_unknown, hold_above_max,
         identity_invalid, challenge_required, ticket_required, ticket_not_active,
         ticket_used, too_many_unpaid, rate_limited,
         payment_refused, payment_bought_order, too_many_refunds, diverted, degraded,
         entries_waiting, wave_sold_out, draw_expired, precondition_failed, sku_replaced, sku_id_required, settings_changed,
         variant_not_found, price_changed, underpaid]
    ProblemStatus:
      type: integer
      enum: [307, 400, 401, 403, 404, 405, 408, 409, 410, 412, 413, 415, 422, 423, 429, 500, 503, 504]
    ConflictingState:
      description: The state of the order, the cluster or the feed that forbids a call.
      type: string
      enum:
        [open, held, confirmed, cancelled, expired, returned, entered, lost,
         not_created, already_created, other_cluster, node_exists, node_removed, node_leaving,
         duplicate_address, too_many_nodes, last_voter, quorum_loss, node_unreachable,
         shard_unreachable, change_in_progress, change_ended, stale_plan, level_too_low, not_voter,
         unreachable, standby_behind, fewer_voters, feed_disabled]
    Problem:
      description: Branch on code. Each optional field names the codes that can have it.
      type: object
      required: [type, title, status, detail, code, retryable, request_id]
      properties:
        type: {type: string, pattern: '^urn:holdfast:problem:[a-z_]+$'}
        title: {type: string}
        status: {type: integer, minimum: 300, maximum: 599}
        detail: {type: string, description: The cause and the next step. The wording may change.}
        code: {$ref: '#/components/schemas/ProblemCode'}
        retryable: {type: boolean, description: Whether the same request may succeed later.}
        request_id: {type: string}
        field:
          type: string
          description: >-
            The field, parameter or header at fault. With invalid_value, duplicate_field,
            unknown_field, missing_field, idempotency_key_invalid.
        reason:
          type: string
          description: >-
            What is wrong with the value; for a SKU in use, unpaid_orders or selling.
            With invalid_value, sku_in_use, idempotency_key_invalid.
        promotion: {type: string, description: The id of the promotion at fault. With invalid_value.}
        differs:
          type: array
          items: {type: string}
          description: The fields with other values. With idempotency_key_reused, sku_exists, settings_changed.
        opens_at: {$ref: '#/components/schemas/Time', description: With not_started.}
        closes_at: {$ref: '#/components/schemas/Time', description: With ended.}
        expired_at: {$ref: '#/components/schemas/Time', description: With order_expired.}
        counted_at: {$ref: '#/components/schemas/Time', description: With stale_count.}
        next_release_at:
          $ref: '#/components/schemas/Time'
          description: When the next hold ends. With sold_out_pending.
        available: {$ref: '#/components/schemas/Count', description: With insufficient_stock.}
        held: {$ref: '#/components/schemas/Count', description: With sold_out_pending.}
        limit:
          $ref: '#/components/schemas/Count'
          description: With limit_exceeded, too_many_unpaid, batch_too_large.
        used:
          $ref: '#/components/schemas/Count'
          description: The user's part of limit. With limit_exceeded, too_many_unpaid.
        max_qty: {$ref: '#/components/schemas/Count', description: With qty_above_max.}
        max_hold_ms: {$ref: '#/components/schemas/Count', description: With hold_above_max.}
        limit_bytes: {$ref: '#/components/schemas/Count', description: With body_too_large.}
        returnable:
          $ref: '#/components/schemas/Count'
          description: Units that are not returned yet. With invalid_state, payment_bought_order.
        state: {$ref: '#/components/schemas/ConflictingState', description: With invalid_state.}
        first_payment_id:
          type: string
          description: The payment that bought the order. With duplicate_payment.
        order_id:
          $ref: '#/components/schemas/OrderId'
          description: >-
            The user's newest order, if it is unpaid and belongs to this API key's name.
            With limit_exceeded, too_many_unpaid.
        oldest_cursor:
          type: string
          description: The cursor behind the deleted events. With cursor_expired.
        lost_after:
          description: >-
            The last log index that survived the restore, by shard. Null if unknown.
            With cluster_restored.
          type: [object, 'null']
          additionalProperties: {$ref: '#/components/schemas/Count'}
        bound: {type: string, description: 'The limit that was reached. With overloaded, no_leader.'}
        redirect_url: {type: string, description: A page for the rejected user. With overloaded.}
        degradation: {$ref: '#/components/schemas/Degradation', description: With degraded.}
        ahead:
          $ref: '#/components/schemas/Count'
          description: Estimated number of users ahead. With ticket_not_active.
        challenge: {type: string, description: With challenge_required.}
        captcha:
          type: string
          description: >-
            A data URL of a PNG picture or a WAV recording with six digits, if the challenge is new and
            needs an answer. With challenge_required.
        wait_ms: {$ref: '#/components/schemas/Count', description: With challenge_required.}
        revision:
          $ref: '#/components/schemas/Revision'
          description: The order's current revision. With revision_mismatch.
        quote: {$ref: '#/components/schemas/Quote', description: The current price. With price_changed.}
        total: {$ref: '#/components/schemas/LineSum', description: What the order costs. With underpaid.}
        ready: {type: boolean, enum: [false], description: Only from getReady.}
        checks:
          type: array
          items: {$ref: '#/components/schemas/Check'}
          description: Only from getReady.
        checks_omitted: {$ref: '#/components/schemas/Count', description: Only from getReady.}
        sku:
          $ref: '#/components/schemas/SkuName'
          description: >-
            The SKU of the line at fault. Of several, it is the first entry of refused that is not
            retryable, or else the first entry.
        variant: {$ref: '#/components/schemas/VariantName', description: The variant at fault.}
        ref: {$ref: '#/components/schemas/LineRef', description: The label of the line at fault.}
        refused:
          description: One required line of each SKU that was found to fail, sorted by SKU.
          type: array
          items: {$ref: '#/components/schemas/RefusedLine'}
          minItems: 1
    RefusedLine:
      description: Has the optional fields of its code, like Problem.
      type: object
      required: [sku, code]
      properties:
        sku: {$ref: '#/components/schemas/SkuName'}
        variant: {$ref: '#/components/schemas/VariantName'}
        ref: {$ref: '#/components/schemas/LineRef'}
        code: {$ref: '#/components/schemas/ProblemCode'}
        field: {type: string}
        reason: {type: string}
        opens_at: {$ref: '#/components/schemas/Time'}
        closes_at: {$ref: '#/components/schemas/Time'}
        next_release_at: {$ref: '#/components/schemas/Time'}
        available: {$ref: '#/components/schemas/Count'}
        held: {$ref: '#/components/schemas/Count'}
        limit: {$ref: '#/components/schemas/Count'}
        used: {$ref: '#/components/schemas/Count'}
        max_qty: {$ref: '#/components/schemas/Count'}
        max_hold_ms: {$ref: '#/components/schemas/Count'}
        order_id: {$ref: '#/components/schemas/OrderId'}
        ahead: {$ref: '#/components/schemas/Count'}
    Live:
      type: object
      required: [live]
      properties:
        live: {type: boolean, enum: [true]}
    Ready:
      type: object
      required: [ready]
      properties:
        ready: {type: boolean, enum: [true]}
        checks: {type: array, items: {$ref: '#/components/schemas/Check'}}
    Check:
      type: object
      required: [name, ok]
      properties:
        name: {type: string}
        ok: {type: boolean}
        advisory: {type: boolean, enum: [true], description: Does not affect readiness.}
        detail: {type: string, description: Shown only to administrators.}
    Version:
      type: object
      required: [version, commit, go]
      properties:
        version: {type: string}
        commit: {type: string}
        go: {type: string}
    Cluster:
      type: object
      required: [cluster_id, node, epoch, level, primary_site, meta, nodes, changes, ended, settings]
      properties:
        cluster_id: {type: string}
        node: {type: string, description: The responding node.}
        epoch: {$ref: '#/components/schemas/Count', description: Incremented by each restore.}
        level: {$ref: '#/components/schemas/Count', description: Feature level in use.}
        primary_site: {type: string, description: The site that votes. Nodes of another site are standby nodes.}
        meta: {$ref: '#/components/schemas/MetaGroup'}
        nodes: {type: array, items: {$ref: '#/components/schemas/Node'}}
        changes:
          type: array
          items: {$ref: '#/components/schemas/Change'}
          description: Changes in progress.
        ended:
          type: array
          items: {$ref: '#/components/schemas/Change'}
          description: Recently ended changes, oldest first.
        settings: {$ref: '#/components/schemas/Settings'}
    MetaGroup:
      description: The Raft group that stores the cluster metadata.
      type: object
      required: [leader, term, voters]
      properties:
        leader: {type: string, description: Node ID. Empty if there is no leader.}
        term: {$ref: '#/components/schemas/Count'}
        voters: {type: array, items: {type: string}}
    Node:
      type: object
      required: [id, site, zone, peer, http, admin, state, shards_led, version]
      properties:
        id: {type: string}
        site: {type: string}
        zone: {type: string, description: Empty if the node has no zone.}
        peer: {type: string}
        http: {type: string}
        admin: {type: string}
        state: {type: string, enum: [alive, unreachable, leaving]}
        shards_led: {$ref: '#/components/schemas/Count'}
        version: {type: string}
        clock_offset_ms:
          type: integer
          format: int64
          description: How far the clock is ahead of the responding node's, if recently measured.
        memory_used_bytes:
          $ref: '#/components/schemas/Count'
          description: Heap size after the last garbage collection.
        memory_limit_bytes: {$ref: '#/components/schemas/Count'}
        duplicate:
          type: string
          description: Why a second process with this ID was rejected in the last ten minutes.
    Change:
      description: A membership change.
      type: object
      required: [id, kind, state, started_at, steps_done, steps_total]
      properties:
        id: {type: string}
        kind: {type: string, enum: [add, remove, balance, rebuild, switch]}
        node: {type: string}
        shard: {$ref: '#/components/schemas/Count', description: Only for rebuild.}
        state: {type: string, enum: [running, completed, aborted]}
        reason: {type: string, description: Why the change was aborted.}
        started_at: {$ref: '#/components/schemas/Time'}
        ended_at: {$ref: '#/components/schemas/Time'}
        steps_done: {$ref: '#/components/schemas/Count'}
        steps_total: {$ref: '#/components/schemas/Count'}
        steps:
          type: array
          items: {$ref: '#/components/schemas/Step'}
          description: Present while the change is running.
    Step:
      type: object
      required: [step, state]
      properties:
        step: {type: string}
        state: {type: string, enum: [pending, done, failed]}
        reason: {type: string, description: Why the step failed. Failed steps are retried.}
    Plan:
      type: object
      required: [plan]
      properties:
        plan: {type: array, items: {type: string}}
        change: {type: string, description: ID of the change that executes the plan.}
    Limits:
      description: UpdateLimits describes the members.
      type: object
      required: [enabled, limited_rps, reject_rps, burst, identity_ttl_ms, redirect_url, divert_url,
                 report_url, report_interval_ms, payment_rps, degradation, trace_ppm]
      properties:
        enabled: {type: boolean}
        limited_rps: {$ref: '#/components/schemas/Count'}
        reject_rps: {$ref: '#/components/schemas/Count'}
        burst: {$ref: '#/components/schemas/PositiveCount'}
        identity_ttl_ms: {$ref: '#/components/schemas/PositiveCount'}
        redirect_url: {type: string}
        divert_url: {type: string}
        report_url: {type: string}
        report_interval_ms: {$ref: '#/components/schemas/PositiveCount'}
        payment_rps: {$ref: '#/components/schemas/Count'}
        degradation: {$ref: '#/components/schemas/Degradation'}
        trace_ppm: {$ref: '#/components/schemas/Count'}
    Settings:
      type: object
      required: [retention_ms, sold_retention_ms, max_open_orders_per_sku, max_nodes]
      properties:
        retention_ms: {$ref: '#/components/schemas/Count'}
        sold_retention_ms: {$ref: '#/components/schemas/Count'}
        max_open_orders_per_sku: {$ref: '#/components/schemas/Count'}
        max_nodes: {$ref: '#/components/schemas/Count'}
    Shards:
      type: object
      required: [shards]
      properties:
        shards: {type: array, items: {$ref: '#/components/schemas/Shard'}}
    Shard:
      type: object
      required: [id, leader, term, commit_index, replicas, flush]
      properties:
        id: {$ref: '#/components/schemas/Count'}
        leader: {type: string, description: Node ID. Empty if there is no leader.}
        term: {$ref: '#/components/schemas/Count'}
        commit_index: {$ref: '#/components/schemas/Count'}
        replicas: {type: array, items: {$ref: '#/components/schemas/Replica'}}
        flush: {type: array, items: {$ref: '#/components/schemas/Flush'}}
    Replica:
      description: Replicas with the same hash_index have the same state_hash.
      type: object
      required: [node, role, applied_index, trailing, lag_ms, hash_index, state_hash]
      properties:
        node: {type: string}
        role: {type: string, enum: [voter, learner]}
        applied_index: {$ref: '#/components/schemas/Count'}
        trailing: {$ref: '#/components/schemas/Count', description: Entries not yet applied.}
        lag_ms: {$ref: '#/components/schemas/Count', description: Log time behind the leader. 0 if trailing is 0.}
        hash_index: {$ref: '#/components/schemas/Count'}
        state_hash: {type: string}
        down: {type: string, description: Why the replica is not serving.}
        diverged: {type: boolean, description: The state of the replica is wrong. Rebuild it.}
    Flush:
      description: Progress of a node's storage sink.
      type: object
      required: [node, sink, index, lag_orders, lag_ms]
      properties:
        node: {type: string}
        sink:
          type: string
          description: sqlite, postgres, mysql or none.
        index: {$ref: '#/components/schemas/Count', description: Last durable log index.}
        lag_orders: {$ref: '#/components/schemas/Count'}
        lag_ms: {$ref: '#/components/schemas/Count'}
        seeding: {type: boolean, enum: [true], description: The sink is copying from a peer.}
        postponed: {type: boolean, enum: [true], description: The flush yields to a sale that saturates the processors.}
    Leadership:
      type: object
      required: [shard, leader, term]
      properties:
        shard: {$ref: '#/components/schemas/Count'}
        leader: {type: string}
        term: {$ref: '#/components/schemas/Count'}
    Rotation:
      type: object
      required: [rotated_at, revoked]
      properties:
        rotated_at: {$ref: '#/components/schemas/Time'}
        revoked: {type: boolean, description: Tickets from before rotated_at are invalid.}
    Snapshot:
      type: object
      required: [index, bytes]
      properties:
        index: {$ref: '#/components/schemas/Count'}
        bytes: {$ref: '#/components/schemas/Count'}
    Watch:
      type: object
      required: [server_time, node, role, seconds, sku, skus, pipeline, nodes, shards, events,
                 alerts, shadow_skus]
      properties:
        server_time: {$ref: '#/components/schemas/Time'}
        node: {type: string}
        role: {type: string, enum: [view, read, support, admin]}
        seconds: {$ref: '#/components/schemas/WatchSeconds'}
        sku: {$ref: '#/components/schemas/WatchSku'}
        skus:
          description: The busiest SKUs first.
          type: array
          maxItems: 20
          items: {$ref: '#/components/schemas/WatchSkuSummary'}
        pipeline: {type: array, items: {$ref: '#/components/schemas/WatchStage'}}
        nodes: {type: array, items: {$ref: '#/components/schemas/WatchNode'}}
        shards: {type: array, items: {$ref: '#/components/schemas/WatchShard'}}
        events:
          description: Recent events of the cluster and the SKU, newest first, regardless of since.
          type: array
          items: {$ref: '#/components/schemas/WatchEvent'}
        alerts: {type: array, maxItems: 5, items: {$ref: '#/components/schemas/Alert'}}
        shadow_skus: {$ref: '#/components/schemas/Count', description: Shadow SKUs in the cluster. Above 0 during a rehearsal.}
        degradation: {type: string, description: The degradation level of this node. Absent during normal service.}
    WatchSeconds:
      description: Element i of each array belongs to the Unix second from + i.
      type: object
      required: [from, orders, requests, refusals, p50_ms, p99_ms]
      properties:
        from: {$ref: '#/components/schemas/Count'}
        orders: {type: array, items: {$ref: '#/components/schemas/Count'}}
        requests: {type: array, items: {$ref: '#/components/schemas/Count'}}
        refusals: {type: object, additionalProperties: {type: array, items: {type: integer}}}
        p50_ms: {type: array, items: {type: number, minimum: 0}}
        p99_ms: {type: array, items: {type: number, minimum: 0}}
    WatchSku:
      description: null if there is no SKU, or if none of its replicas responds.
      type: [object, 'null']
      required: [sku, state, stock, available, held, sold, shard, leader, opens_at, closes_at,
                 entries, waves, history, expiring, refusals, replicas, verified]
      properties:
        sku: {type: string}
        state: {$ref: '#/components/schemas/SaleState'}
        stock: {$ref: '#/components/schemas/Count'}
        available: {$ref: '#/components/schemas/Count'}
        held: {$ref: '#/components/schemas/Count'}
        sold: {$ref: '#/components/schemas/Count'}
        shard: {$ref: '#/components/schemas/Count'}
        leader: {type: string}
        opens_at: {$ref: '#/components/schemas/NullableTime'}
        closes_at: {$ref: '#/components/schemas/NullableTime'}
        entries: {$ref: '#/components/schemas/Count', description: Orders in the state entered.}
        variant_count: {$ref: '#/components/schemas/PositiveCount', description: Absent without variants.}
        revenue: {$ref: '#/components/schemas/WatchRevenue'}
        draw: {$ref: '#/components/schemas/WatchDraw'}
        waves: {type: array, items: {$ref: '#/components/schemas/WatchWave'}}
        history:
          description: Available, held and sold after each second; null while not tracked.
          type: array
          items: {type: [array, 'null'], minItems: 3, maxItems: 3, items: {type: integer}}
        expiring:
          description: Units whose hold ends in each of the next 60 seconds.
          type: array
          items: {$ref: '#/components/schemas/Count'}
        refusals: {type: object, additionalProperties: {$ref: '#/components/schemas/Count'}}
        replicas: {$ref: '#/components/schemas/Count'}
        verified: {$ref: '#/components/schemas/Count', description: Replicas with equal hashes.}
    WatchRevenue:
      description: >-
        The amounts of the SKU's lines in all orders that were ever sold, in minor units. The sums are strings,
        because they can exceed 64 bits. Absent if the SKU's actor was too busy to respond.
      type: object
      required: [gross, returned, units_without_amount]
      properties:
        gross: {type: string, pattern: '^[0-9]+$', description: After discounts and before returns.}
        returned: {type: string, pattern: '^[0-9]+$', description: The share of the returned units.}
        units_without_amount: {$ref: '#/components/schemas/Count', description: Sold units that the sums omit.}
    WatchDraw:
      description: The draw of a ranked SKU. draw_at is null until the first entry starts the window.
      type: object
      required: [state, draw_at]
      properties:
        state: {type: string, enum: [entering, sealed, drawn, called_off]}
        draw_at: {$ref: '#/components/schemas/NullableTime'}
    WatchWave:
      type: object
      required: [name, opens_at, cap, incentive]
      properties:
        name: {type: string}
        opens_at: {$ref: '#/components/schemas/NullableTime'}
        cap: {$ref: '#/components/schemas/Count', description: 0 if the wave has no cap.}
        incentive: {$ref: '#/components/schemas/Count'}
    WatchSkuSummary:
      type: object
      required: [sku, state, available, held, sold, orders_per_s]
      properties:
        sku: {type: string}
        state: {$ref: '#/components/schemas/SaleState'}
        available: {$ref: '#/components/schemas/Count'}
        held: {$ref: '#/components/schemas/Count'}
        sold: {$ref: '#/components/schemas/Count'}
        orders_per_s: {$ref: '#/components/schemas/Count'}
    WatchStage:
      description: A stage of the order pipeline, on the node that is nearest to its limit.
      type: object
      required: [stage, value, limit]
      properties:
        stage:
          type: string
          enum: [connections, pending_orders, fsync_p99_ms, commit_p99_ms, db_lag_ms]
        value: {type: number, minimum: 0}
        limit: {type: number, minimum: 0}
    WatchNode:
      description: cpu and db_lag_ms are null if the node does not respond.
      type: object
      required: [id, site, zone, state, admin, cpu, db_lag_ms]
      properties:
        id: {type: string}
        site: {type: string}
        zone: {type: string}
        standby_lag_ms: {$ref: '#/components/schemas/Count', description: Present only for a standby node.}
        state: {type: string, enum: [alive, unreachable, leaving]}
        admin: {type: string}
        cpu: {type: [number, 'null'], minimum: 0, maximum: 1, description: Share of all cores.}
        db_lag_ms: {type: [integer, 'null'], format: int64}
        flush_postponed: {type: boolean, enum: [true], description: The flush yields to a sale that saturates the processors.}
    WatchShard:
      type: object
      required: [id, leader, replicas]
      properties:
        id: {$ref: '#/components/schemas/Count'}
        leader: {type: string}
        replicas: {type: array, items: {$ref: '#/components/schemas/WatchReplica'}}
    WatchReplica:
      type: object
      required: [node, trailing]
      properties:
        node: {type: string}
        trailing: {$ref: '#/components/schemas/Count'}
        down: {type: string}
    WatchEvent:
      type: object
      required: [at, type]
      properties:
        at: {$ref: '#/components/schemas/Time'}
        type:
          type: string
          enum: [leader_elected, node_unreachable, node_rejoined, sale_opened, sale_ended, sold_out,
                 frozen, unfrozen, drawn, order.held, order.opened, order.confirmed, order.changed,
                 order.cancelled, order.expired, order.returned, order.entered, order.lost]
          description: Order events are a sample, and are omitted for the role view.
        order: {type: string}
        user: {type: string}
        node: {type: string}
        shard: {$ref: '#/components/schemas/Count'}
        sku: {type: string}
        available: {$ref: '#/components/schemas/Count'}
    Alert:
      type: object
      required: [name, severity, text, action]
      properties:
        name: {type: string}
        severity: {type: string, enum: [page, ticket]}
        text: {type: string}
        action: {type: string}
    Explanation:
      type: object
      required: [verdict, summary, facts, refusals_since, unreachable, warnings]
      properties:
        verdict:
          description: >-
            The state of an order that is sold, awaits payment or can still win. Otherwise the
            latest outcome: an order's state, a problem code, or not_seen.
          type: string
        summary: {type: string, description: English text that may change.}
        facts: {type: array, items: {$ref: '#/components/schemas/Fact'}, description: Oldest first.}
        refusals_since: {$ref: '#/components/schemas/Time'}
        unreachable:
          description: The nodes whose facts are missing.
          type: array
          items: {type: string}
        warnings:
          description: The reasons why facts may be missing, apart from refusals_since.
          type: array
          items: {type: string}
    Fact:
      type: object
      required: [at, type]
      properties:
        at: {$ref: '#/components/schemas/Time'}
        type: {type: string, description: 'An event type of the change feed, refused, or outcome_unknown.'}
        node: {type: string, description: The node that sent count responses from first_at to at.}
        code: {type: string}
        count: {$ref: '#/components/schemas/Count'}
        first_at: {$ref: '#/components/schemas/Time'}
        sku: {type: string}
        order: {type: string}
        user: {type: string}
        qty: {$ref: '#/components/schemas/Count'}
        expires_at: {$ref: '#/components/schemas/Time'}
        payment_id: {type: string}
        total: {$ref: '#/components/schemas/LineSum'}
        paid_amount: {$ref: '#/components/schemas/Amount', description: The amount that the payment has named.}
        refund_amount: {$ref: '#/components/schemas/LineSum', description: What to pay back for this return.}
        owner: {type: string, description: The key name that a refund belongs to.}
        late: {type: boolean}
        reason: {type: string}
        score: {type: integer, format: int32}
        won: {type: boolean, description: This order.held is the win of an entry.}
        wave: {type: string}
        incentive: {$ref: '#/components/schemas/Count'}
        lines:
          description: Absent if the event has one line of sku, without a variant or a ref.
          type: array
          items: {$ref: '#/components/schemas/Line'}
        revision: {$ref: '#/components/schemas/Count'}
        sku_deleted: {type: boolean, description: The order belongs to a SKU that has been deleted.}
    AuditPage:
      type: object
      required: [entries, unreachable]
      properties:
        entries: {type: array, items: {$ref: '#/components/schemas/AuditEntry'}}
        next_cursor: {type: string, description: Absent on the last page.}
        unreachable:
          description: The nodes whose records are missing.
          type: array
          items: {type: string}
    AuditEntry:
      type: object
      required: [node, time, event, request_id, key_name, remote, call]
      properties:
        node: {type: string}
        time: {$ref: '#/components/schemas/Time'}
        event: {type: string, enum: [request, response, denied]}
        request_id: {type: string}
        key_name: {type: string, description: A shadow key's name is followed by "(shadow)".}
        remote: {type: string}
        listener: {type: string, enum: [public]}
        call: {type: string}
        sku: {type: string}
        change: {type: object, description: The request body.}
        status: {type: integer}
        code: {type: string}
        omitted: {$ref: '#/components/schemas/Count'}

    # Promotions
    Saving: {type: integer, format: int64, minimum: 1, maximum: 1000000000000000}
    PromotionId: {type: string, minLength: 1, maxLength: 64, pattern: '^[A-Za-z0-9._-]*$'}
    PromotionLabel:
      type: string
      minLength: 1
      maxLength: 64
      x-max-bytes: 64
      pattern: *noControlCharacters
    PromotionUnits: {type: integer, format: int64, minimum: 1, maximum: 9007199254740991}
    PromotionScope:
      description: >-
        item is each SKU by itself, bundle the complete sets of one unit of each of skus,
        shop the lines of shop, and platform all lines. Scopes apply in this order.
      type: string
      enum: [item, bundle, shop, platform]
    PromotionType:
      description: Within a scope, types apply in this order.
      type: string
      enum: [buy_get, discount, threshold, gift]
    Promotion:
      description: >-
        Promotions of the same scope and type exclude each other on a line. Others stack. A field
        that belongs to another scope or type is rejected.
      type: object
      additionalProperties: false
      required: [id, scope, type]
      properties:
        id: {$ref: '#/components/schemas/PromotionId'}
        scope: {$ref: '#/components/schemas/PromotionScope'}
        type: {$ref: '#/components/schemas/PromotionType'}
        skus:
          description: Narrows the lines. Required for the scope bundle, and for item without tags or exclude_tags.
          type: array
          items: {$ref: '#/components/schemas/SkuName'}
          minItems: 1
          uniqueItems: true
        shop: {$ref: '#/components/schemas/PromotionLabel', description: Required for the scope shop.}
        tags:
          description: Only lines with one of these tags count.
          type: array
          items: {$ref: '#/components/schemas/PromotionLabel'}
          minItems: 1
          uniqueItems: true
        exclude_tags:
          description: Lines with one of these tags do not count.
          type: array
          items: {$ref: '#/components/schemas/PromotionLabel'}
          minItems: 1
          uniqueItems: true
        min_amount:
          $ref: '#/components/schemas/Amount'
          description: What the lines must cost after the earlier promotions.
        min_qty:
          $ref: '#/components/schemas/PromotionUnits'
          description: The units that the lines must have.
        buy:
          $ref: '#/components/schemas/PromotionUnits'
          description: Required for buy_get. The units of a set that are paid in full.
        get:
          $ref: '#/components/schemas/PromotionUnits'
          description: Required for buy_get. The units of a set that have percent_off. They are the cheapest.
        get_skus:
          description: >-
            For buy_get. The reduced units come from these SKUs, which must not be in skus. With the
            scope item, skus must have one entry.
          type: array
          items: {$ref: '#/components/schemas/SkuName'}
          minItems: 1
          uniqueItems: true
        percent_off:
          type: number
          minimum: 0.01
          maximum: 100
          description: >-
            At most two decimals. The saving is rounded down. A discount needs this or amount_off.
            For buy_get, the default is 100.
        amount_off:
          $ref: '#/components/schemas/Saving'
          description: What a discount takes from its lines together.
        per_unit: {type: boolean, description: Takes amount_off from each unit.}
        max_off:
          $ref: '#/components/schemas/Saving'
          description: Limits the saving of a discount or of buy_get.
        max_units:
          $ref: '#/components/schemas/PromotionUnits'
          description: A discount or buy_get reduces only this many units, the cheapest.
        tiers:
          description: Required for a threshold. The highest tier that is reached applies.
          type: array
          items: {$ref: '#/components/schemas/PromotionTier'}
          minItems: 1
          maxItems: 20
        gift: {$ref: '#/components/schemas/SkuName', description: Required for a gift.}
        starts_at: {type: string, format: date-time, pattern: *timeWithZone}
        ends_at: {type: string, format: date-time, pattern: *timeWithZone}
        code:
          $ref: '#/components/schemas/PromotionLabel'
          description: The promotion applies only if the request lists this code. Case and spaces are ignored.
        coupon:
          $ref: '#/components/schemas/SkuName'
          description: >-
            Each order with this promotion takes one unit of this SKU. If the SKU has the setting
            codes, the request must list one of its unused codes.
        budget:
          $ref: '#/components/schemas/SkuName'
          description: Each order takes one unit of this SKU for each minor unit saved. Not for a gift.
        exclusive:
          type: boolean
          description: The promotion applies alone, and only if it saves more than the others together.
        rollout_percent:
          type: integer
          format: int64
          minimum: 0
          maximum: 100
          description: The share of users that get the promotion. The default is 100.
    PromotionTier:
      type: object
      additionalProperties: false
      required: [min_amount, 'off']
      properties:
        min_amount: {$ref: '#/components/schemas/Amount'}
        'off': {$ref: '#/components/schemas/Saving'}
    ReplacePromotions:
      type: object
      additionalProperties: false
      required: [promotions]
      properties:
        promotions:
          type: array
          items: {$ref: '#/components/schemas/Promotion'}
          maxItems: 1000
        version:
          $ref: '#/components/schemas/Count'
          description: Ignored, so that a response can be sent back. Use If-Match for a condition.
    PromotionSet:
      type: object
      required: [version, promotions]
      properties:
        version: {$ref: '#/components/schemas/Count', description: Starts at 0 and rises with every change.}
        promotions:
          type: array
          items: {$ref: '#/components/schemas/Promotion'}
    QuoteRequest:
      type: object
      additionalProperties: false
      required: [user, lines]
      properties:
        user: {$ref: '#/components/schemas/Name', description: The buyer.}
        lines:
          description: >-
            Lines with the same sku, variant, any_of and ref are added up, and need the same
            unit_price. All lines of a SKU need the same shop.
          type: array
          items: {$ref: '#/components/schemas/QuoteRequestLine'}
          minItems: 1
          maxItems: 100
        codes: {$ref: '#/components/schemas/Codes'}
        exclude: {$ref: '#/components/schemas/ExcludedPromotions'}
        order_id:
          type: string
          description: The order that is to be changed. Its coupons and gifts count as available.
        waitlist:
          type: boolean
          description: Prices an order with waitlist, which gets no coupons, budgets or gifts. The default is false.
    QuoteRequestLine:
      type: object
      additionalProperties: false
      required: [sku, unit_price]
      not: {required: [variant, any_of]}
      properties:
        sku: {$ref: '#/components/schemas/SkuName'}
        variant: {$ref: '#/components/schemas/VariantName', description: A SKU with variants needs this or any_of.}
        any_of: {$ref: '#/components/schemas/AnyOf'}
        ref: {$ref: '#/components/schemas/LineRef'}
        qty: {type: integer, format: int64, minimum: 1, maximum: 9007199254740991, description: The default is 1.}
        unit_price: {$ref: '#/components/schemas/Amount'}
        shop: {$ref: '#/components/schemas/PromotionLabel'}
        tags: {$ref: '#/components/schemas/LineTags'}
        ticket: {$ref: '#/components/schemas/Ticket', description: 'Ignored, so that an order can have the same lines.'}
    Quote:
      type: object
      required: [version, subtotal, discount, total, lines, applied, skipped]
      properties:
        version: {$ref: '#/components/schemas/Count', description: The version of the promotions.}
        subtotal: {$ref: '#/components/schemas/Amount'}
        discount: {$ref: '#/components/schemas/Amount'}
        total: {$ref: '#/components/schemas/Amount', description: The sum of the lines' amounts.}
        lines:
          description: The goods, and then the gifts.
          type: array
          items: {$ref: '#/components/schemas/QuoteLine'}
        applied:
          type: array
          items: {$ref: '#/components/schemas/PromotionId'}
        skipped:
          description: The promotions that matched a line or a code and were not applied.
          type: array
          items: {$ref: '#/components/schemas/SkippedPromotion'}
        unknown_codes:
          description: The codes that match no promotion.
          type: array
          items: {type: string}
    QuoteLine:
      type: object
      required: [sku, kind, qty, unit_price, amount, discounts]
      properties:
        sku: {$ref: '#/components/schemas/SkuName'}
        variant: {$ref: '#/components/schemas/VariantName'}
        any_of: {$ref: '#/components/schemas/AnyOf'}
        ref: {$ref: '#/components/schemas/LineRef'}
        kind: {$ref: '#/components/schemas/LineKind'}
        qty: {$ref: '#/components/schemas/PositiveCount'}
        unit_price: {$ref: '#/components/schemas/Amount'}
        amount: {$ref: '#/components/schemas/Amount', description: What the buyer pays for all units.}
        discounts: {$ref: '#/components/schemas/Discounts'}
    SkipReason:
      description: unavailable means that this order cannot take the coupon, the budget or the gift, or that the code is used.
      type: string
      enum: [outranked, below_minimum, not_started, ended, not_in_rollout, excluded, unavailable]
    SkippedPromotion:
      type: object
      required: [promotion, reason]
      properties:
        promotion: {$ref: '#/components/schemas/PromotionId'}
        reason: {$ref: '#/components/schemas/SkipReason'}
        missing: {$ref: '#/components/schemas/Amount', description: Only for below_minimum if the lines cost too little.}

    # The change feed
    FeedPage:
      type: object
      required: [cursor, next_cursor, more, events]
      properties:
        cursor: {type: string, description: 'The requested cursor, or that of start, now or stored.'}
        next_cursor: {type: string}
        more: {type: boolean, description: False if the page reaches the end of the feed.}
        events: {type: array, items: {$ref: '#/components/schemas/FeedEvent'}}
    WebhookPage:
      type: object
      required: [type, timestamp, data]
      properties:
        type: {type: string, const: feed.page}
        timestamp: {$ref: '#/components/schemas/Time'}
        data: {$ref: '#/components/schemas/FeedPage'}
    FeedEvent:
      description: |
        One change of a SKU or of an order. `type` selects the variant.

        Later releases may add types. Such an event has the fields of EventBase, a `type`, and an
        object as `data`. Skip it and still store the page's cursor, because a reader that fails
        would get the same page forever. If your decoder rejects unknown variants, request only the
        `types` that you handle.
      oneOf:
        - $ref: '#/components/schemas/OrderHeldEvent'
        - $ref: '#/components/schemas/OrderOpenedEvent'
        - $ref: '#/components/schemas/OrderConfirmedEvent'
        - $ref: '#/components/schemas/OrderChangedEvent'
        - $ref: '#/components/schemas/OrderCancelledEvent'
        - $ref: '#/components/schemas/OrderExpiredEvent'
        - $ref: '#/components/schemas/OrderReturnedEvent'
        - $ref: '#/components/schemas/OrderEnteredEvent'
        - $ref: '#/components/schemas/OrderLostEvent'
        - $ref: '#/components/schemas/PaymentRecordedEvent'
        - $ref: '#/components/schemas/PaymentRefundDueEvent'
        - $ref: '#/components/schemas/PaymentRefundedEvent'
        - $ref: '#/components/schemas/StockDepletedEvent'
        - $ref: '#/components/schemas/StockReplenishedEvent'
        - $ref: '#/components/schemas/StockChangedEvent'
        - $ref: '#/components/schemas/SkuCreatedEvent'
        - $ref: '#/components/schemas/SkuUpdatedEvent'
        - $ref: '#/components/schemas/SkuAdjustedEvent'
        - $ref: '#/components/schemas/SkuCountedEvent'
        - $ref: '#/components/schemas/SkuFrozenEvent'
        - $ref: '#/components/schemas/SkuUnfrozenEvent'
        - $ref: '#/components/schemas/SkuDeletedEvent'
        - $ref: '#/components/schemas/SkuDrawnEvent'
        - $ref: '#/components/schemas/WaveOpenedEvent'
      discriminator:
        propertyName: type
        mapping:
          order.held: '#/components/schemas/OrderHeldEvent'
          order.opened: '#/components/schemas/OrderOpenedEvent'
          order.confirmed: '#/components/schemas/OrderConfirmedEvent'
          order.changed: '#/components/schemas/OrderChangedEvent'
          order.cancelled: '#/components/schemas/OrderCancelledEvent'
          order.expired: '#/components/schemas/OrderExpiredEvent'
          order.returned: '#/components/schemas/OrderReturnedEvent'
          order.entered: '#/components/schemas/OrderEnteredEvent'
          order.lost: '#/components/schemas/OrderLostEvent'
          payment.recorded: '#/components/schemas/PaymentRecordedEvent'
          payment.refund_due: '#/components/schemas/PaymentRefundDueEvent'
          payment.refunded: '#/components/schemas/PaymentRefundedEvent'
          stock.depleted: '#/components/schemas/StockDepletedEvent'
          stock.replenished: '#/components/schemas/StockReplenishedEvent'
          stock.changed: '#/components/schemas/StockChangedEvent'
          sku.created: '#/components/schemas/SkuCreatedEvent'
          sku.updated: '#/components/schemas/SkuUpdatedEvent'
          sku.adjusted: '#/components/schemas/SkuAdjustedEvent'
          sku.counted: '#/components/schemas/SkuCountedEvent'
          sku.frozen: '#/components/schemas/SkuFrozenEvent'
          sku.unfrozen: '#/components/schemas/SkuUnfrozenEvent'
          sku.deleted: '#/components/schemas/SkuDeletedEvent'
          sku.drawn: '#/components/schemas/SkuDrawnEvent'
          wave.opened: '#/components/schemas/WaveOpenedEvent'
    EventBase:
      description: The fields that events of all types have, besides type and data.
      type: object
      required: [id, timestamp, version, sku, stock]
      properties:
        id:
          description: Issuer, shard, log index, SKU number and position. It differs between clusters.
          type: string
          pattern: '^[0-9a-z]{5}(-[0-9]+){4}$'
        timestamp: {$ref: '#/components/schemas/Time'}
        version: {$ref: '#/components/schemas/Count', description: As in the database tables.}
        sku: {$ref: '#/components/schemas/SkuName'}
        sku_deleted: {type: boolean, enum: [true], description: The event follows sku.deleted.}
        stock: {$ref: '#/components/schemas/Balances'}
    Balances:
      description: The units of a SKU directly after an event.
      type: object
      required: [stock, available, held, sold]
      properties:
        stock: {$ref: '#/components/schemas/Count'}
        available: {$ref: '#/components/schemas/Count'}
        held: {$ref: '#/components/schemas/Count'}
        sold: {$ref: '#/components/schemas/Count'}
    OrderHeldEvent:
      description: An order holds units until its deadline. After order.entered, the entry has won.
      allOf:
        - $ref: '#/components/schemas/EventBase'
        - type: object
          required: [type, data]
          properties:
            type: {type: string, const: order.held}
            data: {$ref: '#/components/schemas/HeldOrderData'}
    OrderOpenedEvent:
      description: An order in mode on_payment awaits its payment and holds no units.
      allOf:
        - $ref: '#/components/schemas/EventBase'
        - type: object
          required: [type, data]
          properties:
            type: {type: string, const: order.opened}
            data: {$ref: '#/components/schemas/UnpaidOrderData'}
    OrderConfirmedEvent:
      description: An order bought its units. In mode on_order, this is its first event.
      allOf:
        - $ref: '#/components/schemas/EventBase'
        - type: object
          required: [type, data]
          properties:
            type: {type: string, const: order.confirmed}
            data: {$ref: '#/components/schemas/ConfirmedOrderData'}
    OrderChangedEvent:
      description: An unpaid order got another deadline or other lines.
      allOf:
        - $ref: '#/components/schemas/EventBase'
        - type: object
          required: [type, data]
          properties:
            type: {type: string, const: order.changed}
            data: {$ref: '#/components/schemas/UnpaidOrderData'}
    OrderCancelledEvent:
      description: An unpaid order or an entry was cancelled.
      allOf:
        - $ref: '#/components/schemas/EventBase'
        - type: object
          required: [type, data]
          properties:
            type: {type: string, const: order.cancelled}
            data: {$ref: '#/components/schemas/FreedOrderData'}
    OrderExpiredEvent:
      description: An unpaid order reached its deadline.
      allOf:
        - $ref: '#/components/schemas/EventBase'
        - type: object
          required: [type, data]
          properties:
            type: {type: string, const: order.expired}
            data: {$ref: '#/components/schemas/FreedOrderData'}
    OrderReturnedEvent:
      description: Some or all units of a confirmed order were returned.
      allOf:
        - $ref: '#/components/schemas/EventBase'
        - type: object
          required: [type, data]
          properties:
            type: {type: string, const: order.returned}
            data: {$ref: '#/components/schemas/ReturnedOrderData'}
    OrderEnteredEvent:
      description: An order became an entry, which has a rank and holds no units.
      allOf:
        - $ref: '#/components/schemas/EventBase'
        - type: object
          required: [type, data]
          properties:
            type: {type: string, const: order.entered}
            data: {$ref: '#/components/schemas/EnteredOrderData'}
    OrderLostEvent:
      description: An entry had not won when its SKU closed.
      allOf:
        - $ref: '#/components/schemas/EventBase'
        - type: object
          required: [type, data]
          properties:
            type: {type: string, const: order.lost}
            data: {$ref: '#/components/schemas/EntryData'}
    PaymentRecordedEvent:
      description: An order that was already confirmed got its payment ID.
      allOf:
        - $ref: '#/components/schemas/EventBase'
        - type: object
          required: [type, data]
          properties:
            type: {type: string, const: payment.recorded}
            data: {$ref: '#/components/schemas/RecordedPaymentData'}
    PaymentRefundDueEvent:
      description: A payment bought nothing, so the shop must refund it.
      allOf:
        - $ref: '#/components/schemas/EventBase'
        - type: object
          required: [type, data]
          properties:
            type: {type: string, const: payment.refund_due}
            data: {$ref: '#/components/schemas/RefundData'}
    PaymentRefundedEvent:
      description: The shop marked a refund as paid.
      allOf:
        - $ref: '#/components/schemas/EventBase'
        - type: object
          required: [type, data]
          properties:
            type: {type: string, const: payment.refunded}
            data: {$ref: '#/components/schemas/RefundData'}
    StockDepletedEvent:
      description: The available units reached 0.
      allOf:
        - $ref: '#/components/schemas/EventBase'
        - type: object
          required: [type, data]
          properties:
            type: {type: string, const: stock.depleted}
            data: {$ref: '#/components/schemas/EmptyObject'}
    StockReplenishedEvent:
      description: Units are available again.
      allOf:
        - $ref: '#/components/schemas/EventBase'
        - type: object
          required: [type, data]
          properties:
            type: {type: string, const: stock.replenished}
            data: {$ref: '#/components/schemas/EmptyObject'}
    StockChangedEvent:
      description: An order of several SKUs moved units of this SKU, and no order event has these counters.
      allOf:
        - $ref: '#/components/schemas/EventBase'
        - type: object
          required: [type, data]
          properties:
            type: {type: string, const: stock.changed}
            data: {$ref: '#/components/schemas/StockChangedData'}
    SkuCreatedEvent:
      description: A SKU was created.
      allOf:
        - $ref: '#/components/schemas/EventBase'
        - type: object
          required: [type, data]
          properties:
            type: {type: string, const: sku.created}
            data: {$ref: '#/components/schemas/SkuCreatedData'}
    SkuUpdatedEvent:
      description: The settings of a SKU changed, or it got further variants.
      allOf:
        - $ref: '#/components/schemas/EventBase'
        - type: object
          required: [type, data]
          properties:
            type: {type: string, const: sku.updated}
            data: {$ref: '#/components/schemas/SkuUpdatedData'}
    SkuAdjustedEvent:
      description: Units were added to the stock or removed from it.
      allOf:
        - $ref: '#/components/schemas/EventBase'
        - type: object
          required: [type, data]
          properties:
            type: {type: string, const: sku.adjusted}
            data: {$ref: '#/components/schemas/SkuAdjustedData'}
    SkuCountedEvent:
      description: A count changed the stock or the shortfall.
      allOf:
        - $ref: '#/components/schemas/EventBase'
        - type: object
          required: [type, data]
          properties:
            type: {type: string, const: sku.counted}
            data: {$ref: '#/components/schemas/SkuCountedData'}
    SkuFrozenEvent:
      description: The sale was paused.
      allOf:
        - $ref: '#/components/schemas/EventBase'
        - type: object
          required: [type, data]
          properties:
            type: {type: string, const: sku.frozen}
            data: {$ref: '#/components/schemas/SkuFrozenData'}
    SkuUnfrozenEvent:
      description: The sale was resumed.
      allOf:
        - $ref: '#/components/schemas/EventBase'
        - type: object
          required: [type, data]
          properties:
            type: {type: string, const: sku.unfrozen}
            data: {$ref: '#/components/schemas/EmptyObject'}
    SkuDeletedEvent:
      description: A SKU was deleted. Later events of its orders have sku_deleted.
      allOf:
        - $ref: '#/components/schemas/EventBase'
        - type: object
          required: [type, data]
          properties:
            type: {type: string, const: sku.deleted}
            data: {$ref: '#/components/schemas/EmptyObject'}
    SkuDrawnEvent:
      description: The ranking of the entries is fixed, and the seed is public.
      allOf:
        - $ref: '#/components/schemas/EventBase'
        - type: object
          required: [type, data]
          properties:
            type: {type: string, const: sku.drawn}
            data: {$ref: '#/components/schemas/SkuDrawnData'}
    WaveOpenedEvent:
      description: A wave is open, and more units are available than all entries want.
      allOf:
        - $ref: '#/components/schemas/EventBase'
        - type: object
          required: [type, data]
          properties:
            type: {type: string, const: wave.opened}
            data: {$ref: '#/components/schemas/WaveOpenedData'}
    EventLine:
      type: object
      required: [sku, kind, qty]
      properties:
        sku: {$ref: '#/components/schemas/SkuName'}
        variant: {$ref: '#/components/schemas/VariantName'}
        ref: {$ref: '#/components/schemas/LineRef'}
        kind: {$ref: '#/components/schemas/LineKind'}
        qty: {$ref: '#/components/schemas/Count', description: 'In order.returned, the units of this return.'}
        unit_price: {$ref: '#/components/schemas/Amount', description: Only for the goods of a priced order.}
        discounts: {$ref: '#/components/schemas/Discounts', description: Present with unit_price.}
        amount: {$ref: '#/components/schemas/Amount', description: For all units of the line.}
        refund_amount: {$ref: '#/components/schemas/Amount', description: Only in order.returned. Present with amount.}
    EventLines:
      description: All lines of the order. In order.returned, only the returned lines.
      type: array
      items: {$ref: '#/components/schemas/EventLine'}
    EventVariant:
      type: object
      required: [variant, stock, available, held, sold]
      properties:
        variant: {$ref: '#/components/schemas/VariantName'}
        group: {$ref: '#/components/schemas/VariantName'}
        stock: {$ref: '#/components/schemas/Count'}
        available: {$ref: '#/components/schemas/Count'}
        held: {$ref: '#/components/schemas/Count'}
        sold: {$ref: '#/components/schemas/Count'}
        shortfall: {$ref: '#/components/schemas/PositiveCount', description: Absent without a shortfall.}
    EventVariants:
      description: The new counters of the variants of the event's sku that it has moved or created.
      type: array
      items: {$ref: '#/components/schemas/EventVariant'}
    LineSum: {type: integer, format: int64, minimum: 0, description: A sum over lines.}
    OrderData:
      description: The fields of the order events, except those of entries.
      type: object
      required: [order, qty, revision, lines]
      properties:
        order: {$ref: '#/components/schemas/OrderId'}
        user: {$ref: '#/components/schemas/Name', description: Absent if the user was erased.}
        client_ref: {$ref: '#/components/schemas/ClientRef'}
        qty: {$ref: '#/components/schemas/LineSum'}
        amount: {$ref: '#/components/schemas/LineSum'}
        total: {$ref: '#/components/schemas/LineSum', description: What the order costs. Present if all its lines have amounts.}
        revision: {$ref: '#/components/schemas/Revision'}
        lines: {$ref: '#/components/schemas/EventLines'}
        variants: {$ref: '#/components/schemas/EventVariants'}
    UnpaidOrderData:
      allOf:
        - $ref: '#/components/schemas/OrderData'
        - type: object
          required: [expires_at]
          properties:
            expires_at: {$ref: '#/components/schemas/Time'}
    HeldOrderData:
      allOf:
        - $ref: '#/components/schemas/OrderData'
        - type: object
          required: [expires_at]
          properties:
            expires_at: {$ref: '#/components/schemas/Time'}
            wave: {$ref: '#/components/schemas/WaveName'}
            incentive: {$ref: '#/components/schemas/Incentive', description: Present with wave.}
    EntryData:
      description: An entry has one line.
      type: object
      required: [order, qty, lines]
      properties:
        order: {$ref: '#/components/schemas/OrderId'}
        user: {$ref: '#/components/schemas/Name', description: Absent if the user was erased.}
        client_ref: {$ref: '#/components/schemas/ClientRef'}
        qty: {$ref: '#/components/schemas/Count'}
        amount: {$ref: '#/components/schemas/Amount'}
        total: {$ref: '#/components/schemas/LineSum', description: What the order costs. Present if all its lines have amounts.}
        lines: {$ref: '#/components/schemas/EventLines'}
    EnteredOrderData:
      allOf:
        - $ref: '#/components/schemas/EntryData'
        - type: object
          required: [score]
          properties:
            score: {$ref: '#/components/schemas/Score', description: 0 without a score.}
            wave: {$ref: '#/components/schemas/WaveName'}
            incentive: {$ref: '#/components/schemas/Incentive', description: Present with wave.}
            variants: {$ref: '#/components/schemas/EventVariants', description: The counters of the entry's variant.}
    ConfirmedOrderData:
      allOf:
        - $ref: '#/components/schemas/OrderData'
        - type: object
          required: [late]
          properties:
            payment_id: {$ref: '#/components/schemas/Name', description: Absent in mode on_order.}
            paid_amount: {$ref: '#/components/schemas/Amount', description: The amount that the order's payment has named.}
            late: {type: boolean, description: The payment bought an expired order.}
            wave: {$ref: '#/components/schemas/WaveName'}
            incentive: {$ref: '#/components/schemas/Incentive', description: Present with wave.}
    FreedOrderData:
      allOf:
        - $ref: '#/components/schemas/OrderData'
        - type: object
          required: [restocked]
          properties:
            restocked: {$ref: '#/components/schemas/Count', description: Units of the event's sku that became available.}
    ReturnedOrderData:
      allOf:
        - $ref: '#/components/schemas/OrderData'
        - type: object
          required: [restocked]
          properties:
            restocked: {$ref: '#/components/schemas/Count', description: Units of the event's sku that became available.}
            paid_amount: {$ref: '#/components/schemas/Amount', description: The amount that the order's payment has named.}
            refund_amount:
              $ref: '#/components/schemas/LineSum'
              description: What to pay back for the units of this event. Present with amount.
    PaymentData:
      type: object
      required: [order, payment_id]
      properties:
        order: {$ref: '#/components/schemas/OrderId'}
        user:
          $ref: '#/components/schemas/Name'
          description: Absent if the user was erased, or if the order has left memory.
        client_ref: {$ref: '#/components/schemas/ClientRef'}
        payment_id: {$ref: '#/components/schemas/Name'}
    RecordedPaymentData:
      allOf:
        - $ref: '#/components/schemas/PaymentData'
        - type: object
          properties:
            total: {$ref: '#/components/schemas/LineSum', description: What the order costs.}
            paid_amount: {$ref: '#/components/schemas/Amount', description: The amount that the order's payment has named.}
    RefundData:
      allOf:
        - $ref: '#/components/schemas/PaymentData'
        - type: object
          required: [reason]
          properties:
            reason: {$ref: '#/components/schemas/RefundReason'}
            amount: {$ref: '#/components/schemas/Amount', description: The amount that the payment has named.}
            owner:
              type: string
              description: The key name that the refund belongs to. Absent without API keys.
    StockChangedData:
      type: object
      required: [order, restocked]
      properties:
        order: {$ref: '#/components/schemas/OrderId', description: It does not exist if its placement was refused.}
        restocked: {$ref: '#/components/schemas/Count', description: Units that became available.}
        variants: {$ref: '#/components/schemas/EventVariants'}
    SkuCreatedData:
      allOf:
        - $ref: '#/components/schemas/SkuSettings'
        - type: object
          properties:
            variants: {$ref: '#/components/schemas/EventVariants'}
    SkuUpdatedData:
      allOf:
        - $ref: '#/components/schemas/SkuSettings'
        - type: object
          required: [changed]
          properties:
            changed: {type: array, items: {type: string}, description: 'The settings that changed, or variants, or commitment after a restore.'}
            variants: {$ref: '#/components/schemas/EventVariants'}
    SkuAdjustedData:
      type: object
      required: [delta]
      properties:
        delta: {type: integer, format: int64, description: Negative if units were removed.}
        reason: {$ref: '#/components/schemas/Reason'}
        variant: {$ref: '#/components/schemas/VariantName'}
        variants: {$ref: '#/components/schemas/EventVariants'}
    SkuCountedData:
      type: object
      required: [delta, shortfall]
      properties:
        delta: {type: integer, format: int64, description: The change of the stock.}
        shortfall: {$ref: '#/components/schemas/Count'}
        variant: {$ref: '#/components/schemas/VariantName'}
        variants: {$ref: '#/components/schemas/EventVariants'}
    SkuDrawnData:
      type: object
      required: [seed, digest, public_value]
      properties:
        seed: {$ref: '#/components/schemas/Hash'}
        digest: {$ref: '#/components/schemas/Hash'}
        public_value: {type: string, description: Empty without public_source.}
    WaveOpenedData:
      type: object
      required: [wave, incentive]
      properties:
        wave: {$ref: '#/components/schemas/WaveName'}
        incentive: {$ref: '#/components/schemas/Incentive'}
    SkuFrozenData:
      type: object
      properties:
        reason:
          type: string
          enum: [auto_freeze, broken, recovery]
          description: >-
            The setting auto_freeze, a violated invariant or the promotion of a standby site paused
            the sale. Absent if an operator did.
