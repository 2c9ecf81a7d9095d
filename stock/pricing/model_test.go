package pricing

import (
	"cmp"
	"maps"
	"math/big"
	"slices"
	"sort"
	"strings"

	"holdfast/stock"
)

// model prices a cart unit by unit, without indexes, and with big numbers. It shares only the
// rollout's hash and the order of lines with the code under test.
type model struct {
	lines   []*modelLine
	left    map[string]int64 // of coupons, budgets and gifts
	applied map[string]bool
	failed  map[string]bool // the promotions that lacked supply
	spoiled bool            // one of them was applied before
	saved   int64
}

type modelLine struct {
	Line
	amount    int64
	discounts []stock.Discount
	taken     bool // in the current step
}

func runModel(promotions []Promotion, r Request) *model {
	promotions = slices.DeleteFunc(slices.Clone(promotions), func(p Promotion) bool { return !eligible(p, r) })
	slices.SortFunc(promotions, func(a, b Promotion) int {
		return cmp.Or(cmp.Compare(b.MinAmount, a.MinAmount), cmp.Compare(a.ID, b.ID))
	})
	best := stack(slices.DeleteFunc(slices.Clone(promotions), func(p Promotion) bool { return p.Exclusive }), r, map[string]bool{})
	for _, p := range promotions {
		if !p.Exclusive {
			continue
		}
		if alone := stack([]Promotion{p}, r, map[string]bool{}); alone.saved > best.saved || len(best.applied) == 0 {
			best = alone
		}
	}
	return best
}

func stack(promotions []Promotion, r Request, failed map[string]bool) *model {
	m := &model{left: maps.Clone(units), applied: map[string]bool{}, failed: failed}
	for _, line := range r.Lines { // drawRequest returns them sorted.
		if n := len(m.lines); n > 0 && m.lines[n-1].compare(line.Identity) == 0 {
			m.lines[n-1].Qty += line.Qty
		} else {
			m.lines = append(m.lines, &modelLine{Line: line})
		}
		m.lines[len(m.lines)-1].amount += line.Qty * line.UnitPrice
		m.left[line.SKU] -= line.Qty
	}
	for _, scope := range []Scope{"item", "bundle", "shop", "platform"} {
		for _, typ := range []Type{"buy_get", "discount", "threshold", "gift"} {
			step := slices.DeleteFunc(slices.Clone(promotions), func(p Promotion) bool { return p.Scope != scope || p.Type != typ })
			for _, line := range m.lines {
				line.taken = false
			}
			groups := [][]*modelLine{m.lines}
			if scope == "item" {
				groups = groupBySKU(m.lines)
			}
			for _, group := range groups {
				m.step(step, group)
			}
		}
	}
	if m.spoiled {
		return stack(promotions, r, failed)
	}
	return m
}

func groupBySKU(lines []*modelLine) (groups [][]*modelLine) {
	for i, line := range lines {
		if i == 0 || lines[i-1].SKU != line.SKU {
			groups = append(groups, nil)
		}
		groups[len(groups)-1] = append(groups[len(groups)-1], line)
	}
	return groups
}

func hasCode(r Request, code string) bool {
	return code == "" || slices.ContainsFunc(r.Codes, func(c string) bool { return strings.EqualFold(c, code) })
}

func eligible(p Promotion, r Request) bool {
	return hasCode(r, p.Code) && !slices.Contains(r.Exclude, p.ID) &&
		!p.StartsAt.After(now) && (p.EndsAt.IsZero() || p.EndsAt.After(now)) &&
		(p.RolloutPercent == nil || percentile(p.ID, r.User) < *p.RolloutPercent)
}

// lot is some units with one price. A list of units repeats a lot for each of its units.
type lot struct {
	lines       []*modelLine
	qty, amount int64
}

type bid struct {
	Promotion
	lines          []*modelLine
	weights        map[*lot]int64
	off, minAmount int64
}

