package http1

import (
	"bytes"
	"net/http"
	"net/textproto"
	"net/url"
	"strconv"
	"strings"
)

type parseResult uint8

const (
	incomplete parseResult = iota
	accepted
	rejected
	isHTTP2
)

// maxFields is far above what clients send, and bounds the work for one request head.
const maxFields = 128

// http2Preface starts every HTTP/2 connection, with or without TLS (RFC 9113, section 3.4).
const http2Preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

// head holds a request line and its headers. It is reused for all requests of a connection. Clients
// repeat most lines, so an unchanged line is neither parsed nor copied again.
type head struct {
	line, method, target string
	url                  url.URL
	http10               bool
	// fields[count:] are left over from earlier requests.
	fields []*field
	count  int
	// The values in header alias fields. If stale is set, header must be rebuilt.
	header http.Header
	stale  bool
	// Derived from the fields. length is -1 without Content-Length.
	host                                string
	length                              int64
	chunked, closeConn, expectsContinue bool
	// status and reason describe a rejection.
	status int
	reason string
}

// parseFirst is parse for the first bytes of a connection, which may be the HTTP/2 preface.
// Anywhere else the preface is rejected, so a request cannot switch a proxy's shared connection to
// HTTP/2.
func (h *head) parseFirst(b []byte) (int, parseResult) {
	n := min(len(b), len(http2Preface))
	switch {
	case string(b[:n]) != http2Preface[:n]:
		return h.parse(b)
	case n < len(http2Preface):
		return 0, incomplete
	}
	return 0, isHTTP2
}

// parse parses the head at the start of b and returns its length if it is accepted.
func (h *head) parse(b []byte) (int, parseResult) {
	line, n, v := h.cutLine(b)
	if v == accepted && (len(line) == 0 || string(line) != h.line) {
		v = h.parseRequestLine(string(line))
	}
	if v != accepted {
		return 0, v
	}
	for i := 0; ; i++ {
		line, size, v := h.cutLine(b[n:])
		if v != accepted {
			return 0, v
		}
		n += size
		if len(line) == 0 {
			if v := h.interpret(i); v != accepted {
				return 0, v
			}
			return n, accepted
		}
		if i == maxFields {
			return 0, h.reject(http.StatusRequestHeaderFieldsTooLarge, "too many header lines")
		}
		if i == len(h.fields) {
			h.fields = append(h.fields, new(field))
		}
		if f := h.fields[i]; string(line) != f.line {
			before := f.name
			if reason := f.parse(string(line)); reason != "" {
				f.line = "" // never reuse an invalid line
				return 0, h.reject(http.StatusBadRequest, reason)
			}
			h.stale = h.stale || f.name != before
		}
	}
}

// cutLine returns the first line of b and its size including the mandatory CRLF.
func (h *head) cutLine(b []byte) (line []byte, size int, _ parseResult) {
	end := bytes.IndexByte(b, '\n')
	switch {
	case end < 0:
		return nil, 0, incomplete
	case end == 0 || b[end-1] != '\r':
		return nil, 0, h.reject(http.StatusBadRequest, "line ends without CR")
	}
	return b[:end-1], end + 1, accepted
}

func (h *head) parseRequestLine(line string) parseResult {
	method, rest, _ := strings.Cut(line, " ")
	target, protocol, _ := strings.Cut(rest, " ")
	major, minor, ok := http.ParseHTTPVersion(protocol)
	u, err := parseTarget(method, target)
	switch {
	case !ok || !isToken(method) || err != nil:
		return h.reject(http.StatusBadRequest, "malformed request line")
	case major != 1:
		return h.reject(http.StatusHTTPVersionNotSupported, "unsupported protocol version")
	case minor > 1:
		return h.reject(http.StatusBadRequest, "only HTTP/1.1 and HTTP/1.0 are supported")
	}
	h.line = line
	h.method = method
	h.target = target
	h.url = u
	h.http10 = minor == 0
	return accepted
}

func parseTarget(method, target string) (url.URL, error) {
	isPath := strings.HasPrefix(target, "/")
	if isPath && isAlphanumericOr(target, "/:-._~") {
		return url.URL{Path: target}, nil // fast path: nothing to decode
	}
	if method == http.MethodConnect && !isPath {
		target = "http://" + target
	}
	u, err := url.ParseRequestURI(target)
	if err != nil {
		return url.URL{}, err
	}
	return *u, nil
}

func (h *head) reject(status int, reason string) parseResult {
	h.status = status
	h.reason = reason
	return rejected
}

