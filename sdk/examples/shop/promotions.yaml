# Amounts are in cents. The promotions differ in scope or type, so they stack.
promotions:
  - {id: cap-sale, scope: item, type: discount, skus: [cap], percent_off: 20}
  - {id: welcome, scope: platform, type: discount, percent_off: 5, code: HELLO, coupon: coupon-welcome}
  - {id: spend, scope: platform, type: threshold, tiers: [{min_amount: 5000, off: 500}]}
  - {id: gift, scope: platform, type: gift, min_amount: 6000, gift: stickers}
