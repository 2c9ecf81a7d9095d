// Package operator has the typed calls for the routes that manage and observe a cluster. The
// command line, the benchmarks and the tests use them.
//
// They are not methods of client.Client, because their requests and results are the server's own
// types. A shop that imports the client should not compile the server.
package operator

import (
	"context"
	"fmt"
	"net/url"
	"strconv"

	"holdfast/client"
	"holdfast/cluster/meta"
)

func call[T any](ctx context.Context, c *client.Client, method, path string, body any) (T, error) {
	var result T
	err := c.CallAdmin(ctx, method, path, body, &result)
	return result, err
}

// audited is the body of the calls that send the client's reason for the audit log.
type audited struct {
	To     string `json:"to,omitempty"`
	Revoke bool   `json:"revoke,omitempty"`
	Reason string `json:"reason,omitempty"`
}

func shardPath(shard uint32) string { return fmt.Sprint("/v1/cluster/shards/", shard) }

// Cluster returns the node's view of the cluster.
func Cluster(ctx context.Context, c *client.Client) (meta.Overview, error) {
	return call[meta.Overview](ctx, c, "GET", "/v1/cluster", nil)
}

// Shards returns the data shards sorted by number.
func Shards(ctx context.Context, c *client.Client) ([]meta.ShardStatus, error) {
	list, err := call[meta.ShardList](ctx, c, "GET", "/v1/cluster/shards", nil)
	return list.Shards, err
}

// AddNode starts adding a node. A dry run only returns the plan.
func AddNode(ctx context.Context, c *client.Client, n meta.NewNode, dryRun bool) (meta.PlanResult, error) {
	return plan(ctx, c, "POST", "/v1/cluster/nodes", n, dryRun)
}

// RemoveNode starts moving a node's replicas and removing the node.
func RemoveNode(ctx context.Context, c *client.Client, node string, dryRun bool) (meta.PlanResult, error) {
	return plan(ctx, c, "DELETE", "/v1/cluster/nodes/"+url.PathEscape(node), nil, dryRun)
}

// Balance starts spreading replicas and leaders evenly.
func Balance(ctx context.Context, c *client.Client, dryRun bool) (meta.PlanResult, error) {
	return plan(ctx, c, "POST", "/v1/cluster/balance", audited{Reason: c.Reason()}, dryRun)
}

// Switch starts making a site the primary site.
func Switch(ctx context.Context, c *client.Client, to meta.SwitchRequest, dryRun bool) (meta.PlanResult, error) {
	body := struct {
		meta.SwitchRequest
		audited
	}{to, audited{Reason: c.Reason()}}
	return plan(ctx, c, "POST", "/v1/cluster/switch", body, dryRun)
}

// Rebuild starts replacing a shard's replica on node with a fresh copy.
func Rebuild(ctx context.Context, c *client.Client, shard uint32, node string, dryRun bool) (meta.PlanResult, error) {
	return plan(ctx, c, "POST", shardPath(shard)+"/rebuild", map[string]string{"node": node}, dryRun)
}

func plan(ctx context.Context, c *client.Client, method, path string, body any, dryRun bool) (meta.PlanResult, error) {
	return call[meta.PlanResult](ctx, c, method, path+"?dry_run="+strconv.FormatBool(dryRun), body)
}

// AbortChange aborts a membership change without undoing its completed steps.
func AbortChange(ctx context.Context, c *client.Client, change string) (meta.ChangeStatus, error) {
	return call[meta.ChangeStatus](ctx, c, "DELETE", "/v1/cluster/changes/"+url.PathEscape(change), nil)
}

// Transfer transfers a shard's leadership. If to is empty, the cluster picks the node.
func Transfer(ctx context.Context, c *client.Client, shard uint32, to string) (meta.Leadership, error) {
	body := audited{To: to, Reason: c.Reason()}
	return call[meta.Leadership](ctx, c, "POST", shardPath(shard)+"/transfer", body)
}

// Snapshot takes a snapshot on a shard's leader.
func Snapshot(ctx context.Context, c *client.Client, shard uint32) (meta.SnapshotResult, error) {
	return call[meta.SnapshotResult](ctx, c, "POST", shardPath(shard)+"/snapshot", nil)
}

// UpdateSettings changes cluster-wide settings and returns all settings.
func UpdateSettings(ctx context.Context, c *client.Client, patch meta.SettingsPatch) (meta.Settings, error) {
	return call[meta.Settings](ctx, c, "PATCH", "/v1/cluster/settings", patch)
}

// Limits returns the limits that the node enforces.
func Limits(ctx context.Context, c *client.Client) (meta.Limits, error) {
	return call[meta.Limits](ctx, c, "GET", "/v1/cluster/limits", nil)
}

// UpdateLimits changes the cluster's limits and returns all limits.
func UpdateLimits(ctx context.Context, c *client.Client, patch meta.LimitsPatch) (meta.Limits, error) {
	return call[meta.Limits](ctx, c, "PATCH", "/v1/cluster/limits", patch)
}

// RotateTicketKey replaces the key that signs queue tickets. With revoke, all tickets become
// invalid.
func RotateTicketKey(ctx context.Context, c *client.Client, revoke bool) (meta.Rotation, error) {
	body := audited{Revoke: revoke, Reason: c.Reason()}
	return call[meta.Rotation](ctx, c, "POST", "/v1/cluster/ticket-key/rotate", body)
}
