package api

import (
	"bytes"
	"strconv"

	"holdfast/stock"
)

// eventBuffer collects the events of one page of the change feed as JSON.
type eventBuffer struct {
	query  *feedQuery
	json   []byte // each event is followed by a comma
	ends   []int  // of each event in json, including the comma
	oldest stock.Time
	// latest has the position of the last event with the counters of each SKU and variant. It is
	// nil unless the query has latest.
	latest map[counterOwner]int
}

// counterOwner is a SKU, or one of its variants.
type counterOwner struct {
	shard, number uint32
	variant       string
}

func newEventBuffer(q *feedQuery) *eventBuffer {
	buf := &eventBuffer{query: q}
	if q.latest {
		buf.latest = make(map[counterOwner]int)
	}
	return buf
}

// add is a feedreader.Visitor. It rejects an event that does not fit into the page.
func (buf *eventBuffer) add(shard uint32, e *stock.Event) bool {
	b := append(appendEvent(buf.json, shard, e), ',')
	if len(b) > maxFeedEventsBytes {
		return false
	}
	if len(buf.ends) == 0 || e.Time < buf.oldest {
		buf.oldest = e.Time
	}
	if buf.latest != nil {
		buf.noteLatest(shard, e)
	}
	buf.json = b
	buf.ends = append(buf.ends, len(b))
	return true
}

// noteLatest skips the counters that a display must not show: those of a deleted SKU, which would
// overwrite those of its successor, and those of another SKU than the filter's.
func (buf *eventBuffer) noteLatest(shard uint32, e *stock.Event) {
	other := buf.query.SKU != "" && e.SKU != buf.query.SKU
	if e.SKUDeleted || other {
		return
	}
	buf.latest[counterOwner{shard, e.Number, ""}] = len(buf.ends)
	for _, v := range e.Variants {
		buf.latest[counterOwner{shard, e.Number, v.Name}] = len(buf.ends)
	}
}

// appendTo appends the array of all events, or of the latest ones.
func (buf *eventBuffer) appendTo(b []byte) []byte {
	isLatest := make(map[int]bool, len(buf.latest))
	for _, i := range buf.latest {
		isLatest[i] = true
	}
	b = append(b, '[')
	start := 0
	for i, end := range buf.ends {
		if buf.latest == nil || isLatest[i] {
			b = append(b, buf.json[start:end]...)
		}
		start = end
	}
	return append(bytes.TrimSuffix(b, []byte(",")), ']')
}

func appendEvent(b []byte, shard uint32, e *stock.Event) []byte {
	b = append(e.Issuer.Append(append(b, `{"id":"`...)), '-')
	for _, n := range [...]uint64{uint64(shard), e.Index, uint64(e.Number), uint64(e.Seq)} {
		b = append(strconv.AppendUint(b, n, 10), '-')
	}
	b[len(b)-1] = '"'
	b = constField(b, "type", e.Type.String())
	b = appendTime(fieldName(b, "timestamp"), e.Time)
	const indexBits = 48 // as in the column version of package storage
	b = strconv.AppendUint(fieldName(b, "version"), uint64(e.Epoch)<<indexBits|e.Index, 10)
	b = stringField(b, "sku", e.SKU)
	if e.SKUDeleted {
		b = boolField(b, "sku_deleted", true)
	}
	b = strconv.AppendInt(append(b, `,"stock":{"stock":`...), e.Stock, 10)
	b = intField(intField(intField(b, "available", e.Available), "held", e.Held), "sold", e.Sold)
	b = append(b, `},"data":`...)
	start := len(b)
	for _, f := range e.Type.Info().Data {
		b = appendEventField(b, f, e)
	}
	if len(b) == start {
		return append(b, "{}}"...)
	}
	b[start] = '{' // replaces the comma before the first field
	return append(b, "}}"...)
}

