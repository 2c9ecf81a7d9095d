package api

import (
	"bytes"
	"encoding/json"
	"math/big"
	"regexp"
	"slices"
	"strconv"
	"time"
	"unicode/utf8"

	"holdfast/cluster/cart"
	"holdfast/stock"
)

// refParser is a slow reference parser that shares no code with the scanner. It stops at the first
// error from left to right. Strings are validated after the whole body is parsed.
type refParser struct {
	rest []byte
	// chosen has the variant, any_of and ref of the current order.
	chosen cart.Line
}

type refError struct{ code, field string }

var (
	refSpace   = regexp.MustCompile(`^[ \t\r\n]*`)
	refString  = regexp.MustCompile(`^"(?:[^"\\\x00-\x1f]|\\(?:["\\/bfnrt]|u[0-9a-fA-F]{4}))*"`)
	refInteger = regexp.MustCompile(`^-?(?:0|[1-9][0-9]*)`)
	refLiteral = regexp.MustCompile(`^(?:null|true|false)`)
	refTime    = regexp.MustCompile(`^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d{1,3})?(?:Z|[+-](?:[01]\d|2[0-3]):[0-5]\d)$`)
	refPair    = regexp.MustCompile(`\\u[dD][89abAB][0-9a-fA-F]{2}\\u[dD][c-fC-F][0-9a-fA-F]{2}`)
	refLone    = regexp.MustCompile(`^(?:[^\\]|\\[^u]|\\u[^dD]|\\u[dD][0-7])*\\u[dD][89a-fA-F]`)
)

func refMalformed() *refError { return &refError{"malformed_json", ""} }

func refInvalid(field string) *refError { return &refError{"invalid_value", field} }

// space skips whitespace and returns the next byte, or 0 at the end.
func (r *refParser) space() byte {
	r.rest = r.rest[len(refSpace.Find(r.rest)):]
	if len(r.rest) == 0 {
		return 0
	}
	return r.rest[0]
}

func (r *refParser) take(c byte) bool {
	if r.space() != c || len(r.rest) == 0 {
		return false
	}
	r.rest = r.rest[1:]
	return true
}

func (r *refParser) typeError(field string) *refError {
	if (len(r.rest) > 0 && bytes.IndexByte([]byte(`"{[-0123456789`), r.rest[0]) >= 0) || refLiteral.Match(r.rest) {
		return refInvalid(field)
	}
	return refMalformed()
}

// text returns invalid UTF-8 for a lone surrogate.
func (r *refParser) text(field string) (string, *refError) {
	if r.space() != '"' {
		return "", r.typeError(field)
	}
	found := refString.Find(r.rest)
	if found == nil {
		return "", refMalformed()
	}
	r.rest = r.rest[len(found):]
	var s string
	if err := json.Unmarshal(found, &s); err != nil {
		panic(err)
	}
	if refLone.Match(refPair.ReplaceAll(escapedApart(found), nil)) {
		s += "\xFF"
	}
	return s, nil
}

// escapedApart masks escaped backslashes, so that they cannot start another escape.
func escapedApart(b []byte) []byte { return bytes.ReplaceAll(b, []byte(`\\`), []byte("__")) }

func (r *refParser) integer(field string) (*big.Int, *refError) {
	c := r.space()
	found := refInteger.Find(r.rest)
	switch {
	case found == nil && c == '-':
		return nil, refMalformed()
	case found == nil:
		return nil, r.typeError(field)
	}
	r.rest = r.rest[len(found):]
	if len(r.rest) > 0 {
		switch next := r.rest[0]; {
		case next >= '0' && next <= '9':
			return nil, refMalformed()
		case next == '.' || next == 'e' || next == 'E':
			return nil, refInvalid(field)
		}
	}
	n, _ := new(big.Int).SetString(string(found), 10)
	return n, nil
}

func (r *refParser) intInRange(field string, low, high int64) (int64, *refError) {
	n, v := r.integer(field)
	if v == nil && (n.Cmp(big.NewInt(low)) < 0 || n.Cmp(big.NewInt(high)) > 0) {
		v = refInvalid(field)
	}
	if v != nil {
		return 0, v
	}
	return n.Int64(), nil
}

func (r *refParser) boolean(field string) (bool, *refError) {
	r.space()
	for _, word := range []string{"true", "false"} {
		if bytes.HasPrefix(r.rest, []byte(word)) {
			r.rest = r.rest[len(word):]
			return word == "true", nil
		}
	}
	return false, r.typeError(field)
}

