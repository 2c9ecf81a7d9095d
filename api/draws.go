// This file serves the draw of a ranked SKU, and creates its seed. The seed is secret until the
// draw: it goes into the command that creates the SKU, and returns only in stock.Draw and in the
// event sku.drawn.

package api

import (
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"net/http"

	"holdfast/api/access"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// defaultDrawPageSize is above defaultPageSize, because a draw is read whole.
const defaultDrawPageSize = 1000

func drawRoutes() []*route {
	return []*route{
		newRoute(query, "GET /v1/skus/{sku}/draw", withSKU((*request).getDraw)).
			allow(access.RoleRead).withQuery("limit", "cursor").forShadow(shadowOpen),
		newRoute(command, "POST /v1/skus/{sku}/draw", withSKU((*request).submitDraw)).withQuery("if_id").forShadow(shadowOpen),
	}
}

// seedFor returns the seed of a new SKU, which is zero unless the SKU is ranked.
func seedFor(a stock.Allocation) (seed stock.Hash) {
	if a != stock.AllocationFirstCome {
		_, _ = rand.Read(seed[:]) // never fails
	}
	return seed
}

// drawNumber is the listCursor.Number of a draw. It keeps a cursor from skipping the first entries
// of another draw, such as that of a deleted SKU's successor.
func drawNumber(d *stock.Draw) uint32 { return binary.BigEndian.Uint32(d.Commitment[:]) }

func (req *request) getDraw(sku string) *problem {
	from, limit, p := req.parseListQuery(defaultDrawPageSize, stock.MaxDrawPage)
	if p != nil {
		return p
	}
	q := &ledger.GetDraw{SKU: sku, Limit: limit}
	if from != nil {
		if from.Shard != drawCursor {
			return foreignCursor()
		}
		q.After = uint64(from.From)
	}
	if !req.reserve(int64(ledger.MaxPageBytes(q))) {
		return req.outOfMemory()
	}
	ctx, cancel := req.context()
	defer cancel()
	var out stock.Outcome
	busy := req.inTurn(ctx, func() {
		out = req.scope.core.Do(ctx, q)
		if out.Draw != nil {
			req.out = appendDrawEntries(beginDraw(req.out, out.Draw), out.Draw)
		}
	})
	if busy != nil {
		return busy
	}
	if p := drawProblem(&out); p != nil {
		return p
	}
	if from != nil && from.Number != drawNumber(out.Draw) {
		return foreignCursor()
	}
	var next *listCursor
	if out.Draw.Next != 0 {
		next = &listCursor{drawCursor, drawNumber(out.Draw), uint32(out.Draw.Next)}
	}
	return req.writeList(req.out, next)
}

func (req *request) submitDraw(sku string) *problem {
	c := &ledger.SubmitDraw{Meta: req.commandMeta(), SKU: sku, IfID: req.ifID}
	value := field{name: "public_value", dst: &c.PublicValue, min: 1, max: stock.MaxPublicValueBytes, required: true}
	if p := req.decode(requiredBody, value); p != nil {
		return p
	}
	if p := req.auditIntent(sku); p != nil {
		return p
	}
	out := req.do(c)
	if p := drawProblem(&out); p != nil {
		return p
	}
	return req.writeJSON(http.StatusOK, append(beginDraw(req.out, out.Draw), '}'))
}

// drawProblem is outcomeProblem with the ledger's explanation of invalid_state.
func drawProblem(out *stock.Outcome) *problem {
	p := outcomeProblem(out, out.Draw != nil)
	if p != nil && p.code == stock.InvalidState {
		p.explanation = p.details().Reason
	}
	return p
}

// beginDraw leaves the object open for the entries.
func beginDraw(b []byte, d *stock.Draw) []byte {
	b = appendString(append(b, `{"state":`...), d.State.String())
	b = hashField(b, "commitment", d.Commitment)
	b = nullableTimeField(b, "draw_at", d.DrawAt)
	b = stringField(b, "public_source", d.PublicSource)
	if d.State != stock.DrawEntering {
		b = hashField(b, "digest", d.Digest)
	}
	if d.State == stock.DrawDrawn {
		b = hashField(b, "seed", d.Seed)
		b = stringField(b, "public_value", d.PublicValue)
	}
	return b
}

func appendDrawEntries(b []byte, d *stock.Draw) []byte {
	if d.State == stock.DrawEntering {
		return b
	}
	return appendArray(fieldName(b, "entries"), d.Entries, func(b []byte, e *stock.DrawEntry) []byte {
		b = append(e.ID.Append(append(b, `{"id":"`...)), '"')
		b = intField(b, "qty", e.Qty)
		b = intField(b, "score", int64(e.Score))
		b = stringField(b, "wave", e.Wave)
		b = stringField(b, "variant", e.Variant)
		return append(constField(b, "result", e.Result.String()), '}')
	})
}

func hashField(b []byte, name string, h stock.Hash) []byte {
	return append(hex.AppendEncode(append(fieldName(b, name), '"'), h[:]), '"')
}
