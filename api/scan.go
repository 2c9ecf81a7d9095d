package api

import (
	"bytes"
	"fmt"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// scanner is a strict JSON parser. encoding/json is slower and too lenient for orders: it accepts
// duplicate names, wrong case, null for numbers and invalid UTF-8, and its errors quote the input.
// FuzzOrderBody compares the scanner with a reference parser.
type scanner struct {
	b []byte
	i int // offset of the next byte
	// sku is the last valid SKU of an order, which the orders of a batch mostly share.
	sku string
	// op is likewise the previous op.
	op string
	// anyOf is likewise the previous valid any_of, and anyOfText is its JSON.
	anyOf     []string
	anyOfText []byte
}

func newScanner(body []byte) (scanner, *problem) {
	switch {
	case len(body) == 0:
		return scanner{}, malformed("the body is empty")
	case bytes.HasPrefix(body, []byte("\uFEFF")):
		return scanner{}, malformed("the body starts with a byte order mark; send UTF-8 without one")
	case !utf8.Valid(body), len(body) > 1 && (body[0] == 0 || body[1] == 0):
		return scanner{}, malformed(whyNotUTF8(body))
	}
	s := scanner{b: body}
	s.skipSpace()
	if s.peek() != '{' {
		return s, notAnObject(s.peek())
	}
	return s, nil
}

// whyNotUTF8 recognizes the usual mistakes by the first bytes of a body.
func whyNotUTF8(body []byte) string {
	start := string(body[:min(len(body), 4)])
	switch {
	case strings.HasPrefix(start, "\x1F\x8B"):
		return "the body is compressed with gzip; send it uncompressed"
	case start == "\x28\xB5\x2F\xFD":
		return "the body is compressed with zstd; send it uncompressed"
	case strings.HasPrefix(start, "\x78"):
		return "the body is not UTF-8, and may be compressed with deflate; send it uncompressed"
	case strings.Contains(start, "\x00"):
		return "the body looks like UTF-16 or UTF-32; encode it as UTF-8"
	}
	return "the body is not UTF-8; send it uncompressed and as UTF-8, whatever charset Content-Type names"
}

// end checks that only whitespace remains.
func (s *scanner) end() *problem {
	s.skipSpace()
	if s.i < len(s.b) {
		return s.syntaxError("after the object")
	}
	return nil
}

// fieldSet is a set of indexes into a list of field names.
type fieldSet uint32

func (f fieldSet) has(i int) bool { return f&(1<<i) != 0 }

// object reads an object in which each of the given names occurs at most once. It calls value with
// the name's index to read each value.
func (s *scanner) object(names []string, value func(i int) *problem) (seen fieldSet, p *problem) {
	if !s.token('{') {
		return 0, s.typeError("", "must be an object")
	}
	for !s.token('}') {
		if seen != 0 && !s.token(',') {
			return seen, s.syntaxError("after a value")
		}
		i, p := s.name(names)
		if p != nil {
			return seen, p
		}
		if seen.has(i) {
			return seen, fieldProblem(duplicateField, names[i], "")
		}
		seen |= 1 << i
		if p := value(i); p != nil {
			return seen, p
		}
	}
	return seen, nil
}

// name reads a field name and its colon, and returns the name's index.
func (s *scanner) name(names []string) (int, *problem) {
	if !s.token('"') {
		return 0, s.syntaxError("instead of a field name in double quotes")
	}
	text, p := s.restOfString()
	if p != nil {
		return 0, p
	}
	for i, name := range names {
		if string(text) == name {
			if !s.token(':') {
				return 0, s.syntaxError("after a field name")
			}
			s.skipSpace()
			return i, nil
		}
	}
	return 0, unknownName(string(text), names)
}

// array reads an array and calls element to read each element.
func (s *scanner) array(field string, element func() *problem) *problem {
	if !s.token('[') {
		return s.typeError(field, "must be an array")
	}
	for first := true; !s.token(']'); first = false {
		if !first && !s.token(',') {
			return s.syntaxError("after an element")
		}
		if p := element(); p != nil {
			return p
		}
	}
	return nil
}

// text reads a string. A lone surrogate yields invalid UTF-8, which field validation rejects.
func (s *scanner) text(field string) (string, *problem) { return s.textLike(field, "") }

// textLike is like text, but saves the allocation if the string equals known.
func (s *scanner) textLike(field, known string) (string, *problem) {
	if !s.token('"') {
		return "", s.typeError(field, "must be a string in double quotes")
	}
	b, p := s.restOfString()
	if string(b) == known {
		return known, p
	}
	return string(b), p
}

// integer reads a number without fraction or exponent. fits is false if it overflows int64.
func (s *scanner) integer(field string) (n int64, fits bool, p *problem) {
	start := s.i
	negative := s.literal("-")
	digits := s.i
	for s.peek()-'0' <= 9 {
		s.i++
	}
	switch c := s.peek(); {
	case s.i == digits && negative:
		return 0, false, s.syntaxError("in a number")
	case s.i == digits:
		return 0, false, s.typeError(field, "must be an integer without quotes")
	case s.b[digits] == '0' && s.i > digits+1:
		s.i = digits + 1
		return 0, false, s.syntaxError("after a leading zero")
	case c == '.' || c == 'e' || c == 'E':
		return 0, false, invalid(field, "must be an integer without a decimal point or an exponent")
	case s.i-digits > len("9223372036854775807"):
		return 0, false, nil
	}
	n, err := strconv.ParseInt(string(s.b[start:s.i]), 10, 64)
	return n, err == nil, nil
}

func (s *scanner) boolean(field string) (bool, *problem) {
	switch {
	case s.literal("true"):
		return true, nil
	case s.literal("false"):
		return false, nil
	}
	return false, s.typeError(field, "must be true or false")
}

// restOfString reads a string after its opening quote. Without escapes the result aliases the body.
func (s *scanner) restOfString() ([]byte, *problem) {
	var unescaped []byte
	for {
		rest := s.b[s.i:]
		n := 0
		for n < len(rest) && rest[n] >= ' ' && rest[n] != '"' && rest[n] != '\\' {
			n++
		}
		s.i += n
		switch {
		case s.literal(`"`):
			if unescaped == nil {
				return rest[:n], nil
			}
			return append(unescaped, rest[:n]...), nil
		case s.peek() != '\\':
			return nil, s.syntaxError("in a string")
		}
		var ok bool
		unescaped, ok = s.appendEscape(append(unescaped, rest[:n]...))
		if !ok {
			return nil, s.syntaxError("in an escape sequence")
		}
	}
}

// appendEscape decodes one escape sequence or surrogate pair.
func (s *scanner) appendEscape(out []byte) ([]byte, bool) {
	r, ok := s.unicodeEscape()
	if !ok {
		s.i++
		i := strings.IndexByte(`"\/bfnrt`, s.peek())
		if i < 0 {
			return nil, false
		}
		s.i++
		return append(out, "\"\\/\b\f\n\r\t"[i]), true
	}
	if utf16.IsSurrogate(r) {
		low, _ := s.unicodeEscape()
		r = utf16.DecodeRune(r, low)
		if r == utf8.RuneError {
			return append(out, 0xFF), true // invalid UTF-8; see text
		}
	}
	return utf8.AppendRune(out, r), true
}

// unicodeEscape consumes \uXXXX if it comes next.
func (s *scanner) unicodeEscape() (rune, bool) {
	const size = len(`\uXXXX`)
	if rest := s.b[s.i:]; len(rest) >= size && string(rest[:2]) == `\u` {
		if r, err := strconv.ParseUint(string(rest[2:size]), 16, 16); err == nil {
			s.i += size
			return rune(r), true
		}
	}
	return 0, false
}

// peek returns the next byte, or 0 at the end of the body.
func (s *scanner) peek() byte {
	if s.i < len(s.b) {
		return s.b[s.i]
	}
	return 0
}

func (s *scanner) skipSpace() {
	for ; s.i < len(s.b); s.i++ {
		if c := s.b[s.i]; c > ' ' || (c != ' ' && c != '\t' && c != '\n' && c != '\r') {
			return
		}
	}
}

// token skips whitespace and consumes c if it comes next.
func (s *scanner) token(c byte) bool {
	s.skipSpace()
	if s.peek() != c {
		return false
	}
	s.i++
	return true
}

// literal consumes text if it comes next.
func (s *scanner) literal(text string) bool {
	if len(s.b)-s.i < len(text) || string(s.b[s.i:s.i+len(text)]) != text {
		return false
	}
	s.i += len(text)
	return true
}

// typeError reports a value of the wrong type, or a syntax error if no value comes next.
func (s *scanner) typeError(field, reason string) *problem {
	switch {
	case s.literal("null"):
		return invalid(field, "must not be null; leave out a field that has no value")
	case strings.IndexByte(`"{[-0123456789`, s.peek()) >= 0, s.literal("true"), s.literal("false"):
		return invalid(field, reason)
	}
	return s.syntaxError("instead of a value")
}

// syntaxError reports the offset but never quotes the input.
func (s *scanner) syntaxError(where string) *problem {
	if s.i >= len(s.b) {
		return malformed("unexpected end of body " + where)
	}
	return malformed(fmt.Sprintf("unexpected byte at offset %d %s", s.i, where))
}
