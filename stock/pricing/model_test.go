package pricing

import (
	"math/big"
	"slices"
	"sort"
	"strings"
)

// model prices a cart without indexes, and with big numbers. It shares only the rollout's hash with
// the code under test.
type model struct {
	qty, amount map[string]int64
	shop        map[string]string
	shares      map[string][]Share
	applied     map[string]bool
}

func runModel(promotions []Promotion, r Request, open map[string]bool) *model {
	m := &model{map[string]int64{}, map[string]int64{}, map[string]string{}, map[string][]Share{}, map[string]bool{}}
	var skus []string
	for _, line := range r.Lines {
		if m.qty[line.SKU] == 0 {
			skus = append(skus, line.SKU)
		}
		m.qty[line.SKU] += line.Qty
		m.amount[line.SKU] += line.Qty * line.UnitPrice
		m.shop[line.SKU] = line.Shop
	}
	sort.Strings(skus)
	for _, scope := range []Scope{"item", "bundle", "shop", "platform"} {
		for _, typ := range []Type{"discount", "threshold", "gift"} {
			step := slices.DeleteFunc(slices.Clone(promotions), func(p Promotion) bool {
				return p.Scope != scope || p.Type != typ || !eligible(p, r, open)
			})
			if scope != "item" {
				m.step(step, skus)
				continue
			}
			for _, sku := range skus {
				m.step(step, []string{sku})
			}
		}
	}
	return m
}

func hasCode(r Request, code string) bool {
	return code == "" || slices.ContainsFunc(r.Codes, func(c string) bool { return strings.EqualFold(c, code) })
}

func eligible(p Promotion, r Request, open map[string]bool) bool {
	return hasCode(r, p.Code) && !slices.Contains(r.Exclude, p.ID) &&
		!p.StartsAt.After(now) && (p.EndsAt.IsZero() || p.EndsAt.After(now)) &&
		(p.RolloutPercent == nil || percentile(p.ID, r.User) < *p.RolloutPercent) &&
		(p.Coupon == "" || open[p.Coupon]) && (p.Gift == "" || open[p.Gift])
}

type bid struct {
	id                    string
	skus                  []string
	base                  map[string]int64
	total, off, minAmount int64
}

func (m *model) step(promotions []Promotion, free []string) {
	var bids []bid
	for _, p := range promotions {
		if b, ok := m.bid(p, free); ok {
			bids = append(bids, b)
		}
	}
	if len(bids) == 0 {
		return
	}
	sort.SliceStable(bids, func(i, j int) bool { return bids[i].id < bids[j].id })
	sort.SliceStable(bids, func(i, j int) bool { return bids[i].minAmount > bids[j].minAmount })
	sort.SliceStable(bids, func(i, j int) bool { return bids[i].off > bids[j].off })
	m.applied[bids[0].id] = true
	if bids[0].off > 0 {
		m.split(bids[0])
	}
	m.step(promotions, slices.DeleteFunc(slices.Clone(free), func(sku string) bool { return slices.Contains(bids[0].skus, sku) }))
}

func (m *model) bid(p Promotion, free []string) (bid, bool) {
	b := bid{id: p.ID, base: map[string]int64{}}
	var quantities []int64
	for _, sku := range free {
		if (p.SKUs == nil || slices.Contains(p.SKUs, sku)) && (p.Scope != "shop" || p.Shop == m.shop[sku]) {
			b.skus = append(b.skus, sku)
			quantities = append(quantities, m.qty[sku])
		}
	}
	if b.skus == nil || (p.Scope == "bundle" && len(b.skus) < len(p.SKUs)) {
		return b, false
	}
	for _, sku := range b.skus {
		b.base[sku] = m.amount[sku]
		if p.Scope == "bundle" {
			b.base[sku] = floor(exact(m.amount[sku], slices.Min(quantities), m.qty[sku]))
		}
		b.total += b.base[sku]
	}
	if p.Type == "gift" {
		b.minAmount = p.MinAmount
		return b, b.total >= p.MinAmount
	}
	b.off = floor(exact(b.total, p.PercentOff, 100))
	if p.MaxOff != 0 && b.off > p.MaxOff {
		b.off = p.MaxOff
	}
	tiers := slices.Clone(p.Tiers)
	sort.Slice(tiers, func(i, j int) bool { return tiers[i].MinAmount < tiers[j].MinAmount })
	for _, tier := range tiers {
		if b.total >= tier.MinAmount {
			b.off, b.minAmount = min(tier.Off, b.total), tier.MinAmount
		}
	}
	return b, b.off > 0
}

// split rounds down, and gives each remaining unit to the line that is furthest below its share.
func (m *model) split(b bid) {
	got, left := map[string]int64{}, b.off
	owed := func(sku string) *big.Rat {
		return new(big.Rat).Sub(exact(b.off, b.base[sku], b.total), big.NewRat(got[sku], 1))
	}
	for _, sku := range b.skus {
		got[sku] = floor(owed(sku))
		left -= got[sku]
	}
	for range left {
		got[slices.MaxFunc(b.skus, func(x, y string) int { return owed(x).Cmp(owed(y)) })]++
	}
	for sku, share := range got {
		if share != 0 {
			m.amount[sku] -= share
			m.shares[sku] = append(m.shares[sku], Share{b.id, share})
		}
	}
}

func exact(n, part, whole int64) *big.Rat {
	return new(big.Rat).Mul(big.NewRat(n, 1), big.NewRat(part, whole))
}

func floor(r *big.Rat) int64 { return new(big.Int).Div(r.Num(), r.Denom()).Int64() }
