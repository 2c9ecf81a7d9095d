package pricing

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"
)

// Set is a checked set of promotions. It is immutable, so goroutines may share it. The zero value
// is the empty set.
type Set struct {
	promotions []Promotion
	// byLine and byCode let a quote skip the promotions that do not concern its cart.
	byLine map[selector][]*Promotion
	byCode map[string][]*Promotion
}

// selector names the lines that a promotion covers, and the folded code that it needs. An empty
// field matches everything.
type selector struct{ code, shop, sku string }

func newSet(promotions []Promotion) *Set {
	s := &Set{promotions: promotions, byLine: map[selector][]*Promotion{}, byCode: map[string][]*Promotion{}}
	for i := range promotions {
		p := &promotions[i]
		code := fold(p.Code)
		if code != "" {
			s.byCode[code] = append(s.byCode[code], p)
		}
		skus := p.SKUs
		if len(skus) == 0 {
			skus = []string{""}
		}
		for _, sku := range skus {
			key := selector{code, p.Shop, sku}
			s.byLine[key] = append(s.byLine[key], p)
		}
	}
	return s
}

// fold removes the case. It needs both steps, because some letters have two forms in one case.
func fold(code string) string { return strings.ToLower(strings.ToUpper(code)) }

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

// Request is a cart with its list prices.
type Request struct {
	User    string   `json:"user"`
	Codes   []string `json:"codes,omitempty"`   // as the buyer typed them
	Exclude []string `json:"exclude,omitempty"` // IDs of promotions; unknown IDs are ignored
	Lines   []Line   `json:"lines"`
}

// Identity distinguishes the lines of a cart. Promotions see only the SKU.
type Identity struct {
	SKU     string   `json:"sku"`
	Variant string   `json:"variant,omitempty"`
	AnyOf   []string `json:"any_of,omitempty"`
	Ref     string   `json:"ref,omitempty"`
}

func (a Identity) compare(b Identity) int {
	return cmp.Or(cmp.Compare(a.SKU, b.SKU), cmp.Compare(a.Variant, b.Variant), slices.Compare(a.AnyOf, b.AnyOf),
		cmp.Compare(a.Ref, b.Ref))
}

// Line is a line of a request. Lines with one identity are added up, and need the same price. Lines
// of one SKU need the same shop. The caller checks the texts of Variant, AnyOf and Ref.
type Line struct {
	Identity
	Qty       int64  `json:"qty"`
	UnitPrice int64  `json:"unit_price"`
	Shop      string `json:"shop,omitempty"`
}

// product has the lines of one SKU. Promotions price it as one line, so that a buyer neither gains
// nor loses by ordering different sizes.
type product struct {
	sku, shop   string
	qty, amount int64
	lines       []Line // sorted, each identity once
}

// Match is a cart with the promotions that concern it.
type Match struct {
	products     []product   // sorted by SKU
	candidates   []candidate // sorted by ID
	unknownCodes []string
}

// candidate is a promotion that matches a line or a code.
type candidate struct {
	*Promotion
	lines []int  // ascending positions in Match.products; empty if only the code matches
	skip  Reason // empty if the promotion is open to this request
}

// Match selects the promotions for a cart at the time now. The error is an [*InvalidError].
func (s *Set) Match(r Request, now time.Time) (*Match, error) {
	if err := r.check(); err != nil {
		return nil, err
	}
	products, err := merge(r.Lines)
	if err != nil {
		return nil, err
	}
	m := &Match{products: products}
	covered := map[*Promotion][]int{}
	s.cover(covered, "", products)
	seen := map[string]bool{}
	for _, typed := range r.Codes {
		code := fold(typed)
		if seen[code] {
			continue
		}
		seen[code] = true
		if s.byCode[code] == nil {
			m.unknownCodes = append(m.unknownCodes, typed)
			continue
		}
		s.cover(covered, code, products)
	}

	for p, positions := range covered {
		if p.Scope == Bundle && len(positions) < len(p.SKUs) {
			positions = nil
		}
		if positions != nil || p.Code != "" {
			m.candidates = append(m.candidates, candidate{p, positions, p.closedTo(&r, now)})
		}
	}
	slices.SortFunc(m.candidates, func(a, b candidate) int { return cmp.Compare(a.ID, b.ID) })
	return m, nil
}

// cover adds the promotions that need exactly this code to covered, each with its lines.
func (s *Set) cover(covered map[*Promotion][]int, code string, products []product) {
	for _, p := range s.byCode[code] {
		covered[p] = nil
	}
	add := func(position int, shop, sku string) {
		for _, p := range s.byLine[selector{code, shop, sku}] {
			covered[p] = append(covered[p], position)
		}
	}
	for i, p := range products {
		add(i, "", "")
		add(i, "", p.sku)
		if p.shop != "" {
			add(i, p.shop, "")
			add(i, p.shop, p.sku)
		}
	}
}

