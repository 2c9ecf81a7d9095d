package api

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

const (
	// maxRequestIDBytes bounds a client's text that is repeated in responses and logs.
	maxRequestIDBytes = 128
	// firstReadBytes is the size of the first read of a body. It fits almost every order.
	firstReadBytes = 4 << 10
)

// withoutRepeats reduces the values of a header to one if they are all equal. A proxy or a
// middleware may add a header that the client has already sent, as another line or after a comma.
func withoutRepeats(values []string) []string {
	single := len(values) == 1 && strings.IndexByte(values[0], ',') < 0
	if len(values) == 0 || single {
		return values
	}
	const comma = ", " // A comma without a space can be part of an idempotency key.
	parts := slices.Compact(strings.Split(strings.Join(values, comma), comma))
	if len(parts) > 1 {
		return values
	}
	return parts
}

// requestID returns the client's X-Request-Id if it is safe to log, and a new UUID otherwise.
func requestID(h http.Header) string {
	invisible := func(c rune) bool { return c < '!' || c > '~' }
	ids := withoutRepeats(h["X-Request-Id"])
	if len(ids) == 1 && ids[0] != "" && len(ids[0]) <= maxRequestIDBytes && !strings.ContainsFunc(ids[0], invisible) {
		return ids[0]
	}
	return uuid.Must(uuid.NewV7()).String()
}

func requestTimeout(h http.Header) (time.Duration, *problem) {
	values := withoutRepeats(h["Request-Timeout-Ms"])
	if len(values) == 0 {
		return DefaultTimeout, nil
	}
	ms, p := intParam("Request-Timeout-Ms", values, uint64(MaxTimeout.Milliseconds()))
	return time.Duration(ms) * time.Millisecond, p
}

// parseQuery sets req.query for a route under /v1/. It rejects unknown parameters, because a
// misspelled filter would return too much, and a misspelled dry_run would make a real change. The
// waiting room ignores the query, because browsers and CDNs add parameters.
func (req *request) parseQuery(r *route) *problem {
	if req.router.waitingRoom || r.pattern[0] != "v1" {
		return nil
	}
	params, err := url.ParseQuery(req.r.URL.RawQuery)
	if err != nil {
		return invalid("query", "is malformed")
	}
	for _, name := range slices.Sorted(maps.Keys(params)) {
		switch {
		case !slices.Contains(r.queryParams, name):
			return unknownParameter(name, r.queryParams)
		case len(params[name]) > 1:
			return invalid(name, "must be sent only once")
		}
	}
	req.query = params
	if params.Has("if_id") {
		id, ok := stock.ParseSKUID(params.Get("if_id"))
		if !ok {
			return invalid("if_id", "must be the id from GET /v1/skus/{sku}")
		}
		req.ifID = id
	}
	return nil
}

// intParam parses a header or query parameter in the range 1 to limit. values must not be empty.
func intParam(name string, values []string, limit uint64) (int, *problem) {
	n, err := strconv.ParseUint(values[0], 10, 32)
	if err != nil || n < 1 || n > limit || len(values) > 1 {
		return 0, invalid(name, fmt.Sprintf("must be a single integer from 1 to %d", limit))
	}
	return int(n), nil
}

// booleans has the ways in which languages and RFC 9651 print a boolean, in lower case.
var booleans = map[string]bool{"true": true, "1": true, "?1": true, "false": false, "0": false, "?0": false}

// boolParam parses an optional header or query parameter.
func boolParam(name string, values []string) (bool, *problem) {
	if len(values) == 0 {
		return false, nil
	}
	value, known := booleans[strings.ToLower(values[0])]
	if !known || len(values) > 1 {
		return false, invalid(name, "must be a single value, true or false")
	}
	return value, nil
}

func idempotencyKey(h http.Header) (string, *problem) {
	const name = "Idempotency-Key"
	switch keys := withoutRepeats(h[name]); len(keys) {
	case 0:
		return "", &problem{code: keyMissing}
	case 1:
		return keys[0], checkKey(name, keys[0])
	}
	return "", fieldProblem(keyInvalid, name, "must be sent only once")
}

func checkKey(field, key string) *problem {
	if reason := stock.CheckKey(key); reason != "" {
		return fieldProblem(keyInvalid, field, reason)
	}
	return nil
}

// isRetry reports whether the client declared that an earlier attempt may still be in flight.
func (req *request) isRetry() (bool, *problem) {
	return boolParam("Idempotency-Retry", withoutRepeats(req.r.Header["Idempotency-Retry"]))
}

// readIdempotencyHeaders sets Key and Retry. Every mutation needs a key (R5); other commands get
// theirs from the Core.
func (req *request) readIdempotencyHeaders(m *ledger.Meta) (p *problem) {
	m.Key, p = idempotencyKey(req.r.Header)
	if p == nil {
		m.Retry, p = req.isRetry()
	}
	return p
}

// withSKU validates the first path parameter and passes it to handle.
func withSKU(handle func(req *request, sku string) *problem) handler {
	return func(req *request) *problem {
		if p := invalidIf("sku", stock.CheckSKU(req.params[0])); p != nil {
			return p
		}
		return handle(req, req.params[0])
	}
}

