package api

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"holdfast/api/access"
	"holdfast/cluster/meta"
	"holdfast/stock"
	"holdfast/stock/balance"
	"holdfast/stock/ledger"
)

// Page sizes of all lists except the draw and the feed. A page is built in memory, so its size is
// bounded.
const (
	defaultPageSize = 100
	maxPageSize     = stock.MaxPageSize
)

// typicalSKUBytes is the estimated size of a SKU in a page, used to preallocate.
const typicalSKUBytes = 590

func skuRoutes() []*route {
	return []*route{
		newRoute(command, "PUT /v1/skus/{sku}", withSKU((*request).createSKU)).forShadow(shadowOpen),
		newRoute(command, "POST /v1/skus:batch", (*request).upsertSKUs).withQuery("dry_run").forShadow(shadowOpen),
		newRoute(command, "PATCH /v1/skus/{sku}", withSKU((*request).updateSKU)).withQuery("if_id").forShadow(shadowOpen),
		newRoute(command, "DELETE /v1/skus/{sku}", withSKU((*request).deleteSKU)).withQuery("purge", "if_id").forShadow(shadowNeverShed),
		newRoute(query, "GET /v1/skus/{sku}", withSKU((*request).getSKU)).allow(access.RoleView).forShadow(shadowOpen),
		newRoute(query, "GET /v1/skus", rejectedFrom(meta.DegradationReduced, (*request).listSKUs)).
			allow(access.RoleView).withQuery("prefix", "shortfall", "limit", "cursor").forShadow(shadowOpen),
		newRoute(command, "POST /v1/skus/{sku}/variants", withSKU((*request).addVariants)).withQuery("if_id").forShadow(shadowOpen),
		newRoute(query, "GET /v1/skus/{sku}/variants", withSKU((*request).listVariants)).allow(access.RoleView).
			withQuery("limit", "cursor").forShadow(shadowOpen),
		newRoute(command, "POST /v1/skus/{sku}/adjustments", (*request).adjustSKU).withQuery("if_id").forShadow(shadowOpen),
		newRoute(command, "POST /v1/skus/{sku}/counts", withSKU((*request).countSKU)).forShadow(shadowOpen),
		newRoute(query, "GET /v1/skus/{sku}/shortfall", withSKU((*request).getShortfall)).allow(access.RoleRead).
			withQuery("variant").forShadow(shadowOpen),
		newRoute(command, "POST /v1/skus/{sku}/freeze", setFrozen(true)).withQuery("if_id").forShadow(shadowOpen),
		newRoute(command, "POST /v1/skus/{sku}/unfreeze", setFrozen(false)).withQuery("if_id").forShadow(shadowOpen),
	}
}

func (req *request) createSKU(sku string) *problem {
	const absent = -1
	c := &ledger.Create{Meta: req.commandMeta(), Spec: stock.DefaultSpec(sku)}
	c.Spec.Stock = absent
	var variants newVariants
	if p := req.decodeLarge(createFields(c, &variants)...); p != nil {
		return p
	}
	c.Variants = variants.list
	switch {
	case variants.withoutStock != nil && !c.Spec.Codes:
		return variants.withoutStock
	case c.Spec.Codes && c.Spec.Stock == absent:
		c.Spec.Stock = 0
	case c.Variants == nil && c.Spec.Stock == absent:
		p := fieldProblem(missingField, "stock", "")
		p.explanation = "A SKU needs either stock, or variants that each have a stock."
		return p
	case c.Variants != nil && c.Spec.Stock != absent:
		return invalid("stock", stockWithVariants)
	case c.Variants != nil:
		c.Spec.Stock = 0
	}
	if p := invalidIf(c.Spec.Check()); p != nil {
		return p
	}
	c.Seed = seedFor(c.Spec.Allocation)
	if len(req.in) > maxAuditedBytes && c.Variants != nil {
		req.in = append(appendSettings(fmt.Appendf(nil, `{"variants":%d`, len(c.Variants)), &c.Spec), '}')
	}
	return req.doSKU(sku, c)
}

func (req *request) updateSKU(sku string) *problem {
	var patch, expected stock.Patch
	if p := req.decode(requiredBody, append(patchFields(&patch), expectedField(&expected))...); p != nil {
		return p
	}
	if p := invalidIf(patch.Check()); p != nil {
		return p
	}
	return req.doSKU(sku, &ledger.Update{Meta: req.commandMeta(), SKU: sku, Patch: patch, Expected: expected, IfID: req.ifID})
}

