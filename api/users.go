// This file has the route that erases a user from all shards.

package api

import (
	"net/http"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

func userRoutes() []*route {
	return []*route{newRoute(command, "POST /v1/users:erase", (*request).eraseUser)}
}

// eraseUser responds when every shard has applied the erasure. They do so separately, so after an
// error some may have applied it, and the caller repeats the call. The name is in the body, because
// paths reach the logs of nodes and proxies.
func (req *request) eraseUser() *problem {
	var user string
	if p := req.decode(requiredBody, field{name: "user", dst: &user, min: 1, max: stock.MaxUserBytes, required: true}); p != nil {
		return p
	}
	req.in = req.in[:0] // the audit log must not get the name
	if p := req.auditIntent(""); p != nil {
		return p
	}
	var commands []ledger.Request
	for _, partition := range req.scope.core.Shards() {
		commands = append(commands, &ledger.EraseUser{Meta: req.commandMeta(), Partition: partition, User: user})
	}
	ctx, cancel := req.context()
	defer cancel()
	req.coreStart = req.server.cfg.Now()
	outcomes := req.scope.core.DoAll(ctx, commands)
	req.coreEnd = req.server.cfg.Now()
	if p := erasureProblem(outcomes); p != nil {
		return p
	}
	return req.writeJSON(http.StatusOK, appendErasure(req.out, outcomes))
}

func appendErasure(b []byte, outcomes []stock.Outcome) []byte {
	var sum stock.Erased
	for i := range outcomes {
		sum.Add(outcomes[i].Erased)
	}
	result := "erased"
	if sum.SKUs == 0 {
		result = "no_match"
	}
	b = appendString(append(b, `{"result":`...), result)
	b = intField(b, "skus", sum.SKUs)
	b = intField(b, "orders", sum.Orders)
	b = intField(b, "cancelled_entries", sum.Entries)
	return append(intField(b, "unpaid_orders", sum.Unpaid), '}')
}

// erasureProblem returns the problem of the first shard that failed, or nil. An unknown outcome
// comes first, because a copy of that command may still erase orders that are placed later.
func erasureProblem(outcomes []stock.Outcome) (first *problem) {
	for i := range outcomes {
		p := outcomeProblem(&outcomes[i], outcomes[i].Erased != nil)
		if first == nil || outcomes[i].Code == stock.OutcomeUnknown {
			first = p
		}
	}
	return first
}
