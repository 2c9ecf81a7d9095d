package client

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"time"
)

// decode parses the body of a successful response.
func decode(body []byte, result any) error {
	if err := json.Unmarshal(body, result); err != nil {
		return notHoldfast(err)
	}
	if r, ok := result.(interface{ isEmpty() bool }); ok && r.isEmpty() {
		return notHoldfast(errors.New("the JSON lacks the fields of the result"))
	}
	return nil
}

// Any JSON object decodes without an error, for example a proxy's {"status":"ok"}. These methods
// keep it from passing as the result of a write, or as an empty list.
func (o *Order) isEmpty() bool   { return o.ID == "" || o.State == "" }
func (o *Outcome) isEmpty() bool { return o.Outcome == "" || (o.Outcome == Accepted && o.Order == nil) }
func (p *Payment) isEmpty() bool { return p.Result == "" || p.Order.ID == "" }
func (r *Refund) isEmpty() bool  { return r.PaymentID == "" }
func (s *SKU) isEmpty() bool     { return s.SKU == "" }

func (s *DeletedSKU) isEmpty() bool { return s.SKU == "" }
func (e *Erasure) isEmpty() bool    { return e.Result == "" }
func (p *OrderPage) isEmpty() bool  { return p.Orders == nil }
func (p *RefundPage) isEmpty() bool { return p.Refunds == nil }
func (p *SKUPage) isEmpty() bool    { return p.SKUs == nil }
func (d *Draw) isEmpty() bool       { return d.State == "" || d.Commitment == "" }

func notHoldfast(cause error) error {
	return &NoResponseError{Sent: true, Err: fmt.Errorf("%w: %w", ErrNotHoldfast, cause)}
}

// decodeResults parses the response to a batch of n orders. Each result has either an order or a
// problem.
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
		return nil, notHoldfast(fmt.Errorf("%d results for %d orders", len(results), n))
	}
	for _, r := range results {
		badProblem := r.Problem != nil && r.Problem.Status < 400
		badOrder := r.Order != nil && r.Order.isEmpty()
		if (r.Order == nil) == (r.Problem == nil) || badProblem || badOrder {
			return nil, notHoldfast(errors.New("a result needs either an order or a problem"))
		}
	}
	return results, nil
}

// scanResults is the fast path of decodeResults. With encoding/json alone, decoding would be the
// client's largest cost per order. scanResults accepts only the layout that the server writes;
// FuzzScanResults compares it with encoding/json.
func scanResults(body []byte, n int) (results []BatchResult, ok bool) {
	rest, ok := bytes.CutPrefix(body, []byte(`{"results":[`))
	results = make([]BatchResult, n)
	var s orderScanner
	var previous []byte
	for i := 0; ok && i < n; i++ {
		// If a string contains these braces, the item is cut short and fails to parse.
		end := bytes.Index(rest, []byte("}}")) + len("}}")
		if end < len("}}") || end == len(rest) {
			return nil, false
		}
		if i < n-1 && rest[end] != ',' {
			return nil, false
		}
		switch item := rest[:end]; {
		case i > 0 && results[i-1].Problem != nil && bytes.Equal(item, previous): // a sold-out SKU
			results[i] = results[i-1]
			results[i].Problem = new(*results[i].Problem)
		case !s.accepted(item, &results[i]):
			ok = json.Unmarshal(item, &results[i]) == nil
		}
		previous = rest[:end]
		rest = rest[end:]
		if i < n-1 {
			rest = rest[1:]
		}
	}
	return results, ok && string(rest) == "]}"
}

// orderScanner reads the result of a newly placed or replayed order.
type orderScanner struct {
	rest   []byte
	failed bool
	// The orders of a batch mostly share these values, so each is converted only when it changes.
	sku, variant, ref, state, mode, kind, promotion string
	expires, created                                cachedTime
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
