// This file writes the audit log's records of a command: one before it executes, and one before
// its response. support.go and orderop.go decide which commands for an order are audited.

package api

import (
	"net/http"

	"holdfast/api/monitor/audit"
	"holdfast/stock"
)

// maxAuditedBytes is the size above which the audit log gets a summary of a body. Otherwise a few
// large bodies would rotate other records out of it.
const maxAuditedBytes = DefaultMaxBodyBytes

// reasonField is the optional reason of a command. It reaches only the audit log, with the body.
func reasonField() field { return field{name: "reason", dst: new(string), max: stock.MaxReasonBytes} }

// auditsCommands is false for shadow keys, so that a rehearsal cannot displace the history.
func (req *request) auditsCommands() bool { return req.server.cfg.Audit != nil && !req.scope.shadow }

// auditIntent records an audited command before it executes. If the record cannot be written, the
// command must not execute. sku is empty for cluster commands.
func (req *request) auditIntent(sku string) *problem { return req.auditSummary(sku, req.in) }

// auditSummary is like auditIntent, but records change instead of the request body.
func (req *request) auditSummary(sku string, change []byte) *problem {
	if !req.audited {
		return nil
	}
	req.auditSKU = sku
	if string(change) != "{}" {
		req.auditChange = change
	}
	if err := req.server.cfg.Audit.Write(req.auditRecord(audit.Request, 0, "")); err != nil {
		return overloaded(boundAudit)
	}
	return nil
}

// auditResult records the result of an audited command before the response is sent. The command has
// already executed, so a write error does not change the response. The audit log reports the error.
func (req *request) auditResult(status int) {
	if req.audited {
		_ = req.server.cfg.Audit.Write(req.auditRecord(audit.Response, status, req.code))
	}
}

// itemRecord returns the record of an audited op in a batch. The item names the op and the order.
func (req *request) itemRecord(event audit.Event, c *opCall, code stock.Code) audit.Record {
	r := req.auditRecord(event, 0, "")
	r.SKU = c.auditSKU
	r.Change = c.text
	if code != stock.OK {
		kind := problemTypeOf(code)
		r.Status = kind.status
		r.Code = kind.name
	} else if event == audit.Response {
		r.Status = http.StatusOK
	}
	return r
}

func (req *request) auditRecord(event audit.Event, status int, code string) audit.Record {
	// maxPathBytes keeps a client from filling the audit log with long paths.
	const maxPathBytes = 512
	r := audit.Record{
		Time: req.server.cfg.Now(), Event: event, RequestID: req.id, KeyName: req.caller.Label(), Remote: req.remote(),
		Call:  truncate(req.r.Method, maxFieldBytes) + " " + truncate(req.r.URL.EscapedPath(), maxPathBytes),
		Route: req.route.name, SKU: req.auditSKU, Change: req.auditChange, Status: status, Code: code,
	}
	if !req.router.admin {
		r.Listener = audit.Public
	}
	return r
}
