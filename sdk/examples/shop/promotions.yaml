# Amounts are in cents. Promotions stack if they differ in scope or type.
promotions:
  - {id: cap-sale, scope: item, type: discount, skus: [cap], percent_off: 20}
  - {id: welcome, scope: platform, type: discount, percent_off: 5, code: HELLO, coupon: coupon-welcome}
  - {id: spend, scope: platform, type: threshold, tiers: [{min_amount: 5000, off: 500}]}
  - {id: gift, scope: platform, type: gift, min_amount: 6000, gift: stickers}
  - {id: sample, scope: item, type: discount, skus: [socks], percent_off: 100, max_units: 1, code: SAMPLE, coupon: coupon-sample}
