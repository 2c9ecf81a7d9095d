package api

import (
	"cmp"
	"fmt"
	"regexp"
	"time"

	"holdfast/stock"
)

// field binds a member of a JSON object to a variable.
type field struct {
	name string
	// dst points to the variable; its type selects the JSON type. A pointer to a pointer is a field
	// of a merge patch. A dst of type rejected marks a field that the call does not take.
	dst any
	// min and max bound an integer, or the length of a string in bytes.
	min, max          int64
	required, nonzero bool
}

// rejected is the reason for rejecting a field that callers often send. It names the call to use.
type rejected string

// scanFunc is the dst of a field that has its own decoder.
type scanFunc func(*scanner) *problem

// decode reads the request body, which must be one object with only the given fields.
func (req *request) decode(rule bodyRule, fields ...field) *problem {
	if p := req.readBody(req.server.cfg.MaxBodyBytes, rule); p != nil {
		return p
	}
	return decodeFields(req.in, fields...)
}

// decodeLarge is like decode, for a required body that has the limit of a batch.
func (req *request) decodeLarge(fields ...field) *problem {
	if p := req.readBody(req.server.cfg.MaxBatchBytes, requiredBody); p != nil {
		return p
	}
	return decodeFields(req.in, fields...)
}

// scanFields is like decodeFields, for an object inside a body.
func scanFields(s *scanner, fields []field) *problem {
	seen, p := s.object(fieldNames(fields), func(i int) *problem { return fields[i].scan(s) })
	if p != nil {
		return p
	}
	return checkFields(fields, seen)
}

func decodeFields(body []byte, fields ...field) *problem {
	s, p := newScanner(body)
	if p != nil {
		return p
	}
	seen, p := s.object(fieldNames(fields), func(i int) *problem { return fields[i].scan(&s) })
	p = cmp.Or(p, s.end())
	if p != nil {
		return p
	}
	return checkFields(fields, seen)
}

// checkFields returns the first missing field of an object, or else the first invalid string.
func checkFields(fields []field, seen fieldSet) (p *problem) {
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

func fieldNames(fields []field) []string {
	names := make([]string, 0, 16)
	for _, f := range fields {
		names = append(names, f.name)
	}
	return names
}

// within puts the path of an object before the field of a decoding problem. p may be nil.
func (p *problem) within(path string) *problem {
	if p == nil {
		return nil
	}
	if p.detail.Field != "" {
		path += "." + p.detail.Field
	}
	p.detail.Field = path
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
	case scanFunc:
		p = dst(s)
	case rejected:
		p = invalid(f.name, string(dst))
	default:
		p = f.scanSetting(s)
	}
	return p
}

// scanSetting reads the types that only the settings of a SKU have. They are never null.
func (f *field) scanSetting(s *scanner) (p *problem) {
	switch dst := f.dst.(type) {
	case *stock.Mode:
		*dst, p = f.scanMode(s)
	case *stock.Allocation:
		*dst, p = f.scanAllocation(s)
	case *stock.Waves:
		*dst, p = f.scanWaves(s)
	case *stock.AutoFreeze:
		*dst, p = f.scanAutoFreeze(s)
	case **stock.AutoFreeze:
		p = scanNew(*f, s, dst)
	case **stock.Mode:
		p = scanNew(*f, s, dst)
	case **stock.Allocation:
		p = scanNew(*f, s, dst)
	case **stock.Waves:
		p = scanNew(*f, s, dst)
	default:
		panic("api: unsupported type of field " + f.name)
	}
	return p
}

// scanNew reads f into a new variable, and stores its address in dst.
func scanNew[T any](f field, s *scanner, dst **T) *problem {
	*dst = new(T)
	f.dst = *dst
	return f.scan(s)
}

// scanValue is like scan, but returns a rejection if the value has the right type and is invalid.
// The scanner is then behind the value, so the caller can continue.
func (f *field) scanValue(s *scanner) (rejection, p *problem) {
	start := s.i
	first := s.peek()
	p = f.scan(s)
	if p == nil || p.code != stock.InvalidValue {
		return nil, p
	}
	number := first == '-' || (first >= '0' && first <= '9')
	scalar := first == '"' || number
	fraction := s.peek() == '.' || s.peek() == 'e' || s.peek() == 'E'
	wholeArray := first == '[' && s.b[s.i-1] == ']'
	wholeObject := first == '{' && s.b[s.i-1] == '}'
	wholeValue := scalar || wholeArray || wholeObject
	if !wholeValue || s.i == start || fraction {
		return nil, p
	}
	return p, nil
}

// scanValues reads an object with scanValue, and returns the first rejection.
func scanValues(s *scanner, fields []field) (seen fieldSet, rejection, p *problem) {
	seen, p = s.object(fieldNames(fields), func(i int) *problem {
		bad, p := fields[i].scanValue(s)
		rejection = cmp.Or(rejection, bad)
		return p
	})
	return seen, rejection, p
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

func (f *field) scanAllocation(s *scanner) (stock.Allocation, *problem) {
	text, p := s.text(f.name)
	allocation, ok := stock.ParseAllocation(text)
	if p == nil && !ok {
		p = invalid(f.name, "must be first_come, raffle or score")
	}
	return allocation, p
}

// scanTime returns the zero time for null, unless the field is nonzero.
func (f *field) scanTime(s *scanner) (stock.Time, *problem) {
	if !f.nonzero && s.literal("null") {
		return 0, nil
	}
	text, p := s.text(f.name)
	t, ok := parseTime(text)
	if !ok && (p == nil || p.code == stock.InvalidValue) {
		p = invalid(f.name, "must be an RFC 3339 time with a zone, such as 2030-01-31T10:00:00Z, "+
			"with at most 3 decimals, in the years 1970 to 9999")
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
