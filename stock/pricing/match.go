package pricing

import (
	"cmp"
	"iter"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"holdfast/stock"
)

// Match is a cart with the promotions that concern it. It is immutable.
type Match struct {
	set        *Set
	lines      []Line      // sorted, each identity once
	candidates []candidate // sorted by ID
	codes      []string    // normalised
	unmatched  []typedCode // single-use codes or mistakes; only the coupons' supply can tell
	takes      bool        // a candidate has a coupon, a budget or a gift
}

// typedCode is a code that no promotion has as its Code. normal is empty if it is not looked up.
type typedCode struct{ typed, normal string }

// candidate is a promotion that an index has for a line or a code. It is small, because each
// order allocates its candidates.
type candidate struct {
	position uint16 // in Set.rules
	status   status
}

// Match selects the promotions for a cart at the time now. The error is an [*InvalidError].
func (s *Set) Match(r Request, now time.Time) (*Match, error) {
	if err := r.check(); err != nil {
		return nil, err
	}
	lines, err := merge(r.Lines)
	if err != nil {
		return nil, err
	}
	m := &Match{set: s, lines: lines}
	m.readCodes(r.Codes)
	found := m.search()
	m.candidates = make([]candidate, 0, found.count())
	for i := range found.all() {
		rule := &s.rules[i]
		m.candidates = append(m.candidates, candidate{uint16(i), rule.statusFor(&r, now)})
		m.takes = m.takes || rule.takes
	}
	return m, nil
}

func (m *Match) readCodes(codes []string) {
	for i, typed := range codes {
		var code string
		if i < MaxCodes {
			code = stock.NormalizeCode(typed)
		}
		if slices.Contains(m.codes, code) {
			continue
		}
		if code != "" {
			m.codes = append(m.codes, code)
		}
		if m.set.byCode[code] == nil {
			m.unmatched = append(m.unmatched, typedCode{typed, code})
		}
	}
}

func (m *Match) mayHaveSingleUseCode() bool {
	return slices.ContainsFunc(m.unmatched, func(c typedCode) bool { return c.normal != "" })
}

// search returns the rules that the indexes have for the lines and the codes.
func (m *Match) search() ruleSet {
	s := m.set
	found := s.general
	for _, code := range m.codes {
		found.add(s.byCode[code]...)
	}
	for i := range m.lines {
		line := &m.lines[i]
		found.add(s.bySKU[line.SKU]...)
		found.add(s.byShop[line.Shop]...)
		for _, tag := range line.Tags {
			found.add(s.byTag[tag]...)
		}
	}
	if m.mayHaveSingleUseCode() {
		for i := range s.withCoupon.all() {
			found.add(i)
		}
	}
	return found
}

// covered returns the lines that the conditions of r select.
func (m *Match) covered(r *rule) (lines lineSet) {
	if r.allLines {
		return firstLines(len(m.lines))
	}
	for i := range m.lines {
		line := &m.lines[i]
		named := len(r.skus) == 0 || r.skus.has(line.SKU)
		tagged := len(r.tags) == 0 || r.tags.hasAny(line.Tags)
		if named && tagged && r.admits(line) && !r.getSKUs.has(line.SKU) {
			lines = lines.or(oneLine(i))
		}
	}
	if r.Scope == Bundle && m.completeSets(r, lines) == 0 {
		return lineSet{}
	}
	return lines
}

// rewards returns those of lines that r reduces because of its GetSKUs.
func (m *Match) rewards(r *rule, lines lineSet) (rewards lineSet) {
	for i := range lines.all() {
		if r.getSKUs.has(m.lines[i].SKU) && r.admits(&m.lines[i]) {
			rewards = rewards.or(oneLine(i))
		}
	}
	return rewards
}

// admits checks the conditions that also hold for the lines of GetSKUs.
func (r *rule) admits(line *Line) bool {
	return (r.Shop == "" || r.Shop == line.Shop) && !r.excludeTags.hasAny(line.Tags)
}

