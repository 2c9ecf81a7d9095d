// This file serves the refunds that are due, and the availability of many SKUs. search.go has the
// list of orders. listCursor is also the cursor of a draw, and of a SKU's variants and orders.

package api

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"math"
	"net/http"
	"sync"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

const (
	// maxAvailabilityBatch is more than the products on one page of a shop.
	maxAvailabilityBatch = 200
	// maxRemoteLookups keeps one batch from using up the node's calls to a peer.
	maxRemoteLookups = 8
)

func listingRoutes() []*route {
	return []*route{
		newRoute(query, "GET /v1/orders", (*request).listOrders).withQuery(orderQuery...).forShadow(shadowOpen),
		newRoute(query, "GET /v1/refunds", (*request).listRefunds).withQuery("order", "limit", "cursor").forShadow(shadowOpen),
		newRoute(query, "POST /v1/availability:batch", (*request).getAvailabilities).forShadow(shadowOpen),
	}
}

// listCursor is where a page starts. It grants nothing, because each page checks the owner of each
// record. So a forged cursor can only skip records.
type listCursor struct {
	// Shard is a position in Core.Shards. In other lists it is one of the constants below.
	Shard uint16
	// Number is the number of a SKU. From is an order's counter, or the position of a record.
	Number, From uint32
}

const (
	ordersCursor   = math.MaxUint16
	drawCursor     = math.MaxUint16 - 1
	variantsCursor = math.MaxUint16 - 2
)

func (c listCursor) String() string {
	b, _ := binary.Append(nil, binary.BigEndian, c) // fails only for a type without a fixed size
	return base64.RawURLEncoding.EncodeToString(b)
}

// parseListQuery returns a nil cursor for the first page.
func (req *request) parseListQuery(defaultLimit int, maxLimit uint64) (from *listCursor, limit int, p *problem) {
	limit, p = pageSize(req.query, defaultLimit, maxLimit)
	text := req.query.Get("cursor")
	if text == "" || p != nil {
		return nil, limit, p
	}
	from = new(listCursor)
	b, err := base64.RawURLEncoding.DecodeString(text)
	if err == nil {
		_, err = binary.Decode(b, binary.BigEndian, from)
	}
	if err != nil || from.String() != text {
		return nil, 0, foreignCursor()
	}
	return from, limit, nil
}

func foreignCursor() *problem { return invalid("cursor", "must be the next_cursor of a previous page") }

// writeList closes the object in b, with a cursor unless next is nil.
func (req *request) writeList(b []byte, next *listCursor) *problem {
	if next != nil {
		b = constField(b, "next_cursor", next.String())
	}
	return req.writePage(append(b, '}'))
}

func (req *request) reader() ledger.Reader {
	return ledger.Reader{Caller: req.caller.Name, Admin: req.reachesAllOrders()}
}

// listRefunds returns one page, sorted by shard, SKU number and position. It takes two round trips
// for any number of shards: the first finds the SKUs with refunds, and the second reads them.
func (req *request) listRefunds() *problem {
	from, limit, p := req.parseListQuery(defaultPageSize, maxPageSize)
	if p != nil {
		return p
	}
	from = cmp.Or(from, &listCursor{})
	shards := req.scope.core.Shards()
	if int(from.Shard) >= len(shards) {
		return foreignCursor()
	}
	if !req.reserve(stock.MaxExamined * stock.MaxRefundBytes) {
		return req.outOfMemory()
	}
	ctx, cancel := req.context()
	defer cancel()
	plan := refundsPlan{reader: req.reader(), limit: limit}
	if req.query.Has("order") {
		p = plan.addOrder(req.scope, req.query.Get("order"), *from)
	} else {
		p = plan.find(ctx, req.scope.core, shards, *from)
	}
	if p != nil {
		return p
	}
	refunds, next, p := plan.read(ctx, req.scope.core)
	if p != nil {
		return p
	}
	return req.writeList(appendArray(append(req.out, `{"refunds":`...), refunds, appendDueRefund), next)
}

// refundsPlan divides the records that one page may examine among SKUs.
type refundsPlan struct {
	reader   ledger.Reader
	limit    int
	examined int
	// queries and starts are parallel.
	queries []ledger.Request
	starts  []listCursor
	// rest is the first SKU that has no query, or nil.
	rest *listCursor
}

// find plans the queries for the SKUs at and after from.
func (r *refundsPlan) find(ctx context.Context, core Core, shards []stock.Partition, from listCursor) *problem {
	finds := []ledger.Request{&ledger.FindRefunds{Caller: r.reader.Caller, Partition: shards[from.Shard], From: from.Number}}
	for _, partition := range shards[from.Shard+1:] {
		finds = append(finds, &ledger.FindRefunds{Caller: r.reader.Caller, Partition: partition})
	}
	for i, out := range core.DoAll(ctx, finds) {
		if p := outcomeProblem(&out, out.Page != nil); p != nil {
			return p
		}
		shard := from.Shard + uint16(i)
		for _, k := range out.Page.SKUs {
			start := listCursor{Shard: shard, Number: k.Number}
			if i == 0 && k.Number == from.Number {
				start = from
			}
			if len(r.queries) == stock.MaxRefundSKUs || r.examined == stock.MaxExamined {
				r.rest = &start
				return nil
			}
			r.add(k, start)
		}
		if out.Page.Next != 0 {
			r.rest = &listCursor{Shard: shard, Number: uint32(out.Page.Next)}
			return nil
		}
	}
	return nil
}

