package pricing

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"time"
	"unicode/utf8"

	"holdfast/stock"
)

// Parse checks and indexes the JSON document {"promotions":[...]}. It ignores a member "version",
// so that a set that was read from the API can be written back. The error is an [*InvalidError].
//
// Parse refuses unknown, repeated, null and empty members instead of ignoring them. Otherwise a
// misspelt "code" or an empty "skus" would give the discount to every buyer, or on every SKU.
func Parse(doc []byte) (*Set, error) {
	if !utf8.Valid(doc) || !json.Valid(doc) {
		return nil, &InvalidError{Field: "promotions", Reason: "must be in a valid JSON document"}
	}
	top := readObject(doc, "the document")
	delete(top.unread, "version")
	top.require("promotions")
	list := member(top, "promotions", "a list", func(list []json.RawMessage) string {
		if len(list) > MaxPromotions {
			return fmt.Sprintf("must have at most %d entries; remove promotions that have ended", MaxPromotions)
		}
		return ""
	})
	if err := top.finish("the document"); err != nil {
		return nil, err
	}

	var promotions []Promotion
	ids := map[string]bool{}
	for i, raw := range list {
		p, err := parsePromotion(raw, i+1)
		if err != nil {
			return nil, err
		}
		if ids[p.ID] {
			return nil, &InvalidError{Promotion: p.ID, Field: "id", Reason: "is used by two promotions"}
		}
		ids[p.ID] = true
		promotions = append(promotions, p)
	}
	set := newSet(promotions)
	if size := len(set.JSON()); size > MaxSetBytes {
		reason := fmt.Sprintf("take %d bytes, but the limit is %d; remove promotions that have ended", size, MaxSetBytes)
		return nil, &InvalidError{Field: "promotions", Reason: reason}
	}
	return set, nil
}

// parsePromotion reads the promotion at a position in the list, which counts from 1.
func parsePromotion(raw []byte, position int) (Promotion, error) {
	o := readObject(raw, "each promotion")
	o.require("id", "scope", "type")
	p := Promotion{
		ID:        o.text("id", checkID),
		Scope:     member(o, "scope", "a string", oneOf(scopes[:])),
		Type:      member(o, "type", "a string", oneOf(types[:])),
		StartsAt:  o.time("starts_at"),
		EndsAt:    o.time("ends_at"),
		Code:      o.text("code", checkCode),
		Coupon:    o.text("coupon", stock.CheckSKU),
		Exclusive: o.flag("exclusive"),
	}
	if o.has("rollout_percent") {
		p.RolloutPercent = new(o.integer("rollout_percent", 0, 100))
	}
	if !p.EndsAt.IsZero() && !p.EndsAt.After(p.StartsAt) {
		o.fail("ends_at", "must be after starts_at")
	}
	p.readConditions(o)
	p.readEffect(o)

	err := o.finish(fmt.Sprintf("a promotion with scope %s and type %s", p.Scope, p.Type))
	if err == nil {
		return p, nil
	}
	if checkLabel(p.ID) == "" {
		err.Promotion = p.ID
	} else {
		err.Reason += fmt.Sprintf(" (entry %d of the list)", position)
	}
	return p, err
}

func (p *Promotion) readConditions(o *object) {
	switch p.Scope {
	case Item:
		if !o.has("tags") && !o.has("exclude_tags") {
			o.requireFor("skus", "scope item, unless tags or exclude_tags select the lines")
		}
	case Bundle:
		o.requireFor("skus", "scope bundle")
	case Shop:
		o.requireFor("shop", "scope shop")
		p.Shop = o.text("shop", checkLabel)
	}
	p.SKUs = o.names("skus", "SKU", stock.CheckSKU)
	if p.Scope == Bundle && len(p.SKUs) > MaxLines {
		o.fail("skus", fmt.Sprintf("must fit into an order, which has at most %d lines", MaxLines))
	}
	p.Tags = o.names("tags", "tag", checkLabel)
	p.ExcludeTags = o.names("exclude_tags", "tag", checkLabel)
	if namesOf(p.Tags).hasAny(p.ExcludeTags) {
		o.fail("exclude_tags", "must not repeat one of tags")
	}
	p.MinAmount = o.integer("min_amount", 0, MaxAmount)
	p.MinQty = o.integer("min_qty", 1, stock.MaxStock)
}

