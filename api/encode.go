package api

import (
	"bytes"
	"encoding/json"
	"strconv"
	"time"
	"unicode/utf8"

	"holdfast/stock"
)

func (req *request) appendSKU(b []byte, k *stock.SKU) []byte { return append(req.beginSKU(b, k), '}') }

// beginSKU leaves the object open for a variant.
func (req *request) beginSKU(b []byte, k *stock.SKU) []byte {
	shard, leader := req.scope.core.LocatePartition(stock.PartitionOf(k.SKU))
	b = appendString(append(b, `{"sku":`...), k.SKU)
	b = constField(b, "id", k.ID().String())
	b = intField(b, "stock", k.Stock)
	b = intField(b, "available", k.Available)
	b = intField(b, "held", k.Held)
	b = intField(b, "sold", k.Sold)
	b = intField(b, "sold_total", k.SoldTotal)
	b = intField(b, "returned_total", k.ReturnedTotal)
	b = intField(b, "shortfall", k.Shortfall)
	b = timeField(b, "counted_at", k.CountedAt)
	if k.Variants > 0 {
		b = intField(b, "variant_count", int64(k.Variants))
	}
	effective := k.Effective()
	b = appendSettings(b, &effective)
	b = intField(b, "entries", k.Entries)
	if k.Ranked() {
		b = hashField(b, "commitment", k.Commitment)
	}
	b = strconv.AppendBool(fieldName(b, "frozen"), k.Frozen || k.Broken)
	if k.Recovering {
		b = append(b, `,"recovering":true`...)
	}
	b = intField(b, "shard", int64(shard))
	b = stringField(b, "leader", leader)
	return strconv.AppendUint(fieldName(b, "as_of_index"), k.Version, 10)
}

// beginAvailability leaves the object open for server_time.
func beginAvailability(b []byte, a *stock.Availability, now stock.Time) []byte {
	b = appendString(append(b, `{"sku":`...), a.SKU)
	b = constField(b, "state", a.State(now))
	b = intField(b, "available", a.Available)
	b = intField(b, "held", a.Held)
	b = intField(b, "sold", a.Sold)
	b = intField(b, "entries", a.Entries)
	if a.Variants > 0 {
		b = intField(b, "variant_count", int64(a.Variants))
	}
	b = timeField(b, "opens_at", a.OpensAt)
	b = timeField(b, "closes_at", a.ClosesAt)
	return strconv.AppendUint(fieldName(b, "as_of_index"), a.Index, 10)
}

// fieldName starts with a comma, so it cannot write the first field of an object.
func fieldName(b []byte, name string) []byte {
	return append(append(append(b, ',', '"'), name...), '"', ':')
}

func stringField(b []byte, name, value string) []byte { return appendString(fieldName(b, name), value) }

// constField appends a string that needs no escaping.
func constField(b []byte, name, value string) []byte {
	return append(append(append(fieldName(b, name), '"'), value...), '"')
}

func intField(b []byte, name string, n int64) []byte {
	return strconv.AppendInt(fieldName(b, name), n, 10)
}

func boolField(b []byte, name string, value bool) []byte {
	return strconv.AppendBool(fieldName(b, name), value)
}

// timeField omits the field if t is not set.
func timeField(b []byte, name string, t stock.Time) []byte {
	if t == 0 {
		return b
	}
	return appendTime(fieldName(b, name), t)
}

func nullableTimeField(b []byte, name string, t stock.Time) []byte {
	if t == 0 {
		return append(fieldName(b, name), "null"...)
	}
	return timeField(b, name, t)
}

// appendTime appends a quoted UTC time with three decimals. An order has three, and formatting them
// with package time would be half the cost of its JSON (BenchmarkAppendTime).
func appendTime(b []byte, t stock.Time) []byte {
	std := t.Std()
	year, month, day := std.Date()
	hour, minute, second := std.Clock()
	ms := std.Nanosecond() / int(time.Millisecond)
	start := len(b)
	b = append(b, `"YYYY-MM-DDThh:mm:ss.mmmZ"`...)
	text := b[start:]
	putTwoDigits := func(at, n int) {
		text[at] = '0' + byte(n)/10
		text[at+1] = '0' + byte(n)%10
	}
	putTwoDigits(1, year/100)
	putTwoDigits(3, year%100)
	putTwoDigits(6, int(month))
	putTwoDigits(9, day)
	putTwoDigits(12, hour)
	putTwoDigits(15, minute)
	putTwoDigits(18, second)
	putTwoDigits(21, ms/10)
	text[23] = '0' + byte(ms%10)
	return b
}

// appendString appends a JSON string with minimal escaping. Invalid UTF-8 becomes U+FFFD.
func appendString(b []byte, s string) []byte {
	plain := 0
	for plain < len(s) && s[plain] >= ' ' && s[plain] < utf8.RuneSelf && s[plain] != '"' && s[plain] != '\\' {
		plain++
	}
	b = append(append(b, '"'), s[:plain]...)
	for _, r := range s[plain:] {
		b = appendRune(b, r)
	}
	return append(b, '"')
}

func appendRune(b []byte, r rune) []byte {
	const hexDigits = "0123456789abcdef"
	switch {
	case r == '"' || r == '\\':
		return append(b, '\\', byte(r))
	case r < ' ':
		return append(b, '\\', 'u', '0', '0', hexDigits[r>>4], hexDigits[r&0xF])
	}
	return utf8.AppendRune(b, r)
}

// truncate cuts s to at most n bytes after JSON escaping, and marks a cut with "...".
func truncate(s string, n int) string {
	var buf [len(`\u0000`)]byte
	for i, r := range s {
		n -= len(appendRune(buf[:0], r))
		if n < 0 {
			return s[:i] + "..."
		}
	}
	return s
}

func appendArray[T any](b []byte, items []T, appendItem func([]byte, *T) []byte) []byte {
	b = append(b, '[')
	for i := range items {
		if i > 0 {
			b = append(b, ',')
		}
		b = appendItem(b, &items[i])
	}
	return append(b, ']')
}

// appendValue encodes v with encoding/json. It panics if v has no JSON encoding.
func appendValue(b []byte, v any) []byte {
	buf := bytes.NewBuffer(b)
	encoder := json.NewEncoder(buf)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(v); err != nil {
		panic(err)
	}
	return bytes.TrimSuffix(buf.Bytes(), []byte("\n"))
}