// closedTo returns why p cannot apply to r whatever its lines cost, or "".
func (p *Promotion) closedTo(r *Request, now time.Time) Reason {
	switch {
	case slices.Contains(r.Exclude, p.ID):
		return Excluded
	case now.Before(p.StartsAt):
		return NotStarted
	case !p.EndsAt.IsZero() && !now.Before(p.EndsAt):
		return Ended
	case p.RolloutPercent != nil && percentile(p.ID, r.User) >= *p.RolloutPercent:
		return NotInRollout
	}
	return ""
}

// percentile gives a user a fixed number from 0 to 99, so a rollout that grows keeps its users. It
// depends on the ID, so that two trials get independent groups.
func percentile(id, user string) int64 { return int64(xxhash.Sum64String(id+"\x00"+user) % 100) }

// SKUs returns the coupons and gifts whose availability [Match.Quote] needs, sorted and each once.
func (m *Match) SKUs() []string {
	var skus []string
	for _, c := range m.candidates {
		if c.skip == "" {
			skus = append(skus, c.takes()...)
		}
	}
	slices.Sort(skus)
	return slices.Compact(skus)
}

// takes returns the SKUs of which an order with p takes a unit.
func (p *Promotion) takes() []string {
	return slices.DeleteFunc([]string{p.Coupon, p.Gift}, func(sku string) bool { return sku == "" })
}

func (r *Request) check() error {
	if reason := checkText(r.User, maxUserBytes); reason != "" {
		return &InvalidError{Field: "user", Reason: reason}
	}
	if len(r.Lines) == 0 || len(r.Lines) > MaxLines {
		return &InvalidError{Field: "lines", Reason: fmt.Sprintf("must have 1 to %d entries", MaxLines)}
	}
	for i, line := range r.Lines {
		if field, reason := line.check(); reason != "" {
			return &InvalidError{Field: fmt.Sprintf("lines[%d].%s", i, field), Reason: reason}
		}
	}
	if err := checkList("codes", r.Codes, MaxCodes, checkLabel); err != nil {
		return err
	}
	return checkList("exclude", r.Exclude, MaxExcluded, checkID)
}

func (l Line) check() (field, reason string) {
	if reason := checkSKU(l.SKU); reason != "" {
		return "sku", reason
	}
	if reason := checkRange(l.Qty, 1, maxQty); reason != "" {
		return "qty", reason
	}
	if reason := checkRange(l.UnitPrice, 0, MaxAmount); reason != "" {
		return "unit_price", reason
	}
	if l.Shop != "" {
		return "shop", checkLabel(l.Shop)
	}
	return "", ""
}

func checkList(field string, list []string, limit int, check func(string) string) error {
	if len(list) > limit {
		return &InvalidError{Field: field, Reason: fmt.Sprintf("must have at most %d entries", limit)}
	}
	for i, entry := range list {
		if reason := check(entry); reason != "" {
			return &InvalidError{Field: fmt.Sprintf("%s[%d]", field, i), Reason: reason}
		}
	}
	return nil
}

// merge groups the lines by SKU. It bounds the subtotal by MaxAmount, so no later sum of amounts
// can overflow.
func merge(lines []Line) ([]product, error) {
	sorted := slices.Clone(lines)
	slices.SortFunc(sorted, func(a, b Line) int { return a.compare(b.Identity) })
	products := make([]product, 0, len(lines))
	room := int64(MaxAmount)
	for i, line := range sorted {
		if line.UnitPrice > room/line.Qty {
			return nil, invalidLines("must cost at most %d together", int64(MaxAmount))
		}
		room -= line.Qty * line.UnitPrice
		if i == 0 || sorted[i-1].SKU != line.SKU {
			products = append(products, product{sku: line.SKU, shop: line.Shop})
		}
		if err := products[len(products)-1].add(line); err != nil {
			return nil, err
		}
	}
	return products, nil
}

func (p *product) add(line Line) error {
	p.qty += line.Qty
	p.amount += line.Qty * line.UnitPrice
	same := slices.IndexFunc(p.lines, func(l Line) bool { return l.compare(line.Identity) == 0 })
	hasAnyOf := func(l Line) bool { return len(l.AnyOf) > 0 }
	switch {
	case p.qty > maxQty:
		return invalidLines("must have at most %d units of %q", int64(maxQty), p.sku)
	case line.Shop != p.shop:
		return invalidLines("has %q with two shops", p.sku)
	case same >= 0 && p.lines[same].UnitPrice != line.UnitPrice:
		return invalidLines("has %q with two prices; give the lines different values of ref", p.sku)
	case same >= 0:
		p.lines[same].Qty += line.Qty
	case hasAnyOf(line) && slices.ContainsFunc(p.lines, hasAnyOf):
		return invalidLines("has %q twice with any_of, but an order can have only one such line for each SKU", p.sku)
	default:
		p.lines = append(p.lines, line)
	}
	return nil
}

func invalidLines(format string, args ...any) error {
	return &InvalidError{Field: "lines", Reason: fmt.Sprintf(format, args...)}
}
