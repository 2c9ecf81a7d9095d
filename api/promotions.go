// This file reads and replaces the promotions, which the meta group stores as an opaque document.

package api

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/http"
	"regexp"
	"strings"

	"holdfast/api/access"
	"holdfast/cluster/meta"
	"holdfast/stock"
	"holdfast/stock/pricing"
)

// maxPromotionsBodyBytes leaves room for indentation. The set's limit is for compact JSON.
const maxPromotionsBodyBytes = 4 * pricing.MaxSetBytes

// The set contains the codes, so the roles view and support cannot read it.
func promotionRoutes() []*route {
	return []*route{
		newRoute(query, "GET /v1/promotions", (*request).getPromotions).allow(access.RoleRead),
		newRoute(command, "PUT /v1/promotions", (*request).replacePromotions).withCondition("If-Match"),
	}
}

func (req *request) getPromotions() *problem {
	stored, err := req.server.cfg.Cluster.Promotions(req.r.Context())
	if err != nil {
		return clusterProblem(err)
	}
	if !req.reserveLarge(len(stored.Document)) {
		return req.outOfMemory()
	}
	if req.notModified(promotionsETag(stored)) {
		return nil
	}
	return req.writeJSON(http.StatusOK, promotionsJSON(stored))
}

func (req *request) replacePromotions() *problem {
	if p := req.readBody(maxPromotionsBodyBytes, requiredBody); p != nil {
		return p
	}
	ifTag, p := ifMatch(req.r.Header)
	if p != nil {
		return p
	}
	set, p := decodePromotions(req.in)
	if p != nil {
		return p
	}
	document := set.JSON()
	audited := document
	if len(document) > maxAuditedBytes {
		audited = fmt.Appendf(nil, `{"count":%d,"sha256":"%x"}`, len(set.Promotions()), sha256.Sum256(document))
	}
	if p := req.auditSummary("", audited); p != nil {
		return p
	}
	return req.callCluster(func(ctx context.Context, c Cluster) (any, error) {
		stored, err := c.ReplacePromotions(ctx, string(document), ifTag)
		if err != nil {
			return nil, err
		}
		req.w.Header().Set("ETag", promotionsETag(stored))
		return promotionsJSON(stored), nil
	})
}

// promotionsJSON inserts the version as the first member of the document.
func promotionsJSON(stored meta.Promotions) json.RawMessage {
	document := cmp.Or(stored.Document, `{"promotions":[]}`)
	return fmt.Appendf(nil, `{"version":%d,%s`, stored.Version, strings.TrimPrefix(document, "{"))
}

func promotionsETag(p meta.Promotions) string { return `"` + p.Tag() + `"` }

// entityTag also matches a weak tag, because a proxy that compresses a response weakens its ETag.
var entityTag = regexp.MustCompile(`^(?:W/)?"([^"]+)"$`)

// ifMatch returns the tag of the set that the request may replace, or "" for any set.
func ifMatch(h http.Header) (string, *problem) {
	values := withoutRepeats(h["If-Match"])
	tag := strings.Join(values, ", ")
	if len(values) == 0 || tag == "*" {
		return "", nil
	}
	match := entityTag.FindStringSubmatch(tag)
	if match == nil {
		return "", invalid("If-Match", "must be one ETag of GET /v1/promotions, with its double quotes")
	}
	if len(match[1]) > meta.MaxTagBytes {
		return "", &problem{code: preconditionFailed} // The tag is well formed, but no set has it.
	}
	return match[1], nil
}

// decodePromotions checks the outer object as every route does, and leaves the list to pricing.
func decodePromotions(body []byte) (*pricing.Set, *problem) {
	if p := decodeFields(body,
		field{name: "promotions", dst: scanFunc(skipValue), required: true},
		field{name: "version", dst: new(int64), max: math.MaxInt64},
	); p != nil {
		return nil, p
	}
	set, err := pricing.Parse(body)
	if err != nil {
		return nil, pricingProblem(err)
	}
	return set, nil
}

// skipValue reads past a value of any type.
func skipValue(s *scanner) *problem {
	decoder := json.NewDecoder(bytes.NewReader(s.b[s.i:]))
	err := decoder.Decode(new(json.RawMessage))
	if err == nil {
		s.i += int(decoder.InputOffset())
		return nil
	}
	if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
		s.i += int(syntax.Offset) - 1
	} else {
		s.i = len(s.b)
	}
	return s.syntaxError("in a value")
}

func pricingProblem(err error) *problem {
	cause, ok := errors.AsType[*pricing.InvalidError](err)
	if !ok {
		return &problem{code: stock.Internal}
	}
	p := invalid(cause.Field, cause.Reason)
	p.promotion = cause.Promotion
	return p
}
