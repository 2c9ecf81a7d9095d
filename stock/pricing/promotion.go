// Package pricing computes what a cart costs under a set of promotions. It is a pure function
// beside the order path: it has no clock and no I/O, and it reserves nothing. Coupons and gifts are
// SKUs, so the cart that follows a quote limits, holds and returns them.
//
// A quote takes three calls:
//
//  1. [Parse] checks the promotions and indexes them, once for each version of the set.
//  2. [Set.Match] selects the promotions that concern a cart. The caller then reads the
//     availability of [Match.SKUs].
//  3. [Match.Quote] applies them. Start reading there.
//
// Amounts are integers in the currency's minor unit. For every quote:
//
//	line.Amount = qty * unit price - sum of line.Discounts >= 0
//	Total       = Subtotal - Discount = sum of line.Amount
//
// Neither the order of the lines nor that of the promotions affects the result.
package pricing

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

// Limits of a set and of a request.
const (
	MaxPromotions = 1000
	MaxSetBytes   = 512 << 10 // as compact JSON
	MaxTiers      = 20
	MaxAmount     = 1_000_000_000_000_000 // of any price or sum, in minor units
	MaxLines      = 100                   // of an order, including gifts and coupons
	MaxCodes      = 20
	MaxExcluded   = 100

	maxLabelBytes = 64 // of a code or a shop
	maxSKUBytes   = 128
	maxUserBytes  = 255
	maxQty        = 1<<53 - 1
)

// Scope selects the lines that a promotion prices together.
type Scope string

// The scopes.
const (
	Item     Scope = "item"     // each of SKUs by itself, with all its lines
	Bundle   Scope = "bundle"   // the complete sets of one unit of each of SKUs
	Shop     Scope = "shop"     // the lines of Shop
	Platform Scope = "platform" // all lines
)

// Type selects what a promotion gives.
type Type string

// The types.
const (
	Discount  Type = "discount"  // PercentOff, up to MaxOff
	Threshold Type = "threshold" // the highest of Tiers that is reached
	Gift      Type = "gift"      // one unit of Gift, from MinAmount on
)

// Scopes, and the types within a scope, apply in this order.
var (
	scopes = []Scope{Item, Bundle, Shop, Platform}
	types  = []Type{Discount, Threshold, Gift}
)

// Promotion is one rule. A member that is absent has its zero value.
type Promotion struct {
	ID    string   `json:"id"`
	Scope Scope    `json:"scope"`
	Type  Type     `json:"type"`
	SKUs  []string `json:"skus,omitempty"` // optional for the scopes Shop and Platform
	Shop  string   `json:"shop,omitempty"`

	PercentOff int64  `json:"percent_off,omitempty"`
	MaxOff     int64  `json:"max_off,omitempty"`
	Tiers      []Tier `json:"tiers,omitempty"` // in any order
	MinAmount  int64  `json:"min_amount,omitempty"`
	Gift       string `json:"gift,omitempty"` // a SKU

	StartsAt       time.Time `json:"starts_at,omitzero"` // inclusive
	EndsAt         time.Time `json:"ends_at,omitzero"`   // exclusive
	Code           string    `json:"code,omitempty"`
	Coupon         string    `json:"coupon,omitempty"`          // a SKU; each order takes one unit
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

// saving returns what p takes from lines that cost amount, and the minimum amount of the tier or
// the gift, which breaks ties.
func (p *Promotion) saving(amount int64) (off, minAmount int64) {
	switch p.Type {
	case Discount:
		off = amount * p.PercentOff / 100
		if p.MaxOff > 0 {
			off = min(off, p.MaxOff)
		}
	case Threshold:
		for _, tier := range p.Tiers {
			if minAmount <= tier.MinAmount && tier.MinAmount <= amount {
				off = min(tier.Off, amount)
				minAmount = tier.MinAmount
			}
		}
	case Gift:
		minAmount = p.MinAmount
	}
	return off, minAmount
}

// minimum returns the lowest amount for which p gives anything. A promotion that would save 0 is
// not applied, so that it does not use up a coupon.
func (p *Promotion) minimum() int64 {
	switch p.Type {
	case Discount:
		return (100 + p.PercentOff - 1) / p.PercentOff
	case Threshold:
		lowest := int64(MaxAmount)
		for _, tier := range p.Tiers {
			lowest = min(lowest, tier.MinAmount)
		}
		return max(lowest, 1)
	default:
		return p.MinAmount
	}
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

func checkLabel(s string) string { return checkText(s, maxLabelBytes) }

func checkSKU(s string) string {
	if s == "." || s == ".." {
		return "must not be . or .."
	}
	return checkText(s, maxSKUBytes)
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
