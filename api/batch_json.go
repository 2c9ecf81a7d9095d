// This file holds the JSON of a batch of orders, in both directions.

package api

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"sync"

	"holdfast/api/monitor/audit"
	"holdfast/stock"
)

// batchItem is an order, unless call is set. Either kind ends with a rejection or an outcome.
type batchItem struct {
	orderBody
	call *opCall
	out  *stock.Outcome
}

// batchOp is an orderOp that a batch can have.
type batchOp struct {
	*orderOp
	name string
	// itemFields are the fields, followed by op, id and any key.
	itemFields []string
}

var batchOps = []batchOp{
	newBatchOp("pay", payOp), newBatchOp("confirm", confirmOp), newBatchOp("cancel", cancelOp),
	newBatchOp("change", changeOp), newBatchOp("return", returnOp),
}

func newBatchOp(name string, op *orderOp) batchOp {
	fields := slices.Concat(op.fields, []string{"op", "id"})
	if op.hasKey {
		fields = append(fields, "key")
	}
	return batchOp{op, name, fields}
}

// mayHaveOp is a guess that costs far less than decoding. The colon excludes a user named op.
func mayHaveOp(body []byte) bool {
	for {
		_, rest, found := bytes.Cut(body, []byte(`"op"`))
		body = bytes.TrimLeft(rest, " \t\r\n")
		if !found || bytes.HasPrefix(body, []byte(":")) {
			return found
		}
	}
}

func decodeBatch(body []byte, maxItems int) ([]batchItem, *problem) {
	s, p := newScanner(body)
	if p != nil {
		return nil, p
	}
	items := make([]batchItem, 0, min(maxItems, estimateItems(body)))
	p = s.batch("orders", maxItems, func(i int) *problem {
		items = slices.Grow(items, 1)[:i+1] // append would clear the item a second time.
		if p := items[i].scan(&s); p != nil {
			return p.within(fmt.Sprintf("orders[%d]", i))
		}
		return nil
	})
	if p != nil {
		return nil, p
	}
	return items, nil
}

// estimateItems counts the objects, which is fastest, unless some of them may be lines.
func estimateItems(body []byte) int {
	const minItemBytes = len(`{"key":"","sku":"","user":""}`)
	n := bytes.Count(body, []byte("{"))
	if bytes.Count(body, []byte("[")) > 1 {
		n = bytes.Count(body, []byte(`user"`)) + bytes.Count(body, []byte(`op"`))
	}
	return min(n, len(body)/minItemBytes)
}

// scan reads one item. It returns the errors that fail the batch: invalid JSON, and a structural
// error in an item with neither op nor lines.
//
// An order, and an item that starts with op, take one pass. Any other item with op fails as an
// order first, and is then read again.
func (it *batchItem) scan(s *scanner) (p *problem) {
	s.skipSpace()
	start := s.i
	if s.literal(`{"op":`) {
		p = it.scanOp(s, start)
	} else {
		p = it.orderBody.scan(s, batchItemFields)
	}
	if p == nil {
		return nil
	}
	s.i = start
	opAt, hasLines := s.skipItem()
	end := s.i
	if opAt == 0 && !hasLines {
		return p
	}
	*it = batchItem{}
	if opAt != 0 {
		s.i = opAt
		p = it.scanOp(s, start)
	}
	if p != nil && !json.Valid(s.b[start:end]) {
		return malformed(fmt.Sprintf("the item at offset %d is not valid JSON", start))
	}
	it.rejection = p
	s.i = end
	return nil
}

// skipItem moves behind an object without validating it. It returns the offset of the value of op,
// or 0, and whether the object has lines.
func (s *scanner) skipItem() (opAt int, hasLines bool) {
	if !s.token('{') {
		return 0, false
	}
	for depth := 1; depth > 0 && s.i < len(s.b); {
		s.i++
		switch s.b[s.i-1] {
		case '{', '[':
			depth++
		case '}', ']':
			depth--
		case '"':
			text, p := s.restOfString()
			if p != nil {
				return opAt, hasLines
			}
			if depth > 1 || !s.token(':') {
				continue
			}
			hasLines = hasLines || string(text) == "lines"
			if string(text) == "op" {
				opAt = cmp.Or(opAt, s.i)
			}
		}
	}
	return opAt, hasLines
}

