// Package pricing computes what a cart costs under a set of promotions. It is a pure function
// outside the log: it has no clock and no I/O, and it reserves nothing. Coupons, budgets and gifts
// are SKUs, so the order that is made from a quote limits, holds and returns them.
//
// A quote takes three calls:
//
//  1. [Parse] checks the promotions and indexes them, once for each version of the set.
//  2. [Set.Match] selects the promotions that concern a cart. The caller then reads the
//     supply of [Match.Needs].
//  3. [Match.Quote] applies them. Start reading there.
//
// Amounts are integers in the currency's minor unit. For every quote:
//
//	line.Amount = qty * unit price - sum of line.Discounts >= 0
//	Total       = Subtotal - Discount = sum of line.Amount
//	units of a SKU in gifts and Coupons <= max(its supply - its units in the goods, 0)
//
// Neither the order of the lines nor that of the promotions affects the result. Every priced
// order runs steps 2 and 3, so they build no maps, and their cost does not depend on quantities.
package pricing

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"holdfast/stock"
)

// Limits of a set and of a request.
const (
	MaxPromotions = 1000
	MaxSetBytes   = 512 << 10 // as compact JSON
	MaxTiers      = 20
	MaxAmount     = stock.MaxAmount // of any price or sum, in minor units
	MaxLines      = stock.MaxLines  // of an order, including gifts and coupons
	MaxCodes      = 20              // further codes of a request count as unknown
	MaxExcluded   = 100
	MaxTags       = 20 // of a line
	MaxLabelBytes = 64 // of a promotion's code, a shop or a tag
)

// Scope selects the lines that a promotion prices together.
type Scope string

// The scopes.
const (
	Item     Scope = "item"     // each SKU by itself, with all its lines
	Bundle   Scope = "bundle"   // the complete sets of one unit of each of SKUs
	Shop     Scope = "shop"     // the lines of Shop
	Platform Scope = "platform" // all lines
)

// Type selects what a promotion gives.
type Type string

// The types.
const (
	BuyGet    Type = "buy_get"   // PercentOff on Get units for every Buy units
	Discount  Type = "discount"  // PercentOff or AmountOff
	Threshold Type = "threshold" // the highest of Tiers that is reached
	Gift      Type = "gift"      // one unit of Gift
)

// Scopes, and the types within a scope, apply in this order.
var (
	scopes = [...]Scope{Item, Bundle, Shop, Platform}
	types  = [...]Type{BuyGet, Discount, Threshold, Gift}
)

// steps is the number of pairs of a scope and a type.
const steps = len(scopes) * len(types)

// Promotion is one rule. A member that is absent has its zero value.
type Promotion struct {
	ID    string `json:"id"`
	Scope Scope  `json:"scope"`
	Type  Type   `json:"type"`

	// The conditions. The first four select lines, which must reach the minimums together.
	SKUs        []string `json:"skus,omitempty"`
	Shop        string   `json:"shop,omitempty"`
	Tags        []string `json:"tags,omitempty"` // a line needs one of them
	ExcludeTags []string `json:"exclude_tags,omitempty"`
	MinAmount   int64    `json:"min_amount,omitempty"`
	MinQty      int64    `json:"min_qty,omitempty"`

	// The effect.
	Buy        int64    `json:"buy,omitempty"`
	Get        int64    `json:"get,omitempty"`
	GetSKUs    []string `json:"get_skus,omitempty"`
	PercentOff float64  `json:"percent_off,omitempty"` // at most two decimals
	AmountOff  int64    `json:"amount_off,omitempty"`
	PerUnit    bool     `json:"per_unit,omitempty"`
	MaxOff     int64    `json:"max_off,omitempty"`
	MaxUnits   int64    `json:"max_units,omitempty"`
	Tiers      []Tier   `json:"tiers,omitempty"` // in any order
	Gift       string   `json:"gift,omitempty"`  // a SKU

	Exclusive      bool      `json:"exclusive,omitempty"`
	StartsAt       time.Time `json:"starts_at,omitzero"` // inclusive
	EndsAt         time.Time `json:"ends_at,omitzero"`   // exclusive
	Code           string    `json:"code,omitempty"`
	Coupon         string    `json:"coupon,omitempty"`          // a SKU; each order takes one unit
	Budget         string    `json:"budget,omitempty"`          // a SKU that counts money saved
	RolloutPercent *int64    `json:"rollout_percent,omitempty"` // nil means 100
}

// Tier takes Off from lines that cost at least MinAmount together.
type Tier struct {
	MinAmount int64 `json:"min_amount"`
	Off       int64 `json:"off"`
}

// InvalidError reports the first invalid member of a set or of a request.
type InvalidError struct {
	Promotion string // the ID; empty if the member is not in a promotion, or the ID is unusable
	Field     string
	Reason    string // continues a sentence that starts with Field
}

// Error implements error.
func (e *InvalidError) Error() string {
	if e.Promotion == "" {
		return e.Field + " " + e.Reason
	}
	return fmt.Sprintf("promotion %s: %s %s", e.Promotion, e.Field, e.Reason)
}

// The following checks return why a value is invalid, or "".

var validID = regexp.MustCompile(`^[A-Za-z0-9._-]{1,64}$`)

func checkID(id string) string {
	if !validID.MatchString(id) {
		return "must be 1 to 64 ASCII letters, digits, dots, underscores or hyphens"
	}
	return ""
}

func checkText(s string, maxBytes int) string {
	if s == "" || len(s) > maxBytes {
		return fmt.Sprintf("must have 1 to %d bytes", maxBytes)
	}
	if !utf8.ValidString(s) || strings.ContainsFunc(s, unicode.IsControl) {
		return "must be UTF-8 without control characters"
	}
	return ""
}

func checkLabel(s string) string { return checkText(s, MaxLabelBytes) }

func checkCode(s string) string {
	reason := checkLabel(s)
	if reason == "" && stock.NormalizeCode(s) == "" {
		return "must have characters that a buyer can see and type"
	}
	return reason
}

func checkRange(n, low, high int64) string {
	if n < low || n > high {
		return fmt.Sprintf("must be an integer from %d to %d", low, high)
	}
	return ""
}

func oneOf[T comparable](values []T) func(T) string {
	return func(value T) string {
		if !slices.Contains(values, value) {
			return fmt.Sprintf("must be one of %v", values)
		}
		return ""
	}
}