func isJSON(h http.Header) bool {
	values := withoutRepeats(h["Content-Type"])
	if len(values) != 1 {
		return false
	}
	media, _, _ := strings.Cut(values[0], ";")
	return media == "application/json" || strings.EqualFold(strings.TrimSpace(media), "application/json")
}

// wrongContentType repeats the header, because many HTTP libraries choose it by themselves.
func wrongContentType(h http.Header) *problem {
	got := "missing"
	if values := h["Content-Type"]; len(values) > 0 {
		got = truncate(strings.Join(values, ", "), maxFieldBytes)
	}
	return fieldProblem(unsupportedMediaType, "", "Content-Type is "+got+". Send JSON, with Content-Type: application/json.")
}

// isEncoded reports whether the body has a content coding. The node decompresses nothing, because a
// few bytes of input could then cost megabytes of memory.
func isEncoded(h http.Header) bool {
	return slices.ContainsFunc(h["Content-Encoding"], func(coding string) bool {
		return coding != "" && !strings.EqualFold(coding, "identity")
	})
}

func (req *request) rejectEncoding() *problem {
	req.w.Header().Set("Accept-Encoding", "identity") // RFC 9110, section 15.5.16
	coding := truncate(strings.Join(req.r.Header["Content-Encoding"], ", "), maxFieldBytes/2)
	return fieldProblem(unsupportedMediaType, "",
		"Content-Encoding "+coding+" is not supported. Send the body uncompressed, without that header.")
}

// setBodyDeadline limits the time to receive the body. An unneeded body gets less time, because it
// only occupies the connection.
func (req *request) setBodyDeadline(needed bool) {
	timeout := req.server.cfg.BodyTimeout
	if !needed {
		timeout = min(timeout, discardTimeout)
	}
	// If the connection is closed, the next read reports the error.
	_ = http.NewResponseController(req.w).SetReadDeadline(time.Now().Add(timeout))
}

// bodyRule specifies whether a route accepts an empty body in place of {}.
type bodyRule bool

const (
	requiredBody bodyRule = false
	optionalBody bodyRule = true
)

// readBody reads a JSON body of at most limit bytes into req.in.
func (req *request) readBody(limit int64, rule bodyRule) *problem {
	size := req.r.ContentLength
	chunked := size < 0
	if chunked {
		if p := req.receive(limit + 1); p != nil {
			return p
		}
		size = int64(len(req.in))
	}
	switch {
	case size == 0 && rule == optionalBody:
		req.in = append(req.in, "{}"...)
		return nil
	case !isJSON(req.r.Header):
		return wrongContentType(req.r.Header)
	case isEncoded(req.r.Header):
		return req.rejectEncoding()
	case size > limit:
		return &problem{code: bodyTooLarge, detail: &stock.Detail{Limit: limit}, closeConn: true}
	case chunked:
		return nil
	case size > req.scope.memoryLimit:
		return req.outOfMemory().closing()
	}
	return req.receive(size)
}

// receive reads up to limit bytes of the body. It reserves memory as data arrives, not by
// Content-Length. Otherwise a few clients could exhaust the memory limit without sending any data.
//
// A body within firstReadBytes reserves nothing, so batches cannot displace single orders or an
// operator's commands. Like the headers, it is bounded by the connection limit.
func (req *request) receive(limit int64) *problem {
	for have, room := int64(0), int64(0); have < limit; {
		if have == room {
			room = min(limit, have+max(have, firstReadBytes))
			if room > firstReadBytes && !req.reserveBody(room-req.reserved) {
				return req.outOfMemory().closing()
			}
			if int64(cap(req.in)) < room {
				req.in = append(make([]byte, 0, room), req.in...)
			}
		}
		n, err := req.r.Body.Read(req.in[have:room])
		have += int64(n)
		req.in = req.in[:have]
		req.scope.metrics.received.Add(float64(n))
		streamEnded := err == io.EOF && req.r.ContentLength < 0
		if have == limit || streamEnded {
			break
		}
		switch {
		case errors.Is(err, os.ErrDeadlineExceeded):
			return &problem{code: bodyTimeout, closeConn: true}
		case err != nil:
			return malformed("the body is truncated or has malformed chunks").closing()
		}
	}
	req.conn.BodyReceived()
	return nil
}

// reserve takes n bytes of the caller's share of the body memory until the request finishes.
// Anonymous callers must not use up the memory of orders, so the waiting room is exempt. Its
// connection limit and maxJoinBytes bound its bodies.
func (req *request) reserve(n int64) bool {
	if req.router.waitingRoom {
		return true
	}
	if req.scope.shadow && req.server.bodyMemory.Used()+n > req.scope.memoryLimit {
		return false
	}
	if !req.server.bodyMemory.Take(req.caller.Party(), n, req.server.real.memoryLimit) {
		return false
	}
	req.reserved += n
	return true
}

func (req *request) outOfMemory() *problem { return overloaded(req.scope.memoryBound) }

// reserveLarge reserves the memory of a response of n bytes. Like a small body, a small response
// reserves nothing, so that batches cannot displace it.
func (req *request) reserveLarge(n int) bool { return n <= firstReadBytes || req.reserve(int64(n)) }
