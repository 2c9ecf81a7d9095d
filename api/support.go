// This file opens orders to a shop's staff. The routes in staffRoles accept a support key, and the
// admin listener serves them too, because the console can reach only that listener.
//
// Invariants:
//
//   - No request of a support key takes units or pays for them. So placements, payments, batches
//     and changes of an order's lines stay closed to it.
//   - A support key sees only the codes that orders have used. So the promotions, the feed and the
//     audit log stay closed to it.
//   - Each command of a support key is in the audit log; see auditsEveryCommand.

package api

import (
	"slices"

	"holdfast/api/access"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// staffRoles has the role that each route needs on the admin listener.
var staffRoles = map[string]access.Role{
	"GET /v1/orders":               access.RoleRead,
	"GET /v1/orders/{id}":          access.RoleRead,
	"GET /v1/refunds":              access.RoleRead,
	"PATCH /v1/orders/{id}":        access.RoleSupport,
	"POST /v1/orders/{id}/cancel":  access.RoleSupport,
	"POST /v1/orders/{id}/return":  access.RoleSupport,
	"POST /v1/orders/{id}/refunds": access.RoleSupport,
}

// isForSupport includes the timeline of an order, which only the admin listener serves.
func (r *route) isForSupport() bool { return staffRoles[r.name] != "" || r.name == "GET /v1/explain" }

// staffRoutes returns the admin listener's copies of the public routes in staffRoles.
func staffRoutes(public []*route) (routes []*route) {
	for _, r := range public {
		if role, ok := staffRoles[r.name]; ok {
			routes = append(routes, new(*r).allow(role).forShadow(shadowClosed))
		}
	}
	return routes
}

// neededRole returns the role that a key with the role have must include. r is nil if no route
// matched.
func (rt *router) neededRole(r *route, have access.Role) access.Role {
	switch {
	case rt.admin && r == nil:
		return access.RoleAdmin
	case have == access.RoleSupport && r != nil && r.isForSupport():
		return access.RoleSupport
	case rt.admin:
		return r.adminRole
	}
	return access.RoleOrder
}

// reachesAllOrders reports whether an authorized request applies to the orders of every key.
func (req *request) reachesAllOrders() bool {
	return req.caller.Role == access.RoleRead || req.caller.Role == access.RoleSupport || req.isAdmin()
}

// auditsEveryCommand reports whether a command is audited even if it concerns the caller's own
// order. A support key can have the name of a shop's key.
func (req *request) auditsEveryCommand() bool { return req.isFromStaff() && req.auditsCommands() }

// isFromStaff is false for an admin key on the public listener, where a shop may use it for buyers.
func (req *request) isFromStaff() bool {
	return req.router.admin || req.caller.Role == access.RoleSupport
}

// checkChangeOfLines rejects a support key, because new lines take stock and set prices.
func (req *request) checkChangeOfLines() *problem {
	if req.caller.Role != access.RoleSupport {
		return nil
	}
	return explained(forbidden, "A support key can change only expires_at. To change the lines, use the shop's key or an admin key.")
}

// checkMarkOfRefund keeps a support key from marking a payment that has no refund. If the shop
// reported that payment later, it would neither buy the order nor become due. A refund only moves
// from due to paid, so the check also holds for the command, and for its repetition.
func (req *request) checkMarkOfRefund(c *opCall) *problem {
	mark, isMark := c.body.(*refundBody)
	if !isMark || req.caller.Role != access.RoleSupport {
		return nil
	}
	out := req.do(&ledger.ListRefunds{Reader: req.reader(), Ledger: c.order, Limit: stock.MaxPageSize, Examine: stock.MaxExamined})
	req.timeout -= req.coreEnd.Sub(req.coreStart)
	if p := outcomeProblem(&out, out.Page != nil); p != nil {
		return p
	}
	if slices.ContainsFunc(out.Page.Refunds, func(f stock.DueRefund) bool { return f.PaymentID == mark.PaymentID }) {
		return nil
	}
	return explained(forbidden, "No refund of this payment is due, so a support key cannot mark it. Compare it with GET /v1/refunds. "+
		"If the payment has bought the order, return the units instead.")
}