// appendEventField appends one member of an event's data. It omits optional members that are empty.
func appendEventField(b []byte, f stock.EventField, e *stock.Event) []byte {
	name := string(f)
	switch f {
	case stock.FieldOrder:
		return constField(b, name, e.Order.String())
	case stock.FieldUser:
		return optionalStringField(b, name, e.User)
	case stock.FieldClientRef:
		return optionalStringField(b, name, e.ClientRef)
	case stock.FieldQty:
		return intField(b, name, e.Qty)
	case stock.FieldAmount:
		return amountField(b, name, e.Amount)
	case stock.FieldRefundAmount:
		return amountField(b, name, e.RefundAmount)
	case stock.FieldTotal:
		return amountField(b, name, e.Total)
	case stock.FieldPaidAmount:
		return amountField(b, name, e.PaidAmount)
	case stock.FieldExpiresAt:
		return timeField(b, name, e.ExpiresAt)
	case stock.FieldPaymentID:
		return optionalStringField(b, name, e.PaymentID)
	case stock.FieldLate:
		return boolField(b, name, e.Late)
	case stock.FieldRestocked:
		return intField(b, name, e.Restocked)
	case stock.FieldReason:
		return optionalStringField(b, name, e.Reason)
	case stock.FieldOwner:
		return optionalStringField(b, name, e.Owner)
	case stock.FieldDelta:
		return intField(b, name, e.Delta)
	case stock.FieldShortfall:
		return intField(b, name, e.Shortfall)
	case stock.FieldChanged:
		return appendValue(fieldName(b, name), append([]string{}, e.Changed...))
	case stock.FieldRevision:
		return intField(b, name, e.Revision)
	case stock.FieldLines:
		return eventLinesField(b, name, e.Lines)
	case stock.FieldVariant:
		return optionalStringField(b, name, e.Variant)
	case stock.FieldVariants:
		return eventVariantsField(b, name, e.Variants)
	case stock.FieldScore:
		return intField(b, name, int64(e.Score))
	case stock.FieldWave:
		return optionalStringField(b, name, e.Wave)
	case stock.FieldIncentive:
		if e.Wave == "" {
			return b
		}
		return intField(b, name, e.Incentive)
	case stock.FieldSeed:
		return hashField(b, name, e.Seed)
	case stock.FieldDigest:
		return hashField(b, name, e.Digest)
	case stock.FieldPublicValue:
		return stringField(b, name, e.PublicValue)
	case stock.FieldSettings:
		return appendSettings(b, e.Spec)
	}
	panic("api: unsupported event field " + name)
}

func eventLinesField(b []byte, name string, lines []stock.EventLine) []byte {
	b = append(fieldName(b, name), '[')
	for _, line := range lines {
		b = appendString(append(b, `{"sku":`...), line.SKU)
		b = variantAndRef(b, line.Variant, line.Ref)
		b = intField(constField(b, "kind", line.Kind.String()), "qty", line.Qty)
		b = amountField(priceFields(b, line.UnitPrice, line.Discounts), "amount", line.Amount)
		b = append(amountField(b, "refund_amount", line.RefundAmount), "},"...)
	}
	return append(bytes.TrimSuffix(b, []byte(",")), ']')
}

func eventVariantsField(b []byte, name string, variants []stock.EventVariant) []byte {
	if len(variants) == 0 {
		return b
	}
	b = append(fieldName(b, name), '[')
	for _, v := range variants {
		b = optionalStringField(appendString(append(b, `{"variant":`...), v.Name), "group", v.Group)
		b = intField(intField(b, "stock", v.Stock), "available", v.Available)
		b = intField(intField(b, "held", v.Held), "sold", v.Sold)
		if v.Shortfall != 0 {
			b = intField(b, "shortfall", v.Shortfall)
		}
		b = append(b, "},"...)
	}
	return append(bytes.TrimSuffix(b, []byte(",")), ']')
}

func optionalStringField(b []byte, name, value string) []byte {
	if value == "" {
		return b
	}
	return stringField(b, name, value)
}