func (r *refundsPlan) add(k stock.RefundSKU, start listCursor) {
	from := uint64(start.From)
	if from >= k.Records {
		return
	}
	examine := int(min(k.Records-from, uint64(stock.MaxExamined-r.examined)))
	r.examined += examine
	r.starts = append(r.starts, start)
	r.queries = append(r.queries, &ledger.ListRefunds{
		Reader: r.reader, Ledger: stock.OrderID{Partition: k.Partition, SKU: k.Number},
		Limit: r.limit, From: from, Examine: examine,
	})
}

// addOrder plans the only query for the refunds of one order.
func (r *refundsPlan) addOrder(sc *scope, text string, start listCursor) *problem {
	id, ok := sc.orderID(text)
	if !ok {
		return invalid("order", "is not an order ID")
	}
	r.starts = append(r.starts, start)
	r.queries = append(r.queries, &ledger.ListRefunds{
		Reader: r.reader, Ledger: id, Limit: r.limit, From: uint64(start.From), Examine: stock.MaxExamined,
	})
	return nil
}

type dueRefund struct {
	sku string
	stock.Refund
}

// read runs the queries. The page ends with the first SKU that has further records.
func (r *refundsPlan) read(ctx context.Context, core Core) (refunds []dueRefund, next *listCursor, p *problem) {
	if len(r.queries) == 0 {
		return nil, r.rest, nil
	}
	for i, out := range core.DoAll(ctx, r.queries) {
		if out.Code == stock.OrderNotFound {
			continue // The SKU was deleted, and has left memory since find.
		}
		if p := outcomeProblem(&out, out.Page != nil); p != nil {
			return nil, nil, p
		}
		at := r.starts[i]
		for _, f := range out.Page.Refunds {
			if f.RefundedAt != 0 {
				continue
			}
			if len(refunds) == r.limit {
				at.From = uint32(f.Position)
				return refunds, &at, nil
			}
			refunds = append(refunds, dueRefund{out.Page.SKU, f.Refund})
		}
		if out.Page.Next != 0 {
			at.From = uint32(out.Page.Next)
			return refunds, &at, nil
		}
	}
	return refunds, r.rest, nil
}

func appendDueRefund(b []byte, f *dueRefund) []byte {
	b = appendString(append(b, `{"order_id":`...), f.Order.String())
	b = stringField(b, "sku", f.sku)
	b = stringField(b, "payment_id", f.PaymentID)
	b = amountField(b, "amount", f.Amount)
	b = constField(b, "reason", f.Reason.String())
	return append(timeField(b, "due_at", f.DueAt), '}')
}

// availabilityResult is one item of a batch. Availability is valid if problem is nil.
type availabilityResult struct {
	stock.Availability
	problem *problem
}

// getAvailabilities answers each name like getAvailability. An invalid name fails only its item.
func (req *request) getAvailabilities() *problem {
	// JSON escapes can make 200 names larger than MaxBodyBytes.
	if p := req.readBody(req.server.cfg.MaxBatchBytes, requiredBody); p != nil {
		return p
	}
	names, p := decodeNames(req.in)
	if p != nil {
		return p
	}
	if !req.reserve(int64(len(names)) * maxProblemBytes) {
		return req.outOfMemory()
	}
	req.items = len(names)
	ctx, cancel := req.context()
	defer cancel()
	results := lookUpAll(ctx, req.scope.core, names)
	now := stock.TimeOf(req.server.cfg.Now())
	b := appendArray(append(req.out, `{"results":`...), results, func(b []byte, r *availabilityResult) []byte {
		if r.problem != nil {
			return req.appendItemProblem(b, r.problem)
		}
		b = beginAvailability(append(b, `{"status":200,"availability":`...), &r.Availability, now)
		return append(timeField(b, "server_time", now), '}', '}')
	})
	return req.writeJSON(http.StatusOK, append(b, '}'))
}

func decodeNames(body []byte) (names []string, p *problem) {
	s, p := newScanner(body)
	if p != nil {
		return nil, p
	}
	p = s.batch("skus", maxAvailabilityBatch, func(i int) *problem {
		name, p := s.text(fmt.Sprintf("skus[%d]", i))
		names = append(names, name)
		return p
	})
	if p != nil {
		return nil, p
	}
	return names, nil
}

// lookUpAll reads from the local replicas, and queries other nodes for the remaining names.
func lookUpAll(ctx context.Context, core Core, names []string) []availabilityResult {
	results := make([]availabilityResult, len(names))
	slots := make(chan struct{}, maxRemoteLookups)
	var lookups sync.WaitGroup
	for i, name := range names {
		r := &results[i]
		r.problem = invalidIf("sku", stock.CheckSKU(name))
		if r.problem != nil {
			continue
		}
		var local bool
		r.Availability, local = core.Availability(name)
		if local {
			continue
		}
		slots <- struct{}{}
		lookups.Go(func() {
			defer func() { <-slots }()
			var code stock.Code
			r.Availability, code = core.RemoteAvailability(ctx, name)
			if code != stock.OK {
				r.problem = &problem{code: code}
			}
		})
	}
	lookups.Wait()
	return results
}
