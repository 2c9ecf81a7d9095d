package pricing

import (
	"bytes"
	"cmp"
	"encoding/json"
	"math"
	"slices"

	"holdfast/stock"
)

// Set is a checked set of promotions. It is immutable, so goroutines may share it. The zero value
// is the empty set.
type Set struct {
	promotions []Promotion
	rules      []rule // sorted by ID

	// The indexes have positions in rules. They let a quote skip the promotions that do not concern
	// its cart. Each rule is in the first index that fits it, or else in general.
	byCode, bySKU, byTag, byShop index
	general                      ruleSet
	// withCoupon has the rules that a single-use code may belong to.
	withCoupon ruleSet
}

// rule is a promotion with the values that would otherwise be computed for each quote.
type rule struct {
	Promotion
	step                             int
	skus, getSKUs, tags, excludeTags names
	percent                          basisPoints // PercentOff, or its default
	// leastAmount and leastQty are the minimums of the conditions and the effect together.
	leastAmount, leastQty int64
	allLines              bool // no condition selects lines
	byUnit                bool // the saving depends on the prices of single units
	takes                 bool // it has a coupon, a budget or a gift
}

func newSet(promotions []Promotion) *Set {
	s := &Set{promotions: promotions, byCode: index{}, bySKU: index{}, byTag: index{}, byShop: index{}}
	for _, p := range promotions {
		s.rules = append(s.rules, newRule(p))
	}
	slices.SortFunc(s.rules, func(a, b rule) int { return cmp.Compare(a.ID, b.ID) })
	for i, r := range s.rules {
		switch {
		case r.Code != "":
			s.byCode.add(i, stock.NormalizeCode(r.Code))
		case len(r.SKUs) > 0:
			s.bySKU.add(i, r.SKUs...)
		case len(r.Tags) > 0:
			s.byTag.add(i, r.Tags...)
		case r.Shop != "":
			s.byShop.add(i, r.Shop)
		default:
			s.general.add(i)
		}
		if r.Coupon != "" && r.Code == "" {
			s.withCoupon.add(i)
		}
	}
	return s
}

func newRule(p Promotion) rule {
	r := rule{
		Promotion:   p,
		step:        slices.Index(scopes[:], p.Scope)*len(types) + slices.Index(types[:], p.Type),
		skus:        namesOf(p.SKUs),
		getSKUs:     namesOf(p.GetSKUs),
		tags:        namesOf(p.Tags),
		excludeTags: namesOf(p.ExcludeTags),
		percent:     cmp.Or(basisPoints(math.Round(100*p.PercentOff)), hundredPercent),
		leastAmount: p.MinAmount,
		leastQty:    max(p.MinQty, p.Buy, 1),
		allLines:    len(p.SKUs)+len(p.GetSKUs)+len(p.Tags)+len(p.ExcludeTags)+len(p.Shop) == 0,
		byUnit:      p.Type == BuyGet || p.PerUnit || p.MaxUnits > 0,
		takes:       p.Coupon != "" || p.Budget != "" || p.Gift != "",
	}
	switch p.Type {
	case BuyGet:
		if len(p.GetSKUs) == 0 {
			r.leastQty = max(p.MinQty, p.Buy+p.Get)
		}
	case Discount:
		savesOne := int64((hundredPercent + r.percent - 1) / r.percent)
		r.leastAmount = max(p.MinAmount, savesOne)
	case Threshold:
		lowest := slices.MinFunc(p.Tiers, func(a, b Tier) int { return cmp.Compare(a.MinAmount, b.MinAmount) })
		r.leastAmount = max(p.MinAmount, lowest.MinAmount, 1)
	}
	return r
}

// Promotions returns the promotions in the document's order, and never nil. The caller must not
// change them.
func (s *Set) Promotions() []Promotion {
	if s.promotions == nil {
		return []Promotion{}
	}
	return s.promotions
}

// JSON returns the set as a document for [Parse], in at most [MaxSetBytes].
func (s *Set) JSON() []byte {
	var doc bytes.Buffer
	encoder := json.NewEncoder(&doc)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(map[string]any{"promotions": s.Promotions()}); err != nil {
		panic(err) // Only a time can fail, and Parse has checked its range.
	}
	return bytes.TrimSpace(doc.Bytes())
}

// basisPoints are hundredths of a percent. With them, no amount passes through a float.
type basisPoints uint64

const hundredPercent = 10_000

// of rounds down. MaxAmount * hundredPercent fits into 64 bits only without a sign.
func (p basisPoints) of(amount int64) int64 {
	return int64(uint64(amount) * uint64(p) / hundredPercent)
}

type index map[string][]int

func (x index) add(position int, keys ...string) {
	for _, key := range keys {
		x[key] = append(x[key], position)
	}
}

// names is a sorted list without repetitions.
type names []string

func namesOf(list []string) names { return slices.Compact(slices.Sorted(slices.Values(list))) }

func (n names) has(name string) bool {
	if len(n) <= 8 { // Equality is much cheaper than order.
		return slices.Contains(n, name)
	}
	_, found := slices.BinarySearch(n, name)
	return found
}

func (n names) hasAny(list []string) bool { return len(n) > 0 && slices.ContainsFunc(list, n.has) }
