// This file serves the recovery after a restore: the header that marks a repetition of a lost
// request, and POST /v1/cluster/reopen. The rules are in stock/ledger/sku_recovery.go.

package api

import (
	"cmp"
	"net/http"
	"slices"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

const recoveryHeader = "Holdfast-Recovery"

func (req *request) isRecovery() (bool, *problem) {
	return boolParam(recoveryHeader, withoutRepeats(req.r.Header[recoveryHeader]))
}

// reopen ends the recovery of one page of SKUs. It keeps no state, so a client can
// repeat a page or start again after any failure.
func (req *request) reopen() *problem {
	q, p := parsePageQuery(req.query)
	if p := cmp.Or(p, req.decode(optionalBody, reasonField())); p != nil {
		return p
	}
	if p := req.auditIntent(""); p != nil {
		return p
	}
	ctx, cancel := req.context()
	defer cancel()
	skus, more, err := req.scope.core.SKUs(ctx, q.after, maxPageSize, stock.SKUFilter{})
	if err != nil {
		return req.listingProblem(ctx, err)
	}
	var reopened, frozen, broken []string
	var commands []ledger.Request
	for i := range skus {
		switch k := &skus[i]; {
		case k.Broken:
			broken = append(broken, k.SKU)
		case k.Recovering:
			commands = append(commands, &ledger.Freeze{Meta: req.commandMeta(), SKU: k.SKU, Recovery: true})
		case k.Frozen:
			frozen = append(frozen, k.SKU)
		}
	}
	for _, out := range req.scope.core.DoAll(ctx, commands) {
		switch {
		case out.Code == stock.SKUNotFound: // It was deleted meanwhile.
		case out.Code != stock.OK || out.SKU == nil:
			// The other commands may have been executed, so a 503 would promise too much.
			return explained(stock.OutcomeUnknown, "Some SKUs may still be recovering ("+out.Code.String()+"). Repeat the request.")
		case out.SKU.Frozen:
			frozen = append(frozen, out.SKU.SKU)
		default:
			reopened = append(reopened, out.SKU.SKU)
		}
	}
	slices.Sort(frozen)
	appendName := func(b []byte, name *string) []byte { return appendString(b, *name) }
	b := appendArray(append(req.out, `{"reopened":`...), reopened, appendName)
	b = appendArray(fieldName(b, "left_frozen"), frozen, appendName)
	b = appendArray(fieldName(b, "broken"), broken, appendName)
	return req.writeJSON(http.StatusOK, append(appendNextCursor(b, skus, more), '}'))
}