func (req *request) adjustSKU() *problem {
	c := &ledger.Adjust{Meta: req.commandMeta(), SKU: req.params[0], IfID: req.ifID}
	if p := cmp.Or(req.readIdempotencyHeaders(&c.Meta), invalidIf("sku", stock.CheckSKU(c.SKU))); p != nil {
		return p
	}
	if p := req.decode(requiredBody,
		field{name: "delta", dst: &c.Delta, min: -stock.MaxStock, max: stock.MaxStock, nonzero: true, required: true},
		field{name: "reason", dst: &c.Reason, max: stock.MaxReasonBytes, required: true},
		nameField("variant", &c.Variant),
	); p != nil {
		return p
	}
	return req.doSKU(c.SKU, c)
}

func setFrozen(frozen bool) handler {
	return withSKU(func(req *request, sku string) *problem {
		recovery, p := req.isRecovery()
		if p := cmp.Or(p, req.decode(optionalBody, reasonField())); p != nil {
			return p
		}
		return req.doSKU(sku, &ledger.Freeze{Meta: req.commandMeta(), SKU: sku, Frozen: frozen, Recovery: recovery, IfID: req.ifID})
	})
}

func (req *request) deleteSKU(sku string) *problem {
	purge, p := boolParam("purge", req.query["purge"])
	var reason string
	why := reasonField()
	why.dst = &reason
	if p := cmp.Or(p, req.decode(optionalBody, why)); p != nil {
		return p
	}
	change := req.in
	if purge { // The audit log does not record the query.
		change = append(optionalStringField([]byte(`{"purge":true`), "reason", reason), '}')
	}
	if p := req.auditSummary(sku, change); p != nil {
		return p
	}
	out, p := req.doDelete(&ledger.Delete{Meta: req.commandMeta(), SKU: sku, Purge: purge, IfID: req.ifID, IfFirst: req.ifID == 0})
	if p != nil {
		return p
	}
	if p := outcomeProblem(&out, out.SKU != nil); p != nil {
		return p
	}
	b := appendString(append(req.out, `{"sku":`...), sku)
	b = constField(b, "id", out.SKU.ID().String())
	b = timeField(b, "deleted_at", out.SKU.DeletedAt)
	return req.writeJSON(http.StatusOK, append(b, '}'))
}

func (req *request) getSKU(sku string) *problem { return req.doSKU(sku, &ledger.GetSKU{SKU: sku}) }

// doSKU audits req.in, executes r and responds with the SKU.
func (req *request) doSKU(sku string, r ledger.Request) *problem {
	if p := req.auditIntent(sku); p != nil {
		return p
	}
	out := req.do(r)
	if p := outcomeProblem(&out, out.SKU != nil); p != nil {
		return p
	}
	status := http.StatusOK
	traits := ledger.TraitsOf(r)
	if r.Kind() == ledger.KindCreate && !out.Replayed {
		status = http.StatusCreated
	}
	if traits.Replays {
		req.markReplay(&out)
	}
	b := req.beginSKU(req.out, out.SKU)
	if out.Variant != nil {
		b = appendVariant(fieldName(b, "variant"), out.Variant)
	}
	return req.writeJSON(status, append(b, '}'))
}

// listSKUs returns one page. The cursor is the last SKU name, encoded to keep it opaque.
func (req *request) listSKUs() *problem {
	q, p := parsePageQuery(req.query)
	if p != nil {
		return p
	}
	ctx, cancel := req.context()
	defer cancel()
	skus, more, err := req.scope.core.SKUs(ctx, max(q.after, lastBefore(q.prefix)), q.limit, q.filter)
	if err != nil {
		return req.listingProblem(ctx, err)
	}
	// The names with a prefix are adjacent, so the first other name ends the listing.
	if end := slices.IndexFunc(skus, func(s stock.SKU) bool { return !strings.HasPrefix(s.SKU, q.prefix) }); end >= 0 {
		skus = skus[:end]
		more = false
	}
	b := appendArray(append(slices.Grow(req.out, len(skus)*typicalSKUBytes), `{"skus":`...), skus, req.appendSKU)
	return req.writePage(append(appendNextCursor(b, skus, more), '}'))
}

