// This file writes the JSON of commands, for both their own route and a batch. Each caller encodes
// its command itself, so a group shares no memory with callers that have left. order.go has the
// fields of an order. TestEncodersMatchTheTags compares the results with encoding/json.
//
// Every field starts with a comma.

package client

import (
	"encoding/json"
	"strconv"
	"time"
)

// encodedBody is a request body that is sent as it is.
type encodedBody []byte

// closeObject turns the fields in b[start:] into an object.
func closeObject(b []byte, start int) []byte {
	if len(b) == start {
		return append(b, "{}"...)
	}
	b[start] = '{'
	return append(b, '}')
}

func appendString(b []byte, s string) []byte {
	for i := range len(s) {
		if c := s[i]; c < ' ' || c > '~' || c == '"' || c == '\\' {
			quoted, _ := json.Marshal(s) // A string cannot fail.
			return append(b, quoted...)
		}
	}
	b = append(b, '"')
	b = append(b, s...)
	return append(b, '"')
}

// appendComma separates the element i of an array from its predecessor.
func appendComma(b []byte, i int) []byte {
	if i == 0 {
		return b
	}
	return append(b, ',')
}

func fieldName(b []byte, name string) []byte {
	b = append(b, `,"`...)
	b = append(b, name...)
	return append(b, `":`...)
}

func requiredField(b []byte, name, value string) []byte {
	return appendString(fieldName(b, name), value)
}

// textField omits a zero value, like the functions below.
func textField(b []byte, name, value string) []byte {
	if value == "" {
		return b
	}
	return requiredField(b, name, value)
}

func intField(b []byte, name string, value int64) []byte {
	if value == 0 {
		return b
	}
	return amountField(b, name, &value)
}

func amountField(b []byte, name string, value *int64) []byte {
	if value == nil {
		return b
	}
	return strconv.AppendInt(fieldName(b, name), *value, 10)
}

func flagField(b []byte, name string, value bool) []byte {
	if !value {
		return b
	}
	return append(fieldName(b, name), "true"...)
}

func listField(b []byte, name string, values []string) []byte {
	if len(values) == 0 {
		return b
	}
	b = append(fieldName(b, name), '[')
	for i, value := range values {
		b = appendString(appendComma(b, i), value)
	}
	return append(b, ']')
}

// anyOfField keeps an empty list, so that the server rejects it.
func anyOfField(b []byte, names []string) []byte {
	if names != nil && len(names) == 0 {
		return append(b, `,"any_of":[]`...)
	}
	return listField(b, "any_of", names)
}

func linesField(b []byte, lines []NewLine) []byte {
	if lines == nil {
		return b
	}
	b = append(b, `,"lines":[`...)
	for i := range lines {
		b = appendComma(b, i)
		b = closeObject(lines[i].appendFields(b), len(b))
	}
	return append(b, ']')
}

func (c *Charge) appendFields(b []byte) []byte {
	b = requiredField(b, "payment_id", c.PaymentID)
	b = amountField(b, "amount", c.Amount)
	return intField(b, "revision", c.Revision)
}

func (p *OrderPatch) appendFields(b []byte) []byte {
	b = intField(b, "revision", p.Revision)
	b = linesField(b, p.Lines)
	b = intField(b, "qty", p.Qty)
	b = textField(b, "variant", p.Variant)
	b = amountField(b, "amount", p.Amount)
	b = listField(b, "codes", p.Codes)
	b = listField(b, "exclude", p.Exclude)
	b = amountField(b, "expected_total", p.ExpectedTotal)
	if !p.ExpiresAt.IsZero() {
		expires := p.ExpiresAt.Truncate(time.Millisecond) // The API rejects more decimals.
		b = textField(b, "expires_at", expires.Format(time.RFC3339Nano))
	}
	return textField(b, "reason", p.Reason)
}

func (u *ReturnUnits) appendFields(b []byte) []byte {
	b = intField(b, "qty", u.Qty)
	b = textField(b, "reason", u.Reason)
	if u.Ref != nil {
		b = requiredField(b, "ref", *u.Ref)
	}
	b = strconv.AppendBool(fieldName(b, "restock"), !u.Discard)
	b = textField(b, "sku", u.SKU)
	return textField(b, "variant", u.Variant)
}

// encodeBatch returns the body of PlaceBatch.
func encodeBatch(items []BatchItem) []byte {
	b := append(make([]byte, 0, typicalItemBytes*len(items)), `{"orders":[`...)
	for i := range items {
		b = appendComma(b, i)
		start := len(b)
		b = requiredField(b, "key", items[i].Key)
		b = closeObject(items[i].appendFields(b), start)
	}
	return append(b, "]}"...)
}