// completeSets returns how often lines contain one unit of each SKU of a bundle.
func (m *Match) completeSets(r *rule, lines lineSet) int64 {
	sets := int64(stock.MaxStock)
	skus := 0
	for group := range m.bySKU(lines) {
		var qty int64
		for i := range group.all() {
			qty += m.lines[i].Qty
		}
		sets = min(sets, qty)
		skus++
	}
	if skus < len(r.skus) {
		return 0
	}
	return sets
}

// bySKU divides lines into one group for each SKU. Promotions price such a group as one line, so
// that a buyer gains nothing by ordering different sizes.
func (m *Match) bySKU(lines lineSet) iter.Seq[lineSet] {
	return func(yield func(lineSet) bool) {
		for left := lines; !left.empty(); {
			end := left.first() + 1
			for end < len(m.lines) && m.lines[end].SKU == m.lines[end-1].SKU {
				end++
			}
			if !yield(left.and(firstLines(end))) {
				return
			}
			left = left.without(firstLines(end))
		}
	}
}

// statusFor returns why p cannot apply to r whatever its lines cost, or open.
func (p *Promotion) statusFor(r *Request, now time.Time) status {
	switch {
	case slices.Contains(r.Exclude, p.ID):
		return excluded
	case !p.StartsAt.IsZero() && now.Before(p.StartsAt):
		return notStarted
	case !p.EndsAt.IsZero() && !now.Before(p.EndsAt):
		return ended
	case p.RolloutPercent != nil && percentile(p.ID, r.User) >= *p.RolloutPercent:
		return notInRollout
	}
	return open
}

// percentile gives a user a fixed number from 0 to 99, so a rollout that grows keeps its users. It
// depends on the ID, so that two trials get independent groups.
func percentile(id, user string) int64 { return int64(xxhash.Sum64String(id+"\x00"+user) % 100) }

// ForEveryUser reports whether the same cart of any other user has the same match at that time.
func (m *Match) ForEveryUser() bool {
	return !slices.ContainsFunc(m.candidates, func(c candidate) bool { return m.set.rules[c.position].RolloutPercent != nil })
}

// Codes returns the typed codes, normalised and each once. The caller must not change them.
func (m *Match) Codes() []string { return m.codes }

// Need is a coupon, a budget or a gift whose supply [Match.Quote] reads.
type Need struct {
	SKU    string
	Coupon bool // it is the coupon of a promotion, so it may have single-use codes
	// MayApply is false if no promotion that uses it can apply, even at list prices. Its supply
	// then affects only Quote.Skipped and Quote.UnknownCodes.
	MayApply bool
}

// Needs returns the SKUs to look up, sorted and each once.
func (m *Match) Needs() []Need {
	if !m.takes {
		return nil
	}
	c := newCalculation(m, nil)
	defer c.release()
	singleUse := m.mayHaveSingleUseCode()
	var needs []Need
	for _, candidate := range m.candidates {
		r := &m.set.rules[candidate.position]
		if !r.takes {
			continue
		}
		lines := m.covered(r)
		if candidate.status != open || lines.empty() {
			if singleUse && r.Coupon != "" {
				needs = addNeed(needs, Need{SKU: r.Coupon, Coupon: true})
			}
			continue
		}
		mayApply := c.mayApply(r, lines)
		for _, sku := range [...]string{r.Coupon, r.Budget, r.Gift} {
			if sku != "" {
				needs = addNeed(needs, Need{sku, sku == r.Coupon, mayApply})
			}
		}
	}
	return needs
}

func addNeed(needs []Need, need Need) []Need {
	i, found := slices.BinarySearchFunc(needs, need, func(a, b Need) int { return cmp.Compare(a.SKU, b.SKU) })
	if !found {
		return slices.Insert(needs, i, need)
	}
	needs[i].Coupon = needs[i].Coupon || need.Coupon
	needs[i].MayApply = needs[i].MayApply || need.MayApply
	return needs
}
