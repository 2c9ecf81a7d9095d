about: A webhook is accepted only with a recent signature of its raw body.
steps:
  # The body changes if it is parsed and printed again. The secret's file ends in a newline.
  - call: verify_webhook
    with: &webhook
      secret: "whsec_c2VjcmV0IG9mIHRoZSBjb25mb3JtYW5jZSBzdWl0ZSE=\n"
      payload: >-
        {"type":"feed.page", "timestamp":"2030-01-31T10:00:00.000Z",
        "data":{"cursor":"a","next_cursor":"b","more":false,"events":[
        {"id":"k7m2q-2-10-1-0","type":"order.expired","timestamp":"2030-01-31T10:00:00.000Z",
        "version":10,"sku":"lamp","stock":{"stock":1,"available":1,"held":0,"sold":0},
        "data":{"order":"hkrk7m2q111","user":"Zoë","qty":1,"restocked":1,"lines":[{"sku":"lamp","qty":1}],"revision":1}}]}}
    sign: {secrets: [&current whsec_c2VjcmV0IG9mIHRoZSBjb25mb3JtYW5jZSBzdWl0ZSE=]}
    want: &verified {value: [{type: order.expired, data: {user: Zoë}}]}
  # While the secret is rotated, a webhook has two signatures.
  - call: verify_webhook
    with: *webhook
    sign: {secrets: [&other whsec_YW5vdGhlciBzZWNyZXQgb2YgdGhlIHNhbWUgc3VpdGU=, *current]}
    want: *verified
  - {call: verify_webhook, with: *webhook, sign: {secrets: [*other]}, want: {outcome: error}}
  - {call: verify_webhook, with: *webhook, sign: {secrets: [*current], payload: "{}"}, want: {outcome: error}}
  - {call: verify_webhook, with: *webhook, sign: {secrets: [*current], age: 1h}, want: {outcome: error}}
  - {call: verify_webhook, with: *webhook, sign: {secrets: [*current], age: -1h}, want: {outcome: error}}
  - {call: verify_webhook, with: *webhook, sign: {secrets: []}, want: {outcome: error}}