func (m *model) step(promotions []Promotion, lines []*modelLine) {
	var bids []bid
	for _, p := range promotions {
		if b, ok := m.bid(p, lines); ok && !m.failed[p.ID] {
			bids = append(bids, b)
		}
	}
	if len(bids) == 0 || m.spoiled {
		return
	}
	sort.SliceStable(bids, func(i, j int) bool { return bids[i].ID < bids[j].ID })
	sort.SliceStable(bids, func(i, j int) bool { return bids[i].minAmount > bids[j].minAmount })
	sort.SliceStable(bids, func(i, j int) bool { return bids[i].off > bids[j].off })
	if b := bids[0]; m.take(b) {
		m.apply(b)
	} else {
		m.failed[b.ID] = true
		m.spoiled = m.applied[b.ID]
	}
	m.step(promotions, lines)
}

func (m *model) take(b bid) bool {
	wanted := map[string]int64{b.Budget: b.off}
	if !m.applied[b.ID] {
		wanted[b.Coupon], wanted[b.Gift] = 1, 1
	}
	left := maps.Clone(m.left)
	for sku, n := range wanted {
		left[sku] -= n
		if sku != "" && left[sku] < 0 {
			return false
		}
	}
	m.left = left
	return true
}

func (m *model) selectLines(p Promotion, among []*modelLine) (own, rewards []*modelLine) {
	for _, line := range m.lines {
		tagged := func(tag string) bool { return slices.Contains(line.Tags, tag) }
		switch {
		case line.taken, p.Scope == "shop" && p.Shop != line.Shop, slices.ContainsFunc(p.ExcludeTags, tagged):
		case slices.Contains(p.GetSKUs, line.SKU):
			rewards = append(rewards, line)
		case p.SKUs != nil && !slices.Contains(p.SKUs, line.SKU), p.Tags != nil && !slices.ContainsFunc(p.Tags, tagged):
		case slices.Contains(among, line):
			own = append(own, line)
		}
	}
	return own, rewards
}

// listUnits returns the cheapest units first.
func listUnits(lines []*modelLine, bundle bool) (list []*lot) {
	groups := slices.Collect(slices.Chunk(lines, 1))
	if bundle {
		groups = groupBySKU(lines)
	}
	lots := make([]lot, len(groups))
	sets := int64(stock.MaxStock)
	for i, group := range groups {
		for _, line := range group {
			lots[i] = lot{group, lots[i].qty + line.Qty, lots[i].amount + line.amount}
		}
		sets = min(sets, lots[i].qty)
	}
	for _, l := range lots {
		if bundle {
			l = lot{l.lines, sets, floor(exact(l.amount, sets, l.qty))}
		}
		list = append(list, slices.Repeat([]*lot{&l}, int(l.qty))...)
	}
	slices.SortStableFunc(list, func(a, b *lot) int { return cmp.Compare(a.amount*b.qty, b.amount*a.qty) })
	return list
}

// costOf counts a unit with at most limit.
func costOf(list []*lot, limit int64) (byLot map[*lot]int64, total int64) {
	byLot = map[*lot]int64{}
	for _, l := range list {
		byLot[l]++
	}
	for l, n := range byLot {
		byLot[l] = min(l.amount*n/l.qty, limit*n)
		total += byLot[l]
	}
	return byLot, total
}

// formSets takes one set after the other, from both ends of the list.
func formSets(p Promotion, own, others []*lot) (reduced, paid []*lot) {
	limit := int(cmp.Or(p.MaxUnits, 1000))
	source, needed := &own, p.Buy+p.Get
	if p.GetSKUs != nil {
		source, needed = &others, p.Buy
	}
	for len(own) >= int(needed) && len(*source) > 0 && len(reduced) < limit {
		paid = append(paid, own[len(own)-int(p.Buy):]...)
		own = own[:len(own)-int(p.Buy)]
		n := min(int(p.Get), len(*source), limit-len(reduced))
		reduced = append(reduced, (*source)[:n]...)
		*source = (*source)[n:]
	}
	return reduced, paid
}