func (p *Promotion) readEffect(o *object) {
	switch p.Type {
	case BuyGet:
		p.readBuyGet(o)
	case Discount:
		p.readDiscount(o)
	case Threshold:
		o.requireFor("tiers", "type threshold")
		member(o, "tiers", "a list", p.readTiers)
	case Gift:
		o.requireFor("gift", "type gift")
		p.Gift = o.text("gift", stock.CheckSKU)
		if p.Gift == p.Coupon {
			o.fail("coupon", "must not be the gift, whose stock limits the promotion already")
		}
		if o.has("budget") {
			o.fail("budget", "counts money saved, and a gift saves none; limit the stock of the gift instead")
		}
	}
	p.Budget = member(o, "budget", "the name of a SKU whose stock is the budget in minor units", stock.CheckSKU)
	if p.Budget != "" && p.Budget == p.Coupon {
		o.fail("budget", "must not be the coupon, because a budget counts money and a coupon counts orders")
	}
}

func (p *Promotion) readBuyGet(o *object) {
	o.requireFor("buy", "type buy_get")
	o.requireFor("get", "type buy_get")
	p.Buy = o.integer("buy", 1, stock.MaxStock)
	p.Get = o.integer("get", 1, stock.MaxStock)
	p.GetSKUs = o.names("get_skus", "SKU", stock.CheckSKU)
	if namesOf(p.SKUs).hasAny(p.GetSKUs) {
		o.fail("get_skus", "must not repeat one of skus; omit it to reduce the cheapest units of skus")
	}
	if p.Scope == Item && len(p.GetSKUs) > 0 && len(p.SKUs) != 1 {
		o.fail("get_skus", "needs exactly one of skus with scope item, because only the first SKU would earn a reward; use scope platform")
	}
	p.readReduction(o)
}

func (p *Promotion) readDiscount(o *object) {
	if !o.has("amount_off") {
		o.requireFor("percent_off", "type discount, unless it has amount_off")
	} else if o.has("percent_off") {
		o.fail("amount_off", "cannot be combined with percent_off; use max_off to cap a percentage")
	}
	p.AmountOff = o.integer("amount_off", 1, MaxAmount)
	p.PerUnit = o.flag("per_unit")
	if p.PerUnit && p.AmountOff == 0 {
		o.fail("per_unit", "needs amount_off; a percentage applies to each unit already")
	}
	p.readReduction(o)
}

// readReduction reads the members that the types Discount and BuyGet share.
func (p *Promotion) readReduction(o *object) {
	const shape = "a number from 0.01 to 100 with at most two decimals, without quotes"
	p.PercentOff = member(o, "percent_off", shape, func(percent float64) string {
		if percent <= 0 || percent > 100 || math.Round(100*percent)/100 != percent {
			return "must be " + shape
		}
		return ""
	})
	p.MaxOff = o.integer("max_off", 1, MaxAmount)
	p.MaxUnits = o.integer("max_units", 1, stock.MaxStock)
}

// readTiers sets p.Tiers, and returns why the list is invalid, or "".
func (p *Promotion) readTiers(list []json.RawMessage) string {
	if len(list) == 0 || len(list) > MaxTiers {
		return fmt.Sprintf("must have 1 to %d entries", MaxTiers)
	}
	for i, raw := range list {
		o := readObject(raw, "each tier")
		o.require("min_amount", "off")
		tier := Tier{MinAmount: o.integer("min_amount", 0, MaxAmount), Off: o.integer("off", 1, MaxAmount)}
		if slices.ContainsFunc(p.Tiers, func(t Tier) bool { return t.MinAmount == tier.MinAmount }) {
			o.fail("min_amount", "is that of an earlier tier")
		}
		if err := o.finish("a tier"); err != nil {
			return fmt.Sprintf("is invalid in entry %d: %v", i+1, err)
		}
		p.Tiers = append(p.Tiers, tier)
	}
	return ""
}

