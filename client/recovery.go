package client

import (
	"context"
	"net/url"
)

// ForRecovery returns a client that shares c's connections, for repeating the requests that a
// restore has lost. Its orders, changes and payments may take units of a recovering SKU, so never
// use it for buyers. Its Freeze begins the recovery of a SKU, and its Unfreeze ends only that.
func (c *Client) ForRecovery() *Client {
	with := *c
	with.recovery = true
	with.grouper = nil // A group would share the header with other callers' orders.
	with.overflow = nil
	return &with
}

// Reopened is the result of Reopen. Each list has the names of SKUs.
type Reopened struct {
	Reopened []string `json:"reopened"`
	// LeftFrozen has the SKUs that an operator or auto_freeze has frozen. Their recovery has ended.
	LeftFrozen []string `json:"left_frozen"`
	// Broken has the SKUs with a violated invariant, which accept no change.
	Broken []string `json:"broken"`
}

func (r *Reopened) isEmpty() bool { return r.Reopened == nil }

// Reopen ends the recovery of all SKUs after a restore. With an error, it also returns the result
// so far, and another call does the rest.
func (c *Client) Reopen(ctx context.Context) (Reopened, error) {
	type response struct {
		Reopened
		NextCursor string `json:"next_cursor"`
	}
	all := Reopened{Reopened: []string{}, LeftFrozen: []string{}, Broken: []string{}}
	for cursor := ""; ; {
		path := "/v1/cluster/reopen?cursor=" + url.QueryEscape(cursor)
		page, err := do[response](ctx, c, c.admin.call("POST", path, c.withReason(object{})))
		all.Reopened = append(all.Reopened, page.Reopened.Reopened...)
		all.LeftFrozen = append(all.LeftFrozen, page.LeftFrozen...)
		all.Broken = append(all.Broken, page.Broken...)
		if err != nil || page.NextCursor == "" {
			return all, err
		}
		cursor = page.NextCursor
	}
}