func (r *refParser) null() bool {
	r.space()
	if !bytes.HasPrefix(r.rest, []byte("null")) {
		return false
	}
	r.rest = r.rest[4:]
	return true
}

func (r *refParser) timestamp(field string) (stock.Time, *refError) {
	if r.null() {
		return 0, nil
	}
	text, v := r.text(field)
	if v != nil {
		return 0, v
	}
	t, err := time.Parse(time.RFC3339, text)
	if !refTime.MatchString(text) || err != nil || t.UnixMilli() <= 0 || t.UTC().Year() > 9999 {
		return 0, refInvalid(field)
	}
	return stock.Time(t.UnixMilli()), nil
}

func (r *refParser) object(names []string, read func(name string) *refError) (map[string]bool, *refError) {
	if r.space() != '{' {
		return nil, r.typeError("")
	}
	r.rest = r.rest[1:]
	seen := map[string]bool{}
	if r.take('}') {
		return seen, nil
	}
	for {
		if r.space() != '"' {
			return nil, refMalformed()
		}
		name, v := r.text("")
		switch {
		case v != nil:
			return nil, v
		case !slices.Contains(names, name):
			return nil, &refError{"unknown_field", name}
		case !r.take(':'):
			return nil, refMalformed()
		case seen[name]:
			return nil, &refError{"duplicate_field", name}
		}
		seen[name] = true
		if v := read(name); v != nil {
			return nil, v
		}
		if r.take('}') {
			return seen, nil
		}
		if !r.take(',') {
			return nil, refMalformed()
		}
	}
}

// refBody parses one object. It calls within before the check for trailing data, and late after it.
func refBody(b []byte, names []string, read func(r *refParser, name string) *refError, within, late func(seen map[string]bool) *refError) *refError {
	if len(b) == 0 || bytes.HasPrefix(b, []byte("\xEF\xBB\xBF")) || !utf8.Valid(b) {
		return refMalformed()
	}
	r := &refParser{rest: b}
	seen, v := r.object(names, func(name string) *refError { return read(r, name) })
	if v != nil && *v == *refInvalid("") {
		return refMalformed() // not an object
	}
	if v == nil {
		v = within(seen)
	}
	if v == nil {
		r.space()
		if len(r.rest) > 0 {
			v = refMalformed()
		}
	}
	if v == nil {
		v = late(seen)
	}
	return v
}

func noCheck(map[string]bool) *refError { return nil }

func refText(field, s string, low, high int) *refError {
	if len(s) < low || len(s) > high || !utf8.ValidString(s) || regexp.MustCompile(`[\x00-\x1f\x7f-\x{9f}]`).MatchString(s) {
		return refInvalid(field)
	}
	return nil
}

func refName(field, s string) *refError {
	if s == "." || s == ".." {
		return refInvalid(field)
	}
	return refText(field, s, 1, 128)
}

var refKeyForm = regexp.MustCompile(`^[\x21-\x7e]{1,255}$`)

func refKey(s string) bool { return refKeyForm.MatchString(s) && s != "." && s != ".." }

var refOrderNames = []string{
	"sku", "user", "qty", "amount", "client_ref", "hold_ttl_ms", "ticket", "score", "wave", "waitlist", "variant", "any_of", "ref",
	"unit_price", "shop", "tags", "codes", "exclude", "expected_total",
}

// order parses one field of an order. It stores a range error of qty in bad.
func (r *refParser) order(o *orderBody, name string, bad **refError) (v *refError) {
	switch name {
	case "sku":
		o.SKU, v = r.text(name)
	case "user":
		o.User, v = r.text(name)
	case "client_ref":
		o.ClientRef, v = r.text(name)
	case "ticket":
		o.ticket, v = r.text(name)
	case "key":
		o.Key, v = r.text(name)
	case "variant", "any_of", "ref":
		rejection, v := r.choice(&r.chosen, name)
		*bad = first(rejection, *bad)
		return v
	case "unit_price", "shop", "tags", "codes", "exclude", "expected_total":
		rejection, v := r.pricedMember(o, name)
		*bad = first(rejection, *bad)
		return v
	case "lines":
		return r.lines(o)
	case "score", "wave", "waitlist":
		return r.option(o, name, bad)
	case "amount":
		n, v := r.integer(name)
		switch {
		case v != nil:
			return v
		case n.Sign() < 0 || n.Cmp(big.NewInt(1e15)) > 0:
			*bad = refInvalid(name)
		default:
			o.Amount = stock.AmountOf(n.Int64())
		}
	case "qty", "hold_ttl_ms":
		n, v := r.integer(name)
		switch {
		case v != nil:
			return v
		case n.Sign() <= 0 || !n.IsInt64():
			*bad = refInvalid(name)
		case name == "qty":
			o.Qty = n.Int64()
		default:
			o.HoldTTLMS = n.Int64()
		}
	}
	return v
}

