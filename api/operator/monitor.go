package operator

import (
	"cmp"
	"context"
	"encoding/json"
	"net/url"
	"strconv"
	"time"

	"holdfast/api/monitor/explain"
	"holdfast/api/monitor/watch"
	"holdfast/client"
)

// AuditEntry is a record of a node's audit log; see docs/operating/security.md.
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
func Watch(ctx context.Context, c *client.Client, sku string, since int64) (watch.View, error) {
	query := url.Values{"sku": {sku}, "since": {strconv.FormatInt(since, 10)}}
	return call[watch.View](ctx, c, "GET", "/v1/watch?"+query.Encode(), nil)
}

// Audit returns a page of all nodes' audit logs. Zero arguments select the newest 100 entries.
func Audit(ctx context.Context, c *client.Client, cursor string, limit int) (AuditPage, error) {
	query := url.Values{"cursor": {cursor}, "limit": {strconv.Itoa(cmp.Or(limit, 100))}}
	return call[AuditPage](ctx, c, "GET", "/v1/audit?"+query.Encode(), nil)
}

// Explain returns what happened to an order, or to the orders of a user. The search uses the time
// until the call's deadline if necessary.
func Explain(ctx context.Context, c *client.Client, q explain.Query) (explain.Explanation, error) {
	query := url.Values{"order": {q.Order}, "sku": {q.SKU}, "user": {q.User}, "key": {q.Key}}
	return call[explain.Explanation](ctx, c, "GET", "/v1/explain?"+query.Encode(), nil)
}