// object reads the members of a JSON object, and keeps the first error. Decoding into a struct
// would accept repeated members, nulls and names in another case.
type object struct {
	unread map[string]json.RawMessage
	err    *InvalidError
}

// readObject splits raw, which is valid JSON, so the decoder cannot fail. what names raw in errors.
func readObject(raw []byte, what string) *object {
	o := &object{unread: map[string]json.RawMessage{}}
	decoder := json.NewDecoder(bytes.NewReader(raw))
	first, _ := decoder.Token()
	if first != json.Delim('{') {
		o.fail("promotions", "has the wrong shape: "+what+" must be an object")
		return o
	}
	for decoder.More() {
		token, _ := decoder.Token()
		name := token.(string)
		if o.has(name) {
			o.fail(name, "is given twice")
		}
		var value json.RawMessage
		_ = decoder.Decode(&value)
		o.unread[name] = value
	}
	return o
}

func (o *object) has(name string) bool { return o.unread[name] != nil }

func (o *object) fail(name, reason string) {
	if o.err == nil {
		// The caller chooses the name of an unknown member, and errors are logged.
		o.err = &InvalidError{Field: fmt.Sprintf("%.64s", name), Reason: reason}
	}
}

func (o *object) require(names ...string) {
	for _, name := range names {
		if !o.has(name) {
			o.fail(name, "is required")
		}
	}
}

func (o *object) requireFor(name, cause string) {
	if !o.has(name) {
		o.fail(name, "is required for the "+cause)
	}
}

// finish returns the first error, or nil. A member that was not read is an error.
func (o *object) finish(what string) *InvalidError {
	for _, name := range slices.Sorted(maps.Keys(o.unread)) {
		o.fail(name, "is not a member of "+what)
	}
	return o.err
}

// member decodes and checks one member. It returns the zero value if the member is absent. shape
// describes T in errors.
func member[T any](o *object, name, shape string, check func(T) string) (value T) {
	raw, ok := o.unread[name]
	if !ok {
		return value
	}
	delete(o.unread, name)
	err := json.Unmarshal(raw, &value)
	if err != nil || string(raw) == "null" {
		o.fail(name, "must be "+shape)
	} else if reason := check(value); reason != "" {
		o.fail(name, reason)
	}
	return value
}

func (o *object) text(name string, check func(string) string) string {
	return member(o, name, "a string", check)
}

func (o *object) flag(name string) bool {
	return member(o, name, "true or false", func(bool) string { return "" })
}

// names reads a list of distinct names. what describes one of them in errors.
func (o *object) names(name, what string, check func(string) string) []string {
	return member(o, name, "a list of strings", func(list []string) string {
		if len(list) == 0 {
			return "must not be empty"
		}
		seen := map[string]bool{}
		for _, entry := range list {
			if reason := check(entry); reason != "" {
				return fmt.Sprintf("has an invalid name: a %s %s", what, reason)
			}
			if seen[entry] {
				return fmt.Sprintf("lists %q twice", entry)
			}
			seen[entry] = true
		}
		return ""
	})
}

func (o *object) integer(name string, low, high int64) int64 {
	shape := fmt.Sprintf("an integer from %d to %d, without quotes or a decimal point", low, high)
	if high == MaxAmount {
		shape += "; write 5.00 as 500"
	}
	return member(o, name, shape, func(n int64) string { return checkRange(n, low, high) })
}

// timeSyntax is that of all times in the API. Package time also accepts offsets such as +24:60.
var timeSyntax = regexp.MustCompile(`^".{10}T\d\d:\d\d:\d\d(\.\d{1,3})?(Z|[+-]([01]\d|2[0-3]):[0-5]\d)"$`)

func (o *object) time(name string) time.Time {
	const shape = "a time with a zone, such as 2030-01-31T12:00:00Z"
	wellFormed := timeSyntax.Match(o.unread[name])
	return member(o, name, shape, func(t time.Time) string {
		if !wellFormed {
			return "must be " + shape + ", with at most 3 decimals"
		}
		if year := t.UTC().Year(); year < 1970 || year > 9999 {
			return "must be in the years 1970 to 9999"
		}
		return ""
	}).UTC()
}