func appendNextCursor(b []byte, page []stock.SKU, more bool) []byte {
	if !more || len(page) == 0 {
		return b
	}
	return stringField(b, "next_cursor", base64.RawURLEncoding.EncodeToString([]byte(page[len(page)-1].SKU)))
}

// listingProblem converts an error of Core.SKUs.
func (req *request) listingProblem(ctx context.Context, err error) *problem {
	switch {
	case ctx.Err() != nil:
		return &problem{code: stock.DeadlineExceeded}
	case errors.Is(err, stock.ErrNotExecuted):
		return &problem{code: stock.NoLeader, detail: clusterProblem(err).detail}
	}
	req.log(slog.LevelError, "cannot list SKUs", slog.Any("error", err))
	return &problem{code: stock.Internal}
}

// lastBefore returns a string that is below prefix, but not below any name that is below prefix.
// It relies on names being UTF-8, which never has the byte 0xFF.
func lastBefore(prefix string) string {
	if prefix == "" {
		return ""
	}
	b := []byte(prefix)
	b[len(b)-1]--
	if len(b) < stock.MaxNameBytes {
		b = append(b, 0xFF)
	}
	return string(b)
}

// pageQuery selects up to limit names that start with prefix and are above after.
type pageQuery struct {
	prefix, after string
	limit         int
	filter        stock.SKUFilter
}

func parsePageQuery(params url.Values) (q pageQuery, p *problem) {
	q.prefix = params.Get("prefix")
	if len(q.prefix) > stock.MaxNameBytes {
		return q, invalid("prefix", fmt.Sprintf("must have at most %d bytes", stock.MaxNameBytes))
	}
	q.filter.Shortfall, p = boolParam("shortfall", params["shortfall"])
	if p != nil {
		return q, p
	}
	q.limit, p = pageSize(params, defaultPageSize, maxPageSize)
	if cursor := params.Get("cursor"); cursor != "" && p == nil {
		name, err := base64.RawURLEncoding.DecodeString(cursor)
		q.after = string(name)
		if err != nil || stock.CheckSKU(q.after) != "" {
			p = foreignCursor()
		}
	}
	return q, p
}

func pageSize(params url.Values, defaultLimit int, maxLimit uint64) (int, *problem) {
	if !params.Has("limit") {
		return defaultLimit, nil
	}
	return intParam("limit", params["limit"], maxLimit)
}

// countFields binds the members of a count. A default for sold_seen or counted_at would claim
// that the sender has booked sales that it has not seen.
func countFields(c *balance.Count) []field {
	return []field{
		{name: "on_hand", dst: &c.OnHand, max: stock.MaxStock, required: true},
		{name: "sold_seen", dst: &c.SoldSeen, max: stock.MaxStock, required: true},
		{name: "returned_seen", dst: &c.ReturnedSeen, max: stock.MaxStock},
		{name: "counted_at", dst: &c.At, nonzero: true, required: true},
	}
}

func (req *request) countSKU(sku string) *problem {
	var count balance.Count
	var variant string
	if p := req.decode(requiredBody, append(countFields(&count), nameField("variant", &variant))...); p != nil {
		return p
	}
	c := &ledger.Upsert{Meta: req.commandMeta(), SKU: sku}
	if variant == "" {
		c.Count = &count
	} else {
		c.Variants = []ledger.UpsertVariant{{Name: variant, Count: &count}}
	}
	return req.doSKU(sku, c)
}

func (req *request) getShortfall(sku string) *problem {
	q := &ledger.GetShortfall{SKU: sku, Variant: req.query.Get("variant")}
	if reason := stock.CheckSKU(q.Variant); reason != "" && req.query.Has("variant") {
		return invalid("variant", reason)
	}
	if !req.reserve(int64(ledger.MaxPageBytes(q))) {
		return req.outOfMemory()
	}
	out := req.do(q)
	if p := outcomeProblem(&out, out.SKU != nil && out.Page != nil); p != nil {
		return p
	}
	shortfall := out.SKU.Shortfall
	if out.Variant != nil {
		shortfall = out.Variant.Shortfall
	}
	b := strconv.AppendInt(append(req.out, `{"shortfall":`...), shortfall, 10)
	return req.writePage(append(appendArray(fieldName(b, "orders"), out.Page.Orders, appendOrder), '}'))
}
