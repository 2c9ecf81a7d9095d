package api

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"regexp"
	"time"

	"holdfast/stock"
)

// orderBody is a decoded order. Orders are the hot path, so they have their own decoder. All other
// bodies use request.decode.
type orderBody struct {
	stock.Place
	ticket string // not yet verified
	// rejection reports the first value that is out of range, or a limit. In a batch it fails only
	// this order.
	rejection *problem
}

var (
	orderFields     = []string{"sku", "user", "qty", "client_ref", "hold_ttl_ms", "ticket"}
	batchItemFields = []string{"sku", "user", "qty", "client_ref", "key", "hold_ttl_ms", "ticket"}
)

func decodeOrder(body []byte, o *orderBody) *problem {
	s, p := newScanner(body)
	if p != nil {
		return p
	}
	if p := o.scan(&s, orderFields); p != nil {
		return p
	}
	return cmp.Or(s.end(), o.rejection)
}

// scan reads one order. It returns structural errors and stores range errors in o.rejection.
func (o *orderBody) scan(s *scanner, names []string) *problem {
	o.Qty = 1
	seen, p := s.object(names, func(i int) (p *problem) {
		switch name := names[i]; name {
		case "sku":
			o.SKU, p = s.text(name)
		case "user":
			o.User, p = s.text(name)
		case "qty":
			var fits bool
			o.Qty, fits, p = s.integer(name)
			if !fits || o.Qty < 1 {
				o.rejection = outOfRange(name, 1, math.MaxInt64)
			}
		case "client_ref":
			o.ClientRef, p = s.text(name)
		case "hold_ttl_ms":
			var fits bool
			o.HoldTTLMS, fits, p = s.integer(name)
			if !fits || o.HoldTTLMS < 1 {
				o.rejection = outOfRange(name, 1, math.MaxInt64)
			}
		case "ticket":
			o.ticket, p = s.text(name)
		case "key":
			o.Key, p = s.text(name)
		}
		return p
	})
	if p != nil {
		return p
	}
	for i, name := range names {
		if !seen.has(i) && (name == "sku" || name == "user" || name == "key") {
			return fieldProblem(missingField, name, "")
		}
		if name == "key" && o.rejection == nil {
			o.rejection = checkKey(name, o.Key)
		}
	}
	o.rejection = cmp.Or(o.rejection,
		invalidIf("sku", stock.CheckSKU(o.SKU)),
		invalidIf("user", stock.CheckText(o.User, 1, stock.MaxNameBytes)),
		invalidIf("client_ref", stock.CheckText(o.ClientRef, 0, stock.MaxClientRefBytes)))
	return nil
}

func decodeBatch(body []byte, maxItems int) ([]orderBody, *problem) {
	s, p := newScanner(body)
	if p != nil {
		return nil, p
	}
	const minItemBytes = len(`{"key":"","sku":"","user":""}`)
	items := make([]orderBody, 0, min(maxItems, len(body)/minItemBytes, bytes.Count(body, []byte("{"))))
	seen, p := s.object([]string{"orders"}, func(int) *problem {
		return s.array("orders", func() *problem {
			i := len(items)
			if i == maxItems {
				return &problem{code: batchTooLarge, detail: &stock.Detail{Limit: int64(maxItems)}}
			}
			items = append(items, orderBody{})
			p := items[i].scan(&s, batchItemFields)
			if p != nil {
				path := fmt.Sprintf("orders[%d]", i)
				if p.detail.Field != "" {
					path += "." + p.detail.Field
				}
				p.detail.Field = path
			}
			return p
		})
	})
	p = cmp.Or(p, s.end())
	switch {
	case p != nil:
		return nil, p
	case !seen.has(0):
		return nil, fieldProblem(missingField, "orders", "")
	case len(items) == 0:
		return nil, invalid("orders", "must not be empty")
	}
	return items, nil
}

// field binds a member of a JSON object to a variable.
type field struct {
	name string
	// dst points to the variable; its type selects the JSON type. A pointer to a pointer is a field
	// of a merge patch. A nil dst marks a field that cannot be changed.
	dst any
	// min and max bound an integer, or the length of a string in bytes.
	min, max          int64
	required, nonzero bool
}

