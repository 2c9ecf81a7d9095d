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
        digest: 10ffed7be7a85bc5d94b4fc11b2ad88e2af14a71f591a3caa8cb577d5c770360
        public_source: the lottery
        public_value: größe 22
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

  # Results. With the value 44, h3 outranks h6.
  - {call: verify_draw, with: {draw: {<<: *draw, public_value: "44"}}, want: *fails}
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
        digest: 6d5b80e495891ab778a2087b40edf1e153b836c8297a46e967629f637c44eda4
        entries: [&twice {id: h1, qty: 1, score: 0, wave: "", result: won}, *twice]
    want: *fails
  - call: verify_draw
    with:
      draw:
        <<: *draw
        digest: 8a758dd5249ab39aadaf0ab78cb8cece676254a24ab3642697c86665ae921406
        entries: [{<<: *twice, id: "h,1"}]
    want: *fails

  # An entry competes only with the entries for its variant, whose name may have a comma.
  - call: verify_draw
    with:
      draw: &sizes
        <<: *draw
        digest: 1ac537558442e0ca79d3eb030212fbd4c85aafac9205f1199414455e74c83070
        entries:
          - &s1 {id: h1, qty: 1, score: 3, wave: "", variant: "41", result: lost}
          - &s2 {id: h2, qty: 1, score: 2, wave: "", variant: "42,5", result: won}
          - &s3 {id: h3, qty: 1, score: 1, wave: "", variant: "41", result: lost}
    want: {value: [{id: h1, variant: "41"}, {id: h2}, {id: h3}]}
  - {call: verify_draw, with: {draw: {<<: *sizes, entries: [*s1, *s2, {<<: *s3, result: won}]}}, want: *fails}
  - {call: verify_draw, with: {draw: {<<: *sizes, entries: [*s1, *s2, {<<: *s3, variant: "43"}]}}, want: *fails}
  # These two have the right digest.
  - {call: verify_draw, with: {draw: {<<: *sizes, entries: [*s1, *s2, {<<: *s3, variant: 41}]}}, want: *fails}
  - {call: verify_draw, with: {draw: {<<: *sizes, entries: [*s1, {<<: *s2, wave: ",42", variant: "5"}, *s3]}}, want: *fails}