// interpret validates the first n fields together and derives the framing.
func (h *head) interpret(n int) parseResult {
	if h.stale || n != h.count {
		h.buildHeader(n)
	}
	h.host = ""
	h.length = -1
	h.chunked = false
	h.expectsContinue = false
	h.closeConn = h.http10 || h.method == http.MethodConnect // tunnel data must not be parsed
	hosts := 0
	encodings := 0
	badExpect := false
	for _, f := range h.fields[:n] {
		switch f.kind {
		case fieldHost:
			h.host = f.value[0]
			hosts++
		case fieldLength:
			if h.length >= 0 {
				return h.reject(http.StatusBadRequest, "duplicate Content-Length")
			}
			h.length = f.length
		case fieldEncoding:
			h.chunked = isKeyword(f.value[0], "chunked")
			encodings++
		case fieldClose:
			h.closeConn = true
		case fieldContinue:
			h.expectsContinue = !h.http10
		case fieldBadExpect:
			badExpect = true
		}
	}
	if reason := h.ambiguity(hosts, encodings); reason != "" {
		return h.reject(http.StatusBadRequest, reason)
	}
	if encodings > 0 && !h.chunked {
		return h.reject(http.StatusNotImplemented, "Transfer-Encoding must be chunked; send the body uncompressed")
	}
	if badExpect {
		return h.reject(http.StatusExpectationFailed, "unsupported expectation")
	}
	if h.url.Host != "" {
		h.host = h.url.Host // RFC 9112, section 3.2.2
	}
	return accepted
}

// ambiguity returns the reason why another parser could read the head differently, or "".
func (h *head) ambiguity(hosts, encodings int) string {
	switch {
	case hosts > 1,
		hosts == 0 && !h.http10:
		return "exactly one Host is required"
	case !isAlphanumericOr(h.host, ".-_:[]%"):
		return "Host is malformed"
	case encodings > 0 && h.length >= 0:
		return "both Content-Length and Transfer-Encoding"
	case encodings > 1:
		return "duplicate Transfer-Encoding"
	case encodings > 0 && h.http10:
		return "HTTP/1.0 has no Transfer-Encoding"
	}
	return ""
}

// buildHeader rebuilds header. The values of a repeated name are copies, so they leave it stale.
func (h *head) buildHeader(n int) {
	clear(h.header)
	h.count = n
	h.stale = false
	for _, f := range h.fields[:n] {
		if f.kind == fieldHost || f.kind == fieldEncoding {
			continue
		}
		if before, twice := h.header[f.name]; twice {
			h.header[f.name] = append(before, f.value[0])
			h.stale = true
			continue
		}
		h.header[f.name] = f.value[:]
	}
}

func (h *head) reset() {
	*h = head{header: http.Header{}}
}

// fieldKind classifies the header fields that affect framing or the connection.
type fieldKind uint8

const (
	fieldOther fieldKind = iota
	fieldHost
	fieldLength
	fieldEncoding
	fieldClose
	fieldContinue
	fieldBadExpect
)

// field is one header line.
type field struct {
	// line excludes the CRLF. name is in canonical form.
	line, name string
	value      [1]string
	kind       fieldKind
	length     int64
}

// parse returns the reason why line is invalid, or "".
func (f *field) parse(line string) (reason string) {
	name, value, found := strings.Cut(line, ":")
	switch {
	case line[0] == ' ' || line[0] == '\t':
		return "folded header line"
	case !found || !isToken(name):
		return "malformed header name"
	}
	value = strings.Trim(value, " \t")
	for i := range len(value) {
		if c := value[i]; (c < ' ' && c != '\t') || c == 0x7F {
			return "control character in header"
		}
	}
	*f = field{line: line, name: textproto.CanonicalMIMEHeaderKey(name), value: [1]string{value}}
	switch f.name {
	case "Host":
		f.kind = fieldHost
	case "Content-Length":
		f.kind = fieldLength
		n, err := strconv.ParseUint(value, 10, 63)
		if err != nil {
			return "invalid Content-Length"
		}
		f.length = int64(n)
	case "Transfer-Encoding":
		f.kind = fieldEncoding
	case "Expect":
		f.kind = fieldBadExpect
		if isKeyword(value, "100-continue") {
			f.kind = fieldContinue
		}
	case "Connection":
		for option := range strings.SplitSeq(value, ",") {
			if isKeyword(strings.Trim(option, " \t"), "close") {
				f.kind = fieldClose
			}
		}
	}
	return ""
}

// isKeyword compares s with an ASCII keyword, ignoring case. The length check excludes Unicode case
// folding, which other parsers do not apply: the Kelvin sign would match "k".
func isKeyword(s, keyword string) bool {
	return len(s) == len(keyword) && strings.EqualFold(s, keyword)
}

// isToken implements RFC 9110, section 5.6.2.
func isToken(s string) bool { return s != "" && isAlphanumericOr(s, "!#$%&'*+-.^_`|~") }

// isAlphanumericOr reports whether s has only ASCII letters, digits and bytes from extra.
func isAlphanumericOr(s, extra string) bool {
	for i := range len(s) {
		c := s[i]
		letter := 'a' <= c|0x20 && c|0x20 <= 'z'
		digit := '0' <= c && c <= '9'
		if !letter && !digit && strings.IndexByte(extra, c) < 0 {
			return false
		}
	}
	return true
}