// decode reads the request body, which must be one object with only the given fields.
func (req *request) decode(rule bodyRule, fields ...field) *problem {
	if p := req.readBody(req.server.cfg.MaxBodyBytes, rule); p != nil {
		return p
	}
	return decodeFields(req.in, fields...)
}

func decodeFields(body []byte, fields ...field) *problem {
	s, p := newScanner(body)
	if p != nil {
		return p
	}
	names := make([]string, 0, 16)
	for _, f := range fields {
		names = append(names, f.name)
	}
	seen, p := s.object(names, func(i int) *problem { return fields[i].scan(&s) })
	p = cmp.Or(p, s.end())
	if p != nil {
		return p
	}
	for i, f := range fields {
		if f.required && !seen.has(i) {
			return fieldProblem(missingField, f.name, "")
		}
		if text, ok := f.dst.(*string); ok && seen.has(i) && p == nil {
			p = invalidIf(f.name, stock.CheckText(*text, int(f.min), int(f.max)))
		}
	}
	return p
}

// scan reads the field's value. In a patch, null clears a time and leaves other fields unchanged.
func (f *field) scan(s *scanner) (p *problem) {
	switch dst := f.dst.(type) {
	case *string:
		*dst, p = s.text(f.name)
	case *int64:
		*dst, p = f.scanInt(s)
	case *int32:
		var n int64
		n, p = f.scanInt(s)
		*dst = int32(n)
	case **int32:
		if !s.literal("null") {
			var n int64
			n, p = f.scanInt(s)
			*dst = new(int32(n))
		}
	case *bool:
		*dst, p = s.boolean(f.name)
	case *stock.Time:
		*dst, p = f.scanTime(s)
	case *stock.Mode:
		*dst, p = f.scanMode(s)
	case **stock.Time:
		*dst = new(stock.Time)
		**dst, p = f.scanTime(s)
	case **int64:
		if !s.literal("null") {
			*dst = new(int64)
			**dst, p = f.scanInt(s)
		}
	case **bool:
		if !s.literal("null") {
			*dst = new(bool)
			**dst, p = s.boolean(f.name)
		}
	case **string:
		if !s.literal("null") {
			*dst = new(string)
			**dst, p = s.text(f.name)
		}
	case nil:
		p = invalid(f.name, "cannot be changed")
	default:
		panic("api: unsupported type of field " + f.name)
	}
	return p
}

func (f *field) scanInt(s *scanner) (int64, *problem) {
	n, fits, p := s.integer(f.name)
	switch {
	case p != nil:
	case !fits || n < f.min || n > f.max:
		p = outOfRange(f.name, f.min, f.max)
	case n == 0 && f.nonzero:
		p = invalid(f.name, "must not be 0")
	}
	return n, p
}

func outOfRange(field string, low, high int64) *problem {
	return invalid(field, fmt.Sprintf("must be %d to %d", low, high))
}

func (f *field) scanMode(s *scanner) (stock.Mode, *problem) {
	text, p := s.text(f.name)
	mode, ok := stock.ParseMode(text)
	if p == nil && !ok {
		p = invalid(f.name, "must be hold, on_order or on_payment")
	}
	return mode, p
}

// scanTime returns the zero time for null.
func (f *field) scanTime(s *scanner) (stock.Time, *problem) {
	if s.literal("null") {
		return 0, nil
	}
	text, p := s.text(f.name)
	t, ok := parseTime(text)
	if p == nil && !ok {
		p = invalid(f.name, "must be an RFC 3339 time with at most 3 decimals, after 1970 and before the year 10000 in UTC")
	}
	return t, p
}

// timeSyntax is stricter than time.Parse, which accepts decimal commas and offsets such as +24:60.
var timeSyntax = regexp.MustCompile(`^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{1,3})?(Z|[+-]([01]\d|2[0-3]):[0-5]\d)$`)

// parseTime rejects the Unix epoch because a zero stock.Time means "not set".
func parseTime(text string) (stock.Time, bool) {
	t, err := time.Parse(time.RFC3339, text)
	if err != nil || !timeSyntax.MatchString(text) || t.UnixMilli() <= 0 || stock.TimeOf(t) > stock.MaxTime {
		return 0, false
	}
	return stock.TimeOf(t), true
}