func (m *model) bid(p Promotion, among []*modelLine) (bid, bool) {
	own, rewards := m.selectLines(p, among)
	b := bid{Promotion: p, lines: slices.Concat(own, rewards), minAmount: p.MinAmount}
	reduced := listUnits(own, p.Scope == "bundle")
	_, total := costOf(reduced, MaxAmount)
	incomplete := p.Scope == "bundle" && len(groupBySKU(own)) < len(p.SKUs)
	if own == nil || incomplete || total < p.MinAmount || len(reduced) < int(p.MinQty) {
		return b, false
	}
	var paid []*lot
	if p.Type == "buy_get" {
		reduced, paid = formSets(p, reduced, listUnits(rewards, false))
	} else if p.MaxUnits > 0 {
		reduced = reduced[:min(len(reduced), int(p.MaxUnits))]
	}
	_, total = costOf(reduced, MaxAmount)
	b.weights, _ = costOf(slices.Concat(reduced, paid), MaxAmount)
	switch {
	case p.Type == "gift":
		return b, true
	case p.PerUnit:
		b.weights, b.off = costOf(reduced, p.AmountOff)
	case p.AmountOff > 0:
		b.off = min(total, p.AmountOff)
	case p.Type != "threshold":
		b.off = floor(exact(total, int64(4*cmp.Or(p.PercentOff, 100)), 400)) // drawn in quarters
	}
	b.off = min(b.off, cmp.Or(p.MaxOff, MaxAmount))
	tiers := slices.Clone(p.Tiers)
	sort.Slice(tiers, func(i, j int) bool { return tiers[i].MinAmount < tiers[j].MinAmount })
	for _, tier := range tiers {
		if total >= tier.MinAmount {
			b.off, b.minAmount = min(tier.Off, total), max(p.MinAmount, tier.MinAmount)
		}
	}
	return b, b.off > 0
}

func (m *model) apply(b bid) {
	m.applied[b.ID] = true
	m.saved += b.off
	for _, line := range b.lines {
		line.taken = true
	}
	ofLine, ofSKU := map[*modelLine]int64{}, map[string]int64{}
	for l, weight := range b.weights {
		maps.Copy(ofLine, apportion(weight, l.lines, func(line *modelLine) int64 { return line.amount }))
		ofSKU[l.lines[0].SKU] += weight
	}
	shares := apportion(b.off, goods, func(sku string) int64 { return ofSKU[sku] })
	for _, group := range groupBySKU(m.lines) {
		for line, share := range apportion(shares[group[0].SKU], group, func(line *modelLine) int64 { return ofLine[line] }) {
			if share != 0 {
				line.amount -= share
				line.discounts = append(line.discounts, stock.Discount{Promotion: b.ID, Amount: share})
			}
		}
	}
}

// apportion rounds down, and gives each remaining unit to the key that is furthest below its share.
func apportion[K comparable](saving int64, keys []K, weight func(K) int64) map[K]int64 {
	if saving == 0 {
		return nil
	}
	var total int64
	for _, key := range keys {
		total += weight(key)
	}
	got, left := map[K]int64{}, saving
	owed := func(key K) *big.Rat {
		return new(big.Rat).Sub(exact(saving, weight(key), total), big.NewRat(got[key], 1))
	}
	for _, key := range keys {
		got[key] = floor(owed(key))
		left -= got[key]
	}
	for range left {
		got[slices.MaxFunc(keys, func(x, y K) int { return owed(x).Cmp(owed(y)) })]++
	}
	return got
}

func exact(n, part, whole int64) *big.Rat {
	return new(big.Rat).Mul(big.NewRat(n, 1), big.NewRat(part, whole))
}

func floor(r *big.Rat) int64 { return new(big.Int).Div(r.Num(), r.Denom()).Int64() }
