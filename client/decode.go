package client

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"
	"unicode/utf8"
)

// decode parses the body of a successful response.
func decode(body []byte, result any) error {
	if err := json.Unmarshal(body, result); err != nil {
		return notHoldfast(err)
	}
	return checkFilled(result)
}

func checkFilled(result any) error {
	if r, ok := result.(interface{ isEmpty() bool }); ok && r.isEmpty() {
		return notHoldfast(errors.New("the JSON lacks the fields of the result"))
	}
	return nil
}

// Any JSON object decodes without an error, for example a proxy's {"status":"ok"}. These methods
// keep it from passing as the result of a write, as an empty list, or as a SKU without stock.
func (o *Order) isEmpty() bool   { return o.ID == "" || o.State == "" }
func (o *Outcome) isEmpty() bool { return o.Outcome == "" || (o.Outcome == Accepted && o.Order == nil) }
func (p *Payment) isEmpty() bool { return p.Result == "" || p.Order.ID == "" }
func (r *Refund) isEmpty() bool  { return r.PaymentID == "" }
func (s *SKU) isEmpty() bool     { return s.SKU == "" }

func (s *DeletedSKU) isEmpty() bool   { return s.SKU == "" }
func (e *Erasure) isEmpty() bool      { return e.Result == "" }
func (p *OrderPage) isEmpty() bool    { return p.Orders == nil }
func (p *RefundPage) isEmpty() bool   { return p.Refunds == nil }
func (p *SKUPage) isEmpty() bool      { return p.SKUs == nil }
func (s *Shortfall) isEmpty() bool    { return s.Orders == nil }
func (a *Availability) isEmpty() bool { return a.State == "" }
func (d *Draw) isEmpty() bool         { return d.State == "" || d.Commitment == "" }

func notHoldfast(cause error) error {
	return &NoResponseError{Sent: true, Err: fmt.Errorf("%w: %w", ErrNotHoldfast, cause)}
}

var errWrongResult = errors.New("an item of the batch needs either its result or a problem")

// decodeWith is decode with a fast path.
func decodeWith[T any](scan func(*orderScanner) *T, body []byte) (*T, error) {
	s := orderScanner{rest: body}
	result := scan(&s)
	if s.matched(body) && len(s.rest) == 0 {
		return result, checkFilled(result)
	}
	result = new(T)
	return result, decode(body, result)
}

// decodeResults parses the response to a batch of n items.
func decodeResults(body []byte, n int) ([]BatchResult, error) {
	results, ok := scanResults(body, n)
	if !ok {
		var response struct{ Results []BatchResult }
		if err := decode(body, &response); err != nil {
			return nil, err
		}
		results = response.Results
	}
	if len(results) != n {
		return nil, notHoldfast(fmt.Errorf("%d results for %d items", len(results), n))
	}
	for _, r := range results {
		if !r.isValid() {
			return nil, notHoldfast(errWrongResult)
		}
	}
	return results, nil
}

// isValid reports whether r has exactly one of a problem, a payment and an order.
func (r *BatchResult) isValid() bool {
	switch {
	case r.Problem != nil:
		return r.Problem.Status >= 400 && r.payment == nil && r.Order == nil
	case r.payment != nil:
		return !r.payment.isEmpty() && r.Order == nil
	}
	return r.Order != nil && !r.Order.isEmpty()
}

// scanResults is the fast path of decodeResults. With encoding/json alone, decoding would be the
// client's largest cost per order. scanResults accepts only the layout that the server writes;
// FuzzScanResults compares it with encoding/json.
func scanResults(body []byte, n int) (results []BatchResult, ok bool) {
	rest, ok := bytes.CutPrefix(body, []byte(`{"results":[`))
	results = make([]BatchResult, n)
	var s orderScanner
	var previous []byte // the text of the previous result, if that is a problem without a quote
	for i := 0; ok && i < n; i++ {
		var end int
		switch {
		case previous != nil && bytes.HasPrefix(rest, previous): // sold out
			end = len(previous)
			results[i] = results[i-1]
			results[i].Problem = new(*results[i].Problem)
			results[i].Problem.Refused = slices.Clone(results[i].Problem.Refused)
		case s.accepted(rest, &results[i]):
			end = len(rest) - len(s.rest)
		default:
			end = objectEnd(rest)
			ok = results[i].UnmarshalJSON(rest[:end]) == nil
		}
		previous = nil
		if p := results[i].Problem; p != nil && p.Quote == nil {
			previous = rest[:end]
		}
		rest = rest[end:]
		if ok && i < n-1 {
			rest, ok = bytes.CutPrefix(rest, []byte(","))
		}
	}
	return results, ok && string(rest) == "]}"
}