func refMissing(seen map[string]bool, names ...string) *refError {
	for _, name := range names {
		if !seen[name] {
			return &refError{"missing_field", name}
		}
	}
	return nil
}

func first(verdicts ...*refError) *refError {
	for _, v := range verdicts {
		if v != nil {
			return v
		}
	}
	return nil
}

func lateOrder(o *orderBody, bad *refError, withKey bool) *refError {
	if bad == nil && withKey && !refKey(o.Key) {
		bad = &refError{"idempotency_key_invalid", "key"}
	}
	return first(bad, refName("sku", o.SKU), refText("user", o.User, 1, 255), refText("client_ref", o.ClientRef, 0, 255), refPrices(o))
}

func refOrder(b []byte) (o orderBody, v *refError) {
	o.Qty = 1
	var bad *refError
	chosen := new(cart.Line)
	defer func() { refChoose(&o, chosen) }()
	v = refBody(b, append(refOrderNames, "lines"), func(r *refParser, name string) *refError { chosen = &r.chosen; return r.order(&o, name, &bad) },
		func(seen map[string]bool) *refError { return refOrderMembers(seen) },
		func(map[string]bool) *refError { return lateOrder(&o, bad, false) })
	return o, v
}

// refBatch returns either a structural error or the range error of each item.
func refBatch(b []byte, most int) (items []orderBody, bads []*refError, v *refError) {
	v = refBody(b, []string{"orders"}, func(r *refParser, _ string) *refError {
		if r.space() != '[' {
			return r.typeError("orders")
		}
		r.rest = r.rest[1:]
		if r.take(']') {
			return nil
		}
		for {
			if len(items) == most {
				return &refError{"batch_too_large", ""}
			}
			o, bad, v := r.item()
			if v != nil {
				return refInItem("orders", len(items), v)
			}
			items, bads = append(items, o), append(bads, bad)
			if r.take(']') {
				return nil
			}
			if !r.take(',') {
				return refMalformed()
			}
		}
	}, noCheck, func(seen map[string]bool) *refError {
		if v := refMissing(seen, "orders"); v != nil || len(items) > 0 {
			return v
		}
		return refInvalid("orders")
	})
	return items, bads, v
}

// refOp is the verdict on an item with op, which checkAsItem covers instead.
var refOp = new(refError)

// item lets no error in an item with op or lines fail the batch, if the item is valid JSON.
func (r *refParser) item() (o orderBody, bad, v *refError) {
	var members map[string]json.RawMessage
	d := json.NewDecoder(bytes.NewReader(r.rest))
	_ = d.Decode(&members) // Invalid JSON leaves members empty.
	after := r.rest[d.InputOffset():]
	o, bad, v = r.orderItem()
	switch {
	case members["op"] != nil:
		bad = refOp
	case members["lines"] == nil:
		return o, bad, v
	case v != nil:
		bad = v
	}
	r.rest = after
	return o, bad, nil
}

func (r *refParser) orderItem() (o orderBody, bad, v *refError) {
	o.Qty = 1
	r.chosen = cart.Line{}
	seen, v := r.object(append(refOrderNames, "key", "lines"), func(name string) *refError { return r.order(&o, name, &bad) })
	if !seen["lines"] {
		v = first(v, refMissing(seen, "sku"))
	}
	v = first(v, refMissing(seen, "user", "key"), refOrderMembers(seen))
	refChoose(&o, &r.chosen)
	return o, lateOrder(&o, bad, true), v
}

func refInItem(array string, i int, v *refError) *refError {
	field := array + "[" + strconv.Itoa(i) + "]"
	switch {
	case v.code == "malformed_json":
		field = ""
	case v.field != "":
		field += "." + v.field
	}
	return &refError{v.code, field}
}

