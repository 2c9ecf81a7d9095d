// This file serves the recovery after a restore: the header that marks a repetition of a lost
// request, and POST /v1/cluster/reopen. The rules are in stock/ledger/sku_recovery.go.

package api

import (
	"cmp"
	"context"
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
	isFirstPage := q.after == ""
	if isFirstPage {
		if p := req.reopenShards(ctx); p != nil {
			return p
		}
	}
	skus, more, err := req.scope.core.SKUs(ctx, q.after, maxPageSize, stock.SKUFilter{})
	if err != nil && isFirstPage {
		return partlyReopened(req.listingProblem(ctx, err).code)
	}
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
			return partlyReopened(out.Code)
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

// reopenShards must precede the listing. A SKU that is created meanwhile is then either listed or
// not recovering.
func (req *request) reopenShards(ctx context.Context) *problem {
	var commands []ledger.Request
	for _, partition := range req.scope.core.Shards() {
		commands = append(commands, &ledger.Reopen{Meta: req.commandMeta(), Partition: partition})
	}
	outcomes := req.scope.core.DoAll(ctx, commands)
	failed := slices.IndexFunc(outcomes, func(out stock.Outcome) bool { return out.Code != stock.OK })
	mayBeExecuted := func(out stock.Outcome) bool { return out.Code == stock.OK || out.Code == stock.OutcomeUnknown }
	switch {
	case failed < 0:
		return nil
	case slices.ContainsFunc(outcomes, mayBeExecuted):
		return partlyReopened(outcomes[failed].Code)
	}
	return outcomeProblem(&outcomes[failed], false)
}

// partlyReopened is for a failure after other commands may have been executed, when a 503 would
// promise too much.
func partlyReopened(cause stock.Code) *problem {
	return explained(stock.OutcomeUnknown, "Some SKUs may still be recovering ("+cause.String()+"). Repeat the request.")
}
