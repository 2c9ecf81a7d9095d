package api

import (
	"bytes"
	"strconv"

	"holdfast/stock"
)

// eventBuffer collects the events of one page of the change feed as JSON.
type eventBuffer struct {
	json   []byte // each event is followed by a comma
	ends   []int  // of each event in json, including the comma
	skus   []eventSKU
	oldest stock.Time
}

type eventSKU struct {
	shard, number uint32
	deleted       bool // before the event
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
	buf.json = b
	buf.ends = append(buf.ends, len(b))
	buf.skus = append(buf.skus, eventSKU{shard, e.Number, e.SKUDeleted})
	return true
}

// appendTo appends the array of all events, or of the latest event of each SKU. The latest event
// of a deleted SKU is its deletion, because later balances would overwrite those of its successor.
func (buf *eventBuffer) appendTo(b []byte, latest bool) []byte {
	last := make(map[eventSKU]int)
	if latest {
		for i, sku := range buf.skus {
			last[sku] = i
		}
	}
	b = append(b, '[')
	start := 0
	for i, end := range buf.ends {
		if !latest || (last[buf.skus[i]] == i && !buf.skus[i].deleted) {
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
	case stock.FieldCartID:
		return optionalStringField(b, name, e.Link.CartID())
	case stock.FieldCartRows:
		return intField(b, name, int64(e.Link.Rows))
	case stock.FieldRevision:
		return intField(b, name, e.Link.Revision)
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

func optionalStringField(b []byte, name, value string) []byte {
	if value == "" {
		return b
	}
	return stringField(b, name, value)
}