// refOther is the reference for decodeOther.
func refOther(call string, b []byte) (value any, v *refError) {
	switch call {
	case "confirm":
		return refConfirm(b)
	case "cancel", "freeze":
		var reason string
		v = refBody(b, []string{"reason"}, func(r *refParser, name string) (v *refError) { reason, v = r.text(name); return v }, noCheck,
			func(map[string]bool) *refError { return refText("reason", reason, 0, 256) })
		if call == "freeze" {
			return nil, v // The reason goes only to the audit log.
		}
		return reason, v
	case "return":
		return refReturn(b)
	case "adjust":
		var a adjustment
		const most = 1<<53 - 1
		v = refBody(b, []string{"delta", "reason", "variant"}, func(r *refParser, name string) (v *refError) {
			if name == "variant" {
				return r.name(name, &a.variant)
			}
			if name == "reason" {
				a.reason, v = r.text(name)
			} else {
				a.delta, v = r.intInRange(name, -most, most)
				if v == nil && a.delta == 0 {
					v = refInvalid(name)
				}
			}
			return v
		}, noCheck, func(seen map[string]bool) *refError {
			return first(refMissing(seen, "delta", "reason"), refText("reason", a.reason, 0, 256))
		})
		return a, v
	case "create":
		return refCreate(b)
	}
	return refPatch(b)
}

type adjustment struct {
	delta           int64
	reason, variant string
}

var refBounds = map[string][2]int64{
	"stock": {0, 1<<53 - 1}, "hold_ttl_ms": {1, 31536000000}, "limit_per_user": {0, 1<<53 - 1}, "max_qty": {1, 1<<53 - 1},
	"max_hold_ms": {0, 31536000000}, "late_payment_ms": {0, 315360000000},
	"think_ms": {0, 3600000}, "max_unpaid": {0, 1000000}, "window_ms": {0, 86400000}, "delete_after_ms": {0, 315360000000},
	"shadow_ttl_ms": {1000, 86400000},
}

var refModes = map[string]stock.Mode{"hold": stock.ModeHold, "on_order": stock.ModeOnOrder, "on_payment": stock.ModeOnPayment}

func refCreate(b []byte) (spec stock.Spec, v *refError) {
	spec = stock.Spec{SKU: "cup", Mode: stock.ModeHold, HoldTTLMS: 600000, MaxQty: 1}
	numbers := map[string]*int64{"stock": &spec.Stock, "hold_ttl_ms": &spec.HoldTTLMS, "limit_per_user": &spec.LimitPerUser, "max_qty": &spec.MaxQty}
	numbers["max_hold_ms"], numbers["late_payment_ms"] = &spec.MaxHoldMS, &spec.LatePaymentMS
	names := []string{"max_hold_ms", "late_payment_ms", "stock", "mode", "hold_ttl_ms", "limit_per_user", "max_qty", "opens_at", "closes_at", "hot"}
	numbers["delete_after_ms"], names = &spec.DeleteAfterMS, append(append(names, refAllocationNames...), "delete_after_ms", "auto_freeze")
	numbers["shadow_ttl_ms"] = &spec.ShadowTTLMS
	var withoutStock *refError
	v = refBody(b, append(names, "codes", "variants", "shadow_ttl_ms", "queue", "think_ms", "max_unpaid", "public", "captcha"), func(r *refParser, name string) (v *refError) {
		switch name {
		case "allocation", "draw_at", "window_ms", "public_source", "waves":
			v = r.allocation(&spec, name)
		case "variants":
			withoutStock, v = r.newVariants()
		case "codes":
			spec.Codes, v = r.boolean(name)
		case "auto_freeze":
			spec.AutoFreeze, v = r.autoFreeze()
		case "mode":
			var text string
			text, v = r.text(name)
			if v == nil && refModes[text] == 0 {
				v = refInvalid(name)
			}
			spec.Mode = refModes[text]
		case "opens_at":
			spec.OpensAt, v = r.timestamp(name)
		case "closes_at":
			spec.ClosesAt, v = r.timestamp(name)
		case "hot":
			spec.Hot, v = r.boolean(name)
		case "queue":
			spec.Queue, v = r.boolean(name)
		case "public":
			spec.Public, v = r.boolean(name)
		case "captcha":
			spec.Captcha, v = r.boolean(name)
		case "think_ms":
			spec.ThinkMS, v = r.smallInt(name)
		case "max_unpaid":
			spec.MaxUnpaid, v = r.smallInt(name)
		default:
			*numbers[name], v = r.intInRange(name, refBounds[name][0], refBounds[name][1])
		}
		return v
	}, noCheck, func(seen map[string]bool) *refError {
		var hold *refError
		if spec.MaxHoldMS != 0 && spec.MaxHoldMS < spec.HoldTTLMS {
			hold = refInvalid("max_hold_ms")
		}
		allocates := spec.Allocation != stock.AllocationFirstCome || spec.Waves != ""
		var queue *refError
		if spec.Queue && (spec.LimitPerUser == 0 || spec.Mode == stock.ModeOnPayment || allocates) {
			queue = refInvalid("queue")
		}
		var codes *refError
		if spec.Codes && (spec.Mode != stock.ModeHold || spec.Queue || allocates) {
			codes = refInvalid("codes")
		}
		return first(refText("public_source", spec.PublicSource, 0, 255), refStockOrVariants(seen, spec.Codes, withoutStock),
			refOrderOfTimes(spec.OpensAt, spec.ClosesAt), hold, queue, refThinkTime(&spec.ThinkMS), refAllocation(&spec), codes)
	})
	return spec, v
}

