package adapter

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"unicode/utf8"

	"holdfast/bench/sale"
)

var errMalformed = errors.New("malformed response")

// appendOrders encodes the request body of a single order or a batch.
func appendOrders(b []byte, orders []sale.Order) []byte {
	if len(orders) == 1 {
		return append(appendFields(append(b, '{'), &orders[0]), '}')
	}
	b = append(b, `{"orders":[`...)
	for i := range orders {
		b = appendString(append(b, `{"key":`...), orders[i].Key)
		b = append(appendFields(append(b, ','), &orders[i]), "},"...)
	}
	return append(b[:len(b)-1], "]}"...)
}

func appendFields(b []byte, o *sale.Order) []byte {
	b = appendString(append(b, `"sku":`...), o.SKU)
	if o.Variant != "" {
		b = appendString(append(b, `,"variant":`...), o.Variant)
	}
	if o.AnyOf != "" {
		b = append(b, `,"any_of":[`...)
		for name := range strings.SplitSeq(o.AnyOf, ",") {
			b = append(appendString(b, name), ',')
		}
		b[len(b)-1] = ']'
	}
	b = appendString(append(b, `,"user":`...), o.User)
	return strconv.AppendInt(append(b, `,"qty":`...), o.Qty, 10)
}

func appendString(b []byte, s string) []byte {
	for i := range len(s) {
		if c := s[i]; c < ' ' || c == '"' || c == '\\' || c >= utf8.RuneSelf {
			quoted, _ := json.Marshal(s) // cannot fail for a string
			return append(b, quoted...)
		}
	}
	return append(append(append(b, '"'), s...), '"')
}

// orderResponse holds the fields of an order or a problem that the benchmark needs.
type orderResponse struct {
	status   int
	id, code []byte
}

func (r *orderResponse) reply() sale.Reply {
	switch {
	case r.status == http.StatusCreated:
		return sale.Reply{Status: sale.Accepted, ID: string(r.id)}
	case r.status == http.StatusServiceUnavailable && len(r.code) > 0:
		return Failed(internCode(r.code))
	case r.status >= 400 && r.status < 500 && len(r.code) > 0:
		return Refused(internCode(r.code))
	}
	return Unknown(internCode(r.code))
}

var commonCodes = []string{"sold_out_pending", "sold_out", "limit_exceeded", "overloaded", "no_leader"}

// internCode avoids an allocation for each refusal.
func internCode(code []byte) string {
	for _, common := range commonCodes {
		if common == string(code) {
			return common
		}
	}
	return string(code)
}

// parse reads a body that consists of one order or problem.
func (r *orderResponse) parse(body []byte) error {
	rest, err := r.scan(body)
	lacksID := r.status == http.StatusCreated && len(r.id) == 0
	if err == nil && (len(bytes.TrimSpace(rest)) > 0 || lacksID) {
		err = errMalformed
	}
	return err
}

// scan reads the order or problem at the start of b. Like all scan functions, it returns the
// remaining input.
func (r *orderResponse) scan(b []byte) (rest []byte, err error) {
	return scanObject(b, func(name, at []byte) ([]byte, error) {
		v, rest, err := scanValue(at)
		switch string(name) {
		case "id":
			r.id = unquote(v)
		case "code":
			r.code = unquote(v)
		}
		return rest, err
	})
}

// parseBatch reads the response to a batch in a single pass.
func parseBatch(body []byte, replies []sale.Reply) error {
	n := 0
	_, err := scanObject(body, func(name, at []byte) (rest []byte, err error) {
		if string(name) != "results" {
			_, rest, err = scanValue(at)
			return rest, err
		}
		return scanList(at, '[', ']', func(item []byte) ([]byte, error) {
			if n == len(replies) {
				return nil, fmt.Errorf("%w: too many results", errMalformed)
			}
			r, rest, err := scanResult(item)
			replies[n] = r.reply()
			n++
			return rest, err
		})
	})
	if err == nil && n != len(replies) {
		err = fmt.Errorf("%w: %d results for %d orders", errMalformed, n, len(replies))
	}
	return err
}

func scanResult(item []byte) (r orderResponse, rest []byte, err error) {
	rest, err = scanObject(item, func(name, at []byte) ([]byte, error) {
		if n := string(name); n == "order" || n == "problem" {
			return r.scan(at)
		}
		v, rest, err := scanValue(at)
		if string(name) == "status" && err == nil {
			r.status, err = strconv.Atoi(string(v))
		}
		return rest, err
	})
	lacksID := r.status == http.StatusCreated && len(r.id) == 0
	if err == nil && lacksID {
		err = errMalformed
	}
	return r, rest, err
}

// scanObject calls do for each member with its name and the input that starts at its value.
func scanObject(b []byte, do func(name, at []byte) (rest []byte, err error)) (rest []byte, err error) {
	return scanList(b, '{', '}', func(item []byte) ([]byte, error) {
		name, rest, err := scanValue(item)
		if err != nil || len(name) < 2 || name[0] != '"' {
			return nil, errMalformed
		}
		rest = skipSpace(rest)
		if len(rest) == 0 || rest[0] != ':' {
			return nil, errMalformed
		}
		return do(name[1:len(name)-1], skipSpace(rest[1:]))
	})
}

func skipSpace(b []byte) []byte {
	for i, c := range b {
		if c != ' ' && c != '\n' && c != '\t' && c != '\r' {
			return b[i:]
		}
	}
	return nil
}

// scanList calls do for each comma-separated item between two brackets.
func scanList(b []byte, open, end byte, do func(item []byte) (rest []byte, err error)) (rest []byte, err error) {
	b = skipSpace(b)
	if len(b) == 0 || b[0] != open {
		return nil, errMalformed
	}
	b = skipSpace(b[1:])
	if len(b) > 0 && b[0] == end {
		return b[1:], nil
	}
	for {
		b, err = do(b)
		if err != nil {
			return nil, err
		}
		b = skipSpace(b)
		if len(b) == 0 {
			return nil, errMalformed
		}
		switch b[0] {
		case end:
			return b[1:], nil
		case ',':
			b = b[1:]
		default:
			return nil, errMalformed
		}
	}
}

// scanValue finds the end of a JSON value without validating it.
func scanValue(b []byte) (v, rest []byte, err error) {
	b = skipSpace(b)
	depth := 0
	for i := 0; i < len(b); i++ {
		switch b[i] {
		case '"':
			for i++; i < len(b) && b[i] != '"'; i++ {
				if b[i] == '\\' {
					i++
				}
			}
			if i >= len(b) {
				return nil, nil, errMalformed
			}
			if depth == 0 {
				return b[:i+1], b[i+1:], nil
			}
		case '{', '[':
			depth++
		case '}', ']':
			if depth == 0 {
				return endLiteral(b, i)
			}
			depth--
			if depth == 0 {
				return b[:i+1], b[i+1:], nil
			}
		case ',', ' ', '\t', '\r', '\n':
			if depth == 0 {
				return endLiteral(b, i)
			}
		}
	}
	return endLiteral(b, len(b))
}

func endLiteral(b []byte, at int) (v, rest []byte, err error) {
	if at == 0 || b[0] == '{' || b[0] == '[' {
		return nil, nil, errMalformed
	}
	return b[:at], b[at:], nil
}

// unquote returns the contents of a JSON string, or nil for any other value.
func unquote(v []byte) []byte {
	if len(v) < 2 || v[0] != '"' {
		return nil
	}
	if bytes.IndexByte(v, '\\') < 0 {
		return v[1 : len(v)-1]
	}
	var s string
	if json.Unmarshal(v, &s) != nil {
		return nil
	}
	return []byte(s)
}
