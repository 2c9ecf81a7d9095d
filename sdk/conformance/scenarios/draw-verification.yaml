about: The verification ranks like the program in docs/guides/allocation.md, and rejects a changed export.
steps:
  # The winner h6 has passed nobody over: h2 is larger, h5 is in another wave, and h1 has cancelled.
  - call: verify_draw
    with:
      commitment: 630DCD2966C4336691125448BBB25B4FF412A49C732DB2C8ABC1B8581BD710DD
      draw: &draw
        state: drawn
        commitment: 630dcd2966c4336691125448bbb25b4ff412a49c732db2c8abc1b8581bd710dd
        seed: 000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f
        digest: ca5aadb48e0eb4bda412c721a8d6e872a99efa14f310dbf05aef705666e368f9
        public_source: the lottery
        public_value: größe 42
        entries:
          - &h1 {id: h1, qty: 1, score: 0, wave: near, result: cancelled}
          - &h2 {id: h2, qty: 2, score: 7, wave: near, result: lost}
          - &h3 {id: h3, qty: 1, score: 0, wave: near, result: entered}
          - &h4 {id: h4, qty: 1, score: -3, wave: near, result: lost}
          - &h5 {id: h5, qty: 1, score: 0, wave: far, result: lost}
          - &h6 {id: h6, qty: 1, score: 0, wave: near, result: won}
    want: {value: [{id: h2}, {id: h5}, {id: h1}, {id: h6}, {id: h3}, {id: h4}]}

  # Hashes.
  - {call: verify_draw, with: {draw: *draw, commitment: abcd}, want: &fails {outcome: error}}
  - {call: verify_draw, with: {draw: {<<: *draw, commitment: abcd}}, want: *fails}
  - {call: verify_draw, with: {draw: {<<: *draw, entries: [*h1, *h2, *h3, *h4, *h6]}}, want: *fails}
  - {call: verify_draw, with: {draw: {<<: *draw, entries: [*h2, *h1, *h3, *h4, *h5, *h6]}}, want: *fails}
  - {call: verify_draw, with: {draw: {<<: *draw, entries: [*h1, *h2, *h3, {<<: *h4, score: -4}, *h5, *h6]}}, want: *fails}

  # Results. With the value 41, h3 outranks h6.
  - {call: verify_draw, with: {draw: {<<: *draw, public_value: "41"}}, want: *fails}
  - {call: verify_draw, with: {draw: {<<: *draw, entries: [{<<: *h1, result: lost}, *h2, *h3, *h4, *h5, *h6]}}, want: *fails}
  - {call: verify_draw, with: {draw: {<<: *draw, entries: [{<<: *h1, result: gone}, *h2, *h3, *h4, *h5, *h6]}}, want: *fails}

  # Incomplete exports.
  - {call: verify_draw, with: {draw: {<<: *draw, state: sealed}}, want: *fails}
  - {call: verify_draw, with: {draw: {<<: *draw, next_cursor: more}}, want: *fails}
  - {call: verify_draw, with: {draw: {<<: *draw, public_source: ""}}, want: *fails}
  - {call: verify_draw, with: {draw: {<<: *draw, entries: [{<<: *h1, score: null}, *h2, *h3, *h4, *h5, *h6]}}, want: *fails}
  - {call: verify_draw, with: {draw: {<<: *draw, entries: [{<<: *h1, qty: "1"}, *h2, *h3, *h4, *h5, *h6]}}, want: *fails}

  # A shop can compute the digest of any list, so the digest alone does not exclude these.
  - call: verify_draw
    with:
      draw:
        <<: *draw
        digest: 261d16bd01c10d240f977578883f3c2aef7fe4b59d7c3f00867503f2b2d828c9
        entries: [&twice {id: h1, qty: 1, score: 0, wave: "", result: won}, *twice]
    want: *fails
  - call: verify_draw
    with:
      draw:
        <<: *draw
        digest: e41cb7cbe8c15deec1b0b417f6d98468394341322f921e237a9ff33ca11a069c
        entries: [{<<: *twice, id: "h,1"}]
    want: *fails
