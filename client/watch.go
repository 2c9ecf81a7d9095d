package client

import (
	"cmp"
	"context"
	"encoding/json"
	"net/url"
	"strconv"
	"time"

	"holdfast/monitor/explain"
	"holdfast/monitor/watch"
)

// AuditEntry is a record of a node's audit log; see docs/security.md.
type AuditEntry struct {
	Node      string    `json:"node"`
	Time      time.Time `json:"time"`
	Event     string    `json:"event"`
	RequestID string    `json:"request_id"`
	KeyName   string    `json:"key_name"`
	Remote    string    `json:"remote"`
	Listener  string    `json:"listener,omitempty"`
	Call      string    `json:"call"`
	SKU       string    `json:"sku,omitempty"`
	// Change is the request body, which includes the reason.
	Change  json.RawMessage `json:"change,omitempty"`
	Status  int             `json:"status,omitempty"`
	Code    string          `json:"code,omitempty"`
	Omitted int64           `json:"omitted,omitempty"`
}

// AuditPage is a page of the audit logs, newest first. NextCursor is empty on the last page.
type AuditPage struct {
	Entries    []AuditEntry `json:"entries"`
	NextCursor string       `json:"next_cursor,omitempty"`
	// Unreachable has the nodes whose entries are missing.
	Unreachable []string `json:"unreachable"`
}

// Watch returns a live view of the cluster and of one SKU, from the Unix second since on. Zero
// arguments select the busiest SKU and the last 15 minutes. To poll, pass Seconds.End as since.
func (c *Client) Watch(ctx context.Context, sku string, since int64) (watch.View, error) {
	query := url.Values{"sku": {sku}, "since": {strconv.FormatInt(since, 10)}}
	return do[watch.View](ctx, c, c.admin.call("GET", "/v1/watch?"+query.Encode(), nil))
}

// Audit returns a page of all nodes' audit logs. Zero arguments select the newest 100 entries.
func (c *Client) Audit(ctx context.Context, cursor string, limit int) (AuditPage, error) {
	query := url.Values{"cursor": {cursor}, "limit": {strconv.Itoa(cmp.Or(limit, 100))}}
	return do[AuditPage](ctx, c, c.admin.call("GET", "/v1/audit?"+query.Encode(), nil))
}

// Explain returns what happened to an order, or to the orders of a user. The search uses the time
// until the call's deadline if necessary.
func (c *Client) Explain(ctx context.Context, q explain.Query) (explain.Explanation, error) {
	query := url.Values{"order": {q.Order}, "sku": {q.SKU}, "user": {q.User}, "key": {q.Key}}
	return do[explain.Explanation](ctx, c, c.admin.call("GET", "/v1/explain?"+query.Encode(), nil))
}

// WithReason returns a client that shares c's connections. Its Freeze, Unfreeze, UpdateSKU,
// Transfer and Balance send reason for the audit log.
func (c *Client) WithReason(reason string) *Client {
	with := *c
	with.reason = reason
	return &with
}

// withReason adds the client's reason to body. An empty body becomes nil.
func (c *Client) withReason(body object) any {
	if len(optional(body, "reason", c.reason)) == 0 {
		return nil
	}
	return body
}