// objectEnd returns the length of the object at the start of text. If its strings contain braces,
// the length may be wrong, and the object then fails to parse.
func objectEnd(text []byte) int {
	depth := 0
	for i, c := range text {
		switch c {
		case '{':
			depth++
		case '}':
			depth--
		}
		if depth == 0 {
			return i + 1
		}
	}
	return 0
}

// orderScanner reads orders and payments.
type orderScanner struct {
	rest   []byte
	failed bool
	// These values mostly repeat within a batch, so each is converted only when it changes.
	sku, variant, ref, state, mode, kind, promotion string
	result, reason, paymentID                       string
	expires, created, updated                       cachedTime
}

// matched reports whether text, up to s.rest, has the expected layout and no escapes.
func (s *orderScanner) matched(text []byte) bool {
	read := text[:len(text)-len(s.rest)]
	return !s.failed && bytes.IndexByte(read, '\\') < 0 && utf8.Valid(read)
}

// accepted reads the successful result at the start of text. If it returns false, r is unchanged.
func (s *orderScanner) accepted(text []byte, r *BatchResult) bool {
	s.rest = text
	s.failed = false
	got := BatchResult{Status: int(s.number(`{"status":`))}
	got.Replayed = s.skip(`,"replayed":true`)
	current := s.optionalText(`,"current_state":"`, &s.state)
	switch {
	case s.skip(`,"order":`):
		got.Order = s.order()
		got.Order.setCurrentState(current)
	case s.skip(`,"payment":`):
		got.payment = s.payment()
	default:
		return false
	}
	s.expect("}")
	if !s.matched(text) {
		return false
	}
	*r = got
	return true
}

func (s *orderScanner) payment() *Payment {
	var one struct { // one allocation
		payment Payment
		parts   orderParts
	}
	p := &one.payment
	p.Result = s.repeated(`{"result":"`, &s.result)
	p.Reason = s.optionalText(`,"reason":"`, &s.reason)
	p.Amount = s.optionalNumber(`,"amount":`)
	p.Late = s.skip(`,"late":true`)
	p.PaymentID = s.repeated(`,"payment_id":"`, &s.paymentID)
	s.expect(`,"order":`)
	s.orderInto(&p.Order, &one.parts)
	s.expect("}")
	return p
}

type cachedTime struct {
	text string
	time time.Time
}

func (s *orderScanner) skip(prefix string) (found bool) {
	found = len(s.rest) >= len(prefix) && string(s.rest[:len(prefix)]) == prefix
	if found {
		s.rest = s.rest[len(prefix):]
	}
	return found
}

func (s *orderScanner) expect(prefix string) {
	found := s.skip(prefix)
	s.failed = s.failed || !found
}

// quoted reads prefix and then a string up to its closing quote.
func (s *orderScanner) quoted(prefix string) []byte {
	found := s.skip(prefix)
	end := bytes.IndexByte(s.rest, '"')
	text := s.rest[:max(end, 0)]
	s.rest = s.rest[end+1:]
	s.failed = s.failed || !found || end < 0
	return text
}

func (s *orderScanner) text(prefix string) string { return string(s.quoted(prefix)) }

// repeated is like text, but allocates only if the string differs from the previous one.
func (s *orderScanner) repeated(prefix string, previous *string) string {
	if text := s.quoted(prefix); string(text) != *previous {
		*previous = string(text)
	}
	return *previous
}

func (s *orderScanner) optionalText(prefix string, previous *string) string {
	if !s.skip(prefix) {
		return ""
	}
	return s.repeated("", previous)
}

func (s *orderScanner) number(prefix string) int64 {
	found := s.skip(prefix)
	digits := 0
	for digits < len(s.rest) && s.rest[digits]-'0' <= 9 {
		digits++
	}
	n, err := strconv.ParseInt(string(s.rest[:digits]), 10, 64)
	s.rest = s.rest[digits:]
	s.failed = s.failed || !found || err != nil
	return n
}

func (s *orderScanner) numberOrZero(prefix string) int64 {
	if !s.skip(prefix) {
		return 0
	}
	return s.number("")
}

func (s *orderScanner) optionalNumber(prefix string) *int64 {
	if !s.skip(prefix) {
		return nil
	}
	return new(s.number(""))
}

func (s *orderScanner) time(prefix string, cache *cachedTime) time.Time {
	if text := s.quoted(prefix); string(text) != cache.text || len(text) == 0 {
		var t time.Time
		if t.UnmarshalText(text) != nil {
			s.failed = true
			return t
		}
		*cache = cachedTime{string(text), t}
	}
	return cache.time
}