// scanOp reads the item at start. The scanner must be at the value of its op.
func (it *batchItem) scanOp(s *scanner, start int) (p *problem) {
	s.op, p = s.textLike("op", s.op)
	at := slices.IndexFunc(batchOps, func(op batchOp) bool { return op.name == s.op })
	if p != nil || at < 0 {
		return invalid("op", "must be pay, confirm, cancel, change or return; a new order has no op")
	}
	op := &batchOps[at]
	c := &opCall{op: op.orderOp, body: op.newBody()}
	s.i = start
	seen, p := s.object(op.itemFields, func(i int) (p *problem) {
		switch name := op.itemFields[i]; name {
		case "op":
			_, p = s.textLike(name, op.name)
		case "id":
			c.id, p = s.text(name)
		case "key":
			c.key, p = s.text(name)
		default:
			p = c.body.scan(s, name)
		}
		return p
	})
	for i := len(op.fields); i < len(op.itemFields) && p == nil; i++ {
		if !seen.has(i) {
			p = fieldProblem(missingField, op.itemFields[i], "")
		}
	}
	if op.hasKey {
		p = cmp.Or(p, checkKey("key", c.key))
	}
	if p := cmp.Or(p, c.body.check(seen)); p != nil {
		return p
	}
	c.text = s.b[start:s.i]
	it.call = c
	return nil
}

// typicalResultBytes is the estimated response size per order, used to preallocate. A line or a
// payment adds up to a third.
const typicalResultBytes = 336

// maxLargeResponseBytes holds the results of 1,024 orders.
const maxLargeResponseBytes = 1024 * typicalResultBytes

// largeResponses holds the buffers that requestPool would drop. A request that takes one is charged
// for all of it as body memory.
var largeResponses = sync.Pool{New: func() any { return new([maxLargeResponseBytes]byte) }}

// writeResults sends one result per item.
func (run *batchRun) writeResults() *problem {
	req := run.req
	req.setServerTiming()
	size := len(run.items)*typicalResultBytes + (run.ops+run.lines)*typicalResultBytes/3
	isLarge := size > maxPooledBytes && size <= maxLargeResponseBytes
	if isLarge && req.reserve(max(0, maxLargeResponseBytes-req.reserved)) {
		large := largeResponses.Get().(*[maxLargeResponseBytes]byte)
		req.out = large[:0]
		defer func() {
			req.out = nil // After a panic, the problem would be written into it.
			largeResponses.Put(large)
		}()
	}
	b := append(slices.Grow(req.out, size), `{"results":[`...)
	var records []audit.Record
	for i := range run.items {
		if i > 0 {
			b = append(b, ',')
		}
		it := &run.items[i]
		var code stock.Code
		b, code = req.appendItem(b, it)
		if it.call != nil && it.call.audited {
			records = append(records, req.itemRecord(audit.Response, it.call, code))
		}
	}
	if len(records) > 0 {
		_ = req.server.cfg.Audit.Write(records...) // See auditResult.
	}
	run.items = nil // A client that reads slowly must keep only the response in memory.
	return req.writeJSON(http.StatusOK, append(b, `]}`...))
}

// appendItem appends the result of an item, and returns its code. It does not store a problem in
// the item, because each refusal would then allocate.
func (req *request) appendItem(b []byte, it *batchItem) ([]byte, stock.Code) {
	p := it.rejection
	switch {
	case p != nil:
	case it.call != nil:
		p = req.opProblem(it.call, it.out)
	default:
		p = req.explainOrder(outcomeProblem(it.out, it.out.Order != nil), &it.orderBody)
	}
	start := len(b)
	if p != nil {
		b = req.appendFailure(b, p)
	} else {
		b = it.appendSuccess(b)
	}
	if len(b)-start > unknownResultBytes && !req.reserveResponse(it, len(b)) {
		p = req.resultTooLarge(p)
		b = req.appendFailure(b[:start], p)
	}
	if p == nil {
		return b, stock.OK
	}
	req.countItemProblem(p)
	return b, p.code
}

func (it *batchItem) appendSuccess(b []byte) []byte {
	c := it.call
	if c == nil {
		b = appendReplay(append(b, `{"status":201`...), it.out)
		return append(appendOrder(fieldName(b, "order"), it.out.Order), '}')
	}
	b = append(b, `{"status":200`...)
	if c.op.hasKey {
		b = appendReplay(b, it.out)
	}
	name := "order"
	if c.op == payOp {
		name = "payment"
	}
	return append(c.appendResult(fieldName(b, name), it.out), '}')
}

// appendReplay is markReplay for an item.
func appendReplay(b []byte, out *stock.Outcome) []byte {
	if out.Replayed {
		b = append(b, `,"replayed":true`...)
	}
	return appendCurrentState(b, out)
}

// appendItemProblem counts and appends the problem of an item, in any kind of batch.
func (req *request) appendItemProblem(b []byte, p *problem) []byte {
	req.countItemProblem(p)
	return req.appendFailure(b, p)
}

func (req *request) appendFailure(b []byte, p *problem) []byte {
	b = strconv.AppendInt(append(b, `{"status":`...), int64(problemTypeOf(p.code).status), 10)
	return append(appendProblem(fieldName(b, "problem"), p, req.id), '}')
}

func (req *request) countItemProblem(p *problem) {
	req.countProblem(p)
	switch problemTypeOf(p.code).status {
	case http.StatusInternalServerError, http.StatusGatewayTimeout:
		req.unknown++
	case http.StatusServiceUnavailable:
		req.failed++
		req.bound = cmp.Or(p.details().Bound, req.bound)
	}
}