func (r *refParser) smallInt(name string) (int32, *refError) {
	n, v := r.intInRange(name, refBounds[name][0], refBounds[name][1])
	return int32(n), v
}

func refThinkTime(ms *int32) *refError {
	if ms != nil && *ms > 0 && *ms < 1000 {
		return refInvalid("think_ms")
	}
	return nil
}

func refOrderOfTimes(opens, closes stock.Time) *refError {
	if opens != 0 && closes != 0 && opens >= closes {
		return refInvalid("closes_at")
	}
	return nil
}

func refPatch(b []byte) (patch stock.Patch, v *refError) {
	numbers := map[string]**int64{"hold_ttl_ms": &patch.HoldTTLMS, "limit_per_user": &patch.LimitPerUser, "max_qty": &patch.MaxQty}
	numbers["max_hold_ms"], numbers["late_payment_ms"] = &patch.MaxHoldMS, &patch.LatePaymentMS
	names := []string{"max_hold_ms", "late_payment_ms", "hold_ttl_ms", "limit_per_user", "max_qty", "opens_at", "closes_at", "hot", "stock", "mode", "sku"}
	numbers["delete_after_ms"], names = &patch.DeleteAfterMS, append(append(names, refAllocationNames...), "delete_after_ms", "auto_freeze")
	flags := map[string]**bool{"hot": &patch.Hot, "queue": &patch.Queue, "public": &patch.Public, "captcha": &patch.Captcha}
	small := map[string]**int32{"think_ms": &patch.ThinkMS, "max_unpaid": &patch.MaxUnpaid}
	var reason string
	v = refBody(b, append(names, "codes", "variants", "reason", "shadow_ttl_ms", "queue", "think_ms", "max_unpaid", "public", "captcha"), func(r *refParser, name string) (v *refError) {
		if name == "reason" {
			reason, v = r.text(name)
			return v
		}
		if name == "opens_at" || name == "closes_at" {
			at, v := r.timestamp(name)
			if name == "opens_at" {
				patch.OpensAt = &at
			} else {
				patch.ClosesAt = &at
			}
			return v
		}
		switch to := numbers[name]; {
		case name == "auto_freeze":
			limits, v := r.autoFreeze()
			patch.AutoFreeze = &limits
			return v
		case to == nil && flags[name] == nil && small[name] == nil:
			return refInvalid(name)
		case r.null():
		case flags[name] != nil:
			on, v := r.boolean(name)
			*flags[name] = &on
			return v
		case small[name] != nil:
			n, v := r.smallInt(name)
			*small[name] = &n
			return v
		default:
			n, v := r.intInRange(name, refBounds[name][0], refBounds[name][1])
			*to = &n
			return v
		}
		return nil
	}, noCheck, func(map[string]bool) *refError {
		if v := refText("reason", reason, 0, 256); v != nil || patch.OpensAt == nil || patch.ClosesAt == nil {
			return first(v, refThinkTime(patch.ThinkMS))
		}
		return first(refOrderOfTimes(*patch.OpensAt, *patch.ClosesAt), refThinkTime(patch.ThinkMS))
	})
	return patch, v
}
