package pricing

import (
	"cmp"
	"fmt"
	"slices"

	"holdfast/stock"
)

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

// Line is a line of a request. Lines with one identity are added up, and need the same price and
// tags. Lines of one SKU need the same shop. The caller checks the texts of Variant, AnyOf and Ref.
type Line struct {
	Identity
	Qty       int64    `json:"qty"`
	UnitPrice int64    `json:"unit_price"`
	Shop      string   `json:"shop,omitempty"`
	Tags      []string `json:"tags,omitempty"`
}

func (r *Request) check() error {
	if reason := checkText(r.User, stock.MaxUserBytes); reason != "" {
		return &InvalidError{Field: "user", Reason: reason}
	}
	if len(r.Lines) == 0 || len(r.Lines) > MaxLines {
		return &InvalidError{Field: "lines", Reason: fmt.Sprintf("must have 1 to %d entries", MaxLines)}
	}
	for i := range r.Lines {
		if field, reason := r.Lines[i].check(); reason != "" {
			return &InvalidError{Field: fmt.Sprintf("lines[%d].%s", i, field), Reason: reason}
		}
	}
	if field, reason := checkList("exclude", r.Exclude, MaxExcluded, checkID); reason != "" {
		return &InvalidError{Field: field, Reason: reason}
	}
	return nil
}

func (l *Line) check() (field, reason string) {
	if reason := stock.CheckSKU(l.SKU); reason != "" {
		return "sku", reason
	}
	if reason := checkRange(l.Qty, 1, stock.MaxStock); reason != "" {
		return "qty", reason
	}
	if reason := checkRange(l.UnitPrice, 0, MaxAmount); reason != "" {
		return "unit_price", reason
	}
	if l.Shop != "" {
		if reason := checkLabel(l.Shop); reason != "" {
			return "shop", reason
		}
	}
	return checkList("tags", l.Tags, MaxTags, checkLabel)
}

func checkList(name string, list []string, limit int, check func(string) string) (field, reason string) {
	if len(list) > limit {
		return name, fmt.Sprintf("must have at most %d entries", limit)
	}
	for i, entry := range list {
		if reason := check(entry); reason != "" {
			return fmt.Sprintf("%s[%d]", name, i), reason
		}
	}
	return "", ""
}

// merge sorts the lines, and adds up those with one identity. It bounds the subtotal by MaxAmount,
// so no later sum of amounts can overflow.
func merge(requested []Line) ([]Line, error) {
	lines := slices.Clone(requested)
	slices.SortFunc(lines, func(a, b Line) int { return a.compare(b.Identity) })
	room := int64(MaxAmount)
	for i := range lines {
		if lines[i].UnitPrice > room/lines[i].Qty {
			return nil, invalidLines("must cost at most %d together", int64(MaxAmount))
		}
		room -= lines[i].Qty * lines[i].UnitPrice
		if err := lines[i].checkAfter(lines[:i]); err != nil {
			return nil, err
		}
	}
	for i := len(lines) - 1; i > 0; i-- {
		if lines[i].compare(lines[i-1].Identity) == 0 {
			lines[i-1].Qty += lines[i].Qty
			lines = slices.Delete(lines, i, i+1)
		}
	}
	return lines, nil
}

// checkAfter compares l with the other lines of its SKU, which are at the end of earlier.
func (l *Line) checkAfter(earlier []Line) error {
	qty := l.Qty
	for i := len(earlier) - 1; i >= 0 && earlier[i].SKU == l.SKU; i-- {
		other := &earlier[i]
		qty += other.Qty
		same := i == len(earlier)-1 && l.compare(other.Identity) == 0
		switch {
		case qty > stock.MaxStock:
			return invalidLines("must have at most %d units of %q", int64(stock.MaxStock), l.SKU)
		case l.Shop != other.Shop:
			return invalidLines("has %q with two shops", l.SKU)
		case same && l.UnitPrice != other.UnitPrice:
			return invalidLines("has %q with two prices; give the lines different values of ref", l.SKU)
		case same && !slices.Equal(namesOf(l.Tags), namesOf(other.Tags)):
			return invalidLines("has %q with two lists of tags; give the lines different values of ref", l.SKU)
		case len(l.AnyOf) > 0 && len(other.AnyOf) > 0 && l.compare(other.Identity) != 0:
			return invalidLines("has %q twice with any_of, but an order can have only one such line for each SKU", l.SKU)
		}
	}
	return nil
}

func invalidLines(format string, args ...any) error {
	return &InvalidError{Field: "lines", Reason: fmt.Sprintf(format, args...)}
}
